/** Three members of rqlite, which syncs its Raft log in BoltDB by default, and rebuilds SQLite from that. */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../lib/errors.js'
import { layoutIn, OtherCluster, type OtherPrograms } from './other-cluster.js'

const patienceMs = 120_000
/** Nothing tells when a leader is there again. */
const againMs = 5

interface Answer {
  readonly error?: string
  readonly results?: readonly { readonly error?: string; readonly values?: unknown[][] }[]
}

/** Not now: its server starts, or has no leader. */
class Unavailable extends Error {}

export class RqliteCluster extends OtherCluster {
  readonly name = 'rqlite'
  protected readonly readyPattern = /service listening on/
  readonly #members = this.layout.addresses.map((address) => new Member(address))

  static async start(programs: OtherPrograms, dir: string, latencyMs?: number): Promise<RqliteCluster> {
    const cluster = new RqliteCluster(programs, await layoutIn(dir, latencyMs))
    await cluster.restartDead()
    return cluster
  }

  override async restartDead(): Promise<void> {
    await super.restartDead()
    await Promise.all(this.#members.map((member) => member.whenReady()))
  }

  /** Who leads, and one who does not. */
  async roles(): Promise<{
    readonly leader: Member
    readonly follower: Member
    readonly killLeader: () => Promise<void>
  }> {
    const at = await this.#leaderAt()
    return {
      leader: this.#members[at]!,
      follower: this.#members[(at + 1) % this.#members.length]!,
      killLeader: () => this.kill(at),
    }
  }

  protected argumentsOf(i: number): string[] {
    const { dirs, addresses, peerAddresses, latencyMs } = this.layout
    // Its heartbeats go at a tenth of the first.
    const timeouts = ['-raft-timeout', '-raft-election-timeout', '-raft-leader-lease-timeout']
    const timing = latencyMs === undefined ? [] : timeouts.map((flag) => `${flag}=${15 * latencyMs}ms`)
    return [
      ...['-node-id', String(i + 1), '-http-addr', addresses[i]!, '-raft-addr', peerAddresses[i]!, ...timing],
      ...['-bootstrap-expect', String(dirs.length), '-join', peerAddresses.join(), dirs[i]!],
    ]
  }

  /** Only the leader, as of dqlite: another member would pass everything on. */
  protected async loadAddresses(): Promise<readonly string[]> {
    return [this.layout.addresses[await this.#leaderAt()]!]
  }

  async #leaderAt(): Promise<number> {
    const at = (await Promise.all(this.#members.map((member) => member.leads()))).indexOf(true)
    if (at < 0) throw new Error('no member of rqlite leads')
    return at
  }
}

/** SQL as JSON over HTTP. One that does not lead passes it on. */
class Member {
  readonly #base: string

  constructor(address: string) {
    this.#base = `http://${address}`
  }

  async exec(sql: string, ...values: number[]): Promise<void> {
    await this.#statement('/db/execute', [sql, ...values])
  }

  /** Linearizable, as ours are. */
  query(sql: string): Promise<unknown[][]> {
    return this.#statement('/db/query?level=linearizable', [sql])
  }

  async leads(): Promise<boolean> {
    const { store } = (await this.#request('/status')) as { store: { raft: { state: string } } }
    return store.raft.state === 'Leader'
  }

  /** It knows a leader, and has applied its log. */
  async whenReady(): Promise<void> {
    await whenAvailable(() => this.#text('/readyz?sync'))
  }

  async #statement(path: string, statement: readonly unknown[]): Promise<unknown[][]> {
    const { error, results } = (await this.#request(path, JSON.stringify([statement]))) as Answer
    if (error !== undefined) throw new Unavailable(`rqlite: ${error}`)
    const [result] = results!
    if (result!.error !== undefined) throw new Error(`rqlite: ${result!.error}`)
    return result!.values ?? []
  }

  async #request(path: string, body?: string): Promise<unknown> {
    return JSON.parse(await this.#text(path, body))
  }

  async #text(path: string, body?: string): Promise<string> {
    const answer = await fetch(this.#base + path, {
      signal: AbortSignal.timeout(patienceMs),
      ...(body !== undefined && { method: 'POST', headers: { 'content-type': 'application/json' }, body }),
    }).catch((error: Error) => {
      throw new Unavailable(`rqlite: ${this.#base}${path}: ${messageOf(error.cause ?? error)}`, { cause: error })
    })
    const text = await answer.text()
    if (!answer.ok) throw new (answer.status >= 500 ? Unavailable : Error)(`rqlite: ${answer.status} ${text.trim()}`)
    return text
  }
}

/** Asks until there is a leader to answer. */
export async function whenAvailable<T>(ask: () => Promise<T>): Promise<T> {
  for (const endMs = performance.now() + patienceMs; ; await sleep(againMs)) {
    try {
      return await ask()
    } catch (error) {
      if (!(error instanceof Unavailable) || performance.now() > endMs) throw error
    }
  }
}

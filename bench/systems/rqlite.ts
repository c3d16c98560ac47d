/** SQL to one member of rqlite, as JSON over HTTP. One that does not lead passes it on. Does not know how members are started. */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../lib/errors.js'

const patienceMs = 120_000
/** Nothing tells when a leader is there again. */
const againMs = 5

interface Answer {
  readonly error?: string
  readonly results?: readonly { readonly error?: string; readonly values?: unknown[][] }[]
}

/** Not now: its server starts, or has no leader. */
class Unavailable extends Error {}

export class Rqlite {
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

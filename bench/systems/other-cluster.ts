/**
 * etcd and rqlite: three processes each, durable on a majority's disks before anything is acknowledged, which is the
 * default of both (etcd syncs its write-ahead log; rqlite syncs its Raft log in BoltDB, and rebuilds SQLite from that).
 */
import type { ChildProcess } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import path from 'node:path'
import { freePorts } from '../../lib/cli/node-process.js'
import { goLoad, runGenerator } from './generator.js'
import { Rqlite } from './rqlite.js'
import { hasEnded, startServer, stopServer } from './server-process.js'
import { preloadedRows, valueBytes, type LoadOptions, type LoadResult, type RunningSystem } from './system.js'

export interface OtherPrograms {
  readonly server: string
  readonly load: string
}

type Kind = 'etcd' | 'rqlite'

const size = 3
const quotaBytes = 8 * 2 ** 30 // etcd refuses to write beyond 2 GiB otherwise
const putsPerTxnMax = 1000 // for a fill; 128 otherwise

/** How one member is started, the first time and later. */
type Start = () => Promise<ChildProcess>

function etcdMembers(server: string, dirs: readonly string[], ports: readonly number[], latencyMs?: number): Start[] {
  const clientUrl = (i: number) => `http://127.0.0.1:${ports[i]!}`
  const peerUrl = (i: number) => `http://127.0.0.1:${ports[size + i]!}`
  const members = dirs.map((_, i) => `n${i}=${peerUrl(i)}`).join()
  // What dqlite makes of this latency.
  const timing =
    latencyMs === undefined ? [] : [`--heartbeat-interval=${1.5 * latencyMs}`, `--election-timeout=${15 * latencyMs}`]
  return dirs.map(
    (dir, i) => () =>
      startServer(
        server,
        [
          ...['--name', `n${i}`, '--data-dir', dir, '--initial-cluster', members],
          ...['--listen-peer-urls', peerUrl(i), '--initial-advertise-peer-urls', peerUrl(i)],
          ...['--listen-client-urls', clientUrl(i), '--advertise-client-urls', clientUrl(i)],
          ...['--quota-backend-bytes', String(quotaBytes), '--max-txn-ops', String(putsPerTxnMax), ...timing],
        ],
        /ready to serve client requests|serving (insecure )?client/,
      ),
  )
}

function rqliteMembers(server: string, dirs: readonly string[], ports: readonly number[], latencyMs?: number): Start[] {
  const raftAddresses = ports.slice(size).map((port) => `127.0.0.1:${port}`)
  // Its heartbeats go at a tenth of the first.
  const timeouts = ['-raft-timeout', '-raft-election-timeout', '-raft-leader-lease-timeout']
  const timing = latencyMs === undefined ? [] : timeouts.map((flag) => `${flag}=${15 * latencyMs}ms`)
  return dirs.map(
    (dir, i) => () =>
      startServer(
        server,
        [
          ...['-node-id', String(i + 1), '-http-addr', `127.0.0.1:${ports[i]!}`],
          ...['-raft-addr', raftAddresses[i]!, ...timing],
          ...['-bootstrap-expect', String(size), '-join', raftAddresses.join()],
          dir,
        ],
        /service listening on/,
      ),
  )
}

export class OtherCluster implements RunningSystem {
  readonly name: Kind
  readonly dirs: readonly string[]
  readonly #load: string
  readonly #addresses: readonly string[]
  readonly #members: readonly Start[]
  readonly #children: ChildProcess[] = []

  private constructor(name: Kind, programs: OtherPrograms, dir: string, ports: readonly number[], latencyMs?: number) {
    this.name = name
    this.dirs = Array.from({ length: size }, (_, i) => path.join(dir, String(i + 1)))
    this.#load = programs.load
    this.#addresses = ports.slice(0, size).map((port) => `127.0.0.1:${port}`)
    this.#members = (name === 'etcd' ? etcdMembers : rqliteMembers)(programs.server, this.dirs, ports, latencyMs)
  }

  /** `latencyMs`: of the network that the timing is for. Default: its own timing. */
  static async start(name: Kind, programs: OtherPrograms, dir: string, latencyMs?: number): Promise<OtherCluster> {
    await mkdir(dir, { recursive: true })
    const cluster = new OtherCluster(name, programs, dir, await freePorts(2 * size), latencyMs)
    await cluster.restartDead()
    return cluster
  }

  get pids(): readonly number[] {
    return this.#children.map((child) => child.pid!)
  }

  async setUp(): Promise<void> {
    await this.ask('setup', { rows: preloadedRows, 'value-size': valueBytes })
  }

  async run(options: LoadOptions): Promise<LoadResult> {
    return goLoad(this.#load, await this.#flags(), options)
  }

  /** The figures of one workload of bench/go. */
  async ask(workload: string, flags: Readonly<Record<string, string | number>>): Promise<Record<string, number>> {
    const more = Object.entries({ workload, ...flags }).map(([name, value]) => `--${name}=${value}`)
    return (await runGenerator(this.#load, [...(await this.#flags()), ...more])) as Record<string, number>
  }

  /** Starts whoever does not run. */
  async restartDead(): Promise<void> {
    const start = async (i: number): Promise<void> => {
      const child = this.#children[i]
      if (child === undefined || hasEnded(child)) this.#children[i] = await this.#members[i]!()
    }
    // No member is ready before the others are there.
    await Promise.all(this.#members.map((_, i) => start(i)))
    if (this.name === 'rqlite') await Promise.all(this.#addresses.map((address) => new Rqlite(address).whenReady()))
  }

  /** Of rqlite: who leads, and one who does not. */
  async roles(): Promise<{
    readonly leader: Rqlite
    readonly follower: Rqlite
    readonly killLeader: () => Promise<void>
  }> {
    const at = await this.#leaderAt()
    const member = (i: number): Rqlite => new Rqlite(this.#addresses[i % size]!)
    return {
      leader: member(at),
      follower: member(at + 1),
      killLeader: () => stopServer(this.#children[at]!, 'SIGKILL'),
    }
  }

  async #leaderAt(): Promise<number> {
    const at = (await Promise.all(this.#addresses.map((address) => new Rqlite(address).leads()))).indexOf(true)
    if (at < 0) throw new Error('no member of rqlite leads')
    return at
  }

  async stopNodes(): Promise<void> {
    await Promise.all(this.#children.map((child) => stopServer(child)))
  }

  stop(): Promise<void> {
    return this.stopNodes()
  }

  /** Of rqlite only the leader is asked, as of dqlite: another member would pass everything on. */
  async #flags(): Promise<string[]> {
    const addresses = this.name === 'etcd' ? this.#addresses.join() : this.#addresses[await this.#leaderAt()]!
    return ['--system', this.name, '--addr', addresses]
  }
}

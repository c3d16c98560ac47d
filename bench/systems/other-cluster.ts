/**
 * etcd and rqlite: three processes each, durable on a majority's disks before anything is acknowledged, which is the
 * default of both (etcd syncs its write-ahead log; rqlite syncs its Raft log in BoltDB, and rebuilds SQLite from that).
 */
import type { ChildProcess } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import path from 'node:path'
import { freePorts } from '../../lib/cli/node-process.js'
import { goLoad, runGenerator } from './generator.js'
import { startServer, stopServer } from './server-process.js'
import { preloadedRows, valueBytes, type LoadOptions, type LoadResult, type RunningSystem } from './system.js'

export interface OtherPrograms {
  readonly server: string
  readonly load: string
}

type Kind = 'etcd' | 'rqlite'

const size = 3
const quotaBytes = 8 * 2 ** 30 // etcd refuses to write beyond 2 GiB otherwise

async function startEtcd(server: string, dir: string, ports: readonly number[]) {
  const clientUrl = (i: number) => `http://127.0.0.1:${ports[i]!}`
  const peerUrl = (i: number) => `http://127.0.0.1:${ports[size + i]!}`
  const members = Array.from({ length: size }, (_, i) => `n${i}=${peerUrl(i)}`).join()
  const start = (i: number) =>
    startServer(
      server,
      [
        ...['--name', `n${i}`, '--data-dir', path.join(dir, String(i + 1)), '--initial-cluster', members],
        ...['--listen-peer-urls', peerUrl(i), '--initial-advertise-peer-urls', peerUrl(i)],
        ...['--listen-client-urls', clientUrl(i), '--advertise-client-urls', clientUrl(i)],
        ...['--quota-backend-bytes', String(quotaBytes)],
      ],
      /ready to serve client requests|serving (insecure )?client/,
    )
  // None is ready before the others are there.
  return Promise.all(Array.from({ length: size }, (_, i) => start(i)))
}

async function startRqlite(server: string, dir: string, ports: readonly number[]) {
  const children: ChildProcess[] = []
  for (let i = 0; i < size; i++)
    children.push(
      await startServer(
        server,
        [
          ...['-node-id', String(i + 1), '-http-addr', `127.0.0.1:${ports[i]!}`],
          ...['-raft-addr', `127.0.0.1:${ports[size + i]!}`],
          ...(i === 0 ? [] : ['-join', `127.0.0.1:${ports[size]!}`]),
          path.join(dir, String(i + 1)),
        ],
        /is now Leader|successfully joined cluster|entering leader state/,
      ),
    )
  return children
}

export class OtherCluster implements RunningSystem {
  readonly name: Kind
  readonly #programs: OtherPrograms
  readonly #addresses: readonly string[]
  readonly #children: readonly ChildProcess[]

  private constructor(name: Kind, programs: OtherPrograms, addresses: readonly string[], children: ChildProcess[]) {
    this.name = name
    this.#programs = programs
    this.#addresses = addresses
    this.#children = children
  }

  static async start(name: Kind, programs: OtherPrograms, dir: string): Promise<OtherCluster> {
    await mkdir(dir, { recursive: true })
    const ports = await freePorts(2 * size)
    const children = await (name === 'etcd' ? startEtcd : startRqlite)(programs.server, dir, ports)
    const addresses = ports.slice(0, size).map((port) => `127.0.0.1:${port}`)
    return new OtherCluster(name, programs, addresses, children)
  }

  get pids(): readonly number[] {
    return this.#children.map((child) => child.pid!)
  }

  async setUp(): Promise<void> {
    const more = ['--workload', 'setup', '--rows', String(preloadedRows), '--value-size', String(valueBytes)]
    await runGenerator(this.#programs.load, [...this.#flags(), ...more])
  }

  run(options: LoadOptions): Promise<LoadResult> {
    return goLoad(this.#programs.load, this.#flags(), options)
  }

  async stop(): Promise<void> {
    await Promise.all(this.#children.map(stopServer))
  }

  #flags(): string[] {
    return ['--system', this.name, '--addr', this.#addresses.join()]
  }
}

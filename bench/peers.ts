/**
 * Finds, or builds where that is possible, the programs we are compared with: a C dqlite node and a load generator on
 * go-dqlite, etcd, rqlite, SQLite alone. Where they are missing, callers go on without and say so.
 */
import { spawnSync } from 'node:child_process'
import { accessSync, constants, existsSync, mkdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { projectRoot } from './machine.js'

const buildMs = 600_000

function isExecutable(file: string): boolean {
  try {
    accessSync(file, constants.X_OK)
    return true
  } catch {
    return false
  }
}

const binFolder = () => process.env['PEERS_BIN'] ?? path.join(tmpdir(), 'dqlite-peers-bin')

/** A program in the peers' folder, or in PATH. */
function findProgram(name: string): string | undefined {
  const folders = [binFolder(), ...(process.env['PATH'] ?? '').split(path.delimiter)]
  return folders.map((folder) => path.join(folder, name)).find((file) => path.isAbsolute(file) && isExecutable(file))
}

export type Found<T> = T | { readonly missing: string }

/** The load generator for etcd and rqlite, and the server itself. */
export function findOther(name: 'etcd' | 'rqlited'): Found<{ readonly server: string; readonly load: string }> {
  const server = findProgram(name)
  const load = findProgram('other-load')
  const lacking = [...(server === undefined ? [name] : []), ...(load === undefined ? ['other-load'] : [])]
  if (server !== undefined && load !== undefined) return { server, load }
  const label = name === 'etcd' ? 'etcd' : 'rqlite'
  return {
    missing: `${label}: no ${lacking.join(' and no ')} in PEERS_BIN or PATH (docs/performance.md says how to get it)`,
  }
}

/** What we use of better-sqlite3. */
export interface Sqlite {
  readonly pragma: (text: string) => unknown
  readonly exec: (text: string) => unknown
  readonly prepare: (text: string) => {
    readonly run: (...parameters: unknown[]) => unknown
    readonly get: (...parameters: unknown[]) => unknown
    readonly raw: () => { readonly iterate: () => Iterable<unknown[]> }
  }
  readonly close: () => void
}

export function findSqlite(): Found<{ readonly open: (file: string) => Sqlite; readonly version: string }> {
  const require = createRequire(import.meta.url)
  try {
    const Database = require('better-sqlite3') as new (file: string) => Sqlite
    new Database(':memory:').close()
    const { version } = require('better-sqlite3/package.json') as { version: string }
    return { open: (file) => new Database(file), version }
  } catch {
    return { missing: 'SQLite alone: better-sqlite3 has no binary for this machine' }
  }
}

/** The folder beside the project with programs and samples of others, if there is one. */
export function sharedFolder(): string | undefined {
  const candidates = [process.env['DQLITE_SHARED'], path.resolve(projectRoot, '..', 'shared')]
  return candidates.find((folder) => folder !== undefined && existsSync(folder))
}

/** A program of bench/c, compiled anew; undefined: there is no compiler, or one of its libraries is missing. */
function compiled(name: string, ...libraries: string[]): string | undefined {
  const program = path.join(projectRoot, 'build', `bench-${name}`)
  mkdirSync(path.dirname(program), { recursive: true })
  const args = ['-O2', '-o', program, path.join(projectRoot, 'bench', 'c', `${name}.c`), ...libraries]
  return spawnSync(process.env['CC'] ?? 'cc', args, { timeout: buildMs }).status === 0 ? program : undefined
}

export const findLightLoad = (): Found<string> =>
  compiled('light-load') ?? { missing: 'light client: cc does not compile bench/c/light-load.c' }

/** `loadgen --addr LIST --workload W …`; one JSON object on standard output. Undefined: the load is our client's. */
export function findLoadgen(): string | undefined {
  const loadgen = path.join(binFolder(), 'loadgen')
  return isExecutable(loadgen) ? loadgen : undefined
}

/** `dqlite-node ID ADDRESS DIR [NETWORK_LATENCY_MS]`; prints `ready`, ends on SIGTERM. What builds it builds `loadgen`, too. */
export function findCNode(say: (text: string) => void): Found<string> {
  const out = binFolder()
  const node = path.join(out, 'dqlite-node')
  const areThere = () => isExecutable(node) && findLoadgen() !== undefined
  const shared = sharedFolder()
  const build = shared === undefined ? undefined : path.join(shared, 'peers', 'build.sh')
  if (!areThere() && build !== undefined && isExecutable(build)) {
    say(`running ${build}, which may install Debian's packages of C dqlite and go-dqlite`)
    spawnSync(build, [out], { timeout: buildMs, stdio: ['ignore', 'ignore', 'inherit'] })
  }
  if (areThere()) return node
  return (
    compiled('dqlite-node', '-ldqlite') ?? {
      missing: 'C dqlite: its library is missing (apt-get install libdqlite-dev)',
    }
  )
}

/**
 * Finds Go, and gives the Go program of the interoperability tests (test/interop/go/main.go says what it checks) a cluster
 * of three of our nodes. Knows nothing of how the program was built.
 */
import type { ExecutionContext } from 'ava'
import { spawnSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { projectRoot } from '../../bench/machine.js'
import { runForeignClient } from './foreign-client.js'

/** How to run Go; undefined where it is not installed. */
export const go = ['go', '/usr/local/go/bin/go', '/usr/lib/go/bin/go'].find(
  (candidate) => spawnSync(candidate, ['version'], { stdio: 'ignore' }).status === 0,
)
export const goSources = path.join(projectRoot, 'test/interop/go')

/** Builds without C and keeps what it compiled for the next run; never fetches another Go. */
export function goEnvironment(): NodeJS.ProcessEnv {
  const cache = process.env['GOCACHE'] ?? path.join(tmpdir(), 'dqlite-go-cache')
  mkdirSync(cache, { recursive: true })
  // The compiler is short-lived, and would spend a fifth of its time collecting garbage. DWARF is half of the linker's work.
  return {
    ...process.env,
    CGO_ENABLED: '0',
    GOTOOLCHAIN: 'local',
    GOFLAGS: '-ldflags=-w',
    GOCACHE: cache,
    GOGC: '400',
  }
}

/** Builds with C. For other CGO_CFLAGS Go would compile `net` once more, and all that imports it. */
export function cgoEnvironment(): NodeJS.ProcessEnv {
  return { ...goEnvironment(), CGO_ENABLED: '1', CGO_CFLAGS: '-O0', CGO_LDFLAGS_ALLOW: '-Wl,-z,now' }
}

/** Runs a built program against three fresh nodes, logs its lines and believes its status. */
export async function runGoProgram(
  t: ExecutionContext,
  { program, dir, parametersMax }: { program: string; dir: string; parametersMax: number },
): Promise<void> {
  await runForeignClient(t, {
    program,
    args: (addresses, pids) => ['--addr', addresses, '--pids', pids, '--parameters', String(parametersMax)],
    dir,
    flags: ['--set', 'drainMsMax=60000'], // on a busy machine any transaction may be long
  })
}

/**
 * `dqlite shell`: flags, and whether a person types, a script comes on standard input, or all is in an argument. What is
 * done with a statement is shell-session.ts's.
 */
import { once } from 'node:events'
import { fstatSync } from 'node:fs'
import { DqliteError } from '../errors.js'
import { clientFromFlags, runOnce } from './cluster-client.js'
import type { ClusterFlags, GoTlsFlags } from './cluster-flags.js'
import { printable } from '../logger.js'
import { isMode, modes, type Mode } from './render.js'
import { cutScript, itemsOf, piecesOf } from './script.js'
import { commandNames } from './shell-commands.js'
import { ShellMemory } from './shell-memory.js'
import { ShellSession } from './shell-session.js'

export interface ShellFlags extends ClusterFlags, GoTlsFlags {
  readonly format?: string
  readonly mode?: string
  readonly json?: boolean
}

export async function shell(database: string, command: string | undefined, flags: ShellFlags): Promise<void> {
  if (flags.format !== undefined && flags.format !== 'tabular' && flags.format !== 'json')
    throw new DqliteError('BAD_OPTION', `unknown format ${flags.format}; it must be tabular or json`)
  if (flags.mode !== undefined && !isMode(flags.mode))
    throw new DqliteError('BAD_OPTION', `option --mode is ${flags.mode}; it must be one of ${modes.join(', ')}`)
  // With nothing on standard input the shell would end well, and have done nothing.
  if (command === undefined && looksLikeCommand(database))
    throw new DqliteError(
      'BAD_OPTION',
      `${JSON.stringify(database)} stands where the name of the database belongs: write dqlite shell DATABASE COMMAND`,
    )
  // Node has put that in the place of the bytes, and it would be stored.
  if (command?.includes('\ufffd') === true)
    throw new DqliteError(
      'BAD_PARAMETER',
      'COMMAND is not UTF-8, or has U+FFFD: convert it, or write char(65533) if that is meant',
    )
  // Node reads it as an empty file.
  if (command === undefined && fstatSync(0).isDirectory())
    throw new DqliteError('BAD_PARAMETER', 'standard input is a directory')
  const isInteractive = command === undefined && process.stdin.isTTY && process.stdout.isTTY
  // A script gets what go-dqlite's shell gives it.
  const mode: Mode = flags.json === true ? 'json' : (flags.mode ?? (isInteractive ? 'table' : 'tabular'))
  const isJson = mode === 'json' || flags.format === 'json'
  const memory = new ShellMemory()
  const client = await clientFromFlags(flags, { database }, { onSession: memory.onConnection })
  const { stdout } = process
  let interrupted: AbortSignal | undefined
  const session = new ShellSession({
    client,
    memory,
    database,
    mode,
    isJson,
    write: (text) => void stdout.write(stdout.isTTY ? printable(text) : text),
    // A pipe takes all that it is given into the memory of this process. If it fails, main.ts ends the process. After
    // Ctrl-C the client is closed, which ends the script at its next question.
    drained: () =>
      stdout.writableNeedDrain ? once(stdout, 'drain', { signal: interrupted }).catch(() => undefined) : undefined,
    columns: () => (stdout.isTTY && stdout.columns > 0 ? stdout.columns : undefined),
  })
  try {
    if (isInteractive) {
      await client.connect() // a person learns at once that nobody leads, not after a long statement
      await (await import('./shell-terminal.js')).converse(session)
    } else {
      const script = command === undefined ? await piecesOf(process.stdin, 'standard input') : [Buffer.from(command)]
      await runOnce(client, (signal) => {
        interrupted = signal
        return runScript(session, script, sourceOf(command))
      })
    }
  } catch (error) {
    if (error instanceof Error) error.message += session.stoppedAt
    throw error
  } finally {
    await session.close()
  }
}

const startOfSql =
  /^\s*(?:--|\/\*|(?:select|insert|update|delete|replace|with|create|drop|alter|pragma|begin|explain|vacuum|analyze|reindex)[\s;])/i
/** In small letters these may well be names. */
const wholeSql = /^(?:VACUUM|ANALYZE|REINDEX)$/

const looksLikeCommand = (name: string): boolean =>
  startOfSql.test(name) || wholeSql.test(name) || commandNames().includes(name.split(/\s/, 1)[0]!)

/** Undefined: of a single statement nobody asks where it has failed. */
function sourceOf(command: string | undefined): string | undefined {
  if (command === undefined) return 'standard input'
  return cutScript(`${command}\n;`).items.length > 1 ? 'the command' : undefined
}

export async function runScript(session: ShellSession, script: readonly Buffer[], source?: string): Promise<void> {
  await session.runAll(itemsOf(script, 'the last statement is not complete: a text or comment is open'), source)
  if (session.inTransaction)
    throw new DqliteError('SQLITE_ERROR', 'the script left a transaction open; it has been rolled back')
}

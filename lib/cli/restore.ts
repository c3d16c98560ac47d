/**
 * `dqlite restore`: fills an empty database of a running cluster from a plain SQLite file. The cluster has all of it or
 * nothing, and nobody sees it half done: one transaction, or parts (restore-parts.ts) where it is too large for one. Does not
 * know what is in it.
 */
import { readFile } from 'node:fs/promises'
import type { Calls } from '../client/calls.js'
import type { Client } from '../client/client.js'
import type { SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { checksumFile, functionsOfLeader, sha256Of } from './backup.js'
import { clientFromFlags, millisecondsFrom } from './cluster-client.js'
import type { ClusterFlags } from './cluster-flags.js'
import { abortOnSignals, orAborted } from './interruption.js'
import { say, tell } from './output.js'
import { Progress } from './progress-bar.js'
import { dropParts, isPart, restoreInParts, withoutForeignKeys } from './restore-parts.js'
import {
  copyRows,
  finish,
  hasSamePragmas,
  hasSameRows,
  inEmptyTarget,
  planOf,
  storedRows,
  type RestorePlan,
  type RestoreWork,
  type RowTarget,
} from './restore-plan.js'
import { checksOff, type MembersFunctions, SqliteFile } from './sqlite-file.js'

export interface RestoreFlags extends ClusterFlags {
  readonly sha256?: string
  readonly json?: boolean
}

/** A COMMIT of some hundred MiB goes to a majority of disks. */
const callMs = 120_000
/** A larger file does not fit into one transaction of members with the usual `transactionBytesMax`. */
const wholeBytesMax = 128 * 1024 * 1024
/** In one statement, each of which is a round trip. Of C members we cannot tell which take so many. */
const valuesMax = 8192

export async function restore(file: string, database: string, flags: RestoreFlags): Promise<void> {
  const stop = new AbortController()
  const forgetSignals = abortOnSignals(stop, 'nothing was restored')
  const { plan, sha256 } = await restoreFile(file, database, flags, stop.signal).finally(forgetSignals)
  process.exitCode = undefined // a signal may have come when all was there
  const { tables, rows, autoVacuum, reserved } = plan
  if (reserved.length > 0)
    tell(`warning: not restored, as names that begin with sqlite_ are SQLite's own: ${reserved.join(', ')}`)
  if (autoVacuum !== 0)
    tell(
      `warning: auto_vacuum of ${file} is not restored; unless you have set it, or a member is C dqlite before 1.18.2, do so in the shell: "PRAGMA auto_vacuum = ${autoVacuum}; VACUUM". Above transactionBytesMax that works only before a restore`,
    )
  const result = { file, database, tables: tables.length, rows, sha256 }
  const sentence = `${database} has what ${file} has: ${tables.length} tables, ${rows} rows, checked`
  say(flags.json === true ? JSON.stringify(result) : sentence)
}

/** The work, without the signals and the last words of a process. */
export async function restoreFile(
  file: string,
  database: string,
  flags: RestoreFlags,
  signal: AbortSignal,
): Promise<Pick<Source, 'plan' | 'sha256'>> {
  const functions: MembersFunctions = () => functionsOfLeader(database, flags, signal)
  const { source, byteLength, sha256, plan } = await orAborted(readSource(file, flags.sha256, functions), signal)
  try {
    const asked = await clientFromFlags(flags)
    // A dead cluster is noticed within --timeout. Ctrl-C has words of its own.
    await asked.metrics({ signal }).finally(() => asked.close().then(() => signal.throwIfAborted()))
    const client = await clientFromFlags(flags, { database, timeoutMs: callMs, sessionsMax: 1 })
    try {
      await copy(source, plan, client, {
        database,
        isLarge: byteLength > wholeBytesMax,
        signal,
        answerMs: millisecondsFrom(flags.timeout),
      })
      return { plan, sha256 }
    } finally {
      await client.close({ timeoutMs: 1000 })
    }
  } finally {
    await source.close()
  }
}

interface Source {
  readonly source: SqliteFile
  readonly byteLength: number
  readonly sha256: string
  readonly plan: RestorePlan
}

/** The file, checked. */
async function readSource(file: string, givenSha256: string | undefined, functions: MembersFunctions): Promise<Source> {
  const parts = await SqliteFile.read(file)
  const byteLength = parts.reduce((sum, part) => sum + part.length, 0)
  const sha256 = sha256Of(parts)
  await checkSum(file, sha256, givenSha256)
  const source = await SqliteFile.open(file, byteLength, parts)
  try {
    const problem = await source.problem(functions)
    const doubt = problem && (await source.mereDoubt())
    if (doubt !== undefined) tell(`warning: in ${file} ${doubt}. It is built anew`)
    else if (problem !== undefined) throw new DqliteError('BAD_PARAMETER', `${file} is damaged: ${problem}`)
    return { source, byteLength, sha256, plan: await planOf(source, file) }
  } catch (error) {
    await source.close()
    throw error
  }
}

async function checkSum(file: string, actual: string, given: string | undefined): Promise<void> {
  if (given !== undefined && !/^[0-9a-f]{64}$/i.test(given))
    throw new DqliteError('BAD_OPTION', 'option --sha256 must be 64 hexadecimal digits')
  // A backslash before the sum says that the name behind it is escaped.
  const beside = given === undefined ? (await sumBeside(file))?.replace(/^\\/, '') : undefined
  if (beside !== undefined && !/^[0-9a-f]{64}/i.test(beside))
    throw new DqliteError(
      'DATA_CORRUPT',
      `${checksumFile(file)} holds no SHA-256; --sha256 says it instead of this file`,
    )
  const expected = (given ?? beside?.slice(0, 64))?.toLowerCase()
  if (expected !== undefined && expected !== actual)
    throw new DqliteError(
      'DATA_CORRUPT',
      `${file} is not what it was: its SHA-256 is ${actual}, ${given === undefined ? checksumFile(file) : '--sha256'} says ${expected}`,
    )
}

/** Undefined: there is none. */
const sumBeside = (file: string): Promise<string | undefined> =>
  readFile(checksumFile(file), 'utf8').catch((cause: NodeJS.ErrnoException) => {
    if (cause.code === 'ENOENT' || cause.code === 'ENAMETOOLONG') return undefined
    throw new DqliteError('BAD_PARAMETER', `cannot read ${checksumFile(file)}`, { cause })
  })

interface Target extends Pick<RestoreWork, 'signal' | 'answerMs'> {
  readonly database: string
  readonly isLarge: boolean
}

async function copy(source: SqliteFile, plan: RestorePlan, client: Client, target: Target): Promise<void> {
  await checkTarget(client, target.database)
  await dropParts(client, target.answerMs) // of a restore that was cut short
  let handled = 0
  let isFinished = false
  // Each row is written and read again.
  const progress = new Progress('restore', () => handled / Math.max(1, 2 * plan.rows))
  const work: RestoreWork = {
    signal: target.signal,
    answerMs: target.answerMs,
    checkTarget: (tx) => checkTarget(tx, target.database),
    onRow: () => void handled++,
    onRecomputed: ({ name, stored }) =>
      tell(
        `warning: in table ${name} the leader computes other values for the stored columns (${stored.join(', ')}) than the file has; those of the file are not restored`,
      ),
    onFinished: () => void (isFinished = true),
  }
  try {
    if (!target.isLarge) {
      try {
        return await copyWhole(source, plan, client, work)
      } catch (error) {
        if (!(error instanceof DqliteError) || error.code !== 'TOO_BIG') throw error
        handled = 0
        isFinished = false
      }
    }
    await restoreInParts(source, plan, client, work)
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
    if (error.code === 'ABORTED') target.signal.throwIfAborted() // in its own words
    if (error.code === 'CONNECTION_LOST' && !isFinished) throw nothingRestored(error)
    if (error.outcome !== 'unknown') throw error
    if (!isFinished) throw nothingRestored(error) // whatever is there now is somebody else's
    await settle(source, plan, client, error)
  } finally {
    progress.end()
  }
}

async function checkTarget(target: Calls, database: string): Promise<void> {
  const [name] = await namesIn(target)
  if (name !== undefined)
    throw new DqliteError(
      'BAD_PARAMETER',
      `database ${database} is not empty (it has ${name}): restore fills an empty one. Restore under another name, or drop its tables first`,
    )
  // Texts travel, and are compared, as their bytes.
  const [letter] = await target.query<{ bytes: string }>("SELECT hex('a') AS bytes")
  if (letter?.bytes !== '61')
    throw new DqliteError(
      'BAD_PARAMETER',
      `database ${database} is in UTF-16, and stays so without tables: restore under another name`,
    )
}

/** Tables, indexes, views and triggers, without what a restore that was cut short has left. */
async function namesIn(target: Calls): Promise<string[]> {
  const query = "SELECT name, tbl_name AS owner FROM sqlite_master WHERE name NOT GLOB 'sqlite_*'"
  const all = await target.query<{ name: string; owner: string }>(query)
  return all.filter(({ owner }) => !isPart(owner)).map(({ name }) => name)
}

const nothingRestored = (error: DqliteError): DqliteError =>
  new DqliteError(error.code, `${error.message}; nothing was restored: run it again`, { cause: error })

/**
 * Nobody has said how the last COMMIT ended. It made everything or nothing, so what is there tells: the rows, too, for a program
 * may have made the same tables since.
 */
async function settle(source: SqliteFile, plan: RestorePlan, client: Client, error: DqliteError): Promise<void> {
  let found: number
  try {
    // As a writer: it comes after whatever is still under way.
    const names = new Set(await client.transaction(namesIn))
    found = plan.names.filter((name) => names.has(name)).length
    const hasAllNames = found === plan.names.length
    if (hasAllNames && (await hasSamePragmas(plan, client)) && (await hasSameRows(source, plan, client))) return
  } catch (cause) {
    const advice =
      'whether anything was restored is not known: run it again, which refuses a database that is not empty'
    throw new DqliteError(error.code, `${error.message}; ${advice}`, { cause })
  }
  if (found === 0) throw nothingRestored(error)
  const doubt =
    'somebody else has written to the database, and it is not as the file: whether it was restored before is not known'
  throw new DqliteError(error.code, `${error.message}; ${doubt}`, { cause: error })
}

/** In one transaction: the cluster has all of it or nothing, and nobody sees a part. */
async function copyWhole(source: SqliteFile, plan: RestorePlan, client: Client, work: RestoreWork): Promise<void> {
  // A table may refer to one that comes later, or to an index, which do.
  await withoutForeignKeys(client)
  return inEmptyTarget(client, work, async (tx) => {
    const target: RowTarget = {
      statementBytesMax: 1024 * 1024,
      ...(tx.isWithOurs && { valuesMax }),
      exec: (sql, values) => tx.exec(sql, values),
      stream: (sql) => tx.stream<readonly SqlValue[]>(sql, [], storedRows),
    }
    await tx.exec(checksOff)
    for (const table of plan.tables) {
      await tx.exec(table.sql)
      await copyRows(source, table, target, work)
    }
    for (const { sql } of plan.indexes) await tx.exec(sql)
    await finish(plan, tx)
    work.onFinished()
  })
}

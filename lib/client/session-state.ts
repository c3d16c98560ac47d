/**
 * SQL that counts on a connection of its own, where calls share theirs, is refused. It would succeed and do harm: behind a
 * `PRAGMA foreign_keys = OFF` that has done nothing, DROP TABLE deletes all rows that refer to the table. Knows texts; does not
 * know what is set on a session.
 */
import { DqliteError } from '../errors.js'
import {
  aboutForeignKeys,
  createsTemporary,
  firstWord,
  isInsert,
  lookBacksOf,
  Nesting,
  pragmaOf,
  statementsOf,
  writesRows,
  type Outlined,
} from './sql-text.js'

export const foreignKeysOff = 'PRAGMA foreign_keys = OFF'
const foreignKeysOption = "the client's transaction() has the option foreignKeys: false"

/** Off at first; when on, they change what statements do to data. One that only makes them quicker may be lost. */
export const switches = new Set([
  'query_only',
  'case_sensitive_like',
  'recursive_triggers',
  'ignore_check_constraints',
  'legacy_alter_table',
  'secure_delete',
  'max_page_count',
])

const refusal = (text: string): DqliteError => new DqliteError('BAD_PARAMETER', text)

const offTooLate = (): DqliteError =>
  refusal(
    `${foreignKeysOff} must come before BEGIN: it does nothing in a transaction, a batch or a write with a key; ${foreignKeysOption}`,
  )

/** In their order. */
export function switchesOfForeignKeys(sql: string): ('on' | 'off')[] {
  if (!/foreign_keys/i.test(sql)) return []
  return [...statementsOf(sql)]
    .map(({ statement }) => aboutForeignKeys(statement))
    .filter((says) => says === 'on' || says === 'off')
}

export const switchesForeignKeysOff = (sql: string): boolean => switchesOfForeignKeys(sql).includes('off')

/** For a text in a transaction that enforces them. */
export function refuseForeignKeysOff(sql: string): void {
  if (switchesForeignKeysOff(sql)) throw offTooLate()
}

/** For a text that gets any session, and leaves nothing on it. */
export function checkSelfContained(sql: string): void {
  if (!/\b(?:pragma|create|last_insert_rowid|changes)\b/i.test(sql)) return
  const statements = [...statementsOf(sql)]
  refuseLookBacks(statements)
  if (/foreign_keys/i.test(sql)) refuseLateOff(statements)
  refuseOnlySettings(statements)
  const behindWork = statements.slice(statements.findLastIndex(({ statement }) => !isSetting(statement)) + 1)
  const lastSwitch = behindWork.flatMap(({ statement }) => switchesOfForeignKeys(statement)).at(-1)
  if (lastSwitch === 'off') refuseLoneSetting(foreignKeysOff)
}

/** For a batch that gets any session. */
export function checkBatchSelfContained(batch: readonly { readonly sql: string }[]): void {
  if (batch.every(({ sql }) => isSetting(sql))) refuseOnlySettings(batch.flatMap(({ sql }) => [...statementsOf(sql)]))
}

/** They go through the data, so a setting may be meant for them. */
const workingPragmas = new Set(['incremental_vacuum', 'optimize', 'integrity_check', 'quick_check'])

const isSetting = (sql: string): boolean =>
  firstWord(sql) === 'pragma' ? !workingPragmas.has(pragmaOf(sql)?.name ?? '') : createsTemporary(sql)

function refuseOnlySettings(statements: readonly Outlined[]): void {
  if (statements.every(({ statement }) => isSetting(statement)))
    for (const { statement } of statements) refuseLoneSetting(statement)
}

function refuseLookBacks(statements: readonly Outlined[]): void {
  let hasChanged = false
  for (const { statement } of statements) {
    const name = lookBacksOf(statement).find((each) => each !== 'changes' || !hasChanged)
    if (name !== undefined)
      throw refusal(
        `${name}() would tell of anybody's write, for calls share connections: use the result of exec, RETURNING, or a transaction`,
      )
    if (isInsert(statement)) return
    hasChanged ||= writesRows(statement)
  }
}

function refuseLateOff(statements: readonly Outlined[]): void {
  const nesting = new Nesting()
  let areEnforced = true
  for (const one of statements) {
    nesting.pass(one)
    const says = aboutForeignKeys(one.statement)
    if (says === undefined || says === 'asks') continue
    if (!nesting.mayBeOpen) areEnforced = says === 'on'
    else if (areEnforced && says === 'off') throw offTooLate()
  }
}

function refuseLoneSetting(statement: string): void {
  const gone = (what: string, remedy = 'put it into one transaction or batch with what needs it'): DqliteError =>
    refusal(`${what} would be gone with its call, for calls share connections: ${remedy}`)
  if (createsTemporary(statement)) throw gone('what is temporary')
  if (aboutForeignKeys(statement) === 'off') throw gone(foreignKeysOff, foreignKeysOption)
  const pragma = pragmaOf(statement)
  if (pragma?.says === 'on' && switches.has(pragma.name)) throw gone(`PRAGMA ${pragma.name}`)
}

/**
 * What can be said about an SQL text without SQLite: whether it only reads, whether it answers with rows, whether it may
 * be several statements, how many values it takes, whether it begins or ends a transaction, or leaves a setting behind. Errs on the
 * side of "no, it may write". Does not parse.
 */

// A group that is repeated needs stack for each time: none here is repeated without a limit.
const gap = /[\s;]+|--[^\n]*|\/\*[^]*?\*\//y
const letters = /[a-z]*/iy
/** Tokens in which words, quotes and semicolons are no SQL, as SQLite cuts them. */
const opaque = new RegExp(
  [
    /--[^\n]*|\/\*(?!$)[^]*?(?:\*\/|$)|\ufeff/, // as good as space
    /(?:'[^']*'){1,1000}|(?:"[^"]*"){1,1000}|(?:`[^`]*`){1,1000}|\[[^\]]*\]?/,
    /\?\d+|[$:@#][\w$:\x80-\uffff]+(?:\([^\t-\r )]*\)?)?/, // parameters: `:update`, and Tcl's `$a(;)`
    /(?:\b\w+[$\x80-\uffff]|[\x80-\uffff])[\w$\x80-\uffff]*/, // names in which \b would find words, or \s space
  ]
    .map(({ source }) => source)
    .join('|'),
  'g',
)
const isSpace = (token: string): boolean => /^[-/\ufeff]/.test(token)
const writingWords = new Set(['insert', 'replace', 'update', 'delete', 'with'])
/** Every write has one of them, and SQLite lets no name be one; `replace` can be a name, and is a function. */
const writingWord = /\b(?:into|update|delete)\b/i

/** A name as it stands in SQL. */
export const quoted = (name: string): string => `"${name.replaceAll('"', '""')}"`
/** And a text. */
export const literal = (text: string): string => `'${text.replaceAll("'", "''")}'`

export function firstWord(sql: string): string {
  letters.lastIndex = gap.lastIndex = 0
  while (gap.test(sql)) letters.lastIndex = gap.lastIndex
  return letters.exec(sql)![0].toLowerCase()
}

const outlineOf = (token: string): string => (isSpace(token) ? ' ' : "''")
/** Without comments, and with nothing in its quotes. */
export const outline = (sql: string): string => sql.replace(opaque, outlineOf)

export const withoutComments = (sql: string): string => sql.replace(opaque, (token) => (isSpace(token) ? ' ' : token))

/** As `outline`, but everything keeps its place. */
const masked = (sql: string): string =>
  sql.replace(opaque, (token) => (isSpace(token) ? ' ' : "'").repeat(token.length))

/** Up to the last token of its last statement. */
export const withoutTail = (sql: string): string => sql.slice(0, masked(sql).replaceAll(';', ' ').trimEnd().length)

/** A CREATE INDEX with another name. */
export function withIndexName(sql: string, name: string): string {
  const [before, words] = /^(.*?index).*?[\t-\r ']\ufeff*(?=on[\t-\r '])/is.exec(masked(sql))!
  return `${words} ${quoted(name)} ${sql.slice(before.length)}`
}

/** For a single statement, as QUERY takes it. */
export function onlyReads(sql: string): boolean {
  const word = firstWord(sql)
  if (word === 'with') return !(writingWord.test(sql) && writingWord.test(outline(sql)))
  return word === 'select' || word === 'values' || word === 'explain'
}

/** Does this single statement change rows? */
export const writesRows = (sql: string): boolean => !onlyReads(sql) && writingWords.has(firstWord(sql))

/** Does this single statement answer with rows, be they none? What does not answers with the number of changes. */
export function yieldsRows(sql: string): boolean {
  const word = firstWord(sql)
  return word === 'pragma' || onlyReads(sql) || (writingWords.has(word) && anyReturnsRows(sql))
}

/** Does a statement of this text write, and give rows? */
export const anyReturnsRows = (sql: string): boolean => /returning/i.test(sql) && /\breturning\b/i.test(outline(sql))

/** Does this single statement say how many rows it changed? */
export function countsChanges(sql: string): boolean {
  return writingWords.has(firstWord(sql)) && !yieldsRows(sql)
}

/** Does this single statement write, and answer with no rows? */
export const writesWithoutRows = (sql: string): boolean =>
  /^(?:create|alter|drop|analyze|reindex)$/.test(firstWord(sql)) || countsChanges(sql)

/** Of a single statement. */
export function isInsert(sql: string): boolean {
  const word = firstWord(sql)
  return word === 'insert' || word === 'replace' || (word === 'with' && /\binto\b/i.test(outline(sql)))
}

/** Does this single statement insert each row that it changes? An upsert may not. */
export function onlyInserts(sql: string): boolean {
  return isInsert(sql) && !(/conflict/i.test(sql) && /\bdo\s+update\b/i.test(outline(sql)))
}

const createsTrigger = /^\s*(?:explain\s+(?:query\s+plan\s+)?)?create\s+(?:temp(?:orary)?\s+)?trigger\b/i

/** The first of several statements may have been committed when a later one fails. */
export function mayBeSeveralStatements(sql: string): boolean {
  if (!sql.includes(';')) return false
  const text = outline(sql)
  const behindBody = createsTrigger.test(text) ? text.search(/;\s*end\b/i) + 1 : 0
  return /;[ \t\n\f\r]*[^ \t\n\f\r;]/.test(text.slice(behindBody))
}

/** OR FAIL keeps the rows before the one that is refused. A schema can say the same, which only a member of ours tells. */
export const keepsRowsOnConflict = (sql: string): boolean => /\b(?:insert|update)\s+or\s+fail\b/i.test(outline(sql))

export function opensTransaction(sql: string): boolean {
  const word = firstWord(sql)
  return word === 'begin' || word === 'savepoint'
}

/** Does a statement of this text, and not only a word in it, open one? */
export const anyOpensTransaction = (sql: string): boolean =>
  /begin|savepoint/i.test(sql) && outline(sql).split(';').some(opensTransaction)

const transactionWords = new Set(['begin', 'commit', 'end', 'rollback'])
/** SQLite takes the name of a savepoint, and a word of a PRAGMA, in any of its quotes. */
const quotedWord = /(['"`])(\w+)\1|\[(\w+)\]/g
const plainSavepoint = /^\s*(?:savepoint|release(?:\s+savepoint)?)\s+(\w+)\s*$/i

export interface Outlined {
  /** Its first, in lower case. */
  readonly word: string
  /** Without comments, and what stands in quotes unless that is one word. Of a trigger only the beginning. */
  readonly statement: string
}

const isQuotedWord = (token: string): boolean => /^['"`[]\w{1,64}.$/.test(token)

/** Without the bodies of triggers, whose END is not that of a transaction. */
function* everyStatementOf(sql: string): Generator<Outlined> {
  let isInTrigger = false
  const text = sql.replace(opaque, (token) => (isQuotedWord(token) ? token : outlineOf(token)))
  for (const statement of text.split(';')) {
    const word = firstWord(statement)
    if (isInTrigger) isInTrigger = word !== 'end'
    else if (word !== '') {
      isInTrigger = createsTrigger.test(statement)
      yield { word, statement }
    }
  }
}

/** The same without ROLLBACK TO, which ends none either. */
export function* statementsOf(sql: string): Generator<Outlined> {
  for (const one of everyStatementOf(sql))
    if (one.word !== 'rollback' || !/\bto\b/i.test(outline(one.statement))) yield one
}

/** For certain. */
export const hasSeveralStatements = (sql: string): boolean =>
  mayBeSeveralStatements(sql) && [...everyStatementOf(sql)].length > 1

/** The word of a statement in this text that begins or ends a transaction. What savepoints do stays in theirs. */
export function transactionWordIn(sql: string): string | undefined {
  if (!/\b(?:begin|commit|end|rollback)\b/i.test(sql)) return undefined
  for (const { word } of statementsOf(sql)) if (transactionWords.has(word)) return word
  return undefined
}

/** Follows statements that begin outside of a transaction. In doubt one is open: only names of one word are read. */
export class Nesting {
  /** Savepoints, the outermost first. '': what no RELEASE is known to end. */
  #open: string[] = []

  get mayBeOpen(): boolean {
    return this.#open.length > 0
  }

  pass({ word, statement }: Outlined): void {
    const name = plainSavepoint.exec(statement.replace(quotedWord, ' $2$3 '))?.[1]?.toLowerCase()
    if (word === 'savepoint' && name !== undefined) this.#open.push(name)
    else if (word === 'savepoint' || word === 'begin') this.#open = ['']
    else if (transactionWords.has(word)) this.#open = []
    else if (name !== undefined && this.#open.includes(name)) this.#open.length = this.#open.lastIndexOf(name)
  }
}

/** When all of this text has run. */
export function mayLeaveTransactionOpen(sql: string): boolean {
  const nesting = new Nesting()
  for (const one of statementsOf(sql)) nesting.pass(one)
  return nesting.mayBeOpen
}

const plainPragma =
  /^[\s;]*pragma\s+(?:\w+\s*\.\s*)?(?<name>\w+)\s*(?:(?:==?|\()\s*(?:\+\s*)?(?<value>(?:-\s*)?[^\s;()='"`[+-][^\s;()='"`[]*|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\])(?:\s*\))?[\s;]*|;[\s;]*)?$/i

type Switch = 'asks' | 'on' | 'off'

/** As our SQLite reads a switch: of a number only its whole part counts, and what it does not know is off. */
function isOn(name: string, value: string): boolean {
  if (name === 'secure_delete' && /^fast$/i.test(value)) return true
  const number = Number(/^['"`[]?(0x[\da-f]+|\d+)/i.exec(value)?.[1] ?? /^(?:on|true|yes)$/i.test(value))
  return name === 'max_page_count' ? number > 0 : number > 0 && number < 2 ** 31
}

/** Undefined: this is no single PRAGMA. */
export function pragmaOf(sql: string): { readonly name: string; readonly says: Switch } | undefined {
  if (firstWord(sql) !== 'pragma') return undefined
  const { name, value } = plainPragma.exec(withoutComments(sql).replace(quotedWord, ' $2$3 '))?.groups ?? {}
  if (name === undefined) return undefined
  const says = value === undefined ? 'asks' : isOn(name.toLowerCase(), value) ? 'on' : 'off'
  return { name: name.toLowerCase(), says }
}

/** They only ask, with a value too. */
const askingPragmas = new Set(
  'table_info table_xinfo table_list index_list index_info index_xinfo foreign_key_list foreign_key_check integrity_check quick_check'.split(
    ' ',
  ),
)
/** And these without one. Not all others do: `optimize` writes. */
const tellingPragmas = new Set(
  'user_version application_id schema_version page_count page_size freelist_count auto_vacuum encoding journal_mode foreign_keys database_list collation_list function_list module_list compile_options'.split(
    ' ',
  ),
)

/** As `onlyReads`, but with the PRAGMAs that only ask, which no follower takes. */
export function changesNothing(sql: string): boolean {
  const pragma = pragmaOf(sql)
  if (pragma === undefined) return onlyReads(sql)
  return askingPragmas.has(pragma.name) || (pragma.says === 'asks' && tellingPragmas.has(pragma.name))
}

/** May this single statement write when it is sent as a query? An ALTER that checks the rows has a column, and so passes for one. */
export const writesAsQuery = (sql: string): boolean =>
  writesRows(sql) || firstWord(sql) === 'alter' || pragmaOf(sql)?.name === 'optimize'

/** Undefined: this is no single PRAGMA foreign_keys. */
export function aboutForeignKeys(sql: string): Switch | undefined {
  const pragma = pragmaOf(sql)
  return pragma?.name === 'foreign_keys' ? pragma.says : undefined
}

const pragmaWithValue = /\bpragma\b\s*(?:[^\s.=(;]+\s*\.\s*)?([^\s.=(;]+)\s*[=(]/gi
/** With a value they ask, do something at once, or set what the database keeps. */
const harmlessPragmas = new Set([...askingPragmas, 'optimize', 'incremental_vacuum', 'user_version', 'application_id'])

/** Tables that only their connection sees, and that hide others of the same name. A quoted schema may be `temp`. */
const mayCreateTemporary = /(?:^|;)\s*create\s(?:\s*temp(?:orary)?\b|[^;(]*?(?:\btemp|'')\s*\.)/i
const writesTemporary =
  /\b(?:analyze\b\s*(?:temp\b|'')|pragma\s+temp\s*\.|pragma\s*''\s*\.\s*(?:user_version|application_id)\s*[=(])/i
const attaches = /(?:^|;)\s*attach\b/i

const createsInTemp =
  /^\s*create\s+(?:temp(?:orary)?\b|(?:virtual\s+|unique\s+)?\w+\s+(?:if\s+not\s+exists\s+)?temp\s*\.)/i

/** Of a single statement, for certain. */
export const createsTemporary = (sql: string): boolean =>
  firstWord(sql) === 'create' && createsInTemp.test(withoutComments(sql).replace(quotedWord, ' $2$3 '))

const createsFromQuery = /^\s*create\s+(?:\w+\s+)?table\b[^(]*\bas\b/i

/** The functions by which this single statement asks for the last write of its connection. */
export function lookBacksOf(sql: string): string[] {
  const text = outline(sql)
  const runsNow = onlyReads(sql) || writesRows(sql) || createsFromQuery.test(text)
  if (!runsNow) return []
  // Behind RETURNING the last rowid is the statement's own. Its changes are counted only at its end.
  const beforeOwnRowid = onlyInserts(sql) ? text.split(/\breturning\b/i, 1)[0]! : text
  const names: string[] = []
  if (/\blast_insert_rowid\s*\(\s*\)/i.test(beforeOwnRowid)) names.push('last_insert_rowid')
  if (/\bchanges\s*\(\s*\)/i.test(text)) names.push('changes')
  return names
}

/** Does it leave its connection other than it was: foreign keys not enforced, a temporary table, …? In doubt it does. */
export function setsConnection(sql: string): boolean {
  if (!/\b(?:pragma|create|attach|analyze)\b/i.test(sql)) return false
  const text = outline(sql)
  if (mayCreateTemporary.test(text) || writesTemporary.test(text) || attaches.test(text)) return true
  for (const [, name] of text.matchAll(pragmaWithValue)) if (!harmlessPragmas.has(name!.toLowerCase())) return true
  return false
}

const plainPieces = /(?:[^'"`[/-]+|"\w+"|`\w+`|-(?!-)|\/(?!\*)){1,1000}/y

/** No comment, and nothing in quotes but single words, as query builders write names. */
function hidesOnlyWords(sql: string): boolean {
  plainPieces.lastIndex = 0
  while (plainPieces.lastIndex < sql.length) if (!plainPieces.test(sql)) return false
  return true
}

const mayBeNamed = /[$:@#]|\?\d/
/** And a plain parameter, or a quote without an end. */
const opaqueOrMark = new RegExp(`${opaque.source}|[?'"\`]`, 'g')
const opaqueMarkOrEnd = new RegExp(`${opaqueOrMark.source}|;`, 'g')

function countMarks(text: string): number {
  let count = 0
  for (let at = text.indexOf('?'); at >= 0; at = text.indexOf('?', at + 1)) count++
  return count
}

/**
 * How many values this text takes, if that is certainly not the number given. As SQLite counts, in each statement by itself: a name
 * once, and up to the highest number.
 */
export function otherCountOfValues(sql: string, given: number): number | undefined {
  const isPlain = !mayBeNamed.test(sql) && (given === 0 || hidesOnlyWords(sql))
  if (isPlain && countMarks(sql) === given) return undefined // nearly always
  const taken = parametersIn(sql)?.taken
  return taken === given ? undefined : taken
}

interface NamedParameter {
  readonly name: string
  /** Which value it gets, from 1 on: of all, and of those that its statement takes. */
  readonly place: number
  readonly placeInStatement: number
}

/** One that means something else to PostgreSQL: `$2` where it gets another value, or `$1::int`. To SQLite both are mere names. */
export function misreadIn(sql: string): NamedParameter | undefined {
  if (!/(?<!\d)[$:@#]\d|::/.test(sql)) return undefined // not for a time of day
  const named = parametersIn(sql)?.named ?? []
  const placeOf = (name: string): number => Number(name.slice(1)) + Number(named[0]!.name.slice(1) === '0') // some count from 0
  return named.find(
    ({ name, place, placeInStatement }) =>
      name.includes('::') || (/^.\d+$/.test(name) && ![place, placeInStatement].includes(placeOf(name))),
  )
}

/** Undefined: they are not certain, as where a quote has no end. The semicolons of a trigger do no harm: it can have no parameters. */
function parametersIn(sql: string): { taken: number; named: NamedParameter[] } | undefined {
  const named: NamedParameter[] = []
  const names = new Set<string>()
  let [before, taken] = [0, 0]
  for (const token of sql.match(opaqueMarkOrEnd) ?? []) {
    if (token === '?') taken++
    else if (token === ';') {
      ;[before, taken] = [before + taken, 0]
      if (names.size > 0) names.clear()
    } else if (token.startsWith('?')) taken = Math.max(taken, Number(token.slice(1)))
    else if (/^(?:['"`]|\[[^\]]*)$/.test(token)) return undefined
    else if (/^[$:@#]/.test(token) && !names.has(token)) {
      names.add(token)
      taken++
      named.push({ name: token, place: before + taken, placeInStatement: taken })
    }
  }
  // Among the arguments of a module such a name is no parameter.
  if (named.length > 0 && /\bvirtual\b/i.test(sql) && /\bcreate\s+virtual\b/i.test(outline(sql))) return undefined
  return { taken: before + taken, named }
}

/** For each of these parts: a `?` behind it would be no plain parameter, as in quotes or a comment. */
export function hiddenPlaces(parts: readonly string[]): boolean[] {
  const tokens = [...`${parts.join('?')}?`.matchAll(opaqueOrMark)]
  const marks = new Set(tokens.filter(([token]) => token === '?').map(({ index }) => index))
  let at = -1
  return parts.map((part) => !marks.has((at += part.length + 1)))
}

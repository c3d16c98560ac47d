/**
 * SQL for logs and traces: the text of a statement, and of its error, without the values that stand in it. Does not parse. SQLite
 * takes text in double quotes for a value where no column has that name, so it stays only if it is a name that the statement has
 * where nothing else can stand, or one that the schema has.
 */

/** Of a longer text only the beginning is shown. */
const charactersMax = 2000

// In this order: comments; names in quotes; parameters; blanks, as U+FEFF is one to SQLite; words; values as text, blob or number. What is cut off has no end.
// Brackets belong to a parameter's name, as in Tcl, and may hold a lone quote: nothing is shown from there on. Nor behind a text
// that runs into a word, as 'O'Brien' does: what follows is inside out.
const parts =
  /--[^\n]*|\/\*[\s\S]*?(?:\*\/|$)|"[^"]*(?:"|$)|`[^`]*(?:`|$)|\[[^\]]*(?:\]|$)|\?\w+|[:@$#][\w$:\u0080-\uffff]+(?:\([\s\S]*)?|x?'[^']*(?:'|$)(?:'[^']*(?:'|$))*(?:[\w\u0080-\uffff][\s\S]*)?|\s|[a-z_\u0080-\uffff][\w$\u0080-\uffff]*|(?:\d|\.\d)(?:[\w.]|(?<=e)[-+](?=\d))*/gi

/** Once comments are gone and words are one space apart. Of two ends in quotes (`"a""b"`) both are one part. */
const quoted = /`[^`]*(?:`|$)|\[[^\]]*(?:\]|$)|"[^"]*(?:"|$)(?:"[^"]*(?:"|$))*/g
/** `IS DISTINCT FROM` and `VACUUM INTO` take values. */
const beforeName =
  /(?:\.|\b(?:(?<!\bdistinct )from|(?:insert|(?<!\bvacuum )replace|or \w+) into|join|update|table|index|exists|as) )$/i
/** As long as the longest words that are looked for. */
const wordsLength = 'x vacuum replace into '.length
/** The tables of a statement are among these. */
const afterTableWord = /\b(?:from|into|join|update|table|on) (?:["`[]([^"`\]]+)|(\w+))/gi

/** Where a comment, a text or a name in quotes begins, and what ends it. */
const opening = /--|\/\*|['"`[]/g
const ends: Readonly<Record<string, string>> = { '--': '\n', '/*': '*/', '[': ']' }

/**
 * The statements of a batch as one text. What one leaves open must not go on into the next: it could end in the middle of a
 * value, and from there on values would be taken for words.
 */
export const asOneText = (statements: readonly string[]): string =>
  statements.map((sql, i) => (i < statements.length - 1 ? closed(sql) : sql)).join('; ')

function closed(sql: string): string {
  opening.lastIndex = 0
  for (let found; (found = opening.exec(sql)) !== null;) {
    const end = ends[found[0]] ?? found[0]
    const at = sql.indexOf(end, opening.lastIndex)
    if (at < 0) return sql + end
    opening.lastIndex = at + end.length
  }
  return sql
}

/** The schema has this table, or this column of it. */
export type HasName = (table: string, column?: string) => boolean

/** `hasName`: for who knows the schema. */
export function withoutValues(sql: string, hasName: HasName = () => false): string {
  const isCut = sql.length > charactersMax
  const text = (isCut ? sql.slice(0, charactersMax) : sql)
    .replace(parts, (part) => {
      if (part.startsWith('--') || part.startsWith('/*')) return ' '
      if (/^[:@$#].*\(/s.test(part)) return `${part.slice(0, part.indexOf('('))} …`
      if (/^x?'[^']*(?:''[^']*)*'[^']/i.test(part)) return '? …'
      return /^(?:x?'|\.?\d)/i.test(part) ? '?' : part
    })
    .replace(/\s+/g, ' ')
    .trim()
  return `${text.includes('"') ? onlyNames(text, hasName) : text}${isCut ? ' …' : ''}`
}

/** Each quoted word is looked for in each table of a statement; columns of those beyond count as values. */
const tablesMax = 8

function onlyNames(text: string, hasName: HasName): string {
  const names = new Set<string>()
  for (const { 0: part, index } of text.matchAll(quoted)) {
    const before = text.slice(Math.max(0, index - wordsLength), index)
    if (!part.startsWith('"') || text[index + part.length] === '.' || beforeName.test(before)) names.add(part)
  }
  const named = Array.from(text.matchAll(afterTableWord), ([, inQuotes, word]) => inQuotes ?? word!)
  const tables = [...new Set(named)].slice(0, tablesMax)
  const isInSchema = (name: string): boolean => hasName(name) || tables.some((table) => hasName(table, name))
  return text.replace(quoted, (part) =>
    names.has(part) || (/^"[^"]+"$/.test(part) && isInSchema(part.slice(1, -1))) ? part : '?',
  )
}

/** Behind these SQLite repeats a value without quotes, as of what MATCH looks for; or a name, which the statement may show. */
const beforeValue =
  /(no such (?:column|table|function|database|savepoint|tokenizer)|unknown (?:special query|tokenizer)|malformed MATCH expression|parse error in rank function|hex literal too big): (.*)/s

/** A column without a name goes by its expression. */
const expressions = /(?<=CHECK constraint failed: ).*|(?<=\bcolumn ).*(?= holds an integer that a number cannot)/s

/** SQLite repeats what it does not understand, and that can be a piece of a value. `shownSql`: its statement, without them. */
export function errorWithoutValues(message: string, shownSql: string): string {
  // Drizzle's errors may end a transaction. In any other these words are part of a value, whose quotes must stay whole.
  const text = message.includes('Failed query: ') ? message.split('\nparams: ', 1)[0]! : message
  // The search for quotes takes the square of the length.
  const unquoted =
    text.length <= charactersMax
      ? text.replace(/(?<!\w)["'].*["'](?!\w)/s, '?')
      : `${text.slice(0, charactersMax).replace(/(?<!\w)["'].*/s, '?')} …`
  const isShown = (name: string): boolean => name === 'main' || shownSql.includes(name)
  return unquoted
    .replace(beforeValue, (all, what: string, rest: string) => (rest.split('.').every(isShown) ? all : `${what}: ?`))
    .replace(/(?<=fts5: missing row )-?\d+/, '?')
    .replace(expressions, (expression) => withoutValues(expression))
}

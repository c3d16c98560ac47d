/**
 * What may follow what was typed: commands behind a dot at the beginning, else tables, columns and words of SQL. Asks the
 * database each time Tab is pressed, for a short while. Does not know the grammar.
 */
import { modes } from './render.js'
import { commandNames } from './shell-commands.js'
import type { ShellSession } from './shell-session.js'

/** A person waits; without an answer by then there are the words only. */
const answerMs = 1000
/** A screen or two. */
const namesMax = 1000

const words =
  'ALTER AND AS ASC BEGIN BETWEEN BY CASE COMMIT CREATE DELETE DESC DISTINCT DROP ELSE END EXISTS EXPLAIN FROM GROUP HAVING IN INDEX INSERT INTO IS JOIN KEY LEFT LIKE LIMIT NOT NULL OFFSET ON OR ORDER PRAGMA PRIMARY REFERENCES RETURNING ROLLBACK SELECT SET TABLE THEN TRIGGER UNION UNIQUE UPDATE VALUES VIEW WHEN WHERE WITH'.split(
    ' ',
  )

const namesQuery = `SELECT name FROM sqlite_master WHERE type IN ('table', 'view')
  UNION SELECT c.name FROM sqlite_master AS t, pragma_table_info(t.name) AS c WHERE t.type IN ('table', 'view')
  LIMIT ${namesMax}`

export async function completionsFor(session: ShellSession, line: string): Promise<[string[], string]> {
  const mode = /^\s*\.mode\s+(\S*)$/.exec(line)
  if (mode !== null) return [beginning(modes, mode[1]!), mode[1]!]
  const command = /^\s*(\.\S*)$/.exec(line)
  if (command !== null) return [beginning(commandNames(), command[1]!), command[1]!]
  const typed = /[\p{L}\p{N}_$]*$/u.exec(line)![0]
  const isCommand = /^\s*\./.test(line)
  const keywords = typed === typed.toLowerCase() ? words.map((word) => word.toLowerCase()) : words
  const candidates = [...(await namesOf(session)), ...(isCommand || typed === '' ? [] : keywords)]
  return [beginning(candidates, typed), typed]
}

const beginning = (candidates: readonly string[], typed: string): string[] =>
  candidates.filter((each) => each.toLowerCase().startsWith(typed.toLowerCase()))

async function namesOf(session: ShellSession): Promise<string[]> {
  try {
    // Not in an open transaction: an answer that is late would end it.
    const rows = await session.client.query<[string]>(namesQuery, [], { rowMode: 'array', timeoutMs: answerMs })
    // readline shows them as they are: they must not steer the terminal.
    return rows.map(([name]) => name).filter((name) => !/\p{Cc}/u.test(name))
  } catch {
    return [] // no leader, or too slow: the statement itself will say so
  }
}

/**
 * SQLite changes a column by a rebuild: the table is copied, and the original dropped. Knows what that does to other rows where
 * foreign keys are enforced. Does not know by which statements a query builder does it.
 */
import { quoted } from '../client/sql-text.js'
import { DqliteError } from '../errors.js'
import type { Connection } from './adapter-connection.js'

/** Names of tables. */
export interface Rebuild {
  readonly copy: string
  readonly original: string
}

/**
 * Between the copy and the DROP, which would delete or change the rows that refer to the original, or fail for them without
 * saying what helps. Those of the copy may be such rows. Who defers foreign keys sees to those that only fail himself.
 */
export async function refuseLossOfRows(
  connection: Connection,
  { copy, original }: Rebuild,
  remedy: string,
): Promise<void> {
  const { rows: keys } = await connection.execute<{ name: string; refers: string }>(
    `SELECT name, group_concat(printf('"%w" NOTNULL', "from"), ' AND ') AS refers
     FROM sqlite_master, pragma_foreign_key_list(name), pragma_defer_foreign_keys
     WHERE type = 'table' AND "table" = ?1 COLLATE NOCASE AND name <> ?1 COLLATE NOCASE
       AND NOT (defer_foreign_keys AND on_delete IN ('NO ACTION', 'RESTRICT'))
     GROUP BY name, id`,
    [original],
  )
  for (const { name, refers } of keys) {
    const { rows } = await connection.execute(`SELECT 1 FROM ${quoted(name)} WHERE ${refers} LIMIT 1`)
    if (rows.length > 0)
      throw new DqliteError(
        'SQLITE_ERROR',
        `${original} cannot be rebuilt in a transaction while rows of ${name === copy ? original : name} refer to it: ${remedy}`,
      )
  }
}

/** Before the original gets another name, to be dropped under it. Keys that are enforced follow it there, whatever else is set. */
export async function refuseLossOfKeys(connection: Connection, original: string, remedy: string): Promise<void> {
  const { rows } = await connection.execute<{ name: string }>(
    `SELECT name FROM sqlite_master, pragma_foreign_key_list(name)
     WHERE type = 'table' AND "table" = ?1 COLLATE NOCASE AND name <> ?1 COLLATE NOCASE LIMIT 1`,
    [original],
  )
  if (rows[0] !== undefined)
    throw new DqliteError(
      'SQLITE_ERROR',
      `${original} cannot be rebuilt in a transaction while ${rows[0].name} refers to it: ${remedy}`,
    )
}

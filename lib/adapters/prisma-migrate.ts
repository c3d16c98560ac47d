/**
 * What `prisma migrate deploy` does for a file, for a cluster. Knows Prisma's folder of migrations, and its table of those that
 * have run. Does not know its schema, nor how migrations are made.
 */
import { createHash, randomUUID } from 'node:crypto'
import { readdir, readFile, stat } from 'node:fs/promises'
import path from 'node:path'
import type { Client } from '../client/client.js'
import type { Transaction } from '../client/transaction.js'
import { DqliteError } from '../errors.js'
import { refuseUnknown } from '../options.js'
import { checkDatabase, ownCopy } from './adapter-connection.js'
import { inMigration } from './sql-migrations.js'

export interface MigrateOptions {
  /** It has a folder with a `migration.sql` for each. Default: `prisma/migrations`, from the working directory. */
  readonly migrationsFolder?: string
}

interface Migration {
  /** Of its row, if it is we who run it. */
  readonly id: string
  readonly name: string
  readonly sql: string
}

/** Prisma's own, so that its command goes on where we have stopped, and the other way round. Times are milliseconds. */
const createTable = `CREATE TABLE IF NOT EXISTS _prisma_migrations (
  id TEXT PRIMARY KEY NOT NULL, checksum TEXT NOT NULL, finished_at DATETIME, migration_name TEXT NOT NULL, logs TEXT,
  rolled_back_at DATETIME, started_at DATETIME NOT NULL DEFAULT current_timestamp,
  applied_steps_count INTEGER UNSIGNED NOT NULL DEFAULT 0)`

/**
 * Runs what `prisma migrate dev` has generated and has not run yet, in the order of the names, and gives those names. Each is a
 * transaction, and runs once however many processes call this. Throws BAD_OPTION for a folder that cannot be read, and the error
 * of the first migration that fails, with its name; those before it stay.
 */
export async function migrate(database: Client, options: MigrateOptions = {}): Promise<string[]> {
  checkDatabase(database)
  refuseUnknown('migrate', options, { migrationsFolder: true })
  const migrations = await readMigrations(options.migrationsFolder ?? 'prisma/migrations')
  const before = await finishedIds(database)
  const names: string[] = []
  for (const migration of migrations.filter(({ name }) => !before.has(name)))
    try {
      if (await inMigration(database, [migration.sql], (calls) => runIfDue(calls, migration)))
        names.push(migration.name)
    } catch (error) {
      throw ownCopy(error, `migration ${migration.name}: `)
    }
  return names
}

async function readMigrations(folder: string): Promise<Migration[]> {
  try {
    const migrations: Migration[] = []
    for (const name of (await readdir(folder)).sort())
      if ((await stat(path.join(folder, name))).isDirectory())
        migrations.push({
          id: randomUUID(),
          name,
          sql: await readFile(path.join(folder, name, 'migration.sql'), 'utf8'),
        })
    return migrations
  } catch (cause) {
    throw new DqliteError('BAD_OPTION', `option migrationsFolder cannot be read: ${(cause as Error).message}`, {
      cause,
    })
  }
}

/** By their names. */
async function finishedIds(calls: Client | Transaction): Promise<Map<string, string>> {
  if ((await calls.query("SELECT 1 FROM sqlite_master WHERE name = '_prisma_migrations'")).length === 0)
    return new Map()
  const rows = await calls.query<{ id: string; name: string; finished: unknown }>(
    'SELECT id, migration_name AS name, finished_at AS finished FROM _prisma_migrations WHERE rolled_back_at IS NULL',
  )
  // Only Prisma's command leaves such a row, in a file that has been restored here since.
  const failed = rows.find(({ finished }) => finished === null)
  if (failed !== undefined)
    throw new DqliteError(
      'SQLITE_ERROR',
      `migration ${failed.name} was begun and not finished: undo or complete it, and set its rolled_back_at or finished_at in _prisma_migrations`,
    )
  return new Map(rows.map(({ name, id }) => [name, id]))
}

/** False: somebody else has run it. */
async function runIfDue(calls: Transaction, { id, name, sql }: Migration): Promise<boolean> {
  const finished = await finishedIds(calls)
  if (finished.has(name)) return finished.get(name) === id
  await calls.exec(createTable)
  const startedAt = Date.now()
  await calls.exec(sql)
  await calls.exec(
    'INSERT INTO _prisma_migrations (id, checksum, migration_name, started_at, finished_at, applied_steps_count) VALUES (?, ?, ?, ?, ?, 1)',
    [id, createHash('sha256').update(sql).digest('hex'), name, startedAt, Date.now()],
  )
  return true
}

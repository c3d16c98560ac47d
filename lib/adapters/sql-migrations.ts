/**
 * Migrations that are SQL and nothing else, as generators write them. Knows that they say `PRAGMA foreign_keys=OFF` where they
 * rebuild a table, and that they can run again at the next leader. Does not know where it is kept which ones have run.
 */
import type { Client } from '../client/client.js'
import { switchesForeignKeysOff } from '../client/session-state.js'
import { leaderLost } from '../client/pool.js'
import { pragmaOf, statementsOf } from '../client/sql-text.js'
import type { Transaction } from '../client/transaction.js'
import { DqliteError } from '../errors.js'

/** When so many leaders in a row were lost in the middle, a migration fails. */
const migrationRunsMax = 3

type Migrate<T> = (tx: Transaction) => Promise<T>

/**
 * `migrate` runs those of `texts` that it finds still due, in one transaction, whose write lock keeps migrators apart. They are
 * needed beforehand: in a transaction SQLite does not listen to what is said of foreign keys.
 */
export async function inMigration<T>(database: Client, texts: readonly string[], migrate: Migrate<T>): Promise<T> {
  const rebuilds = texts.some(switchesForeignKeysOff)
  // When that is switched off again, SQLite forgets what it was to refuse at the commit.
  const defers = texts.some((text) =>
    [...statementsOf(text)].some(({ statement }) => pragmaOf(statement)?.name === 'defer_foreign_keys'),
  )
  const checked = async (tx: Transaction): Promise<T> => {
    const result = await migrate(tx)
    if (rebuilds || defers) await refuseOrphans(tx)
    return result
  }
  /** Of a COMMIT without an answer. A run that succeeds has seen what came of it; one that fails, however, may not have. */
  let doubt: unknown
  for (let runs = 1; ; runs++) {
    try {
      return await database.transaction(checked, { foreignKeys: !rebuilds, runsMax: 1 })
    } catch (error) {
      const own = error instanceof DqliteError ? error : (error as Error).cause
      const isLost = own instanceof DqliteError && leaderLost.has(own.code)
      if (!isLost || runs === migrationRunsMax) throw doubt ?? error
      if (own.outcome === 'unknown') doubt = error
    }
  }
}

async function refuseOrphans(tx: Transaction): Promise<void> {
  const [violation] = await tx.query('PRAGMA foreign_key_check')
  if (violation !== undefined)
    throw new DqliteError(
      'SQLITE_ERROR',
      `the migrations leave rows of ${String(violation.table)} without their parents in ${String(violation.parent)}; rolled back`,
    )
}

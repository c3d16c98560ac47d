/**
 * What Kysely's own tests expect of a dialect for SQLite, in our words: the same must come of it on a cluster. What only
 * looks at compiled SQL is not here: the compiler is Kysely's.
 */
import anyTest from 'ava'
import {
  CamelCasePlugin,
  InsertResult,
  Kysely,
  NoResultError,
  ParseJSONResultsPlugin,
  sql,
  SqliteDialect,
  type Generated,
  type KyselyConfig,
  type LogEvent,
  type Transaction,
} from 'kysely'
import { jsonArrayFrom, jsonObjectFrom } from 'kysely/helpers/sqlite'
import { DqliteDialect } from '../../lib/adapters/kysely.js'
import { expect, withCluster, type Expectation } from './setup.js'

interface Tables {
  planet: { id: Generated<number>; name: string; moons: Generated<number>; kind: string | null }
  moon: { id: Generated<number>; planet: number; name: string }
}
/** `with` makes another Kysely of the same database. */
interface Sky {
  readonly db: Kysely<Tables>
  readonly with: (config: Omit<KyselyConfig, 'dialect'>) => Kysely<Tables>
}

async function filled({ db }: Sky): Promise<Kysely<Tables>> {
  await db.schema
    .createTable('planet')
    .addColumn('id', 'integer', (column) => column.primaryKey().autoIncrement())
    .addColumn('name', 'varchar(255)', (column) => column.notNull().unique())
    .addColumn('moons', 'integer', (column) => column.notNull().defaultTo(0))
    .addColumn('kind', 'varchar(50)')
    .execute()
  await db.schema
    .createTable('moon')
    .addColumn('id', 'integer', (column) => column.primaryKey())
    .addColumn('planet', 'integer', (column) => column.references('planet.id').onDelete('cascade').notNull())
    .addColumn('name', 'text', (column) => column.notNull())
    .execute()
  await db
    .insertInto('planet')
    .values([
      { name: 'Earth', moons: 1, kind: 'rock' },
      { name: 'Mars', moons: 2, kind: 'rock' },
      { name: 'Jupiter', moons: 97, kind: 'gas' },
    ])
    .execute()
  await db
    .insertInto('moon')
    .values([
      { planet: 1, name: 'Moon' },
      { planet: 2, name: 'Phobos' },
      { planet: 2, name: 'Deimos' },
    ])
    .execute()
  return db
}

const names = async (db: Kysely<Tables>): Promise<string[]> =>
  (await db.selectFrom('planet').select('name').orderBy('id').execute()).map(({ name }) => name)
const messageOf = async (promise: Promise<unknown>): Promise<string> =>
  promise.then(
    () => 'no error',
    (error: Error) => error.message,
  )

const noColumn = 'no such column: "nmae" - should this be a string literal in single-quotes?'

const expectations: readonly Expectation<Sky>[] = [
  [
    'Kysely expects: insert: expressions, subqueries, the result of a select, missing columns',
    async (sky) => {
      const db = await filled(sky)
      const one = await db
        .insertInto('planet')
        .values((eb) => ({
          name: sql<string>`'Ve' || 'nus'`,
          kind: eb.selectFrom('planet').select('kind').where('name', '=', 'Mars'),
        }))
        .executeTakeFirst()
      const copied = await db
        .insertInto('planet')
        .columns(['name', 'kind'])
        .expression((eb) => eb.selectFrom('moon').select(['name', eb.val('moon').as('kind')]))
        .executeTakeFirst()
      await db
        .insertInto('planet')
        .values([
          { name: 'Pluto', kind: undefined },
          { name: 'Ceres', kind: 'dwarf', moons: 0 },
        ] as never)
        .execute()
        .catch(() => undefined)
      return [
        one instanceof InsertResult,
        one.insertId,
        one.numInsertedOrUpdatedRows,
        copied.numInsertedOrUpdatedRows,
        await db.selectFrom('planet').select(['name', 'kind']).where('id', '>', 3).where('id', '<', 6).execute(),
      ]
    },
    [
      true,
      4n,
      1n,
      3n,
      [
        { name: 'Venus', kind: 'rock' },
        { name: 'Moon', kind: 'moon' },
      ],
    ],
  ],
  [
    'Kysely expects: insert: every way to meet a conflict',
    async (sky) => {
      const db = await filled(sky)
      const mars = { name: 'Mars', moons: 3 }
      const counts = []
      for (const insert of [
        db.insertInto('planet').orIgnore().values(mars),
        db
          .insertInto('planet')
          .values(mars)
          .onConflict((conflict) => conflict.column('name').doNothing()),
        db
          .insertInto('planet')
          .values(mars)
          .onConflict((conflict) => conflict.column('name').doUpdateSet({ moons: (eb) => eb.ref('excluded.moons') })),
      ])
        counts.push((await insert.executeTakeFirst()).numInsertedOrUpdatedRows)
      const refused = [
        await messageOf(db.insertInto('planet').orAbort().values(mars).execute()),
        await messageOf(db.insertInto('planet').orFail().values(mars).execute()),
        await messageOf(db.insertInto('planet').orRollback().values(mars).execute()),
      ]
      await db
        .replaceInto('planet')
        .values({ ...mars, moons: 4 })
        .execute()
      return [
        counts,
        refused,
        await db.selectFrom('planet').select(['id', 'moons']).where('name', '=', 'Mars').execute(),
      ]
    },
    [[0n, 0n, 1n], new Array(3).fill('UNIQUE constraint failed: planet.name'), [{ id: 7, moons: 4 }]],
  ],
  [
    'Kysely expects: update and delete: counts, returning, joins with other tables',
    async (sky) => {
      const db = await filled(sky)
      const updated = await db
        .updateTable('planet')
        .set((eb) => ({ moons: eb('moons', '+', 1) }))
        .where('kind', '=', 'rock')
        .executeTakeFirst()
      const from = await db
        .updateTable('planet')
        .from('moon')
        .set((eb) => ({ kind: eb.ref('moon.name') }))
        .whereRef('moon.planet', '=', 'planet.id')
        .where('moon.name', '=', 'Moon')
        .returning(['planet.name', 'kind'])
        .execute()
      const deleted = await db.deleteFrom('planet').where('moons', '>', 50).returningAll().executeTakeFirst()
      const none = await db.deleteFrom('planet').where('id', '=', 99).executeTakeFirst()
      return [updated.numUpdatedRows, from, deleted?.name, none.numDeletedRows]
    },
    [2n, [{ name: 'Earth', kind: 'Moon' }], 'Jupiter', 0n],
  ],
  [
    'Kysely expects: select: distinct, grouping, having, sets, recursion, case, functions',
    async (sky) => {
      const db = await filled(sky)
      const rock = db.selectFrom('planet').select('name').where('kind', '=', 'rock')
      const recursive = db
        .withRecursive('up(n)', (qb) =>
          qb
            .selectNoFrom((eb) => eb.lit(1).as('n'))
            .unionAll((eb) =>
              eb
                .selectFrom('up')
                .select((up) => up('up.n', '+', 1).as('n'))
                .where('up.n', '<', 4),
            ),
        )
        .selectFrom('up')
        .select((eb) => eb.fn.sum<number>('n').as('sum'))
      return [
        await db.selectFrom('planet').select('kind').distinct().orderBy('kind').execute(),
        await db
          .selectFrom('planet')
          .select((eb) => ['kind', eb.fn.countAll<number>().as('count'), eb.fn.max('moons').as('most')])
          .groupBy('kind')
          .having((eb) => eb.fn.countAll(), '>', 1)
          .execute(),
        await rock
          .except(db.selectFrom('planet').select('name').where('moons', '=', 1))
          .union(db.selectFrom('moon').select('name').where('id', '=', 1))
          .orderBy('name')
          .execute(),
        await recursive.execute(),
        await db
          .selectFrom('planet')
          .select((eb) => [
            eb.case().when('moons', '>', 50).then('many').else('few').end().as('amount'),
            eb.fn.coalesce('kind', eb.val('?')).as('kind'),
          ])
          .orderBy('id', 'desc')
          .limit(1)
          .offset(0)
          .execute(),
      ]
    },
    [
      [{ kind: 'gas' }, { kind: 'rock' }],
      [{ kind: 'rock', count: 2, most: 2 }],
      [{ name: 'Mars' }, { name: 'Moon' }],
      [{ sum: 10 }],
      [{ amount: 'many', kind: 'gas' }],
    ],
  ],
  [
    'Kysely expects: select: JSON of related rows, by the helpers and the plugin',
    async (sky) => {
      await filled(sky)
      return sky
        .with({ plugins: [new ParseJSONResultsPlugin()] })
        .selectFrom('planet')
        .select((eb) => [
          'name',
          jsonArrayFrom(
            eb.selectFrom('moon').select('moon.name').whereRef('planet', '=', 'planet.id').orderBy('moon.id'),
          ).as('moons'),
          jsonObjectFrom(eb.selectFrom('moon').select('id').whereRef('planet', '=', 'planet.id').limit(1)).as('first'),
        ])
        .orderBy('planet.id')
        .execute()
    },
    [
      { name: 'Earth', moons: [{ name: 'Moon' }], first: { id: 1 } },
      { name: 'Mars', moons: [{ name: 'Phobos' }, { name: 'Deimos' }], first: { id: 2 } },
      { name: 'Jupiter', moons: [], first: null },
    ],
  ],
  [
    'Kysely expects: executeTakeFirstOrThrow says that nothing was found; a query plan is rows',
    async (sky) => {
      const db = await filled(sky)
      const nothing = db.selectFrom('planet').selectAll().where('id', '=', 99)
      const error: unknown = await nothing.executeTakeFirstOrThrow().catch((thrown: unknown) => thrown)
      const plan = await nothing.explain()
      return [error instanceof NoResultError, await nothing.executeTakeFirst(), plan.length > 0]
    },
    [true, undefined, true],
  ],
  [
    'Kysely expects: a column that is not there is an error, and undefined is NULL',
    async (sky) => {
      const db = await filled(sky)
      const unknown = db as unknown as Kysely<{ planet: { nmae: string } }>
      return [
        await messageOf(unknown.selectFrom('planet').select('nmae').execute()),
        await messageOf(unknown.deleteFrom('planet').where('nmae', '=', 'nmae').execute()),
        await messageOf(db.schema.createIndex('by_name').on('planet').column('nmae').execute()),
        (await sql`select ${undefined} as empty`.execute(db)).rows,
        await db
          .selectFrom('planet')
          .select('name')
          .where('kind', '=', undefined as unknown as string)
          .execute(),
      ]
    },
    [noColumn, noColumn, noColumn, [{ empty: null }], []],
  ],
  [
    'Kysely expects: names are mapped between cases in queries and in results',
    async (sky) => {
      const db = sky.with({ plugins: [new CamelCasePlugin()] }) as unknown as Kysely<{ starName: { fullName: string } }>
      await db.schema.createTable('starName').addColumn('fullName', 'text').execute()
      await db.insertInto('starName').values({ fullName: 'Vega' }).execute()
      const raw = await sql`select * from star_name`.execute(sky.db)
      return [await db.selectFrom('starName').selectAll().execute(), raw.rows]
    },
    [[{ fullName: 'Vega' }], [{ full_name: 'Vega' }]],
  ],
  [
    'Kysely expects: a hundred transactions at once, every third of which fails, are each done or not done',
    async (sky) => {
      const db = await filled(sky)
      const outcomes = await Promise.allSettled(
        Array.from({ length: 100 }, (_, i) =>
          db.transaction().execute(async (trx) => {
            await trx
              .insertInto('planet')
              .values({ id: 100 + i, name: `p${i}` })
              .execute()
            await trx
              .insertInto('moon')
              .values({ planet: 100 + i, name: `m${i}` })
              .execute()
            if (i % 3 === 0) throw new Error('no')
          }),
        ),
      )
      const count = (table: 'planet' | 'moon'): Promise<unknown> =>
        db
          .selectFrom(table)
          .select((eb) => eb.fn.countAll<number>().as('n'))
          .executeTakeFirst()
      return [
        outcomes.filter(({ status }) => status === 'fulfilled').length,
        [...new Set(outcomes.flatMap((outcome) => (outcome.status === 'rejected' ? [String(outcome.reason)] : [])))],
        await count('planet'),
        await count('moon'),
      ]
    },
    [66, ['Error: no'], { n: 69 }, { n: 69 }],
  ],
  [
    'Kysely expects: a transaction that has ended takes no more queries',
    async (sky) => {
      const db = await filled(sky)
      let escaped: Transaction<Tables> | undefined
      await db.transaction().execute(async (trx) => void (escaped = trx))
      const committed = await messageOf(escaped!.selectFrom('planet').selectAll().execute())
      const rolledBack = db.transaction().execute(async (trx) => {
        escaped = trx
        throw new Error('back')
      })
      return [
        committed,
        await messageOf(rolledBack),
        await messageOf(escaped!.selectFrom('planet').selectAll().execute()),
      ]
    },
    ['Transaction is already committed', 'back', 'Transaction is already rolled back'],
  ],
  [
    'Kysely expects: transactions that are ended by calls: one after the other on a connection, with savepoints',
    async (sky) => {
      const db = await filled(sky)
      await db.connection().execute(async (connection) => {
        const first = await connection.startTransaction().execute()
        await first.insertInto('planet').values({ name: 'a' }).execute()
        await first.commit().execute()
        await connection.insertInto('planet').values({ name: 'b' }).execute()
        const second = await connection.startTransaction().execute()
        await second.insertInto('planet').values({ name: 'c' }).execute()
        await second.rollback().execute()
        const third = await connection.startTransaction().execute()
        const marked = await third.savepoint('mark').execute()
        await marked.insertInto('planet').values({ name: 'd' }).execute()
        await marked.rollbackToSavepoint('mark').execute()
        const again = await third.savepoint('more').execute()
        await again.insertInto('planet').values({ name: 'e' }).execute()
        await again.releaseSavepoint('more').execute()
        await third.commit().execute()
      })
      return names(db)
    },
    ['Earth', 'Mars', 'Jupiter', 'a', 'b', 'e'],
  ],
  [
    'Kysely expects: the log has each statement, with those that make the transaction, and errors',
    async (sky) => {
      await filled(sky)
      const events: LogEvent[] = []
      const db = sky.with({ log: (event) => void events.push(event) })
      const trx = await db.startTransaction().execute()
      const marked = await trx.savepoint('mark').execute()
      await marked.deleteFrom('moon').execute()
      await marked.rollbackToSavepoint('mark').execute()
      await trx.commit().execute()
      await db.transaction().execute((inner) => messageOf(sql`select * from nothing`.execute(inner)))
      await messageOf(db.transaction().execute(() => Promise.reject(new Error('no'))))
      return events.map(({ level, query }) => `${level}: ${query.sql}`)
    },
    [
      'query: begin',
      'query: savepoint "mark"',
      'query: delete from "moon"',
      'query: rollback to "mark"',
      'query: commit',
      'query: begin',
      'error: select * from nothing',
      'query: commit',
      'query: begin',
      'query: rollback',
    ],
  ],
  [
    'Kysely expects: schema: tables, columns, indexes and views are made, changed and dropped',
    async (sky) => {
      const db = await filled(sky)
      const { schema } = db
      await schema
        .createTable('copy')
        .as(db.selectFrom('planet').select(['name', 'moons']))
        .execute()
      await schema.createTable('copy').ifNotExists().addColumn('n', 'integer').execute()
      await schema.alterTable('copy').renameColumn('moons', 'satellites').execute()
      await schema
        .alterTable('copy')
        .addColumn('mass', 'real', (column) => column.defaultTo(1.5))
        .execute()
      await schema.alterTable('copy').dropColumn('satellites').execute()
      await schema.alterTable('copy').renameTo('kept').execute()
      await schema.createIndex('by_name').on('kept').column('name').unique().execute()
      const twice = await messageOf(sql`insert into kept (name) values ('Mars')`.execute(db))
      await schema.dropIndex('by_name').execute()
      await schema
        .createTable('strict')
        .addColumn('a', 'integer')
        .addColumn('b', 'integer', (column) => column.generatedAlwaysAs(sql`a * 2`).stored())
        .addPrimaryKeyConstraint('key', ['a'])
        .addCheckConstraint('positive', sql`a > 0`)
        .addForeignKeyConstraint('there', ['a'], 'planet', ['id'])
        .execute()
      const checked = await messageOf(sql`insert into strict (a) values (-1)`.execute(db))
      await schema
        .createView('rocks')
        .as(db.selectFrom('planet').selectAll().where('kind', '=', 'rock'))
        .execute()
      const rocks = await sql<{ n: number }>`select count(*) as n from rocks`.execute(db)
      await schema.dropView('rocks').execute()
      await schema.dropTable('strict').execute()
      await schema.dropTable('strict').ifExists().execute()
      const found = await db.introspection.getTables()
      return [
        twice,
        checked,
        rocks.rows,
        (await sql`select * from kept where name = 'Earth'`.execute(db)).rows,
        found.map(({ name, columns }) => `${name}: ${columns.map((column) => column.name).join(' ')}`),
      ]
    },
    [
      'UNIQUE constraint failed: kept.name',
      'CHECK constraint failed: positive',
      [{ n: 2 }],
      [{ name: 'Earth', mass: 1.5 }],
      ['kept: name mass', 'moon: id planet name', 'planet: id name moons kind'],
    ],
  ],
]

const open = withCluster(anyTest, 3)

expect(anyTest, expectations, {
  ours: async (name) => {
    // The last of a hundred transactions waits for all others, which on a busy machine may take longer than the default.
    const database = await open(name, { timeoutMs: 120_000 })
    const make = (config: Omit<KyselyConfig, 'dialect'> = {}): Kysely<Tables> =>
      new Kysely<Tables>({ ...config, dialect: new DqliteDialect({ database }) })
    return { db: make(), with: make }
  },
  sqlite: (Driver) => {
    const database = new Driver(':memory:') as never
    const make = (config: Omit<KyselyConfig, 'dialect'> = {}): Kysely<Tables> =>
      new Kysely<Tables>({ ...config, dialect: new SqliteDialect({ database }) })
    return { db: make(), with: make }
  },
})

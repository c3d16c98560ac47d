/**
 * What Knex's own integration tests expect of a client for SQLite, in our words: the same must come of it on a cluster. What
 * only looks at compiled SQL is not here: the compiler is Knex's.
 */
import test from 'ava'
import knexModule, { type Knex } from 'knex'
import { dqlite } from '../../lib/adapters/knex.js'
import { expect, withCluster, type Expectation } from './setup.js'

const makeKnex = knexModule.knex

interface Stop {
  id: number
  name: string
  line: number | null
  riders: number
}

async function filled(db: Knex): Promise<Knex> {
  await db.schema.createTable('line', (table) => {
    table.increments('id')
    table.string('name').notNullable().unique()
  })
  await db.schema.createTable('stop', (table) => {
    table.increments('id')
    table.string('name').notNullable()
    table.integer('line').references('line.id')
    table.integer('riders').defaultTo(0)
    table.index(['line'], 'by_line')
  })
  await db('line').insert([{ name: 'U1' }, { name: 'U2' }, { name: 'U3' }])
  await db('stop').insert([
    { name: 'Zoo', line: 1, riders: 10 },
    { name: 'Park', line: 1, riders: 20 },
    { name: 'Zoo', line: 2, riders: 30 },
    { name: 'Depot', riders: 0 },
  ])
  return db
}

const messageOf = (promise: PromiseLike<unknown>): Promise<string> =>
  Promise.resolve(promise).then(
    () => 'no error',
    (error: Error) => error.message.replace(/^.* - /, ''),
  )

const expectations: readonly Expectation<Knex>[] = [
  [
    'Knex expects: select with every kind of condition, grouping, sets, subqueries',
    async (empty) => {
      const db = await filled(empty)
      const names = async (query: Knex.QueryBuilder): Promise<unknown> => query.orderBy('stop.id').pluck('stop.name')
      return [
        await names(db('stop').whereIn('line', [1, 2]).whereNot('name', 'Park')),
        await names(db('stop').whereIn('line', [])),
        await names(db('stop').whereNull('line').orWhereBetween('riders', [15, 25])),
        await names(db('stop').whereLike('name', 'Z%').andWhere('riders', '>', 10)),
        await names(
          db('stop').whereExists(
            db('line').select(db.raw('1')).whereRaw('line.id = stop.line').where('line.name', 'U2'),
          ),
        ),
        await db('stop').select('name').count({ n: '*' }).sum({ riders: 'riders' }).groupBy('name').having('n', '>', 1),
        await db('stop').countDistinct('name as n').first(),
        await db('stop').avg({ mean: 'riders' }).min({ least: 'riders' }).max({ most: 'riders' }).first(),
        await db('line')
          .select('name')
          .union([db('stop').select('name')])
          .orderBy('name')
          .limit(3)
          .offset(1),
        await db
          .with('busy', db('stop').where('riders', '>=', 20))
          .from('busy')
          .join('line', 'line.id', 'busy.line')
          .select({ stop: 'busy.name', line: 'line.name' })
          .orderBy('busy.id'),
        await db('stop').distinct('name').orderBy('name', 'desc'),
      ]
    },
    [
      ['Zoo', 'Zoo'],
      [],
      ['Park', 'Depot'],
      ['Zoo'],
      ['Zoo'],
      [{ name: 'Zoo', n: 2, riders: 40 }],
      { n: 3 },
      { mean: 15, least: 0, most: 30 },
      [{ name: 'Park' }, { name: 'U1' }, { name: 'U2' }],
      [
        { stop: 'Park', line: 'U1' },
        { stop: 'Zoo', line: 'U2' },
      ],
      [{ name: 'Zoo' }, { name: 'Park' }, { name: 'Depot' }],
    ],
  ],
  [
    'Knex expects: insert of nothing, of defaults, of many in batches, of a select, and conflicts',
    async (empty) => {
      const db = await filled(empty)
      const batches: unknown[] = await db.batchInsert(
        'line',
        Array.from({ length: 25 }, (_, i) => ({ name: `L${i}` })),
        10,
      )
      await db(db.raw('?? (??)', ['stop', 'name'])).insert(db('line').select('name').where('id', 1))
      const conflict = { id: 1, name: 'U9' }
      const seen: unknown[] = [
        await messageOf(db('line').insert([])),
        batches.length > 0,
        await db('line').count({ n: '*' }),
        await db('stop').where({ name: 'U1' }).first<Stop>('id', 'riders'),
        await messageOf(db('line').insert(conflict)),
        await db('line').insert(conflict).onConflict('id').ignore().returning('name'),
        await db('line').insert(conflict).onConflict('id').merge({ name: 'U8' }).returning('name'),
        await db('line').insert(conflict).onConflict('id').merge(['name']).where('line.name', 'U7').returning('name'),
        await db('line').where({ id: 1 }).first(),
      ]
      return seen
    },
    [
      'The query is empty',
      true,
      [{ n: 28 }],
      { id: 5, riders: 0 },
      'UNIQUE constraint failed: line.id',
      [],
      [{ name: 'U8' }],
      [],
      { id: 1, name: 'U8' },
    ],
  ],
  [
    'Knex expects: update and delete say how many; a truncated table counts from one again',
    async (empty) => {
      const db = await filled(empty)
      const counts = [
        await db('stop')
          .where({ name: 'Zoo' })
          .update({ riders: db.raw('?? * 2', ['riders']) }),
        await db('stop').where({ name: 'Nowhere' }).update({ riders: 1 }),
        await db('stop').where({ line: 1 }).increment({ riders: 5 }).decrement('line', 0),
        await db('stop').where({ name: 'Depot' }).del(),
        await db('stop').where({ name: 'Depot' }).del(),
      ]
      const returned = await db('stop').where({ line: 2 }).del(['id', 'riders'])
      await db('stop').truncate()
      return [counts, returned, await db('stop').insert({ name: 'New' })]
    },
    [[2, 0, 2, 1, 0], 1, [1]],
  ],
  [
    'Knex expects: results and names pass through its hooks, with the context of the query',
    async (empty) => {
      const db = await filled(empty)
      const contexts: unknown[] = []
      const { config } = db.client as { config: Knex.Config }
      config.postProcessResponse = (result: unknown, context: unknown) => {
        contexts.push(context)
        return Array.isArray(result) ? result.length : result
      }
      config.wrapIdentifier = (name, wrap) => wrap(name.replace(/_x$/, ''))
      const seen = [
        await db('stop_x').select('name_x').queryContext('mine'),
        await db.raw('select 1').queryContext('raw'),
        await db.transaction((trx) => trx('line_x').queryContext('inner').select()),
      ]
      return [seen, contexts]
    },
    [
      [4, 1, 3],
      ['mine', 'raw', 'inner'],
    ],
  ],
  [
    'Knex expects: events of queries, answers and errors, with their bindings',
    async (empty) => {
      const db = await filled(empty)
      const events: unknown[] = []
      db.on('query', ({ sql, bindings }: Knex.Sql) => events.push([sql, bindings]))
      db.on('query-response', (rows: unknown[]) => events.push(rows.length))
      db.on('query-error', (error: Error) => events.push(error.message.replace(/^.* - /, '')))
      await db('line').where('id', '<', 3)
      await messageOf(db('nowhere').select())
      return events
    },
    [['select * from `line` where `id` < ?', [3]], 2, ['select * from `nowhere`', []], 'no such table: nowhere'],
  ],
  [
    'Knex expects: transactions that are ended by calls, by promises, and by errors of any kind',
    async (empty) => {
      const db = await filled(empty)
      const seen: unknown[] = []
      const trx = await db.transaction()
      await trx('line').insert({ name: 'a' })
      seen.push(trx.isCompleted())
      await trx.commit()
      seen.push(trx.isCompleted(), await trx.executionPromise)
      seen.push((await messageOf(trx('line').insert({ name: 'b' }))).startsWith('Transaction query already complete'))
      const rolled = await db.transaction()
      await rolled('line').insert({ name: 'c' })
      await rolled.rollback()
      const told = await db.transaction(undefined, { doNotRejectOnRollback: false })
      const reason = messageOf(told.executionPromise)
      await told.rollback(new Error('my reason'))
      seen.push(await reason)
      const provide = db.transactionProvider({})
      const [one, same] = [await provide(), await provide()]
      seen.push(one === same)
      await one('line').insert({ name: 'd' })
      await one.commit()
      seen.push(await db.transaction((inner) => db('line').transacting(inner).insert({ name: 'e' })))
      seen.push(await messageOf(db.transaction(() => Promise.reject(new Error('thrown')))))
      return [seen, await db('line').where('id', '>', 3).pluck('name')]
    },
    [
      [false, true, undefined, true, 'my reason', true, [6], 'thrown'],
      ['a', 'd', 'e'],
    ],
  ],
  [
    'Knex expects: savepoints undo their own part, and one that fails leaves the rest usable',
    async (empty) => {
      const db = await filled(empty)
      await db.transaction(async (trx) => {
        await trx('line').insert({ name: 'a' })
        await messageOf(
          trx.transaction(async (inner) => {
            await inner('line').insert({ name: 'b' })
            await inner('line').insert({ name: 'a' })
          }),
        )
        const saved = await trx.transaction()
        await saved('line').insert({ name: 'c' })
        await saved.rollback()
        await trx('line').insert({ name: 'd' })
      })
      return db('line').where('id', '>', 3).pluck('name')
    },
    ['a', 'd'],
  ],
  [
    'Knex expects: what was sent before a rollback is undone with it, and so is what SQLite itself rolls back',
    async (empty) => {
      const db = await filled(empty)
      const trx = await db.transaction()
      const sent = Array.from({ length: 10 }, (_, i) => messageOf(trx('line').insert({ name: `sent ${i}` })))
      await trx.rollback()
      await Promise.all(sent)
      await db.raw('create table car (line integer)')
      await db.raw(`create trigger guard before insert on car when new.line = 0 begin
        select raise(rollback, 'no such line'); end`)
      return [
        await db
          .transaction(async (each) => {
            await each('car').insert({ line: 1 })
            await each('car').insert({ line: 0 })
          })
          .catch(() => 'failed'),
        await db.transaction((each) => each('car').insert({ line: 2 }).returning('line')),
        await db('car').pluck<number[]>('line'),
        await db('line').count({ n: '*' }),
      ]
    },
    ['failed', [{ line: 2 }], [2], [{ n: 3 }]],
  ],
  [
    'Knex expects: foreign keys are off in a transaction that asks for it, and checked before it ends',
    async (empty) => {
      const db = await filled(empty)
      await db.raw('create table car (line integer references line (id))')
      const isOn = async (on: Knex): Promise<unknown> => ((await on.raw('PRAGMA foreign_keys')) as unknown[])[0]
      const config = { enforceForeignCheck: false } as Knex.TransactionConfig
      return [
        await isOn(db),
        await db.transaction((trx) => isOn(trx), config),
        await messageOf(db.transaction((trx) => trx('car').insert({ line: 99 }), config)),
        await isOn(db),
        await db('car').count({ n: '*' }),
      ]
    },
    [
      { foreign_keys: 1 },
      { foreign_keys: 0 },
      'Transaction concluded with 1 foreign key violations',
      { foreign_keys: 1 },
      [{ n: 0 }],
    ],
  ],
  [
    'Knex expects: tables are changed in every way that SQLite lacks, and keep their rows, indexes and references',
    async (empty) => {
      const db = await filled(empty)
      await db.schema.alterTable('stop', (table) => {
        table.string('zone', 8).notNullable().defaultTo('A')
        table.renameColumn('riders', 'people')
      })
      await db.schema.alterTable('stop', (table) => table.unique(['name', 'line'], { indexName: 'once' }))
      const twice = await messageOf(db('stop').insert({ name: 'Zoo', line: 1 }))
      await db.schema.alterTable('stop', (table) => table.dropUnique(['name', 'line'], 'once'))
      await db.schema.alterTable('stop', (table) => table.dropForeign('line'))
      await db('stop').insert({ name: 'Far', line: 99 })
      await db('stop').where({ name: 'Far' }).del()
      await db.schema.alterTable('stop', (table) => {
        table.foreign('line').references('id').inTable('line').onDelete('SET NULL')
      })
      const orphan = await messageOf(db('stop').insert({ name: 'Far', line: 99 }))
      await db.schema.alterTable('stop', (table) => table.dropColumn('zone'))
      await db.schema.alterTable('line', (table) => table.string('name', 10).nullable().alter())
      await db.schema.renameTable('stop', 'halt')
      await db('line').where({ id: 2 }).del()
      const indexes = await db('sqlite_master').where({ type: 'index', tbl_name: 'halt' }).pluck('name')
      return [
        twice,
        orphan,
        await db('halt').orderBy('id'),
        Object.keys(await db('halt').columnInfo()),
        indexes,
        [await db.schema.hasTable('stop'), await db.schema.hasColumn('halt', 'people')],
      ]
    },
    [
      'UNIQUE constraint failed: stop.name, stop.line',
      'FOREIGN KEY constraint failed',
      [
        { id: 1, name: 'Zoo', line: 1, people: 10 },
        { id: 2, name: 'Park', line: 1, people: 20 },
        { id: 3, name: 'Zoo', line: null, people: 30 },
        { id: 4, name: 'Depot', line: null, people: 0 },
      ],
      ['id', 'name', 'line', 'people'],
      ['by_line'],
      [false, true],
    ],
  ],
  [
    'Knex expects: columns of all kinds, checks, defaults that are functions, views, names that are words of SQL',
    async (db) => {
      await db.schema.createTable('group', (table) => {
        table.uuid('key').defaultTo(db.fn.uuid())
        table.enum('select', ['a', 'b'])
        table.integer('order').checkPositive()
        table.json('json')
        table.decimal('price', 8, 2)
        table.bigInteger('large')
        table.binary('bytes')
      })
      await db('group').insert({
        select: 'a',
        order: 1,
        json: JSON.stringify({ a: 1 }),
        price: 1.25,
        large: 2 ** 40,
        bytes: Buffer.from([1, 0]),
      })
      await db.schema.createView('seen', (view) => {
        view.columns(['word'])
        view.as(db('group').select('select'))
      })
      const [{ key, ...row }] = (await db('group').select()) as [Record<string, unknown>]
      return [
        /^[0-9a-f]{8}-[0-9a-f]{4}-4/.test(String(key)),
        { ...row, bytes: [...(row.bytes as Buffer)] },
        await db('seen').select(),
        (await messageOf(db('group').insert({ select: 'c' }))).startsWith('CHECK constraint failed'),
        (await messageOf(db('group').insert({ order: -1 }))).startsWith('CHECK constraint failed'),
      ]
    },
    [
      true,
      { select: 'a', order: 1, json: '{"a":1}', price: 1.25, large: 2 ** 40, bytes: [1, 0] },
      [{ word: 'a' }],
      true,
      true,
    ],
  ],
]

const open = withCluster(test, 3)

expect(test, expectations, {
  ours: async (name, t) => {
    const db = makeKnex({ client: dqlite(await open(name)) })
    t.teardown(() => db.destroy())
    return db
  },
  sqlite: (_, t) => {
    const db = makeKnex({
      client: 'better-sqlite3',
      connection: { filename: ':memory:' },
      useNullAsDefault: true,
      pool: {
        afterCreate: (one: { pragma(text: string): void }, done: () => void) => (
          one.pragma('foreign_keys = 1'),
          done()
        ),
      },
    })
    t.teardown(() => db.destroy())
    return db
  },
})

test.serial(
  'Knex expects: a stream ends with its events, and its connection goes back when the reader fails',
  async (t) => {
    const db = makeKnex({ client: dqlite(await open('streams')), pool: { min: 0, max: 1 } })
    t.teardown(() => db.destroy())
    await filled(db)
    const read = async (): Promise<void> => {
      for await (const row of db('stop').stream({ highWaterMark: 1 })) throw new Error((row as Stop).name)
    }
    await t.throwsAsync(read, { message: 'Zoo' })
    // There is one connection: these would wait for ever.
    const names: string[] = []
    await new Promise<void>((resolve, reject) => {
      const stream = db<Stop>('stop').orderBy('id').stream()
      stream.on('data', ({ name }: Stop) => names.push(name))
      stream.on('end', resolve)
      stream.on('error', reject)
    })
    t.deepEqual(names, ['Zoo', 'Park', 'Zoo', 'Depot'])
    await t.throwsAsync(new Promise((_, reject) => db('nowhere').stream().on('error', reject)), { message: /nowhere/ })
    t.is((await db('stop').select()).length, 4)
  },
)

test.serial('Knex expects: a query that takes too long is given up, and others go on', async (t) => {
  const quiet = (): void => undefined
  const log = { warn: quiet, error: quiet, debug: quiet, deprecate: quiet }
  // One session: the next query waits for it.
  const db = makeKnex({
    client: dqlite(await open('timeout', { sessionsMax: 1, timeoutMs: 30_000 })),
    log,
    pool: { min: 0, max: 2 },
  })
  t.teardown(() => db.destroy())
  const endless = 'with recursive c(n) as (select 1 union all select n + 1 from c) select sum(n) from c'
  for (let i = 0; i < 3; i++)
    await t.throwsAsync(async () => void (await db.raw(endless).timeout(100)), { name: 'KnexTimeoutError' })
  t.deepEqual(await db.raw('select 1 as one').timeout(20_000), [{ one: 1 }])
})

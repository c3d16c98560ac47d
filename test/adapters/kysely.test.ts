import anyTest from 'ava'
import { Kysely, sql, SqliteDialect, type Generated } from 'kysely'
import { Migrator, type Migration } from 'kysely/migration'
import { DqliteDialect } from '../../lib/adapters/kysely.js'
import { DqliteError } from '../../lib/errors.js'
import { BetterSqlite, codeOf, withCluster } from './setup.js'

const test = anyTest.serial
const open = withCluster(anyTest, 3)

interface Person {
  id: Generated<number>
  name: string
  age: number | null
  picture: Uint8Array | null
}
interface Pet {
  id: Generated<number>
  owner: number
  name: string
}
interface Tables {
  person: Person
  pet: Pet
}

const kysely = async (name: string): Promise<Kysely<Tables>> =>
  new Kysely<Tables>({ dialect: new DqliteDialect({ database: await open(name) }) })

async function createTables(db: Kysely<Tables>): Promise<void> {
  await db.schema
    .createTable('person')
    .addColumn('id', 'integer', (column) => column.primaryKey().autoIncrement())
    .addColumn('name', 'text', (column) => column.notNull().unique())
    .addColumn('age', 'real')
    .addColumn('picture', 'blob')
    .execute()
  await db.schema
    .createTable('pet')
    .addColumn('id', 'integer', (column) => column.primaryKey())
    .addColumn('owner', 'integer', (column) => column.references('person.id').onDelete('cascade').notNull())
    .addColumn('name', 'text', (column) => column.notNull().defaultTo('Rex'))
    .execute()
  await db.schema.createView('names').as(db.selectFrom('person').select('name')).execute()
}

const plain = (value: unknown): unknown =>
  value instanceof Uint8Array
    ? [...value]
    : typeof value === 'bigint'
      ? `${value}n`
      : Array.isArray(value)
        ? value.map(plain)
        : value !== null && typeof value === 'object'
          ? Object.fromEntries(Object.entries(value).map(([key, each]) => [key, plain(each)]))
          : value

/** What a Kysely of ours and one of SQLite must give alike. */
async function program(db: Kysely<Tables>): Promise<unknown> {
  await createTables(db)
  const results: Record<string, unknown> = {}
  results.inserted = await db.insertInto('person').values({ name: 'Ada', age: 36.5, picture: null }).executeTakeFirst()
  results.several = await db
    .insertInto('person')
    .values([
      { name: 'Grace', age: 85 },
      { name: 'Linus', age: null, picture: new Uint8Array([0, 255]) },
    ])
    .execute()
  results.returned = await db
    .insertInto('pet')
    .values({ owner: 1 } as never)
    .returning(['id', 'name'])
    .execute()
  results.updated = await db.updateTable('person').set({ age: 37 }).where('name', '=', 'Ada').execute()
  results.updatedNone = (
    await db.updateTable('person').set({ age: 1 }).where('id', '=', 99).executeTakeFirst()
  ).numUpdatedRows
  results.upserted = await db
    .insertInto('person')
    .values({ name: 'Ada', age: 1 })
    .onConflict((conflict) => conflict.column('name').doUpdateSet({ age: 38 }))
    .returningAll()
    .execute()
  results.deleted = (await db.deleteFrom('person').where('name', '=', 'Grace').executeTakeFirst()).numDeletedRows
  results.joined = await db
    .selectFrom('person')
    .leftJoin('pet', 'pet.owner', 'person.id')
    .select(['person.name', 'pet.name as pet', 'age', 'picture'])
    .orderBy('person.id')
    .execute()
  results.with = await db
    .with('adults', (qb) => qb.selectFrom('person').select(['id', 'name']).where('age', '>', 18))
    .insertInto('pet')
    .columns(['owner', 'name'])
    .expression((qb) => qb.selectFrom('adults').select(['id', sql<string>`replace(name, 'A', 'a')`.as('name')]))
    .execute()
  results.pets = await db.selectFrom('pet').selectAll().orderBy('id').execute()
  results.streamed = []
  for await (const row of db.selectFrom('person').select('name').orderBy('name').stream())
    (results.streamed as unknown[]).push(row)
  results.raw = (await sql<{ n: number }>`select ${1} + ${2} as n, 'returning' as word`.execute(db)).rows
  results.introspected = await db.introspection.getTables()
  results.committed = await db.transaction().execute(async (trx) => {
    await trx.insertInto('person').values({ name: 'Inside' }).execute()
    return (await trx.selectFrom('person').select('name').execute()).length
  })
  await db
    .transaction()
    .execute(async (trx) => {
      await trx.insertInto('person').values({ name: 'Gone' }).execute()
      throw new Error('no')
    })
    .catch(() => undefined)
  const trx = await db.startTransaction().execute()
  await trx.insertInto('person').values({ name: 'First' }).execute()
  const saved = await trx.savepoint('a').execute()
  await saved.insertInto('person').values({ name: 'Undone' }).execute()
  await saved.rollbackToSavepoint('a').execute()
  await saved.insertInto('person').values({ name: 'Second' }).execute()
  await saved.releaseSavepoint('a').execute()
  await trx.commit().execute()
  results.people = await db.selectFrom('person').select('name').orderBy('id').execute()
  return plain(results)
}

const person = (name: string): unknown => ({ name })
const column = (name: string, dataType: string, more: object = {}): object => ({
  name,
  dataType,
  isNullable: true,
  isAutoIncrementing: false,
  hasDefaultValue: false,
  ...more,
})
const expected = {
  inserted: { insertId: '1n', numInsertedOrUpdatedRows: '1n' },
  several: [{ insertId: '3n', numInsertedOrUpdatedRows: '2n' }],
  returned: [{ id: 1, name: 'Rex' }],
  updated: [{ numUpdatedRows: '1n', numChangedRows: undefined }],
  updatedNone: '0n',
  upserted: [{ id: 1, name: 'Ada', age: 38, picture: null }],
  deleted: '1n',
  joined: [
    { name: 'Ada', pet: 'Rex', age: 38, picture: null },
    { name: 'Linus', pet: null, age: null, picture: [0, 255] },
  ],
  with: [{ insertId: '2n', numInsertedOrUpdatedRows: '1n' }],
  pets: [
    { id: 1, owner: 1, name: 'Rex' },
    { id: 2, owner: 1, name: 'ada' },
  ],
  streamed: ['Ada', 'Linus'].map(person),
  raw: [{ n: 3, word: 'returning' }],
  introspected: [
    { name: 'names', isView: true, isForeign: false, columns: [column('name', 'TEXT', { comment: undefined })] },
    {
      name: 'person',
      isView: false,
      isForeign: false,
      columns: [
        column('id', 'INTEGER', { isAutoIncrementing: true, comment: undefined }),
        column('name', 'TEXT', { isNullable: false, comment: undefined }),
        column('age', 'REAL', { comment: undefined }),
        column('picture', 'BLOB', { comment: undefined }),
      ],
    },
    {
      name: 'pet',
      isView: false,
      isForeign: false,
      columns: [
        column('id', 'INTEGER', { isAutoIncrementing: true, comment: undefined }),
        column('owner', 'INTEGER', { isNullable: false, comment: undefined }),
        column('name', 'TEXT', { isNullable: false, hasDefaultValue: true, comment: undefined }),
      ],
    },
  ],
  committed: 3,
  people: ['Ada', 'Linus', 'Inside', 'First', 'Second'].map(person),
}

test('Kysely: inserts, ids, returning, joins, streams, transactions, savepoints, introspection', async (t) => {
  t.deepEqual(await program(await kysely('program')), expected)
})

test('Kysely: its own driver for SQLite gives the same', async (t) => {
  const db = new Kysely<Tables>({ dialect: new SqliteDialect({ database: new BetterSqlite(':memory:') as never }) })
  t.deepEqual(await program(db), expected)
  await db.destroy()
})

test('Kysely: errors have their code, in and outside of transactions, and leave nothing open', async (t) => {
  const db = await kysely('errors')
  await createTables(db)
  await db.insertInto('person').values({ name: 'Ada' }).execute()
  t.is(await codeOf(db.insertInto('person').values({ name: 'Ada' }).execute()), 'SQLITE_CONSTRAINT_UNIQUE')
  const missing = await t.throwsAsync(async () => await sql`select * from missing`.execute(db))
  t.is(missing.message, 'no such table: missing')
  t.regex(missing.stack!, /kysely\.test/)
  const twice = db.transaction().execute(async (trx) => {
    await trx.insertInto('person').values({ name: 'Grace' }).execute()
    await trx.insertInto('person').values({ name: 'Ada' }).execute()
  })
  t.is(await codeOf(twice), 'SQLITE_CONSTRAINT_UNIQUE')
  // The parent is missed at COMMIT, which fails.
  const late = db.transaction().execute(async (trx) => {
    await sql`pragma defer_foreign_keys = on`.execute(trx)
    await trx.insertInto('pet').values({ owner: 99, name: 'Stray' }).execute()
  })
  t.is(await codeOf(late), 'SQLITE_CONSTRAINT_FOREIGNKEY')
  t.deepEqual(await db.selectFrom('person').select('name').execute(), [{ name: 'Ada' }])
  t.deepEqual(await db.selectFrom('pet').selectAll().execute(), [])
  t.is(
    await codeOf(
      db
        .insertInto('person')
        .values({ name: Symbol('x') as unknown as string })
        .execute(),
    ),
    'BAD_PARAMETER',
  )
})

test('Kysely: values beyond SQLite are those of the client', async (t) => {
  const db = await kysely('values')
  await sql`create table v (flag boolean, at datetime)`.execute(db)
  const at = new Date('2024-02-29T12:00:00.500Z')
  await sql`insert into v values (${true}, ${at})`.execute(db)
  t.deepEqual((await sql`select * from v`.execute(db)).rows, [{ flag: true, at }])
  // A row that an INSERT did not write has no id; the session's last one belongs to another.
  await sql`create table once (id integer primary key, name text unique)`.execute(db)
  await sql`insert into once (name) values ('a')`.execute(db)
  const ignored = await sql`insert or ignore into once (name) values ('a')`.execute(db)
  t.is(ignored.insertId, undefined)
  t.is(ignored.numAffectedRows, 0n)
  await sql`create table other (id integer primary key)`.execute(db)
  await db.transaction().execute(async (trx) => {
    await sql`insert into other values (77)`.execute(trx)
    const upserted = await sql`insert into once (name) values ('a') on conflict do update set name = 'b'`.execute(trx)
    t.deepEqual([upserted.insertId, upserted.numAffectedRows], [undefined, 1n])
    const updated = await sql`with one as (select 1) update once set name = 'c'`.execute(trx)
    t.deepEqual([updated.insertId, updated.numAffectedRows], [undefined, 1n])
    const inserted = await sql`with one as (select 'd') insert into once (name) select * from one`.execute(trx)
    t.is(inserted.insertId, 2n)
    const told = await sql`insert into once (name) values ('on conflict do update')`.execute(trx)
    const quoted = await sql`with one as (select 'insert into') update other set id = 78`.execute(trx)
    t.deepEqual([told.insertId, quoted.insertId], [3n, undefined])
  })
})

test('Kysely: streams come in chunks, can be left, and hold their place in a transaction', async (t) => {
  const db = await kysely('streams')
  const count = sql<{ n: number }>`with recursive c(n) as (select 1 union all select n + 1 from c where n < 5000)
    select n from c`
  const connection = new DqliteDialect({ database: await open('streams') }).createDriver()
  const one = await connection.acquireConnection()
  const chunks: number[] = []
  for await (const { rows } of one.streamQuery(count.compile(db), 2000)) chunks.push(rows.length)
  t.deepEqual(chunks, [2000, 2000, 1000])
  for await (const { rows } of one.streamQuery(count.compile(db), 10)) {
    t.is(rows.length, 10)
    break
  }
  await connection.releaseConnection(one)
  await createTables(db)
  await db
    .insertInto('person')
    .values([{ name: 'a' }, { name: 'b' }])
    .execute()
  await db.transaction().execute(async (trx) => {
    await trx.deleteFrom('person').where('name', '=', 'a').execute()
    for await (const row of trx.selectFrom('person').select('name').stream()) t.deepEqual(row, { name: 'b' })
    await trx.deleteFrom('person').execute()
  })
  t.deepEqual(await db.selectFrom('person').selectAll().execute(), [])
})

test('Kysely: what a connection left open is rolled back when it is given back', async (t) => {
  const db = await kysely('open')
  await createTables(db)
  await db.connection().execute(async (one) => {
    await sql`begin`.execute(one)
    await one.insertInto('person').values({ name: 'Ada' }).execute()
    t.is(await codeOf(sql`begin`.execute(one)), 'SQLITE_ERROR')
    await sql`savepoint "x"`.execute(one)
    await one.insertInto('person').values({ name: 'Grace' }).execute()
    await sql`rollback to x`.execute(one)
    await sql`commit`.execute(one)
    t.is(await codeOf(sql`commit`.execute(one)), 'SQLITE_ERROR')
    await sql`begin immediate`.execute(one)
    await one.insertInto('person').values({ name: 'Linus' }).execute()
  })
  t.deepEqual(await db.selectFrom('person').select('name').execute(), [{ name: 'Ada' }])
})

test('Kysely: after a COMMIT that failed nothing is written until the transaction is rolled back', async (t) => {
  const db = await kysely('uncommitted')
  await createTables(db)
  const trx = await db.startTransaction().execute()
  await sql`pragma defer_foreign_keys = on`.execute(trx)
  await trx.insertInto('pet').values({ owner: 99, name: 'Stray' }).execute()
  t.is(await codeOf(trx.commit().execute()), 'SQLITE_CONSTRAINT_FOREIGNKEY')
  await t.throwsAsync(trx.insertInto('person').values({ name: 'Late' }).execute(), { message: /unknown state/ })
  await trx.rollback().execute()
  t.deepEqual(await db.selectFrom('person').selectAll().execute(), [])
  t.deepEqual(await db.selectFrom('pet').selectAll().execute(), [])
})

test('Kysely: a transaction that only reads does not wait for one that writes', async (t) => {
  const db = await kysely('readers')
  await createTables(db)
  const read = db.transaction().setAccessMode('read only').setIsolationLevel('read committed')
  await db.transaction().execute(async (trx) => {
    await trx.insertInto('person').values({ name: 'Ada' }).execute()
    t.deepEqual(await read.execute((reader) => reader.selectFrom('person').selectAll().execute()), [])
  })
})

test('Kysely: with one session, calls that nobody awaits are done in the order they were made in', async (t) => {
  const database = await open('order', { sessionsMax: 1 })
  const db = new Kysely<Tables>({ dialect: new DqliteDialect({ database }) })
  await createTables(db)
  for (let n = 1; n <= 20; n++) {
    const written = db
      .insertInto('person')
      .values({ name: `${n}` })
      .execute()
    const { id } = await db.selectFrom('person').select('id').orderBy('id', 'desc').executeTakeFirstOrThrow()
    t.is(id, n)
    await written
  }
})

test('Kysely: a query whose signal is aborted is stopped where it runs, and its connection is free again', async (t) => {
  const db = await kysely('signals')
  const endless = sql`with recursive c(n) as (select 1 union all select n + 1 from c) select max(n) from c`
  const controller = new AbortController()
  const running = db.executeQuery(endless.compile(db), {
    signal: controller.signal,
    inflightQueryAbortStrategy: 'cancel query',
  })
  setTimeout(() => {
    controller.abort(new Error('enough'))
  }, 50)
  await t.throwsAsync(running, { message: 'enough' })
  t.deepEqual((await sql`select 1 as n`.execute(db)).rows, [{ n: 1 }])
})

test('Kysely: a transaction that is lost with a query which nobody awaits does not say that it is committed', async (t) => {
  const db = await kysely('unawaited')
  await sql`create table lost (n integer)`.execute(db)
  const endless = sql`with recursive c(n) as (select 1 union all select n + 1 from c) select max(n) from c`
  const controller = new AbortController()
  const options = { signal: controller.signal, inflightQueryAbortStrategy: 'cancel query' } as const
  let running: Promise<unknown> | undefined
  const committed = db.transaction().execute(async (tx) => {
    await sql`insert into lost values (1)`.execute(tx)
    running = t.throwsAsync(tx.executeQuery(endless.compile(db), options))
    await new Promise(setImmediate) // it is sent
    setImmediate(() => controller.abort(new Error('enough'))) // when COMMIT waits behind it
  })
  await t.throwsAsync(committed, { code: 'ABORTED' })
  await running
  t.deepEqual((await sql`select * from lost`.execute(db)).rows, [])
})

test('Kysely: a stream whose signal is aborted ends at the leader; a transaction goes on', async (t) => {
  const db = await kysely('aborted')
  const endless = sql`with recursive c(n) as (select 1 union all select n + 1 from c) select n from c where n < 100000`
  // One session: the next query waits for it.
  const driver = new DqliteDialect({ database: await open('aborted', { sessionsMax: 1 }) }).createDriver()
  const connection = await driver.acquireConnection()
  const abort = async (): Promise<AsyncIterableIterator<unknown>> => {
    const controller = new AbortController()
    const rows = connection.streamQuery(endless.compile(db), 1, { signal: controller.signal })
    t.deepEqual(await rows.next(), { done: false, value: { rows: [{ n: 1 }] } })
    controller.abort()
    return rows
  }
  t.true((await (await abort()).next()).done)
  t.deepEqual((await connection.executeQuery(sql`select 1 as n`.compile(db))).rows, [{ n: 1 }])
  await driver.beginTransaction(connection, {})
  await connection.executeQuery(sql`create table kept (n integer)`.compile(db))
  await (
    await abort()
  ).return!()
  await driver.commitTransaction(connection)
  await driver.releaseConnection(connection)
  t.deepEqual((await sql`select * from kept`.execute(db)).rows, [])
})

test('Kysely: a transaction commits after its stream was aborted while a row was awaited', async (t) => {
  const db = await kysely('awaited')
  await db.transaction().execute(async (tx) => {
    await sql`create table kept (n integer)`.execute(tx)
    const controller = new AbortController()
    const query = tx.selectFrom(sql<{ n: number }>`(select 1 as n union all select 2)`.as('two')).selectAll()
    const row = query.stream({ signal: controller.signal }).next()
    await new Promise(setImmediate) // the query is sent, and its answer has to come through a socket
    controller.abort(new Error('enough'))
    await t.throwsAsync(row, { message: 'enough' })
  })
  t.deepEqual((await sql`select * from kept`.execute(db)).rows, [])
})

test('Kysely: two migrators at once run each migration once; one that fails leaves nothing', async (t) => {
  const runs: string[] = []
  const migrations: Record<string, Migration> = {
    '1_table': {
      up: async (db) => {
        runs.push('1')
        await db.schema.createTable('a').addColumn('n', 'integer').execute()
      },
      down: async (db) => db.schema.dropTable('a').execute(),
    },
    '2_more': {
      up: async (db) => {
        runs.push('2')
        await db.schema.alterTable('a').addColumn('m', 'text').execute()
      },
      down: async (db) => db.schema.alterTable('a').dropColumn('m').execute(),
    },
  }
  const migrator = async (more: Record<string, Migration> = {}): Promise<Migrator> =>
    new Migrator({
      db: await kysely('migrations'),
      provider: { getMigrations: () => Promise.resolve({ ...migrations, ...more }) },
    })
  const outcomes = await Promise.all([(await migrator()).migrateToLatest(), (await migrator()).migrateToLatest()])
  t.deepEqual(
    outcomes.map(({ error }) => error),
    [undefined, undefined],
  )
  t.deepEqual(runs, ['1', '2'])
  const failing = await migrator({
    '3_fails': {
      up: async (db) => {
        await db.schema.createTable('half').addColumn('n', 'integer').execute()
        await sql`insert into nothing values (1)`.execute(db)
      },
    },
  })
  t.truthy((await failing.migrateToLatest()).error)
  const db = await kysely('migrations')
  t.deepEqual(
    (await db.introspection.getTables()).map(({ name, columns }) => [name, columns.map((each) => each.name)]),
    [['a', ['n', 'm']]],
  )
  t.is((await (await migrator()).migrateDown()).error, undefined)
  t.deepEqual(
    (await db.introspection.getTables())[0]!.columns.map(({ name }) => name),
    ['n'],
  )
})

test('Kysely: a migration that rebuilds a table says that it needs foreign keys off, and then keeps its children', async (t) => {
  const db = await kysely('rebuild')
  await createTables(db)
  await db.insertInto('person').values({ name: 'Ada' }).execute()
  await db.insertInto('pet').values({ owner: 1, name: 'Rex' }).execute()
  const rebuild = async (db: Kysely<unknown>): Promise<void> => {
    await sql`pragma foreign_keys = off`.execute(db)
    await db.transaction().execute(async (trx) => {
      await trx.schema.dropView('names').execute()
      await sql`create table new_person (id integer primary key, name text)`.execute(trx)
      await sql`insert into new_person select id, name from person`.execute(trx)
      await trx.schema.dropTable('person').execute()
      await trx.schema.alterTable('new_person').renameTo('person').execute()
    })
    await sql`pragma foreign_keys = on`.execute(db)
  }
  const provider = { getMigrations: () => Promise.resolve({ '1_rebuild': { up: rebuild } }) }
  const { error } = await new Migrator({ db, provider }).migrateToLatest()
  t.regex((error as Error).message, /disableTransactions/)
  const pets = [{ id: 1, owner: 1, name: 'Rex' }]
  t.deepEqual(await db.selectFrom('pet').selectAll().execute(), pets)
  t.is((await new Migrator({ db, provider, disableTransactions: true }).migrateToLatest()).error, undefined)
  t.deepEqual(await db.selectFrom('person').selectAll().execute(), [{ id: 1, name: 'Ada' }] as never)
  t.deepEqual(await db.selectFrom('pet').selectAll().execute(), pets)
  t.is(
    await codeOf(db.insertInto('pet').values({ owner: 99, name: 'Stray' }).execute()),
    'SQLITE_CONSTRAINT_FOREIGNKEY',
  )
})

test('Kysely: two migrators at once that run without a transaction take turns', async (t) => {
  const runs: string[] = []
  const provider = {
    getMigrations: () =>
      Promise.resolve({
        '1_table': {
          up: async (db: Kysely<unknown>) => {
            runs.push('1')
            await db.schema.createTable('a').addColumn('n', 'integer').execute()
          },
        },
      }),
  }
  // Both through one client: by one builder, and by another one.
  const database = await open('migrations-without')
  const one = new Kysely<Tables>({ dialect: new DqliteDialect({ database }) })
  const other = new Kysely<Tables>({ dialect: new DqliteDialect({ database }) })
  const outcomes = await Promise.all(
    [one, one, other].map((db) => new Migrator({ db, provider, disableTransactions: true }).migrateToLatest()),
  )
  t.deepEqual(
    outcomes.map(({ error }) => error),
    [undefined, undefined, undefined],
  )
  // Whose turn is first is a matter of time.
  t.deepEqual(outcomes.map(({ results }) => results?.length).sort(), [0, 0, 1])
  t.deepEqual(runs, ['1'])
})

test('Kysely: a transaction that loses its leader fails as such and is not half done; the next call finds the new one', async (t) => {
  const client = await open('failover')
  const db = new Kysely<Tables>({ dialect: new DqliteDialect({ database: client }) })
  await createTables(db)
  const lost = (more: boolean): Promise<void> =>
    db.transaction().execute(async (trx) => {
      await trx.insertInto('person').values({ name: 'Ada' }).execute()
      await client.transfer()
      if (more) await trx.insertInto('person').values({ name: 'Grace' }).execute()
    })
  // Between two statements, and before COMMIT.
  for (const more of [true, false]) {
    const error = await t.throwsAsync(lost(more), { instanceOf: DqliteError })
    t.true(['NOT_LEADER', 'LEADERSHIP_LOST', 'CONNECTION_LOST'].includes(error.code), error.code)
    if (more) t.is(error.outcome, 'none')
  }
  t.deepEqual(await db.selectFrom('person').selectAll().execute(), [])
})

test('Kysely: foreign keys are switched off by a pragma with a comment, too', async (t) => {
  const db = await kysely('commented')
  await createTables(db)
  await sql`insert into person (name) values ('Ada'); insert into pet (owner) values (1)`.execute(db)
  await db.connection().execute(async (one) => {
    await sql`pragma foreign_keys = off; -- pets stay`.execute(one)
    await one.schema.dropTable('person').execute()
  })
  t.deepEqual(await db.selectFrom('pet').select('owner').execute(), [{ owner: 1 }])
})

test('Kysely: the name of a savepoint is no SQL', async (t) => {
  const db = await kysely('named')
  await createTables(db)
  const name = 'a"; drop table pet; --'
  const trx = await db.startTransaction().execute()
  const saved = await trx.savepoint(name).execute()
  await saved.rollbackToSavepoint(name).execute()
  await saved.releaseSavepoint(name).execute()
  t.deepEqual(await trx.selectFrom('pet').selectAll().execute(), [])
  await trx.commit().execute()
})

test('Kysely: what would not last until the next statement is refused, before that counts on it', async (t) => {
  const db = await kysely('forgotten')
  for (const text of ['pragma foreign_keys = off', 'begin'])
    await t.throwsAsync(sql.raw(text).execute(db), { code: 'SQLITE_ERROR', message: /db\.connection\(\)/ })
  await sql`pragma foreign_keys = on`.execute(db)
  await createTables(db) // nobody has kept the write lock
})

test('Kysely: foreign keys are off for a stream that writes, too', async (t) => {
  const db = await kysely('streamed')
  await createTables(db)
  await sql`insert into person (name) values ('Ada'); insert into pet (owner) values (1)`.execute(db)
  await db.connection().execute(async (one) => {
    await sql`pragma foreign_keys = off`.execute(one)
    for await (const row of one.deleteFrom('person').returning('name').stream()) t.deepEqual(row, { name: 'Ada' })
  })
  t.deepEqual(await db.selectFrom('pet').select('owner').execute(), [{ owner: 1 }])
})

test('Kysely: statements that wait for their turn when their transaction is rolled back are not done without it', async (t) => {
  const db = await kysely('queued')
  await createTables(db)
  const names = ['Ada', 'Ada', ...Array.from({ length: 20 }, (_, i) => `Grace ${i}`)]
  let inserts: Promise<unknown>[] = []
  const insertAll = (into: Kysely<Tables>): Promise<unknown> => {
    inserts = names.map((name) => into.insertInto('person').values({ name }).execute())
    return Promise.all(inserts)
  }
  const byText = async (one: Kysely<Tables>): Promise<unknown> => sql`begin`.execute(one).then(() => insertAll(one))
  for (const act of [() => db.transaction().execute(insertAll), () => db.connection().execute(byText)]) {
    t.is(await codeOf(act()), 'SQLITE_CONSTRAINT_UNIQUE')
    await Promise.allSettled(inserts)
    t.deepEqual(await db.selectFrom('person').select('name').execute(), [])
  }
})

test('Kysely: statements that wait for their turn when their transaction is committed share its fate', async (t) => {
  const db = await kysely('left-behind')
  await createTables(db)
  for (const [foreignKeys, owner, code, names] of [
    ['on', 1, undefined, 20],
    ['off', 99, undefined, 20],
    ['on', 99, 'SQLITE_CONSTRAINT_FOREIGNKEY', 0],
  ] as const) {
    let inserts: Promise<unknown>[] = []
    const ended = db.connection().execute(async (one) => {
      await sql.raw(`pragma foreign_keys = ${foreignKeys}`).execute(one)
      await one.transaction().execute(async (trx) => {
        await sql`pragma defer_foreign_keys = on`.execute(trx)
        await trx.insertInto('pet').values({ owner, name: 'Rex' }).execute()
        inserts = Array.from({ length: 20 }, (_, i) =>
          trx
            .insertInto('person')
            .values({ name: `${i}` })
            .execute(),
        )
        await inserts[0]
      })
    })
    t.is(await codeOf(ended), code)
    await Promise.all(inserts)
    await db.deleteFrom('pet').execute()
    t.is((await db.deleteFrom('person').returning('name').execute()).length, names)
  }
})

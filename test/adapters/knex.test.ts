import anyTest, { type ExecutionContext } from 'ava'
import knexModule, { type Knex } from 'knex'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { PassThrough } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { dqlite } from '../../lib/adapters/knex.js'
import { DqliteError } from '../../lib/errors.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { until } from '../support/wire.js'
import { codeOf, withCluster } from './setup.js'

const makeKnex = knexModule.knex
const test = anyTest.serial
const open = withCluster(anyTest, 3)

async function knex(t: ExecutionContext, database: string): Promise<Knex> {
  const db = makeKnex({ client: dqlite(await open(database)), log })
  t.teardown(() => db.destroy())
  return db
}

const quiet = (): void => undefined
/** Knex writes to the console that a migration failed, which is what a test wants. */
const log = { warn: quiet, error: quiet, debug: quiet, deprecate: quiet }

async function createTables(db: Knex): Promise<void> {
  await db.schema.createTable('person', (table) => {
    table.increments('id')
    table.string('name').notNullable().unique()
    table.float('age')
    table.binary('picture')
    table.json('tags')
  })
  await db.schema.createTable('pet', (table) => {
    table.increments('id')
    table.integer('owner').references('person.id').onDelete('CASCADE')
    table.string('name').defaultTo('Rex')
  })
}

const plain = (value: unknown): unknown =>
  value instanceof Uint8Array
    ? [...value]
    : Array.isArray(value)
      ? value.map(plain)
      : value !== null && typeof value === 'object'
        ? Object.fromEntries(Object.entries(value).map(([key, each]) => [key, plain(each)]))
        : value

/** What a Knex of ours and one of SQLite must give alike. */
async function program(db: Knex): Promise<unknown> {
  await createTables(db)
  const results: Record<string, unknown> = {}
  results.inserted = await db('person').insert({ name: 'Ada', age: 36.5, tags: { a: [1] } })
  results.several = await db('person').insert([
    { name: 'Grace', age: 85 },
    { name: 'Linus', picture: Buffer.from([0, 255]) },
  ])
  results.returned = await db('person').insert({ name: 'Ken', age: 80 }).returning(['id', 'name'])
  results.updated = await db('person').where({ name: 'Ada' }).update({ age: 37 })
  results.updatedReturning = await db('person').where({ name: 'Ken' }).update({ age: 81 }, ['name', 'age'])
  results.incremented = await db('person').where({ name: 'Ken' }).increment('age', 1)
  results.merged = await db('person').insert({ name: 'Ada', age: 38 }).onConflict('name').merge().returning('*')
  results.deleted = await db('person').where('name', 'Grace').del()
  results.pet = await db('pet').insert({ owner: 1 })
  results.joined = await db('person')
    .leftJoin('pet', 'pet.owner', 'person.id')
    .select('person.name', 'pet.name as pet', 'age', 'picture')
    .orderBy('person.id')
  results.first = await db('person').where({ name: 'Ken' }).first()
  results.missing = await db('person').where({ name: 'Nobody' }).first()
  results.plucked = await db('person').pluck('name').orderBy('id')
  results.counted = await db('person').count({ n: '*' })
  results.raw = await db.raw('select ? as a, ? as b', [1, 'returning'])
  results.info = await db('person').columnInfo()
  results.has = [await db.schema.hasTable('person'), await db.schema.hasColumn('person', 'nothing')]
  results.streamed = []
  for await (const row of db('person').select('name').orderBy('id').stream()) (results.streamed as unknown[]).push(row)
  results.committed = await db.transaction(async (trx) => {
    await trx('person').insert({ name: 'Inside' })
    await trx
      .transaction(async (inner) => {
        await inner('person').insert({ name: 'Undone' })
        throw new Error('no')
      })
      .catch(() => undefined)
    await trx.transaction((inner) => inner('person').insert({ name: 'Nested' }))
    return trx('person').pluck('name').orderBy('id')
  })
  await db
    .transaction(async (trx) => {
      await trx('person').insert({ name: 'Gone' })
      throw new Error('no')
    })
    .catch(() => undefined)
  const trx = await db.transaction()
  await trx('person').insert({ name: 'Rolled' })
  await trx.rollback()
  // Knex rebuilds the table for these, with foreign keys off meanwhile: or the pets would go with their owner.
  await db.schema.alterTable('person', (table) => {
    table.dropColumn('tags')
  })
  // Some ages are NULL: this rebuild fails, and everything is as before.
  await db.schema
    .alterTable('person', (table) => {
      table.string('age').notNullable().alter()
    })
    .then(() => (results.refused = false))
    .catch(() => (results.refused = true))
  await db.schema.alterTable('person', (table) => {
    table.renameColumn('age', 'years')
  })
  results.pets = await db('pet').select()
  results.columns = Object.keys(await db('person').columnInfo())
  results.people = await db('person').pluck('name').orderBy('id')
  return plain(results)
}

const expected = {
  inserted: [1],
  several: [3],
  returned: [{ id: 4, name: 'Ken' }],
  updated: 1,
  updatedReturning: [{ name: 'Ken', age: 81 }],
  incremented: 1,
  merged: [{ id: 1, name: 'Ada', age: 38, picture: null, tags: '{"a":[1]}' }],
  deleted: 1,
  pet: [1],
  joined: [
    { name: 'Ada', pet: 'Rex', age: 38, picture: null },
    { name: 'Linus', pet: null, age: null, picture: [0, 255] },
    { name: 'Ken', pet: null, age: 82, picture: null },
  ],
  first: { id: 4, name: 'Ken', age: 82, picture: null, tags: null },
  missing: undefined,
  plucked: ['Ada', 'Linus', 'Ken'],
  counted: [{ n: 3 }],
  raw: [{ a: 1, b: 'returning' }],
  info: {
    id: { type: 'integer', maxLength: null, nullable: false, defaultValue: null },
    name: { type: 'varchar', maxLength: '255', nullable: false, defaultValue: null },
    age: { type: 'float', maxLength: null, nullable: true, defaultValue: null },
    picture: { type: 'blob', maxLength: null, nullable: true, defaultValue: null },
    tags: { type: 'json', maxLength: null, nullable: true, defaultValue: null },
  },
  has: [true, false],
  streamed: [{ name: 'Ada' }, { name: 'Linus' }, { name: 'Ken' }],
  committed: ['Ada', 'Linus', 'Ken', 'Inside', 'Nested'],
  refused: true,
  pets: [{ id: 1, owner: 1, name: 'Rex' }],
  columns: ['id', 'name', 'years', 'picture'],
  people: ['Ada', 'Linus', 'Ken', 'Inside', 'Nested'],
}

test('Knex: inserts, ids, returning, joins, streams, transactions, savepoints, schema changes', async (t) => {
  t.deepEqual(await program(await knex(t, 'program')), expected)
})

test('Knex: its own client for SQLite gives the same', async (t) => {
  const db = makeKnex({
    client: 'better-sqlite3',
    connection: { filename: ':memory:' },
    useNullAsDefault: true,
    pool: {
      afterCreate: (one: { pragma(text: string): void }, done: () => void) => (one.pragma('foreign_keys = 1'), done()),
    },
  })
  t.teardown(() => db.destroy())
  t.deepEqual(await program(db), expected)
})

test('Knex: errors have their code, and transactions are undone by them', async (t) => {
  const db = await knex(t, 'errors')
  await createTables(db)
  await db('person').insert({ name: 'Ada' })
  t.is(await codeOf(db('person').insert({ name: 'Ada' })), 'SQLITE_CONSTRAINT_UNIQUE')
  t.like(await t.throwsAsync(async () => db('person').insert({ name: 'Ada' })), { errno: 19 })
  t.is(await codeOf(db.raw('select * from nothing')), 'SQLITE_ERROR')
  const twice = db.transaction(async (trx) => {
    await trx('person').insert({ name: 'Grace' })
    await trx('person').insert({ name: 'Ada' })
  })
  t.is(await codeOf(twice), 'SQLITE_CONSTRAINT_UNIQUE')
  // The parent is missed at COMMIT, which fails.
  const late = db.transaction(async (trx) => {
    await trx.raw('pragma defer_foreign_keys = on')
    await trx('pet').insert({ owner: 99 })
  })
  t.is(await codeOf(late), 'SQLITE_CONSTRAINT_FOREIGNKEY')
  t.deepEqual(await db('person').pluck('name'), ['Ada'])
  t.deepEqual(await db('pet').select(), [])
})

test('Knex: a session that rebuilt a table enforces foreign keys again, also when rebuilding failed', async (t) => {
  // One session: who comes next has the one that the rebuild had.
  const client = await open('foreign')
  const db = makeKnex({ client: dqlite(client), pool: { min: 0, max: 1 } })
  t.teardown(() => db.destroy())
  await createTables(db)
  await db('person').insert({ name: 'Ada' })
  await db('pet').insert({ owner: 1 })
  await db.schema.alterTable('pet', (table) => table.dropColumn('name'))
  await t.throwsAsync(async () => db.schema.alterTable('person', (table) => table.dropNullable('age')))
  t.deepEqual(await db('pet').select(), [{ id: 1, owner: 1 }])
  for (let i = 0; i < 20; i++)
    t.is(await codeOf(client.exec('INSERT INTO pet (owner) VALUES (99)')), 'SQLITE_CONSTRAINT_FOREIGNKEY')
})

test('Knex: a rebuild that would take the rows that refer to its table with it is refused', async (t) => {
  const db = await knex(t, 'cascade')
  await createTables(db)
  await db('person').insert({ name: 'Ada' })
  await db('pet').insert({ owner: null })
  const drop = (column: string) => async (on: Knex) =>
    on.schema.alterTable('person', (table) => table.dropColumn(column))
  const alter = async (on: Knex) => on.schema.alterTable('person', (table) => table.text('age').alter())
  const refer = async (on: Knex) => on.schema.alterTable('pet', (table) => table.integer('vet').references('person.id'))
  for (const harmless of [drop('tags'), alter, refer]) await db.transaction(harmless)
  await db('pet').insert({ owner: 1 })
  for (const migrate of [drop('age'), alter])
    await t.throwsAsync(async () => db.transaction(migrate), { message: /rows of pet.*transaction: false/ })
  await t.throwsAsync(async () => db.transaction(async (trx) => void (await trx.raw('PRAGMA foreign_keys = OFF'))), {
    message: /cannot be switched off/,
  })
  await alter(db)
  await drop('age')(db)
  t.is((await db('pet').select()).length, 2)
})

for (const action of ['CASCADE', 'SET NULL', 'NO ACTION'])
  test(`Knex: a table keeps its rows when it gets and loses a key to itself, ON DELETE ${action}`, async (t) => {
    const db = makeKnex({ client: dqlite(await open(`tree ${action}`)) })
    t.teardown(() => db.destroy())
    await db.raw('CREATE TABLE tree (id INTEGER PRIMARY KEY, up INTEGER)')
    const rows = [null, 1, 2].map((up, i) => ({ id: i + 1, up }))
    await db('tree').insert(rows)
    const add = async (on: Knex) =>
      on.schema.alterTable('tree', (table) => table.foreign('up').references('tree.id').onDelete(action))
    await t.throwsAsync(async () => db.transaction(add), { message: /rows of tree.*transaction: false/ })
    await add(db)
    await db.transaction(async (trx) => trx.schema.alterTable('tree', (table) => table.dropForeign('up')))
    t.deepEqual(await db('tree').select(), rows)
  })

test('Knex: a row refers to a rebuilt table when no column of its key is NULL, whatever columns are called', async (t) => {
  const db = makeKnex({ client: dqlite(await open('composite')) })
  t.teardown(() => db.destroy())
  await db.raw('CREATE TABLE whole (a INTEGER, b INTEGER, "two\nlines" TEXT, x TEXT, y TEXT, PRIMARY KEY (a, b))')
  await db.raw('CREATE TABLE part (a INTEGER, b INTEGER, FOREIGN KEY (a, b) REFERENCES whole ON DELETE CASCADE)')
  await db('whole').insert({ a: 1, b: 2 })
  await db('part').insert({ a: 1, b: null })
  const drop = (column: string) =>
    db.transaction(async (trx) => trx.schema.alterTable('whole', (table) => table.dropColumn(column)))
  await drop('x')
  await db('part').insert({ a: 1, b: 2 })
  await t.throwsAsync(async () => drop('y'), { message: /rows of part/ })
})

test('Knex: who defers foreign keys may rebuild a table unless its DROP would change rows', async (t) => {
  const db = makeKnex({ client: dqlite(await open('deferring')) })
  t.teardown(() => db.destroy())
  await createTables(db)
  await db.raw('CREATE TABLE car (owner REFERENCES person)')
  await db('person').insert({ name: 'Ada' })
  await db('car').insert({ owner: 1 })
  const drop = (column: string) =>
    db.transaction(async (trx) => {
      await trx.raw('PRAGMA defer_foreign_keys = ON')
      await trx.schema.alterTable('person', (table) => table.dropColumn(column))
      await trx.raw('PRAGMA defer_foreign_keys = OFF')
    })
  await drop('tags')
  await db('pet').insert({ owner: 1 })
  await t.throwsAsync(async () => drop('age'), { message: /rows of pet/ })
})

test('Knex: the commands of a rebuild can be shown', async (t) => {
  const db = makeKnex({ client: dqlite(await open('commands')) })
  t.teardown(() => db.destroy())
  await createTables(db)
  const { pre } = await db.schema.alterTable('person', (table) => table.text('age').alter()).generateDdlCommands()
  t.deepEqual(pre, ['PRAGMA foreign_keys = OFF'])
})

test('Knex: foreign keys that afterCreate has switched off stay off until they are switched on; other settings are still refused', async (t) => {
  const afterCreate = (connection: { execute(sql: string): Promise<unknown> }, done: (error?: unknown) => void) =>
    void connection.execute('PRAGMA foreign_keys = OFF').then(() => done(), done)
  const db = makeKnex({ client: dqlite(await open('after-create')), pool: { afterCreate } })
  t.teardown(() => db.destroy())
  await createTables(db)
  t.deepEqual(await db('pet').insert({ owner: 7 }), [1])
  t.is(await codeOf(db.raw('PRAGMA legacy_alter_table = ON')), 'BAD_PARAMETER')
  await db.raw('PRAGMA foreign_keys = ON')
  t.is(await codeOf(db('pet').insert({ owner: 7 })), 'SQLITE_CONSTRAINT_FOREIGNKEY')
})

test('Knex: values beyond SQLite are those of the client; a raw write says what it changed', async (t) => {
  const db = await knex(t, 'values')
  await db.schema.createTable('v', (table) => {
    table.boolean('flag')
    table.dateTime('at')
  })
  const at = new Date('2024-02-29T12:00:00.500Z')
  await db('v').insert({ flag: true, at })
  t.deepEqual(await db('v').select(), [{ flag: true, at }])
  t.deepEqual(await db.raw('insert into v (flag) values (?)', [false]), { changes: 1, lastInsertRowid: 2 })
})

test('Knex: an upsert that updated has no id, and not that of another row', async (t) => {
  const db = await knex(t, 'upserts')
  await createTables(db)
  await db('person').insert({ name: 'Ada' })
  await db.transaction(async (trx) => {
    await trx('pet').insert({ id: 77, owner: 1 })
    t.deepEqual(await trx('person').insert({ name: 'Ada', age: 38 }).onConflict('name').merge(), [undefined])
  })
})

test('Knex: what a transaction does beside one that is nested in it is done, too', async (t) => {
  const db = await knex(t, 'beside')
  await createTables(db)
  await db.transaction(async (trx) => {
    const nested = trx.transaction((inner) => inner('person').insert({ name: 'Nested' }))
    await Promise.all([trx('person').insert({ name: 'Beside' }), nested, trx('person').insert({ name: 'Later' })])
  })
  t.deepEqual(await db('person').pluck('name').orderBy('name'), ['Beside', 'Later', 'Nested'])
})

test('Knex: a transaction that ends while a nested one is half done fails, and commits none of it', async (t) => {
  const db = await knex(t, 'half')
  await createTables(db)
  const leavesOpen = (trx: Knex.Transaction): Promise<void> =>
    new Promise((halfDone) => {
      void trx.transaction(async (inner) => {
        await inner('person').insert({ name: 'Debit' })
        halfDone()
        await new Promise(() => undefined)
      })
    })
  const stillOpen = { message: 'a nested transaction is still open' }
  await t.throwsAsync(db.transaction(leavesOpen), stillOpen)
  const byHand = await db.transaction()
  await leavesOpen(await byHand.transaction())
  await t.throwsAsync(byHand.commit(), stillOpen)
  await db.transaction(async (trx) => {
    await t.throwsAsync(trx.transaction(leavesOpen), stillOpen)
    const undone = await trx.transaction()
    await leavesOpen(undone)
    await t.throwsAsync(undone.commit(), stillOpen)
    const savepoint = await trx.transaction()
    await savepoint('person').insert({ name: 'Behind a savepoint' })
  })
  t.deepEqual(await db('person').pluck('name'), ['Behind a savepoint'])
})

test('Knex: a rebuild goes with a transaction that ends in the middle of it, either way', async (t) => {
  const db = await knex(t, 'amid')
  await db.raw('CREATE TABLE kept (a text)')
  const schema = (): Promise<unknown> => db('sqlite_schema').pluck('sql')
  const before = await schema()
  for (const end of ['rollback', 'commit'] as const) {
    const trx = await db.transaction()
    const copies = new Promise<void>((resolve) => {
      trx.on('query', ({ sql }: { sql: string }) => sql.startsWith('INSERT') && resolve())
    })
    const rebuild = trx.schema.alterTable('kept', (table) => table.integer('a').alter())
    const refused = t.throwsAsync(Promise.resolve(rebuild), { message: /already complete|has ended|rolled back/ })
    await copies
    if (end === 'rollback') await trx.rollback()
    else await t.throwsAsync(trx.commit(), { message: /still open/ })
    await refused
    t.deepEqual(await schema(), before, end)
  }
})

test('Knex: a stream is read as it is asked for, and can be left', async (t) => {
  const db = await knex(t, 'streams')
  const many = `with recursive c(n) as (select 1 union all select n + 1 from c where n < 100000) select n from c`
  let seen = 0
  for await (const { n } of db.raw(many).stream() as AsyncIterable<{ n: number }>) {
    seen = n
    if (n === 3) break
  }
  t.is(seen, 3)
  let count = 0
  await db.raw(many).stream((stream) => stream.on('data', () => count++))
  t.is(count, 100_000)
  const failed = db.raw('select * from nothing').stream((stream) => stream.resume().on('error', () => undefined))
  t.is(await codeOf(failed as unknown as Promise<unknown>), undefined) // Knex tells the stream
  await db.transaction(async (trx) => {
    let last = 0
    for await (const { n } of trx.raw(many.replace('100000', '500')).stream() as AsyncIterable<{ n: number }>) last = n
    t.is(last, 500)
  })
  // The loop may ask, and what fails is told to the stream.
  await db.transaction(async (trx) => {
    for await (const { n } of trx.raw(many.replace('100000', '500')).stream() as AsyncIterable<{ n: number }>)
      if (n % 100 === 1) t.deepEqual(await trx.select({ n }), [{ n }])
    const nothing = async (): Promise<void> => {
      for await (const row of trx.raw('select * from nothing').stream()) t.fail(String(row))
    }
    t.is(await codeOf(nothing()), 'SQLITE_ERROR')
  })
  await until(() => (db.client as { pool: { numUsed(): number } }).pool.numUsed() === 0)
})

test('Knex: a stream in a pipeline is not taken for a leak of listeners', async (t) => {
  const db = await knex(t, 'piped')
  const warnings: string[] = []
  const note = ({ name }: Error): number => warnings.push(name)
  process.on('warning', note)
  t.teardown(() => process.off('warning', note))
  await pipeline(db.select({ n: 1 }).stream(), new PassThrough({ objectMode: true }).resume())
  t.deepEqual(warnings, [])
})

test('Knex: a transaction that only reads does not wait for one that writes', async (t) => {
  const db = await knex(t, 'readers')
  await createTables(db)
  await db.transaction(async (trx) => {
    await trx('person').insert({ name: 'Ada' })
    const readers = { readOnly: true, isolationLevel: 'read committed' } as const
    t.deepEqual(await db.transaction((reader) => reader('person').select(), readers), [])
  })
})

test('Knex: migrations go up and down, once each', async (t) => {
  const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-knex-'))
  t.teardown(() => {
    rmSync(directory, { recursive: true })
  })
  writeFileSync(
    path.join(directory, '1_table.cjs'),
    `exports.up = (knex) => knex.schema.createTable('a', (t) => { t.integer('n') })
     exports.down = (knex) => knex.schema.dropTable('a')`,
  )
  writeFileSync(
    path.join(directory, '2_more.cjs'),
    `exports.up = (knex) => knex.schema.alterTable('a', (t) => { t.string('m') })
     exports.down = (knex) => knex.schema.alterTable('a', (t) => { t.dropColumn('m') })`,
  )
  const db = await knex(t, 'migrations')
  const config = { directory, loadExtensions: ['.cjs'] }
  t.deepEqual(await db.migrate.latest(config), [1, ['1_table.cjs', '2_more.cjs']])
  t.deepEqual(await db.migrate.latest(config), [1, []])
  t.deepEqual(Object.keys(await db('a').columnInfo()), ['n', 'm'])
  t.deepEqual(await db.migrate.down(config), [1, ['2_more.cjs']])
  t.deepEqual(Object.keys(await db('a').columnInfo()), ['n'])
  writeFileSync(
    path.join(directory, '3_fails.cjs'),
    `exports.up = async (knex) => {
       await knex.schema.createTable('half', (t) => { t.integer('n') })
       await knex('nothing').insert({ n: 1 })
     }
     exports.down = () => undefined`,
  )
  t.is(await codeOf(db.migrate.latest(config)), 'SQLITE_ERROR')
  t.false(await db.schema.hasTable('half'))

  // As docs/adapters.md advises: what `down` does and its record go together.
  const rollBack = () => db.transaction((trx) => trx.migrate.rollback(config))
  await db.raw("create trigger kept before delete on knex_migrations begin select raise(abort, 'kept'); end")
  t.is(await codeOf(rollBack()), 'SQLITE_CONSTRAINT_TRIGGER')
  t.true(await db.schema.hasTable('a'))
  await db.raw('drop trigger kept')
  t.deepEqual(await rollBack(), [1, ['1_table.cjs']])
  t.false(await db.schema.hasTable('a'))
})

for (const named of [{}, { tableName: 'history', schemaName: 'main' }])
  test(`Knex: migrators that begin a database together all succeed, with ${JSON.stringify(named)}`, async (t) => {
    const migrationSource: Knex.MigrationSource<string> = {
      getMigrations: () => Promise.resolve(['first']),
      getMigrationName: (name) => name,
      getMigration: () => Promise.resolve({ up: createTables, down: () => Promise.resolve() }),
    }
    const client = dqlite(await open(`together-${named.tableName}`))
    const db = makeKnex({ client, log, migrations: { ...named, migrationSource } })
    t.teardown(() => db.destroy())
    const together = () => Promise.all([1, 2, 3].map(() => db.migrate.latest() as Promise<[number, string[]]>))
    t.deepEqual(
      (await together()).flatMap(([, names]) => names),
      ['first'],
    )
    const lock = `${named.tableName ?? 'knex_migrations'}_lock`
    await db(lock).delete()
    await together()
    t.deepEqual(await db(lock).pluck('is_locked'), [0])
  })

test('Knex: foreign keys are as a raw statement has said, whichever connection of the pool comes next', async (t) => {
  const db = await knex(t, 'pooled')
  await createTables(db)
  await db('person').insert({ name: 'Ada' })
  await db('pet').insert({ owner: 1 })
  const ofThree = async (): Promise<unknown> =>
    (await Promise.all([1, 2, 3].map(() => db.raw<unknown[]>('PRAGMA foreign_keys')))).flat()
  // As a migration gets it.
  await db.withUserParams({}).raw('PRAGMA foreign_keys = OFF')
  await Promise.all([db('pet').select(), db('person').delete()])
  t.deepEqual(await db('pet').pluck('owner'), [1])
  t.deepEqual(await ofThree(), Array(3).fill({ foreign_keys: 0 }))
  await db.raw('PRAGMA foreign_keys = ON')
  t.deepEqual(await ofThree(), Array(3).fill({ foreign_keys: 1 }))

  const client = db.client as Knex.Client
  const own: unknown = await client.acquireConnection()
  await db.raw('PRAGMA foreign_keys = OFF').connection(own)
  t.deepEqual(await db.raw('PRAGMA foreign_keys').connection(own), [{ foreign_keys: 0 }])
  t.deepEqual(await ofThree(), Array(3).fill({ foreign_keys: 1 }), 'who has a connection speaks for that alone')
  await client.releaseConnection(own)
  t.deepEqual(await ofThree(), Array(3).fill({ foreign_keys: 1 }))
})

test('Knex: a raw BEGIN is refused: its transaction would go to whoever gets the connection next', async (t) => {
  const db = await knex(t, 'raw-begin')
  await createTables(db)
  await t.throwsAsync(db.raw('BEGIN').then(quiet), { code: 'SQLITE_ERROR', message: /transaction\(\)/ })
  await db('person').insert({ name: 'Ada' })
  const other = await knex(t, 'raw-begin')
  t.deepEqual(await other('person').pluck('name'), ['Ada'])
})

test('Knex: a stream that ends does not give away the connection of a transaction that has begun meanwhile', async (t) => {
  const db = await knex(t, 'released-twice')
  await createTables(db)
  const pool = (db.client as { pool: { numUsed(): number } }).pool
  // Its rows are all there, so that it gives its connection back; and once more when they are read.
  const stream = db.raw('select 1').stream()
  await once(stream, 'finish')
  await until(() => pool.numUsed() === 0)
  const undone = db.transaction(async (trx) => {
    await trx('person').insert({ name: 'Ada' })
    await once(stream.resume(), 'close')
    const beside = await codeOf(db('person').select())
    await trx('person').insert({ name: 'Grace' })
    throw new Error(`beside it: ${beside}`)
  })
  const error = await t.throwsAsync(async () => undone)
  t.deepEqual(await db('person').pluck('name'), [])
  t.is(error.message, 'beside it: undefined')
})

test('Knex: a transaction that cannot begin says why, and its callback does not run', async (t) => {
  const client = await open('unbegun')
  const db = makeKnex({ client: dqlite(client), log })
  t.teardown(() => db.destroy())
  await client.close()
  t.is(await codeOf(db.transaction()), 'CLOSED')
  t.is(await codeOf(db.transaction(async () => t.fail())), 'CLOSED')
})

test('Knex: so does a nested one', async (t) => {
  const client = await open('unbegun-nested')
  const db = makeKnex({ client: dqlite(client), log })
  t.teardown(() => db.destroy())
  const trx = await db.transaction()
  await client.close({ timeoutMs: 0 })
  t.is(await codeOf(trx.transaction()), 'CLOSED')
  await trx.rollback()
})

test('Knex: who commits by himself hears that it has failed', async (t) => {
  const client = await open('controlled')
  const db = makeKnex({ client: dqlite(client), log })
  t.teardown(() => db.destroy())
  await createTables(db)
  const trx = await db.transaction()
  await trx('person').insert({ name: 'Ada' })
  await client.transfer()
  t.regex(String(await codeOf(trx.commit())), /NOT_LEADER|LEADERSHIP_LOST|CONNECTION_LOST/)
  await trx.rollback()
  t.deepEqual(await db('person').select(), [])
})

/** As Objection's `startTransaction`: only `commit()` is left to tell what became of it. */
const handedOut = (db: Knex): Promise<Knex.Transaction> =>
  new Promise((resolve, reject) => void db.transaction((trx) => void resolve(trx)).catch(reject))

test('Knex: so does who has got it from a callback of his own, and a nested one of those need not be ended', async (t) => {
  const client = await open('handed-out')
  const db = makeKnex({ client: dqlite(client), log })
  t.teardown(() => db.destroy())
  await createTables(db)
  const lost = await handedOut(db)
  await lost('person').insert({ name: 'Lost' })
  await client.transfer()
  t.regex(String(await codeOf(lost.commit())), /NOT_LEADER|LEADERSHIP_LOST|CONNECTION_LOST/)
  const outer = await handedOut(db)
  await (await handedOut(outer))('person').insert({ name: 'Ada' })
  await outer.commit()
  t.deepEqual(await db('person').pluck('name'), ['Ada'])
})

test('Knex: a nested transaction whose callback commits by itself, later, is still open', async (t) => {
  const db = await knex(t, 'self-committing')
  const leavesOpen = (trx: Knex.Transaction) => new Promise<void>((begun) => void trx.transaction(() => begun()))
  await t.throwsAsync(db.transaction(leavesOpen), { message: 'a nested transaction is still open' })
})

test('Knex: no write fails for a handover, though without foreign keys each is a transaction', async (t) => {
  const nodes = await startNodes(t, 3, { limits: { drainMsMax: 60_000, electionTimeoutMs: 60_000 } })
  const client = clientOf(t, nodes)
  const db = makeKnex({ client: dqlite(client), log })
  t.teardown(() => db.destroy())
  await createTables(db)
  await db.raw('PRAGMA foreign_keys = OFF')
  const transaction = client.transaction.bind(client)
  client.transaction = (callback, options) =>
    transaction((tx) => {
      void nodes[0]!.close()
      return callback(tx)
    }, options)
  await db('pet').insert({ owner: 7 })
  t.deepEqual(await db('pet').select('owner'), [{ owner: 7 }])
})

test('Knex: without foreign keys a read does not wait for a transaction either', async (t) => {
  const db = makeKnex({ client: dqlite(await open('unenforced', { timeoutMs: 5000 })), log })
  t.teardown(() => db.destroy())
  await createTables(db)
  await db.raw('PRAGMA foreign_keys = OFF')
  await db.transaction(async (trx) => {
    await trx('person').insert({ name: 'Ada' })
    t.deepEqual(await db('person').select(), [])
  })
})

test('Knex: a stream that writes is rolled back with its transaction, though nobody has read it yet', async (t) => {
  const db = await knex(t, 'unread')
  await createTables(db)
  let read: Promise<unknown> | undefined
  const undone = db.transaction(async (trx) => {
    const begun = once(trx, 'query')
    read = codeOf(trx('person').insert({ name: 'Ada' }).returning('id').stream().toArray())
    await begun
    throw new Error('no')
  })
  await t.throwsAsync(async () => undone, { message: 'no' })
  await read
  t.deepEqual(await db('person').select(), [])
})

test('Knex: the error of a query has no values of another that has failed for the same reason', async (t) => {
  const client = await open('shared-error')
  const db = makeKnex({ client: dqlite(client), log })
  t.teardown(() => db.destroy())
  await createTables(db)
  const trx = await db.transaction()
  await client.transfer()
  const insert = (name: string): Promise<DqliteError> =>
    t.throwsAsync(async () => trx('person').insert({ name }), { instanceOf: DqliteError })
  const errors = [await insert('Ada'), await insert('Grace')]
  await trx.rollback()
  t.deepEqual(
    errors.map(({ message, outcome, retryable }) => [message.match(/Ada|Grace/g), outcome, retryable]),
    [
      [['Ada'], 'none', true],
      [['Grace'], 'none', true],
    ],
  )
})

test('Knex: what was rolled back is not acknowledged by a commit() behind it', async (t) => {
  const db = await knex(t, 'commit-too-late')
  const undone = await db.transaction()
  await undone.rollback()
  t.is(await codeOf(undone.commit()), 'CLOSED')
  const done = await db.transaction()
  await done.commit()
  await done.rollback()
  t.is(await codeOf(done.commit()), undefined)
})

test('Knex: a stream on a connection of the caller does not end his transaction', async (t) => {
  const db = await knex(t, 'own-stream')
  await createTables(db)
  const client = db.client as Knex.Client
  const own: unknown = await client.acquireConnection()
  await db.raw('BEGIN').connection(own)
  await db('person').insert({ name: 'Ada' }).connection(own)
  await once(db('person').connection(own).stream().resume(), 'close')
  await db.raw('COMMIT').connection(own)
  await db.raw('BEGIN').connection(own)
  await client.releaseConnection(own)
  await db('person').insert({ name: 'Grace' })
  t.deepEqual(await db('person').pluck('name').orderBy('id'), ['Ada', 'Grace'])
})

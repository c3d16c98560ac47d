import anyTest from 'ava'
import { eq, relations, sql } from 'drizzle-orm'
import { Cache } from 'drizzle-orm/cache/core'
import { drizzle as betterDrizzle } from 'drizzle-orm/better-sqlite3'
import { blob, integer, numeric, real, sqliteTable, text, type BaseSQLiteDatabase } from 'drizzle-orm/sqlite-core'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import type { Duplex } from 'node:stream'
import { Connection } from '../../lib/adapters/adapter-connection.js'
import { drizzle, migrate, type DqliteDatabase } from '../../lib/adapters/drizzle.js'
import { dial } from '../../lib/network/dial.js'
import { removeDirectory } from '../support/temporary.js'
import { BetterSqlite, codeOf, lossyNetwork, withCluster } from './setup.js'

const test = anyTest.serial
const open = withCluster(anyTest, 3)

const person = sqliteTable('person', {
  id: integer('id').primaryKey({ autoIncrement: true }),
  name: text('name').notNull().unique(),
  age: real('age'),
  isAdmin: integer('is_admin', { mode: 'boolean' }).notNull().default(false),
  born: integer('born', { mode: 'timestamp_ms' }),
  tags: text('tags', { mode: 'json' }).$type<string[]>(),
  picture: blob('picture', { mode: 'buffer' }),
  wealth: blob('wealth', { mode: 'bigint' }),
  score: numeric('score'),
})
const pet = sqliteTable('pet', {
  id: integer('id').primaryKey(),
  owner: integer('owner')
    .notNull()
    .references(() => person.id, { onDelete: 'cascade' }),
  name: text('name').notNull().default('Rex'),
})
const personRelations = relations(person, ({ many }) => ({ pets: many(pet) }))
const petRelations = relations(pet, ({ one }) => ({
  owner: one(person, { fields: [pet.owner], references: [person.id] }),
}))
const schema = { person, pet, personRelations, petRelations }

const tables = [
  `CREATE TABLE person (id integer PRIMARY KEY AUTOINCREMENT NOT NULL, name text NOT NULL UNIQUE, age real,
     is_admin integer DEFAULT false NOT NULL, born integer, tags text, picture blob, wealth blob, score numeric)`,
  `CREATE TABLE pet (id integer PRIMARY KEY NOT NULL, owner integer NOT NULL REFERENCES person(id) ON DELETE cascade,
     name text DEFAULT 'Rex' NOT NULL)`,
]

type Ours = DqliteDatabase<typeof schema>
const database = async (name: string): Promise<Ours> => drizzle(await open(name), { schema })
async function withTables(name: string): Promise<Ours> {
  const db = await database(name)
  for (const each of tables) await db.run(sql.raw(each))
  return db
}

const born = new Date('1815-12-10T01:02:03.456Z')
const names = (rows: readonly { name: string }[]): string[] => rows.map(({ name }) => name)

/** What a Drizzle of ours and one of SQLite must give alike. Awaiting what is there at once does no harm. */
async function program(db: BaseSQLiteDatabase<'async' | 'sync', unknown, typeof schema>): Promise<unknown> {
  const results: Record<string, unknown> = {}
  for (const each of tables) await db.run(sql.raw(each))
  const inserted = (await db.insert(person).values({ name: 'Ada', age: 36.5, isAdmin: true, born })) as object
  results.inserted = { ...inserted }
  results.returned = await db
    .insert(person)
    .values([
      { name: 'Grace', tags: ['navy', 'cobol'] },
      { name: 'Linus', picture: Buffer.from([0, 255]), wealth: 2n ** 70n, score: '1.5' },
    ])
    .returning()
  results.selected = await db.select().from(person).orderBy(person.id)
  results.get = await db.select({ name: person.name, born: person.born }).from(person).where(eq(person.id, 1)).get()
  results.getNone = await db.select().from(person).where(eq(person.id, 99)).get()
  results.values = await db.select({ id: person.id, name: person.name }).from(person).orderBy(person.id).values()
  results.updated = { ...((await db.update(person).set({ age: 37 }).where(eq(person.name, 'Ada'))) as object) }
  results.upserted = await db
    .insert(person)
    .values({ name: 'Ada', age: 1 })
    .onConflictDoUpdate({ target: person.name, set: { age: 38 } })
    .returning({ id: person.id, age: person.age })
  results.pet = await db.insert(pet).values({ owner: 1 }).returning()
  results.joined = await db
    .select({ owner: person.name, pet })
    .from(person)
    .leftJoin(pet, eq(pet.owner, person.id))
    .orderBy(person.id)
  results.relational = await db.query.person.findMany({
    columns: { name: true, isAdmin: true },
    with: { pets: { columns: { name: true } } },
    orderBy: person.id,
  })
  results.relationalFirst = await db.query.pet.findFirst({ with: { owner: { columns: { name: true, born: true } } } })
  results.count = await db.$count(person)
  const prepared = db
    .select({ name: person.name })
    .from(person)
    .where(eq(person.id, sql.placeholder('id')))
    .prepare()
  results.prepared = [await prepared.all({ id: 1 }), await prepared.all({ id: 2 })]
  results.rawAll = await db.all(sql`select name, age from ${person} order by id`)
  results.rawGet = await db.get(sql`select ${1} + 1 as n`)
  results.rawValues = await db.values(sql`select 1, 'returning'`)
  results.deleted = await db.delete(person).where(eq(person.name, 'Grace')).returning({ name: person.name })
  return results
}

const someone = {
  age: null,
  isAdmin: false,
  born: null,
  tags: null,
  picture: null,
  wealth: null,
  score: null,
}
const ada = { ...someone, id: 1, name: 'Ada', age: 36.5, isAdmin: true, born }
const grace = { ...someone, id: 2, name: 'Grace', tags: ['navy', 'cobol'] }
const linus = { ...someone, id: 3, name: 'Linus', picture: Buffer.from([0, 255]), wealth: 2n ** 70n, score: '1.5' }
const rex = { id: 1, owner: 1, name: 'Rex' }
const expected = {
  inserted: { changes: 1, lastInsertRowid: 1 },
  returned: [grace, linus],
  selected: [ada, grace, linus],
  get: { name: 'Ada', born },
  getNone: undefined,
  values: [
    [1, 'Ada'],
    [2, 'Grace'],
    [3, 'Linus'],
  ],
  upserted: [{ id: 1, age: 38 }],
  pet: [rex],
  joined: [
    { owner: 'Ada', pet: rex },
    { owner: 'Grace', pet: null },
    { owner: 'Linus', pet: null },
  ],
  relational: [
    { name: 'Ada', isAdmin: true, pets: [{ name: 'Rex' }] },
    { name: 'Grace', isAdmin: false, pets: [] },
    { name: 'Linus', isAdmin: false, pets: [] },
  ],
  relationalFirst: { id: 1, name: 'Rex', owner: { name: 'Ada', born } },
  count: 3,
  prepared: [[{ name: 'Ada' }], [{ name: 'Grace' }]],
  rawAll: [
    { name: 'Ada', age: 38 },
    { name: 'Grace', age: null },
    { name: 'Linus', age: null },
  ],
  rawGet: { n: 2 },
  rawValues: [[1, 'returning']],
  deleted: [{ name: 'Grace' }],
}

test('Drizzle: inserts, ids, returning, column types, joins, relations, prepared and raw queries', async (t) => {
  const updated = { changes: 1, lastInsertRowid: undefined }
  t.deepEqual(await program(await database('program')), { ...expected, updated })
})

test('Drizzle: its own driver for SQLite gives the same', async (t) => {
  const db = betterDrizzle(new BetterSqlite(':memory:') as never, { schema })
  // SQLite's last rowid is also that of a statement that inserted nothing.
  t.deepEqual(await program(db), { ...expected, updated: { changes: 1, lastInsertRowid: 3 } })
})

test('Drizzle: transactions commit, roll back, and nest', async (t) => {
  const db = await withTables('transactions')
  const seen = await db.transaction(
    async (tx) => {
      await tx.insert(person).values({ name: 'Ada' })
      await t.throwsAsync(
        tx.transaction(async (inner) => {
          await inner.insert(person).values({ name: 'Undone' })
          inner.rollback()
        }),
      )
      await tx.transaction(async (inner) => {
        await inner.insert(person).values({ name: 'Grace' })
        await inner.transaction((innermost) => innermost.insert(person).values({ name: 'Linus' }).execute())
      })
      return names(await tx.query.person.findMany())
    },
    { behavior: 'deferred' },
  )
  t.deepEqual(seen, ['Ada', 'Grace', 'Linus'])
  const error = new Error('no')
  const thrown = await t.throwsAsync(
    db.transaction(async (tx) => {
      await tx.delete(person)
      throw error
    }),
  )
  t.is(thrown, error)
  t.deepEqual(names(await db.select().from(person)), seen)
})

test('Drizzle: a transaction runs again when others were first, and nothing was committed', async (t) => {
  const db = await withTables('again')
  await db.insert(person).values({ name: 'Ada', age: 1 })
  let runs = 0
  await db.transaction(
    async (tx) => {
      runs++
      const before = await tx.select({ age: person.age }).from(person).get()
      if (runs === 1) await db.update(person).set({ age: 10 }) // behind the back of what was read
      await tx.update(person).set({ age: before!.age! + 1 })
    },
    { behavior: 'deferred' },
  )
  t.is(runs, 2)
  t.is((await db.select().from(person).get())!.age, 11)
})

test('Drizzle: a transaction that loses its leader runs again at the new one', async (t) => {
  const db = await withTables('failover')
  let runs = 0
  await db.transaction(async (tx) => {
    runs++
    await tx.insert(person).values({ name: 'Ada' })
    if (runs === 1) await db.$client.transfer()
    await tx.insert(person).values({ name: 'Grace' })
  })
  t.true(runs > 1)
  t.deepEqual(names(await db.select().from(person)), ['Ada', 'Grace'])
})

test('Drizzle: a transaction that loses its connection at a savepoint runs again', async (t) => {
  const sockets: Duplex[] = []
  const client = await open('savepoint', {
    dial: async (address, options) => {
      const socket = await dial(address, options)
      sockets.push(socket)
      return socket
    },
  })
  let runs = 0
  await drizzle(client).transaction(async (tx) => {
    if (++runs === 1) for (const socket of sockets) socket.destroy()
    await tx.transaction(async () => undefined)
  })
  t.is(runs, 2)
})

test('Drizzle: the client may be among the options, as for its own drivers', async (t) => {
  const client = await open('options')
  const db = drizzle({ client, schema })
  t.is(db.$client, client)
  for (const each of tables) await db.run(sql.raw(each))
  t.deepEqual(await db.query.person.findMany({ with: { pets: true } }), [])
  t.throws(() => drizzle({ client, shema: schema } as never), { code: 'BAD_OPTION', message: /did you mean schema/ })
  for (const wrong of [undefined, null, {}, { client: {} }])
    t.throws(() => drizzle(wrong as never), { code: 'BAD_OPTION', message: /needs a database/ })
})

test('Drizzle: errors are its own, with ours and its code as the cause', async (t) => {
  const db = await withTables('errors')
  await db.insert(person).values({ name: 'Ada' })
  const error = await t.throwsAsync(async () => db.insert(person).values({ name: 'Ada' }))
  t.regex(error.message, /^Failed query: insert into "person"/)
  t.is(await codeOf(db.insert(person).values({ name: 'Ada' })), 'SQLITE_CONSTRAINT_UNIQUE')
  t.is(await codeOf(db.all(sql`select * from nothing`)), 'SQLITE_ERROR')
  const twice = db.transaction(async (tx) => {
    await tx.insert(person).values({ name: 'Grace' })
    await tx.insert(person).values({ name: 'Ada' })
  })
  t.regex((await t.throwsAsync(twice)).message, /^Failed query/)
  t.is(await codeOf(twice), 'SQLITE_CONSTRAINT_UNIQUE')
  t.deepEqual(names(await db.select().from(person)), ['Ada'])
})

test('Drizzle: a batch is all or nothing, and typed', async (t) => {
  const db = await withTables('batch')
  const [inserted, returned, rows, one, first, all, raw] = await db.batch([
    db.insert(person).values({ name: 'Ada', born }),
    db.insert(person).values({ name: 'Grace', isAdmin: true }).returning(),
    db.select().from(person).orderBy(person.id),
    db.query.person.findFirst({ columns: { name: true }, orderBy: person.id }),
    db.get<{ n: number }>(sql`select count(*) as n from ${person}`),
    db.all<{ name: string }>(sql`select name from ${person} order by id`),
    db.values(sql`select 1, 2`),
  ])
  t.deepEqual(inserted, { changes: 1, lastInsertRowid: 1 })
  t.like(returned[0], { id: 2, name: 'Grace', isAdmin: true })
  t.deepEqual(
    rows.map((each) => [each.name, each.born]),
    [
      ['Ada', born],
      ['Grace', null],
    ],
  )
  t.deepEqual(one, { name: 'Ada' })
  t.deepEqual(first, { n: 2 })
  t.deepEqual(all, [{ name: 'Ada' }, { name: 'Grace' }])
  t.deepEqual(raw, [[1, 2]])
  const [updated] = await db.batch([db.update(person).set({ isAdmin: true })])
  t.deepEqual(updated, { changes: 2, lastInsertRowid: undefined })
  const writes = [
    db.run(sql`insert into ${pet} (owner) values (1), (2) returning id`),
    db.run(sql`create table other (id integer)`),
    db.run(sql`select 1`),
  ] as const
  const none = { lastInsertRowid: undefined }
  t.deepEqual(await db.batch(writes), [
    { changes: 2, ...none },
    { changes: 0, ...none },
    { changes: 0, ...none },
  ])
  t.deepEqual(await db.run(sql`select 1`), { changes: 0, ...none })
  const failing = db.batch([db.insert(person).values({ name: 'Linus' }), db.insert(person).values({ name: 'Ada' })])
  t.is(await codeOf(failing), 'SQLITE_CONSTRAINT_UNIQUE')
  t.is(await db.$count(person), 2)
  const awaited = [await db.select().from(person)] as unknown as Parameters<typeof db.batch>[0]
  await t.throwsAsync(db.batch(awaited), { code: 'BAD_PARAMETER', message: /item 1 .* neither awaited/ })
  const nobody = eq(person.name, undefined as unknown as string)
  t.deepEqual(await db.batch([db.select().from(person).where(nobody)]), [[]])
})

test('Drizzle: a boolean of SQLite stays what it is when a row is read and written back', async (t) => {
  const db = await database('booleans')
  const answer = sqliteTable('answer', { flag: numeric('flag'), yes: integer('yes', { mode: 'boolean' }) })
  await db.run(sql`create table answer (flag boolean, yes boolean)`)
  await db.run(sql`insert into answer values (1, 1)`)
  const [row] = await db.select().from(answer)
  const [[batched]] = await db.batch([db.select().from(answer)])
  t.deepEqual(
    [row, batched],
    [
      { flag: '1', yes: true },
      { flag: '1', yes: true },
    ],
  )
  await db.update(answer).set(row!)
  t.deepEqual(await db.all(sql`select flag, typeof(flag) as type from answer`), [{ flag: 1, type: 'integer' }])
})

test('Drizzle: a client that gives bigints gives its columns what they promise', async (t) => {
  const db = drizzle(await open('bigints', { integers: 'bigint' }))
  const big = sqliteTable('big', {
    id: integer('id').primaryKey(),
    at: integer('at', { mode: 'timestamp' }),
    n: numeric('n', { mode: 'bigint' }),
  })
  await db.run(sql`create table big (id integer primary key, at integer, n numeric)`)
  const rows = [
    { id: 1, at: new Date(5000), n: 2n ** 60n },
    { id: 2, at: null, n: 3n },
  ]
  await db.insert(big).values(rows)
  t.deepEqual(await db.select().from(big), rows)
  t.deepEqual((await db.batch([db.select().from(big)]))[0], rows)
  t.is(await db.$count(big), 2)
})

/** Keeps what it is given, until it is told that something has changed. */
class Kept extends Cache {
  readonly kept = new Map<string, unknown[]>()

  strategy(): 'all' {
    return 'all'
  }

  get(key: string): Promise<unknown[] | undefined> {
    return Promise.resolve(this.kept.get(key))
  }

  put(key: string, response: unknown[]): Promise<void> {
    this.kept.set(key, response)
    return Promise.resolve()
  }

  onMutate(): Promise<void> {
    this.kept.clear()
    return Promise.resolve()
  }
}

test('Drizzle: a cache has one answer for all rows and for the first, and can be emptied', async (t) => {
  const cache = new Kept()
  const db = drizzle(await open('cache'), { cache })
  await db.run(sql.raw(tables[0]!))
  await db.insert(person).values([{ name: 'Ada' }, { name: 'Grace' }])
  const query = db.select({ name: person.name }).from(person).orderBy(person.id)
  const all = [{ name: 'Ada' }, { name: 'Grace' }]
  t.deepEqual([await query, await query.get(), await query.all()], [all, all[0], all])
  await db.$cache.invalidate({ tables: person })
  t.is(cache.kept.size, 0)
  t.deepEqual([await query.get(), await query], [all[0], all])
  t.is(cache.kept.size, 1)
})

test('Drizzle: a batch is a call at once, with the values that it has then', async (t) => {
  const client = await open('batch-at-once')
  const db = drizzle(client)
  await db.run(sql.raw(tables[0]!))
  const picture = Buffer.of(1)
  const stored = db.batch([db.insert(person).values({ name: 'Ada', picture }).returning({ picture: person.picture })])
  picture[0] = 2
  await client.close()
  t.deepEqual(await stored, [[{ picture: Buffer.of(1) }]])
})

async function cachedAges(name: string, options: Parameters<typeof open>[1] = {}) {
  const cache = new Kept()
  const db = drizzle(await open(name, options), { cache })
  await db.run(sql.raw(tables[0]!))
  await db.insert(person).values({ name: 'Ada', age: 36 })
  const ageIn = async (on: Pick<typeof db, 'select'>): Promise<number> =>
    (await on.select({ age: person.age }).from(person))[0]!.age!
  return { cache, db, ageIn }
}

test('Drizzle: a transaction that runs again does not find its lost write in the cache', async (t) => {
  const network = lossyNetwork()
  const { db, ageIn } = await cachedAges('cache-again', { dial: network.dial })
  let runs = 0
  await db.transaction(async (tx) => {
    await tx.update(person).set({ age: (await ageIn(tx)) + 1 })
    await ageIn(tx)
    if (++runs === 1) network.cutAfter('fatal')
    await tx.run(sql`select 'fatal'`)
  })
  t.deepEqual([runs, await ageIn(db)], [2, 37])
})

test('Drizzle: a cache keeps nothing that was rolled back, nor what was read before a commit or a batch', async (t) => {
  const { db, ageIn } = await cachedAges('cache-ends')
  const undone = db.transaction(async (tx) => {
    await tx.update(person).set({ age: 1 })
    t.is(await ageIn(tx), 1)
    tx.rollback()
  })
  await t.throwsAsync(undone, { message: 'Rollback' })
  t.is(await ageIn(db), 36)
  await db.transaction(async (tx) => {
    await tx.transaction((inner) => inner.update(person).set({ age: 2 }))
    t.deepEqual([await ageIn(db), await ageIn(tx)], [36, 2])
  })
  t.is(await ageIn(db), 2)
  await db.batch([db.update(person).set({ age: 3 })])
  t.is(await ageIn(db), 3)
})

test('Drizzle: a cache that fails behind a commit is a warning, and no failure of the transaction', async (t) => {
  const { cache, db } = await cachedAges('cache-fails')
  const warned = once(process, 'warning')
  await db.transaction(async (tx) => {
    await tx.update(person).set({ age: 2 })
    cache.onMutate = () => Promise.reject(new Error('away'))
  })
  t.regex(String(await warned), /cache .* person.*: away/)
})

function migrationsFolder(steps: readonly string[]): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'dqlite-drizzle-'))
  mkdirSync(path.join(folder, 'meta'))
  const entries = steps.map((text, idx) => {
    const tag = `000${idx}_step`
    writeFileSync(path.join(folder, `${tag}.sql`), text)
    return { idx, version: '6', when: 1_700_000_000_000 + idx, tag, breakpoints: true }
  })
  writeFileSync(
    path.join(folder, 'meta', '_journal.json'),
    JSON.stringify({ version: '7', dialect: 'sqlite', entries }),
  )
  return folder
}

/** As drizzle-kit writes the rebuild of a table. */
const rebuild = [
  'PRAGMA foreign_keys=OFF;',
  'CREATE TABLE __new_person (id integer PRIMARY KEY NOT NULL, name text NOT NULL);',
  'INSERT INTO __new_person SELECT id, name FROM person;',
  'DROP TABLE person;',
  'ALTER TABLE __new_person RENAME TO person;',
  'PRAGMA foreign_keys=ON;',
].join('--> statement-breakpoint\n')

test('Drizzle: two migrators at once run each migration once, and a rebuilt table keeps its children', async (t) => {
  const before = migrationsFolder([tables.join('--> statement-breakpoint\n')])
  const after = migrationsFolder([tables.join('--> statement-breakpoint\n'), rebuild])
  t.teardown(() => {
    for (const folder of [before, after]) rmSync(folder, { recursive: true })
  })
  const [one, two] = [await database('migrations'), await database('migrations')]
  await Promise.all([migrate(one, { migrationsFolder: before }), migrate(two, { migrationsFolder: before })])
  await one.run(sql`insert into person (name) values ('Ada')`)
  await one.insert(pet).values({ owner: 1 })
  await Promise.all([migrate(one, { migrationsFolder: after }), migrate(two, { migrationsFolder: after })])
  await t.notThrowsAsync(
    one.transaction(() => migrate(two, { migrationsFolder: after })),
    'with nothing due, no writer is waited for',
  )
  t.deepEqual(await one.select().from(pet), [rex])
  t.deepEqual(await one.all(sql`select * from person`), [{ id: 1, name: 'Ada' }])
  t.deepEqual(await one.get(sql`select count(*) as n from __drizzle_migrations`), { n: 2 })
  t.is(await codeOf(one.insert(pet).values({ owner: 99 })), 'SQLITE_CONSTRAINT_FOREIGNKEY')
})

test('Drizzle: migrations that lose their leader run again at the new one', async (t) => {
  const rows = "INSERT INTO person (name) VALUES ('Ada'); INSERT INTO pet (owner) VALUES (1)"
  const folder = migrationsFolder([...tables, rows, rebuild])
  t.teardown(() => removeDirectory(folder))
  const client = await open('migrations-handover')
  const admin = await open('migrations-handover')
  let transferred: Promise<void> | undefined
  const logQuery = (query: string): void => {
    if (query === rows) transferred ??= admin.transfer()
  }
  await migrate(drizzle(client, { logger: { logQuery } }), { migrationsFolder: folder })
  await transferred
  t.deepEqual([...(await client.query('SELECT owner FROM pet'))], [{ owner: 1 }])
})

test('Drizzle: so do those whose connection breaks, although they rebuild a table', async (t) => {
  const rows = "INSERT INTO person (name) VALUES ('Ada'); INSERT INTO pet (owner) VALUES (1)"
  const folder = migrationsFolder([...tables, rows, rebuild])
  t.teardown(() => removeDirectory(folder))
  const sockets: Duplex[] = []
  const client = await open('migrations-broken', {
    dial: async (address, options) => {
      const socket = await dial(address, options)
      sockets.push(socket)
      return socket
    },
  })
  let runs = 0
  const logQuery = (query: string): void => {
    if (query === rows && runs++ === 0) for (const socket of sockets) socket.destroy()
  }
  await migrate(drizzle(client, { logger: { logQuery } }), { migrationsFolder: folder })
  t.deepEqual([runs, ...(await client.query('SELECT owner FROM pet'))], [2, { owner: 1 }])
})

test('Drizzle: migrations whose COMMIT has no answer are found done, with and without a rebuilt table', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  for (const more of [[], [rebuild]]) {
    const folder = migrationsFolder([...tables, "INSERT INTO person (name) VALUES ('Ada')", ...more])
    t.teardown(() => removeDirectory(folder))
    const client = await open(`migrations-unanswered-${more.length}`, { dial })
    cutAfter('COMMIT')
    await migrate(drizzle(client), { migrationsFolder: folder })
    t.deepEqual([...(await client.query('SELECT name FROM person'))], [{ name: 'Ada' }])
  }
})

test('Drizzle: a table that was rebuilt long ago does not matter to later migrations', async (t) => {
  const steps = [tables.join('--> statement-breakpoint\n'), rebuild, 'DELETE FROM person;']
  const [rebuilt, later] = [migrationsFolder(steps.slice(0, 2)), migrationsFolder(steps)]
  t.teardown(() => {
    for (const folder of [rebuilt, later]) rmSync(folder, { recursive: true })
  })
  const db = await database('history')
  await migrate(db, { migrationsFolder: rebuilt })
  await db.run(sql`insert into person (name) values ('Ada')`)
  await db.insert(pet).values({ owner: 1 })
  const stray = { id: 2, owner: 99, name: 'Stray' }
  const connection = new Connection(db.$client)
  connection.setForeignKeys(false)
  await connection.execute('INSERT INTO pet VALUES (?, ?, ?)', Object.values(stray))
  await migrate(db, { migrationsFolder: rebuilt })
  await migrate(db, { migrationsFolder: later })
  t.deepEqual(await db.select().from(pet), [stray])
})

test('Drizzle: migrations that orphan rows, or fail, leave everything as it was', async (t) => {
  const orphaning = migrationsFolder([rebuild.replace('FROM person', 'FROM person WHERE 0')])
  const failing = migrationsFolder([
    'CREATE TABLE half (n integer);--> statement-breakpoint\nINSERT INTO nothing VALUES (1)',
  ])
  t.teardown(() => {
    for (const folder of [orphaning, failing]) rmSync(folder, { recursive: true })
  })
  const db = await withTables('failing')
  await db.insert(person).values({ name: 'Ada' })
  await db.insert(pet).values({ owner: 1 })
  const error = await t.throwsAsync(migrate(db, { migrationsFolder: orphaning }))
  t.regex(error.message, /leave rows of pet without their parents in person/)
  t.is(await codeOf(migrate(db, { migrationsFolder: failing })), 'SQLITE_ERROR')
  t.deepEqual(await db.select().from(pet), [rex])
  t.deepEqual(names(await db.select().from(person)), ['Ada'])
  t.deepEqual(await db.all(sql`select name from sqlite_schema where name in ('half', '__drizzle_migrations')`), [])
  t.is(await codeOf(db.insert(pet).values({ owner: 99 })), 'SQLITE_CONSTRAINT_FOREIGNKEY')
})

test('Drizzle: a rebuilt table keeps its children however the migration spells off', async (t) => {
  const rows = "insert into person (name) values ('Ada'); insert into pet (owner) values (1);"
  const folder = migrationsFolder([...tables, rows, rebuild.replace('=OFF', ' = false')])
  t.teardown(() => removeDirectory(folder))
  const db = await database('spelled')
  await migrate(db, { migrationsFolder: folder })
  t.deepEqual(await db.select().from(pet), [rex])
})

test('a callback as for better-sqlite3, whose queries would never run, is refused', async (t) => {
  const db = await withTables('synchronous')
  const done = db.transaction((tx) => void tx.run(sql`DELETE FROM person`) as never)
  await t.throwsAsync(done, { code: 'BAD_PARAMETER', message: /async function/ })
})

test('foreign keys that would not stay off are refused, before a DROP TABLE counts on it', async (t) => {
  const db = await withTables('lone-pragma')
  await db.insert(person).values({ id: 1, name: 'Ada' })
  await db.insert(pet).values({ owner: 1 })
  t.is(await codeOf(db.run(sql`PRAGMA foreign_keys=OFF`)), 'SQLITE_ERROR')
  await db.run(sql`PRAGMA foreign_keys=ON`)
  await db.$client.exec('PRAGMA foreign_keys=OFF; DROP TABLE person')
  t.is((await db.select().from(pet)).length, 1)
})

test('Drizzle: an error that is without doubt once its transaction is undone is still one of its own', async (t) => {
  const db = await withTables('undoubted')
  const wrong = async (tx: Pick<Ours, 'run'>): Promise<unknown> => tx.run(sql`insert into pet values ('one', 1, 'Rex')`)
  for (const act of [() => db.transaction(wrong), () => db.transaction((tx) => tx.transaction(wrong))]) {
    const error = await t.throwsAsync(act, { message: /^Failed query/ })
    t.like(error.cause, { name: 'DqliteError', outcome: 'none' })
  }
})

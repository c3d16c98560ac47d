import anyTest from 'ava'
import { PrismaBetterSqlite3 } from '@prisma/adapter-better-sqlite3'
import type { SqlDriverAdapterFactory } from '@prisma/driver-adapter-utils'
import { createHash } from 'node:crypto'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { migrate, PrismaDqlite, type PrismaDqliteOptions } from '../../lib/adapters/prisma.js'
import type { Client } from '../../lib/client/client.js'
import { generatePrismaProject } from '../support/prisma-project.js'
import { expect, lossyNetwork, withCluster, type Expectation } from './setup.js'

const test = anyTest.serial
const open = withCluster(anyTest, 3)

/** The real types are generated when these tests have been compiled. */
type Fields = Record<string, unknown>
type Model = Record<
  'create' | 'createMany' | 'update' | 'updateMany' | 'upsert' | 'delete' | 'findUnique' | 'aggregate',
  (query: object) => Promise<Fields>
> & {
  findMany(query?: object): Promise<Fields[]>
  count(query?: object): Promise<number>
}
interface Prisma extends Record<'person' | 'pet' | 'visit' | 'sample', Model> {
  $transaction(work: Promise<unknown>[] | ((tx: Prisma) => Promise<unknown>), options?: object): Promise<unknown>
  $queryRawUnsafe(sql: string, ...values: unknown[]): Promise<Fields[]>
  $executeRawUnsafe(sql: string, ...values: unknown[]): Promise<number>
  $disconnect(): Promise<void>
}
type Failure = Error & { code?: string; meta?: Fields }

const project = mkdtempSync(path.join(tmpdir(), 'dqlite-prisma-'))
anyTest.after.always(() => rmSync(project, { recursive: true }))
const { PrismaClient } = createRequire(import.meta.url)(generatePrismaProject(project)) as {
  PrismaClient: new (options: { adapter: SqlDriverAdapterFactory }) => Prisma
}
/** They are as Prisma has generated them; the second rebuilds the table of persons. */
const migrationsFolder = path.join(project, 'prisma/migrations')
const [first, second] = ['1_first', '2_age'].map((name) =>
  readFileSync(path.join(migrationsFolder, name, 'migration.sql'), 'utf8'),
) as [string, string]

function folderWith(migrations: Record<string, string>): { migrationsFolder: string } {
  const folder = mkdtempSync(path.join(project, 'migrations-'))
  for (const [name, sql] of Object.entries(migrations)) {
    mkdirSync(path.join(folder, name))
    writeFileSync(path.join(folder, name, 'migration.sql'), sql)
  }
  return { migrationsFolder: folder }
}

async function prismaOn(database: Client, options?: PrismaDqliteOptions): Promise<Prisma> {
  await migrate(database, { migrationsFolder })
  return new PrismaClient({ adapter: new PrismaDqlite(database, options) })
}

class MigratedSqlite extends PrismaBetterSqlite3 {
  override async connect(): ReturnType<PrismaBetterSqlite3['connect']> {
    const adapter = await super.connect()
    await adapter.executeScript(first + second)
    return adapter
  }
}

const add = (prisma: Prisma, name: string): Promise<Fields> => prisma.person.create({ data: { name } })
const addWithPet = (prisma: Prisma, name: string): Promise<Fields> =>
  prisma.person.create({ data: { name, pets: { create: { name: 'Rex' } } }, include: { pets: true } })
const names = async (prisma: Prisma): Promise<unknown[]> =>
  (await prisma.person.findMany({ orderBy: { id: 'asc' } })).map(({ name }) => name)
const failureOf = (call: Promise<unknown>): Promise<Failure> =>
  call.then(
    () => new Error('it has not failed'),
    (error: Failure) => error,
  )

const at = new Date('2024-05-06T07:08:09.500Z')
const sample = {
  wide: 2n ** 63n - 1n,
  float: 0.1,
  flag: true,
  at,
  bytes: Uint8Array.of(0, 255),
  json: { a: [1, null] },
  mood: 'wild',
}

const expectations: Expectation<Prisma>[] = [
  [
    'Prisma: values of each type come back, are found, and are stored as by its own adapter',
    async (prisma) => {
      await prisma.sample.create({ data: { ...sample, price: '19.99' } })
      const empty = await prisma.sample.create({ data: {} })
      const where = { ...sample, json: { equals: sample.json }, price: '19.99' }
      const [{ price, ...found }] = (await prisma.sample.findMany({ where })) as [Fields]
      const [row] = await prisma.$queryRawUnsafe(
        `SELECT concat_ws(' ', wide, price, flag, at, quote(bytes), json) AS stored FROM Sample`,
      )
      return [found, String(price), new Set(Object.values(empty)), row!.stored]
    },
    [
      { id: 1, ...sample },
      '19.99',
      new Set([2, null]),
      `9223372036854775807 19.99 1 2024-05-06T07:08:09.500+00:00 X'00FF' {"a":[1,null]}`,
    ],
  ],
  [
    'Prisma: a whole Decimal is not divided as an integer',
    async (prisma) => {
      await prisma.sample.create({ data: { price: 7 } })
      return String((await prisma.sample.update({ where: { id: 1 }, data: { price: { divide: 2 } } })).price)
    },
    '3.5',
  ],
  [
    'Prisma: relations are written, read and deleted together',
    async (prisma) => {
      const ada = await addWithPet(prisma, 'Ada')
      await prisma.person.delete({ where: { name: 'Ada' } })
      return [ada, await prisma.pet.count()]
    },
    [{ id: 1, name: 'Ada', age: 30, pets: [{ id: 1, name: 'Rex', ownerId: 1 }] }, 0],
  ],
  [
    'Prisma: many rows at once, upserts, sums and pages',
    async ({ person }) => [
      await person.createMany({ data: Array.from({ length: 2000 }, (_, age) => ({ name: `n${age}`, age })) }),
      await person.updateMany({ where: { age: { gte: 2 } }, data: { age: 0 } }),
      await person.upsert({ where: { name: 'n1' }, create: { name: 'n1' }, update: { age: { increment: 999 } } }),
      await person.aggregate({ _avg: { age: true }, _count: true }),
      await person.findMany({ cursor: { id: 10 }, skip: 1, take: 1, select: { id: true } }),
    ],
    [
      { count: 2000 },
      { count: 1998 },
      { id: 2, name: 'n1', age: 1000 },
      { _avg: { age: 0.5 }, _count: 2000 },
      [{ id: 11 }],
    ],
  ],
  [
    'Prisma: a transaction is all or nothing, and a nested one is undone alone',
    async (prisma) => {
      const { code } = await failureOf(prisma.$transaction([add(prisma, 'twice'), add(prisma, 'twice')]))
      await prisma.$transaction(async (tx) => {
        await add(tx, 'outer')
        await failureOf(tx.$transaction((inner) => add(inner, 'undone').then(() => add(inner, 'outer'))))
        await tx.$transaction((inner) => add(inner, 'inner'))
      })
      return [code, await names(prisma)]
    },
    ['P2002', ['outer', 'inner']],
  ],
  [
    'Prisma: what SQLite refuses has its codes',
    async (prisma, t) => {
      await addWithPet(prisma, 'Ada')
      await prisma.visit.create({ data: { petId: 1 } })
      const after = (sql: string, call: Promise<unknown>) => failureOf(prisma.$executeRawUnsafe(sql).then(() => call))
      const failures = [
        await failureOf(prisma.pet.create({ data: { name: 'Rex', ownerId: 1 } })),
        await failureOf(prisma.pet.create({ data: { name: 'Rex', ownerId: 2 } })),
        await failureOf(prisma.pet.delete({ where: { id: 1 } })),
        await after('ALTER TABLE Sample ADD more NOT NULL', prisma.sample.create({ data: {} })),
        await after('ALTER TABLE Sample DROP mood', prisma.sample.findMany()),
        await after('DROP TABLE Sample', prisma.sample.findMany()),
        await failureOf(prisma.$queryRawUnsafe('SELEC 1')),
      ]
      t.regex(failures[0]!.message, /fields: \(`ownerId`, `name`\)/)
      return failures.map(({ code }) => code)
    },
    ['P2002', 'P2003', 'P2003', 'P2011', 'P2022', 'P2021', 'P2010'],
  ],
  [
    'Prisma: raw statements take values, give rows and count changes',
    async (prisma) => [
      await prisma.$executeRawUnsafe(
        'INSERT INTO Sample (wide, float, flag, bytes, mood) VALUES (?, ?, ?, ?, ?)',
        sample.wide,
        0.5,
        true,
        sample.bytes,
        'calm',
      ),
      await prisma.$queryRawUnsafe('SELECT id, wide, float, flag, bytes, mood, at FROM Sample'),
      await prisma.$executeRawUnsafe('SELECT 1'),
      await prisma.$executeRawUnsafe('DELETE FROM Sample RETURNING id'),
      await prisma.$queryRawUnsafe('DELETE FROM Sample'),
    ],
    [1, [{ id: 1, wide: sample.wide, float: 0.5, flag: true, bytes: sample.bytes, mood: 'calm', at: null }], 0, 1, []],
  ],
]
expect(anyTest, expectations, {
  ours: async (name) => prismaOn(await open(name)),
  sqlite: () => new PrismaClient({ adapter: new MigratedSqlite({ url: ':memory:' }) }),
})

test('Prisma: dates may be milliseconds, as Prisma 6 has written them; a raw query gives what is stored', async (t) => {
  const prisma = await prismaOn(await open('milliseconds'), { timestampFormat: 'unixepoch-ms' })
  await prisma.sample.create({ data: { at } })
  t.deepEqual(await prisma.sample.findMany({ where: { at }, select: { at: true } }), [{ at }])
  t.deepEqual(await prisma.$queryRawUnsafe('SELECT at, count(*) AS n FROM Sample'), [{ at: at.getTime(), n: 1 }])
})

/** Prisma's own limits are seconds, which a busy machine may need. */
const patient = { maxWait: 60_000, timeout: 60_000 }

test('Prisma: transactions at once lose no update, and a query beside one sees nothing of it', async (t) => {
  const prisma = await prismaOn(await open('together'))
  await prisma.$transaction(async (tx) => {
    await add(tx, 'Ada')
    t.is(await prisma.person.count(), 0)
  }, patient)
  const where = { id: 1 }
  const birthday = async (tx: Prisma) =>
    tx.person.update({ where, data: { age: Number((await tx.person.findUnique({ where })).age) + 1 } })
  await Promise.all(Array.from({ length: 10 }, () => prisma.$transaction(birthday, patient)))
  t.like(await prisma.person.findUnique({ where }), { age: 40 })
})

test('Prisma: a transaction that loses its leader says that nothing was done; the next call finds the new one', async (t) => {
  const client = await open('failover')
  const prisma = await prismaOn(client)
  const { code, meta } = await failureOf(
    prisma.$transaction(async (tx) => {
      await add(tx, 'Ada')
      await client.transfer()
      await add(tx, 'Grace')
    }, patient),
  )
  t.true(['NOT_LEADER', 'LEADERSHIP_LOST', 'CONNECTION_LOST'].includes(code!), code)
  t.like(meta, { outcome: 'none', retryable: true })
  t.deepEqual(await names(prisma), [])
})

test('Prisma: a write whose answer is lost has an unknown outcome, and is done once', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const prisma = await prismaOn(await open('unknown', { dial }))
  const calls = [
    ['INSERT', () => add(prisma, 'alone')],
    ['COMMIT', () => addWithPet(prisma, 'nested')],
    ['COMMIT', () => prisma.$transaction([add(prisma, 'list'), prisma.person.count()], patient)],
    ['COMMIT', () => prisma.$transaction((tx) => add(tx, 'callback'), patient)],
  ] as const
  for (const [text, call] of calls) {
    cutAfter(text)
    t.like(await failureOf(call()), { code: 'CONNECTION_LOST', meta: { outcome: 'unknown', retryable: false } })
  }
  t.deepEqual(await names(prisma), ['alone', 'nested', 'list', 'callback'])
})

test('Prisma: a transaction that fails while a nested one runs is not committed by the end of that', async (t) => {
  const prisma = await prismaOn(await open('overtaken'))
  const nested = (tx: Prisma, name: string) => tx.$transaction((inner) => add(inner, name))
  for (const beside of [(tx: Prisma) => nested(tx, 'second'), (tx: Prisma) => add(tx, 'outer')]) {
    const failing = async (tx: Prisma) => add(tx, 'outer').then(() => Promise.all([nested(tx, 'first'), beside(tx)]))
    await failureOf(prisma.$transaction(failing, patient))
    t.deepEqual(await prisma.$transaction(names, patient), [])
  }
})

test('Prisma: nothing is committed when a savepoint could not be ended, though nobody has waited for that', async (t) => {
  const client = await open('unended')
  const tx = await (await new PrismaDqlite(client).connect()).startTransaction()
  await tx.executeRaw({ sql: 'CREATE TABLE undone (a)', args: [], argTypes: [] })
  await tx.rollbackToSavepoint!('none')
  await t.throwsAsync(tx.commit(), { message: /no such savepoint/ })
  await t.notThrowsAsync(client.exec('CREATE TABLE undone (a)'))
})

test('Prisma: a statement that comes after the end of its transaction is not done without it', async (t) => {
  const adapter = await new PrismaDqlite(await open('late')).connect()
  for (const end of ['commit', 'rollback'] as const) {
    const tx = await adapter.startTransaction()
    await tx[end]()
    await t.throwsAsync(tx.executeRaw({ sql: 'CREATE TABLE late (a)', args: [], argTypes: [] }), { code: 'CLOSED' })
  }
})

test('Prisma: what would not last until the next statement is refused; the database outlasts the client', async (t) => {
  const client = await open('forgotten')
  const prisma = await prismaOn(client)
  t.regex((await failureOf(prisma.$executeRawUnsafe('PRAGMA foreign_keys = OFF'))).message, /would be on again/)
  t.regex((await failureOf(prisma.$executeRawUnsafe('BEGIN'))).message, /transaction/)
  await prisma.$disconnect()
  await t.notThrowsAsync(client.query('SELECT 1'))
})

test('Prisma: two migrators at once run each migration once, and a rebuilt table keeps its children', async (t) => {
  const [one, other] = [await open('migrators'), await open('migrators')]
  t.deepEqual(await migrate(one, folderWith({ '1_first': first })), ['1_first'])
  await one.exec("INSERT INTO Person VALUES (1, 'Ada'); INSERT INTO Pet VALUES (1, 'Rex', 1)")
  const all = {
    '1_first': first,
    '2_age': second,
    '3_empty': '-- This is an empty migration.',
    '4_older': 'UPDATE Person SET age = age + 1',
  }
  const folder = folderWith(all)
  const ran = await Promise.all([migrate(one, folder), migrate(other, folder)])
  t.deepEqual(ran.flat().sort(), ['2_age', '3_empty', '4_older'])
  t.deepEqual([...(await one.query('SELECT age, Pet.name FROM Person, Pet'))], [{ age: 31, name: 'Rex' }])
  t.deepEqual(
    [
      ...(await one.query('SELECT migration_name, checksum FROM _prisma_migrations ORDER BY 1', [], {
        rowMode: 'array',
      })),
    ],
    Object.entries(all).map(([name, sql]) => [name, createHash('sha256').update(sql).digest('hex')]),
  )
})

test('Prisma: a migration that fails is named and leaves nothing; one that loses its connection runs again', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const client = await open('failing', { dial })
  const half = migrate(client, folderWith({ a: first, b: 'CREATE TABLE half (a); nonsense' }))
  t.like(await t.throwsAsync(half, { message: /^migration b: .*nonsense/ }), { outcome: 'none' })
  const orphan = "PRAGMA foreign_keys=OFF; INSERT INTO Pet VALUES (1, 'Rex', 7)"
  await t.throwsAsync(migrate(client, folderWith({ a: first, b: orphan })), { message: /Pet without their parents/ })
  const forgotten = "PRAGMA defer_foreign_keys=ON; INSERT INTO Pet VALUES (1, 'Rex', 7); PRAGMA defer_foreign_keys=OFF"
  await t.throwsAsync(migrate(client, folderWith({ a: first, b: forgotten })), { message: /Pet without their parents/ })
  cutAfter('half')
  t.deepEqual(await migrate(client, folderWith({ a: first, b: 'CREATE TABLE half (a)' })), ['b'])
  cutAfter('COMMIT')
  t.deepEqual(await migrate(client, folderWith({ c: 'INSERT INTO half VALUES (1)' })), ['c'])
  t.is((await client.query('SELECT * FROM half')).length, 1)
})

test('Prisma: where nothing is to migrate, nobody is waited for', async (t) => {
  const client = await open('nothing')
  await migrate(client, { migrationsFolder })
  t.deepEqual(await client.transaction(() => migrate(client, { migrationsFolder })), [])
})

test('Prisma: a query that cannot be split takes as many values as SQLite does', async (t) => {
  const prisma = await prismaOn(await open('many'))
  const notIn = Array.from({ length: 30_000 }, (_, i) => i)
  t.deepEqual(await prisma.person.findMany({ where: { id: { notIn } } }), [])
})

test('Prisma: nothing is migrated behind what its own command has left half done', async (t) => {
  const client = await open('half')
  const folder = folderWith({ a: 'CREATE TABLE IF NOT EXISTS a (a)' })
  await migrate(client, folder)
  await client.exec('UPDATE _prisma_migrations SET finished_at = NULL')
  await t.throwsAsync(migrate(client, folder), { message: /a was begun and not finished/ })
  await client.exec('UPDATE _prisma_migrations SET rolled_back_at = 1')
  t.deepEqual(await migrate(client, folder), ['a'])
})

test('Prisma: wrong options are refused by name', async (t) => {
  const client = await open('options')
  const code = 'BAD_OPTION'
  t.throws(() => new PrismaDqlite({ url: 'file:a' } as never), { code, message: /needs a database/ })
  t.throws(() => new PrismaDqlite(client, { timestampFormat: 'ms' as never }), { code, message: /timestampFormat/ })
  await t.throwsAsync(migrate(client, { migrationsFolder: '/nowhere' }), { code, message: /migrationsFolder.*nowhere/ })
})

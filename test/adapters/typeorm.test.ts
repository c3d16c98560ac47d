import anyTest from 'ava'
import * as fc from 'fast-check'
import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import {
  DataSource,
  EntitySchema,
  MoreThan,
  QueryFailedError,
  TableColumn,
  type EntityManager,
  type QueryRunner,
} from 'typeorm'
import { DqliteDataSource, type DqliteDataSourceOptions } from '../../lib/adapters/typeorm.js'
import type { Client } from '../../lib/client/client.js'
import { isKept } from '../support/garbage.js'
import { tellingWhy } from '../support/properties.js'
import { expect, lossyNetwork, withCluster, type Expectation } from './setup.js'

const test = anyTest.serial
const open = withCluster(anyTest, 3)

interface Person {
  id: number
  name: string
  age: number
  pets?: Pet[]
}
interface Pet {
  id: number
  name: string
  owner?: Person
}
const id = { type: Number, primary: true, generated: true } as const
const person = new EntitySchema<Person>({
  name: 'person',
  columns: { id, name: { type: String, unique: true }, age: { type: Number, default: 30 } },
  relations: { pets: { type: 'one-to-many', target: 'pet', inverseSide: 'owner', cascade: true } },
})
const pet = new EntitySchema<Pet>({
  name: 'pet',
  columns: { id, name: { type: String } },
  relations: { owner: { type: 'many-to-one', target: 'person', onDelete: 'CASCADE' } },
})
const values = {
  at: new Date('2024-05-06T07:08:09.500Z'),
  day: '2024-05-06',
  bytes: Buffer.of(0, 255),
  json: { a: [1] },
}
const sample = new EntitySchema<typeof values & { id: number; flag: boolean; made: Date }>({
  name: 'sample',
  columns: {
    id,
    at: { type: Date },
    day: { type: 'date' },
    bytes: { type: 'blob' },
    json: { type: 'simple-json' },
    flag: { type: Boolean, default: true },
    made: { type: Date, createDate: true },
  },
})
const offset = { from: (stored: number) => stored + 1000, to: (shown?: number) => shown && shown - 1000 }
const ticket = new EntitySchema<{ id: number }>({ name: 'ticket', columns: { id: { ...id, transformer: offset } } })
const note = new EntitySchema<{ id: string; name: string; body: object }>({
  name: 'note',
  columns: {
    id: { type: String, primary: true, generated: 'uuid' },
    name: { type: String, unique: true },
    body: { type: 'jsonb', default: {} },
  },
})
const schema = { entities: [person, pet, sample, ticket, note], synchronize: true }

const sourceOn = (database: Client, more: Partial<DqliteDataSourceOptions> = {}): Promise<DataSource> =>
  new DqliteDataSource({ database, ...schema, ...more }).initialize()
const add = (manager: EntityManager, name: string) => manager.insert(person, { name })
const addWithPet = (manager: EntityManager, name: string) => manager.save(person, { name, pets: [{ name: 'Rex' }] })
const names = async (manager: EntityManager): Promise<string[]> =>
  (await manager.find(person, { order: { id: 'ASC' } })).map(({ name }) => name)
const failed = { instanceOf: QueryFailedError }

const expectations: Expectation<DataSource>[] = [
  [
    'TypeORM: values of each type come back, are found, and are stored as by its own driver',
    async ({ manager }, t) => {
      const saved = await manager.save(sample, { ...values })
      t.deepEqual(await manager.findOneBy(sample, { at: values.at, flag: true }), saved)
      return [saved.made instanceof Date, [...(await manager.query<object[]>('SELECT at, day, flag FROM sample'))]]
    },
    [true, [{ at: '2024-05-06 07:08:09.500', day: '2024-05-06', flag: 1 }]],
  ],
  [
    'TypeORM: an entity that was saved is as one that is found: with JSONB, a transformed id, a column in capitals',
    async ({ manager }) => {
      await manager.query('ALTER TABLE ticket RENAME id TO ID')
      return [(await manager.save(note, { name: 'a', body: { a: 1 } })).body, await manager.save(ticket, {})]
    },
    [{ a: 1 }, { id: 1001 }],
  ],
  [
    'TypeORM: preload sees what its transaction has written',
    ({ manager }) => manager.transaction((tx) => add(tx, 'Ada').then(() => tx.preload(person, { id: 1, age: 31 }))),
    { id: 1, name: 'Ada', age: 31 },
  ],
  [
    'TypeORM: a statement that meets the COMMIT of another call on its runner comes after it',
    async (source) => {
      const { manager } = source.createQueryRunner()
      await manager.query('BEGIN')
      await add(manager, 'Ada')
      await Promise.all([manager.query('COMMIT'), setImmediate().then(() => add(manager, 'Grace'))])
      return names(source.manager)
    },
    ['Ada', 'Grace'],
  ],
  [
    'TypeORM: relations are written, read and deleted together',
    async ({ manager }) => {
      await addWithPet(manager, 'Ada')
      const found = await manager.find(person, { relations: { pets: true }, take: 5 })
      return [found, (await manager.delete(person, 1)).affected, await manager.count(pet)]
    },
    [[{ id: 1, name: 'Ada', age: 30, pets: [{ id: 1, name: 'Rex' }] }], 1, 0],
  ],
  [
    'TypeORM: each of many inserted entities gets its own id, and updates are counted',
    async ({ manager }, t) => {
      const many = Array.from({ length: 500 }, (_, i) => ({ name: `n${500 - i}` }))
      await manager.insert(person, many)
      t.deepEqual(await manager.find(person, { order: { id: 'ASC' } }), many)
      return (await manager.increment(person, { id: MoreThan(100) }, 'age', 1)).affected
    },
    400,
  ],
  [
    'TypeORM: a transaction is all or nothing, and a nested one is undone alone',
    async ({ manager }, t) => {
      const twice = (tx: EntityManager) => add(tx, 'twice').then(() => add(tx, 'twice'))
      await t.throwsAsync(manager.transaction(twice), { ...failed, code: 'SQLITE_CONSTRAINT_UNIQUE' })
      await manager.transaction('SERIALIZABLE', async (tx) => {
        await add(tx, 'outer')
        await t.throwsAsync(tx.transaction(twice))
        await tx.transaction((inner) => add(inner, 'inner'))
      })
      return names(manager)
    },
    ['outer', 'inner'],
  ],
  [
    'TypeORM: a callback may commit and begin again, as migrations do, and nest by hand',
    async ({ manager }) => {
      await manager.transaction(async (tx) => {
        const runner = tx.queryRunner!
        await add(tx, 'first')
        await runner.commitTransaction()
        await runner.startTransaction()
        await tx.transaction(async () => {
          await runner.startTransaction()
          await add(tx, 'undone')
          await runner.rollbackTransaction()
          await add(tx, 'second')
        })
      })
      return names(manager)
    },
    ['first', 'second'],
  ],
  [
    'TypeORM: it finds the schema that it has made, makes it so again with all rows, and drops it',
    async (source) => {
      const { upQueries } = await source.driver.createSchemaBuilder().log()
      await addWithPet(source.manager, 'Ada')
      await source.query('ALTER TABLE person DROP age')
      await source.synchronize()
      const pets = await source.manager.countBy(pet, { owner: { age: 30 } })
      await source.synchronize(true)
      return [upQueries, pets, await source.manager.count(pet)]
    },
    [[], 1, 0],
  ],
]
expect(anyTest, expectations, {
  ours: async (name) => sourceOn(await open(name)),
  sqlite: () => new DataSource({ type: 'better-sqlite3', database: ':memory:', ...schema }).initialize(),
})

test("TypeORM: after an upsert, or where rows are ignored, no entity has another one's id", async (t) => {
  const { manager } = await sourceOn(await open('upsert'))
  await manager.insert(person, [{ name: 'Ada' }, { name: 'Grace' }])
  const { identifiers } = await manager.upsert(
    person,
    [
      { name: 'new', age: 1 },
      { name: 'Ada', age: 2 },
    ],
    ['name'],
  )
  t.deepEqual(identifiers, [{ id: 3 }, { id: 1 }])
  const some = [{ name: 'Grace' }, { name: 'newer' }]
  await manager.createQueryBuilder().insert().into(person).values(some).orIgnore().execute()
  t.deepEqual(some, [{ name: 'Grace' }, { name: 'newer' }])
  t.deepEqual(await names(manager), ['Ada', 'Grace', 'new', 'newer'])
  const saved = await manager.save(note, { name: 'a' })
  t.deepEqual((await manager.upsert(note, { name: 'a', body: [] }, ['name'])).identifiers, [{ id: saved.id }])
})

test('TypeORM: entities get their ids though a library has replaced createQueryBuilder', async (t) => {
  const source = await sourceOn(await open('replaced'))
  // As typeorm-transactional does.
  source.createQueryBuilder = (...given: unknown[]) =>
    DataSource.prototype.createQueryBuilder.apply(source, given as []) as never
  const saved = await addWithPet(source.manager, 'Ada')
  await source.manager.save(person, Object.assign(saved, { name: 'Grace' }))
  t.deepEqual(await names(source.manager), ['Grace'])
  t.deepEqual([...(await source.query<object[]>('SELECT ownerId FROM pet'))], [{ ownerId: 1 }])
  const { identifiers } = await source
    .getRepository(person)
    .createQueryBuilder()
    .insert()
    .values({ name: 'new' })
    .execute()
  t.deepEqual(identifiers, [{ id: 2 }])
})

test('TypeORM: a job that begins its next run within its transaction does not keep all its runners', async (t) => {
  const source = await sourceOn(await open('chain'))
  let first: WeakRef<object> | undefined
  const { promise: keepsFirst, resolve, reject } = Promise.withResolvers<boolean>()
  const run = (runsLeft: number): void => {
    const ended: Promise<void> = source.transaction(({ queryRunner }) => {
      first ??= new WeakRef(queryRunner!)
      // Nothing of this run is left to the next but its async context.
      ended.then(() => (runsLeft === 0 ? resolve(isKept(first!)) : run(runsLeft - 1)), reject)
      return Promise.resolve()
    })
  }
  run(3)
  t.false(await keepsFirst)
})

test('TypeORM: transactions at once lose no update, and a query beside one sees nothing of it', async (t) => {
  const { manager } = await sourceOn(await open('together'))
  await manager.transaction(async (tx) => {
    await add(tx, 'Ada')
    t.is(await manager.count(person), 0)
  })
  const birthday = async (tx: EntityManager) =>
    tx.update(person, 1, { age: (await tx.findOneByOrFail(person, { id: 1 })).age + 1 })
  await Promise.all(Array.from({ length: 10 }, () => manager.transaction('READ COMMITTED', birthday)))
  t.is(await manager.sum(person, 'age'), 40)
})

test('TypeORM: what follows its PRAGMA for an isolation level is not dropped with it', async (t) => {
  const { manager } = await sourceOn(await open('isolation'))
  await t.throwsAsync(manager.query('PRAGMA read_uncommitted = false; DELETE FROM person'), failed)
})

test('TypeORM: a transaction that loses its leader says that nothing was done; the next call finds the new one', async (t) => {
  const client = await open('failover')
  const { manager } = await sourceOn(client)
  const lost = manager.transaction(async (tx) => {
    await add(tx, 'Ada')
    await client.transfer()
    await add(tx, 'Grace')
  })
  t.like(await t.throwsAsync(lost, failed), { driverError: { outcome: 'none', retryable: true } })
  t.deepEqual(await names(manager), [])
})

test('TypeORM: a write whose answer is lost has an unknown outcome, and is done once', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const { manager } = await sourceOn(await open('unknown', { dial }))
  for (const [text, write] of [
    ['INSERT', add],
    ['COMMIT', addWithPet],
  ] as const) {
    cutAfter(text)
    t.like(await t.throwsAsync(write(manager, text.toLowerCase()), failed), { driverError: { outcome: 'unknown' } })
  }
  t.deepEqual(await names(manager), ['insert', 'commit'])
})

test('TypeORM: an entity that is saved again behind a lost transaction does not overwrite the row that has got its id', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const { manager } = await sourceOn(await open('lost-ids', { dial }))
  const saveAgain = async (name: string, write: (tx: EntityManager, one: Partial<Person>) => Promise<unknown>) => {
    const one = { name, pets: [{ name: `of ${name}` }] } as Partial<Person>
    const work = () =>
      manager.transaction(async (tx) => {
        await write(tx, one)
        await tx.query("SELECT 'fatal'")
      })
    cutAfter('fatal')
    t.like(await t.throwsAsync(work(), failed), { driverError: { outcome: 'none', retryable: true } })
    await addWithPet(manager, `before ${name}`)
    await work()
  }
  await saveAgain('saved', (tx, one) => tx.transaction((inner) => inner.save(person, one)))
  await saveAgain('inserted', (tx, one) => tx.insert(person, one))
  t.deepEqual(await names(manager), ['before saved', 'saved', 'before inserted', 'inserted'])
  const pets = await manager.find(pet, { relations: { owner: true }, order: { id: 'ASC' } })
  t.deepEqual(
    pets.map(({ name, owner }) => `${name}: ${owner!.name}`),
    ['Rex: before saved', 'of saved: saved', 'Rex: before inserted'],
  )
})

test('TypeORM: nor does one with another kind of id keep it, which comes only behind the rollback', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const row = new EntitySchema<{ id?: number }>({ name: 'row', columns: { id: { ...id, generated: 'rowid' } } })
  const source = await sourceOn(await open('late-ids', { dial }), { entities: [row] })
  const steps = new EventEmitter()
  source.subscribers.push({
    afterQuery: async ({ query }) => {
      if (!query.startsWith('INSERT')) return
      steps.emit('inserted')
      await once(steps, 'undone')
    },
  })
  const one: { id?: number } = {}
  let saving: Promise<unknown> | undefined
  const lost = source.transaction(async (tx) => {
    saving = tx.save(row, one)
    await once(steps, 'inserted')
    cutAfter('fatal')
    await tx.query("SELECT 'fatal'")
  })
  t.like(await t.throwsAsync(lost, failed), { driverError: { retryable: true } })
  steps.emit('undone')
  await saving
  t.is(one.id, undefined)
})

test('TypeORM: an entity keeps an id that it was given, or that is committed, or may be', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const runner = (await sourceOn(await open('kept-ids', { dial }))).createQueryRunner()
  const people: Partial<Person>[] = [{ name: 'committed' }, { name: 'in doubt' }, { name: 'given', id: 7 }]
  await runner.manager.save(person, people[0]!)
  cutAfter('COMMIT')
  await t.throwsAsync(runner.manager.save(person, people[1]!))
  const lost = runner.manager.transaction(async (tx) => {
    await tx.save(person, people[2]!)
    cutAfter('fatal')
    await tx.query("SELECT 'fatal'")
  })
  await t.throwsAsync(lost)
  t.deepEqual(
    people.map(({ id }) => id),
    [1, 2, 7],
  )
})

test('TypeORM: subscribers do not hear of a rollback where the COMMIT may have happened', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const source = await sourceOn(await open('in-doubt', { dial }))
  const heard: string[] = []
  source.subscribers.push({
    afterTransactionCommit: () => void heard.push('commit'),
    beforeTransactionRollback: () => void heard.push('before rollback'),
    afterTransactionRollback: () => void heard.push('rollback'),
  })
  const { manager } = source.createQueryRunner()
  for (const write of [() => addWithPet(manager, 'Ada'), () => manager.transaction((tx) => add(tx, 'Grace'))]) {
    cutAfter('COMMIT')
    t.like(await t.throwsAsync(write(), failed), { driverError: { outcome: 'unknown' } })
  }
  t.deepEqual([heard, await names(manager)], [[], ['Ada', 'Grace']])
  await t.throwsAsync(addWithPet(manager, 'Ada'), failed)
  await addWithPet(manager, 'Barbara')
  t.deepEqual(heard, ['before rollback', 'rollback', 'commit'])
})

test('TypeORM: statements that are under way when their transaction is rolled back are not done without it', async (t) => {
  const { manager } = await sourceOn(await open('late'))
  const late: Promise<unknown>[] = []
  const undone = manager.transaction(async (tx) => {
    let turn = Promise.resolve()
    for (let i = 0; i < 100; i++) {
      turn = turn.then(() => undefined)
      late.push(turn.then(() => add(tx, `n${i}`)).catch(String))
    }
    throw new Error('no')
  })
  await t.throwsAsync(undone, { message: 'no' })
  await Promise.all(late)
  t.deepEqual(await names(manager), [])
})

test('TypeORM: nor are those that come later, with the transaction around theirs or on a runner that outlasts it', async (t) => {
  const source = await sourceOn(await open('later'))
  async function failAndGoOn(around: EntityManager): Promise<void> {
    const undone = Promise.withResolvers<void>()
    let later!: Promise<unknown>
    const leavesRunning = async (tx: EntityManager) => {
      await add(tx, 'debit')
      later = undone.promise.then(() => add(tx, 'credit'))
      throw new Error('no')
    }
    await t.throwsAsync(around.transaction(leavesRunning), { message: 'no' })
    undone.resolve()
    await t.throwsAsync(later, { ...failed, message: /belongs to has failed/ })
  }
  await source.transaction((tx) => failAndGoOn(tx).then(() => add(tx, 'outer')))
  const { manager } = source.createQueryRunner()
  await failAndGoOn(manager).then(() => add(manager, 'next'))
  t.deepEqual(await names(source.manager), ['outer', 'next'])
})

test('TypeORM: a runner that is released rolls back, and one that could not begin has no transaction', async (t) => {
  const client = await open('runners')
  const source = await sourceOn(client)
  const [unused, used, refused] = [source.createQueryRunner(), source.createQueryRunner(), source.createQueryRunner()]
  await unused.startTransaction()
  await unused.release()
  await used.startTransaction()
  await add(used.manager, 'undone')
  await used.release()
  await add(source.manager, 'Ada')
  t.deepEqual(await names(source.manager), ['Ada'])
  await client.close()
  await t.throwsAsync(refused.startTransaction(), { code: 'CLOSED' })
  t.false(refused.isTransactionActive)
})

test('TypeORM: what would not last until the next statement is refused; the database outlasts the data source', async (t) => {
  const client = await open('forgotten')
  const source = await sourceOn(client)
  for (const text of ['PRAGMA foreign_keys = OFF', 'BEGIN'])
    await t.throwsAsync(source.query(text), { code: 'SQLITE_ERROR', message: /createQueryRunner\(\)/ })
  await source.destroy()
  await t.notThrowsAsync(client.exec('DELETE FROM person'))
})

test('TypeORM: statements at once without foreign keys are each done, and leave no lock', async (t) => {
  const source = await sourceOn(await open('without-keys'))
  const runner = source.createQueryRunner()
  await runner.query('PRAGMA foreign_keys = OFF')
  await Promise.all([7, 8, 9].map((owner) => runner.manager.insert(pet, { name: 'stray', owner: { id: owner } })))
  await runner.release()
  t.is((await source.manager.deleteAll(pet)).affected, 3)
})

test('TypeORM: a rebuild outside of a migration keeps the rows that refer to its table, or is refused', async (t) => {
  const client = await open('rebuild-by-runner')
  const source = await sourceOn(client)
  await client.exec(`CREATE TABLE "whole" ("id" integer PRIMARY KEY, "a" text, "b" text, "c" text);
    CREATE TABLE part (id REFERENCES whole ON DELETE CASCADE); INSERT INTO whole (id) VALUES (1)`)
  const dropInTransaction = (column: string) => source.transaction((tx) => tx.queryRunner!.dropColumn('whole', column))
  await dropInTransaction('a')
  await client.exec('INSERT INTO part VALUES (1)')
  await t.throwsAsync(dropInTransaction('b'), { message: /rows of part.*runMigrations/ })
  const runner = source.createQueryRunner()
  await runner.dropColumn('whole', 'b')
  t.deepEqual([...(await client.query('SELECT * FROM whole JOIN part USING (id)'))], [{ id: 1, c: null }])
  await t.throwsAsync(runner.query('INSERT INTO part VALUES (2)'), { message: /FOREIGN KEY/ })
  await runner.query('DROP TABLE "whole"')
  t.is((await client.query('SELECT * FROM part')).length, 0, 'a DROP that is meant does what the key says')
  await runner.release()
})

test('TypeORM: a rebuild whose copy has failed does not switch keys off for a later DROP', async (t) => {
  const client = await open('rebuild-failed')
  const runner = (await sourceOn(client)).createQueryRunner()
  await client.exec(`CREATE TABLE "whole" ("id" integer PRIMARY KEY, "a" text); INSERT INTO whole (id) VALUES (1);
    CREATE TABLE part (id REFERENCES whole); INSERT INTO part VALUES (1)`)
  const column = (await runner.getTable('whole'))!.findColumnByName('a')!
  const required = Object.assign(column.clone(), { isNullable: false })
  await t.throwsAsync(runner.changeColumn('whole', column, required), { message: /NOT NULL/ })
  await t.throwsAsync(runner.query('DROP TABLE "whole"'), { message: /FOREIGN KEY/ })
  await runner.release()
})

for (const isInTransaction of [true, false])
  test(`TypeORM: keys still refer to a table whose rebuild is undone, ${isInTransaction ? 'in' : 'without'} a transaction`, async (t) => {
    const client = await open(`undone-${isInTransaction}`)
    const runner = (await sourceOn(client)).createQueryRunner()
    await client.exec(`CREATE TABLE "whole" ("id" integer PRIMARY KEY, "a" text); INSERT INTO whole (id) VALUES (1);
      CREATE TABLE part (id REFERENCES whole ON DELETE CASCADE); INSERT INTO part VALUES (1)`)
    await runner.dropColumn('whole', 'a')
    if (isInTransaction) await runner.beforeMigration().then(() => runner.startTransaction())
    await runner.executeMemoryDownSql()
    if (isInTransaction) await runner.commitTransaction()
    await runner.release()
    t.deepEqual([...(await client.query('SELECT * FROM whole JOIN part USING (id)'))], [{ id: 1, a: null }])
    t.like(await client.query('PRAGMA foreign_key_list(part)'), [{ table: 'whole' }])
    await t.throwsAsync(client.exec('INSERT INTO part VALUES (2)'), { message: /FOREIGN KEY/ })
  })

test('TypeORM: where keys are enforced a rebuild is undone only if no other table refers to it, with rows or without', async (t) => {
  const client = await open('undone-enforced')
  const source = await sourceOn(client)
  await client.exec(
    'CREATE TABLE "whole" ("id" integer PRIMARY KEY, "a" text); CREATE TABLE part (id REFERENCES WHOLE)',
  )
  const undo = () =>
    source.transaction(async ({ queryRunner }) => {
      await queryRunner!.dropColumn('whole', 'a')
      await queryRunner!.executeMemoryDownSql()
    })
  await t.throwsAsync(undo(), { message: /part refers to it.*beforeMigration/ })
  t.like(await client.query('PRAGMA foreign_key_list(part)'), [{ table: 'WHOLE' }])
  await client.exec('DROP TABLE part')
  await t.notThrowsAsync(undo())
})

test('TypeORM: what follows a BEGIN that still waits is in its transaction, or fails with it', async (t) => {
  const client = await open('waiting')
  const source = await sourceOn(client)
  const runner = source.createQueryRunner()
  await Promise.all([runner.query('BEGIN'), add(runner.manager, 'undone')])
  await runner.query('ROLLBACK')
  client.transaction = () => Promise.reject(new Error('no BEGIN'))
  await Promise.all([t.throwsAsync(runner.query('BEGIN')), t.throwsAsync(add(runner.manager, 'refused'))])
  t.deepEqual(await names(source.manager), [])
})

test('TypeORM: a runner that is released, or destroyed, with something under way leaves no lock and no rows', async (t) => {
  const client = await open('under-way')
  const source = await sourceOn(client)
  const [first, second, third] = [source.createQueryRunner(), source.createQueryRunner(), source.createQueryRunner()]
  await first.startTransaction()
  const waiting = second.startTransaction()
  await setImmediate()
  const late = t.throwsAsync(first.query("INSERT INTO person (name) VALUES ('late')"), { code: 'CLOSED' })
  await Promise.all([first.release(), second.release(), waiting, late])
  await third.startTransaction()
  await add(third.manager, 'undone')
  await source.destroy()
  t.is((await client.exec('DELETE FROM person')).changes, 0)
})

test('TypeORM: a transaction fails if a nested one is still open; a runner outlasts one that cannot be undone', async (t) => {
  const source = await sourceOn(await open('nested'))
  const runner = source.createQueryRunner()
  const leavesOpen = (tx: EntityManager) => add(tx, 'Ada').then(() => tx.queryRunner!.startTransaction())
  for (const { manager } of [source, source.createQueryRunner()])
    await t.throwsAsync(manager.transaction(leavesOpen), { message: /is still open/ })
  const endsAll = (tx: EntityManager) => tx.query('INSERT OR ROLLBACK INTO person (name) VALUES (NULL)')
  await t.throwsAsync(runner.manager.transaction((tx) => tx.transaction(endsAll)))
  await addWithPet(runner.manager, 'Grace')
  t.deepEqual(await names(source.manager), ['Grace'])
})

test('TypeORM: who goes on after a nested transaction that has lost its connection writes nothing', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const { manager } = await sourceOn(await open('going-on', { dial }))
  const byCallback = (tx: EntityManager) => t.throwsAsync(tx.transaction((inner) => add(inner, 'inner')))
  const byHand = async (tx: EntityManager): Promise<void> => {
    const runner = tx.queryRunner!
    try {
      await runner.startTransaction()
      await add(tx, 'inner')
      await runner.commitTransaction()
    } catch {
      await runner.rollbackTransaction()
    }
  }
  for (const nested of [byCallback, byHand])
    for (const text of ['SAVEPOINT', 'INSERT', 'RELEASE']) {
      cutAfter(text)
      const goingOn = manager.transaction(async (tx) => {
        await nested(tx)
        await t.throwsAsync(add(tx, 'after'))
      })
      t.like(await t.throwsAsync(goingOn), { driverError: { code: 'CONNECTION_LOST', outcome: 'none' } })
    }
  t.deepEqual(await names(manager), [])
})

test('TypeORM: transactions that start together on one runner are each stored whole if they resolve, and else not at all', async (t) => {
  const source = await sourceOn(await open('overlapping'))
  const part = fc.record({ statements: fc.nat(2), fails: fc.boolean() })
  const plan = fc.record({
    parts: fc.array(part, { maxLength: 3 }),
    isNested: fc.boolean(),
    outerStatements: fc.option(fc.nat(4)),
  })
  const property = fc.property(plan, async ({ parts, isNested, outerStatements }) => {
    const runner = source.createQueryRunner()
    await runner.manager.deleteAll(person)
    let all!: Promise<string[][]>
    const startAll = async (manager: EntityManager): Promise<void> => {
      const started = parts.map(({ statements, fails }, i) =>
        manager.transaction(async (tx) => {
          const own = Array.from({ length: statements }, (_, k) => `${i}.${k}`)
          for (const name of own) await add(tx, name)
          if (fails) throw new Error('no')
          return own
        }),
      )
      all = Promise.all(started.map((each) => each.catch(() => [])))
      if (outerStatements === null || !isNested) await all
      else for (let i = 0; i < outerStatements; i++) await manager.query('SELECT 1')
    }
    const [{ status }] = await Promise.allSettled([
      isNested ? runner.manager.transaction(startAll) : startAll(runner.manager),
    ])
    const resolved = (await all).flat()
    assert.deepEqual(await names(source.manager), status === 'fulfilled' ? resolved : [])
    assert(outerStatements !== null || status === 'fulfilled')
    assert(runner.isReleased || !runner.isTransactionActive)
  })
  await t.notThrowsAsync(fc.assert(property, { numRuns: 200, ...tellingWhy }))
})

// One that resolves may have been put into another, and be undone with that.
test('TypeORM: of transactions and saves that start in the middle of others none that fails is stored, and none stays open', async (t) => {
  const source = await sourceOn(await open('staggered'))
  const part = fc.record({ afterEvents: fc.nat(8), isSave: fc.boolean(), statements: fc.nat(3), fails: fc.boolean() })
  const property = fc.property(fc.array(part, { minLength: 2, maxLength: 4 }), async (parts) => {
    await source.driver.disconnect() // what a run that failed has left open
    const runner = source.createQueryRunner()
    const { manager } = runner
    await manager.deleteAll(person)
    const resolved: string[] = []
    const run = async (i: number): Promise<void> => {
      const { isSave, statements, fails } = parts[i]!
      const own = Array.from({ length: isSave ? 1 : statements }, (_, k) => `${i}.${k}`)
      if (isSave) await manager.save(person, fails ? {} : { name: own[0]! })
      else
        await manager.transaction(async (tx) => {
          for (const name of own) await add(tx, name)
          if (fails) throw new Error('no')
        })
      resolved.push(...own)
    }
    // The runner's own statements are the clock, so that a seed repeats its run.
    const started: Promise<unknown>[] = []
    let [events, failures] = [0, 0]
    const startNext = (): void => {
      events = 0
      started.push(
        Promise.resolve(started.length)
          .then(run)
          .catch(() => failures++),
      )
    }
    const tick = (): void => {
      if (events++ === parts[started.length]?.afterEvents) startNext()
    }
    source.subscribers.push({ beforeQuery: tick, afterQuery: tick })
    startNext()
    for (const each of started) await each
    source.subscribers.pop()
    assert(runner.isReleased || !runner.isTransactionActive, 'left open')
    const stored = await source.transaction(names) // needs the write lock
    for (const name of stored) assert(resolved.includes(name), `${name} has failed, and is stored`)
    if (failures === 0) assert.equal(stored.length, resolved.length)
  })
  await t.notThrowsAsync(fc.assert(property, { seed: 1, numRuns: 300, ...tellingWhy }))
})

test('TypeORM: a commit by hand, as that of a save, fails while a nested transaction runs or ends', async (t) => {
  const source = await sourceOn(await open('by-hand'))
  for (const moment of ['INSERT', 'RELEASE']) {
    const runner = source.createQueryRunner()
    await runner.startTransaction()
    source.subscribers.push({
      async beforeQuery({ query }) {
        if (!query.startsWith(moment)) return
        source.subscribers.pop()
        await t.throwsAsync(runner.commitTransaction(), { message: /is still open/ })
      },
    })
    await t.throwsAsync(runner.manager.transaction((tx) => add(tx, 'Ada')))
  }
  t.deepEqual(await source.transaction(names), [])
})

test('TypeORM: a transaction whose rollback a subscriber prevents leaves no lock, and swallows no later one', async (t) => {
  const source = await sourceOn(await open('no-rollback'))
  source.subscribers.push({ beforeTransactionRollback: () => Promise.reject(new Error('no')) })
  const { manager } = source.createQueryRunner()
  const twice = (tx: EntityManager) => add(tx, 'twice').then(() => add(tx, 'twice'))
  await t.throwsAsync(manager.transaction(twice), { code: 'SQLITE_CONSTRAINT_UNIQUE' })
  await t.throwsAsync(addWithPet(manager, 'later'), { message: /released/ })
  t.deepEqual(await source.transaction(names), [])
})

test('TypeORM: no transaction begins in one that is being committed', async (t) => {
  const source = await sourceOn(await open('ending'))
  const { manager } = source.createQueryRunner()
  let late: Promise<unknown> | undefined
  const begin = () =>
    t.throwsAsync(
      manager.transaction((tx) => add(tx, 'late')),
      { message: /is still open/ },
    )
  source.subscribers.push({ beforeTransactionCommit: () => void (late ??= begin()) })
  await manager.transaction((tx) => add(tx, 'Ada'))
  await late
  t.deepEqual(await names(manager), ['Ada'])
})

class Town1700000000000 {
  async up(runner: QueryRunner): Promise<void> {
    await runner.addColumn('person', new TableColumn({ name: 'town', type: 'text', isNullable: true }))
  }

  async down(runner: QueryRunner): Promise<void> {
    await runner.dropColumn('person', 'town')
  }
}

test('TypeORM: two migrators at once run each migration once, and a rebuilt table keeps its children, up and down', async (t) => {
  const migrations = [Town1700000000000]
  const one = await sourceOn(await open('migrators'), { migrations })
  const other = await sourceOn(await open('migrators'), { migrations })
  await addWithPet(one.manager, 'Ada')
  t.is((await Promise.all([one.runMigrations(), other.runMigrations()])).flat().length, 1)
  await one.undoLastMigration()
  t.is((await one.runMigrations({ transaction: 'each' })).length, 1)
  t.is(await one.manager.count(pet), 1)
})

test('TypeORM: subscribers hear of each statement, and of its failure', async (t) => {
  const source = await sourceOn(await open('events'))
  const heard: unknown[] = []
  source.subscribers.push({
    beforeQuery: ({ query }) => void heard.push(query),
    afterQuery: ({ success }) => void heard.push(success),
  })
  await source.query('SELECT 1')
  await t.throwsAsync(source.query('nonsense'), failed)
  t.deepEqual(heard, ['SELECT 1', true, 'nonsense', false])
})

test('TypeORM: wrong options are refused by name', async (t) => {
  const database = await open('options')
  const code = 'BAD_OPTION'
  t.throws(() => new DqliteDataSource({ database: 'a.db' as never }), { code, message: /needs a database/ })
  t.throws(() => new DqliteDataSource({ database, readonly: true } as never), { code, message: /no option readonly/ })
  const entities = [new EntitySchema({ name: 'far', database: 'other.db', columns: { id } })]
  await t.throwsAsync(sourceOn(database, { entities }), { code, message: /other\.db/ })
})

test('TypeORM: a Date in a raw query is equal to one that was saved', async (t) => {
  const { manager } = await sourceOn(await open('raw-date'))
  await manager.save(sample, { ...values })
  t.is((await manager.query<object[]>('SELECT id FROM sample WHERE at = ?', [values.at])).length, 1)
})

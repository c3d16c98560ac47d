/** Large results and batches leave the event loop to others in between. Turns are counted, not milliseconds. */
import test, { type ExecutionContext } from 'ava'
import { Duplex, Readable } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { BatchItem } from '../../lib/client/batch-call.js'
import type { Client } from '../../lib/client/client.js'
import type { Row } from '../../lib/client/row-shape.js'
import { stintValuesMax } from '../../lib/client/stint.js'
import { dial } from '../../lib/network/dial.js'
import { clientOf, startNodes } from '../support/nodes.js'

const rowCount = 4 * stintValuesMax
/** Two columns of them are eight stints and more; one may be longer by a message. */
const turnsMin = 4
const mark = '/* large */'
const endOfRows = Buffer.alloc(8, 0xff)

interface Turns {
  now: number
  /** Of the last request with the mark, and of its answer. */
  sent: number
  answered: number
  /** What the clock says that each takes. */
  ms: number
}

/** A machine that stands still would look like long turns: this clock goes on by a millisecond at most, unless `turns` say more. */
function steadyClock(t: ExecutionContext, turns: Turns): void {
  const realNow = performance.now.bind(performance)
  let [nowMs, realMs, turn] = [realNow(), realNow(), turns.now]
  performance.now = () => {
    nowMs += Math.min(1, realNow() - realMs) + Math.min(1, turns.now - turn) * turns.ms
    ;[realMs, turn] = [realNow(), turns.now]
    return nowMs
  }
  t.teardown(() => Reflect.deleteProperty(performance, 'now'))
}

/** The answer to a request with the mark comes at once when its last rows are there, as from a socket that has filled up. */
async function start(
  t: ExecutionContext,
  deliver = (wire: Duplex, answer: Buffer): unknown => wire.push(answer),
): Promise<{ db: Client; turns: Turns }> {
  const turns = { now: 0, sent: NaN, answered: NaN, ms: 0 }
  const gathering = async (address: string): Promise<Duplex> => {
    const socket = await dial(address, { timeoutMs: 30_000 })
    let gathered: Buffer[] | undefined
    const wire = new Duplex({
      read: () => undefined,
      write(chunk: Buffer, _, done) {
        if (chunk.includes(mark)) [gathered, turns.sent] = [[], turns.now]
        socket.write(chunk, done)
      },
    })
    socket.on('data', (chunk: Buffer) => {
      if (gathered === undefined) return void wire.push(chunk)
      gathered.push(chunk)
      if (!Buffer.concat(gathered.slice(-2)).subarray(-8).equals(endOfRows)) return
      turns.answered = turns.now
      deliver(wire, Buffer.concat(gathered))
      gathered = undefined
    })
    socket.on('error', (error) => wire.destroy(error))
    return wire.on('close', () => socket.destroy())
  }
  const db = clientOf(t, await startNodes(t, 1), { dial: gathering })
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, x)')
  await db.exec(
    `WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${rowCount}) INSERT INTO t SELECT i, 0 FROM n`,
  )
  let next = setImmediate(function count() {
    turns.now++
    next = setImmediate(count)
  })
  t.teardown(() => clearImmediate(next))
  steadyClock(t, turns)
  return { db, turns }
}

const all = `SELECT id, x FROM t ${mark}`
const ids = Array.from({ length: rowCount }, (_, i) => i + 1).join()
const idsOf = (rows: readonly Row[]): string => rows.map(({ id }) => id).join()

const calls: [string, (db: Client) => Promise<Row[]>][] = [
  ['a query', (db) => db.query(all)],
  ['a query in a transaction', (db) => db.transaction((tx) => tx.query(all))],
  ['a query in a batch', async (db) => (await db.batch([all]))[0]!.rows],
]
for (const [what, rowsOf] of calls)
  test.serial(`the rows of ${what} that have all arrived are taken in several turns`, async (t) => {
    const { db, turns } = await start(t)
    const rows = await rowsOf(db)
    t.true(turns.now - turns.answered >= turnsMin, `${turns.now - turns.answered} turns`)
    t.true(idsOf(rows) === ids)
  })

test.serial('so are few rows of many bytes', async (t) => {
  const { db, turns } = await start(t)
  await db.query(`SELECT printf('%.10000c', 'ж') FROM t LIMIT 100 ${mark}`)
  t.true(turns.now - turns.answered >= turnsMin, `${turns.now - turns.answered} turns`)
})

for (const [what, sql] of [
  ['a read', all],
  ['a write, which all come before the first is given', `UPDATE t SET x = 1 RETURNING id, x ${mark}`],
] as const)
  test.serial(`a stream gives in several turns the rows of ${what}`, async (t) => {
    const { db, turns } = await start(t)
    const rows = []
    const seen = new Set<number>()
    for await (const row of db.stream(sql)) {
      rows.push(row)
      seen.add(turns.now)
    }
    t.true(seen.size >= turnsMin, `${seen.size} turns`)
    t.true(idsOf(rows) === ids)
  })

for (const [what, sql] of [
  ['a read', all],
  ['a write', `UPDATE t SET x = 1 RETURNING id, x ${mark}`],
] as const)
  test.serial(`nor more in one where turns are long, which its own consumer may make them: ${what}`, async (t) => {
    const { db, turns } = await start(t)
    turns.ms = 1000
    const perTurn = new Map<number, number>()
    for await (const _ of db.stream(sql)) perTurn.set(turns.now, (perTurn.get(turns.now) ?? 0) + 1)
    const most = Math.max(...perTurn.values())
    t.true(most < stintValuesMax, `${most} rows`)
  })

const write = `UPDATE t SET x = 1 RETURNING id, x ${mark}`
const writes: [string, (db: Client) => Promise<Row[]>][] = [
  ['a batch', async (db) => (await db.batch([write]))[0]!.rows],
  ['a query that writes', (db) => db.query(write)],
  ['a stream that writes', (db) => Readable.from(db.stream(write)).toArray()],
]
for (const [what, rowsOf] of writes)
  test.serial(`the answer to ${what} is read as it comes: a leader that stops does not wait for pauses`, async (t) => {
    const { db } = await start(t, async (wire, answer) => {
      const third = Math.ceil(answer.length / 3)
      for (let at = 0; at < answer.length; at += third) {
        wire.push(answer.subarray(at, at + third))
        await nextTurn()
      }
      wire.destroy()
    })
    t.true(idsOf(await rowsOf(db)) === ids)
  })

test.serial('an answer that has arrived counts, though its connection is reset in a pause', async (t) => {
  const { db } = await start(t, (wire, answer) => {
    wire.push(answer)
    setImmediate(() => wire.destroy(new Error('read ECONNRESET')))
  })
  t.true(idsOf(await db.query(write)) === ids)
})

test.serial('a stream that is left while it pauses gives nothing more', async (t) => {
  const { db } = await start(t)
  const stream = db.stream('UPDATE t SET x = 1 RETURNING id')
  for (let i = 0; i < stintValuesMax; i++) await stream.next()
  const pausing = stream.next()
  await stream.return()
  t.true((await pausing).done)
  await db.close()
})

test.serial('a watch compares a large result in several turns, and notices a change wherever it is', async (t) => {
  const { db, turns } = await start(t)
  await db.query(all)
  const ofQuery = turns.now - turns.answered
  const watch = db.watch(all, [], { pauseMs: 0 })
  t.teardown(() => void watch.return())
  await watch.next()
  t.true(
    turns.now - turns.answered >= ofQuery + turnsMin,
    `${turns.now - turns.answered} turns, ${ofQuery} for a query`,
  )
  for (const id of [1, rowCount / 2, rowCount]) {
    await db.exec('UPDATE t SET x = 1 WHERE id = ?', [id])
    t.deepEqual((await watch.next()).value![id - 1], { id, x: 1 })
  }
  // The same rows again are not given, though stints are of another length now.
  const [answered, next] = [turns.answered, watch.next()]
  await db.exec('CREATE TABLE other (x)')
  while (turns.answered === answered) await nextTurn()
  turns.ms = 64
  while (turns.now - turns.answered < 2 * ofQuery) await nextTurn()
  turns.ms = 0
  await db.exec('UPDATE t SET x = 2 WHERE id = 1')
  t.deepEqual((await next).value![0], { id: 1, x: 2 })
  // Whole parts, behind others that stay as they were.
  await db.exec('DELETE FROM t WHERE id > ?', [rowCount / 2])
  t.is((await watch.next()).value!.length, rowCount / 2)
})

const inserts = (values: number[][]): BatchItem[] => values.map((each) => ['INSERT INTO t (x) VALUES (?)', each])
const manyValues = (): number[][] => Array.from({ length: stintValuesMax / 2 }, (_, i) => [i])

test.serial(
  'a large batch is encoded in several turns, with the values of its call, and so are its results taken',
  async (t) => {
    const { db, turns } = await start(t)
    const values = manyValues()
    const called = turns.now
    const running = db.batch([...inserts(values), `SELECT sum(x) AS sum FROM t ${mark}`])
    for (const each of values) each[0] = 0
    const results = await running
    t.true(turns.sent - called >= turnsMin, `${turns.sent - called} turns before`)
    t.true(turns.now - turns.answered >= turnsMin, `${turns.now - turns.answered} turns behind`)
    t.deepEqual(results.pop()!.rows, [{ sum: (values.length * (values.length - 1)) / 2 }])
    t.true(results.every(({ lastInsertRowid }, i) => lastInsertRowid === rowCount + 1 + i))
  },
)

test.serial('one that is aborted meanwhile is not sent, and says so', async (t) => {
  const { db, turns } = await start(t)
  const controller = new AbortController()
  setImmediate(() => controller.abort())
  const running = db.batch([...inserts(manyValues()), `SELECT 1 ${mark}`], { signal: controller.signal })
  t.like(await t.throwsAsync(running), { code: 'ABORTED', outcome: 'none' })
  t.is(turns.sent, NaN)
  t.deepEqual(await db.query('SELECT count(*) AS n FROM t'), [{ n: rowCount }])
})

test.serial('each statement of a batch is checked, though its text has come before', async (t) => {
  const { db } = await start(t)
  await t.throwsAsync(db.batch(inserts([[1], [2], [3, 4]])), { message: 'statement 3 has 1 parameters, 2 were given' })
  await t.throwsAsync(db.batch(inserts([[1], '2' as never])), { message: /^the values of batch, statement 2, must be/ })
})

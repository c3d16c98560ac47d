/**
 * Requests that need hardly any JavaScript are answered as all others are: two servers get the same statements from the same
 * clients, in the same order, and one of them has no such requests. Each answer has to be the same, byte by byte,
 * but for where a long result is cut into messages: that depends on how long its rows took (`rowsBatchBytes`).
 */
import test from 'ava'
import * as fc from 'fast-check'
import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { ByteReader } from '../../lib/codec/bytes.js'
import { decodeResponse } from '../../lib/codec/client-protocol.js'
import { decodeRows } from '../../lib/codec/tuple.js'
import { Forecast, Habits } from '../../lib/node/forecast.js'
import { startServer, WireClient, words, type TestServer } from '../support/wire.js'

/** Those with a parameter get one from 0 to 4. Few rows, so that they meet. */
const ofRows = [
  'INSERT INTO a(x) VALUES(?)',
  'INSERT INTO a VALUES(?, 7)',
  'INSERT OR IGNORE INTO a VALUES(?, 7)',
  'INSERT OR FAIL INTO a VALUES(?1 + 10, 1), (?1, 2), (?1 + 20, 3)',
  'REPLACE INTO a VALUES(?, 8)',
  'INSERT INTO a(x) VALUES(?) RETURNING id',
  'INSERT OR FAIL INTO a VALUES(?1 + 30, 1), (?1, 2) RETURNING *',
  'UPDATE a SET x = x + 1 WHERE id >= ? RETURNING x, changes()',
  'UPDATE a SET x = x + 1 WHERE id = ?',
  'UPDATE a SET x = 0 WHERE id > ?',
  'DELETE FROM a WHERE id = ?',
  'DELETE FROM a',
  'INSERT INTO c VALUES(?)',
  'INSERT INTO b SELECT ? WHERE changes() = 0',
  "INSERT INTO b VALUES(last_insert_rowid() || ' ' || changes() || ' ' || total_changes() || ' ' || ?)",
  'DELETE FROM b WHERE rowid <= ?',
  'SELECT x FROM a WHERE id = ?',
  'SELECT count(*), sum(x) FROM a WHERE id > ?',
  'SELECT * FROM b WHERE rowid >= ?',
  'SELECT * FROM v',
  'SELECT last_insert_rowid(), changes(), total_changes()',
  'SELECT x FROM a WHERE id = ? AND 0',
]

/** What disturbs them. */
const others = [
  'CREATE TRIGGER IF NOT EXISTS told AFTER UPDATE ON a BEGIN INSERT INTO b SELECT changes(); UPDATE b SET n = n WHERE rowid = new.id; INSERT INTO b SELECT changes(); END',
  'DROP TRIGGER IF EXISTS told',
  'CREATE INDEX IF NOT EXISTS by_x ON a(x)',
  'DROP INDEX IF EXISTS by_x',
  'CREATE VIEW IF NOT EXISTS v AS SELECT changes() + count(*) FROM a',
  'DROP VIEW IF EXISTS v',
  'CREATE TEMP TABLE IF NOT EXISTS a(id INTEGER PRIMARY KEY, x)',
  'DROP TABLE IF EXISTS temp.a',
  'PRAGMA count_changes = 1',
  'PRAGMA foreign_keys = OFF',
  'PRAGMA foreign_keys = ON',
  'PRAGMA user_version = 1',
  'PRAGMA recursive_triggers = ON',
  'BEGIN',
  'BEGIN IMMEDIATE',
  'SAVEPOINT s',
  'RELEASE s',
  'COMMIT',
  'ROLLBACK',
]

interface Step {
  readonly client: number
  readonly sql: string
  readonly value: number
  /** A read by EXEC, a write by QUERY. */
  readonly isOdd: boolean
}

/** Few different ones in a run: what comes again is what matters, and a trigger or a transaction has to meet it. */
const someSteps = fc
  .tuple(
    fc.subarray(ofRows, { minLength: 2, maxLength: 6 }),
    fc.subarray(others, { maxLength: 3 }),
    fc.integer({ min: 0, max: 20 }),
  )
  .chain(([often, seldom, weight]) =>
    fc.array(
      fc.record({
        client: fc.nat(2),
        sql: fc.oneof(
          { weight: 20, arbitrary: fc.constantFrom(...often) },
          { weight: seldom.length === 0 ? 0 : weight, arbitrary: fc.constantFrom('', ...seldom) },
        ),
        value: fc.nat(4),
        isOdd: fc.integer({ min: 0, max: 9 }).map((n) => n === 0),
      }),
      { minLength: 40, maxLength: 250, size: 'max' },
    ),
  )

/** Among transactions of one query, of which so many have come before that they need no JavaScript either. */
const stepsOfReaders = fc
  .tuple(someSteps, fc.constantFrom(...ofRows.filter((sql) => sql.startsWith('SELECT'))))
  .map(([steps, read]): Step[] => {
    const texts = ['BEGIN', read, 'COMMIT']
    const stages = [0, 0, 0]
    const next = (client: number, value: number) => ({
      client,
      sql: texts[stages[client]!++ % 3]!,
      value,
      isOdd: false,
    })
    const habit = Array.from({ length: 36 }, (_, i) => next(i % 3, 0))
    return [...habit, ...steps.map((step) => (step.value < 2 ? step : next(step.client, step.value)))]
  })

/** Of a program that writes its values into the text, and a new comment. */
const stepsOfNewTexts = someSteps.map((steps) =>
  [...steps, ...steps].map((step, i) => ({ ...step, sql: `${step.sql.replace(/\?1?/g, `${step.value}`)} /* ${i} */` })),
)

/** More than the 4 KiB of a first message, of a query that comes again and of a new one: few runs get so far by chance. */
const longResult: Step[] = [
  'SELECT * FROM b',
  'WITH RECURSIVE c(n) AS (VALUES(1) UNION ALL SELECT n + 1 FROM c WHERE n < 300) INSERT INTO b SELECT n FROM c',
  'SELECT * FROM b',
  'SELECT n FROM b',
  'DELETE FROM b',
].map((sql) => ({ client: 0, sql, value: 0, isOdd: false }))

const markerBytes = 8

/** Type, schema and body, as if the rows of all its messages had come in one. */
async function wholeAnswer(wire: WireClient): Promise<string> {
  const parts: Uint8Array[] = []
  for (;;) {
    const message = await wire.raw()
    assert(message, 'the server closed the connection')
    const { type, schema, body } = message
    const isRows = decodeResponse(message, { legacy: false }).type === 'rows'
    const hasMore = isRows && !decodeRows(body).done
    const reader = new ByteReader(body)
    if (isRows && parts.length > 0) for (let names = reader.index(); names > 0; names--) reader.text()
    parts.push(body.subarray(reader.offset, hasMore ? -markerBytes : undefined))
    if (!hasMore) return `${type} ${schema} ${words(Buffer.concat(parts))}`
  }
}

let directCommits = 0
let directNewTexts = 0

async function answers(server: TestServer, steps: readonly Step[]): Promise<string[]> {
  // With busyTimeoutMs 0 a lane foretells nothing. These know readers, and no writers, whose reservations would bring time in.
  const habits = new Habits()
  server.executor.open('test').lane.newForecast = () => new Forecast(habits, Number.MIN_VALUE)
  const clients = [await WireClient.open(server), await WireClient.open(server), await WireClient.open(server)]
  const all: string[] = []
  await clients[0]!.exec('CREATE TABLE a(id INTEGER PRIMARY KEY, x); CREATE TABLE b(n); CREATE TABLE c(a REFERENCES a)')
  for (const { client, sql, value, isOdd } of steps) {
    const wire = clients[client]!
    const values = sql.includes('?') ? [value] : []
    const asksForRows = /^SELECT|RETURNING/.test(sql) !== isOdd
    const before = server.engine.directRequests
    if (asksForRows) wire.requestQuery(sql, ...values)
    else wire.requestExec(sql, ...values)
    all.push(`${client} ${asksForRows ? 'rows' : 'result'} ${sql} ${value}: ${await wholeAnswer(wire)}`)
    if (sql === 'COMMIT') directCommits += server.engine.directRequests - before
    if (sql.endsWith('*/')) directNewTexts += server.engine.directRequests - before
  }
  return all
}

test('whatever three clients do, nobody can tell which requests needed no JavaScript', async (t) => {
  let direct = 0
  await fc.assert(
    fc.property(fc.oneof(someSteps, stepsOfReaders, stepsOfNewTexts), fc.boolean(), async (steps, isStream) => {
      const limits = { busyTimeoutMs: 0 }
      const wireOf = (socket: Socket): Socket => socket
      const one = await startServer(limits, {}, isStream ? { wireOf } : {})
      const other = await startServer(limits, {}, { wireOf, asksAddon: false })
      try {
        one.engine.permitReads(Infinity)
        const [actual, expected] = [await answers(one, steps), await answers(other, steps)]
        for (const [step, answer] of actual.entries()) t.is(answer, expected[step]!, `step ${step}`)
        direct += one.engine.directRequests
        t.is(other.engine.directRequests, 0)
        t.deepEqual([...one.internalErrors, ...other.internalErrors], [])
      } finally {
        await one.close()
        await other.close()
      }
    }),
    {
      numRuns: 100,
      examples: [
        [longResult, false],
        [longResult, true],
      ],
    },
  )
  t.true(direct > 100, `${direct} direct requests`)
  t.true(directCommits > 20, `${directCommits} direct transactions`)
  t.true(directNewTexts > 100, `${directNewTexts} direct requests with new texts`)
})

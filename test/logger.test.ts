/** Lines about what happens: to loggers, also such that throw, and to standard error. */
import test from 'ava'
import { and, eq, sql } from 'drizzle-orm'
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import knex from 'knex'
import { Kysely, sql as kyselySql } from 'kysely'
import { mkdtemp, rm } from 'node:fs/promises'
import os from 'node:os'
import path from 'node:path'
import { Writable } from 'node:stream'
import { mock } from 'node:test'
import { pino } from 'pino'
import { runInNewContext } from 'node:vm'
import { drizzle } from '../lib/adapters/drizzle.js'
import { dqlite } from '../lib/adapters/knex.js'
import { DqliteDialect } from '../lib/adapters/kysely.js'
import { freePorts, NodeProcess } from '../lib/cli/node-process.js'
import { Client, Node } from '../lib/index.js'
import { Log, type Logger } from '../lib/logger.js'
import { clientOf, startNodes } from './support/nodes.js'
import { until } from './support/wire.js'

interface Line {
  readonly level: number
  readonly msg: string
  readonly [field: string]: unknown
}

function pinoInto(lines: Line[], level: 'debug' | 'info'): Logger {
  const sink = new Writable({
    write(chunk: Buffer, _, done) {
      lines.push(JSON.parse(chunk.toString()) as Line)
      done()
    },
  })
  return pino({ level }, sink)
}

const slowSql =
  'WITH RECURSIVE c (x) AS (VALUES (1) UNION ALL SELECT x + 1 FROM c WHERE x < 300000) SELECT max(x) FROM c'

test('pino gets what happens in a node, and slow statements without their values', async (t) => {
  const lines: Line[] = []
  const [node] = await startNodes(t, 1, { logger: pinoInto(lines, 'info'), limits: { slowStatementMs: 5 } })
  const client = clientOf(t, [node!])
  t.is((await client.query<{ m: number }>(slowSql.replace('max(x)', 'max(x) AS m')))[0]!.m, 300_000)
  const statement = await client.prepare(slowSql.replace('300000', '?'))
  await statement.query([300_000])
  await client.close()
  await node!.close()
  const texts = lines.map(({ msg }) => msg)
  for (const text of [
    'the node has started',
    `${node!.address} leads`,
    'the members have changed',
    'the node has stopped',
  ])
    t.true(texts.includes(text), text)
  t.true(lines.every((line) => line.node === '1' && line.address === node!.address))
  const slow = lines.filter(({ msg }) => msg === 'slow statement')
  const shown = (limit: string, max: string): string =>
    `WITH RECURSIVE c (x) AS (VALUES (?) UNION ALL SELECT x + ? FROM c WHERE x < ${limit}) SELECT ${max} FROM c`
  t.true(slow.some(({ sql }) => sql === shown('?', 'max(x) AS m')))
  t.true(
    slow.some(({ sql }) => sql === shown('?', 'max(x)')),
    'a prepared one, too',
  )
  t.true(slow.every(({ database, durationMs, level }) => database === 'app' && Number(durationMs) >= 5 && level === 40))
  t.is(node!.metrics().slowStatements, slow.length)
})

test('slow statements of query builders are readable in the log', async (t) => {
  const lines: Line[] = []
  const [node] = await startNodes(t, 1, { logger: pinoInto(lines, 'info'), limits: { slowStatementMs: 5 } })
  const client = clientOf(t, [node!])
  await client.exec('CREATE TABLE person (id INTEGER PRIMARY KEY, name)')
  await client.exec('INSERT INTO person (name) VALUES (?)', ['secret'])
  const kysely = new Kysely<{ person: { id: number; name: string } }>({
    dialect: new DqliteDialect({ database: client }),
  })
  const person = sqliteTable('person', { id: integer('id').primaryKey(), name: text('name') })
  const [isSlow, shown] = [`(${slowSql}) > 1`, `(${slowSql.replace('300000', '?').replace(/\b1\b/g, '?')}) > ?`]
  await kysely
    .selectFrom('person')
    .select(['id', 'name as who'])
    .where('name', '=', 'secret')
    .where(kyselySql<boolean>`${kyselySql.raw(isSlow)} and "name" <> 'other'`)
    .orderBy('who')
    .execute()
  await drizzle(client)
    .select({ id: person.id, name: person.name })
    .from(person)
    .where(and(eq(person.name, 'secret'), sql.raw(isSlow)))
  const builder = knex({ client: dqlite(client) })
  t.teardown(() => builder.destroy())
  await builder('person').select('id').where({ name: 'secret' }).whereRaw(isSlow)
  const slow = lines.filter(({ msg }) => msg === 'slow statement').map((line) => line.sql)
  for (const text of [
    `select "id", "name" as "who" from "person" where "name" = ? and ${shown} and "name" <> ? order by "who"`,
    `select "id", "name" from "person" where ("person"."name" = ? and ${shown})`,
    `select \`id\` from \`person\` where \`name\` = ? and ${shown}`,
  ])
    t.true(slow.includes(text), `${text}\n${slow.join('\n')}`)
})

test('a statement of a batch that ends in a comment does not turn the values of the next one into words', async (t) => {
  const lines: Line[] = []
  const logger = pinoInto(lines, 'info')
  const nodes = await startNodes(t, 1, { logger, limits: { slowStatementMs: 5 } })
  await clientOf(t, nodes, { logger, slowMs: 0 }).batch(['SELECT 1 -- first', "SELECT 'a\nsecret', 'secret'", slowSql])
  const beginnings = lines
    .filter(({ sql }) => String(sql).startsWith('SELECT ? '))
    .map(({ msg, sql }) => [msg, String(sql).split('; WITH')[0]])
  t.deepEqual(beginnings, [
    ['slow statement', 'SELECT ? ; SELECT ?, ?'],
    ['slow call', 'SELECT ? ; SELECT ?, ?'],
  ])
})

test('the error of a slow statement shows no value either', async (t) => {
  const lines: Line[] = []
  const logger = pinoInto(lines, 'info')
  const client = clientOf(t, await startNodes(t, 1, { logger, limits: { slowStatementMs: 5 } }), { logger, slowMs: 0 })
  await t.throwsAsync(client.query(`SELECT json_extract('{}', ? || (${slowSql}))`, ['secret']), { message: /secret/ })
  t.deepEqual(
    lines.filter(({ sql }) => String(sql).includes('json_extract')).map(({ msg, error }) => [msg, error]),
    [
      ['slow statement', 'bad JSON path: ?'],
      ['slow call', 'bad JSON path: ?'],
    ],
  )
  t.notRegex(JSON.stringify(lines), /secret/)
})

test('a statement that holds the loop for all its time is slow, too', async (t) => {
  const lines: Line[] = []
  const nap = (): null => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20)
    return null
  }
  const limits = { slowStatementMs: 10, statementBudgetMs: 10_000, functionMsMax: 60_000 }
  const nodes = await startNodes(t, 1, { logger: pinoInto(lines, 'info'), limits, functions: { nap } })
  const client = clientOf(t, nodes)
  await client.query('SELECT 1') // the first one waits for a barrier
  await client.query('SELECT nap()')
  t.is(lines.filter(({ sql }) => sql === 'SELECT nap()').length, 1)
})

test('entries are logged one by one only where debug is wanted', async (t) => {
  const lines: Line[] = []
  const [node] = await startNodes(t, 1, { logger: pinoInto(lines, 'debug') })
  await clientOf(t, [node!]).exec('CREATE TABLE a (x)')
  await until(() => lines.some(({ msg }) => msg === 'entries are committed'))
  t.true(lines.some(({ msg, index }) => msg === 'entries are on disk' && Number(index) > 0))
})

test('a client tells slow calls, a logger that throws harms nobody', async (t) => {
  const [node] = await startNodes(t, 1, { logger: throwing })
  const lines: Line[] = []
  const client = clientOf(t, [node!], { logger: pinoInto(lines, 'info'), slowMs: 0 })
  await client.query("SELECT 'secret' AS s")
  t.deepEqual(
    lines.map(({ msg, sql, database }) => [msg, sql, database]),
    [['slow call', 'SELECT ? AS s', 'app']],
  )
  t.is((await clientOf(t, [node!], { logger: throwing, slowMs: 0 }).query('SELECT 1 AS one'))[0]!.one, 1)
})

const fail = (): never => {
  throw new Error('disk full')
}
const throwing: Logger = { debug: fail, info: fail, warn: fail, error: fail, isLevelEnabled: fail }

test('the process is told once of a logger that throws', async (t) => {
  const warned: string[] = []
  const onWarning = (warning: Error): void => void warned.push(warning.message)
  process.on('warning', onWarning)
  t.teardown(() => process.off('warning', onWarning))
  const log = new Log(
    { of: 'this test' },
    {
      ...throwing,
      isLevelEnabled: () => false,
      info: () => {
        throw new Error('this one')
      },
    },
  )
  log.write('info', {}, 'a')
  log.write('info', {}, 'b')
  await new Promise(setImmediate)
  t.deepEqual(
    warned.filter((text) => text.includes('this one')),
    ['the logger of dqlite throws, and lines are lost: this one'],
  )
})

test('a logger whose promise is rejected is one that throws', async (t) => {
  const warned: string[] = []
  const onWarning = (warning: Error): void => void warned.push(warning.message)
  process.on('warning', onWarning)
  t.teardown(() => process.off('warning', onWarning))
  // Of another realm, as under Jest those of node:fs/promises are.
  const info = (): unknown => runInNewContext("Promise.reject(new Error('nobody takes it'))")
  new Log({}, { ...throwing, isLevelEnabled: () => false, info }).write('info', {}, 'a')
  await new Promise(setImmediate)
  t.true(warned.includes('the logger of dqlite throws, and lines are lost: Error: nobody takes it'))
})

test('what cannot log is refused by name', async (t) => {
  const options = { id: 1, address: '127.0.0.1:1', dir: 'nowhere' }
  await t.throwsAsync(Node.start({ ...options, logger: { info: fail } as unknown as Logger }), {
    code: 'BAD_OPTION',
    message: "option logger has no method debug, warn, error; it must be like pino's",
  })
})

test.serial('a line of a trace has no control characters, in its text or in its fields', (t) => {
  const write = mock.method(process.stderr, 'write', () => true)
  new Log({ database: 'a\u009b2J\u001b' }, undefined, '1').write('warn', {}, 'b\u009b2J')
  write.mock.restore()
  t.regex(String(write.mock.calls[0]!.arguments[0]), /^[ -~]+2J[ -~]+2J[ -~]+\n$/)
})

/** Its lines on standard error, from start to stop. */
async function traced(LIBDQLITE_TRACE: string): Promise<string[]> {
  const dir = await mkdtemp(path.join(os.tmpdir(), 'dqlite-trace-'))
  try {
    const [port] = await freePorts(1)
    const address = `127.0.0.1:${port}`
    const node = await NodeProcess.start({ id: 1n, address, dir, environment: { LIBDQLITE_TRACE } })
    await using client = new Client({ addresses: [address], database: 'app' })
    await client.exec('CREATE TABLE a (x)')
    await node.stop()
    return node.lastWords.split('\n')
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

test('LIBDQLITE_TRACE says how much of it goes to standard error', async (t) => {
  const info = await traced('2')
  t.true(
    info.every((line) => /^LIBDQLITE \d{19} [A-Z]+ .* \{"node":"1",/.test(line)),
    info.join('\n'),
  )
  t.regex(info[0]!, / INFO the node has started /)
  t.regex(info.at(-1)!, / INFO the node has stopped /)
  t.false(info.some((line) => line.includes(' DEBUG ')))
  t.true((await traced('1')).some((line) => line.includes(' DEBUG entries are on disk ')))
  t.deepEqual(await traced('3'), [''])
  t.deepEqual(await traced('0'), [''])
})

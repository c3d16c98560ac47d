/**
 * What each kind of call costs a program: processor time of the client and of one member in its process, with no network between
 * them. `node dist/bench/calls.js [CALLS [ROUNDS]]`. Does not know other systems.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { sql } from 'drizzle-orm'
import { CompiledQuery, Kysely } from 'kysely'
import { drizzle } from '../lib/adapters/drizzle.js'
import { DqliteDialect } from '../lib/adapters/kysely.js'
import { freePorts } from '../lib/cli/node-process.js'
import { App, type Client } from '../lib/index.js'

const callers = 16
const insert = 'INSERT INTO t (n) VALUES (?)'
const select = 'SELECT * FROM t WHERE id = ?'

type Call = (n: number) => PromiseLike<unknown>

async function kindsOfCalls(db: Client): Promise<Record<string, Call>> {
  const [prepared, orm] = [await db.prepare(insert), drizzle(db)]
  const kysely = new Kysely({ dialect: new DqliteDialect({ database: db }) })
  const limits = { signal: new AbortController().signal, timeoutMs: 60_000 }
  const ten = (n: number) => Array.from({ length: 10 }, () => [insert, [n]] as const)
  return {
    exec: (n) => db.exec(insert, [n]),
    'exec, prepared': (n) => prepared.exec([n]),
    'exec with a key': (n) => db.exec(insert, [n], { key: String(n) }),
    query: () => db.query(select, [1]),
    'query with options': () => db.query(select, [1], { integers: 'bigint', rowMode: 'array', ...limits }),
    'query with a limit': () => db.query('SELECT * FROM t WHERE id >= ? ORDER BY id LIMIT ?', [1, 1]),
    stream: async () => {
      for await (const row of db.stream(select, [1])) void row
    },
    'batch of ten': (n) => db.batch(ten(n)),
    'batch with a query': (n) => db.batch([db.sql`INSERT INTO t (n) VALUES (${n})`, [select, [1]]]),
    'batch that goes through rows': (n) =>
      db.batch([1, 2, 3].map((id) => ['UPDATE t SET n = ? WHERE id <= ?', [n, id]])),
    transaction: (n) => db.transaction((tx) => tx.exec(insert, [n])),
    'transaction with a key': (n) => db.transaction((tx) => tx.exec(insert, [n]), { key: String(n) }),
    'transaction with a batch': () => db.transaction((tx) => tx.batch([[select, [1]]])),
    'query of Kysely': () => kysely.executeQuery(CompiledQuery.raw(select, [1])),
    'query of Drizzle': () => orm.all(sql`SELECT * FROM t WHERE id = ${1}`),
  }
}

let made = 0
async function microsecondsPerCall(call: Call, calls: number): Promise<number> {
  const [before, last] = [process.cpuUsage(), made + calls]
  const caller = async (): Promise<void> => {
    while (made < last) await call(made++)
  }
  await Promise.all(Array.from({ length: callers }, caller))
  const { user, system } = process.cpuUsage(before)
  return (user + system) / calls
}

const [calls = 3000, rounds = 8] = process.argv.slice(2).map(Number)
if (![calls, rounds].every((count) => Number.isInteger(count) && count > 0)) {
  console.error('usage: calls.js [CALLS [ROUNDS]], whole numbers from 1 on')
  process.exit(2)
}
const dir = await mkdtemp(path.join(tmpdir(), 'dqlite-calls-'))
const app = await App.open({ dir, address: `127.0.0.1:${(await freePorts(1))[0]}` })
try {
  const db = app.db('calls')
  await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, n)')
  const kinds = Object.entries(await kindsOfCalls(db))
  // Other work on the machine, and compiling, only add.
  const least = new Map<string, number>()
  for (let round = 1; round <= rounds; round++)
    for (const [name, call] of kinds)
      least.set(name, Math.min(least.get(name) ?? Infinity, await microsecondsPerCall(call, calls)))
  for (const [name, microseconds] of least) console.log(`${microseconds.toFixed(1).padStart(7)} µs  ${name}`)
} finally {
  await app.close()
  await rm(dir, { recursive: true })
}

/**
 * What the simulator has none of: workers, budgets, interrupts and narrow limits, all at once, while commits come late,
 * handovers fail and leadership is lost. A seed chooses limits and kinds of requests; threads and sockets choose the order.
 * `DQLITE_SEED` is the first seed, `DQLITE_SEEDS` how many.
 */
import assert from 'node:assert/strict'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import { encodeParameters } from '../../lib/codec/tuple.js'
import type { Database } from '../../lib/engine/database.js'
import { Random } from '../../lib/simulator/random.js'
import { query } from '../support/engine.js'
import { startServer, until, WireClient, type TestServer } from '../support/wire.js'

const firstSeed = Number(process.env.DQLITE_SEED ?? 1)
const seeds = Number(process.env.DQLITE_SEEDS ?? 8)
const actsPerClient = 40
/** Who has waited so long for the turn would have waited for ever. */
const patientMs = 60_000

const numbers = (count: number) =>
  `(WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT ${count}) SELECT n FROM c)`
const schema = `CREATE TABLE a(x INT) STRICT; CREATE INDEX x ON a(x);
  CREATE TABLE ballast AS SELECT zeroblob(3000) b FROM ${numbers(400)};
  CREATE VIEW large AS SELECT x FROM a;
  CREATE TRIGGER large INSTEAD OF INSERT ON large BEGIN
    INSERT INTO a VALUES(new.x); UPDATE ballast SET b = zeroblob(3000) || new.x;
  END`
/** Each writes its parameter once: at once, on a worker, with hundreds of pages. */
const inserts = [
  'INSERT INTO a VALUES(?)',
  'INSERT INTO a VALUES(?)',
  `INSERT INTO a SELECT ? * min(n) FROM ${numbers(10_000)}`,
  'INSERT INTO large VALUES(?)',
]
/** Several batches of rows; nobody counts zeros. */
const returning = 'INSERT INTO a VALUES(?), (0) RETURNING zeroblob(5000)'
const selects = [
  'SELECT x FROM a',
  'SELECT x, zeroblob(5000) FROM a',
  `SELECT x * (SELECT min(n) FROM ${numbers(10_000)}) FROM a`,
]

/** Not leader, closed for that, another has written since, ended for the WAL, a wrong type. */
const refusal = /^(10250|12|517|9|3091) /
/** Leadership lost; the first statements of a text are committed. */
const doubt = /^(10506|4) /

class Ledger {
  /** Acknowledged, or shown to somebody. */
  readonly happened = new Set<number>()
  /** With the answer. */
  readonly refused = new Map<number, string>()
  lastId = 0
  /** Clients that have acts left and do not dawdle. */
  active = 0

  constructor(
    readonly database: Database,
    readonly mayBeBusy: boolean,
    readonly hasLargeSchema: boolean,
  ) {}

  /** At once: later it would be true of an answer that has left too early. */
  addHappened(ids: readonly number[]): void {
    const news = ids.filter((id) => !this.happened.has(id))
    if (news.length === 0) return
    const connection = this.database.connect()
    for (const id of news) {
      try {
        assert(query(connection, `SELECT 1 FROM a WHERE x = ${id} LIMIT 1`).length > 0, `${id} is not committed`)
      } catch (error) {
        // While a change of a large schema is under way only a worker reads. Then it is left to the next reader.
        if (!this.hasLargeSchema || (error as Error).message !== 'overBudget') throw error
      }
      this.happened.add(id)
    }
    void connection.close()
  }
}

/** One connection. An act says whether it can go on. */
class Visitor {
  constructor(
    readonly client: WireClient,
    readonly ledger: Ledger,
    readonly random: Random,
  ) {}

  /** True: it has succeeded. */
  judge(answer: string, ...ids: number[]): boolean {
    const isGood = !answer.includes(' ')
    const isRefused = refusal.test(answer) || (this.ledger.mayBeBusy && answer.startsWith('5 '))
    assert(isGood || isRefused || doubt.test(answer), answer)
    if (isGood) this.ledger.addHappened(ids)
    else if (isRefused) for (const id of ids) this.ledger.refused.set(id, answer)
    return isGood
  }

  /** Outside a transaction a refusal is no reason to leave. */
  stays(answer: string, ...ids: number[]): boolean {
    return this.judge(answer, ...ids) || !answer.startsWith('12 ')
  }

  async query(sql: string, id: number): Promise<string> {
    this.client.requestQuery(sql, id)
    const answer = await this.client.rows()
    return typeof answer === 'string' ? answer : 'rows'
  }

  async read(): Promise<boolean> {
    const before = [...this.ledger.happened]
    this.client.requestQuery(this.random.pick(selects))
    const answer = await this.client.rows()
    if (typeof answer === 'string') return this.judge(answer)
    const seen = new Set(answer.rows.map(([x]) => x as number))
    assert.deepEqual(
      before.filter((id) => !seen.has(id)),
      [],
      'a read of the past',
    )
    return this.judge('rows', ...seen)
  }

  async transaction(id: number, begin: string): Promise<boolean> {
    const { client, random } = this
    const isWritten =
      this.judge(await client.exec(begin)) &&
      (random.chance(0.3) || (await this.read())) &&
      this.judge(await this.query(random.pick([...inserts, returning]), id))
    if (isWritten && random.chance(0.7)) return this.judge(await client.exec('COMMIT'), id)
    this.ledger.refused.set(id, 'not committed')
    if (!isWritten || random.chance(0.3)) return false
    const next = ++this.ledger.lastId
    return this.judge(await client.exec(`ROLLBACK; ${random.pick(inserts)}`, next), next)
  }

  /** So many that the next ones are expected to do the same. */
  async readingTransactions(): Promise<boolean> {
    for (let left = this.random.between(1, 20); left > 0; left--) {
      const hasRead = this.judge(await this.client.exec('BEGIN')) && (await this.read())
      if (!hasRead || !this.judge(await this.client.exec('COMMIT'))) return false
    }
    return true
  }

  async batch(id: number): Promise<boolean> {
    const statements = [id, this.random.pick([0, 'wrong'])].map((value) => ({
      isQuery: false,
      sql: this.random.pick([inserts[0]!, inserts[3]!]),
      params: encodeParameters([value], 1),
    }))
    this.client.request({ type: 'batch', databaseId: 0n, statements })
    const answer = await this.client.answer()
    if (!answer.includes(' ')) await this.client.answer()
    return this.stays(answer, id)
  }

  /** With a large schema, which SQLite forgets here, a worker compiles even the COMMIT or the ROLLBACK. */
  async interruptBatch(id: number): Promise<boolean> {
    const { client, random } = this
    const change = `CREATE TABLE b AS SELECT min(n) FROM ${numbers(10_000)}`
    const more = random.pick([
      ['SAVEPOINT s', change, 'ROLLBACK TO s'],
      [change, 'ALTER TABLE b ADD y; ALTER TABLE b RENAME y TO "min(n)"'],
    ])
    const texts = [`INSERT INTO a VALUES(${id})`, ...more]
    const statements = texts.map((sql) => ({ isQuery: false, sql, params: new Uint8Array() }))
    client.request({ type: 'batch', databaseId: 0n, statements })
    await sleep(random.between(0, 8))
    client.request({ type: 'interrupt' })
    const first = await client.answer()
    if (first === 'empty' || first.includes('duplicate column')) this.ledger.refused.set(id, first)
    else this.judge(first, id)
    if (first !== 'empty') while ((await client.answer()) !== 'empty');
    return !first.startsWith('12 ')
  }

  /** Takes no rows while others write. */
  async dawdle(id: number): Promise<boolean> {
    this.client.socket.pause()
    this.client.requestQuery('SELECT one.b FROM ballast one, ballast')
    const { ledger } = this
    ledger.active--
    for (let naps = 0; naps < 500 && ledger.lastId < id + 20 && (naps < 20 || ledger.active > 0); naps++) await sleep(1)
    ledger.active++
    return false
  }

  /** Leaves it, or interrupts it, some turns later. */
  async giveUp(id: number): Promise<boolean> {
    const { client, random } = this
    if (random.chance(0.3)) client.requestQuery(random.pick(selects))
    else client.requestQuery(random.pick([...inserts, returning]), id)
    for (let turns = random.between(0, 30); turns > 0; turns--) await nextTurn()
    if (random.chance(0.5)) return false
    client.request({ type: 'interrupt' })
    while ((await client.answer()) !== 'empty');
    return true
  }
}

type Act = (visitor: Visitor, id: number) => Promise<boolean>

const write: Act = async (v, id) => v.stays(await v.client.exec(v.random.pick(inserts), id), id)
const otherActs: readonly Act[] = [
  (v) => v.read(),
  (v, id) => v.transaction(id, 'BEGIN'),
  (v, id) => v.transaction(id, 'BEGIN IMMEDIATE'),
  (v, id) => v.batch(id),
  (v, id) => v.giveUp(id),
  (v, id) => v.interruptBatch(id),
  (v, id) => v.dawdle(id),
  async (v, id) => v.stays(await v.query(returning, id), id),
  async (v, id) => v.stays(await v.query("INSERT INTO a VALUES(?), ('wrong') RETURNING x", id), id),
  async (v) => v.stays(await v.client.exec('VACUUM')),
  async (v, id) => {
    const ids = [id, ++v.ledger.lastId]
    const between = v.random.pick(['', `SELECT x FROM a, ${numbers(200)} WHERE n + x < 0`, 'VACUUM'])
    const answer = await v.client.exec([v.random.pick(inserts), between, inserts[0]].join(';'), ...ids)
    // The error of a statement says nothing of those before it.
    return v.stays(answer, ...ids.slice(answer.startsWith('9 ') ? 1 : 0))
  },
  (v) => v.readingTransactions(),
]

async function visit(server: TestServer, ledger: Ledger, random: Random, acts: readonly Act[]): Promise<void> {
  ledger.active++
  for (let left = actsPerClient; left > 0;) {
    const client = await WireClient.connect(server)
    const visitor = new Visitor(client, ledger, random)
    let stays = (await client.ask({ type: 'open', name: 'test', flags: 0n, vfs: '' })).type === 'db'
    while (stays && left-- > 0) stays = await random.pick(acts)(visitor, ++ledger.lastId)
    await client.end()
  }
  ledger.active--
}

/** Raft's moods, until `signal`. Faults come with requests, not with time: a slow machine has as many. */
async function replicate(
  { replicator, executor }: TestServer,
  ledger: Ledger,
  random: Random,
  signal: AbortSignal,
): Promise<void> {
  const handoverHaste = random.pick([0.05, 0.001])
  const [haste, unrest] = [random.pick([0.01, 0.1, 1]), random.pick([0, 0.05, 0.2])]
  const { pipelineEntriesMax } = replicator
  const handOver = async (): Promise<void> => {
    if (signal.aborted || !(replicator.isLeader || replicator.isTransferring)) return
    replicator.beginHandover()
    if (random.chance(0.5)) replicator.pipelineEntriesMax = 0 // as by another database
    await new Promise<void>((resolve) => replicator.afterHandover(resolve))
  }
  let seenId = 0
  let idleTurns = 0
  // With nothing to decide for so long it is a worker's turn, or a timer's: they get the processor.
  for (; !signal.aborted || !replicator.isLeader; await (idleTurns < 100 ? nextTurn() : sleep(1))) {
    const hasWaiting = replicator.lastApplied < replicator.lastIndex || replicator.confirmations > 0
    idleTurns = hasWaiting || replicator.isTransferring || seenId < ledger.lastId ? 0 : idleTurns + 1
    if (random.chance(haste)) replicator.commit(random.between(replicator.lastApplied, replicator.lastIndex))
    if (random.chance(haste)) replicator.confirmed()
    if (replicator.isTransferring && random.chance(handoverHaste)) {
      if (random.chance(0.3)) await replicator.loseLeadership()
      replicator.pipelineEntriesMax = pipelineEntriesMax
      replicator.becomeLeader()
      replicator.handedOver()
    } else if (seenId < ledger.lastId && random.chance(0.1)) {
      seenId = ledger.lastId
      replicator.mayAnswerRead = !random.chance(unrest)
      if (!random.chance(unrest)) continue
      if (replicator.isLeader && random.chance(0.3)) {
        await replicator.loseLeadership()
        replicator.becomeLeader()
        continue
      }
      void (random.chance(0.5) ? executor.drain.before(handOver) : handOver())
    }
  }
  replicator.mayAnswerRead = true
  replicator.commit()
}

for (let seed = firstSeed; seed < firstSeed + seeds; seed++)
  for (const hasLargeSchema of seed % 3 === 0 ? [false, true] : [false])
    test.serial(
      `what was acknowledged or shown is there, once, and what was refused is not: seed ${seed}${hasLargeSchema ? ', large schema' : ''}`,
      async (t) => {
        const random = new Random(seed)
        const mayBeBusy = seed % 4 === 0
        const busyTimeoutMs = mayBeBusy ? 20 : patientMs
        const limits = { checkpointFrames: random.pick([5, 100]), walFramesMax: 1000, busyTimeoutMs, drainMsMax: 20 }
        const server = await startServer(limits, { statementBudgetMs: 1, workerThreadsMax: random.pick([1, 8]) })
        t.teardown(() => server.close())
        const founder = await WireClient.open(server)
        await founder.exec(schema)
        if (hasLargeSchema) await founder.exec(`CREATE VIEW long AS SELECT '${'x'.repeat(40_000)}'`)
        await founder.end()
        server.replicator.auto = false
        server.replicator.pipelineEntriesMax = random.pick([1, 3, 100])
        const ledger = new Ledger(server.engine.database('test'), mayBeBusy, hasLargeSchema)
        const acts = [write, ...otherActs.filter(() => random.chance(0.6))]
        const end = new AbortController()
        const replicating = replicate(server, ledger, random, end.signal)
        try {
          await Promise.all(Array.from({ length: random.between(1, 6) }, () => visit(server, ledger, random, acts)))
          await until(() => server.engine.find('test')!.connections === 0)
        } finally {
          end.abort()
          await replicating
        }
        await until(() => server.engine.find('test')!.speculative === 0)
        const client = await WireClient.open(server)
        const present = new Set((await client.query('SELECT x FROM a')).rows.map(([x]) => x as number))
        t.deepEqual(
          {
            lost: [...ledger.happened].filter((id) => !present.has(id)),
            refused: [...ledger.refused].filter(([id]) => present.has(id)),
            twice: (await client.query('SELECT x FROM a WHERE x > 0 GROUP BY x HAVING count(*) > 1')).rows,
            errors: server.internalErrors,
          },
          { lost: [], refused: [], twice: [], errors: [] },
        )
        t.true(ledger.happened.size > 0)
        t.is(await client.value('PRAGMA integrity_check'), 'ok')
      },
    )

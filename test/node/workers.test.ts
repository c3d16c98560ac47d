/**
 * Worker threads in a real cluster: the simulator has none, and executor-random.test.ts has no followers. Most statements run
 * on workers, beside small direct writes, transfers, snapshots, dumps and a member that stops and comes back. A seed chooses
 * limits and requests; threads and sockets choose the order. `DQLITE_SEED` is the seed, `DQLITE_ACTS` how much is done.
 */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import test from 'ava'
import type { Client } from '../../lib/client/client.js'
import type { Engine } from '../../lib/engine/engine.js'
import { DqliteError } from '../../lib/errors.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import { Node } from '../../lib/node/node.js'
import { Random } from '../../lib/simulator/random.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { until } from '../support/wire.js'

const seed = Number(process.env.DQLITE_SEED ?? 1)
const actsMax = Number(process.env.DQLITE_ACTS ?? 300)
const clients = 6
/** Faults come with acts, not with time: a slow machine has as many. */
const actsPerFault = 25
const [accounts, balance] = [100, 1000]

const numbers = (count: number) =>
  `(WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT ${count}) SELECT n FROM c)`
/** 1, after more than a budget. */
const slowOne = `(SELECT min(n) FROM ${numbers(10_000)})`
/** Is compiled on a worker. */
const long = (sql: string) => sql.replace(' ', ` /* ${'x'.repeat(40_000)} */ `)

/** Each id moves money between accounts on different pages; one in `large` also writes a command that a worker encodes. */
const schema = `CREATE TABLE ids(id INT); CREATE INDEX by_id ON ids(id);
  CREATE TABLE bank(n INTEGER PRIMARY KEY, money, b);
  INSERT INTO bank SELECT n - 1, ${balance}, zeroblob(3000) FROM ${numbers(accounts)};
  CREATE TRIGGER move AFTER INSERT ON ids BEGIN
    UPDATE bank SET money = money - 1 WHERE n = new.id % ${accounts};
    UPDATE bank SET money = money + 1 WHERE n = new.id / 7 % ${accounts};
  END;
  CREATE VIEW large AS SELECT id FROM ids;
  CREATE TRIGGER large INSTEAD OF INSERT ON large BEGIN
    INSERT INTO ids VALUES(new.id); UPDATE bank SET b = zeroblob(3000) || new.id;
  END;
  CREATE TABLE ballast(b)`
const small = 'INSERT INTO ids VALUES(?)'
const inserts = [
  small,
  long(small),
  'INSERT INTO large VALUES(?)',
  `INSERT INTO ids VALUES(? * ${slowOne})`,
  `INSERT INTO large VALUES(? * ${slowOne})`,
]
const chores = [
  `DELETE FROM ids WHERE id = -${slowOne}`,
  `DELETE FROM ids WHERE id = -${slowOne}`,
  'DELETE FROM ballast',
  'VACUUM',
  'CREATE INDEX IF NOT EXISTS by_money ON bank(money, b)',
  'DROP INDEX IF EXISTS by_money',
]
const selects = ['SELECT money FROM bank', `SELECT money * ${slowOne} money, b FROM bank`, long('SELECT * FROM bank')]

class Ledger {
  readonly acknowledged: number[] = []
  readonly refused: number[] = []
  lastId = 0

  /** Of a request that writes `id`, or nothing. */
  async judge(request: Promise<unknown>, id?: number): Promise<void> {
    try {
      await request
      if (id !== undefined) this.acknowledged.push(id)
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      if (error.outcome === 'unknown') return
      if (!error.retryable && !error.message.includes('walFramesMax')) throw error
      if (id !== undefined) this.refused.push(id)
    }
  }
}

async function audit(reader: Pick<Client, 'query'>, sql: string, signal?: AbortSignal): Promise<void> {
  const rows = await reader.query<{ money: number }>(sql, [], { signal })
  assert.equal(
    rows.reduce((sum, { money }) => sum + money, 0),
    accounts * balance,
  )
}

function inSomeTurns(random: Random): AbortSignal {
  const controller = new AbortController()
  const count = (left: number): void => void (left === 0 ? controller.abort() : setImmediate(count, left - 1))
  count(random.between(1, 100))
  return controller.signal
}

type Act = (client: Client, ledger: Ledger, random: Random, id: number) => Promise<void>

const acts: readonly Act[] = [
  (client, ledger, random, id) => ledger.judge(client.exec(random.pick(inserts), [id]), id),
  async (client, ledger) => {
    for (let i = 0; i < 5; i++) await ledger.judge(client.exec(small, [++ledger.lastId]), ledger.lastId)
  },
  (client, ledger, random) => ledger.judge(client.exec(random.pick(chores))),
  (client, ledger, random) => ledger.judge(audit(client, random.pick(selects))),
  (client, ledger, random, id) =>
    ledger.judge(client.exec(random.pick(inserts), [id], { signal: inSomeTurns(random) }), id),
  (client, ledger, random) => ledger.judge(audit(client, random.pick(selects), inSomeTurns(random))),
  (client, ledger, _, id) => ledger.judge(client.query(`${inserts[3]!} RETURNING zeroblob(5000)`, [id]), id),
  (client, ledger, random) => {
    const id = ledger.acknowledged.at(-1)
    const find = async (): Promise<void> => {
      const sql = `SELECT id FROM ids WHERE id = ? * ${random.pick(['1', slowOne])}`
      if (id !== undefined) assert.deepEqual(await client.query(sql, [id]), [{ id }])
    }
    return ledger.judge(find())
  },
  (client, ledger, random, id) => {
    const undone = ++ledger.lastId
    ledger.refused.push(undone)
    const transaction = client.transaction(
      async (tx) => {
        await audit(tx, random.pick(selects))
        await tx.exec(random.pick(inserts), [id])
        await tx.exec('SAVEPOINT s')
        await tx.exec(random.pick(inserts), [undone])
        await tx.exec('ROLLBACK TO s')
        // So many pages are committed by a worker.
        if (random.chance(0.3))
          await tx.exec(`REPLACE INTO ballast(rowid, b) SELECT n, zeroblob(3000) || ? FROM ${numbers(400)}`, [id])
      },
      { mode: random.pick(['deferred', 'immediate']), signal: random.chance(0.2) ? inSomeTurns(random) : undefined },
    )
    return ledger.judge(transaction, id)
  },
]

function digestOf(engine: Engine): string {
  const image = engine.database('app').openImage()
  const bytes = Buffer.alloc(image.byteLength)
  image.read(bytes)
  image.close()
  return createHash('sha256').update(bytes).digest('hex')
}

test(`members have the same bytes, with what was acknowledged and nothing that was refused: seed ${seed}`, async (t) => {
  const random = new Random(seed)
  const limits = {
    statementBudgetMs: 1,
    checkpointFrames: random.pick([5, 100]),
    walFramesMax: 1000,
    workerThreadsMax: random.pick([2, 8]),
    snapshotThreshold: 16,
    snapshotTrailing: 16,
    snapshotLogBytesMax: 1024 * 1024,
    reconnectMs: 20,
  }
  const errors: string[] = []
  const members: { engine: Engine; dir: string }[] = []
  const optionsOf = (id: number): Partial<NodeOptions> => ({
    limits,
    seams: { onOpened: ({ engine, directory }) => (members[id - 1] = { engine, dir: directory.dir }) },
    onWarning: (text) => void (text.startsWith('internal error') && errors.push(text)),
    onFailure: (error) => errors.push(error.message),
  })
  const nodes = await startNodes(t, 3, optionsOf)
  const admin = clientOf(t, nodes)
  await admin.exec(schema)

  const ledger = new Ledger()
  const progress = new EventEmitter()
  let done = 0
  const actsPassed = async (count: number): Promise<void> => {
    for (const end = Math.min(done + count, actsMax); done < end;) await once(progress, 'act')
  }
  const visit = async (client: Client): Promise<void> => {
    while (done < actsMax) {
      await random.pick(acts)(client, ledger, random, ++ledger.lastId)
      done += 1
      progress.emit('act')
    }
  }
  const disturb = async (): Promise<void> => {
    for (let round = 1; done < actsMax; round++) {
      await ledger.judge(admin.dump())
      await actsPassed(actsPerFault)
      const at = random.between(0, 2)
      const { id, address } = nodes[at]!
      if (round % 4 !== 1) {
        await ledger.judge(admin.transfer())
        continue
      }
      await nodes[at]!.close()
      await actsPassed(2 * actsPerFault)
      // Until it needs a snapshot, whoever leads.
      const { lastIndex } = nodes[at]!.status
      const reachesBack = (other: Node): boolean => other.status.lastIndex - other.metrics().log.entries <= lastIndex
      while (nodes.some((other, i) => i !== at && reachesBack(other)))
        await ledger.judge(admin.exec(inserts[2]!, [++ledger.lastId]), ledger.lastId)
      const node = await Node.start({ id, address, dir: members[at]!.dir, ...optionsOf(at + 1) })
      t.teardown(() => node.close())
      nodes[at] = node
    }
  }
  const work = [disturb(), ...Array.from({ length: clients }, () => visit(clientOf(t, nodes)))]
  await Promise.all(work).finally(() => (done = actsMax))

  await admin.exec(small, [0]) // behind all that was given up
  const present = await admin.query<{ id: number }>('SELECT id FROM ids')
  const ids = new Set(present.map(({ id }) => id))
  t.deepEqual(
    {
      lost: ledger.acknowledged.filter((id) => !ids.has(id)),
      refused: ledger.refused.filter((id) => ids.has(id)),
      twice: present.length - ids.size,
      errors,
    },
    { lost: [], refused: [], twice: 0, errors: [] },
  )
  await audit(admin, selects[0]!)
  t.deepEqual(await admin.query('PRAGMA integrity_check'), [{ integrity_check: 'ok' }])
  await until(() => new Set(nodes.map(({ status }) => status.lastApplied)).size === 1)
  t.is(new Set(members.map(({ engine }) => digestOf(engine))).size, 1)
  t.true(nodes.some((node) => node.metrics().snapshotsInstalled > 0))
  t.log(`${ledger.acknowledged.length} of ${ids.size} acknowledged`)
})

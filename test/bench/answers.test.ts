/** No figure comes of a run that did not do what its row says. The cluster is a stand-in that says what a test sets. */
import test from 'ava'
import type { RunningDqlite } from '../../bench/systems/dqlite.js'
import { readChecked, type CheckedRead } from '../../bench/systems/own-load.js'
import { measureReads } from '../../bench/workloads/followers.js'
import { measureLoad } from '../../bench/workloads/load.js'
import { measurePaging, pagingSystems } from '../../bench/workloads/paging.js'
import type { Client } from '../../lib/client/client.js'

const oneSecond = { clients: 1, warmupSeconds: 0, seconds: 1 }

/** `cluster` is told whether the load is over. */
function standIn(name: string, answered: number, cluster: (isOver: () => boolean) => object): RunningDqlite {
  let isOver = false
  const runOwn = async () => {
    isOver = true
    return { opsPerSecond: answered, p50Ms: 1, p99Ms: 1, busy: 0, errors: 0, threads: 1 }
  }
  return { name, pids: [], runOwn, cluster: cluster(() => isOver) } as unknown as RunningDqlite
}

test('a read that gives another row, another sum or nothing ends the run', async (t) => {
  const read = (what: CheckedRead, ...values: unknown[]) =>
    readChecked({ query: async () => values.map((value) => ({ value })) } as unknown as Client, what)
  await read({ of: 'key', rows: 1 }, Buffer.from('000'))
  await read({ of: 'sum', rows: 4 }, 10)
  await t.throwsAsync(read({ of: 'key', rows: 1 }, Buffer.from('001')), { message: /1 instead of 0/ })
  await t.throwsAsync(read({ of: 'key', rows: 1 }), { message: /undefined instead of 0/ })
  await t.throwsAsync(read({ of: 'sum', rows: 4 }, 6), { message: /6 instead of 10/ })
})

test('nine reads of ten must have run where their row says, all on some node, and in one term', async (t) => {
  const measure = (readFrom: 'leader' | 'follower', runs: number[], { answered = 100, laterTerm = 1 } = {}) => {
    const system = standIn('ours', answered, (isOver) => ({
      addresses: ['follower', 'leader'],
      leader: async () => ({ pid: process.pid, options: { address: 'leader' } }),
      metrics: async () =>
        runs.map((more) => ({
          term: isOver() ? laterTerm : 1,
          statements: [{ id: 1, sql: 'SELECT 1', runs: 1000 + (isOver() ? more : 0) }],
        })),
    }))
    return measureReads(system, { ...oneSecond, kind: 'select', oneClient: { readFrom } })
  }
  t.like(await measure('follower', [90, 10]), { followersPercent: 90 })
  t.like(await measure('leader', [10, 90]), { followersPercent: 10 })
  await t.throwsAsync(measure('follower', [89, 11]), { message: /followers have run 89 %/ })
  await t.throwsAsync(measure('leader', [11, 89]), { message: /followers have run 11 %/ })
  await t.throwsAsync(measure('leader', [0, 99]), { message: /100 reads were answered, and the nodes have run 99/ })
  await t.throwsAsync(measure('leader', [0, 99], { answered: 0 }), { message: /^0 reads were answered/ })
  await t.throwsAsync(measure('leader', [0, 100], { laterTerm: 2 }), { message: /an election/ })
})

test("every node's pages must be where their row says", async (t) => {
  const [inMemory, limited] = pagingSystems.map(({ name }) => name) as [string, string]
  const measure = (name: string, onDisk: number[], { answered = 100 } = {}) => {
    const system = standIn(name, answered, () => ({
      metrics: async () =>
        onDisk.map((diskBytes) => ({ processBytes: 1e8, databases: [{ name: 'bench', bytes: 3e7, diskBytes }] })),
    }))
    return measurePaging(system, { ...oneSecond, kind: 'insert' })
  }
  t.like(await measure(limited, [1e8, 1e8]), { pagesMB: 130, onDiskMB: 100 })
  t.like(await measure(inMemory, [0, 0]), { pagesMB: 30, onDiskMB: 0 })
  await t.throwsAsync(measure(limited, [1e8, 6e7]), { message: /and 60000000 on disk/ })
  await t.throwsAsync(measure(inMemory, [0, 4096]), { message: /and 4096 on disk/ })
  await t.throwsAsync(measure(inMemory, [0], { answered: 0 }), { message: /no request was answered/ })
})

test('the writes that a figure counts must have added their rows', async (t) => {
  for (const [kind, rows] of [
    ['insert', 100],
    ['mixed', 5],
    ['batch', 1000],
  ] as const) {
    const measure = (added: number) => {
      const counts = [7, 7 + added]
      const system = Object.assign(
        standIn('ours', 100, () => ({})),
        { rowsIn: async () => counts.shift()! },
      )
      return measureLoad(system, { ...oneSecond, kind }, (load) => system.runOwn(load, []))
    }
    await measure(rows)
    await t.throwsAsync(measure(rows - 1), { message: /100 requests have added \d+ rows/ })
  }
})

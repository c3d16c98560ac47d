/** For how long large work holds the event loops of three nodes, and that of its caller: an application that embeds a node has both in one. */
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Client } from '../../lib/client/client.js'
import type { NodeMetrics } from '../../lib/codec/node-metrics.js'
import { askProbe } from '../probe.js'
import type { Column, Figures } from '../report/measurement.js'
import { quantile } from '../report/statistics.js'
import type { DqliteCluster } from '../systems/dqlite-cluster.js'
import { keyOf } from '../systems/own-load.js'
import { watchLoop } from './loop-watch.js'

export const loopColumns: readonly Column[] = [
  { key: 'maxMs', title: 'held, longest ms', unit: 'ms' },
  { key: 'p99Ms', title: 'p99 ms', unit: 'ms' },
  { key: 'long', title: 'times over 10 ms', unit: 'count' },
  { key: 'callerMaxMs', title: "the caller's, longest ms", unit: 'ms' },
  { key: 'seconds', title: 'work s', unit: 'seconds' },
]

export const loopSizeMB = 200

/** Snapshots come soon, and whoever has missed one needs it. */
export const loopSettings = {
  preload: fileURLToPath(new URL('loop-probe.js', import.meta.url)),
  flags: ['--snapshot-threshold=64', '--snapshot-trailing=64', `--set=snapshotLogBytesMax=${loopSizeMB * 1e6}`],
}

const clients = 64
const timeoutMs = 120_000
const askEveryMs = 50

type Work = (client: Client, cluster: DqliteCluster) => Promise<unknown>

const rewrite = (client: Client, from: number, rows: number) =>
  client.exec('UPDATE kv SET value = randomblob(length(value)) WHERE key >= ? AND key < ?', [
    keyOf(from),
    keyOf(from + rows),
  ])

async function writeUntilSnapshots(client: Client, count: number): Promise<void> {
  const taken = async () => (await client.metrics())!.snapshotsTaken
  for (const wanted = (await taken()) + count; (await taken()) < wanted;)
    for (let row = 0; row < 10_000; row += 200) await rewrite(client, row, 200)
}

let huge: Buffer | undefined
/** To make it is the program's work, and takes as long as the client's. */
const hugeValue = (): Buffer => (huge ??= Buffer.alloc(30e6, 'a'))

/** What is before `work` is not measured. */
export const loopCases: readonly { readonly title: string; readonly before?: Work; readonly work: Work }[] = [
  { title: 'nothing', work: () => sleep(2000) },
  { title: 'writes, checkpoints and a snapshot', work: (client) => writeUntilSnapshots(client, 1) },
  { title: 'one UPDATE of 50,000 rows', work: (client) => rewrite(client, 0, 50_000) },
  {
    title: `${clients} clients that sum 5,000 rows`,
    work: (client) =>
      Promise.all(
        Array.from({ length: 20 * clients }, () =>
          client.query('SELECT sum(length(value)) FROM kv WHERE rowid < 5000'),
        ),
      ),
  },
  {
    title: 'a scan of all rows',
    async work(client) {
      for await (const row of client.stream('SELECT * FROM kv')) void row
    },
  },
  {
    title: 'a scan of their keys',
    async work(client) {
      for await (const row of client.stream('SELECT rowid, key FROM kv')) void row
    },
  },
  {
    title: 'a batch of 10,000 updates',
    work: (client) =>
      client.batch(
        Array.from({ length: 10_000 }, (_, i) => [
          'UPDATE kv SET value = randomblob(length(value)) WHERE rowid = ?',
          [i + 1],
        ]),
      ),
  },
  {
    title: 'a value of 30 MB is sent, changed and deleted in a transaction',
    before: () => Promise.resolve(hugeValue()),
    work: (client) =>
      client.transaction(async (tx) => {
        await tx.exec("INSERT INTO kv (key, value) VALUES ('huge', ?)", [hugeValue()])
        await tx.exec("UPDATE kv SET value = upper(value) WHERE key = 'huge'")
        await tx.exec("DELETE FROM kv WHERE key = 'huge'")
      }),
  },
  { title: 'a dump', work: (client) => client.dump() },
  {
    title: 'a snapshot is sent and restored',
    async before(client) {
      await client.assign(3, 'spare')
      const missedIndex = (await client.metrics())!.lastIndex + 1
      // The leader keeps its log for a while for one that may come back (decision 50).
      const hasMissed = ({ lastIndex, log }: NodeMetrics): boolean => lastIndex - log.entries >= missedIndex
      while (!hasMissed((await client.metrics())!)) await writeUntilSnapshots(client, 1)
    },
    async work(client, { addresses }) {
      const installed = async () => (await client.metrics({ address: addresses[2]! }))!.snapshotsInstalled
      const before = await installed()
      await client.assign(3, 'voter')
      if ((await installed()) === before) throw new Error('the third member has caught up without a snapshot')
    },
  },
]

export async function measureLoop(
  cluster: DqliteCluster,
  { before, work }: (typeof loopCases)[number],
): Promise<Figures> {
  const client = new Client({ addresses: cluster.addresses, database: 'bench', sessionsMax: clients, timeoutMs })
  const ask = () => Promise.all(cluster.pids.map((pid) => askProbe<number[]>(pid)))
  const own = watchLoop()
  try {
    await before?.(client, cluster)
    // Twice: a long answer holds the loop itself.
    await ask()
    await ask()
    own.take()
    const beganMs = performance.now()
    await work(client, cluster)
    await whenAllHaveApplied(client, cluster)
    const seconds = (performance.now() - beganMs) / 1000
    const callerMaxMs = own.take().reduce((a, b) => Math.max(a, b), 0)
    const byNode = (await ask()).map((heldMs) => heldMs.sort((a, b) => a - b))
    return {
      maxMs: Math.max(...byNode.map((heldMs) => heldMs.at(-1) ?? 0)),
      p99Ms: Math.max(...byNode.map((heldMs) => quantile(heldMs, 0.99))),
      long: byNode.flat().filter((ms) => ms > 10).length,
      callerMaxMs,
      seconds,
    }
  } finally {
    own.stop()
    await client.close()
  }
}

/** Nobody tells a client of that. */
async function whenAllHaveApplied(client: Client, { addresses }: DqliteCluster): Promise<void> {
  const { commitIndex } = (await client.metrics())!
  const signal = AbortSignal.timeout(timeoutMs)
  for (const address of addresses)
    while ((await client.metrics({ address, signal }))!.lastApplied < commitIndex) await sleep(askEveryMs)
}

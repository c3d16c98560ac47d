/**
 * The same reads at the leader and at a follower (decision 29): what the leader is spared. Does not take the client's word for
 * where they ran, as that asks the leader whenever a follower fails: the nodes count them.
 */
import type { NodeMetrics } from '../../lib/codec/node-metrics.js'
import { costsOf } from '../process-costs.js'
import type { Column, Figures } from '../report/measurement.js'
import type { RunningDqlite } from '../systems/dqlite.js'
import type { OwnLoad } from '../systems/own-load.js'
import { loadColumns, measureLoad } from './load.js'

export const followersColumns: readonly Column[] = [
  ...loadColumns.filter(({ key }) => ['opsPerSecond', 'p50Ms', 'p99Ms', 'errors'].includes(key)),
  { key: 'leaderUs', title: "leader's CPU µs / read", unit: 'µs' },
  { key: 'followersPercent', title: 'run by followers %', unit: 'count' },
]

export const followersRows = 20_000

export const readers = [
  { name: 'leader', oneClient: { readFrom: 'leader' } },
  { name: 'follower', oneClient: { readFrom: 'follower' } },
  { name: 'follower, staleMsMax 1000', oneClient: { readFrom: 'follower', staleMsMax: 1000 } },
] as const

const clients = 8
export const followerCases = (['key', 'sum'] as const).map((of) => ({
  title: `${of === 'key' ? 'select by key' : `sum of ${followersRows.toLocaleString('en-US')} rows`}, ${clients} calls at once`,
  load: { kind: 'select', clients, read: { of, rows: followersRows } } as const,
}))

/** Below it a row would not show what its name says. */
const rightPlacePercentMin = 90

function selectsBetween(before: NodeMetrics, after: NodeMetrics): number {
  const earlier = new Map(before.statements!.map(({ id, runs }) => [id, runs]))
  const selects = after.statements!.filter(({ sql }) => sql.startsWith('SELECT'))
  return selects.reduce((sum, { id, runs }) => sum + runs - (earlier.get(id) ?? 0), 0)
}

export async function measureReads(system: RunningDqlite, options: OwnLoad): Promise<Figures> {
  const { cluster } = system
  const leader = await cluster.leader()
  const before = await cluster.metrics()
  const costsBefore = await costsOf([leader.pid])
  const figures = await measureLoad(system, options, () => system.runOwn(options, ['bench']))
  const leaderSeconds = (await costsOf([leader.pid])).cpuSeconds - costsBefore.cpuSeconds
  const after = await cluster.metrics()
  if (after.some(({ term }, i) => term !== before[i]!.term)) throw new Error('there was an election during the reads')

  const selects = after.map((node, i) => selectsBetween(before[i]!, node))
  const reads = selects.reduce((sum, each) => sum + each)
  const answered = Math.round(figures['opsPerSecond']! * options.seconds)
  if (answered === 0 || reads < answered)
    throw new Error(`${answered} reads were answered, and the nodes have run ${reads}`)
  const leaderPercent = (100 * selects[cluster.addresses.indexOf(leader.options.address)]!) / reads
  const followersPercent = 100 - leaderPercent
  const { readFrom = 'leader' } = options.oneClient ?? {}
  if ((readFrom === 'leader' ? leaderPercent : followersPercent) < rightPlacePercentMin)
    throw new Error(`with readFrom ${readFrom}, followers have run ${followersPercent.toFixed(0)} % of ${reads} reads`)
  return { ...figures, leaderUs: (leaderSeconds * 1e6) / reads, followersPercent }
}

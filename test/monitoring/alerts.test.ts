/**
 * `examples/alerts.yml`, evaluated by Prometheus' own `promtool`. Members are brought into a state and scraped once; the minutes
 * for which they stay so pass in `promtool` alone.
 */
import type { ExecutionContext } from 'ava'
import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import path from 'node:path'
import { Registry } from '@prometheus-io/client'
import type { NodeMetrics } from '../../lib/codec/node-metrics.js'
import { collectMetrics } from '../../lib/monitoring/prometheus.js'
import { Node } from '../../lib/node/node.js'
import { Authority } from '../support/certificates.js'
import { freeAddress } from '../support/cluster.js'
import { exampleMetrics } from '../support/example-metrics.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { smallReserve, temporaryDirectory } from '../support/temporary.js'
import { unless } from '../support/unless.js'
import { until } from '../support/wire.js'

const rules = path.join(import.meta.dirname, '../../../examples/alerts.yml')
const promtool = (args: readonly string[], input = '') => spawnSync('promtool', args, { input, encoding: 'utf8' })
const test = unless(promtool(['--version']).status === 0 ? undefined : 'no promtool on the PATH')

const scrapesPerMinute = 4

/** For so many minutes the members say this; undefined: that one does not answer. */
type Period = readonly [minutes: number, members: readonly (NodeMetrics | undefined)[]]

function scrape(metrics: NodeMetrics): Promise<string> {
  const registry = new Registry()
  collectMetrics({ metrics: () => metrics }, registry)
  return registry.metrics()
}

/** What Prometheus would have stored, in the notation of `promtool test rules`. */
async function seriesOf(periods: readonly Period[]): Promise<{ series: string; values: string }[]> {
  const scrapes: Map<string, string>[] = []
  for (const [minutes, members] of periods) {
    const samples = new Map<string, string>()
    for (const [i, metrics] of members.entries()) {
      const text = metrics === undefined ? 'up 0' : `up 1\n${await scrape(metrics)}`
      for (const [, name, labels = '', value] of text.matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm))
        samples.set(`${name}{job="dqlite-a",instance="${i + 1}",${labels}}`, value!)
    }
    for (let i = 0; i < minutes * scrapesPerMinute; i++) scrapes.push(samples)
  }
  return [...new Set(scrapes.flatMap((samples) => [...samples.keys()]))].map((series) => ({
    series,
    values: scrapes.map((samples) => samples.get(series) ?? 'stale').join(' '),
  }))
}

/** These alerts have fired at some time, and no others. */
async function raises(t: ExecutionContext, alerts: readonly string[], ...periods: readonly Period[]): Promise<void> {
  const interval = `${60 / scrapesPerMinute}s`
  const expectation = {
    expr: 'group by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))',
    eval_time: `${60 * periods.reduce((sum, [minutes]) => sum + minutes, 0)}s`,
    exp_samples: alerts.map((name) => ({ labels: `{alertname="Dqlite${name}"}`, value: 1 })),
  }
  const tests = [{ interval, input_series: await seriesOf(periods), promql_expr_test: [expectation] }]
  const file = path.join(temporaryDirectory(t), 'test.yml')
  writeFileSync(file, JSON.stringify({ rule_files: [rules], evaluation_interval: interval, tests }))
  const { status, stdout, stderr } = promtool(['test', 'rules', file])
  t.is(status, 0, stdout + stderr)
}

const metricsOf = (nodes: readonly Node[]): NodeMetrics[] => nodes.map((node) => node.metrics())

async function metricsWhen(nodes: readonly Node[], isSo: (all: NodeMetrics[]) => boolean): Promise<NodeMetrics[]> {
  let all: NodeMetrics[] = []
  await until(() => isSo((all = metricsOf(nodes))))
  return all
}

/** How many others the leader hears. */
const heardIn = (all: readonly NodeMetrics[]): number =>
  all.flatMap(({ followers }) => followers).filter(({ isHeard }) => isHeard).length

const quick = { networkLatencyNs: 60e6 }

test('promtool finds no fault with the rules, nor with a scrape', async (t) => {
  const [leader] = await startNodes(t, 2)
  for (const { status, stdout, stderr } of [
    promtool(['check', 'rules', rules]),
    promtool(['check', 'metrics'], await scrape(leader!.metrics())),
  ])
    t.is(status, 0, stdout + stderr)
})

test('members that are gone raise alerts, and a restart does not', async (t) => {
  const nodes = await startNodes(t, 3, quick)
  const well = await metricsWhen(nodes, (all) => heardIn(all) === 2)
  await nodes[2]!.close()
  const two = await metricsWhen(nodes.slice(0, 2), (all) => heardIn(all) === 1)
  await nodes[1]!.close()
  const [one] = await metricsWhen(nodes.slice(0, 1), ([first]) => first!.leader === undefined)
  const oneGone = [...two, undefined]
  const twoGone = [one, undefined, undefined]

  await raises(t, [], [5, well], [1, oneGone], [0.5, twoGone], [20, well])
  await raises(t, ['MemberDown', 'MemberUnheard'], [1, well], [3, oneGone])
  await raises(t, ['MemberDown', 'NoLeader'], [1, well], [3, twoGone])
  await raises(t, ['MemberDown'], [1, well], [3, [undefined, undefined, undefined]])
})

test('a spare, which knows no leader and is not heard, raises none', async (t) => {
  const [leader] = await startNodes(t, 1)
  const address = await freeAddress()
  await using spare = await Node.start({ id: 2, address, dir: temporaryDirectory(t), limits: smallReserve })
  await clientOf(t, [leader!]).add({ id: 2n, address, role: 'spare' })
  await raises(t, [], [30, metricsOf([leader!, spare])])
})

test('a disk that has stalled raises an alert', async (t) => {
  const disk = new StoppingDisk()
  const nodes = await startNodes(t, 3, (id) => ({ ...quick, limits: { slowDiskMs: 100 }, ...(id === 3 && { disk }) }))
  t.teardown(() => disk.goOn())
  disk.isStopped = true
  await clientOf(t, nodes).exec('CREATE TABLE a (x)')
  const stalled = await metricsWhen(
    nodes.slice(2),
    ([third]) => third!.disk === 'stalled' && third!.leader !== undefined,
  )
  await raises(t, ['DiskIsBad'], [2, stalled])
})

test('a snapshot raises an alert if it does not arrive, and none while a member joins', async (t) => {
  const [leader] = await startNodes(t, 1, { limits: { snapshotThreshold: 4, snapshotTrailing: 4 } })
  const db = clientOf(t, [leader!])
  for (let i = 0; leader!.metrics().snapshotsTaken < 3; i++) await db.exec(`CREATE TABLE t${i} (x)`)
  const alone = metricsOf([leader!])
  const disk = new StoppingDisk()
  const address = await freeAddress()
  const joiner = await Node.start({ id: 2, address, dir: temporaryDirectory(t), disk, limits: smallReserve })
  t.teardown(() => joiner.close())
  t.teardown(() => disk.goOn())
  disk.stoppedFiles = /tmp-/
  await db.add({ id: 2n, address, role: 'standby' })
  const sending = await metricsWhen([leader!, joiner], (all) => disk.waiting > 0 && heardIn(all) === 1)
  disk.goOn()
  await db.assign(2n, 'voter')
  const joined = metricsOf([leader!, joiner])

  await raises(t, [], [1, alone], [3, sending], [20, joined])
  await raises(t, ['SnapshotDoesNotArrive'], [1, alone], [11, sending])
})

test('a certificate raises an alert in its last week', async (t) => {
  const inDays = (days: number): Date => new Date(Date.now() + days * 86_400_000)
  const authority = new Authority('tests only: authority', undefined, { notAfter: inDays(100) })
  const withDaysLeft = async (days: number): Promise<NodeMetrics[]> => {
    const tls = authority.issue({ names: ['127.0.0.1'], notAfter: inDays(days) })
    const options = { id: 1, address: await freeAddress(), dir: temporaryDirectory(t), limits: smallReserve }
    await using node = await Node.start({ ...options, tls })
    return [node.metrics()]
  }
  await raises(t, [], [1, await withDaysLeft(8)])
  await raises(t, ['CertificateEnds'], [1, await withDaysLeft(6)])
})

// The figures of these are made up. That members count them is tested where they are counted.

const led = { ...exampleMetrics, leader: { id: '1', address: 'h:1' } }

test('an entry that is contradicted raises an alert at once', async (t) => {
  await raises(t, ['CommittedEntryContradicted'], [1, [led]], [0.25, [{ ...led, conflictIndex: 7 }]], [1, [led]])
})

test('a member that stays far behind raises an alert', async (t) => {
  const behind = (lagEntries: number): NodeMetrics[] => [
    { ...led, followers: [{ id: '2', address: 'h:2', role: 'voter', state: 'replicate', isHeard: true, lagEntries }] },
  ]
  await raises(t, [], [5, behind(9000)], [20, behind(8000)])
  await raises(t, ['MemberLags'], [11, behind(9000)])
})

test('a new leader each minute raises an alert, and three in a rolling restart do not', async (t) => {
  const changes = (count: number): Period[] =>
    Array.from({ length: count + 1 }, (_, i) => [1, [{ ...led, leaderChanges: 1 + i }]])
  await raises(t, [], ...changes(3))
  await raises(t, ['LeadershipWanders'], ...changes(10))
})

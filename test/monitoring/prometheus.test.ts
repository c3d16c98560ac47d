/** The text that Prometheus scrapes, read back and compared with what the node says itself. */
import test from 'ava'
import { Registry } from '@prometheus-io/client'
import type { NodeMetrics } from '../../lib/codec/node-metrics.js'
import { collectMetrics, type Measured } from '../../lib/monitoring/prometheus.js'
import { clientOf, startNodes } from '../support/nodes.js'

/** Values by name and labels, as text. */
function samplesOf(text: string): Map<string, number> {
  const lines = text.split('\n').filter((line) => line !== '' && !line.startsWith('#'))
  return new Map(
    lines.map((line) => [line.slice(0, line.lastIndexOf(' ')), Number(line.slice(line.lastIndexOf(' ') + 1))]),
  )
}

test('a scrape says what the node says, in base units', async (t) => {
  const nodes = await startNodes(t, 2)
  const [leader, follower] = nodes
  const client = clientOf(t, nodes)
  await client.exec('CREATE TABLE a (x)')
  const registry = new Registry()
  collectMetrics(leader!, registry)
  const samples = samplesOf(await registry.metrics())
  const metrics = leader!.metrics()
  t.is(samples.get('dqlite_raft_state{state="leader"}'), 1)
  t.is(samples.get('dqlite_raft_state{state="follower"}'), 0)
  t.is(samples.get('dqlite_member_role{role="voter"}'), 1)
  t.is(samples.get('dqlite_transactions_total'), 1)
  t.is(samples.get('dqlite_raft_commit_index'), metrics.commitIndex)
  t.is(samples.get('dqlite_log_size_bytes'), metrics.log.bytes)
  t.is(samples.get('dqlite_database_memory_bytes{database="app"}'), metrics.databases[0]!.bytes)
  t.is(samples.get(`dqlite_raft_follower_up{id="2",address="${follower!.address}",role="voter"}`), 1)
  t.is(samples.get(`dqlite_raft_follower_lag_entries{id="2",address="${follower!.address}",role="voter"}`), 0)
  t.is(samples.get('dqlite_commit_duration_seconds_count'), 1)
  t.is(samples.get('dqlite_commit_duration_seconds_bucket{le="+Inf"}'), 1)
  t.is(samples.get('dqlite_commit_duration_seconds_bucket{le="10"}'), 1)
  t.is(samples.get('dqlite_commit_duration_seconds_sum'), metrics.commitDurations.sumMs / 1000)

  await client.exec('CREATE TABLE b (x)')
  t.is(samplesOf(await registry.metrics()).get('dqlite_transactions_total'), 2, 'it is counted once')
  const json = await registry.getMetricsAsJSON()
  t.true(json.every(({ help }) => help.length > 0))
})

test('a member that is closed knows no leader', async (t) => {
  const [, follower] = await startNodes(t, 2)
  const registry = new Registry()
  collectMetrics(follower!, registry)
  t.is(samplesOf(await registry.metrics()).get('dqlite_raft_leader_known'), 1)
  await follower!.close()
  t.is(samplesOf(await registry.metrics()).get('dqlite_raft_leader_known'), 0)
})

test('who is sent a snapshot shows, though the leader does not know its lag', async (t) => {
  const [node] = await startNodes(t, 1)
  const follower = { address: 'h:1', role: 'voter', isHeard: true } as const
  const followers = [
    { ...follower, id: '2', state: 'snapshot' },
    { ...follower, id: '3', state: 'replicate' },
  ] as const
  const registry = new Registry()
  collectMetrics({ metrics: () => ({ ...node!.metrics(), followers }) }, registry)
  const samples = samplesOf(await registry.metrics())
  t.deepEqual(
    [2, 3].map((id) => samples.get(`dqlite_raft_follower_gets_snapshot{id="${id}",address="h:1",role="voter"}`)),
    [1, 0],
  )
})

test('a scrape does not ask for statements, which it does not show', async (t) => {
  const [node] = await startNodes(t, 1)
  const told: NodeMetrics[] = []
  const registry = new Registry()
  collectMetrics({ metrics: (options) => told[told.push(node!.metrics(options)) - 1]! }, registry)
  await registry.metrics()
  t.deepEqual(
    told.map((metrics) => 'statements' in metrics),
    [false],
  )
  t.deepEqual(node!.metrics().statements, [])
  t.throws(() => node!.metrics({ statement: false } as never), { code: 'BAD_OPTION', message: /statements/ })
  t.throws(() => node!.metrics({ statements: 0 } as never), { code: 'BAD_OPTION', message: /statements/ })
})

test('what is left of the certificate is told in seconds, and has no end without TLS', async (t) => {
  const [node] = await startNodes(t, 1)
  const leftOf = async (measured: Measured): Promise<string | undefined> => {
    const registry = new Registry()
    collectMetrics(measured, registry)
    return /^dqlite_certificate_left_seconds (.*)$/m.exec(await registry.metrics())?.[1]
  }
  t.is(await leftOf(node!), '+Inf')
  for (const [leftMs, shown] of [
    [90_500, '90.5'],
    [-2000, '-2'],
  ] as const)
    t.is(await leftOf({ metrics: () => ({ ...node!.metrics(), certificate: { leftMs, isEnding: true } }) }), shown)
})

test('names follow the conventions of Prometheus', async (t) => {
  const [node] = await startNodes(t, 1)
  const registry = new Registry()
  collectMetrics(node!, registry)
  const kinds = [...(await registry.metrics()).matchAll(/^# TYPE (\S+) (\S+)$/gm)].map(([, name, type]) => [
    name!,
    type!,
  ])
  t.true(kinds.length > 20)
  for (const [name, type] of kinds) {
    t.regex(name!, /^dqlite_[a-z_]+$/)
    t.is(name!.endsWith('_total'), type === 'counter', name)
    t.notRegex(name!, /_ms$|_milliseconds/)
  }
})

test('two nodes need two registries', async (t) => {
  const [node] = await startNodes(t, 1)
  const registry = new Registry()
  collectMetrics(node!, registry)
  t.throws(() => collectMetrics(node!, registry), { message: /already been registered/ })
})

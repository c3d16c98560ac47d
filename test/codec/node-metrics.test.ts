/** Metrics as they travel: what is not whole is refused by name. */
import test from 'ava'
import { decodeNodeMetrics } from '../../lib/codec/node-metrics.js'
import { exampleMetrics as metrics } from '../support/example-metrics.js'

test('what a node says comes back as it was, with what a newer one adds', (t) => {
  t.like(decodeNodeMetrics(JSON.stringify({ ...metrics, more: 1 })), { ...metrics, more: 1 })
})

test('whatever is missing or of another kind is named', (t) => {
  const refuses = (value: unknown, message: string): void => {
    t.throws(() => decodeNodeMetrics(JSON.stringify(value)), { code: 'MALFORMED', message })
  }
  t.throws(() => decodeNodeMetrics('{'), { code: 'MALFORMED', message: 'metrics are not JSON' })
  refuses(null, 'metrics have no id')
  refuses([], 'metrics have no id')
  refuses({ ...metrics, term: '1' }, 'metrics have no term')
  refuses({ ...metrics, log: { entries: 1 } }, 'metrics have no log')
  refuses({ ...metrics, databases: [null] }, 'metrics have no databases')
  refuses({ ...metrics, commitDurations: { count: 1, sumMs: 1 } }, 'metrics have no commitDurations')
  refuses({ ...metrics, commitDurations: { count: 1, sumMs: 1, buckets: [] } }, 'metrics have no commitDurations')
  refuses({ ...metrics, followers: [{ id: '2' }] }, 'metrics have no followers')
  refuses({ ...metrics, leader: null }, 'metrics have no leader')
  for (const name of Object.keys(metrics).filter((name) => name !== 'role' && name !== 'leader'))
    refuses({ ...metrics, [name]: undefined }, `metrics have no ${name}`)
})

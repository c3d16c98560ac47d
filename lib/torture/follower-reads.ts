/**
 * Whether every follower answers queries. No history shows one that refuses them for good: a client then asks the leader, and says
 * nothing (decision 29). Does not know whether the answers are right.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { queryChannel, type QueryTrace } from '../channels.js'
import type { TortureCluster } from './torture-cluster.js'

/** Once all is well again; who has not answered by then counts as refusing. */
const patienceMs = 30_000
const pollMs = 20
const question = 'SELECT count(*) AS who_answers FROM sqlite_schema'

/** The names of those that do not. */
export async function refusingFollowers(cluster: TortureCluster, database: string): Promise<string[]> {
  const answered = new Set<string | undefined>()
  const note = (message: unknown): void => {
    const { sql, address } = message as QueryTrace
    if (sql === question) answered.add(address)
  }
  queryChannel.asyncEnd.subscribe(note)
  try {
    for (const deadlineMs = performance.now() + patienceMs; ; await sleep(pollMs)) {
      // A new one each time: it chooses by chance, and keeps to its choice.
      const client = await cluster.client({ database, readFrom: 'follower' })
      await client.query(question).finally(() => client.close())
      const leader = await cluster.leader()
      const silent = cluster.members.filter((member) => member !== leader && !answered.has(member.address))
      if (silent.length === 0 || performance.now() > deadlineMs) return silent.map(({ name }) => name)
    }
  } finally {
    queryChannel.asyncEnd.unsubscribe(note)
  }
}

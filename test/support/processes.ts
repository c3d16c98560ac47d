/**
 * Three of our nodes as processes of their own, for tests that kill and stop them. Ends everything that it started.
 */
import type { ExecutionContext } from 'ava'
import path from 'node:path'
import { LocalCluster } from '../../lib/cli/local-cluster.js'
import { temporaryDirectory } from './temporary.js'

export interface ProcessesOptions {
  /** 20 gives elections within a second: right for who kills leaders. Who wants no election but its own takes more. */
  readonly networkLatencyMs?: number
}

export async function startProcesses(
  t: ExecutionContext,
  { networkLatencyMs = 20 }: ProcessesOptions = {},
): Promise<LocalCluster> {
  t.timeout(180_000)
  const parent = temporaryDirectory(t)
  const cluster = await LocalCluster.start({
    dir: path.join(parent, 'cluster'),
    flags: ['--network-latency-ns', String(networkLatencyMs * 1e6)],
  })
  t.teardown(async () => {
    for (const node of cluster.nodes) await node.kill('SIGKILL')
  })
  return cluster
}

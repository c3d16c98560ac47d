/**
 * Gives a client in another language three of our nodes, logs its lines and believes its status. Knows nothing of what the
 * client checks, nor of how it was built; of its kills only that there is one.
 */
import type { ExecutionContext } from 'ava'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import path from 'node:path'
import { freePorts, NodeProcess } from '../../lib/cli/node-process.js'

const networkLatencyNs = 20_000_000

export interface ForeignClient {
  readonly program: string
  readonly args: (addresses: string, pids: string) => string[]
  readonly environment?: NodeJS.ProcessEnv
  /** The nodes' data directories are made in it. */
  readonly dir: string
  /** More flags for the nodes. */
  readonly flags?: readonly string[]
}

export async function runForeignClient(t: ExecutionContext, client: ForeignClient): Promise<void> {
  const { program, args, environment, dir, flags = [] } = client
  const nodes: NodeProcess[] = []
  t.teardown(() => Promise.all(nodes.map((node) => node.kill('SIGKILL'))))
  for (const [i, port] of (await freePorts(3)).entries())
    nodes.push(
      await NodeProcess.start({
        id: BigInt(i + 1),
        address: `127.0.0.1:${port}`,
        dir: path.join(dir, String(i + 1)),
        flags: ['--network-latency-ns', String(networkLatencyNs), ...flags],
      }),
    )

  const run = spawn(
    program,
    args(nodes.map((node) => node.options.address).join(), nodes.map((node) => node.pid).join()),
    { stdio: ['ignore', 'pipe', 'pipe'], env: { ...process.env, ...environment } },
  )
  t.teardown(() => run.kill('SIGKILL'))
  let output = ''
  run.stdout.setEncoding('utf8').on('data', (text: string) => (output += text))
  run.stderr.setEncoding('utf8').on('data', (text: string) => (output += text))
  const [status] = (await once(run, 'close')) as [number | null]
  for (const line of output.trimEnd().split('\n')) t.log(line)
  t.is(status, 0, output)
  await Promise.race(nodes.map((node) => node.ended)) // the end of the program may be heard of first
  // Who was not killed is still alive: no request of a foreign client brings a node down.
  t.is(nodes.filter((node) => node.hasEnded).length, 1)
}

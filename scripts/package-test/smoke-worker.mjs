// Only workers load the addon, one after the other: Node lets go of it when each ends.
import { once } from 'node:events'
import { Worker } from 'node:worker_threads'

for (const program of ['smoke.mjs', 'smoke.cjs']) {
  const [status] = await once(new Worker(new URL(program, import.meta.url)), 'exit')
  process.exitCode ||= status
}

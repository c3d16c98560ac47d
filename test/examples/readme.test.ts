/** The commands of the example's README, in a folder of their own, as somebody types them who has installed the package. */
import anyTest from 'ava'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs'
import path from 'node:path'
import { freePorts } from '../../lib/cli/node-process.js'
import { until } from '../app/support.js'
import { projectRoot } from '../support/readme-tables.js'
import { temporaryDirectory } from '../support/temporary.js'

const missing = ['openssl', 'curl'].find((tool) => spawnSync(tool, ['version']).error !== undefined)
if (missing !== undefined) console.log(`skipped: the README of examples/daemon needs ${missing}`)
const test = missing === undefined ? anyTest : anyTest.skip

test('its commands start three daemons, and an instance', async (t) => {
  t.timeout(180_000)
  const folder = temporaryDirectory(t)
  cpSync(path.join(projectRoot, 'examples', 'daemon'), folder, { recursive: true })
  mkdirSync(path.join(folder, 'node_modules'))
  symlinkSync(projectRoot, path.join(folder, 'node_modules', 'dqlite'))

  const ports = await freePorts(3)
  const [start, ask] = [...readFileSync(path.join(folder, 'README.md'), 'utf8').matchAll(/^```sh\n([^]*?)^```$/gm)].map(
    ([, commands]) => commands!.replaceAll(/844([123])/g, (_, i: string) => String(ports[Number(i) - 1])),
  )
  // One shell for all: it waits for a line between the two parts, and takes its daemons with it.
  const script = `${start!}\nread -r _\n${ask!}\nkill $(jobs -p)\nwait\necho ended`
  const shell = spawn('bash', ['-c', script], { cwd: folder, detached: true, stdio: ['pipe', 'pipe', 'pipe'] })
  let output = ''
  let warnings = ''
  shell.stdout.setEncoding('utf8').on('data', (chunk: string) => (output += chunk))
  shell.stderr.setEncoding('utf8').on('data', (chunk: string) => (warnings += chunk))
  const closed = once(shell, 'close')
  t.teardown(() => {
    if (!output.endsWith('ended\n')) process.kill(-shell.pid!, 'SIGKILL')
  })
  await until(() => output.match(/^ready$/gm)?.length === 3, 'three daemons')
  output = ''
  shell.stdin.end('\n')
  await closed
  t.is(
    output,
    '{"name":"web","status":"stopped"}\n{"name":"web","status":"running"}\n[{"name":"web","status":"running"}]\nended\n',
    warnings,
  )
})

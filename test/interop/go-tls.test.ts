/**
 * An unmodified go-dqlite client and driver against two of our nodes with mutual TLS. The Go program (go-tls/main.go) says
 * what it checks. Skipped where Go or Debian's package is absent.
 */
import test from 'ava'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { projectRoot } from '../../bench/machine.js'
import { freePorts, NodeProcess } from '../../lib/cli/node-process.js'
import { Authority } from '../support/certificates.js'
import { go, goEnvironment } from '../support/go-program.js'
import { temporaryDirectory } from '../support/temporary.js'

const goPath = '/usr/share/gocode'
const missing =
  go === undefined
    ? 'Go is not installed'
    : existsSync(path.join(goPath, 'src/github.com/canonical/go-dqlite/driver'))
      ? undefined
      : 'go-dqlite for Go is not installed'
if (missing !== undefined) console.log(`interop with go-dqlite over TLS is skipped: ${missing}`)
const whereGoIs = missing === undefined ? test : test.skip

whereGoIs("go-dqlite's client and driver speak TLS with our nodes, and members share one certificate", async (t) => {
  t.timeout(180_000)
  const dir = temporaryDirectory(t)
  const program = path.join(dir, 'go-tls')
  const build = spawnSync(go!, ['build', '-o', program, 'main.go'], {
    cwd: path.join(projectRoot, 'test/interop/go-tls'),
    encoding: 'utf8',
    env: { ...goEnvironment(), GO111MODULE: 'off', GOPATH: goPath },
  })
  t.is(build.status, 0, build.stderr)

  const pem = new Authority().issue({ names: ['cluster.example'] })
  for (const name of ['cert', 'key', 'ca'] as const) writeFileSync(path.join(dir, name), pem[name], { mode: 0o600 })
  const file = (name: string): string => path.join(dir, name)
  const flags = ['--tls-cert', file('cert'), '--tls-key', file('key'), '--tls-ca', file('ca')]
  const addresses = (await freePorts(2)).map((port) => `127.0.0.1:${port}`)
  for (const [i, address] of addresses.entries()) {
    const node = await NodeProcess.start({
      id: BigInt(i + 1),
      address,
      dir: path.join(dir, String(i + 1)),
      flags: [...flags, '--tls-server-name', 'cluster.example', '--network-latency-ns', '20000000'],
    })
    t.teardown(() => node.kill('SIGKILL'))
  }
  const client = spawn(
    program,
    ['--addr', addresses.join(), '--cert', file('cert'), '--key', file('key'), '--ca', file('ca')],
    { stdio: ['ignore', 'pipe', 'pipe'] },
  )
  t.teardown(() => client.kill('SIGKILL'))
  let output = ''
  client.stdout.setEncoding('utf8').on('data', (text: string) => (output += text))
  client.stderr.setEncoding('utf8').on('data', (text: string) => (output += text))
  const [status] = (await once(client, 'close')) as [number | null]
  for (const line of output.trimEnd().split('\n')) t.log(line)
  t.is(status, 0, output)
  t.regex(output, /refused: .*a certificate is needed, and none was shown/)
})

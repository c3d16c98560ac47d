/** Nodes in a process that has used up what they share with it: its file descriptors, as many clients make it, or libuv's threads. */
import test from 'ava'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { freeAddresses, quick, temporaryRoot } from '../app/support.js'

const library = JSON.stringify(new URL('../../lib/index.js', import.meta.url))

const program = (onWarning: string): string => `
  import fs from 'node:fs'
  import { Node, connect } from ${library}
  import { storageAddon } from ${JSON.stringify(new URL('../../lib/storage/addon-storage.js', import.meta.url))}
  const [dir, address] = process.argv.slice(1)
  const taken = []
  const end = (text) => { fs.writeSync(1, text); process.exit() }
  const takeAll = () => { try { for (;;) taken.push(fs.openSync('/dev/null')) } catch {} }
  let isWarned = false
  const node = await Node.start({
    id: 1, address, dir, seams: { segmentBytes: 65536 },
    onFailure: ({ message }) => end(message),
    onWarning: (text) => { if (/no file descriptor/.test(text)) { isWarned = true; ${onWarning} } },
  })
  const db = await connect({ addresses: [address], database: 'app' })
  await db.exec('CREATE TABLE t (a)')
  // Whatever the node closes, somebody else takes.
  const { open } = storageAddon.files
  storageAddon.files.open = (...args) => { if (taken.length > 0) takeAll(); return open(...args) }
  takeAll()
  const write = async () => { for (let i = 0; i < 20; i++) await db.exec('INSERT INTO t VALUES (zeroblob(30000))') }
  write().then(() => end(isWarned ? 'written' : 'never short'), () => undefined)`

for (const [title, onWarning, printed] of [
  ['goes on when there are some', 'for (const fd of taken.splice(0)) fs.closeSync(fd)', 'written'],
  ['can be closed', "node.close().then(() => end('closed'))", 'closed'],
] as const)
  test(`a node without a free file descriptor waits, and ${title}`, async (t) => {
    const node = [process.execPath, '--input-type=module', '-e', program(onWarning)]
    const parameters = [temporaryRoot(t), ...(await freeAddresses(1))]
    const { stdout } = await promisify(execFile)('sh', ['-c', 'ulimit -n 256; exec "$@"', 'sh', ...node, ...parameters])
    t.is(stdout, printed)
  })

test("while the application keeps all of libuv's threads, members write, take and fetch snapshots, elect, and stop", async (t) => {
  const busy = `
    import { execFileSync } from 'node:child_process'
    import fs from 'node:fs'
    import { Node, connect } from ${library}
    const [root, ...addresses] = process.argv.slice(1)
    const options = { networkLatencyNs: ${quick.networkLatencyNs}, limits: { snapshotThreshold: 4, snapshotTrailing: 4 }, seams: { segmentBytes: 65536 } }
    const nodes = await Promise.all(addresses.map((address, i) => Node.start({ ...options, id: i + 1, address, dir: root + '/' + i })))
    const db = await connect({ addresses, database: 'app', timeoutMs: 60_000 })
    execFileSync('mkfifo', [root + '/pipe'])
    const pipe = fs.openSync(root + '/pipe', 'r+')
    fs.read(pipe, () => undefined)

    await db.exec('CREATE TABLE t (a)')
    while (nodes[0].metrics().snapshotsTaken < 2) await db.exec('INSERT INTO t VALUES (zeroblob(30000))')
    for (const id of [2, 3]) await db.add({ id, address: addresses[id - 1] })
    console.log('fetched', nodes[1].metrics().snapshotsInstalled > 0)
    await nodes[0].close()
    await db.exec('DELETE FROM t', [], { idempotent: true })
    await db.close()
    await Promise.all(nodes.map((node) => node.close()))
    console.log('stopped')
    fs.writeSync(pipe, 'x')`
  const parameters = ['--input-type=module', '-e', busy, temporaryRoot(t), ...(await freeAddresses(3))]
  const env = { ...process.env, UV_THREADPOOL_SIZE: '1' }
  const { stdout } = await promisify(execFile)(process.execPath, parameters, { env, timeout: 120_000 })
  t.is(stdout, 'fetched true\nstopped\n')
})

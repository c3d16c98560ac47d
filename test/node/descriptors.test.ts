/** A node in a process that has used up its file descriptors, as many clients make it. */
import test from 'ava'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { freeAddresses, temporaryRoot } from '../app/support.js'

const program = (onWarning: string): string => `
  import fs from 'node:fs'
  import { Node, connect } from ${JSON.stringify(new URL('../../lib/index.js', import.meta.url))}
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
  const { open } = fs
  fs.open = (...args) => { if (taken.length > 0) takeAll(); open(...args) }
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

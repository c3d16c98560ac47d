/** A bit turns in the memory of a real process (decision 47). */
import { spawn } from 'node:child_process'
import { closeSync, openSync, readFileSync, readSync, writeSync } from 'node:fs'
import { MixedCluster, eventually, snapshotsIn } from '../support/members.js'
import { unless } from '../support/unless.js'

function whyNoAccess(): string | undefined {
  const child = spawn('cat')
  try {
    closeSync(openSync(`/proc/${child.pid}/mem`, 'r+'))
    return undefined
  } catch (error) {
    return `the memory of a child process cannot be written: ${(error as Error).message}`
  } finally {
    child.kill()
  }
}
const test = unless(whyNoAccess())

/** Turns a bit in every copy of `text`. How many there were. */
function turnBits(pid: number, text: string): number {
  const memory = openSync(`/proc/${pid}/mem`, 'r+')
  let copies = 0
  for (const [, from, to] of readFileSync(`/proc/${pid}/maps`, 'utf8').matchAll(/^(\w+)-(\w+) rw-p/gm)) {
    const start = parseInt(from!, 16)
    const bytes = Buffer.allocUnsafe(parseInt(to!, 16) - start)
    readSync(memory, bytes, 0, bytes.length, start)
    for (let at = -1; (at = bytes.indexOf(text, at + 1)) >= 0; copies++)
      writeSync(memory, Buffer.of(bytes[at]! ^ 1), 0, 1, start + at)
  }
  closeSync(memory)
  return copies
}

test('a page that has changed in memory gets into no backup and no snapshot, and a start brings the right one back', async (t) => {
  const cluster = await MixedCluster.start(t, ['ours'], {
    flags: ['--snapshot-threshold', '8', '--snapshot-trailing', '8'],
  })
  const member = cluster.members[0]!
  const value = 'what is written must stay'
  const db = cluster.client({ database: 'app', timeoutMs: 5000 })
  await db.exec(`CREATE TABLE other (n); CREATE TABLE t AS SELECT '${value}' AS v`)
  // No buffer of the log's writer has it then.
  await member.stop()
  await member.start()
  await db.query('SELECT 1')

  member.signal('SIGSTOP')
  await eventually('it stands', () => /^State:\tT/m.test(readFileSync(`/proc/${member.pid}/status`, 'utf8')))
  const copies = turnBits(member.pid, value)
  member.signal('SIGCONT')
  t.true(copies > 0)

  await t.throwsAsync(db.dump('app', { address: member.address }))
  await t.throwsAsync(async () => {
    for (let n = 0; n < 1000; n++) await db.exec('INSERT INTO other VALUES (?)', [n])
  })
  await eventually('it ends', () => member.deaths.length > 0)
  t.regex(member.deaths[0]!, /database app has changed in memory without a write/)
  t.deepEqual(snapshotsIn(member.options.dir), [])

  await member.start()
  t.deepEqual([...(await db.query('SELECT v FROM t'))], [{ v: value }])
})

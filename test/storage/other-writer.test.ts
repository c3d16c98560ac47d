// A node of C dqlite before 1.16.5 takes no lock: here any process that has an open segment open stands for it.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs'
import path from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { Node, inspect, lastEntry, recover } from '../../lib/index.js'
import { diagnoseDirectory } from '../../lib/storage/diagnosis.js'
import { repairDirectory } from '../../lib/storage/treatment.js'
import { temporaryDirectory } from '../support/temporary.js'

const start = (dir: string): Promise<Node> => Node.start({ id: 1, address: '127.0.0.1:9001', bind: false, dir })

/** A directory as C dqlite has it: an open segment, and no file for the lock. */
async function directory(t: ExecutionContext): Promise<string> {
  const dir = temporaryDirectory(t)
  await (await start(dir)).close()
  fs.rmSync(path.join(dir, 'dqlite-lock'))
  fs.writeFileSync(path.join(dir, 'open-1'), Buffer.alloc(4096))
  return dir
}

/** The id of a process that keeps the segment open until the test ends. */
async function holder(t: ExecutionContext, dir: string, flags: 'r' | 'r+'): Promise<number> {
  const fd = fs.openSync(path.join(dir, 'open-1'), flags)
  const child = spawn('cat', { stdio: ['pipe', 'ignore', 'ignore', fd] })
  fs.closeSync(fd)
  t.teardown(() => child.kill())
  await once(child, 'spawn')
  return child.pid!
}

// Serial: a child that is being started has all descriptors of this process, those of the other test too.
test.serial('a directory whose log a process writes without the lock is in use, and is left as it is', async (t) => {
  const dir = await directory(t)
  const pid = await holder(t, dir, 'r+')
  const names = fs.readdirSync(dir)
  t.like(await diagnoseDirectory(dir), { isInUse: true, verdict: 'healthy', repair: undefined })
  t.true((await inspect(dir)).isInUse)
  const refusal = { code: 'DIRECTORY_LOCKED', message: new RegExp(`process ${pid} writes the log`) }
  await t.throwsAsync(lastEntry(dir), refusal)
  await t.throwsAsync(repairDirectory(dir), refusal)
  await t.throwsAsync(recover(dir, [{ id: 1n, address: '127.0.0.1:9001', role: 'voter' }]), refusal)
  await t.throwsAsync(start(dir), refusal)
  t.deepEqual(fs.readdirSync(dir), names)
})

test.serial('a process that only reads the log, or writes that of another directory, keeps no node out', async (t) => {
  const dir = await directory(t)
  await holder(t, dir, 'r')
  await holder(t, await directory(t), 'r+')
  await t.notThrowsAsync(async () => (await start(dir)).close())
})

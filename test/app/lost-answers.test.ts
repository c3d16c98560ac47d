/** Decisions that an App makes once, and an answer that is lost just then. */
import anyTest from 'ava'
import { cpSync, existsSync } from 'node:fs'
import path from 'node:path'
import type { App } from '../../lib/app/app.js'
import { dial, type Dial } from '../../lib/network/dial.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { temporaryDirectory } from '../support/temporary.js'
import { allSee, freeAddresses, openApp, openApps, until } from './support.js'

// A member that does not answer within two seconds is taken to have left.
const test = anyTest.serial

/** Of the request ADD (client-protocol §7.9). */
const addType = 12

const losing =
  (isLost: (address: string) => boolean): Dial =>
  (address, options) =>
    isLost(address) ? Promise.reject(new Error('reset')) : dial(address, options)

test('a copy of the founder does not start beside it, whichever of its questions is lost', async (t) => {
  const { apps, root } = await openApps(t, 2)
  const founder = apps[0]!
  const dir = path.join(root, 'copy')
  await founder.close()
  cpSync(founder.dir, dir, { recursive: true })
  await openApp(t, { dir: founder.dir })
  const [address] = await freeAddresses(1)
  for (const lost of [[1], [2], [2, 3]]) {
    let dials = 0
    const opened = openApp(t, { dir, address: address!, dial: losing(() => lost.includes(++dials)) })
    await t.throwsAsync(opened, { code: 'DIRECTORY_LOCKED', message: /still runs/ }, lost.join())
  }
})

test('the only voter hands over though its first look at the standby fails', async (t) => {
  let unlucky: string | undefined
  const isLost = (address: string): boolean => {
    if (address !== unlucky) return false
    unlucky = undefined
    return true
  }
  const { apps } = await openApps(t, 2, { dial: losing(isLost), rolesAdjustmentMs: 60_000 })
  const [voter, standby] = apps as [App, App]
  await allSee(apps, 'standby,voter')
  unlucky = standby.address
  await voter.close()
  t.deepEqual([unlucky, standby.role], [undefined, 'voter'])
})

test('a newcomer that is listed has yet to join until that is committed', async (t) => {
  const disk = new StoppingDisk()
  const nodes = await startNodes(t, 1, { disk })
  await clientOf(t, nodes).exec('CREATE TABLE t (a)')
  disk.isStopped = true
  t.teardown(() => disk.goOn())
  let adds = 0
  const cutting: Dial = async (address, options) => {
    const socket = await dial(address, options)
    const write = socket.write.bind(socket)
    socket.write = (bytes: Uint8Array, ...rest: never[]) => {
      if (bytes[4] === addType && ++adds === 1)
        void until(() => disk.waiting > 0, 'its entry').then(() => socket.destroy())
      return write(bytes, ...rest)
    }
    return socket
  }
  const [dir, [address]] = [temporaryDirectory(t), await freeAddresses(1)]
  const app = await openApp(t, { dir, address: address!, cluster: [nodes[0]!.address], dial: cutting })
  const isJoining = (): boolean => existsSync(path.join(dir, 'join'))
  await until(() => adds > 2 || !isJoining(), 'it has been told to wait')
  t.true(isJoining())
  disk.goOn()
  await app.ready()
  t.false(isJoining())
})

/**
 * A nemesis that does nothing proves nothing: each is seen to do what it says to real processes, and to end. What the
 * network does to a connection is seen in faulty-network.test.ts.
 */
import test, { type ExecutionContext } from 'ava'
import { readFileSync } from 'node:fs'
import { mkdir, mkdtemp, open, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { DqliteError } from '../../lib/errors.js'
import { findCapabilities } from '../../lib/torture/campaign.js'
import { Chance } from '../../lib/torture/chance.js'
import { FaultyNetwork, type NetworkCounts } from '../../lib/torture/faulty-network.js'
import { isPossibleOn, nemeses, nemesisNames, type NemesisName } from '../../lib/torture/nemeses.js'
import { SmallDisk } from '../../lib/torture/surroundings.js'
import { TortureCluster, type Member } from '../../lib/torture/torture-cluster.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'
import { unless } from '../support/unless.js'

const hourMs = 3_600_000
const probed = await mkdtemp(path.join(tmpdir(), 'dqlite-nemeses-'))
const { missing: lacking } = await findCapabilities(probed).finally(() => rm(probed, { recursive: true }))
const withDisks = unless(lacking.get('full-disk'), test.serial)
const withClocks = unless(lacking.get('clock'), test.serial)
const tried = new Set<NemesisName>()

async function startCluster(nodes: number) {
  const dir = await mkdtemp(path.join(tmpdir(), 'dqlite-nemeses-'))
  const { clocks, canMount } = await findCapabilities(dir)
  const network = new FaultyNetwork(dir, new Chance(nodes))
  const cluster = await TortureCluster.start({
    dir,
    nodes,
    network,
    chance: new Chance(nodes),
    ...(canMount && { mountDisk: (own: string) => SmallDisk.mount(own) }),
    ...(clocks !== undefined && { clocks }),
  })
  const stop = async () => {
    await cluster.stop()
    await rm(dir, { recursive: true })
  }
  return { cluster, network, stop }
}

let three: Awaited<ReturnType<typeof startCluster>>
test.before(async () => void (three = await startCluster(3)))
test.after.always(async () => three?.stop())

/** Begins with the first of many seeds for which the fault is as wanted. */
async function begin(
  t: ExecutionContext,
  name: NemesisName,
  isWanted: (text: string) => boolean = () => true,
  chance?: Chance,
) {
  tried.add(name)
  for (let seed = 1; seed < 50; seed++) {
    const fault = await nemeses[name](three.cluster, chance ?? new Chance(seed))
    if (fault !== undefined && isWanted(fault.text)) {
      t.log(fault.text)
      return fault
    }
    await fault?.end()
  }
  throw new Error(`no seed makes ${name} do what is wanted`)
}

/** The cluster's own `leader` does not wait for an election to end. */
async function leaderOfThree(): Promise<Member> {
  const { address } = await three.cluster.admin.leader({ timeoutMs: 60_000 })
  return three.cluster.members.find((one) => one.address === address)!
}

const member = (text: string): Member => {
  const found = three.cluster.members.find(({ name }) => text.split(/\W/).includes(name))
  if (found === undefined) throw new Error(`nobody is named in ${text}`)
  return found
}
/** What /proc/PID/stat says behind the name: a letter for the state, the parent, the process group, … */
const statOf = ({ node }: Member): string[] => {
  const stat = readFileSync(`/proc/${node!.pid}/stat`, 'utf8')
  return stat.slice(stat.lastIndexOf(')') + 2).split(' ')
}
const stateOf = (one: Member): string => statOf(one)[0]!
const isGone = (pid: number): boolean => {
  try {
    process.kill(pid, 0)
    return false
  } catch {
    return true
  }
}
const pids = () => new Map(three.cluster.members.map(({ name, node }) => [name, node?.pid]))

test.serial('kill ends processes, which come back as others', async (t) => {
  const before = pids()
  const fault = await begin(t, 'kill')
  const killed = [...before].filter(([, pid]) => isGone(pid!))
  t.true(killed.length > 0)
  await fault.end()
  for (const [name, pid] of pids()) {
    t.false(isGone(pid!))
    t.is(
      pid !== before.get(name),
      killed.some(([other]) => other === name),
    )
  }
})

test.serial('pause stops a process, and lets it go on', async (t) => {
  const fault = await begin(t, 'pause')
  await until(() => stateOf(member(fault.text)) === 'T')
  t.is(stateOf(member(fault.text)), 'T')
  await fault.end()
  await until(() => stateOf(member(fault.text)) !== 'T')
})

/** The nemesis is on until the network has counted something of it. */
async function isCounted(t: ExecutionContext, name: NemesisName, ...keys: (keyof NetworkCounts)[]): Promise<void> {
  const { counts } = three.network
  const before = { ...counts }
  const fault = await begin(t, name)
  await until(() => keys.every((key) => counts[key] > before[key]))
  await fault.end()
  for (const from of ['n1', 'n2', 'n3', 'clients'])
    for (const to of ['n1', 'n2', 'n3', 'clients'])
      t.like(three.network.faultOf(from, to), {
        isCut: false,
        delayMs: 0,
        lossRate: 0,
        garbledRate: 0,
        flipRate: 0,
      })
  await three.cluster.heal()
}

test.serial('a partition holds what members say to each other', async (t) => isCounted(t, 'partition', 'held'))
test.serial('one-way holds what a member says, or what it is told', async (t) => isCounted(t, 'one-way', 'held'))
test.serial('delay makes pieces late', async (t) => isCounted(t, 'delay', 'delayed'))
test.serial('loss loses pieces', async (t) => isCounted(t, 'loss', 'lost'))
test.serial('reset ends connections', async (t) => isCounted(t, 'reset', 'reset'))
test.serial('corrupt garbles connections, and turns bits between members', async (t) =>
  isCounted(t, 'corrupt', 'garbled', 'flipped'),
)

test.serial('a partition of the leader from all others makes another lead, and clients find it', async (t) => {
  const { cluster } = three
  await cluster.heal()
  const leader = await leaderOfThree()
  const fault = await begin(t, 'partition', (text) =>
    new RegExp(`^partition ${leader.name}( c2| c3)* \\| .*c1`).test(text),
  )
  const client = await cluster.client({ database: 'partition', probeTimeoutMs: 200 }, 'c1')
  await client.exec('CREATE TABLE IF NOT EXISTS written (id INTEGER PRIMARY KEY)')
  t.not((await client.leader()).address, leader.address)
  await client.close()
  await fault.end()
  await cluster.heal()
})

test.serial('membership adds one and takes one away', async (t) => {
  const { cluster } = three
  const fault = await begin(t, 'membership', (text) => text.endsWith(' added'))
  t.is((await cluster.admin.members()).length, 4)
  await fault.end()
  t.is((await cluster.admin.members()).length, 3)
  await cluster.heal()
  t.is(cluster.running.length, 3)
})

test.serial('transfer makes another lead', async (t) => {
  const leader = await leaderOfThree()
  await begin(t, 'transfer', (text) => !text.includes('refused'))
  t.not((await leaderOfThree()).name, leader.name)
})

test.serial('a rolling restart replaces every process', async (t) => {
  const before = pids()
  const fault = await begin(t, 'rolling-restart')
  await fault.end()
  for (const [name, pid] of pids()) t.true(pid !== undefined && pid !== before.get(name))
  t.deepEqual(three.cluster.deaths, [])
})

test.serial('a member that is killed while it ends in order has died', async (t) => {
  const { cluster } = three
  const one = cluster.members[0]!
  const node = one.node!
  const ending = cluster.shutDown(one)
  node.signal('SIGKILL')
  await ending
  t.is(cluster.deaths.length, 1)
  t.regex(cluster.deaths.splice(0)[0]!, new RegExp(`^${one.name} was asked to end, and ended with SIGKILL`))
  await cluster.heal()
})

test.serial('what the terminal says to all processes does not reach members', (t) => {
  for (const one of three.cluster.members) t.is(statOf(one)[2], String(one.node!.pid))
})

withDisks('full-disk leaves no room until the member has noticed, and gives it back', async (t) => {
  // Not the first member, which has its pages on that disk, too: this one needs a new segment to notice. And no other before it:
  // while two have not found their room again, nothing is written.
  const last = Object.assign(new Chance(1), { happens: () => false, one: <T>(all: readonly T[]) => all.at(-1)! })
  const fault = await begin(t, 'full-disk', (text) => !text.endsWith('not noticed'), last)
  const { disk, dir, saysFull } = member(fault.text)
  t.true(saysFull)
  await t.throwsAsync(writeFile(path.join(dir, 'one-more'), Buffer.alloc(32 << 20)), { code: 'ENOSPC' })
  await rm(path.join(dir, 'one-more'), { force: true })
  await fault.end()
  t.true((await disk!.freeBytes()) > 0)
  await three.cluster.heal()
})

test.serial('a kill that comes too late excuses no crash', async (t) => {
  const { cluster } = three
  const [killed] = cluster.members as [Member]
  killed.node!.signal('SIGALRM')
  // Without a turn of the loop, in which its end would be heard of.
  while (!readFileSync(`/proc/${killed.node!.pid}/stat`, 'utf8').includes(') Z ')) continue
  await cluster.kill(killed)
  const deaths = cluster.deaths.splice(0).map((text) => text.split(':')[0])
  await cluster.heal()
  t.deepEqual(deaths, [`${killed.name} ended with SIGALRM`])
})

withDisks('a lone member on a full disk stops to acknowledge, and goes on when there is room', async (t) => {
  const { cluster, stop } = await startCluster(1)
  try {
    const client = await cluster.client({ database: 'full', timeoutMs: 5000 })
    await client.exec('CREATE TABLE big (id INTEGER PRIMARY KEY, content BLOB)')
    const fault = (await nemeses['full-disk'](cluster, new Chance(1)))!
    let acknowledged = 0
    const error = await t.throwsAsync(async () => {
      // More than all the disk could hold.
      for (; acknowledged < 400; acknowledged++)
        await client.exec('INSERT INTO big VALUES (?, randomblob(300000))', [acknowledged])
    })
    t.log(acknowledged, error?.message)
    t.true(error instanceof DqliteError)
    await fault.end()
    await cluster.heal()
    const [row] = await client.query('SELECT count(*) AS rows FROM big WHERE id < ?', [acknowledged])
    t.is(row!.rows, acknowledged)
    await client.exec('INSERT INTO big VALUES (-1, NULL)')
    await client.close()
    t.deepEqual(cluster.deaths, [])
  } finally {
    await stop()
  }
})

withDisks('a disk is filled in few writes, also if its member makes room whenever it is full', async (t) => {
  const disk = await SmallDisk.mount(temporaryDirectory(t))
  t.teardown(() => disk.unmount())
  let reserveBytes = 1024 * 1024
  const reserve = await open(path.join(disk.dir, 'reserve'), 'w')
  t.teardown(() => reserve.close())
  await reserve.write(Buffer.alloc(reserveBytes))
  const handles = Object.getPrototypeOf(reserve) as { write: (bytes: Buffer) => Promise<unknown> }
  const { write } = handles
  t.teardown(() => void (handles.write = write))
  let [writes, refusals] = [0, 0]
  handles.write = function (bytes) {
    writes++
    return write.call(this, bytes).catch(async (error: unknown) => {
      refusals++
      await reserve.truncate((reserveBytes -= 16 * 1024))
      throw error
    })
  }
  await disk.fill()
  t.true(refusals > 0)
  t.true(writes < 200, `${writes} writes`)
})

withDisks('a full disk excuses a start that says it lacks room, and no other', async (t) => {
  const { cluster, stop } = await startCluster(1)
  try {
    const [member] = cluster.members as [Member]
    const data = path.join(member.dir, 'data')
    await cluster.kill(member)
    await writeFile(path.join(data, 'dqlite-member-2'), '')
    await member.disk!.fill()
    t.is(await member.disk!.freeBytes(), 0)
    t.false(await cluster.revive(member))
    t.regex(cluster.deaths.splice(0).join(), /^n1 does not start: .*directory of member 2/)
    await rm(data, { recursive: true })
    await member.disk!.fill()
    t.false(await cluster.revive(member), 'a founder needs room')
    t.deepEqual(cluster.deaths, [])
  } finally {
    await stop()
  }
})

withClocks('clock sets the time of day of a member', async (t) => {
  const { cluster } = three
  const leader = await leaderOfThree()
  const offsetMs = async () => {
    const [row] = await cluster.admin.query("SELECT unixepoch('now') AS now")
    return Number(row!.now) * 1000 - Date.now()
  }
  const fault = await begin(t, 'clock', (text) => new RegExp(`${leader.name} set by -3\\d{6} ms`).test(text))
  t.true((await offsetMs()) < -hourMs / 2)
  await fault.end()
  t.true((await offsetMs()) > -hourMs / 2)
})

test('a clock that a process would not look at is missed', async (t) => {
  const parent = temporaryDirectory(t)
  // The dynamic linker takes what is before the space for the name of one library, and the rest for another.
  const dir = path.join(parent, 'two words')
  await mkdir(dir)
  const { clocks, missing } = await findCapabilities(dir)
  t.is(clocks, undefined)
  t.log(missing.get('clock'))
  t.regex(missing.get('clock')!, /^cannot (compile|preload) a clock: /)
})

test.serial('every nemesis was tried', (t) => {
  // Those that need the kernel's network are tried in kernel-network.test.ts.
  t.deepEqual(
    [...tried].sort(),
    nemesisNames.filter((name) => isPossibleOn('proxy', name) && !lacking.has(name)).sort(),
  )
})

/** More writes than the links between members carry, and links that break (decisions 37 to 39). In virtual time, with the default limits. */
import test from 'ava'
import { addressOf, members, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { DqliteError } from '../../lib/errors.js'
import type { Node } from '../../lib/node/node.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'

const writers = 24
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

interface Scene {
  readonly nodes: readonly Node[]
  readonly disks: readonly SlowDisk[]
  readonly warnings: readonly string[]
  /** Does something to both ways between these and all others. */
  readonly links: (of: readonly number[], act: (from: string, to: string) => void) => void
  readonly network: VirtualCluster['network']
  /** How the writes ended that did within so long. */
  readonly outcomesIn: (ms: number) => Promise<Record<'done' | 'none' | 'unknown', number>>
}

/** Voters, of which the first leads, and writers who try on whatever comes of it. */
async function underLoad(
  story: (scene: Scene) => Promise<void>,
  { rowBytes = 50_000, count = writers, voters = 3 } = {},
): Promise<void> {
  const cluster = new VirtualCluster()
  const nodes: Node[] = []
  const disks: SlowDisk[] = []
  const ids = Array.from({ length: voters }, (_, at) => at + 1)
  const warnings: string[] = []
  await cluster.run(async () => {
    const onWarning = (text: string): void => void warnings.push(text)
    for (const id of ids) nodes.push(await cluster.start(id, { onWarning }, (disk) => disks.push(disk)))
    await cluster.do(async () => {
      await using db = new Client({ ...cluster.reach, database: 'app', sessionsMax: writers })
      for (const id of ids.slice(1)) await db.add({ id, address: addressOf(id) })
      await db.exec('CREATE TABLE t (x)')
      let outcomes = { done: 0, none: 0, unknown: 0 }
      let isOver = false
      const write = async (): Promise<void> => {
        for (await sleep(1000); !isOver; await sleep(2000)) {
          const outcome = await db.exec('INSERT INTO t VALUES (zeroblob(?))', [rowBytes]).then(
            () => 'done' as const,
            (error: unknown) => (error as DqliteError).outcome,
          )
          outcomes[outcome]++
        }
      }
      const writing = Promise.all(Array.from({ length: count }, write))
      await story({
        nodes,
        disks,
        warnings,
        network: cluster.network,
        links: (of, act) => {
          for (const from of ids)
            for (const to of ids)
              if (from !== to && (of.includes(from) || of.includes(to))) act(addressOf(from), addressOf(to))
        },
        outcomesIn: async (ms) => {
          outcomes = { done: 0, none: 0, unknown: 0 }
          await sleep(ms)
          return { ...outcomes }
        },
      })
      isOver = true
      await writing
    })
  })
}

const handovers = (warnings: readonly string[]): number => warnings.filter((text) => text.includes('too slow')).length

test.serial('links that carry a part of the writes commit that part, and the rest is refused', (t) =>
  underLoad(async ({ nodes, links, network, outcomesIn }) => {
    links(members, (from, to) => network.narrowLink(from, to, 50))
    await outcomesIn(60_000)
    const { done, none, unknown } = await outcomesIn(60_000)
    // 3 MB in a minute, of which a write takes some 60 kB.
    t.true(done > 35, `${done}`)
    t.true(none > 0)
    t.is(unknown, 0)
    t.like(nodes[0]!.status, { state: 'leader', term: 1 })
    links(members, (from, to) => network.narrowLink(from, to, Infinity))
    await outcomesIn(15_000)
    t.like(await outcomesIn(6000), { done: 3 * writers, none: 0 })
  }),
)

test.serial('a leader behind a narrow link commits what it has begun, and hands over', (t) =>
  underLoad(async ({ nodes, warnings, links, network, outcomesIn }) => {
    links([1], (from, to) => network.narrowLink(from, to, 20))
    let lastIndex = 0
    while (nodes[0]!.status.state === 'leader') {
      ;({ lastIndex } = nodes[0]!.status)
      await sleep(1)
    }
    t.is(nodes[0]!.status.commitIndex, lastIndex)
    await outcomesIn(15_000)
    t.like(await outcomesIn(6000), { done: 3 * writers, none: 0, unknown: 0 })
    t.regex(warnings.join(), /answer this member late.*handed over to server \d: the links of this one are too slow/)
    t.is(handovers(warnings), 1)
  }),
)

for (const [title, far, delaysMs, leaves] of [
  ['so does one whose way to the others has become very long by and by', [1], [1000, 2000, 3000], true],
  ['where all ways are longer than an election can bear, it stays', members, [1000, 2000], false],
] as const)
  test.serial(title, (t) =>
    underLoad(
      async ({ nodes, warnings, links, network, outcomesIn }) => {
        for (const ms of delaysMs) {
          t.is(nodes[0]!.status.state, 'leader')
          links(far, (from, to) => network.clog(from, to, ms))
          t.like(await outcomesIn(ms === delaysMs.at(-1) ? 120_000 : 10_000), { unknown: 0 })
        }
        t.is(handovers(warnings), leaves ? 1 : 0)
        t.is(nodes[0]!.status.state !== 'leader', leaves)
        t.true((await outcomesIn(30_000)).done > 2)
      },
      { rowBytes: 10, count: 1 },
    ),
  )

test.serial('where no other leader does better, they try less and less often, and writes go on', (t) =>
  underLoad(
    async ({ warnings, links, network, outcomesIn }) => {
      links(members, (from, to) => network.narrowLink(from, to, 10))
      const counts: number[] = []
      for (let period = 0; period < 3; period++) {
        const before = handovers(warnings)
        const { done } = await outcomesIn(500_000)
        // Of 5 MB.
        t.true(done > 200, `${done}`)
        counts.push(handovers(warnings) - before)
      }
      t.true(counts[2]! < counts[0]!, counts.join())
    },
    { rowBytes: 10_000, count: 12 },
  ),
)

for (const [what, narrow, cut] of [
  ['one follower is behind a narrow link', [3], []],
  ['the only other voter that answers is', [2], [3]],
] as const)
  test.serial(`a leader stays if ${what}`, (t) =>
    underLoad(async ({ nodes, warnings, links, network, outcomesIn }) => {
      links(cut, (from, to) => network.cut(from, to))
      links(narrow, (from, to) => network.narrowLink(from, to, 20))
      await outcomesIn(cut.length > 0 ? 150_000 : 15_000)
      t.true((await outcomesIn(20_000)).done > 0)
      t.like(nodes[0]!.status, { state: 'leader', term: 1 })
      t.notRegex(warnings.join(), /late/)
    }),
  )

for (const [title, broken, pauseMs, leaves] of [
  ['a leader whose connections are reset all the time hands over', [1], 700, true],
  ['it stays if that happens now and then', [1], 8000, false],
  ['and if they are those of a follower and of the clients', [3, 'user'], 700, false],
  ['or of both followers, while its clients keep theirs', [2, 3], 700, false],
] as const)
  test.serial(title, (t) =>
    underLoad(
      async ({ nodes, warnings, network, outcomesIn }) => {
        const names = broken.map((each) => (each === 'user' ? each : addressOf(each)))
        const resets = setInterval(() => names.forEach((name) => network.breakConnections(name, 1)), pauseMs)
        await outcomesIn(60_000)
        clearInterval(resets)
        t.is(warnings.filter((text) => text.includes('keep breaking')).length, leaves ? 1 : 0)
        t.is(nodes[0]!.status.state, leaves ? 'follower' : 'leader')
      },
      { rowBytes: 10, count: 1 },
    ),
  )

const damagedTo =
  (ids: number[], forMs = Infinity) =>
  ({ network }: Scene): void => {
    const endMs = performance.now() + forMs
    network.corrupt = (from, to, bytes) => {
      if (performance.now() > endMs) return
      if (from === addressOf(1) && ids.map(addressOf).includes(to) && bytes.length > 1400) bytes[1000]! ^= 1
    }
  }
const hanging =
  (id: number) =>
  ({ disks }: Scene): void =>
    disks[id - 1]!.freeze()

// `dead`: cut off from everybody; `strays`: from the leader.
for (const { title, ail, voters = 3, dead = [], strays = [], stays = false } of [
  { title: 'a leader whose heartbeats arrive, and whose entries are damaged, steps down once', ail: damagedTo([2, 3]) },
  { title: 'also among five, if one gets them', ail: damagedTo([2, 3, 4]), voters: 5 },
  { title: 'also if it does not reach one follower at all', ail: damagedTo([2]), strays: [3] },
  { title: 'not if that is soon over', ail: damagedTo([2, 3], 8000), stays: true },
  { title: 'nor if one follower of two gets them', ail: damagedTo([2]), stays: true },
  { title: 'nor if the others could elect nobody', ail: damagedTo([2]), dead: [3], stays: true },
  { title: 'a leader whose disk hangs steps down for a voter that only the others hear', ail: hanging(1), strays: [3] },
  {
    title: 'also if it only takes seconds for a write',
    ail: ({ disks }: Scene) => void (disks[0]!.timing = { readMs: 1, writeMs: 1, syncMs: 5000 }),
    strays: [3],
  },
  { title: 'also among five, beside a dead one', ail: hanging(1), voters: 5, strays: [4], dead: [5] },
  { title: 'also if the disk is that of a follower that it needs', ail: hanging(2), voters: 5, strays: [4, 5] },
  { title: 'not while it can commit', ail: hanging(2), voters: 5, strays: [5], stays: true },
  { title: 'nor for a voter that nobody hears', ail: hanging(1), dead: [3], stays: true },
])
  test.serial(title, (t) =>
    underLoad(
      async (scene) => {
        const { nodes, disks, warnings, links, network, outcomesIn } = scene
        links(dead, (from, to) => network.cut(from, to))
        links(strays, (from, to) => {
          if ([from, to].includes(addressOf(1))) network.cut(from, to)
        })
        ail(scene)
        await outcomesIn(25_000)
        t.is((await outcomesIn(20_000)).done, stays && dead.length > 0 ? 0 : 10)
        t.is(warnings.filter((text) => text.includes('steps down')).length, stays ? 0 : 1)
        const hearsNoLeader = strays.some((id) => nodes[id - 1]!.status.state === 'leader')
        t.is(nodes[0]!.status.state, stays ? 'leader' : hearsNoLeader ? 'candidate' : 'follower')
        for (const disk of disks) disk.thaw()
      },
      { rowBytes: 10, count: 1, voters },
    ),
  )

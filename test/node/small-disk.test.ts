/** Disks that have room for the databases, and not for all the log that a member likes to keep: whole nodes, in virtual time. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { Node } from '../../lib/node/node.js'
import type { NodeLimits } from '../../lib/options.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'
import { pass } from '../support/virtual-time.js'

const KiB = 1024
const segmentBytes = 64 * KiB

/** A database of `rows` times 16 KiB, which do not compress. */
async function started(cluster: VirtualCluster, size: number, rows: number, more: Partial<NodeLimits> = {}) {
  const [nodes, disks, warnings]: [Node[], SlowDisk[], string[]] = [[], [], []]
  const texts: string[] = []
  const options = {
    // All is as small as the segments: so must be what a follower gets at once.
    limits: { diskReserveBytes: segmentBytes, checkpointFrames: 16, minorityDelayMsMax: 0, ...more },
    seams: { segmentBytes },
    onWarning: (text: string) => {
      texts.push(text)
      warnings.push(text.replace(/[:,].*/, ''))
    },
  }
  const client = new Client({ ...cluster.reach, database: 'app' })
  for (let id = 1; id <= size; id++) {
    nodes.push(await cluster.start(id, options, (disk) => disks.push(disk)))
    if (id > 1) await cluster.do(() => client.add({ id, address: addressOf(id) }))
  }
  await cluster.do(() => client.exec('CREATE TABLE t (a INTEGER PRIMARY KEY, b)'))
  let written = 0
  const writeOne = () => client.exec('REPLACE INTO t VALUES (?, randomblob(16000))', [written++ % rows])
  const write = (times: number) =>
    cluster.do(async () => {
      for (let i = 0; i < times; i++) await writeOne()
    })
  const untilFull = async (): Promise<void> => {
    while (nodes[0]!.status.disk !== 'full') await write(1)
  }
  /** Five writes a second, whatever becomes of them. Gives how many have failed. */
  const load = (seconds: number) =>
    cluster.do(async () => {
      let failed = 0
      for (let i = 0; i < 5 * seconds; i++)
        await writeOne()
          .catch(() => failed++)
          .then(() => pass(200))
      return failed
    })
  return { options, client, nodes, disks, warnings, texts, write, untilFull, load }
}

function delaySnapshots(disk: SlowDisk, delayMs: number): void {
  const open = disk.open.bind(disk)
  disk.open = async (name, mode) => {
    if (name.includes('snapshot-content')) await pass(delayMs)
    return open(name, mode)
  }
}

const rewrite = 'UPDATE t SET b = randomblob(16000)'

// Serial: a simulation has the timers of the whole process for itself.
for (const size of [1, 3])
  test.serial(`${size} of them take several times their size in writes, and refuse none`, async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { disks, warnings, write } = await started(cluster, size, 20)
      for (const { platters } of disks) platters.capacityBytes = 2500 * KiB
      await write(500)
      t.deepEqual(warnings, Array(size).fill('room is short in /data'))
    })
  })

test.serial('write-ahead logs, which no snapshot holds, do not make one seem too large', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { disks, warnings, write } = await started(cluster, 1, 2, { checkpointFrames: 10_000 })
    disks[0]!.platters.capacityBytes = 1500 * KiB
    await write(500)
    t.deepEqual(warnings, ['room is short in /data'])
  })
})

test.serial('that room is short is said again after an hour', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { disks, warnings, write } = await started(cluster, 1, 20)
    disks[0]!.platters.capacityBytes = 2500 * KiB
    await write(300)
    await cluster.world.run(3_600_000)
    await write(300)
    t.deepEqual(warnings, Array(2).fill('room is short in /data'))
  })
})

for (const size of [1, 3])
  test.serial(`${size} of them are not left full by transactions as large as the database`, async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { client, nodes, disks, write } = await started(cluster, size, 20)
      for (const { platters } of disks) platters.capacityBytes = 2500 * KiB
      await write(20)
      for (let round = 0; round < 12; round++) {
        await cluster.do(() => client.exec(rewrite))
        await cluster.world.run(5000)
        for (const { status } of nodes) t.is(status.disk, 'good')
      }
    })
  })

for (const [size, rows] of [
  [1, 20],
  [3, 20],
  [3, 14],
] as const)
  test.serial(`transactions of ${rows} rows in 20 without a pause wait for the snapshots of ${size}`, async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { client, disks, warnings, write } = await started(cluster, size, 20)
      await write(20)
      for (const [i, disk] of disks.entries()) {
        disk.platters.capacityBytes = 2500 * KiB
        delaySnapshots(disk, 100 * (i + 1))
      }
      for (let round = 0; round < 15; round++) await cluster.do(() => client.exec(`${rewrite} WHERE a < ?`, [rows]))
      t.deepEqual(warnings, Array(size).fill('room is short in /data'))
    })
  })

test.serial('what a follower had no room for need not be sent again', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { client, disks, write } = await started(cluster, 2, 20, { heartbeatMs: 1000, electionTimeoutMs: 6000 })
    await write(20)
    disks[1]!.platters.capacityBytes = 2500 * KiB
    delaySnapshots(disks[1]!, 100)
    let sentBytes = 0
    cluster.network.onSent = (_, to, bytes) => (sentBytes += to === addressOf(2) ? bytes : 0)
    const rounds = 15
    for (let round = 0; round < rounds; round++) await cluster.do(() => client.exec(rewrite))
    t.true(sentBytes < 1.1 * rounds * 20 * 16 * KiB, `${sentBytes} bytes`)
  })
})

for (const beside of ['a promotion', 'changes of the members that are refused'])
  test.serial(`writers wait for snapshots also beside ${beside}`, async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { client, disks, warnings, write } = await started(cluster, 1, 20)
      disks[0]!.platters.capacityBytes = 2500 * KiB
      delaySnapshots(disks[0]!, 200)
      await write(20)
      await cluster.do(async () => {
        const absent = { id: 2, address: addressOf(2) }
        const promotion = beside === 'a promotion' ? t.throwsAsync(client.add(absent, { force: true })) : undefined
        for (let round = 0; round < 30; round++) {
          const writing = client.exec(`${rewrite} WHERE a < 10`)
          await pass(2)
          if (promotion === undefined) await t.throwsAsync(client.remove(77))
          await writing
        }
        await promotion
      })
      t.false(warnings.includes('the disk is full'))
    })
  })

for (const appendBytesMax of [segmentBytes, 8192 * KiB])
  test.serial(`a follower catches up on twice its disk, in messages of ${appendBytesMax} bytes`, async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { nodes, disks, warnings, write } = await started(cluster, 3, 20, { appendBytesMax })
      disks[2]!.platters.capacityBytes = 2000 * KiB
      await write(20)
      cluster.network.cut(addressOf(1), addressOf(3))
      cluster.network.breakConnections(addressOf(3), 1)
      await write(170)
      cluster.network.heal(addressOf(1), addressOf(3))
      await cluster.until(() => nodes[2]!.status.lastApplied === nodes[0]!.status.lastIndex)
      t.false(warnings.includes('the disk is full'))
    })
  })

test.serial('so does a new member, who gets all of it in its first message', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { options, client, warnings, write } = await started(cluster, 1, 20)
    await write(170)
    await cluster.start(2, options, ({ platters }) => (platters.capacityBytes = 2000 * KiB))
    await cluster.do(() => client.add({ id: 2, address: addressOf(2) }))
    t.false(warnings.includes('the disk is full'))
  })
})

test.serial('small writes do not wait for the end of a long snapshot: another member leads', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { nodes, disks, write } = await started(cluster, 3, 20)
    disks[0]!.freeBytesMax = 0
    delaySnapshots(disks[0]!, 60_000)
    await write(30)
    t.like(nodes[0]!.status, { state: 'follower', disk: 'full' })
  })
})

test.serial('a snapshot that has taken its room is not thought to need it once more', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { disks, write } = await started(cluster, 1, 100)
    const disk = disks[0]!
    await write(100)
    disk.platters.capacityBytes = disk.platters.usedBytes + 3200 * KiB
    const rename = disk.rename.bind(disk)
    let isWritten = false
    disk.rename = async (from, to) => {
      if (from.includes('snapshot-content')) {
        isWritten = true
        await pass(60_000)
      }
      return rename(from, to)
    }
    await write(4)
    await cluster.until(() => isWritten)
    await t.notThrowsAsync(write(15))
  })
})

test.serial('beside a large write that waits long for a snapshot, its leader reads and refuses others', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { client, nodes, disks, write } = await started(cluster, 3, 20)
    const [leader, disk] = [nodes[0]!, disks[0]!]
    await write(20)
    disk.freeBytesMax = 0
    delaySnapshots(disk, 7000)
    await cluster.do(() => client.exec(rewrite))
    const { lastIndex, term } = leader.status
    await cluster.do(async () => {
      const waiting = client.exec(rewrite)
      await t.throwsAsync(client.exec('DELETE FROM t'), { code: 'DATABASE_FULL' })
      t.deepEqual(await client.query('SELECT count(*) AS n FROM t'), [{ n: 20 }])
      t.like(leader.status, { lastIndex, disk: 'full' })
      await waiting
    })
    await cluster.until(() => leader.status.disk === 'good')
    t.like(leader.status, { lastIndex: lastIndex + 1, term })
  })
})

/** The leader of three voters and a stand-by has a large write that waits `delayMs` for a snapshot. */
async function besideHeldWrite(
  delayMs: number,
  story: (client: Client, leader: Node, written: Promise<unknown>, disk: SlowDisk) => Promise<unknown>,
  prepare?: (client: Client, disks: SlowDisk[]) => void,
): Promise<void> {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { client, nodes, disks, write } = await started(cluster, 4, 20)
    await cluster.do(() => client.assign(4, 'standby'))
    await write(20)
    delaySnapshots(disks[0]!, delayMs)
    await cluster.do(async () => {
      disks[0]!.freeBytesMax = 0
      await client.exec(rewrite)
      prepare?.(client, disks)
      await pass(50)
      const written = client.exec(rewrite, [], { timeoutMs: 30_000 })
      await pass(50)
      await story(client, nodes[0]!, written, disks[0]!)
    })
  })
}

const requests: Record<string, (client: Client) => Promise<void>> = {
  'a transfer': (client) => client.transfer(2),
  'a removal': (client) => client.remove(4),
  'a promotion': (client) => client.assign(4, 'voter'),
}
for (const [name, ask] of Object.entries(requests))
  test.serial(`${name} comes after a large write, and does not push it into the log`, (t) =>
    besideHeldWrite(1000, async (client, leader, written) => {
      const { lastIndex } = leader.status
      const asked = ask(client)
      await pass(500)
      t.like(leader.status, { lastIndex })
      await Promise.all([written, asked])
    }),
  )

test.serial('nor does a promotion that was under way', (t) => {
  let promoted: Promise<void>
  return besideHeldWrite(
    1000,
    async (_, leader, written) => {
      const { lastIndex } = leader.status
      await pass(500)
      t.like(leader.status, { lastIndex })
      await Promise.all([written, promoted])
      t.like(leader.status, { lastIndex: lastIndex + 2 })
    },
    (client, disks) => {
      disks[3]!.timing = { ...disks[3]!.timing, syncMs: 200 }
      promoted = client.assign(4, 'voter')
    },
  )
})

test.serial('a change of the members keeps its place through a long snapshot, but not any number of them', (t) =>
  besideHeldWrite(7000, async (client, _, written) => {
    const removed = client.remove(4)
    const askInVain = (code: string) => t.throwsAsync(client.remove(77, { timeoutMs: 100 }), { code })
    for (let i = 0; i < 15; i++) await askInVain('TIMEOUT')
    await askInVain('BUSY')
    await Promise.all([written, removed])
  }),
)

test.serial('a leader that is stopped meanwhile has the write committed first', (t) =>
  besideHeldWrite(9000, (_, leader, written) => t.notThrowsAsync(Promise.all([leader.close(), written]))),
)

test.serial('and sees a transfer through that has waited before its own', (t) =>
  besideHeldWrite(
    9000,
    async (client, leader, written) => {
      const transferred = client.transfer(2)
      await pass(10)
      await t.notThrowsAsync(Promise.all([leader.close(), transferred, written]))
    },
    (_, disks) => disks.forEach((disk) => (disk.timing = { ...disk.timing, syncMs: 100 })),
  ),
)

for (const fate of ['fails', 'stalls'])
  test.serial(`a leader whose disk ${fate} meanwhile has the write committed by the others`, (t) =>
    besideHeldWrite(
      60_000,
      async (client, _, written, disk) => {
        if (fate === 'fails') disk.thaw()
        await written
        await client.exec('DELETE FROM t')
        t.not((await client.leader())?.id, 1n)
        disk.thaw()
      },
      (client, [disk]) => {
        disk!.freeze()
        if (fate === 'fails') disk!.platters.fault = ({ kind }) => (kind === 'append' ? 'EIO' : undefined)
        void client.exec('CREATE TABLE u (a)')
      },
    ),
  )

test.serial('a member that keeps the leader from making room can be removed', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { client, disks, write } = await started(cluster, 2, 20)
    await write(20)
    disks[0]!.freeBytesMax = 0
    await cluster.do(async () => {
      await client.exec(rewrite)
      await pass(1000)
      disks[1]!.freeze()
      const written = Promise.all([client.exec(rewrite), pass(50).then(() => client.exec(rewrite))])
      await pass(100)
      await t.notThrowsAsync(Promise.all([client.remove(2), written]))
      disks[1]!.thaw()
    })
  })
})

test.serial('room that others have taken since the last entry is not counted on', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { options, client, warnings, write } = await started(cluster, 1, 20)
    await write(170)
    let disk!: SlowDisk
    await cluster.start(2, options, (its) => (disk = its))
    await cluster.world.run(5000)
    disk.platters.capacityBytes = 2000 * KiB
    await cluster.world.run(5000)
    await cluster.do(() => client.add({ id: 2, address: addressOf(2) }))
    t.false(warnings.includes('the disk is full'))
  })
})

test.serial('nor is room that they take while a snapshot is written', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { client, nodes, disks, write } = await started(cluster, 1, 20, { snapshotThreshold: 20 })
    const [leader, disk] = [nodes[0]!, disks[0]!]
    disk.freeBytesMax = 100_000 * KiB
    delaySnapshots(disk, 5000)
    await write(20)
    disk.freeBytesMax = 0
    await cluster.world.run(2500)
    await cluster.do(() => client.exec(rewrite))
    t.true(leader.metrics().snapshotsTaken > 0)
  })
})

test.serial('room that comes after snapshots have failed goes to the next one, not to the log', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { nodes, disks, warnings, write } = await started(cluster, 1, 60)
    const { platters } = disks[0]!
    await write(60)
    platters.capacityBytes = platters.usedBytes + 800 * KiB
    await write(20)
    await cluster.world.run(70_000)
    t.true(warnings.filter((text) => text.includes('found no room')).length > 4)
    platters.capacityBytes += 3000 * KiB
    await cluster.world.run(2500)
    t.is(nodes[0]!.metrics().snapshotsTaken, 1)
    await t.notThrowsAsync(write(200))
  })
})

test.serial('what the warning asks for is enough for a disk that the log has filled', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { disks, texts, write, untilFull, load } = await started(cluster, 1, 60, { diskReserveBytes: 1024 * KiB })
    const { platters } = disks[0]!
    await write(60)
    platters.capacityBytes = platters.usedBytes + 500 * KiB
    await untilFull()
    await load(20)
    const [, mib] = /Free (\d+) MiB at once/.exec(texts.findLast((text) => text.includes('found no room'))!)!
    t.is(mib, '3', 'a snapshot of 1 MiB, the reserve and four segments')
    platters.capacityBytes += Number(mib) * 1024 * KiB
    await load(10)
    t.is(await load(60), 0)
  })
})

/** The log has filled it, and a snapshot of 1 MiB has found no room. */
async function filledByLog(cluster: VirtualCluster, size: number, { zeroBytes = 0 } = {}) {
  const setting = await started(cluster, size, 60)
  await setting.write(60)
  if (zeroBytes > 0) await cluster.do(() => setting.client.exec('INSERT INTO t VALUES (-1, zeroblob(?))', [zeroBytes]))
  for (const { platters } of setting.disks) platters.capacityBytes = platters.usedBytes + 500 * KiB
  await setting.load(20)
  const free = (bytes: number): void => {
    for (const { platters } of setting.disks) platters.capacityBytes += bytes
  }
  return { ...setting, free }
}

for (const size of [1, 3])
  test.serial(
    `room that comes back to ${size} more slowly than writers would use it is kept for a snapshot`,
    async (t) => {
      const cluster = new VirtualCluster()
      await cluster.run(async () => {
        const { load, free } = await filledByLog(cluster, size)
        t.is(await load(1), 5)
        for (let step = 0; step < 40; step++) {
          free(100 * KiB)
          await load(2)
        }
        t.is(await load(60), 0)
      })
    },
  )

for (const size of [1, 3])
  test.serial(`room that comes back to ${size} in steps is kept for a snapshot in the end`, async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { load, free, texts } = await filledByLog(cluster, size)
      for (let step = 0; step < 6; step++) {
        free(400 * KiB)
        await load(30)
      }
      t.is(await load(60), 0)
      t.true(texts.some((text) => /^room is kept for a snapshot .* free up to \d MiB more/.test(text)))
    })
  })

test.serial('writers that have used up what they got get more after five minutes, for a DELETE', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { nodes, load, free } = await filledByLog(cluster, 1)
    free(400 * KiB)
    await load(30)
    free(400 * KiB)
    await cluster.world.run(280_000)
    t.is(nodes[0]!.status.disk, 'full')
    await cluster.world.run(40_000)
    t.is(nodes[0]!.status.disk, 'good')
    t.is(nodes[0]!.metrics().snapshotsTaken, 0)
  })
})

test.serial('what writers got before a snapshot that has fitted makes no step of the next room', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { nodes, disks, load, free } = await filledByLog(cluster, 1)
    const { platters } = disks[0]!
    free(400 * KiB)
    await cluster.world.run(10_000)
    free(20_000 * KiB)
    t.is(await load(70), 0)
    t.is(nodes[0]!.metrics().snapshotsTaken, 1)
    platters.capacityBytes = platters.usedBytes
    await load(15)
    t.is(nodes[0]!.status.disk, 'full')
    free(400 * KiB)
    await cluster.world.run(10_000)
    t.is(nodes[0]!.status.disk, 'good')
  })
})

test.serial('a step is enough with which a snapshot fits that compresses well', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { nodes, load, free } = await filledByLog(cluster, 1, { zeroBytes: 4000 * KiB })
    free(400 * KiB)
    await load(30)
    free(400 * KiB)
    await cluster.world.run(140_000)
    t.is(nodes[0]!.status.disk, 'full')
    free(1500 * KiB)
    await cluster.world.run(10_000)
    t.is(await load(1), 0)
  })
})

test.serial('a follower waits for no further step once there is a new leader, which may need it', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const limits = {
      snapshotThreshold: 4,
      snapshotTrailing: 4,
      snapshotLogBytesMin: 1024 * KiB,
      snapshotLogBytesMax: 1024 * KiB,
    }
    const { nodes, disks, client, texts, write, load } = await started(cluster, 3, 60, limits)
    await write(60)
    const { platters } = disks[2]!
    const fill = async (bytes: number): Promise<void> => {
      platters.capacityBytes = platters.usedBytes + bytes
      await cluster.world.run(10_000)
      while (nodes[2]!.status.disk !== 'full') await load(1)
      await load(1)
    }
    await fill(500 * KiB)
    await fill(600 * KiB)
    platters.capacityBytes += 600 * KiB
    await cluster.world.run(10_000)
    t.true(texts.some((text) => text.startsWith('room is kept')))
    // Only a leader's snapshot brings it up now, which is far smaller than its own.
    await cluster.do(async () => {
      for (const sql of ['DELETE FROM t WHERE a > 0', 'VACUUM']) await client.exec(sql)
      for (let i = 0; i < 150; i++) await client.exec(rewrite)
    })
    t.is(nodes[2]!.status.disk, 'full')
    await cluster.do(() => nodes[0]!.close())
    await cluster.world.run(30_000)
    await t.notThrowsAsync(cluster.do(() => client.exec(rewrite)))
  })
})

for (const [what, bytesAt] of [
  ['no more comes but a trickle', () => KiB],
  ['a file comes and goes', (second: number) => (second % 2 === 0 ? -20 : 20) * KiB],
] as const)
  test.serial(`when ${what}, writers get what there is, though no snapshot fits`, async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { nodes, write, free } = await filledByLog(cluster, 1)
      free(400 * KiB)
      for (let second = 0; second < 8; second++) {
        free(bytesAt(second))
        await cluster.world.run(1000)
      }
      t.is(nodes[0]!.status.disk, 'good')
      await write(5)
      t.is(nodes[0]!.metrics().snapshotsTaken, 0)
    })
  })

test.serial('room that comes under a quota, of which nothing tells, goes to the next snapshot as well', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const limits = { snapshotThreshold: 20, snapshotTrailing: 20, snapshotLogBytesMax: 1024 * KiB }
    const { disks, write, load } = await started(cluster, 1, 60, limits)
    const { platters } = disks[0]!
    disks[0]!.freeBytes = async () => Infinity
    platters.capacityBytes = 6000 * KiB
    await write(200)
    await cluster.world.run(70_000)
    platters.capacityBytes = platters.usedBytes + 1500 * KiB
    await write(60)
    await cluster.world.run(130_000)
    platters.capacityBytes = 6000 * KiB
    t.is(await load(60), 0)
  })
})

test.serial('where the log has taken the room of a snapshot, the older one gives its own', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { disks, warnings, write, load } = await started(cluster, 1, 60)
    const { platters } = disks[0]!
    platters.capacityBytes = 4000 * KiB
    await write(300)
    platters.capacityBytes = 3300 * KiB
    await load(30)
    platters.capacityBytes = 4000 * KiB
    await load(30)
    t.is(await load(10), 0)
    t.true(warnings.includes('the older of two snapshots is deleted'))
  })
})

test.serial(
  'a write that has waited for a moment does not make the disk full for the rest of a snapshot',
  async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { client, nodes, disks, write } = await started(cluster, 1, 20, {
        snapshotThreshold: 20,
        slowDiskMs: 10_000,
      })
      const disk = disks[0]!
      disk.freeBytesMax = 100_000 * KiB
      delaySnapshots(disk, 60_000)
      await write(20)
      disk.freeBytesMax = 0
      await cluster.world.run(2500)
      await cluster.do(async () => {
        setTimeout(() => (disk.freeBytesMax = 100_000 * KiB), 200)
        await client.exec(rewrite)
      })
      await cluster.world.run(10_000)
      t.like({ ...nodes[0]!.metrics(), ...nodes[0]!.status }, { snapshotsTaken: 0, disk: 'good' })
    })
  },
)

test.serial('while nothing is written, others may take all room for a time, and the log is kept', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { client, disks, warnings, write } = await started(cluster, 1, 20)
    await write(40)
    for (const bytes of [Infinity, 0, Infinity]) {
      disks[0]!.freeBytesMax = bytes
      await cluster.world.run(5000)
    }
    await cluster.do(() => client.exec(rewrite))
    t.deepEqual(warnings, [])
  })
})

test.serial('a follower without room takes the entries by which its earlier ones are committed', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { client, nodes, disks, write } = await started(cluster, 2, 20)
    disks[1]!.freeBytesMax = 0
    await write(20)
    await cluster.do(() => client.exec(rewrite))
    cluster.network.cut(addressOf(1), addressOf(2))
    await cluster.do(() => t.throwsAsync(client.exec(`${rewrite}, a = a + 100`)))
    cluster.network.breakConnections(addressOf(2), 1)
    cluster.network.heal(addressOf(1), addressOf(2))
    await cluster.until(() => nodes.every(({ status }) => status.lastApplied === nodes[0]!.status.lastIndex))
    t.deepEqual(await cluster.do(() => client.query('SELECT min(a) AS a FROM t')), [{ a: 100 }])
  })
})

test.serial('transactions read beside a write that waits for room, and cannot overwrite it afterwards', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { client, nodes, disks, write } = await started(cluster, 1, 20)
    const { platters } = disks[0]!
    const once = { mode: 'deferred', runsMax: 1 } as const
    const usuallyWrites = 'SELECT a FROM t'
    const readAndWrite = (between?: () => Promise<unknown>) =>
      client.transaction(async (tx) => {
        t.deepEqual(await tx.query(usuallyWrites), [{ a: 0 }])
        await between?.()
        await tx.exec('UPDATE t SET b = random()')
      }, once)
    await write(1)
    await cluster.do(async () => {
      for (let i = 0; i < 10; i++) await readAndWrite()
      platters.fault = ({ kind }) => (kind === 'append' ? 'ENOSPC' : undefined)
      await t.throwsAsync(client.exec('UPDATE t SET a = 1'), { code: 'TIMEOUT' })
      t.deepEqual(await client.transaction((tx) => tx.query('SELECT max(a) AS a FROM t'), once), [{ a: 0 }])
      await t.throwsAsync(readAndWrite(), { code: 'DATABASE_FULL' })
      const roomComes = async (): Promise<void> => {
        platters.fault = undefined
        while (nodes[0]!.status.disk !== 'good') await pass(100)
      }
      await t.throwsAsync(readAndWrite(roomComes), { code: 'BUSY_SNAPSHOT' })
      t.deepEqual(await client.query(usuallyWrites), [{ a: 1 }])
    })
  })
})

test.serial('a new leader whose first entry finds no room refuses those who wait for it', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { client, nodes, disks, write } = await started(cluster, 3, 20)
    await write(1)
    for (const { platters } of disks) platters.fault = ({ kind }) => (kind === 'append' ? 'ENOSPC' : undefined)
    await cluster.do(async () => {
      await client.transfer(2)
      for (const call of [() => client.exec('DELETE FROM t'), () => client.query('SELECT 1'), () => client.dump()])
        await t.throwsAsync(call, { code: 'DATABASE_FULL', message: /new leader/ })
    })
    for (const { platters } of disks) platters.fault = undefined
    await cluster.until(() => nodes.every(({ status }) => status.lastApplied === nodes[1]!.status.lastIndex))
    t.deepEqual(await cluster.do(() => client.query('SELECT a FROM t')), [{ a: 0 }])
  })
})

test.serial('with room to spare no snapshot comes sooner', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { disks, warnings, write } = await started(cluster, 1, 20)
    const { platters } = disks[0]!
    platters.capacityBytes = 5000 * KiB
    await write(100)
    t.deepEqual([warnings, (await platters.list('/data')).filter((name) => name.startsWith('snapshot'))], [[], []])
  })
})

for (const [source, limits] of [
  ['the log that a snapshot holds', { snapshotThreshold: 200 }],
  ['a snapshot in its reserve', { diskReserveBytes: 512 * KiB }],
] as const)
  test.serial(`a disk that is full without warning gets room from ${source}`, async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { nodes, disks, write, untilFull } = await started(cluster, 1, 20, limits)
      const disk = disks[0]!
      disk.freeBytes = async () => Infinity // as under a quota
      await write(220)
      disk.platters.capacityBytes = disk.platters.usedBytes
      await untilFull()
      await cluster.until(() => nodes[0]!.status.disk === 'good')
      await t.notThrowsAsync(write(100))
    })
  })

for (const [rows, outcome] of [
  [4, 'go to a snapshot that fits into them'],
  [20, 'stay if the snapshot would not fit all the same'],
] as const)
  test.serial(`spare segments that have taken the room of the reserve at a start ${outcome}`, async (t) => {
    const cluster = new VirtualCluster()
    await cluster.run(async () => {
      const { options, nodes, disks, write } = await started(cluster, 1, rows, { diskReserveBytes: 512 * KiB })
      await write(100)
      await cluster.do(() => nodes[0]!.close())
      const before = disks[0]!.platters
      const unlinked: string[] = []
      const node = await cluster.start(1, options, ({ platters }) => {
        for (const name of before.paths()) platters.poke(name, before.peek(name))
        platters.capacityBytes = platters.usedBytes + 2.5 * segmentBytes
        platters.fault = ({ kind, path }) => void (kind === 'unlink' && unlinked.push(path))
      })
      await cluster.world.run(20_000)
      const fits = rows === 4
      t.deepEqual([node.status.disk, unlinked.includes('/data/open-2')], [fits ? 'good' : 'full', fits])
      if (fits) await write(20)
    })
  })

test.serial('writes stop before the log has taken the room of a slow snapshot, and go on after it', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    const { nodes, disks, write, untilFull } = await started(cluster, 1, 20)
    const disk = disks[0]!
    disk.platters.capacityBytes = 2500 * KiB
    delaySnapshots(disk, 5000)
    for (let round = 0; round < 4; round++) {
      await untilFull()
      await cluster.until(() => nodes[0]!.status.disk === 'good')
    }
    await t.notThrowsAsync(write(1))
  })
})

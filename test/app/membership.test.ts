/** What a member does about roles when the cluster answers other than it should: a client of the test's making. */
import test, { type ExecutionContext } from 'ava'
import { EventEmitter, once } from 'node:events'
import { mkdirSync } from 'node:fs'
import path from 'node:path'
import { mock } from 'node:test'
import { readMembers } from '../../lib/app/identity.js'
import { Membership, type MembershipOptions } from '../../lib/app/membership.js'
import type { Client } from '../../lib/client/client.js'
import type { DiskState, NodeMetrics } from '../../lib/codec/node-metrics.js'
import { DqliteError } from '../../lib/errors.js'
import type { Role, Server, ServerId } from '../../lib/raft/types.js'
import { NodeDisk } from '../../lib/storage/disk.js'
import { temporaryDirectory } from '../support/temporary.js'
import { inVirtualTime, pass } from '../support/virtual-time.js'
import { withoutFiles } from '../support/without-files.js'
import { freeAddresses, openApp, until } from './support.js'

const members = (['voter', 'voter', 'voter', 'spare', 'spare'] as const).map((role, i) => ({
  id: BigInt(i + 1),
  address: `127.0.0.1:${i + 1}`,
  role,
}))

const idAt = (address: string | undefined): string => String(members.find((each) => each.address === address)!.id)

const offlineAfterMs = 600_000

/** Of member 1, which leads and wants three voters. */
const membershipOf = (client: Partial<Client>, options: Partial<MembershipOptions> & { dir: string }): Membership =>
  new Membership({
    identity: members[0]!,
    client: { metrics: () => Promise.resolve(undefined), ...client } as Client,
    targets: { voters: 3, standbys: 0 },
    rolesAdjustmentMs: 10,
    offlineAfterMs,
    status: () => ({ isCatchingUp: false, leader: members[0], servers: members }),
    isLeading: () => true,
    isSomebodySilent: () => false,
    isSomeDiskBad: () => false,
    cluster: () => undefined,
    hears: () => false,
    hasStalled: () => false,
    isBusy: () => false,
    findStrangers: () => Promise.resolve([]),
    declineRoles: () => undefined,
    onTold: () => undefined,
    onWarning: () => undefined,
    ...options,
  })

/** Member 1 leads and hands over; `assign` is the cluster's answer, `servers` are in its log at the end. Gives what it asked for and warned of, in order. */
async function handOver(
  timeoutMs: number,
  assign: (id: ServerId, timeoutMs: number) => Promise<void>,
  { servers = members, isProbeLost = () => false }: { servers?: readonly Server[]; isProbeLost?: () => boolean } = {},
): Promise<string[]> {
  const asked: string[] = []
  const client: Partial<Client> = {
    members: () => Promise.resolve(members),
    describe: () =>
      isProbeLost()
        ? Promise.reject(new DqliteError('CONNECTION_LOST', 'lost'))
        : Promise.resolve({ failureDomain: 0n, weight: 0n }),
    assign: async (id: ServerId | number, role: Role, options = {}) => {
      asked.push(`${id} ${role}`)
      await assign(BigInt(id), options.timeoutMs ?? Infinity)
    },
    transfer: () => Promise.resolve(void asked.push('transfer')),
  }
  const membership = membershipOf(client, {
    dir: '/nowhere',
    status: () => ({ isCatchingUp: false, leader: members[0], servers }),
    onWarning: (text) => asked.push(`! ${text}`),
  })
  await membership.handOver(timeoutMs)
  return asked
}

test('two voters that leave at once do not count on one replacement', async (t) => {
  const asked = await handOver(60_000, (id) =>
    id === 4n ? Promise.reject(new DqliteError('SQLITE_ERROR', 'server role is not valid')) : Promise.resolve(),
  )
  t.deepEqual(asked, ['4 voter', '5 voter', 'transfer', '1 spare'])
})

test('who finds no replacement gives its vote up all the same if too many vote by then', async (t) => {
  const hadIt = () => Promise.reject(new DqliteError('SQLITE_ERROR', 'server role is not valid'))
  for (const voters of [3, 4, 5]) {
    const servers = members.map((each, i): Server => (i < voters ? { ...each, role: 'voter' } : each))
    t.is((await handOver(60_000, hadIt, { servers })).at(-1), voters === 3 ? 'transfer' : '1 spare')
  }
})

for (const [beside, roles, expected] of [
  ['the only voter', ['voter', 'spare', 'spare', 'spare'], ['4 spare']],
  ['two voters of three', ['voter', 'voter', 'gone', 'spare'], ['4 spare']],
  ['a voter that leaves, too', ['gone', 'spare', 'spare', 'spare'], []],
  ['three voters', ['voter', 'voter', 'voter', 'spare'], []],
] as const)
  test(`who leaves ends a promotion of its own only if that would take the majority along: beside ${beside}`, async (t) => {
    const servers = roles.map((role, i): Server => ({ ...members[i]!, role: role === 'gone' ? 'voter' : role }))
    const asked: string[] = []
    const client: Partial<Client> = {
      members: () => Promise.resolve(servers),
      describe: (options) =>
        roles[Number(idAt(options?.address)) - 1] === 'gone'
          ? Promise.reject(new DqliteError('NO_CONNECTION', 'gone'))
          : Promise.resolve({ failureDomain: 0n, weight: 0n }),
      assign: (id, role) => Promise.resolve(void asked.push(`${id} ${role}`)),
    }
    const status = () => ({ isCatchingUp: false, leader: members[0], servers })
    await membershipOf(client, { dir: '/nowhere', identity: members[3]!, isLeading: () => false, status }).handOver(
      60_000,
    )
    t.deepEqual(asked, [...expected])
  })

test('a member that says nothing does not get all of a short time to hand over', async (t) => {
  const limitsMs: number[] = []
  const client: Partial<Client> = {
    members: () => Promise.resolve(members),
    describe: (options) => {
      limitsMs.push(options!.timeoutMs!)
      return Promise.reject(new DqliteError('TIMEOUT', 'silent'))
    },
  }
  await membershipOf(client, { dir: '/nowhere' }).handOver(1000)
  t.true(limitsMs[0]! <= 250, String(limitsMs))
})

test('a successor keeps its vote though one question to it is lost', async (t) => {
  let losses = 0
  const asked = await handOver(60_000, async () => void (losses = 1), { isProbeLost: () => losses-- > 0 })
  t.deepEqual(asked, ['4 voter', 'transfer', '1 spare'])
})

test('who cannot give its vote up begins anew, once', async (t) => {
  const asked = await handOver(60_000, async (id) => {
    if (id === 1n) throw new DqliteError('SQLITE_ERROR', 'it is needed')
  })
  const steps = ['4 voter', 'transfer', '1 spare']
  t.deepEqual(asked, [...steps, ...steps, '! not everything was handed over: it is needed'])
})

test('who leaves, and has been made a spare by the next leader already, warns of nothing', async (t) => {
  const asked = await handOver(60_000, (id) =>
    id === 1n ? Promise.reject(new DqliteError('SQLITE_ERROR', 'server role is not valid')) : Promise.resolve(),
  )
  t.deepEqual(asked, ['4 voter', 'transfer', '1 spare'])
})

test('a replacement that does not catch up leaves time for leadership', async (t) => {
  const times: number[] = []
  const asked = await handOver(2000, async (_, timeoutMs) => {
    times.push(timeoutMs)
    await new Promise((resolve) => setTimeout(resolve, Math.ceil(timeoutMs) + 1))
    throw new DqliteError('TIMEOUT', 'assign took too long')
  })
  t.deepEqual(asked, ['4 voter', '! member 4 did not become voter: assign took too long', 'transfer'])
  t.true(times[0]! < 2000)
})

/**
 * Member 1 follows, is ready, and leaves. Gives the changes that it asks for, and its warnings. `leaving` describe nothing; of `gone`
 * nothing runs; `strangers` do not know it. With an `election` a leader is found only when it asks the voters for the second time.
 */
async function leave(
  t: ExecutionContext,
  roles: readonly Role[],
  {
    leaving = [] as number[],
    gone = [] as number[],
    strangers = [] as number[],
    election = '',
    stored = (_id: number): number => 9,
  } = {},
): Promise<string[]> {
  const servers = roles.map((role, i) => ({ ...members[i]!, role }))
  const asked: string[] = []
  const events = new EventEmitter()
  let looksLeft = 0
  const isOf = (ids: number[], address?: string): boolean => ids.includes(Number(idAt(address)))
  const unlessOf = <T>(ids: number[], address: string | undefined, answer: T): Promise<T> =>
    isOf(ids, address) ? Promise.reject(new DqliteError('NO_CONNECTION', 'no answer')) : Promise.resolve(answer)
  const client: Partial<Client> = {
    members: async ({ address, signal } = {}) => {
      if (address === servers[0]!.address && --looksLeft === 0) events.emit('elected')
      if (address !== undefined) return unlessOf(gone, address, servers.slice(Number(isOf(strangers, address))))
      if (looksLeft > 0) await once(events, 'elected', { signal })
      return servers
    },
    leader: () => Promise.resolve(servers[1]!),
    describe: ({ address } = {}) => unlessOf([1, ...leaving, ...gone], address, { failureDomain: 0n, weight: 0n }),
    metrics: async ({ address } = {}) =>
      ({ id: idAt(address), commitIndex: 9, lastPersisted: stored(Number(idAt(address))) }) as NodeMetrics,
    assign: async (id, role) => void asked.push(`${id} ${role}`),
  }
  const membership = membershipOf(client, {
    dir: temporaryDirectory(t),
    rolesAdjustmentMs: 60_000,
    isLeading: () => false,
    status: () => ({ isCatchingUp: false, servers, leader: election === 'noticed' ? undefined : servers[1] }),
    onWarning: (text) => asked.push(text),
  })
  await new Promise<void>((resolve) => membership.start(resolve))
  await membership.stop()
  events.on('elected', () => asked.push('elected'))
  looksLeft = election === '' ? 0 : 2
  await membership.handOver(60_000)
  await membership.whenEnded()
  return asked
}

const withStandbys = ['voter', 'voter', 'voter', 'standby', 'standby'] as const

for (const election of ['noticed', 'unnoticed'] as const)
  test(`a voter that leaves waits for an election (${election}), unless none can be won or all leave`, async (t) => {
    const cases = [
      { gone: [3] },
      { gone: [3], leaving: [2] },
      { gone: [2, 3] },
      { strangers: [2, 3] },
      { leaving: [2, 3, 4, 5] },
    ]
    const handedOver = ['elected', '4 voter', '1 spare']
    t.deepEqual(await Promise.all(cases.map((each) => leave(t, withStandbys, { election, ...each }))), [
      handedOver,
      handedOver,
      [],
      [],
      [],
    ])
  })

test('its vote goes to a standby that keeps up, before a better one that is far behind', async (t) => {
  t.like(await leave(t, withStandbys, { stored: (id) => (id === 4 ? 1 : 9) }), ['5 voter'])
  // The first look is that of its start.
  let looks = 0
  t.like(await leave(t, withStandbys, { stored: (id) => (id === 4 && ++looks < 3 ? 8 : 9) }), ['4 voter'])
})

test('one of two voters does not take its vote along, however many members are away', async (t) => {
  t.deepEqual(await leave(t, ['voter', 'voter', 'spare'], { gone: [3] }), ['1 spare'])
})

test('a member with a log that finds no leader says so once, and where it is looked for', async (t) => {
  const texts = ['none (a; b)', 'none (b; a)', 'none (a; b)']
  const warnings: string[] = []
  const membership = membershipOf(
    { members: () => Promise.reject(new DqliteError('NO_LEADER', texts.shift() ?? 'none (a; b)')) },
    {
      identity: { id: 1n, address: '127.0.0.1:11' },
      dir: temporaryDirectory(t),
      onWarning: (text) => warnings.push(text),
    },
  )
  t.teardown(() => membership.stop())
  membership.start(() => undefined)
  await until(() => texts.length === 0, 'all looks')
  t.is(warnings.length, 1)
  t.regex(warnings[0]!, /look for this voter at 127\.0\.0\.1:1:/)
})

const fiveVoters = members.map((each): Server => ({ ...each, role: 'voter' }))

/** Member 1 leads, and wants three voters and a stand-by. Gives the first `count` changes that it asks for. */
async function adjust(
  t: ExecutionContext,
  count: number,
  cluster: { readonly members: readonly Server[]; readonly silent?: readonly ServerId[]; readonly error?: DqliteError },
  options: Partial<MembershipOptions> = {},
): Promise<string[]> {
  const { silent = [], error } = cluster
  let known = [...cluster.members]
  const asked: string[] = []
  const client: Partial<Client> = {
    members: () => Promise.resolve(known),
    leader: () => Promise.resolve(members[0]!),
    describe: ({ address } = {}) =>
      members.some((each) => each.address === address && silent.includes(each.id))
        ? Promise.reject(new DqliteError('NO_CONNECTION', 'nobody listens there'))
        : Promise.resolve({ failureDomain: 1n, weight: 0n }),
    assign: async (id: ServerId | number, role: Role) => {
      asked.push(`${id} ${role}`)
      known = known.map((each) => (each.id === id ? { ...each, role } : each))
      if (error !== undefined) throw error
    },
  }
  const membership = membershipOf(client, {
    dir: temporaryDirectory(t),
    targets: { voters: 3, standbys: 1 },
    ...options,
  })
  t.teardown(() => membership.stop())
  membership.start(() => undefined)
  await until(() => asked.length >= count, `${count} changes`)
  return asked.slice(0, count)
}

test('of too many voters those go that do not answer, though they are not given up yet', async (t) => {
  t.deepEqual(await adjust(t, 2, { members: fiveVoters, silent: [4n, 5n] }), ['4 spare', '5 spare'])
})

test('a vote that may have been taken is counted before the next one is', async (t) => {
  const lost = new DqliteError('LEADERSHIP_LOST', 'server has lost leadership')
  t.deepEqual(await adjust(t, 3, { members: fiveVoters, error: lost }), ['2 spare', '3 spare', '2 standby'])
})

test('the third member has the stand-by promoted before itself: if it dies meanwhile, the others go on', async (t) => {
  const three = (['voter', 'standby', 'spare'] as const).map((role, i) => ({ ...members[i]!, role }))
  const third = { identity: three[2]!, isLeading: () => false }
  t.deepEqual(await adjust(t, 2, { members: three }, third), ['2 voter', '3 voter'])
})

/** In virtual time. The voters are of two failure domains, and only the spare 5 of a third. */
function besideOtherDomain(
  fifth: { readonly isUp?: () => boolean; readonly catchesUp?: () => boolean | Promise<boolean> },
  standbys = 0,
) {
  const { isUp = () => true, catchesUp = () => true } = fifth
  let known: Server[] = members
  const votes = (): boolean => known[4]!.role === 'voter'
  const asked: string[] = []
  const client: Partial<Client> = {
    members: () => Promise.resolve(known),
    leader: () => Promise.resolve(members[0]!),
    describe: async ({ address } = {}) => {
      if (idAt(address) === '5' && !isUp()) throw new DqliteError('NO_CONNECTION', 'nobody listens there')
      return { failureDomain: [1n, 1n, 2n, 1n, 3n][Number(idAt(address)) - 1]!, weight: 0n }
    },
    assign: async (id, role) => {
      asked.push(`${id} ${role}`)
      if (id === 5n && !(await catchesUp())) throw new DqliteError('TIMEOUT', 'it does not catch up')
      known = known.map((each) => (each.id === id ? { ...each, role } : each))
    },
  }
  const membership = membershipOf(client, {
    ...withoutFiles,
    targets: { voters: 3, standbys },
    rolesAdjustmentMs: 30_000,
    offlineAfterMs: 1000,
    isSomebodySilent: () => votes() && !isUp(),
  })
  membership.start(() => undefined)
  /** It declines to answer, and has its successor promoted; the leader is the first to take the surplus vote. */
  const handOver = (): void => {
    known = known.map((each) => (each.id === 2n ? { ...each, role: 'voter' } : each))
    membership.wake()
  }
  return { asked, votes, handOver, stop: () => membership.stop() }
}

test.serial(
  'a vote for another failure domain that cannot be given keeps no other role waiting, and is tried ever more rarely',
  inVirtualTime(async (t) => {
    let catchesUp = false
    const { asked, votes, stop } = besideOtherDomain({ catchesUp: () => catchesUp }, 1)
    await pass(20_000)
    t.deepEqual(asked, ['5 voter', '5 voter', '4 standby', '5 voter', '5 voter', '5 voter'])
    catchesUp = true
    await pass(20_000)
    t.true(votes())
    await stop()
  }),
)

test.serial(
  'a promotion that has failed after a long time is not tried again for as long',
  inVirtualTime(async (t) => {
    const { asked, stop } = besideOtherDomain({ catchesUp: () => pass(15_000).then(() => false) })
    await pass(29_000)
    t.deepEqual(asked, ['5 voter'])
    await pass(10_000)
    t.deepEqual(asked, ['5 voter', '5 voter'])
    await stop()
  }),
)

test.serial(
  'a member that crashes again and again gets no vote for the sake of its failure domain until it has stopped that',
  inVirtualTime(async (t) => {
    let isUp = true
    const { votes, stop } = besideOtherDomain({ isUp: () => isUp })
    const voted: boolean[] = []
    for (let lives = 0; lives < 5; lives++) {
      await pass(3500)
      voted.push(votes())
      isUp = false
      await pass(4000)
      isUp = true
    }
    t.deepEqual(voted, [true, true, true, false, false])
    await pass(7000)
    t.true(votes())
    await stop()
  }),
)

test.serial(
  'one that closes in good order, however often, gets it back at once',
  inVirtualTime(async (t) => {
    let isUp = true
    const { votes, handOver, stop } = besideOtherDomain({ isUp: () => isUp })
    for (let lives = 0; lives < 5; lives++) {
      await pass(1500)
      t.true(votes())
      isUp = false
      handOver()
      await pass(3000)
      t.false(votes())
      isUp = true
    }
    await stop()
  }),
)

for (const [isSentFor, expected] of [
  [true, []],
  [false, ['4 standby', 'given up']],
] as const)
  test.serial(
    `a spare of another failure domain that starts ${isSentFor ? 'leaves its role to a leader that is giving it one' : 'does not stay without the data where the leader is not looking'}`,
    inVirtualTime(async (t) => {
      const asked: string[] = []
      let leader: Server | undefined
      const client: Partial<Client> = {
        members: () => Promise.resolve(members),
        leader: () => Promise.resolve(members[0]!),
        describe: async ({ address } = {}) => ({ failureDomain: idAt(address) === '4' ? 2n : 1n, weight: 0n }),
        // As if it waited for another change to end.
        assign: async (id, role, { signal } = {}) => {
          asked.push(`${id} ${role}`)
          await once(signal!, 'abort')
          asked.push('given up')
        },
      }
      const membership = membershipOf(client, {
        ...withoutFiles,
        identity: members[3]!,
        targets: { voters: 3, standbys: 1 },
        isLeading: () => false,
        status: () => ({ isCatchingUp: false, leader, servers: [] }),
      })
      const ready = new Promise<void>((resolve) => membership.start(resolve))
      await pass(500)
      membership.wake() // for another reason
      await pass(500)
      if (isSentFor) leader = members[0]
      await ready
      t.deepEqual(asked, [...expected])
      await membership.stop()
    }),
  )

test('a spare that does not answer is not waited for, whatever its failure domain', async (t) => {
  t.deepEqual(await adjust(t, 1, { members, silent: [4n] }), ['5 standby'])
})

test('who no longer leads does not go on asking for a role: the next leader would grant what is out of date', async (t) => {
  let isLeading = true
  const asked: AbortSignal[] = []
  const warnings: string[] = []
  const client: Partial<Client> = {
    members: () => Promise.resolve(members),
    leader: () => Promise.resolve(members[0]!),
    describe: () => Promise.resolve({ failureDomain: 0n, weight: 0n }),
    assign: async (_id, _role, { signal } = {}) => {
      asked.push(signal!)
      await once(signal!, 'abort')
      throw new DqliteError('ABORTED', 'assign was ended')
    },
  }
  const membership = membershipOf(client, {
    dir: temporaryDirectory(t),
    targets: { voters: 3, standbys: 1 },
    isLeading: () => isLeading,
    onWarning: (text) => warnings.push(text),
  })
  t.teardown(() => membership.stop())
  membership.start(() => undefined)
  await until(() => asked.length > 0, 'a change')
  membership.onLeader(members[0])
  t.false(asked[0]!.aborted)
  isLeading = false
  membership.onLeader(members[1])
  t.true(asked[0]!.aborted)
  await membership.stop()
  t.deepEqual([asked.length, warnings], [1, []])
})

test.serial('a new leader leaves a voter of go-dqlite a second to give up its surplus vote itself', async (t) => {
  let [nowMs, looks] = [0, 0]
  const now = mock.method(performance, 'now', () => nowMs)
  t.teardown(() => now.mock.restore())
  const asked: Role[] = []
  const voters = members.slice(0, 4).map((each) => ({ ...each, role: 'voter' as const }))
  const client: Partial<Client> = {
    members: () => Promise.resolve(voters).finally(() => looks++),
    leader: () => Promise.resolve(members[0]!),
    describe: () => Promise.resolve({ failureDomain: 0n, weight: 0n }),
    assign: async (_id, role) => void asked.push(role),
  }
  const membership = membershipOf(client, { dir: temporaryDirectory(t) })
  t.teardown(() => membership.stop())
  membership.onLeader(members[0])
  membership.start(() => undefined)
  await until(() => looks > 4, 'some looks')
  t.is(asked.length, 0)
  nowMs += 1000
  await until(() => asked.includes('spare'), 'the surplus vote to go')
})

test.serial('who leads again does not count a silence from the time before', async (t) => {
  let [nowMs, isLeading, looks] = [0, true, 0]
  const now = mock.method(performance, 'now', () => nowMs)
  t.teardown(() => now.mock.restore())
  const asked: string[] = []
  const client: Partial<Client> = {
    members: () => Promise.resolve(members).finally(() => looks++),
    leader: () => Promise.resolve(members[0]!),
    describe: ({ address } = {}) =>
      address === members[2]!.address
        ? Promise.reject(new DqliteError('NO_CONNECTION', 'nobody listens there'))
        : Promise.resolve({ failureDomain: 0n, weight: 0n }),
    assign: (id: ServerId | number, role: Role) => Promise.resolve(void asked.push(`${id} ${role}`)),
  }
  const membership = membershipOf(client, { dir: temporaryDirectory(t), isLeading: () => isLeading })
  t.teardown(() => membership.stop())
  const someLooks = (before = looks): Promise<void> => until(() => looks > before + 4, 'some looks')
  membership.start(() => undefined)
  await someLooks()
  isLeading = false
  await someLooks()
  nowMs += offlineAfterMs
  isLeading = true
  await someLooks()
  t.deepEqual(asked, [])
  nowMs += offlineAfterMs
  await someLooks()
  t.is(asked[0], '4 voter')
})

test('a voter at whose address another member answers is replaced, and gets no role again', async (t) => {
  let known = members.slice(0, 4)
  let looks = 0
  const asked: string[] = []
  const client: Partial<Client> = {
    members: () => Promise.resolve(known).finally(() => looks++),
    leader: () => Promise.resolve(members[0]!),
    describe: () => Promise.resolve({ failureDomain: 0n, weight: 0n }),
    metrics: ({ address } = {}) =>
      Promise.resolve({ id: idAt(address).replace('3', '2'), disk: 'good' } as NodeMetrics),
    assign: (id: ServerId | number, role: Role) => {
      known = known.map((each) => (each.id === id ? { ...each, role: role as typeof each.role } : each))
      return Promise.resolve(void asked.push(`${id} ${role}`))
    },
  }
  const membership = membershipOf(client, {
    dir: temporaryDirectory(t),
    targets: { voters: 3, standbys: 1 },
    offlineAfterMs: 0,
    isSomebodySilent: () => known[2]!.role !== 'spare',
    hears: (id) => id !== 3n,
  })
  t.teardown(() => membership.stop())
  membership.start(() => undefined)
  await until(() => looks > 8, 'some looks')
  t.deepEqual(asked, ['4 voter', '3 spare'])
})

test('nobody is asked for metrics at looks that have nothing to decide, as while one of three voters is away', async (t) => {
  let [looks, asked] = [0, 0]
  const client: Partial<Client> = {
    members: () => Promise.resolve(members.slice(0, 3)).finally(() => looks++),
    leader: () => Promise.resolve(members[0]!),
    describe: ({ address } = {}) =>
      address === members[2]!.address
        ? Promise.reject(new DqliteError('NO_CONNECTION', 'nobody listens there'))
        : Promise.resolve({ failureDomain: 0n, weight: 0n }),
    metrics: () => Promise.resolve(void asked++),
  }
  const membership = membershipOf(client, { dir: temporaryDirectory(t), offlineAfterMs: 0 })
  t.teardown(() => membership.stop())
  await new Promise<void>((resolve) => membership.start(() => resolve(void (asked = 0))))
  await until(() => looks > 6, 'some looks')
  t.is(asked, 0)
})

test.serial('a voter is replaced when its disk has been full at every look for offlineAfterMs', async (t) => {
  let [nowMs, looks, disk] = [0, 0, 'full']
  const now = mock.method(performance, 'now', () => nowMs)
  t.teardown(() => now.mock.restore())
  let known: Server[] = members
  const asked: string[] = []
  const client: Partial<Client> = {
    members: () => Promise.resolve(known).finally(() => looks++),
    leader: () => Promise.resolve(members[0]!),
    describe: () => Promise.resolve({ failureDomain: 0n, weight: 0n }),
    metrics: ({ address } = {}) =>
      Promise.resolve({ id: idAt(address), disk: address === members[2]!.address ? disk : 'good' } as NodeMetrics),
    assign: async (id: ServerId | number, role: Role) => {
      asked.push(`${id} ${role}`)
      known = known.map((each) => (each.id === id ? { ...each, role } : each))
    },
  }
  const membership = membershipOf(client, { dir: temporaryDirectory(t), isSomeDiskBad: () => disk === 'full' })
  t.teardown(() => membership.stop())
  const someLooks = (before = looks): Promise<void> => until(() => looks > before + 4, 'some looks')
  membership.start(() => undefined)
  for (disk of ['full', 'good', 'full']) {
    await someLooks()
    nowMs += offlineAfterMs - 1
    await someLooks()
  }
  t.deepEqual(asked, [])
  nowMs++
  await someLooks()
  disk = 'good'
  await someLooks()
  t.deepEqual(asked, ['4 voter', '3 spare'])
})

/** The third voter answers questions with these metrics; the fourth member is the only one left. */
function withThird(t: ExecutionContext, third: Partial<NodeMetrics> | undefined, options: Partial<MembershipOptions>) {
  let [nowMs, looks] = [0, 0]
  const now = mock.method(performance, 'now', () => nowMs)
  t.teardown(() => now.mock.restore())
  let known: Server[] = [...members.slice(0, 3), { ...members[3]!, role: 'standby' }]
  const asked: string[] = []
  const client: Partial<Client> = {
    members: () => Promise.resolve(known).finally(() => looks++),
    leader: () => Promise.resolve(members[0]!),
    describe: () => Promise.resolve({ failureDomain: 0n, weight: 0n }),
    metrics: async ({ address } = {}) =>
      third && ({ id: idAt(address), disk: 'good', ...(idAt(address) === '3' && third) } as NodeMetrics),
    assign: async (id: ServerId | number, role: Role) => {
      asked.push(`${id} ${role}`)
      known = known.map((each) => (each.id === id ? { ...each, role } : each))
    },
  }
  const membership = membershipOf(client, {
    dir: temporaryDirectory(t),
    targets: { voters: 3, standbys: 1 },
    ...options,
  })
  t.teardown(() => membership.stop())
  membership.start(() => undefined)
  const someLooks = (before = looks): Promise<void> => until(() => looks > before + 6, 'some looks')
  /** What is asked for when so much time has passed. */
  return async (ms: number): Promise<string[]> => {
    await someLooks()
    nowMs += ms
    await someLooks()
    return asked.splice(0)
  }
}

test.serial('a voter whose disk has stalled is replaced, and has no role until that is over', async (t) => {
  const third = { disk: 'stalled' as DiskState }
  const after = withThird(t, third, { hears: () => true, isSomeDiskBad: () => true, hasStalled: (id) => id === 3n })
  t.deepEqual(await after(offlineAfterMs - 1), [])
  t.deepEqual(await after(1), ['4 voter', '3 spare'])
  third.disk = 'good'
  t.deepEqual(await after(0), ['3 standby'])
})

const unheard = { hears: (id: ServerId) => id !== 3n, isSomebodySilent: () => true }

test.serial('a voter that answers questions, and not the node, is replaced, and tried again much later', async (t) => {
  const after = withThird(t, {}, unheard)
  t.deepEqual(await after(offlineAfterMs + 1), [])
  t.deepEqual(await after(offlineAfterMs), ['4 voter', '3 spare'])
  t.deepEqual(await after(11 * offlineAfterMs), [])
  t.deepEqual(await after(offlineAfterMs), ['3 standby'])
})

test.serial('not so one of C, which is silent while it gets a snapshot', async (t) => {
  const after = withThird(t, undefined, unheard)
  for (let i = 0; i < 3; i++) t.deepEqual(await after(offlineAfterMs + 1), [])
})

test.serial('a cluster.yaml that never gets written keeps no leader from giving roles', async (t) => {
  let goOn = (): void => undefined
  const rename = mock.method(NodeDisk.prototype, 'rename', () => new Promise<void>((resolve) => (goOn = resolve)))
  t.teardown(() => {
    rename.mock.restore()
    goOn()
  })
  t.deepEqual(await adjust(t, 2, { members: fiveVoters }), ['2 spare', '3 spare'])
  t.is(rename.mock.callCount(), 1)
})

test.serial(
  'for leaderDomain nobody is handed leadership whom the node does not hear, and a failure is not repeated at once',
  async (t) => {
    let [nowMs, looks, isHeard] = [0, 0, false]
    const now = mock.method(performance, 'now', () => nowMs)
    t.teardown(() => now.mock.restore())
    const told: string[] = []
    const health = { disk: 'good', uptimeMs: Infinity, commitIndex: 5, lastPersisted: 5, lastApplied: 5 } as NodeMetrics
    const client: Partial<Client> = {
      members: () => Promise.resolve(members).finally(() => looks++),
      leader: () => Promise.resolve(members[0]!),
      describe: ({ address } = {}) =>
        Promise.resolve({ failureDomain: address === members[2]!.address ? 7n : 0n, weight: 0n }),
      metrics: ({ address } = {}) => Promise.resolve({ ...health, id: idAt(address) }),
      transfer: (id) => Promise.reject(new DqliteError('TIMEOUT', `${id} did not take over`)),
    }
    const membership = membershipOf(client, {
      dir: temporaryDirectory(t),
      targets: { voters: 3, standbys: 0, leaderDomain: 7n },
      hears: () => isHeard,
      onWarning: (text) => told.push(text),
    })
    t.teardown(() => membership.stop())
    const someLooks = (before = looks): Promise<void> => until(() => looks > before + 4, 'some looks')
    const aWhile = async (): Promise<void> => {
      await someLooks()
      nowMs += offlineAfterMs
      await someLooks()
    }
    membership.start(() => undefined)
    await aWhile()
    isHeard = true
    await someLooks()
    t.deepEqual(told, [])
    await aWhile()
    await aWhile()
    t.deepEqual(told, [
      'leadership is handed over to member 3: leaderDomain is 7 here; if this repeats, give all members the same leaderDomain, or see in the log of that member why it does not stay the leader',
      'leadership was not handed over: 3 did not take over',
    ])
  },
)

test('a leader that cannot write cluster.yaml is ready, gives roles, says so once, and writes it later', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'not yet')
  let known: { id: ServerId; address: string; role: Role }[] = members.map((each) =>
    each.id === 3n ? { ...each, role: 'spare' as const } : each,
  )
  const client: Partial<Client> = {
    members: () => Promise.resolve(known),
    leader: () => Promise.resolve(members[0]!),
    describe: () => Promise.resolve({ failureDomain: 0n, weight: 0n }),
    assign: async (id: ServerId | number, role: Role) => {
      known = known.map((each) => (each.id === id ? { ...each, role } : each))
    },
  }
  const warnings: string[] = []
  const membership = membershipOf(client, {
    dir,
    onWarning: (text) => warnings.push(text),
  })
  t.teardown(() => membership.stop())
  await new Promise<void>((resolve) => membership.start(resolve))
  await until(() => known.filter(({ role }) => role === 'voter').length === 3, 'a third voter')
  mkdirSync(dir)
  await until(async () => (await readMembers(dir)).length > 0, 'cluster.yaml')
  t.is(warnings.length, 1)
  t.regex(warnings[0]!, /cannot write .*cluster\.yaml/)
})

test('a problem is told once while it lasts, and again when it comes back', async (t) => {
  const problems = ['away', 'away', undefined, 'away', 'away']
  const client: Partial<Client> = {
    members: () => {
      const problem = problems.shift()
      return problem === undefined ? Promise.resolve(members) : Promise.reject(new DqliteError('TIMEOUT', problem))
    },
    leader: () => Promise.resolve(members[1]!),
    describe: () => Promise.resolve({ failureDomain: 0n, weight: 0n }),
  }
  const warnings: string[] = []
  const membership = membershipOf(client, {
    dir: temporaryDirectory(t),
    isLeading: () => false,
    onWarning: (text) => warnings.push(text),
  })
  t.teardown(() => membership.stop())
  membership.start(() => undefined)
  await until(() => problems.length === 0, 'all looks')
  t.deepEqual(warnings, ['away', 'away'])
})

for (const leads of [true, false])
  test(`a ${leads ? 'leader' : 'follower'} with a new address does not remove itself while the other voters would have no majority`, async (t) => {
    const identity = { id: 1n, address: '127.0.0.1:11' }
    const asked: string[] = []
    let away: string | undefined = members[2]!.address
    const client: Partial<Client> = {
      members: () => Promise.resolve(members),
      leader: () => Promise.resolve(leads ? identity : { id: 2n, address: '127.0.0.1:12' }),
      describe: async (options) => {
        const hasMovedToo = !leads && options?.address === members[1]!.address
        if (options?.address === away || hasMovedToo) throw new DqliteError('TIMEOUT', 'away')
        return { failureDomain: 0n, weight: 0n }
      },
      remove: async () => void asked.push(away === undefined ? 'remove' : 'remove too soon'),
      add: async () => void asked.push('add'),
      assign: () => Promise.resolve(),
    }
    const membership = membershipOf(client, {
      identity,
      isLeading: () => leads,
      dir: temporaryDirectory(t),
      onWarning: (text) => {
        asked.push(text)
        away = undefined
      },
    })
    t.teardown(() => membership.stop())
    await new Promise<void>((resolve) => membership.start(resolve))
    t.regex(asked[0]!, /no majority: 3 \(127\.0\.0\.1:3\)/)
    t.deepEqual(asked.slice(1, 3), ['remove', 'add'])
  })

for (const [title, self, isOldTaken] of [
  ['a voter', members[1]!, true],
  ['a spare whose old address nobody wants', members[3]!, false],
] as const)
  test(`${title} stays a member while its new address is another’s`, async (t) => {
    const client: Partial<Client> = {
      members: () => Promise.resolve(members),
      leader: () => Promise.resolve(members[0]!),
      describe: () => Promise.resolve({ failureDomain: 0n, weight: 0n }),
      metrics: () => Promise.resolve(isOldTaken ? ({ id: '5' } as NodeMetrics) : undefined),
      remove: () => Promise.reject(new Error('it has removed itself')),
    }
    const identity = { id: self.id, address: members[4]!.address }
    const warning = await new Promise<string>((onWarning) => {
      const membership = membershipOf(client, { identity, dir: temporaryDirectory(t), onWarning })
      t.teardown(() => membership.stop())
      membership.start(() => undefined)
    })
    t.regex(warning, /is the address of member 5/)
  })

test('an only voter does not take a member that is moving for another cluster', async (t) => {
  let looks = 0
  const client: Partial<Client> = {
    members: () => Promise.resolve(looks++ === 0 ? [members[0]!, members[3]!] : [members[0]!]),
    leader: () => Promise.resolve(members[0]!),
    describe: () => Promise.resolve({ failureDomain: 0n, weight: 0n }),
  }
  const warnings: string[] = []
  const membership = membershipOf(client, {
    dir: temporaryDirectory(t),
    findStrangers: () => Promise.resolve(['127.0.0.1:14']),
    onWarning: (text) => warnings.push(text),
  })
  t.teardown(() => membership.stop())
  membership.start(() => undefined)
  await until(() => looks > 6, 'some looks')
  t.deepEqual(warnings, [])
})

test.serial('who stops while cluster.yaml hangs may hand over, but has not ended, and says so', async (t) => {
  let goOn = (): void => undefined
  const rename = mock.method(NodeDisk.prototype, 'rename', () => new Promise<void>((resolve) => (goOn = resolve)))
  t.teardown(() => rename.mock.restore())
  const told: string[] = []
  const onWarning = (text: string): void => {
    told.push(text)
    goOn()
  }
  const membership = membershipOf({ members: async () => members }, { dir: temporaryDirectory(t), onWarning })
  membership.start(() => undefined)
  await until(() => rename.mock.callCount() > 0, 'the write')
  await membership.stop()
  await membership.whenEnded()
  t.regex(told.join(), /has not closed yet/)
})

test.serial('nor does an app that leaves at a signal give up its directory meanwhile', async (t) => {
  const dir = temporaryDirectory(t)
  const [address, other] = await freeAddresses(2)
  const app = await openApp(t, { dir, address: address!, signals: ['SIGUSR2'] })
  await app.ready()
  let goOn = (): void => undefined
  const rename = mock.method(NodeDisk.prototype, 'rename', () => new Promise<void>((resolve) => (goOn = resolve)))
  await app.cluster.add({ id: 2, address: other!, role: 'spare' })
  await until(() => rename.mock.callCount() > 0, 'the write')
  rename.mock.restore()
  const told: string[] = []
  app.on('warning', (text) => told.push(text))
  // Who listens decides that the process goes on.
  process.once('SIGUSR2', () => undefined)
  process.emit('SIGUSR2', 'SIGUSR2')
  await until(() => told.some((text) => text.includes('has not closed yet')), 'the warning')
  const { state } = app.node.status
  goOn()
  t.is(state, 'leader', 'its node has not stopped')
})

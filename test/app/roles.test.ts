/** Roles: each rule by an example, and what must hold for every cluster by properties. */
import test from 'ava'
import * as fc from 'fast-check'
import { Presence } from '../../lib/app/presence.js'
import {
  adjustment,
  isFull,
  isNowhere,
  isWanting,
  placedLeaders,
  roleAtStart,
  successors,
  type MemberState,
  type RoleTargets,
} from '../../lib/app/roles.js'
import type { Role } from '../../lib/raft/types.js'

const targets: RoleTargets = { voters: 3, standbys: 3 }

const diskOf = (how: string): Pick<MemberState, 'health' | 'staysFull'> => ({
  health:
    how === 'c'
      ? undefined
      : {
          disk: how === 'w' ? 'slow' : /f/i.test(how) ? 'full' : 'good',
          isCatchingUp: how === 'l',
          uptimeMs: 0,
          commitIndex: 0,
          lastPersisted: 0,
          lastApplied: 0,
        },
  staysFull: how === 'F',
})

/** `v`, `s`, `p` for voter, stand-by, spare; `-` behind it: offline, `f`: full, `F`: for long, `w`: slow, `l`: it has lost entries, `c`: of C;
 * then the failure domain and the weight. */
function members(...words: string[]): MemberState[] {
  return words.map((word, i) => {
    const [, letter, how, domain, weight] = /^([vsp])([-fFwlc]?)(\d*)(?:\/(\d+))?$/.exec(word)!
    const role = ({ v: 'voter', s: 'standby', p: 'spare' } as const)[letter as 'v']
    const metadata = { failureDomain: BigInt(domain || 0), weight: BigInt(weight ?? 0) }
    return { id: BigInt(i + 1), role, ...(how !== '-' && { metadata, ...diskOf(how!) }) }
  })
}

const examples: [title: string, state: string[], expected: [Role, ...bigint[]] | undefined][] = [
  ['a voter that is gone goes before a failure domain is gained', ['v', 'v', 'v-', 'v', 's1'], ['spare', 3n]],
  ['a surplus vote is taken from who has lost entries', ['v', 'v', 'vl', 'v'], ['spare', 3n, 2n, 4n]],
  ['but not with its failure domain, for which it would get it back', ['v', 'v', 'vl1', 'v'], ['spare', 2n, 4n, 3n]],
  ['one member is left alone', ['v'], undefined],
  ['of two members only the leader votes', ['v', 'v'], ['standby', 2n]],
  ['the other has the data', ['v', 'p'], ['standby', 2n]],
  ['unless it is away', ['v', 'p-'], undefined],
  ['two members of whom one votes and one stands by are left alone', ['v', 's'], undefined],
  ['missing voters are taken from stand-bys before spares', ['v', 'v', 'p', 's'], ['voter', 4n, 3n]],
  ['the second voter is a stand-by, whatever its failure domain', ['v1', 's1', 'p2'], ['voter', 2n, 3n]],
  ['the lighter candidate comes first', ['v', 'v', 'p0/5', 'p0/2'], ['voter', 4n, 3n]],
  ['a candidate in a new failure domain comes before a lighter one', ['v1', 'v2', 'p1', 'p3/9'], ['voter', 4n, 3n]],
  ['with three voters and no more members nothing is done', ['v', 'v', 'v'], undefined],
  ['spares become stand-bys', ['v', 'v', 'v', 'p'], ['standby', 4n]],
  ['an offline voter is replaced first', ['v', 'v', 'v-', 'p'], ['voter', 4n]],
  ['and then loses its role', ['v', 'v', 'v-', 'v'], ['spare', 3n]],
  ['an offline voter without a replacement keeps its vote where that costs nothing', ['v', 'v', 'v-'], undefined],
  ['without a majority nobody is given up, nor replaced', ['v', 'v-', 'v-', 's'], undefined],
  ['nor is one of two voters', ['v', 'v-', 'p-'], undefined],
  ['a fourth voter that is offline only enlarges the majority', ['v', 'v', 'v', 'v-'], ['spare', 4n]],
  ['two offline of five voters are given up: three can lose one', ['v', 'v', 'v', 'v-', 'v-'], ['spare', 4n, 5n]],
  [
    'surplus voters go, from the largest domain, the heaviest first',
    ['v1', 'v1/1', 'v1/5', 'v2'],
    ['spare', 3n, 2n, 4n],
  ],
  ['a failure domain without a voter gets one', ['v1', 'v1', 'v2', 's2', 'p3'], ['voter', 5n]],
  ['surplus stand-bys go', ['v', 'v', 'v', 's', 's', 's', 's0/3'], ['spare', 7n, 4n, 5n, 6n]],
  ['an offline stand-by loses its role', ['v', 'v', 'v', 's-'], ['spare', 4n]],
  ['a voter whose disk has just become full is waited for', ['v', 'v', 'vf', 's'], undefined],
  ['one whose disk stays full is replaced by who has room', ['v', 'v', 'vF', 'sf', 's'], ['voter', 5n]],
  ['and is then the surplus, however light', ['v', 'v0/9', 'vf', 'v'], ['spare', 3n, 2n, 4n]],
  ['it keeps its vote when all disks are full', ['vF', 'vF', 'vF', 'sF'], undefined],
  ['or when its failure domain would have none', ['v1', 'v2', 'vF3', 's1'], undefined],
  ['a full disk gets no vote, not for its failure domain', ['v1', 'v1', 'v2', 'sf3'], undefined],
  ['nor for a voter that is offline', ['v', 'v', 'v-', 'sf'], undefined],
  ['and stands by after the others', ['v', 'v', 'v', 'pf', 'p0/9'], ['standby', 5n, 4n]],
]
for (const [title, state, expected] of examples)
  test(`the leader's next change: ${title}`, (t) => {
    const change = adjustment(targets, members(...state), 1n)
    t.deepEqual(change && [change.role, ...change.candidates], expected)
  })

test('with five voters wanted, the two that are offline are given up for want of candidates', (t) => {
  const state = members('v', 'v', 'v', 'v-', 'v-')
  t.deepEqual(adjustment({ voters: 5, standbys: 0 }, state, 1n), { role: 'spare', candidates: [4n, 5n] })
  t.true(isWanting(state))
})

test('a full disk is not replaced so that one failure domain has the majority of five voters', (t) => {
  const next = (...others: string[]): unknown =>
    adjustment({ voters: 5, standbys: others.length }, members('v1', 'v1', 'v2', 'vF2', 'v3', ...others), 1n)
  t.deepEqual(next('s1', 's2', 's3'), { role: 'voter', candidates: [7n, 8n] })
  t.is(next('s1'), undefined)
})

test('a failure domain with the majority of five voters gives up a vote, though another voter has lost entries', (t) => {
  const next = (...state: string[]): unknown => adjustment({ voters: 5, standbys: 3 }, members(...state), 1n)
  t.deepEqual(next('v1', 'v1', 'v1', 'v2', 'v3', 's1', 's2'), { role: 'voter', candidates: [7n] })
  t.like(next('v1', 'v1', 'v1', 'v2', 'v3', 's1', 'vl2'), { role: 'spare', candidates: [2n] })
  t.is(next('v1', 'v1', 'v1', 'v1', 'v2', 's2'), undefined, 'of two domains one has it anyway')
})

test('a spare that is away is looked for only while a further failure domain would help', (t) => {
  const wants = (state: string): boolean => isWanting(members(...state.split(' ')))
  t.deepEqual(['v1 v1 v2 p-', 'v1 v1 v1 v2 v3 p-'].map(wants), [true, true])
  t.deepEqual(['v1 v1 v2 p1', 'v1 v2 v3 p-', 'v v v p-'].map(wants), [false, false, false])
})

test('of too many voters those stay without whom nothing could be stored, whatever their failure domains', (t) => {
  t.deepEqual(adjustment(targets, members('v', 'v', 'v', 'vf1', 'vf2'), 1n), {
    role: 'spare',
    candidates: [4n, 5n, 2n, 3n],
  })
})

test('a member on probation gets a vote that is missing, and not that of another', (t) => {
  const lastOnProbation = (...words: string[]) =>
    members(...words).map((each, i) => ({ ...each, isOnProbation: i === words.length - 1 }))
  t.deepEqual(adjustment(targets, lastOnProbation('v', 'v', 'v-', 's'), 1n), { role: 'voter', candidates: [4n] })
  t.is(adjustment(targets, lastOnProbation('v', 'v', 'v', 's2'), 1n), undefined)
  t.is(adjustment(targets, lastOnProbation('v', 'v', 'vF', 's'), 1n), undefined)
})

test('no vote moves to another failure domain while a voter is waited for', (t) => {
  const presence = new Presence({
    self: 1n,
    targets,
    offlineAfterMs: 3_600_000,
    hears: () => false,
    hasStalled: () => false,
  })
  t.is(adjustment(targets, presence.lenient(members('v0', 'v2', 'v-', 's1')), 1n), undefined)
  t.like(adjustment(targets, presence.lenient(members('v0', 'v2', 'v0', 's1')), 1n), { role: 'voter' })
})

test('a member that starts becomes a voter, else a stand-by, else nothing', (t) => {
  t.is(roleAtStart(targets, members('v', 'p'), 2n), 'standby')
  t.is(roleAtStart(targets, members('v', 'p', 'p'), 3n), 'voter')
  t.is(roleAtStart(targets, members('v', 'v', 'v-', 'p'), 4n), 'voter')
  t.is(roleAtStart(targets, members('v', 'v', 'v', 'p'), 4n), 'standby')
  t.is(roleAtStart(targets, members('v', 'v-', 'v-', 'p'), 4n), undefined, 'it would only raise the majority')
  t.is(roleAtStart(targets, members('v', 'v', 'pf'), 3n), 'standby', 'its disk is full')
  t.is(roleAtStart(targets, members('v', 'v', 'v', 's', 's', 's', 'p'), 7n), undefined)
  t.is(roleAtStart(targets, members('v', 'v', 's'), 3n), undefined, 'the leader promotes it')
  t.is(roleAtStart(targets, members('v', 'v', 'v'), 9n), undefined, 'it is no member')
})

test('a voter that leaves is replaced by a stand-by, else by a spare; a spare by nobody', (t) => {
  t.deepEqual(successors(members('v', 'v', 'v', 'p', 's', 's-'), 1n), { role: 'voter', candidates: [5n, 4n] })
  t.deepEqual(successors(members('v', 'v', 'v', 'p', 's'), 5n), { role: 'standby', candidates: [4n] })
  t.is(successors(members('v', 'v', 'v', 'p'), 4n), undefined)
  t.is(successors(members('v', 'v', 'v'), 1n), undefined)
  t.is(successors(members('v', 'v', 'v', 'sf'), 1n), undefined, 'its disk is full')
  t.deepEqual(successors(members('v1', 'v2', 'v3', 'p2', 'p1'), 1n)?.candidates, [5n, 4n], 'its own domain is free')
})

const placements: [title: string, state: string[], expected: bigint[]][] = [
  ['a leader in that domain stays, however heavy', ['v7/9', 'v7', 'v2'], []],
  ['voters there, the lightest first, and no stand-by beside them', ['v1', 'v7/5', 'v7/2', 's7'], [3n, 2n]],
  ['also while another voter is away', ['v1', 'v7', 'v-'], [2n]],
  ['none whose disk is full or slow, and none of C', ['v1', 'vf7', 'vw7', 'vc7', 'v2', 's7'], []],
  ['a voter of C elsewhere is no obstacle', ['v1', 'v7', 'vc2'], [2n]],
  ['one that has lost entries is', ['v1', 'v7', 'vl2'], []],
  ['nobody who could not commit', ['vf1', 'v7', 'vf2'], []],
  ['without a voter there, who is well and can become one', ['v1', 'v2', 'v3', 'p7', 's7', 'sl7'], [5n, 4n]],
  ['unless a voter is away, or closes, which may be of that domain', ['v1', 'v2', 'v-', 's7'], []],
  ['or there are only two members', ['v1', 's7'], []],
]
for (const [title, state, expected] of placements)
  test(`who should lead for leaderDomain: ${title}`, (t) => {
    const ids = placedLeaders({ ...targets, leaderDomain: 7n }, members(...state), 1n).map(({ id }) => id)
    t.deepEqual(ids, expected)
    t.deepEqual(placedLeaders(targets, members(...state), 1n), [], 'without the option')
  })

test('a leaderDomain is nowhere only if all of three members or more say so', (t) => {
  const states = [['v1', 'v2', 'v3'], ['v1', 'v2', 'v3', 'p7'], ['v1', 'v2', 'v-'], ['v1']].map((each) =>
    members(...each),
  )
  t.deepEqual(
    states.map((each) => isNowhere({ ...targets, leaderDomain: 7n }, each)),
    [true, false, false, false],
  )
  t.false(isNowhere(targets, states[0]!))
})

// ---------------------------------------------------------------------------------------------------- properties

const clusters = fc
  .array(
    fc.record({
      role: fc.constantFrom<Role>('voter', 'standby', 'spare'),
      isOnline: fc.boolean(),
      failureDomain: fc.bigInt(0n, 3n),
      weight: fc.bigInt(0n, 3n),
    }),
    { minLength: 1, maxLength: 9 },
  )
  .map((list) =>
    list.map(({ role, isOnline, failureDomain, weight }, i): MemberState => {
      const isLeader = i === 0
      const metadata = { failureDomain, weight }
      return { id: BigInt(i + 1), role: isLeader ? 'voter' : role, ...((isOnline || isLeader) && { metadata }) }
    }),
  )
  // Without a majority nothing can be changed.
  .filter((state) => hasMajority(state))
const allTargets = fc.record({ voters: fc.constantFrom(3, 5), standbys: fc.integer({ min: 0, max: 3 }) })

const count = (state: readonly MemberState[], role: Role, isOnline?: boolean): number =>
  state.filter((each) => each.role === role && (isOnline === undefined || (each.metadata !== undefined) === isOnline))
    .length
const hasMajority = (state: readonly MemberState[]): boolean => count(state, 'voter', true) > count(state, 'voter') / 2

const votersOf = (state: readonly MemberState[]): MemberState[] => state.filter(({ role }) => role === 'voter')
const voterDomains = (state: readonly MemberState[]): number =>
  new Set(votersOf(state).map(({ metadata }) => metadata?.failureDomain)).size

/** As the leader does it, until there is nothing to do; every state on the way. */
function settle(wanted: RoleTargets, start: MemberState[]): MemberState[][] {
  const states = [start]
  for (;;) {
    const state = states.at(-1)!
    const change = adjustment(wanted, state, 1n)
    if (change === undefined) return states
    const [chosen] = change.candidates
    if (states.length > 100) throw new Error('it never ends')
    states.push(state.map((each) => (each.id === chosen ? { ...each, role: change.role } : each)))
  }
}

test('whatever the cluster, changes come to an end, never touch the leader, and never cost the majority', async (t) => {
  await fc.assert(
    fc.property(allTargets, clusters, (wanted, start) => {
      for (const state of settle(wanted, start)) {
        if (state[0]!.role !== 'voter' || !hasMajority(state)) return false
        // A change gives a role only to who is there.
        const change = adjustment(wanted, state, 1n)
        for (const id of change?.role === 'spare' ? [] : (change?.candidates ?? []))
          if (state.find((each) => each.id === id)!.metadata === undefined) return false
      }
      return true
    }),
    { numRuns: 2000 },
  )
  t.pass()
})

test('in the end there are as many voters as are wanted and online, and as many stand-bys as are left', async (t) => {
  await fc.assert(
    fc.property(allTargets, clusters, (wanted, start) => {
      const end = settle(wanted, start).at(-1)!
      const online = end.filter((each) => each.metadata !== undefined).length
      if (end.length < 3) return count(end, 'voter') === 1
      const voters = Math.min(wanted.voters, online)
      return (
        count(end, 'voter', true) === voters &&
        count(end, 'standby', true) === Math.min(wanted.standbys, online - voters) &&
        count(end, 'standby', false) === 0 &&
        (voters < wanted.voters || count(end, 'voter', false) === 0)
      )
    }),
    { numRuns: 2000 },
  )
  t.pass()
})

test('in the end the voters are in as many failure domains as can be', async (t) => {
  await fc.assert(
    fc.property(allTargets, clusters, (wanted, start) => {
      const end = settle(wanted, start).at(-1)!
      const domains = (state: readonly MemberState[]): number =>
        new Set(state.flatMap((each) => (each.metadata ? [each.metadata.failureDomain] : []))).size
      if (end.length < 3) return true
      const voters = end.filter((each) => each.role === 'voter' && each.metadata)
      return domains(voters) === Math.min(domains(end), voters.length)
    }),
    { numRuns: 2000 },
  )
  t.pass()
})

test('in the end the voters survive any failure domain where that can be, whoever has lost entries', async (t) => {
  const crowds = fc.array(fc.tuple(fc.constantFrom('v', 's', 'p'), fc.constantFrom('', 'l'), fc.nat(3)), {
    minLength: 6,
    maxLength: 11,
  })
  const sizesOf = (state: readonly MemberState[]): number[] =>
    [...Map.groupBy(state, ({ metadata }) => metadata!.failureDomain).values()].map(({ length }) => length)
  await fc.assert(
    fc.property(fc.constantFrom(3, 5, 7), crowds, (voters, others) => {
      const end = settle({ voters, standbys: 2 }, members('v', ...others.map((each) => each.join('')))).at(-1)!
      const mayFail = (voters - 1) / 2
      const canBe = sizesOf(end).reduce((sum, size) => sum + Math.min(size, mayFail), 0) >= voters
      return !canBe || Math.max(...sizesOf(votersOf(end))) <= mayFail
    }),
    { numRuns: 2000 },
  )
  t.pass()
})

test('whichever disks are full, changes come to an end, and none lowers what the cluster survives', async (t) => {
  const disks = fc.array(fc.constantFrom('', 'f', 'F'), { minLength: 9, maxLength: 9 })
  const withRoom = (state: readonly MemberState[]): number => votersOf(state).filter((each) => !isFull(each)).length
  await fc.assert(
    fc.property(allTargets, clusters, disks, (wanted, before, hows) => {
      const start = settle(wanted, before)
        .at(-1)!
        .map((each, i) => (each.metadata === undefined ? each : { ...each, ...diskOf(hows[i]!) }))
      const states = settle(wanted, start)
      const isNoWorse = (state: MemberState[]): boolean =>
        [voterDomains, withRoom, (each: MemberState[]) => votersOf(each).length].every((of) => of(state) >= of(start))
      // With room again nothing is undone.
      const end = states.at(-1)!
      const relieved = settle(
        wanted,
        end.map(({ id, role, metadata }) => ({ id, role, metadata })),
      )
      return states.every(isNoWorse) && votersOf(end).length === votersOf(start).length && relieved.length === 1
    }),
    { numRuns: 2000 },
  )
  t.pass()
})

test('a vote that is given for leaderDomain stays, and costs no failure domain', async (t) => {
  await fc.assert(
    fc.property(clusters, fc.bigInt(0n, 3n), (before, leaderDomain) => {
      const wanted = { ...targets, leaderDomain }
      const start = settle(wanted, before)
        .at(-1)!
        .map((each) => ({ ...each, ...diskOf('') }))
      const [chosen] = placedLeaders(wanted, start, 1n)
      if (chosen === undefined) return true
      const end = settle(
        wanted,
        start.map((each) => (each === chosen ? { ...each, role: 'voter' } : each)),
      ).at(-1)!
      return placedLeaders(wanted, end, 1n)[0]?.role === 'voter' && voterDomains(end) === voterDomains(start)
    }),
    { numRuns: 2000 },
  )
  t.pass()
})

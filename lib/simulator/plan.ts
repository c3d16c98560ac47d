/**
 * What a seed decides before anything runs: how large the cluster is, how its members are set, what clients do, and the
 * list of everything that will go wrong, each with its moment. Drawn per seed ("swarm testing"): a run in which one fault
 * is frequent and the others are off finds what a mixture hides. A list can be shortened, so a failing seed can be shrunk:
 * each fault and each habit has a name by which it can be left out without moving the others.
 */
import type { RoleTargets } from '../app/roles.js'
import type { NodeLimits, ReadConsistency } from '../options.js'
import { Random } from './random.js'
import type { NetworkOptions } from './simulated-network.js'
import type { DiskTiming } from './slow-disk.js'

/** Whom a fault meets: resolved when it happens. */
export type Target = 'leader' | 'follower' | number

export type DamagedZone = 'snapshot' | 'metadata' | 'closed segment' | 'open segment'

/** What a fault may wait for (ambushes.ts), and about how many events of a member that takes. */
const eventsOfMoments = {
  snapshot: 60,
  start: 60,
  stop: 40,
  candidacy: 10,
  takeover: 15,
  transfer: 10,
  promotion: 15,
  change: 10,
} as const
export type Moment = keyof typeof eventsOfMoments
export const moments = Object.keys(eventsOfMoments) as readonly Moment[]

export interface Ambush {
  readonly moment: Moment
  /** So many more of the member's go by. */
  readonly events: number
}

/** `rush`: the seed of a crowd that comes at that time; the fault waits until it is at work. */
export type Fault = { readonly at: number; readonly rush?: number; readonly ambush?: Ambush } & (
  | { readonly kind: 'crash'; readonly target: Target; readonly forMs: number }
  | { readonly kind: 'power loss'; readonly target: Target; readonly forMs: number }
  | { readonly kind: 'power loss of all'; readonly forMs: number }
  | { readonly kind: 'restart'; readonly target: Target; readonly forMs: number }
  | { readonly kind: 'pause'; readonly target: Target; readonly forMs: number }
  | { readonly kind: 'busy loop'; readonly target: Target; readonly turnMs: number; readonly forMs: number }
  | { readonly kind: 'partition'; readonly sides: number; readonly forMs: number }
  | { readonly kind: 'isolation'; readonly target: Target; readonly way: 'in' | 'out' | 'both'; readonly forMs: number }
  | { readonly kind: 'clog'; readonly target: Target; readonly delayMs: number; readonly forMs: number }
  | { readonly kind: 'narrow link'; readonly target: Target; readonly bytesPerMs: number; readonly forMs: number }
  | { readonly kind: 'broken connections'; readonly target: Target; readonly chance: number }
  | { readonly kind: 'slow disk'; readonly target: Target; readonly factor: number; readonly forMs: number }
  | { readonly kind: 'disk error'; readonly target: Target; readonly operation: string }
  | { readonly kind: 'full disk'; readonly target: Target; readonly forMs: number }
  | { readonly kind: 'damage'; readonly zone: DamagedZone; readonly bit: number }
  | { readonly kind: 'clock drift'; readonly target: Target; readonly rate: number; readonly forMs: number }
  | { readonly kind: 'transfer' }
  | { readonly kind: 'membership'; readonly change: number }
)

/** The `change` of a fault, divided by their number: the rest says which of these, the quotient to which member. */
export const memberChanges = ['spare', 'standby', 'voter', 'replaced', 'newcomer'] as const

export type FaultKind = Fault['kind']

/** See ailments.ts. `in`, `out`, `both`: those of its links are cut. */
export const ailments = [
  'crashed',
  'in',
  'out',
  'both',
  'some links',
  'flapping',
  'resets',
  'far',
  'stuttering',
  'crashing',
  'restarting',
  'frozen',
  'crawling',
  'full',
  'failing',
  'narrow',
  'busy',
] as const
export type Ailment = (typeof ailments)[number]

/** Who is away when the calm begins: as many voters as a cluster can do without. */
export interface Absence {
  readonly how: Ailment
  /** If their disks are full or frozen they do not reach one of the others either. */
  readonly isHalfCut?: boolean
  /** The leader first; then the others, from this one on. */
  readonly takesLeader: boolean
  readonly first: number
}

/** Members that join, and give each other their roles, as those of `App` do. */
export interface Apps {
  readonly targets: RoleTargets
  readonly offlineAfterMs: number
  /** By member. */
  readonly places: readonly { readonly failureDomain: bigint; readonly weight: bigint }[]
}

export interface Plan {
  readonly seed: number
  readonly members: number
  readonly safetyMs: number
  /** By member. */
  readonly limits: readonly Partial<Record<keyof NodeLimits, number>>[]
  readonly segmentBytes: number
  readonly network: NetworkOptions
  readonly disk: DiskTiming
  readonly clockRates: readonly number[]
  readonly clients: number
  readonly thinkMs: number
  readonly keys: number
  readonly transactions: number
  readonly padBytes: number
  /** While two members lead, somebody asks both. */
  readonly comparesRivals: boolean
  readonly readConsistency: ReadConsistency
  /** Every other client reads from followers. */
  readonly readsFollowers: boolean
  /** The addon answers requests that come again, as it does outside. Else they take the way of those that it cannot answer. */
  readonly isDirect: boolean
  /** One more client watches a list. */
  readonly hasWatcher: boolean
  /** For members with pages on disk: one in memory counts as so many. Else no database here would ever have too many. */
  readonly pageWeight: number
  /** By member: its disk never says that more is free, and takes more all the same. So it makes room all the time. */
  readonly freeBytesMax: readonly number[]
  readonly absence: Absence | undefined
  readonly apps: Apps | undefined
  readonly faults: readonly Fault[]
}

/** Parts of a plan that can be left out by name. */
export const habits = [
  'loss',
  'splitting',
  'refusal',
  'corruption',
  'drift',
  'transactions',
  'padding',
  'tiny',
  'timing',
  'rivals',
  'absence',
  'ageing',
  'narrow',
  'compaction',
  'duplication',
  'reordering',
  'followers',
  'watcher',
  'paging',
  'crowds',
  'ailments',
  'shortage',
  'direct',
  'busy',
  'stragglers',
  'ambushes',
] as const
export type Habit = (typeof habits)[number]

/** No lower seed has pages on disk: tests and planted faults count on what happens in those. Fresh seeds are far higher. */
export const pagingSeedMin = 100_000_000
/** The same for crowds, most ailments, shortage, direct requests, and busy loops. */
export const laterSeedMin = 200_000_000
/** And for stragglers and ambushes. */
export const ambushSeedMin = 300_000_000

const target = (random: Random): Target =>
  random.pick<Target>(['leader', 'leader', 'follower', 'follower', random.below(7)])

export const diskOperations = [
  'append',
  'sync',
  'syncDirectory',
  'create',
  'rename',
  'unlink',
  'write',
  'read',
  'truncate',
]

function drawFault(random: Random, kind: FaultKind, at: number): Fault {
  const long = (): number => random.interval(random.pick([300, 3000, 8000]))
  switch (kind) {
    case 'crash':
    case 'power loss':
    case 'restart':
    case 'pause':
      return { at, kind, target: target(random), forMs: long() }
    case 'busy loop':
      return { at, kind, target: target(random), turnMs: random.pick([10, 100, 400, 1500]), forMs: 3000 + 2 * long() }
    case 'power loss of all':
      return { at, kind, forMs: long() }
    case 'partition':
      return { at, kind, sides: random.below(128), forMs: long() }
    case 'isolation':
      return { at, kind, target: target(random), way: random.pick(['in', 'out', 'both']), forMs: long() }
    case 'clog':
      return { at, kind, target: target(random), delayMs: random.pick([50, 400, 2500]), forMs: long() }
    case 'narrow link':
      return { at, kind, target: target(random), bytesPerMs: random.pick([10, 50, 300]), forMs: 3000 + long() }
    case 'broken connections':
      return { at, kind, target: target(random), chance: random.pick([0.3, 1]) }
    case 'slow disk':
      return { at, kind, target: target(random), factor: random.pick([10, 100, 1000]), forMs: long() }
    case 'disk error':
      return { at, kind, target: target(random), operation: random.pick(diskOperations) }
    case 'full disk':
      return { at, kind, target: target(random), forMs: long() }
    case 'damage':
      return { at, kind, zone: random.pick(['snapshot', 'metadata', 'closed segment']), bit: random.below(2 ** 30) }
    case 'clock drift':
      return { at, kind, target: target(random), rate: random.pick([0.96, 0.98, 1.02, 1.04]), forMs: long() }
    case 'transfer':
      return { at, kind }
    case 'membership':
      return { at, kind, change: random.below(1000) }
  }
}

/** Those that any seed may have. */
export const faultKinds: readonly FaultKind[] = [
  'crash',
  'power loss',
  'power loss of all',
  'restart',
  'pause',
  'partition',
  'isolation',
  'clog',
  'broken connections',
  'slow disk',
  'disk error',
  'full disk',
  'damage',
  'clock drift',
  'transfer',
  'membership',
  'narrow link',
]

/**
 * `damage`: disks lose logs and snapshots all the time, whatever else the seed says. `brief`: a sixth of the time, with faults
 * three times as often; more seeds in the same time, which find planted faults as soon. `crowds`: it has them, whatever the seed says.
 */
export function drawPlan(
  seed: number,
  without: ReadonlySet<Habit> = new Set(),
  { damage = false, brief = false, crowds = false } = {},
): Plan {
  const random = new Random(seed)
  // Every part draws from a stream of its own: to leave one out does not move the others.
  const streams = Array.from({ length: 11 }, () => random.fork())
  const [shape, timing, network, disk, load, faults, room, noise, rivals, calm, ageing] = streams as [
    Random,
    Random,
    Random,
    Random,
    Random,
    Random,
    Random,
    Random,
    Random,
    Random,
    Random,
  ]
  const links = random.fork()
  const isNarrow = links.chance(0.25) && !without.has('narrow')
  const members = shape.pick([1, 2, 3, 3, 3, 3, 3, 4, 5])
  const safetyMs = Math.floor((shape.between(20, 90) * 1000) / (brief ? 6 : 1))
  const isTiny = shape.chance(0.3) && !without.has('tiny')
  const common: Partial<Record<keyof NodeLimits, number>> = {
    statementBudgetMs: 10_000,
    snapshotThreshold: shape.pick([8, 32, 128, 1024]),
    snapshotTrailing: 1024,
    checkpointFrames: shape.pick([1, 10, 100, 1000]),
    logCacheBytesMax: shape.pick([0, 16 * 1024, 8 * 1024 * 1024]),
    ...(isTiny && {
      appendEntriesMax: shape.pick([1, 2, 5]),
      appendBytesMax: 4096,
      inflightAppendsMax: shape.pick([1, 2]),
      pipelineEntriesMax: shape.pick([1, 2, 8]),
      pipelineBytesMax: 64 * 1024,
      committedBytesMax: 4096,
      rowsBatchBytes: 4096,
    }),
    ...(isNarrow && links.chance(0.5) && { sendQueueBytesMax: 64 * 1024 }),
    busyTimeoutMs: shape.pick([0, 500, 5000]),
    installSnapshotTimeoutMs: shape.pick([2000, 30_000]),
    diskReserveBytes: room.pick([0, 16 * 1024, 64 * 1024]),
    diskRetryMs: room.pick([50, 1000]),
    slowDiskMs: room.pick([50, 300, 1000]),
    // Clients think for long here: with the default few entries would wait.
    minorityDelayMsMax: room.pick([5, 100]),
  }
  common.groupCommitDelayMsMax = common.minorityDelayMsMax!
  common.snapshotTrailing = Math.max(common.snapshotThreshold!, shape.pick([4, 16, 128, 8192]))
  // Else hardly anybody is away for long enough to need a snapshot.
  if (random.fork().chance(0.2) && !without.has('compaction')) common.snapshotThreshold = common.snapshotTrailing = 4
  const isMixed = timing.chance(0.3) && !without.has('timing')
  const drawTiming = (): { heartbeatMs: number; electionTimeoutMs: number } => {
    const heartbeatMs = timing.pick([100, 250, 500, 500, 500])
    return { heartbeatMs, electionTimeoutMs: heartbeatMs * timing.between(4, 8) }
  }
  const one = drawTiming()
  const limits = Array.from({ length: 7 }, () => ({ ...common, ...(isMixed ? drawTiming() : one) }))
  // Leases bear clocks that differ by a tenth, and no more (dissertation §6.4.1).
  const hasDrift = timing.chance(0.4) && !without.has('drift')
  const clockRates = Array.from({ length: 7 }, () => (hasDrift ? 0.96 + timing.next() * 0.08 : 1))
  const sometimes = (from: Random, chance: number, draw: () => number): number => {
    const value = draw()
    return from.chance(chance) ? value : 0
  }
  const latencyMinMs = network.pick([0.05, 0.3, 5, 20])
  const loss = sometimes(network, 0.4, () => network.pick([0.002, 0.02, 0.1]))
  const splitting = sometimes(network, 0.6, () => network.pick([0.05, 0.5]))
  const refusal = sometimes(network, 0.2, () => 0.2)
  const corruption = sometimes(noise, 0.3, () => noise.pick([0.0003, 0.003, 0.03]))
  const disorder = random.fork()
  const duplication = sometimes(disorder, 0.25, () => disorder.pick([0.01, 0.1, 0.3]))
  const reordering = sometimes(disorder, 0.25, () => disorder.pick([0.01, 0.1, 0.3]))
  const readers = random.fork()
  const paging = random.fork()
  const isPaging = paging.chance(0.25) && seed >= pagingSeedMin && !without.has('paging')
  // Beside members that have all in memory. Pages go out at checkpoints.
  for (const own of isPaging ? limits : [])
    if (paging.chance(0.7)) Object.assign(own, { databaseMemoryBytesMax: 0, checkpointFrames: paging.pick([1, 10]) })
  // And when a snapshot is restored.
  if (isPaging && paging.chance(0.5))
    for (const own of limits) Object.assign(own, { snapshotThreshold: 4, snapshotTrailing: 4 })
  const rushes = random.fork()
  const hasCrowds = ((rushes.chance(0.1) && seed >= laterSeedMin) || crowds) && !without.has('crowds')
  const ailing = random.fork()
  const ailment = ailing.chance(0.5) &&
    seed >= laterSeedMin &&
    !without.has('ailments') && {
      how: ailing.pick(ailments.filter((how) => how !== 'busy')),
      isHalfCut: ailing.chance(0.3),
    }
  const shortage = random.fork()
  const isShort = shortage.chance(0.1) && seed >= laterSeedMin && !without.has('shortage')
  const isDirect = random.fork().chance(0.7) && seed >= laterSeedMin && !without.has('direct')
  const loops = random.fork()
  const isBusy = loops.chance(0.2) && seed >= laterSeedMin && !without.has('busy')
  const staysBusy = isBusy && loops.chance(0.3) && ({ how: 'busy' } as const)
  // The short one is no longer than a turn of that loop, and so forbids every snapshot from there.
  for (const own of staysBusy ? limits : []) own.installSnapshotTimeoutMs = 30_000
  const straggling = random.fork()
  const hasStragglers = straggling.chance(0.1) && seed >= ambushSeedMin && !without.has('stragglers')
  const lurking = random.fork()
  const hasAmbushes = lurking.chance(0.25) && seed >= ambushSeedMin && !without.has('ambushes')
  // Narrow links are a habit, with a stream of their own.
  const kinds = faultKinds
    .filter((kind) => kind !== 'narrow link')
    .filter(
      (kind) =>
        faults.chance(kind === 'power loss of all' || kind === 'damage' ? 0.15 : 0.4) || (damage && kind === 'damage'),
    )
  const hurry = brief ? 3 : 1
  const everyMs = faults.pick(damage ? [500, 1000, 2000, 3000] : [1000, 3000, 8000, 20_000]) / hurry
  const list: Fault[] = []
  for (
    let at = 3000 / hurry + faults.interval(everyMs);
    at < safetyMs && kinds.length > 0;
    at += faults.interval(everyMs)
  )
    list.push(drawFault(faults.fork(), damage && faults.chance(0.15) ? 'damage' : faults.pick(kinds), at))
  const comparesRivals = rivals.chance(0.3) && !without.has('rivals')
  const plan: Plan = {
    seed,
    members,
    safetyMs,
    limits,
    segmentBytes: disk.pick([8192, 32 * 1024, 256 * 1024]),
    network: {
      latencyMinMs,
      latencyMaxMs: Math.min(60, latencyMinMs * network.pick([1.2, 3, 20])),
      loss: without.has('loss') ? 0 : loss,
      splitting: without.has('splitting') ? 0 : splitting,
      refusal: without.has('refusal') ? 0 : refusal,
      corruption: without.has('corruption') ? 0 : corruption,
      duplication: without.has('duplication') ? 0 : duplication,
      reordering: without.has('reordering') ? 0 : reordering,
      windowBytes: network.pick([4096, 64 * 1024, 1024 * 1024]),
    },
    disk: { readMs: 0.05, writeMs: disk.pick([0.02, 0.5]), syncMs: disk.pick([0.05, 1, 10]) },
    clockRates,
    clients: load.between(1, 4),
    thinkMs: load.pick([200, 1000, 3000, 3000]),
    keys: load.pick([1, 3, 8]),
    transactions: without.has('transactions') ? 0 : load.pick([0, 0.2, 0.5]),
    // Below 64 KiB: a longer value would move its statement to a real thread.
    padBytes: without.has('padding') ? 0 : load.pick([0, 0, 2000, 60_000]),
    comparesRivals,
    readConsistency: comparesRivals && rivals.chance(0.3) ? 'readIndex' : 'lease',
    readsFollowers: readers.chance(0.4) && !without.has('followers'),
    isDirect,
    hasWatcher: readers.chance(0.15) && !without.has('watcher'),
    pageWeight: isPaging ? paging.pick([1, 2 ** 12, 2 ** 15]) : 1,
    freeBytesMax: limits.map(() => (isShort ? shortage.pick([0, 0, 256 * 1024, Infinity]) : Infinity)),
    absence:
      calm.chance(0.5) && !without.has('absence') ? { ...drawAbsence(calm), ...ailment, ...staysBusy } : undefined,
    apps: undefined,
    faults: [
      ...list
        .filter((fault) => !damage || fault.kind !== 'damage' || fault.zone !== 'metadata')
        .filter((fault, _, all) => isBearable(fault, all))
        .map((fault) => (ageing.chance(0.5) && !without.has('ageing') ? inOpenSegment(fault) : fault)),
      // Behind the others, whose places do not move.
      ...(comparesRivals ? drawRivalries(rivals, safetyMs) : []),
      ...Array.from({ length: isNarrow ? 4 : 0 }, () => drawFault(links, 'narrow link', links.below(safetyMs))),
      ...Array.from({ length: isPaging ? 3 : 0 }, () => drawFault(paging, 'full disk', paging.below(safetyMs))),
      ...Array.from({ length: hasCrowds ? Math.ceil(safetyMs / 6000) : 0 }, () => drawRush(rushes, safetyMs)),
      ...Array.from({ length: isBusy ? 4 : 0 }, () => drawFault(loops, 'busy loop', loops.below(safetyMs))),
      ...(hasAmbushes ? drawAmbushes(lurking, safetyMs) : []),
    ],
  }
  return hasStragglers ? withStragglers(plan, straggling) : plan
}

/** The same run among apps. They ask each other as clients do, without checksums; and have ailments of their own. */
export function amongApps(plan: Plan): Plan {
  const random = new Random(plan.seed ^ 0x61707073)
  const domains = random.pick([1, 2, 3, 7])
  const targets = {
    voters: random.pick([3, 3, 3, 5]),
    standbys: random.below(4),
    leaderDomain: random.chance(0.2) ? 0n : undefined,
  }
  const places = plan.limits.map(() => ({
    failureDomain: BigInt(random.below(domains)),
    weight: BigInt(random.below(3)),
  }))
  return {
    ...plan,
    members: random.between(3, 6),
    network: { ...plan.network, corruption: 0 },
    absence: undefined,
    apps: { targets, offlineAfterMs: random.pick([2000, 10_000]), places },
  }
}

/** Damage is planned apart: a cluster survives only so much of it. */
const passingKinds = faultKinds.filter((kind) => kind !== 'damage')

/** Often a leader that leaves in order, and so has to care for its clients. */
function drawRush(random: Random, safetyMs: number): Fault {
  const kinds = random.chance(0.3) ? (['transfer', 'restart'] as const) : passingKinds
  const fault = { ...drawFault(random, random.pick(kinds), random.below(safetyMs)), rush: random.below(2 ** 32) }
  return 'target' in fault && random.chance(0.6) ? { ...fault, target: 'leader' } : fault
}

/** These harm what is under way at once. */
const suddenKinds: readonly FaultKind[] = ['crash', 'power loss', 'restart', 'isolation', 'disk error', 'full disk']
/** Faults, and the moments that they bring about. */
const occasions: readonly (readonly [FaultKind, readonly Moment[]])[] = [
  ['power loss', ['start', 'candidacy', 'takeover']],
  ['restart', ['stop', 'start', 'transfer']],
  ['transfer', ['transfer', 'candidacy', 'takeover']],
  ['membership', ['change', 'promotion']],
]

function drawAmbush(random: Random, moment: Moment, at: number): Fault {
  const kind = random.pick(random.chance(0.5) ? suddenKinds : passingKinds)
  return { ...drawFault(random, kind, at), ambush: { moment, events: random.below(eventsOfMoments[moment]) } }
}

/** Something that takes several steps is begun, and up to three faults wait for those steps, or for what comes of the one before. */
function drawAmbushes(random: Random, safetyMs: number): Fault[] {
  const faults: Fault[] = []
  for (let at = random.between(1000, 2000); at < safetyMs; at += random.between(2000, 10_000)) {
    const [kind, likely] = random.pick(occasions)
    faults.push(drawFault(random, kind, at), drawAmbush(random, random.pick(likely), at))
    for (let more = random.below(3); more > 0; more--) faults.push(drawAmbush(random, random.pick(moments), at))
  }
  return faults
}

/**
 * Followers are away, or members are new, and something happens when they are sent what they have missed. They miss enough for a
 * snapshot only if writes are many and links are quick; so the run is a short one.
 */
function withStragglers(plan: Plan, random: Random): Plan {
  const safetyMs = Math.min(plan.safetyMs, 15_000)
  const faults = [...plan.faults]
  for (let at = random.between(1000, 2000); at < safetyMs; at += random.between(2000, 5000))
    faults.push(
      random.chance(0.3)
        ? { at, kind: 'membership', change: memberChanges.indexOf('newcomer') }
        : { at, kind: 'crash', target: 'follower', forMs: random.between(500, 2000) },
      drawAmbush(random, 'snapshot', at),
    )
  return {
    ...plan,
    safetyMs,
    limits: plan.limits.map((own) => ({ ...own, snapshotThreshold: 4, snapshotTrailing: 4 })),
    network: { ...plan.network, latencyMinMs: 0.3, latencyMaxMs: random.pick([0.4, 1, 6]) },
    thinkMs: 50,
    faults,
  }
}

const drawAbsence = (random: Random): Absence => ({
  how: random.pick(['crashed', 'crashed', 'in', 'out', 'both']),
  takesLeader: random.chance(0.5),
  first: random.below(7),
  ...(random.chance(0.3) && { how: 'frozen' }),
})

/** A leader that is cut off does not know at once that there is another one. */
const drawRivalries = (random: Random, safetyMs: number): Fault[] =>
  Array.from({ length: 3 }, () => ({
    at: random.between(Math.min(5000, safetyMs), safetyMs),
    kind: 'isolation',
    target: 'leader',
    way: 'both',
    forMs: 10_000,
  }))

const inOpenSegment = (fault: Fault): Fault =>
  fault.kind === 'damage' && fault.zone === 'closed segment' ? { ...fault, zone: 'open segment' } : fault

/** Term and vote have no checksum: one such fault is what the others can make good. Lost logs may be many: safety holds. */
function isBearable(fault: Fault, all: readonly Fault[]): boolean {
  if (fault.kind !== 'damage') return true
  const first = all.find((one) => one.kind === 'damage')
  return fault === first || (fault.zone !== 'metadata' && first?.kind === 'damage' && first.zone !== 'metadata')
}

/**
 * Looks at all members of a simulated cluster at once, which no member can, and throws when a promise is broken: one
 * leader per term, log matching, leader completeness, what is committed stays, applying in order, databases that are
 * byte-identical at equal index, nothing promised before it is on disk, no answer before its commit, bounded memory.
 * Sees the core through its own interface, disks and databases as they are. Knows nothing of schedules and faults.
 */
import { decodeMetadata, type Metadata, metadataFileName } from '../codec/data-directory.js'
import { encodeConfiguration } from '../codec/log-entry.js'
import type { Engine } from '../engine/engine.js'
import type { NodeLimits } from '../options.js'
import { Raft, type RaftOptions, type RestoredState } from '../raft/raft.js'
import type { Entry, EntryId, Index, RaftEvent, Ready, Refusal, ServerId, Term } from '../raft/types.js'
import { hasData } from '../raft/types.js'
import { crc32 } from '../storage/addon-storage.js'
import type { FaultyDisk } from './faulty-disk.js'
import type { World } from './world.js'

export class Violation extends Error {
  override readonly name = 'Violation'
}

export function check(holds: boolean, text: () => string): asserts holds {
  if (!holds) throw new Violation(text())
}

/** What a member has promised: its disk must give it back, whatever happens to its process. */
export class Promised {
  copy(): Promised {
    const copy = new Promised()
    copy.term = this.term
    copy.votedFor = this.votedFor
    copy.snapshot = this.snapshot
    copy.last = this.last
    copy.hasLost = this.hasLost
    for (const [index, term] of this.entries) if (index > this.snapshot) copy.entries.set(index, term)
    return copy
  }

  term: Term = 0
  votedFor: ServerId | undefined
  snapshot: Index = 0
  /** Terms of the entries, by index. */
  readonly entries = new Map<Index, Term>()
  last: Index = 0
  /** It has lost entries to damage once. The file that says so may outlive their return. */
  hasLost = false

  truncate(after: Index): void {
    for (let index = this.last; index > after; index--) this.entries.delete(index)
    this.last = Math.min(this.last, after)
  }
}

type Restored = Pick<RestoredState, 'term' | 'votedFor' | 'snapshot' | 'entries' | 'forgotten'>

/** A node that starts has everything that it promised in earlier lives. */
export function checkPromised(name: string, promised: Promised, restored: Restored): void {
  const snapshot = restored.snapshot?.last.index ?? 0
  const hasVote = promised.votedFor === undefined || restored.votedFor === promised.votedFor
  check(
    restored.term > promised.term || (restored.term === promised.term && hasVote),
    () => `${name} starts with term ${restored.term}; it had promised term ${promised.term}`,
  )
  check(snapshot >= promised.snapshot, () => `${name} starts with snapshot ${snapshot}, had ${promised.snapshot}`)
  // The calm takes its word, and expects nothing of it.
  check(
    restored.forgotten === undefined || promised.hasLost,
    () => `${name} says that it has lost entries, without damage`,
  )
  checkEntries(name, promised, restored)
}

function checkEntries(name: string, promised: Promised, restored: Restored): void {
  const snapshot = restored.snapshot?.last.index ?? 0
  const first = restored.entries[0]?.index ?? snapshot + 1
  check(first <= snapshot + 1, () => `${name} starts with a log from ${first} on, behind snapshot ${snapshot}`)
  for (const [index, term] of promised.entries) {
    if (index <= snapshot) continue
    const found = restored.entries[index - first]?.term
    check(
      found === term,
      () =>
        `${name} had acknowledged entry ${index}/t${term} and starts with ${found === undefined ? 'none' : `t${found}`}`,
    )
  }
}

/** Decision 14. A follower applies only what its disk has. */
function checkStillLacks(name: string, raft: Raft, bound: EntryId): void {
  const term = raft.termAt(raft.lastApplied) ?? 0
  check(
    term < bound.term || (term === bound.term && raft.lastApplied < bound.index),
    () => `${name} has applied entry ${raft.lastApplied}/t${term}, and still says that it lacks entries`,
  )
}

export interface Watched {
  readonly id: ServerId
  readonly name: string
  readonly disk: FaultyDisk
  readonly dir: string
  readonly limits: NodeLimits
  readonly promised: Promised
  /** Damage was put on its disk: it may lack what it promised, and says so or stops, until it has that again. */
  isDamaged: boolean
  /** A bit of its term or vote has turned, which no checksum tells: it may vote again, and contradict what it has said. */
  isVoteDamaged: boolean
  raft: WatchedRaft | undefined
  engine: Engine | undefined
  /** What its clock says; the clock goes on while the process is stopped. */
  readonly clockMs: number
  /** Until then, by its clock, it answers reads without asking anybody. */
  readsPermittedUntilMs: number
  /** Handed to its disk, not yet durable; by index. */
  readonly making: Map<Index, { readonly key: number; readonly fingerprint: number; readonly prevTerm: Term }>
  /** Writes under way, in order: how each ends, and what of it later truncations have left. */
  readonly writes: { readonly last: EntryId; keptTo: Index }[]
  /** Of this life. */
  handedOut: Index
  /** What it had committed as a leader when it was seen last: its own disk may not have that yet. */
  ledTo: Index
  isLeading: boolean
  digestedAt: Index
  /** After the newest snapshot of this life its log in memory begins there, or later. */
  logFrom: Index
}

/** What happened, so that a test can see that the simulation is not idle. */
export type Counts = {
  elections: number
  commits: number
  truncations: number
  snapshotsTaken: number
  snapshotsInstalled: number
  /** Faults that had waited for their moment. */
  ambushes: number
  /** Those of them that came while a snapshot was being installed. */
  faultsInInstalls: number
  digests: number
  acknowledged: number
  restarts: number
  /** Starts without entries that had been acknowledged. */
  refetches: number
  /** Members that were removed, and whose machines became new ones. */
  replacements: number
  disksFull: number
  disksWithRoomAgain: number
  disksSlow: number
  handoversForDisks: number
  /** Elections while the former leader did not know of them, and somebody asked both. */
  rivalries: number
  /** Calms in which a majority served clients while all others were away. */
  absences: number
  /** Runs that ended without a majority, for damage: nobody had to be served, or to read everything at the end. */
  majoritiesLost: number
  /** Times that apps had to find their roles by themselves, and did. */
  rolesSettled: number
  /** Times that a client has asked a follower to reach a position. */
  readsAtFollowers: number
  changesWatched: number
  /** Those that were done. */
  callsOfCrowds: number
  /** Answered by the addon. */
  directRequests: number
  /** By so many the files of pages have grown. */
  pagesOut: number
  /** Entries and snapshots that waited for room for their pages, and starts that were refused for want of it. */
  pageOverflows: number
}

interface Known {
  readonly fingerprint: number
  readonly prevTerm: Term
}

const digestEvery = 7
const entryKey = (index: Index, term: Term): number => index * 2 ** 20 + term

export class Watch {
  readonly counts: Counts = {
    elections: 0,
    commits: 0,
    truncations: 0,
    snapshotsTaken: 0,
    snapshotsInstalled: 0,
    ambushes: 0,
    faultsInInstalls: 0,
    digests: 0,
    acknowledged: 0,
    restarts: 0,
    refetches: 0,
    replacements: 0,
    disksFull: 0,
    disksWithRoomAgain: 0,
    disksSlow: 0,
    handoversForDisks: 0,
    rivalries: 0,
    absences: 0,
    majoritiesLost: 0,
    rolesSettled: 0,
    readsAtFollowers: 0,
    changesWatched: 0,
    callsOfCrowds: 0,
    directRequests: 0,
    pagesOut: 0,
    pageOverflows: 0,
  }
  readonly #world: World
  readonly #members = new Map<ServerId, Watched>()
  readonly #leaders = new Map<Term, ServerId>()
  #highestApplied = 0
  /** Fingerprints of all entries that were handed to a disk. */
  readonly #made = new Map<number, Set<number>>()
  /** Durable ones. */
  readonly #known = new Map<number, Known>()
  /** By index: the term of what was handed out to be applied, by whomever first. */
  readonly committed = new Map<Index, Term>()
  /** The term of who handed it out first: the one in which it was committed, or a later one. */
  readonly #committedIn = new Map<Index, Term>()
  commitIndex: Index = 0
  readonly #digests = new Map<Index, { readonly digest: number; readonly by: string }>()
  /** By the last entry of the log that they follow from. */
  readonly #configurations = new Map<number, { readonly text: string; readonly by: string }>()
  /** Values whose appends are under way, and the entries that carry them. */
  readonly #tokens = new Map<string, { readonly bytes: Buffer; entries: { index: Index; term: Term }[] }>()

  constructor(world: World) {
    this.#world = world
  }

  /** What a witness sees in the middle of the product's work must not change that work: the run ends after it. */
  guard(look: () => void): void {
    try {
      look()
    } catch (error) {
      this.#world.fail(error)
    }
  }

  add(member: Watched): void {
    this.#members.set(member.id, member)
  }

  /** For `NodeSeams.createRaft`. */
  createRaft(member: Watched): (options: RaftOptions, restored: RestoredState) => Raft {
    return (options, restored) => {
      this.guard(() => this.#onRestored(member, restored))
      const raft = new WatchedRaft(options, restored, member, this)
      member.raft = raft
      member.handedOut = raft.lastApplied
      member.ledTo = 0
      member.isLeading = false
      member.digestedAt = -1
      member.logFrom = 0
      return raft
    }
  }

  // ------------------------------------------------------------------------------------------------ the disk

  /** A node starts: what it promised in earlier lives must be there. */
  #onRestored(member: Watched, restored: RestoredState): void {
    const { promised, name } = member
    const snapshot = restored.snapshot?.last.index ?? 0
    if (!member.isDamaged) checkPromised(name, promised, restored)
    // Who lacks something knows it.
    else if (restored.forgotten === undefined && !member.isVoteDamaged) checkEntries(name, promised, restored)
    // What was written and not acknowledged may have survived; from now on it counts.
    promised.truncate(0)
    promised.entries.clear()
    promised.snapshot = snapshot
    promised.term = restored.term
    promised.votedFor = restored.votedFor
    promised.last = snapshot
    member.making.clear()
    member.writes.length = 0
    let before = restored.snapshot?.last
    for (const entry of restored.entries) {
      promised.entries.set(entry.index, entry.term)
      promised.last = entry.index
      if (!member.isDamaged) this.checkKnown(member.name, entry)
      const prevTerm = entry.index === 1 ? 0 : before?.index === entry.index - 1 ? before.term : undefined
      if (!member.isDamaged && prevTerm !== undefined && hasData(entry))
        this.#learn(entry.index, entry.term, fingerprintOf(entry), prevTerm)
      before = entry
    }
    this.counts.restarts++
    if (restored.forgotten === undefined) return
    promised.hasLost = true
    this.counts.refetches++
  }

  /** An entry on a disk is one that somebody has made. */
  checkKnown(name: string, entry: Entry): void {
    if (entry.index === 1 || !hasData(entry)) return
    check(
      this.#made.get(entryKey(entry.index, entry.term))?.has(fingerprintOf(entry)) === true,
      () => `${name} starts with an entry ${entry.index}/t${entry.term} that nobody has written`,
    )
  }

  /** Undefined: nobody has looked at this index. */
  digestAt(index: Index): number | undefined {
    return this.#digests.get(index)?.digest
  }

  holds(member: Watched, index: Index, term: Term): boolean {
    return member.promised.snapshot >= index || member.promised.entries.get(index) === term
  }

  // --------------------------------------------------------------------------------------------------- the log

  /** Handed to a disk. It counts once it is durable: a lone voter that starts again makes a lost one anew (raft-wire §6.3). */
  #make(member: Watched, entry: Entry, prevTerm: Term): void {
    const data = entry.type === 'command' ? entry.data : undefined
    const key = entryKey(entry.index, entry.term)
    const fingerprint = fingerprintOf(entry)
    member.making.set(entry.index, { key, fingerprint, prevTerm })
    const made = this.#made.getOrInsertComputed(key, () => new Set())
    if (made.has(fingerprint)) return
    made.add(fingerprint)
    if (data === undefined) return
    const bytes = Buffer.from(data.buffer, data.byteOffset, data.byteLength)
    for (const token of this.#tokens.values())
      if (bytes.includes(token.bytes)) token.entries.push({ index: entry.index, term: entry.term })
  }

  /** Log matching (dissertation §3.5): index and term name one entry and everything before it. */
  #learn(index: Index, term: Term, fingerprint: number, prevTerm: Term): void {
    const key = entryKey(index, term)
    const known = this.#known.get(key)
    if (known === undefined) this.#known.set(key, { fingerprint, prevTerm })
    else
      check(
        known.fingerprint === fingerprint && known.prevTerm === prevTerm,
        () => `log matching: two different entries ${index}/t${term}, or two histories before it`,
      )
  }

  onStep(member: Watched, event: RaftEvent): void {
    const { promised } = member
    switch (event.type) {
      case 'persisted': {
        const raft = member.raft!
        const at = member.writes.findIndex(
          ({ last }) => last.index === event.last.index && last.term === event.last.term,
        )
        if (at < 0) return
        this.#checkTermStored(member, event.last)
        // What was cut again before it was known to be durable does not count, even if it came back.
        const { keptTo } = member.writes.splice(0, at + 1).at(-1)!
        for (let index = promised.last + 1; index <= keptTo; index++) {
          const term = raft.termAt(index)
          if (term !== undefined) promised.entries.set(index, term)
          promised.last = index
          const made = member.making.get(index)
          member.making.delete(index)
          if (made !== undefined && made.key === entryKey(index, term ?? -1))
            this.#learn(index, term!, made.fingerprint, made.prevTerm)
        }
        return
      }
      case 'snapshotTaken':
        member.logFrom = event.snapshot.last.index - event.trailing
        if (event.snapshot.last.index > promised.snapshot) this.counts.snapshotsTaken++
        promised.snapshot = Math.max(promised.snapshot, event.snapshot.last.index)
        return
      case 'snapshotInstalled':
        promised.snapshot = event.last.index
        promised.entries.clear()
        promised.last = event.last.index
        member.writes.length = 0
        member.handedOut = event.last.index
        this.counts.snapshotsInstalled++
        return
      case 'applied':
        check(
          event.index <= member.handedOut,
          () => `${member.name} applied ${event.index}, handed out ${member.handedOut}`,
        )
        return
      case 'receive':
        this.#onMessage(member, event)
        return
      case 'tick':
      case 'stoodStill':
      case 'load':
      case 'propose':
      case 'reserve':
      case 'share':
      case 'tellCommit':
      case 'stepDown':
      case 'succeedItself':
      case 'disk':
      case 'persistFailed':
      case 'snapshotFailed':
      case 'unreachable':
      case 'sending':
      case 'gone':
      case 'readIndex':
      case 'change':
      case 'transfer':
        return
    }
  }

  /** The stored term bounds what a member may have lost (decision 14). */
  #checkTermStored(member: Watched, { index, term }: EntryId): void {
    if (member.isVoteDamaged) return
    const stored = durableVote(member).term
    check(
      stored >= term,
      () => `${member.name} has stored ${index}/t${term} before its term; its disk says term ${stored}`,
    )
  }

  /** What a message promises must be on its sender's disk by now. */
  #onMessage(receiver: Watched, { from, message }: Extract<RaftEvent, { type: 'receive' }>): void {
    const sender = this.#members.get(from)
    // Behind a partition a message may outlive its sender, whose machine is another member now, with an empty disk.
    if (sender?.id !== from || sender.isVoteDamaged) return
    const isGranted = message.type === 'requestVoteResult' && message.granted && message.preVote !== true
    // Who asks for votes counts its own.
    const isCandidate = message.type === 'requestVote' && !message.preVote
    if (!isGranted && !isCandidate) return
    const chosen = isCandidate ? from : receiver.id
    const { term, votedFor } = durableVote(sender)
    check(
      term > message.term || (term === message.term && votedFor === chosen),
      () =>
        `${sender.name} votes for server ${chosen} in term ${message.term}; its disk says term ${term}, server ${votedFor}`,
    )
    if (message.term >= sender.promised.term) {
      sender.promised.term = message.term
      sender.promised.votedFor = chosen
    }
  }

  onReady(member: Watched, raft: Raft, ready: Ready): void {
    const { name, promised } = member
    if (ready.truncateAfter !== undefined) {
      this.counts.truncations++
      promised.truncate(ready.truncateAfter)
      for (const write of member.writes) write.keptTo = Math.min(write.keptTo, ready.truncateAfter)
    }
    if (ready.snapshot !== undefined) {
      const { index, term } = ready.snapshot.last
      check(
        index <= this.commitIndex && (this.committed.get(index) ?? term) === term,
        () => `${name} installs snapshot ${index}/t${term}, which nobody has committed`,
      )
    }
    for (const entry of ready.entries) {
      const prevTerm = entry.index === 1 ? 0 : raft.termAt(entry.index - 1)
      if (prevTerm !== undefined) this.#make(member, entry, prevTerm)
    }
    const last = ready.entries.at(-1)
    if (last !== undefined) member.writes.push({ last: { index: last.index, term: last.term }, keptTo: last.index })
    if (raft.state === 'leader' || member.isLeading) member.ledTo = raft.commitIndex
    member.isLeading = raft.state === 'leader'
    for (const { index, term } of ready.committed) {
      check(index === member.handedOut + 1, () => `${name} hands out ${index} after ${member.handedOut}`)
      member.handedOut = index
      // A leader counts a majority; a follower believes in what its own disk has (raft-wire §6.5).
      check(
        index <= member.ledTo || promised.last >= index || promised.snapshot >= index || member.isDamaged,
        () => `${name} hands out ${index} as a follower; its disk ends at ${promised.last}`,
      )
      const known = this.committed.get(index)
      check(
        known === undefined || known === term,
        () => `${name}: committed entry ${index} has terms ${known}, ${term}`,
      )
      if (known === undefined) {
        this.committed.set(index, term)
        this.#committedIn.set(index, raft.term)
        this.commitIndex = Math.max(this.commitIndex, index)
        this.counts.commits++
        this.#checkDurable(member, raft, index, term)
        if (raft.state === 'leader') this.#checkSilence(member, raft)
      }
    }
    // An acknowledgement that leaves at once speaks of what the disk holds already.
    for (const { message } of ready.messages) {
      if (message.type !== 'appendEntriesResult' || message.rejected !== 0 || message.lastLogIndex === 0) continue
      const { lastLogIndex } = message
      check(
        promised.snapshot >= lastLogIndex || promised.last >= lastLogIndex || member.isDamaged,
        () => `${name} acknowledges ${lastLogIndex}; its disk ends at ${promised.last}`,
      )
    }
  }

  /** What any member has applied a client may have read there (decision 29). Few clients ask at just that moment. */
  #checkReadsAreFresh({ name, clockMs, readsPermittedUntilMs }: Watched, { lastApplied }: Raft): void {
    this.#highestApplied = Math.max(this.#highestApplied, lastApplied)
    check(
      lastApplied === this.#highestApplied || clockMs >= readsPermittedUntilMs,
      () =>
        `stale reads: ${name} may answer from entry ${lastApplied}, and ${this.#highestApplied} was applied elsewhere`,
    )
  }

  /** What a leader commits may be acknowledged at once: by then nobody answers from what former leaders know (decision 9). */
  #checkSilence(leader: Watched, { term }: Raft): void {
    for (const { name, raft, clockMs, readsPermittedUntilMs } of this.#members.values())
      check(
        raft === undefined || raft.term >= term || clockMs >= readsPermittedUntilMs,
        () =>
          `stale reads: ${leader.name} commits in term ${term}, and ${name} may answer reads of term ${raft!.term} for another ${readsPermittedUntilMs - clockMs} ms`,
      )
  }

  /** Somebody says that it is committed: a majority of some configuration holds it. */
  #checkDurable(member: Watched, raft: Raft, index: Index, term: Term): void {
    const voters = raft.configuration.servers.filter(({ role }) => role === 'voter')
    const holders = voters.filter(({ id }) => {
      const other = this.#members.get(id)
      return other !== undefined && (other.isDamaged || this.holds(other, index, term))
    })
    const { configuration, index: changedAt } = raft.committedConfiguration
    const isOwn = raft.state === 'leader' && raft.term === term
    const isSettled = isOwn && configuration === raft.configuration && changedAt <= index
    // Otherwise the configuration may have changed meanwhile by one voter: this asks a little less than the core does.
    const least = Math.floor((isSettled ? voters.length : Math.max(1, voters.length - 1)) / 2) + 1
    check(
      holders.length >= Math.min(least, voters.length),
      () =>
        `${member.name} takes ${index}/t${term} for committed; durable only on ${holders.map(({ id }) => id).join()}`,
    )
  }

  // ---------------------------------------------------------------------------------------------------- clients

  /** An append is about to be sent. */
  expectToken(value: number): void {
    const text = tokenOf(value)
    this.#tokens.set(text, { bytes: Buffer.from(text), entries: [] })
  }

  /** Its answer has come: by now it is committed, wherever the answer was made. */
  onAcknowledged(value: number): void {
    const token = this.#tokens.get(tokenOf(value))!
    this.counts.acknowledged++
    const isSafe = token.entries.some(({ index, term }) => this.#isOnMajority(index, term))
    check(isSafe, () => `an answer was released early: ${value} is in ${describeAll(token.entries)}, not committed`)
    this.#tokens.delete(tokenOf(value))
  }

  /** An answer shows it inside a transaction of somebody else's: it is committed by now, or was and is forgotten here. */
  onSeen(value: number): void {
    const token = this.#tokens.get(tokenOf(value))
    if (token === undefined) return
    const isSafe = token.entries.some(({ index, term }) => this.#isOnMajority(index, term))
    check(isSafe, () => `an answer shows ${value} too early: it is in ${describeAll(token.entries)}, not committed`)
  }

  forgetToken(value: number): void {
    this.#tokens.delete(tokenOf(value))
  }

  #isOnMajority(index: Index, term: Term): boolean {
    const known = this.committed.get(index)
    return known === term
  }

  // ------------------------------------------------------------------------------------------------ after events

  look(member: Watched): void {
    const { raft, name } = member
    if (raft === undefined) return
    if (raft.forgotten === undefined) member.isDamaged = false
    else checkStillLacks(name, raft, raft.forgotten)
    const { state, term } = raft
    if (state === 'leader' && this.#leaders.get(term) !== member.id) {
      const other = this.#leaders.get(term)
      check(other === undefined, () => `${name} and server ${other} both lead in term ${term}`)
      this.#leaders.set(term, member.id)
      this.counts.elections++
      this.#checkComplete(member, raft)
    }
    this.#digest(member, raft)
    this.#checkReadsAreFresh(member, raft)
    check(
      raft.cachedBytes <= raft.cacheLimitBytes,
      () => `${name} keeps ${raft.cachedBytes} bytes of log in memory; the limit is ${raft.cacheLimitBytes}`,
    )
    check(
      raft.lastApplied < raft.lastIndex ? raft.unappliedBytes > 0 : raft.unappliedBytes === 0,
      () => `${name} counts ${raft.unappliedBytes} bytes for ${raft.lastIndex - raft.lastApplied} unapplied entries`,
    )
    // One change of the members and the barrier of a transfer beside the transactions; what former leaders left is over with the first commit of the term.
    check(
      !raft.hasCommittedInTerm || raft.lastIndex - raft.commitIndex <= member.limits.pipelineEntriesMax + 2,
      () => `${name} leads with ${raft.lastIndex - raft.commitIndex} uncommitted entries`,
    )
    check(
      raft.firstIndex >= member.logFrom,
      () => `${name} keeps its log from ${raft.firstIndex} on; after its snapshot ${member.logFrom} is enough`,
    )
  }

  /** Leader completeness (§3.6.3). With log matching the newest committed entry speaks for all before. */
  #checkComplete(member: Watched, raft: Raft): void {
    // Who learns of its election late may find that later terms have committed more: that is not for it to have.
    let index = this.commitIndex
    while (index > 0 && this.#committedIn.get(index)! >= raft.term) index--
    if (index === 0) return
    const term = this.committed.get(index)!
    check(
      raft.lastIndex >= index && (raft.termAt(index) ?? term) === term,
      () =>
        `leader completeness: ${member.name} leads in term ${raft.term} without the committed entry ${index}/t${term}`,
    )
  }

  #digest(member: Watched, raft: Raft): void {
    const { lastApplied } = raft
    if (lastApplied === member.digestedAt || lastApplied % digestEvery !== 0) return
    if (raft.installingSnapshot !== undefined) return
    member.digestedAt = lastApplied
    this.compareDatabases(member)
  }

  /** Databases at equal index are equal, byte for byte. */
  compareDatabases(member: Watched): void {
    const { raft, engine } = member
    if (raft === undefined || engine === undefined || raft.installingSnapshot !== undefined) return
    const digest = digestOf(engine)
    this.counts.digests++
    const known = this.#digests.get(raft.lastApplied)
    if (known === undefined) this.#digests.set(raft.lastApplied, { digest, by: member.name })
    else
      check(
        known.digest === digest,
        () => `the databases of ${member.name} at ${raft.lastApplied} differ from those of ${known.by}`,
      )
  }

  /** The same log means the same members. */
  compareConfigurations({ name, raft }: Watched): void {
    const term = raft?.termAt(raft.lastIndex)
    if (raft === undefined || term === undefined) return
    const key = entryKey(raft.lastIndex, term)
    const text = encodeConfiguration(raft.configuration).toString('hex')
    const known = this.#configurations.get(key)
    if (known === undefined) this.#configurations.set(key, { text, by: name })
    else
      check(
        known.text === text,
        () => `the members that ${name} knows at ${raft.lastIndex}/t${term} differ from those that ${known.by} knows`,
      )
  }
}

const crcOf = (data: Uint8Array): number => crc32(data, 0, data.byteLength, 0)

function fingerprintOf(entry: Entry): number {
  if (entry.type === 'configuration') return crcOf(encodeConfiguration(entry.configuration))
  return entry.type === 'command' && entry.data !== undefined ? crcOf(entry.data) : entry.byteLength
}

const describeAll = (entries: readonly { index: Index; term: Term }[]): string =>
  entries.length === 0 ? 'no entry' : entries.map(({ index, term }) => `${index}/t${term}`).join(', ')

/** How a value stands in a page. */
export const tokenOf = (value: number): string => `<${value}>`

function durableVote({ disk, dir }: Watched): Metadata {
  let newest: Metadata = { version: 0, term: 0, votedFor: undefined }
  for (const slot of [1, 2] as const) {
    const bytes = disk.peekDurable(`${dir}/${metadataFileName(slot)}`)
    if (bytes === undefined || bytes.byteLength < 32) continue
    const metadata = decodeMetadata(bytes)
    if (metadata.version > newest.version) newest = metadata
  }
  return newest
}

const piece = Buffer.alloc(64 * 1024)

/** Of the committed view of all databases. */
export function digestOf(engine: Engine): number {
  let digest = 0
  const databases = engine
    .databases()
    .filter(({ isLocal }) => !isLocal)
    .sort((a, b) => (a.name < b.name ? -1 : 1))
  for (const database of databases) {
    const image = database.openImage()
    try {
      const name = Buffer.from(database.name)
      digest = crc32(name, 0, name.byteLength, digest)
      for (let n = image.read(piece); n > 0; n = image.read(piece)) digest = crc32(piece, 0, n, digest)
    } finally {
      image.close()
    }
  }
  return digest
}

/** The core itself, with a witness. */
export class WatchedRaft extends Raft {
  readonly #member: Watched
  readonly #watch: Watch
  readonly cacheLimitBytes: number

  constructor(options: RaftOptions, restored: RestoredState, member: Watched, watch: Watch) {
    super(options, restored)
    this.#member = member
    this.#watch = watch
    // Entries that are not durable, not committed or not applied yet stay; the last one in may be large.
    this.cacheLimitBytes = options.logCacheBytesMax + 2 * options.pipelineBytesMax
  }

  override step(event: RaftEvent): Refusal | undefined {
    if (this.#member.raft === this) this.#watch.guard(() => this.#watch.onStep(this.#member, event))
    return super.step(event)
  }

  override ready(): Ready | undefined {
    const ready = super.ready()
    if (ready !== undefined && this.#member.raft === this)
      this.#watch.guard(() => this.#watch.onReady(this.#member, this, ready))
    return ready
  }
}

/**
 * Cores that break one rule each, to prove that the checkers see it. Each is the real core behind a wrapper that bends its
 * input or its output; none is ever used outside these tests.
 */
import { Core, featureForgetful, promisedSilence } from '../../lib/raft/core.js'
import { Raft, type RaftOptions, type RestoredState } from '../../lib/raft/raft.js'
import type { Envelope, Index, RaftEvent, Ready, Refusal, Term } from '../../lib/raft/types.js'
import type { RaftCore, RaftFactory } from '../support/model-server.js'
import { profiles, type Swarm } from './swarm.js'

class Wrapper implements RaftCore {
  readonly inner: Raft

  constructor(options: RaftOptions, restored: RestoredState) {
    this.inner = new Raft(options, restored)
  }

  step(event: RaftEvent): Refusal | undefined {
    return this.inner.step(event)
  }
  ready(): Ready | undefined {
    return this.inner.ready()
  }
  termAt(index: Index): Term | undefined {
    return this.inner.termAt(index)
  }
  progress() {
    return this.inner.progress()
  }
  /** What is broken here may show at any tick. */
  get nextTickThatMatters() {
    return 1
  }
  get id() {
    return this.inner.id
  }
  get state() {
    return this.inner.state
  }
  get term() {
    return this.inner.term
  }
  get leader() {
    return this.inner.leader
  }
  get commitIndex() {
    return this.inner.commitIndex
  }
  get lastIndex() {
    return this.inner.lastIndex
  }
  get lastApplied() {
    return this.inner.lastApplied
  }
  get lastPersisted() {
    return this.inner.lastPersisted
  }
  get configuration() {
    return this.inner.configuration
  }
  get committedConfiguration() {
    return this.inner.committedConfiguration
  }
  get isTransferring() {
    return this.inner.isTransferring
  }
  get installingSnapshot() {
    return this.inner.installingSnapshot
  }
  get cachedBytes() {
    return this.inner.cachedBytes
  }
  get hasCommittedInTerm() {
    return this.inner.hasCommittedInTerm
  }
  get isPromoting() {
    return this.inner.isPromoting
  }
  get leaseUntil() {
    return this.inner.leaseUntil
  }
  get forgotten() {
    return this.inner.forgotten
  }
  get needsOwnTerm() {
    return this.inner.needsOwnTerm
  }
}

/** Bends every Ready on its way out. */
const bendReady =
  (bend: (ready: Ready) => Ready): RaftFactory =>
  (options, restored) =>
    new (class extends Wrapper {
      override ready() {
        const ready = this.inner.ready()
        return ready === undefined ? undefined : bend(ready)
      }
    })(options, restored)

/** Bends every event on its way in; `undefined` swallows it. */
const bendEvent =
  (bend: (event: RaftEvent, inner: Raft) => RaftEvent | undefined): RaftFactory =>
  (options, restored) =>
    new (class extends Wrapper {
      override step(event: RaftEvent) {
        const bent = bend(event, this.inner)
        return bent === undefined ? undefined : this.inner.step(bent)
      }
    })(options, restored)

const sendEarly = (type: Envelope['message']['type']) =>
  bendReady((ready) => ({
    ...ready,
    messages: [...ready.messages, ...ready.messagesAfterPersist.filter(({ message }) => message.type === type)],
    messagesAfterPersist: ready.messagesAfterPersist.filter(({ message }) => message.type !== type),
  }))

function without(field: 'vote' | 'truncateAfter') {
  return bendReady((ready) => {
    const rest: { -readonly [name in keyof Ready]: Ready[name] } = { ...ready }
    delete rest[field]
    return rest
  })
}

const receiving = (event: RaftEvent) => (event.type === 'receive' ? event.message : undefined)

export interface BrokenCore {
  readonly createRaft: RaftFactory
  /** What the checkers must say about it. */
  readonly notices: RegExp
  /** Circumstances in which the fault matters soon. */
  readonly swarm?: Partial<Swarm>
  /** Where few seeds show it: the one that did when this was written. After a change of the core the search goes on from there. */
  readonly firstSeed?: number
}

const votingStorm: Partial<Swarm> = {
  roles: ['voter', 'voter', 'voter'],
  isBootstrapped: false,
  hasQuietVotes: false,
  cLike: 0,
  loss: 0,
  diskDelayMax: 0,
  crashEveryTicks: 2,
  downTicks: 1,
  delayMax: 32,
  changeEveryTicks: 0,
}

const leases: Partial<Swarm> = profiles['leases under attack']

/** What is broken → the core that is. */
export const brokenCores: Readonly<Record<string, BrokenCore>> = {
  'sends votes before they are durable': {
    createRaft: sendEarly('requestVoteResult'),
    notices: /votes for .* its disk says/,
  },
  'acknowledges entries before they are durable': {
    createRaft: sendEarly('appendEntriesResult'),
    notices: /acknowledges .* its disk ends at/,
  },
  'never stores its vote': {
    createRaft: without('vote'),
    notices: /votes for .* its disk says/,
  },
  'forgets its vote at restart': {
    createRaft: (options, restored) => new Raft(options, { ...restored, votedFor: undefined }),
    notices: /voted for .* and for .* in term/,
    swarm: votingStorm,
  },
  'never truncates its disk': {
    createRaft: without('truncateAfter'),
    notices: /stores .* after/,
  },
  'applies the newest entry first': {
    createRaft: bendReady((ready) => ({ ...ready, committed: ready.committed.toReversed() })),
    notices: /handed out in order/,
  },
  'takes its disk for faster than it is': {
    createRaft: (options, restored) =>
      new (class extends Wrapper {
        override ready() {
          const ready = this.inner.ready()
          const last = ready?.entries.at(-1)
          if (last !== undefined) this.inner.step({ type: 'persisted', last: { index: last.index, term: last.term } })
          return ready
        }
      })(options, restored),
    notices: /nobody has committed|durable only on|the disk does not hold it/,
  },
  'votes for candidates with a shorter log': {
    createRaft: bendEvent((event, { lastIndex, term }) => {
      const message = receiving(event)
      if (event.type !== 'receive' || message?.type !== 'requestVote') return event
      return { ...event, message: { ...message, last: { index: lastIndex + 1, term } } }
    }),
    notices: /leader completeness|durable only on|forgets the committed/,
  },
  'counts acknowledgements that nobody gave': {
    createRaft: bendEvent((event, { lastIndex }) => {
      const message = receiving(event)
      if (event.type !== 'receive' || message?.type !== 'appendEntriesResult') return event
      return { ...event, message: { ...message, rejected: 0, lastLogIndex: lastIndex } }
    }),
    notices: /durable only on/,
  },
  'believes in a commit index one too high': {
    createRaft: bendEvent((event) => {
      const message = receiving(event)
      if (event.type !== 'receive' || message?.type !== 'appendEntries') return event
      return { ...event, message: { ...message, commitIndex: message.commitIndex + 1 } }
    }),
    notices: /for committed; it was told|nobody has committed|no leader has committed/,
  },
  'answers reads without asking anybody': {
    createRaft: (options, restored) =>
      new (class extends Wrapper {
        #reads: { id: number; index: Index }[] = []
        override step(event: RaftEvent) {
          if (event.type !== 'readIndex' || this.inner.state !== 'leader') return this.inner.step(event)
          this.#reads.push({ id: event.id, index: this.inner.commitIndex })
          return undefined
        }
        override ready() {
          const ready = this.inner.ready()
          if (this.#reads.length === 0) return ready
          const reads = this.#reads
          this.#reads = []
          const idle = { entries: [], messages: [], messagesAfterPersist: [], committed: [], outcomes: [] }
          return { ...idle, ...ready, reads }
        }
      })(options, restored),
    notices: /answers read .* was committed before it/,
  },
  'counts its lease from the answers': {
    createRaft: (options, restored) =>
      new (class extends Wrapper {
        #now = 0
        #answeredAt = new Map<bigint, number>()
        #promised = 0
        override step(event: RaftEvent) {
          if (event.type === 'tick') this.#now = event.now ?? 0
          const message = receiving(event)
          if (event.type === 'receive' && message?.type === 'appendEntriesResult') {
            this.#answeredAt.set(event.from, this.#now)
            this.#promised = promisedSilence(message.features)
          }
          return this.inner.step(event)
        }
        override get leaseUntil() {
          const { leaseUntil, configuration, id } = this.inner
          if (leaseUntil === -Infinity) return leaseUntil
          const heard = configuration.servers
            .filter(({ role }) => role === 'voter')
            .map((voter) => (voter.id === id ? Infinity : (this.#answeredAt.get(voter.id) ?? -Infinity)))
            .sort((one, other) => other - one)
          return heard[Math.floor(heard.length / 2)]! + this.#promised * options.lease!.fraction
        }
      })(options, restored),
    notices: /stale read/,
    swarm: { ...leases, slowness: 0.02, clockDrift: 0, transferEveryTicks: 0 },
  },
  'leaves its lease no margin for clocks that run faster': {
    firstSeed: 22,
    createRaft: (options, restored) => new Raft({ ...options, lease: { ...options.lease!, fraction: 1 } }, restored),
    notices: /stale read/,
    swarm: { ...leases, clockDrift: 6, slowness: 0, singleLink: 0, transferEveryTicks: 0, safetyTicks: 1500 },
  },
  'promises silence and forgets it at restart': {
    firstSeed: 63,
    createRaft: (options, restored) => {
      // What it says comes from one that keeps its word.
      const features = new Core(options, restored).featuresAt(0)
      return bendReady((ready) => {
        const promising = ({ message, ...envelope }: Envelope): Envelope => ({
          ...envelope,
          message: message.type === 'appendEntriesResult' ? { ...message, features } : message,
        })
        return {
          ...ready,
          messages: ready.messages.map(promising),
          messagesAfterPersist: ready.messagesAfterPersist.map(promising),
        }
      })({ ...options, quietTicks: 0 }, restored)
    },
    notices: /stale read/,
    // Rarely a proposal: who was cut off must not lack one that the restarted member has.
    swarm: {
      ...leases,
      safetyTicks: 1500,
      crashEveryTicks: 8,
      pauseEveryTicks: 0,
      partitionEveryTicks: 60,
      partitionTicks: 80,
      singleLink: 1,
      proposeEveryTicks: 200,
      slowness: 0,
      clockDrift: 0,
      transferEveryTicks: 0,
    },
  },
  'keeps its lease while it hands over': {
    createRaft: (options, restored) =>
      new (class extends Wrapper {
        #last = { term: 0, until: -Infinity }
        override get leaseUntil() {
          const { state, term, leaseUntil } = this.inner
          if (state === 'leader' && leaseUntil !== -Infinity) this.#last = { term, until: leaseUntil }
          return state === 'leader' && term === this.#last.term ? this.#last.until : -Infinity
        }
      })(options, restored),
    notices: /stale read/,
    swarm: { ...leases, transferEveryTicks: 8, slowness: 0.1, clockDrift: 0 },
  },
  'reads a clock that stands still with its host': {
    createRaft: (options, restored) => new Raft(options, restored),
    notices: /stale read/,
    swarm: { ...leases, leadersClockStops: true },
  },
  'forgets that it has forgotten': {
    firstSeed: 18,
    createRaft: (options, restored) => new Raft(options, { ...restored, forgotten: undefined }),
    notices: /leader completeness|durable only on|forgets the committed/,
    swarm: profiles['lost logs'],
  },
  'takes what is left of its log for what it has forgotten': {
    firstSeed: 21,
    createRaft: (options, restored) => {
      const { forgotten, entries } = restored
      const index = Math.min(forgotten?.index ?? 0, (entries.at(-1)?.index ?? 0) + 1)
      return new Raft(options, { ...restored, forgotten: forgotten && { ...forgotten, index } })
    },
    notices: /leader completeness|durable only on|forgets the committed/,
    swarm: profiles['lost logs'],
  },
  'leaves although its successor needs the vote of one who has lost entries': {
    createRaft: bendEvent((event) => {
      const message = receiving(event)
      if (event.type !== 'receive' || message?.type !== 'appendEntriesResult') return event
      const features = message.features - (message.features & featureForgetful)
      return { ...event, message: { ...message, features } }
    }),
    notices: /liveness: .* nobody leads/,
    // No loss but the last one.
    swarm: { roles: ['voter', 'voter', 'voter', 'voter'], isBootstrapped: false, safetyTicks: 0, damage: 1 },
  },
  'counts old entries by their replicas': {
    createRaft: (options, restored) =>
      new (class extends Wrapper {
        // Entries of earlier terms look as if they were of the present one (dissertation §3.6.2, figure 3.7).
        override get commitIndex() {
          const { state, commitIndex, lastIndex, lastPersisted, configuration } = this.inner
          if (state !== 'leader') return commitIndex
          const matches = this.inner.progress()
          const held = configuration.servers
            .filter(({ role }) => role === 'voter')
            .map(({ id }) =>
              id === this.inner.id ? lastPersisted : (matches.find((one) => one.id === id)?.matchIndex ?? 0),
            )
            .sort((a, b) => b - a)
          return Math.min(lastIndex, Math.max(commitIndex, held[Math.floor(held.length / 2)] ?? 0))
        }
      })(options, restored),
    notices: /by counting/,
  },
  'never hears the clock': {
    createRaft: bendEvent((event) => (event.type === 'tick' ? undefined : event)),
    notices: /liveness: .* nobody leads/,
  },
  'never acknowledges anything': {
    createRaft: bendReady((ready) => {
      const others = (envelopes: readonly Envelope[]) =>
        envelopes.filter(({ message }) => message.type !== 'appendEntriesResult')
      return { ...ready, messages: others(ready.messages), messagesAfterPersist: others(ready.messagesAfterPersist) }
    }),
    notices: /liveness: /,
  },
  'campaigns although it has a leader': {
    createRaft: (options, restored) => {
      const raft = new Raft({ ...options, random: () => 0, electionTimeoutTicks: 1, heartbeatTicks: 1 }, restored)
      return raft
    },
    notices: /liveness: .*(lost its leadership|nobody leads|does not)/,
  },
}

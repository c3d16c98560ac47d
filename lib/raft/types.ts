/**
 * The words of Raft that every room shares: plain values, no behaviour.
 * Knows nothing of bytes, sockets, files or time.
 */

/** Position in the log, from 1. Safe to 2^53 (asserted where bytes become numbers). */
export type Index = number
export type Term = number
/** Far above what elections reach. Nobody listens to who says more. */
export const termMax: Term = 2 ** 52
/** A recovery goes on with the next multiple of this: beyond the terms of members that it has not heard of (decision 32). */
export const termsPerEpoch = 1_000_000
export const epochOf = (term: Term): number => Math.floor(term / termsPerEpoch)
/** Far above what a log reaches, and far below the indexes that stand for questions. No snapshot that says more is taken. */
export const indexMax: Index = 2 ** 51
/** Encoded. No snapshot can be taken of a larger one, and no member is added beyond it. */
export const configurationBytesMax = 1024 * 1024
/** 32 bits, never 0, drawn by a founder of ours (decision 36). Raft itself knows none. */
export type ClusterId = number
/** 64 bits: ids are random in the dqlite world and do not fit a number. 0n is never a server. */
export type ServerId = bigint

/** `voter`: has all data and votes. `standby`: has all data. `spare`: has none, until it is needed. */
export type Role = 'voter' | 'standby' | 'spare'

/** A member as the configuration lists it. The address is an opaque string, compared byte for byte. */
export interface Server {
  readonly id: ServerId
  readonly address: string
  readonly role: Role
}

/** Order of addition; ids and addresses are unique. */
export interface Configuration {
  readonly servers: readonly Server[]
}

/** An entry of the log: no two have the same pair. */
export interface EntryId {
  readonly index: Index
  readonly term: Term
}

interface EntryBase extends EntryId {
  /** Bytes of the entry's data on disk and on the wire, a multiple of 8. */
  readonly byteLength: number
}

export interface CommandEntry extends EntryBase {
  readonly type: 'command'
  /** `undefined`: evicted from memory, the log store still has it. */
  readonly data: Uint8Array | undefined
}

export interface BarrierEntry extends EntryBase {
  readonly type: 'barrier'
}

export interface ConfigurationEntry extends EntryBase {
  readonly type: 'configuration'
  readonly configuration: Configuration
}

export type Entry = CommandEntry | BarrierEntry | ConfigurationEntry

export const hasData = (entry: Entry): boolean => entry.type !== 'command' || entry.data !== undefined

/** What a snapshot stands for: the state after `last`, with the last committed configuration at or before it. */
export interface SnapshotDescription {
  readonly last: EntryId
  readonly configuration: Configuration
  readonly configurationIndex: Index
}

// ---------------------------------------------------------------------------------------------------- messages

export interface RequestVote {
  readonly type: 'requestVote'
  /** For a pre-vote: the candidate's current term + 1. */
  readonly term: Term
  readonly last: EntryId
  readonly disruptLeader: boolean
  readonly preVote: boolean
}

export interface RequestVoteResult {
  readonly type: 'requestVoteResult'
  readonly term: Term
  readonly granted: boolean
  /** `undefined`: a legacy peer that does not say. */
  readonly preVote: boolean | undefined
}

export interface AppendEntries {
  readonly type: 'appendEntries'
  readonly term: Term
  readonly prev: EntryId
  readonly commitIndex: Index
  /** Empty: a heartbeat. Command entries may be evicted (`data` undefined): whoever sends them fetches the data. */
  readonly entries: readonly Entry[]
}

export interface AppendEntriesResult {
  readonly type: 'appendEntriesResult'
  readonly term: Term
  /** 0: success. Else the prev index that was refused (or the snapshot's index for a failed install). */
  readonly rejected: Index
  readonly lastLogIndex: Index
  /** 0 from C members. Whether this member keeps silent on votes, for how long, and what its disk is like: see core.ts. */
  readonly features: number
}

export interface InstallSnapshot {
  readonly type: 'installSnapshot'
  readonly term: Term
  /** The content is not part of the value: the host streams it beside the message. */
  readonly snapshot: SnapshotDescription
}

export interface TimeoutNow {
  readonly type: 'timeoutNow'
  readonly term: Term
  readonly last: EntryId
}

export type Message =
  | RequestVote
  | RequestVoteResult
  | AppendEntries
  | AppendEntriesResult
  | InstallSnapshot
  | TimeoutNow

/** A message with its destination. Replies go to the address that the requester announced, not to the configured one. */
export interface Envelope {
  readonly to: ServerId
  readonly address: string
  readonly message: Message
}

// ---------------------------------------------------------------------------------------------------- events, Ready

export type Proposal = { readonly type: 'command'; readonly data: Uint8Array } | { readonly type: 'barrier' }

export type ConfigurationChange =
  | { readonly type: 'add'; readonly id: ServerId; readonly address: string }
  | { readonly type: 'assign'; readonly id: ServerId; readonly role: Role }
  | { readonly type: 'remove'; readonly id: ServerId }

export type RaftEvent =
  /** `now`: the host's clock, which goes on while the host is stopped or asleep, in a unit of its choice. */
  | { readonly type: 'tick'; readonly now?: number }
  /** Before a tick that is late: so many have passed that are not told. We were silent in them; whether others were is not known. */
  | { readonly type: 'stoodStill'; readonly ticks: number }
  /** `isKept`: entries that the host has held back. They are no sign of life, and count only while their sender is followed. */
  | {
      readonly type: 'receive'
      readonly from: ServerId
      readonly address: string
      readonly message: Message
      readonly isKept?: boolean
    }
  /** `isThrifty`: for now they go only to the majority that committed last; to the others with the next that are not so. */
  | { readonly type: 'propose'; readonly entries: readonly Proposal[]; readonly isThrifty?: boolean }
  /** The next index is promised to a proposal that has to wait: a promotion that is under way ends only after that. */
  | { readonly type: 'reserve' }
  /** What was proposed thriftily goes to everybody. So it does at the next tick. */
  | { readonly type: 'share' }
  /** Somebody is about to read at a follower: those that do not know how far the log is committed are told now. */
  | { readonly type: 'tellCommit' }
  /** Our disk holds the log up to here; the term says which log (a truncated tail must not count). */
  | { readonly type: 'persisted'; readonly last: EntryId }
  /** Our disk failed to store entries from `first` on: they are not ours any more, a leader steps down. */
  | { readonly type: 'persistFailed'; readonly first: Index }
  /** What our disk is like now. It says nothing about what it holds: that is `persisted`. */
  | { readonly type: 'disk'; readonly isFull: boolean; readonly isSlow: boolean; readonly isStalled: boolean }
  /** Whether the host is busy with other work most of the time, or would serve badly for another reason. Only told to the leader. */
  | { readonly type: 'load'; readonly isBusy: boolean }
  /** A leader becomes a follower without a successor, as when it hears no majority, and leaves the next election to the others. */
  | { readonly type: 'stepDown' }
  /** The only voter elects itself anew, if `needsOwnTerm` and all is applied. */
  | { readonly type: 'succeedItself' }
  | { readonly type: 'applied'; readonly index: Index }
  /** A local snapshot is on disk: the log may be trimmed, keeping `trailing` entries before it. It may come again, with fewer. */
  | { readonly type: 'snapshotTaken'; readonly snapshot: SnapshotDescription; readonly trailing: number }
  /** The snapshot that a Ready asked for is on disk and in the state machine; or it could not be installed. */
  | { readonly type: 'snapshotInstalled'; readonly last: EntryId }
  | { readonly type: 'snapshotFailed'; readonly last: EntryId }
  /** A message to `to` could not be sent (no connection, queue full): replication goes back to probing. */
  | { readonly type: 'unreachable'; readonly to: ServerId }
  /** Before a tick: a message to `to` is still on its way out. The transport says `unreachable` if it stands still. */
  | { readonly type: 'sending'; readonly to: ServerId }
  /** Nobody listens at the address of this server any more: its process has ended, as far as one can tell. */
  | { readonly type: 'gone'; readonly server: ServerId }
  | { readonly type: 'readIndex'; readonly id: number }
  /** `request` names the answer in `Ready.outcomes`. */
  | { readonly type: 'change'; readonly request: number; readonly change: ConfigurationChange }
  /** `to` undefined: pick the voter that is furthest. */
  | { readonly type: 'transfer'; readonly request: number; readonly to: ServerId | undefined }

/** Why an event was refused at once; nothing has changed. Texts and codes of the wire are the handlers' business. */
export type Refusal =
  | 'notLeader'
  | 'changeInProgress'
  | 'duplicateId'
  | 'duplicateAddress'
  | 'tooLarge'
  | 'unknownId'
  | 'badRole'
  | 'badTarget'
  | 'noTarget'
  /** After this change the election of a leader may need the vote of a server that has lost entries. */
  | 'tooFewVotes'
  /** Too few of the voters that would be left could store this very change. */
  | 'noMajorityLeft'
  /** Without that vote commits would wait for a voter that is behind; try again when it has caught up. */
  | 'voterBehind'
  | 'stalledTarget'
  /** A bounded number of entries or bytes waits to be committed; try again when the commit index has moved. */
  | 'pipelineFull'

/** How an accepted change or transfer ended. */
export interface Outcome {
  readonly request: number
  readonly result: 'done' | 'leadershipLost' | 'noConnection' | 'timedOut' | 'tooFewVotes'
}

export interface Ready {
  readonly vote?: { readonly term: Term; readonly votedFor: ServerId | undefined }
  /** Install the received snapshot with this description: replaces log and state machine. Comes alone with its reply due later. */
  readonly snapshot?: SnapshotDescription
  /** Forget entries above this index, before appending. */
  readonly truncateAfter?: Index
  readonly entries: readonly Entry[]
  /** May leave now, beside the disk write. */
  readonly messages: readonly Envelope[]
  /** Votes and acknowledgements: only once vote and entries of this Ready are durable. */
  readonly messagesAfterPersist: readonly Envelope[]
  /** Apply in order; commands may be evicted. */
  readonly committed: readonly Entry[]
  readonly reads: readonly { readonly id: number; readonly index: Index }[]
  readonly outcomes: readonly Outcome[]
}

export type RaftState = 'follower' | 'candidate' | 'leader'

/**
 * Sends what Raft wants sent. Most messages leave at once; entries whose data was evicted are read from the log first, large
 * ones need some turns for their checksum, snapshots are streamed from disk, and what goes to the same peer waits behind them,
 * but for signs of life. Decides nothing: what cannot be sent is reported, and Raft tries again.
 */
import { strict as assert } from 'node:assert'

import { payloadBytesMax } from '../codec/peer-protocol.js'
import { DqliteError } from '../errors.js'
import type { Transport, WhoseBacklogs } from '../network/transport.js'
import type {
  AppendEntries,
  Entry,
  Envelope,
  Index,
  InstallSnapshot,
  RaftState,
  ServerId,
  Term,
} from '../raft/types.js'
import { hasData } from '../raft/types.js'
import type { OpenedDirectory } from '../storage/open.js'

export interface SenderOptions {
  readonly transport: Pick<Transport, 'send' | 'sendLarge' | 'sendSnapshot' | 'endSnapshots' | 'dropBacklogs'>
  readonly directory: {
    readonly log: Pick<OpenedDirectory['log'], 'read' | 'readSteps'>
    readonly snapshots: Pick<OpenedDirectory['snapshots'], 'openNewest'>
  }
  /** Bytes read from the log at a time; one larger entry is read alone. */
  readonly readBytesMax: number
  /** It is known not to be one of C dqlite's, which close the connection at a snapshot beyond `payloadBytesMax`. */
  readonly isOurs: (to: ServerId) => boolean
  readonly onUnreachable: (to: ServerId) => void
  /** A member cannot be helped, and why. Once per member and reason. */
  readonly onWarning: (text: string) => void
  /** Our disk has not given what a member needs. Each time. */
  readonly onUnread: (to: ServerId) => void
  /** Our own log or snapshot is damaged. */
  readonly onFailure: (error: DqliteError) => void
}

/** Messages without entries that wait for one peer; Raft says what is in more of them again, and they are dropped. */
const emptyWaitingMax = 100
/** Data of one message whose checksum is made at once, within a millisecond or two; more of it a part in each turn. */
const summedAtOnceBytesMax = 8 * 1024 * 1024

interface SlowPeer {
  /** What is sent last. */
  sent: Promise<void>
  waiting: number
  /** What is being done for the entries at the head of the line; of a read, `readSteps` when that was looked at last. */
  work: 'summing' | { readSteps: number } | undefined
}

export class Sender {
  readonly #options: SenderOptions
  /** Peers that something is being read or summed for; later messages to them queue behind it. */
  readonly #slowPeers = new Map<ServerId, SlowPeer>()
  /** Index of the snapshot that each member was refused last. */
  readonly #refused = new Map<ServerId, Index>()
  /** What the disk said last when it did not give what a member needs. */
  readonly #unread = new Map<ServerId, string>()
  /** The last one that this member has led, and leads no more. */
  #endedTerm: Term = 0
  /** What that term had for C members is still on its way. */
  #hasSparedBacklogs = false
  #isClosed = false

  constructor(options: SenderOptions) {
    this.#options = options
  }

  send(envelopes: readonly Envelope[]): void {
    if (this.#slowPeers.size === 0 && !envelopes.some(isSlow)) {
      this.#options.transport.send(envelopes)
      return
    }
    const fast: Envelope[] = []
    for (const envelope of envelopes) {
      if (this.#slowPeers.has(envelope.to) || isSlow(envelope)) this.#sendSlowly(envelope)
      else fast.push(envelope)
    }
    if (fast.length > 0) this.#options.transport.send(fast)
  }

  /** All but signs of life to these members wait for something that is read or summed. */
  get heldUp(): Pick<ReadonlySet<ServerId>, 'has' | 'keys'> {
    return this.#slowPeers
  }

  /** This member leads that term no more: what it had for its followers does not leave, also if it is still being read. */
  dropBacklogs(term: Term, whose: WhoseBacklogs): void {
    this.#endedTerm = term
    this.#hasSparedBacklogs = whose !== 'all'
    this.#options.transport.dropBacklogs(whose)
  }

  /** Often. In the term of another, what was spared is of no use, and our votes and answers would wait behind it. */
  onRole(state: RaftState, term: Term): void {
    if (!this.#hasSparedBacklogs || term === this.#endedTerm) return
    if (state === 'leader') this.#hasSparedBacklogs = false
    else if (state === 'follower') this.dropBacklogs(this.#endedTerm, 'all')
  }

  /** Waits for what is being read. Snapshots that are on their way end here. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#options.transport.endSnapshots()
    await Promise.all([...this.#slowPeers.values()].map(({ sent }) => sent))
  }

  #sendSlowly(envelope: Envelope): void {
    const peer = this.#slowPeers.getOrInsert(envelope.to, { sent: Promise.resolve(), waiting: 0, work: undefined })
    const { message } = envelope
    if (message.type === 'appendEntries' && message.entries.length === 0) {
      if (this.#advances(peer) && this.#options.isOurs(envelope.to))
        this.#options.transport.send([{ ...envelope, message: signOfLife(message.term) }])
      if (peer.waiting >= emptyWaitingMax) return
    }
    peer.waiting++
    peer.sent = peer.sent
      .then(() => (this.#isGivenUp(envelope) ? undefined : this.#sendFromDisk(envelope, peer)))
      .catch((error: unknown) => {
        if (error instanceof DqliteError && error.code === 'DISK_FAILED') {
          this.#warnUnread(envelope, error)
          this.#options.onUnread(envelope.to)
        }
        // Entries may have been compacted away, or the peer is gone: Raft tries again, by snapshot if need be.
        if (error instanceof DqliteError && error.code === 'DATA_CORRUPT') this.#options.onFailure(error)
        else this.#options.onUnreachable(envelope.to)
      })
      .finally(() => {
        peer.work = undefined
        if (--peer.waiting === 0) this.#slowPeers.delete(envelope.to)
      })
  }

  /**
   * A large entry takes seconds where turns are long, or the disk is slow. Without a word meanwhile its follower would campaign, and the
   * next leader begin the same again. Not so behind a disk that does not answer: that silence is what makes us give way (decision 37).
   */
  #advances({ work }: SlowPeer): boolean {
    if (typeof work !== 'object') return work === 'summing'
    const before = work.readSteps
    work.readSteps = this.#options.directory.log.readSteps
    return work.readSteps > before
  }

  #isGivenUp({ message }: Envelope): boolean {
    const isOfLeader = message.type === 'appendEntries' || message.type === 'installSnapshot'
    return this.#isClosed || (isOfLeader && message.term <= this.#endedTerm)
  }

  /** A read may be tried again. If it fails for good, nothing else says why that member stays behind. */
  #warnUnread({ to, address }: Envelope, { message }: DqliteError): void {
    if (this.#unread.get(to) === message) return
    this.#unread.set(to, message)
    this.#options.onWarning(`the member at ${address} does not get what it needs from this one's disk: ${message}`)
  }

  async #sendFromDisk(envelope: Envelope, peer: SlowPeer): Promise<void> {
    const { message } = envelope
    if (message.type === 'installSnapshot') return this.#sendSnapshot(envelope, message)
    if (message.type !== 'appendEntries') return this.#options.transport.send([envelope])
    peer.work = { readSteps: this.#options.directory.log.readSteps }
    const complete = { ...envelope, message: { ...message, entries: await this.#complete(message) } }
    if (this.#isGivenUp(envelope)) return
    peer.work = 'summing'
    if (isLarge(message)) await this.#options.transport.sendLarge(complete)
    else this.#options.transport.send([complete])
  }

  /** The entries with their data. Throws NO_CONNECTION if the log has changed since the message was made. */
  async #complete({ entries }: AppendEntries): Promise<readonly Entry[]> {
    const complete: Entry[] = []
    while (complete.length < entries.length) {
      const next = entries[complete.length]!
      if (hasData(next)) {
        complete.push(next)
        continue
      }
      // Not further: what is still in memory may not be on the disk yet, and the read would wait for it.
      const last = entries.findLast((entry) => !hasData(entry))!.index
      const read = await this.#options.directory.log.read(next.index, last, this.#options.readBytesMax)
      assert(read.length > 0, 'a read gives at least one entry')
      for (const entry of read) {
        const expected = entries[complete.length]
        if (entry.index !== expected?.index || entry.term !== expected.term)
          throw new DqliteError('NO_CONNECTION', `entry ${entry.index} was replaced while it was being sent`)
        complete.push(entry)
      }
    }
    return complete
  }

  async #sendSnapshot(envelope: Envelope, message: InstallSnapshot): Promise<void> {
    const newest = await this.#options.directory.snapshots.openNewest()
    if (newest === undefined) throw new DqliteError('NO_CONNECTION', 'no snapshot to send')
    try {
      if (this.#isGivenUp(envelope)) return
      this.#checkSize(envelope, newest.description.last.index, newest.contentBytes)
      // The newest on disk may be newer than the one Raft knew: it serves as well, under its own name.
      const current = { ...envelope, message: { ...message, snapshot: newest.description } }
      await this.#options.transport.sendSnapshot(current, newest.contentBytes, newest.content)
    } finally {
      await newest.close()
    }
  }

  /** raft-wire §2: C members take 500 MiB. Sending more would end in a closed connection, again and again. */
  #checkSize({ to, address }: Envelope, index: Index, contentBytes: number): void {
    if (contentBytes <= payloadBytesMax || this.#options.isOurs(to)) return
    if (this.#refused.get(to) !== index) {
      this.#refused.set(to, index)
      this.#options.onWarning(
        `the member at ${address} needs a snapshot of ${contentBytes} bytes, and takes ${payloadBytesMax} at most: ` +
          'shrink the databases (VACUUM), or replace it by a member that takes more',
      )
    }
    throw new DqliteError('NO_CONNECTION', `a snapshot of ${contentBytes} bytes is too large for ${address}`)
  }
}

/** Says only who leads, and is answered by a success that promises nothing: so it may overtake whatever else is said. */
export const signOfLife = (term: Term): AppendEntries => ({
  type: 'appendEntries',
  term,
  prev: { index: 0, term: 0 },
  commitIndex: 0,
  entries: [],
})

/** Cannot leave in this turn: must be fetched from disk, or summed. */
function isSlow({ message }: Envelope): boolean {
  if (message.type === 'installSnapshot') return true
  return message.type === 'appendEntries' && (!message.entries.every(hasData) || isLarge(message))
}

function isLarge({ entries }: AppendEntries): boolean {
  let bytes = 0
  for (const entry of entries) bytes += entry.byteLength
  return bytes > summedAtOnceBytesMax
}

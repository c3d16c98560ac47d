/**
 * What the executor and the handlers may ask of replication: the one seam between "execute SQL" and "run Raft".
 * Knows the words of both sides and how each question can fail; holds no behaviour. The raft driver implements it.
 *
 * Everything here is called on the loop thread. Calls are synchronous where they return a value; a call never runs a
 * callback that was given to it by an *earlier* call, with one exception that is named below (`hold`).
 */
import type { Position } from '../codec/client-protocol.js'
import type { Database } from '../engine/database.js'
import type { DqliteError } from '../errors.js'
import type { Configuration, ConfigurationChange, Index, Refusal, ServerId } from '../raft/types.js'
import type { Following } from './following.js'

export interface Replicator {
  /**
   * This node leads and is not handing leadership over: writes, reads and membership changes may start. While a
   * transfer runs it is `false` (client-protocol §7.12: everything is refused with 10250), and may become `true` again
   * without a change of leadership when the transfer fails.
   */
  readonly isLeader: boolean

  /** This node leads, but hands leadership over. The handlers let `change` and `transfer` word the refusal. */
  readonly isTransferring: boolean

  /**
   * A transfer runs, or has just succeeded and the new leader is not known here yet: who is refused now does not know
   * where to go. For two election timeouts at most, or until the change is committed that takes the vote from this node.
   */
  readonly isHandingOver: boolean

  /** `run` is called once, in a turn of its own, when `isHandingOver` is false, or has lasted for two election timeouts: look again. At once if it is false. */
  afterHandover(run: () => void): void

  readonly id: ServerId

  /** As advertised, byte for byte. */
  readonly address: string

  /** The leader that this node knows in its current term; `undefined` for a candidate and while transferring (§7.1). */
  leader(): { readonly id: ServerId; readonly address: string } | undefined

  /** The newest configuration in this node's log, committed or not. No servers: never configured. */
  configuration(): Configuration

  /** This node leads, and its own removal or demotion would be refused now, as while a member has to catch up. */
  readonly mustKeepVote: boolean

  /** This node leads, and a member of C dqlite has taken entries from it. */
  readonly leadsC: boolean

  /** Highest index whose effects are in the committed view of every database. */
  readonly lastApplied: Index

  /**
   * The transaction that `database` has just announced, with so many bytes (`Database.announceCaptured`, as it is), becomes
   * an entry of the leader's log, in call order per database; `database.publish()` is due when it commits. Transactions of
   * one database may share an entry, and have its index then: nobody learns of any of them before
   * all of them are committed, and they are committed or lost together.
   * A Refusal means that nothing will be appended: 'notLeader' (not leading, or transferring), 'pipelineFull' (never when
   * `pipelineFull` was false in the same turn: one transaction larger than the room that is left is accepted).
   * After a refusal the captured frames are void and every later one of that database with them (C1.3): the caller
   * closes the connections and drops the tail, unless the loss of leadership does it anyway.
   */
  propose(database: Database, bytes: number): Index | Refusal

  /**
   * Resolves when everything in the log up to now, with an entry of the own term, is applied (barriers are merged).
   * Rejects NOT_LEADER "not leader" when this node does not lead or is transferring at the call,
   * LEADERSHIP_LOST "leadership lost" when it stops leading before, DATABASE_FULL when that entry finds no room.
   */
  barrier(): Promise<void>

  /**
   * Leader that has not applied its first entry of the own term yet, or what a follower may have: statements outside a
   * transaction wait (§9.4).
   */
  readonly needsBarrier: boolean

  /**
   * May an answer leave that shows the state of this node and is not the outcome of an entry of its own? Asked after the
   * statement has looked. True: until now nobody else has led, so that it has seen all that was ever acknowledged (the
   * lease, dissertation §6.4.1; or the operator wants no such proof). False: `confirm` first. Reads a clock, no more.
   */
  readonly mayAnswerRead: boolean

  /**
   * The proof by asking (dissertation §6.4): `release(undefined)` once a majority has said that this node still led after
   * the call; one round serves many calls. `release(NOT_LEADER "not leader")` when it does not lead (any more): nothing
   * has happened. Rules as for `hold`, except for the order.
   */
  confirm(release: (error: DqliteError | undefined) => void): void

  /** What a read would see now, for who wants to read it at a follower; these are told how far the log is committed. */
  position(): Position

  /** Reads while another member leads. */
  readonly following: Pick<Following, 'admit' | 'reach'>

  /**
   * For responses: `release(undefined)` when `index` is applied and published and this
   * node leads in the term in which `hold` was called; `release(LEADERSHIP_LOST "leadership lost")` as soon as it does
   * not any more, even if the entry survives. Exactly once; in order of index. Already applied: called at once, inside
   * `hold`. A release may write to sockets, and may call `hold`, `confirm` and `propose`: a batch goes on there with its next
   * statement. The driver releases in the middle of its own work, so these only take note, and nothing is appended or applied
   * within them. A release does not throw.
   */
  hold(index: Index, release: (error: DqliteError | undefined) => void): void

  /** As `hold`, for the answer to a write that is in that entry: no other writer waits behind it, so the entry may wait for them. */
  holdWriter(index: Index, release: (error: DqliteError | undefined) => void): void

  /**
   * Resolves when the changed configuration is committed. Rejects (client-protocol §7.9–§7.11, §8.2)
   *   NOT_LEADER      "server is not the leader"                      not leading, or transferring
   *   LEADERSHIP_LOST "server has lost leadership"                    before it was committed
   *   BUSY            "a configuration change is already in progress"
   *   BUSY            "without this vote all calls would wait for a voter that is behind: …"
   *   SQLITE_ERROR    "server ID already in use" | "server address already in use"         add
   *   SQLITE_ERROR    "Resource not found" | "server role is not valid"                    assign: unknown id | same role
   *   SQLITE_ERROR    "no connection to remote server available"                           assign: never caught up
   *   SQLITE_ERROR    "server ID is not valid"                                             remove: unknown id
   *   SQLITE_ERROR    "perhaps no leader could be elected after this change, …"            decision 14
   */
  change(change: ConfigurationChange): Promise<void>

  /**
   * Resolves when this node has stopped leading. `undefined`: the furthest voter. Rejects (client-protocol §7.12)
   *   NOT_LEADER   "server is not the leader"         not leading, or a transfer runs already
   *   SQLITE_ERROR "Resource not found"               no voter to pick
   *   SQLITE_ERROR "server ID is not valid"           unknown id, self, or not a voter
   *   SQLITE_ERROR "leadership transfer failed"       still leading after one election timeout
   */
  transfer(to: ServerId | undefined): Promise<void>

  /**
   * `listener` runs each time this node stops leading (not for a transfer that has only begun), in this order:
   * 1. `isLeader` is false; 2. every hold is released and every promise above rejected; 3. the listeners run;
   * 4. once all promises of the listeners have resolved (no SQLite connection is open, nothing runs on a worker) the
   * driver calls `dropSpeculative()` on every database whose `speculative` is not 0; 5. only then entries of the next
   * leader are applied. A listener never throws and its promise never rejects.
   */
  onLeadershipLost(listener: () => void | Promise<void>): void

  /**
   * Clients are refused until connections have closed, and one step of a statement may keep them from that for minutes. After an
   * election timeout somebody else shall lead. `closed` never rejects.
   */
  refusesUntil(closed: Promise<unknown>): void

  /**
   * Why new writers are refused with SQLITE_FULL for now, in words for the client: the disk here is full, or those of so
   * many others that nothing can be committed. Reads and transactions that have begun go on.
   */
  readonly outOfRoom: string | undefined

  /** Uncommitted entries or bytes are at their limit: new writers wait. */
  readonly pipelineFull: boolean

  /** Resolves when `pipelineFull` may be false again, or leadership was lost: the caller looks again. Never rejects. */
  whenPipelineHasRoom(): Promise<void>
}

/**
 * Lends a call a session with the leader or a follower, and decides what is sent again after a failure: only what certainly did not
 * happen, or what the caller vouches for. Does not know what a call sends.
 *
 *   call ─► session from the pool ─► answer
 *              ▲        │
 *              │        ├─ NOT_LEADER, or lost before it was sent ─► forget the leader, again until the deadline
 *              │        ├─ lost on the way ─► reads and idempotent calls: again; others: outcome unknown, thrown
 *              └────────┴─ anything else ─► thrown
 *
 * A client that reads from followers asks one of them first, once. Whatever goes wrong there, the leader is asked next.
 */
import type { Position } from '../codec/client-protocol.js'
import { DqliteError } from '../errors.js'
import { isPartial, withOutcome, type Call, type Lease, type Progress } from './call-executor.js'
import { Deadline, Doubt, backoffMs, knownNotSent } from './deadline.js'
import { Followers, nobodyFollows, type FollowersOptions } from './followers.js'
import type { Use } from './places.js'
import { leaderLost, type Pool } from './pool.js'
import type { Session } from './session.js'

const retryBackoff = { firstMs: 10, maxMs: 500 }
/** See `Lease.drainMs`. */
export const drainMs = 1000

/** The first answer has come, or the last error. */
export type OnEnded = (call: Pick<Call, 'sql'>, startMs: number, error: unknown) => void

/** Runs `act` on a session, again on another one where that is safe. The lease must be released. */
export type Lend = <T>(
  call: Call,
  act: (session: Session, deadline: Deadline) => Promise<T>,
  onEnded?: OnEnded,
) => Promise<Lease<T>>

/** For a call of several steps. */
export interface Steps {
  readonly lend: Lend
  /** Decides the outcome of the call's error. It hears of every lease that fails; who tries again after anything else tells it. */
  readonly doubt: Doubt
}

/** For calls that do not say. */
interface Defaults {
  readonly timeoutMs: number
  readonly retryBusy: boolean
}

/** Of a client that reads from followers. */
export interface FollowerReads extends Omit<FollowersOptions, 'ask'> {
  /** For each step before the query itself. */
  readonly probeTimeoutMs: number
  /** The member in this process leads: nobody is nearer. */
  readonly isLedHere: () => boolean
}

const positionCall: Call = { what: 'asking how far the log is', isRead: true, isRepeatable: true }

function useOf(call: Call): Use {
  // In a place it would wait behind the queries at the follower, or be in the way of calls that do not need it.
  if (call === positionCall) return 'beside'
  return call.holdsSession === true ? 'hold' : call.isRead ? 'read' : 'write'
}

export class Leases {
  readonly #pool: Pool
  readonly #defaults: Defaults
  readonly #reads: (FollowerReads & { readonly followers: Followers }) | undefined

  constructor(pool: Pool, defaults: Defaults, reads?: FollowerReads) {
    this.#pool = pool
    this.#defaults = defaults
    this.#reads = reads && { ...reads, followers: new Followers({ ...reads, ask: () => this.#askPosition() }) }
  }

  /** The database may have changed, and the program may know: no later read shows less. */
  onChange(): void {
    this.#reads?.followers.outdate()
  }

  /** For a call of one step. */
  readonly whole: Lend = (call, act, onEnded) => this.#lease(call, act, onEnded, undefined)

  /** A call of several steps is let in once: they are done also while the client closes, which waits for the last. */
  async inSteps<T>(act: (steps: Steps) => Promise<T>): Promise<T> {
    const doubt = new Doubt()
    try {
      const held = this.#pool.admit()
      if (held !== undefined) await held
      this.#pool.enter()
      try {
        return await act({ lend: (call, step, onEnded) => this.#lease(call, step, onEnded, doubt), doubt })
      } finally {
        this.#pool.exit()
      }
    } catch (error) {
      throw doubt.about(error)
    }
  }

  async #lease<T>(
    call: Call,
    act: (session: Session, deadline: Deadline) => Promise<T>,
    onEnded: OnEnded | undefined,
    ofSteps: Doubt | undefined,
  ): Promise<Lease<T>> {
    const isWhole = ofSteps === undefined
    const held = isWhole ? this.#pool.admit() : undefined
    if (held !== undefined) await held
    const timeoutMs = call.timeoutMs ?? this.#defaults.timeoutMs
    const startMs = performance.now()
    const deadline = new Deadline({ timeoutMs, signals: [call.signal, call.givenUp], what: call.what })
    // Not before: a deadline may refuse its options.
    if (isWhole) this.#pool.enter()
    const retryBusy = call.retryBusy ?? this.#defaults.retryBusy
    const use = useOf(call)
    /** The error of the last try that was followed by another one. */
    let previous: DqliteError | undefined
    const doubt = new Doubt()
    try {
      if (this.#reads?.isLedHere() === false && call.mayAskFollower === true) {
        const read = await this.#readAtFollower(call, act, use, deadline)
        if (read !== undefined) {
          onEnded?.(call, startMs, undefined)
          return new HeldSession(read.value, read.session, deadline, call, use, isWhole, this.#pool)
        }
      }
      for (let tries = 0; ; tries++) {
        let session: Session
        try {
          // One that has handed over refuses only when its successor leads. If nobody does, the search has its own pauses.
          const isRedirected = tries === 1 && previous?.code === 'NOT_LEADER'
          if (previous && !isRedirected) await deadline.sleep(backoffMs(tries - 1, retryBackoff))
          session = await this.#pool.acquire(use, deadline)
        } catch (cause) {
          const error = knownNotSent(cause)
          if (!(error instanceof DqliteError)) throw error
          // "busy" says more than "took too long"; "no database opened" says less, and that it is no use to try again.
          const telling = error.code === 'TIMEOUT' && previous?.code !== 'NOT_FOUND' ? previous : undefined
          if (!leaderLost.has(error.code)) throw telling ?? error
          // Whoever led a moment ago did not open the database any more: the next one is looked for.
          previous = error
          continue
        }
        try {
          const value = await act(session, deadline)
          onEnded?.(call, startMs, undefined)
          return new HeldSession(value, session, deadline, call, use, isWhole, this.#pool)
        } catch (cause) {
          const { error, verdict } = judge(cause, session, call, this.#pool)
          this.#pool.release(session, use, deadline)
          if (!(error instanceof DqliteError) || verdict === 'no' || (verdict === 'busy' && !retryBusy)) throw error
          previous = error
          doubt.note(error)
        } finally {
          if (!call.isRead) this.onChange()
        }
      }
    } catch (error) {
      deadline.dispose()
      if (isWhole) this.#pool.exit()
      const shown = doubt.about(error)
      ofSteps?.note(shown)
      onEnded?.(call, startMs, shown)
      throw shown
    }
  }

  /** Undefined: it is for the leader, which also words what is wrong with the query or the cluster. */
  async #readAtFollower<T>(
    call: Call,
    act: (session: Session, deadline: Deadline) => Promise<T>,
    use: Use,
    deadline: Deadline,
  ): Promise<{ value: T; session: Session } | undefined> {
    const { followers, probeTimeoutMs } = this.#reads!
    let address: string | undefined
    let session: Session | undefined
    try {
      const asked = followers.position()
      const position = 'then' in asked ? await deadline.part(probeTimeoutMs, (part) => part.raceShared(asked)) : asked
      address = followers.choose(position)
      if (address === undefined) return undefined
      const acquired = (session = await this.#pool.acquire(use, deadline, address))
      if (!session.hasReached(position)) await deadline.part(probeTimeoutMs, (part) => acquired.reach(position, part))
      const value = await act(session, deadline)
      followers.onAnswered(address)
      return { value, session }
    } catch (cause) {
      const error = session === undefined ? knownNotSent(cause) : judge(cause, session, call, this.#pool).error
      // Without a session BUSY is of this client's own.
      const isToBlame = session === undefined ? (error as Partial<DqliteError>).code !== 'BUSY' : !session.isUsable
      if (session !== undefined) this.#pool.release(session, use, deadline)
      if (!(error instanceof DqliteError)) throw error
      if (deadline.error !== undefined || error.code === 'ABORTED') throw error // also by a client that closes
      if (address !== undefined && isToBlame) followers.onFailed(address)
      return undefined
    }
  }

  /** It is a step of the calls that wait for it, and let in with them. */
  async #askPosition(): Promise<Position> {
    const lease = await this.#lease(positionCall, (session, end) => session.position(end), undefined, new Doubt())
    lease.release()
    return lease.value ?? nobodyFollows
  }
}

interface Judgement {
  readonly error: unknown
  readonly verdict: 'again' | 'busy' | 'no'
}

/** What to make of an error: the one to show, and whether the call may be sent again. */
function judge(cause: unknown, session: Session, call: Call, pool: Pool): Judgement {
  if (!(cause instanceof DqliteError)) {
    session.close() // a mistake in this client: the session's state is not known
    return { error: cause, verdict: 'no' }
  }
  const isHandleLost = cause.code === 'NOT_FOUND' // leadership was lost and regained (client-protocol §9.5)
  const isNotLeader = cause.code === 'NOT_LEADER' || isHandleLost
  if (isNotLeader || cause.code === 'LEADERSHIP_LOST') session.close()
  if (!session.isUsable) pool.dropLike(session)
  const judged = session.hasRefusedWhole(cause) ? { ...call, isSeveral: false } : call
  const error = withOutcome(cause, judged)
  const mayRepeat = call.isRepeatable || (!isPartial(cause, judged) && (cause.retryable || isHandleLost))
  if (cause.code === 'BUSY') return { error, verdict: mayRepeat ? 'busy' : 'no' }
  const isLost = isNotLeader || cause.code === 'LEADERSHIP_LOST' || cause.code === 'CONNECTION_LOST'
  return { error, verdict: isLost && mayRepeat ? 'again' : 'no' }
}

/** A class, where closures would do: there is one for every call. */
class HeldSession<T> implements Lease<T> {
  readonly drainMs = drainMs

  constructor(
    readonly value: T,
    readonly session: Session,
    readonly deadline: Deadline,
    readonly call: Call,
    readonly use: Use,
    readonly isWhole: boolean,
    readonly pool: Pool,
  ) {}

  judge(error: unknown): unknown {
    return judge(error, this.session, this.call, this.pool).error
  }

  rest(progress: Progress): void {
    this.pool.rest(this.session, progress)
  }

  wake(): void {
    this.pool.wake(this.session)
  }

  release(): void {
    this.deadline.dispose()
    this.pool.release(this.session, this.use)
    if (this.isWhole) this.pool.exit()
  }
}

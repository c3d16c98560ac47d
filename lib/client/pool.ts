/**
 * Sessions with the leader, and with one follower: opened when there is a place and none is idle, kept for the next call. A session that
 * failed is not taken back, and all idle ones with a server go when that server turns out not to lead. Does not know
 * who gets a place first, what is done with a session, nor whether to do it again.
 */
import assert from 'node:assert/strict'
import { DqliteError } from '../errors.js'
import type { Progress } from './call-executor.js'
import { AbortReason, type Deadline } from './deadline.js'
import type { Discovery } from './discovery.js'
import { Places, type Use } from './places.js'
import type { Session } from './session.js'
import { Silence } from './silence.js'

/** A stream whose reader asks for no row in this time has no reader any more. */
const forgottenMs = 1000

/** Another server leads now, or will soon. */
export const leaderLost: ReadonlySet<string> = new Set(['NOT_LEADER', 'LEADERSHIP_LOST', 'CONNECTION_LOST'])

export interface PoolOptions {
  readonly discovery: Discovery
  /** Makes a fresh session ready: opens the database on it. */
  readonly prepare: (session: Session, deadline: Deadline) => Promise<void>
  readonly sessionsMax: number
  readonly waitersMax: number
  /** After it a server that owes an answer is suspected of being gone. */
  readonly silenceMs: number
  /** A session with settings or temporary tables is used again, not closed: nobody else would be surprised. */
  readonly keepsSettings: boolean
  /** See `InternalOptions`. */
  readonly onSession?: ((session: Session) => void) | undefined
}

export class Pool {
  readonly #options: PoolOptions
  readonly #idle: Session[] = []
  readonly #idleAtFollower: Session[] = []
  readonly #opening = new Set<Session>()
  readonly #busy = new Set<Session>()
  /** Busy ones that wait for the program, not it for them, and how far it is. */
  readonly #resting = new Map<Session, Progress>()
  readonly #places: Places
  readonly #silence: Silence
  /** Of followers: the search for the leader is ended by who owns `discovery`. */
  readonly #dialling = new AbortController()
  /** How often a follower has turned out not to be there. */
  #followerLosses = 0
  #calls = 0
  #isClosed = false
  #isDestroyed = false
  #held: { readonly until: Promise<void>; readonly refuse: (error: DqliteError) => void } | undefined
  #draining: Promise<void> | undefined
  #onDrained: (() => void) | undefined

  constructor(options: PoolOptions) {
    this.#options = options
    this.#places = new Places(options)
    this.#silence = new Silence({
      sessions: () => this.#inUse(),
      silenceMs: options.silenceMs,
      onSilence: async (address) => void (await Promise.all([this.#ifReplaced(address), this.#ifGone(address)])),
    })
  }

  /** Whether a call is let in. Throws CLOSED; a promise: it waits, see `hold`. */
  admit(): Promise<void> | undefined {
    if (this.#isClosed) throw closed()
    return this.#held?.until
  }

  /** A call begins, which may need several sessions, one after the other; `exit` ends it. */
  enter(): void {
    this.#calls++
  }

  exit(): void {
    this.#calls--
    this.#settleClose()
  }

  /** With the leader, or with this follower. Every acquired session is released, whatever happened to it. */
  async acquire(use: Use, deadline: Deadline, follower?: string): Promise<Session> {
    deadline.check()
    if (this.#isDestroyed) throw closed()
    const followerLosses = this.#followerLosses
    if (!this.#places.take(use)) await this.#places.wait(use, deadline)
    try {
      // Or all who stand in line would wait for its silence, one after the other.
      if (follower !== undefined && followerLosses !== this.#followerLosses)
        throw new DqliteError('BUSY', 'a follower was lost while this call waited for a session')
      const { discovery } = this.#options
      // Somebody may have learned meanwhile that this is not the leader; the first request will say so.
      const session =
        follower === undefined
          ? (takeIdle(this.#idle, discovery.own()) ?? (await this.#open(deadline)))
          : (takeIdle(this.#idleAtFollower, follower) ?? (await this.#openAtFollower(deadline, follower)))
      try {
        if (this.#isDestroyed) throw closed()
        this.#options.onSession?.(session)
      } catch (error) {
        session.close()
        throw error
      }
      this.#busy.add(session)
      this.#silence.watch()
      if (follower === undefined && discovery.needsMembers) await this.#askMembers(session, deadline)
      return session
    } catch (error) {
      this.#places.leave(use)
      throw error
    }
  }

  /** `failed`: of the call, if that has failed. */
  release(session: Session, use: Use, failed?: Deadline): void {
    assert(this.#busy.delete(session))
    const isAsNew = this.#options.keepsSettings || !session.hasSettings
    if (session.isUsable && isAsNew && !this.#isDestroyed) this.#keep(session)
    else session.close()
    this.#places.leave(use, failed)
  }

  /** Until `wake` nothing is expected on it. If the program gets no further either, closing does not wait for it. */
  rest(session: Session, progress: Progress): void {
    this.#resting.set(session, progress)
  }

  wake(session: Session): void {
    this.#resting.delete(session)
  }

  /** This server does not lead (any more): sessions with it are of no use. */
  dropServer(address: string): void {
    this.#options.discovery.forget(address)
    for (const session of this.#idle.filter((idle) => idle.address === address)) session.close()
  }

  /** This session has failed: so would the others with its server. */
  dropLike({ address, isAtFollower }: Session): void {
    if (!isAtFollower) return this.dropServer(address)
    for (const session of this.#idleAtFollower.filter((idle) => idle.address === address)) session.close()
  }

  #inUse(): Session[] {
    return [...this.#opening, ...this.#busy]
  }

  #inUseAt(address: string, isAtFollower: boolean): Session[] {
    return this.#inUse().filter((session) => session.address === address && session.isAtFollower === isAtFollower)
  }

  /** Whoever leads now, the answers that `address` owes can no longer tell what has happened. */
  async #ifReplaced(address: string): Promise<void> {
    if (this.#inUseAt(address, false).length === 0) return
    const successor = await this.#options.discovery.successorOf(address)
    if (successor === undefined) return
    this.dropServer(address)
    const reason = `${address} does not answer any more, and ${successor} leads now`
    for (const session of this.#inUseAt(address, false)) session.close(new DqliteError('CONNECTION_LOST', reason))
  }

  /** A follower is replaced by nobody: it only has to be there. */
  async #ifGone(address: string): Promise<void> {
    if (this.#inUseAt(address, true).length === 0 || (await this.#options.discovery.isThere(address))) return
    this.#followerLosses++
    const reason = `${address} does not answer any more`
    for (const session of this.#inUseAt(address, true)) session.close(new DqliteError('CONNECTION_LOST', reason))
  }

  /** For every session there is: a statement is forgotten. */
  forEach(act: (session: Session) => void): void {
    for (const session of [...this.#idle, ...this.#idleAtFollower, ...this.#busy]) act(session)
  }

  /** Further calls wait until `close` refuses them, or the process ends. Resolves when the others have ended. */
  hold(): Promise<void> {
    if (this.#held === undefined) {
      const { promise: until, reject: refuse } = Promise.withResolvers<void>()
      until.catch(() => undefined) // perhaps nobody waits
      this.#held = { until, refuse }
    }
    return this.#drained()
  }

  /** Calls that run have no answer any more, until `destroy`. */
  mute(): void {
    for (const session of this.#busy) session.mute()
  }

  /** No further call is let in. Resolves when all calls have ended, are forgotten streams, or were destroyed. */
  close(): Promise<void> {
    this.#isClosed = true
    this.#held?.refuse(closed())
    return this.#drained()
  }

  /** One for `hold` and `close`, which come in either order. */
  #drained(): Promise<void> {
    const draining = (this.#draining ??= new Promise((resolve) => {
      let before = new Map<Progress, number>()
      const watch = setInterval(() => {
        const now = new Map([...this.#resting.values()].map((progress) => [progress, progress.given]))
        const forgotten = [...now].filter(([progress, given]) => before.get(progress) === given).length
        before = now
        this.#settleClose(forgotten)
      }, forgottenMs)
      this.#onDrained = () => {
        clearInterval(watch)
        this.#draining = undefined
        resolve()
      }
    }))
    this.#settleClose()
    return draining
  }

  /** Ends those in use, too, and refuses who still waits. */
  destroy(reason: DqliteError): void {
    this.#isDestroyed = true
    this.#onDrained?.()
    this.#places.refuseWaiters(closed())
    this.#dialling.abort(new AbortReason('CLOSED', 'the client is closed'))
    for (const session of [...this.#idle, ...this.#idleAtFollower]) session.close()
    for (const session of this.#opening) session.close(closed())
    for (const session of [...this.#busy]) session.close(reason)
    for (const { letGo } of this.#resting.values()) letGo(reason)
    this.#silence.stop()
  }

  #settleClose(forgotten = 0): void {
    if (this.#calls === forgotten) this.#onDrained?.()
  }

  async #openAtFollower(deadline: Deadline, follower: string): Promise<Session> {
    try {
      return await deadline.part(this.#options.silenceMs, (part) => this.#open(part, follower), this.#dialling.signal)
    } catch (error) {
      if (deadline.error === undefined) this.#followerLosses++
      throw error
    }
  }

  async #open(deadline: Deadline, follower?: string): Promise<Session> {
    const { discovery } = this.#options
    const session = await (follower === undefined
      ? discovery.connect(deadline)
      : discovery.connectTo(follower, deadline))
    session.isAtFollower = follower !== undefined
    this.#opening.add(session)
    this.#silence.watch()
    try {
      if (this.#isDestroyed) throw closed()
      await this.#options.prepare(session, deadline)
      return session
    } catch (error) {
      session.close()
      if (error instanceof DqliteError && leaderLost.has(error.code)) this.dropLike(session)
      throw error
    } finally {
      this.#opening.delete(session)
    }
  }

  /** It is busy meanwhile, so that a server which is gone without a word is noticed. */
  async #askMembers(session: Session, deadline: Deadline): Promise<void> {
    try {
      await this.#options.discovery.askMembers(session, deadline)
    } catch (error) {
      this.#busy.delete(session)
      this.dropLike(session)
      throw error
    }
  }

  #keep(session: Session): void {
    const idle = session.isAtFollower ? this.#idleAtFollower : this.#idle
    idle.push(session)
    session.onClosed = () => {
      const at = idle.indexOf(session)
      if (at >= 0) idle.splice(at, 1)
    }
  }
}

/** With this server, if it is known with which; others are closed on the way. */
function takeIdle(idle: Session[], address: string | undefined): Session | undefined {
  for (;;) {
    const session = idle.pop() // the last one used: it has the statements
    if (session) session.onClosed = () => undefined
    if (session === undefined || address === undefined || session.address === address) return session
    session.close()
  }
}

const closed = (): DqliteError => new DqliteError('CLOSED', 'the client is closed')

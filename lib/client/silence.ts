/**
 * Notices that a server which owes answers is gone without a word: when a machine loses its power or its network, no
 * packet says so, and a connection would wait for as long as its caller does. Does not know who else leads, nor what
 * becomes of the calls.
 */
import type { Session } from './session.js'

export interface SilenceOptions {
  /** Those in use. */
  readonly sessions: () => readonly Session[]
  /** An answer is overdue when nothing has come for this long, and up to twice as long. */
  readonly silenceMs: number
  /** Called with the address of a server that owes an answer, again and again while it does. */
  readonly onSilence: (address: string) => Promise<void>
}

export class Silence {
  readonly #options: SilenceOptions
  #timer: NodeJS.Timeout | undefined
  #isStopped = false
  /** What each session that waited had received at the last look. */
  #waiting = new Map<Session, number>()

  constructor(options: SilenceOptions) {
    this.#options = options
  }

  /** A session is in use: it is watched until none is any more. */
  watch(): void {
    if (!this.#isStopped) this.#timer ??= setTimeout(this.#look, this.#options.silenceMs).unref()
  }

  /** A stream that nobody reads never gives its session back, and the timer would keep the whole client. */
  stop(): void {
    this.#isStopped = true
    clearTimeout(this.#timer)
  }

  readonly #look = (): void => {
    const { sessions, onSilence } = this.#options
    const before = this.#waiting
    this.#waiting = new Map()
    const silent = new Set<string>()
    for (const session of sessions()) {
      const { exchanges } = session
      if (exchanges === undefined) continue
      this.#waiting.set(session, exchanges)
      if (before.get(session) === exchanges) silent.add(session.address)
    }
    void Promise.all([...silent].map(onSilence)).then(() => {
      this.#timer = undefined
      if (sessions().length > 0) this.watch()
    })
  }
}

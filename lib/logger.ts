/**
 * Lines for people who run a node: to a logger with pino's methods, and to standard error as LIBDQLITE_TRACE asks for. Knows
 * levels and what becomes of a logger that fails. Does not know what is said.
 */
import { types } from 'node:util'
import { DqliteError, messageOf } from './errors.js'

/** As pino's; `console` will do. Fields first, then the sentence. */
export interface Logger {
  debug(fields: object, text: string): void
  info(fields: object, text: string): void
  warn(fields: object, text: string): void
  error(fields: object, text: string): void
  /** Instead of `error` for the end of a node. */
  fatal?(fields: object, text: string): void
  /** Whether `debug` is of any use; without it, it is not called. */
  isLevelEnabled?(level: 'debug'): boolean
}

/** In the order of LIBDQLITE_TRACE: 1 is everything, 5 the least. */
const levels = ['debug', 'info', 'warn', 'error', 'fatal'] as const
export type Level = (typeof levels)[number]

const required = ['debug', 'info', 'warn', 'error'] as const

/** Throws BAD_OPTION for what cannot log. */
export function checkLogger(logger: Partial<Logger> | null | undefined): void {
  if (logger === undefined) return
  const missing = required.filter((level) => typeof logger?.[level] !== 'function')
  if (missing.length > 0)
    throw new DqliteError('BAD_OPTION', `option logger has no method ${missing.join(', ')}; it must be like pino's`)
}

/** What a database or a member says must not steer the terminal. Tabs and line ends stay. */
export const printable = (text: string): string =>
  text.replaceAll(
    /[\u0000-\u0008\u000b-\u001f\u007f-\u009f]/g,
    (c) => `\\x${c.charCodeAt(0).toString(16).padStart(2, '0')}`,
  )

/** The same for JSON, which escapes only the first 32 by itself. */
export const printableJson = (json: string): string =>
  json.replaceAll(/[\u007f-\u009f]/g, (c) => `\\u00${c.charCodeAt(0).toString(16)}`)

/** Nor may it begin a line of its own. Each run of spaces is matched once: it may be as long as its sender likes. */
export const asLine = (text: string): string =>
  printable(text.replaceAll(/\s+/g, (spaces) => (spaces.includes('\n') ? ' ' : spaces)))

/** 0 or nothing: silence. Any other value than 1 to 5 means everything, as it did before there were levels. */
function tracedFrom(value: string | undefined): number {
  if (value === undefined || value === '' || value === '0') return levels.length
  return /^[1-5]$/.test(value) ? Number(value) - 1 : 0
}

const ignore = (): void => undefined

export class Log {
  readonly #fields: object
  readonly #logger: Logger | undefined
  readonly #tracedFrom: number
  readonly #hasDebug: boolean
  #hasFailed = false

  /** `fields` are in every line. `trace`: what LIBDQLITE_TRACE says, where it is asked. */
  constructor(fields: object, logger: Logger | undefined, trace?: string) {
    this.#fields = fields
    this.#logger = logger
    this.#tracedFrom = tracedFrom(trace)
    this.#hasDebug = this.#guarded(() => logger?.isLevelEnabled?.('debug') === true) ?? false
  }

  /** Is a line of level `debug` worth making? */
  get hasDebug(): boolean {
    return this.#hasDebug || this.#tracedFrom === 0
  }

  write(level: Level, fields: object, text: string): void {
    if (levels.indexOf(level) >= this.#tracedFrom) this.#trace(level, fields, text)
    const logger = this.#logger
    if (logger === undefined || (level === 'debug' && !this.#hasDebug)) return
    const all = { ...this.#fields, ...fields }
    const line = asLine(text)
    const method = level === 'fatal' && logger.fatal === undefined ? 'error' : level
    const written = this.#guarded<unknown>(() => logger[method]!(all, line))
    // A rejection that nobody handles ends the process.
    if (types.isPromise(written)) written.catch((error: unknown) => this.#onFailure(error))
  }

  /** The first words are those of C dqlite's traces: who has filtered them goes on. */
  #trace(level: Level, fields: object, text: string): void {
    const details = JSON.stringify({ ...this.#fields, ...fields }, (_, value: unknown) =>
      value instanceof Error ? value.message : value,
    )
    // When nobody reads them any more, traces are lost and the process is not.
    if (!process.stderr.listeners('error').includes(ignore)) process.stderr.on('error', ignore)
    process.stderr.write(
      `LIBDQLITE ${Date.now()}000000 ${level.toUpperCase()} ${asLine(text)} ${printableJson(details)}\n`,
    )
  }

  /** A logger that throws is not the business of who had something to say; the process is told once. */
  #guarded<T>(act: () => T): T | undefined {
    try {
      return act()
    } catch (error) {
      this.#onFailure(error)
      return undefined
    }
  }

  #onFailure(error: unknown): void {
    if (!this.#hasFailed)
      process.emitWarning(`the logger of dqlite throws, and lines are lost: ${messageOf(error)}`, 'DqliteWarning')
    this.#hasFailed = true
  }
}

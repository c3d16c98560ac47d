/**
 * What the shell does with one statement or command: SQL on the leader, a transaction that spans statements, rows in the
 * chosen form. Knows the client and where output goes. Does not know whether a person or a script is at the other end.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Calls } from '../client/calls.js'
import type { Client } from '../client/client.js'
import { untilAny } from '../client/deadline.js'
import {
  countsChanges,
  firstWord,
  transactionWordIn,
  withoutComments,
  writesAsQuery,
  yieldsRows,
} from '../client/sql-text.js'
import type { Transaction, TransactionMode } from '../client/transaction.js'
import { isRefusedAsQuery } from '../client/refusals.js'
import { DqliteError } from '../errors.js'
import { rendered, type Mode } from './render.js'
import type { ScriptItem } from './script.js'
import { runCommand } from './shell-commands.js'
import type { ShellMemory } from './shell-memory.js'

export interface ShellOptions {
  readonly client: Client
  /** It hears of that client's connections. */
  readonly memory: ShellMemory
  readonly database: string
  readonly mode: Mode
  /** `.cluster` and `.describe` as JSON. */
  readonly isJson: boolean
  readonly write: (text: string) => void
  /** Resolves when the reader has taken what was written; undefined: it keeps up. */
  readonly drained: () => Promise<unknown> | undefined
  /** Of the terminal that shows the output, if one does. */
  readonly columns: () => number | undefined
}

/** A terminal is written to at once, however slow it is: its keys are heard between two turns of the event loop. */
const turnMs = 20

const control = /^(?:begin(?:\s+(?:deferred|immediate|exclusive))?|commit|end|rollback)(?:\s+transaction(?:\s+\S+)?)?$/i

export class ShellSession {
  readonly client: Client
  readonly memory: ShellMemory
  readonly database: string
  readonly write: ShellOptions['write']
  readonly #drained: ShellOptions['drained']
  readonly #columns: ShellOptions['columns']
  mode: Mode
  isJson: boolean
  /** Somebody reads along: say how many rows a statement has changed. */
  isChatty = false
  /** A command wants the shell to end. */
  isOver = false
  #open: OpenTransaction | undefined
  #stoppedAt = ''

  constructor({ client, memory, database, mode, isJson, write, drained, columns }: ShellOptions) {
    this.client = client
    this.memory = memory
    this.database = database
    this.mode = mode
    this.isJson = isJson
    this.write = write
    this.#drained = drained
    this.#columns = columns
  }

  get inTransaction(): boolean {
    return this.#open !== undefined
  }

  /** Where statements go: the open transaction, or the leader. */
  get target(): Client | Transaction {
    return this.#open?.tx ?? this.client
  }

  /** To stand behind the words of a failure. Empty unless that has ended a script. */
  get stoppedAt(): string {
    return this.#stoppedAt
  }

  /** Ends at the first failure: what follows may rest on it. */
  async runAll(items: Iterable<ScriptItem>, source: string | undefined, signal?: AbortSignal): Promise<void> {
    let line = 0
    let numberInLine = 0
    for (const item of items) {
      numberInLine = item.line === line ? numberInLine + 1 : 1
      line = item.line
      try {
        await this.run(item, signal)
      } catch (error) {
        const which = numberInLine > 1 ? `statement ${numberInLine} in ` : ''
        // A file that this script reads has said it more exactly.
        if (source !== undefined) this.#stoppedAt ||= ` (at ${which}line ${line} of ${source})`
        throw error
      }
      if (this.isOver) return
    }
  }

  async run({ kind, text }: ScriptItem, signal?: AbortSignal): Promise<void> {
    this.#stoppedAt = ''
    try {
      if (kind === 'command') await runCommand(this, text, signal)
      else await this.memory.during(text, this.target, () => this.#sql(text, signal))
    } catch (error) {
      // With its connection a transaction is gone, and with some failures.
      if (this.#open !== undefined && !(await this.#open.isAlive())) await this.#end('rollback')
      throw withRemedy(error)
    }
  }

  /** Writes what comes, no faster than it is read, and hears Ctrl-C meanwhile. */
  async show(parts: AsyncIterable<string>): Promise<void> {
    let turnAtMs = performance.now()
    let isWithinLine = false
    try {
      for await (const part of parts) {
        this.write(part)
        if (part !== '') isWithinLine = !part.endsWith('\n')
        await this.#drained()
        if (performance.now() - turnAtMs < turnMs) continue
        await nextTurn()
        turnAtMs = performance.now()
      }
    } finally {
      if (isWithinLine) this.write('\n')
    }
  }

  /** Rolls an open transaction back. */
  async close(): Promise<void> {
    const open = this.#open
    this.#open = undefined
    await open?.rollback()
    await this.client.close({ timeoutMs: closeMs })
  }

  async #sql(sql: string, signal: AbortSignal | undefined): Promise<void> {
    const word = firstWord(sql)
    if (transactionWordIn(sql) === word) return this.#control(word, withoutComments(sql).trim(), signal)
    if (word === 'savepoint' && this.#open === undefined)
      throw new DqliteError('SQLITE_ERROR', 'a savepoint needs an open transaction: begin it with BEGIN')
    if (yieldsRows(sql)) {
      const dates = this.mode === 'tabular' ? 'date' : 'raw'
      const show = (target: Calls): Promise<void> => {
        const rows = target.stream(sql, [], { rowMode: 'array', integers: 'bigint', dates, signal })
        return this.show(rendered(this.mode, rows, this.#columns()))
      }
      try {
        // A stream that writes: C dqlite 1.11 replicates it only with a COMMIT, so the client refuses it outside of a transaction.
        if (this.#open === undefined && writesAsQuery(sql)) await this.client.transaction(show, { runsMax: 1, signal })
        else await show(this.target)
        return
      } catch (error) {
        if (!isRefusedAsQuery(error)) throw error
      }
    }
    const { changes } = await this.target.exec(sql, [], { signal, retryBusy: true })
    if (this.isChatty && countsChanges(sql)) this.write(`${changes} ${changes === 1 ? 'row' : 'rows'} changed\n`)
  }

  /** SQLite never sees the text: a statement behind a forgotten semicolon would be lost with it. */
  async #control(word: string, text: string, signal: AbortSignal | undefined): Promise<void> {
    if (!control.test(text))
      throw new DqliteError('SQLITE_ERROR', `syntax error behind ${word.toUpperCase()}: is a semicolon missing?`)
    if (word === 'begin') await this.#begin(text, signal)
    else await this.#end(word === 'rollback' ? 'rollback' : 'commit')
  }

  async #begin(sql: string, signal: AbortSignal | undefined): Promise<void> {
    if (this.#open !== undefined) throw new DqliteError('SQLITE_ERROR', 'a transaction is open already')
    const mode = /\b(immediate|exclusive)\b/i.exec(sql)?.[1]?.toLowerCase() as TransactionMode | undefined
    // The signal ends the wait for the lock, not the transaction, which outlives this statement.
    this.#open = await untilAny([signal], (waiting) => OpenTransaction.begin(this.client, mode ?? 'deferred', waiting))
  }

  async #end(how: 'commit' | 'rollback'): Promise<void> {
    const open = this.#open
    if (open === undefined) throw new DqliteError('SQLITE_ERROR', 'no transaction is open')
    this.#open = undefined
    await open[how]()
  }
}

/** Who types has no option `timeoutMs`, but a flag. */
function withRemedy(error: unknown): unknown {
  if (!(error instanceof DqliteError) || error.code !== 'TIMEOUT') return error
  const retry = error.outcome === 'unknown' ? 'unknown' : error.retryable ? 'safe' : 'no'
  return new DqliteError('TIMEOUT', `${error.message}; --timeout gives it longer`, { cause: error.cause, retry })
}

/** For what is still under way when the shell ends. */
const closeMs = 1000

/** Turns the client's transaction, a function, into one that is ended from outside. */
class OpenTransaction {
  readonly tx: Transaction
  readonly #release: () => void
  readonly #abandon: (reason: Error) => void
  readonly #ended: () => Promise<void>

  private constructor(
    tx: Transaction,
    release: () => void,
    abandon: (reason: Error) => void,
    ended: () => Promise<void>,
  ) {
    this.tx = tx
    this.#release = release
    this.#abandon = abandon
    this.#ended = ended
  }

  static begin(client: Client, mode: TransactionMode, signal: AbortSignal): Promise<OpenTransaction> {
    return new Promise((resolve, reject) => {
      const ended: Promise<void> = client.transaction(
        (tx) =>
          new Promise<void>((release, abandon) => {
            resolve(new OpenTransaction(tx, release, abandon, () => ended))
          }),
        { mode, runsMax: 1, signal },
      )
      ended.catch(reject) // it did not begin; later errors are those of commit and rollback
    })
  }

  /** Asks the session, which knows, or the server. */
  isAlive(): Promise<boolean> {
    return this.tx.query('SELECT 1').then(
      () => true,
      () => false,
    )
  }

  async commit(): Promise<void> {
    this.#release()
    await this.#ended()
  }

  async rollback(): Promise<void> {
    const reason = new Error('rolled back')
    this.#abandon(reason)
    await this.#ended().catch((error: unknown) => {
      if (error !== reason) throw error
    })
  }
}

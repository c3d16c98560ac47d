/**
 * What the shell's statements have left on its connection. The client replaces that without a word, as after a handover; a script
 * that went on would then empty the table that a temporary one hid, or store 0 for `last_insert_rowid()`. Knows texts; does not
 * know why a connection has ended.
 */
import type { Calls } from '../client/calls.js'
import { switches } from '../client/session-state.js'
import { createsTemporary, firstWord, lookBacksOf, pragmaOf, writesRows } from '../client/sql-text.js'
import { DqliteError } from '../errors.js'

export class ShellMemory {
  /** In words. */
  readonly #settings = new Set<string>()
  #connection: object | undefined
  #hasWrittenHere = false
  #hasWrittenElsewhere = false
  #running: string | undefined

  /** Throws CLOSED if the running statement must not go there. Commands that only ask may have any connection. */
  readonly onConnection = (connection: object): void => {
    if (this.#running === undefined || connection === this.#connection) return
    this.#connection = connection
    this.#hasWrittenElsewhere ||= this.#hasWrittenHere
    this.#hasWrittenHere = false
    const lost = [...this.#settings]
    this.#settings.clear()
    if (lost.length > 0) throw lacking(lost.join(' and '))
    const [name] = this.#doubtfulIn(this.#running)
    if (name !== undefined) throw lacking(`the value of ${name}()`)
  }

  /** `act` runs this one statement at `target`. */
  async during<T>(sql: string, target: Calls, act: () => Promise<T>): Promise<T> {
    this.#running = sql
    try {
      for (const name of this.#doubtfulIn(sql))
        if (!(await this.#knows(name, target))) throw lacking(`the value of ${name}()`)
      const result = await act()
      this.#note(sql)
      return result
    } finally {
      this.#running = undefined
    }
  }

  /** The functions by which it may be asking for a write of an earlier connection. */
  #doubtfulIn(sql: string): string[] {
    return this.#hasWrittenElsewhere ? lookBacksOf(sql) : []
  }

  async #knows(name: string, target: Calls): Promise<boolean> {
    // No text says whether it has made a rowid.
    return name === 'changes'
      ? this.#hasWrittenHere
      : (await target.query('SELECT 1 WHERE last_insert_rowid()')).length > 0
  }

  #note(sql: string): void {
    if (createsTemporary(sql) || firstWord(sql) === 'attach') this.#settings.add('what was temporary')
    const pragma = pragmaOf(sql)
    if (pragma?.says === 'on' && switches.has(pragma.name)) this.#settings.add(`PRAGMA ${pragma.name}`)
    if (pragma?.says === 'off') this.#settings.delete(`PRAGMA ${pragma.name}`)
    this.#hasWrittenHere ||= writesRows(sql)
  }
}

const lacking = (what: string): DqliteError =>
  new DqliteError(
    'CLOSED',
    `the statement was not run: the connection is a new one, as after a change of the leader, and lacks ${what}`,
  )

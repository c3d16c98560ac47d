/**
 * What the shell's statements have left on its connection. The client replaces that without a word, as after a handover; a script
 * that went on would then empty the table that a temporary one hid, or store 0 for `last_insert_rowid()`. Knows texts; does not
 * know why a connection has ended.
 */
import { switches } from '../client/session-state.js'
import { createsTemporary, lookBackOf, onlyInserts, pragmaOf, writesRows } from '../client/sql-text.js'
import { DqliteError } from '../errors.js'

export class ShellMemory {
  /** In words. */
  readonly #settings = new Set<string>()
  /** By the function that tells of it: whether the last write was on this connection. */
  readonly #hasLastWrite = new Map<string, boolean>()
  #running: string | undefined
  #connection: object | undefined

  /** Throws if the running statement must not go there. Commands that only ask may have any connection. */
  readonly onConnection = (connection: object): void => {
    if (this.#running === undefined || connection === this.#connection) return
    this.#connection = connection
    for (const name of this.#hasLastWrite.keys()) this.#hasLastWrite.set(name, false)
    const lost = [...this.#settings]
    this.#settings.clear()
    if (lost.length > 0) throw lacking(lost.join(' and '))
    this.#checkLookBack(this.#running)
  }

  /** `act` runs one statement. */
  async during<T>(sql: string, act: () => Promise<T>): Promise<T> {
    this.#checkLookBack(sql)
    this.#running = sql
    const result = await act().finally(() => (this.#running = undefined))
    this.#note(sql)
    return result
  }

  #checkLookBack(sql: string): void {
    if (![...this.#hasLastWrite.values()].includes(false)) return
    const name = lookBackOf(sql)
    if (name !== undefined && this.#hasLastWrite.get(name) === false) throw lacking(`the value of ${name}()`)
  }

  #note(sql: string): void {
    if (createsTemporary(sql)) this.#settings.add('what was temporary')
    const pragma = pragmaOf(sql)
    if (pragma?.says === 'on' && switches.has(pragma.name)) this.#settings.add(`PRAGMA ${pragma.name}`)
    if (pragma?.says === 'off') this.#settings.delete(`PRAGMA ${pragma.name}`)
    if (!writesRows(sql)) return
    this.#hasLastWrite.set('changes', true)
    // An upsert may leave it as it was: lost, too.
    if (onlyInserts(sql) || !this.#hasLastWrite.has('last_insert_rowid'))
      this.#hasLastWrite.set('last_insert_rowid', true)
  }
}

const lacking = (what: string): DqliteError =>
  new DqliteError(
    'SQLITE_ERROR',
    `the statement was not run: the connection is a new one, as after a change of the leader, and lacks ${what}`,
  )

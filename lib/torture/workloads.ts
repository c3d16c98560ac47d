/**
 * What clients do to the cluster while things are done to it: the workloads of jepsen.dqlite, and what each must have
 * seen. Each keeps its history and judges it. Does not know which members are alive.
 */
import type { Client } from '../client/client.js'
import { DqliteError } from '../errors.js'
import type { Chance } from './chance.js'
import { checkBank, checkSet, checkUniqueIds, type BankCall, type NewId, type SetCall } from './invariants.js'
import { checkRegisters, type RegisterCall } from './linearizability.js'
import { findAnomalies, type Access, type Anomaly, type Operation, type Span } from './list-append.js'

export interface Worker {
  readonly name: string
  readonly client: Client
  readonly chance: Chance
}

export interface TortureWorkload {
  readonly calls: readonly Span[]
  /** By code: what failed calls failed with. */
  readonly errors: ReadonlyMap<string, number>
  /** Of each worker's client. One, unless it says so: a session that a fault has cost then shows. */
  readonly sessionsMax?: number
  /** Before anything fails. */
  setUp(client: Client): Promise<void>
  /** One call of one worker. Operating errors are part of the history; others are thrown. */
  step(worker: Worker): Promise<void>
  /** After everything has recovered: the last looks, through this client, and the verdict. */
  judge(worker: Worker): Promise<Anomaly[]>
}

/** The statements are right, the tables exist, and no bit turns on the way to a client: any other error is a defect. */
const explainedByFaults: ReadonlySet<DqliteError['code']> = new Set([
  'BUSY',
  'BUSY_SNAPSHOT',
  'INCOMPLETE',
  'DATABASE_FULL',
  'NOT_LEADER',
  'LEADERSHIP_LOST',
  'NO_LEADER',
  'NO_CONNECTION',
  'CONNECTION_LOST',
  'TIMEOUT',
  'ABORTED',
] as const)

export const isInexplicable = ({ code }: DqliteError): boolean => !explainedByFaults.has(code)

/** After a phase whose faults have let no write through. If none of these writes either, that is an anomaly. */
const lateStepsMax = 40

/** Moments of all histories: every beginning and every end is one. */
let moment = 0

export abstract class Recording<Call extends Span> {
  readonly calls: Call[] = []
  readonly errors = new Map<string, number>()
  readonly #inexplicable: Anomaly[] = []
  #hasWritten = false

  /** `isRead`: whatever became of it, nothing has happened. */
  protected async record(call: Call, isRead: boolean, act: () => Promise<void>): Promise<void> {
    this.calls.push(call)
    try {
      await act()
      call.outcome = 'done'
      this.#hasWritten ||= !isRead
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      call.outcome = isRead ? 'none' : error.outcome
      this.errors.set(error.code, (this.errors.get(error.code) ?? 0) + 1)
      if (isInexplicable(error))
        this.#inexplicable.push({
          name: 'unexpected-error',
          text: `${call.client} got ${error.code}: ${error.message}`,
        })
    } finally {
      call.ended = ++moment
    }
  }

  protected span(worker: Worker): Span {
    return { client: worker.name, began: ++moment, ended: undefined, outcome: 'running' }
  }

  async judge(worker: Worker): Promise<Anomaly[]> {
    for (let steps = 0; !this.#hasWritten && steps < lateStepsMax; steps++) await this.step(worker)
    const before = this.calls.length
    const found = [...this.#inexplicable, ...(await this.judgeHistory(worker))]
    const refused = this.calls.slice(before).filter(({ outcome }) => outcome !== 'done').length
    if (refused > 0) found.push({ name: 'unavailable', text: `${refused} reads failed although nothing else does` })
    if (!this.#hasWritten) found.push({ name: 'unavailable', text: 'not one write succeeded' })
    return found
  }

  abstract step(worker: Worker): Promise<void>
  protected abstract judgeHistory(worker: Worker): Promise<Anomaly[]>
}

// ------------------------------------------------------------------------------------------------ append

/** Lists in use at once; one that is long enough is left for a new one. */
const listsAtOnce = 4
const listAppendsMax = 40

class AppendWorkload extends Recording<Operation> implements TortureWorkload {
  readonly #appends = new Map<number, number>()
  #nextValue = 1
  #firstList = 1

  async setUp(client: Client): Promise<void> {
    await client.exec('CREATE TABLE list (key INTEGER PRIMARY KEY, elements TEXT NOT NULL)')
  }

  /** One to four appends and reads, in one transaction; what only reads may be a deferred one. */
  async step(worker: Worker): Promise<void> {
    const { chance } = worker
    const plan = Array.from({ length: chance.between(1, 4) }, () => ({
      key: this.#key(chance),
      isRead: chance.happens(0.5),
    }))
    await this.#run(
      worker,
      plan.map(({ key, isRead }): Access => {
        if (isRead) return { type: 'read', key, values: [] }
        this.#appends.set(key, (this.#appends.get(key) ?? 0) + 1)
        return { type: 'append', key, value: this.#nextValue++ }
      }),
    )
  }

  async #run(worker: Worker, plan: readonly Access[]): Promise<void> {
    const { client, chance } = worker
    const isRead = plan.every(({ type }) => type === 'read')
    const earlierRuns: Access[][] = []
    const call: Operation = { ...this.span(worker), accesses: [], earlierRuns }
    const mode = isRead || chance.happens(0.2) ? 'deferred' : 'immediate'
    await this.record(call, isRead, () =>
      client.transaction(
        async (tx) => {
          if (call.accesses.length > 0) earlierRuns.push(call.accesses.splice(0))
          for (const access of plan) {
            if (access.type === 'append') {
              call.accesses.push(access)
              const { key, value } = access
              await tx.exec(
                "INSERT INTO list VALUES (?, ?) ON CONFLICT DO UPDATE SET elements = elements || ' ' || excluded.elements",
                [key, String(value)],
              )
              continue
            }
            const [row] = await tx.query('SELECT elements FROM list WHERE key = ?', [access.key], { rowMode: 'array' })
            call.accesses.push({ ...access, values: row === undefined ? [] : String(row[0]).split(' ').map(Number) })
          }
        },
        { mode },
      ),
    )
  }

  #key(chance: Chance): number {
    while ((this.#appends.get(this.#firstList) ?? 0) >= listAppendsMax) this.#firstList++
    return this.#firstList + chance.between(0, listsAtOnce - 1)
  }

  protected async judgeHistory(worker: Worker): Promise<Anomaly[]> {
    for (const key of this.#appends.keys()) await this.#run(worker, [{ type: 'read', key, values: [] }])
    return findAnomalies(this.calls)
  }
}

// ------------------------------------------------------------------------------------------------ register

const registersAtOnce = 3
const registerValues = 5
/** A register is left for a new one after so many calls, or so many of unknown outcome: the search for an order is exponential in these. */
const registerCallsMax = 100
const registerUnknownMax = 8

class RegisterWorkload extends Recording<RegisterCall> implements TortureWorkload {
  readonly #use = new Map<number, { calls: number; unknown: number }>()
  #first = 1

  async setUp(client: Client): Promise<void> {
    await client.exec('CREATE TABLE register (key INTEGER PRIMARY KEY, value INTEGER NOT NULL)')
  }

  async step(worker: Worker): Promise<void> {
    const { client, chance } = worker
    const key = this.#key(chance)
    const use = this.#use.getOrInsert(key, { calls: 0, unknown: 0 })
    use.calls++
    const action = chance.one(['read', 'read', 'write', 'cas'] as const)
    const value = chance.between(1, registerValues)
    if (action === 'read') return this.#read(worker, key)
    const expected = chance.between(1, registerValues)
    const call: RegisterCall = { ...this.span(worker), key, action, value, ...(action === 'cas' && { expected }) }
    await this.record(call, false, async () => {
      if (action === 'write') await client.exec('INSERT OR REPLACE INTO register VALUES (?, ?)', [key, value])
      else {
        const sql = 'UPDATE register SET value = ? WHERE key = ? AND value = ?'
        call.swapped = (await client.exec(sql, [value, key, expected])).changes === 1
      }
    })
    if (call.outcome === 'unknown') use.unknown++
  }

  async #read(worker: Worker, key: number): Promise<void> {
    const call: RegisterCall = { ...this.span(worker), key, action: 'read' }
    await this.record(call, true, async () => {
      const sql = 'SELECT value FROM register WHERE key = ?'
      const [row] = await worker.client.query(sql, [key], { rowMode: 'array' })
      call.value = row === undefined ? null : Number(row[0])
    })
  }

  #key(chance: Chance): number {
    const isWorn = (key: number): boolean => {
      const { calls, unknown } = this.#use.get(key) ?? { calls: 0, unknown: 0 }
      return calls >= registerCallsMax || unknown >= registerUnknownMax
    }
    while (isWorn(this.#first)) this.#first++
    const fresh = Array.from({ length: registersAtOnce }, (_, i) => this.#first + i).filter((key) => !isWorn(key))
    return chance.one(fresh)
  }

  protected async judgeHistory(worker: Worker): Promise<Anomaly[]> {
    for (const key of this.#use.keys()) await this.#read(worker, key)
    return checkRegisters(this.calls)
  }
}

// ------------------------------------------------------------------------------------------------ bank

const bank = { accounts: 8, total: 80 }
const unbookedSql = `SELECT number FROM account WHERE balance != ${bank.total / bank.accounts} +
  (SELECT total(moved * ((payee = account.number) - (payer = account.number))) FROM ledger)`

class BankWorkload extends Recording<BankCall> implements TortureWorkload {
  #nextNumber = 1

  async setUp(client: Client): Promise<void> {
    await client.exec('CREATE TABLE account (number INTEGER PRIMARY KEY, balance INTEGER NOT NULL)')
    await client.exec('CREATE TABLE ledger (number INTEGER PRIMARY KEY, payer, payee, moved)')
    for (let number = 0; number < bank.accounts; number++)
      await client.exec('INSERT INTO account VALUES (?, ?)', [number, bank.total / bank.accounts])
  }

  async step(worker: Worker): Promise<void> {
    const { client, chance } = worker
    if (chance.happens(0.4)) return this.#look(worker)
    const [from, to] = chance.some([...Array(bank.accounts).keys()], 2) as [number, number]
    const [amount, number] = [chance.between(1, 5), this.#nextNumber++]
    const call: BankCall = { ...this.span(worker), action: 'transfer', number, from, to, amount }
    await this.record(call, false, () =>
      client.transaction(async (tx) => {
        const [row] = await tx.query('SELECT balance FROM account WHERE number = ?', [from], { rowMode: 'array' })
        const moved = Math.min(amount, Number(row?.[0]))
        await tx.exec('UPDATE account SET balance = balance - ? WHERE number = ?', [moved, from])
        await tx.exec('UPDATE account SET balance = balance + ? WHERE number = ?', [moved, to])
        await tx.exec('INSERT INTO ledger VALUES (?, ?, ?, ?)', [number, from, to, moved])
      }),
    )
  }

  async #look(worker: Worker): Promise<void> {
    const call: BankCall = { ...this.span(worker), action: 'balances', balances: [] }
    await this.record(call, true, async () => {
      const rows = await worker.client.query('SELECT balance FROM account ORDER BY number', [], { rowMode: 'array' })
      call.balances = rows.map(([balance]) => Number(balance))
    })
  }

  protected async judgeHistory(worker: Worker): Promise<Anomaly[]> {
    await this.#look(worker)
    const rows = await worker.client.query('SELECT number FROM ledger', [], { rowMode: 'array' })
    const found = checkBank(this.calls, bank, new Set(rows.map(([number]) => Number(number))))
    for (const [number] of await worker.client.query<[number]>(unbookedSql, [], { rowMode: 'array' }))
      found.push({ name: 'wrong-balance', text: `the balance of account ${number} is not what the ledger says` })
    return found
  }
}

// ------------------------------------------------------------------------------------------------ set

class SetWorkload extends Recording<SetCall> implements TortureWorkload {
  #nextElement = 1

  async setUp(client: Client): Promise<void> {
    await client.exec('CREATE TABLE element (value INTEGER NOT NULL)')
  }

  async step(worker: Worker): Promise<void> {
    if (worker.chance.happens(0.1)) return this.#look(worker)
    const element = this.#nextElement++
    await this.record({ ...this.span(worker), action: 'add', element }, false, async () => {
      await worker.client.exec('INSERT INTO element VALUES (?)', [element])
    })
  }

  async #look(worker: Worker): Promise<void> {
    const call: SetCall = { ...this.span(worker), action: 'elements', elements: [] }
    await this.record(call, true, async () => {
      const rows = await worker.client.query('SELECT value FROM element', [], { rowMode: 'array' })
      call.elements = rows.map(([value]) => Number(value))
    })
  }

  protected async judgeHistory(worker: Worker): Promise<Anomaly[]> {
    await this.#look(worker)
    return checkSet(this.calls)
  }
}

// ------------------------------------------------------------------------------------------------ unique ids

const takerOf = ({ client, began }: Span): string => `${client} at ${began}`

class UniqueIdsWorkload extends Recording<NewId> implements TortureWorkload {
  async setUp(client: Client): Promise<void> {
    await client.exec('CREATE TABLE taken (id INTEGER PRIMARY KEY AUTOINCREMENT, taker TEXT NOT NULL)')
  }

  async step(worker: Worker): Promise<void> {
    const call: NewId = this.span(worker)
    await this.record(call, false, async () => {
      const { lastInsertRowid } = await worker.client.exec('INSERT INTO taken (taker) VALUES (?)', [takerOf(call)])
      call.id = Number(lastInsertRowid)
    })
  }

  /** Ids that were given must be there, with their takers. */
  protected async judgeHistory(worker: Worker): Promise<Anomaly[]> {
    const rows = await worker.client.query('SELECT id, taker FROM taken', [], { rowMode: 'array' })
    const takers = new Map(rows.map(([id, taker]) => [Number(id), String(taker)]))
    const lost = this.calls.find((call) => call.outcome === 'done' && takers.get(call.id!) !== takerOf(call))
    const found = checkUniqueIds(this.calls)
    if (lost !== undefined)
      found.push({ name: 'lost-id', text: `${lost.id!} was given to ${lost.client} and is not there` })
    const entitled = new Set(this.calls.filter(({ outcome }) => outcome !== 'none').map(takerOf))
    const surplus = takers.values().find((taker) => !entitled.delete(taker))
    if (surplus !== undefined)
      found.push({ name: 'unwritten', text: `the call of ${surplus} has an id though it failed, or has two` })
    return found
  }
}

export const workloads = {
  append: () => new AppendWorkload(),
  register: () => new RegisterWorkload(),
  bank: () => new BankWorkload(),
  set: () => new SetWorkload(),
  ids: () => new UniqueIdsWorkload(),
} as const satisfies Record<string, () => TortureWorkload>

export type WorkloadName = keyof typeof workloads
export const workloadNames = Object.keys(workloads) as readonly WorkloadName[]

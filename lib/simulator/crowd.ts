/**
 * Many callers at once, who do not think between their calls and use every kind of them, on two databases: so that a fault meets
 * full pipelines, writers in line and open transactions. Other clients are too few for that, and a crowd is too dear to be there
 * all the time. Does not know what the fault is.
 */
import type { BatchItem } from '../client/batch-call.js'
import type { CallOptions } from '../client/call-options.js'
import type { Client } from '../client/client.js'
import type { Transaction } from '../client/transaction.js'
import { DqliteError } from '../errors.js'
import type { Access } from './history.js'
import { appendSql, appendText, isOwn, listOf, type Operations, readList, readSql, schemaSql } from './operations.js'
import { Random } from './random.js'
import { check, tokenOf, type Watch } from './watch.js'

/** Not that of the other clients: a VACUUM of their padding would be larger than `transactionBytesMax`. */
export const crowdDatabases = ['left', 'right'] as const
export const callersMax = 16
/** Lists stay within a page, where a value is found in one piece. */
const callsEach = 6
/** After so many transactions that only read, the addon sees the next ones through (decision 45). */
const callsForHabit = 9
const habitual = 'reading transaction'

/** One call, and the operation of the history that it is. */
class Call {
  readonly accesses: Access[] = []
  readonly earlierRuns: Access[][] = []
  #planned: readonly Access[] = []

  constructor(
    readonly client: Client,
    readonly options: CallOptions,
    readonly random: Random,
    readonly keys: readonly number[],
    readonly operations: Operations,
    readonly watch: Watch,
  ) {}

  /** The values of `appendSql`. */
  append(): [key: number, token: string] {
    const [key, value] = [this.random.pick(this.keys), this.operations.newValue()]
    this.accesses.push({ type: 'append', key, value })
    return [key, tokenOf(value)]
  }

  /** The same for one that is undone: the history knows of no such value. */
  vain(): [key: number, token: string] {
    return [this.random.pick(this.keys), tokenOf(0)]
  }

  /** Appends and reads; `found` has to follow. */
  several(appendChance = 0.6): readonly Access[] {
    for (let left = this.random.between(1, 3); left > 0; left--)
      if (this.random.chance(appendChance)) this.append()
      else this.accesses.push({ type: 'read', key: this.random.pick(this.keys), values: [] })
    this.#planned = [...this.accesses]
    this.found([])
    return this.#planned
  }

  /** One list for each access that was answered so far. */
  found(lists: readonly (readonly number[])[]): void {
    this.accesses.length = 0
    for (const [at, access] of this.#planned.entries())
      if (access.type === 'append') this.accesses.push(access)
      else if (at < lists.length) this.accesses.push({ ...access, values: lists[at]! })
  }

  saw(key: number, values: readonly number[]): void {
    this.accesses.push({ type: 'read', key, values })
  }

  async dawdle(): Promise<void> {
    if (this.random.chance(0.1)) await new Promise((resolve) => setTimeout(resolve, this.random.interval(100)))
  }
}

const asArrays = { rowMode: 'array' } as const
const violationSql = 'INSERT INTO lists VALUES (-1, NULL)'

async function refused(call: Promise<unknown>): Promise<void> {
  const error = await call.catch((error: unknown) => error)
  check(error instanceof Error, () => 'a constraint was violated without an error')
  if (!(error instanceof DqliteError) || error.code !== 'SQLITE_CONSTRAINT_NOTNULL') throw error
}

async function fail(tx: Transaction, call: Call): Promise<void> {
  await tx.exec(appendSql, call.vain())
  await tx.exec(violationSql)
}

async function transaction(
  call: Call,
  options: Parameters<Client['transaction']>[1],
  appendChance?: number,
): Promise<void> {
  // The same values in each run: two that are committed show.
  const accesses = call.several(appendChance)
  const onlyReads = accesses.every(({ type }) => type === 'read')
  // By the first query a node foretells whether it writes.
  const sql = onlyReads ? `${readSql} LIMIT 1` : readSql
  const run = async (tx: Transaction): Promise<number[][]> => {
    if (call.accesses.some(({ type }) => type === 'read')) call.earlierRuns.push([...call.accesses])
    const lists: number[][] = []
    for (const access of accesses) {
      if (access.type === 'append') await tx.exec(appendSql, [access.key, tokenOf(access.value)])
      lists.push(access.type === 'read' ? await readList(tx, access.key, sql) : [])
      call.found(lists)
      for (const value of lists.at(-1)!) if (!isOwn(accesses, value)) call.watch.onSeen(value)
      if (!onlyReads && call.random.chance(0.15)) await refused(tx.transaction((inner) => fail(inner, call)))
      await call.dawdle()
    }
    return lists
  }
  const { signal, timeoutMs = 8000 } = call.options
  call.found(await call.client.transaction(run, { ...options, signal, timeoutMs }))
}

const manners: Readonly<Record<string, (call: Call) => Promise<unknown>>> = {
  exec: (call) => call.client.exec(appendSql, call.append(), call.options),
  'exec with a key': (call) => {
    const values = call.append()
    return call.client.exec(appendSql, values, { ...call.options, key: values[1] })
  },
  prepared: async (call) => {
    const statement = await call.client.prepare(appendSql, call.options)
    await call.dawdle()
    await statement.exec(call.append(), call.options).finally(() => statement.close())
  },
  returning: async (call) => {
    const values = call.append()
    const options = { ...call.options, ...asArrays }
    call.saw(values[0], listOf(await call.client.query<[string]>(`${appendSql} RETURNING v`, values, options)))
  },
  query: async (call) => {
    const key = call.random.pick(call.keys)
    call.saw(key, listOf(await call.client.query<[string]>(readSql, [key], { ...call.options, ...asArrays })))
  },
  stream: async (call) => {
    // Several messages. A value beyond 64 KiB would go to a real thread, and the seed would not replay.
    const sql = `SELECT v, k, zeroblob(40000) FROM lists WHERE k IN (${call.keys.join()})`
    for await (const [text, key] of call.client.stream<[string, number]>(sql, [], { ...call.options, ...asArrays })) {
      call.saw(key, listOf([[text]]))
      if (call.random.chance(0.2)) break
      await call.dawdle()
    }
  },
  batch: async (call) => {
    const items = call
      .several()
      .map((one): BatchItem =>
        one.type === 'read' ? [readSql, [one.key]] : [appendSql, [one.key, tokenOf(one.value)]],
      )
    const results = await call.client.batch<[string]>(items, { ...call.options, ...asArrays })
    call.found(results.map(({ rows }) => listOf(rows)))
  },
  'failing batch': (call) => refused(call.client.batch([[appendSql, call.vain()], violationSql], call.options)),
  transaction: (call) => transaction(call, { runsMax: call.random.pick([1, 5]) }),
  'deferred transaction': (call) => transaction(call, { mode: 'deferred' }),
  [habitual]: (call) => transaction(call, { mode: 'deferred' }, 0),
  'transaction with a key': (call) => transaction(call, { key: `t${call.operations.history.length}` }),
  'failing transaction': (call) => refused(call.client.transaction((tx) => fail(tx, call), { timeoutMs: 8000 })),
  'transaction in a text': (call) => {
    const sql = `BEGIN; ${appendText(...call.append())}; ${appendText(...call.append())}; COMMIT`
    return call.client.exec(sql, [], call.options)
  },
  schema: ({ client, random, options }) => {
    const texts = ['CREATE INDEX IF NOT EXISTS sizes ON lists (length(v))', 'DROP INDEX IF EXISTS sizes', 'VACUUM']
    return client.exec(random.pick(texts), [], options)
  },
}

export class Crowd {
  readonly #operations: Operations
  readonly #watch: Watch
  readonly #formsHabits: boolean
  /** The lists that were written to, by database. */
  readonly #keys = crowdDatabases.map((): number[] => [])
  /** Above those of the other clients. */
  #nextKey = 100

  constructor(operations: Operations, watch: Watch, formsHabits: boolean) {
    this.#formsHabits = formsHabits
    this.#operations = operations
    this.#watch = watch
  }

  /** `clients`: one for each of `crowdDatabases`. `strike` is called once, in the middle of it, or when it is over before. */
  async rush(clients: readonly Client[], seed: number, isOver: () => boolean, strike: () => void): Promise<void> {
    const random = new Random(seed)
    const names = ['exec', ...Object.keys(manners).filter(() => random.chance(0.35))]
    const impatience = random.pick([0, 0, 0.2])
    const used = clients.slice(0, random.between(1, clients.length))
    const callers = random.between(2, callersMax / used.length)
    let untilStrike = random.between(1, used.length * callers * (callsEach - 1))
    const hasHabit = this.#formsHabits && random.chance(0.5)
    if (hasHabit) names.push(...names.map(() => habitual))
    const make = async (name: string, client: Client, keys: readonly number[]): Promise<void> => {
      const isImpatient = random.chance(impatience)
      const options = isImpatient ? impatient(random) : {}
      const who = `crowd (${isImpatient ? 'impatient ' : ''}${name})`
      const call = new Call(client, options, random, keys, this.#operations, this.#watch)
      const act = (): Promise<unknown> => manners[name]!(call)
      if (await this.#operations.operate(who, call.accesses, act, call.earlierRuns)) this.#watch.counts.callsOfCrowds++
    }
    const work = async (client: Client, keys: readonly number[]): Promise<void> => {
      for (let left = callsEach; left > 0 && !isOver(); left--) {
        await make(random.pick(names), client, keys)
        if (--untilStrike === 0) strike()
      }
    }
    await Promise.all(
      used.map(async (client, at) => {
        if (!(await this.#operations.operate('crowd', [], () => client.exec(schemaSql, [], { idempotent: true }))))
          return
        const keys = Array.from({ length: random.between(1, 3) }, () => this.#nextKey++)
        this.#keys[at]!.push(...keys)
        for (let left = hasHabit ? callsForHabit : 0; left > 0 && !isOver(); left--) await make(habitual, client, keys)
        await Promise.all(Array.from({ length: callers }, () => work(client, keys)))
      }),
    )
    if (untilStrike > 0) strike()
  }

  /** So that the history shows what is lost. False: not all of them were read. */
  async readAll(clients: readonly Client[]): Promise<boolean> {
    for (const [at, client] of clients.entries())
      for (const key of this.#keys[at]!) if (!(await this.#operations.read(client, 'reader', key))) return false
    return true
  }
}

function impatient(random: Random): CallOptions {
  const ms = random.interval(random.pick([2, 20, 200]))
  if (random.chance(0.5)) return { timeoutMs: ms }
  const controller = new AbortController()
  setTimeout(() => controller.abort(), ms)
  return { signal: controller.signal }
}

/**
 * What clients of a simulated cluster do, and what came of it: lists that grow by one value, read and written alone and in
 * transactions, with the history that the checker needs. Does not know what goes wrong meanwhile.
 */
import type { Client } from '../client/client.js'
import { DqliteError } from '../errors.js'
import { isInexplicable } from '../torture/workloads.js'
import type { Access, Operation } from './history.js'
import type { Plan } from './plan.js'
import type { Random } from './random.js'
import { check, tokenOf, Violation, type Watch } from './watch.js'
import type { World } from './world.js'

export class Operations {
  readonly history: Operation[] = []
  readonly #plan: Plan
  readonly #world: World
  readonly #watch: Watch
  #nextValue = 1
  /** Not the world's events: a call often begins in the one in which another has ended, and is later all the same. */
  #moment = 0
  /** The first list, as the watcher has seen it last. */
  #watched: readonly number[] = []

  constructor(plan: Plan, world: World, watch: Watch) {
    this.#plan = plan
    this.#world = world
    this.#watch = watch
  }

  /** What the plan says that clients do, until it is over. */
  async work(client: Client, name: string, random: Random, isOver: () => boolean): Promise<void> {
    const { thinkMs, keys, transactions, padBytes } = this.#plan
    const key = (): number => random.below(keys)
    while (!isOver()) {
      await new Promise((resolve) => setTimeout(resolve, random.interval(thinkMs)))
      if (isOver()) return
      const draw = random.next()
      if (padBytes > 0 && draw < 0.1) await this.#pad(client, random.below(20), random.between(1, padBytes))
      else if (draw < transactions) {
        const accesses = Array.from({ length: random.between(2, 4) }, () => ({ key: key(), reads: random.chance(0.5) }))
        await this.#transaction(client, name, accesses)
      } else if (draw < transactions + (1 - transactions) * 0.1)
        await this.#appendSeveral(client, name, Array.from({ length: random.between(2, 4) }, key))
      else if (draw < 0.6 + transactions * 0.4) await this.append(client, name, key())
      else await this.read(client, name, key())
    }
  }

  /** To the end of the world, and anew after each error. */
  async watch(client: Client): Promise<void> {
    for (;;) {
      try {
        for await (const rows of client.watch<[string]>(readSql, [0], { rowMode: 'array' })) {
          const values = listOf(rows)
          const isLater = this.#watched.every((value, at) => values[at] === value)
          if (!isLater) throw new Violation(`the watcher sees [${values.join()}] after [${this.#watched.join()}]`)
          this.#watched = values
          this.#watch.counts.changesWatched++
        }
      } catch (error) {
        this.#judge(error)
      }
      await new Promise((resolve) => setTimeout(resolve, 200))
    }
  }

  /** When nothing has been written for long. */
  checkWatcher(): void {
    const watched = this.#watched
    for (const { outcome, accesses } of this.history)
      for (const access of outcome === 'done' ? accesses : []) {
        if (access.key !== 0) continue
        if (access.type === 'append')
          check(watched.includes(access.value), () => `liveness: the watcher has not heard of ${access.value}`)
        else
          check(
            access.values.slice(0, watched.length).every((value, at) => watched[at] === value),
            () => `the watcher sees [${watched.join()}], and a reader [${access.values.join()}]`,
          )
      }
  }

  /** One operation of the history; `act` may add to its accesses, and to those of earlier runs. True: it was done. */
  async operate(
    name: string,
    accesses: Access[],
    act: () => Promise<unknown>,
    earlierRuns: Access[][] = [],
  ): Promise<boolean> {
    const operation: Operation = {
      client: name,
      accesses,
      earlierRuns,
      began: ++this.#moment,
      ended: undefined,
      outcome: 'running',
    }
    this.history.push(operation)
    try {
      await act()
      operation.outcome = 'done'
    } catch (error) {
      this.#judge(error)
      operation.outcome = error instanceof DqliteError && error.outcome === 'none' ? 'none' : 'unknown'
      this.#world.trace(`${name}: ${String(error)}`)
    }
    operation.ended = ++this.#moment
    for (const access of operation.accesses) {
      if (access.type !== 'append') continue
      if (operation.outcome === 'done') this.#watch.onAcknowledged(access.value)
      else this.#watch.forgetToken(access.value)
    }
    return operation.outcome === 'done'
  }

  #judge(error: unknown): void {
    if (!(error instanceof DqliteError)) this.#world.fail(error)
    else if (isInexplicable(error)) this.#world.fail(new Violation(`a client got ${error.code}: ${error.message}`))
  }

  newValue(): number {
    const value = this.#nextValue++
    this.#watch.expectToken(value)
    return value
  }

  async append(client: Client, name: string, key: number): Promise<boolean> {
    const value = this.newValue()
    return this.operate(name, [{ type: 'append', key, value }], async () => {
      await client.exec(appendSql, [key, tokenOf(value)])
    })
  }

  /** Transactions of one request, all captured in one turn of the loop. Some may be committed, and others not. */
  async #appendSeveral(client: Client, name: string, keys: readonly number[]): Promise<void> {
    const appends = keys.map((key) => ({ type: 'append', key, value: this.newValue() }) as const)
    const sql = appends.map(({ key, value }) => appendText(key, tokenOf(value)))
    const done = client.exec(sql.join(';'))
    await Promise.all(appends.map((append) => this.operate(name, [append], () => done)))
  }

  async read(client: Client, name: string, key: number): Promise<boolean> {
    const accesses: Access[] = []
    return this.operate(name, accesses, async () => {
      accesses.push({ type: 'read', key, values: await readList(client, key).catch(refuseDoubt) })
    })
  }

  async #transaction(client: Client, name: string, wanted: readonly { key: number; reads: boolean }[]): Promise<void> {
    const accesses: Access[] = []
    const earlierRuns: Access[][] = []
    const act = async (): Promise<void> => {
      await client.transaction(
        async (tx) => {
          // It may run again: what came of an earlier run did not happen.
          for (const access of accesses) if (access.type === 'append') this.#watch.forgetToken(access.value)
          if (accesses.length > 0) earlierRuns.push(accesses.splice(0))
          for (const { key, reads } of wanted) {
            if (reads) {
              const values = await readList(tx, key)
              for (const value of values) if (!isOwn(accesses, value)) this.#watch.onSeen(value)
              accesses.push({ type: 'read', key, values })
            } else {
              const value = this.newValue()
              accesses.push({ type: 'append', key, value })
              await tx.exec(appendSql, [key, tokenOf(value)])
            }
          }
        },
        { timeoutMs: 8000 },
      )
    }
    await this.operate(name, accesses, act, earlierRuns)
  }

  async #pad(client: Client, key: number, bytes: number): Promise<void> {
    try {
      await client.exec('INSERT OR REPLACE INTO pads VALUES (?, ?)', [key, Buffer.alloc(bytes, key + 1)])
    } catch (error) {
      this.#judge(error)
    }
  }
}

/** Only a write may be in doubt: the checkers ask nothing of such a call. */
function refuseDoubt(error: unknown): never {
  const isInDoubt = error instanceof DqliteError && error.outcome === 'unknown'
  throw isInDoubt ? new Violation(`the outcome of a read is said to be unknown: ${error.message}`) : error
}

export const schemaSql =
  'CREATE TABLE IF NOT EXISTS lists (k INTEGER PRIMARY KEY, v TEXT NOT NULL); ' +
  'CREATE TABLE IF NOT EXISTS pads (k INTEGER PRIMARY KEY, v BLOB NOT NULL)'
export const readSql = 'SELECT v FROM lists WHERE k = ?'
export const appendSql = 'INSERT INTO lists VALUES (?1, ?2) ON CONFLICT (k) DO UPDATE SET v = v || excluded.v'
export const appendText = (key: number, token: string): string =>
  appendSql.replace('?1', String(key)).replace('?2', `'${token}'`)

export const isOwn = (accesses: readonly Access[], value: number): boolean =>
  accesses.some((access) => access.type === 'append' && access.value === value)

export async function readList(from: Pick<Client, 'query'>, key: number, sql = readSql): Promise<number[]> {
  return listOf(await from.query<[string]>(sql, [key], { rowMode: 'array' }))
}

export function listOf(rows: readonly (readonly [string])[]): number[] {
  const text = rows[0]?.[0] ?? ''
  return text === '' ? [] : text.slice(1, -1).split('><').map(Number)
}

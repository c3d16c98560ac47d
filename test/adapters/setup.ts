/** What the adapters' tests begin with: a cluster of ours, a client of it, and the library's own SQLite beside it. */
import type { ExecutionContext, TestFn } from 'ava'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import net from 'node:net'
import { Duplex } from 'node:stream'
import { connect, type Client, type ClientOptions } from '../../lib/client/client.js'
import type { Dial } from '../../lib/client/session.js'
import { DqliteError, type ErrorCode } from '../../lib/errors.js'
import { startOwnCluster, type TestCluster } from '../support/cluster.js'

let cluster: TestCluster | undefined
const clients: Client[] = []

/** One cluster for the file's tests, which run one after the other; a database of its own for each. */
export function withCluster(
  test: TestFn,
  size: number,
): (database: string, options?: Partial<ClientOptions>) => Promise<Client> {
  test.before(async () => {
    cluster = await startOwnCluster(size)
  })
  test.after.always(async () => {
    await Promise.all(clients.map((client) => client.close({ timeoutMs: 1 })))
    await cluster?.stop()
  })
  return async (database, options) => {
    const client = await connect({ addresses: cluster!.addresses, database, ...options })
    clients.push(client)
    return client
  }
}

export type BetterSqlite = new (file: string) => { close(): void }

/** SQLite itself: what the libraries' own drivers give. */
export const BetterSqlite = createRequire(import.meta.url)('better-sqlite3') as BetterSqlite

/** What a library promises of any database: a sentence, what is done in an empty one, and what must come of it. */
export type Expectation<Database> = readonly [
  title: string,
  act: (database: Database, t: ExecutionContext) => Promise<unknown>,
  expected: unknown,
]

/** Each on the cluster, and by the library's own driver for SQLite: or we would expect too little. */
export function expect<Database>(
  test: TestFn,
  expectations: readonly Expectation<Database>[],
  drivers: {
    readonly ours: (name: string, t: ExecutionContext) => Promise<Database>
    readonly sqlite: (Driver: BetterSqlite, t: ExecutionContext) => Database | Promise<Database>
  },
): void {
  for (const [i, [title, act, expected]] of expectations.entries())
    test.serial(title, async (t) => {
      t.deepEqual(await act(await drivers.ours(`expected-${i}`, t), t), expected)
      t.deepEqual(await act(await drivers.sqlite(BetterSqlite, t), t), expected, 'the same with SQLite itself')
    })
}

/** The client's error, also where a library has wrapped it. */
export async function codeOf(promise: PromiseLike<unknown>): Promise<ErrorCode | undefined> {
  let error: unknown
  try {
    await promise
  } catch (thrown) {
    error = thrown
  }
  for (; error instanceof Error; error = error.cause) if (error instanceof DqliteError) return error.code
  return undefined
}

/** A client's `dial`. After `cutAfter(text)` the next request with that text arrives, and its connection ends in place of the answer. */
export function lossyNetwork(): { dial: Dial; cutAfter: (text: string) => void } {
  let fatal: string | undefined
  const dial: Dial = async (address) => {
    const [host, port] = address.split(':')
    const far = net.connect({ host: host!, port: Number(port), noDelay: true })
    await once(far, 'connect')
    let isDoomed = false
    const near = new Duplex({
      read: () => undefined,
      write(chunk: Buffer, _, done) {
        if (fatal !== undefined && chunk.includes(fatal)) [isDoomed, fatal] = [true, undefined]
        far.write(chunk, done)
      },
    })
    far.on('data', (chunk) => (isDoomed ? near.destroy() : near.push(chunk)))
    far.on('error', (error) => near.destroy(error)).on('close', () => near.destroy())
    return near.on('close', () => far.destroy())
  }
  return { dial, cutAfter: (text) => void (fatal = text) }
}

/** What the benchmark needs of whatever is measured: a name, processes to weigh, somebody who puts load on it. */

export type LoadKind = 'insert' | 'select' | 'mixed' | 'transaction' | 'batch' | 'deferred' | 'reading'

export interface LoadOptions {
  readonly kind: LoadKind
  readonly clients: number
  readonly warmupSeconds: number
  readonly seconds: number
}

export interface LoadResult {
  readonly opsPerSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  /** Refusals with BUSY; each was repeated. */
  readonly busy: number
  readonly errors: number
  /** Requests in the rate whose end the generator has not seen. Default: none. */
  readonly unseen?: number
  /** On how many processors the generator can work at once. */
  readonly threads: number
  /** Of a generator whose process lives on; the system tells of one that has ended. */
  readonly cpuSeconds?: number
}

/** 1 KiB values, 10,000 rows to read, ten statements in a transaction: the same for everybody. */
export const valueBytes = 1024
export const preloadedRows = 10_000
export const statementsPerTransaction = 10
export const readPercent = 90

export interface RunningSystem {
  readonly name: string
  /** The processes that do the work, without the load generator; SQLite alone has none of its own. */
  readonly pids: readonly number[]
  /** An empty table with rows to select. */
  setUp(): Promise<void>
  run(options: LoadOptions): Promise<LoadResult>
  /** In the tables of these databases. Absent: what it stores is not checked. */
  rowsIn?(databases: readonly string[]): Promise<number>
  stop(): Promise<void>
}

/**
 * What the native side of the engine exports (native/engine_binding.cc), as types. Numbers and bytes only; the classes of
 * connection.ts and database.ts give them meaning.
 */
import { addon } from '../addon.js'

/** Outcome of a run; 8 is added if an explicit transaction is open then, and by `rows` 16 × the bytes of the message. */
export const nativeOutcome = { done: 0, row: 1, part: 2, overBudget: 3, error: 4 } as const
export const nativeInTransaction = 8

/** Of a checkpoint, in the order of native/vfs.h. */
export const nativeProgress = ['done', 'more', 'speculative', 'readers'] as const

/** The arguments of a `bind` that has left its values to a worker, or none. */
export type Unbound = readonly [body: Uint8Array, offset: number, schema: 0 | 1, skip: number] | readonly []

export interface NativeStatement {
  /**
   * Bit 0 read-only · 1 VACUUM · 2 may be cached · 3 BEGIN, COMMIT … · 4 may empty a table · 5 as 3, but not of a
   * savepoint · 6 INSERT, UPDATE or DELETE · from bit 7: number of parameters.
   */
  info(): number
  columnCount(): number
  isAsNew(): boolean
  mayWrite(): boolean
  prefersWorker(mayTry: boolean): boolean
  hasLongStep(): boolean
  memoryBytes(): number
  shape(): number
  /** 2 × values in the tuple, + 1 if they are left to a worker; -1: it does not decode; -2: SQLite refuses it. */
  bind(body: Uint8Array, offset: number, schema: number, skip: number, bytesMax: number): number
  execute(): number
  /** A number at once is the outcome `error`: it did not begin. */
  executeOnWorker(...unbound: Unbound): number | Promise<number>
  /** The message is in `target` if it fits behind `offset`, else `takeRows` has it. */
  rows(target: Uint8Array, offset: number, batchBytes: number): number
  rowsOnWorker(batchBytes: number, ...unbound: Unbound): number | Promise<number>
  reset(): number
  finalize(): void
}

/** What is answered without JavaScript: `Scope` of native/direct_requests.h. */
export const nativeScope = { outside: 0, view: 1, nothing: 2 } as const

export interface NativeConnection {
  /** `null`: no statement in the text; `undefined`: failed, see `errorCode`. */
  prepare(sql: Uint8Array, offset: number, hasBudget: false): NativeStatement | null | undefined
  /** `false`: it would take longer than the budget. */
  prepare(sql: Uint8Array, offset: number, hasBudget: true): NativeStatement | null | undefined | false
  /** Then `takePrepared` gives what `prepare` would have. */
  prepareOnWorker(sql: Uint8Array, offset: number): Promise<number>
  takePrepared(): NativeStatement | null | undefined
  /** How much of the text behind `offset` has been looked at. */
  tail(): number
  inTransaction(): boolean
  isWriting(): boolean
  hasWrittenMuch(): boolean
  /** False: it has failed. */
  openCommitted(): boolean
  valueBytes(): number
  isReading(): boolean
  errorCode(): number
  errorMessage(): string
  serveOurClient(): void
  /** An empty column: the table itself. */
  hasName(table: string, column: string): boolean | undefined
  refuseQuotedTexts(): void
  writeResult(target: Uint8Array, offset: number): void
  rowsBytes(): number
  isMemoryShort(): boolean
  takeRows(target: Uint8Array, offset: number): void
  /** The message with its memory, if it is a large one. */
  giveRows(): Uint8Array | undefined
  disownRows(): void
  /**
   * Requests of this type whose body begins with so many bytes of `body` ask for this statement. False: it is none that
   * could be answered without JavaScript.
   */
  remember(type: number, body: Uint8Array, bytes: number, statement: NativeStatement): boolean
  forget(statement: NativeStatement): void
  /** One of `nativeScope`. */
  setScope(scope: number): void
  /** These three: native/direct_transaction.h. */
  allowTransactions(firstRead: NativeStatement): void
  forbidTransactions(): void
  adoptTransaction(): [ageMs: number, firstReadAgeMs: number, firstShape: number] | undefined
  interrupt(): void
  withdraw(): boolean
  close(): void
}

export interface NativeImage {
  byteLength(): number
  keptBytes(): number
  read(target: Uint8Array): number
  close(): void
}

export interface NativeRestore {
  /** Here and below, a text: what is wrong. */
  write(chunk: Uint8Array): string | undefined
}

export interface NativeDatabase {
  connect(): NativeConnection | readonly [code: number, message: string]
  /**
   * `turn` is asked by each write that comes without a request for JavaScript, until `endSharing`: native/direct_writes.h. The
   * caller keeps it.
   */
  serveWrites(turn: () => number): void
  /** Only within `turn`: runs that write. As `announceCaptured`. */
  runWrite(): number
  /** Their answers leave, up to this index. Of those that took so long or longer: SQL, milliseconds, SQL, … */
  releaseWrites(index: number, slowMs: number): readonly (string | number)[] | undefined
  failWrites(message: Uint8Array): void
  /** Closes the connections that clients share; their own are closed. */
  endSharing(): void
  speculative(): number
  hasUnannounced(): boolean
  /** Bytes of its command at most; 0: there is none; negative: it must have a command of its own. */
  announceCaptured(): number
  /** Bytes written; 0: not so many are captured; negative: the bytes it needs, nothing was taken; bytes: a large one. */
  takeCaptured(target: Uint8Array, offset: number, count: number): number | Uint8Array
  publish(count: number): boolean
  dropSpeculative(): boolean
  /**
   * 2 × frames of the WAL, + 1 if the database is deleted; negative: there is more, from that page of the command on; or a
   * text: what is wrong.
   */
  apply(command: Uint8Array, from: number, pagesMax: number): number | string
  walFrames(): number
  /** Of the committed view. */
  pages(): number
  checksum(): number | undefined
  isDeleted(): boolean
  livePages(): number
  pagesForReaders(): number
  pagesOnDisk(): number
  framesToPageOut(): number
  /** One of `nativeProgress`. */
  checkpoint(framesMax: number): number
  /** How many images are left that nobody looks at. */
  freeUnused(imagesMax: number): number
  /** The memory of about so many freed images goes back to the system. False: there were no more than `imagesKept`. */
  trim(imagesMax: number, imagesKept: number): boolean
  openImage(): NativeImage
  restore(byteLength: number): NativeRestore
  finishRestore(restore: NativeRestore): string | undefined
}

/**
 * A function of SQL that is written in JavaScript. It may throw; what it gives is null, a boolean, a number, a bigint, a
 * string or a Uint8Array. It never runs within another one.
 */
export interface SqlFunction {
  readonly name: string
  /** How many it takes; -1: any number. */
  readonly arguments: number
  /** 1 the same result for the same arguments · 2 not from schemas · 4 integers come as bigints. */
  readonly flags: number
  /** Of an aggregate: takes the group, or undefined at its first row, before the values, and gives the group, an object. */
  readonly call: (...values: never[]) => unknown
  /** Of an aggregate that can be a window function: takes a row out of the group again. */
  readonly inverse?: (...values: never[]) => object
  /** Of an aggregate: the result of the group; undefined: of no rows. */
  readonly result?: (group: never) => unknown
}

type NativeCost = [
  shape: string,
  database: string,
  sql: string,
  runs: number,
  failures: number,
  scannedRows: number,
  totalMs: number,
  longestMs: number,
]

export interface NativeEngine {
  /** Of every connection from then on. A text: what is wrong. An empty entry point: SQLite finds it. */
  addExtension(path: string, entryPoint: string): string | undefined
  /** Once. `later` has `serveCalls` called in a turn of the loop of its own. */
  addFunctions(definitions: readonly SqlFunction[], later: () => void, callMsMax: number): void
  /** Calls functions for workers. */
  serveCalls(): void
  /** From now on functions may take any time. */
  liftCallLimit(): void
  /** A function is being called. */
  isCalling(): boolean
  /** `undefined`: not a name that a database can have. A replicated one may have any name and no connections. */
  database(name: Uint8Array, isReplicated: boolean): NativeDatabase | undefined
  drop(name: Uint8Array): boolean
  whenFreed(): Promise<number>
  /** Once, before the first database; the six below come after it. 0, or -errno. */
  openPageFile(dir: string, memoryBytesMax: number, hasWriter: boolean): number
  pausePageFile(isPaused: boolean): void
  /** How it has failed, with the errno or 0; else whether it lacks room. */
  pageFileState(): [text: string, errno: number] | boolean
  findPageRoom(): Promise<number>
  excessBytes(): number
  queuedPageBytes(): number
  /** Those that are queued now. */
  whenPagesWritten(): Promise<number>
  /** Gives freed memory back to the system, on a worker. */
  trim(): void
  /** That of leases, before the first database. The caller keeps it. */
  setClock(nowMs: () => number): void
  /** Until then, on the clock of leases, remembered reads may be answered without JavaScript. */
  permitReads(untilMs: number): void
  /** How many were. */
  directRequests(): number
  /** Those that have taken most time lately, the heaviest first. */
  heaviestStatements(count: number): NativeCost[]
  stop(): void
}

export interface NativeAsker {
  /** Bytes of the answer; 0: nothing has happened; -1: `onAnswer` follows. */
  ask(answerer: object, type: number, schema: number, body: Uint8Array): number
  /** The answer whose size has just been told. */
  take(target: Uint8Array): void
}

export interface EngineAddon {
  /** The caller keeps `onAnswer`. */
  readonly Asker: new (onAnswer: (bytes: number) => void) => NativeAsker
  readonly Engine: new (
    workerThreadsMax: number,
    statementBudgetMs: number,
    transactionBytesMax: number,
    sqlMemoryBytesMax: number,
    processors: number,
  ) => NativeEngine
}

export const engineAddon = addon as EngineAddon

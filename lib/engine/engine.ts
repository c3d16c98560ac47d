/**
 * The databases of a node by name, and what they share: workers, functions, extensions, the page file. Does not know what is done
 * with one of them (database.ts).
 */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { encodeKey } from '../codec/log-entry.js'
import { DqliteError, errnoName } from '../errors.js'
import { type NodeLimits, nodeLimits, nodeOptions } from '../options.js'
import { engineAddon } from './addon-engine.js'
import { type CommandSlab, Database } from './database.js'
import { PageFile } from './page-file.js'
import { usableProcessors } from './processors.js'
import { Reclaimer } from './reclaimer.js'
import { CacheBudget } from './statement-cache.js'
import type { NativeEngine, SqlFunction } from './addon-engine.js'

type Limit = 'workerThreadsMax' | 'statementBudgetMs' | 'transactionBytesMax' | 'sqlMemoryBytesMax' | 'functionMsMax'

/** What the limits mean, and their defaults: options.ts. */
export interface EngineOptions extends Partial<Pick<NodeLimits, Limit>> {
  /** On every connection. */
  readonly functions?: readonly SqlFunction[]
  /** Shared libraries, on every connection, in order. */
  readonly extensions?: readonly Extension[]
  /** That of leases, in milliseconds. Default: `bootTimeMs`, without a call of JavaScript. */
  readonly clock?: (() => number) | undefined
}

export interface Extension {
  readonly path: string
  /** Default: what SQLite makes of the file's name. */
  readonly entryPoint?: string
}

const nameBytesMax = 504

/** An engine that closes waits on the loop while so many are freed, about 2 ms; for more it lets the loop go on. */
const freedAtOncePagesMax = 4096

/** What the system refuses SQLite tries again with `.so` behind it, and tells only what came of that. */
function whyNotLoaded(path: string, problem: string): string {
  const again = `${path}.so`
  if (!problem.includes(again) || existsSync(again) || !existsSync(path)) return problem
  return `the file is there, but the system refuses it: a library that it needs is missing, or it was built for another machine; \`ldd ${path}\` tells`
}

/** Those of this thread that have functions, until they close. */
const withFunctions = new Set<NativeEngine>()

/** A function may call `process.exit`, whose listeners run within it. To end them would call off the exit, and leave Node half dead. */
function liftCallLimits(): void {
  for (const native of withFunctions) native.liftCallLimit()
}

export class Engine {
  readonly #native: NativeEngine
  /** Kept for the addon. */
  readonly #clock: EngineOptions['clock']
  #hasFunctions = false
  readonly #databases = new Map<string, Database>()
  readonly #slab: CommandSlab = { bytes: undefined, used: 0 }
  readonly #reclaimer: Reclaimer
  readonly #cacheBudget = new CacheBudget()
  #pageFile: PageFile | undefined
  #pageOutFramesMin = Infinity
  #closing: Promise<void> | undefined

  private constructor(native: NativeEngine, clock: EngineOptions['clock']) {
    this.#native = native
    this.#clock = clock
    if (this.#clock !== undefined) native.setClock(this.#clock)
    this.#reclaimer = new Reclaimer(() => native.trim())
  }

  /** Throws BAD_OPTION that names an extension which cannot be loaded. */
  static create(options: EngineOptions = {}): Engine {
    const { functions = [], extensions = [], clock, ...given } = options
    const limits = { ...nodeLimits(), ...given }
    const { workerThreadsMax, statementBudgetMs, transactionBytesMax, sqlMemoryBytesMax, functionMsMax } = limits
    assert(workerThreadsMax >= 1 && statementBudgetMs >= 1 && transactionBytesMax >= 1)
    const native = new engineAddon.Engine(
      workerThreadsMax,
      statementBudgetMs,
      transactionBytesMax,
      sqlMemoryBytesMax,
      usableProcessors(),
    )
    for (const { path, entryPoint = '' } of extensions) {
      const problem = native.addExtension(path, entryPoint)
      if (problem !== undefined)
        throw new DqliteError('BAD_OPTION', `option extensions: cannot load ${path}: ${whyNotLoaded(path, problem)}`)
    }
    const engine = new Engine(native, clock)
    if (functions.length > 0) engine.addFunctions(functions, functionMsMax)
    return engine
  }

  /** Once; for the connections that are made from now on. */
  addFunctions(functions: readonly SqlFunction[], functionMsMax = nodeOptions.functionMsMax.default): void {
    assert(!this.#hasFunctions)
    assert(functionMsMax >= 1)
    this.#hasFunctions = true
    const native = this.#native
    const serve = (): void => native.serveCalls()
    native.addFunctions(functions, () => void setImmediate(serve), functionMsMax)
    if (withFunctions.size === 0) process.prependListener('exit', liftCallLimits)
    withFunctions.add(native)
  }

  /**
   * Pages beyond `memoryBytesMax` go to a file without a name on the file system of `dir`, when `framesMin` of a database wait
   * for that. Once, before the first database. Throws DISK_FAILED, and then all stay in memory.
   */
  openPageFile(dir: string, memoryBytesMax: number, framesMin = nodeOptions.checkpointFrames.default): PageFile {
    assert(this.#databases.size === 0)
    // A virtual clock would run on while a thread writes, for as long as chance has it.
    const result = this.#native.openPageFile(dir, memoryBytesMax, this.#clock === undefined)
    if (result !== 0) {
      const code = errnoName(result)
      const remedy =
        code === 'ENOSPC' ? '; delete a file on its file system, which may have room and no inode (df -i)' : ''
      throw new DqliteError('DISK_FAILED', `cannot create a file for pages in ${dir}: ${code}${remedy}`)
    }
    this.#pageOutFramesMin = framesMin
    return (this.#pageFile = new PageFile(this.#native))
  }

  /** A function of the application is being called: whoever says anything now stands inside a statement. */
  get isCalling(): boolean {
    return this.#hasFunctions && this.#native.isCalling()
  }

  /** Existing or new; a new one has one local page, which is not replicated. */
  database(name: string): Database {
    const database = this.#databases.get(name) ?? this.#create(name, false)
    if (database?.isOpenable === true) return database
    // It may be as long as a request, and six times that when it is quoted.
    const shown = name.length > nameBytesMax ? `${name.slice(0, nameBytesMax)}…` : name
    throw new DqliteError('CANNOT_OPEN', `not a name a database can have: ${JSON.stringify(shown)}`)
  }

  /**
   * For what Raft has committed: C 1.11 lets its clients choose names that ours may not (`x-wal`, bytes that are not
   * UTF-8). Such a database is kept, and never connected to.
   */
  replicated(name: string): Database {
    const database = this.#databases.get(name) ?? this.#create(name, false) ?? this.#create(name, true)
    assert(database !== undefined)
    return database
  }

  #create(name: string, isReplicated: boolean): Database | undefined {
    if (this.#closing !== undefined) throw new DqliteError('CLOSED', 'the engine is closed')
    // The longest that C dqlite opens: a longer one would stop C members that are to apply it.
    const isTooLong = Buffer.byteLength(name) > nameBytesMax
    if (!isReplicated && (isTooLong || name.includes('\0'))) return undefined
    const native = this.#native.database(encodeKey(name), isReplicated)
    if (native === undefined) return undefined
    const database = new Database(name, native, !isReplicated, {
      slab: this.#slab,
      pageFile: this.#pageFile,
      reclaimer: this.#reclaimer,
      cacheBudget: this.#cacheBudget,
      pageOutFramesMin: this.#pageOutFramesMin,
      all: this.#databases,
    })
    this.#databases.set(name, database)
    return database
  }

  find(name: string): Database | undefined {
    return this.#databases.get(name)
  }

  /**
   * Until then, by its `clock`, an answer that shows the committed view may leave as soon as it is made: requests that came
   * before (`Connection.remember`) are answered without JavaScript.
   */
  permitReads(untilMs: number): void {
    this.#native.permitReads(untilMs)
  }

  /** Requests that were answered so. */
  get directRequests(): number {
    return this.#native.directRequests()
  }

  /** Those that have taken most time lately, the heaviest first (native/statement_costs.h). `sql` still has its values. */
  heaviestStatements(count: number) {
    return this.#native
      .heaviestStatements(count)
      .map(([id, database, sql, runs, failures, scannedRows, totalMs, longestMs]) => ({
        id,
        database,
        sql,
        runs,
        failures,
        scannedRows,
        totalMs,
        longestMs,
      }))
  }

  /** In order of creation. */
  databases(): readonly Database[] {
    return [...this.#databases.values()]
  }

  /** Forgets a database completely. It has no connections. Open images of it stay whole. */
  drop(name: string): void {
    assert(this.#native.drop(encodeKey(name)), `database ${name} has connections`)
    this.#databases.delete(name)
  }

  /** A database that is deleted, or was never written, lasts only as long as somebody has it open (client-protocol §10). */
  dropIfUnused(name: string): void {
    const database = this.#databases.get(name)
    if (database === undefined || database.connections > 0 || database.speculative > 0) return
    if (database.isLocal || database.isDeleted) this.drop(name)
  }

  /** Closes every connection, interrupts and waits for workers. The databases are empty afterwards. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    this.#reclaimer.stop()
    await Promise.all(this.databases().map((database) => database.closeConnections()))
    const pages = this.databases().reduce((sum, { livePages }) => sum + livePages, 0)
    // Not left to the collector: it does not know how large they are, and the application may keep its closed node.
    for (const { name, isHalfApplied } of this.databases()) if (!isHalfApplied) this.#native.drop(encodeKey(name))
    // A virtual clock would run on meanwhile, for as long as chance has it.
    if (this.#clock === undefined) {
      if (pages > freedAtOncePagesMax) await this.#native.whenFreed()
      await this.#pageFile?.close()
    }
    this.#native.stop()
    withFunctions.delete(this.#native)
    if (withFunctions.size === 0) process.off('exit', liftCallLimits)
  }
}

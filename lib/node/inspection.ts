/**
 * What is in a data directory, down to the rows: the files as storage/ describes them, and the databases as a start
 * would rebuild them, if every entry of the log counted as committed. Changes nothing, starts nothing.
 */
import { tmpdir } from 'node:os'
import type { SqlValue } from '../codec/tuple.js'
import type { Connection } from '../engine/connection.js'
import type { Database } from '../engine/database.js'
import { Engine } from '../engine/engine.js'
import type { PageFile } from '../engine/page-file.js'
import { DqliteError, messageOf } from '../errors.js'
import { checkDirectory, nodeLimits } from '../options.js'
import type { EntryId, Index, Server, ServerId, Term } from '../raft/types.js'
import { refuseForeign } from '../storage/diagnosis.js'
import type { Disk } from '../storage/disk.js'
import { sayDivergence } from '../storage/divergence.js'
import {
  type DirectoryContent,
  examineDirectory,
  type MetadataReport,
  type SegmentReport,
  type SnapshotReport,
} from '../storage/examine.js'
import { rowsOf } from './local-rows.js'
import { StateMachine } from './state-machine.js'

export type { MetadataReport, SegmentReport, SnapshotReport }

/** A database as a start would rebuild it. */
export interface DatabaseReport {
  readonly name: string
  readonly bytes: number
  readonly pages: number
  /** Rows per table. */
  readonly tables: Readonly<Record<string, number>>
  /** Tables that cannot be counted, or a database that cannot be opened, and why. */
  readonly problems: readonly string[]
}

/** What `inspect` found. */
export interface Inspection {
  readonly dir: string
  /** A node ran there: what is said may be a moment old. */
  readonly isInUse: boolean
  readonly metadata: readonly MetadataReport[]
  readonly segments: readonly SegmentReport[]
  readonly snapshots: readonly SnapshotReport[]
  readonly otherFiles: readonly string[]
  /** What a start would go on with; the rest is absent if a start is refused. */
  readonly term?: Term
  readonly votedFor?: ServerId | undefined
  readonly lastEntry?: EntryId
  readonly configuration?: { readonly index: Index; readonly servers: readonly Server[] } | undefined
  readonly databases?: readonly DatabaseReport[]
  /** Everything that is not as after a clean stop, in plain words. */
  readonly irregularities: readonly string[]
}

/** Entries applied before others get their turn. */
const entriesPerTurn = 256
/** Of pages; more go to a temporary file. The databases may be larger than memory, and their node may run beside us. */
const memoryBytesMax = 64 * 1024 * 1024

/**
 * What is in a data directory: its files, the last entry, the configuration, each database with the rows of its tables,
 * and everything irregular. Changes nothing, and works beside a running node. Rejects with DISK_FAILED if the directory
 * cannot be read at all, with DIRECTORY_FOREIGN if it is nobody's.
 */
export async function inspect(dir: string, options: { readonly disk?: Disk } = {}): Promise<Inspection> {
  checkDirectory('the directory of inspect', dir)
  const examined = await examineDirectory({ dir, ...options })
  const { content, irregularities, isInUse, metadata, segments, snapshots, otherFiles } = examined
  if (metadata.length + segments.length + snapshots.length === 0) refuseForeign(dir, otherFiles)
  const files = { isInUse, metadata, segments, snapshots, otherFiles }
  if (content === undefined) return { dir, ...files, irregularities }
  const { term, votedFor, last: lastEntry, configuration } = content
  const found = {
    dir,
    ...files,
    term,
    votedFor,
    lastEntry,
    configuration: configuration && { index: configuration.index, servers: configuration.configuration.servers },
  }
  try {
    const { databases, remarks } = await rebuild(content)
    const problems = databases.flatMap(({ name, problems }) =>
      problems.map((problem) => `database ${name}: ${problem}`),
    )
    return {
      ...found,
      databases,
      irregularities: [...irregularities, ...remarks, ...problems],
    }
  } catch (cause) {
    if (!(cause instanceof Error)) throw cause
    return { ...found, irregularities: [...irregularities, `the databases cannot be rebuilt: ${cause.message}`] }
  }
}

interface Rebuilt {
  readonly databases: DatabaseReport[]
  /** Why they are not those of the whole log, or not those that C dqlite has. */
  readonly remarks: readonly string[]
}

async function rebuild(content: DirectoryContent): Promise<Rebuilt> {
  const engine = Engine.create()
  try {
    const file = temporaryPageFile(engine)
    // Also behind another error: that, or what is said of the tables, would blame the directory.
    return await replay(engine, content, file).finally(() => checkPageFile(file))
  } finally {
    await engine.close()
  }
}

/** Where there is none, as in a read-only container, or it has no room, pages stay in memory: the report is the same. */
function temporaryPageFile(engine: Engine): PageFile | undefined {
  try {
    return engine.openPageFile(tmpdir(), memoryBytesMax)
  } catch (error) {
    if (error instanceof DqliteError && error.code === 'DISK_FAILED') return undefined
    throw error
  }
}

function checkPageFile(file: PageFile | undefined): void {
  const failure = file?.state.failure
  if (failure === undefined) return
  throw new DqliteError(
    'DISK_FAILED',
    `a temporary file in ${tmpdir()} has failed: ${failure}; that says nothing about this directory: try another TMPDIR`,
  )
}

/** As fast as the pages that they bring are written. */
async function* paced<Piece>(pieces: AsyncIterable<Piece>, file: PageFile | undefined): AsyncGenerator<Piece> {
  for await (const piece of pieces) {
    await file?.backlog()
    yield piece
  }
}

async function replay(engine: Engine, content: DirectoryContent, file: PageFile | undefined): Promise<Rebuilt> {
  const stateMachine = new StateMachine(engine, nodeLimits())
  const remarks: string[] = []
  const remark = (text: string): void => void remarks.push(text)
  stateMachine.onConfusedNames = { madeByC: remark, madeByOurs: remark }
  const snapshot = content.snapshot()
  if (snapshot !== undefined) await stateMachine.restore(paced(snapshot, file))
  let applied = 0
  try {
    for await (const entry of paced(content.entries(), file)) {
      // `apply` makes one part of a checkpoint, and what that does not reach stays in memory.
      if (stateMachine.isLarge(entry)) await stateMachine.applyInParts(entry)
      else stateMachine.apply(entry)
      if (++applied % entriesPerTurn === 0) await new Promise(setImmediate)
    }
  } catch (error) {
    if (stateMachine.divergedAt === undefined) throw error
    remarks.push(`${messageOf(error)}. ${sayDivergence(stateMachine.divergedAt)}. The rows are those before that entry`)
  }
  const databases: DatabaseReport[] = []
  for (const database of engine.databases()) if (!database.isDeleted) databases.push(await describe(database))
  return { databases, remarks }
}

async function describe(database: Database): Promise<DatabaseReport> {
  const image = database.openImage()
  const header = Buffer.alloc(100)
  const bytes = image.byteLength
  image.read(header)
  image.close()
  // The size of a page stands at 16 of the header; 1 means 65536.
  const pageBytes = header.readUInt16BE(16) === 1 ? 65_536 : header.readUInt16BE(16)
  const counts: [string, number][] = []
  const problems: string[] = []
  try {
    const connection = database.connect()
    try {
      const tables = await query(
        connection,
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY name",
      )
      for (const [name] of tables) {
        const table = String(name)
        try {
          const [row] = await query(connection, `SELECT count(*) FROM "${table.replaceAll('"', '""')}"`)
          counts.push([table, Number(row![0])])
        } catch (cause) {
          problems.push(`table ${table} cannot be counted: ${(cause as Error).message}`)
        }
      }
    } finally {
      await connection.close()
    }
  } catch (cause) {
    problems.push(`the database cannot be read: ${(cause as Error).message}`)
  }
  const pages = pageBytes === 0 ? 0 : bytes / pageBytes
  return { name: database.name, bytes, pages, tables: Object.fromEntries(counts), problems }
}

const query = (connection: Connection, sql: string): Promise<SqlValue[][]> => Array.fromAsync(rowsOf(connection, sql))

/**
 * The messages between clients and servers (client-protocol §5, §6): one table for requests, one for responses, and
 * each body written down once, as a list of fields, for both directions. Parameters and rows stay bytes (tuple.ts on
 * the client, native code on the server). Does not know what a request does.
 */
import assert from 'node:assert/strict'
import { DqliteError } from '../errors.js'
import type { Role, ServerId } from '../raft/types.js'
import { ByteReader, ByteWriter, GatherWriter, joined, lengthOf, malformed, pad8, type Pieces } from './bytes.js'
import { messageHeaderBytes, type RawMessage } from './message-stream.js'

/** The word a client opens its connection with; there is no answer (client-protocol §1.2). */
export const protocolVersion = 1n
/** Clients before 1.0. They get the answer to LEADER without an id, everything else is the same. */
export const legacyProtocolVersion = 0x86104dd760433fe5n

export const handshakeBytes = 8

export function encodeHandshake(protocol: bigint = protocolVersion): Buffer {
  return new ByteWriter(handshakeBytes).u64(protocol).finish()
}

/** In the flags of OPEN, which C nodes do not read: tell what you can beyond the protocol (docs/decisions/0021), and give NULL as such. */
export const asksForFeatures = 1n << 32n
/** There too: a name in double quotes that nothing has is an error, and no text. */
export const refusesQuotedTexts = 1n << 33n
/** There too, for a member that does not lead: the connection is only for queries (docs/decisions/0029). */
export const readsAtFollower = 1n << 34n
/** In the second half of the answer, which is 0 where nobody asked: BATCH is known. */
export const knowsBatch = 1
/** There too: POSITION, REACH and WATCH are. */
export const knowsPositions = 2
/** There too: the bits that have the size of the largest request that the node takes, cut to whole KiB. */
export const requestBytesMask = 0x7fff_fc00

/**
 * The format of CLUSTER that asks a member for its metrics instead. C dqlite refuses a format that it does not know, 1.11
 * answers with its members; a request of its own would stop some versions (docs/decisions/0025).
 */
export const metricsFormat = 200n
/** The same, after it has tried its ways to the other voters. */
export const waysFormat = 201n

/** The client protocol's numbers. Raft's configuration has others (raft-wire §4.3). */
export const roles: readonly Role[] = ['voter', 'standby', 'spare']

// -------------------------------------------------------------------------------------------------------- values

export type Schema = 0 | 1

export interface ServerEntry {
  readonly id: ServerId
  readonly address: string
  /** `undefined`: the request did not ask for roles (format 0). */
  readonly role: Role | undefined
}

/** A place in the log: who has applied it has all that was acknowledged, or shown to anybody, before the leader was asked. */
export interface Position {
  readonly term: number
  readonly index: number
  /** Addresses of the members that answer queries, and will be there soon. */
  readonly followers: readonly string[]
}

export interface DumpedFile {
  readonly name: string
  readonly content: Uint8Array
}

export interface FileHead {
  readonly name: string
  readonly byteLength: number
}

/**
 * A request as the server sees it. `params` is where the parameter tuple begins in the message's body; at the body's
 * end there are none. `sql` is a view: the bytes of the text without NUL.
 */
export type Request =
  | { readonly type: 'leader' }
  | { readonly type: 'client'; readonly id: bigint }
  | { readonly type: 'open'; readonly name: string; readonly flags: bigint; readonly vfs: string }
  | { readonly type: 'prepare'; readonly schema: Schema; readonly databaseId: bigint; readonly sql: Uint8Array }
  | StatementRequest<'exec'>
  | StatementRequest<'query'>
  | { readonly type: 'finalize'; readonly databaseId: number; readonly statementId: number }
  | SqlRequest<'execSql'>
  | SqlRequest<'querySql'>
  | { readonly type: 'interrupt' }
  | { readonly type: 'connect'; readonly id: bigint; readonly address: string }
  | { readonly type: 'add'; readonly id: bigint; readonly address: string }
  /** `role` undefined: the request named a role that does not exist. A request without role means voter. */
  | { readonly type: 'assign'; readonly id: bigint; readonly role: Role | undefined }
  | { readonly type: 'remove'; readonly id: bigint }
  | { readonly type: 'dump'; readonly name: string; readonly isForLeader?: boolean }
  | { readonly type: 'cluster'; readonly format: bigint }
  | { readonly type: 'transfer'; readonly id: bigint }
  | { readonly type: 'describe'; readonly format: bigint }
  | { readonly type: 'weight'; readonly weight: bigint }
  | { readonly type: 'batch'; readonly databaseId: bigint; readonly statements: BatchStatements }
  | { readonly type: 'position' }
  /** Answered when the member, in this term, has applied this index. */
  | { readonly type: 'reach'; readonly term: number; readonly index: number }
  /** Answered when the open database has another version than this one, or after `waitMs`. */
  | { readonly type: 'watch'; readonly version: number; readonly waitMs: number }

/** One statement of a BATCH; its parameters are a tuple of schema 1, also when there are none. */
export interface BatchStatement {
  readonly isQuery: boolean
  readonly sql: Uint8Array
  /** Where its parameter tuple begins in the message's body, and how long it is. */
  readonly params: number
  readonly paramsBytes: number
}

/** They are well-formed, and each is decoded when it is reached: to make objects of all would hold the loop. */
export interface BatchStatements extends Iterable<BatchStatement, undefined> {
  readonly length: number
}

/** Of parameters (tuple.ts); empty for none. */
type Tuple = Uint8Array | Pieces

const piecesOf = (tuple: Tuple): readonly Uint8Array[] => (ArrayBuffer.isView(tuple) ? [tuple] : tuple)

export interface ClientBatchStatement {
  readonly isQuery: boolean
  readonly sql: string | Uint8Array
  readonly params: Tuple
}

interface StatementRequest<T extends string> {
  readonly type: T
  readonly schema: Schema
  readonly databaseId: number
  readonly statementId: number
  readonly params: number
}

interface SqlRequest<T extends string> {
  readonly type: T
  readonly schema: Schema
  readonly databaseId: bigint
  readonly sql: Uint8Array
  readonly params: number
}

export type RequestType = Request['type']
type RequestOf<T extends RequestType> = Extract<Request, { readonly type: T }>

/** A request as the client writes it: `params` is the tuple itself; SQL may be a string. */
export type ClientRequest = { readonly [T in RequestType]: ToClient<RequestOf<T>> }[RequestType]
type ToClient<R> = {
  readonly [K in keyof R]: K extends 'params'
    ? Tuple
    : K extends 'sql'
      ? string | Uint8Array
      : K extends 'statements'
        ? readonly ClientBatchStatement[]
        : R[K]
}

export type Response =
  | { readonly type: 'failure'; readonly code: number; readonly message: string }
  /** Id 0n and address '': no leader is known. Legacy servers do not say the id: 0n with an address. */
  | { readonly type: 'server'; readonly id: ServerId; readonly address: string }
  | { readonly type: 'welcome'; readonly heartbeatTimeoutMs: bigint }
  | { readonly type: 'servers'; readonly servers: readonly ServerEntry[] }
  /** `features`: what an OPEN with `asksForFeatures` is told; else 0, as others say. */
  | { readonly type: 'db'; readonly id: number; readonly features: number }
  | {
      readonly type: 'stmt'
      readonly databaseId: number
      readonly statementId: number
      readonly parameterCount: bigint
      /** Byte offset of the text after the statement; only schema 1 says it. */
      readonly tail: bigint | undefined
    }
  | { readonly type: 'result'; readonly lastInsertRowid: bigint; readonly rowsAffected: bigint }
  /** For `decodeRows` of tuple.ts. */
  | { readonly type: 'rows'; readonly body: Uint8Array }
  | { readonly type: 'empty' }
  | { readonly type: 'files'; readonly files: readonly DumpedFile[] }
  | { readonly type: 'metadata'; readonly failureDomain: bigint; readonly weight: bigint }
  /** For `decodeNodeMetrics`. Ours alone. */
  | { readonly type: 'metrics'; readonly json: string }
  | ({ readonly type: 'position' } & Position)
  /** Says something only beside another one of the same connection. */
  | { readonly type: 'version'; readonly version: number }

export type ResponseType = Response['type']
type ResponseOf<T extends ResponseType> = Extract<Response, { readonly type: T }>

// -------------------------------------------------------------------------------------------------------- fields

/** One field of a body in both directions. `Out` is what a client may write where it differs from what is read. */
interface Field<T, Out = T> {
  read(reader: ByteReader, schema: number): T
  write(writer: ByteWriter, value: Out, schema: number): void
}

const u32: Field<number> = { read: (r) => r.u32(), write: (w, v) => w.u32(v) }
const u64: Field<bigint> = { read: (r) => r.u64(), write: (w, v) => w.u64(v) }
const i64: Field<bigint> = { read: (r) => r.i64(), write: (w, v) => w.i64(v) }
/** A word that a number holds exactly. */
const index: Field<number> = { read: (r) => r.index(), write: (w, v) => w.u64(v) }
const text: Field<string> = { read: (r) => r.text(), write: (w, v) => w.text(v) }
/** What is compared byte by byte: names of databases and addresses. */
const name: Field<string> = { read: (r) => r.name(), write: (w, v) => w.text(v) }
/** Of CONNECT, whose length may have grown on the way: it would swallow the announcement of checksums (decision 17). */
const lastName: Field<string> = {
  ...name,
  read(r) {
    const value = r.name()
    if (r.remaining > 0) throw malformed('a CONNECT that goes on behind its address')
    return value
  },
}
const sql: Field<Uint8Array, string | Uint8Array> = { read: (r) => r.textBytes(), write: (w, v) => w.text(v) }
const params: Field<number, Tuple> = {
  read: (r) => r.offset,
  write(w, tuple) {
    for (const piece of piecesOf(tuple)) w.raw(piece)
  },
}
const rest: Field<Uint8Array> = { read: (r) => r.bytes(r.remaining), write: (w, v) => w.raw(v) }
/** A word that nobody reads, and that must be there. */
const unusedWord: Field<undefined> = { read: (r) => void r.u64(), write: (w) => w.u64(0) }
/** Absent: voter, the old request PROMOTE. A code above 2 is not a role. */
const assignedRole: Field<Role | undefined> = {
  read: (r) => (r.remaining === 0 ? 'voter' : roles[Number(r.u64())]),
  write: (w, v) => {
    assert(v !== undefined)
    w.u64(roles.indexOf(v))
  },
}
/** Ours, behind the last field, where C nodes do not look: the word 1. */
const markOfLeader: Field<boolean | undefined> = {
  read: (r) => r.remaining > 0 && r.u64() === 1n,
  write: (w, v) => {
    if (v === true) w.u64(1)
  },
}
/** Only in the answer to a PREPARE of schema 1. */
const tailOffset: Field<bigint | undefined> = {
  read: (r, schema) => (schema === 1 ? r.u64() : undefined),
  write: (w, v) => {
    if (v !== undefined) w.u64(v)
  },
}
/** u64 count, then per server u64 id, text address and, where format 1 was asked for, u64 role. */
const serverList = (format: 0 | 1): Field<readonly ServerEntry[]> => ({
  read(r) {
    const count = r.index()
    const servers: ServerEntry[] = []
    // Ends with the bytes: a server takes at least 16 of them.
    for (let i = 0; i < count; i++) {
      const id = r.u64()
      const address = r.name()
      if (format === 0) {
        servers.push({ id, address, role: undefined })
        continue
      }
      const code = r.u64()
      const role = roles[Number(code)]
      if (role === undefined) throw malformed(`role ${code.toString()}`)
      servers.push({ id, address, role })
    }
    return servers
  },
  write(w, servers) {
    w.u64(servers.length)
    for (const { id, address, role } of servers) {
      w.u64(id).text(address)
      if (format === 0) continue
      assert(role !== undefined)
      w.u64(roles.indexOf(role))
    }
  },
})
/** u64 count, then as many texts. */
const nameList: Field<readonly string[]> = {
  read(r) {
    const names: string[] = []
    // Ends with the bytes: a name takes at least 8 of them.
    for (let left = r.index(); left > 0; left--) names.push(r.name())
    return names
  },
  write(w, names) {
    w.u64(names.length)
    for (const each of names) w.text(each)
  },
}
/** u64 count, then per file text name, u64 length, the bytes. Lengths are whole words: Go does not align (§6.2). */
const fileList: Field<readonly DumpedFile[]> = {
  read(r) {
    const count = r.index()
    const files: DumpedFile[] = []
    for (let i = 0; i < count; i++) files.push({ name: r.text(), content: r.bytes(boundedLength(r)) })
    return files
  },
  write(w, files) {
    w.u64(files.length)
    for (const file of files) {
      writeFileHead(w, { name: file.name, byteLength: file.content.byteLength })
      w.raw(file.content)
    }
  },
}
function writeFileHead(w: ByteWriter, file: FileHead): void {
  assert(file.byteLength % 8 === 0, 'the length of a dumped file is a multiple of 8')
  w.text(file.name).u64(file.byteLength)
}
function boundedLength(r: ByteReader): number {
  const length = r.index()
  if (length > r.remaining) throw malformed(`a file of ${length} bytes in ${r.remaining}`)
  return length
}

/** A message with more closes its connection: all are checked at once. */
export const batchStatementsMax = 100_000

/**
 * u64 count, then per statement: u64 1 for a query, else 0; text SQL; u64 length of the tuple; the tuple, which is one
 * word of zeros where there are no parameters.
 */
const batchStatements: Field<BatchStatements, readonly ClientBatchStatement[]> = {
  read(r) {
    const length = r.index()
    if (length > batchStatementsMax) throw malformed(`a batch of ${length} statements`)
    const first = r.copy()
    for (let i = 0; i < length; i++) {
      r.skip(8)
      r.skipText()
      r.skip(tupleLength(r))
    }
    return new CheckedStatements(first, length)
  },
  write(w, statements) {
    w.u64(statements.length)
    for (const statement of statements) writeBatchStatement(w, statement)
  },
}
function tupleLength(r: ByteReader): number {
  const length = boundedLength(r)
  if (length === 0 || length % 8 !== 0) throw malformed(`a tuple of ${length} bytes`)
  return length
}
function writeBatchStatement(w: ByteWriter, { isQuery, sql, params: tuple }: ClientBatchStatement): void {
  w.u64(isQuery ? 1 : 0).text(sql)
  const tupleBytes = lengthOf(piecesOf(tuple))
  if (tupleBytes === 0) w.u64(8).u64(0)
  else params.write(w.u64(tupleBytes), tuple, 1)
}
class CheckedStatements implements BatchStatements {
  readonly #first: ByteReader
  readonly length: number

  constructor(first: ByteReader, length: number) {
    this.#first = first
    this.length = length
  }

  *[Symbol.iterator](): Generator<BatchStatement, undefined> {
    const r = this.#first.copy()
    for (let i = 0; i < this.length; i++) {
      const isQuery = r.u64() === 1n
      const sql = r.textBytes()
      const paramsBytes = tupleLength(r)
      yield { isQuery, sql, params: r.skip(paramsBytes), paramsBytes }
    }
  }
}

/** Fields in the order of the wire. Keys that start with `_` are on the wire only. */
type Fields<V> = {
  readonly [K in Exclude<keyof V, 'type' | 'schema'>]: Field<V[K], never>
} & { readonly [K in `_${string}`]?: Field<undefined> }

interface Layout {
  readonly code: number
  readonly fields: readonly (readonly [string, Field<unknown>])[]
}

function layout(code: number, fields: object): Layout {
  return { code, fields: Object.entries(fields) as [string, Field<unknown>][] }
}

function readFields(
  fields: Layout['fields'],
  reader: ByteReader,
  schema: number,
  value: Record<string, unknown>,
): void {
  for (const [key, field] of fields) {
    const read = field.read(reader, schema)
    if (!key.startsWith('_')) value[key] = read
  }
}

const writeMessage = (layout: Layout, value: object, schema: number): Buffer =>
  joined(messagePieces(layout, value, schema))

function messagePieces(layout: Layout, value: object, schema: number): Pieces {
  const writer = beginMessage(layout, schema)
  for (const [key, field] of layout.fields) field.write(writer, (value as Record<string, unknown>)[key], schema)
  return finishMessage(writer)
}

const beginMessage = ({ code }: Layout, schema: number): GatherWriter =>
  new GatherWriter().u32(0).u8(code).u8(schema).u16(0)

function finishMessage(writer: GatherWriter): Pieces {
  const message = writer.finishInPieces()
  message[0]!.writeUInt32LE(bodyWords(lengthOf(message) - messageHeaderBytes), 0)
  return message
}

function bodyWords(bodyBytes: number): number {
  assert(bodyBytes % 8 === 0, 'a body is a whole number of words')
  assert(bodyBytes > 0, 'no body is empty')
  return bodyBytes / 8
}

/** The 8 bytes before a body, for bodies that others write (rows, results). */
export function messageHeader(type: number, bodyBytes: number, schema = 0): Buffer {
  return new ByteWriter(messageHeaderBytes).u32(bodyWords(bodyBytes)).u8(type).u8(schema).u16(0).finish()
}

// ------------------------------------------------------------------------------------------------------ requests

interface RequestLayout extends Layout {
  readonly schemaMax: Schema
  /** Of the SQL family: a wrong schema is an SQL error there since dqlite 1.18.2 (client-protocol §1.5). */
  readonly isSql: boolean
  /** As `readFields`, in one literal: what comes thousands of times per second. */
  readonly read?: (reader: ByteReader, schema: Schema) => Request
}

const request = <T extends RequestType>(code: number, fields: Fields<RequestOf<T>>): RequestLayout => ({
  ...layout(code, fields),
  schemaMax: 0,
  isSql: false,
})
const sqlRequest = <T extends RequestType>(
  code: number,
  fields: Fields<RequestOf<T>>,
  read?: (reader: ByteReader, schema: Schema) => RequestOf<T>,
): RequestLayout => ({
  ...layout(code, fields),
  schemaMax: 1,
  isSql: true,
  ...(read === undefined ? {} : { read }),
})

const readStatement =
  <T extends 'exec' | 'query'>(type: T) =>
  (r: ByteReader, schema: Schema): StatementRequest<T> => {
    const databaseId = r.u32()
    return { type, schema, databaseId, statementId: r.u32(), params: r.offset }
  }
const readSql =
  <T extends 'execSql' | 'querySql'>(type: T) =>
  (r: ByteReader, schema: Schema): SqlRequest<T> => {
    const databaseId = r.u64()
    return { type, schema, databaseId, sql: r.textBytes(), params: r.offset }
  }

// client-protocol §5. Code 2, HEARTBEAT, was never implemented by anybody: it is an unknown type.
const requests = {
  leader: request<'leader'>(0, { _unused: unusedWord }),
  client: request<'client'>(1, { id: u64 }),
  open: request<'open'>(3, { name, flags: u64, vfs: text }),
  prepare: sqlRequest<'prepare'>(4, { databaseId: u64, sql }),
  exec: sqlRequest<'exec'>(5, { databaseId: u32, statementId: u32, params }, readStatement('exec')),
  query: sqlRequest<'query'>(6, { databaseId: u32, statementId: u32, params }, readStatement('query')),
  finalize: request<'finalize'>(7, { databaseId: u32, statementId: u32 }),
  execSql: sqlRequest<'execSql'>(8, { databaseId: u64, sql, params }, readSql('execSql')),
  querySql: sqlRequest<'querySql'>(9, { databaseId: u64, sql, params }, readSql('querySql')),
  interrupt: request<'interrupt'>(10, { _databaseId: unusedWord }),
  connect: request<'connect'>(11, { id: u64, address: lastName }),
  add: request<'add'>(12, { id: u64, address: name }),
  assign: request<'assign'>(13, { id: u64, role: assignedRole }),
  remove: request<'remove'>(14, { id: u64 }),
  dump: request<'dump'>(15, { name, isForLeader: markOfLeader }),
  cluster: request<'cluster'>(16, { format: u64 }),
  transfer: request<'transfer'>(17, { id: u64 }),
  describe: request<'describe'>(18, { format: u64 }),
  weight: request<'weight'>(19, { weight: u64 }),
  // Ours alone, and sent only to who has said that it knows it: 1.11 does not answer what it does not know.
  batch: request<'batch'>(200, { databaseId: u64, statements: batchStatements }),
  position: request<'position'>(201, { _unused: unusedWord }),
  reach: request<'reach'>(202, { term: index, index }),
  watch: request<'watch'>(203, { version: index, waitMs: index }),
} as const satisfies Record<RequestType, RequestLayout>

const requestByCode: readonly ([RequestType, RequestLayout] | undefined)[] = byCode(requests)

/** A longer one without SQL is malformed: its texts would be decoded before anybody looks at their length, 100 MB in a second. */
const plainRequestBytesMax = 1024 * 1024

function byCode<K extends string, L extends Layout>(table: Record<K, L>): ([K, L] | undefined)[] {
  const result: ([K, L] | undefined)[] = []
  for (const [type, layout] of Object.entries(table) as [K, L][]) result[layout.code] = [type, layout]
  return result
}

export const interruptCode: number = requests.interrupt.code

/** The message type of CONNECT: what tells a peer from a client (raft-wire §1.1). */
export const connectCode: number = requests.connect.code
/** Of its body, id and address; addresses are short. A longer one ends the connection. */
export const connectBytesMax = 4096

/** The message types of those that ask for statements. */
export const statementCodes = {
  exec: requests.exec.code,
  execSql: requests.execSql.code,
  query: requests.query.code,
  querySql: requests.querySql.code,
} as const

export const unrecognizedRequestText = 'unrecognized request type'
const unrecognizedSchemaText = 'unrecognized schema version'

/**
 * Throws what the answer must be: PARSE or SQLITE_ERROR travel as FAILURE and the connection stays usable (unknown
 * type, unknown schema); MALFORMED closes it (client-protocol §1.5). Bytes after the last field are ignored, except in CONNECT.
 */
export function decodeRequest(message: RawMessage): Request {
  const found = requestByCode[message.type]
  if (found === undefined) throw new DqliteError('PARSE', unrecognizedRequestText)
  const [type, layout] = found
  // CONNECT does not look at the schema (client-protocol §1.4).
  if (message.schema > layout.schemaMax && type !== 'connect')
    throw new DqliteError(layout.isSql ? 'SQLITE_ERROR' : 'PARSE', unrecognizedSchemaText)
  if (layout.read !== undefined) return layout.read(new ByteReader(message.body), message.schema as Schema)
  if (!layout.isSql && type !== 'batch' && message.body.length > plainRequestBytesMax)
    throw malformed(`a request of ${message.body.length} bytes without SQL`)
  const value: Record<string, unknown> = layout.isSql ? { type, schema: message.schema } : { type }
  readFields(layout.fields, new ByteReader(message.body), message.schema, value)
  return value as unknown as Request
}

/** A whole message; large parameters are not copied. Throws BAD_PARAMETER for a text with NUL: the protocol would cut it there. */
export function requestPieces(request: ClientRequest): Pieces {
  for (const key in request) {
    const value: unknown = request[key as keyof ClientRequest]
    if (typeof value === 'string' && value.includes('\0'))
      throw new DqliteError('BAD_PARAMETER', 'a text sent to the server cannot contain NUL')
  }
  return messagePieces(requests[request.type], request, 'schema' in request ? request.schema : 0)
}

export const encodeRequest = (request: ClientRequest): Buffer => joined(requestPieces(request))

/** As `requestPieces` for a BATCH, statement by statement: its caller may pause between two. */
export class BatchWriter {
  readonly #writer = beginMessage(requests.batch, 0)
  #missing: number

  constructor(databaseId: bigint, count: number) {
    this.#writer.u64(databaseId).u64(count)
    this.#missing = count
  }

  add(statement: ClientBatchStatement): void {
    writeBatchStatement(this.#writer, statement)
    this.#missing--
  }

  finish(): Pieces {
    assert(this.#missing === 0)
    return finishMessage(this.#writer)
  }
}

// ----------------------------------------------------------------------------------------------------- responses

const response = <T extends ResponseType>(code: number, fields: Fields<ResponseOf<T>>): Layout => layout(code, fields)

// client-protocol §6.1.
const responses = {
  failure: response<'failure'>(0, { code: failureCode(), message: text }),
  server: response<'server'>(1, { id: u64, address: name }),
  welcome: response<'welcome'>(2, { heartbeatTimeoutMs: u64 }),
  servers: response<'servers'>(3, { servers: serverList(1) }),
  db: response<'db'>(4, { id: u32, features: u32 }),
  stmt: response<'stmt'>(5, { databaseId: u32, statementId: u32, parameterCount: u64, tail: tailOffset }),
  result: response<'result'>(6, { lastInsertRowid: i64, rowsAffected: u64 }),
  rows: response<'rows'>(7, { body: rest }),
  empty: response<'empty'>(8, { _unused: unusedWord }),
  files: response<'files'>(9, { files: fileList }),
  metadata: response<'metadata'>(10, { failureDomain: u64, weight: u64 }),
  metrics: response<'metrics'>(200, { json: text }),
  position: response<'position'>(201, { term: index, index, followers: nameList }),
  version: response<'version'>(203, { version: index }),
} as const satisfies Record<ResponseType, Layout>

// The same codes with the bodies that the request or the protocol word asks for.
const serversFormat0: Layout = layout(responses.servers.code, { servers: serverList(0) })
const serverLegacy: Layout = layout(responses.server.code, { address: name })

function failureCode(): Field<number> {
  return { read: (r) => Number(r.u64()), write: (w, v) => w.u64(v) }
}

const responseByCode: readonly ([ResponseType, Layout] | undefined)[] = byCode(responses)

/** Message types of responses, for those who write bodies elsewhere. */
export const responseCodes: Readonly<Record<ResponseType, number>> = Object.fromEntries(
  Object.entries(responses).map(([type, { code }]) => [type, code]),
) as Record<ResponseType, number>

/** Whole messages with their header. */
export const encodeResponse = {
  failure: (code: number, message: string): Buffer => writeMessage(responses.failure, { code, message }, 0),
  server: (id: ServerId, address: string): Buffer => writeMessage(responses.server, { id, address }, 0),
  serverLegacy: (address: string): Buffer => writeMessage(serverLegacy, { address }, 0),
  welcome: (heartbeatTimeoutMs: number | bigint): Buffer => writeMessage(responses.welcome, { heartbeatTimeoutMs }, 0),
  /** Format 0 leaves the roles out. */
  servers: (servers: readonly { id: ServerId; address: string; role: Role }[], format: 0 | 1): Buffer =>
    writeMessage(format === 0 ? serversFormat0 : responses.servers, { servers }, 0),
  db: (id: number, features = 0): Buffer => writeMessage(responses.db, { id, features }, 0),
  /** With `tail`: the answer to a PREPARE of schema 1. */
  stmt: (stmt: {
    databaseId: number
    statementId: number
    parameterCount: number | bigint
    tail?: number | bigint | undefined
  }): Buffer => writeMessage(responses.stmt, stmt, stmt.tail === undefined ? 0 : 1),
  result: (lastInsertRowid: bigint, rowsAffected: number | bigint): Buffer =>
    writeMessage(responses.result, { lastInsertRowid, rowsAffected }, 0),
  empty: (): Buffer => writeMessage(responses.empty, {}, 0),
  files: (files: readonly DumpedFile[]): Buffer => writeMessage(responses.files, { files }, 0),
  /** The same message in pieces: the content of file i follows piece i, so that nobody holds a whole database twice. */
  filesHeads: (files: readonly FileHead[]): Buffer[] => {
    assert(files.length > 0)
    const pieces = files.map((file, i) => {
      const writer = new ByteWriter()
      if (i === 0) writer.u64(files.length)
      writeFileHead(writer, file)
      return writer.finish()
    })
    const bodyBytes = files.reduce((sum, file, i) => sum + pieces[i]!.length + file.byteLength, 0)
    pieces[0] = Buffer.concat([messageHeader(responses.files.code, bodyBytes), pieces[0]!])
    return pieces
  },
  metadata: (failureDomain: number | bigint, weight: number | bigint): Buffer =>
    writeMessage(responses.metadata, { failureDomain, weight }, 0),
  metrics: (json: string): Buffer => writeMessage(responses.metrics, { json }, 0),
  position: (position: Position): Buffer => writeMessage(responses.position, position, 0),
  version: (version: number): Buffer => writeMessage(responses.version, { version }, 0),
}

/**
 * Throws BAD_RESPONSE. `format`: what the CLUSTER request asked for (the body does not say); `legacy`: the connection
 * began with the legacy word. Bytes after the last field are ignored, except behind a FAILURE (see `trueFailure`).
 */
export function decodeResponse(message: RawMessage, options: { format?: 0 | 1; legacy?: boolean } = {}): Response {
  const found = responseByCode[message.type]
  if (found === undefined) throw new DqliteError('BAD_RESPONSE', `response type ${message.type} does not exist`)
  const [type] = found
  let [, layout] = found
  if (type === 'servers' && options.format === 0) layout = serversFormat0
  const value: Record<string, unknown> = { type }
  if (type === 'server' && options.legacy === true) {
    layout = serverLegacy
    value.id = 0n
  }
  return badResponse(`response ${type}`, () => {
    const reader = new ByteReader(message.body)
    readFields(layout.fields, reader, message.schema, value)
    const response = value as unknown as Response
    return response.type === 'failure' && reader.remaining > 0 ? trueFailure(message.body) : response
  })
}

/** Names bytes that a server should not have sent. */
export function badResponse<T>(what: string, decode: () => T): T {
  try {
    return decode()
  } catch (cause) {
    if (!(cause instanceof DqliteError) || cause.code !== 'MALFORMED') throw cause
    throw new DqliteError('BAD_RESPONSE', `${what}: ${cause.message}`, { cause })
  }
}

const failureCodeMax = 0xffff

/**
 * C servers append the failure of a running query to the rows collected so far and call the whole a FAILURE
 * (client-protocol §7.6): the code then reads as the number of columns. The true code and text are the last fields of
 * the body, so the rows before them are stepped over.
 */
function trueFailure(body: Uint8Array): ResponseOf<'failure'> {
  const reader = new ByteReader(body)
  const columns = reader.index()
  // A DUMP that fails has got as far as the number of files. No row fits between a count and a failure at its side.
  const ofDump = lastFailure(body, reader.offset)
  if (ofDump !== undefined) return ofDump
  if (columns <= body.byteLength / 8) {
    for (let i = 0; i < columns; i++) reader.textBytes()
    for (;;) {
      const failure = lastFailure(body, reader.offset)
      if (failure !== undefined) return failure
      // A statement without columns has no rows either: nothing more can be stepped over.
      if (columns === 0 || reader.remaining === 0) break
      skipRow(reader, columns)
    }
  }
  throw malformed('a FAILURE with bytes after its text that are not rows')
}

/** A code and a text that fill the body to its end. A row cannot look like it: the upper bytes of a code are NUL. */
function lastFailure(body: Uint8Array, offset: number): ResponseOf<'failure'> | undefined {
  if (body.byteLength - offset < 16) return undefined
  const reader = new ByteReader(body, offset)
  const code = reader.u64()
  if (code > BigInt(failureCodeMax) || body.indexOf(0, reader.offset) < 0) return undefined
  const message = reader.text()
  return reader.remaining === 0 ? { type: 'failure', code: Number(code), message } : undefined
}

function skipRow(reader: ByteReader, columns: number): void {
  const types = reader.bytes(rowHeaderBytes(columns))
  for (let column = 0; column < columns; column++) {
    switch (columnType(types, column)) {
      case valueTypes.text:
      case valueTypes.iso8601:
        reader.textBytes()
        break
      case valueTypes.blob:
        reader.blob()
        break
      default:
        reader.bytes(8)
    }
  }
}

// -------------------------------------------------------------------------------------------- what tuples are made of

/** client-protocol §4.1. */
export const valueTypes = {
  integer: 1,
  float: 2,
  text: 3,
  blob: 4,
  null: 5,
  unixTime: 9,
  iso8601: 10,
  boolean: 11,
} as const

/** A row begins with 4 bits per column, padded to whole words (client-protocol §4.3). */
export const rowHeaderBytes = (columns: number): number => pad8(Math.ceil(columns / 2))

/** Column 0 is the low half of byte 0, column 1 its high half. */
export const columnType = (bytes: Uint8Array, column: number, headerOffset = 0): number =>
  (bytes[headerOffset + (column >> 1)]! >> (4 * (column % 2))) & 15

/**
 * Targets: what clients and servers read of each other (client-protocol §3 to §6). The parameters of a request are decoded
 * by native code, and the rows of an answer encoded: both are compared with decoders written here a second time.
 */
import assert from 'node:assert/strict'
import {
  decodeRequest,
  decodeResponse,
  encodeRequest,
  encodeResponse,
  messageHeader,
  responseCodes,
  rowHeaderBytes,
  valueTypes,
  type ClientRequest,
  type Request,
  type Response,
} from '../../lib/codec/client-protocol.js'
import { ByteReader, ByteWriter, pad8 } from '../../lib/codec/bytes.js'
import { MessageStream, messageHeaderBytes, type RawMessage } from '../../lib/codec/message-stream.js'
import { decodeRows, encodeParameters, type SqlValue } from '../../lib/codec/tuple.js'
import { Engine } from '../../lib/engine/engine.js'
import { RowsBuffer, type Connection, type Statement } from '../../lib/engine/connection.js'
import { accepted, cut, same, split, withHow, type Target } from './target.js'

const bodyBytesMax = 64 * 1024

function* messagesOf(bytes: Uint8Array, pattern: number): Generator<RawMessage> {
  const stream = new MessageStream({ bodyBytesMax })
  for (const chunk of cut(bytes, pattern)) {
    stream.push(chunk)
    for (;;) {
      const message = accepted(['MALFORMED'], () => stream.next() ?? 'more')
      if (message === undefined) {
        assert.throws(() => stream.next(), 'a stream that was refused goes on')
        return
      }
      if (message === 'more') break
      yield message
    }
  }
}

const onlyMessage = (bytes: Uint8Array): RawMessage => {
  const [message, ...others] = [...messagesOf(bytes, 0)]
  assert(message !== undefined && others.length === 0, 'an encoder wrote something else than one message')
  return message
}

// ------------------------------------------------------------------------------------------------------ requests

const requestsToSend: readonly ClientRequest[] = [
  { type: 'leader' },
  { type: 'client', id: 7n },
  { type: 'open', name: 'test.db', flags: 6n, vfs: '' },
  { type: 'prepare', schema: 1, databaseId: 0n, sql: 'SELECT 1; SELECT 2' },
  { type: 'exec', schema: 0, databaseId: 0, statementId: 1, params: encodeParameters([1, 'a'], 0) },
  { type: 'query', schema: 1, databaseId: 0, statementId: 1, params: encodeParameters([null, 1.5], 1) },
  { type: 'finalize', databaseId: 0, statementId: 3 },
  { type: 'execSql', schema: 1, databaseId: 0n, sql: 'INSERT INTO t VALUES(?)', params: encodeParameters([1n], 1) },
  { type: 'querySql', schema: 0, databaseId: 0n, sql: 'SELECT ?', params: encodeParameters([Buffer.of(1, 2)], 0) },
  { type: 'interrupt' },
  { type: 'connect', id: 2n, address: '127.0.0.1:9001' },
  { type: 'add', id: 2n ** 64n - 1n, address: 'host:1' },
  { type: 'assign', id: 2n, role: 'spare' },
  { type: 'remove', id: 2n },
  { type: 'dump', name: 'test.db' },
  { type: 'dump', name: 'test.db', isForLeader: true },
  { type: 'cluster', format: 1n },
  { type: 'transfer', id: 3n },
  { type: 'describe', format: 0n },
  { type: 'weight', weight: 5n },
  { type: 'position' },
  { type: 'reach', term: 2, index: 7 },
  { type: 'watch', version: 7, waitMs: 1000 },
  {
    type: 'batch',
    databaseId: 0n,
    statements: [
      { isQuery: false, sql: 'INSERT INTO t VALUES(?)', params: encodeParameters([1], 1) },
      { isQuery: true, sql: 'SELECT 1', params: new Uint8Array() },
    ],
  },
]

/** The request that would be sent to be understood so. `undefined`: a role that does not exist has no name to send. */
function toSend(request: Request, body: Uint8Array): ClientRequest | undefined {
  if (request.type === 'assign' && request.role === undefined) return undefined
  if (request.type === 'batch') {
    const statements = Array.from(request.statements, ({ isQuery, sql, params, paramsBytes }) => ({
      isQuery,
      sql,
      params: body.subarray(params, params + paramsBytes),
    }))
    return { ...request, statements }
  }
  if ('params' in request) return { ...request, params: body.subarray(request.params) }
  return request
}

function checkRequest(message: RawMessage): void {
  const request = accepted(['PARSE', 'SQLITE_ERROR', 'MALFORMED'], () => decodeRequest(message))
  if (request === undefined) return
  const again = toSend(request, message.body)
  if (again === undefined) return
  const written = onlyMessage(encodeRequest(again))
  const read = decodeRequest(written)
  same('the request', toSend(read, written.body), again)
}

export const requestTarget: Target = {
  name: 'client-request',
  seeds: () => [
    ...requestsToSend.map((request, i) => withHow(i % 6, encodeRequest(request))),
    withHow(1, Buffer.concat(requestsToSend.map(encodeRequest))),
  ],
  run(input) {
    const { how, bytes } = split(input)
    for (const message of messagesOf(bytes, how)) checkRequest(message)
  },
}

// ----------------------------------------------------------------------------------------------------- responses

const members = [
  { id: 1n, address: 'a:1', role: 'voter' },
  { id: 2n, address: '', role: 'standby' },
] as const
const blob8 = Buffer.from('12345678')

function encodeAgain(response: Response, options: { format: 0 | 1; legacy: boolean }): Buffer | undefined {
  switch (response.type) {
    case 'failure':
      // Codes beyond 2^53 lose digits: they are no codes.
      return Number.isSafeInteger(response.code) ? encodeResponse.failure(response.code, response.message) : undefined
    case 'server':
      return options.legacy
        ? encodeResponse.serverLegacy(response.address)
        : encodeResponse.server(response.id, response.address)
    case 'welcome':
      return encodeResponse.welcome(response.heartbeatTimeoutMs)
    case 'servers':
      return encodeResponse.servers(
        response.servers.map(({ id, address, role }) => ({ id, address, role: role ?? 'voter' })),
        options.format,
      )
    case 'db':
      return encodeResponse.db(response.id, response.features)
    case 'stmt':
      return encodeResponse.stmt(response)
    case 'result':
      return encodeResponse.result(response.lastInsertRowid, response.rowsAffected)
    case 'rows': {
      if (response.body.length === 0 || response.body.length % 8 !== 0) return undefined
      return Buffer.concat([messageHeader(responseCodes.rows, response.body.length), response.body])
    }
    case 'empty':
      return encodeResponse.empty()
    case 'files':
      return response.files.every(({ content }) => content.length % 8 === 0)
        ? encodeResponse.files(response.files)
        : undefined
    case 'metadata':
      return encodeResponse.metadata(response.failureDomain, response.weight)
    case 'metrics':
      return encodeResponse.metrics(response.json)
    case 'position':
      return encodeResponse.position(response)
    case 'version':
      return encodeResponse.version(response.version)
  }
}

export const responseTarget: Target = {
  name: 'client-response',
  seeds: () =>
    [
      encodeResponse.failure(5, 'database is locked'),
      encodeResponse.server(1n, '127.0.0.1:9001'),
      encodeResponse.serverLegacy('127.0.0.1:9001'),
      encodeResponse.welcome(15000),
      encodeResponse.metrics('{"id":"1"}'),
      encodeResponse.position({ term: 2, index: 7, followers: ['a:1', 'b:2'] }),
      encodeResponse.version(7),
      encodeResponse.servers(members, 0),
      encodeResponse.servers(members, 1),
      encodeResponse.db(0),
      encodeResponse.stmt({ databaseId: 0, statementId: 1, parameterCount: 2 }),
      encodeResponse.stmt({ databaseId: 0, statementId: 1, parameterCount: 2, tail: 9 }),
      encodeResponse.result(-1n, 3),
      encodeResponse.empty(),
      encodeResponse.files([{ name: 'test.db', content: blob8 }]),
      encodeResponse.metadata(1, 2),
      // Rows and the failure that ended them, as C servers write it (client-protocol §7.6).
      Buffer.concat([
        messageHeader(responseCodes.failure, 72),
        new ByteWriter().u64(1).text('a').u64(1).i64(5n).u64(3).text('text').u64(9).text('interrupted').finish(),
      ]),
    ].flatMap((message) => [0, 8, 16, 24].map((how) => withHow(how, message))),
  run(input) {
    const { how, bytes } = split(input)
    const options = { format: (how & 8) === 0 ? 0 : 1, legacy: (how & 16) !== 0 } as const
    for (const message of messagesOf(bytes, how & 7)) {
      const response = accepted(['BAD_RESPONSE'], () => decodeResponse(message, options))
      if (response === undefined) continue
      const written = encodeAgain(response, options)
      if (written === undefined) continue
      same('the response', decodeResponse(onlyMessage(written), options), response)
    }
  },
}

// ---------------------------------------------------------------------------------------------------------- rows

type PlainValue = null | bigint | number | string | Uint8Array | boolean

/** The type code and bytes of a value, by client-protocol §4.1 and §4.3; not the product's: it has none in TypeScript. */
function encodeValue(value: PlainValue): { type: number; bytes: Buffer } {
  if (value === null) return { type: valueTypes.null, bytes: Buffer.alloc(8) }
  if (typeof value === 'bigint') return { type: valueTypes.integer, bytes: new ByteWriter().i64(value).finish() }
  if (typeof value === 'number') return { type: valueTypes.float, bytes: new ByteWriter().f64(value).finish() }
  if (typeof value === 'string') return { type: valueTypes.text, bytes: new ByteWriter().text(value).finish() }
  if (typeof value === 'boolean')
    return { type: valueTypes.boolean, bytes: new ByteWriter().u64(value ? 1 : 0).finish() }
  return { type: valueTypes.blob, bytes: new ByteWriter().blob(value).finish() }
}

function encodeRows(columns: readonly string[], rows: readonly (readonly SqlValue[])[], done: boolean): Buffer {
  const writer = new ByteWriter().u64(columns.length)
  for (const column of columns) writer.text(column)
  for (const row of rows) {
    const cells = row.map((value) => encodeValue(value as PlainValue))
    const header = Buffer.alloc(rowHeaderBytes(columns.length))
    for (const [i, { type }] of cells.entries()) header[i >> 1]! |= i % 2 === 0 ? type : type << 4
    writer.raw(header)
    for (const { bytes } of cells) writer.raw(bytes)
  }
  return writer.raw(Buffer.alloc(8, done ? 0xff : 0xee)).finish()
}

export const rowsTarget: Target = {
  name: 'rows',
  seeds: () => [
    encodeRows([], [], true),
    encodeRows(['a', 'longer name'], [[1n, 'text']], false),
    encodeRows(
      ['a', 'b', 'c', 'd', 'e'],
      [
        [null, 1.5, Buffer.of(1, 2, 3), '', true],
        [-1n, 2n, 3n, 4n, 5n],
      ],
      true,
    ),
    // DATETIME columns: seconds, and a text
    new ByteWriter()
      .u64(2)
      .text('d')
      .text('e')
      .u64(0xa9)
      .i64(86_400n)
      .text('2024-01-02 03:04:05')
      .u64(2n ** 64n - 1n)
      .finish(),
  ],
  run(input) {
    const bytes = Buffer.from(input)
    accepted(['BAD_RESPONSE', 'UNSAFE_INTEGER'], () => decodeRows(bytes))
    const rows = accepted(['BAD_RESPONSE'], () => decodeRows(bytes, { integers: 'bigint', dates: 'raw' }))
    if (rows === undefined) return
    for (const row of rows.rows) assert(row.length === rows.columns.length)
    const again = encodeRows(rows.columns, rows.rows, rows.done)
    same('the rows', decodeRows(again, { integers: 'bigint', dates: 'raw' }), rows)
  },
}

// ---------------------------------------------------------------------------------------- parameters, native code

/** By client-protocol §4.2, a second time and slowly. Undefined: it does not decode. */
function decodeParameters(body: Uint8Array, schema: 0 | 1): PlainValue[] | undefined {
  const reader = new ByteReader(body)
  try {
    if (reader.remaining === 0) return []
    const count = schema === 0 ? reader.u8() : reader.u32()
    const types = reader.bytes(count)
    reader.bytes(pad8(reader.offset) - reader.offset)
    return [...types].map((type): PlainValue => {
      switch (type) {
        case valueTypes.integer:
          return reader.i64()
        case valueTypes.float:
          return reader.f64()
        case valueTypes.text:
        case valueTypes.iso8601:
          return reader.text()
        case valueTypes.blob:
          return Buffer.from(reader.blob())
        case valueTypes.null:
          reader.u64()
          return null
        case valueTypes.boolean:
          return reader.u64() === 0n ? 0n : 1n
        default:
          throw new RangeError('not a type of a parameter')
      }
    })
  } catch {
    return undefined
  }
}

let statement: Statement | undefined
let connection: Connection | undefined
const parameterCount = 5

/** What was bound, as SQLite gives it back. */
function echo(): Statement {
  connection ??= Engine.create().database('fuzz').connect()
  statement ??= connection.prepare(Buffer.from('SELECT ?1, ?2, ?3, ?4, ?5')).statement!
  return statement
}

/** A number NaN is bound as NULL, and -0.0 stays. */
const asBound = (value: PlainValue | undefined): PlainValue =>
  value === undefined || Number.isNaN(value) ? null : value

export const parametersTarget: Target = {
  name: 'parameters',
  seeds: () =>
    ([0, 1] as const).flatMap((schema) => [
      withHow(schema, encodeParameters([1, 2.5, 'text', null, Buffer.of(1, 2, 3)], schema)),
      withHow(schema, encodeParameters([true, new Date(0), '', Buffer.alloc(0), 2n ** 63n - 1n, 6, 7], schema)),
      withHow(schema + 2, encodeParameters(['12345678', -0, Number.MAX_VALUE], schema)),
    ]),
  run(input) {
    const { how, bytes } = split(input)
    const schema = (how & 1) as 0 | 1
    const skip = (how >> 1) & 7
    const expected = decodeParameters(bytes, schema)
    const target = echo()
    // Of its own memory, to the byte.
    const bound = accepted(['SQLITE_ERROR'], () => target.bind(Buffer.from(bytes), 0, schema, skip))
    same('whether the parameters decode', bound, expected?.length)
    if (expected === undefined) return
    const rows = new RowsBuffer()
    assert.equal(target.rows(rows).kind, 'done')
    const answer = onlyMessage(rows.take())
    const decoded = decodeRows(answer.body, { integers: 'bigint', dates: 'raw' })
    assert.equal(answer.body.length % 8, 0)
    assert(answer.body.length >= messageHeaderBytes)
    const wanted = Array.from({ length: parameterCount }, (_, i) => asBound(expected[skip + i]))
    same('what was bound', plain(decoded.rows), plain([wanted]))
  },
}

/** Texts that are not UTF-8 are compared as they are shown. */
const plain = (rows: readonly (readonly SqlValue[])[]): unknown =>
  rows.map((row) => row.map((value) => (value instanceof Uint8Array ? Buffer.from(value) : value)))

/**
 * The client's values: parameters to tuples, rows to values (client-protocol §4). The server has this in native code,
 * where no value becomes an object. Does not know SQL, nor which statement the values belong to.
 */
import { DqliteError } from '../errors.js'
import { ByteReader, GatherWriter, joined, malformed, pad8, type ByteWriter, type Pieces } from './bytes.js'
import { badResponse, columnType, rowHeaderBytes, valueTypes, type Schema } from './client-protocol.js'

// eslint-disable-next-line no-restricted-globals -- Date as a value; nothing here asks what time it is
const DateValue = Date

/**
 * What can be bound and what comes back. A whole number within 2^53 is bound as INTEGER, any other and -0 as REAL; true and
 * false as 1 and 0; a Date as text in UTC. Columns declared BOOLEAN, and DATE, DATETIME or TIMESTAMP, give booleans and
 * Dates.
 */
export type SqlValue = null | number | bigint | string | Uint8Array | boolean | Date

// Not `instanceof`: a test runner gives each file a realm with a Date of its own, and what Node makes is of another.
const tagOf = (value: unknown): string => (typeof value === 'object' ? Object.prototype.toString.call(value) : '')
export const isDate = (value: unknown): value is Date => tagOf(value) === '[object Date]'
export const isBytes = (value: unknown): value is Uint8Array => tagOf(value) === '[object Uint8Array]'

/** Bytes that were transferred to another thread look empty. */
export function isTransferred(bytes: Uint8Array): boolean {
  try {
    if (bytes.length === 0) bytes.at(0)
    return false
  } catch {
    return true
  }
}

// ---------------------------------------------------------------------------------------------------- parameters

/** Bound as REAL though it may be whole. For adapters whose library says the type. */
export class Real {
  constructor(readonly value: number) {}
}

/** How many values the count field of a tuple can say. */
export const parametersMax: Readonly<Record<Schema, number>> = { 0: 0xff, 1: 0xffff_ffff }

// schema 0: u8 count · count × u8 type · zeros up to a whole word · the values
// schema 1: u32 count · the same
/**
 * The bytes after a request's fixed fields; empty without values. Large blobs are not copied. Throws BAD_PARAMETER.
 *
 * A number that is a whole number within 2^53 becomes INTEGER, any other FLOAT; a Date becomes text in UTC with
 * milliseconds, as Go's driver writes it, which sorts and which SQLite's date functions read.
 */
export function parameterPieces(values: readonly SqlValue[], schema: Schema): Pieces {
  if (values.length === 0) return []
  if (values.length > parametersMax[schema])
    throw new DqliteError('BAD_PARAMETER', `${values.length} parameters; at most ${parametersMax[schema]} can be sent`)
  const countBytes = schema === 0 ? 1 : 4
  const headBytes = pad8(countBytes + values.length)
  const writer = new GatherWriter(headBytes + 16 * values.length)
  if (schema === 0) writer.u8(values.length)
  else writer.u32(values.length)
  writer.zeros(headBytes - countBytes)
  // Not forEach, which leaves out what an array does not have: `[, 1]`.
  for (let i = 0; i < values.length; i++) writer.patch(countBytes + i, writeValue(writer, values[i]!, i))
  return writer.finishInPieces()
}

export const encodeParameters = (values: readonly SqlValue[], schema: Schema): Buffer =>
  joined(parameterPieces(values, schema))

const int64Min = -(2n ** 63n)
const int64Max = 2n ** 63n - 1n

/** Writes the payload and says its type. */
function writeValue(writer: ByteWriter, value: SqlValue | Real, position: number): number {
  if (value === null) {
    writer.u64(0)
    return valueTypes.null
  }
  if (typeof value === 'number') {
    // Negative zero is only a FLOAT; NaN is bound as NULL by SQLite.
    if (Number.isSafeInteger(value) && !Object.is(value, -0)) {
      if (value >= 0) writer.u64(value) // the same bytes, without a BigInt
      else writer.i64(BigInt(value))
      return valueTypes.integer
    }
    writer.f64(value)
    return valueTypes.float
  }
  if (typeof value === 'bigint') {
    if (value < int64Min || value > int64Max) throw badParameter(position, 'is beyond 64 bits')
    writer.i64(value)
    return valueTypes.integer
  }
  if (typeof value === 'string') {
    if (value.includes('\0')) throw badParameter(position, 'is a text with NUL, which would be cut there; send a blob')
    writer.text(value)
    return valueTypes.text
  }
  if (typeof value === 'boolean') {
    writer.u64(value ? 1 : 0)
    return valueTypes.boolean
  }
  if (isBytes(value)) {
    writer.blob(value)
    return valueTypes.blob
  }
  if (isDate(value)) {
    const text = dateText(value)
    if (text === undefined) throw badParameter(position, 'is a Date without a time, or beyond the year 9999')
    writer.text(text)
    return valueTypes.iso8601
  }
  if (value instanceof Real) {
    writer.f64(value.value)
    return valueTypes.float
  }
  throw badParameter(position, `is ${aboutUnfit(value)}`)
}

/** By the name that `tagOf` knows a kind of object by. */
const remedies: readonly (readonly [RegExp, string])[] = [
  [/^Temporal\.(?:Instant|ZonedDateTime)$/, 'new Date(it.epochMilliseconds), or String(it)'],
  [/^Temporal\./, 'String(it)'],
  [/ArrayBuffer$/, 'new Uint8Array(it)'],
  [/^(?:\w+Array|DataView)$/, 'new Uint8Array(it.buffer, it.byteOffset, it.byteLength)'],
  [/^Array$/, 'JSON.stringify(it), and for a list write IN (SELECT value FROM json_each(?))'],
  [/^Object$/, 'its values one by one, or JSON.stringify(it) to store it as a text'],
  [/^Promise$/, 'its result: await it'],
]

/** Of what is no `SqlValue`: its type, and what to give in its place. Never its content. */
export function aboutUnfit(value: unknown): string {
  if (value === undefined) return 'undefined, which SQL has not'
  const type = typeof value === 'object' ? tagOf(value).slice('[object '.length, -1) : typeof value
  const remedy = remedies.find(([types]) => types.test(type))?.[1]
  return `of type ${type}, which SQL has not${remedy === undefined ? '' : `; give ${remedy}`}`
}

const badParameter = (position: number, what: string): DqliteError =>
  new DqliteError('BAD_PARAMETER', `parameter ${position + 1} ${what}`)

/**
 * `2024-01-02 03:04:05.5+00:00`: no zeros at the end of the fraction, no dot without one (client-protocol §11.4).
 * `undefined`: it has no time, or no year of four digits.
 */
export function dateText(date: Date): string | undefined {
  const year = date.getUTCFullYear()
  if (!(year >= 0 && year <= 9999)) return undefined
  const iso = date.toISOString()
  const fraction = iso.slice(19, 23).replace(/\.?0+$/, '')
  return `${iso.slice(0, 10)} ${iso.slice(11, 19)}${fraction}+00:00`
}

// ---------------------------------------------------------------------------------------------------------- rows

export interface RowOptions {
  /** `number` (default) throws UNSAFE_INTEGER where a number would lie; `bigint` makes every INTEGER a bigint. */
  readonly integers?: 'number' | 'bigint'
  /**
   * Columns declared DATETIME, DATE or TIMESTAMP. `date` (default): whole seconds and texts in a form that Go's driver
   * reads become Date, other texts stay as they are. `raw`: the number or the text that is stored.
   */
  readonly dates?: 'date' | 'raw'
}

export interface Rows {
  readonly columns: readonly string[]
  readonly rows: SqlValue[][]
  /** False: more ROWS messages follow. */
  readonly done: boolean
}

const doneByte = 0xff
const partByte = 0xee

// u64 columns · columns × text name · rows · a marker of 8 equal bytes, ff (done) or ee (more follows)
// row: 4 bits of type per column, column 0 in the low half of byte 0, up to a whole word · the values
/** The body of a ROWS message. Throws BAD_RESPONSE, UNSAFE_INTEGER. */
export function decodeRows(body: Uint8Array, options: RowOptions = {}): Rows {
  return badResponse('response rows', () => {
    const reader = new ByteReader(body)
    const count = reader.index()
    if (count > reader.remaining / 8) throw malformed(`${count} columns in ${body.byteLength} bytes`)
    const columns: string[] = []
    for (let i = 0; i < count; i++) columns.push(readColumnName(body, reader))
    const rows: SqlValue[][] = []
    for (;;) {
      const marker = readMarker(body, reader)
      if (marker !== undefined) {
        if (reader.remaining > 0) throw malformed('bytes after the end of the rows')
        return { columns, rows, done: marker === doneByte }
      }
      if (count === 0) throw malformed('a row without columns')
      rows.push(readRow(body, reader, columns, options))
    }
  })
}

/** Short ones of ASCII, each in the place of its hash until another one takes that. */
const recentNames = new Array<string>(512).fill('')
const recentNameBytesMax = 64

/** Names come again with each answer. To decode one, and for V8 to find it among its keys, takes longer than a row of a few values. */
function readColumnName(body: Uint8Array, reader: ByteReader): string {
  const start = reader.offset
  let end = start
  let hash = 0
  for (; end < start + recentNameBytesMax && body[end]! > 0 && body[end]! < 0x80; end++)
    hash = (Math.imul(hash, 31) + body[end]!) | 0
  if (body[end] !== 0) return reader.text()
  const place = hash & (recentNames.length - 1)
  const recent = recentNames[place]!
  let isSame = recent.length === end - start
  for (let i = 0; isSame && i < recent.length; i++) isSame = recent.charCodeAt(i) === body[start + i]
  if (!isSame) return (recentNames[place] = reader.text())
  reader.skip(pad8(recent.length + 1))
  return recent
}

/** A marker stands where a row header would; no type is 14 or 15, so its first byte tells (client-protocol §4.3). */
function readMarker(body: Uint8Array, reader: ByteReader): number | undefined {
  const first = body[reader.offset]
  if (first === undefined) throw malformed('rows without an end')
  if (first !== doneByte && first !== partByte) return undefined
  for (let i = 0; i < 8; i++) if (reader.u8() !== first) throw malformed('a broken end of rows')
  return first
}

function readRow(body: Uint8Array, reader: ByteReader, columns: readonly string[], options: RowOptions): SqlValue[] {
  const header = reader.skip(rowHeaderBytes(columns.length))
  const row = new Array<SqlValue>(columns.length)
  for (let i = 0; i < row.length; i++) row[i] = readValue(reader, columnType(body, i, header), columns[i]!, options)
  return row
}

function readValue(reader: ByteReader, type: number, column: string, options: RowOptions): SqlValue {
  switch (type) {
    case valueTypes.integer:
      return options.integers === 'bigint' ? reader.i64() : safe(reader.roundedI64(), column)
    case valueTypes.float:
      return reader.f64()
    case valueTypes.text:
      return reader.text()
    case valueTypes.blob:
      return reader.blobCopy()
    case valueTypes.null:
      reader.skip(8)
      return null
    case valueTypes.unixTime: {
      const seconds = reader.i64()
      const date = options.dates === 'raw' ? undefined : new DateValue(Number(seconds) * 1000)
      if (date !== undefined && !Number.isNaN(date.getTime())) return date
      return integerOf(seconds, column, options)
    }
    case valueTypes.iso8601: {
      const text = reader.text()
      // NULL in such a column arrives as the empty text (client-protocol §4.4).
      if (text === '') return null
      return options.dates === 'raw' ? text : (parseDate(text) ?? text)
    }
    case valueTypes.boolean: {
      // All arms of a UNION have the declared type of one: any integer may come so.
      const value = reader.i64()
      return value === 0n || value === 1n ? value === 1n : integerOf(value, column, options)
    }
    default:
      throw malformed(`value type ${type}`)
  }
}

const integerOf = (value: bigint, column: string, { integers }: RowOptions): SqlValue =>
  integers === 'bigint' ? value : safe(Number(value), column)

function safe(value: number, column: string): number {
  if (!Number.isSafeInteger(value))
    throw new DqliteError(
      'UNSAFE_INTEGER',
      `column ${column} holds an integer that a number cannot; ask for integers as bigint`,
    )
  return value
}

// date · [ T]HH:MM · :SS · .fraction · zone; without zone it is UTC; a Z at the end is allowed anywhere
// (client-protocol §11.4: the layouts of Go's driver).
//   0    5  8  11 14 17
//   2024-12-31 23:59:59.999999999+01:00
const timestamp = /^\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d(?:\.(\d{1,3})\d*)?([+-]\d\d:\d\d)?)?)?Z?$/

/** The calendar repeats. `Date.UTC` would count years below 100 from 1900. */
const cycle = { years: 400, ms: 146_097 * 86_400_000 }

/** 0 behind the end. */
const twoDigits = (text: string, at: number): number =>
  at < text.length ? (text.charCodeAt(at) & 15) * 10 + (text.charCodeAt(at + 1) & 15) : 0

/** `undefined`: not a form that Go's driver reads, or not a day of the calendar. Digits beyond milliseconds are cut off. */
function parseDate(text: string): Date | undefined {
  const match = timestamp.exec(text)
  if (match === null) return undefined
  const year = twoDigits(text, 0) * 100 + twoDigits(text, 2) + cycle.years
  const [month, day] = [twoDigits(text, 5), twoDigits(text, 8)]
  const [hour, minute, second] = [twoDigits(text, 11), twoDigits(text, 14), twoDigits(text, 17)]
  if (month < 1 || month > 12 || day < 1 || hour > 23 || minute > 59 || second > 59) return undefined
  const localMs = DateValue.UTC(year, month - 1, day, hour, minute, second, Number(match[1]?.padEnd(3, '0') ?? 0))
  if (day > 28 && localMs >= DateValue.UTC(year, month)) return undefined
  const zone = match[2] ?? ''
  const zoneMs = (twoDigits(zone, 1) * 60 + twoDigits(zone, 4)) * (zone[0] === '-' ? -60_000 : 60_000)
  return new DateValue(localMs - zoneMs - cycle.ms)
}

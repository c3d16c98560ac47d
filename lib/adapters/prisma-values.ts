/**
 * Values between Prisma and SQLite. They are stored as by Prisma's own adapters, so that a database can move between the two.
 * Does not know how columns are declared, which the protocol does not tell: for models Prisma goes by its schema.
 */
import { ColumnTypeEnum, type ArgScalarType, type ColumnType, type SqlResultSet } from '@prisma/driver-adapter-utils'
import type { RowList } from '../client/row-shape.js'
import { isBytes, isDate, Real, type SqlValue } from '../codec/tuple.js'

export const timestampFormats = ['iso8601', 'unixepoch-ms'] as const
export type TimestampFormat = (typeof timestampFormats)[number]

/** Prisma gives what JSON has no type for as text, with the type beside it. */
export function parameterOf(value: unknown, type: ArgScalarType | undefined, format: TimestampFormat): unknown {
  if (isDate(value)) return format === 'unixepoch-ms' ? value.getTime() : value.toISOString().replace('Z', '+00:00')
  if (typeof value !== 'string' && typeof value !== 'number') return value
  // A Decimal of 7 is stored as an integer: `divide: 2` would make it 3.
  if (type === 'float' || type === 'decimal') return new Real(Number(value))
  if (typeof value === 'number') return value
  if (type === 'int' || type === 'bigint') return BigInt(value)
  if (type === 'datetime') return parameterOf(new Date(value), type, format)
  return type === 'bytes' ? Buffer.from(value, 'base64') : value
}

export const storedValues = { rowMode: 'array', integers: 'bigint', dates: 'raw' } as const

const isWide = (value: SqlValue): boolean => typeof value === 'bigint' && !Number.isSafeInteger(Number(value))

function valueForPrisma(value: SqlValue): unknown {
  if (isWide(value)) return String(value)
  return typeof value === 'bigint' || typeof value === 'boolean' ? Number(value) : value
}

/** Only raw queries go by it. One type is for a whole column: where values differ it is the one that converts none. */
function typeOf(column: readonly SqlValue[]): ColumnType {
  const areAll = (is: (value: SqlValue) => boolean): boolean => column.every((value) => value === null || is(value))
  if (areAll(isBytes)) return ColumnTypeEnum.Bytes
  if (areAll((value) => typeof value === 'boolean')) return ColumnTypeEnum.Boolean
  if (areAll((value) => typeof value === 'string')) return ColumnTypeEnum.Text
  if (areAll((value) => typeof value === 'bigint') && column.some(isWide)) return ColumnTypeEnum.Int64
  return ColumnTypeEnum.UnknownNumber
}

/** `rows`: read as `storedValues`. Those of a statement that gives none have no columns. */
export function resultSetOf(rows: SqlValue[][] | RowList<SqlValue[]>): SqlResultSet {
  const columnNames = 'columns' in rows ? [...rows.columns] : []
  return {
    columnNames,
    columnTypes: columnNames.map((_, i) => typeOf(rows.map((row) => row[i]!))),
    rows: rows.map((row) => row.map(valueForPrisma)),
  }
}

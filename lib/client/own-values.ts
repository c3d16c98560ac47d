/**
 * Values of a statement that stay what they were when it was made. Knows which kinds of values can change; does not know
 * which are allowed.
 */
import { isBytes, isDate, type SqlValue } from '../codec/tuple.js'

/** Values are encoded when a session is free, and again for each try: by then the caller may use array and buffers for others. */
export const copyOf = (parameters: readonly SqlValue[]): SqlValue[] =>
  parameters.map((value) => {
    if (isBytes(value)) return Buffer.from(value)
    return isDate(value) ? new Date(value) : value
  })

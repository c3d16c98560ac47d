/**
 * Values of a statement that stay what they were when it was made. Knows which kinds of values can change; does not know
 * which are allowed.
 */
import { isBytes, isDate, isTransferred, type SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'

/** Values are encoded when a session is free, and again for each try: by then the caller may use array and buffers for others. */
export const copyOf = (parameters: readonly SqlValue[]): SqlValue[] =>
  parameters.map((value) => {
    if (isBytes(value)) return bytesOf(value)
    return isDate(value) ? new Date(value) : value
  })

function bytesOf(value: Uint8Array): Buffer {
  if (isTransferred(value))
    throw new DqliteError('BAD_PARAMETER', 'a value is a buffer whose bytes were transferred: give a copy made before')
  return Buffer.from(value)
}

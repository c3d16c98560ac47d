/**
 * A limit around what may never end. Does not know how to stop it: it is left behind.
 */
import { DqliteError } from '../errors.js'

export async function inTime<T>(what: string, work: Promise<T> | T, limitMs: number): Promise<T> {
  let timer: NodeJS.Timeout | undefined
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new DqliteError('TIMEOUT', `${what} has not ended after ${limitMs} ms`)), limitMs)
  })
  try {
    return await Promise.race([work, late])
  } finally {
    clearTimeout(timer)
  }
}

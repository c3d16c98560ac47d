/** What is thrown where a buffer gets no memory, by who says it. */
import assert from 'node:assert/strict'
import { kMaxLength } from 'node:buffer'

const bytesOfNoMachine = 2 ** 50

function thrownBy(allocate: () => unknown): Error {
  try {
    allocate()
  } catch (error) {
    return error as Error
  }
  assert.fail('there was memory')
}

export const allocationFailures: Record<string, Error> = {
  V8: thrownBy(() => new ArrayBuffer(bytesOfNoMachine)),
  'Node 24': Object.assign(new RangeError('Failed to allocate memory'), { code: 'ERR_MEMORY_ALLOCATION_FAILED' }),
  // Node 20 does not even ask for so much.
  ...(kMaxLength >= bytesOfNoMachine && { 'this Node': thrownBy(() => Buffer.allocUnsafe(bytesOfNoMachine)) }),
}

/**
 * Loaded before each test file if DQLITE_TEST_STALL_MS is set: the loop stands still at random, for up to so long, while threads
 * and other processes go on. So does a busy machine, rarely. Does not know what is tested.
 */
import { isMainThread } from 'node:worker_threads'

const text = process.env.DQLITE_TEST_STALL_MS
const stallMsMax = Number(text)
if (!(stallMsMax > 0)) throw new Error(`DQLITE_TEST_STALL_MS is ${JSON.stringify(text)}; it must be milliseconds`)

const gapMsMax = 100
const neverSignalled = new Int32Array(new SharedArrayBuffer(4))
// Tests and the simulator replace these.
const { setTimeout } = globalThis
const { random } = Math

function stall(): void {
  Atomics.wait(neverSignalled, 0, 0, stallMsMax * random() ** 4) // most are short
  setTimeout(stall, gapMsMax * random()).unref()
}

if (isMainThread) stall()

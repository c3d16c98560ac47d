import test from 'ava'
import { CommitWindow } from '../../lib/node/commit-window.js'

const MB = 1_000_000
const open = () => new CommitWindow({ pipelineBytesMax: 32 * MB, pipelineMsMax: 1000 })

/** It is filled, and all of that committed at this pace: what it is afterwards, in MB. */
function rounds(window: CommitWindow, count: number, bytesPerMs: number): number[] {
  return Array.from({ length: count }, () => {
    window.onCommitted(window.bytes, window.bytes, window.bytes / bytesPerMs)
    return window.bytes / MB
  })
}

test('it shrinks to the pace of a late commit at once, and grows by doubling, as far as the pace and its limit allow', (t) => {
  const window = open()
  t.deepEqual(rounds(window, 2, 1000), [1, 1])
  t.deepEqual(rounds(window, 4, 5000), [2, 4, 5, 5])
  t.deepEqual(rounds(window, 4, Infinity), [10, 20, 32, 32])
})

test('a commit that is in time never narrows it, and one that is late never widens it', (t) => {
  const window = open()
  window.onCommitted(4096, 4096, 1000)
  t.is(window.bytes, 32 * MB)
  rounds(window, 1, 1000)
  window.onCommitted(100 * MB, 100 * MB, 1001)
  t.is(window.bytes, MB)
})

test('however late a commit, a few transactions fit', (t) => {
  const window = open()
  window.onCommitted(4096, 4096, 60_000)
  t.is(window.bytes, 64 * 1024)
})

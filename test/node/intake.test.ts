/** When a message that was cut short is offered again. Whole nodes: small-disk.test.ts. */
import test from 'ava'
import assert from 'node:assert/strict'
import { Intake } from '../../lib/node/intake.js'
import type { Entry } from '../../lib/raft/types.js'

/** Of three entries one has fitted. */
function cutShort() {
  const raft = { term: 1, lastIndex: 0, lastApplied: 0, unappliedBytes: 0 }
  const snapshots = { isAwaited: true, admits: (bytes: number) => bytes <= 8 }
  const areKept: unknown[] = []
  const intake = new Intake({
    raft,
    snapshots,
    step: (event) => {
      assert(event.type === 'receive' && event.message.type === 'appendEntries')
      raft.lastIndex = event.message.entries.length
      areKept.push(event.isKept)
    },
  })
  const entries = [1, 2, 3].map((index): Entry => ({ type: 'barrier', index, term: 1, byteLength: 8 }))
  intake.receive(1n, 'a', { type: 'appendEntries', term: 1, prev: { index: 0, term: 0 }, commitIndex: 0, entries })
  return { raft, snapshots, intake, areKept }
}

test('each time that room is made more of it is taken', (t) => {
  const { raft, intake, areKept } = cutShort()
  for (const lastIndex of [1, 2, 3, 3]) {
    t.is(raft.lastIndex, lastIndex)
    intake.onTick()
    intake.onRoomMade()
  }
  t.deepEqual(areKept, [false, true, true])
})

const reasons: Record<string, (parts: ReturnType<typeof cutShort>) => unknown> = {
  'its term is over': ({ raft }) => raft.term++,
  'nothing waits any more': ({ snapshots }) => (snapshots.isAwaited = false),
}

for (const [reason, bringAbout] of Object.entries(reasons))
  test(`it is dropped when ${reason}`, (t) => {
    const parts = cutShort()
    bringAbout(parts)
    parts.intake.onTick()
    parts.intake.onRoomMade()
    t.is(parts.raft.lastIndex, 1)
  })

/** Limits that are each within their range, and cannot work together. */
import test from 'ava'
import { nodeLimits } from '../lib/options.js'

test('a snapshot that is written too slowly for its sender to see it move is refused beforehand', (t) => {
  const slow = { snapshotBytesPerSecondMax: 2 ** 20 }
  t.throws(() => nodeLimits({ ...slow, installSnapshotTimeoutMs: 3999 }), {
    code: 'BAD_OPTION',
    message: /installSnapshotTimeoutMs is 3999; at a snapshotBytesPerSecondMax of 1048576 it must be at least 4000/,
  })
  for (const values of [slow, { ...slow, installSnapshotTimeoutMs: 4000 }, { installSnapshotTimeoutMs: 100 }])
    t.notThrows(() => nodeLimits(values))
})

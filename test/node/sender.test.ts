import test from 'ava'

import { DqliteError } from '../../lib/errors.js'
import { Sender, signOfLife } from '../../lib/node/sender.js'
import type { Entry, Envelope } from '../../lib/raft/types.js'

const data = (index: number): Uint8Array => Buffer.alloc(16, index)
const stored = (index: number, term = 1): Entry => ({ type: 'command', index, term, byteLength: 16, data: data(index) })
const evicted = (index: number): Entry => ({ type: 'command', index, term: 1, byteLength: 16, data: undefined })
const barrier = (index: number): Entry => ({ type: 'barrier', index, term: 1, byteLength: 8 })

function append(to: bigint, entries: readonly Entry[]): Envelope {
  const prev = { index: (entries[0]?.index ?? 1) - 1, term: 1 }
  return { to, address: `peer ${to}`, message: { type: 'appendEntries', term: 1, prev, commitIndex: 0, entries } }
}

const snapshot = { last: { index: 5, term: 1 }, configuration: { servers: [] }, configurationIndex: 1 }

/** A snapshot of so many bytes never arrives. */
const endless = 7

/** A log that gives so many entries at a time, and what a sender made of it. */
function setup(log: readonly Entry[] | Error, entriesPerRead: number, snapshotBytes?: number) {
  const sent: Envelope[] = []
  const unreachable: bigint[] = []
  const failures: DqliteError[] = []
  const warnings: string[] = []
  const snapshots: bigint[] = []
  const large: bigint[] = []
  const reads: [number, number][] = []
  const progress = { readSteps: 0 }
  let endSnapshot: ((error: Error) => void) | undefined
  const sender = new Sender({
    transport: {
      send: (envelopes) => void sent.push(...envelopes),
      sendLarge: async (envelope) => {
        await new Promise(setImmediate)
        large.push(envelope.to)
        sent.push(envelope)
      },
      sendSnapshot: ({ to }) => {
        snapshots.push(to)
        return snapshotBytes === endless ? new Promise((_, reject) => (endSnapshot = reject)) : Promise.resolve()
      },
      endSnapshots: () => endSnapshot?.(new Error('ended')),
      dropBacklogs: () => undefined,
    },
    directory: {
      log: {
        get readSteps() {
          return progress.readSteps
        },
        read: async (first, last) => {
          reads.push([first, last])
          await new Promise(setImmediate)
          if (log instanceof Error) throw log
          return log.filter(({ index }) => index >= first && index <= last).slice(0, entriesPerRead)
        },
      },
      snapshots: {
        openNewest: async () => {
          if (snapshotBytes === undefined) return undefined
          const content = (async function* () {})()
          return { description: snapshot, contentBytes: snapshotBytes, content, close: () => Promise.resolve() }
        },
      },
    },
    readBytesMax: 1 << 20,
    isOurs: (to) => to === 3n,
    onUnreachable: (to) => unreachable.push(to),
    onWarning: (text) => warnings.push(text),
    onUnread: () => undefined,
    onFailure: (error) => failures.push(error),
  })
  return { sender, sent, unreachable, failures, warnings, snapshots, large, reads, progress }
}

test('evicted entries are read back in pieces of any size, each once, whatever stands between them', async (t) => {
  const log = [stored(1), barrier(2), stored(3), barrier(4), stored(5), stored(6)]
  const wanted = [evicted(1), barrier(2), evicted(3), barrier(4), evicted(5), stored(6)]
  for (const entriesPerRead of [1, 2, 3, 6]) {
    const { sender, sent } = setup(log, entriesPerRead)
    sender.send([append(2n, wanted)])
    t.deepEqual(sent, [])
    while (sent.length === 0) await new Promise(setImmediate)
    t.deepEqual(sent, [append(2n, log)])
  }
})

test('what is still in memory is not read: it may not be on the disk yet', async (t) => {
  const { sender, sent, reads } = setup([stored(1)], 9)
  const message = append(2n, [evicted(1), stored(2), barrier(3)])
  sender.send([message])
  while (sent.length === 0) await new Promise(setImmediate)
  t.deepEqual(sent, [append(2n, [stored(1), stored(2), barrier(3)])])
  t.deepEqual(reads, [[1, 1]])
})

test('messages to a peer keep their order behind a read; other peers do not wait', async (t) => {
  const { sender, sent } = setup([stored(1)], 1)
  const heartbeat2 = append(2n, [])
  const heartbeat3 = append(3n, [])
  sender.send([append(2n, [evicted(1)]), heartbeat2, heartbeat3])
  t.deepEqual(sent, [heartbeat3])
  while (sent.length < 3) await new Promise(setImmediate)
  t.deepEqual(sent, [heartbeat3, append(2n, [stored(1)]), heartbeat2])
})

test('large entries are summed for some turns: what follows to the same peer waits, others do not', async (t) => {
  const { sender, sent, large } = setup([], 1)
  const bytes = 5 * 1024 * 1024
  const big = (index: number): Entry => ({ ...stored(index), byteLength: bytes, data: Buffer.alloc(bytes) }) as Entry
  const messages = [append(2n, [big(1), big(2)]), append(2n, [stored(3)]), append(3n, [big(1)])]
  sender.send(messages)
  t.deepEqual(sent, [messages[2]])
  while (sent.length < 3) await new Promise(setImmediate)
  t.true(sent[1]!.message.type === 'appendEntries' && sent[1]!.message.entries.length === 2)
  t.deepEqual(sent[2], messages[1])
  t.deepEqual(large, [2n])
})

test('entries that were replaced while they were read are not sent under their old position', async (t) => {
  const { sender, sent, unreachable } = setup([stored(1, 7)], 1)
  sender.send([append(2n, [evicted(1)])])
  while (unreachable.length === 0) await new Promise(setImmediate)
  t.deepEqual(unreachable, [2n])
  t.deepEqual(sent, [])
})

test('behind a snapshot questions wait in a bounded number, and closing ends it', async (t) => {
  const { sender, sent, snapshots } = setup([], 1, endless)
  sender.send([{ to: 2n, address: 'peer 2', message: { type: 'installSnapshot', term: 1, snapshot } }])
  for (let i = 0; i < 1000; i++) sender.send([append(2n, []), append(3n, [])])
  sender.send([append(2n, [stored(1)])])
  while (snapshots.length === 0) await new Promise(setImmediate)
  t.is(sent.length, 1000, 'others do not wait')
  await sender.close()
  t.is(sent.length, 1000)
})

test('a snapshot that cannot be sent is reported to Raft, not to the operator', async (t) => {
  const { sender, unreachable, failures } = setup([], 1)
  sender.send([{ to: 2n, address: 'peer', message: { type: 'installSnapshot', term: 1, snapshot } }])
  while (unreachable.length === 0) await new Promise(setImmediate)
  t.deepEqual(unreachable, [2n])
  t.deepEqual(failures, [])
})

test('a snapshot beyond 500 MiB goes to members of ours only; a C member is refused it, with one warning', async (t) => {
  const { sender, unreachable, warnings, snapshots } = setup([], 1, 500 * 1024 * 1024 + 1)
  const install = (to: bigint): Envelope => ({
    to,
    address: `peer ${to}`,
    message: { type: 'installSnapshot', term: 1, snapshot },
  })
  for (let round = 1; round <= 3; round++) {
    sender.send([install(2n), install(3n)])
    while (unreachable.length < round || snapshots.length < round) await new Promise(setImmediate)
  }
  t.deepEqual(unreachable, [2n, 2n, 2n])
  t.deepEqual(snapshots, [3n, 3n, 3n])
  t.is(warnings.length, 1)
  t.regex(warnings[0]!, /peer 2 needs a snapshot of 524288001 bytes, and takes 524288000 at most/)
})

test('a disk that does not give what a member needs is told to the operator, once', async (t) => {
  const { sender, unreachable, warnings } = setup(new DqliteError('DISK_FAILED', 'cannot read open-1: EIO'), 1)
  sender.send([append(2n, [evicted(1)]), append(2n, [evicted(1)])])
  while (unreachable.length < 2) await new Promise(setImmediate)
  t.is(warnings.length, 1)
  t.regex(warnings[0]!, /peer 2 .* cannot read open-1: EIO/)
})

test('a log that is damaged ends the node', async (t) => {
  const damage = new DqliteError('DATA_CORRUPT', 'open-1 is damaged')
  const { sender, failures, unreachable } = setup(damage, 1)
  sender.send([append(2n, [evicted(1)])])
  while (failures.length + unreachable.length === 0) await new Promise(setImmediate)
  t.deepEqual(failures, [damage])
})

test('of what waits behind a read only heartbeats are dropped: not entries, nor a vote', async (t) => {
  const { sender, sent } = setup([stored(1)], 1)
  const message = { type: 'requestVoteResult', term: 2, granted: true, preVote: false } as const
  const kept = [append(2n, [stored(2)]), { to: 2n, address: 'peer 2', message }]
  sender.send([append(2n, [evicted(1)]), ...Array.from({ length: 1000 }, () => append(2n, [])), ...kept])
  while (sent.length === 0) await new Promise(setImmediate)
  t.deepEqual(sent.slice(100), kept)
})

test('a snapshot that is being opened when the node stops is not begun: nothing would end it', async (t) => {
  const { sender, snapshots } = setup([], 1, 1)
  sender.send([{ to: 2n, address: 'peer 2', message: { type: 'installSnapshot', term: 1, snapshot } }])
  await Promise.resolve()
  await sender.close()
  t.deepEqual(snapshots, [])
})

test('who leads no more sends nothing of that term that was being read, or waited behind it', async (t) => {
  const { sender, sent, snapshots, reads } = setup([stored(1), stored(2)], 1, 1)
  const vote = { type: 'requestVoteResult', term: 1, granted: true, preVote: true } as const
  const heartbeat = append(3n, [])
  const kept = [
    { to: 2n, address: 'peer 2', message: vote },
    { ...heartbeat, message: { ...heartbeat.message, term: 2 } },
  ]
  sender.send([{ to: 2n, address: 'peer 2', message: { type: 'installSnapshot', term: 1, snapshot } }])
  sender.send([append(3n, [evicted(1)]), append(3n, [evicted(2)]), heartbeat])
  await Promise.resolve()
  sender.dropBacklogs(1, 'all')
  sender.send(kept)
  while (sender.heldUp.has(2n) || sender.heldUp.has(3n)) await new Promise(setImmediate)
  t.deepEqual({ sent, snapshots, reads }, { sent: kept, snapshots: [], reads: [[1, 1]] })
})

test('behind entries that are read or summed a member of ours gets a sign of life for each heartbeat, while that advances', async (t) => {
  const large: Entry = { ...stored(1), byteLength: 9 << 20 }
  const { sender, sent, reads, progress } = setup([large], 9)
  const beat = (): Envelope[] => {
    sender.send([append(2n, []), append(3n, [])])
    return sent.splice(0)
  }
  const sign = { ...append(3n, []), message: signOfLife(1) }
  sender.send([2n, 3n].map((to) => append(to, [{ ...large, data: undefined } as Entry])))
  while (reads.length < 2) await Promise.resolve()
  t.deepEqual(beat(), [], 'the disk may hang')
  progress.readSteps++
  t.deepEqual(beat(), [sign])
  t.deepEqual(beat(), [])
  await new Promise(setImmediate)
  t.deepEqual(beat(), [sign], 'it is being summed')
  await sender.close()
})

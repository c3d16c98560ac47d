/** Which two logs cannot be of one cluster, and which odd ones can. */
import test from 'ava'
import type { Configuration, Entry } from '../../lib/raft/types.js'
import type { Log } from '../../lib/storage/found-log.js'
import { whyStrangers } from '../../lib/storage/kinship.js'
import { commandEntry } from '../support/entries.js'

const members = (...hosts: string[]): Configuration => ({
  servers: hosts.map((host, i) => ({ id: BigInt(i + 1), address: `${host}:9001`, role: 'voter' })),
})
const configured = (index: number, term: number, configuration: Configuration): Entry => ({
  type: 'configuration',
  index,
  term,
  byteLength: 64,
  configuration,
})

/** Entry 1 is the configuration; then commands of the given terms. */
function log(configuration: Configuration, terms: readonly number[], bytes = 400): Log {
  const commands = terms.map((term, i) => commandEntry(i + 2, bytes, term))
  return { entries: [configured(1, 1, configuration), ...commands], snapshot: undefined }
}

/** What a snapshot at `index` leaves. */
function compacted({ entries }: Log, index: number, trailing = 0): Log {
  const last = entries[index - 1]!
  const first = entries[0]!
  const configuration = first.type === 'configuration' ? first.configuration : members()
  return {
    entries: entries.slice(index - trailing),
    snapshot: {
      name: { term: last.term, index, timestampMs: 1 },
      description: { last: { index, term: last.term }, configuration, configurationIndex: 1 },
    } as Log['snapshot'],
  }
}

const cluster = members('a', 'b', 'c')
const whole = log(cluster, [1, 1, 2, 2, 3, 3])

test('logs of one cluster: behind, ahead, compacted, with a tail that was never committed', (t) => {
  const behind = log(cluster, [1, 1])
  const stale = log(cluster, [1, 1, 2, 2, 2, 2])
  for (const other of [whole, behind, stale, compacted(whole, 4), compacted(whole, 4, 2), compacted(behind, 3)])
    for (const one of [whole, compacted(whole, 5)]) {
      t.is(whyStrangers(one, other), undefined)
      t.is(whyStrangers(other, one), undefined)
    }
})

test('a cluster whose members were all replaced since is the same one', (t) => {
  const moved: Log = { ...whole, entries: [...whole.entries, configured(8, 3, members('x', 'y', 'z'))] }
  t.is(whyStrangers(whole, moved), undefined)
  t.is(whyStrangers(moved, whole), undefined)
})

test('another cluster shows by its members, by an entry of its own, or by the terms below a shared one', (t) => {
  const strange = log(members('x', 'y', 'z'), [1, 1, 2, 2, 3, 3])
  t.regex(whyStrangers(whole, strange)!, /entry 1 of term 1 is another one/)
  t.regex(whyStrangers(compacted(whole, 4), log(members('x', 'y', 'z'), [1]))!, /none of its members/)
  t.regex(whyStrangers(whole, log(members('a', 'y'), [1, 1]))!, /entry 1 of term 1 is another one/)
  t.regex(whyStrangers(whole, log(cluster, [1, 1, 2], 800))!, /entry 4 of term 2 is another one/)
  t.regex(whyStrangers(whole, log(cluster, [1, 2, 2]))!, /entry 3 has term 2, here it has term 1/)
  // Two snapshots: what both hold is committed in both.
  const other = log(cluster, [4, 4, 4, 4, 4, 4])
  t.regex(whyStrangers(compacted(whole, 5), compacted(other, 6, 3))!, /entry 5 has term 4, here it has term 2/)
})

test('what was compacted long ago is not gone through', (t) => {
  const entries = [commandEntry(2 ** 40, 400, 3)]
  let looks = 0
  const old: Log = {
    get entries() {
      if (++looks > 100) throw new Error('a log of one entry was looked at a hundred times')
      return entries
    },
    snapshot: undefined,
  }
  t.is(whyStrangers(old, old), undefined)
})

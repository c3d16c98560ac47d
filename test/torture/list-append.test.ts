/** Each anomaly has a history that shows nothing else, and the checker must name it. */
import test from 'ava'
import { findAnomalies, type Access, type Operation } from '../../lib/torture/list-append.js'

const append = (key: number, value: number): Access => ({ type: 'append', key, value })
const read = (key: number, ...values: number[]): Access => ({ type: 'read', key, values })

const done = (began: number, ended: number, ...accesses: Access[]): Operation => ({
  client: `c${began}`,
  accesses,
  began,
  ended,
  outcome: 'done',
})
const failed = (began: number, ...accesses: Access[]): Operation => ({
  ...done(began, began + 1, ...accesses),
  outcome: 'none',
})
const unknown = (began: number, ...accesses: Access[]): Operation => ({
  ...done(began, began + 1, ...accesses),
  outcome: 'unknown',
})

const good: Readonly<Record<string, readonly Operation[]>> = {
  'an unknown append that was seen, and one that was not': [
    unknown(1, append(1, 10)),
    unknown(3, append(1, 11)),
    done(5, 6, read(1, 10)),
  ],
  'half of an unknown transaction, while nobody who must see the other half has looked': [
    unknown(1, append(1, 10), append(2, 20)),
    done(3, 8, read(1, 10)),
    done(4, 7, read(2)),
  ],
  'a transaction that read a list, appended to it, and saw what it appended to another': [
    done(1, 2, read(2), append(2, 20), append(1, 10), read(1, 10)),
  ],
  'transactions that saw their own appends, and were not committed': [
    failed(1, append(1, 10), read(1, 10)),
    unknown(3, read(1), append(1, 11), read(1, 11)),
    done(5, 6, append(1, 12), read(1, 12)),
  ],
  'a transaction that appends twice to one list': [
    done(1, 2, append(1, 10), append(1, 11)),
    done(3, 4, read(1, 10, 11)),
  ],
  'a transaction between whose reads it appended': [done(1, 2, read(1), append(1, 10), read(1, 10))],
  'concurrent transactions seen in one order': [
    done(1, 9, append(1, 10), append(2, 20)),
    done(2, 8, append(1, 11), append(2, 21)),
    done(10, 11, read(1, 11, 10), read(2, 21, 20)),
  ],
}
for (const [name, history] of Object.entries(good))
  test(`no anomaly is seen in ${name}`, (t) => {
    t.deepEqual(findAnomalies(history), [])
  })

const bad: Readonly<Record<string, { readonly named: string; readonly history: readonly Operation[] }>> = {
  'a transaction that does not see its own append': {
    named: 'internal',
    history: [done(1, 2, append(1, 10), read(1))],
  },
  'a failed transaction that does not see its own append': {
    named: 'internal',
    history: [failed(1, append(1, 10), read(1))],
  },
  'a failed transaction that sees its own append twice': {
    named: 'internal',
    history: [failed(1, append(1, 10), read(1, 10, 10))],
  },
  'a dirty read by a transaction that fails, too': {
    named: 'G1a',
    history: [failed(1, append(1, 10)), failed(3, append(1, 11), read(1, 10, 11))],
  },
  'a stale read by a transaction that fails': {
    named: 'G-single-realtime',
    history: [done(1, 2, append(1, 10)), failed(3, read(1)), done(5, 6, read(1, 10))],
  },
  'a transaction of unknown outcome that was committed though what it had read was changed': {
    named: 'G-single',
    history: [done(1, 6, append(1, 10)), unknown(3, read(1), append(1, 11)), done(7, 8, read(1, 10, 11))],
  },
  'a list that changes between two reads of a transaction': {
    named: 'internal',
    history: [done(1, 4, append(1, 10)), done(2, 3, read(1), read(1, 10))],
  },
  'a value that nobody appended': { named: 'unwritten', history: [done(1, 2, read(1, 10))] },
  'a value in another list than it was appended to': {
    named: 'unwritten',
    history: [done(1, 2, append(1, 10)), done(3, 4, read(1), read(2, 10))],
  },
  'a transaction that sees what it appends later': {
    named: 'internal',
    history: [done(1, 2, read(1, 10), append(1, 10))],
  },
  'a list with the appends of a transaction in another order': {
    named: 'internal',
    history: [done(1, 2, append(1, 10), append(1, 11), append(1, 12)), done(3, 4, read(1, 11, 10, 12))],
  },
  'a value twice in a list': {
    named: 'duplicate',
    history: [done(1, 2, append(1, 10)), done(3, 4, read(1, 10, 10))],
  },
  'a value of a transaction that failed': {
    named: 'G1a',
    history: [failed(1, append(1, 10)), done(3, 4, read(1, 10))],
  },
  'a list between two appends of one transaction': {
    named: 'G1b',
    history: [done(1, 9, append(1, 10), append(1, 11)), done(2, 8, read(1, 10)), done(10, 11, read(1, 10, 11))],
  },
  'two orders of one list': {
    named: 'incompatible-order',
    history: [
      done(1, 9, append(1, 10)),
      done(2, 8, append(1, 11)),
      done(3, 7, read(1, 10, 11)),
      done(10, 12, read(1, 11, 10)),
    ],
  },
  'an acknowledged append that a later read misses': {
    named: 'lost-append',
    history: [done(1, 2, append(1, 10)), done(3, 4, read(1))],
  },
  'a read of half a transaction of unknown outcome': {
    named: 'lost-append',
    history: [unknown(1, append(1, 10), append(2, 20)), done(3, 4, read(1, 10), read(2))],
  },
  'half a transaction of unknown outcome in one list': {
    named: 'lost-append',
    history: [unknown(1, append(1, 10), append(1, 11)), done(3, 4, read(1, 11))],
  },
  'a read that misses what was appended together with what had been seen': {
    named: 'lost-append',
    history: [unknown(1, append(1, 10), append(2, 20)), done(3, 4, read(1, 10)), done(5, 6, read(2))],
  },
  'two transactions whose appends interleave': {
    named: 'G0',
    history: [
      done(1, 9, append(1, 10), append(2, 20)),
      done(2, 8, append(1, 11), append(2, 21)),
      done(10, 11, read(1, 10, 11)),
      done(12, 13, read(2, 21, 20)),
    ],
  },
  'two transactions that saw each other': {
    named: 'G1c',
    history: [done(1, 9, append(1, 10), read(2, 20)), done(2, 8, append(2, 20), read(1, 10))],
  },
  'half of a transaction, by lists': {
    named: 'G-single',
    history: [
      done(1, 9, append(1, 10), append(2, 20)),
      done(2, 3, read(1, 10), read(2)),
      done(10, 11, read(1, 10), read(2, 20)),
    ],
  },
  'an update between a read and its write': {
    named: 'G-single',
    history: [done(1, 9, read(1), append(1, 10)), done(2, 8, append(1, 11)), done(10, 11, read(1, 11, 10))],
  },
  'write skew': {
    named: 'G2',
    history: [
      done(1, 9, read(1), append(2, 20)),
      done(2, 8, read(2), append(1, 10)),
      done(10, 11, read(1, 10), read(2, 20)),
    ],
  },
  'write skew at which nobody looks afterwards': {
    named: 'G2',
    history: [done(1, 9, read(1), append(2, 20)), done(2, 8, read(2), append(1, 10))],
  },
  'half a transaction of unknown outcome, of which the half that is there is read last': {
    named: 'G-single-realtime',
    history: [
      unknown(1, append(1, 10), append(2, 20)),
      done(3, 4, append(2, 21)),
      done(5, 6, read(1)),
      done(7, 8, read(2, 20, 21)),
    ],
  },
  'appends against real time': {
    named: 'G0-realtime',
    history: [done(1, 2, append(1, 10)), done(3, 4, append(1, 11)), done(5, 6, read(1, 11, 10))],
  },
  'a value that was seen before its append began': {
    named: 'G1c-realtime',
    history: [done(1, 2, read(1, 10)), done(3, 4, append(1, 10))],
  },
  'a read from the past': {
    named: 'G-single-realtime',
    history: [done(1, 2, append(1, 10)), done(3, 4, read(1, 10)), done(5, 6, read(1)), done(7, 8, read(1, 10))],
  },
  'two reads that disagree on which of two appends came first, one of which had ended': {
    named: 'G2-realtime',
    history: [
      done(5, 6, append(1, 10)),
      done(7, 8, read(2)),
      done(1, 20, append(2, 20)),
      done(2, 19, read(1), read(2, 20)),
      done(30, 31, read(1, 10), read(2, 20)),
    ],
  },
}
for (const [name, { named, history }] of Object.entries(bad))
  test(`${named} is what ${name} is called`, (t) => {
    t.deepEqual([...new Set(findAnomalies(history).map((anomaly) => anomaly.name))], [named])
  })

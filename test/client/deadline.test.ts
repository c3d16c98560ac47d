import test from 'ava'
import { getEventListeners, setMaxListeners } from 'node:events'
import { Deadline } from '../../lib/client/deadline.js'
import { DqliteError } from '../../lib/errors.js'

test('a signal that may have any number of listeners ends a call like any other', (t) => {
  const stop = new AbortController()
  setMaxListeners(0, stop.signal)
  const deadline = new Deadline({ timeoutMs: 1000, signals: [stop.signal], what: 'the call' })
  stop.abort()
  t.is(deadline.error?.code, 'ABORTED')
})

test('an error of another call as the reason of a signal is only the cause of ABORTED', (t) => {
  const reason = new DqliteError('CONNECTION_LOST', 'of another call')
  const { error } = new Deadline({ timeoutMs: 1000, signals: [AbortSignal.abort(reason)], what: 'the call' })
  t.deepEqual([error?.code, error?.outcome], ['ABORTED', 'none'])
  t.is(error?.cause, reason)
})

test('the calls of one signal have one listener on it, which goes with the last', (t) => {
  const stop = new AbortController()
  const begin = (): Deadline => new Deadline({ timeoutMs: Infinity, signals: [stop.signal], what: 'a call' })
  begin().dispose()
  t.is(getEventListeners(stop.signal, 'abort').length, 0)
  const calls = [begin(), begin(), begin()]
  t.teardown(() => calls.forEach((call) => call.dispose()))
  t.is(getEventListeners(stop.signal, 'abort').length, 1)
  calls[0]!.dispose()
  stop.abort()
  t.deepEqual(
    calls.map(({ error }) => error?.code),
    [undefined, 'ABORTED', 'ABORTED'],
  )
})

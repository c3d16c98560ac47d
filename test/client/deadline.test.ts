import test from 'ava'
import { setMaxListeners } from 'node:events'
import { Deadline } from '../../lib/client/deadline.js'

test('a signal that may have any number of listeners ends a call like any other', (t) => {
  const stop = new AbortController()
  setMaxListeners(0, stop.signal)
  const deadline = new Deadline({ timeoutMs: 1000, signals: [stop.signal], what: 'the call' })
  stop.abort()
  t.is(deadline.error?.code, 'ABORTED')
})

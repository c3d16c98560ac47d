import test from 'ava'
import { Seldom, warningPauseMs } from '../lib/seldom.js'

test('a warning is due at once, and again a pause after it was last given, however often it was asked for', (t) => {
  const warning = new Seldom()
  const asked = [0, 1, warningPauseMs - 1, warningPauseMs, warningPauseMs + 1, 2 * warningPauseMs]
  t.deepEqual(
    asked.filter((nowMs) => warning.isDue(nowMs)),
    [0, warningPauseMs, 2 * warningPauseMs],
  )
})

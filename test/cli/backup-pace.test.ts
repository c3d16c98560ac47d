/** A backup in a sandbox. */
import test from 'ava'
import os from 'node:os'
import { mock } from 'node:test'
import { comeLast } from '../../lib/cli/backup-pace.js'

test('a backup goes on where it may not lower its priority', (t) => {
  const refused = mock.method(os, 'setPriority', () => {
    throw new Error('uv_os_setpriority returned EPERM')
  })
  t.teardown(() => refused.mock.restore())
  t.notThrows(comeLast)
  t.true(refused.mock.callCount() > 0)
})

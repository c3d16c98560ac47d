/** A backup in a sandbox. */
import test from 'ava'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { mock } from 'node:test'
import { comeLast } from '../../lib/cli/backup-pace.js'

test.serial('a backup goes on where it may not lower its priority', (t) => {
  const refused = mock.method(os, 'setPriority', () => {
    throw new Error('uv_os_setpriority returned EPERM')
  })
  t.teardown(() => refused.mock.restore())
  t.notThrows(comeLast)
  t.true(refused.mock.callCount() > 0)
})

test.serial('where it may not list its threads, the first one comes last', (t) => {
  const lowered = mock.method(os, 'setPriority', () => undefined)
  mock.method(fs, 'readdirSync', () => {
    throw new Error("EACCES: permission denied, scandir '/proc/self/task'")
  })
  syncBuiltinESMExports()
  try {
    comeLast()
  } finally {
    mock.restoreAll()
    syncBuiltinESMExports()
  }
  t.like(lowered.mock.calls, [{ arguments: [process.pid, os.constants.priority.PRIORITY_LOW] }])
})

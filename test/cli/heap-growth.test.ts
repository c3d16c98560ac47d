import test from 'ava'
import { mock } from 'node:test'
import { totalmem } from 'node:os'
import v8 from 'node:v8'
import { adaptHeapGrowth } from '../../lib/cli/heap-growth.js'

const GiB = 1024 ** 3

/** The steps that V8 is told of, in a process that has these sizes one after the other. */
function stepsOf(limitBytes: number, ...residentBytes: number[]): string[] {
  let bytes = residentBytes[0]!
  const told = mock.method(v8, 'setFlagsFromString', () => undefined)
  mock.method(process, 'constrainedMemory', () => limitBytes)
  mock.method(process, 'resourceUsage', () => ({ maxRSS: bytes / 1024 }))
  mock.timers.enable({ apis: ['setInterval'] })
  adaptHeapGrowth()
  for (bytes of residentBytes.slice(1)) mock.timers.tick(10_000)
  const steps = told.mock.calls.map(({ arguments: [flag] }) => flag!.replace('--heap-growing-percent=', ''))
  mock.reset()
  return steps
}

test.serial('in a small container little garbage may wait', (t) => {
  t.deepEqual(stepsOf(GiB / 2, GiB / 10, GiB / 5), ['150'])
})

for (const [what, limitBytes] of [
  ['no limit', 0],
  ['a limit above what the machine has', 2 ** 64],
] as const)
  test.serial(`with ${what} much may, until the databases have taken the room`, (t) => {
    const leaving = (...rooms: number[]): number[] => rooms.map((room) => totalmem() - room * GiB)
    t.deepEqual(stepsOf(limitBytes, ...leaving(3, 2.5, 1.5, 1)), ['1500', '150'])
  })

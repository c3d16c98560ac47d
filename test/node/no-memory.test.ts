/** A node or a client that gets no memory. A file of its own: Node's allocator is replaced. */
import test from 'ava'
import { kMaxLength } from 'node:buffer'
import { mock } from 'node:test'
import { isAllocationFailure } from '../../lib/errors.js'
import { connect, DqliteError, Node } from '../../lib/index.js'
import { diskFailure } from '../../lib/node/disk-health.js'
import { freeAddresses } from '../app/support.js'
import { allocationFailures } from '../support/allocation-failures.js'
import { temporaryDirectory } from '../support/temporary.js'

test.afterEach.always(() => mock.restoreAll())

test.serial(
  'a request for which there is no memory is not answered twice: the next call gets its own rows',
  async (t) => {
    const addresses = await freeAddresses(1)
    const node = await Node.start({ id: 1, address: addresses[0]!, dir: temporaryDirectory(t), onWarning: t.log })
    t.teardown(() => node.close())
    await using db = await connect({ addresses, database: 't', sessionsMax: 1 })
    const allocate = Buffer.allocUnsafeSlow.bind(Buffer)
    let hasRefused = false
    mock.method(Buffer, 'allocUnsafeSlow', (bytes: number) => {
      if (hasRefused || bytes < 1e6) return allocate(bytes)
      hasRefused = /gateway/.test(new Error().stack!)
      if (hasRefused) throw new RangeError('Array buffer allocation failed')
      return allocate(bytes)
    })
    // A read is sent again.
    t.deepEqual([...(await db.query('SELECT length(?) AS a', [Buffer.alloc(2e6)]))], [{ a: 2e6 }])
    t.true(hasRefused)
    t.deepEqual([...(await db.query("SELECT 'next' AS a"))], [{ a: 'next' }])
  },
)

for (const [what, caller] of [
  ['bytes that have arrived', /#take .*direct-socket/],
  ['the request that ends a stream', /Session\.cancel/],
] as const)
  test.serial(`without memory for ${what} one connection ends, and the next call gets its own rows`, async (t) => {
    const addresses = await freeAddresses(1)
    const node = await Node.start({ id: 1, address: addresses[0]!, dir: temporaryDirectory(t), onWarning: t.log })
    t.teardown(() => node.close())
    await using db = await connect({ addresses, database: 't', sessionsMax: 1 })
    const allocate = Buffer.allocUnsafe.bind(Buffer)
    let hasRefused = false
    mock.method(Buffer, 'allocUnsafe', (bytes: number) => {
      if (hasRefused || !caller.test(new Error().stack!)) return allocate(bytes)
      hasRefused = true
      throw new RangeError('Array buffer allocation failed')
    })
    const rows = db.stream('WITH c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT n FROM c')
    await rows.next()
    await rows.return()
    t.true(hasRefused)
    t.deepEqual([...(await db.query("SELECT 'next' AS a"))], [{ a: 'next' }])
  })

for (const [who, cause] of Object.entries(allocationFailures))
  test.serial(`a log without memory is not blamed on the disk, as ${who} says it`, (t) => {
    t.regex(diskFailure(new DqliteError('DISK_FAILED', 'no entry', { cause }), '/data').message, /with more memory$/)
  })

test.serial('this Node says it in one of these ways', (t) => {
  const bytesOfNoMachine = 2 ** 50
  t.true(isAllocationFailure(t.throws(() => new ArrayBuffer(bytesOfNoMachine))))
  if (kMaxLength > bytesOfNoMachine) t.true(isAllocationFailure(t.throws(() => Buffer.allocUnsafe(bytesOfNoMachine))))
})

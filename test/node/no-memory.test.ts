/** A node that gets no memory for a large request. A file of its own: Node's allocator is replaced. */
import test from 'ava'
import { mock } from 'node:test'
import { connect, Node } from '../../lib/index.js'
import { freeAddresses } from '../app/support.js'
import { temporaryDirectory } from '../support/temporary.js'

test('a request for which there is no memory is not answered twice: the next call gets its own rows', async (t) => {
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
})

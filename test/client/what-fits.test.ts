/** What would be cut, or taken for something else, on its way to a node is refused before it leaves. */
import test from 'ava'
import { clientOf, startNodes } from '../support/nodes.js'

test('a request above what the node takes is TOO_BIG, and known not to be done', async (t) => {
  const db = clientOf(t, await startNodes(t, 1, { limits: { requestBytesMax: 65_536 } }))
  await db.exec('CREATE TABLE t (x)')
  await db.exec('INSERT INTO t VALUES (?)', [Buffer.alloc(65_400)])
  const large = [Buffer.alloc(65_536)]
  for (const call of [() => db.exec('INSERT INTO t VALUES (?)', large), () => db.query('SELECT ?', large)])
    t.like(await t.throwsAsync(call, { message: /at most 65536/ }), { code: 'TOO_BIG', outcome: 'none' })
})

test('so is one above what it takes of all clients together', async (t) => {
  const db = clientOf(t, await startNodes(t, 1, { limits: { incomingBytesMax: 2 ** 20 } }))
  await db.query('SELECT length(?)', [Buffer.alloc(1_040_000)])
  await t.throwsAsync(db.exec('CREATE TABLE t AS SELECT ?', [Buffer.alloc(2 ** 20)]), { code: 'TOO_BIG' })
})

test('half a character in the name of a database, or in a key, is refused: all halves are the same in UTF-8', async (t) => {
  const nodes = await startNodes(t, 1)
  const [whole, half] = ['a😀', 'a😀'.slice(0, 2)]
  t.throws(() => clientOf(t, nodes, { database: half }), { code: 'BAD_OPTION', message: /database.*half a character/ })
  const db = clientOf(t, nodes, { database: whole })
  await t.throwsAsync(db.exec('CREATE TABLE t (x)', [], { key: half }), { code: 'BAD_OPTION', message: /key/ })
  await db.exec('CREATE TABLE t (x)', [], { key: whole })
})

test('the address of a Unix socket that the system would cut is refused', (t) => {
  for (const first of ['/', '@a']) {
    clientOf(t, [], { addresses: [first + 'é'.repeat(53)] })
    t.throws(() => clientOf(t, [], { addresses: [first + 'é'.repeat(54)] }), { message: /at most 107 bytes/ })
  }
})

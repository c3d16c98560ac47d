/** Time limits that are as good as none: what ends a call then, and what must not. */
import test from 'ava'
import { clientOf, fakeServer } from '../support/client-setup.js'
import { rowsMessage } from '../support/fake-server.js'

test('a leader that falls silent before it has opened the database is not waited for when there is another', async (t) => {
  const next = await fakeServer(t)
  const silent = await fakeServer(t, (request) => {
    if (request.type === 'open') next.leader = next.address
    return next.leader === next.address ? 'answered' : undefined
  })
  next.leader = silent.address
  const db = clientOf(t, [silent, next], { probeTimeoutMs: 100, timeoutMs: 3_600_000 })
  await db.exec('INSERT INTO t VALUES (1)')
  t.deepEqual([silent.asked('open'), silent.asked('INSERT'), next.asked('INSERT')], [1, 0, 1])
})

test('to leave a stream without a time limit does not cost its transaction', async (t) => {
  const server = await fakeServer(t, (request, connection) => {
    if (request.type !== 'querySql') return undefined
    connection.send(rowsMessage(['n'], [[1]], { done: false }))
    // Later than the millisecond that Node makes of a time that is too long for it.
    return new Promise((resolve) => setTimeout(() => resolve(connection.send(rowsMessage(['n'], [[2]]))), 100))
  })
  await clientOf(t, [server]).transaction(async (tx) => {
    for await (const row of tx.stream('SELECT n FROM t', [], { timeoutMs: Infinity })) if (row.n === 1) break
  })
  t.deepEqual([server.asked('BEGIN'), server.asked('COMMIT')], [1, 1])
})

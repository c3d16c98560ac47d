/** How a node that catches up with its own log shares the loop. */
import test from 'ava'
import { connect } from '../../lib/client/client.js'
import { type Applied, Database } from '../../lib/engine/database.js'
import { freePorts } from '../../lib/cli/node-process.js'
import { Node } from '../../lib/node/node.js'
import { temporaryDirectory } from '../support/temporary.js'

const KiB = 1024

test('what is applied in one turn of the loop is bounded, however much is committed', async (t) => {
  const dir = temporaryDirectory(t)
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port!}`
  const committedBytesMax = 256 * KiB
  const options = { id: 1n, address, dir, limits: { committedBytesMax } }
  const rows = 100
  let node = await Node.start(options)
  let client = await connect({ addresses: [address], database: 'app' })
  await client.exec('CREATE TABLE a (x)')
  for (let i = 0; i < rows; i++) await client.exec('INSERT INTO a VALUES (zeroblob(60000))')
  await client.close()
  await node.close()

  let turn = 0
  let isCounting = true
  const countTurn = (): void => {
    turn++
    if (isCounting) setImmediate(countTurn)
  }
  setImmediate(countTurn)
  const appliedIn = new Map<number, number>()
  const apply = Object.getOwnPropertyDescriptor(Database.prototype, 'apply')!
  const applyNow = apply.value as (this: Database, command: Uint8Array) => Applied
  Database.prototype.apply = function (this: Database, command) {
    appliedIn.set(turn, (appliedIn.get(turn) ?? 0) + command.byteLength)
    return applyNow.call(this, command)
  }
  try {
    node = await Node.start(options)
    client = await connect({ addresses: [address], database: 'app' })
    t.deepEqual(await client.query('SELECT count(*) AS n FROM a'), [{ n: rows }])
  } finally {
    isCounting = false
    Object.defineProperty(Database.prototype, 'apply', apply)
  }
  await client.close()
  await node.close()
  const applied = [...appliedIn.values()]
  t.true(applied.reduce((sum, bytes) => sum + bytes) > rows * 60_000)
  // The end of one budget and the beginning of the next may fall between two counts.
  t.true(Math.max(...applied) <= 2 * committedBytesMax + 70_000, `${Math.max(...applied)} bytes in a turn`)
})

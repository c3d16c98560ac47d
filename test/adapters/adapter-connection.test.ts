import anyTest from 'ava'
import { Readable } from 'node:stream'
import { Connection } from '../../lib/adapters/adapter-connection.js'
import { lossyNetwork, withCluster } from './setup.js'

const test = anyTest.serial
const open = withCluster(anyTest, 1)

test('a stream behind a BEGIN that still waits is in its transaction, or fails with it', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const client = await open('waiting', { dial })
  await client.exec('CREATE TABLE a (n)')
  const connection = new Connection(client)
  const read = () => Readable.from(connection.stream('SELECT n FROM a')).toArray()
  const [, , rows] = await Promise.all([connection.begin(), connection.execute('INSERT INTO a VALUES (1)'), read()])
  t.deepEqual(rows, [{ n: 1 }])
  await connection.rollback()
  // A plain BEGIN the client would say again.
  connection.setForeignKeys(false)
  cutAfter('foreign_keys = OFF')
  const lost = { code: 'CONNECTION_LOST' }
  await Promise.all([t.throwsAsync(connection.begin(), lost), t.throwsAsync(read(), lost)])
})

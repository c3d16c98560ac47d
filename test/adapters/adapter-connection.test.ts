import anyTest from 'ava'
import { Readable } from 'node:stream'
import { Connection } from '../../lib/adapters/adapter-connection.js'
import { withCluster } from './setup.js'

const test = anyTest.serial
const open = withCluster(anyTest, 1)

test('a stream behind a BEGIN that still waits is in its transaction, or fails with it', async (t) => {
  const client = await open('waiting')
  await client.exec('CREATE TABLE a (n)')
  const connection = new Connection(client)
  const read = () => Readable.from(connection.stream('SELECT n FROM a')).toArray()
  const [, , rows] = await Promise.all([connection.begin(), connection.execute('INSERT INTO a VALUES (1)'), read()])
  t.deepEqual(rows, [{ n: 1 }])
  await connection.rollback()
  const lost = { message: 'no BEGIN' }
  client.transaction = () => Promise.reject(new Error(lost.message))
  await Promise.all([t.throwsAsync(connection.begin(), lost), t.throwsAsync(read(), lost)])
})

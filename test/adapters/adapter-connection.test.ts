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

test('a text may switch foreign keys off and on again; one that would leave them changed is refused', async (t) => {
  const client = await open('texts')
  await client.exec('CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (id REFERENCES parent)')
  const connection = new Connection(client)
  const [off, on, orphan] = ['PRAGMA foreign_keys=OFF', 'PRAGMA foreign_keys=ON', 'INSERT INTO child VALUES (7)']
  await connection.execute(`DELETE FROM child; ${off}; ${orphan}; ${on}`)
  await t.throwsAsync(connection.execute(`${off}; ${orphan}`), { message: /send it by itself/ })
  await t.throwsAsync(client.exec(`DELETE FROM child; ${off};`), { message: /would be gone with its call/ })
  await connection.execute(off)
  await t.throwsAsync(connection.execute(`${orphan}; ${on}`), { message: /send it by itself/ })
  t.is((await client.query('SELECT * FROM child')).length, 1)
})

test('without foreign keys VACUUM works, and a savepoint needs a transaction, as with them', async (t) => {
  const connection = new Connection(await open('vacuum'))
  await connection.execute('PRAGMA foreign_keys=OFF')
  await t.throwsAsync(connection.execute('SAVEPOINT a'), { message: /transaction/ })
  await t.notThrowsAsync(connection.execute('VACUUM'))
})

import anyTest from 'ava'
import { inMigration } from '../../lib/adapters/sql-migrations.js'
import { lossyNetwork, withCluster } from './setup.js'

const test = anyTest.serial
const open = withCluster(anyTest, 1)

test('a migration that loses its connection three times is in doubt only if a COMMIT had no answer', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const client = await open('lost', { dial })
  for (const [outcome, ...cuts] of [
    ['none', 'CREATE', 'CREATE', 'CREATE'],
    ['unknown', 'COMMIT', 'CREATE', 'CREATE'],
    ['unknown', 'CREATE', 'CREATE', 'COMMIT'],
  ]) {
    const migration = inMigration(client, [], (tx) => {
      cutAfter(cuts.shift()!)
      return tx.exec('CREATE TABLE IF NOT EXISTS a (n)')
    })
    t.like(await t.throwsAsync(migration), { code: 'CONNECTION_LOST', outcome })
    t.deepEqual(cuts, [])
  }
})

test('a migration whose COMMIT had no answer stays in doubt if SQLite refuses the next run', async (t) => {
  const { dial, cutAfter } = lossyNetwork()
  const client = await open('refused', { dial })
  const texts = ['CREATE TABLE done (n)', 'SELECT * FROM missing']
  cutAfter('COMMIT')
  t.like(await t.throwsAsync(inMigration(client, [], (tx) => tx.exec(texts.shift()!))), { outcome: 'unknown' })
  await t.notThrowsAsync(client.query('SELECT * FROM done'))
})

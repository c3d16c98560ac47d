/** Names that C dqlite 1.11 confuses, in a log of ours and in snapshots. Those in a log of C are in interop/mixed-cluster.test.ts. */
import test from 'ava'
import { encodeContentHeader, encodeDatabaseHeader } from '../../lib/codec/data-directory.js'
import { Engine } from '../../lib/engine/engine.js'
import { inspect } from '../../lib/node/inspection.js'
import { Node } from '../../lib/node/node.js'
import { StateMachine } from '../../lib/node/state-machine.js'
import { freeAddress } from '../support/cluster.js'
import { clientOf } from '../support/nodes.js'
import { inChunks } from '../support/snapshot-content.js'
import { smallReserve, temporaryDirectory } from '../support/temporary.js'

test('inspect names a pair that C 1.11 would confuse until a snapshot has it, and a start says nothing', async (t) => {
  const warnings: string[] = []
  const onWarning = (text: string): void => void warnings.push(text)
  const options = { id: 1, address: await freeAddress(), dir: temporaryDirectory(t), onWarning }
  const remarks = async (): Promise<string[]> =>
    (await inspect(options.dir)).irregularities.filter((text) => text.includes('made after'))
  {
    await using node = await Node.start({ ...options, limits: smallReserve })
    for (const database of ['tenant10', 'tenant1', 'tenant100', 'tenant1'])
      await clientOf(t, [node], { database }).exec('CREATE TABLE IF NOT EXISTS a (x); INSERT INTO a VALUES (1)')
  }
  t.deepEqual(await remarks(), [
    'database "tenant1" was made after "tenant10", and C dqlite 1.11 would write both into one file: ' +
      'give it this directory only after the next snapshot',
  ])
  {
    await using node = await Node.start({ ...options, limits: { ...smallReserve, snapshotThreshold: 4 } })
    const db = clientOf(t, [node], { database: 'tenant1' })
    while (node.metrics().snapshot.index < 8) await db.exec('INSERT INTO a VALUES (2)')
  }
  t.deepEqual(await remarks(), [])
  t.deepEqual(warnings, [])
})

test('a snapshot with the longer name first is one of C, and is told of', async (t) => {
  const engine = Engine.create()
  t.teardown(() => engine.close())
  const stateMachine = new StateMachine(engine, { checkpointFrames: 1000 })
  const told: string[] = []
  stateMachine.onConfusedNames = { madeByC: (text) => void told.push(text.split('.')[0]!) }
  const names = ['a', 'ab', 'shop_log', 'log', 'shop']
  const databases = names.map((name) => encodeDatabaseHeader(name, 0, 0))
  await stateMachine.restore(inChunks(Buffer.concat([encodeContentHeader(names.length), ...databases]), 1000))
  t.deepEqual(told, ['database "shop" was made after "shop_log" by C dqlite'])
})

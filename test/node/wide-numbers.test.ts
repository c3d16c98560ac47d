/** Whole nodes whose indexes and terms outgrow 31 and 32 bits, as the indexes of a busy cluster do. */
import test from 'ava'
import { mkdir, writeFile } from 'node:fs/promises'
import path from 'node:path'
import * as format from '../../lib/codec/data-directory.js'
import { inspect } from '../../lib/node/inspection.js'
import { Node } from '../../lib/node/node.js'
import { storageAddon } from '../../lib/storage/addon-storage.js'
import { freeAddresses } from '../app/support.js'
import { clientOf } from '../support/nodes.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

for (const bits of [31, 32])
  test(`indexes and terms pass 2^${bits}`, async (t) => {
    const edge = 2 ** bits
    const root = temporaryDirectory(t)
    const dirOf = (i: number) => path.join(root, String(i))
    const addresses = await freeAddresses(3)
    const last = { term: edge - 1, index: edge - 20, timestampMs: 1 }
    const configuration = { servers: [{ id: 1n, address: addresses[0]!, role: 'voter' as const }] }
    await mkdir(dirOf(0))
    for (const [name, bytes] of Object.entries({
      metadata1: format.encodeMetadata({ version: 1, term: last.term, votedFor: undefined }),
      [format.snapshotFileName(last)]: format.encodeContentHeader(0),
      [format.snapshotMetaFileName(last)]: format.encodeSnapshotMeta(
        { configuration, configurationIndex: 1 },
        (...given) => storageAddon.crc32(...given),
      ),
    }))
      await writeFile(path.join(dirOf(0), name), bytes)
    const start = async (i: number) => {
      const limits = { snapshotThreshold: 8, snapshotTrailing: 8 }
      const node = await Node.start({ id: i + 1, address: addresses[i]!, dir: dirOf(i), limits })
      t.teardown(() => node.close())
      return node
    }
    const nodes = await Promise.all([0, 1, 2].map(start))
    const client = clientOf(t, nodes, { readFrom: 'follower' })
    for (const { id, address } of nodes.slice(1)) await client.add({ id, address })
    await client.exec('CREATE TABLE t (n)')
    await nodes[2]!.close()
    const sql = 'SELECT count(*) AS rows FROM t'
    const watch = client.watch(sql, [], { pauseMs: 0 })
    let rows = 0
    const write = async () => {
      await client.exec('INSERT INTO t VALUES (?)', [++rows])
      t.like(await client.query(sql), [{ rows }])
      t.like((await watch.next()).value, [{ rows }])
    }
    while (nodes[0]!.metrics().snapshot.index < edge + 30) await write()
    nodes[2] = await start(2)
    await until(() => nodes[2]!.metrics().snapshotsInstalled > 0)
    await client.transfer(3)
    await write()
    for (const node of nodes) await node.close()
    const { lastEntry, databases } = await inspect(dirOf(2))
    t.true(lastEntry!.index > edge && lastEntry!.term >= edge)
    t.like(databases, [{ tables: { t: rows } }])
    await Promise.all([0, 1, 2].map(start))
    await write()
  })

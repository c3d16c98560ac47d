/** Two clusters with the same ids and addresses, and how a member comes to know its own (decision 36). */
import test, { type ExecutionContext } from 'ava'
import { once } from 'node:events'
import { mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { Client } from '../../lib/client/client.js'
import { encodeConnect, encodeMessage } from '../../lib/codec/peer-protocol.js'
import { dial } from '../../lib/network/dial.js'
import { Node } from '../../lib/node/node.js'
import type { AppendEntries, RequestVote } from '../../lib/raft/types.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { diagnoseDirectory } from '../../lib/storage/diagnosis.js'
import { NodeDisk } from '../../lib/storage/disk.js'
import { readSurvivor, recover } from '../../lib/storage/offline.js'
import { freeAddresses } from '../app/support.js'
import { append, barrier, requestVote } from '../raft/support.js'
import { dqlite } from '../support/command.js'
import { removeDirectory, temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

async function machines(t: ExecutionContext) {
  const root = temporaryDirectory(t)
  const addresses = await freeAddresses(3)
  const dirOf = (id: number): string => path.join(root, String(id))
  const warnings: string[] = []
  const start = async (id: number): Promise<Node> => {
    const onWarning = (text: string): void => void warnings.push(`${id}: ${text}`)
    const node = await Node.start({
      id,
      address: addresses[id - 1]!,
      dir: dirOf(id),
      networkLatencyNs: 60e6,
      onWarning,
    })
    t.teardown(() => node.close())
    return node
  }
  const db = new Client({ addresses, database: 'db', timeoutMs: 60_000 })
  t.teardown(() => db.close())
  /** With a table of this name. */
  const found = async (ids: number[], table: string): Promise<Node[]> => {
    const nodes = await Promise.all(ids.map(start))
    await db.exec(`CREATE TABLE ${table} (n)`)
    for (const { id, address } of nodes.slice(1)) await db.add({ id, address })
    await until(() => nodes.every(({ status }) => status.lastPersisted === nodes[0]!.status.lastIndex))
    return nodes
  }
  const marksOf = (id: number): string[] => readdirSync(dirOf(id)).filter((name) => name.startsWith('dqlite-cluster-'))
  const mark = (id: number): void => {
    mkdirSync(dirOf(id), { recursive: true })
    writeFileSync(path.join(dirOf(id), 'dqlite-cluster-0000abcd'), '')
  }
  return { db, dirOf, found, mark, marksOf, start, warnings }
}

const clusterOf = (node: Node): string | undefined => node.metrics().cluster

/** As member 9 of that cluster; until the node has read it all, or hung up. */
async function tell(node: Node, cluster: number, message: AppendEntries | RequestVote): Promise<void> {
  const socket = await dial(node.address, { timeoutMs: 60_000 })
  socket.end(
    Buffer.concat([encodeConnect(9n, '@nobody', crc32, node.id, cluster), ...encodeMessage(message, 9n, crc32)]),
  )
  await once(socket.resume(), 'close')
}

test.serial(
  'a survivor with a longer log is not elected by a cluster that was founded in the place of its own',
  async (t) => {
    const { db, dirOf, found, start, warnings } = await machines(t)
    const old = await found([1, 2, 3], 'old')
    for (let n = 0; n < 20; n++) await db.exec('INSERT INTO old VALUES (1)')
    await until(() => old[2]!.status.lastPersisted >= 20)
    await Promise.all(old.map((node) => node.close()))
    for (const id of [1, 2]) await removeDirectory(dirOf(id))
    const anew = await found([1, 2], 'anew')
    for (const node of anew.toReversed()) await node.close()

    const [voter, survivor] = await Promise.all([start(2), start(3)])
    const isRefused = (): boolean => warnings.some((text) => /^2: .* server 3 .* refused: it is of cluster/.test(text))
    await until(() => isRefused() || survivor.status.state === 'leader')
    t.true(isRefused())
    t.not(clusterOf(voter), clusterOf(survivor))
    await start(1)
    t.deepEqual([...(await db.query('SELECT name FROM sqlite_schema'))], [{ name: 'anew' }])
  },
)

test.serial(
  'members have the id of their founder, whatever mark was left in an emptied directory; two beside a log are refused',
  async (t) => {
    const { dirOf, found, mark, marksOf, start, warnings } = await machines(t)
    for (const id of [1, 2]) mark(id)
    const nodes = await found([1, 2, 3], 't')
    const id = clusterOf(nodes[0]!)!
    t.regex(id, /^(?!0000abcd)[0-9a-f]{8}$/)
    await nodes[2]!.close()
    mark(3)
    await t.throwsAsync(start(3), { code: 'BAD_OPTION', message: /marks of several clusters.*0000abcd/ })
    t.like(await diagnoseDirectory(dirOf(3)), { verdict: 'twoClusters', repair: undefined })
    for (const name of marksOf(3)) rmSync(path.join(dirOf(3), name))
    const again = await start(3)
    await until(() => clusterOf(again) === id)
    await Promise.all([again, ...nodes].map((node) => node.close()))
    for (const member of [1, 2, 3]) t.deepEqual(marksOf(member), [`dqlite-cluster-${id}`])
    t.notRegex(warnings.join(), /refused/)
  },
)

test.serial('only a leader gives the id; then another cluster is not heard, and who names none still is', async (t) => {
  const node = await (await machines(t)).start(2)
  await tell(node, 0xa, requestVote(3, [1, 1], { disruptLeader: true }))
  await tell(node, 0, append(4, [0, 0]))
  t.deepEqual([node.status.term, clusterOf(node)], [4, undefined])
  await tell(node, 0xffff_ffff, append(5, [0, 0]))
  await tell(node, 0xa, append(6, [0, 0]))
  t.deepEqual([node.status.term, clusterOf(node)], [5, 'ffffffff'])
  await tell(node, 0, append(7, [0, 0]))
  t.is(node.status.term, 7)
})

test.serial('who has a log takes the id only with an entry of that leader', async (t) => {
  const { dirOf, found, marksOf, start } = await machines(t)
  for (const node of (await found([1, 2], 't')).toReversed()) await node.close()
  rmSync(path.join(dirOf(2), marksOf(2)[0]!))
  const node = await start(2)
  const { lastIndex } = node.status
  await tell(node, 0xa, append(50, [lastIndex, 50]))
  t.deepEqual([node.status.term, clusterOf(node)], [50, undefined])
  await tell(node, 0xb, append(51, [1, 1], [barrier(2, 51)]))
  t.is(clusterOf(node), '0000000b')
})

test.serial(
  'a recovery takes no directory of another cluster for a survivor, however alike their logs are',
  async (t) => {
    const { dirOf, start } = await machines(t)
    await (await start(1)).close()
    renameSync(dirOf(1), dirOf(2))
    await (await start(1)).close()
    const others = [await readSurvivor(dirOf(2))]
    await t.throwsAsync(recover(dirOf(1), [{ id: 1, address: 'h:1', role: 'voter' }], { others }), {
      message: /not of the same cluster.*founded apart/,
    })
  },
)

test.serial('an only voter stops for a foreign leader, also of an earlier term, but not for a candidate', async (t) => {
  const { dirOf, start } = await machines(t)
  const founder = await start(1)
  await founder.close()
  await recover(dirOf(1), [{ id: 1, address: founder.address, role: 'voter' }])
  const node = await start(1)
  await until(() => node.status.state === 'leader' && node.status.commitIndex === node.status.lastIndex)
  await tell(node, 0xa, requestVote(3, [9, 2], { preVote: true }))
  t.is(node.status.state, 'leader')
  await tell(node, 0xa, append(3, [9, 2]))
  t.is(node.status.state, 'follower')
})

test.serial('no cluster is founded without its mark', async (t) => {
  const { dirOf, marksOf, start } = await machines(t)
  const disk = new (class extends NodeDisk {
    override open(...[file, mode]: Parameters<NodeDisk['open']>): ReturnType<NodeDisk['open']> {
      return super.open(file.replace('dqlite-cluster-', 'nowhere/'), mode)
    }
  })()
  await t.throwsAsync(Node.start({ id: 1, address: '127.0.0.1:1', bind: false, dir: dirOf(1), disk }), {
    code: 'DISK_FAILED',
  })
  const node = await start(1)
  t.deepEqual(marksOf(1), [`dqlite-cluster-${clusterOf(node)}`])
})

test.serial('a member tells which of its committed entries a leader has contradicted', async (t) => {
  const [kept, other] = (await (await machines(t)).found([1, 2], 't')) as [Node, Node]
  await other.close()
  t.is(kept.metrics().conflictIndex, undefined)
  const { term, commitIndex } = kept.status
  await tell(kept, 0, append(term + 1, [commitIndex, term + 1]))
  t.is(kept.metrics().conflictIndex, commitIndex)
})

test.serial('the doctor does not take a directory for that of another member', async (t) => {
  const { dirOf, start } = await machines(t)
  await (await start(1)).close()
  t.regex((await dqlite('doctor', dirOf(1), '--id', '2')).stderr, /--id is 2, but .* of member 1/)
  t.is((await dqlite('doctor', dirOf(1), '--id', '1')).status, 0)
})

import { mock } from 'node:test'
import test, { type ExecutionContext } from 'ava'
import { Connection } from '../../lib/engine/connection.js'
import { EventEmitter, once } from 'node:events'
import type { Socket } from 'node:net'
import { encodeRequest, legacyProtocolVersion, protocolVersion } from '../../lib/codec/client-protocol.js'
import { encodeParameters } from '../../lib/codec/tuple.js'
import type { ServerWire } from '../../lib/network/dial.js'
import { DirectSocket } from '../../lib/network/direct-socket.js'
import { createLink } from '../../lib/network/link.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { fromHex, settled, startServer, summary, until, WireClient, words, type TestServer } from '../support/wire.js'

fewAtOnce()

const flat = (text: string): string => words(fromHex(text))

/** '>' lines are sent, '<' lines must come back byte for byte; other lines continue the one before. */
type Step = { readonly direction: '>' | '<'; readonly hex: string }

function conversation(text: string): Step[] {
  const steps: { direction: '>' | '<'; hex: string }[] = []
  for (const line of text.split('\n').map((each) => each.replace(/ {2,}[^0-9a-f<> ].*$/, '').trim())) {
    if (line === '') continue
    if (line.startsWith('>') || line.startsWith('<'))
      steps.push({ direction: line[0] as '>' | '<', hex: line.slice(1).trim() })
    else steps.at(-1)!.hex += ` ${line}`
  }
  return steps
}

// client-protocol §17: what real servers and clients said. E1, E3–E12, E14, E15, E21 on one connection.
const typedTable = 'CREATE TABLE t(i INTEGER PRIMARY KEY, r REAL, s TEXT, b BLOB, d DATETIME, o BOOLEAN, x)'
const e1 = `
> 0100000000000000 0000000000000000
< 0300000001000000 0100000000000000 3132372e302e302e 313a313931303100
> 0100000001000000 3412000000000000
< 0100000002000000 983a000000000000
`
const e3 = `
> 0400000003000000 7465737400000000 0000000000000000 766f6c6174696c65 0000000000000000
< 0100000004000000 0000000000000000
> 0400000003000000 7465737400000000 0000000000000000 766f6c6174696c65 0000000000000000
< 0700000000000000 0500000000000000 6120646174616261 736520666f722074 68697320636f6e6e 656374696f6e2069 7320616c72656164 79206f70656e0000
`
const e4 = `
> 0600000004000000 0000000000000000 494e534552542049 4e544f2074205641 4c554553283f2c3f 2c3f2c3f2c3f2c3f 2c3f290000000000
< 0200000005000000 0000000000000000 0700000000000000
`
const e5 = `
> 0600000004010000 0000000000000000 53454c454354202a 2046524f4d207420 574845524520693d 3f3b2053454c4543 5420320000000000
< 0300000005010000 0000000001000000 0100000000000000 1a00000000000000
`
const e6 = `
> 0d00000005000000 0000000000000000
  07010203040a0b05
  feffffffffffffff
  000000000000f83f
  68c3a96c6c6f0000
  0300000000000000 0102030000000000
  323032342d30312d 30322030333a3034 3a30352b30303a30 3000000000000000
  0100000000000000
  0000000000000000
< 0200000006000000 feffffffffffffff 0100000000000000
`
const e7 = `
> 0c00000005010000 0000000000000000 0700000001050304 010b020000000000
  0700000000000000 0000000000000000 3132333435363738 0000000000000000 0800000000000000 3132333435363738
  00f1536500000000 0500000000000000 0000000000000440
< 0200000006000000 0700000000000000 0100000000000000
`
const e8 = `
> 0300000006000000 0000000001000000 0101000000000000 feffffffffffffff
< 1500000007000000 0700000000000000
  6900000000000000 7200000000000000 7300000000000000 6200000000000000 6400000000000000 6f00000000000000 7800000000000000
  2143ba0500000000
  feffffffffffffff 000000000000f83f 68c3a96c6c6f0000 0300000000000000 0102030000000000
  323032342d30312d 30322030333a3034 3a30352b30303a30 3000000000000000 0100000000000000 0000000000000000
  ffffffffffffffff
`
const e9 = `
> 0300000006000000 0000000001000000 0101000000000000 0700000000000000
< 1300000007000000 0700000000000000
  6900000000000000 7200000000000000 7300000000000000 6200000000000000 6400000000000000 6f00000000000000 7800000000000000
  5143b90200000000
  0700000000000000 0000000000000000 3132333435363738 0000000000000000 0800000000000000 3132333435363738
  00f1536500000000 0100000000000000 0000000000000440
  ffffffffffffffff
`
const e14 = `
> 0b00000008000000 0000000000000000 494e534552542049 4e544f2074286929 2056414c55455328 3f293b20494e5345
  525420494e544f20 742869292056414c 554553283f290000 0201010000000000 c800000000000000 c900000000000000
< 0200000006000000 c900000000000000 0100000000000000
`
const e15 = `
> 0b00000008000000 0000000000000000 494e534552542049 4e544f2074286929 2056414c55455328 3f293b20494e5345
  525420494e544f20 742869292056414c 554553283f290000 0201010000000000 c800000000000000 c900000000000000
< 0500000000000000 1306000000000000 554e495155452063 6f6e73747261696e 74206661696c6564 3a20742e69000000
> 0100000002000000 0000000000000000
< 0500000000000000 ed03000000000000 756e7265636f676e 697a656420726571 7565737420747970 6500000000000000
> 0200000009000000 0000000000000000 202d2d0000000000
< 0300000000000000 0000000000000000 656d707479207374 6174656d656e7400
`
const e21 = `
> 0100000007000000 0000000001000000
< 0100000008000000 0000000000000000
`
const wholeStory = [e1, e3, e4, e5, e6, e7, e8, e9, e14, e15, e21].map(conversation).flat()

async function withTable(server: TestServer): Promise<void> {
  const client = await WireClient.open(server)
  await client.exec(typedTable)
  await client.end()
}

// The boolean 5 was bound as 1 (§4.1), so the row of E7 reads back as true.
test('the conversations E1 to E15 and E21 of the protocol are answered byte for byte', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await withTable(server)
  const client = await WireClient.connect(server)
  for (const { direction, hex } of wholeStory)
    if (direction === '>') client.sendHex(hex)
    else t.is(await client.hex(), flat(hex))
  t.deepEqual(server.internalErrors, [])
})

test('the same bytes one at a time get the same answers', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await withTable(server)
  const client = await WireClient.connect(server)
  for (const { direction, hex } of wholeStory)
    if (direction === '>')
      for (const byte of fromHex(hex)) {
        client.send(Uint8Array.of(byte))
        await new Promise((resolve) => setImmediate(resolve))
      }
    else t.is(await client.hex(), flat(hex))
})

test('the same requests in one write are answered in order', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await withTable(server)
  const client = await WireClient.connect(server)
  client.send(Buffer.concat(wholeStory.filter((s) => s.direction === '>').map((s) => fromHex(s.hex))))
  for (const { hex } of wholeStory.filter((s) => s.direction === '<')) t.is(await client.hex(), flat(hex))
})

test('E2: no leader known, or not a voter, is id 0 and an empty address', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.connect(server)
  const nobody = flat('0200000001000000 0000000000000000 0000000000000000')
  const ask = async (): Promise<string | undefined> => {
    client.sendHex('0100000000000000 0000000000000000')
    return client.hex()
  }
  server.replicator.knownLeader = undefined
  t.is(await ask(), nobody)
  server.replicator.knownLeader = { id: 1n, address: '127.0.0.1:19101' }
  for (const role of ['standby', 'spare'] as const) {
    server.replicator.servers = [{ id: 1n, address: '127.0.0.1:19101', role }]
    t.is(await ask(), nobody)
  }
  server.replicator.servers = []
  t.is(await ask(), nobody)
  server.replicator.servers = [{ id: 1n, address: '127.0.0.1:19101', role: 'voter' }]
  server.replicator.isTransferring = true
  t.is(await ask(), nobody)
})

test('E1: the legacy protocol word changes the answer to LEADER to the address alone, and tests no role', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  server.replicator.servers = []
  const client = await WireClient.connect(server, legacyProtocolVersion)
  client.sendHex('0100000000000000 0000000000000000')
  t.is(await client.hex(), flat('0200000001000000 3132372e302e302e 313a313931303100'))
})

test('E10, E12: NULL in typed columns, empty results and statements without columns', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await withTable(server)
  const client = await WireClient.open(server)
  await client.exec('INSERT INTO t(i) VALUES(1)')
  client.requestQuery('SELECT d FROM t WHERE d IS NULL')
  t.is(
    await client.hex(),
    flat('0500000007000000 0100000000000000 6400000000000000 0a00000000000000 0000000000000000 ffffffffffffffff'),
  )
  client.requestQuery('SELECT o FROM t WHERE o IS NULL')
  t.is(
    await client.hex(),
    flat('0500000007000000 0100000000000000 6f00000000000000 0b00000000000000 0000000000000000 ffffffffffffffff'),
  )
  client.requestQuery('SELECT i FROM t WHERE 0')
  t.is(await client.hex(), flat('0300000007000000 0100000000000000 6900000000000000 ffffffffffffffff'))
  client.requestQuery('INSERT INTO t(i) VALUES(2)')
  t.is(await client.hex(), flat('0200000007000000 0000000000000000 ffffffffffffffff'))
  t.is(await client.value('SELECT count(*) FROM t'), 2)
})

test('to our own client NULL is NULL, whatever a column is declared as', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!])
  await client.exec('CREATE TABLE t (o BOOLEAN, d DATETIME, x)')
  await client.exec('INSERT INTO t VALUES (NULL, NULL, NULL), (false, NULL, 1)')
  // Twice: the second answer comes from what was remembered of the first.
  for (let i = 0; i < 2; i++)
    t.deepEqual(
      [...(await client.query('SELECT * FROM t'))],
      [
        { o: null, d: null, x: null },
        { o: false, d: null, x: 1 },
      ],
    )
})

test('to our own client double quotes are for names; to others a name that nothing has is a text', async (t) => {
  const [node] = await startNodes(t, 1)
  const ours = clientOf(t, [node!])
  await ours.exec('CREATE TABLE t (name)')
  await ours.exec("INSERT INTO t VALUES ('Ada')")
  const theirs = await WireClient.open({ port: Number(node!.address.split(':')[1]) }, 'app')
  // Several times: answers come from what was remembered of the one before, which connections share.
  for (let i = 0; i < 3; i++) {
    t.is(await theirs.value('SELECT "nmae" FROM t'), 'nmae')
    await t.throwsAsync(ours.query('SELECT "nmae" FROM t'), { message: /^no such column: "nmae"/ })
    t.is(await theirs.value('SELECT "name" FROM t'), 'Ada')
  }
  await t.throwsAsync(ours.exec('CREATE INDEX i ON t ("nmae")'), { code: 'SQLITE_ERROR' })
  await theirs.end()
})

test('typed columns with values of other storage classes get the plain type', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await withTable(server)
  const client = await WireClient.open(server)
  await client.exec("INSERT INTO t(i, d, o) VALUES(1, 1.5, 'abc'), (2, x'01', x'02')")
  const { rows } = await client.query('SELECT d, o FROM t ORDER BY i')
  t.deepEqual(rows[0], [1.5, 'abc'])
  t.deepEqual(
    rows[1]!.map((value) => [...(value as Uint8Array)]),
    [[1], [2]],
  )
})

test('E11: a row header has four bits per column, in whole words', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  for (const columns of [300, 1, 16, 17, 33]) {
    const values = Array.from({ length: columns }, (_, i) => i)
    const answer = await client.query(`SELECT ${values.join(', ')}`)
    t.deepEqual(answer.rows, [values])
    // The names and the row of 300 columns alone fill the batch of a query that is not known to be quick.
    t.is(answer.parts, columns === 300 ? 2 : 1)
  }
  client.requestQuery(`SELECT ${Array.from({ length: 17 }, (_, i) => `${i} AS a`).join(', ')}`)
  const hex = (await client.hex())!
  t.true(hex.includes('1111111111111111 0100000000000000 0000000000000000 0100000000000000'))
})

test('E13: a batch closes at 4 KiB before the next row, and an exact end is an empty DONE', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const counted = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c WHERE n < ?) SELECT n FROM c'
  client.requestQuery(counted, 255)
  const part = (await client.hex())!.split(' ')
  t.is(part.length, 514)
  t.is(part[0], '0102000007000000')
  t.deepEqual(part.slice(1, 5), ['0100000000000000', '6e00000000000000', '0100000000000000', '0100000000000000'])
  t.deepEqual(part.slice(-2), ['ff00000000000000', 'eeeeeeeeeeeeeeee'])
  t.is(await client.hex(), flat('0300000007000000 0100000000000000 6e00000000000000 ffffffffffffffff'))
  t.is((await client.query(counted, 254)).parts, 1)
  t.is((await client.query(counted, 256)).rows.length, 256)
})

test('one huge row is one batch, and 600 columns with long names make progress', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const blob = await client.query("SELECT zeroblob(300000) AS b UNION ALL SELECT x'01'")
  t.is((blob.rows[0]![0] as Uint8Array).length, 300_000)
  t.is(blob.rows.length, 2)
  const wide = `SELECT ${Array.from({ length: 600 }, (_, i) => `n AS a_rather_long_name_of_a_column_${i}`).join(', ')}
    FROM (SELECT 1 AS n UNION ALL SELECT 2 UNION ALL SELECT 3)`
  t.is((await client.query(wide)).rows.length, 3)
})

test('E16: a query that fails in its first or in a later batch ends in a clean FAILURE', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  client.requestQuery('SELECT 1,2,3,4,abs(-9223372036854775807-1)')
  t.is(await client.hex(), flat('0400000000000000 0100000000000000 696e746567657220 6f766572666c6f77 0000000000000000'))
  client.requestQuery(
    `WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c WHERE n < 100000)
     SELECT CASE WHEN n < 5000 THEN n ELSE abs(-9223372036854775807-1) END FROM c`,
  )
  t.is(await client.rows(), '1 integer overflow')
  t.is(await client.value('SELECT 7'), 7)
})

test('E17: CLUSTER in both formats, and no other', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.connect(server)
  client.sendHex('0100000010000000 0100000000000000')
  t.is(
    await client.hex(),
    flat('0500000003000000 0100000000000000 0100000000000000 3132372e302e302e 313a313931303100 0000000000000000'),
  )
  client.sendHex('0100000010000000 0000000000000000')
  t.is(await client.hex(), flat('0400000003000000 0100000000000000 0100000000000000 3132372e302e302e 313a313931303100'))
  t.is(summary(await client.ask({ type: 'cluster', format: 2n })), '1005 unrecognized cluster format')
  server.replicator.servers = []
  client.sendHex('0100000010000000 0100000000000000')
  t.is(await client.hex(), flat('0100000003000000 0000000000000000'))
})

test('E18: membership requests, DESCRIBE and WEIGHT', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.connect(server)
  const empty = flat('0100000008000000 0000000000000000')
  for (const request of [
    '030000000c000000 0900000000000000 3132372e302e302e 313a313931303100',
    '020000000d000000 0200000000000000 0100000000000000',
    '010000000d000000 0200000000000000',
    '010000000e000000 0300000000000000',
    '0100000011000000 0200000000000000',
    '0100000011000000 0000000000000000',
    '0100000013000000 2a00000000000000',
  ]) {
    client.sendHex(request)
    t.is(await client.hex(), empty)
  }
  t.deepEqual(server.replicator.changes, [
    { type: 'add', id: 9n, address: '127.0.0.1:19101' },
    { type: 'assign', id: 2n, role: 'standby' },
    { type: 'assign', id: 2n, role: 'voter' },
    { type: 'remove', id: 3n },
    { type: 'transfer', to: 2n },
    { type: 'transfer', to: undefined },
  ])
  client.sendHex('0100000012000000 0000000000000000')
  t.is(await client.hex(), flat('020000000a000000 6400000000000000 2a00000000000000'))
  client.sendHex('0100000012000000 0100000000000000')
  t.is(summary(await client.next()), '15 bad format version')
})

test('E19: DUMP sends the merged image and an empty write-ahead log', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x); CREATE TABLE b(x)')
  const other = await WireClient.connect(server)
  other.sendHex('010000000f000000 7465737400000000')
  const hex = (await other.hex())!.split(' ')
  t.deepEqual(hex.slice(0, 4), ['0606000009000000', '0200000000000000', '7465737400000000', '0030000000000000'])
  t.is(hex[4], words(Buffer.from('SQLite f')))
  t.deepEqual(hex.slice(-3), ['746573742d77616c', '0000000000000000', '0000000000000000'])
  t.is(hex.length, 4 + 12288 / 8 + 3)
  t.is(summary(await other.ask({ type: 'dump', name: 'none' })), '1002 database does not exists')
  // Also where no leader is.
  server.replicator.isLeader = false
  t.is((await other.ask({ type: 'dump', name: 'test' })).type, 'files')
})

test("a leader's DUMP waits as a read does: for what was acknowledged before, and for proof that it leads", async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const { replicator } = server
  const client = await WireClient.connect(server)
  replicator.needsBarrier = true
  replicator.mayAnswerRead = false
  const dumped = client.ask({ type: 'dump', name: 'late' })
  await until(() => replicator.barriers === 1)
  replicator.barrierApplied()
  await until(() => replicator.confirmations === 1)
  server.engine.database('late')
  replicator.confirmed()
  t.is((await dumped).type, 'files')
  replicator.needsBarrier = true
  const refused = client.ask({ type: 'dump', name: 'late' })
  await until(() => replicator.barriers === 1)
  await replicator.loseLeadership()
  t.is(summary(await refused), '10250 not leader')
})

test('a DUMP that is meant for the leader waits for a handover, and is refused by who does not lead', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const { replicator } = server
  const client = await WireClient.open(server)
  const other = await WireClient.connect(server)
  const request = { type: 'dump', name: 'test', isForLeader: true } as const
  replicator.beginHandover()
  const dumped = client.ask(request)
  await other.ask({ type: 'cluster', format: 1n })
  replicator.becomeLeader()
  replicator.handedOver()
  t.is((await dumped).type, 'files')
  replicator.isLeader = false
  t.is(summary(await client.ask(request)), '10250 not leader')
})

test('DUMP of a large database is streamed, and a client that leaves in the middle frees the image', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  for (let i = 0; i < 20; i++) await client.exec('INSERT INTO a VALUES(zeroblob(1000000))')
  const dumped = await client.ask({ type: 'dump', name: 'test' })
  t.true(dumped.type === 'files' && dumped.files[0]!.content.length > 20_000_000)
  const slow = await WireClient.connect(server)
  slow.socket.pause()
  slow.request({ type: 'dump', name: 'test' })
  await settled()
  const socket = server.ends.get(slow.socket.localPort!)
  t.true(socket!.writableLength < 1_000_000)
  await slow.end()
  await until(() => server.gateways.connections === 1)
  t.is(await client.exec('INSERT INTO a VALUES(1)'), '21/1')
  t.deepEqual(server.internalErrors, [])
})

/** No dump may keep pages beside the one that keeps most. */
async function withUnreadDumps(t: ExecutionContext) {
  const server = await startServer({ oldPagesBytesMax: 0 })
  t.teardown(() => server.close())
  const writer = await WireClient.open(server)
  await writer.exec(`CREATE TABLE a AS SELECT randomblob(1000000) x FROM (${many})`, 24)
  const ends: DirectSocket[] = []
  /** And `change` follows it. */
  const dump = async (change = 'UPDATE a SET x = randomblob(1000000)'): Promise<WireClient> => {
    const deaf = await WireClient.connect(server)
    deaf.socket.pause()
    deaf.request({ type: 'dump', name: 'test' })
    await until(() => (server.ends.get(deaf.socket.localPort!)?.writableLength ?? 0) > 0)
    ends.push(server.ends.get(deaf.socket.localPort!)!)
    await writer.exec(change)
    return deaf
  }
  return { server, dump, haveEnded: () => ends.map(({ destroyed }) => destroyed) }
}

for (const isRead of [false, true])
  test(`a new dump ends those that keep too many pages${isRead ? ', also beside a long reader' : ''}`, async (t) => {
    const { server, dump, haveEnded } = await withUnreadDumps(t)
    if (isRead) await (await WireClient.open(server)).exec('BEGIN; SELECT count(*) FROM a')
    for (let i = 0; i < 4; i++) await dump()
    t.deepEqual([haveEnded(), server.internalErrors], [[true, true, false, false], []])
  })

test('a new dump ends none of a database that stays as it is', async (t) => {
  const { dump, haveEnded } = await withUnreadDumps(t)
  for (let i = 0; i < 4; i++) await dump('SELECT 1')
  t.false(haveEnded().includes(true))
})

test('a new dump ends the one that has waited longest, not the oldest', async (t) => {
  const { dump, haveEnded } = await withUnreadDumps(t)
  const { socket } = await dump()
  await dump()
  socket.resume()
  while (socket.bytesRead < 8_000_000) await once(socket, 'data')
  socket.pause()
  await dump()
  t.deepEqual(haveEnded(), [false, true, false])
})

test('a DUMP that is too long for a message is refused, and frees the image', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x); INSERT INTO a VALUES(zeroblob(100000))')
  const database = server.engine.database('test')
  const image = database.openImage()
  database.openImage = () => Object.assign(image, { byteLength: 2 ** 35 })
  t.like(await client.ask({ type: 'dump', name: 'test' }), { type: 'failure', code: 18 })
  // An open image of a larger database keeps the log from beginning again.
  await client.exec('DROP TABLE a; VACUUM')
  t.is(database.checkpoint(), 'done')
})

test('DUMP sends one piece in a turn of the loop, each in the memory of the last, and all of it', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  for (let i = 0; i < 8; i++) await client.exec('INSERT INTO a VALUES(randomblob(500000))')
  const image = server.engine.find('test')!.openImage()
  const content = Buffer.alloc(image.byteLength)
  t.is(image.read(content), content.length)
  image.close()
  const dumping = await WireClient.connect(server)
  await until(() => server.ends.has(dumping.socket.localPort!))
  const socket = server.ends.get(dumping.socket.localPort!)!
  const memories = new Set<ArrayBufferLike>()
  let turn = 0
  const turnsOfPieces: number[] = []
  const write = socket.write.bind(socket) as (...args: unknown[]) => boolean
  socket.write = (...args: unknown[]) => {
    const [bytes] = args as [Uint8Array]
    if (bytes.length > 64 * 1024) {
      memories.add(bytes.buffer)
      turnsOfPieces.push(turn)
    }
    return write(...args)
  }
  let isCounting = true
  const countTurn = (): void => {
    turn++
    if (isCounting) setImmediate(countTurn)
  }
  setImmediate(countTurn)
  const dumped = await dumping.ask({ type: 'dump', name: 'test' })
  isCounting = false
  t.true(dumped.type === 'files' && content.equals(dumped.files[0]!.content))
  t.true(turnsOfPieces.length >= 4_000_000 / (256 * 1024))
  t.is(new Set(turnsOfPieces).size, turnsOfPieces.length)
  t.is(memories.size, 1)
})

test('malformed input closes the connection, or is refused where it may go on', async (t) => {
  const server = await startServer({ requestBytesMax: 1024 * 1024 })
  t.teardown(() => server.close())
  // §1.5: what closes.
  for (const bytes of [
    '0000000000000000', // 0 words
    'ffffff1f00000000', // above every limit, on the 8 header bytes alone
    '0100001000000000',
    '0100020000000000', // one word above requestBytesMax
    '0100000003000000 7465737474657374', // OPEN: text without NUL
    '0100000004000000 0000000000000000', // PREPARE without sql
    '0100000003000000 7465737400000000', // OPEN without flags
    '010000000c000000 0100000000000000', // ADD without address
  ]) {
    const client = await WireClient.connect(server)
    client.sendHex(bytes)
    t.true(await client.closed(), bytes)
  }
  // What is refused; the connection stays usable.
  const client = await WireClient.open(server)
  for (const [bytes, expected] of [
    ['0100000014000000 0000000000000000', '1005 unrecognized request type'],
    ['01000000ff000000 0000000000000000', '1005 unrecognized request type'],
    ['0100000000010000 0000000000000000', '1005 unrecognized schema version'],
    ['0200000004020000 0000000000000000 0000000000000000', '1 unrecognized schema version'],
    ['0100000005020000 0000000000000000', '1 unrecognized schema version'],
    ['0200000009020000 0000000000000000 0000000000000000', '1 unrecognized schema version'],
    ['0400000008000000 0000000000000000 53454c454354203f 0000000000000000 ff01010101010101', '1 bind parameters'],
  ] as const) {
    client.sendHex(bytes)
    t.is(summary(await client.next()), expected, bytes)
  }
  // Extra bytes and a non-zero "extra" field are ignored.
  client.sendHex('0300000001004711 0100000000000000 ffffffffffffffff ffffffffffffffff')
  t.is((await client.next()).type, 'welcome')
  t.is(await client.value('SELECT 1'), 1)
  t.deepEqual(server.internalErrors, [])
  await client.end()
  await until(() => server.gateways.connections === 0)
})

test('a tuple that does not fit its body is "bind parameters", and nothing is executed', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  for (const type of ['execSql', 'querySql'] as const)
    for (const [schema, tuple] of [
      [0, '0201010000000000 0100000000000000'], // two values announced, one there
      [0, 'ff01010101010101'],
      [1, 'ffffffff01010101 0100000000000000'],
      [0, '0109000000000000 0100000000000000'], // UNIXTIME is no parameter
      [0, '0163000000000000 0100000000000000'], // no such type
      [0, '0103000000000000 6161616161616161'], // text without NUL
      [0, '0104000000000000 ffffff7f00000000'], // blob longer than the body
    ] as const) {
      const sql = 'INSERT INTO a VALUES(?1), (?2)'
      client.request({ type, schema, databaseId: 0n, sql, params: fromHex(tuple) })
      t.is(summary(await client.next()), '1 bind parameters', `${type} ${tuple}`)
    }
  t.is(await client.value('SELECT count(*) FROM a'), 0)
})

test('CONNECT among other requests hands the stream over with everything behind it', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.connect(server)
  client.send(
    Buffer.concat([
      encodeRequest({ type: 'client', id: 1n }),
      encodeRequest({ type: 'connect', id: 7n, address: '127.0.0.1:7' }),
      Buffer.from('raft follows'),
    ]),
  )
  t.is((await client.next()).type, 'welcome')
  await until(() => server.peers.length === 1)
  const [peer] = server.peers
  t.is(peer!.id, 7n)
  t.is(peer!.address, '127.0.0.1:7')
  t.is(Buffer.from(peer!.rest).toString(), 'raft follows')
  t.is(server.gateways.connections, 0)
  peer!.socket.destroy()
})

test('after a CONNECT where only whole requests were awaited, a single byte arrives', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('BEGIN')
  client.request({ type: 'connect', id: 7n, address: '127.0.0.1:7' })
  await until(() => server.peers.length === 1)
  let arrived = ''
  server.peers[0]!.socket.on('data', (chunk: Buffer) => (arrived += chunk.toString())).resume()
  client.send(Buffer.from('x'))
  await until(() => arrived !== '')
  t.is(arrived, 'x')
})

test('CONNECT among other requests is closed if it goes on behind its address', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.connect(server)
  const grown = Buffer.concat([encodeRequest({ type: 'connect', id: 7n, address: '127.0.0.1:7' }), Buffer.alloc(8)])
  grown[0]! += 1
  client.send(encodeRequest({ type: 'client', id: 1n }))
  t.is((await client.next()).type, 'welcome')
  client.send(grown)
  await until(() => server.gateways.connections === 0)
  t.is(server.peers.length, 0)
})

test('CONNECT among other requests may be no longer than as the first one', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.connect(server)
  client.send(encodeRequest({ type: 'client', id: 1n }))
  t.is((await client.next()).type, 'welcome')
  client.send(encodeRequest({ type: 'connect', id: 7n, address: 'x'.repeat(4096) }))
  await until(() => server.gateways.connections === 0)
  t.is(server.peers.length, 0)
})

test('random bytes never harm the server', async (t) => {
  const server = await startServer({ requestBytesMax: 64 * 1024 })
  t.teardown(() => server.close())
  let seed = 8412
  const random = (below: number): number => {
    seed = (Math.imul(seed, 1664525) + 1013904223) >>> 0
    return seed % below
  }
  for (let round = 0; round < 150; round++) {
    const client = await WireClient.connect(server)
    if (random(2) === 0) client.request({ type: 'open', name: 'fuzz', flags: 0n, vfs: '' })
    for (let i = 0; i < 5; i++) {
      const body = Buffer.alloc(8 * (1 + random(12)))
      for (let at = 0; at < body.length; at++) body[at] = random(3) === 0 ? random(256) : 0
      const head = Buffer.alloc(8)
      head.writeUInt32LE(body.length / 8)
      head[4] = random(22) === 11 ? 10 : random(22)
      if (head[4] === 11) head[4] = 10
      head[5] = random(3)
      client.send(Buffer.concat([head, body]))
    }
    await client.end()
  }
  await until(() => server.gateways.connections === 0)
  t.deepEqual(server.internalErrors, [])
  const client = await WireClient.open(server)
  t.is(await client.value('SELECT 1'), 1)
})

test('a connection above the limit is closed at once', async (t) => {
  const server = await startServer({ connectionsMax: 2 })
  t.teardown(() => server.close())
  const first = await WireClient.open(server)
  await WireClient.open(server)
  const third = await WireClient.connect(server)
  t.true(await third.closed())
  t.true(await (await WireClient.connect(server)).closed())
  await first.end()
  await until(() => server.gateways.connections === 1)
  await WireClient.open(server)
  t.deepEqual(server.warnings, ['a client was refused: 2 are connected; close some, or raise connectionsMax'])
})

const many = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c WHERE n < ?) SELECT n FROM c'

test('E20: INTERRUPT ends a stream of rows with one EMPTY', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  client.requestQuery(many, 2_000_000)
  t.is((await client.raw())!.type, 7)
  client.sendHex('010000000a000000 0000000000000000')
  let rows = 0
  for (;;) {
    const message = (await client.raw())!
    if (message.type !== 7) {
      t.is(message.type, 8)
      break
    }
    rows++
  }
  t.true(rows < 1000)
  t.is(await client.value('SELECT 5'), 5)
  // Idle: one EMPTY each.
  for (let i = 0; i < 3; i++) client.request({ type: 'interrupt' })
  client.requestQuery('SELECT 6')
  for (let i = 0; i < 3; i++) t.is((await client.next()).type, 'empty')
  t.is((await client.next()).type, 'rows')
})

test('two INTERRUPTs behind one query get two EMPTYs', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  client.requestQuery(many, 2_000_000)
  client.request({ type: 'interrupt' })
  client.request({ type: 'interrupt' })
  client.requestQuery('SELECT 6')
  const types: number[] = []
  while (types.filter((type) => type === 8).length < 2) types.push((await client.raw())!.type)
  t.deepEqual(await client.rows(), { columns: ['6'], rows: [[6]], parts: 1 })
})

test('INTERRUPT stops a statement on a worker', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  client.requestQuery(`SELECT count(*) FROM (${many}) a`, 2_000_000_000)
  await settled()
  client.request({ type: 'interrupt' })
  t.is((await client.next()).type, 'empty')
  t.is(await client.value('SELECT 5'), 5)
  client.requestExec(`CREATE TABLE big AS ${many}`, 2_000_000_000)
  await settled()
  client.request({ type: 'interrupt' })
  t.is((await client.next()).type, 'empty')
  t.is(await client.value("SELECT count(*) FROM sqlite_schema WHERE name = 'big'"), 0)
  t.is(await client.exec('CREATE TABLE big(x)'), '0/0')
})

test('INTERRUPT of a read for which FTS5 writes does not cost the transaction', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec(`CREATE VIRTUAL TABLE texts USING fts5(a); CREATE VIRTUAL TABLE words USING fts5vocab(texts, row);
    INSERT INTO texts (texts, rank) VALUES ('pgsz', 32); PRAGMA cache_size = 1; BEGIN`)
  await client.exec('INSERT INTO texts VALUES (?)', Array.from({ length: 30_000 }, (_, i) => `word${i}`).join(' '))
  const database = server.engine.find('test')!
  const { livePages } = database
  client.requestQuery('SELECT count(*) FROM words')
  await until(() => database.livePages > livePages + 10)
  client.request({ type: 'interrupt' })
  while ((await client.next()).type !== 'empty');
  await client.exec('COMMIT')
  t.is(await client.value('SELECT count(*) FROM texts'), 1)
})

test('of thousands of small answers that their client does not take only hundreds are made', async (t) => {
  const server = await startServer({ statementBudgetMs: 1000 })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  t.teardown(() => client.socket.destroy())
  const end = server.ends.get(client.socket.localPort!)!
  client.socket.pause()
  const requests = Buffer.alloc(1024 * 1024, encodeRequest({ type: 'interrupt' }))
  while (!end.writableNeedDrain) {
    if (!client.socket.writableNeedDrain) client.send(requests)
    await settled()
  }
  t.true(end.writableLength <= 1024 * 16, `${end.writableLength / 16} answers wait`)
})

test("so too on a socket of Node's, as with TLS; and all come when it takes them", async (t) => {
  let end!: Socket
  const server = await startServer({ statementBudgetMs: 1000 }, {}, { wireOf: (socket) => (end = socket) })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  end.cork() // as if the system had no room
  const interrupt = encodeRequest({ type: 'interrupt' })
  const count = 10_000
  client.send(Buffer.alloc(count * interrupt.length, interrupt))
  await until(() => end.isPaused())
  t.true(end.writableLength <= 512 * 16, `${end.writableLength / 16} answers wait`)
  end.uncork()
  for (let i = 0; i < count; i++) t.is(await client.answer(), 'empty')
})

test('INTERRUPT is heard behind more requests than are read ahead', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  server.replicator.auto = false
  client.requestExec('CREATE TABLE a(x)')
  client.request({ type: 'leader' })
  // Its last word is the one too much.
  const sql = `SELECT count(*) FROM (${many}) a`.padEnd(64 * 1024 - 41)
  client.requestQuery(sql, 2 ** 50)
  await until(() => server.replicator.lastIndex > 0)
  await settled()
  server.replicator.commit()
  t.is(await client.answer(), '0/0')
  t.is(await client.answer(), 'server')
  t.is((await client.ask({ type: 'interrupt' })).type, 'empty')
})

/** So many rows as values in the text, which SQLite takes `bytesMin` bytes to read. */
const inText = (bytesMin: number): string => ',(100000)'.repeat(bytesMin / 8).slice(1)

test('a long text is compiled by a worker, with the answers of a short one', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const blanks = ' '.repeat(40_000)
  t.is(await client.exec(`CREATE TABLE a(x);${blanks}CREATE TABLE b(x)`), '0/0')
  t.is(await client.exec(`INSERT INTO a VALUES ${inText(80_000)}`), '10000/10000')
  t.is(
    await client.exec(`INSERT INTO b VALUES(1); INSERT INTO b VALUES ${inText(80_000)}; DELETE FROM b`),
    '10001/10001',
  )
  t.is(await client.value(`SELECT ${blanks}?`, 5), 5)
  t.is(await client.exec(`SELEC${blanks}`), '1 near "SELEC": syntax error')
  t.is(await client.exec(`INSERT INTO b VALUES(1); INSERT INTO c VALUES ${inText(80_000)}`), '1 no such table: c')
  t.is(await client.value('SELECT count(*) FROM b'), 1)
  client.requestQuery(`SELECT 1${blanks}; SELECT 2`)
  t.is(await client.rows(), '1 nonempty statement tail')
  const prepare = async (sql: string): Promise<string> =>
    summary(await client.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql }))
  t.is(await prepare(`SELECT 1${blanks}; SELECT 2`), '1 nonempty statement tail')
  t.is(await prepare(`--${blanks}`), '0 empty statement')
  t.is((await client.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql: `SELECT ${blanks}6` })).type, 'stmt')
  client.request({ type: 'query', schema: 0, databaseId: 0, statementId: 0, params: new Uint8Array() })
  t.deepEqual(await client.rows(), { columns: ['6'], rows: [[6]], parts: 1 })
  await client.exec('BEGIN')
  t.is(await client.exec(`INSERT INTO b VALUES ${inText(80_000)}`), '10001/10000')
  await client.exec('ROLLBACK')
  t.is(await client.value('SELECT count(*) FROM b'), 1)
})

test('so is a short one that grows as it is compiled, once, and its transaction goes on', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  let doubling = 'SELECT x FROM doubled'
  for (let i = 0; i < 14; i++) doubling = `SELECT x + x AS x FROM (${doubling})`
  const { mock: onWorker } = mock.method(Connection.prototype, 'prepareOnWorker')
  t.teardown(() => onWorker.restore())
  const compilations = (): number =>
    onWorker.calls.filter(({ arguments: [sql] }) => Buffer.from(sql).includes('doubled')).length
  await client.exec('CREATE TABLE doubled(x); BEGIN; INSERT INTO doubled VALUES(1)')
  t.deepEqual([await client.value(doubling), await client.value(doubling), compilations()], [16_384, 16_384, 1])
  t.is(await client.exec(`UPDATE doubled SET x = x + 1; INSERT INTO doubled ${doubling}; COMMIT`), '2/1')
  t.deepEqual([await client.value('SELECT sum(x) FROM doubled'), compilations()], [32_770, 2])
})

test('INTERRUPT and the end of a connection stop the compilation of a long text', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const [client, leaving] = [await WireClient.open(server), await WireClient.open(server)]
  await client.exec('CREATE TABLE a(x)')
  const sql = `INSERT INTO a VALUES ${inText(8_000_000)}`
  client.requestExec(sql)
  await settled()
  client.request({ type: 'interrupt' })
  t.is((await client.next()).type, 'empty')
  leaving.requestExec(sql)
  await settled()
  leaving.socket.destroy()
  await until(() => server.gateways.connections === 1)
  t.is(await client.exec('INSERT INTO a VALUES(1)'), '1/1')
  t.is(await client.value('SELECT count(*) FROM a'), 1)
})

test('INTERRUPT of RETURNING after its first batch keeps the write', async (t) => {
  for (const rows of [20_000, 300_000]) {
    const server = await startServer({}, { statementBudgetMs: rows > 100_000 ? 1 : 10_000 })
    t.teardown(() => server.close())
    const client = await WireClient.open(server)
    await client.exec('CREATE TABLE a(x)')
    client.requestQuery(`INSERT INTO a SELECT n FROM (${many}) RETURNING x`, rows)
    t.is((await client.raw())!.type, 7)
    client.socket.pause()
    await settled()
    client.request({ type: 'interrupt' })
    await settled()
    client.socket.resume()
    let batches = 0
    for (;;) {
      const response = await client.next()
      if (response.type === 'empty') break
      t.is(response.type, 'rows')
      batches++
    }
    t.true(batches < rows / 1000)
    t.is(await client.value('SELECT count(*) FROM a'), rows)
    t.regex(await client.exec('INSERT INTO a VALUES(1)'), /\/1$/)
  }
})

test('a slow reader of 100 000 rows costs the server one batch, and everything arrives', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const rows = 100_000
  await client.exec('CREATE TABLE a(n INTEGER, s TEXT)')
  await client.exec(`INSERT INTO a SELECT n, 'some text to make it longer ' || n FROM (${many})`, rows)
  client.socket.pause()
  client.requestQuery('SELECT n, s FROM a ORDER BY n')
  await settled()
  const [socket] = [...server.ends.values()]
  t.true(socket!.writableLength <= 256 * 1024, `${socket!.writableLength} bytes wait in the socket`)
  // A writer is not held up by the reader.
  const writer = await WireClient.open(server)
  t.regex(await writer.exec('INSERT INTO a VALUES(0, NULL)'), /\/1$/)
  client.socket.resume()
  const answer = await client.rows()
  if (typeof answer === 'string') return t.fail(answer)
  t.is(answer.rows.length, rows)
  t.true(answer.rows.every((row, i) => row[0] === i + 1))
  t.true(answer.parts > 10)
})

test('a query is slow whose last rows come late, not one whose client reads late', async (t) => {
  const server = await startServer({ slowStatementMs: 5 })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const sinceMs = performance.now()
  client.socket.pause()
  client.requestQuery(
    `SELECT n, zeroblob(1000) FROM (${many}) UNION ALL SELECT count(*), 0 FROM (${many})`,
    20_000,
    1e6,
  )
  await settled()
  const [socket] = [...server.ends.values()]
  await until(() => socket!.writableNeedDrain)
  const unreadMs = 300
  await new Promise((resolve) => setTimeout(resolve, unreadMs))
  t.deepEqual(server.slowRequests, [])
  client.socket.resume()
  const answer = await client.rows()
  t.is(typeof answer === 'string' ? answer : answer.rows.length, 20_001)
  t.is(server.slowRequests.length, 1)
  // Half: at first the system may still have taken some rows.
  t.true(server.slowRequests[0]!.durationMs < performance.now() - sinceMs - unreadMs / 2)
})

test('a client that sends much and reads nothing is not read any further', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  client.socket.pause()
  const request = encodeRequest({
    type: 'querySql',
    schema: 0,
    databaseId: 0n,
    sql: 'SELECT zeroblob(50000)',
    params: new Uint8Array(),
  })
  const requests = 400
  client.send(Buffer.concat(Array.from({ length: requests }, () => request)))
  await settled()
  const [socket] = [...server.ends.values()]
  t.true(socket!.writableLength < 300_000, `${socket!.writableLength}`)
  client.socket.resume()
  for (let i = 0; i < requests; i++) t.is((await client.next()).type, 'rows')
})

/** A connection whose other end takes nothing. */
class StuckWire extends EventEmitter implements ServerWire {
  writableNeedDrain = false
  writableLength = 0
  destroyed = false
  #isPaused = false
  write = (): boolean => !this.writableNeedDrain
  cork = (): void => undefined
  uncork = (): void => undefined
  destroySoon = (): void => undefined
  pause = (): void => void (this.#isPaused = true)
  resume = (): void => void (this.#isPaused = false)
  isPaused = (): boolean => this.#isPaused
  destroy = (): void => {
    if (this.destroyed) return
    this.destroyed = true
    setImmediate(() => this.emit('close'))
  }
}

test('requests are not taken in while their answers have no room', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const wire = new StuckWire()
  server.gateways.accept({ socket: wire, protocol: protocolVersion, rest: new Uint8Array() })
  wire.writableNeedDrain = true
  const request = encodeRequest({ type: 'client', id: 1n })
  for (let bytes = 0; bytes <= 64 * 1024; bytes += request.length) {
    t.false(wire.isPaused())
    wire.emit('data', request)
  }
  t.true(wire.isPaused())
  wire.writableNeedDrain = false
  wire.emit('drain')
  await until(() => !wire.isPaused())
})

test('who is hung up and reads nothing keeps its place, until its time is over or the node stops', async (t) => {
  for (const requestTimeoutMs of [20, 600_000]) {
    const server = await startServer({ requestTimeoutMs })
    t.teardown(() => server.close())
    const wire = new StuckWire()
    server.gateways.accept({ socket: wire, protocol: protocolVersion, rest: new Uint8Array() })
    wire.emit('data', Buffer.alloc(8)) // a message of 0 words
    t.false(wire.destroyed)
    t.is(server.gateways.connections, 1)
    if (requestTimeoutMs > 20) await server.gateways.closeAll()
    await until(() => wire.destroyed && server.gateways.connections === 0)
  }
})

test('a transaction of a client whose machine is gone is rolled back; who is not in one, or is heard, goes on', async (t) => {
  const unheard = new Set<ServerWire>()
  const silenceMs = (socket: ServerWire): number => (unheard.has(socket) ? 20_000 : 0)
  const server = await startServer({}, {}, { silenceMs })
  t.teardown(() => server.close())
  const lost = await WireClient.open(server)
  const idle = await WireClient.open(server)
  const other = await WireClient.open(server)
  await other.exec('CREATE TABLE t (a)')
  await lost.exec('BEGIN; INSERT INTO t VALUES (1)')
  const waiting = other.exec('BEGIN; INSERT INTO t VALUES (2)')
  for (const client of [lost, idle]) unheard.add(server.ends.get(client.socket.localPort!)!)
  t.is(await waiting, '1/1', 'the lock is free')
  t.true(await lost.closed())
  await other.exec('COMMIT')
  await idle.exec('INSERT INTO t VALUES (3)')
  t.deepEqual((await idle.query('SELECT a FROM t')).rows, [[2], [3]])
})

test('a silent client loses its write transaction, and its connection, once another writer has asked for the lock', async (t) => {
  for (const busyTimeoutMs of [0, 20_000]) {
    const server = await startServer({ idleTransactionMsMax: 100, busyTimeoutMs })
    t.teardown(() => server.close())
    const [silent, reader, other] = [
      await WireClient.open(server),
      await WireClient.open(server),
      await WireClient.open(server),
    ]
    const alone = await WireClient.open(server, 'unwanted')
    await alone.exec('BEGIN; CREATE TABLE t (a)')
    await other.exec('CREATE TABLE t (a)')
    await reader.exec('BEGIN')
    t.is(await reader.value('SELECT count(*) FROM t'), 0)
    await silent.exec('BEGIN; INSERT INTO t VALUES (1)')
    const endMs = performance.now() + 20_000
    let answer: string
    do answer = await other.exec('INSERT INTO t VALUES (2)')
    while (answer === '5 database is locked' && performance.now() < endMs)
    if (!t.is(answer, '1/1')) return
    t.true(await silent.closed())
    t.deepEqual((await other.query('SELECT a FROM t')).rows, [[2]])
    // Both have been silent for longer.
    t.is(await reader.value('SELECT count(*) FROM t'), 0)
    t.is(await alone.exec('COMMIT'), '0/0')
    t.regex(server.warnings.join('\n'), /^a write transaction on "test" was rolled back.*idleTransactionMsMax.$/)
  }
})

test('so does one that takes no rows in it; one whose statement runs is not silent', async (t) => {
  const server = await startServer({ idleTransactionMsMax: 100 })
  t.teardown(() => server.close())
  const [busy, waiting] = [await WireClient.open(server, 'busy'), await WireClient.open(server, 'busy')]
  await busy.exec('BEGIN IMMEDIATE')
  busy.requestQuery(`SELECT count(*) FROM (${many})`, 1e15)
  await until(() => ![...server.executor.open('busy').lane.handles][0]!.isIdle)
  waiting.requestExec('CREATE TABLE t (a)')
  await until(() => server.executor.writersQueued === 1)
  const [deaf, other] = [await WireClient.open(server), await WireClient.open(server)]
  await deaf.exec('BEGIN IMMEDIATE')
  deaf.socket.pause()
  deaf.requestQuery(`SELECT hex(zeroblob(1000)) FROM (${many})`, 1e15)
  t.is(await other.exec('CREATE TABLE t (a)'), '0/0')
  t.is((await busy.ask({ type: 'interrupt' })).type, 'empty')
})

test.serial('nor is one that takes a large row, however long that lasts', async (t) => {
  const idleTransactionMsMax = 10
  mock.timers.enable({ apis: ['setInterval'] })
  t.teardown(() => mock.timers.reset())
  const server = await startServer({ idleTransactionMsMax })
  t.teardown(() => server.close())
  const [slow, other] = [await WireClient.open(server), await WireClient.open(server)]
  const end = server.ends.get(slow.socket.localPort!)!
  await slow.exec('BEGIN IMMEDIATE')
  slow.socket.pause()
  slow.requestQuery('SELECT zeroblob(40000000)')
  const written = other.exec('CREATE TABLE t (a)')
  await until(() => end.writableLength > 0 && server.executor.writersQueued === 1)
  const lookAfterTheLimit = async (): Promise<void> => {
    const sinceMs = performance.now()
    await until(() => performance.now() - sinceMs > idleTransactionMsMax)
    mock.timers.tick(idleTransactionMsMax / 2)
  }
  for (let looks = 0; looks < 3; looks++) {
    for (const before = end.writableLength; end.writableLength === before; await new Promise(setImmediate))
      slow.socket.read()
    await lookAfterTheLimit()
    if (!t.deepEqual(server.warnings, [])) return
  }
  while (server.warnings.length === 0) await lookAfterTheLimit()
  t.is(await written, '0/0')
})

test('a client whose machine is gone while it reads what it has written holds nobody up', async (t) => {
  const unheard = new Set<ServerWire>()
  const server = await startServer({}, {}, { silenceMs: (socket) => (unheard.has(socket) ? 20_000 : 0) })
  t.teardown(() => server.close())
  const [lost, other] = [await WireClient.open(server), await WireClient.open(server)]
  await other.exec('CREATE TABLE t (a, b)')
  lost.socket.pause()
  lost.requestQuery(`INSERT INTO t SELECT n, hex(zeroblob(1000)) FROM (${many}) RETURNING a, b`, 20_000)
  await settled()
  const waiting = other.exec('INSERT INTO t VALUES (-1, 0)')
  await until(() => server.executor.writersQueued === 1)
  unheard.add(server.ends.get(lost.socket.localPort!)!)
  t.regex(await waiting, /\/1$/)
})

test('a client that leaves is noticed, however much it has sent behind a statement without end', async (t) => {
  const server = await startServer({}, {}, { silenceMs: (socket) => DirectSocket.silenceMs(socket) })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const database = server.engine.find('test')!
  const end = server.ends.get(client.socket.localPort!)!
  client.requestQuery(`SELECT count(*) FROM (${many})`, 1e15)
  client.requestQuery('SELECT 1')
  client.requestQuery(`SELECT '${'x'.repeat(70_000)}'`)
  await until(() => end.isPaused())
  client.socket.destroy()
  await until(() => database.connections === 0)
  t.is(server.gateways.connections, 0)
})

test('who does not take the rows of its write is disconnected, nothing is written, and the next writer goes on', async (t) => {
  const server = await startServer({ requestTimeoutMs: 50 })
  t.teardown(() => server.close())
  const [deaf, other] = [await WireClient.open(server), await WireClient.open(server)]
  await other.exec('CREATE TABLE t (a, b)')
  deaf.socket.pause()
  deaf.requestQuery(`INSERT INTO t SELECT n, hex(zeroblob(1000)) FROM (${many}) RETURNING a, b`, 20_000)
  await until(() => server.gateways.connections === 1)
  await other.exec('INSERT INTO t VALUES (-1, 0)')
  t.deepEqual((await other.query('SELECT a FROM t')).rows, [[-1]])
})

test('who does not take its dump is disconnected; who pauses in the rows of a query is not', async (t) => {
  const server = await startServer({ requestTimeoutMs: 50 })
  t.teardown(() => server.close())
  const [dumper, reader] = [await WireClient.open(server), await WireClient.open(server)]
  await reader.exec(`CREATE TABLE t AS SELECT hex(zeroblob(1000)) FROM (${many})`, 20_000)
  for (const client of [dumper, reader]) client.socket.pause()
  const rows = reader.query('SELECT * FROM t')
  await until(() => server.ends.get(reader.socket.localPort!)!.writableNeedDrain)
  dumper.request({ type: 'dump', name: 'test' })
  await until(() => server.gateways.connections < 2)
  reader.socket.resume()
  t.is((await rows).rows.length, 20_000)
})

test('large answers that are not taken have a limit for all clients together, which costs the oldest', async (t) => {
  const bytes = 20_000_000
  // Each counts twice: as the answer, and as SQLite's value.
  const server = await startServer({ outgoingBytesMax: 5 * bytes })
  t.teardown(() => server.close())
  const reader = await WireClient.open(server)
  await reader.query('SELECT zeroblob(?)', bytes)
  const ends: DirectSocket[] = []
  for (let i = 0; i < 4; i++) {
    const deaf = await WireClient.open(server)
    ends.push(server.ends.get(deaf.socket.localPort!)!)
    deaf.socket.pause()
    deaf.requestQuery('SELECT zeroblob(?)', bytes)
    await until(() => ends[i]!.writableNeedDrain)
  }
  t.deepEqual(
    ends.map(({ destroyed }) => destroyed),
    [true, true, false, false],
  )
  t.is(((await reader.value('SELECT zeroblob(?)', 3 * bytes)) as Uint8Array).length, 3 * bytes)
  await until(() => server.gateways.connections === 1)
})

test('the values that a query holds while its rows are not taken count towards that limit', async (t) => {
  const bytes = 8 * 1024 * 1024
  const server = await startServer({ outgoingBytesMax: 2.5 * bytes })
  t.teardown(() => server.close())
  const ends: DirectSocket[] = []
  for (let i = 0; i < 4; i++) {
    const deaf = await WireClient.open(server)
    const end = server.ends.get(deaf.socket.localPort!)!
    ends.push(end)
    deaf.socket.pause()
    deaf.requestQuery(
      'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT substr(zeroblob(?), 1, 1000) FROM n',
      bytes,
    )
    await until(() => end.writableNeedDrain)
  }
  t.deepEqual(
    ends.map(({ destroyed }) => destroyed),
    [true, true, false, false],
  )
})

test('requests that do not arrive as a whole have a limit for all clients together', async (t) => {
  const server = await startServer({ incomingBytesMax: 1024 * 1024 })
  t.teardown(() => server.close())
  const small = await WireClient.open(server)
  const header = Buffer.alloc(8)
  header.writeUInt32LE((100 * 1024 * 1024) / 8, 0)
  const large = await Promise.all(Array.from({ length: 4 }, () => WireClient.open(server)))
  for (const client of large) client.send(Buffer.concat([header, Buffer.alloc(400 * 1024)]))
  await until(() => server.gateways.connections < 5)
  t.is(await small.value('SELECT 1'), 1)
  for (const client of large) await client.end()
  await until(() => server.gateways.connections === 1)
  const again = await WireClient.open(server)
  t.is(await again.value('SELECT length(?)', 'x'.repeat(900 * 1024)), 900 * 1024)
})

test('a large request counts towards that limit until it is answered', async (t) => {
  const server = await startServer({ incomingBytesMax: 1024 * 1024 })
  t.teardown(() => server.close())
  const value = 'x'.repeat(700 * 1024)
  const holder = await WireClient.open(server)
  const first = await WireClient.open(server)
  const second = await WireClient.open(server)
  await holder.exec('CREATE TABLE a(x); BEGIN IMMEDIATE')
  first.requestExec('INSERT INTO a VALUES (?)', value)
  await until(() => server.executor.writersQueued === 1)
  second.requestExec('INSERT INTO a VALUES (?)', value)
  await until(() => server.gateways.connections === 2 || server.executor.writersQueued === 2)
  t.is(server.executor.writersQueued, 1)
  await holder.exec('COMMIT')
  t.is(await first.answer(), '1/1')
  // Its bytes are free again, and so are those of a client that leaves while it waits.
  await holder.exec('BEGIN IMMEDIATE')
  first.requestExec('INSERT INTO a VALUES (?)', value)
  await until(() => server.executor.writersQueued === 1)
  await first.end()
  await until(() => server.executor.writersQueued === 0)
  t.is(await holder.value('SELECT length(?)', value), value.length)
})

test('so do small requests that wait behind another one', async (t) => {
  const server = await startServer({ incomingBytesMax: 1024 * 1024 })
  t.teardown(() => server.close())
  const [holder, late] = [await WireClient.open(server), await WireClient.open(server)]
  await holder.exec('BEGIN IMMEDIATE')
  for (let writers = 1; writers <= 20; writers++) {
    const client = await WireClient.open(server)
    client.socket.cork()
    client.requestExec('CREATE TABLE a(x)')
    client.requestQuery('SELECT length(?)', 'x'.repeat(30 * 1024))
    client.socket.uncork()
    await until(() => server.executor.writersQueued === writers)
  }
  late.requestQuery('SELECT length(?)', 'x'.repeat(600 * 1024))
  t.is(await late.raw(), undefined)
})

const endlessRows = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT zeroblob(1000) FROM n WHERE ?'

test('at that limit a large query whose rows are not read makes room, and no more of them than it takes', async (t) => {
  const server = await startServer({ incomingBytesMax: 1024 * 1024 }, {}, { hoardingMs: 0 })
  t.teardown(() => server.close())
  const stuck = async (bytes: number) => {
    const client = await WireClient.open(server)
    t.teardown(() => client.socket.destroy())
    client.socket.pause()
    client.requestQuery(endlessRows, '1'.padEnd(bytes))
    const end = server.ends.get(client.socket.localPort!)!
    await until(() => end.writableNeedDrain)
    return end
  }
  const ends = [await stuck(100), await stuck(400 * 1024), await stuck(400 * 1024)]
  const polite = await WireClient.open(server)
  t.is(await polite.value('SELECT length(?)', 'x'.repeat(500 * 1024)), 500 * 1024)
  const [isSmallClosed, ...areLargeClosed] = ends.map((end) => end.destroyed)
  t.false(isSmallClosed)
  t.deepEqual(areLargeClosed.sort(), [false, true])
  t.regex(server.warnings.join(), /^a client was disconnected: .*incomingBytesMax/)
})

test('one whose client has just taken rows does not', async (t) => {
  const server = await startServer({ incomingBytesMax: 1024 * 1024 }, {}, { hoardingMs: Infinity })
  t.teardown(() => server.close())
  const [reader, sender] = [await WireClient.open(server), await WireClient.open(server)]
  t.teardown(() => reader.socket.destroy())
  reader.socket.pause()
  reader.requestQuery(endlessRows, '1'.padEnd(700 * 1024))
  const end = server.ends.get(reader.socket.localPort!)!
  await until(() => end.writableNeedDrain)
  sender.requestQuery('SELECT length(?)', 'x'.repeat(500 * 1024))
  t.is(await sender.raw(), undefined)
  t.false(end.destroyed)
})

test('how long the other machine is silent is known of TCP, and of nothing else', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const end = server.ends.get(client.socket.localPort!)!
  const hasBeenSilent = (ms: number): boolean => DirectSocket.silenceMs(end)! >= ms
  await until(() => hasBeenSilent(50))
  // It says something again, and the machine need not be idle for us to see it.
  do await client.ask({ type: 'leader' })
  while (hasBeenSilent(50))
  t.is(DirectSocket.silenceMs(createLink()[1]), undefined)
})

for (const [kind, wireOf] of [
  ["the addon's sockets", undefined],
  ["Node's sockets, as with TLS", (socket: Socket) => socket],
] as const)
  test(`the answer of a commit that the system has not taken yet outlives the close: ${kind}`, async (t) => {
    const server = await startServer({ drainMsMax: 60_000 }, {}, wireOf && { wireOf })
    t.teardown(() => server.close())
    const client = await WireClient.open(server)
    await client.exec('CREATE TABLE a(x)')
    const statements = ['INSERT INTO a VALUES (1)', 'SELECT zeroblob(20000000)'].map((sql, i) => ({
      sql,
      isQuery: i > 0,
      params: encodeParameters([], 1),
    }))
    client.socket.pause()
    client.send(encodeRequest({ type: 'batch', databaseId: 0n, statements }))
    await until(() => client.socket.readableLength > 0)
    const closed = server.gateways.closeAll()
    client.socket.resume()
    t.is(await client.answer(), '1/1')
    t.like(await client.rows(), { rows: [[{ length: 20_000_000 }]] })
    t.is(await client.answer(), '10250 server is shutting down')
    await closed
  })

test('an answer that nobody takes holds a close up for drainMsMax only', async (t) => {
  const server = await startServer({ drainMsMax: 20, requestTimeoutMs: 600_000 })
  t.teardown(() => server.close())
  const wire = Object.assign(new StuckWire(), { writableLength: 1 })
  server.gateways.accept({ socket: wire, protocol: protocolVersion, rest: new Uint8Array() })
  const closed = server.gateways.closeAll()
  t.false(wire.destroyed)
  await closed
  t.true(wire.destroyed)
})

test('closing all gateways ends connections in every state', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  const idle = await WireClient.open(server)
  await idle.exec('CREATE TABLE a(x)')
  const transaction = await WireClient.open(server)
  await transaction.exec('BEGIN IMMEDIATE; INSERT INTO a VALUES(1)')
  const queued = await WireClient.open(server)
  queued.requestExec('INSERT INTO a VALUES(2)')
  const worker = await WireClient.open(server)
  worker.requestQuery(`SELECT count(*) FROM (${many}) a`, 2_000_000_000)
  const streaming = await WireClient.open(server)
  streaming.socket.pause()
  streaming.requestQuery(many, 10_000_000)
  await settled()
  await server.gateways.closeAll()
  await server.gateways.closeAll()
  t.is(server.engine.find('test')!.connections, 0)
  t.is(server.gateways.connections, 0)
  // Only who waits for no answer is told that what it may have sent has not run.
  for (const client of [idle, transaction]) t.is(await client.answer(), '10250 server is shutting down')
  for (const client of [idle, transaction, queued, worker]) t.true(await client.closed())
  await streaming.end()
  await server.close()
  t.deepEqual(server.internalErrors, [])
})

test.serial(
  'a request that has begun must go on: half of one is given up, a large one that goes on is not, and idling is fine',
  async (t) => {
    const requestTimeoutMs = 3000
    const server = await startServer({ requestTimeoutMs })
    t.teardown(() => server.close())
    mock.timers.enable({ apis: ['setTimeout'] })
    t.teardown(() => mock.timers.reset())
    const wires = { idle: new StuckWire(), half: new StuckWire(), slow: new StuckWire(), large: new StuckWire() }
    for (const socket of Object.values(wires))
      server.gateways.accept({ socket, protocol: protocolVersion, rest: new Uint8Array() })
    const request = encodeRequest({ type: 'open', name: 'x'.repeat(200_000), flags: 0n, vfs: '' })
    const arrives = async (wire: StuckWire, from: number, to?: number): Promise<void> => {
      wire.emit('data', request.subarray(from, to))
      await new Promise(setImmediate) // its turn in the line
    }
    const endedAfter = (ms: number): string[] => {
      mock.timers.tick(ms)
      return Object.entries(wires).flatMap(([name, wire]) => (wire.destroyed ? [name] : []))
    }
    const { half, slow, large } = wires
    const progressBytes = 64 * 1024
    for (const wire of [half, slow, large]) await arrives(wire, 0, 8)
    for (const wire of [slow, large]) await arrives(wire, 8, 8 + progressBytes)
    t.deepEqual(endedAfter(requestTimeoutMs - 1), [])
    t.deepEqual(endedAfter(1), ['half'])
    await arrives(slow, 8 + progressBytes, 7 + 2 * progressBytes)
    await arrives(large, 8 + progressBytes, 8 + 2 * progressBytes)
    t.deepEqual(endedAfter(requestTimeoutMs), ['half', 'slow'])
    const { mock: answers } = mock.method(large, 'write')
    await arrives(large, 8 + 2 * progressBytes)
    t.is(answers.callCount(), 1)
    t.deepEqual(endedAfter(10 * requestTimeoutMs), ['half', 'slow'])
  },
)

test('the text of a prepared statement keeps no other memory', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql: 'SELECT 1' })
  const [handle] = server.executor.open('test').lane.handles
  t.is(handle!.statements.text(0)!.buffer.byteLength, 'SELECT 1'.length)
})

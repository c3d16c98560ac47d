// Run by scripts/test-package.mjs beside an installed package: a node, a connection, an insert, a query, the end.
import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import net from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { Node, connect, DqliteError } from 'dqlite'

// Each processor has its own way to this checksum, and a node alone would agree with a wrong one (disk-format §2).
const { crc32 } = await import(new URL('storage/addon-storage.js', import.meta.resolve('dqlite')))
const digits = Buffer.from('123456789')
for (let cut = 0; cut < 9; cut++) assert.equal(crc32(digits, cut, 9, crc32(digits, 0, cut, 0)), 0x89a1897f)

const probe = net.createServer().listen(0, '127.0.0.1')
await new Promise((resolve) => probe.once('listening', resolve))
const address = `127.0.0.1:${probe.address().port}`
await new Promise((resolve) => probe.close(resolve))

const dir = await mkdtemp(path.join(tmpdir(), 'dqlite-smoke-'))
const node = await Node.start({ id: 1n, address, dir })
const db = await connect({ addresses: [address], database: 'app' })
await db.exec('CREATE TABLE person (id INTEGER PRIMARY KEY, name TEXT UNIQUE)')
await db.exec('INSERT INTO person (name) VALUES (?)', ['Ada'])
assert.deepEqual([...(await db.query('SELECT id, name FROM person'))], [{ id: 1, name: 'Ada' }])
await assert.rejects(db.exec("INSERT INTO person (name) VALUES ('Ada')"), DqliteError)
await db.close()
await node.close()
await rm(dir, { recursive: true })
console.log(`esm ok ${process.version} ${process.arch}`)

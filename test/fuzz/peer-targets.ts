/** Targets: what members read of each other, and what log entries carry (raft-wire §2, §4, §5). */
import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import {
  commandDatabase,
  decodeCommand,
  decodeConfiguration,
  encodeConfiguration,
  encodeFrames,
  encodeKey,
  entryData,
  entryFromParts,
} from '../../lib/codec/log-entry.js'
import { ByteWriter } from '../../lib/codec/bytes.js'
import {
  encodeChecksumOf,
  encodeConnect,
  encodeInstallSnapshotHeader,
  encodeMessage,
  PeerMessageStream,
  type PeerStreamOptions,
} from '../../lib/codec/peer-protocol.js'
import { Engine } from '../../lib/engine/engine.js'
import type { InstallSnapshot, Message } from '../../lib/raft/types.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { exec, imageOf } from '../support/engine.js'
import { configuration, configurationEntry, commandEntry } from '../support/entries.js'
import { accepted, cut, same, split, withHow, type Target } from './target.js'

const limits = { headerBytesMax: 64 * 1024, payloadBytesMax: 1024 * 1024, contentBytesMax: 1024 * 1024 }

interface Heard {
  readonly messages: { readonly message: Message; readonly content: Buffer | undefined }[]
  /** Nothing was refused. */
  readonly isWhole: boolean
  readonly isOfC: boolean
}

const sender = { id: 3n, address: 'c:1', crc32 }
const connect = encodeConnect(sender.id, sender.address)

function hear(bytes: Uint8Array, pattern: number, options: PeerStreamOptions = limits): Heard {
  const stream = new PeerMessageStream(options)
  const messages: Heard['messages'] = []
  const next = () => {
    for (let piece = stream.takeContent(); piece !== undefined && piece.length > 0; piece = stream.takeContent()) {
      const last = messages.pop()!
      messages.push({ ...last, content: Buffer.concat([last.content!, piece]) })
    }
    return stream.next() ?? 'more'
  }
  for (const chunk of cut(bytes, pattern)) {
    stream.push(chunk)
    for (;;) {
      const received = accepted(['MALFORMED'], next)
      if (received === undefined) {
        assert.throws(() => stream.next(), 'a stream that was refused goes on')
        return { messages, isWhole: false, isOfC: stream.isOfC }
      }
      if (received === 'more') break
      messages.push({ message: received.message, content: received.content && Buffer.alloc(0) })
    }
  }
  return { messages, isWhole: stream.contentRemaining === 0, isOfC: stream.isOfC }
}

const say = (message: Message, content: Buffer = Buffer.alloc(0)): Buffer =>
  message.type === 'installSnapshot'
    ? Buffer.concat([encodeInstallSnapshotHeader(message, content.length), content])
    : Buffer.concat(encodeMessage(message, 3n))

const id = (index: number, term: number) => ({ index, term })
const install: InstallSnapshot = {
  type: 'installSnapshot',
  term: 3,
  snapshot: { last: id(9, 2), configuration, configurationIndex: 4 },
}
const messagesToSend: readonly Message[] = [
  { type: 'requestVote', term: 3, last: id(5, 2), disruptLeader: true, preVote: false },
  { type: 'requestVoteResult', term: 3, granted: true, preVote: true },
  { type: 'appendEntries', term: 3, prev: id(4, 2), commitIndex: 4, entries: [] },
  {
    type: 'appendEntries',
    term: 3,
    prev: id(4, 2),
    commitIndex: 4,
    entries: [
      commandEntry(5, 64, 3),
      configurationEntry(6, 3),
      { type: 'barrier', index: 7, term: 3, byteLength: 8 },
      commandEntry(8, 520, 3),
    ],
  },
  { type: 'appendEntriesResult', term: 3, rejected: 4, lastLogIndex: 3, features: 1 },
  { type: 'timeoutNow', term: 3, last: id(5, 2) },
]

export const peerTarget: Target = {
  name: 'peer-message',
  seeds: () => [
    ...messagesToSend.map((message, i) => withHow(i, say(message))),
    withHow(0, say(install, Buffer.from('a snapshot, 24 bytes long'))),
    withHow(3, Buffer.concat([...messagesToSend.map((message) => say(message)), say(install, Buffer.alloc(8))])),
  ],
  run(input) {
    const { how, bytes } = split(input)
    const heard = hear(bytes, how)
    same('what is heard in other pieces', hear(bytes, how + 1), heard)
    for (const { message, content } of heard.messages) {
      // Content that had not come to its end is shorter than was announced.
      const again = hear(say(message, content), 0)
      assert(again.isWhole && again.messages.length === 1, 'a message that was accepted is refused when it is sent on')
      // Members that do not say whether it was a pre-vote cannot be repeated by us, who always say.
      const expected =
        message.type === 'requestVoteResult' && message.preVote === undefined ? { ...message, preVote: false } : message
      same('the message', again.messages[0]!.message, expected)
    }
  },
}

const installed = Buffer.from('a snapshot of 24 bytes..')
const checkedStream = Buffer.concat([
  encodeConnect(sender.id, sender.address, crc32).subarray(connect.length),
  ...messagesToSend.flatMap((message) => encodeMessage(message as Exclude<Message, InstallSnapshot>, 3n, crc32)),
  encodeInstallSnapshotHeader(install, installed.length, crc32),
  installed,
  encodeChecksumOf(crc32(installed, 0, installed.length, 0), crc32),
])

/** With checksums: what is changed is refused. Whole messages may be left out or come twice. */
export const checkedPeerTarget: Target = {
  name: 'peer-message-checked',
  seeds: () => [withHow(1, checkedStream)],
  run(input) {
    const { how, bytes } = split(input)
    const options = { ...limits, sender }
    const heard = hear(bytes, how, options)
    same('what is heard in other pieces', hear(bytes, how + 1, options), heard)
    if (heard.isOfC) return
    const sent = hear(checkedStream, 0, options).messages
    for (const { message, content } of heard.messages) {
      // Out of its place a checksum is an answer of term 0, which Raft ignores.
      const isKnown = message.term === 0 || sent.some((one) => isDeepStrictEqual(one.message, message))
      assert(isKnown, 'a message is heard that was not sent')
      if (heard.isWhole && content !== undefined) same('the snapshot', content, installed)
    }
  },
}

// ------------------------------------------------------------------------------------------------------- entries

const page = (fill: number): Buffer => Buffer.alloc(4096, fill)
const frames = encodeFrames({
  database: 'test.db',
  pageSize: 512,
  pages: [
    { number: 1, image: Buffer.alloc(512, 1) },
    { number: 9, image: Buffer.alloc(512, 2) },
  ],
})
const old = (code: number): ByteWriter => new ByteWriter().u8(1).u8(code).zeros(6)

export const entryTarget: Target = {
  name: 'log-entry',
  seeds: () => [
    withHow(1, frames),
    withHow(1, old(1).text('test.db').finish()),
    withHow(1, old(3).u64(7).finish()),
    withHow(1, old(4).text('test.db').finish()),
    withHow(2, Buffer.alloc(8)),
    withHow(3, encodeConfiguration(configuration)),
    withHow(3, encodeConfiguration({ servers: [] })),
  ],
  run(input) {
    const { how, bytes } = split(input)
    const entry = accepted(['MALFORMED'], () => entryFromParts(1, 1, how, bytes))
    if (entry !== undefined) {
      const data = entryData(entry)
      assert.equal(data.length, entry.byteLength)
      same('the entry', entryFromParts(1, 1, how, data), entry)
      assert(data.length <= bytes.length || entry.type === 'barrier', 'an entry grows when it is written again')
    }
    if (entry?.type === 'configuration')
      same('the configuration', decodeConfiguration(encodeConfiguration(entry.configuration)), entry.configuration)
    checkCommand(bytes)
  },
}

function checkCommand(bytes: Uint8Array): void {
  const database = accepted(['MALFORMED'], () => commandDatabase(bytes))
  const command = accepted(['MALFORMED'], () => decodeCommand(bytes))
  if (command?.type !== 'frames') return
  assert.equal(database, command.database)
  const { pageSize, pageNumbers, pagesOffset } = command
  assert(pagesOffset + pageNumbers.length * pageSize <= bytes.length)
  if (command.database.includes('\0')) return // a name that is not UTF-8: C members' only, kept as it came
  const pages = pageNumbers.map((number, i) => ({
    number,
    image: bytes.subarray(pagesOffset + i * pageSize, pagesOffset + (i + 1) * pageSize),
  }))
  const again = encodeFrames({ database: command.database, pageSize, pages })
  same('the command', decodeCommand(again), { ...command, isCommit: true })
  assert.equal(encodeKey(command.database).includes(0), false)
}

// ------------------------------------------------------------------------------------- commands, in the native VFS

/** Two transactions as the engine captures them. */
function captured(): [create: Buffer, insert: Buffer] {
  const database = Engine.create().database('test.db')
  const connection = database.connect()
  const take = (sql: string): Buffer => {
    exec(connection, sql)
    const command = Buffer.from(database.takeCaptured()!)
    database.publish()
    return command
  }
  return [take('CREATE TABLE t(a)'), take('INSERT INTO t VALUES(1)')]
}

const pagesMax = 1000

export const applyTarget: Target = {
  name: 'apply-command',
  inputBytesMax: 20 * 1024,
  seeds: () => [
    ...captured(),
    encodeFrames({
      database: 'test.db',
      pageSize: 4096,
      pages: [1, 2, 2, 3].map((number) => ({ number, image: page(number) })),
    }),
    encodeFrames({ database: 'test.db', pageSize: 4096, pages: [{ number: 700, image: page(1) }] }),
    frames,
  ],
  run(input) {
    const engine = Engine.create()
    const [whole, parts] = [engine.database('a'), engine.database('b')]
    const before = imageOf(whole)
    const command = Buffer.from(input)
    const applied = accepted(['DATA_CORRUPT'], () => whole.apply(command))
    // What the log's reader takes for a transaction, and what the VFS does, is the same; it knows one page size more.
    const decoded = accepted(['MALFORMED'], () => decodeCommand(command))
    if (applied === undefined) {
      same('a database that refused a command', imageOf(whole).equals(before), true)
      return
    }
    assert(decoded?.type === 'frames' && decoded.pageSize === 4096, 'the VFS applies what the log does not know')
    // A page far away makes a database that is large to read, though not to hold.
    const isLarge = Math.max(...decoded.pageNumbers) > pagesMax
    assert.equal(whole.checkpoint(), 'done')
    parts.apply(command)
    assert(whole.livePages <= decoded.pageNumbers.length + 1, 'more pages are held than came')
    if (isLarge) return
    const image = imageOf(whole)
    assert.equal(image.length % 4096, 0)
    same('the command applied twice', imageOf(parts).equals(image), true)
    const restore = parts.restore(image.length)
    const restored = accepted(['DATA_CORRUPT'], () => {
      for (const chunk of cut(image, image.length & 3)) restore.write(chunk)
      restore.finish()
      return true
    })
    if (restored === true) same('the image restored', imageOf(parts).equals(image), true)
  },
  // Images of databases whose last page is far away.
  allocatedPerByte: 4096,
}

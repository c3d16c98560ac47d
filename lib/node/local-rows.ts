/**
 * The rows of a statement as values, for tools that read a database in an engine of their own. Knows that the engine gives
 * rows as messages. Does not know clients, nor Raft.
 */
import { MessageStream } from '../codec/message-stream.js'
import { decodeRows, type RowOptions, type SqlValue } from '../codec/tuple.js'
import { type Connection, RowsBuffer } from '../engine/connection.js'
import { DqliteError } from '../errors.js'

/** One row at least; a value may have a gigabyte. */
const rowsBytesMax = 0x7fff_ffff

export async function* rowsOf(connection: Connection, sql: string, options?: RowOptions): AsyncGenerator<SqlValue[]> {
  const { statement } = connection.prepare(Buffer.from(sql))
  if (statement === undefined) return
  try {
    const target = new RowsBuffer()
    for (;;) {
      const outcome = await statement.rowsOnWorker(target)
      if (outcome.kind === 'error') throw new DqliteError('SQLITE', outcome.message, { wire: outcome.code })
      const stream = new MessageStream({ bodyBytesMax: rowsBytesMax })
      stream.push(target.take())
      yield* decodeRows(stream.next()!.body, options).rows
      if (outcome.kind !== 'part') return
    }
  } finally {
    statement.finalize()
  }
}

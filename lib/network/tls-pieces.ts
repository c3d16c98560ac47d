/**
 * Large writes to a TLS socket, a piece at a time. Node encrypts all that waits at once, and keeps that much memory until the connection
 * ends: 4 MB for each connection of a pool that has once carried such a value. Does not know what is written.
 */
import { Socket } from 'node:net'

/** About one leaves in a turn of the loop. */
const pieceBytes = 256 * 1024

type Chunks = Parameters<NonNullable<Socket['_writev']>>[0]

/** Leaves other sockets alone. Below the stream's queue, which would join separate writes again; callbacks and 'drain' stay as they are. */
export function writeInPiecesIfTls(socket: object): void {
  if (!(socket instanceof Socket) || !('encrypted' in socket)) return
  const [write, writev] = [socket._write.bind(socket), socket._writev!.bind(socket)]
  const writeInPieces = (chunks: Chunks, done: (error?: Error | null) => void): void => {
    const pieces = piecesOf(chunks)
    const next = (error?: Error | null): void => {
      const piece = error ? undefined : pieces.next().value
      if (piece === undefined) done(error)
      else writev(piece, next)
    }
    next()
  }
  socket._write = (chunk: Uint8Array | string, encoding, done) =>
    chunk.length <= pieceBytes ? write(chunk, encoding, done) : writeInPieces([{ chunk, encoding }], done)
  socket._writev = (chunks, done) =>
    chunks.reduce((bytes, { chunk }) => bytes + (chunk as Uint8Array | string).length, 0) <= pieceBytes
      ? writev(chunks, done)
      : writeInPieces(chunks, done)
}

function* piecesOf(chunks: Chunks): Generator<Chunks, undefined> {
  let [piece, room]: [Chunks, number] = [[], pieceBytes]
  for (const { chunk, encoding } of chunks) {
    // A text may be left from whoever had the socket before.
    let rest = typeof chunk === 'string' ? Buffer.from(chunk, encoding) : (chunk as Uint8Array)
    while (rest.length > 0) {
      const part = rest.subarray(0, room)
      piece.push({ chunk: part, encoding: 'buffer' as BufferEncoding })
      rest = rest.subarray(part.length)
      if ((room -= part.length) > 0) continue
      yield piece
      ;[piece, room] = [[], pieceBytes]
    }
  }
  if (piece.length > 0) yield piece
}

/**
 * What the members of a simulated cluster have given to their transports, to be held against what comes out at the other end: a
 * bit that turns on the way may cost a connection, and must not make another message (decision 17). Knows the sum of each
 * message, not how often or in which order it comes. The content of a snapshot is left to the comparison of the databases.
 */
import { inspect } from 'node:util'
import { encodeInstallSnapshotHeader, encodeMessage } from '../codec/peer-protocol.js'
import type { MeasuredParts } from '../node/metrics.js'
import type { Envelope, Message, ServerId } from '../raft/types.js'
import { crc32 } from '../storage/addon-storage.js'
import type { Machine } from './machine.js'
import { check, type Watch } from './watch.js'

export class SentMessages {
  readonly #watch: Watch
  /** By who has sent them, from which address, and to which. */
  readonly #sums = new Map<string, Set<number>>()

  constructor(watch: Watch) {
    this.#watch = watch
  }

  /** Listens on both sides of the transport of a node that has started. */
  attach({ id, name, station }: Machine, { transport, driver }: MeasuredParts): void {
    const onSent = ({ address, message }: Envelope): void =>
      void this.#sumsOf(id, station.address, address).add(sumOf(message, id))
    transport.send = seen(transport.send.bind(transport), (envelopes) => envelopes.forEach(onSent))
    transport.sendLarge = seen(transport.sendLarge.bind(transport), onSent)
    transport.sendSnapshot = seen(transport.sendSnapshot.bind(transport), onSent)

    const onTaken = (from: ServerId, address: string, message: Message): void =>
      this.#watch.guard(() =>
        check(
          isMadeUp(message) || this.#sumsOf(from, address, station.address).has(sumOf(message, from)),
          () =>
            `${name} takes a message that server ${from} at ${address} has not sent to it: ${inspect(message, { breakLength: Infinity })}`,
        ),
      )
    driver.onMessage = seen(driver.onMessage.bind(driver), onTaken)
    driver.onSnapshot = seen(driver.onSnapshot.bind(driver), onTaken)
  }

  #sumsOf(from: ServerId, address: string, to: string): Set<number> {
    return this.#sums.getOrInsertComputed(`${from}@${address}>${to}`, () => new Set())
  }
}

/** The heartbeat that a driver tells itself while something long is arriving. */
const isMadeUp = (message: Message): boolean =>
  message.type === 'appendEntries' && message.prev.index === 0 && message.entries.length === 0

function sumOf(message: Message, from: ServerId): number {
  const pieces =
    message.type === 'installSnapshot' ? [encodeInstallSnapshotHeader(message, 0)] : encodeMessage(message, from)
  return pieces.reduce((sum, piece) => crc32(piece, 0, piece.length, sum), 0)
}

/** As `call`, but `look` sees the arguments first. */
function seen<Args extends unknown[], Result>(
  call: (...args: Args) => Result,
  look: NoInfer<(...args: Args) => void>,
): (...args: Args) => Result {
  return (...args) => {
    look(...args)
    return call(...args)
  }
}

/** For the `dial` of nodes: while it is shut, nothing gets out. What others have dialled is not its business. */
import type { Socket } from 'node:net'
import { DqliteError } from '../../lib/errors.js'
import { dial, type Dial } from '../../lib/network/dial.js'

export class Firewall {
  readonly #sockets = new Set<Socket>()
  #isShut = false

  readonly dial: Dial = async (address, options) => {
    const socket = this.#isShut ? undefined : await dial(address, options)
    // Also if it was shut meanwhile.
    if (socket === undefined || this.#isShut) {
      socket?.destroy()
      throw new DqliteError('NO_CONNECTION', 'a firewall lets nothing out')
    }
    this.#sockets.add(socket)
    return socket
  }

  shut(): void {
    this.#isShut = true
    for (const socket of this.#sockets) socket.destroy()
    this.#sockets.clear()
  }

  open(): void {
    this.#isShut = false
  }
}

/**
 * Asks a node what only a module inside its process can know: that one, loaded first (`node --import`), says it to whoever
 * connects to a socket named by the process id. Does not know what is asked.
 */
import net from 'node:net'
import { json } from 'node:stream/consumers'

/** In Linux's abstract namespace: it goes with its process. */
const socketOf = (pid: number) => `\0dqlite-bench-probe-${pid}`

export function serveProbe(answer: () => unknown): void {
  const server = net.createServer((socket) => {
    socket.on('error', () => undefined) // who does not wait for the answer does not need it
    socket.end(JSON.stringify(answer()))
  })
  server.listen(socketOf(process.pid)).unref()
}

export const askProbe = <T>(pid: number) => json(net.connect(socketOf(pid))) as Promise<T>

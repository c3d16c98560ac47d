/**
 * `GET /metrics` over HTTP, for `dqlite serve --metrics`: a node in the text that Prometheus scrapes, with what its client
 * knows of the process. Knows HTTP. Has no TLS and no passwords: it listens where it is told, and nowhere else.
 */
import { createServer, type Server } from 'node:http'
import type { Socket } from 'node:net'
import { collectDefaultMetrics, Registry } from '@prometheus-io/client'
import { DqliteError } from '../errors.js'
import { collectMetrics, type Measured } from './prometheus.js'

/** For one more, the one that has gone longest without a request is closed: silent ones would keep Prometheus out. */
const connectionsMax = 100

export class MetricsServer {
  readonly #registry = new Registry()
  readonly #server: Server
  #isReady = false

  private constructor() {
    /** In the order of their last requests. */
    const sockets = new Set<Socket>()
    this.#server = createServer((request, response) => {
      if (sockets.delete(request.socket)) sockets.add(request.socket)
      const [pathname] = request.url!.split('?', 1)
      const say = (status: number, text: string, type = 'text/plain; charset=utf-8'): void =>
        void response.writeHead(status, { 'content-type': type }).end(request.method === 'HEAD' ? undefined : text)
      // It has none while an earlier answer is under way. Thousands fit in a packet: even to refuse each would hold the node's loop.
      if (response.socket === null) request.socket.destroy()
      else if (request.method !== 'GET' && request.method !== 'HEAD') say(405, 'only GET\n')
      else if (pathname !== '/metrics') say(404, 'there is only /metrics\n')
      else if (!this.#isReady) say(503, 'the node is starting\n')
      else
        this.#registry.metrics().then(
          (text) => say(200, text, this.#registry.contentType),
          (error: unknown) => say(500, `${String(error)}\n`),
        )
    })
    this.#server.on('connection', (socket) => {
      sockets.add(socket.once('close', () => sockets.delete(socket)))
      if (sockets.size <= connectionsMax) return
      const [oldest] = sockets
      sockets.delete(oldest!)
      oldest!.destroy()
    })
  }

  /** Rejects with ADDRESS_IN_USE. Until `show` it answers 503. */
  static async listen({ host, port }: { readonly host: string; readonly port: number }): Promise<MetricsServer> {
    const metrics = new MetricsServer()
    const server = metrics.#server
    await new Promise<void>((resolve, reject) => {
      server.once('error', (cause) => {
        const text = `cannot serve metrics at ${host}:${port}: ${cause.message}`
        reject(new DqliteError('ADDRESS_IN_USE', text, { cause }))
      })
      server.listen(port, host, resolve)
    })
    return metrics
  }

  show(node: Measured): void {
    collectMetrics(node, this.#registry)
    collectDefaultMetrics({ register: this.#registry })
    this.#isReady = true
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }
}

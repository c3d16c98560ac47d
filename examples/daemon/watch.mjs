/**
 * For who watches: how the members are, and what happens, as server-sent events. Events of instances come from the
 * database, so who was cut off goes on at any member where he was; those of members are what this one notices.
 */
import https from 'node:https'
import { json } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { Refusal, mayTryAgain } from './instances.mjs'

const clusterEveryMs = 1000
const eventsEveryMs = 100
const watchersMax = 100
/** Who reads so much too slowly is cut off, and may go on where he was. */
const unreadBytesMax = 1_000_000

export class Watch {
  #app
  #instances
  #agent
  #watchers = new Set()
  #cluster = { atMs: -Infinity, members: undefined }

  /** `tls`: what this member shows the others. */
  constructor({ app, instances, tls }) {
    this.#app = app
    this.#instances = instances
    this.#agent = new https.Agent({ ...tls, keepAlive: true })
    app.on('leader', (leader) => this.#tell(leader?.address ?? 'the cluster', leader ? 'leads' : 'has no leader'))
    app.on('member', ({ before, after }) =>
      this.#tell((after ?? before).address, after ? `is a ${after.role}` : 'is no member any more'),
    )
  }

  #tell(name, action) {
    for (const send of this.#watchers) send('member', { at: new Date().toISOString(), name, action })
  }

  /** Every member, with its figures if it answers. Who asks within a second gets the same answer. */
  cluster() {
    if (performance.now() - this.#cluster.atMs >= clusterEveryMs)
      this.#cluster = { atMs: performance.now(), members: this.#askAll() }
    return this.#cluster.members
  }

  /** A spare gets no log: what the others know from theirs, it has to ask for. */
  get #isSpare() {
    return this.#app.role === 'spare'
  }

  async #askAll() {
    const members = this.#isSpare ? await this.#app.cluster.members() : this.#app.members
    return Promise.all(members.map((each) => this.#ask(each)))
  }

  async #ask({ id, address, role }) {
    const known = { id: String(id), address, role }
    if (id === this.#app.id) return { ...known, metrics: this.#app.node.metrics() }
    try {
      return { ...known, metrics: await this.#get(`https://${address}/1.0/metrics`) }
    } catch (error) {
      return { ...known, problem: error.message }
    }
  }

  #get(url) {
    return new Promise((resolve, reject) => {
      const options = { agent: this.#agent, signal: AbortSignal.timeout(clusterEveryMs) }
      https
        .get(url, options, (response) => {
          if (response.statusCode === 200) return resolve(json(response))
          response.resume()
          reject(new Error(`it answers ${response.statusCode}`))
        })
        .on('error', reject)
    })
  }

  /** Until either end hangs up. */
  async stream(request, response) {
    if (this.#watchers.size >= watchersMax) throw new Refusal(503, `${watchersMax} are watching already`)
    const last = request.headers['last-event-id']
    if (last !== undefined && !/^\d{1,15}$/.test(last)) throw new Refusal(400, 'Last-Event-ID is the id of an event')
    response.writeHead(200, { 'Content-Type': 'text/event-stream', 'Cache-Control': 'no-store' })
    // A response that waits behind another one does not hear that its connection has ended.
    const isOpen = () => !request.socket.destroyed && !response.destroyed && !response.writableEnded
    const send = (type, data, id) => {
      if (!isOpen()) return
      response.write(`${id === undefined ? '' : `id: ${id}\n`}event: ${type}\ndata: ${JSON.stringify(data)}\n\n`)
      if (response.writableLength > unreadBytesMax) response.destroy()
    }
    this.#watchers.add(send)
    try {
      await Promise.all([this.#sendCluster(send, isOpen), this.#sendEvents(send, isOpen, last && Number(last))])
    } finally {
      this.#watchers.delete(send)
      response.end()
    }
  }

  async #sendCluster(send, isOpen) {
    for (; isOpen(); await sleep(clusterEveryMs)) send('cluster', await this.cluster())
  }

  async #sendEvents(send, isOpen, after) {
    for (let seen; isOpen(); await sleep(eventsEveryMs)) {
      // Nothing can have happened while this member has applied nothing, and that costs no question.
      const { lastApplied } = this.#app.node.status
      if (lastApplied === seen && !this.#isSpare) continue
      const events = await this.#instances.events(after).catch((error) => {
        if (!mayTryAgain(error)) throw error
      })
      for (const event of events ?? []) {
        send('instance', event, event.id)
        after = event.id
      }
      if (events?.length !== 0) continue
      seen = lastApplied
      after ??= 0 // there has been none so far: all that come are news, not only the last ones
    }
  }
}

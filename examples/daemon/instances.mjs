/**
 * What the service keeps: instances, and what happened to them, in a replicated database. An instance is a row here; a
 * service that runs something has its members follow the events and do their part. Does not know HTTP, nor who leads.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { DqliteError } from 'dqlite'

const listedMax = 1000
/** Older events are deleted. */
const eventsKept = 10_000
/** With so many begins who does not say where to go on. */
const eventsRecent = 20

const actions = {
  start: { from: 'stopped', to: 'running', past: 'started' },
  stop: { from: 'running', to: 'stopped', past: 'stopped' },
  delete: { from: 'stopped', to: 'deleted', past: 'deleted' },
}

/** A request that cannot be done: an HTTP status, and a sentence for who asked. */
export class Refusal extends Error {
  constructor(status, message) {
    super(message)
    this.status = status
  }
}

/**
 * This member is starting, there is no leader just now, or what became of the request is not known: it has a key, so it may be
 * sent again.
 */
export const mayTryAgain = (error) =>
  error instanceof Refusal
    ? error.status === 503
    : error instanceof DqliteError && (error.retryable || error.outcome === 'unknown')

export class Instances {
  #database
  #isPrepared = false

  constructor(database) {
    this.#database = database
  }

  /** The first member answers before there are tables. */
  get #db() {
    if (!this.#isPrepared) throw new Refusal(503, 'this member is starting')
    return this.#database
  }

  /** Every member does this whenever it starts, and waits for as long as nothing can be written. */
  async prepare() {
    const tables = [
      `CREATE TABLE IF NOT EXISTS instance
         (name TEXT PRIMARY KEY, status TEXT NOT NULL CHECK (status IN ('stopped', 'running')))`,
      'CREATE TABLE IF NOT EXISTS event (id INTEGER PRIMARY KEY, at TEXT, name TEXT, action TEXT)',
    ]
    while (!this.#isPrepared)
      try {
        await this.#database.batch(tables, { idempotent: true })
        this.#isPrepared = true
      } catch (error) {
        if (!mayTryAgain(error)) throw error
        console.error(`not ready yet: ${error.message}`)
        await sleep(1000) // a full disk refuses at once
      }
  }

  /** By name, those after `after`. */
  async list(after = '') {
    return this.#db.sql`SELECT name, status FROM instance WHERE name > ${after} ORDER BY name LIMIT ${listedMax}`
  }

  async get(name, db = this.#db) {
    const [instance] = await db.sql`SELECT name, status FROM instance WHERE name = ${name}`
    if (instance === undefined) throw new Refusal(404, `there is no instance ${name}`)
    return instance
  }

  /** `key` names this one request: however often it comes, it is done once, and says the same from then on. A refusal is not kept. */
  async create(name, key) {
    if (typeof name !== 'string' || !/^[a-z][a-z0-9-]{0,62}$/.test(name))
      throw new Refusal(400, 'name must be 1 to 63 small letters, digits and hyphens, a letter first')
    const create = async (tx) => {
      const { changes } = await tx.exec("INSERT INTO instance VALUES (?, 'stopped') ON CONFLICT DO NOTHING", [name])
      if (changes === 0) throw new Refusal(409, `there is an instance ${name} already`)
      await record(tx, name, 'created')
      return { name, status: 'stopped' }
    }
    return this.#db.transaction(create, { key })
  }

  /** `action`: start, stop or delete. */
  async change(name, action, key) {
    const { from, to, past } = actions[action]
    const change = async (tx) => {
      const { status } = await this.get(name, tx)
      if (status !== from) throw new Refusal(409, `${name} is ${status}: it cannot be ${past}`)
      if (to === 'deleted') await tx.exec('DELETE FROM instance WHERE name = ?', [name])
      else await tx.exec('UPDATE instance SET status = ? WHERE name = ?', [to, name])
      await record(tx, name, past)
      return { name, status: to }
    }
    return this.#db.transaction(change, { key })
  }

  /** Those after the event `after`, oldest first; without it the last ones. */
  async events(after = null) {
    return this.#db.sql`
      SELECT id, at, name, action FROM event
      WHERE id > ifnull(${after}, (SELECT max(id) FROM event) - ${eventsRecent}) ORDER BY id LIMIT ${listedMax}`
  }
}

/** Belongs to the transaction of the change: there are both, or neither. */
async function record(tx, name, action) {
  await tx.batch([
    ['INSERT INTO event (at, name, action) VALUES (?, ?, ?)', [new Date().toISOString(), name, action]],
    ['DELETE FROM event WHERE id <= (SELECT max(id) FROM event) - ?', [eventsKept]],
  ])
}

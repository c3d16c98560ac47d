/**
 * Replication by one server on demand: the seam of `Replicator` without Raft. Entries are committed when the test says
 * so, or in the next turn of the loop (`auto`). Does not know SQL.
 */
import assert from 'node:assert/strict'
import type { Database } from '../../lib/engine/database.js'
import { DqliteError } from '../../lib/errors.js'
import type { Replicator } from '../../lib/node/replicator.js'
import type { Configuration, ConfigurationChange, Index, Refusal, Server, ServerId } from '../../lib/raft/types.js'

export class LoopbackReplicator implements Replicator {
  isLeader = true
  isTransferring = false
  isHandingOver = false
  leadsC = false
  mustKeepVote = false
  outOfRoom: string | undefined
  #afterHandover: (() => void)[] = []
  readonly id: ServerId
  readonly address: string
  servers: readonly Server[]
  knownLeader: { id: ServerId; address: string } | undefined
  lastApplied: Index = 0
  needsBarrier = false
  /** Commits what was proposed in the next turn; otherwise `commit` does. */
  auto = true
  pipelineEntriesMax = 1000
  /** What the next change or transfer answers; `undefined`: done. */
  nextOutcome: DqliteError | undefined
  readonly changes: (ConfigurationChange | { type: 'transfer'; to: ServerId | undefined })[] = []
  readonly commands: { index: Index; database: string; bytes: number }[] = []
  /** Gets the data of each. */
  onCommand: ((data: Uint8Array) => void) | undefined

  #lastIndex: Index = 0
  #pending: { index: Index; database: Database }[] = []
  #holds: { index: Index; release: (error: DqliteError | undefined) => void }[] = []
  #barriers: { resolve: () => void; reject: (error: Error) => void }[] = []
  #waiters: (() => void)[] = []
  #listeners: (() => void | Promise<void>)[] = []
  #commitDue = false
  readonly #databases = new Set<Database>()

  constructor(id: ServerId = 1n, address = '127.0.0.1:19101') {
    this.id = id
    this.address = address
    this.servers = [{ id, address, role: 'voter' }]
    this.knownLeader = { id, address }
  }

  leader(): { id: ServerId; address: string } | undefined {
    return this.isTransferring ? undefined : this.knownLeader
  }

  configuration(): Configuration {
    return { servers: this.servers }
  }

  position(): ReturnType<Replicator['position']> {
    return { term: 1, index: this.lastApplied, followers: [] }
  }

  /** Nobody else leads. */
  readonly following: Replicator['following'] = {
    admit: () => false,
    reach: (_, release) => {
      release(false)
      return () => undefined
    },
  }

  get lastIndex(): Index {
    return this.#lastIndex
  }

  get holds(): number {
    return this.#holds.length
  }

  get pipelineFull(): boolean {
    return this.#pending.length >= this.pipelineEntriesMax
  }

  propose(database: Database, bytes: number): Index | Refusal {
    this.#databases.add(database)
    if (!this.isLeader) return 'notLeader'
    if (this.pipelineFull) return 'pipelineFull'
    const command = database.takeCaptured()!
    assert.equal(command.length % 8, 0)
    assert(command.length <= Math.abs(bytes))
    const index = ++this.#lastIndex
    this.#pending.push({ index, database })
    this.commands.push({ index, database: database.name, bytes: command.length })
    this.onCommand?.(command)
    if (this.auto && !this.#commitDue) {
      this.#commitDue = true
      setImmediate(() => {
        this.#commitDue = false
        if (this.auto) this.commit()
      })
    }
    return index
  }

  /** Everything up to `index` is committed: published, then its answers are released. */
  commit(index: Index = this.#lastIndex): void {
    while (this.#pending.length > 0 && this.#pending[0]!.index <= index) {
      const entry = this.#pending.shift()!
      entry.database.publish()
      this.lastApplied = entry.index
    }
    const due = this.#holds.filter((hold) => hold.index <= this.lastApplied)
    this.#holds = this.#holds.filter((hold) => hold.index > this.lastApplied)
    for (const hold of due) hold.release(undefined)
    for (const resolve of this.#waiters.splice(0)) resolve()
  }

  barrier(): Promise<void> {
    return new Promise((resolve, reject) => this.#barriers.push({ resolve, reject }))
  }

  get barriers(): number {
    return this.#barriers.length
  }

  barrierApplied(): void {
    this.needsBarrier = false
    for (const { resolve } of this.#barriers.splice(0)) resolve()
  }

  afterHandover(run: () => void): void {
    this.#afterHandover.push(run)
  }

  beginHandover(): void {
    this.isLeader = false
    this.isHandingOver = true
    this.isTransferring = true
  }

  handedOver(): void {
    this.isHandingOver = false
    this.isTransferring = false
    for (const run of this.#afterHandover.splice(0)) run()
  }

  mayAnswerRead = true
  #confirmations: ((error: DqliteError | undefined) => void)[] = []

  confirm(release: (error: DqliteError | undefined) => void): void {
    this.#confirmations.push(release)
  }

  get confirmations(): number {
    return this.#confirmations.length
  }

  /** A majority has said that we still lead; or that we do not. */
  confirmed(error?: DqliteError): void {
    for (const release of this.#confirmations.splice(0)) release(error)
  }

  hold(index: Index, release: (error: DqliteError | undefined) => void): void {
    if (index <= this.lastApplied) release(undefined)
    else this.#holds.push({ index, release })
  }

  holdWriter(index: Index, release: (error: DqliteError | undefined) => void): void {
    this.hold(index, release)
  }

  async change(change: ConfigurationChange): Promise<void> {
    this.changes.push(change)
    this.#outcome()
  }

  async transfer(to: ServerId | undefined): Promise<void> {
    this.changes.push({ type: 'transfer', to })
    this.#outcome()
  }

  #outcome(): void {
    const outcome = this.nextOutcome
    this.nextOutcome = undefined
    if (outcome !== undefined) throw outcome
  }

  onLeadershipLost(listener: () => void | Promise<void>): void {
    this.#listeners.push(listener)
  }

  /** Nobody else could lead. */
  refusesUntil(): void {}

  /** In the order that `Replicator.onLeadershipLost` promises. */
  async loseLeadership(): Promise<void> {
    this.isLeader = false
    this.isTransferring = false
    this.knownLeader = undefined
    const lost = new DqliteError('LEADERSHIP_LOST', 'leadership lost')
    for (const { release } of this.#holds.splice(0)) release(lost)
    this.confirmed(new DqliteError('NOT_LEADER', 'not leader'))
    for (const { reject } of this.#barriers.splice(0)) reject(lost)
    for (const resolve of this.#waiters.splice(0)) resolve()
    await Promise.all(this.#listeners.map(async (listener) => listener()))
    for (const database of this.#databases) if (database.speculative > 0) database.dropSpeculative()
    this.#pending = []
    this.#lastIndex = this.lastApplied
  }

  becomeLeader(): void {
    this.isLeader = true
    this.knownLeader = { id: this.id, address: this.address }
  }

  whenPipelineHasRoom(): Promise<void> {
    return new Promise((resolve) => this.#waiters.push(resolve))
  }
}

/**
 * What was asked of Raft and is not answered yet: changes of membership, transfers of leadership, barriers, and reads that want
 * proof of it. Knows the codes and texts in which clients hear of the end; does not know when Raft answers.
 */
import { DqliteError } from '../errors.js'
import { configurationBytesMax, type Outcome, type RaftEvent, type Refusal } from '../raft/types.js'
import type { Release } from './pipeline.js'
import { notLeader } from './request-failures.js'

interface Request {
  readonly resolve: () => void
  readonly reject: (error: DqliteError) => void
}

export class RaftRequests {
  #next = 1
  readonly #requests = new Map<number, Request>()
  /** Reads that wait for a round that begins after this turn, and those of the rounds that have begun. */
  #unconfirmed: Release[] = []
  readonly #confirming = new Map<number, readonly Release[]>()
  readonly #barriers = new Set<Request['reject']>()

  /** Resolves or rejects with the outcome; at once if `step` refuses. */
  ask(event: (request: number) => RaftEvent, step: (event: RaftEvent) => Refusal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const request = this.#next++
      this.#requests.set(request, { resolve, reject })
      const asked = event(request)
      const refusal = step(asked)
      if (refusal === undefined) return
      this.#requests.delete(request)
      reject(refusalError(refusal, asked))
    })
  }

  answer(outcome: Outcome): void {
    const request = this.#requests.get(outcome.request)
    if (request === undefined) return
    this.#requests.delete(outcome.request)
    switch (outcome.result) {
      case 'done':
        return request.resolve()
      case 'leadershipLost':
        return request.reject(new DqliteError('LEADERSHIP_LOST', 'server has lost leadership'))
      case 'noConnection':
        return request.reject(new DqliteError('SQLITE_ERROR', 'no connection to remote server available'))
      case 'timedOut':
        return request.reject(new DqliteError('SQLITE_ERROR', 'leadership transfer failed'))
      case 'tooFewVotes':
        return request.reject(tooFewVotes())
    }
  }

  fail(error: () => DqliteError): void {
    const pending = [...this.#requests.values()]
    this.#requests.clear()
    for (const { reject } of pending) reject(error())
  }

  /** Settles as `applied` does, unless `refuseBarriers` comes first. */
  barrier(applied: Promise<void>): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#barriers.add(reject)
      void applied.then(resolve, reject).then(() => this.#barriers.delete(reject))
    })
  }

  refuseBarriers(error: () => DqliteError): void {
    for (const reject of this.#barriers) reject(error())
    this.#barriers.clear()
  }

  /** A read that waits for `askForConfirmation` and `confirmed`. */
  addRead(release: Release): void {
    this.#unconfirmed.push(release)
  }

  /** One question serves every read of the turn; and one round every question that came before it (dissertation §6.4). */
  askForConfirmation(step: (event: RaftEvent) => Refusal | undefined): void {
    if (this.#unconfirmed.length === 0) return
    const releases = this.#unconfirmed
    this.#unconfirmed = []
    const id = this.#next++
    this.#confirming.set(id, releases)
    if (step({ type: 'readIndex', id }) !== undefined) this.confirmed(id, notLeader())
  }

  confirmed(id: number, error: DqliteError | undefined): void {
    const releases = this.#confirming.get(id) ?? []
    this.#confirming.delete(id)
    for (const release of releases) release(error)
  }

  failReads(): void {
    const releases = [...this.#confirming.values()].flat().concat(this.#unconfirmed)
    this.#confirming.clear()
    this.#unconfirmed = []
    for (const release of releases) release(notLeader())
  }
}

const tooFewVotes = (): DqliteError =>
  new DqliteError(
    'SQLITE_ERROR',
    'perhaps no leader could be elected after this change, for a member has lost entries: ' +
      'let it catch up and transfer leadership, or add another voter first',
  )

/** Client-protocol §8.2: codes and texts of refused membership requests and transfers. */
function refusalError(refusal: Refusal, event: RaftEvent): DqliteError {
  switch (refusal) {
    case 'notLeader':
      return new DqliteError('NOT_LEADER', 'server is not the leader')
    case 'changeInProgress':
      return new DqliteError('BUSY', 'a configuration change is already in progress')
    case 'duplicateId':
      return new DqliteError('SQLITE_ERROR', 'server ID already in use')
    case 'duplicateAddress':
      return new DqliteError('SQLITE_ERROR', 'server address already in use')
    case 'tooLarge':
      return new DqliteError('SQLITE_ERROR', `the configuration would take more than ${configurationBytesMax} bytes`)
    case 'unknownId':
      if (event.type === 'change' && event.change.type === 'assign')
        return new DqliteError('SQLITE_ERROR', 'Resource not found')
      return new DqliteError('SQLITE_ERROR', 'server ID is not valid')
    case 'noTarget':
      return new DqliteError('SQLITE_ERROR', 'Resource not found')
    case 'badRole':
      return new DqliteError('SQLITE_ERROR', 'server role is not valid')
    case 'badTarget':
      return new DqliteError('SQLITE_ERROR', 'server ID is not valid')
    case 'tooFewVotes':
      return tooFewVotes()
    case 'noMajorityLeft':
      return new DqliteError(
        'SQLITE_ERROR',
        'without this vote the cluster would stop, for too many other voters do not answer or have full or stalled disks: ' +
          'bring them back, or remove those first (dqlite doctor names them)',
      )
    case 'voterBehind':
      return new DqliteError(
        'BUSY',
        'without this vote all calls would wait for a voter that is behind: ' +
          'try again when that one has caught up (LAG in dqlite top), or add another voter first',
      )
    case 'stalledTarget':
      return new DqliteError('SQLITE_ERROR', "leadership transfer failed: the successor's disk has stalled")
    case 'pipelineFull':
      return new DqliteError('BUSY', "operation can't be performed at this time")
  }
}

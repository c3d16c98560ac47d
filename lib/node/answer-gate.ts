/**
 * When the answer to a request may leave: all that it may show is committed, and it is proven that nobody else has led
 * meanwhile. One request at a time. Knows indexes and the replicator; does not know SQL, or what the answer is.
 */
import type { DqliteError } from '../errors.js'
import type { Index } from '../raft/types.js'
import type { Release } from './pipeline.js'
import type { Replicator } from './replicator.js'

/** The transactions of one database that are not known to be committed. */
interface Chain {
  readonly replicator: Replicator
  /** The newest entry. */
  readonly tip: Index
  /** Set while SQLite has committed more than that. Resolves when it is in an entry, or void; never rejects. */
  readonly nextEntry: Promise<void> | undefined
  readonly onInternalError: (error: unknown) => void
}

export class AnswerGate {
  /** The answer shows state, and nothing yet says that it was not old: see `Replicator.mayAnswerRead`. */
  needsProof = false

  readonly #chain: Chain
  readonly #replicator: Replicator
  readonly #isAtFollower: boolean
  /** Highest index whose effects the answer may show (C2.5); 0: the committed view. */
  #dependsOn: Index = 0
  /** It may show more, which has no index so far. */
  #showsSchema = false
  #hasAppended = false
  #dependsOnBefore: Index = 0
  #showedSchemaBefore = false
  #neededProofBefore = false
  #release: Release | undefined

  /** `isAtFollower`: the client has the proof from the leader. */
  constructor(chain: Chain, isAtFollower: boolean) {
    this.#isAtFollower = isAtFollower
    this.#chain = chain
    this.#replicator = chain.replicator
  }

  /** Something of this request was appended: after a loss of leadership the outcome is unknown. */
  get hasAppended(): boolean {
    return this.#hasAppended
  }

  /** The request has seen or written more than the committed view has: its next statement must not go back to that. */
  get isAhead(): boolean {
    return this.#dependsOn > this.#replicator.lastApplied
  }

  /** Not even a refusal may go round the gate. What the request has only seen may be in a temporary table, for the next one to read. */
  get isEntangled(): boolean {
    return this.#hasAppended || this.isAhead
  }

  /** The answer waits for what is not in the log, and may never be. */
  get awaitsEntry(): boolean {
    return this.#showsSchema && this.#release !== undefined
  }

  /** A request begins. */
  reset(): void {
    this.#dependsOn = 0
    this.#showsSchema = false
    this.needsProof = false
    this.#hasAppended = false
  }

  /** SQLite is about to look at the state up to `index`; 0: at the committed view. */
  look(index: Index): void {
    this.#dependsOnBefore = this.#dependsOn
    this.#showedSchemaBefore = this.#showsSchema
    this.#neededProofBefore = this.needsProof
    this.#dependsOn = Math.max(this.#dependsOn, index)
    this.needsProof = true
  }

  /**
   * At the schema that SQLite compiles with: that of the speculative view, where a worker may commit at any moment. So only
   * afterwards it is known how far beyond `index` that was.
   */
  lookAtSchema(index: Index = 0): void {
    this.look(index)
    this.#showsSchema = true
  }

  /** The answer shows nothing of the last look. */
  forgetLook(): void {
    this.#dependsOn = this.#dependsOnBefore
    this.#showsSchema = this.#showedSchemaBefore
    this.needsProof = this.#neededProofBefore
  }

  onAppended(index: Index): void {
    this.#hasAppended = true
    this.#dependsOn = index
  }

  mayLeave(): boolean {
    if (this.#showsSchema) {
      if (this.#chain.nextEntry !== undefined) return false
      this.#dependOnTip()
    }
    return this.#dependsOn <= this.#replicator.lastApplied && this.#isProven()
  }

  /** After `mayLeave` has said no: `release` is called once, under the rules of `Replicator.hold`. */
  wait(release: Release): void {
    this.#release = release
    if (this.#showsSchema) this.#chain.nextEntry!.then(this.#onEntry).catch(this.#chain.onInternalError)
    else if (this.#dependsOn <= this.#replicator.lastApplied) this.#replicator.confirm(this.#onConfirmed)
    else if (this.#hasAppended) this.#replicator.holdWriter(this.#dependsOn, this.#onReleased)
    else this.#replicator.hold(this.#dependsOn, this.#onReleased)
  }

  /** Who waits is not called. For good: the replicator's release still comes, and would be taken for the next one's. */
  close(): void {
    this.#release = undefined
  }

  /**
   * Asked when everything has been executed, last of all before the answer leaves. A transaction of this request that is
   * committed is proof: its entry was acknowledged by a majority after the request had come. All batches of a query are of
   * one snapshot: what proves the first proves the rest.
   */
  #isProven(): boolean {
    if (!this.needsProof || this.#hasAppended || this.#isAtFollower) return true
    if (!this.#replicator.mayAnswerRead) return false
    this.needsProof = false
    return true
  }

  #dependOnTip(): void {
    this.#showsSchema = false
    this.#dependsOn = Math.max(this.#dependsOn, this.#chain.tip)
  }

  readonly #onEntry = (): void => {
    const release = this.#release
    if (release === undefined) return
    this.#dependOnTip()
    if (this.mayLeave()) this.#onReleased(undefined)
    else this.wait(release)
  }

  readonly #onConfirmed = (error: DqliteError | undefined): void => {
    if (error === undefined) this.needsProof = false
    this.#onReleased(error)
  }

  readonly #onReleased = (error: DqliteError | undefined): void => {
    const release = this.#release
    if (release === undefined) return
    if (error === undefined && !this.#isProven()) return this.#replicator.confirm(this.#onConfirmed)
    this.#release = undefined
    release(error)
  }
}

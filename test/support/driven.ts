/**
 * A Raft driver between stand-ins: a core that says what a test sets, and a disk, a network and databases that only note what
 * is asked of them, and take as long as the test likes. Time is the test's too, so one at a time.
 */
import { mock } from 'node:test'
import type { ExecutionContext } from 'ava'
import type { Database } from '../../lib/engine/database.js'
import type { DqliteError } from '../../lib/errors.js'
import type { Transport, WhoseBacklogs } from '../../lib/network/transport.js'
import { Drain } from '../../lib/node/drain.js'
import { RaftDriver, type RaftDriverOptions } from '../../lib/node/raft-driver.js'
import { nodeLimits, type NodeLimits, type ReadConsistency } from '../../lib/options.js'
import type { Raft } from '../../lib/raft/raft.js'
import type { Envelope, RaftEvent, Ready, Refusal, SnapshotDescription } from '../../lib/raft/types.js'
import { configuration } from './entries.js'

export const tickMs = 100

/** What takes no time has happened. */
export async function settled(): Promise<void> {
  for (let turn = 0; turn < 3; turn++) await new Promise(setImmediate)
}

export const snapshotAt = (index: number, term = 1): SnapshotDescription => ({
  last: { index, term },
  configuration,
  configurationIndex: 1,
})

type Core = { -readonly [Key in keyof Raft]?: Raft[Key] }

export function driven(
  t: ExecutionContext,
  limits: Partial<NodeLimits> = {},
  readConsistency: ReadConsistency = 'lease',
  pages?: RaftDriverOptions['pages'],
  { startsFull = false, newestBytes = 0 } = {},
) {
  mock.timers.reset()
  mock.timers.enable({ apis: ['setTimeout', 'setInterval'] })
  t.teardown(() => mock.timers.reset())
  const done: string[] = []
  const note = (what: string): void => void done.push(what)
  const held = new Map<string, Promise<void>>()
  const work = async (what: string): Promise<void> => {
    note(what)
    await held.get(what)
  }
  const readies: Ready[] = []
  const steps: RaftEvent[] = []
  const refusals: Partial<Record<RaftEvent['type'], Refusal>> = {}
  const core: Core = {
    state: 'follower',
    term: 1,
    lastIndex: 0,
    lastPersisted: 0,
    lastApplied: 0,
    commitIndex: 0,
    leaseUntil: -Infinity,
    nextTickThatMatters: 1,
    isTransferring: false,
    configuration,
    progress: () => [],
    resumePoints: [],
    needsOwnTerm: false,
    termAt: () => 1,
    configurationAt: () => ({ configuration, index: 1 }),
    entriesWithin: (_, countMax) => countMax,
    ready: () => readies.shift(),
    step: (event) => {
      steps.push(event)
      if (event.type === 'applied') core.lastApplied = event.index
      if (event.type === 'propose') core.lastIndex! += event.entries.length
      return refusals[event.type]
    },
  }
  const directory = {
    dir: '/data',
    oldestCall: () => undefined,
    segmentBytes: 2 ** 40,
    freeBytes: async () => Infinity,
    remembered: () => work('remembered'),
    room: {
      isFull: startsFull,
      preparers: [] as (() => Promise<boolean>)[],
      addPreparer: (prepare: () => Promise<boolean>): void => void directory.room.preparers.push(prepare),
      sweep: async () => undefined,
      onChange: undefined as (() => void) | undefined,
      close: () => Promise.resolve(),
    },
    metadata: { save: () => work('vote') },
    log: {
      lastIndex: Infinity,
      append: (entries: Ready['entries']) => work(`append ${entries[0]!.index}`),
      truncateAfter: (index: number) => work(`truncate ${index}`),
      compact: (index: number) => work(`compact ${index}`),
      reset: (index: number) => work(`reset ${index}`),
    },
    snapshots: {
      newest: undefined as SnapshotDescription | undefined,
      newestBytes,
      hurry: () => undefined,
      dropOlder: async () => false,
      take: ({ last }: SnapshotDescription) => work(`take ${last.index}`),
      receive: async (description: SnapshotDescription) => {
        const { index } = description.last
        await work(`receive ${index}`)
        const install = async (): Promise<void> => {
          await work(`install ${index}`)
          directory.snapshots.newest = description
        }
        return { description, install, discard: () => work(`discard ${index}`) }
      },
      openNewest: async () => ({
        description: directory.snapshots.newest,
        contentBytes: 8,
        content: [new Uint8Array(8)],
        close: () => work('close snapshot'),
      }),
    },
  }
  const stateMachine = {
    bytes: 0,
    isLarge: ({ byteLength }: { byteLength: number }) => byteLength > 1024,
    bytesToApply: () => 0,
    captured: () => undefined,
    apply: () => note('apply'),
    applyAll: () => note('apply'),
    applyInParts: () => work('apply in parts'),
    dropSpeculative: () => note('drop speculative'),
    openImage: () => ({ contentBytes: 1, content: () => undefined, close: () => note('close image') }),
    restore: async (content: AsyncIterable<Uint8Array>) => {
      for await (const _ of content) await work('restore')
    },
  }
  const seen = { nowMs: 0, readsUntil: -Infinity, failures: [] as DqliteError[], warnings: [] as string[] }
  const driver = new RaftDriver({
    id: 1n,
    address: 'here',
    directory,
    restored: {},
    stateMachine,
    pages,
    limits: nodeLimits({ heartbeatMs: 5 * tickMs, ...limits }),
    snapshotStrategy: 'static',
    readConsistency,
    clock: () => seen.nowMs,
    drain: new Drain(0),
    random: () => 0,
    loopIdleMs: () => seen.nowMs,
    losesClients: () => false,
    lacksDescriptors: () => false,
    createRaft: () => core,
    onFailure: (error: DqliteError) => seen.failures.push(error),
    onWarning: (text: string) => seen.warnings.push(text),
    onEvent: () => undefined,
    onReadsPermitted: (untilMs: number) => (seen.readsUntil = untilMs),
  } as unknown as RaftDriverOptions)
  driver.start({
    send: (envelopes: Envelope[]) => envelopes.forEach(({ address }) => note(`send ${address}`)),
    dropBacklogs: (whose: WhoseBacklogs) => note(whose === 'all' ? 'drop backlogs' : `drop backlogs of ${whose}`),
    endSnapshots: () => undefined,
  } as unknown as Transport)

  /** A step after which the core is like this. */
  const become = (changes: Core): void => {
    Object.assign(core, changes)
    driver.onGone(9n)
  }
  return {
    driver,
    core,
    directory,
    stateMachine,
    steps,
    refusals,
    seen,
    become,
    /** What was asked of disk, network and databases since the last call. */
    did: async (): Promise<string[]> => {
      await settled()
      return done.splice(0)
    },
    /** This will take until the function is called; with an error it fails. */
    hold: (what: string): ((error?: Error) => void) => {
      let end: (error?: Error) => void
      held.set(what, new Promise((resolve, reject) => (end = (error) => (error ? reject(error) : resolve()))))
      return (error) => {
        held.delete(what)
        end(error)
      }
    },
    hand: (...parts: Partial<Ready>[]): void => {
      const none = { entries: [], messages: [], messagesAfterPersist: [], committed: [], reads: [], outcomes: [] }
      readies.push(...parts.map((part) => ({ ...none, ...part })))
      become({})
    },
    /** A leader's snapshot arrives; the core waits for it, or for `wanted`. */
    arrive: (snapshot: SnapshotDescription, wanted = snapshot): Promise<void> => {
      core.awaitedSnapshot = wanted
      const content = { [Symbol.asyncIterator]: () => ({ return: () => work(`give up ${snapshot.last.index}`) }) }
      const message = { type: 'installSnapshot', term: 1, snapshot } as const
      return driver.onSnapshot(2n, 'there', message, 1, content as unknown as AsyncIterable<Uint8Array>)
    },
    propose: (bytes = 8, takeCaptured = (): Uint8Array => new Uint8Array(bytes)) =>
      driver.propose({ takeCaptured } as unknown as Database, bytes),
    pass: (ms: number): void => {
      for (let left = ms; left > 0; left -= tickMs) {
        seen.nowMs += tickMs
        mock.timers.tick(tickMs)
      }
    },
  }
}

/** How something has ended so far: 'waits', 'done', or the code of its error. */
export async function fate(promise: Promise<unknown>): Promise<string> {
  const ended = promise.then(
    () => 'done',
    (error: DqliteError) => error.code,
  )
  return Promise.race([ended, settled().then(() => 'waits')])
}

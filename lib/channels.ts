/**
 * The channels of node:diagnostics_channel on which a process tells what it asks and what its nodes do: every name and every
 * message, once. Who publishes looks at `hasSubscribers` before anything is measured or made. Does not know who listens.
 */
import { channel, tracingChannel, type Channel } from 'node:diagnostics_channel'

/** A node as its messages name it; ids are texts of decimal digits. */
export interface NodeName {
  readonly id: string
  readonly address: string
}

/** One call with SQL: the object of the tracing channel `dqlite:query`, the same from `start` to `asyncEnd`. */
export interface QueryTrace {
  readonly database: string | undefined
  /** The text as it was given, without the values of its parameters; of a batch all of them, with semicolons between. */
  readonly sql: string
  /** Statements of a batch; else undefined. */
  readonly batchSize: number | undefined
  /** The member that was asked last; undefined: none was reached. */
  address: string | undefined
  /** From `asyncStart` and `error` on: with finding the leader, waiting for a session and repetitions. Of a stream: up to its end. */
  durationMs: number | undefined
  /** What the call gives, and throws; not for a stream. */
  result?: unknown
  error?: unknown
}

/** One `transaction()`, callback included: the object of the tracing channel `dqlite:transaction`. */
export interface TransactionTrace {
  readonly database: string | undefined
  readonly mode: string
  durationMs: number | undefined
  result?: unknown
  error?: unknown
}

export const queryChannel = tracingChannel<QueryTrace>('dqlite:query')
export const transactionChannel = tracingChannel<TransactionTrace, unknown>('dqlite:transaction')

/** What nodes of this process tell, by the name of the channel. */
export interface NodeMessages {
  /** A node knows another leader, or none any more. */
  'dqlite:raft:leader': { readonly node: NodeName; readonly term: number; readonly leader: NodeName | undefined }
  /** The members, committed or not. */
  'dqlite:raft:configuration': {
    readonly node: NodeName
    readonly servers: readonly (NodeName & { readonly role: string })[]
  }
  /** Its disk has all entries up to `index`. */
  'dqlite:raft:append': {
    readonly node: NodeName
    readonly index: number
    readonly entries: number
    readonly durationMs: number
  }
  /** All entries up to `index` are committed, and visible here. */
  'dqlite:raft:commit': { readonly node: NodeName; readonly index: number }
  'dqlite:raft:snapshot': {
    readonly node: NodeName
    readonly index: number
    readonly contentBytes: number
    readonly durationMs: number
  }
  /** A statement of any client took `slowStatementMs` or longer on this node. */
  'dqlite:slow': { readonly node: NodeName } & SlowStatement & {
      /** `sql` as logs show it: with `?` for every value that stands in it. */
      readonly sqlWithoutValues: string
    }
}

export interface SlowStatement {
  readonly database: string | undefined
  /** The text as the client has sent it, without the values of its parameters. */
  readonly sql: string
  /** With waiting for its turn and for its commit; of a query up to its first rows. */
  readonly durationMs: number
  /** What the client was told, if it failed. */
  readonly error: string | undefined
}

/** `publish` only what `hasSubscribers` has asked for. */
export interface NodeChannel<Message> extends Pick<Channel, 'hasSubscribers'> {
  publish(message: Message): void
}

const nodeChannel = <Name extends keyof NodeMessages>(name: Name): NodeChannel<NodeMessages[Name]> => channel(name)

export const nodeChannels = {
  leader: nodeChannel('dqlite:raft:leader'),
  configuration: nodeChannel('dqlite:raft:configuration'),
  append: nodeChannel('dqlite:raft:append'),
  commit: nodeChannel('dqlite:raft:commit'),
  snapshot: nodeChannel('dqlite:raft:snapshot'),
  slow: nodeChannel('dqlite:slow'),
} as const

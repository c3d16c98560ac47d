/**
 * The public surface: a member of a cluster in this process, a client of any cluster, tools for data directories, and
 * the errors of all. What is not exported here is not for applications.
 *
 * @module dqlite
 */
import './node-version.js'

export { App, type AppEvents, type MemberChange } from './app/app.js'
export type { AppDatabaseOptions, AppOptions } from './app/app-options.js'
export type { NodeOptions } from './node/node-options.js'
export { Node, type NodeStatus } from './node/node.js'
export type {
  DatabaseMetrics,
  Durations,
  FollowerMetrics,
  NodeMetrics,
  StatementMetrics,
} from './codec/node-metrics.js'
export type { Extension } from './engine/engine.js'
export type { AggregateFunction, ScalarFunction, SqlFunctions } from './node/sql-functions.js'
export {
  inspect,
  type DatabaseReport,
  type Inspection,
  type MetadataReport,
  type SegmentReport,
  type SnapshotReport,
} from './node/inspection.js'
export {
  lastEntry,
  recover,
  type OfflineOptions,
  type RecoveredServer,
  type RecoverOptions,
  type Survivor,
} from './storage/offline.js'
export { Client, type Client as Database, connect } from './client/client.js'
export type {
  AddOptions,
  ClientOptions,
  DumpedDatabase,
  LeaderInfo,
  MemberCallOptions,
  SlowCall,
  TransactionOptions,
} from './client/client-options.js'
export type { CallOptions, ExecOptions, QueryOptions } from './client/call-options.js'
export type { Statement } from './client/calls.js'
export type { Row, RowList } from './client/row-shape.js'
export type { RowStream } from './client/row-stream.js'
export type { ExecResult, Parameters } from './client/session-commands.js'
export type { ReadFrom } from './client/followers.js'
export type { WatchOptions } from './client/changes.js'
export type { Sql } from './client/template.js'
export type { BatchItem, BatchOptions, BatchResult } from './client/batch-call.js'
export type { Member } from './client/discovery.js'
export type { Dial } from './client/session.js'
export type { Transaction, TransactionMode } from './client/transaction.js'
export type { SqlValue } from './codec/tuple.js'
export type { NodeMessages, NodeName, QueryTrace, SlowStatement, TransactionTrace } from './channels.js'
export type { Logger } from './logger.js'
export { DqliteError, errorKinds, type ErrorCode, type ErrorKind } from './errors.js'
export type { ClientLimits, NodeLimits, ReadConsistency, SnapshotStrategy, TlsOptions } from './options.js'
export type { EntryId, Role, Server, ServerId } from './raft/types.js'
export type { TortureStep } from './torture/own-workload.js'

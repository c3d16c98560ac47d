/**
 * Passes on what happens in a node: to the callbacks it was given, to its log, and to the channels of the process. Knows who
 * may want to know, and what a line says. Does not know why anything happens.
 */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { nodeChannels, type NodeMessages, type NodeName, type SlowStatement } from '../channels.js'
import type { DqliteError } from '../errors.js'
import { asLine, Log, type Logger } from '../logger.js'
import type { ServerId } from '../raft/types.js'
import { errorWithoutValues, withoutValues, type HasName } from '../redact.js'
import type { NodeEvent } from './raft-report.js'

export interface ReporterOptions {
  readonly id: ServerId
  readonly address: string
  readonly logger: Logger | undefined
  readonly onWarning: ((text: string) => void) | undefined
  readonly onFailure: ((error: DqliteError) => void) | undefined
  readonly onEvent: ((event: NodeEvent) => void) | undefined
  /** Undefined: there is no such database. */
  readonly namesOf: (database: string) => HasName | undefined
}

const nameOf = ({ id, address }: { readonly id: ServerId; readonly address: string }): NodeName => ({
  id: String(id),
  address,
})

/** What happens too often for a log, unless it is wanted in every detail. */
const details = ['dqlite:raft:append', 'dqlite:raft:commit'] as const

/** What a callback throws is an uncaught exception, and not half a step of the node: it is called when that is done. */
const afterwards = queueMicrotask

export class Reporter {
  readonly node: NodeName
  slowStatements = 0
  readonly #options: ReporterOptions
  readonly #log: Log

  constructor(options: ReporterOptions) {
    this.#options = options
    this.node = nameOf(options)
    const { id, address } = this.node
    this.#log = new Log({ node: id, address }, options.logger, process.env.LIBDQLITE_TRACE)
  }

  started(): void {
    if (this.#log.hasDebug) for (const name of details) subscribe(name, this.#onDetail)
    this.#log.write('info', {}, 'the node has started')
  }

  /** Nothing comes after it. */
  stopped(): void {
    for (const name of details) unsubscribe(name, this.#onDetail)
    this.#log.write('info', {}, 'the node has stopped')
  }

  readonly warning = (text: string): void => {
    this.#log.write('warn', {}, text)
    const { onWarning } = this.#options
    if (onWarning !== undefined) afterwards(() => onWarning(asLine(text)))
  }

  readonly failure = (error: DqliteError): void => {
    this.#log.write('fatal', { err: error }, `the node takes no part any more: ${error.message}`)
    const { onFailure, onWarning } = this.#options
    afterwards(() => (onFailure === undefined ? onWarning?.(error.message) : onFailure(error)))
  }

  readonly event = (event: NodeEvent): void => {
    const { node } = this
    switch (event.type) {
      case 'leader': {
        const { term } = event
        const leader = event.leader && nameOf(event.leader)
        this.#log.write('info', { term, leader }, leader ? `${leader.address} leads` : 'no leader is known')
        if (nodeChannels.leader.hasSubscribers) nodeChannels.leader.publish({ node, term, leader })
        break
      }
      case 'configuration': {
        const servers = event.servers.map((server) => ({ ...nameOf(server), role: server.role }))
        this.#log.write('info', { servers }, 'the members have changed')
        if (nodeChannels.configuration.hasSubscribers) nodeChannels.configuration.publish({ node, servers })
        break
      }
      case 'snapshot': {
        const { index, contentBytes, durationMs } = event
        const snapshot = { index, contentBytes, durationMs }
        this.#log.write('info', snapshot, 'a snapshot was taken')
        if (nodeChannels.snapshot.hasSubscribers) nodeChannels.snapshot.publish({ node, ...snapshot })
        break
      }
    }
    this.#options.onEvent?.(event)
  }

  readonly slow = (statement: SlowStatement): void => {
    this.slowStatements += 1
    const { database, sql } = statement
    const sqlWithoutValues = this.withoutValues(sql, database)
    const error = statement.error && errorWithoutValues(statement.error, sqlWithoutValues)
    this.#log.write('warn', { ...statement, sql: sqlWithoutValues, error }, 'slow statement')
    if (nodeChannels.slow.hasSubscribers) nodeChannels.slow.publish({ node: this.node, ...statement, sqlWithoutValues })
  }

  /** As it may be shown: of what is in double quotes only names stay, those of this database too. */
  withoutValues(sql: string, database: string | undefined): string {
    const hasNames = database !== undefined && sql.includes('"')
    return withoutValues(sql, hasNames ? this.#options.namesOf(database) : undefined)
  }

  readonly #onDetail = (message: unknown, name: string | symbol): void => {
    const { node, ...fields } = message as NodeMessages[(typeof details)[number]]
    if (node !== this.node) return
    this.#log.write('debug', fields, name === 'dqlite:raft:append' ? 'entries are on disk' : 'entries are committed')
  }
}

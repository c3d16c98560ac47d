/**
 * The flags of every command that asks a running cluster: some of its members, how long an answer may take, TLS. Knows
 * their names, and go-dqlite's. Does not know what they become: cluster-client.ts does.
 */
import type { EventEmitter } from 'node:events'
import { type Command, Option } from 'commander'
import { addTlsFlags, type TlsFlags } from './tls-flags.js'

export interface ClusterFlags extends TlsFlags {
  readonly addresses?: string
  readonly timeout?: string
}

/** As go-dqlite's tools take a certificate: it is its own authority, and names the members (client-protocol §14.1). */
export interface GoTlsFlags {
  readonly cert?: string
  readonly key?: string
}

/** For one call, with finding the leader: longer than an election takes. */
export const timeoutMsDefault = 10_000

export function addClusterFlags(
  command: Command,
  timeoutMeans = `time for one call, with finding the leader (default: ${timeoutMsDefault})`,
): Command {
  command.addOption(
    new Option(
      '-s, --addresses <list>',
      'addresses of some members, separated by commas; or file://FILE, a cluster.yaml',
    ).env('DQLITE_ADDRESSES'),
  )
  addNameOfAddresses(command, 'servers') // go-dqlite's
  return addTlsFlags(command.option('--timeout <ms>', timeoutMeans))
}

/** A hidden flag that counts as `--addresses` in every way: commander knows only two names for one. */
export function addNameOfAddresses(command: Command, name: string): Command {
  return command.addOption(new Option(`--${name} <list>`).hideHelp()).on(`option:${name}`, (list: string) => {
    ;(command as Command & EventEmitter).emit('option:addresses', list)
  })
}

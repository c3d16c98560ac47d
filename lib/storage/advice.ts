/**
 * What an operator is told when a start is refused: which file is damaged, and what resolves it, as a command for a shell where
 * there is one. Does not know which damage calls for which.
 */
import path from 'node:path'
import { DqliteError } from '../errors.js'
import type { Configuration, Index } from '../raft/types.js'

export const corrupt = (name: string, problem: string, cause?: unknown): DqliteError =>
  new DqliteError('DATA_CORRUPT', `${name} is damaged: ${problem}`, cause === undefined ? {} : { cause })

export const refused = (error: DqliteError, advice: string): DqliteError =>
  new DqliteError('DATA_CORRUPT', `${error.message}. ${advice}.`, { cause: error })

export const rejoin = 'remove this member from the cluster and let it join again with an empty directory and a new id'

/** Not a copy beside other members: it has forgotten votes and entries that they count on. */
export const restoreAdvice = (dir: string): string =>
  `If other members of the cluster hold its data, ${rejoin}. If it has no others, bring ${dir} back from a copy`

/** `command` gives up the entries from `index` on. */
export const doubtAdvice = (index: Index, command: string): string =>
  `Entries from ${index} on may have been acknowledged, so nothing was changed. If other members of the cluster hold ` +
  `them, ${rejoin}. To go on without them: ${command}`

/** A word for a shell. */
const quoted = (word: string): string => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`)

const asideOf = (dir: string): string => quoted(`${dir.replace(/\/+$/, '')}.set-aside`)

const moveCommand = (dir: string, names: readonly string[]): string =>
  `mv ${names.map((name) => quoted(path.join(dir, name))).join(' ')} ${asideOf(dir)}/`

/** Moves files to a directory beside this one. */
export const setAsideCommand = (dir: string, names: readonly string[]): string =>
  `mkdir -p ${asideOf(dir)} && ${moveCommand(dir, names)}`

/** Keeps a copy of the whole file there, too, and here the beginning of it. */
export const cutCommand = (dir: string, name: string, goodBytes: number, after: readonly string[]): string => {
  const file = quoted(path.join(dir, name))
  const aside = asideOf(dir)
  const later = after.length === 0 ? '' : ` && ${moveCommand(dir, after)}`
  return `mkdir -p ${aside} && cp ${file} ${aside}/${later} && truncate -s ${goodBytes} ${file}`
}

/** With this member alone: the lost ones would be waited for. Which of several it is, a log does not say. */
export const recoverCommand = (dir: string, { servers }: Configuration): string => {
  const { id, address } = servers.length === 1 ? servers[0]! : { id: 'ID', address: 'ADDRESS' }
  const cluster = [{ id: id.toString(), address, role: 0 }]
  const command = `dqlite recover --dir ${quoted(dir)} --cluster ${quoted(JSON.stringify(cluster))} --sole-survivor`
  if (servers.length === 1) return command
  const members = servers.map((server) => `${server.id} ${server.address}`).join(', ')
  return `put in ID and ADDRESS of this member (one of ${members}), and run: ${command}`
}

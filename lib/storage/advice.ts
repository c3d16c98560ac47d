/**
 * What an operator is told when a start is refused: which file is damaged, and what resolves it, as a command for a shell where
 * there is one. Does not know which damage calls for which.
 */
import path from 'node:path'
import { parseFileName, setAsidePrefix } from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { Configuration, Index } from '../raft/types.js'

export const corrupt = (name: string, problem: string, cause?: unknown): DqliteError =>
  new DqliteError('DATA_CORRUPT', `${name} is damaged: ${problem}`, cause === undefined ? {} : { cause })

/** The word has no checksum. */
export const newerFormat = (name: string, format: bigint): DqliteError =>
  new DqliteError(
    'DIRECTORY_FOREIGN',
    `${name} has format ${format.toString()}: a newer dqlite wrote it. If none has run here, it is damaged in that number, ` +
      'whose bytes were 01 00 00 00 00 00 00 00',
  )

export const refused = (error: DqliteError, advice: string): DqliteError =>
  new DqliteError('DATA_CORRUPT', `${error.message}. ${advice}.`, { cause: error })

export const rejoin = 'remove this member from the cluster and let it join again with an empty directory and a new id'

export const fromBackup = 'start it in an empty directory and restore a backup'

/** Not a copy beside other members: it has forgotten votes and entries that they count on. */
export const restoreAdvice = (dir: string): string =>
  `If other members of the cluster hold its data, ${rejoin}. If it has no others, bring ${dir} back from a copy, or ${fromBackup}`

/** `command` gives up the entries from `index` on. */
export const doubtAdvice = (index: Index, command: string): string =>
  `Entries from ${index} on may have been acknowledged, so nothing was changed. If other members of the cluster hold ` +
  `them, ${rejoin}. To go on without them: ${command}`

/** `command` cuts damage out that has hit nothing of use. */
export const harmlessAdvice = (command: string): string => `${costsNothing}: ${command}`
export const costsNothing = 'Every entry that is needed of it is whole, and this loses none'

/** As that, but only the name of the file numbers what `command` keeps. */
export const uncountedAdvice = (command: string): string =>
  'Its entries cannot be counted any more. Unless its end is missing too, this loses none; if it is, the databases are damaged ' +
  `afterwards, so run PRAGMA integrity_check in each: ${command}`

/** A word for a shell. */
const quoted = (word: string): string => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`)

/** More segments than this are not named one by one: the shell finds them. */
const filesNamedMax = 16

/**
 * What the steps take goes to a new directory in this one, which may be a volume with nothing lasting beside it. Nothing from an
 * earlier day is overwritten, and a command that is run twice does nothing. It ends with a word that does no harm if the full stop is
 * copied with it.
 */
function withAside(dir: string, steps: (aside: string) => readonly string[]): string {
  const aside = quoted(path.resolve(dir, `${setAsidePrefix(Date.now())}by-hand`))
  return [`mkdir -m 700 ${aside}`, ...steps(aside), 'sync', 'echo done'].join(' && ')
}

const fileIn = (dir: string, name: string): string => quoted(path.join(dir, name))

const move = (dir: string, names: readonly string[], aside: string): string[] =>
  names.length === 0 ? [] : [`mv ${names.map((name) => fileIn(dir, name)).join(' ')} ${aside}/`]

/**
 * `end`: the last segments of the log, in order. The newest goes first, and nothing after a failure: an open one that stayed behind
 * would be taken for those that are gone.
 */
function moveEnd(dir: string, end: readonly string[], aside: string): string[] {
  if (end.length <= 1) return move(dir, end, aside)
  const closed = end.filter((name) => parseFileName(name)?.kind === 'closedSegment')
  const found = `$(ls -r ${quoted(dir)} | awk -v from=${closed[0]} '/^[0-9]+-[0-9]+$/ && $0 >= from')`
  const names = closed.length > filesNamedMax ? [found, ...end.slice(closed.length)] : end
  return [`(for name in ${names.toReversed().join(' ')}; do mv ${quoted(dir)}/$name ${aside}/ || exit; done)`]
}

/** Moves these files away, after those last segments. */
export const setAsideCommand = (dir: string, names: readonly string[], end: readonly string[] = []): string =>
  withAside(dir, (aside) => [...moveEnd(dir, end, aside), ...move(dir, names, aside)])

/** A part of a segment that stays, up to or from `offset`, and the name of a file with only that. */
interface Part {
  readonly name: string
  readonly offset: number
  readonly newName: string
}

/** Keeps the beginning of a segment, and a copy of all of it. Until the last step a start is still refused. */
export const cutCommand = (dir: string, part: Part, end: readonly string[]): string =>
  withAside(dir, (aside) => [
    `cp ${fileIn(dir, part.name)} ${aside}/`,
    ...moveEnd(dir, end, aside),
    `truncate -s ${part.offset} ${fileIn(dir, part.name)}`,
    ...(part.name === part.newName ? [] : [`mv ${fileIn(dir, part.name)} ${fileIn(dir, part.newName)}`]),
  ])

/** Without a backslash, which a log in JSON would double. */
const sayFormatWord = 'echo AQAAAAAAAAA= | base64 -d'

/** Keeps its end, in a file of the same user. Until the last step a start is refused, and asks to take the new one away. */
export function keepEndCommand(dir: string, { name, offset, newName }: Part): string {
  const [old, rest] = [fileIn(dir, name), fileIn(dir, newName)]
  return withAside(dir, (aside) => [
    `cp -p ${old} ${rest}`,
    `{ ${sayFormatWord} && tail -c +${offset + 1} ${old}; } >${rest}`,
    ...move(dir, [name], aside),
  ])
}

export const formatWordCommand = (dir: string, name: string): string =>
  withAside(dir, (aside) => [`cp ${fileIn(dir, name)} ${aside}/`, `${sayFormatWord} 1<>${fileIn(dir, name)}`])

/** With this member alone: the lost ones would be waited for. Which of several it is, a log does not say. */
export const recoverCommand = (dir: string, { servers }: Configuration): string => {
  const { id, address } = servers.length === 1 ? servers[0]! : { id: 'ID', address: 'ADDRESS' }
  const cluster = [{ id: id.toString(), address, role: 0 }]
  const command = `dqlite recover --dir ${quoted(dir)} --cluster ${quoted(JSON.stringify(cluster))} --sole-survivor`
  if (servers.length === 1) return command
  const members = servers.map((server) => `${server.id} ${server.address}`).join(', ')
  return `put in ID and ADDRESS of this member (one of ${members}), and run: ${command}`
}

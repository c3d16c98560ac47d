/**
 * `dqlite inspect`, `last-entry` and `recover`: what an operator asks of a data directory while its node is stopped. Knows
 * flags and how to print. What files mean is storage/'s.
 */
import { stat } from 'node:fs/promises'
import { infoFile, readIdentity } from '../app/identity.js'
import { roles } from '../codec/client-protocol.js'
import { DqliteError } from '../errors.js'
import { parseAddress } from '../network/dial.js'
import { inspect as inspectDirectory, type Inspection } from '../node/inspection.js'
import {
  lastEntry as lastEntryOf,
  recover as recoverDirectory,
  type RecoveredServer,
  type Survivor,
} from '../storage/offline.js'
import { warnOfRootsFiles } from './file-owners.js'
import { type Cell, plainJson, say, sayTable, tell } from './output.js'

export interface DirectoryFlags {
  readonly dir: string
}
export interface InspectFlags extends DirectoryFlags {
  readonly json?: boolean
}
export interface RecoverFlags extends DirectoryFlags {
  readonly cluster: string
  readonly other?: readonly string[]
  readonly soleSurvivor?: boolean
  readonly allSurvivors?: boolean
  readonly force?: boolean
}

const warn = (text: string): void => tell(`warning: ${text}`)

export async function lastEntry({ dir }: DirectoryFlags): Promise<void> {
  const { index, term } = await lastEntryOf(directory(dir), { onWarning: warn })
  say(`${index} ${term}`)
}

export async function recover(flags: RecoverFlags): Promise<void> {
  const { dir, cluster, other = [], soleSurvivor = false, allSurvivors = false, force } = flags
  const servers = serversFromJson(cluster)
  directory(dir)
  if (soleSurvivor && other.length > 0)
    throw new DqliteError(
      'BAD_OPTION',
      '--sole-survivor says that there is no --other; --all-survivors, that there are no more',
    )
  if (allSurvivors && other.length === 0)
    throw new DqliteError('BAD_OPTION', '--all-survivors needs --other; without another one it is --sole-survivor')
  const others = other.map(survivorFrom)
  await refuseTwice(dir, others)
  const isCompared = soleSurvivor || allSurvivors
  const options = { others, isCompared, isForced: force === true, onWarning: warn }
  const { index, term } = await recoverDirectory(dir, servers, options)
  for (const { address } of servers) warnOfAddress(address)
  await warnOfOwner(dir, servers)
  warnOfRootsFiles(dir)
  say(`${index} ${term}`)
}

/** No refusal: its copies may be all that is wanted. */
async function warnOfOwner(dir: string, servers: readonly RecoveredServer[]): Promise<void> {
  const owner = await readIdentity(dir).catch((error: Error) => void warn(error.message))
  if (owner !== undefined && !servers.some(({ id }) => BigInt(id) === owner.id))
    warn(
      `by its ${infoFile} ${dir} is that of member ${owner.id}, which is not in the list: if it is to take part, recover again with that id`,
    )
}

/** No refusal: a program that dials by itself may take any text for an address. */
function warnOfAddress(address: string): void {
  try {
    parseAddress(address)
  } catch (error) {
    warn(`${(error as Error).message}; unless the members dial in a way of their own, recover again with the right one`)
  }
}

const unnamed = 'the member with'

/** `INDEX TERM` as last-entry prints it, with or without a name and `=` before it; or a directory. */
export function survivorFrom(text: string): Survivor | string {
  const match = /^(?:(.+)=)?\s*(\d{1,15})[ ,]+(\d{1,15})\s*$/.exec(text)
  if (match !== null)
    return {
      name: match[1] ?? `${unnamed} ${match[2]} ${match[3]}`,
      last: { index: Number(match[2]), term: Number(match[3]) },
    }
  if (text === '') throw new DqliteError('BAD_OPTION', `option --other is ""; it must be a directory, or "INDEX TERM"`)
  return text
}

/** One directory under two names, or one name twice, would look like two members that were compared. Two may end alike. */
async function refuseTwice(dir: string, others: readonly (Survivor | string)[]): Promise<void> {
  const names = others.flatMap((each) => (typeof each === 'string' || each.name.startsWith(unnamed) ? [] : each.name))
  const twice = names.find((name, i) => names.indexOf(name) !== i)
  if (twice !== undefined)
    throw new DqliteError('BAD_OPTION', `--other ${twice} is given twice: each member counts once`)
  const seen = new Map([[await placeOf(dir), dir]])
  for (const name of others) {
    if (typeof name !== 'string') continue
    const place = await placeOf(name)
    const before = seen.get(place)
    if (before !== undefined)
      throw new DqliteError('BAD_OPTION', `--other ${name} is the same directory as ${before}: each member counts once`)
    seen.set(place, name)
  }
}

/** The same through links and mounts. */
async function placeOf(dir: string): Promise<string> {
  try {
    const { dev, ino } = await stat(dir, { bigint: true })
    return `${dev}:${ino}`
  } catch {
    return dir // whoever reads it says why
  }
}

function directory(dir: string): string {
  if (dir === '') throw new DqliteError('BAD_OPTION', 'the data directory is ""; it must not be empty')
  return dir
}

// -------------------------------------------------------------------------------------------------------- recover

const keys = new Set(['id', 'address', 'role'])

/** Shape and types; whether the members make a cluster is checked where it is written. Throws BAD_OPTION. */
export function serversFromJson(json: string): RecoveredServer[] {
  const bad = (why: string): DqliteError =>
    new DqliteError(
      'BAD_OPTION',
      `option --cluster: ${why}; it must be JSON like [{"id":"1","address":"10.0.0.1:9001","role":0}]`,
    )
  let parsed: unknown
  try {
    parsed = JSON.parse(json)
  } catch (cause) {
    throw bad((cause as Error).message.replaceAll(/\s+/g, ' '))
  }
  if (!Array.isArray(parsed)) throw bad('it is not a list')
  return parsed.map((each: unknown, i): RecoveredServer => {
    if (typeof each !== 'object' || each === null || Array.isArray(each)) throw bad(`member ${i + 1} is not an object`)
    const { id, address, role } = each as Record<string, unknown>
    const stranger = Object.keys(each).find((key) => !keys.has(key))
    if (stranger !== undefined) throw bad(`member ${i + 1} has ${JSON.stringify(stranger)}`)
    // A number beyond 2^53 has lost digits by now.
    if (typeof id === 'number' ? !Number.isSafeInteger(id) : typeof id !== 'string' || !/^[0-9]{1,20}$/.test(id))
      throw bad(`member ${i + 1} has the id ${JSON.stringify(id)}`)
    if (typeof address !== 'string') throw bad(`member ${i + 1} has the address ${JSON.stringify(address)}`)
    const name = typeof role === 'number' ? roles[role] : undefined
    if (name === undefined) throw bad(`member ${i + 1} has the role ${JSON.stringify(role)}, not 0, 1 or 2`)
    return { id: BigInt(id as string | number), address, role: name }
  })
}

// -------------------------------------------------------------------------------------------------------- inspect

export async function inspect({ dir, json }: InspectFlags): Promise<void> {
  const inspection = await inspectDirectory(directory(dir))
  if (json === true) say(plainJson(inspection))
  else print(inspection)
}

function print(inspection: Inspection): void {
  const { dir, metadata, snapshots, segments, otherFiles, configuration, lastEntry, databases } = inspection
  say(`data directory ${dir}${inspection.isInUse ? ', in use by a node' : ''}`)
  if (inspection.term !== undefined)
    say(
      `term ${inspection.term}, vote for ${inspection.votedFor === undefined ? 'nobody' : String(inspection.votedFor)}`,
    )
  if (lastEntry !== undefined) say(`last entry ${lastEntry.index} of term ${lastEntry.term}`)
  sayTable(
    ['metadata', 'bytes', 'version', 'term', 'vote for', ''],
    metadata.map((file) => [
      file.file,
      file.bytes,
      file.version ?? '',
      file.term ?? '',
      file.version === undefined ? '' : String(file.votedFor ?? 'nobody'),
      file.problem ?? '',
    ]),
  )
  sayTable(
    ['snapshot', 'bytes', 'index', 'term', 'form', 'databases', ''],
    snapshots.map((file) => [
      file.file,
      file.bytes,
      file.index,
      file.term,
      file.isCompressed ? 'LZ4' : 'raw',
      (file.databases ?? []).map((each) => `${each.name} ${each.mainBytes}+${each.walBytes}`).join(', '),
      file.problem ?? 'ok',
    ]),
  )
  sayTable(
    ['segment', 'bytes', 'used', 'entries', 'batches', 'first', 'last', 'tail', ''],
    segments.map((file) => [
      file.file,
      file.bytes,
      file.usedBytes,
      file.entries,
      file.batches,
      ...(file.entries === 0 ? ['', ''] : [file.firstIndex, file.lastIndex]),
      file.tail,
      file.problem ?? 'ok',
    ]),
  )
  if (configuration !== undefined)
    sayTable(
      ['member', 'address', 'role', `by entry ${configuration.index}`],
      configuration.servers.map(({ id, address, role }) => [String(id), address, role, '']),
    )
  sayTable(
    ['database', 'pages', 'table', 'rows'],
    (databases ?? []).flatMap(({ name, pages, tables }): Cell[][] => {
      const rows = Object.entries(tables)
      return rows.length === 0 ? [[name, pages, '', '']] : rows.map(([each, count]) => [name, pages, each, count])
    }),
  )
  if (otherFiles.length > 0) say(`\nother files: ${otherFiles.join(', ')}`)
  say()
  if (inspection.irregularities.length === 0) say('nothing irregular')
  for (const text of inspection.irregularities) say(`! ${text}`)
}

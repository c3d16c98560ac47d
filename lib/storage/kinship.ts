/**
 * Whether two logs can be of one cluster, by what is left of them after a loss. Knows what Raft guarantees of any two members'
 * logs (dissertation §3.5): an entry of the same index and term is the same entry, and so are all before it. Commands are
 * compared by their length: their data is not in memory.
 */
import { encodeConfiguration } from '../codec/log-entry.js'
import type { Configuration, Entry, Index, Term } from '../raft/types.js'
import { type Log, entryOf, newestConfiguration } from './found-log.js'

/** The end of a sentence that says why not; undefined: nothing speaks against it. */
export function whyStrangers(ours: Log, theirs: Log): string | undefined {
  const [a, b] = [newestConfiguration(ours), newestConfiguration(theirs)]
  const isKnown = (configuration: Configuration): boolean =>
    configuration.servers.some(({ id, address }) =>
      a?.servers.some((server) => server.id === id && server.address === address),
    )
  // From the end: below an entry that both have, everything is shared. What was committed is shared in any case.
  const committed = Math.min(ours.snapshot?.name.index ?? 0, theirs.snapshot?.name.index ?? 0)
  const first = Math.max(firstIndex(ours), firstIndex(theirs))
  let isShared = false
  for (let index = Math.min(lastIndex(ours), lastIndex(theirs)); index >= first; index--) {
    const [here, there] = [termAt(ours, index), termAt(theirs, index)]
    if (here === undefined || there === undefined) continue
    if (here !== there) {
      if (isShared || index <= committed) return `its entry ${index} has term ${there}, here it has term ${here}`
      continue
    }
    isShared = true
    const [one, other] = [entryOf(ours, index), entryOf(theirs, index)]
    if (one !== undefined && other !== undefined && !isSame(one, other))
      return `its entry ${index} of term ${there} is another one than here`
  }
  // All may have been replaced, or moved, one by one: then the logs tell.
  if (!isShared && a !== undefined && b !== undefined && !isKnown(b)) return 'none of its members is one here'
  return undefined
}

/** Whose term is known. Billions may have come before it. */
const firstIndex = ({ entries, snapshot }: Log): Index =>
  Math.min(entries[0]?.index ?? Infinity, snapshot?.name.index ?? Infinity)

const lastIndex = ({ entries, snapshot }: Log): Index => entries.at(-1)?.index ?? snapshot?.name.index ?? 0

const termAt = (log: Log, index: Index): Term | undefined =>
  entryOf(log, index)?.term ?? (log.snapshot?.name.index === index ? log.snapshot.name.term : undefined)

function isSame(one: Entry, other: Entry): boolean {
  if (one.type === 'configuration' && other.type === 'configuration')
    return encodeConfiguration(one.configuration).equals(encodeConfiguration(other.configuration))
  return one.type === other.type && one.byteLength === other.byteLength
}

/**
 * Where index and term do not name one entry. A recovery appends a configuration of term 1, whatever came before (disk-format §5).
 * Another member may have the founder's entry there, or a recovery of its own behind other entries:
 *
 *   index      5           6             7
 *   one        command/1   command/1     recovery/1
 *   other      command/1   recovery/1
 *
 * So log matching (dissertation §3.5) is not taken on trust for such an entry: it is sent, and compared (decision 32). Nothing
 * tells it from a change of members that the founder made, and those are treated alike. Does not know who sends or refuses.
 */
import { isSameConfiguration, isVoter } from './configuration.js'
import { isUpToDate, type Core } from './core.js'
import { epochOf, type Entry, type EntryId, type Index, type ServerId, type Term } from './types.js'

const mayBeRecovery = ({ type, term, index }: Entry): boolean => term === 1 && type === 'configuration' && index > 1

/**
 * The last entry up to `index` whose index and term prove that two logs are equal up to it; `knownIndex`: so far they are known to be.
 * Any in term 1, where the founder still leads, and the first of a log, which nobody can send with the one before it.
 */
export function lastUnambiguous({ log, term }: Core, index: Index, knownIndex: Index): Index {
  if (term === 1) return index
  let last = index
  while (last > knownIndex && log.termAt(last - 1) !== undefined && mayBeRecovery(log.at(last))) last--
  return last
}

/**
 * Our log ends with a recovery, and so looks older than any that ends in a later term than 1 (dissertation §3.6.1): also that of a
 * member that was removed long before. Is this candidate's such a one? It is compared with what leaders have written here.
 */
export function isFromBeforeRecovery(core: Core, candidate: ServerId, last: EntryId): boolean {
  const { log, snapshot } = core
  if (log.lastTerm !== 1) return false
  let index = log.lastIndex
  while (index >= log.firstIndex && mayBeRecovery(log.at(index))) index--
  if (index === log.lastIndex && snapshot?.configurationIndex !== index) return false
  const written = { index, term: log.termAt(index) ?? 0 }
  // Then its length does not help it: the recovered voters may have written more, of which a spare never hears.
  const isOfEarlierEpoch = epochOf(last.term) < epochOf(core.term)
  if (isOfEarlierEpoch && !isVoter(core.configuration, candidate)) return true
  // The copies of our log end in term 1 too. And if all of it is of term 1, this may be no recovery, and the epoch another's.
  if (last.term <= 1 || written.term <= 1) return false
  return isOfEarlierEpoch || !isUpToDate(last, written)
}

/** No compacted entry is of a later term. Infinity: all that is left of the log may be recoveries. */
export function compactedTermMax({ log, snapshot }: Core): Term {
  if (snapshot === undefined) return Infinity
  const { last, configurationIndex } = snapshot
  if (last.term > 1 || configurationIndex !== last.index) return last.term
  for (let index = log.firstIndex; index <= log.lastIndex; index++)
    if (!mayBeRecovery(log.at(index))) return log.at(index).term
  return Infinity
}

/** Of two entries with one index. */
export function isSameEntry(one: Entry, other: Entry): boolean {
  if (!mayBeRecovery(one) && !mayBeRecovery(other)) return one.term === other.term
  if (one.type !== 'configuration' || other.type !== 'configuration') return false
  return one.term === other.term && isSameConfiguration(one.configuration, other.configuration)
}

/**
 * Whether those who have answered are one cluster, and what to do if not. Pure. Knows what founding anew, recoveries and copies
 * of directories leave behind; does not know whether a cluster is well.
 */
import { majorityOf } from '../raft/configuration.js'
import { epochOf, type Server } from '../raft/types.js'
import { type Answer, type Survey, isAsNew, isFrom } from './answers.js'

/** By its own word, whatever it was asked by: a load balancer, or another name of its host. */
export const isSelf = ({ id, address }: Server, { figures }: Answer): boolean =>
  figures?.id === String(id) && figures.address === address

/** What is certain comes first: a guess may advise an empty directory for the only copy. */
export function whyNotOneCluster({ speaking, members, leaders, view }: Survey): string | undefined {
  const clusters = [...new Set(speaking.flatMap(({ figures }) => figures?.cluster ?? []))]
  if (clusters.length > 1) {
    const addressesOf = (cluster: string): string[] =>
      speaking.filter(({ figures }) => figures?.cluster === cluster).map(({ address }) => address)
    return (
      `These were founded apart, and do not listen to each other: ${clusters.map((one) => `cluster ${one} at ${addressesOf(one).join(', ')}`).join('; ')}. ` +
      `If one was founded anew in the place of the other, the survivors have the only copy of the old data: keep their directories (dqlite inspect shows ` +
      `the rows). A member changes its cluster only with an empty directory and a new id.`
    )
  }
  // One that has only the beginning of the log knows the members of long ago.
  const best = members.find(({ servers }) => servers === view)?.figures
  const isBehind = (one: Answer): boolean =>
    view.some((server) => isSelf(server, one)) && (best === undefined || isAsNew(best, one.figures!))
  const strangers = members.filter(
    (one) => !isBehind(one) && !one.servers.some(({ id }) => view.some((server) => server.id === id)),
  )
  if (strangers.length > 0)
    return (
      `${strangers.map(({ address }) => address).join(', ')} and ${members.find((one) => !strangers.includes(one))?.address ?? '-'} have no ` +
      `member in common: they are different clusters. Ask about one of them at a time; a node that founded a cluster of its own by ` +
      `mistake is stopped, and joins again with an empty directory: keep the old one, if anything was written there.`
    )
  const orphans = orphansOf(leaders, members)
  if (orphans.length > 0)
    return (
      `${leaders[0]!.address} leads without ${orphans.map(({ address }) => address).join(', ')}, which ${orphans.length === 1 ? 'has a newer log and knows' : 'have newer logs and know'} it as a member: ` +
      `these are two clusters. Either ${leaders[0]!.address} had lost its directory and founded a new one instead of joining: then stop it, and start it with an ` +
      `empty directory and a new id, so that it joins the others. Or it was recovered. If that was a rehearsal on a copy, ask about each ` +
      `cluster by itself. If it is to replace the others: stop them, and keep their directories, which have what it lacks; they join it with empty ones.`
    )
  // Ids do not tell them apart: founders have the same one. But any two majorities of one cluster share a voter.
  const followed = leaders.filter((leader) => hasMajority(leader, speaking))
  if (followed.length > 1)
    return (
      `${followed.map(({ address }) => address).join(' and ')} each lead a majority of the voters that they know: these are different clusters, and ` +
      `each acknowledges writes that the other never gets. If they should be one, a node has founded a cluster of its own, or was recovered while ` +
      `the others went on: take a backup of each, stop the members of one, and let them join the other with empty directories and new ids.`
    )
  return whyCopy(members) ?? whyContradicted(members, leaders) ?? whyDiverged(members)
}

/** By the addresses that they say of themselves: one node may answer under several names. */
function whyCopy(members: readonly Answer[]): string | undefined {
  const known = members.flatMap(({ figures }) => (figures?.id === undefined ? [] : [figures]))
  for (const { id, address, lastIndex } of known) {
    const twin = known.find((one) => one.id === id && one.address !== address)
    if (twin !== undefined)
      return (
        `${address} and ${twin.address} both run as member ${id}, as with a copy of a directory or of a machine: its vote counts twice, and ` +
        `acknowledged writes can be lost. Stop the copy now, as a rule the one that this table does not name, and keep both directories: their logs end with entries ${lastIndex} and ${twin.lastIndex}.`
      )
  }
  return undefined
}

/** Not who has what the leader has: then it was another one that contradicted it. */
function whyContradicted(members: readonly Answer[], [leader]: readonly Answer[]): string | undefined {
  if (leader?.figures === undefined) return undefined
  const { lastIndex, lastTerm, followers } = leader.figures
  const one = members.find(({ address, figures }) => {
    if (figures?.conflictIndex === undefined) return false
    // Older copies go through the same terms again: then only what it has acknowledged tells.
    const known = followers.find((follower) => follower.address === address)
    const isUnmatched = known !== undefined && lastIndex - (known.lagEntries ?? lastIndex) < figures.conflictIndex
    return figures.lastTerm !== lastTerm || isUnmatched
  })
  if (one === undefined) return undefined
  return (
    `${one.address} has a committed entry, ${one.figures!.conflictIndex}, that a leader contradicts: the others were started on older copies of ` +
    `their directories, recovered, founded anew, or have lost entries. It may have the only copy of acknowledged writes, and loses them at its next start, or by a snapshot: ` +
    `stop it, and copy its directory first (dqlite inspect shows the rows).`
  )
}

/** Decision 47. Under writes members are seldom asked at the same entry, but then their next entry tells. */
function whyDiverged(members: readonly Answer[]): string | undefined {
  const stopped = members.find(({ figures }) => figures?.divergedAt !== undefined)
  if (stopped !== undefined)
    return (
      `${stopped.address} has stopped at entry ${stopped.figures!.divergedAt}, which was written on other data than it has. End its process: ` +
      `dqlite doctor DIR on its machine says how to choose whose data count.`
    )
  const summed = members.flatMap(({ address, figures }) =>
    figures?.checksum === undefined ? [] : [{ ...figures, address }],
  )
  for (const { lastApplied, checksum } of summed) {
    const level = summed.filter((one) => one.lastApplied === lastApplied)
    if (level.some((one) => one.checksum !== checksum))
      return (
        `Members have different data after entry ${lastApplied}: checksum ${level.map((one) => `${one.checksum} at ${one.address}`).join(', ')}. One was put back ` +
        `to an old copy or a snapshot of its machine, or is damaged; who differs from the leader stops at the next write there. Back each up ` +
        `(dqlite backup --from), and choose: the others are removed, and join again with empty directories and new ids.`
      )
  }
  return undefined
}

/**
 * Who has more than the only leader, and is no member to it, though it is one to them. Not a member that was removed: of that
 * the leader has all that it has, and its own removal.
 */
export function orphansOf(leaders: readonly Answer[], members: readonly Answer[]): readonly Answer[] {
  const [leader] = leaders
  if (leaders.length !== 1 || leader?.figures === undefined) return []
  const { address, servers, figures } = leader
  // Then any log looks newer.
  const endsWithRecovery = figures.lastTerm === 1 && epochOf(figures.term) > 0
  const self = servers.find((server) => server.address === address)
  return members.filter(
    (one) =>
      one.figures !== undefined &&
      !isAsNew(figures, one.figures) &&
      !(endsWithRecovery && one.figures.lastIndex < figures.lastIndex - 1) &&
      !servers.some((server) => server.address === one.address || isSelf(server, one)) &&
      one.servers.some(({ id }) => id === self?.id),
  )
}

/** Removed without hearing of it; or an orphan, which no longer shows once the new cluster's log is the longer one. */
export function outsidersOf(view: readonly Server[], members: readonly Answer[]): readonly Answer[] {
  const isIn = (servers: readonly Server[], { address }: Answer): boolean =>
    servers.some((one) => one.address === address)
  return members.filter((one) => isIn(one.servers, one) && !isIn(view, one))
}

/** Of the voters that it knows, most name it. It counts itself by its id: a copy of a directory leads under another address. */
function hasMajority({ address, servers, leader }: Answer, speaking: readonly Answer[]): boolean {
  const voters = servers.filter(({ role }) => role === 'voter')
  const following = voters.filter(
    (voter) => voter.id === leader?.id || speaking.some((one) => isFrom(voter, one) && one.leader?.address === address),
  )
  return following.length >= majorityOf(voters.length)
}

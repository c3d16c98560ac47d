/**
 * Starts that would do harm: in another member's directory, in a copy, or in one that has lost what others count on. Each check
 * throws the sentence that says what to do. Knows what the files of identity.ts have told; neither reads nor changes any.
 */
import { Client } from '../client/client.js'
import { wasOnlyMember } from '../codec/app-files.js'
import type { NodeMetrics } from '../codec/node-metrics.js'
import { DqliteError, ifAnswered } from '../errors.js'
import type { FoundMember } from '../node/node-options.js'
import type { Node } from '../node/node.js'
import { isOnlyVoter } from '../raft/configuration.js'
import type { Server } from '../raft/types.js'
import type { AppOptions } from './app-options.js'
import * as files from './identity.js'
import { askTwice, probeTimeoutMs } from './inquiry.js'

/** Every start of an only voter waits so long for a member that is silent. */
const othersAnswerMsMax = 1000
/** More are not asked. */
const othersMax = 10

type Reach = AppOptions & { readonly address: string }

const clientFor = ({ address, dial, tls }: Reach): Client =>
  new Client({
    addresses: [address], // those that are asked may be of another grammar: then they do not answer
    ...(dial !== undefined && { dial }),
    ...(tls !== undefined && { tls }),
  })

/** Where no file tells its id, the one that we have made up must not take a member's directory over, as that of a C node. */
export function checkIsNobodys(dir: string, servers: readonly Server[], { id, address }: files.Identity): void {
  const owner = servers.find((each) => each.address === address)
  // Nobody but itself: it is new, or a founder whose first start was interrupted.
  if (owner?.id === id || servers.every((each) => each.id === id)) return
  if (owner === undefined)
    throw new DqliteError(
      'BAD_OPTION',
      `${dir} is the directory of a member, but has no info.yaml that says of which, and none is known as ${address} ` +
        `(${servers.map((each) => `${each.id} is ${each.address}`).join(', ')}): write one with the lines "ID: …", "Address: …" ` +
        'and "Role: 0", or join as a new member in an empty directory',
    )
  throw new DqliteError(
    'BAD_OPTION',
    `${dir} is the directory of member ${owner.id}, but has no info.yaml that says so: write one with the lines ` +
      `"ID: ${owner.id}", "Address: ${address}" and "Role: 0"`,
  )
}

/**
 * A copy of a directory under another address looks like a member that has moved: it would have the original removed, and vote
 * beside it under the same id. One that is out of reach, or of C dqlite, which does not tell its id, is not noticed.
 */
export async function checkHasLeft(
  dir: string,
  was: files.Identity,
  seen: readonly Server[],
  options: Reach,
): Promise<void> {
  if (wasOnlyMember(was.id, seen)) return // it has nobody to mislead
  await using client = clientFor(options)
  const figures = await askTwice(probeTimeoutMs, (timeoutMs) => client.metrics({ address: was.address, timeoutMs }))
  if (figures?.id !== String(was.id)) return
  // The founder of any cluster has this id. One that does not say of which may be ours.
  if (was.id === files.founderId) {
    const members = await askTwice(probeTimeoutMs, (timeoutMs) => client.members({ address: was.address, timeoutMs }))
    if (members?.some(({ id }) => id !== was.id && seen.some((each) => each.id === id)) === false) return
  }
  throw new DqliteError(
    'DIRECTORY_LOCKED',
    `member ${was.id} still runs at ${was.address}: ${dir} is its directory, or a copy that would take its place. To move it, ` +
      'stop it first; another member, or another cluster, begins with an empty directory',
  )
}

/** Of other members, who answer as themselves; only if this one was the only voter when they were seen. */
export async function askOthersOfOnlyVoter(
  { id }: files.Identity,
  seen: readonly Server[],
  options: Reach,
): Promise<NodeMetrics[]> {
  const others = seen.filter((each) => each.id !== id)
  if (others.length === 0 || !isOnlyVoter({ servers: seen }, id)) return []
  await using client = clientFor(options)
  const ask = async (other: Server): Promise<NodeMetrics[]> => {
    const figures = await ifAnswered(client.metrics({ address: other.address, timeoutMs: othersAnswerMsMax }))
    return figures?.id === String(other.id) ? [figures] : []
  }
  return (await Promise.all(others.slice(0, othersMax).map(ask))).flat()
}

/**
 * An only voter asks nobody for a vote, and nobody leads without it: so it has seen every term in which an entry was written. On an old
 * copy it has not, and would lead all the same; under a new address by a recovery, whose term deposes any leader.
 */
export function checkIsNoOldCopy(
  dir: string,
  { id }: files.Identity,
  { servers, term, cluster, isCatchingUp }: FoundMember,
  others: readonly NodeMetrics[],
): void {
  if (isCatchingUp || !isOnlyVoter({ servers }, id)) return
  // Without the id of a cluster a founder may be that of any.
  const isOurs = (other: NodeMetrics): boolean =>
    other.cluster === cluster && (cluster !== undefined || other.id !== String(files.founderId))
  const listed = others.filter((other) => servers.some((each) => String(each.id) === other.id))
  const ahead = listed.find((other) => isOurs(other) && other.lastTerm > term)
  if (ahead === undefined) return
  throw new DqliteError(
    'BAD_OPTION',
    `${dir} is an old copy, or its cluster was recovered without it: it has seen term ${term}, and member ${ahead.id} at ${ahead.address} has ` +
      `entries of term ${ahead.lastTerm}, which this one would overwrite as the only voter. Open the newest directory of this member; if that ` +
      'is lost, remove the member there, and join with an empty directory. To go back to this copy, stop the others for good first',
  )
}

/** For the only voter: without it nobody else can move. */
export function checkAddressIsFree(node: Node, { id, address }: files.Identity): void {
  const owner = node.status.servers.find((each) => each.address === address && each.id !== id)
  if (owner === undefined) return
  throw new DqliteError(
    'BAD_OPTION',
    `${address} is the address of member ${owner.id}, not of ${id}, the only voter: open this one under another until that one has ` +
      'moved or is removed; or stop all, and give them their new addresses by dqlite recover',
  )
}

export function checkWasNotAlone(dir: string, { id }: files.Identity, seen: readonly Server[]): void {
  if (!wasOnlyMember(id, seen)) return
  throw new DqliteError(
    'DATA_CORRUPT',
    `${dir} has no log, but its ${files.clusterFile} names it as the only member of a cluster that has run: its data is not here. ` +
      `Bring its files back; or delete ${files.infoFile} and ${files.clusterFile} to found a new cluster, and restore a backup`,
  )
}

/** A first start, also one of go-dqlite, lists members with id 0 (client-protocol §12.2): other ids a cluster has told. */
export function checkHasNoCluster(dir: string, { id }: files.Identity, seen: readonly Server[]): void {
  const others = seen.filter((each) => each.id !== 0n && each.id !== id)
  if (others.length === 0) return
  throw new DqliteError(
    'DATA_CORRUPT',
    `${dir} has no log, but its ${files.clusterFile} names other members (${others.map((each) => each.address).join(', ')}): ` +
      `a start would found a second cluster. Bring its files back; or remove member ${id} from the cluster, empty the directory, and open ` +
      `it with the option cluster. If that cluster is gone for good, delete ${files.clusterFile} to found a new one`,
  )
}

/** No unfinished join looks so: a member becomes a voter when it has stored the log. */
export function checkWasNoVoter(dir: string, { id }: files.Identity, seen: readonly Server[]): void {
  if (!seen.some((each) => each.id === id && each.role === 'voter')) return
  throw new DqliteError(
    'DATA_CORRUPT',
    `${dir} has neither log nor vote, but its ${files.clusterFile} names it as a voter: the others count on what it has forgotten. ` +
      `Bring its files back; or remove member ${id} from the cluster, empty the directory, and open it with the option cluster`,
  )
}

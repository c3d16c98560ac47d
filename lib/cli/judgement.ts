/**
 * What the answers of a cluster's members mean: one verdict, one paragraph that says why and what to do. Pure. Knows what
 * Raft needs to have a leader and to store a write; does not know how members are asked, nor how it is printed.
 */
import { standsStill } from '../app/roles.js'
import { lastCopyHint } from '../codec/data-directory.js'
import type { FollowerMetrics } from '../codec/node-metrics.js'
import type { Index, Server, Term } from '../raft/types.js'
import {
  type Answer,
  type Figures,
  type Survey,
  type Voter,
  isAsNew,
  isFrom,
  isLeaders,
  isSpareIn,
  keyOf,
  nameOf,
  names,
  sortAnswers,
} from './answers.js'
import { isSelf, orphansOf, outsidersOf, whyNotOneCluster } from './strangers.js'

export type ClusterVerdict =
  | 'healthy'
  | 'degraded'
  | 'diskFull'
  | 'noMajority'
  | 'noLeader'
  | 'twoLeaders'
  | 'notOneCluster'
  | 'noMember'

export interface DiagnosedMember extends Server {
  readonly answers: boolean
  readonly says: string
  /** These are undefined if it does not answer, or is one of C dqlite's. */
  readonly term: Term | undefined
  readonly lastEntry: { readonly index: Index; readonly term: Term } | undefined
  readonly disk: Figures['disk'] | undefined
}

export interface ClusterDiagnosis {
  readonly verdict: ClusterVerdict
  readonly leader: string | undefined
  /** Voters that must agree, those there are, those that answer. */
  readonly majority: number
  readonly voters: number
  readonly votersAnswering: number
  readonly members: readonly DiagnosedMember[]
  /** Beside the verdict. */
  readonly remarks: readonly string[]
  /** What it means and what to do. */
  readonly advice: string
  /** An election, or a member that has just started, may end it by itself: worth asking again. */
  readonly mayPass: boolean
}

/** One that is full, or has failed, is called that. */
const onlyStandsStill = (figures: Figures | undefined): boolean =>
  standsStill(figures) && figures?.disk !== 'full' && figures?.disk !== 'failed'

/** At least one answer has no problem. */
export function judgeSurvey(answers: readonly Answer[]): ClusterDiagnosis {
  const survey = sortAnswers(answers)
  const { speaking, members, leaders, view, answering, voters, here, missing, majority } = survey
  const orphans = orphansOf(leaders, members)
  const { verdict, advice, mayPass } = judge(survey)
  return {
    leader: leaders.length === 1 ? leaders[0]!.address : undefined,
    majority,
    voters: voters.length,
    votersAnswering: here.length,
    members: view.map((server): DiagnosedMember => {
      const figures = answering(server)?.figures
      return {
        ...server,
        answers: answering(server) !== undefined,
        says: saying(server, answers),
        term: figures?.term,
        lastEntry: figures && { index: figures.lastIndex, term: figures.lastTerm },
        disk: figures?.disk,
      }
    }),
    // Orphans are not behind: the verdict says what they are.
    remarks: remarksOf({ ...survey, members: members.filter((one) => !orphans.includes(one)) }),
    verdict,
    advice: (verdict === 'notOneCluster' ? '' : sayMisplaced(missing, speaking) + sayMisnamed(survey)) + advice,
    mayPass,
  }
}

type Judgement = Pick<ClusterDiagnosis, 'verdict' | 'advice' | 'mayPass'>

const judged = (verdict: ClusterVerdict, advice: string, mayPass = false): Judgement => ({ verdict, advice, mayPass })
const sayCount = ({ here, voters }: Survey): string => `${here.length} of ${voters.length} voters answer`
const withDisk = (voters: readonly Voter[], disk: Figures['disk']): Voter[] =>
  voters.filter(({ figures }) => figures?.disk === disk)

function judge(survey: Survey): Judgement {
  const { speaking, members, leaders } = survey
  const emptied = speaking.filter(({ figures }) => figures?.isCatchingUp === true)
  if (members.length === 0 && emptied.length > 0)
    return judged(
      'noMember',
      `${emptied.map(({ address }) => address).join(', ')} has lost its log, and waits for a leader to send it again: start the other members, if any are down. ${lastCopyHint}.`,
    )
  if (members.length === 0)
    return judged(
      'noMember',
      `${speaking.map(({ address }) => address).join(', ')} answers, but belongs to no cluster yet: it waits until a leader adds it (client: add). Or it is a spare, which hears of nobody: name a voter.`,
    )
  const apart = whyNotOneCluster(survey)
  if (apart !== undefined) return judged('notOneCluster', apart)
  if (leaders.length > 1) {
    const told = leaders.map(({ address, figures }) => `${address}${figures ? ` (term ${figures.term})` : ''}`)
    return judged(
      'twoLeaders',
      `${told.join(' and ')} each say that they lead. One of them was cut off from the others, that of the older term, and will ` +
        `notice within an election timeout; it can commit nothing and acknowledges nothing. Ask again in a few seconds; if both still say so, the network between ` +
        `them is broken in one direction.`,
    )
  }
  return leaders[0] === undefined ? judgeLeaderless(survey) : judgeLed(survey, leaders[0])
}

/** Decision 14: such members vote again only after an election, which the others have to hold alone. */
const keepLeader =
  'do NOT stop the leader, for nobody might be elected: add voters until those that answer and have lost nothing are a majority.'

function judgeLed(survey: Survey, leader: Answer): Judgement {
  const { answering, here, missing, majority } = survey
  const { address } = leader
  // A member whose disk has failed takes no part, one without room stores nothing new: neither helps a write.
  const [full, failed] = [withDisk(here, 'full'), withDisk(here, 'failed')]
  const isDeaf = ({ server }: Voter): boolean => answering(server)?.leader?.address !== address
  const still = here.filter(({ figures }) => onlyStandsStill(figures))
  const unable = [...full, ...failed, ...still]
  const deaf = here.filter((voter) => isDeaf(voter) && !unable.includes(voter))
  const left = here.length - unable.length - deaf.length - majority
  if (full.length > 0 && (left < 0 || full.some(({ server }) => server.address === address)))
    return judged(
      'diskFull',
      `${address} leads, and no write can be stored: ${full.length === 1 ? 'the disk' : 'the disks'} of ${names(serversOf(full))} ` +
        `${full.length === 1 ? 'is' : 'are'} full. Nothing is lost; reads go on, unless it came to lead without room for its first entry, or for its pages (databaseMemoryBytesMax). Make room there (df, df -i), as much as the databases and 50 MiB at once: the nodes notice by themselves and take writes again.`,
    )
  const able = here.filter((voter) => !unable.includes(voter) && !deaf.includes(voter))
  const { unheard, lost, behind, isBrief } = noHelp(able, leader, awaitedBy(leader, survey))
  // A leader of C dqlite must be told whom: it may choose the one that lost entries.
  const heir = able.find(
    (voter) => voter.server.address !== address && ![...unheard, ...lost, ...behind].includes(voter),
  )
  const transfer = `run dqlite cluster transfer${heir === undefined ? '' : ` ${heir.server.id}`}.`
  const useless = unheard.length + lost.length + behind.length
  if (missing.length + unable.length + deaf.length + useless === 0)
    return judgeWays(survey, leader) ?? judgeHealthy(survey, leader)
  const lacking = [
    ...(missing.length > 0 ? [`missing: ${names(missing)}`] : []),
    ...(full.length > 0 ? [`with a full disk: ${names(serversOf(full))}`] : []),
    ...(failed.length > 0 ? [`taking no part: ${names(serversOf(failed))}`] : []),
    ...(still.length > 0 ? [`with a disk that stands still: ${names(serversOf(still))}`] : []),
    ...(deaf.length > 0 ? [`without a word from the leader: ${names(serversOf(deaf))}`] : []),
    ...(unheard.length > 0 ? [`not heard by the leader: ${names(serversOf(unheard))}`] : []),
    ...(lost.length > 0 ? [`with lost entries: ${names(serversOf(lost))}`] : []),
    ...(behind.length > 0 ? [`not yet taking new entries: ${names(serversOf(behind))}`] : []),
  ]
  return judged(
    'degraded',
    `${address} leads; ${sayCount(survey)}, ${lacking.join('; ')}. ` +
      (left > useless
        ? `${left - useless} more may fail before writes stop. `
        : left >= unheard.length + behind.length // who lost entries stores new ones
          ? `One more that fails stops all writes. `
          : left >= 0 || (still.length > 0 && missing.length === 0)
            ? `No write can be stored now. `
            : `The leader cannot have a majority for long, unless it reaches members that this machine does not. `) +
      [
        ...(missing.length > 0
          ? [
              `Start the missing ones, or look at why this machine does not reach them; one that does not come back is removed and replaced under a new id.`,
            ]
          : full.length + failed.length > 0
            ? [
                `Make room on full disks. Who takes no part has said why in its last message: keep its directory, and if its disk has failed, start it again on a good one.`,
              ]
            : []),
        ...(still.length > 0
          ? [`Look at a disk that stands still (dmesg, iostat); when it goes on, so does its member.`]
          : []),
        ...(deaf.length > 0
          ? [
              `Who hears nothing has just started, so ask again; or the leader does not reach it under the address of this table, or it was started with another id.`,
            ]
          : []),
        ...(unheard.length > 0
          ? [`Who is not heard does not reach the leader: look at names, firewalls and certificates on that way.`]
          : []),
        ...(lost.length > 0
          ? [
              `Who lost entries fetches them; if it has them all and stays so, ${here.length - failed.length - lost.length >= majority ? transfer : keepLeader}`,
            ]
          : []),
        ...(behind.length > 0
          ? [`Who takes no new entries is being brought up; if it stays so, its warnings or the leader's say why.`]
          : []),
      ].join(' '),
    missing.length + unable.length === 0 && (deaf.length + unheard.length > 0 || isBrief),
  )
}

/** Undefined: none is known to be broken. */
function judgeWays(survey: Survey, leader: Answer): Judgement | undefined {
  const { here, voters } = survey
  const broken = here.flatMap(({ server, figures }) =>
    voters.flatMap((other) => {
      const way = figures?.brokenWays?.find(({ to }) => to === String(other.id))
      return way === undefined ? [] : [`${nameOf(server)} cannot connect to ${nameOf(other)}: ${way.why}`]
    }),
  )
  if (broken.length === 0) return undefined
  return judged(
    'degraded',
    `${leader.address} leads and all ${sayCount(survey)}, but if it fails there may be no other leader: ${broken.join('; ')}. ` +
      `Look at names, firewalls and certificates between these machines.`,
  )
}

function judgeHealthy(survey: Survey, leader: Answer): Judgement {
  const { view, members, answering } = survey
  const standbys = view.filter(({ role }) => role === 'standby')
  const away = standbys.filter((one) => answering(one) === undefined || knownTo(leader, one)?.isHeard === false)
  const todo = outsidersOf(view, members).map(
    (one) =>
      `${one.address} takes itself for a member, and is none. Unless it was removed, keep its directory: if this cluster was founded anew, that may be the only copy of the old one's data.`,
  )
  if (away.length > 0)
    todo.push(
      `Standbys that do not answer, here or to the leader, could not replace a voter now: ${names(away)}. Start them, or read their warnings.`,
    )
  const unable = standbys.filter((one) => {
    const figures = answering(one)?.figures
    return figures?.disk === 'full' || onlyStandsStill(figures)
  })
  if (unable.length > 0)
    todo.push(`Standbys whose disks are full or stand still could not replace a voter now: ${names(unable)}.`)
  todo.push(...sayCrowded(survey, leader))
  const ending = view.filter((one) => answering(one)?.figures?.certificate?.isEnding === true)
  if (ending.length > 0) todo.push(`Renew the certificates of ${names(ending)}.`)
  const nothing = sayMisnamed(survey) === '' ? 'Nothing to do.' : 'Nothing else to do.'
  return judged('healthy', `${leader.address} leads and all ${sayCount(survey)}. ${todo.join(' ') || nothing}`)
}

/** Only where other members could help it: of two failure domains one always has the majority. */
function sayCrowded({ view, voters, majority, answering }: Survey, leader: Answer): string[] {
  const mayFail = voters.length - majority
  const able = view.filter((one) => one.role === 'voter' || answering(one)?.figures?.disk !== 'full')
  const domains = Map.groupBy(able, (one) => answering(one)?.failureDomain)
  domains.delete(undefined)
  const usable = domains.values().reduce((sum, { length }) => sum + Math.min(length, mayFail), 0)
  // An even number survives no more than one less.
  if (usable < 2 * mayFail + 1) return []
  // Older apps of go-dqlite move no votes for this.
  const byItself = leader.figures === undefined ? '' : ', or wait until Apps have'
  const remedy =
    usable < voters.length
      ? 'add a voter elsewhere, or take one of those votes'
      : `give votes to members elsewhere${byItself}`
  return [...domains].flatMap(([domain, members]) => {
    const { length } = members.filter(({ role }) => role === 'voter')
    if (length <= mayFail) return []
    return `It would stop with failure domain ${domain}, which has ${length} of the voters: ${remedy}.`
  })
}

function judgeLeaderless(survey: Survey): Judgement {
  const { speaking, here, missing, majority, refused } = survey
  const failed = withDisk(here, 'failed')
  const named = [...new Set(speaking.flatMap(({ leader }) => (leader === undefined ? [] : [leader.address])))]
  if (here.length - failed.length < majority && refused.length > 0)
    return judged(
      'noMajority',
      `Whether there is a leader cannot be told: ${sayCount(survey)}, ${majority} are needed, and somebody runs at ${names(refused)}, with whom ` +
        `this command cannot talk. Ask again with the options --tls-… that they have, or mend their certificates. ${noRecovery}`,
    )
  if (here.length - failed.length < majority)
    return judged(
      'noMajority',
      `There is no leader because no majority is there: ${sayCount(survey)}, ${majority} are needed. ` +
        (missing.length > 0 ? `Missing: ${names(missing)}. ` : '') +
        (failed.length > 0
          ? `Taking no part, because their disks have failed or as their last messages say: ${names(serversOf(failed))}. `
          : '') +
        (named.length > 0 ? `${named.join(', ')} is still named as the leader, but does not answer. ` : '') +
        `Start ${missing.length + failed.length === 1 ? 'it' : 'them'} on the directories that they had; nothing else is safe, and nothing is lost meanwhile. If they are gone for good: ` +
        `dqlite doctor DIR and dqlite last-entry on every surviving directory, then dqlite recover. But if they were replaced, ask the new ones first: ` +
        `a spare, or a member that was away, does not know of them.`,
    )
  const isFollowed = ({ server }: Voter): boolean => survey.answering(server)?.leader !== undefined
  if (named.length === 1 && missing.some(({ address }) => address === named[0]) && here.every(isFollowed))
    return judged(
      'noLeader',
      `${named[0]} is named as the leader and does not answer here (${sayCount(survey)}, ${majority} are needed). If it has just died, the others elect ` +
        `another one within two election timeouts. If this stays, they still hear it, and no election will come: either this machine does not reach it, or ` +
        `nobody new does (a firewall, connectionsMax, its certificate or clock). Then restart it: at SIGTERM it hands over. ${noRecovery}`,
      true,
    )
  return judged(
    'noLeader',
    `There is no leader although a majority answers (${sayCount(survey)}, ${majority} are needed). ` +
      (named.length > 0
        ? `${named.join(', ')} is named as the leader and does not answer here: either it has just died, and the others elect another one within two ` +
          `election timeouts, or they reach it and this machine does not, or it has no room for another client (connectionsMax). `
        : '') +
      whyNobodyWins(here, missing, majority),
    true,
  )
}

/** What is said of missing members is not for these. */
function sayMisplaced(missing: readonly Server[], speaking: readonly Answer[]): string {
  const places = missing.flatMap((server) => {
    const answer = speaking.find(({ figures }) => figures?.id === String(server.id))
    const isTaken = speaking.some(({ address }) => address === server.address)
    return answer !== undefined && isTaken ? [`${nameOf(server)} answers at ${answer.address}`] : []
  })
  return places.length === 0 ? '' : `First correct addresses or directories that were mixed up: ${places.join(', ')}. `
}

/** Such a one follows, and may seem well. Votes for it, and clients when it leads, go to the address that it announces. */
function sayMisnamed({ view, answering }: Survey): string {
  const misnamed = view.flatMap((server) => {
    const own = answering(server)?.figures?.address ?? server.address
    return own === server.address ? [] : [`${nameOf(server)} calls itself ${own}`]
  })
  if (misnamed.length === 0) return ''
  return `First start members with the addresses of this table, or they may never be elected: ${misnamed.join(', ')}. `
}

const serversOf = (voters: readonly Voter[]): Server[] => voters.map(({ server }) => server)
const knownTo = (leader: Answer, server: Server): FollowerMetrics | undefined =>
  leader.figures?.followers.find(({ id }) => id === String(server.id))

/**
 * Who has to catch up before anything new is committed. As a rule nobody: a majority has what is committed, until one of those
 * fails or is removed.
 */
function awaitedBy(leader: Answer, { voters, majority }: Survey): Server[] {
  const { lastIndex = 0, commitIndex = 0 } = leader.figures ?? {}
  const heard = voters.filter((voter) => knownTo(leader, voter)?.isHeard !== false)
  const lagging = heard.filter((voter) => lastIndex - (knownTo(leader, voter)?.lagEntries ?? 0) < commitIndex)
  return heard.length - lagging.length < majority ? lagging : []
}

/**
 * Of voters that name the leader and have a good disk, those that could not stand in for one that fails. Only the leader knows
 * whose answers arrive and who gets its entries; one of C dqlite does not say. `isBrief`: as for a moment after each election,
 * or change of members.
 */
function noHelp(
  voters: readonly Voter[],
  leader: Answer,
  awaited: readonly Server[],
): Record<'unheard' | 'lost' | 'behind', Voter[]> & { isBrief: boolean } {
  const known = ({ server }: Voter): FollowerMetrics | undefined => knownTo(leader, server)
  const unheard = voters.filter((voter) => known(voter)?.isHeard === false)
  const heard = voters.filter((voter) => !unheard.includes(voter))
  const lost = heard.filter(({ figures }) => figures?.isCatchingUp === true)
  // One whose committed entries the leader contradicts answers its heartbeats, and takes nothing.
  const isOfOldTerm = ({ figures }: Voter): boolean => (figures?.lastTerm ?? Infinity) < (leader.figures?.lastTerm ?? 0)
  const stateOf = (voter: Voter): FollowerMetrics['state'] => {
    const state = known(voter)?.state ?? 'replicate'
    return state === 'replicate' && isOfOldTerm(voter) ? 'probe' : state
  }
  const behind = heard.filter(
    (voter) => !lost.includes(voter) && (stateOf(voter) !== 'replicate' || awaited.includes(voter.server)),
  )
  return { unheard, lost, behind, isBrief: behind.some((voter) => stateOf(voter) !== 'snapshot') }
}

const noRecovery = 'Do not recover while a majority can come back.'

type Known = Voter & { readonly figures: Figures }

/**
 * Of a majority that answers and has no leader. Whoever wins has a log as new as those of a majority, and reaches it
 * (dissertation §3.4, §3.6.1); who lost entries votes for whoever has them, which does not show here (decision 14).
 */
function whyNobodyWins(here: readonly Voter[], missing: readonly Server[], majority: number): string {
  const able = here.filter(({ figures }) => figures?.disk !== 'failed')
  const known = able.filter((voter): voter is Known => voter.figures !== undefined)
  if (known.length < able.length)
    return (
      `Either they do not reach each other (peers dial the addresses of this table: try them from each machine), or none has a log as new as ` +
      `the others' and their votes. Members of C dqlite do not say which: dqlite doctor DIR on their machines shows term and last entry. ${noRecovery}`
    )
  const [lacking, whole] = [
    known.filter((one) => one.figures.isCatchingUp),
    known.filter((one) => !one.figures.isCatchingUp),
  ]
  if (whole.length < majority)
    return (
      `${names(serversOf(lacking))} lost entries, and votes only for a member that has them. ` +
      (whole.length === 0
        ? 'What has been fetched so far may not name all members: start the others, if any are down. '
        : '') +
      (missing.length > 0
        ? `Start ${names(missing)} on the directory that it had. ${noRecovery}`
        : `If no one is elected soon, nobody here can show that it has them, and nobody will: then stop all, and dqlite recover the best copy. ${lastCopyHint}.`)
    )
  const empty = whole.filter(({ figures }) => figures.lastIndex === 0)
  if (whole.length - empty.length < majority)
    return (
      `Without a log, and so without a vote: ${names(serversOf(empty))}. Start ${missing.length > 0 ? `them, and ${names(missing)},` : 'them'} on the ` +
      `directories that they had. Only if too many of those are gone for good: stop all, and dqlite recover the best copy.`
    )
  const newest = whole.reduce((best, one) => (isAsNew(best.figures, one.figures) ? best : one))
  const { lastIndex, lastTerm } = newest.figures
  const broken = known.flatMap(({ server, figures }) => {
    const others = serversOf(here).filter(({ id }) => figures.unreached.includes(String(id)))
    return others.length === 0 ? [] : [`${nameOf(server)} cannot connect to ${names(others)}`]
  })
  const full = withDisk(here, 'full')
  if (broken.length === 0 && able.length - full.length < majority)
    return `Make room on the full disks, of ${names(serversOf(full))}: a vote must be stored, and who asks for votes must have stored its log. ${noRecovery}`
  return (
    `The newest log is that of ${nameOf(newest.server)}: entry ${lastIndex} of term ${lastTerm}. ` +
    (broken.length > 0
      ? `They do not reach each other: ${broken.join('; ')}. Peers dial the addresses of this table: look at names, firewalls and certificates between these machines. `
      : `They can connect to each other, so an election is under way: ask again. If it does not end, messages are lost or take longer than an election timeout. `) +
    noRecovery
  )
}

function saying(server: Server, answers: readonly Answer[]): string {
  const answer = answers.find(({ address }) => address === server.address)
  if (answer === undefined) return 'was not asked'
  if (answer.problem !== undefined) return answer.problem
  if (!isFrom(server, answer)) return `this address leads to another node, with id ${answer.figures?.id}`
  if (answer.figures?.divergedAt !== undefined) return "takes no part: its data differ from its leader's"
  if (answer.figures?.disk === 'failed') return 'takes no part: its disk has failed, or as its last message says'
  if (onlyStandsStill(answer.figures)) {
    const seconds = Math.floor((answer.figures?.diskWaitMs ?? 0) / 1000)
    const what = seconds === 0 ? 'stalled' : `stored nothing for ${seconds} s`
    return `${isLeaders(answer) ? 'leads, but ' : ''}its disk has ${what}`
  }
  if (isLeaders(answer)) return 'leads'
  if (answer.leader !== undefined) return `follows ${answer.leader.address}`
  if (server.role !== 'voter') return ''
  return answer.figures?.state === 'candidate' ? 'knows no leader, and asks for votes' : 'knows no leader'
}

const diskRemarks: Partial<Record<Figures['disk'], string>> = {
  full: 'has a full disk: it stores nothing new until there is room',
  slow: 'has a slow disk: it does not lead while another one can',
}

function remarksOf({ speaking, members, view, voters, leaders }: Survey): string[] {
  const remarks: string[] = []
  for (const { address, servers } of members)
    if (keyOf(servers) !== keyOf(view) && !isSpareIn(view, address))
      remarks.push(`${address} knows other members (${names(servers)}): it is behind, or a change is under way`)
  for (const one of speaking) {
    const { address, servers, figures } = one
    if (servers.length === 0) {
      if (figures?.isCatchingUp !== true) remarks.push(`${address} belongs to no cluster yet, or is a spare`)
    } else if (!view.some((server) => server.address === address)) {
      // Behind a load balancer, or another name of its host.
      const behind = view.find((server) => isSelf(server, one))
      remarks.push(
        behind === undefined
          ? `${address} is no member any more, or has another address`
          : `${address} leads to member ${nameOf(behind)}`,
      )
    }
    const ofDisk = figures && diskRemarks[figures.disk]
    if (ofDisk !== undefined) remarks.push(`${address} ${ofDisk}`)
    if (figures?.certificate?.isEnding === true) {
      const hours = Math.floor(figures.certificate.leftMs / 3_600_000)
      const when = hours < 0 ? 'has expired' : `expires within ${hours + 1} h`
      remarks.push(
        `${address} has a certificate, or an authority, that ${when}: renew it, or nobody can connect any more`,
      )
    }
    if (figures?.isCatchingUp === true) remarks.push(`${address} lost entries, and does not vote for who lacks them`)
  }
  if (leaders.length === 1)
    for (const server of voters) {
      const answer = speaking.find((one) => isFrom(server, one))
      if (answer !== undefined && answer.figures?.disk !== 'failed' && answer.leader?.address !== leaders[0]!.address)
        remarks.push(`${server.address} does not hear the leader: it is cut off from it, or has just started`)
    }
  const timed = speaking.flatMap(({ address, figures }) =>
    figures?.electionTimeoutMs === undefined ? [] : [{ address, ms: figures.electionTimeoutMs }],
  )
  if (timed.some(({ ms }) => ms !== timed[0]!.ms))
    remarks.push(
      `election timeouts differ (${timed.map(({ address, ms }) => `${ms} ms at ${address}`).join(', ')}): an election may wait for the longest, and who has a short one may miss a leader that is there`,
    )
  if (voters.length === 2) remarks.push('two voters: either one that fails stops writes; three survive a failure')
  return remarks
}

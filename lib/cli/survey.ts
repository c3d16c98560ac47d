/**
 * Asks every member of a running cluster that can be found who leads, who the members are, and how it is itself. Uses requests
 * that any member answers; figures are an addition of ours, which members of C dqlite do not have (decision 25). What the
 * answers mean is judgement.ts's. Prints nothing.
 */
import { Deadline } from '../client/deadline.js'
import { addressesToAsk, Discovery, isRefusal, membersAt } from '../client/discovery.js'
import type { Session } from '../client/session.js'
import { metricsFormat, waysFormat } from '../codec/client-protocol.js'
import { decodeNodeMetrics, type NodeMetrics } from '../codec/node-metrics.js'
import { DqliteError, ifAnswered, messageOf } from '../errors.js'
import { dial, type Dial } from '../network/dial.js'
import { Credentials } from '../network/credentials.js'
import { tlsDial } from '../network/tls.js'
import { waysMsMax } from '../network/ways.js'
import { isLeaders, isSpareIn, type Answer } from './answers.js'
import { judgeSurvey, type ClusterDiagnosis } from './judgement.js'
import { tlsFromFlags, type TlsFlags } from './tls-flags.js'

export interface MemberAnswer extends Answer {
  readonly figures?: NodeMetrics
  /** From asking for its figures until it said them, or that it has none. */
  readonly answerMs?: number
}

export interface SurveyOptions {
  readonly addresses: readonly string[]
  /** For one answer. */
  readonly answerTimeoutMs: number
  /** An election may be under way: a majority of which some know no leader is asked again for so long. */
  readonly electionMs: number
  /** For so long instead, if that is less, once somebody leads. */
  readonly ledMs?: number
  /** Voters of a cluster that seems healthy are asked to connect to each other, as an election would need it. */
  readonly triesWays?: boolean
  /** Then all are asked for their failure domains, too. */
  readonly asksDomains?: boolean
  /** `dialFrom`; default: without TLS. */
  readonly dial?: Dial
}

/** Members beyond are not asked; voters come first. */
const membersMax = 200
/** Figures have about a hundred bytes for each database. Who says more counts as not answering. */
const answerBytesMax = 64 * 1024 * 1024
const againMs = 250

/** One for all surveys of a command: while files are being renewed it goes on with what it has read. */
export function dialFrom(flags: TlsFlags): Dial {
  const { tls } = tlsFromFlags(flags)
  return tls === undefined ? dial : tlsDial(dial, new Credentials(tls))
}

export async function surveyCluster(
  options: SurveyOptions,
): Promise<{ answers: MemberAnswer[]; diagnosis: ClusterDiagnosis }> {
  const { electionMs, ledMs = electionMs } = options
  const startMs = performance.now()
  let ledSinceMs: number | undefined
  for (;;) {
    const answers = await askAll(options)
    if (answers.every(({ problem }) => problem !== undefined))
      throw new DqliteError(
        'NO_CONNECTION',
        `no member answers: ${answers.map(({ address, problem }) => `${address}: ${problem}`).join('; ')}`,
      )
    const diagnosis = judgeSurvey(answers)
    const nowMs = performance.now()
    ledSinceMs = diagnosis.leader === undefined ? undefined : (ledSinceMs ?? nowMs)
    const isOver = nowMs > Math.min(startMs + electionMs, (ledSinceMs ?? Infinity) + ledMs)
    if (diagnosis.verdict === 'healthy' && options.triesWays === true) {
      let tried = await withWays(answers, diagnosis, options)
      if (options.asksDomains === true) tried = await withDomains(tried, options)
      return { answers: tried, diagnosis: judgeSurvey(tried) }
    }
    if (!diagnosis.mayPass || isOver) return { answers, diagnosis }
    await new Promise((resolve) => setTimeout(resolve, againMs))
  }
}

const discoveryOf = ({ addresses, answerTimeoutMs, dial: dialer = dial }: SurveyOptions): Discovery =>
  new Discovery({ addresses, dial: dialer, probeTimeoutMs: answerTimeoutMs, messageBytesMax: answerBytesMax })

/** Members of C dqlite cannot be asked. One that does not answer this time says nothing of its ways. */
function withWays(
  answers: readonly MemberAnswer[],
  { members }: ClusterDiagnosis,
  options: SurveyOptions,
): Promise<MemberAnswer[]> {
  const discovery = discoveryOf(options)
  const isVoter = (address: string): boolean => members.some((one) => one.address === address && one.role === 'voter')
  return Promise.all(
    answers.map(async (answer) => {
      const { address, figures } = answer
      if (figures === undefined || !isVoter(address)) return answer
      const again = await ask(discovery, address, options.answerTimeoutMs + waysMsMax, waysFormat)
      return { ...answer, figures: { ...figures, brokenWays: again.figures?.brokenWays ?? [] } }
    }),
  )
}

function withDomains(answers: readonly MemberAnswer[], options: SurveyOptions): Promise<MemberAnswer[]> {
  const discovery = discoveryOf(options)
  const describe = (address: string) =>
    inSession(discovery, address, options.answerTimeoutMs, (session, deadline) =>
      session.request({ type: 'describe', format: 0n }, 'metadata', deadline),
    )
  return Promise.all(
    answers.map(async (answer) =>
      answer.problem === undefined
        ? { ...answer, failureDomain: (await ifAnswered(describe(answer.address)))?.failureDomain }
        : answer,
    ),
  )
}

async function askAll(options: SurveyOptions): Promise<MemberAnswer[]> {
  const { addresses, answerTimeoutMs } = options
  const discovery = discoveryOf(options)
  const answers = new Map<string, MemberAnswer>()
  for (let due = [...new Set(addresses)]; due.length > 0;) {
    for (const answer of await Promise.all(due.map((address) => ask(discovery, address, answerTimeoutMs))))
      answers.set(answer.address, answer)
    // An address that only a spare remembers may be another cluster's by now.
    const present = answers.values().find(isLeaders)?.servers ?? []
    const informed = [...answers.values()].filter((one) => isLeaders(one) || !isSpareIn(present, one.address))
    const known = [
      ...informed.flatMap(({ leader }) => leader?.address ?? []),
      ...addressesToAsk(informed.flatMap(({ servers }) => servers)),
    ]
    due = [...new Set(known)]
      .filter((address) => !answers.has(address))
      .slice(0, Math.max(0, membersMax - answers.size))
  }
  return [...answers.values()]
}

function ask(discovery: Discovery, address: string, timeoutMs: number, format = metricsFormat): Promise<MemberAnswer> {
  return inSession(discovery, address, timeoutMs, async (session, deadline) => {
    const leader = await session.request({ type: 'leader' }, 'server', deadline)
    deadline.restart()
    const servers = await membersAt(session, deadline)
    deadline.restart()
    const startMs = performance.now()
    const json = await session.metrics(deadline, format)
    return {
      address,
      answerMs: performance.now() - startMs,
      ...(json !== undefined && { figures: decodeNodeMetrics(json) }),
      servers,
      ...(leader.address !== '' && { leader: { id: leader.id, address: leader.address } }),
    }
  }).catch((error: unknown) => ({
    address,
    servers: [],
    problem: messageOf(error),
    ...(isRefusal(error) && error.code !== 'BAD_OPTION' && { isRefused: true }),
  }))
}

/** `timeoutMs` to connect, and as much again for `use`. */
async function inSession<T>(
  discovery: Discovery,
  address: string,
  timeoutMs: number,
  use: (session: Session, deadline: Deadline) => Promise<T>,
): Promise<T> {
  const deadline = new Deadline({ timeoutMs, what: `asking ${address}` })
  let session: Session | undefined
  try {
    session = await discovery.connectTo(address, deadline)
    deadline.restart()
    return await use(session, deadline)
  } finally {
    session?.close()
    deadline.dispose()
  }
}

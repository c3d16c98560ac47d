/**
 * `dqlite cluster …`: who the members are and how they do, and changes of membership. Each change is one sentence when it
 * is done. Knows flags and tables; the client and the survey do the rest.
 */
import { setTimeout as pause } from 'node:timers/promises'
import { generateId } from '../app/identity.js'
import type { CallOptions } from '../client/call-options.js'
import type { Client } from '../client/client.js'
import { listOf, type Member } from '../client/discovery.js'
import { roles } from '../codec/client-protocol.js'
import { DqliteError, messageOf } from '../errors.js'
import { whyUnreachable } from '../network/dial.js'
import { asLine } from '../logger.js'
import type { Role } from '../raft/types.js'
import { addressesFrom, clientFromFlags, millisecondsFrom, runOnce } from './cluster-client.js'
import type { ClusterFlags } from './cluster-flags.js'
import { memberId } from './flag-values.js'
import type { DiagnosedMember } from './judgement.js'
import { plainJson, say, tableOf, tell } from './output.js'
import { dialFrom, surveyCluster } from './survey.js'
import { tlsFromFlags } from './tls-flags.js'

export interface MembershipFlags extends ClusterFlags {
  readonly json?: boolean
}
export interface AddFlags extends MembershipFlags {
  readonly id: string
  readonly role: string
  readonly force?: boolean
}

/** For what one member says about itself; one that is away must not hold up the others. */
const answerMs = 2000
/** Between two looks whether a node has started. */
const lookMs = 100

interface MemberStatus extends Member {
  readonly leads: boolean
  readonly answers: boolean
  /** Time of one request and its answer, with connecting. */
  readonly answerMs?: number
  readonly failureDomain?: bigint
  readonly weight?: bigint
  readonly problem?: string
}

async function withClient(flags: ClusterFlags, act: (client: Client) => Promise<void>): Promise<void> {
  const client = await clientFromFlags(flags)
  try {
    await act(client)
  } finally {
    await client.close()
  }
}

/** What looks ends at Ctrl-C by itself; what changes something says what it knows. */
const changing = (flags: ClusterFlags, act: (client: Client) => Promise<void>): Promise<void> =>
  withClient(flags, (client) => runOnce(client, () => act(client)))

async function statusOf(client: Client, { id, address, role, answers, says }: DiagnosedMember): Promise<MemberStatus> {
  const member = { id, address, role, leads: says === 'leads' }
  if (!answers) return { ...member, answers, problem: says }
  const startMs = performance.now()
  try {
    const { failureDomain, weight } = await client.describe({ address, timeoutMs: answerMs })
    const tookMs = Math.round((performance.now() - startMs) * 10) / 10
    return { ...member, answers, answerMs: tookMs, failureDomain, weight }
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
    return { ...member, answers: false, problem: error.message }
  }
}

const statusTable = (members: readonly MemberStatus[]): string =>
  tableOf(
    ['id', 'address', 'role', '', 'answers', 'domain', 'weight'],
    members.map(({ id, address, role, leads, answers, answerMs, failureDomain, weight }) => [
      String(id),
      address,
      role,
      leads ? 'leads' : '',
      answers ? `${answerMs} ms` : '! no',
      String(failureDomain ?? ''),
      String(weight ?? ''),
    ]),
  )

/** By then a leader and the voters that have just started have heard each other. */
const ledMs = 3000

/** Status 2: a member does not answer, a voter is of no help, or nobody leads. */
export const status = (flags: MembershipFlags): Promise<void> =>
  withClient(flags, async (client) => {
    // Each member for itself: without a majority there is no leader to ask.
    const { diagnosis } = await surveyCluster({
      addresses: await addressesFrom(flags),
      answerTimeoutMs: answerMs,
      electionMs: millisecondsFrom(flags.timeout),
      ledMs,
      triesWays: true,
      dial: dialFrom(flags),
    })
    const members = await Promise.all(diagnosis.members.map((member) => statusOf(client, member)))
    // A voter that answers, and helps no write, does not show in the table.
    const isAmiss = diagnosis.verdict !== 'healthy'
    if (flags.json === true) {
      say(plainJson(members))
      if (isAmiss) tell(diagnosis.advice)
    } else {
      say(statusTable(members))
      for (const { address, problem } of members) if (problem !== undefined) say(asLine(`! ${address}: ${problem}`))
      if (isAmiss) say(`! ${asLine(diagnosis.advice)}`)
    }
    if (isAmiss || members.some(({ answers }) => !answers)) process.exitCode = 2
  })

export const add = (address: string, flags: AddFlags): Promise<void> =>
  changing(flags, async (client) => {
    const id = memberId('--id', flags.id)
    const role = roleFrom(flags.role)
    // Who votes has to catch up first: the leader would try for a minute to reach one that is not there.
    const mayAnswer = whyUnreachable(address, tlsFromFlags(flags)) === undefined
    if (role !== 'spare' && mayAnswer) await answering(client, address, millisecondsFrom(flags.timeout))
    await client.add({ id, address, role }, { ...limitOf(flags), force: flags.force })
    done(flags, { id, address, role }, `${address} is a member now, with id ${id}, as ${role}`)
  })

export const remove = (member: string, flags: MembershipFlags): Promise<void> =>
  changing(flags, async (client) => {
    if (!(await client.members()).some(isCalled(member))) await listHolds(client, member)
    const { id, address } = await find(client, member)
    await client.remove(id)
    done(flags, { id, address }, `${address} is no member any more`)
  })

/**
 * Who is told "no member" may wipe the machine, but a removal shows before it is committed, and the next leader may not know of it. No
 * request asks for that. A leader refuses to remove a stranger only when all is settled.
 */
async function listHolds(client: Client, member: string): Promise<void> {
  await client.remove(generateId(member)).catch((cause: unknown) => {
    if (!(cause instanceof DqliteError)) throw cause
    if (cause.code === 'SQLITE_ERROR') return
    const text = `${JSON.stringify(member)} is not listed, but the list may not be committed yet (${cause.message}): ask again, and keep its directory until then`
    throw new DqliteError(cause.code, text, { retry: 'safe' })
  })
}

export const assign = (member: string, word: string, flags: MembershipFlags): Promise<void> =>
  changing(flags, async (client) => {
    const role = roleFrom(word)
    const { id, address } = await find(client, member)
    // Also if it is listed so: that may not be committed, or a promotion be under way. A leader refuses only when all is settled.
    await client.assign(id, role, limitOf(flags)).catch(async (error: unknown) => {
      const isRefused = error instanceof DqliteError && error.code === 'SQLITE_ERROR'
      if (!isRefused || (await find(client, member)).role !== role) throw error
    })
    done(flags, { id, address, role }, `${address} is ${role} now`)
  })

export const transfer = (member: string | undefined, flags: MembershipFlags): Promise<void> =>
  changing(flags, async (client) => {
    const to = member === undefined ? undefined : (await find(client, member)).id
    const isNeeded = to === undefined || to !== (await client.leader()).id
    if (isNeeded) await client.transfer(to)
    const { id, address } = await client.leader().catch((error: unknown) => {
      if (isNeeded) tell('leadership was handed over, but who leads now was not found out')
      throw error
    })
    done(flags, { id, address }, `${address} leads now`)
  })

/** It may have been started just now. */
async function answering(client: Client, address: string, timeoutMs: number): Promise<void> {
  const endMs = performance.now() + timeoutMs
  for (;;) {
    try {
      await client.describe({ address, timeoutMs: answerMs })
      return
    } catch (cause) {
      if (client.isClosed) throw cause
      if (performance.now() > endMs) {
        const what = `no node answers at ${address} (${messageOf(cause)})`
        throw new DqliteError('NO_CONNECTION', `${what}; start it if it does not run, then add it`, { cause })
      }
    }
    await pause(lookMs)
  }
}

/** A new voter may take a minute to catch up, unless somebody says otherwise. */
const limitOf = ({ timeout }: MembershipFlags): CallOptions =>
  timeout === undefined ? {} : { timeoutMs: millisecondsFrom(timeout) }

function done(flags: MembershipFlags, outcome: object, sentence: string): void {
  say(flags.json === true ? plainJson(outcome) : asLine(sentence))
}

/** By id or by address. */
const isCalled =
  (word: string) =>
  ({ id, address }: Member): boolean =>
    String(id) === word || address === word

async function find(client: Client, word: string): Promise<Member> {
  const members = await client.members()
  const member = members.find(isCalled(word))
  if (member === undefined) {
    const known = listOf(members)
    throw new DqliteError(
      'BAD_PARAMETER',
      `no member has the id or address ${JSON.stringify(word)}; the members are ${known}`,
    )
  }
  return member
}

function roleFrom(word: string): Role {
  const role = roles.find((each) => each === word.replace('stand-by', 'standby'))
  if (role === undefined)
    throw new DqliteError('BAD_OPTION', `role ${JSON.stringify(word)} is none of ${roles.join(', ')}`)
  return role
}

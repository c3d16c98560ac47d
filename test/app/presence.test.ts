/** Whom a leader counts on, look by look. The plain cases are in membership.test.ts, with the loop around them. */
import test, { type ExecutionContext } from 'ava'
import { mock } from 'node:test'
import { Presence, type PresenceOptions } from '../../lib/app/presence.js'
import type { Health, MemberState } from '../../lib/app/roles.js'
import type { Role } from '../../lib/raft/types.js'

/** Each look is more than `offlineAfterMs` after the one before. */
function presenceOf(t: ExecutionContext, options: Pick<PresenceOptions, 'hears' | 'hasStalled'>): Presence {
  let nowMs = 0
  const now = mock.method(performance, 'now', () => (nowMs += 11))
  t.teardown(() => now.mock.restore())
  return new Presence({ self: 1n, targets: { voters: 3, standbys: 1 }, offlineAfterMs: 10, ...options })
}

const answering = (id: bigint, role: Role = 'voter'): MemberState => ({
  id,
  role,
  metadata: { failureDomain: 0n, weight: 0n },
  health: { disk: 'good' } as Health,
})

test.serial('who is heard and cannot be asked is given up only if it has stalled, and the leader has not', (t) => {
  let stalled: bigint[] = []
  const presence = presenceOf(t, { hears: () => true, hasStalled: (id) => stalled.includes(id) })
  const counts = (): boolean => presence.lenient([{ id: 2n, role: 'voter' }])[0]!.metadata !== undefined
  for (stalled of [[], [1n, 2n]]) t.true(counts() && counts())
  stalled = [2n]
  t.false(counts())
})

test.serial('who is heard is given up, too, if a certificate is why it cannot be asked', (t) => {
  const presence = presenceOf(t, { hears: () => true, hasStalled: () => false })
  const counts = (): boolean =>
    presence.lenient([{ id: 2n, role: 'voter', isRefused: true }])[0]!.metadata !== undefined
  t.deepEqual([counts(), counts()], [true, false])
})

test.serial('one that was mute is a candidate again at once when nobody else is left', (t) => {
  const presence = presenceOf(t, { hears: (id) => id !== 4n, hasStalled: () => false })
  const counts = (role: Role, third = answering(3n)): boolean =>
    presence.withoutMute([answering(1n), answering(2n), third, answering(4n, role)])[3]!.metadata !== undefined
  t.deepEqual([counts('standby'), counts('standby'), counts('spare')], [true, false, false])
  t.true(counts('spare', { id: 3n, role: 'voter' }))
})

test.serial('one that is mute whenever it runs stays so while it is down, but that time is no evidence', (t) => {
  const down: MemberState = { id: 4n, role: 'standby' }
  const countsAfter = (...looks: MemberState[]): boolean => {
    const presence = presenceOf(t, { hears: (id) => id !== 4n, hasStalled: () => false })
    const look = (fourth: MemberState) => presence.withoutMute([answering(1n), answering(2n), answering(3n), fourth])
    return looks.map(look).at(-1)![3]!.metadata !== undefined
  }
  t.false(countsAfter(answering(4n, 'standby'), down, answering(4n, 'standby')))
  t.true(countsAfter(answering(4n, 'standby'), down, down, answering(4n, 'spare')))
})

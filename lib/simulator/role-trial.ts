/**
 * What apps owe a cluster that nobody looks after: as many voters as are wanted, and then rest. Members become useless for good,
 * never more at once than the voters can bear; each time the votes must go to those that are well, and clients be served. Does not know
 * the rules by which roles are given.
 */
import { majorityOf } from '../raft/configuration.js'
import type { Role } from '../raft/types.js'
import { afflict } from './ailments.js'
import type { Served } from './calm.js'
import type { Machine } from './machine.js'
import { ailments, type Ailment, type Apps } from './plan.js'
import { Random } from './random.js'
import { rolesAdjustmentMs } from './simulated-app.js'
import { check } from './watch.js'

/** Those that cost a member its role. */
const useless = ['crashed', 'left', 'in', 'out', 'both', 'frozen', 'frozen'] as const
const blowsMax = 3
/** Each useless candidate may be waited for, for most of a minute. */
const settleMsMax = 300_000
const restMs = 2.5 * rolesAdjustmentMs
/** In that time. Changes without a pause are not followed to the end of `settleMsMax`, which would take very long. */
const commitsMax = 1000

export async function tryRoles(cluster: Served, apps: Apps): Promise<void> {
  const { world, machines, plan, watch } = cluster
  const random = new Random(plan.seed)
  const cures = new Map<Machine, () => void>()
  const servers = () => cluster.leader?.raft?.configuration.servers ?? []
  const isWell = (machine: Machine): boolean => !cures.has(machine) && machine.life !== 'refused'
  const well = (...roles: Role[]): Machine[] =>
    machines.filter((one) => isWell(one) && servers().some(({ id, role }) => id === one.id && roles.includes(role)))
  const sayRoles = (): string =>
    servers()
      .map(({ id, role }) => `${id} ${role}`)
      .join(', ') || 'nobody leads'
  const voters = (): number => servers().filter(({ role }) => role === 'voter').length

  function isAsWanted(): boolean {
    const able = well('voter', 'standby', 'spare').length
    const wanted = Math.min(servers().length < 3 ? 1 : apps.targets.voters, able)
    return able > 0 && well('voter').length === wanted && (wanted < apps.targets.voters || voters() === wanted)
  }

  const sayNot = (after: string, what: string) => () => `liveness: ${after} ${what}: ${sayRoles()}`
  const serve = async (after: string): Promise<void> =>
    check(await world.run(settleMsMax, cluster.serve('user')), sayNot(after, 'no client is served'))

  /** A client writes now and then: a disk that stands still shows by nothing else. */
  async function settle(after: string): Promise<void> {
    const endMs = world.now + settleMsMax
    const course = () => cluster.leader?.raft?.committedConfiguration.index
    for (let isAtRest = false; !isAtRest;) {
      check(
        world.now < endMs,
        sayNot(after, isAsWanted() ? 'roles come to no rest' : 'the voters are not those wanted'),
      )
      await serve(after)
      const before = course()
      const { commits } = watch.counts
      const isRestless = await world.run(restMs, () => watch.counts.commits > commits + commitsMax)
      check(!isRestless, sayNot(after, 'roles come to no rest'))
      isAtRest = isAsWanted() && course() === before
      world.trace(`roles: ${sayRoles()}`)
    }
    watch.counts.rolesSettled++
  }

  function strike(among: readonly Machine[], kinds: readonly (Ailment | 'left')[]): void {
    if (among.length === 0) return
    const [machine, how] = [random.pick(among), random.pick(kinds)]
    world.trace(`without ${machine.name} (${how})`)
    if (how === 'left') cluster.stop(machine)
    cures.set(machine, how === 'left' ? () => cluster.start(machine) : afflict(cluster, machine, how, plan.seed))
  }

  /** Of whom the cluster can do without any one. */
  function dispensable(): Machine[] {
    const whole = well('voter').filter(({ raft }) => raft?.forgotten === undefined)
    return whole.length > majorityOf(voters()) ? whole : []
  }

  const without = (): string => `without ${[...cures.keys()].map(({ name }) => name).join(' and ')}`
  await settle('in the calm')
  for (let blows = random.between(0, blowsMax); blows > 0 && dispensable().length > 0; blows--) {
    if (random.chance(0.4)) strike(well('standby', 'spare'), useless)
    strike(dispensable(), useless)
    // In silence.
    await world.run(random.pick([0, 4000, 20_000]))
    if (random.chance(0.3)) cluster.addNewcomer()
    await settle(without())
  }
  // Who comes and goes may keep its vote, or get it again and again.
  strike(dispensable(), ailments)
  await world.run(restMs)
  await serve(without())
  if (cures.size === 0) return
  for (const cure of cures.values()) cure()
  cures.clear()
  await settle('with everybody back')
}

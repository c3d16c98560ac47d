/** Apps for tests: in this process, with short elections, each in a directory that goes with the test. */
import type { ExecutionContext } from 'ava'
import path from 'node:path'
import type { AppOptions } from '../../lib/app/app-options.js'
import { App } from '../../lib/app/app.js'
import { freePorts } from '../../lib/cli/node-process.js'
import { smallReserve, temporaryDirectory } from '../support/temporary.js'

export const until = async (condition: () => boolean | Promise<boolean>, what: string): Promise<void> => {
  const endMs = performance.now() + 60_000
  while (!(await condition())) {
    if (performance.now() > endMs) throw new Error(`not within a minute: ${what}`)
    await new Promise((resolve) => setTimeout(resolve, 10))
  }
}

export async function freeAddresses(count: number): Promise<string[]> {
  return (await freePorts(count)).map((port) => `127.0.0.1:${port}`)
}

/** Elections within a second, no signal handlers, everybody is looked after at once. */
export const quick = { networkLatencyNs: 20_000_000, signals: [], rolesAdjustmentMs: 200, offlineAfterMs: 300 } as const

export async function openApp(t: ExecutionContext, options: AppOptions): Promise<App> {
  const app = await App.open({ ...quick, ...options })
  t.teardown(() => app.close())
  return app
}

export interface TestApps {
  readonly root: string
  readonly addresses: readonly string[]
  readonly apps: App[]
}

/** The first founds, the others join it; all are ready. */
export async function openApps(
  t: ExecutionContext,
  count: number,
  options: Partial<AppOptions> = {},
): Promise<TestApps> {
  const root = temporaryDirectory(t)
  const addresses = await freeAddresses(count)
  const apps = await Promise.all(
    addresses.map((address, i) =>
      openApp(t, {
        dir: path.join(root, String(i + 1)),
        address,
        ...(i > 0 && { cluster: [addresses[0]!] }),
        ...options,
        limits: { ...smallReserve, ...options.limits },
      }),
    ),
  )
  await Promise.all(apps.map((app) => app.ready()))
  return { root, addresses, apps }
}

const rolesOf = (app: App): string =>
  app.members
    .map(({ role }) => role)
    .sort()
    .join()

/** Each of them knows these roles, in the order of the alphabet: followers hear of a change later than the leader. */
export const allSee = (apps: readonly App[], roles: string): Promise<void> =>
  until(() => apps.every((app) => rolesOf(app) === roles), roles)

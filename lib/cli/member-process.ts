/**
 * A process that is a member of a cluster while a program runs in it: what `dqlite demo` and `dqlite benchmark` share.
 * Knows that whoever is asked to end hands over first. Does not know the programs.
 */
import path from 'node:path'
import { App } from '../app/app.js'
import { AbortReason } from '../client/deadline.js'
import { DqliteError } from '../errors.js'
import { parseAddress } from '../network/dial.js'
import type { TlsOptions } from '../options.js'
import { badFlag } from './flag-values.js'
import type { MemberFlags } from './member-flags.js'
import { tell } from './output.js'
import { whenAskedToEnd } from './serve.js'

/** Where this member keeps its data, and a program its results. */
export function memberDirectory({ dir, db }: MemberFlags): string {
  if (dir === '') throw badFlag('--dir', dir, 'not empty')
  return path.join(dir, db)
}

export interface Program {
  readonly flags: MemberFlags
  readonly tls?: TlsOptions
  /** For being taken into the cluster; without it there is no limit. */
  readonly readyMs?: number
  /** Called once the member is ready; `ending` is aborted when the process is asked to end. */
  readonly run: (app: App, ending: AbortSignal) => Promise<void>
}

/** Resolves when the program is over, its member has handed over, and the node has stopped. */
export async function runAsMember({ flags, tls, readyMs, run }: Program): Promise<void> {
  for (const address of [flags.db, ...(flags.join ?? [])]) parseAddress(address)
  if (flags.disk === true)
    tell('--disk changes nothing: databases are in memory here; dqlite serve and an App have databaseMemoryBytesMax')
  const ending = new AbortController()
  void whenAskedToEnd({ stdin: false }).then(() => ending.abort(new AbortReason('ABORTED', 'asked to end')))
  const app = await App.open({
    dir: memberDirectory(flags),
    address: flags.db,
    cluster: flags.join ?? [],
    signals: [],
    ...(tls !== undefined && { tls }),
  })
  // What is an option of an App is a flag here.
  app.on('warning', (text) => tell(`warning: ${text.replaceAll('`cluster`', '--join')}`))
  const failed = new Promise<never>((_, reject) => app.on('failure', reject))
  try {
    await Promise.race([
      failed,
      (async () => {
        await app
          .ready({ signal: ending.signal, ...(readyMs !== undefined && { timeoutMs: readyMs }) })
          .catch((cause: unknown) => {
            if (!ending.signal.aborted) throw cause
            throw new DqliteError('ABORTED', 'ended before the cluster had taken this member in')
          })
        await run(app, ending.signal)
      })(),
    ])
  } finally {
    await app.close()
  }
}

export const whenAborted = (signal: AbortSignal): Promise<void> =>
  new Promise((resolve) => {
    if (signal.aborted) resolve()
    else signal.addEventListener('abort', () => resolve(), { once: true })
  })

/**
 * What a run makes of what it meets, with workloads that do on purpose what none should: each anomaly is in the report, and
 * what tells of it is kept.
 */
import test, { type ExecutionContext } from 'ava'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { mock } from 'node:test'
import { Client } from '../../lib/client/client.js'
import { DqliteError } from '../../lib/errors.js'
import { Campaign, type CampaignOptions, type Report } from '../../lib/torture/campaign.js'
import { Chance } from '../../lib/torture/chance.js'
import { FaultyNetwork } from '../../lib/torture/faulty-network.js'
import { nemeses } from '../../lib/torture/nemeses.js'
import { TortureCluster } from '../../lib/torture/torture-cluster.js'
import { workloads, type TortureWorkload } from '../../lib/torture/workloads.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

/** One member, to which nothing is done; each workload has one phase. */
const run = (t: ExecutionContext, ...named: Named[]) => runWith(t, {}, named)

type Named = readonly [string, () => TortureWorkload]

async function runWith(t: ExecutionContext, seams: Partial<CampaignOptions>, named: readonly Named[]) {
  const dir = temporaryDirectory(t)
  const said: string[] = []
  const options = { dir, seed: 1, nodes: 1, length: { seconds: 0.2 * named.length }, phases: named.length, flags: [] }
  const report: Report = await new Campaign(
    {
      ...options,
      workloads: new Map(named),
      nemeses: [],
      networks: ['proxy'],
      say: (line) => void said.push(line),
      ...seams,
    },
    { clocks: undefined, canMount: false, missing: new Map() },
  ).run()
  t.log(said.join('\n'))
  return { report, dir, said }
}

const names = ({ anomalies }: Report): string[] => anomalies.map(({ name }) => name)

test.serial('a database that answers reads and takes no writes is unavailable', async (t) => {
  const { report } = await run(t, [
    'stuck',
    () => {
      const workload = workloads.ids()
      const judge = workload.judge.bind(workload)
      workload.judge = async (worker) => {
        const found = await judge(worker)
        // Whoever holds a transaction open keeps all others from writing.
        await new Promise<void>((resolve) => {
          const holding = worker.client.transaction(async (tx) => {
            await tx.exec("INSERT INTO taken (taker) VALUES ('me')")
            resolve()
            await new Promise(() => undefined)
          })
          holding.catch(() => undefined)
        })
        return found
      }
      return workload
    },
  ])
  t.deepEqual(names(report), ['unavailable'])
})

test.serial('an error that nobody expects is an anomaly, and the history is kept', async (t) => {
  const { report, dir } = await run(t, [
    'broken',
    () => {
      const workload = workloads.ids()
      const step = workload.step.bind(workload)
      workload.step = async (worker) => {
        await step(worker)
        throw new TypeError('a mistake')
      }
      return workload
    },
  ])
  t.true(names(report).includes('defect'))
  t.regex(report.anomalies[0]!.text, /TypeError: a mistake\n.*campaign\.test/)
  t.deepEqual(report.files, [path.join(dir, 'history-broken-1.jsonl')])
  t.regex(readFileSync(report.files[0]!, 'utf8'), /"outcome":"done"/)
  t.true(existsSync(path.join(dir, 'proxy', 'n1', 'data')))
})

test.serial('what held is looked at again after later phases', async (t) => {
  const { report, said } = await run(
    t,
    [
      'early',
      () => {
        const workload = workloads.ids()
        let looks = 0
        workload.judge = () => Promise.resolve(looks++ === 0 ? [] : [{ name: 'lost-id', text: 'it was there' }])
        return workload
      },
    ],
    ['late', workloads.set],
  )
  t.deepEqual(names(report), ['lost-id'])
  t.is(said.filter((line) => line.endsWith('; holds')).length, 2)
  t.regex(said.join('\n'), /early-1 does not hold any more/)
  t.is(report.files.length, 1)
})

test.serial('after ten phases what held gets its last look and goes, and what does not hold stays', async (t) => {
  const looks: number[] = []
  const tables: Record<string, unknown> = {}
  const make = (): TortureWorkload => {
    const workload = workloads.ids()
    const phase = looks.push(0)
    workload.judge = async () => {
      const isLost = ++looks[phase - 1]! === 2 && phase === 2
      if (phase === 11)
        for (const database of ['ids-1', 'ids-2', 'ids-10']) {
          await using client = new Client({ addresses, database })
          tables[database] = (await client.query("SELECT 1 FROM sqlite_schema WHERE name = 'taken'")).length
        }
      return isLost ? [{ name: 'lost-id', text: 'it was there' }] : []
    }
    workload.setUp = async (client) => {
      await workloads.ids().setUp(client)
      addresses = [(await client.leader()).address]
    }
    return workload
  }
  let addresses: string[] = []
  const { report } = await runWith(t, { phases: 11 }, [['ids', make]])
  t.deepEqual(looks, Array<number>(11).fill(2))
  t.deepEqual(tables, { 'ids-1': 0, 'ids-2': 1, 'ids-10': 0 })
  t.deepEqual(names(report), ['lost-id'])
})

test.serial('a member that dies of the end of the run has died', async (t) => {
  const program =
    "import{isMainThread}from'node:worker_threads';isMainThread&&process.stdin.on('end',()=>process.kill(process.pid,'SIGKILL'))"
  process.env['NODE_OPTIONS'] = `--import=data:text/javascript,${program}`
  t.teardown(() => delete process.env['NODE_OPTIONS'])
  const { report } = await run(t, ['ids', workloads.ids])
  t.deepEqual(names(report), ['node-died'])
})

test.serial('a cluster that does not start says why', async (t) => {
  process.env['NODE_OPTIONS'] = "--import=data:text/javascript,console.error('no_addon');process.exit(3)"
  t.teardown(() => delete process.env['NODE_OPTIONS'])
  await t.throwsAsync(run(t, ['ids', workloads.ids]), { message: /^n1 does not start: .* status 3: no_addon$/ })
})

test.serial('a step that never ends is an anomaly, and the end of the run', async (t) => {
  const workload = workloads.ids()
  workload.setUp = () => Promise.resolve()
  workload.step = () => new Promise(() => undefined)
  const { report } = await runWith(t, { patienceMs: 10 }, [
    ['stuck', () => workload],
    ['set', workloads.set],
  ])
  t.deepEqual(report.anomalies[0], { name: 'unavailable', text: 'a step has not ended after 10 ms' })
  t.is(report.phases, 1)
})

const never = () => new Promise<never>(() => undefined)
for (const [what, nemesis] of [
  ['the nemesis reset', never],
  ['the end of "a planted fault"', () => Promise.resolve({ text: 'a planted fault', end: never })],
] as const)
  test.serial(`if ${what} never ends, that is an anomaly, and the end of the run`, async (t) => {
    const real = { ...nemeses }
    t.teardown(() => void Object.assign(nemeses, real))
    Object.assign(nemeses, { reset: nemesis })
    const workload = workloads.ids()
    workload.setUp = workload.step = () => Promise.resolve()
    const { report } = await runWith(t, { patienceMs: 10, nemeses: ['reset'] }, [
      ['idle', () => workload],
      ['set', workloads.set],
    ])
    t.deepEqual(report.anomalies[0], { name: 'unavailable', text: `${what} has not ended after 10 ms` })
    t.is(report.phases, 1)
  })

test.serial('ids that no call has taken are an anomaly', async (t) => {
  const workload = workloads.ids()
  const judge = workload.judge.bind(workload)
  workload.judge = async (worker) => {
    await worker.client.exec(
      'INSERT INTO taken (taker) SELECT a.taker FROM taken AS a, (VALUES (1), (2), (3), (4), (5), (6), (7))',
    )
    return judge(worker)
  }
  const { report } = await run(t, ['repeated', () => workload])
  t.deepEqual(names(report), ['unwritten'])
})

test.serial('so is that of a call which is said to have failed, however many are in doubt', async (t) => {
  const workload = workloads.ids()
  const judge = workload.judge.bind(workload)
  workload.judge = async (worker) => {
    await workload.step(worker)
    workload.calls.at(-1)!.outcome = 'none'
    const client = { exec: () => Promise.reject(new DqliteError('LEADERSHIP_LOST', 'planted')) }
    await workload.step({ ...worker, client: client as never })
    return judge(worker)
  }
  t.deepEqual(names((await run(t, ['denied', () => workload])).report), ['unwritten'])
})

test.serial(
  'a damaged log is an anomaly, though no nemesis restarts its member and others have the entries',
  async (t) => {
    const dir = temporaryDirectory(t)
    const workload = workloads.ids()
    workload.judge = () => {
      const file = path.join(dir, 'proxy', 'n3', 'data', 'open-1')
      const beginning = readFileSync(file).subarray(0, 32)
      writeFileSync(file, beginning.fill('X', 8, 16), { flag: 'r+' }) // the checksums of the first batch
      return Promise.resolve([])
    }
    const flags = ['--snapshot-threshold', '8192', '--snapshot-trailing', '8192']
    const { report } = await runWith(t, { dir, nodes: 3, nemeses: ['reset'], flags }, [['rot', () => workload]])
    t.deepEqual(names(report), ['unavailable', 'node-died'])
    t.regex(report.anomalies[1]!.text, /^n3 does not start: .*open-1/)
  },
)

test.serial('an internal error is an anomaly, though the member goes on and no call fails', async (t) => {
  const program = `
    import { encodeResponse } from '${import.meta.resolve('../../lib/codec/client-protocol.js')}'
    const { server } = encodeResponse
    encodeResponse.server = () => { encodeResponse.server = server; throw new TypeError('a mistake') }`
  process.env['NODE_OPTIONS'] = `--import=data:text/javascript,${encodeURIComponent(program)}`
  t.teardown(() => delete process.env['NODE_OPTIONS'])
  const { report } = await run(t, ['ids', workloads.ids])
  t.deepEqual(names(report), ['internal-error'])
  t.regex(report.anomalies[0]!.text, /^n1: TypeError: a mistake/)
})

for (const code of ['BAD_RESPONSE', 'IO_ERROR', 'MALFORMED', 'CLOSED'] as const)
  test.serial(`no fault explains ${code}`, async (t) => {
    const workload = workloads.ids()
    const step = workload.step.bind(workload)
    workload.step = (worker) => {
      if (worker.name === 'w2') worker.client.exec = () => Promise.reject(new DqliteError(code, 'planted'))
      return step(worker)
    }
    const { report } = await run(t, ['ids', () => workload])
    t.true(names(report).includes('unexpected-error'))
  })

test.serial('a client that the faults have left of no use is noticed, though new ones are served', async (t) => {
  const workload = workloads.ids()
  const step = workload.step.bind(workload)
  workload.step = (worker) => {
    if (worker.name === 'w2') worker.client.exec = () => Promise.reject(new DqliteError('TIMEOUT', 'planted'))
    return step(worker)
  }
  const { report } = await run(t, ['ids', () => workload])
  t.deepEqual(report.anomalies, [{ name: 'unavailable', text: 'planted' }])
})

test.serial('a transfer that is refused is no fault, and six of them without one are an anomaly', async (t) => {
  const real = Object.getOwnPropertyDescriptor(Client.prototype, 'transfer')!
  t.teardown(() => void Object.defineProperty(Client.prototype, 'transfer', real))
  Client.prototype.transfer = () => Promise.reject(new DqliteError('TIMEOUT', 'planted'))
  const options = { nodes: 2, nemeses: ['transfer'], length: { faults: 6 } } as const
  const { report, said } = await runWith(t, options, [['ids', workloads.ids]])
  t.regex(said.join(), /transfer to n\d, refused/)
  t.is(report.faults.size, 0)
  t.deepEqual(names(report), ['no-fault'])
})

test.serial('a history of reads alone proves nothing', async (t) => {
  const workload = workloads.bank()
  const step = workload.step.bind(workload)
  workload.step = (worker) => {
    worker.client.transaction = () => Promise.reject(new DqliteError('BUSY', 'planted'))
    return step(worker)
  }
  const { report } = await run(t, ['bank', () => workload])
  t.deepEqual(report.anomalies, [{ name: 'unavailable', text: 'not one write succeeded' }])
})

test.serial('a phase whose faults let no call through holds, if writes succeed after them', async (t) => {
  const workload = workloads.append()
  const step = workload.step.bind(workload)
  workload.step = (worker) => {
    if (worker.name !== 'last')
      worker.client.transaction = () => Promise.reject(new DqliteError('NO_LEADER', 'planted'))
    return step(worker)
  }
  const { report } = await run(t, ['append', () => workload])
  t.true(report.errors.has('NO_LEADER'))
  t.deepEqual(report.anomalies, [])
})

test.serial('a transfer that is in the ledger and has moved nothing is an anomaly', async (t) => {
  const workload = workloads.bank()
  const setUp = workload.setUp.bind(workload)
  workload.setUp = async (client) => {
    await setUp(client)
    await client.exec('INSERT INTO ledger VALUES (0, 1, 2, 5)')
  }
  const { report } = await run(t, ['bank', () => workload])
  t.deepEqual(names(report), ['wrong-balance', 'wrong-balance'])
})

test.serial('what a transaction has read counts, though it runs again and reads something else', async (t) => {
  const workload = workloads.append()
  const judge = workload.judge.bind(workload)
  workload.judge = (worker) => {
    const transaction = worker.client.transaction.bind(worker.client)
    const dirty = { exec: () => Promise.resolve(), query: () => Promise.resolve([['999999']]) }
    worker.client.transaction = async (callback, options) => {
      await callback(dirty as never)
      return transaction(callback, options)
    }
    return judge(worker)
  }
  const { report } = await run(t, ['append', () => workload])
  t.regex(report.anomalies[0]?.text ?? 'none', /999999/)
})

// ------------------------------------------------------------------------------------------------ without processes

/** In place of a cluster of no members, whose clients succeed; `instead` is what it does otherwise. */
function standIn(t: ExecutionContext, instead: Partial<TortureCluster> = {}, ofClients: Partial<Client> = {}): void {
  const done = () => Promise.resolve()
  const client = {
    exec: done,
    transaction: done,
    close: done,
    [Symbol.asyncDispose]: done,
    query: () => Promise.resolve([['ok']]),
    ...ofClients,
  }
  const cluster = {
    members: [],
    addresses: [],
    deaths: [],
    internalErrors: [],
    client: () => Promise.resolve(client),
    leader: done,
    heal: done,
    stop: done,
    ...instead,
  }
  const start = mock.method(TortureCluster, 'start', () => Promise.resolve(cluster as never))
  t.teardown(() => start.mock.restore())
}

const idle = (): TortureWorkload => ({
  calls: [],
  errors: new Map(),
  setUp: () => Promise.resolve(),
  step: () => Promise.resolve(),
  judge: () => Promise.resolve([]),
})

/** No time is left for a fault. */
const atOnce = { length: { seconds: 0 } } as const

test.serial('the workers stop when a fault never begins', async (t) => {
  let [opened, closed] = [0, 0]
  const client = { close: () => Promise.resolve(void closed++) }
  standIn(t, { client: () => Promise.resolve((opened++, client as never)) })
  const real = { ...nemeses }
  t.teardown(() => void Object.assign(nemeses, real))
  Object.assign(nemeses, { reset: never })
  let isOver = false
  t.teardown(() => void (isOver = true))
  const workload = { ...idle(), step: () => (isOver ? never() : Promise.resolve()) }
  await runWith(t, { patienceMs: 10, nemeses: ['reset'] }, [['idle', () => workload]])
  t.true(opened > 1)
  await until(() => closed === opened)
})

test.serial('a member that does not come back for the look after ten phases ends the run', async (t) => {
  let heals = 0
  const heal = () => (++heals > 10 ? Promise.reject(new DqliteError('NO_CONNECTION', 'planted')) : Promise.resolve())
  standIn(t, { heal })
  const { report } = await runWith(t, { ...atOnce, phases: 11, nemeses: ['reset'] }, [['idle', idle]])
  t.deepEqual(report.anomalies, [{ name: 'unavailable', text: 'planted' }])
  t.is(report.phases, 10)
})

test.serial('so does a cluster that refuses to delete their databases, and its data is kept', async (t) => {
  const stops: unknown[] = []
  standIn(
    t,
    { stop: (options) => Promise.resolve(void stops.push(options)) },
    { transaction: () => Promise.reject(new DqliteError('BUSY', 'planted')) },
  )
  const { report } = await runWith(t, { ...atOnce, phases: 11 }, [['idle', idle]])
  t.deepEqual(report.anomalies, [{ name: 'unavailable', text: 'planted' }])
  t.is(report.phases, 10)
  t.deepEqual(stops, [{ keepsData: true }])
})

test.serial('no phase holds that has an error which nobody has caught, though an earlier one had one', async (t) => {
  standIn(t)
  const judge = (): Promise<[]> => {
    // Only the campaign's listener: the others would end this test.
    const onStray = process.listeners('uncaughtException').at(-1)!
    for (const text of ['first', 'second']) onStray(new Error(text), 'unhandledRejection')
    return Promise.resolve([])
  }
  const { report, said } = await runWith(t, { ...atOnce, phases: 2 }, [['stray', () => ({ ...idle(), judge })]])
  t.is(said.filter((line) => line.endsWith('DOES NOT HOLD: defect')).length, 2)
  t.deepEqual(names(report), ['defect', 'defect'])
})

test.serial('a recovery ends though one of its steps does not', async (t) => {
  t.teardown(() => mock.reset())
  mock.timers.enable({ apis: ['setTimeout'] })
  // The first is the start of the member.
  const revive = mock.method(TortureCluster.prototype, 'revive', (): Promise<boolean> => never())
  revive.mock.mockImplementationOnce(() => Promise.resolve(true))
  const dir = temporaryDirectory(t)
  const chance = new Chance(1)
  const starting = TortureCluster.start({ dir, nodes: 1, network: new FaultyNetwork(dir, chance), chance })
  while (revive.mock.callCount() < 2) await new Promise(setImmediate)
  mock.timers.tick(180_000)
  await t.throwsAsync(starting, { message: 'the recovery has not ended after 180000 ms' })
})

test.serial('so does the end of a cluster, though a process outlives its SIGKILL', async (t) => {
  t.teardown(() => mock.reset())
  mock.method(TortureCluster.prototype, 'revive', () => Promise.resolve(true))
  mock.method(TortureCluster.prototype, 'heal', () => Promise.resolve())
  mock.method(TortureCluster.prototype, 'kill', never)
  const dir = temporaryDirectory(t)
  const chance = new Chance(1)
  const network = new FaultyNetwork(dir, chance)
  t.teardown(() => network.stop())
  const cluster = await TortureCluster.start({ dir, nodes: 1, network, chance })
  mock.timers.enable({ apis: ['setTimeout'] })
  const stopping = cluster.stop({ keepsData: true })
  mock.timers.tick(90_000)
  await t.throwsAsync(stopping, { message: 'the stop of the cluster has not ended after 90000 ms' })
})

test.serial('a cluster that does not stop is an anomaly, and the report is not lost', async (t) => {
  standIn(t, { stop: () => Promise.reject(new DqliteError('TIMEOUT', 'planted')) })
  const { report } = await runWith(t, atOnce, [['idle', idle]])
  t.deepEqual(report.anomalies, [{ name: 'unavailable', text: 'planted' }])
  t.is(report.phases, 1)
})

test.serial('so is a kill of all that does not end', async (t) => {
  const member = {} as never
  standIn(t, { members: [member], leader: () => Promise.resolve(member), kill: never })
  const { report } = await runWith(t, { ...atOnce, patienceMs: 3000, nemeses: ['reset'] }, [['idle', idle]])
  t.deepEqual(report.anomalies, [{ name: 'unavailable', text: 'the kill of all has not ended after 3000 ms' }])
})

/**
 * The order of measurements: every question is asked of every system in turn (A B A B), round after round, so that what
 * the machine does meanwhile happens to all. Knows which system can be asked what. Does not know how answers are shown.
 *
 * Absolute figures drift with the machine and the day: the ratio within a round is what can be compared.
 */
import path from 'node:path'
import { databasesColumns, databasesTitle, measureDatabases } from './workloads/databases.js'
import {
  failoverColumns,
  handoverColumns,
  measureEtcdFailover,
  measureFailover,
  measureHandover,
  measureRqliteFailover,
  type Handover,
} from './workloads/failover.js'
import { fillColumns, fillDqlite, fillEtcd, fillRqlite, fillSqlite } from './workloads/fill.js'
import { followerCases, followersColumns, followersRows, measureReads, readers } from './workloads/followers.js'
import {
  growDatabase,
  growLog,
  growthColumns,
  growthEntries,
  growthSizesMB,
  longLogFlags,
  measureGrowth,
} from './workloads/growth.js'
import { heavyColumns, measureHeavyQuery } from './workloads/heavy-query.js'
import { loadCases, loadColumns, measureLoad, titleOf } from './workloads/load.js'
import { loopCases, loopColumns, loopSettings, loopSizeMB, measureLoop } from './workloads/loop.js'
import { measureOverload, overloadCases, overloadColumns, overloadTitle } from './workloads/overload.js'
import { measurePaging, pagingCases, pagingColumns, pagingRows, pagingSystems } from './workloads/paging.js'
import { settingCases } from './workloads/settings.js'
import {
  scanColumns,
  scanEtcd,
  scanRqlite,
  scanSqlite,
  scanWithGo,
  scanWithOurs,
  setUpEtcdScan,
  setUpRqliteScan,
  setUpScan,
} from './workloads/scan.js'
import { tlsCases, withTls } from './workloads/tls.js'
import type { Column, Figures, Group, Question } from './report/measurement.js'
import { limitOf } from './report/limit.js'
import { Alone } from './systems/alone.js'
import { DqliteCluster, type DqliteSystem } from './systems/dqlite-cluster.js'
import { RunningDqlite } from './systems/dqlite.js'
import { EtcdCluster } from './systems/etcd.js'
import type { OtherCluster, OtherPrograms } from './systems/other-cluster.js'
import { RqliteCluster } from './systems/rqlite.js'
import { setUpTable, type OwnLoad } from './systems/own-load.js'
import type { LoadOptions, RunningSystem } from './systems/system.js'
import { TimeLimit } from './time-limit.js'

/** Asked of the same clusters. */
const loadParts = [
  'insert',
  'select',
  'mixed',
  'transaction',
  'batch',
  'deferred',
  'reading',
  'databases',
  'scan',
  'heavy',
] as const
export const parts = [...loadParts, 'fill', 'failover', 'handover'] as const
/** One database, and one kind of transactions: on a slow machine the rest would take the time of failover and handover. */
export const quickParts = parts.filter((part) => !['batch', 'deferred', 'reading', 'databases'].includes(part))
/** Only when they are asked for by name: they take minutes, and C dqlite takes no part. */
export const furtherParts = ['growth', 'loop', 'settings', 'followers', 'paging', 'tls', 'overload'] as const
export type Part = (typeof parts)[number] | (typeof furtherParts)[number]

const requests: readonly Part[] = ['insert', 'select', 'mixed', 'transaction']
/** What the others take part in. None has several databases in one log, and who is alone has no leader to lose. */
const partsOfOthers: readonly { key: keyof Systems; name: string; asked: readonly Part[] }[] = [
  { key: 'etcd', name: 'etcd', asked: [...requests, 'scan', 'fill', 'failover'] },
  { key: 'rqlite', name: 'rqlite', asked: [...requests, 'scan', 'fill', 'failover'] },
  { key: 'sqlite', name: 'SQLite alone', asked: [...requests, 'scan', 'fill'] },
  { key: 'disk', name: 'bare disk', asked: ['insert'] },
]

export const fastLatencyMs = 20
const heavyQueries = 5
/**
 * Databases run for months: nobody's first seconds count, in which files are new and V8 still compiles. Work for one client
 * is not what work for many is: on a slow machine its first 5 s were a fifth slower than the next.
 */
const firstWork = { many: { clients: 16, seconds: 3 }, one: { clients: 1, seconds: 6 } } as const
/** With `--quick`: what comes later than this is asked once. */
const quickRepeatsMsMax = 50_000
/** `--quick` is over in three minutes, on a slow machine too: what is not done by then is left out, and named. */
const quickSecondsMax = 170
/** What a step of `--quick` takes, its preparations included, where nothing else runs. */
const quickSeconds = { start: 15, load: 4, databases: 5, scan: 7, heavy: 5, fill: 20, handover: 16, failover: 16 }

/** What was found on this machine and asked for. */
export interface Systems {
  readonly dqlite: readonly DqliteSystem[]
  readonly loadgen?: string | undefined
  readonly lightLoad?: string | undefined
  readonly etcd?: OtherPrograms | undefined
  readonly rqlite?: OtherPrograms | undefined
  readonly sqlite: boolean
  readonly disk: boolean
}

export interface SuiteOptions {
  readonly dir: string
  readonly only: readonly Part[]
  readonly isQuick: boolean
  readonly rounds: number
  readonly seconds: number
  readonly progress: (text: string) => void
}

interface Subject {
  readonly name: string
}

interface NamedCluster extends Subject {
  readonly cluster: DqliteCluster
}

interface Timing {
  readonly title: string
  readonly latencyMs: number | undefined
  readonly rounds: number
}

/** Where each system is asked in its own way. */
interface Entrant extends Subject {
  readonly measure: () => Promise<Figures>
}

const entrant = (name: string, measure: Entrant['measure']): Entrant => ({ name, measure })
const measureEntrant = ({ measure }: Entrant) => measure()

/** With our client as the load, on a fresh table. */
async function measureOwn(system: RunningDqlite, load: OwnLoad): Promise<Figures> {
  await system.setUp()
  return measureLoad(system, load, () => system.runOwn(load, ['bench']))
}

export class Suite {
  readonly #systems: Systems
  readonly #options: SuiteOptions
  readonly #groups: Group[] = []
  readonly #beganMs = performance.now()
  readonly #timeLimit = new TimeLimit(quickSecondsMax, () => (performance.now() - this.#beganMs) / 1000)
  #folders = 0

  constructor(systems: Systems, options: SuiteOptions) {
    this.#systems = systems
    this.#options = options
  }

  /** What was asked for, and had no time. */
  get leftOut(): readonly string[] {
    return this.#timeLimit.leftOut
  }

  /** In a line for each of the others: what was asked for, and is not asked of it. */
  get notAsked(): readonly string[] {
    return partsOfOthers.flatMap(({ key, name, asked }) => {
      const unasked = this.#options.only.filter((part) => !asked.includes(part))
      return this.#systems[key] && unasked.length > 0 ? [`${name}, which is not asked for ${unasked.join(', ')}`] : []
    })
  }

  async run(): Promise<readonly Group[]> {
    if (loadParts.some((part) => this.#isWanted(part)) && this.#hasTimeFor('load', 'start')) await this.#underLoad()
    if (this.#isWanted('fill') && this.#hasTimeFor('fill', 'fill')) await this.#fill()
    if (this.#isWanted('failover') || this.#isWanted('handover')) await this.#leaderGoes()
    const ours = this.#systems.dqlite.find(({ program }) => program === undefined)
    if (ours === undefined) return this.#groups
    if (this.#isWanted('loop')) await this.#loop(ours)
    if (this.#isWanted('settings')) await this.#settings()
    if (this.#isWanted('growth')) await this.#growth(ours)
    if (this.#isWanted('followers')) await this.#followers(ours)
    if (this.#isWanted('paging')) await this.#paging()
    if (this.#isWanted('tls')) await this.#tls(ours)
    if (this.#isWanted('overload')) await this.#overload(ours)
    return this.#groups
  }

  #isWanted(part: Part): boolean {
    return this.#options.only.includes(part)
  }

  #hasTimeFor(what: string, kind: keyof typeof quickSeconds): boolean {
    return !this.#options.isQuick || this.#timeLimit.allows(what, quickSeconds[kind])
  }

  #newDir(name: string): string {
    return path.join(this.#options.dir, `${++this.#folders}-${name.replaceAll(' ', '-')}`)
  }

  async #inTurn<S extends Subject>(
    title: string,
    subjects: readonly S[],
    measure: (subject: S) => Promise<Figures>,
    rounds = this.#options.rounds,
  ): Promise<Question> {
    const answers: Record<string, Figures[]> = Object.fromEntries(subjects.map(({ name }) => [name, []]))
    for (let round = 0; round < rounds; round++) {
      if (round > 0 && this.#options.isQuick) {
        if (performance.now() - this.#beganMs > quickRepeatsMsMax) break
        this.#timeLimit.repeats()
      }
      for (const subject of subjects) {
        this.#options.progress(`${title}: ${subject.name}, ${round + 1} of ${rounds}`)
        answers[subject.name]!.push(await measure(subject))
      }
    }
    const limits = Object.entries(answers).flatMap(([name, figures]) => {
      const limit = limitOf(figures)
      return limit === undefined ? [] : [[name, limit] as const]
    })
    return { title, answers, ...(limits.length > 0 && { limits: Object.fromEntries(limits) }) }
  }

  #add(name: string, title: string, columns: readonly Column[], questions: readonly Question[]): void {
    const answered = questions.filter(({ answers }) => Object.keys(answers).length > 0)
    if (answered.length > 0) this.#groups.push({ name, title, columns, questions: answered })
  }

  /** Everything that clusters answer that stay up for it. */
  async #underLoad(): Promise<void> {
    const { dqlite, loadgen, etcd, rqlite, sqlite, disk } = this.#systems
    const ours: RunningDqlite[] = []
    const others: OtherCluster[] = []
    this.#options.progress('starting the clusters')
    try {
      for (const system of dqlite) ours.push(await RunningDqlite.start(system, this.#newDir(system.name), loadgen))
      if (etcd !== undefined) others.push(await EtcdCluster.start(etcd, this.#newDir('etcd')))
      if (rqlite !== undefined) others.push(await RqliteCluster.start(rqlite, this.#newDir('rqlite')))
      const sqliteAlone = sqlite ? [new Alone('SQLite', this.#newDir('sqlite'))] : []
      const bareDisk = disk ? [new Alone('disk', this.#newDir('disk'))] : []
      await this.#loads(ours, others, sqliteAlone, bareDisk)
      if (this.#isWanted('databases')) await this.#databases(ours)
      if (this.#isWanted('scan') && this.#hasTimeFor('scan', 'scan')) await this.#scan(ours, others)
      if (this.#isWanted('heavy')) await this.#heavy(ours)
    } finally {
      await Promise.all([...ours, ...others].map((each) => each.stop()))
    }
  }

  async #loads(ours: RunningDqlite[], others: RunningSystem[], sqlite: Alone[], disk: Alone[]): Promise<void> {
    const { isQuick, seconds } = this.#options
    const warmupSeconds = isQuick ? 0.5 : 1
    const wanted = loadCases.filter(({ kind, clients }) => this.#isWanted(kind) && !(isQuick && clients > 64))
    for (const system of wanted.length > 0 ? [...ours, ...others] : []) await this.#firstWork(system)
    // Where it has not made that load, our client is still new.
    if (wanted.length > 0 && this.#systems.loadgen !== undefined)
      await ours[0]?.runOwn({ kind: 'mixed', warmupSeconds: 0, ...firstWork.many }, ['bench'])
    const questions: Question[] = []
    for (const one of wanted) {
      if (!this.#hasTimeFor(titleOf(one), 'load')) continue
      // Neither has clients; they stand where one client does.
      const alone = one.clients === 1 || one.kind === 'mixed' ? [...sqlite, ...(one.kind === 'insert' ? disk : [])] : []
      const measure = async (system: RunningSystem) => {
        await system.setUp()
        return measureLoad(system, { ...one, warmupSeconds, seconds })
      }
      // The transaction of the others is one request already.
      const subjects = ['batch', 'deferred', 'reading'].includes(one.kind) ? ours : [...ours, ...others, ...alone]
      questions.push(await this.#inTurn(titleOf(one), subjects, measure))
      const isBusiest = (one.kind === 'insert' && one.clients === 64) || (one.kind === 'select' && one.clients === 16)
      if (isBusiest && one.kind === 'insert')
        questions.push(...(await this.#light(ours, { ...one, warmupSeconds, seconds })))
      if (!isBusiest || this.#systems.loadgen === undefined) continue
      if (!this.#hasTimeFor(`${titleOf(one)}, our client`, 'load')) continue
      const withOurClient = (system: RunningDqlite) => measureOwn(system, { ...one, warmupSeconds, seconds })
      questions.push(await this.#inTurn(`${titleOf(one)}, our client`, ours, withOurClient))
    }
    this.#add('load', 'requests', loadColumns, questions)
  }

  /** Not C dqlite: the light client does not ask again after BUSY. */
  async #light(dqlite: readonly RunningDqlite[], options: LoadOptions): Promise<Question[]> {
    const { lightLoad } = this.#systems
    const title = `${titleOf(options)}, light client`
    if (lightLoad === undefined || !this.#hasTimeFor(title, 'load')) return []
    const ours = dqlite.filter(({ cluster }) => cluster.system.program === undefined)
    const measure = async (system: RunningDqlite) => {
      await system.setUp()
      return measureLoad(system, options, () => system.runLight(lightLoad, options))
    }
    return [await this.#inTurn(title, ours, measure)]
  }

  async #databases(ours: readonly RunningDqlite[]): Promise<void> {
    const { isQuick, seconds } = this.#options
    const options = { kind: 'insert', clients: 40, warmupSeconds: isQuick ? 0.5 : 1, seconds } as const
    const questions: Question[] = []
    for (const count of [1, 10]) {
      const title = databasesTitle(count, options.clients)
      if (this.#hasTimeFor(title, 'databases'))
        questions.push(await this.#inTurn(title, ours, (system) => measureDatabases(system, count, options)))
    }
    this.#add('databases', 'several databases', databasesColumns, questions)
  }

  async #scan(ours: readonly RunningDqlite[], others: readonly OtherCluster[]): Promise<void> {
    const { loadgen, sqlite } = this.#systems
    const seconds = Math.max(1, this.#options.seconds / 2)
    const etcd = others.find((other) => other instanceof EtcdCluster)
    const inGo: Entrant[] = []
    const inNode: Entrant[] = []
    for (const system of ours) {
      await setUpScan(system)
      if (loadgen !== undefined) inGo.push(entrant(system.name, () => scanWithGo(system, loadgen, seconds)))
      inNode.push(entrant(system.name, () => scanWithOurs(system, seconds)))
    }
    if (etcd !== undefined) {
      await setUpEtcdScan(etcd)
      inGo.push(entrant(etcd.name, () => scanEtcd(etcd, seconds)))
    }
    const rqlite = others.find((other) => other instanceof RqliteCluster)
    if (rqlite !== undefined) {
      await setUpRqliteScan(rqlite)
      inNode.push(entrant(rqlite.name, () => scanRqlite(rqlite, seconds)))
    }
    if (sqlite) inNode.push(entrant('SQLite alone', () => scanSqlite(this.#newDir('scan sqlite'), seconds)))
    this.#add('scan', 'scan of 100,000 rows of 4 columns', scanColumns, [
      await this.#inTurn('read by Go', inGo, measureEntrant),
      await this.#inTurn('read by Node', inNode, measureEntrant),
    ])
  }

  async #heavy(ours: readonly RunningDqlite[]): Promise<void> {
    const rows = this.#options.isQuick ? 2_000_000 : 8_000_000
    for (const system of ours) await system.setUp()
    const questions: Question[] = []
    for (const queries of [1, heavyQueries]) {
      const title = `${queries} recursive ${queries === 1 ? 'query' : 'queries'}`
      if (!this.#hasTimeFor(title, 'heavy')) continue
      const measure = (system: RunningDqlite) => measureHeavyQuery(system.cluster.addresses, rows, queries)
      questions.push(await this.#inTurn(title, ours, measure, Math.min(this.#options.rounds, 3)))
    }
    this.#add('heavy', 'selects beside heavy queries', heavyColumns, questions)
  }

  async #fill(): Promise<void> {
    const rows = this.#options.isQuick ? 100_000 : 1_000_000
    const { dqlite, etcd, rqlite, sqlite } = this.#systems
    const rounds = this.#options.isQuick ? 1 : Math.min(this.#options.rounds, 3)
    const filling = (name: string, fill: (dir: string) => Promise<Figures>) =>
      entrant(name, () => fill(this.#newDir(`fill ${name}`)))
    const entrants = dqlite.map((system) => filling(system.name, (dir) => fillDqlite(system, dir, rows)))
    if (etcd !== undefined) entrants.push(filling('etcd', (dir) => fillEtcd(etcd, dir, rows)))
    if (rqlite !== undefined) entrants.push(filling('rqlite', (dir) => fillRqlite(rqlite, dir, rows)))
    if (sqlite) entrants.push(filling('SQLite alone', (dir) => fillSqlite(dir, rows)))
    const title = `${rows.toLocaleString('en-US')} rows of 100 B`
    this.#add('fill', 'fill', fillColumns, [await this.#inTurn(title, entrants, measureEntrant, rounds)])
  }

  /** Clusters of their own, each with its table, for as long as `use` takes. */
  async #withClusters(
    systems: readonly DqliteSystem[],
    use: (...running: RunningDqlite[]) => Promise<void>,
  ): Promise<void> {
    const running: RunningDqlite[] = []
    try {
      for (const system of systems)
        running.push(await RunningDqlite.start(system, this.#newDir(system.name), this.#systems.loadgen))
      for (const system of running) await this.#firstWork(system)
      for (const system of running) await system.setUp()
      await use(...running)
    } finally {
      await Promise.all(running.map((each) => each.stop()))
    }
  }

  async #firstWork(system: RunningSystem): Promise<void> {
    this.#options.progress(`first work: ${system.name}`)
    await system.setUp()
    for (const work of this.#options.isQuick ? [firstWork.many] : [firstWork.many, firstWork.one])
      await system.run({ kind: 'insert', warmupSeconds: 0, ...work })
  }

  /** Ours alone: six nodes with 2 GB each are more than most machines hold. */
  async #growth(ours: DqliteSystem): Promise<void> {
    const { isQuick, seconds } = this.#options
    const questions: Question[] = []
    const ask = async (system: RunningDqlite, clients: number, when: string) => {
      const options = { kind: 'insert', clients, warmupSeconds: 1, seconds } as const
      questions.push(await this.#inTurn(`${titleOf(options)}, ${when}`, [system], () => measureGrowth(system, options)))
    }
    await this.#withClusters([ours], async (system) => {
      for (const sizeMB of isQuick ? growthSizesMB.slice(0, 2) : growthSizesMB) {
        await growDatabase(system, sizeMB)
        await ask(system, 64, `from ${sizeMB.toLocaleString('en-US')} MB`)
      }
    })
    await this.#withClusters([{ ...ours, flags: longLogFlags }], async (system) => {
      for (const entries of isQuick ? growthEntries.slice(0, 1) : growthEntries) {
        await growLog(system, entries)
        await ask(system, 1, `from ${entries.toLocaleString('en-US')} entries`)
      }
    })
    this.#add('growth', 'a growing database, a growing log', growthColumns, questions)
  }

  async #loop(ours: DqliteSystem): Promise<void> {
    const questions: Question[] = []
    await this.#withClusters([{ ...ours, ...loopSettings }], async (system) => {
      await growDatabase(system, loopSizeMB)
      for (const one of loopCases)
        questions.push(await this.#inTurn(one.title, [system], ({ cluster }) => measureLoop(cluster, one)))
    })
    this.#add('loop', `the event loops, with ${loopSizeMB} MB`, loopColumns, questions)
  }

  async #settings(): Promise<void> {
    const questions: Question[] = []
    const { seconds } = this.#options
    for (const { systems, loads } of settingCases)
      await this.#withClusters(systems, async (...running) => {
        for (const one of loads) {
          const measure = (system: RunningDqlite) => measureLoad(system, { ...one, warmupSeconds: 0.5, seconds })
          questions.push(await this.#inTurn(titleOf(one), running, measure))
        }
      })
    this.#add('settings', 'other settings', loadColumns, questions)
  }

  async #followers(ours: DqliteSystem): Promise<void> {
    const questions: Question[] = []
    const times = { warmupSeconds: 1, seconds: Math.max(1, this.#options.seconds / 2) }
    await this.#withClusters([ours], async (system) => {
      await setUpTable(system.cluster.way, 'bench', followersRows)
      for (const { title, load } of followerCases)
        questions.push(
          await this.#inTurn(title, readers, ({ oneClient }) => measureReads(system, { ...load, ...times, oneClient })),
        )
    })
    this.#add('followers', 'reads at followers', followersColumns, questions)
  }

  async #paging(): Promise<void> {
    const questions: Question[] = []
    const times = { warmupSeconds: 0.5, seconds: this.#options.seconds }
    await this.#withClusters(pagingSystems, async (...running) => {
      for (const { cluster } of running) await setUpTable(cluster.way, 'bench', pagingRows)
      for (const one of pagingCases)
        questions.push(await this.#inTurn(titleOf(one), running, (each) => measurePaging(each, { ...one, ...times })))
    })
    this.#add('paging', 'pages on disk', pagingColumns, questions)
  }

  async #tls(ours: DqliteSystem): Promise<void> {
    const questions: Question[] = []
    const times = { warmupSeconds: 1, seconds: this.#options.seconds }
    await this.#withClusters([ours, await withTls(this.#newDir('certificates'))], async (...running) => {
      for (const one of tlsCases) {
        // One client, or each would shake hands with every member: for longer than the warm-up.
        const measure = (system: RunningDqlite) => measureOwn(system, { ...one, ...times, oneClient: {} })
        questions.push(await this.#inTurn(titleOf(one), running, measure))
      }
    })
    this.#add('tls', 'mutual TLS, our client', loadColumns, questions)
  }

  async #overload(ours: DqliteSystem): Promise<void> {
    const questions: Question[] = []
    const times = { warmupSeconds: 1, seconds: this.#options.seconds }
    await this.#withClusters([ours], async (system) => {
      for (const one of overloadCases)
        questions.push(
          await this.#inTurn(overloadTitle(one), [system], () => measureOverload(system, { ...one, ...times })),
        )
    })
    this.#add('overload', 'overload', overloadColumns, questions)
  }

  /** With default timing, and with that for a network of 20 ms: clusters of their own, which lose their leaders. */
  async #leaderGoes(): Promise<void> {
    const { isQuick, rounds } = this.#options
    const timings: Timing[] = [
      { title: 'default timing', latencyMs: undefined, rounds: isQuick ? 1 : Math.min(rounds, 5) },
      { title: `network latency ${fastLatencyMs} ms`, latencyMs: fastLatencyMs, rounds: isQuick ? 2 : rounds },
    ]
    const failover: Question[] = []
    const handover: Question[] = []
    for (const timing of timings) {
      // One timing for each, and no cluster that nobody asks.
      const part = timing.latencyMs === undefined ? 'handover' : 'failover'
      if (isQuick && !(this.#isWanted(part) && this.#hasTimeFor(part, part))) continue
      const clusters: NamedCluster[] = []
      try {
        for (const system of this.#systems.dqlite)
          clusters.push({
            name: system.name,
            cluster: await DqliteCluster.start(system, this.#newDir(`failover ${system.name}`), timing.latencyMs),
          })
        if (this.#isWanted('failover') && !(isQuick && part === 'handover'))
          failover.push(await this.#failover(timing, clusters))
        const ways: readonly (readonly [Handover, string])[] = [
          ['SIGTERM', 'leader gets SIGTERM'],
          ['transfer', 'leadership transferred'],
          ...(isQuick ? [] : [['transfer under transactions', 'leadership transferred under transactions'] as const]),
        ]
        const isHandoverWanted = this.#isWanted('handover') && !(isQuick && part === 'failover')
        for (const [how, title] of isHandoverWanted ? ways : [])
          handover.push(
            await this.#inTurn(
              `${title}, ${timing.title}`,
              clusters,
              ({ cluster }) => measureHandover(cluster, how),
              isQuick ? 1 : Math.min(rounds, 3),
            ),
          )
      } finally {
        await Promise.all(clusters.map(({ cluster }) => cluster.stop()))
      }
    }
    this.#add('failover', 'leader killed', failoverColumns, failover)
    this.#add('handover', 'leader leaves', handoverColumns, handover)
  }

  async #failover({ title, latencyMs, rounds }: Timing, clusters: readonly NamedCluster[]): Promise<Question> {
    const { loadgen, etcd, rqlite } = this.#systems
    const entrants = clusters.map(({ name, cluster }) => entrant(name, () => measureFailover(cluster, loadgen)))
    await using others = new AsyncDisposableStack()
    const stop = (cluster: OtherCluster) => cluster.stop()
    if (etcd !== undefined) {
      const cluster = others.adopt(await EtcdCluster.start(etcd, this.#newDir('failover etcd'), latencyMs), stop)
      entrants.push(entrant(cluster.name, () => measureEtcdFailover(cluster)))
    }
    if (rqlite !== undefined) {
      const cluster = others.adopt(await RqliteCluster.start(rqlite, this.#newDir('failover rqlite'), latencyMs), stop)
      entrants.push(entrant(cluster.name, () => measureRqliteFailover(cluster)))
    }
    return await this.#inTurn(title, entrants, measureEntrant, rounds)
  }
}

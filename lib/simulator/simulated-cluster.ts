/**
 * A simulated cluster: machines with a clock and a disk, on them nodes as the product ships them, and clients of ours that
 * keep a history. Runs a plan: a time in which things go wrong, then a calm in which a healthy cluster must make progress.
 * Does not know how a fault is done, nor what clients do.
 */
import { Client, type ClientOptions } from '../client/client.js'
import type { ReadFrom } from '../client/followers.js'
import { DqliteError } from '../errors.js'
import { clientOptions, nodeLimits } from '../options.js'
import { Node } from '../node/node.js'
import { isNoRoom } from '../storage/disk.js'
import { Ambushes } from './ambushes.js'
import { checkBounds } from './bounds.js'
import { Calm, type Served } from './calm.js'
import { callersMax, Crowd, crowdDatabases } from './crowd.js'
import { Faults } from './faults.js'
import { dir, Machine } from './machine.js'
import { Operations, schemaSql } from './operations.js'
import { type Fault, type FaultKind, memberChanges, type Plan } from './plan.js'
import { SentMessages } from './sent-messages.js'
import { SimulatedApp } from './simulated-app.js'
import { Network, type SimSocket } from './simulated-network.js'
import { SimulatedPageFile } from './simulated-page-file.js'
import { SlowDisk } from './slow-disk.js'
import { check, Promised, Violation, Watch } from './watch.js'
import { Process, World } from './world.js'

export interface Result {
  readonly hash: number
  readonly virtualMs: number
  readonly events: number
  readonly operations: number
  readonly faults: Readonly<Partial<Record<FaultKind, number>>>
  readonly counts: Watch['counts'] & Network['counts']
}

export class Cluster implements Served {
  readonly plan: Plan
  readonly world: World
  readonly network: Network
  readonly watch: Watch
  readonly machines: Machine[] = []
  readonly operations: Operations
  readonly #faults = new Faults(this)
  readonly #ambushes = new Ambushes(this.machines, (fault) => {
    this.watch.counts.ambushes++
    if (this.machines.some(({ raft }) => raft?.installingSnapshot !== undefined)) this.watch.counts.faultsInInstalls++
    this.later(0, () => this.#strike(fault))
  })
  readonly #calm = new Calm(this)
  readonly #crowd: Crowd
  readonly #sent: SentMessages
  readonly #byProcess = new Map<Process, Machine>()
  /** Of the dead, too, until the run ends: to close an engine sooner would wake what waits for it. */
  readonly #pageFiles = new Map<Process, SimulatedPageFile>()
  readonly #control: Process
  readonly #clients: { client: Client; process: Process }[] = []
  readonly #seams: { readonly onMachine?: (machine: Machine, cluster: Cluster) => void }
  /** The tables exist. */
  #isFormed = false
  /** Each has another id for a cluster: one that is founded twice must show. */
  #starts = 0
  #isCalm = false

  constructor(plan: Plan, seams: { readonly onMachine?: (machine: Machine, cluster: Cluster) => void } = {}) {
    this.plan = plan
    this.#seams = seams
    this.world = new World(plan.seed)
    this.network = new Network(this.world, plan.network)
    this.watch = new Watch(this.world)
    this.#sent = new SentMessages(this.watch)
    this.operations = new Operations(plan, this.world, this.watch)
    this.#crowd = new Crowd(this.operations, this.watch, plan.isDirect)
    this.#control = this.#process('control')
    this.network.wire = this.#process('wire')
    this.world.afterEvent = (ran) => {
      const machine = this.#byProcess.get(ran)
      if (machine === undefined || machine.process !== ran) return
      if (machine.parts !== undefined)
        checkBounds(machine.name, machine.parts, this.network.socketsOf(ran) + (machine.app?.links ?? 0))
      this.#pageFiles.get(ran)?.look()
      const { elections } = this.watch.counts
      this.watch.look(machine)
      this.#ambushes.afterEvent(machine)
      if (plan.comparesRivals && this.watch.counts.elections > elections) this.#onElected(machine)
    }
    for (let number = 0; number < plan.members; number++) this.#addMachine(number)
  }

  #process(name: string, rate = 1): Process {
    const random = this.world.random.fork()
    return new Process(this.world, name, random, { rate, startMs: 1000 + random.below(1_000_000) })
  }

  #addMachine(number: number): Machine {
    const slow = new SlowDisk(this.world.random.fork(), this.plan.disk)
    slow.freeBytesMax = this.plan.freeBytesMax[number]!
    const machine = new Machine(number, this.network, slow, nodeLimits(this.plan.limits[number]))
    this.machines.push(machine)
    this.watch.add(machine)
    this.#seams.onMachine?.(machine, this)
    return machine
  }

  // ------------------------------------------------------------------------------------------------------ nodes

  start(machine: Machine): void {
    machine.wantsStart = true
    if (machine.life !== 'down' || this.#calm.isKeptDown(machine)) return
    machine.life = 'starting'
    machine.station.isPowered = true
    machine.failure = undefined
    machine.hasDiskTrouble = machine.disk.fault !== undefined
    const process = this.#process(machine.name, this.plan.clockRates[machine.number])
    machine.process = process
    machine.slow.attach(process)
    this.#byProcess.set(process, machine)
    this.world.trace(`${machine.name} starts`)
    this.world.after(process, 0, () => void this.#boot(machine, process))
  }

  async #boot(machine: Machine, process: Process): Promise<void> {
    try {
      const node = await Node.start({
        id: machine.id,
        address: machine.station.address,
        dir,
        bind: false,
        limits: this.plan.limits[machine.number]!,
        readConsistency: this.plan.readConsistency,
        // Or it would cover up damage that it has done itself.
        autoRecovery: machine.isDamaged,
        disk: machine.slow,
        dial: (address, { signal }) => this.network.dial(process, machine.station.address, address, signal),
        onWarning: (text) => this.#onWarning(machine, text),
        onFailure: (error) => this.#onFailure(machine, error),
        ...this.plan.apps?.places[machine.number],
        onEvent: (event) => machine.app?.onEvent(event),
        seams: {
          usesWorkers: false,
          asksAddon: this.plan.isDirect,
          clusterId: ++this.#starts,
          clock: () => process.clockMs,
          // At work for two seconds and idle for two, so that every run has seen both.
          loopIdleMs: () => 2000 * Math.floor(process.clockMs / 4000) + Math.max(0, (process.clockMs % 4000) - 2000),
          segmentBytes: this.plan.segmentBytes,
          createRaft: this.watch.createRaft(machine),
          openPageFile: (engine, framesMin) => {
            const { pageWeight } = this.plan
            const { counts } = this.watch
            const file = new SimulatedPageFile({ engine, framesMin, disk: machine.disk, pageWeight, counts })
            this.#pageFiles.set(process, file)
            return file
          },
          onOpened: ({ engine, directory: { room } }) => {
            machine.engine = engine
            // The addon times them by the real clock, and apps send them to each other with their metrics.
            if (this.plan.apps !== undefined) engine.heaviestStatements = () => []
            // Its databases are empty then, perhaps within the event that has applied an entry.
            const close = engine.close.bind(engine)
            engine.close = () => {
              this.#forgetEngine(machine)
              return close()
            }
            const whenNotFull = room.whenNotFull.bind(room)
            room.whenNotFull = () => {
              this.watch.counts.pageOverflows++
              return whenNotFull()
            }
            const permitReads = engine.permitReads.bind(engine)
            engine.permitReads = (untilMs) => {
              machine.readsPermittedUntilMs = untilMs
              permitReads(untilMs)
            }
          },
          onStarted: (parts) => {
            machine.parts = parts
            const onMessage = parts.driver.onMessage.bind(parts.driver)
            parts.driver.onMessage = (...whose) => this.network.disorder(process, () => onMessage(...whose))
            const reach = parts.driver.following.reach.bind(parts.driver.following)
            parts.driver.following.reach = (...what) => {
              this.watch.counts.readsAtFollowers++
              return reach(...what)
            }
            // Only where bits turn: it sums every message twice more.
            if (this.plan.network.corruption > 0) this.#sent.attach(machine, parts)
          },
        },
      })
      machine.node = node
      machine.life = 'up'
      this.world.trace(`${machine.name} is up`)
      machine.station.listener = { process, accept: (socket) => node.accept(socket) }
      if (this.plan.apps !== undefined) machine.app = new SimulatedApp(this, machine, this.plan.apps)
      if (machine.raft !== undefined) this.watch.compareDatabases(machine)
    } catch (error) {
      this.#onRefused(machine, error)
    }
  }

  /** A node may refuse to start if its disk is damaged, and must say what to do; or its disk fails now, which passes. */
  #onRefused(machine: Machine, error: unknown): void {
    const isOurs = error instanceof DqliteError
    this.world.trace(`${machine.name} does not start: ${isOurs ? error.message : String(error)}`)
    if (isOurs && (error.code === 'DATA_CORRUPT' || error.code === 'DIRECTORY_FOREIGN') && machine.isDamaged) {
      const isHelpful = /\b(metadata[12]|open-\d+|\d{16}-\d{16}|snapshot-\d+-\d+-\d+)/.test(error.message)
      if (!isHelpful) this.world.fail(new Violation(`${machine.name} refuses without naming a file: ${error.message}`))
      this.#end(machine)
      machine.life = 'refused'
      return
    }
    const isOverflow = isOurs && error.message.includes('for the pages of the databases')
    if (isOverflow) this.watch.counts.pageOverflows++
    if (isOurs && error.code === 'DISK_FAILED' && (isOfDiskError(machine, error) || isNoRoom(error) || isOverflow)) {
      this.#end(machine)
      machine.life = 'down'
      this.later(1000, () => {
        if (machine.wantsStart) this.start(machine)
      })
      return
    }
    this.world.fail(error instanceof Error ? error : new Violation(`${machine.name} does not start: ${String(error)}`))
  }

  #onWarning(machine: Machine, text: string): void {
    this.world.trace(`${machine.name} warns: ${text.split('\n')[0]}`)
    if (text.startsWith('the disk is full')) this.watch.counts.disksFull++
    if (text.startsWith('there is room again')) this.watch.counts.disksWithRoomAgain++
    if (text.includes('is slow:')) this.watch.counts.disksSlow++
    if (/^leadership is handed over.*the disk/.test(text)) this.watch.counts.handoversForDisks++
    if (text.startsWith('internal error: ')) this.world.fail(new Violation(`${machine.name} has an ${text}`))
  }

  #onFailure(machine: Machine, error: DqliteError): void {
    this.world.trace(`${machine.name} stops taking part: ${error.message}`)
    machine.failure = error
    machine.app?.onFailure(error)
    if (isNoRoom(error.cause) || isNoRoom(error)) {
      this.world.fail(new Violation(`${machine.name} stops because its disk is full: ${error.message}`))
      return
    }
    if (!isOfDiskError(machine, error) && !(machine.isDamaged && error.code === 'DATA_CORRUPT')) {
      this.world.fail(new Violation(`${machine.name} stops taking part for no reason: ${error.stack}`))
      return
    }
    // What an operator does.
    this.later(500, () => {
      if (machine.failure !== error) return
      this.crash(machine, false)
      this.later(500, () => this.start(machine))
    })
  }

  #forgetEngine(machine: Machine): void {
    this.watch.counts.directRequests += machine.engine?.directRequests ?? 0
    machine.engine = undefined
  }

  #end(machine: Machine): void {
    const { process } = machine
    if (process === undefined) return
    machine.process = undefined
    machine.node = undefined
    machine.app = undefined
    machine.parts = undefined
    machine.raft = undefined
    this.#forgetEngine(machine)
    machine.readsPermittedUntilMs = -Infinity
    machine.station.listener = undefined
    this.#byProcess.delete(process)
    process.kill()
  }

  /** The process ends at once; without power what was not synced may be lost. */
  crash(machine: Machine, losesPower: boolean): void {
    const { process } = machine
    machine.wantsStart = false
    if (process === undefined) return
    this.world.trace(`${machine.name} ${losesPower ? 'loses power' : 'crashes'}`)
    this.#end(machine)
    machine.life = 'down'
    if (losesPower) {
      machine.station.isPowered = false
      machine.disk.crash()
    } else machine.disk.kill()
    this.network.onProcessEnd(process, !losesPower)
  }

  later(ms: number, run: () => void): void {
    this.world.after(this.#control, ms, run)
  }

  get leader(): Machine | undefined {
    let leader: Machine | undefined
    for (const machine of this.machines)
      if (machine.raft?.state === 'leader' && machine.raft.term > (leader?.raft?.term ?? 0)) leader = machine
    return leader
  }

  stop(machine: Machine): void {
    const { process, node } = machine
    if (machine.life !== 'up' || process === undefined || node === undefined) return
    machine.wantsStart = false
    machine.life = 'stopping'
    // As a real one it listens while it hands over: until this step of its close.
    const { driver } = machine.parts!
    const finishAlone = driver.finishAlone.bind(driver)
    driver.finishAlone = (timeoutMs) => {
      machine.station.listener = undefined
      return finishAlone(timeoutMs)
    }
    this.world.trace(`${machine.name} stops`)
    this.world.after(process, 0, () => {
      const closed = machine.app?.leave().then(() => node.close()) ?? node.close()
      closed.then(
        () => {
          if (machine.process !== process) return
          this.#end(machine)
          machine.life = 'down'
          machine.disk.kill()
          this.network.onProcessEnd(process, true)
          if (machine.wantsStart) this.start(machine)
        },
        (error: unknown) => this.world.fail(error),
      )
    })
  }

  // ---------------------------------------------------------------------------------------------------- members

  #adminClient: { client: Client; process: Process } | undefined

  #admin(act: (client: Client) => Promise<unknown>): void {
    this.#adminClient ??= this.#client('admin')
    const { client, process } = this.#adminClient
    this.world.after(process, 0, () => {
      act(client).then(
        () => this.world.trace('admin: done'),
        (error: unknown) => this.world.trace(`admin: ${String(error)}`),
      )
    })
  }

  transfer(): void {
    this.#admin((client) => client.transfer(undefined, { timeoutMs: 3000 }))
  }

  changeMembers(draw: number): void {
    const change = memberChanges[draw % memberChanges.length]!
    if (change === 'newcomer') return this.addNewcomer()
    const machine = this.machines[Math.floor(draw / memberChanges.length) % this.machines.length]!
    const { id } = machine
    const timeoutMs = 5000
    if (change !== 'replaced') return this.#admin((client) => client.assign(id, change, { timeoutMs }))
    this.#admin(async (client) => {
      await client.remove(id, { timeoutMs })
      this.#replace(machine)
    })
  }

  addNewcomer(): void {
    if (this.machines.length >= 7) return
    const fresh = this.#addMachine(this.machines.length)
    this.start(fresh)
    this.#join(fresh)
  }

  #join({ id, station }: Machine): void {
    if (this.plan.apps !== undefined) return // by itself
    this.#admin((client) =>
      client.add({ id, address: station.address, role: 'voter' }, { timeoutMs: 5000, force: true }),
    )
  }

  /** A machine whose member was removed becomes a new one: at the same address, with another id and an empty disk. */
  #replace(machine: Machine): void {
    this.crash(machine, true)
    // By then little that it has sent is under way.
    this.later(5000, () => {
      if (this.#isCalm) return
      if (machine.life !== 'down' && machine.life !== 'refused') return this.#replace(machine)
      for (const path of machine.disk.paths()) machine.disk.poke(path, undefined)
      machine.id += 100n
      machine.isJoining = true
      this.watch.add(machine)
      machine.promised = new Promised()
      machine.isDamaged = machine.isVoteDamaged = false
      machine.life = 'down'
      this.start(machine)
      this.#join(machine)
      this.watch.counts.replacements++
    })
  }

  // ---------------------------------------------------------------------------------------------------- clients

  #client(name: string, readFrom: ReadFrom = 'leader'): { client: Client; process: Process } {
    const process = this.#process(name)
    return { client: this.#clientIn(process, { readFrom }), process }
  }

  #clientIn(process: Process, options: Partial<ClientOptions>): Client {
    const addresses = this.machines.map(({ station }) => station.address)
    return this.#clientOf(addresses, options, (address, signal) =>
      this.network.dial(process, process.name, address, signal),
    )
  }

  #clientOf(
    addresses: readonly string[],
    own: Partial<ClientOptions>,
    dial: (address: string, signal: AbortSignal | undefined) => Promise<SimSocket>,
  ): Client {
    const options: ClientOptions = {
      addresses,
      database: 'test',
      timeoutMs: 4000,
      probeTimeoutMs: 1000,
      membersAgeMsMax: 3000,
      sessionsMax: 2,
      dial: (address, { signal }) => dial(address, signal),
      ...own,
    }
    return new Client(options)
  }

  #crowdClients: { readonly process: Process; readonly clients: readonly Client[] } | undefined

  #strike(fault: Fault): void {
    if (!this.#isCalm) this.#faults.inflict(fault)
  }

  #inflict(fault: Fault): void {
    const strike = (): void => this.#strike(fault)
    const { rush, ambush } = fault
    if (ambush !== undefined) return this.#ambushes.lay({ ...fault, ambush })
    if (rush === undefined) return strike()
    if (this.#crowdClients === undefined) {
      const process = this.#process('crowd')
      const readFrom = this.plan.readsFollowers ? 'follower' : 'leader'
      const clients = crowdDatabases.map((database) =>
        this.#clientIn(process, { database, readFrom, sessionsMax: callersMax }),
      )
      this.#crowdClients = { process, clients }
    }
    const { process, clients } = this.#crowdClients
    // Not always right after an answer.
    const soon = (): void => this.later(this.world.random.next() * 4 * this.plan.network.latencyMaxMs, strike)
    this.world.after(process, 0, () => void this.#crowd.rush(clients, rush, () => this.#isCalm, soon))
  }

  #neighbours: { readonly process: Process; readonly clients: Map<Machine, Client> } | undefined

  /** A client that reaches this machine and no other: whoever leads, it has only the word of this one. */
  #neighbourOf(machine: Machine): { client: Client; process: Process } {
    this.#neighbours ??= { process: this.#process('neighbour'), clients: new Map() }
    const { process, clients } = this.#neighbours
    let client = clients.get(machine)
    if (client === undefined) {
      const here = machine.station.address
      client = this.#clientOf([here], {}, async (address, signal) => {
        if (address !== here) throw Object.assign(new Error(`no way to ${address}`), { code: 'EHOSTUNREACH' })
        return this.network.dial(process, `neighbour of ${machine.name}`, address, signal)
      })
      clients.set(machine, client)
    }
    return { client, process }
  }

  /** A former leader that does not know of this election must not answer from what it knows. */
  #onElected(elected: Machine): void {
    const former = this.machines.find((one) => one !== elected && one.raft?.state === 'leader')
    if (former === undefined || !this.#isFormed || this.#isCalm) return
    const [writer, reader] = [this.#neighbourOf(elected), this.#neighbourOf(former)]
    const isRivalry = (): boolean =>
      !this.#isCalm && former.raft?.state === 'leader' && elected.raft?.state === 'leader'
    const compare = async (): Promise<void> => {
      let hasCompared = false
      while (
        isRivalry() &&
        (await this.operations.append(writer.client, `neighbour of ${elected.name}`, 0)) &&
        isRivalry()
      ) {
        hasCompared = true
        await this.operations.read(reader.client, `neighbour of ${former.name}`, 0)
      }
      if (hasCompared) this.watch.counts.rivalries++
    }
    this.world.after(writer.process, 0, () => void compare().catch((error: unknown) => this.world.fail(error)))
  }

  // --------------------------------------------------------------------------------------------------- the run

  async run(): Promise<Result> {
    const { world, plan } = this
    const uninstall = world.install()
    const onUncaught = (error: unknown): void => world.fail(error)
    process.on('uncaughtException', onUncaught)
    process.on('unhandledRejection', onUncaught)
    try {
      for (const machine of this.machines) this.start(machine)
      await this.#form()
      for (const fault of plan.faults)
        this.later(Math.max(0, fault.at - world.now), () => {
          if (!this.#isCalm) this.#inflict(fault)
        })
      for (let i = 0; i < plan.clients; i++) {
        const name = `c${i + 1}`
        const one = this.#client(name, plan.readsFollowers && i % 2 === 0 ? 'follower' : 'leader')
        this.#clients.push(one)
        const random = world.random.fork()
        world.after(one.process, 0, () => void this.operations.work(one.client, name, random, () => this.#isCalm))
      }
      if (plan.hasWatcher) {
        const { client, process } = this.#client('watcher', plan.readsFollowers ? 'follower' : 'leader')
        world.after(process, 0, () => void this.operations.watch(client))
      }
      await world.run(plan.safetyMs)
      world.trace('calm')
      this.#isCalm = true
      await this.#calm.run(() => this.#faults.undoAll())
      for (const { engine } of this.machines) this.watch.counts.directRequests += engine?.directRequests ?? 0
      return {
        hash: world.hash,
        virtualMs: world.now,
        events: world.events,
        operations: this.operations.history.length,
        faults: this.#faults.counts,
        counts: { ...this.watch.counts, ...this.network.counts },
      }
    } finally {
      uninstall()
      process.off('uncaughtException', onUncaught)
      process.off('unhandledRejection', onUncaught)
      for (const { engine } of this.machines) void engine?.close()
      for (const file of this.#pageFiles.values()) void file.close()
    }
  }

  /** The first node founds the cluster, the others join, the tables are made. */
  async #form(): Promise<void> {
    this.#adminClient = this.#client('admin')
    const { client, process } = this.#adminClient
    this.world.after(process, 0, () => {
      const form = async (): Promise<void> => {
        for (const { id, station } of this.plan.apps === undefined ? this.machines.slice(1) : [])
          for (let done = false; !done;) {
            await client
              .add({ id, address: station.address }, { timeoutMs: 20_000, force: true })
              .catch((error: unknown) => {
                this.world.trace(`form: ${String(error)}`)
                if (!/already in use/.test(String(error))) throw error
              })
            const members = await client.members()
            done = members.some((member) => member.id === id && member.role === 'voter')
            if (!done)
              await client.assign(id, 'voter').catch((error: unknown) => this.world.trace(`form: ${String(error)}`))
          }
        await client.exec(schemaSql, [], { idempotent: true })
        this.#isFormed = true
      }
      const attempt = (): void => {
        form().catch((error: unknown) => {
          this.world.trace(`form: ${String(error)}`)
          setTimeout(attempt, 500)
        })
      }
      attempt()
    })
    const ok = await this.world.run(120_000, () => this.#isFormed)
    check(ok, () => 'liveness: no cluster was formed within two minutes')
  }

  serve(name: string): () => boolean {
    const process = this.#process(name)
    // A round trip may rightly take an election timeout then, and a call several of them.
    const patience = this.network.hasSlowLinks && { timeoutMs: clientOptions.timeoutMs.default }
    const client = this.#clientIn(process, { ...patience })
    const others =
      this.#crowdClients === undefined
        ? []
        : crowdDatabases.map((database) => this.#clientIn(process, { ...patience, database }))
    return this.#insist(process, async () => {
      let all = await this.operations.append(client, name, 0)
      for (let key = 0; key < this.plan.keys; key++) all &&= await this.operations.read(client, name, key)
      return all && this.#crowd.readAll(others)
    })
  }

  serveVeterans(): () => boolean {
    const { operations } = this
    const each = this.#clients.map(({ client, process }) =>
      this.#insist(
        process,
        async () => (await operations.append(client, process.name, 0)) && operations.read(client, process.name, 0),
      ),
    )
    return () => each.every((isServed) => isServed())
  }

  /** Tries until it succeeds. Gives whether it has. */
  #insist(process: Process, attempt: () => Promise<boolean>): () => boolean {
    let isDone = false
    const repeat = async (): Promise<void> => {
      while (!(await attempt())) await new Promise((resolve) => setTimeout(resolve, 200))
      isDone = true
    }
    this.world.after(process, 0, () => void repeat().catch((error: unknown) => this.world.fail(error)))
    return () => isDone
  }
}

/** The code does not tell: a failed assertion ends a node with DISK_FAILED too. */
const isOfDiskError = ({ hasDiskTrouble }: Machine, { message }: DqliteError): boolean =>
  hasDiskTrouble && message.includes('EIO')

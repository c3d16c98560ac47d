/**
 * A network of the kernel's: every member on a machine of its own, which is a network namespace, all clients on another
 * one, and a router between them that forgets packets when it is told to. So TCP does what it does when a cable is cut or
 * a machine is gone: no RST, no FIN, retransmissions that become rare, connections that stay half open. Knows namespaces,
 * links and routes. Cannot delay, lose or change some packets of many: that is faulty-network.ts.
 *
 *   n1 10.0.1.2 ──┐
 *   n2 10.0.2.2 ──┤ router ├── 10.0.0.2 who nothing happens to, 10.0.0.3 c1, 10.0.0.4 c2, 10.0.0.5 c3 (this process)
 *   n3 10.0.3.2 ──┘
 *
 * All of it lies in namespaces that only this process and its children are in (`runInNamespaces`), so it needs no rights,
 * and the kernel takes it away with every process in it when this process ends, however it does.
 */
import { execFile, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { rmSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { promisify } from 'node:util'
import { dial, type Dial } from '../network/dial.js'
import { clientPlaces, type ClientPlace, type FaultOf, type Network, type Site } from './network.js'
import { firstLine } from './surroundings.js'

/** Tells a process that it was started by `runInNamespaces`. */
const insideVariable = 'DQLITE_TORTURE_INSIDE'
const port = 9001
/** Signals closer than this are one: npm hands on what the terminal has said to us as well. */
const sameSignalMs = 1000
const clientAddress = (place: ClientPlace): string => `10.0.0.${clientPlaces.indexOf(place) + 3}`

const unshare = (): string[] => [
  ...['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc'],
  ...(process.getuid?.() === 0 ? [] : ['--map-root-user']),
]

export const isInNamespaces = (): boolean => process.env[insideVariable] !== undefined

/** Why this machine does not let us have such a network; undefined: it does. */
export async function whyNoNamespaces(): Promise<string | undefined> {
  const trial = [
    'nsenter --net=/proc/1/ns/net ip link add one type veth peer name other',
    'ip rule add from 10.0.0.1 to 10.0.0.2 blackhole',
    'echo 1 > /proc/sys/net/ipv4/ip_forward',
  ]
  try {
    await promisify(execFile)('unshare', [...unshare(), 'sh', '-c', trial.join(' && ')])
    return undefined
  } catch (error) {
    const isMissing = (error as NodeJS.ErrnoException).code === 'ENOENT'
    return isMissing ? 'there is no unshare, which util-linux has' : firstLine(error)
  }
}

/**
 * Runs Node.js with these arguments where a `KernelNetwork` can be. Resolves with its exit status. Its standard input
 * closes when it should end, and so when we are gone; with it everything ends that it has started. `detached`: that is all
 * it hears. Ctrl-C, which the terminal says to all processes at once, would meet a program of the network at work. Who
 * asks again waits no longer: it is killed.
 */
export async function runInNamespaces(args: readonly string[], { detached = false } = {}): Promise<number> {
  const command = ['sh', '-c', 'ip link set lo up && exec "$@"', 'sh', process.execPath, ...args]
  const child = spawn('unshare', [...unshare(), ...command], {
    stdio: ['pipe', 'inherit', 'inherit'],
    env: { ...process.env, [insideVariable]: '1' },
    detached,
  })
  let askedMs: number | undefined
  const onSignal = (): void => {
    askedMs ??= performance.now()
    if (performance.now() - askedMs > sameSignalMs) child.kill('SIGKILL')
    else child.stdin.end()
  }
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const) process.on(signal, onSignal)
  const [status] = (await once(child, 'close')) as [number | null]
  return status ?? 1
}

/** Every program here takes some milliseconds, and between two of them nothing else should happen. */
const run = (program: string, args: readonly string[], input = ''): void =>
  void execFileSync(program, args, { input, stdio: ['pipe', 'ignore', 'pipe'] })

export class KernelNetwork implements Network {
  readonly #dir: string
  readonly #faults = new Set<FaultOf>()
  /** Of members and clients, by name. */
  readonly #addresses = new Map<string, string>(clientPlaces.map((place) => [place, clientAddress(place)]))
  /** What the router forgets now. */
  #cuts: ReadonlySet<string> = new Set()
  #subnets = 0
  #cutsCount = 0
  #replacedCount = 0

  /** `dir` holds a file for each namespace. */
  constructor(dir: string) {
    this.#dir = dir
    this.#makeNamespace('router')
    run('nsenter', [this.#net('router'), 'sh', '-c', 'echo 1 > /proc/sys/net/ipv4/ip_forward'])
    run('ip', ['link', 'add', 'clients', 'type', 'veth', 'peer', 'name', 'clients', 'netns', this.#file('router')])
    const own = ['10.0.0.2', ...clientPlaces.map(clientAddress)].map((address) => `addr add ${address}/24 dev clients`)
    run('ip', ['-batch', '-'], [...own, 'link set clients up', 'route add default via 10.0.0.1'].join('\n'))
    // Without the last route the router would say that a machine is gone.
    this.#ip('router', 'addr add 10.0.0.1/24 dev clients', 'link set clients up', 'route add blackhole default')
  }

  async addMember(name: string): Promise<Site> {
    const number = ++this.#subnets
    const address = `10.${number >> 8}.${number & 255}.2`
    this.#addresses.set(name, address)
    this.#makeMachine(name, address)
    this.#updateCuts()
    return { address: `${address}:${port}`, flags: [], launcher: ['nsenter', this.#net(name)] }
  }

  removeMember(name: string): void {
    this.#removeMachine(name)
    this.#addresses.delete(name)
    this.#updateCuts()
  }

  async dialFrom(place: ClientPlace): Promise<Dial> {
    return (address, options) => dial(address, options, clientAddress(place))
  }

  impose(faultOf: FaultOf): () => void {
    this.#faults.add(faultOf)
    this.#updateCuts()
    return () => {
      this.#faults.delete(faultOf)
      this.#updateCuts()
    }
  }

  /** The machine says nothing any more, and hears nothing. */
  unplug(name: string): void {
    this.#ip('router', `link set ${name} down`)
  }

  /** A machine that knows of no connection takes the place, and the address, of one without processes. */
  replace(name: string): void {
    this.#replacedCount++
    this.#removeMachine(name)
    this.#makeMachine(name, this.#addresses.get(name)!)
  }

  get summary(): string {
    return `${this.#cutsCount} ways between two places cut, ${this.#replacedCount} machines replaced`
  }

  async stop(): Promise<void> {
    run('ip', ['link', 'del', 'clients'])
    for (const name of this.#addresses.keys())
      if (!clientPlaces.some((place) => place === name)) this.#removeMachine(name)
    this.#removeNamespace('router')
  }

  /** The router forgets what the faults say, and nothing else. */
  #updateCuts(): void {
    const cuts = new Set<string>()
    for (const [from, source] of this.#addresses)
      for (const [to, target] of this.#addresses)
        if (from !== to && [...this.#faults].some((faultOf) => faultOf(from, to)?.isCut === true))
          cuts.add(`from ${source} to ${target} blackhole`)
    const begun = [...cuts.difference(this.#cuts)]
    const ended = [...this.#cuts.difference(cuts)]
    this.#cutsCount += begun.length
    this.#cuts = cuts
    this.#ip('router', ...begun.map((cut) => `rule add ${cut}`), ...ended.map((cut) => `rule del ${cut}`))
  }

  #makeMachine(name: string, address: string): void {
    this.#makeNamespace(name)
    const gateway = address.replace(/2$/, '1')
    this.#ip(
      'router',
      `link add ${name} type veth peer name eth0 netns "${this.#file(name)}"`,
      `addr add ${gateway}/24 dev ${name}`,
      `link set ${name} up`,
    )
    this.#ip(
      name,
      'link set lo up',
      `addr add ${address}/24 dev eth0`,
      'link set eth0 up',
      `route add default via ${gateway}`,
    )
  }

  #removeMachine(name: string): void {
    // The kernel would take it away with the namespace, but later.
    this.#ip('router', `link del ${name}`)
    this.#removeNamespace(name)
  }

  /** In a namespace. Throws at the first line that fails. */
  #ip(namespace: string, ...lines: readonly string[]): void {
    if (lines.length > 0) run('nsenter', [this.#net(namespace), 'ip', '-batch', '-'], `${lines.join('\n')}\n`)
  }

  #makeNamespace(name: string): void {
    writeFileSync(this.#file(name), '')
    run('unshare', [this.#net(name), 'true'])
  }

  #removeNamespace(name: string): void {
    run('umount', [this.#file(name)])
    rmSync(this.#file(name))
  }

  readonly #file = (name: string): string => path.join(this.#dir, `${name}.net`)
  readonly #net = (name: string): string => `--net=${this.#file(name)}`
}

/**
 * A machine of a simulated cluster: its disk stays, its processes come and go. Knows what the checkers must know of it; does
 * not know what happens to it.
 */
import type { DqliteError } from '../errors.js'
import type { MeasuredParts } from '../node/metrics.js'
import type { Node } from '../node/node.js'
import type { NodeLimits } from '../options.js'
import type { ServerId } from '../raft/types.js'
import type { SimulatedApp } from './simulated-app.js'
import type { Network, Station } from './simulated-network.js'
import type { SlowDisk } from './slow-disk.js'
import { Promised, type Watched } from './watch.js'
import type { Process } from './world.js'

/** The data directory of every node. */
export const dir = '/data'

type Life = 'down' | 'starting' | 'up' | 'stopping' | 'refused'

export class Machine implements Watched {
  /** Another one when a member was removed and its machine becomes a new one. */
  id: ServerId
  readonly name: string
  readonly number: number
  readonly station: Station
  readonly slow: SlowDisk
  readonly limits: NodeLimits
  promised = new Promised()
  readonly dir = dir
  life: Life = 'down'
  process: Process | undefined
  node: Node | undefined
  app: SimulatedApp | undefined
  /** The file `join` of its app is there. */
  isJoining: boolean
  parts: MeasuredParts | undefined
  isDamaged = false
  isVoteDamaged = false
  /** An error was put on its disk in this life, or waits there: it may stop taking part. */
  hasDiskTrouble = false
  /** Ended by its own word. */
  failure: DqliteError | undefined
  raft: Watched['raft']
  engine: Watched['engine']
  readonly making: Watched['making'] = new Map()
  readonly writes: Watched['writes'] = []
  handedOut = 0
  ledTo = 0
  isLeading = false
  digestedAt = -1
  logFrom = 0
  readsPermittedUntilMs = -Infinity
  wantsStart = false

  constructor(number: number, network: Network, slow: SlowDisk, limits: NodeLimits) {
    this.number = number
    this.id = BigInt(number + 1)
    this.name = `n${number + 1}`
    this.station = network.station(addressOf(number))
    this.slow = slow
    this.isJoining = number > 0
    this.limits = limits
  }
  get clockMs(): number {
    return this.process?.clockMs ?? 0
  }
  get disk(): SlowDisk['platters'] {
    return this.slow.platters
  }
}

export const addressOf = (number: number): string => `10.0.0.${number + 1}:9001`

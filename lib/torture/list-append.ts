/**
 * What clients saw, and whether one serial order explains it that respects real time (strict serializability). Transactions
 * append unique values to lists and read whole lists: the lists themselves tell in which order the values came, so the
 * order of transactions can be derived and looked for cycles. Names what it finds by Adya's phenomena. Knows nothing of
 * clusters.
 *
 * Edges between transactions: ww (a value before the next in its list), wr (a value and who read it last), rw (who read a
 * list and who appended the next value), rt (one had ended before the other began).
 */

export interface Append {
  readonly type: 'append'
  readonly key: number
  readonly value: number
}

export interface Read {
  readonly type: 'read'
  readonly key: number
  /** What came back, in order. */
  readonly values: readonly number[]
}

export type Access = Append | Read

/** Who did something, and between which moments of a clock that counts every event. */
export interface Span {
  readonly client: string
  readonly began: number
  ended: number | undefined
  /** `unknown`: it may take effect at any time after it began, also later than its end. */
  outcome: 'done' | 'none' | 'unknown' | 'running'
}

export interface Operation extends Span {
  /** Of its last run, and no read that was not answered. */
  readonly accesses: Access[]
  /** The same of runs that were given up for another one. */
  readonly earlierRuns?: Access[][]
}

/** Something that no correct database lets its clients see. */
export interface Anomaly {
  /** A word: `G1a`, `lost-append`. */
  readonly name: string
  readonly text: string
}

const describe = (operation: Operation): string =>
  `${operation.client} [${operation.began}..${operation.ended ?? '?'}, ${operation.outcome}] ` +
  operation.accesses
    .map((access) =>
      access.type === 'append'
        ? `append ${access.value} to ${access.key}`
        : `read ${access.key}: ${access.values.slice(-5).join(' ')}`,
    )
    .join(', ')

/**
 * The anomalies of the first kind that is there, from the plainest on: what a single read shows, then what reads show
 * together, then cycles. Where reads contradict each other there is no order to look for cycles in.
 *
 *   internal            a transaction does not see its own appends, or sees a list change
 *   unwritten           a value that nobody appended        duplicate   a value twice
 *   G1a                 a value of a transaction that failed
 *   G1b                 a list that ends between two appends of one transaction
 *   incompatible-order  two reads of a list, neither of which begins as the other does
 *   lost-append         acknowledged, or seen in part, and missing from a read that must see it
 *   G0, G1c, G-single, G2                cycles: ww; ww and wr; with one rw; with several
 *   … -realtime                          with rt as well: a serial order exists, but not in real time
 */
export function findAnomalies(operations: readonly Operation[]): Anomaly[] {
  const givenUp = operations.flatMap(earlierRunsOf)
  const internal = [...operations, ...givenUp].flatMap(findInternal)
  if (internal.length > 0) return internal
  // Only their reads: the last run may append the same values.
  const earlierReads = givenUp.flatMap(withReadsApart).filter(({ outcome }) => outcome === 'done')
  const history = new History([...operations.flatMap(withReadsApart), ...earlierReads])
  for (const find of [findInReads, findInLists, findLost, findInOrder]) {
    const found = find(history)
    if (found.length > 0) return found
  }
  return []
}

const earlierRunsOf = ({ client, began, ended, earlierRuns = [] }: Operation): Operation[] =>
  earlierRuns.map((accesses) => ({ client: `an earlier run of ${client}`, began, ended, outcome: 'none', accesses }))

/**
 * A program acts on what it reads before it knows how its transaction ends (opacity). So what one that is not done has seen of
 * others counts as a transaction of its own, which is. It keeps these reads as well, in case it turns out to be committed.
 */
function withReadsApart(operation: Operation): Operation[] {
  if (operation.outcome === 'done') return [operation]
  const own = new Set(operation.accesses.flatMap((one) => (one.type === 'append' ? [one.value] : [])))
  const accesses = operation.accesses.map((one) =>
    one.type === 'read' ? { ...one, values: one.values.filter((value) => !own.has(value)) } : one,
  )
  const reads = accesses.filter(({ type }) => type === 'read')
  if (reads.length === 0) return [operation]
  const { client, began, ended = Infinity } = operation
  return [
    { ...operation, accesses },
    { client: `the reads of ${client}`, began, ended, outcome: 'done', accesses: reads },
  ]
}

class History {
  readonly operations: readonly Operation[]
  readonly done: readonly Operation[]
  readonly writers = new Map<number, Operation>()
  /** By key: the longest value that anybody saw. Every other read must be a beginning of it. */
  readonly lists = new Map<number, readonly number[]>()
  /** Every value that is in a list. */
  readonly seen = new Set<number>()

  constructor(operations: readonly Operation[]) {
    this.operations = operations
    this.done = operations.filter(({ outcome }) => outcome === 'done')
    for (const operation of operations)
      for (const access of operation.accesses) if (access.type === 'append') this.writers.set(access.value, operation)
    // What a transaction read behind its own appends holds them; they are in the list if it was committed, and it was.
    for (const { accesses } of this.done)
      for (const access of accesses) {
        if (access.type !== 'read' || access.values.length <= (this.lists.get(access.key)?.length ?? -1)) continue
        this.lists.set(access.key, access.values)
      }
    for (const list of this.lists.values()) for (const value of list) this.seen.add(value)
  }
}

// ------------------------------------------------------------------------------------------------ single reads

const appendsOf = ({ accesses }: Operation, key: number): number[] =>
  accesses.flatMap((one) => (one.type === 'append' && one.key === key ? [one.value] : []))

function findInReads({ done, writers, lists }: History): Anomaly[] {
  const found: Anomaly[] = []
  const places = new Map<number, number>()
  for (const [key, values] of lists) {
    for (const [at, value] of values.entries()) {
      const writer = writers.get(value)
      if (writer === undefined || !appendsOf(writer, key).includes(value))
        found.push({ name: 'unwritten', text: `list ${key} holds ${value}, which nobody appended to it` })
      else if (writer.outcome === 'none')
        found.push({
          name: 'G1a',
          text: `list ${key} holds ${value} of a transaction that failed: ${describe(writer)}`,
        })
      // No edge leads from a transaction to itself, so no cycle tells of it.
      else if (appendsOf(writer, key).indexOf(values[at - 1]!) > appendsOf(writer, key).indexOf(value))
        found.push({ name: 'internal', text: `list ${key} has appends in another order: ${describe(writer)}` })
      if (places.has(value)) found.push({ name: 'duplicate', text: `${value} is in a list twice, in list ${key}` })
      places.set(value, key)
    }
  }
  for (const operation of done) {
    for (const access of operation.accesses) {
      if (access.type !== 'read') continue
      const last = access.values.at(-1)
      const writer = last === undefined ? undefined : writers.get(last)
      if (writer === undefined || writer === operation) continue
      const appended = appendsOf(writer, access.key)
      if (appended.length > 0 && appended.at(-1) !== last)
        found.push({ name: 'G1b', text: `half a transaction was seen: ${describe(operation)}; ${describe(writer)}` })
    }
  }
  return found
}

/** A transaction sees what it has appended, behind what was there when it looked first. */
function findInternal(operation: Operation): Anomaly[] {
  const expected = new Map<number, { known: readonly number[] | undefined; own: number[] }>()
  for (const access of operation.accesses) {
    const state = expected.getOrInsert(access.key, { known: undefined, own: [] })
    if (access.type === 'append') {
      if (state.known?.includes(access.value) === true)
        return [{ name: 'internal', text: `a transaction saw a value before it appended it: ${describe(operation)}` }]
      state.own.push(access.value)
      continue
    }
    const { known, own } = state
    const tail = own.length === 0 ? [] : access.values.slice(-own.length)
    const head = access.values.slice(0, access.values.length - own.length)
    const isSame = (a: readonly number[], b: readonly number[]) =>
      a.length === b.length && a.every((v, i) => v === b[i])
    if (
      !isSame(tail, own) ||
      own.some((value) => head.includes(value)) ||
      (known !== undefined && !isSame(head, known))
    )
      return [
        { name: 'internal', text: `a transaction was seen with a list that it did not leave: ${describe(operation)}` },
      ]
    expected.set(access.key, { known: access.values, own: [] })
  }
  return []
}

// ------------------------------------------------------------------------------------------------ reads together

function findInLists({ done, lists, writers }: History): Anomaly[] {
  for (const operation of done) {
    for (const access of operation.accesses) {
      if (access.type !== 'read') continue
      const list = lists.get(access.key) ?? []
      for (const [at, value] of access.values.entries())
        if (list[at] !== value) {
          const writer = writers.get(value)
          const text =
            `list ${access.key} was seen with ${value} and with ${String(list[at])} in place ${at}: ` +
            `${describe(operation)}; ${writer === undefined ? 'nobody appended it' : describe(writer)}`
          return [{ name: 'incompatible-order', text }]
        }
    }
  }
  return []
}

/**
 * Whoever began after a transaction had ended sees all of it, or after somebody had seen some of it; and so does whoever
 * sees some of it himself. A cycle would tell of it too, in less plain words.
 */
function findLost({ operations, done, seen }: History): Anomaly[] {
  const found: Anomaly[] = []
  for (const operation of operations) {
    const appends = operation.accesses.filter((access) => access.type === 'append')
    const unseen = appends.filter(({ value }) => !seen.has(value))
    // What is unknown and left no trace has not happened, as far as anybody can tell.
    if (unseen.length === 0 || (operation.outcome !== 'done' && unseen.length === appends.length)) continue
    const values = new Set(appends.map(({ value }) => value))
    const witnesses = done.filter(
      (other) =>
        other !== operation &&
        other.accesses.some((one) => one.type === 'read' && one.values.some((value) => values.has(value))),
    )
    const since = Math.min(
      ...[operation, ...witnesses].map(({ outcome, ended }) => (outcome === 'done' ? ended! : Infinity)),
    )
    for (const { key, value } of unseen) {
      const without = done.find(
        (other) =>
          (other.began > since || witnesses.includes(other)) &&
          other.accesses.some((one) => one.type === 'read' && one.key === key),
      )
      if (without !== undefined)
        found.push({
          name: 'lost-append',
          text: `the append of ${value} to ${key} is lost: ${describe(operation)}; ${describe(without)}`,
        })
    }
  }
  return found
}

// ------------------------------------------------------------------------------------------------ cycles

type Kind = 'ww' | 'wr' | 'rw' | 'rt'

interface Edge {
  readonly to: number
  readonly kind: Kind
}

/** From the strongest on. An edge of a kind that a class does not have is not looked at. */
const cycleClasses: readonly { readonly name: string; readonly kinds: readonly Kind[]; readonly oneOf?: Kind }[] = [
  { name: 'G0', kinds: ['ww'] },
  { name: 'G1c', kinds: ['ww', 'wr'] },
  { name: 'G-single', kinds: ['ww', 'wr'], oneOf: 'rw' },
  { name: 'G2', kinds: ['ww', 'wr', 'rw'] },
  { name: 'G0-realtime', kinds: ['ww', 'rt'] },
  { name: 'G1c-realtime', kinds: ['ww', 'wr', 'rt'] },
  { name: 'G-single-realtime', kinds: ['ww', 'wr', 'rt'], oneOf: 'rw' },
  { name: 'G2-realtime', kinds: ['ww', 'wr', 'rw', 'rt'] },
]

/**
 * `done` operations are nodes, and so are `unknown` ones whose values were seen. A node of time stands for "everything
 * that had ended before", so that real time takes one edge in and one out of each operation.
 */
function findInOrder({ operations, lists, writers, seen }: History): Anomaly[] {
  const nodes = operations.filter(
    ({ outcome, accesses }) =>
      outcome === 'done' ||
      (outcome !== 'none' && accesses.some((access) => access.type === 'append' && seen.has(access.value))),
  )
  const number = new Map(nodes.map((operation, i) => [operation, i]))
  const edges: Edge[][] = nodes.map(() => [])
  const add = (kind: Kind, from: Operation | undefined, to: Operation | undefined): void => {
    if (from === undefined || to === undefined || from === to) return
    const [a, b] = [number.get(from), number.get(to)]
    if (a !== undefined && b !== undefined) edges[a]!.push({ to: b, kind })
  }
  for (const list of lists.values())
    for (let at = 1; at < list.length; at++) add('ww', writers.get(list[at - 1]!), writers.get(list[at]!))
  // What was committed and never seen lies behind all that was, in an order that nobody knows.
  const behind = new Map<number, Operation[]>()
  for (const operation of nodes)
    for (const access of operation.accesses) {
      if (access.type !== 'append' || seen.has(access.value)) continue
      behind.getOrInsert(access.key, []).push(operation)
      const last = lists.get(access.key)?.at(-1)
      if (last !== undefined) add('ww', writers.get(last), operation)
    }
  for (const operation of nodes) {
    for (const access of operation.accesses) {
      if (access.type === 'append') continue
      const list = lists.get(access.key) ?? []
      if (access.values.length > 0) add('wr', writers.get(access.values.at(-1)!), operation)
      if (access.values.length < list.length) add('rw', operation, writers.get(list[access.values.length]!))
      else for (const writer of behind.get(access.key) ?? []) add('rw', operation, writer)
    }
  }
  addTime(nodes, edges)
  if (findCycle(edges, () => true) === undefined) return []
  for (const { name, kinds, oneOf } of cycleClasses) {
    const mayTake = ({ kind }: Edge): boolean => kinds.includes(kind)
    const cycle = oneOf === undefined ? findCycle(edges, mayTake) : findCycleThrough(edges, mayTake, oneOf)
    if (cycle === undefined) continue
    const shown = cycle.filter((node) => node < nodes.length).map((node) => describe(nodes[node]!))
    return [{ name, text: `no serial order explains what clients saw (${name}):\n  ${shown.join('\n  ')}` }]
  }
  throw new Error('there is a cycle, and no class of cycles has it')
}

/** Nodes of time, by ascending moment: an ended operation leads to its moment, a moment to all that began after it. */
function addTime(nodes: readonly Operation[], edges: Edge[][]): void {
  const ends = nodes
    .map(({ ended, outcome }, node) => ({ at: outcome === 'done' ? ended! : Infinity, node }))
    .filter(({ at }) => at !== Infinity)
    .sort((a, b) => a.at - b.at)
  const base = edges.length
  for (const [i, { node }] of ends.entries()) {
    edges.push(i + 1 < ends.length ? [{ to: base + i + 1, kind: 'rt' }] : [])
    edges[node]!.push({ to: base + i, kind: 'rt' })
  }
  for (const [node, { began }] of nodes.entries()) {
    let [low, high] = [0, ends.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (ends[middle]!.at < began) low = middle + 1
      else high = middle
    }
    if (low > 0) edges[base + low - 1]!.push({ to: node, kind: 'rt' })
  }
}

/** The nodes of one cycle of edges that may be taken, in order. */
function findCycle(edges: readonly (readonly Edge[])[], mayTake: (edge: Edge) => boolean): number[] | undefined {
  const state = new Uint8Array(edges.length)
  const next = new Uint32Array(edges.length)
  for (let root = 0; root < edges.length; root++) {
    if (state[root] !== 0) continue
    const path = [root]
    state[root] = 1
    while (path.length > 0) {
      const node = path.at(-1)!
      const edge = edges[node]![next[node]!++]
      if (edge === undefined) {
        state[node] = 2
        path.pop()
      } else if (mayTake(edge)) {
        if (state[edge.to] === 1) return path.slice(path.indexOf(edge.to))
        if (state[edge.to] !== 0) continue
        state[edge.to] = 1
        path.push(edge.to)
      }
    }
  }
  return undefined
}

/** A shortest cycle of one edge of the kind `through` and otherwise of edges that may be taken. */
function findCycleThrough(
  edges: readonly (readonly Edge[])[],
  mayTake: (edge: Edge) => boolean,
  through: Kind,
): number[] | undefined {
  for (const [from, out] of edges.entries())
    for (const edge of out) {
      if (edge.kind !== through) continue
      const previous = new Map([[edge.to, -1]])
      const queue = [edge.to]
      for (const node of queue)
        for (const step of edges[node]!)
          if (mayTake(step) && !previous.has(step.to)) {
            previous.set(step.to, node)
            queue.push(step.to)
          }
      if (!previous.has(from)) continue
      const path: number[] = []
      for (let node = from; node !== -1; node = previous.get(node)!) path.unshift(node)
      return path
    }
  return undefined
}

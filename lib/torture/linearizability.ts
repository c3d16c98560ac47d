/**
 * Whether a history of one object is linearizable: every call seems to take effect at one moment between its beginning
 * and its end. The search of Wing and Gong with Lowe's memory of configurations that led nowhere ("Testing for
 * linearizability", 2017). Knows nothing of what the object is: that is the model's business.
 */
import type { Anomaly, Span } from './list-append.js'

export interface Model<Call extends Span, State> {
  readonly initial: State
  /** The state after the call has taken effect, or undefined if what it returned is impossible in this state. */
  readonly step: (state: State, call: Call) => State | undefined
  /** Equal for equal states. */
  readonly keyOf: (state: State) => string
  readonly describe: (call: Call) => string
}

/** Configurations that are remembered; a history that needs more is not decided. */
const configurationsMax = 500_000

/** One moment of a history: a call began, or it ended. Linked, so that a call is taken out and put back in one step. */
interface Moment {
  readonly number: number
  /** Of a beginning: its end. Undefined for an end. */
  readonly end: Moment | undefined
  before: Moment | undefined
  after: Moment | undefined
}

/**
 * Calls that failed are left out, those of unknown outcome may take effect at any time after they began, or never. Their
 * `step` must be possible in every state.
 */
function checkLinearizable<Call extends Span, State>(
  calls: readonly Call[],
  model: Model<Call, State>,
): Anomaly | undefined {
  const relevant = calls.filter(({ outcome }) => outcome !== 'none')
  const head = link(relevant)
  /** Those that must be placed; an unknown one may also never have happened. */
  let missing = relevant.filter(({ outcome }) => outcome === 'done').length
  let placed = 0n
  let state = model.initial
  let moment = head.after
  const undo: { readonly moment: Moment; readonly state: State }[] = []
  const tried = new Set<string>()
  let furthest: { readonly placed: readonly Moment[]; readonly stuckAt: Moment | undefined } = {
    placed: [],
    stuckAt: undefined,
  }
  while (missing > 0) {
    if (moment?.end !== undefined) {
      const call = relevant[moment.number]!
      const next = model.step(state, call)
      const after = placed | (1n << BigInt(moment.number))
      if (next !== undefined && isNew(tried, `${after.toString(36)} ${model.keyOf(next)}`)) {
        undo.push({ moment, state })
        placed = after
        state = next
        if (call.outcome === 'done') missing--
        takeOut(moment)
        moment = head.after
      } else moment = moment.after
      if (tried.size > configurationsMax)
        return { name: 'undecided', text: `more than ${configurationsMax} configurations of ${relevant.length} calls` }
      continue
    }
    // An end came before the call could be placed: something that was placed earlier must be elsewhere.
    if (undo.length >= furthest.placed.length) furthest = { placed: undo.map((each) => each.moment), stuckAt: moment }
    const last = undo.pop()
    if (last === undefined) {
      const stuck = furthest.stuckAt === undefined ? '' : model.describe(relevant[furthest.stuckAt.number]!)
      const shown = furthest.placed.slice(-8).map((each) => `\n  ${model.describe(relevant[each.number]!)}`)
      return {
        name: 'nonlinearizable',
        text: `no order explains ${stuck}, at best after${shown.join('') || ' nothing'}`,
      }
    }
    if (relevant[last.moment.number]!.outcome === 'done') missing++
    placed &= ~(1n << BigInt(last.moment.number))
    state = last.state
    putBack(last.moment)
    moment = last.moment.after
  }
  return undefined
}

function isNew(tried: Set<string>, key: string): boolean {
  if (tried.has(key)) return false
  tried.add(key)
  return true
}

/** All moments in order behind a head that stands for the time before. Ends that are not known come last. */
function link(calls: readonly Span[]): Moment {
  const moments: { readonly at: number; readonly moment: Moment }[] = []
  for (const [number, call] of calls.entries()) {
    const end: Moment = { number, end: undefined, before: undefined, after: undefined }
    moments.push({ at: call.began, moment: { number, end, before: undefined, after: undefined } })
    moments.push({ at: call.outcome === 'done' ? call.ended! : Infinity, moment: end })
  }
  moments.sort((a, b) => (a.at === b.at ? 0 : a.at - b.at))
  const head: Moment = { number: -1, end: undefined, before: undefined, after: undefined }
  let last = head
  for (const { moment } of moments) {
    last.after = moment
    moment.before = last
    last = moment
  }
  return head
}

function takeOut(moment: Moment): void {
  for (const each of [moment, moment.end!]) {
    each.before!.after = each.after
    if (each.after !== undefined) each.after.before = each.before
  }
}

function putBack(moment: Moment): void {
  for (const each of [moment.end!, moment]) {
    each.before!.after = each
    if (each.after !== undefined) each.after.before = each
  }
}

// ------------------------------------------------------------------------------------------------ the register

export interface RegisterCall extends Span {
  readonly key: number
  readonly action: 'read' | 'write' | 'cas'
  /** Of a cas: what it expected. */
  readonly expected?: number
  /** What was written, or what a read returned. */
  value?: number | null | undefined
  /** Of a cas: whether it wrote. */
  swapped?: boolean
}

const register: Model<RegisterCall, number | null> = {
  initial: null,
  step(state, call) {
    const isKnown = call.outcome === 'done'
    switch (call.action) {
      case 'read':
        return isKnown && call.value !== state ? undefined : state
      case 'write':
        return call.value!
      case 'cas':
        if (isKnown && call.swapped !== (state === call.expected)) return undefined
        return state === call.expected ? call.value! : state
    }
  },
  keyOf: String,
  describe(call) {
    const { client, began, ended, outcome, action, key, value, expected, swapped } = call
    const what =
      action === 'read'
        ? `read ${String(value)}`
        : action === 'write'
          ? `write ${String(value)}`
          : `change ${String(expected)} to ${String(value)}: ${swapped === undefined ? '?' : swapped ? 'yes' : 'no'}`
    return `${client} [${began}..${ended ?? '?'}, ${outcome}] register ${key}: ${what}`
  },
}

/** Registers do not know of each other: a history is linearizable if that of each key is (Herlihy and Wing's locality). */
export function checkRegisters(calls: readonly RegisterCall[]): Anomaly[] {
  // A read of which nothing came back says nothing.
  const telling = calls.filter(({ action, outcome }) => action !== 'read' || outcome === 'done')
  const byKey = Map.groupBy(telling, ({ key }) => key)
  const found: Anomaly[] = []
  for (const of of byKey.values()) {
    const anomaly = checkLinearizable(of, register)
    if (anomaly !== undefined) found.push(anomaly)
  }
  return found
}

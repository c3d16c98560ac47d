/**
 * What must be true of histories that need no search: money is neither made nor lost, a set holds what was added to
 * it, no id is given twice. Knows nothing of clusters.
 */
import type { Anomaly, Span } from './list-append.js'

// ------------------------------------------------------------------------------------------------ bank

export interface Transfer extends Span {
  readonly action: 'transfer'
  readonly number: number
  readonly from: number
  readonly to: number
  readonly amount: number
}

export interface Balances extends Span {
  readonly action: 'balances'
  balances: readonly number[]
}

export type BankCall = Transfer | Balances

export interface Bank {
  readonly accounts: number
  readonly total: number
}

/** `ledger`: the numbers of the transfers that the database holds in the end. Transfers write them beside the balances. */
export function checkBank(
  calls: readonly BankCall[],
  { accounts, total }: Bank,
  ledger: ReadonlySet<number>,
): Anomaly[] {
  const found: Anomaly[] = []
  for (const call of calls) {
    if (call.action === 'transfer') {
      const { outcome, number } = call
      if (outcome === 'done' && !ledger.has(number))
        found.push({
          name: 'lost-transfer',
          text: `transfer ${number} of ${call.client} was acknowledged and is not there`,
        })
      if (outcome === 'none' && ledger.has(number))
        found.push({ name: 'aborted-transfer', text: `transfer ${number} of ${call.client} failed and is there` })
      continue
    }
    if (call.outcome !== 'done') continue
    const { balances, client } = call
    const sum = balances.reduce((a, b) => a + b, 0)
    if (balances.length !== accounts)
      found.push({ name: 'wrong-accounts', text: `${client} saw ${balances.length} accounts instead of ${accounts}` })
    else if (sum !== total)
      found.push({
        name: 'wrong-total',
        text: `${client} saw balances ${balances.join(' ')}, ${sum} instead of ${total}`,
      })
    if (balances.some((balance) => balance < 0))
      found.push({ name: 'negative-balance', text: `${client} saw balances ${balances.join(' ')}` })
  }
  return found
}

// ------------------------------------------------------------------------------------------------ set

export interface Add extends Span {
  readonly action: 'add'
  readonly element: number
}

export interface Elements extends Span {
  readonly action: 'elements'
  elements: readonly number[]
}

export type SetCall = Add | Elements

/** An element is there from the end of its addition on, or from the end of the first read that saw it. */
export function checkSet(calls: readonly SetCall[]): Anomaly[] {
  const found: Anomaly[] = []
  const adds = new Map<number, Add>()
  for (const call of calls) if (call.action === 'add') adds.set(call.element, call)
  const reads = calls
    .filter((call): call is Elements => call.action === 'elements' && call.outcome === 'done')
    .sort((a, b) => a.began - b.began)
  /** When each element was certainly there. */
  const thereSince = new Map<number, number>()
  for (const add of adds.values()) if (add.outcome === 'done') thereSince.set(add.element, add.ended!)
  /** By element: the first read that should have seen it, and did not. */
  const misses = new Map<number, string>()
  for (const { elements, began, ended, client } of reads) {
    const seen = new Set(elements)
    if (seen.size < elements.length) found.push({ name: 'duplicate', text: `${client} saw an element twice` })
    // Whatever had ended before this read began also began before it: it has been looked at.
    for (const [element, since] of thereSince)
      if (since < began && !seen.has(element) && !misses.has(element))
        misses.set(element, `${element} was there at ${since}, and ${client} did not see it at ${began}`)
    for (const element of seen) {
      const add = adds.get(element)
      if (add === undefined || add.began > ended!)
        found.push({ name: 'unwritten', text: `${client} saw ${element}, which nobody had added` })
      else if (add.outcome === 'none')
        found.push({ name: 'G1a', text: `${client} saw ${element}, whose addition by ${add.client} failed` })
      thereSince.set(element, Math.min(thereSince.get(element) ?? Infinity, ended!))
    }
  }
  const last = new Set(reads.at(-1)?.elements)
  for (const [element, text] of misses) found.push({ name: last.has(element) ? 'stale-read' : 'lost-element', text })
  return found
}

// ------------------------------------------------------------------------------------------------ unique ids

export interface NewId extends Span {
  id?: number
}

/** AUTOINCREMENT: no id twice, and one that was asked for later is larger. */
export function checkUniqueIds(calls: readonly NewId[]): Anomaly[] {
  const found: Anomaly[] = []
  const done = calls.filter(({ outcome }) => outcome === 'done').sort((a, b) => a.ended! - b.ended!)
  const owners = new Map<number, NewId>()
  for (const call of done) {
    const other = owners.get(call.id!)
    if (other !== undefined)
      found.push({ name: 'id-twice', text: `${other.client} and ${call.client} both got ${call.id!}` })
    owners.set(call.id!, call)
  }
  // The largest id among the calls that had ended before each began.
  const byBeginning = done.toSorted((a, b) => a.began - b.began)
  let [next, largest] = [0, -Infinity]
  for (const call of byBeginning) {
    while (next < done.length && done[next]!.ended! < call.began) largest = Math.max(largest, done[next++]!.id!)
    if (call.id! < largest)
      found.push({ name: 'id-from-the-past', text: `${call.client} got ${call.id!} after ${largest} had been given` })
  }
  return found
}

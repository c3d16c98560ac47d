/**
 * What an application adds to SQL: checks the definitions of its functions and aggregates, and makes of them what the engine
 * calls. Knows what a definition may say and what a function may give; does not know when it is called, nor SQL.
 */
import path from 'node:path'
import { types } from 'node:util'
import { aboutUnfit, dateText, isBytes, isDate, isTransferred } from '../codec/tuple.js'
import type { SqlFunction } from '../engine/addon-engine.js'
import type { Extension } from '../engine/engine.js'
import { DqliteError, messageOf } from '../errors.js'
import { refuseUnknown, shown } from '../options.js'

/**
 * What a function gets: null, a number (or bigint), a string, a Buffer; and the group of an aggregate. Its author knows which.
 */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- `unknown` would refuse `(text: string) => …`
type Value = any

interface FunctionFlags {
  /** It gives the same for the same values: SQLite may call it less often, and allows it in indexes. Default false. */
  readonly deterministic?: boolean
  /** Only what clients write may call it, not views, triggers, indexes or CHECK. Default false. */
  readonly directOnly?: boolean
  /** It takes any number of values. Default: as many as its parameters. */
  readonly varargs?: boolean
  /** What an INTEGER becomes. `number` (default) fails beyond 2^53. */
  readonly integers?: 'number' | 'bigint'
}

/** As a client's parameters: a whole number becomes INTEGER, a Date a text, `undefined` NULL. */
export interface ScalarFunction extends FunctionFlags {
  readonly call: (...values: Value[]) => unknown
}

export interface AggregateFunction extends FunctionFlags {
  /** What a group begins with; for an object, a function that makes a new one for each. Default null. */
  readonly start?: unknown
  /** Gives what the group is with this row; `undefined`: the same object, changed. */
  readonly step: (group: Value, ...values: Value[]) => unknown
  /** Gives what the group is without this row. With it the aggregate is a window function, too. */
  readonly inverse?: (group: Value, ...values: Value[]) => unknown
  /** Default: the group itself. */
  readonly result?: (group: Value) => unknown
}

/** By name, which SQL reads without regard to case. A function alone is a scalar function without flags. */
export type SqlFunctions = Readonly<Record<string, ScalarFunction['call'] | ScalarFunction | AggregateFunction>>

const flagNames = { deterministic: true, directOnly: true, varargs: true, integers: true } as const
const scalarNames = { call: true, ...flagNames } as const
const aggregateNames = { start: true, step: true, inverse: true, result: true, ...flagNames } as const

/** SQLite's limits. */
const nameBytesMax = 255
const argumentsMax = 100

const bad = (text: string): DqliteError => new DqliteError('BAD_OPTION', `option functions: ${text}`)

/** Also what `import * as functions` gives. A Map would have no entries, an instance not its methods. */
function isPlain(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false
  const prototype: unknown = Object.getPrototypeOf(value)
  return prototype === null || Object.getPrototypeOf(prototype) === null
}

/** Throws BAD_OPTION that names the function. */
export function functionsFromOptions(functions: SqlFunctions | undefined): SqlFunction[] {
  if (functions === undefined) return []
  if (!isPlain(functions)) throw bad('it must be an object, { name: function }')
  const seen = new Set<string>()
  return Object.entries(functions).map(([name, definition]) => {
    if (name === '' || name.includes('\0') || Buffer.byteLength(name) > nameBytesMax)
      throw bad(`${JSON.stringify(name)} is no name of a function; it has 1 to ${nameBytesMax} bytes`)
    if (seen.has(name.toLowerCase())) throw bad(`${name} is there twice; SQL does not see the difference in case`)
    seen.add(name.toLowerCase())
    return definitionOf(name, typeof definition === 'function' ? { call: definition } : definition)
  })
}

function definitionOf(name: string, definition: ScalarFunction | AggregateFunction): SqlFunction {
  const isAggregate = typeof definition === 'object' && definition !== null && 'step' in definition
  refuseUnknown(`function ${name}`, definition, isAggregate ? aggregateNames : scalarNames)
  const { deterministic = false, directOnly = false, varargs = false, integers = 'number' } = definition
  for (const [flag, value] of Object.entries({ deterministic, directOnly, varargs }))
    if (typeof value !== 'boolean') throw bad(`${flag} of ${name} is ${shown(value)}; it must be true or false`)
  if (integers !== 'number' && integers !== 'bigint')
    throw bad(`integers of ${name} is ${String(integers)}; it must be number or bigint`)
  const flags = Number(deterministic) | (Number(directOnly) << 1) | (Number(integers === 'bigint') << 2)
  const parts = isAggregate ? aggregate(name, definition) : scalar(name, definition)
  const count = varargs ? -1 : parts.length
  if (count > argumentsMax) throw bad(`${name} takes ${count} values; at most ${argumentsMax} are possible`)
  return { name, arguments: count, flags, ...parts.functions }
}

interface Parts {
  /** Values that it takes. */
  readonly length: number
  readonly functions: Pick<SqlFunction, 'call' | 'inverse' | 'result'>
}

function callable<F>(name: string, part: string, value: F): F {
  if (typeof value !== 'function') throw bad(`${part} of ${name} must be a function`)
  return value
}

function scalar(name: string, definition: ScalarFunction): Parts {
  const call = callable(name, 'call', definition.call)
  return { length: call.length, functions: { call: telling((...values: unknown[]) => valueOf(call(...values))) } }
}

/** Whatever it throws becomes an error with a text, here, where its time is limited. */
function telling<Result>(call: (...values: Value[]) => Result): (...values: unknown[]) => Result {
  return (...values) => {
    try {
      return call(...values)
    } catch (error) {
      // Not `instanceof`, which a proxy can make throw.
      throw new Error(Error.isError(error) ? messageOf(error) : `it threw ${messageOf(error)}`)
    }
  }
}

/** What SQLite's group of rows has in JavaScript. */
interface Group {
  state: unknown
}

function aggregate(name: string, definition: AggregateFunction): Parts {
  const { start = null, inverse, result = (group: unknown): unknown => group } = definition
  const step = callable(name, 'step', definition.step)
  callable(name, 'result', result)
  if (typeof start === 'object' && start !== null)
    throw bad(
      `start of ${name} is an object, which all groups of all queries would share; give a function that makes one: () => []`,
    )
  const begin = (): Group => {
    const state = typeof start === 'function' ? (start as () => unknown)() : start
    refusePromise(state)
    return { state }
  }
  const changing = (change: AggregateFunction['step']): ((...values: unknown[]) => Group) =>
    telling((group: Group = begin(), ...values: unknown[]) => {
      const next = change(group.state, ...values)
      refusePromise(next)
      if (next !== undefined) group.state = next
      return group
    })
  return {
    length: Math.max(0, step.length - 1),
    functions: {
      call: changing(step),
      ...(inverse !== undefined && { inverse: changing(callable(name, 'inverse', inverse)) }),
      result: telling((group: Group = begin()) => valueOf(result(group.state))),
    },
  }
}

/** What the engine has no type for becomes one, or an error. */
function valueOf(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (isBytes(value)) {
    if (isTransferred(value)) throw new Error('it gave a buffer whose bytes were transferred')
    return value
  }
  refusePromise(value)
  if (!isDate(value)) throw new Error(`it gave an object ${aboutUnfit(value)}`)
  const text = dateText(value)
  if (text === undefined) throw new Error('it gave a Date without a time, or beyond the year 9999')
  return text
}

function refusePromise(value: unknown): void {
  if (!types.isPromise(value)) return
  value.catch(() => undefined) // nobody will wait for it
  throw new Error('it gave a promise; SQL needs the answer at once')
}

/** Throws BAD_OPTION that names the entry. Whether a file can be loaded the engine finds out. */
export function extensionsFromOptions(extensions: readonly (string | Extension)[] | undefined): Extension[] {
  if (extensions === undefined) return []
  const mustBe = 'option extensions must be a list of paths, or of { path, entryPoint }'
  if (!Array.isArray(extensions)) throw new DqliteError('BAD_OPTION', mustBe)
  return (extensions as readonly (string | Extension)[]).map((each) => {
    const extension = typeof each === 'string' ? { path: each } : each
    refuseUnknown('an extension', extension, { path: true, entryPoint: true })
    for (const text of [extension.path, extension.entryPoint ?? 'default'])
      if (typeof text !== 'string' || text === '' || text.includes('\0')) throw new DqliteError('BAD_OPTION', mustBe)
    // A name without a directory would be looked for where the system keeps its libraries.
    return { ...extension, path: path.resolve(extension.path) }
  })
}

/**
 * What a run of the benchmark found, as data: questions, each asked of several systems in several rounds, each answer a
 * handful of figures. Table, chart and JSON are made from it. Knows no system and no workload.
 */

/** How a figure is shown. */
export type Unit = 'count' | 'µs' | 'ms' | 'seconds' | 'MB' | 'KiB' | 'cpus'

export interface Column {
  readonly key: string
  readonly title: string
  readonly unit: Unit
}

/** The figures of one system in one round, by the key of their column. */
export type Figures = Readonly<Record<string, number>>

export interface Question {
  /** `insert, 16 clients`: what a row of the table is called, and how results of several runs are matched. */
  readonly title: string
  /** One entry per round, by the name of the system. */
  readonly answers: Readonly<Record<string, readonly Figures[]>>
  /** What kept a system from answering more, by its name; absent where nobody looked. */
  readonly limits?: Readonly<Record<string, string>>
}

/** Questions with the same columns: one table. */
export interface Group {
  readonly name: string
  readonly title: string
  /** The first is the one that systems are compared by. */
  readonly columns: readonly Column[]
  readonly questions: readonly Question[]
  /** Of a later run: in what its machine and conditions differed from those of the report. */
  readonly differences?: Report['conditions']
}

export interface Report {
  readonly version: string
  readonly beganAt: string
  readonly tookSeconds: number
  readonly machine: Readonly<Record<string, string | number>>
  readonly conditions: Readonly<Record<string, string | number>>
  readonly systems: Readonly<Record<string, string>>
  readonly missing: readonly string[]
  readonly groups: readonly Group[]
}

const inParts = 'in parts, one after the other: a quotient between systems of different parts is not of the same round'

/**
 * The later answers replace those to the same question; what only one of the two knows stays. So do machine and conditions:
 * they are those of every table that was not measured again.
 */
export function mergeReports(earlier: Report, later: Report): Report {
  const facts = { ...earlier.machine, ...earlier.conditions }
  const differences = Object.fromEntries(
    Object.entries({ ...later.machine, ...later.conditions }).filter(([name, value]) => facts[name] !== value),
  )
  const laterGroups = later.groups.map((group) => ({ ...group, differences }))
  const groups = earlier.groups.map((group) => {
    const again = laterGroups.find(({ name }) => name === group.name)
    if (again === undefined) return group
    const replaced = group.questions.map((question) => {
      const other = again.questions.find(({ title }) => title === question.title)
      if (other === undefined) return question
      // Whose answers are replaced loses what limited the old ones.
      const kept = Object.entries(question.limits ?? {}).filter(([system]) => !(system in other.answers))
      const limits = { ...Object.fromEntries(kept), ...other.limits }
      return { ...question, answers: { ...question.answers, ...other.answers }, limits }
    })
    const fresh = again.questions.filter(({ title }) => !group.questions.some((known) => known.title === title))
    return { ...again, questions: [...replaced, ...fresh] }
  })
  const added = laterGroups.filter(({ name }) => !earlier.groups.some((group) => group.name === name))
  // Settings of ours have names of their own. A run of nothing else says nothing new of the systems, nor of who is missing.
  const hasSystems = later.groups.some(({ questions }) =>
    questions.some(({ answers }) => Object.keys(answers).some((name) => name in later.systems)),
  )
  // Who was not asked for is not called missing, and is still without figures.
  const titles = later.groups.flatMap(({ questions }) => questions.map(({ title }) => title))
  const measured = hasSystems ? [...Object.keys(later.systems), ...titles] : []
  const isMeasured = (line: string): boolean => measured.some((name) => name.endsWith(line.split(':')[0]!))
  return {
    ...later,
    machine: earlier.machine,
    conditions: { ...earlier.conditions, measured: inParts },
    tookSeconds: earlier.tookSeconds + later.tookSeconds,
    systems: { ...earlier.systems, ...(hasSystems && later.systems) },
    missing: earlier.missing.filter((line) => !isMeasured(line) || later.missing.includes(line)),
    groups: [...groups, ...added],
  }
}

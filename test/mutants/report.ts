/**
 * The table of docs/mutants.md: a row for each planted fault, with what its tool said when it was last run. Knows the form of the
 * page; what stands around the table is written by people.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { pathOf, type PlantedFault } from './planted.js'

const heading = '| Fault | In | Tool | What the tool says |\n| --- | --- | --- | --- |\n'
const wordsCharactersMax = 150
export const notNoticed = '**not noticed**'

/** Of the others, what the page says stays. */
export function writeReport(page: string, faults: readonly PlantedFault[], planted: PlantedFault, said: string): void {
  const text = readFileSync(page, 'utf8')
  const table = /^\| Fault .*\n(\|.*\n)*/m.exec(text)
  if (table === null) throw new Error(`${page} has no table of faults`)
  const before = new Map(
    table[0].split('\n').map((row) => {
      const [name = '', , tool = '', words = notNoticed] = row.slice(2, -2).split(' | ')
      return [`${name}, ${tool}`, words]
    }),
  )
  const withoutStack = said.replace(/\s+at \S+ \(file:.*/s, '')
  before.set(`${planted.name}, ${planted.tool}`, withoutStack.replaceAll('|', '/').slice(0, wordsCharactersMax).trim())
  const rows = faults.map((fault) => {
    const { name, tool } = fault
    return `| ${name} | \`${pathOf(fault)}\` | ${tool} | ${before.get(`${name}, ${tool}`) ?? notNoticed} |\n`
  })
  writeFileSync(
    page,
    text.replace(table[0], () => heading + rows.join('')),
  )
}

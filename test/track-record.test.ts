/** docs/track-record.md names tests as evidence: each of them exists, so that the page cannot promise what nobody checks. */
import test from 'ava'
import { existsSync, readFileSync } from 'node:fs'
import path from 'node:path'
import { pastFailures } from '../lib/simulator/past-failures.js'
import { plantedFaults } from './mutants/planted.js'

const root = path.resolve(import.meta.dirname, '..', '..')
const text = readFileSync(path.join(root, 'docs/track-record.md'), 'utf8')

/** `- \`file\`: title` */
const evidence = [...text.matchAll(/^- `([^`]+)`: (.+)$/gm)].map(([, file, title]) => ({ file: file!, title: title! }))

/** A title as a source writes it: whole, between its quotes; a native test by its name; of a scenario, words of it. */
function isIn(source: string, file: string, title: string): boolean {
  if (file.endsWith('.cc'))
    return ['TEST', 'TEST_ON_BOTH_STORES'].some((macro) => source.includes(`\n${macro}(${title})`))
  if (file.endsWith('.txt')) return source.includes(title)
  return ["'", '"', '`'].some((quote) => {
    const written = quote === "'" ? title.replaceAll("'", "\\'") : title
    return source.includes(`${quote}${written}${quote}`)
  })
}

test('every test that the record names exists', (t) => {
  t.true(evidence.length > 80)
  const missing = evidence.filter(({ file, title }) => {
    const source = path.join(root, file)
    return !existsSync(source) || !isIn(readFileSync(source, 'utf8'), file, title)
  })
  t.deepEqual(missing, [])
})

test('every heading of the record has a test or says that there is none yet', (t) => {
  const sections = text.split(/^### /m).slice(1)
  t.true(sections.length >= 46)
  for (const section of sections) t.regex(section, /^- `|\*\*Not yet\*\*/m, section.split('\n')[0])
})

test('the seeds of the simulator that found something are those that are always run', (t) => {
  const named = [...text.matchAll(/^\| sim(?: `--damage`)?, seed (\d+) \|/gm)].map(([, seed]) => Number(seed))
  const run = pastFailures.map(({ run }) => run.seed)
  t.deepEqual(named.sort(), run.sort())
})

test('every defect of the table leads to a heading', (t) => {
  const numbers = [...text.matchAll(/^\| .* \| (\d+) \|$/gm)].map(([, number]) => number!)
  t.true(numbers.length >= 15)
  for (const number of numbers) t.true(text.includes(`\n### ${number}. `), number)
})

test('docs/mutants.md lists the planted faults, each as noticed', (t) => {
  const rows = readFileSync(path.join(root, 'docs/mutants.md'), 'utf8').match(/^\| (?!Fault|---).*$/gm) ?? []
  t.deepEqual(
    rows.map((row) => row.split(' | ')).map(([name, , tool]) => `${name!.slice(2)}, ${tool!}`),
    plantedFaults.map(({ name, tool }) => `${name}, ${tool}`),
  )
  for (const row of rows) t.false(row.includes('**not noticed**'), row)
})

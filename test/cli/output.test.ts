/** Tables: they look as those of cli-table3, whatever is in them, and however much. */
import test from 'ava'
import Table from 'cli-table3'
import * as fc from 'fast-check'
import stringWidth from 'string-width'
import { plainJson, tableOf, tableWithin } from '../../lib/cli/output.js'

const cell = fc.string({
  unit: fc.constantFrom('a', ' ', '\n', 'é', 'e\u0301', '漢', '😀'),
  maxLength: 40,
  size: 'max',
})
const row = fc.tuple(cell, cell, cell)
const rows = fc.array(row, { minLength: 1, maxLength: 3 })

test('a table is drawn as by cli-table3', async (t) => {
  await fc.assert(
    fc.property(row, rows, (head, body) => {
      const theirs = new Table({ head, style: { head: [], border: [], compact: true } })
      theirs.push(...body)
      return tableOf(head, body) === theirs.toString()
    }),
    { numRuns: 30 },
  )
  t.is(tableOf([], [['a'], [1]]), '┌───┐\n│ a │\n│ 1 │\n└───┘')
})

test('all lines are equally wide and within the limit, and what is cut says so', async (t) => {
  const holds = fc.property(fc.integer({ min: 16, max: 80 }), row, rows, (columns, head, body) => {
    const { text, isCut } = tableWithin(columns, head, body)
    const [width, ...others] = new Set(text.split('\n').map((line) => stringWidth(line)))
    return others.length === 0 && width! <= columns && isCut === text.includes('…')
  })
  await t.notThrowsAsync(fc.assert(holds))
})

test('a value of many lines is shown', (t) => {
  t.is(tableWithin(80, ['text'], [['a line of a document\n'.repeat(200_000)]]).text.split('\n').length, 200_005)
})

test('JSON has nothing that steers a terminal, and says the same', (t) => {
  const name = '\u001b\u007f\u009b2J'
  t.is(plainJson(name), String.raw`"\u001b\u007f\u009b2J"`)
  t.is(JSON.parse(plainJson(name)), name)
})

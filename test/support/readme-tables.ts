/**
 * The tables of options and errors, written from the code they describe. Run as a program it puts them into their pages,
 * between `<!-- table NAME -->` and `<!-- end -->`; test/readme.test.ts says when that was forgotten.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { errorKinds, type ErrorKind } from '../../lib/errors.js'
import { appOptions, clientOptions, nodeOptions, tlsOptions } from '../../lib/options.js'

export const projectRoot = path.resolve(import.meta.dirname, '..', '..', '..')
/** The pages with tables. */
export const tablePages = ['options.md', 'errors.md'].map((name) => path.join(projectRoot, 'docs', name))

const KiB = 1024
/** 67108864 bytes are 64 MiB to a reader. */
export function amount(value: number, unit: string): string {
  if (unit === 'bytes' && value > 0)
    for (const [size, name] of [
      [KiB ** 3, 'GiB'],
      [KiB ** 2, 'MiB'],
      [KiB, 'KiB'],
    ] as const)
      if (value % size === 0) return `${value / size} ${name}`
  return `${value} ${unit}`
}

function markdown(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]) => `| ${cells.join(' | ')} |`
  return [line(head), line(head.map(() => '---')), ...rows.map(line)].join('\n')
}

const repeating: Readonly<Record<ErrorKind['retry'], string>> = {
  safe: 'yes',
  unknown: 'only if repeating is harmless',
  no: 'no',
}

const limitsTable = (limits: typeof nodeOptions | typeof clientOptions | typeof appOptions) =>
  markdown(
    ['Limit', 'Default', 'From', 'To', 'What it sets, and what happens at it'],
    Object.entries(limits).map(([name, { default: value, min, max, unit, text }]) => [
      `\`${name}\``,
      ...[value, min, max].map((n) => amount(n, unit)),
      text,
    ]),
  )

export const tables: Readonly<Record<string, string>> = {
  app: limitsTable(appOptions),
  options: limitsTable(nodeOptions),
  client: limitsTable(clientOptions),
  tls: markdown(
    ['Option', 'What it is'],
    Object.entries(tlsOptions).map(([name, text]) => [`\`${name}\``, text]),
  ),
  errors: markdown(
    ['`code`', 'Number on the wire', 'What it means', 'May the request be repeated?'],
    Object.entries(errorKinds as Record<string, ErrorKind>).map(([code, { wire, meaning, retry }]) => [
      `\`${code}\``,
      wire === undefined ? '' : String(wire),
      meaning,
      repeating[retry],
    ]),
  ),
}

/** The text with every marked table as it should be. */
export function withTables(page: string): string {
  return page.replace(
    /(<!-- table (\w+) -->\n)[^]*?(<!-- end -->)/g,
    (whole, begin: string, name: string, end: string) => {
      const table = tables[name]
      return table === undefined ? whole : `${begin}\n${table}\n\n${end}`
    },
  )
}

if (import.meta.main) for (const page of tablePages) writeFileSync(page, withTables(readFileSync(page, 'utf8')))

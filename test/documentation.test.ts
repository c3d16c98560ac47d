/**
 * The documentation tells the truth: its examples run or are checked (`document-program` says which how), its links lead
 * somewhere, and its API reference is that of the code.
 */
import test from 'ava'
import { spawnSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import path from 'node:path'
import { apiFolder, writeApiReference } from './support/api-reference.js'
import { blocksOf, runsAsItSays, shellErrors, typeErrors } from './support/document-program.js'
import { projectRoot } from './support/readme-tables.js'
import { temporaryDirectory } from './support/temporary.js'

const markdownIn = (folder: string): string[] =>
  readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.md') && !name.includes('node_modules'))
    .sort()
const read = (page: string): string => readFileSync(path.join(projectRoot, page), 'utf8')

/** By their paths within the project. */
const pages = new Map(
  [
    ...readdirSync(projectRoot).filter((name) => name.endsWith('.md')),
    ...['docs', 'examples']
      .filter((folder) => existsSync(path.join(projectRoot, folder)))
      .flatMap((folder) => markdownIn(path.join(projectRoot, folder)).map((name) => `${folder}/${name}`)),
  ].map((page) => [page, read(page)]),
)

for (const [page, text] of pages)
  for (const language of ['js', 'bash'] as const) {
    const blocks = blocksOf(text, language)
    if (blocks.length === 0) continue
    // The only program that a page needs beside ours.
    const isMissing = /^openssl /m.test(blocks.join()) && spawnSync('openssl', ['version']).error !== undefined
    const run = isMissing ? test.serial.skip : test.serial
    const why = isMissing ? ', but there is no openssl' : ''
    run(`${page}: its ${language} runs and prints what its comments say${why}`, (t) => runsAsItSays(t, text, language))
  }

test.serial('TypeScript that a page only shows has the types that it needs', (t) => {
  const blocks = new Map<string, string>()
  for (const [page, text] of pages)
    if (!page.startsWith('docs/api/'))
      blocksOf(text, 'ts').forEach((block, i) => blocks.set(`${page.replaceAll('/', ' ')} ${i + 1}`, block))
  t.true(blocks.size > 0)
  t.deepEqual(typeErrors(blocks), [])
})

test.serial('commands that a page only shows exist, with all their flags', async (t) => {
  const errors: string[] = []
  for (const [page, text] of pages)
    for (const block of [...blocksOf(text, 'sh'), ...blocksOf(text, 'bash')])
      errors.push(...(await shellErrors(block)).map((error) => `${page}: ${error}`))
  t.deepEqual(errors, [])
})

test('links lead to files, and to headings in them', (t) => {
  const broken: string[] = []
  for (const [page, text] of pages)
    for (const [, target, anchor] of text.matchAll(/\]\((?!https?:)([^)#\s]*)(?:#([^)\s]*))?\)/g)) {
      const file = target === '' ? page : path.posix.join(path.posix.dirname(page), target!)
      const isThere =
        existsSync(path.join(projectRoot, file)) && (anchor === undefined || anchorsOf(pages.get(file)).has(anchor))
      if (!isThere) broken.push(`${page}: ${target}${anchor === undefined ? '' : `#${anchor}`}`)
    }
  t.deepEqual(broken, [])
})

test('every page of docs/ is in its index', (t) => {
  const index = pages.get('docs/README.md')!
  const missing = readdirSync(path.join(projectRoot, 'docs')).filter(
    (name) => name.endsWith('.md') && name !== 'README.md' && !index.includes(`](${name})`),
  )
  t.deepEqual(missing, [], 'add a line for it to docs/README.md')
})

test('the API reference is that of the docstrings', async (t) => {
  const folder = temporaryDirectory(t)
  await writeApiReference(folder)
  const fresh = markdownIn(folder)
  t.deepEqual(markdownIn(apiFolder), fresh)
  const stale = fresh.filter(
    (name) => readFileSync(path.join(folder, name), 'utf8') !== readFileSync(path.join(apiFolder, name), 'utf8'),
  )
  t.deepEqual(stale, [], 'run: npm run docs')
})

/** As GitHub makes them of headings, and those that a page sets itself. */
function anchorsOf(text = ''): ReadonlySet<string> {
  const anchors = new Set([...text.matchAll(/<a id="([^"]+)">/g)].map(([, id]) => id!))
  const seen = new Map<string, number>()
  for (const [, heading] of text.replaceAll(/^```[^]*?^```$/gm, '').matchAll(/^#+ (.+)$/gm)) {
    const slug = heading!
      .toLowerCase()
      .replaceAll(/\[([^\]]*)\]\([^)]*\)/g, '$1')
      .replaceAll(/[^\p{L}\p{N}\s_-]/gu, '')
      .trim()
      .replaceAll(/\s/g, '-')
    const count = seen.get(slug) ?? 0
    seen.set(slug, count + 1)
    anchors.add(count === 0 ? slug : `${slug}-${count}`)
  }
  return anchors
}

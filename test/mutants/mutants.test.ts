/** `npm run mutants` itself: what it takes for noticed. */
import test from 'ava'
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import path from 'node:path'
import { pathOf, plantedFaults } from './planted.js'

test('a tool that could not run has noticed nothing', (t) => {
  const ending = 'if (process.argv[1]?.endsWith("probe.js")) { console.error("no such module"); process.exit(1) }'
  const { status, stdout } = spawnSync(
    process.execPath,
    [path.join(import.meta.dirname, 'main.js'), '--only=does not store term and vote'],
    {
      encoding: 'utf8',
      env: { ...process.env, NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(ending)}` },
    },
  )
  t.regex(stdout, /^MISSED {2}does not store term and vote \(sim\)\n +the tool ended with 1: no such module$/m)
  t.is(status, 1)
})

test('the text of every planted fault stands in its file, once', (t) => {
  const sourceOf = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8')
  const stale = plantedFaults.filter((fault) => sourceOf(pathOf(fault)).split(fault.replace).length !== 2)
  t.deepEqual(stale, [])
})

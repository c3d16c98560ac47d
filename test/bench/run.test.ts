/** What `npm run bench` says before it has measured anything. */
import test from 'ava'
import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import path from 'node:path'
import { temporaryDirectory } from '../support/temporary.js'

const program = path.join(import.meta.dirname, '../../bench/run.js')
const bench = (...args: string[]) =>
  spawnSync(process.execPath, [program, '--systems=disk', '--only=fill', ...args], { encoding: 'utf8' })

test('a place where the figures or the chart cannot go is refused first, in one line', (t) => {
  const dir = temporaryDirectory(t)
  writeFileSync(path.join(dir, 'file'), '')
  for (const flag of ['--json', '--chart']) {
    const { status, stdout, stderr } = bench(`--json=${dir}/good`, `${flag}=${dir}/file/below`)
    t.deepEqual([status, stdout], [2, ''])
    t.regex(stderr, new RegExp(`^bench: option ${flag}: cannot write .*below: .*\\n$`))
  }
})

test('a run in which no system is asked anything fails, and says why', (t) => {
  const { status, stderr } = bench(`--json=${temporaryDirectory(t)}/figures`)
  t.is(status, 1)
  t.is(stderr, 'bench: nothing was measured; bare disk, which is not asked for fill\n')
})

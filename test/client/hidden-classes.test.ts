/**
 * Code that makes a new hidden class each time it runs lets whoever reads the object miss its cache. No profile of JavaScript shows
 * it; V8's log does.
 */
import test, { type ExecutionContext } from 'ava'
import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import path from 'node:path'
import { promisify } from 'node:util'
import { temporaryDirectory } from '../support/temporary.js'

const calls = 200

/** The properties that gave an object a new hidden class for half of the calls, with their places in the compiled code. */
async function addedAnew(t: ExecutionContext, ...program: string[]): Promise<string[]> {
  const cwd = temporaryDirectory(t)
  const flags = ['--log-maps', '--no-log-maps-details', '--no-logfile-per-isolate']
  await promisify(execFile)(process.execPath, [...flags, ...program], { cwd })
  const log = await readFile(path.join(cwd, 'v8.log'), 'latin1')
  const counts = new Map<string, number>()
  // map,Transition,time,from,to,code,line,column,reason,property
  for (const [, line, property] of log.matchAll(/^map,Transition,(?:[^,]*,){4}(\d+),\d+,[^,]*,(\w+)$/gm)) {
    const place = `${property} in line ${line}`
    counts.set(place, (counts.get(place) ?? 0) + 1)
  }
  return [...counts].filter(([, count]) => count >= calls / 2).map(([place]) => place)
}

test('no kind of call makes a hidden class each time, in the client or in the node', async (t) => {
  const program = path.join(import.meta.dirname, '../../bench/calls.js')
  const all = await addedAnew(t, program, String(calls), '1')
  // Node makes one for each module that it loads.
  const atStart = all.length === 0 ? [] : await addedAnew(t, program, '1', '1')
  t.deepEqual(
    all.filter((place) => !atStart.includes(place)),
    [],
  )
})

test('a program that does is found', async (t) => {
  const program = `for (let i = 0; i < ${calls}; i++) new (class {})().more = i`
  t.deepEqual(await addedAnew(t, '-e', program), ['more in line 1'])
})

test('wide rows do not become dictionaries', async (t) => {
  const program = `import { shaper } from ${JSON.stringify(new URL('../../lib/client/row-shape.js', import.meta.url))}
    const columns = Array.from({ length: 40 }, (_, i) => 'column' + i)
    const rows = Array(100).fill(columns).map(shaper(columns))
    console.log(new Set(rows.map((row) => JSON.stringify(row))).size + ' ' + %HasFastProperties(rows.at(-1)))`
  const flags = ['--allow-natives-syntax', '--input-type=module']
  t.is((await promisify(execFile)(process.execPath, [...flags, '-e', program])).stdout, '1 true\n')
})

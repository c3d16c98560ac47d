/**
 * `npm run fuzz`: every decoder, in TypeScript and in C++, fed with changed inputs. Knows the command line, and watches
 * the processes that do it: one that crashes, or runs on one input for too long, is a finding too. Exit status 1 if
 * something was found, 2 if the command was not understood.
 */
import { spawn, spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { parseArgs } from 'node:util'
import { corpusFile, fromHex, projectRoot, readHexLines, writeCorpus } from './corpus.js'
import { targets } from './targets.js'

/** In native/fuzz_targets.cc, under ASan and UBSan. */
const nativeTargets = [
  'native-parameters',
  'native-request',
  'native-apply',
  'native-restore',
  'native-frame',
  'native-handshake',
  'native-sql',
]
const names = [...targets.map(({ name }) => name), ...nativeTargets]
/** Of the time, for those that do not get one share: an input of these is a whole program, which runs on three databases. */
const shares: Readonly<Record<string, number>> = { 'native-sql': 10 }
const shareOf = (name: string): number => shares[name] ?? 1

const usage = `npm run fuzz -- [options]

  --seconds=N      all targets together (default 60; --long: 3600)
  --runs=N         or so many runs of each target, whichever comes first
  --seed=N         what the changes follow from (default: chosen by the clock, and printed)
  --target=NAME    only this one: ${names.join(', ')}
  --input=HEX      only this input, of the target
  --keep           writes inputs that reach something new to test/fuzz/corpus/
  --long           for an hour
  --help`

/** One input may take so long before it counts as endless; on a machine that is busy with other things, too. */
const hangMs = 20_000
const lookMs = 1000
const heapMegabytesMax = 512

class Refused extends Error {}

function wholeNumber(name: string, text: string | undefined, fallback: number): number {
  const value = text === undefined ? fallback : Number(text)
  if (text === '' || !Number.isSafeInteger(value) || value < 0 || value >= 2 ** 32)
    throw new Refused(`--${name} must be a whole number below 2^32, not ${JSON.stringify(text)}`)
  return value
}

interface Plan {
  readonly seed: number
  readonly seconds: number
  readonly runs: number
  readonly keep: boolean
}

/** Resolves with whether nothing was found. */
async function fuzzOnNode(name: string, plan: Plan): Promise<boolean> {
  const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-fuzz-'))
  const slot = path.join(dir, 'running')
  const words = [name, plan.seed, plan.seconds, plan.runs, slot, ...(plan.keep ? ['keep'] : [])].map(String)
  const child = spawn(
    process.execPath,
    ['--expose-gc', `--max-old-space-size=${heapMegabytesMax}`, path.join(import.meta.dirname, 'child.js'), ...words],
    { stdio: ['ignore', 'inherit', 'inherit'] },
  )
  let [runs, since, hangs] = [-1, performance.now(), false]
  const timer = setInterval(() => {
    const seen = running(slot)?.runs ?? 0
    if (seen !== runs) [runs, since] = [seen, performance.now()]
    // Shrinking and minimizing run no input that is watched.
    else if (performance.now() - since > hangMs * (plan.keep ? 10 : 1)) hangs = child.kill('SIGKILL')
  }, lookMs)
  const [status, signal] = await new Promise<[number | null, string | null]>((resolve) =>
    child.once('close', (...end) => resolve(end)),
  )
  clearInterval(timer)
  const last = running(slot)
  rmSync(dir, { recursive: true })
  if (status === 0) return true
  if (status !== 3) {
    console.log(`FOUND ${name}: ${hangs ? `an input takes more than ${hangMs} ms` : `ended with ${status ?? signal}`}`)
    if (last !== undefined) console.log(`      npm run fuzz -- --target=${name} --input=${last.input.toString('hex')}`)
  }
  return false
}

function running(slot: string): { runs: number; input: Buffer } | undefined {
  try {
    const bytes = readFileSync(slot)
    if (bytes.length < 8) return undefined
    return { runs: bytes.readUInt32LE(0), input: bytes.subarray(8, 8 + bytes.readUInt32LE(4)) }
  } catch {
    return undefined // not begun yet
  }
}

/** Its words go to where ours go. */
function runToEnd(file: string, words: readonly string[]): boolean {
  const { status } = spawnSync(process.execPath, [file, ...words], { cwd: projectRoot, stdio: 'inherit' })
  return status === 0
}

const nativeProgram = path.join(projectRoot, 'scripts/build-native.mjs')

function fuzzNative(name: string, { seed, seconds, runs, keep }: Plan): boolean {
  const words = ['--fuzz', name, String(seed), String(seconds), String(runs), corpusFile(name)]
  if (!keep) return runToEnd(nativeProgram, words)
  const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-fuzz-'))
  try {
    const kept = path.join(dir, 'kept')
    if (!runToEnd(nativeProgram, [...words, kept])) return false
    writeCorpus(name, readHexLines(kept))
    return true
  } finally {
    rmSync(dir, { recursive: true })
  }
}

async function fuzzAll(chosen: readonly string[], plan: Plan): Promise<boolean> {
  console.log(`seed ${plan.seed}, ${chosen.length} targets, ${plan.seconds} s`)
  const all = chosen.reduce((sum, name) => sum + shareOf(name), 0)
  const found: string[] = []
  for (const name of chosen) {
    const own = { ...plan, seconds: (plan.seconds * shareOf(name)) / all }
    console.log(`-- ${name}, ${own.seconds.toFixed(1)} s`)
    const passed = nativeTargets.includes(name) ? fuzzNative(name, own) : await fuzzOnNode(name, own)
    if (!passed) found.push(name)
  }
  console.log(found.length === 0 ? 'nothing was found' : `found something in ${found.join(', ')}`)
  return found.length === 0
}

async function main(): Promise<boolean> {
  const options = {
    seconds: { type: 'string' },
    runs: { type: 'string' },
    seed: { type: 'string' },
    target: { type: 'string' },
    input: { type: 'string' },
    keep: { type: 'boolean', default: false },
    long: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  } as const
  const { values } = parseArgs({ options })
  if (values.help) {
    console.log(usage)
    return true
  }
  const { target, input } = values
  if (target !== undefined && !names.includes(target))
    throw new Refused(`there is no target ${JSON.stringify(target)}; there are ${names.join(', ')}`)
  if (input !== undefined) {
    if (target === undefined) throw new Refused('--input goes with --target')
    try {
      fromHex(input)
    } catch (error) {
      throw new Refused(`--input: ${(error as Error).message}`)
    }
    if (nativeTargets.includes(target)) return runToEnd(nativeProgram, ['--fuzz', target, 'input', input])
    return runToEnd(path.join(import.meta.dirname, 'child.js'), [target, 'input', input])
  }
  const chosen = target === undefined ? names : [target]
  return fuzzAll(chosen, {
    // Any number will do, as long as it is another one tomorrow.
    seed: wholeNumber('seed', values.seed, Math.floor(Date.now() / 1000) % 2 ** 31),
    seconds: wholeNumber('seconds', values.seconds, values.long ? 3600 : 60),
    runs: wholeNumber('runs', values.runs, 2 ** 32 - 1),
    keep: values.keep,
  })
}

try {
  process.exitCode = (await main()) ? 0 : 1
} catch (error) {
  const isOurs =
    error instanceof Refused || (error as NodeJS.ErrnoException).code?.startsWith('ERR_PARSE_ARGS') === true
  if (!isOurs) throw error
  console.error(`fuzz: ${(error as Error).message.split('. ')[0]!}`)
  process.exitCode = 2
}

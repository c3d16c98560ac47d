/** The kept inputs pass, and the fuzzer notices what it is there to notice. Long runs are `npm run fuzz`. */
import test from 'ava'
import { spawnSync } from 'node:child_process'
import path from 'node:path'
import { ByteReader } from '../../lib/codec/bytes.js'
import { readCorpus } from './corpus.js'
import { Finding, fuzz, shrunk } from './loop.js'
import { accepted, type Target } from './target.js'
import { targets } from './targets.js'

for (const target of targets)
  test.serial(`every kept input of ${target.name} passes`, async (t) => {
    const corpus = readCorpus(target.name)
    const { runs } = await fuzz(target, { seed: 1, runsMax: 0, isOver: () => true, corpus })
    t.true(runs > corpus.length, 'there are seeds beside what is kept')
  })

const broken = (run: Target['run']): Target => ({ name: 'broken', seeds: () => [Buffer.alloc(24)], run })

async function finding(target: Target, seed = 1): Promise<Finding | undefined> {
  try {
    await fuzz(target, { seed, runsMax: 5000, isOver: () => false, corpus: [] })
    return undefined
  } catch (error) {
    if (error instanceof Finding) return error
    throw error
  }
}

test.serial('a decoder that breaks a promise is noticed', async (t) => {
  const wrongError = broken((input) => {
    accepted(['MALFORMED'], () => {
      const reader = new ByteReader(input)
      while (reader.remaining >= 8) if (reader.u64() === 1n) throw new TypeError('one is unexpected')
    })
  })
  const found = await finding(wrongError)
  t.is(found?.message, 'one is unexpected')
  t.is((await shrunk(wrongError, found!)).input.length, 8, 'the word alone is enough')
  t.deepEqual((await finding(wrongError))?.input, found?.input, 'a seed finds the same')
  const greedy = broken((input) => {
    if (input.length >= 4) Buffer.alloc(Math.min(Buffer.from(input).readUInt32LE(0), 2 ** 26))
  })
  t.regex((await finding(greedy))?.message ?? '', /asked for \d+ bytes of memory/)
})

test.serial('a decoder that reads correctly is left alone', async (t) => {
  t.is(await finding(broken((input) => void accepted(['MALFORMED'], () => new ByteReader(input).text()))), undefined)
})

test.serial('inputs that reach nothing new are not run a second time', async (t) => {
  const inputs: Uint8Array[] = []
  const idle = broken((input) => void inputs.push(input))
  await fuzz(idle, { seed: 1, runsMax: 2000, isOver: () => false, corpus: [] })
  t.true(new Set(inputs).size > 0.75 * inputs.length)
})

test.serial('what is no option, target, seed or input is refused in one line', (t) => {
  const main = path.join(import.meta.dirname, 'main.js')
  for (const [args, words] of [
    [['--sead=1'], 'sead'],
    [['--target=nothing'], 'nothing'],
    [['--seed=x'], '--seed'],
    [['--seconds='], '--seconds'],
    [['--input=00'], '--target'],
    [['--target=rows', '--input=0g'], '--input'],
  ] as const) {
    const { status, stderr } = spawnSync(process.execPath, [main, ...args], { encoding: 'utf8' })
    t.is(status, 2)
    t.regex(stderr, new RegExp(`^fuzz: [^\n]*${words}[^\n]*\n$`))
  }
})

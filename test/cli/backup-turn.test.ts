import test from 'ava'
import { readdir } from 'node:fs/promises'
import { inTurn } from '../../lib/cli/backup-turn.js'
import { temporaryDirectory } from '../support/temporary.js'

test('runs in one directory follow each other', async (t) => {
  const dir = temporaryDirectory(t)
  const steps: string[] = []
  const work = async (): Promise<void> => {
    steps.push('begins')
    for (let calls = 0; calls < 20; calls++) await readdir(dir)
    steps.push('ends')
  }
  await Promise.all([inTurn(dir, work), inTurn(dir, work)])
  t.deepEqual(steps, ['begins', 'ends', 'begins', 'ends'])
})

test('a run goes on if whoever has started it holds the lock', async (t) => {
  const dir = temporaryDirectory(t)
  await inTurn(dir, () => inTurn(dir, () => Promise.resolve(void t.pass())))
})

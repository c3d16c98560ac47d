/** How long stints are, on a loop whose turns take what a made-up clock says. */
import test, { type ExecutionContext } from 'ava'
import { Stint, stintValuesMax } from '../../lib/client/stint.js'

/** What a quarter of a stint takes. */
const stepMs = 1

/** For each of `calls`, the stints that it has done in each of the first turns. Others hold the loop for `othersMs` in each. */
async function stintsOf(t: ExecutionContext, calls: number, othersMs: readonly number[]): Promise<number[][]> {
  let nowMs = 0
  performance.now = () => nowMs
  t.teardown(() => Reflect.deleteProperty(performance, 'now'))
  const left = [...othersMs]
  setImmediate(function others() {
    nowMs += left.shift()!
    if (left.length > 0) setImmediate(others)
  })
  const work = async (): Promise<number[]> => {
    const stint = new Stint()
    const done: number[] = []
    while (done.length <= othersMs.length) {
      let steps = 0
      for (; !stint.pause; steps++) {
        nowMs += stepMs
        stint.add(stintValuesMax / 4)
      }
      done.push(steps / 4)
      await stint.pause
    }
    return done
  }
  return Promise.all(Array.from({ length: calls }, work))
}

test.serial('beside short turns a stint stays as it is', async (t) => {
  t.deepEqual(await stintsOf(t, 1, [0, 5, 16, 16]), [[1, 1, 1, 1, 1]])
})

test.serial('beside long ones it grows to a quarter of them, and shrinks when they end', async (t) => {
  t.deepEqual(await stintsOf(t, 1, [96, 96, 96, 96, 0]), [[1, 2, 4, 6, 6, 1]])
})

test.serial('it has a limit, however long they are', async (t) => {
  t.deepEqual(await stintsOf(t, 1, [1000, 1000, 1000, 1000]), [[1, 2, 4, 8, 8]])
})

test.serial('many calls do not take each other for long turns', async (t) => {
  const stints = await stintsOf(t, 20, [0, 0, 0, 0])
  t.deepEqual([...new Set(stints.flat())], [1])
})

/**
 * ava begins all tests of a file together, on one loop. Dozens with members or processes of their own make its turns last seconds on a
 * busy machine: elections come that no test has asked for, and calls pass their time limits. Does not know what is tested.
 */
import test from 'ava'

/** Before the first test of a file, and after its last `await` at the top level. The others wait, in the order of the file. */
export function fewAtOnce(testsMax = 4): void {
  let unfinished = 0
  const waiting: (() => void)[] = []
  test.beforeEach('its turn', async () => {
    if (++unfinished > testsMax) await new Promise<void>((resolve) => waiting.push(resolve))
  })
  test.afterEach.always("the next one's turn", () => {
    unfinished--
    waiting.shift()?.()
  })
}

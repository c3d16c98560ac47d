/** Tests that need what a machine may lack. They count as skipped there, never as passed. Does not know what they need. */
import test, { type ExecutionContext, type SerialFn, type TestFn } from 'ava'

type Declare = (title: string, run: (t: ExecutionContext) => void | Promise<void>) => void

/** `missing`: why it cannot run, for its title; undefined: it can. */
export function unless(missing: string | undefined, declare: TestFn | SerialFn = test): Declare {
  return missing === undefined ? declare : (title, run) => declare.skip(`${title} (${missing.split('\n')[0]})`, run)
}

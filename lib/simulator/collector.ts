/**
 * How V8 collects garbage in a process that simulates one seed after the other. Changes no result, and does not know what
 * is simulated.
 */
import v8 from 'node:v8'

/**
 * Each seed leaves a small heap and much that has passed through it. At every full collection V8 forgets the machine code of
 * functions that nobody holds then, and compiles them anew: a third of the time of a run went there. It also forgets the
 * shapes of objects that only some seeds have, and with them all code that has met one: another eighth.
 */
export function tuneCollector(): void {
  for (const flag of ['--heap-growing-percent=1500', '--no-flush-bytecode', '--retain-maps-for-n-gc=1000'])
    v8.setFlagsFromString(flag)
}

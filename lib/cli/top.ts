/**
 * `dqlite top`: a cluster as it lives, drawn again and again; one table where nobody watches. Knows whom to ask what, the
 * terminal and its keys. What is shown is top-view.ts's.
 */
import { DqliteError } from '../errors.js'
import { addressesFrom, millisecondsFrom } from './cluster-client.js'
import type { ClusterFlags } from './cluster-flags.js'
import { asLine } from '../logger.js'
import type { Dial } from '../network/dial.js'
import { nodeOptions } from '../options.js'
import { wholeNumber } from './flag-values.js'
import { plainJson, say } from './output.js'
import { dialFrom, surveyCluster } from './survey.js'
import { reportOf, textOf, type ClusterReport, type Look } from './top-view.js'

export interface TopFlags extends ClusterFlags {
  readonly interval?: string
  readonly json?: boolean
}

const intervalMsDefault = 2000
/** For one answer of one member, without `--timeout`; one that is away must not hold up the others. */
const answerTimeoutMsDefault = 1000
/** Who looks once does not want to hear of an election that is just under way. */
const electionMs = 2 * nodeOptions.electionTimeoutMs.default

const screen = {
  enter: '\u001b[?1049h\u001b[?25l',
  leave: '\u001b[?25h\u001b[?1049l',
  home: '\u001b[H',
  clearLine: '\u001b[K',
  clearBelow: '\u001b[J',
}

/** Members that were seen once are asked until a healthy cluster is without them: their addresses may go to another one. */
class Observer {
  readonly #given: readonly string[]
  readonly #seen = new Set<string>()
  readonly #dial: Dial
  readonly #answerTimeoutMs: number
  #before: Look | undefined

  constructor(addresses: readonly string[], flags: TopFlags) {
    this.#given = addresses
    this.#dial = dialFrom(flags)
    this.#answerTimeoutMs = millisecondsFrom(flags.timeout, answerTimeoutMsDefault)
  }

  /** Rejects with NO_CONNECTION if nobody answers. An election may take `electionMs`. */
  async look(electionMs = 0): Promise<ClusterReport> {
    const answerTimeoutMs = this.#answerTimeoutMs
    const { diagnosis, answers } = await surveyCluster({
      addresses: [...this.#given, ...this.#seen],
      answerTimeoutMs,
      electionMs,
      dial: this.#dial,
    })
    if (diagnosis.verdict === 'healthy') this.#seen.clear()
    for (const { address } of diagnosis.members) this.#seen.add(address)
    const look = { diagnosis, answers }
    const report = reportOf(this.#before, look)
    this.#before = look
    return report
  }
}

export async function top(flags: TopFlags): Promise<void> {
  const { interval } = flags
  const intervalMs = interval === undefined ? intervalMsDefault : wholeNumber('--interval', interval, 100, 3_600_000)
  const addresses = await addressesFrom(flags)
  const observer = new Observer(addresses, flags)
  if (flags.json !== true && process.stdout.isTTY) await live(observer, intervalMs)
  else await once(observer, intervalMs, flags)
}

/** Two looks: rates need time. Status 2: the cluster is not healthy. */
async function once(observer: Observer, intervalMs: number, { json }: TopFlags): Promise<void> {
  await observer.look(electionMs)
  await new Promise((resolve) => setTimeout(resolve, intervalMs))
  const report = await observer.look(electionMs)
  say(json === true ? plainJson(report) : textOf(report).join('\n'))
  if (report.verdict !== 'healthy') process.exitCode = 2
}

async function live(observer: Observer, intervalMs: number): Promise<void> {
  const { stdin, stdout } = process
  let lines: (size: { columns: number; rows: number }) => string[] = () => ['asking the cluster …']
  const draw = (): void => {
    // A serial console says 0, and so may the terminal of a container.
    const [columns, rows] = [stdout.columns || 80, stdout.rows || 24]
    const shown = [`dqlite top, ${new Date().toLocaleTimeString('en-GB')}, every ${intervalMs / 1000} s; q ends it`]
    shown.push(...lines({ columns, rows: rows - 1 }))
    const text = shown.map((line) => line.slice(0, columns) + screen.clearLine).join('\r\n')
    stdout.write(screen.home + text + screen.clearBelow)
  }
  let endWait: () => void = () => undefined
  const end = (): void => endWait()
  // Not a race with one promise for the end: that would keep every report until then.
  const isEndedIn = (work: Promise<unknown>): Promise<boolean> =>
    new Promise((resolve, reject) => {
      endWait = () => resolve(true)
      work.then(() => resolve(false), reject)
    })
  const onKey = (keys: string): void => {
    // In raw mode Ctrl-C is a key.
    if (/[qQ\u0003\u0004]/.test(keys)) end()
  }
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
  for (const signal of signals) process.on(signal, end)
  stdout.on('resize', draw)
  if (stdin.isTTY) stdin.setRawMode(true).setEncoding('utf8').on('data', onKey)
  stdout.write(screen.enter)
  try {
    for (;;) {
      draw()
      const looked = observer.look().then(
        (report) => (lines = (size) => textOf(report, size)),
        (error: unknown) => {
          if (!(error instanceof DqliteError)) throw error
          lines = ({ rows }) => [`! ${asLine(error.message)}`].slice(0, rows)
        },
      )
      if (await isEndedIn(looked)) return
      draw()
      const pause = new Promise<void>((resolve) => setTimeout(resolve, intervalMs))
      if (await isEndedIn(pause)) return
    }
  } finally {
    stdout.off('resize', draw)
    stdout.write(screen.leave)
    if (stdin.isTTY) stdin.setRawMode(false).off('data', onKey).pause()
  }
}

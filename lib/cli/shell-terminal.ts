/**
 * The shell at a terminal: prompts, statements over several lines, history, completion, Ctrl-C. readline owns the
 * terminal's mode and gives it back whichever way this ends. Does not know what a statement does.
 *
 *   Ctrl-C: while something runs it ends; else what was typed is forgotten; on an empty line it says how to leave
 *   Ctrl-D: leaves
 */
import readline from 'node:readline'
import { opensTransaction } from '../client/sql-text.js'
import { DqliteError } from '../errors.js'
import { doubtAbout } from './cluster-client.js'
import { cutScript } from './script.js'
import { completionsFor } from './shell-completion.js'
import { History, historyLinesMax } from './shell-history.js'
import type { ShellSession } from './shell-session.js'

/** Lines pasted while a statement runs. At it the terminal is not read until one has been taken, not even for Ctrl-C. */
const waitingLinesMax = 100_000

export async function converse(session: ShellSession): Promise<void> {
  const history = new History()
  const terminal = readline.createInterface({
    input: process.stdin,
    output: process.stdout,
    terminal: true,
    history: [...history.lines],
    historySize: historyLinesMax,
    completer: (line: string, done: (error: null, result: [string[], string]) => void) => {
      void completionsFor(session, line).then((found) => {
        done(null, found)
      })
    },
  })
  terminal.on('history', (lines) => {
    // A line may be a part of a statement, which is added as a whole.
    lines.shift()
    history.lines = lines
  })
  if (process.env['TERM'] === 'dumb') letErase(terminal)
  else keepSeparators(terminal)
  session.isChatty = true
  const conversation = new Conversation(session, terminal, history)
  process.once('SIGTERM', () => {
    process.exitCode = 143
    conversation.end()
  })
  process.once('SIGHUP', () => {
    process.exitCode = 129
    conversation.end()
  })
  process.stdout.write(`${session.database}: SQL ends with a semicolon, .help lists commands, Ctrl-D leaves\n`)
  try {
    await conversation.run()
  } finally {
    const problem = history.save()
    if (problem !== undefined) process.stderr.write(`dqlite: ${problem}\n`)
  }
}

/** readline ends a line at Unicode's separators, too. To SQL they are letters, which a text must keep. */
function keepSeparators(terminal: readline.Interface): void {
  process.stdin.prependListener('keypress', (text: string | undefined, key: readline.Key) => {
    if (text !== '\u2028' && text !== '\u2029') return
    key.meta = true // so readline passes over it
    const { line, cursor } = terminal
    Object.assign(terminal, { line: line.slice(0, cursor) + text + line.slice(cursor), cursor: cursor + 1 })
    terminal.prompt(true)
  })
}

/** At a terminal that cannot move its cursor readline edits nothing, and would put the key that erases into the statement. */
function letErase(terminal: readline.Interface): void {
  process.stdin.prependListener('keypress', (_text: string | undefined, key: readline.Key) => {
    if (key.name !== 'backspace') return
    key.name = 'escape' // so readline passes over it
    if (terminal.line === '') return
    const line = terminal.line.replace(/.$/su, '')
    Object.assign(terminal, { line, cursor: line.length })
    process.stdout.write('\b \b')
  })
}

class Conversation {
  readonly #session: ShellSession
  readonly #terminal: readline.Interface
  readonly #history: History
  readonly #lines: string[] = []
  /** Of a statement that is not complete. */
  #typed = ''
  /** The lines that it is in, from their beginning. */
  #entry = ''
  #running: AbortController | undefined
  #isOver = false
  #wake: () => void = () => undefined

  constructor(session: ShellSession, terminal: readline.Interface, history: History) {
    this.#session = session
    this.#terminal = terminal
    this.#history = history
    terminal.on('line', (line) => {
      if (this.#lines.push(line) >= waitingLinesMax) terminal.pause()
      this.#wake()
    })
    terminal.on('SIGINT', () => {
      this.#interrupt()
    })
    // After Ctrl-Z and fg readline does not listen by itself.
    terminal.on('SIGCONT', () => {
      terminal.resume()
    })
    terminal.on('close', () => {
      this.#isOver = true
      this.#wake()
    })
  }

  async run(): Promise<void> {
    while (!this.#session.isOver) {
      const line = this.#lines.shift()
      if (line !== undefined) {
        if (this.#lines.length < waitingLinesMax && !this.#isOver) this.#terminal.resume()
        await this.#take(line)
      } else if (this.#isOver) {
        break
      } else {
        this.#prompt()
        await new Promise<void>((resolve) => (this.#wake = resolve))
      }
    }
    if (this.#isOver) process.stdout.write('\n')
    else this.#terminal.close()
  }

  end(): void {
    this.#lines.length = 0
    this.#running?.abort()
    this.#terminal.close()
  }

  #interrupt(): void {
    if (this.#running !== undefined) {
      this.#lines.length = 0
      this.#running.abort(new Error('Ctrl-C'))
      return
    }
    // A line that has come and not begun is forgotten, too.
    const isEmpty = this.#typed === '' && this.#terminal.line === '' && this.#lines.length === 0
    this.#lines.length = 0
    this.#forget()
    process.stdout.write(isEmpty ? '\n(Ctrl-D or .exit leaves)\n' : '^C\n')
    // Forgets the line that is being typed. At a dumb terminal readline takes no such keys.
    this.#terminal.write(null, { ctrl: true, name: 'e' })
    this.#terminal.write(null, { ctrl: true, name: 'u' })
    Object.assign(this.#terminal, { line: '', cursor: 0 })
    this.#prompt()
  }

  #forget(): void {
    this.#typed = ''
    this.#entry = ''
  }

  async #take(line: string): Promise<void> {
    const typed = `${this.#typed}${line}\n`
    // A pasted statement of thousands of lines is not gone through anew for each.
    const mayEnd = this.#typed === '' || line.includes(';') || line.includes('*/')
    const { items, rest } = mayEnd ? cutScript(typed) : { items: [], rest: typed }
    this.#typed = rest
    this.#entry += `${this.#entry === '' ? '' : '\n'}${line}`
    if (rest === '') {
      this.#history.add(this.#entry)
      this.#entry = ''
    }
    const running = new AbortController()
    this.#running = running
    let hadTransaction = false
    let done = 0
    try {
      for (const item of items) {
        hadTransaction = this.#session.inTransaction
        await this.#session.run(item, running.signal)
        if (this.#session.isOver) return
        done++
      }
    } catch (error) {
      this.#forget()
      const isUnknown = error instanceof DqliteError && error.outcome === 'unknown'
      const isRolledBack = hadTransaction && !this.#session.inTransaction && !isUnknown
      const outcome = isRolledBack ? '; the transaction was rolled back' : ''
      this.#session.write(`Error: ${wordsFor(error, running.signal)}${outcome}${this.#session.stoppedAt}\n`)
      // What was pasted as the rest of a transaction would be committed statement by statement. So would the rest of a
      // statement whose beginning is forgotten with this line: the body of a trigger.
      const wantsTransaction = hadTransaction || items.slice(done).some(({ text }) => opensTransaction(text))
      const isTorn = rest !== '' || (wantsTransaction && !this.#session.inTransaction)
      const hasLostState = error instanceof DqliteError && error.code === 'CLOSED' // see `ShellMemory`
      if ((isTorn || hasLostState) && this.#lines.length > 0) {
        this.#lines.length = 0
        this.#session.write('The lines that were typed ahead are not run\n')
      }
    } finally {
      this.#running = undefined
    }
  }

  #prompt(): void {
    if (this.#isOver) return
    const first = this.#session.inTransaction ? 'dqlite(transaction)> ' : 'dqlite> '
    this.#terminal.setPrompt(this.#typed === '' ? first : `${'...> '.padStart(first.length)}`)
    this.#terminal.prompt(true)
  }
}

function wordsFor(error: unknown, signal: AbortSignal): string {
  if (!(error instanceof Error)) return String(error)
  if (signal.aborted) return `ended by Ctrl-C${doubtAbout(error)}`
  const cause = error.cause instanceof Error && !(error instanceof DqliteError) ? `: ${error.cause.message}` : ''
  return `${error.message}${cause}${doubtAbout(error)}`.replaceAll(/\s*\n\s*/g, ' ')
}

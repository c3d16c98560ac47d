/**
 * What was typed in shells, in a file: one line for each entry, the newest last. Other shells may be open and write theirs.
 * Does not know what a terminal is.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { inOneLine } from './script.js'

export const historyLinesMax = 1000

/** Empty: none is kept. */
const historyFile = (): string => process.env.DQLITE_HISTORY ?? path.join(os.homedir(), '.dqlite_history')

/** Newest first, each once. */
const latest = (lines: readonly string[]): string[] => [...new Set(lines)].slice(0, historyLinesMax)

export class History {
  /** Newest first, as readline keeps them, whose list this is from its first line on. */
  lines = read()
  /** Of this shell. */
  #own: string[] = []

  /** Statements and commands as they were typed: several lines become one, where that changes nothing. */
  add(text: string): void {
    const whole = text.includes('\n') ? inOneLine(text) : text
    for (const line of whole === undefined ? text.split('\n') : [whole]) {
      if (line.trim() === '') continue
      this.#own = latest([line, ...this.#own])
      this.lines.splice(0, Infinity, ...latest([line, ...this.lines]))
    }
  }

  /** Says why it cannot. */
  save(): string | undefined {
    try {
      const file = historyFile() // throws for a user who has no home, as in containers
      if (file === '') return undefined
      const lines = latest([...this.#own, ...read()]).reverse()
      // Statements may contain what is nobody else's business.
      writeFileSync(file, lines.map((line) => `${line}\n`).join(''), { mode: 0o600 })
      return undefined
    } catch (error) {
      return `the history was not kept: ${(error as Error).message}`
    }
  }
}

function read(): string[] {
  try {
    return latest(readFileSync(historyFile(), 'utf8').split('\n').filter(Boolean).reverse())
  } catch {
    return [] // there is none yet, or none that we may read: a shell without history is a shell
  }
}

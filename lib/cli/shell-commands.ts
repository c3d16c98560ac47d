/**
 * The shell's commands: a dot, a name, arguments. Those that go-dqlite's shell has answer as it does (client-protocol
 * §14.1), the others as SQLite's own. Does not know how a line is read.
 */
import { randomBytes } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { rename, rm, writeFile } from 'node:fs/promises'
import type { Calls } from '../client/calls.js'
import type { Member } from '../client/discovery.js'
import { DqliteError } from '../errors.js'
import { asLine } from '../logger.js'
import { parseCsv } from './csv.js'
import { importRows } from './import-rows.js'
import { isMode, modes } from './render.js'
import { itemsOf, piecesOf } from './script.js'
import type { ShellSession } from './shell-session.js'
import { sqlDump, statement } from './sql-dump.js'

interface Command {
  readonly usage: string
  readonly help: string
  readonly argumentsMin: number
  readonly argumentsMax: number
  act(shell: ShellSession, args: readonly string[], signal: AbortSignal | undefined): Promise<void> | void
}

const goRoles = { voter: 0, standby: 1, spare: 2 } as const
const goRoleNames = { voter: 'voter', standby: 'stand-by', spare: 'spare' } as const

const commands: Readonly<Record<string, Command>> = {
  '.cluster': {
    usage: '.cluster',
    help: 'the members: id in hexadecimal, address, role',
    argumentsMin: 0,
    argumentsMax: 0,
    act: async (shell, _, signal) => {
      const members = await shell.client.members({ signal })
      const line = ({ id, address, role }: Member): string =>
        `${id.toString(16)}|${asLine(address)}|${goRoleNames[role]}\n`
      if (shell.isJson) shell.write(`${goMembers(members)}\n`)
      else shell.write(members.map(line).join(''))
    },
  },
  '.leader': {
    usage: '.leader',
    help: 'the address of the leader',
    argumentsMin: 0,
    argumentsMax: 0,
    act: async (shell, _, signal) => {
      shell.write(`${(await shell.client.leader({ signal })).address}\n`)
    },
  },
  '.describe': {
    usage: '.describe [ADDRESS]',
    help: 'failure domain and weight of that member, or of the leader',
    argumentsMin: 0,
    argumentsMax: 1,
    act: async (shell, [given], signal) => {
      const address = given ?? (await shell.client.leader({ signal })).address
      const { failureDomain, weight } = await shell.client.describe({ address, signal })
      if (shell.isJson) shell.write(`{\n\t"FailureDomain": ${failureDomain},\n\t"Weight": ${weight}\n}\n`)
      else shell.write(`${address}|${failureDomain}|${weight}\n`)
    },
  },
  '.remove': {
    usage: '.remove ADDRESS',
    help: 'take that member out of the cluster',
    argumentsMin: 1,
    argumentsMax: 1,
    act: async (shell, [address], signal) => {
      const member = (await shell.client.members({ signal })).find((each) => each.address === address)
      if (member === undefined) throw new DqliteError('BAD_PARAMETER', `no node has address ${JSON.stringify(address)}`)
      await shell.client.remove(member.id, { signal })
    },
  },
  '.weight': {
    usage: '.weight ADDRESS N',
    help: 'set the weight of that member, until it restarts',
    argumentsMin: 2,
    argumentsMax: 2,
    act: async (shell, [address, weight], signal) => {
      if (!/^\d{1,19}$/.test(weight!)) throw new DqliteError('BAD_PARAMETER', `weight ${weight} is no whole number`)
      await shell.client.weight(BigInt(weight!), { address, signal })
    },
  },
  '.dump': {
    usage: '.dump [ADDRESS [DATABASE]]',
    help: 'the open database as SQL, with --in-parts as many small transactions; with an address the two files of DATABASE (default: db.bin), from that member into this directory',
    argumentsMin: 0,
    argumentsMax: 2,
    act: async (shell, [address, name], signal) => {
      const isInParts = address === '--in-parts' && name === undefined
      if (address === undefined || isInParts) {
        const dump = (target: Calls): Promise<void> => shell.show(sqlDump(target, signal, isInParts))
        // One transaction: all tables as of one instant. What is written already cannot be taken back.
        if (shell.inTransaction) await dump(shell.target)
        else await shell.client.transaction(dump, { mode: 'deferred', runsMax: 1, signal })
        return
      }
      const file = name ?? 'db.bin'
      // The name comes from a person, but ends as a path in this directory.
      if (file.includes('/')) throw new DqliteError('BAD_PARAMETER', `${file} cannot be written into this directory`)
      const { main, wal } = await shell.client.dump(file, { address, signal })
      // C members answer so for a database that they do not have.
      if (main.length === 0)
        throw new DqliteError('UNKNOWN_DATABASE', `${address} has no database ${file}, or nothing is in it`)
      await writeDump(file, main, wal)
      shell.write('OK\n')
    },
  },
  '.tables': {
    usage: '.tables [PATTERN]',
    help: 'tables and views, those LIKE the pattern',
    argumentsMin: 0,
    argumentsMax: 1,
    act: async (shell, [pattern = '%'], signal) => {
      const names = await shell.target.query<[string]>(
        `SELECT name FROM sqlite_master WHERE type IN ('table', 'view') AND name LIKE ? ${withoutInternal} ORDER BY name`,
        [pattern],
        { rowMode: 'array', signal },
      )
      for (const [name] of names) shell.write(`${name}\n`)
    },
  },
  '.schema': {
    usage: '.schema [PATTERN]',
    help: 'the statements that made tables, views, indexes and triggers',
    argumentsMin: 0,
    argumentsMax: 1,
    act: async (shell, [pattern = '%'], signal) => {
      const texts = await shell.target.query<[string]>(
        `SELECT sql FROM sqlite_master WHERE sql IS NOT NULL AND tbl_name LIKE ? ${withoutInternal} ORDER BY tbl_name, type = 'table' DESC, name`,
        [pattern],
        { rowMode: 'array', signal },
      )
      for (const [sql] of texts) shell.write(statement(sql))
    },
  },
  '.import': {
    usage: '.import FILE TABLE',
    help: 'rows of a CSV file, all or none; the first line names the columns',
    argumentsMin: 2,
    argumentsMax: 2,
    act: async (shell, [file, table], signal) => {
      // The decoder drops the mark of the byte order.
      const rows = parseCsv(new TextDecoder().decode(Buffer.concat(await readPieces(file!))))
      const count = await shell.memory.during('INSERT', shell.target, () =>
        importRows(shell.target, table!, rows, signal),
      )
      if (shell.isChatty) shell.write(`${count} ${count === 1 ? 'row' : 'rows'} imported\n`)
    },
  },
  '.read': {
    usage: '.read FILE',
    help: 'run the statements and commands of a file, until one fails',
    argumentsMin: 1,
    argumentsMax: 1,
    act: async (shell, [file], signal) => {
      const pieces = await readPieces(file!)
      const ifIncomplete = `${file}: the last statement is not complete`
      // Through all of it before any of it runs.
      for (const item of itemsOf(pieces, ifIncomplete))
        if (item.kind === 'command' && item.text.toLowerCase().startsWith('.read'))
          throw new DqliteError('BAD_PARAMETER', `${file}: a file that is read cannot read another one`)
      await shell.runAll(itemsOf(pieces, ifIncomplete), file, signal)
    },
  },
  '.mode': {
    usage: `.mode [${modes.join('|')}]`,
    help: 'how rows are shown',
    argumentsMin: 0,
    argumentsMax: 1,
    act: (shell, [mode]) => {
      if (mode === undefined) shell.write(`${shell.mode}\n`)
      else if (isMode(mode)) {
        shell.mode = mode
        shell.isJson = mode === 'json'
      } else throw new DqliteError('BAD_PARAMETER', `mode ${mode} is none of ${modes.join(', ')}`)
    },
  },
  '.help': {
    usage: '.help',
    help: 'this list',
    argumentsMin: 0,
    argumentsMax: 0,
    act: (shell) => {
      shell.write(helpText())
    },
  },
  '.exit': {
    usage: '.exit',
    help: 'leave the shell, as does Ctrl-D; an open transaction is rolled back',
    argumentsMin: 0,
    argumentsMax: 0,
    act: (shell) => {
      shell.isOver = true
    },
  },
}

const withoutInternal = "AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'"
const aliases: Readonly<Record<string, string>> = { '.quit': '.exit' }

export const commandNames = (): string[] => [...Object.keys(commands), ...Object.keys(aliases)]

function helpText(): string {
  const list = Object.values(commands)
  const width = Math.max(...list.map(({ usage }) => usage.length))
  const lines = list.map(({ usage, help }) => `${usage.padEnd(width)}  ${help}\n`)
  return `${lines.join('')}Anything else is SQL, which ends with a semicolon.\n`
}

export async function runCommand(shell: ShellSession, line: string, signal: AbortSignal | undefined): Promise<void> {
  const [word = '', ...args] = wordsOf(line)
  const name = word.toLowerCase()
  const command = commands[aliases[name] ?? name]
  if (command === undefined) throw new DqliteError('BAD_PARAMETER', `there is no command ${word}; see .help`)
  if (args.length < command.argumentsMin || args.length > command.argumentsMax)
    throw new DqliteError('BAD_PARAMETER', `bad command format, should be: ${command.usage}`)
  await command.act(shell, args, signal)
}

/** Separated by spaces; one in quotes may contain some. */
const wordsOf = (line: string): string[] =>
  [...line.matchAll(/'([^']*)'|"([^"]*)"|(\S+)/g)].map(([, single, double, bare]) => single ?? double ?? bare ?? '')

/** As Go prints it: ids as numbers of 64 bits, a tab for each level. */
function goMembers(members: readonly Member[]): string {
  const each = members.map(
    ({ id, address, role }) =>
      `\t{\n\t\t"ID": ${id},\n\t\t"Address": ${JSON.stringify(address)},\n\t\t"Role": ${goRoles[role]}\n\t}`,
  )
  return `[\n${each.join(',\n')}\n]`
}

async function readPieces(file: string): Promise<Buffer[]> {
  try {
    return await piecesOf(createReadStream(file), 'it')
  } catch (cause) {
    throw new DqliteError('BAD_PARAMETER', `cannot read ${file}: ${(cause as Error).message}`, { cause })
  }
}

/** An earlier one stays until all is written, and its log never stands beside the new file. */
async function writeDump(file: string, main: Uint8Array, wal: Uint8Array): Promise<void> {
  const partial = `dump.${randomBytes(4).toString('hex')}.partial` // an earlier one may have been kept under such a name
  const asNew = { flag: 'wx', mode: 0o600, flush: true } // in a shared directory a name may be somebody's link
  try {
    await writeFile(partial, main, asNew)
    await writeFile(`${partial}-wal`, wal, asNew)
    await rm(`${file}-wal`, { force: true })
  } catch (error) {
    await Promise.allSettled([rm(partial), rm(`${partial}-wal`)])
    throw error
  }
  // The earlier one is not whole any more, so the new one stays whatever happens.
  let name = partial
  try {
    await rename(partial, file)
    name = file
    await rename(`${partial}-wal`, `${file}-wal`)
  } catch (cause) {
    const text = `${file} has no log now, and may lack rows; the dump is ${name} with ${partial}-wal: ${(cause as Error).message}`
    throw new DqliteError('DISK_FAILED', text, { cause })
  }
}

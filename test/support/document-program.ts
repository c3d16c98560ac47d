/**
 * The examples of a page of the documentation, kept true. What can run anywhere is one program a language, which prints
 * what its comments promise; what needs machines, files or names that only a reader has is checked as far as that goes.
 *
 *   ```js    runs: one program a page; `// → text` is a line that it prints
 *   ```bash  runs: one script a page; `# → text` is a line that appears, in this order
 *   ```ts    type-checks against the package; names that a block does not declare are the reader's. With something in their place
 *            each is run by `test/shown-programs.test.ts`
 *   ```sh    parses; the commands and flags of `dqlite` and the scripts of npm in it exist. Those for a running cluster are run,
 *            line by line, by `test/e2e/shown-commands.test.ts`
 */
import type { ExecutionContext } from 'ava'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { cliPath, freePorts } from '../../lib/cli/node-process.js'
import { dqlite } from './command.js'
import { projectRoot } from './readme-tables.js'
import { temporaryDirectory } from './temporary.js'

export type Language = 'js' | 'bash' | 'ts' | 'sh'

/** The texts of a page's blocks in this language. */
export function blocksOf(page: string, language: Language): string[] {
  return [...page.matchAll(/^ *```(\w+)\n([^]*?)^ *```$/gm)].filter(([, word]) => word === language).map((m) => m[2]!)
}

/** In a folder of the package its own name resolves to itself, through the same exports that an application sees. */
const insidePackage = path.join(projectRoot, 'dist', 'documentation')

/** The command `dqlite` of this package; what asks a cluster has the patience that a busy machine needs. */
const commandForTests = `#!/bin/sh
case "$1" in shell | cluster | backup | restore) set -- "$@" --timeout 60000 ;; esac
exec "${process.execPath}" "${cliPath}" "$@"
`

/** An environment in which `dqlite` is this package's; its file is in `folder`. */
export function withCommand(folder: string): NodeJS.ProcessEnv {
  const bin = path.join(folder, '.bin')
  mkdirSync(bin)
  writeFileSync(path.join(bin, 'dqlite'), commandForTests, { mode: 0o755 })
  return { ...process.env, PATH: `${bin}:${process.env.PATH}` }
}

/** Addresses of the page, `127.0.0.1:9001` to `:9006`, are replaced by free ones. */
export async function runsAsItSays(t: ExecutionContext, page: string, language: 'js' | 'bash' = 'js'): Promise<void> {
  const address = new Map((await freePorts(6)).map((port, i) => [`127.0.0.1:900${i + 1}`, `127.0.0.1:${port}`]))
  const local = (text: string): string => text.replaceAll(/127\.0\.0\.1:900[1-6]/g, (name) => address.get(name)!)
  const program = local(blocksOf(page, language).join('\n'))
  const promised = [...program.matchAll(/(?:\/\/|#) → (.*)$/gm)].map(([, text]) => text!)
  t.true(promised.length > 0)

  const cwd = temporaryDirectory(t)
  mkdirSync(insidePackage, { recursive: true })
  const file = path.join(insidePackage, `${path.basename(cwd)}.mjs`)
  t.teardown(() => {
    rmSync(file)
  })
  // Job control: what runs in the background keeps its standard input, as at a terminal.
  writeFileSync(file, language === 'js' ? program : `set -meuo pipefail\n${program}`)
  // Standard input stays open until the program has ended, however it does: `dqlite serve` ends with it.
  const child = spawn(language === 'js' ? process.execPath : 'bash', [file], {
    cwd,
    env: withCommand(cwd),
    stdio: ['pipe', 'pipe', 'pipe'],
  })
  t.teardown(() => child.kill('SIGKILL'))
  const closed = once(child, 'close')
  let stdout = ''
  let stderr = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (stdout += text))
  child.stderr.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  const [status] = (await once(child, 'exit')) as [number | null]
  child.stdin.destroy()
  await closed
  t.is(status, 0, stdout + stderr)
  const printed = stdout.trimEnd().split('\n')
  if (language === 'js') t.deepEqual(printed, promised, stderr)
  else t.deepEqual(missingIn(printed, promised), [], stdout + stderr)
}

/** The promises that no line keeps behind the line that kept the one before. */
function missingIn(printed: readonly string[], promised: readonly string[]): readonly string[] {
  let from = 0
  return promised.filter((line) => {
    const at = printed.indexOf(line, from)
    if (at !== -1) from = at + 1
    return at === -1
  })
}

/** "Cannot find name", also as a shorthand property, also with a near one. */
const undeclared: ReadonlySet<string> = new Set(['TS2304', 'TS18004', 'TS2552'])
/** A package that only the reader has. */
const isForeignPackage = (code: string, message: string): boolean => code === 'TS2307' && !message.includes("'dqlite")

/** What the compiler says against these blocks, by the name of each. */
export function typeErrors(blocks: ReadonlyMap<string, string>): string[] {
  mkdirSync(insidePackage, { recursive: true })
  const folder = mkdtempSync(path.join(insidePackage, 'types-'))
  try {
    // A module, also where the block imports nothing.
    for (const [name, text] of blocks) writeFileSync(path.join(folder, `${name}.ts`), `${text}\nexport {}`)
    const compilerOptions = {
      target: 'ESNext',
      lib: ['ESNext'],
      module: 'NodeNext',
      types: ['node'],
      skipLibCheck: true,
      noEmit: true,
    }
    writeFileSync(path.join(folder, 'tsconfig.json'), JSON.stringify({ compilerOptions, include: ['*.ts'] }))
    const compiler = path.join(projectRoot, 'node_modules', 'typescript-7', 'bin', 'tsc')
    const run = spawnSync(process.execPath, [compiler, '-p', folder, '--pretty', 'false'], {
      cwd: folder,
      encoding: 'utf8',
    })
    // `name.ts(line,column): error TS1234: message`, further lines of it indented; and of the compiler itself without a place.
    const errors = [...run.stdout.matchAll(/^(?:(.+)\.ts\(\d+,\d+\): )?error (TS\d+): (.*(?:\n .*)*)$/gm)]
    if (run.status !== 0 && errors.length === 0) throw new Error(`the compiler failed: ${run.stdout}${run.stderr}`)
    return errors
      .map(([, name, code, message]) => ({ name: name ?? 'compiler', code: code!, message: message! }))
      .filter(({ code, message }) => !undeclared.has(code) && !isForeignPackage(code, message))
      .map(({ name, message }) => `${name}: ${message}`)
  } finally {
    rmSync(folder, { recursive: true })
  }
}

/** What `dqlite COMMAND --help` says, once for each. */
const helpOf = new Map<string, Promise<string>>()

/** What is wrong with a block that is only shown. */
export async function shellErrors(block: string): Promise<string[]> {
  const syntax = spawnSync('bash', ['-n', '-c', block], { encoding: 'utf8' })
  if (syntax.status !== 0) return [syntax.stderr]
  const { scripts } = JSON.parse(readFileSync(path.join(projectRoot, 'package.json'), 'utf8')) as {
    scripts: Record<string, string>
  }
  const errors: string[] = []
  const withoutTexts = block.replaceAll(/\\\n/g, ' ').replaceAll(/'[^']*'|"[^"]*"/g, 'TEXT')
  for (const line of withoutTexts.replaceAll(/#.*$/gm, '').split(/\n|&&|\|/)) {
    const [program, ...words] = line.trim().replace(/^npx /, '').split(/\s+/)
    if (program === 'npm') {
      const script = words[0] === 'run' ? words[1]! : words[0]!
      if (!(script in scripts) && !['install', 'pack', 'rebuild'].includes(script)) errors.push(`npm ${script}`)
    }
    if (program !== 'dqlite') continue
    const command = words.slice(0, words[0] === 'cluster' ? 2 : 1).join(' ')
    if (!helpOf.has(command))
      helpOf.set(
        command,
        dqlite(...command.split(' '), '--help').then(({ stdout }) => stdout),
      )
    const help = await helpOf.get(command)!
    if (!help.includes(`dqlite ${command}`)) errors.push(`dqlite ${command}`)
    const flags = words.filter((word) => /^--?[a-z]/.test(word)).map((word) => word.split('=')[0]!)
    errors.push(
      ...flags.filter((flag) => !new RegExp(`${flag}[ ,]`).test(help)).map((flag) => `dqlite ${command} ${flag}`),
    )
  }
  return errors
}

/**
 * native_fuzz, or the addon, with one file of native/ in another version: that file alone is compiled, by the commands that CMake has written
 * down, and linked with the rest as it is. Knows CMake's build folder. Does not know what is wrong with the other version.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { corpusFile } from '../fuzz/corpus.js'

interface CompileCommand {
  readonly command: string
  readonly file: string
}

/** Where CMake builds each, what it calls the result there, and where that belongs in a copy of the project. */
const programs = {
  native_fuzz: { build: 'build/sanitize', output: 'native_fuzz', place: 'native_fuzz' },
  dqlite: { build: 'build', output: 'Release/dqlite.node', place: 'build/Release/dqlite.node' },
} as const
export type Program = keyof typeof programs

/** What was asked for last, with nothing changed: it must pass, or what it finds later says nothing. */
export function buildFuzzer(root: string): void {
  const args = [
    path.join(root, 'scripts/build-native.mjs'),
    '--fuzz',
    'native-sql',
    '1',
    '0',
    '0',
    corpusFile('native-sql'),
  ]
  run(process.execPath, args, root)
}

/** Writes the program into `dir`; `source` stands for native/`file`. After it was built as it is. */
export function buildWith(program: Program, root: string, file: string, source: string, dir: string): void {
  const { output, place } = programs[program]
  const build = path.join(root, programs[program].build)
  const commands = JSON.parse(readFileSync(path.join(build, 'compile_commands.json'), 'utf8')) as CompileCommand[]
  const original = path.join(root, 'native', file)
  // Most files are compiled together, by one that includes them (CMake's unity build).
  const compile = commands.find((each) => each.file === original || readFileSync(each.file, 'utf8').includes(original))
  if (compile === undefined) throw new Error(`${program} has no ${file}`)
  const object = / -o (\S+)/.exec(compile.command)![1]!
  const linkFile = path.join(build, `CMakeFiles/${program}.dir/link.txt`)
  if (!existsSync(linkFile)) throw new Error(`${linkFile} is missing: only CMake's makefiles are understood`)

  const [changed, changedObject] = [path.join(dir, file), path.join(dir, `${file}.o`)]
  writeFileSync(changed, source)
  const unit = compile.file === original ? changed : path.join(dir, path.basename(compile.file))
  if (unit !== changed) writeFileSync(unit, readFileSync(compile.file, 'utf8').replace(original, changed))
  const command = compile.command.replace(object, changedObject).replace(compile.file, unit)
  run('sh', ['-c', `${command} -g0`], build)
  const link = readFileSync(linkFile, 'utf8').replace(object, changedObject)
  mkdirSync(path.dirname(path.join(dir, place)), { recursive: true })
  run('sh', ['-c', link.replace(` -o ${output} `, ` -o ${path.join(dir, place)} `)], build)
}

function run(program: string, args: readonly string[], cwd: string): void {
  const { status, stdout, stderr, error } = spawnSync(program, args, { cwd, encoding: 'utf8' })
  if (error !== undefined) throw error
  if (status !== 0) throw new Error(`${program} ${args.join(' ')} ended with ${status}: ${stdout}${stderr}`)
}

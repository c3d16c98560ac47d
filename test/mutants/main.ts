/**
 * `npm run mutants`: plants each fault of planted.ts in a copy of the compiled product and runs the tool that must notice
 * it. Prints a line for each. Exit status 1 if one was not noticed in the expected words, 2 if the command was not understood.
 */
import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { parseArgs } from 'node:util'
import ts from 'typescript'
import { buildFuzzer, buildWith, type Program } from './native-build.js'
import { isNative, pathOf, plantedFaults, tools, type PlantedFault, type Tool } from './planted.js'
import { notNoticed, writeReport } from './report.js'

// Compiled to dist/test/mutants.
const root = path.resolve(import.meta.dirname, '../../..')
const page = path.join(root, 'docs/mutants.md')
/** Seeds, beside those with which a tool begins. */
const triesMax: Readonly<Record<Tool, number>> = {
  sim: 600,
  paging: 600,
  stragglers: 3000,
  damage: 100,
  crowds: 600,
  addon: 600,
  apps: 300,
  core: 1500,
  crash: 8,
  recorded: 2,
  syncs: 1,
  torture: 10,
  disks: 3,
  reads: 2,
  fuzz: 10,
  direct: 1,
}
/** Ends what hangs; far above what a probe takes. */
const probeTimeoutMs = 900_000

const usage = `npm run mutants -- [options]

  --only=TEXT      those with this in their name
  --tool=TOOL      those for one tool: ${tools.join(', ')}
  --write          writes what the tools say to docs/mutants.md`

/** The source with the fault in it. Throws if the source has moved on. */
function mutated(fault: PlantedFault): string {
  const parts = readFileSync(path.join(root, pathOf(fault)), 'utf8').split(fault.replace)
  if (parts.length !== 2)
    throw new Error(`${fault.name}: the text stands ${parts.length - 1} times in ${pathOf(fault)}`)
  return parts.join(fault.by)
}

function compiled(source: string): string {
  const { outputText } = ts.transpileModule(source, {
    compilerOptions: {
      target: ts.ScriptTarget.ES2025,
      module: ts.ModuleKind.ESNext,
      verbatimModuleSyntax: true,
    },
  })
  return outputText
}

/** Of a fault in C++. */
const programOf = (fault: PlantedFault): Program | undefined =>
  !isNative(fault) ? undefined : fault.tool === 'syncs' ? 'dqlite' : 'native_fuzz'

/** A copy of what runs, beside links to what it needs. */
function copyProduct(program: Program | undefined): string {
  const copy = mkdtempSync(path.join(tmpdir(), 'dqlite-mutants-'))
  cpSync(path.join(root, 'dist'), path.join(copy, 'dist'), { recursive: true })
  for (const name of ['node_modules', 'native', 'test', ...(program === 'dqlite' ? [] : ['build', 'prebuilds'])])
    symlinkSync(path.join(root, name), path.join(copy, name))
  for (const name of ['package.json', 'ava.config.js'])
    writeFileSync(path.join(copy, name), readFileSync(path.join(root, name)))
  return copy
}

function runTool(product: string, { tool, notices, profile }: PlantedFault, ...onlySeed: string[]) {
  const args = [tool, String(triesMax[tool]), notices.source, profile ?? '', ...onlySeed]
  const program = path.join(product, 'dist/test/mutants/probe.js')
  return spawnSync(process.execPath, [program, ...args], { encoding: 'utf8', timeout: probeTimeoutMs })
}

/** In a simulation, where a seed is the same run again. */
const isReplayed = (fault: PlantedFault): boolean =>
  !isNative(fault) && !['recorded', 'torture', 'disks', 'reads'].includes(fault.tool)

/** What the tool says. It has noticed something only if it says so by its status: one that cannot run fails too. */
function probe(fault: PlantedFault): { readonly hasNoticed: boolean; readonly words: string } {
  const program = programOf(fault)
  const copy = copyProduct(program)
  try {
    if (program !== undefined) buildWith(program, root, fault.file, mutated(fault), copy)
    else writeFileSync(path.join(copy, 'dist/lib', fault.file.replace(/\.ts$/, '.js')), compiled(mutated(fault)))
    const { status, stdout, stderr, signal } = runTool(copy, fault)
    if (status === 3) {
      const [, seed, words] = /^(\d+) (.*)/s.exec(stdout.trim())!
      if (isReplayed(fault) && runTool(root, fault, seed!).status !== 0)
        return { hasNoticed: false, words: `it fails without the fault, too: ${words!}` }
      return { hasNoticed: true, words: words! }
    }
    const words =
      status === 0 ? 'nothing was noticed' : `the tool ended with ${status ?? signal}: ${stderr.trim().slice(-400)}`
    return { hasNoticed: false, words }
  } finally {
    rmSync(copy, { recursive: true })
  }
}

function plant(chosen: readonly PlantedFault[], isWritten: boolean): boolean {
  if (chosen.some((fault) => programOf(fault) === 'native_fuzz')) buildFuzzer(root)
  let missed = 0
  for (const fault of chosen) {
    const { hasNoticed, words } = probe(fault)
    const isCaught = hasNoticed && fault.notices.test(words)
    if (!isCaught) missed++
    const said = words.replaceAll(/\s+/g, ' ')
    console.log(`${isCaught ? 'caught' : 'MISSED'}  ${fault.name} (${fault.tool})`)
    console.log(`        ${said.slice(0, 200)}`)
    // At once: a run takes long, and may be ended.
    if (isWritten) writeReport(page, plantedFaults, fault, isCaught ? said : notNoticed)
  }
  console.log(`${chosen.length - missed} of ${chosen.length} planted faults were noticed`)
  return missed === 0
}

function main(): number {
  const options = {
    only: { type: 'string', default: '' },
    tool: { type: 'string' },
    write: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  } as const
  let values
  try {
    values = parseArgs({ options }).values
  } catch (error) {
    console.error(`mutants: ${(error as Error).message.split('. ')[0]!}\n${usage}`)
    return 2
  }
  if (values.help) {
    console.log(usage)
    return 0
  }
  const { only, tool: by } = values
  const chosen = plantedFaults.filter(({ name, tool }) => name.includes(only) && (by === undefined || tool === by))
  if (chosen.length === 0) {
    console.error(
      `mutants: no planted fault has ${JSON.stringify(only)} in its name${by === undefined ? '' : ` for ${by}`}`,
    )
    return 2
  }
  return plant(chosen, values.write) ? 0 : 1
}

process.exitCode = main()

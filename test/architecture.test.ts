/**
 * The house, checked: which room may import which (docs/architecture.md, section 2), that a file name alone is an
 * address, and that every file of lib/ opens by saying what it knows. Reads sources, runs nothing of them.
 */
import test from 'ava'
import { readdirSync, readFileSync } from 'node:fs'
import path from 'node:path'
import ts from 'typescript'

const root = path.resolve(import.meta.dirname, '..', '..')
const lib = path.join(root, 'lib')

/** Paths relative to lib/, without `.ts`: `raft/types`, `errors`. */
const files = readdirSync(lib, { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.ts'))
  .map((name) => name.slice(0, -'.ts'.length).split(path.sep).join('/'))
  .sort()

const source = (file: string) => readFileSync(path.join(lib, `${file}.ts`), 'utf8')

/** What the file imports, re-exports or loads, as written. */
const importsOf = (file: string) =>
  ts.preProcessFile(source(file), true, true).importedFiles.map((imported) => imported.fileName)

/** `raft/` is a whole room, `raft/types` one file. A room always sees itself. Absent: may import everything. */
const mayImport: Readonly<Record<string, readonly string[]>> = {
  raft: [],
  codec: ['raft/types', 'errors'],
  storage: ['codec/', 'raft/types', 'directories', 'errors', 'options', 'addon', 'seldom', 'turnwise-crc'],
  network: ['codec/', 'raft/types', 'errors', 'options', 'addon', 'seldom', 'turnwise-crc'],
  engine: ['codec/bytes', 'codec/log-entry', 'errors', 'options', 'addon'],
  node: [
    'directories',
    'raft/',
    'codec/',
    'storage/',
    'network/',
    'engine/',
    'channels',
    'errors',
    'logger',
    'options',
    'lifecycle',
    'redact',
    'clock',
    'seldom',
  ],
  client: [
    'codec/',
    'network/credentials',
    'network/dial',
    'network/tls',
    'network/tls-pieces',
    'raft/types',
    'channels',
    'errors',
    'logger',
    'options',
    'redact',
  ],
  app: [
    'directories',
    'client/',
    'node/',
    'codec/node-metrics',
    'raft/configuration',
    'codec/app-files',
    'storage/disk',
    'storage/offline',
    'network/credentials',
    'network/dial',
    'raft/types',
    'errors',
    'logger',
    'options',
  ],
  monitoring: ['channels', 'codec/node-metrics', 'errors', 'options', 'redact'],
  directories: [],
  adapters: ['client/', 'codec/tuple', 'errors', 'options'],
  errors: [],
  options: ['errors'],
  addon: [],
  'node-version': [],
  clock: ['addon'],
  'turnwise-crc': ['codec/bytes'],
  lifecycle: ['errors'],
  channels: [],
  logger: ['errors'],
  redact: [],
  seldom: [],
}
const freeRooms = new Set(['cli', 'torture', 'simulator', 'index'])

/** Pure rooms decide or translate: no clock, no socket, no file. */
const pureRooms = new Set(['raft', 'codec'])
/** npm packages, and the only room that may know each. */
const packageHomes: Readonly<Record<string, string>> = {
  commander: 'cli',
  'string-width': 'cli',
  'drizzle-orm': 'adapters',
  '@prisma/driver-adapter-utils': 'adapters',
  typeorm: 'adapters',
  knex: 'adapters',
  kysely: 'adapters',
  '@opentelemetry/api': 'monitoring',
  '@prometheus-io/client': 'monitoring',
  'node-gyp-build': 'addon',
  yaml: 'app',
}

const roomOf = (file: string) => file.split('/')[0]!

test('every room imports only what the table of rooms allows', (t) => {
  t.true(files.length > 0)
  const offences: string[] = []
  for (const file of files) {
    const room = roomOf(file)
    if (freeRooms.has(room)) continue
    const allowed = mayImport[room]
    if (allowed === undefined) {
      offences.push(`${file}: the room ${room} is not in the table`)
      continue
    }
    for (const imported of importsOf(file)) {
      if (!imported.startsWith('.')) continue
      const target = path.posix.normalize(path.posix.join(path.posix.dirname(file), imported)).replace(/\.js$/, '')
      const isAllowed =
        roomOf(target) === room ||
        allowed.some((entry) => (entry.endsWith('/') ? target.startsWith(entry) : target === entry))
      if (!isAllowed) offences.push(`${file} imports ${target}`)
    }
  }
  t.deepEqual(offences, [])
})

test('the table of the page says the same', (t) => {
  const page = readFileSync(path.join(root, 'docs', 'architecture.md'), 'utf8')
  const rows = [...page.matchAll(/^\| (\w+)\/ *\| ([^|]*?) *\|/gm)].map(([, room, cell]) => [room!, cell!] as const)
  t.true(rows.length > 0)
  for (const [room, cell] of rows) {
    const said = cell.startsWith('nothing') ? [] : cell.replaceAll('`', '').split(', ')
    const allowed = mayImport[room]!.map((entry) => entry.replace(/\/$/, ''))
    t.deepEqual(said.sort(), allowed.sort(), room)
  }
})

test('adapters are imported by nobody: their libraries are optional', (t) => {
  const offences = files
    .filter((file) => roomOf(file) !== 'adapters')
    .filter((file) => importsOf(file).some((imported) => imported.includes('adapters/')))
  t.deepEqual(offences, [])
})

test('pure rooms import nothing of Node but assertions', (t) => {
  const offences = files
    .filter((file) => pureRooms.has(roomOf(file)))
    .flatMap((file) =>
      importsOf(file)
        .filter((imported) => !imported.startsWith('.') && imported !== 'node:assert/strict')
        .map((imported) => `${file} imports ${imported}`),
    )
  t.deepEqual(offences, [])
})

test('an npm package is known to one room only, and built-in modules have their prefix', (t) => {
  const offences = files.flatMap((file) =>
    importsOf(file)
      .filter((imported) => !imported.startsWith('.') && !imported.startsWith('node:'))
      .filter((imported) => packageHomes[/^(?:@[^/]+\/)?[^/]+/.exec(imported)![0]] !== roomOf(file))
      .map((imported) => `${file} imports ${imported}`),
  )
  t.deepEqual(offences, [])
})

test('timers and clocks are the globals, which a simulation replaces', (t) => {
  const offences = files
    .filter((file) => !freeRooms.has(roomOf(file)))
    .filter((file) => importsOf(file).some((imported) => /^node:(timers|perf_hooks)/.test(imported)))
  t.deepEqual(offences, [])
})

/** Sources of the addon whose code, without comments, has this. */
function nativeFilesWith(pattern: RegExp): string[] {
  const native = path.join(root, 'native')
  const codeOf = (name: string): string => readFileSync(path.join(native, name), 'utf8').replace(/\/\/.*/g, '')
  return readdirSync(native).filter((name) => /^(?!test_).*\.(cc|h)$/.test(name) && pattern.test(codeOf(name)))
}

test('the addon does not wait by the clocks of the standard library, which in prebuilt binaries are the time of day', (t) => {
  t.deepEqual(nativeFilesWith(/\b(wait|try_lock|try_acquire)_(for|until)\(/), [], 'take a SteadyCondition')
})

test('the addon has no std::random_device, which in prebuilt binaries opens a file and ends the process if it cannot', (t) => {
  t.deepEqual(nativeFilesWith(/random_device/), [])
})

test('a file name is unique within lib/, so that a name alone is an address', (t) => {
  const seen = new Map<string, string>()
  const offences: string[] = []
  for (const file of files) {
    const name = path.posix.basename(file)
    const other = seen.get(name)
    if (other !== undefined) offences.push(`${other} and ${file}`)
    seen.set(name, file)
  }
  t.deepEqual(offences, [])
})

test('every file of lib/ opens with what it knows and what it refuses to know', (t) => {
  const offences = files.filter((file) => !/^(#!.*\n)?\/\*\*\n \* \S/.test(source(file)))
  t.deepEqual(offences, [])
})

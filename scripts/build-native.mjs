// Compiles the addon by CMakeLists.txt into build/Release/dqlite.node. `--test` builds and runs native_test instead, under ASan
// and UBSan; `--fuzz TARGET …` native_fuzz; `--compile-fuzzer` only builds that; `--test-addon` the addon, with the tests that use it most.
// `--sqlite` with any of these: SQLite too is under the sanitizers, and has its own assertions on.
// `--threads` with either kind of tests: under TSan instead, which does not go with ASan.
// Needs CMake and a C++23 compiler, and nothing of Node but its libuv header, if there is one.
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, realpathSync, rmSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import path from 'node:path'
import { fetchSources } from './fetch-sources.mjs'

const root = path.resolve(import.meta.dirname, '..')

const checksSqlite = process.argv.includes('--sqlite')
const checksThreads = process.argv.includes('--threads')
const given = process.argv.slice(3).filter((word) => word !== '--sqlite' && word !== '--threads')
const debugOptions = [
  '-DCMAKE_BUILD_TYPE=Debug',
  `-DDQLITE_CHECK_SQLITE=${checksSqlite}`,
  `-DDQLITE_SANITIZERS=${checksThreads ? 'thread' : 'address,undefined'}`,
]
const debugDir = (name) => path.join(root, 'build', checksSqlite ? `${name}-sqlite` : name)

/** Quietly: what it says is shown only if it fails. */
function run(command, args, { quietly = false } = {}) {
  const stdio = quietly ? 'pipe' : 'inherit'
  const { status, stdout, stderr, error } = spawnSync(command, args, { cwd: root, stdio, encoding: 'utf8' })
  if (error)
    throw new Error(
      `dqlite: cannot run ${command}: ${error.message}. Compiling the addon needs CMake 4.4 and GCC 16, or newer ones.`,
    )
  if (status === 0) return
  if (quietly) process.stderr.write(stdout + stderr)
  throw new Error(`dqlite: ${[command, ...args].join(' ')} failed; what it said is above`)
}

// libuv's header comes with Node's own headers. Without it the addon still builds, and completions take a slower way.
export function uvInclude() {
  const candidates = [process.env.npm_config_nodedir, path.resolve(process.execPath, '..', '..')]
  for (const prefix of candidates) {
    if (prefix === undefined) continue
    const dir = path.join(prefix, 'include', 'node')
    if (existsSync(path.join(dir, 'uv.h'))) return dir
  }
  return ''
}

/** CMake refuses what it has written down before the checkout was moved, copied, or mounted under another name. */
function forgetOtherPlace(dir) {
  const cache = path.join(dir, 'CMakeCache.txt')
  if (!existsSync(cache)) return
  const [, written = ''] = /^CMAKE_CACHEFILE_DIR:INTERNAL=(.*)$/m.exec(readFileSync(cache, 'utf8')) ?? []
  if (!existsSync(written) || realpathSync(written) !== realpathSync(dir)) forget(dir)
}

/** What CMake has found out and made there. */
export function forget(dir) {
  for (const name of ['CMakeCache.txt', 'CMakeFiles']) rmSync(path.join(dir, name), { recursive: true, force: true })
}

export function compile(dir, options, { quietly = false, target = 'all' } = {}) {
  forgetOtherPlace(dir)
  // In a checkout warnings are errors; who installs a package may have a compiler that we have not seen.
  const strict = existsSync(path.join(root, 'tsconfig.json')) ? 'ON' : 'OFF'
  try {
    run('cmake', ['-S', root, '-B', dir, `-DDQLITE_WERROR=${strict}`, ...options], { quietly })
  } catch (error) {
    forget(dir) // or it keeps to a compiler that was refused, whatever CXX says
    throw error
  }
  run('cmake', ['--build', dir, '--target', target, '--parallel', String(availableParallelism())], { quietly })
}

export function buildNative() {
  run('cmake', ['--version'], { quietly: true }) // before anything is fetched
  fetchSources()
  compile(path.join(root, 'build'), ['-DCMAKE_BUILD_TYPE=Release', `-DDQLITE_UV_INCLUDE=${uvInclude()}`])
}

/** Where the program is. Nothing is compiled twice, and nothing said where there is nothing to do. */
function buildSanitized(program) {
  fetchSources()
  const dir = debugDir(checksThreads ? 'sanitize-threads' : 'sanitize')
  mkdirSync(dir, { recursive: true })
  compile(dir, [...debugOptions, '-DDQLITE_NATIVE_TEST=ON'], { quietly: true, target: program })
  return path.join(dir, program)
}

export function testNative() {
  const program = buildSanitized('native_test')
  failAtRaces(path.dirname(program), program, () => run(program, given))
}

export function fuzzNative() {
  run(buildSanitized('native_fuzz'), given)
}

const addonTests = [
  'engine/*',
  'native/*',
  'network/direct-socket',
  'network/tls',
  'node/asker',
  'node/direct-*',
  'node/follower-reads',
  'node/page-keeper',
  'storage/node-disk',
  'storage/snapshot-*',
  'app/functions',
]

/** With `--sqlite`. Some of those above need more time then, or more stack, than they have. */
const sqlTests = [
  ...['connection', 'database', 'long-values', 'sqlite-version', 'statement-cache'].map((name) => `engine/${name}`),
  ...['batch', '*-random', 'damaged-indexes', 'foreign-keys', 'full-text', 'lost-transaction', 'old-connection'].map(
    (name) => `node/${name}`,
  ),
  'client/schema',
]

/** What is given is for ava, in the place of those tests. */
function testSanitizedAddon() {
  const name = checksThreads ? 'tsan' : 'asan'
  // Node is not built with a sanitizer, whose runtime must be the first library of a process.
  const asked = spawnSync(process.env.CXX ?? 'c++', [`-print-file-name=lib${name}.so`], { encoding: 'utf8' })
  const runtime = asked.stdout?.trim() ?? ''
  if (!path.isAbsolute(runtime)) throw new Error(`dqlite: the addon under sanitizers needs gcc with its lib${name}.so`)
  const dir = debugDir(`addon-${name}`)
  const options = [...debugOptions, '-DDQLITE_SANITIZE_ADDON=ON', `-DDQLITE_UV_INCLUDE=${uvInclude()}`]
  compile(path.join(dir, 'build'), options, { quietly: true })
  Object.assign(process.env, {
    DQLITE_PREBUILD: dir, // node-gyp-build looks there instead
    LD_PRELOAD: runtime,
    // Node does not free everything at its end. Until the quarantine of what was freed is full, memory seems to grow.
    ASAN_OPTIONS: 'detect_leaks=0:quarantine_size_mb=48',
  })
  const tests =
    given.length > 0 ? given : (checksSqlite ? sqlTests : addonTests).map((name) => `dist/test/${name}.test.js`)
  failAtRaces(dir, path.join(dir, 'build', 'Release', 'dqlite.node'), () =>
    run(process.execPath, ['node_modules/ava/entrypoints/cli.js', ...tests]),
  )
}

// It sees neither libuv's `close` nor our `fcntl`, and takes a descriptor for an earlier one of that number. SQLite reads the
// two headers of a wal-index without a lock, and compares them. V8 ends jobs of its own, and looks up what it traces, also in calls of the addon.
const noRaces =
  /Location is file descriptor|#[12] (walIndexTryHdr|walTryBeginRead) |#1 v8::platform::(DefaultJobState|tracing)::/
// The VFS reads one aligned word of that header, the end of the log, while a worker's commit may copy it: old or new will do.
const isEndOfLogRead = (report) => /#[12] walIndexWriteHdr /.test(report) && /atomic read of size 4 /i.test(report)
// A pool joins a thread that has ended idle at its next job, or when it stops. `process.exit` comes before either.
const endedIdle = /WARNING: ThreadSanitizer: thread leak .*#2 WorkerPool::Summon\(/s

/** Its two stacks, the innermost frame first. */
const accessesOf = (report) =>
  report.split('\n\n', 2).map((stack) => stack.split('\n').filter((line) => /^ +#\d/.test(line)))

/**
 * V8 compiles and collects on threads of its own, also while the addon has called JavaScript, and is on the stack. Not what Node-API
 * does for the addon, nor the freeing of a buffer.
 */
function isWithinV8(report) {
  const isByV8 = (frames) => {
    const first = frames.find((frame) => !frame.includes('(libtsan.so')) ?? ''
    return first.includes('(node+') && !/ (?:napi_|node::|uv_)|BackingStore/.test(first)
  }
  return report.includes('data race') && report.includes("'node-V8Worker'") && accessesOf(report).every(isByV8)
}

/** As the first of `noRaces`, when the descriptor has been closed again before the report. */
const isNumberReused = (report) => accessesOf(report).every(([frame]) => /#0 (?:open|open64|pipe2) /.test(frame))

/** In some processes TSan names none of the addon's functions. Without addr2line they stay unnamed, and the report counts. */
function withNames(reports, addon) {
  const unnamed = /(?<=#[12] )<null>(?= <null> \(dqlite\.node\+(0x\w+)\))/g
  const offsets = [...new Set(reports.flatMap((report) => [...report.matchAll(unnamed)].map((match) => match[1])))]
  // All in one call, which takes a second to read the addon. It answers with a function and a place for each.
  const { status, stdout } = spawnSync('addr2line', ['-fCe', addon, ...offsets], { encoding: 'utf8' })
  if (status !== 0) return reports
  const lines = stdout.split('\n')
  return reports.map((report) => report.replaceAll(unnamed, (_, offset) => lines[2 * offsets.indexOf(offset)]))
}

/** TSan does not see how Node's own threads agree, and reports them. A race counts if our binary has made one of its accesses. */
export function racesOf(binary, reports) {
  const suspects = reports
    .filter((report) =>
      accessesOf(report)
        .flat()
        .some((frame) => frame.includes(`(${path.basename(binary)}+`)),
    )
    .filter((report) => !isWithinV8(report) && !isNumberReused(report))
  return withNames(suspects, binary).filter(
    (report) => !noRaces.test(report) && !isEndOfLogRead(report) && !endedIdle.test(report),
  )
}

/** TSan writes its reports to a directory in the one of the build, and does not end the tests for them. */
function failAtRaces(built, binary, test) {
  if (!checksThreads) return test()
  const dir = path.join(built, 'reports')
  rmSync(dir, { recursive: true, force: true })
  mkdirSync(dir)
  process.env.TSAN_OPTIONS = `exitcode=0:log_path='${path.join(dir, 'process')}'`
  test()
  const reports = readdirSync(dir).flatMap((name) =>
    readFileSync(path.join(dir, name), 'utf8').split('==================\n'),
  )
  const ours = racesOf(binary, reports)
  if (ours.length > 0)
    throw new Error(`${ours[0]}dqlite: TSan has ${ours.length} reports about ${path.basename(binary)} in ${dir}`)
}

if (import.meta.main) {
  try {
    if (process.argv[2] === '--test') testNative()
    else if (process.argv[2] === '--fuzz') fuzzNative()
    else if (process.argv[2] === '--compile-fuzzer') buildSanitized('native_fuzz')
    else if (process.argv[2] === '--test-addon') testSanitizedAddon()
    else buildNative()
  } catch (error) {
    console.error(error.message)
    process.exit(1)
  }
}

// Binaries for machines without a compiler: prebuilds/<platform>-<arch>/dqlite.uv1.<libc>.node, where node-gyp-build looks.
// Node-API 10: one binary for every Node version. Without arguments all four targets, with arguments those whose file name
// contains one (`musl`), by `zig c++`, which brings each target's libc; zig is DQLITE_ZIG, or in the PATH, or PyPI's package
// ziglang. Says what could not be built; status 1 if this machine's own is missing.
// `--host` is what `npm pack` does: drops binaries made of other sources than these, and sees that this machine's is
// there, if need be the one of `npm run build`.
// `--release` is what `npm publish` does before that: refuses unless all four targets are there, by zig.
// npm would run a script named `prebuild` before every `npm run build`: hence `npm run prebuilds`.
import { execFileSync, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  readFileSync,
  readdirSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import path from 'node:path'
import { compile, uvInclude } from './build-native.mjs'
import { fetchSources } from './fetch-sources.mjs'
import { faultsOfSymbols } from './symbols.mjs'

const root = path.resolve(import.meta.dirname, '..')
const at = (...parts) => path.join(root, ...parts)
const zigVersion = '0.17.1'
const bytesMax = 3 * 1024 * 1024

// glibc 2.28 is what Node 26's own binaries need. No -march: the compiler's baseline of each architecture.
const targets = [
  { platform: 'linux-x64', libc: 'glibc', zig: 'x86_64-linux-gnu.2.28' },
  { platform: 'linux-x64', libc: 'musl', zig: 'x86_64-linux-musl' },
  { platform: 'linux-arm64', libc: 'glibc', zig: 'aarch64-linux-gnu.2.28' },
  { platform: 'linux-arm64', libc: 'musl', zig: 'aarch64-linux-musl' },
]
// uv1: the binary uses libuv's first ABI and is not offered to a Node with another.
const fileOf = ({ platform, libc }) => path.join(platform, `dqlite.uv1.${libc}.node`)

/** What the binaries are made of: one that was made of something else is stale. */
function digest() {
  const hash = createHash('sha256')
  const sources = readdirSync(at('native')).filter((n) => /\.(cc|h)$/.test(n) && !/^(native_test|test_|fuzz)/.test(n))
  const others = [
    ...readdirSync(at('native/sqlite'))
      .sort()
      .map((n) => `native/sqlite/${n}`),
    'CMakeLists.txt',
  ]
  for (const file of [...sources.sort().map((n) => `native/${n}`), ...others])
    hash.update(file).update(readFileSync(at(file)))
  return hash.digest('hex')
}
const stampFile = at('prebuilds', 'sources.json')
// file: { sources: digest, by }
const readStamps = () => (existsSync(stampFile) ? JSON.parse(readFileSync(stampFile, 'utf8')) : {})
const wanted = digest()

/** The newest version of each library's symbols that the binary asks for: the oldest system it runs on. */
function needs(file) {
  const text = readFileSync(file, 'latin1')
  const floor = (name) => {
    const versions = [...text.matchAll(new RegExp(`\\b${name}_(\\d+(?:\\.\\d+)+)`, 'g'))].map((m) =>
      m[1].split('.').map(Number),
    )
    return versions
      .sort((a, b) => a[0] - b[0] || a[1] - b[1] || (a[2] ?? 0) - (b[2] ?? 0))
      .at(-1)
      ?.join('.')
  }
  return { glibc: floor('GLIBC'), libstdcxx: floor('GLIBCXX') }
}

function keep(target, from, how) {
  const file = at('prebuilds', fileOf(target))
  mkdirSync(path.dirname(file), { recursive: true })
  copyFileSync(from, file)
  chmodSync(file, 0o755)
  const stripped = spawnSync('strip', ['--strip-unneeded', file])
  const { size } = statSync(file)
  if (size > bytesMax) throw new Error(`${fileOf(target)} is ${size} bytes, more than ${bytesMax}: was it stripped?`)
  const stamps = { ...readStamps(), [fileOf(target)]: { sources: wanted, by: how } }
  writeFileSync(stampFile, JSON.stringify(stamps, null, 2) + '\n')
  const { glibc, libstdcxx } = needs(file)
  const floor = glibc === undefined ? target.libc : `glibc ${glibc} or newer`
  const runtime = libstdcxx === undefined ? '' : ` and libstdc++ with GLIBCXX_${libstdcxx}`
  const note = stripped.error === undefined || how === 'zig' ? '' : '; not stripped: there is no strip'
  console.log(`dqlite: ${fileOf(target)}: ${(size / 1e6).toFixed(1)} MB, by ${how}, needs ${floor}${runtime}${note}`)
}

function findZig() {
  const local = at('build', 'zig', 'ziglang', 'zig')
  const works = (zig) => spawnSync(zig, ['version']).status === 0
  const found = [process.env.DQLITE_ZIG, 'zig', local].find((zig) => zig !== undefined && works(zig))
  if (found !== undefined) return found
  console.log(`dqlite: installing ziglang ${zigVersion} into build/zig`)
  const pip = ['-m', 'pip', 'install', '--quiet', '--no-deps', '--target', at('build', 'zig'), `ziglang==${zigVersion}`]
  spawnSync('python3', pip, { stdio: ['ignore', 'ignore', 'inherit'] })
  return works(local) ? local : undefined
}

function byZig(zig, target) {
  const dir = at('build', `prebuild-${target.platform}-${target.libc}`)
  mkdirSync(dir, { recursive: true })
  const tool = (name, command) => {
    const file = path.join(dir, name)
    writeFileSync(file, `#!/bin/sh\nexec "${zig}" ${command} "$@"\n`, { mode: 0o755 })
    return file
  }
  // Programs that CMake tries would be static on musl, and a whole libc compiled for them.
  const zigTarget = `-target ${target.zig} -dynamic`
  compile(dir, [
    '-DCMAKE_BUILD_TYPE=Release',
    '-DDQLITE_SMALL=ON',
    '-DCMAKE_SYSTEM_NAME=Linux',
    `-DCMAKE_SYSTEM_PROCESSOR=${target.zig.split('-')[0]}`,
    `-DCMAKE_C_COMPILER=${tool('zig-cc', `cc ${zigTarget}`)}`,
    `-DCMAKE_CXX_COMPILER=${tool('zig-cxx', `c++ ${zigTarget}`)}`,
    `-DCMAKE_AR=${tool('zig-ar', 'ar')}`,
    `-DCMAKE_RANLIB=${tool('zig-ranlib', 'ranlib')}`,
    '-DCMAKE_SHARED_LINKER_FLAGS=-s',
    `-DDQLITE_UV_INCLUDE=${uvInclude()}`,
  ])
  const built = path.join(dir, 'Release', 'dqlite.node')
  const faults = faultsOfSymbols(
    execFileSync('nm', ['-D', '--with-symbol-versions', built], { encoding: 'utf8' }),
    target.libc,
  )
  if (faults.length > 0) throw new Error(faults.join('; '))
  keep(target, built, 'zig')
}

const isMusl = process.report.getReport().header.glibcVersionRuntime === undefined
const host = targets.find(
  (t) => t.platform === `${process.platform}-${process.arch}` && t.libc === (isMusl ? 'musl' : 'glibc'),
)
const fresh = (target) =>
  existsSync(at('prebuilds', fileOf(target))) && readStamps()[fileOf(target)]?.sources === wanted
const hostOnly = process.argv.includes('--host')

const byZigOnly = (target) => fresh(target) && readStamps()[fileOf(target)].by === 'zig'
if (process.argv.includes('--release')) {
  const absent = targets.filter((t) => !byZigOnly(t)).map(fileOf)
  if (absent.length === 0) process.exit(0)
  console.error(
    `dqlite: not published: npm run prebuilds first. Missing, stale or good for this machine only: ${absent.join(', ')}`,
  )
  process.exit(1)
}

for (const target of targets) {
  if (fresh(target)) continue
  if (existsSync(at('prebuilds', fileOf(target))))
    console.log(`dqlite: ${fileOf(target)} was made of other sources: dropped`)
  rmSync(at('prebuilds', fileOf(target)), { force: true })
}
if (!hostOnly) {
  fetchSources()
  const named = process.argv.slice(2)
  const todo = targets.filter((t) => !byZigOnly(t) && (named.length === 0 || named.some((n) => fileOf(t).includes(n))))
  const zig = todo.length > 0 ? findZig() : undefined
  if (uvInclude() === '')
    console.log(
      "dqlite: no binaries: there is no uv.h beside this Node. It comes with Node's own archives and with node-dev packages",
    )
  else if (zig !== undefined) {
    for (const target of todo) {
      try {
        byZig(zig, target)
      } catch (error) {
        console.error(`dqlite: ${fileOf(target)} could not be built: ${error.message}`)
        process.exitCode = 1
      }
    }
  } else if (todo.length > 0) console.log('dqlite: there is no zig and PyPI gave none: only what this compiler makes')
}
if (host !== undefined && !fresh(host) && existsSync(at('build', 'Release', 'dqlite.node')))
  keep(host, at('build', 'Release', 'dqlite.node'), "this machine's compiler")
if (host !== undefined && fresh(host))
  execFileSync(process.execPath, ['-e', 'require(process.argv[1])', at('prebuilds', fileOf(host))], {
    stdio: 'inherit',
  })
const missing = targets.filter((t) => !fresh(t)).map(fileOf)
if (missing.length > 0)
  console.log(`dqlite: without ${missing.join(', ')}: compiled from source where these are needed`)
if (host !== undefined && fresh(host) && !byZigOnly(host))
  console.log('dqlite: good for machines like this one; for all others: npm run prebuilds, then pack again')
if (host !== undefined && !fresh(host)) {
  console.error(`dqlite: there is no ${fileOf(host)}: npm run build, then again`)
  process.exitCode = 1
}

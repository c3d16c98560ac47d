// What npm runs when the package is installed: nothing, if a binary in it loads here; otherwise the addon is compiled.
// npm_config_build_from_source=true compiles it in any case; until npm 11, `--build-from-source` sets that.
import { createRequire } from 'node:module'
import path from 'node:path'

const root = path.resolve(import.meta.dirname, '..')

/** Undefined if the addon loads, else why not. */
function whyNot() {
  try {
    createRequire(import.meta.url)('node-gyp-build')(root)
    return undefined
  } catch (error) {
    return error.message.split('\n')[0]
  }
}

const asked = [process.env.npm_config_build_from_source].some((v) => v === 'true' || v === 'dqlite')
const reason = asked ? '--build-from-source' : whyNot()
if (reason !== undefined) {
  console.log(`dqlite: compiling the native addon, about a minute (${reason})`)
  try {
    const { buildNative, forget } = await import('./build-native.mjs')
    // node_modules may have been copied here: CMake refuses what it made in another place, and keeps what it made for another machine.
    forget(path.join(root, 'build'))
    buildNative()
    const still = whyNot()
    if (still !== undefined) throw new Error(`dqlite: the addon was compiled and does not load: ${still}`)
  } catch (error) {
    console.error(error.message)
    process.exit(1)
  }
}

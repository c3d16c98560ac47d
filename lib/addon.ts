/**
 * Loads the native addon: a prebuilt binary, or the one compiled here. The only place that does; `engine/` and
 * `storage/` give its exports their types (addon-engine.ts, addon-storage.ts).
 */
import { createRequire } from 'node:module'
import path from 'node:path'

// A bundler moves this code away from the binaries; one that writes CommonJS leaves it no address at all.
if ((import.meta.url as string | undefined)?.includes('/lib/addon.js') !== true)
  throw new Error(
    'dqlite cannot be bundled: it has a native addon. Mark it as external (esbuild: --external:dqlite), and install it beside the bundle.',
  )

// It loads the addon, and aborts without a word of why: when a node starts, or else at the end of the program (2.9).
if ('deno' in process.versions) throw new Error('dqlite does not run on Deno: its native addon needs Node.js.')

const require = createRequire(import.meta.url)
// dist/lib/addon.js → the package's root, where node-gyp-build looks for build/Release/ and prebuilds/.
const root = path.resolve(import.meta.dirname, '..', '..')

function load(): unknown {
  try {
    return (require('node-gyp-build') as (dir: string) => unknown)(root)
  } catch (cause) {
    const why = cause instanceof Error ? (cause.message.split('\n')[0] ?? '') : String(cause)
    const { code } = cause as NodeJS.ErrnoException
    if (code === 'ERR_DLOPEN_DISABLED' || code === 'ERR_ACCESS_DENIED')
      throw new Error(
        `dqlite may not load its native addon (${why}). Node's permission model has to allow it: --allow-addons, and ` +
          `--allow-fs-read for ${root} and for /etc/alpine-release, which tells musl from glibc.`,
        { cause },
      )
    // Not "npm rebuild": npm 12 runs no script that was not approved, and reports success.
    throw new Error(
      `dqlite has no native addon for this ${process.platform}-${process.arch} (${why}). With CMake 4.4 and GCC 16 ` +
        `at hand, this compiles it: node "${path.join(root, 'scripts', 'install.mjs')}"`,
      { cause },
    )
  }
}

export const addon: unknown = load()

/** Data directories that C dqlite wrote. They lie beside the checkout where it is developed; a user does not have them. */
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import path from 'node:path'

const root = path.resolve(import.meta.dirname, '..', '..', '..')
const shared = process.env.DQLITE_SHARED ?? path.resolve(root, '..', 'shared')
const archive = path.join(shared, 'golden', 'c-data-dirs.tar.xz')

/** An independent reader of data directories. */
export const parserProgram = path.join(shared, 'peers', 'parse_dqlite_dir.py')

/**
 * Runs the reader with zlib under its checksum, a loop over bytes that is most of its time: the same polynomial, with the bits
 * the other way round.
 */
const quickReader = `
import runpy, sys, zlib
sys.argv.pop(0)
main = runpy.run_path(sys.argv[0])['main']
mirrored = bytes(int(f'{byte:08b}'[::-1], 2) for byte in range(256))
def crc32(data):
    crc = zlib.crc32(data.translate(mirrored), 0xFFFFFFFF) ^ 0xFFFFFFFF
    return int.from_bytes(crc.to_bytes(4, 'little').translate(mirrored), 'big')
assert crc32(mirrored) == main.__globals__['crc32'](mirrored)
main.__globals__['crc32'] = crc32
main()`

/** What the independent reader says of a directory; throws if it cannot read it. */
export const independentReport = (dir: string, ...flags: string[]): string =>
  execFileSync('python3', ['-c', quickReader, parserProgram, dir, ...flags], { encoding: 'utf8' })

/** Why the tests that need them are skipped; `undefined` if they are here. */
export function goldenMissing(): string | undefined {
  if (!existsSync(archive)) return 'the directories written by C dqlite are not here'
  return undefined
}

export function unpackGolden(dir: string): void {
  execFileSync('tar', ['xJf', archive, '-C', dir])
}

/**
 * Who this member is and whom it knows, in three files of the data directory that go-dqlite's app package reads and
 * writes, too (client-protocol §12.2):
 *
 *   info.yaml      ID: 3297041220608546238     64 bits without sign: never through a JavaScript number
 *                  Address: 10.0.0.1:9000
 *                  Role: 0                     always 0, nobody reads it
 *   cluster.yaml   - ID: …, Address: …, Role: 0 voter, 1 stand-by, 2 spare; the members as they were last seen
 *   join           empty; there until the cluster has taken this member in
 *
 * Files are replaced as a whole. Does not know when a member joins, nor the engine's own files.
 */
import { isUtf8 } from 'node:buffer'
import { createHash } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import path from 'node:path'
import type * as Yaml from 'yaml'
import { appFiles, clusterFile, infoFile, joinFile } from '../codec/app-files.js'
import { makeDirectories } from '../directories.js'
import { DqliteError } from '../errors.js'
import type { Role, Server, ServerId } from '../raft/types.js'
import { createAnew, isMissing, NodeDisk, readWhole, writeAll } from '../storage/disk.js'

export { clusterFile, infoFile }

export interface Identity {
  readonly id: ServerId
  readonly address: string
}

/** The client protocol's numbers, which the files share. */
const roles: readonly Role[] = ['voter', 'standby', 'spare']
const idMax = 2n ** 64n - 1n

/** The id of who founds a cluster (client-protocol §12.3); a node with it starts one in an empty directory. */
export const founderId: ServerId = 3297041220608546238n

/** Last 8 bytes of SHA-1(address ‖ nanoseconds), little-endian: what go-dqlite does (client-protocol §12.3). */
export function generateId(
  address: string,
  nowNs = BigInt(Math.trunc(Date.now())) * 1_000_000n + (process.hrtime.bigint() % 1_000_000n),
): ServerId {
  const now = Buffer.alloc(8)
  now.writeBigUInt64LE(BigInt.asUintN(64, nowNs))
  const id = createHash('sha1').update(address).update(now).digest().readBigUInt64LE(12)
  return id === 0n ? 1n << 32n : id
}

const require = createRequire(import.meta.url)
/** Now: a package.json that cannot be opened, as without a free descriptor, Node.js takes for absent for good. */
const yamlFile = require.resolve('yaml')

/**
 * Only when there is something to read or write: it is half of the modules that a command of the shell would load. Not by
 * `import`, which remembers a failure.
 */
function yaml(): typeof Yaml {
  try {
    return require(yamlFile) as typeof Yaml
  } catch (cause) {
    throw failed('load', 'the package yaml', cause)
  }
}

/** Undefined: nobody has lived here yet. */
export async function readIdentity(dir: string): Promise<Identity | undefined> {
  const file = path.join(dir, infoFile)
  const content = await readYaml(file)
  if (content === undefined) return undefined
  const { ID: id, Address: address } = (content ?? {}) as Record<string, unknown>
  if (typeof id !== 'bigint' || id < 1n || id > idMax || typeof address !== 'string' || address === '')
    throw new DqliteError(
      'DATA_CORRUPT',
      `${file} does not say ID and Address; put back a copy, or write these two lines, the ID without quotes`,
    )
  return { id, address }
}

export async function writeIdentity(dir: string, { id, address }: Identity): Promise<void> {
  const { stringify } = yaml()
  await replace(path.join(dir, infoFile), stringify({ ID: id, Address: address, Role: 0 }))
}

/**
 * Who lived here does not come back: the next app is another member, which joins under the same address. Nothing where no
 * app has lived.
 */
export async function renewIdentity(dir: string): Promise<void> {
  const known = await readIdentity(dir)
  if (known === undefined) return
  await markJoining(dir)
  await writeIdentity(dir, { id: generateId(known.address), address: known.address })
}

/** The members as they were last seen; empty if that is not known. An ID of 0 is a member whose id is not known. */
export const readMembers = (dir: string): Promise<Server[]> =>
  readMembersFile(path.join(dir, clusterFile)).catch((error: unknown) => {
    if (!(error instanceof DqliteError) || error.code !== 'DATA_CORRUPT') throw error
    throw new DqliteError('DATA_CORRUPT', `${error.message}; the file may be deleted: it is written again`)
  })

/** The same from a file of any name: what go-dqlite calls a store. */
export async function readMembersFile(file: string): Promise<Server[]> {
  const content = await readYaml(file)
  if (content === undefined || content === null) return []
  if (!Array.isArray(content))
    throw new DqliteError('DATA_CORRUPT', `${file} is not a list, whose members each begin with "- ID:"`)
  return content.map((each: unknown, i) => {
    const needs = (what: string): DqliteError =>
      new DqliteError('DATA_CORRUPT', `${file}: member ${i + 1} needs ${what}`)
    const { ID: id, Address: address, Role: code = 0n } = (each ?? {}) as Record<string, unknown>
    const role = typeof code === 'bigint' ? roles[Number(code)] : undefined
    if (typeof id !== 'bigint' || id < 0n || id > idMax) throw needs('ID, a number without quotes (0: not known)')
    if (typeof address !== 'string') throw needs('Address, as HOST:PORT')
    if (role === undefined) throw needs('Role 0, 1 or 2, without quotes')
    return { id, address, role }
  })
}

export async function writeMembers(dir: string, members: readonly Server[]): Promise<void> {
  const list = members.map(({ id, address, role }) => ({ ID: id, Address: address, Role: roles.indexOf(role) }))
  const { stringify } = yaml()
  await replace(path.join(dir, clusterFile), stringify(list))
}

export async function isJoining(dir: string): Promise<boolean> {
  const file = path.join(dir, joinFile)
  const flag = await readWhole(disk, file, 0).catch((cause: unknown) => {
    throw failed('read', file, cause)
  })
  return flag !== undefined
}

export async function markJoining(dir: string): Promise<void> {
  await replace(path.join(dir, joinFile), '')
}

export async function unmarkJoining(dir: string): Promise<void> {
  await removeIfThere(path.join(dir, joinFile))
  await syncDirectory(dir)
}

export async function makeDirectory(dir: string): Promise<void> {
  await makeDirectories(dir).catch((cause: unknown) => {
    throw failed('make', dir, cause)
  })
}

/** What a crash has left of `replace`. Only for who holds the directory: another process may be writing its own. */
export async function removeTemporaryFiles(dir: string): Promise<void> {
  try {
    for (const name of await readdir(dir))
      if (appFiles.includes(/^(.*)\.\d+\.tmp$/.exec(name)?.[1] ?? '')) await disk.unlink(path.join(dir, name))
  } catch (cause) {
    throw failed('remove temporary files of', dir, cause)
  }
}

// ------------------------------------------------------------------------------------------------------ files

/** For what a running App does: node:fs would have its roles and its handover wait for the application (decision 31). */
const disk = new NodeDisk({ logWriter: 'thread' }) // it writes no log, and a wrong one in the environment is the node's to refuse

async function removeIfThere(file: string): Promise<void> {
  await disk.unlink(file).catch((cause: unknown) => {
    if (!isMissing(cause)) throw failed('remove', file, cause)
  })
}

async function readIfThere(file: string): Promise<Buffer | undefined> {
  try {
    return await readFile(file)
  } catch (cause) {
    if (isMissing(cause)) return undefined
    throw failed('read', file, cause)
  }
}

async function readYaml(file: string): Promise<unknown> {
  const bytes = await readIfThere(file)
  if (bytes === undefined) return undefined
  // Without its mark, UTF-16 of plain letters is valid UTF-8.
  if (!isUtf8(bytes) || bytes.includes(0))
    throw new DqliteError(
      'DATA_CORRUPT',
      `${file} is not YAML: it is damaged, or in another encoding (save it as UTF-8)`,
    )
  // The parser does not take a list behind a mark of the byte order, nor CR alone for a line's end (YAML 1.2 §5.4).
  const text = bytes
    .toString()
    .replace(/^\ufeff/, '')
    .replaceAll(/\r\n?/g, '\n')
  const { parse } = yaml()
  try {
    return parse(text, { intAsBigInt: true, logLevel: 'error' }) as unknown
  } catch (cause) {
    // Without the lines of the file that follow, and so without a cause: it may be another one, with secrets.
    const [why] = (cause as Error).message.split(/:?\n/, 1)
    throw new DqliteError('DATA_CORRUPT', `${file} is not YAML: ${why}`)
  }
}

/** As a whole or not at all, also when the power goes. */
async function replace(file: string, text: string): Promise<void> {
  const temporary = `${file}.${process.pid}.tmp`
  try {
    const handle = await createAnew(disk, temporary)
    try {
      await writeAll(handle, Buffer.from(text), 0)
      await handle.sync()
    } finally {
      await handle.close()
    }
    await disk.rename(temporary, file)
  } catch (cause) {
    await removeIfThere(temporary)
    throw failed('write', file, cause)
  }
  await syncDirectory(path.dirname(file))
}

async function syncDirectory(dir: string): Promise<void> {
  await disk.syncDirectory(dir).catch((cause: unknown) => {
    throw failed('sync', dir, cause)
  })
}

const failed = (what: string, file: string, cause: unknown): DqliteError =>
  new DqliteError('DISK_FAILED', `cannot ${what} ${file}: ${(cause as Error).message}`, { cause })

/** What figures depend on and nobody can see in them: the machine, the disk, the programs' versions. */
import { readFile, statfs } from 'node:fs/promises'
import { availableParallelism, cpus, release, totalmem } from 'node:os'
import path from 'node:path'

export const projectRoot = path.resolve(import.meta.dirname, '..', '..')

const fileSystems = new Map([
  [0xef53, 'ext4'],
  [0x58465342, 'XFS'],
  [0x9123683e, 'Btrfs'],
  [0x794c7630, 'overlayfs'],
  [0x2fc12fc1, 'ZFS'],
])

export async function describeMachine(dataDir: string): Promise<Record<string, string | number>> {
  const { type } = await statfs(dataDir)
  return {
    processor: `${availableParallelism()} × ${cpus()[0]?.model.trim() ?? process.arch}`,
    memory: `${Math.round(totalmem() / 2 ** 30)} GiB`,
    disk: fileSystems.get(type) ?? `file system type 0x${type.toString(16)}`,
    kernel: `Linux ${release()}`,
    'Node.js': process.versions.node,
  }
}

export async function packageVersion(): Promise<string> {
  const text = await readFile(path.join(projectRoot, 'package.json'), 'utf8')
  return (JSON.parse(text) as { version: string }).version
}

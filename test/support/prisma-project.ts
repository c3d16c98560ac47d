/** The project of test/adapters/prisma as a user has it after `prisma generate`. `npm test` has installed Prisma. */
import { execFileSync } from 'node:child_process'
import { cpSync, symlinkSync } from 'node:fs'
import path from 'node:path'
import { projectRoot } from './readme-tables.js'

/** Makes `prisma/` in `dir`, with schema and migrations, and gives the file that exports PrismaClient. */
export function generatePrismaProject(dir: string): string {
  cpSync(path.join(projectRoot, 'test/adapters/prisma'), path.join(dir, 'prisma'), { recursive: true })
  symlinkSync(path.join(projectRoot, 'build/prisma/node_modules'), path.join(dir, 'node_modules'))
  // Or it would report to its makers, and download an engine that it does not need for this.
  const env = { ...process.env, CHECKPOINT_DISABLE: '1', PRISMA_SCHEMA_ENGINE_BINARY: '/bin/false' }
  const command = ['node_modules/prisma/build/index.js', 'generate', '--no-hints']
  execFileSync(process.execPath, command, { cwd: dir, env, stdio: 'pipe' })
  return path.join(dir, 'prisma/generated/client.js')
}

/** What mutual TLS costs, between members and with clients. Ours alone: C dqlite has it only from a proxy in its application. */
import { mkdir, writeFile } from 'node:fs/promises'
import path from 'node:path'
import { Authority } from '../../test/support/certificates.js'
import type { DqliteSystem } from '../systems/dqlite-cluster.js'
import type { LoadCase } from './load.js'

export const tlsCases: readonly LoadCase[] = [
  { kind: 'insert', clients: 1 },
  { kind: 'insert', clients: 16 },
  { kind: 'select', clients: 1 },
  { kind: 'select', clients: 16 },
]

/** Its certificate is made in `dir`. */
export async function withTls(dir: string): Promise<DqliteSystem> {
  const pem = new Authority().issue({ names: ['127.0.0.1'] })
  await mkdir(dir, { recursive: true })
  const store = async (name: keyof typeof pem): Promise<string> => {
    const file = path.join(dir, `${name}.pem`)
    await writeFile(file, pem[name], { mode: 0o600 })
    return file
  }
  return { name: 'with TLS', tls: { cert: await store('cert'), key: await store('key'), ca: await store('ca') } }
}

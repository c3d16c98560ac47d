/** Nodes and what they share with their process: its file descriptors, its threads and libuv's, the objects of the language. */
import test from 'ava'
import { execFile, spawnSync } from 'node:child_process'
import { promisify } from 'node:util'
import { freeAddresses, quick } from '../app/support.js'
import { temporaryDirectory } from '../support/temporary.js'

const library = JSON.stringify(new URL('../../lib/index.js', import.meta.url))

const program = (onWarning: string): string => `
  import fs from 'node:fs'
  import { Node, connect } from ${library}
  import { storageAddon } from ${JSON.stringify(new URL('../../lib/storage/addon-storage.js', import.meta.url))}
  const [dir, address] = process.argv.slice(1)
  const taken = []
  const end = (text) => { fs.writeSync(1, text); process.exit() }
  const takeAll = () => { try { for (;;) taken.push(fs.openSync('/dev/null')) } catch {} }
  let isWarned = false
  const node = await Node.start({
    id: 1, address, dir, seams: { segmentBytes: 65536 },
    onFailure: ({ message }) => end(message),
    onWarning: (text) => { if (/no file descriptor/.test(text)) { isWarned = true; ${onWarning} } },
  })
  const db = await connect({ addresses: [address], database: 'app' })
  await db.exec('CREATE TABLE t (a)')
  // Whatever the node closes, somebody else takes.
  const { open } = storageAddon.files
  storageAddon.files.open = (...args) => { if (taken.length > 0) takeAll(); return open(...args) }
  takeAll()
  const write = async () => { for (let i = 0; i < 20; i++) await db.exec('INSERT INTO t VALUES (zeroblob(30000))') }
  write().then(() => end(isWarned ? 'written' : 'never short'), () => undefined)`

for (const [title, onWarning, printed] of [
  ['goes on when there are some', 'for (const fd of taken.splice(0)) fs.closeSync(fd)', 'written'],
  ['can be closed', "node.close().then(() => end('closed'))", 'closed'],
] as const)
  test(`a node without a free file descriptor waits, and ${title}`, async (t) => {
    const node = [process.execPath, '--input-type=module', '-e', program(onWarning)]
    const parameters = [temporaryDirectory(t), ...(await freeAddresses(1))]
    const { stdout } = await promisify(execFile)('sh', ['-c', 'ulimit -n 256; exec "$@"', 'sh', ...node, ...parameters])
    t.is(stdout, printed)
  })

test('a leader that needs no file still says that it has no descriptor for new clients', async (t) => {
  const leaking = `
    import fs from 'node:fs'
    import { Node } from ${library}
    const [dir, address] = process.argv.slice(1)
    const onWarning = (text) => { if (text.includes('for new connections')) process.exit() }
    await Node.start({ id: 1, address, dir, onWarning })
    setInterval(() => { try { for (;;) fs.openSync('/dev/null') } catch {} }, 10)`
  const node = [
    process.execPath,
    '--input-type=module',
    '-e',
    leaking,
    temporaryDirectory(t),
    ...(await freeAddresses(1)),
  ]
  await t.notThrowsAsync(
    promisify(execFile)('sh', ['-c', 'ulimit -n 256; exec "$@"', 'sh', ...node], { timeout: 60_000 }),
  )
})

test('an app that had no descriptor to load its parser of YAML opens when there are some', async (t) => {
  const short = `
    import fs from 'node:fs'
    import { syncBuiltinESMExports } from 'node:module'
    import { App } from ${library}
    const [dir, address] = process.argv.slice(1)
    fs.writeFileSync(dir + '/info.yaml', 'ID: 3297041220608546238\\nAddress: ' + address)
    // Somebody else takes the one with which the file was read.
    const taken = []
    const { readFile } = fs.promises
    const readWith = (read) => { fs.promises.readFile = read; syncBuiltinESMExports() }
    readWith((file) => readFile(file).finally(() => { try { for (;;) taken.push(fs.openSync('/dev/null')) } catch {} }))
    const { name, code, message } = await App.open({ dir }).catch((error) => error)
    readWith(readFile)
    for (const fd of taken) fs.closeSync(fd)
    await (await App.open({ dir })).close()
    console.log(name, code, message)`
  const node = [process.execPath, '--input-type=module', '-e', short, temporaryDirectory(t)]
  const command = ['-c', 'ulimit -n 256; exec "$@"', 'sh', ...node, ...(await freeAddresses(1))]
  const { stdout } = await promisify(execFile)('sh', command, { timeout: 60_000 })
  t.regex(stdout, /^DqliteError DISK_FAILED cannot load the package yaml: /)
})

const withLimits = spawnSync('prlimit', ['--version']).status === 0 ? test : test.skip

withLimits(
  'where no further thread can be started, who needs one is told so and nothing is lost (needs prlimit)',
  async (t) => {
    const limited = `
    import { execFileSync } from 'node:child_process'
    import fs from 'node:fs'
    import { Node, connect } from ${library}
    const [dir, address] = process.argv.slice(1)
    const node = await Node.start({ id: 1, address, dir, limits: { statementBudgetMs: 1000 } })
    const db = await connect({ addresses: [address], database: 'app' })
    await db.exec('CREATE TABLE t (a)')
    execFileSync('prlimit', ['--nproc=0', '--pid=' + process.pid])
    // The limit is not for root.
    if (process.getuid() === 0) { fs.chownSync(dir, 65534, 65534); process.setuid(65534) }
    const tell = (call) => call.catch((error) => console.log(error.code, error.outcome, error.message))
    await db.transaction(async (tx) => {
      await tx.exec('INSERT INTO t VALUES (1)')
      await tell(tx.exec('UPDATE t SET a = zeroblob(200000)'))
      await tx.exec('INSERT INTO t VALUES (2); --' + 'long'.repeat(10000)) // it has run when the comment is met
    })
    await tell(db.query('SELECT zeroblob(200000)'))
    console.log((await db.query('SELECT a FROM t')).map(({ a }) => a).join())
    process.exit()`
    const parameters = ['--input-type=module', '-e', limited, temporaryDirectory(t), ...(await freeAddresses(1))]
    const { stdout } = await promisify(execFile)(process.execPath, parameters)
    t.regex(stdout, /^(BUSY none .*no thread could be started.*\n){2}1,2\n$/)
  },
)

const engineLibrary = JSON.stringify(new URL('../../lib/engine/engine.js', import.meta.url))
async function outputOf(program: string): Promise<string> {
  const parameters = ['--input-type=module', '-e', program]
  return (await promisify(execFile)(process.execPath, parameters, { timeout: 60_000 })).stdout
}

withLimits('a function is not called while no thread can be had to end it (needs prlimit)', async (t) => {
  const output = await outputOf(`
    import { execFileSync } from 'node:child_process'
    import { Engine } from ${engineLibrary}
    const engine = Engine.create({ statementBudgetMs: 60000 })
    execFileSync('prlimit', ['--nproc=0', '--pid=' + process.pid])
    if (process.getuid() === 0) process.setuid(65534)
    engine.addFunctions([{ name: 'f', arguments: 0, flags: 0, call: () => 1 }])
    console.log(engine.database('app').connect().prepare(Buffer.from('SELECT f()')).statement.execute().message)
    await engine.close()`)
  t.regex(output, /^f\(\) failed: no thread could be started/)
})

withLimits('a database that gets no memory is not called damaged, and can be closed (needs prlimit)', async (t) => {
  const output = await outputOf(`
    import { execFileSync } from 'node:child_process'
    import fs from 'node:fs'
    import { Engine } from ${engineLibrary}
    const engine = Engine.create()
    const restore = engine.database('app').restore(2 ** 28)
    const pages = Buffer.alloc(2 ** 28)
    pages.write('SQLite format 3\\0\\x10\\0\\x02\\x02\\0\\x40\\x20\\x20')
    const usedKiB = Number(/VmData:\\s*(\\d+)/.exec(fs.readFileSync('/proc/self/status', 'utf8'))[1])
    execFileSync('prlimit', ['--data=' + (usedKiB + 20_000) * 1024, '--pid=' + process.pid])
    try { restore.write(pages) } catch (error) { fs.writeSync(1, error.code) }
    await engine.close()
    restore.abort()`)
  t.is(output, 'OUT_OF_MEMORY')
})

test("while the application keeps all of libuv's threads, members write, elect, promote a spare, and stop", async (t) => {
  const options = { ...quick, limits: { snapshotThreshold: 4, snapshotTrailing: 4 } }
  const busy = `
    import { execFileSync } from 'node:child_process'
    import fs from 'node:fs'
    import { App } from ${library}
    const [root, ...addresses] = process.argv.slice(1)
    const options = { ...${JSON.stringify(options)}, voters: 3, standbys: 0 }
    const apps = []
    for (const [i, address] of addresses.entries()) {
      apps.push(await App.open({ ...options, address, dir: root + '/' + i, ...(i > 0 && { cluster: [addresses[0]] }) }))
      await apps[i].ready()
    }
    execFileSync('mkfifo', [root + '/pipe'])
    const pipe = fs.openSync(root + '/pipe', 'r+')
    fs.read(pipe, () => undefined)

    const spare = apps[3]
    const write = (sql) => spare.db('app').exec(sql, [], { idempotent: true, timeoutMs: 60_000 })
    await write('CREATE TABLE IF NOT EXISTS t (a)')
    while (apps[0].node.metrics().snapshotsTaken < 2) await write('INSERT INTO t VALUES (zeroblob(30000))')
    await apps[0].node.close()
    while (spare.node.metrics().role !== 'voter') await write('DELETE FROM t')
    console.log('fetched', spare.node.metrics().snapshotsInstalled > 0)
    for (const app of apps) await app.close()
    console.log('stopped')
    fs.writeSync(pipe, 'x')`
  const parameters = ['--input-type=module', '-e', busy, temporaryDirectory(t), ...(await freeAddresses(4))]
  const env = { ...process.env, UV_THREADPOOL_SIZE: '1' }
  const { stdout } = await promisify(execFile)(process.execPath, parameters, { env, timeout: 120_000 })
  t.is(stdout, 'fetched true\nstopped\n')
})

test('where the application has frozen what JavaScript brings along, errors are still ours, and a query can be watched', async (t) => {
  const frozen = `
    import { App } from ${library}
    const [dir, address] = process.argv.slice(1)
    const app = await App.open({ dir, address })
    console.log(await app.db('app').exec('nonsense').catch((error) => error.code))
    for await (const rows of app.db('app').watch('SELECT 1')) break
    await app.close()`
  const node = ['--frozen-intrinsics', '--input-type=module', '-e', frozen]
  const { stdout } = await promisify(execFile)(process.execPath, [
    ...node,
    temporaryDirectory(t),
    ...(await freeAddresses(1)),
  ])
  t.is(stdout, 'SQLITE_ERROR\n')
})

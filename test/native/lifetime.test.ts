import { execFile } from 'node:child_process'
import os from 'node:os'
import path from 'node:path'
import { promisify } from 'node:util'
import { Worker } from 'node:worker_threads'
import test from 'ava'
import { fewAtOnce } from '../support/few-at-once.js'

fewAtOnce()

const run = promisify(execFile)
const engine = new URL('../../lib/engine/engine.js', import.meta.url)
const support = new URL('../support/engine.js', import.meta.url)
const imports = `
  import { Engine } from ${JSON.stringify(engine.href)}
  import { endless, exec, execOnWorker, query, queryOnWorker, replicate } from ${JSON.stringify(support.href)}
`
/** Ends a process that hangs. Under TSan the slowest takes over 20 s alone, and several run at once. */
const hungAfterMs = 180_000
const node = (source: string, ...flags: string[]): Promise<{ stdout: string; stderr: string }> =>
  run(process.execPath, [...flags, '--input-type=module', '--eval', imports + source], { timeout: hungAfterMs })

test('a process exits while a worker runs a statement', async (t) => {
  const { stdout } = await node(`
    ${withCalledFunction}
    for (let i = 0; i < 3; i++) void queryOnWorker(database.connect(), endless.replace('SELECT 1', 'SELECT f(1)'))
    await called
    console.log('exit'); process.exit(0)
  `)
  t.is(stdout, 'exit\n')
})

test('a worker thread is ended while it runs statements, and the process goes on', async (t) => {
  const { stdout } = await node(`
    import { Worker } from 'node:worker_threads'
    const source = ${JSON.stringify(imports)} + \`
      import { parentPort } from 'node:worker_threads'
      const connection = Engine.create().database('a').connect()
      parentPort.postMessage('runs')
      for (;;) query(connection, 'SELECT 1')
    \`
    for (let i = 0; i < 8; i++) {
      const worker = new Worker(new URL('data:text/javascript,' + encodeURIComponent(source)))
      await new Promise((resolve, reject) => worker.once('message', resolve).once('error', reject))
      await worker.terminate()
    }
    console.log('goes on')
  `)
  t.is(stdout, 'goes on\n')
})

/** A function that does what the text says, on the loop or for a worker, which asks the loop and waits. */
const withFunction = (body: string): string => `
  const call = (n) => { ${body} }
  const engine = Engine.create({ functions: [{ name: 'f', arguments: 1, flags: 0, call }] })
  const database = engine.database('a')
  const many = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT f(i) + 1 FROM n) SELECT count(*) FROM n'
`

/** `called`: a worker is in its statement, and has had its first answer. */
const withCalledFunction = `
  let onCall
  const called = new Promise((resolve) => (onCall = resolve))
  ${withFunction('setImmediate(onCall); return n')}
`

test('a function may end the process, and a worker that waits for one holds it up no longer than a statement', async (t) => {
  for (const run of ["query(database.connect(), 'SELECT f(7)')", 'await queryOnWorker(database.connect(), many)']) {
    const source = `${withFunction("console.log('exit'); process.exit(0)")} ${run}; console.log('not reached')`
    t.is((await node(source)).stdout, 'exit\n')
  }
  const { stdout } = await node(`
    ${withCalledFunction}
    for (let i = 0; i < 3; i++) void queryOnWorker(database.connect(), many)
    await called
    console.log('exit'); process.exit(0)
  `)
  t.is(stdout, 'exit\n')
  const closed = await node(`
    ${withCalledFunction}
    const running = [1, 2, 3].map(() => queryOnWorker(database.connect(), many).catch((error) => error.message))
    await called
    await engine.close()
    console.log((await Promise.all(running)).join())
  `)
  t.is(closed.stdout, '9 interrupted,9 interrupted,9 interrupted\n')
})

test('the listeners of an exit that a function has begun are not ended with its time', async (t) => {
  const { stdout } = await node(`
    process.on('exit', () => {
      for (const end = performance.now() + 3000; performance.now() < end;);
      console.log('heard')
    })
    ${withFunction('process.exit(0)')}
    query(database.connect(), 'SELECT f(7)')
  `)
  t.is(stdout, 'heard\n')
})

test('a function that ends when its time is over is ended in itself, or not at all', async (t) => {
  const { stdout } = await node(`
    ${withFunction('for (const end = performance.now() + 1 + n / 400; performance.now() < end;); return n').replace('functions:', 'functionMsMax: 1, statementBudgetMs: 10000, functions:')}
    const connection = database.connect()
    performance.now() // Node loads it now, and not half of it in a function that is ended
    let answers = 0
    for (let i = 0; i < 300; i++) {
      try {
        query(connection, 'SELECT f(' + i + ')')
        answers++
      } catch (error) {
        if (/took longer than functionMsMax, 1 ms/.test(error.message)) answers++
      }
    }
    console.log(answers)
  `)
  t.is(stdout, '300\n')
})

test('an idle engine does not keep the process alive, a running statement does', async (t) => {
  const { stdout } = await node(`
    const database = Engine.create().database('a')
    const connection = database.connect()
    exec(connection, 'CREATE TABLE t(a)')
    replicate(database)
    const rows = await queryOnWorker(connection,
      'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 300000) SELECT count(*) FROM n')
    console.log(String(rows[0][0]))
  `)
  t.is(stdout, '300000\n')
})

test('garbage collection in any order gives everything back', async (t) => {
  const { stdout } = await node(
    `
    const used = () => process.memoryUsage().rss
    function round() {
      const engine = Engine.create({ statementBudgetMs: 10_000 })
      const database = engine.database('a')
      const connection = database.connect()
      exec(connection, 'CREATE TABLE t(a)')
      exec(connection, 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 16) INSERT INTO t SELECT zeroblob(60000) FROM n')
      database.openImage()
      database.restore(8192).write(new Uint8Array(5000))
      const kept = connection.prepare(Buffer.from('SELECT 1'))
      connection.keep(Buffer.from('SELECT 1'), kept)
      kept.statement.release()
      connection.prepare(Buffer.from('SELECT 2'))
      // It leads back to what asks it.
      database.serveWrites(() => database.connections && 0)
    }
    async function rounds(count) {
      for (let i = 0; i < count; i++) { round(); if (i % 5 === 0) { gc(); await new Promise(setImmediate) } }
      gc(); await new Promise(setImmediate); gc()
    }
    await rounds(60)
    const before = used()
    await rounds(120)
    const grown = used() - before
    console.log(grown < 60e6 ? 'flat' : 'grown by ' + grown)
  `,
    '--expose-gc',
  )
  t.is(stdout, 'flat\n')
})

for (const [name, column] of [
  ['runs', '1'],
  ['fails', 'json(char(0x7b))'],
])
  test(`a statement that is compiled again and ${name} keeps nothing of the names that its columns had`, async (t) => {
    const { stdout } = await node(
      `
      import { RowsBuffer } from ${JSON.stringify(new URL('connection.js', engine).href)}
      const connection = Engine.create({ statementBudgetMs: 10_000 }).database('a').connect()
      async function define(column) {
        await execOnWorker(connection, 'DROP VIEW IF EXISTS v')
        await execOnWorker(connection, 'CREATE TEMP VIEW v AS SELECT ' + column)
      }
      const kept = []
      async function rounds(count) {
        for (let i = 0; i < count; i++) {
          await define('1 AS ' + 'x'.repeat(500_000))
          const { statement } = connection.prepare(Buffer.from('SELECT * FROM v'))
          kept.push(statement)
          await statement.rowsOnWorker(new RowsBuffer())
          statement.reset()
          await define('${column} AS a')
          statement.rows(new RowsBuffer())
          if (i % 10 === 0) gc()
        }
        return process.memoryUsage().rss
      }
      const before = await rounds(40)
      const grown = (await rounds(200)) - before
      console.log(grown < 50e6 ? 'flat' : 'grown by ' + grown)
    `,
      '--expose-gc',
    )
    t.is(stdout, 'flat\n')
  })

test('a worker may run while nobody holds the engine any more', async (t) => {
  const { stdout } = await node(
    `
    let answer
    ;(() => {
      const connection = Engine.create().database('a').connect()
      answer = queryOnWorker(connection,
        'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 500000) SELECT count(*) FROM n')
    })()
    for (let i = 0; i < 5; i++) { gc(); await new Promise(setImmediate) }
    console.log(String((await answer)[0][0]))
  `,
    '--expose-gc',
  )
  t.is(stdout, '500000\n')
})

const threadSource = `
  ${imports}
  import { parentPort } from 'node:worker_threads'
  const engine = Engine.create()
  const database = engine.database('same name')
  const connection = database.connect()
  exec(connection, 'CREATE TABLE t(a)')
  for (let i = 0; i < 200; i++) exec(connection, 'INSERT INTO t VALUES(' + i + ')')
  replicate(database)
  const [[count]] = await queryOnWorker(connection, 'SELECT count(*) FROM t')
  for (let i = 0; i < 2; i++) void queryOnWorker(database.connect(), endless)
  {
    ${withFunction('return n')}
    for (let i = 0; i < 2; i++) void queryOnWorker(database.connect(), many)
  }
  parentPort.postMessage(Number(count))
  setInterval(() => {}, 1000)
`
const spinningSource = `
  ${imports}
  import { parentPort } from 'node:worker_threads'
  ${withFunction('while (n > 0);').replace('functions:', 'functionMsMax: 600000, functions:')}
  parentPort.postMessage(0)
  query(database.connect(), 'SELECT f(1)')
`

/** As a data: URL a module keeps its absolute imports. */
const moduleOf = (source: string): URL =>
  new URL(`data:text/javascript,${encodeURIComponent(source.replaceAll('"/', '"file:///'))}`)

test('a thread can be ended while it is in a function that does not end', async (t) => {
  const worker = new Worker(moduleOf(spinningSource))
  await new Promise((resolve, reject) => worker.once('message', resolve).once('error', reject))
  await worker.terminate()
  t.pass()
})

test('a thread that is ended while a function is over its time ends all the same', async (t) => {
  // Who waits for the system hears of neither end until it returns, and then of both at once.
  const source = `
    ${imports}
    import { readSync } from 'node:fs'
    import { parentPort, workerData } from 'node:worker_threads'
    const byte = Buffer.alloc(1)
    ${withFunction('parentPort.postMessage(0); readSync(workerData, byte)').replace('functions:', 'functionMsMax: 100, functions:')}
    try { query(database.connect(), 'SELECT f(1)') } finally { for (;;); }
  `
  const { stdout } = await node(`
    import { execFileSync } from 'node:child_process'
    import { once } from 'node:events'
    import fs from 'node:fs'
    import { Worker } from 'node:worker_threads'
    const dir = fs.mkdtempSync(${JSON.stringify(path.join(os.tmpdir(), 'dqlite-lifetime-'))})
    execFileSync('mkfifo', [dir + '/pipe'])
    const pipe = fs.openSync(dir + '/pipe', 'r+')
    fs.rmSync(dir, { recursive: true })
    const worker = new Worker(new URL(${JSON.stringify(moduleOf(source))}), { workerData: pipe })
    await once(worker, 'message')
    await new Promise((resolve) => setTimeout(resolve, 300)) // nothing tells that its time is over
    const ended = worker.terminate()
    fs.writeSync(pipe, 'x')
    await ended
    console.log('ended')
  `)
  t.is(stdout, 'ended\n')
})

test('a thread is ended while it loads the addon, and the process goes on', async (t) => {
  const source = `
    import { createRequire } from 'node:module'
    import { parentPort } from 'node:worker_threads'
    import ${JSON.stringify(new URL('../../lib/addon.js', import.meta.url).href)}
    const file = Object.keys(createRequire(process.execPath).cache).find((name) => name.endsWith('.node'))
    for (let loaded = 0; ; loaded++) {
      process.dlopen({ exports: {} }, file)
      if (loaded === 10) parentPort.postMessage(0) // its end comes anywhere in the loop
    }
  `
  const { stdout } = await node(`
    import { once } from 'node:events'
    import { Worker } from 'node:worker_threads'
    async function startAndEnd() {
      const worker = new Worker(new URL(${JSON.stringify(moduleOf(source))}))
      await once(worker, 'message')
      await worker.terminate()
    }
    for (let i = 0; i < 6; i++) await Promise.all([startAndEnd(), startAndEnd()])
    console.log('goes on')
  `)
  t.is(stdout, 'goes on\n')
})

test('a thread that is ended while the addon makes an object leaves nothing behind', async (t) => {
  // An object that nobody owns would keep the engine: its databases, and the thread that limits functions.
  const source = `
    import { parentPort } from 'node:worker_threads'
    import { addon } from ${JSON.stringify(new URL('../../lib/addon.js', import.meta.url).href)}
    const engine = new addon.Engine(1, 1, 1 << 20)
    engine.addFunctions([], () => {}, 1000)
    const name = Buffer.from('a')
    for (let made = 0; ; made++) {
      engine.database(name, true)
      if (made === 1000) parentPort.postMessage(0) // its end comes anywhere in the loop
    }
  `
  const { stdout } = await node(`
    import { once } from 'node:events'
    import { readdir } from 'node:fs/promises'
    import { Worker } from 'node:worker_threads'
    // Not readdirSync: libuv's own threads are there from the start so.
    const threads = async () => (await readdir('/proc/self/task')).length
    const before = await threads()
    async function startAndEnd() {
      const worker = new Worker(new URL(${JSON.stringify(moduleOf(source))}))
      await once(worker, 'message')
      await worker.terminate()
    }
    for (let i = 0; i < 5; i++) await Promise.all(Array.from({ length: 8 }, startAndEnd))
    while ((await threads()) > before); // one that was joined is listed for a moment longer
    console.log('nothing')
  `)
  t.is(stdout, 'nothing\n')
})

test('several threads load the addon, each with its own databases, and end while statements run', async (t) => {
  const url = moduleOf(threadSource)
  for (let round = 0; round < 3; round++) {
    const workers = Array.from({ length: 4 }, () => new Worker(url))
    const counts = await Promise.all(
      workers.map(
        (worker) =>
          new Promise<number>((resolve, reject) => {
            worker.once('message', resolve)
            worker.once('error', reject)
          }),
      ),
    )
    t.deepEqual(counts, [200, 200, 200, 200])
    await Promise.all(workers.map((worker) => worker.terminate()))
  }
})

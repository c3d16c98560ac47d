/** A link behaves as a socket does to those who hold its ends: order, pauses, back-pressure, ends. And the loop goes on. */
import { setImmediate as turn } from 'node:timers/promises'
import test from 'ava'
import { createLink } from '../../lib/network/link.js'
import { until } from '../app/support.js'

const bytes = (text: string): Buffer => Buffer.from(text)

test('what is written arrives within the call, in order, both ways', async (t) => {
  const expected = ['far a', 'near answer to a', 'far b', 'near answer to b']
  let heard: string[] = []
  // A machine that pauses in the middle makes the turn a long one, in which the rest waits: a few tries.
  for (let tries = 0; heard.length < expected.length && tries < 100; tries++) {
    await turn()
    heard = []
    const [near, far] = createLink()
    far.on('data', (chunk) => {
      heard.push(`far ${String(chunk)}`)
      far.write(bytes(`answer to ${String(chunk)}`))
    })
    near.on('data', (chunk) => heard.push(`near ${String(chunk)}`))
    near.write(bytes('a'))
    near.write(bytes('b'))
  }
  t.deepEqual(heard, expected)
})

test('nothing comes between chunks that are written together', (t) => {
  const [near, far] = createLink()
  const heard: string[] = []
  near.on('data', (chunk) => {
    if (heard.push(String(chunk)) === 1) far.write(bytes('c'))
  })
  far.cork()
  for (const text of ['a', 'b']) far.write(bytes(text))
  far.uncork()
  t.deepEqual(heard, ['a', 'b', 'c'])
})

test('a loop that only awaits answers does not keep timers waiting', async (t) => {
  const [near, far] = createLink()
  far.on('data', (chunk) => void far.write(chunk))
  let answer: () => void = () => undefined
  near.on('data', () => answer())
  let hasTicked = false
  const timer = setTimeout(() => (hasTicked = true), 1)
  t.teardown(() => clearTimeout(timer))
  for (let i = 0; !hasTicked && i < 10_000_000; i++)
    await new Promise<void>((resolve) => {
      answer = resolve
      near.write(bytes('?'))
    })
  t.true(hasTicked)
})

test('a paused end keeps what arrives, and asks the writer to wait when it is much', async (t) => {
  const [near, far] = createLink()
  let received = 0
  near.on('data', (chunk) => (received += chunk.byteLength))
  near.pause()
  t.true(near.isPaused())
  let hasDrained = false
  far.on('drain', () => (hasDrained = true))
  t.true(far.write(Buffer.alloc(1000)))
  t.false(far.write(Buffer.alloc(100_000)))
  t.true(far.writableNeedDrain)
  t.is(received, 0)
  near.resume()
  await until(() => hasDrained, 'drain')
  t.deepEqual([received, far.writableNeedDrain], [101_000, false])
})

test('bytes that may become others were copied, and that is told when they are taken, or never will be', async (t) => {
  const [near, far] = createLink()
  const heard: string[] = []
  const told: unknown[] = []
  near.on('data', (chunk) => heard.push(String(chunk)))
  near.pause()
  const reused = bytes('first')
  far.write(reused, (error) => told.push(error))
  reused.write('other')
  await turn()
  t.deepEqual(told, [])
  near.resume()
  await until(() => told.length === 1, 'told')
  t.deepEqual([heard, told], [['first'], [undefined]])
  near.pause()
  far.write(reused, (error) => told.push(error))
  near.destroy()
  far.write(reused, (error) => told.push(error))
  await until(() => told.length === 3, 'told of the end')
  t.true(told[1] instanceof Error && told[2] instanceof Error)
})

test('what was written before an orderly end still arrives, then the end', async (t) => {
  const [near, far] = createLink()
  const heard: string[] = []
  near.on('data', (chunk) => heard.push(String(chunk)))
  near.on('end', () => heard.push('end'))
  near.pause()
  far.write(bytes('last words'))
  far.destroySoon()
  near.resume()
  await until(() => heard.length === 2, 'the end')
  t.deepEqual(heard, ['last words', 'end'])
})

test('both ends hear of a destroyed link, once, and nothing arrives any more', async (t) => {
  const [near, far] = createLink()
  const heard: string[] = []
  near.on('data', () => heard.push('data'))
  near.on('close', () => heard.push('near closed'))
  far.on('data', () => heard.push('data'))
  far.on('end', () => heard.push('far ended'))
  near.destroy()
  near.destroy()
  t.true(near.destroyed)
  t.false(near.write(bytes('too late')))
  far.write(bytes('to nobody'))
  await until(() => heard.length >= 2, 'both')
  t.deepEqual(heard, ['near closed', 'far ended'])
})

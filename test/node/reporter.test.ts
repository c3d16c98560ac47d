import test from 'ava'
import { DqliteError } from '../../lib/errors.js'
import { Reporter } from '../../lib/node/reporter.js'

test('callbacks run when the step that has news for them is over: what they throw is not thrown into it', async (t) => {
  const told: string[] = []
  const options = { id: 1n, address: 'a:1', logger: undefined, onEvent: undefined, namesOf: () => undefined }
  const onWarning = (text: string) => void told.push(text)
  const onFailure = ({ message }: DqliteError) => void told.push(message)
  const failure = new DqliteError('DISK_FAILED', 'a failure')
  const reporter = new Reporter({ ...options, onWarning, onFailure })
  reporter.warning('a warning')
  reporter.failure(failure)
  t.deepEqual(told, [])
  await Promise.resolve()
  t.deepEqual(told, ['a warning', 'a failure'])
  new Reporter({ ...options, onWarning, onFailure: undefined }).failure(failure)
  await Promise.resolve()
  t.deepEqual(told.slice(2), ['a failure'], 'who wants warnings only hears of the end, too')
})

test('an address that a peer has chosen neither begins a line of the log nor steers a terminal', async (t) => {
  const told: string[] = []
  const line = (_: object, text: string) => void told.push(text)
  const reporter = new Reporter({
    id: 1n,
    address: 'a:1',
    logger: { debug: line, info: line, warn: line, error: line },
    onWarning: (text) => void told.push(text),
    onFailure: undefined,
    onEvent: undefined,
    namesOf: () => undefined,
  })
  const address = 'b:1\n\u001b[2J\rforged'
  reporter.warning(`${address} was refused`)
  reporter.event({ type: 'leader', term: 1, leader: { id: 2n, address } })
  await Promise.resolve()
  const shown = String.raw`b:1 \x1b[2J\x0dforged`
  t.deepEqual(told, [`${shown} was refused`, `${shown} leads`, `${shown} was refused`])
})

/** The order in which a bound of lost entries and a new term reach the disk, with a power loss at each step. */
import test from 'ava'
import { Persister } from '../../lib/node/persister.js'
import type { EntryId } from '../../lib/raft/types.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { type OpenedDirectory, openDataDirectory } from '../../lib/storage/open.js'

const open = (disk: FaultyDisk): Promise<OpenedDirectory> =>
  openDataDirectory({ dir: '/data', disk, autoRecovery: true, logCacheBytesMax: 1 << 20, segmentBytes: 16 * 1024 })

const unused = (): never => {
  throw new Error('not for a Ready of a term alone')
}

/** A member in term 3, with a vote, stores `loss` and term 5. What each start finds, as `term/term of the bound`. */
async function foundAfterPowerLosses(loss: EntryId): Promise<string[]> {
  const found = new Set<string>()
  for (let at = 1, hasFailed = true; hasFailed; at++) {
    const disk = new FaultyDisk({ seed: at })
    const first = await open(disk)
    await first.metadata.save({ term: 3, votedFor: 2n })
    await first.close()
    const directory = await open(disk)
    hasFailed = false
    const persister = new Persister({
      directory,
      takeReceived: unused,
      install: unused,
      send: () => undefined,
      isRunning: () => true,
      hasFailed: () => false,
      onAppended: unused,
      onAppendFailed: unused,
      onFailure: () => (hasFailed = true),
    })
    let steps = 0
    disk.fault = ({ path }) => (/catch-up|metadata|^\/data$/.test(path) && ++steps >= at ? 'crash' : undefined)
    persister.noteLoss(loss)
    const nothing = { entries: [], messages: [], messagesAfterPersist: [], committed: [], reads: [], outcomes: [] }
    persister.persist({ vote: { term: 5, votedFor: undefined }, ...nothing })
    await persister.settled
    disk.fault = undefined
    disk.crash()
    const again = await open(disk)
    found.add(`${again.restored.term}/${again.restored.forgotten?.term ?? 'none'}`)
    await again.close()
  }
  return [...found].sort()
}

test('a bound that the vote has shown is there before a new term takes that vote away', async (t) => {
  t.deepEqual(await foundAfterPowerLosses({ term: 3, index: Infinity }), ['3/3', '3/none', '5/3'])
})

for (const term of [4, 5])
  test(`one of a later term is not there before it, which a start would take for a lost vote: ${term}`, async (t) => {
    t.deepEqual(await foundAfterPowerLosses({ term, index: 9 }), ['3/none', `5/${term}`, '5/none'])
  })

/** Trials of the ways to other members: who shares which. */
import test from 'ava'
import { Ways } from '../../lib/network/ways.js'
import type { Server } from '../../lib/raft/types.js'

const voter = (id: bigint, address: string): Server => ({ id, address, role: 'voter' })

test('who asks amid a trial hears of the members that it has named, and each is dialled once', async (t) => {
  const dialled: string[] = []
  const ways = new Ways((address) => {
    dialled.push(address)
    return Promise.reject(new Error(`no way to ${address}`))
  })
  const [before, after] = await Promise.all([
    ways.findBroken([voter(2n, 'b'), voter(3n, 'c')]),
    ways.findBroken([voter(2n, 'b'), voter(3n, 'moved'), voter(4n, 'd')]),
  ])
  const broken = (to: string, address: string) => ({ to, why: `no way to ${address}` })
  t.deepEqual(before, [broken('2', 'b'), broken('3', 'c')])
  t.deepEqual(after, [broken('2', 'b'), broken('3', 'moved'), broken('4', 'd')])
  t.deepEqual(dialled, ['b', 'c', 'moved', 'd'])
  await ways.findBroken([voter(2n, 'b')])
  t.is(dialled.length, 5, 'nothing is remembered')
})

/** For how long a full disk stays so for the sake of a snapshot, look by look. Whole nodes: small-disk.test.ts. */
import test from 'ava'
import { ReturningRoom } from '../../lib/node/returning-room.js'

const segmentBytes = 8
const wantedBytes = 1000

/** Writers have just been given 20 bytes. */
async function given() {
  const state = { nowMs: 0, freeBytes: 20, takenBytes: 0, term: 1, commitIndex: 1, termAt: () => 1 }
  const returning = new ReturningRoom({
    directory: { segmentBytes, freeBytes: () => Promise.resolve(state.freeBytes) },
    log: state,
    raft: state,
    clock: () => state.nowMs,
    onStep: () => undefined,
  })
  /** A look every second. Gives the seconds until writers get what there is. */
  const wait = async (meanwhile?: (second: number) => void): Promise<number> => {
    let seconds = 0
    while (seconds < 3000 && (await returning.isComing(wantedBytes))) {
      state.nowMs += 1000
      seconds++
      meanwhile?.(seconds)
    }
    return seconds
  }
  await wait()
  return { state, wait }
}

const step = { takenBytes: 18, freeBytes: 22 }

for (const [what, then, seconds] of [
  ['more has come, and writers have used what they got', step, 300],
  ['they have used little of it', { takenBytes: 5, freeBytes: 35 }, 3],
  ["only what is left of it is there, after another's file", { takenBytes: 12, freeBytes: 8 }, 3],
  ['they got it long ago', { ...step, nowMs: 400_000 }, 3],
  ['a new leader has yet to commit', { ...step, term: 2 }, 3],
  ['all that the snapshot needs has come', { ...step, freeBytes: wantedBytes }, 0],
] as const)
  test(`writers wait for ${seconds} s if ${what}`, async (t) => {
    const { state, wait } = await given()
    Object.assign(state, then)
    t.is(await wait(), seconds)
  })

for (const [what, atSecond200, seconds] of [
  ['a further step prolongs the wait', { freeBytes: step.freeBytes + segmentBytes }, 500],
  ['less than a segment does not', { freeBytes: step.freeBytes + segmentBytes - 1 }, 300],
  ['a new term ends it', { term: 2 }, 200],
] as const)
  test(what, async (t) => {
    const { state, wait } = await given()
    Object.assign(state, step)
    t.is(await wait((second) => void (second === 200 && Object.assign(state, atSecond200))), seconds)
  })

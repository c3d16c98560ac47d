/**
 * Seeds of the simulator of whole nodes that once failed, for a reason in the product or in the simulator, and what they had
 * found. They are always run. A seed finds its bug only as long as nothing else changes: `pinnedBy` names the test that pins it a second
 * time, or this one where there is none yet.
 */
import type { Habit } from './plan.js'
import type { RunOptions } from './simulate.js'

const readers = ['followers', 'watcher'] as const satisfies readonly Habit[]
const lurking = ['stragglers', 'ambushes'] as const satisfies readonly Habit[]
const sinceDisorder = ['duplication', 'reordering', ...readers] as const satisfies readonly Habit[]
/** Habits that runs did not have yet when these failed: with them others would happen. */
const later = [
  'rivals',
  'absence',
  'ageing',
  'narrow',
  'compaction',
  'paging',
  'crowds',
  'shortage',
  'direct',
  'busy',
  ...lurking,
  ...sinceDisorder,
] as const satisfies readonly Habit[]

export const pastFailures: readonly { readonly run: RunOptions; readonly found: string; readonly pinnedBy: string }[] =
  [
    {
      run: { seed: 174, without: later },
      found: 'a vote that was written and not synced was believed after a restart, and lost by a power loss later',
      pinnedBy: 'metadata-store.test.ts',
    },
    {
      run: { seed: 136, without: later },
      found: 'a node that had stopped taking part went on to acknowledge what its disk had got',
      pinnedBy: 'disk.test.ts',
    },
    {
      run: { seed: 20262752, without: later },
      found: 'a snapshot that came twice while it was installed was kept for ever, and no later one was taken',
      pinnedBy: 'follower.test.ts',
    },
    {
      run: { seed: 1795244162, keep: [36, 37, 38], without: later },
      found: 'a queued writer was refused twice when leadership was lost, and the node stopped by an assertion',
      pinnedBy: 'executor.test.ts',
    },
    {
      run: {
        seed: 1795246433,
        keep: [5, 7, 9, 10, 13],
        without: ['splitting', 'refusal', 'drift', 'transactions', 'padding', 'tiny', ...later],
      },
      found: 'a request of several statements was refused for want of room after the first of them was in the log',
      pinnedBy: 'executor.test.ts',
    },
    {
      run: { seed: 1795253990, keep: [0, 2], without: later },
      found: 'stopped while its disk was full, a node wrote entries of a term that it had not stored',
      pinnedBy: 'disk.test.ts',
    },
    {
      run: { seed: 20263205, without: later },
      found: 'after a damaged voter of two the simulator took an old configuration for the one that has to be won',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 50000142, damage: true, without: later },
      found: 'the simulator let the last closed segment vanish before an open one, which no format can show',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 1797514531, without: later },
      found: 'the simulator forgot all of a write that was cut while it was under way, also what was left of it',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: {
        seed: 1797739324,
        brief: true, // it took twice as long then
        keep: [1, 2, 3, 4, 5, 14, 15, 23],
        without: ['loss', 'splitting', 'refusal', 'corruption', 'drift', 'transactions', 'tiny', ...later],
      },
      found: 'who had taken the place of a removed member was refused when it was started before it had the whole log',
      pinnedBy: 'foreign-id.test.ts',
    },
    {
      run: {
        seed: 1798122905,
        damage: true,
        keep: [1, 2, 4, 8, 12],
        without: ['splitting', 'refusal', 'corruption', 'drift', 'transactions', 'padding', 'tiny', 'timing', ...later],
      },
      found: 'after its last closed segment was set aside, which a snapshot covers, a log went on under wrong numbers',
      pinnedBy: 'recovery.test.ts',
    },
    {
      run: {
        seed: 1798145838,
        damage: true,
        keep: [2, 4, 5, 8, 12, 13, 14, 24, 28, 29, 38, 47, 57],
        without: [
          'splitting',
          'refusal',
          'corruption',
          'drift',
          'transactions',
          'padding',
          'tiny',
          'timing',
          'rivals',
          'absence',
          'paging',
          'crowds',
        ],
      },
      found: 'after the damage of both voters the simulator waited for a third one, which had been replaced',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: {
        seed: 1798144912,
        damage: true,
        keep: [0, 1, 2, 3, 10, 14, 35, 39, 40, 42, 53, 62, 64, 65, 66, 67],
        without: ['splitting', 'corruption', 'timing', ...later],
      },
      found:
        'who had taken the place of a removed member was refused when it was started while it fetched its log again',
      pinnedBy: 'foreign-id.test.ts',
    },
    {
      run: { seed: 10009, without: ['narrow', 'compaction', ...sinceDisorder] },
      found: 'a truncation took a segment away from which committed entries were being read, and the node stopped',
      pinnedBy: 'log-store.test.ts',
    },
    {
      run: { seed: 78000206, damage: true, without: sinceDisorder },
      found: 'the simulator looked for a late vote of a removed member on the disk of the one that had replaced it',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 92000080, damage: true, without: readers },
      found:
        'a bit in the length of CONNECT switched the checksums of its connection off, and a damaged entry was stored',
      pinnedBy: 'listener.test.ts',
    },
    {
      run: { seed: 710462, damage: true, brief: true, without: readers },
      found: 'an error of the disk while an unwanted snapshot was deleted came out as an internal error',
      pinnedBy: 'leftovers.test.ts',
    },
    {
      run: { seed: 99900369, damage: true, without: readers },
      found:
        'beside a voter that had lost entries each transfer that failed left a barrier in a log that committed nothing',
      pinnedBy: 'transfer.test.ts',
    },
    {
      run: { seed: 99950172, damage: true, keep: [5, 8, 9] },
      found: 'a client never found the leader again once all members that it had learned of had become stand-bys',
      pinnedBy: 'discovery.test.ts',
    },
    {
      run: { seed: 1798441882, brief: true, keep: [], without: ['paging', 'crowds', 'ailments', 'direct', 'busy'] },
      found: 'the simulator asked two rival leaders for a table that it had not made yet',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 201000962, crowds: true, brief: true, without: ['ailments', 'direct', 'busy'] },
      found: 'the simulator compared databases that had been closed',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 1798493414, brief: true, without: ['ailments', 'direct', 'busy'] },
      found:
        'a client heard of no member that was added while its sessions lasted, and lost the cluster with the others',
      pinnedBy: 'discovery.test.ts',
    },
    {
      run: { seed: 1800003411, brief: true, without: ['ailments', 'shortage', 'direct', 'busy'] },
      found: 'without a further write no checkpoint came, and pages that had been replaced stayed in memory',
      pinnedBy: 'executor.test.ts',
    },
    {
      run: { seed: 1900002405, brief: true, without: ['ailments', 'direct', 'busy', ...lurking] },
      found: 'a candidate whose disk stood still raised the term again and again, and nobody else came to campaign',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 1920003863, damage: true, brief: true, without: ['ailments', 'direct', 'busy', ...lurking] },
      found: 'so did one to whom such a member promised its vote',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 1920005096, damage: true, brief: true, without: ['ailments', 'direct', 'busy'] },
      found: 'a leader whose disk was full and stood still kept a voter waiting, and so had no heir',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 1930016572, brief: true, without: ['ailments', 'direct', 'busy', ...lurking] },
      found: 'a leader whose disk stood still believed for good that the disk of the voter who waited for it was full',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 1960002375, brief: true, window: '1', without: ['ailments', 'direct', 'busy'] },
      found: 'one that had nothing to write did not notice that its reads stood still',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 2800059450, brief: true, window: '1', without: ['direct', 'busy'] },
      found: 'a new leader behind a narrow link tried to hand over before its barrier was committed',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 1798774209, brief: true, without: ['direct', 'busy', ...lurking] },
      found: 'a call whose time ended after its database had gone with a leadership said NOT_FOUND',
      pinnedBy: 'client.test.ts',
    },
    {
      run: { seed: 1798886093, brief: true, without: ['direct', 'busy'] },
      found: 'the simulator wanted a leader to make way for a voter that nobody could tell from a dead one',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 1799053628, brief: true },
      found: 'a voter that had had no room for a snapshot refused the next one for minutes after room had come',
      pinnedBy: 'snapshot-keeper.test.ts',
    },
    {
      run: { seed: 3700001435, brief: true },
      found: 'behind a narrow link a leader sent the entries of a probe with each heartbeat, while older answers came',
      pinnedBy: 'leader.test.ts',
    },
    {
      run: { seed: 1799064807, brief: true, without: lurking },
      found: 'a member whose log failed at each write was started again and again, and won every election',
      pinnedBy: 'backoff.test.ts',
    },
    {
      run: { seed: 3800002818, brief: true },
      found: 'the simulator let a snapshot pause for less than a turn of its sender, and no warning named that limit',
      pinnedBy: 'transport.test.ts',
    },
    {
      run: { seed: 4100014362, brief: true, window: 'max' },
      found: 'the simulator counted voters by a change that only a standby had',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 4230003206, brief: true, damage: true },
      found: 'the simulator wanted clients served that knew only a member which no longer started',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 4250007055, brief: true, without: lurking },
      found: 'a leader that had stepped down while its disk hung began to send snapshots when that went on',
      pinnedBy: 'sender.test.ts',
    },
    {
      run: { seed: 1799542123, brief: true },
      found: 'the simulator wanted a leader to make way for a voter that only former voters heard',
      pinnedBy: 'simulator.test.ts',
    },
    {
      run: { seed: 1799590712, brief: true },
      found: 'a leader that had given up its vote, and could not commit that for its disk, never stepped down',
      pinnedBy: 'simulator.test.ts',
    },
  ]

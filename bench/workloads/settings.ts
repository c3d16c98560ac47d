/** Options of ours side by side, each with the loads that tell them apart: what the defaults were chosen by. */
import { limitsOf } from '../../lib/simulator/window.js'
import type { DqliteSystem } from '../systems/dqlite-cluster.js'
import type { LoadCase } from './load.js'

export const withLimits = (name: string, limits: Readonly<Record<string, number>>): DqliteSystem => ({
  name,
  flags: Object.entries(limits).map(([limit, value]) => `--set=${limit}=${value}`),
})

export const settingCases: readonly {
  readonly systems: readonly DqliteSystem[]
  readonly loads: readonly LoadCase[]
}[] = [
  {
    systems: [
      withLimits('window of 1 entry', limitsOf('1')),
      withLimits('of 4 entries, 256 KiB', { pipelineEntriesMax: 4, pipelineBytesMax: 256 * 1024 }),
      withLimits('of 16 entries, 2 MiB', { pipelineEntriesMax: 16, pipelineBytesMax: 2 * 1024 * 1024 }),
      withLimits('default window', {}),
      withLimits('largest window', limitsOf('max')),
    ],
    loads: [1, 256].map((clients) => ({ kind: 'insert', clients })),
  },
  {
    systems: ['lease', 'readIndex', 'local'].map((name) => ({ name, flags: [`--read-consistency=${name}`] })),
    loads: [1, 16].map((clients) => ({ kind: 'select', clients })),
  },
]

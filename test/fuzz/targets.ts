/** All targets that run on Node. Those of native code under sanitizers are native/fuzz_targets.cc's. */
import {
  contentTarget,
  directoryTarget,
  fileNameTarget,
  frameTarget,
  metadataTarget,
  segmentTarget,
  catchUpTarget,
  serversTarget,
  snapshotMetaTarget,
  walImageTarget,
} from './disk-targets.js'
import { applyTarget, checkedPeerTarget, entryTarget, peerTarget } from './peer-targets.js'
import { parametersTarget, requestTarget, responseTarget, rowsTarget } from './protocol-targets.js'
import type { Target } from './target.js'
import { csvTarget, yamlTarget, dumpTarget, metricsTarget } from './tool-targets.js'

export const targets: readonly Target[] = [
  requestTarget,
  responseTarget,
  rowsTarget,
  parametersTarget,
  peerTarget,
  checkedPeerTarget,
  entryTarget,
  applyTarget,
  segmentTarget,
  metadataTarget,
  fileNameTarget,
  catchUpTarget,
  serversTarget,
  snapshotMetaTarget,
  contentTarget,
  frameTarget,
  walImageTarget,
  directoryTarget,
  dumpTarget,
  metricsTarget,
  csvTarget,
  yamlTarget,
]

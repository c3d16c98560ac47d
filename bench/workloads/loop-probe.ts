/** Loaded first by a node: tells for how long its event loop was held. Knows nothing of the node. */
import { serveProbe } from '../probe.js'
import { watchLoop } from './loop-watch.js'

const watch = watchLoop()
serveProbe(() => watch.take())

/**
 * Loaded first by a node under check (`node --import`): counts the bytes that JavaScript allocates, garbage included, and
 * says them to whoever asks. Knows nothing of the node.
 *
 * Between two collections the used heap only grows; so what was allocated is the sum of that growth (V8 says the used heap
 * before and after each collection).
 */
import v8 from 'node:v8'
import { isMainThread } from 'node:worker_threads'
import { serveProbe } from '../probe.js'

if (isMainThread) {
  let profiler = new v8.GCProfiler()
  profiler.start()
  let allocatedBytes = 0
  let usedBytes = v8.getHeapStatistics().used_heap_size
  const take = () => {
    for (const { beforeGC, afterGC } of profiler.stop().statistics) {
      allocatedBytes += beforeGC.heapStatistics.usedHeapSize - usedBytes
      usedBytes = afterGC.heapStatistics.usedHeapSize
    }
    const nowBytes = v8.getHeapStatistics().used_heap_size
    allocatedBytes += nowBytes - usedBytes
    usedBytes = nowBytes
    profiler = new v8.GCProfiler()
    profiler.start()
    return allocatedBytes
  }
  serveProbe(take)
}

/** The processors that a process may use, by files as the kernel writes them. */
import test from 'ava'
import { usableProcessors } from '../../lib/engine/processors.js'

const of64 = (groups: string, files: Record<string, string>): number =>
  usableProcessors(
    (file) => (file === '/proc/self/cgroup' ? groups : (files[file.replace('/sys/fs/cgroup/', '')] ?? '')),
    64,
  )

test('a quota counts, rounded up, and the least of the groups above', (t) => {
  t.is(of64('0::/\n', { 'cpu.max': '250000 100000\n' }), 3)
  t.is(of64('0::/\n', { 'cpu.max': '10000 100000\n' }), 1)
  t.is(of64('0::/a/b\n', { 'a/b/cpu.max': '800000 100000\n', 'a/cpu.max': '200000 100000\n' }), 2)
})

test('so does one of version 1, where a container sees its group as the root', (t) => {
  const files = { 'cpu/cpu.cfs_quota_us': '400000\n', 'cpu/cpu.cfs_period_us': '100000\n' }
  t.is(of64('3:cpuset:/\n2:cpu,cpuacct:/docker/1f\n0::/\n', files), 4)
  t.is(of64('3:cpuset:/\n', files), 64)
})

test('without a quota, or with a larger one, all count', (t) => {
  t.is(of64('', {}), 64)
  t.is(of64('0::/\n', { 'cpu.max': 'max 100000\n' }), 64)
  t.is(of64('0::/\n', { 'cpu.max': '9900000 100000\n' }), 64)
  t.is(of64('1:cpu:/\n', { 'cpu/cpu.cfs_quota_us': '-1\n', 'cpu/cpu.cfs_period_us': '100000\n' }), 64)
})

/** How a start finds its way to write the log, in a process for which some calls of the C library are others. */
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import path from 'node:path'
import { promisify } from 'node:util'
import test, { type ExecutionContext } from 'ava'
import { temporaryDirectory } from '../support/temporary.js'

const run = promisify(execFile)
const headers = ['dlfcn', 'errno', 'signal', 'stdarg', 'sys/syscall', 'unistd']

/** What the process says: its warnings, then the method, or the code of the error. At SIGUSR2 it makes the file `heard`. */
async function tried(t: ExecutionContext, replaced: string, logWriter = ''): Promise<string> {
  const cwd = temporaryDirectory(t)
  await writeFile(path.join(cwd, 'calls.c'), headers.map((name) => `#include <${name}.h>\n`).join('') + replaced)
  await run(process.env['CC'] ?? 'cc', ['-D_GNU_SOURCE', '-shared', '-fPIC', '-o', 'calls.so', 'calls.c'], { cwd })
  const program = `
    import { writeFileSync } from 'node:fs'
    import { NodeDisk } from ${JSON.stringify(new URL('../../lib/storage/disk.js', import.meta.url))}
    process.on('SIGUSR2', () => writeFileSync('heard', ''))
    console.log(await new NodeDisk({ onWarning: console.log }).appendWriter('.').then(({ method }) => method, ({ code }) => code))
  `
  const env = {
    ...process.env,
    DQLITE_LOG_WRITER: logWriter,
    LD_PRELOAD: `${process.env['LD_PRELOAD'] ?? ''} ./calls.so`, // a sanitizer must be the first
  }
  const { stdout } = await run(process.execPath, ['--input-type=module', '-e', program], { cwd, env, timeout: 60_000 })
  return stdout.trim()
}

const failingSync = (code: string): string => `int fdatasync(int fd) { errno = ${code}; return -1; }`

function failingAtFirst(call: 'fdatasync' | 'pwrite64', code: string, times: number): string {
  const fails = `static int calls; if (++calls <= ${times}) { errno = ${code}; return -1; }`
  if (call === 'fdatasync') return `int fdatasync(int fd) { ${fails} return 0; }`
  const write = `(int fd, const void* from, size_t bytes, off_t at) { ${fails} return syscall(SYS_pwrite64, fd, from, bytes, at); }`
  return `ssize_t pwrite${write}\n#ifdef __GLIBC__\nssize_t pwrite64${write}\n#endif`
}

const warning = 'a trial write by thread has failed with EIO: look at the disk (dmesg, smartctl)'

test('the loop goes on while the disk takes its time', async (t) => {
  const waitsForLoop = `
    int fdatasync(int fd) {
      kill(getpid(), SIGUSR2);
      while (access("heard", F_OK) != 0) usleep(1000);
      return 0;
    }`
  t.is(await tried(t, waitsForLoop, 'thread'), 'thread')
})

test('where io_uring is forbidden, as by Docker, the thread writes', async (t) => {
  const forbidding = `
    long syscall(long number, ...) {
      if (number == SYS_io_uring_setup) { errno = EPERM; return -1; }
      long a[6];
      va_list rest;
      va_start(rest, number);
      for (int i = 0; i < 6; i++) a[i] = va_arg(rest, long);
      va_end(rest);
      return ((long (*)(long, ...))dlsym(RTLD_NEXT, "syscall"))(number, a[0], a[1], a[2], a[3], a[4], a[5]);
    }`
  t.is(await tried(t, forbidding), 'thread')
})

test('a full disk passes the trial, a broken one does not', async (t) => {
  const said = await Promise.all(['ENOSPC', 'EDQUOT', 'EIO'].map((code) => tried(t, failingSync(code), 'thread')))
  t.deepEqual(said, ['thread', 'thread', `${warning}\n${warning}\nEIO`])
})

test('a disk that has failed one trial and passes the next is used, with a warning', async (t) => {
  t.is(await tried(t, failingAtFirst('fdatasync', 'EIO', 1), 'thread'), `${warning}\nthread`)
})

test('a write or a sync that is interrupted is made again, but not for ever', async (t) => {
  const interrupted = (['pwrite64', 'fdatasync'] as const).flatMap((call) =>
    [99, 1000].map((times) => tried(t, failingAtFirst(call, 'EINTR', times), 'thread')),
  )
  t.deepEqual(await Promise.all(interrupted), ['thread', 'EINTR', 'thread', 'EINTR'])
})

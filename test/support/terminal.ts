/**
 * A program at a pseudo-terminal, driven by steps: wait until it has shown a text, then type. Python has the terminal;
 * where it is absent, `terminalMissing` says so.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'

const driver = `
import codecs, fcntl, json, os, pty, select, struct, subprocess, sys, termios, time
steps, argv = json.loads(sys.argv[1]), sys.argv[2:]
master, slave = pty.openpty()
fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack('HHHH', 40, 200, 0, 0))
before = termios.tcgetattr(slave)
def own():
    os.setsid()
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
child = subprocess.Popen(argv, stdin=slave, stdout=slave, stderr=slave, preexec_fn=own)
seen, start, endAt, failure = '', 0, time.time() + 60, None
decoder = codecs.getincrementaldecoder('utf8')('replace') # a read may end within a letter
def more():
    global seen
    ready, _, _ = select.select([master], [], [], 0.1)
    if ready: seen += decoder.decode(os.read(master, 65536))
    return bool(ready)
tabAt = None
for text, typed in steps:
    while failure is None:
        at = seen.find(text, start)
        if at >= 0:
            start = at + len(text)
            break
        more()
        # As a person does: a shell offers no names if the cluster has not told them in a second.
        if tabAt is not None and time.time() > tabAt + 5:
            os.write(master, bytes([9]))
            tabAt = time.time()
        if time.time() > endAt: failure = 'never saw ' + repr(text)
    if failure: break
    os.write(master, typed.encode())
    tabAt = time.time() if typed.endswith(chr(9)) else None
while failure is None and child.poll() is None:
    more()
    if time.time() > endAt: failure = 'did not end'
if child.poll() is None: child.kill()
child.wait()
while more(): pass
print(json.dumps({'output': seen, 'status': child.returncode, 'isSane': termios.tcgetattr(slave) == before, 'failure': failure}))
`

const python = 'python3'

export const terminalMissing: string | undefined =
  spawnSync(python, ['-c', 'import pty, termios']).status === 0 ? undefined : 'python3 with its pty module is not here'

export interface TerminalRun {
  readonly output: string
  readonly status: number
  /** The terminal is as it was before the program. */
  readonly isSane: boolean
  /** A text that was never shown, or no end. */
  readonly failure: string | null
}

/** Each step: the text to wait for, behind that of the step before; what is typed then. */
export async function atTerminal(
  argv: readonly string[],
  steps: readonly (readonly [shown: string, typed: string])[],
  environment: Readonly<Record<string, string>> = {},
): Promise<TerminalRun> {
  const child = spawn(python, ['-c', driver, JSON.stringify(steps), ...argv], {
    stdio: ['ignore', 'pipe', 'inherit'],
    env: { ...process.env, TERM: 'xterm', ...environment },
  })
  let text = ''
  child.stdout.setEncoding('utf8').on('data', (part: string) => (text += part))
  await once(child, 'close')
  return JSON.parse(text) as TerminalRun
}

/** A server of somebody else as a child process: runs until it says that it is ready, ends on SIGTERM. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { cleanUp } from '../clean-up.js'

const readyMs = 30_000
const lastWordsCharactersMax = 4096

/** Waits for a line on standard output or standard error that matches. */
export async function startServer(program: string, args: readonly string[], ready: RegExp): Promise<ChildProcess> {
  if (cleanUp.isEnding) throw new Error('interrupted')
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  cleanUp.addChild(child)
  let text = ''
  await new Promise<void>((resolve, reject) => {
    const timer = setTimeout(() => {
      reject(new Error(`${program} was not ready after ${readyMs} ms: ${text}`))
    }, readyMs)
    const listen = (chunk: string) => {
      text = (text + chunk).slice(-lastWordsCharactersMax)
      if (!ready.test(text)) return
      clearTimeout(timer)
      resolve()
    }
    child.stdout.setEncoding('utf8').on('data', listen)
    child.stderr.setEncoding('utf8').on('data', listen)
    child.once('error', reject)
    child.once('close', () => {
      clearTimeout(timer)
      reject(new Error(`${program} ended: ${text.trim().split('\n').pop() ?? ''}`))
    })
  })
  return child
}

export const hasEnded = (child: ChildProcess): boolean => child.exitCode !== null || child.signalCode !== null

export async function stopServer(child: ChildProcess, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
  if (hasEnded(child)) return
  child.kill(signal)
  await once(child, 'close')
}

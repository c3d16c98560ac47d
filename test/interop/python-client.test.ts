/**
 * The Python packages for dqlite against three of our nodes (client-protocol §20). The script (python/main.py) says what
 * it checks; here it gets an environment of its own with the packages, a cluster, and is believed. Skipped where Python
 * is too old or the packages cannot be had, as without a network.
 */
import test from 'ava'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { homedir, tmpdir } from 'node:os'
import path from 'node:path'
import { projectRoot } from '../../bench/machine.js'
import { runForeignClient } from '../support/foreign-client.js'

const packages = ['dqlite-dbapi==0.8.0', 'dqlite-client==0.8.0', 'dqlite-wire==0.8.0']
const installMs = 40_000
const busyTimeoutMs = 300
const isNewEnough = 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 13))'

const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-python-'))
process.on('exit', () => rmSync(dir, { recursive: true, force: true }))

/** Also where pyenv keeps those that are not in the path. */
function findPython(): string | undefined {
  const versions = path.join(process.env['PYENV_ROOT'] ?? path.join(homedir(), '.pyenv'), 'versions')
  let installed: string[] = []
  try {
    installed = readdirSync(versions).map((version) => path.join(versions, version, 'bin/python3'))
  } catch {
    // No pyenv.
  }
  const candidates = ['python3', 'python3.13', 'python3.14', ...installed.reverse()]
  return candidates.find((python) => spawnSync(python, ['-c', isNewEnough], { stdio: 'ignore' }).status === 0)
}

const python = path.join(dir, 'venv/bin/python')

function whyNot(): string | undefined {
  const found = findPython()
  if (found === undefined) return 'Python 3.13 is not installed'
  // To put pip into the environment takes longer than all the rest: that of the system does, where there is one.
  const hasPip = spawnSync(found, ['-c', 'import pip'], { stdio: 'ignore' }).status === 0
  const install = [
    'install',
    '--quiet',
    '--no-compile',
    '--disable-pip-version-check',
    '--retries',
    '0',
    '--timeout',
    '10',
  ]
  for (const [program, args] of [
    [found, ['-m', 'venv', ...(hasPip ? ['--without-pip'] : []), path.join(dir, 'venv')]],
    [hasPip ? found : python, ['-m', 'pip', '--python', python, ...install, ...packages]],
  ] as const) {
    const { status, stderr, error } = spawnSync(program, args, { encoding: 'utf8', timeout: installMs })
    if (status !== 0)
      return `its packages cannot be had: ${error?.message ?? stderr.trim().split('\n').pop() ?? 'no message'}`
  }
  return undefined
}

const missing = whyNot()
if (missing !== undefined) console.log(`interop with the Python client is skipped: ${missing}`)
const wherePackagesAre = missing === undefined ? test : test.skip

wherePackagesAre("Python's driver, client and codec work with three of our nodes", async (t) => {
  t.timeout(120_000)
  await runForeignClient(t, {
    program: python,
    args: (addresses, pids) => [path.join(projectRoot, 'test/interop/python/main.py'), addresses, pids],
    environment: { PYTHONDONTWRITEBYTECODE: '1' },
    dir,
    flags: ['--set', `busyTimeoutMs=${busyTimeoutMs}`],
  })
})

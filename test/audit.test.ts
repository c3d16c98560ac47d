/** `npm run audit` with registries that find nothing, find something, and do not answer. */
import test from 'ava'
import { spawnSync } from 'node:child_process'
import { symlink, writeFile } from 'node:fs/promises'
import path from 'node:path'
import { temporaryDirectory } from './support/temporary.js'

const script = path.resolve(import.meta.dirname, '../../scripts/audit.mjs')

const cases: readonly (readonly [string, string, number, RegExp])[] = [
  ['nothing', '{"auditReportVersion":2,"vulnerabilities":{}}', 0, /^audit: 0 packages with known vulnerabilities\n$/],
  [
    'something',
    '{"vulnerabilities":{"left":{"name":"left","severity":"high","range":"<1.2"}}}',
    1,
    /^audit: high: left <1\.2\naudit: 1 packages/,
  ],
  [
    'a registry that refuses',
    '{"message":"405 Method Not Allowed - POST https://host.example/x","statusCode":405}',
    77,
    /^audit: NOT CHECKED, .*: 405 Method Not Allowed\n$/,
  ],
  ['no answer at all', '', 77, /^audit: NOT CHECKED, .*: no report\n$/],
]
for (const [name, answer, expected, words] of cases)
  test(`known vulnerabilities: ${name}`, async (t) => {
    const dir = temporaryDirectory(t)
    // An npm that says what this registry would make it say.
    await writeFile(path.join(dir, 'npm'), `#!${process.execPath}\nprocess.stdout.write(${JSON.stringify(answer)})\n`, {
      mode: 0o755,
    })
    await symlink(process.execPath, path.join(dir, 'node'))
    const { status, stdout } = spawnSync(process.execPath, [script], { encoding: 'utf8', env: { PATH: dir } })
    t.regex(stdout, words)
    t.is(status, expected)
  })

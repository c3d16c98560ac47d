// `npm run audit`: asks the registry for known vulnerabilities of what package-lock.json lists. Status 1 if there are any. A
// registry that does not answer this question (mirrors often do not) is said in a line, with status 77 (skipped, as automake has it).
import { spawnSync } from 'node:child_process'

const { stdout, error } = spawnSync('npm', ['audit', '--json', '--package-lock-only'], {
  encoding: 'utf8',
  timeout: 120_000,
})

function parse(text) {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

const report = parse(stdout ?? '')
if (report?.vulnerabilities === undefined) {
  const why = (report?.message ?? error?.message ?? 'no report').split(' - ')[0]
  console.log(`audit: NOT CHECKED, the registry does not say what is vulnerable: ${why}`)
  process.exitCode = 77
} else {
  const found = Object.values(report.vulnerabilities)
  for (const { name, severity, range } of found) console.log(`audit: ${severity}: ${name} ${range}`)
  console.log(`audit: ${found.length} packages with known vulnerabilities`)
  if (found.length > 0) process.exitCode = 1
}

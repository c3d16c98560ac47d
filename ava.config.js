/** A file's tests have one processor. These keep it busy for minutes: begun last, they would leave the others idle. */
const isLong = (file) => /\/(?:simulator|simulation)\.test\.js$/.test(file)

export default {
  files: ['dist/test/**/*.test.js'],
  timeout: '5m',
  failFast: false,
  workerThreads: false,
  require: process.env.DQLITE_TEST_STALL_MS === undefined ? [] : ['./dist/test/support/stalls.js'],
  sortTestFiles: (one, other) => isLong(other) - isLong(one) || one.localeCompare(other, [], { numeric: true }),
}

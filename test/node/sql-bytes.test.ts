/** What is known of an SQL text before SQLite has looked at it. */
import test from 'ava'
import { hasStatementAfter, isLongStatement } from '../../lib/node/sql-bytes.js'

test('blanks, semicolons and comments are no statement, anything else is', (t) => {
  const nothing = ['', ' \t\r\n\f;;', '-- no end', '/* no end', '/**/', '-- one\n/* two * / */;', '/*/']
  for (const text of nothing) t.false(hasStatementAfter(Buffer.from(text), 0), text)
  for (const text of ['x', '- -', '/ *', '-- one\n2', '/* one */ 2', '-', '/', '/*', '\0'])
    t.true(hasStatementAfter(Buffer.from(text), 0), text)
  t.false(hasStatementAfter(Buffer.from('SELECT 1; -- done'), 9))
  t.true(hasStatementAfter(Buffer.from('SELECT 1; SELECT 2'), 9))
})

test('a statement is as long as it is to its first semicolon outside of quotes and comments', (t) => {
  const isLong = (text: string, from = 0): boolean => isLongStatement(Buffer.from(text), from, 20)
  const rest = ' '.repeat(30)
  t.false(isLong('x'.repeat(20)))
  t.true(isLong('x'.repeat(21)))
  t.false(isLong(`SELECT 1;${rest}`))
  t.false(isLong(`SELECT '''';${rest}`))
  t.false(isLong(`SELECT 4 - 3 / 2;${rest}`))
  for (const hidden of ["';'", '";"', '`;`', '[;]', '/*;*/', '--;\n', "'", '"', '[', '`', '/*', '--'])
    t.true(isLong(`SELECT ${hidden}${rest}`), hidden)
  t.true(isLong(`SELECT 1;${rest}`, 9))
  t.false(isLong(`SELECT 1;SELECT 2;${rest}`, 9))
})

test('blanks and comments without number are not gone through, which would hold the loop; one comment may be long', (t) => {
  for (const piece of [' ', ';', '/**/', '--\n']) {
    t.false(hasStatementAfter(Buffer.from(piece.repeat(32_768)), 0), piece)
    t.true(hasStatementAfter(Buffer.from(piece.repeat(32_769)), 0), piece)
  }
  t.false(hasStatementAfter(Buffer.from(`/*${' '.repeat(2 ** 20 - 4)}*/`), 0))
  t.true(hasStatementAfter(Buffer.from(`/*${' '.repeat(2 ** 20 - 3)}*/`), 0))
})

test('semicolons before a statement do not end it: SQLite goes through them, and compiles what follows', (t) => {
  const isLong = (text: string): boolean => isLongStatement(Buffer.from(text), 0, 20)
  for (const text of [';'.repeat(30), `; /**/; SELECT ${'1'.repeat(30)}`]) t.true(isLong(text), text)
  t.false(isLong(`;; SELECT 1;${' '.repeat(30)}`))
})

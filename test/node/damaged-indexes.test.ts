/** Clients may write the tables of an index. What SQLite by itself would not survive (native/sqlite/damaged_indexes.c). */
import test from 'ava'
import { clientOf, startNodes } from '../support/nodes.js'

const numbers = (last: number): string => `WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${last})`
const u16 = (value: number): string => value.toString(16).padStart(4, '0')
const leaf = (body: string, footer: string, firstRow = 0): string =>
  `x'${u16(firstRow)}${u16(4 + body.length / 2)}${body}${footer}'`
const wordA = '023061'

/** Two rows with the word "a", in one segment with these leaves. */
const fts5 = (options: string, ...leaves: readonly string[]): string =>
  `CREATE VIRTUAL TABLE t USING fts5(${options}); INSERT INTO t (t, rank) VALUES ('secure-delete', 1);
  INSERT INTO t (a) VALUES ('a'), ('a');
  REPLACE INTO t_data VALUES (10, x'00000001010101000101010${leaves.length}'),
    ${leaves.map((each, at) => `((1 << 37) + ${at + 1}, ${each})`).join()}`

const cases: Readonly<Record<string, { forge: string; use: string; rows?: number }>> = {
  'a first row that is said to lie amid another': {
    forge: fts5('a', leaf(wordA, '04'), leaf('01120187ffffff7f020202010202', '', 6)),
    use: 'DELETE FROM t WHERE rowid = 2',
  },
  'a first row that is said to lie beyond its leaf': {
    forge: fts5('a, detail=none', leaf(`${wordA}01`, '04'), leaf('0201', '41'.repeat(20_000), 20_000)),
    use: 'DELETE FROM t WHERE rowid = 2',
  },
  'a word of 2^64 - 1 bytes': {
    forge: fts5('a', leaf(`${wordA}01020201${'ff'.repeat(9)}62010202`, '0406')),
    use: 'DELETE FROM t WHERE rowid = 1',
  },
  'columns that go backwards': {
    forge: fts5('a, b, c, d, detail=column', leaf(`${wordA}01ae70${'050001'.repeat(1000)}`, '04')),
    use: "SELECT rowid FROM t('{a d}: a')",
  },
  'positions that are cut short (seen only with SQLite under ASan)': {
    forge: fts5('a', leaf(`${wordA}018100${'03'.repeat(63)}01`, '04')),
    use: "SELECT rowid FROM t('NEAR(a a)')",
    rows: 1,
  },
  'a total of -1 rows': {
    forge: `CREATE VIRTUAL TABLE t USING fts4(a); ${numbers(5000)} INSERT INTO t SELECT 'a b' FROM n;
      UPDATE t_stat SET value = x'${'ff'.repeat(9)}01${'80'.repeat(9)}01' WHERE id = 0`,
    use: "SELECT rowid FROM t WHERE t MATCH 'a b'",
  },
}

for (const [what, { forge, use, rows }] of Object.entries(cases))
  test(`a node survives ${what}`, async (t) => {
    const nodes = await startNodes(t, 1)
    await clientOf(t, nodes).exec(forge)
    const call = clientOf(t, nodes).query(use)
    if (rows === undefined) await t.throwsAsync(call, { message: /corrupt|malformed/ })
    else t.is((await call).length, rows)
  })

test('a search of an R*Tree that has no end and no row can be ended', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  // Each node has the next one twice.
  await db.exec(`CREATE VIRTUAL TABLE t USING rtree(id, a, b); INSERT INTO t_node VALUES (39, zeroblob(820));
    ${numbers(38)} REPLACE INTO t_node SELECT i,
      unhex(printf('00260002%016x000000007f000000%016x000000007f000000', i + 1, i + 1) || hex(zeroblob(784))) FROM n`)
  await t.throwsAsync(db.query('SELECT * FROM t', [], { timeoutMs: 100 }), { code: 'TIMEOUT' })
  await db.exec('DROP TABLE t')
})

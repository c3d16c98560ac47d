// Tests of connections, statements, tuples and workers: client-protocol §4, §7.4–7.6, §9.8, §10, §17.
#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <cstring>
#include <thread>

#include "connection.h"
#include "extensions.h"
#include "direct_requests.h"
#include "direct_writes.h"
#include "shared_connections.h"
#include "test_support.h"
#include "tuple.h"
#include "worker_pool.h"

using engine::Outcome;
using engine::Use;
using When = Answerer::When;

namespace {

std::string Hex(const tuple::Buffer& buffer) {
  static const char digits[] = "0123456789abcdef";
  std::string text;
  for (size_t i = 0; i < buffer.size(); i++) {
    if (i > 0 && i % 8 == 0) text += ' ';
    text += digits[buffer.data()[i] >> 4];
    text += digits[buffer.data()[i] & 15];
  }
  return text;
}

std::vector<uint8_t> FromHex(const std::string& hex) {
  std::vector<uint8_t> bytes;
  std::string digits;
  for (const char c : hex) {
    if (c != ' ' && c != '\n') digits += c;
  }
  for (size_t i = 0; i < digits.size(); i += 2) bytes.push_back(static_cast<uint8_t>(std::stoi(digits.substr(i, 2), nullptr, 16)));
  return bytes;
}

std::string RowsHex(engine::Connection& connection, const std::string& sql) {
  auto statement = Prepare(connection, sql);
  CHECK(statement != nullptr);
  std::string hex;
  for (;;) {
    const Outcome outcome = statement->Rows(4096);
    CHECK(outcome == Outcome::kDone || outcome == Outcome::kPart);
    if (!hex.empty()) hex += '\n';
    hex += Hex(connection.rows());
    if (outcome == Outcome::kDone) return hex;
  }
}

int BindHex(engine::Statement& statement, const std::string& hex, int schema, uint32_t skip, uint32_t* values) {
  const std::vector<uint8_t> bytes = FromHex(hex);
  return statement.Bind(bytes.data(), bytes.size(), 0, schema, skip, values);
}

// As executeOnWorker of the binding: Run on another thread.
Outcome OnThread(engine::Statement& statement, Use use, size_t batch_bytes = 65536) {
  if (!statement.Begin(use, true)) return Outcome::kError;
  statement.connection()->set_busy(true);
  Outcome outcome = Outcome::kError;
  std::thread worker([&] { outcome = statement.Run(true, batch_bytes); });
  worker.join();
  statement.connection()->set_busy(false);
  return statement.Finish(outcome);
}

std::string ExecOnThread(engine::Connection& connection, const std::string& sql) {
  auto statement = Prepare(connection, sql);
  if (statement == nullptr) return connection.error().message;
  switch (OnThread(*statement, Use::kExecute)) {
    case Outcome::kDone:
      return "";
    case Outcome::kRow:
      return "row";
    default:
      return connection.error().message;
  }
}

std::string QueryOnThread(engine::Connection& connection, const std::string& sql) {
  auto statement = Prepare(connection, sql);
  if (statement == nullptr) return "error: " + connection.error().message;
  std::string rows;
  for (;;) {
    const Outcome outcome = OnThread(*statement, Use::kRows);
    if (outcome != Outcome::kPart && outcome != Outcome::kDone) return "error: " + connection.error().message;
    FormatRows(connection.rows(), &rows);
    if (outcome == Outcome::kDone) return rows;
  }
}

const char kCount[] = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";

}  // namespace

// ------------------------------------------------------------------------------------------------- tuples, rows

TEST(ParametersAndRowsAreByteExact) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(i INTEGER, r REAL, s TEXT, b BLOB, d DATETIME, o BOOLEAN, x)").empty());
  auto insert = Prepare(*connection, "INSERT INTO t VALUES(?,?,?,?,?,?,?)");
  uint32_t values = 0;
  // client-protocol E6, E8
  CHECK(BindHex(*insert,
                "07010203040a0b05 feffffffffffffff 000000000000f83f 68c3a96c6c6f0000 0300000000000000 0102030000000000"
                "323032342d30312d 30322030333a3034 3a30352b30303a30 3000000000000000 0100000000000000 0000000000000000",
                0, 0, &values) == SQLITE_OK);
  CHECK(values == 7);
  CHECK(insert->Execute() == Outcome::kDone);
  node->Publish();
  node->Publish();
  CHECK(RowsHex(*connection, "SELECT * FROM t WHERE i = -2") ==
        "1500000007000000 0700000000000000 6900000000000000 7200000000000000 7300000000000000 6200000000000000 "
        "6400000000000000 6f00000000000000 7800000000000000 2143ba0500000000 feffffffffffffff 000000000000f83f "
        "68c3a96c6c6f0000 0300000000000000 0102030000000000 323032342d30312d 30322030333a3034 3a30352b30303a30 "
        "3000000000000000 0100000000000000 0000000000000000 ffffffffffffffff");
  // E7, E9: schema 1
  CHECK(BindHex(*insert,
                "0700000001050304 010b020000000000 0700000000000000 0000000000000000 3132333435363738 0000000000000000"
                "0800000000000000 3132333435363738 00f1536500000000 0500000000000000 0000000000000440",
                1, 0, &values) == SQLITE_OK);
  CHECK(insert->Execute() == Outcome::kDone);
  node->Publish();
  CHECK(RowsHex(*connection, "SELECT * FROM t WHERE i = 7").find("5143b90200000000 0700000000000000") != std::string::npos);
  // E10: NULL in typed columns
  CHECK(Exec(*connection, "INSERT INTO t(i) VALUES(9)").empty());
  node->Publish();
  CHECK(RowsHex(*connection, "SELECT d FROM t WHERE i = 9") ==
        "0500000007000000 0100000000000000 6400000000000000 0a00000000000000 0000000000000000 ffffffffffffffff");
  CHECK(RowsHex(*connection, "SELECT o FROM t WHERE i = 9") ==
        "0500000007000000 0100000000000000 6f00000000000000 0b00000000000000 0000000000000000 ffffffffffffffff");
  // E12
  CHECK(RowsHex(*connection, "SELECT i FROM t WHERE 0") ==
        "0300000007000000 0100000000000000 6900000000000000 ffffffffffffffff");
  CHECK(RowsHex(*connection, "DELETE FROM t WHERE i = 9") == "0200000007000000 0000000000000000 ffffffffffffffff");
  // What C dqlite aborts on: values that do not fit the declared type go with their plain code.
  CHECK(Exec(*connection, "INSERT INTO t(i, d, o) VALUES(20, 1.5, 'abc'), (21, x'00', 2.5)").empty());
  while (node->Publish()) {
  }
  CHECK(RowsHex(*connection, "SELECT d, o FROM t WHERE i = 20").find(" 3200000000000000 ") != std::string::npos);
  CHECK(RowsHex(*connection, "SELECT d, o FROM t WHERE i = 21").find(" 2400000000000000 ") != std::string::npos);
  // A text is cut at a NUL.
  CHECK(Query(*connection, "SELECT 'ab'||char(0)||'cd'") == "ab\n");
}

TEST(SeventeenColumnsTakeTwoHeaderWords) {
  TestNode node;
  auto connection = node.Connect();
  const std::string hex = RowsHex(*connection, "SELECT 1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1");
  CHECK(hex.find(" 1111111111111111 0100000000000000 0100000000000000 ") != std::string::npos);
}

TEST(BatchesEndAtAPageAndHaveARow) {
  TestNode node;
  auto connection = node.Connect();
  const std::string numbers = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 255) SELECT n FROM c";
  auto statement = Prepare(*connection, numbers);
  CHECK(statement->Rows(65536) == Outcome::kPart);  // E13
  CHECK(connection->rows().size() == 8 + 513 * 8);
  CHECK(Hex(connection->rows()).substr(0, 16) == "0102000007000000");
  CHECK(statement->Rows(65536) == Outcome::kDone);
  CHECK(Hex(connection->rows()) == "0300000007000000 0100000000000000 6e00000000000000 ffffffffffffffff");
  // Names alone fill the page.
  std::string wide = "SELECT 1";
  for (int i = 2; i <= 600; i++) wide += "," + std::to_string(i);
  wide += " UNION ALL SELECT 1";
  for (int i = 2; i <= 600; i++) wide += "," + std::to_string(i);
  auto two = Prepare(*connection, wide);
  std::string rows;
  CHECK(two->Rows(65536) == Outcome::kPart);
  FormatRows(connection->rows(), &rows);
  CHECK(std::count(rows.begin(), rows.end(), '\n') == 1);
  CHECK(two->Rows(65536) == Outcome::kDone);
  // One huge row.
  auto blob = Prepare(*connection, "SELECT zeroblob(10000) AS b");
  CHECK(blob->Rows(65536) == Outcome::kPart);
  CHECK(connection->rows().size() == 10048);
}

TEST(AFailureLeavesNoPartialRows) {
  TestNode node;
  auto connection = node.Connect();
  auto statement = Prepare(*connection, "SELECT 1,2,3,4,abs(-9223372036854775807-1)");  // E16
  CHECK(statement->Rows(65536) == Outcome::kError);
  CHECK(connection->rows().size() == 0);
  CHECK(connection->error().code == 1);
  CHECK(connection->error().message == "integer overflow");
}

TEST(ParametersFollowTheRules) {
  TestNode node;
  auto connection = node.Connect();
  auto statement = Prepare(*connection, "SELECT ?, ?");
  uint32_t values = 0;
  std::string rows;
  auto row = [&] {
    rows.clear();
    CHECK(statement->Rows(65536) == Outcome::kDone);
    FormatRows(connection->rows(), &rows);
    return rows;
  };
  CHECK(BindHex(*statement, "0201010000000000 0100000000000000 0200000000000000", 0, 0, &values) == SQLITE_OK);
  CHECK(row() == "1|2\n");
  CHECK(BindHex(*statement, "", 0, 0, &values) == SQLITE_OK && values == 0);
  CHECK(row() == "NULL|NULL\n");  // bindings do not stay
  CHECK(BindHex(*statement, "0101000000000000 0100000000000000", 0, 0, &values) == SQLITE_OK && values == 1);
  CHECK(row() == "1|NULL\n");
  CHECK(BindHex(*statement, "0301010100000000 0100000000000000 0200000000000000 0300000000000000", 0, 0, &values) ==
        SQLITE_OK);
  CHECK(values == 3);
  CHECK(row() == "1|2\n");
  CHECK(BindHex(*statement, "0301010100000000 0100000000000000 0200000000000000 0300000000000000", 0, 2, &values) ==
        SQLITE_OK);
  CHECK(row() == "3|NULL\n");
  CHECK(BindHex(*statement, "0000000000000000", 0, 0, &values) == SQLITE_OK && values == 0);
  CHECK(BindHex(*statement, "0109000000000000 0100000000000000", 0, 0, &values) == tuple::kMalformed);  // UNIXTIME
  CHECK(BindHex(*statement, "0107000000000000 0100000000000000", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0101000000000000", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0103000000000000 6161616161616161", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0104000000000000 0900000000000000 6161616161616161", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0104000000000000 ffffffffffffffff 6161616161616161", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "ffffffff00000000 0100000000000000", 1, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0b0b", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "020b0b0000000000 0000000000000000 0500000000000000", 0, 0, &values) == SQLITE_OK);
  CHECK(row() == "0|1\n");
  CHECK(BindHex(*statement, "0104000000000000 0000000000000000", 0, 0, &values) == SQLITE_OK);
  CHECK(row() == "blob0|NULL\n");
}

TEST(RandomTuplesAreNeverReadBeyond) {
  TestNode node;
  auto connection = node.Connect();
  auto statement = Prepare(*connection, "SELECT ?, ?, ?, ?, ?, ?");
  TestRandom random(7);
  const uint8_t codes[] = {1, 2, 3, 4, 5, 9, 10, 11};
  int good = 0;
  for (int round = 0; round < 200000; round++) {
    // The exact size, so that ASan sees one byte too much.
    const size_t bytes = random.Below(96);
    std::unique_ptr<uint8_t[]> body(new uint8_t[bytes]);
    for (size_t i = 0; i < bytes; i++) body[i] = random.Below(3) == 0 ? static_cast<uint8_t>(random.Next()) : 0;
    const int schema = static_cast<int>(random.Below(2));
    if (bytes > 12 && random.Below(4) != 0) {
      const uint32_t count = random.Below(7);
      body[0] = static_cast<uint8_t>(count);
      if (schema == 1) body[1] = body[2] = body[3] = 0;
      for (uint32_t i = 0; i < count; i++) body[(schema == 1 ? 4 : 1) + i] = codes[random.Below(sizeof codes)];
    }
    uint32_t values = 0;
    const size_t offset = random.Below(8) == 0 ? random.Below(static_cast<uint32_t>(bytes) + 1) : 0;
    if (statement->Bind(body.get(), bytes, offset, schema, random.Below(4), &values) == SQLITE_OK) {
      good++;
      if (random.Below(50) == 0) CHECK(statement->Rows(65536) == Outcome::kDone);
    }
  }
  CHECK(good > 1000);
}

// ------------------------------------------------------------------------------------------------- what is refused

TEST(StatementsOfSection10AreRefused) {
  TestNode node;
  auto connection = node.Connect();
  for (const char* sql :
       {"PRAGMA journal_mode=DELETE", "PRAGMA journal_mode=WAL", "PRAGMA page_size=4096", "PRAGMA synchronous=2",
        "PRAGMA wal_autocheckpoint=5", "PRAGMA wal_checkpoint", "PRAGMA wal_checkpoint(TRUNCATE)", "PRAGMA busy_timeout",
        "PRAGMA busy_timeout=5", "PRAGMA read_uncommitted", "PRAGMA locking_mode", "PRAGMA main.locking_mode=EXCLUSIVE",
        "PRAGMA soft_heap_limit=1", "PRAGMA hard_heap_limit=1",
        "ATTACH 'x.db' AS x", "ATTACH ':memory:' AS x", "ATTACH ? AS x", "ATTACH ''||'x' AS x"}) {
    CHECK(Prepare(*connection, sql) == nullptr);
    CHECK(connection->error().code == 23);
    CHECK(connection->error().message == "not authorized");
  }
  CHECK(Exec(*connection, "VACUUM INTO 'x.db'").find("auth") != std::string::npos);
  CHECK((connection->error().code & 255) == 23);
  CHECK(Query(*connection, "PRAGMA journal_mode") == "wal\n");
  CHECK(Query(*connection, "PRAGMA page_size") == "4096\n");
  CHECK(Query(*connection, "PRAGMA synchronous") == "0\n");
  CHECK(Query(*connection, "PRAGMA foreign_keys") == "1\n");
  CHECK(Query(*connection, "PRAGMA cache_size") == "-500\n");
  CHECK(Exec(*connection, "ATTACH '' AS x; CREATE TABLE x.t(a); INSERT INTO x.t VALUES(1)").empty());
  CHECK(Query(*connection, "SELECT * FROM x.t") == "1\n");
  CHECK(Exec(*connection, "DETACH x").empty());
  CHECK(Query(*connection, "SELECT load_extension('x')").find("error: ") == 0);
  CHECK(Exec(*connection, "PRAGMA foreign_keys=0").empty());
  CHECK(Query(*connection, "PRAGMA foreign_keys") == "0\n");
}

TEST(NamesThatSqliteReadsOtherwiseAreNoDatabases) {
  for (const char* name : {"", ":memory:", "file:x", "file:x?mode=memory", "a-wal", "a-journal"}) CHECK(!vfs::Vfs::IsName(name));
  CHECK(!vfs::Vfs::IsName(std::string(512, 'a')));
  for (const char* name : {"a", "a/b/c", "../x", "TEST", "\xc3\xa9", "a-walx", "file"}) {
    CHECK(vfs::Vfs::IsName(name));
    TestNode node;
    auto slot = node.vfs()->Open(name);
    engine::Error error;
    auto connection = engine::Connection::Open(node.vfs(), slot, 100, &error);
    CHECK(connection != nullptr);
    CHECK(Exec(*connection, "CREATE TABLE t(a); INSERT INTO t VALUES(1)").empty());
    CHECK(slot->database->speculative() == 2);
    CHECK(node->speculative() == 0);
  }
  CHECK(vfs::Vfs::IsName(std::string(511, 'a')));
}

// ------------------------------------------------------------------------------------------------- EXEC, transactions

TEST(ExecOfAStatementThatYieldsARowLeavesNothing) {
  TestNode node;
  auto connection = node.Connect();
  auto other = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a)").empty());
  for (const bool on_worker : {false, true}) {
    const char* insert = "INSERT INTO t VALUES(1) RETURNING a";
    CHECK((on_worker ? ExecOnThread(*connection, insert) : Exec(*connection, insert)) == "row");
    CHECK(!connection->in_transaction());
    CHECK(!connection->is_writing());
    CHECK(node->speculative() == 1);
    CHECK(Exec(*other, "BEGIN IMMEDIATE; ROLLBACK").empty());
    // Inside a transaction only the statement is undone.
    CHECK(Exec(*connection, "BEGIN; INSERT INTO t VALUES(2)").empty());
    CHECK((on_worker ? ExecOnThread(*connection, insert) : Exec(*connection, insert)) == "row");
    CHECK(connection->in_transaction());
    CHECK(Query(*connection, "SELECT count(*) FROM t") == "1\n");
    CHECK(Exec(*connection, "ROLLBACK").empty());
    CHECK(Exec(*connection, "SELECT 1") == "row");
    CHECK(node->is_idle());
  }
  CHECK(Exec(*connection, "SELECT 1 WHERE 0").empty());
  CHECK(Exec(*connection, "INSERT INTO t VALUES(5)").empty());
  CHECK(node->speculative() == 2);
}

TEST(ReturningThroughQueryCommitsAfterTheLastRow) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a, b)").empty());
  node->Publish();
  const std::string insert =
      "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 1000) "
      "INSERT INTO t SELECT n, n FROM c RETURNING a";
  for (const bool on_worker : {false, true}) {
    auto statement = Prepare(*connection, insert);
    CHECK((on_worker ? OnThread(*statement, Use::kRows, 4096) : statement->Rows(4096)) == Outcome::kPart);
    CHECK(node->speculative() == 0);
    CHECK(connection->is_writing());
    int parts = 1;
    Outcome outcome;
    do {
      outcome = on_worker ? OnThread(*statement, Use::kRows, 4096) : statement->Rows(4096);
      parts++;
    } while (outcome == Outcome::kPart);
    CHECK(outcome == Outcome::kDone && parts == 4);
    CHECK(node->speculative() == 1);
    node->Publish();
    CHECK(Query(*connection, "SELECT count(*) FROM t") == "1000\n");
    // Ended early: all changes were made, they stay.
    CHECK(statement->Rows(4096) == Outcome::kPart);
    CHECK(statement->Reset() == Outcome::kDone);
    CHECK(node->speculative() == 1);
    node->Publish();
    CHECK(Query(*connection, "SELECT count(*) FROM t") == "2000\n");
    // The connection is closed: rolled back.
    auto doomed = node.Connect();
    auto half = Prepare(*doomed, insert);
    CHECK(half->Rows(4096) == Outcome::kPart);
    doomed->Close();
    CHECK(node->speculative() == 0 && node->is_idle());
    CHECK(Exec(*connection, "DELETE FROM t").empty());
    node->Publish();
  }
}

TEST(WorkerAndInlineDoTheSame) {
  // Each script on two nodes: every statement inline, every statement on a worker.
  TestNode inline_node, worker_node;
  auto a = inline_node.Connect();
  auto b = worker_node.Connect();
  const char* script[] = {
      "CREATE TABLE p(id INTEGER PRIMARY KEY, v UNIQUE)",
      "CREATE TABLE c(id INTEGER PRIMARY KEY, p REFERENCES p(id) DEFERRABLE INITIALLY DEFERRED)",
      "CREATE TABLE q(id INTEGER PRIMARY KEY, p REFERENCES p(id))",
      "INSERT INTO p VALUES(1, 'a'), (2, 'b')",
      "INSERT INTO p VALUES(3, 'c'), (4, 'a'), (5, 'd')",          // fails as a whole
      "INSERT OR FAIL INTO p VALUES(3, 'c'), (4, 'a'), (5, 'd')",  // keeps 3
      "INSERT OR IGNORE INTO p VALUES(6, 'e'), (7, 'a'), (8, 'f')",
      "INSERT OR ROLLBACK INTO p VALUES(9, 'g'), (10, 'a')",
      "INSERT OR REPLACE INTO p VALUES(9, 'g'), (10, 'a')",
      "INSERT INTO c VALUES(1, 99)",  // deferred: fails at the commit
      "INSERT INTO q VALUES(1, 99)",
      "INSERT INTO c VALUES(1, 2)",
      "UPDATE p SET v = v || 'x' WHERE id > 2",
      "DELETE FROM p WHERE id = 2",  // referenced
      "BEGIN",
      "INSERT INTO c VALUES(2, 99)",
      "COMMIT",  // fails, stays open
      "DELETE FROM c WHERE id = 2",
      "COMMIT",
      "SAVEPOINT s",
      "INSERT INTO p VALUES(20, 'z')",
      "INSERT OR ROLLBACK INTO p VALUES(20, 'z')",
      "RELEASE s",
      "BEGIN IMMEDIATE",
      "INSERT OR FAIL INTO p VALUES(30, 'y'), (30, 'yy')",
      "INSERT INTO p VALUES(31, 'w'), (30, 'ww')",
      "COMMIT",
      "ALTER TABLE p ADD COLUMN w DEFAULT 5",
      "CREATE INDEX i ON p(w)",
      "ANALYZE",
      "CREATE TEMP TABLE tt(a)",
      "INSERT INTO tt SELECT id FROM p",
      "VACUUM",
      "PRAGMA user_version=7",
      "REINDEX",
      "DROP INDEX i",
  };
  for (const char* sql : script) {
    const std::string first = Exec(*a, sql);
    const std::string second = ExecOnThread(*b, sql);
    if (first != second) std::fprintf(stderr, "%s: inline \"%s\", worker \"%s\"\n", sql, first.c_str(), second.c_str());
    CHECK(first == second);
    CHECK(a->in_transaction() == b->in_transaction());
    CHECK(a->is_writing() == b->is_writing());
    uint8_t x[16], y[16];
    a->WriteResult(x);
    b->WriteResult(y);
    // After a deferred constraint has failed, a worker's connection still counts the rows until its next change.
    const bool counts = first.empty() && (sql[0] == 'I' || sql[0] == 'U' || sql[0] == 'D');
    CHECK(!counts || std::memcmp(x, y, 16) == 0);
    while (inline_node->Publish()) {
    }
    while (worker_node->Publish()) {
    }
    for (const char* select : {"SELECT * FROM p", "SELECT * FROM c", "SELECT * FROM q", "PRAGMA integrity_check",
                               "PRAGMA user_version", "SELECT name FROM sqlite_schema"})
      CHECK(Query(*a, select) == QueryOnThread(*b, select));
  }
  CHECK(Query(*a, "PRAGMA integrity_check") == "ok\n");
}

// ------------------------------------------------------------------------------------------------- views

TEST(ReadsSeeWhatIsPublishedWritesSeeAll) {
  TestNode node;
  auto writer = node.Connect();
  auto reader = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(a)").empty());
  CHECK(Query(*reader, "SELECT count(*) FROM t").find("no such table") != std::string::npos);
  node->Publish();
  CHECK(Query(*reader, "SELECT count(*) FROM t") == "0\n");
  for (int i = 1; i <= 5; i++) CHECK(Exec(*writer, "INSERT INTO t SELECT count(*) + 1 FROM t").empty());
  CHECK(node->speculative() == 5);
  for (int i = 1; i <= 5; i++) CHECK(node->AnnounceCaptured() > 0);
  for (int published = 0; published <= 5; published++) {
    const std::string expected = std::to_string(published) + "\n";
    CHECK(Query(*reader, "SELECT count(*) FROM t") == expected);
    CHECK(QueryOnThread(*reader, "SELECT count(*) FROM t") == expected);
    CHECK(Query(*writer, "SELECT count(*) FROM t") == expected);
    CHECK(Query(*writer, "SELECT count(*) FROM pragma_table_info('t')") == "1\n");
    CHECK(!reader->in_transaction() && !writer->in_transaction());
    // An explicit transaction is on the speculative view.
    CHECK(Exec(*reader, "BEGIN").empty());
    CHECK(Query(*reader, "SELECT count(*) FROM t") == "5\n");
    CHECK(QueryOnThread(*reader, "SELECT count(*) FROM t") == "5\n");
    CHECK(Exec(*reader, "COMMIT").empty());
    if (published < 5) node->Publish();
  }
  CHECK(!node->Publish());
  CHECK(Query(*writer, "SELECT max(a) FROM t") == "5\n");
}

TEST(ReadPragmasSeeWhatIsPublished) {
  TestNode node;
  auto writer = node.Connect();
  CHECK(Exec(*writer, "PRAGMA user_version=5").empty());
  CHECK(Query(*writer, "PRAGMA user_version") == "0\n");
  node->Publish();
  CHECK(Query(*writer, "PRAGMA user_version") == "5\n");
}

TEST(AStatementPreparedOnOneViewRunsOnTheOther) {
  TestNode node;
  auto writer = node.Connect();
  auto reader = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(a); INSERT INTO t VALUES(1)").empty());
  node->Publish();
  node->Publish();
  auto select = Prepare(*reader, "SELECT * FROM t");
  auto rows = [&] {
    std::string text;
    CHECK(select->Rows(65536) == Outcome::kDone);
    FormatRows(reader->rows(), &text);
    return text;
  };
  CHECK(rows() == "1\n");
  CHECK(Exec(*writer, "ALTER TABLE t ADD COLUMN b DEFAULT 2").empty());
  node->AnnounceCaptured();
  CHECK(rows() == "1\n");
  CHECK(Exec(*reader, "BEGIN").empty());
  CHECK(rows() == "1|2\n");
  CHECK(Exec(*reader, "COMMIT").empty());
  CHECK(rows() == "1\n");
  node->Publish();
  CHECK(rows() == "1|2\n");
}

TEST(AWriterAfterAReadOfAnOlderStateIsBusy) {
  TestNode node;
  auto a = node.Connect();
  auto b = node.Connect();
  CHECK(Exec(*a, "CREATE TABLE t(a)").empty());
  node->AnnounceCaptured();
  CHECK(Exec(*a, "BEGIN").empty());
  CHECK(Query(*a, "SELECT count(*) FROM t") == "0\n");
  CHECK(Exec(*b, "INSERT INTO t VALUES(1)").empty());
  CHECK(Exec(*a, "INSERT INTO t VALUES(2)") == "database is locked");
  CHECK(a->error().code == 517);
  CHECK(Exec(*a, "ROLLBACK; INSERT INTO t VALUES(2)").empty());
  CHECK(Exec(*a, "BEGIN IMMEDIATE").empty());
  CHECK(a->is_writing() && !b->is_writing());
  CHECK(Exec(*b, "INSERT INTO t VALUES(3)") == "database is locked");
  CHECK(b->error().code == 5);
  CHECK(ExecOnThread(*b, "INSERT INTO t VALUES(3)") == "database is locked");
  CHECK(Exec(*a, "COMMIT").empty());
  CHECK(Exec(*b, "INSERT INTO t VALUES(3)").empty());
}

// ------------------------------------------------------------------------------------------------- budget, interrupt

TEST(AHeavyStatementIsUndoneAndMayMove) {
  TestNode node(256u << 20, 5);
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a)").empty());
  const std::string insert =
      "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 300000) INSERT INTO t SELECT i FROM n";
  CHECK(Exec(*connection, insert) == "over budget");
  CHECK(!connection->is_writing() && !connection->in_transaction() && node->speculative() == 1);
  CHECK(ExecOnThread(*connection, insert).empty());
  CHECK(node->speculative() == 2);
  while (node->Publish()) {
  }
  auto sum = Prepare(*connection, "SELECT sum(a % 7) FROM t, (SELECT 1 UNION SELECT 2 UNION SELECT 3)");
  CHECK(sum->Rows(4096) == Outcome::kOverBudget);
  CHECK(node->is_idle());
  CHECK(OnThread(*sum, Use::kRows) == Outcome::kDone);
  // A read inside a transaction may be undone too, a write may not.
  CHECK(Exec(*connection, "BEGIN; INSERT INTO t VALUES(1)").empty());
  CHECK(sum->Rows(4096) == Outcome::kOverBudget);
  CHECK(connection->in_transaction() && connection->is_writing());
  CHECK(Exec(*connection, insert).empty());
  CHECK(Exec(*connection, "COMMIT").empty());
  CHECK(node->speculative() == 1);
  node->Publish();
  CHECK(QueryOnThread(*connection, "SELECT count(*) FROM t") == "600001\n");
}

TEST(WritesThatGoThroughRowsPreferAWorker) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection,
             "CREATE TABLE t(a INTEGER PRIMARY KEY, b, c); CREATE INDEX i ON t(c);"
             "CREATE TABLE u(a INTEGER PRIMARY KEY AUTOINCREMENT, b UNIQUE);"
             "CREATE TABLE parent(a INTEGER PRIMARY KEY); CREATE TABLE child(a INTEGER PRIMARY KEY, p REFERENCES parent);"
             "CREATE TABLE one(a); CREATE TRIGGER r1 AFTER INSERT ON one BEGIN UPDATE t SET b = 1 WHERE a = new.a; END;"
             "CREATE TABLE many(a); CREATE TRIGGER r2 AFTER INSERT ON many BEGIN UPDATE t SET b = 1 WHERE a > new.a; END")
            .empty());
  for (const char* sql :
       {"INSERT INTO t VALUES(1, 2, 3)", "INSERT INTO t VALUES(1, 2, 3), (4, 5, 6)", "INSERT INTO u(b) VALUES(1), (2) RETURNING a",
        "INSERT INTO u VALUES(1, 2) ON CONFLICT(b) DO UPDATE SET b = 3", "UPDATE t SET b = 1 WHERE a = 5",
        "UPDATE t SET b = 1 WHERE a IN (5, 6)", "UPDATE u SET b = 1 WHERE b = 5", "DELETE FROM t WHERE a = ?",
        "INSERT INTO t SELECT a, b, 1 FROM u WHERE a = 5", "INSERT INTO one VALUES(1), (2)", "INSERT INTO child VALUES(1, 2)",
        "COMMIT", "CREATE TABLE x(a)", "SELECT * FROM t WHERE a = 5"})
    if (Prepare(*connection, sql)->PrefersWorker()) FailCheck(__FILE__, __LINE__, sql);
  for (const char* sql :
       {"UPDATE t SET b = 1", "UPDATE t SET b = 1 WHERE a < 5", "UPDATE t SET b = 1 WHERE c = 5", "DELETE FROM t WHERE b = 2",
        "SELECT * FROM t", "DELETE FROM t", "DELETE FROM parent WHERE a = 5", "INSERT INTO many VALUES(1)", "INSERT INTO one SELECT a FROM many",
        "INSERT INTO t(b) SELECT count(*) FROM u", "INSERT INTO t(b) SELECT value FROM json_each('[1]')",
        "INSERT INTO t(b) WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 9) SELECT i FROM n",
        "CREATE TABLE x AS SELECT * FROM t", "CREATE INDEX j ON t(b)", "REINDEX", "ANALYZE", "VACUUM", "-- x\n vacuum;"})
    if (!Prepare(*connection, sql)->PrefersWorker()) FailCheck(__FILE__, __LINE__, sql);
  CHECK(Prepare(*connection, "/* x */ VACUUM")->is_vacuum());
  CHECK(!Prepare(*connection, "SELECT 1 AS vacuum")->is_vacuum());
  // A trigger may come later than the statement, which SQLite prepares again at its next run.
  auto insert = Prepare(*connection, "INSERT INTO t VALUES(?, 2, 3)");
  CHECK(!insert->PrefersWorker());
  CHECK(Exec(*connection, "CREATE TRIGGER r3 AFTER INSERT ON t BEGIN DELETE FROM one WHERE a = 1; END").empty());
  CHECK(insert->Execute() == Outcome::kDone);
  CHECK(insert->PrefersWorker());
}

TEST(AProgramIsLookedAtThoughItsDatabaseIsGone) {
  TestNode node(256u << 20, 1);
  auto connection = node.Connect();
  CHECK(Exec(*connection, "ATTACH '' AS x; CREATE TABLE x.t(a)").empty());
  auto write = Prepare(*connection, "DELETE FROM x.t WHERE a = 1");
  auto read = Prepare(*connection, "SELECT count(a) FROM x.t");
  CHECK(Exec(*connection, "DETACH x").empty());
  write->PrefersWorker();
  CHECK(!write->HasLongStep() && !read->HasLongStep());
  CHECK(write->Execute() == Outcome::kError);
  CHECK(connection->error().message == "no such table: x.t");
}

TEST(AWriteWithoutBudgetStartsWhereItBelongedTheLastTime) {
  TestNode node(256u << 20, 1);
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a); BEGIN").empty());
  // Nothing in its program says how long the value is.
  auto insert = Prepare(*connection, "INSERT INTO t VALUES(length(hex(zeroblob(?))))");
  const auto run = [&](const char* bytes, bool on_worker) {
    uint32_t values = 0;
    CHECK(BindHex(*insert, std::string("0101000000000000") + bytes, 0, 0, &values) == SQLITE_OK);
    CHECK((on_worker ? OnThread(*insert, Use::kExecute) : insert->Execute()) == Outcome::kDone);
  };
  const char* const many = "80f0fa0200000000";  // 50 million
  CHECK(!insert->PrefersWorker());
  run(many, false);
  CHECK(insert->PrefersWorker());
  run(many, true);
  CHECK(insert->PrefersWorker());
  // A busy machine may make a short one slow, not each time.
  for (int tries = 0; tries < 1000 && insert->PrefersWorker(); tries++) run("0100000000000000", true);
  CHECK(!insert->PrefersWorker());
  CHECK(Exec(*connection, "ROLLBACK").empty());
}

TEST(NothingWritesThatIsNoWrite) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(x); CREATE INDEX i ON t(x); INSERT INTO t VALUES(1)").empty());
  node.Commit();
  for (const char* sql : {"PRAGMA optimize", "DROP TRIGGER IF EXISTS r", "CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1; END"})
    CHECK(!Prepare(*connection, sql)->is_read_only());
  // A statement in a statement, which nobody has seen.
  CHECK(Query(*connection, "SELECT * FROM pragma_optimize(0xfffe)").find("readonly") != std::string::npos);
  CHECK(node->speculative() == 0);
  CHECK(Exec(*connection, "PRAGMA optimize").empty() && node->speculative() > 0);
}

// What is read in a transaction while a worker commits must not depend on what nobody can wait for yet.
TEST(ATransactionDoesNotSeeWhatAWorkerHasJustCommitted) {
  TestNode node;
  auto writer = node.Connect();
  auto reader = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(x)").empty());
  node.Commit();
  auto insert = Prepare(*writer, "INSERT INTO t VALUES(1), (2)");
  CHECK(insert->Begin(engine::Use::kExecute, true));
  writer->set_busy(true);
  engine::Outcome outcome = engine::Outcome::kError;
  std::thread([&] { outcome = insert->End(insert->Run(true, 0)); }).join();
  CHECK(Exec(*reader, "BEGIN").empty() && Query(*reader, "SELECT count(*) FROM t") == "0\n");
  writer->set_busy(false);
  CHECK(insert->Finish(outcome) == engine::Outcome::kDone);
  CHECK(Query(*reader, "SELECT count(*) FROM t") == "0\n" && Exec(*reader, "COMMIT").empty());
  node->AnnounceCaptured();
  CHECK(Exec(*reader, "BEGIN").empty() && Query(*reader, "SELECT count(*) FROM t") == "2\n");
}

TEST(TheLimitOfTheLoopChangesNoResult) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Query(*connection, "SELECT substr('abc', -100000), substring('abc', 2), hex(substr(x'616263', -70000))") == "abc|bc|616263\n");
  CHECK(Exec(*connection, "CREATE TABLE t(x); INSERT INTO t VALUES('abc')").empty());
  CHECK(Exec(*connection, "UPDATE t SET x = substr(x || 'd', -100000)").empty());
  node.Commit();
  CHECK(Query(*connection, "SELECT x FROM t") == "abcd\n");
}

TEST(AWriteThatYieldsARowLeavesNothingAlsoIfItDidNotWhenItWasPrepared) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(x)").empty());
  auto insert = Prepare(*connection, "INSERT INTO t VALUES(1)");
  CHECK(insert->Execute() == engine::Outcome::kDone);
  CHECK(Exec(*connection, "PRAGMA count_changes = 1").empty());
  CHECK(insert->Execute() == engine::Outcome::kRow);
  node.Commit();
  CHECK(Query(*connection, "SELECT count(*) FROM t") == "1\n");
}

TEST(ATransactionMayWriteSeveralTemporaryDatabases) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "ATTACH '' AS p; ATTACH '' AS q; BEGIN; CREATE TABLE p.t(x); CREATE TABLE q.t(x); CREATE TABLE t(x); COMMIT").empty());
}

TEST(WithoutADirectoryForTemporaryFilesAStatementSaysSo) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t AS WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 1000) "
                          "SELECT zeroblob(9000) AS a FROM c") == "");
  node.Commit();
  sqlite3_vfs* const host = sqlite3_vfs_find("unix");
  int (*const refuse)(const char*, int) = [](const char*, int) { return -1; };
  CHECK(host->xSetSystemCall(host, "access", reinterpret_cast<sqlite3_syscall_ptr>(refuse)) == SQLITE_OK);
  const std::string said = Exec(*connection, "CREATE TEMP TABLE copy AS SELECT a FROM t");
  host->xSetSystemCall(host, "access", nullptr);
  CHECK(said.ends_with("SQLITE_TMPDIR") && connection->error().code == SQLITE_ERROR);
  CHECK(Exec(*connection, "CREATE TEMP TABLE copy AS SELECT a FROM t") == "");
}

TEST(NamesAreThoseOfTheSchema) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE a (b)").empty());
  CHECK(connection->HasName("a", "") && connection->HasName("A", "B"));
  CHECK(!connection->HasName("b", "") && !connection->HasName("a", "a") && !connection->HasName("", ""));
  // SQLite forgets the schema, and reads it again.
  for (const char* sql : {"BEGIN", "CREATE TABLE c (d)", "ROLLBACK"}) CHECK(Exec(*connection, sql).empty());
  CHECK(connection->HasName("a", "b") && !connection->HasName("c", "d"));
  CHECK(!connection->is_reading());
}

TEST(InterruptEndsAWorker) {
  TestNode node;
  auto connection = node.Connect();
  for (const bool early : {true, false}) {
    auto statement = Prepare(*connection, kCount);
    CHECK(statement->Begin(Use::kRows, true));
    connection->set_busy(true);
    if (early) connection->Interrupt();  // before the worker has begun
    std::atomic<int> outcome{-1};
    std::thread worker([&] { outcome = static_cast<int>(statement->Run(true, 4096)); });
    if (!early) {
      std::this_thread::sleep_for(std::chrono::milliseconds(5));
      connection->Interrupt();
    }
    worker.join();
    connection->set_busy(false);
    CHECK(statement->Finish(static_cast<Outcome>(outcome.load())) == Outcome::kError);
    CHECK(connection->error().code == SQLITE_INTERRUPT && connection->error().message == "interrupted");
    CHECK(Query(*connection, "SELECT 1") == "1\n");
  }
  CHECK(node->is_idle());
}

TEST(WorkersRunBesideTheLoop) {
  // Readers and a heavy writer on threads, commits, publications and checkpoints on this one.
  TestNode node;
  auto writer = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(a INTEGER PRIMARY KEY, b); CREATE TABLE big(a)").empty());
  node->Publish();
  node->Publish();
  WorkerPool pool(4);
  WorkerPool urgent_pool(WorkerPool::Urgent{}, 1);
  struct Running {
    std::shared_ptr<engine::Connection> connection;
    std::unique_ptr<engine::Statement> statement;
    Use use;
    std::atomic<int> outcome{-1};
    std::string expected;
  };
  std::vector<std::unique_ptr<Running>> running;
  auto start = [&](const std::string& sql, Use use, std::string expected) {
    auto job = std::make_unique<Running>();
    job->connection = node.Connect();
    job->statement = Prepare(*job->connection, sql);
    job->use = use;
    job->expected = std::move(expected);
    CHECK(job->statement->Begin(use, true));
    job->connection->set_busy(true);
    Running* raw = job.get();
    WorkerPool& threads = use == Use::kExecute ? urgent_pool : pool;
    CHECK(threads.Submit([raw] { raw->outcome = static_cast<int>(raw->statement->End(raw->statement->Run(true, 4096))); }));
    running.push_back(std::move(job));
  };
  int inserted = 0, published = 0, finished = 0, checkpoints = 0;
  auto collect = [&](bool wait) {
    for (size_t i = 0; i < running.size();) {
      Running& job = *running[i];
      while (wait && job.outcome < 0) std::this_thread::yield();
      if (job.outcome < 0) {
        i++;
        continue;
      }
      job.connection->set_busy(false);
      CHECK(job.statement->Finish(static_cast<Outcome>(job.outcome.load())) == Outcome::kDone);
      if (job.use == Use::kRows) {
        std::string rows;
        FormatRows(job.connection->rows(), &rows);
        CHECK(rows == job.expected);
      }
      finished++;
      running.erase(running.begin() + static_cast<std::ptrdiff_t>(i));
    }
  };
  TestRandom random(3);
  for (int round = 0; round < 1500; round++) {
    CHECK(Exec(*writer, "INSERT INTO t(b) VALUES(hex(randomblob(100)))").empty());
    inserted++;
    if (random.Below(3) == 0) {
      const int count = 1 + static_cast<int>(random.Below(4));
      for (int i = 0; i < count && node->Publish(); i++) published++;
    }
    if (running.size() < 4)
      start("SELECT count(*), max(a) FROM t, (SELECT 1 UNION ALL SELECT 2) WHERE length(b) = 200", Use::kRows,
            std::to_string(2 * published) + "|" + (published == 0 ? "NULL" : std::to_string(published)) + "\n");
    collect(false);
    if (round % 100 == 99) {
      collect(true);
      while (node->Publish()) published++;
      if (node->Checkpoint()) checkpoints++;
    }
  }
  collect(true);
  while (node->Publish()) published++;
  CHECK(published == inserted && finished > 50 && checkpoints == 15);
  // A heavy write on a thread while readers come and go here.
  start("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 200000) INSERT INTO big SELECT i FROM n",
        Use::kExecute, "");
  auto reader = node.Connect();
  while (!running.empty()) {
    CHECK(Query(*reader, "SELECT count(*) FROM big") == "0\n");
    node->Checkpoint();  // an empty log, or one that the writer keeps
    CHECK(Query(*reader, "SELECT count(*) FROM big") == "0\n");
    collect(false);
  }
  CHECK(node->speculative() == 1);
  node->Publish();
  CHECK(Query(*reader, "SELECT count(*) FROM big") == "200000\n");
  // VACUUM commits on its thread: readers here never see it before it is published.
  CHECK(Exec(*writer, "DELETE FROM big WHERE a % 2").empty());
  node->Publish();
  start("VACUUM", Use::kExecute, "");
  while (!running.empty()) {
    CHECK(Query(*reader, "SELECT count(*) FROM big") == "100000\n");
    collect(false);
  }
  CHECK(node->speculative() == 1);
  const uint32_t before = node->pages();
  node->Publish();
  CHECK(node->pages() < before);
  CHECK(Query(*reader, "PRAGMA integrity_check") == "ok\n");
}

TEST(AStatementIsPreparedFromPartOfAText) {
  TestNode node;
  auto connection = node.Connect();
  const std::string sql = "SELECT * FROM sqlite_schema WHERE type=?; SELECT 2";
  for (const bool terminated : {true, false}) {
    std::unique_ptr<char[]> exact(new char[sql.size() + (terminated ? 1 : 0)]);
    std::memcpy(exact.get(), sql.data(), sql.size() + (terminated ? 1 : 0));
    size_t tail = 0;
    auto statement = connection->Prepare(exact.get(), sql.size(), terminated, &tail);
    CHECK(statement != nullptr && tail == 41 && statement->parameter_count() == 1);
  }
  size_t tail = 0;
  for (const char* empty : {"", "  ", "-- x", " ; /* y */ ;"}) {
    CHECK(connection->Prepare(empty, std::strlen(empty), true, &tail) == nullptr);
    CHECK(connection->error().code == 0 && tail == std::strlen(empty));
  }
  CHECK(Prepare(*connection, "SELEC") == nullptr);
  CHECK(connection->error().message == "near \"SELEC\": syntax error");
}

// ------------------------------------------------------------------------------------------------- what applications add

TEST(ExtensionsAreOnEveryConnectionAndNothingOfSqlLoadsOne) {
  engine::Extensions extensions;
  CHECK(extensions.Add("/nowhere/at/all.so", "").find("No such file") != std::string::npos);
  CHECK(!extensions.Add(TEST_EXTENSION, "not_there").empty());
  CHECK(extensions.Add(TEST_EXTENSION, "writing_init").find("readonly") != std::string::npos);
  CHECK(extensions.Add(TEST_EXTENSION, "").empty());
  CHECK(extensions.Add(TEST_EXTENSION, "quiet_init").empty());
  const engine::Install install = [&](sqlite3* db, engine::Connection*) { return extensions.Load(db); };
  TestNode node;
  for (int round = 0; round < 2; round++) {
    auto connection = node.Connect(install);
    CHECK(node->speculative() == 0);
    CHECK(Exec(*connection, "CREATE TABLE IF NOT EXISTS t(a)").empty());
    CHECK(ExecOnThread(*connection, "INSERT INTO t VALUES (whisper(shout('Ab')))").empty());
    while (node->speculative() > 0) node->Publish();
    CHECK(Query(*connection, "SELECT shout(a) FROM t LIMIT 1") == "AB\n");
    const std::string refused = Query(*connection, std::string("SELECT load_extension('") + TEST_EXTENSION + "')");
    CHECK(refused.find("not authorized") != std::string::npos);
  }
  auto without = node.Connect();
  CHECK(Query(*without, "SELECT shout('a')").find("no such function") != std::string::npos);
}

// As a function of the application: asks before each call whether there is any use in it.
TEST(AFunctionLearnsThatItsStatementShallEnd) {
  const auto slow = [](sqlite3_context* context, int, sqlite3_value** values) {
    auto* connection = static_cast<engine::Connection*>(sqlite3_user_data(context));
    if (connection->ShallEnd()) return sqlite3_result_error_code(context, SQLITE_INTERRUPT);
    std::this_thread::sleep_for(std::chrono::milliseconds(2));
    sqlite3_result_value(context, values[0]);
  };
  const engine::Install install = [slow](sqlite3* db, engine::Connection* self) -> std::string {
    sqlite3_create_function(db, "slow", 1, SQLITE_UTF8, self, slow, nullptr, nullptr);
    return {};
  };
  const TestNode node(256u << 20, 5);
  auto connection = node.Connect(install);
  CHECK(Exec(*connection, "CREATE TABLE t(a)").empty());
  // Fewer than a thousand steps of SQLite's, at which it would look by itself.
  const char kFifteen[] = "INSERT INTO t SELECT slow(value) FROM json_each('[1,2,3,4,5,6,7,8,9,10,11,12,13,14,15]')";
  CHECK(Exec(*connection, kFifteen) == "over budget");
  CHECK(ExecOnThread(*connection, kFifteen).empty());
  const engine::Install refuse = [](sqlite3*, engine::Connection*) { return std::string("no"); };
  engine::Error error;
  CHECK(engine::Connection::Open(node.vfs(), node.slot(), 5, &error, refuse) == nullptr);
  CHECK(error.message == "no");
  CHECK(node.slot()->connections == 1);
}

// ------------------------------------------------------------------------------------------------- direct reads

namespace {

// A request: header, `beginning` of the body, a tuple of one integer (schema 0: count, type, padding, value).
std::vector<uint8_t> Request(uint8_t type, const std::string& beginning, int64_t value) {
  std::vector<uint8_t> bytes(8 + beginning.size() + 16, 0);
  const uint32_t words = static_cast<uint32_t>((bytes.size() - 8) / 8);
  std::memcpy(bytes.data(), &words, 4);
  bytes[4] = type;
  std::memcpy(bytes.data() + 8, beginning.data(), beginning.size());
  uint8_t* tuple = bytes.data() + 8 + beginning.size();
  tuple[0] = 1;
  tuple[1] = SQLITE_INTEGER;
  std::memcpy(tuple + 8, &value, 8);
  return bytes;
}

// A socket that waits for answers.
struct Client final : Answerer::Asker {
  void Deliver(Answerer::Message answer) override {
    answers.emplace_back(reinterpret_cast<const char*>(answer.data), answer.size);
  }
  std::vector<std::string> answers;
};

}  // namespace

TEST(ADirectReadAnswersOnlyWhatItKnowsAndMay) {
  TestNode node(256u << 20, 1);
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE a(id INTEGER PRIMARY KEY, x); INSERT INTO a VALUES(1, 10), (2, 20)").empty());
  node.Commit();
  auto permit = std::make_shared<engine::Permit>();
  engine::DirectRequests reads(connection, nullptr, std::make_shared<engine::DirectWrites>(), permit);
  const std::string beginning("any bytes that name a statement\0", 32);
  std::shared_ptr<engine::Statement> statement = Prepare(*connection, "SELECT x FROM a WHERE id = ?");
  reads.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), statement);

  Client nobody;
  const auto answer = [&](const std::vector<uint8_t>& request) {
    // Exactly as long as it is: the sanitizer sees every byte behind it.
    std::unique_ptr<uint8_t[]> exact(new uint8_t[request.size()]);
    std::copy(request.begin(), request.end(), exact.get());
    if (reads.Answer(exact.get(), request.size(), &nobody).when != When::kNow) return std::string("nothing");
    std::string text;
    FormatRows(connection->rows(), &text);
    return text;
  };
  const std::vector<uint8_t> good = Request(9, beginning, 2);
  CHECK(answer(good) == "nothing");  // not permitted yet
  permit->until_ms = 1;              // long over
  CHECK(answer(good) == "nothing");
  permit->until_ms = std::numeric_limits<double>::infinity();
  CHECK(answer(good) == "20\n" && permit->answered == 1);
  CHECK(answer(Request(6, beginning, 2)) == "nothing");
  CHECK(answer(Request(9, "other bytes of a whole word.....", 2)) == "nothing");
  // Not one whole request: each prefix, something behind it, a schema that does not exist.
  for (size_t size = 0; size < good.size(); size++)
    CHECK(answer({good.begin(), good.begin() + static_cast<ptrdiff_t>(size)}) == "nothing");
  std::vector<uint8_t> two = good;
  two.insert(two.end(), good.begin(), good.end());
  CHECK(answer(two) == "nothing");
  std::vector<uint8_t> strange = good;
  strange[5] = 2;
  CHECK(answer(strange) == "nothing");
  // A tuple that announces more than there is.
  strange = good;
  strange[8 + beginning.size()] = 255;
  CHECK(answer(strange) == "nothing");

  CHECK(Exec(*connection, "BEGIN").empty());
  CHECK(answer(good) == "nothing");
  CHECK(Exec(*connection, "COMMIT").empty());
  CHECK(answer(good) == "20\n");

  // Over the budget: nobody is answered for a while.
  std::shared_ptr<engine::Statement> heavy = Prepare(
      *connection, "WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i+1 FROM n WHERE i<?) SELECT count(*) FROM n");
  reads.Remember(6, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), heavy);
  CHECK(answer(Request(6, beginning, 3)) == "3\n");
  CHECK(answer(Request(6, beginning, 100'000'000)) == "nothing");
  CHECK(permit->paused_until_ms > 0 && answer(good) == "nothing");
  permit->paused_until_ms = 1;
  CHECK(answer(good) == "20\n");
  CHECK(answer(Request(6, beginning, 3)) == "nothing");  // forgotten

  // A function of the application cannot be called from here.
  int calls = 0;
  const engine::Install install = [&calls](sqlite3* db, engine::Connection* self) -> std::string {
    static int* counter;
    counter = &calls;
    const auto call = [](sqlite3_context* context, int, sqlite3_value** values) {
      if (static_cast<engine::Connection*>(sqlite3_user_data(context))->ShallEnd())
        return sqlite3_result_error_code(context, SQLITE_INTERRUPT);
      ++*counter;
      sqlite3_result_value(context, values[0]);
    };
    sqlite3_create_function(db, "f", 1, SQLITE_UTF8, self, call, nullptr, nullptr);
    return {};
  };
  auto with_function = node.Connect(install);
  engine::DirectRequests others(with_function, nullptr, std::make_shared<engine::DirectWrites>(), permit);
  std::shared_ptr<engine::Statement> calling = Prepare(*with_function, "SELECT iif(?1 > 1, f(?1), 0)");
  others.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), calling);
  const std::vector<uint8_t> one = Request(9, beginning, 1);
  CHECK(others.Answer(one.data(), one.size(), &nobody).when == When::kNow);
  CHECK(others.Answer(good.data(), good.size(), &nobody).when == When::kNever && calls == 0);
  CHECK(others.Answer(one.data(), one.size(), &nobody).when == When::kNever);  // forgotten
  CHECK(Query(*with_function, "SELECT f(7)") == "7\n" && calls == 1);
  permit->paused_until_ms = 1;

  // The same bytes mean another statement; then none; then the connection is gone.
  std::shared_ptr<engine::Statement> other = Prepare(*connection, "SELECT id FROM a WHERE id = ?");
  reads.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), other);
  CHECK(answer(good) == "2\n");
  other->Finalize();
  CHECK(answer(good) == "nothing");
  reads.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), statement);
  CHECK(answer(good) == "20\n");
  connection->Close();
  CHECK(answer(good) == "nothing");
}

namespace {

// A database whose clients share connections, and JavaScript's part in their writes.
struct Served {
  explicit Served(TestNode* node) : node(*node) {
    writes->set_turn([this]() -> uint64_t {
      if (!may_write) return 0;
      const int64_t announced = writes->Run();
      return announced == 0 ? 0 : ++last_index;
    });
  }
  ~Served() {
    shared->Close();
    writes->set_turn(nullptr);
  }

  void Commit() const { node.Commit(); }

  TestNode& node;
  bool may_write = true;
  uint64_t last_index = 0;
  std::shared_ptr<engine::SharedConnections> shared =
      std::make_shared<engine::SharedConnections>([this] { return node.Connect(); });
  std::shared_ptr<engine::DirectWrites> writes = std::make_shared<engine::DirectWrites>();
  std::shared_ptr<engine::Permit> permit = std::make_shared<engine::Permit>();
};

// One connection of a client, with its socket.
struct ServedClient {
  explicit ServedClient(Served* served)
      : connection(served->node.Connect()), requests(connection, served->shared, served->writes, served->permit) {}
  ~ServedClient() { connection->Close(); }

  // The statement whose parameters follow this word.
  void Remember(uint8_t name, const std::string& sql) {
    statements.push_back(Prepare(*connection, sql));
    const std::string beginning(8, static_cast<char>(name));
    CHECK(requests.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), 8, statements.back()));
  }
  When Ask(uint8_t name, int64_t value) {
    const std::vector<uint8_t> request = Request(9, std::string(8, static_cast<char>(name)), value);
    const Answerer::Reply reply = requests.Answer(request.data(), request.size(), &socket);
    if (reply.when == When::kNow) socket.Deliver(reply.message);
    return reply.when;
  }
  // Of the last answer, a RESULT: last_insert_rowid · rows changed; else the text of the FAILURE.
  std::string Result() const {
    const std::string& answer = socket.answers.back();
    if (answer[4] == tuple::kFailureType) return answer.substr(16, answer.find('\0', 16) - 16);
    CHECK(answer[4] == tuple::kResultType && answer.size() == 24);
    int64_t values[2];
    std::memcpy(values, answer.data() + 8, sizeof values);
    return std::to_string(values[0]) + "|" + std::to_string(values[1]);
  }

  std::shared_ptr<engine::Connection> connection;
  std::vector<std::shared_ptr<engine::Statement>> statements;
  engine::DirectRequests requests;
  Client socket;
};

}  // namespace

TEST(ADirectWriteIsAnsweredWhenItsEntryIsCommitted) {
  TestNode node;
  Served served(&node);
  ServedClient a(&served), b(&served);
  CHECK(Exec(*a.connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, x UNIQUE)").empty());
  served.Commit();
  a.Remember('i', "INSERT INTO t(x) VALUES(?)");
  b.Remember('i', "INSERT INTO t(x) VALUES(?)");
  b.Remember('u', "UPDATE t SET x = x + 100 WHERE id = ?");

  CHECK(a.Ask('i', 10) == When::kLater && b.Ask('i', 20) == When::kLater);
  CHECK(served.last_index == 2 && a.socket.answers.empty());
  served.Commit();
  served.writes->Release(0, 1e9);
  CHECK(a.socket.answers.empty());
  served.writes->Release(1, 1e9);
  CHECK(a.Result() == "1|1" && b.socket.answers.empty());
  const auto slow = served.writes->Release(2, 0);
  CHECK(b.Result() == "2|1" && slow.size() == 1 && slow[0].sql == "INSERT INTO t(x) VALUES(?)");

  // What would change nothing, or fail, has left no trace: it is JavaScript's.
  CHECK(b.Ask('u', 7) == When::kNever && b.Ask('i', 10) == When::kNever && served.last_index == 2);
  CHECK(node->speculative() == 0);
  served.may_write = false;
  CHECK(b.Ask('i', 30) == When::kNever && node->speculative() == 0);
  served.may_write = true;
  CHECK(Exec(*b.connection, "BEGIN").empty() && b.Ask('i', 30) == When::kNever);
  CHECK(Exec(*b.connection, "ROLLBACK").empty());

  // Who went away gets nothing; the others learn that leadership is lost.
  CHECK(a.Ask('i', 30) == When::kLater && b.Ask('u', 2) == When::kLater);
  a.requests.Forget(&a.socket);
  const uint8_t failure[] = {1, 2, 3};
  served.writes->Fail({failure, sizeof failure});
  CHECK(a.socket.answers.size() == 1 && b.socket.answers.back() == "\1\2\3");
  served.Commit();
  CHECK(Query(*a.connection, "SELECT id, x FROM t") == "1|10\n2|120\n3|30\n");
}

TEST(AFailedDirectWriteThatKeepsRowsIsAnsweredWithItsError) {
  TestNode node;
  Served served(&node);
  ServedClient client(&served);
  CHECK(Exec(*client.connection, "CREATE TABLE t(id INTEGER PRIMARY KEY); INSERT INTO t VALUES(5)").empty());
  served.Commit();
  client.Remember('f', "INSERT OR FAIL INTO t VALUES(?1), (5)");
  CHECK(client.Ask('f', 4) == When::kLater);
  served.Commit();
  served.writes->Release(1, 1e9);
  CHECK(client.Result() == "UNIQUE constraint failed: t.id");
  CHECK(Query(*client.connection, "SELECT id FROM t") == "4\n5\n");
}

TEST(AClientCannotTellThatItSharesConnections) {
  TestNode node;
  Served served(&node);
  served.permit->until_ms = std::numeric_limits<double>::infinity();
  ServedClient a(&served), b(&served);
  CHECK(Exec(*a.connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, x); CREATE TABLE v(x); CREATE TABLE seen(n);"
                            "CREATE TRIGGER looks BEFORE INSERT ON v BEGIN INSERT INTO seen VALUES(last_insert_rowid() || '|' || changes()); END").empty());
  served.Commit();
  for (ServedClient* client : {&a, &b}) {
    client->Remember('i', "INSERT INTO t(x) VALUES(?)");
    client->Remember('v', "INSERT INTO v VALUES(?)");
    client->Remember('d', "DELETE FROM t WHERE id <= ?");
    client->Remember('r', "SELECT count(*) FROM t WHERE x >= ?");
  }
  const std::string looks_back = "SELECT last_insert_rowid(), changes(), total_changes()";
  const auto count = [](ServedClient& client) {
    CHECK(client.Ask('r', 0) == When::kNow);
    std::string text = client.socket.answers.back();
    return static_cast<int>(text[text.size() - 16]);
  };

  CHECK(a.Ask('i', 1) == When::kLater && a.Ask('i', 2) == When::kLater && b.Ask('i', 3) == When::kLater);
  CHECK(Query(*a.connection, looks_back) == "2|1|2\n" && Query(*b.connection, looks_back) == "3|1|1\n");
  CHECK(count(a) == 0);  // not committed yet
  served.Commit();
  CHECK(count(a) == 3 && count(b) == 3);
  // A delete leaves the last rowid alone, even if others have written since.
  CHECK(a.Ask('d', 2) == When::kLater);
  served.Commit();
  served.writes->Release(served.last_index, 1e9);
  CHECK(a.Result() == "2|2" && Query(*a.connection, looks_back) == "2|2|4\n" && count(b) == 1);
  // A trigger that looks back sees the client's last row, not anybody's.
  CHECK(b.Ask('i', 4) == When::kLater && a.Ask('v', 0) == When::kLater);
  CHECK(Query(*a.connection, "SELECT n FROM seen") == "");
  served.Commit();
  CHECK(Query(*a.connection, "SELECT n FROM seen") == "2|2\n");
  // Its own connection goes on counting, and what ran there is the last write then.
  CHECK(Exec(*a.connection, "UPDATE t SET x = x").empty() && Query(*a.connection, looks_back) == "1|2|8\n");
  served.Commit();

  // A view that is held is no obstacle: JavaScript lets go of it before each checkpoint.
  CHECK(count(a) == 2 && node->CheckpointPart(1000) == vfs::Progress::kReaders);
  served.shared->LetGo();
  CHECK(node->CheckpointPart(1000) == vfs::Progress::kDone && count(a) == 2);

  // What is a client's alone stays so: settings and temporary tables, which hide others of the same name.
  CHECK(Exec(*a.connection, "CREATE TEMP TABLE t(id INTEGER PRIMARY KEY, x); INSERT INTO t VALUES(1, 1), (2, 2), (3, 3)").empty());
  CHECK(count(a) == 3 && count(b) == 2);
  CHECK(a.Ask('i', 5) == When::kNever && Query(*a.connection, "SELECT count(*) FROM t") == "3\n");
}

TEST(AClientDoesNotFindTheStatementsOfOthers) {
  TestNode node;
  Served served(&node);
  served.permit->until_ms = std::numeric_limits<double>::infinity();
  ServedClient a(&served), b(&served);
  CHECK(Exec(*a.connection, "CREATE TABLE t(x); CREATE VIEW v AS SELECT 'nothing' AS sql").empty());
  served.Commit();
  a.Remember('r', "SELECT 'secret', ?");
  a.Remember('w', "INSERT INTO t VALUES(length('secret') + ?)");
  b.Remember('r', "SELECT group_concat(sql), ? FROM sqlite_stmt");
  b.Remember('w', "INSERT INTO t SELECT group_concat(sql) || ? FROM sqlite_stmt");
  b.Remember('v', "SELECT group_concat(sql), ? FROM v");
  CHECK(b.Ask('r', 0) == When::kNow && b.Ask('w', 0) == When::kLater);
  // Nor by a statement that was harmless when it came to be shared.
  CHECK(Exec(*b.connection, "DROP VIEW v; CREATE VIEW v AS SELECT sql FROM sqlite_stmt").empty());
  served.Commit();
  b.Ask('v', 0);
  for (const std::string& answer : b.socket.answers) CHECK(answer.find("secret") == std::string::npos);
  CHECK(Query(*b.connection, "SELECT instr(x, 'secret') FROM t") == "0\n");
}

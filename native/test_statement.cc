// Tests of connections and statements: what is refused, what a statement leaves behind, and which view it sees.
// client-protocol §7.4–7.6, §10.
#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <optional>
#include <thread>

#include "test_engine_support.h"

using engine::Outcome;
using engine::Use;

// ------------------------------------------------------------------------------------------------- preparing, and what is refused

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

TEST(NamesAreThoseOfTheSchema) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE a (b)").empty());
  CHECK(connection->HasName("a", "") == true && connection->HasName("A", "B") == true);
  CHECK(connection->HasName("b", "") == false && connection->HasName("a", "a") == false && connection->HasName("", "") == false);
  // SQLite forgets the schema, and reads it again for the next statement: not for a name.
  for (const char* sql : {"BEGIN", "CREATE TABLE c (d)", "ROLLBACK"}) CHECK(Exec(*connection, sql).empty());
  CHECK(!connection->HasName("a", "b").has_value());
  CHECK(Exec(*connection, "DELETE FROM a").empty());
  CHECK(connection->HasName("a", "b") == true && connection->HasName("c", "d") == false);
  CHECK(!connection->is_reading());
}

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
  CHECK(Exec(*connection, "VACUUM INTO 'x.db'").contains("auth"));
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

TEST(NothingWritesThatIsNoWrite) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(x); CREATE INDEX i ON t(x); INSERT INTO t VALUES(1)").empty());
  node.Commit();
  for (const char* sql : {"PRAGMA optimize", "DROP TRIGGER IF EXISTS r", "CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1; END"})
    CHECK(!Prepare(*connection, sql)->is_read_only());
  // A statement in a statement, which nobody has seen.
  CHECK(Query(*connection, "SELECT * FROM pragma_optimize(0xfffe)").contains("readonly"));
  CHECK(node->speculative() == 0);
  CHECK(Exec(*connection, "PRAGMA optimize").empty() && node->speculative() > 0);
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

TEST(AWriteThatYieldsARowLeavesNothingAlsoIfItDidNotWhenItWasPrepared) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(x)").empty());
  auto insert = Prepare(*connection, "INSERT INTO t VALUES(1)");
  auto in_transaction = Prepare(*connection, "INSERT INTO t VALUES(2)");
  CHECK(insert->Execute() == engine::Outcome::kDone);
  CHECK(Exec(*connection, "PRAGMA count_changes = 1").empty());
  CHECK(insert->Execute() == engine::Outcome::kRow);
  CHECK(Exec(*connection, "BEGIN").empty());
  CHECK(in_transaction->Execute() == engine::Outcome::kRow);
  CHECK(Exec(*connection, "COMMIT").empty());
  node.Commit();
  CHECK(Query(*connection, "SELECT count(*) FROM t") == "1\n");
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

TEST(ATransactionMayWriteSeveralTemporaryDatabases) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "ATTACH '' AS p; ATTACH '' AS q; BEGIN; CREATE TABLE p.t(x); CREATE TABLE q.t(x); CREATE TABLE t(x); COMMIT").empty());
}

namespace {

// While it lives, SQLite's system calls of this name fail, but for the first `spared` ones. Without an error a file seems to end.
class FailingCall {
 public:
  FailingCall(const char* name, int error, int spared = 0) {
    error_ = error;
    spared_ = spared;
    Replace(name, "access", +[](const char* path, int mode) { return Fails() ? -1 : access(path, mode); });
    Replace(name, "open", +[](const char* path, int flags, int mode) { return Fails() ? -1 : open(path, flags, mode); });
    Replace(name, "pread", +[](int fd, void* to, size_t bytes, off_t at) { return Fails() ? -(error_ != 0) : pread(fd, to, bytes, at); });
    Replace(name, "pwrite", +[](int fd, const void* from, size_t bytes, off_t at) { return Fails() ? -1 : pwrite(fd, from, bytes, at); });
  }
  ~FailingCall() { host_->xSetSystemCall(host_, nullptr, nullptr); }
  bool has_failed() const { return spared_ < 0; }

 private:
  static bool Fails() {
    if (spared_-- > 0) return false;
    errno = error_;
    return true;
  }
  void Replace(const char* wanted, const std::string& name, auto* call) {
    if (name != wanted) return;
    // SQLite is compiled with one of them.
    for (const std::string& each : {name, name + "64"}) {
      if (host_->xGetSystemCall(host_, each.c_str()) != nullptr)
        host_->xSetSystemCall(host_, each.c_str(), reinterpret_cast<sqlite3_syscall_ptr>(call));
    }
  }

  sqlite3_vfs* const host_ = sqlite3_vfs_find("unix");
  static inline int error_, spared_;
};

}  // namespace

// In a table t (n, a).
static std::shared_ptr<engine::Connection> WithThousandRows(const TestNode& node, int blob_bytes) {
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t AS WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 1000) "
                          "SELECT n, zeroblob(" + std::to_string(blob_bytes) + ") AS a FROM c") == "");
  node.Commit();
  return connection;
}

TEST(WithoutADirectoryForTemporaryFilesAStatementSaysSo) {
  TestNode node;
  auto connection = WithThousandRows(node, 9000);
  std::optional<FailingCall> failing(std::in_place, "access", EROFS);
  const std::string said = Exec(*connection, "CREATE TEMP TABLE copy AS SELECT a FROM t");
  failing.reset();
  CHECK(said.ends_with("SQLITE_TMPDIR") && connection->error().code == SQLITE_ERROR);
  CHECK(Exec(*connection, "CREATE TEMP TABLE copy AS SELECT a FROM t") == "");
}

TEST(RandomIsSeededAlsoWithoutAFreeDescriptor) {
  TestNode node;
  const FailingCall failing("open", EMFILE);
  const auto first = [] {
    uint64_t value = 0;
    sqlite3_randomness(0, nullptr);  // seeded anew
    sqlite3_randomness(sizeof value, &value);
    return value;
  };
  CHECK(first() != first());
}

#if defined(__GLIBC__)
// A worker that read it would crash while JavaScript adds to process.env.
TEST(LocalTimeDoesNotReadTheEnvironment) {
  TestNode node;
  auto connection = WithThousandRows(node, 1);
  const auto local = [&] { return Query(*connection, "SELECT unixepoch(1e9, 'unixepoch', 'localtime')"); };
  const auto before = local();
  setenv("TZ", "ODD-5:17", 1);
  CHECK(local() == before);
  tzset();  // as Node does when process.env.TZ is written
  CHECK(local() != before);
  unsetenv("TZ");
  tzset();
}
#endif

TEST(ALargeWriteNeedsATemporaryFileOnlyIfItMayHaveToBeUndoneAlone) {
  TestNode node;
  auto connection = WithThousandRows(node, 9000);
  std::optional<FailingCall> failing(std::in_place, "access", EROFS);
  CHECK(ExecOnThread(*connection, "UPDATE t SET n = abs(n) + 1") == "");
  node.Commit();
  CHECK(ExecAnywhere(*connection, "BEGIN; DELETE FROM t WHERE n % 2") == "");
  CHECK(ExecAnywhere(*connection, "UPDATE t SET n = n || 'may be too long'").ends_with("SQLITE_TMPDIR"));
}

TEST(WithoutRoomForATemporaryFileAStatementSaysWhichDiskIsFull) {
  TestNode node;
  auto connection = WithThousandRows(node, 9000);
  std::optional<FailingCall> failing(std::in_place, "pwrite", ENOSPC);
  const std::string said = Exec(*connection, "CREATE INDEX i ON t (a)");
  failing.reset();
  CHECK(said.ends_with("SQLITE_TMPDIR") && connection->error().code == SQLITE_FULL);
  CHECK(Exec(*connection, "CREATE INDEX i ON t (a)") == "");
}

TEST(AJournalIsInMemoryAtFirstAndUndoesAllOnEitherSideOfThat) {
  TestNode node;
  auto connection = WithThousandRows(node, 3000);  // a page each
  const auto before = Query(*connection, "SELECT sum(n) FROM t");
  for (const int pages : {15, 16, 17, 400, 511, 512, 513, 1000}) {
    std::optional<FailingCall> failing;
    if (pages <= 400) failing.emplace("open", EMFILE);
    CHECK(ExecAnywhere(*connection, "BEGIN; SAVEPOINT s; UPDATE t SET n = n + 1 WHERE rowid <= " + std::to_string(pages)) == "");
    CHECK(Exec(*connection, "ROLLBACK TO s") == "");
    CHECK(Query(*connection, "SELECT sum(n) FROM t") == before);
    CHECK(Exec(*connection, "ROLLBACK") == "");
  }
  const FailingCall failing("open", EMFILE);
  CHECK(ExecAnywhere(*connection, "BEGIN; SAVEPOINT s; UPDATE t SET n = n + 1") != "");
}

TEST(ALargeTemporaryFileIsClosedByWhoeverTakesIt) {
  const auto descriptors = [] { return std::ranges::distance(std::filesystem::directory_iterator("/proc/self/fd")); };
  TestNode node;
  const auto before = descriptors();
  for (const int megabytes : {3, 6}) {
    auto connection = node.Connect();
    CHECK(ExecAnywhere(*connection, "CREATE TEMP TABLE t AS SELECT zeroblob(" + std::to_string(megabytes << 20) + ")") == "");
    CHECK(descriptors() > before);
    sql_memory::ClosedFiles files;
    connection->Close();
    CHECK(descriptors() == before + (megabytes == 6 ? 1 : 0));
    std::thread([taken = files.Take()]() mutable { taken.reset(); }).join();
    CHECK(descriptors() == before);
  }
}

TEST(ATemporaryFileThatFailsLeavesNoHalfStatementInATransaction) {
  TestNode node;
  auto connection = WithThousandRows(node, 3000);
  CHECK(Exec(*connection, "CREATE INDEX n ON t (n)") == "");
  node.Commit();
  const char* const state = "SELECT sum(n), (SELECT * FROM pragma_integrity_check) FROM t NOT INDEXED";
  const auto before = Query(*connection, state);
  const struct {
    const char* call;
    int error, code;
  } faults[] = {{"open", EMFILE, SQLITE_ERROR},
                {"pwrite", ENOSPC, SQLITE_FULL},
                {"pwrite", EDQUOT, SQLITE_FULL},
                {"pwrite", EIO, SQLITE_IOERR_WRITE},
                {"pread", EIO, SQLITE_IOERR_READ}};
  for (const auto& [call, error, code] : faults) {
    int failures = 0;
    // A journal, a table of the statement's own, a sorter.
    for (const char* write : {"SAVEPOINT s; UPDATE t SET n = n + 1", "INSERT INTO t SELECT DISTINCT n, a FROM t",
                              "INSERT INTO t SELECT n, a FROM t ORDER BY -n"}) {
      for (int spared = 0;; spared = 6 * spared + 1) {
        CHECK(Exec(*connection, "BEGIN") == "");
        std::optional<FailingCall> failing(std::in_place, call, error, spared);
        const bool is_refused = ExecAnywhere(*connection, write) != "";
        const bool has_failed = failing->has_failed();
        failing.reset();
        if (is_refused) {
          failures++;
          const int said = connection->error().code;
          CHECK(Query(*connection, state) == before);
          CHECK(said == code);
        }
        if (connection->in_transaction()) CHECK(Exec(*connection, "ROLLBACK") == "");
        if (!has_failed) break;
      }
    }
    CHECK(failures > 0);
  }
}

TEST(ACommitThatFailsForATemporaryTableCommitsNothing) {
  for (const std::string schema : {"temp", "attached"}) {
    TestNode node;
    auto connection = WithThousandRows(node, 4000);
    CHECK(Exec(*connection, "ATTACH '' AS attached; CREATE TABLE " + schema + ".copy (n, a)") == "");
    const std::string move = "BEGIN; INSERT INTO copy SELECT * FROM t; DELETE FROM t WHERE n > 1";
    const char* const counts = "SELECT (SELECT count(*) FROM t), count(*) FROM copy";
    CHECK(Exec(*connection, move) == "");
    std::optional<FailingCall> failing(std::in_place, "pwrite", ENOSPC);
    CHECK(Exec(*connection, "COMMIT") != "" && connection->error().code == SQLITE_FULL);
    failing.reset();
    CHECK(node->speculative() == 0);
    CHECK(Query(*connection, counts) == "1000|0\n");
    CHECK(Exec(*connection, move + "; COMMIT") == "");
    node.Commit();
    CHECK(Query(*connection, counts) == "1|1000\n");
  }
}

TEST(AVacuumThatFindsNoRoomFailsOnlyIfItHasDoneNothing) {
  TestNode node;
  auto connection = WithThousandRows(node, 300);
  CHECK(Exec(*connection, "PRAGMA cache_size = 30") == "");
  int spared = 0;
  for (;; spared += 5) {
    const FailingCall failing("pwrite", ENOSPC, spared);
    if (ExecOnThread(*connection, "VACUUM") == "") break;
    CHECK(node->speculative() == 0);
  }
  CHECK(spared > 0 && node->speculative() == 1);
}

TEST(VacuumDoesNotTakeWhatItsTemporaryFileHasLostForZeros) {
  TestNode node;
  auto connection = WithThousandRows(node, 9000);
  const FailingCall failing("pread", 0, 100);
  CHECK(ExecOnThread(*connection, "VACUUM") != "" && connection->error().code == SQLITE_IOERR_READ);
  CHECK(node->speculative() == 0);
}

// ------------------------------------------------------------------------------------------------- views

TEST(ReadsSeeWhatIsPublishedWritesSeeAll) {
  TestNode node;
  auto writer = node.Connect();
  auto reader = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(a)").empty());
  CHECK(Query(*reader, "SELECT count(*) FROM t").contains("no such table"));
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

// Tests of a schema that takes longer than the budget to read: the loop neither reads nor frees it. What SQL has of memory shows both.
#include "test_engine_support.h"

using engine::Outcome;
using engine::Use;

namespace {

struct Large {
  Large() {
    CHECK(Exec(*other, "CREATE TABLE t(x)").empty());
    MakeSchemaLarge(*other);
    node.Commit();
    connection = node.Connect();
  }
  void Change(const std::string& sql) {
    CHECK(ExecOnThread(*other, sql).empty());
    node.Commit();
  }

  TestNode node{256u << 20, kLargeSchemaBudgetMs};
  std::shared_ptr<engine::Connection> other = node.Connect(), connection;
};

bool CompilesInline(engine::Connection& connection, const std::string& sql) {
  return connection.Compile(sql.c_str(), sql.size(), true, true);
}

std::unique_ptr<engine::Statement> CompileAsWorker(engine::Connection& connection, const std::string& sql) {
  connection.set_busy(true);
  CHECK(connection.Compile(sql.c_str(), sql.size(), true));
  connection.set_busy(false);
  size_t tail = 0;
  return connection.TakeCompiled(&tail);
}

}  // namespace

TEST(ANewConnectionLeavesALargeSchemaToAWorker) {
  Large large;
  const int64_t before = SqlMegabytes(large.node);
  auto connection = large.node.Connect();
  CHECK(!CompilesInline(*connection, "SELECT x FROM t") && !connection->HasName("t", "").has_value());
  CHECK(Exec(*connection, "BEGIN IMMEDIATE; COMMIT").empty());
  CHECK(SqlMegabytes(large.node) == before);
  CHECK(QueryOnThread(*connection, "PRAGMA cache_size") == "-500\n" && SqlMegabytes(large.node) > before);
  CHECK(CompilesInline(*connection, "SELECT x FROM t") && connection->HasName("t", "x") == true);
}

TEST(AfterAChangeOfALargeSchemaOneStatementNeedsAWorker) {
  for (const std::string begin : {"", "BEGIN", "BEGIN IMMEDIATE"}) {
    for (const char* sql : {"SELECT * FROM t", "INSERT INTO t(x) VALUES(1)", "INSERT INTO t(x) VALUES(1) RETURNING x"}) {
      Large large;
      engine::Connection& connection = *large.connection;
      auto statement = Prepare(connection, sql);
      large.Change("CREATE TABLE u(x)");
      CHECK(Exec(connection, begin).empty());
      statement->PrefersWorker();
      CHECK(statement->Rows(4096) == Outcome::kOverBudget && connection.in_transaction() == !begin.empty());
      CHECK(!CompilesInline(connection, "SELECT * FROM u"));
      CHECK(statement->Begin(Use::kRows, true));
      CHECK(connection.HasName("u", "") == false);  // still the old one
      CHECK(statement->Finish(statement->Run(true, 4096)) == Outcome::kDone && connection.HasName("u", "") == true);
      CHECK(statement->Rows(4096) == Outcome::kDone);
      large.node.Commit();
      CHECK(Query(connection, "SELECT count(*) FROM t") == (statement->is_read_only() ? "0\n" : "2\n"));
    }
  }
}

TEST(AWorkerThatCompilesReadsALargeSchemaForWhatFollows) {
  Large large;
  CHECK(QueryOnThread(*large.connection, "SELECT x FROM t").empty());
  large.Change("CREATE TABLE u(x)");
  CompileAsWorker(*large.connection, "BEGIN IMMEDIATE");
  CHECK(large.connection->HasName("u", "") == true);
}

TEST(AReadGoesByTheLargeSchemaThatIsCommitted) {
  Large large;
  auto before = Prepare(*large.connection, "SELECT x FROM t");
  CHECK(ExecOnThread(*large.other, "CREATE TABLE u(x)").empty());
  auto ahead = Prepare(*large.other, "SELECT x FROM t");
  CHECK(before->Rows(4096) == Outcome::kDone && ahead->Rows(4096) == Outcome::kOverBudget && large.other->lacked_schema());
  large.node.Commit();
  CHECK(before->Rows(4096) == Outcome::kOverBudget && ahead->Rows(4096) == Outcome::kDone);
}

TEST(AFollowerNoticesThatItsSchemaHasBecomeLarge) {
  TestNode leader, follower(256u << 20, kLargeSchemaBudgetMs);
  auto reader = follower.Connect();
  auto statement = Prepare(*reader, "SELECT name FROM sqlite_schema");
  MakeSchemaLarge(*leader.Connect());
  follower.Apply(leader.Take());
  CHECK(statement->Rows(4096) == Outcome::kOverBudget && reader->lacked_schema());
  CHECK(OnThread(*statement, Use::kRows) == Outcome::kDone);
}

TEST(ToAskForALargeSchemaGivesATransactionNoView) {
  Large large;
  CHECK(QueryOnThread(*large.connection, "SELECT x FROM t").empty() && Exec(*large.connection, "BEGIN").empty());
  large.Change("CREATE TABLE u(x)");
  CHECK(!CompilesInline(*large.connection, "SELECT x FROM t") && !large.connection->is_reading());
}

TEST(ALargeSchemaIsChangedAndRolledBackOnAWorker) {
  Large large;
  engine::Connection& connection = *large.connection;
  CHECK(Exec(connection, "BEGIN; INSERT INTO t VALUES(1)").empty() && !connection.HasWrittenMuch());
  CHECK(Exec(connection, "CREATE TABLE u(x)") == "over budget" && Query(connection, "SELECT x FROM t") == "1\n");
  CHECK(ExecOnThread(connection, "CREATE TABLE u(x)").empty() && connection.HasWrittenMuch());
}

TEST(ALargeSchemaOutlivesItsConnectionForAnotherThreadToFree) {
  Large large;
  large.Change("CREATE VIRTUAL TABLE words USING fts5(text)");
  large.Change("CREATE VIRTUAL TABLE boxes USING rtree(id, a, b)");
  large.Change("CREATE TABLE child(x REFERENCES parent ON DELETE CASCADE, y AS (x + 1) CHECK(y > 0))");
  large.Change("CREATE TABLE parent(id INTEGER PRIMARY KEY AUTOINCREMENT)");
  large.Change("CREATE VIEW ranks AS SELECT rank() OVER (ORDER BY x COLLATE nocase) FROM t");
  const int64_t before = SqlMegabytes(large.node);
  for (const char* sql : {"CREATE TEMP TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END", "BEGIN", "DELETE FROM parent",
                          "INSERT INTO words SELECT * FROM ranks", "INSERT INTO boxes VALUES(1, 2, 3)"})
    CHECK(ExecOnThread(*large.connection, sql).empty());
  std::shared_ptr<void> schema = large.connection->Close();
  large.connection = nullptr;
  CHECK(SqlMegabytes(large.node) > before);
  std::thread([&] { schema = nullptr; }).join();
  CHECK(SqlMegabytes(large.node) == before);
}

// It would encode what another writer has captured, and a later transaction could be replicated with those bytes.
TEST(ATransactionWithoutTheWriteLockCommitsNothingOnAWorker) {
  Large large;
  engine::Connection& connection = *large.connection;
  CHECK(Exec(connection, "BEGIN; CREATE TEMP TABLE m(x)").empty() && !connection.HasWrittenMuch());
  CHECK(Exec(*large.other, "BEGIN; INSERT INTO t VALUES(1), (zeroblob(1000000)); COMMIT").empty());
  auto commit = Prepare(connection, "COMMIT");
  CHECK(commit->Begin(Use::kExecute, true) && commit->Finish(commit->End(commit->Run(true, 0))) == Outcome::kDone);
  CHECK(large.node->TakeEncoded().bytes == nullptr);
}

TEST(WhatDoesNotOpenTheDatabaseNeedsNoWorkerForItsLargeSchema) {
  Large large;
  engine::Connection& connection = *large.connection;
  CHECK(Exec(connection, "BEGIN; CREATE TEMP TABLE m(x)").empty());
  const std::unique_ptr<engine::Statement> statements[] = {
      Prepare(connection, "SELECT x FROM m"), Prepare(connection, "EXPLAIN SELECT x FROM t"), Prepare(connection, "PRAGMA foreign_keys")};
  large.Change("CREATE TABLE u(x)");
  for (const auto& statement : statements) CHECK(statement->Rows(4096) == Outcome::kDone && !connection.is_reading());
}

TEST(ATransactionTakesNoLockToCreateWhatALargeSchemaHas) {
  Large large;
  engine::Connection& connection = *large.connection;
  CHECK(QueryOnThread(connection, "SELECT x FROM t").empty() && Exec(connection, "BEGIN").empty());
  large.Change("CREATE TABLE u(x)");
  CHECK(OnThread(*CompileAsWorker(connection, "CREATE TABLE IF NOT EXISTS u(x)"), Use::kExecute) == Outcome::kDone);
  CHECK(!connection.is_writing());
}

TEST(AnInterruptWhileTheSchemaIsReadLeavesNoneWithoutIndexesOrStatistics) {
  TestNode node;
  CHECK(Exec(*node.Connect(), "CREATE TABLE t(a, b); CREATE INDEX good ON t(a); CREATE INDEX bad ON t(b); ANALYZE;"
                              "INSERT INTO sqlite_stat1 VALUES('t', 'good', '1000 1'), ('t', 'bad', '1000 1000')").empty());
  node.Commit();
  sqlite3* db = nullptr;
  auto connection = node.Connect([&db](sqlite3* own, engine::Connection*) { return db = own, std::string(); });
  for (const char* forget : {"PRAGMA writable_schema = RESET", "PRAGMA writable_schema = RESET; PRAGMA writable_schema = ON"}) {
    for (int steps = 1, left = 0; left <= 0; steps++) {
      CHECK(Exec(*connection, forget).empty());
      left = steps;
      sqlite3_progress_handler(db, 1, [](void* count) -> int { return --*static_cast<int*>(count) == 0; }, &left);
      connection->ReadSchema();
      sqlite3_progress_handler(db, 0, nullptr, nullptr);
      CHECK(Query(*connection, "EXPLAIN QUERY PLAN SELECT * FROM t WHERE a = 1 AND b = 1").contains("good"));
    }
  }
}

TEST(AnInterruptLeavesNoHalfOfADamagedSchemaEither) {
  TestNode node;
  sqlite3* db = nullptr;
  auto connection = node.Connect([&db](sqlite3* own, engine::Connection*) { return db = own, std::string(); });
  CHECK(Exec(*connection, "CREATE TABLE bad(a); CREATE TABLE t(a); CREATE INDEX good ON t(a); PRAGMA writable_schema = ON;"
                          "UPDATE sqlite_schema SET sql = 'CREATE nonsense' WHERE name = 'bad'").empty());
  node.Commit();
  for (const bool by_handler : {true, false}) {
    struct Stop {
      sqlite3* db;
      int left;
    } stop = {by_handler ? nullptr : db, 0};
    const auto step = [](void* given) -> int {
      Stop* const own = static_cast<Stop*>(given);
      if (--own->left == 0 && own->db != nullptr) sqlite3_interrupt(own->db);
      return own->left == 0 && own->db == nullptr;
    };
    for (int steps = 1; stop.left <= 0; steps++) {
      CHECK(Exec(*connection, "PRAGMA writable_schema = RESET; PRAGMA writable_schema = ON").empty());
      stop.left = steps;
      sqlite3_progress_handler(db, 1, step, &stop);
      connection->ReadSchema();
      sqlite3_progress_handler(db, 0, nullptr, nullptr);
      CHECK(Query(*connection, "EXPLAIN QUERY PLAN SELECT * FROM t WHERE a = 1").contains("good"));
    }
  }
}

TEST(ADamagedSchemaCanStillBeRepaired) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a); PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = 'CREATE nonsense';"
                          "PRAGMA writable_schema = RESET").empty());
  node.Commit();
  CHECK(!Exec(*connection, "INSERT INTO t VALUES(1)").empty());
  CHECK(Exec(*connection, "PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = 'CREATE TABLE t(a)';"
                          "PRAGMA writable_schema = RESET; INSERT INTO t VALUES(1)").empty());
}

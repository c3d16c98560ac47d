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
  const std::string sql = "BEGIN IMMEDIATE";
  CHECK(QueryOnThread(*large.connection, "SELECT x FROM t").empty());
  large.Change("CREATE TABLE u(x)");
  large.connection->set_busy(true);
  CHECK(large.connection->Compile(sql.c_str(), sql.size(), true));
  large.connection->set_busy(false);
  CHECK(large.connection->HasName("u", "") == true);
}

TEST(AReadGoesByTheLargeSchemaThatIsCommitted) {
  Large large;
  auto before = Prepare(*large.connection, "SELECT x FROM t");
  CHECK(ExecOnThread(*large.other, "CREATE TABLE u(x)").empty());
  auto ahead = Prepare(*large.other, "SELECT x FROM t");
  CHECK(before->Rows(4096) == Outcome::kDone && ahead->Rows(4096) == Outcome::kOverBudget);
  large.node.Commit();
  CHECK(before->Rows(4096) == Outcome::kOverBudget && ahead->Rows(4096) == Outcome::kDone);
}

TEST(AFollowerNoticesThatItsSchemaHasBecomeLarge) {
  TestNode leader, follower(256u << 20, kLargeSchemaBudgetMs);
  auto reader = follower.Connect();
  auto statement = Prepare(*reader, "SELECT name FROM sqlite_schema");
  MakeSchemaLarge(*leader.Connect());
  follower.Apply(leader.Take());
  CHECK(statement->Rows(4096) == Outcome::kOverBudget && OnThread(*statement, Use::kRows) == Outcome::kDone);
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

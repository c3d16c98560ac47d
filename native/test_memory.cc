// SQLite runs out of memory, at each of its allocations in turn: a statement is done, or fails and leaves nothing, and when it is
// said again all ends as if nothing had happened. Our own allocations do not fail here.
#include "test_support.h"

using engine::Outcome;
using engine::Use;

namespace {

// SQLite's allocator for as long as it lives. No connection may be open at either end.
class Shortage {
 public:
  Shortage() {
    sqlite3_shutdown();
    CHECK(sqlite3_config(SQLITE_CONFIG_GETMALLOC, &real_) == SQLITE_OK);
    sqlite3_mem_methods methods = real_;
    methods.xMalloc = [](int bytes) { return Fails() ? nullptr : real_.xMalloc(bytes); };
    methods.xRealloc = [](void* old, int bytes) { return Fails() ? nullptr : real_.xRealloc(old, bytes); };
    Configure(&methods, 0);  // what a connection has in store would hide the small ones
  }
  ~Shortage() {
    sqlite3_shutdown();
    Configure(&real_, 40);  // SQLite's default
  }

  // While `run` runs, so many succeed. False: it has asked for no more.
  template <typename Run>
  bool After(int allocations, Run run) const {
    left_ = allocations;
    is_on_ = true;
    run();
    is_on_ = false;
    return left_ < 0;
  }

 private:
  static void Configure(sqlite3_mem_methods* methods, int lookaside_slots) {
    CHECK(sqlite3_config(SQLITE_CONFIG_MALLOC, methods) == SQLITE_OK);
    CHECK(sqlite3_config(SQLITE_CONFIG_LOOKASIDE, 1200, lookaside_slots) == SQLITE_OK);
  }
  static bool Fails() { return is_on_ && --left_ < 0; }

  static inline sqlite3_mem_methods real_;
  static inline int left_ = 0;
  static inline bool is_on_ = false;
};

enum Where { kLoop, kWorker, kHeldView };

struct Step {
  const char* sql;
  Use use = Use::kExecute;
  Where where = kLoop;
};

const char kFailed[] = "failed";

// With other words clients take the code for "not leader".
bool SaysNoMemory(const engine::Error& error) { return error.code == SQLITE_NOMEM && error.message == "out of memory"; }

// A leader whose last transaction is not published, and a client.
struct Scene {
  explicit Scene(const char* schema) {
    CHECK(Exec(*connection, schema).empty());
    node.Commit();
    CHECK(Exec(*node.Connect(), "PRAGMA user_version = 1").empty());
  }

  // Its rows, or kFailed.
  std::string Run(const Step& step) {
    const auto statement = Prepare(*connection, step.sql);
    Outcome outcome = Outcome::kError;
    if (statement != nullptr && (step.where != kHeldView || connection->HoldCommitted())) {
      outcome = Run(*statement, step.use, step.where == kWorker);
      if (outcome == Outcome::kOverBudget) outcome = Run(*statement, step.use, true);
    }
    std::string rows;
    if (outcome == Outcome::kError) CHECK(SaysNoMemory(connection->error()));
    else if (step.use == Use::kRows) FormatRows(connection->rows(), &rows);
    connection->LetGo();
    return outcome == Outcome::kError ? kFailed : rows;
  }

  static Outcome Run(engine::Statement& statement, Use use, bool on_worker) {
    if (!statement.Begin(use, on_worker)) return Outcome::kError;
    const Outcome outcome = statement.Run(on_worker, 0);
    return statement.Finish(on_worker ? statement.End(outcome) : outcome);
  }

  // As another client finds it, once all is committed.
  std::string Content(const char* select) const {
    node.Commit();
    CHECK(node->Checkpoint());
    const auto other = node.Connect();
    CHECK(Query(*other, "PRAGMA integrity_check") == "ok\n");
    return Query(*other, select);
  }

  TestNode node;
  std::shared_ptr<engine::Connection> connection = node.Connect();
};

void FailEach(const char* schema, const std::vector<Step>& steps, const char* select) {
  const Shortage shortage;
  Scene undisturbed(schema);
  std::vector<std::string> answers;
  for (const Step& step : steps) answers.push_back(undisturbed.Run(step));
  const std::string content = undisturbed.Content(select);
  for (size_t at = 0; at < steps.size(); at++) {
    for (int allocations = 0;; allocations++) {
      Scene scene(schema);
      size_t begun = 0;  // the first step of the transaction
      for (size_t i = 0; i < at; i++) {
        scene.Run(steps[i]);
        if (!scene.connection->in_transaction()) begun = i + 1;
      }
      const size_t captured = scene.node->speculative();
      std::string answer;
      if (!shortage.After(allocations, [&] { answer = scene.Run(steps[at]); })) break;
      const bool is_open = scene.connection->in_transaction();
      CHECK(is_open || scene.node->is_idle());
      size_t next = at + 1;
      if (answer == kFailed) {
        CHECK(scene.node->speculative() == captured);
        CHECK(!is_open || begun < at);
        next = is_open ? at : begun;
      } else {
        CHECK(answer == answers[at]);
      }
      for (; next < steps.size(); next++) CHECK(scene.Run(steps[next]) == answers[next]);
      CHECK(scene.Content(select) == content);
    }
  }
}

const char kTable[] = "CREATE TABLE t(v); INSERT INTO t VALUES(1), (2)";
const char kSelect[] = "SELECT v FROM t";
const char kUpdate[] = "UPDATE t SET v = v + 1";
const char kReturning[] = "UPDATE t SET v = v * 2 RETURNING v";

}  // namespace

TEST(WithoutMemoryNoConnectionIsLeft) {
  const Shortage shortage;
  const Scene scene(kTable);
  const auto open = [&scene] {
    engine::Error error;
    CHECK(engine::Connection::Open(scene.node.vfs(), scene.node.slot(), 1000, &error) != nullptr || SaysNoMemory(error));
  };
  for (int allocations = 0; shortage.After(allocations, open); allocations++)
    CHECK(scene.node.slot()->connections == 1 && scene.node->is_idle());
}

TEST(CompilingThatIsGivenUpAnywhereLeavesItsTransactionAsItWas) {
  const Shortage without_lookaside;
  const TestNode node(256u << 20, 1);
  CHECK(Exec(*node.Connect(),
             "BEGIN; CREATE TABLE t(v); CREATE VIRTUAL TABLE f USING fts5(v); CREATE VIRTUAL TABLE r USING rtree(id, a, b); "
             "CREATE VIEW w AS SELECT t.v FROM t LEFT JOIN r ON r.id = t.v, json_each('[1]'); CREATE TABLE u(v); "
             "CREATE TRIGGER g AFTER INSERT ON u BEGIN INSERT INTO f VALUES(new.v); END; COMMIT")
            .empty());
  const std::string insert = "INSERT INTO u SELECT v FROM w";
  for (size_t left = 0; left < 24 << 10; left += 72) {
    const auto connection = node.Connect();
    // After the RESET it has to read the schema, and to connect the virtual tables.
    CHECK(Exec(*connection, "BEGIN; INSERT INTO t VALUES(7); PRAGMA writable_schema = RESET").empty());
    // The literal comes first, and leaves so much of the budget. Without AS it would be copied for a name.
    const std::string sql = "WITH unused AS (SELECT '" + std::string((512 << 10) - left, ' ') + "' AS x) " + insert;
    CHECK(!connection->Compile(sql.c_str(), sql.size(), true, true));
    CHECK(connection->in_transaction() && connection->is_writing());
    CHECK(Exec(*connection, insert).empty());
    CHECK(Query(*connection, "SELECT v FROM f('7')") == "7\n");
  }
}

TEST(WhatWasCountedForAConnectionGoesWithIt) {
  const TestNode node;
  const sql_memory::Limit& limit = *node.vfs()->memory();
  auto connection = node.Connect();
  CHECK(Exec(*connection,
             "CREATE TEMP TABLE a AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 200) "
             "SELECT printf('%32768d', i) b FROM n; CREATE TABLE t AS SELECT b FROM a; CREATE INDEX i ON t(b); "
             "BEGIN; INSERT INTO a SELECT b FROM t; ROLLBACK; VACUUM")
            .empty());
  node.Commit();
  CHECK(Scene::Run(*Prepare(*connection, "SELECT group_concat(b) FROM t"), Use::kRows, true) != Outcome::kError);
  CHECK(limit.bytes > 0 && limit.file_bytes > 0);
  {
    const tuple::Buffer given(std::move(connection->rows()));
    connection = nullptr;
    CHECK(limit.bytes > 0 && limit.file_bytes == 0);
  }
  CHECK(limit.bytes == 0);
}

TEST(WithoutMemoryAWriteLeavesNoTransaction) {
  FailEach(kTable, {{kUpdate}, {kUpdate, Use::kExecute, kWorker}, {kReturning, Use::kRows}}, kSelect);
}

TEST(WithoutMemoryAReadLeavesNoTransaction) {
  FailEach(kTable, {{kSelect, Use::kRows}}, kSelect);
  FailEach(kTable, {{kSelect, Use::kRows, kHeldView}}, kSelect);
}

// With an empty cache the view itself needs memory, for its first page.
TEST(WithoutMemoryForTheCommittedViewItSaysSo) {
  FailEach(kTable, {{"PRAGMA shrink_memory"}, {kSelect, Use::kRows}}, kSelect);
}

TEST(WithoutMemoryWhatFailsInATransactionDoesNotStay) {
  FailEach(kTable, {{"BEGIN"}, {kUpdate}, {kReturning}, {"SAVEPOINT s"}, {kUpdate}, {"ROLLBACK TO s"}, {"COMMIT"}}, kSelect);
}

TEST(WithoutMemoryFts5KeepsItsTotals) {
  FailEach("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES('one')", {{"INSERT INTO f VALUES('one more')"}},
           "SELECT rowid FROM f('one')");
}

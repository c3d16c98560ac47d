// Tests of what may hold the loop and what goes to a worker: the budget, interrupts, workers beside the loop.
#include <atomic>
#include <chrono>
#include <thread>

#include "test_engine_support.h"
#include "test_fault_support.h"
#include "worker_pool.h"

using engine::Outcome;
using engine::Use;

namespace {

const char kCount[] = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";

}  // namespace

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
  // A read inside a transaction may be undone too, and such a write.
  CHECK(Exec(*connection, "BEGIN; INSERT INTO t VALUES(1)").empty());
  CHECK(sum->Rows(4096) == Outcome::kOverBudget);
  CHECK(connection->in_transaction() && connection->is_writing());
  CHECK(Exec(*connection, insert) == "over budget");
  CHECK(ExecOnThread(*connection, insert).empty());
  CHECK(Exec(*connection, "COMMIT").empty());
  CHECK(node->speculative() == 1);
  node->Publish();
  CHECK(QueryOnThread(*connection, "SELECT count(*) FROM t") == "600001\n");
}

TEST(ATrialThatIsGivenUpAtAnyPointLeavesNoTraceAndKeepsItsTransaction) {
  const char* const schema =
      "CREATE TABLE plain(a); INSERT INTO plain VALUES(1), (2), (3);"
      "CREATE TABLE parent(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO parent SELECT a FROM plain;"
      "CREATE TABLE child(p UNIQUE REFERENCES parent ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED); INSERT INTO child VALUES(3);"
      "CREATE TEMP TABLE told(a); CREATE TEMP TRIGGER r AFTER DELETE ON child BEGIN INSERT INTO told VALUES(old.p); END";
  const char* const state =
      "SELECT changes(), total_changes(), last_insert_rowid(), (SELECT group_concat(a) FROM plain), (SELECT group_concat(id) FROM parent),"
      "(SELECT group_concat(p) FROM child), (SELECT count(*) FROM told), (SELECT seq FROM sqlite_sequence)";
  for (const char* sql : {"UPDATE plain SET a = a + 1",  // SQLite would keep no journal
                          "INSERT INTO parent SELECT NULL FROM plain RETURNING id", "DELETE FROM parent WHERE id > 1",
                          "INSERT OR FAIL INTO child SELECT a FROM plain", "INSERT OR ROLLBACK INTO child SELECT a FROM plain",
                          "REPLACE INTO child SELECT value FROM json_each('[3, 4]')", "DELETE FROM child WHERE p > 0"}) {
    Scene tried(schema), twin(schema);
    for (Scene* scene : {&tried, &twin}) CHECK(Exec(*scene->connection, "BEGIN; INSERT INTO child VALUES(5)").empty());
    const std::string before = Query(*tried.connection, state);
    const auto statement = Prepare(*tried.connection, sql);
    CHECK(statement->PrefersWorker() && !statement->PrefersWorker(true));
    Outcome outcome = Outcome::kError;
    int point = 0;
    for (; Interruption().After(point, [&] { outcome = statement->Rows(4096); }, tried.db); point++) {
      CHECK(outcome == Outcome::kOverBudget && tried.connection->in_transaction());
      CHECK(Query(*tried.connection, state) == before);
    }
    CHECK(point > 10);
    CHECK(outcome == OnThread(*Prepare(*twin.connection, sql), Use::kRows));
    CHECK(Query(*tried.connection, state) == Query(*twin.connection, state));
    CHECK(Exec(*tried.connection, "COMMIT") == Exec(*twin.connection, "COMMIT"));
  }
}

TEST(ATrialIsGivenUpBeforeItsJournalNeedsAFileAndIsNotRepeatedAtOnce) {
  const Scene scene("CREATE TABLE t(a, b); INSERT INTO t WITH n(i) AS (SELECT 1 UNION ALL SELECT i FROM n LIMIT 200) SELECT i, zeroblob(3000) FROM n");
  CHECK(Exec(*scene.connection, "BEGIN; UPDATE t SET a = 2 WHERE rowid < 100").empty());
  const auto update = Prepare(*scene.connection, "UPDATE t SET a = a + 1");
  CHECK(update->Execute() == Outcome::kOverBudget);
  int runs = 0;
  for (; runs < 100 && update->PrefersWorker(true); runs++) CHECK(OnThread(*update, Use::kExecute) == Outcome::kDone);
  CHECK(runs == 16 && Query(*scene.connection, "SELECT DISTINCT a FROM t") == "18\n17\n");
  // Also one that finds the journal of a savepoint that long, and has to be compiled again.
  CHECK(ExecAnywhere(*scene.connection, "SAVEPOINT s; UPDATE t SET a = 0; CREATE INDEX i ON t(a)").empty());
  CHECK(update->Execute() == Outcome::kOverBudget);
}

TEST(ATrialIsGivenUpIfItIsCompiledAgainToAWriteToAModule) {
  const Scene scene("CREATE TABLE t(a); INSERT INTO t VALUES('one'), ('two'); CREATE VIRTUAL TABLE f USING fts5(a)");
  const auto remove = Prepare(*scene.connection, "DELETE FROM t WHERE a > ''");
  CHECK(Exec(*scene.connection, "CREATE TEMP TRIGGER r AFTER DELETE ON t BEGIN INSERT INTO f VALUES(old.a); END; BEGIN").empty());
  CHECK(remove->Execute() == Outcome::kOverBudget && scene.connection->in_transaction());
  CHECK(OnThread(*remove, Use::kExecute) == Outcome::kDone);
  CHECK(Query(*scene.connection, "SELECT count(*) FROM f") == "2\n");
}

TEST(FewRowsThatAreSlowUseUpTheBudget) {
  const TestNode node(256u << 20, 1);
  const auto connection = node.Connect([](sqlite3* db, engine::Connection*) {
    const auto slow = [](sqlite3_context*, int, sqlite3_value**) { std::this_thread::sleep_for(std::chrono::milliseconds(1)); };
    sqlite3_create_function(db, "slow", 0, SQLITE_UTF8, nullptr, slow, nullptr, nullptr);
    return std::string();
  });
  const char* const sql = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i FROM n LIMIT 40) SELECT count(slow()) FROM n";
  CHECK(Prepare(*connection, sql)->Rows(4096) == Outcome::kOverBudget);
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

TEST(ShortPartsThatMultiplyPreferAWorker) {
  const auto chain = [](int links, const std::string& body) {
    std::string schema = "CREATE TABLE t0(a);";
    for (int i = 1; i <= links; i++) {
      const std::string table = "t" + std::to_string(i);
      schema += "CREATE TABLE " + table + "(a); CREATE TRIGGER r" + table + " AFTER INSERT ON t" + std::to_string(i - 1) + " BEGIN ";
      for (const char c : body) schema += c == '@' ? "INSERT INTO " + table : std::string(1, c);
      schema += "; END;";
    }
    return schema;
  };
  const auto prefers = [](const std::string& schema, const char* sql = "INSERT INTO t0 VALUES(1)") {
    const TestNode node;
    const auto connection = node.Connect();
    CHECK(Exec(*connection, schema).empty());
    return Prepare(*connection, sql)->PrefersWorker();
  };
  CHECK(!prefers(chain(20, "@ VALUES(1)")));
  CHECK(!prefers(chain(3, "@ VALUES(1); @ VALUES(2)")));
  CHECK(prefers(chain(20, "@ VALUES(1); @ VALUES(2)")));
  CHECK(prefers(chain(20, "@ VALUES(1), (2)")));
  const std::string own = chain(0, "") + "CREATE TRIGGER r AFTER INSERT ON t0 BEGIN INSERT INTO t0 VALUES(1); END;";
  CHECK(!prefers(own));
  CHECK(prefers(own + "PRAGMA recursive_triggers = 1"));
  CHECK(prefers(chain(0, ""), "INSERT INTO t0 SELECT 1 FROM (VALUES(1), (2)), (VALUES(1), (2))"));
  CHECK(prefers(chain(0, ""),
                "WITH a AS MATERIALIZED (SELECT 1), b AS MATERIALIZED (SELECT * FROM a UNION ALL SELECT * FROM a UNION ALL SELECT * FROM a) "
                "INSERT INTO t0 SELECT * FROM b UNION ALL SELECT * FROM b UNION ALL SELECT * FROM b"));
}

TEST(WhatHasBecomeLongToCompileIsOverItsBudget) {
  for (const bool has_extensions : {false, true}) {
    const TestNode node(256u << 20, 1);
    const auto connection = node.Connect();
    if (has_extensions) connection->set_has_extensions();
    CHECK(Exec(*connection, "BEGIN; CREATE TABLE t(a); INSERT INTO t VALUES(1); CREATE VIEW v AS SELECT a FROM t").empty());
    const auto select = Prepare(*connection, "SELECT a FROM v WHERE 0");  // no steps to speak of
    std::string doubling = "SELECT a FROM t";
    for (int i = 0; i < 14; i++) doubling = "SELECT a + a AS a FROM (" + doubling + ")";
    CHECK(Exec(*connection, "DROP VIEW v; CREATE VIEW v AS " + doubling).empty());
    CHECK(select->Rows(4096) == Outcome::kOverBudget);
    CHECK(connection->in_transaction() && connection->is_writing());
    CHECK(OnThread(*select, Use::kRows) == Outcome::kDone);
    CHECK(select->Rows(4096) == Outcome::kDone);
    CHECK(QueryOnThread(*connection, "SELECT a FROM v") == "16384\n");
    // Not what a running statement compiles, nor its rows. The first may take longer than the budget all the same.
    CHECK(Exec(*connection, "CREATE VIEW w AS WITH c AS (SELECT '" + std::string(20000, ' ') + "' AS x), d AS (SELECT 1 FROM c, c, c, c, c, c, c) "
                            "SELECT 1 FROM d, d, d, d, d, d, d; COMMIT").empty());
    node.Commit();
    CHECK(Exec(*connection, "BEGIN").empty());
    CHECK(Prepare(*connection, "SELECT * FROM pragma_table_info('w')")->Rows(4096) != Outcome::kError);
    std::string wide = "SELECT 0";
    for (int i = 0; i < 20; i++) wide += ", zeroblob(60000)";
    CHECK(Prepare(*connection, wide)->Rows(4096) == Outcome::kPart);
    CHECK(connection->in_transaction());
  }
}

TEST(ManyValuesAreNotEachComparedWithAllBefore) {
  const Scene scene("CREATE TABLE t(a); INSERT INTO t VALUES(299)");
  std::string sql = "SELECT CASE a";
  for (int i = 0; i < 300; i++) sql += " WHEN " + std::to_string(i) + " THEN " + std::to_string(-i);
  sql += " WHEN 'twice' THEN 0 WHEN 'twice' THEN 0 END FROM t";
  CHECK(Query(*scene.connection, sql) == "-299\n");
  const std::string program = Query(*scene.connection, "EXPLAIN " + sql);
  CHECK(program.find("twice") != program.rfind("twice"));
  // Names are, and that can be ended. This text does not get beyond the parser.
  sqlite3_progress_handler(scene.db, 1, [](void*) { return 1; }, nullptr);
  CHECK(Prepare(*scene.connection, "SELECT(:a,:b,:c") == nullptr && scene.connection->error().code == SQLITE_INTERRUPT);
}

TEST(ALongListIsALongStep) {
  const Scene scene("CREATE TABLE t(a)");
  const auto select = [&](int values) {
    std::string sql = "SELECT a FROM t WHERE a IN (?";
    for (int i = 1; i < values; i++) sql += ",?";
    return Prepare(*scene.connection, sql + ")");
  };
  CHECK(!select(1000)->HasLongStep());
  CHECK(select(5000)->may_have_long_step() && select(5000)->HasLongStep());
  CHECK(Prepare(*scene.connection, "SELECT ?250000") != nullptr && Prepare(*scene.connection, "SELECT ?250001") == nullptr);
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
  // Nothing in its program says how long the value is, and the row is written by then.
  CHECK(Exec(*connection, "CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT length(hex(zeroblob(new.a))); END").empty());
  auto insert = Prepare(*connection, "INSERT INTO t VALUES(?)");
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

TEST(AWriteThatIsCompiledAgainInATransactionRunsOnce) {
  const Scene scene("CREATE TABLE t(a); CREATE TABLE u(a); INSERT INTO u VALUES(1)");
  const auto insert = Prepare(*scene.connection, "INSERT INTO t VALUES(70000)");
  CHECK(Exec(*scene.connection, "BEGIN; CREATE TRIGGER r BEFORE INSERT ON t BEGIN DELETE FROM u; SELECT zeroblob(new.a); END").empty());
  CHECK(insert->Execute() == Outcome::kDone);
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

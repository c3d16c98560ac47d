// Tests of sqlite/inner_statements.c and sqlite/modules.c: who ignores the failure of its own statements does no harm.
#include <pthread.h>

#include <utility>

#include "test_engine_support.h"
#include "test_fault_support.h"

namespace {

// Keeps the text that is inserted, and runs it at the next savepoint or commit, as FTS writes its index.
struct LaterTable : sqlite3_vtab {
  sqlite3* db;
  std::string sql;
  sqlite3_stmt* kept = nullptr;  // of the first text, until its end

  static int Flush(sqlite3_vtab* table) {
    auto* const self = static_cast<LaterTable*>(table);
    sqlite3_exec(self->db, std::exchange(self->sql, "").c_str(), nullptr, nullptr, nullptr);
    return SQLITE_OK;
  }

  static sqlite3_module Methods() {
    sqlite3_module methods{};
    methods.iVersion = 2;
    methods.xConnect = [](sqlite3* db, void*, int, const char* const*, sqlite3_vtab** table, char**) {
      *table = new LaterTable{{}, db, {}};
      return sqlite3_declare_vtab(db, "CREATE TABLE x(sql)");
    };
    methods.xDisconnect = [](sqlite3_vtab* table) {
      sqlite3_finalize(static_cast<LaterTable*>(table)->kept);
      delete static_cast<LaterTable*>(table);
      return SQLITE_OK;
    };
    methods.xUpdate = [](sqlite3_vtab* table, int, sqlite3_value** values, sqlite3_int64*) {
      auto* const self = static_cast<LaterTable*>(table);
      self->sql = reinterpret_cast<const char*>(sqlite3_value_text(values[2]));
      return self->kept != nullptr ? SQLITE_OK : sqlite3_prepare_v2(self->db, self->sql.c_str(), -1, &self->kept, nullptr);
    };
    methods.xBegin = [](sqlite3_vtab*) { return SQLITE_OK; };
    methods.xSync = Flush;
    methods.xSavepoint = methods.xRelease = [](sqlite3_vtab* table, int) { return Flush(table); };
    return methods;
  }
};

// That table as `later`. fail(code) fails so. careless(sql, …) runs each text, and is 1 whatever becomes of them.
std::string InstallCareless(sqlite3* db, engine::Connection*) {
  const auto fail = [](sqlite3_context* context, int, sqlite3_value** values) {
    sqlite3_result_error_code(context, sqlite3_value_int(values[0]));
  };
  const auto careless = [](sqlite3_context* context, int count, sqlite3_value** values) {
    for (int i = 0; i < count; i++) {
      const char* const sql = reinterpret_cast<const char*>(sqlite3_value_text(values[i]));
      sqlite3_exec(sqlite3_context_db_handle(context), sql, nullptr, nullptr, nullptr);
    }
    sqlite3_result_int(context, 1);
  };
  static const sqlite3_module later = LaterTable::Methods();
  sqlite3_create_module(db, "later", &later, nullptr);
  sqlite3_create_function(db, "fail", 1, SQLITE_UTF8, nullptr, fail, nullptr, nullptr);
  sqlite3_create_function(db, "careless", -1, SQLITE_UTF8, nullptr, careless, nullptr, nullptr);
  return {};
}

struct CarelessScene {
  explicit CarelessScene(int budget_ms = 100000) : node(256u << 20, budget_ms) {
    for (const char* sql : {"CREATE TABLE t(a)", "CREATE TABLE u(a)", "CREATE TABLE copies(a)",
                            "CREATE TRIGGER r AFTER INSERT ON t BEGIN INSERT INTO copies VALUES(new.a); END"})
      CHECK(ExecOnThread(*connection, sql).empty());
    node.Commit();
  }

  std::string Rows() const {
    node.Commit();
    return QueryOnThread(*connection, "SELECT * FROM t UNION ALL SELECT * FROM u UNION ALL SELECT * FROM copies");
  }

  TestNode node;
  std::shared_ptr<engine::Connection> connection = node.Connect(InstallCareless);
};

// A segment on the second level, too large to be moved down, and two on the first.
const char kSegments[] =
    "CREATE VIRTUAL TABLE f USING fts4(a); INSERT INTO f VALUES('one of a good many other words'); INSERT INTO f VALUES('two');"
    "INSERT INTO f(f) VALUES('merge=9,2'); INSERT INTO f VALUES('one'); INSERT INTO f VALUES('two')";

// A row of `t` goes into the index `f`. To write that takes long enough to be asked whether it shall end.
struct SlowIndexScene : Scene {
  explicit SlowIndexScene(const std::string& module)
      : Scene(("CREATE TABLE t(a UNIQUE); CREATE VIRTUAL TABLE f USING " + module + "(a);"
               "CREATE TRIGGER r AFTER INSERT ON t BEGIN INSERT INTO f VALUES('one'); END;"
               "CREATE TRIGGER slow AFTER INSERT ON " + (module == "fts5" ? "f_data" : "f_segdir") + " BEGIN "
               "SELECT max(i) FROM (WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n LIMIT 1000) SELECT i FROM n); END").c_str()) {}

  std::string Rows() const {
    node.Commit();
    return Query(*connection, "SELECT a FROM t UNION ALL SELECT a FROM f WHERE f MATCH 'one'");
  }
};

}  // namespace

TEST(WhatEndsAnInnerStatementFromOutsideEndsTheOuterOne) {
  for (const int code : {SQLITE_INTERRUPT, SQLITE_NOMEM, SQLITE_IOERR_WRITE, SQLITE_FULL}) {
    for (const std::string inner : {"SELECT", "INSERT INTO u SELECT"}) {
      for (const std::string outer : {"INSERT INTO t SELECT", "INSERT OR FAIL INTO u SELECT", "BEGIN; INSERT INTO t SELECT",
                                      "BEGIN IMMEDIATE; SELECT"}) {
        const CarelessScene scene;
        const std::string failing = inner + " fail(" + std::to_string(code) + ")";
        CHECK(Exec(*scene.connection, outer + " careless('" + failing + "', 'INSERT INTO u VALUES(2)')") == sqlite3_errstr(code));
        CHECK(scene.connection->error().code == code);
        if (scene.connection->in_transaction()) CHECK(Exec(*scene.connection, "COMMIT").empty());
        CHECK(scene.node->is_idle() && scene.Rows().empty());
      }
    }
  }
}

TEST(WhatAModuleCouldNotWriteLateEndsItsTransaction) {
  for (const std::string inner : {"SELECT fail(9)", "INSERT INTO u SELECT fail(9)"}) {
    const std::string insert = "INSERT INTO later VALUES('" + inner + "')";
    const std::string begun = "BEGIN; INSERT INTO u VALUES(1); ";
    for (const std::string& sql : {insert, begun + insert + "; COMMIT", begun + insert + "; SAVEPOINT s",
                                   begun + "SAVEPOINT s; " + insert + "; RELEASE s", begun + insert + ", ('" + inner + "')"}) {
      const CarelessScene scene;
      CHECK(Exec(*scene.connection, sql) == "interrupted");
      CHECK(!scene.connection->in_transaction() && scene.node->is_idle() && scene.Rows().empty());
    }
  }
}

TEST(OtherErrorsOfAnInnerStatementAreItsCallersToIgnore) {
  const CarelessScene scene;
  CHECK(Exec(*scene.connection, "INSERT INTO u SELECT careless('SELECT fail(19)', 'SELECT * FROM none', 'INSERT INTO u VALUES(2)')").empty());
  CHECK(scene.Rows() == "2\n1\n");
}

TEST(AReadWhoseInnerStatementIsTooMuchForTheLoopMovesAndKeepsItsTransaction) {
  const CarelessScene scene(1);
  CHECK(Exec(*scene.connection, "BEGIN; INSERT INTO u VALUES(1)").empty());
  for (const std::string inner : {"WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT max(i) FROM n", "SELECT randomblob(70000)"}) {
    CHECK(Prepare(*scene.connection, "SELECT careless('" + inner + "') FROM u")->Rows(4096) == Outcome::kOverBudget);
    CHECK(Prepare(*scene.connection, "SELECT a FROM u WHERE NOT careless('" + inner + "')")->Rows(4096) == Outcome::kOverBudget);
  }
  CHECK(Exec(*scene.connection, "COMMIT").empty());
  CHECK(scene.Rows() == "1\n");
}

TEST(AMergeOfFts4IsInterruptedAnywhere) {
  FailEach<Interruption>(kSegments, {{"INSERT INTO f(f) VALUES('merge=9,2')"}}, "SELECT rowid FROM f WHERE f MATCH 'one OR two'");
}

// SQLite connects a table when a text first names it, and that runs statements, too.
TEST(TheFirstUseOfAModuleIsInterruptedAnywhere) {
  for (const std::string module : {"rtree(a, b, c, +d)", "rtree(a, b, c)", "fts3(a, b, c)", "fts4(a, b, c)", "fts5(a, b, c)"}) {
    const std::string schema =
        "CREATE VIRTUAL TABLE f USING " + module + "; INSERT INTO f(a, b, c) VALUES(1, 1, 2); ANALYZE; PRAGMA writable_schema = RESET";
    const Step insert = {"INSERT INTO f(a, b, c) VALUES(2, 3, 4)"};
    FailEach<Interruption>(schema.c_str(), {insert}, "SELECT a FROM f");
    FailEach<Interruption>(schema.c_str(), {{"PRAGMA table_list(f)", Use::kRows}, insert}, "SELECT a FROM f");
  }
}

TEST(ATableOfAnExtensionThatIgnoresAnInterruptAsItIsConnectedIsConnectedAnew) {
  static int connects = 0;
  static sqlite3_module careless = LaterTable::Methods();
  careless.xConnect = [](sqlite3* db, void* own, int count, const char* const* words, sqlite3_vtab** table, char** error) {
    if (connects++ % 2 == 0) sqlite3_exec(db, "SELECT fail(9)", nullptr, nullptr, nullptr);
    return LaterTable::Methods().xConnect(db, own, count, words, table, error);
  };
  careless.xCreate = careless.xConnect;
  careless.xDestroy = careless.xDisconnect;
  const TestNode node;
  const auto connection = node.Connect([](sqlite3* db, engine::Connection* own) {
    sqlite3_create_module(db, "careless", &careless, nullptr);
    return InstallCareless(db, own);
  });
  for (const char* sql : {"INSERT INTO careless VALUES('')", "CREATE VIRTUAL TABLE t USING careless", "INSERT INTO t VALUES('')"}) {
    CHECK(Exec(*connection, "PRAGMA writable_schema = RESET").empty());
    connects = 0;
    CHECK(Exec(*connection, sql) == "interrupted");
    CHECK(Exec(*connection, sql).empty() && connects == 2);
  }
}

TEST(AnRTreeThatLacksATableOfItsOwnTakesNoRows) {
  for (const std::string columns : {"a, b, c, +d", "a, b, c"}) {
    const std::string schema = "CREATE VIRTUAL TABLE f USING rtree(" + columns + "); DROP TABLE f_parent; PRAGMA writable_schema = RESET";
    Scene scene(schema.c_str());
    CHECK(scene.Run({"INSERT INTO f(a, b, c) VALUES(1, 1, 2)"}) == kFailed);
    CHECK(scene.Run({"DELETE FROM f"}) == kFailed);
  }
}

TEST(Fts3IsNoWayAroundTheEngine) {
  const TestNode node;
  CHECK(Exec(*node.Connect(), "CREATE TABLE t(a); CREATE VIRTUAL TABLE f USING fts3(a)").empty());
  const auto connection = node.Connect();
  CHECK(Prepare(*connection, "INSERT INTO f VALUES('one')")->changes_rows());  // though it connects the table by a PRAGMA
  CHECK(Exec(*connection, "BEGIN; INSERT INTO f(rowid, a) VALUES(7, 'one'); DELETE FROM t; SAVEPOINT s; COMMIT").empty());
  CHECK(connection->past().last_insert_rowid == 7 && connection->past().changes == 0);
  node.Commit();
  CHECK(Query(*connection, "SELECT optimize(f) FROM f").starts_with("error: a query cannot write"));
  CHECK(Query(*connection, "SELECT fts3_tokenizer(?)") == "error: no such function: fts3_tokenizer");
  CHECK(Query(*connection, "SELECT fts3_tokenizer(?, ?)") == "error: no such function: fts3_tokenizer");
}

TEST(AConnectionClosesThoughItsVirtualTablesHoldEachOther) {
  for (const std::string module : {"fts4", "fts5"}) {
    const TestNode node;
    const auto connection = node.Connect();
    for (const std::string& table : {"g USING " + module + "(a, content=h)", "h USING " + module + "(a, content=g)"})
      CHECK(Exec(*connection, "CREATE VIRTUAL TABLE " + table).empty());
    node.Commit();
    for (const std::string table : {"g", "h"}) CHECK(Query(*connection, "SELECT * FROM " + table + " WHERE rowid = 1").starts_with("error"));
    connection->Close();
    CHECK(node.slot()->connections == 0 && node->is_idle());
  }
}

TEST(AConnectionClosesThoughAVirtualTableHoldsItselfByATrigger) {
  const CarelessScene scene;
  CHECK(Exec(*scene.connection, "CREATE TRIGGER back AFTER INSERT ON u BEGIN INSERT INTO later VALUES(''); END;"
                                "BEGIN; INSERT INTO later VALUES('INSERT INTO u VALUES(1)')").empty());
  scene.connection->Close();
  CHECK(scene.node.slot()->connections == 0 && scene.node->is_idle());
}

TEST(WhatMayMergeAnIndexWithoutABudgetHasAWorker) {
  for (const std::string module : {"fts4", "fts5"}) {
    const TestNode node;
    const auto connection = node.Connect();
    CHECK(Exec(*connection, "CREATE TABLE t(a); CREATE VIRTUAL TABLE f USING " + module + "(a); BEGIN; INSERT INTO t VALUES(1)").empty());
    const auto insert = Prepare(*connection, "INSERT INTO t VALUES(1), (2)");
    CHECK(!connection->HasWrittenMuch() && !insert->PrefersWorker());
    CHECK(Exec(*connection, "INSERT INTO f VALUES('one')").empty());
    CHECK(connection->HasWrittenMuch() && insert->PrefersWorker());
    CHECK(ExecOnThread(*connection, "COMMIT").empty());
    const auto returning = Prepare(*connection, "INSERT INTO f VALUES('one') RETURNING a");
    CHECK(returning->Rows(4096) == Outcome::kOverBudget && OnThread(*returning, Use::kRows) == Outcome::kDone);
    node.Commit();
    CHECK(Query(*connection, "SELECT rowid FROM f WHERE f MATCH 'one'") == "1\n2\n");
  }
}

TEST(WhatOrFailKeepsOfWordsIsCommittedByAWorker) {
  for (const std::string module : {"fts4", "fts5"}) {
    const SlowIndexScene scene(module);
    const auto insert = Prepare(*scene.connection, "INSERT OR FAIL INTO t VALUES(7), (7) RETURNING a");
    CHECK(insert->Rows(4096) == Outcome::kOverBudget && scene.Rows().empty());
    CHECK(OnThread(*insert, Use::kRows) == Outcome::kError && scene.Rows() == "7\none\n");
  }
}

TEST(AWriteOfWordsThatIsEndedEarlyIsRolledBack) {
  for (const std::string module : {"fts4", "fts5"}) {
    for (const char* before : {"", "BEGIN"}) {
      const SlowIndexScene scene(module);
      CHECK(Exec(*scene.connection, before).empty());
      const auto insert = Prepare(*scene.connection, "INSERT INTO t VALUES(7), (8) RETURNING zeroblob(70000)");
      CHECK(OnThread(*insert, Use::kRows) == Outcome::kPart);
      CHECK(insert->Reset() == Outcome::kError && scene.connection->error().code == SQLITE_INTERRUPT);
      CHECK(!scene.connection->in_transaction() && scene.node->is_idle() && scene.Rows().empty());
    }
  }
}

TEST(AnInterruptRightBeforeTheCommitAroundAWriteEndsWhatThatRuns) {
  for (const std::string module : {"fts4", "fts5"}) {
    const SlowIndexScene scene(module);
    const auto insert = Prepare(*scene.connection, "INSERT INTO t VALUES(7)");
    CHECK(insert->Begin(Use::kExecute, true));
    scene.connection->set_busy(true);
    CHECK(insert->Run(true, 0) == Outcome::kDone);
    scene.connection->Interrupt();
    const Outcome outcome = insert->End(Outcome::kDone);
    scene.connection->set_busy(false);
    CHECK(insert->Finish(outcome) == Outcome::kError && scene.connection->error().code == SQLITE_INTERRUPT);
    CHECK(scene.node->is_idle() && scene.Rows().empty());
  }
}

TEST(ATemporaryIndexOfWordsIsMergedByAWorkerToo) {
  const TestNode node;
  const auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE VIRTUAL TABLE temp.f USING fts5(a); BEGIN; INSERT INTO f VALUES('one')").empty());
  CHECK(connection->HasWrittenMuch() && ExecOnThread(*connection, "COMMIT").empty());
  CHECK(Query(*connection, "SELECT rowid FROM f('one')") == "1\n");
}

TEST(TheSavepointAroundAStatementIsMadeAndReleasedByItsWorker) {
  const TestNode node;
  const auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE VIRTUAL TABLE f USING fts5(a); BEGIN; INSERT INTO f VALUES('one'); PRAGMA cache_size = 9").empty());
  const auto insert = Prepare(*connection, "INSERT INTO f VALUES('two')");
  const auto writes = [&] { return connection->past().total_changes; };  // those of FTS5 too
  const int64_t before = writes();
  CHECK(insert->Begin(Use::kExecute, true) && writes() == before);
  const Outcome outcome = insert->End(insert->Run(true, 0));
  const int64_t after = writes();
  CHECK(insert->Finish(outcome) == Outcome::kDone && writes() == after);
  CHECK(Query(*connection, "SELECT rowid FROM f('one OR two')") == "1\n2\n");
}

TEST(WhatAVirtualTableRunsWhenItIsNamedFirstHasABudget) {
  const std::string slow = "(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300000) SELECT max(i) FROM n)";
  for (const auto& [module, own] : {std::pair<std::string, std::string>{"fts5(a)", "f_config"}, {"rtree(i, a, b)", "f_node"}}) {
    const TestNode node(256u << 20, 1);
    const auto writer = node.Connect();
    CHECK(ExecOnThread(*writer, "CREATE TABLE t(a)").empty() && ExecOnThread(*writer, "CREATE VIRTUAL TABLE f USING " + module).empty());
    node.Commit();
    const auto read = Prepare(*node.Connect(), "SELECT a FROM f");
    for (const std::string& sql : {"CREATE TABLE kept AS SELECT * FROM " + own, "DROP TABLE " + own,
                                   "CREATE VIEW " + own + " AS SELECT * FROM kept WHERE " + slow})
      CHECK(ExecOnThread(*writer, sql).empty());
    node.Commit();
    CHECK(read->Rows(4096) == Outcome::kOverBudget);
    CHECK(OnThread(*read, Use::kRows) == Outcome::kDone || own == "f_node");
    for (const std::string sql : {"SELECT a FROM f", "PRAGMA table_list"}) {
      const auto connection = node.Connect();
      CHECK(Exec(*connection, "BEGIN; INSERT INTO t VALUES(1)").empty());
      CHECK(!connection->Compile(sql.c_str(), sql.size(), true, true));
      CHECK(connection->in_transaction() && Query(*connection, "SELECT a FROM t") == "1\n");
      CHECK(Prepare(*connection, sql) != nullptr || own == "f_node");  // which has to be a table
    }
  }
}

TEST(ASnippetOfManyMatchesIsNotMadeOnTheLoop) {
  const TestNode node;
  const auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES(replace(hex(zeroblob(150)), '0', 'a ') || 'b');"
                          "CREATE VIRTUAL TABLE g USING fts4(a); INSERT INTO g SELECT a FROM f").empty());
  node.Commit();
  CHECK(Query(*connection, "SELECT snippet(f, 0, '[', ']', '', 1) FROM f('b')") == "[b]\n");
  CHECK(Query(*connection, "SELECT rowid FROM f('a') ORDER BY rank") == "1\n");
  CHECK(Prepare(*connection, "SELECT rowid FROM f(replace(hex(zeroblob(10)), '0', 'a ')) ORDER BY rank")->Rows(4096) == Outcome::kOverBudget);
  for (const char* sql : {"SELECT snippet(f, 0, '[', ']', '', 1) FROM f('a')", "SELECT snippet(g, '[', ']', '', 0, 1) FROM g WHERE g MATCH 'a'"}) {
    CHECK(Prepare(*connection, sql)->Rows(4096) == Outcome::kOverBudget);
    CHECK(QueryOnThread(*connection, sql) == "[a]\n");
  }
}

TEST(ATemporaryTableIsNotFreedByWhatAFunctionRuns) {
  const CarelessScene scene;
  CHECK(ExecOnThread(*scene.connection, "CREATE TEMP TABLE own(a TEXT) STRICT").empty());
  CHECK(ExecOnThread(*scene.node.Connect(), "CREATE TABLE later_one(a)").empty());
  scene.node.Commit();
  CHECK(ExecOnThread(*scene.connection, "INSERT INTO own VALUES(zeroblob(careless('SELECT * FROM t')))").ends_with("TEXT column own.a"));
}

TEST(AnRTreeIsNotCheckedWhileItIsWritten) {
  Scene scene("CREATE VIRTUAL TABLE f USING rtree(i, a, b); CREATE TRIGGER r AFTER INSERT ON f_node BEGIN SELECT rtreecheck('f'); END");
  CHECK(scene.Run({"INSERT INTO f VALUES(1, 1, 2)"}) == kFailed);
  CHECK(scene.Content("SELECT rtreecheck('f'), count(*) FROM f") == "ok|0\n");
}

TEST(ACursorKeepsItsRankWhileATriggerSetsAnother) {
  const TestNode node;
  const auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES('x'), ('x'); INSERT INTO f(f, rank) VALUES('rank', 'bm25(2)');"
                          "CREATE TABLE t(a UNIQUE); INSERT INTO t VALUES(1);"
                          "CREATE TRIGGER g AFTER UPDATE ON t BEGIN INSERT INTO f(f, rank) VALUES('rank', 'bm25(3)'); END").empty());
  CHECK(ExecOnThread(*connection, "INSERT INTO t SELECT iif(rowid > 1, rank, 1) FROM f('x') WHERE 1 ON CONFLICT DO UPDATE SET a = 5").empty());
}

TEST(AChainOfIndexesOfWordsEndsWithoutRecursion) {
  const TestNode node;
  const auto connection = node.Connect();
  constexpr int kLinks = 500;
  CHECK(Exec(*connection, "BEGIN; CREATE TABLE f0(a); PRAGMA writable_schema = ON").empty());
  // CREATE would take a time that grows with the square.
  CHECK(ExecOnThread(*connection, "WITH c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT " + std::to_string(kLinks) + R"()
    INSERT INTO sqlite_schema
    SELECT 'table', 'f' || n, 'f' || n, 0, format('CREATE VIRTUAL TABLE f%d USING fts4(a, content=v%d)', n, n) FROM c UNION ALL
    SELECT 'view', 'v' || n, 'v' || n, 0, format('CREATE VIEW v%d AS SELECT 1 rowid, a FROM f%d WHERE 0', n, n - 1) FROM c)").empty());
  CHECK(ExecOnThread(*connection, "PRAGMA writable_schema = RESET").empty());
  for (int i = 1; i <= kLinks; i++) CHECK(ExecOnThread(*connection, "SELECT * FROM f" + std::to_string(i) + " WHERE rowid = 1").empty());
  const auto last = Prepare(*connection, "SELECT * FROM f" + std::to_string(kLinks));
  pthread_attr_t small;
  pthread_attr_init(&small);
  pthread_attr_setstacksize(&small, 128 << 10);
  const auto close = [](void* given) -> void* {
    static_cast<engine::Connection*>(given)->Close();
    return nullptr;
  };
  pthread_t thread;
  CHECK(pthread_create(&thread, &small, close, connection.get()) == 0 && pthread_join(thread, nullptr) == 0);
}

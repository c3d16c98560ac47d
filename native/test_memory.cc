// SQLite runs out of memory, at each of its allocations in turn: a statement is done, or fails and leaves nothing, and when it is
// said again all ends as if nothing had happened. Our own allocations do not fail here.
#include <atomic>
#include <thread>

#include "test_fault_support.h"

using engine::Outcome;
using engine::Use;

namespace {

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
    CHECK(engine::Connection::Open(scene.node.vfs(), scene.node.slot(), 1000, &error) != nullptr || Shortage::IsTold(error));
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

TEST(WhatOneIsRefusedNeverCountsAgainstAnother) {
  const auto limit = std::make_shared<sql_memory::Limit>(16 << 20);
  std::atomic<int> refusals{0};
  std::thread greedy([&] {
    const sql_memory::OpenAccount account = sql_memory::NewAccount(limit);
    const sql_memory::Charge charge(account);
    for (; refusals < 1000000; refusals++) CHECK(sql_memory::Reallocate(nullptr, 900 << 20) == nullptr);
  });
  const sql_memory::OpenAccount account = sql_memory::NewAccount(limit);
  const sql_memory::Charge charge(account, true);
  void* const own = sql_memory::Reallocate(nullptr, sql_memory::kOwnBytes);
  while (refusals < 1000000) sql_memory::Free(sql_memory::Reallocate(nullptr, 64));
  greedy.join();
  sql_memory::Free(own);
  CHECK(charge.refusal() == sql_memory::Refusal::kNone && limit->bytes == 0);
}

TEST(WithoutMemoryAWriteLeavesNoTransaction) {
  FailEach<Shortage>(kTable, {{kUpdate}, {kUpdate, Use::kExecute, kWorker}, {kReturning, Use::kRows}}, kSelect);
}

TEST(WithoutMemoryAReadLeavesNoTransaction) {
  FailEach<Shortage>(kTable, {{kSelect, Use::kRows}}, kSelect);
  FailEach<Shortage>(kTable, {{kSelect, Use::kRows, kHeldView}}, kSelect);
}

// With an empty cache the view itself needs memory, for its first page.
TEST(WithoutMemoryForTheCommittedViewItSaysSo) {
  FailEach<Shortage>(kTable, {{"PRAGMA shrink_memory"}, {kSelect, Use::kRows}}, kSelect);
}

TEST(WithoutMemoryWhatFailsInATransactionDoesNotStay) {
  FailEach<Shortage>(kTable, {{"BEGIN"}, {kUpdate}, {kReturning}, {"SAVEPOINT s"}, {kUpdate}, {"ROLLBACK TO s"}, {"COMMIT"}}, kSelect);
}

TEST(AReadThatLackedMemoryOnceIsNotRunAgainOutsideOfItsTransaction) {
  FailEach<PassingShortage>(kTable, {{"BEGIN"}, {kUpdate}, {"SELECT v + length(randomblob(5000)) FROM t", Use::kRows}, {"COMMIT"}}, kSelect);
}

TEST(WithoutMemoryFts5KeepsItsTotals) {
  FailEach<Shortage>("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES('one')", {{"INSERT INTO f VALUES('one more')"}},
                     "SELECT rowid FROM f('one')");
}

TEST(WithoutMemoryOnceTheCommitOfWordsIsWholeOrNone) {
  for (const std::string module : {"fts4", "fts5"}) {
    const std::string schema = "CREATE VIRTUAL TABLE f USING " + module + "(a); INSERT INTO f VALUES('one')";
    FailEach<PassingShortage>(schema.c_str(), {{"BEGIN"}, {"INSERT INTO f VALUES('one more')"}, {"COMMIT"}},
                              "SELECT rowid FROM f WHERE f MATCH 'one'");
  }
}

TEST(WithoutMemoryOnceFts5KeepsItsRank) {
  FailEach<PassingShortage>("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES('one');"
                            "INSERT INTO f(f, rank) VALUES('rank', 'bm25(3)'); PRAGMA writable_schema = RESET",
                            {{"SELECT CAST(rank * 1e12 AS int) FROM f('one')", Use::kRows}}, "SELECT a FROM f");
}

// SQLite has words of its own for that.
TEST(WithoutMemoryForTheTemporaryDatabaseItIsMemoryThatLacks) {
  FailEach<PassingShortage>(kTable, {{"SELECT count(*) FROM temp.sqlite_schema", Use::kRows}}, kSelect);
}

TEST(AWriteWhoseRowsFindNoRoomDoesNotStayInItsTransaction) {
  const Scene scene(kTable);
  CHECK(Exec(*scene.connection, "BEGIN").empty());
  const auto overfill = [](void* rows, int, const char*, const char*, sqlite3_int64) {
    static_cast<tuple::Buffer*>(rows)->Extend(tuple::Buffer::kBytesMax);
  };
  sqlite3_update_hook(scene.db, overfill, &scene.connection->rows());
  CHECK(Scene::Run(*Prepare(*scene.connection, kReturning), Use::kRows, false) == Outcome::kError);
  CHECK(!scene.connection->in_transaction());
  CHECK(Query(*scene.connection, kSelect) == "1\n2\n");
}

// Tests that a database is what plain SQLite would have, on leader and follower: as it grows, shrinks, loses what was not
// published, and is deleted.
#include <unistd.h>

#include <cstdio>
#include <cstdlib>
#include <string>

#include "test_vfs_support.h"

TEST(ANewDatabaseIsWhatSqliteMakes) {
  char path[] = "/tmp/dqlite-native-test-XXXXXX";
  const int fd = mkstemp(path);
  CHECK(fd >= 0);
  sqlite3* db = nullptr;
  CHECK(sqlite3_open(path, &db) == SQLITE_OK);
  CHECK(sqlite3_exec(db, "PRAGMA page_size=4096; PRAGMA journal_mode=WAL", nullptr, nullptr, nullptr) == SQLITE_OK);
  std::string expected(4096, '\0');
  CHECK(pread(fd, expected.data(), 4096, 0) == 4096);
  sqlite3_close(db);
  close(fd);
  unlink(path);
  TestNode node;
  const std::string image = node.Image();
  CHECK(image.size() == 4096);
  for (size_t i = 0; i < 4096; i++) {
    const bool counter = (i >= 24 && i < 28) || (i >= 92 && i < 96);
    if (!counter && image[i] != expected[i]) std::fprintf(stderr, "byte %zu\n", i);
    CHECK(counter || image[i] == expected[i]);
  }
}

TEST_ON_BOTH_STORES(GeneratedStatementsBehaveAsInPlainSqlite) {
  for (uint64_t seed = 1; seed <= 6; seed++) {
    TestRandom random(seed);
    TestNode leader, follower;
    auto connection = leader.Connect();
    auto reader = leader.Connect();
    PlainConnection plain(":memory:");
    plain.Exec("PRAGMA foreign_keys=1");
    auto both = [&](const std::string& sql) {
      const std::string ours = ExecAnywhere(*connection, sql);
      const std::string theirs = plain.Exec(sql);
      if (ours != theirs) std::fprintf(stderr, "seed %d: %s: \"%s\" / \"%s\"\n", static_cast<int>(seed), sql.c_str(), ours.c_str(), theirs.c_str());
      CHECK(ours == theirs);
    };
    both("CREATE TABLE a(id INTEGER PRIMARY KEY, k UNIQUE, v)");
    both("CREATE TABLE b(id INTEGER PRIMARY KEY, a REFERENCES a(id), w)");
    both("CREATE INDEX bw ON b(w)");
    if (seed % 3 == 0) both("PRAGMA cache_size=10");  // spills in nearly every transaction
    if (seed % 3 == 1) both("PRAGMA auto_vacuum=1");  // in force after a VACUUM
    bool open = false;
    for (int step = 0; step < 400; step++) {
      const std::string n = std::to_string(random.Below(200));
      const std::string m = std::to_string(1 + random.Below(400));
      switch (random.Below(open ? 17 : 14)) {
        case 0:
        case 1:
          both("INSERT INTO a(k, v) VALUES(" + n + ", hex(zeroblob(" + m + ")))");
          break;
        case 2:
          both("INSERT OR REPLACE INTO a VALUES(" + n + ", " + m + ", hex(zeroblob(" + m + " * 10)))");
          break;
        case 3:
          both("INSERT INTO b(a, w) SELECT id, v FROM a WHERE id % 7 = " + n + " % 7");
          break;
        case 4:
          both("UPDATE a SET v = hex(zeroblob(" + m + ")) WHERE id % 5 = " + n + " % 5");
          break;
        case 5:
          both("DELETE FROM b WHERE id % 3 = " + n + " % 3");
          break;
        case 6:
          both("DELETE FROM a WHERE id < " + n);
          break;
        case 7:  // fails in the middle, after it has written much
          both("INSERT INTO a(k, v) SELECT CASE WHEN i = 150 THEN 1 ELSE 1000 + i + " + m + " END, s FROM (" + Big(200) +
               ")");
          break;
        case 8:
          both("CREATE TABLE IF NOT EXISTS t" + std::to_string(random.Below(5)) + "(x, y)");
          break;
        case 9:
          both("DROP TABLE IF EXISTS t" + std::to_string(random.Below(5)));
          break;
        case 10:
          if (!open && random.Below(4) == 0) both("VACUUM");
          break;
        case 11:
          both("INSERT OR FAIL INTO a(k, v) VALUES(" + m + " + 10000, 1), (1, 2), (" + m + ", 3)");
          break;
        case 12:
          if (!open) both(random.Below(2) == 0 ? "BEGIN" : "BEGIN IMMEDIATE");
          open = true;
          break;
        case 13:
          both("UPDATE OR IGNORE a SET k = " + n + " WHERE id % 11 = 3");
          break;
        case 14:
          both(random.Below(3) == 0 ? "ROLLBACK" : "COMMIT");
          open = false;
          break;
        case 15:
          both("SAVEPOINT s");
          break;
        case 16:
          // An unknown savepoint is an error in both.
          both(random.Below(2) == 0 ? "ROLLBACK TO s" : "RELEASE s");
          break;
      }
      open = connection->in_transaction();
      if (random.Below(3) == 0) Replicate(leader, follower);
      if (!open && random.Below(20) == 0) {
        Replicate(leader, follower);
        for (const char* sql : {"SELECT id, k, length(v) FROM a ORDER BY id", "SELECT id, a, length(w) FROM b ORDER BY id",
                                "SELECT count(*), sum(length(w)) FROM b INDEXED BY bw WHERE w > 'A'",
                                "SELECT name FROM sqlite_schema ORDER BY name"})
          CHECK(Query(*reader, sql) == plain.Query(sql));
        CHECK(leader.Image() == follower.Image());
        if (random.Below(2) == 0) CHECK(leader->Checkpoint());
        if (random.Below(2) == 0) CHECK(follower->Checkpoint());
        CHECK(leader.Image() == follower.Image());
      }
    }
    if (open) both("COMMIT");
    Replicate(leader, follower);
    CHECK(leader.Image() == follower.Image());
    CheckImage(leader.Image());
    CHECK(Query(*connection, "PRAGMA integrity_check") == "ok\n");
    CHECK(Query(*follower.Connect(), "PRAGMA integrity_check") == "ok\n");
    // The follower becomes leader and goes on.
    auto next = follower.Connect();
    CHECK(Exec(*next, "INSERT INTO a(k, v) VALUES('next', 1)").empty());
    Replicate(follower, leader);
    CHECK(leader.Image() == follower.Image());
    CHECK(Query(*reader, "SELECT count(*) FROM a WHERE k = 'next'") == "1\n");
  }
}

TEST(ALongLogIsIndexedOverManyRegions) {
  // More frames than two regions hold, in both ways a frame can come.
  TestNode leader, follower;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, v)").empty());
  CHECK(Exec(*connection, "INSERT INTO t SELECT * FROM (" + Big(30000) + ")").empty());
  Replicate(leader, follower);
  TestRandom random(9);
  for (int i = 0; i < 3000; i++) {
    CHECK(Exec(*connection, "UPDATE t SET v = v || 'z' WHERE id = " + std::to_string(1 + random.Below(30000))).empty());
    if (i % 100 == 0) Replicate(leader, follower);
  }
  Replicate(leader, follower);
  CHECK(leader->frames() > 8200 && leader->frames() == follower->frames());
  CHECK(leader.Image() == follower.Image());
  CheckImage(leader.Image());
  CHECK(Query(*follower.Connect(), "SELECT count(*), sum(length(v)) FROM t") ==
        Query(*connection, "SELECT count(*), sum(length(v)) FROM t"));
  CHECK(leader->Checkpoint() && follower->Checkpoint());
  CHECK(leader.Image() == follower.Image());
}

TEST_ON_BOTH_STORES(VacuumShrinksLeaderAndFollower) {
  TestNode leader, follower;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t SELECT * FROM (" + Big(4000) + ")").empty());
  CHECK(Exec(*connection, "DELETE FROM t WHERE id > 100").empty());
  Replicate(leader, follower);
  const uint32_t before = leader->pages();
  CHECK(Exec(*connection, "VACUUM").empty());
  Replicate(leader, follower);
  CHECK(leader->pages() < before / 10 && leader->pages() == follower->pages());
  CHECK(leader.Image() == follower.Image());
  CHECK(leader->Checkpoint() && follower->Checkpoint());
  CHECK(leader.Image() == follower.Image());
  CheckImage(leader.Image());
  CHECK(Exec(*connection, "INSERT INTO t SELECT * FROM (" + Big(3000, 10000) + ")").empty());
  Replicate(leader, follower);
  CHECK(leader.Image() == follower.Image());
  CheckImage(follower.Image());
}

TEST(AutoVacuumTransactionsKeepTheSizesEqual) {
  TestNode leader, follower;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, v); PRAGMA auto_vacuum=2; VACUUM").empty());
  CHECK(Exec(*connection, "INSERT INTO t SELECT * FROM (" + Big(2000) + ")").empty());
  CHECK(Exec(*connection, "DELETE FROM t WHERE id > 10").empty());
  CHECK(Exec(*connection, "PRAGMA incremental_vacuum(50)").empty());
  CHECK(Exec(*connection, "PRAGMA incremental_vacuum").empty());
  Replicate(leader, follower);
  CHECK(leader->pages() < 10 && leader->pages() == follower->pages());
  CHECK(leader.Image() == follower.Image());
  CheckImage(leader.Image());
}

TEST(TheSpeculativeTailIsDropped) {
  TestNode leader, other;
  std::string image;
  {
    auto connection = leader.Connect();
    CHECK(Exec(*connection, "CREATE TABLE t(a, b)").empty());
    Replicate(leader, other);
    for (int i = 0; i < 20; i++)
      CHECK(Exec(*connection, "INSERT INTO t SELECT " + std::to_string(i) + ", s FROM (" + Big(100) + ")").empty());
    for (int i = 0; i < 7; i++) {
      other.Apply(leader.Take());
      CHECK(leader->Publish());
    }
    CHECK(leader->speculative() == 13);
    CHECK(Exec(*connection, "CREATE TABLE u(a); DROP TABLE t").empty());
    CHECK(Exec(*connection, "BEGIN IMMEDIATE").empty());
    CHECK(!leader->DropSpeculative());  // somebody writes
  }
  CHECK(leader->DropSpeculative());
  CHECK(leader->speculative() == 0 && leader.Take().empty());
  CHECK(leader.Image() == other.Image());
  // The other leads now; its entries come here, with a schema that differs from the dropped one.
  auto there = other.Connect();
  for (int i = 0; i < 30; i++) {
    CHECK(Exec(*there, "CREATE TABLE v" + std::to_string(i) + "(a, b); INSERT INTO t VALUES(100, 'new')").empty());
    Replicate(other, leader);
    CHECK(leader.Image() == other.Image());
  }
  auto connection = leader.Connect();
  CHECK(Query(*connection, "SELECT count(*) FROM t") == "730\n");
  CHECK(Query(*connection, "SELECT * FROM u").find("error: ") == 0);
  CHECK(Query(*connection, "PRAGMA integrity_check") == "ok\n");
  CHECK(Exec(*connection, "DELETE FROM t WHERE a < 3").empty());
  Replicate(leader, other);
  CHECK(leader.Image() == other.Image());
  CheckImage(leader.Image());
}

TEST(TheTailIsDroppedAlsoWhenNothingWasPublished) {
  TestNode node, empty;
  {
    auto connection = node.Connect();
    CHECK(Exec(*connection, "CREATE TABLE t(a); INSERT INTO t VALUES(1)").empty());
    CHECK(Query(*connection, "SELECT * FROM t") == "error: no such table: t");
  }
  CHECK(node->DropSpeculative());
  CHECK(node->frames() == 0);
  CHECK(node.Image() == empty.Image());
  auto connection = node.Connect();
  CHECK(Query(*connection, "SELECT * FROM t") == "error: no such table: t");
  CHECK(Exec(*connection, "CREATE TABLE t(b); INSERT INTO t VALUES(2)").empty());
  CHECK(Query(*connection, "SELECT * FROM t") == "error: no such table: t");
  node->Publish();
  node->Publish();
  CHECK(Query(*connection, "SELECT b FROM t") == "2\n");
}

TEST(TheDeletePragmaLeavesOnePage) {
  TestNode leader, follower;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a); INSERT INTO t SELECT i FROM (" + Big(2000) + "); PRAGMA user_version=3").empty());
  Replicate(leader, follower);
  CHECK(Exec(*connection, "PRAGMA delete_database") ==
        "PRAGMA delete_database must be run in a write transaction. Use BEGIN IMMEDIATE to start one.");
  CHECK(connection->error().code == 1);
  CHECK(Exec(*connection, "BEGIN; PRAGMA delete_database").contains("must be run"));
  CHECK(Exec(*connection, "ROLLBACK").empty());
  CHECK(Exec(*connection, "BEGIN IMMEDIATE; PRAGMA delete_database; ROLLBACK").empty());
  CHECK(leader.Take().empty());
  CHECK(Exec(*connection, "BEGIN IMMEDIATE; COMMIT").empty());
  CHECK(leader.Take().empty());
  // Not together with other changes.
  CHECK(!Exec(*connection, "BEGIN IMMEDIATE; PRAGMA delete_database; INSERT INTO t VALUES(1); COMMIT").empty());
  CHECK(leader.Take().empty() && !connection->in_transaction());
  CHECK(Query(*connection, "SELECT count(*) FROM t") == "2000\n");
  CHECK(Exec(*connection, "BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT").empty());
  const std::string command = leader.Take();
  CHECK(command.size() == 8 + 8 + 24 + 8 + 4096);
  CHECK(!leader->is_deleted());
  CHECK(Query(*connection, "SELECT count(*) FROM t") == "2000\n");
  follower.Apply(command);
  leader->Publish();
  CHECK(leader->is_deleted() && follower->is_deleted());
  CHECK(leader->pages() == 1 && follower->pages() == 1);
  CHECK(leader.Image() == follower.Image());
  CHECK(Query(*connection, "SELECT count(*) FROM t") == "error: no such table: t");
  CHECK(Query(*connection, "PRAGMA user_version") == "0\n");
  CHECK(leader->Checkpoint() && follower->Checkpoint());
  CHECK(leader->is_deleted());
  // It can be used again.
  CHECK(Exec(*connection, "CREATE TABLE u(a); INSERT INTO u VALUES(1)").empty());
  Replicate(leader, follower);
  CHECK(!leader->is_deleted() && leader.Image() == follower.Image());
  CheckImage(leader.Image());
}

// The rollback takes back the size that SQLite had mended in page 1, and without one a page 1 is a deletion.
TEST(AWriteToADeletedDatabaseIsNoDeletion) {
  TestNode leader, follower;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a); BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT").empty());
  Replicate(leader, follower);
  CHECK(Exec(*connection, "SAVEPOINT s; CREATE TABLE u(a); ROLLBACK TO s; CREATE VIEW v AS SELECT 1; RELEASE s").empty());
  Replicate(leader, follower);
  CHECK(!leader->is_deleted() && !follower->is_deleted());
  CHECK(Query(*follower.Connect(), "SELECT * FROM v") == "1\n");
  CHECK(Exec(*connection, "CREATE TABLE u(a)").empty());
  Replicate(leader, follower);
  CheckImage(follower.Image());
}

TEST(ACacheTellsADroppedTransactionFromOneOfTheSamePages) {
  TestNode node;
  auto first = node.Connect();
  CHECK(Exec(*first, "CREATE TABLE t AS SELECT 0 AS a").empty());
  node.Commit();
  CHECK(Exec(*first, "UPDATE t SET a = 1").empty());
  CHECK(node->DropSpeculative());
  CHECK(Exec(*node.Connect(), "UPDATE t SET a = 2").empty());
  node.Commit();
  CHECK(Query(*first, "SELECT a FROM t") == "2\n");
}

TEST(AFileThatAnExtensionOpensIsRecoveredFromItsLog) {
  char path[] = "/tmp/dqlite-own-XXXXXX";
  close(mkstemp(path));
  sqlite3* db = nullptr;
  CHECK(sqlite3_open(path, &db) == SQLITE_OK);
  sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, nullptr);
  CHECK(sqlite3_exec(db, "PRAGMA journal_mode = WAL; CREATE TABLE t (a)", nullptr, nullptr, nullptr) == SQLITE_OK);
  sqlite3_close(db);
  CHECK(sqlite3_open(path, &db) == SQLITE_OK);
  CHECK(sqlite3_exec(db, "SELECT a FROM t", nullptr, nullptr, nullptr) == SQLITE_OK);
  sqlite3_close(db);
  unlink(path);
}

// Tests of the VFS's commands: what is captured of a transaction, what is too big, and what a follower refuses to apply.
#include <cstring>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "test_vfs_support.h"

using engine::Outcome;

TEST(ACapturedCommandHasTheLayoutOfTheLog) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a)").empty());
  const std::string command = node.Take();
  CHECK(command.size() == 8248);  // raft-wire §5.1
  const uint8_t head[] = {1, 2, 0, 0, 0, 0, 0, 0, 't', 'e', 's', 't', '.', 'd', 'b', 0, 0, 0, 0, 0, 0, 0, 0x51, 0xd9,
                          0, 0, 0, 0, 1, 0, 0, 0, 2,   0,   0,   0,   0,   0x10, 0,  0, 1, 0, 0, 0, 0, 0, 0, 0,
                          2, 0, 0, 0, 0, 0, 0, 0, 'S', 'Q', 'L'};
  CHECK(std::memcmp(command.data(), head, sizeof head) == 0);
  CHECK(node.Take().empty());
  // Nothing written, nothing captured.
  CHECK(Exec(*connection, "BEGIN IMMEDIATE; COMMIT; BEGIN; SELECT 1 WHERE 0; COMMIT; UPDATE t SET a = 1").empty());
  CHECK(Exec(*connection, "BEGIN; INSERT INTO t VALUES(1); ROLLBACK").empty());
  CHECK(Exec(*connection, "CREATE TEMP TABLE x(a); INSERT INTO x VALUES(1)").empty());
  CHECK(node.Take().empty() && node->speculative() == 1);
}

// raft-wire §5.2 knows no order among the pages of a command: the last image of each is all that several transactions leave.
TEST(SeveralTransactionsShareACommand) {
  TestNode leader, follower;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a INTEGER PRIMARY KEY, b)").empty());
  Replicate(leader, follower);
  for (int i = 0; i < 40; i++) CHECK(Exec(*connection, "INSERT INTO t(b) VALUES(zeroblob(1000))").empty());
  CHECK(leader->CapturedBytes(41) == 0 && leader->speculative() == 40);
  for (int i = 0; i < 40; i++) CHECK(leader->AnnounceCaptured() > 0);
  CHECK(leader->AnnounceCaptured() == 0);
  const std::string first = leader.Take(10);
  const std::string second = leader.Take(30);
  CHECK(leader.Take().empty());
  // Page 1, the root, and some leaves: not one image per transaction.
  CHECK(first.size() < 8ull * 4104 && second.size() < 14ull * 4104);
  follower.Apply(first);
  CHECK(leader->Publish(10) && leader->speculative() == 30);
  CHECK(follower.Image() == leader.Image());
  CHECK(Query(*follower.Connect(), "SELECT count(*) FROM t") == "10\n");
  follower.Apply(second);
  CHECK(leader->Publish(30) && leader->speculative() == 0);
  CHECK(follower.Image() == leader.Image());
  CheckImage(follower.Image());
  // Dropped together.
  CHECK(Exec(*connection, "DELETE FROM t; DROP TABLE t").empty());
  CHECK(leader->AnnounceCaptured() > 0 && leader->AnnounceCaptured() > 0);
  CHECK(!leader.Take(2).empty());
  connection.reset();
  CHECK(leader->DropSpeculative() && leader->AnnounceCaptured() == 0);
  CHECK(follower.Image() == leader.Image());
}

// The loop may take and publish an announced one during the copy. Nothing would remove that copy then, and in the next log it
// would be sent in place of a transaction that ends at the same frame.
TEST(AWorkerThatHasCommittedNothingEncodesNothing) {
  TestNode node;
  auto connection = node.Connect();
  auto on_worker = [&](const std::string& sql) {
    auto statement = Prepare(*connection, sql);
    CHECK(statement->Begin(engine::Use::kExecute, true));
    CHECK(statement->Finish(statement->End(statement->Run(true, 0))) == Outcome::kDone);
  };
  CHECK(Exec(*connection, "CREATE TABLE t AS " + Big(500)).empty());
  CHECK(node->AnnounceCaptured() > 0);
  on_worker("UPDATE t SET s = '' WHERE i < 0");
  CHECK(node->TakeEncoded().bytes == nullptr);
  node.Commit();
  on_worker("UPDATE t SET s = s || 'x'");
  CHECK(node->TakeEncoded().bytes != nullptr);
}

// A page behind the new end must not come back with it.
TEST(ATransactionThatMakesTheDatabaseSmallerSharesItsCommandWithNone) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(i, s); INSERT INTO t " + Big(100) + "; DELETE FROM t").empty());
  while (!node.Take().empty()) CHECK(node->Publish());
  const uint32_t before = node->pages();
  CHECK(Exec(*connection, "INSERT INTO t VALUES(1, 2)").empty());
  CHECK(Exec(*connection, "VACUUM").empty());
  CHECK(node->AnnounceCaptured() > 0 && node->AnnounceCaptured() < 0 && node->AnnounceCaptured() == 0);
  while (!node.Take().empty()) CHECK(node->Publish());
  CHECK(node->pages() < before);
}

// C dqlite loses this commit: frames of the failed statement stay behind the commit frame.
TEST(ACommitAfterASpillAndAFailedStatementIsWhole) {
  TestNode leader, follower;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t VALUES(5000, 'x')").empty());
  Replicate(leader, follower);
  CHECK(Exec(*connection, "PRAGMA cache_size=20; BEGIN; INSERT INTO t VALUES(9000, 'small')").empty());
  CHECK(Exec(*connection, "INSERT INTO t SELECT * FROM (" + Big(6000) + ")") == "UNIQUE constraint failed: t.id");
  CHECK(Exec(*connection, "INSERT INTO t VALUES(9001, 'small too')").empty());
  CHECK(Exec(*connection, "COMMIT").empty());
  const std::string command = leader.Take();
  CHECK(!command.empty() && command.size() < 40000);
  follower.Apply(command);
  leader->Publish();
  CHECK(leader.Image() == follower.Image());
  CheckImage(leader.Image());
  for (const TestNode* node : {&leader, &follower}) {
    auto fresh = node->Connect();
    CHECK(Query(*fresh, "SELECT id, length(v) FROM t") == "5000|1\n9000|5\n9001|9\n");
    CHECK(Query(*fresh, "PRAGMA integrity_check") == "ok\n");
  }
}

TEST(ASpilledTransactionIsCapturedOnceWithTheLastImages) {
  TestNode leader, follower;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, v); CREATE INDEX i ON t(v); PRAGMA cache_size=10").empty());
  Replicate(leader, follower);
  CHECK(Exec(*connection, "BEGIN; INSERT INTO t SELECT * FROM (" + Big(3000) + ")").empty());
  CHECK(ExecAnywhere(*connection, "SAVEPOINT s; INSERT INTO t SELECT * FROM (" + Big(2000, 5000) + "); ROLLBACK TO s").empty());
  CHECK(ExecAnywhere(*connection, "UPDATE t SET v = v || 'y' WHERE id % 10 = 0; DELETE FROM t WHERE id > 2900").empty());
  CHECK(connection->in_transaction() && leader->speculative() == 0);
  CHECK(Exec(*connection, "COMMIT").empty());
  CHECK(leader->speculative() == 1);
  Replicate(leader, follower);
  CHECK(leader.Image() == follower.Image());
  CheckImage(leader.Image());
  CHECK(Query(*follower.Connect(), "SELECT count(*), max(id) FROM t") == "2900|2900\n");
}

TEST(ATransactionBeyondTheLimitIsRefused) {
  TestNode leader(64 * 1024), follower(64 * 1024);
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t VALUES(1, 'x')").empty());
  Replicate(leader, follower);
  const char* refused = "transaction too big: its pages need more than transactionBytesMax, rolled back";
  for (const int cache : {2000, 10}) {  // refused at the commit, refused at a spill
    CHECK(Exec(*connection, "PRAGMA cache_size=" + std::to_string(cache)).empty());
    CHECK(Exec(*connection, "INSERT INTO t SELECT * FROM (" + Big(500, 100) + ")") == refused);
    CHECK(connection->error().code == SQLITE_TOOBIG);
    CHECK(leader.Take().empty() && leader->is_idle() && !connection->in_transaction());
    CHECK(Query(*connection, "SELECT count(*) FROM t") == "1\n");
    CHECK(Exec(*connection, "BEGIN; INSERT INTO t VALUES(2, 'y')").empty());
    std::string error = Exec(*connection, "INSERT INTO t SELECT * FROM (" + Big(500, 100) + ")");
    if (error.empty()) error = Exec(*connection, "COMMIT");
    CHECK(error == refused);
    CHECK(!connection->in_transaction());
    CHECK(leader.Take().empty() && leader->is_idle());
    CHECK(Query(*connection, "SELECT count(*) FROM t") == "1\n");
  }
  CHECK(Exec(*connection, "INSERT INTO t VALUES(1, 'again')") == "UNIQUE constraint failed: t.id");
  CHECK(Exec(*connection, "INSERT INTO t SELECT * FROM (" + Big(30, 100) + ")").empty());
  const std::string command = leader.Take();
  CHECK(command.size() <= 64 * 1024);
  follower.Apply(command);
  leader->Publish();
  CHECK(leader.Image() == follower.Image());
  CheckImage(leader.Image());
}

TEST(WhatIsUnpublishedCountsUntilItIsPublishedOrGone) {
  std::optional<TestNode> node(std::in_place);
  const auto counted = node->vfs()->options().unpublished_bytes;
  auto connection = node->Connect();
  CHECK(ExecAnywhere(*connection, "PRAGMA cache_size = 10; CREATE TABLE t(v); INSERT INTO t VALUES(zeroblob(900000))").empty());
  CHECK(*counted == 0);
  node->Commit();
  const std::string large = "INSERT INTO t VALUES(zeroblob(3 << 20))";
  CHECK(ExecAnywhere(*connection, "BEGIN; " + large).empty() && *counted > 1900000);
  CHECK(Exec(*connection, "ROLLBACK").empty() && *counted == 0);
  CHECK(ExecAnywhere(*connection, "BEGIN; INSERT INTO t VALUES(1); SAVEPOINT s; " + large + "; ROLLBACK TO s; COMMIT").empty());
  CHECK(*counted == 0);
  for (const bool publishes : {true, false}) {
    CHECK(ExecAnywhere(*connection, large).empty() && *counted > 2 << 20);
    if (publishes) node->Commit();
    CHECK(publishes || (*node)->DropSpeculative());
    CHECK(*counted == 0);
  }
  connection = node->Connect();
  CHECK(ExecAnywhere(*connection, large).empty() && *counted > 2 << 20);
  connection = nullptr;
  node.reset();
  CHECK(*counted == 0);
}

// The others have too much during one statement only, and each page of that is in turn the first to be refused.
TEST(ATransactionThatIsRefusedBesideOthersLeavesNothing) {
  const std::vector<std::string> steps = {
      "INSERT INTO f(f) VALUES('rebuild')",
      "INSERT INTO f SELECT printf('word%d %.*c', value, 9000, 'x') FROM json_each('[1,2,3]')",
      "SAVEPOINT s",
      "INSERT INTO t VALUES(zeroblob(20000))",
      "SELECT 1 FROM pragma_integrity_check WHERE integrity_check <> 'ok'",
      "ANALYZE",
      "ALTER TABLE t ADD COLUMN w; CREATE INDEX j ON t(v, w)",
      "RELEASE s; COMMIT",
  };
  for (const std::string& crowded : steps) {
    int refusals = 0;
    for (int pages = 205; pages < 262; pages++) {
      const TestNode node;
      const vfs::Options& options = node.vfs()->options();
      const auto connection = node.Connect();
      CHECK(Exec(*connection,
                 "CREATE TABLE pad(v); CREATE TABLE t(v); CREATE INDEX i ON t(v); CREATE VIRTUAL TABLE f USING fts5(v); "
                 "CREATE VIRTUAL TABLE r USING rtree(id, a, b); CREATE VIRTUAL TABLE old USING fts4(v); CREATE TRIGGER g AFTER "
                 "INSERT ON t BEGIN INSERT INTO r VALUES(1, 1, 2); INSERT INTO old VALUES('a word'); END; "
                 "INSERT INTO f VALUES('earlier'); PRAGMA cache_size = 2")
                .empty());
      node.Commit();
      const std::string before = node.Image();
      std::string error = ExecAnywhere(*connection, "BEGIN; INSERT INTO pad VALUES(zeroblob(4092 * " + std::to_string(pages) + "))");
      for (auto step = steps.begin(); step != steps.end() && error.empty(); ++step) {
        const int64_t of_others = *step == crowded ? options.sql_memory_bytes_max + 1 : 0;
        *options.unpublished_bytes += of_others;
        error = ExecAnywhere(*connection, *step);
        *options.unpublished_bytes -= of_others;
      }
      node.Commit();
      CHECK(!connection->in_transaction() && node->is_idle() && *options.unpublished_bytes == 0);
      CHECK(Query(*connection, "PRAGMA integrity_check") == "ok\n");
      if (error.empty()) {
        CHECK(Query(*connection, "SELECT (SELECT count(*) FROM f('word2')), (SELECT count(*) FROM old WHERE v MATCH 'word'), "
                                 "(SELECT count(*) FROM r), w FROM t") == "1|1|1|NULL\n");
        continue;
      }
      refusals++;
      CHECK(error.starts_with("transaction too big for now") && node.Image() == before);
    }
    if (refusals == 0) std::fprintf(stderr, "never refused: %s\n", crowded.c_str());
    CHECK(refusals > 0);
  }
}

TEST(BrokenCommandsAreRefusedAndChangeNothing) {
  TestNode leader, follower;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a); INSERT INTO t VALUES(1)").empty());
  const std::string create = leader.Take();
  const std::string insert = leader.Take();
  follower.Apply(create);
  const std::string before = follower.Image();
  TestRandom random(4);
  int refused = 0;
  for (int round = 0; round < 3000; round++) {
    std::string command = insert;
    const uint32_t mutations = 1 + random.Below(3);
    for (uint32_t i = 0; i < mutations; i++) command[random.Below(64)] = static_cast<char>(random.Next());
    if (random.Below(2) == 0) command.resize(random.Below(static_cast<uint32_t>(command.size())));
    TestNode victim;
    victim.Apply(create);
    // The exact size, so that ASan sees one byte too much.
    std::unique_ptr<uint8_t[]> exact(new uint8_t[command.size()]);
    std::memcpy(exact.get(), command.data(), command.size());
    if (victim->Apply(exact.get(), command.size()) == nullptr) {
      CHECK(victim->Checkpoint());
      continue;
    }
    refused++;
    CHECK(victim.Image() == before);
    victim.Apply(insert);
  }
  CHECK(refused > 500);
  // While SQLite writes here, nothing comes from elsewhere.
  const uint8_t* bytes = reinterpret_cast<const uint8_t*>(insert.data());
  CHECK(leader->Apply(bytes, insert.size()) != nullptr);
  auto writer = follower.Connect();
  CHECK(Exec(*writer, "BEGIN IMMEDIATE").empty());
  CHECK(follower->Apply(bytes, insert.size()) != nullptr);
  CHECK(Exec(*writer, "ROLLBACK").empty());
  CHECK(follower->Apply(bytes, insert.size()) == nullptr);
}

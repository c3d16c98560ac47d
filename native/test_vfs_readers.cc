// Tests of readers beside writers and checkpoints: each keeps its view, and what none of them sees is freed.
#include <algorithm>
#include <chrono>
#include <functional>
#include <future>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "test_vfs_support.h"

using engine::Outcome;

namespace {

// A connection that is interrupted, as a thread may be, before each of its locks and barriers in the wal-index. One at a time.
class Interrupted {
 public:
  explicit Interrupted(const TestNode& node) {
    sqlite3_file* file = nullptr;
    connection = node.Connect([&file](sqlite3* db, engine::Connection*) {
      sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &file);
      return std::string();
    });
    real_ = methods_ = *file->pMethods;
    methods_.xShmBarrier = [](sqlite3_file* self) {
      if (meanwhile) meanwhile(0, 0);
      real_.xShmBarrier(self);
    };
    methods_.xShmLock = [](sqlite3_file* self, int slot, int count, int flags) {
      if (meanwhile) meanwhile(slot, flags);
      return real_.xShmLock(self, slot, count, flags);
    };
    methods_.xShmMap = [](sqlite3_file* self, int region, int bytes, int extend, void volatile** out) {
      mapped_regions.insert(region);
      return real_.xShmMap(self, region, bytes, extend, out);
    };
    mapped_regions.clear();
    file->pMethods = &methods_;
  }
  ~Interrupted() { meanwhile = nullptr; }

  std::shared_ptr<engine::Connection> connection;
  static inline std::function<void(int slot, int flags)> meanwhile;  // no flags: a barrier
  static inline std::set<int> mapped_regions;                        // of the wal-index: each when it is first looked into

 private:
  static inline sqlite3_io_methods real_, methods_;
};

}  // namespace

TEST_ON_BOTH_STORES(ManyReadersOfDifferentAges) {
  TestNode node;
  auto writer = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(a, b)").empty());
  node->Publish();
  struct Reader {
    std::shared_ptr<engine::Connection> connection;
    std::unique_ptr<engine::Statement> statement;
    int expected;
    std::string rows;
  };
  std::vector<Reader> readers;
  int inserted = 0;
  TestRandom random(5);
  for (int round = 0; round < 40; round++) {
    CHECK(Exec(*writer, "INSERT INTO t SELECT " + std::to_string(round) + ", s FROM (" + Big(50) + ")").empty());
    inserted++;
    if (round % 2 == 0) node->Publish();
    const int published = inserted - static_cast<int>(node->speculative());
    // A reader that stops after its first batch: its view stays open.
    Reader reader{node.Connect(), nullptr, published, ""};
    reader.statement = Prepare(*reader.connection, "SELECT a, b FROM t");
    const Outcome outcome = reader.statement->Rows(4096);
    CHECK(outcome == (published == 0 ? Outcome::kDone : Outcome::kPart));
    if (outcome != Outcome::kPart) continue;
    FormatRows(reader.connection->rows(), &reader.rows);
    readers.push_back(std::move(reader));
    CHECK(!node->Checkpoint());
    // Now and then one goes on to the end, in any order.
    if (random.Below(3) == 0) {
      const size_t i = random.Below(static_cast<uint32_t>(readers.size()));
      Reader& one = readers[i];
      while (one.statement->Rows(4096) == Outcome::kPart) FormatRows(one.connection->rows(), &one.rows);
      FormatRows(one.connection->rows(), &one.rows);
      CHECK(std::ranges::count(one.rows, '\n') == one.expected * 50);
      readers.erase(readers.begin() + static_cast<std::ptrdiff_t>(i));
    }
  }
  CHECK(readers.size() > 20);
  while (node->Publish()) {
  }
  for (Reader& reader : readers) {
    CHECK(!node->Checkpoint());
    Outcome outcome;
    do {
      outcome = reader.statement->Rows(4096);
      FormatRows(reader.connection->rows(), &reader.rows);
    } while (outcome == Outcome::kPart);
    CHECK(std::ranges::count(reader.rows, '\n') == reader.expected * 50);
  }
  CHECK(node->Checkpoint());
  CHECK(node->frames() == 0);
  CHECK(Query(*writer, "SELECT count(*) FROM t") == "2000\n");
}

TEST(WhatNoReaderSeesIsFreedHoweverLongTheLogIs) {
  TestNode node;
  auto writer = node.Connect();
  auto reader = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(a, b); INSERT INTO t SELECT 0, s FROM (" + Big(200) + ")").empty());
  node.Commit();
  CHECK(Exec(*reader, "BEGIN").empty());
  CHECK(Query(*reader, "SELECT sum(a) FROM t") == "0\n");
  uint64_t pages_max = 0;
  while (node->frames() < 20 * wal::kRegionFrames) {
    CHECK(Exec(*writer, "UPDATE t SET a = a + 1").empty());
    CHECK(node->Publish());
    node->CheckpointPart(200);  // four times what was written
    pages_max = std::max(pages_max, node->LivePages());
  }
  CHECK(pages_max < 2 * wal::kRegionFrames);
  CHECK(Query(*reader, "SELECT sum(a) FROM t") == "0\n");
}

// An image keeps the pages by itself: only without one does it show whether a reader does.
void ShrinkBesideReaders(bool has_image) {
  TestNode node;
  auto writer = node.Connect();
  auto early = node.Connect();
  auto late = node.Connect();
  const auto write = [&](const std::string& sql) {
    CHECK(Exec(*writer, sql).empty());
    CHECK(node->Publish(node->speculative()));
    return node->Checkpoint();
  };
  const std::string fill = "INSERT INTO t SELECT randomblob(3000) FROM (" + Big(500) + ")";
  const std::string sum = "SELECT sum(length(hex(v)) = 6000) FROM t";
  CHECK(write("CREATE TABLE t(v); CREATE TABLE u(v); " + fill));
  const std::string before = node.Image();
  auto image = has_image ? std::make_unique<vfs::Image>(node.slot()->database) : nullptr;
  CHECK(Exec(*early, "BEGIN").empty() && Query(*early, "SELECT count(*) FROM u") == "0\n");
  CHECK(!write("DELETE FROM t WHERE rowid > 10; VACUUM"));
  CHECK(Exec(*late, "BEGIN").empty() && Query(*late, "SELECT count(*) FROM u") == "0\n");
  CHECK(!node->Checkpoint());
  CHECK(Query(*early, sum) == "500\n" && Exec(*early, "COMMIT").empty());
  CHECK(!node->Checkpoint());
  if (has_image) {
    std::string content(before.size(), '\0');
    image->Read(reinterpret_cast<uint8_t*>(content.data()), content.size());
    CHECK(content == before);
    image.reset();
  }
  CHECK(!node->Checkpoint() && node->LivePages() < 30);
  CHECK(!write(fill));
  CHECK(Query(*late, sum) == "10\n" && Query(*late, "PRAGMA integrity_check") == "ok\n");
  CHECK(Query(*writer, sum) == "510\n" && Query(*writer, "PRAGMA integrity_check") == "ok\n");
}

TEST_ON_BOTH_STORES(WhatADatabaseHasLostIsFreedBesideReadersThatAlwaysOverlap) {
  ShrinkBesideReaders(false);
  ShrinkBesideReaders(true);
}

// A worker that compiles reads the schema whenever it likes, also as the loop ends a commit.
TEST(AReaderThatBeginsAsACommitEndsKeepsItsPages) {
  TestNode node;
  const Interrupted writer(node);
  auto reader = node.Connect();
  CHECK(Exec(*writer.connection, "CREATE TABLE t(a, b); INSERT INTO t SELECT 1, s FROM (" + Big(200) + ")").empty());
  node.Commit();
  CHECK(Exec(*reader, "BEGIN").empty());
  auto select = Prepare(*reader, "SELECT a, b FROM t WHERE a = 2");
  Interrupted::meanwhile = [&](int slot, int flags) {
    if (slot == wal::kWriteLock && flags == (SQLITE_SHM_UNLOCK | SQLITE_SHM_EXCLUSIVE))
      CHECK(select->Rows(1 << 20) == Outcome::kPart);
  };
  CHECK(Exec(*writer.connection, "UPDATE t SET a = 2").empty());
  Interrupted::meanwhile = nullptr;
  std::string rows;
  FormatRows(reader->rows(), &rows);
  CHECK(Exec(*writer.connection, "UPDATE t SET a = 3").empty());
  node.Commit();
  CHECK(!node->Checkpoint());
  CHECK(select->Rows(1 << 20) == Outcome::kDone);
  FormatRows(reader->rows(), &rows);
  CHECK(std::ranges::count(rows, '\n') == 200);
}

TEST(AReaderThatMeetsAChangingHeaderKeepsNoWriterOut) {
  TestNode node;
  auto writer = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(a)").empty());
  const Interrupted compiler(node);
  int writes = 0;
  Interrupted::meanwhile = [&](int, int) {
    if (++writes <= 4) CHECK(Exec(*writer, "INSERT INTO t VALUES(1)").empty());
  };
  // An unknown name makes SQLite look whether the schema has changed.
  CHECK(Exec(*compiler.connection, "SELECT * FROM u") == "no such table: u");
  CHECK(writes > 4);
}

TEST(BehindALongReaderAPageIsNotLookedForInEveryRegion) {
  TestNode leader, follower;
  auto writer = leader.Connect();
  const auto commit = [&](const std::string& sql) {
    CHECK(ExecAnywhere(*writer, sql).empty());
    Replicate(leader, follower);
  };
  const auto fill_regions = [&](uint32_t regions) {
    while (leader->frames() < regions * wal::kRegionFrames) commit("UPDATE hot SET a = randomblob(400000)");
  };
  commit("CREATE TABLE cold AS SELECT 1 a; CREATE TABLE warm AS SELECT 1 a; CREATE TABLE hot AS SELECT 1 a");
  fill_regions(2);
  commit("UPDATE warm SET a = 2");
  auto early = leader.Connect();
  CHECK(Exec(*early, "BEGIN").empty() && Query(*early, "SELECT a FROM cold") == "1\n");
  fill_regions(4);
  commit("UPDATE warm SET a = 3");
  fill_regions(7);
  // These leave pages noted for frames that others then get.
  CHECK(Exec(*writer, "UPDATE warm SET a = 4").empty() && leader->DropSpeculative());
  writer = leader.Connect();
  commit("UPDATE hot SET a = 5");
  for (const TestNode* node : {&leader, &follower}) {
    Interrupted late(*node);
    CHECK(Query(*late.connection, "SELECT cold.a, hot.a FROM cold, hot") == "1|5\n");
    CHECK(Interrupted::mapped_regions.size() <= 2);  // of eight
    CHECK(Query(*late.connection, "SELECT a FROM warm") == "3\n");
  }
  CHECK(Query(*early, "SELECT a FROM warm") == "2\n");
  CheckImage(leader.Image());
}

namespace {

// Counts the rows of `t` through SQLite alone, from pages that are in no cache. Any thread.
class Scanner {
 public:
  explicit Scanner(const TestNode& node) {
    connection_ = node.Connect([this](sqlite3* db, engine::Connection*) {
      db_ = db;
      return std::string();
    });
    CHECK(Exec(*connection_, "BEGIN").empty());
  }
  std::string Scan() {
    sqlite3_db_release_memory(db_);
    std::string answer;
    const auto keep = [](void* out, int, char** values, char**) {
      *static_cast<std::string*>(out) = values[0];
      return 0;
    };
    CHECK(sqlite3_exec(db_, "SELECT count(*) || '|' || sum(i) FROM t", keep, &answer, nullptr) == SQLITE_OK);
    return answer;
  }

 private:
  std::shared_ptr<engine::Connection> connection_;
  sqlite3* db_ = nullptr;
};

void AddRows(const TestNode& node, engine::Connection& writer, int rows) {
  CHECK(ExecAnywhere(writer, "INSERT INTO t SELECT 1, zeroblob(4000) FROM (" + Big(rows) + ")").empty() && node->Publish());
}

}  // namespace

// So it cannot lose its processor with it.
TEST(AReaderFindsItsPagesWithoutTheMutex) {
  TestNode node;
  auto writer = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(i, s)").empty() && node->Publish());
  AddRows(node, *writer, 1000);
  CHECK(node->Checkpoint());
  AddRows(node, *writer, 5000);
  CHECK(node->frames() > wal::kRegionFrames);
  Scanner scanner(node);
  CHECK(scanner.Scan() == "6000|6000");
  node->mutex().AddWorker();
  std::optional<vfs::WorkerGuard> guard(node->mutex());
  auto answer = std::async(std::launch::async, [&] { return scanner.Scan(); });
  const bool has_ended = answer.wait_for(std::chrono::minutes(1)) == std::future_status::ready;
  guard.reset();
  CHECK(answer.get() == "6000|6000" && has_ended);
  node->mutex().RemoveWorker();
}

TEST_ON_BOTH_STORES(AReaderOnAnotherThreadKeepsItsViewWhileTheTablesOfPagesGrow) {
  TestNode node;
  auto writer = node.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(i, s)").empty() && node->Publish());
  node->mutex().AddWorker();
  for (int rows = 0, more = 8; more <= 4096; rows += more, more *= 2) {
    AddRows(node, *writer, more);
    Scanner scanner(node);
    const std::string seen = scanner.Scan();
    CHECK(seen == std::to_string(rows + more) + "|" + std::to_string(rows + more));
    const std::jthread reader([&](const std::stop_token& stop) {
      do CHECK(scanner.Scan() == seen);
      while (!stop.stop_requested());
    });
    while (node->CheckpointPart(64) == vfs::Progress::kMore) {
    }
    for (const char* sql : {"UPDATE t SET i = 2", "UPDATE t SET i = 1"}) CHECK(ExecAnywhere(*writer, sql).empty() && node->Publish());
    node->CheckpointPart(UINT32_MAX);
  }
  node->mutex().RemoveWorker();
}

TEST(ACheckpointNeedsQuiet) {
  TestNode node;
  auto a = node.Connect();
  auto b = node.Connect();
  CHECK(node->Checkpoint());
  CHECK(Exec(*a, "CREATE TABLE t(a); INSERT INTO t VALUES(1)").empty());
  CHECK(!node->Checkpoint());  // speculative
  node->Publish();
  node->Publish();
  CHECK(Exec(*a, "BEGIN").empty());
  CHECK(Query(*a, "SELECT a FROM t") == "1\n");
  CHECK(!node->Checkpoint());  // a reader
  CHECK(Exec(*a, "COMMIT").empty());
  CHECK(Exec(*a, "BEGIN IMMEDIATE").empty());
  CHECK(!node->Checkpoint());  // a writer
  CHECK(Exec(*a, "ROLLBACK").empty());
  CHECK(node->frames() > 0);
  vfs::Image image(node.slot()->database);
  CHECK(node->Checkpoint());  // an image keeps what it needs
  CHECK(node->frames() == 0);
  image.Close();
  CHECK(Query(*b, "SELECT a FROM t") == "1\n");
  for (int round = 0; round < 50; round++) {
    CHECK(Exec(*(round % 2 == 0 ? a : b), "UPDATE t SET a = a + 1").empty());
    node->Publish();
    CHECK(Query(*(round % 3 == 0 ? a : b), "SELECT a FROM t") == std::to_string(round + 2) + "\n");
    if (round % 4 == 0) CHECK(node->Checkpoint());
  }
  CheckImage(node.Image());
}

TEST(ReadersOnAFollowerSeeWhatIsApplied) {
  TestNode leader, follower;
  auto writer = leader.Connect();
  auto reader = follower.Connect();
  CHECK(Exec(*writer, "CREATE TABLE t(a)").empty());
  Replicate(leader, follower);
  for (int i = 1; i < 100; i++) {
    CHECK(Exec(*writer, "INSERT INTO t VALUES(1)").empty());
    Replicate(leader, follower);
    CHECK(Query(*reader, "SELECT count(*) FROM t") == std::to_string(i) + "\n");
    if (i % 30 == 0) CHECK(follower->Checkpoint());
  }
}

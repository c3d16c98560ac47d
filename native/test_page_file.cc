// Tests of pages on disk: what stays in memory, what room is used, and disks that are full, refuse or lie. What a database
// does is the same on both stores: TEST_ON_BOTH_STORES in the tests of the VFS and of images.
#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include <chrono>
#include <csignal>
#include <cstring>
#include <iterator>
#include <semaphore>
#include <string>
#include <thread>

#include "test_support.h"
#include "worker_pool.h"

namespace {

constexpr uint64_t kMiB = 1 << 20;

// A page each.
void Insert(const TestNode& node, engine::Connection& connection, int rows) {
  CHECK(Exec(connection, "CREATE TABLE IF NOT EXISTS t(n, b); WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r LIMIT " +
                             std::to_string(rows) + ") INSERT INTO t SELECT 1, randomblob(3500) FROM r")
            .empty());
  node.Commit();
}

uint64_t InMemory(const TestNode& node) { return node->LivePages() - node->PagesOnDisk(); }

// What cannot be read is an error, however it is asked for, and nothing is written on top of it.
void CheckUnreadable(const TestNode& node) {
  auto connection = node.Connect();
  CHECK(Query(*connection, "SELECT sum(n) FROM t") == "error: disk I/O error");
  CHECK(Exec(*connection, "UPDATE t SET n = 2") == "disk I/O error");
  CHECK(node->speculative() == 0 && !connection->in_transaction());
  vfs::Image image(node.slot()->database);
  std::string bytes(image.bytes(), '\0');
  for (int i = 0; i < 2; i++) CHECK(image.Read(reinterpret_cast<uint8_t*>(bytes.data()), bytes.size()) == vfs::Image::kFailed);
}

// Its disk hangs until GoOn.
struct HeldWriter {
  vfs::PageFile::Writer Take() {
    return [this](std::function<void()> given) {
      CHECK(job == nullptr);
      job = std::move(given);
      return true;
    };
  }
  void GoOn() { std::exchange(job, nullptr)(); }

  std::function<void()> job;
};

}  // namespace

TEST(DatabasesShareTheLimitOfMemoryAndARestoreKeepsIt) {
  const TestPageFile pages(100);
  const TestNode one(pages), other(pages);
  Insert(one, *one.Connect(), 50);
  CHECK(one->Checkpoint() && one->PagesOnDisk() == 0);
  Insert(other, *other.Connect(), 500);
  CHECK(other->Checkpoint());
  CHECK(InMemory(one) + InMemory(other) <= 100 && InMemory(other) > 40);
  const std::string image = other.Image();
  vfs::Restore restore("test.db", image.size(), one.vfs()->options());
  CHECK(restore.Write(reinterpret_cast<const uint8_t*>(image.data()), image.size()) == nullptr);
  CHECK(pages->ExcessBytes() <= wal::kPageBytes);  // page 1
  const char* problem = nullptr;
  one.slot()->database = restore.Finish(&problem);
  CHECK(problem == nullptr && one.Image() == image);
}

TEST(APartOfACheckpointGivesUpFourMegabytesAtMost) {
  for (const int rows : {1016, 1017, 1018, 1019, 1020, 1021, 1022, 1023, 3000}) {  // some end just behind a part
    const TestPageFile pages(0);
    const TestNode node(pages);
    Insert(node, *node.Connect(), rows);
    const std::string image = node.Image();
    for (vfs::Progress progress = vfs::Progress::kMore; progress != vfs::Progress::kDone;) {
      const uint64_t before = node->PagesOnDisk();
      progress = node->CheckpointPart(4096);
      CHECK(node->PagesOnDisk() - before <= 1025);
    }
    CHECK(InMemory(node) == 1 && node.Image() == image);
  }
}

TEST(BesideAReaderTheLogGoesToTheDisk) {
  const TestPageFile pages(0);
  const TestNode node(pages);
  auto writer = node.Connect(), reader = node.Connect();
  Insert(node, *writer, 100);
  CHECK(Exec(*reader, "BEGIN").empty() && Query(*reader, "SELECT sum(n) FROM t") == "100\n");
  Insert(node, *writer, 500);
  while (node->FramesToPageOut() > 0) CHECK(node->CheckpointPart(4096) == vfs::Progress::kReaders);
  CHECK(InMemory(node) < 10);
  CHECK(Query(*reader, "SELECT sum(n) FROM t") == "100\n");
  CHECK(Query(*writer, "SELECT sum(n) FROM t") == "600\n");
}

// The reader is held in the middle of its copy, by a target that it may not write yet.
TEST(AFrameStaysInMemoryWhileItIsRead) {
  const TestPageFile pages(0);
  const TestNode node(pages);
  sqlite3* db = nullptr;
  auto writer = node.Connect(), reader = node.Connect([&db](sqlite3* its, engine::Connection*) {
    db = its;
    return std::string();
  });
  Insert(node, *writer, 10);
  CHECK(Exec(*reader, "BEGIN").empty() && Query(*reader, "SELECT sum(n) FROM t") == "10\n");
  sqlite3_file* log = nullptr;
  sqlite3_file_control(db, "main", SQLITE_FCNTL_JOURNAL_POINTER, &log);
  const int64_t last = wal::kHeaderBytes + int64_t{node->frames()} * wal::kFrameBytes - wal::kPageBytes;
  std::string expected(wal::kPageBytes, '\0');
  CHECK(log->pMethods->xRead(log, expected.data(), wal::kPageBytes, last) == SQLITE_OK);

  static void* target;
  static std::binary_semaphore held(0), replaced(0);
  target = mmap(nullptr, wal::kPageBytes, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  struct sigaction hold = {}, before = {};
  hold.sa_handler = [](int) {
    held.release();
    (void)replaced.try_acquire_for(std::chrono::milliseconds(200));  // in vain, if all is well
    mprotect(target, wal::kPageBytes, PROT_READ | PROT_WRITE);
  };
  sigaction(SIGSEGV, &hold, &before);
  node->mutex().AddWorker();
  std::thread worker([&] { CHECK(log->pMethods->xRead(log, target, wal::kPageBytes, last) == SQLITE_OK); });
  held.acquire();
  node->CheckpointPart(4096);
  Insert(node, *writer, 20);
  replaced.release();
  worker.join();
  node->mutex().RemoveWorker();
  sigaction(SIGSEGV, &before, nullptr);
  CHECK(node->PagesOnDisk() >= 10 && expected == std::string_view(static_cast<char*>(target), wal::kPageBytes));
  munmap(target, wal::kPageBytes);
}

TEST(RoomInThePageFileIsUsedAgainAndGivenBack) {
  const TestPageFile pages(0);
  {
    const TestNode node(pages);
    auto connection = node.Connect();
    Insert(node, *connection, 1000);
    for (int round = 0; round < 20; round++) {
      CHECK(node->Checkpoint());
      CHECK(Exec(*connection, "UPDATE t SET n = n + 1 WHERE rowid % 5 = " + std::to_string(round % 5)).empty());
      node.Commit();
    }
    CHECK(pages.Length() > 3 * kMiB && pages.Length() <= 5 * kMiB);
    CHECK(Exec(*connection, "DELETE FROM t WHERE rowid > 10; VACUUM").empty());
    node.Commit();
    CHECK(node->Checkpoint());
    CHECK(pages.UsedBytes() < 2 * kMiB);
    Insert(node, *connection, 1000);
    CHECK(node->Checkpoint());
    CHECK(pages.Length() <= 5 * kMiB);
  }
  CHECK(pages.UsedBytes() < kMiB / 8 && pages->ExcessBytes() == 0);
}

TEST(WhatTheDiskDoesNotTakeStaysInMemory) {
  enum { kPaused, kFull, kBroken };
  for (const int how : {kPaused, kFull, kBroken}) {
    const TestPageFile pages(0);
    const TestNode node(pages);
    auto connection = node.Connect();
    if (how == kPaused) pages->set_paused(true);
    else pages.Replace("/dev/full", how == kFull ? O_RDWR : O_RDONLY);
    Insert(node, *connection, 100);
    const std::string image = node.Image();
    CHECK(node->Checkpoint() && node->PagesOnDisk() == 0 && node.Image() == image);
    CHECK(pages->ExcessBytes() == image.size());
    CHECK(pages->lacks_room() == (how == kFull));
    CHECK(pages->failure().starts_with("cannot write a page") == (how == kBroken));
    // Not tried again unasked: the room that there is may be the reserve.
    pages.Mend();
    Insert(node, *connection, 100);
    CHECK(node->Checkpoint() && node->PagesOnDisk() == 0);
    pages->set_paused(false);
    pages->FindRoom();
    CHECK(!pages->lacks_room() && pages.UsedBytes() < kMiB / 8);
    Insert(node, *connection, 100);
    CHECK(node->Checkpoint() && (node->PagesOnDisk() == 0) == (how == kBroken));
    CHECK(Query(*node.Connect(), "SELECT sum(n) FROM t") == "300\n");
  }
}

TEST(WhatWasQueuedWhenTheDiskBecameFullIsWrittenWithTheNextPages) {
  HeldWriter writer;
  const TestPageFile pages(0, writer.Take());
  const TestNode node(pages);
  for (const bool is_full : {true, false}) {
    pages->set_paused(false);
    Insert(node, *node.Connect(), 100);
    CHECK(node->Checkpoint());
    pages->set_paused(is_full);
    writer.GoOn();
    CHECK((pages->ExcessBytes() > 100 * wal::kPageBytes) == is_full);
  }
  CHECK(pages->ExcessBytes() == wal::kPageBytes && Query(*node.Connect(), "SELECT sum(n) FROM t") == "200\n");
}

TEST(WhileTheDiskHangsPagesAreReadChangedAndFreedInMemory) {
  HeldWriter writer;
  const TestPageFile pages(0, writer.Take());
  {
    const TestNode node(pages);
    Insert(node, *node.Connect(), 600);
    CHECK(node->Checkpoint());
    for (const char* sql : {"DELETE FROM t WHERE rowid > 300; VACUUM", "UPDATE t SET n = 3"}) {
      CHECK(Exec(*node.Connect(), sql).empty());
      node.Commit();
      CHECK(node->Checkpoint());
    }
    const std::string image = node.Image();
    CHECK(Query(*node.Connect(), "SELECT sum(n) FROM t") == "900\n");
    CHECK(pages.Length() == 0 && node->PagesOnDisk() == 0);
    CHECK(pages->QueuedBytes() == image.size() - wal::kPageBytes && pages->ExcessBytes() == image.size());
    writer.GoOn();
    CHECK(pages->QueuedBytes() == 0 && InMemory(node) == 1 && node.Image() == image);
    Insert(node, *node.Connect(), 600);
    CHECK(node->Checkpoint() && pages->QueuedBytes() > 2 * kMiB);
  }
  CHECK(pages->ExcessBytes() == 0 && pages.UsedBytes() > kMiB);
  writer.GoOn();
  CHECK(pages.UsedBytes() < kMiB / 8 && pages->failure().empty());
}

TEST(WhatIsQueuedDoesNotCountAgainstTheLimitOfMemory) {
  HeldWriter writer;
  const TestPageFile pages(100, writer.Take());
  const TestNode node(pages);
  Insert(node, *node.Connect(), 500);
  CHECK(node->Checkpoint());
  writer.GoOn();
  CHECK(InMemory(node) > 90 && InMemory(node) <= 100);
}

TEST(WhatIsQueuedWhenTheDiskRefusesStaysInMemory) {
  enum { kPaused, kFull, kBroken };
  for (const int how : {kPaused, kFull, kBroken}) {
    HeldWriter writer;
    const TestPageFile pages(0, writer.Take());
    {
      const TestNode node(pages);
      Insert(node, *node.Connect(), 100);
      const std::string image = node.Image();
      CHECK(node->Checkpoint());
      if (how == kPaused) pages->set_paused(true);
      else pages.Replace("/dev/full", how == kFull ? O_RDWR : O_RDONLY);
      writer.GoOn();
      pages.Mend();
      CHECK(pages->QueuedBytes() == 0 && pages->ExcessBytes() == image.size() && pages.Length() == 0);
      CHECK(node->PagesOnDisk() == 0 && node.Image() == image);
    }
    CHECK(pages->ExcessBytes() == 0);
  }
}

// Places are freed, and taken by other images, while the writer is at them.
TEST(BesideTheWriterEveryPlaceGetsItsLastImage) {
  WorkerPool pool(WorkerPool::Urgent{}, 1);
  const TestPageFile pages(0, [&pool](std::function<void()> job) { return pool.Submit(std::move(job)); });
  const auto store = pages->MakeStore();
  TestRandom random(1);
  std::vector<std::pair<vfs::PageRef, uint8_t>> held(40);
  uint8_t image[wal::kPageBytes];
  for (int step = 0; step < 100000; step++) {
    auto& [ref, filling] = held[random.Below(held.size())];
    if (ref != vfs::kNoPage) {
      CHECK(store->ReadFromDisk(ref, 0, sizeof image, image) && image[0] == filling);
      store->Free(ref);
    }
    std::memset(image, ++filling, sizeof image);
    ref = store->PageOut(store->Add(image));
    store->WriteOut();
  }
  pool.Stop();
  pages->Close();
}

TEST(APageThatTheDiskRefusesOrHasChangedIsNeverGivenOut) {
  enum { kRefused, kChanged, kCut };
  for (const int how : {kRefused, kChanged, kCut}) {
    for (const bool in_log : {false, true}) {
      const TestPageFile pages(0);
      const TestNode node(pages);
      auto holder = node.Connect();
      CHECK(Exec(*holder, "CREATE TABLE t(n, b)").empty());
      node.Commit();
      if (in_log) CHECK(Exec(*holder, "BEGIN").empty() && Query(*holder, "SELECT count(*) FROM t") == "0\n");
      Insert(node, *node.Connect(), 100);
      CHECK(node->Checkpoint() == !in_log);
      const off_t middle = 50 * wal::kPageBytes + 1000;
      if (how == kRefused) pages.Replace("/dev/null", O_WRONLY);
      if (how == kChanged) CHECK(pwrite(pages.descriptor(), "turned", 6, middle) == 6);
      if (how == kCut) CHECK(ftruncate(pages.descriptor(), middle) == 0);
      CheckUnreadable(node);
      CHECK(pages->failure().starts_with(how == kRefused ? "cannot read a page" : "a page is not what was written"));
    }
  }
}

// With the schema SQLite reads its statistics. The failure of that read rolls the transaction back.
TEST(AReadOfStatisticsThatFailsIsNotOverlooked) {
  const TestPageFile pages(0);
  const TestNode node(pages);
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a UNIQUE); INSERT INTO t VALUES(1); ANALYZE").empty());
  node.Commit();
  CHECK(node->Checkpoint());
  pages.Replace("/dev/null", O_WRONLY);
  for (const char* sql : {"ALTER TABLE t ADD COLUMN b", "BEGIN; ALTER TABLE t RENAME TO u; CREATE TABLE v(a)"}) {
    CHECK(Exec(*connection, sql) == "disk I/O error" && connection->error().code == SQLITE_IOERR_READ);
    CHECK(node->speculative() == 0 && !connection->in_transaction());
  }
  engine::Error error;
  CHECK(engine::Connection::Open(node.vfs(), node.slot(), 1000, &error) == nullptr && error.code == SQLITE_IOERR_READ);
}

// SQLite reads also while it rolls back, and while it commits.
TEST(WheneverAReadFailsWhatIsCommittedIsWhole) {
  const char* const statements[] = {
      "BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT s", "ROLLBACK TO s", "UPDATE t SET n = n + 1", "VACUUM",
      "INSERT INTO t SELECT n, randomblob(3500) FROM t LIMIT 9", "DELETE FROM t WHERE rowid IN (SELECT rowid FROM t LIMIT 5 OFFSET 30)",
  };
  int refused = 0, committed = 0;
  for (uint64_t seed = 1; seed <= 30; seed++) {
    TestRandom random(seed);
    const TestPageFile pages(0);
    const TestNode leader(pages), follower;
    auto connection = leader.Connect();
    const auto replicate = [&] {
      for (std::string command = leader.Take(); !command.empty(); command = leader.Take(), committed++) {
        follower.Apply(command);
        CHECK(leader->Publish());
      }
    };
    CHECK(Exec(*connection, "PRAGMA cache_size = 10; PRAGMA auto_vacuum = 1; CREATE TABLE t(n, b); CREATE INDEX i ON t(n); VACUUM;"
                            "WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r LIMIT 40) "
                            "INSERT INTO t SELECT 1, randomblob(3500) FROM r").empty());
    replicate();
    CHECK(leader->Checkpoint());
    for (int step = 0; step < 30; step++) {
      if (random.Below(3) == 0) pages.Replace("/dev/null", O_WRONLY);
      const bool is_refused = Exec(*connection, statements[random.Below(std::size(statements))]) == "disk I/O error";
      CHECK(!is_refused || leader->speculative() == 0);
      refused += is_refused;
      pages.Mend();
      replicate();
    }
    CHECK(leader.Image() == follower.Image());
    CHECK(Query(*follower.Connect(), "PRAGMA integrity_check") == "ok\n");
    CHECK(Query(*follower.Connect(), "SELECT count(DISTINCT n) FROM t") == "1\n");
  }
  CHECK(refused > 30 && committed > 200);
}

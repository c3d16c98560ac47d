// Tests of the checksum of a database: that it follows every change, and what is refused by it.
#include <cstring>
#include <string>
#include <vector>

#include "checksum.h"
#include "test_vfs_support.h"

namespace {

std::optional<uint64_t> ChecksumOf(const std::string& image) {
  vfs::Checksum checksum;
  checksum.Append(reinterpret_cast<const uint8_t*>(image.data()), image.size());
  return checksum.value();
}

const char* ProblemOf(const TestNode& node, const std::string& command) {
  return node->Apply(reinterpret_cast<const uint8_t*>(command.data()), command.size());
}

// As C dqlite would have written it.
std::string WithTransactionId(std::string command, uint64_t id) {
  std::memcpy(command.data() + 16, &id, 8);
  return command;
}

void RestoreInto(const TestNode& node, const std::string& content) {
  vfs::Restore restore("test.db", content.size(), vfs::Options{});
  for (size_t at = 0; at < content.size(); at += 16)
    CHECK(restore.Write(reinterpret_cast<const uint8_t*>(content.data()) + at, 16) == nullptr);
  const char* error = nullptr;
  node.slot()->database = restore.Finish(&error);
  CHECK(error == nullptr);
}

}  // namespace

// Taken alone and together, on a worker, published, dropped; with databases that grow, shrink and are deleted.
TEST_ON_BOTH_STORES(TheChecksumIsThatOfThePagesWhateverHasLedToThem) {
  int dropped = 0, encoded = 0;
  for (uint64_t seed = 1; seed <= 10; seed++) {
    TestNode leader, follower;
    auto connection = leader.Connect();
    TestRandom random(seed);
    std::vector<std::pair<std::string, size_t>> taken;  // and its transactions
    for (int step = 0; step < 40; step++) {
      const std::string texts[] = {
          "INSERT INTO t " + Big(1 + static_cast<int>(random.Below(60))), "UPDATE t SET s = s || 'x' WHERE i % 7 = 0",
          "DELETE FROM t WHERE i > 5", "VACUUM", "BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT"};
      CHECK(Exec(*connection, "CREATE TABLE IF NOT EXISTS t(i, s)").empty());
      const uint32_t which = random.Below(step % 10 == 9 ? 5 : 4);
      // What makes the database smaller shares no command.
      while (which >= 3 && leader->AnnounceCaptured() != 0) taken.emplace_back(leader.Take(), 1);
      CHECK(Exec(*connection, texts[which]).empty());
      if (which < 3 && random.Below(2) == 0) CHECK(Exec(*connection, texts[0]).empty());
      leader->EncodeCaptured(random.Below(2) == 0 ? 0 : SIZE_MAX);
      if (const vfs::Encoded ahead = leader->TakeEncoded(); ahead.bytes != nullptr) {
        taken.emplace_back(std::string(reinterpret_cast<const char*>(ahead.bytes.get()), ahead.size), 1);
        encoded++;
      }
      size_t count = 0;
      while (leader->AnnounceCaptured() != 0) count++;
      if (count > 0) taken.emplace_back(leader.Take(count), count);
      for (; !taken.empty() && random.Below(2) == 0; taken.erase(taken.begin())) {
        follower.Apply(taken[0].first);
        CHECK(leader->Publish(taken[0].second));
      }
      if (which == 4 || random.Below(6) == 0) {
        connection.reset();
        dropped += static_cast<int>(taken.size());
        taken.clear();
        CHECK(leader->DropSpeculative());
        if (random.Below(2) == 0) std::swap(leader, follower);
        connection = leader.Connect();
      }
      follower->CheckpointPart(random.Below(40));
      CHECK(leader->checksum() == ChecksumOf(leader.Image()));
      CHECK(leader->checksum() == follower->checksum());
    }
  }
  CHECK(dropped > 20 && encoded > 20);
}

TEST(ACommandThatWasWrittenOnOtherPagesIsRefusedAndChangesNothing) {
  TestNode leader, follower, empty;
  auto connection = leader.Connect();
  CHECK(Exec(*connection, "CREATE TABLE a(v); CREATE TABLE b(v)").empty());
  const std::string first = leader.Take();
  follower.Apply(first);
  CHECK(leader->Publish());
  Replicate(leader, follower);
  CHECK(Exec(*follower.Connect(), "INSERT INTO a VALUES('only here')").empty());
  follower.Commit();
  const std::string before = follower.Image();
  // It has none of the pages that differ.
  CHECK(Exec(*connection, "INSERT INTO b VALUES(1)").empty());
  const std::string command = leader.Take();
  CHECK(ProblemOf(follower, command) == vfs::Database::kDiverged);
  CHECK(ProblemOf(follower, first) == vfs::Database::kDiverged);
  CHECK(ProblemOf(empty, command) == vfs::Database::kDiverged);
  uint32_t next = 0;
  CHECK(follower->ApplyPart(reinterpret_cast<const uint8_t*>(command.data()), command.size(), 0, 1, &next) ==
        vfs::Database::kDiverged);
  CHECK(follower.Image() == before);

  // Without a stamp there is nothing to compare, and the checksum goes on.
  for (const uint64_t id : {0ull, 123456ull}) follower.Apply(WithTransactionId(command, id));
  CHECK(follower->checksum() == ChecksumOf(follower.Image()) && follower.Image() != before);
}

TEST(PagesThatChangePlacesChangeTheChecksum) {
  const std::string a(4096, 'a'), b(4096, 'b'), zeros(4096, '\0');
  CHECK(ChecksumOf(a + a + b) != ChecksumOf(a + b + a));
  CHECK(ChecksumOf(a + b + b) != ChecksumOf(a + a + a));
  CHECK(ChecksumOf(a + b) != ChecksumOf(a + b + zeros));
  CHECK(ChecksumOf(a) == 0u);
  CHECK(ChecksumOf(std::string(a).replace(20, 1, "b") + b) != ChecksumOf(a + b));
}

TEST(ADatabaseGrowsBeyondThePageThatSqliteNeverWrites) {
  constexpr uint32_t kLockBytePage = 262145;
  vfs::Checksum::Change change{kLockBytePage - 1, {}};
  for (uint32_t number = 1; number < kLockBytePage; number++) change.pages.push_back({number, 1});
  vfs::Checksum checksum;
  checksum.Apply(change);
  const std::optional<uint64_t> before = checksum.value();
  vfs::Checksum read = checksum;
  const std::vector<uint8_t> pages(2 * 4096, 7);
  read.Append(pages.data(), pages.size());

  change = {kLockBytePage + 1, {}};
  change.Add(kLockBytePage + 1, pages.data());
  vfs::Checksum::Change undo;
  checksum.Apply(change, &undo);
  CHECK(checksum.value() && checksum.value() != before && checksum.value() == read.value());
  checksum.Apply(undo);
  CHECK(checksum.value() == before);
}

// As behind a leader of C 1.11 that has kept the pages of a deleted database.
TEST(ADatabaseWithPagesThatNobodyHasWrittenHasNoChecksum) {
  for (const uint32_t size : {3u, 0x7fffffffu}) {
    TestNode leader, follower;
    auto connection = leader.Connect();
    CHECK(Exec(*connection, "CREATE TABLE t(a); INSERT INTO t VALUES(1)").empty());
    std::string command = leader.Take();
    wal::PutBigEndian32(reinterpret_cast<uint8_t*>(command.data()) + command.find("SQLite format 3") + 28, size);
    follower.Apply(command);
    follower.Apply(leader.Take());
    CHECK(!follower->checksum());
    if (size > 3) continue;
    CHECK(Exec(*follower.Connect(), "INSERT INTO t VALUES(2)").empty());
    const std::string own = follower.Take();
    CHECK(own == WithTransactionId(own, 0));
  }
}

TEST(ARestoredDatabaseHasTheChecksumThatItHadAndNoPagesBehindItsEnd) {
  TestNode node, restored;
  CHECK(Exec(*node.Connect(), "CREATE TABLE t AS " + Big(50)).empty());
  node.Commit();
  for (const size_t extra : {0, 5 * 4096}) {
    RestoreInto(restored, node.Image() + std::string(extra, 'x'));
    CHECK(restored->checksum() > 0u && restored->checksum() == node->checksum());
    CHECK(Exec(*restored.Connect(), "INSERT INTO t VALUES(0, zeroblob(5000)); INSERT INTO t VALUES(1, 2)").empty());
    Replicate(restored, node);
    CHECK(restored.Image() == node.Image());
    CHECK(restored->Checkpoint() && restored->LivePages() == restored->pages());
  }
  // A size that SQLite would not believe either.
  for (const uint32_t size : {0u, 2u}) {
    std::string content = node.Image();
    wal::PutBigEndian32(reinterpret_cast<uint8_t*>(content.data()) + 28, size);
    content[92] = static_cast<char>(content[92] ^ size);
    RestoreInto(restored, content);
    CHECK(!restored->checksum() && restored->pages() == node->pages());
  }
}

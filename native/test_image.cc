// Tests of images: read while the database goes on, and restored in pieces.
#include <algorithm>
#include <memory>
#include <string>
#include <vector>

#include "test_vfs_support.h"

// Open images at any moment, and the log moved, begun again and written under them.
TEST_ON_BOTH_STORES(ImagesKeepWhatTheySawWhateverHappensToTheLog) {
  struct Open {
    std::unique_ptr<vfs::Image> image;
    std::string expected, content;
  };
  int images = 0, begun_again = 0;
  for (uint64_t seed = 1; seed <= 20; seed++) {
    TestNode node;
    auto connection = node.Connect();
    TestRandom random(seed);
    std::vector<Open> open;
    CHECK(Exec(*connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t SELECT * FROM (" + Big(200) + ")").empty());
    CHECK(node->Publish(2));
    for (int step = 0; step < 300; step++) {
      switch (random.Below(7)) {
        case 0:
          if (open.size() >= 4) break;
          open.push_back({std::make_unique<vfs::Image>(node.slot()->database), node.Image(), ""});
          images++;
          break;
        case 1:
        case 2:
          if (open.empty()) break;
          {
            const size_t which = random.Below(static_cast<uint32_t>(open.size()));
            Open& one = open[which];
            std::string piece(1 + random.Below(40000), '\0');
            const size_t bytes = one.image->Read(reinterpret_cast<uint8_t*>(piece.data()), piece.size());
            one.content.append(piece, 0, bytes);
            CHECK(one.content == one.expected.substr(0, one.content.size()));
            // Read to its end, or given up half-way.
            if (bytes == piece.size() && random.Below(20) != 0) break;
            if (bytes < piece.size()) CHECK(one.content == one.expected);
            open.erase(open.begin() + static_cast<ptrdiff_t>(which));
          }
          break;
        case 3: {
          const uint32_t before = node->frames();
          node->CheckpointPart(1 + random.Below(random.Below(2) == 0 ? 20 : 2000));
          if (before > 0 && node->frames() == 0) begun_again++;
          break;
        }
        case 4:
          if (random.Below(10) == 0) {
            CHECK(Exec(*connection, random.Below(2) == 0 ? "DELETE FROM t WHERE id > 100" : "VACUUM").empty());
          } else {
            CHECK(Exec(*connection, "INSERT INTO t SELECT i + " + std::to_string(1000 * (step + 1)) + ", s FROM (" + Big(20) + ")").empty());
          }
          break;
        default:
          CHECK(Exec(*connection, "UPDATE t SET v = 'v' || " + std::to_string(step) + " || hex(zeroblob(300)) WHERE id % 37 = " +
                                      std::to_string(random.Below(37))).empty());
      }
      if (node->speculative() > 0 && random.Below(5) > 0) CHECK(node->Publish(node->speculative()));
    }
    open.clear();
    if (node->speculative() > 0) CHECK(node->Publish(node->speculative()));
    CHECK(node->Checkpoint());
    // Nothing is left of what the images kept.
    CHECK(node->LivePages() == node->pages());
    CheckImage(node.Image());
  }
  CHECK(images > 100 && begun_again > 20);
}

TEST_ON_BOTH_STORES(WhatAClosedImageHasKeptIsGivenUpInPartsAndStaysForAnother) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t AS SELECT randomblob(3000) AS v FROM (" + Big(100) + ")").empty());
  CHECK(node->Publish() && node->Checkpoint());
  const std::string expected = node.Image();
  vfs::Image given_up(node.slot()->database), other(node.slot()->database);
  CHECK(Exec(*connection, "UPDATE t SET v = randomblob(3000)").empty());
  CHECK(node->Publish() && node->Checkpoint());
  const size_t kept = node->LivePages() - node->pages();
  CHECK(kept > 90);
  given_up.Close();
  CHECK(node->FreeUnused(10) == kept - 10);
  std::string content(expected.size(), '\0');
  CHECK(other.Read(reinterpret_cast<uint8_t*>(content.data()), content.size()) == content.size());
  CHECK(content == expected);
  CHECK(node->LivePages() == node->pages() + kept - 10);
  CHECK(node->FreeUnused(SIZE_MAX) == 0 && node->LivePages() == node->pages());
}

TEST_ON_BOTH_STORES(TheLogOfADatabaseThatHasShrunkBeginsAgainBesideAnImage) {
  TestNode node;
  auto connection = node.Connect();
  const auto write = [&](const std::string& sql) {
    CHECK(Exec(*connection, sql).empty());
    CHECK(node->Publish(node->speculative()) && node->Checkpoint());
  };
  write("CREATE TABLE t AS SELECT randomblob(3000) AS v FROM (" + Big(100) + ")");
  const std::string expected = node.Image();
  vfs::Image image(node.slot()->database);
  std::string content(expected.size(), '\0');
  const size_t begun = image.Read(reinterpret_cast<uint8_t*>(content.data()), 50 * 4096 + 7);
  write("DELETE FROM t WHERE rowid > 10; VACUUM");
  CHECK(node->frames() == 0 && node->LivePages() == node->pages() + expected.size() / 4096 - 50);
  write("INSERT INTO t SELECT randomblob(3000) FROM (" + Big(70) + ")");
  image.Read(reinterpret_cast<uint8_t*>(content.data()) + begun, content.size() - begun);
  CHECK(content == expected);
  CHECK(node->LivePages() == node->pages());
}

TEST(AnImageIsPinnedAndRestoresInAnyChunks) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t SELECT * FROM (" + Big(500) + ")").empty());
  node->Publish();
  node->Publish();
  CHECK(node->Checkpoint());
  CHECK(Exec(*connection, "UPDATE t SET v = 'new' WHERE id < 50").empty());
  node->Publish();
  const std::string expected = node.Image();
  vfs::Image image(node.slot()->database);
  CHECK(Exec(*connection, "DELETE FROM t").empty());
  node->Publish();
  CHECK(Exec(*connection, "INSERT INTO t VALUES(1, 'speculative')").empty());
  std::string content;
  TestRandom random(2);
  for (;;) {
    std::string piece(1 + random.Below(9000), '\0');
    const size_t bytes = image.Read(reinterpret_cast<uint8_t*>(piece.data()), piece.size());
    content.append(piece, 0, bytes);
    if (bytes < piece.size()) break;
  }
  image.Close();
  CHECK(content == expected);
  CheckImage(content);

  TestNode target;
  for (const uint32_t chunk_max : {1u, 5000u, 100000u}) {
    vfs::Restore restore("test.db", content.size(), vfs::Options{});
    for (size_t at = 0; at < content.size();) {
      const size_t bytes = std::min<size_t>(content.size() - at, chunk_max == 1 ? 7 : 1 + random.Below(chunk_max));
      CHECK(restore.Write(reinterpret_cast<const uint8_t*>(content.data()) + at, bytes) == nullptr);
      at += bytes;
    }
    const char* error = nullptr;
    target.slot()->database = restore.Finish(&error);
    CHECK(error == nullptr);
    CHECK(target.Image() == content);
    auto reader = target.Connect();
    CHECK(Query(*reader, "SELECT count(*), sum(v = 'new') FROM t") == "500|49\n");
    CHECK(Exec(*reader, "DELETE FROM t WHERE id = 1").empty());
    CHECK(target->Publish());
    CHECK(Query(*reader, "PRAGMA integrity_check") == "ok\n");
  }
  for (const size_t bytes : {static_cast<size_t>(0), static_cast<size_t>(100), content.size() - 4096}) {
    vfs::Restore restore("test.db", bytes, vfs::Options{});
    CHECK(restore.Write(reinterpret_cast<const uint8_t*>(content.data()), std::min<size_t>(bytes, 8192)) == nullptr);
    const char* error = nullptr;
    CHECK(restore.Finish(&error) == nullptr && error != nullptr);
  }
  vfs::Restore longer("test.db", content.size(), vfs::Options{});
  CHECK(longer.Write(reinterpret_cast<const uint8_t*>(content.data()), content.size()) == nullptr);
  CHECK(longer.Write(reinterpret_cast<const uint8_t*>("x"), 1) != nullptr);
  const char* refusal = nullptr;
  CHECK(longer.Finish(&refusal) == nullptr && refusal != nullptr);
  vfs::Restore garbage("test.db", 4096, vfs::Options{});
  CHECK(garbage.Write(reinterpret_cast<const uint8_t*>(content.data()) + 4096, 4096) == nullptr);
  const char* error = nullptr;
  CHECK(garbage.Finish(&error) == nullptr && error != nullptr);
}

TEST(AnImageCanBeRestoredWhateverAnEntryHasPutIntoItsHeader) {
  TestNode leader, follower;
  CHECK(Exec(*leader.Connect(), "CREATE TABLE t(a)").empty());
  std::string command = leader.Take();
  CHECK(leader->Publish());
  command.replace(command.find("SQLite format 3"), 20, 20, '\1');
  follower.Apply(command);
  CHECK(follower.Image() == leader.Image());
}

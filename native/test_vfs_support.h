// Helpers of the tests of the VFS and of the fuzzer: plain SQLite to compare with, a follower, rows that fill pages.
#pragma once

#include <cstring>
#include <string>

#include "test_support.h"

// The same SQLite without our VFS: what that must be like.
class PlainConnection {
 public:
  explicit PlainConnection(const char* path) {
    CHECK(sqlite3_open(path, &db_) == SQLITE_OK);
    sqlite3_extended_result_codes(db_, 1);
  }
  ~PlainConnection() { sqlite3_close(db_); }
  PlainConnection(const PlainConnection&) = delete;
  PlainConnection& operator=(const PlainConnection&) = delete;

  sqlite3* db() const { return db_; }
  bool in_transaction() const { return !sqlite3_get_autocommit(db_); }

  std::string Exec(const std::string& sql) {
    char* message = nullptr;
    const int rc = sqlite3_exec(db_, sql.c_str(), nullptr, nullptr, &message);
    const std::string text = message == nullptr ? "" : message;
    sqlite3_free(message);
    return rc == SQLITE_OK ? "" : text;
  }

  std::string Query(const std::string& sql) {
    std::string text;
    auto add = [](void* out, int count, char** values, char**) {
      std::string& text = *static_cast<std::string*>(out);
      for (int i = 0; i < count; i++) text += std::string(i > 0 ? "|" : "") + (values[i] == nullptr ? "NULL" : values[i]);
      text += '\n';
      return 0;
    };
    if (sqlite3_exec(db_, sql.c_str(), add, &text, nullptr) != SQLITE_OK) return std::string("error: ") + sqlite3_errmsg(db_);
    return text;
  }

 private:
  sqlite3* db_ = nullptr;
};

// Opens an image with stock SQLite: content and integrity of what would be sent.
inline void CheckImage(const std::string& image) {
  sqlite3* db = nullptr;
  CHECK(sqlite3_open(":memory:", &db) == SQLITE_OK);
  uint8_t* copy = static_cast<uint8_t*>(sqlite3_malloc64(image.size()));
  std::memcpy(copy, image.data(), image.size());
  copy[18] = copy[19] = 1;  // deserialized databases cannot be in WAL mode
  CHECK(sqlite3_deserialize(db, "main", copy, static_cast<sqlite3_int64>(image.size()),
                            static_cast<sqlite3_int64>(image.size()), SQLITE_DESERIALIZE_FREEONCLOSE) == SQLITE_OK);
  std::string answer;
  auto add = [](void* out, int, char** values, char**) {
    *static_cast<std::string*>(out) += values[0];
    return 0;
  };
  CHECK(sqlite3_exec(db, "PRAGMA integrity_check", add, &answer, nullptr) == SQLITE_OK);
  CHECK(answer == "ok");
  sqlite3_close(db);
}

// Everything captured on the leader goes to the follower and is published.
inline void Replicate(const TestNode& leader, const TestNode& follower) {
  for (std::string command = leader.Take(); !command.empty(); command = leader.Take()) {
    follower.Apply(command);
    CHECK(leader->Publish());
  }
}

inline std::string Big(int rows, int from = 0) {
  return "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT " + std::to_string(rows) + ") SELECT i + " +
         std::to_string(from) + " AS i, hex(zeroblob(400)) || i AS s FROM n";
}

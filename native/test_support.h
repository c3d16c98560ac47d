// Helpers of the native tests: a node's databases without Node, SQL as text, captured commands as strings.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "connection.h"
#include "native_test.h"
#include "image.h"
#include "page_file.h"
#include "sqlite_vfs.h"

// A page file in the temporary directory, and its disk.
class TestPageFile {
 public:
  explicit TestPageFile(uint64_t memory_pages_max, vfs::PageFile::Writer writer = nullptr);
  ~TestPageFile();
  TestPageFile(const TestPageFile&) = delete;
  TestPageFile& operator=(const TestPageFile&) = delete;

  // What is done to the file meets this one instead, opened so; until Mend.
  void Replace(const char* path, int flags) const;
  void Mend() const;
  int descriptor() const { return real_; }
  uint64_t UsedBytes() const;
  uint64_t Length() const;
  vfs::PageFile* operator->() const { return file.get(); }

  std::shared_ptr<vfs::PageFile> file;

 private:
  int given_, real_;
};

// While it is set, each TestNode has a page file, and so few pages in memory.
inline std::optional<uint64_t> test_memory_pages_max;

// A test that runs twice: as it is, and with most pages on disk.
#define TEST_ON_BOTH_STORES(name) \
  static void Both##name();       \
  TEST(name) { Both##name(); }    \
  TEST(name##OnDisk) {            \
    test_memory_pages_max = 8;    \
    Both##name();                 \
    test_memory_pages_max = {};   \
  }                               \
  static void Both##name()

// One engine with one database.
class TestNode {
 public:
  explicit TestNode(uint64_t command_bytes_max = 256u << 20, int budget_ms = 100000) : budget_ms_(budget_ms) {
    vfs::Options options;
    options.command_bytes_max = command_bytes_max;
    if (test_memory_pages_max) options.page_file = TestPageFile(*test_memory_pages_max).file;
    Open(options);
  }
  explicit TestNode(const TestPageFile& pages) : budget_ms_(100000) {
    vfs::Options options;
    options.page_file = pages.file;
    Open(options);
  }

  std::shared_ptr<engine::Connection> Connect(const engine::Install& install = {}) const {
    engine::Error error;
    auto connection = engine::Connection::Open(vfs_, slot_, budget_ms_, &error, install);
    CHECK(connection != nullptr);
    return connection;
  }

  vfs::Database* operator->() const { return slot_->database.get(); }
  vfs::Database& database() const { return *slot_->database; }
  const std::shared_ptr<vfs::Slot>& slot() const { return slot_; }
  const std::shared_ptr<vfs::Vfs>& vfs() const { return vfs_; }

  // The command of the next `count` captured transactions; empty: there are not so many.
  std::string Take(size_t count = 1) const {
    std::string command(slot_->database->CapturedBytes(count), '\0');
    if (!command.empty()) slot_->database->TakeCaptured(reinterpret_cast<uint8_t*>(command.data()), count);
    return command;
  }

  // All that is captured is committed.
  void Commit() const {
    while (slot_->database->speculative() > 0) {
      Take();
      slot_->database->Publish();
    }
  }

  void Apply(const std::string& command) const {
    const char* problem = slot_->database->Apply(reinterpret_cast<const uint8_t*>(command.data()), command.size());
    if (problem != nullptr) std::fprintf(stderr, "a follower refuses a command: %s\n", problem);
    CHECK(problem == nullptr);
  }

  std::string Image() const {
    vfs::Image image(slot_->database);
    std::string bytes(image.bytes(), '\0');
    CHECK(image.Read(reinterpret_cast<uint8_t*>(bytes.data()), bytes.size()) == bytes.size());
    return bytes;
  }

 private:
  void Open(const vfs::Options& options) {
    vfs_ = std::make_shared<vfs::Vfs>(options);
    slot_ = vfs_->Open("test.db");
  }

  int budget_ms_;
  std::shared_ptr<vfs::Vfs> vfs_;
  std::shared_ptr<vfs::Slot> slot_;
};

inline std::unique_ptr<engine::Statement> Prepare(engine::Connection& connection, const std::string& sql) {
  size_t tail = 0;
  return connection.Prepare(sql.data(), sql.size(), true, &tail);
}

// `moves`: what the loop gives up begins anew, as on a worker.
inline engine::Outcome Execute(engine::Statement& statement, bool moves) {
  const engine::Outcome outcome = statement.Execute();
  if (outcome != engine::Outcome::kOverBudget || !moves) return outcome;
  if (!statement.Begin(engine::Use::kExecute, true)) return engine::Outcome::kError;
  return statement.Finish(statement.End(statement.Run(true, 0)));
}

// EXEC of every statement of the text; "" or the error's text. "row": it yielded one.
inline std::string Exec(engine::Connection& connection, const std::string& sql, bool moves = false) {
  size_t offset = 0;
  while (offset < sql.size()) {
    size_t tail = 0;
    auto statement = connection.Prepare(sql.data() + offset, sql.size() - offset, true, &tail);
    if (statement == nullptr) return connection.error().message;
    offset += tail;
    switch (Execute(*statement, moves)) {
      case engine::Outcome::kDone:
        break;
      case engine::Outcome::kRow:
        return "row";
      case engine::Outcome::kOverBudget:
        return "over budget";
      default:
        return connection.error().message;
    }
  }
  return "";
}
inline std::string ExecAnywhere(engine::Connection& connection, const std::string& sql) { return Exec(connection, sql, true); }

// Appends the values of a finished ROWS message that holds integers, texts and NULLs, as "1|a|NULL\n".
void FormatRows(const tuple::Buffer& message, std::string* out);

// QUERY: all rows, formatted, or "error: " and the text.
std::string Query(engine::Connection& connection, const std::string& sql);

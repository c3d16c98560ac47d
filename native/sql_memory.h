// What SQL takes of memory, stack and temporary files, and when it gets no more. Knows SQLite's allocator and its files of the
// system; does not know statements or errors.
//
// One SQLite serves all nodes of a process, so its own limits would let a client of one take the memory of all. Here each
// block knows the connection for which it was taken, and that knows its engine's Limit.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <thread>

#include "sqlite3.h"

namespace sql_memory {

// So much a connection may always have, and it counts towards no limit: its cache of pages, a schema, a few statements.
inline constexpr int64_t kOwnBytes = 1 << 20;
// A call that has taken more memory, or a longer file, is refused at seven eighths of a limit. The rest is for the others.
inline constexpr int64_t kSmallBytes = 8 << 20;
// One that is owed its memory, as a COMMIT is, only at so many times a limit, which is more than the others can keep. Even that may
// run any SQL: an index of words writes to its tables then, and those may have triggers.
inline constexpr int64_t kOwedBytesPerByte = 2;
// Temporary files may be so many times as large as the limit of memory: a sort writes all its rows, up to twice.
inline constexpr int64_t kFileBytesPerByte = 8;
// Each counts as at least so long, which bounds their descriptors. With less SQLite makes none, unless it is told to.
inline constexpr int64_t kFileBytesMin = 2 << 20;
// A call that has gone deeper gets no memory there. SQLite follows a chain of views, CTEs or generated columns by recursion,
// however long, and copies each link. Later passes over the copy take up to four times as much; a Worker of Node has 4 MiB.
inline constexpr uintptr_t kStackBytesMax = 768 << 10;

// Of all connections of an engine together. Any thread.
struct Limit {
  explicit Limit(int64_t bytes_max) : bytes_max(bytes_max) {}
  const int64_t bytes_max;
  std::atomic<int64_t> bytes{0}, file_bytes{0};
};

// What one connection has. It stays until its last block is freed, on whichever thread: rows are given away.
struct Account;
struct CloseAccount {
  void operator()(Account* account) const;
};
using OpenAccount = std::unique_ptr<Account, CloseAccount>;
OpenAccount NewAccount(std::shared_ptr<Limit> limit);

enum class Refusal { kNone, kMemory, kFiles, kStack };

// One call of SQLite: while it lives, what this thread takes is the account's. Outside of any nothing is counted.
class Charge {
 public:
  explicit Charge(const OpenAccount& account, bool is_owed = false);
  ~Charge();
  Charge(const Charge&) = delete;
  Charge& operator=(const Charge&) = delete;

  // SQLite does without some of what it is refused: then its call succeeds.
  Refusal refusal() const { return refusal_; }
  // The system had none for a temporary file.
  bool lacked_room() const { return lacked_room_; }

  // To compile, `db` gets so many bytes from now on, whatever it gives back. A short text can take seconds, in which SQLite copies
  // views and CTEs and asks no progress handler. That is no Refusal: the call is made again without this.
  void LimitCompiling(sqlite3* db, int64_t bytes) {
    compiler_ = db;
    compiling_bytes_left_ = bytes;
  }
  bool has_stopped_compiling() const { return compiling_bytes_left_ < 0; }

 private:
  friend struct Books;
  Account* const account_;
  const bool is_owed_;
  const int64_t bytes_before_;
  Charge* const outer_;
  const std::thread::id thread_ = std::this_thread::get_id();
  const uintptr_t stack_end_;  // on that thread
  Refusal refusal_ = Refusal::kNone;
  bool lacked_room_ = false;
  sqlite3* compiler_ = nullptr;
  int64_t compiling_bytes_left_ = 0;
};

// For a thread that does a part of another's call, which waits meanwhile. nullptr: none.
Charge* CurrentCharge();
Charge* ExchangeCharge(Charge* charge);

// As realloc and free. SQLite's allocator is made of them from the start of the program.
void* Reallocate(void* block, size_t bytes);
void Free(void* block);
// From now on it counts for nobody.
void Disown(void* block);

// For xOpen: a file without a name, of the VFS `host`, whose length counts; beyond the limit writing fails.
int TemporaryFileBytes(const sqlite3_vfs* host);  // szOsFile
int OpenTemporaryFile(sqlite3_vfs* host, Limit* limit, sqlite3_file* file, int flags, int* out_flags);
// Counts now what the open transaction has added to temporary tables and only its COMMIT may write. False: refused.
bool ClaimTemporaryFiles(sqlite3* db);

// The last close of a file frees its blocks, three megabytes in a millisecond. While this lives, large temporary files that its thread
// closes stay open here.
class ClosedFiles {
 public:
  ClosedFiles();
  ~ClosedFiles();
  ClosedFiles(const ClosedFiles&) = delete;
  ClosedFiles& operator=(const ClosedFiles&) = delete;

  void Keep(int descriptor);  // a copy of it, if one can be had
  // They are closed with the last owner of this, on any thread. Null: there are none.
  std::shared_ptr<void> Take() { return std::move(descriptors_); }

 private:
  struct Descriptors;
  std::shared_ptr<Descriptors> descriptors_;
  ClosedFiles* const outer_;
};

}  // namespace sql_memory

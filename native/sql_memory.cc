// See sql_memory.h.
#include "sql_memory.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cassert>
#include <cerrno>
#include <cstdlib>
#include <new>
#include <utility>
#include <vector>

#include "sqlite/additions.h"

namespace sql_memory {

struct Account {
  const std::shared_ptr<Limit> limit;
  std::atomic<int64_t> bytes{1};  // one of them until it is closed: who takes the last away deletes it
};

namespace {

constexpr auto kRelaxed = std::memory_order_relaxed;

thread_local Charge* current = nullptr;
thread_local ClosedFiles* closed_files = nullptr;

// Before each block.
struct Header {
  Account* account;  // nullptr: not counted
  int64_t bytes;     // with the header
};

Header* HeaderOf(void* block) { return static_cast<Header*>(block) - 1; }

// Stacks grow downwards. Not the address of a variable, which ASan may keep elsewhere.
uintptr_t StackPosition() { return reinterpret_cast<uintptr_t>(__builtin_frame_address(0)); }

int64_t BeyondOwn(int64_t bytes) { return std::max<int64_t>(bytes - kOwnBytes, 0); }

void GiveBack(Account* account, int64_t bytes) {
  Limit* const limit = account->limit.get();
  int64_t before = account->bytes.load(kRelaxed);
  // The limit first: once our bytes have left the account another thread may delete it, and the limit with it.
  for (int64_t counted = 0;;) {
    const int64_t due = BeyondOwn(before) - BeyondOwn(before - bytes);
    if (due != counted) limit->bytes.fetch_sub(due - std::exchange(counted, due), kRelaxed);
    if (account->bytes.compare_exchange_weak(before, before - bytes)) break;
  }
  if (before == bytes) delete account;
}

}  // namespace

// What needs the inside of the thread's Charge.
struct Books {
  static Account* account() { return current == nullptr ? nullptr : current->account_; }

  // `total`: with what is asked for, which makes `own` of it the asker's.
  static bool Refuses(Refusal what, int64_t total, int64_t most, int64_t own) {
    if (current == nullptr) return false;
    const int64_t allowed = current->is_owed_ ? most * kOwedBytesPerByte : own > kSmallBytes ? most - most / 8 : most;
    if (total <= allowed) return false;
    current->refusal_ = what;
    return true;
  }

  static bool IsTooDeep() {
    if (current == nullptr || StackPosition() >= current->stack_end_ || current->thread_ != std::this_thread::get_id()) return false;
    current->refusal_ = Refusal::kStack;
    return true;
  }

  static bool StopsCompiling(int64_t bytes) {
    if (current == nullptr || current->compiler_ == nullptr || dqlite_is_compiling(current->compiler_) == 0) return false;
    current->compiling_bytes_left_ -= bytes;
    return current->has_stopped_compiling();
  }

  static int Noted(int rc) {
    if (rc == SQLITE_FULL && current != nullptr) current->lacked_room_ = true;
    return rc;
  }

  static bool Take(Account* account, int64_t bytes) {
    Limit& limit = *account->limit;
    const int64_t expected = account->bytes.load(kRelaxed) + bytes;
    const int64_t counted = BeyondOwn(expected) - BeyondOwn(expected - bytes);
    // What is refused is never in the total, not for a moment: others would be refused for it.
    if (counted > 0) {
      int64_t total = limit.bytes.load(kRelaxed);
      do {
        if (current != nullptr && Refuses(Refusal::kMemory, total + counted, limit.bytes_max, expected - current->bytes_before_)) return false;
      } while (!limit.bytes.compare_exchange_weak(total, total + counted, kRelaxed));
    }
    // Another thread may have freed a block of this account meanwhile.
    const int64_t now = account->bytes.fetch_add(bytes, kRelaxed) + bytes;
    if (now != expected) limit.bytes.fetch_add(BeyondOwn(now) - BeyondOwn(now - bytes) - counted, kRelaxed);
    return true;
  }
};

OpenAccount NewAccount(std::shared_ptr<Limit> limit) { return OpenAccount(new Account{std::move(limit)}); }

void CloseAccount::operator()(Account* account) const { GiveBack(account, 1); }

Charge::Charge(const OpenAccount& account, bool is_owed)
    : account_(account.get()),
      is_owed_(is_owed),
      bytes_before_(account->bytes.load(kRelaxed)),
      outer_(std::exchange(current, this)),
      stack_end_(StackPosition() - kStackBytesMax) {}

Charge::~Charge() { current = outer_; }

Charge* CurrentCharge() { return current; }
Charge* ExchangeCharge(Charge* charge) { return std::exchange(current, charge); }

// ------------------------------------------------------------------------------------------------- memory

void* Reallocate(void* block, size_t bytes) {
  const Header old = block == nullptr ? Header{} : *HeaderOf(block);
  const Header next{old.account != nullptr ? old.account : Books::account(), static_cast<int64_t>(bytes + sizeof(Header))};
  const int64_t growth = next.account == nullptr ? 0 : next.bytes - (old.account == nullptr ? 0 : old.bytes);
  if (growth > 0 && (Books::IsTooDeep() || Books::StopsCompiling(growth) || !Books::Take(next.account, growth))) return nullptr;
  const size_t size = static_cast<size_t>(next.bytes);
  auto* const header = static_cast<Header*>(block == nullptr ? std::malloc(size) : std::realloc(HeaderOf(block), size));
  if (header == nullptr) {
    if (growth > 0) GiveBack(next.account, growth);
    return nullptr;
  }
  if (growth < 0) GiveBack(next.account, -growth);
  *header = next;
  return header + 1;
}

void Free(void* block) {
  if (block == nullptr) return;
  const Header header = *HeaderOf(block);
  std::free(HeaderOf(block));
  if (header.account != nullptr) GiveBack(header.account, header.bytes);
}

void Disown(void* block) {
  Header* const header = HeaderOf(block);
  if (header->account != nullptr) GiveBack(std::exchange(header->account, nullptr), header->bytes);
}

namespace {

// When the program is loaded, because SQLite takes another allocator only before its first use.
[[maybe_unused]] const bool is_installed = [] {
  const sqlite3_mem_methods methods = {
      [](int bytes) { return Reallocate(nullptr, static_cast<size_t>(bytes)); },
      Free,
      [](void* block, int bytes) { return Reallocate(block, static_cast<size_t>(bytes)); },
      [](void* block) { return static_cast<int>(HeaderOf(block)->bytes - static_cast<int64_t>(sizeof(Header))); },
      [](int bytes) { return (bytes + 7) & ~7; },
      [](void*) { return SQLITE_OK; },
      [](void*) {},
      nullptr,
  };
  int rc = sqlite3_config(SQLITE_CONFIG_MALLOC, &methods);
  // Or each cache begins with a block of twenty pages, which it keeps while it has any: half of what an idle connection takes.
  if (rc == SQLITE_OK) rc = sqlite3_config(SQLITE_CONFIG_PAGECACHE, nullptr, 0, 0);
  assert(rc == SQLITE_OK);
  return rc == SQLITE_OK;
}();

// ------------------------------------------------------------------------------------------------- temporary files

// Behind the host's file, whose methods are these: its own, but for those that change the length or fail misleadingly.
struct TemporaryFile {
  // After SQLITE_FULL SQLite would roll a temporary database back, and shorten it, only when that is used the next time.
  static constexpr int kRefused = SQLITE_NOMEM;
  static constexpr int64_t kLargeBytes = 4 << 20;

  sqlite3_io_methods methods;
  const sqlite3_io_methods* host;
  Limit* limit;
  int64_t bytes;  // as it is counted
  int64_t written_bytes = 0;  // so long it is for certain; `bytes` may only have been asked for

  static TemporaryFile* Of(sqlite3_file* file) {
    return reinterpret_cast<TemporaryFile*>(const_cast<sqlite3_io_methods*>(file->pMethods));
  }

  void SetLength(int64_t length) { limit->file_bytes.fetch_add(length - std::exchange(bytes, length), kRelaxed); }

  bool Reach(int64_t length) {
    if (length <= bytes) return true;
    const int64_t total = limit->file_bytes.load(kRelaxed) + length - bytes;
    if (Books::Refuses(Refusal::kFiles, total, limit->bytes_max * kFileBytesPerByte, length)) return false;
    SetLength(length);
    return true;
  }

  static int Write(sqlite3_file* file, const void* data, int count, sqlite3_int64 offset) {
    if (!Of(file)->Reach(offset + count)) return kRefused;
    const int rc = Of(file)->host->xWrite(file, data, count, offset);
    if (rc == SQLITE_OK) Of(file)->written_bytes = std::max<int64_t>(Of(file)->written_bytes, offset + count);
    return Books::Noted(rc == SQLITE_IOERR_WRITE && errno == EDQUOT ? SQLITE_FULL : rc);
  }
  // Of its code for EIO SQLite makes a malformed database, and clients a lost leadership, whose number it once was.
  static int Read(sqlite3_file* file, void* data, int count, sqlite3_int64 offset) {
    const int rc = Of(file)->host->xRead(file, data, count, offset);
    // It would take what is missing for zeros, and VACUUM would give those to every member.
    const bool is_lost = rc == SQLITE_IOERR_SHORT_READ && offset + count <= Of(file)->written_bytes;
    return is_lost || rc == SQLITE_IOERR_CORRUPTFS ? SQLITE_IOERR_READ : rc;
  }
  static int Truncate(sqlite3_file* file, sqlite3_int64 length) {
    const int rc = Of(file)->host->xTruncate(file, length);
    Of(file)->written_bytes = std::min<int64_t>(Of(file)->written_bytes, length);
    if (rc == SQLITE_OK) Of(file)->SetLength(std::max<int64_t>(length, kFileBytesMin));
    return rc;
  }
  static int Control(sqlite3_file* file, int op, void* argument) {
    if (op == dqlite_claim_control) return Of(file)->Reach(*static_cast<sqlite3_int64*>(argument)) ? SQLITE_OK : kRefused;
    // A sorter has the room taken before it writes.
    if (op == SQLITE_FCNTL_SIZE_HINT && !Of(file)->Reach(*static_cast<sqlite3_int64*>(argument))) return kRefused;
    return Of(file)->host->xFileControl(file, op, argument);
  }
  static int Close(sqlite3_file* file) {
    if (closed_files != nullptr && Of(file)->bytes > kLargeBytes) closed_files->Keep(dqlite_descriptor_of(file));
    Of(file)->SetLength(0);
    return Of(file)->host->xClose(file);
  }
};

}  // namespace

int TemporaryFileBytes(const sqlite3_vfs* host) { return host->szOsFile + static_cast<int>(sizeof(TemporaryFile)); }

int OpenTemporaryFile(sqlite3_vfs* host, Limit* limit, sqlite3_file* file, int flags, int* out_flags) {
  const int rc = host->xOpen(host, nullptr, file, flags, out_flags);
  // It is opened when it is first needed, in the middle of a change to a tree. After SQLITE_CANTOPEN SQLite would leave that half
  // done, for a COMMIT to keep; after an error of input or output it rolls the transaction back.
  if (rc != SQLITE_OK) return rc == SQLITE_NOMEM ? rc : SQLITE_IOERR_GETTEMPPATH;
  auto* const self = new (reinterpret_cast<char*>(file) + host->szOsFile) TemporaryFile{*file->pMethods, file->pMethods, limit, 0};
  self->methods.xRead = TemporaryFile::Read;
  self->methods.xWrite = TemporaryFile::Write;
  self->methods.xTruncate = TemporaryFile::Truncate;
  self->methods.xFileControl = TemporaryFile::Control;
  self->methods.xClose = TemporaryFile::Close;
  if (!self->Reach(kFileBytesMin)) {
    std::exchange(file->pMethods, nullptr)->xClose(file);
    return TemporaryFile::kRefused;
  }
  file->pMethods = &self->methods;
  return SQLITE_OK;
}

bool ClaimTemporaryFiles(sqlite3* db) { return dqlite_claim_temporary_pages(db) != 0; }

struct ClosedFiles::Descriptors {
  std::vector<int> all;
  ~Descriptors() {
    for (const int descriptor : all) close(descriptor);
  }
};

ClosedFiles::ClosedFiles() : outer_(std::exchange(closed_files, this)) {}
ClosedFiles::~ClosedFiles() { closed_files = outer_; }

void ClosedFiles::Keep(int descriptor) {
  const int copy = fcntl(descriptor, F_DUPFD_CLOEXEC, 0);
  if (copy < 0) return;  // it is closed at once
  if (descriptors_ == nullptr) descriptors_ = std::make_shared<Descriptors>();
  descriptors_->all.push_back(copy);
}

}  // namespace sql_memory

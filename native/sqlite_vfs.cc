// See sqlite_vfs.h.
#include "sqlite_vfs.h"

#include <algorithm>
#include <atomic>
#include <cassert>
#include <cstdio>
#include <new>
#include <utility>

#include "sqlite/additions.h"

namespace vfs {

using wal::kPageBytes;

struct VfsMethods {
  static Vfs* Self(sqlite3_vfs* methods) { return static_cast<Vfs*>(methods->pAppData); }
  static File* Cast(sqlite3_file* file) { return reinterpret_cast<File*>(file); }
  static Database* DatabaseOf(sqlite3_file* file) { return Cast(file)->database.get(); }

  static bool EndsWith(std::string_view name, std::string_view suffix) {
    return name.size() >= suffix.size() && name.substr(name.size() - suffix.size()) == suffix;
  }

  static int Open(sqlite3_vfs* methods, sqlite3_filename name, sqlite3_file* file, int flags, int* out_flags);

  static int Delete(sqlite3_vfs*, const char*, int) { return SQLITE_OK; }

  static int Access(sqlite3_vfs* methods, const char* path, int, int* out) {
    std::string_view name(path);
    *out = 0;
    if (EndsWith(name, "-journal")) return SQLITE_OK;
    if (EndsWith(name, "-wal")) name.remove_suffix(4);
    *out = Self(methods)->FindDatabase(name) != nullptr;
    return SQLITE_OK;
  }

  static int FullPathname(sqlite3_vfs*, const char* name, int bytes, char* out) {
    std::snprintf(out, static_cast<size_t>(bytes), "%s", name);
    return SQLITE_OK;
  }

  static void* DlOpen(sqlite3_vfs* methods, const char* path) {
    sqlite3_vfs* host = Self(methods)->unix_;
    return host->xDlOpen(host, path);
  }
  static void DlError(sqlite3_vfs* methods, int bytes, char* out) {
    sqlite3_vfs* host = Self(methods)->unix_;
    host->xDlError(host, bytes, out);
  }
  static void (*DlSym(sqlite3_vfs* methods, void* library, const char* symbol))() {
    sqlite3_vfs* host = Self(methods)->unix_;
    return host->xDlSym(host, library, symbol);
  }
  static void DlClose(sqlite3_vfs* methods, void* library) {
    sqlite3_vfs* host = Self(methods)->unix_;
    host->xDlClose(host, library);
  }
  static int Randomness(sqlite3_vfs* methods, int bytes, char* out) {
    sqlite3_vfs* host = Self(methods)->unix_;
    return host->xRandomness(host, bytes, out);
  }
  static int Sleep(sqlite3_vfs* methods, int us) {
    sqlite3_vfs* host = Self(methods)->unix_;
    return host->xSleep(host, us);
  }
  static int CurrentTime(sqlite3_vfs* methods, double* out) {
    sqlite3_vfs* host = Self(methods)->unix_;
    return host->xCurrentTime(host, out);
  }
  static int CurrentTimeInt64(sqlite3_vfs* methods, sqlite3_int64* out) {
    sqlite3_vfs* host = Self(methods)->unix_;
    return host->xCurrentTimeInt64(host, out);
  }
  static int GetLastError(sqlite3_vfs*, int, char*) { return 0; }

  // --- files

  static int Close(sqlite3_file* file) {
    File* self = Cast(file);
    if (!self->is_wal) self->database->UnlockAll(self);
    self->~File();
    return SQLITE_OK;
  }
  static int Read(sqlite3_file* file, void* out, int bytes, sqlite3_int64 offset) {
    uint8_t* target = static_cast<uint8_t*>(out);
    const uint64_t from = static_cast<uint64_t>(offset);
    return Cast(file)->is_wal ? DatabaseOf(file)->ReadWal(from, bytes, target)
                              : DatabaseOf(file)->ReadMain(from, bytes, target);
  }
  static int Write(sqlite3_file* file, const void* data, int bytes, sqlite3_int64 offset) {
    if (!Cast(file)->is_wal) return SQLITE_IOERR_WRITE;  // only our checkpoint changes the main file
    return DatabaseOf(file)->WriteWal(static_cast<uint64_t>(offset), bytes, static_cast<const uint8_t*>(data));
  }
  // The WAL is only shortened for PRAGMA journal_size_limit, behind its last frame.
  static int Truncate(sqlite3_file* file, sqlite3_int64) {
    return Cast(file)->is_wal ? SQLITE_OK : SQLITE_IOERR_TRUNCATE;
  }
  static int Sync(sqlite3_file*, int) { return SQLITE_OK; }
  static int FileSize(sqlite3_file* file, sqlite3_int64* out) {
    *out = Cast(file)->is_wal ? DatabaseOf(file)->WalBytes() : DatabaseOf(file)->MainBytes();
    return SQLITE_OK;
  }
  static int LockFile(sqlite3_file*, int) { return SQLITE_OK; }
  static int CheckReservedLock(sqlite3_file*, int* out) {
    *out = 0;
    return SQLITE_OK;
  }
  static int FileControl(sqlite3_file* file, int op, void* argument) {
    File* self = Cast(file);
    if (self->is_wal) return SQLITE_NOTFOUND;
    switch (op) {
      case SQLITE_FCNTL_PERSIST_WAL:
        *static_cast<int*>(argument) = 1;
        return SQLITE_OK;
      case SQLITE_FCNTL_COMMIT_PHASETWO:
        return self->delete_requested ? self->database->CommitDeletion(self) : SQLITE_OK;
      default:
        return SQLITE_NOTFOUND;
    }
  }
  static int SectorSize(sqlite3_file*) { return kPageBytes; }
  static int DeviceCharacteristics(sqlite3_file*) {
    return SQLITE_IOCAP_ATOMIC | SQLITE_IOCAP_SAFE_APPEND | SQLITE_IOCAP_SEQUENTIAL | SQLITE_IOCAP_POWERSAFE_OVERWRITE |
           SQLITE_IOCAP_UNDELETABLE_WHEN_OPEN;
  }
  static int ShmMap(sqlite3_file* file, int number, int bytes, int extend, void volatile** out) {
    assert(bytes == static_cast<int>(wal::kRegionBytes));
    (void)bytes;
    return DatabaseOf(file)->MapRegion(static_cast<uint32_t>(number), extend != 0, out);
  }
  static int ShmLock(sqlite3_file* file, int first, int count, int flags) {
    return DatabaseOf(file)->Lock(Cast(file), first, count, flags);
  }
  static void ShmBarrier(sqlite3_file*) { std::atomic_thread_fence(std::memory_order_seq_cst); }
  static int ShmUnmap(sqlite3_file* file, int) {
    DatabaseOf(file)->UnlockAll(Cast(file));
    return SQLITE_OK;
  }
  static uint32_t NewestFrameAtMost(sqlite3_file* file, uint32_t page_number) {
    return DatabaseOf(file)->NewestFrameAtMost(page_number);
  }
};

extern "C" unsigned dqlite_newest_frame_at_most(sqlite3_file* file, unsigned page_number) {
  return VfsMethods::NewestFrameAtMost(file, page_number);
}

namespace {

const sqlite3_io_methods kFileMethods = {
    2,
    VfsMethods::Close,
    VfsMethods::Read,
    VfsMethods::Write,
    VfsMethods::Truncate,
    VfsMethods::Sync,
    VfsMethods::FileSize,
    VfsMethods::LockFile,
    VfsMethods::LockFile,
    VfsMethods::CheckReservedLock,
    VfsMethods::FileControl,
    VfsMethods::SectorSize,
    VfsMethods::DeviceCharacteristics,
    VfsMethods::ShmMap,
    VfsMethods::ShmLock,
    VfsMethods::ShmBarrier,
    VfsMethods::ShmUnmap,
    nullptr,
    nullptr,
};

File* MainFileOf(sqlite3* db) {
  sqlite3_file* file = nullptr;
  sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &file);
  return reinterpret_cast<File*>(file);
}

}  // namespace

int VfsMethods::Open(sqlite3_vfs* methods, sqlite3_filename name, sqlite3_file* file, int flags, int* out_flags) {
  Vfs* self = Self(methods);
  file->pMethods = nullptr;
  // Sorters, VACUUM's copy, temporary tables: real files of the process, unlinked at once.
  if (name == nullptr) return sql_memory::OpenTemporaryFile(self->unix_, self->memory_.get(), file, flags, out_flags);
  std::string_view path(name);
  const bool is_wal = (flags & SQLITE_OPEN_WAL) != 0;
  if (is_wal && EndsWith(path, "-wal")) path.remove_suffix(4);
  // Only a connection's own database may be opened, however a name came into an ATTACH.
  if (!is_wal && ((flags & SQLITE_OPEN_MAIN_DB) == 0 || self->connecting_ == nullptr)) return SQLITE_CANTOPEN;
  std::shared_ptr<Database> database = self->FindDatabase(path);
  if (database == nullptr) return SQLITE_CANTOPEN;
  new (file) File{{&kFileMethods}, std::move(database), is_wal, 0, false, false, TooBig::kNo, 0, 0, 0, nullptr};
  if (out_flags != nullptr) *out_flags = flags;
  return SQLITE_OK;
}

Vfs::Vfs(const Options& options)
    : options_(options),
      memory_(std::make_shared<sql_memory::Limit>(options.sql_memory_bytes_max)),
      unix_(sqlite3_vfs_find("unix")) {
  static std::atomic<uint64_t> instances{0};
  registered_name_ = dqlite_vfs_prefix + std::to_string(++instances);
  methods_.iVersion = 2;
  methods_.szOsFile = std::max(static_cast<int>(sizeof(File)), sql_memory::TemporaryFileBytes(unix_));
  methods_.mxPathname = 1024;
  methods_.zName = registered_name_.c_str();
  methods_.pAppData = this;
  methods_.xOpen = VfsMethods::Open;
  methods_.xDelete = VfsMethods::Delete;
  methods_.xAccess = VfsMethods::Access;
  methods_.xFullPathname = VfsMethods::FullPathname;
  methods_.xDlOpen = VfsMethods::DlOpen;  // extensions: native/extensions.h
  methods_.xDlError = VfsMethods::DlError;
  methods_.xDlSym = VfsMethods::DlSym;
  methods_.xDlClose = VfsMethods::DlClose;
  methods_.xRandomness = VfsMethods::Randomness;
  methods_.xSleep = VfsMethods::Sleep;
  methods_.xCurrentTime = VfsMethods::CurrentTime;
  methods_.xGetLastError = VfsMethods::GetLastError;
  methods_.xCurrentTimeInt64 = VfsMethods::CurrentTimeInt64;
  if (sqlite3_vfs_register(&methods_, 0) != SQLITE_OK) throw std::bad_alloc();
}

Vfs::~Vfs() { sqlite3_vfs_unregister(&methods_); }

// client-protocol §7.3. SQLite gives a meaning to some names, and to a name with a suffix.
bool Vfs::IsName(std::string_view name) {
  return !name.empty() && name.size() < 512 && !name.contains('\0') && name != ":memory:" &&
         name.substr(0, 5) != "file:" && !VfsMethods::EndsWith(name, "-wal") && !VfsMethods::EndsWith(name, "-journal");
}

std::shared_ptr<Slot> Vfs::Open(const std::string& name) {
  const std::lock_guard guard(mutex_);
  const auto found = by_name_.find(name);
  if (found != by_name_.end()) return found->second;
  auto slot = std::make_shared<Slot>(Slot{name, std::make_shared<Database>(name, options_)});
  by_name_.emplace(name, slot);
  return slot;
}

std::shared_ptr<Slot> Vfs::Find(const std::string& name) const {
  const std::lock_guard guard(mutex_);
  const auto found = by_name_.find(name);
  return found == by_name_.end() ? nullptr : found->second;
}

std::shared_ptr<Database> Vfs::FindDatabase(std::string_view name) const {
  const std::shared_ptr<Slot> slot = Find(std::string(name));
  return slot == nullptr ? nullptr : slot->database;
}

bool Vfs::Drop(const std::string& name) {
  const std::lock_guard guard(mutex_);
  const auto found = by_name_.find(name);
  if (found == by_name_.end()) return true;
  if (found->second->connections != 0) return false;
  by_name_.erase(found);
  return true;
}

int Vfs::Connect(const Slot& slot, sqlite3** out) {
  connecting_ = &slot;
  const int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_EXRESCODE;
  const int rc = sqlite3_open_v2(slot.name.c_str(), out, flags, registered_name_.c_str());
  connecting_ = nullptr;
  return rc;
}

bool Vfs::HoldsWriteLock(sqlite3* db) {
  const File* file = MainFileOf(db);
  if (file == nullptr) return false;
  const WorkerGuard guard(file->database->mutex_);
  return file->database->exclusive_[wal::kWriteLock] == file;
}

void Vfs::RefuseWritesWhile(sqlite3* db, const bool* reads_only) { MainFileOf(db)->reads_only = reads_only; }

bool Vfs::IsReading(sqlite3* db) {
  const File* file = MainFileOf(db);
  if (file == nullptr) return false;
  const WorkerGuard guard(file->database->mutex_);
  return file->shared >> wal::kFirstReadLock != 0;
}

void Vfs::DeleteAtCommit(sqlite3* db) { MainFileOf(db)->delete_requested = true; }

bool Vfs::TakeDeleteRefused(sqlite3* db) {
  File* file = MainFileOf(db);
  return file != nullptr && std::exchange(file->delete_refused, false);
}

bool Vfs::IsTooBig(sqlite3* db) {
  const File* file = MainFileOf(db);
  return file != nullptr && file->too_big != TooBig::kNo;
}

TooBig Vfs::TakeTooBig(sqlite3* db) {
  File* file = MainFileOf(db);
  return file == nullptr ? TooBig::kNo : std::exchange(file->too_big, TooBig::kNo);
}

}  // namespace vfs

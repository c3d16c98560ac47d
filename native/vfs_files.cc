// See vfs.h. Here: what SQLite reads, writes and locks, as if a database were its three files. Any thread.
#include <algorithm>
#include <cstring>
#include <optional>

#include "vfs.h"

namespace vfs {

using wal::GetBigEndian32;
using wal::kPageBytes;
using wal::PutBigEndian32;

namespace {

// Any other error SQLite overlooks while it reads its statistics, with the schema, though it has rolled the transaction back: the
// statement would go on, and say that it is done. This one ends it, as lack of memory does. The client is told the truth.
constexpr int kUnreadable = SQLITE_IOERR_NOMEM;

}  // namespace

int Database::ReadMain(uint64_t offset, int bytes, uint8_t* out) {
  const uint64_t page = offset / kPageBytes + 1;
  const uint32_t within = static_cast<uint32_t>(offset % kPageBytes);
  if (within + static_cast<uint32_t>(bytes) > kPageBytes) return SQLITE_IOERR_READ;  // SQLite reads no more than a page
  const PageRef ref = page <= UINT32_MAX ? main_.Get(static_cast<uint32_t>(page)) : kNoPage;
  if (ref == kNoPage) {
    std::memset(out, 0, static_cast<size_t>(bytes));
    return offset < static_cast<uint64_t>(MainBytes()) ? SQLITE_OK : SQLITE_IOERR_SHORT_READ;
  }
  return ReadImage(ref, within, static_cast<uint32_t>(bytes), out) ? SQLITE_OK : kUnreadable;
}

// SQLite reads a page, or, after a spill, a whole frame or a frame's checksum.
int Database::ReadWal(uint64_t offset, int bytes, uint8_t* out) {
  uint32_t left = static_cast<uint32_t>(bytes);
  if (offset < wal::kHeaderBytes) {
    if (offset + left > wal::kHeaderBytes) return SQLITE_IOERR_READ;
    const WorkerGuard guard(mutex_);
    std::memcpy(out, wal_header_ + offset, left);
    return SQLITE_OK;
  }
  const uint64_t index = (offset - wal::kHeaderBytes) / wal::kFrameBytes;
  uint32_t within = static_cast<uint32_t>((offset - wal::kHeaderBytes) % wal::kFrameBytes);
  if (within + left > wal::kFrameBytes) return SQLITE_IOERR_READ;
  // PageOut may rename and free an image in memory at any time.
  std::optional<WorkerGuard> guard;
  if (options_.page_file != nullptr) guard.emplace(mutex_);
  const PageRef ref = index < frames_.size() ? frames_[index].page : kNoPage;
  if (ref == kNoPage) {
    std::memset(out, 0, left);
    return SQLITE_IOERR_SHORT_READ;
  }
  if (within < wal::kFrameHeaderBytes) {
    const uint32_t part = std::min(left, wal::kFrameHeaderBytes - within);
    std::memcpy(out, frames_[index].header + within, part);
    out += part;
    within += part;
    left -= part;
  }
  if (left == 0) return SQLITE_OK;
  if (IsOnDisk(ref)) guard.reset();
  return ReadImage(ref, within - wal::kFrameHeaderBytes, left, out) ? SQLITE_OK : kUnreadable;
}

int Database::WriteWal(uint64_t offset, int bytes, const uint8_t* data) {
  WorkerGuard guard(mutex_);
  File* writer = exclusive_[wal::kWriteLock];
  if (writer == nullptr) return SQLITE_IOERR_WRITE;
  if (offset == 0 && bytes == static_cast<int>(wal::kHeaderBytes)) {
    if (spec_.max_frame != 0) return SQLITE_IOERR_WRITE;
    std::memcpy(wal_header_, data, wal::kHeaderBytes);
    return SQLITE_OK;
  }
  if (offset < wal::kHeaderBytes) return SQLITE_IOERR_WRITE;
  const uint64_t index = (offset - wal::kHeaderBytes) / wal::kFrameBytes;
  const uint64_t within = (offset - wal::kHeaderBytes) % wal::kFrameBytes;
  // Frames of committed transactions never change; a new one comes right after the last.
  if (index < spec_.max_frame || index > frames_.size()) return SQLITE_IOERR_WRITE;
  if (within == 0 && bytes == static_cast<int>(wal::kFrameHeaderBytes)) {
    const bool commits = GetBigEndian32(data + wal::kFrameSizeOffset) != 0;
    if (const TooBig why = WhyNotWrite(index + 1 - spec_.max_frame); why != TooBig::kNo) {
      // Before its commit, a spill: only "disk full" makes SQLite roll back whatever state the statement is in.
      writer->too_big = why;
      return commits ? SQLITE_TOOBIG : SQLITE_FULL;
    }
    // In a deleted database BEGIN IMMEDIATE itself mends the size in page 1. The deletion follows that commit.
    if (commits && writer->delete_requested && !(index == spec_.max_frame && IsDeletedIn(spec_))) {
      writer->delete_refused = true;
      return SQLITE_ERROR;
    }
    if (index == frames_.size()) frames_.push_back(Frame{{}, kNoPage});
    CountUnpublished();
    std::memcpy(frames_[index].header, data, wal::kFrameHeaderBytes);
    return SQLITE_OK;
  }
  if (within != wal::kFrameHeaderBytes || bytes != static_cast<int>(kPageBytes) || index >= frames_.size())
    return SQLITE_IOERR_WRITE;
  Frame& frame = frames_[index];
  const uint32_t number = GetBigEndian32(frame.header);
  // ROLLBACK TO has taken back the size that SQLite mended in a deleted database: this would delete it again.
  uint8_t first[kPageBytes];
  if (number == 1 && GetBigEndian32(data + 28) == 0) {
    std::memcpy(first, data, kPageBytes);
    PutBigEndian32(first + 28, spec_.pages);
    data = first;
  }
  // SQLite overwrites a damaged row wherever that says it goes on, also behind the end of the database. The others take the
  // size from page 1, and stop at a page number that cannot be: ApplyPart.
  if (number == 1) stated_pages_ = GetBigEndian32(data + 28);
  NoteCookie(number, data);
  if (number > INT32_MAX || GetBigEndian32(frame.header + wal::kFrameSizeOffset) > std::max(spec_.pages, stated_pages_))
    return SQLITE_CORRUPT;
  NoteNewest(static_cast<uint32_t>(index) + 1, number);
  const PageStore::Room room = frame.page != kNoPage ? PageStore::Room{frame.page} : store_->TakeRoom();
  if (room.ref == kNoPage) return SQLITE_NOMEM;
  frame.page = room.ref;
  // Most of a large write's time goes here, so here its thread is likely to lose its processor: the loop would wait that long.
  guard.Unlock();
  store_->Fill(room, data);
  return SQLITE_OK;
}

int64_t Database::MainBytes() const {
  const WorkerGuard guard(mutex_);
  return static_cast<int64_t>(main_pages_) * kPageBytes;
}

int64_t Database::WalBytes() const {
  const WorkerGuard guard(mutex_);
  if (frames_.empty()) return 0;
  return wal::kHeaderBytes + static_cast<int64_t>(frames_.size()) * wal::kFrameBytes;
}

int Database::MapRegion(uint32_t number, bool extend, void volatile** out) {
  const WorkerGuard guard(mutex_);
  *out = nullptr;
  if (number >= regions_.size() && !extend) return SQLITE_OK;
  *out = RegionBase(number);
  return *out == nullptr ? SQLITE_NOMEM : SQLITE_OK;
}

// Shared locks on READ slots count readers; that is all they are for, because only our own checkpoint moves the log
// under readers, and it wants none of any view. So an exclusive lock on a READ slot, which SQLite takes to move a read
// mark, is granted beside shared ones, and marks never run out.
int Database::Lock(File* file, int first, int count, int flags) {
  const WorkerGuard guard(mutex_);
  const bool shared = (flags & SQLITE_SHM_SHARED) != 0;
  const bool was_reading = file->shared >> wal::kFirstReadLock != 0;
  for (int slot = first; slot < first + count; slot++) {
    const uint8_t bit = static_cast<uint8_t>(1u << slot);
    if ((flags & SQLITE_SHM_UNLOCK) != 0) {
      if (shared && (file->shared & bit) != 0) {
        file->shared = static_cast<uint8_t>(file->shared & ~bit);
        shared_[slot]--;
      } else if (!shared && exclusive_[slot] == file) {
        if (slot == wal::kWriteLock) OnWriteUnlocked();
        exclusive_[slot] = nullptr;
      }
      continue;
    }
    if (exclusive_[slot] != nullptr && exclusive_[slot] != file) return SQLITE_BUSY;  // the slots before: see below
    if (shared) {
      if ((file->shared & bit) == 0) shared_[slot]++;
      file->shared |= bit;
      continue;
    }
    // Nobody recovers a wal-index, which we keep, and nobody but us checkpoints.
    if (slot == wal::kRecoverLock || slot == wal::kCheckpointLock) return SQLITE_IOERR_SHMLOCK;
    // A writer has a view. Who has none has just met a header being written, and locks it to look again: BUSY sends it there
    // without the lock, which would be in a writer's way.
    if (slot == wal::kWriteLock && !was_reading) return SQLITE_BUSY;
    if (slot == wal::kWriteLock && file->reads_only != nullptr && *file->reads_only) return SQLITE_READONLY;
    // Only READ slots are locked several at a time, and those are always free: nothing is left half locked.
    exclusive_[slot] = file;
    if (slot == wal::kWriteLock) {
      file->delete_requested = false;
      file->too_big = TooBig::kNo;
      stated_pages_ = 0;
    }
  }
  const bool is_reading = file->shared >> wal::kFirstReadLock != 0;
  if (is_reading && !was_reading) {
    // SQLite looks at the header again after the lock, and gives up if it is another one: it reads SPEC as it is now, or
    // PUB as it is now, if it was asked to (Statement::Begin, on the loop, where PUB cannot move meanwhile).
    file->pub_frame = pub_.max_frame;
    file->pub_pages = pub_.pages;
    // Not spec_, which another thread's commit reaches only when it unlocks.
    file->spec_frame = __atomic_load_n(&Headers()[0].max_frame, __ATOMIC_RELAXED);
    readers_.push_back(file);
  } else if (was_reading && !is_reading) {
    std::erase(readers_, file);
  }
  return SQLITE_OK;
}

void Database::UnlockAll(File* file) {
  Lock(file, 0, wal::kLocks, SQLITE_SHM_UNLOCK | SQLITE_SHM_SHARED);
  Lock(file, 0, wal::kLocks, SQLITE_SHM_UNLOCK | SQLITE_SHM_EXCLUSIVE);
}

}  // namespace vfs

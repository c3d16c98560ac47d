// See vfs.h. Here: the frames of a database and their wal-index, on which the three other files work.
#include "vfs.h"

#include <algorithm>
#include <atomic>
#include <cstring>
#include <new>
#include <utility>

#include "page_file.h"

namespace vfs {

using wal::GetBigEndian32;
using wal::IndexHeader;
using wal::kPageBytes;
using wal::PutBigEndian32;

namespace {

// Page 1 of an empty database in WAL mode, as SQLite writes it for PRAGMA journal_mode=WAL (file format, section 1.3).
void MakeFirstPage(uint8_t* page) {
  std::memset(page, 0, kPageBytes);
  std::memcpy(page, "SQLite format 3", 16);
  page[16] = kPageBytes >> 8;
  page[18] = page[19] = 2;  // write and read version: WAL
  page[21] = 64;            // payload fractions
  page[22] = 32;
  page[23] = 32;
  PutBigEndian32(page + 24, 1);  // change counter
  PutBigEndian32(page + 28, 1);  // pages
  PutBigEndian32(page + 92, 1);  // change counter for which the number of pages is valid
  PutBigEndian32(page + 96, SQLITE_VERSION_NUMBER);
  page[100] = 0x0d;  // leaf of a table tree, no cells
  page[105] = kPageBytes >> 8;
}

}  // namespace

uint32_t Database::RandomWord() {
  uint32_t word = 0;
  sqlite3_randomness(sizeof word, &word);  // std::random_device may open a file, and throws if it cannot
  return word;
}

Database::Database(std::string name, const Options& options)
    : name_(std::move(name)),
      options_(options),
      store_(options.page_file == nullptr ? MakeMemoryPageStore() : options.page_file->MakeStore()) {
  uint8_t page[kPageBytes];
  MakeFirstPage(page);
  const PageRef ref = store_->Add(page);
  if (ref == kNoPage || RegionBase(0) == nullptr) throw std::bad_alloc();
  main_.Set(1, ref);
  checksum_.Append(page, kPageBytes);
  spec_.version = wal::kIndexVersion;
  spec_.is_init = 1;
  spec_.page_bytes = kPageBytes;
  spec_.pages = 1;
  spec_.salt[0] = RandomWord();
  spec_.salt[1] = RandomWord();
  WriteHeader(spec_);
  pub_ = spec_;
  ResetMarks();
}

Database::~Database() { options_.unpublished_bytes->fetch_sub(unpublished_bytes_, std::memory_order_relaxed); }

wal::CheckpointInfo* Database::Info() const {
  return reinterpret_cast<wal::CheckpointInfo*>(regions_[0].get() + 2 * sizeof(IndexHeader));
}

void Database::ResetMarks() {
  wal::CheckpointInfo* info = Info();
  info->backfilled = 0;
  info->backfill_attempted = 0;
  info->read_mark[0] = 0;
  for (uint32_t i = 1; i < wal::kReadMarks; i++) info->read_mark[i] = wal::kReadMarkNotUsed;
}

// A reader takes copy 1, then copy 2, and tries again if they differ.
void Database::WriteHeader(IndexHeader header) {
  wal::SetChecksum(&header);
  std::memcpy(&Headers()[1], &header, sizeof header);
  std::atomic_thread_fence(std::memory_order_seq_cst);
  std::memcpy(&Headers()[0], &header, sizeof header);
  spec_ = header;
}

uint8_t* Database::RegionBase(uint32_t number) {
  while (regions_.size() <= number) {
    std::unique_ptr<uint8_t[]> region(new (std::nothrow) uint8_t[wal::kRegionBytes]());
    if (region == nullptr) return nullptr;
    regions_.push_back(std::move(region));
  }
  return regions_[number].get();
}

// As SQLite's walIndexAppend: later frames of the same page come later in the probe sequence.
bool Database::IndexFrame(uint32_t frame, uint32_t page_number) {
  const uint32_t number = wal::RegionOf(frame);
  uint8_t* base = RegionBase(number);
  if (base == nullptr) return false;
  wal::Region region(base, number);
  const uint32_t place = frame - region.frames_before;  // from 1
  if (place == 1) {
    std::memset(region.page_numbers, 0, wal::kHashOffset - (number == 0 ? wal::kIndexHeaderBytes : 0));
    std::memset(region.hash, 0, wal::kHashSlots * sizeof(uint16_t));
  }
  // Left by a transaction whose spill was refused: after that error SQLite does not clean up until it writes again.
  if (region.page_numbers[place - 1] != 0) CleanIndex(frame - 1);
  uint32_t slot = wal::HashOf(page_number);
  while (region.hash[slot] != 0) slot = wal::NextHash(slot);
  region.page_numbers[place - 1] = page_number;
  __atomic_store_n(&region.hash[slot], static_cast<uint16_t>(place), __ATOMIC_RELEASE);
  return true;
}

// As SQLite's walCleanupHash: forgets frames above max_frame in the region that holds it. Regions after it are cleared
// when their first frame is written again.
void Database::CleanIndex(uint32_t max_frame) {
  if (max_frame == 0) return;
  const uint32_t number = wal::RegionOf(max_frame);
  wal::Region region(regions_[number].get(), number);
  const uint32_t limit = max_frame - region.frames_before;
  for (uint32_t i = 0; i < wal::kHashSlots; i++) {
    if (region.hash[i] > limit) region.hash[i] = 0;
  }
  std::memset(region.page_numbers + limit, 0, (region.capacity - limit) * sizeof(uint32_t));
}

uint32_t Database::FindFrame(uint32_t page_number, uint32_t max_frame) const {
  if (max_frame == 0) return 0;
  max_frame = std::min(max_frame, NewestFrameAtMost(page_number));
  for (uint32_t number = wal::RegionOf(max_frame) + 1; number-- > 0;) {
    const wal::Region region(regions_[number].get(), number);
    uint32_t found = 0;
    for (uint32_t slot = wal::HashOf(page_number);; slot = wal::NextHash(slot)) {
      // Once: SQLite on a worker adds and removes frames above max_frame without the mutex.
      const uint32_t place = __atomic_load_n(&region.hash[slot], __ATOMIC_RELAXED);
      if (place == 0) break;
      const uint32_t frame = region.frames_before + place;
      if (frame <= max_frame && frame > found && region.page_numbers[place - 1] == page_number) found = frame;
    }
    if (found != 0) return found;
  }
  return 0;
}

uint32_t Database::NewestFrameAtMost(uint32_t page_number) const {
  return std::max(static_cast<uint32_t>(newest_.Get(page_number)), wal::kFirstRegionFrames);
}

void Database::NoteNewest(uint32_t frame, uint32_t page_number) {
  if (frame > NewestFrameAtMost(page_number)) newest_.Set(page_number, frame);
}

void Database::CutFrames(uint32_t count) {
  while (frames_.size() > count) {
    if (frames_.back().page != kNoPage) store_->Free(frames_.back().page);
    frames_.pop_back();
  }
}

// A frame that SQLite did not write. Nobody verifies checksums of frames: the wal-index is never rebuilt from them.
bool Database::AddFrame(uint32_t page_number, uint32_t size_pages, const uint8_t* image) {
  Frame frame{};
  PutBigEndian32(frame.header, page_number);
  PutBigEndian32(frame.header + wal::kFrameSizeOffset, size_pages);
  std::memcpy(frame.header + wal::kFrameSaltOffset, spec_.salt, sizeof spec_.salt);
  frame.page = store_->Add(image);
  if (frame.page == kNoPage) return false;
  frames_.push_back(frame);
  NoteCookie(page_number, image);
  NoteNewest(static_cast<uint32_t>(frames_.size()), page_number);
  return IndexFrame(static_cast<uint32_t>(frames_.size()), page_number);
}

void Database::NoteCookie(uint32_t page_number, const uint8_t* image) {
  constexpr size_t kCookieOffset = 40;  // SQLite's file format, §1.3.9
  if (page_number == 1) schema_cookie_.store(GetBigEndian32(image + kCookieOffset), std::memory_order_relaxed);
}

bool Database::HasReaders() const {
  for (int i = wal::kFirstReadLock; i < wal::kLocks; i++) {
    if (shared_[i] != 0) return true;
  }
  return !open_images_.empty() || worker_commits_ != 0;
}

bool Database::IsLogUnread() const {
  for (int i = wal::kFirstReadLock; i < wal::kLocks; i++) {
    if (shared_[i] != 0) return false;
  }
  return worker_commits_ == 0;
}

bool Database::is_idle() const {
  const WorkerGuard guard(mutex_);
  return !HasReaders() && exclusive_[wal::kWriteLock] == nullptr;
}

uint32_t Database::OpenFrames() const {
  const WorkerGuard guard(mutex_);
  return static_cast<uint32_t>(frames_.size()) - spec_.max_frame;
}

uint64_t Database::LivePages() const {
  const WorkerGuard guard(mutex_);
  return store_->Pages();
}

uint32_t Database::PagesForReaders() const {
  const WorkerGuard guard(mutex_);
  return sweep_.known_for_readers;
}

uint64_t Database::PagesOnDisk() const {
  const WorkerGuard guard(mutex_);
  return store_->PagesOnDisk();
}

uint32_t Database::FramesToPageOut() const {
  if (options_.page_file == nullptr) return 0;
  const WorkerGuard guard(mutex_);
  return pub_.max_frame - paged_out_;
}

uint32_t Database::frames() const {
  const WorkerGuard guard(mutex_);
  return spec_.max_frame;
}

uint32_t Database::pages() const {
  const WorkerGuard guard(mutex_);
  return pub_.pages;
}

bool Database::is_deleted() const {
  const WorkerGuard guard(mutex_);
  return IsDeletedIn(pub_);
}

bool Database::IsDeletedIn(const IndexHeader& view) const {
  if (view.pages != 1) return false;
  const uint32_t frame = FindFrame(1, view.max_frame);
  uint8_t size[4];
  store_->Read(frame != 0 ? frames_[frame - 1].page : main_.Get(1), 28, 4, size);
  return GetBigEndian32(size) == 0;
}

}  // namespace vfs

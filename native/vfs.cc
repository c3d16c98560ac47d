// See vfs.h.
#include "vfs.h"

#include <algorithm>
#include <atomic>
#include <bit>
#include <cassert>
#include <cstdio>
#include <cstdlib>
#include <new>
#include <random>
#include <string_view>
#include <utility>

#include "image.h"
#include "page_file.h"

namespace vfs {

using wal::GetBigEndian32;
using wal::IndexHeader;
using wal::kPageBytes;
using wal::PutBigEndian32;

namespace {

uint32_t RandomWord() {
  static thread_local std::mt19937 generator{std::random_device{}()};
  return static_cast<uint32_t>(generator());
}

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

// Any other error SQLite overlooks while it reads its statistics, with the schema, though it has rolled the transaction back: the
// statement would go on, and say that it is done. This one ends it, as lack of memory does. The client is told the truth.
constexpr int kUnreadable = SQLITE_IOERR_NOMEM;

constexpr uint64_t Pad8(uint64_t n) { return (n + 7) & ~static_cast<uint64_t>(7); }

// In the 16 high bits of a command's tx_id: the others are the checksum of the database before it. C dqlite writes 0 there, and
// ignores it; up to 1.5 it numbered transactions (raft-wire §5.1).
constexpr uint64_t kStampTag = 0xd951;
constexpr uint64_t Stamp(uint64_t checksum) { return kStampTag << Checksum::kBits | checksum; }

template <typename T>
T GetLittleEndian(const uint8_t* p) {
  T value;  // hosts are little-endian, as the build targets are
  std::memcpy(&value, p, sizeof value);
  return value;
}

}  // namespace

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

Database::~Database() = default;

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
  for (const Image* image : open_images_) {
    if (image->pages_ > spec_.pages) return false;
  }
  return worker_commits_ == 0;
}

bool Database::is_idle() const {
  const WorkerGuard guard(mutex_);
  return !HasReaders() && exclusive_[wal::kWriteLock] == nullptr;
}

// ---- capture

// The open write transaction has ended. What SQLite has committed is what the shared header says, never the number of
// frames: a statement that failed after its pages were spilled leaves frames behind the commit frame.
void Database::OnWriteUnlocked() {
  const IndexHeader header = Headers()[0];
  if (header.max_frame == spec_.max_frame) {
    CutFrames(spec_.max_frame);  // rolled back, or nothing was written
    return;
  }
  assert(header.max_frame > spec_.max_frame);
  assert(frames_.size() >= header.max_frame);
  assert(GetBigEndian32(frames_[header.max_frame - 1].header + wal::kFrameSizeOffset) == header.pages);
  captured_.push_back({header, spec_.max_frame + 1, header.max_frame, header.pages < spec_.pages});
  CutFrames(header.max_frame);
  if (pub_.max_frame == 0) {
    // The first frame of a log brings new salts. A snapshot must have those of the log, also the one before it.
    std::memcpy(pub_.salt, header.salt, sizeof pub_.salt);
    wal::SetChecksum(&pub_);
  }
  spec_ = header;
}

uint64_t Database::CommandBytes(uint64_t frames) const {
  return 8 + Pad8(name_.size() + 1) + 24 + frames * (8 + kPageBytes);
}

// These frames in order, without those that a later one of the same page replaces: several transactions write the same
// pages, and one does after its cache was spilled.
size_t Database::CollectImages(uint32_t first_frame, uint32_t last_frame) {
  images_.clear();
  const uint32_t count = last_frame - first_frame + 1;
  const uint32_t mask = std::bit_ceil(2 * count) - 1;  // open addressing, at most half full
  const int shift = std::countl_zero(mask);
  seen_.assign(mask + 1, 0);
  for (uint32_t frame = last_frame; frame >= first_frame; frame--) {
    const uint32_t page_number = GetBigEndian32(frames_[frame - 1].header);
    // Scattered: pages come in runs, and each of a run that fell on another would walk all of that.
    uint32_t slot = (page_number * 2654435769u) >> shift;
    while (seen_[slot] != 0 && seen_[slot] != page_number) slot = (slot + 1) & mask;
    if (seen_[slot] == page_number) continue;
    seen_[slot] = page_number;
    images_.push_back(frame);
  }
  std::reverse(images_.begin(), images_.end());
  return images_.size();
}

size_t Database::speculative() const {
  const WorkerGuard guard(mutex_);
  return captured_.size();
}

int64_t Database::AnnounceCaptured() {
  const WorkerGuard guard(mutex_);
  if (announced_ == captured_.size()) return 0;
  const Transaction& transaction = captured_[announced_++];
  const auto bytes = static_cast<int64_t>(CommandBytes(transaction.last_frame - transaction.first_frame + 1));
  return transaction.stands_alone ? -bytes : bytes;
}

size_t Database::CapturedBytes(size_t count) {
  const WorkerGuard guard(mutex_);
  if (count == 0 || captured_.size() - taken_ < count) return 0;
  return CommandBytes(CollectImages(captured_[taken_].first_frame, captured_[taken_ + count - 1].last_frame));
}

uint32_t Database::OpenFrames() const {
  const WorkerGuard guard(mutex_);
  return static_cast<uint32_t>(frames_.size()) - spec_.max_frame;
}

uint64_t Database::LivePages() const {
  const WorkerGuard guard(mutex_);
  return store_->Pages();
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

void Database::EncodeCaptured(size_t bytes_min) {
  std::vector<uint32_t> numbers;
  std::vector<PageRef> pages;
  uint32_t last_frame = 0;
  {
    const WorkerGuard guard(mutex_);
    if (announced_ == captured_.size()) return;
    const Transaction& transaction = captured_.back();
    last_frame = transaction.last_frame;
    if (encoded_.last_frame == last_frame) return;
    if (CommandBytes(last_frame - transaction.first_frame + 1) < bytes_min) return;
    CollectImages(transaction.first_frame, last_frame);
    for (const uint32_t frame : images_) {
      numbers.push_back(GetBigEndian32(frames_[frame - 1].header));
      pages.push_back(frames_[frame - 1].page);
    }
  }
  // The loop must not wait for the copy. Without memory the loop encodes it, and reports that there is none.
  const size_t size = CommandBytes(pages.size());
  std::unique_ptr<uint8_t[]> bytes(new (std::nothrow) uint8_t[size]);
  if (bytes == nullptr) return;
  uint8_t* p = PutCommandHead(static_cast<uint32_t>(pages.size()), bytes.get());
  for (const uint64_t number : numbers) {
    std::memcpy(p, &number, 8);
    p += 8;
  }
  Checksum::Change change;
  for (size_t i = 0; i < pages.size(); i++, p += kPageBytes) {
    store_->Read(pages[i], 0, kPageBytes, p);
    change.Add(numbers[i], p);
  }
  const WorkerGuard guard(mutex_);
  encoded_ = {std::move(bytes), size, last_frame, std::move(change)};
}

Encoded Database::TakeEncoded() {
  const WorkerGuard guard(mutex_);
  if (encoded_.bytes == nullptr || taken_ == captured_.size()) return {};
  if (captured_[taken_].last_frame != encoded_.last_frame) return {};
  PutStamp(encoded_.bytes.get());
  OnTaken(1, std::move(encoded_.change));
  return std::exchange(encoded_, {});
}

void Database::PutStamp(uint8_t* command) const {
  const std::optional<uint64_t> before = checksum_.value();
  const uint64_t stamp = before ? Stamp(*before) : 0;
  std::memcpy(command + 8 + Pad8(name_.size() + 1), &stamp, 8);
}

void Database::OnTaken(size_t count, Checksum::Change change) {
  taken_ += count;
  announced_ = std::max(announced_, taken_);
  Transaction& last = captured_[taken_ - 1];
  change.size = last.header.pages;
  checksum_.Apply(change, &last.undo);
  last.checksum = checksum_.value();
}

uint8_t* Database::PutCommandHead(uint32_t count, uint8_t* out) const {
  const size_t name_bytes = Pad8(name_.size() + 1);
  std::memset(out, 0, 8 + name_bytes + 24);
  out[0] = 1;
  out[1] = 2;
  std::memcpy(out + 8, name_.data(), name_.size());
  uint8_t* p = out + 8 + name_bytes;
  p[12] = 1;
  std::memcpy(p + 16, &count, 4);
  p[21] = kPageBytes >> 8;
  return p + 24;
}

// raft-wire §5.1:
//   0 format 1 · 1 type 2 · 8 name, NUL, zeros to 8 · tx_id 8: the stamp · truncate 4 · is_commit 1 · reserved 3 · n_pages 4 ·
//   page_size 2 · reserved 2 · page numbers 8 each · pages
void Database::TakeCaptured(uint8_t* out, size_t count) {
  const WorkerGuard guard(mutex_);
  assert(count > 0 && captured_.size() - taken_ >= count);
  CollectImages(captured_[taken_].first_frame, captured_[taken_ + count - 1].last_frame);
  uint8_t* p = PutCommandHead(static_cast<uint32_t>(images_.size()), out);
  for (const uint32_t frame : images_) {
    const uint64_t page_number = GetBigEndian32(frames_[frame - 1].header);
    std::memcpy(p, &page_number, 8);
    p += 8;
  }
  Checksum::Change change;
  change.pages.reserve(images_.size());
  for (const uint32_t frame : images_) {
    store_->Read(frames_[frame - 1].page, 0, kPageBytes, p);
    change.Add(GetBigEndian32(frames_[frame - 1].header), p);
    p += kPageBytes;
  }
  PutStamp(out);
  OnTaken(count, std::move(change));
}

bool Database::Publish(size_t count) {
  const WorkerGuard guard(mutex_);
  if (count == 0 || captured_.size() < count) return false;
  if (count > taken_) checksum_.Forget();  // it has not seen their pages
  pub_ = captured_[count - 1].header;
  pub_checksum_ = captured_[count - 1].checksum;
  captured_.erase(captured_.begin(), captured_.begin() + static_cast<ptrdiff_t>(count));
  if (encoded_.last_frame <= pub_.max_frame) encoded_ = {};
  taken_ -= std::min(taken_, count);
  announced_ -= std::min(announced_, count);
  return true;
}

bool Database::DropSpeculative() {
  const WorkerGuard guard(mutex_);
  if (exclusive_[wal::kWriteLock] != nullptr || worker_commits_ != 0) return false;
  assert(!applying_);
  for (; taken_ > 0; taken_--) {
    if (captured_[taken_ - 1].checksum) checksum_.Apply(captured_[taken_ - 1].undo);
  }
  if (!pub_checksum_) checksum_.Forget();  // as in the middle of a command
  captured_.clear();
  announced_ = 0;
  encoded_ = {};
  sweep_ = {};
  CleanIndex(pub_.max_frame);
  CutFrames(pub_.max_frame);
  WriteHeader(pub_);
  return true;
}

bool Database::NeedsSnapshot() const {
  const WorkerGuard guard(mutex_);
  return !captured_.empty() || worker_commits_ != 0;
}

IndexHeader Database::Published() const {
  const WorkerGuard guard(mutex_);
  IndexHeader published = pub_;
  if (published.max_frame == 0) {
    // A worker may be committing the first transaction of a log this moment: its salts are in the shared header already.
    std::memcpy(published.salt, Headers()[0].salt, sizeof published.salt);
    wal::SetChecksum(&published);
  }
  return published;
}

void Database::BeginWorkerCommits() {
  const WorkerGuard guard(mutex_);
  worker_commits_++;
}

void Database::EndWorkerCommits() {
  const WorkerGuard guard(mutex_);
  assert(worker_commits_ > 0);
  worker_commits_--;
}

bool Database::MayHaveUnannounced() const {
  const WorkerGuard guard(mutex_);
  return worker_commits_ != 0 || announced_ < captured_.size();
}

bool Database::HasUnannounced() const {
  const WorkerGuard guard(mutex_);
  // Another thread's commit is in the shared header before it is captured.
  return announced_ < captured_.size() || __atomic_load_n(&Headers()[0].max_frame, __ATOMIC_RELAXED) != spec_.max_frame;
}

// PRAGMA delete_database: the transaction wrote nothing, its commit is one page that is made here (raft-wire §5.2).
int Database::CommitDeletion(File* file) {
  const WorkerGuard guard(mutex_);
  file->delete_requested = false;
  if (exclusive_[wal::kWriteLock] != nullptr) return SQLITE_BUSY;
  uint8_t page[kPageBytes] = {};
  const uint32_t frame = FindFrame(1, spec_.max_frame);
  store_->Read(frame != 0 ? frames_[frame - 1].page : main_.Get(1), 0, 100, page);
  const uint32_t cookie = GetBigEndian32(page + 40) + spec_.max_frame + 1;
  for (const int offset : {28, 32, 36, 48, 52, 60, 64, 68}) PutBigEndian32(page + offset, 0);
  PutBigEndian32(page + 40, cookie);
  PutBigEndian32(page + 92, 0x01000000);
  page[100] = 0x0d;
  page[105] = kPageBytes >> 8;
  if (!AddFrame(1, 1, page)) {
    CutFrames(spec_.max_frame);
    CleanIndex(spec_.max_frame);
    return SQLITE_NOMEM;
  }
  IndexHeader header = spec_;
  header.max_frame++;
  header.pages = 1;
  header.change++;
  header.frame_checksum[0] = ++applied_;
  WriteHeader(header);
  captured_.push_back({spec_, spec_.max_frame, spec_.max_frame, true});
  return SQLITE_OK;
}

// ---- follower

const char* Database::Apply(const uint8_t* command, size_t bytes) {
  uint32_t next = 0;
  return ApplyPart(command, bytes, 0, UINT32_MAX, &next);
}

const char* Database::ApplyPart(const uint8_t* command, size_t bytes, uint32_t from, uint32_t pages_max,
                                uint32_t* next) {
  if (bytes < 16 || command[0] != 1 || command[1] != 2) return "not a FRAMES command";
  const uint8_t* name = command + 8;
  const void* nul = std::memchr(name, 0, bytes - 8);
  if (nul == nullptr) return "the database name does not end";
  const size_t name_bytes = static_cast<size_t>(static_cast<const uint8_t*>(nul) - name);
  if (std::string_view(reinterpret_cast<const char*>(name), name_bytes) != name_) return "names another database";
  const uint64_t fields = 8 + Pad8(name_bytes + 1);
  if (bytes < fields + 24) return "cut short";
  const uint8_t* p = command + fields;
  if (p[12] != 1) return "not a whole transaction (is_commit is not 1)";
  const uint32_t count = GetLittleEndian<uint32_t>(p + 16);
  if (GetLittleEndian<uint16_t>(p + 20) != kPageBytes) return "a page size other than 4096";
  if (count == 0) return "no pages";
  if ((bytes - fields - 24) / (8 + kPageBytes) < count) return "cut short";
  const uint8_t* numbers = p + 24;
  const uint8_t* images = numbers + static_cast<uint64_t>(count) * 8;

  const WorkerGuard guard(mutex_);
  if (!captured_.empty() || exclusive_[wal::kWriteLock] != nullptr) return "the database is being written here";
  assert(applying_ == (from > 0));
  assert(frames_.size() == static_cast<size_t>(spec_.max_frame) + from);
  const auto stamp = GetLittleEndian<uint64_t>(p);
  if (stamp >> Checksum::kBits == kStampTag && pub_checksum_ && stamp != Stamp(*pub_checksum_)) return kDiverged;
  // raft-wire §5.2 rule 3: page 1 carries the size.
  uint32_t size = spec_.pages;
  for (uint32_t i = 0; i < count; i++) {
    const uint64_t number = GetLittleEndian<uint64_t>(numbers + i * 8ull);
    if (number == 0 || number > INT32_MAX) return "a page number that cannot be";
    if (number != 1) continue;
    size = GetBigEndian32(images + static_cast<uint64_t>(i) * kPageBytes + 28);
    if (size == 0) {
      if (count != 1) return "deletes the database among other pages";
      size = 1;
    }
  }
  const uint32_t end = count - from <= pages_max ? count : from + pages_max;
  if (from == 0) applied_parts_.pages.clear();
  for (uint32_t i = from; i < end; i++) {
    const uint32_t number = static_cast<uint32_t>(GetLittleEndian<uint64_t>(numbers + i * 8ull));
    const uint8_t* image = images + static_cast<uint64_t>(i) * kPageBytes;
    applied_parts_.Add(number, image);
    if (AddFrame(number, i + 1 == count ? size : 0, image)) continue;
    CutFrames(spec_.max_frame);
    CleanIndex(spec_.max_frame);
    applying_ = false;
    return "no memory";
  }
  applying_ = end < count;
  *next = applying_ ? end : 0;
  if (applying_) return nullptr;
  IndexHeader header = spec_;
  header.max_frame += count;
  header.pages = size;
  header.change++;
  header.frame_checksum[0] = ++applied_;  // a header never comes twice: page caches compare headers
  header.frame_checksum[1] = RandomWord();
  std::memcpy(frames_.back().header + wal::kFrameChecksumOffset, header.frame_checksum, 8);
  WriteHeader(header);
  pub_ = spec_;
  applied_parts_.size = size;
  checksum_.Apply(std::exchange(applied_parts_, {}));
  pub_checksum_ = checksum_.value();
  return nullptr;
}

// ---- maintenance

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

// A reader of a view that ends at frame M looks for the newest version of a page among the frames up to M, except those
// that had been moved when it began, and then among the main pages. So frames up to the end of every view in use may be
// moved at any time: who began before finds them in the log, who begins later finds them in the main pages, and an image
// that a moved one replaces there is one that nobody looks for any more. The last frame stays until nobody reads.
uint32_t Database::Backfillable() const {
  // Not the last one, also after what is speculative is dropped: wal::CheckpointInfo.
  uint32_t limit = pub_.max_frame == 0 ? 0 : pub_.max_frame - 1;
  for (const File* reader : readers_) limit = std::min(limit, reader->pub_frame);
  return std::max(limit, backfilled_);
}

bool Database::KeepForImages(uint32_t page_number, PageRef before, uint32_t frame) {
  std::shared_ptr<KeptPage> kept;
  for (Image* image : open_images_) {
    if (image->max_frame_ >= frame || !image->Needs(page_number)) continue;
    if (kept == nullptr) kept = std::make_shared<KeptPage>(store_.get(), before);
    image->kept_.try_emplace(page_number, kept);  // what it has already is what it saw when it was opened
  }
  return kept != nullptr;
}

// Ahead of Backfill, after which an image has two names; and not held up by readers, beside which the log may grow beyond
// any memory. Not an image that a later one replaces: that is freed soon.
void Database::PageOut(uint32_t frames_max) {
  assert(paged_out_ >= backfilled_);
  // One more: the last frame is moved beyond the checkpoint's part.
  const uint64_t until = std::min<uint64_t>(pub_.max_frame, uint64_t{paged_out_} + frames_max + 1);
  for (; paged_out_ < until; paged_out_++) {
    Frame& frame = frames_[paged_out_];
    const uint32_t number = GetBigEndian32(frame.header);
    if (frame.page == kNoPage || number == 1 || FindFrame(number, pub_.max_frame) != paged_out_ + 1) continue;
    frame.page = store_->PageOut(frame.page);
  }
}

// Costs no copy: the image changes its owner.
void Database::Backfill(uint32_t max_frame) {
  for (; backfilled_ < max_frame; backfilled_++) {
    const Frame& frame = frames_[backfilled_];
    if (frame.page == kNoPage) continue;  // FreeUnseen was here: a later frame has the page
    const uint32_t number = GetBigEndian32(frame.header);
    const PageRef before = main_.Set(number, frame.page);
    if (!KeepForImages(number, before, backfilled_ + 1) && before != kNoPage) store_->Free(before);
    main_pages_ = std::max(main_pages_, number);
  }
}

// A version of a page between two views in use, neither of which sees it, is garbage. Goes from the end of the log to its
// beginning, a part at a time, and begins again when the log has grown by as much as it has kept. Leaves out what it has
// freed before: else each time would take longer, and leave more garbage behind it.
void Database::FreeUnseen(uint32_t frames_max) {
  auto& [left, kept, newer, last_frame, again_at] = sweep_;
  if (left.empty()) {
    if (spec_.max_frame < again_at) return;
    left.assign(kept.rbegin(), kept.rend());
    kept.clear();
    for (last_frame = std::max(last_frame, backfilled_); last_frame < spec_.max_frame;) left.push_back(++last_frame);
  }
  std::vector<uint32_t> views{pub_.max_frame, spec_.max_frame};
  for (const Transaction& transaction : captured_) views.push_back(transaction.header.max_frame);
  for (const File* reader : readers_) views.insert(views.end(), {reader->pub_frame, reader->spec_frame});
  for (const Image* image : open_images_) views.push_back(image->max_frame_);
  std::sort(views.begin(), views.end());
  for (; !left.empty() && left.back() > backfilled_ && frames_max > 0; frames_max--, left.pop_back()) {
    const uint32_t frame = left.back();
    Frame& place = frames_[frame - 1];
    if (place.page == kNoPage) continue;
    const auto [version, is_newest] = newer.try_emplace(GetBigEndian32(place.header), frame);
    const auto view = std::lower_bound(views.begin(), views.end(), frame);
    if (is_newest || (view != views.end() && *view < version->second)) {
      version->second = frame;
      kept.push_back(frame);
    } else {
      store_->Free(place.page);
      place.page = kNoPage;
    }
  }
  if (!left.empty() && left.back() > backfilled_) return;
  left.clear();
  again_at = spec_.max_frame + std::max<uint32_t>(wal::kRegionFrames, static_cast<uint32_t>(newer.size()));
  newer.clear();
}

bool Database::Checkpoint() {
  const bool done = CheckpointPart(UINT32_MAX) == Progress::kDone;
  FreeUnused(SIZE_MAX);
  return done;
}

size_t Database::FreeUnused(size_t images_max) {
  const WorkerGuard guard(mutex_);
  for (; images_max > 0 && !unused_.empty(); images_max--) {
    store_->Free(unused_.back());
    unused_.pop_back();
  }
  if (unused_.empty()) unused_.shrink_to_fit();
  return unused_.size();
}

bool Database::Trim(size_t images_max) {
  const WorkerGuard guard(mutex_);
  return store_->Trim(images_max);
}

Progress Database::CheckpointPart(uint32_t frames_max) {
  const WorkerGuard guard(mutex_);
  if (spec_.max_frame == 0) return Progress::kDone;
  if (applying_) return Progress::kSpeculative;
  if (options_.page_file != nullptr) PageOut(frames_max);
  const uint32_t limit = Backfillable();
  const bool reaches = limit - backfilled_ <= frames_max;
  const uint32_t until = reaches ? limit : backfilled_ + frames_max;
  if (until > backfilled_) {
    Backfill(until);
    // Readers take the first before they look into the log, and writers of the header the second before it.
    __atomic_store_n(&Info()->backfill_attempted, backfilled_, __ATOMIC_SEQ_CST);
    __atomic_store_n(&Info()->backfilled, backfilled_, __ATOMIC_SEQ_CST);
  }
  if (!reaches) return Progress::kMore;
  if (!captured_.empty() || !IsLogUnread() || exclusive_[wal::kWriteLock] != nullptr) {
    FreeUnseen(frames_max);
    return IsLogUnread() ? Progress::kSpeculative : Progress::kReaders;
  }
  assert(std::memcmp(&pub_, &spec_, sizeof pub_) == 0);
  assert(frames_.size() == spec_.max_frame);
  Backfill(spec_.max_frame);
  for (Image* image : open_images_) image->max_frame_ = 0;
  backfilled_ = 0;
  paged_out_ = 0;
  sweep_ = {};
  frames_.clear();
  if (frames_.capacity() > 16 * wal::kRegionFrames) frames_.shrink_to_fit();
  main_.CutAbove(spec_.pages, &unused_);
  main_pages_ = spec_.pages;
  IndexHeader header = spec_;
  header.max_frame = 0;
  header.change++;
  header.salt[0]++;
  header.salt[1] = RandomWord();
  // The first frame clears region 0; until then nobody looks at it, because max_frame is 0.
  // Nobody reads, so nobody sees that the two do not fit for a moment.
  ResetMarks();
  WriteHeader(header);
  pub_ = spec_;
  return Progress::kDone;
}

// ---- what SQLite reads and writes

int Database::ReadMain(uint64_t offset, int bytes, uint8_t* out) {
  const uint64_t page = offset / kPageBytes + 1;
  const uint32_t within = static_cast<uint32_t>(offset % kPageBytes);
  if (within + static_cast<uint32_t>(bytes) > kPageBytes) return SQLITE_IOERR_READ;  // SQLite reads no more than a page
  PageRef ref = kNoPage;
  bool exists;
  {
    const WorkerGuard guard(mutex_);
    exists = page <= main_pages_;
    if (exists) ref = main_.Get(static_cast<uint32_t>(page));
  }
  if (ref == kNoPage) {
    std::memset(out, 0, static_cast<size_t>(bytes));
    return exists ? SQLITE_OK : SQLITE_IOERR_SHORT_READ;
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
  PageRef ref;
  {
    const WorkerGuard guard(mutex_);
    if (index >= frames_.size() || frames_[index].page == kNoPage) {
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
    ref = frames_[index].page;
    // PageOut may free it as soon as the mutex is.
    if (options_.page_file != nullptr && !IsOnDisk(ref)) {
      store_->Read(ref, within - wal::kFrameHeaderBytes, left, out);
      return SQLITE_OK;
    }
  }
  return ReadImage(ref, within - wal::kFrameHeaderBytes, left, out) ? SQLITE_OK : kUnreadable;
}

int Database::WriteWal(uint64_t offset, int bytes, const uint8_t* data) {
  const WorkerGuard guard(mutex_);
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
    if (CommandBytes(index + 1 - spec_.max_frame) > options_.command_bytes_max) {
      // Before its commit, a spill: only "disk full" makes SQLite roll back whatever state the statement is in.
      writer->too_big = true;
      return commits ? SQLITE_TOOBIG : SQLITE_FULL;
    }
    // In a deleted database BEGIN IMMEDIATE itself mends the size in page 1. The deletion follows that commit.
    if (commits && writer->delete_requested && !(index == spec_.max_frame && IsDeletedIn(spec_))) {
      writer->delete_refused = true;
      return SQLITE_ERROR;
    }
    if (index == frames_.size()) frames_.push_back(Frame{{}, kNoPage});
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
  if (frame.page != kNoPage) {
    store_->Overwrite(frame.page, data);
    return SQLITE_OK;
  }
  frame.page = store_->Add(data);
  return frame.page == kNoPage ? SQLITE_NOMEM : SQLITE_OK;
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
      file->too_big = false;
      stated_pages_ = 0;
    }
  }
  const bool is_reading = file->shared >> wal::kFirstReadLock != 0;
  if (is_reading && !was_reading) {
    // SQLite looks at the header again after the lock, and gives up if it is another one: it reads SPEC as it is now, or
    // PUB as it is now, if it was asked to (Statement::Begin, on the loop, where PUB cannot move meanwhile).
    file->pub_frame = pub_.max_frame;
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

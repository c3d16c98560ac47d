// See vfs.h. Here: how a leader's transactions become FRAMES commands, and how a follower applies those.
#include <algorithm>
#include <bit>
#include <cassert>
#include <cstring>
#include <new>
#include <string_view>
#include <utility>

#include "sql_memory.h"
#include "vfs.h"

namespace vfs {

using wal::GetBigEndian32;
using wal::IndexHeader;
using wal::kPageBytes;
using wal::PutBigEndian32;

namespace {

constexpr uint64_t Pad8(uint64_t n) { return (n + 7) & ~static_cast<uint64_t>(7); }

// So many a transaction may always write, and a database have unpublished without being counted: small ones go on, and pay nothing.
constexpr uint32_t kOwnFrames = sql_memory::kOwnBytes / kPageBytes;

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

// ---- leader

// The open write transaction has ended. What SQLite has committed is what the shared header says, never the number of
// frames: a statement that failed after its pages were spilled leaves frames behind the commit frame.
void Database::OnWriteUnlocked() {
  const IndexHeader header = Headers()[0];
  if (header.max_frame == spec_.max_frame) {
    CutFrames(spec_.max_frame);  // rolled back, or nothing was written
    CountUnpublished();
    return;
  }
  assert(header.max_frame > spec_.max_frame);
  assert(frames_.size() >= header.max_frame);
  assert(GetBigEndian32(frames_[header.max_frame - 1].header + wal::kFrameSizeOffset) == header.pages);
  captured_.push_back({header, spec_.max_frame + 1, header.max_frame, header.pages < spec_.pages});
  CutFrames(header.max_frame);
  CountUnpublished();
  if (pub_.max_frame == 0) {
    // The first frame of a log brings new salts. A snapshot must have those of the log, also the one before it.
    std::memcpy(pub_.salt, header.salt, sizeof pub_.salt);
    wal::SetChecksum(&pub_);
  }
  spec_ = header;
}

void Database::CountUnpublished() {
  const int64_t frames = static_cast<int64_t>(frames_.size()) - pub_.max_frame;
  const int64_t bytes = std::max<int64_t>(0, frames - kOwnFrames) * kPageBytes;
  if (bytes != unpublished_bytes_)
    options_.unpublished_bytes->fetch_add(bytes - std::exchange(unpublished_bytes_, bytes), std::memory_order_relaxed);
}

// Only the others count: a transaction that has the node to itself is never refused for less than command_bytes_max.
TooBig Database::WhyNotWrite(uint64_t frames) const {
  if (CommandBytes(frames) > options_.command_bytes_max) return TooBig::kAlone;
  if (frames <= kOwnFrames || spec_.max_frame + frames <= frames_.size()) return TooBig::kNo;  // or written again
  const int64_t of_others = options_.unpublished_bytes->load(std::memory_order_relaxed) - unpublished_bytes_;
  return of_others > options_.sql_memory_bytes_max ? TooBig::kBesideOthers : TooBig::kNo;
}

uint64_t Database::CommandBytes(uint64_t frames) const {
  return 8 + Pad8(name_.size() + 1) + 24 + frames * (8 + kPageBytes);
}

// These frames in order, without those that a later one of the same page replaces: several transactions write the same
// pages, and one does after its cache was spilled. Nor pages behind the end of the database, which a spill writes after ROLLBACK TO:
// C dqlite before 1.18.2 takes the highest number for the size (raft-wire §5.2), and makes no checkpoint of what has holes.
size_t Database::CollectImages(uint32_t first_frame, uint32_t last_frame) {
  images_.clear();
  const uint32_t count = last_frame - first_frame + 1;
  const uint32_t mask = std::bit_ceil(2 * count) - 1;  // open addressing, at most half full
  const int shift = std::countl_zero(mask);
  seen_.assign(mask + 1, 0);
  const uint32_t size = GetBigEndian32(frames_[last_frame - 1].header + wal::kFrameSizeOffset);
  for (uint32_t frame = last_frame; frame >= first_frame; frame--) {
    const uint32_t page_number = GetBigEndian32(frames_[frame - 1].header);
    if (page_number > size && frame != last_frame) continue;  // a command has at least one
    // Scattered: pages come in runs, and each of a run that fell on another would walk all of that.
    uint32_t slot = (page_number * 2654435769u) >> shift;
    while (seen_[slot] != 0 && seen_[slot] != page_number) slot = (slot + 1) & mask;
    if (seen_[slot] == page_number) continue;
    seen_[slot] = page_number;
    images_.push_back(frame);
  }
  std::ranges::reverse(images_);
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
  CountUnpublished();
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
  for (; frames_.size() > pub_.max_frame; frames_.pop_back()) {
    if (frames_.back().page != kNoPage) unused_.push_back(frames_.back().page);
  }
  WriteHeader(pub_);
  CountUnpublished();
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

}  // namespace vfs

// See image.h.
#include "image.h"

#include <algorithm>
#include <cstring>
#include <string_view>
#include <utility>

namespace vfs {

using wal::IndexHeader;
using wal::kPageBytes;
using wal::PutBigEndian32;

// Of each of our databases: 0 the magic · 16 pages of 4096 bytes · 18 written and read with a WAL.
constexpr std::string_view kFileBeginning("SQLite format 3\0\x10\0\2\2", 20);
static_assert(kPageBytes == 0x1000);

Image::Image(std::shared_ptr<Database> database) : database_(std::move(database)) {
  const WorkerGuard guard(database_->mutex_);
  max_frame_ = database_->pub_.max_frame;
  pages_ = database_->pub_.pages;
  expected_ = database_->pub_checksum_;
  database_->open_images_.push_back(this);
}

Image::~Image() { Close(); }

std::shared_ptr<Database> Image::Close() {
  if (database_ == nullptr) return nullptr;
  {
    const WorkerGuard guard(database_->mutex_);
    std::erase(database_->open_images_, this);
    if (kept_.count > 0) database_->abandoned_.push_back(std::exchange(kept_, {}));
  }
  return std::exchange(database_, nullptr);
}

uint64_t Image::KeptBytes() const {
  const WorkerGuard guard(database_->mutex_);
  // Beside a long reader those that replace them stay in the log.
  const uint32_t later_frames = database_->pub_.max_frame - std::max(max_frame_, database_->backfilled_);
  return std::min(bytes() - offset_, (uint64_t{kept_.count} + later_frames) * wal::kPageBytes);
}

size_t Image::Read(uint8_t* out, size_t bytes) {
  if (failure_ != 0) return failure_;
  size_t done = 0;
  while (database_ != nullptr && done < bytes && offset_ < this->bytes()) {
    const uint32_t page = static_cast<uint32_t>(offset_ / kPageBytes) + 1;
    const uint32_t within = static_cast<uint32_t>(offset_ % kPageBytes);
    const uint32_t part = static_cast<uint32_t>(std::min<size_t>(bytes - done, kPageBytes - within));
    PageRef ref;
    {
      const WorkerGuard guard(database_->mutex_);
      ref = kept_.table.Get(page);
      if (ref == kNoPage) {
        const uint32_t frame = database_->FindFrame(page, max_frame_);
        ref = frame != 0 ? database_->frames_[frame - 1].page : database_->main_.Get(page);
      }
    }
    if (ref == kNoPage || ref == KeptPages::kNeverWritten) {
      std::memset(out + done, 0, part);  // never written: the page at the pending byte
    } else if (page == 1) {
      uint8_t first[kPageBytes];
      database_->store_->Read(ref, 0, kPageBytes, first);
      // Whatever an entry has put there: the snapshot would replace the log, and then keep the node from starting.
      std::memcpy(first, kFileBeginning.data(), kFileBeginning.size());
      PutBigEndian32(first + 28, pages_);
      std::memcpy(out + done, first + within, part);
    } else if (!database_->ReadImage(ref, within, part, out + done)) {
      return failure_ = kFailed;
    }
    done += part;
    offset_ += part;
    if (kept_.count > 0 && within + part == kPageBytes) {
      const WorkerGuard guard(database_->mutex_);
      database_->LetGo(&kept_, page);
    }
  }
  if (!expected_) return done;
  read_.Append(out, done);
  if (offset_ == this->bytes() && read_.value() != expected_) return failure_ = kChanged;
  return done;
}

Restore::Restore(std::string name, uint64_t bytes, const Options& options)
    : database_(std::make_shared<Database>(std::move(name), options)), bytes_(bytes) {
  page_.reserve(kPageBytes);
}

const char* Restore::Write(const uint8_t* chunk, size_t bytes) {
  if (problem_ == nullptr) problem_ = Add(chunk, bytes);
  if (database_ != nullptr) database_->store_->WriteOut();
  return problem_;
}

const char* Restore::Add(const uint8_t* chunk, size_t bytes) {
  if (database_ == nullptr) return "already finished";
  if (bytes > bytes_ - written_) return "more content than announced";
  checksum_.Append(chunk, bytes);
  while (bytes > 0) {
    const uint8_t* image = chunk;
    size_t part = kPageBytes;
    if (!page_.empty() || bytes < kPageBytes) {
      part = std::min(bytes, kPageBytes - page_.size());
      page_.insert(page_.end(), chunk, chunk + part);
      image = page_.data();
    }
    if (page_.empty() || page_.size() == kPageBytes) {
      const uint64_t page = written_ / kPageBytes + 1;
      if (page > INT32_MAX) return "more pages than a database can have";
      PageRef ref = database_->store_->Add(image);
      if (ref == kNoPage) return "no memory";
      if (page != 1) ref = database_->store_->PageOut(ref);
      const PageRef before = database_->main_.Set(static_cast<uint32_t>(page), ref);
      if (before != kNoPage) database_->store_->Free(before);
      page_.clear();
    }
    chunk += part;
    bytes -= part;
    written_ += part;
  }
  return nullptr;
}

std::shared_ptr<Database> Restore::Finish(const char** error) {
  *error = problem_;
  if (problem_ != nullptr) return nullptr;
  if (database_ == nullptr) *error = "already finished";
  else if (written_ != bytes_) *error = "less content than announced";
  else if (bytes_ == 0 || bytes_ % kPageBytes != 0) *error = "not a whole number of pages";
  if (*error != nullptr) return nullptr;
  uint32_t pages = static_cast<uint32_t>(bytes_ / kPageBytes);
  constexpr uint8_t kEmptyLeaf[] = {0x0d, 0, 0, 0, 0};  // of a table: no free block, no cell
  uint8_t header[100 + sizeof kEmptyLeaf];
  database_->store_->Read(database_->main_.Get(1), 0, sizeof header, header);
  if (std::memcmp(header, kFileBeginning.data(), kFileBeginning.size()) != 0) {
    *error = "page 1 is not that of an SQLite database in WAL mode with pages of 4096 bytes";
    return nullptr;
  }
  // Page 1 has the size (raft-wire §5.2). With pages behind that a leader would keep them, and its followers would not.
  // No size and no schema: it was deleted, and C 1.11 has kept its pages.
  const bool is_deleted = wal::GetBigEndian32(header + 28) == 0 && std::memcmp(header + 100, kEmptyLeaf, sizeof kEmptyLeaf) == 0;
  const uint32_t stated = is_deleted ? 1 : wal::GetBigEndian32(header + 28);
  const bool is_valid = is_deleted || (stated > 0 && std::memcmp(header + 24, header + 92, 4) == 0);  // SQLite's file format, §1.3.7
  if (is_valid && stated < pages) {
    pages = stated;
    database_->main_.CutAbove(pages, &database_->unused_);
    checksum_.Apply({pages, {}});
  }
  if (stated != pages) checksum_.Forget();
  database_->main_pages_ = pages;
  IndexHeader index = database_->spec_;
  index.pages = pages;
  database_->WriteHeader(index);
  database_->pub_ = database_->spec_;
  database_->pub_checksum_ = checksum_.value();
  database_->checksum_ = std::move(checksum_);
  return std::move(database_);
}

}  // namespace vfs

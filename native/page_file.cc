// See page_file.h.
#include "page_file.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <bit>
#include <cassert>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <map>
#include <system_error>
#include <unordered_set>

#include "crc32.h"
#include "wal.h"

namespace vfs {

using wal::kPageBytes;

namespace {

// Less is no room: a checkpoint or two would fill the disk again.
constexpr off_t kRoomBytesMin = 8 << 20;

bool IsNoRoom(int error) { return error == ENOSPC || error == EDQUOT; }
std::string TextOf(int error) { return std::generic_category().message(error); }
off_t OffsetOf(uint64_t pages) { return static_cast<off_t>(pages * kPageBytes); }

}  // namespace

// The images of one database. It has whole chunks, so that all its room goes back with it.
class PageFile::Store final : public PageStore {
 public:
  explicit Store(std::shared_ptr<PageFile> file) : file_(std::move(file)) {}

  ~Store() override {
    for (const PageRef ref : in_memory_) FreeMemory(ref);
    for (auto chunk = chunks_.begin(); chunk != chunks_.end();) {
      const uint32_t first = chunk->first;
      uint32_t count = 0;
      for (; chunk != chunks_.end() && chunk->first == first + count; ++chunk) count++;
      file_->GiveBack(first, count);
    }
  }

  PageRef Add(const uint8_t* image) override {
    const std::lock_guard guard(file_->mutex_);
    const PageRef ref = file_->memory_->Add(image);
    if (ref != kNoPage) in_memory_.insert(ref);
    return ref;
  }

  void Overwrite(PageRef ref, const uint8_t* image) override {
    assert(!IsOnDisk(ref));
    file_->memory_->Overwrite(ref, image);
  }

  void Read(PageRef ref, uint32_t offset, uint32_t bytes, uint8_t* out) const override {
    assert(!IsOnDisk(ref));
    file_->memory_->Read(ref, offset, bytes, out);
  }

  void Free(PageRef ref) override {
    if (!IsOnDisk(ref)) {
      in_memory_.erase(ref);
      return FreeMemory(ref);
    }
    const uint32_t chunk = PlaceOf(ref) / kChunkPages, within = PlaceOf(ref) % kChunkPages;
    Places& taken = chunks_.at(chunk);
    taken[within / 64] &= ~(uint64_t{1} << within % 64);
    on_disk_--;
    if (taken != Places{}) {
      with_room_.insert(chunk);
      return;
    }
    chunks_.erase(chunk);
    with_room_.erase(chunk);
    file_->GiveBack(chunk, 1);
  }

  uint64_t Pages() const override { return in_memory_.size() + on_disk_; }
  uint64_t PagesOnDisk() const override { return on_disk_; }

  // To the first free place: what is written together stays together, and the last chunks become empty.
  PageRef PageOut(PageRef ref) override {
    if (!file_->WantsImages()) return ref;
    if (with_room_.empty()) {
      uint32_t fresh = 0;
      if (!file_->TakeChunk(&fresh)) return ref;
      chunks_.emplace(fresh, Places{});
      with_room_.insert(fresh);
    }
    const uint32_t chunk = *with_room_.begin();
    Places& taken = chunks_.at(chunk);
    const uint32_t within = FirstFree(taken), place = chunk * kChunkPages + within;
    uint8_t image[kPageBytes];
    Read(ref, 0, kPageBytes, image);
    if (!file_->Write(place, image)) return ref;
    taken[within / 64] |= uint64_t{1} << within % 64;
    if (FirstFree(taken) == kChunkPages) with_room_.erase(chunk);
    on_disk_++;
    Free(ref);
    return PageRef{Crc32(0, image, kPageBytes)} << 32 | PageRef{place} << 1 | 1;
  }

  bool ReadFromDisk(PageRef ref, uint32_t offset, uint32_t bytes, uint8_t* out) const override {
    uint8_t image[kPageBytes];
    if (!file_->Read(PlaceOf(ref), static_cast<uint32_t>(ref >> 32), image)) return false;
    std::memcpy(out, image + offset, bytes);
    return true;
  }

 private:
  using Places = std::array<uint64_t, kChunkPages / 64>;  // of a chunk, a bit each

  static uint32_t PlaceOf(PageRef ref) { return static_cast<uint32_t>(ref) >> 1; }

  // kChunkPages: none.
  static uint32_t FirstFree(const Places& taken) {
    uint32_t within = 0;
    for (const uint64_t word : taken) {
      within += static_cast<uint32_t>(std::countr_one(word));
      if (word != UINT64_MAX) break;
    }
    return within;
  }

  void FreeMemory(PageRef ref) {
    const std::lock_guard guard(file_->mutex_);
    file_->memory_->Free(ref);
  }

  const std::shared_ptr<PageFile> file_;
  std::unordered_set<PageRef> in_memory_;
  std::map<uint32_t, Places> chunks_;
  std::set<uint32_t> with_room_;  // of chunks_
  uint64_t on_disk_ = 0;
};

// Not O_TMPFILE, which some file systems lack. After a crash between the two calls the next start deletes it, as every
// name that begins so (disk-format §5).
int PageFile::CreateIn(const std::string& dir) {
  std::string path = dir + "/tmp-pages-XXXXXX";
  const int descriptor = mkostemp(path.data(), O_CLOEXEC);
  if (descriptor < 0) return -errno;
  if (unlink(path.c_str()) == 0) return descriptor;
  const int error = errno;
  close(descriptor);
  return -error;
}

PageFile::PageFile(int descriptor, uint64_t memory_bytes_max)
    : descriptor_(descriptor), memory_pages_max_(memory_bytes_max / kPageBytes) {}

PageFile::~PageFile() { Close(); }

void PageFile::Close() {
  if (descriptor_ >= 0) close(descriptor_);
  descriptor_ = -1;
}

std::unique_ptr<PageStore> PageFile::MakeStore() { return std::make_unique<Store>(shared_from_this()); }

std::string PageFile::failure() const {
  const std::lock_guard guard(mutex_);
  return failure_;
}

void PageFile::Fail(const std::string& what) {
  const std::lock_guard guard(mutex_);
  if (failure_.empty()) failure_ = what;
}

uint64_t PageFile::ExcessBytes() const {
  const std::lock_guard guard(mutex_);
  return (std::max(memory_->Pages(), memory_pages_max_) - memory_pages_max_) * kPageBytes;
}

bool PageFile::WantsImages() const {
  const std::lock_guard guard(mutex_);
  return memory_->Pages() > memory_pages_max_ && !is_paused_ && !lacks_room_ && failure_.empty();
}

// By taking it, behind the last chunk: what the system tells of free blocks knows no quota.
bool PageFile::FindRoom() {
  if (!lacks_room_) return true;
  const off_t end = OffsetOf(uint64_t{chunks_} * kChunkPages);  // only the loop adds any
  // Any other refusal is that of a file system which cannot tell, or one that the next write meets, too.
  lacks_room_ = fallocate(descriptor_, 0, end, kRoomBytesMin) != 0 && IsNoRoom(errno);
  if (ftruncate(descriptor_, end) != 0 && !IsNoRoom(errno)) Fail("cannot shorten it: " + TextOf(errno));
  return !lacks_room_;
}

bool PageFile::TakeChunk(uint32_t* chunk) {
  const std::lock_guard guard(mutex_);
  if (!free_chunks_.empty()) {
    *chunk = free_chunks_.extract(free_chunks_.begin()).value();
    return true;
  }
  if (chunks_ == kChunksMax) {
    if (failure_.empty()) failure_ = "it has reached 8 TiB";
    return false;
  }
  *chunk = chunks_++;
  return true;
}

void PageFile::GiveBack(uint32_t first_chunk, uint32_t count) {
  // A file system that makes no holes keeps the room, for the next images.
  fallocate(descriptor_, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, OffsetOf(uint64_t{first_chunk} * kChunkPages),
            OffsetOf(uint64_t{count} * kChunkPages));
  const std::lock_guard guard(mutex_);
  for (uint32_t i = 0; i < count; i++) free_chunks_.insert(first_chunk + i);
}

bool PageFile::Write(uint32_t place, const uint8_t* image) {
  for (uint32_t done = 0; done < kPageBytes;) {
    const ssize_t bytes = pwrite(descriptor_, image + done, kPageBytes - done, OffsetOf(place) + done);
    if (bytes > 0) {
      done += static_cast<uint32_t>(bytes);
      continue;
    }
    const int error = bytes == 0 ? ENOSPC : errno;
    if (error == EINTR) continue;
    if (IsNoRoom(error)) lacks_room_ = true;
    else Fail("cannot write a page: " + TextOf(error));
    return false;
  }
  return true;
}

bool PageFile::Read(uint32_t place, uint32_t checksum, uint8_t* image) {
  uint32_t done = 0;
  while (done < kPageBytes) {
    const ssize_t bytes = pread(descriptor_, image + done, kPageBytes - done, OffsetOf(place) + done);
    if (bytes == 0) break;
    if (bytes > 0) {
      done += static_cast<uint32_t>(bytes);
    } else if (const int error = errno; error != EINTR) {
      Fail("cannot read a page: " + TextOf(error));
      return false;
    }
  }
  if (done == kPageBytes && Crc32(0, image, kPageBytes) == checksum) return true;
  Fail("a page is not what was written");
  return false;
}

}  // namespace vfs

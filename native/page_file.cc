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
#include <system_error>
#include <unordered_set>
#include <utility>

#include "crc32.h"
#include "wal.h"

namespace vfs {

using wal::kPageBytes;

namespace {

// Less is no room: a checkpoint or two would fill the disk again.
constexpr off_t kRoomBytesMin = 8 << 20;
// Images of one write. The loop may wait while they are copied.
constexpr uint32_t kNeighboursMax = 32;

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
      for (uint32_t i = 0; i < count; i++) file_->Forget((first + i) * kChunkPages, kChunkPages);
      file_->GiveBack(first, count);
    }
  }

  Room TakeRoom() override {
    const std::lock_guard guard(file_->mutex_);
    const Room room = file_->memory_->TakeRoom();
    if (room.ref != kNoPage) in_memory_.insert(room.ref);
    return room;
  }

  void Fill(Room room, const uint8_t* image) override {
    assert(!IsOnDisk(room.ref));
    file_->memory_->Fill(room, image);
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
    file_->Forget(PlaceOf(ref), 1);
    const uint32_t chunk = PlaceOf(ref) / kChunkPages, within = PlaceOf(ref) % kChunkPages;
    Places& taken = chunks_.at(chunk);
    taken[within / 64] &= ~(uint64_t{1} << within % 64);
    placed_--;
    if (taken != Places{}) {
      with_room_.insert(chunk);
      return;
    }
    chunks_.erase(chunk);
    with_room_.erase(chunk);
    file_->GiveBack(chunk, 1);
  }

  uint64_t Pages() const override { return in_memory_.size() + placed_; }
  uint64_t PagesOnDisk() const override { return placed_ - unwritten; }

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
    taken[within / 64] |= uint64_t{1} << within % 64;
    if (FirstFree(taken) == kChunkPages) with_room_.erase(chunk);
    placed_++;
    in_memory_.erase(ref);
    file_->Queue(place, {ref, this});
    return PageRef{Crc32(0, image, kPageBytes)} << 32 | PageRef{place} << 1 | 1;
  }

  void WriteOut() override {
    if (file_->QueuedBytes() > 0) file_->CallWriter();
  }

  bool ReadFromDisk(PageRef ref, uint32_t offset, uint32_t bytes, uint8_t* out) const override {
    uint8_t image[kPageBytes];
    if (!file_->Read(PlaceOf(ref), static_cast<uint32_t>(ref >> 32), image)) return false;
    std::memcpy(out, image + offset, bytes);
    return true;
  }

  std::atomic<uint64_t> unwritten = 0;  // of those that have a place; the file counts them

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
  uint64_t placed_ = 0;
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

PageFile::PageFile(int descriptor, uint64_t memory_bytes_max, Writer writer)
    : descriptor_(descriptor),
      memory_pages_max_(memory_bytes_max / kPageBytes),
      writer_(std::move(writer)),
      neighbours_(kNeighboursMax * kPageBytes) {}

PageFile::~PageFile() { Close(); }

void PageFile::Close() {
  if (descriptor_ >= 0) close(descriptor_);
  descriptor_ = -1;
  writer_ = nullptr;
}

std::unique_ptr<PageStore> PageFile::MakeStore() { return std::make_unique<Store>(shared_from_this()); }

std::string PageFile::failure() const {
  const std::lock_guard guard(mutex_);
  return failure_;
}

int PageFile::failure_errno() const {
  const std::lock_guard guard(mutex_);
  return failure_errno_;
}

void PageFile::Fail(const std::string& what, int error) {
  const std::lock_guard guard(mutex_);
  if (!failure_.empty()) return;
  failure_ = error == 0 ? what : what + ": " + TextOf(error);
  failure_errno_ = error;
}

uint64_t PageFile::ExcessBytes() const {
  const std::lock_guard guard(mutex_);
  return (std::max(memory_->Pages(), memory_pages_max_) - memory_pages_max_) * kPageBytes;
}

uint64_t PageFile::QueuedBytes() const {
  const std::lock_guard guard(mutex_);
  return queued_.size() * kPageBytes;
}

bool PageFile::WantsImages() const {
  const std::lock_guard guard(mutex_);
  return memory_->Pages() - queued_.size() > memory_pages_max_ && MayWrite();
}

// By taking it, behind the last chunk: what the system tells of free blocks knows no quota.
void PageFile::FindRoom() {
  if (!lacks_room_) return;
  std::unique_lock lock(mutex_);
  const off_t end = OffsetOf(uint64_t{chunks_} * kChunkPages);  // nothing is written meanwhile
  lock.unlock();
  // Any other refusal is that of a file system which cannot tell, or one that the next write meets, too.
  const bool has_room = fallocate(descriptor_, 0, end, kRoomBytesMin) == 0 || !IsNoRoom(errno);
  if (ftruncate(descriptor_, end) != 0 && !IsNoRoom(errno)) Fail("cannot shorten it", errno);
  lacks_room_ = !has_room;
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
  {
    const std::lock_guard guard(mutex_);
    given_back_.emplace_back(first_chunk, count);
  }
  CallWriter();
}

void PageFile::Queue(uint32_t place, Unwritten image) {
  const std::lock_guard guard(mutex_);
  queued_.emplace(place, image);
  image.owner->unwritten++;
}

void PageFile::Forget(uint32_t first_place, uint32_t count) {
  const std::lock_guard guard(mutex_);
  for (ByPlace* images : {&queued_, &stranded_}) {
    auto image = images->lower_bound(first_place);
    while (image != images->end() && image->first - first_place < count) image = Release(images, image);
  }
}

PageFile::ByPlace::iterator PageFile::Release(ByPlace* images, ByPlace::iterator image) {
  memory_->Free(image->second.in_memory);
  image->second.owner->unwritten--;
  return images->erase(image);
}

bool PageFile::Read(uint32_t place, uint32_t checksum, uint8_t* image) {
  {
    const std::lock_guard guard(mutex_);
    for (const ByPlace* images : {&queued_, &stranded_}) {
      const auto found = images->find(place);
      if (found == images->end()) continue;
      memory_->Read(found->second.in_memory, 0, kPageBytes, image);
      return true;
    }
  }
  uint32_t done = 0;
  while (done < kPageBytes) {
    const ssize_t bytes = pread(descriptor_, image + done, kPageBytes - done, OffsetOf(place) + done);
    if (bytes == 0) break;
    if (bytes > 0) {
      done += static_cast<uint32_t>(bytes);
    } else if (const int error = errno; error != EINTR) {
      Fail("cannot read a page", error);
      return false;
    }
  }
  if (done == kPageBytes && Crc32(0, image, kPageBytes) == checksum) return true;
  Fail("a page is not what was written");
  return false;
}

// ------------------------------------------------------------------------------------------------- the writer

void PageFile::CallWriter() {
  if (!writer_) return Work();
  if (is_writer_called_.exchange(true)) return;
  const auto job = [self = shared_from_this()] {
    self->is_writer_called_ = false;
    self->Work();
  };
  if (!writer_(job)) job();
}

// As much as there is now: what comes meanwhile has called again, and others may wait for the end of this job.
void PageFile::Work() {
  const std::lock_guard working(work_mutex_);
  MakeHoles();
  {
    // Or each time that the disk is full would leave more in memory, for good.
    const std::lock_guard guard(mutex_);
    if (MayWrite()) queued_.merge(stranded_);
  }
  for (size_t left = QueuedBytes() / kPageBytes; left > 0;) {
    const size_t written = WriteNeighbours();
    if (written == 0) return;
    left -= std::min(left, written);
  }
}

void PageFile::MakeHoles() {
  std::unique_lock lock(mutex_);
  for (const auto [first, count] : std::exchange(given_back_, {})) {
    lock.unlock();
    // A file system that makes no holes keeps the room, for the next images.
    fallocate(descriptor_, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, OffsetOf(uint64_t{first} * kChunkPages),
              OffsetOf(uint64_t{count} * kChunkPages));
    lock.lock();
    for (uint32_t i = 0; i < count; i++) free_chunks_.insert(first + i);
  }
}

// The first image and those right behind it, from a copy: their owners may free them meanwhile. 0: none is queued any more.
size_t PageFile::WriteNeighbours() {
  std::unique_lock lock(mutex_);
  if (!MayWrite()) stranded_.merge(queued_);
  if (queued_.empty()) return 0;
  const uint32_t first = queued_.begin()->first;
  uint32_t count = 0;
  for (auto& [place, image] : queued_) {
    if (place != first + count || count == kNeighboursMax) break;
    memory_->Read(image.in_memory, 0, kPageBytes, &neighbours_[size_t{count++} * kPageBytes]);
    image.is_being_written = true;
  }
  lock.unlock();
  const bool is_written = Write(first, neighbours_.data(), size_t{count} * kPageBytes);
  lock.lock();
  if (!is_written) stranded_.merge(queued_);
  for (auto image = queued_.lower_bound(first); image != queued_.end() && image->first < first + count;)
    image = image->second.is_being_written ? Release(&queued_, image) : std::next(image);
  return count;
}

bool PageFile::Write(uint32_t place, const uint8_t* images, size_t bytes) {
  for (size_t done = 0; done < bytes;) {
    const ssize_t written = pwrite(descriptor_, images + done, bytes - done, OffsetOf(place) + static_cast<off_t>(done));
    if (written > 0) {
      done += static_cast<size_t>(written);
      continue;
    }
    const int error = written == 0 ? ENOSPC : errno;
    if (error == EINTR) continue;
    if (IsNoRoom(error)) lacks_room_ = true;
    else Fail("cannot write a page", error);
    return false;
  }
  return true;
}

}  // namespace vfs

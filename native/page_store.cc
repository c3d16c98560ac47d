// See page_store.h.
#include "page_store.h"

#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cassert>
#include <cstring>
#include <new>
#include <unordered_set>

#include "wal.h"

// ASan knows only malloc: it is told which pages are free.
#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#else
#define ASAN_POISON_MEMORY_REGION(begin, bytes) static_cast<void>(0)
#define ASAN_UNPOISON_MEMORY_REGION(begin, bytes) static_cast<void>(0)
#endif

namespace vfs {

namespace {

using wal::kPageBytes;

// Memory for page images, straight from the system. Not from malloc: it leaves a gap beside each aligned block, which buffers
// that pass through then touch, and a growing database took 1.4 times its size. Any thread.
namespace slabs {

// Size and alignment.
constexpr size_t kBytes = 1 << 20;

// Free ones, for all databases of the process: a checkpoint frees what the next transactions need, and the first touch of fresh
// memory costs more than a copy. More are given back.
class Spares {
 public:
  ~Spares() {
    while (void* slab = Take()) munmap(slab, kBytes);
  }
  void* Take() {
    for (std::atomic<void*>& place : places_) {
      if (void* slab = place.exchange(nullptr)) return slab;
    }
    return nullptr;
  }
  bool Keep(void* slab) {
    for (std::atomic<void*>& place : places_) {
      void* none = nullptr;
      if (place.compare_exchange_strong(none, slab)) return true;
    }
    return false;
  }

 private:
  static constexpr size_t kSlabsMax = 8;
  std::array<std::atomic<void*>, kSlabsMax> places_{};
};
Spares spares;

// A fresh one. nullptr: no memory.
void* Map() {
  // Just enough to hold an aligned one. Mappings grow downwards, so that joins the one before: a process may have only 65,530.
  const size_t more = kBytes - static_cast<size_t>(getpagesize());
  void* const mapped = mmap(nullptr, kBytes + more, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (mapped == MAP_FAILED) return nullptr;
  const size_t below = -reinterpret_cast<uintptr_t>(mapped) % kBytes;
  uint8_t* const slab = static_cast<uint8_t*>(mapped) + below;
  if (below > 0) munmap(mapped, below);
  if (below < more) munmap(slab + kBytes, more - below);
  // Node forks for each child process, on the loop: copying the tables of these pages held it for 50 ms a gigabyte. Refused: so it does.
  madvise(slab, kBytes, MADV_DONTFORK);
  return slab;
}

void Free(void* slab) {
  ASAN_UNPOISON_MEMORY_REGION(slab, kBytes);
  if (!spares.Keep(slab)) munmap(slab, kBytes);
}

}  // namespace slabs

// Images in slabs of 256 pages. Freed pages are used again last in, first out: the first touch of fresh memory costs
// more than the copy. A slab that is empty is given back unless it is the only one with room.
class MemoryPageStore final : public PageStore {
 public:
  ~MemoryPageStore() override {
    for (Slab* slab : slabs_) slabs::Free(slab);
  }

  Room TakeRoom() override {
    if (partial_ == nullptr && !AddSlab()) return {kNoPage};
    Slab* slab = partial_;
    if (slab->trimmed < slab->freed) untrimmed_--;
    else if (slab->trimmed > 0) slab->trimmed--;
    const bool is_unused = slab->freed == 0;
    const size_t number = is_unused ? 1 + slab->used : slab->free[--slab->freed];
    uint8_t* const page = slab->Page(number);
    if (++slab->used == kSlabPages) Unlink(slab);
    ASAN_UNPOISON_MEMORY_REGION(page, kPageBytes);
    pages_++;
    return {reinterpret_cast<PageRef>(page), is_unused && slab->touches_ahead && number % kPagesTouchedAtOnce == 0};
  }

  void Fill(Room room, const uint8_t* image) override {
    constexpr int kPopulateWrite = 23;  // older headers lack MADV_POPULATE_WRITE
    void* const page = reinterpret_cast<void*>(room.ref);
    // Refused, before Linux 5.14: then by faults.
    if (room.begins_fresh_memory) madvise(page, kPagesTouchedAtOnce * kPageBytes, kPopulateWrite);
    std::memcpy(page, image, kPageBytes);
  }

  void Read(PageRef ref, uint32_t offset, uint32_t bytes, uint8_t* out) const override {
    std::memcpy(out, reinterpret_cast<const uint8_t*>(ref) + offset, bytes);
  }

  uint64_t Pages() const override { return pages_; }
  uint64_t Releases() const override { return releases_; }

  void Free(PageRef ref) override {
    Slab* slab = reinterpret_cast<Slab*>(ref & ~static_cast<PageRef>(kSlabBytes - 1));
    slab->free[slab->freed++] = static_cast<uint8_t>(ref % kSlabBytes / kPageBytes);
    ASAN_POISON_MEMORY_REGION(reinterpret_cast<void*>(ref), kPageBytes);
    untrimmed_++;
    pages_--;
    if (slab->used-- == kSlabPages) Link(slab);
    if (slab->used == 0 && (slab->next != nullptr || slab->previous != nullptr)) {
      Unlink(slab);
      untrimmed_ -= slab->freed - slab->trimmed;
      slabs_.erase(slab);
      slabs::Free(slab);
      releases_++;
    }
  }

  // One page that stays keeps its slab: without this an UPDATE of nearly all rows would leave a database twice in memory.
  bool Trim(uint64_t images_max, uint64_t images_kept) override {
    if (untrimmed_ <= images_kept || getpagesize() != kPageBytes) return false;  // a larger one would take its neighbours along
    const uint64_t left = untrimmed_ - std::min(images_max, untrimmed_ - images_kept);
    for (Slab* slab = partial_; untrimmed_ > left; slab = slab->next) {
      assert(slab != nullptr);
      untrimmed_ -= slab->freed - slab->trimmed;
      // With a comparison of its own: libc++'s sort of plain numbers brings that of long double along (scripts/symbols.mjs).
      std::sort(slab->free + slab->trimmed, slab->free + slab->freed, [](auto a, auto b) { return a < b; });
      while (slab->trimmed < slab->freed) {
        const size_t first = slab->free[slab->trimmed];
        size_t count = 0;
        for (; slab->trimmed < slab->freed && slab->free[slab->trimmed] == first + count; count++) slab->trimmed++;
        madvise(slab->Page(first), count * kPageBytes, MADV_DONTNEED);  // refused, for locked memory: it stays
      }
    }
    return true;
  }

 private:
  static constexpr size_t kSlabBytes = slabs::kBytes;
  static constexpr uint32_t kSlabPages = kSlabBytes / kPageBytes - 1;  // the first page is the slab's own
  // A fault for each took 5.4 µs a page, sixteen at once 3.3.
  static constexpr size_t kPagesTouchedAtOnce = 16;

  struct Slab {
    uint8_t* Page(size_t number) { return reinterpret_cast<uint8_t*>(this) + number * kPageBytes; }

    uint32_t used;
    uint32_t freed;    // so many numbers are in `free`; pages beyond used + freed were never handed out
    uint32_t trimmed;  // so many of them, from the first on, take no memory
    bool touches_ahead;
    Slab* next;  // among those with room
    Slab* previous;
    uint8_t free[kSlabPages];
  };
  static_assert(kSlabPages <= UINT8_MAX);

  bool AddSlab() {
    // There may be thousands of small databases: of its first one each touches only what it needs, and all of a spare is touched.
    const bool is_first = slabs_.empty();
    void* const spare = is_first ? nullptr : slabs::spares.Take();
    void* const memory = spare != nullptr ? spare : slabs::Map();
    if (memory == nullptr) return false;
    Slab* slab = new (memory) Slab{};
    slab->touches_ahead = spare == nullptr && !is_first;
    slabs_.insert(slab);
    Link(slab);
    return true;
  }
  void Link(Slab* slab) {
    slab->previous = nullptr;
    slab->next = partial_;
    if (partial_ != nullptr) partial_->previous = slab;
    partial_ = slab;
  }
  void Unlink(Slab* slab) {
    if (slab->previous != nullptr) slab->previous->next = slab->next;
    if (slab->next != nullptr) slab->next->previous = slab->previous;
    if (partial_ == slab) partial_ = slab->next;
    slab->next = slab->previous = nullptr;
  }

  std::unordered_set<Slab*> slabs_;
  Slab* partial_ = nullptr;
  uint64_t pages_ = 0;
  uint64_t releases_ = 0;
  uint64_t untrimmed_ = 0;  // freed pages that take memory
};

}  // namespace

std::unique_ptr<PageStore> MakeMemoryPageStore() { return std::make_unique<MemoryPageStore>(); }

PageRef PageTable::Set(uint32_t page_number, PageRef ref) {
  const uint32_t index = (page_number - 1) / kLeafPages;
  Leaf* leaf = LeafAt(index);
  if (leaf == nullptr) {
    while (leaves_.size() <= index) leaves_.push_back(nullptr);
    leaf = owned_.emplace_back(std::make_unique<Leaf>()).get();
    __atomic_store_n(&leaves_[index], leaf, __ATOMIC_RELEASE);
  }
  highest_ = std::max(highest_, page_number);
  // No exchange, which would be dearer: only one thread writes.
  std::atomic<PageRef>& place = (*leaf)[(page_number - 1) % kLeafPages];
  const PageRef before = place.load(std::memory_order_relaxed);
  place.store(ref, std::memory_order_release);
  return before;
}

void PageTable::CutAbove(uint32_t page_number, std::vector<PageRef>* cut) {
  if (highest_ <= page_number) return;
  const uint32_t first = page_number / kLeafPages;
  for (uint32_t index = first; index <= (highest_ - 1) / kLeafPages; index++) {
    Leaf* const leaf = LeafAt(index);
    for (uint32_t i = index == first ? page_number % kLeafPages : 0; leaf != nullptr && i < kLeafPages; i++) {
      if (const PageRef ref = (*leaf)[i].load(std::memory_order_relaxed); ref != kNoPage) cut->push_back(ref);
      (*leaf)[i].store(kNoPage, std::memory_order_relaxed);
    }
  }
  highest_ = page_number;
}

}  // namespace vfs

// Where page images are kept, and which one a page number has. Does not know what is in a page, the log, views or locks.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <memory>
#include <vector>

#include "stable_vector.h"

namespace vfs {

// Names one page image in a PageStore. Not an address.
using PageRef = uint64_t;
inline constexpr PageRef kNoPage = 0;
inline constexpr bool IsOnDisk(PageRef ref) { return (ref & 1) != 0; }

// Where page images live. Calls that change the set of images come one at a time; Fill, Read and ReadFromDisk may run beside them
// for images that stay. Every image begins in memory, and only there can it be filled, and read without fail.
class PageStore {
 public:
  virtual ~PageStore() = default;
  // kNoPage: no memory
  PageRef Add(const uint8_t* image) {
    const Room room = TakeRoom();
    if (room.ref != kNoPage) Fill(room, image);
    return room.ref;
  }
  // The same in two steps, of which the second takes the time: the first touch of memory. An image's own room may be filled again.
  struct Room {
    PageRef ref;
    bool begins_fresh_memory = false;
  };
  virtual Room TakeRoom() = 0;
  virtual void Fill(Room room, const uint8_t* image) = 0;
  virtual void Read(PageRef ref, uint32_t offset, uint32_t bytes, uint8_t* out) const = 0;
  virtual void Free(PageRef ref) = 0;
  virtual uint64_t Pages() const = 0;
  // Gives the memory of about so many freed images back to the system, which is dear to get again. False: there were
  // no more than it may keep.
  virtual bool Trim(uint64_t /*images_max*/, uint64_t /*images_kept*/) { return false; }
  // How often Free has given a megabyte back by itself, which takes as long as to free a thousand images.
  virtual uint64_t Releases() const { return 0; }

  // --- of a store that has a disk (page_file.h)
  // The image is to leave memory if that is short and the disk takes any. Returns its name from now on. Loop thread.
  virtual PageRef PageOut(PageRef ref) { return ref; }
  // Behind some of those: they are written now. To wake a thread for each would take longer than all else.
  virtual void WriteOut() {}
  [[nodiscard]] virtual bool ReadFromDisk(PageRef, uint32_t /*offset*/, uint32_t /*bytes*/, uint8_t*) const { return false; }
  virtual uint64_t PagesOnDisk() const { return 0; }
};

std::unique_ptr<PageStore> MakeMemoryPageStore();

// Page number → image. Sparse, so that a wild page number costs little.
class PageTable {
 public:
  // Any thread, also beside Set and CutAbove.
  PageRef Get(uint32_t page_number) const {
    const Leaf* const leaf = LeafAt((page_number - 1) / kLeafPages);
    return leaf == nullptr ? kNoPage : (*leaf)[(page_number - 1) % kLeafPages].load(std::memory_order_acquire);
  }
  // Returns what was there before.
  PageRef Set(uint32_t page_number, PageRef ref);
  // Forgets the pages above, and adds the images that they had to `cut`. The table keeps its size: 8 bytes a page.
  void CutAbove(uint32_t page_number, std::vector<PageRef>* cut);

 private:
  static constexpr uint32_t kLeafPages = 1024;
  using Leaf = std::array<std::atomic<PageRef>, kLeafPages>;
  Leaf* LeafAt(uint32_t index) const {
    return index < leaves_.size() ? __atomic_load_n(&leaves_[index], __ATOMIC_ACQUIRE) : nullptr;
  }

  StableVector<Leaf*> leaves_;
  std::vector<std::unique_ptr<Leaf>> owned_;  // the same, without the gaps
  uint32_t highest_ = 0;                      // no page above it has an image
};

}  // namespace vfs

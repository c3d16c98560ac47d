// Memory that begins on a block, as direct writes need it, and who still holds it. Does not know what is written.
#pragma once

#include <sys/mman.h>

#include <cassert>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <map>
#include <mutex>

constexpr size_t kBlockBytes = 4096;
constexpr size_t kHugePageBytes = 2 * 1024 * 1024;

// nullptr: no memory. What is as large as a huge page becomes one, where the system has one to give.
inline uint8_t* NewZeros(size_t bytes) {
  const bool is_huge = bytes == kHugePageBytes;
  void* data = std::aligned_alloc(is_huge ? kHugePageBytes : kBlockBytes, bytes);
  if (data == nullptr) return nullptr;
  if (is_huge) madvise(data, bytes, MADV_HUGEPAGE);  // refused: small pages serve, too
  return static_cast<uint8_t*>(memset(data, 0, bytes));
}

// Memory that a write may use. A block is freed when neither a JavaScript Buffer nor a write needs it any more: when
// an environment ends, its Buffers are finalized before the cleanup hook of the log writer could wait for the write in
// flight, and the disk would be given whatever the allocator puts there next. Any thread.
class AlignedBlocks {
 public:
  uint8_t* Allocate(size_t bytes) {
    uint8_t* data = NewZeros(bytes);
    if (data == nullptr) return nullptr;
    std::lock_guard lock(mutex_);
    blocks_[data] = {bytes, 1};
    return data;
  }
  // The block that holds `data`, with one more holder; nullptr if it is none of these.
  uint8_t* Hold(uint8_t* data) {
    std::lock_guard lock(mutex_);
    auto next = blocks_.upper_bound(data);
    if (next == blocks_.begin()) return nullptr;
    auto& [start, block] = *--next;
    if (data >= start + block.bytes) return nullptr;
    block.holders++;
    return start;
  }
  void Release(uint8_t* block) {
    std::lock_guard lock(mutex_);
    auto found = blocks_.find(block);
    assert(found != blocks_.end());
    if (--found->second.holders > 0) return;
    blocks_.erase(found);
    std::free(block);
  }
  // For every environment of the process, and never destroyed: environments may end after static objects.
  static AlignedBlocks& Instance() {
    static AlignedBlocks* blocks = new AlignedBlocks;
    return *blocks;
  }

 private:
  struct Block {
    size_t bytes;
    int holders;
  };
  std::mutex mutex_;
  std::map<uint8_t*, Block> blocks_;
};

// Page images beyond a limit of memory, in a file without a name (decision 28). Knows memory, the file, and what the disk
// has answered. Does not know which images should leave memory, nor what follows from a full or a failed disk.
//
// The file is never synced and goes with the process: log and snapshots are the truth. An image in it is written once and
// has its checksum in its PageRef: when the system's own write fails later, it forgets the page, and a read gets what was
// there before.
//
//   PageRef   63 … 32 CRC-32 of the image · 31 … 1 its place in the file, in pages · 0 set (in memory: an address)
#pragma once

#include <cstdint>
#include <memory>
#include <mutex>
#include <set>
#include <string>

#include "page_store.h"

namespace vfs {

// One for all databases of an engine. Its stores may be on any thread; what is public here belongs to the loop.
class PageFile : public std::enable_shared_from_this<PageFile> {
 public:
  // A descriptor of a new file that nobody else can open, on the file system of `dir`; or -errno.
  static int CreateIn(const std::string& dir);

  PageFile(int descriptor, uint64_t memory_bytes_max);  // owns it
  ~PageFile();
  PageFile(const PageFile&) = delete;
  PageFile& operator=(const PageFile&) = delete;

  std::unique_ptr<PageStore> MakeStore();

  // Nothing is written while it is paused, lacks room or has failed: images stay in memory.
  void set_paused(bool is_paused) { is_paused_ = is_paused; }
  bool lacks_room() const { return lacks_room_; }  // a write found none; until FindRoom
  bool FindRoom();
  std::string failure() const;   // the first; empty: none
  uint64_t ExcessBytes() const;  // in memory, beyond the limit
  // When no other thread is left. Images in the file cannot be read any more.
  void Close();

 private:
  class Store;

  // The file is handed to stores, and given back to the system, in chunks of so many pages.
  static constexpr uint32_t kChunkPages = 256;
  static constexpr uint32_t kChunksMax = (1u << 31) / kChunkPages;

  bool WantsImages() const;
  bool TakeChunk(uint32_t* chunk);
  void GiveBack(uint32_t first_chunk, uint32_t count);
  bool Write(uint32_t place, const uint8_t* image);
  bool Read(uint32_t place, uint32_t checksum, uint8_t* image);
  void Fail(const std::string& what);

  int descriptor_;
  const uint64_t memory_pages_max_;
  bool is_paused_ = false;
  bool lacks_room_ = false;
  // Never held while the disk is waited for.
  mutable std::mutex mutex_;
  // Of all stores: in one of its own, each would keep the gaps that its images leave, and together more than the limit.
  const std::unique_ptr<PageStore> memory_ = MakeMemoryPageStore();
  uint32_t chunks_ = 0;
  std::set<uint32_t> free_chunks_;
  std::string failure_;
};

}  // namespace vfs

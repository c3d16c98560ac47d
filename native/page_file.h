// Page images beyond a limit of memory, in a file without a name (decision 28). Knows memory, the file, and what the disk
// has answered. Does not know which images should leave memory, nor what follows from a full or a failed disk.
//
// The file is never synced and goes with the process: log and snapshots are the truth. An image in it is written once and
// has its checksum in its PageRef: when the system's own write fails later, it forgets the page, and a read gets what was
// there before.
//
// Whoever gives an image up does not wait for the disk: it has its place and its new name at once, and stays in memory, where reads
// find it, until the writer has come to it. One that the disk does not take stays there for good.
//
//   PageRef   63 … 32 CRC-32 of the image · 31 … 1 its place in the file, in pages · 0 set (in memory: an address)
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <vector>

#include "page_store.h"

namespace vfs {

// One for all databases of an engine. Its stores may be on any thread; what is public here belongs to the loop.
class PageFile : public std::enable_shared_from_this<PageFile> {
 public:
  // A descriptor of a new file that nobody else can open, on the file system of `dir`; or -errno.
  static int CreateIn(const std::string& dir);

  // Runs a job on another thread, one after the other. Called on any thread. False: there is none.
  using Writer = std::function<bool(std::function<void()>)>;

  // Owns the descriptor. Without a writer, whoever would call it does its work.
  PageFile(int descriptor, uint64_t memory_bytes_max, Writer writer = nullptr);
  ~PageFile();
  PageFile(const PageFile&) = delete;
  PageFile& operator=(const PageFile&) = delete;

  std::unique_ptr<PageStore> MakeStore();

  // Nothing is written while it is paused, lacks room or has failed: images stay in memory.
  void set_paused(bool is_paused) { is_paused_ = is_paused; }
  bool lacks_room() const { return lacks_room_; }  // a write found none; until FindRoom
  void FindRoom();  // as a job of the writer, if there is one
  std::string failure() const;   // the first; empty: none
  int failure_errno() const;     // of that; 0: the system has not refused anything
  uint64_t ExcessBytes() const;  // in memory, beyond the limit
  uint64_t QueuedBytes() const;  // in memory, for the writer; who brings new pages keeps that small
  // When no other thread is left. Images in the file cannot be read any more.
  void Close();

 private:
  class Store;

  // The file is handed to stores, and given back to the system, in chunks of so many pages.
  static constexpr uint32_t kChunkPages = 256;
  static constexpr uint32_t kChunksMax = (1u << 31) / kChunkPages;

  // An image that has a place, and is not there.
  struct Unwritten {
    PageRef in_memory;
    Store* owner;
    bool is_being_written = false;  // not so the next one, if this one is freed meanwhile
  };
  using ByPlace = std::map<uint32_t, Unwritten>;

  bool WantsImages() const;
  bool TakeChunk(uint32_t* chunk);
  void GiveBack(uint32_t first_chunk, uint32_t count);
  void Queue(uint32_t place, Unwritten image);
  void Forget(uint32_t first_place, uint32_t count);
  bool Read(uint32_t place, uint32_t checksum, uint8_t* image);
  void Fail(const std::string& what, int error = 0);
  // With the mutex.
  bool MayWrite() const { return !is_paused_ && !lacks_room_ && failure_.empty(); }
  ByPlace::iterator Release(ByPlace* images, ByPlace::iterator image);

  void CallWriter();
  // The writer's.
  void Work();
  void MakeHoles();
  size_t WriteNeighbours();
  bool Write(uint32_t place, const uint8_t* images, size_t bytes);

  int descriptor_;
  const uint64_t memory_pages_max_;
  Writer writer_;
  std::atomic<bool> is_writer_called_ = false;
  std::atomic<bool> is_paused_ = false;
  std::atomic<bool> lacks_room_ = false;
  // Held for all of Work: writes and holes reach the file in order.
  std::mutex work_mutex_;
  std::vector<uint8_t> neighbours_;  // the images of one write
  // Never held while the disk is waited for.
  mutable std::mutex mutex_;
  // Of all stores: in one of its own, each would keep the gaps that its images leave, and together more than the limit.
  const std::unique_ptr<PageStore> memory_ = MakeMemoryPageStore();
  uint32_t chunks_ = 0;
  std::set<uint32_t> free_chunks_;
  std::vector<std::pair<uint32_t, uint32_t>> given_back_;  // first chunk and count: free once they are holes
  ByPlace queued_, stranded_;
  std::string failure_;
  int failure_errno_ = 0;
};

}  // namespace vfs

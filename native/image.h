// A whole database as one run of pages: out of it for snapshots and dumps, into a new one from them. Knows how a Database
// keeps its pages. Does not know files, compression or who asks.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "checksum.h"
#include "page_store.h"
#include "vfs.h"

namespace vfs {

// The committed view of one instant, pinned: page after page, with the size in page 1's header equal to the number of
// pages (disk-format §8). Keeps the old content when the database is replaced or forgotten. It holds up neither the
// checkpoint nor the log: a main page that is replaced, or cut off, before it was read here leaves its old image to us. A log
// that could not begin again would cost every reader a look at each of its regions, for every page (decision 10).
class Image {
 public:
  friend class Database;
  explicit Image(std::shared_ptr<Database> database);
  ~Image();
  Image(const Image&) = delete;
  Image& operator=(const Image&) = delete;

  uint64_t bytes() const { return static_cast<uint64_t>(pages_) * wal::kPageBytes; }
  // At most, of pages that were replaced and that it has yet to read; other images may share them. Loop thread.
  uint64_t KeptBytes() const;
  static constexpr size_t kFailed = SIZE_MAX, kChanged = SIZE_MAX - 1;
  // The next bytes; 0: the end. Then and from then on, kFailed: the disk has failed; kChanged, instead of the last bytes: these
  // were not the pages that had been written, as where a bit has turned in memory. Loop thread.
  size_t Read(uint8_t* out, size_t bytes);
  // What was kept for it is left to Database::FreeUnused. Gives its share of the database, which may be the last.
  std::shared_ptr<Database> Close();

 private:
  // Not read yet.
  bool Needs(uint32_t page_number) const { return page_number <= pages_ && page_number > offset_ / wal::kPageBytes; }

  std::shared_ptr<Database> database_;
  uint32_t max_frame_;  // of the log as it is; 0 once it has begun again
  KeptPages kept_;
  uint32_t pages_;
  uint64_t offset_ = 0;
  std::optional<uint64_t> expected_;
  Checksum read_;
  size_t failure_ = 0;
};

// New content for a database, collected in chunks of any size.
class Restore {
 public:
  Restore(std::string name, uint64_t bytes, const Options& options);
  const char* Write(const uint8_t* chunk, size_t bytes);  // nullptr or what is wrong, then and from then on
  // The restored database; empty, with `error` set, if a chunk was refused or the content is not whole.
  std::shared_ptr<Database> Finish(const char** error);

 private:
  const char* Add(const uint8_t* chunk, size_t bytes);

  const char* problem_ = nullptr;
  std::shared_ptr<Database> database_;
  uint64_t bytes_;
  uint64_t written_ = 0;
  Checksum checksum_;
  std::vector<uint8_t> page_;  // the beginning of a page whose rest has not come yet
};

}  // namespace vfs

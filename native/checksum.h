// The checksum of a whole database, kept up to date at the price of the pages that change (decision 47). Knows which bytes
// count. Does not know where pages are kept, nor what follows when two checksums differ.
//
//   of a page    its CRC-32 (crc32.h) | 1. Of page 1 without its first 20 bytes, which an Image writes anew
//   of all       the sum of Mix(page number << 32 | that), modulo 2^48; without the page at SQLite's pending byte, which is
//                never written. 0 for a single page: each member makes that of a new database for itself
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <vector>

namespace vfs {

class Checksum {
 public:
  static constexpr int kBits = 48;

  // What a command does to a database. Made on any thread.
  struct Change {
    struct Page {
      uint32_t number, sum;
    };
    void Add(uint32_t number, const uint8_t* image);
    uint32_t size = 0;  // in pages, afterwards
    std::vector<Page> pages;
  };

  // None, for good, once the database has grown by a page that nobody has written: members may hold anything there.
  std::optional<uint64_t> value() const;
  // `undo`, if given, becomes the change that leads back; then no page may come twice.
  void Apply(const Change& change, Change* undo = nullptr);
  // The next bytes of a database that is read from its beginning, in pieces of any size.
  void Append(const uint8_t* bytes, size_t count);
  void Forget();

 private:
  void Set(uint32_t number, uint32_t sum);

  std::vector<uint32_t> sums_;  // from page 1 on; 0: it does not count
  uint64_t total_ = 0;
  bool is_known_ = true;
  uint32_t appended_bytes_ = 0, appended_crc_ = 0;  // of a page whose rest has not come yet
};

}  // namespace vfs

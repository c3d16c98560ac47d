// See checksum.h.
#include "checksum.h"

#include <algorithm>

#include "crc32.h"
#include "wal.h"

namespace vfs {

namespace {

// SQLite's file format, §1.4.
constexpr uint32_t kLockBytePage = (1u << 30) / wal::kPageBytes + 1;

// `count` bytes from `offset` of a page.
uint32_t ContinueCrc(uint32_t crc, uint32_t page_number, uint32_t offset, const uint8_t* bytes, uint32_t count) {
  const uint32_t first = page_number == 1 ? 20 : 0;
  const uint32_t skipped = std::min(count, first - std::min(first, offset));
  return Crc32(crc, bytes + skipped, count - skipped);
}

// The finalizer of SplitMix64. A CRC alone is linear: two pages could change places, or change alike, unnoticed.
uint64_t Mix(uint32_t page_number, uint32_t sum) {
  if (sum == 0) return 0;
  uint64_t x = uint64_t{page_number} << 32 | sum;
  x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9;
  x = (x ^ x >> 27) * 0x94d049bb133111eb;
  return x ^ x >> 31;
}

}  // namespace

void Checksum::Change::Add(uint32_t number, const uint8_t* image) {
  pages.push_back({number, ContinueCrc(0, number, 0, image, wal::kPageBytes) | 1});
}

std::optional<uint64_t> Checksum::value() const {
  if (!is_known_) return std::nullopt;
  return sums_.size() <= 1 ? 0 : total_ & ((uint64_t{1} << kBits) - 1);
}

void Checksum::Set(uint32_t number, uint32_t sum) {
  if (number == kLockBytePage) return;
  total_ += Mix(number, sum) - Mix(number, sums_[number - 1]);
  sums_[number - 1] = sum;
}

void Checksum::Apply(const Change& change, Change* undo) {
  if (!is_known_) return;
  const auto before = static_cast<uint32_t>(sums_.size());
  // Before any memory is taken for it: the size comes from the network.
  if (change.size > before + change.pages.size() + 1) return Forget();
  if (undo != nullptr) undo->size = before;
  const auto replace = [&](uint32_t number, uint32_t sum) {
    if (undo != nullptr && number <= before) undo->pages.push_back({number, sums_[number - 1]});
    Set(number, sum);
  };
  for (uint32_t number = before; number > change.size; number--) replace(number, 0);
  sums_.resize(change.size);
  for (const auto [number, sum] : change.pages) {
    if (number <= change.size) replace(number, sum);
  }
  for (uint32_t number = change.size; number > before; number--) {
    if (sums_[number - 1] == 0 && number != kLockBytePage) return Forget();
  }
}

void Checksum::Append(const uint8_t* bytes, size_t count) {
  while (count > 0) {
    const auto number = static_cast<uint32_t>(sums_.size() + 1);
    const auto part = static_cast<uint32_t>(std::min<size_t>(count, wal::kPageBytes - appended_bytes_));
    appended_crc_ = ContinueCrc(appended_crc_, number, appended_bytes_, bytes, part);
    appended_bytes_ += part;
    bytes += part;
    count -= part;
    if (appended_bytes_ < wal::kPageBytes) return;
    sums_.push_back(0);
    Set(number, appended_crc_ | 1);
    appended_bytes_ = appended_crc_ = 0;
  }
}

void Checksum::Forget() {
  *this = {};
  is_known_ = false;
}

}  // namespace vfs

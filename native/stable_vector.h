// A vector whose elements never move: one thread at a time may change it while others read, without a lock, elements that stay as
// they are. Does not know what those are, nor who agrees on which of them stay.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <bit>
#include <cassert>
#include <cstddef>
#include <memory>
#include <type_traits>
#include <utility>

// In segments that double, whose memory is not touched before it is used:
//
//   segment    0         1          2          …
//   elements   0 … 15    16 … 47    48 … 111
template <typename T>
  requires std::is_trivially_copyable_v<T>
class StableVector {
 public:
  StableVector() = default;
  // Not beside readers.
  StableVector(StableVector&& other) noexcept { *this = std::move(other); }
  StableVector& operator=(StableVector&& other) noexcept {
    segments_ = std::move(other.segments_);
    size_.store(other.size(), std::memory_order_relaxed);
    other.size_.store(0, std::memory_order_relaxed);
    return *this;
  }

  // Any thread.
  size_t size() const { return size_.load(std::memory_order_acquire); }
  bool empty() const { return size() == 0; }
  T& operator[](size_t index) const {
    const size_t segment = SegmentOf(index);
    return segments_[segment][index + kFirstCount - (kFirstCount << segment)];
  }

  T& back() const { return (*this)[size() - 1]; }
  void push_back(const T& value) {
    const size_t index = size();
    const size_t segment = SegmentOf(index);
    assert(segment < segments_.size());
    if (segments_[segment] == nullptr) segments_[segment] = std::make_unique_for_overwrite<T[]>(kFirstCount << segment);
    (*this)[index] = value;
    size_.store(index + 1, std::memory_order_release);
  }
  // These two free nothing.
  void pop_back() { size_.store(size() - 1, std::memory_order_release); }
  void clear() { size_.store(0, std::memory_order_release); }
  size_t capacity() const {
    const auto segments = std::ranges::count_if(segments_, [](const auto& segment) { return segment != nullptr; });
    return (kFirstCount << segments) - kFirstCount;
  }

 private:
  static constexpr size_t kFirstCount = 16;
  static size_t SegmentOf(size_t index) { return static_cast<size_t>(std::bit_width(index / kFirstCount + 1)) - 1; }

  std::array<std::unique_ptr<T[]>, 28> segments_;  // for nearly 2³² elements
  std::atomic<size_t> size_{0};
};

// The last resort against a statement that has the loop without a budget, because its program looked short (decision 5). If that was
// wrong nothing else would end it, not even its client's leaving. Knows processor time; does not know SQLite.
#pragma once

#include <chrono>
#include <cstdint>

#include "processor_time.h"

class HoldLimit {
 public:
  HoldLimit() = default;  // none
  explicit HoldLimit(std::chrono::nanoseconds max) : max_(max) {}

  // From the thread that is held, again and again. The clock is a system call: a short statement never asks it.
  bool Look() {
    if (max_ == std::chrono::nanoseconds::max() || is_reached_ || ++looks_ % kLooksPerReading != 0) return is_reached_;
    const std::chrono::nanoseconds now = ProcessorTimeOfThread();
    if (looks_ == kLooksPerReading) since_ = now;
    return is_reached_ = now - since_ > max_;
  }
  bool is_reached() const { return is_reached_; }

 private:
  static constexpr uint64_t kLooksPerReading = 10;

  std::chrono::nanoseconds max_ = std::chrono::nanoseconds::max();
  std::chrono::nanoseconds since_{0};
  uint64_t looks_ = 0;
  bool is_reached_ = false;
};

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

  // From the thread that is held, after each hundred steps. Its time counts from the first reading: so a statement of less than 2,000
  // steps never fails for its functions or its values, and most ask no clock, which is a system call.
  void OnProgress() {
    if (max_ == std::chrono::nanoseconds::max() || ++calls_ % kCallsPerReading != 0) return;
    const std::chrono::nanoseconds now = ProcessorTimeOfThread();
    if (calls_ == kCallsPerReading) since_ = now;
    is_reached_ = now - since_ > max_;
  }
  bool is_reached() const { return is_reached_; }

 private:
  static constexpr uint64_t kCallsPerReading = 10;

  std::chrono::nanoseconds max_ = std::chrono::nanoseconds::max();
  std::chrono::nanoseconds since_{0};
  uint64_t calls_ = 0;
  bool is_reached_ = false;
};

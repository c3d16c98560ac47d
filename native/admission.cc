// See admission.h.
#include "admission.h"

#include <algorithm>
#include <iterator>

// With each heavy job per processor the pause before the next is four times as long, so many times at most: then it is hours.
static constexpr size_t kQuadruplingsMax = 10;

Admission::Admission(size_t processors, Clock::duration youth) : processors_(std::max<size_t>(processors, 1)), youth_(youth) {}

Admission::Clock::time_point Admission::EarliestStart(Shape shape) const {
  const Clock::time_point of_any = WhenFewAreYounger(starts_, youth_);
  // One of each shape does not wait for heavy ones: it may turn out to be light.
  if (heavy_starts_.size() < processors_ || !IsHeavy(shape) || !heavy_counts_.contains(shape)) return of_any;
  const size_t quadruplings = std::min(heavy_starts_.size() / processors_ - 1, kQuadruplingsMax);
  return std::max(of_any, WhenFewAreYounger(heavy_starts_, youth_ * (int64_t{1} << 2 * quadruplings)));
}

Admission::Ticket Admission::Start(Shape shape, Clock::time_point now) {
  Ticket ticket{shape, starts_.insert(starts_.end(), now), heavy_starts_.end()};
  if (IsHeavy(shape)) {
    ticket.heavy_start = heavy_starts_.insert(heavy_starts_.end(), now);
    heavy_counts_[shape]++;
  }
  return ticket;
}

void Admission::End(const Ticket& ticket, Clock::duration processor_time) {
  const Shape shape = ticket.shape;
  starts_.erase(ticket.start);
  if (ticket.heavy_start != heavy_starts_.end()) {
    heavy_starts_.erase(ticket.heavy_start);
    if (--heavy_counts_[shape] == 0) heavy_counts_.erase(shape);
  }
  if (shape != kNeverHeavy) light_[shape % light_.size()] = processor_time <= kLightMax ? shape : kNeverHeavy;
}

bool Admission::IsHeavy(Shape shape) const { return shape != kNeverHeavy && light_[shape % light_.size()] != shape; }

Admission::Clock::time_point Admission::WhenFewAreYounger(const Starts& starts, Clock::duration age) const {
  if (starts.size() < processors_) return {};
  return *std::prev(starts.end(), static_cast<ptrdiff_t>(processors_)) + age;
}

// See admission.h.
#include "admission.h"

#include <algorithm>
#include <iterator>

// With each running job per processor the pause before the next heavy one is four times as long, so many times at most: then it is hours.
static constexpr size_t kQuadruplingsMax = 10;

Admission::Admission(size_t processors, Clock::duration youth) : processors_(std::max<size_t>(processors, 1)), youth_(youth) {}

Admission::Clock::time_point Admission::EarliestStart(Shape shape, Clock::time_point now) const {
  const Clock::time_point of_any = WhenFewAreYounger(starts_, youth_);
  if (starts_.size() < processors_ || !IsPaced(shape, now)) return of_any;
  const size_t quadruplings = std::min(starts_.size() / processors_ - 1, kQuadruplingsMax);
  return std::max(of_any, WhenFewAreYounger(paced_starts_, youth_ * (int64_t{1} << 2 * quadruplings)));
}

Admission::Ticket Admission::Start(Shape shape, Clock::time_point now) {
  const auto add_to = [now](Starts& starts) { return starts.insert(starts.end(), now); };
  const auto paced_start = IsPaced(shape, now) ? add_to(paced_starts_) : paced_starts_.end();
  return {shape, add_to(starts_), add_to(starts_of_shapes_[shape]), paced_start};
}

void Admission::End(const Ticket& ticket, Clock::duration processor_time) {
  const Shape shape = ticket.shape;
  starts_.erase(ticket.start);
  if (ticket.paced_start != paced_starts_.end()) paced_starts_.erase(ticket.paced_start);
  Starts& of_shape = starts_of_shapes_.at(shape);
  of_shape.erase(ticket.start_of_shape);
  if (of_shape.empty()) starts_of_shapes_.erase(shape);
  if (shape != kNeverHeavy) light_[shape % light_.size()] = processor_time <= kLightMax ? shape : kNeverHeavy;
}

// Of a heavy shape, but for one: that may turn out to be light.
bool Admission::IsPaced(Shape shape, Clock::time_point now) const {
  const auto running = starts_of_shapes_.find(shape);
  if (shape == kNeverHeavy || running == starts_of_shapes_.end()) return false;
  return light_[shape % light_.size()] != shape || now - running->second.front() > kLightMax;
}

Admission::Clock::time_point Admission::WhenFewAreYounger(const Starts& starts, Clock::duration age) const {
  if (starts.size() < processors_) return {};
  return *std::prev(starts.end(), static_cast<ptrdiff_t>(processors_)) + age;
}

// When a job that waits may start, by those that run (decision 40). Knows times that it is told; does not know threads, locks or
// what a job does.
//
// No more young jobs run at once than there are processors. Short ones would end no sooner, and one of sixty that is pushed
// aside with a lock (malloc's, a database's) keeps the loop waiting until it has its next turn. Long ones soon cease to count.
//
// Heavy ones start the more slowly the more run: sixty that share two processors end when their clients have given up.
// A fixed number would not do, as some never end.
#pragma once

#include <array>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <list>
#include <unordered_map>

class Admission {
 public:
  using Clock = std::chrono::steady_clock;
  // The same for jobs that are likely to cost the same. It is light if the last one to end took at most kLightMax of a processor's
  // time, and none that runs is older: parameters may make all the difference. Else it is heavy.
  using Shape = uint64_t;
  static constexpr Shape kNeverHeavy = 0;
  // 64 of these that share two end within about three seconds.
  static constexpr std::chrono::milliseconds kLightMax{100};

  using Starts = std::list<Clock::time_point>;  // the oldest first
  struct Ticket {
    Shape shape;
    Starts::iterator start, start_of_shape, paced_start;
  };

  Admission(size_t processors, Clock::duration youth);

  Clock::duration youth() const { return youth_; }
  // Unless another starts or ends before. Never sooner than for kNeverHeavy.
  Clock::time_point EarliestStart(Shape shape, Clock::time_point now) const;
  Ticket Start(Shape shape, Clock::time_point now);
  void End(const Ticket& ticket, Clock::duration processor_time);

 private:
  bool IsPaced(Shape shape, Clock::time_point now) const;
  Clock::time_point WhenFewAreYounger(const Starts& starts, Clock::duration age) const;  // than there are processors

  const size_t processors_;
  const Clock::duration youth_;
  // Of those that run. Pauses count from paced ones only: others that come and go would put them off for good.
  Starts starts_, paced_starts_;
  std::unordered_map<Shape, Starts> starts_of_shapes_;
  std::array<Shape, 509> light_{};  // one that loses its place to another is heavy until it has run again
};

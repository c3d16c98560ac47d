// A clock that stands still while its thread does: when the process is stopped, or waits for a processor.
#pragma once

#include <time.h>

#include <chrono>

inline std::chrono::nanoseconds ProcessorTimeOfThread() {
  timespec time{};
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return std::chrono::seconds(time.tv_sec) + std::chrono::nanoseconds(time.tv_nsec);
}

// The clock of leader leases.
#pragma once

#include <time.h>

#include <cassert>
#include <functional>

// Milliseconds. Goes on while the machine sleeps, which the clocks of Node do not. (Where it does not exist, that one does.)
inline double BootTimeMs() {
#if defined(CLOCK_BOOTTIME)
  constexpr clockid_t kClock = CLOCK_BOOTTIME;
#else
  constexpr clockid_t kClock = CLOCK_MONOTONIC;
#endif
  struct timespec now;
  const int failed = clock_gettime(kClock, &now);
  assert(failed == 0);
  (void)failed;
  return static_cast<double>(now.tv_sec) * 1e3 + static_cast<double>(now.tv_nsec) / 1e6;
}

// That one, or in a simulation its own.
using LeaseClock = std::function<double()>;

// A condition variable whose time limits do not change when somebody sets the clock. Those of std::condition_variable do where the
// C library has no pthread_cond_clockwait, as those of the prebuilt binaries (glibc 2.28, musl): an hour back is an hour longer.
#pragma once

#include <pthread.h>

#include <cerrno>
#include <chrono>
#include <ctime>
#include <mutex>

class SteadyCondition {
 public:
  SteadyCondition() {
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&condition_, &attributes);
    pthread_condattr_destroy(&attributes);
  }
  SteadyCondition(const SteadyCondition&) = delete;
  SteadyCondition& operator=(const SteadyCondition&) = delete;
  ~SteadyCondition() { pthread_cond_destroy(&condition_); }

  void NotifyAll() { pthread_cond_broadcast(&condition_); }

  template <class Predicate>
  void Wait(std::unique_lock<std::mutex>* lock, Predicate is_so) {
    while (!is_so()) pthread_cond_wait(&condition_, lock->mutex()->native_handle());
  }

  // False: the time is over, and it is not so.
  template <class Predicate>
  bool WaitFor(std::unique_lock<std::mutex>* lock, std::chrono::nanoseconds limit, Predicate is_so) {
    const timespec end = After(limit);
    while (!is_so()) {
      if (pthread_cond_timedwait(&condition_, lock->mutex()->native_handle(), &end) == ETIMEDOUT) return is_so();
    }
    return true;
  }

 private:
  static timespec After(std::chrono::nanoseconds limit) {
    using namespace std::chrono;
    timespec now{};
    clock_gettime(CLOCK_MONOTONIC, &now);
    const nanoseconds end = seconds(now.tv_sec) + nanoseconds(now.tv_nsec) + limit;
    return {duration_cast<seconds>(end).count(), (end % seconds(1)).count()};
  }

  pthread_cond_t condition_;
};

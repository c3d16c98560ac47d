// Ends a call into JavaScript that takes too long: nothing else could, because the loop waits for it. A thread looks at the
// call that is under way, and sleeps while there are none, so that a call costs two atomic operations.
//
// Node-API has no word for it, V8 has: what node:vm does for its `timeout`. Where its functions are missing
// (host_symbols.h) nothing is ended.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <mutex>
#include <thread>

#include "steady_condition.h"

class CallLimit {
 public:
  // On the thread whose calls it limits, as is all that is public.
  explicit CallLimit(int ms_max);
  ~CallLimit();
  CallLimit(const CallLimit&) = delete;
  CallLimit& operator=(const CallLimit&) = delete;

  // Before each call. False: no thread can be had that would end it.
  bool Prepare();
  void Begin();  // no call is under way
  bool End();    // true: it was ended, and what it gave means nothing
  // After End has said true. It has taken back every request to end JavaScript, also one of Node's: this makes that again.
  void EndAll() { terminate_(isolate_); }
  // No call is ended any more, nor the one that is under way.
  void Lift();

 private:
  // Of call_: the number of the call, and in its lowest bits how it stands.
  static constexpr uint64_t kState = 3, kRunning = 1, kEnded = 2, kNext = 4;

  void Watch();

  const std::chrono::milliseconds max_;
  void* isolate_ = nullptr;  // v8::Isolate
  void (*terminate_)(void* isolate) = nullptr;
  void (*cancel_)(void* isolate) = nullptr;
  std::atomic<uint64_t> call_{0};
  std::atomic<bool> is_asleep_{false};
  std::mutex mutex_;  // held by the watcher but while it waits
  SteadyCondition wakes_;
  bool stopping_ = false;
  std::thread watcher_;
};

// See call_limit.h.
#include "call_limit.h"

#include <algorithm>
#include <cassert>
#include <system_error>

#include "host_symbols.h"

CallLimit::CallLimit(int ms_max) : max_(ms_max) {
  // Plain member functions without arguments, called with `this`.
  terminate_ = FindInHost<void(void*)>("_ZN2v87Isolate18TerminateExecutionEv");
  cancel_ = FindInHost<void(void*)>("_ZN2v87Isolate24CancelTerminateExecutionEv");
  if (terminate_ == nullptr || cancel_ == nullptr) return;
  isolate_ = CurrentIsolate();
  Prepare();  // now: threads may be scarce later
}

bool CallLimit::Prepare() {
  if (isolate_ == nullptr || watcher_.joinable()) return true;
  try {
    watcher_ = std::thread([this] { Watch(); });
    return true;
  } catch (const std::system_error&) {
    return false;
  }
}

CallLimit::~CallLimit() {
  Lift();
  if (watcher_.joinable()) watcher_.join();
}

void CallLimit::Lift() {
  const std::lock_guard guard(mutex_);
  stopping_ = true;
  wakes_.NotifyAll();
}

void CallLimit::Begin() {
  const uint64_t before = call_.load(std::memory_order_relaxed);
  assert((before & kState) == 0);
  call_.store(before + kNext + kRunning);
  if (!is_asleep_.load()) return;
  const std::lock_guard guard(mutex_);
  is_asleep_.store(false);
  wakes_.NotifyAll();
}

bool CallLimit::End() {
  uint64_t running = call_.load(std::memory_order_relaxed);
  if ((running & kState) == kRunning && call_.compare_exchange_strong(running, running - kRunning)) return false;
  // The watcher has begun to end it: what it asked V8 for must have arrived before it can be taken back.
  const std::lock_guard guard(mutex_);
  cancel_(isolate_);
  call_.store(running & ~kState);
  return true;
}

void CallLimit::Watch() {
  // So that it is ended between once and one and a half times the limit.
  const auto pause = std::max(max_ / 4, std::chrono::milliseconds(1));
  std::unique_lock lock(mutex_);
  uint64_t seen = 0;
  // Not by a clock: that goes on while the process is stopped, or frozen with its container, which is no fault of the call.
  std::chrono::milliseconds waited{0};
  while (!stopping_) {
    uint64_t call = call_.load();
    if (call != seen) {
      seen = call;
      waited = {};
    } else if ((call & kState) == 0) {
      is_asleep_.store(true);
      if (call_.load() == call) wakes_.Wait(&lock, [this] { return stopping_ || !is_asleep_.load(); });
      is_asleep_.store(false);
      continue;
    } else if ((call & kState) == kRunning && waited >= max_) {
      if (call_.compare_exchange_strong(call, call - kRunning + kEnded)) terminate_(isolate_);
    }
    if (!wakes_.WaitFor(&lock, pause, [this] { return stopping_; })) waited += pause;
  }
}

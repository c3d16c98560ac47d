// Threads for statements that would hold the loop. Elastic: a thread starts when a job waits and none is idle, up to a
// limit; beyond it jobs queue, first come first served. An urgent job goes first, and has a thread whatever the limit:
// a writer must not wait for queries, because everybody else who writes waits for it. Knows nothing of what a job does. An idle thread ends after a
// while. Not libuv's pool: a long query there would stop file and DNS work of the whole process.
#pragma once

#include <semaphore.h>

#include <cstddef>
#include <deque>
#include <functional>
#include <list>
#include <mutex>
#include <thread>

class WorkerPool {
 public:
  explicit WorkerPool(size_t threads_max) : threads_max_(threads_max) { sem_init(&wakes_, 0, 0); }
  ~WorkerPool() {
    Stop();
    sem_destroy(&wakes_);
  }
  WorkerPool(const WorkerPool&) = delete;
  WorkerPool& operator=(const WorkerPool&) = delete;

  // Loop thread. The queue holds at most one job per connection, and connections are limited.
  // False: no thread can be had, the job is forgotten.
  bool Submit(std::function<void()> job, bool urgent = false);
  // Waits for running jobs, forgets queued ones, joins every thread. The owner interrupts what runs before. Final.
  void Stop();

 private:
  bool HasJob() const { return !urgent_.empty() || (!jobs_.empty() && threads_.size() <= threads_max_); }
  void Work(std::list<std::thread>::iterator self);
  bool Sleep(std::unique_lock<std::mutex>* lock);  // false: nobody has asked for a long time
  void JoinEnded(std::unique_lock<std::mutex>* lock);

  const size_t threads_max_;
  std::mutex mutex_;
  // No condition variable: who signals one of glibc may have to wait until those who were woken before have run.
  sem_t wakes_;
  std::deque<std::function<void()>> urgent_;
  std::deque<std::function<void()>> jobs_;
  std::list<std::thread> threads_;
  std::list<std::thread> ended_;  // have left Work, not joined yet
  size_t idle_ = 0;  // asleep, and no post is on its way for them
  bool stopping_ = false;
};

// Threads for what would hold the loop: statements, calls on files. Elastic: a thread starts when a job waits and none is idle, up to a
// limit. Of the jobs that may start (admission.h) the first that came does. An idle thread ends after a while. Knows nothing of
// what a job does.
// Not libuv's pool: a long query there would stop file and DNS work of the whole process, and its work would stop ours.
#pragma once

#include <pthread.h>
#include <semaphore.h>
#include <sys/resource.h>

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <ctime>
#include <deque>
#include <functional>
#include <list>
#include <mutex>
#include <thread>

#include "admission.h"
#include "steady_condition.h"

class WorkerPool {
 public:
  using Clock = Admission::Clock;

  // For what nobody else waits for: its threads have a processor when the loop needs none.
  explicit WorkerPool(size_t threads_max, size_t processors = std::thread::hardware_concurrency(),
                      Clock::duration youth = std::chrono::milliseconds(10), time_t idle_seconds_max = 10);
  // For what others wait for: no job waits for another below `threads_max`, and each has as much right to a processor as the loop.
  // Beyond `jobs_max` at once the oldest loses that right: hundreds would leave the loop no time for heartbeats.
  struct Urgent {
    size_t jobs_max = SIZE_MAX;
  };
  WorkerPool(Urgent urgent, size_t threads_max);
  ~WorkerPool() {
    Stop();
    sem_destroy(&wakes_);
  }
  WorkerPool(const WorkerPool&) = delete;
  WorkerPool& operator=(const WorkerPool&) = delete;

  // Loop thread, or one with its priority. The queue holds at most one job per connection, and connections are limited.
  // False: no thread can be had, the job is forgotten.
  bool Submit(std::function<void()> job, const void* owner = nullptr, Admission::Shape shape = Admission::kNeverHeavy);
  // Takes back the job of `owner` if it has not started. Else the function is empty.
  std::function<void()> Withdraw(const void* owner);
  // Waits for running jobs, forgets queued ones, joins every thread. The owner interrupts what runs before. Final.
  void Stop();

 private:
  struct Queued {
    std::function<void()> job;
    const void* owner;
    Admission::Shape shape;
  };
  struct Next {
    size_t place;          // in the queue
    Clock::duration wait;  // until it may start; zero: now
  };

  Next NextJob() const;
  bool NeedsThread(const Next& next) const;  // to start it, or to wait until it may
  bool Summon(std::unique_lock<std::mutex>* lock);  // false: there is no thread, and none can be had
  void Run(size_t place, std::unique_lock<std::mutex>* lock);
  void AddUrgent(pid_t thread);
  bool IsDemoted() const;  // this thread, which nothing can give its priority back
  void Work(std::list<pthread_t>::iterator self);
  bool Sleep(std::unique_lock<std::mutex>* lock);  // false: nobody has asked for a long time
  void JoinEnded(std::unique_lock<std::mutex>* lock);

  const size_t threads_max_;
  const time_t idle_seconds_max_;
  bool is_urgent_ = false;
  std::mutex mutex_;
  // No condition variable: who signals one of glibc may have to wait until those who were woken before have run.
  sem_t wakes_;
  SteadyCondition stops_;  // for the thread that waits for NextJob; only Stop signals it, which waits anyway
  std::deque<Queued> jobs_;
  Admission admission_;
  bool is_watched_ = false;  // a thread waits for NextJob
  std::list<pthread_t> threads_;
  std::list<pthread_t> ended_;  // have left Work, not joined yet
  size_t urgent_jobs_max_ = SIZE_MAX;
  std::list<pid_t> urgent_;  // threads whose jobs have the priority of the loop, the oldest first
  const int priority_ = getpriority(PRIO_PROCESS, 0);
  bool has_demoted_ = false;
  size_t idle_ = 0;  // asleep, and no post is on its way for them
  bool stopping_ = false;
};

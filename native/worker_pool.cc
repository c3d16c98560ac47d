// See worker_pool.h.
#include "worker_pool.h"

#include <sys/resource.h>
#include <unistd.h>

#include <cerrno>
#include <ctime>
#include <iterator>
#include <system_error>

static constexpr time_t kIdleSecondsMax = 10;
// When there are more threads than processors, the loop comes first: its work is short and everybody waits for it.
static constexpr int kNice = 10;

bool WorkerPool::Submit(std::function<void()> job, bool urgent) {
  std::unique_lock lock(mutex_);
  if (stopping_) return false;
  JoinEnded(&lock);
  std::deque<std::function<void()>>& jobs = urgent ? urgent_ : jobs_;
  jobs.push_back(std::move(job));
  if (idle_ > 0) {
    idle_--;
    lock.unlock();
    sem_post(&wakes_);
    return true;
  }
  if (!urgent && threads_.size() >= threads_max_) return true;
  threads_.emplace_back();
  const auto self = std::prev(threads_.end());
  try {
    // Under the lock: the thread waits for it before it looks at its own place in the list.
    *self = std::thread([this, self] { Work(self); });
  } catch (const std::system_error&) {
    threads_.erase(self);
    if (!threads_.empty()) return true;  // it waits for one of those
    jobs.pop_back();
    return false;
  }
  return true;
}

void WorkerPool::Work(std::list<std::thread>::iterator self) {
  setpriority(PRIO_PROCESS, static_cast<id_t>(gettid()), kNice);  // of this thread only, on Linux; refused: no matter
  std::unique_lock lock(mutex_);
  for (;;) {
    while (!HasJob() && !stopping_) {
      // One more than the limit, for an urgent job: queries that wait are not its business.
      const bool is_extra = threads_.size() > threads_max_;
      if ((is_extra || !Sleep(&lock)) && !HasJob() && !stopping_) {
        ended_.splice(ended_.end(), threads_, self);
        return;
      }
    }
    if (stopping_) return;
    std::deque<std::function<void()>>& jobs = urgent_.empty() ? jobs_ : urgent_;
    std::function<void()> job = std::move(jobs.front());
    jobs.pop_front();
    lock.unlock();
    job();
    job = nullptr;
    lock.lock();
  }
}

bool WorkerPool::Sleep(std::unique_lock<std::mutex>* lock) {
  idle_++;
  for (;;) {
    lock->unlock();
    const timespec until{time(nullptr) + kIdleSecondsMax, 0};
    const int error = sem_timedwait(&wakes_, &until) == 0 ? 0 : errno;
    lock->lock();
    if (error == 0) return true;
    if (error == EINTR || idle_ == 0) continue;  // none is idle: a post is on its way for this one, too
    idle_--;
    return false;
  }
}

void WorkerPool::JoinEnded(std::unique_lock<std::mutex>* lock) {
  std::list<std::thread> ended;
  ended.swap(ended_);
  if (ended.empty()) return;
  lock->unlock();
  for (std::thread& thread : ended) thread.join();
  lock->lock();
}

void WorkerPool::Stop() {
  std::unique_lock lock(mutex_);
  stopping_ = true;
  urgent_.clear();
  jobs_.clear();
  for (; idle_ > 0; idle_--) sem_post(&wakes_);
  std::list<std::thread> threads;
  threads.swap(threads_);
  threads.splice(threads.end(), ended_);
  lock.unlock();
  for (std::thread& thread : threads) thread.join();
}

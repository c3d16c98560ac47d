// See worker_pool.h.
#include "worker_pool.h"

#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <ctime>
#include <iterator>
#include <memory>

static constexpr time_t kIdleSecondsMax = 10;
// When there are more threads than processors, the loop comes first: its work is short and everybody waits for it.
static constexpr int kNice = 10;
// As much as the loop has. SQLite goes as deep as an expression or a pattern does, and musl would give a thread 128 KiB.
static constexpr size_t kStackBytes = 8 << 20;

// std::thread has no word for the size of a stack.
static bool Start(pthread_t* thread, std::function<void()> work) {
  using Work = std::function<void()>;
  const auto run = [](void* given) -> void* {
    const std::unique_ptr<Work> own(static_cast<Work*>(given));
    (*own)();
    return nullptr;
  };
  auto given = std::make_unique<Work>(std::move(work));
  pthread_attr_t attributes;
  pthread_attr_init(&attributes);
  pthread_attr_setstacksize(&attributes, kStackBytes);
  const bool is_started = pthread_create(thread, &attributes, run, given.get()) == 0;
  pthread_attr_destroy(&attributes);
  if (is_started) given.release();
  return is_started;
}

WorkerPool::WorkerPool(size_t threads_max, size_t young_max, Clock::duration youth)
    : threads_max_(threads_max), young_max_(std::max<size_t>(young_max, 1)), youth_(youth) {
  sem_init(&wakes_, 0, 0);
}

WorkerPool::WorkerPool(Urgent, size_t threads_max) : WorkerPool(threads_max, threads_max, {}) { is_urgent_ = true; }

bool WorkerPool::Submit(std::function<void()> job, const void* owner) {
  std::unique_lock lock(mutex_);
  if (stopping_) return false;
  JoinEnded(&lock);
  jobs_.push_back({std::move(job), owner});
  // Who takes a job summons a thread for the one behind it.
  if (jobs_.size() > 1 || !NeedsThread() || Summon(&lock)) return true;
  jobs_.pop_back();
  return false;
}

std::function<void()> WorkerPool::Withdraw(const void* owner) {
  const std::lock_guard guard(mutex_);
  const auto place = std::find_if(jobs_.begin(), jobs_.end(), [owner](const Queued& each) { return each.owner == owner; });
  if (place == jobs_.end()) return nullptr;
  std::function<void()> job = std::move(place->job);
  jobs_.erase(place);
  return job;
}

WorkerPool::Clock::time_point WorkerPool::NextStart() const {
  if (starts_.size() < young_max_) return {};
  return *std::prev(starts_.end(), static_cast<ptrdiff_t>(young_max_)) + youth_;
}

bool WorkerPool::NeedsThread() const { return !jobs_.empty() && (!is_watched_ || NextStart() <= Clock::now()); }

// May unlock.
bool WorkerPool::Summon(std::unique_lock<std::mutex>* lock) {
  if (idle_ > 0) {
    idle_--;
    lock->unlock();
    sem_post(&wakes_);
    return true;
  }
  if (threads_.size() >= threads_max_) return true;
  threads_.emplace_back();
  const auto self = std::prev(threads_.end());
  // Under the lock: the thread waits for it before it looks at its own place in the list.
  if (!Start(&*self, [this, self] { Work(self); })) threads_.erase(self);
  return !threads_.empty();
}

void WorkerPool::Work(std::list<pthread_t>::iterator self) {
  // Of this thread only, on Linux; refused: no matter.
  if (!is_urgent_) setpriority(PRIO_PROCESS, static_cast<id_t>(gettid()), kNice);
  std::unique_lock lock(mutex_);
  for (bool is_wanted = true; !stopping_;) {
    const bool is_needed = NeedsThread();
    const Clock::time_point next_start = NextStart();
    if (is_needed && next_start <= Clock::now()) {
      RunNext(&lock);
    } else if (is_needed) {
      is_watched_ = true;
      stops_.wait_until(lock, next_start, [this] { return stopping_; });
      is_watched_ = false;
    } else if (is_wanted) {
      is_wanted = Sleep(&lock);
    } else {
      ended_.splice(ended_.end(), threads_, self);
      return;
    }
  }
}

void WorkerPool::RunNext(std::unique_lock<std::mutex>* lock) {
  std::function<void()> job = std::move(jobs_.front().job);
  jobs_.pop_front();
  const auto start = starts_.insert(starts_.end(), Clock::now());
  if (NeedsThread()) Summon(lock);
  if (lock->owns_lock()) lock->unlock();
  job();
  job = nullptr;
  lock->lock();
  starts_.erase(start);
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
  std::list<pthread_t> ended;
  ended.swap(ended_);
  if (ended.empty()) return;
  lock->unlock();
  for (const pthread_t thread : ended) pthread_join(thread, nullptr);
  lock->lock();
}

void WorkerPool::Stop() {
  std::unique_lock lock(mutex_);
  stopping_ = true;
  stops_.notify_all();
  jobs_.clear();
  for (; idle_ > 0; idle_--) sem_post(&wakes_);
  std::list<pthread_t> threads;
  threads.swap(threads_);
  threads.splice(threads.end(), ended_);
  lock.unlock();
  for (const pthread_t thread : threads) pthread_join(thread, nullptr);
}

// See worker_pool.h.
#include "worker_pool.h"

#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <ctime>
#include <iterator>
#include <memory>

#include "processor_time.h"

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

WorkerPool::WorkerPool(size_t threads_max, size_t processors, Clock::duration youth, time_t idle_seconds_max)
    : threads_max_(threads_max), idle_seconds_max_(idle_seconds_max), admission_(processors, youth) {
  sem_init(&wakes_, 0, 0);
}

WorkerPool::WorkerPool(Urgent urgent, size_t threads_max) : WorkerPool(threads_max, threads_max, {}) {
  is_urgent_ = true;
  urgent_jobs_max_ = urgent.jobs_max;
}

bool WorkerPool::Submit(std::function<void()> job, const void* owner, Admission::Shape shape) {
  std::unique_lock lock(mutex_);
  if (stopping_) return false;
  JoinEnded(&lock);
  jobs_.push_back({std::move(job), owner, shape});
  // Who takes a job summons a thread for the one behind it.
  const Next next = NextJob();
  if (next.place + 1 < jobs_.size() || !NeedsThread(next) || Summon(&lock)) return true;
  jobs_.pop_back();
  return false;
}

std::function<void()> WorkerPool::Withdraw(const void* owner) {
  const std::lock_guard guard(mutex_);
  const auto place = std::ranges::find(jobs_, owner, &Queued::owner);
  if (place == jobs_.end()) return nullptr;
  std::function<void()> job = std::move(place->job);
  jobs_.erase(place);
  return job;
}

WorkerPool::Next WorkerPool::NextJob() const {
  const Clock::time_point now = Clock::now();
  const auto wait_of = [&](Admission::Shape shape) { return std::max(admission_.EarliestStart(shape, now), now) - now; };
  const Clock::duration least = wait_of(Admission::kNeverHeavy);
  Next next{0, Clock::duration::max()};
  for (size_t place = 0; place < jobs_.size() && next.wait > least; place++) {
    const Clock::duration wait = wait_of(jobs_[place].shape);
    if (wait < next.wait) next = {place, wait};
  }
  return next;
}

bool WorkerPool::NeedsThread(const Next& next) const { return !jobs_.empty() && (!is_watched_ || next.wait.count() == 0); }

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
  if (!is_urgent_) setpriority(PRIO_PROCESS, 0, kNice);
  std::unique_lock lock(mutex_);
  for (bool is_wanted = true; !stopping_;) {
    const Next next = NextJob();
    if (next.wait.count() == 0) {
      Run(next.place, &lock);
    } else if (NeedsThread(next)) {
      is_watched_ = true;
      // Nobody tells this thread of a job that comes meanwhile and may start sooner.
      stops_.WaitFor(&lock, std::min(next.wait, admission_.youth()), [this] { return stopping_; });
      is_watched_ = false;
    } else if (is_wanted && !IsDemoted()) {
      is_wanted = Sleep(&lock);
    } else {
      ended_.splice(ended_.end(), threads_, self);
      return;
    }
  }
}

void WorkerPool::Run(size_t place, std::unique_lock<std::mutex>* lock) {
  std::function<void()> job = std::move(jobs_[place].job);
  const Admission::Ticket ticket = admission_.Start(jobs_[place].shape, Clock::now());
  jobs_.erase(jobs_.begin() + static_cast<ptrdiff_t>(place));
  static thread_local const auto thread = static_cast<pid_t>(syscall(SYS_gettid));
  if (is_urgent_) AddUrgent(thread);
  if (NeedsThread(NextJob())) Summon(lock);
  if (lock->owns_lock()) lock->unlock();
  // To ask is a system call.
  const auto used = [&ticket] { return ticket.shape == Admission::kNeverHeavy ? Clock::duration() : ProcessorTimeOfThread(); };
  const Clock::duration before = used();
  job();
  job = nullptr;
  const Clock::duration processor_time = used() - before;
  lock->lock();
  urgent_.remove(thread);
  admission_.End(ticket, processor_time);
}

void WorkerPool::AddUrgent(pid_t thread) {
  urgent_.push_back(thread);
  if (urgent_.size() <= urgent_jobs_max_) return;
  setpriority(PRIO_PROCESS, static_cast<id_t>(urgent_.front()), std::max(kNice, priority_));  // refused: no matter
  urgent_.pop_front();
  has_demoted_ = true;
}

bool WorkerPool::IsDemoted() const { return has_demoted_ && getpriority(PRIO_PROCESS, 0) > priority_; }

bool WorkerPool::Sleep(std::unique_lock<std::mutex>* lock) {
  idle_++;
  for (;;) {
    lock->unlock();
    const timespec until{time(nullptr) + idle_seconds_max_, 0};  // if the clock is set, an idle thread ends sooner or later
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
  stops_.NotifyAll();
  jobs_.clear();
  for (; idle_ > 0; idle_--) sem_post(&wakes_);
  std::list<pthread_t> threads;
  threads.swap(threads_);
  threads.splice(threads.end(), ended_);
  lock.unlock();
  for (const pthread_t thread : threads) pthread_join(thread, nullptr);
}

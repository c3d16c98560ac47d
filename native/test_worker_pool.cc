// Tests of the worker pool: when its jobs start, how it stops, what its threads have.
#include <pthread.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <chrono>
#include <filesystem>
#include <fstream>
#include <optional>
#include <set>
#include <string>
#include <thread>

#include "native_test.h"
#include "sqlite3.h"
#include "steady_condition.h"
#include "worker_pool.h"

// proc(5): the state follows the name, which is in parentheses.
static bool IsAsleep(pid_t thread) {
  std::string stat;
  std::getline(std::ifstream("/proc/self/task/" + std::to_string(thread) + "/stat"), stat);
  return stat.contains(") S ");
}

static std::set<pid_t> Threads() {
  std::set<pid_t> threads;
  for (const auto& each : std::filesystem::directory_iterator("/proc/self/task")) threads.insert(std::stoi(each.path().filename()));
  return threads;
}

// With a limit by one clock and a condition by another, one of the two waits would end at once, or never.
TEST(ASteadyConditionWaitsUntilItIsSoOrTheTimeIsOver) {
  std::mutex mutex;
  SteadyCondition condition;
  bool is_so = false;
  std::unique_lock lock(mutex);
  CHECK(!condition.WaitFor(&lock, std::chrono::milliseconds(1), [&] { return is_so; }));
  std::thread other([&, waiter = static_cast<pid_t>(syscall(SYS_gettid))] {
    while (!IsAsleep(waiter)) std::this_thread::yield();
    const std::lock_guard guard(mutex);
    is_so = true;
    condition.NotifyAll();
  });
  CHECK(condition.WaitFor(&lock, std::chrono::hours(1), [&] { return is_so; }));
  lock.unlock();
  other.join();
}

TEST(OfTooManyUrgentJobsTheOldestLosesItsPriorityAndItsThreadEnds) {
  const int own = getpriority(PRIO_PROCESS, 0);
  std::array<std::atomic<pid_t>, 3> threads{};
  std::atomic<bool> may_end{false};
  WorkerPool pool(WorkerPool::Urgent{2}, SIZE_MAX);
  for (std::atomic<pid_t>& thread : threads) {
    CHECK(pool.Submit([&] {
      thread = static_cast<pid_t>(syscall(SYS_gettid));
      may_end.wait(false);
    }));
    while (thread == 0) std::this_thread::yield();
  }
  const auto priority_of = [&](size_t i) { return getpriority(PRIO_PROCESS, static_cast<id_t>(threads[i].load())); };
  CHECK(priority_of(0) == std::max(own, 10) && priority_of(1) == own && priority_of(2) == own);
  may_end = true;
  may_end.notify_all();
  while (own < 10 && Threads().contains(threads[0])) std::this_thread::yield();
  CHECK(Threads().contains(threads[1]) && Threads().contains(threads[2]));
}

TEST(NoMoreYoungJobsRunThanAreAllowed) {
  WorkerPool pool(8, 1, std::chrono::hours(1));
  std::atomic<int> running{0}, overlaps{0}, ended{0};
  for (int i = 0; i < 100; i++) {
    CHECK(pool.Submit([&] {
      overlaps += running++;
      for (int turn = 0; turn < 10; turn++) std::this_thread::yield();
      running--;
      ended++;
    }));
  }
  while (ended < 100) std::this_thread::yield();
  CHECK(overlaps == 0);
  pool.Stop();
}

TEST(StopDoesNotWaitForTheStartOfAJobThatItForgets) {
  WorkerPool pool(8, 1, std::chrono::hours(1));
  std::atomic<bool> is_running{false}, may_end{false};
  CHECK(pool.Submit([&] {
    is_running = true;
    while (!may_end) std::this_thread::yield();
  }));
  while (!is_running) std::this_thread::yield();
  // A second thread finds the other job behind the young one, and waits for its start.
  const std::set<pid_t> before = Threads();
  CHECK(pool.Submit([] {}));
  std::set<pid_t> added = Threads();
  for (const pid_t thread : before) added.erase(thread);
  CHECK(added.size() == 1);
  while (!IsAsleep(*added.begin())) std::this_thread::yield();
  may_end = true;
  pool.Stop();
}

// A thread keeps its stack until it is joined, and so long no other can have its pthread_t.
TEST(AThreadThatHasEndedIdleIsJoinedAtTheNextJobOrAtTheEnd) {
  for (const bool stops : {false, true}) {
    constexpr size_t kThreads = 20;
    std::set<pthread_t> names;
    std::optional<WorkerPool> pool;
    for (size_t i = 0; i < kThreads; i++) {
      if (stops || !pool) pool.emplace(1, 1, std::chrono::milliseconds(1), 0);
      std::atomic<pid_t> thread{0};
      CHECK(pool->Submit([&] {
        names.insert(pthread_self());
        thread = static_cast<pid_t>(syscall(SYS_gettid));
      }));
      while (thread == 0 || Threads().contains(thread)) std::this_thread::yield();
    }
    CHECK(names.size() < kThreads);
  }
}

TEST(NoJobWaitsForTheEndOfALongOne) {
  constexpr auto kYouth = std::chrono::milliseconds(20);
  WorkerPool pool(8, 1, kYouth);
  std::atomic<int> started{0};
  const auto wait_for_all = [&started] {
    while (started < 4) std::this_thread::yield();
  };
  for (int i = 0; i < 4; i++) {
    CHECK(pool.Submit([&] {
      started++;
      wait_for_all();
    }));
  }
  wait_for_all();
  pool.Stop();
}

TEST(AJobOvertakesThoseThatMayNotStartYet) {
  WorkerPool pool(64, 1, std::chrono::milliseconds(1));
  std::atomic<int> started{0};
  std::atomic<bool> may_end{false};
  const auto heavy = [&] {
    started++;
    may_end.wait(false);
  };
  const auto release = [&] {
    may_end = true;
    may_end.notify_all();
  };
  for (int i = 0; i < 100; i++) CHECK(pool.Submit(heavy, nullptr, 1));
  while (started < 4) std::this_thread::yield();
  CHECK(pool.Submit(release, nullptr, 2));
  while (started < 100) std::this_thread::yield();
  pool.Stop();
}

TEST(AWorkerHasStackForADeepPatternWhereThreadsGetLittle) {
  pthread_attr_t usual, as_musl;
  CHECK(pthread_getattr_default_np(&usual) == 0 && pthread_attr_init(&as_musl) == 0);
  CHECK(pthread_attr_setstacksize(&as_musl, 128 * 1024) == 0 && pthread_setattr_default_np(&as_musl) == 0);
  std::string pattern;
  for (int i = 0; i < 20000; i++) pattern += "*a";
  WorkerPool pool(1);
  std::atomic<int> result{-1};
  CHECK(pool.Submit([&] { result = sqlite3_strglob(pattern.c_str(), std::string(20000, 'a').c_str()); }));
  while (result < 0) std::this_thread::yield();
  CHECK(result == 0 && pthread_setattr_default_np(&usual) == 0);
}

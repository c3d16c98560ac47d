// Runs every registered test, or those whose name contains one of the arguments. See native_test.h.
#include "native_test.h"

#include <unistd.h>

#include <chrono>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>

static NativeTest* first = nullptr;
static NativeTest** last = &first;
static const char* running = "";

NativeTest::NativeTest(const char* name, void (*run)()) : name(name), run(run), next(nullptr) {
  *last = this;
  last = &next;
}

void FailCheck(const char* file, int line, const char* condition) {
  std::fprintf(stderr, "%s:%d: %s: CHECK(%s) failed\n", file, line, running, condition);
  std::abort();
}

// The longest test takes seconds. At this limit the program ends, and names the one that hangs.
static constexpr unsigned kTestSecondsMax = 300;

static void OnAlarm(int) { FailCheck(__FILE__, __LINE__, "it ends"); }

static bool Wanted(const char* name, int argc, char** argv) {
  if (argc < 2) return true;
  for (int i = 1; i < argc; i++) {
    if (std::strstr(name, argv[i]) != nullptr) return true;
  }
  return false;
}

// The fuzzer counts the edges that the compiled code tells of (fuzz.cc); the tests do not need them.
extern "C" void __sanitizer_cov_trace_pc() {}

int main(int argc, char** argv) {
  std::signal(SIGALRM, OnAlarm);
  int count = 0;
  for (NativeTest* test = first; test != nullptr; test = test->next) {
    if (!Wanted(test->name, argc, argv)) continue;
    running = test->name;
    alarm(kTestSecondsMax);
    const auto start = std::chrono::steady_clock::now();
    test->run();
    const auto elapsed = std::chrono::steady_clock::now() - start;
    const auto ms = std::chrono::duration_cast<std::chrono::milliseconds>(elapsed).count();
    std::printf("ok %s (%lld ms)\n", test->name, static_cast<long long>(ms));
    std::fflush(stdout);
    count++;
  }
  std::printf("%d tests\n", count);
  return count == 0 ? 1 : 0;
}

// Runs one target of fuzz_targets.cc: what is kept, then changed inputs, going on from those that reach new code.
//
//   native_fuzz TARGET SEED SECONDS RUNS CORPUS [KEPT]      native_fuzz TARGET input HEX
//
// CORPUS: a file with an input per line in hex; lines that begin with # are comments; it may be missing. KEPT: a file to write,
// with the inputs that are worth to be kept there. An input replays; a
// seed need not find the same ones twice. Coverage comes from the compiler (-fsanitize-coverage=trace-pc). When something is found, by a
// sanitizer, by CHECK or by the alarm of an input that takes too long, the input is printed as a command that repeats it.
#include "fuzz.h"

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fstream>
#include <memory>
#include <unistd.h>
#include <csignal>

#include <sanitizer/common_interface_defs.h>

#include "native_test.h"

namespace {

constexpr unsigned kHangSeconds = 60;  // by the clock, to notice a deadlock too: an input of 2 s took over 20 on a busy machine
constexpr size_t kPlaces = 1 << 16;

FuzzTarget* targets = nullptr;
const FuzzTarget* running_target = nullptr;
const uint8_t* running = nullptr;
size_t running_bytes = 0;
uint8_t reached[kPlaces];  // in this run
uint8_t seen[kPlaces];     // ever

void PrintRunning() {
  if (running_target == nullptr) return;
  std::fprintf(stderr, "FOUND in this input:\n      npm run fuzz -- --target=%s --input=", running_target->name);
  for (size_t i = 0; i < running_bytes; i++) std::fprintf(stderr, "%02x", running[i]);
  std::fprintf(stderr, "\n");
  running_target = nullptr;
}

void OnAlarm(int) {
  std::fprintf(stderr, "an input takes more than %u s\n", kHangSeconds);
  PrintRunning();
  _exit(3);
}

void OnAbort(int) {
  PrintRunning();
  _exit(3);
}

void Run(const FuzzTarget& target, const std::string& input) {
  std::unique_ptr<uint8_t[]> exact(new uint8_t[input.size()]);
  std::memcpy(exact.get(), input.data(), input.size());
  running = exact.get();
  running_bytes = input.size();
  running_target = &target;
  alarm(kHangSeconds);
  target.run(exact.get(), input.size());
  alarm(0);
  running_target = nullptr;
}

// Something that no input reached before.
bool Learn() {
  bool found = false;
  for (size_t i = 0; i < kPlaces; i++) {
    if (reached[i] == 0) continue;
    if (seen[i] == 0) found = true;
    seen[i] = 1;
    reached[i] = 0;
  }
  return found;
}

// Of all these, as few as reach everything that all of them reach beyond the seeds; each as short as is quickly found.
std::vector<std::string> Minimized(const FuzzTarget& target, std::vector<std::string> inputs) {
  constexpr int kAttemptsMax = 100;
  std::memset(seen, 0, sizeof seen);
  for (const std::string& seed : target.seeds()) Run(target, seed);
  Learn();
  std::ranges::sort(inputs, [](const auto& a, const auto& b) { return a.size() < b.size(); });
  std::vector<std::string> kept;
  for (std::string best : inputs) {
    Run(target, best);
    std::vector<size_t> news;
    for (size_t i = 0; i < kPlaces; i++) {
      if (reached[i] != 0 && seen[i] == 0) news.push_back(i);
    }
    Learn();
    if (news.empty()) continue;
    int attempts = kAttemptsMax;
    for (size_t piece = best.size() / 2; piece > 0; piece /= 2) {
      for (size_t at = 0; at < best.size() && attempts > 0; attempts--) {
        std::string shorter = best;
        shorter.erase(at, piece);
        std::memset(reached, 0, sizeof reached);
        Run(target, shorter);
        if (std::ranges::all_of(news, [](size_t place) { return reached[place] != 0; })) best = shorter;
        else at += piece;
      }
    }
    std::memset(reached, 0, sizeof reached);
    kept.push_back(best);
  }
  return kept;
}

void WriteHex(const std::vector<std::string>& inputs, const char* path) {
  std::ofstream file(path, std::ios::trunc);
  for (const std::string& input : inputs) {
    for (const char byte : input) {
      char digits[3];
      std::snprintf(digits, sizeof digits, "%02x", static_cast<uint8_t>(byte));
      file << digits;
    }
    file << '\n';
  }
  file.close();
  if (file.fail()) {
    std::fprintf(stderr, "cannot write %s\n", path);
    std::exit(1);
  }
}

std::string InputOfHex(const std::string& hex) {
  std::string bytes;
  for (size_t i = 0; i + 1 < hex.size(); i += 2) bytes += static_cast<char>(std::stoi(hex.substr(i, 2), nullptr, 16));
  return bytes;
}

// As test/fuzz/mutate.ts: numbers that lie, pieces left out, doubled, exchanged, mixed with another input.
std::string Mutate(TestRandom& random, std::string bytes, const std::string& other, size_t bytes_max) {
  static const uint64_t words[] = {0, 1, 2, 7, 8, 9, 255, 256, 511, 512, 4095, 4096, 65535, 65536, 262144,
                                   0x7fffffff, 0x80000000, 0xffffffff, 0x100000000, 0x7fffffffffffffff, 0xfffffffffffffff8,
                                   0xffffffffffffffff};
  auto place = [&random](size_t size) {
    const size_t any = random.Below(static_cast<uint32_t>(size + 1));
    return random.Below(3) == 0 ? any : std::min(size, any / 8 * 8 + random.Below(2));
  };
  auto length = [&random](size_t size) -> size_t {
    return random.Below(2) == 0 ? 8 * (1 + random.Below(4)) : 1 + random.Below(static_cast<uint32_t>(std::max<size_t>(1, size)));
  };
  for (uint32_t changes = 1 + std::min(random.Below(6), random.Below(6)); changes > 0; changes--) {
    const size_t at = place(bytes.size());
    switch (bytes.empty() ? 0 : random.Below(9)) {
      case 0:
        bytes.insert(at, std::string(8, static_cast<char>(random.Next())));
        break;
      case 1:
        bytes[random.Below(static_cast<uint32_t>(bytes.size()))] ^= static_cast<char>(1 << random.Below(8));
        break;
      case 2:
        bytes[random.Below(static_cast<uint32_t>(bytes.size()))] = static_cast<char>(random.Next());
        break;
      case 3:
      case 4: {
        const uint64_t word = words[random.Below(sizeof words / sizeof *words)];
        std::memcpy(bytes.data() + at, &word, std::min<size_t>(bytes.size() - at, size_t{1} << random.Below(4)));
        break;
      }
      case 5:
        bytes.resize(at);
        break;
      case 6:
        bytes.erase(at, length(bytes.size()));
        break;
      case 7:
        bytes.insert(place(bytes.size()), bytes.substr(at, length(bytes.size())));
        break;
      case 8: {
        const size_t from = place(other.size());
        bytes.insert(at, other.substr(from, length(other.size())));
        break;
      }
    }
  }
  if (bytes.size() > bytes_max) bytes.resize(bytes_max);
  return bytes;
}

int Fuzz(const FuzzTarget& target, uint64_t seed, double seconds, uint64_t runs_max, const char* corpus,
         const char* kept) {
  std::vector<std::string> pool = target.seeds();
  const size_t seeds = pool.size();
  std::ifstream file(corpus);
  for (std::string line; std::getline(file, line);) {
    if (line.empty() || line[0] != '#') pool.push_back(InputOfHex(line));
  }
  const size_t given = pool.size();
  uint64_t runs = 0;
  for (const std::string& input : pool) {
    Run(target, input);
    runs++;
  }
  Learn();
  // From here: what is known already may take longer than a short run has.
  const auto start = std::chrono::steady_clock::now();
  auto over = [&] { return std::chrono::duration<double>(std::chrono::steady_clock::now() - start).count() >= seconds; };
  TestRandom random(seed);
  for (; runs < runs_max && !over(); runs++) {
    const std::string input = Mutate(random, pool[random.Below(static_cast<uint32_t>(pool.size()))],
                                     pool[random.Below(static_cast<uint32_t>(pool.size()))], target.bytes_max);
    Run(target, input);
    if (Learn()) pool.push_back(input);
  }
  const auto places = std::count(seen, seen + kPlaces, 1);
  std::printf("%llu runs, %ld places of native code, %zu inputs found\n", static_cast<unsigned long long>(runs),
              static_cast<long>(places), pool.size() - given);
  if (kept != nullptr) WriteHex(Minimized(target, {pool.begin() + static_cast<ptrdiff_t>(seeds), pool.end()}), kept);
  return 0;
}

}  // namespace

FuzzTarget::FuzzTarget(const char* name, size_t bytes_max, std::vector<std::string> (*seeds)(),
                       void (*run)(const uint8_t*, size_t))
    : name(name), bytes_max(bytes_max), seeds(seeds), run(run), next(targets) {
  targets = this;
}

void FailCheck(const char* file, int line, const char* condition) {
  std::fprintf(stderr, "%s:%d: CHECK(%s) failed\n", file, line, condition);
  std::abort();
}

// By the linker. The program lies elsewhere each time, and a seed has to find the same.
extern "C" const char __executable_start;

// Called by the compiled code at every edge.
extern "C" __attribute__((no_sanitize("address", "undefined"), visibility("default"))) void __sanitizer_cov_trace_pc() {
  const auto place = reinterpret_cast<uintptr_t>(__builtin_return_address(0)) - reinterpret_cast<uintptr_t>(&__executable_start);
  reached[(place ^ place >> 16) % kPlaces] = 1;
}

// That of GCC is a library of its own, and would end without a word to us: the input would be lost.
extern "C" __attribute__((visibility("default"))) const char* __ubsan_default_options() { return "abort_on_error=1"; }

int main(int argc, char** argv) {
  const FuzzTarget* target = targets;
  while (target != nullptr && (argc < 4 || std::strcmp(target->name, argv[1]) != 0)) target = target->next;
  if (target == nullptr) {
    std::fprintf(stderr, "native_fuzz: TARGET SEED SECONDS RUNS CORPUS [KEPT], or TARGET input HEX\n");
    return 2;
  }
  std::signal(SIGALRM, OnAlarm);
  std::signal(SIGABRT, OnAbort);
  __sanitizer_set_death_callback(PrintRunning);
  if (std::strcmp(argv[2], "input") == 0) {
    Run(*target, InputOfHex(argv[3]));
    std::printf("passed\n");
    return 0;
  }
  if (argc < 6) return 2;
  return Fuzz(*target, std::strtoull(argv[2], nullptr, 10), std::strtod(argv[3], nullptr),
              std::strtoull(argv[4], nullptr, 10), argv[5], argc > 6 ? argv[6] : nullptr);
}

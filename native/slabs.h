// Memory for page images, straight from the system. Not from malloc: it leaves a gap beside each aligned block, which buffers
// that pass through then touch, and a growing database took 1.4 times its size. Does not know what is kept there. Any thread.
#pragma once

#include <sys/mman.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>

namespace slabs {

// Size and alignment.
inline constexpr size_t kBytes = 1 << 20;

// Free ones, for all databases of the process: a checkpoint frees what the next transactions need, and the first touch of fresh
// memory costs more than a copy. More are given back.
class Spares {
 public:
  ~Spares() {
    while (void* slab = Take()) munmap(slab, kBytes);
  }
  void* Take() {
    for (std::atomic<void*>& place : places_) {
      if (void* slab = place.exchange(nullptr)) return slab;
    }
    return nullptr;
  }
  bool Keep(void* slab) {
    for (std::atomic<void*>& place : places_) {
      void* none = nullptr;
      if (place.compare_exchange_strong(none, slab)) return true;
    }
    return false;
  }

 private:
  static constexpr size_t kSlabsMax = 8;
  std::array<std::atomic<void*>, kSlabsMax> places_{};
};
inline Spares spares;

// With any content. nullptr: no memory.
inline void* Allocate() {
  if (void* spare = spares.Take()) return spare;
  // Just enough to hold an aligned one. Mappings grow downwards, so that joins the one before: a process may have only 65,530.
  const size_t more = kBytes - static_cast<size_t>(getpagesize());
  void* const mapped = mmap(nullptr, kBytes + more, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (mapped == MAP_FAILED) return nullptr;
  const size_t below = -reinterpret_cast<uintptr_t>(mapped) % kBytes;
  uint8_t* const slab = static_cast<uint8_t*>(mapped) + below;
  if (below > 0) munmap(mapped, below);
  if (below < more) munmap(slab + kBytes, more - below);
  return slab;
}

inline void Free(void* slab) {
  if (!spares.Keep(slab)) munmap(slab, kBytes);
}

}  // namespace slabs

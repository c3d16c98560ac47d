// Tests of pages in memory. Those on disk: test_page_file.cc.
#include <sanitizer/asan_interface.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include <vector>

#include "native_test.h"
#include "page_store.h"
#include "stable_vector.h"

#ifdef __SANITIZE_ADDRESS__
TEST(TheSanitizerKnowsOfAPageThatIsFreed) {
  auto store = vfs::MakeMemoryPageStore();
  const uint8_t page[4096] = {};
  const vfs::PageRef ref = store->Add(page);
  store->Free(ref);
  CHECK(__asan_address_is_poisoned(reinterpret_cast<void*>(ref)));
}
#endif

TEST(ElementsOfAStableVectorStayWhereTheyAre) {
  StableVector<size_t> vector;
  std::vector<const size_t*> places;
  for (size_t i = 0; i < 5000; i++) {
    vector.push_back(i);
    places.push_back(&vector.back());
    CHECK(vector.capacity() >= vector.size() && vector.capacity() < 2 * vector.size() + 16);
  }
  for (size_t i = 0; i < 5000; i++) CHECK(&vector[i] == places[i] && vector[i] == i);
  vector.clear();
  CHECK(vector.empty() && vector.capacity() >= 5000);
  vector = {};
  CHECK(vector.capacity() == 0);
}

TEST(APageTableForgetsExactlyThePagesAbove) {
  const std::vector<uint32_t> numbers{1, 1023, 1024, 1025, 2048, 2049, 70'000, 20'000'000};
  vfs::PageTable table;
  for (const uint32_t last : numbers) {
    for (const uint32_t number : numbers) CHECK(table.Set(number, number) == (number < last ? number : vfs::kNoPage));
    std::vector<vfs::PageRef> cut, above;
    table.CutAbove(last, &cut);
    for (const uint32_t number : numbers) {
      CHECK(table.Get(number) == (number <= last ? number : vfs::kNoPage));
      if (number > last) above.push_back(number);
    }
    CHECK(cut == above);
  }
  CHECK(table.Get(5000) == vfs::kNoPage && table.Get(UINT32_MAX) == vfs::kNoPage);
}

TEST(PagesAreGivenBack) {
  auto store = vfs::MakeMemoryPageStore();
  std::vector<vfs::PageRef> refs;
  std::vector<uint8_t> tags;
  TestRandom random(6);
  uint8_t page[4096] = {};
  for (int round = 0; round < 20000; round++) {
    if (random.Below(50) == 0) store->Trim(random.Below(8), random.Below(2) * 100);
    if (refs.empty() || random.Below(100) < (round < 10000 ? 60u : 40u)) {
      page[0] = page[4095] = static_cast<uint8_t>(random.Next());
      refs.push_back(store->Add(page));
      tags.push_back(page[0]);
    } else {
      const size_t i = random.Below(static_cast<uint32_t>(refs.size()));
      uint8_t ends[2];
      store->Read(refs[i], 0, 1, ends);
      store->Read(refs[i], 4095, 1, ends + 1);
      CHECK(ends[0] == tags[i] && ends[1] == tags[i]);
      store->Free(refs[i]);
      refs[i] = refs.back();
      tags[i] = tags.back();
      refs.pop_back();
      tags.pop_back();
    }
  }
}

TEST(FreedPagesBetweenOthersTakeNoMemoryOnceTrimmed) {
  auto store = vfs::MakeMemoryPageStore();
  const std::vector<uint8_t> page(4096, 7);
  std::vector<vfs::PageRef> refs(2000);
  for (vfs::PageRef& ref : refs) ref = store->Add(page.data());
  for (size_t i = 0; i < refs.size(); i++) {
    if (i % 10 != 0) store->Free(refs[i]);
  }
  const bool trims = getpagesize() == 4096;
  CHECK(!store->Trim(100, 1800));
  CHECK(store->Trim(SIZE_MAX, 1799) == trims);
  CHECK(!store->Trim(100, 1799) && store->Trim(100, 1500) == trims);  // it has stopped after one slab
  while (store->Trim(100, 0)) {
  }
  for (size_t i = 0; i < refs.size(); i++) {
    uint8_t last = 0;
    ASAN_UNPOISON_MEMORY_REGION(reinterpret_cast<void*>(refs[i]), 4096);  // freed ones are read on purpose
    store->Read(refs[i], 4095, 1, &last);  // what the system has taken comes back as zeros
    CHECK(last == (trims && i % 10 != 0 ? 0 : 7));
  }
}

TEST(ASmallDatabaseGetsNoMemoryThatAnotherHasTouched) {
  const std::vector<uint8_t> page(4096, 7);
  auto large = vfs::MakeMemoryPageStore();
  for (int i = 0; i < 3000; i++) large->Add(page.data());
  large.reset();
  auto small = vfs::MakeMemoryPageStore();
  const vfs::PageRef far = small->Add(page.data()) + 200 * 4096;
  uint8_t byte = 1;
  small->Read(far, 0, 1, &byte);
  CHECK(byte == 0);
}

TEST(AChildProcessGetsNoCopyOfThePages) {
  auto store = vfs::MakeMemoryPageStore();
  const uint8_t page[4096] = {};
  const vfs::PageRef address = store->Add(page);  // as it is in this store
  void* const begin = reinterpret_cast<void*>(address - address % static_cast<vfs::PageRef>(getpagesize()));
  const auto is_mapped = [begin] { return msync(begin, 1, MS_ASYNC) == 0; };
  const pid_t child = fork();
  if (child == 0) _exit(is_mapped() ? 1 : 0);
  int status = -1;
  CHECK(waitpid(child, &status, 0) == child && status == 0);
  CHECK(is_mapped());
}

// Caches of pages are emptied when too many are large: which ones, and that no statement notices.
#include <memory>
#include <vector>

#include "page_caches.h"
#include "test_vfs_support.h"

using engine::Outcome;
using engine::PageCaches;

namespace {

// A table of 200 KB, and connections that share one limit.
class Readers {
 public:
  static constexpr char kScan[] = "SELECT sum(length(hex(v))) FROM t";

  Readers() {
    CHECK(Exec(*node.Connect(), "CREATE TABLE t(v); INSERT INTO t SELECT zeroblob(1000) FROM (" + Big(200) + ")").empty());
    node.Commit();
  }
  std::shared_ptr<engine::Connection> Connect() const {
    auto connection = node.Connect();
    connection->set_page_caches(caches_);
    return connection;
  }
  std::shared_ptr<engine::Connection> Scan() {
    CHECK(Query(*scanners.emplace_back(Connect()), kScan) == "400000\n");
    return scanners.back();
  }
  void ScanMany(size_t count) {
    while (count-- > 0) Scan();
  }

  const TestNode node;
  std::vector<std::shared_ptr<engine::Connection>> scanners;

 private:
  const std::shared_ptr<PageCaches> caches_ = std::make_shared<PageCaches>();
};

bool HasLargeCache(const std::shared_ptr<engine::Connection>& connection) { return connection->CacheBytes() > PageCaches::kSmallBytes; }

}  // namespace

TEST(TheLargeCacheThatWasUsedLeastRecentlyIsEmptied) {
  Readers readers;
  const auto first = readers.Scan(), second = readers.Scan(), third = readers.Scan();
  readers.Scan()->Close();
  CHECK(Query(*readers.scanners.emplace_back(readers.Connect()), "SELECT length(v) FROM t WHERE rowid = 1") == "1000\n");
  readers.ScanMany(PageCaches::kLargeMax - 3);
  CHECK(HasLargeCache(first));  // neither the closed nor the small one counts
  CHECK(Query(*first, Readers::kScan) == "400000\n");
  readers.Scan();
  CHECK(HasLargeCache(first) && !HasLargeCache(second) && HasLargeCache(third));
  CHECK(Query(*second, Readers::kScan) == "400000\n" && !HasLargeCache(third));
}

TEST(ACacheStaysWhileAWorkerHasItOrItsClientHasSetItsSize) {
  Readers readers;
  const auto busy = readers.Scan(), own = readers.Scan();
  CHECK(Exec(*own, "PRAGMA cache_size = 5000").empty());
  busy->set_busy(true);
  readers.ScanMany(PageCaches::kLargeMax);
  busy->set_busy(false);
  CHECK(HasLargeCache(busy) && HasLargeCache(own));
}

TEST(AQueryAndATransactionGoOnWithoutTheirCaches) {
  Readers readers;
  const auto reader = readers.Connect(), writer = readers.Connect();
  const auto select = Prepare(*reader, "SELECT v FROM t");
  CHECK(select->Rows(150'000) == Outcome::kPart);  // the first batch is small
  CHECK(select->Rows(140'000) == Outcome::kPart && HasLargeCache(reader));
  CHECK(Exec(*writer, "BEGIN; UPDATE t SET v = '' WHERE length(hex(v)) > 0 AND rowid % 100 = 0").empty() && HasLargeCache(writer));
  readers.ScanMany(PageCaches::kLargeMax);
  CHECK(!HasLargeCache(reader) && !HasLargeCache(writer));
  CHECK(Exec(*writer, "COMMIT").empty());
  readers.node.Commit();
  CHECK(select->Rows(150'000) == Outcome::kDone && reader->rows().size() > 50'000);
  CHECK(Query(*reader, Readers::kScan) == "396000\n" && Query(*reader, "PRAGMA integrity_check") == "ok\n");
}

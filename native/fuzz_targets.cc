// The targets of native_fuzz: parameters, requests, FRAMES commands, restored images, snapshot frames, messages of TLS, and SQL against plain SQLite.
#include <algorithm>
#include <array>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fstream>
#include <memory>
#include <unistd.h>

#include "boot_time.h"
#include "direct_requests.h"
#include "fuzz.h"
#include "snapshot_frame.h"
#include "test_engine_support.h"
#include "test_vfs_support.h"
#include "tls_screen.h"

using engine::Outcome;

namespace {

constexpr uint32_t kImagePagesMax = 200;  // a page far away makes an image that is large to read, though not to hold

std::string Captured(const char* sql) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a)").empty());
  const std::string create = node.Take();
  if (sql == nullptr) return create;
  CHECK(Exec(*connection, sql).empty());
  return node.Take();
}

// ------------------------------------------------------------------------------------------------- TLS

// 0 bit 0: TLS 1.3 · 1 a Certificate with one that has nothing but a key on a curve with a name
std::vector<std::string> HandshakeSeeds() {
  const auto der = [](char tag, const std::string& content) { return std::string{tag, static_cast<char>(content.size())} + content; };
  const auto sized = [](const std::string& content) { return std::string{0, 0, static_cast<char>(content.size())} + content; };
  const std::string none = der(0x30, ""), key = der(0x30, der(0x30, der(6, "ec") + der(6, "p")) + der(3, std::string("\0\4xy", 4)));
  const std::string one = sized(der(0x30, der(0x30, der('\xa0', der(2, "\2")) + der(2, "\1") + none + none + none + none + key)));
  const std::vector<std::string> seeds{std::string("\0\13", 2) + sized(sized(one)),
                                       "\1\13" + sized('\0' + sized(one + std::string(2, '\0')))};
  for (const std::string& seed : seeds)
    CHECK(tls_screen::IsCheapToRead({reinterpret_cast<const uint8_t*>(seed.data()) + 1, seed.size() - 1}, seed[0] != 0));
  return seeds;
}

void RunHandshake(const uint8_t* bytes, size_t size) {
  if (size > 0) tls_screen::IsCheapToRead({bytes + 1, size - 1}, (bytes[0] & 1) != 0);
}

// ------------------------------------------------------------------------------------------------- parameters

// 0 how: bit 0 the schema, bits 1-3 values to skip · 1 the tuple
std::vector<std::string> ParameterSeeds() {
  auto word = [](uint64_t value) { return std::string(reinterpret_cast<const char*>(&value), 8); };
  const std::string values = word(5) + word(0x3ff8000000000000) + std::string("text\0\0\0\0", 8) + word(3) +
                             std::string("abc\0\0\0\0\0", 8) + word(0) + word(1);
  return {std::string("\0\6\1\2\3\4\5\13\0", 9) + values, std::string("\1\6\0\0\0\1\2\3\4\5\13\0\0\0\0\0\0", 17) + values,
          std::string("\4\2\3\3\0\0\0\0\0", 9) + std::string("12345678\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", 24)};
}

void RunParameters(const uint8_t* bytes, size_t size) {
  if (size == 0) return;
  static TestNode* node = new TestNode;
  static std::shared_ptr<engine::Connection> connection = node->Connect();
  static std::unique_ptr<engine::Statement> statement = Prepare(*connection, "SELECT ?1, ?2, ?3, ?4");
  uint32_t values = 0;
  const uint32_t skip = bytes[0] >> 1 & 7;
  const int rc = statement->Bind(bytes, size, 1, bytes[0] & 1, skip, &values);
  if (rc != SQLITE_OK) {
    CHECK(rc == tuple::kMalformed);
    return;
  }
  CHECK(values <= size);
  CHECK(statement->Rows(65536) == Outcome::kDone);
  const tuple::Buffer& rows = connection->rows();
  CHECK(rows.size() % 8 == 0);
  std::string text;
  FormatRows(rows, &text);  // reads to the very end
}

// ------------------------------------------------------------------------------------------------- requests

// Each is named by a word that holds its place here.
constexpr const char* kRemembered[] = {"SELECT a, ?1, ?2 FROM t", "INSERT INTO t VALUES(?1)",
                                       "INSERT OR FAIL INTO t VALUES(?1), (1)", "INSERT INTO t VALUES(?1) RETURNING a, zeroblob(?2)"};
constexpr uint8_t kRequestType = 9;
enum RequestHow { kLeaseOver = 1, kNoTurn = 2, kUnshared = 4, kLengthAsItIs = 8 };

// 0 RequestHow · 1 what arrives on the socket
std::vector<std::string> RequestSeeds() {
  auto word = [](uint64_t value) { return std::string(reinterpret_cast<const char*>(&value), 8); };
  std::vector<std::string> seeds;
  for (const char how : {0, +kLeaseOver, +kNoTurn, +kUnshared}) {
    for (uint64_t name = 0; name < std::size(kRemembered); name++) {
      const uint64_t type = how == kUnshared ? SQLITE_TEXT : SQLITE_INTEGER;
      seeds.push_back(how + word(uint64_t{kRequestType} << 32 | 3) + word(name) + word(type << 8 | 1) + word('x'));
    }
  }
  return seeds;
}

struct Socket final : Answerer::Asker {
  void Deliver(Answerer::Message answer) override {
    const std::string bytes(reinterpret_cast<const char*>(answer.data), answer.size);
    uint32_t words = 0;
    CHECK(bytes.copy(reinterpret_cast<char*>(&words), 4) == 4);
    CHECK(bytes.size() == tuple::kHeaderBytes + uint64_t{words} * 8);
    answers++;
  }
  uint64_t answers = 0;
};

void RunRequest(const uint8_t* bytes, size_t size) {
  if (size == 0) return;
  const uint8_t how = bytes[0];
  std::vector<uint8_t> chunk(bytes + 1, bytes + size);
  if (!(how & kLengthAsItIs) && chunk.size() >= tuple::kHeaderBytes) {
    const uint32_t words = static_cast<uint32_t>(chunk.size() / 8 - 1);
    std::memcpy(chunk.data(), &words, 4);
  }

  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a UNIQUE); INSERT INTO t VALUES(1)").empty());
  node.Commit();
  auto shared = std::make_shared<engine::SharedConnections>([&] { return node.Connect(); }, std::make_shared<WorkerPool>(1));
  auto writes = std::make_shared<engine::DirectWrites>();
  uint64_t last_index = 0;
  writes->set_turn([&]() -> uint64_t { return how & kNoTurn || writes->Run() == 0 ? 0 : ++last_index; });
  auto permit = std::make_shared<engine::Permit>();
  const bool has_lease = !(how & kLeaseOver);
  constexpr double kForEver = std::numeric_limits<double>::infinity();
  permit->until_ms = has_lease ? kForEver : BootTimeMs();
  engine::DirectRequests requests(connection, how & kUnshared ? nullptr : shared, writes, permit);
  for (uint64_t name = 0; name < std::size(kRemembered); name++)
    CHECK(requests.Remember(kRequestType, reinterpret_cast<const uint8_t*>(&name), 8, Prepare(*connection, kRemembered[name])));

  // Twice: the second meets what the first has left.
  Socket readers, writers;
  uint64_t held = 0;
  for (int i = 0; i < 2; i++) {
    const Answerer::Reply reply = requests.Answer(chunk.data(), chunk.size(), &writers);
    if (reply.when == Answerer::When::kNow) readers.Deliver(reply.message);
    if (reply.when == Answerer::When::kLater) held++;
    // What is left to JavaScript has left no trace.
    CHECK(node->speculative() == held && !connection->is_writing());
  }
  CHECK(has_lease || readers.answers == 0);
  for (uint64_t committed = 0; committed <= held; committed++) {
    writes->Release(committed, kForEver);
    CHECK(writers.answers == committed);
  }
  shared->Close();
}

// ------------------------------------------------------------------------------------------------- commands

std::vector<std::string> ApplySeeds() {
  return {Captured(nullptr), Captured("INSERT INTO t VALUES(1)"), Captured("INSERT INTO t VALUES(zeroblob(20000))")};
}

bool IsSmall(const TestNode& node) { return node->pages() <= kImagePagesMax; }

void RunApply(const uint8_t* bytes, size_t size) {
  static const std::string create = Captured(nullptr);
  TestNode whole, parts;
  whole.Apply(create);
  parts.Apply(create);
  const std::string before = whole.Image();
  const char* problem = whole->Apply(bytes, size);
  if (problem != nullptr) {
    CHECK(whole.Image() == before);
    // A refusal does not depend on the pace.
    uint32_t next = 0;
    CHECK(parts->ApplyPart(bytes, size, 0, 1, &next) != nullptr);
    return;
  }
  uint32_t from = 0;
  for (uint32_t next = 1; next != 0; from = next) CHECK(parts->ApplyPart(bytes, size, from, 2, &next) == nullptr);
  CHECK(whole->pages() == parts->pages() && whole->frames() == parts->frames());
  CHECK(whole->is_deleted() == parts->is_deleted());
  if (IsSmall(whole)) CHECK(whole.Image() == parts.Image());
  CHECK(whole->Checkpoint());
  if (IsSmall(whole)) CHECK(whole.Image() == parts.Image());
  // Whatever it is by now: SQLite reads it, or says that it is no database.
  engine::Error error;
  auto connection = engine::Connection::Open(whole.vfs(), whole.slot(), 1000, &error);
  CHECK((connection == nullptr) == (error.code != 0));
  if (connection != nullptr) Query(*connection, "SELECT * FROM t");
}

// ------------------------------------------------------------------------------------------------- images

// 0 size of the chunks · 1 pages, uint8 · 2 the content, whose end may be missing
std::vector<std::string> RestoreSeeds() {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(a); INSERT INTO t VALUES(1)").empty());
  node->Publish(2);
  const std::string image = node.Image();
  return {std::string("\0\2", 2) + image, std::string("\7\2", 2) + image, std::string("\0\3", 2) + image,
          std::string("\2\2", 2) + image + "x", std::string("\0\3", 2) + image + std::string(wal::kPageBytes, 'x')};
}

void RunRestore(const uint8_t* bytes, size_t size) {
  if (size < 2) return;
  vfs::Restore restore("test.db", bytes[1] * uint64_t{wal::kPageBytes}, vfs::Options{});
  const size_t chunk = bytes[0] == 0 ? size : bytes[0] * 64;
  bool refused = false;
  for (size_t at = 2; at < size && !refused; at += chunk)
    refused = restore.Write(bytes + at, std::min(chunk, size - at)) != nullptr;
  const char* problem = nullptr;
  const std::shared_ptr<vfs::Database> restored = restore.Finish(&problem);
  CHECK((restored == nullptr) == (problem != nullptr));
  CHECK(!refused || restored == nullptr);
  if (restored == nullptr) return;
  CHECK(size - 2 == bytes[1] * size_t{wal::kPageBytes});
  vfs::Image image(restored);
  std::string again(image.bytes(), '\0');
  CHECK(image.Read(reinterpret_cast<uint8_t*>(again.data()), again.size()) == again.size());
  // All of it, or as much as page 1 says (raft-wire §5.2); of a deleted database that page alone.
  const uint64_t stated = std::max<uint32_t>(wal::GetBigEndian32(bytes + 2 + 28), 1);
  CHECK(again.size() == size - 2 || (again.size() < size - 2 && again.size() == stated * wal::kPageBytes));
  CHECK(std::memcmp(again.data() + 100, bytes + 2 + 100, again.size() - 100) == 0);  // behind the header
}

// ------------------------------------------------------------------------------------------------- LZ4 frames

std::string Compressed(const std::string& content) {
  SnapshotFrameWriter writer(content.size());
  std::string target(SnapshotFrameWriter::Bound(content.size()) * 3, '\0');
  uint8_t* out = reinterpret_cast<uint8_t*>(target.data());
  size_t used = 0;
  auto add = [&used](int64_t bytes) {
    CHECK(bytes >= 0);
    used += static_cast<size_t>(bytes);
  };
  add(writer.Begin(out, target.size()));
  add(writer.Update(reinterpret_cast<const uint8_t*>(content.data()), content.size(), out + used, target.size() - used));
  add(writer.End(out + used, target.size() - used));
  target.resize(used);
  return target;
}

// False: refused.
bool Decompressed(const uint8_t* bytes, size_t size, size_t source_chunk, size_t room, std::string* content) {
  SnapshotFrameReader reader;
  std::unique_ptr<uint8_t[]> target(new uint8_t[room]);
  if (!reader.Sniff(bytes, std::min(size, SnapshotFrameReader::kSniffBytes))) return false;
  for (size_t at = 0; at < size;) {
    SnapshotFrameReader::Step step;
    if (!reader.Update(bytes + at, std::min(source_chunk, size - at), target.get(), room, &step)) return false;
    CHECK(step.produced <= room && step.consumed <= size - at);
    content->append(reinterpret_cast<const char*>(target.get()), step.produced);
    at += step.consumed;
    if (step.consumed == 0 && step.produced == 0) return false;
    if (content->size() > (1u << 24)) return false;
  }
  for (;;) {
    SnapshotFrameReader::Step step;
    if (reader.is_complete()) return true;
    if (!reader.Update(bytes, 0, target.get(), room, &step) || step.produced == 0) return false;
    content->append(reinterpret_cast<const char*>(target.get()), step.produced);
  }
}

std::vector<std::string> FrameSeeds() {
  std::string varied;
  for (int i = 0; i < 3000; i++) varied += std::to_string(i * 7919 % 1000);
  return {Compressed("a short one"), Compressed(std::string(200000, 'x')), Compressed(varied), "raw bytes, no frame at all"};
}

void RunFrame(const uint8_t* bytes, size_t size) {
  std::string whole, parts;
  const bool good = Decompressed(bytes, size, size, 65536, &whole);
  CHECK(Decompressed(bytes, size, 7, 1000, &parts) == good);
  if (!good) return;
  CHECK(whole == parts);
  if (whole.empty()) return;
  const std::string again = Compressed(whole);
  std::string read;
  CHECK(Decompressed(reinterpret_cast<const uint8_t*>(again.data()), again.size(), again.size(), 65536, &read));
  CHECK(read == whole);
}

// ------------------------------------------------------------------------------------------------- SQL

// On its own files, in WAL mode, where readers keep their view while somebody writes.
class PlainDatabase {
 public:
  PlainDatabase() {
    std::strcpy(path_, "/tmp/dqlite-fuzz-XXXXXX");
    const int fd = mkstemp(path_);
    CHECK(fd >= 0);
    close(fd);
    writer_ = Connect();
    CHECK(writer_->Exec("PRAGMA page_size=4096; PRAGMA journal_mode=WAL") == "");
  }
  ~PlainDatabase() {
    writer_ = nullptr;
    unlink(path_);
  }
  std::unique_ptr<PlainConnection> Connect() const {
    auto connection = std::make_unique<PlainConnection>(path_);
    CHECK(connection->Exec("PRAGMA foreign_keys=1; PRAGMA synchronous=0") == "");
    return connection;
  }
  // Goes on from an image, as a client that has dumped it. Nobody else is connected.
  void Load(const std::string& image) {
    writer_ = nullptr;
    std::ofstream(path_, std::ios::binary | std::ios::trunc) << image;
    writer_ = Connect();
  }
  PlainConnection& writer() { return *writer_; }

 private:
  char path_[32];
  std::unique_ptr<PlainConnection> writer_;
};

// Statements, chosen by bytes: each statement takes a few of them.
class Program {
 public:
  Program(const uint8_t* bytes, size_t size) : at_(bytes), end_(bytes + size) {}
  bool done() const { return at_ >= end_; }
  void UseTemporaryTable() { has_temporary_table_ = true; }
  uint32_t Next(uint32_t below) { return done() ? 0 : *at_++ % below; }
  std::string Number() { return std::to_string(Next(250)); }
  std::string Table() { return "t" + std::to_string(Next(3)); }
  std::string Value() {
    switch (Next(8)) {
      case 0: return "NULL";
      case 1: return "zeroblob(" + std::to_string(Next(60) * 300) + ")";
      case 2: return "hex(zeroblob(" + std::to_string(Next(100) * 20) + "))";
      case 3: return "'" + std::string(Next(200), 'v') + "'";
      case 4: return "-" + Number() + ".5";
      case 5: return "9223372036854775807 - " + Number();
      default: return Number();
    }
  }
  // For a single row. Some are too long for the loop, where the one in the text becomes NULL.
  std::string AnyValue() {
    const std::string value = Value();
    if (value.starts_with("9223")) return "x'" + std::string(140000, '0') + "'";
    return value.starts_with("-") ? "zeroblob(70000)" : value;
  }
  std::string Rows(uint32_t most) {
    return "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT " + std::to_string(1 + Next(most)) +
           ") SELECT i * " + std::to_string(1 + Next(9)) + " AS i, " + Value() + " AS v FROM n";
  }
  std::string Where() {
    switch (Next(4)) {
      case 0: return " WHERE id % " + std::to_string(2 + Next(7)) + " = 1";
      case 1: {
        const uint32_t id = Next(250);
        return id % 2 == 0 ? " WHERE id < " + std::to_string(id) : " WHERE id = " + std::to_string(id % 5);
      }
      case 2: return " WHERE k = " + Value();
      default: return "";
    }
  }
  std::string Statement() {
    const std::string table = Table();
    const std::string schema = has_temporary_table_ && table == "t2" ? "temp." : "";
    switch (Next(36)) {
      case 0: return "CREATE TABLE " + schema + table + "(id INTEGER PRIMARY KEY, k, v)";
      case 1: return "CREATE TABLE " + schema + table + "(id INTEGER PRIMARY KEY AUTOINCREMENT, k UNIQUE, v NOT NULL)";
      case 2: return "CREATE TABLE " + schema + table + "(id INTEGER, k TEXT, v, PRIMARY KEY(k, id)) WITHOUT ROWID";
      case 3: return "CREATE TABLE " + schema + table + "(id INTEGER PRIMARY KEY, k INT REFERENCES " + Table() + " ON DELETE CASCADE, v)";
      case 4: return "DROP TABLE " + table;
      case 5: return "CREATE INDEX i" + Number() + " ON " + table + "(" + (Next(2) == 0 ? "k" : "v, k") + ")";
      case 6: return "CREATE TRIGGER r" + std::to_string(Next(3)) + " AFTER INSERT ON " + table + " BEGIN UPDATE " + Table() + " SET v = new.k WHERE id = 1; END";
      case 7: return "ALTER TABLE " + table + " ADD COLUMN c" + Number() + " DEFAULT " + Number();
      case 8: return "CREATE VIEW w" + std::to_string(Next(3)) + " AS SELECT k, count(*) c FROM " + table + " GROUP BY k";
      case 9: return "DELETE FROM " + table + Where();
      case 10: return "UPDATE " + table + " SET v = " + Value() + Where();
      case 11: return "UPDATE OR REPLACE " + table + " SET k = " + Value() + Where();
      case 12: return "UPDATE OR IGNORE " + table + " SET id = id + " + Number() + Where();
      case 13: return "INSERT OR REPLACE INTO " + table + "(id, k, v) VALUES(" + Number() + ", " + Value() + ", " + AnyValue() + ")";
      case 14: return "INSERT OR IGNORE INTO " + table + "(k, v) SELECT k, v FROM " + Table() + Where();
      case 15: return "INSERT OR FAIL INTO " + table + "(k, v) " + Rows(60);
      case 16: return "INSERT OR ROLLBACK INTO " + table + "(id, k, v) VALUES(1, " + AnyValue() + ", NULL)";
      case 17: return "INSERT INTO " + table + "(k, v) " + Rows(250);
      case 18: return "INSERT INTO " + table + "(id, k, v) VALUES(" + Number() + ", " + Value() + ", 1) ON CONFLICT DO UPDATE SET v = v + 1";
      case 19: return "BEGIN";
      case 20: return "BEGIN IMMEDIATE";
      case 21: return "COMMIT";
      case 22: return "ROLLBACK";
      case 23: return "SAVEPOINT s" + std::to_string(Next(2));
      case 24: return "ROLLBACK TO s" + std::to_string(Next(2));
      case 25: return "RELEASE s" + std::to_string(Next(2));
      case 26: return "VACUUM";
      case 27: return Next(2) == 0 ? "PRAGMA auto_vacuum=" + std::to_string(Next(3)) : "PRAGMA cache_size=" + std::to_string(Next(30));
      case 28: return Next(2) == 0 ? "REINDEX" : "ANALYZE";
      case 29: return "REPLACE INTO " + table + "(id, v) VALUES(1, 1), (" + (Next(2) == 0 ? "'v'" : Number()) + ", 1)";
      case 30: return "CREATE TABLE " + schema + table + "(id INTEGER PRIMARY KEY, k INT, v ANY) STRICT";
      case 31: return "CREATE TABLE " + schema + table + "(id INTEGER PRIMARY KEY, k REFERENCES " + Table() + " DEFERRABLE INITIALLY DEFERRED, v CHECK(k IS NOT " + Number() + "))";
      case 32: return "CREATE TRIGGER r" + std::to_string(Next(3)) + " AFTER INSERT ON " + table + " WHEN new.k % 7 = 3 BEGIN SELECT RAISE(" + (Next(2) == 0 ? "FAIL" : "ABORT") + ", 'no'); END";
      case 33: return "INSERT INTO " + table + "(k, v) VALUES(" + Number() + ", 1), (" + Value() + ", " + AnyValue() + ")";
      case 34: return "CREATE VIRTUAL TABLE " + schema + table + " USING " + std::array{"fts5", "rtree_i32", "fts4", "rtree_i32"}[Next(4)] + "(id, k, v)";
      default: return "INSERT INTO " + table + "(k, v) VALUES(" + Value() + ", " + AnyValue() + ")";
    }
  }

 private:
  const uint8_t* at_;
  const uint8_t* end_;
  bool has_temporary_table_ = false;
};

const char* const kContent[] = {
    "SELECT type, name, tbl_name, sql FROM sqlite_schema ORDER BY name, type",
    "SELECT typeof(id), id, typeof(k), quote(k), length(v), quote(substr(v, 1, 20)) FROM t0 ORDER BY 2, 4, 6",
    "SELECT typeof(id), id, typeof(k), quote(k), length(v), quote(substr(v, 1, 20)) FROM t1 ORDER BY 2, 4, 6",
    "SELECT typeof(id), id, typeof(k), quote(k), length(v), quote(substr(v, 1, 20)) FROM t2 ORDER BY 2, 4, 6",
    "PRAGMA integrity_check",
    "PRAGMA foreign_key_check",
};

// FormatRows knows integers, texts and NULLs.
std::string AsText(const std::string& sql) {
  if (sql.compare(0, 6, "SELECT") == 0) return sql;
  return sql.contains("integrity") ? "SELECT integrity_check FROM pragma_integrity_check"
                                   : "SELECT \"table\", rowid, parent, fkid FROM pragma_foreign_key_check";
}

// `who`: in words, for whoever reads what was found.
void CompareContent(const char* who, engine::Connection& ours, PlainConnection& plain) {
  for (const char* sql : kContent) {
    const std::string query = AsText(sql);
    std::string mine = Query(ours, query);
    if (mine.ends_with("string or blob too big")) mine = QueryOnThread(ours, query);  // for the loop
    const std::string theirs = plain.Query(query);
    if (mine == theirs) continue;
    std::fprintf(stderr, "%s sees something else than plain SQLite's: %s\nours:\n%s\nplain:\n%s\n", who, query.c_str(),
                 mine.c_str(), theirs.c_str());
    CHECK(mine == theirs);
  }
}

// Somebody who reads in one transaction while the writer, checkpoints and replication go on, and beside it one of plain
// SQLite that began with the same content. Whenever they look, both must see what was there when they began.
class Reader {
 public:
  Reader(const TestNode& leader, const TestNode& follower, const PlainDatabase& plain)
      : ours_(leader.Connect()), there_(follower.Connect()), plain_(plain.Connect()) {}

  bool is_reading() const { return state_ != State::kIdle; }
  bool is_reading_there() const { return state_ == State::kWaiting || state_ == State::kPublished; }

  // What SQLite has committed, published or not: a client's transaction.
  void BeginNewest() {
    CHECK(Exec(*ours_, "BEGIN").empty() && plain_->Exec("BEGIN").empty());
    // It has a view from its first look on. Nothing else is looked at, so that the pages are not in a cache later.
    Query(*ours_, kTouch);
    plain_->Query(kTouch);
    state_ = State::kNewest;
  }
  // What is published, which is all that there is at the moment; ours begins later, when there may be more. And on the follower.
  void BeginPublished() {
    CHECK(there_->HoldCommitted());
    CHECK(plain_->Exec("BEGIN").empty());
    plain_->Query(kTouch);
    state_ = State::kWaiting;
  }
  // Before anything else is published.
  void Follow() {
    if (state_ != State::kWaiting) return;
    CHECK(ours_->HoldCommitted());
    state_ = State::kPublished;
  }
  void Look() {
    if (state_ == State::kNewest || state_ == State::kPublished) CompareContent("a reader", *ours_, *plain_);
    if (is_reading_there()) CompareContent("a reader on the follower", *there_, *plain_);
  }
  // Refused if plain SQLite refuses it: somebody else is writing, or has written since.
  void TryToWrite() {
    if (state_ == State::kWaiting || state_ == State::kPublished) return;  // never writes
    const char* sql = state_ == State::kIdle ? "BEGIN IMMEDIATE" : "CREATE TABLE another(a)";
    const std::string mine = Exec(*ours_, sql);
    const std::string theirs = plain_->Exec(sql);
    if (mine != theirs) {
      std::fprintf(stderr, "a second writer gets \"%s\" / \"%s\"\n", mine.c_str(), theirs.c_str());
      CHECK(mine == theirs);
    }
    if (mine.empty()) state_ = State::kNewest;
    End();
  }
  void End() {
    if (state_ == State::kPublished) ours_->LetGo();
    there_->LetGo();
    if (state_ == State::kNewest) CHECK(Exec(*ours_, "ROLLBACK").empty());
    if (state_ != State::kIdle) CHECK(plain_->Exec("ROLLBACK").empty());
    state_ = State::kIdle;
  }

 private:
  enum class State { kIdle, kNewest, kWaiting, kPublished };
  static constexpr const char* kTouch = "SELECT 1 FROM sqlite_schema LIMIT 1";

  std::shared_ptr<engine::Connection> ours_;
  std::shared_ptr<engine::Connection> there_;
  std::unique_ptr<PlainConnection> plain_;
  State state_ = State::kIdle;
};

// As Exec, with its rows, and with the calls of the loop or those of a worker: each puts another transaction around it.
std::string RunOurs(engine::Connection& connection, const std::string& sql, bool as_worker) {
  const auto statement = Prepare(connection, sql);
  if (statement == nullptr) return connection.error().message;
  const engine::Use use = statement->column_count() > 0 ? engine::Use::kRows : engine::Use::kExecute;
  for (;;) {
    if (!statement->Begin(use, as_worker)) return connection.error().message;
    engine::Outcome outcome = statement->Run(as_worker, 4096);
    outcome = statement->Finish(as_worker ? statement->End(outcome) : outcome);
    if (outcome == engine::Outcome::kDone) return "";
    if (outcome == engine::Outcome::kError) return connection.error().message;
    if (outcome == engine::Outcome::kOverBudget) as_worker = true;
  }
}

// The next statement, by both.
void RunBoth(Program* program, engine::Connection& connection, PlainConnection& plain) {
  std::string sql = program->Statement();
  const uint32_t way = program->Next(4);
  if (way >= 2 && (sql.starts_with("INSERT") || sql.starts_with("UPDATE") || sql.starts_with("DELETE")))
    sql += " RETURNING k";
  const bool was_open = connection.in_transaction();
  const std::string ours = RunOurs(connection, sql, way % 2 == 1);
  connection.database()->AnnounceCaptured();
  if (ours.starts_with("transaction too big")) {
    if (was_open) CHECK(plain.Exec("ROLLBACK").empty());
  } else if (const std::string theirs = plain.Exec(sql); ours != theirs) {
    std::fprintf(stderr, "%s: \"%s\" / \"%s\"\n", sql.c_str(), ours.c_str(), theirs.c_str());
    CHECK(ours == theirs);
  }
  CHECK(connection.in_transaction() == plain.in_transaction());
  CHECK(connection.in_transaction() || !connection.is_reading());
}

std::vector<std::string> SqlSeeds() {
  std::vector<std::string> seeds;
  for (const uint64_t seed : {1, 2, 3, 4, 5, 6, 16, 17, 18, 19, 20, 21}) {
    TestRandom random(seed);
    // Tables first, so that most of what follows has something to do.
    std::string bytes(1, static_cast<char>(seed));
    const char kinds[] = {0, 1, 2, 30, 31};
    for (char table = 0; table < 3; table++) bytes += {table, kinds[(seed + table) % sizeof kinds], 0, 0};
    for (int i = 0; i < 300; i++) bytes += static_cast<char>(random.Next());
    seeds.push_back(bytes);
  }
  return seeds;
}

// Leader, follower and plain SQLite: the same errors, the same rows, for a writer and for a reader beside it; followers
// byte by byte; dropped transactions leave what was published, which is what a dump gives and plain SQLite opens.
void RunSql(const uint8_t* bytes, size_t size) {
  Program program(bytes, size);
  // Bit 0: large transactions are refused · 1: the first leader has pages on disk · 2: the other one · 3: 16 stay in memory
  // 4: t2 is a temporary table, larger than its cache
  const uint32_t how = program.Next(32);
  if (how & 16) program.UseTemporaryTable();
  const auto make_node = [how](bool is_on_disk) {
    if (is_on_disk) test_memory_pages_max = how & 8 ? 16 : 0;
    TestNode node(how & 1 ? 256 << 10 : 256 << 20);
    test_memory_pages_max = {};
    return node;
  };
  TestNode leader = make_node(how & 2), follower = make_node(how & 4);
  PlainDatabase plain;
  const auto connect_writer = [&] {
    auto writer = leader.Connect();
    if (!(how & 16)) return writer;
    const std::string fill = "PRAGMA temp.cache_size=20; CREATE TEMP TABLE t2(id INTEGER PRIMARY KEY, k, v); INSERT INTO t2(k, v) " + Big(150);
    CHECK(Exec(*writer, fill).empty());
    CHECK(plain.writer().Exec("PRAGMA temp_store=MEMORY; " + fill).empty());  // with a file it would lose the same pages
    return writer;
  };
  auto connection = connect_writer();
  auto reader = std::make_unique<Reader>(leader, follower, plain);
  // Any step may read all pages, several times. A long program on a large database ends early, or it would be taken for a hang.
  constexpr uint64_t kPageStepsMax = 100000;
  for (uint64_t page_steps = 0; !program.done() && page_steps < kPageStepsMax; page_steps += leader->LivePages()) {
    RunBoth(&program, *connection, plain.writer());
    reader->Follow();
    const bool open = connection->in_transaction();
    switch (program.Next(24)) {
      case 0: {
        Replicate(leader, follower);
        // Whoever reads keeps the log from beginning again, if there is one.
        const bool is_unread = !reader->is_reading() || leader->frames() == 0;
        if (!open) CHECK(leader->Checkpoint() == is_unread);
        CHECK(follower->Checkpoint() == (!reader->is_reading_there() || follower->frames() == 0));
        break;
      }
      case 1:
        if (open) break;
        Replicate(leader, follower);
        CompareContent("the writer", *connection, plain.writer());
        CHECK(leader.Image() == follower.Image());
        break;
      case 2: {  // leadership is lost: what was not published goes, whatever it was
        connection->Close();
        reader = nullptr;
        for (size_t sent = 0; 2 * sent < leader->speculative(); sent++) leader.Take();  // the checksum has these already
        if (leader->speculative() > 0) CHECK(leader->DropSpeculative());
        if (program.Next(2) == 0) std::swap(leader, follower);
        const std::string image = leader.Image();
        CHECK(image == follower.Image());
        plain.Load(image);
        connection = connect_writer();
        reader = std::make_unique<Reader>(leader, follower, plain);
        CompareContent("the writer", *connection, plain.writer());
        break;
      }
      case 3:
      case 4:
        if (reader->is_reading()) break;
        if (program.Next(2) == 0) {
          reader->BeginNewest();
        } else {
          Replicate(leader, follower);
          reader->BeginPublished();
        }
        break;
      case 5:
      case 6:
        reader->Look();
        if (program.Next(2) == 0) reader->End();
        break;
      case 7:
        reader->TryToWrite();
        break;
      case 8:
      case 9:
      case 10: {
        Replicate(leader, follower);
        const uint32_t frames_max = 1 + program.Next(64);
        leader->CheckpointPart(frames_max);
        follower->CheckpointPart(frames_max);
        break;
      }
      default:
        if (program.Next(3) == 0) Replicate(leader, follower);
        // Changed pages stay in a large one beyond their commit, and are many for a small one.
        if (how & 16) CHECK(Exec(*connection, "PRAGMA temp.cache_size=" + std::to_string(1 << program.Next(9))).empty());
    }
  }
  reader->Follow();
  reader->Look();
  reader = nullptr;
  if (connection->in_transaction()) {
    CHECK(Exec(*connection, "ROLLBACK").empty());
    CHECK(plain.writer().Exec("ROLLBACK").empty());
  }
  Replicate(leader, follower);
  CompareContent("the writer", *connection, plain.writer());
  CHECK(leader.Image() == follower.Image());
  CHECK(leader->checksum() && leader->checksum() == follower->checksum());  // and each is that of its image
  PlainDatabase dumped;
  dumped.Load(follower.Image());
  auto there = follower.Connect();
  CompareContent("a follower", *there, dumped.writer());
  // Whoever looked at old images is gone, and so are these.
  CHECK(leader->Checkpoint());
  CHECK(leader->LivePages() <= leader->pages());
}

const FuzzTarget parameters("native-parameters", 4096, ParameterSeeds, RunParameters);
const FuzzTarget request("native-request", 8192, RequestSeeds, RunRequest);
const FuzzTarget apply("native-apply", 32768, ApplySeeds, RunApply);
const FuzzTarget restored("native-restore", 16384, RestoreSeeds, RunRestore);
const FuzzTarget frame("native-frame", 65536, FrameSeeds, RunFrame);
const FuzzTarget handshake("native-handshake", 2048, HandshakeSeeds, RunHandshake);
const FuzzTarget sql("native-sql", 1500, SqlSeeds, RunSql);

}  // namespace

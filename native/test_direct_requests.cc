// Tests of requests that are answered without JavaScript: reads, writes, and the connections that clients share for them.
#include <algorithm>
#include <cstring>
#include <future>
#include <limits>

#include "direct_requests.h"
#include "direct_writes.h"
#include "shared_connections.h"
#include "test_engine_support.h"
#include "tuple.h"

using When = Answerer::When;

namespace {

// A request: header, `beginning` of the body, a tuple of one integer (schema 0: count, type, padding, value).
std::vector<uint8_t> Request(uint8_t type, const std::string& beginning, int64_t value) {
  std::vector<uint8_t> bytes(8 + beginning.size() + 16, 0);
  const uint32_t words = static_cast<uint32_t>((bytes.size() - 8) / 8);
  std::memcpy(bytes.data(), &words, 4);
  bytes[4] = type;
  std::memcpy(bytes.data() + 8, beginning.data(), beginning.size());
  uint8_t* tuple = bytes.data() + 8 + beginning.size();
  tuple[0] = 1;
  tuple[1] = SQLITE_INTEGER;
  std::memcpy(tuple + 8, &value, 8);
  return bytes;
}

// A socket that waits for answers.
struct Client final : Answerer::Asker {
  void Deliver(Answerer::Message answer) override {
    answers.emplace_back(reinterpret_cast<const char*>(answer.data), answer.size);
  }
  std::vector<std::string> answers;
};

}  // namespace

TEST(ADirectReadAnswersOnlyWhatItKnowsAndMay) {
  TestNode node(256u << 20, 1);
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE a(id INTEGER PRIMARY KEY, x); INSERT INTO a VALUES(1, 10), (2, 20)").empty());
  node.Commit();
  auto permit = std::make_shared<engine::Permit>();
  engine::DirectRequests reads(connection, nullptr, std::make_shared<engine::DirectWrites>(), permit);
  const std::string beginning("any bytes that name a statement\0", 32);
  std::shared_ptr<engine::Statement> statement = Prepare(*connection, "SELECT x FROM a WHERE id = ?");
  reads.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), statement);

  Client nobody;
  const auto answer = [&](const std::vector<uint8_t>& request) {
    // Exactly as long as it is: the sanitizer sees every byte behind it.
    std::unique_ptr<uint8_t[]> exact(new uint8_t[request.size()]);
    std::ranges::copy(request, exact.get());
    if (reads.Answer(exact.get(), request.size(), &nobody).when != When::kNow) return std::string("nothing");
    std::string text;
    FormatRows(connection->rows(), &text);
    return text;
  };
  const std::vector<uint8_t> good = Request(9, beginning, 2);
  CHECK(answer(good) == "nothing");  // not permitted yet
  permit->until_ms = 1;              // long over
  CHECK(answer(good) == "nothing");
  permit->until_ms = std::numeric_limits<double>::infinity();
  CHECK(answer(good) == "20\n" && permit->answered == 1);
  CHECK(answer(Request(6, beginning, 2)) == "nothing");
  CHECK(answer(Request(9, "other bytes of a whole word.....", 2)) == "nothing");
  // Not one whole request: each prefix, something behind it, a schema that does not exist.
  for (size_t size = 0; size < good.size(); size++)
    CHECK(answer({good.begin(), good.begin() + static_cast<ptrdiff_t>(size)}) == "nothing");
  std::vector<uint8_t> two = good;
  two.insert(two.end(), good.begin(), good.end());
  CHECK(answer(two) == "nothing");
  std::vector<uint8_t> strange = good;
  strange[5] = 2;
  CHECK(answer(strange) == "nothing");
  // A tuple that announces more than there is.
  strange = good;
  strange[8 + beginning.size()] = 255;
  CHECK(answer(strange) == "nothing");

  CHECK(Exec(*connection, "BEGIN").empty());
  CHECK(answer(good) == "nothing");
  CHECK(Exec(*connection, "COMMIT").empty());
  CHECK(answer(good) == "20\n");

  // Over the budget: nobody is answered for a while.
  std::shared_ptr<engine::Statement> heavy = Prepare(
      *connection, "WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i+1 FROM n WHERE i<?) SELECT count(*) FROM n");
  reads.Remember(6, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), heavy);
  CHECK(answer(Request(6, beginning, 3)) == "3\n");
  CHECK(answer(Request(6, beginning, 100'000'000)) == "nothing");
  CHECK(permit->paused_until_ms > 0 && answer(good) == "nothing");
  permit->paused_until_ms = 1;
  CHECK(answer(good) == "20\n");
  CHECK(answer(Request(6, beginning, 3)) == "nothing");  // forgotten

  // A function of the application cannot be called from here.
  int calls = 0;
  const engine::Install install = [&calls](sqlite3* db, engine::Connection* self) -> std::string {
    static int* counter;
    counter = &calls;
    const auto call = [](sqlite3_context* context, int, sqlite3_value** values) {
      if (static_cast<engine::Connection*>(sqlite3_user_data(context))->ShallEnd())
        return sqlite3_result_error_code(context, SQLITE_INTERRUPT);
      ++*counter;
      sqlite3_result_value(context, values[0]);
    };
    sqlite3_create_function(db, "f", 1, SQLITE_UTF8, self, call, nullptr, nullptr);
    return {};
  };
  auto with_function = node.Connect(install);
  engine::DirectRequests others(with_function, nullptr, std::make_shared<engine::DirectWrites>(), permit);
  std::shared_ptr<engine::Statement> calling = Prepare(*with_function, "SELECT iif(?1 > 1, f(?1), 0)");
  others.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), calling);
  const std::vector<uint8_t> one = Request(9, beginning, 1);
  CHECK(others.Answer(one.data(), one.size(), &nobody).when == When::kNow);
  CHECK(others.Answer(good.data(), good.size(), &nobody).when == When::kNever && calls == 0);
  CHECK(others.Answer(one.data(), one.size(), &nobody).when == When::kNever);  // forgotten
  CHECK(Query(*with_function, "SELECT f(7)") == "7\n" && calls == 1);
  permit->paused_until_ms = 1;

  // Statements that are made for one use push out none that stays.
  for (uint64_t id = 0; id <= engine::DirectRequests::kRememberedMax; id++) {
    const std::shared_ptr<engine::Statement> once = Prepare(*connection, "SELECT 1");
    reads.Remember(6, reinterpret_cast<const uint8_t*>(&id), sizeof id, once);
    once->Finalize();
  }
  CHECK(answer(good) == "20\n");

  // The same bytes mean another statement; then none; then the connection is gone.
  std::shared_ptr<engine::Statement> other = Prepare(*connection, "SELECT id FROM a WHERE id = ?");
  reads.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), other);
  CHECK(answer(good) == "2\n");
  other->Finalize();
  CHECK(answer(good) == "nothing");
  reads.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), beginning.size(), statement);
  CHECK(answer(good) == "20\n");
  connection->Close();
  CHECK(answer(good) == "nothing");
}

namespace {

// A database whose clients share connections, and JavaScript's part in their writes.
struct Served {
  explicit Served(TestNode* node) : node(*node) {
    writes->set_turn([this]() -> uint64_t {
      if (!may_write) return 0;
      const int64_t announced = writes->Run();
      return announced == 0 ? 0 : ++last_index;
    });
  }
  ~Served() {
    shared->Close();
    writes->set_turn(nullptr);
  }

  void Commit() const { node.Commit(); }
  void AwaitWorkers() const {
    const auto done = std::make_shared<std::promise<void>>();
    const std::future<void> future = done->get_future();
    CHECK(workers->Submit([done] { done->set_value(); }));
    future.wait();
  }

  TestNode& node;
  bool may_write = true;
  uint64_t last_index = 0;
  std::shared_ptr<WorkerPool> workers = std::make_shared<WorkerPool>(1);
  std::shared_ptr<engine::SharedConnections> shared =
      std::make_shared<engine::SharedConnections>([this] { return node.Connect(); }, workers);
  std::shared_ptr<engine::DirectWrites> writes = std::make_shared<engine::DirectWrites>();
  std::shared_ptr<engine::Permit> permit = std::make_shared<engine::Permit>();
};

// One connection of a client, with its socket.
struct ServedClient {
  explicit ServedClient(Served* served)
      : connection(served->node.Connect()), requests(connection, served->shared, served->writes, served->permit) {}
  ~ServedClient() { connection->Close(); }

  // The statement whose parameters follow this word.
  void Remember(uint8_t name, const std::string& sql) {
    statements.push_back(Prepare(*connection, sql));
    const std::string beginning(8, static_cast<char>(name));
    CHECK(requests.Remember(9, reinterpret_cast<const uint8_t*>(beginning.data()), 8, statements.back()));
  }
  When Ask(uint8_t name, int64_t value) {
    const std::vector<uint8_t> request = Request(9, std::string(8, static_cast<char>(name)), value);
    const Answerer::Reply reply = requests.Answer(request.data(), request.size(), &socket);
    if (reply.when == When::kNow) socket.Deliver(reply.message);
    return reply.when;
  }
  // Of the last answer, a RESULT: last_insert_rowid · rows changed; else the text of the FAILURE.
  std::string Result() const {
    const std::string& answer = socket.answers.back();
    if (answer[4] == tuple::kFailureType) return answer.substr(16, answer.find('\0', 16) - 16);
    CHECK(answer[4] == tuple::kResultType && answer.size() == 24);
    int64_t values[2];
    std::memcpy(values, answer.data() + 8, sizeof values);
    return std::to_string(values[0]) + "|" + std::to_string(values[1]);
  }

  std::shared_ptr<engine::Connection> connection;
  std::vector<std::shared_ptr<engine::Statement>> statements;
  engine::DirectRequests requests;
  Client socket;
};

}  // namespace

TEST(ADirectWriteIsAnsweredWhenItsEntryIsCommitted) {
  TestNode node;
  Served served(&node);
  ServedClient a(&served), b(&served);
  CHECK(Exec(*a.connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, x UNIQUE)").empty());
  served.Commit();
  a.Remember('i', "INSERT INTO t(x) VALUES(?)");
  b.Remember('i', "INSERT INTO t(x) VALUES(?)");
  b.Remember('u', "UPDATE t SET x = x + 100 WHERE id = ?");

  CHECK(a.Ask('i', 10) == When::kLater && b.Ask('i', 20) == When::kLater);
  CHECK(served.last_index == 2 && a.socket.answers.empty());
  served.Commit();
  served.writes->Release(0, 1e9);
  CHECK(a.socket.answers.empty());
  served.writes->Release(1, 1e9);
  CHECK(a.Result() == "1|1" && b.socket.answers.empty());
  const auto slow = served.writes->Release(2, 0);
  CHECK(b.Result() == "2|1" && slow.size() == 1 && slow[0].sql == "INSERT INTO t(x) VALUES(?)");

  // What would change nothing, or fail, has left no trace: it is JavaScript's.
  CHECK(b.Ask('u', 7) == When::kNever && b.Ask('i', 10) == When::kNever && served.last_index == 2);
  CHECK(node->speculative() == 0);
  served.may_write = false;
  CHECK(b.Ask('i', 30) == When::kNever && node->speculative() == 0);
  served.may_write = true;
  CHECK(Exec(*b.connection, "BEGIN").empty() && b.Ask('i', 30) == When::kNever);
  CHECK(Exec(*b.connection, "ROLLBACK").empty());

  // Who went away gets nothing; the others learn that leadership is lost.
  CHECK(a.Ask('i', 30) == When::kLater && b.Ask('u', 2) == When::kLater);
  a.requests.Forget(&a.socket);
  const uint8_t failure[] = {1, 2, 3};
  served.writes->Fail({failure, sizeof failure});
  served.writes->Release(served.last_index, 1e9);
  CHECK(a.socket.answers.size() == 1 && b.socket.answers.back() == "\1\2\3");
  served.Commit();
  CHECK(Query(*a.connection, "SELECT id, x FROM t") == "1|10\n2|120\n3|30\n");
}

TEST(AFailedDirectWriteThatKeepsRowsIsAnsweredWithItsError) {
  TestNode node;
  Served served(&node);
  ServedClient client(&served);
  CHECK(Exec(*client.connection, "CREATE TABLE t(id INTEGER PRIMARY KEY); INSERT INTO t VALUES(5)").empty());
  served.Commit();
  client.Remember('f', "INSERT OR FAIL INTO t VALUES(?1), (5)");
  CHECK(client.Ask('f', 4) == When::kLater);
  served.Commit();
  served.writes->Release(1, 1e9);
  CHECK(client.Result() == "UNIQUE constraint failed: t.id");
  CHECK(Query(*client.connection, "SELECT id FROM t") == "4\n5\n");
}

TEST(AClientCannotTellThatItSharesConnections) {
  TestNode node;
  Served served(&node);
  served.permit->until_ms = std::numeric_limits<double>::infinity();
  ServedClient a(&served), b(&served);
  CHECK(Exec(*a.connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, x); CREATE TABLE v(x); CREATE TABLE seen(n);"
                            "CREATE TRIGGER looks BEFORE INSERT ON v BEGIN INSERT INTO seen VALUES(last_insert_rowid() || '|' || changes()); END").empty());
  served.Commit();
  for (ServedClient* client : {&a, &b}) {
    client->Remember('i', "INSERT INTO t(x) VALUES(?)");
    client->Remember('v', "INSERT INTO v VALUES(?)");
    client->Remember('d', "DELETE FROM t WHERE id <= ?");
    client->Remember('r', "SELECT count(*) FROM t WHERE x >= ?");
  }
  const std::string looks_back = "SELECT last_insert_rowid(), changes(), total_changes()";
  const auto count = [](ServedClient& client) {
    CHECK(client.Ask('r', 0) == When::kNow);
    std::string text = client.socket.answers.back();
    return static_cast<int>(text[text.size() - 16]);
  };

  CHECK(a.Ask('i', 1) == When::kLater && a.Ask('i', 2) == When::kLater && b.Ask('i', 3) == When::kLater);
  CHECK(Query(*a.connection, looks_back) == "2|1|2\n" && Query(*b.connection, looks_back) == "3|1|1\n");
  CHECK(count(a) == 0);  // not committed yet
  served.Commit();
  CHECK(count(a) == 3 && count(b) == 3);
  // A delete leaves the last rowid alone, even if others have written since.
  CHECK(a.Ask('d', 2) == When::kLater);
  served.Commit();
  served.writes->Release(served.last_index, 1e9);
  CHECK(a.Result() == "2|2" && Query(*a.connection, looks_back) == "2|2|4\n" && count(b) == 1);
  // A trigger that looks back sees the client's last row, not anybody's.
  CHECK(b.Ask('i', 4) == When::kLater && a.Ask('v', 0) == When::kLater);
  CHECK(Query(*a.connection, "SELECT n FROM seen") == "");
  served.Commit();
  CHECK(Query(*a.connection, "SELECT n FROM seen") == "2|2\n");
  // Its own connection goes on counting, and what ran there is the last write then.
  CHECK(Exec(*a.connection, "UPDATE t SET x = x").empty() && Query(*a.connection, looks_back) == "1|2|8\n");
  served.Commit();

  // A view that is held is no obstacle: JavaScript lets go of it before each checkpoint.
  CHECK(count(a) == 2 && node->CheckpointPart(1000) == vfs::Progress::kReaders);
  served.shared->LetGo();
  CHECK(node->CheckpointPart(1000) == vfs::Progress::kDone && count(a) == 2);

  // What is a client's alone stays so: settings and temporary tables, which hide others of the same name.
  CHECK(Exec(*a.connection, "CREATE TEMP TABLE t(id INTEGER PRIMARY KEY, x); INSERT INTO t VALUES(1, 1), (2, 2), (3, 3)").empty());
  CHECK(count(a) == 3 && count(b) == 2);
  CHECK(a.Ask('i', 5) == When::kNever && Query(*a.connection, "SELECT count(*) FROM t") == "3\n");
}

TEST(SharedStatementsThatNobodyHasAnyMoreMakeRoom) {
  TestNode node;
  Served served(&node);
  ServedClient a(&served);
  const auto share = [&](size_t n) { return served.shared->Share(*Prepare(*a.connection, "SELECT " + std::to_string(n))); };
  std::vector<std::shared_ptr<engine::Statement>> had;
  while (had.size() < engine::SharedConnections::kStatementsMax) had.push_back(share(had.size()));
  CHECK(had.back() != nullptr && share(1000) == nullptr);
  had.pop_back();
  CHECK(share(1000) != nullptr && share(0) == had[0]);
}

TEST(AClientDoesNotFindTheStatementsOfOthers) {
  TestNode node;
  Served served(&node);
  served.permit->until_ms = std::numeric_limits<double>::infinity();
  ServedClient a(&served), b(&served);
  CHECK(Exec(*a.connection, "CREATE TABLE t(x); CREATE VIEW v AS SELECT 'nothing' AS sql").empty());
  served.Commit();
  a.Remember('r', "SELECT 'secret', ?");
  a.Remember('w', "INSERT INTO t VALUES(length('secret') + ?)");
  b.Remember('r', "SELECT group_concat(sql), ? FROM sqlite_stmt");
  b.Remember('w', "INSERT INTO t SELECT group_concat(sql) || ? FROM sqlite_stmt");
  b.Remember('v', "SELECT group_concat(sql), ? FROM v");
  CHECK(a.Ask('r', 0) == When::kNow && a.Ask('w', 0) == When::kLater && b.Ask('v', 0) == When::kNow);
  CHECK(b.Ask('r', 0) == When::kNow && b.Ask('w', 0) == When::kLater);
  // Nor by a statement that was harmless when it came to be shared.
  CHECK(Exec(*b.connection, "DROP VIEW v; CREATE VIEW v AS SELECT sql FROM sqlite_stmt").empty());
  served.Commit();
  b.Ask('v', 0);
  for (const std::string& answer : b.socket.answers) CHECK(!answer.contains("secret"));
  CHECK(Query(*b.connection, "SELECT instr(x, 'secret') FROM t") == "0\n0\n");
}

TEST(ASharedConnectionReadsALargeSchemaOnAWorkerAndNoClientHasTo) {
  TestNode node(256u << 20, kLargeSchemaBudgetMs);
  Served served(&node);
  served.permit->until_ms = std::numeric_limits<double>::infinity();
  ServedClient a(&served), b(&served);
  CHECK(Exec(*a.connection, "CREATE TABLE t(x)").empty());
  served.Commit();
  a.Remember('r', "SELECT count(*) FROM t WHERE x >= ?");
  a.Remember('w', "INSERT INTO t VALUES(?)");
  CHECK(a.Ask('r', 0) == When::kNow);  // the one for writes is not open yet
  MakeSchemaLarge(*b.connection);
  served.Commit();

  std::promise<void> go;
  CHECK(served.workers->Submit([wait = go.get_future().share()] { wait.wait(); }));
  const int64_t with_one = SqlMegabytes(node);
  for (int i = 0; i < 3; i++) CHECK(a.Ask('r', 0) == When::kNever && a.Ask('w', 1) == When::kNever);
  CHECK(SqlMegabytes(node) == with_one && node->speculative() == 0);
  // Meanwhile who knows the schema uses its own connection, and checkpoints go on.
  b.Remember('w', "INSERT INTO t VALUES(?)");
  CHECK(b.Ask('w', 1) == When::kLater);
  served.Commit();
  served.shared->LetGo();
  CHECK(node->Checkpoint());

  go.set_value();
  served.AwaitWorkers();
  const int64_t with_three = SqlMegabytes(node);
  CHECK(a.Ask('r', 0) == When::kNow && a.Ask('w', 1) == When::kLater);
  CHECK(with_three > with_one && SqlMegabytes(node) == with_three);
}

TEST(ASharedConnectionIsClosedWhileItsSchemaIsReadOrWaitsForThat) {
  TestNode node(256u << 20, kLargeSchemaBudgetMs);
  auto connection = node.Connect();
  MakeSchemaLarge(*connection);
  node.Commit();
  const auto own = Prepare(*connection, "SELECT 1 FROM sqlite_schema");
  const int64_t before = SqlMegabytes(node);
  for (const bool waits : {true, false}) {
    Served served(&node);
    std::promise<void> go;
    if (waits) CHECK(served.workers->Submit([wait = go.get_future().share()] { wait.wait(); }));
    CHECK(served.shared->Share(*own) == nullptr && !served.shared->IsReady(*own));
    while (!waits && SqlMegabytes(node) == before) std::this_thread::yield();
    served.shared->Close();
    CHECK(node.slot()->connections == 1);
    go.set_value();
    served.AwaitWorkers();
    CHECK(SqlMegabytes(node) == before && node->is_idle());
  }
}

TEST(ANewTextIsReadWithinItsRequestAndLeavesNoStatement) {
  TestNode node(256u << 20, 1000);
  auto connection = node.Connect();
  auto permit = std::make_shared<engine::Permit>();
  permit->until_ms = std::numeric_limits<double>::infinity();
  engine::DirectRequests reads(connection, nullptr, std::make_shared<engine::DirectWrites>(), permit);
  const auto text = [](int n) { return "SELECT " + std::to_string(n) + " + ?, count(*) FROM sqlite_stmt"; };
  const auto beginning = [](const std::string& sql) { return std::string(8, 0) + sql + std::string(8 - sql.size() % 8, 0); };
  for (int n = 0; n < engine::DirectRequests::kLikeTextsMin; n++) {
    const std::string bytes = beginning(text(n));
    CHECK(reads.Remember(9, reinterpret_cast<const uint8_t*>(bytes.data()), bytes.size(), Prepare(*connection, text(n))));
  }
  Client nobody;
  const auto answer = [&](const std::vector<uint8_t>& request, size_t bytes) {
    const std::vector<uint8_t> body(request.begin() + 8, request.begin() + static_cast<ptrdiff_t>(bytes));  // for the sanitizer
    if (reads.Answer({request[4], 0, {body.data(), body.size()}}, &nobody).when != When::kNow) return std::string("nothing");
    std::string rows;
    FormatRows(connection->rows(), &rows);
    return rows;
  };
  const auto whole = [&](const std::vector<uint8_t>& request) { return answer(request, request.size()); };
  // With each padding. Its own statement is the ninth.
  for (int n = 10; n < 1'000'000'000; n *= 10) CHECK(whole(Request(9, beginning(text(n)), 1)) == std::to_string(n + 1) + "|9\n");

  std::vector<uint8_t> request = Request(9, beginning(text(11)), 1);
  for (size_t bytes = 8; bytes < request.size() - 16; bytes += 8) CHECK(answer(request, bytes) == "nothing");
  request[8] = 1;  // another database
  CHECK(whole(request) == "nothing");
  CHECK(whole(Request(8, beginning(text(12)), 1)) == "nothing");
  CHECK(whole(Request(9, beginning(text(13) + std::string(engine::DirectRequests::kBeginningBytesMax, ' ')), 1)) == "nothing");
  permit->until_ms = 1;
  CHECK(whole(Request(9, beginning(text(14)), 1)) == "nothing");
}

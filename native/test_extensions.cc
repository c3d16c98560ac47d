// Tests of what applications add to SQL: extensions (test_extension.c is one) and functions.
#include <dlfcn.h>

#include <chrono>
#include <thread>

#include "extensions.h"
#include "test_engine_support.h"

TEST(ExtensionsAreOnEveryConnectionAndNothingOfSqlLoadsOne) {
  engine::Extensions extensions;
  CHECK(extensions.Add("/nowhere/at/all.so", "").contains("No such file"));
  CHECK(!extensions.Add(TEST_EXTENSION, "not_there").empty());
  CHECK(extensions.Add(TEST_EXTENSION, "writing_init").contains("readonly"));
  CHECK(extensions.Add(TEST_EXTENSION, "").empty());
  CHECK(extensions.Add(TEST_EXTENSION, "quiet_init").empty());
  const engine::Install install = [&](sqlite3* db, engine::Connection*) { return extensions.Load(db); };
  TestNode node;
  for (int round = 0; round < 2; round++) {
    auto connection = node.Connect(install);
    CHECK(node->speculative() == 0);
    CHECK(Exec(*connection, "CREATE TABLE IF NOT EXISTS t(a)").empty());
    CHECK(ExecOnThread(*connection, "INSERT INTO t VALUES (whisper(shout('Ab')))").empty());
    while (node->speculative() > 0) node->Publish();
    CHECK(Query(*connection, "SELECT shout(a) FROM t LIMIT 1") == "AB\n");
    const std::string refused = Query(*connection, std::string("SELECT load_extension('") + TEST_EXTENSION + "')");
    CHECK(refused.contains("not authorized"));
  }
  auto without = node.Connect();
  CHECK(Query(*without, "SELECT shout('a')").contains("no such function"));
}

TEST(ExtensionsShareNoVariableWithThoseOfAnotherSqlite) {
  {
    engine::Extensions extensions;
    CHECK(extensions.Add(TEST_EXTENSION, "").empty());
    CHECK(dlsym(RTLD_DEFAULT, "sqlite3_api") == nullptr);
  }
  void* const of_another = dlopen(TEST_EXTENSION, RTLD_NOW | RTLD_GLOBAL);
  CHECK(engine::Extensions().Add(TEST_EXTENSION, "").starts_with("another SQLite"));
  dlclose(of_another);
}

// As a function of the application: asks before each call whether there is any use in it.
TEST(AFunctionLearnsThatItsStatementShallEnd) {
  const auto slow = [](sqlite3_context* context, int, sqlite3_value** values) {
    auto* connection = static_cast<engine::Connection*>(sqlite3_user_data(context));
    if (connection->ShallEnd()) return sqlite3_result_error_code(context, SQLITE_INTERRUPT);
    std::this_thread::sleep_for(std::chrono::milliseconds(2));
    sqlite3_result_value(context, values[0]);
  };
  const engine::Install install = [slow](sqlite3* db, engine::Connection* self) -> std::string {
    sqlite3_create_function(db, "slow", 1, SQLITE_UTF8, self, slow, nullptr, nullptr);
    return {};
  };
  const TestNode node(256u << 20, 5);
  auto connection = node.Connect(install);
  CHECK(Exec(*connection, "CREATE TABLE t(a)").empty());
  // Too few steps of SQLite's for it to be ended otherwise.
  const char kFifteen[] = "INSERT INTO t SELECT slow(value) FROM json_each('[1,2,3,4,5,6,7,8,9,10,11,12,13,14,15]')";
  CHECK(Exec(*connection, kFifteen) == "over budget");
  CHECK(ExecOnThread(*connection, kFifteen).empty());
  const engine::Install refuse = [](sqlite3*, engine::Connection*) { return std::string("no"); };
  engine::Error error;
  CHECK(engine::Connection::Open(node.vfs(), node.slot(), 5, &error, refuse) == nullptr);
  CHECK(error.message == "no");
  CHECK(node.slot()->connections == 1);
}

TEST(AReadThatCallsAFunctionHasALongFirstBatch) {
  const TestNode node;
  const auto connection = node.Connect([](sqlite3* db, engine::Connection* self) {
    const auto ask = [](sqlite3_context* context, int, sqlite3_value**) {
      sqlite3_result_int(context, static_cast<engine::Connection*>(sqlite3_user_data(context))->ShallEnd());
    };
    sqlite3_create_function(db, "ask", 0, SQLITE_UTF8, self, ask, nullptr, nullptr);
    return std::string();
  });
  const std::string rows = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i FROM n LIMIT 1000) ";
  CHECK(Prepare(*connection, rows + "SELECT ask() FROM n")->Rows(65536) == engine::Outcome::kDone);
  CHECK(Prepare(*connection, rows + "SELECT i FROM n")->Rows(65536) == engine::Outcome::kPart);
}

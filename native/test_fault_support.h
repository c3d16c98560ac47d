// Helpers of the tests that put a fault at each point of a story in turn: a statement is done, or fails and leaves nothing, and
// when it is said again all ends as if nothing had happened.
#pragma once

#include "test_support.h"

using engine::Outcome;
using engine::Use;

// SQLite's allocator for as long as it lives. No connection may be open at either end.
class Shortage {
 public:
  explicit Shortage(bool lasts = true) {
    lasts_ = lasts;
    sqlite3_shutdown();
    CHECK(sqlite3_config(SQLITE_CONFIG_GETMALLOC, &real_) == SQLITE_OK);
    sqlite3_mem_methods methods = real_;
    methods.xMalloc = [](int bytes) { return Fails() ? nullptr : real_.xMalloc(bytes); };
    methods.xRealloc = [](void* old, int bytes) { return Fails() ? nullptr : real_.xRealloc(old, bytes); };
    Configure(&methods, 0);  // what a connection has in store would hide the small ones
  }
  ~Shortage() {
    sqlite3_shutdown();
    Configure(&real_, 40);  // SQLite's default
  }

  // With other words clients take the code for "not leader".
  static bool IsTold(const engine::Error& error) { return error.code == SQLITE_NOMEM && error.message == "out of memory"; }

  // While `run` runs, so many succeed. False: it has asked for no more.
  template <typename Run>
  bool After(int allocations, Run run, sqlite3* = nullptr) const {
    left_ = allocations;
    is_on_ = true;
    run();
    is_on_ = false;
    return left_ < 0;
  }

 private:
  static void Configure(sqlite3_mem_methods* methods, int lookaside_slots) {
    CHECK(sqlite3_config(SQLITE_CONFIG_MALLOC, methods) == SQLITE_OK);
    CHECK(sqlite3_config(SQLITE_CONFIG_LOOKASIDE, 1200, lookaside_slots) == SQLITE_OK);
  }
  static bool Fails() { return is_on_ && (lasts_ ? --left_ < 0 : --left_ == -1); }

  static inline sqlite3_mem_methods real_;
  static inline int left_ = 0;
  static inline bool is_on_ = false, lasts_ = true;
};

// Only one allocation fails.
struct PassingShortage : Shortage {
  PassingShortage() : Shortage(false) {}
};

// One of SQLite's looks at the budget ends the statement that makes it. The next ones do not, or they would hide who ignores that.
class Interruption {
 public:
  static bool IsTold(const engine::Error& error) { return error.code == SQLITE_INTERRUPT; }

  template <typename Run>
  bool After(int looks, Run run, sqlite3* db) const {
    left_ = looks;
    sqlite3_progress_handler(db, 1, OnProgress, db);
    run();
    sqlite3_progress_handler(db, 0, nullptr, nullptr);
    return left_ < 0;
  }

 private:
  // As the connection's own it leaves alone what has halted.
  static int OnProgress(void* db) {
    sqlite3_stmt* each = nullptr;
    while ((each = sqlite3_next_stmt(static_cast<sqlite3*>(db), each)) != nullptr) {
      if (sqlite3_stmt_busy(each) && sqlite3_sql(each) != nullptr) return left_-- == 0;
    }
    return 0;
  }

  static inline int left_ = 0;
};

enum Where { kLoop, kWorker, kHeldView };

struct Step {
  const char* sql;
  Use use = Use::kExecute;
  Where where = kLoop;
};

const char kFailed[] = "failed";

// A leader whose last transaction is not published, and a client.
struct Scene {
  explicit Scene(const char* schema) {
    CHECK(Exec(*connection, schema).empty());
    node.Commit();
    CHECK(Exec(*node.Connect(), "PRAGMA user_version = 1").empty());
  }

  // Its rows, or kFailed.
  std::string Run(const Step& step) {
    const auto statement = Prepare(*connection, step.sql);
    Outcome outcome = Outcome::kError;
    if (statement != nullptr && (step.where != kHeldView || connection->HoldCommitted())) {
      outcome = Run(*statement, step.use, step.where == kWorker);
      if (outcome == Outcome::kOverBudget) outcome = Run(*statement, step.use, true);
    }
    std::string rows;
    if (outcome == Outcome::kError) error = connection->error();
    else if (step.use == Use::kRows) FormatRows(connection->rows(), &rows);
    connection->LetGo();
    return outcome == Outcome::kError ? kFailed : rows;
  }

  static Outcome Run(engine::Statement& statement, Use use, bool on_worker) {
    if (!statement.Begin(use, on_worker)) return Outcome::kError;
    const Outcome outcome = statement.Run(on_worker, 0);
    return statement.Finish(on_worker ? statement.End(outcome) : outcome);
  }

  // As another client finds it, once all is committed.
  std::string Content(const char* select) const {
    node.Commit();
    CHECK(node->Checkpoint());
    const auto other = node.Connect();
    CHECK(Query(*other, "PRAGMA integrity_check") == "ok\n");
    return Query(*other, select);
  }

  TestNode node;
  sqlite3* db = nullptr;
  std::shared_ptr<engine::Connection> connection = node.Connect([this](sqlite3* its, engine::Connection*) {
    db = its;
    return std::string();
  });
  engine::Error error;  // the last one
};

template <typename Fault>
void FailEach(const char* schema, const std::vector<Step>& steps, const char* select) {
  const Fault fault;
  Scene undisturbed(schema);
  std::vector<std::string> answers;
  for (const Step& step : steps) answers.push_back(undisturbed.Run(step));
  CHECK(undisturbed.error.code == 0);
  const std::string content = undisturbed.Content(select);
  for (size_t at = 0; at < steps.size(); at++) {
    for (int point = 0;; point++) {
      Scene scene(schema);
      size_t begun = 0;  // the first step of the transaction
      for (size_t i = 0; i < at; i++) {
        scene.Run(steps[i]);
        if (!scene.connection->in_transaction()) begun = i + 1;
      }
      const size_t captured = scene.node->speculative();
      std::string answer;
      if (!fault.After(point, [&] { answer = scene.Run(steps[at]); }, scene.db)) break;
      const bool is_open = scene.connection->in_transaction();
      CHECK(is_open || scene.node->is_idle());
      size_t next = at + 1;
      if (answer == kFailed) {
        CHECK(Fault::IsTold(scene.error));
        CHECK(scene.node->speculative() == captured);
        CHECK(!is_open || begun < at);
        next = is_open ? at : begun;
      } else {
        CHECK(answer == answers[at]);
      }
      for (; next < steps.size(); next++) CHECK(scene.Run(steps[next]) == answers[next]);
      CHECK(scene.Content(select) == content);
    }
  }
}

// Functions and aggregates of SQL that are written in JavaScript: registers them with connections, calls them, turns values
// into JavaScript's and back. lib/node/sql-functions.ts has checked what they are, and sees to what they give.
//
// JavaScript runs on the loop thread only. A statement that runs there calls directly. One that runs on a worker asks the
// loop and waits:
//
//   worker: Ask ─► tell_loop ─► (loop) OnTold ─► `later` ─► (loop, a turn of its own) Serve ─► Call ─► worker goes on
//
// While the worker waits, its connection and everything that SQLite has handed to the function belong to the loop thread:
// arguments are read, and the result is set, there. No lock of the VFS is held during a call. Stop answers all who wait.
#pragma once

#include <node_api.h>

#include <condition_variable>
#include <deque>
#include <functional>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "call_limit.h"
#include "connection.h"
#include "sqlite3.h"
#include "steady_condition.h"

// Loop thread, except what SQLite calls.
class SqlFunctions : public std::enable_shared_from_this<SqlFunctions> {
 public:
  // `later`: a JavaScript function that has Serve called in the loop's next turn. `tell_loop`: any thread; OnTold follows.
  SqlFunctions(napi_env env, napi_value later, int call_ms_max, std::function<void()> tell_loop);
  ~SqlFunctions();
  SqlFunctions(const SqlFunctions&) = delete;
  SqlFunctions& operator=(const SqlFunctions&) = delete;

  // A SqlFunction of lib/engine/addon-engine.ts.
  void Add(napi_value definition);
  // SQLITE_OK or SQLite's code.
  int Install(sqlite3* db, engine::Connection* connection);

  void OnTold();
  void Serve();
  // From here on every call ends its statement as an interrupt does. The engine stops, or the environment ends.
  void Stop();
  // A function is being called: whoever reaches the engine now stands inside a statement.
  bool is_calling() const { return is_calling_; }
  void LiftLimit() { limit_.Lift(); }

 private:
  struct Function {
    std::string name;
    int arguments, flags;
    bool bigints;
    // Scalar: (...values) → value. Aggregate: (group | undefined, ...values) → group, and `result`: (group | undefined) → value.
    napi_ref call = nullptr, inverse = nullptr, result = nullptr;
  };
  // What SQLite keeps with a function of a connection, and deletes with it.
  struct Installed {
    std::shared_ptr<SqlFunctions> host;
    const Function* function;
    engine::Connection* connection;
  };
  // What SQLite keeps for a group of rows while it is aggregated: zeros at first.
  struct Group {
    napi_ref state;
    bool has_failed;
  };
  enum class Action { kCall, kStep, kInverse, kValue, kFinal };
  struct Question {
    Action action;
    sqlite3_context* context;
    int count;
    sqlite3_value** values;
  };
  // On the stack of a worker, which waits until it is answered.
  struct Asked {
    const Question& question;
    sql_memory::Charge* charge = sql_memory::CurrentCharge();  // for the result
    bool is_answered = false;
    std::condition_variable answered = {};
  };

  template <Action action>
  static void OnRow(sqlite3_context* context, int count, sqlite3_value** values) {
    Enter({action, context, count, values});
  }
  template <Action action>
  static void OnEnd(sqlite3_context* context) {
    Enter({action, context, 0, nullptr});
  }
  static void Enter(const Question& question);
  void Ask(const Question& question);  // worker
  void Answer(const Question& question);
  bool Call(const Function& function, const Question& question, Group* group, std::string* problem);
  bool ToJavaScript(const Function& function, const Question& question, std::string* problem);
  bool SetResult(sqlite3_context* context, napi_value value, std::string* problem);
  std::string TakeException();

  const napi_env env_;
  const std::thread::id loop_ = std::this_thread::get_id();
  const std::function<void()> tell_loop_;
  const int call_ms_max_;
  CallLimit limit_;
  napi_ref later_ = nullptr;
  std::vector<std::unique_ptr<Function>> functions_;
  std::vector<napi_value> arguments_;  // of the call under way
  bool is_calling_ = false;
  bool is_due_ = false;  // Serve comes in the loop's next turn

  std::mutex mutex_;
  SteadyCondition asks_;
  std::deque<Asked*> asked_;
  bool is_told_ = false;  // the loop knows that somebody asks
  bool stopped_ = false;
};

// A connection: what it refuses to prepare, what SQLite's errors become, and what its statements share: the transaction, the
// budget, a worker. How they run is in statement.h. Knows SQLite and the VFS; does not know N-API, Raft or clients.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_set>
#include <vector>

#include "hold_limit.h"
#include "page_caches.h"
#include "sql_memory.h"
#include "sqlite3.h"
#include "sqlite_vfs.h"
#include "statement.h"
#include "statement_costs.h"
#include "tuple.h"

namespace engine {

struct Error {
  // In `code`, for our own client alone: the statement has kept what it had changed until then (OR FAIL, RAISE(FAIL, …)).
  static constexpr int kKeptChanges = 1 << 16;

  int code = 0;  // SQLite's extended code
  std::string message;  // decides nothing: a trigger may raise any
  bool is_of_transaction = false;  // that is too big, and must not go on

  bool is_of_disk() const { return (code & 0xff) == SQLITE_IOERR; }
};

// Its beginning, without a torn character.
std::string_view Shortened(std::string_view text, size_t bytes_max);

// How long the statements of all connections have held the loop in its present turn. They share one budget: sixty of which
// each keeps to it alone would hold the loop for sixty. Loop thread.
class LoopTurn {
 public:
  using Duration = std::chrono::steady_clock::duration;

  // `ask_for_end`: the first time was spent; End is to be called when the loop has turned.
  explicit LoopTurn(std::function<void()> ask_for_end) : ask_for_end_(std::move(ask_for_end)) {}

  Duration spent() const { return spent_; }
  void Spend(Duration time) {
    if (spent_ == Duration::zero()) ask_for_end_();
    spent_ += time;
  }
  void End() { spent_ = Duration::zero(); }

 private:
  const std::function<void()> ask_for_end_;
  Duration spent_ = Duration::zero();
};

// Adds to a new connection what the application brings to SQL. Empty, or what is wrong.
using Install = std::function<std::string(sqlite3*, Connection*)>;

class Connection : public std::enable_shared_from_this<Connection> {
 public:
  // nullptr: failed, see `error`.
  static std::shared_ptr<Connection> Open(std::shared_ptr<vfs::Vfs> vfs, std::shared_ptr<vfs::Slot> slot, int budget_ms,
                                          Error* error, const Install& install = {});
  ~Connection();

  // The first statement of the text; *tail: where the rest begins. nullptr with error().code 0: there is none.
  // `terminated`: a NUL follows the text, which saves a copy.
  std::unique_ptr<Statement> Prepare(const char* sql, size_t bytes, bool terminated, size_t* tail);
  // The same in two parts, for a text that would keep the loop too long: Compile runs on a worker, while the connection is
  // busy. After an error TakeCompiled gives nullptr, and error() is that of Compile. False, only if it `has_budget`: that is used
  // up, nothing was compiled and nothing has happened.
  bool Compile(const char* sql, size_t bytes, bool terminated, bool has_budget = false);
  std::unique_ptr<Statement> TakeCompiled(size_t* tail);

  bool in_transaction() const;  // an explicit one
  bool is_writing() const;      // holds the write lock
  bool is_reading() const;      // holds a view that the log has to keep
  bool HasWrittenMuch() const;  // to commit or roll back would hold the loop. Not while busy
  // Of the values that a statement keeps between two batches.
  int64_t ValueBytes() const;
  static constexpr size_t kResultBytes = 16;
  void WriteResult(uint8_t* out) const;  // last_insert_rowid, int64 · changes, uint64 (RESULT, client-protocol §6)
  Past past() const { return {sqlite3_last_insert_rowid(db_), sqlite3_changes64(db_), sqlite3_total_changes64(db_)}; }
  // As if it had done these writes. Not while busy.
  void set_past(const Past& past);
  // As if it had run this statement of a shared connection. By an older schema CREATE … IF NOT EXISTS would take the write lock
  // for nothing, and a transaction would keep that. Not while busy. A large one is left until it is needed.
  void LearnSchemaOf(const Statement& statement);
  // The last statement was over its budget before it began, or was compiled: the schema has to be read, and is large.
  bool lacked_schema() const { return lacked_schema_; }
  // Any thread, outside of a transaction. If it fails, the next statement does, and says why.
  void ReadSchema();
  uint64_t ShapeOf(const char* sql) const { return StatementCosts::ShapeOf(slot_->name, sql); }
  const Error& error() const { return error_; }
  tuple::Buffer& rows() { return rows_; }
  vfs::Database* database() const { return slot_->database.get(); }
  bool is_closed() const { return db_ == nullptr; }

  // For a cache that no client has asked for, which nothing empties while the connection is idle.
  bool IsMemoryShort() const;
  // SQLite's cache of pages. What a statement stands on stays, and what a transaction has changed. Not while busy.
  size_t CacheBytes() const;
  void EmptyCache() { sqlite3_db_release_memory(db_); }

  // A worker has the connection: nothing may be called but Interrupt, until Finish.
  bool is_busy() const { return busy_; }
  void set_busy(bool busy);
  void Interrupt();  // what runs ends with SQLITE_INTERRUPT
  // Rolls back. Not while busy. Gives its schema if that is large, for whichever thread has the time to free it; else nullptr.
  std::shared_ptr<void> Close();
  void BlameLackOfThreads();  // for the interrupt that has ended a statement before it began
  // The open transaction, which has not read yet or may begin anew, gets the committed view. Not SQLITE_OK: see error().
  int OpenCommitted();
  // For a connection that only reads: what follows sees the committed view as it is now, and the next call leaves it at
  // that as long as it is the same. So SQLite keeps its pages, which it would forget with each view that it opens.
  // Holds up the checkpoint until LetGo. False: failed, see error().
  bool HoldCommitted();
  void LetGo();
  // For functions that the running statement calls, before each call: it was interrupted, or has used up its budget.
  bool ShallEnd();
  // Without one each statement has the whole budget.
  void set_loop_turn(std::shared_ptr<LoopTurn> turn) { loop_turn_ = std::move(turn); }
  // Without them nothing is counted.
  void set_costs(std::shared_ptr<StatementCosts> costs) { costs_ = std::move(costs); }
  // Without them it keeps its cache.
  void set_page_caches(std::shared_ptr<PageCaches> caches) { page_caches_ = std::move(caches); }
  // What runs now was not begun by JavaScript, and cannot call it: it ends as if it were over its budget.
  void set_without_javascript(bool without) { without_javascript_ = without; }
  // It serves the client of this package: rows say NULL also where a column is declared BOOLEAN or DATETIME, and errors may have
  // kKeptChanges. Between two statements.
  void set_has_our_client(bool has = true) { has_our_client_ = has; }
  bool has_our_client() const { return has_our_client_; }
  // A name in double quotes that nothing has is an error, and no text: "naem" = 'Ada'. Before the first statement.
  void RefuseQuotedTexts();
  // There is no table sqlite_stmt, which has the texts of all its statements. Before the first statement.
  void HideStatements();
  // Some extensions take the limit of a value's length for an error of their own: it is not lowered on the loop then.
  void set_has_extensions() { has_extensions_ = true; }
  // Has the schema, as this connection knows it, a table with this column? Without a column: such a table? Not while busy.
  // Nothing: it has not read one.
  std::optional<bool> HasName(const std::string& table, const std::string& column) const;
  // Settings, temporary tables and the like, which only its own statements see. Not while busy.
  bool has_own_state() const;

 private:
  friend class Statement;
  static constexpr const char* kTouch = "SELECT 1 FROM sqlite_schema LIMIT 1";  // reads the schema
  static constexpr const char* kOpenView = "PRAGMA main.schema_version";        // does not

  Connection() = default;
  int Step(sqlite3_stmt* handle);  // of BEGIN and the like: to the end
  int Control(sqlite3_stmt** cached, const char* sql);
  void EndRolledBack(bool was_writing);
  bool RequestDeletion();  // false: refused, see error()
  bool MeasureSchema();  // true: it is large
  void NoticeDeferral();  // after a statement is compiled, and before one runs
  bool LacksLargeSchema();
  bool IsOwedMemory(std::string_view sql) const;
  // For a run, too: its first step compiles it again after a change of the schema.
  void BeginBudget(bool has_budget, sql_memory::Charge* charge);
  bool FailIfRefused(const sql_memory::Charge& charge);
  bool FailIfUnreadable(int code);
  void SetError(int code);
  void SetError(int code, std::string message) { error_ = {code, std::move(message)}; }
  static int Authorize(void* self, int action, const char* a, const char* b, const char* c, const char* d);
  static int OnProgress(void* self);
  bool IsLookDue();
  bool Look();

  std::shared_ptr<vfs::Vfs> vfs_;
  std::shared_ptr<vfs::Slot> slot_;
  sql_memory::OpenAccount account_;
  sqlite3* db_ = nullptr;
  sqlite3_stmt *begin_ = nullptr, *begin_write_ = nullptr, *commit_ = nullptr, *touch_ = nullptr, *open_view_ = nullptr;
  sqlite3_stmt *savepoint_ = nullptr, *release_ = nullptr, *rollback_to_ = nullptr;
  std::unordered_set<Statement*> statements_;
  Statement* active_ = nullptr;
  std::vector<sqlite3_stmt*> to_finalize_;  // given up while a worker had the connection
  bool around_ = false;                     // the open transaction is ours, not the client's
  bool busy_ = false;
  bool closing_ = false;
  bool is_compiling_ = false;
  bool without_javascript_ = false;
  bool has_our_client_ = false;
  bool has_own_state_ = false;
  bool defers_foreign_keys_ = false;  // at the last NoticeDeferral
  bool has_extensions_ = false;
  bool has_large_schema_ = false;  // when it was measured last
  bool lacked_schema_ = false;
  bool reads_only_ = false;  // what runs is no write: nobody would capture what it did
  bool holds_committed_ = false;
  wal::IndexHeader committed_{};  // the view that was opened last
  Error error_;
  tuple::Buffer rows_;
  tuple::Position bound_;
  uint32_t prepared_kind_ = 0;  // what the authorizer has seen of the statement being prepared
  sqlite3_stmt* compiled_ = nullptr;  // not taken yet
  size_t compiled_bytes_ = 0;
  // The budget of what runs, or is compiled, inline.
  std::chrono::milliseconds budget_{0};
  bool budget_armed_ = false;  // for a run there comes with it a limit of the length of a value
  bool budget_started_ = false;
  bool has_called_within_budget_ = false;  // a function of the application
  bool over_budget_ = false;
  std::chrono::steady_clock::time_point deadline_, looked_at_, called_at_;
  uint64_t calls_ = 0;  // of OnProgress, within this budget
  HoldLimit hold_limit_;  // of what runs inline without one
  std::shared_ptr<LoopTurn> loop_turn_;
  std::shared_ptr<StatementCosts> costs_;
  std::shared_ptr<PageCaches> page_caches_;
  std::atomic<bool> cancelled_{false};
};

}  // namespace engine

// A statement: which view it sees, what may interrupt it, and which part of it may run on a worker. Knows SQLite, the VFS, wire
// bytes and the inside of its connection (connection.h); does not know N-API, Raft or clients.
//
// A statement's life, inline or with Run on a worker:
//
//   Begin (loop) → Run (any thread) → Finish (loop)
//
// Begin chooses the view and, where needed, opens a transaction around the statement. So transactions begin on the loop
// thread, except that of a statement which cannot be put into one (VACUUM). What has run on a worker is also committed
// there, and its command encoded (End), because both take as long as the transaction is large; anything else ends in
// Finish.
//
//   statement, in autocommit              seen    around it
//   reads only                            PUB     BEGIN, snapshot of PUB … COMMIT   if PUB ≠ SPEC, or on a worker
//   writes, no rows, inline               SPEC    nothing
//   writes, on a worker or with rows      SPEC    BEGIN IMMEDIATE … COMMIT            on a worker: committed there
//   BEGIN, COMMIT, PRAGMA x=, ATTACH, …   SPEC    nothing
//   statement, in an explicit transaction
//   writes with rows, as EXEC             SPEC    SAVEPOINT … RELEASE
//   writes through rows, inline           SPEC    a statement journal                 a trial: decision 44
//   anything else                         SPEC    nothing                             PUB after Connection::OpenCommitted
//
// A connection has at most one statement between Begin and Finish; beginning another resets it.
#pragma once

#include <chrono>
#include <cstdint>
#include <memory>

#include "sqlite3.h"
#include "statement_costs.h"
#include "tuple.h"

namespace engine {

class Connection;

enum class Outcome : int {
  kDone = 0,
  kRow = 1,         // EXEC: it yielded a row and was undone
  kPart = 2,        // rows: there are more
  kOverBudget = 3,  // it held the thread for too long and was undone; may be started again on a worker
  kError = 4,       // see Connection::error()
};

enum class Use { kExecute, kRows };

// What SQL can ask a connection about its writes.
struct Past {
  int64_t last_insert_rowid = 0;
  int64_t changes = 0;
  int64_t total_changes = 0;
};

// Loop thread, except Run.
class Statement {
 public:
  Statement(std::shared_ptr<Connection> connection, sqlite3_stmt* handle, uint32_t kind);
  ~Statement();
  Statement(const Statement&) = delete;
  Statement& operator=(const Statement&) = delete;

  bool is_read_only() const { return read_only_; }
  bool is_vacuum() const;
  // Running it again does what its text would: no EXPLAIN, and no PRAGMA, some of which act when they are prepared.
  bool is_cacheable() const;
  // Its text would compile now, and to the same: no schema and no setting has changed.
  bool IsAsNew() const;
  // Uses what only its connection has: another one would do something else.
  bool depends_on_connection() const;
  const char* sql() const { return sqlite3_sql(handle_); }
  // INSERT, UPDATE and DELETE: what SQLite counts changes for.
  bool changes_rows() const;
  int parameter_count() const { return parameter_count_; }
  int column_count() const { return sqlite3_column_count(handle_); }
  // Of its text, its program and the values that are bound. Not while its connection is busy.
  int MemoryBytes() const { return sqlite3_stmt_status(handle_, SQLITE_STMTSTATUS_MEMUSED, 0); }
  int program_version() const { return sqlite3_stmt_status(handle_, SQLITE_STMTSTATUS_REPREPARE, 0); }  // how often it was compiled again
  uint64_t Shape();  // the same for texts that differ only in their values
  // Likely to run long: goes through rows, also in a trigger, builds an index, or was slow the last time. For writes that may
  // not be interrupted, and for everything when the loop has had enough. Also such a write whose program is of an older schema.
  // `may_try`: not for its rows alone, if within a transaction it can be given up when they are too many.
  bool PrefersWorker(bool may_try = false);
  // A read, too, of a virtual table in a transaction that has written: FTS5 may first write what it has kept in memory.
  bool MayWrite();
  // Goes through all pages of a table or an index in one step, which looks at no budget, and the database is large: DROP,
  // DELETE without a condition, count(*) in a write. Or it has thousands of values, which is as one step.
  bool HasLongStep();
  bool may_have_long_step() const;  // worth asking

  // As tuple::Bind. Resets the statement first.
  int Bind(const uint8_t* body, size_t bytes, size_t offset, int schema, uint32_t skip, uint32_t* values, size_t bytes_max = SIZE_MAX);
  // Worker, between Begin and Run: what Bind has left unbound. False: failed, see Connection::error(); End follows without Run.
  bool BindOnWorker(const uint8_t* body, size_t bytes, size_t offset, int schema, uint32_t skip);

  // Inline: Begin, Run and Finish in one.
  Outcome Execute();
  // The next batch, a whole ROWS message, is in connection->rows(). `batch_bytes` counts from the second batch on; for one
  // that may be undone, and came to its end the last time (a read: quickly), also for the first, up to 64 KiB. For a read
  // that has not run yet, the last one of its shape counts.
  Outcome Rows(size_t batch_bytes);
  void ExpectQuick() { part_.is_quick = true; }  // as if it had
  // A write with rows, outside of a transaction. kPart: they are more than a message of so many bytes, and it is undone.
  Outcome AllRowsOrNone(size_t bytes_max);

  bool Begin(Use use, bool on_worker);  // false: failed, see Connection::error()
  Outcome Run(bool on_worker, size_t batch_bytes);
  Outcome End(Outcome outcome);  // worker, after Run: commits or rolls back what is around it
  Outcome Finish(Outcome outcome);
  bool has_given_rows() const { return rows_left_; }  // after Begin: this is a further batch
  bool is_transaction() const;  // BEGIN, COMMIT and the like: go to a worker if the transaction is large
  bool is_boundary() const;     // one of those, and not about a savepoint
  bool may_commit() const;      // one of those: COMMIT or RELEASE
  bool DrawsLots();             // by random() or its like: a second run, for what came of the first, would change the odds

  // Ends it early: a read stops; a write that has begun to yield rows is complete and commits. But beside a write to an index of
  // words it fails as interrupted, and takes its transaction along.
  Outcome Reset();
  // Right after a run of which nobody is told, because it is made once more: only that one counts.
  void TakeBackRun();
  void Finalize();
  bool is_finalized() const { return handle_ == nullptr; }
  Connection* connection() const { return connection_.get(); }

 private:
  friend class Connection;
  enum class Around { kNothing, kSnapshot, kWrite, kSavepoint };

  void FailToBind(int code, const sql_memory::Charge& charge);
  void FreeLargeValues();
  void TakeBackChanges();
  void CloseAround(Outcome* outcome);
  void CountCost(Outcome outcome);
  Outcome RunExecute();
  Outcome RunRows(size_t batch_bytes, std::chrono::steady_clock::time_point since);
  Outcome Fail();  // takes SQLite's error and resets
  bool ReadsCommitted() const;
  bool WritesWithRows() const;
  bool MayBeginAnew();
  bool LacksLargeSchema();
  bool ChangesLargeSchema();
  int LookAtProgram();
  bool IsLookup();  // sqlite/additions.h
  int InlineValueBytesMax();

  std::shared_ptr<Connection> connection_;
  sqlite3_stmt* handle_;
  const uint32_t kind_;
  bool read_only_ = false;
  int parameter_count_ = 0;
  int program_ = 0;  // what LookAtProgram found
  int lookup_values_ = 0;
  int looked_at_version_ = -1;
  bool has_large_values_ = false;  // are bound: they go when it has ended, for it may be kept for long
  bool was_slow_ = false;  // over the budget, the last time it ran within a transaction
  int runs_without_trial_ = 0;
  uint64_t shape_ = 0;     // 0: not asked for yet
  // Of the run in progress.
  StatementCosts::Part part_;  // not counted yet
  bool active_ = false;
  bool rows_left_ = false;  // a batch has gone out: it cannot be undone any more
  bool keeps_changes_ = false;  // it has failed by OR FAIL
  bool follows_writes_ = false;  // RELEASE or its like, in a transaction that has written
  Use use_ = Use::kExecute;
  Around around_ = Around::kNothing;
  bool worker_commits_ = false;
  Past past_;  // before it began
  tuple::Columns columns_;
  int columns_version_ = -1;  // how often SQLite had prepared it again when columns_ was loaded
};

}  // namespace engine

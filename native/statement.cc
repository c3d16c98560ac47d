// See statement.h.
#include "statement.h"

#include <algorithm>
#include <cassert>
#include <chrono>
#include <string>
#include <utility>

#include "connection.h"
#include "sqlite/additions.h"
#include "statement_kind.h"

namespace engine {

namespace {

// client-protocol §8.1, §9.8, §10
constexpr size_t kFirstBatchBytes = 4096;
// Further batches cannot be begun anew, so they have no budget, and a read needs a worker. For a hundred rows the way there and back
// takes several times as long as the query. And a write keeps the turn between two batches.
constexpr size_t kQuickFirstBatchBytes = 64 * 1024;
// Of the budget. A read is quick up to about what that way costs. At twice as much its batch ends all the same: a hundred slow rows
// are too few steps for the progress handler.
constexpr int kQuickDivisor = 8, kSlowDivisor = 4;
// A longer value is the work of one step of SQLite's, which no progress handler can stop, and ten rows of them fit
// between two of its calls: such statements have a worker.
constexpr int kInlineValueBytesMax = 64 * 1024;
// But for a lookup, whose values share so many. With a worker one of 70 KB cost the process twice as much.
constexpr int kLookupBytesMax = 2 << 20;
// A larger command is encoded by the worker that has committed it.
constexpr size_t kInlineCommandBytes = 256 * 1024;
// Larger values do not stay bound after a run: a connection keeps hundreds of statements.
constexpr size_t kKeptValuesBytesMax = 4096;
// After a trial that was given up: for its values, or its journal, it may be so each time, however quick it is.
constexpr int kRunsWithoutTrial = 16;
// SQLite looks at the budget only where it jumps, and fills a list for IN without: so many steps are 4,000 values, and take 4 ms.
constexpr int kInlineStepsMax = 12000;
// Of a statement that has the loop without a budget. Beyond them it fails, and its transaction is rolled back.
constexpr int kHeldBudgetsMax = 1000;
constexpr const char* kFailedHold =
    "statement too long: it has held the node's event loop for 1000 times statementBudgetMs, rolled back with its transaction; "
    "run it outside of one, or in smaller parts";

}  // namespace

Statement::Statement(std::shared_ptr<Connection> connection, sqlite3_stmt* handle, uint32_t kind)
    : connection_(std::move(connection)), handle_(handle), kind_(kind) {
  // SQLite calls some read-only that may write: PRAGMA optimize, whose ANALYZE is a statement of its own, and CREATE TRIGGER
  // IF NOT EXISTS and DROP TRIGGER IF EXISTS, which it prepares again once they have something to do.
  const bool may_come_to_write = (kind & kRebuilds) != 0 || (sqlite3_column_count(handle) == 0 &&
                                                             (kind & (kTransaction | kAttach | kPragma)) == 0);
  read_only_ = sqlite3_stmt_readonly(handle) != 0 && !may_come_to_write;
  parameter_count_ = sqlite3_bind_parameter_count(handle);
  // A PRAGMA may have its answer compiled in. SQLite compiles it again for each run but the first, however late that comes.
  if (((kind & kPragma) != 0 && ReadsCommitted()) || (kind & kForgetsSchema) != 0) dqlite_expire(handle);
}

Statement::~Statement() { Finalize(); }

void Statement::Finalize() {
  if (handle_ == nullptr) return;
  if (connection_->busy_) {
    // A worker runs another statement of this connection; SQLite wants one thread at a time.
    assert(!active_);
    connection_->to_finalize_.push_back(handle_);
  } else {
    Reset();
    sqlite3_finalize(handle_);
  }
  handle_ = nullptr;
  connection_->statements_.erase(this);
}

bool Statement::is_vacuum() const { return (kind_ & kVacuum) != 0; }
bool Statement::is_cacheable() const { return (kind_ & (kPragma | kAttach | kVacuum | kGoesStale)) == 0; }
bool Statement::IsAsNew() const { return dqlite_is_as_new(handle_, connection_->database()->schema_cookie()) != 0; }
bool Statement::changes_rows() const {
  return (kind_ & kRows) != 0 && (kind_ & (kTransaction | kAttach | kPragma | kRebuilds | kVacuum | kSchema)) == 0;
}
bool Statement::depends_on_connection() const {
  return !is_cacheable() || (kind_ & (kTransaction | kTemporary | kAsksConnection)) != 0;
}
bool Statement::is_transaction() const { return (kind_ & kTransaction) != 0; }
bool Statement::is_boundary() const { return (kind_ & kBoundary) != 0; }
bool Statement::may_commit() const { return (kind_ & kMayCommit) != 0; }
bool Statement::DrawsLots() { return (LookAtProgram() & DQLITE_RANDOM) != 0; }

bool Statement::ReadsCommitted() const { return read_only_ && (kind_ & (kTransaction | kAttach | kPragmaSets)) == 0; }

// PRAGMA count_changes gives a column to each write, also to one that was prepared before.
bool Statement::WritesWithRows() const {
  return !read_only_ && (kind_ & (kPragma | kVacuum)) == 0 &&
         (sqlite3_column_count(handle_) > 0 || (dqlite_yields_counts(connection_->db_) != 0 && changes_rows()));
}

uint64_t Statement::Shape() {
  if (shape_ == 0) shape_ = connection_->ShapeOf(sql());
  return shape_;
}

bool Statement::PrefersWorker(bool may_try) {
  if ((kind_ & (kRebuilds | kVacuum)) != 0) return true;
  if ((kind_ & (kTransaction | kPragma)) != 0) return false;
  if (!read_only_ && connection_->in_transaction() && (LacksLargeSchema() || dqlite_is_outdated(handle_) != 0)) return true;
  if (!read_only_ && dqlite_may_merge(connection_->db_) != 0) return true;
  return was_slow_ || ((LookAtProgram() & (DQLITE_LOOPS | DQLITE_LONG_STEP)) != 0 &&
                       !(may_try && runs_without_trial_ == 0 && MayBeginAnew()));
}

bool Statement::LacksLargeSchema() {
  return !is_transaction() && dqlite_needs_schema(handle_) != 0 && connection_->LacksLargeSchema();
}

// A change goes through all rows of the schema, and to undo it SQLite frees them.
bool Statement::ChangesLargeSchema() {
  return !read_only_ && (kind_ & kSchema) != 0 && dqlite_needs_schema(handle_) != 0 && connection_->MeasureSchema();
}

bool Statement::MayWrite() {
  if (!read_only_) return true;
  // In any schema: the table may be a temporary one.
  return sqlite3_txn_state(connection_->db_, nullptr) == SQLITE_TXN_WRITE && (LookAtProgram() & DQLITE_VIRTUAL) != 0;
}

// A write within a transaction for which there is a way back (sqlite/additions.h). Not one that does without `main`: on a worker
// it would get a view of that, which a later write might find too old.
bool Statement::MayBeginAnew() {
  return changes_rows() && (LookAtProgram() & (DQLITE_LONG_STEP | DQLITE_VIRTUAL)) == 0 && dqlite_needs_schema(handle_) != 0 &&
         !connection_->has_extensions_ && dqlite_has_written_to_module(connection_->db_) == 0;
}

bool Statement::may_have_long_step() const {
  // A query finds out by itself whether it has much to count, where values are short (sqlite/short_values.c). What is little in
  // memory are hundreds of reads from a disk.
  const bool finds_out = read_only_ && !connection_->has_extensions_ && connection_->vfs_->options().page_file == nullptr;
  const bool counts_blindly = (kind_ & kCounts) != 0 && !finds_out;
  return (kind_ & kDeletes) != 0 || counts_blindly || dqlite_count_steps(handle_) > kInlineStepsMax;
}

bool Statement::HasLongStep() {
  if (dqlite_count_steps(handle_) > kInlineStepsMax) return true;
  if (!may_have_long_step() || (LookAtProgram() & DQLITE_LONG_STEP) == 0) return false;
  return connection_->database()->LivePages() > DQLITE_INLINE_STEP_PAGES ||
         dqlite_temporary_pages(connection_->db_, 0) > DQLITE_INLINE_COPIED_PAGES;
}

// Once for each program: after a change of the schema SQLite makes another, which may have triggers.
int Statement::LookAtProgram() {
  const int version = program_version();
  if (version != looked_at_version_) {
    program_ = dqlite_look_at_program(handle_);
    lookup_values_ = dqlite_count_values_of_lookup(handle_);
    looked_at_version_ = version;
  }
  return program_;
}

bool Statement::IsLookup() {
  LookAtProgram();
  return lookup_values_ > 0;
}

// Its first step may make another program. And a megabyte are hundreds of reads where pages are on a disk.
int Statement::InlineValueBytesMax() {
  if (!read_only_ || !IsLookup() || !IsAsNew() || connection_->vfs_->options().page_file != nullptr) return kInlineValueBytesMax;
  return std::max(kInlineValueBytesMax, kLookupBytesMax / lookup_values_);
}

int Statement::Bind(const uint8_t* body, size_t bytes, size_t offset, int schema, uint32_t skip, uint32_t* values, size_t bytes_max) {
  if (active_) Reset();
  has_large_values_ = bytes > offset + kKeptValuesBytesMax;
  sql_memory::Charge charge(connection_->account_);
  const int rc = tuple::Bind(handle_, body, bytes, offset, schema, skip, values, &connection_->bound_, bytes_max);
  if (rc == SQLITE_OK || rc == tuple::kMalformed || rc == tuple::kUnbound) return rc;
  FailToBind(rc, charge);
  return connection_->error_.code;
}

bool Statement::BindOnWorker(const uint8_t* body, size_t bytes, size_t offset, int schema, uint32_t skip) {
  // A job that is withdrawn ends on the loop. Run says why.
  if (connection_->cancelled_.load(std::memory_order_relaxed)) return true;
  sql_memory::Charge charge(connection_->account_);
  uint32_t values = 0;
  const int rc = tuple::Bind(handle_, body, bytes, offset, schema, skip, &values, &connection_->bound_, SIZE_MAX);
  assert(rc != tuple::kMalformed);
  if (rc != SQLITE_OK) FailToBind(rc, charge);
  return rc == SQLITE_OK;
}

void Statement::FailToBind(int code, const sql_memory::Charge& charge) {
  if (!connection_->FailIfRefused(charge)) connection_->SetError(code);
  sqlite3_clear_bindings(handle_);
}

void Statement::FreeLargeValues() {
  if (std::exchange(has_large_values_, false)) sqlite3_clear_bindings(handle_);
}

Outcome Statement::Execute() {
  if (!Begin(Use::kExecute, false)) return Outcome::kError;
  return Finish(Run(false, 0));
}

Outcome Statement::Rows(size_t batch_bytes) {
  if (!Begin(Use::kRows, false)) return Outcome::kError;
  return Finish(Run(false, batch_bytes));
}

Outcome Statement::AllRowsOrNone(size_t bytes_max) {
  ExpectQuick();
  if (!Begin(Use::kRows, false)) return Outcome::kError;
  assert(around_ == Around::kWrite);
  const Outcome outcome = Run(false, bytes_max);
  const bool are_too_many = outcome == Outcome::kPart || (outcome == Outcome::kDone && connection_->rows_.size() > bytes_max);
  if (!are_too_many) return Finish(outcome);
  sqlite3_reset(handle_);
  Finish(Outcome::kOverBudget);
  connection_->rows_.Shrink(bytes_max);
  return Outcome::kPart;
}

bool Statement::Begin(Use use, bool on_worker) {
  Connection* connection = connection_.get();
  assert(!connection->busy_ && handle_ != nullptr);
  if (active_) {
    if (use == Use::kRows && use_ == Use::kRows) return true;  // the next batch
    Reset();
  }
  if (connection->active_ != nullptr) connection->active_->Reset();
  part_.ends_run = false;  // if it cannot begin there is none to take back
  connection->error_ = {};  // EndRolledBack would take an old one for this statement's
  if ((kind_ & kDeletesDatabase) != 0 && !connection->RequestDeletion()) return false;
  past_ = connection->past();
  use_ = use;
  const bool is_first_read = read_only_ && part_.ended == StatementCosts::Clock::time_point{};
  if (is_first_read && connection->costs_ != nullptr) part_.is_quick |= connection->costs_->WasQuick(Shape());
  part_.time_of_run = {};
  rows_left_ = false;
  keeps_changes_ = false;
  follows_writes_ = is_transaction() && sqlite3_txn_state(connection->db_, nullptr) == SQLITE_TXN_WRITE;
  around_ = Around::kNothing;
  int rc = SQLITE_OK;
  if (sqlite3_get_autocommit(connection->db_)) {
    if (ReadsCommitted()) {
      if (on_worker || connection->database()->NeedsSnapshot()) {
        around_ = Around::kSnapshot;
        connection->around_ = true;
        rc = connection->Control(&connection->begin_, "BEGIN");
        if (rc == SQLITE_OK) rc = connection->OpenCommitted();
      }
    } else if (!read_only_ && (kind_ & (kVacuum | kPragma | kTransaction | kAttach)) == 0) {
      // What OR FAIL has kept in a temporary table is captured by nobody: only a transaction around it lets it be run again
      // after its budget.
      if (on_worker || WritesWithRows() || (connection->has_own_state_ && changes_rows())) {
        around_ = Around::kWrite;
        connection->around_ = true;
        rc = connection->Control(&connection->begin_write_, "BEGIN IMMEDIATE");
        worker_commits_ = rc == SQLITE_OK && on_worker;
      }
    } else if (on_worker && !read_only_) {
      worker_commits_ = true;
    }
  } else {
    // Who has no write lock commits nothing, and End must not encode what another has.
    worker_commits_ = on_worker && is_transaction() && connection->is_writing();
    // What a worker has committed is in the speculative view before the loop has captured it and can wait for it.
    if (ReadsCommitted() && connection->database()->MayHaveUnannounced() &&
        sqlite3_txn_state(connection->db_, "main") == SQLITE_TXN_NONE)
      rc = connection->OpenCommitted();
    // The view of a deferred transaction is that of its first read, which has to be here. A savepoint reads only for an index of words.
    const bool may_read = !is_transaction() || dqlite_may_merge(connection->db_) != 0;
    if (rc == SQLITE_OK && on_worker && may_read && sqlite3_txn_state(connection->db_, "main") == SQLITE_TXN_NONE)
      rc = connection->Control(&connection->open_view_, Connection::kOpenView);
  }
  if (rc != SQLITE_OK) {
    if (connection->around_ && !sqlite3_get_autocommit(connection->db_)) dqlite_roll_back(connection->db_);
    connection->around_ = false;
    around_ = Around::kNothing;
    worker_commits_ = false;
    return false;
  }
  if (worker_commits_) connection->database()->BeginWorkerCommits();
  connection->reads_only_ = read_only_;
  active_ = true;
  connection->active_ = this;
  return true;
}

Outcome Statement::Run(bool on_worker, size_t batch_bytes) {
  Connection* connection = connection_.get();
  assert(active_);
  if (on_worker && connection->cancelled_.load(std::memory_order_relaxed)) {
    sqlite3_reset(handle_);
    connection->SetError(SQLITE_INTERRUPT, "interrupted");
    return Outcome::kError;
  }
  if (!rows_left_) {
    connection->NoticeDeferral();
    dqlite_expire_old_explain(handle_);
    // It is older than the ATTACH, and kept for its text, which may mean a table of `main` again (Connection::TakeCompiled).
    if (is_cacheable() && !is_transaction() && dqlite_uses_attached(handle_) != 0) dqlite_expire(handle_);
    // Some have to look at one more schema (FinishCoding in sqlite/inner_statements.c).
    if ((kind_ & kAttach) != 0) dqlite_expire_all(connection->db_);
    connection->lacked_schema_ = LacksLargeSchema();
    const bool changes_large_schema = ChangesLargeSchema();  // on a worker too: the connection remembers that it is large
    if (!on_worker && (connection->lacked_schema_ || changes_large_schema)) return Outcome::kOverBudget;
  }
  // Not in Begin, which is the loop's: an index of words may be merged at a savepoint.
  if (use_ == Use::kExecute && connection->in_transaction() && WritesWithRows()) {
    if (connection->Control(&connection->savepoint_, "SAVEPOINT dqlite_statement") != SQLITE_OK) return Outcome::kError;
    around_ = Around::kSavepoint;
  }
  // What may be undone without a trace: a read of which nothing has gone out, a write that is a transaction of its own, or a
  // trial. Any other write that is interrupted rolls back the whole transaction it is in, so it has no budget.
  const bool own_transaction = around_ == Around::kWrite || sqlite3_get_autocommit(connection->db_);
  const bool may_begin_anew = !on_worker && !rows_left_ && !own_transaction && MayBeginAnew();
  const bool is_trial = may_begin_anew && (LookAtProgram() & DQLITE_LOOPS) != 0;  // others are spared its journal
  const bool may_be_undone = is_trial || (!rows_left_ && (kind_ & kTransaction) == 0 && (own_transaction || !MayWrite()));
  const dqlite_way_back way_back = is_trial ? DQLITE_JOURNAL : may_be_undone ? DQLITE_ROLLBACK : DQLITE_NO_CHANGE;
  const auto begun = std::chrono::steady_clock::now();
  const size_t captured = read_only_ ? 0 : connection->database()->speculative();
  sql_memory::Charge charge(connection->account_, is_boundary());
  connection->BeginBudget(!on_worker && may_be_undone, &charge);
  if (!on_worker && !may_be_undone) connection->hold_limit_ = HoldLimit(kHeldBudgetsMax * connection->budget_);
  const bool is_limited = !on_worker && !connection->has_extensions_ && (may_be_undone || may_begin_anew);
  if (!rows_left_ && !is_transaction() && dqlite_is_expired(handle_) != 0) dqlite_forget_old_schema(connection->db_);
  if (!rows_left_) batch_bytes = may_be_undone ? std::min(batch_bytes, kQuickFirstBatchBytes) : kFirstBatchBytes;
  Outcome outcome = Outcome::kError;
  auto run = [&] { outcome = use_ == Use::kExecute ? RunExecute() : RunRows(batch_bytes, begun); };
  const auto call = [](void* function) { (*static_cast<decltype(run)*>(function))(); };
  if (on_worker && around_ == Around::kWrite) {
    dqlite_spare_journal(handle_);
    run();
    dqlite_spare_journal(nullptr);
  } else if (!is_limited) {
    run();
  } else if (dqlite_with_short_values(handle_, InlineValueBytesMax(), way_back, call, &run) != 0) {
    // A read that has failed looks the same there, and has taken the transaction with it.
    outcome = connection->error_.is_of_disk() ? Outcome::kError : Outcome::kOverBudget;
  }
  if (std::exchange(connection->hold_limit_, {}).is_reached() && outcome == Outcome::kError) {
    connection->SetError(SQLITE_TOOBIG, kFailedHold);
    connection->error_.is_of_transaction = true;
  }
  // SQLite's copy of their names, which was counted, has gone with the old program.
  if (columns_.count() > 0 && program_version() != columns_version_) columns_.Clear();
  if (outcome == Outcome::kError && charge.has_stopped_compiling() && dqlite_is_expired(handle_) != 0)
    outcome = Outcome::kOverBudget;
  // The COMMIT around it has no budget.
  const bool would_commit = around_ == Around::kWrite && (outcome != Outcome::kError || keeps_changes_);
  if (connection->budget_armed_ && would_commit && dqlite_may_merge(connection->db_) != 0) {
    sqlite3_reset(handle_);
    outcome = Outcome::kOverBudget;
  }
  // Lack of memory looks like a long value, and takes the transaction with it: run again, the statement would be outside of that.
  if (outcome == Outcome::kOverBudget && !own_transaction && sqlite3_get_autocommit(connection->db_)) outcome = Outcome::kError;
  // What has stayed is not run again. With OR FAIL it does, also if a function finds the budget used up as the statement halts.
  if (outcome == Outcome::kOverBudget && is_trial && keeps_changes_) outcome = Outcome::kError;
  // A COMMIT would get them beyond the limit.
  if (!read_only_ && outcome != Outcome::kOverBudget && !sql_memory::ClaimTemporaryFiles(connection->db_)) {
    sqlite3_reset(handle_);
    TakeBackChanges();
    outcome = Outcome::kError;
  }
  if (outcome == Outcome::kOverBudget || outcome == Outcome::kError) {
    if (!read_only_ && connection->database()->speculative() > captured) {
      outcome = Outcome::kError;
    } else if (connection->FailIfRefused(charge)) {
      outcome = Outcome::kError;
      keeps_changes_ = false;
    }
  }
  part_.ended = std::chrono::steady_clock::now();
  part_.time = part_.ended - begun;
  part_.time_of_run += part_.time;
  part_.is_quick = outcome == Outcome::kDone && (!read_only_ || kQuickDivisor * part_.time_of_run < connection->budget_);
  // A write within a transaction starts the next time where it belonged this time.
  if (!read_only_ && !own_transaction) was_slow_ = part_.time > connection->budget_;
  if (is_trial && outcome == Outcome::kOverBudget) runs_without_trial_ = kRunsWithoutTrial;
  if (on_worker && runs_without_trial_ > 0) runs_without_trial_--;
  connection->budget_armed_ = false;
  return outcome;
}

// The loop waits for Finish, and takes what was captured then.
Outcome Statement::End(Outcome outcome) {
  if (outcome == Outcome::kPart) return outcome;
  if (outcome != Outcome::kOverBudget) FreeLargeValues();
  if (around_ == Around::kWrite || around_ == Around::kSavepoint) CloseAround(&outcome);
  if (worker_commits_) connection_->database()->EncodeCaptured(kInlineCommandBytes);
  return outcome;
}

Outcome Statement::Fail() {
  Connection* connection = connection_.get();
  const int code = sqlite3_extended_errcode(connection->db_);
  // Too long for us here, not for SQLite.
  const bool may_move = connection->budget_armed_ || dqlite_has_short_values(connection->db_) != 0;
  if (may_move && code == SQLITE_TOOBIG && !vfs::Vfs::IsTooBig(connection->db_)) connection->over_budget_ = true;
  connection->SetError(code);
  keeps_changes_ = dqlite_keeps_changes(handle_) != 0;
  sqlite3_reset(handle_);
  return connection->over_budget_ ? Outcome::kOverBudget : Outcome::kError;
}

Outcome Statement::RunExecute() {
  for (;;) {
    const int rc = sqlite3_step(handle_);
    if (rc == SQLITE_DONE) {
      sqlite3_reset(handle_);
      return Outcome::kDone;
    }
    if (rc != SQLITE_ROW) return Fail();
    if (sqlite3_column_count(handle_) == 0) continue;  // PRAGMA incremental_vacuum steps so
    sqlite3_reset(handle_);
    return Outcome::kRow;
  }
}

// client-protocol §9.8: a batch ends when header and body have reached the limit, before the next row is made; it has
// at least one row, unless the result is complete.
Outcome Statement::RunRows(size_t batch_bytes, std::chrono::steady_clock::time_point since) {
  tuple::Buffer* out = &connection_->rows_;
  const auto is_full = [&] {
    if (out->size() >= batch_bytes) return true;
    // From a worker each call of the application's functions would take many times as long: it has all of its budget.
    if (rows_left_ || out->size() < kFirstBatchBytes || connection_->has_called_within_budget_) return false;
    if (!part_.is_quick) return true;
    return read_only_ && kSlowDivisor * (std::chrono::steady_clock::now() - since) > connection_->budget_;
  };
  bool begun = false;
  size_t prefix_bytes = 0;
  tuple::BeginMessage(out);
  // Also before the first step, in which a write without rows commits.
  while (!out->failed()) {
    // The end of a lookup is a few steps away, and not worth a message.
    if (begun && out->size() > prefix_bytes && is_full() && !IsLookup()) {
      tuple::EndRows(out, tuple::kPartMarker);
      if (out->failed()) break;
      return Outcome::kPart;
    }
    const int rc = sqlite3_step(handle_);
    if (rc != SQLITE_ROW && rc != SQLITE_DONE) {
      out->Clear();
      return Fail();
    }
    if (!begun) {
      // The first step may have prepared the statement again, after a schema change.
      begun = true;
      const int version = program_version();
      if (version != columns_version_) {
        columns_.Load(handle_);
        columns_version_ = version;
      }
      columns_.AppendPrefix(out);
      prefix_bytes = out->size();
    }
    if (rc == SQLITE_DONE) {
      sqlite3_reset(handle_);
      tuple::EndRows(out, tuple::kDoneMarker);
      if (out->failed()) break;
      return Outcome::kDone;
    }
    if (columns_.count() > 0 && !columns_.AppendRow(handle_, connection_->has_our_client_, out)) break;
  }
  const bool too_big = out->failed();
  out->Clear();
  sqlite3_reset(handle_);
  if (too_big) {
    connection_->SetError(SQLITE_TOOBIG, "a row is too big");
  } else {
    connection_->SetError(SQLITE_NOMEM, "out of memory");
  }
  // SQLite has seen no error, and keeps what the statement wrote.
  if (begun && !read_only_ && connection_->in_transaction()) dqlite_roll_back(connection_->db_);
  return Outcome::kError;
}

Outcome Statement::Finish(Outcome outcome) {
  Connection* connection = connection_.get();
  assert(active_ && connection->active_ == this);
  if (connection->page_caches_ != nullptr) connection->page_caches_->NoteUse(connection);
  if (outcome == Outcome::kPart) {
    rows_left_ = true;
    CountCost(outcome);
    return outcome;
  }
  active_ = false;
  connection->active_ = nullptr;
  connection->reads_only_ = false;
  dqlite_clear_interrupt(connection->db_);
  CloseAround(&outcome);
  if (outcome == Outcome::kError || outcome == Outcome::kOverBudget) connection->EndRolledBack(follows_writes_);
  if (worker_commits_) connection->database()->EndWorkerCommits();
  worker_commits_ = false;
  if (outcome == Outcome::kError) {
    if (keeps_changes_ && connection->has_our_client_) connection->error_.code |= Error::kKeptChanges;
    connection->rows_.Clear();
    connection->rows_.Shrink(kFirstBatchBytes);
  }
  if (outcome == Outcome::kOverBudget || outcome == Outcome::kRow) connection->set_past(past_);  // it was undone
  if (outcome != Outcome::kOverBudget) FreeLargeValues();
  CountCost(outcome);
  return outcome;
}

// What was given up for its budget has taken time too, and is no run: that follows.
void Statement::CountCost(Outcome outcome) {
  StatementCosts* const costs = connection_->costs_.get();
  if (costs == nullptr) return;
  part_.scanned_rows = static_cast<uint32_t>(sqlite3_stmt_status(handle_, SQLITE_STMTSTATUS_FULLSCAN_STEP, 1));
  part_.ends_run = outcome != Outcome::kPart && outcome != Outcome::kOverBudget;
  // Who has had enough rows interrupts a worker that may be making the next ones. To EXEC a row is an error.
  const bool was_left = rows_left_ && connection_->error_.code == SQLITE_INTERRUPT;
  part_.has_failed = (outcome == Outcome::kError && !was_left) || outcome == Outcome::kRow;
  costs->Add(Shape(), connection_->slot_->name, sql(), part_);
  part_.time = {};
}

void Statement::TakeBackRun() {
  if (part_.ends_run) connection_->costs_->TakeBackRun(shape_, part_);
}

// It fails after its end. SQLite has counted its rows, which it does not for a statement whose own commit fails.
void Statement::TakeBackChanges() {
  const Past now = connection_->past();
  if (dqlite_counts_changes(handle_) != 0) dqlite_set_changes(connection_->db_, 0, now.total_changes - now.changes);
}

void Statement::CloseAround(Outcome* result) {
  Connection* connection = connection_.get();
  Outcome& outcome = *result;
  const Around around = around_;
  around_ = Around::kNothing;
  switch (around) {
    case Around::kNothing:
      break;
    case Around::kSnapshot:
    case Around::kWrite: {
      const Error error = connection->error_;
      // As in autocommit. An error alone may have undone nothing: on a worker the statement has no journal.
      const bool keep = around == Around::kSnapshot || outcome == Outcome::kDone ||
                        (outcome == Outcome::kError && keeps_changes_);
      const bool open = !sqlite3_get_autocommit(connection->db_);
      int rc = SQLITE_OK;
      if (open && keep) rc = connection->Control(&connection->commit_, "COMMIT");
      const Error commit_error = connection->error_;
      if (!sqlite3_get_autocommit(connection->db_)) dqlite_roll_back(connection->db_);
      connection->around_ = false;
      connection->error_ = error;
      if (rc != SQLITE_OK && (outcome == Outcome::kDone || around == Around::kWrite)) {
        connection->error_ = commit_error;  // a deferred foreign key, or too big
        outcome = Outcome::kError;
        keeps_changes_ = false;
        TakeBackChanges();
      }
      break;
    }
    case Around::kSavepoint: {
      const Error error = connection->error_;
      if (sqlite3_get_autocommit(connection->db_)) break;
      int rc = SQLITE_OK;
      if (outcome == Outcome::kRow) rc = connection->Control(&connection->rollback_to_, "ROLLBACK TO dqlite_statement");
      if (rc == SQLITE_OK) rc = connection->Control(&connection->release_, "RELEASE dqlite_statement");
      if (rc == SQLITE_OK) {
        connection->error_ = error;
        break;
      }
      // FTS5 writes what it has gathered then, which may be too much; or there is no memory. What has failed must not stay.
      outcome = Outcome::kError;
      dqlite_roll_back(connection->db_);
      break;
    }
  }
}

Outcome Statement::Reset() {
  if (!active_) return Outcome::kDone;
  assert(!connection_->busy_);
  // An index of words may be written at its end, which can run any SQL, and nothing would stop that here. So it takes no further step.
  if (rows_left_ && !read_only_ && dqlite_may_merge(connection_->db_) != 0) {
    connection_->Interrupt();
    return Finish(RunExecute());
  }
  // SQLite completes a half-way stepped write here, in autocommit with its commit.
  const int rc = sqlite3_reset(handle_);
  if (rc != SQLITE_OK) connection_->SetError(rc);
  return Finish(rc == SQLITE_OK ? Outcome::kDone : Outcome::kError);
}

}  // namespace engine

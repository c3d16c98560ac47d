// See connection.h.
#include "connection.h"

#include <algorithm>
#include <cassert>
#include <cctype>
#include <cstring>
#include <initializer_list>
#include <string_view>
#include <utility>

#include "page_file.h"
#include "sqlite/additions.h"
#include "statement_kind.h"

namespace engine {

namespace {

// A transaction that has changed as many ends on a worker.
constexpr int kInlineTransactionPages = DQLITE_INLINE_COPIED_PAGES;
// SQLite calls after so many steps. The budget is looked at in each tenth call, and in one that is late: a row may take a millisecond.
constexpr int kProgressOps = 100, kCallsPerLook = 10;
constexpr std::chrono::microseconds kLateCall{100};
// For a millisecond of the budget: about what SQLite takes of memory while it compiles for one.
constexpr int64_t kCompilingBytesPerMs = 512 << 10;
// And about what it reads of sqlite_schema. A schema that takes more than the budget is "large".
constexpr int64_t kSchemaBytesPerMs = 16 << 10;
// A connection that keeps so many of BEGIN, COMMIT and ROLLBACK may be refused the memory for one more.
constexpr int kOwedBoundariesMax = 16;
// SQLite's may quote a value of a gigabyte, which fits neither a string of JavaScript nor Answerer::kAnswerBytesMax.
constexpr size_t kMessageBytesMax = 16 * 1024;
constexpr const char* kFailedTooBig = "transaction too big: its pages need more than transactionBytesMax, rolled back";
constexpr const char* kFailedBesideOthers =
    "transaction too big for now: those of other databases have more pages than sqlMemoryBytesMax uncommitted, rolled back";
constexpr const char* kFailedMemory =
    "statement too big: with the others of this node it needs more memory than sqlMemoryBytesMax, rolled back with its transaction";
constexpr const char* kFailedFiles =
    "statement too big: with the others of this node it needs more temporary files than 8 times sqlMemoryBytesMax, rolled back "
    "with its transaction";
static_assert(sql_memory::kFileBytesPerByte == 8);
constexpr const char* kFailedStack =
    "statement too deep: too many views, CTEs, triggers or generated columns build on each other, rolled back with its transaction";

bool OneOf(const char* name, std::initializer_list<const char*> names) {
  for (const char* one : names) {
    if (sqlite3_stricmp(name, one) == 0) return true;
  }
  return false;
}

bool IsVacuum(const char* sql) {
  if (sql == nullptr) return false;
  for (;;) {
    while (std::isspace(static_cast<unsigned char>(*sql)) || *sql == ';') sql++;
    if (std::strncmp(sql, "\xef\xbb\xbf", 3) == 0) {
      sql += 3;  // a byte order mark is a blank to SQLite
    } else if (sql[0] == '-' && sql[1] == '-') {
      while (*sql != 0 && *sql != '\n') sql++;
    } else if (sql[0] == '/' && sql[1] == '*') {
      const char* end = std::strstr(sql + 2, "*/");
      if (end == nullptr) return false;
      sql = end + 2;
    } else {
      if (sqlite3_strnicmp(sql, "VACUUM", 6) != 0) return false;
      return !std::isalnum(static_cast<unsigned char>(sql[6])) && sql[6] != '_';
    }
  }
}

}  // namespace

std::string_view Shortened(std::string_view text, size_t bytes_max) {
  size_t bytes = std::min(text.size(), bytes_max);
  while (bytes < text.size() && bytes > 0 && (text[bytes] & 0xc0) == 0x80) bytes--;
  return text.substr(0, bytes);
}

std::shared_ptr<Connection> Connection::Open(std::shared_ptr<vfs::Vfs> vfs, std::shared_ptr<vfs::Slot> slot,
                                             int budget_ms, Error* error, const Install& install) {
  [[maybe_unused]] static const bool once = (dqlite_limit_searches(), true);
  std::shared_ptr<Connection> connection(new Connection);
  connection->vfs_ = std::move(vfs);
  connection->slot_ = std::move(slot);
  connection->budget_ = std::chrono::milliseconds(budget_ms);
  connection->account_ = sql_memory::NewAccount(connection->vfs_->memory());
  sql_memory::Charge charge(connection->account_);  // each has its own copy of the schema
  int rc = connection->vfs_->Connect(*connection->slot_, &connection->db_);
  sqlite3* db = connection->db_;
  if (db != nullptr) connection->slot_->connections++;  // until Close; without memory there may be nothing to close
  if (rc == SQLITE_OK) rc = dqlite_mend_modules(db);
  if (rc == SQLITE_OK && install) {
    const std::string problem = install(db, connection.get());
    if (!problem.empty()) {
      *error = {SQLITE_ERROR, problem};
      return nullptr;
    }
  }
  if (rc == SQLITE_OK) {
    sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1, nullptr);
    sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_FKEY, 1, nullptr);
    sqlite3_wal_autocheckpoint(db, 0);
    vfs::Vfs::RefuseWritesWhile(db, &connection->reads_only_);
    // The pages are in memory already: a cache saves copies, and thousands of connections must not keep 2 MB each.
    dqlite_set_cache_kib(db, 500);
    if (!connection->MeasureSchema()) rc = sqlite3_exec(db, kTouch, nullptr, nullptr, nullptr);
    // Each statement will say so. To mend the schema somebody needs a connection.
    if (rc == SQLITE_CORRUPT) rc = SQLITE_OK;
  }
  if (rc != SQLITE_OK) {
    *error = {rc, db == nullptr ? sqlite3_errstr(rc) : sqlite3_errmsg(db)};
    if (connection->FailIfRefused(charge) || connection->FailIfUnreadable(rc)) *error = connection->error_;
    return nullptr;
  }
  sqlite3_set_authorizer(db, Authorize, connection.get());
  sqlite3_progress_handler(db, kProgressOps, OnProgress, connection.get());
  return connection;
}

void Connection::RefuseQuotedTexts() {
  sqlite3_db_config(db_, SQLITE_DBCONFIG_DQS_DML, 0, nullptr);
  sqlite3_db_config(db_, SQLITE_DBCONFIG_DQS_DDL, 0, nullptr);
}

bool Connection::has_own_state() const {
  int enforces_foreign_keys = 0;
  sqlite3_db_config(db_, SQLITE_DBCONFIG_ENABLE_FKEY, -1, &enforces_foreign_keys);
  return has_own_state_ || enforces_foreign_keys == 0;
}

size_t Connection::CacheBytes() const {
  int bytes = 0, unused = 0;
  sqlite3_db_status(db_, SQLITE_DBSTATUS_CACHE_USED, &bytes, &unused, 0);
  return static_cast<unsigned>(bytes);
}

void Connection::HideStatements() { sqlite3_create_module(db_, "sqlite_stmt", nullptr, nullptr); }

Connection::~Connection() {
  assert(!busy_);
  Close();
}

std::shared_ptr<void> Connection::Close() {
  if (db_ == nullptr) return nullptr;
  assert(!busy_);
  closing_ = true;
  if (page_caches_ != nullptr) page_caches_->Forget(this);
  // A statement that is finalized half-way commits what it has done. Nobody waits for that any more: undo it.
  if (around_ || !sqlite3_get_autocommit(db_)) dqlite_roll_back(db_);
  if (active_ != nullptr && active_->worker_commits_) database()->EndWorkerCommits();
  for (Statement* statement : statements_) {
    sqlite3_finalize(statement->handle_);
    statement->handle_ = nullptr;
    statement->active_ = false;
  }
  statements_.clear();
  active_ = nullptr;
  for (sqlite3_stmt* handle : to_finalize_) sqlite3_finalize(handle);
  for (sqlite3_stmt* handle : {compiled_, begin_, begin_write_, commit_, touch_, open_view_, savepoint_, release_, rollback_to_})
    sqlite3_finalize(handle);
  std::shared_ptr<void> schema;
  if (has_large_schema_) schema.reset(dqlite_take_schema(db_), dqlite_free_schema);
  const int rc = dqlite_close(db_);
  assert(rc == SQLITE_OK);
  (void)rc;
  db_ = nullptr;
  slot_->connections--;
  return schema;
}

// client-protocol §10: what a replicated database refuses (23 "not authorized").
int Connection::Authorize(void* self, int action, const char* a, const char* b, const char* schema, const char*) {
  Connection* const connection = static_cast<Connection*>(self);
  uint32_t of_module = 0;  // FTS3 runs a PRAGMA, R-Tree prepares its writes
  uint32_t& kind = dqlite_is_connecting(connection->db_) != 0 ? of_module : connection->prepared_kind_;
  if (schema != nullptr && std::strcmp(schema, "temp") == 0) {
    kind |= kTemporary;
    // ALTER TABLE does both to the temporary schema, be it empty.
    if (action != SQLITE_READ && action != SQLITE_UPDATE) kind |= kSetsConnection;
  }
  switch (action) {
    case SQLITE_PRAGMA:
      kind |= kPragma;
      if (OneOf(a, {"optimize", "incremental_vacuum"})) kind |= kRebuilds;
      if (OneOf(a, {"wal_checkpoint", "busy_timeout", "read_uncommitted", "locking_mode"})) return SQLITE_DENY;
      // SQLite does not know it, and makes a statement that does nothing.
      if (OneOf(a, {"delete_database"}) && (schema == nullptr || OneOf(schema, {"main"}))) kind |= kDeletesDatabase;
      if (b == nullptr) break;
      if (OneOf(a, {"delete_database"}) && !OneOf(b, {"1", "on", "yes", "true"})) return SQLITE_DENY;
      if (OneOf(a, {"journal_mode", "page_size", "wal_autocheckpoint", "synchronous"})) return SQLITE_DENY;
      if (OneOf(a, {"encoding"})) dqlite_forget_empty_schema(connection->db_);
      // These connect each virtual table a second time, and the two would damage their index.
      if (OneOf(a, {"schema_version"}) || (OneOf(a, {"writable_schema"}) && OneOf(b, {"reset"}))) {
        kind |= kForgetsSchema;
        if (dqlite_has_unwritten_words(connection->db_) != 0) return SQLITE_DENY;
      }
      // Those of the whole process.
      if (OneOf(a, {"temp_store_directory", "soft_heap_limit", "hard_heap_limit"})) return SQLITE_DENY;
      if (OneOf(a, {"table_info", "table_xinfo", "table_list", "index_list", "index_info", "index_xinfo",
                    "foreign_key_list", "foreign_key_check", "integrity_check", "quick_check"}))
        break;
      kind |= kPragmaSets;
      // These are the database's; but for the last, which many programs begin with: has_own_state() looks at it.
      if (!OneOf(a, {"user_version", "application_id", "incremental_vacuum", "optimize", "foreign_keys"}))
        kind |= kSetsConnection;
      break;
    case SQLITE_ATTACH:
      kind |= kAttach;
      // A name that is not a literal comes as null. '' is a temporary database, which VACUUM needs.
      if (a == nullptr || a[0] != '\0') return SQLITE_DENY;
      break;
    case SQLITE_DETACH:
      kind |= kAttach;
      break;
    case SQLITE_DELETE:
      kind |= kDeletes;
      [[fallthrough]];
    case SQLITE_INSERT:
    case SQLITE_UPDATE:
      kind |= OneOf(a, {"sqlite_master", "sqlite_temp_master"}) ? kSchema : kRows;
      dqlite_journal_if_keys_are_computed(connection->db_, a, schema);
      break;
    case SQLITE_READ:
      if (OneOf(a, {"pragma_data_version"})) kind |= kAsksConnection;
      break;
    case SQLITE_FUNCTION:
      if (OneOf(b, {"count"})) kind |= kCounts;
      break;
    case SQLITE_TRANSACTION:
      kind |= kBoundary;
      [[fallthrough]];
    case SQLITE_SAVEPOINT:
      kind |= kTransaction;
      if (OneOf(a, {"COMMIT", "RELEASE"})) kind |= kMayCommit;
      break;
    case SQLITE_CREATE_INDEX:
    case SQLITE_REINDEX:
    case SQLITE_ANALYZE:
    case SQLITE_ALTER_TABLE:
      kind |= kRebuilds;
      break;
    default:
      break;
  }
  return SQLITE_OK;
}

// Not 0: the statement ends with SQLITE_INTERRUPT.
int Connection::OnProgress(void* self) {
  Connection* connection = static_cast<Connection*>(self);
  connection->hold_limit_.OnProgress();
  return (!connection->budget_armed_ || connection->IsLookDue()) && connection->Look();
}

bool Connection::IsLookDue() {
  const auto now = std::chrono::steady_clock::now();
  const auto before = std::exchange(called_at_, now);
  return ++calls_ % kCallsPerLook == 0 || (calls_ > 1 && now - before > kLateCall);
}

// True: the statement shall end. The first look only starts its clock: a short one is not ended for a pause of the process.
bool Connection::Look() {
  // SQLite also asks when a statement has halted, and committed. It would call that interrupted, and we would run it again.
  // Nor may the COMMIT or ROLLBACK around it be ended. But it also rests while it is compiled again, and connects its tables;
  // and while a module writes for that COMMIT, which has not happened then.
  const bool rests = active_ != nullptr && !sqlite3_stmt_busy(active_->handle_);
  if (rests && dqlite_is_connecting(db_) == 0 && dqlite_runs_inner_statement(db_) == 0) return false;
  if (cancelled_.load(std::memory_order_relaxed)) return true;
  if (!budget_armed_) return hold_limit_.is_reached();
  if (is_compiling_ && dqlite_is_reading_schema(db_) != 0) return false;  // it is small: LacksLargeSchema
  const auto now = std::chrono::steady_clock::now();
  const auto before = std::exchange(looked_at_, now);
  LoopTurn* const turn = loop_turn_.get();
  if (!budget_started_) {
    budget_started_ = true;
    deadline_ = now + budget_;
    if (turn != nullptr) deadline_ -= turn->spent();
    return false;
  }
  if (turn != nullptr) turn->Spend(now - before);
  if (now < deadline_) return false;
  over_budget_ = true;
  return true;
}

bool Connection::ShallEnd() {
  has_called_within_budget_ = budget_armed_;
  if (without_javascript_) over_budget_ = true;
  return without_javascript_ || closing_ || Look();
}

void Connection::SetError(int code) {
  const sql_memory::Charge* const charge = sql_memory::CurrentCharge();
  if (const vfs::TooBig why = vfs::Vfs::TakeTooBig(db_); why != vfs::TooBig::kNo) {
    SetError(SQLITE_TOOBIG, why == vfs::TooBig::kAlone ? kFailedTooBig : kFailedBesideOthers);
    error_.is_of_transaction = true;
  } else if (vfs::Vfs::TakeDeleteRefused(db_)) {
    SetError(code, "PRAGMA delete_database must be the only change of its transaction, rolled back");
  } else if (code == SQLITE_IOERR_GETTEMPPATH) {
    // As where the root is read-only. Not as an error of the disk: after one of those clients doubt what has happened.
    SetError(SQLITE_ERROR, "the statement needs a temporary file, and the node cannot create one: unless it lacks file "
                           "descriptors (ulimit -n), give it a directory with room in SQLITE_TMPDIR");
  } else if (code == SQLITE_FULL && charge != nullptr && charge->lacked_room()) {
    // SQLite's words alone send the operator to the data directory, where there is room.
    SetError(code, "database or disk is full: no room for a temporary file of the statement; free some in the temporary "
                   "directory, or name another in SQLITE_TMPDIR");
  } else if (!FailIfUnreadable(code)) {
    // With other words than these, clients take SQLITE_NOMEM for "not leader".
    const std::string_view message = code == SQLITE_NOMEM ? sqlite3_errstr(code) : sqlite3_errmsg(db_);
    SetError(code, std::string(Shortened(message, kMessageBytesMax)) + (message.size() > kMessageBytesMax ? "…" : ""));
    if (message.size() > kMessageBytesMax) dqlite_forget_error_text(db_);
  }
}

// SQLite was told that it is memory which lacks: kUnreadable in vfs_files.cc.
bool Connection::FailIfUnreadable(int code) {
  const std::shared_ptr<vfs::PageFile>& file = vfs_->options().page_file;
  if ((code != SQLITE_NOMEM && code != SQLITE_IOERR_NOMEM) || file == nullptr || file->failure().empty()) return false;
  SetError(SQLITE_IOERR_READ, sqlite3_errstr(SQLITE_IOERR_READ));
  return true;
}

// What ends a transaction is prepared whatever others have taken.
bool Connection::IsOwedMemory(std::string_view sql) const {
  return sql.size() <= 8 && OneOf(std::string(sql).c_str(), {"COMMIT", "ROLLBACK"}) &&
         std::ranges::count_if(statements_, &Statement::is_boundary) < kOwedBoundariesMax;
}

// After a call that has failed. SQLite rolls back the statement or the whole transaction, as it happens to be able to; a client
// shall know which. Its own code would not do: with other words than "out of memory" clients take that for "not leader".
bool Connection::FailIfRefused(const sql_memory::Charge& charge) {
  using sql_memory::Refusal;
  const Refusal refusal = charge.refusal();
  if (refusal == Refusal::kNone) return false;
  SetError(SQLITE_TOOBIG, refusal == Refusal::kMemory ? kFailedMemory : refusal == Refusal::kFiles ? kFailedFiles : kFailedStack);
  if (in_transaction()) dqlite_roll_back(db_);
  return true;
}

int Connection::Step(sqlite3_stmt* handle) {
  int rc = sqlite3_step(handle);
  if (rc == SQLITE_ROW) rc = SQLITE_DONE;
  if (rc != SQLITE_DONE) SetError(rc);
  sqlite3_reset(handle);
  return rc == SQLITE_DONE ? SQLITE_OK : rc;
}

int Connection::OpenCommitted() {
  int rc = SQLITE_ERROR_SNAPSHOT;
  // Once more if a worker has committed the first transaction of a log in between: the salts are new ones.
  for (int tries = 0; rc == SQLITE_ERROR_SNAPSHOT && tries < 3; tries++) {
    committed_ = database()->Published();
    wal::IndexHeader published = committed_;
    rc = sqlite3_snapshot_open(db_, "main", reinterpret_cast<sqlite3_snapshot*>(&published));
  }
  // With other words than SQLite's own, clients take SQLITE_NOMEM for "not leader".
  if (rc != SQLITE_OK) SetError(rc, std::string(rc == SQLITE_NOMEM ? "" : "cannot open the committed view: ") + sqlite3_errstr(rc));
  return rc;
}

bool Connection::HoldCommitted() {
  assert(!busy_ && active_ == nullptr);
  if (holds_committed_) {
    const wal::IndexHeader now = database()->Published();
    if (std::memcmp(&now, &committed_, sizeof now) == 0) return true;
  } else if (Control(&begin_, "BEGIN") != SQLITE_OK) {
    return false;
  }
  holds_committed_ = true;
  if (OpenCommitted() == SQLITE_OK) return true;
  LetGo();
  return false;
}

void Connection::LetGo() {
  if (!holds_committed_) return;
  holds_committed_ = false;
  if (Control(&commit_, "COMMIT") != SQLITE_OK) dqlite_roll_back(db_);
}

// What SQLite leaves of a transaction that it has rolled back by itself: its view, if R-Tree had a page open, and the next
// statement would read the past; or, after a RELEASE that could not commit, an empty transaction that nobody knows of.
void Connection::EndRolledBack(bool was_writing) {
  const bool is_open = !sqlite3_get_autocommit(db_);
  const bool has_lost_writes = was_writing && sqlite3_txn_state(db_, nullptr) != SQLITE_TXN_WRITE;
  const bool ends_all = has_lost_writes || error_.is_of_transaction || error_.is_of_disk();
  if (is_open ? !ends_all : sqlite3_txn_state(db_, "main") == SQLITE_TXN_NONE) return;
  dqlite_roll_back(db_);
}

bool Connection::RequestDeletion() {
  if (dqlite_has_savepoint(db_)) {
    SetError(SQLITE_AUTH, "not authorized");  // ROLLBACK TO would not take it back
    return false;
  }
  if (!is_writing()) {
    SetError(SQLITE_ERROR, "PRAGMA delete_database must be run in a write transaction. Use BEGIN IMMEDIATE to start one.");
    return false;
  }
  vfs::Vfs::DeleteAtCommit(db_);
  return true;
}

// The statements that this file runs itself, prepared once.
int Connection::Control(sqlite3_stmt** cached, const char* sql) {
  dqlite_clear_interrupt(db_);  // none is meant for them
  sql_memory::Charge charge(account_, cached != &touch_);  // that one may read a new schema
  if (*cached == nullptr) {
    const int rc = sqlite3_prepare_v3(db_, sql, -1, SQLITE_PREPARE_PERSISTENT, cached, nullptr);
    if (rc != SQLITE_OK) {
      if (!FailIfRefused(charge)) SetError(rc);
      return rc;
    }
  }
  // At COMMIT and SAVEPOINT FTS5 writes what it has kept in memory, by statements whose changes SQLite would report.
  const int64_t changes = sqlite3_changes64(db_);
  const int rc = Step(*cached);
  dqlite_set_changes(db_, changes, sqlite3_total_changes64(db_));
  if (rc != SQLITE_OK) FailIfRefused(charge);
  return rc;
}

std::unique_ptr<Statement> Connection::Prepare(const char* sql, size_t bytes, bool terminated, size_t* tail) {
  assert(!busy_);
  Compile(sql, bytes, terminated);
  return TakeCompiled(tail);
}

void Connection::BeginBudget(bool has_budget, sql_memory::Charge* charge) {
  budget_armed_ = has_budget;
  budget_started_ = over_budget_ = has_called_within_budget_ = false;
  calls_ = 0;
  if (has_budget) charge->LimitCompiling(db_, budget_.count() * kCompilingBytesPerMs);
}

// PRAGMA defer_foreign_keys ends with its transaction, but SQLite keeps what it has compiled meanwhile. Such an INSERT would fail
// for its key and leave its row, to be committed.
void Connection::NoticeDeferral() {
  const bool defers = dqlite_defers_foreign_keys(db_) != 0;
  if (std::exchange(defers_foreign_keys_, defers) && !defers) dqlite_expire_all(db_);
}

bool Connection::IsMemoryShort() const {
  const sql_memory::Limit& limit = *vfs_->memory();
  return limit.bytes.load(std::memory_order_relaxed) > limit.bytes_max / 4;
}

bool Connection::MeasureSchema() {
  const sql_memory::Charge charge(account_, true);
  return has_large_schema_ = dqlite_is_schema_larger(db_, budget_.count() * kSchemaBytesPerMs) != 0;
}

// Asked before SQLite finds out: it would free the old one at once, and cannot be stopped in the new one without harm.
bool Connection::LacksLargeSchema() {
  return dqlite_knows_schema(db_, database()->schema_cookie()) == 0 && MeasureSchema();
}

bool Connection::Compile(const char* sql, size_t bytes, bool terminated, bool has_budget) {
  assert(db_ != nullptr);
  sqlite3_finalize(compiled_);  // of a text that nobody wants any more
  compiled_ = nullptr;
  compiled_bytes_ = bytes;
  lacked_schema_ = LacksLargeSchema();
  if (lacked_schema_ && has_budget) return false;
  // Also for a text that would do without: else its run would need a worker too, or what follows BEGIN, while others wait.
  // Not where a statement more would leave a trace: a view, or the end of PRAGMA defer_foreign_keys.
  if (lacked_schema_ && busy_ && !in_transaction() && !has_own_state_ && !cancelled_.load(std::memory_order_relaxed)) ReadSchema();
  error_ = {};
  if (bytes > INT32_MAX - 1) SetError(SQLITE_TOOBIG, "the SQL text is too long");
  if (cancelled_.load(std::memory_order_relaxed)) SetError(SQLITE_INTERRUPT, "interrupted");  // while it waited for a thread
  if (bytes == 0 || error_.code != 0) return true;
  prepared_kind_ = 0;
  const char* rest = sql + bytes;
  sql_memory::Charge charge(account_, IsOwedMemory({sql, bytes}));
  if (lacked_schema_ && busy_) dqlite_forget_old_schema(db_);  // as for LearnSchemaOf
  const bool was_in_transaction = !sqlite3_get_autocommit(db_);
  BeginBudget(has_budget, &charge);  // of time, too: a virtual table runs statements when it is named first
  is_compiling_ = true;
  const int length = terminated ? -1 : static_cast<int>(bytes);
  int rc = sqlite3_prepare_v3(db_, sql, length, 0, &compiled_, &rest);
  // No program will look whether these were made of the schema that there is now.
  const bool tells_of_schema = rc == SQLITE_ERROR || (prepared_kind_ & (kPragma | kPragmaSets)) == kPragma ||
                               sqlite3_stmt_isexplain(compiled_) != 0;
  if (tells_of_schema && dqlite_forget_old_schema(db_) != 0) {
    sqlite3_finalize(compiled_);
    rc = sqlite3_prepare_v3(db_, sql, length, 0, &compiled_, &rest);
  }
  is_compiling_ = budget_armed_ = false;
  if ((prepared_kind_ & (kSetsConnection | kAttach)) != 0) has_own_state_ = true;
  NoticeDeferral();
  // What was refused besides may have ended the transaction, which has to be said.
  if (has_budget && (over_budget_ || charge.has_stopped_compiling()) && charge.refusal() == sql_memory::Refusal::kNone) {
    sqlite3_finalize(std::exchange(compiled_, nullptr));
    if (!was_in_transaction || !sqlite3_get_autocommit(db_)) return false;
    SetError(SQLITE_INTERRUPT, "interrupted");  // so may a virtual table that writes when it is named
    return true;
  }
  if (rc != SQLITE_OK && !FailIfRefused(charge)) SetError(rc);
  if (compiled_ == nullptr) return true;
  compiled_bytes_ = static_cast<size_t>(rest - sql);
  if (IsVacuum(sqlite3_sql(compiled_))) prepared_kind_ |= kVacuum;  // here, for megabytes of comments may stand before it
  return true;
}

std::unique_ptr<Statement> Connection::TakeCompiled(size_t* tail) {
  assert(!busy_);
  *tail = compiled_bytes_;
  sqlite3_stmt* const handle = std::exchange(compiled_, nullptr);
  if (handle == nullptr) return nullptr;
  uint32_t kind = prepared_kind_;
  // EXPLAIN runs nothing, and so not the look at the schema's version either.
  if (sqlite3_stmt_isexplain(handle) != 0) kind = (kind & ~kDeletesDatabase) | kGoesStale;
  // It has found nothing to do, as REINDEX without indexes, and would not notice that there is something now.
  if (kind == 0 && sqlite3_column_count(handle) == 0) kind = kGoesStale;
  // What is found in an attached database stays found there, also when `main` gets a table of that name.
  if (sqlite3_db_name(db_, 2) != nullptr) kind |= kGoesStale;
  auto statement = std::make_unique<Statement>(shared_from_this(), handle, kind);
  statements_.insert(statement.get());
  return statement;
}

bool Connection::in_transaction() const { return db_ != nullptr && !around_ && !sqlite3_get_autocommit(db_); }

bool Connection::is_reading() const { return db_ != nullptr && vfs::Vfs::IsReading(db_); }

bool Connection::is_writing() const { return db_ != nullptr && vfs::Vfs::HoldsWriteLock(db_); }

bool Connection::HasWrittenMuch() const {
  assert(!busy_);
  if (dqlite_may_merge(db_) != 0) return true;  // a temporary one, too
  if (dqlite_temporary_pages(db_, 1) > kInlineTransactionPages) return true;
  if (!is_writing()) return false;
  if (has_large_schema_ && dqlite_has_changed_schema(db_) != 0) return true;
  return database()->OpenFrames() + dqlite_pages_to_commit(db_, kInlineTransactionPages) >= kInlineTransactionPages;
}

std::optional<bool> Connection::HasName(const std::string& table, const std::string& column) const {
  assert(!busy_ && db_ != nullptr);
  // One that does not load would be read for each name. And a writer may have to spill a page for it: if that is refused its
  // transaction is gone, and its client would not be told.
  if (dqlite_has_schema(db_) == 0) return std::nullopt;
  return sqlite3_table_column_metadata(db_, "main", table.c_str(), column.empty() ? nullptr : column.c_str(), nullptr,
                                       nullptr, nullptr, nullptr, nullptr) == SQLITE_OK;
}

int64_t Connection::ValueBytes() const { return busy_ || active_ == nullptr ? 0 : dqlite_value_bytes(active_->handle_); }

void Connection::WriteResult(uint8_t* out) const {
  const int64_t rowid = sqlite3_last_insert_rowid(db_);
  const uint64_t changed = static_cast<uint32_t>(sqlite3_changes(db_));  // 32 bits, as C dqlite
  std::memcpy(out, &rowid, 8);
  std::memcpy(out + 8, &changed, 8);
}

void Connection::set_past(const Past& past) {
  assert(!busy_);
  sqlite3_set_last_insert_rowid(db_, past.last_insert_rowid);
  dqlite_set_changes(db_, past.changes, past.total_changes);
}

void Connection::LearnSchemaOf(const Statement& statement) {
  assert(!busy_);
  if (!statement.connection()->has_large_schema_ && dqlite_has_other_schema(db_, statement.handle_) != 0) ReadSchema();
}

void Connection::ReadSchema() {
  Control(&touch_, kTouch);
  lacked_schema_ = false;
}

void Connection::Interrupt() {
  if (db_ == nullptr || (!busy_ && active_ == nullptr)) return;
  // SQLite forgets an interrupt that comes before the worker's first step.
  if (busy_) cancelled_.store(true, std::memory_order_relaxed);
  sqlite3_interrupt(db_);
}

void Connection::BlameLackOfThreads() {
  if (error_.code != SQLITE_INTERRUPT) return;
  SetError(SQLITE_BUSY,
           "no thread could be started for the statement: the node's process is at its limit of tasks (TasksMax, "
           "--pids-limit, ulimit -u) or of memory");
}

void Connection::set_busy(bool busy) {
  assert(busy_ != busy);
  busy_ = busy;
  if (busy) {
    database()->mutex().AddWorker();
    return;
  }
  database()->mutex().RemoveWorker();
  cancelled_.store(false, std::memory_order_relaxed);
  if (active_ == nullptr) dqlite_clear_interrupt(db_);  // it has compiled; else Finish does this
  for (sqlite3_stmt* handle : to_finalize_) sqlite3_finalize(handle);
  to_finalize_.clear();
}

}  // namespace engine

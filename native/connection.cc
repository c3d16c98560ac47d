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

// sqlite/sqlite.c
extern "C" void dqlite_set_changes(sqlite3* db, sqlite3_int64 changes, sqlite3_int64 total_changes);
extern "C" void dqlite_clear_interrupt(sqlite3* db);
extern "C" void dqlite_roll_back(sqlite3* db);
extern "C" int dqlite_keeps_changes(sqlite3_stmt* statement);
extern "C" void dqlite_journal_if_strict(sqlite3* db, const char* name, const char* schema);
extern "C" void dqlite_journal_call(sqlite3* db);
extern "C" void dqlite_journal_if_virtual(sqlite3* db, const char* name, const char* schema);
extern "C" void dqlite_journal_if_keys_are_computed(sqlite3* db, const char* name, const char* schema);
extern "C" int dqlite_has_other_schema(sqlite3* db, sqlite3_stmt* statement);
extern "C" int dqlite_has_savepoint(sqlite3* db);
extern "C" int dqlite_dirty_pages(sqlite3* db, int most);
extern "C" sqlite3_int64 dqlite_value_bytes(sqlite3_stmt* statement);
extern "C" int dqlite_with_short_values(sqlite3* db, int bytes_max, void (*run)(void*), void* argument);
extern "C" int dqlite_replace_substr(sqlite3* db);
extern "C" void dqlite_mend_fts5(sqlite3* db);
extern "C" void dqlite_limit_searches();
extern "C" int dqlite_look_at_program(sqlite3_stmt* statement);

namespace engine {

namespace {

// What the authorizer saw while a statement was prepared, and what its text says.
enum Kind : uint32_t {
  kTransaction = 1,    // BEGIN, COMMIT, ROLLBACK, SAVEPOINT, RELEASE
  kAttach = 2,         // ATTACH, DETACH
  kPragma = 4,
  kPragmaSets = 8,     // … that is not known to read only
  kRebuilds = 16,      // CREATE INDEX, REINDEX, ANALYZE, ALTER TABLE
  kVacuum = 32,
  kDeletes = 64,       // DELETE, DROP TABLE, DROP INDEX
  kTemporary = 128,    // anything in the schema `temp`
  kRows = 256,         // INSERT, UPDATE, DELETE
  kSchema = 512,       // CREATE, DROP, ALTER
  kCounts = 1024,      // count()
  kBoundary = 2048,    // BEGIN, COMMIT, ROLLBACK without TO
  kDeletesDatabase = 4096,
  kGoesStale = 8192,   // SQLite would not prepare it again after each change of the schema that concerns it
};

// client-protocol §8.1, §9.8, §10
constexpr size_t kFirstBatchBytes = 4096;
// A longer value is the work of one step of SQLite's, which no progress handler can stop, and a hundred rows of them fit
// between two of its calls: such statements have a worker.
constexpr int kInlineValueBytesMax = 64 * 1024;
// A larger command is encoded by the worker that has committed it.
constexpr size_t kInlineCommandBytes = 256 * 1024;
// A transaction that has changed as many ends on a worker.
constexpr int kInlineTransactionPages = 384;
constexpr int kProgressOps = 1000;
constexpr int kLoops = 1, kLongStep = 2, kVirtual = 4;  // of what dqlite_look_at_program finds
// Of a database with fewer pages the loop may give back all, in two milliseconds, or count their rows, in five.
constexpr uint64_t kInlineStepPages = 8192;
// A connection that keeps so many of BEGIN, COMMIT and ROLLBACK may be refused the memory for one more.
constexpr int kOwedBoundariesMax = 16;
constexpr const char* kTouch = "SELECT 1 FROM sqlite_schema LIMIT 1";
constexpr const char* kFailedTooBig = "transaction too big: its pages need more than transactionBytesMax, rolled back";
constexpr const char* kFailedRead = "disk I/O error";
constexpr const char* kFailedMemory =
    "statement too big: with the others of this node it needs more memory than sqlMemoryBytesMax, rolled back with its transaction";
constexpr const char* kFailedFiles =
    "statement too big: with the others of this node it needs more temporary files than 8 times sqlMemoryBytesMax, rolled back "
    "with its transaction";
static_assert(sql_memory::kFileBytesPerByte == 8);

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

// ------------------------------------------------------------------------------------------------- connection

std::shared_ptr<Connection> Connection::Open(std::shared_ptr<vfs::Vfs> vfs, std::shared_ptr<vfs::Slot> slot,
                                             int budget_ms, Error* error, const Install& install) {
  [[maybe_unused]] static const bool once = (dqlite_limit_searches(), true);
  std::shared_ptr<Connection> connection(new Connection);
  connection->vfs_ = std::move(vfs);
  connection->slot_ = std::move(slot);
  connection->budget_ = std::chrono::milliseconds(budget_ms);
  connection->account_ = sql_memory::NewAccount(connection->vfs_->memory());
  const sql_memory::Charge charge(connection->account_);  // each has its own copy of the schema
  int rc = connection->vfs_->Connect(*connection->slot_, &connection->db_);
  sqlite3* db = connection->db_;
  if (db != nullptr) connection->slot_->connections++;  // until Close; without memory there may be nothing to close
  if (rc == SQLITE_OK) dqlite_mend_fts5(db);
  if (rc == SQLITE_OK) rc = dqlite_replace_substr(db);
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
    rc = sqlite3_exec(db, "PRAGMA cache_size=-500; SELECT 1 FROM sqlite_schema LIMIT 1", nullptr, nullptr, nullptr);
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

void Connection::HideStatements() { sqlite3_create_module(db_, "sqlite_stmt", nullptr, nullptr); }

Connection::~Connection() {
  assert(!busy_);
  Close();
}

void Connection::Close() {
  if (db_ == nullptr) return;
  assert(!busy_);
  closing_ = true;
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
  for (sqlite3_stmt* handle : {compiled_, begin_, begin_write_, commit_, touch_, savepoint_, release_, rollback_to_})
    sqlite3_finalize(handle);
  const int rc = sqlite3_close(db_);
  assert(rc == SQLITE_OK);
  (void)rc;
  db_ = nullptr;
  slot_->connections--;
}

// client-protocol §10: what a replicated database refuses (23 "not authorized").
int Connection::Authorize(void* self, int action, const char* a, const char* b, const char* schema, const char*) {
  Connection* const connection = static_cast<Connection*>(self);
  uint32_t& kind = connection->prepared_kind_;
  if (schema != nullptr && std::strcmp(schema, "temp") == 0) kind |= kTemporary;
  switch (action) {
    case SQLITE_PRAGMA:
      kind |= kPragma;
      if (OneOf(a, {"optimize"})) kind |= kRebuilds;
      if (OneOf(a, {"wal_checkpoint", "busy_timeout", "read_uncommitted", "locking_mode"})) return SQLITE_DENY;
      // SQLite does not know it, and makes a statement that does nothing.
      if (OneOf(a, {"delete_database"}) && (schema == nullptr || OneOf(schema, {"main"}))) kind |= kDeletesDatabase;
      if (b == nullptr) break;
      if (OneOf(a, {"journal_mode", "page_size", "wal_autocheckpoint", "synchronous"})) return SQLITE_DENY;
      // Those of the whole process.
      if (OneOf(a, {"temp_store_directory", "soft_heap_limit", "hard_heap_limit"})) return SQLITE_DENY;
      if (!OneOf(a, {"table_info", "table_xinfo", "table_list", "index_list", "index_info", "index_xinfo",
                     "foreign_key_list", "foreign_key_check", "integrity_check", "quick_check"}))
        kind |= kPragmaSets;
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
      dqlite_journal_if_strict(connection->db_, a, schema);
      dqlite_journal_if_keys_are_computed(connection->db_, a, schema);
      break;
    case SQLITE_READ:
      dqlite_journal_if_virtual(connection->db_, a, schema);
      break;
    case SQLITE_FUNCTION:
      if (OneOf(b, {"count"})) kind |= kCounts;
      dqlite_journal_call(connection->db_);
      break;
    case SQLITE_TRANSACTION:
      kind |= kBoundary;
      [[fallthrough]];
    case SQLITE_SAVEPOINT:
      kind |= kTransaction;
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

// Not 0: the statement ends with SQLITE_INTERRUPT. Comes every kProgressOps steps, so short statements see it once at
// most, which ends none.
int Connection::OnProgress(void* self) {
  Connection* connection = static_cast<Connection*>(self);
  // SQLite also asks when a statement has halted, and committed. It would call that interrupted, and we would run it again.
  // Nor may the COMMIT or ROLLBACK around it be ended.
  if (connection->active_ != nullptr && !sqlite3_stmt_busy(connection->active_->handle_)) return 0;
  if (connection->cancelled_.load(std::memory_order_relaxed)) return 1;
  if (!connection->budget_armed_) return 0;
  const auto now = std::chrono::steady_clock::now();
  const auto before = std::exchange(connection->looked_at_, now);
  LoopTurn* const turn = connection->loop_turn_.get();
  if (!connection->budget_started_) {
    connection->budget_started_ = true;
    connection->deadline_ = now + connection->budget_;
    if (turn != nullptr) connection->deadline_ -= turn->spent();
    return 0;
  }
  if (turn != nullptr) turn->Spend(now - before);
  if (now < connection->deadline_) return 0;
  connection->over_budget_ = true;
  return 1;
}

bool Connection::ShallEnd() {
  if (without_javascript_) over_budget_ = true;
  return without_javascript_ || closing_ || OnProgress(this) != 0;
}

void Connection::SetError(int code) {
  if (vfs::Vfs::TakeTooBig(db_)) {
    SetError(SQLITE_TOOBIG, kFailedTooBig);
  } else if (vfs::Vfs::TakeDeleteRefused(db_)) {
    SetError(code, "PRAGMA delete_database must be the only change of its transaction, rolled back");
  } else if (code == SQLITE_IOERR_GETTEMPPATH) {
    // A container whose root is read-only. Not as an error of the disk: after one of those clients doubt what has happened.
    SetError(SQLITE_ERROR, "the statement needs a temporary file, and the node can write neither /var/tmp nor /tmp: give it "
                           "a directory in SQLITE_TMPDIR");
  } else if (!FailIfUnreadable(code)) {
    SetError(code, sqlite3_errmsg(db_));
  }
}

// SQLite was told that it is memory which lacks: kUnreadable in vfs.cc.
bool Connection::FailIfUnreadable(int code) {
  const std::shared_ptr<vfs::PageFile>& file = vfs_->options().page_file;
  if ((code != SQLITE_NOMEM && code != SQLITE_IOERR_NOMEM) || file == nullptr || file->failure().empty()) return false;
  SetError(SQLITE_IOERR_READ, kFailedRead);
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
  if (charge.refusal() == sql_memory::Refusal::kNone) return false;
  SetError(SQLITE_TOOBIG, charge.refusal() == sql_memory::Refusal::kMemory ? kFailedMemory : kFailedFiles);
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

// Within a transaction that has not read yet, or that may begin anew.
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
void Connection::EndRolledBack() {
  const bool is_open = !sqlite3_get_autocommit(db_);
  const bool ends_all = error_.message == kFailedTooBig || error_.message == kFailedRead;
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
  const sql_memory::Charge charge(account_, cached == &touch_);  // that one may read a new schema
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

void Connection::Compile(const char* sql, size_t bytes, bool terminated) {
  assert(db_ != nullptr);
  sqlite3_finalize(compiled_);  // of a text that nobody wants any more
  compiled_ = nullptr;
  compiled_bytes_ = bytes;
  error_ = {};
  if (bytes > INT32_MAX - 1) return SetError(SQLITE_TOOBIG, "the SQL text is too long");
  if (bytes == 0) return;
  prepared_kind_ = 0;
  const char* rest = sql + bytes;
  const sql_memory::Charge charge(account_, !IsOwedMemory({sql, bytes}));
  const int rc = sqlite3_prepare_v3(db_, sql, terminated ? -1 : static_cast<int>(bytes), 0, &compiled_, &rest);
  if ((prepared_kind_ & (kPragmaSets | kAttach | kTemporary)) != 0) has_own_state_ = true;
  if (rc != SQLITE_OK && !FailIfRefused(charge)) SetError(rc);
  if (compiled_ != nullptr) compiled_bytes_ = static_cast<size_t>(rest - sql);
}

std::unique_ptr<Statement> Connection::TakeCompiled(size_t* tail) {
  assert(!busy_);
  *tail = compiled_bytes_;
  sqlite3_stmt* const handle = std::exchange(compiled_, nullptr);
  if (handle == nullptr) return nullptr;
  uint32_t kind = prepared_kind_;
  if (IsVacuum(sqlite3_sql(handle))) kind |= kVacuum;
  // EXPLAIN runs nothing, and so not the look at the schema's version either.
  if (sqlite3_stmt_isexplain(handle) != 0) kind = (kind & ~kDeletesDatabase) | kGoesStale;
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
  return is_writing() &&
         database()->OpenFrames() + dqlite_dirty_pages(db_, kInlineTransactionPages) >= kInlineTransactionPages;
}

bool Connection::HasName(const std::string& table, const std::string& column) const {
  assert(!busy_ && db_ != nullptr);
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

Past Connection::past() const {
  return {sqlite3_last_insert_rowid(db_), sqlite3_changes64(db_), sqlite3_total_changes64(db_)};
}

void Connection::set_past(const Past& past) {
  assert(!busy_);
  sqlite3_set_last_insert_rowid(db_, past.last_insert_rowid);
  dqlite_set_changes(db_, past.changes, past.total_changes);
}

// If that fails, the client's next statement does, and says why.
void Connection::LearnSchemaOf(const Statement& statement) {
  assert(!busy_);
  if (dqlite_has_other_schema(db_, statement.handle_) != 0) Control(&touch_, kTouch);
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
    database()->AddWorker();
    return;
  }
  database()->RemoveWorker();
  cancelled_.store(false, std::memory_order_relaxed);
  if (active_ == nullptr) dqlite_clear_interrupt(db_);  // it has compiled; else Finish does this
  for (sqlite3_stmt* handle : to_finalize_) sqlite3_finalize(handle);
  to_finalize_.clear();
}

// ------------------------------------------------------------------------------------------------- statement

Statement::Statement(std::shared_ptr<Connection> connection, sqlite3_stmt* handle, uint32_t kind)
    : connection_(std::move(connection)), handle_(handle), kind_(kind) {
  // SQLite calls some read-only that may write: PRAGMA optimize, whose ANALYZE is a statement of its own, and CREATE TRIGGER
  // IF NOT EXISTS and DROP TRIGGER IF EXISTS, which it prepares again once they have something to do.
  const bool may_come_to_write = (kind & kRebuilds) != 0 || (sqlite3_column_count(handle) == 0 &&
                                                             (kind & (kTransaction | kAttach | kPragma)) == 0);
  read_only_ = sqlite3_stmt_readonly(handle) != 0 && !may_come_to_write;
  parameter_count_ = sqlite3_bind_parameter_count(handle);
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
bool Statement::changes_rows() const {
  return (kind_ & kRows) != 0 && (kind_ & (kTransaction | kAttach | kPragma | kRebuilds | kVacuum | kSchema)) == 0;
}
bool Statement::depends_on_connection() const {
  return !is_cacheable() || (kind_ & (kTransaction | kTemporary)) != 0;
}
bool Statement::is_transaction() const { return (kind_ & kTransaction) != 0; }
bool Statement::is_boundary() const { return (kind_ & kBoundary) != 0; }

bool Statement::ReadsCommitted() const { return read_only_ && (kind_ & (kTransaction | kAttach | kPragmaSets)) == 0; }

bool Statement::PrefersWorker() {
  if ((kind_ & (kRebuilds | kVacuum)) != 0) return true;
  if ((kind_ & (kTransaction | kAttach | kPragma)) != 0) return false;
  return was_slow_ || (LookAtProgram() & (kLoops | kLongStep)) != 0;
}

bool Statement::MayWrite() {
  if (!read_only_) return true;
  // In any schema: the table may be a temporary one.
  return sqlite3_txn_state(connection_->db_, nullptr) == SQLITE_TXN_WRITE && (LookAtProgram() & kVirtual) != 0;
}

bool Statement::may_have_long_step() const { return (kind_ & (kDeletes | kCounts)) != 0; }

bool Statement::HasLongStep() {
  return may_have_long_step() && (LookAtProgram() & kLongStep) != 0 &&
         connection_->database()->LivePages() > kInlineStepPages;
}

// Once for each program: after a change of the schema SQLite makes another, which may have triggers.
int Statement::LookAtProgram() {
  const int version = sqlite3_stmt_status(handle_, SQLITE_STMTSTATUS_REPREPARE, 0);
  if (version != program_version_) {
    program_ = dqlite_look_at_program(handle_);
    program_version_ = version;
  }
  return program_;
}

int Statement::Bind(const uint8_t* body, size_t bytes, size_t offset, int schema, uint32_t skip, uint32_t* values) {
  if (active_) Reset();
  has_large_values_ = bytes > offset + kInlineValueBytesMax;
  const sql_memory::Charge charge(connection_->account_);
  const int rc = tuple::Bind(handle_, body, bytes, offset, schema, skip, values);
  if (rc == SQLITE_OK || rc == tuple::kMalformed) return rc;
  if (!connection_->FailIfRefused(charge)) connection_->SetError(rc);
  sqlite3_clear_bindings(handle_);
  return connection_->error_.code;
}

Outcome Statement::Execute() {
  if (!Begin(Use::kExecute, false)) return Outcome::kError;
  return Finish(Run(false, 0));
}

Outcome Statement::Rows(size_t batch_bytes) {
  if (!Begin(Use::kRows, false)) return Outcome::kError;
  return Finish(Run(false, batch_bytes));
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
  connection->error_.message.clear();  // EndRolledBack would take an old one for this statement's
  if ((kind_ & kDeletesDatabase) != 0 && !connection->RequestDeletion()) return false;
  past_ = connection->past();
  use_ = use;
  rows_left_ = false;
  keeps_changes_ = false;
  around_ = Around::kNothing;
  // PRAGMA count_changes gives a column to each write, also to one that was prepared before. And what OR FAIL has kept in a
  // temporary table is captured by nobody: only the transaction around it lets it be run again after its budget.
  const bool writes_with_rows = !read_only_ && (kind_ & (kPragma | kVacuum)) == 0 &&
                                (sqlite3_column_count(handle_) > 0 || (connection->has_own_state_ && changes_rows()));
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
      if (on_worker || writes_with_rows) {
        around_ = Around::kWrite;
        connection->around_ = true;
        rc = connection->Control(&connection->begin_write_, "BEGIN IMMEDIATE");
        worker_commits_ = rc == SQLITE_OK && on_worker;
      }
    } else if (on_worker && !read_only_) {
      worker_commits_ = true;
    }
  } else {
    worker_commits_ = on_worker && is_transaction();
    if (writes_with_rows && use == Use::kExecute) {
      around_ = Around::kSavepoint;
      rc = connection->Control(&connection->savepoint_, "SAVEPOINT dqlite_statement");
    }
    // What a worker has committed is in the speculative view before the loop has captured it and can wait for it.
    if (rc == SQLITE_OK && ReadsCommitted() && connection->database()->MayHaveUnannounced() &&
        sqlite3_txn_state(connection->db_, "main") == SQLITE_TXN_NONE)
      rc = connection->OpenCommitted();
    // The view of a deferred transaction is that of its first read, which has to be here.
    if (rc == SQLITE_OK && on_worker && sqlite3_txn_state(connection->db_, "main") == SQLITE_TXN_NONE)
      rc = connection->Control(&connection->touch_, kTouch);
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
  // What may be undone without a trace: a read of which nothing has gone out, or a write that is a transaction of its
  // own. An interrupted write rolls back the whole transaction it is in, so others have no budget.
  const bool own_transaction = around_ == Around::kWrite || sqlite3_get_autocommit(connection->db_);
  connection->over_budget_ = false;
  connection->budget_started_ = false;
  const bool may_be_undone = !rows_left_ && (kind_ & kTransaction) == 0 && (own_transaction || !MayWrite());
  connection->budget_armed_ = !on_worker && may_be_undone;
  const bool is_limited = connection->budget_armed_ && !connection->has_extensions_;
  const auto begun = std::chrono::steady_clock::now();
  const size_t captured = read_only_ ? 0 : connection->database()->speculative();
  const sql_memory::Charge charge(connection->account_, !is_boundary());
  Outcome outcome = Outcome::kError;
  auto run = [&] { outcome = use_ == Use::kExecute ? RunExecute() : RunRows(batch_bytes); };
  const auto call = [](void* function) { (*static_cast<decltype(run)*>(function))(); };
  if (!is_limited) {
    run();
  } else if (dqlite_with_short_values(connection->db_, kInlineValueBytesMax, call, &run) != 0) {
    sqlite3_reset(handle_);
    // A read that has failed looks the same there, and has taken the transaction with it.
    outcome = connection->error_.message == kFailedRead ? Outcome::kError : Outcome::kOverBudget;
  }
  // What has committed is not run again. OR FAIL does, also if a function finds the budget used up as the statement halts.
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
  // What has no budget starts the next time where it belonged this time.
  if (!read_only_ && !own_transaction) was_slow_ = part_.time > connection->budget_;
  connection->budget_armed_ = false;
  return outcome;
}

// The loop waits for Finish, and takes what was captured then.
Outcome Statement::End(Outcome outcome) {
  if (outcome == Outcome::kPart) return outcome;
  if (around_ == Around::kWrite) CloseAround(&outcome);
  if (worker_commits_) connection_->database()->EncodeCaptured(kInlineCommandBytes);
  return outcome;
}

Outcome Statement::Fail() {
  Connection* connection = connection_.get();
  const int code = sqlite3_extended_errcode(connection->db_);
  // Too long for us here, not for SQLite.
  if (connection->budget_armed_ && code == SQLITE_TOOBIG && !vfs::Vfs::IsTooBig(connection->db_))
    connection->over_budget_ = true;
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
Outcome Statement::RunRows(size_t batch_bytes) {
  tuple::Buffer* out = &connection_->rows_;
  const size_t limit = rows_left_ ? batch_bytes : kFirstBatchBytes;
  bool begun = false;
  size_t prefix_bytes = 0;
  tuple::BeginMessage(out);
  // Also before the first step, in which a write without rows commits.
  while (!out->failed()) {
    if (begun && out->size() > prefix_bytes && out->size() >= limit) {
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
      const int version = sqlite3_stmt_status(handle_, SQLITE_STMTSTATUS_REPREPARE, 0);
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
    if (columns_.count() > 0 && !columns_.AppendRow(handle_, connection_->plain_nulls_, out)) break;
  }
  const bool too_big = out->failed();
  out->Clear();
  sqlite3_reset(handle_);
  if (too_big) {
    connection_->SetError(SQLITE_TOOBIG, "a row is too big");
  } else {
    connection_->SetError(SQLITE_NOMEM, "out of memory");
  }
  return Outcome::kError;
}

Outcome Statement::Finish(Outcome outcome) {
  Connection* connection = connection_.get();
  assert(active_ && connection->active_ == this);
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
  if (outcome == Outcome::kError || outcome == Outcome::kOverBudget) connection->EndRolledBack();
  if (worker_commits_) connection->database()->EndWorkerCommits();
  worker_commits_ = false;
  if (outcome == Outcome::kError) {
    connection->rows_.Clear();
    connection->rows_.Shrink(kFirstBatchBytes);
  }
  if (outcome == Outcome::kOverBudget || outcome == Outcome::kRow) connection->set_past(past_);  // it was undone
  if (has_large_values_ && outcome != Outcome::kOverBudget) sqlite3_clear_bindings(handle_);
  CountCost(outcome);
  return outcome;
}

// What was given up for its budget has taken time too, and is no run: that follows.
void Statement::CountCost(Outcome outcome) {
  StatementCosts* const costs = connection_->costs_.get();
  if (costs == nullptr) return;
  const std::string& database = connection_->slot_->name;
  if (shape_ == 0) shape_ = StatementCosts::ShapeOf(database, sql());
  part_.time_of_run += part_.time;
  part_.scanned_rows = static_cast<uint32_t>(sqlite3_stmt_status(handle_, SQLITE_STMTSTATUS_FULLSCAN_STEP, 1));
  part_.ends_run = outcome != Outcome::kPart && outcome != Outcome::kOverBudget;
  // Who has had enough rows interrupts a worker that may be making the next ones. To EXEC a row is an error.
  const bool was_left = rows_left_ && connection_->error_.code == SQLITE_INTERRUPT;
  part_.has_failed = (outcome == Outcome::kError && !was_left) || outcome == Outcome::kRow;
  costs->Add(shape_, database, sql(), part_);
  part_.time = {};
  if (outcome != Outcome::kPart) part_.time_of_run = {};
}

void Statement::TakeBackRun() {
  if (part_.ends_run) connection_->costs_->TakeBackRun(shape_, part_);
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
      // As in autocommit. An error alone may have undone nothing: for a rowid of a wrong type SQLite has no journal.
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
        // SQLite has counted its rows, which it does not for a statement whose own commit fails.
        const Past now = connection->past();
        if (changes_rows()) dqlite_set_changes(connection->db_, 0, now.total_changes - now.changes);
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
  // SQLite completes a half-way stepped write here, in autocommit with its commit.
  const int rc = sqlite3_reset(handle_);
  if (rc != SQLITE_OK) connection_->SetError(rc);
  return Finish(rc == SQLITE_OK ? Outcome::kDone : Outcome::kError);
}

}  // namespace engine

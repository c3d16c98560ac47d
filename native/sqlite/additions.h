// What sqlite.c offers beside sqlite3.h, after which it comes. Most say what they do where they are defined.
#pragma once

#ifdef __cplusplus
extern "C" {
#endif

// schemas.c
int dqlite_has_other_schema(sqlite3* db, sqlite3_stmt* statement);
int dqlite_forget_old_schema(sqlite3* db);
int dqlite_is_schema_larger(sqlite3* db, sqlite3_int64 bytes);
int dqlite_has_schema(sqlite3* db);
int dqlite_knows_schema(sqlite3* db, unsigned likely_cookie);
int dqlite_needs_schema(sqlite3_stmt* statement);
int dqlite_has_changed_schema(sqlite3* db);
void* dqlite_take_schema(sqlite3* db);
void dqlite_free_schema(void* schema);
void dqlite_forget_empty_schema(sqlite3* db);
int dqlite_is_expired(sqlite3_stmt* statement);
void dqlite_expire(sqlite3_stmt* statement);
void dqlite_expire_all(sqlite3* db);
int dqlite_is_outdated(sqlite3_stmt* statement);
int dqlite_is_as_new(sqlite3_stmt* statement, unsigned likely_cookie);
void dqlite_expire_old_explain(sqlite3_stmt* statement);

// expressions.c
int dqlite_is_planned_for(sqlite3_stmt* statement, int parameter, int type, const void* bytes, size_t length);

// state.c
void dqlite_clear_interrupt(sqlite3* db);
void dqlite_forget_error_text(sqlite3* db);
void dqlite_roll_back(sqlite3* db);
void dqlite_set_changes(sqlite3* db, sqlite3_int64 changes, sqlite3_int64 total_changes);
int dqlite_counts_changes(sqlite3_stmt* statement);
int dqlite_keeps_changes(sqlite3_stmt* statement);
int dqlite_yields_counts(sqlite3* db);
int dqlite_close(sqlite3* db);
void dqlite_set_cache_kib(sqlite3* db, int kib);
int dqlite_defers_foreign_keys(const sqlite3* db);
int dqlite_uses_attached(sqlite3_stmt* statement);
int dqlite_is_compiling(sqlite3* db);
int dqlite_is_connecting(sqlite3* db);
int dqlite_runs_inner_statement(sqlite3* db);
int dqlite_is_reading_schema(sqlite3* db);
int dqlite_has_savepoint(sqlite3* db);
sqlite3_int64 dqlite_value_bytes(sqlite3_stmt* statement);
int dqlite_pages_to_commit(sqlite3* db, int most);

// journals.c
void dqlite_journal_if_keys_are_computed(sqlite3* db, const char* name, const char* schema);

// temporary_files.c
sqlite3_int64 dqlite_temporary_pages(sqlite3* db, int if_written);
extern const int dqlite_claim_control;
int dqlite_claim_temporary_pages(sqlite3* db);
int dqlite_descriptor_of(const sqlite3_file* file);

// programs.c
enum {  // what dqlite_look_at_program finds
  DQLITE_LOOPS = 1,      // over rows whose number the text does not say, or hundreds that it does say
  DQLITE_LONG_STEP = 2,  // one that takes as long as a table or an index is large: gives it back, or counts its rows
  DQLITE_VIRTUAL = 4,    // opens a virtual table
  DQLITE_RANDOM = 8,     // calls random() or randomblob()
};
int dqlite_count_steps(sqlite3_stmt* statement);
int dqlite_look_at_program(sqlite3_stmt* statement);
int dqlite_next_token(const char* sql, int* is_of_shape);

// short_values.c
int dqlite_has_written_to_module(const sqlite3* db);
void dqlite_limit_searches(void);

// Of a database with no more pages the loop may give back all, in two milliseconds, or count their rows, in five.
enum { DQLITE_INLINE_STEP_PAGES = 8192 };
// And so many it may write, move, or read from a temporary file.
enum { DQLITE_INLINE_COPIED_PAGES = 384 };

// Why a statement leaves no trace if it is given up.
enum dqlite_way_back {
  // It is a read, or a transaction of its own.
  DQLITE_ROLLBACK,
  // A write within a transaction is as good as a read until it inserts or deletes something, which must be its only ways to write.
  // From there on values may have any length.
  DQLITE_NO_CHANGE,
  // A trial: such a write gets a statement journal, and may also be interrupted, for which it fails with SQLITE_TOOBIG.
  DQLITE_JOURNAL,
};

// Calls `run` while no value may be longer than `bytes_max`. Not 0: one was lost, nothing was committed since, no result counts, and
// the statement is reset.
int dqlite_with_short_values(sqlite3_stmt* statement, int bytes_max, enum dqlite_way_back way_back, void (*run)(void*), void* argument);
int dqlite_has_short_values(const sqlite3* db);

// A lookup finds one row by unique keys, and computes nothing: it takes as long as its values take to copy or compare. For how many
// it does either; 0: this program is none.
int dqlite_count_values_of_lookup(sqlite3_stmt* statement);

// inner_statements.c
void dqlite_spare_journal(sqlite3_stmt* statement);

// modules.c
int dqlite_may_merge(sqlite3* db);
int dqlite_has_unwritten_words(sqlite3* db);
int dqlite_mend_modules(sqlite3* db);

// commits.c
extern const char dqlite_vfs_prefix[];

// And what it asks for: sqlite_vfs.cc.
unsigned dqlite_newest_frame_at_most(sqlite3_file* file, unsigned page_number);

#ifdef __cplusplus
}
#endif

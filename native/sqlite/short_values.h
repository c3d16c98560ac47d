// What short_values.c offers to a statement that runs on the loop. After sqlite3.h.
#pragma once

#ifdef __cplusplus
extern "C" {
#endif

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

#ifdef __cplusplus
}
#endif

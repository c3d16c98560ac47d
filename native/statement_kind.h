// What a connection finds out about a statement as it prepares it, and what the statement goes by from then on. For
// connection.cc and statement.cc alone.
#pragma once

#include <cstdint>

namespace engine {

// What the authorizer saw while a statement was prepared, and what its text says.
enum Kind : uint32_t {
  kTransaction = 1,    // BEGIN, COMMIT, ROLLBACK, SAVEPOINT, RELEASE
  kAttach = 2,         // ATTACH, DETACH
  kPragma = 4,
  kPragmaSets = 8,     // … that is not known to read only
  kRebuilds = 16,      // CREATE INDEX, REINDEX, ANALYZE, ALTER TABLE, PRAGMA optimize and incremental_vacuum
  kVacuum = 32,
  kDeletes = 64,       // DELETE, DROP TABLE, DROP INDEX
  kTemporary = 128,    // anything in the schema `temp`
  kRows = 256,         // INSERT, UPDATE, DELETE
  kSchema = 512,       // CREATE, DROP, ALTER
  kCounts = 1024,      // count()
  kBoundary = 2048,    // BEGIN, COMMIT, ROLLBACK without TO
  kDeletesDatabase = 4096,
  kGoesStale = 8192,   // SQLite would not prepare it again after each change of the schema that concerns it
  kForgetsSchema = 16384,  // a PRAGMA that is allowed at some times only
  kSetsConnection = 32768,  // something may stay in the connection: a setting, or what is temporary
  kMayCommit = 65536,  // COMMIT, RELEASE
  kAsksConnection = 131072,  // for a number that each connection counts for itself
};

}  // namespace engine

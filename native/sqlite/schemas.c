// How a connection reads a schema, and whether that and its programs are still the database's. A part of sqlite.c: knows SQLite's
// inside, and not which thread is to read it (decision 33).

// SQLite would call a schema malformed for anything behind the semicolon of a row, even a blank. That of C dqlite passes over it,
// and a database that was edited by hand would be readable only until one of us leads.
static int Compile(sqlite3* db, const char* sql, int bytes, unsigned flags, Vdbe* old, sqlite3_stmt** statement, const char** tail) {
  const int is_row_of_schema = db->init.busy && sql == db->init.azInit[4];
  const int rc = (sqlite3Prepare)(db, sql, bytes, flags, old, statement, tail);
  if (is_row_of_schema) *tail = "";
  return rc;
}

typedef struct {
  int (*handler)(void*);
  void* argument;
  int has_stopped;
} WatchedProgress;

static int WatchProgress(void* given) {
  WatchedProgress* const watched = given;
  return watched->has_stopped |= watched->handler(watched->argument);
}

// SQLite keeps to the encoding of a first table that was rolled back, and could never again read a database that has got another one.
static int LoadInAnyEncoding(sqlite3* db, int schema, char** message, unsigned flags) {
  const int rc = (sqlite3InitOne)(db, schema, message, flags);
  const int holds_texts = db->nDb > 2 || db->aDb[1].pBt != 0 || db->nVdbeActive > 0;
  if (rc != SQLITE_ERROR || holds_texts || (db->mDbFlags & DBFLAG_EncodingFixed) == 0) return rc;
  db->mDbFlags &= ~DBFLAG_EncodingFixed;
  sqlite3DbFree(db, *message);
  *message = 0;
  return (sqlite3InitOne)(db, schema, message, flags);
}

static int IsFromOutside(const sqlite3* db, int rc);  // inner_statements.c

// With PRAGMA writable_schema SQLite takes what it has read for the whole schema after any error, an interrupt too, and then writes
// without the indexes that it has not seen. That is meant for repairs: here it is only for a schema that is damaged, and read to its end.
static int LoadSchema(sqlite3* db, int schema, char** message, unsigned flags) {
  const u64 lenient = db->flags & SQLITE_NoSchemaError;
  db->flags &= ~lenient;
  int rc = LoadInAnyEncoding(db, schema, message, flags);
  db->flags |= lenient;
  if (lenient == 0 || ((rc & 0xff) != SQLITE_CORRUPT && rc != SQLITE_ERROR)) return rc;
  sqlite3DbFree(db, *message);
  *message = 0;
  WatchedProgress watched = {db->xProgress, db->pProgressArg, 0};
  if (watched.handler != 0) db->xProgress = WatchProgress;
  db->pProgressArg = &watched;
  rc = (sqlite3InitOne)(db, schema, message, flags);
  db->xProgress = watched.handler;
  db->pProgressArg = watched.argument;
  // That of its query of sqlite_schema, which may have rolled the transaction back.
  const int overlooked = watched.has_stopped || sqlite3_is_interrupted(db) ? SQLITE_INTERRUPT : db->errCode;
  if (rc != SQLITE_OK || !IsFromOutside(db, overlooked)) return rc;
  sqlite3ResetOneSchema(db, schema, 0);
  return overlooked;
}

// SQLite forgets no schema that a running program uses. That of an open blob needs none any more, and an R*Tree keeps one until
// its transaction ends: all statements would fail meanwhile, for a schema that has changed or was read by half.
static void FindSchemasInUse(sqlite3* db, Vdbe* except, yDbMask* schemas) {
  *schemas = 0;
  for (const Vdbe* program = db->pVdbe; program != 0; program = program->pVNext) {
    if (program == except || program->eVdbeState != VDBE_RUN_STATE) continue;
    const int is_of_blob = program->zSql == 0 && program->nOp > 4 && program->aOp[4].opcode == OP_NotExists;  // as blobSeekToRow has it
    if (!is_of_blob) *schemas |= program->btreeMask;
  }
}

// Those of some 50,000 indexes; more are not read. Anybody may write any, and they are read before he could connect to delete them.
enum { DQLITE_STATISTICS_BYTES_MAX = 4 << 20 };
static thread_local i64 statistics_bytes_left;

static int(analysisLoader)(void* loading, int count, char** values, char** names) {
  for (int i = 0; i < count; i++) statistics_bytes_left -= 1 + sqlite3Strlen30(values[i]);
  return statistics_bytes_left < 0 || TakeStatistic(loading, count, values, names);
}

// When SQLite reads a schema it does not ask what became of this. After an interrupt, or a row too long for the loop, it would plan
// without statistics for good. And where a page had to be spilled for them, and was refused, it has rolled the transaction back: the
// rest would commit by itself.
// Columns that are computed would run any expression here, where no budget holds, and a long default passes for lack of memory: such
// a table is passed over, as a view is.
static int LoadStatistics(int* callers_rc, sqlite3* db, int schema) {
  Table* const table = sqlite3FindTable(db, "sqlite_stat1", db->aDb[schema].zDbSName);
  const int is_passed_over = table != 0 && IsOrdinaryTable(table) && table->u.tab.pDfltList != 0;  // has both kinds
  if (is_passed_over) table->eTabType = TABTYP_VIEW;
  const int bytes_max = db->aLimit[SQLITE_LIMIT_LENGTH];
  // Beside that hook a lower limit means something else: short_values.c.
  if (db->xCommitCallback == 0) db->aLimit[SQLITE_LIMIT_LENGTH] = MIN(bytes_max, DQLITE_STATISTICS_BYTES_MAX);
  statistics_bytes_left = DQLITE_STATISTICS_BYTES_MAX;
  const int rc = (sqlite3AnalysisLoad)(db, schema);
  db->aLimit[SQLITE_LIMIT_LENGTH] = bytes_max;
  if (is_passed_over) table->eTabType = TABTYP_NORM;
  if (IsFromOutside(db, rc)) return *callers_rc = rc;
  return rc == SQLITE_TOOBIG || statistics_bytes_left < 0 ? SQLITE_OK : rc;  // or ANALYZE would fail
}

// A program looks whether the schema has changed only if it reads a table. One with a view of constants, or with a table that
// turns out not to matter, would outlive it: and succeed by one that is not committed. Also for virtual tables.
static int UseView(Parse* parse, Table* table) {
  if (!IsOrdinaryTable(table)) sqlite3CodeVerifySchema(parse, sqlite3SchemaToIndex(parse->db, table->pSchema));
  return (sqlite3ViewGetColumnNames)(parse, table);
}

// The same for the others that stand behind a FROM. A CTE has no table yet.
static int UseTable(Parse* parse, SrcItem* source) {
  if (source->pSTab != 0) sqlite3CodeVerifySchema(parse, sqlite3SchemaToIndex(parse->db, source->pSTab->pSchema));
  return (cannotBeFunction)(parse, source);
}

// Programs point to what is freed here. SQLite tells them by the version of the schema alone, which anybody may set back.
static void Drop(void (*unlink)(sqlite3*, int, const char*), sqlite3* db, int schema, const char* name) {
  db->aDb[schema].pSchema->iGeneration++;
  unlink(db, schema, name);
}

// The statement, of another connection, has looked at a schema that `db` does not know.
int dqlite_has_other_schema(sqlite3* db, sqlite3_stmt* statement) {
  const Vdbe* const program = (const Vdbe*)statement;
  if (!DbMaskTest(program->btreeMask, 0)) return 0;
  return !DbHasProperty(db, 0, DB_SchemaLoaded) ||
         db->aDb[0].pSchema->schema_cookie != program->db->aDb[0].pSchema->schema_cookie;
}

// SQLite compiles with the schema that a connection has seen last. Whether that is still the database's it asks when a program
// runs, or a name is not found; not for "t has 2 columns but 3 values", nor for an index that a PRAGMA does not know. This asks,
// and gives no view to a transaction that has none yet. Not 0: what was compiled, or refused, does not count.
int dqlite_forget_old_schema(sqlite3* db) {
  Parse parse;
  sqlite3ParseObjectInit(&parse, db);
  parse.checkSchema = 1;
  schemaIsValid(&parse);
  sqlite3DbFree(db, parse.zErrMsg);
  sqlite3ParseObjectReset(&parse);
  return sqlite3ApiExit(db, parse.rc);
}

// The rows of sqlite_schema have more bytes. If they cannot be read they have not: the statement will say why.
static int IsSchemaLarger(Btree* tree, i64 bytes) {
  BtCursor cursor;
  sqlite3BtreeCursorZero(&cursor);
  int is_empty = 0;
  int rc = sqlite3BtreeCursor(tree, SCHEMA_ROOT, 0, 0, &cursor);
  if (rc == SQLITE_OK) rc = sqlite3BtreeFirst(&cursor, &is_empty);
  for (; rc == SQLITE_OK && !is_empty && bytes >= 0; rc = sqlite3BtreeNext(&cursor, 0)) bytes -= sqlite3BtreePayloadSize(&cursor);
  sqlite3BtreeCloseCursor(&cursor);
  return bytes < 0;
}

// Without reading the schema, or freeing it. Gives no view to a transaction that has none yet.
int dqlite_is_schema_larger(sqlite3* db, sqlite3_int64 bytes) {
  Btree* const tree = db->aDb[0].pBt;
  const int has_view = sqlite3BtreeTxnState(tree) != SQLITE_TXN_NONE;
  if (!has_view && sqlite3BtreeBeginTrans(tree, 0, 0) != SQLITE_OK) return 0;
  const int is_larger = IsSchemaLarger(tree, bytes);
  if (!has_view) sqlite3BtreeCommit(tree);
  return is_larger;
}

int dqlite_has_schema(sqlite3* db) { return DbHasProperty(db, 0, DB_SchemaLoaded); }

// As that: it has the schema of its view, or of the one that it would get. If it has `likely_cookie` none is opened to ask.
int dqlite_knows_schema(sqlite3* db, unsigned likely_cookie) {
  if (!dqlite_has_schema(db)) return 0;
  Btree* const tree = db->aDb[0].pBt;
  const u32 known = (u32)db->aDb[0].pSchema->schema_cookie;
  const int has_view = sqlite3BtreeTxnState(tree) != SQLITE_TXN_NONE;
  if (!has_view && (known == likely_cookie || sqlite3BtreeBeginTrans(tree, 0, 0) != SQLITE_OK)) return 1;
  u32 cookie = 0;
  sqlite3BtreeGetMeta(tree, BTREE_SCHEMA_VERSION, &cookie);
  if (!has_view) sqlite3BtreeCommit(tree);
  return cookie == known;
}

// Its next run reads the schema of `main` if that has changed. Within a transaction only one that opens a view of `main` counts:
// on a worker any other would get one too, and the transaction's first write might find that too old.
int dqlite_needs_schema(sqlite3_stmt* statement) {
  const Vdbe* const program = (const Vdbe*)statement;
  if (program->expired && program->db->autoCommit) return 1;
  if (program->explain) return 0;
  for (const VdbeOp* step = program->aOp + program->aOp[0].p2; step->opcode == OP_Transaction; step++) {
    if (step->p1 == 0 && step->p5 != 0) return 1;
  }
  return 0;
}

// A rollback would free the schema.
int dqlite_has_changed_schema(sqlite3* db) { return (db->mDbFlags & DBFLAG_SchemaChange) != 0; }

// Right before sqlite3_close, which then leaves the schema alone, as it does with a shared cache. Afterwards any thread frees it.
void* dqlite_take_schema(sqlite3* db) {
  db->aDb[0].pBt->pBt->pSchema = 0;
  return db->aDb[0].pSchema;
}

void dqlite_free_schema(void* schema) {
  sqlite3SchemaClear(schema);
  sqlite3_free(schema);
}

// Before PRAGMA encoding. A database keeps its encoding when its last table is dropped, but SQLite heeds that only when it reads the
// schema: it would write the next table in the other one, and nobody could read it.
void dqlite_forget_empty_schema(sqlite3* db) {
  if ((db->mDbFlags & DBFLAG_EncodingFixed) == 0) sqlite3ResetOneSchema(db, 0, 0);
}

// Its next run begins by compiling it again: that has failed the last time, or it is a PRAGMA.
int dqlite_is_expired(sqlite3_stmt* statement) { return ((const Vdbe*)statement)->expired; }
void dqlite_expire(sqlite3_stmt* statement) { ((Vdbe*)statement)->expired = 1; }
void dqlite_expire_all(sqlite3* db) { sqlite3ExpirePreparedStatements(db, 1); }  // those that run may end

// Than those that its connection has in memory.
static int IsOfOtherSchemas(const Vdbe* program) {
  const sqlite3* const db = program->db;
  for (const VdbeOp* step = program->aOp + program->aOp[0].p2; step->opcode == OP_Transaction; step++) {
    if (step->p5 == 0) continue;  // it does not look at the schema
    const Schema* const schema = step->p1 < db->nDb ? db->aDb[step->p1].pSchema : 0;
    if (schema == 0 || step->p3 != schema->schema_cookie || step->p4.i != schema->iGeneration) return 1;
  }
  return 0;
}

// Its next run is that of another program, which may have other triggers and views. Not if that may be only for its new values.
int dqlite_is_outdated(sqlite3_stmt* statement) {
  const Vdbe* const program = (const Vdbe*)statement;
  return (program->expired && program->expmask == 0) || dqlite_forget_old_schema(program->db) != 0 || IsOfOtherSchemas(program);
}

// Frees no schema, and gives no view. With a temporary or an attached one a name may have come to mean something else.
int dqlite_is_as_new(sqlite3_stmt* statement, unsigned likely_cookie) {
  const Vdbe* const program = (const Vdbe*)statement;
  sqlite3* const db = program->db;
  if (program->expired || db->nDb > 2 || db->aDb[1].pBt != 0) return 0;
  if (program->btreeMask == 0 && program->nResColumn > 0) return 0;  // it may name a table that it does not need
  return dqlite_knows_schema(db, likely_cookie) && !IsOfOtherSchemas(program);
}

// Before a run. The program of an EXPLAIN points into the schema, and is only listed: SQLite never looks whether that was freed.
void dqlite_expire_old_explain(sqlite3_stmt* statement) {
  Vdbe* const program = (Vdbe*)statement;
  if (program->explain && IsOfOtherSchemas(program)) program->expired = 1;
}

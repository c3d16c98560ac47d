// What is changed of SQLite's own virtual tables. FTS3 and FTS4 are one module, and here because C dqlite on Debian has
// them. A part of sqlite.c: knows SQLite's inside, and nothing of ours.

// FTS5 asks whether another connection has written before it reads or writes, but not before PRAGMA integrity_check: it would
// compare the rows with the index as it remembers it, and call that damaged.
static int CheckCurrentIndex(sqlite3_vtab* table, const char* schema, const char* name, int is_quick, char** problem) {
  const int rc = fts5NewTransaction((Fts5FullTable*)table);
  return rc != SQLITE_OK ? rc : fts5IntegrityMethod(table, schema, name, is_quick, problem);
}

// One for which there is no memory FTS5 would leave out, and rank by its default from then on.
static void TakeSetting(Fts5Config* settings, const char* name, sqlite3_value* value, int* is_bad) {
  PassOn(settings->db, (sqlite3Fts5ConfigSetValue)(settings, name, value, is_bad));
}

// FTS5 would keep those that it has read until it was interrupted.
static int LoadAllSettings(Fts5Config* settings, int version) {
  const int rc = OrFailure(settings->db, (sqlite3Fts5ConfigLoad)(settings, version));
  if (IsFromOutside(settings->db, rc)) settings->pgsz = 0;  // its word for "load them again"
  return rc;
}

// With the version that the index has for them. An index that cannot be read is no failure here: it may be about to be rebuilt.
static int LoadStoredSettings(Fts5Storage* storage) {
  char** const message = storage->pConfig->pzErrmsg;
  storage->pConfig->pzErrmsg = 0;
  const int rc = sqlite3Fts5IndexLoadConfig(storage->pIndex);
  storage->pConfig->pzErrmsg = message;
  fts5IndexCloseReader(storage->pIndex);
  return IsFromOutside(storage->pConfig->db, rc) ? rc : SQLITE_OK;
}

// 'secure-delete' removes only the newest mention of a row, and an older one would count again: so it begins with one segment.
static int UpdateBesideSecureDelete(sqlite3_vtab* given, int count, sqlite3_value** values, sqlite3_int64* rowid) {
  Fts5FullTable* const table = (Fts5FullTable*)given;
  Fts5Config* const settings = table->p.pConfig;
  const int command = 2 + settings->nCol;  // of an INSERT, before its value
  const int is_switch = sqlite3_value_type(values[0]) == SQLITE_NULL &&
                        sqlite3_stricmp("secure-delete", (const char*)sqlite3_value_text(values[command])) == 0 &&
                        sqlite3_value_numeric_type(values[command + 1]) == SQLITE_INTEGER;
  // After a rollback FTS5 would load them under the version that was rolled back, which another connection's next change gets.
  int rc = settings->pgsz == 0 ? LoadStoredSettings(table->pStorage) : SQLITE_OK;
  if (rc == SQLITE_OK && is_switch) rc = LoadAllSettings(settings, settings->iCookie);
  const int may_begin = !settings->bSecureDelete && !settings->bContentlessDelete;  // with that it is refused
  if (rc == SQLITE_OK && is_switch && sqlite3_value_int(values[command + 1]) > 0 && may_begin) {
    fts5TripCursors(table);
    rc = sqlite3Fts5StorageOptimize(table->pStorage);
  }
  return rc != SQLITE_OK ? rc : fts5UpdateMethod(given, count, values, rowid);
}

// A statement within may roll the transaction back, and FTS5 goes on for a while after it has heard of that. It would remember
// wrong totals: PRAGMA integrity_check would call the index damaged, and the next write would make it so.
static int UpdateOrForget(sqlite3_vtab* table, int count, sqlite3_value** values, sqlite3_int64* rowid) {
  const int rc = UpdateBesideSecureDelete(table, count, values, rowid);
  if (((Fts5Table*)table)->pConfig->db->nVTrans == 0) fts5RollbackMethod(table);
  return rc;
}

// bm25, highlight and snippet of FTS5 compare each match in the row with each phrase, and snippet with each match. A match has a byte
// or more in the index, and to compare it takes about as long as to compare 16.
static void CallIfFewMatch(const Fts5ExtensionApi* api, Fts5Context* row, sqlite3_context* context, int count, sqlite3_value** values) {
  const fts5_extension_function function = (fts5_extension_function)api->xUserData(row);
  const int phrases = api->xPhraseCount(row);
  i64 matches = 0;
  for (int i = 0; i < phrases && matches < DQLITE_COMPARISONS_MAX; i++) {
    const u8* positions = 0;
    int bytes = 0;
    const int rc = fts5CsrPoslist((Fts5Cursor*)row, i, &positions, &bytes);
    if (rc != SQLITE_OK) {
      sqlite3_result_error_code(context, rc);
      return;
    }
    matches += MIN(bytes, DQLITE_COMPARISONS_MAX);
  }
  const i64 others = phrases + (function == fts5SnippetFunction ? matches : 0);
  if (MayCompare(context, 16 * matches * others)) function(api, row, context, count, values);
}

// For each word of what is to match, FTS5 copies the list of those before it, and FTS3 may go through all the rest. A word has two
// bytes at least.
static int SearchIfShort(sqlite3_vtab_cursor* cursor, int plan, const char* kinds, int count, sqlite3_value** values) {
  const int is_fts3 = cursor->pVtab->pModule->xSync == fts3SyncMethod;
  const sqlite3* const db = is_fts3 ? ((Fts3Table*)cursor->pVtab)->db : ((Fts5Table*)cursor->pVtab)->pConfig->db;
  for (int i = 0; i < count; i++) {
    const int type = sqlite3_value_type(values[i]);
    if ((type == SQLITE_TEXT || type == SQLITE_BLOB) && !HasTimeFor(db, ProductOfLengths(values[i], values[i]) / 4)) return SQLITE_TOOBIG;
  }
  return (is_fts3 ? fts3FilterMethod : fts5FilterMethod)(cursor, plan, kinds, count, values);
}

// FTS3 keeps all rows of a word in one block, and goes through that in one step. A byte takes as long as eight comparisons.
static int ReadBlockIfShort(Fts3Table* table, sqlite3_int64 id, char** block, int* bytes, int* loaded_bytes) {
  const int rc = (sqlite3Fts3ReadBlock)(table, id, block, bytes, loaded_bytes);
  if (rc != SQLITE_OK || block == 0 || HasTimeFor(table->db, 8 * (i64)*bytes)) return rc;
  sqlite3_free(*block);
  *block = 0;
  PassOn(table->db, SQLITE_TOOBIG);
  return SQLITE_TOOBIG;
}

// With `aggregate` one row of dbstat is a walk through all pages of a table.
static int SumOffTheLoop(sqlite3_vtab_cursor* cursor, int plan, const char* kinds, int count, sqlite3_value** values) {
  const int has_aggregate = (plan & 0x04) != 0;
  if (has_aggregate && !HasTimeFor(((StatTable*)cursor->pVtab)->db, LARGEST_INT64)) return SQLITE_TOOBIG;
  return statFilter(cursor, plan, kinds, count, values);
}

// FTS3 would call an index damaged that has only some rows of another table. FTS5 does not compare those either.
static int CheckOwnContent(sqlite3_vtab* table, const char* schema, const char* name, int is_quick, char** problem) {
  return ((Fts3Table*)table)->zContentTbl != 0 ? SQLITE_OK : fts3IntegrityMethod(table, schema, name, is_quick, problem);
}

// A table of FTS3 that is being written, on the stack of the thread that does it.
typedef struct Update {
  const sqlite3_vtab* table;
  const struct Update* outer;
} Update;

static thread_local const Update* innermost_update;

static int UpdateNoted(sqlite3_vtab* table, int count, sqlite3_value** values, sqlite3_int64* rowid) {
  const Update update = {table, innermost_update};
  innermost_update = &update;
  const int rc = fts3UpdateMethod(table, count, values, rowid);
  innermost_update = update.outer;
  return rc;
}

// FTS3 writes what it has kept in memory, by an INSERT of which the client would be told in the place of its own.
// Not at a savepoint of its own statements, as a trigger or a foreign key gives them: it would free the words that it is writing.
static int SavepointWithoutTrace(sqlite3_vtab* table, int savepoint) {
  for (const Update* update = innermost_update; update != 0; update = update->outer) {
    if (update->table != table) continue;
    Fts3Table* const own = (Fts3Table*)table;
    own->iSavepoint = MIN(own->iSavepoint, savepoint);  // or a rollback to it would drop the words of earlier statements
    TESTONLY(own->mxSavepoint = savepoint);
    return SQLITE_OK;
  }
  sqlite3* const db = ((Fts3Table*)table)->db;
  const i64 rowid = db->lastRowid, changes = db->nChange;
  const int rc = fts3SavepointMethod(table, savepoint);
  db->lastRowid = rowid;
  db->nChange = changes;
  return rc;
}

// The statements of an index of words hold the one that is its content, and so on: by recursion a chain would exhaust the stack.
static int DisconnectInTurn(sqlite3_vtab* table) {
  static thread_local sqlite3_vtab* waiting;  // linked by the place of their message: nothing may fail here
  static thread_local int is_under_way;
  sqlite3_free(table->zErrMsg);
  table->zErrMsg = (char*)waiting;
  waiting = table;
  if (is_under_way) return SQLITE_OK;
  for (is_under_way = 1; (table = waiting) != 0;) {
    waiting = (sqlite3_vtab*)table->zErrMsg;
    table->zErrMsg = 0;
    (table->pModule->xSync == fts3SyncMethod ? fts3DisconnectMethod : fts5DisconnectMethod)(table);
  }
  is_under_way = 0;
  return SQLITE_OK;
}

static void RefuseOptimize(sqlite3_context* context, int count, sqlite3_value** values) {
  sqlite3_result_error(context, "a query cannot write: in place of optimize(t), run INSERT INTO t(t) VALUES('optimize')", -1);
}

typedef void (*SqlFunction)(sqlite3_context*, int, sqlite3_value**);

// Nothing tells beforehand how long snippet, offsets and matchinfo of FTS3 take.
static void CallOffTheLoop(sqlite3_context* context, int count, sqlite3_value** values) {
  if (MayCompare(context, LARGEST_INT64)) ((SqlFunction)sqlite3_user_data(context))(context, count, values);
}

static int FindFunction(sqlite3_vtab* table, int count, const char* name, SqlFunction* function, void** data) {
  if (!fts3FindFunctionMethod(table, count, name, function, data)) return 0;
  *data = (void*)*function;
  *function = *function == fts3OptimizeFunc ? RefuseOptimize : CallOffTheLoop;
  return 1;
}

// The open transaction has written to an index of words. Its next savepoint, a statement's too, or its commit may merge that.
int dqlite_may_merge(sqlite3* db) {
  for (int i = 0; i < db->nVTrans; i++) {
    const sqlite3_module* const methods = db->aVTrans[i]->pMod->pModule;
    if (methods->xSync == fts3SyncMethod || methods->xSync == fts5SyncMethod) return 1;
  }
  return 0;
}

// And has some of that only in memory, until then. `schema`: only an index that is there; 0: any.
static int HasUnwrittenWords(sqlite3* db, const char* schema) {
  for (int i = 0; i < db->nVTrans; i++) {
    const sqlite3_vtab* const table = db->aVTrans[i]->pVtab;
    if (table == 0) continue;  // dropped
    const char* its_schema = 0;
    if (table->pModule->xSync == fts3SyncMethod && ((const Fts3Table*)table)->nPendingData > 0)
      its_schema = ((const Fts3Table*)table)->zDb;
    if (table->pModule->xSync == fts5SyncMethod && ((const Fts5FullTable*)table)->pStorage->bTotalsValid)
      its_schema = ((const Fts5Table*)table)->pConfig->zDb;
    if (its_schema != 0 && (schema == 0 || sqlite3StrICmp(its_schema, schema) == 0)) return 1;
  }
  return 0;
}

int dqlite_has_unwritten_words(sqlite3* db) { return HasUnwrittenWords(db, 0); }

// With auxiliary columns R-Tree forgets that it could not read its statistics, or compile the statements by which it writes. It would
// go on without those, and take every row without keeping one.
static int InitRtreeWhole(Rtree* tree, sqlite3* db, const char* schema, const char* name, int is_new) {
  int rc = (rtreeSqlInit)(tree, db, schema, name, is_new);
  if (rc == SQLITE_OK && tree->pDeleteParent == 0) sqlite3Error(db, rc = OrFailure(db, SQLITE_CORRUPT_VTAB));  // the last of them
  return rc;
}

// A node that it has in memory takes no step of a statement, and those of a damaged tree may be visited without end.
enum { DQLITE_NODES_PER_LOOK = 64 };

static int IsSearchEnded(sqlite3* db) {
  static thread_local unsigned nodes;
  return ++nodes % DQLITE_NODES_PER_LOOK == 0 && (sqlite3_is_interrupted(db) || (db->xProgress != 0 && db->xProgress(db->pProgressArg)));
}

// R-Tree takes an interrupted read of a node for a handle that has expired, and opens another: a search would go on to its next row.
static int AcquireUnlessFailed(Rtree* tree, i64 number, RtreeNode* parent, RtreeNode** node) {
  if (IsSearchEnded(tree->db)) PassOn(tree->db, SQLITE_INTERRUPT);
  const int rc = OrFailure(tree->db, SQLITE_OK);
  if (rc == SQLITE_OK) return (nodeAcquire)(tree, number, parent, node);
  *node = 0;
  return rc;
}

// Called by a trigger on one of R-Tree's own tables it frees the node that is being written.
static void CheckRtreeInQuery(sqlite3_context* context, int count, sqlite3_value** values) {
  if (context->pVdbe->readOnly && context->pVdbe->db->nVdbeExec == 1) rtreecheck(context, count, values);
  else sqlite3_result_error(context, "rtreecheck() is only for queries", -1);
}

static Module* ModuleOf(sqlite3* db, const char* name) { return sqlite3HashFind(&db->aModule, name); }

// Before the connection's first statement.
int dqlite_mend_modules(sqlite3* db) {
  static sqlite3_module fts3, fts5, dbstat;  // SQLite's own are constant
  sqlite3_mutex* const mutex = sqlite3_mutex_alloc(SQLITE_MUTEX_STATIC_APP1);
  sqlite3_mutex_enter(mutex);
  if (fts5.xIntegrity == 0) {
    fts3 = fts3Module;
    fts3.xSavepoint = SavepointWithoutTrace;
    fts3.xUpdate = UpdateNoted;
    fts3.xFindFunction = FindFunction;
    fts3.xIntegrity = CheckOwnContent;
    fts5 = *ModuleOf(db, "fts5")->pModule;
    fts5.xIntegrity = CheckCurrentIndex;
    fts5.xUpdate = UpdateOrForget;
    fts3.xDisconnect = fts5.xDisconnect = DisconnectInTurn;
    fts3.xFilter = fts5.xFilter = SearchIfShort;
    dbstat = *ModuleOf(db, "dbstat")->pModule;
    dbstat.xFilter = SumOffTheLoop;
  }
  sqlite3_mutex_leave(mutex);
  ModuleOf(db, "fts3")->pModule = ModuleOf(db, "fts4")->pModule = &fts3;
  ModuleOf(db, "fts5")->pModule = &fts5;
  ModuleOf(db, "dbstat")->pModule = &dbstat;
  for (Fts5Auxiliary* each = ((Fts5Global*)ModuleOf(db, "fts5")->pAux)->pAux; each != 0; each = each->pNext) {
    if (each->xFunc == fts5GetLocaleFunction) continue;
    each->pUserData = (void*)each->xFunc;
    each->xFunc = CallIfFewMatch;
  }
  int rc = sqlite3_create_function(db, "rtreecheck", -1, SQLITE_UTF8, 0, CheckRtreeInQuery, 0, 0);
  // It tells addresses of this process, and takes any parameter for the address of code.
  for (int count = 1; rc == SQLITE_OK && count <= 2; count++)
    rc = sqlite3_create_function(db, "fts3_tokenizer", count, SQLITE_UTF8, 0, 0, 0, 0);
  return rc;
}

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

// FTS5 would keep these if they are not stored: after a rollback, or from the speculative view.
static int LoadAllSettings(Fts5Config* settings, int version) {
  sqlite3_free(settings->zRank);
  sqlite3_free(settings->zRankArgs);
  settings->zRank = settings->zRankArgs = 0;
  settings->bSecureDelete = 0;
  const int rc = OrFailure(settings->db, (sqlite3Fts5ConfigLoad)(settings, version));
  if (IsFromOutside(settings->db, rc)) settings->pgsz = 0;  // its word for "load them again"
  return rc;
}

// A cursor would only borrow that of the settings, which a trigger may have loaded anew before it is used.
static int CopyRank(Fts5Config* settings, Fts5Cursor* cursor, sqlite3_value* given) {
  if (given != 0 || settings->zRank == 0) return (fts5CursorParseRank)(settings, cursor, given);
  int rc = SQLITE_OK;
  cursor->zRank = sqlite3Fts5Strndup(&rc, settings->zRank, -1);
  cursor->zRankArgs = settings->zRankArgs == 0 ? 0 : sqlite3Fts5Strndup(&rc, settings->zRankArgs, -1);
  CsrFlagSet(cursor, FTS5CSR_FREE_ZRANK);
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

// For 'rebuild' and 'delete-all'. FTS5 stores the version of its settings that it remembers, perhaps none: the next change would
// get a number that other connections know already.
static int EmptyIndex(Fts5Storage* storage) {
  const int rc = LoadStoredSettings(storage);
  if (rc != SQLITE_OK) return rc;
  storage->pConfig->iCookie++;  // the format is a setting, too, and goes back to that without 'secure-delete'
  return (sqlite3Fts5StorageDeleteAll)(storage);
}

// A frequent word has a list of its pages, to skip by. 'secure-delete' leaves those in it that it has emptied, and from such a one
// FTS5 would go on to the rows of the next word.
static void SkipUnlessEmptied(Fts5Index* index, Fts5SegIter* rows, int page) {
  int is_emptied = 0;
  if (index->pConfig->iVersion == FTS5_CURRENT_VERSION_SECUREDELETE && page <= rows->pSeg->pgnoLast) {
    Fts5Data* const leaf = fts5LeafRead(index, FTS5_SEGMENT_ROWID(rows->pSeg->iSegid, page));
    is_emptied = leaf != 0 && fts5LeafFirstRowidOff(leaf) == 0;
    fts5DataRelease(leaf);
  }
  if (is_emptied) rows->xNext(index, rows, 0);
  else (fts5SegIterGotoPage)(index, rows, page);
}

// With tokendata=1 the search for a word may end on a later page. That has no such list, and FTS5 would call the index damaged.
static void LoadSkipListOf(int page, Fts5Index* index, Fts5SegIter* rows) {
  if (rows->iTermLeafPgno == page) (fts5SegIterLoadDlidx)(index, rows);
}

// With detail=none a row that has kept a word through an UPDATE is its number, 0 ("deleted") and 0 ("and there again").
// 'secure-delete' would count these two to the number, and so take the next row; and it would say "deleted" with 1, as in other tables.
static void EraseMention(Fts5Index* index, Fts5SegIter* row) {
  const int has_marks = row->bDel && index->pConfig->eDetail == FTS5_DETAIL_NONE;
  if (has_marks && row->nPos == 0) return;  // only the first
  if (has_marks) row->iLeafOffset -= 2;
  (fts5DoSecureDelete)(index, row);
  if (!has_marks) return;
  const i64 page = FTS5_SEGMENT_ROWID(row->pSeg->iSegid, row->iLeafPgno);
  Fts5Data* const leaf = fts5LeafRead(index, page);
  if (leaf != 0 && row->iLeafOffset < leaf->szLeaf) {
    leaf->p[row->iLeafOffset] = 0;
    fts5DataWrite(index, page, leaf->p, leaf->nn);
  }
  fts5DataRelease(leaf);
}

// The next word that is written from memory. The size of a row's positions is odd if it replaces an earlier mention; 'secure-delete'
// asks the first byte of that number, not the last. So some rows that have the word 128 times or more would keep the old mention, too.
static void TakeWordToWrite(Fts5Index* index, Fts5Structure* segments, Fts5Hash* words, const char** word, int* word_bytes,
                            const u8** rows, int* bytes) {
  (sqlite3Fts5HashScanEntry)(words, word, word_bytes, rows, bytes);
  if (!index->pConfig->bSecureDelete || index->pConfig->eDetail == FTS5_DETAIL_NONE) return;
  u64 rowid = 0, step;
  for (int at = 0, size, replaces; at < *bytes && index->rc == SQLITE_OK; at += size) {
    at += fts5GetVarint(*rows + at, &step);
    rowid += step;
    const int is_noticed = (*rows)[at] & 1;
    at += fts5GetPoslistSize(*rows + at, &size, &replaces);
    if (replaces && !is_noticed) fts5FlushSecureDelete(index, segments, *word, *word_bytes, (i64)rowid);
  }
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
  if (rc == SQLITE_OK && is_switch && sqlite3_value_int(values[command + 1]) > 0 && !settings->bSecureDelete) {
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

// For each word of what is to match, FTS5 copies the list of those before it. A word has two bytes at least.
static int SearchIfShort(sqlite3_vtab_cursor* cursor, int plan, const char* kinds, int count, sqlite3_value** values) {
  const sqlite3* const db = ((Fts5Table*)cursor->pVtab)->pConfig->db;
  for (int i = 0; i < count; i++) {
    const int type = sqlite3_value_type(values[i]);
    if ((type == SQLITE_TEXT || type == SQLITE_BLOB) && !HasTimeFor(db, ProductOfLengths(values[i], values[i]) / 4)) return SQLITE_TOOBIG;
  }
  return fts5FilterMethod(cursor, plan, kinds, count, values);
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

// R-Tree takes an interrupted read of a node for a handle that has expired, and opens another: a search would go on to its next row.
static int AcquireUnlessFailed(Rtree* tree, i64 number, RtreeNode* parent, RtreeNode** node) {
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
    fts5.xFilter = SearchIfShort;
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

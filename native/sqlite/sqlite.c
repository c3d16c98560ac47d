// SQLite, with a few things that it does not offer.

// Its tokenizer feeds ParseToken in place of the parser. The first word in the brackets tells the one call of each function
// from its declarations, which stay as they are. Should SQLite choose other words, this does not compile.
#define sqlite3ParserInit(...) DQLITE_INIT_##__VA_ARGS__)
#define DQLITE_INIT_void (sqlite3ParserInit)(void
#define DQLITE_INIT_pEngine u16 depths[SQLITE_MAX_PARSER_DEPTH]; depths[0] = 0; copied_window_bytes = 0; (sqlite3ParserInit)(pEngine
#define sqlite3Parser(...) DQLITE_PARSE_##__VA_ARGS__)
#define DQLITE_PARSE_void (sqlite3Parser)(void
#define DQLITE_PARSE_pEngine ParseToken(depths, pEngine
struct Token;
struct yyParser;
static void ParseToken(unsigned short* depths, struct yyParser* parser, int type, struct Token token);
static thread_local long long copied_window_bytes;  // for the text that is being parsed
// In the same way. Both callers have a variable `rc`.
#define sqlite3AnalysisLoad(...) DQLITE_STATISTICS_##__VA_ARGS__)
#define DQLITE_STATISTICS_sqlite3 (sqlite3AnalysisLoad)(sqlite3
#define DQLITE_STATISTICS_db LoadStatistics(&rc, db
struct sqlite3;
static int LoadStatistics(int* callers_rc, struct sqlite3* db, int schema);
// Only its definition has brackets.
#define analysisLoader(...) TakeStatistic(__VA_ARGS__)
static int(analysisLoader)(void* loading, int count, char** values, char** names);
#define sqlite3InitOne(...) DQLITE_SCHEMA_##__VA_ARGS__)
#define DQLITE_SCHEMA_sqlite3 (sqlite3InitOne)(sqlite3
#define DQLITE_SCHEMA_db LoadSchema(db
static int LoadSchema(struct sqlite3* db, int schema, char** message, unsigned flags);
#define sqlite3VdbeSchemaInUse(...) DQLITE_USED_##__VA_ARGS__)
#define DQLITE_USED_sqlite3 (sqlite3VdbeSchemaInUse)(sqlite3
#define DQLITE_USED_db FindSchemasInUse(db
struct Vdbe;
static void FindSchemasInUse(struct sqlite3* db, struct Vdbe* except, unsigned* schemas);
#define sqlite3ExprCodeRunJustOnce(...) DQLITE_CONSTANT_##__VA_ARGS__)
#define DQLITE_CONSTANT_Parse (sqlite3ExprCodeRunJustOnce)(Parse
#define DQLITE_CONSTANT_pParse CodeConstant(pParse
struct Parse;
struct Expr;
static int CodeConstant(struct Parse* parse, struct Expr* constant, int target);
#define sqlite3Select(...) DQLITE_SELECT_##__VA_ARGS__)
#define DQLITE_SELECT_Parse (sqlite3Select)(Parse
#define DQLITE_SELECT_pParse CodeSelect(pParse
struct Select;
struct SelectDest;
static int CodeSelect(struct Parse* parse, struct Select* select, struct SelectDest* destination);
#define multiSelectCollSeq(...) DQLITE_COLLATION_##__VA_ARGS__)
#define DQLITE_COLLATION_Parse (multiSelectCollSeq)(Parse
#define DQLITE_COLLATION_pParse CollationOfCompound(pParse
static struct CollSeq* CollationOfCompound(struct Parse* parse, struct Select* last, int column);
#define sqlite3ExprAnd(...) DQLITE_AND_##__VA_ARGS__)
#define DQLITE_AND_Parse (sqlite3ExprAnd)(Parse
#define DQLITE_AND_pParse AddCondition(pParse
#define DQLITE_AND_pWalker AddCondition(pWalker
static struct Expr* AddCondition(struct Parse* parse, struct Expr* conditions, struct Expr* another);
#define sqlite3VdbeMakeReady(...) DQLITE_FINISH_##__VA_ARGS__)
#define DQLITE_FINISH_Vdbe (sqlite3VdbeMakeReady)(Vdbe
#define DQLITE_FINISH_v FinishProgram(v
static void FinishProgram(struct Vdbe* program, struct Parse* parse);
#define sqlite3ViewGetColumnNames(...) DQLITE_VIEW_##__VA_ARGS__)
#define DQLITE_VIEW_Parse (sqlite3ViewGetColumnNames)(Parse
#define DQLITE_VIEW_pParse UseView(pParse
struct Table;
static int UseView(struct Parse* parse, struct Table* table);
#define cannotBeFunction(...) DQLITE_FROM_##__VA_ARGS__)
#define DQLITE_FROM_Parse (cannotBeFunction)(Parse
#define DQLITE_FROM_pParse UseTable(pParse
struct SrcItem;
static int UseTable(struct Parse* parse, struct SrcItem* source);
#define sqlite3UnlinkAndDeleteTable(...) DQLITE_DROP_TABLE_##__VA_ARGS__)
#define DQLITE_DROP_TABLE_sqlite3 (sqlite3UnlinkAndDeleteTable)(sqlite3
#define DQLITE_DROP_TABLE_db Drop(sqlite3UnlinkAndDeleteTable, db
#define sqlite3UnlinkAndDeleteIndex(...) DQLITE_DROP_INDEX_##__VA_ARGS__)
#define DQLITE_DROP_INDEX_sqlite3 (sqlite3UnlinkAndDeleteIndex)(sqlite3
#define DQLITE_DROP_INDEX_db Drop(sqlite3UnlinkAndDeleteIndex, db
static void Drop(void (*unlink)(struct sqlite3*, int, const char*), struct sqlite3* db, int schema, const char* name);
#define sqlite3JournalOpen(...) DQLITE_JOURNAL_##__VA_ARGS__)
#define DQLITE_JOURNAL_sqlite3_vfs (sqlite3JournalOpen)(sqlite3_vfs
#define DQLITE_JOURNAL_0 (sqlite3JournalOpen)(0
#define DQLITE_JOURNAL_pVfs (sqlite3JournalOpen)(pVfs
#define DQLITE_JOURNAL_pPager OpenStatementJournal(pPager
struct sqlite3_vfs;
struct sqlite3_file;
static int OpenStatementJournal(struct sqlite3_vfs* vfs, const char* name, struct sqlite3_file* file, int flags, int spill_bytes);
#define pagerOpentemp(...) DQLITE_SPILL_##__VA_ARGS__)
#define DQLITE_SPILL_Pager (pagerOpentemp)(Pager
#define DQLITE_SPILL_pPager OpenIfClaimed(pPager
struct Pager;
static int OpenIfClaimed(struct Pager* pager, struct sqlite3_file* file, int flags);
#define sqlite3ExprFunction(...) DQLITE_CALL_##__VA_ARGS__)
#define DQLITE_CALL_Parse (sqlite3ExprFunction)(Parse
#define DQLITE_CALL_pParse ParseCall(pParse
struct ExprList;
static struct Expr* ParseCall(struct Parse* parse, struct ExprList* arguments, const struct Token* name, int distinct);
// By the second argument: not the caller that compiles.
#define sqlite3WindowChain(parse, ...) DQLITE_CHAIN_##__VA_ARGS__)
#define DQLITE_CHAIN_Window (sqlite3WindowChain)(Parse* pParse, Window
#define DQLITE_CHAIN_pWin (sqlite3WindowChain)(pParse, pWin
#define DQLITE_CHAIN_yymsp ParseChainedWindow(pParse, yymsp
struct Window;
static void ParseChainedWindow(struct Parse* parse, struct Window* window, struct Window* earlier);
#define sqlite3ExprCanReturnSubtype(parse, value) DQLITE_SUBTYPE_##parse, DQLITE_OF_##value)
#define DQLITE_SUBTYPE_Parse (sqlite3ExprCanReturnSubtype)(Parse
#define DQLITE_SUBTYPE_pParse MayHaveSubtype(pParse
#define DQLITE_SUBTYPE_pConst MayHaveSubtype(pConst
#define DQLITE_OF_Expr Expr
#define DQLITE_OF_p p
#define DQLITE_OF_pExpr pExpr
#define DQLITE_OF_pValue pValue
// This caller would make mere text of the JSON that a subquery gives. Before 3.54, and so while C dqlite leads, it is nested.
// The comma makes all of its condition false.
#define DQLITE_OF_pSel 0), (0 && pSel
static int MayHaveSubtype(struct Parse* parse, struct Expr* value);
#define sqlite3ValueFromExpr(...) DQLITE_VALUE_##__VA_ARGS__)
#define DQLITE_VALUE_sqlite3 (sqlite3ValueFromExpr)(sqlite3
#define DQLITE_VALUE_pH (sqlite3ValueFromExpr)(pH
#define DQLITE_VALUE_pParse (sqlite3ValueFromExpr)(pParse
#define DQLITE_VALUE_db ValueAsWritten(db
#define DQLITE_VALUE_sqlite3VdbeDb(v) ValueAsWritten(sqlite3VdbeDb(v)
struct sqlite3_value;
static int ValueAsWritten(struct sqlite3* db, const struct Expr* constant, unsigned char encoding, unsigned char affinity,
                          struct sqlite3_value** value);
#define disableTerm(...) DQLITE_MET_##__VA_ARGS__)
#define DQLITE_MET_WhereLevel (disableTerm)(WhereLevel
#define DQLITE_MET_pLevel OnTermMet(pLevel
struct WhereLevel;
struct WhereTerm;
static void OnTermMet(struct WhereLevel* level, struct WhereTerm* term);
#define sqlite3VdbeReprepareOnBind(...) DQLITE_DEPEND_##__VA_ARGS__)
#define DQLITE_DEPEND_Vdbe (sqlite3VdbeReprepareOnBind)(Vdbe
#define DQLITE_DEPEND_pParse DependOnParameter(pParse
#define DQLITE_DEPEND_v DependOnParameter(v
static void DependOnParameter(struct Vdbe* program, int parameter, int is_for_estimate);
#define sqlite3Prepare(...) DQLITE_COMPILE_##__VA_ARGS__)
#define DQLITE_COMPILE_sqlite3 (sqlite3Prepare)(sqlite3
#define DQLITE_COMPILE_db Compile(db
struct sqlite3_stmt;
static int Compile(struct sqlite3* db, const char* sql, int bytes, unsigned flags, struct Vdbe* old, struct sqlite3_stmt** statement,
                   const char** tail);
#define getenv dqlite_remembered_variable
#define SQLITE_EXTRA_INIT_MUTEXED dqlite_initialize
// When VACUUM has committed the database it would still write the rest of its copy, which is thrown away, and fail if that did.
// `pOut` is the file of VACUUM INTO.
#define sqlite3BtreeCommit(...) DQLITE_END_##__VA_ARGS__)
#define DQLITE_END_Btree (sqlite3BtreeCommit)(Btree
#define DQLITE_END_pDb (sqlite3BtreeCommit)(pDb
#define DQLITE_END_pBt (sqlite3BtreeCommit)(pBt
#define DQLITE_END_pTemp pOut == 0 ? SQLITE_OK : (sqlite3BtreeCommit)(pTemp
// And for commits.c. Those that say `pBt` commit all databases of a connection in turn.
#define sqlite3BtreeCommitPhaseOne(...) DQLITE_COMMIT_##__VA_ARGS__)
#define DQLITE_COMMIT_Btree (sqlite3BtreeCommitPhaseOne)(Btree
#define DQLITE_COMMIT_p (sqlite3BtreeCommitPhaseOne)(p
#define DQLITE_COMMIT_pBt CommitMainLast(pBt
struct Btree;
static int CommitMainLast(struct Btree* database, const char* super_journal);
#define sqlite3PagerCommitPhaseOne(...) DQLITE_PAGES_##__VA_ARGS__)
#define DQLITE_PAGES_Pager (sqlite3PagerCommitPhaseOne)(Pager
#define DQLITE_PAGES_pBt CommitIfClaimed(pBt
#define DQLITE_PAGES_pDestPager CommitIfClaimed(pDestPager
static int CommitIfClaimed(struct Pager* pager, const char* super_journal, int is_unsynced);
#define walEncodeFrame(...) DQLITE_FRAME_##__VA_ARGS__)
#define DQLITE_FRAME_Wal (walEncodeFrame)(Wal
#define DQLITE_FRAME_p EncodeFrame(p
#define DQLITE_FRAME_pWal EncodeFrame(pWal
struct Wal;
static void EncodeFrame(struct Wal* wal, unsigned page_number, unsigned size_pages, unsigned char* image, unsigned char* header);
// All callers have the header of the frame in `aFrame`.
#define walWriteToLog(...) DQLITE_LOG_##__VA_ARGS__)
#define DQLITE_LOG_WalWriter (walWriteToLog)(WalWriter
#define DQLITE_LOG_p WriteHeaderFirst(aFrame, p
struct WalWriter;
static int WriteHeaderFirst(unsigned char* header, struct WalWriter* writer, void* part, int bytes, long long offset);
#define walFindFrame(...) DQLITE_FIND_##__VA_ARGS__)
#define DQLITE_FIND_Wal (walFindFrame)(Wal
#define DQLITE_FIND_pWal FindFrameFromNewest(pWal
static int FindFrameFromNewest(struct Wal* wal, unsigned page_number, unsigned* frame);
// And for inner_statements.c. The one caller of sqlite3VdbeExec that says `v` reads a blob.
#define sqlite3VdbeExec(...) DQLITE_EXECUTE_##__VA_ARGS__)
#define DQLITE_EXECUTE_Vdbe (sqlite3VdbeExec)(Vdbe
#define DQLITE_EXECUTE_p Execute(p
#define DQLITE_EXECUTE_v Execute(v
#define sqlite3VdbeHalt(...) DQLITE_HALT_##__VA_ARGS__)
#define DQLITE_HALT_Vdbe (sqlite3VdbeHalt)(Vdbe
#define DQLITE_HALT_p Halt(p
#define sqlite3VdbeCloseStatement(...) DQLITE_CLOSE_##__VA_ARGS__)
#define DQLITE_CLOSE_Vdbe (sqlite3VdbeCloseStatement)(Vdbe
#define DQLITE_CLOSE_p CloseUnlessAtRow(p
#define sqlite3LockAndPrepare(...) DQLITE_PREPARE_##__VA_ARGS__)
#define DQLITE_PREPARE_sqlite3 (sqlite3LockAndPrepare)(sqlite3
#define DQLITE_PREPARE_db Prepare(db
#define sqlite3FinishCoding(...) DQLITE_CODED_##__VA_ARGS__)
#define DQLITE_CODED_Parse (sqlite3FinishCoding)(Parse
#define DQLITE_CODED_pParse FinishCoding(pParse
#define sqlite3VtabSync(...) DQLITE_SYNC_##__VA_ARGS__)
#define DQLITE_SYNC_sqlite3 (sqlite3VtabSync)(sqlite3
#define DQLITE_SYNC_db SyncModules(db
#define sqlite3VtabSavepoint(...) DQLITE_SAVEPOINT_##__VA_ARGS__)
#define DQLITE_SAVEPOINT_sqlite3 (sqlite3VtabSavepoint)(sqlite3
#define DQLITE_SAVEPOINT_db TellModulesOfSavepoint(db
#define vtabCallConstructor(...) DQLITE_CONNECT_##__VA_ARGS__)
#define DQLITE_CONNECT_sqlite3 (vtabCallConstructor)(sqlite3
#define DQLITE_CONNECT_db ConnectTable(db
struct Module;
struct sqlite3_vtab;
typedef int (*Constructor)(struct sqlite3*, void*, int, const char* const*, struct sqlite3_vtab**, char**);
static int ConnectTable(struct sqlite3* db, struct Table* table, struct Module* module, Constructor construct, char** message);
static int Execute(struct Vdbe* program);
static int Halt(struct Vdbe* program);
static int CloseUnlessAtRow(struct Vdbe* program, int how);
static int Prepare(struct sqlite3* db, const char* sql, int bytes, unsigned flags, struct Vdbe* old, struct sqlite3_stmt** statement,
                   const char** tail);
static void FinishCoding(struct Parse* parse);
static int SyncModules(struct sqlite3* db, struct Vdbe* program);
static int TellModulesOfSavepoint(struct sqlite3* db, int operation, int savepoint);
// And for modules.c.
#define sqlite3Fts5ConfigLoad(...) DQLITE_SETTINGS_##__VA_ARGS__)
#define DQLITE_SETTINGS_Fts5Config (sqlite3Fts5ConfigLoad)(Fts5Config
#define DQLITE_SETTINGS_pConfig LoadAllSettings(pConfig
#define DQLITE_SETTINGS_pTab LoadAllSettings(pTab
#define nodeAcquire(...) DQLITE_NODE_##__VA_ARGS__)
#define DQLITE_NODE_Rtree (nodeAcquire)(Rtree
#define DQLITE_NODE_pRtree (nodeAcquire)(pRtree
#define DQLITE_NODE_RTREE_OF_CURSOR(cursor) AcquireUnlessFailed(RTREE_OF_CURSOR(cursor)
#define sqlite3Fts5ConfigSetValue(...) DQLITE_SETTING_##__VA_ARGS__)
#define DQLITE_SETTING_Fts5Config (sqlite3Fts5ConfigSetValue)(Fts5Config
#define DQLITE_SETTING_pTab (sqlite3Fts5ConfigSetValue)(pTab
#define DQLITE_SETTING_pConfig TakeSetting(pConfig
#define rtreeSqlInit(...) DQLITE_RTREE_##__VA_ARGS__)
#define DQLITE_RTREE_Rtree (rtreeSqlInit)(Rtree
#define DQLITE_RTREE_pRtree InitRtreeWhole(pRtree
#define sqlite3Fts3ReadBlock(...) DQLITE_BLOCK_##__VA_ARGS__)
#define DQLITE_BLOCK_Fts3Table (sqlite3Fts3ReadBlock)(Fts3Table
#define DQLITE_BLOCK_p ReadBlockIfShort(p
struct Fts3Table;
struct Rtree;
struct RtreeNode;
struct Fts5Config;
static int LoadAllSettings(struct Fts5Config* settings, int version);
static void TakeSetting(struct Fts5Config* settings, const char* name, struct sqlite3_value* value, int* is_bad);
static int InitRtreeWhole(struct Rtree* tree, struct sqlite3* db, const char* schema, const char* name, int is_new);
static int AcquireUnlessFailed(struct Rtree* tree, long long number, struct RtreeNode* parent, struct RtreeNode** node);
static int ReadBlockIfShort(struct Fts3Table* table, long long id, char** block, int* bytes, int* loaded_bytes);
// And for damaged_indexes.c.
#define fts5DoSecureDelete(...) DQLITE_ERASE_##__VA_ARGS__)
#define DQLITE_ERASE_Fts5Index (fts5DoSecureDelete)(Fts5Index
#define DQLITE_ERASE_p EraseIfSound(p
#define fts5ExprNearIsMatch(...) DQLITE_NEAR_##__VA_ARGS__)
#define DQLITE_NEAR_int (fts5ExprNearIsMatch)(int
#define DQLITE_NEAR_pRc AreNear(pRc
struct Fts5Index;
struct Fts5SegIter;
struct Fts5ExprNearset;
static void EraseIfSound(struct Fts5Index* index, struct Fts5SegIter* row);
static int AreNear(int* rc, struct Fts5ExprNearset* phrases);
// And for short_values.c.
#define sqlite3ErrorToParser(...) DQLITE_TELL_##__VA_ARGS__)
#define DQLITE_TELL_sqlite3 (sqlite3ErrorToParser)(sqlite3
#define DQLITE_TELL_p TellParserOrNote(p
#define DQLITE_TELL_pMem TellParserOrNote(pMem
#define DQLITE_TELL_db TellParserOrNote(db
#define sqlite3OomClear(...) DQLITE_RECOVER_##__VA_ARGS__)
#define DQLITE_RECOVER_sqlite3 (sqlite3OomClear)(sqlite3
#define DQLITE_RECOVER_db NoteBeforeClearing(db
static int TellParserOrNote(struct sqlite3* db, int rc);
static void NoteBeforeClearing(struct sqlite3* db);
#define sqlite3BtreeInsert(...) DQLITE_INSERT_##__VA_ARGS__)
#define DQLITE_INSERT_BtCursor (sqlite3BtreeInsert)(BtCursor
#define DQLITE_INSERT_pC InsertIntoTree(pC
#define sqlite3BtreeDelete(...) DQLITE_DELETE_##__VA_ARGS__)
#define DQLITE_DELETE_BtCursor (sqlite3BtreeDelete)(BtCursor
#define DQLITE_DELETE_pC DeleteFromTree(pC
#define DQLITE_DELETE_pCrsr DeleteFromTree(pCrsr
#define sqlite3BtreeCount(...) DQLITE_COUNT_##__VA_ARGS__)
#define DQLITE_COUNT_sqlite3 (sqlite3BtreeCount)(sqlite3
#define DQLITE_COUNT_db CountRows(db
#define sqlite3BtreeClearTable(...) DQLITE_CLEAR_##__VA_ARGS__)
#define DQLITE_CLEAR_Btree (sqlite3BtreeClearTable)(Btree
#define DQLITE_CLEAR_p (sqlite3BtreeClearTable)(p
#define DQLITE_CLEAR_pCur (sqlite3BtreeClearTable)(pCur
#define DQLITE_CLEAR_pCx (sqlite3BtreeClearTable)(pCx
#define DQLITE_CLEAR_db ClearTree(db
#define sqlite3BtreeDropTable(...) DQLITE_DESTROY_##__VA_ARGS__)
#define DQLITE_DESTROY_Btree (sqlite3BtreeDropTable)(Btree
#define DQLITE_DESTROY_db DropTree(db
#define sqlite3BtreeIntegrityCheck(...) DQLITE_CHECK_##__VA_ARGS__)
#define DQLITE_CHECK_sqlite3 (sqlite3BtreeIntegrityCheck)(sqlite3
#define DQLITE_CHECK_db CheckTrees(db
#define vdbeColumnFromOverflow(...) DQLITE_COLUMN_##__VA_ARGS__)
#define DQLITE_COLUMN_VdbeCursor (vdbeColumnFromOverflow)(VdbeCursor
#define DQLITE_COLUMN_pC ReadOverflowingColumn(pC
struct VdbeCursor;
static int ReadOverflowingColumn(struct VdbeCursor* cursor, int column, unsigned type, long long offset, unsigned row_version,
                                 unsigned column_version, struct sqlite3_value* value);
struct Btree;
static int CheckTrees(struct sqlite3* db, struct Btree* file, unsigned* roots, struct sqlite3_value* rows, int count, int problems_max,
                      int* problems, char** text);
static int ClearTree(struct Btree* file, int root, long long* rows);
static int DropTree(struct Btree* file, int root, int* moved);
struct BtCursor;
static int CountRows(struct sqlite3* db, struct BtCursor* cursor, long long* rows);
struct BtreePayload;
static int InsertIntoTree(struct BtCursor* cursor, const struct BtreePayload* row, int flags, int seek_result);
static int DeleteFromTree(struct BtCursor* cursor, unsigned char flags);
// And for assertions.c, with glibc.
#ifdef SQLITE_DEBUG
#define _GNU_SOURCE  // as SQLite would, before the first header
#include <assert.h>
#define __assert_fail(...) FailAssertion(__VA_ARGS__)
static void FailAssertion(const char* condition, const char* file, unsigned line, const char* function);
static thread_local int is_rolling_back;
#endif

#include "sqlite3.c"
#undef sqlite3BtreeCommit
#undef getenv
char* getenv(const char* name);
#include <sys/random.h>

// SQLite would read the environment for each temporary file, also on a worker, while a write to process.env may free it.
static struct {
  const char* name;
  char* value;
} variables[] = {{"SQLITE_TMPDIR", 0}, {"TMPDIR", 0}};

static int RememberVariables(void) {
  for (int i = 0; i < ArraySize(variables); i++) {
    const char* const value = getenv(variables[i].name);
    free(variables[i].value);  // from before a sqlite3_shutdown
    variables[i].value = value == 0 ? 0 : strdup(value);
    if (value != 0 && variables[i].value == 0) return SQLITE_NOMEM;
  }
  return SQLITE_OK;
}

char* dqlite_remembered_variable(const char* name) {
  for (int i = 0; i < ArraySize(variables); i++) {
    if (strcmp(name, variables[i].name) == 0) return variables[i].value;
  }
  return 0;
}

// Where SQLite cannot open /dev/urandom, as without a free descriptor, it seeds random() by the time and the pid, for good.
static int RandomBytes(sqlite3_vfs* vfs, int bytes, char* out) {
  return getrandom(out, (size_t)bytes, 0) == bytes ? bytes : unixRandomness(vfs, bytes, out);
}

// An extension calls SQLite through its variable `sqlite3_api`. Opened with RTLD_GLOBAL all share one, which leads to the SQLite
// that has loaded one last: that may be node:sqlite's.
static void* OpenLibrary(sqlite3_vfs* vfs, const char* path) { return dlopen(path, RTLD_NOW | RTLD_LOCAL); }

int dqlite_initialize(const char* unused) {
  sqlite3_vfs* const host = vfsList;  // "unix"; sqlite3_vfs_find would begin the initialization again
  host->xRandomness = RandomBytes;
  host->xDlOpen = OpenLibrary;
  tzset();  // else glibc reads TZ in the first localtime_r. Node calls it again when process.env.TZ is written
  return RememberVariables();
}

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

static int IsFromOutside(const sqlite3* db, int rc);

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

// To save a register SQLite compares each constant and parameter with all before it, and nothing interrupts that: two seconds for
// a CASE with 32,000, two minutes for 250,000. Beyond so many each gets its own.
enum { DQLITE_SHARED_CONSTANTS_MAX = 200 };

static int CodeConstant(Parse* parse, Expr* constant, int target) {
  if (target < 0 && parse->pConstExpr != 0 && parse->pConstExpr->nExpr > DQLITE_SHARED_CONSTANTS_MAX) target = ++parse->nMem;
  return (sqlite3ExprCodeRunJustOnce)(parse, constant, target);
}

// SQLite goes through an expression by recursion, and so limits its depth to 1,000. But it begins to count anew at a
// row value, at FILTER, OVER, FROM and more, and a text could exhaust the stack. This limit is for all of it together.
enum { DQLITE_DEPTH_MAX = 2 * SQLITE_MAX_EXPR_DEPTH };

static int IsOperator(int type) {
  return type == TK_NOT || (type >= TK_OR && type <= TK_GE) || (type >= TK_BITAND && type <= TK_COLLATE);
}

// `depths` has one for each symbol on the parser's stack. Only an operator behind its operand counts: all other nesting takes
// room on that stack, which has a limit.
static void ParseToken(u16* depths, yyParser* parser, int type, Token token) {
  const ptrdiff_t before = parser->yytos - parser->yystack;
  (sqlite3Parser)(parser, type, token);
  const ptrdiff_t top = parser->yytos - parser->yystack;  // the token
  if (top <= 0 || parser->pParse->rc != SQLITE_OK) return;
  if (type == TK_VARIABLE) sqlite3ProgressCheck(parser->pParse);  // its name is looked for among all before it
  u16* const operand = &depths[top - 1];
  for (ptrdiff_t reduced = top; reduced <= before; reduced++) *operand = MAX(*operand, depths[reduced]);
  for (ptrdiff_t added = MIN(before + 1, top); added <= top; added++) depths[added] = 0;
  if (IsOperator(type) && ++*operand > DQLITE_DEPTH_MAX)
    sqlite3ErrorMsg(parser->pParse, "Expression tree is too large (maximum depth %d, with all that is nested in it)", DQLITE_DEPTH_MAX);
}

// SQLite goes to the first term of a compound by recursion, and takes no memory on the way: but only then is the stack looked at
// (sql_memory.h). Compounds may be nested, and one that ends with VALUES may have any number of terms.
static int CodeSelect(Parse* parse, Select* select, SelectDest* destination) {
  void* const probe = sqlite3Malloc(1);
  if (probe == 0) sqlite3OomFault(parse->db);
  sqlite3_free(probe);
  return (sqlite3Select)(parse, select, destination);
}

static Select* ReverseTerms(Select* terms) {
  Select* reversed = 0;
  while (terms != 0) {
    Select* const rest = terms->pPrior;
    terms->pPrior = reversed;
    reversed = terms;
    terms = rest;
  }
  return reversed;
}

// That of the first term which has one. SQLite would go there by recursion, too.
static CollSeq* CollationOfCompound(Parse* parse, Select* last, int column) {
  Select* const first = ReverseTerms(last);
  CollSeq* found = 0;
  for (const Select* term = first; term != 0 && found == 0; term = term->pPrior) {
    const int is_more_values = (term->selFlags & SF_Values) != 0 && term->pSrc->nSrc != 0;  // those have none
    if (column < term->pEList->nExpr && !is_more_values) found = sqlite3ExprCollSeq(parse, term->pEList->a[column].pExpr);
  }
  ReverseTerms(first);
  return found;
}

// The planner makes one chain of conditions that brackets have kept shallow. When that is too deep it notes the error, but goes on
// to add to it, and then through all of it by recursion.
static Expr* AddCondition(Parse* parse, Expr* conditions, Expr* another) {
  const int is_refused = parse->nErr != 0 && conditions != 0 && conditions->nHeight > SQLITE_MAX_EXPR_DEPTH;
  if (!is_refused || another == 0) return (sqlite3ExprAnd)(parse, conditions, another);
  sqlite3ExprDeferredDelete(parse, another);
  return conditions;
}

// The functions behind ALTER TABLE use their arguments as indexes of arrays, unchecked. SQLite keeps them to statements of its own,
// but those also compute what the schema says, as a generated column. So no other text may name them.
static Expr* ParseCall(Parse* parse, ExprList* arguments, const Token* name, int distinct) {
  Expr* const call = (sqlite3ExprFunction)(parse, arguments, name, distinct);
  if (call == 0 || parse->nested != 0 || sqlite3_strnicmp(call->u.zToken, "sqlite_", 7) != 0) return call;
  const FuncDef* const function = sqlite3FunctionSearch(SQLITE_FUNC_HASH('s', sqlite3Strlen30(call->u.zToken)), call->u.zToken);
  if (function != 0 && (function->funcFlags & SQLITE_FUNC_INTERNAL) != 0) sqlite3ErrorMsg(parse, "no such function: %T", name);
  return call;
}

// As sqlite3_db_status measures: while `pnBytesFreed` is set nothing is freed.
static int BytesOf(sqlite3* db, ExprList* list) {
  int bytes = 0;
  db->pnBytesFreed = &bytes;
  db->lookaside.pEnd = db->lookaside.pStart;
  sqlite3ExprListDelete(db, list);
  db->lookaside.pEnd = db->lookaside.pTrueEnd;
  db->pnBytesFreed = 0;
  return bytes;
}

// For each byte of the text, and for all of it. Fifty windows on one with a hundred values take half a megabyte.
enum { DQLITE_WINDOW_BYTES_PER_BYTE_MAX = 512, DQLITE_WINDOW_BYTES_MAX = 16 << 20 };

// A window that is defined by another gets a copy of that, whose subqueries may have such windows too: a kilobyte of text takes
// gigabytes. It happens in the parser, and so whenever a schema is read, which counts on a short text being quick (decision 33).
static void ParseChainedWindow(Parse* parse, Window* window, Window* earlier) {
  if (window->zBase == 0) return;
  (sqlite3WindowChain)(parse, window, earlier);
  copied_window_bytes += (i64)BytesOf(parse->db, window->pPartition) + BytesOf(parse->db, window->pOrderBy);
  const i64 parsed_bytes = parse->sLastToken.z - parse->zTail;
  if (copied_window_bytes > MIN(DQLITE_WINDOW_BYTES_PER_BYTE_MAX * parsed_bytes, DQLITE_WINDOW_BYTES_MAX))
    sqlite3ErrorMsg(parse, "too many windows are defined by each other");
}

// SQLite would follow a null pointer for a function that the schema names, and this member does not have.
static int LookForSubtype(Walker* walker, Expr* value) {
  if (value->op != TK_FUNCTION) return exprNodeCanReturnSubtype(walker, value);
  sqlite3* const db = walker->pParse->db;
  const int count = value->x.pList == 0 ? 0 : value->x.pList->nExpr;
  if (sqlite3FindFunction(db, value->u.zToken, count, ENC(db), 0) != 0) return exprNodeCanReturnSubtype(walker, value);
  walker->eCode = 1;
  return WRC_Abort;
}

static int MayHaveSubtype(Parse* parse, Expr* value) {
  Walker walker = {.pParse = parse, .xExprCallback = LookForSubtype};
  sqlite3WalkExpr(&walker, value);
  return walker.eCode;
}

// Rows that are older than a column have its default. Before 3.55, and so while C dqlite leads, that of `TEXT DEFAULT 0.00` is '0.00' for
// them, and their indexes say so. With '0.0' the same pages would be other rows, and a damaged database.
static int ValueAsWritten(sqlite3* db, const Expr* constant, u8 encoding, u8 affinity, sqlite3_value** value) {
  const Expr* number = constant;
  while (number != 0 && (number->op == TK_UPLUS || number->op == TK_SPAN)) number = number->pLeft;
  const int is_negative = number != 0 && number->op == TK_UMINUS;
  if (is_negative) number = number->pLeft;
  if (affinity != SQLITE_AFF_TEXT || number == 0 || number->op != TK_FLOAT)
    return (sqlite3ValueFromExpr)(db, constant, encoding, affinity, value);
  const Expr text = {.op = TK_STRING, .u.zToken = sqlite3MPrintf(db, "%s%s", is_negative ? "-" : "", number->u.zToken)};
  const int rc = text.u.zToken == 0 ? SQLITE_NOMEM : (sqlite3ValueFromExpr)(db, &text, encoding, affinity, value);
  sqlite3DbFree(db, text.u.zToken);
  return rc;
}

#ifndef SQLITE_LIKE_DOESNT_MATCH_BLOBS
#error "OnTermMet counts on it"
#endif

// A LIKE that a range of an index has met is kept for a second pass, over blobs. There is none here, and SQLite would test it on
// the NULLs of an outer join instead, which would lose those rows.
static void OnTermMet(WhereLevel* level, WhereTerm* term) {
  if (term->iParent >= 0) term->pWC->a[term->iParent].wtFlags &= ~TERM_LIKE;
  (disableTerm)(level, term);
}

// With a join or ORDER BY, SQLite expects more rows of `x = ?` if the value is 0 or 1. That guess is not worth compiling again.
static void DependOnParameter(Vdbe* program, int parameter, int is_for_estimate) {
  if (!is_for_estimate) (sqlite3VdbeReprepareOnBind)(program, parameter, 0);
}

// The program depends on this parameter (LIMIT, LIKE, a partial index), and it has that value already. If it were bound, even to the
// same, SQLite would compile the statement again. `bytes`: of a number as in memory, of a text in UTF-8.
int dqlite_is_planned_for(sqlite3_stmt* statement, int parameter, int type, const void* bytes, size_t length) {
  const Vdbe* const program = (const Vdbe*)statement;
  Mem* const value = &program->aVar[parameter - 1];
  if ((program->expmask & MASKBIT32(MIN(parameter - 1, 31))) == 0 || sqlite3_value_type(value) != type) return 0;
  if (type == SQLITE_NULL) return 1;
  if (type == SQLITE_INTEGER || type == SQLITE_FLOAT) return memcmp(&value->u, bytes, sizeof(i64)) == 0;
  return (type == SQLITE_BLOB || value->enc == SQLITE_UTF8) && (size_t)value->n == length && memcmp(value->z, bytes, length) == 0;
}

// dqlite_look_at_program
enum {
  DQLITE_LOOPS = 1,      // over rows whose number the text does not say, or hundreds that it does say
  DQLITE_LONG_STEP = 2,  // one that takes as long as a table or an index is large: gives it back, or counts its rows
  DQLITE_VIRTUAL = 4,    // opens a virtual table
  DQLITE_RANDOM = 8,     // calls random() or randomblob()
};

// SQLite forgets an interrupt when no statement runs. R-Tree keeps one of its own running until the transaction ends, which
// then no COMMIT and no ROLLBACK could do.
void dqlite_clear_interrupt(sqlite3* db) { AtomicStore(&db->u1.isInterrupted, 0); }

// SQLite keeps the memory of the longest message until the connection closes, and a reset puts its statement's there again.
void dqlite_forget_error_text(sqlite3* db) {
  for (Vdbe* statement = db->pVdbe; statement != 0; statement = statement->pVNext) {
    sqlite3DbFree(db, statement->zErrMsg);
    statement->zErrMsg = 0;
  }
  if (db->pErr == 0) return;
  sqlite3VdbeMemRelease(db->pErr);
  sqlite3ValueSetNull(db->pErr);
}

// What ROLLBACK does, without a statement: that needs memory, and may be interrupted. This cannot fail.
void dqlite_roll_back(sqlite3* db) {
  db->nVdbeRead++;  // SQLite counts on the statement, and leaves the view to others that still run
  VVA_ONLY(is_rolling_back = 1;)
  sqlite3RollbackAll(db, SQLITE_ABORT_ROLLBACK);
  VVA_ONLY(is_rolling_back = 0;)
  db->nVdbeRead--;
  db->autoCommit = 1;
  sqlite3CloseSavepoints(db);
  if (db->nVdbeRead == 0) sqlite3RollbackAll(db, SQLITE_OK);  // R-Tree's has just ended
}

// What changes() and total_changes() say next. A statement may run on another connection than its client's
// (shared_connections.h), or a second time after it was undone, and its past has to go with it. There is a function that
// sets last_insert_rowid(), and none for these.
void dqlite_set_changes(sqlite3* db, sqlite3_int64 changes, sqlite3_int64 total_changes) {
  db->nChange = changes;
  db->nTotalChange = total_changes;
}

// A DROP TABLE does, too, where it deletes the rows first for the sake of foreign keys.
int dqlite_counts_changes(sqlite3_stmt* statement) { return ((const Vdbe*)statement)->changeCntOn; }

// Of a statement that has failed and is not reset yet: OR FAIL, or RAISE(FAIL), keeps what came before.
int dqlite_keeps_changes(sqlite3_stmt* statement) { return ((const Vdbe*)statement)->errorAction == OE_Fail; }

// PRAGMA count_changes is on.
int dqlite_yields_counts(sqlite3* db) { return (db->flags & SQLITE_CountRows) != 0; }

// Those steps that fail for what the data are like, and of which SQLite does not always note it.
static int MayFail(const VdbeOp* steps, int count, int is_of_trigger) {
  for (const VdbeOp* step = steps; step < steps + count; step++) {
    switch (step->opcode) {
      case OP_TypeCheck:  // of a STRICT table
      case OP_AggStep:    // sum(), or the application's
      case OP_VFilter:    // json_each at a text that is no JSON, FTS5 at a malformed query
      case OP_Concat:     // too long
        return 1;
      case OP_Program:  // triggers and foreign keys end at a depth of 1,000
        if (is_of_trigger) return 1;
    }
  }
  return 0;
}

// Within a transaction SQLite keeps a journal to undo a statement only if it has noted that it writes more than once, and that it
// may fail. Not every one gets that note: with a journal a large DELETE takes up to twice as long, and a file as large.
static void FinishProgram(Vdbe* program, Parse* parse) {
  parse->isMultiWrite |= program->usesStmtJournal;  // see dqlite_journal_if_keys_are_computed
  if (parse->isMultiWrite) {
    parse->mayAbort |= MayFail(program->aOp, program->nOp, 0);
    for (const SubProgram* sub = program->pProgram; sub != 0; sub = sub->pNext) parse->mayAbort |= MayFail(sub->aOp, sub->nOp, 1);
  }
  // Values are bound in the encoding of the connection, which may have learnt only now that the first table was made in another.
  const Vdbe* const old = parse->pReprepare;
  for (int i = 0; old != 0 && i < old->nVar; i++) sqlite3VdbeChangeEncoding(&old->aVar[i], ENC(parse->db));
  (sqlite3VdbeMakeReady)(program, parse);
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

// A longer journal goes to a file. At SQLite's 64 KiB an insert of ten rows has the loop make one, and takes twice as long.
enum { DQLITE_JOURNAL_MEMORY_BYTES_MAX = 2 << 20 };

// Not by SQLITE_STMTJRNL_SPILL: that is also the size of a piece, and the system's VFS writes none of 128 KiB or more.
static int OpenStatementJournal(sqlite3_vfs* vfs, const char* name, sqlite3_file* file, int flags, int spill_bytes) {
  const int rc = (sqlite3JournalOpen)(vfs, name, file, flags, spill_bytes);
  if (spill_bytes > 0) ((MemJournal*)file)->nSpill = DQLITE_JOURNAL_MEMORY_BYTES_MAX;
  return rc;
}

// From the authorizer, for a table that is written. SQLite takes the change of one row for one write, which needs no undoing; but
// it computes the key for an index when it has taken the row out of others, or deleted one that is replaced. It is told only by
// FinishProgram: for several writes it checks foreign keys in another way, by which the parent of one orphan may be another.
void dqlite_journal_if_keys_are_computed(sqlite3* db, const char* name, const char* schema) {
  const Table* const table = sqlite3FindTable(db, name, schema);
  for (const Index* index = table == 0 ? 0 : table->pIndex; index != 0; index = index->pNext) {
    if (index->aColExpr == 0 && index->pPartIdxWhere == 0 && !index->bHasVCol) continue;
    Vdbe* const program = sqlite3GetVdbe(sqlite3ParseToplevel(db->pParse));
    if (program != 0) program->usesStmtJournal = 1;
  }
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

// Not 0: one of the steps held a virtual table, and no longer does. That may have ended any statement.
static int ReleaseTable(VdbeOp* steps, int count) {
  for (VdbeOp* step = steps; step < steps + count; step++) {
    if (step->p4type != P4_VTAB) continue;
    step->p4type = P4_NOTUSED;
    sqlite3VtabUnlock(step->p4.pVtab);
    return 1;
  }
  return 0;
}

static int ReleaseAnyTable(sqlite3* db) {
  for (Vdbe* program = db->pVdbe; program != 0; program = program->pVNext) {
    if (ReleaseTable(program->aOp, program->nOp)) return 1;
    for (SubProgram* sub = program->pProgram; sub != 0; sub = sub->pNext) {
      if (ReleaseTable(sub->aOp, sub->nOp)) return 1;
    }
  }
  return 0;
}

// When all of our statements are finalized. SQLite would refuse for good where virtual tables hold each other by statements of
// their own: two indexes of words, each with the other for its content.
int dqlite_close(sqlite3* db) {
  if (sqlite3_close(db) == SQLITE_OK) return SQLITE_OK;
  while (ReleaseAnyTable(db)) continue;
  return sqlite3_close(db);
}

// PRAGMA cache_size would read the schema.
void dqlite_set_cache_kib(sqlite3* db, int kib) {
  db->aDb[0].pSchema->cache_size = -kib;
  sqlite3BtreeSetCacheSize(db->aDb[0].pBt, -kib);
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

int dqlite_defers_foreign_keys(const sqlite3* db) { return (db->flags & SQLITE_DeferFKs) != 0; }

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

int dqlite_uses_attached(sqlite3_stmt* statement) { return ((const Vdbe*)statement)->btreeMask >> 2 != 0; }

// It makes a program of a text, and would give that up for lack of memory without a trace. Not so while it reads the schema,
// connects a virtual table or runs anything else: a statement that lacks memory takes its transaction with it.
int dqlite_is_compiling(sqlite3* db) {
  return db->nVdbeExec == 0 && !db->init.busy && db->pVtabCtx == 0 && db->pParse != 0 &&
         sqlite3ParseToplevel(db->pParse)->zTail != 0;
}

// What is prepared now is a statement of a virtual table's own, which the client's has named for the first time.
int dqlite_is_connecting(sqlite3* db) { return db->pVtabCtx != 0; }

int dqlite_runs_inner_statement(sqlite3* db) { return db->nVdbeExec > 1; }

int dqlite_is_reading_schema(sqlite3* db) { return db->init.busy; }

int dqlite_has_savepoint(sqlite3* db) { return db->pSavepoint != 0; }

// What a statement that has stopped at a row keeps of values: its parameters, and all that it has read or made on the way.
sqlite3_int64 dqlite_value_bytes(sqlite3_stmt* statement) {
  const Vdbe* const program = (const Vdbe*)statement;
  sqlite3_int64 bytes = 0;
  for (int i = 0; i < program->nMem + program->nVar; i++) {
    const Mem* const value = i < program->nMem ? &program->aMem[i] : &program->aVar[i - program->nMem];
    bytes += value->szMalloc + ((value->flags & MEM_Dyn) != 0 ? value->n : 0);
  }
  return bytes;
}

// Each commit moves pages from its end into those that are free: auto_vacuum = FULL.
static int ShrinksAtCommit(const Btree* file) { return file->pBt->autoVacuum && !file->pBt->incrVacuum; }

// Of a write transaction on `main`: changed pages in the cache, and those that its commit will move. Counted up to `most`.
int dqlite_pages_to_commit(sqlite3* db, int most) {
  Btree* const file = db->aDb[0].pBt;
  u32 count = 0;
  if (ShrinksAtCommit(file) && file->inTrans == TRANS_WRITE) sqlite3BtreeGetMeta(file, BTREE_FREE_PAGE_COUNT, &count);
  for (const PgHdr* page = sqlite3BtreePager(file)->pPCache->pDirty; page != 0 && count < (u32)most; page = page->pDirtyNext) count++;
  return (int)MIN(count, (u32)most);
}

// Of the temporary database and the attached ones, which are files. `if_written`: only of those that the transaction has written to.
sqlite3_int64 dqlite_temporary_pages(sqlite3* db, int if_written) {
  sqlite3_int64 pages = 0;
  for (const Db* one = db->aDb + 1; one < db->aDb + db->nDb; one++) {
    if (one->pBt != 0 && (!if_written || one->pBt->inTrans == TRANS_WRITE)) pages += btreePagecount(one->pBt->pBt);
  }
  return pages;
}

// A control of ours, as SQLITE_FCNTL_SIZE_HINT; for that the host cuts a file that is mapped. SQLite leaves us the numbers above 100.
const int dqlite_claim_control = 1000;

// Has the length of a temporary file counted (sql_memory.h), with pages that are only in the cache. It may be refused.
static int ClaimPages(Pager* pager, i64 more_pages) {
  i64 bytes = (pager->dbSize + more_pages) * pager->pageSize;
  const int rc = sqlite3OsFileControl(pager->fd, dqlite_claim_control, &bytes);
  return rc == SQLITE_NOTFOUND ? SQLITE_OK : rc;  // it has no file yet, and no COMMIT makes one
}

// A rollback gives an open file the length that the database had, and stops half way if that is refused. So all pages are claimed
// when the file is opened, and at each commit (commits.c).
static int OpenIfClaimed(Pager* pager, sqlite3_file* file, int flags) {
  int rc = (pagerOpentemp)(pager, file, flags);
  if (rc == SQLITE_OK) rc = ClaimPages(pager, 0);
  if (rc != SQLITE_OK) sqlite3OsClose(file);
  return rc;
}

static int HasUnwrittenWords(sqlite3* db, const char* schema);  // modules.c

// Of each file that the transaction may write. False: one has refused.
// A page stands for what an index of words there has yet to write, which may be all that it ever does.
int dqlite_claim_temporary_pages(sqlite3* db) {
  for (const Db* one = db->aDb + 1; one < db->aDb + db->nDb; one++) {
    if (one->pBt == 0 || one->pBt->inTrans != TRANS_WRITE) continue;
    if (ClaimPages(sqlite3BtreePager(one->pBt), HasUnwrittenWords(db, one->zDbSName)) != SQLITE_OK) return 0;
  }
  return 1;
}

// Of a file that the VFS `unix` has opened.
int dqlite_descriptor_of(const sqlite3_file* file) { return ((const unixFile*)file)->h; }

// The step that has opened the cursor of steps[at]; 0: it comes later, as for the rows of RETURNING.
static const VdbeOp* OpeningOf(const VdbeOp* steps, int at) {
  for (const VdbeOp* step = steps + at - 1; step >= steps; step--) {
    if (step->p1 != steps[at].p1) continue;
    switch (step->opcode) {
      case OP_OpenRead:
      case OP_OpenWrite:
      case OP_ReopenIdx:
      case OP_OpenEphemeral:
      case OP_OpenAutoindex:
      case OP_OpenDup:
      case OP_OpenPseudo:
      case OP_SorterOpen:
        return step;
    }
  }
  return 0;
}

// What a statement opens for itself is no longer than what fills it: a list of values, the rows of RETURNING.
static int IsOwn(const VdbeOp* opening) {
  return opening->opcode != OP_OpenRead && opening->opcode != OP_OpenWrite && opening->opcode != OP_ReopenIdx;
}

// The schema, and the numbers of AUTOINCREMENT, which have a row for each table.
static int IsOfSchema(sqlite3* db, const VdbeOp* opening) {
  // A program may be older than a DETACH: SQLite makes another when it runs.
  if ((opening->p5 & OPFLAG_P2ISREG) != 0 || opening->p3 >= db->nDb) return 0;
  const Table* const numbers = db->aDb[opening->p3].pSchema->pSeqTab;
  return opening->p2 == SCHEMA_ROOT || (numbers != 0 && (Pgno)opening->p2 == numbers->tnum);
}

// A text with more values than that has a worker.
enum { DQLITE_STEPS_MAX = 4000 };
enum { DQLITE_REUSES_MAX = 3 };
// Each term of an OR over unique keys calls the rest of its join as a subroutine. So many multiply to 18 rows.
enum { DQLITE_CALLS_MAX = 8 };

// The last step of a loop over the rows of a cursor, or of a co-routine, as VALUES is one.
static int EndsLoop(const VdbeOp* steps, int at) {
  const VdbeOp* const step = &steps[at];
  if (step->opcode == OP_Next || step->opcode == OP_Prev) return 1;
  return step->opcode == OP_Goto && step->p2 < at && steps[step->p2].opcode == OP_Yield && steps[step->p2].p2 > at;
}

static int LookAtSteps(sqlite3* db, const VdbeOp* steps, int count) {
  int found = count > DQLITE_STEPS_MAX ? DQLITE_LOOPS : 0;
  int loop_end = -1;  // of the last one
  int reuses = 0, calls = 0;
  for (int i = 0; i < count; i++) {
    if (EndsLoop(steps, i)) {
      if (steps[i].p2 <= loop_end) found |= DQLITE_LOOPS;  // around another: short ones multiply
      loop_end = i;
    }
    switch (steps[i].opcode) {
      case OP_Next:
      case OP_Prev:
        if ((found & DQLITE_LOOPS) == 0) {
          const VdbeOp* const opening = OpeningOf(steps, i);
          if (opening != 0 && !IsOwn(opening) && !IsOfSchema(db, opening)) found |= DQLITE_LOOPS;
        }
        break;
      case OP_Delete:
        if ((found & DQLITE_LOOPS) == 0) {
          // Who takes from what it fills itself is a recursion, which may have no end.
          const VdbeOp* const opening = OpeningOf(steps, i);
          if (opening != 0 && IsOwn(opening)) found |= DQLITE_LOOPS;
        }
        break;
      case OP_OpenDup:  // each further use of a CTE may double the rows of the next one
        if (++reuses > DQLITE_REUSES_MAX) found |= DQLITE_LOOPS;
        break;
      case OP_Gosub:
        if (++calls > DQLITE_CALLS_MAX) found |= DQLITE_LOOPS;
        break;
      case OP_VOpen:
        // json_each, by which lists are given, only looks at its argument.
        if (steps[i].p4.pVtab->pMod->pModule != &jsonEachModule) found |= DQLITE_VIRTUAL;
        break;
      case OP_VNext:
        found |= DQLITE_LOOPS;
        break;
      case OP_VUpdate:  // one row may merge an index of FTS5, or rebuild it
        found |= DQLITE_LOOPS | DQLITE_VIRTUAL;
        break;
      case OP_Clear:
      case OP_Destroy:
      case OP_VDestroy:
      case OP_Count:
        found |= DQLITE_LONG_STEP;
        break;
      case OP_Function:
      case OP_PureFunc: {  // as in a CHECK, pure or not
        const FuncDef* const function = steps[i].p4.pCtx->pFunc;
        if (function->xSFunc == randomFunc || function->xSFunc == randomBlob) found |= DQLITE_RANDOM;
        break;
      }
    }
  }
  return found;
}

// Triggers that are short themselves may each fire the next several times. Beyond either of these they count as a loop.
enum { DQLITE_FIRED_STEPS_MAX = 40000, DQLITE_FIRED_DEPTH_MAX = 32 };

typedef struct {
  const void* running[DQLITE_FIRED_DEPTH_MAX];  // the tokens of triggers, outermost first
  i64 steps;
} Firing;

// Of a program that runs so many `times`, within `depth` triggers.
static int FiresMuch(Firing* firing, int depth, const VdbeOp* steps, int count, i64 times) {
  firing->steps += times * count;
  if (firing->steps > DQLITE_FIRED_STEPS_MAX || depth == DQLITE_FIRED_DEPTH_MAX) return 1;
  int rows = 1;  // those that are written out take two steps each, at least
  for (int i = 0; i < count; i++) {
    if (EndsLoop(steps, i) || steps[i].opcode == OP_Gosub) rows = count / 2;
  }
  for (const VdbeOp* step = steps; step < steps + count; step++) {
    if (step->opcode != OP_Program) continue;
    const SubProgram* const trigger = step->p4.pProgram;
    int is_running = 0;
    for (int i = 0; i < depth; i++) is_running |= firing->running[i] == trigger->token;
    if (is_running && step->p5 != 0) continue;  // without PRAGMA recursive_triggers
    firing->running[depth] = trigger->token;
    if (FiresMuch(firing, depth + 1, trigger->aOp, trigger->nOp, times * rows)) return 1;
  }
  return 0;
}

// With more steps a list has 150 keys, or 75 rows of five values. With a few indexes those take milliseconds.
enum { DQLITE_LIST_STEPS_MAX = 500 };

static int HasLongList(const Vdbe* program) {
  if (program->nOp <= DQLITE_LIST_STEPS_MAX) return 0;
  for (int i = 0; i < program->nOp; i++) {
    if (EndsLoop(program->aOp, i)) return 1;
  }
  return 0;
}

int dqlite_count_steps(sqlite3_stmt* statement) { return ((const Vdbe*)statement)->nOp; }

// What the program of a statement may do, with those of its triggers and foreign keys. EXPLAIN says it too, but prepares
// the text again for that, and the plan of EXPLAIN QUERY PLAN leaves the triggers out.
int dqlite_look_at_program(sqlite3_stmt* statement) {
  const Vdbe* const program = (const Vdbe*)statement;
  int found = LookAtSteps(program->db, program->aOp, program->nOp);
  for (const SubProgram* sub = program->pProgram; sub != 0; sub = sub->pNext)
    found |= LookAtSteps(program->db, sub->aOp, sub->nOp);
  if (program->expmask != 0) found |= DQLITE_LOOPS;  // for other values its first step makes another plan, as without a partial index
  // One that does without `main` gets no trial, and is not worth the view of that which a worker would give its transaction.
  if (DbMaskTest(program->btreeMask, 0) && HasLongList(program)) found |= DQLITE_LOOPS;
  Firing firing = {{0}, 0};
  if (program->pProgram != 0 && FiresMuch(&firing, 0, program->aOp, program->nOp, 1)) found |= DQLITE_LOOPS;
  return found;
}

// Bytes of the token at `sql`, which is not at its end. Not of a statement's shape: values, what lists of them are made of, and
// what SQLite skips. A value that was cut off is illegal.
int dqlite_next_token(const char* sql, int* is_of_shape) {
  static const unsigned char others[] = {TK_STRING, TK_INTEGER, TK_FLOAT, TK_QNUMBER, TK_BLOB,  TK_NULL,  TK_VARIABLE, TK_ILLEGAL,
                                         TK_MINUS,  TK_COMMA,   TK_LP,    TK_RP,      TK_SEMI,  TK_SPACE, TK_COMMENT};
  int type = 0;
  const int bytes = (int)sqlite3GetToken((const unsigned char*)sql, &type);
  *is_of_shape = memchr(others, type, sizeof others) == 0;
  return bytes;
}

// Of foreign keys, which COMMIT would fail for. They are counted before the change that makes them, or mends them.
typedef struct {
  i64 deferred, deferred_by_pragma;
} Violations;

static Violations ViolationsOf(const sqlite3* db) { return (Violations){db->nDeferredCons, db->nDeferredImmCons}; }

// That change has not come. SQLite does this only for a statement with a journal.
static void TakeBackViolations(sqlite3* db, Violations before) {
  if (db->autoCommit) return;
  db->nDeferredCons = before.deferred;
  db->nDeferredImmCons = before.deferred_by_pragma;
}

#include "short_values.c"
#include "inner_statements.c"
#include "modules.c"
#include "damaged_indexes.c"
#include "commits.c"
#ifdef SQLITE_DEBUG
#include "assertions.c"
#endif

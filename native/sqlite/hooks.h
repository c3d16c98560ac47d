// Has SQLite call functions of ours in place of its own, without a change to its text. Before sqlite3.c: knows the names of SQLite's
// functions and variables, and none of its types. Each of ours says why where it is defined.
//
// The first word in the brackets tells the calls of a function from its declarations, which stay as they are. Should SQLite choose
// other words, this does not compile.

struct BtCursor;
struct Btree;
struct BtreePayload;
struct Expr;
struct ExprList;
struct Fts3Table;
struct Fts5Config;
struct Fts5ExprNearset;
struct Fts5Index;
struct Fts5SegIter;
struct Module;
struct Pager;
struct Parse;
struct Rtree;
struct RtreeNode;
struct Select;
struct SelectDest;
struct sqlite3;
struct sqlite3_file;
struct sqlite3_stmt;
struct sqlite3_value;
struct sqlite3_vfs;
struct sqlite3_vtab;
struct SrcItem;
struct Table;
struct Token;
struct Vdbe;
struct VdbeCursor;
struct Wal;
struct WalWriter;
struct WhereLevel;
struct WhereTerm;
struct Window;
struct yyParser;

// When VACUUM has committed the database it would still write the rest of its copy, which is thrown away, and fail if that did.
// `pOut` is the file of VACUUM INTO.
#define sqlite3BtreeCommit(...) DQLITE_END_##__VA_ARGS__)
#define DQLITE_END_Btree (sqlite3BtreeCommit)(Btree
#define DQLITE_END_pDb (sqlite3BtreeCommit)(pDb
#define DQLITE_END_pBt (sqlite3BtreeCommit)(pBt
#define DQLITE_END_pTemp pOut == 0 ? SQLITE_OK : (sqlite3BtreeCommit)(pTemp

// For host.c.
#define getenv dqlite_remembered_variable
#define SQLITE_EXTRA_INIT_MUTEXED dqlite_initialize

// For schemas.c.
// Both callers of the first have a variable `rc`.
#define sqlite3AnalysisLoad(...) DQLITE_STATISTICS_##__VA_ARGS__)
#define DQLITE_STATISTICS_sqlite3 (sqlite3AnalysisLoad)(sqlite3
#define DQLITE_STATISTICS_db LoadStatistics(&rc, db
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
static void FindSchemasInUse(struct sqlite3* db, struct Vdbe* except, unsigned* schemas);
#define sqlite3ViewGetColumnNames(...) DQLITE_VIEW_##__VA_ARGS__)
#define DQLITE_VIEW_Parse (sqlite3ViewGetColumnNames)(Parse
#define DQLITE_VIEW_pParse UseView(pParse
static int UseView(struct Parse* parse, struct Table* table);
#define cannotBeFunction(...) DQLITE_FROM_##__VA_ARGS__)
#define DQLITE_FROM_Parse (cannotBeFunction)(Parse
#define DQLITE_FROM_pParse UseTable(pParse
static int UseTable(struct Parse* parse, struct SrcItem* source);
#define sqlite3UnlinkAndDeleteTable(...) DQLITE_DROP_TABLE_##__VA_ARGS__)
#define DQLITE_DROP_TABLE_sqlite3 (sqlite3UnlinkAndDeleteTable)(sqlite3
#define DQLITE_DROP_TABLE_db Drop(sqlite3UnlinkAndDeleteTable, db
#define sqlite3UnlinkAndDeleteIndex(...) DQLITE_DROP_INDEX_##__VA_ARGS__)
#define DQLITE_DROP_INDEX_sqlite3 (sqlite3UnlinkAndDeleteIndex)(sqlite3
#define DQLITE_DROP_INDEX_db Drop(sqlite3UnlinkAndDeleteIndex, db
static void Drop(void (*unlink)(struct sqlite3*, int, const char*), struct sqlite3* db, int schema, const char* name);
#define sqlite3Prepare(...) DQLITE_COMPILE_##__VA_ARGS__)
#define DQLITE_COMPILE_sqlite3 (sqlite3Prepare)(sqlite3
#define DQLITE_COMPILE_db Compile(db
static int Compile(struct sqlite3* db, const char* sql, int bytes, unsigned flags, struct Vdbe* old, struct sqlite3_stmt** statement,
                   const char** tail);

// For bounds.c.
// The tokenizer feeds ParseToken in place of the parser.
#define sqlite3ParserInit(...) DQLITE_INIT_##__VA_ARGS__)
#define DQLITE_INIT_void (sqlite3ParserInit)(void
#define DQLITE_INIT_pEngine u16 depths[SQLITE_MAX_PARSER_DEPTH]; depths[0] = 0; copied_window_bytes = 0; (sqlite3ParserInit)(pEngine
#define sqlite3Parser(...) DQLITE_PARSE_##__VA_ARGS__)
#define DQLITE_PARSE_void (sqlite3Parser)(void
#define DQLITE_PARSE_pEngine ParseToken(depths, pEngine
static void ParseToken(unsigned short* depths, struct yyParser* parser, int type, struct Token token);
static thread_local long long copied_window_bytes;  // for the text that is being parsed
#define sqlite3ExprCodeRunJustOnce(...) DQLITE_CONSTANT_##__VA_ARGS__)
#define DQLITE_CONSTANT_Parse (sqlite3ExprCodeRunJustOnce)(Parse
#define DQLITE_CONSTANT_pParse CodeConstant(pParse
static int CodeConstant(struct Parse* parse, struct Expr* constant, int target);
#define sqlite3Select(...) DQLITE_SELECT_##__VA_ARGS__)
#define DQLITE_SELECT_Parse (sqlite3Select)(Parse
#define DQLITE_SELECT_pParse CodeSelect(pParse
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
// By the second argument: not the caller that compiles.
#define sqlite3WindowChain(parse, ...) DQLITE_CHAIN_##__VA_ARGS__)
#define DQLITE_CHAIN_Window (sqlite3WindowChain)(Parse* pParse, Window
#define DQLITE_CHAIN_pWin (sqlite3WindowChain)(pParse, pWin
#define DQLITE_CHAIN_yymsp ParseChainedWindow(pParse, yymsp
static void ParseChainedWindow(struct Parse* parse, struct Window* window, struct Window* earlier);

// For expressions.c.
#define sqlite3ExprFunction(...) DQLITE_CALL_##__VA_ARGS__)
#define DQLITE_CALL_Parse (sqlite3ExprFunction)(Parse
#define DQLITE_CALL_pParse ParseCall(pParse
static struct Expr* ParseCall(struct Parse* parse, struct ExprList* arguments, const struct Token* name, int distinct);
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
static int ValueAsWritten(struct sqlite3* db, const struct Expr* constant, unsigned char encoding, unsigned char affinity,
                          struct sqlite3_value** value);
#define disableTerm(...) DQLITE_MET_##__VA_ARGS__)
#define DQLITE_MET_WhereLevel (disableTerm)(WhereLevel
#define DQLITE_MET_pLevel OnTermMet(pLevel
static void OnTermMet(struct WhereLevel* level, struct WhereTerm* term);
#define sqlite3VdbeReprepareOnBind(...) DQLITE_DEPEND_##__VA_ARGS__)
#define DQLITE_DEPEND_Vdbe (sqlite3VdbeReprepareOnBind)(Vdbe
#define DQLITE_DEPEND_pParse DependOnParameter(pParse
#define DQLITE_DEPEND_v DependOnParameter(v
static void DependOnParameter(struct Vdbe* program, int parameter, int is_for_estimate);

// For journals.c.
#define sqlite3VdbeMakeReady(...) DQLITE_FINISH_##__VA_ARGS__)
#define DQLITE_FINISH_Vdbe (sqlite3VdbeMakeReady)(Vdbe
#define DQLITE_FINISH_v FinishProgram(v
static void FinishProgram(struct Vdbe* program, struct Parse* parse);
#define sqlite3JournalOpen(...) DQLITE_JOURNAL_##__VA_ARGS__)
#define DQLITE_JOURNAL_sqlite3_vfs (sqlite3JournalOpen)(sqlite3_vfs
#define DQLITE_JOURNAL_0 (sqlite3JournalOpen)(0
#define DQLITE_JOURNAL_pVfs (sqlite3JournalOpen)(pVfs
#define DQLITE_JOURNAL_pPager OpenStatementJournal(pPager
static int OpenStatementJournal(struct sqlite3_vfs* vfs, const char* name, struct sqlite3_file* file, int flags, int spill_bytes);

// For temporary_files.c.
#define pagerOpentemp(...) DQLITE_SPILL_##__VA_ARGS__)
#define DQLITE_SPILL_Pager (pagerOpentemp)(Pager
#define DQLITE_SPILL_pPager OpenIfClaimed(pPager
static int OpenIfClaimed(struct Pager* pager, struct sqlite3_file* file, int flags);

// For commits.c. Those that say `pBt` commit all databases of a connection in turn.
#define sqlite3BtreeCommitPhaseOne(...) DQLITE_COMMIT_##__VA_ARGS__)
#define DQLITE_COMMIT_Btree (sqlite3BtreeCommitPhaseOne)(Btree
#define DQLITE_COMMIT_p (sqlite3BtreeCommitPhaseOne)(p
#define DQLITE_COMMIT_pBt CommitMainLast(pBt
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
static void EncodeFrame(struct Wal* wal, unsigned page_number, unsigned size_pages, unsigned char* image, unsigned char* header);
// All callers have the header of the frame in `aFrame`.
#define walWriteToLog(...) DQLITE_LOG_##__VA_ARGS__)
#define DQLITE_LOG_WalWriter (walWriteToLog)(WalWriter
#define DQLITE_LOG_p WriteHeaderFirst(aFrame, p
static int WriteHeaderFirst(unsigned char* header, struct WalWriter* writer, void* part, int bytes, long long offset);
#define walFindFrame(...) DQLITE_FIND_##__VA_ARGS__)
#define DQLITE_FIND_Wal (walFindFrame)(Wal
#define DQLITE_FIND_pWal FindFrameFromNewest(pWal
static int FindFrameFromNewest(struct Wal* wal, unsigned page_number, unsigned* frame);

// For inner_statements.c. The one caller of sqlite3VdbeExec that says `v` reads a blob.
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

// For modules.c.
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
static int LoadAllSettings(struct Fts5Config* settings, int version);
static void TakeSetting(struct Fts5Config* settings, const char* name, struct sqlite3_value* value, int* is_bad);
static int InitRtreeWhole(struct Rtree* tree, struct sqlite3* db, const char* schema, const char* name, int is_new);
static int AcquireUnlessFailed(struct Rtree* tree, long long number, struct RtreeNode* parent, struct RtreeNode** node);
static int ReadBlockIfShort(struct Fts3Table* table, long long id, char** block, int* bytes, int* loaded_bytes);

// For damaged_indexes.c.
#define fts5DoSecureDelete(...) DQLITE_ERASE_##__VA_ARGS__)
#define DQLITE_ERASE_Fts5Index (fts5DoSecureDelete)(Fts5Index
#define DQLITE_ERASE_p EraseIfSound(p
#define fts5ExprNearIsMatch(...) DQLITE_NEAR_##__VA_ARGS__)
#define DQLITE_NEAR_int (fts5ExprNearIsMatch)(int
#define DQLITE_NEAR_pRc AreNear(pRc
static void EraseIfSound(struct Fts5Index* index, struct Fts5SegIter* row);
static int AreNear(int* rc, struct Fts5ExprNearset* phrases);

// For short_values.c.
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
static int ReadOverflowingColumn(struct VdbeCursor* cursor, int column, unsigned type, long long offset, unsigned row_version,
                                 unsigned column_version, struct sqlite3_value* value);
static int CheckTrees(struct sqlite3* db, struct Btree* file, unsigned* roots, struct sqlite3_value* rows, int count, int problems_max,
                      int* problems, char** text);
static int ClearTree(struct Btree* file, int root, long long* rows);
static int DropTree(struct Btree* file, int root, int* moved);
static int CountRows(struct sqlite3* db, struct BtCursor* cursor, long long* rows);
static int InsertIntoTree(struct BtCursor* cursor, const struct BtreePayload* row, int flags, int seek_result);
static int DeleteFromTree(struct BtCursor* cursor, unsigned char flags);

// For assertions.c, with glibc.
#ifdef SQLITE_DEBUG
#define _GNU_SOURCE  // as SQLite would, before the first header
#include <assert.h>
#define __assert_fail(...) FailAssertion(__VA_ARGS__)
static void FailAssertion(const char* condition, const char* file, unsigned line, const char* function);
static thread_local int is_rolling_back;
#endif

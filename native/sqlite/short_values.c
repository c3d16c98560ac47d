// To make, read or remove a long value is one step of SQLite's, in which it looks at no budget. So on the loop values have to be
// short, and what needs a longer one begins anew on a worker (decision 5). A part of sqlite.c, which has SQLite call some of these in
// place of its own: knows SQLite's inside, and neither loop nor workers.

typedef struct {
  // Not every longer value is an error: for a blob in the text, and for what FTS5 and R-Tree bind to their own statements, SQLite
  // goes on with NULL and tells only the parser, if one is at work. Yet others, as a long DEFAULT, it takes for lack of memory.
  int has_lost;
  const sqlite3* db;
  enum dqlite_way_back way_back;
} ShortValues;

static int HasLostValue(void* given);

// An extension may have a limit and a hook of its own.
int dqlite_has_short_values(const sqlite3* db) {
  return db->xCommitCallback == HasLostValue && db->aLimit[SQLITE_LIMIT_LENGTH] != SQLITE_MAX_LENGTH;
}

static const ShortValues* ShortValuesOf(const sqlite3* db) { return dqlite_has_short_values(db) ? db->pCommitArg : 0; }

static int HasLostValue(void* given) {
  const ShortValues* const values = given;
  return (values->has_lost || values->db->mallocFailed) && dqlite_has_short_values(values->db);
}

static void NoteLostValue(const sqlite3* db) {
  if (dqlite_has_short_values(db)) ((ShortValues*)db->pCommitArg)->has_lost = 1;
}

static int TellParserOrNote(sqlite3* db, int rc) {
  if (db != 0 && db->pParse == 0) NoteLostValue(db);
  return (sqlite3ErrorToParser)(db, rc);
}

static void NoteBeforeClearing(sqlite3* db) {
  if (db->mallocFailed) NoteLostValue(db);
  (sqlite3OomClear)(db);
}

static int GoesBackBy(const sqlite3* db, enum dqlite_way_back way) {
  const ShortValues* const values = ShortValuesOf(db);
  return values != 0 && values->way_back == way;
}

// From here on there is no way back.
static void EndShortValues(sqlite3* db) { sqlite3_limit(db, SQLITE_LIMIT_LENGTH, SQLITE_MAX_LENGTH); }

int dqlite_with_short_values(sqlite3_stmt* statement, int bytes_max, enum dqlite_way_back way_back, void (*run)(void*), void* argument) {
  sqlite3* const db = sqlite3_db_handle(statement);
  ShortValues values = {.db = db, .way_back = way_back};
  sqlite3_commit_hook(db, HasLostValue, &values);
  sqlite3_limit(db, SQLITE_LIMIT_LENGTH, bytes_max);
  const Violations violations = ViolationsOf(db);
  run(argument);
  if (GoesBackBy(db, DQLITE_NO_CHANGE)) TakeBackViolations(db, violations);
  const int has_lost = HasLostValue(&values);
  if (has_lost) sqlite3_reset(statement);  // one that is at a row halts now
  EndShortValues(db);
  sqlite3_commit_hook(db, 0, 0);
  return has_lost;
}

int dqlite_count_values_of_lookup(sqlite3_stmt* statement) {
  // No loop is made of these two kinds alone. What a later SQLite adds is not among them, and so gets a worker.
  static const u8 plain[] = {
      OP_Init,    OP_Goto,      OP_Halt,      OP_Noop,         OP_Explain,      OP_Transaction, OP_OpenRead,  OP_Variable,
      OP_Integer, OP_Int64,     OP_Real,      OP_String,       OP_String8,      OP_Blob,        OP_Null,      OP_Affinity,
      OP_IsNull,  OP_NotNull,   OP_IfPos,     OP_OffsetLimit,  OP_DecrJumpZero, OP_MustBeInt,   OP_SeekRowid, OP_SeekGE,
      OP_IdxGT,   OP_IdxRowid,  OP_Rowid,     OP_DeferredSeek, OP_RealAffinity, OP_Column,      OP_NullRow,   OP_IfNullRow,
      OP_ResultRow, OP_ReleaseReg,  // the last only with SQLITE_DEBUG
  };
  // Any number of these may go through a value that was read once, as for CASE.
  static const u8 using[] = {OP_Eq, OP_Ne, OP_Lt, OP_Le, OP_Gt, OP_Ge, OP_If, OP_IfNot, OP_Copy, OP_SCopy};
  const Vdbe* const program = (const Vdbe*)statement;
  int rows = 0, columns = 0, uses = 0;
  for (const VdbeOp* step = program->aOp; step < program->aOp + program->nOp; step++) {
    const int is_use = memchr(using, step->opcode, sizeof using) != 0;
    if (!is_use && memchr(plain, step->opcode, sizeof plain) == 0) return 0;
    uses += is_use;
    rows += step->opcode == OP_ResultRow;
    columns += step->opcode == OP_Column;
  }
  return rows == 1 && columns > 0 && !program->explain ? MAX(MAX(columns, uses), program->nResColumn) : 0;
}

// Such a one may write when any statement begins, by statements of its own.
int dqlite_has_written_to_module(const sqlite3* db) { return db->nVTrans > 0; }

// A write within a transaction has gone on with a wrong NULL, and has changed nothing yet.
static int IsGivenUp(const sqlite3* db) { return GoesBackBy(db, DQLITE_NO_CHANGE) && HasLostValue(db->pCommitArg); }

static int IsTrial(const Vdbe* program) { return !program->readOnly && GoesBackBy(program->db, DQLITE_JOURNAL); }

// Before it halts. For an interruption SQLite would roll the transaction back; for a value that is too long only the statement.
static void EndTrial(Vdbe* program) {
  sqlite3* const db = program->db;
  const int rc = program->rc & 0xff;
  if (rc == SQLITE_NOMEM || rc == SQLITE_IOERR || rc == SQLITE_FULL) return;  // the pager may need that rollback
  if (rc == SQLITE_INTERRUPT || rc == SQLITE_TOOBIG || HasLostValue(db->pCommitArg)) {
    program->rc = SQLITE_TOOBIG;
    program->errorAction = OE_Abort;
  } else if (db->nVdbeWrite == 1 && (rc == SQLITE_OK || program->errorAction == OE_Fail)) {
    EndShortValues(db);
  }
}

// With more a trial is given up, long before its journal needs a file. Under a savepoint those of earlier statements count.
enum { DQLITE_TRIAL_PAGES_MAX = 128 };

static u32 JournalledPages(const sqlite3* db) {
  u32 pages = 0;
  for (int i = 0; i < db->nDb; i++) pages += db->aDb[i].pBt == 0 ? 0 : sqlite3BtreePager(db->aDb[i].pBt)->nSubRec;
  return pages;
}

// Not SQLITE_OK: it must not happen.
static int BeforeChange(sqlite3* db) {
  if (IsGivenUp(db)) return SQLITE_TOOBIG;
  if (GoesBackBy(db, DQLITE_NO_CHANGE)) EndShortValues(db);
  return SQLITE_OK;
}

// As that, of a row.
static int BeforeChangeAt(const BtCursor* cursor) {
  sqlite3* const db = cursor->pBtree->db;
  return GoesBackBy(db, DQLITE_JOURNAL) && JournalledPages(db) > DQLITE_TRIAL_PAGES_MAX ? SQLITE_TOOBIG : BeforeChange(db);
}

// To remove it SQLite follows the chain of its pages. `rowid`: and has this one; 0: any. Leaves the cursor as it is.
static int IsAtLongRow(const BtCursor* cursor, const i64* rowid) {
  MemPage* const page = cursor->pPage;
  if (cursor->eState != CURSOR_VALID || cursor->ix >= page->nCell) return 0;
  CellInfo cell;
  page->xParseCell(page, findCell(page, cursor->ix), &cell);
  return cell.nPayload > (u32)cursor->pBtree->db->aLimit[SQLITE_LIMIT_LENGTH] && (rowid == 0 || cell.nKey == *rowid);
}

// Not one that a statement has opened for itself.
static int IsWatched(const BtCursor* cursor) {
  return dqlite_has_short_values(cursor->pBtree->db) && (cursor->pBt->openFlags & BTREE_SINGLE) == 0;
}

static void NoteChange(const BtCursor* cursor);  // inner_statements.c

static int InsertIntoTree(BtCursor* cursor, const BtreePayload* row, int flags, int seek_result) {
  int rc = SQLITE_OK;
  if (IsWatched(cursor)) rc = cursor->curIntKey && IsAtLongRow(cursor, &row->nKey) ? SQLITE_TOOBIG : BeforeChangeAt(cursor);
  if (rc != SQLITE_OK) return rc;
  NoteChange(cursor);
  return (sqlite3BtreeInsert)(cursor, row, flags, seek_result);
}

// A row leaves its indexes first, while another cursor is at it.
static int IsAnyWriterAtLongRow(const BtShared* trees) {
  for (const BtCursor* cursor = trees->pCursor; cursor != 0; cursor = cursor->pNext) {
    if ((cursor->curFlags & BTCF_WriteFlag) != 0 && IsAtLongRow(cursor, 0)) return 1;
  }
  return 0;
}

static int DeleteFromTree(BtCursor* cursor, u8 flags) {
  int rc = SQLITE_OK;
  if (IsWatched(cursor)) rc = IsAnyWriterAtLongRow(cursor->pBt) ? SQLITE_TOOBIG : BeforeChangeAt(cursor);
  if (rc != SQLITE_OK) return rc;
  NoteChange(cursor);
  return (sqlite3BtreeDelete)(cursor, flags);
}

// count(*) goes through all pages of a table or an index in one step. With two levels these are 700 at most.
static int CountRows(sqlite3* db, BtCursor* cursor, i64* rows) {
  if (dqlite_has_short_values(db)) {
    int is_empty = 0;
    const int rc = sqlite3BtreeFirst(cursor, &is_empty);
    if (rc != SQLITE_OK) return rc;
    if (cursor->iPage > 1 && btreePagecount(cursor->pBt) > DQLITE_INLINE_STEP_PAGES) return SQLITE_TOOBIG;
    // A statement may have hundreds of them between two looks at the budget.
    if (cursor->iPage > 0 && db->xProgress != 0 && db->xProgress(db->pProgressArg) != 0) return SQLITE_TOOBIG;
  }
  return (sqlite3BtreeCount)(db, cursor, rows);
}

// DROP, and DELETE without a condition, give back all pages of a tree in one step. That the program has one may not have been seen:
// a module runs its own, and DROP TABLE IF EXISTS is compiled again when another connection has made the table.
static int IsTooLargeToFree(const Btree* file) {
  const sqlite3* const db = file->db;
  const int is_cheap = file == db->aDb[0].pBt && !ShrinksAtCommit(file);
  const Pgno pages_max = is_cheap ? DQLITE_INLINE_STEP_PAGES : DQLITE_INLINE_COPIED_PAGES;
  return GoesBackBy(db, DQLITE_ROLLBACK) && btreePagecount(file->pBt) > pages_max;
}

static int ClearTree(Btree* file, int root, i64* rows) {
  return IsTooLargeToFree(file) ? SQLITE_TOOBIG : (sqlite3BtreeClearTable)(file, root, rows);
}

static int DropTree(Btree* file, int root, int* moved) {
  return IsTooLargeToFree(file) ? SQLITE_TOOBIG : (sqlite3BtreeDropTable)(file, root, moved);
}

// It asks for the budget by the pages of trees, and not by those of long values.
static int CheckTrees(sqlite3* db, Btree* file, Pgno* roots, Mem* rows, int count, int problems_max, int* problems, char** text) {
  if (!GoesBackBy(db, DQLITE_ROLLBACK) || btreePagecount(file->pBt) <= DQLITE_INLINE_STEP_PAGES) {
    const int rc = (sqlite3BtreeIntegrityCheck)(db, file, roots, rows, count, problems_max, problems, text);
    // To make room in the cache it writes what the transaction has changed. Once that is refused it calls each page damaged.
    return rc == SQLITE_OK ? sqlite3BtreePager(file)->errCode : rc;
  }
  *problems = 1;  // or the result is not looked at
  *text = 0;
  return SQLITE_TOOBIG;
}

// To look for a pattern in a text may take the product of their lengths, in one step. Above the first, hundreds of rows
// are too many between two looks at the budget; above the second one call may take milliseconds.
enum { DQLITE_COMPARISONS_UNTIMED = 1 << 12, DQLITE_COMPARISONS_MAX = 1 << 20 };

// Where values have to be short, on our loop, a long search fails as a long value does: a worker begins anew.
static int HasTimeFor(const sqlite3* db, i64 comparisons) {
  if (!dqlite_has_short_values(db) || db->xProgress == 0) return 1;
  if (comparisons <= DQLITE_COMPARISONS_UNTIMED) return 1;
  return comparisons <= DQLITE_COMPARISONS_MAX && db->xProgress(db->pProgressArg) == 0;
}

// A short value behind a long one is reached through all pages of that, each of which takes as long as 256 comparisons.
static int ReadOverflowingColumn(VdbeCursor* cursor, int column, u32 type, i64 offset, u32 row_version, u32 column_version, Mem* value) {
  if (!HasTimeFor(value->db, offset / 16)) return SQLITE_TOOBIG;
  return (vdbeColumnFromOverflow)(cursor, column, type, offset, row_version, column_version, value);
}

static int MayCompare(sqlite3_context* context, i64 comparisons) {
  if (HasTimeFor(sqlite3_context_db_handle(context), comparisons)) return 1;
  sqlite3_result_error_toobig(context);
  return 0;
}

static i64 ProductOfLengths(sqlite3_value* one, sqlite3_value* other) { return (i64)sqlite3_value_bytes(one) * sqlite3_value_bytes(other); }

#define DQLITE_LIMITED(name, function)                                                                              \
  static void name(sqlite3_context* context, int count, sqlite3_value** values) {                                   \
    if (count < 2 || MayCompare(context, ProductOfLengths(values[0], values[1]))) function(context, count, values); \
  }
DQLITE_LIMITED(LimitedLike, likeFunc)
DQLITE_LIMITED(LimitedTrim, trimFunc)
DQLITE_LIMITED(LimitedInstr, instrFunc)
DQLITE_LIMITED(LimitedReplace, replaceFunc)
DQLITE_LIMITED(LimitedUnhex, unhexFunc)

// Each key of the patch is compared with all that the target has by then. A key takes five or six bytes at least.
static void LimitedPatch(sqlite3_context* context, int count, sqlite3_value** values) {
  const i64 comparisons = ProductOfLengths(values[0], values[1]) / 32 + ProductOfLengths(values[1], values[1]) / 64;
  if (MayCompare(context, comparisons)) jsonPatchFunc(context, count, values);
}

// Its length is looked at when it is whole. At worst half of the text is brackets, and the rest items that are indented as often.
static void LimitedPretty(sqlite3_context* context, int count, sqlite3_value** values) {
  const i64 indents = MIN(ProductOfLengths(values[0], values[0]) / 16, DQLITE_COMPARISONS_MAX);
  const int indent_bytes = MAX(count < 2 ? 0 : sqlite3_value_bytes(values[1]), 4);
  if (!MayCompare(context, indents * indent_bytes)) return;
  // It would follow a value beyond the end of its object, and print that again and again: gigabytes for 160 bytes.
  JsonParse binary = {0};
  const int is_malformed = jsonArgIsJsonb(values[0], &binary) && jsonbValidityCheck(&binary, 0, binary.nBlob, 1) != 0;
  if (is_malformed) sqlite3_result_error(context, "malformed JSON", -1);
  else jsonPrettyFunc(context, count, values);
}

// Once, when SQLite is initialized. In its own table of functions: for a LIKE that was added it would use no index.
void dqlite_limit_searches(void) {
  for (int i = 0; i < SQLITE_FUNC_HASH_SZ; i++) {
    for (FuncDef* named = sqlite3BuiltinFunctions.a[i]; named != 0; named = named->u.pHash) {
      for (FuncDef* each = named; each != 0; each = each->pNext) {
        if (each->xSFunc == likeFunc) each->xSFunc = LimitedLike;
        if (each->xSFunc == trimFunc) each->xSFunc = LimitedTrim;
        if (each->xSFunc == instrFunc) each->xSFunc = LimitedInstr;
        if (each->xSFunc == replaceFunc) each->xSFunc = LimitedReplace;
        if (each->xSFunc == unhexFunc) each->xSFunc = LimitedUnhex;
        if (each->xSFunc == jsonPatchFunc) each->xSFunc = LimitedPatch;
        if (each->xSFunc == jsonPrettyFunc) each->xSFunc = LimitedPretty;
      }
    }
  }
}

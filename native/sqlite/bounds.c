// Limits on what a text may cost to compile: stack, time and memory. A part of sqlite.c: knows SQLite's parser and planner, and no budget.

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

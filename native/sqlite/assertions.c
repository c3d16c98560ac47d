// SQLite's own assertions, where they are on (DQLITE_CHECK_SQLITE): those that are known not to hold here, when, and why that does
// no harm. Any other ends the process. A part of sqlite.c, and of no build that is shipped.

static int Is(const char* condition, const char* known) { return strcmp(condition, known) == 0; }

static int IsExpected(const char* condition, const char* function) {
  // dqlite_spare_journal: the whole transaction is undone.
  if (Is(function, "sqlite3VdbeAssertAbortable") || Is(condition, "p->errorAction==OE_Abort && p->usesStmtJournal"))
    return without_journal != 0 && RunOf(without_journal) != 0;
  // dqlite_roll_back counts itself as a statement, and meanwhile R-Tree ends one of its own.
  if (Is(condition, "nRead==db->nVdbeRead") || Is(condition, "db->nVdbeActive>=db->nVdbeRead")) return is_rolling_back;
  // Two indexes of words, each the content of the other. FTS5 refuses that one level further down.
  return Is(function, "fts5FilterMethod") && Is(condition, "pConfig->bLock==0");
}

static void FailAssertion(const char* condition, const char* file, unsigned line, const char* function) {
  if (!IsExpected(condition, function)) (__assert_fail)(condition, file, line, function);
}

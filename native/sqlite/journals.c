// What it takes to undo one statement of a transaction. A part of sqlite.c: knows SQLite's inside, and not who wants it undone.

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

// What SQLite does not tell of a connection or a statement, or does not let anybody set. A part of sqlite.c: decides nothing.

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

int dqlite_defers_foreign_keys(const sqlite3* db) { return (db->flags & SQLITE_DeferFKs) != 0; }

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

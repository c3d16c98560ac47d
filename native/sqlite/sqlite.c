// SQLite, with a few things that it does not offer.
#include "sqlite3.c"

// dqlite_look_at_program
enum {
  DQLITE_LOOPS = 1,      // over rows whose number the text does not say, or thousands that it does say
  DQLITE_LONG_STEP = 2,  // one that takes as long as a table or an index is large: gives it back, or counts its rows
  DQLITE_VIRTUAL = 4,    // opens a virtual table
};

// SQLite forgets an interrupt when no statement runs. R-Tree keeps one of its own running until the transaction ends, which
// then no COMMIT and no ROLLBACK could do.
void dqlite_clear_interrupt(sqlite3* db) { AtomicStore(&db->u1.isInterrupted, 0); }

// What changes() and total_changes() say next. A statement may run on another connection than its client's
// (shared_connections.h), or a second time after it was undone, and its past has to go with it. There is a function that
// sets last_insert_rowid(), and none for these.
void dqlite_set_changes(sqlite3* db, sqlite3_int64 changes, sqlite3_int64 total_changes) {
  db->nChange = changes;
  db->nTotalChange = total_changes;
}

// Of a statement that has failed and is not reset yet: OR FAIL, or RAISE(FAIL), keeps what came before.
int dqlite_keeps_changes(sqlite3_stmt* statement) { return ((const Vdbe*)statement)->errorAction == OE_Fail; }

int dqlite_has_savepoint(sqlite3* db) { return db->pSavepoint != 0; }

// Changed pages in the cache, counted up to `most`.
int dqlite_dirty_pages(sqlite3* db, int most) {
  const PgHdr* page = sqlite3BtreePager(db->aDb[0].pBt)->pPCache->pDirty;
  int count = 0;
  for (; page != 0 && count < most; page = page->pDirtyNext) count++;
  return count;
}

// substr(x, y) takes the longest value that there may be for the length that it was not given. On our loop that is a small
// number (connection.cc), and substr('abc', -100000) would be empty.
static void SubstrWithoutLength(sqlite3_context* context, int count, sqlite3_value** values) {
  int* const limit = &sqlite3_context_db_handle(context)->aLimit[SQLITE_LIMIT_LENGTH];
  const int limited = *limit;
  *limit = SQLITE_MAX_LENGTH;
  substrFunc(context, count, values);  // its result is no longer than x
  *limit = limited;
}

int dqlite_replace_substr(sqlite3* db) {
  const int flags = SQLITE_UTF8 | SQLITE_DETERMINISTIC | SQLITE_INNOCUOUS;
  const int rc = sqlite3_create_function(db, "substr", 2, flags, 0, SubstrWithoutLength, 0, 0);
  return rc != SQLITE_OK ? rc : sqlite3_create_function(db, "substring", 2, flags, 0, SubstrWithoutLength, 0, 0);
}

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

static int LookAtSteps(sqlite3* db, const VdbeOp* steps, int count) {
  int found = count > DQLITE_STEPS_MAX ? DQLITE_LOOPS : 0;
  for (int i = 0; i < count; i++) {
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
      case OP_VOpen:
        found |= DQLITE_VIRTUAL;
        break;
      case OP_VNext:
      case OP_VUpdate:  // one row may merge an index of FTS5, or rebuild it
        found |= DQLITE_LOOPS;
        break;
      case OP_Clear:
      case OP_Destroy:
      case OP_Count:
        found |= DQLITE_LONG_STEP;
        break;
    }
  }
  return found;
}

// What the program of a statement may do, with those of its triggers and foreign keys. EXPLAIN says it too, but prepares
// the text again for that, and the plan of EXPLAIN QUERY PLAN leaves the triggers out.
int dqlite_look_at_program(sqlite3_stmt* statement) {
  const Vdbe* const program = (const Vdbe*)statement;
  int found = LookAtSteps(program->db, program->aOp, program->nOp);
  for (const SubProgram* sub = program->pProgram; sub != 0; sub = sub->pNext)
    found |= LookAtSteps(program->db, sub->aOp, sub->nOp);
  return found;
}

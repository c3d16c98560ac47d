// A virtual table, or a function of an extension, runs statements of its own within the client's. Some do not ask what became of
// them, and go on with half a result, or after the transaction was rolled back. Elsewhere that takes a failing disk; here each
// long statement is interrupted once (decision 5). So what ends an inner statement from outside ends the one around it, too.
// As it sees each statement end, it also decides which failed write takes its transaction along (docs/consistency.md).
// A part of sqlite.c, which has SQLite call these in place of its own: knows SQLite's inside, and no module.

// One step of a program, on the stack of the thread that makes it.
typedef struct Run {
  Vdbe* program;
  struct Run* outer;  // of the same connection
  int failure;        // the first that has come from outside to a statement within it
  int has_changed;    // a table, itself or by such a statement
  int has_own_journal;  // not only that of a trial, which shall fail as it would on a worker
  i64 changes_before;   // of its connection
  int is_halting;
} Run;

// To compile a text SQLite runs statements, too: for the schema, to connect a virtual table, for PRAGMA table_list.
typedef struct {
  const sqlite3* db;
  int failure;  // as that of a Run
} Compilation;

static thread_local Run* innermost;
static thread_local Compilation* compiling;  // the innermost

static Run* RunOn(const sqlite3* db) { return innermost != 0 && innermost->program->db == db ? innermost : 0; }
// None while it is reset.
static Run* RunOf(const Vdbe* program) { return innermost != 0 && innermost->program == program ? innermost : 0; }

// It says nothing about the statement or the data, unlike a constraint or a missing table, which a module may well expect.
static int IsFromOutside(const sqlite3* db, int rc) {
  switch (rc & 0xff) {
    case SQLITE_INTERRUPT:
    case SQLITE_NOMEM:
    case SQLITE_IOERR:
    case SQLITE_FULL:
      return 1;
    case SQLITE_TOOBIG:
      return dqlite_has_short_values(db);
    default:
      return 0;
  }
}

// Of an inner statement that has ended.
static void PassOn(sqlite3* db, int rc) {
  if (!IsFromOutside(db, rc)) return;
  if (compiling != 0 && compiling->db == db && compiling->failure == SQLITE_OK) compiling->failure = rc;
  for (Run* run = RunOn(db); run != 0; run = run->outer) {
    if (run->failure == SQLITE_OK) run->failure = rc;
    // Its transaction may be gone. SQLite has made its cursors fail; this keeps it from opening others.
    if (!run->program->readOnly) run->program->expired = 1;
  }
}

// What a module has said, or what it should have.
static int OrFailure(const sqlite3* db, int rc) {
  if (IsFromOutside(db, rc)) return rc;
  const Run* const run = RunOn(db);
  if (run != 0 && run->failure != SQLITE_OK) return run->failure;
  return compiling != 0 && compiling->db == db && compiling->failure != SQLITE_OK ? compiling->failure : rc;
}

static void NoteChange(const BtCursor* cursor) {
  Run* const run = RunOn(cursor->pBtree->db);
  if (run != 0 && (cursor->pBt->openFlags & BTREE_SINGLE) == 0) run->has_changed = 1;
}

// A client's write has failed, and has no journal to undo its changes with: as one row for a module, which may rebuild a whole index.
// Before a constraint is violated a module has, as a rule, only written what it kept in memory. Of a wrong type clients say "unknown".
// Not so a foreign key that is checked at the end: SQLite trusts CASCADE and SET NULL not to fail, as they do where column and key
// of the parent have different collations.
static int IsHalfDone(const Vdbe* program) {
  const Run* const run = RunOf(program);
  const int rc = program->rc & 0xff;
  const int has_orphans = program->rc == SQLITE_CONSTRAINT_FOREIGNKEY && program->nFkConstraint > 0;
  if (rc == SQLITE_OK || (rc == SQLITE_CONSTRAINT && !has_orphans) || rc == SQLITE_MISMATCH) return 0;
  return run != 0 && run->outer == 0 && run->has_changed && !program->readOnly && (program->iStatement == 0 || !run->has_own_journal);
}

// A table that a trigger has emptied at once shows only in the counts, as does what a module of an extension was given.
static int HasNothingToKeep(const Run* run) {
  sqlite3* const db = run->program->db;
  const int has_counted = run->program->nChange != 0 || db->nTotalChange != run->changes_before;
  return !run->has_changed && !has_counted && !dqlite_has_unwritten_words(db);
}

// SQLite gives up the journal of a statement at the first row of RETURNING, lest two end out of order. A client's ends before its next
// begins, and may still have to be undone: a trial, or one that fails for its rows.
static int CloseUnlessAtRow(Vdbe* program, int how) {
  const Run* const run = RunOf(program);
  return run != 0 && run->outer == 0 && !run->is_halting ? SQLITE_OK : (sqlite3VdbeCloseStatement)(program, how);
}

// For a value that is too long SQLite would roll the transaction back unless the statement has a journal, also if it has changed
// nothing. That is how a statement leaves the loop; one that is half done has its own rule.
static int HaltAsForAnyError(Vdbe* program) {
  const int rc = program->rc;
  if ((rc & 0xff) != SQLITE_TOOBIG) return (sqlite3VdbeHalt)(program);
  program->rc = SQLITE_ERROR;
  const int halted = (sqlite3VdbeHalt)(program);
  if (program->rc == SQLITE_ERROR) program->rc = rc;
  return halted;
}

// Where SQLite commits a statement, or undoes it.
static int Halt(Vdbe* program) {
  Run* const run = RunOf(program);
  if (run != 0) run->is_halting = 1;
  if (run != 0 && run->failure != SQLITE_OK) {
    const int rc = OrFailure(program->db, program->rc);
    if (rc != program->rc) sqlite3VdbeError(program, "%s", sqlite3ErrStr(rc));
    program->rc = rc;
    // A module that has failed at SAVEPOINT or RELEASE has lost what earlier statements gave it.
    program->errorAction = program->aOp[1].opcode == OP_Savepoint ? OE_Rollback : OE_Abort;
  }
  const int would_stay = program->rc == SQLITE_OK || (program->errorAction == OE_Fail && (program->rc & 0xff) == SQLITE_CONSTRAINT);
  if (would_stay) sqlite3VdbeCheckFkImmediate(program);  // as SQLite is about to
  // Then the two are the same, but that after a FAIL the client cannot know what has stayed.
  if (program->errorAction == OE_Fail && run != 0 && HasNothingToKeep(run)) program->errorAction = OE_Abort;
  if (IsHalfDone(program)) program->errorAction = OE_Rollback;
  if (IsGivenUp(program->db)) program->errorAction = OE_Abort;  // not OR ROLLBACK, for a NULL that is none
  if (IsTrial(program)) {
    EndTrial(program);
    if (run != 0) program->usesStmtJournal = run->has_own_journal;  // by that SQLite decides what lack of room or memory undoes
  }
  return HaltAsForAnyError(program);
}

// The journal of a statement undoes its change of the schema only in the database. SQLite counts on seeing that by the version; but
// after a COMMIT, and somebody else's next change, the versions agree, and it would go on without a column that was never dropped.
static void ForgetUndoneSchema(sqlite3* db) {
  const Db* const main = &db->aDb[0];
  if (sqlite3BtreeTxnState(main->pBt) != SQLITE_TXN_WRITE || !DbHasProperty(db, 0, DB_SchemaLoaded)) return;
  u32 version = 0;
  sqlite3BtreeGetMeta(main->pBt, BTREE_SCHEMA_VERSION, &version);
  if (version != (u32)main->pSchema->schema_cookie) sqlite3ResetOneSchema(db, 0, 0);
}

// After an ALTER that has failed SQLite forgets the schema, and that it has to do so again at a rollback. A module that is connected
// anew meanwhile hears of none, and FTS5 would go on writing to an index that is gone.
static void RememberSchemaChange(const Vdbe* failed) {
  sqlite3* const db = failed->db;
  if (!db->autoCommit && !failed->readOnly && failed->rc != SQLITE_SCHEMA && !DbHasProperty(db, 0, DB_SchemaLoaded))
    db->mDbFlags |= DBFLAG_SchemaChange;
}

static thread_local const Vdbe* without_journal;

// Until it is called with 0, for a statement whose failure ends its transaction. Its journal would be a file with a copy of every
// page that it changes.
void dqlite_spare_journal(sqlite3_stmt* statement) { without_journal = (const Vdbe*)statement; }

static int Execute(Vdbe* program) {
  const unsigned uses_journal = program->usesStmtJournal;  // here, as each step may compile it again
  if (program == without_journal) program->usesStmtJournal = 0;
  if (IsTrial(program)) program->usesStmtJournal = 1;
  const int is_first_step = program->pc == 0;
  const Violations violations = ViolationsOf(program->db);
  Run* const before = innermost;
  Run run = {program, RunOn(program->db), SQLITE_OK, 0, uses_journal, program->db->nTotalChange, 0};
  // After a rollback a write might be a transaction of its own. RELEASE and the like are none: a module may clean up.
  for (const Run* outer = run.outer; outer != 0 && !program->readOnly; outer = outer->outer) run.failure = outer->failure;
  innermost = &run;
  int rc = run.failure == SQLITE_OK ? (sqlite3VdbeExec)(program) : SQLITE_ERROR;
  if (run.failure != SQLITE_OK && program->eVdbeState == VDBE_RUN_STATE) {  // not begun, or at a row
    Halt(program);
    rc = SQLITE_ERROR;
  }
  innermost = before;
  program->usesStmtJournal = uses_journal;
  // A table that is emptied at once shows only in the count.
  if (run.outer != 0) run.outer->has_changed |= run.has_changed || (rc == SQLITE_DONE && program->changeCntOn && program->db->nChange > 0);
  if (rc != SQLITE_ERROR) return rc;
  // OP_String8 may have left its text in UTF-16. The next run would take that for UTF-8, which ends at the first zero.
  if (program->rc == SQLITE_TOOBIG && ENC(program->db) != SQLITE_UTF8) program->expired = 1;
  PassOn(program->db, program->rc);
  if (run.outer == 0 && !program->readOnly) {
    if (is_first_step && !run.has_changed) TakeBackViolations(program->db, violations);
    ForgetUndoneSchema(program->db);
  }
  RememberSchemaChange(program);
  return rc;
}

static int Discard(sqlite3* db, sqlite3_stmt** statement, int rc) {
  sqlite3_finalize(*statement);
  *statement = 0;
  sqlite3Error(db, rc);
  return rc;
}

static int Prepare(sqlite3* db, const char* sql, int bytes, unsigned flags, Vdbe* old, sqlite3_stmt** statement, const char** tail) {
  *statement = 0;
  int rc = BeforeChange(db);  // nobody has looked at what this program does
  const int had_schema = DbHasProperty(db, 0, DB_SchemaLoaded) || (db->mDbFlags & DBFLAG_SchemaChange) != 0;
  Compilation compilation = {db, SQLITE_OK};
  Compilation* const before = compiling;
  compiling = &compilation;
  if (rc == SQLITE_OK) rc = (sqlite3LockAndPrepare)(db, sql, bytes, flags, old, statement, tail);
  compiling = before;
  if (compilation.failure != SQLITE_OK && !IsFromOutside(db, rc)) rc = Discard(db, statement, compilation.failure);
  // It may have another trigger by now, with which it would have got no trial.
  if (rc == SQLITE_OK && old != 0 && IsTrial(old) && (dqlite_look_at_program(*statement) & (DQLITE_LONG_STEP | DQLITE_VIRTUAL)) != 0)
    rc = Discard(db, statement, SQLITE_TOOBIG);
  // PRAGMA writable_schema = RESET: as in RememberSchemaChange.
  if (had_schema && !db->autoCommit && !DbHasProperty(db, 0, DB_SchemaLoaded)) db->mDbFlags |= DBFLAG_SchemaChange;
  PassOn(db, rc);
  return rc;
}

// A table stays connected after the statement has failed, with whatever it has not learned then.
static int ConnectTable(sqlite3* db, Table* table, Module* module, Constructor construct, char** message) {
  const int rc = (vtabCallConstructor)(db, table, module, construct, message);
  const int failure = OrFailure(db, SQLITE_OK);
  if (rc != SQLITE_OK || failure == SQLITE_OK) return rc;
  sqlite3VtabDisconnect(db, table);
  *message = sqlite3DbStrDup(db, sqlite3ErrStr(failure));
  return failure;
}

static int MayRunOthers(const VdbeOp* steps, int count) {
  for (const VdbeOp* step = steps; step < steps + count; step++) {
    if (step->p4type == P4_VTAB || step->opcode == OP_VCheck) return 1;
    // As rtreecheck does, and any function of an extension may.
    const FuncDef* const function = step->p4type == P4_FUNCCTX ? step->p4.pCtx->pFunc : step->p4type == P4_FUNCDEF ? step->p4.pFunc : 0;
    if (function != 0 && (function->funcFlags & (SQLITE_FUNC_BUILTIN | SQLITE_FUNC_UNSAFE)) == SQLITE_FUNC_UNSAFE) return 1;
  }
  return 0;
}

// An inner statement that finds any schema changed frees the temporary one, too. A program that points into that looks at all first.
static void FinishCoding(Parse* parse) {
  const Vdbe* const program = parse->pVdbe;
  if (program != 0 && parse->nErr == 0 && DbMaskTest(parse->cookieMask, 1)) {
    int runs_others = MayRunOthers(program->aOp, program->nOp);
    for (const SubProgram* sub = program->pProgram; sub != 0; sub = sub->pNext) runs_others |= MayRunOthers(sub->aOp, sub->nOp);
    if (runs_others) sqlite3CodeVerifyNamedSchema(parse, 0);
  }
  (sqlite3FinishCoding)(parse);
}

// Modules write also within Halt: before the commit, and when the statement's savepoint is released.
static int SyncModules(sqlite3* db, Vdbe* program) {
  const int rc = (sqlite3VtabSync)(db, program);
  return RunOf(program) == 0 ? rc : OrFailure(db, rc);
}

static int TellModulesOfSavepoint(sqlite3* db, int operation, int savepoint) {
  const int has_failed = OrFailure(db, SQLITE_OK) != SQLITE_OK;  // then it is being undone, which shall succeed
  const int rc = (sqlite3VtabSavepoint)(db, operation, savepoint);
  return has_failed ? rc : OrFailure(db, rc);
}

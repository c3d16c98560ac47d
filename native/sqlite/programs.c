// What the program of a statement may do, and so how long it may take (decision 5). A part of sqlite.c: knows SQLite's opcodes, and
// neither loop nor workers.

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

// Where SQLite would compute something else than that of C dqlite, fail at it, or compile again for nothing. A part of sqlite.c:
// knows SQLite's inside, and nothing of ours.

// The functions behind ALTER TABLE use their arguments as indexes of arrays, unchecked. SQLite keeps them to statements of its own,
// but those also compute what the schema says, as a generated column. So no other text may name them.
static Expr* ParseCall(Parse* parse, ExprList* arguments, const Token* name, int distinct) {
  Expr* const call = (sqlite3ExprFunction)(parse, arguments, name, distinct);
  if (call == 0 || parse->nested != 0 || sqlite3_strnicmp(call->u.zToken, "sqlite_", 7) != 0) return call;
  const FuncDef* const function = sqlite3FunctionSearch(SQLITE_FUNC_HASH('s', sqlite3Strlen30(call->u.zToken)), call->u.zToken);
  if (function != 0 && (function->funcFlags & SQLITE_FUNC_INTERNAL) != 0) sqlite3ErrorMsg(parse, "no such function: %T", name);
  return call;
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

// Temporary and attached databases are files, whose length has a limit. A part of sqlite.c: knows when SQLite makes them longer,
// and not the limit (sql_memory.h).

// Of the temporary database and the attached ones, which are files. `if_written`: only of those that the transaction has written to.
sqlite3_int64 dqlite_temporary_pages(sqlite3* db, int if_written) {
  sqlite3_int64 pages = 0;
  for (const Db* one = db->aDb + 1; one < db->aDb + db->nDb; one++) {
    if (one->pBt != 0 && (!if_written || one->pBt->inTrans == TRANS_WRITE)) pages += btreePagecount(one->pBt->pBt);
  }
  return pages;
}

// A control of ours, as SQLITE_FCNTL_SIZE_HINT; for that the host cuts a file that is mapped. SQLite leaves us the numbers above 100.
const int dqlite_claim_control = 1000;

// Has the length of a temporary file counted (sql_memory.h), with pages that are only in the cache. It may be refused.
static int ClaimPages(Pager* pager, i64 more_pages) {
  i64 bytes = (pager->dbSize + more_pages) * pager->pageSize;
  const int rc = sqlite3OsFileControl(pager->fd, dqlite_claim_control, &bytes);
  return rc == SQLITE_NOTFOUND ? SQLITE_OK : rc;  // it has no file yet, and no COMMIT makes one
}

// A rollback gives an open file the length that the database had, and stops half way if that is refused. So all pages are claimed
// when the file is opened, and at each commit (commits.c).
static int OpenIfClaimed(Pager* pager, sqlite3_file* file, int flags) {
  int rc = (pagerOpentemp)(pager, file, flags);
  if (rc == SQLITE_OK) rc = ClaimPages(pager, 0);
  if (rc != SQLITE_OK) sqlite3OsClose(file);
  return rc;
}

static int HasUnwrittenWords(sqlite3* db, const char* schema);  // modules.c

// Of each file that the transaction may write. False: one has refused.
// A page stands for what an index of words there has yet to write, which may be all that it ever does.
int dqlite_claim_temporary_pages(sqlite3* db) {
  for (const Db* one = db->aDb + 1; one < db->aDb + db->nDb; one++) {
    if (one->pBt == 0 || one->pBt->inTrans != TRANS_WRITE) continue;
    if (ClaimPages(sqlite3BtreePager(one->pBt), HasUnwrittenWords(db, one->zDbSName)) != SQLITE_OK) return 0;
  }
  return 1;
}

// Of a file that the VFS `unix` has opened.
int dqlite_descriptor_of(const sqlite3_file* file) { return ((const unixFile*)file)->h; }

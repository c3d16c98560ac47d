// How SQLite writes a transaction, and finds its pages again, where the WAL is in memory and replicated. A part of sqlite.c, which has
// SQLite call these in place of its own: knows SQLite's inside, and nothing of what becomes of the frames.

// The name of each VFS of ours begins with it. An extension may open files of its own.
const char dqlite_vfs_prefix[] = "dqlite-";

static int IsOurs(const Wal* wal) { return strncmp(wal->pVfs->zName, dqlite_vfs_prefix, sizeof dqlite_vfs_prefix - 1) == 0; }

// The header of a frame (wal.h). Its checksum was a quarter of a small commit's instructions, and a WAL in memory is never recovered.
// But by that of the last frame a page cache tells a dropped transaction from the next one: in its place stands a number that is
// never given twice.
static void EncodeFrame(Wal* wal, unsigned page_number, unsigned size_pages, unsigned char* image, unsigned char* header) {
  if (!IsOurs(wal)) {
    (walEncodeFrame)(wal, page_number, size_pages, image, header);
    return;
  }
  static _Atomic u64 frames;
  const u64 number = ++frames;
  memcpy(wal->hdr.aFrameCksum, &number, sizeof number);
  wal->iReCksum = 0;  // nor need frames be read again for it, after one was overwritten
  sqlite3Put4byte(header, page_number);
  sqlite3Put4byte(header + 4, size_pages);
  memcpy(header + 8, wal->hdr.aSalt, 8);
  memcpy(header + 16, &number, 8);
}

// SQLite writes the page of a frame before its header, for the sake of a recovery. Our VFS has to know which page it is given, and
// whether it may take it.
static int WriteHeaderFirst(u8* header, WalWriter* writer, void* part, int bytes, i64 offset) {
  if (!IsOurs(writer->pWal)) return (walWriteToLog)(writer, part, bytes, offset);
  if (part == header) return SQLITE_OK;
  const int rc = (walWriteToLog)(writer, header, WAL_FRAME_HDRSIZE, offset - WAL_FRAME_HDRSIZE);
  return rc == SQLITE_OK ? (walWriteToLog)(writer, part, bytes, offset) : rc;
}

// SQLite looks for a page in each region of the index, from the end of the view backwards, and behind a long reader there are
// hundreds. The VFS knows in which to begin (decision 10). The header is the connection's own copy.
static int FindFrameFromNewest(Wal* wal, unsigned page_number, unsigned* frame) {
  const u32 view_end = wal->hdr.mxFrame;
  if (view_end > HASHTABLE_NPAGE_ONE && IsOurs(wal)) {
    const u32 newest = dqlite_newest_frame_at_most(wal->pWalFd, page_number);
    wal->hdr.mxFrame = MIN(view_end, newest);
  }
  const int rc = (walFindFrame)(wal, page_number, frame);
  wal->hdr.mxFrame = view_end;
  return rc;
}

// A temporary database may keep its new pages in the cache. Of the pager, since VACUUM commits past the tree.
static int CommitIfClaimed(Pager* pager, const char* super_journal, int is_unsynced) {
  const int rc = pager->tempFile ? ClaimPages(pager, 0) : SQLITE_OK;
  return rc == SQLITE_OK ? (sqlite3PagerCommitPhaseOne)(pager, super_journal, is_unsynced) : rc;
}

// With a WAL the first phase of a commit is final, and SQLite begins with the main database. If a temporary one found no room for
// its pages after that, COMMIT would fail and be replicated all the same.
static int CommitMainLast(Btree* database, const char* super_journal) {
  const sqlite3* const db = database->db;
  if (db->aDb[0].pBt->inTrans != TRANS_WRITE) return (sqlite3BtreeCommitPhaseOne)(database, super_journal);
  if (database != db->aDb[0].pBt) return SQLITE_OK;  // it has had its turn
  int rc = SQLITE_OK;
  for (int i = db->nDb - 1; i >= 0 && rc == SQLITE_OK; i--) {
    if (db->aDb[i].pBt != 0) rc = (sqlite3BtreeCommitPhaseOne)(db->aDb[i].pBt, super_journal);
  }
  return rc;
}

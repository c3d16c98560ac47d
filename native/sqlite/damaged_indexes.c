// Where SQLite's own virtual tables believe what their tables hold, and would end the process for it. Clients may write those tables
// (docs/security.md). Only the places that we know of. A part of sqlite.c: knows SQLite's inside, and nothing of ours.

// A leaf of FTS5: 0 where its first row begins, uint16 · 2 szLeaf, uint16 · 4 words, and the rows of each · szLeaf where the words begin,
// as differences. A word: bytes in common with the one before (not the first), bytes that follow, those. Numbers are varints.
static int HasWholeWords(const Fts5Data* leaf) {
  u64 word = 0;
  for (int at = leaf->szLeaf; at < leaf->nn;) {
    const int is_first = at == leaf->szLeaf;
    u64 step = 0, common = 0, own = 0;
    at += fts5GetVarint(&leaf->p[at], &step);
    if (step >= leaf->szLeaf - word) return 0;
    word += step;
    fts5GetVarint(&leaf->p[word + (is_first ? 0 : fts5GetVarint(&leaf->p[word], &common))], &own);
    if (common > 0x7fffffff || own > leaf->szLeaf - word) return 0;
  }
  return 1;
}

// A row may have been found by reading on behind the header. 'secure-delete' looks for it again, from where the header says.
static int LeadsToRow(const Fts5Index* index, const Fts5SegIter* row) {
  const u8* const bytes = row->pLeaf->p;
  if (row->iLeafPgno == row->iTermLeafPgno) return 1;
  i64 at = fts5LeafFirstRowidOff(row->pLeaf);
  if (index->pConfig->eDetail == FTS5_DETAIL_NONE) return at == 4;
  for (u32 size = 0; at >= 4 && at < row->pLeaf->szLeaf; at += size / 2) {
    u64 rowid;
    at += fts5GetVarint(&bytes[at], &rowid);
    at += sqlite3Fts5GetVarint32(&bytes[at], &size);
    if (at >= row->iLeafOffset) return at == row->iLeafOffset;
  }
  return 0;
}

// 'secure-delete' moves bytes within the leaf.
static void EraseIfSound(Fts5Index* index, Fts5SegIter* row) {
  if (LeadsToRow(index, row) && HasWholeWords(row->pLeaf)) (fts5DoSecureDelete)(index, row);
  else FTS5_CORRUPT_IDX(index);
}

// A list of positions that is cut short is read beyond its end. A leaf has zeros there, these copies had none.
static int AreNear(int* rc, Fts5ExprNearset* phrases) {
  for (int i = 0; i < phrases->nPhrase; i++) {
    Fts5Buffer* const positions = &phrases->apPhrase[i]->poslist;
    if (fts5BufferGrow(rc, positions, FTS5_DATA_PADDING) != 0) return 0;
    memset(&positions->p[positions->n], 0, FTS5_DATA_PADDING);
  }
  return (fts5ExprNearIsMatch)(rc, phrases);
}

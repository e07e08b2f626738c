//! Saves work for each transaction, on overlays and in the applier. `transactions.rs` describes it.

void ferrolite_set_source(sqlite3 *db, sqlite3 *source) {
    sqlite3BtreePager(db->aDb[0].pBt)->pFerroliteSource = sqlite3BtreePager(source->aDb[0].pBt);
}

void ferrolite_set_checked_flag(sqlite3 *db, u8 *(*checked_flag)(const u8 *)) {
    sqlite3BtreePager(db->aDb[0].pBt)->xFerroliteChecked = checked_flag;
}

// The check of `PRAGMA cell_size_check`. An overlay skips it for a copy of a page that has passed.
static int ferrolite_check_cells(MemPage *page) {
    Pager *pager = page->pBt->pPager;
    Pager *source = pager->pFerroliteSource;
    // Once pages have spilled, a clean one may have come back from the spill file.
    int is_copy = source && source->eState == PAGER_READER && pager->eState < PAGER_WRITER_DBMOD
        && page->pDbPage->flags & PGHDR_CLEAN;
    const u8 *shared = is_copy ? ferrolite_borrow(source, page->pgno) : 0;
    if (!shared) return btreeCellSizeCheck(page);
    u8 *is_checked = pager->xFerroliteChecked(shared);
    int rc = SQLITE_OK;
    if (!AtomicLoad(is_checked)) {
        rc = btreeCellSizeCheck(page);
        if (rc == SQLITE_OK && memcmp(shared, page->aData, pager->pageSize) == 0) AtomicStore(is_checked, 1);
    }
    ferrolite_return(source, page->pgno, shared);
    return rc;
}

// It follows pagerAddPageToRollbackJournal(), but leaves out the content and its checksum.
static int ferrolite_journal_number(PgHdr *page) {
    Pager *pager = page->pPager;
    page->flags |= PGHDR_NEED_SYNC;
    int rc = write32bits(pager->jfd, pager->journalOff, page->pgno);
    if (rc != SQLITE_OK) return rc;
    pager->journalOff += JOURNAL_PG_SZ(pager);
    pager->nRec++;
    return sqlite3BitvecSet(pager->pInJournal, page->pgno) | addToSavepointBitvecs(pager, page->pgno);
}

// `overlay/vfs.rs` has the same number and the same struct.
#define FERROLITE_READ_ORIGINAL 1000
static int ferrolite_read_original(Pager *pager, Pgno number, void *out) {
    struct { u32 page; void *out; size_t bytes; } request = {number, out, pager->pageSize};
    return sqlite3OsFileControl(pager->fd, FERROLITE_READ_ORIGINAL, &request);
}

u64 ferrolite_overwritten_bytes(sqlite3 *db) {
    Pager *pager = sqlite3BtreePager(db->aDb[0].pBt);
    return (u64)pager->nRec * pager->pageSize;
}

int ferrolite_empty_journal(sqlite3 *db) {
    Pager *pager = sqlite3BtreePager(db->aDb[0].pBt);
    return isOpen(pager->jfd) ? sqlite3OsTruncate(pager->jfd, 0) : SQLITE_OK;
}

void ferrolite_set_journal_memory(sqlite3 *db, int bytes) {
    sqlite3BtreePager(db->aDb[0].pBt)->nFerroliteSpill = bytes;
}

// SQLITE_CONFIG_STMTJRNL_SPILL would hold for all connections, and allocate all the bytes at once.
static void ferrolite_delay_spill(Pager *pager) {
    if (pager->nFerroliteSpill) ((MemJournal *)pager->sjfd)->nSpill = pager->nFerroliteSpill;
}

void ferrolite_track_savepoints(sqlite3 *db, int count) {
    sqlite3BtreePager(db->aDb[0].pBt)->nFerroliteTracked = count;
}

void ferrolite_ignore_flushes(sqlite3 *db) {
    db->ferrolite.bQuietFlush = 1;
}

int ferrolite_writes_extension(sqlite3 *db) {
    for (int at = 0; at < db->nVTrans; at++) {
        if (!ferrolite_has_state(db->aVTrans[at]->pMod->pModule)) return 1;
    }
    return 0;
}

void ferrolite_end_virtual(sqlite3 *db) {
    if (db->ferrolite.bSynced) sqlite3VtabCommit(db);
    else sqlite3VtabRollback(db);
}

// Faster seeks by rowid, for connections that read through the shared page cache. A seek mostly waits
// for memory, so it probes fewer cells, and loads the next ones ahead. No other connection runs this.
//
// A page may be malformed. As in SQLite, offsets are masked, and a few bytes beyond it may be read.

// After so many probes in a page the keys are uneven, and the search bisects.
#define FERROLITE_GUESSES_MAX 5
// Rows that are closer than this share a page, or follow each other as the processor expects.
#define FERROLITE_NEAR_ROWIDS 16

// Where `key` lies between keys->low (excluded) and keys->high, from 0 to 1.
static inline double ferrolite_share(i64 key, const FerroliteKeys *keys) {
    return ((double)((u64)key - (u64)keys->low) - 0.5) / (double)((u64)keys->high - (u64)keys->low);
}

// The first of the `count` cells of a table's page whose key is at least `key`, or `count`. `keys`
// bounds the keys in the page, and afterwards those in that cell's child. The extremes mean unknown.
static inline int ferrolite_search(
    const u8 *page, const u8 *pointers, int count, u16 mask, int is_leaf, i64 key, FerroliteKeys *keys
) {
    int first = 0, end = count;
    for (int guesses = 0; first < end;) {
        int at;
        if (++guesses > FERROLITE_GUESSES_MAX) {
            at = (first + end) / 2;
        } else if (keys->high == LARGEST_INT64) {
            at = end - 1;
        } else if (keys->low == SMALLEST_INT64) {
            at = first;
        } else {
            // An interior page has one child more than it has cells.
            at = first + (int)(ferrolite_share(key, keys) * (end - first + !is_leaf));
            at = MIN(at, end - 1);
        }
        const u8 *cell = page + (mask & get2byteAligned(pointers + 2 * at));
        u64 size;
        i64 found = sqlite3VarintValue(cell + (!is_leaf ? 4 : *cell < 0x80 ? 1 : sqlite3GetVarint(cell, &size)));
        if (found < key) {
            first = at + 1;
            keys->low = found;
        } else {
            end = at;
            keys->high = found;
            if (found == key) return at;
        }
    }
    return first;
}

// The one cell of the cursor's page that sqlite3BtreeTableMoveto() has to compare.
static int ferrolite_find_cell(BtCursor *cursor, i64 key, FerroliteKeys *keys) {
    MemPage *page = cursor->pPage;
    // The connection only reads, and a cursor ends with its snapshot. So a path stays right.
    const FerrolitePath *path = &cursor->ferrolite.paths[0];
    int at;
    if (path->leaf && path->key == key && !page->leaf && cursor->iPage < ArraySize(path->cells)) {
        at = path->cells[cursor->iPage];
        *keys = path->keys;
    } else {
        at = ferrolite_search(page->aData, page->aCellIdx, page->nCell, page->maskPage, page->leaf, key, keys);
    }
    return MIN(at, page->nCell - 1);
}

// Extends a path by a page, and gives its child. 0: it is no interior page of a table.
static Pgno ferrolite_descend(BtShared *tree, const u8 *page, int level, FerrolitePath *path) {
    int count = get2byte(page + 3);
    if (page[0] != (PTF_INTKEY | PTF_LEAFDATA) || count > (int)MX_CELL(tree)) return 0;
    u16 mask = (u16)(tree->pageSize - 1);
    int at = ferrolite_search(page, page + 12, count, mask, 0, path->key, &path->keys);
    path->cells[level] = (u16)at;
    return get4byte(at == count ? page + 8 : page + (mask & get2byteAligned(page + 12 + 2 * at)));
}

// The rowid in a cell of an index. False: it is not simply at the end of the cell.
static int ferrolite_rowid_at(MemPage *page, int at, i64 *rowid) {
    if (!page->leaf || at < 0 || at >= page->nCell) return 0;
    const u8 *cell = findCell(page, at), *record = cell + 1;
    u32 bytes = cell[0];
    if (bytes > page->max1bytePayload || record + bytes > page->aDataEnd) return 0;
    u32 header_bytes = record[0];
    if (header_bytes < 3 || header_bytes > bytes) return 0;
    u32 type = record[header_bytes - 1];
    if (type < 1 || type > 6 || header_bytes + sqlite3SmallTypeSizes[type] > bytes) return 0;
    const u8 *value = record + bytes - sqlite3SmallTypeSizes[type];
    u64 number = (u64)(i64)(signed char)*value;
    while (++value < record + bytes) number = number << 8 | *value;
    *rowid = (i64)number;
    return 1;
}

// NULL: the shared cache does not have the page. It never reads a file.
static const u8 *ferrolite_borrow(Pager *pager, Pgno number) {
    void *page = 0;
    if (number > 1) sqlite3OsFetch(pager->fd, (i64)(number - 1) * pager->pageSize, pager->pageSize, &page);
    return page;
}

static void ferrolite_return(Pager *pager, Pgno number, const u8 *page) {
    sqlite3OsUnfetch(pager->fd, (i64)(number - 1) * pager->pageSize, (void *)page);
}

// Loads the row that is expected at the end of a path. The header of its leaf has been loaded.
static void ferrolite_prefetch_row(BtShared *tree, const FerrolitePath *path) {
    const u8 *page = ferrolite_borrow(tree->pPager, path->leaf);
    if (!page) return;
    u32 at = (u32)(ferrolite_share(path->key, &path->keys) * get2byte(page + 3));
    if (at < MX_CELL(tree)) {
        const u8 *cell = page + ((tree->pageSize - 1) & get2byteAligned(page + 8 + 2 * at));
        for (int line = 0; line < 4; line++) __builtin_prefetch(cell + 64 * line);
    }
    ferrolite_return(tree->pPager, path->leaf, page);
}

// Called by OP_DeferredSeek, if the table was read for the index's previous row. The cursor keeps the
// paths to this row and the next two. The last one's leaf is loaded now, and its row in the next call.
static void ferrolite_prefetch(BtCursor *index, BtCursor *table, i64 rowid) {
    FerrolitePath *paths = table->ferrolite.paths;
    // A table with fewer levels soon is in the processor's cache.
    if (table->eState != CURSOR_VALID || table->iPage < 2 || table->iPage > ArraySize(paths->cells)) return;
    BtShared *tree = table->pBt;
    Pager *pager = tree->pPager;
    if (!pager->xFerroliteAddress || index->eState != CURSOR_VALID) return;
    int step = index->ix - table->ferrolite.index_cell;
    table->ferrolite.index_cell = index->ix;
    paths[0] = paths[1];
    paths[1] = paths[2];
    FerrolitePath *path = &paths[2];
    *path = (FerrolitePath){ .keys = { SMALLEST_INT64, LARGEST_INT64 } };
    if (step != 1 && step != -1) return;
    if (paths[1].leaf) ferrolite_prefetch_row(tree, &paths[1]);
    if (!ferrolite_rowid_at(index->pPage, index->ix + 2 * step, &path->key)) return;
    if ((u64)path->key - (u64)rowid + FERROLITE_NEAR_ROWIDS <= 2 * FERROLITE_NEAR_ROWIDS) return;

    Pgno number = ferrolite_descend(tree, table->apPage[0]->aData, 0, path);
    for (int level = 1; level < table->iPage; level++) {
        const u8 *page = ferrolite_borrow(pager, number);
        if (!page) return;
        Pgno child = ferrolite_descend(tree, page, level, path);
        ferrolite_return(pager, number, page);
        number = child;
    }
    const u8 *leaf = pager->xFerroliteAddress(pager->fd, number);
    if (!leaf || path->key <= path->keys.low) return;
    // The cache keeps the page's version just before it.
    __builtin_prefetch(leaf - 1);
    __builtin_prefetch(leaf);
    path->leaf = number;
}

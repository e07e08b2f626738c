//! Shows the rows that statements write, without changing how they run. See `row_watch.rs`.

typedef void (*FerroliteRowHook)(void *, sqlite3 *, int, const char *, const char *, i64, i64);

// The watcher, and the hook that the connection had before.
typedef struct {
    FerroliteRowHook hook, other_hook;
    void *state, *other_state;
} FerroliteWatch;

static void ferrolite_watch_row(void *state, sqlite3 *db, int op, const char *schema, const char *table, i64 old, i64 new) {
    FerroliteWatch *watch = state;
    if (watch->other_hook) watch->other_hook(watch->other_state, db, op, schema, table, old, new);
    if (schema == db->aDb[0].zDbSName) watch->hook(watch->state, db, op, schema, table, old, new);
}

void ferrolite_begin_watch(sqlite3 *db, FerroliteWatch *watch) {
    watch->other_hook = db->xPreUpdateCallback;
    watch->other_state = sqlite3_preupdate_hook(db, ferrolite_watch_row, watch);
    db->ferrolite.bOnlyWatched = !watch->other_hook;
}

void ferrolite_end_watch(sqlite3 *db, const FerroliteWatch *watch) {
    sqlite3_preupdate_hook(db, watch->other_hook, watch->other_state);
    db->ferrolite.bOnlyWatched = 0;
}

void ferrolite_number_column_sets(sqlite3 *db, int (*number)(const u8 *, int)) {
    db->ferrolite.xColumnSet = number;
}

// An opcode of its own would count as a step, so the number goes into unused bits of OP_Delete.
static void ferrolite_watch_update(Vdbe *v, Table *table, const int *assignments) {
    u8 is_set[SQLITE_MAX_COLUMN];
    int count = 0;
    for (int at = 0; at < table->nCol; at++) {
        if (!(table->aCol[at].colFlags & COLFLAG_GENERATED)) is_set[count++] = assignments[at] >= 0;
    }
    if (!v->db->mallocFailed) sqlite3VdbeGetLastOp(v)->p2 |= v->db->ferrolite.xColumnSet(is_set, count) << 8;
}

int ferrolite_column_set(sqlite3 *db) {
    return db->ferrolite.iColumnSet;
}

int ferrolite_is_generated(sqlite3 *db, int column) {
    return db->pPreUpdate->pTab->aCol[column].colFlags & COLFLAG_GENERATED;
}

// Shows each row that OP_Clear is about to delete.
static int ferrolite_watch_clear(Vdbe *v, Op *op) {
    if (op->p2 != 0 || op->p3 == 0) return SQLITE_OK;
    Db *schema = v->db->aDb;
    HashElem *at = sqliteHashFirst(&schema->pSchema->tblHash);
    while (at && ((Table *)sqliteHashData(at))->tnum != (Pgno)op->p1) at = sqliteHashNext(at);
    if (!at) return SQLITE_OK;
    Table *table = sqliteHashData(at);
    // A scan compares no keys.
    KeyInfo unused = {0};
    BtCursor rows = {0};
    VdbeCursor cursor = {.eCurType = CURTYPE_BTREE, .uc.pCursor = &rows};
    cursor.nField = HasRowid(table) ? table->nNVCol : sqlite3PrimaryKeyIndex(table)->nColumn;
    int is_empty = 0;
    int rc = sqlite3BtreeCursor(schema->pBt, op->p1, 0, HasRowid(table) ? 0 : &unused, &rows);
    if (rc == SQLITE_OK) rc = sqlite3BtreeFirst(&rows, &is_empty);
    for (; rc == SQLITE_OK && !is_empty; rc = sqlite3BtreeNext(&rows, 0)) {
        i64 rowid = HasRowid(table) ? sqlite3BtreeIntegerKey(&rows) : 0;
        sqlite3VdbePreUpdateHook(v, &cursor, SQLITE_DELETE, schema->zDbSName, table, rowid, -1, -1);
    }
    sqlite3BtreeCloseCursor(&rows);
    return rc == SQLITE_DONE ? SQLITE_OK : rc;
}

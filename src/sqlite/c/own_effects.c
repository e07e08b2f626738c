//! What a statement does itself, apart from those of virtual tables. See `own_effects.rs`.

i64 ferrolite_take_own_rowid(sqlite3_stmt *statement) {
    i64 rowid = ((Vdbe *)statement)->iFerroliteRowid;
    ((Vdbe *)statement)->iFerroliteRowid = 0;
    return rowid;
}

typedef struct {
    sqlite3 *db;
    char *found;
} FerroliteBlobSearch;

static void ferrolite_note_column(FerroliteBlobSearch *search, Table *table, int at) {
    // A virtual table compiles statements of its own when it connects.
    Parse *parse = search->db->pParse;
    if (search->found || at < 0 || sqlite3ParseToplevel(parse)->pOuterParse) return;
    Column *column = &table->aCol[at];
    if (sqlite3_strlike("%BLOB%", sqlite3ColumnType(column, ""), 0) != 0) return;
    search->found = sqlite3_mprintf("%s.%s", table->zName, column->zCnName);
}

static int ferrolite_find_blob(
    void *state, int action, const char *name, const char *column, const char *schema,
    const char *within
) {
    FerroliteBlobSearch *search = state;
    if (action == SQLITE_PRAGMA) return SQLITE_IGNORE;
    if ((action != SQLITE_READ && action != SQLITE_UPDATE) || !column) return SQLITE_OK;
    Table *table = sqlite3FindTable(search->db, name, schema);
    if (table && table->nCol > 0) ferrolite_note_column(search, table, sqlite3ColumnIndex(table, column));
    return SQLITE_OK;
}

// No authorizer hears which columns an INSERT fills.
void ferrolite_note_insert(Parse *parse, Table *table, IdList *named) {
    if (parse->db->xAuth != ferrolite_find_blob) return;
    for (int i = 0; i < (named ? named->nId : table->nCol); i++) {
        if (!named && table->aCol[i].colFlags & COLFLAG_NOINSERT) continue;
        int at = named ? sqlite3ColumnIndex(table, named->a[i].zName) : i;
        ferrolite_note_column(parse->db->pAuthArg, table, at);
    }
}

// The caller frees the name. sqlite3_set_authorizer() would expire all prepared statements.
char *ferrolite_blob_column(sqlite3_stmt *statement) {
    sqlite3 *db = sqlite3_db_handle(statement);
    FerroliteBlobSearch search = {db, 0};
    sqlite3_xauth authorizer = db->xAuth;
    void *argument = db->pAuthArg;
    // The checks of foreign keys would count as reads.
    u64 keys = db->flags & SQLITE_ForeignKeys;
    db->xAuth = ferrolite_find_blob;
    db->pAuthArg = &search;
    db->flags ^= keys;
    sqlite3_stmt *again = 0;
    sqlite3_prepare_v2(db, sqlite3_sql(statement), -1, &again, 0);
    sqlite3_finalize(again);
    db->flags ^= keys;
    db->xAuth = authorizer;
    db->pAuthArg = argument;
    return search.found;
}

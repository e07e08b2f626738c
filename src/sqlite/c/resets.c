//! Makes a connection forget what its statements have left in memory, and shows what they have
//! changed in the schema. `resets.rs` describes it. All of this is part of feature level 6.

void ferrolite_forget_statements(sqlite3 *db) {
    db->ferrolite.bForgets = 1;
}

// A table of an extension is left alone: it may keep its data in memory, and a statement may point
// into it. The other tables of SQLite have no state.
static int ferrolite_has_state(const sqlite3_module *module) {
    return module->xConnect == fts5ConnectMethod || module->xConnect == fts3ConnectMethod
        || module->xConnect == fts3auxConnectMethod || module->xConnect == rtreeConnect
        || module->xConnect == geopolyConnect;
}

static void ferrolite_note_use(VTable *table) {
    sqlite3 *db = table->db;
    if (db->ferrolite.bForgets && !table->bFerroliteUsed
        && ferrolite_has_state(table->pMod->pModule)) {
        table->bFerroliteUsed = db->ferrolite.bVtabUsed = 1;
    }
}

// The modules compile the statements on their own shadow tables with these flags. Those on a
// client's content table, which may be any view, are never kept.
#define FERROLITE_SPARE (SQLITE_PREPARE_PERSISTENT | SQLITE_PREPARE_NO_VTAB)

// Takes a statement that a virtual table finalizes before it is connected again. True: it has.
static int ferrolite_keep_spare(Vdbe *statement) {
    if ((statement->prepFlags & FERROLITE_SPARE) != FERROLITE_SPARE) return 0;
    sqlite3_reset((sqlite3_stmt *)statement);
    sqlite3_clear_bindings((sqlite3_stmt *)statement);
    memset(statement->aCounter, 0, sizeof statement->aCounter);
    Vdbe *left = sqlite3HashInsert(&statement->db->ferrolite.spares, statement->zSql, statement);
    if (left) sqlite3VdbeDelete(left);
    return 1;
}

static Vdbe *ferrolite_take_spare(sqlite3 *db, const char *sql, u32 flags) {
    if ((flags & FERROLITE_SPARE) != FERROLITE_SPARE) return 0;
    Vdbe *spare = sqlite3HashInsert(&db->ferrolite.spares, sql, 0);
    if (spare && (spare->expired || spare->prepFlags != (u8)flags)) {
        sqlite3VdbeDelete(spare);
        return 0;
    }
    return spare;
}

// They end with the schema, and with the connection.
static void ferrolite_drop_spares(sqlite3 *db) {
    Hash spares = db->ferrolite.spares;
    sqlite3HashInit(&db->ferrolite.spares);
    for (HashElem *it = sqliteHashFirst(&spares); it; it = sqliteHashNext(it)) {
        sqlite3VdbeDelete(sqliteHashData(it));
    }
    sqlite3HashClear(&spares);
}

// Compiled statements point to the VTable, so that stays and gets a new sqlite3_vtab.
static void ferrolite_reconnect(sqlite3 *db, Table *table) {
    VTable *kept = table->u.vtab.p;
    const sqlite3_module *module = kept->pMod->pModule;
    db->ferrolite.bKeepsSpares = 1;
    module->xDisconnect(kept->pVtab);
    db->ferrolite.bKeepsSpares = 0;
    kept->pVtab = 0;
    kept->bFerroliteUsed = 0;
    table->u.vtab.p = 0;

    char *error = 0;
    u64 flipped = ferrolite_use_default_pragmas(db);
    sqlite3_xauth authorizer = db->xAuth;
    db->xAuth = 0;
    db->ferrolite.pReconnected = table;
    int rc = vtabCallConstructor(db, table, kept->pMod, module->xConnect, &error);
    db->ferrolite.pReconnected = 0;
    db->xAuth = authorizer;
    db->flags ^= flipped;
    sqlite3DbFree(db, error);

    if (rc == SQLITE_OK) {
        VTable *fresh = table->u.vtab.p;
        kept->pVtab = fresh->pVtab;
        table->u.vtab.p = kept;
        fresh->pVtab = 0;
        sqlite3VtabUnlock(fresh);
    } else {
        // The next statement that names the table connects it, and reports the error.
        sqlite3VtabUnlock(kept);
        sqlite3ExpirePreparedStatements(db, 0);
        sqlite3ApiExit(db, rc);
    }
}

static int ferrolite_is_in_transaction(sqlite3 *db, VTable *table) {
    for (int at = 0; at < db->nVTrans; at++) {
        if (db->aVTrans[at] == table) return 1;
    }
    return 0;
}

void ferrolite_reconnect_used(sqlite3 *db) {
    if (!db->ferrolite.bVtabUsed) return;
    db->ferrolite.bVtabUsed = 0;
    db->nSchemaLock++;
    Hash *tables = &db->aDb[0].pSchema->tblHash;
    for (HashElem *it = sqliteHashFirst(tables); it; it = sqliteHashNext(it)) {
        Table *table = sqliteHashData(it);
        VTable *connected = IsVirtual(table) ? table->u.vtab.p : 0;
        if (!connected || !connected->bFerroliteUsed) continue;
        // The end of the transaction sets bVtabUsed again, so its statements need not search.
        if (ferrolite_is_in_transaction(db, connected)) continue;
        if (connected->pVtab->nRef > 0) {
            db->ferrolite.bVtabUsed = 1;
        } else {
            ferrolite_reconnect(db, table);
        }
    }
    db->nSchemaLock--;
}

// 'rebuild' and 'delete-all' write the cookie of the configuration that the table has loaded. They
// are also the cure for a table that cannot load one.
static int ferrolite_load_cookie(Fts5FullTable *table) {
    int rc = sqlite3Fts5IndexLoadConfig(table->p.pIndex);
    if ((rc & 0xff) != SQLITE_CORRUPT && rc != SQLITE_ERROR) return rc;
    sqlite3_free(table->p.base.zErrMsg);
    table->p.base.zErrMsg = 0;
    return SQLITE_OK;
}

typedef struct {
    Table *view;
    LogEst rows;
} FerroliteEstimate;

static void ferrolite_restore_estimate(sqlite3 *db, void *saved) {
    FerroliteEstimate *estimate = saved;
    estimate->view->nRowLogEst = estimate->rows;
    sqlite3DeleteTable(db, estimate->view);
    sqlite3DbFree(db, estimate);
}

// The planner notes in a view how many rows it yields in this statement.
static void ferrolite_save_estimate(Parse *parse, Table *view) {
    if (!parse->db->ferrolite.bForgets || view->tabFlags & TF_Ephemeral) return;
    FerroliteEstimate *estimate = sqlite3DbMallocRawNN(parse->db, sizeof *estimate);
    if (!estimate) return;
    *estimate = (FerroliteEstimate){view, view->nRowLogEst};
    view->nTabRef++;
    sqlite3ParserAddCleanup(parse, ferrolite_restore_estimate, estimate);
}

// The rest is the fingerprint. While pnBytesFreed is set, SQLite's destructors free nothing and only
// visit each allocation.
static void ferrolite_visit(sqlite3 *db, void *allocation) {
    u64 *hash = db->ferrolite.pFingerprint;
    *hash = ferrolite_mix_bytes(*hash, allocation, sqlite3DbMallocSize(db, allocation));
}

// Hides the reviewed fields, which any statement may change. Each says why no result depends on it.
static void ferrolite_visit_table(sqlite3 *db, Table *table) {
    // Connecting fills in a virtual table, from its definition and under the default PRAGMAs.
    if (IsVirtual(table)) return;
    for (Index *index = table->pIndex; index; index = index->pNext) {
        Index saved = *index;
        index->zColAff = 0; // It is derived from the columns.
        index->bNoQuery = 0; // Its collation is missing, which a new connection finds out too.
        sqlite3FreeIndex(db, index);
        *index = saved;
    }
    for (FKey *key = IsView(table) ? 0 : table->u.tab.pFKey; key; key = key->pNextFrom) {
        Trigger *actions[2] = {key->apTrigger[0], key->apTrigger[1]};
        key->apTrigger[0] = key->apTrigger[1] = 0; // They are derived from the key.
        sqlite3DbFree(db, key);
        memcpy(key->apTrigger, actions, sizeof actions);
    }
    Table saved = *table;
    table->pIndex = 0;
    table->nTabRef = 0;
    table->zColAff = 0; // It is derived from the columns.
    table->tabFlags &= ~TF_MaybeReanalyze; // Our PRAGMA optimize looks at all tables.
    if (IsView(table)) {
        // Its columns and their width are derived from its query before any use, under fixed PRAGMAs.
        table->aCol = 0;
        table->nCol = table->nNVCol = 0;
        table->szTabRow = 0;
        table->tabFlags &= ~COLFLAG_NOINSERT;
    } else {
        table->u.tab.pFKey = 0;
    }
    sqlite3DeleteTable(db, table);
    *table = saved;
}

typedef struct {
    int generation;
    int cookie;
    u64 hash;
} FerroliteFingerprint;

int ferrolite_fingerprint(sqlite3 *db, FerroliteFingerprint *out) {
    Schema *schema = db->aDb[0].pSchema;
    if (!DbHasProperty(db, 0, DB_SchemaLoaded)) return 0;
    *out = (FerroliteFingerprint){schema->iGeneration, schema->schema_cookie, 0};
    int bytes = 0;
    db->pnBytesFreed = &bytes;
    db->ferrolite.pFingerprint = &out->hash;
    db->lookaside.pEnd = db->lookaside.pStart;
    for (HashElem *it = sqliteHashFirst(&schema->trigHash); it; it = sqliteHashNext(it)) {
        sqlite3DeleteTrigger(db, sqliteHashData(it));
    }
    for (HashElem *it = sqliteHashFirst(&schema->tblHash); it; it = sqliteHashNext(it)) {
        ferrolite_visit_table(db, sqliteHashData(it));
    }
    db->lookaside.pEnd = db->lookaside.pTrueEnd;
    db->ferrolite.pFingerprint = 0;
    db->pnBytesFreed = 0;
    return 1;
}

//! What SQLite has no interface for. `build.rs` compiles this file behind `sqlite3.c`, so the build
//! fails if a new SQLite no longer fits.

#include "written.c"
#include "resets.c"
#include "own_effects.c"
#include "key_questions.c"
#include "row_watch.c"
#include "seeks.c"
#include "plans.c"
#include "stale_indexes.c"
#include "statistics.c"
#include "transactions.c"

// The next five functions are for `pages.rs`. Its connections run no SQL, and share no B-tree.
typedef struct {
    int schema_version;
    u32 pages;
    u32 page_bytes;
} FerroliteSnapshot;

// From three pages on, SQLite allocates a cache in advance.
void ferrolite_shrink(sqlite3 *db) {
    sqlite3_db_config(db, SQLITE_DBCONFIG_LOOKASIDE, (void *)0, 0, 0);
    sqlite3BtreeSetCacheSize(db->aDb[0].pBt, 2);
}

// Any limit makes SQLite ask the VFS for the address of a page before it reads a copy.
void ferrolite_fetch_pages(sqlite3 *db, const u8 *(*guess_address)(sqlite3_file *, Pgno)) {
    Pager *pager = sqlite3BtreePager(db->aDb[0].pBt);
    sqlite3PagerSetMmapLimit(pager, 1);
    pager->xFerroliteAddress = guess_address;
}

int ferrolite_hold_snapshot(sqlite3 *db, FerroliteSnapshot *snapshot) {
    Btree *tree = db->aDb[0].pBt;
    db->busyHandler.nBusy = 0;
    int rc = sqlite3BtreeBeginTrans(tree, 0, &snapshot->schema_version);
    snapshot->pages = btreePagecount(tree->pBt);
    snapshot->page_bytes = sqlite3BtreeGetPageSize(tree);
    return rc;
}

int ferrolite_release_snapshot(sqlite3 *db) {
    return sqlite3BtreeCommit(db->aDb[0].pBt);
}

int ferrolite_read_page(sqlite3 *db, u32 number, void *out, size_t bytes) {
    Btree *tree = db->aDb[0].pBt;
    if (sqlite3BtreeTxnState(tree) == SQLITE_TXN_NONE || number > btreePagecount(tree->pBt)
        || bytes != (size_t)sqlite3BtreeGetPageSize(tree)) {
        return SQLITE_MISUSE;
    }
    DbPage *page;
    int rc = sqlite3PagerGet(sqlite3BtreePager(tree), number, &page, 0);
    if (rc == SQLITE_OK) {
        memcpy(out, sqlite3PagerGetData(page), bytes);
        sqlite3PagerUnref(page);
    }
    return rc;
}

// The pager that has given this name to xOpen, found as in sqlite3_database_file_object().
Pager *ferrolite_pager_of(const char *name) {
    return *(Pager **)(databaseName(name) - 4 - sizeof(Pager *));
}

// The descriptor of a file that the default VFS has just opened. -1: that is not the one for Unix.
int ferrolite_descriptor(sqlite3_file *file) {
    return file->pMethods->xRead == unixRead ? ((unixFile *)file)->h : -1;
}

// The connection's own copy of the header of the WAL's index, which describes its snapshot.
const WalIndexHdr *ferrolite_wal_header(Pager *pager) {
    return pager->pWal ? &pager->pWal->hdr : 0;
}

// See `view_columns.rs`.
void ferrolite_reset_views(sqlite3 *db) {
    sqliteViewResetAll(db, 0);
}

// The counterpart of sqlite3_set_last_insert_rowid(). It leaves total_changes() as it is.
void ferrolite_set_changes(sqlite3 *db, sqlite3_int64 changes) {
    db->nChange = changes;
}

// SQLITE_DBSTATUS_DEFERRED_FKS misses a negative count, which fails a COMMIT too.
int ferrolite_counts_violations(sqlite3 *db) {
    return db->nDeferredCons != 0 || db->nDeferredImmCons != 0;
}

// See `rowid_hook.rs`. `choose` gets a table and the rowid that SQLite would choose in it.
typedef struct {
    sqlite3 *db;
    i64 (*choose)(void *state, const char *table, i64 natural);
    void *state;
} FerroliteRowidHook;

static _Thread_local const FerroliteRowidHook *ferrolite_rowid_hook;

const FerroliteRowidHook *ferrolite_swap_rowid_hook(const FerroliteRowidHook *hook) {
    const FerroliteRowidHook *before = ferrolite_rowid_hook;
    ferrolite_rowid_hook = hook;
    return before;
}

// The table that the rowid of this OP_NewRowid is for, if clients can see that rowid.
static const char *ferrolite_table_of_rowid(Op *new_rowid, Op *end) {
    Op *op = new_rowid;
    while (op < end && (op->opcode != OP_Insert || op->p1 != new_rowid->p1)) op++;
    if (op == end || op->p4type != P4_TABLE) return 0;
    const char *name = op->p4.pTab->zName;
    if (sqlite3_strnicmp(name, "sqlite_", 7) == 0) return 0;
    if ((op->p4.pTab->tabFlags & TF_Shadow) == 0) return name;
    // Full-text tables and R-trees take the rowids of their own rows from these.
    const char *ending = strrchr(name, '_');
    int is_visible = sqlite3_stricmp(ending, "_content") == 0
        || sqlite3_stricmp(ending, "_docsize") == 0 || sqlite3_stricmp(ending, "_rowid") == 0;
    return is_visible ? name : 0;
}

// Called by OP_NewRowid, with one more than the largest rowid. SQLITE_OK: SQLite chooses.
// SQLITE_DONE: `out` is the new rowid.
int ferrolite_new_rowid(Vdbe *p, Op *op, VdbeCursor *cursor, i64 natural, i64 *out) {
    const FerroliteRowidHook *hook = ferrolite_rowid_hook;
    if (!hook || hook->db != p->db || cursor->iDb != 0 || cursor->useRandomRowid) return SQLITE_OK;
    const char *table = ferrolite_table_of_rowid(op, p->aOp + p->nOp);
    if (!table) return SQLITE_OK;
    Mem *largest = 0;
    if (op->p3) {
        // The register of AUTOINCREMENT is in the outermost frame.
        VdbeFrame *frame = p->pFrame;
        while (frame && frame->pParent) frame = frame->pParent;
        largest = (frame ? frame->aMem : p->aMem) + op->p3;
        sqlite3VdbeMemIntegerify(largest);
        if (largest->u.i == LARGEST_INT64) return SQLITE_OK;
        natural = MAX(natural, largest->u.i + 1);
    }
    // SQLite does not check a rowid that it has generated, and a client may have used this one.
    i64 rowid;
    int is_free = 0;
    while (!is_free && (rowid = hook->choose(hook->state, table, natural)) < natural) {
        int rc = sqlite3BtreeTableMoveto(cursor->uc.pCursor, rowid, 1, &is_free);
        if (rc != SQLITE_OK) return rc;
    }
    if (largest) largest->u.i = MAX(largest->u.i, rowid);
    cursor->seekResult = 0;
    cursor->deferredMoveto = 0;
    cursor->cacheStatus = CACHE_STALE;
    *out = rowid;
    return SQLITE_DONE;
}

// A vector index checks each value against the declared type of its column. So that call is
// compiled with a copy of the function, which has the type behind it and is freed with the
// statement.
static FuncDef *ferrolite_with_column_type(sqlite3 *db, FuncDef *function, Expr *first) {
    if (first->op != TK_COLUMN || !first->y.pTab || IsVirtual(first->y.pTab)
        || sqlite3StrICmp(function->zName, "libsql_vector_idx") != 0) {
        return function;
    }
    const char *type = "INTEGER";
    if (first->iColumn >= 0) type = sqlite3ColumnType(first->y.pTab->aCol + first->iColumn, "");
    FuncDef *copy = sqlite3DbMallocRawNN(db, sizeof *copy + strlen(type) + 1);
    if (!copy) return function;
    *copy = *function;
    copy->funcFlags |= SQLITE_FUNC_EPHEM;
    strcpy((char *)(copy + 1), type);
    return copy;
}

// Only for our own functions: SQLite makes such copies too, of those that virtual tables overload.
const char *ferrolite_column_type(sqlite3_context *call) {
    return call->pFunc->funcFlags & SQLITE_FUNC_EPHEM ? (const char *)(call->pFunc + 1) : 0;
}

// Keeps the planner from calling a function of ours to estimate a number of rows.
void ferrolite_run_only(sqlite3 *db, const char *name, int arguments) {
    FuncDef *function = sqlite3FindFunction(db, name, arguments, SQLITE_UTF8, 0);
    if (function) function->funcFlags |= SQLITE_FUNC_RUNONLY;
}

// `patched.rs` and `old_results.rs` describe the functions from here on.
void ferrolite_authorize_all(sqlite3 *db) {
    db->ferrolite.bAuthAll = 1;
}

void ferrolite_keep_plans(sqlite3 *db) {
    db->ferrolite.bKeepPlans = 1;
}

// Whether the planner need not look at the parameter that a column of an index must equal. ANALYZE
// samples the most frequent values, and none of them is four times as frequent as the others.
static int ferrolite_is_any_value_alike(sqlite3 *db, Index *index, int column, Expr *value) {
    if (!db->ferrolite.bKeepPlans || !value || value->op != TK_VARIABLE) return 0;
    for (int at = 0; at < index->nSample; at++) {
        if (index->aSample[at].anEq[column] / 4 >= index->aAvgEq[column]) return 0;
    }
    return 1;
}

// SQLite compiles a statement again if a parameter that the planner has seen changes, even to NULL.
// So such integers stay, with a mark that the next binding removes. True: some may have stayed.
int ferrolite_clear_bindings(Vdbe *statement) {
    int keeps = statement->db->ferrolite.bKeepPlans && statement->expmask
        && statement->eVdbeState == VDBE_READY_STATE;
    if (!keeps) sqlite3_clear_bindings((sqlite3_stmt *)statement);
    for (int at = 0; keeps && at < statement->nVar; at++) {
        Mem *value = statement->aVar + at;
        if (value->flags & MEM_Int && statement->expmask >> MIN(at, 31) & 1) {
            value->flags |= MEM_FromBind;
        } else if (!(value->flags & MEM_Null)) {
            sqlite3_bind_null((sqlite3_stmt *)statement, at + 1);
        }
    }
    return keeps;
}

// An integer that still has the mark is that of an earlier client.
void ferrolite_clear_kept(Vdbe *statement) {
    for (int at = 0; at < statement->nVar; at++) {
        if (!(statement->aVar[at].flags & MEM_FromBind)) continue;
        sqlite3_bind_null((sqlite3_stmt *)statement, at + 1);
    }
}

// sqlite3_bind_parameter_name() searches this list for each name.
void ferrolite_parameter_names(Vdbe *statement, const char **names) {
    VList *list = statement->pVList;
    for (int at = 2; list && at < list[1]; at += list[at + 1]) {
        if (!names[list[at] - 1]) names[list[at] - 1] = (const char *)(list + at + 2);
    }
}

void ferrolite_set_random(sqlite3 *db, u64 (*random)(void)) {
    db->ferrolite.xRandom = random;
}

void ferrolite_set_charge(sqlite3 *db, int (*charge)(u32, int)) {
    db->ferrolite.xCharge = charge;
}

void ferrolite_use_old_results(sqlite3 *db, int is_on) {
    if (AS_3_54(db) == is_on) return;
    db->bFerrolite354 = is_on;
    sqlite3ExpirePreparedStatements(db, 0);
    sqlite3ResetAllSchemasOfConnection(db);
}

int ferrolite_has_old_results(sqlite3 *db) {
    return AS_3_54(db);
}

void ferrolite_correct_secure_delete(sqlite3 *db) {
    db->bFerroliteSoundDeletes = 1;
}

void ferrolite_let_new_tables_join(sqlite3 *db) {
    db->bFerroliteTablesJoin = 1;
}

u64 ferrolite_flags(sqlite3 *db) {
    return db->flags;
}

// Full-text tables and R-trees compile their writes with SQLITE_PREPARE_NO_VTAB.
void ferrolite_switch_foreign_keys(sqlite3 *db, int on) {
    if (on == ((db->flags & SQLITE_ForeignKeys) != 0)) return;
    db->flags ^= SQLITE_ForeignKeys;
    for (Vdbe *it = db->pVdbe; it; it = it->pVNext) {
        if (it->prepFlags & SQLITE_PREPARE_NO_VTAB && !it->readOnly) it->expired = 1;
    }
}

u32 ferrolite_page_writes(sqlite3 *db) {
    Btree *temp = db->aDb[1].pBt;
    return sqlite3BtreePager(db->aDb[0].pBt)->nFerroliteWrite
        + (temp ? sqlite3BtreePager(temp)->nFerroliteWrite : 0);
}

u32 ferrolite_changed_pages(sqlite3 *db) {
    return sqlite3BtreePager(db->aDb[0].pBt)->nFerroliteChange;
}

int ferrolite_writes_virtual(sqlite3 *db) {
    return db->nVTrans > 0;
}

int ferrolite_runs_write(sqlite3 *db) {
    return db->nVdbeWrite > 0;
}

int ferrolite_take_command(sqlite3 *db) {
    int has_run = db->ferrolite.bFtsCommand;
    db->ferrolite.bFtsCommand = 0;
    return has_run;
}

void ferrolite_forget_violations(sqlite3 *db) {
    db->nDeferredCons = db->nDeferredImmCons = 0;
}

int ferrolite_is_temporary_page_changed(sqlite3 *db, u32 page) {
    if (sqlite3BtreeTxnState(db->aDb[1].pBt) != SQLITE_TXN_WRITE) return 0;
    Pager *pager = sqlite3BtreePager(db->aDb[1].pBt);
    return page > pager->dbOrigSize || sqlite3BitvecTest(pager->pInJournal, page);
}

void ferrolite_reparse_temporary(sqlite3 *db) {
    MemPage *first = db->aDb[1].pBt ? btreePageLookup(db->aDb[1].pBt->pBt, 1) : 0;
    if (!first) return;
    first->isInit = 0;
    releasePageOne(first);
}

int ferrolite_counts_changes(Vdbe *statement) {
    return statement->changeCntOn;
}

int ferrolite_does_nothing(Vdbe *statement) {
    for (Op *op = statement->aOp; op < statement->aOp + statement->nOp; op++) {
        int is_frame = op->opcode == OP_Init || op->opcode == OP_Goto || op->opcode == OP_Halt;
        int checks_schema = op->opcode == OP_Transaction && op->p2 == 0;
        // SQLite adds this only so that the statement counts as a write.
        int is_mark = op->opcode == OP_JournalMode && op->p3 == PAGER_JOURNALMODE_QUERY;
        if (!is_frame && !checks_schema && !is_mark) return 0;
    }
    return 1;
}

// It follows the cases of sqlite3VdbeHalt().
int ferrolite_aftermath(Vdbe *statement) {
    if (statement->db->autoCommit) return 0;
    if (statement->errorAction == OE_Fail) return 1;
    return statement->usesStmtJournal ? 0 : 2;
}

// Counts compared characters, eight for a step. True: the call has failed, and must end.
// The count begins anew with each call, so it depends only on the arguments.
static int ferrolite_work(FerroliteMeter *meter, u32 characters) {
    if ((meter->work += characters) < 0x2000) return 0;
    int (*charge)(u32, int) = sqlite3_context_db_handle(meter->call)->ferrolite.xCharge;
    if (meter->call->isError || (charge && charge(meter->work / 8, 0))) {
        meter->call->isError = SQLITE_INTERRUPT;
        return 1;
    }
    meter->work = 0;
    return 0;
}

// A metered memcmp(). After a failure the texts count as equal, which ends a search.
static int ferrolite_differs(FerroliteMeter *meter, const u8 *a, const u8 *b, int bytes) {
    for (; bytes > 256; a += 256, b += 256, bytes -= 256) {
        if (memcmp(a, b, 256) != 0) return 1;
        if (ferrolite_work(meter, 8)) return 0;
    }
    return memcmp(a, b, bytes) != 0;
}

// A step that makes a large value counts as many. True: the statement must end.
static int ferrolite_charge_value(sqlite3 *db, i64 bytes) {
    return bytes > 0x4000 && db->ferrolite.xCharge && db->ferrolite.xCharge(bytes / 64, 0);
}

static int ferrolite_bytes(Mem *value) {
    return value->flags & (MEM_Str | MEM_Blob) ? value->n : 0;
}

// The same for work that may have read so many bytes, or nearly none.
static int ferrolite_estimate(sqlite3 *db, i64 bytes) {
    return bytes > 0x4000 && db->ferrolite.xCharge && db->ferrolite.xCharge(MIN(bytes / 64, 5000), 1);
}

static int ferrolite_charge_call(sqlite3 *db, sqlite3_context *call) {
    for (int at = 0; at < call->argc; at++) {
        if (ferrolite_estimate(db, ferrolite_bytes(call->argv[at]))) return 1;
    }
    return ferrolite_charge_value(db, ferrolite_bytes(call->pOut));
}

// What is read with the schema outlasts the PRAGMAs of a client, so it must not depend on them.
// Gives the flags that the caller must flip back.
static u64 ferrolite_use_default_pragmas(sqlite3 *db) {
    u64 on = SQLITE_ShortColNames | SQLITE_TrustedSchema;
    u64 off = SQLITE_FullColNames | SQLITE_ReverseOrder;
    u64 flipped = db->ferrolite.xRandom ? (~db->flags & on) | (db->flags & off) : 0;
    db->flags ^= flipped;
    return flipped;
}

static int sqlite3InitOne(sqlite3 *db, int schema, char **error, u32 flags) {
    u64 flipped = ferrolite_use_default_pragmas(db);
    int rc = stockInitOne(db, schema, error, flags);
    db->flags ^= flipped;
    return rc;
}

static int sqlite3AnalysisLoad(sqlite3 *db, int schema) {
    u64 flipped = ferrolite_use_default_pragmas(db);
    int rc = stockAnalysisLoad(db, schema);
    db->flags ^= flipped;
    return rc;
}

// The rest is for `inspection.rs`.
typedef struct {
    sqlite3 *db;
    void (*listen)(void *state, int action, int object, const char *name, const char *value);
    void *state;
} FerroliteInspection;

// The numbers are those of `Object`.
static int ferrolite_kind_of_table(sqlite3 *db, const char *name, const char *schema) {
    Table *table = sqlite3FindTable(db, name, schema);
    // The schema is reported as it is written, and SQLite finds some tables under any.
    if (!table) table = sqlite3FindTable(db, name, "main");
    if (table) return !IsView(table) && table->pSchema == db->aDb[0].pSchema;
    return sqlite3HashFind(&db->aModule, name) ? 2 : 0;
}

static int ferrolite_inspector(
    void *state, int action, const char *name, const char *more, const char *schema,
    const char *within
) {
    FerroliteInspection *inspection = state;
    int object = 0;
    if (action == SQLITE_READ && within == ferrolite_in_foreign_key) return SQLITE_OK;
    // It may be the name of a WITH. A table has been reported before, with its schema.
    if (action == SQLITE_READ && !schema) return SQLITE_OK;
    if (action == SQLITE_FUNCTION) {
        FuncDef *function = sqlite3FindFunction(inspection->db, name = more, -2, SQLITE_UTF8, 0);
        object = !function || function->funcFlags & SQLITE_FUNC_UNSAFE ? 3 : 0;
    } else if (action == SQLITE_READ || action == SQLITE_INSERT || action == SQLITE_UPDATE
               || action == SQLITE_DELETE) {
        object = ferrolite_kind_of_table(inspection->db, name, schema);
    }
    inspection->listen(inspection->state, action, object, name, action == SQLITE_PRAGMA ? more : 0);
    return action == SQLITE_PRAGMA ? SQLITE_IGNORE : SQLITE_OK;
}

static int ferrolite_is_inspected(Parse *parse) {
    return parse->db->xAuth == ferrolite_inspector;
}

// The statement may delete rows, of which SQLite tells no authorizer.
static void ferrolite_may_delete(Parse *parse, Table *table) {
    if (!ferrolite_is_inspected(parse)) return;
    int schema = sqlite3SchemaToIndex(parse->db, table->pSchema);
    sqlite3AuthCheck(parse, SQLITE_DELETE, table->zName, 0, parse->db->aDb[schema].zDbSName);
}

// sqlite3_set_authorizer() would expire all prepared statements.
int ferrolite_inspect(
    sqlite3 *db, const char *sql, void (*listen)(void *, int, int, const char *, const char *),
    void *state
) {
    FerroliteInspection inspection = {db, listen, state};
    sqlite3_xauth authorizer = db->xAuth;
    void *argument = db->pAuthArg;
    u8 hears_all = db->ferrolite.bAuthAll;
    db->xAuth = ferrolite_inspector;
    db->pAuthArg = &inspection;
    db->ferrolite.bAuthAll = 1;
    sqlite3_stmt *statement = 0;
    int rc = sqlite3_prepare_v2(db, sql, -1, &statement, 0);
    sqlite3_finalize(statement);
    db->xAuth = authorizer;
    db->pAuthArg = argument;
    db->ferrolite.bAuthAll = hears_all;
    return rc;
}

// A rollback uses only the first copy of a page since its savepoint. So the later ones since the
// innermost savepoint are dropped, whenever its part of the journal has doubled.
static int ferrolite_compact_journal(Pager *pager) {
    int bytes = 4 + pager->pageSize;
    if ((i64)pager->nSubRec * bytes < 1 << 20 || pager->nSavepoint == 0) return SQLITE_OK;
    PagerSavepoint *inner = &pager->aSavepoint[pager->nSavepoint - 1];
    u32 end = inner->iSubRec;
    if ((pager->nSubRec - end) / 2 <= inner->nFerroliteKept) return SQLITE_OK;
    if (!isOpen(pager->sjfd) || sqlite3JournalIsInMemory(pager->sjfd)) return SQLITE_OK;
    Pgno last = 1;
    for (int i = ferrolite_first_tracked(pager); i < pager->nSavepoint; i++) {
        last = MAX(last, pager->aSavepoint[i].nOrig);
    }
    Bitvec *seen = sqlite3BitvecCreate(last);
    u8 *record = sqlite3Malloc(bytes);
    int rc = seen && record ? SQLITE_OK : SQLITE_NOMEM;
    for (u32 at = end; rc == SQLITE_OK && at < pager->nSubRec; at++) {
        Pgno page;
        rc = read32bits(pager->sjfd, (i64)at * bytes, &page);
        if (rc != SQLITE_OK || page == 0 || page > last || sqlite3BitvecTest(seen, page)) continue;
        rc = sqlite3BitvecSet(seen, page);
        if (rc == SQLITE_OK && at > end) {
            rc = sqlite3OsRead(pager->sjfd, record, bytes, (i64)at * bytes);
            if (rc == SQLITE_OK) rc = sqlite3OsWrite(pager->sjfd, record, bytes, (i64)end * bytes);
        }
        end++;
    }
    sqlite3_free(record);
    sqlite3BitvecDestroy(seen);
    // Half of the work leaves a valid journal too.
    if (rc != SQLITE_OK) return rc == SQLITE_NOMEM ? SQLITE_OK : rc;
    inner->nFerroliteKept = end - inner->iSubRec;
    pager->nSubRec = end;
    return SQLITE_OK;
}

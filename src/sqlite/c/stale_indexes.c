//! Indexes whose entries SQLite 3.54.1 may have computed differently. `old_results.rs` describes it.

static int ferrolite_are_same(const Mem *a, const Mem *b) {
    if (!a || !b) return a == b;
    return sqlite3_value_type((Mem *)a) == sqlite3_value_type((Mem *)b) && sqlite3MemCompare(a, b, 0) == 0;
}

// A row that is older than its column has the default, which the two versions may read differently.
static int ferrolite_default_differs(sqlite3 *db, Table *table, Column *column) {
    if (!column->iDflt || column->colFlags & COLFLAG_GENERATED) return 0;
    sqlite3_value *values[2] = {0, 0};
    for (int at = 0; at < 2; at++) {
        db->bFerrolite354 ^= 1;
        sqlite3ValueFromExpr(db, sqlite3ColumnExpr(table, column), ENC(db), column->affinity, values + at);
    }
    int differs = !ferrolite_are_same(values[0], values[1]);
    sqlite3ValueFree(values[0]);
    sqlite3ValueFree(values[1]);
    return differs;
}

static int ferrolite_has_computed_key(sqlite3 *db, Index *index) {
    Table *table = index->pTable;
    // These two are the table itself.
    if (index->idxType == SQLITE_IDXTYPE_IPK || (IsPrimaryKeyIndex(index) && !HasRowid(table))) return 0;
    for (int at = 0; at < index->nKeyCol; at++) {
        int number = index->aiColumn[at];
        if (number == XN_ROWID) continue;
        if (number == XN_EXPR || table->aCol[number].colFlags & COLFLAG_VIRTUAL) return 1;
        if (ferrolite_default_differs(db, table, table->aCol + number)) return 1;
    }
    return 0;
}

static int ferrolite_is_computed(sqlite3 *db, Index *index) {
    return index->pPartIdxWhere || ferrolite_has_computed_key(db, index);
}

// 2: its key is computed. 1: it is only partial.
int ferrolite_how_computed(sqlite3 *db, const char *name) {
    Index *index = sqlite3FindIndex(db, name, "main");
    if (!index) return 0;
    return ferrolite_has_computed_key(db, index) ? 2 : index->pPartIdxWhere != 0;
}

void ferrolite_avoid_computed_indexes(sqlite3 *db) {
    db->ferrolite.bAvoidsComputed = 1;
}

static void ferrolite_note_defaults(sqlite3 *db, Table *table) {
    for (int at = 0; at < table->nCol; at++) {
        if (ferrolite_default_differs(db, table, table->aCol + at)) db->ferrolite.bHasDiffered = 1;
    }
}

// Operators and casts read some texts differently too, such as 'Inf'.
static SQLITE_NOINLINE int ferrolite_read_both(sqlite3 *db, const char *text, double *number) {
    double present;
    sqlite3AtoF(text, &present);
    int rc = sqlite3AtoFAs(text, number, 1);
    if (present != *number) db->ferrolite.bHasDiffered = 1;
    return rc;
}

// Makes a call for an index or a generated column, and compares it with that of the present version.
// That one must leave no trace: it has its own arguments and cache, and counts no steps.
static SQLITE_NOINLINE void ferrolite_call_both(sqlite3 *db, sqlite3_context *call) {
    FuncDef *function = call->pFunc;
    int is_of_sqlite = function->funcFlags & SQLITE_FUNC_BUILTIN
        || (sqlite3StrNICmp(function->zName, "geopoly_", 8) == 0 && !function->pUserData);
    if (!is_of_sqlite || db->ferrolite.bHasDiffered) return function->xSFunc(call, call->argc, call->argv);

    sqlite3_context *other = alloca(SZ_CONTEXT(call->argc));
    Mem *values = alloca((call->argc + 1) * sizeof(Mem));
    Vdbe machine = {.db = db, .aOp = call->pVdbe->aOp};
    *other = *call;
    other->pVdbe = &machine;
    other->pOut = values + call->argc;
    sqlite3VdbeMemInit(other->pOut, db, MEM_Null);
    other->pOut->enc = call->enc;
    for (int at = 0; at < call->argc; at++) {
        sqlite3VdbeMemInit(other->argv[at] = values + at, db, MEM_Null);
        sqlite3VdbeMemShallowCopy(values + at, call->argv[at], MEM_Ephem);
    }
    int (*charge)(u32, int) = db->ferrolite.xCharge;
    db->ferrolite.xCharge = 0;
    db->bFerrolite354 = 0;
    function->xSFunc(other, other->argc, other->argv);
    db->bFerrolite354 = 1;
    db->ferrolite.xCharge = charge;
    sqlite3VdbeDeleteAuxData(db, &machine.pAuxData, -1, 0);

    function->xSFunc(call, call->argc, call->argv);
    if (call->isError <= 0 && (other->isError > 0 || !ferrolite_are_same(call->pOut, other->pOut))) {
        db->ferrolite.bHasDiffered = 1;
    }
    for (int at = 0; at <= call->argc; at++) sqlite3VdbeMemRelease(values + at);
}

int ferrolite_has_differed(sqlite3 *db) {
    return db->ferrolite.bHasDiffered;
}

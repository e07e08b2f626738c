//! Lets bound values choose an index, although SQLite's planner stability guarantee is on.
//!
//! The planner may only ask questions about a value, and the program records each answer as an
//! assumption. If other values give the same answers, compiling for them would give the same
//! program. So a cached statement whose assumptions hold runs exactly like a new one.

// Only a statement that is checked before each run has this flag. Those of virtual tables do not.
#define FERROLITE_SEES_VALUES 0x40
_Static_assert(!(FERROLITE_SEES_VALUES & (SQLITE_PREPARE_MASK | SQLITE_PREPARE_SAVESQL)), "in use");

// A cached program keeps copies of its pattern.
#define FERROLITE_PATTERN_BYTES_MAX 1000

typedef struct FerroliteAssumption {
    struct FerroliteAssumption *next;
    int parameter;
    Mem *constant;
    int answer;
} FerroliteAssumption;

// Whether the parameter equals the constant or, without one, may be a pattern with a prefix.
static int ferrolite_answer(Vdbe *statement, int parameter, Mem *constant) {
    Mem *value = &statement->aVar[parameter - 1];
    if (constant) return !(value->flags & MEM_Null) && sqlite3MemCompare(value, constant, 0) == 0;
    return value->flags & MEM_Str && value->n > 0 && value->n <= FERROLITE_PATTERN_BYTES_MAX
        && value->z[0] != '%' && value->z[0] != '*';
}

// Answers and records a question, and takes over the constant. Without values, the answer is no.
static int ferrolite_ask(const Parse *parse, int parameter, Mem *constant) {
    Vdbe *program = parse->pVdbe;
    FerroliteAssumption *assumption = 0;
    if (program && parse->pReprepare && parse->prepFlags & FERROLITE_SEES_VALUES) {
        assumption = sqlite3DbMallocRawNN(parse->db, sizeof *assumption);
    }
    if (!assumption) {
        if (program) program->bFerroliteLacksValues = 1;
        sqlite3ValueFree(constant);
        return 0;
    }
    int answer = ferrolite_answer(parse->pReprepare, parameter, constant);
    *assumption = (FerroliteAssumption){program->pFerroliteAssumed, parameter, constant, answer};
    program->pFerroliteAssumed = assumption;
    return answer;
}

// The planner compares a parameter with a part of the condition of a partial index.
static int ferrolite_is_bound_to(const Parse *parse, int parameter, const Expr *other) {
    Mem *constant = 0;
    sqlite3ValueFromExpr(parse->db, other, ENC(parse->db), SQLITE_AFF_BLOB, &constant);
    return constant && ferrolite_ask(parse, parameter, constant);
}

static int ferrolite_is_indexed(Expr *column, const char *collation) {
    if (column->op != TK_COLUMN || !column->y.pTab) return 0;
    for (Index *index = column->y.pTab->pIndex; index; index = index->pNext) {
        for (int at = 0; at < index->nKeyCol; at++) {
            if (index->aiColumn[at] != column->iColumn) continue;
            if (sqlite3StrICmp(index->azColl[at], collation) == 0) return 1;
        }
    }
    return 0;
}

// A copy of the pattern of LIKE or GLOB, if an index can repay a compilation for each new pattern.
static Mem *ferrolite_bound_pattern(Parse *parse, int parameter, Expr *text, int ignores_case) {
    const char *collation = ignores_case ? "NOCASE" : "BINARY";
    if (!ferrolite_is_indexed(sqlite3ExprSkipCollate(text), collation)) return 0;
    if (!ferrolite_ask(parse, parameter, 0)) return 0;
    Mem *kept = sqlite3ValueNew(parse->db);
    Mem *pattern = sqlite3ValueNew(parse->db);
    if (kept) sqlite3VdbeMemCopy(kept, &parse->pReprepare->aVar[parameter - 1]);
    if (pattern) sqlite3VdbeMemCopy(pattern, &parse->pReprepare->aVar[parameter - 1]);
    ferrolite_ask(parse, parameter, kept);
    return pattern;
}

static void ferrolite_free_assumptions(sqlite3 *db, Vdbe *program) {
    for (FerroliteAssumption *it = program->pFerroliteAssumed, *next; it; it = next) {
        next = it->next;
        if (it->constant) freeP4(db, P4_MEM, it->constant);
        sqlite3DbFree(db, it);
    }
}

// `patched.rs` describes the last two functions.
int ferrolite_check_plan(Vdbe *statement) {
    statement->prepFlags |= FERROLITE_SEES_VALUES;
    for (FerroliteAssumption *it = statement->pFerroliteAssumed; it; it = it->next) {
        // SQLite would compile an expired statement while it runs, where that counts as work.
        if (statement->expired) return 0;
        if (ferrolite_answer(statement, it->parameter, it->constant) != it->answer) return 0;
    }
    return !statement->bFerroliteLacksValues;
}

int ferrolite_replan(Vdbe *statement) {
    sqlite3 *db = statement->db;
    sqlite3_mutex_enter(db->mutex);
    int rc = sqlite3ApiExit(db, sqlite3Reprepare(statement));
    sqlite3_mutex_leave(db->mutex);
    return rc;
}

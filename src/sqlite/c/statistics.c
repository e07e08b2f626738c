//! Keeps the statistics of a full ANALYZE up to date, at about the cost of a bounded one.
//!
//! SQLite's bounded ANALYZE reads only the start of an index, by which even a flag seems selective,
//! and it drops the histogram (`sqlite_stat4`). We let the full ANALYZE read short runs of rows all
//! over the index, and estimate the gaps between them. Gaps are counted in rows, so the layout of
//! the pages does not show in the estimates.

#define FERROLITE_RUNS 1000
#define FERROLITE_RUN_ROWS 9

typedef struct FerroliteSampling {
    // The last row's position in its run, and the number of rows that follow that run unread.
    int position;
    u64 gap;
    // How often the key up to this column has changed inside a run, and across a gap.
    struct { u64 in_runs, in_gaps; } changes[];
} FerroliteSampling;

void ferrolite_preserve_statistics(sqlite3 *db, int is_on) {
    db->ferrolite.bPreservesStats = is_on;
}

static void ferrolite_add_analyze(Parse *parse, const char *name) {
    char *sql = sqlite3MPrintf(parse->db, "ANALYZE main.\"%w\"", name);
    sqlite3VdbeAddOp4(parse->pVdbe, OP_SqlExec, 0, 0, 0, sql, P4_DYNAMIC);
}

// Compiles PRAGMA optimize for a table that has a histogram. False: the table is left to SQLite.
static int ferrolite_optimize_table(Parse *parse, Table *table, int cursor) {
    int has_histogram = 0, growth = sqlite3LogEst(10);
    int fewest = table->nRowLogEst, most = table->nRowLogEst;
    for (Index *index = table->pIndex; index; index = index->pNext) {
        has_histogram |= index->nSample > 0;
        // The planner compares a new index with the others, so their sizes must roughly agree.
        if (!index->hasStat1) growth = sqlite3LogEst(2);
        if (!index->hasStat1 || index->pPartIdxWhere) continue;
        fewest = MIN(fewest, index->aiRowLogEst[0]);
        most = MAX(most, index->aiRowLogEst[0]);
    }
    if (!parse->db->ferrolite.bPreservesStats || !has_histogram) return 0;
    Vdbe *program = parse->pVdbe;
    // ANALYZE would drop the histogram of an empty table, such as a drained queue, for good.
    int if_empty = sqlite3VdbeAddOp1(program, OP_Rewind, cursor);
    int if_current = sqlite3VdbeAddOp4Int(
        program, OP_IfSizeBetween, cursor, 0, MAX(most - growth, -1), fewest + growth);
    ferrolite_add_analyze(parse, table->zName);
    int to_end = sqlite3VdbeAddOp0(program, OP_Goto);
    sqlite3VdbeJumpHere(program, if_current);
    for (Index *index = table->pIndex; index; index = index->pNext) {
        if (!index->hasStat1) ferrolite_add_analyze(parse, index->zName);
    }
    sqlite3VdbeJumpHere(program, to_end);
    sqlite3VdbeJumpHere(program, if_empty);
    return 1;
}

// The columns before `changed` are equal on both sides of the gap, and so within it. The others are
// taken to change as often as they do inside runs.
static void ferrolite_count_gap(StatAccum *stats, FerroliteSampling *sampling, int changed) {
    u64 gap = sampling->gap, changes = 1;
    for (int at = 0; at < changed; at++) stats->current.anEq[at] += gap;
    for (int at = changed; at < stats->nCol; at++) {
        sampling->changes[at].in_gaps++;
        u64 compared = sampling->changes[at].in_gaps * (FERROLITE_RUN_ROWS - 1);
        changes = MAX(changes, (gap + 1) * MIN(sampling->changes[at].in_runs, compared) / compared);
        u64 with_last_key = gap / (changes + 1);
        stats->current.anEq[at] += with_last_key;
        stats->current.anLt[at] += gap - with_last_key;
        stats->current.anDLt[at] += changes - 1;
    }
    stats->nRow += gap;
}

// Moves the cursor of the OP_Next that follows this call.
static void ferrolite_skip_rows(sqlite3_context *call, u64 rows) {
    Op *next = &call->pVdbe->aOp[call->iOp + 1];
    assert(next->opcode == OP_Next);
    BtCursor *cursor = call->pVdbe->apCsr[next->p1]->uc.pCursor;
    int rc = SQLITE_OK;
    for (; rows > 0 && rc == SQLITE_OK; rows--) rc = sqlite3BtreeNext(cursor, 0);
    if (rc != SQLITE_OK) sqlite3_result_error_code(call, rc == SQLITE_DONE ? SQLITE_CORRUPT : rc);
}

// ANALYZE is about to count a row, which differs from the last one from the column `changed` on.
static void ferrolite_sample(sqlite3_context *call, StatAccum *stats, int changed) {
    u64 stride = stats->nEst / FERROLITE_RUNS;
    if (stride <= 2 * FERROLITE_RUN_ROWS) return;
    FerroliteSampling *sampling = stats->pFerrolite;
    if (!sampling) {
        u64 bytes = sizeof *sampling + stats->nCol * sizeof sampling->changes[0];
        sampling = stats->pFerrolite = sqlite3DbMallocZero(stats->db, bytes);
        if (!sampling) {
            sqlite3_result_error_nomem(call);
            return;
        }
    }
    sampling->position = (sampling->position + 1) % FERROLITE_RUN_ROWS;
    if (sampling->position == 0) {
        ferrolite_count_gap(stats, sampling, changed);
        return;
    }
    for (int at = changed; at < stats->nCol; at++) sampling->changes[at].in_runs++;
    u64 next_row = stats->nRow + 1;
    if (sampling->position < FERROLITE_RUN_ROWS - 1 || next_row >= stats->nEst) return;
    // Gaps vary, because data may be periodic. SQLite seeds these numbers with the index's size.
    u64 gap = (stats->iPrn >> 8) % (2 * stride);
    // ANALYZE must see the rows that it takes into the histogram at fixed distances, and the last.
    gap = MIN(gap, stats->nPSample - 1 - next_row % stats->nPSample);
    sampling->gap = MIN(gap, stats->nEst - 1 - next_row);
    ferrolite_skip_rows(call, sampling->gap);
}

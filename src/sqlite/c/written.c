//! Hashes the keys and records that statements write, where SQLite has built them anyway.
//! `written.rs` describes it. All of this is part of feature level 6.

// A round of xxHash64. It is a bijection of either argument, so one difference never vanishes.
static inline u64 ferrolite_mix(u64 hash, u64 word) {
    hash += word * 0xc2b2ae3d27d4eb4fULL;
    return (hash << 31 | hash >> 33) * 0x9e3779b185ebca87ULL;
}

static inline u64 ferrolite_word(const u8 *bytes) {
    u64 word;
    memcpy(&word, bytes, 8);
#if __BYTE_ORDER__ == __ORDER_BIG_ENDIAN__
    word = __builtin_bswap64(word);
#endif
    return word;
}

static u64 ferrolite_mix_bytes(u64 hash, const void *bytes, u32 length) {
    const u8 *at = bytes;
    u32 left = length;
    for (; left >= 32; left -= 32, at += 32) {
        hash = ferrolite_mix(ferrolite_mix(hash, ferrolite_word(at)), ferrolite_word(at + 8));
        hash = ferrolite_mix(ferrolite_mix(hash, ferrolite_word(at + 16)), ferrolite_word(at + 24));
    }
    for (; left >= 8; left -= 8, at += 8) hash = ferrolite_mix(hash, ferrolite_word(at));
    u64 rest = 0;
    if (length >= 8) {
        rest = ferrolite_word(at + left - 8);
    } else {
        while (left > 0) rest = rest << 8 | at[--left];
    }
    return ferrolite_mix(ferrolite_mix(hash, rest), (u64)length + 1);
}

// The hash of the client's rows, or that of SQLite's and the virtual tables' bookkeeping.
static inline FerroliteWritten *ferrolite_written(sqlite3 *db, Pgno root) {
    Table *sequences = db->aDb[0].pSchema->pSeqTab;
    return db->ferrolite.aWritten + (db->nVdbeExec > 1 || (sequences && sequences->tnum == root));
}

// The hash that takes a write through this cursor, or NULL. A table counts by its name, because
// replicas do not agree on page numbers.
static inline FerroliteWritten *ferrolite_written_by(sqlite3 *db, Op *op, VdbeCursor *cursor) {
    if (cursor->iDb != 0 || cursor->isEphemeral || cursor->pgnoRoot == SCHEMA_ROOT) return 0;
    FerroliteWritten *written = ferrolite_written(db, cursor->pgnoRoot);
    if (written->root != cursor->pgnoRoot && op->p4type == P4_TABLE) {
        const char *name = op->p4.pTab->zName;
        if (strcmp(name, "sqlite_ferrolite") == 0) return 0;
        written->root = cursor->pgnoRoot;
        written->hash = ferrolite_mix_bytes(written->hash, name, strlen(name));
    }
    return written;
}

// OP_Insert, and OP_IdxInsert into a table WITHOUT ROWID. Call it before the preupdate hook, which
// may expand the zeros at the end of the record.
static void ferrolite_hash_insert(sqlite3 *db, Op *op, VdbeCursor *cursor, i64 rowid, Mem *record) {
    FerroliteWritten *written = ferrolite_written_by(db, op, cursor);
    if (!written || op->p5 & OPFLAG_ISNOOP) return;
    u64 hash = ferrolite_mix_bytes(ferrolite_mix(written->hash, rowid), record->z, record->n);
    written->hash = record->flags & MEM_Zero ? ferrolite_mix(hash, record->u.nZero) : hash;
}

// OP_Delete. It names no table if it removes an entry of a secondary index.
static int ferrolite_hash_delete(sqlite3 *db, Op *op, VdbeCursor *cursor) {
    if (op->p4type != P4_TABLE) return SQLITE_OK;
    FerroliteWritten *written = ferrolite_written_by(db, op, cursor);
    BtCursor *position = cursor->uc.pCursor;
    // A cursor that another one has disturbed has saved its key.
    int is_saved = position->eState == CURSOR_REQUIRESEEK;
    if (!written || (!is_saved && position->eState != CURSOR_VALID)) return SQLITE_OK;
    int rc = SQLITE_OK;
    u64 hash = ferrolite_mix(written->hash, 'D');
    if (cursor->isTable) {
        hash = ferrolite_mix(hash, is_saved ? position->nKey : sqlite3BtreeIntegerKey(position));
    } else if (is_saved) {
        hash = ferrolite_mix_bytes(hash, position->pKey, position->nKey);
    } else {
        Mem key;
        sqlite3VdbeMemInit(&key, db, 0);
        rc = sqlite3VdbeMemFromBtreeZeroOffset(position, sqlite3BtreePayloadSize(position), &key);
        if (rc == SQLITE_OK) hash = ferrolite_mix_bytes(hash, key.z, key.n);
        sqlite3VdbeMemReleaseMalloc(&key);
    }
    written->hash = hash;
    return rc;
}

// OP_Clear, which counts rows only for tables.
static void ferrolite_hash_clear(sqlite3 *db, Op *op, i64 rows) {
    if (op->p2 != 0 || op->p3 == 0) return;
    FerroliteWritten *written = ferrolite_written(db, op->p1);
    written->hash = ferrolite_mix(ferrolite_mix(written->hash, 'C'), rows);
}

// OP_VUpdate: the row as the client wrote it, whatever the virtual table makes of it.
static void ferrolite_hash_values(sqlite3 *db, sqlite3_vtab *table, Mem **values, int count) {
    // Only a replica that has restarted writes pages, to restore temporary tables.
    if (table->pModule->xUpdate == dbpageUpdate) return;
    FerroliteWritten *written = ferrolite_written(db, 0);
    u64 hash = written->hash;
    for (int at = 0; at < count; at++) {
        Mem *value = values[at];
        int type = sqlite3_value_type(value);
        hash = ferrolite_mix(hash, type);
        if (type == SQLITE_INTEGER) {
            hash = ferrolite_mix(hash, sqlite3_value_int64(value));
        } else if (type == SQLITE_FLOAT) {
            double real = sqlite3_value_double(value);
            u64 bits;
            memcpy(&bits, &real, 8);
            hash = ferrolite_mix(hash, bits);
        } else if (type != SQLITE_NULL) {
            hash = ferrolite_mix_bytes(hash, value->z, value->n);
            if (value->flags & MEM_Zero) hash = ferrolite_mix(hash, value->u.nZero);
        }
    }
    written->hash = hash;
}

void ferrolite_hash_writes(sqlite3 *db) {
    db->ferrolite.bHashWrites = 1;
}

typedef struct {
    u64 rows;
    u64 bookkeeping;
} FerroliteHashes;

FerroliteHashes ferrolite_take_written(sqlite3 *db) {
    FerroliteHashes hashes = {db->ferrolite.aWritten[0].hash, db->ferrolite.aWritten[1].hash};
    memset(db->ferrolite.aWritten, 0, sizeof db->ferrolite.aWritten);
    return hashes;
}

// The first step of vdbeCommit(), which then leaves it out.
int ferrolite_sync_virtual(Vdbe *commit) {
    sqlite3 *db = commit->db;
    int rc = commit->rc = sqlite3VtabSync(db, commit);
    db->ferrolite.bSynced = rc == SQLITE_OK;
    if (rc != SQLITE_OK) sqlite3VdbeTransferError(commit);
    // A failure may have ended the transaction, of which virtual tables hear nothing during a sync.
    if (db->autoCommit) sqlite3VtabRollback(db);
    sqlite3DbFree(db, commit->zErrMsg);
    commit->zErrMsg = 0;
    commit->rc = SQLITE_OK;
    return sqlite3ApiExit(db, rc);
}

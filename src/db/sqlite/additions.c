//! What SQLite has no interface for. `build.rs` compiles this file behind `sqlite3.c`, so the build
//! fails if a new SQLite no longer fits.

// The counterpart of sqlite3_set_last_insert_rowid(). It leaves total_changes() as it is.
void ferrolite_set_changes(sqlite3 *db, sqlite3_int64 changes) {
    db->nChange = changes;
}

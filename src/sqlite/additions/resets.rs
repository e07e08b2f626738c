//! What a connection needs to behave like a new one (`resets.c`). `apply::observers::schema`
//! decides when.
//!
//! `connection_fields.txt` says for each field of SQLite's connection why it leaves no trace.

use crate::Connection;
use rusqlite::ffi::sqlite3;
use std::ffi::c_int;

unsafe extern "C" {
    fn ferrolite_forget_statements(db: *mut sqlite3);
    fn ferrolite_reconnect_used(db: *mut sqlite3);
    fn ferrolite_fingerprint(db: *mut sqlite3, out: *mut SchemaFingerprint) -> c_int;
}

/// A hash of all memory that SQLite has allocated for the schema, without the reviewed fields that
/// `resets.c` lists. It includes addresses, so it only compares a connection with itself.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub struct SchemaFingerprint {
    generation: c_int,
    cookie: c_int,
    hash: u64,
}

impl SchemaFingerprint {
    /// Whether the memory has changed although the schema was neither altered nor loaded again.
    pub fn has_drifted_from(self, earlier: SchemaFingerprint) -> bool {
        (self.generation, self.cookie) == (earlier.generation, earlier.cookie)
            && self.hash != earlier.hash
    }
}

impl Connection {
    /// From now on, a view forgets its row estimate after each compilation, and SQLite notes which
    /// virtual tables are used. Full-text commands first load what only an earlier use had loaded.
    pub fn forget_statements(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_forget_statements(self.db) }
    }

    /// Connects each full-text table and R-tree anew that was used since it was connected, unless
    /// it holds writes of the open transaction. Prepared statements stay valid.
    pub fn reconnect_virtual_tables(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_reconnect_used(self.db) }
    }

    /// `None`: the schema is not loaded. It takes time in proportion to the schema.
    pub fn schema_fingerprint(&self) -> Option<SchemaFingerprint> {
        let mut fingerprint = SchemaFingerprint::default();
        // SAFETY: `db` is open, and the two structs have the same layout.
        (unsafe { ferrolite_fingerprint(self.db, &mut fingerprint) } != 0).then_some(fingerprint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fingerprint_shows_what_compiling_changes_in_the_schema() {
        for (forgets, sql, drifts) in [
            (true, "CREATE INDEX by_name ON plans(name)", true),
            (true, "SELECT * FROM counted, plans", false),
            (false, "SELECT * FROM counted, plans", true),
            (true, "SELECT * FROM renamed", false),
            (true, "DELETE FROM plans WHERE id IN (SELECT rowid FROM words('a'))", false),
            (true, "INSERT INTO users SELECT id, name FROM plans", false),
        ] {
            let connection = Connection::in_memory().unwrap();
            let schema = "CREATE TABLE plans(id INTEGER PRIMARY KEY, name);
                CREATE TABLE users(plan REFERENCES plans ON DELETE CASCADE, name TEXT UNIQUE);
                CREATE VIEW counted AS SELECT plan, count(*) FROM users GROUP BY plan;
                CREATE VIEW renamed(number, title) AS SELECT * FROM plans;
                CREATE VIRTUAL TABLE words USING fts5(text);
                INSERT INTO plans VALUES(1, 'a'); ANALYZE; PRAGMA foreign_keys = ON";
            connection.execute(schema).unwrap();
            if forgets {
                connection.forget_statements();
            }
            let before = connection.schema_fingerprint().unwrap();
            connection.prepare(sql).unwrap();
            assert_eq!(
                connection.schema_fingerprint().unwrap().has_drifted_from(before),
                drifts,
                "{sql}"
            );
        }
    }
}

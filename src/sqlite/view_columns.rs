//! SQLite keeps the columns of each view that a statement has used, which may take far more memory
//! than the rest of the schema. No result depends on them, so they are freed from time to time.

use super::{Connection, memory};
use rusqlite::ffi::sqlite3;

unsafe extern "C" {
    fn ferrolite_reset_views(db: *mut sqlite3);
}

const GROWTH_BYTES_MAX: i64 = 1 << 20;

/// What statements have left allocated in one connection since its views were last reset.
#[derive(Default)]
pub struct ViewColumns(i64);

impl ViewColumns {
    /// Call it between two statements. The first has left `held`.
    #[inline]
    pub fn trim(&mut self, connection: &Connection, held: i64) {
        self.0 += held.max(0);
        if self.0 >= GROWTH_BYTES_MAX {
            self.0 = 0;
            // SAFETY: the connection is open, and compiles no statement.
            memory::uncounted(|| unsafe { ferrolite_reset_views(connection.db) });
        }
    }
}

//! SQLite keeps the columns of each view that a statement has used, which may take far more memory
//! than the rest of the schema. No result depends on them, so they are freed from time to time.

use super::{Connection, SqliteError, memory};
use crate::quote::identifier;

const GROWTH_BYTES_MAX: i64 = 1 << 20;

/// What statements have left allocated in one connection since its views were last reset.
#[derive(Default)]
pub struct ViewColumns(i64);

impl ViewColumns {
    /// Call it between two statements, where SQL of our own may run. The first has left `held`.
    #[inline]
    pub fn trim(&mut self, connection: &Connection, held: i64) -> Result<(), SqliteError> {
        self.0 += held.max(0);
        if self.0 < GROWTH_BYTES_MAX {
            return Ok(());
        }
        self.0 = 0;
        memory::uncounted(|| reset(connection))
    }
}

/// SQLite resets all views whenever it compiles a DROP. The statement never runs.
#[cold]
fn reset(connection: &Connection) -> Result<(), SqliteError> {
    let sql = "SELECT name FROM main.sqlite_schema WHERE type = 'view' LIMIT 1";
    for view in connection.query_texts(sql)? {
        drop(connection.prepare_internal(&format!("DROP VIEW main.{}", identifier(&view))));
    }
    Ok(())
}

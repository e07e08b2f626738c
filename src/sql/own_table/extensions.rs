//! The row of the reserved table that says which extensions of SQLite the nodes use, and since
//! which entry. It is missing while they use none.
//!
//! Row 9: index of the entry u64, then [`Extensions`]. Any thread, on a connection of its own.

use crate::fatal::Fatal;
use crate::own_table;
use crate::policy::authorizer::RESERVED_TABLE;
use ferrolite_base::command::Extensions;
use ferrolite_sqlite::Connection;
use raft::Index;

const ROW_EXTENSIONS: i64 = 9;

/// The extensions that are in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InForce {
    pub extensions: Extensions,
    /// The entry from which on they are used; 0: there are none.
    pub since: Index,
}

impl InForce {
    pub fn read(connection: &Connection) -> Result<InForce, Fatal> {
        const DOING: &str = "reading which extensions are used";
        let Some(bytes) = own_table::read_row(connection, ROW_EXTENSIONS, DOING)? else {
            return Ok(InForce::default());
        };
        let decode = || {
            let (since, extensions) = bytes.split_first_chunk()?;
            let extensions = Extensions::decode(extensions).ok()?;
            Some(InForce { extensions, since: Index(u64::from_le_bytes(*since)) })
        };
        decode().ok_or_else(|| Fatal::new("the list of extensions cannot be read"))
    }

    /// Writes the row inside the open transaction.
    pub fn write(&self, connection: &Connection) -> Result<(), Fatal> {
        const DOING: &str = "noting which extensions are used";
        if self.extensions.is_empty() {
            let sql = format!("DELETE FROM {RESERVED_TABLE} WHERE id = {ROW_EXTENSIONS}");
            return own_table::run_with(&mut own_table::prepare(connection, &sql)?, &[], DOING);
        }
        let mut bytes = self.since.0.to_le_bytes().to_vec();
        bytes.extend_from_slice(&self.extensions.encode());
        let mut put = own_table::prepare_put(connection)?;
        own_table::write_row(&mut put, ROW_EXTENSIONS, &bytes, DOING)
    }
}

//! The connection that holds the snapshot below a layer.

use crate::db::fatal::Fatal;
use crate::db::own_table::{self, record, record::Record};
use crate::db::sqlite::{
    Access, Connection, PreparedStatement, SqliteError, Step, sharing_descriptors,
};
use std::path::Path;

const BUSY_TIMEOUT_MS: i32 = 5000;
const CACHE_KIB: u32 = 64;

/// See the module. It keeps its statements, because other writers wait while it begins.
pub struct Pin {
    /// It holds the snapshot from its row until it is reset.
    record: PreparedStatement,
    schema_version: PreparedStatement,
    page_count: PreparedStatement,
    /// The last field: all statements must be closed before it.
    pub connection: Connection,
}

/// What a snapshot holds.
pub struct Pinned {
    pub record: Record,
    pub schema_version: i64,
    pub pages: u32,
}

pub fn failed(error: SqliteError) -> Fatal {
    Fatal::sqlite("opening a transaction", &error)
}

fn number<T: TryFrom<i64>>(pragma: &mut PreparedStatement) -> Result<T, Fatal> {
    let number = (pragma.step().map_err(failed)? == Step::Row).then(|| pragma.column_integer(0));
    pragma.reset();
    number.flatten().and_then(|n| n.try_into().ok()).ok_or_else(|| Fatal::new("no number"))
}

impl Pin {
    pub fn open(path: &Path) -> Result<Pin, Fatal> {
        let open = || {
            let connection = Connection::open(path, Access::ReadOnly, None)?;
            connection.set_busy_timeout_ms(BUSY_TIMEOUT_MS);
            // It reads the schema, and so opens the WAL.
            connection.execute(&format!("PRAGMA cache_size = -{CACHE_KIB}")).map(|()| connection)
        };
        let connection = sharing_descriptors(open).map_err(failed)?;
        Ok(Pin {
            record: record::prepare_read(&connection)?,
            schema_version: own_table::prepare(&connection, "PRAGMA schema_version")?,
            page_count: own_table::prepare(&connection, "PRAGMA page_count")?,
            connection,
        })
    }

    /// Holds the newest state of the database, until [`Pin::release`].
    pub fn hold(&mut self) -> Result<Pinned, Fatal> {
        if self.record.step().map_err(failed)? != Step::Row {
            return Err(Fatal::new("it holds no applied row"));
        }
        Ok(Pinned {
            record: Record::decode(self.record.column_bytes(0))?,
            schema_version: number(&mut self.schema_version)?,
            pages: number(&mut self.page_count)?,
        })
    }

    pub fn release(&mut self) {
        self.record.reset();
    }
}

//! Tells the readers which tables each commit has written, for queries that are watched.
//!
//! Everything that can change the result of a query passes here: each statement of a client
//! (`statement`), and the few that we run ourselves for the content (`maintenance`,
//! `dump_catalogue`).

use crate::apply::observers::observer::Observer;
use crate::changes::tables::TableSet;
use crate::fatal::Fatal;
use crate::read::pool::Readers;
use ferrolite_sqlite::Connection;
use std::sync::Arc;

#[derive(Default)]
pub struct WrittenTables {
    /// The tables written since the last commit, even if rolled back: an extra rerun does no harm.
    tables: TableSet,
    readers: Option<Arc<Readers>>,
}

impl WrittenTables {
    pub fn attach_readers(&mut self, readers: Arc<Readers>) {
        self.readers = Some(readers);
    }

    /// The open transaction writes these tables, or may.
    pub fn add(&mut self, tables: TableSet) {
        self.tables.add(tables);
    }
}

impl Observer for WrittenTables {
    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        let tables = std::mem::take(&mut self.tables);
        if let Some(readers) = &self.readers {
            readers.written().note(tables);
        }
        Ok(())
    }
}

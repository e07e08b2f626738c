//! The virtual tables that a SQL dump defines while it is loaded. `request::dump_catalogue` queues
//! them here and creates them at the COMMIT, once their shadow tables are filled.

use crate::apply::observers::observer::{Observer, UndoableList};
use crate::fatal::Fatal;
use ferrolite_sqlite::Connection;

/// A virtual table that will be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualTable {
    pub name: String,
    pub sql: String,
}

/// The virtual tables that the open transaction of a script will create.
#[derive(Default)]
pub struct RestoredTables(UndoableList<VirtualTable>);

impl RestoredTables {
    pub fn push(&mut self, table: VirtualTable) {
        self.0.push(table);
    }

    pub fn is_empty(&self) -> bool {
        self.0.last().is_none()
    }

    /// Removes and returns all queued tables.
    pub fn take(&mut self) -> Vec<VirtualTable> {
        self.0.take()
    }
}

impl Observer for RestoredTables {
    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.0.clear();
        Ok(())
    }

    fn rolled_back(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.0.clear();
        Ok(())
    }

    fn savepoint_set(&mut self) {
        self.0.savepoint_set();
    }

    fn rolled_back_to(&mut self, _: &Connection, number: usize) -> Result<(), Fatal> {
        self.0.rolled_back_to(number);
        Ok(())
    }

    fn savepoint_released(&mut self, number: usize) {
        self.0.savepoint_released(number);
    }
}

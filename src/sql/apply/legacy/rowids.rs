//! Keeps SQLite from choosing rowids at random, up to feature level 4. From level 5 on, SQLite
//! takes such rowids from the random numbers of the statement, and nothing here is used.
//!
//! If a table holds the largest rowid, 9223372036854775807, it is called *full*. SQLite takes
//! automatic rowids from a random generator that is shared by the whole process. So replicas would
//! differ. Such a row may be inserted, but an automatic rowid in the same table is then refused, in
//! the same way on every node. (With AUTOINCREMENT SQLite itself refuses.)
//!
//! A write hook notes the tables that get the largest rowid, and the rowids of other rows that are
//! written into them afterwards. A statement that wrote such rows is undone and run again.
//! Everything else about it is repeatable, so if the rowids differ, SQLite has chosen them at
//! random. The set of tables may name too many (a row was deleted again). When an entry begins, the
//! set is made exact, so that it depends on the data only.

use crate::apply::observers::observer::{EntryStart, Observer};
use crate::changes::tables::TableSet;
use crate::fatal::{ErrorCause, Fatal, error_cause};
use crate::language::quote::identifier;
use crate::table_info;
use ferrolite_sqlite::Connection;
use ferrolite_sqlite::scoped::Scoped;
use parking_lot::Mutex;
use std::cell::RefCell;

/// The tables in which a connection of this process has found or written the largest rowid. A table
/// is added before the commit, so that whoever can read the row also finds its table here.
static SUSPECTS: Mutex<TableSet> = Mutex::new(TableSet::NONE);

thread_local! {
    /// During a batch: the ordinary tables that hold the largest rowid, or may hold it.
    static FULL_TABLES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    static DIGEST: RefCell<u64> = const { RefCell::new(0) };
}

/// The write hook of the applier's connection.
pub fn on_write(table: &[u8], rowid: i64) {
    let table = str::from_utf8(table).unwrap_or("");
    FULL_TABLES.with_borrow_mut(|full| {
        let is_full = full.iter().any(|t| t == table);
        if rowid == i64::MAX {
            SUSPECTS.lock().add(TableSet::of(table));
            if !is_full {
                full.push(table.to_owned());
            }
        } else if is_full {
            // FNV-1a over the rowids; never 0, which stands for "none".
            let digest = DIGEST.take() ^ rowid as u64;
            DIGEST.set(digest.wrapping_mul(0x0000_0100_0000_01b3) | 1 << 63);
        }
    });
}

/// Begins a hash of the other rowids that a statement writes into full tables. 0 means none.
pub(crate) fn scoped_digest() -> Scoped<u64> {
    Scoped::set(&DIGEST, 0)
}

/// Shows these full tables to the write hook.
pub(crate) fn scoped(full_tables: Vec<String>) -> Scoped<Vec<String>> {
    Scoped::set(&FULL_TABLES, full_tables)
}

/// The tables that hold the largest rowid. During a batch they are in a thread-local, where the
/// write hook finds them.
#[derive(Default)]
pub struct FullTables(pub(crate) Vec<String>);

impl FullTables {
    /// Checks all ordinary tables, with one seek for each.
    pub fn open(connection: &Connection) -> Result<FullTables, Fatal> {
        let full = FullTables::among(connection, TableSet::ALL)?;
        full.0.iter().for_each(|table| SUSPECTS.lock().add(TableSet::of(table)));
        Ok(full)
    }

    /// Like `open`, for the private connection of an open transaction. The applier has checked all
    /// tables before, so only those in `SUSPECTS` need a seek.
    pub(crate) fn of_overlay(connection: &Connection) -> Result<FullTables, Fatal> {
        let suspects = *SUSPECTS.lock();
        FullTables::among(connection, suspects)
    }

    fn among(connection: &Connection, tables: TableSet) -> Result<FullTables, Fatal> {
        if tables == TableSet::NONE {
            return Ok(FullTables(Vec::new()));
        }
        let failed = |error| Fatal::sqlite("looking for full tables", &error);
        let mut names = connection
            .query_texts("SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0")
            .map_err(failed)?;
        names.retain(|name| tables.may_hold(name));
        with_largest_rowid(connection, names).map(FullTables)
    }

    /// Whether some table may hold the largest rowid. Valid only while a batch is applied.
    pub fn is_any(&self) -> bool {
        FULL_TABLES.with_borrow(|full| !full.is_empty())
    }
}

impl Observer for FullTables {
    /// Drops the tables that no longer hold the largest rowid.
    fn entry_began(&mut self, connection: &Connection, _: &EntryStart<'_>) -> Result<(), Fatal> {
        if self.is_any() {
            let tables = FULL_TABLES.take();
            let tables = with_largest_rowid(connection, tables)?;
            FULL_TABLES.replace(tables);
        }
        Ok(())
    }
}

/// After ALTER TABLE, a full table may have another name.
pub fn follow_renames(connection: &Connection, is_temporary: bool) -> Result<(), Fatal> {
    if FULL_TABLES.with_borrow(Vec::is_empty) {
        return Ok(());
    }
    let tables = match is_temporary {
        true => connection
            .query_texts("SELECT name FROM temp.sqlite_schema WHERE type = 'table'")
            .map_err(|error| Fatal::sqlite("looking for full tables", &error))?,
        false => FullTables::open(connection)?.0,
    };
    FULL_TABLES.with_borrow_mut(|full| {
        full.extend(tables);
        full.sort();
        full.dedup();
    });
    Ok(())
}

fn with_largest_rowid(connection: &Connection, tables: Vec<String>) -> Result<Vec<String>, Fatal> {
    let mut full = Vec::new();
    for table in tables {
        if holds_largest_rowid(connection, &table)? {
            full.push(table);
        }
    }
    Ok(full)
}

fn holds_largest_rowid(connection: &Connection, table: &str) -> Result<bool, Fatal> {
    let failed = |error| Fatal::sqlite("looking for full tables", &error);
    let columns = table_info::columns(connection, table).map_err(failed)?;
    let names = columns.iter().map(|column| column.name.as_str());
    let Some(alias) = table_info::rowid_name(names) else { return Ok(false) };
    let sql = format!("SELECT 1 FROM main.{} WHERE {alias} = {}", identifier(table), i64::MAX);
    match connection.query_integer(&sql) {
        Ok(found) => Ok(found.is_some()),
        // The table is WITHOUT ROWID, or it no longer exists. Any other error is a failure of the
        // machine.
        Err(error) if error_cause(&error) == ErrorCause::Statement => Ok(false),
        Err(error) => Err(failed(error)),
    }
}

/// The error text for a rowid that SQLite would choose at random.
pub const TEXT_FULL: &str =
    "the largest rowid of the table is taken: give a rowid with every new row";

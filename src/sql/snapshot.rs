//! A read-only connection that holds one snapshot of the database while writes continue.
//!
//! Any thread; one thread at a time. While it exists, SQLite cannot reset the WAL, so it must not
//! exist for long. It must be dropped before the database file is replaced.

use crate::extensions::add_for_reads;
use crate::fatal::Fatal;
use crate::integrity::checksums;
use crate::own_table::extensions::InForce;
use crate::own_table::record::{self, Record};
use ferrolite_base::command::ValueRef;
use ferrolite_base::sys::machine::loans::Loan;
use ferrolite_base::sys::machine::threads::give_way;
use ferrolite_sqlite::schema_copies;
use ferrolite_sqlite::{
    Access, Connection, PreparedStatement, SqliteError, Step, checking_vfs, code,
};
use raft::Index;
use std::cell::RefCell;
use std::path::Path;

/// How long to wait for a lock. Other connections hold it only for short moments.
const BUSY_TIMEOUT_MS: i32 = 10_000;
/// The page cache, in KiB: everything is read once only.
const CACHE_KIB: u32 = 256;
/// Steps of SQLite between two chances for a check to give way.
const STEPS_PER_CHECK: i32 = 100;

thread_local! {
    /// That of the file which this thread checks.
    static LOAN: RefCell<Option<Loan>> = const { RefCell::new(None) };
}

/// Checks the whole database, which takes long for a large one.
///
/// # Errors
/// It is damaged, or cannot be read.
pub fn check_integrity(path: &Path) -> Result<(), Fatal> {
    check(&pin(path)?.0, path)
}

/// Checks the tables and indexes of a file that is a loan. A recall interrupts it. As in
/// `check_pages`, virtual tables do not check themselves.
pub fn check_integrity_of_loan(path: &Path, loan: &Loan) -> Result<(), Fatal> {
    let (connection, _) = pin(path)?;
    connection.drop_modules();
    LOAN.set(Some(loan.clone()));
    let checked = check(&connection, path);
    LOAN.set(None);
    checked
}

/// Like `check_integrity`, without the self-checks of virtual tables. Clients can make those fail
/// with SQL, on every replica alike. It also verifies the checksum of every page.
pub fn check_pages(path: &Path) -> Result<(), Fatal> {
    let (connection, _) = pin(path)?;
    checksums::scrub(path, &mut |_| {
        give_way();
        true
    })?;
    if let Some(found) = checksums::report(path, &checksums::damaged_pages(path)) {
        return Err(Fatal::damaged(&found).within(path));
    }
    connection.drop_modules();
    check(&connection, path)
}

/// The index of the last write in a database, and the time of its last entry. Changes nothing.
pub fn last_write(path: &Path) -> Result<(Index, i64), Fatal> {
    pin(path).map(|(_, record)| (record.changed, record.time_us))
}

fn check(connection: &Connection, path: &Path) -> Result<(), Fatal> {
    connection.set_progress_handler(STEPS_PER_CHECK, |_| {
        give_way();
        LOAN.with_borrow(|loan| loan.as_ref().is_some_and(Loan::is_recalled))
    });
    let found = connection
        .execute(crate::integrity::IGNORE_CONSTRAINTS)
        .and_then(|()| connection.query_texts("PRAGMA integrity_check(1)"))
        .map_err(|e| Fatal::sqlite("checking it", &e))?;
    match found.as_slice() {
        [ok] if ok == "ok" => Ok(()),
        _ => Err(Fatal::damaged(&found.join("; ")).within(path)),
    }
}

/// Reads the pages of the snapshot that a connection holds.
pub(crate) struct SqlPages(PreparedStatement);

impl SqlPages {
    pub fn new(connection: &Connection) -> Result<SqlPages, Fatal> {
        let sql = "SELECT data FROM sqlite_dbpage WHERE pgno = ?1";
        crate::own_table::prepare(connection, sql).map(SqlPages)
    }

    /// Pages are counted from 1. After an error, other pages can still be read.
    pub fn read(&mut self, page: u32, out: &mut [u8]) -> Result<(), SqliteError> {
        self.0.bind(1, ValueRef::Integer(page.into()))?;
        let is_there = self.0.step().inspect_err(|_| self.0.reset())? == Step::Row;
        let bytes = if is_there { self.0.column_bytes(0) } else { &[] };
        let is_whole = bytes.len() == out.len();
        if is_whole {
            out.copy_from_slice(bytes);
        }
        self.0.reset();
        let text = || format!("page {page} is missing");
        if is_whole { Ok(()) } else { Err(SqliteError { code: code::SQLITE_ERROR, text: text() }) }
    }
}

/// Opens the database at `path`, begins a transaction, and reads which entry the snapshot has
/// applied.
pub(crate) fn pin(path: &Path) -> Result<(Connection, Record), Fatal> {
    let failed = |error| Fatal::sqlite("opening it to read a snapshot", &error).within(path);
    // Its callers cannot be refused, or have reserved the memory. So it only waits for a moment.
    schema_copies::has_room();
    let mut connection =
        Connection::open(path, Access::ReadOnly, Some(checking_vfs())).map_err(failed)?;
    connection.set_busy_timeout_ms(BUSY_TIMEOUT_MS);
    let settings = format!(
        "PRAGMA query_only = 1; PRAGMA cache_size = -{CACHE_KIB}; PRAGMA mmap_size = 0; BEGIN"
    );
    connection.execute(&settings).map_err(failed)?;
    match record::read(&connection) {
        Ok(Some(record)) => {
            connection.use_old_results(!record.level.has_newest_sqlite());
            // Indexes and computed columns may need them.
            let in_force = InForce::read(&connection).map_err(|fatal| fatal.within(path))?;
            add_for_reads(&connection, &in_force.extensions).map_err(failed)?;
            debug_assert!(connection.has_snapshot(), "later reads see the state of this record");
            connection.count_schema();
            Ok((connection, record))
        }
        Ok(None) => Err(Fatal::new("it holds no applied row").within(path)),
        Err(fatal) => Err(fatal.within(path)),
    }
}

//! Finds the indexes whose entries another version of SQLite has computed differently
//! (`sqlite::additions::old_results`), and keeps reads away from them.
//!
//! Up to feature level 9, writes have the results of SQLite 3.54.1, but reads have the present
//! ones. So reads use computed indexes only after a check has found none stale, and only until the
//! applier computes a value in which the two versions differ. `apply::configure` ends that.

use crate::integrity::IGNORE_CONSTRAINTS;
use crate::read::pool::Readers;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_sqlite::quote::identifier;
use ferrolite_sqlite::{ComputedIndex, Connection, SqliteError, Step, code};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The pause after a check that was interrupted.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The computed indexes of all tables that do not match their indexes on this connection.
pub(crate) fn find(connection: &Connection) -> Result<Vec<ComputedIndex>, SqliteError> {
    connection.execute(IGNORE_CONSTRAINTS)?;
    let found = check_tables(connection);
    connection.execute("PRAGMA ignore_check_constraints = OFF").and(found)
}

fn check_tables(connection: &Connection) -> Result<Vec<ComputedIndex>, SqliteError> {
    let mut stale = Vec::new();
    for of_table in connection.computed_indexes()?.chunk_by(|a, b| a.table == b.table) {
        let sql = format!("PRAGMA main.integrity_check({})", identifier(&of_table[0].table));
        // Without the functions of its indexes, a table cannot be written either.
        let mut check = match connection.prepare_internal(&sql) {
            Err(error) if error.primary() == code::SQLITE_ERROR => continue,
            prepared => prepared?,
        };
        let is_sound = match check.step() {
            // An index has a function that fails for a row.
            Err(error) if matches!(error.primary(), code::SQLITE_ERROR | code::SQLITE_TOOBIG) => {
                false
            }
            step => step? == Step::Row && check.column_text(0) == "ok",
        };
        if !is_sound {
            stale.extend_from_slice(of_table);
        }
    }
    Ok(stale)
}

/// Whether reads may use the computed indexes of one database. Any thread.
#[derive(Debug, Default)]
pub struct IndexTrust {
    /// No check has ended yet.
    is_unchecked: AtomicBool,
    /// The first check is running.
    is_checking: AtomicBool,
    is_lost: AtomicBool,
}

impl IndexTrust {
    /// Replaces what `readers` knows. If the database needs a check, another thread makes it.
    pub(crate) fn begin(readers: &Arc<Readers>, needs_check: bool) {
        let trust = Arc::new(IndexTrust {
            is_unchecked: needs_check.into(),
            is_checking: needs_check.into(),
            is_lost: false.into(),
        });
        *readers.index_trust.lock() = Arc::clone(&trust);
        readers.renew_connections();
        if needs_check {
            let (shared, readers) = (Arc::downgrade(&trust), Arc::downgrade(readers));
            let thread = Thread::new("check-indexes", OnPanic::Alarm)
                .stack_size(crate::limits::WORKER_STACK_BYTES);
            let started = thread.spawn(move || {
                while check(&shared, &readers) == Some(false) {
                    std::thread::sleep(RETRY_INTERVAL);
                }
            });
            trust.is_checking.fetch_and(started.is_ok(), Ordering::AcqRel);
        }
    }

    /// A reader asks when it is opened, and after each snapshot has begun.
    pub(crate) fn allows_use(&self) -> bool {
        !self.is_unchecked.load(Ordering::Acquire) && !self.is_lost.load(Ordering::Acquire)
    }

    /// Reads may be slow for a while, so the node is not ready.
    pub fn is_checking(&self) -> bool {
        self.is_checking.load(Ordering::Acquire)
    }

    /// Call it before the write that is the cause commits.
    pub(crate) fn lose(&self, cause: &str) {
        if !self.is_lost.swap(true, Ordering::AcqRel) {
            log::warn!(
                target: "store",
                "{cause}. Until feature level 10, reads use no partial indexes and none on \
                 expressions, and so may be slow"
            );
        }
    }
}

impl Readers {
    pub fn index_trust(&self) -> Arc<IndexTrust> {
        Arc::clone(&self.index_trust.lock())
    }
}

/// Returns whether the check has ended. `None`: the database is no longer in use.
fn check(trust: &Weak<IndexTrust>, readers: &Weak<Readers>) -> Option<bool> {
    let (trust, readers) = (trust.upgrade()?, readers.upgrade()?);
    let found = readers.ask(find);
    if let Ok(stale) = &found {
        if !stale.is_empty() {
            trust.lose(&format!("SQLite 3.54 has computed other entries for {}", names(stale)));
        }
        trust.is_unchecked.store(false, Ordering::Release);
        readers.renew_connections();
    }
    trust.is_checking.store(false, Ordering::Release);
    Some(found.is_ok())
}

/// For a message.
pub(crate) fn names(indexes: &[ComputedIndex]) -> String {
    let names = Vec::from_iter(indexes.iter().map(|index| identifier(&index.name)));
    format!("the {} {}", if names.len() == 1 { "index" } else { "indexes" }, names.join(", "))
}

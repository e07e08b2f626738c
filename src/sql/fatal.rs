//! Failures of this machine while entries are applied, and how to tell them from errors in a
//! client's SQL.
//!
//! A [`Fatal`] stops the process. It is never a result for a client, and neither can be converted
//! into the other.
//!
//! # Which errors are the machine's
//!
//! Replicas must agree on an error that an entry causes: every node must return it, and none may
//! stop. An error of this machine must never become a result, because the other nodes have applied
//! the entry. SQLite's codes do not tell the two apart. It says "malformed" about a view that it
//! has just stored and cannot read back, and "disk full" when rowids are used up. So
//! [`error_cause`] decides in this way:
//!
//! 1. If an operation on a file has failed, or the system has refused memory, it is the machine,
//!    whatever the code. (The VFS and the allocator in `sqlite` record both.) Virtual tables may
//!    replace the code of such a failure with any other.
//! 2. If nothing has failed and the code is about the statement, it is the statement.
//! 3. If nothing has failed but the code is about the machine, there are two cases. If SQLite has
//!    found damaged pages in the file, or cannot read the schema from before the entry, it is the
//!    machine. Otherwise the batch is undone and the entry is applied alone. If the error comes
//!    again, everything that is not committed is undone, what is in memory is dropped, and the
//!    schema is read from the file again. If that fails it is the machine, otherwise the statement.
//!
//! Why all nodes get the same result: without a failure of the machine, SQLite computes a function
//! of the database and of the entry. Both are equal on all nodes, so each finds the same error and
//! returns it. A file that is damaged on one node is noticed in case 1, by the damage that SQLite
//! reports, or when the schema is read again. Then the process stops. That is always safe and needs
//! no agreement between the nodes. If an entry stops all nodes in this way, they agree to let it
//! fail (`node::repair::suspect`). If a machine reads wrong data without noticing, the result can
//! still be wrong, as it can be without any error. The divergence check finds that.
//!
//! An error that is returned leaves nothing behind. If a change of the schema fails, all of its
//! rows in `sqlite_schema` are undone, by a savepoint or the whole transaction, before any other
//! SQL runs. SQLite alone would keep the text that it cannot read. So every later reader of the
//! schema finds the old one: this connection, the readers, and the node after a restart.

use ferrolite_base::sys::machine::disk::TEXT_NO_MAPPINGS;
use ferrolite_sqlite::files::disk_space;
use ferrolite_sqlite::{
    Message, SqliteError, code, disk_failed, forget_disk_failure, is_lock_refused, memory,
    temporary_files_fill_disk,
};
use raft::Index;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The state machine cannot go on in this process.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Fatal {
    /// What was being done and what went wrong. For the log and the operator.
    pub text: String,
    /// SQLite's extended result code, if SQLite has failed.
    pub sqlite_code: Option<i32>,
    /// Index of the log entry that was being applied, if it was one.
    pub entry: Option<u64>,
    /// What the operator should do, if that does not follow from the other fields.
    own_advice: Option<&'static str>,
    /// No entry is the cause: the operator has set up this node wrongly, for example.
    is_setup: bool,
    /// Nothing has failed. The writer puts the entry down, and returns no error.
    is_undecided: bool,
}

impl Fatal {
    pub fn new(text: impl Into<String>) -> Fatal {
        Fatal {
            text: text.into(),
            sqlite_code: None,
            entry: None,
            own_advice: None,
            is_setup: false,
            is_undecided: false,
        }
    }

    /// The node is set up wrongly. The text says what to do.
    pub(crate) fn of_setup(text: impl Into<String>) -> Fatal {
        Fatal { is_setup: true, ..Fatal::new(text).with_advice("nothing is lost") }
    }

    /// A long statement or a large transaction will get no decision now
    /// (`apply::limits::supervision`).
    pub(crate) fn undecided() -> Fatal {
        Fatal { is_undecided: true, ..Fatal::new("a long statement has no decision") }
    }

    pub(crate) fn is_undecided(&self) -> bool {
        self.is_undecided
    }

    /// The file was checked, and has this damage.
    pub fn damaged(found: &str) -> Fatal {
        Fatal { sqlite_code: Some(code::SQLITE_CORRUPT), ..Fatal::new(found) }
    }

    /// A file operation has failed on another thread, so this one has no record of it.
    pub(crate) fn of_other_thread(self) -> Fatal {
        Fatal { is_setup: true, ..self }
    }

    /// Adds advice for the operator.
    pub(crate) fn with_advice(self, advice: &'static str) -> Fatal {
        Fatal { own_advice: Some(advice), ..self }
    }

    /// Checks for a damaged header after a failed open. SQLite takes an unknown write version or
    /// schema format in the header for a later SQLite's, but none exists.
    pub fn or_bad_header(self, path: &Path) -> Fatal {
        let mut header = [0; 48];
        let is_bad = matches!(self.sqlite_code, Some(code::SQLITE_ERROR | code::SQLITE_READONLY))
            && File::open(path).and_then(|mut it| it.read_exact(&mut header)).is_ok()
            && (header[18] > 2 || header[47] > 4);
        if is_bad { Fatal { sqlite_code: Some(code::SQLITE_NOTADB), ..self } } else { self }
    }

    /// Adds the path of the file.
    pub(crate) fn within(self, path: &Path) -> Fatal {
        Fatal { text: format!("{}: {}", path.display(), self.text), ..self }
    }

    /// Adds the index of the log entry that was being applied.
    pub(crate) fn at_entry(self, index: Index) -> Fatal {
        let text = match self.text.contains(&format!("entry {index}")) {
            true => self.text,
            false => format!("applying entry {index}: {}", self.text),
        };
        Fatal { text, entry: Some(index.0), ..self }
    }

    /// Whether it is certain that this machine has failed, and not the entry that was being
    /// applied. Call it on the thread that applied the entry.
    pub fn is_of_machine(&self) -> bool {
        self.is_setup
            || machine_failed()
            || self
                .sqlite_code
                .is_some_and(|code| CODES_OF_OTHER_PROCESSES.contains(&(code & 0xff)))
    }

    /// Whether a disk had no space for a write. Call it on the thread that applied the entry.
    pub fn is_of_full_disk(&self) -> bool {
        // SQLite has this code also for a table without free rowids.
        disk_failed() && self.sqlite_code == Some(code::SQLITE_FULL)
    }

    /// Whether a disk had no space for SQLite's temporary files. Call it on the thread that applied
    /// the entry.
    pub fn is_of_temporary_files(&self) -> bool {
        temporary_files_fill_disk()
    }

    /// Whether SQLite has found the file damaged.
    pub fn is_damage(&self) -> bool {
        let damage = [code::SQLITE_CORRUPT, code::SQLITE_NOTADB];
        self.is_bad_page() || self.sqlite_code.is_some_and(|code| damage.contains(&(code & 0xff)))
    }

    /// Whether a page has failed its checksum.
    pub fn is_bad_page(&self) -> bool {
        self.sqlite_code == Some(code::SQLITE_IOERR_DATA)
    }

    /// What the operator should do about it.
    pub fn advice(&self) -> String {
        if let Some(advice) = self.own_advice {
            return advice.to_owned();
        }
        if self.text.contains(TEXT_NO_MAPPINGS) {
            return "then try again: nothing that was acknowledged is lost".to_owned();
        }
        let (advice, blames_entry) = match (
            self.sqlite_code,
            self.sqlite_code.map(|code| code & 0xff),
        ) {
            (Some(CORRUPT_INDEX), _) => (
                "an index does not agree with its table: while the node is stopped, run `sqlite3 FILE REINDEX` on the \
                 file, then start the node again: nothing that was acknowledged is lost",
                false,
            ),
            (_, Some(code::SQLITE_FULL)) => (
                "free space on its disk, then start the node again: nothing that was acknowledged is lost",
                true,
            ),
            (Some(code::SQLITE_IOERR_DATA), _)
            | (_, Some(code::SQLITE_CORRUPT | code::SQLITE_NOTADB)) => {
                ("the file is damaged: restore the whole data directory from a backup", false)
            }
            (_, Some(code::SQLITE_BUSY)) => {
                ("another process has locked the file: stop it, then start the node again", false)
            }
            (_, Some(code::SQLITE_NOMEM)) => (
                "give it more memory, then start the node again: nothing that was acknowledged is lost",
                true,
            ),
            (_, Some(code)) if CODES_OF_THE_DISK.contains(&code) => (
                "check its disk, then start the node again: nothing that was acknowledged is lost",
                false,
            ),
            (_, Some(_)) => (
                "start the node again: nothing that was acknowledged is lost. Please report this",
                true,
            ),
            (_, None) => (
                "start the node again; if it fails the same way, restore the whole data directory \
                 from a backup",
                true,
            ),
        };
        match self.entry {
            Some(entry) if blames_entry => format!(
                "{advice}; if it crashes at entry {entry} each time, start every node of the \
                 cluster once with -skip-entry {entry}, which skips that entry"
            ),
            _ => advice.to_owned(),
        }
    }

    /// Wraps a failure of internal SQL.
    pub(crate) fn sqlite(doing: &str, error: &SqliteError) -> Fatal {
        Fatal { text: format!("{doing}: {error}"), sqlite_code: Some(error.code), ..Fatal::new("") }
    }
}

/// `SQLITE_CORRUPT_INDEX`: the table is intact, and its index can be rebuilt.
const CORRUPT_INDEX: i32 = code::SQLITE_CORRUPT | 3 << 8;

/// Codes (without their extension) that mean that another process holds the file or has replaced
/// it. Only the step budget interrupts the applier, and the code that sets the budget handles that.
const CODES_OF_OTHER_PROCESSES: [i32; 3] =
    [code::SQLITE_BUSY, code::SQLITE_READONLY, code::SQLITE_INTERRUPT];

/// Codes (without their extension) that mean that a disk or a file system fails or is set up
/// wrongly.
const CODES_OF_THE_DISK: [i32; 6] = [
    code::SQLITE_IOERR,
    code::SQLITE_READONLY,
    code::SQLITE_CANTOPEN,
    code::SQLITE_PERM,
    code::SQLITE_PROTOCOL,
    code::SQLITE_NOLFS,
];

/// Codes for wrong content in the internal tables of a virtual table or of SQLite. A client can
/// cause that with SQL. It is the same on every node and does not mean that the file is damaged.
const CORRUPT_BY_SQL: [i32; 2] = [code::SQLITE_CORRUPT | 1 << 8, code::SQLITE_CORRUPT | 2 << 8];

/// Handles an error of internal SQL that clients' content may cause on every node alike. `Some`:
/// the content is the cause, and this is SQLite's message.
///
/// # Errors
/// The machine has failed, or may have failed.
pub(crate) fn refusal(
    doing: &str,
    result: Result<(), SqliteError>,
) -> Result<Option<String>, Fatal> {
    match result {
        Ok(()) => Ok(None),
        Err(error) if error_cause(&error) == ErrorCause::Statement => Ok(Some(error.text)),
        Err(error) => Err(Fatal::sqlite(doing, &error)),
    }
}

/// What has caused an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorCause {
    Statement,
    Machine,
    /// Not known yet. If the database proves to be intact, it is the statement.
    Unclear,
}

/// Finds out what has caused an error of a client's statement.
pub(crate) fn error_cause(error: &SqliteError) -> ErrorCause {
    if machine_failed() || error.code == code::SQLITE_IOERR_DATA {
        return ErrorCause::Machine;
    }
    match error.primary() {
        code::SQLITE_CORRUPT if CORRUPT_BY_SQL.contains(&error.code) => ErrorCause::Statement,
        code::SQLITE_CORRUPT if Message::of(&error.text) == Message::DamagedPages => {
            ErrorCause::Machine
        }
        // SQLite also says so of a savepoint inside a write, which `optimize()` of FTS3 sets.
        code::SQLITE_BUSY if !is_lock_refused() => ErrorCause::Unclear,
        primary if CODES_OF_OTHER_PROCESSES.contains(&primary) => ErrorCause::Machine,
        code::SQLITE_CORRUPT
        | code::SQLITE_NOTADB
        | code::SQLITE_IOERR
        | code::SQLITE_CANTOPEN
        | code::SQLITE_PERM
        | code::SQLITE_PROTOCOL
        | code::SQLITE_NOLFS
        | code::SQLITE_INTERNAL
        | code::SQLITE_MISUSE => ErrorCause::Unclear,
        // This includes `SQLITE_FULL` and `SQLITE_NOMEM`: here neither the disk nor the system has
        // refused anything.
        _ => ErrorCause::Statement,
    }
}

fn machine_failed() -> bool {
    disk_failed() || memory::is_refused()
}

/// Forgets recorded failures. Call it before entries are applied.
pub(crate) fn forget_failures() {
    forget_disk_failure();
    disk_space::forget_shortfall();
    memory::forget_refusal();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(sqlite_code: Option<i32>) -> String {
        Fatal { sqlite_code, ..Fatal::new("") }.at_entry(Index(42)).advice()
    }

    #[test]
    fn the_advice_fits_the_failure() {
        assert_eq!(CORRUPT_INDEX, 779);
        assert!(advice(Some(CORRUPT_INDEX)).contains("REINDEX"));
        assert!(advice(Some(code::SQLITE_CORRUPT)).contains("damaged"));
        for code in [code::SQLITE_IOERR, code::SQLITE_IOERR | 4 << 8, code::SQLITE_CANTOPEN] {
            assert!(
                advice(Some(code)).contains("check its disk")
                    && !advice(Some(code)).contains("-skip-entry")
            );
        }
        for code in [
            None,
            Some(code::SQLITE_MISUSE),
            Some(code::SQLITE_INTERNAL),
            Some(code::SQLITE_TOOBIG),
        ] {
            let advice = advice(code);
            assert!(
                !advice.contains("disk") && advice.contains("-skip-entry 42"),
                "{code:?}: {advice}"
            );
        }
        assert!(advice(Some(code::SQLITE_FULL)).contains("free space"));
        assert!(
            !Fatal::new("x").advice().contains("-skip-entry"),
            "only where an entry was applied"
        );
    }

    #[test]
    fn the_entry_is_named_once() {
        assert_eq!(Fatal::new("COMMIT: x").at_entry(Index(7)).text, "applying entry 7: COMMIT: x");
        assert_eq!(
            Fatal::new("applying entry 7: x").at_entry(Index(7)).text,
            "applying entry 7: x"
        );
    }
}

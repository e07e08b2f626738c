//! SQLite itself, and a safe layer over its C interface. `build.rs` compiles SQLite with our
//! options, the patches in `patches/` and the C code in `c/`.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! A [`Connection`] makes a [`PreparedStatement`]. `hooks` has the callbacks, and `additions` the
//! calls that our patches add. Below SQLite, [`files`], [`checksums`] and [`overlay`] intercept its
//! file access, and [`spill`] moves the pages of overlays from memory to disk.
//!
//! # Invariants
//!
//! - All `unsafe` code around SQLite is here, and no other crate of the program depends on
//!   rusqlite.
//! - Any thread may use a connection, but only one at a time (it is opened NOMUTEX).
//! - This layer does not interpret errors: the callers decide whether a code is a client's SQL
//!   error or a failure of this machine.
//! - Each patch names its feature level. A patch with a level does nothing until a connection
//!   switches it on, so earlier levels replay as they did.
//! - With [`Connection::use_old_results`], the patches in `patches/3.54/` make SQLite behave as
//!   version 3.54.1, down to the number of steps.
//!
//! # Formats
//!
//! - `checksums::side_file`: `db.sqlite-sums`, version 1. A file of another version is replaced.

mod additions;
pub mod btree;
pub mod checksums;
mod connection;
mod error;
pub mod files;
pub mod freelist;
mod functions;
mod hooks;
pub mod memory;
mod message;
pub mod overlay;
pub mod page_cache;
pub mod pages;
pub mod quote;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
pub mod schema_copies;
pub mod scoped;
pub mod spill;
mod statement;
pub mod syntax;
mod terminated;
pub mod version;
pub mod view_columns;
pub mod wal;

pub use additions::definitions::is_complete;
pub use additions::inspection::{Object, Use};
pub use additions::old_results::ComputedIndex;
pub use additions::patched::Aftermath;
pub use additions::resets::SchemaFingerprint;
pub use additions::row_watch::{ColumnSets, RowWatch};
pub use additions::written::WriteHashes;
pub use checksums::vfs::checking_vfs;
pub use connection::{Access, Connection, Interrupter, Limit, nul_in_sql};
pub use error::SqliteError;
pub use files::descriptors::sharing_descriptors;
pub use files::temp_dir::keep_temporary_files_in;
pub use files::temp_dir::temporary_dir;
#[cfg(any(test, feature = "testing"))]
pub use files::vfs::HAS_SYNCED;
pub use files::vfs::{
    bytes_written, disk_failed, forget_disk_failure, localtime_is_utc, register_clock_vfs,
    temporary_files_fill_disk,
};
pub use files::vfs::{forget_occupied, is_lock_refused, occupied};
pub use files::writeback::is_paced;
pub use files::writeback::pace;
pub use functions::calls::{Aggregate, format_real};
pub use functions::extension::{Function, Library, replaced_collations};
pub use functions::table_function::TableFunction;
pub use hooks::{Arguments, AuthRequest, AuthResponse, RowAccess, ScalarFunction, Volatility};
pub use message::Message;
pub use statement::{PreparedStatement, Step};
pub use terminated::Terminated;

/// The size of the header at the start of SQLite's WAL file (sqlite.org/walformat.html).
pub const WAL_HEADER_BYTES: u64 = 32;
/// The size of the header before each page in the WAL. It holds the page number, the size of the
/// database (0 unless the frame ends a commit), two salts and two checksums.
pub const FRAME_HEADER_BYTES: usize = 24;

/// The name under which [`register_clock_vfs`] registers.
pub fn vfs_name() -> &'static std::ffi::CStr {
    c"ferrolite"
}

/// SQLite's result and action codes, by SQLite's names.
pub mod code {
    pub use rusqlite::ffi::{
        SQLITE_ABORT, SQLITE_AUTH, SQLITE_BUSY, SQLITE_CANTOPEN, SQLITE_CONSTRAINT, SQLITE_CORRUPT,
        SQLITE_ERROR, SQLITE_FULL, SQLITE_INTERNAL, SQLITE_INTERRUPT, SQLITE_IOERR,
        SQLITE_IOERR_SHMSIZE, SQLITE_LOCKED, SQLITE_MISUSE, SQLITE_NOLFS, SQLITE_NOMEM,
        SQLITE_NOTADB, SQLITE_PERM, SQLITE_PROTOCOL, SQLITE_READONLY, SQLITE_SCHEMA, SQLITE_TOOBIG,
    };
    pub use rusqlite::ffi::{
        SQLITE_ALTER_TABLE, SQLITE_ANALYZE, SQLITE_ATTACH, SQLITE_CREATE_INDEX,
        SQLITE_CREATE_TABLE, SQLITE_CREATE_TEMP_INDEX, SQLITE_CREATE_TEMP_TABLE,
        SQLITE_CREATE_TEMP_TRIGGER, SQLITE_CREATE_TEMP_VIEW, SQLITE_CREATE_VTABLE, SQLITE_DELETE,
        SQLITE_DETACH, SQLITE_DROP_INDEX, SQLITE_DROP_TABLE, SQLITE_DROP_TEMP_INDEX,
        SQLITE_DROP_TEMP_TABLE, SQLITE_DROP_TEMP_TRIGGER, SQLITE_DROP_TEMP_VIEW,
        SQLITE_DROP_TRIGGER, SQLITE_DROP_VIEW, SQLITE_DROP_VTABLE, SQLITE_FUNCTION, SQLITE_INSERT,
        SQLITE_PRAGMA, SQLITE_READ, SQLITE_SAVEPOINT, SQLITE_SELECT, SQLITE_TRANSACTION,
        SQLITE_UPDATE,
    };
    pub use rusqlite::ffi::{
        SQLITE_CONSTRAINT_DATATYPE, SQLITE_CORRUPT_VTAB, SQLITE_IOERR_DATA,
        SQLITE_IOERR_GETTEMPPATH, SQLITE_IOERR_NOMEM, SQLITE_IOERR_WRITE, SQLITE_RECURSIVE,
    };
}

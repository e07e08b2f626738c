//! A safe layer over SQLite's C interface. The way in is [`Connection`], which makes a
//! [`PreparedStatement`]. `hooks` has the callbacks, and `additions` the calls that our patches
//! add. Below SQLite, `files`, `checksums` and `overlay` intercept its file access.
//!
//! Any thread, but one at a time per connection (opened NOMUTEX). Nearly all `unsafe` code of the
//! crate is here. This layer does not interpret errors: the callers decide whether a code is a
//! client's SQL error or a failure of this machine.

mod additions;
pub(crate) mod btree;
mod cache;
pub(crate) mod checksums;
mod connection;
mod error;
pub(crate) mod files;
pub(crate) mod freelist;
mod functions;
mod hooks;
pub mod memory;
mod message;
pub mod overlay;
pub(crate) mod page_cache;
pub(crate) mod pages;
pub mod schema_copies;
mod statement;
pub mod version;
pub(crate) mod view_columns;
pub mod wal;

pub use additions::definitions::is_complete;
pub(crate) use additions::inspection::{Object, Use};
pub(crate) use additions::patched::Aftermath;
pub(crate) use additions::resets::SchemaFingerprint;
pub(crate) use additions::row_watch::RowWatch;
pub(crate) use additions::written::WriteHashes;
pub use cache::{Cached, Script, StatementCache};
pub(crate) use checksums::vfs::checking_vfs;
pub use connection::{Access, Connection, Interrupter, Limit};
pub use error::SqliteError;
pub(crate) use files::descriptors::sharing_descriptors;
pub use files::temp_dir::keep_temporary_files_in;
pub(crate) use files::temp_dir::temporary_dir;
#[cfg(any(test, feature = "testing"))]
pub use files::vfs::HAS_SYNCED;
pub use files::vfs::{
    bytes_written, disk_failed, forget_disk_failure, localtime_is_utc, register_clock_vfs,
    temporary_files_fill_disk,
};
pub(crate) use files::vfs::{forget_occupied, is_lock_refused, occupied};
pub(crate) use files::writeback::is_paced;
pub use files::writeback::pace;
pub(crate) use functions::calls::{Aggregate, format_real};
pub use functions::extension::{Function, Library, replaced_collations};
pub(crate) use functions::table_function::TableFunction;
pub use hooks::{Arguments, AuthRequest, AuthResponse, RowAccess, ScalarFunction, Volatility};
pub(crate) use message::Message;
pub use statement::{PreparedStatement, Step};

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
    pub(crate) use rusqlite::ffi::{
        SQLITE_CONSTRAINT_DATATYPE, SQLITE_IOERR_DATA, SQLITE_RECURSIVE,
    };
}

//! A connection to a database file.
//!
//! Used by one thread at a time; may be moved between threads together with its statements.

use super::error::checked;
use super::{Message, PreparedStatement, SqliteError, Step, hooks};
use crate::quote::identifier;
use ferrolite_base::sys::budget::Lasting;
use rusqlite::ffi;
use std::ffi::{CStr, CString, c_int, c_void};
use std::path::Path;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How to open a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// For reading and writing. The file is created if it is missing.
    ReadWrite,
    ReadOnly,
    /// Like `ReadOnly`, and the path is a URI.
    ReadOnlyUri,
}

/// `SQLITE_LIMIT_*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum Limit {
    Length = ffi::SQLITE_LIMIT_LENGTH,
    SqlLength = ffi::SQLITE_LIMIT_SQL_LENGTH,
    Column = ffi::SQLITE_LIMIT_COLUMN,
    ExprDepth = ffi::SQLITE_LIMIT_EXPR_DEPTH,
    CompoundSelect = ffi::SQLITE_LIMIT_COMPOUND_SELECT,
    VdbeOp = ffi::SQLITE_LIMIT_VDBE_OP,
    FunctionArg = ffi::SQLITE_LIMIT_FUNCTION_ARG,
    Attached = ffi::SQLITE_LIMIT_ATTACHED,
    LikePatternLength = ffi::SQLITE_LIMIT_LIKE_PATTERN_LENGTH,
    VariableNumber = ffi::SQLITE_LIMIT_VARIABLE_NUMBER,
    TriggerDepth = ffi::SQLITE_LIMIT_TRIGGER_DEPTH,
    WorkerThreads = ffi::SQLITE_LIMIT_WORKER_THREADS,
}

/// An open connection. Statements may exist longer than the connection. SQLite then closes the file
/// when the last of them is dropped.
pub struct Connection {
    pub(crate) db: *mut ffi::sqlite3,
    /// How many statements we have prepared on it.
    #[cfg(any(test, feature = "testing"))]
    pub prepared: std::cell::Cell<usize>,
    interrupt: Arc<InterruptTarget>,
    /// See [`Connection::count_schema`].
    schema_memory: Lasting,
}

// SAFETY: SQLite is compiled thread-safe. Any thread may use a NOMUTEX connection, but only one at
// a time. `&self`/`&mut self` on a type that is not Sync ensure that. `Interrupter` is the one
// documented exception.
unsafe impl Send for Connection {}

impl Connection {
    /// Opens `path` through the VFS named `vfs` (the default one when `None`).
    ///
    /// # Errors
    /// All errors of `sqlite3_open_v2`. Only the first statement reads the file itself.
    pub fn open(
        path: &Path,
        access: Access,
        vfs: Option<&CStr>,
    ) -> Result<Connection, SqliteError> {
        let path = CString::new(path.as_os_str().as_encoded_bytes()).map_err(|_| SqliteError {
            code: ffi::SQLITE_CANTOPEN,
            text: "the path holds a NUL byte".to_owned(),
        })?;
        let mode = match access {
            Access::ReadWrite => ffi::SQLITE_OPEN_READWRITE | ffi::SQLITE_OPEN_CREATE,
            Access::ReadOnly => ffi::SQLITE_OPEN_READONLY,
            Access::ReadOnlyUri => ffi::SQLITE_OPEN_READONLY | ffi::SQLITE_OPEN_URI,
        };
        let flags = mode | ffi::SQLITE_OPEN_NOMUTEX | ffi::SQLITE_OPEN_EXRESCODE;
        super::memory::install();
        super::files::descriptors::install();
        let mut db = ptr::null_mut();
        // SAFETY: all pointers are valid for the call; `db` receives a handle that must be closed
        // even on failure.
        let rc = unsafe {
            ffi::sqlite3_open_v2(
                path.as_ptr(),
                &mut db,
                flags,
                vfs.map_or(ptr::null(), CStr::as_ptr),
            )
        };
        let connection = Connection::owning(db);
        if rc != ffi::SQLITE_OK {
            return Err(SqliteError::last(db, rc));
        }
        connection.remove_function(c"fts3_tokenizer", 1, ffi::SQLITE_UTF8)?;
        connection.remove_function(c"fts3_tokenizer", 2, ffi::SQLITE_UTF8)?;
        Ok(connection)
    }

    /// Opens an empty database in memory.
    pub fn in_memory() -> Result<Connection, SqliteError> {
        Connection::open(Path::new(":memory:"), Access::ReadWrite, None)
    }

    fn owning(db: *mut ffi::sqlite3) -> Connection {
        let interrupt = Arc::new(InterruptTarget {
            db: parking_lot::Mutex::new(SharedPointer(db)),
            also: parking_lot::Mutex::new(None),
            is_for_space: AtomicBool::new(false),
        });
        Connection {
            db,
            #[cfg(any(test, feature = "testing"))]
            prepared: 0.into(),
            interrupt,
            schema_memory: Lasting::default(),
        }
    }

    /// Lends the connection of a callback to `work`.
    ///
    /// # Safety
    /// `db` is open and belongs to this thread. A panic in `work` aborts the process.
    pub(crate) unsafe fn lend<T>(db: *mut ffi::sqlite3, work: impl FnOnce(&Connection) -> T) -> T {
        let mut connection = Connection::owning(db);
        let result = work(&connection);
        // Closing NULL does nothing.
        connection.db = ptr::null_mut();
        result
    }

    /// Removes a function that is registered for this encoding of texts.
    ///
    /// Each new connection needs this: SQLite gives it `fts3_tokenizer`, which takes an address and
    /// makes a tokenizer of it. SQLite has a switch against that, but the switch does not cover
    /// values of parameters.
    pub(crate) fn remove_function(
        &self,
        name: &CStr,
        arguments: c_int,
        encoding: c_int,
    ) -> Result<(), SqliteError> {
        // SAFETY: `db` is open. A registration without a function removes the existing one.
        let rc = unsafe {
            ffi::sqlite3_create_function_v2(
                self.db,
                name.as_ptr(),
                arguments,
                encoding,
                ptr::null_mut(),
                None,
                None,
                None,
                None,
            )
        };
        if rc == ffi::SQLITE_OK { Ok(()) } else { Err(SqliteError::last(self.db, rc)) }
    }

    /// Prepares the first statement of `sql`. Gives `None` if there are only white space and
    /// comments. The number tells how many bytes of `sql` were consumed. For long strings of many
    /// statements, see [`Connection::prepare_nul_terminated`].
    ///
    /// # Errors
    /// SQLite's message if it refuses the SQL. A text with a NUL byte is refused, because SQLite
    /// would stop reading there.
    pub fn prepare(&self, sql: &str) -> Result<(Option<PreparedStatement>, usize), SqliteError> {
        let text = CString::new(sql).map_err(|_| nul_in_sql())?;
        self.prepare_nul_terminated(&text, false)
    }

    /// Prepares one statement of our own. Many are kept, and as short-lived ones they would use up
    /// the lookaside memory that makes clients' statements fast.
    pub fn prepare_internal(&self, sql: &str) -> Result<PreparedStatement, SqliteError> {
        let text = CString::new(sql).map_err(|_| nul_in_sql())?;
        Ok(self.prepare_nul_terminated(&text, true)?.0.expect("SQL of our own is not empty"))
    }

    /// Like [`Connection::prepare`], but without a copy of the text. `long_lived` tells SQLite that
    /// the statement will be cached.
    pub fn prepare_nul_terminated(
        &self,
        sql: &CStr,
        long_lived: bool,
    ) -> Result<(Option<PreparedStatement>, usize), SqliteError> {
        let mut raw = ptr::null_mut();
        let mut tail = ptr::null();
        #[cfg(any(test, feature = "testing"))]
        self.prepared.set(self.prepared.get() + 1);
        let flags = if long_lived { ffi::SQLITE_PREPARE_PERSISTENT } else { 0 };
        // SAFETY: `sql` ends with NUL, so the length -1 is correct (and SQLite need not copy the
        // text). `raw` and `tail` can be written. On success `tail` points into `sql`.
        unsafe {
            let rc = ffi::sqlite3_prepare_v3(self.db, sql.as_ptr(), -1, flags, &mut raw, &mut tail);
            if rc != ffi::SQLITE_OK {
                return Err(SqliteError::last(self.db, rc));
            }
            let used = usize::try_from(tail.offset_from(sql.as_ptr()))
                .expect("the tail lies behind the start");
            Ok((PreparedStatement::from_raw(raw), used))
        }
    }

    /// Runs internal SQL to its end and ignores rows.
    ///
    /// # Errors
    /// The first failure. The statements before it stay executed.
    pub fn execute(&self, sql: &str) -> Result<(), SqliteError> {
        let mut rest = sql;
        while !rest.is_empty() {
            let (statement, used) = self.prepare(rest)?;
            if let Some(mut statement) = statement {
                while statement.step()? == Step::Row {}
            }
            rest = &rest[used..];
        }
        Ok(())
    }

    /// Copies pages from the WAL into the database file, as many as readers allow. It never waits.
    ///
    /// # Errors
    /// A write or a sync failed. It is no error if another connection runs a checkpoint.
    pub fn checkpoint_passive(&self) -> Result<(), SqliteError> {
        // SAFETY: the connection is open. The first NULL means all databases. The others mean that
        // we do not need the two numbers.
        let code = unsafe {
            ffi::sqlite3_wal_checkpoint_v2(
                self.db,
                ptr::null(),
                ffi::SQLITE_CHECKPOINT_PASSIVE,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        match code {
            ffi::SQLITE_OK | ffi::SQLITE_BUSY => Ok(()),
            _ => Err(SqliteError::last(self.db, code)),
        }
    }

    /// Syncs the database file. A checkpoint does so only if it has reached the end of the WAL.
    pub fn sync_database(&self) -> Result<(), SqliteError> {
        let Some(file) = self.file(ffi::SQLITE_FCNTL_FILE_POINTER) else { return Ok(()) };
        // SAFETY: the file is open, and only this thread uses it.
        super::error::checked(unsafe {
            (*(*file).pMethods).xSync.expect("every file has it")(file, ffi::SQLITE_SYNC_NORMAL)
        })
    }

    /// Like [`Connection::checkpoint_passive`], but then waits until no reader uses the WAL, so
    /// that the next write can start the WAL from the beginning. It waits for `wait` at most.
    /// False: readers prevented it for all of this time.
    ///
    /// # Errors
    /// A write or a sync failed.
    pub fn checkpoint_restart(
        &self,
        wait: Duration,
        busy_timeout_ms: i32,
    ) -> Result<bool, SqliteError> {
        let mut deadline = Instant::now() + wait;
        // SAFETY: the connection is open; the handler is replaced before `deadline` goes out of
        // scope.
        unsafe {
            ffi::sqlite3_busy_handler(self.db, Some(pause_until), (&raw mut deadline).cast());
            let code = ffi::sqlite3_wal_checkpoint_v2(
                self.db,
                ptr::null(),
                ffi::SQLITE_CHECKPOINT_RESTART,
                ptr::null_mut(),
                ptr::null_mut(),
            );
            let result = match code {
                ffi::SQLITE_OK => Ok(true),
                ffi::SQLITE_BUSY => Ok(false),
                _ => Err(SqliteError::last(self.db, code)),
            };
            ffi::sqlite3_busy_timeout(self.db, busy_timeout_ms);
            result
        }
    }

    /// Moves the whole WAL into the database file and truncates the WAL. False: another connection
    /// prevented it.
    pub fn checkpoint_truncate(&self) -> Result<bool, SqliteError> {
        // The first column tells whether the WAL was in use.
        Ok(self.query_integer("PRAGMA wal_checkpoint(TRUNCATE)")? == Some(0))
    }

    /// Runs one internal statement and gives the integer in the first column of its first row.
    pub fn query_integer(&self, sql: &str) -> Result<Option<i64>, SqliteError> {
        let mut statement = self.prepare_internal(sql)?;
        match statement.step()? {
            Step::Row => Ok(statement.column_integer(0)),
            Step::Done => Ok(None),
        }
    }

    /// Runs one internal statement and gives every row's first column as text.
    pub fn query_texts(&self, sql: &str) -> Result<Vec<String>, SqliteError> {
        self.query_rows(sql, |row| row.column_text(0))
    }

    /// Runs one internal statement and gives what `read` makes of each row.
    pub fn query_rows<T>(
        &self,
        sql: &str,
        read: impl Fn(&PreparedStatement) -> T,
    ) -> Result<Vec<T>, SqliteError> {
        let mut statement = self.prepare_internal(sql)?;
        let mut rows = Vec::new();
        while statement.step()? == Step::Row {
            rows.push(read(&statement));
        }
        Ok(rows)
    }

    /// The open file that `SQLITE_FCNTL_FILE_POINTER` or `SQLITE_FCNTL_JOURNAL_POINTER` gives.
    pub(crate) fn file(&self, control: c_int) -> Option<*mut ffi::sqlite3_file> {
        let mut file: *mut ffi::sqlite3_file = ptr::null_mut();
        // SAFETY: the connection is open. These controls store a pointer to one of its files.
        unsafe {
            ffi::sqlite3_file_control(self.db, c"main".as_ptr(), control, (&raw mut file).cast());
            file.as_ref().is_some_and(|file| !file.pMethods.is_null()).then_some(file)
        }
    }

    /// True when no transaction is open.
    pub fn is_autocommit(&self) -> bool {
        // SAFETY: `db` is open.
        unsafe { ffi::sqlite3_get_autocommit(self.db) != 0 }
    }

    /// True while a statement or a transaction holds at least a snapshot of the database.
    pub fn has_snapshot(&self) -> bool {
        // SAFETY: `db` is open; NULL asks for all databases of the connection.
        unsafe { ffi::sqlite3_txn_state(self.db, ptr::null()) != ffi::SQLITE_TXN_NONE }
    }

    pub fn changes(&self) -> i64 {
        // SAFETY: `db` is open.
        unsafe { ffi::sqlite3_changes64(self.db) }
    }

    pub fn set_changes(&self, changes: i64) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_set_changes(self.db, changes) }
    }

    pub fn total_changes(&self) -> i64 {
        // SAFETY: `db` is open.
        unsafe { ffi::sqlite3_total_changes64(self.db) }
    }

    pub fn last_insert_rowid(&self) -> i64 {
        // SAFETY: `db` is open.
        unsafe { ffi::sqlite3_last_insert_rowid(self.db) }
    }

    pub fn set_last_insert_rowid(&self, rowid: i64) {
        // SAFETY: `db` is open.
        unsafe { ffi::sqlite3_set_last_insert_rowid(self.db, rowid) }
    }

    /// Sets a limit of this connection and returns the previous value. The limit cannot be higher
    /// than the compiled-in one.
    pub fn set_limit(&self, limit: Limit, value: i32) -> i32 {
        // SAFETY: `db` is open; unknown limits are ignored.
        unsafe { ffi::sqlite3_limit(self.db, limit as c_int, value) }
    }

    /// Removes all modules of virtual tables from this connection.
    pub fn drop_modules(&self) {
        // SAFETY: `db` is open, and a null list keeps no module.
        unsafe { ffi::sqlite3_drop_modules(self.db, std::ptr::null_mut()) };
    }

    /// Milliseconds to wait for locks of other connections.
    pub fn set_busy_timeout_ms(&self, timeout_ms: i32) {
        // SAFETY: `db` is open.
        unsafe { ffi::sqlite3_busy_timeout(self.db, timeout_ms) };
    }

    /// Sets the options for SQL of clients: foreign keys as given, DEFENSIVE on, `load_extension`
    /// in SQL off, double-quoted strings on (as clients of rqlite expect). In a definition, SQLite
    /// reads such a string as a column as soon as the table has a column of that name: see
    /// `added_column`.
    pub fn harden(&self, foreign_keys: bool) -> Result<(), SqliteError> {
        self.configure(ffi::SQLITE_DBCONFIG_ENABLE_FKEY, foreign_keys)?;
        self.configure(ffi::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        self.configure(ffi::SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, false)?;
        self.configure(ffi::SQLITE_DBCONFIG_DQS_DML, true)?;
        self.configure(ffi::SQLITE_DBCONFIG_DQS_DDL, true)
    }

    /// Whether SQL may write to `sqlite_schema`, which DEFENSIVE prevents. If this changes, SQLite
    /// compiles all prepared statements again.
    pub fn allow_catalogue_writes(&self, on: bool) -> Result<(), SqliteError> {
        self.configure(ffi::SQLITE_DBCONFIG_DEFENSIVE, !on)?;
        self.execute(if on {
            "PRAGMA writable_schema = ON"
        } else {
            "PRAGMA writable_schema = OFF"
        })
    }

    /// Turns the enforcement of foreign keys on or off, from the next statement on. If this
    /// changes, SQLite compiles all prepared statements again.
    pub fn set_foreign_keys(&self, on: bool) -> Result<(), SqliteError> {
        self.configure(ffi::SQLITE_DBCONFIG_ENABLE_FKEY, on)
    }

    /// Whether triggers fire. Temporary ones always do.
    pub fn set_triggers(&self, on: bool) -> Result<(), SqliteError> {
        self.configure(ffi::SQLITE_DBCONFIG_ENABLE_TRIGGER, on)
    }

    /// Makes query plans independent of the values that are bound to a statement (SQLite's "query
    /// planner stability guarantee"). So it does not matter which values a cached statement had
    /// before. `plans.c` makes exceptions.
    pub fn plan_without_values(&self) -> Result<(), SqliteError> {
        self.configure(ffi::SQLITE_DBCONFIG_ENABLE_QPSG, true)
    }

    /// Whether the last connection to a database moves the WAL into the database file when it
    /// closes. SQLite's default is yes.
    pub fn set_checkpoint_on_close(&self, on: bool) -> Result<(), SqliteError> {
        self.configure(ffi::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, !on)
    }

    /// Makes SQLite forget the schema and the statistics, and what virtual tables remember. SQLite
    /// reads them again when it needs them. Statements that were prepared before must not be used
    /// any more.
    ///
    /// # Errors
    /// There is no memory, or an interrupt came.
    pub fn forget_schema(&self) -> Result<(), SqliteError> {
        self.execute("PRAGMA writable_schema = RESET")
    }

    /// Whether SQLite keeps clients from writing to this table, because a virtual table has its
    /// data there.
    pub fn protects(&self, table: &str) -> Result<bool, SqliteError> {
        let mut was_on: c_int = 0;
        // SAFETY: this option takes an int and a pointer to int; -1 only asks.
        unsafe {
            ffi::sqlite3_db_config(
                self.db,
                ffi::SQLITE_DBCONFIG_DEFENSIVE,
                -1 as c_int,
                &mut was_on as *mut c_int,
            )
        };
        self.configure(ffi::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        let write = format!("DELETE FROM {} WHERE 0", identifier(table));
        let is_refused = self
            .prepare(&write)
            .is_err_and(|error| Message::of(&error.text) == Message::ReadOnlyTable);
        self.configure(ffi::SQLITE_DBCONFIG_DEFENSIVE, was_on != 0)?;
        Ok(is_refused)
    }

    fn configure(&self, option: c_int, on: bool) -> Result<(), SqliteError> {
        let mut now: c_int = -1;
        // SAFETY: all options for which this is called take an int and a pointer to int.
        let rc = unsafe {
            ffi::sqlite3_db_config(self.db, option, c_int::from(on), &mut now as *mut c_int)
        };
        match rc {
            ffi::SQLITE_OK if now == c_int::from(on) => Ok(()),
            ffi::SQLITE_OK => Err(SqliteError::from_code(ffi::SQLITE_ERROR)),
            _ => Err(SqliteError::from_code(rc)),
        }
    }

    /// Gives unused cache memory back to the allocator.
    pub fn release_memory(&self) {
        // SAFETY: `db` is open.
        unsafe { ffi::sqlite3_db_release_memory(self.db) };
    }

    /// The memory of its page caches.
    pub fn cache_bytes(&self) -> usize {
        self.used_bytes(ffi::SQLITE_DBSTATUS_CACHE_USED)
    }

    /// The memory of its parsed schema. SQLite walks the whole schema for this.
    pub fn schema_bytes(&self) -> usize {
        self.used_bytes(ffi::SQLITE_DBSTATUS_SCHEMA_USED)
    }

    /// Counts its parsed schema as lasting memory, until it is closed.
    pub fn count_schema(&mut self) {
        self.schema_memory = Lasting::of(super::schema_copies::copy_bytes(self.schema_bytes()));
    }

    fn used_bytes(&self, what: c_int) -> usize {
        let mut used = 0;
        let mut high = 0;
        // SAFETY: `db` is open, and both pointers are valid for writing.
        unsafe { ffi::sqlite3_db_status(self.db, what, &mut used, &mut high, 0) };
        usize::try_from(used).unwrap_or(0)
    }

    /// Writes the changed pages of the open transaction, so that the cache can give them up.
    pub fn flush_cache(&self) -> Result<(), SqliteError> {
        // SAFETY: `db` is open.
        checked(unsafe { ffi::sqlite3_db_cacheflush(self.db) })
    }

    /// True if the open transaction violates a deferred foreign key constraint at this moment.
    pub fn has_deferred_violations(&self) -> bool {
        let mut current = 0;
        let mut high = 0;
        // SAFETY: both pointers are valid for writing.
        let rc = unsafe {
            ffi::sqlite3_db_status(
                self.db,
                ffi::SQLITE_DBSTATUS_DEFERRED_FKS,
                &mut current,
                &mut high,
                0,
            )
        };
        assert_eq!(rc, ffi::SQLITE_OK, "DBSTATUS_DEFERRED_FKS is known to SQLite");
        current != 0
    }

    /// Also true if the open transaction has given parents to older orphans. SQLite's count of
    /// violations can then be negative, and later ones cancel out.
    pub fn counts_deferred_violations(&self) -> bool {
        // SAFETY: `db` is open.
        unsafe { ferrolite_counts_violations(self.db) != 0 }
    }

    /// Overwrites the start of a BLOB value in place. Unlike UPDATE, this does not change
    /// `changes()`, `total_changes()` and `last_insert_rowid()`. The value must be at least as long
    /// as `bytes`.
    pub fn overwrite_blob(
        &self,
        table: &CStr,
        column: &CStr,
        rowid: i64,
        bytes: &[u8],
    ) -> Result<(), SqliteError> {
        self.overwrite_blobs(table, column, &[(rowid, bytes)])
    }

    /// The same for several rows.
    pub fn overwrite_blobs(
        &self,
        table: &CStr,
        column: &CStr,
        rows: &[(i64, &[u8])],
    ) -> Result<(), SqliteError> {
        let table = table.as_ptr();
        let column = column.as_ptr();
        let mut blob = ptr::null_mut::<ffi::sqlite3_blob>();
        // SAFETY: the names end with NUL. The handle is closed on every path (it is allowed to
        // close NULL).
        unsafe {
            let result = rows.iter().try_for_each(|&(rowid, bytes)| {
                let length = c_int::try_from(bytes.len()).expect("an overwrite is short");
                let mut rc = match blob.is_null() {
                    true => {
                        let main = c"main".as_ptr();
                        ffi::sqlite3_blob_open(self.db, main, table, column, rowid, 1, &mut blob)
                    }
                    // Opening compiles a statement, and this does not.
                    false => ffi::sqlite3_blob_reopen(blob, rowid),
                };
                if rc == ffi::SQLITE_OK {
                    rc = ffi::sqlite3_blob_write(blob, bytes.as_ptr().cast(), length, 0);
                }
                if rc == ffi::SQLITE_OK { Ok(()) } else { Err(SqliteError::last(self.db, rc)) }
            });
            let close = ffi::sqlite3_blob_close(blob);
            if result.is_ok() && close != ffi::SQLITE_OK {
                Err(SqliteError::last(self.db, close))
            } else {
                result
            }
        }
    }

    /// Gives a handle that ends the running statement of this connection with `SQLITE_INTERRUPT`,
    /// from any thread. Never use it on the applier's connection: what an interrupt undoes depends
    /// on the moment.
    pub fn interrupter(&self) -> Interrupter {
        Interrupter(Arc::clone(&self.interrupt))
    }

    /// Whether the running statement was interrupted and has not noticed it yet.
    pub fn is_interrupted(&self) -> bool {
        // SAFETY: `db` is open.
        unsafe { ffi::sqlite3_is_interrupted(self.db) != 0 }
    }

    /// Whether the last interrupt came because the read held the `-wal` file.
    pub fn was_interrupted_for_space(&self) -> bool {
        self.interrupt.is_for_space.load(Ordering::SeqCst)
    }

    /// From now on, an interrupt of this connection also interrupts `other`. This replaces an
    /// earlier call.
    pub fn interrupt_also(&self, other: &Connection) {
        *self.interrupt.also.lock() = Some(other.interrupter());
    }
}

/// The pause before the next attempt to get a lock. Readers hold these locks for short times.
const LOCK_PAUSE: Duration = Duration::from_millis(1);

/// A busy handler. Its data is the `Instant` at which it gives up.
unsafe extern "C" fn pause_until(data: *mut c_void, _tries: c_int) -> c_int {
    // SAFETY: `checkpoint_restart` passes an Instant that outlives the call.
    let deadline = unsafe { *data.cast::<Instant>() };
    if Instant::now() >= deadline {
        return 0;
    }
    std::thread::sleep(LOCK_PAUSE);
    1
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.interrupt.db.lock().0 = ptr::null_mut();
        // SAFETY: this is the only close. `close_v2` keeps the connection alive until all its
        // statements are finalised.
        unsafe {
            hooks::remove_all(self.db);
            sqlite3_close_v2(self.db);
        }
    }
}

unsafe extern "C" {
    // SQLite has this function, but the bindings do not declare it.
    fn sqlite3_close_v2(db: *mut ffi::sqlite3) -> c_int;
    // See `additions.c`.
    fn ferrolite_set_changes(db: *mut ffi::sqlite3, changes: i64);
    fn ferrolite_counts_violations(db: *mut ffi::sqlite3) -> c_int;
}

struct InterruptTarget {
    db: parking_lot::Mutex<SharedPointer>,
    also: parking_lot::Mutex<Option<Interrupter>>,
    is_for_space: AtomicBool,
}

struct SharedPointer(*mut ffi::sqlite3);

// SAFETY: the pointer is only used for sqlite3_interrupt. Any thread may call that while the
// connection is open. The caller holds the lock that closing must take first.
unsafe impl Send for SharedPointer {}

/// See [`Connection::interrupter`]. It does nothing after the connection is closed.
#[derive(Clone)]
pub struct Interrupter(Arc<InterruptTarget>);

impl Interrupter {
    pub fn interrupt(&self) {
        self.send(false);
    }

    pub fn interrupt_for_space(&self) {
        self.send(true);
    }

    fn send(&self, is_for_space: bool) {
        self.0.is_for_space.store(is_for_space, Ordering::SeqCst);
        let guard = self.0.db.lock();
        if !guard.0.is_null() {
            // SAFETY: the connection cannot close while the lock is held.
            unsafe { ffi::sqlite3_interrupt(guard.0) };
        }
        drop(guard);
        if let Some(also) = &*self.0.also.lock() {
            also.send(is_for_space);
        }
    }
}

pub fn nul_in_sql() -> SqliteError {
    SqliteError { code: ffi::SQLITE_ERROR, text: "unrecognized token: \"\\0\"".to_owned() }
}

//! Callbacks from SQLite into plain functions: authorizer, update hooks, progress handler, SQL
//! functions.
//!
//! SQLite calls them on the thread that prepares or steps. The functions have no state of their own
//! (they use thread-locals), so there is nothing that must stay in memory for them. They must not
//! use the connection that calls them. A panic in them aborts the process.

use super::error::checked;
use super::statement::value_of;
use super::{Connection, PreparedStatement, SqliteError};
use ferrolite_base::command::ValueRef;
use rusqlite::ffi;
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::{mem, ptr, slice, str};

/// What SQLite asks the authorizer while it compiles a statement. The meaning of `first` and
/// `second` depends on the action; see SQLite's `sqlite3_set_authorizer`.
#[derive(Clone, Copy, Debug)]
pub struct AuthRequest<'a> {
    pub action: c_int,
    pub first: Option<&'a str>,
    pub second: Option<&'a str>,
    pub database: Option<&'a str>,
    /// The innermost trigger or view that contains the action. `None`: it is in the client's own
    /// text.
    pub within: Option<&'a str>,
}

/// The authorizer's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum AuthResponse {
    Allow = ffi::SQLITE_OK,
    /// The statement fails to compile with `SQLITE_AUTH`.
    Deny = ffi::SQLITE_DENY,
    /// The action is skipped. A PRAGMA does nothing.
    Ignore = ffi::SQLITE_IGNORE,
}

/// Whether the optimiser may reuse the result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volatility {
    /// SQLite calls it for every row and never treats it as a constant. It is allowed in DEFAULT,
    /// triggers and views.
    PerRow,
    /// Equal arguments give equal results. So it is allowed in indexes and generated columns too.
    Constant,
}

/// A row that is about to change.
pub struct RowAccess<'a> {
    pub(crate) db: *mut ffi::sqlite3,
    pub table: &'a str,
    /// `None`: the row is inserted.
    pub old_rowid: Option<i64>,
    /// `None`: the row is deleted.
    pub new_rowid: Option<i64>,
}

impl<'a> RowAccess<'a> {
    /// The number of columns of the table.
    pub fn columns(&self) -> usize {
        // SAFETY: this is only called during the hook.
        usize::try_from(unsafe { ffi::sqlite3_preupdate_count(self.db) }).unwrap_or(0)
    }

    /// A part of a value is overwritten in place. Only virtual tables do that, and SQLite shows
    /// nothing of the new row.
    pub fn is_overwritten(&self) -> bool {
        // SAFETY: this is only called during the hook.
        unsafe { ffi::sqlite3_preupdate_blobwrite(self.db) >= 0 }
    }

    /// The value of a column before the change. NULL if SQLite does not store the column.
    pub fn before(&self, column: usize) -> ValueRef<'a> {
        self.value(column, ffi::sqlite3_preupdate_old)
    }

    /// The value of a column after the change. NULL if SQLite does not store the column.
    pub fn after(&self, column: usize) -> ValueRef<'a> {
        self.value(column, ffi::sqlite3_preupdate_new)
    }

    fn value(
        &self,
        column: usize,
        read: unsafe extern "C" fn(*mut ffi::sqlite3, c_int, *mut *mut ffi::sqlite3_value) -> c_int,
    ) -> ValueRef<'a> {
        let mut value = ptr::null_mut();
        // SAFETY: this is only called during the hook, and SQLite keeps the value until its end.
        unsafe {
            let rc = read(self.db, c_int::try_from(column).unwrap_or(c_int::MAX), &mut value);
            if rc == ffi::SQLITE_OK && !value.is_null() { value_of(value) } else { ValueRef::Null }
        }
    }
}

/// A SQL function. It reads its arguments and sets its result.
pub type ScalarFunction = fn(&Arguments<'_>);

/// The arguments of one call, and the destination of its result.
pub struct Arguments<'a> {
    pub(crate) context: *mut ffi::sqlite3_context,
    pub(crate) values: &'a [*mut ffi::sqlite3_value],
}

impl Arguments<'_> {
    /// # Safety
    /// These are the parameters of a call from SQLite, and the result does not outlive that call.
    pub(crate) unsafe fn of(
        context: *mut ffi::sqlite3_context,
        count: c_int,
        values: *mut *mut ffi::sqlite3_value,
    ) -> Self {
        let values = match usize::try_from(count) {
            // SAFETY: SQLite passes `count` values. If there are none, the pointer is not read.
            Ok(count) if count > 0 => unsafe { slice::from_raw_parts(values, count) },
            _ => &[],
        };
        Arguments { context, values }
    }

    /// Argument `index` as SQLite converts it to an integer (NULL is 0).
    pub fn integer(&self, index: usize) -> i64 {
        // SAFETY: SQLite passes as many valid values as the function was registered for.
        unsafe { ffi::sqlite3_value_int64(self.values[index]) }
    }

    /// Binds all arguments, unchanged, to the parameters of a statement of another connection.
    /// # Errors
    /// The statement has fewer parameters.
    pub fn bind_to(&self, statement: &mut PreparedStatement) -> Result<(), SqliteError> {
        for (value, index) in self.values.iter().zip(1..) {
            // SAFETY: the statement and the value are valid, and SQLite copies the value.
            checked(unsafe { ffi::sqlite3_bind_value(statement.raw(), index, *value) })?;
        }
        Ok(())
    }

    pub fn return_error(&self, error: &SqliteError) {
        let length = c_int::try_from(error.text.len()).unwrap_or(0);
        // SAFETY: the context is valid during the call, and SQLite copies the text.
        unsafe {
            ffi::sqlite3_result_error(self.context, error.text.as_ptr().cast(), length);
            ffi::sqlite3_result_error_code(self.context, error.code);
        }
    }

    pub fn return_integer(&self, value: i64) {
        // SAFETY: the context is valid during the call.
        unsafe { ffi::sqlite3_result_int64(self.context, value) }
    }

    pub fn return_blob(&self, bytes: &[u8]) {
        // SAFETY: as above; SQLite copies the bytes.
        unsafe {
            let length = bytes.len() as u64;
            ffi::sqlite3_result_blob64(
                self.context,
                bytes.as_ptr().cast(),
                length,
                ffi::SQLITE_TRANSIENT(),
            )
        }
    }

    pub fn return_too_big(&self) {
        // SAFETY: as above.
        unsafe { ffi::sqlite3_result_error_toobig(self.context) }
    }

    /// Runs `f` on the connection that calls the function. `f` may only read its counters.
    pub(crate) fn with_db<T>(&self, f: impl FnOnce(*mut ffi::sqlite3) -> T) -> T {
        // SAFETY: the context is valid during the call.
        f(unsafe { ffi::sqlite3_context_db_handle(self.context) })
    }

    /// The connection's `last_insert_rowid` at this point of the (trigger) program.
    pub fn last_insert_rowid(&self) -> i64 {
        // SAFETY: reads a counter.
        self.with_db(|db| unsafe { ffi::sqlite3_last_insert_rowid(db) })
    }

    /// The connection's `changes` at this point of the (trigger) program.
    pub fn changes(&self) -> i64 {
        // SAFETY: reads a counter.
        self.with_db(|db| unsafe { ffi::sqlite3_changes64(db) })
    }

    /// The connection's `total_changes` at this point.
    pub fn total_changes(&self) -> i64 {
        // SAFETY: reads a counter.
        self.with_db(|db| unsafe { ffi::sqlite3_total_changes64(db) })
    }

    /// `SQLITE_LIMIT_LENGTH` of the connection.
    pub fn length_max(&self) -> i64 {
        // SAFETY: reads a limit.
        i64::from(
            self.with_db(|db| unsafe { ffi::sqlite3_limit(db, ffi::SQLITE_LIMIT_LENGTH, -1) }),
        )
    }
}

impl Connection {
    /// Sets the function that SQLite asks about every action of every statement that it compiles
    /// from now on.
    pub fn set_authorizer(&self, authorize: fn(&AuthRequest<'_>) -> AuthResponse) {
        // SAFETY: the user data is a plain function, which always exists.
        unsafe { ffi::sqlite3_set_authorizer(self.db, Some(authorizer), authorize as *mut c_void) };
    }

    /// Sets a function that is called with (table, rowid) after each insert or update of a row in
    /// an ordinary table. The name comes as bytes, because most calls do not need it.
    pub fn set_write_hook(&self, hook: fn(table: &[u8], rowid: i64)) {
        // SAFETY: as above.
        unsafe { ffi::sqlite3_update_hook(self.db, Some(update_hook), hook as *mut c_void) };
    }

    /// Sets a function that is called before each change of a row in an ordinary table; `None`
    /// removes it. While there is one, SQLite deletes row by row instead of emptying whole tables.
    /// Statements that were prepared before may still empty them.
    pub fn set_row_hook(&self, hook: Option<fn(&RowAccess<'_>)>) {
        // SAFETY: as above.
        unsafe {
            match hook {
                Some(hook) => {
                    ffi::sqlite3_preupdate_hook(self.db, Some(preupdate), hook as *mut c_void)
                }
                None => ffi::sqlite3_preupdate_hook(self.db, None, ptr::null_mut()),
            };
        }
    }

    /// Sets a function that is called after each commit with the number of pages in the WAL. It
    /// replaces SQLite's own checkpoints, because these ignore errors.
    pub fn set_wal_hook(&self, hook: fn(wal_pages: u32)) {
        // SAFETY: as above.
        unsafe { ffi::sqlite3_wal_hook(self.db, Some(wal_hook), hook as *mut c_void) };
    }

    /// Sets a function that is called every `steps` VM steps with the stack depth below `watch`.
    /// If it returns true, the statement is interrupted.
    pub fn set_progress_handler(&self, steps: i32, handler: fn(depth: usize) -> bool) {
        // SAFETY: as above.
        unsafe {
            ffi::sqlite3_progress_handler(self.db, steps, Some(progress), handler as *mut c_void)
        };
    }

    pub fn remove_progress_handler(&self) {
        // SAFETY: no function is needed to remove the handler.
        unsafe { ffi::sqlite3_progress_handler(self.db, 0, None, ptr::null_mut()) };
    }

    /// Registers a SQL function with this number of arguments. It replaces an existing one.
    pub fn create_function(
        &self,
        name: &CStr,
        arguments: i32,
        volatility: Volatility,
        function: ScalarFunction,
    ) -> Result<(), SqliteError> {
        let flags = match volatility {
            Volatility::PerRow => ffi::SQLITE_UTF8 | ffi::SQLITE_INNOCUOUS,
            Volatility::Constant => {
                ffi::SQLITE_UTF8 | ffi::SQLITE_INNOCUOUS | ffi::SQLITE_DETERMINISTIC
            }
        };
        // SAFETY: as above.
        let rc = unsafe {
            ffi::sqlite3_create_function_v2(
                self.db,
                name.as_ptr(),
                arguments,
                flags,
                function as *mut c_void,
                Some(scalar),
                None,
                None,
                None,
            )
        };
        if rc == ffi::SQLITE_OK { Ok(()) } else { Err(SqliteError::last(self.db, rc)) }
    }
}

/// # Safety
/// `db` is open or NULL.
pub(crate) unsafe fn remove_all(db: *mut ffi::sqlite3) {
    if db.is_null() {
        return;
    }
    // SAFETY: by the contract above.
    unsafe {
        ffi::sqlite3_set_authorizer(db, None, ptr::null_mut());
        ffi::sqlite3_update_hook(db, None, ptr::null_mut());
        ffi::sqlite3_preupdate_hook(db, None, ptr::null_mut());
        ffi::sqlite3_wal_hook(db, None, ptr::null_mut());
        ffi::sqlite3_progress_handler(db, 0, None, ptr::null_mut());
    }
}

unsafe extern "C" fn authorizer(
    data: *mut c_void,
    action: c_int,
    first: *const c_char,
    second: *const c_char,
    database: *const c_char,
    within: *const c_char,
) -> c_int {
    // SAFETY: `data` is what `set_authorizer` stored; the strings are NULL or live for the call.
    unsafe {
        let authorize: fn(&AuthRequest<'_>) -> AuthResponse = mem::transmute(data);
        let request = AuthRequest {
            action,
            first: text(first),
            second: text(second),
            database: text(database),
            within: text(within),
        };
        authorize(&request) as c_int
    }
}

unsafe extern "C" fn update_hook(
    data: *mut c_void,
    operation: c_int,
    _database: *const c_char,
    table: *const c_char,
    rowid: i64,
) {
    if operation == ffi::SQLITE_DELETE {
        return;
    }
    // SAFETY: `data` is the function that was stored with this one; the name lives for the call.
    unsafe {
        let hook: fn(&[u8], i64) = mem::transmute(data);
        hook(CStr::from_ptr(table).to_bytes(), rowid);
    }
}

pub(crate) unsafe extern "C" fn preupdate(
    data: *mut c_void,
    db: *mut ffi::sqlite3,
    operation: c_int,
    database: *const c_char,
    table: *const c_char,
    old_rowid: i64,
    new_rowid: i64,
) {
    // SAFETY: `data` is what `set_row_hook` stored; the name and the row live for the call.
    unsafe {
        if text(database) == Some("temp") {
            return;
        }
        let hook: fn(&RowAccess<'_>) = mem::transmute(data);
        hook(&RowAccess {
            db,
            table: text(table).unwrap_or(""),
            old_rowid: (operation != ffi::SQLITE_INSERT).then_some(old_rowid),
            new_rowid: (operation != ffi::SQLITE_DELETE).then_some(new_rowid),
        });
    }
}

unsafe extern "C" fn wal_hook(
    data: *mut c_void,
    _db: *mut ffi::sqlite3,
    _database: *const c_char,
    pages: c_int,
) -> c_int {
    // SAFETY: `data` is what `set_wal_hook` stored.
    let hook: fn(u32) = unsafe { mem::transmute(data) };
    hook(u32::try_from(pages).unwrap_or(0));
    ffi::SQLITE_OK
}

unsafe extern "C" fn progress(data: *mut c_void) -> c_int {
    // SAFETY: `data` is what `set_progress_handler` stored.
    let handler: fn(usize) -> bool = unsafe { mem::transmute(data) };
    c_int::from(handler(WATCHED.get().abs_diff(stack_address())))
}

thread_local! {
    /// See `watch`.
    static WATCHED: Cell<usize> = const { Cell::new(0) };
}

/// Makes the caller's frame the point from which stack depths are measured.
#[inline(always)]
pub(crate) fn watch() {
    WATCHED.set(stack_address());
}

/// An address in the frame of the function into which this is inlined.
#[inline(always)]
fn stack_address() -> usize {
    let here = 0u8;
    std::hint::black_box(&raw const here).addr()
}

unsafe extern "C" fn scalar(
    context: *mut ffi::sqlite3_context,
    count: c_int,
    values: *mut *mut ffi::sqlite3_value,
) {
    // SAFETY: `user_data` is what `create_function` stored.
    unsafe {
        let function: ScalarFunction = mem::transmute(ffi::sqlite3_user_data(context));
        function(&Arguments::of(context, count, values));
    }
}

/// # Safety
/// `pointer` is NULL or a NUL-terminated string that lives for `'a`.
unsafe fn text<'a>(pointer: *const c_char) -> Option<&'a str> {
    if pointer.is_null() {
        return None;
    }
    // SAFETY: by the contract above. A name that is not UTF-8 comes from a file of another program.
    // It is equal to none of our names.
    Some(str::from_utf8(unsafe { CStr::from_ptr(pointer) }.to_bytes()).unwrap_or("\u{fffd}"))
}

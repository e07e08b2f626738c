//! A prepared statement: bind values, step, read columns.

use super::additions::patched;
use super::{SqliteError, hooks};
use ferrolite_base::command::ValueRef;
use rusqlite::ffi;
use std::ffi::{CStr, c_char, c_int};
use std::ptr::NonNull;
use std::slice;

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Row,
    Done,
}

/// A prepared statement. It is finalised when it is dropped. It may move between threads only
/// together with its connection.
pub struct PreparedStatement {
    raw: NonNull<ffi::sqlite3_stmt>,
    /// Integers of the last run may still be bound, to keep the plan. No step must see them.
    has_kept_values: bool,
}

// SAFETY: any thread may use a connection and its statements, but only one at a time. Owners keep
// both in one struct and move them together. This program never moves a statement alone to another
// thread.
unsafe impl Send for PreparedStatement {}

impl PreparedStatement {
    pub(crate) fn from_raw(raw: *mut ffi::sqlite3_stmt) -> Option<PreparedStatement> {
        NonNull::new(raw).map(|raw| PreparedStatement { raw, has_kept_values: false })
    }

    pub(crate) fn raw(&self) -> *mut ffi::sqlite3_stmt {
        self.raw.as_ptr()
    }

    pub(crate) fn check(&self, rc: c_int) -> Result<(), SqliteError> {
        if rc == ffi::SQLITE_OK {
            Ok(())
        } else {
            // SAFETY: an open statement has a connection, even if its owner has already closed it.
            Err(SqliteError::last(unsafe { ffi::sqlite3_db_handle(self.raw()) }, rc))
        }
    }

    /// Runs to the next row or to the end. The row is readable until the next call that takes
    /// `&mut self`.
    ///
    /// # Errors
    /// SQLite's message. Reset the statement before you use it again.
    pub fn step(&mut self) -> Result<Step, SqliteError> {
        if std::mem::take(&mut self.has_kept_values) {
            // SAFETY: the statement is open.
            unsafe { patched::ferrolite_clear_kept(self.raw()) };
        }
        // SAFETY: the statement is open.
        match unsafe { ffi::sqlite3_step(self.raw()) } {
            ffi::SQLITE_ROW => Ok(Step::Row),
            ffi::SQLITE_DONE => Ok(Step::Done),
            // SAFETY: as in `check`.
            rc => Err(SqliteError::last(unsafe { ffi::sqlite3_db_handle(self.raw()) }, rc)),
        }
    }

    /// Like [`PreparedStatement::step`]. In addition, progress handlers get the depth of the stack
    /// at which they are called.
    #[inline(never)]
    pub fn step_watched(&mut self) -> Result<Step, SqliteError> {
        hooks::watch();
        self.step()
    }

    /// Resets the count of VM steps. The progress handler depends on it.
    #[inline]
    pub fn forget_steps(&mut self) {
        // SAFETY: the statement is open.
        unsafe { ffi::sqlite3_stmt_status(self.raw(), ffi::SQLITE_STMTSTATUS_VM_STEP, 1) };
    }

    /// Resets the statement. Its bindings stay. SQLite returns the last step's error once more
    /// here, so it is ignored.
    #[inline]
    pub fn reset(&mut self) {
        // SAFETY: the statement is open.
        unsafe { ffi::sqlite3_reset(self.raw()) };
    }

    /// In the next run, each parameter that is not bound again is NULL.
    #[inline]
    pub fn clear_bindings(&mut self) {
        // SAFETY: the statement is open.
        self.has_kept_values = unsafe { patched::ferrolite_clear_bindings(self.raw()) != 0 };
    }

    /// Binds parameter `index` (from 1). The value is copied.
    ///
    /// # Errors
    /// The index is out of range, or the value exceeds `Limit::Length`.
    #[inline]
    pub fn bind(&mut self, index: usize, value: ValueRef<'_>) -> Result<(), SqliteError> {
        let index =
            c_int::try_from(index).map_err(|_| SqliteError::from_code(ffi::SQLITE_RANGE))?;
        // SAFETY: the statement is open. TRANSIENT makes SQLite copy the bytes before the call
        // returns. The pointer of an empty slice is dangling but not null. SQLite needs that to
        // distinguish an empty value from NULL.
        let rc = unsafe {
            match value {
                ValueRef::Null => ffi::sqlite3_bind_null(self.raw(), index),
                ValueRef::Integer(i) => ffi::sqlite3_bind_int64(self.raw(), index, i),
                ValueRef::Real(r) => ffi::sqlite3_bind_double(self.raw(), index, r),
                ValueRef::Text(t) => ffi::sqlite3_bind_text64(
                    self.raw(),
                    index,
                    t.as_ptr().cast(),
                    t.len() as u64,
                    ffi::SQLITE_TRANSIENT(),
                    ffi::SQLITE_UTF8 as u8,
                ),
                ValueRef::Blob(b) => ffi::sqlite3_bind_blob64(
                    self.raw(),
                    index,
                    b.as_ptr().cast(),
                    b.len() as u64,
                    ffi::SQLITE_TRANSIENT(),
                ),
            }
        };
        self.check(rc)
    }

    /// The largest parameter number. The client must supply this many values.
    #[inline]
    pub fn parameter_count(&self) -> usize {
        // SAFETY: the statement is open.
        usize::try_from(unsafe { ffi::sqlite3_bind_parameter_count(self.raw()) })
            .expect("a count is not negative")
    }

    /// The name of parameter `index` (from 1) with its prefix (`:a`, `@a`, `$a`, `?3`). `None`: it
    /// has no name.
    pub fn parameter_name(&self, index: usize) -> Option<&str> {
        let index = c_int::try_from(index).ok()?;
        // SAFETY: the name is valid as long as the statement.
        unsafe { text(ffi::sqlite3_bind_parameter_name(self.raw(), index)) }
    }

    /// The names of all parameters, in the time that finding the last one takes.
    pub fn parameter_names(&self) -> impl Iterator<Item = Option<&str>> {
        let mut names = vec![std::ptr::null(); self.parameter_count()];
        // SAFETY: there is a place for each parameter. Names are valid as long as the statement.
        unsafe {
            patched::ferrolite_parameter_names(self.raw(), names.as_mut_ptr());
            names.into_iter().map(|name| text(name))
        }
    }

    #[inline]
    pub fn column_count(&self) -> usize {
        // SAFETY: the statement is open.
        usize::try_from(unsafe { ffi::sqlite3_column_count(self.raw()) })
            .expect("a count is not negative")
    }

    /// Name of result column `index` (from 0).
    pub fn column_name(&self, index: usize) -> &str {
        // SAFETY: the name is valid until the statement is finalised or prepared again, or until
        // the next call of this function.
        unsafe { text(ffi::sqlite3_column_name(self.raw(), column(index))) }.unwrap_or("")
    }

    /// The declared type of the table column from which result column `index` comes, as it is
    /// written in the schema.
    pub fn column_decl_type(&self, index: usize) -> Option<&str> {
        // SAFETY: as `column_name`.
        unsafe { text(ffi::sqlite3_column_decltype(self.raw(), column(index))) }
    }

    /// The name (not the alias) of the table from which result column `index` comes.
    pub fn column_table_name(&self, index: usize) -> Option<&str> {
        // SAFETY: as `column_name`.
        unsafe { text(ffi::sqlite3_column_table_name(self.raw(), column(index))) }
    }

    /// The value of column `index` in the current row.
    #[inline]
    pub fn column(&self, index: usize) -> ValueRef<'_> {
        let i = column(index);
        // SAFETY: the statement is open. If there is no such column or no row, SQLite gives NULL.
        // The bytes are valid until the next step, reset or finalise, and all of these need `&mut
        // self`. The accessor matches the type, so no conversion invalidates a pointer that was
        // returned before.
        unsafe {
            // Only what may allocate goes through the statement, which then remembers a failure.
            let value = ffi::sqlite3_column_value(self.raw(), i);
            match ffi::sqlite3_value_type(value) {
                ffi::SQLITE_INTEGER => ValueRef::Integer(ffi::sqlite3_value_int64(value)),
                ffi::SQLITE_FLOAT => ValueRef::Real(ffi::sqlite3_value_double(value)),
                ffi::SQLITE_TEXT => {
                    let bytes = ffi::sqlite3_column_text(self.raw(), i);
                    ValueRef::Text(bytes_of(bytes.cast(), ffi::sqlite3_column_bytes(self.raw(), i)))
                }
                ffi::SQLITE_BLOB => {
                    let bytes = ffi::sqlite3_column_blob(self.raw(), i);
                    ValueRef::Blob(bytes_of(bytes.cast(), ffi::sqlite3_column_bytes(self.raw(), i)))
                }
                _ => ValueRef::Null,
            }
        }
    }

    /// The value of column `index` if it is an integer.
    pub fn column_integer(&self, index: usize) -> Option<i64> {
        match self.column(index) {
            ValueRef::Integer(i) => Some(i),
            _ => None,
        }
    }

    /// The value of column `index` if it is text or a blob. Otherwise nothing.
    pub fn column_bytes(&self, index: usize) -> &[u8] {
        match self.column(index) {
            ValueRef::Text(b) | ValueRef::Blob(b) => b,
            _ => &[],
        }
    }

    /// The same as a string, with invalid UTF-8 replaced.
    pub fn column_text(&self, index: usize) -> String {
        String::from_utf8_lossy(self.column_bytes(index)).into_owned()
    }

    /// Whether the statement makes no direct change to the database file, according to SQLite. True
    /// also for BEGIN, ATTACH and `PRAGMA optimize`. False for EXPLAIN of a write.
    #[inline]
    pub fn is_readonly(&self) -> bool {
        // SAFETY: the statement is open.
        unsafe { ffi::sqlite3_stmt_readonly(self.raw()) != 0 }
    }

    /// Whether it is EXPLAIN or EXPLAIN QUERY PLAN.
    #[inline]
    pub fn is_explain(&self) -> bool {
        // SAFETY: the statement is open.
        unsafe { ffi::sqlite3_stmt_isexplain(self.raw()) != 0 }
    }

    /// The approximate memory that the statement uses while it does not run.
    pub fn kept_bytes(&self) -> usize {
        // SAFETY: the statement is open.
        usize::try_from(unsafe {
            ffi::sqlite3_stmt_status(self.raw(), ffi::SQLITE_STMTSTATUS_MEMUSED, 0)
        })
        .unwrap_or(0)
    }

    /// How often SQLite has prepared the statement again because the schema had changed. Its
    /// columns may have changed too.
    #[inline]
    pub fn times_reprepared(&self) -> i32 {
        // SAFETY: the statement is open. The counter is read and not reset.
        unsafe { ffi::sqlite3_stmt_status(self.raw(), ffi::SQLITE_STMTSTATUS_REPREPARE, 0) }
    }

    /// The statement's own text, without what follows it in the string.
    pub fn sql(&self) -> &str {
        // SAFETY: the text is valid as long as the statement.
        unsafe { text(ffi::sqlite3_sql(self.raw())) }.unwrap_or("")
    }

    /// The text with the bound values as literals. Without them if it would be too long.
    pub fn expanded_sql(&self) -> String {
        // SAFETY: the statement is open. The text is ours, and is freed after it is copied.
        unsafe {
            let expanded = ffi::sqlite3_expanded_sql(self.raw());
            let sql = text(expanded).unwrap_or(self.sql()).to_owned();
            ffi::sqlite3_free(expanded.cast());
            sql
        }
    }
}

impl Drop for PreparedStatement {
    fn drop(&mut self) {
        // SAFETY: this is the only call that finalises it.
        unsafe { ffi::sqlite3_finalize(self.raw()) };
    }
}

fn column(index: usize) -> c_int {
    c_int::try_from(index).unwrap_or(c_int::MAX)
}

/// # Safety
/// `pointer` is NULL, or a string that ends with NUL and is valid for `'a`.
unsafe fn text<'a>(pointer: *const c_char) -> Option<&'a str> {
    if pointer.is_null() {
        return None;
    }
    // SAFETY: by the contract above. SQL reaches SQLite as `&str`, so names are UTF-8. A file of
    // another program may contain other names. They are read as empty.
    Some(unsafe { CStr::from_ptr(pointer) }.to_str().unwrap_or(""))
}

/// # Safety
/// `value` is valid for `'a`, and is not converted meanwhile.
pub(crate) unsafe fn value_of<'a>(value: *mut ffi::sqlite3_value) -> ValueRef<'a> {
    // SAFETY: by the contract above. The accessor matches the type.
    unsafe {
        match ffi::sqlite3_value_type(value) {
            ffi::SQLITE_INTEGER => ValueRef::Integer(ffi::sqlite3_value_int64(value)),
            ffi::SQLITE_FLOAT => ValueRef::Real(ffi::sqlite3_value_double(value)),
            ffi::SQLITE_TEXT => {
                let bytes = ffi::sqlite3_value_text(value);
                ValueRef::Text(bytes_of(bytes, ffi::sqlite3_value_bytes(value)))
            }
            ffi::SQLITE_BLOB => {
                let bytes = ffi::sqlite3_value_blob(value);
                ValueRef::Blob(bytes_of(bytes.cast(), ffi::sqlite3_value_bytes(value)))
            }
            _ => ValueRef::Null,
        }
    }
}

/// # Safety
/// `pointer` is NULL, or points to `length` bytes that are valid for `'a`.
pub(crate) unsafe fn bytes_of<'a>(pointer: *const u8, length: c_int) -> &'a [u8] {
    match usize::try_from(length) {
        // SAFETY: by the contract above.
        Ok(length) if length > 0 && !pointer.is_null() => unsafe {
            slice::from_raw_parts(pointer, length)
        },
        _ => &[],
    }
}

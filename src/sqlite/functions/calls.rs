//! What the functions of `builtins` need during a call: arguments of every type, values that
//! are kept between rows, and aggregates. A panic in a function aborts the process.

use crate::error::checked;
use crate::statement::{bytes_of, value_of};
use crate::{Arguments, Connection, ScalarFunction, SqliteError, Volatility};
use ferrolite_base::command::ValueRef;
use rusqlite::ffi;
use std::any::Any;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr;
use std::rc::Rc;

unsafe extern "C" {
    // See `additions.c`.
    fn ferrolite_column_type(call: *mut ffi::sqlite3_context) -> *const c_char;
    fn ferrolite_run_only(db: *mut ffi::sqlite3, name: *const c_char, arguments: c_int);
}

impl Arguments<'_> {
    /// An argument as it is. NULL if there is no such argument.
    pub fn value(&self, index: usize) -> ValueRef<'_> {
        // SAFETY: the value is valid during the call, and texts and blobs are never converted.
        self.values.get(index).map_or(ValueRef::Null, |value| unsafe { value_of(*value) })
    }

    /// The bytes of a text or a blob, or a number as SQLite writes it. `None` for NULL.
    pub fn bytes(&self, index: usize) -> Option<&[u8]> {
        match self.value(index) {
            ValueRef::Null => None,
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(bytes),
            // SAFETY: the value is valid during the call, and keeps its text beside the number.
            ValueRef::Integer(_) | ValueRef::Real(_) => Some(unsafe {
                let text = ffi::sqlite3_value_text(self.values[index]);
                bytes_of(text, ffi::sqlite3_value_bytes(self.values[index]))
            }),
        }
    }

    /// For `libsql_vector_idx`: the declared type of its first argument, if that is a column.
    pub fn column_type(&self) -> Option<&str> {
        // SAFETY: the result is NULL, or a text that lives as long as the statement.
        unsafe {
            let text = ferrolite_column_type(self.context);
            (!text.is_null()).then(|| CStr::from_ptr(text).to_str().unwrap_or_default())
        }
    }

    /// What `make` derives from an argument. If that is a constant, SQLite keeps the result until
    /// the statement ends.
    pub fn derived<T: Any>(
        &self,
        index: usize,
        make: impl FnOnce() -> Result<T, SqliteError>,
    ) -> Result<Rc<T>, SqliteError> {
        unsafe extern "C" fn forget(kept: *mut c_void) {
            // SAFETY: it is the box from below, and SQLite calls this once for it.
            drop(unsafe { Box::from_raw(kept.cast::<Rc<dyn Any>>()) });
        }
        let index = index as c_int;
        // SAFETY: the context is valid during the call, and only this method stores data in it.
        let kept =
            unsafe { ffi::sqlite3_get_auxdata(self.context, index).cast::<Rc<dyn Any>>().as_ref() };
        if let Some(kept) = kept.and_then(|kept| Rc::clone(kept).downcast().ok()) {
            return Ok(kept);
        }
        let made = Rc::new(make()?);
        let kept: Box<Rc<dyn Any>> = Box::new(made.clone());
        // SAFETY: SQLite owns the box from now on.
        unsafe {
            ffi::sqlite3_set_auxdata(self.context, index, Box::into_raw(kept).cast(), Some(forget));
        }
        Ok(made)
    }

    /// SQLite turns NaN into NULL.
    pub fn return_real(&self, value: f64) {
        // SAFETY: the context is valid during the call.
        unsafe { ffi::sqlite3_result_double(self.context, value) }
    }

    pub fn return_text(&self, text: &str) {
        self.return_value(ValueRef::Text(text.as_bytes()));
    }

    pub fn return_value(&self, value: ValueRef<'_>) {
        let text = match value {
            ValueRef::Null => return,
            ValueRef::Integer(value) => return self.return_integer(value),
            ValueRef::Real(value) => return self.return_real(value),
            ValueRef::Blob(bytes) => return self.return_blob(bytes),
            ValueRef::Text(text) => text,
        };
        let Ok(length) = c_int::try_from(text.len()) else { return self.return_too_big() };
        // SAFETY: as above; SQLite copies the text.
        unsafe {
            let text = text.as_ptr().cast();
            ffi::sqlite3_result_text(self.context, text, length, ffi::SQLITE_TRANSIENT());
        }
    }

    /// Runs a function that may fail.
    pub fn run(&self, function: impl FnOnce(&Self) -> Result<(), SqliteError>) {
        if let Err(error) = function(self) {
            self.return_error(&error);
        }
    }
}

/// Appends a number as SQLite's `printf('%g')` writes it.
pub fn format_real(value: f64, out: &mut String) {
    let mut text = [0 as c_char; 32];
    // SAFETY: the format takes one double. SQLite ends the text with NUL inside the buffer.
    let text = unsafe {
        ffi::sqlite3_snprintf(text.len() as c_int, text.as_mut_ptr(), c"%g".as_ptr(), value);
        CStr::from_ptr(text.as_ptr())
    };
    out.push_str(&text.to_string_lossy());
}

/// The state of an aggregate function with one argument, which is also a window function.
pub trait Aggregate: Default {
    fn add(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError>;
    /// A value that was added leaves the window.
    fn remove(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError>;
    /// Sets the result for the present values.
    fn set_result(&mut self, call: &Arguments<'_>);
}

impl Connection {
    /// Registers a deterministic function that is never called while a statement is compiled. Its
    /// work must not count then, because replicas compile their cached statements at other times.
    pub fn create_metered_function(
        &self,
        name: &CStr,
        arguments: c_int,
        function: ScalarFunction,
    ) -> Result<(), SqliteError> {
        self.create_function(name, arguments, Volatility::Constant, function)?;
        // SAFETY: the connection is open, and the name ends with NUL.
        unsafe { ferrolite_run_only(self.db, name.as_ptr(), arguments) };
        Ok(())
    }

    /// Registers a deterministic aggregate function.
    pub fn create_aggregate<A: Aggregate>(&self, name: &CStr) -> Result<(), SqliteError> {
        // SAFETY: the connection is open, and the name ends with NUL.
        checked(unsafe {
            ffi::sqlite3_create_window_function(
                self.db,
                name.as_ptr(),
                1,
                ffi::SQLITE_UTF8 | ffi::SQLITE_INNOCUOUS | ffi::SQLITE_DETERMINISTIC,
                ptr::null_mut(),
                Some(step::<A, true>),
                Some(set_result::<A, true>),
                Some(set_result::<A, false>),
                Some(step::<A, false>),
                None,
            )
        })
    }
}

/// SQLite's memory for the state of this group, which begins as `None`. With `bytes` of 0, it is
/// not allocated if it is missing.
///
/// # Safety
/// `context` belongs to a call of the aggregate `A`, and the result does not outlive that call.
unsafe fn state<'a, A>(
    context: *mut ffi::sqlite3_context,
    bytes: usize,
) -> Option<&'a mut Option<Box<A>>> {
    // SAFETY: SQLite gives NULL, or aligned memory that it has once filled with zeros.
    unsafe {
        ffi::sqlite3_aggregate_context(context, bytes as c_int).cast::<Option<Box<A>>>().as_mut()
    }
}

unsafe extern "C" fn step<A: Aggregate, const ADDS: bool>(
    context: *mut ffi::sqlite3_context,
    count: c_int,
    values: *mut *mut ffi::sqlite3_value,
) {
    // SAFETY: this is a call of `A`, and neither value outlives it.
    let (call, state) = unsafe {
        (Arguments::of(context, count, values), state::<A>(context, size_of::<Option<Box<A>>>()))
    };
    call.run(|call| {
        let state = state.ok_or_else(|| SqliteError::from_code(ffi::SQLITE_NOMEM))?;
        let state = state.get_or_insert_default();
        if ADDS { state.add(call.value(0)) } else { state.remove(call.value(0)) }
    });
}

/// SQLite also makes the last call if the statement fails, so the state is always dropped.
unsafe extern "C" fn set_result<A: Aggregate, const IS_LAST: bool>(
    context: *mut ffi::sqlite3_context,
) {
    // SAFETY: this is a call of `A`, and the state does not outlive it.
    let Some(state) = (unsafe { state::<A>(context, 0) }) else { return };
    if let Some(state) = state {
        state.set_result(&Arguments { context, values: &[] });
    }
    if IS_LAST {
        *state = None;
    }
}

//! A table-valued function whose rows come from a statement on the calling connection.
//!
//! It is an eponymous virtual table with one visible column. An integer there is also the rowid.

use crate::error::checked;
use crate::statement::value_of;
use crate::{Arguments, Connection, PreparedStatement, SqliteError, Step, page_cache};
use ferrolite_base::command::ValueRef;
use rusqlite::ffi;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::{mem, ptr, slice};

/// The definition of such a function.
pub struct TableFunction {
    pub name: &'static CStr,
    /// A CREATE TABLE with a hidden column for each argument, and then the column of the result.
    pub declaration: &'static CStr,
    pub arguments: c_int,
    /// Prepares the statement, which scans a table before its first row. It gets fewer arguments if
    /// the call lacks some.
    pub query: fn(&Connection, &[ValueRef<'_>]) -> Result<PreparedStatement, SqliteError>,
}

#[repr(C)]
struct Table {
    base: ffi::sqlite3_vtab,
    db: *mut ffi::sqlite3,
    function: &'static TableFunction,
}

#[repr(C)]
struct Cursor {
    base: ffi::sqlite3_vtab_cursor,
    /// `None` behind the last row.
    rows: Option<PreparedStatement>,
    position: i64,
}

/// High, so that a join calls the function once and not for each row of another table.
const COST: f64 = 1e9;

static MODULE: ffi::sqlite3_module = ffi::sqlite3_module {
    xConnect: Some(connect),
    xBestIndex: Some(plan),
    xDisconnect: Some(disconnect),
    xOpen: Some(open),
    xClose: Some(close),
    xFilter: Some(start),
    xNext: Some(next),
    xEof: Some(is_at_end),
    xColumn: Some(column),
    xRowid: Some(rowid),
    // SAFETY: the other fields are a number and optional functions.
    ..unsafe { mem::zeroed() }
};

impl Connection {
    pub fn create_table_function(
        &self,
        function: &'static TableFunction,
    ) -> Result<(), SqliteError> {
        let data = ptr::from_ref(function).cast_mut().cast();
        // SAFETY: the connection is open. The module and the function live forever.
        checked(unsafe {
            ffi::sqlite3_create_module_v2(self.db, function.name.as_ptr(), &MODULE, data, None)
        })
    }
}

unsafe extern "C" fn connect(
    db: *mut ffi::sqlite3,
    data: *mut c_void,
    _: c_int,
    _: *const *const c_char,
    table: *mut *mut ffi::sqlite3_vtab,
    _: *mut *mut c_char,
) -> c_int {
    // SAFETY: `data` is what `create_table_function` stored. SQLite fills in the base.
    unsafe {
        let function = &*data.cast::<TableFunction>();
        let rc = ffi::sqlite3_declare_vtab(db, function.declaration.as_ptr());
        if rc == ffi::SQLITE_OK {
            ffi::sqlite3_vtab_config(db, ffi::SQLITE_VTAB_INNOCUOUS);
            *table = Box::into_raw(Box::new(Table { base: mem::zeroed(), db, function })).cast();
        }
        rc
    }
}

unsafe extern "C" fn disconnect(table: *mut ffi::sqlite3_vtab) -> c_int {
    // SAFETY: it is the box of `connect`.
    drop(unsafe { Box::from_raw(table.cast::<Table>()) });
    ffi::SQLITE_OK
}

/// Asks for the arguments in their order, and refuses a plan in which one is not known yet.
unsafe extern "C" fn plan(
    table: *mut ffi::sqlite3_vtab,
    info: *mut ffi::sqlite3_index_info,
) -> c_int {
    // SAFETY: the table is that of `connect`. Both arrays have an element for each constraint.
    let (arguments, constraints, uses) = unsafe {
        (*info).estimatedCost = COST;
        (*info).estimatedRows = 10;
        let Ok(count @ 1..) = usize::try_from((*info).nConstraint) else { return ffi::SQLITE_OK };
        (
            (*table.cast::<Table>()).function.arguments,
            slice::from_raw_parts((*info).aConstraint, count),
            slice::from_raw_parts_mut((*info).aConstraintUsage, count),
        )
    };
    for argument in 0..arguments {
        let gives = |it: &ffi::sqlite3_index_constraint| {
            it.iColumn == argument && c_int::from(it.op) == ffi::SQLITE_INDEX_CONSTRAINT_EQ
        };
        match constraints.iter().position(|it| gives(it) && it.usable != 0) {
            Some(at) => {
                uses[at].argvIndex = argument + 1;
                uses[at].omit = 1;
            }
            None if constraints.iter().any(gives) => return ffi::SQLITE_CONSTRAINT,
            None => break,
        }
    }
    ffi::SQLITE_OK
}

unsafe extern "C" fn open(
    table: *mut ffi::sqlite3_vtab,
    cursor: *mut *mut ffi::sqlite3_vtab_cursor,
) -> c_int {
    let new = Cursor { base: ffi::sqlite3_vtab_cursor { pVtab: table }, rows: None, position: 0 };
    // SAFETY: SQLite passes a pointer that can be written.
    unsafe { *cursor = Box::into_raw(Box::new(new)).cast() };
    ffi::SQLITE_OK
}

unsafe extern "C" fn close(cursor: *mut ffi::sqlite3_vtab_cursor) -> c_int {
    // SAFETY: it is the box of `open`.
    drop(unsafe { Box::from_raw(cursor.cast::<Cursor>()) });
    ffi::SQLITE_OK
}

unsafe extern "C" fn start(
    base: *mut ffi::sqlite3_vtab_cursor,
    _: c_int,
    _: *const c_char,
    count: c_int,
    values: *mut *mut ffi::sqlite3_value,
) -> c_int {
    // SAFETY: cursor and table are ours, and the values live for the call.
    unsafe {
        let cursor = &mut *base.cast::<Cursor>();
        let Table { db, function, .. } = *cursor.base.pVtab.cast::<Table>();
        let given = Arguments::of(ptr::null_mut(), count, values).values;
        let given: Vec<_> = given.iter().map(|value| value_of(*value)).collect();
        cursor.rows = None;
        cursor.position = 0;
        match Connection::lend(db, |connection| (function.query)(connection, &given)) {
            Ok(rows) => cursor.rows = Some(rows),
            Err(error) => return cursor.fail(&error),
        }
        page_cache::scanning(|| next(base))
    }
}

unsafe extern "C" fn next(cursor: *mut ffi::sqlite3_vtab_cursor) -> c_int {
    // SAFETY: it is the cursor of `open`.
    let cursor = unsafe { &mut *cursor.cast::<Cursor>() };
    match cursor.rows.as_mut().map(PreparedStatement::step) {
        Some(Ok(Step::Row)) => cursor.position += 1,
        Some(Ok(Step::Done)) | None => cursor.rows = None,
        Some(Err(error)) => return cursor.fail(&error),
    }
    ffi::SQLITE_OK
}

impl Cursor {
    fn fail(&mut self, error: &SqliteError) -> c_int {
        self.rows = None;
        let length = error.text.len() as c_int;
        let text = error.text.as_ptr();
        // SAFETY: the table outlives its cursor. SQLite copies the text, and frees the copy.
        unsafe {
            let table = self.base.pVtab;
            ffi::sqlite3_free((*table).zErrMsg.cast());
            (*table).zErrMsg = ffi::sqlite3_mprintf(c"%.*s".as_ptr(), length, text);
        }
        error.code
    }
}

unsafe extern "C" fn is_at_end(cursor: *mut ffi::sqlite3_vtab_cursor) -> c_int {
    // SAFETY: it is the cursor of `open`.
    c_int::from(unsafe { &*cursor.cast::<Cursor>() }.rows.is_none())
}

/// The hidden columns are NULL.
unsafe extern "C" fn column(
    cursor: *mut ffi::sqlite3_vtab_cursor,
    context: *mut ffi::sqlite3_context,
    index: c_int,
) -> c_int {
    // SAFETY: cursor and table are ours. The statement has a row, and SQLite copies its value.
    unsafe {
        let cursor = &*cursor.cast::<Cursor>();
        let is_result = index == (*cursor.base.pVtab.cast::<Table>()).function.arguments;
        if let Some(rows) = cursor.rows.as_ref().filter(|_| is_result) {
            ffi::sqlite3_result_value(context, ffi::sqlite3_column_value(rows.raw(), 0));
        }
    }
    ffi::SQLITE_OK
}

unsafe extern "C" fn rowid(cursor: *mut ffi::sqlite3_vtab_cursor, out: *mut i64) -> c_int {
    // SAFETY: it is the cursor of `open`, and `out` can be written.
    unsafe {
        let cursor = &*cursor.cast::<Cursor>();
        let key = cursor.rows.as_ref().and_then(|rows| rows.column_integer(0));
        *out = key.unwrap_or(cursor.position);
    }
    ffi::SQLITE_OK
}

//! Asks SQLite which tables and functions a statement would use, without running it.
//!
//! The statement is compiled once more, under an authorizer that only listens (`additions.c`). That
//! one hears more than others do: of rows that REPLACE deletes, and of commands to full-text
//! tables. It does not hear of what foreign keys read, or of `NEW` in a trigger on INSERT.

use crate::connection::nul_in_sql;
use crate::{Connection, SqliteError};
use rusqlite::ffi;
use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char, c_int, c_void};

type Listener = unsafe extern "C" fn(*mut c_void, c_int, c_int, *const c_char, *const c_char);

unsafe extern "C" {
    fn ferrolite_inspect(
        db: *mut ffi::sqlite3,
        sql: *const c_char,
        listener: Listener,
        state: *mut c_void,
    ) -> c_int;
}

/// What the name in a [`Use`] stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Object {
    /// A view, a temporary table, a name of a WITH, a PRAGMA, or nothing.
    Other,
    /// An ordinary or virtual table of the main database.
    Table,
    /// A virtual table that exists without a CREATE, such as `json_each`.
    TableFunction,
    /// A function that its author has not declared to be innocuous.
    UnsafeFunction,
}

/// One action of a statement, by the codes of SQLite's authorizer.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Use {
    pub action: c_int,
    pub object: Object,
    pub name: String,
    /// Only of a PRAGMA.
    pub value: Option<String>,
}

impl Connection {
    /// The actions of one statement, in the order of their compilation. A PRAGMA has no effect.
    pub fn inspect(&self, sql: &str) -> Result<Vec<Use>, SqliteError> {
        let sql = CString::new(sql).map_err(|_| nul_in_sql())?;
        let mut uses: BTreeMap<Use, usize> = BTreeMap::new();
        // SAFETY: `db` is open, and `listen` is called only during this call, with `uses`.
        match unsafe { ferrolite_inspect(self.db, sql.as_ptr(), listen, (&raw mut uses).cast()) } {
            ffi::SQLITE_OK => {
                let ordered = BTreeMap::from_iter(uses.into_iter().map(|(it, at)| (at, it)));
                Ok(ordered.into_values().collect())
            }
            code => Err(SqliteError::last(self.db, code)),
        }
    }
}

unsafe extern "C" fn listen(
    uses: *mut c_void,
    action: c_int,
    object: c_int,
    name: *const c_char,
    value: *const c_char,
) {
    let text = |text: *const c_char| {
        // SAFETY: SQLite gives NULL, or a string that ends with NUL and outlasts the call.
        (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned())
    };
    let object = match object {
        1 => Object::Table,
        2 => Object::TableFunction,
        3 => Object::UnsafeFunction,
        _ => Object::Other,
    };
    let new = Use { action, object, name: text(name).unwrap_or_default(), value: text(value) };
    // SAFETY: it is the map of `Connection::inspect`, which does not use it meanwhile.
    let uses = unsafe { &mut *uses.cast::<BTreeMap<Use, usize>>() };
    // Each column is reported, and nested views repeat theirs thousands of times.
    let position = uses.len();
    uses.entry(new).or_insert(position);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_use_is_reported_once_and_in_its_order() {
        let connection = Connection::in_memory().unwrap();
        connection.execute("CREATE TABLE z(x, y); CREATE TABLE a(x, y)").unwrap();
        let uses = connection.inspect("SELECT z.x, a.x, z.y, a.y FROM z, a").unwrap();
        let tables = uses.iter().filter(|it| it.object == Object::Table).map(|it| &it.name);
        assert_eq!(Vec::from_iter(tables), ["z", "a"]);
    }
}

//! Lets the caller choose the rowids of new rows, through the hook in `additions.c`.

use crate::Connection;
use rusqlite::ffi;
use std::ffi::{CStr, c_char, c_void};

/// Gets a table of `main` and the rowid that SQLite would choose, and gives the rowid to use. If a
/// row has that one already, it is asked again. It must not use the connection.
pub(crate) type ChooseRowid<'a> = &'a mut dyn FnMut(&str, i64) -> i64;

#[repr(C)]
struct Hook {
    db: *mut ffi::sqlite3,
    choose: unsafe extern "C" fn(*mut c_void, *const c_char, i64) -> i64,
    state: *mut c_void,
}

unsafe extern "C" {
    fn ferrolite_swap_rowid_hook(hook: *const Hook) -> *const Hook;
}

/// Puts the thread's earlier hook back when it is dropped.
struct Installed(*const Hook);

impl Drop for Installed {
    fn drop(&mut self) {
        // SAFETY: that hook is null, or belongs to a call further up the stack.
        unsafe { ferrolite_swap_rowid_hook(self.0) };
    }
}

unsafe extern "C" fn call(state: *mut c_void, table: *const c_char, natural: i64) -> i64 {
    // SAFETY: `state` is the closure that `choosing_rowids` borrows, and `table` is a C string.
    let (choose, table) = unsafe { (&mut *state.cast::<ChooseRowid<'_>>(), CStr::from_ptr(table)) };
    table.to_str().map_or(natural, |table| choose(table, natural))
}

impl Connection {
    /// While `run` steps statements of this connection, `choose` gives their new rowids.
    pub fn choosing_rowids<T>(&self, mut choose: ChooseRowid<'_>, run: impl FnOnce() -> T) -> T {
        let hook = Hook { db: self.db, choose: call, state: (&raw mut choose).cast() };
        // SAFETY: the hook is taken away again before `hook` and `choose` end.
        let _installed = Installed(unsafe { ferrolite_swap_rowid_hook(&hook) });
        run()
    }
}

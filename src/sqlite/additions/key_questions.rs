//! The mode of a connection in which nobody has chosen whether foreign keys are enforced
//! (`key_questions.c`). A statement then has the result that both settings give, or it fails.

use crate::Connection;
use rusqlite::ffi::sqlite3;
use std::ffi::c_int;

unsafe extern "C" {
    fn ferrolite_ask_about_keys(db: *mut sqlite3, on: c_int, expires: c_int);
}

impl Connection {
    /// While this and foreign keys are on, an action that would change a row is an error. Unless
    /// `expires`, prepared statements keep the mode in which they were compiled.
    pub fn ask_about_keys(&self, on: bool, expires: bool) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_ask_about_keys(self.db, on.into(), expires.into()) }
    }
}

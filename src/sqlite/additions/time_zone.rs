//! The time zone of a connection, which `patches/21-time-zone.patch` asks for its offset.

use crate::{Connection, SqliteError};
use ferrolite_base::command::Zone;
use rusqlite::ffi;
use std::ffi::{c_int, c_void};

/// The patch knows only the first field.
#[repr(C)]
struct Hook {
    offset: unsafe extern "C" fn(*const Hook, i64) -> c_int,
    zone: Zone,
}

unsafe extern "C" fn offset(hook: *const Hook, second: i64) -> c_int {
    // SAFETY: SQLite passes the hook that its connection owns.
    unsafe { &*hook }.zone.offset_at(second)
}

unsafe extern "C" fn release(hook: *mut c_void) {
    // SAFETY: it is the box of `set_time_zone`, and SQLite releases it once.
    drop(unsafe { Box::from_raw(hook.cast::<Hook>()) });
}

impl Connection {
    /// Sets the meaning of the modifiers `localtime` and `utc`. Without it, local time is UTC.
    pub fn set_time_zone(&self, zone: &Zone) -> Result<(), SqliteError> {
        let hook = Box::into_raw(Box::new(Hook { offset, zone: zone.clone() }));
        let name = c"ferrolite.zone".as_ptr();
        // SAFETY: `db` is open. SQLite owns the hook from now on, also if the call fails.
        match unsafe { ffi::sqlite3_set_clientdata(self.db, name, hook.cast(), Some(release)) } {
            ffi::SQLITE_OK => Ok(()),
            code => Err(SqliteError { code, text: "out of memory".to_owned() }),
        }
    }
}

//! The number of frames in SQLite's WAL after the last commit on this thread. `checkpoints` and
//! `wal_squashing` read it to decide when they are due.

use ferrolite_sqlite::Connection;
use std::cell::Cell;

thread_local! {
    static FRAMES: Cell<u32> = const { Cell::new(0) };
}

/// Follows the commits of this connection.
pub(in crate::apply) fn track(connection: &Connection) {
    connection.set_wal_hook(set);
}

pub(in crate::apply) fn get() -> u32 {
    FRAMES.get()
}

/// For changes that SQLite does not report: the WAL was restarted, squashed or replaced.
pub fn set(frames: u32) {
    FRAMES.set(frames);
}

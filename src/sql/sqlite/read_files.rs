//! Counts the temporary files of the read on this thread in the clients' share of descriptors. One
//! statement can open one for each of its sorts and subqueries.

use super::memory;
use ferrolite_base::sys::descriptors::{self, Descriptors};
use std::cell::{Cell, RefCell};
use std::ffi::c_int;

/// A read connection has taken the descriptors for this many in advance.
pub(crate) const PREPAID: usize = 2;

thread_local! {
    static OPEN: RefCell<Vec<(c_int, Option<Descriptors>)>> = const { RefCell::new(Vec::new()) };
    static IS_REFUSED: Cell<bool> = const { Cell::new(false) };
}

/// Calls `open`, unless it is for a temporary file of a read that gets no descriptor.
pub(super) fn open_counted(flags: c_int, open: impl FnOnce() -> c_int) -> c_int {
    if flags & libc::O_EXCL == 0 || !memory::is_read_running() {
        return open();
    }
    OPEN.with_borrow_mut(|files| {
        let taken = (files.len() >= PREPAID).then(|| descriptors::take(1)).transpose();
        IS_REFUSED.set(taken.is_err());
        let Ok(taken) = taken else {
            // SAFETY: the variable belongs to this thread.
            unsafe { *libc::__errno_location() = libc::EMFILE };
            return -1;
        };
        let descriptor = open();
        if descriptor >= 0 {
            files.push((descriptor, taken));
        }
        descriptor
    })
}

/// Whether it is a temporary file of a read on this thread.
pub(super) fn is_open(descriptor: c_int) -> bool {
    OPEN.try_with(|files| files.borrow().iter().any(|file| file.0 == descriptor)) == Ok(true)
}

pub(super) fn note_close(descriptor: c_int) {
    // A connection may be closed while its thread ends.
    let _ = OPEN.try_with(|files| files.borrow_mut().retain(|file| file.0 != descriptor));
}

/// Whether the last temporary file of a read on this thread got no descriptor.
pub(crate) fn take_refusal() -> bool {
    IS_REFUSED.take()
}

//! Counts the temporary files of the read on this thread in the clients' share of descriptors. One
//! statement can open one for each of its sorts and subqueries. The space of each is a loan.

use crate::{memory, temporary_dir};
use ferrolite_base::sys::descriptors::{self, Descriptors};
use ferrolite_base::sys::machine::loans::Loan;
use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::io;

/// A read connection has taken the descriptors for this many in advance.
pub const PREPAID: usize = 2;

thread_local! {
    static OPEN: RefCell<Vec<(c_int, Option<Descriptors>, Loan)>> = const { RefCell::new(Vec::new()) };
    static IS_REFUSED: Cell<bool> = const { Cell::new(false) };
    static LACK_OF_SPACE: Cell<Option<io::Error>> = const { Cell::new(None) };
}

/// Calls `open`, unless it is for a temporary file of a read that gets no descriptor.
pub(crate) fn open_counted(flags: c_int, open: impl FnOnce() -> c_int) -> c_int {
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
            files.push((descriptor, taken, temporary_dir().map_or(Loan::of(None), Loan::new)));
        }
        descriptor
    })
}

/// Whether a file may grow to so many bytes. Only those of a read on this thread may not.
pub(crate) fn admit_write(descriptor: c_int, end: u64) -> bool {
    all_loans(|file, loan| if file == descriptor { loan.grow_to(end) } else { Ok(()) })
}

/// Whether the read on this thread must end to give its space back.
pub fn is_recalled() -> bool {
    !all_loans(|_, loan| loan.check())
}

fn all_loans(check: impl Fn(c_int, &Loan) -> io::Result<()>) -> bool {
    let checked =
        OPEN.try_with(|files| files.borrow().iter().try_for_each(|it| check(it.0, &it.2)));
    let Ok(Err(error)) = checked else { return true };
    LACK_OF_SPACE.set(Some(error));
    false
}

/// Why a loan has ended the read on this thread.
pub fn take_lack_of_space() -> Option<io::Error> {
    LACK_OF_SPACE.take()
}

pub(crate) fn note_close(descriptor: c_int) {
    // A connection may be closed while its thread ends.
    let _ = OPEN.try_with(|files| files.borrow_mut().retain(|file| file.0 != descriptor));
}

/// Whether the last temporary file of a read on this thread got no descriptor.
pub fn take_refusal() -> bool {
    IS_REFUSED.take()
}

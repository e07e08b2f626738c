//! Keeps a full disk that copies on write from killing the process. Any thread.
//!
//! SQLite maps the `-shm` file, and on such a disk even a change of that memory needs space.
//! Without it the system sends `SIGBUS`. The handler gives up a small file, and the change is tried
//! again.

use ferrolite_base::sys::machine::disk::{copies_on_write, unnamed_file};
use rustix::fs::{FallocateFlags, fallocate};
use std::ffi::c_int;
use std::fs::File;
use std::os::fd::{AsFd, IntoRawFd};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};

const BYTES: u64 = 2 << 20;
const PAUSE_MS: c_int = 100;

/// The descriptor of the file; -1: there is none.
static BALLAST: AtomicI32 = AtomicI32::new(-1);
/// The signal may have another cause, so it ends the process at last.
static ATTEMPTS: AtomicI32 = AtomicI32::new(600);

/// Makes the file if this disk needs it and has room.
pub(crate) fn keep(dir: &Path, has_room: impl FnOnce() -> bool) {
    static IS_HANDLED: OnceLock<bool> = OnceLock::new();
    let handle = || {
        let handler = on_signal as extern "C" fn(c_int) as libc::sighandler_t;
        File::open(dir).is_ok_and(|dir| copies_on_write(dir.as_fd()))
            // SAFETY: the handler makes only calls that are safe in a signal.
            && unsafe { libc::signal(libc::SIGBUS, handler) } != libc::SIG_ERR
    };
    if *IS_HANDLED.get_or_init(handle)
        && BALLAST.load(Relaxed) < 0
        && has_room()
        && let Ok(file) = unnamed_file(dir)
        && fallocate(&file, FallocateFlags::empty(), 0, BYTES).is_ok()
    {
        BALLAST.store(file.into_raw_fd(), Relaxed);
    }
}

extern "C" fn on_signal(signal: c_int) {
    // SAFETY: these calls are safe in a signal, and only one thread gets the descriptor.
    unsafe {
        if let file @ 0.. = BALLAST.swap(-1, Relaxed) {
            libc::close(file);
        }
        if ATTEMPTS.fetch_sub(1, Relaxed) <= 0 {
            libc::signal(signal, libc::SIG_DFL);
        }
        libc::poll(std::ptr::null_mut(), 0, PAUSE_MS);
    }
}

//! Lets many read-only connections to one file use one descriptor. Any thread.
//!
//! Closing a descriptor would release all POSIX locks of the process on its file. So SQLite keeps
//! those of closed connections for as long as the writer is open, and a burst of connections would
//! hold hundreds of them for ever. Sharing is safe, because SQLite reads with `pread`, and the
//! locks belong to the process anyway.

use super::read_files;
use parking_lot::Mutex;
use rusqlite::ffi;
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int};
use std::sync::Once;
use std::{mem, ptr};

type Open = unsafe extern "C" fn(*const c_char, c_int, c_int) -> c_int;
type Write = unsafe extern "C" fn(c_int, *const libc::c_void, usize, i64) -> isize;
type Close = unsafe extern "C" fn(c_int) -> c_int;
/// How SQLite passes every system call.
type AnyCall = unsafe extern "C" fn();

struct Shared {
    /// Device and inode.
    file: (u64, u64),
    descriptor: c_int,
    users: usize,
}

static SHARED: Mutex<Vec<Shared>> = Mutex::new(Vec::new());

thread_local! {
    static IS_SHARING: Cell<bool> = const { Cell::new(false) };
}

/// The read-only connections that `open` makes share their descriptor with all others made so. If
/// they begin to read in `open`, they share that of the WAL too.
pub fn sharing_descriptors<T>(open: impl FnOnce() -> T) -> T {
    IS_SHARING.set(true);
    let opened = open();
    IS_SHARING.set(false);
    opened
}

/// Replaces some system calls of SQLite. To be called before a connection is opened.
pub(crate) fn install() {
    static INSTALLED: Once = Once::new();
    // SAFETY: no connection is open yet. SQLite casts each function back to the type that it has
    // here.
    INSTALLED.call_once(|| unsafe {
        let vfs = ffi::sqlite3_vfs_find(ptr::null());
        let set = (*vfs).xSetSystemCall.expect("the VFS for Unix lets system calls be replaced");
        for (name, call) in [
            (c"close", mem::transmute::<Close, AnyCall>(close)),
            (c"open", mem::transmute::<Open, AnyCall>(open)),
            (c"pwrite", mem::transmute::<Write, AnyCall>(write)),
            (c"pwrite64", mem::transmute::<Write, AnyCall>(write)),
        ] {
            assert_eq!(set(vfs, name.as_ptr(), Some(call)), ffi::SQLITE_OK, "SQLite uses {name:?}");
        }
    });
}

unsafe extern "C" fn write(file: c_int, data: *const libc::c_void, bytes: usize, at: i64) -> isize {
    let is_admitted = read_files::admit_write(file, at as u64 + bytes as u64);
    // SAFETY: these are SQLite's arguments for this very call. `errno` belongs to this thread.
    unsafe {
        if !is_admitted {
            *libc::__errno_location() = libc::ENOSPC;
            return -1;
        }
        let written = libc::pwrite64(file, data, bytes, at);
        // SQLite would take it for a broken disk.
        if written < 0 && *libc::__errno_location() == libc::EDQUOT {
            *libc::__errno_location() = libc::ENOSPC;
        }
        written
    }
}

unsafe extern "C" fn open(path: *const c_char, flags: c_int, mode: c_int) -> c_int {
    // SAFETY: these are SQLite's arguments for this very call.
    let really_open =
        || read_files::open_counted(flags, || unsafe { libc::open(path, flags, mode) });
    // SAFETY: SQLite passes a C string.
    let name = unsafe { CStr::from_ptr(path) };
    // A read-only connection opens the WAL for writing, but only reads it.
    let only_reads =
        flags & libc::O_ACCMODE == libc::O_RDONLY || name.to_bytes().ends_with(b"-wal");
    if !IS_SHARING.get() || !only_reads {
        return really_open();
    }
    let Ok(found) = rustix::fs::stat(name) else { return really_open() };
    let mut all = SHARED.lock();
    if let Some(shared) = all.iter_mut().find(|it| it.file == (found.st_dev, found.st_ino)) {
        shared.users += 1;
        return shared.descriptor;
    }
    drop(all);
    let descriptor = really_open();
    // SQLite does not keep the three standard descriptors.
    if descriptor > 2 {
        // SAFETY: it was opened just now. The path may lead to another file than a moment ago.
        let opened = rustix::fs::fstat(unsafe { rustix::fd::BorrowedFd::borrow_raw(descriptor) });
        let shared = opened.map(|it| Shared { file: (it.st_dev, it.st_ino), descriptor, users: 1 });
        SHARED.lock().extend(shared);
    }
    descriptor
}

unsafe extern "C" fn close(descriptor: c_int) -> c_int {
    read_files::note_close(descriptor);
    let mut all = SHARED.lock();
    if let Some(at) = all.iter().position(|shared| shared.descriptor == descriptor) {
        all[at].users -= 1;
        if all[at].users > 0 {
            return 0;
        }
        all.swap_remove(at);
    }
    drop(all);
    // SAFETY: SQLite owns the descriptor, and nobody else uses it any more.
    unsafe { libc::close(descriptor) }
}

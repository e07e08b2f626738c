//! Critical threads (raft, WAL, applier, queue). If one of them panics, the process ends: a node
//! that works only in part but still responds is worse than none.

use crate::node::repair::crash_note::blame_machine;
use crate::node::space;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{Builder, JoinHandle};

/// Only the applier needs so much.
pub(crate) const STACK_BYTES: usize = ferrolite_sql::limits::APPLIER_STACK_BYTES;

/// Starts a thread whose panic aborts the process. The panic hook has already printed where and
/// why.
pub fn spawn_critical(
    name: &str,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    Builder::new().name(name.to_owned()).stack_size(STACK_BYTES).spawn(move || {
        if catch_unwind(AssertUnwindSafe(body)).is_err() {
            std::process::abort();
        }
    })
}

/// Ends the process over a failure of this machine (disk, memory, a broken invariant). Nothing
/// acknowledged is lost: the next start replays the log. Never retried, never returned to a client
/// as a result.
///
/// If the disk is full, this thread first waits for space. The other threads go on meanwhile, as
/// far as they can, so that the node still serves reads.
pub fn stop_process(what: &str, why: &dyn std::fmt::Display) -> ! {
    stop(what, why, space::is_used_up())
}

/// The same after an error that says that the disk is full. It may not look full: it may have a
/// quota, or the thread `disk` may just have given up the reserve.
pub fn stop_for_full_disk(what: &str, why: &dyn std::fmt::Display) -> ! {
    stop(what, why, space::is_watched())
}

/// The same after SQLite's temporary files have filled a disk. They are gone now, but the next
/// attempt may fill it again.
pub fn stop_for_temporary_files(what: &str, why: &dyn std::fmt::Display) -> ! {
    stop(what, why, true)
}

fn stop(what: &str, why: &dyn std::fmt::Display, waits: bool) -> ! {
    blame_machine();
    if waits {
        log::error!(target: "ferrolite", "{what}: {why}");
        space::restart_when_space_is_free(|pause| {
            std::thread::sleep(pause);
            false
        });
    }
    end_process(what, why)
}

/// The same where the entry that is being applied may be the reason.
pub fn end_process(what: &str, why: &dyn std::fmt::Display) -> ! {
    #[cfg(test)]
    assert!(
        ferrolite_base::sys::clock::simulated::get().is_none(),
        "a simulated node ends: {what}: {why}"
    );
    log::error!(target: "ferrolite", "fatal: {what}: {why}");
    log::logger().flush();
    std::process::exit(1)
}

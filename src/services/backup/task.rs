//! Work on a thread of its own, whose result arrives in a channel. The caller may stop waiting,
//! which it must be able to, because a file server can hold a thread for ever.

use crossbeam_channel::{Receiver, bounded, select_biased};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::machine::threads::work_in_background;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use std::io;

/// If the work panics, the channel closes without a result, and an alarm is raised.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<Receiver<T>> {
    let (result_tx, result_rx) = bounded(1);
    Thread::new(name, OnPanic::Alarm).spawn(move || drop(result_tx.send(work())))?;
    Ok(result_rx)
}

/// The same with a low priority.
pub fn spawn_in_background<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<Receiver<T>> {
    spawn(name, || {
        work_in_background();
        work()
    })
}

/// `None`: `cancel` came first, or the work has panicked.
pub fn wait<T>(result_rx: &Receiver<T>, cancel: &Cancel) -> Option<T> {
    select_biased! {
        recv(result_rx) -> result => result.ok(),
        recv(cancel.closed()) -> _ => None,
    }
}

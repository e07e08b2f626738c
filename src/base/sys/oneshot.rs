//! Lets a thread wait for the result that a callback gets.

use crossbeam_channel::{Receiver, bounded};

/// A callback that never blocks, and the receiver of its argument. If the callback is dropped
/// without a call, the receiver is disconnected.
pub fn channel<T: Send + 'static>() -> (Box<dyn FnOnce(T) + Send>, Receiver<T>) {
    let (tx, rx) = bounded(1);
    (Box::new(move |result| drop(tx.send(result))), rx)
}

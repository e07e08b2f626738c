//! A client that waits until its queued request is written. Any thread.

use super::admission::Urgency;
use super::{QueueDone, Receipt};
use crate::coordinator::Error;
use crate::coordinator::timer::{TimerHandle, TimerKey};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// It times out wherever its request is, also behind a batch that cannot be written. The statements
/// then stay in the queue.
pub(super) struct Waiter {
    client: Arc<Mutex<Option<(QueueDone, Urgency)>>>,
    timer: TimerHandle,
    timeout: TimerKey,
}

impl Waiter {
    pub fn new(done: QueueDone, urgency: Urgency, timer: TimerHandle, deadline: Instant) -> Waiter {
        let client = Arc::new(Mutex::new(Some((done, urgency))));
        let late = Arc::downgrade(&client);
        let timeout = timer.at(deadline, move || {
            if let Some(client) = late.upgrade() {
                respond(&client, Err(Error::QueueWaitTimeout));
            }
        });
        Waiter { client, timer, timeout }
    }

    pub fn is_waiting(&self) -> bool {
        self.client.lock().is_some()
    }

    /// False: the client has timed out.
    pub fn respond(self, result: Result<Receipt, Error>) -> bool {
        self.timer.cancel(self.timeout);
        respond(&self.client, result)
    }
}

fn respond(client: &Mutex<Option<(QueueDone, Urgency)>>, result: Result<Receipt, Error>) -> bool {
    let Some((done, _urgency)) = client.lock().take() else { return false };
    done(result);
    true
}

//! How a session waits for the log or for another node without holding a thread. A call returns
//! [`Progress`]. If that is [`Waiting`], the caller registers a callback, which receives a
//! [`Ready`]. The caller resumes that on a thread that may run SQL, and gets the next `Progress`.

use super::Session;
use super::job::{Event, Job};
use ferrolite_base::command::{Description, SqlError, StepResult};
use ferrolite_base::sys::oneshot;
use parking_lot::Mutex;
use std::sync::Arc;

/// How far a call of a [`Session`] has come.
#[must_use]
pub enum Progress {
    Done(Session, Answer),
    Waits(Waiting),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    Steps {
        /// One for each step; `None`: it was skipped.
        results: Vec<Option<StepResult>>,
        /// Whether a write, or the COMMIT of earlier writes, has succeeded.
        has_written: bool,
    },
    Described(Result<Description, SqlError>),
}

/// A call that waits. Dropping it closes the session; a write that is under way may still be
/// applied.
#[must_use]
pub struct Waiting {
    pub(super) job: Box<Job>,
    pub(super) mailbox: Mailbox,
}

/// A call that can go on.
#[must_use]
pub struct Ready {
    job: Box<Job>,
    event: Event,
}

impl Progress {
    /// Waits on this thread until the call is done.
    pub fn block(mut self) -> (Session, Answer) {
        loop {
            let waiting = match self {
                Progress::Done(session, result) => return (session, result),
                Progress::Waits(waiting) => waiting,
            };
            let (wake, rx) = oneshot::channel();
            waiting.then(wake);
            self = rx.recv().expect("a sender that is dropped sends").resume();
        }
    }
}

impl Waiting {
    pub fn is_for_lock(&self) -> bool {
        self.job.needs_lock()
    }

    /// Calls `wake` once, on any thread, perhaps at once. `wake` must neither block nor run SQL.
    pub fn then(self, wake: impl FnOnce(Ready) + Send + 'static) {
        let Waiting { job, mailbox } = self;
        let mut inner = mailbox.0.lock();
        match inner.event.take() {
            Some(event) => {
                drop(inner);
                wake(Ready { job, event });
            }
            None => inner.wake = Some(Box::new(move |event| wake(Ready { job, event }))),
        }
    }
}

impl Ready {
    /// Continues the call, which may run SQL on this thread.
    pub fn resume(self) -> Progress {
        self.job.advance(Some(self.event))
    }
}

/// Hands one event to one callback, whichever of the two arrives first.
#[derive(Clone, Default)]
pub(super) struct Mailbox(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    event: Option<Event>,
    wake: Option<Box<dyn FnOnce(Event) + Send>>,
}

/// Sends one event. If it is dropped before, it sends [`Event::Stopped`].
pub(super) struct Sender(Option<Mailbox>);

impl Mailbox {
    pub(super) fn sender(&self) -> Sender {
        Sender(Some(self.clone()))
    }

    pub(super) fn take(&self) -> Option<Event> {
        self.0.lock().event.take()
    }

    fn put(&self, event: Event) {
        let mut inner = self.0.lock();
        match inner.wake.take() {
            Some(wake) => {
                drop(inner);
                wake(event);
            }
            None => inner.event = Some(event),
        }
    }
}

impl Sender {
    pub(super) fn send(mut self, event: Event) {
        if let Some(mailbox) = self.0.take() {
            mailbox.put(event);
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if let Some(mailbox) = self.0.take() {
            mailbox.put(Event::Stopped);
        }
    }
}

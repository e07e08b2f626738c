//! Starts a service that the database can do without. Its certificate may be missing after a power
//! cut, for example, and that must not keep a node with data from serving.

use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_replica::coordinator::Coordinator;
use parking_lot::Mutex;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A service that runs, or is still being started.
pub struct Optional<T> {
    started: Arc<Mutex<anyhow::Result<T>>>,
    cancel: Cancel,
    retrying: Option<JoinHandle<()>>,
}

impl<T: Send + 'static> Optional<T> {
    /// Calls `start` until it succeeds. Meanwhile its error raises `alarm`.
    ///
    /// # Errors
    /// The first attempt has failed on a new node, whose configuration is probably wrong.
    pub fn start(
        alarm: Alarm,
        coordinator: &Coordinator,
        is_new: bool,
        mut start: impl FnMut() -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<Optional<T>> {
        let shown = |error: &anyhow::Error| format!("{error:#}");
        let first = start();
        let problem = first.as_ref().err().map(shown);
        let started = Arc::new(Mutex::new(first));
        let service = Optional { started, cancel: Cancel::default(), retrying: None };
        let problem = match problem {
            None => return Ok(service),
            Some(problem) if is_new => anyhow::bail!(problem),
            Some(problem) => problem,
        };
        log::error!(target: "rqlited", "{problem}. This node serves, and keeps trying");
        let watched = Arc::clone(&service.started);
        coordinator
            .services
            .watch_external(alarm, move || watched.lock().as_ref().err().map(shown));
        let started = Arc::clone(&service.started);
        let cancel = service.cancel.clone();
        let retry = move || {
            while started.lock().is_err() && !cancel.sleep(RETRY_INTERVAL) {
                let attempt = start();
                *started.lock() = attempt;
            }
        };
        let retrying = Thread::new(alarm.row().name, OnPanic::Alarm).spawn(retry);
        Ok(Optional { retrying: Some(retrying?), ..service })
    }

    /// Ends the attempts, and gives the service if it runs.
    pub fn end(self) -> Option<T> {
        self.cancel.cancel();
        let _ = self.retrying.map(JoinHandle::join);
        std::mem::replace(&mut *self.started.lock(), Err(anyhow::anyhow!("the node is stopping")))
            .ok()
    }
}

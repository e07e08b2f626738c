//! What the thread that sends backups shares with `/status` and the alarms.
//!
//! Each kind has its own state and its own keys in `/status`: those of periodic backups are
//! rqlite's.

use super::access::Access;
use super::age;
use super::destination::Destination;
use super::storage::MountGuard;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_replica::coordinator::{Coordinator, Service};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Report<S> {
    /// Without anything secret.
    pub destination: String,
    pub access: Arc<Access>,
    pub state: Mutex<S>,
    /// Since when the destination has not responded. A file server can hang for ever.
    pub waiting: Mutex<Option<Instant>>,
}

impl<S: Default + 'static> Report<S> {
    pub fn new(destination: String) -> Arc<Report<S>> {
        Arc::new(Report { destination, ..Report::default() })
    }

    /// Begins to watch the clock and the access to the object `probed`, and to show the report.
    pub fn start(
        self: &Arc<Self>,
        destination: &Destination,
        probed: &str,
        guard: &Arc<MountGuard>,
        coordinator: &Coordinator,
        alarm: Alarm,
    ) -> io::Result<()>
    where
        Self: Service,
    {
        age::watch_clock();
        self.access.watch(destination.clone(), probed.to_owned(), Arc::clone(guard))?;
        coordinator.services.show(Arc::clone(self) as _, alarm);
        Ok(())
    }

    /// Calls the destination, and notes how long it takes.
    pub fn watched<T>(&self, call: impl FnOnce() -> T) -> T {
        *self.waiting.lock() = Some(Instant::now());
        let result = call();
        *self.waiting.lock() = None;
        result
    }

    /// For how many seconds the destination has not responded, if that is longer than `usual`.
    pub fn silence_s(&self, usual: Duration) -> Option<u64> {
        let silence = self.waiting.lock().map(|since| since.elapsed())?;
        (silence > usual).then_some(silence.as_secs())
    }
}

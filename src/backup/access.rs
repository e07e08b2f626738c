//! Tests in the background whether this node can write to the destination. A node with data must
//! serve whatever the destination says, and a follower must not find out only when it leads.

use crate::backup::schedule::backoff;
use crate::backup::storage::{self, Error, Storage};
use crate::sys::cancel::Cancel;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Builder;
use std::time::Duration;

/// How long the destination may take to answer a probe.
pub const PROBE_TIME_MAX: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Access {
    is_proven: AtomicBool,
    problem: Mutex<Option<String>>,
}

impl Access {
    /// A probe or an upload has succeeded.
    pub fn prove(&self) {
        self.is_proven.store(true, Ordering::Relaxed);
    }

    pub fn is_proven(&self) -> bool {
        self.is_proven.load(Ordering::Relaxed)
    }

    pub fn alarm(&self) -> Option<String> {
        self.problem.lock().clone().filter(|_| !self.is_proven())
    }

    /// Probes the object `name` once, at a start. `Ok(Some(_))`: it may work later.
    pub fn check(&self, storage: &Arc<dyn Storage>, name: &str) -> Result<Option<Error>, Error> {
        match storage::probe_in_time(storage, name, PROBE_TIME_MAX) {
            Ok(()) => self.prove(),
            Err(error) if error.may_pass() => return Ok(Some(error)),
            // The probe in the background logs it, and raises the alarm.
            Err(error) if error.is_incomplete() => {}
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    /// Probes the object `name` until access is proven.
    pub fn watch(
        self: &Arc<Self>,
        storage: &Arc<dyn Storage>,
        name: String,
        cancel: &Cancel,
    ) -> io::Result<()> {
        let (access, storage, cancel) = (Arc::clone(self), Arc::clone(storage), cancel.clone());
        let watch = move || {
            let mut failures = 0;
            while !access.is_proven() {
                let Err(error) = storage.probe(&name, PROBE_TIME_MAX) else {
                    return access.prove();
                };
                let problem = format!("this node cannot write to the destination: {error}");
                if access.problem.lock().replace(problem.clone()).is_none()
                    && !cancel.is_cancelled()
                {
                    log::error!(target: "uploader", "{problem}. It serves, and keeps trying");
                }
                failures += 1;
                if cancel.sleep(backoff(failures, PAUSE_MIN, PAUSE_MAX)) {
                    return;
                }
            }
        };
        Builder::new().name("probe".into()).spawn(watch).map(drop)
    }
}

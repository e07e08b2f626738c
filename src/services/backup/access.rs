//! Tests in the background whether this node can write to the destination. A node with data must
//! serve whatever the destination says, and a follower must not find out only when it leads.

use crate::backup::destination::Destination;
use crate::backup::error::{BackupError, Context};
use crate::backup::schedule::backoff;
use crate::backup::storage::{self, Error, MountGuard};
use crate::backup::task;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long the destination may take to respond to a probe.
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

    /// Probes the object `name` once, at a start. With `verify`, the keys must also decrypt.
    /// `shown` names the destination in an error. `Ok(Some(_))`: it may work later.
    pub fn check(
        &self,
        destination: &Destination,
        name: &str,
        verify: bool,
        shown: &str,
    ) -> Result<Option<Error>, BackupError> {
        if verify {
            destination.keys.check().context("restore tests cannot run")?;
        }
        match storage::probe_in_time(&destination.storage, name, PROBE_TIME_MAX) {
            Ok(()) => self.prove(),
            Err(error) if error.may_pass() => return Ok(Some(error)),
            // The probe in the background logs it, and raises the alarm.
            Err(error) if error.is_incomplete() => {}
            failed => failed.context(format_args!("failed to test writing to {shown}"))?,
        }
        Ok(None)
    }

    /// Probes the object `name` until access is proven.
    pub fn watch(
        self: &Arc<Self>,
        destination: Destination,
        name: String,
        guard: Arc<MountGuard>,
    ) -> io::Result<()> {
        let access = Arc::clone(self);
        let Destination { storage, cancel, .. } = destination;
        let watch = move || {
            let mut failures = 0;
            // The probe of a new node came before the guard was armed.
            let _ = guard.admit();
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
        task::spawn("probe", watch).map(drop)
    }
}

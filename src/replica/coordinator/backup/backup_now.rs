//! An automatic backup on demand: for `POST /backups`, and for a stop that ends the cluster. The
//! leader's thread for backups makes it. Other nodes ask with a fetch, which may take any time.

use super::confirm_leader;
use crate::coordinator::messages::FetchRequest;
use crate::coordinator::routing::leader::Route;
use crate::coordinator::timer::pending::Pending;
use crate::coordinator::{Coordinator, Done, Error};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use ferrolite_base::auth::{Callers, Credentials, Operation};
use ferrolite_base::sys::admission::BACKUP_DEMANDS;
use ferrolite_base::sys::clock;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_transport::net::{Feed, NetError};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const WAITING_MAX: usize = 64;
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
/// So often the leader shows a node that waits that it is still there.
const TICK: Duration = Duration::from_secs(1);

/// Asks that all that is applied now be at the destination.
pub struct Demand {
    /// Nobody waits after this.
    pub until: Instant,
    /// To drop it says that this node leads no longer.
    pub done_tx: Sender<Result<(), String>>,
}

pub struct Demands {
    tx: Sender<Demand>,
    /// The thread that makes backups receives the demands here.
    pub rx: Receiver<Demand>,
    is_served: AtomicBool,
}

impl Default for Demands {
    fn default() -> Demands {
        let (tx, rx) = bounded(WAITING_MAX);
        Demands { tx, rx, is_served: AtomicBool::new(false) }
    }
}

impl Demands {
    /// This node has `-auto-backup`. Demands wait until its thread has started.
    pub fn accept(&self) {
        self.is_served.store(true, Ordering::Relaxed);
    }
}

fn failed(why: impl ToString) -> Error {
    Error::Request(why.to_string())
}

fn too_late() -> Error {
    failed("the backup is not finished within the timeout")
}

impl Coordinator {
    /// Demands a backup for a client. Gives the index of the last write at the destination.
    pub(super) fn demand_backup(&self, caller: Credentials, timeout: Duration, done: Done<u64>) {
        let Some(permit) = BACKUP_DEMANDS.enter_within(Duration::ZERO) else {
            return done(Err(failed("too many requests wait for a backup")));
        };
        let pending = Pending::new(self.timer(), done);
        let timeout = timeout.min(TIMEOUT_MAX);
        pending.after(timeout, |pending| pending.finish(Err(too_late())));
        let coordinator = self.shared_self();
        let waiting = pending.clone();
        let started = Thread::new("backup-now", OnPanic::FailRequest).spawn(move || {
            let callers = caller.into();
            let ask =
                || coordinator.ask_leader(FetchRequest::BackupNow(timeout), &callers, timeout);
            waiting.finish(coordinator.across_leaders(timeout, ask));
            drop(permit);
        });
        if let Err(error) = started {
            pending.finish(Err(failed(error)));
        }
    }

    /// Demands a last backup before this node stops. Blocks.
    pub fn demand_last_backup(&self, timeout: Duration) -> Result<u64, Error> {
        self.ask_leader(FetchRequest::LastBackup(timeout), &Callers::default(), timeout)
    }

    /// Completes the continuous backup of a leader that stops. It needs no quorum to send what it
    /// has applied. Blocks.
    pub fn demand_last_entries(&self, timeout: Duration) -> Result<(), Error> {
        self.await_demand(clock::now() + timeout, || Ok(()))
    }

    fn ask_leader(
        &self,
        request: FetchRequest<'_>,
        callers: &Callers,
        timeout: Duration,
    ) -> Result<u64, Error> {
        let Route::Leader(leader) = self.route()? else {
            return self.back_up_here(timeout, || Ok(()));
        };
        let response =
            self.ask_node(&leader.address, callers, request).map_err(|error| match error {
                NetError::Unauthorized => Error::Unauthorized(Operation::Backup),
                error => failed(format_args!("the leader cannot be asked: {error}")),
            })?;
        serde_json::from_slice::<Result<u64, String>>(&response).map_err(failed)?.map_err(failed)
    }

    fn ask_node(
        &self,
        address: &str,
        callers: &Callers,
        request: FetchRequest<'_>,
    ) -> Result<Vec<u8>, NetError> {
        let net = self.parts.net.get().ok_or(NetError::Silent)?;
        let mut response = Vec::new();
        let fetched = net.fetch(address, callers, &request.encode(), CONNECT_TIME_MAX)?;
        fetched.write_to(&mut response).map_err(|error| NetError::Lost(error.to_string()))?;
        Ok(response)
    }

    fn back_up_here(
        &self,
        timeout: Duration,
        tick: impl FnMut() -> io::Result<()>,
    ) -> Result<u64, Error> {
        if !self.demands.is_served.load(Ordering::Relaxed) {
            return Err(failed("the leader has no -auto-backup"));
        }
        let until = clock::now() + timeout.min(TIMEOUT_MAX);
        let node = confirm_leader(&self.replica)?;
        let index = node.shared().applier.changed_index.load(Ordering::Acquire);
        self.await_demand(until, tick).map(|()| index)
    }

    fn await_demand(
        &self,
        until: Instant,
        mut tick: impl FnMut() -> io::Result<()>,
    ) -> Result<(), Error> {
        let (done_tx, done_rx) = bounded(1);
        let sent = self.demands.tx.try_send(Demand { until, done_tx });
        sent.map_err(|_| failed("too many requests wait for a backup"))?;
        loop {
            match done_rx.recv_timeout(TICK) {
                Ok(done) => return done.map_err(failed),
                Err(RecvTimeoutError::Disconnected) => return Err(Error::NotLeader),
                Err(_) if clock::now() >= until => return Err(too_late()),
                Err(_) => tick().map_err(failed)?,
            }
        }
    }
}

/// Responds to [`FetchRequest::BackupNow`] and [`FetchRequest::LastBackup`].
pub(in crate::coordinator) fn serve(
    coordinator: &Coordinator,
    timeout: Duration,
    feed: &mut dyn Feed,
) -> io::Result<()> {
    feed.begin()?;
    let done =
        coordinator.back_up_here(timeout, || feed.write_all(b" ").and_then(|()| feed.flush()));
    feed.write_all(&serde_json::to_vec(&done.map_err(|error| error.to_string()))?)
}

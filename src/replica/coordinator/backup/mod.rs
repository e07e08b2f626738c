//! `GET /db/backup`: which node makes the backup, and how it gets to the client.
//!
//! The leader makes it, after a majority has confirmed that it leads. Another node fetches the
//! backup from the leader and passes it on as it arrives. With `noleader`, the node that is asked
//! makes it from its own replica, however old that is. An edge replica always does so.
//!
//! The way in is `backup`. `load` is the opposite direction, `backup_now` triggers an
//! automatic backup, and `log_fetch` gets log entries that the leader's continuous backup lacks.

pub mod backup_now;
pub mod load;
pub(super) mod log_fetch;

use super::machine::read::check_ready;
use super::messages::FetchRequest;
use super::replica::LocalReplica;
use super::routing::leader::Route;
use super::{Consistency, Coordinator, Done, Error, ReadPurpose, RequestOptions};
use crate::node::NodeHandle;
use crate::node::snapshots::backup::OwnBackup;
use ferrolite_base::auth::{Credentials, Operation};
use ferrolite_base::sys::admission::{BACKUPS, Permit};
use ferrolite_base::sys::machine::threads::work_in_background;
use ferrolite_base::sys::oneshot;
use ferrolite_base::telemetry::vars;
use ferrolite_sql::LogicalHash;
use ferrolite_sql::backup::BackupOptions;
use ferrolite_transport::net::{Feed, NetError, NetHandle};
use std::io::{self, Write};
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

/// How long this node may take to apply what the backup must contain.
const APPLY_TIME_MAX: Duration = Duration::from_secs(10);

/// What a client asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRequest {
    pub wish: BackupOptions,
    /// Take the backup from this node, whether it leads or not.
    pub no_leader: bool,
    /// Respond with the leader's URL instead of asking the leader.
    pub redirect: bool,
    /// The timeout for calls to other nodes, until the first byte arrives.
    pub timeout: Duration,
    /// The user to whom the leader must permit the backup.
    pub caller: Credentials,
}

/// Prepares the backup. Call it on a thread that may block.
pub type BackupStart = Box<dyn FnOnce() -> Result<BackupStream, Error> + Send>;
/// Sends the backup. After an error, what was sent is not complete.
pub type BackupStream = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;
/// A backup that the leader makes for its automatic backups, not for a client.
pub struct LeaderBackup {
    /// The backup holds at least what was written up to this index.
    pub index: u64,
    /// The hash of its content, if it was asked for.
    pub hash: Option<LogicalHash>,
    pub stream: BackupStream,
}

/// Called exactly once, on any thread.
pub type BackupDone = Done<BackupStart>;

impl Coordinator {
    /// Finds out which node makes the backup.
    pub fn backup(&self, request: BackupRequest, done: BackupDone) {
        let BackupRequest { wish: options, no_leader, redirect, timeout, caller } = request.clone();
        let done = self.retry_in_transfer(done, |me, done| me.backup(request, done));
        let coordinator = self.shared_self();
        if no_leader || self.replica.is_edge() {
            let here: BackupStart = Box::new(move || backup_here(&coordinator.replica, &options));
            return done(self.replica.node().map(|_| here));
        }
        let Some((route, done)) = self.route_for_client(redirect.then_some(timeout), done) else {
            return;
        };
        if let (Route::Leader(_), Some(net)) = (route, self.parts.net.get().cloned()) {
            return done(Ok(Box::new(move || {
                coordinator.across_leaders(timeout, || match coordinator.route()? {
                    Route::Leader(it) => {
                        fetch(&net, &it.address, &options, caller.clone(), timeout)
                    }
                    Route::Here(_) => confirm_leader(&coordinator.replica)
                        .and_then(|_| backup_here(&coordinator.replica, &options)),
                })
            })));
        }
        // A deposed leader would miss acknowledged writes, so a quorum must confirm this one.
        let read = RequestOptions {
            level: Consistency::Linearizable,
            redirect,
            timeout,
            linearizable_timeout: APPLY_TIME_MAX,
            callers: caller.into(),
            purpose: ReadPurpose::Backup,
            ..RequestOptions::default()
        };
        let here: BackupStart = Box::new(move || backup_here(&coordinator.replica, &options));
        self.permit_here(&read, Box::new(move |permit| done(permit.map(|_| here))));
    }

    /// Notes that a client of this node has received a whole backup.
    pub fn backup_sent(&self) {
        *self.last_backup.lock() = Some(SystemTime::now());
    }

    /// When a client of this node last received a whole backup.
    pub fn last_backup(&self) -> Option<SystemTime> {
        *self.last_backup.lock()
    }

    /// `POST /backups`: waits until the destination of `-auto-backup` has the last write, and gives
    /// that write's index.
    pub fn back_up_now(&self, caller: Credentials, timeout: Duration, done: Done<u64>) {
        self.demand_backup(caller, timeout, done);
    }
}

impl Coordinator {
    /// Makes a backup for `-auto-backup`. Blocks.
    pub fn backup_as_leader(
        &self,
        options: &BackupOptions,
        with_hash: bool,
    ) -> Result<LeaderBackup, Error> {
        let node = confirm_leader(&self.replica)?;
        let index = node.shared().applier.changed_index.load(Ordering::Relaxed);
        let (permit, backup) = snapshot_here(&self.replica, options)?;
        let hash = with_hash.then(|| backup.hash()).transpose().map_err(Error::Request)?;
        Ok(LeaderBackup { index, hash, stream: stream(permit, backup) })
    }
}

/// Makes a backup for a client of another node. Blocks until everything is sent.
pub(super) fn serve(
    coordinator: &Coordinator,
    wanted: &[u8],
    feed: &mut dyn Feed,
) -> Result<(), Error> {
    // Lowering the priority affects no other work: this thread ends with the connection.
    work_in_background();
    vars::cluster::NUM_BACKUP_REQ.add(1);
    let options =
        BackupOptions::decode(wanted).ok_or(Error::Request("unsupported type of backup".into()))?;
    confirm_leader(&coordinator.replica)?;
    let stream = backup_here(&coordinator.replica, &options)?;
    let sent = feed.begin().and_then(|()| stream(feed));
    if sent.is_err() {
        // The client gets what there is: it may have no other copy.
        let _ = feed.flush();
    }
    sent.map_err(|error| Error::Request(error.to_string()))
}

/// Blocks until a quorum has confirmed this leader, and all acknowledged writes are applied here.
pub(super) fn confirm_leader(replica: &LocalReplica) -> Result<&NodeHandle, Error> {
    let node = replica.node()?;
    if !node.is_leader() {
        return Err(Error::NotLeader);
    }
    check_ready(node.shared())?;
    let (done, confirmed_rx) = oneshot::channel();
    node.apply_committed(done);
    match confirmed_rx.recv_timeout(APPLY_TIME_MAX) {
        Ok(Ok(_)) => Ok(node),
        Ok(Err(error)) => Err(Error::Request(error.to_string())),
        Err(_) => Err(Error::NotLeader),
    }
}

/// Takes a snapshot of this node's replica. Blocks while too many other backups run.
fn backup_here(replica: &LocalReplica, options: &BackupOptions) -> Result<BackupStream, Error> {
    snapshot_here(replica, options).map(|(permit, backup)| stream(permit, backup))
}

fn snapshot_here(
    replica: &LocalReplica,
    options: &BackupOptions,
) -> Result<(Permit, OwnBackup), Error> {
    let permit = permit()?;
    let node = replica.readable_node()?;
    let state = node.shared();
    // A node that has moved its files aside to rejoin must not back up its still empty database.
    if state.is_set_back.load(Ordering::Relaxed)
        && state.applier.changed_index.load(Ordering::Relaxed) == 0
    {
        check_ready(state)?;
    }
    let backup = node.backup(options).map_err(Error::Request)?;
    vars::store::NUM_BACKUPS.add(1);
    Ok((permit, backup))
}

fn stream(permit: Permit, backup: OwnBackup) -> BackupStream {
    Box::new(move |out| {
        let sent = backup.write_to(out);
        drop(permit);
        sent
    })
}

/// Begins to fetch a backup from the leader at `address`.
fn fetch(
    net: &NetHandle,
    address: &str,
    options: &BackupOptions,
    caller: Credentials,
    timeout: Duration,
) -> Result<BackupStream, Error> {
    // A fetched backup counts against the limit too: it takes a worker and a connection here.
    let permit = permit()?;
    vars::proxy::REMOTE_BACKUPS.add(1);
    let request = FetchRequest::Backup(&options.encode()).encode();
    let fetched = net.fetch(address, &caller.into(), &request, timeout);
    let fetched = fetched.map_err(|error| match error {
        NetError::Unauthorized => Error::Unauthorized(Operation::Backup),
        NetError::Failed(text) => Error::Request(text),
        error => Error::Request(error.to_string()),
    })?;
    Ok(Box::new(move |out| {
        let sent = fetched.write_to(out);
        drop(permit);
        sent
    }))
}

fn permit() -> Result<Permit, Error> {
    // Scripts match the beginning of this text.
    let text = "failed to acquire backup CAS lock: other backups are being taken, try again \
                later. The fixed limit is 2 at a time";
    BACKUPS.enter().ok_or_else(|| Error::Request(text.to_owned()))
}

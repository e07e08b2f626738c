//! The outbox of an edge replica (a node outside Raft, which may be offline): writes that are
//! stored locally, and that the cluster runs later. Those that it *rejects* stay for an operator.
//!
//! HTTP workers call [`Outbox::accept`], which appends to the `store`. Its `file` is separate from
//! the replica, so no snapshot or repair touches it. The thread of `sender` posts one [`batch`] at
//! a time to a member. Writes are numbered and the cluster runs each once, so a retry is safe.

pub mod batch;
mod error;
mod file;
mod sender;
mod status;
mod store;

pub use error::OutboxError;
pub use status::Counts;
pub use store::StoredWrite;

use super::progress::Progress;
use super::rivals::Rivals;
use super::upstream::Upstream;
use ferrolite_base::command::{Code, Statement};
use ferrolite_base::sys::clock;
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::threads::spawn::spawn_critical;
use ferrolite_sql::language::split;
use ferrolite_sqlite::code;
use parking_lot::Mutex;
use raft::ClusterId;
use sender::Sender;
use status::Status;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use store::Store;

/// The hash of an `Idempotency-Key`, and that of the request which it stands for.
pub struct IdempotencyKey {
    name: [u8; 16],
    request: [u8; 8],
}

impl IdempotencyKey {
    pub fn new(name: &str, owner: Option<u64>, body: &[u8]) -> IdempotencyKey {
        let mut key = IdempotencyKey { name: [0; 16], request: [0; 8] };
        let owner = owner.unwrap_or_default().to_le_bytes();
        blake3::Hasher::new().update(name.as_bytes()).finalize_xof().fill(&mut key.name);
        blake3::Hasher::new().update(&owner).update(body).finalize_xof().fill(&mut key.request);
        key
    }
}

pub struct Outbox {
    dir: PathBuf,
    /// `None` while the file cannot be opened. The node serves reads all the same.
    store: Mutex<Option<Store>>,
    status: Arc<Status>,
    progress: Arc<Progress>,
    rivals: Arc<Rivals>,
    is_retry_ordered: AtomicBool,
    wake_sender: crossbeam_channel::Sender<()>,
}

impl Outbox {
    /// Returns the outbox and its thread, which ends when `upstream` is cancelled. `None`: the node
    /// has no `-outbox`, and no writes from an earlier start.
    pub(super) fn start(
        dir: &Path,
        upstream: &Upstream,
        coordinator: &Coordinator,
        progress: &Arc<Progress>,
        rivals: &Arc<Rivals>,
    ) -> io::Result<Option<(Arc<Outbox>, JoinHandle<()>)>> {
        let bytes_max = upstream.settings.outbox_bytes;
        if bytes_max.is_none() && !dir.join(file::FILE).exists() {
            return Ok(None);
        }
        let (wake_sender, woken) = crossbeam_channel::bounded(1);
        let outbox = Arc::new(Outbox {
            dir: dir.to_owned(),
            store: Mutex::new(None),
            status: Arc::new(Status::new(bytes_max, upstream.is_metered)),
            progress: Arc::clone(progress),
            rivals: Arc::clone(rivals),
            is_retry_ordered: AtomicBool::new(false),
            wake_sender,
        });
        // If this fails, the sender tries again and reports why.
        let counts = outbox.with_store(|store| Ok(store.counts()));
        if bytes_max.is_none() && counts.is_ok_and(|counts| counts == Counts::default()) {
            while outbox.with_store(Store::shrink).unwrap_or(false) {}
            return Ok(None);
        }
        outbox.status.show(coordinator);
        let sender = Sender::new(Arc::clone(&outbox), upstream.of_members(), woken);
        Ok(Some((outbox, spawn_critical("outbox", move || sender.run())?)))
    }

    fn with_store<T>(
        &self,
        work: impl FnOnce(&mut Store) -> Result<T, OutboxError>,
    ) -> Result<T, OutboxError> {
        let mut opened = self.store.lock();
        let store = match &mut *opened {
            Some(store) => store,
            closed => closed.insert(Store::open(&self.dir)?),
        };
        let result = work(store);
        self.status.note_store(store, result.as_ref().err());
        result
    }

    /// The cluster that gets the writes: the one that the replica follows. `None` before the first
    /// snapshot.
    fn destination(&self, store: &mut Store) -> Result<Option<ClusterId>, OutboxError> {
        let Some(cluster) = self.rivals.with_own(|own| own.cluster) else { return Ok(None) };
        store.bind(cluster, |earlier| self.rivals.own_succeeds(earlier))?;
        Ok(Some(cluster))
    }

    /// Stores a write, and returns its id when it is synced. `statements` are those of `body`.
    pub fn accept(
        &self,
        body: &[u8],
        statements: &[Statement],
        key: Option<&IdempotencyKey>,
    ) -> Result<u64, OutboxError> {
        let node = self.progress.0.lock().node.clone();
        let compiled = node.map_or(Ok(()), |node| compile(&node, statements));
        let id = self.with_store(|store| {
            // A retry of an accepted write must succeed, so it is looked up before any check.
            if let Some(key) = key
                && let Some(id) = store.find(key)?
            {
                return Ok(id);
            }
            let bytes_max = self.status.bytes_max.ok_or(OutboxError::Off)?;
            compiled?;
            if store.bytes() + body.len() as u64 > bytes_max {
                return Err(OutboxError::Full);
            }
            self.destination(store)?;
            // A device without a battery for its clock may have started in 1970.
            let log_us = self.progress.0.lock().log_time_us();
            let wall_us = Some(clock::wall_us()).filter(|wall_us| *wall_us >= log_us);
            let time_us = wall_us.unwrap_or(log_us.max(store.continued_us()));
            store.append(time_us, body, key)
        })?;
        let _ = self.wake_sender.try_send(());
        Ok(id)
    }

    pub fn counts(&self) -> Counts {
        self.status.counts()
    }

    /// One page of the rejected and waiting writes, by rising id.
    pub fn list(&self, after: u64) -> Result<Vec<StoredWrite>, OutboxError> {
        self.with_store(|store| store.list(after))
    }

    /// Queues the rejected writes anew, page by page. Returns how many.
    pub fn retry(&self) -> Result<u64, OutboxError> {
        // Stopping at `end` skips writes that are rejected again meanwhile, under higher ids.
        let end = self.with_store(|store| Ok(store.settled()))?;
        let mut after = 0;
        let mut queued = 0;
        while after < end {
            queued += self.with_store(|store| {
                self.destination(store)?;
                let mut page = store.list(after)?;
                page.retain(|write| write.id <= end);
                after = page.last().map_or(end, |write| write.id);
                store.requeue(&page)
            })?;
            let _ = self.wake_sender.try_send(());
        }
        Ok(queued)
    }

    /// Leaves [`Outbox::retry`] to the sender, because it can take long.
    pub(super) fn retry_soon(&self) {
        self.is_retry_ordered.store(true, Ordering::Relaxed);
        let _ = self.wake_sender.try_send(());
    }

    /// Deletes a rejected write.
    pub fn delete(&self, id: u64) -> Result<(), OutboxError> {
        self.with_store(|store| store.delete(id))?;
        let _ = self.wake_sender.try_send(());
        Ok(())
    }
}

/// Checks that the SQL compiles. If the replica cannot be read, the check is left to the cluster.
fn compile(node: &NodeHandle, statements: &[Statement]) -> Result<(), OutboxError> {
    if node.is_quarantined() || node.readers().is_unavailable(Duration::ZERO) {
        return Ok(());
    }
    for sql in statements.iter().flat_map(|statement| split::each(&statement.sql)) {
        let Ok(described) = node.readers().describe(sql) else { break };
        if let Err(error) = described
            && [Code::ERROR, Code(code::SQLITE_AUTH)].contains(&error.code)
        {
            return Err(OutboxError::BadSql(error.message));
        }
    }
    Ok(())
}

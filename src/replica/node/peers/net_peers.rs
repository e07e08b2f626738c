//! Sends the raft thread's messages to its peers, and snapshots of the database, each on a thread
//! `snapshot-<peer>`.

use super::raft_peers::PeerNetwork;
use crate::node::snapshots::pins::Lent;
use crate::node::space::snapshot_space::is_lack_of_room;
use crate::node::state::shared::SharedState;
use crate::node::threads::inbox::InboxSender;
use crate::node::threads::raft_thread::RaftInput;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_sql::delta::{self, HASH_BYTES, Needed};
use ferrolite_sql::{Fatal, SnapshotHeader, SnapshotReader};
use ferrolite_transport::net::{LinkFigures, NetError, NetHandle, SnapshotSender};
use raft::{Contact, Envelope, LogId, NodeId};
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How many connections one snapshot may use. After a lost connection, the snapshot continues where
/// it stopped.
const ATTEMPTS_MAX: u32 = 5;
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(500);

/// Pages that differ are sent in portions of this size.
const PORTION_BYTES: usize = 240 << 10;

pub struct NetPeers {
    net: NetHandle,
    database: PathBuf,
    raft_tx: InboxSender<RaftInput>,
    state: Arc<SharedState>,
}

impl NetPeers {
    pub fn new(
        net: NetHandle,
        database: PathBuf,
        raft_tx: InboxSender<RaftInput>,
        state: Arc<SharedState>,
    ) -> Self {
        NetPeers { net, database, raft_tx, state }
    }
}

impl PeerNetwork for NetPeers {
    fn set_contacts(&self, contacts: &[Contact]) {
        let peers: Vec<_> =
            contacts.iter().map(|c| (c.id.clone(), c.address.to_string())).collect();
        self.net.set_peers(&peers);
    }

    fn send(&self, envelope: Envelope) {
        self.net.send(envelope);
    }

    fn reconnect(&self, peer: &NodeId) {
        self.net.reconnect(peer);
    }

    fn figures(&self, peer: &NodeId) -> LinkFigures {
        self.net.figures(peer).unwrap_or_default()
    }

    fn heartbeat_pause(&self) -> Duration {
        self.net.heartbeat_pause()
    }

    fn send_copy(&self, peer: NodeId, address: String) -> io::Result<()> {
        let transfer = Transfer {
            net: self.net.clone(),
            database: self.database.clone(),
            raft_tx: self.raft_tx.clone(),
            state: Arc::clone(&self.state),
            peer,
            address,
        };
        let name = format!("snapshot-{}", transfer.peer);
        Thread::new(&name, OnPanic::Alarm).spawn(move || transfer.run()).map(drop)
    }
}

/// One snapshot to one peer.
struct Transfer {
    net: NetHandle,
    database: PathBuf,
    raft_tx: InboxSender<RaftInput>,
    state: Arc<SharedState>,
    peer: NodeId,
    address: String,
}

impl Transfer {
    fn run(self) {
        ferrolite_base::sys::machine::threads::work_in_background();
        // The panic hook has printed a panic already. The raft thread must hear of the end, or it
        // would never send this peer another snapshot.
        let sent = catch_unwind(AssertUnwindSafe(|| self.send()));
        let sent = sent.unwrap_or(Err(TransferError::Panicked)).map_err(|error| error.to_string());
        let _ = self.raft_tx.send(RaftInput::CopyEnded { peer: self.peer.clone(), sent });
    }

    /// The snapshot is held until the peer has all of it, on however many connections, or until
    /// this node gets another database.
    fn send(&self) -> Result<LogId, TransferError> {
        let pins = &self.state.copy.pins;
        let pin = pins.take().ok_or(TransferError::Replaced)?;
        let source = SnapshotReader::open(&self.database)?;
        let meta = source.meta().clone();
        let last = meta.applied;
        let source = pins.lend(source, pin).ok_or(TransferError::Replaced)?;
        let _ = self.raft_tx.send(RaftInput::CopyBegun { peer: self.peer.clone(), last });
        let mut attempt = 1;
        loop {
            match self.attempt(&source, &meta) {
                Ok(()) => return Ok(last),
                Err(TransferError::Connection(NetError::Failed(text)))
                    if is_lack_of_room(&text) =>
                {
                    return Err(NetError::Failed(text).into());
                }
                Err(TransferError::Connection(error)) if attempt < ATTEMPTS_MAX => {
                    log::warn!(target: "store", "the snapshot to node {} was interrupted, resuming it: {error}", self.peer);
                }
                Err(error) => return Err(error),
            }
            attempt += 1;
            std::thread::sleep(ATTEMPT_INTERVAL);
        }
    }

    fn attempt(&self, source: &Lent, meta: &SnapshotHeader) -> Result<(), TransferError> {
        let data_bytes = with(source, |source| Ok(source.data_bytes()))?;
        let mut stream =
            self.net.open_snapshot(&self.peer, &self.address, &meta.encode(), data_bytes)?;
        let mut page = stream.resume_from() / u64::from(meta.page_bytes);
        // The peer may have some of the pages before this one.
        let comparable =
            u64::from_le_bytes(stream.reply()?.try_into().map_err(|_| TransferError::BadReply)?);
        while page < comparable.min(meta.pages) {
            let segment = delta::segment_at(meta, page);
            page = segment.end;
            send_differences(source, meta, segment, &mut stream)?;
        }
        let mut chunk = Vec::new();
        while page < meta.pages {
            page += with(source, |source| source.read(page, &mut chunk))? as u64;
            stream.send(&chunk)?;
        }
        let checksum = with(source, |source| {
            // Reads the rest too, for the checksum: the receiver may say that it has pages that
            // were never sent.
            source.read(meta.pages, &mut chunk)?;
            Ok(source.checksum().expect("all of it was read"))
        })?;
        // The checksum of the whole comes last.
        stream.send(&checksum)?;
        Ok(stream.finish().map(drop)?)
    }
}

/// Sends the hashes of a segment, and then the pages that the peer asks for.
fn send_differences(
    source: &Lent,
    meta: &SnapshotHeader,
    segment: Range<u64>,
    stream: &mut SnapshotSender,
) -> Result<(), TransferError> {
    let mut hashes = Vec::new();
    let mut pages = Vec::new();
    let mut next = segment.start;
    while next < segment.end {
        next += with(source, |source| source.read(next, &mut pages))? as u64;
        let each = pages.chunks(meta.page_bytes as usize);
        hashes.extend(each.flat_map(|page| delta::page_hash(meta, page)));
    }
    stream.send(&hashes)?;
    let needed = Needed::decode(stream.reply()?, hashes.len() / HASH_BYTES)
        .ok_or(TransferError::BadReply)?;
    pages.clear();
    for (_, page) in segment.enumerate().filter(|(at, _)| needed.contains(*at)) {
        with(source, |source| source.read_page(page, &mut pages))?;
        if pages.len() >= PORTION_BYTES {
            stream.send(&pages)?;
            pages.clear();
        }
    }
    Ok(stream.send(&pages)?)
}

fn with<T>(
    source: &Lent,
    work: impl FnOnce(&mut SnapshotReader) -> Result<T, Fatal>,
) -> Result<T, TransferError> {
    Ok(source.with(work).ok_or(TransferError::Replaced)??)
}

#[derive(Debug, thiserror::Error)]
enum TransferError {
    /// Only here another connection may help.
    #[error(transparent)]
    Connection(#[from] NetError),
    #[error(transparent)]
    Database(#[from] Fatal),
    #[error("the peer sent no list of the pages that it needs")]
    BadReply,
    #[error("the node is stopping, its database is being replaced, or its disk needs the space")]
    Replaced,
    #[error("the thread of the snapshot panicked")]
    Panicked,
}

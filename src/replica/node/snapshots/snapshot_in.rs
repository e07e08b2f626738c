//! Receives a snapshot of the leader's database: writes it beside the own database, verifies it,
//! and offers it to the raft thread. Runs on the thread of that connection, which may block.
//!
//! Pages that the own database or an interrupted snapshot already has are not sent
//! (`sql::transfer::delta`).

use super::pins::Lent;
use crate::node::NodeHandle;
use crate::node::consensus::ReceivedSnapshot;
use crate::node::space::DiskState;
use crate::node::space::snapshot_space::{Confirm, Others, check_room_to_install, make_room};
use crate::node::startup::open::DATABASE_FILE;
use crossbeam_channel::RecvTimeoutError;
use ferrolite_base::sys::machine::sparse;
use ferrolite_base::sys::machine::threads::work_in_background;
use ferrolite_base::sys::machine::writeback::PORTION_BYTES;
use ferrolite_base::sys::oneshot;
use ferrolite_sql::delta::{self, HASH_BYTES, Needed};
use ferrolite_sql::transfer::swap::dir_of;
use ferrolite_sql::transfer::writer::{INCOMING_FILE, discard};
use ferrolite_sql::{SnapshotHeader, SnapshotReader, SnapshotWriter};
use ferrolite_transport::net::SnapshotSource;
use parking_lot::Mutex;
use raft::{Membership, NodeId, SnapshotMeta};
use std::io::{self, BufRead, Cursor, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Between two signs of life while the snapshot is taken over.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// A sender resumes an interrupted snapshot within this time.
const ABANDONED_TIME: Duration = Duration::from_secs(6);

/// The checksum follows the pages.
const CHECKSUM_BYTES: usize = 32;

/// One snapshot at a time: two would write the same file.
static RECEIVING: Mutex<()> = Mutex::new(());

pub(crate) fn is_receiving() -> bool {
    RECEIVING.is_locked()
}

/// Removes what an interrupted snapshot has left if the disk needs the space, unless its sender may
/// still resume it. A node that has vacated has nothing else.
pub(crate) fn discard_if_abandoned(node: &NodeHandle) {
    let state = node.shared();
    let is_wanted = state.space.level() > DiskState::Ample || state.space.reclaim.is_awaited();
    if !is_wanted || state.copy.quarantine.is_vacated() {
        return;
    }
    let data_dir = dir_of(node.readers().path());
    let written = data_dir.join(INCOMING_FILE).metadata().and_then(|file| file.modified());
    let is_old = |at: SystemTime| !at.elapsed().is_ok_and(|age| age < ABANDONED_TIME);
    if written.is_ok_and(is_old)
        && let Some(_one) = RECEIVING.try_lock()
    {
        let _ = discard(data_dir);
    }
}

/// Receives a snapshot and has it taken over.
///
/// # Errors
/// The text for the sender. This node's database is unchanged then.
pub fn receive(
    node: &NodeHandle,
    data_dir: &Path,
    from: &NodeId,
    header: &[u8],
    source: &mut dyn SnapshotSource,
) -> Result<Vec<u8>, String> {
    receive_confirming(node, data_dir, from, header, source, &|_, _, _| Others::default())
}

/// Like `receive`, but the database may be given up for the snapshot (`snapshot_space`).
pub(crate) fn receive_confirming(
    node: &NodeHandle,
    data_dir: &Path,
    from: &NodeId,
    header: &[u8],
    source: &mut dyn SnapshotSource,
    confirm: Confirm<'_>,
) -> Result<Vec<u8>, String> {
    let Some(_one) = RECEIVING.try_lock_for(KEEP_ALIVE_INTERVAL) else {
        return Err("another snapshot is being received".to_owned());
    };
    let meta = SnapshotHeader::decode(header).ok_or("the header of the snapshot cannot be read")?;
    if meta.cluster != node.shared().facts.cluster {
        return Err(format!(
            "the snapshot belongs to cluster {}, this node to {}",
            meta.cluster,
            node.shared().facts.cluster
        ));
    }
    let membership = Membership::decode(&meta.membership).map_err(|error| error.to_string())?;
    let snapshot =
        SnapshotMeta { last: meta.applied, membership_index: meta.membership_index, membership };
    let bytes = sparse::room_for(data_dir, meta.bytes(), source.data_bytes().unwrap_or(u64::MAX));
    make_room(node, data_dir, (&meta, &snapshot, bytes), source, confirm)?;
    let io = |error: io::Error| error.to_string();
    let mut target = SnapshotWriter::over_leftovers(data_dir, &meta).map_err(io)?;
    target.reserve(bytes).map_err(io)?;
    if node.shared().copy.quarantine.is_vacated() {
        // The node has no requests to give way to, and the cluster has one copy less meanwhile.
        target = target.without_pauses();
    } else {
        // This thread ends with the connection.
        work_in_background();
    }
    let here_bytes = target.pages() * u64::from(meta.page_bytes);
    log::info!(
        target: "store",
        "receiving a snapshot of the database of node {from} up to {}, {} bytes, {here_bytes} of them here already",
        meta.applied, meta.bytes()
    );
    source.accept(here_bytes).map_err(io)?;
    let own = own_pages(node, data_dir, &meta);
    let mut arriving = Arriving { source: &mut *source, chunk: Cursor::default() };
    receive_differences(&mut arriving, &mut target, own).map_err(io)?;
    let checksum = receive_rest(&mut arriving, &mut target).map_err(io)?;
    source.keep_alive();
    let incoming = target.finish(checksum).map_err(|fatal| fatal.text)?;
    check_room_to_install(node, data_dir)?;
    node.shared().origin.offer(from);
    let offer = |done| node.snapshot_arrived(ReceivedSnapshot { meta: snapshot, incoming, done });
    await_taken(source, offer).map(|()| Vec::new())
}

/// Is told whether a snapshot was installed.
pub(crate) type Taken = Box<dyn FnOnce(Result<(), String>) + Send>;

/// Offers a snapshot to the raft thread, and waits until it is installed or rejected.
pub(in crate::node) fn await_taken(
    source: &mut dyn SnapshotSource,
    offer: impl FnOnce(Taken),
) -> Result<(), String> {
    let (done, done_rx) = oneshot::channel();
    offer(done);
    loop {
        match done_rx.recv_timeout(KEEP_ALIVE_INTERVAL) {
            Ok(taken) => return taken,
            Err(RecvTimeoutError::Timeout) => source.keep_alive(),
            Err(RecvTimeoutError::Disconnected) => return Err("the node is stopping".to_owned()),
        }
    }
}

/// A snapshot of this node's database, and its number of pages. `None`: it is of no use.
fn own_pages(
    node: &NodeHandle,
    data_dir: &Path,
    meta: &SnapshotHeader,
) -> Option<(Arc<Lent>, u64)> {
    let pins = &node.shared().copy.pins;
    let pin = pins.take()?;
    let own = SnapshotReader::open(&data_dir.join(DATABASE_FILE)).ok()?;
    if own.meta().page_bytes != meta.page_bytes {
        return None;
    }
    let pages = own.meta().pages;
    Some((pins.lend(own, pin)?, pages))
}

/// Receives the snapshot as far as this node has pages to compare with.
fn receive_differences(
    arriving: &mut Arriving<'_>,
    target: &mut SnapshotWriter,
    own: Option<(Arc<Lent>, u64)>,
) -> io::Result<()> {
    let meta = target.meta().clone();
    let page_bytes = meta.page_bytes as usize;
    let comparable = target.pages_in_file()?.max(own.as_ref().map_or(0, |(_, pages)| *pages));
    arriving.source.reply(&comparable.to_le_bytes())?;
    let mut pages = Vec::new();
    let mut scratch = Vec::new();
    let zeros = delta::page_hash(&meta, &vec![0; page_bytes]);
    let mut read_own = |number: u64, page: &mut [u8]| {
        scratch.clear();
        let own = own.as_ref().filter(|(_, pages)| number < *pages);
        let read =
            own.and_then(|(own, _)| own.with(|own| own.read_page(number, &mut scratch).ok())?);
        if read.is_some() {
            page.copy_from_slice(&scratch);
        }
        read.is_some()
    };
    while target.pages() < comparable.min(meta.pages) {
        let segment = delta::segment_at(&meta, target.pages());
        let count = segment.clone().count();
        let mut needed = Needed::none(count);
        pages.resize(count * page_bytes, 0);
        for (at, (number, page)) in segment.zip(pages.chunks_mut(page_bytes)).enumerate() {
            let mut hash = [0; HASH_BYTES];
            arriving.read_exact(&mut hash)?;
            let fits = |page: &[u8]| delta::page_hash(&meta, page) == hash;
            page.fill(0);
            let is_here = hash == zeros
                || (target.leftover(number, page) && fits(page))
                || (read_own(number, page) && fits(page));
            if !is_here {
                needed.insert(at);
            }
            arriving.source.keep_alive();
        }
        arriving.source.reply(needed.as_bytes())?;
        let mut is_needed = (0..count).map(|at| needed.contains(at));
        for portion in pages.chunks_mut(PORTION_BYTES as usize) {
            for (page, is_needed) in portion.chunks_mut(page_bytes).zip(&mut is_needed) {
                if is_needed {
                    arriving.read_exact(page)?;
                }
            }
            target.write(portion)?;
            arriving.source.keep_alive();
        }
    }
    Ok(())
}

/// Receives all remaining pages. Returns the checksum that follows them.
fn receive_rest(
    arriving: &mut Arriving<'_>,
    target: &mut SnapshotWriter,
) -> io::Result<[u8; CHECKSUM_BYTES]> {
    while let missing @ 1.. = target.meta().bytes() - target.received() {
        let bytes = arriving.more()?;
        let count = bytes.len().min(usize::try_from(missing).unwrap_or(usize::MAX));
        target.write(&bytes[..count])?;
        arriving.chunk.consume(count);
    }
    let mut checksum = [0; CHECKSUM_BYTES];
    arriving.read_exact(&mut checksum)?;
    if !arriving.chunk.fill_buf()?.is_empty() || arriving.source.read_chunk()?.is_some() {
        return Err(io::Error::other("the snapshot is longer than was announced"));
    }
    Ok(checksum)
}

/// The chunks of a snapshot as one stream of bytes.
struct Arriving<'a> {
    source: &'a mut dyn SnapshotSource,
    chunk: Cursor<Vec<u8>>,
}

impl Arriving<'_> {
    /// The next bytes, at least one.
    fn more(&mut self) -> io::Result<&[u8]> {
        while self.chunk.fill_buf()?.is_empty() {
            let next = self.source.read_chunk()?;
            self.chunk =
                Cursor::new(next.ok_or_else(|| io::Error::other("the snapshot ended too early"))?);
        }
        self.chunk.fill_buf()
    }
}

impl Read for Arriving<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.more()?;
        self.chunk.read(buffer)
    }
}

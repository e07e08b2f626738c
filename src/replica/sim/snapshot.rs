//! Carries a snapshot of the database to a peer in one piece. The server streams it over a socket
//! (`node::peers::net_peers`, `node::snapshots::snapshot_in`).

use super::network::Lane;
use super::secs;
use super::world::World;
use crate::node::NodeHandle;
use crate::node::consensus::ReceivedSnapshot;
use crate::node::space::snapshot_space::{Consent, Others};
use crate::node::startup::open::DATABASE_FILE;
use crate::node::threads::raft_thread::RaftInput;
use ferrolite_sql::{SnapshotHeader, SnapshotReader, SnapshotWriter};
use raft::{Membership, NodeId, SnapshotMeta};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

type Taken = Result<(), String>;

fn meta_of(header: &SnapshotHeader) -> SnapshotMeta {
    let membership = Membership::decode(&header.membership).unwrap();
    SnapshotMeta { last: header.applied, membership_index: header.membership_index, membership }
}

impl World {
    pub fn send_snapshot(&mut self, from: usize, peer: NodeId, address: &str) {
        let mut source = SnapshotReader::open(&self.hosts[from].dir.join(DATABASE_FILE)).unwrap();
        let (meta, mut bytes, mut chunk) = (source.meta().clone(), Vec::new(), Vec::new());
        while (bytes.len() as u64) < meta.bytes() {
            source.read(bytes.len() as u64 / u64::from(meta.page_bytes), &mut chunk).unwrap();
            bytes.extend_from_slice(&chunk);
        }
        let (checksum, last) = (source.checksum().expect("all of it was read"), meta.applied);
        self.note(format!("n{from} sends a snapshot up to {last} to {peer}"));
        let raft_tx = self.process(from).node.raft_tx.clone();
        let _ = raft_tx.try_send(RaftInput::CopyBegun { peer: peer.clone(), last });
        let has_ended = Arc::new(AtomicBool::new(false));
        let end = move |taken: Taken| {
            if !has_ended.swap(true, Ordering::Relaxed) {
                let _ = raft_tx.try_send(RaftInput::CopyEnded { peer, sent: taken.map(|()| last) });
            }
        };
        let (give_up, cluster) = (end.clone(), self.cluster_of(from));
        let travel = self.host_at(address).map_or(secs(0), |to| {
            // Pages compress well.
            self.transmit((from, to), Lane::Snapshot, bytes.len() / 8, move |world| {
                if world.accepts_peer(to, from, cluster) {
                    world.make_room(to, meta_of(&meta), move |world| {
                        world.receive_snapshot((from, to), &meta, &bytes, checksum, end);
                    });
                }
            })
        });
        self.on(from, travel + secs(2), |_| give_up(Err("the peer is silent".to_owned())));
    }

    /// Does what `node::space::snapshot_space` does on a small disk, before the pages arrive.
    fn make_room(
        &mut self,
        at: usize,
        meta: SnapshotMeta,
        receive: impl FnOnce(&mut World) + Send + 'static,
    ) {
        if !self.hosts[at].vacates {
            return receive(self);
        }
        let node = self.process(at).node.get().expect("it has accepted the peer").clone();
        let confirm = |index| {
            let holds = |(other, it): &(usize, &NodeHandle)| {
                *other != at && !it.is_quarantined() && it.applied() >= index
            };
            let count = self.nodes().filter(holds).count();
            Others { are_quorum: count > self.setup.voters / 2, count }
        };
        let may_try = !node.is_leader() && node.applied() <= meta.last.index;
        let Some(consent) =
            Consent::given(&node, meta.last.index, confirm).ok().filter(|_| may_try)
        else {
            return;
        };
        let post = self.process(at).post.clone();
        let done = move |taken: Taken| {
            post.send(move |world| {
                if taken.is_ok() {
                    world.vacated += 1;
                    ferrolite_sqlite::HAS_SYNCED.set(true);
                    let travel = world.rng.time(secs(0), secs(1));
                    world.on(at, travel, receive);
                }
            });
        };
        consent.vacate(meta, Box::new(done));
    }

    fn receive_snapshot(
        &mut self,
        (from, at): (usize, usize),
        meta: &SnapshotHeader,
        bytes: &[u8],
        checksum: [u8; 32],
        end: impl FnOnce(Taken) + Send + 'static,
    ) {
        if std::mem::replace(&mut self.process(at).is_receiving_snapshot, true) {
            return;
        }
        let mut target =
            SnapshotWriter::create(&self.hosts[at].dir, meta).unwrap().without_pauses();
        target.write(bytes).unwrap();
        let incoming = target.finish(checksum).unwrap();
        // That sync was not of the node's database.
        ferrolite_sqlite::HAS_SYNCED.set(false);
        let meta = meta_of(meta);
        let post = self.process(at).post.clone();
        let done = Box::new(move |taken: Taken| {
            post.send(move |world| {
                world.process(at).is_receiving_snapshot = false;
                if taken.is_ok() {
                    world.snapshots += 1;
                    // The exchange syncs the files without SQLite.
                    ferrolite_sqlite::HAS_SYNCED.set(true);
                }
                world.transmit((at, from), Lane::Snapshot, 0, |_| end(taken));
            });
        });
        let sender = self.hosts[from].id.clone();
        self.process(at).node.shared().origin.offer(&sender);
        self.process(at).node.snapshot_arrived(ReceivedSnapshot { meta, incoming, done });
    }
}

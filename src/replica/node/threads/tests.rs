//! The raft thread alone: the tests play the other threads. Prevents: a stop that waits for ever, a
//! client that never gets a response, a read that misses an acknowledged write.

use super::applier_thread::{ApplierInput, Committed};
use super::backlog::Backlog;
use super::inbox::{Inbox, inbox};
use super::raft_thread::{LogBounds, RaftInput, RaftThread};
use super::wal_thread::WalInput;
use crate::node::handle::NodeError;
use crate::node::history::clock::EntryClock;
use crate::node::peers::raft_peers::{PeerNetwork, PeerNotes};
use crate::node::state::shared::SharedState;
use crossbeam_channel::bounded;
use raft::{
    Config, Contact, Envelope, Incarnation, Index, LogId, Member, Membership, NodeId,
    RecoveredState, Replica, Suffrage,
};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(20);

/// A node that has no network.
struct NoPeers;

impl PeerNetwork for NoPeers {
    fn set_contacts(&self, _contacts: &[Contact]) {}
    fn send(&self, _envelope: Envelope) {}
    fn send_copy(&self, _peer: NodeId, _address: String) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

fn replica() -> Replica {
    let (id, incarnation) = (NodeId("a".into()), Incarnation(1));
    let mut replica =
        Replica::new(Config::new(id.clone(), incarnation, 1), RecoveredState::default()).unwrap();
    let member = Member { id, incarnation, suffrage: Suffrage::Voter, address: "a:1".into() };
    replica.bootstrap(Membership::new(vec![member]).unwrap()).unwrap();
    replica
}

fn bounds() -> LogBounds {
    LogBounds {
        purged_to: LogId::default(),
        bytes: 0,
        database_durable: LogId::default(),
        trailing_entries: 0,
        last_at_start: Index(0),
        is_whole: false,
    }
}

fn raft_thread(inbox: Inbox<RaftInput>, backlog: Backlog, state: Arc<SharedState>) -> RaftThread {
    let peers = PeerNotes::new(Box::new(NoPeers), false);
    RaftThread::create(replica(), inbox, backlog, state, EntryClock::new(0, 0), bounds(), peers)
}

#[test]
fn a_stop_with_full_inboxes_ends_and_responds_to_everybody() {
    const PROPOSALS: usize = 3;
    let (raft_tx, raft_rx) = inbox(1 + PROPOSALS);
    let (wal_tx, wal_rx) = inbox(1);
    let (applier_tx, applier_rx) = inbox(1);
    let (response_tx, response_rx) = bounded(PROPOSALS);
    raft_tx.send(RaftInput::Stop).unwrap();
    for _ in 0..PROPOSALS {
        let response_tx = response_tx.clone();
        let done = Box::new(move |applied: Result<_, NodeError>| {
            response_tx.send(applied.map(|_| ())).unwrap()
        });
        raft_tx.send(RaftInput::Propose { payload: vec![0; 64], done }).unwrap();
    }
    wal_tx
        .send(WalInput::Purge {
            kept_from: Index(0),
            needless: Index(0),
            archived: Index(0),
            bytes_kept: 0,
        })
        .unwrap();
    applier_tx.send(ApplierInput::Committed(Vec::<Committed>::new())).unwrap();

    let state = Arc::new(SharedState::default());
    let backlog = Backlog::new(wal_tx, applier_tx);
    let raft = raft_thread(raft_rx, backlog, state);
    let (ended_tx, ended_rx) = bounded(3);
    let raft_ended = ended_tx.clone();
    thread::spawn(move || {
        raft.run();
        raft_ended.send("raft").unwrap();
    });
    // Both others first report to the raft thread, whose inbox is full, and only then take their
    // own inputs.
    let (applier_raft_tx, applier_ended) = (raft_tx.clone(), ended_tx.clone());
    thread::spawn(move || {
        let _ = applier_raft_tx.send(RaftInput::Applied);
        while !matches!(applier_rx.recv(), Some(ApplierInput::Stop) | None) {}
        applier_ended.send("applier").unwrap();
    });
    thread::spawn(move || {
        let _ = raft_tx.send(RaftInput::Applied);
        while !matches!(wal_rx.recv(), Some(WalInput::Stop) | None) {}
        ended_tx.send("log").unwrap();
    });
    for _ in 0..3 {
        ended_rx.recv_timeout(LIMIT).expect("all three threads end");
    }
    for _ in 0..PROPOSALS {
        assert_eq!(response_rx.recv_timeout(LIMIT).expect("an answer"), Err(NodeError::Stopped));
    }
}

#[test]
fn a_read_index_covers_what_was_applied_before_the_replica_counts_it_as_committed() {
    let ((raft_tx, raft_rx), (wal_tx, wal_rx)) = (inbox(8), inbox(8));
    let (applier_tx, _applier_rx) = inbox(8);
    let state = Arc::new(SharedState::default());
    let raft = raft_thread(raft_rx, Backlog::new(wal_tx, applier_tx), Arc::clone(&state));
    thread::spawn(move || raft.run());
    let durable_tx = raft_tx.clone();
    thread::spawn(move || {
        while let Some(WalInput::Append(raft::Append { seq, last, .. })) = wal_rx.recv() {
            let _ = durable_tx.send(RaftInput::Durable { seq, last, log_bytes: 0 });
        }
    });
    let read_index = || {
        let (done_tx, done_rx) = bounded(1);
        raft_tx.send(RaftInput::ReadIndex(Box::new(move |it| drop(done_tx.send(it))))).unwrap();
        done_rx.recv_timeout(LIMIT).expect("an answer")
    };
    let began = Instant::now();
    let commit = loop {
        match read_index() {
            Ok(commit) => break commit,
            Err(error) => assert!(began.elapsed() < LIMIT, "{error:?}"),
        }
    };
    state.applier.applied.publish(commit.next());
    assert_eq!(read_index(), Ok(commit.next()));
    raft_tx.send(RaftInput::Stop).unwrap();
}

#[test]
fn the_applier_is_asked_for_a_wake_up_again_after_it_has_given_one_during_a_step() {
    let ((raft_tx, raft_rx), (wal_tx, _wal_rx)) = (inbox(8), inbox(1));
    let (applier_tx, _applier_rx) = inbox(8);
    // With this inbox full, the raft thread keeps waiting for the others.
    assert!(wal_tx.try_send(WalInput::Stop).is_ok());
    let state = Arc::new(SharedState::default());
    let mut raft = raft_thread(raft_rx, Backlog::new(wal_tx, applier_tx), Arc::clone(&state));
    // It is refused at once, so `work` runs at the end of the round that takes it.
    fn in_round(work: impl FnOnce() + Send + 'static) -> RaftInput {
        RaftInput::Transfer { target: None, done: Box::new(|_| work()) }
    }
    let (applier, waker, (woken_tx, woken)) = (Arc::clone(&state), Arc::clone(&state), bounded(1));
    let wake = move || woken_tx.send(waker.signals.wants_applied.swap(false, SeqCst)).unwrap();
    raft.start();
    raft.step(Some(in_round(move || {
        applier.applier.applied.publish(Index(1));
        raft_tx.send(in_round(wake)).unwrap();
    })));
    assert_eq!(woken.try_recv(), Ok(true));
    assert!(state.signals.wants_applied.load(SeqCst));
}

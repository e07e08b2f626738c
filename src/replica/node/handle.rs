//! [`NodeHandle`], through which the coordinator, the cluster code and the network use a running
//! node. Most methods send a `RaftInput` to the raft thread, and pass the result to a callback.
//!
//! A *payload* is an encoded command. A *barrier* is a log entry that changes no data. A
//! *reservation* asks for rowids, and a *commit* holds the writes of an interactive transaction.
//! The *write lock* lets one such transaction run while the leader holds other writes back.

use super::consensus::ReceivedSnapshot;
use super::state::shared::SharedState;
use super::threads::inbox::InboxSender;
use super::threads::raft_thread::RaftInput;
use crate::node::space::DiskState;
use crate::node::space::log_files::{LogRoom, lack_of_log};
use crossbeam_channel::{Receiver, SendTimeoutError};
use ferrolite_base::command::{Action, Command, Repeat, RequestId, Tag, codec};
use ferrolite_base::sys::{clock, oneshot};
use ferrolite_sql::{Outcome, Readers};
use raft::{Change, Envelope, Incarnation, Index, LogId, Member, NodeId, Term};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The largest log entry: one record of the log must hold it.
const PAYLOAD_BYTES_MAX: usize = raft::wal::PAYLOAD_BYTES_MAX as usize;

/// How long a message from a peer may wait for capacity before it is dropped.
const MESSAGE_WAIT_MAX: Duration = Duration::from_millis(500);

/// Payloads up to this size are exempt from `PROPOSED_BYTES_MAX`. The connection limit bounds them.
const SMALL_PAYLOAD_BYTES: usize = 4 * 1024;
/// A write of more bytes gets into the log only if the logs of a quorum have room for it.
const LARGE_PAYLOAD_BYTES: usize = 4 * 1024 * 1024;
/// The memory budget for all payloads between their proposal and their response.
const PROPOSED_BYTES_MAX: usize = 24 * 1024 * 1024;
/// While payloads of more bytes than this wait, there may be no capacity for the largest commit.
pub(super) const CROWDED_BYTES: usize = PROPOSED_BYTES_MAX / 3;

/// Requests for the write lock from this id on go ahead of the queue. A leader that hands over then
/// waits only for the holder, and the queue forms again at its successor.
pub(crate) const URGENT_LOCK_IDS: u64 = u64::MAX << 24;

/// Why the node did not do what it was asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    #[error("not leader")]
    NotLeader,
    /// Leadership was lost while the entry was on its way. The entry may or may not be applied.
    #[error("leadership lost while committing log")]
    LeadershipLost,
    /// Another leader's entry has replaced it: it is never applied.
    #[error("not leader")]
    Overwritten,
    /// There is no room for a write with a client's key, which may repeat a committed one. Nothing
    /// was proposed, and a retry looks the key up. To peers, it reads as a change of leaders.
    #[error("not leader")]
    RetryToLookUp,
    /// The inbox stayed full for the whole timeout. Nothing was proposed.
    #[error("timed out enqueuing operation")]
    EnqueueTimeout,
    /// The node is stopping.
    #[error("raft is already shutdown")]
    Stopped,
    /// The disk is nearly full, and the entry may make the database larger. The text says more.
    /// Nothing was proposed.
    #[error("{0}")]
    NoSpace(String),
    /// The entry is too large for the memory of some member. Nothing was proposed.
    #[error("{0}")]
    NoMemory(String),
    /// The only voter is damaged, and cannot store a write. Nothing was proposed.
    #[error("{0}")]
    Damaged(String),
    /// The payload is larger than an entry may be; nothing was proposed.
    #[error(
        "the request makes a log entry of {bytes} bytes, and the limit is {bytes_max}: send it in \
         parts"
    )]
    TooLarge { bytes: usize, bytes_max: usize },
}

/// An entry that was proposed here and is now applied.
pub struct AppliedEntry {
    pub id: LogId,
    pub outcome: Outcome,
}

/// Called on any thread. It must return at once and never block.
pub type ApplyDone = Box<dyn FnOnce(Result<AppliedEntry, NodeError>) + Send>;
/// Called with an index that covers every write committed before the read began.
pub type ReadDone = Box<dyn FnOnce(Result<Index, NodeError>) + Send>;
/// Called when a snapshot is done. `false`: there was nothing new.
pub type SnapshotDone = Box<dyn FnOnce(Result<bool, NodeError>) + Send>;

/// Called when a change of the members is committed and applied here, or with the reason why that
/// is not known.
pub type ChangeDone = Box<dyn FnOnce(Result<LogId, AdminError>) + Send>;
/// Called with the new leader.
pub type TransferDone = Box<dyn FnOnce(Result<NodeId, AdminError>) + Send>;

/// Why the members or the leader did not change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    #[error("not leader")]
    NotLeader,
    /// An earlier change is not finished, or the leader has just changed or is about to change. Ask
    /// again soon.
    #[error("another membership change is in progress, try again")]
    NotReady,
    #[error("already a member")]
    AlreadyMember,
    #[error("node not found in cluster")]
    NotMember,
    /// The last voter cannot be removed.
    #[error("need at least one voter in configuration")]
    LastVoter,
    #[error("{0}")]
    Invalid(String),
    /// The change was begun and given up. Nothing has changed.
    #[error("{0}")]
    Failed(String),
    /// The change was begun. Its outcome is not known here.
    #[error("leadership lost while committing log")]
    Unknown,
}

/// The interface to a running node, for any thread.
#[derive(Clone)]
pub struct NodeHandle {
    pub(crate) raft_tx: InboxSender<RaftInput>,
    pub(super) state: Arc<SharedState>,
    pub(super) readers: Arc<Readers>,
    pub(super) apply_timeout: Duration,
}

impl NodeHandle {
    /// Proposes an action. `done` is called exactly once: when the entry is applied here, or with
    /// the reason why that is not known. Blocks the caller only while the inbox is full, for
    /// `-raft-apply-timeout` at most.
    pub fn propose(&self, action: Action, done: ApplyDone) {
        self.propose_within(action, Duration::MAX, 0, done);
    }

    /// Proposes an action, and returns a channel on which the caller can wait for the outcome.
    pub(super) fn submit(&self, action: Action) -> Receiver<Result<AppliedEntry, NodeError>> {
        let (done, applied) = oneshot::channel();
        self.propose(action, done);
        applied
    }

    /// Proposes a write that waits at most `wait_max` for the write lock. `label` identifies the
    /// request in the activity registry, or is 0.
    pub(crate) fn propose_within(
        &self,
        action: Action,
        wait_max: Duration,
        label: u64,
        done: ApplyDone,
    ) {
        // The raft thread adds the time and the random seed when it appends the entry.
        let mut payload = Command::encode_unstamped(&action, None);
        // Free the memory now: the applier may copy the payload before this thread runs again.
        drop(action);
        codec::limit_wait(&mut payload, wait_max);
        codec::set_label(&mut payload, label);
        self.propose_encoded(payload, done);
    }

    /// Like [`Self::propose`], for an encoded command. Every node must be able to decode it.
    pub fn propose_encoded(&self, payload: Vec<u8>, done: ApplyDone) {
        if let Some((why, request)) = self.state.refusal_of(&payload) {
            return self.refuse_unless_repeated(request, NodeError::NoSpace(why), done);
        }
        self.propose_payload(payload, done);
    }

    /// Refuses a write for lack of room, but gives the retry of a committed write its stored
    /// result. A barrier with the same request id fetches that result, if the logs have room.
    fn refuse_unless_repeated(&self, request: Option<RequestId>, why: NodeError, done: ApplyDone) {
        let can_ask = self.state.space.stall().is_none() && self.state.space_of_quorum() > 0;
        let Some(request) = request.filter(RequestId::is_from_client) else {
            return done(Err(why));
        };
        if !can_ask {
            return done(self.look_up(&request, why));
        }
        let response = move |applied: Result<AppliedEntry, NodeError>| match applied {
            Ok(entry) if entry.outcome.repeat == Repeat::First => done(Err(why)),
            applied => done(applied),
        };
        let payload = Command::encode_unstamped(&Action::Barrier, Some(&request));
        self.propose_payload(payload, Box::new(response));
    }

    /// Reads the stored result of `request` from the database, without a log entry. If there is
    /// none but entries are still unapplied, the outcome is unknown.
    fn look_up(&self, request: &RequestId, why: NodeError) -> Result<AppliedEntry, NodeError> {
        let id = LogId { index: self.applied(), term: self.term() };
        let is_current = self.state.raft.status.lock().last_log_index <= id.index.0;
        match self.readers.outcome_of(request) {
            Ok(Some(outcome)) => Ok(AppliedEntry { id, outcome }),
            Ok(None) if is_current => Err(why),
            _ => Err(NodeError::LeadershipLost),
        }
    }

    /// Logs the barrier of a strong read. `done` gets `None` if a damaged sole voter refuses the
    /// entry. The read is still safe, because no other node can have acknowledged a write.
    pub(crate) fn barrier(
        &self,
        done: impl FnOnce(Result<Option<LogId>, NodeError>) + Send + 'static,
    ) {
        let state = Arc::clone(&self.state);
        let applied = move |applied: Result<AppliedEntry, NodeError>| match applied {
            Err(NodeError::Damaged(_) | NodeError::NoSpace(_))
                if state.is_current_despite_damage() =>
            {
                done(Ok(None))
            }
            applied => done(applied.map(|entry| Some(entry.id))),
        };
        self.propose(Action::Barrier, Box::new(applied));
    }

    /// Checks for damage, disk space and memory, and then sends the payload to the raft thread.
    fn propose_payload(&self, payload: Vec<u8>, done: ApplyDone) {
        if let Some(why) = self.state.damage_refusal() {
            return done(Err(NodeError::Damaged(why)));
        }
        if codec::is_reservation(&payload)
            && let Some(reserved) = self.state.reserve_at_once(&payload, clock::now())
        {
            return done(Ok(reserved));
        }
        if payload.len() > PAYLOAD_BYTES_MAX {
            let error = NodeError::TooLarge { bytes: payload.len(), bytes_max: PAYLOAD_BYTES_MAX };
            return done(Err(error));
        }
        // A large entry could fill the followers' logs, leaving no room to log its refusal.
        let bytes = payload.len() as u64;
        let is_large = payload.len() > LARGE_PAYLOAD_BYTES
            && Tag::peek(&payload).is_some_and(Tag::has_sql)
            && self.is_leader();
        let check_memory = || match codec::is_commit(&payload) {
            true => self.state.upgrade.check_commit(bytes).map_err(NodeError::NoMemory),
            false => self.check_entry(&payload).map_err(NodeError::NoMemory),
        };
        let check_space = || self.check_space_for_entry(bytes).map_err(NodeError::NoSpace);
        if is_large && let Err(why) = check_memory().and(check_space()) {
            return self.refuse_unless_repeated(codec::request_id(&payload), why, done);
        }
        if self.state.space.level() > DiskState::Ample
            && self.is_leader()
            && let LogRoom::Lacking(needed) = self.state.space.log_room_for(&payload, 0)
        {
            let why = NodeError::NoSpace(lack_of_log(needed));
            return done(match codec::request_id(&payload).filter(RequestId::is_from_client) {
                Some(request) => self.look_up(&request, why),
                None => Err(why),
            });
        }
        if payload.len() <= SMALL_PAYLOAD_BYTES {
            return self.send(RaftInput::Propose { payload, done });
        }
        let deadline = Instant::now() + self.apply_timeout;
        // A commit must find room beside the writes that wait for its write lock.
        let counted = match codec::is_commit(&payload) {
            true => payload.len().min(PROPOSED_BYTES_MAX - CROWDED_BYTES),
            false => payload.len(),
        };
        let Some(reserved) = self.state.callers.room.take(counted, PROPOSED_BYTES_MAX, deadline)
        else {
            return done(Err(NodeError::EnqueueTimeout));
        };
        let done = Box::new(move |applied| {
            drop(reserved);
            done(applied);
        });
        self.send(RaftInput::Propose { payload, done });
    }

    /// A peer's connection has ended.
    pub fn lost_contact(&self, peer: NodeId) {
        let _ = self.raft_tx.send_timeout(RaftInput::LostContact(peer), MESSAGE_WAIT_MAX);
    }

    /// A snapshot of the leader's database has arrived, and lies beside this node's own database.
    pub(crate) fn snapshot_arrived(&self, snapshot: ReceivedSnapshot) {
        self.send(RaftInput::CopyArrived(Box::new(snapshot)));
    }

    /// A peer asks for a snapshot of this node's database, even if the log would be enough.
    pub(crate) fn snapshot_wanted(&self, peer: NodeId) {
        self.send(RaftInput::CopyWanted(peer));
    }

    /// Asks a majority whether this node leads (ReadIndex, thesis 6.4). `done` gets the index that
    /// a replica must have applied before it may serve a linearizable read.
    pub fn read_index(&self, done: ReadDone) {
        self.send(RaftInput::ReadIndex(done));
    }

    /// Like [`Self::read_index`], but `done` runs only when this node has applied the index. If the
    /// node stops first, `done` is dropped.
    pub fn apply_committed(&self, done: ReadDone) {
        let state = Arc::clone(&self.state);
        self.read_index(Box::new(move |index| match index {
            Ok(index) => {
                let _ = state.applier.applied.when(index, Box::new(move || done(Ok(index))));
            }
            Err(error) => done(Err(error)),
        }));
    }

    /// Asks for the write lock. `done` gets the index at which the transaction must begin, which
    /// is enough for a linearizable read too. Never blocks.
    pub fn acquire_write_lock(&self, id: u64, done: ReadDone) {
        let node = self.without_waiting();
        // Confirm the leadership first, so that nobody waits for the lock during that round trip.
        self.without_waiting().read_index(Box::new(move |index| match index {
            Ok(_) => node.send(RaftInput::TakeTurn(id, done)),
            Err(error) => done(Err(error)),
        }));
    }

    /// Whether transaction `id` holds the write lock. Its request can succeed without the lock.
    pub(crate) fn is_write_lock_of(&self, id: u64) -> bool {
        self.state.write_lock.holder.load(Ordering::Relaxed) == id
    }

    pub(crate) fn is_write_lock_taken(&self) -> bool {
        self.state.write_lock.holder.load(Ordering::Relaxed) != 0
    }

    /// Renews the lease on the write lock if `keeps`, and otherwise releases it. Never blocks.
    pub fn keep_write_lock(&self, id: u64, keeps: bool) {
        let input = if keeps { RaftInput::RenewTurn(id) } else { RaftInput::EndTurn(id) };
        let _ = self.raft_tx.try_send(input);
    }

    /// Renews the lease and insists: a holder gives way to nobody, and a waiter needs the lock
    /// soon. Never blocks.
    pub(crate) fn hold_write_lock(&self, id: u64) {
        let _ = self.raft_tx.try_send(RaftInput::HoldWriteLock(id));
    }

    /// How much longer the writes that wait for the write lock can wait. `None`: nobody waits.
    pub(crate) fn writes_can_wait(&self) -> Option<Duration> {
        let until = *self.state.write_lock.writes_wait_until.lock();
        // A silent holder also gives way to waiters that set it no deadline.
        let has_queue = self.state.write_lock.has_queue.load(Ordering::Relaxed);
        let of_queue = has_queue.then_some(Duration::from_secs(24 * 3600));
        until.map(|until| until.saturating_duration_since(clock::now())).or(of_queue)
    }

    /// Proposes a membership change. Only the leader accepts one.
    pub fn change_membership(&self, change: Change, done: ChangeDone) {
        self.send(RaftInput::ChangeMembership { change, done });
    }

    /// Applies the entry that was withheld because it had ended this process.
    pub fn try_again(&self) {
        self.send(RaftInput::TryAgain);
    }

    /// Quarantines a replica that has diverged: it serves nothing until it has a new snapshot.
    pub fn distrust(&self, why: &str) {
        self.state.copy.quarantine.begin(why);
        self.state.copy.pins.cancel();
        self.send(RaftInput::Distrust);
    }

    /// Hands leadership to `target`, or to any voter.
    pub fn transfer(&self, target: Option<NodeId>, done: TransferDone) {
        self.send(RaftInput::Transfer { target, done });
    }

    /// Reports that another node knew `index` to be committed in `term` or before. Call this only
    /// if a request waits for the index, because the leader soon announces it anyway. Never blocks.
    pub fn hear_commit(&self, term: Term, index: Index) {
        if index <= self.state.applier.applied.get() {
            return;
        }
        let heard_before = self.state.callers.commit_heard.fetch_max(index.0, Ordering::AcqRel);
        if heard_before < index.0 {
            let _ = self.raft_tx.try_send(RaftInput::HearCommit { term, index });
        }
    }

    /// A message from the peer at `address`. It is dropped when the raft thread has too much to do;
    /// Raft expects that from a network.
    pub fn message(&self, envelope: Envelope, address: Arc<str>) {
        let _ = self.raft_tx.send_timeout(RaftInput::Message(envelope, address), MESSAGE_WAIT_MAX);
    }

    /// A node of this cluster has called from `address`.
    pub fn heard_of(&self, id: NodeId, incarnation: Incarnation, address: Arc<str>) {
        let input = RaftInput::HeardOf { id, incarnation, address };
        let _ = self.raft_tx.send_timeout(input, MESSAGE_WAIT_MAX);
    }

    /// Makes everything applied durable in the database file and drops the log before it, except
    /// for `trailing` entries.
    pub fn snapshot(&self, trailing: Option<u64>, done: SnapshotDone) {
        self.send(RaftInput::Snapshot { trailing, done });
    }

    /// A handle for threads that must not block. If there is no capacity in the inbox, it refuses
    /// at once with `EnqueueTimeout`.
    pub fn without_waiting(&self) -> NodeHandle {
        NodeHandle { apply_timeout: Duration::ZERO, ..self.clone() }
    }

    pub fn readers(&self) -> &Readers {
        &self.readers
    }

    pub(crate) fn shared_readers(&self) -> &Arc<Readers> {
        &self.readers
    }

    /// The state that the threads of the node publish.
    pub fn shared(&self) -> &SharedState {
        &self.state
    }

    /// The index that this node has applied.
    pub fn applied(&self) -> Index {
        self.state.applier.applied.get()
    }

    /// The members in the newest configuration that this node has.
    pub fn members(&self) -> Vec<Member> {
        self.state.raft.members.lock().clone()
    }

    /// (node id, Raft address) of the leader.
    pub fn known_leader(&self) -> Option<(String, String)> {
        self.state.raft.leader.lock().clone()
    }

    /// Whether this node's replica differs from the others. It serves nothing then.
    pub fn is_quarantined(&self) -> bool {
        self.state.copy.quarantine.is_on()
    }

    /// The current Raft term. No entry that is applied here was committed in a later one.
    pub fn term(&self) -> Term {
        Term(self.state.raft.term.load(Ordering::Acquire))
    }

    pub fn is_leader(&self) -> bool {
        self.state.raft.is_leader.load(Ordering::Acquire)
    }

    /// A leader must have applied this index before its replica holds everything that earlier
    /// leaders have acknowledged.
    pub fn leads_from(&self) -> Index {
        Index(self.state.raft.leads_from.load(Ordering::Acquire))
    }

    fn send(&self, input: RaftInput) {
        let sent = match &input {
            // A proposal need not wake a thread that gathers a batch. Most reservations need no
            // batch, so they always wake it.
            RaftInput::Propose { payload, .. } if !codec::is_reservation(payload) => self
                .raft_tx
                .send_timeout_unless(&self.state.raft.gathers, input, self.apply_timeout),
            _ => self.raft_tx.send_timeout(input, self.apply_timeout),
        };
        match sent {
            Ok(()) => {}
            Err(SendTimeoutError::Timeout(input)) => input.refuse(NodeError::EnqueueTimeout),
            Err(SendTimeoutError::Disconnected(input)) => input.refuse(NodeError::Stopped),
        }
    }
}

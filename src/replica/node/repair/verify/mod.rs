//! The divergence check: every node hashes its database at the same position in the log, and the
//! leader compares the hashes. The hash that wins goes into the log as a verdict. A node with
//! another hash quarantines itself and asks for a new snapshot. It serves nothing meanwhile.
//! Between checks, replicas compare *digests*: cheap hashes of their write results.
//!
//! | module | its job |
//! |---|---|
//! | `checker` | decides when a check is due, and polls all of the following |
//! | `digests`, `watch` | the result digests of this replica, and the leader's comparison of them |
//! | `agreement` | a follower's comparison with the leader, before it serves a read |
//! | `check`, `votes`, `report` | one check, the rule for its verdict, and its result |
//! | `acknowledged` | the rule for a verdict while nodes have different versions of SQLite |
//! | `hashes`, `origin` | this replica's hashes and its vote |
//! | `leader_history` | who led before, which breaks a tie |
//! | `repair` | what a replica in quarantine does |
//!
//! None of them blocks. [`Verifier`] drives them on the thread `verify`, as does the simulator.

mod acknowledged;
mod agreement;
mod check;
mod checker;
mod digests;
mod hashes;
mod leader_history;
mod origin;
mod repair;
mod report;
mod votes;
mod watch;

pub use hashes::Hashes;
pub use report::Report;

pub(crate) use acknowledged::OpenWrites;
pub(crate) use agreement::{Agreement, Stamp};
pub(crate) use checker::Checker;
pub(crate) use digests::Digests;
pub(crate) use hashes::spawn_hash;
pub(crate) use leader_history::LeaderHistory;
pub(crate) use origin::Origin;
pub(in crate::node) use origin::SENDER_FILE;
pub(crate) use repair::LastRepair;
pub(in crate::node) use watch::is_known_to_differ;

use crate::node::upgrade::Roster;
use crate::node::{NodeError, NodeHandle};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};
use ferrolite_base::command::Action;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_base::sys::{clock, oneshot};
use ferrolite_transport::net::call::{Call, CallAnswer, refused};
use ferrolite_transport::net::{CallError, Calls, NetHandle};
use raft::LogId;
use std::io;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const ASK_TIMEOUT: Duration = Duration::from_secs(1);
const NO_VOTE: &str = "the replica is damaged or in quarantine";

fn is_abstention(text: &str) -> bool {
    text == NO_VOTE
}

/// The other members, as the checks reach them.
pub(crate) trait Peers: Calls {
    fn roster(&self, node: &NodeHandle, own_id: &str) -> Roster;
}

impl Peers for NetHandle {
    fn roster(&self, node: &NodeHandle, own_id: &str) -> Roster {
        Roster::read(node, self, own_id)
    }
}

/// A call to another node, polled without blocking. It holds `None` when no call is under way.
#[derive(Default)]
pub(in crate::node) struct PendingCall(Option<Receiver<Result<CallAnswer, CallError>>>);

impl PendingCall {
    pub fn ask(peers: &dyn Peers, address: &str, call: Call) -> PendingCall {
        let (done, response) = oneshot::channel();
        peers.call(address, call.into(), ASK_TIMEOUT, done);
        PendingCall(Some(response))
    }

    pub fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the result once, when it has arrived. The network ends every call by its timeout.
    pub fn take(&mut self) -> Option<Result<CallAnswer, CallError>> {
        let response = match self.0.as_ref()?.try_recv() {
            Ok(response) => response,
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Disconnected) => Err(CallError::Unknown("stopping".to_owned())),
        };
        self.0 = None;
        Some(response)
    }
}

/// Responds to the calls of another member's checks.
pub(crate) fn respond(node: &NodeHandle, call: &Call) -> CallAnswer {
    let state = node.shared();
    match *call {
        Call::Hash { index } => {
            let hashes = &state.copy.hashes;
            let applied = node.applied();
            if node.is_leader() && index <= applied {
                state.result_mismatch.request_check(index);
            }
            if state.damage.is_proven() || state.copy.quarantine.has_marker() {
                refused(NO_VOTE)
            } else if hashes.will_never_come(index, applied) {
                refused("the replica has no hash at that index, and has moved past it")
            } else {
                CallAnswer::Hash(hashes.get(index))
            }
        }
        Call::Digests { since, index } => watch::DigestReport::of(node, since, index).encode(),
        Call::Outvoted { index } => {
            state.last_repair.note(index, node.applied());
            CallAnswer::Done
        }
        _ => refused("the call is not about a divergence check"),
    }
}

/// Why a check was not made.
#[derive(Debug, thiserror::Error)]
pub(in crate::node) enum CheckError {
    #[error("this node's own replica is wrong and must be replaced first")]
    Quarantined,
    #[error("{BUSY}")]
    Busy,
    #[error("the entry of the check was not committed in time")]
    Timeout,
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Node(#[from] NodeError),
}

pub(in crate::node) fn propose(
    node: &NodeHandle,
    action: Action,
    deadline: Instant,
) -> Result<LogId, CheckError> {
    match node.submit(action).recv_deadline(deadline) {
        Ok(applied) => Ok(applied?.id),
        Err(RecvTimeoutError::Timeout) => Err(CheckError::Timeout),
        Err(RecvTimeoutError::Disconnected) => Err(CheckError::Stopping),
    }
}

/// The response when another check is under way. Clients match this text.
pub const BUSY: &str = "another check is under way: its outcome will be in the log of the leader";

/// Called with the result of a check, on the thread `verify`.
pub type CheckDone = Box<dyn FnOnce(Result<Report, String>) + Send>;

enum VerifyInput {
    Check { deadline: Instant, done: CheckDone },
    Stop,
}

/// The running thread. On the leader it makes a check at intervals and on demand. On a node in
/// quarantine it asks for a new snapshot.
pub struct Verifier {
    handle: VerifierHandle,
    join: JoinHandle<()>,
}

/// Asks the thread for checks.
#[derive(Clone)]
pub struct VerifierHandle {
    tx: Sender<VerifyInput>,
}

impl VerifierHandle {
    /// Queues a check behind the running one, if any. `timeout` includes that wait. If another
    /// request is queued already, this one fails with [`BUSY`].
    pub fn check(&self, timeout: Duration, done: CheckDone) {
        let input = VerifyInput::Check { deadline: clock::now() + timeout, done };
        if let Err(refused) = self.tx.try_send(input)
            && let VerifyInput::Check { done, .. } = refused.into_inner()
        {
            done(Err(BUSY.to_owned()));
        }
    }
}

impl Verifier {
    /// Starts the thread. Without an `interval`, it makes no periodic checks.
    pub fn start(
        node: NodeHandle,
        net: NetHandle,
        own_id: String,
        interval: Option<Duration>,
    ) -> io::Result<Verifier> {
        let (tx, rx) = bounded(1);
        let handle = VerifierHandle { tx };
        let checker = Checker::new(node, Box::new(net), own_id, interval);
        let join = Thread::new("verify", OnPanic::Alarm)
            .stack_size(256 * 1024)
            .spawn(move || run(checker, &rx))?;
        Ok(Verifier { handle, join })
    }

    pub fn handle(&self) -> VerifierHandle {
        self.handle.clone()
    }

    /// Call it after the node has stopped, because that ends a check that is under way.
    pub fn stop(self) {
        let _ = self.handle.tx.send(VerifyInput::Stop);
        let _ = self.join.join();
    }
}

fn run(mut checker: Checker, rx: &Receiver<VerifyInput>) {
    loop {
        let wake = checker.poll(Instant::now());
        // Leave a queued request in the channel, so that further ones are refused as busy.
        if checker.is_checking() {
            std::thread::sleep(wake.saturating_duration_since(Instant::now()));
            continue;
        }
        match rx.recv_deadline(wake) {
            Ok(VerifyInput::Check { deadline, done }) => checker.check(deadline, done),
            Err(RecvTimeoutError::Timeout) => {}
            Ok(VerifyInput::Stop) | Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

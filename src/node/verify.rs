//! The divergence check (state machine, section 6): every node hashes its database at the same
//! position in the log, and the leader compares the hashes. The hash of the majority goes into the
//! log as a verdict. A node with another hash quarantines itself and asks for a new snapshot.
//!
//! There are two threads: `hash` reads a snapshot of this node's database; `verify` (in this file)
//! asks the other nodes when this one leads.

use super::pins::Pin;
use super::quarantine::Hash;
use super::replica_mismatch::Comparison;
use super::result_mismatch::FollowUp;
use super::shared::SharedState;
use super::state::NodeState;
use super::timetable::Timetable;
use super::upgrade::{Roster, Transition};
use super::{NodeError, NodeHandle};
use crate::command::{Action, Level};
use crate::db::transfer::swap::dir_of;
use crate::db::{Fatal, HashSource};
use crate::net::call::{Call, CallAnswer, FailureKind};
use crate::net::{NetHandle, Profile};
use crate::sys::oneshot;
use crate::telemetry::alarms::Alarm;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::{Condvar, Mutex};
use raft::{Index, LogId, NodeId, Suffrage};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

#[doc(hidden)]
pub use crate::released::node::verify::*;

/// The number of hashes that are kept for other nodes.
const HASHES_MAX: usize = 16;
/// How long an automatic check waits for the hashes of all members.
const CHECK_TIMEOUT: Duration = Duration::from_secs(600);
/// Between two questions to members that have no hash yet.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// After this time without an answer, the check goes on without the member.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Between two polls for whether a check is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Between two requests of a quarantined node for a new snapshot.
const HEAL_INTERVAL: Duration = Duration::from_secs(5);
/// A new leader delays a check that is due by a tenth of the interval, and at most this long, so
/// that members which were switched on with it take part.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(60);
/// When this node last took part in a check.
const TIMETABLE_FILE: &str = "last-verify";

/// The hashes that this node has computed.
#[derive(Default)]
pub struct Hashes {
    state: Mutex<Computed>,
    grown: Condvar,
}

#[derive(Default)]
struct Computed {
    known: VecDeque<(Index, Hash)>,
    /// Snapshots that are being read.
    computing: Vec<Index>,
    /// The index of the database when this process got it. No other hash up to here can follow.
    base: Index,
    /// The newest indexes whose hash could not be computed.
    failed: VecDeque<Index>,
}

impl Computed {
    fn get(&self, index: Index) -> Option<Hash> {
        self.known.iter().find(|(at, _)| *at == index).map(|(_, hash)| *hash)
    }

    fn will_never_come(&self, index: Index, applied: Index) -> bool {
        let is_over = index <= self.base || index < applied || self.failed.contains(&index);
        is_over && self.get(index).is_none() && !self.computing.contains(&index)
    }
}

impl Hashes {
    pub fn get(&self, index: Index) -> Option<Hash> {
        self.state.lock().get(index)
    }

    pub(super) fn newest(&self) -> Option<(Index, Hash)> {
        self.state.lock().known.iter().max().copied()
    }

    /// Whether there will never be a hash for `index`: the node was restarted or got a new snapshot
    /// since, or the hash could not be computed.
    pub fn will_never_come(&self, index: Index, applied: Index) -> bool {
        self.state.lock().will_never_come(index, applied)
    }

    /// From now on there is another database, which holds everything up to `base`: it was opened at
    /// a start, or taken over from a peer. The hashes of the old database say nothing about it.
    pub fn begin_at(&self, base: Index) {
        let mut state = self.state.lock();
        state.base = base;
        state.known.clear();
    }

    /// Adds a hash that an earlier process has computed for this replica.
    pub fn remember(&self, index: Index, hash: Hash) {
        self.state.lock().known.push_back((index, hash));
    }

    /// The hash is being computed. Call it before anything after `index` is applied, and
    /// [`Hashes::end`] afterwards.
    pub fn begin(&self, index: Index) {
        self.state.lock().computing.push(index);
    }

    /// The hash is computed. `None`: it could not be.
    pub fn end(&self, index: Index, hash: Option<Hash>) {
        let mut state = self.state.lock();
        state.computing.retain(|at| *at != index);
        match hash {
            Some(hash) => state.known.push_back((index, hash)),
            None => state.failed.push_back(index),
        }
        if state.known.len() > HASHES_MAX {
            state.known.pop_front();
        }
        if state.failed.len() > HASHES_MAX {
            state.failed.pop_front();
        }
        self.grown.notify_all();
    }

    fn wait(&self, index: Index, deadline: Instant, node: &NodeState) -> Option<Hash> {
        let mut state = self.state.lock();
        while Instant::now() < deadline && !node.is_stopping() {
            let hash = state.get(index);
            if hash.is_some() || state.will_never_come(index, node.applier.applied.get()) {
                return hash;
            }
            self.grown.wait_for(&mut state, ASK_INTERVAL);
        }
        None
    }
}

/// Hashes a snapshot on a thread of its own, so that the applier can go on. Call [`Hashes::begin`]
/// before.
pub(crate) fn spawn_hash(source: HashSource, pin: Pin, state: Arc<SharedState>) {
    let index = source.applied().index;
    let owner = Arc::clone(&state);
    let work = move || {
        crate::sys::machine::threads::work_in_background();
        let began = Instant::now();
        let hash = source.hash(state.copy.pins.cancelled());
        drop(pin);
        state.damage.ask_for_scrub();
        // A damaged replica has no vote.
        if state.damage.is_proven() || hash.as_ref().is_err_and(Fatal::is_bad_page) {
            return state.copy.hashes.end(index, None);
        }
        if let Err(error) = &hash {
            let text = format!("the database cannot be hashed at index {index}: {error}");
            log::warn!(target: "store", "{text}");
            state.alarms.raise(Alarm::Damaged, "", text);
            state.damage.suspect();
        }
        let Some(hash) = hash.ok().flatten() else { return state.copy.hashes.end(index, None) };
        state.alarms.clear(Alarm::Damaged, "");
        log::info!(target: "store", "database hash at index {index} computed in {:?}", began.elapsed());
        // Write it down before other nodes can ask for it: this node must still know the hash when
        // it reads the verdict, also after a restart.
        let kept = state.copy.quarantine.keep_hash(index, hash);
        if let Err(error) = &kept {
            log::warn!(target: "store", "the database hash at index {index} cannot be written down: {error}");
        }
        state.copy.hashes.end(index, kept.is_ok().then_some(hash));
    };
    if let Err(error) = Builder::new().name("hash".into()).spawn(work) {
        owner.copy.hashes.end(index, None);
        log::warn!(target: "store", "the database cannot be hashed at index {index}: {error}");
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub index: Index,
    /// Hash by node id; `None`: the node did not answer in time.
    pub hashes: BTreeMap<String, Option<Hash>>,
    /// The hash of the majority of the nodes that answered; `None`: there is no majority. While
    /// SQLite is upgraded, the leader can outrank the majority.
    pub majority: Option<Hash>,
}

impl Report {
    /// The nodes whose hash differs from the majority's.
    pub fn diverged(&self) -> Vec<&str> {
        let Some(majority) = self.majority else { return Vec::new() };
        let wrong =
            self.hashes.iter().filter(|(_, hash)| hash.is_some_and(|hash| hash != majority));
        wrong.map(|(id, _)| id.as_str()).collect()
    }

    /// The nodes that did not answer.
    pub fn missing(&self) -> Vec<&str> {
        self.hashes.iter().filter(|(_, hash)| hash.is_none()).map(|(id, _)| id.as_str()).collect()
    }

    /// Whether all hashes are equal; `None`: fewer than two of several nodes have answered.
    pub fn equal(&self) -> Option<bool> {
        let seen: Vec<&Hash> = self.hashes.values().flatten().collect();
        match seen.as_slice() {
            [_] if self.hashes.len() == 1 => Some(true),
            [] | [_] => None,
            [first, others @ ..] => Some(others.iter().all(|hash| hash == first)),
        }
    }
}

/// Why a check was not made.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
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

/// Makes one check on the leader: proposes the position in the log, collects the hashes, proposes
/// the verdict. Blocks until the deadline at most. Nodes that have not answered by then are missing
/// in the report.
fn check(
    node: &NodeHandle,
    net: &NetHandle,
    own_id: &str,
    transition: &mut Transition,
    deadline: Instant,
) -> Result<Report, CheckError> {
    if node.is_quarantined() {
        // Its entry would be applied here only after this node has a new snapshot, and this thread
        // must ask for that snapshot.
        return Err(CheckError::Quarantined);
    }
    if Instant::now() >= deadline {
        return Err(CheckError::Busy);
    }
    let (roster, term) = (poll(node, net, own_id, transition), node.term());
    let index = propose(node, Action::Hash, deadline)?.index;
    let own = node.shared().copy.hashes.wait(index, deadline, node.shared());
    let mut hashes = ask_others(node, net, own_id, index, deadline);
    // The others were not awaited, so the report would call them missing.
    if !node.is_leader() && hashes.values().any(Option::is_none) {
        return Err(NodeError::LeadershipLost.into());
    }
    hashes.insert(own_id.to_owned(), own);
    let majority = majority(hashes.values().flatten());
    let mut report = Report { index, hashes, majority };
    report.majority = transition.reference(&roster, &report, term);
    if transition.is_open() && report.equal() == Some(false) {
        let repair = match report.majority {
            Some(_) => {
                format!("Those of {} are replaced by a snapshot", report.diverged().join(", "))
            }
            None => "No majority of them is equal".to_owned(),
        };
        let text = format!(
            "replicas differed at index {index}, after nodes had run with different SQLite versions or flags. {repair}. Check the writes of that period"
        );
        node.shared().alarms.raise(Alarm::UpgradeCheck, "", text);
    }
    // The only voter could get a new snapshot from nobody, so there is no verdict against it. The
    // report still says that its read replicas differ.
    let voters = node.members().into_iter().filter(|member| member.suffrage == Suffrage::Voter);
    let sole_voter = voters.count() <= 1;
    let verdict = report.majority.filter(|hash| !sole_voter || own == Some(*hash));
    let difference = &node.shared().replica_mismatch;
    match report.equal() {
        Some(true) => difference.settle(index),
        Some(false) if verdict.is_none() => {
            let others = report.hashes.iter().filter(|(_, hash)| hash.is_some() && **hash != own);
            let others: Vec<&str> = others.map(|(id, _)| id.as_str()).collect();
            difference.find(index, &format!("this node and {}", others.join(", ")));
        }
        _ => {}
    }
    if let Some(hash) = verdict {
        propose(node, Action::Verdict { index, hash }, deadline.max(Instant::now() + ASK_TIMEOUT))?;
    }
    transition.note(&roster, &report, term);
    Ok(report)
}

fn poll(node: &NodeHandle, net: &NetHandle, own_id: &str, transition: &mut Transition) -> Roster {
    let roster = Roster::read(node, net, own_id);
    let changed = Index(node.shared().applier.changed_index.load(Ordering::Relaxed));
    transition.poll(&roster, changed, node.is_leader().then(|| node.term()));
    roster
}

/// A leader of release 0.1.0 does not know that this node has another SQLite.
fn prompt_old_leader(
    node: &NodeHandle,
    net: &NetHandle,
    roster: &Roster,
    transition: &mut Transition,
) {
    let Some((id, address)) = node.known_leader() else { return };
    let is_old = |leader: Profile| leader.level_newest == Level::FIRST;
    if !roster.has_mixed_engines()
        || !net.builds().of(&NodeId(id.into())).is_some_and(is_old)
        || !transition.is_due(roster, |_| false)
    {
        return;
    }
    let began = Instant::now();
    let (on_answer, answer_rx) = oneshot::channel();
    net.call(&address, Call::Verify { timeout: CHECK_TIMEOUT }, CHECK_TIMEOUT, on_answer);
    let is_running = |_: &u64| !node.shared().is_stopping();
    let mut waits = (0..CHECK_TIMEOUT.as_secs()).take_while(is_running);
    let answer = waits.find_map(|_| answer_rx.recv_timeout(POLL_INTERVAL).ok());
    transition.pause(began.elapsed());
    let differed = |report: &str| {
        serde_json::from_str(report).is_ok_and(|it: serde_json::Value| it["equal"] == false)
    };
    let text = match answer {
        Some(Ok(CallAnswer::Verified { report })) if differed(&report) => {
            "replicas differed while nodes ran with different SQLite versions: see the log of the leader"
        }
        Some(Ok(CallAnswer::Failed(failure))) if failure.kind == FailureKind::Unauthorized => {
            "this node has another SQLite than a leader of release 0.1.0, and may not ask it to compare the replicas: call POST /verify"
        }
        _ => return,
    };
    node.shared().alarms.raise(Alarm::UpgradeCheck, "", text);
}

/// A member whose hash is not there yet.
struct Awaited {
    id: String,
    address: Arc<str>,
    /// The check gives it up at this time, unless it answers before.
    silent_until: Instant,
}

/// Asks all other members at the same time. It asks again until each has given its hash or is given
/// up.
fn ask_others(
    node: &NodeHandle,
    net: &NetHandle,
    own_id: &str,
    index: Index,
    deadline: Instant,
) -> BTreeMap<String, Option<Hash>> {
    let silent_until = Instant::now() + SILENCE_MAX;
    let others = node.members().into_iter().filter(|member| *member.id.0 != *own_id);
    let mut awaited: Vec<Awaited> = others
        .map(|member| Awaited { id: member.id.to_string(), address: member.address, silent_until })
        .collect();
    let mut hashes: BTreeMap<String, Option<Hash>> =
        awaited.iter().map(|other| (other.id.clone(), None)).collect();
    // If this node does not lead any more, there will be no verdict.
    while !awaited.is_empty() && !node.shared().is_stopping() && node.is_leader() {
        let now = Instant::now();
        if now >= deadline {
            break;
        }
        let (answer_tx, answer_rx) = bounded(awaited.len());
        let timeout = ASK_TIMEOUT.min(deadline - now);
        for (at, other) in awaited.iter().enumerate() {
            let answer_tx = answer_tx.clone();
            let on_answer = Box::new(move |answer| drop(answer_tx.send((at, answer))));
            net.call(&other.address, Call::Hash { index }, timeout, on_answer);
        }
        drop(answer_tx);
        let mut is_over = vec![false; awaited.len()];
        // The network ends every call by its timeout.
        for (at, answer) in answer_rx {
            let other = &mut awaited[at];
            match answer {
                Ok(CallAnswer::Hash(Some(hash))) => {
                    hashes.insert(other.id.clone(), Some(hash));
                    is_over[at] = true;
                }
                Ok(CallAnswer::Failed(failure)) if failure.kind == FailureKind::Refused => {
                    is_over[at] = true
                }
                // The node answers, but it is still busy or behind.
                Ok(_) => other.silent_until = Instant::now() + SILENCE_MAX,
                Err(_) => is_over[at] = Instant::now() >= other.silent_until,
            }
        }
        let mut over = is_over.into_iter();
        awaited.retain(|_| !over.next().unwrap_or(true));
        if !awaited.is_empty() {
            std::thread::sleep(
                ASK_INTERVAL.min(deadline.saturating_duration_since(Instant::now())),
            );
        }
    }
    hashes
}

/// The hash of more than half of the nodes that answered, and of two at least: one node alone
/// proves nothing.
pub(super) fn majority<'a>(hashes: impl Iterator<Item = &'a Hash>) -> Option<Hash> {
    let mut counts: BTreeMap<Hash, usize> = BTreeMap::new();
    let mut total = 0;
    for hash in hashes {
        *counts.entry(*hash).or_default() += 1;
        total += 1;
    }
    counts.into_iter().find(|(_, count)| *count >= 2 && 2 * count > total).map(|(hash, _)| hash)
}

pub(super) fn propose(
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

/// The answer when another check is under way.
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
    /// Makes a check after the one that may be under way. `timeout` is the limit for both. If
    /// another caller waits already, it is refused.
    pub fn check(&self, timeout: Duration, done: CheckDone) {
        let input = VerifyInput::Check { deadline: Instant::now() + timeout, done };
        if let Err(refused) = self.tx.try_send(input)
            && let VerifyInput::Check { done, .. } = refused.into_inner()
        {
            done(Err(BUSY.to_owned()));
        }
    }
}

impl Verifier {
    /// `interval`: `None` turns the automatic check off.
    pub fn start(
        node: NodeHandle,
        net: NetHandle,
        own_id: String,
        interval: Option<Duration>,
    ) -> io::Result<Verifier> {
        let (tx, rx) = bounded(1);
        let handle = VerifierHandle { tx };
        let join = Builder::new()
            .name("verify".into())
            .stack_size(256 * 1024)
            .spawn(move || run(&node, &net, &own_id, interval, &rx))?;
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

fn run(
    node: &NodeHandle,
    net: &NetHandle,
    own_id: &str,
    interval: Option<Duration>,
    rx: &Receiver<VerifyInput>,
) {
    let mut led_since: Option<Instant> = None;
    let mut timetable = Timetable::open(dir_of(node.readers().path()), TIMETABLE_FILE);
    let mut hashed = node.shared().copy.hashes.newest();
    let mut heal_next = Instant::now();
    let mut transition = Transition::default();
    let mut comparison = Comparison::default();
    let mut follow_up = FollowUp::default();
    loop {
        let asked = match rx.recv_timeout(POLL_INTERVAL) {
            Ok(VerifyInput::Check { deadline, done }) => Some((deadline, done)),
            Err(RecvTimeoutError::Timeout) => None,
            Ok(VerifyInput::Stop) | Err(RecvTimeoutError::Disconnected) => return,
        };
        let now = Instant::now();
        if let Some((deadline, done)) = asked {
            let checked = check(node, net, own_id, &mut transition, deadline).inspect(log_report);
            done(checked.map_err(|error| error.to_string()));
        }
        // Followers keep the time too, because any of them may lead next.
        let newest = node.shared().copy.hashes.newest();
        if newest > hashed {
            hashed = newest;
            timetable.restart();
        }
        if node.shared().copy.quarantine.is_marked() && now >= heal_next {
            heal_next = now + HEAL_INTERVAL;
            heal(node, net, own_id);
        }
        comparison.poll(node, net, now);
        let follows_deviation = follow_up.poll(node, net, now);
        let roster = poll(node, net, own_id, &mut transition);
        prompt_old_leader(node, net, &roster, &mut transition);
        if !node.is_leader() || node.shared().raft.members.lock().len() < 2 {
            led_since = None;
            continue;
        }
        let since = *led_since.get_or_insert(now);
        let is_reachable = |id: &str| {
            let peers = node.shared().raft.peers.lock();
            peers.iter().any(|peer| {
                peer.id == id && Duration::from_millis(peer.last_contact_ms) < SILENCE_MAX
            })
        };
        // While builds are mixed, each repair would otherwise start the next check at once.
        let is_wanted = !roster.has_mixed_engines()
            && node.shared().signals.verify_wanted.swap(false, Ordering::AcqRel);
        let soon = is_wanted || follows_deviation || transition.is_due(&roster, is_reachable);
        let is_due = |interval| {
            timetable.is_due(interval) && now - since >= SETTLE_TIME_MAX.min(interval / 10)
        };
        if !soon && !interval.is_some_and(is_due) {
            continue;
        }
        if let Err(error) =
            check(node, net, own_id, &mut transition, now + CHECK_TIMEOUT).inspect(log_report)
        {
            log::warn!(target: "store", "the divergence check was not made: {error}");
        }
        if node.is_leader() && !node.shared().is_stopping() {
            timetable.restart();
        }
        transition.pause(now.elapsed());
        if follows_deviation {
            follow_up.back_off(now, Instant::now());
        }
    }
}

fn log_report(report: &Report) {
    let (index, missing) = (report.index, report.missing());
    let silent = match missing.is_empty() {
        true => String::new(),
        false => format!("; no answer in time from {}", missing.join(", ")),
    };
    match (report.equal(), report.majority) {
        (Some(true), _) if report.hashes.len() == 1 => {
            log::info!(target: "store", "divergence check at index {index}: this replica is the only one");
        }
        (Some(true), _) => {
            log::info!(target: "store", "divergence check at index {index}: all replicas that answered are equal{silent}");
        }
        (Some(false), Some(_)) => {
            let diverged = report.diverged().join(", ");
            log::error!(target: "store", "divergence check at index {index}: the replicas of {diverged} differ{silent}");
        }
        (Some(false), None) => log::error!(
            target: "store",
            "divergence check at index {index}: the replicas differ, and no majority of them is equal{silent}. Compare the nodes' \
             databases, empty the directory of the wrong one, and start it again with -join"
        ),
        (None, _) => {
            log::warn!(target: "store", "divergence check at index {index}: nothing to compare{silent}")
        }
    }
}

/// A node in quarantine asks the leader for a snapshot. If it leads itself, it first hands over the
/// leadership.
fn heal(node: &NodeHandle, net: &NetHandle, own_id: &str) {
    if node.is_leader() {
        return node.transfer(None, Box::new(|_| {}));
    }
    if let Some((_, address)) = node.known_leader()
        && let Err(error) =
            net.call_wait(&address, Call::SendCopy { id: own_id.to_owned() }, ASK_TIMEOUT)
    {
        log::warn!(target: "store", "the leader cannot be asked for a fresh snapshot: {error:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_needs_two_equal_replicas_and_more_than_half() {
        let (a, b, c) = ([1; 32], [2; 32], [3; 32]);
        assert_eq!(majority([a].iter()), None);
        assert_eq!(majority([a, b].iter()), None);
        assert_eq!(majority([a, a].iter()), Some(a));
        assert_eq!(majority([a, b, a].iter()), Some(a));
        assert_eq!(majority([a, b, c].iter()), None);
        assert_eq!(majority([a, a, b, b].iter()), None);
    }

    #[test]
    fn a_report_says_what_is_known_and_who_is_missing() {
        let (a, b) = (Some([1; 32]), Some([2; 32]));
        let report = |hashes: &[Option<Hash>]| {
            let hashes: BTreeMap<_, _> =
                hashes.iter().zip(1..).map(|(hash, n)| (format!("n{n}"), *hash)).collect();
            let majority = majority(hashes.values().flatten());
            let report = Report { index: Index(1), hashes, majority };
            (report.equal(), report.diverged().join(" "), report.missing().join(" "))
        };
        let said =
            |equal, diverged: &str, missing: &str| (equal, diverged.to_owned(), missing.to_owned());
        assert_eq!(report(&[a]), said(Some(true), "", ""), "a node alone is equal to itself");
        assert_eq!(report(&[None]), said(None, "", "n1"));
        assert_eq!(report(&[a, None]), said(None, "", "n2"), "nothing to compare");
        assert_eq!(report(&[a, b]), said(Some(false), "", ""), "nobody knows which is right");
        assert_eq!(report(&[a, a, None]), said(Some(true), "", "n3"));
        assert_eq!(report(&[a, b, a]), said(Some(false), "n2", ""));
    }

    #[test]
    fn nobody_waits_for_a_hash_that_will_never_come() {
        let hashes = Hashes::default();
        let never = |index, applied| hashes.will_never_come(Index(index), Index(applied));
        hashes.begin_at(Index(10));
        assert!(never(10, 10), "it was applied by another process");
        assert!(!never(12, 11), "it is not applied yet");
        assert!(!never(12, 12), "it is applied, and not yet hashed");
        hashes.begin(Index(12));
        assert!(!never(12, 50), "it is being computed");
        hashes.end(Index(12), Some([1; 32]));
        assert!(!never(12, 50) && hashes.get(Index(12)) == Some([1; 32]));
        hashes.begin(Index(13));
        hashes.end(Index(13), None);
        assert!(never(13, 13), "it failed");
        assert!(never(14, 15), "nobody hashed it");
        hashes.begin_at(Index(100));
        assert!(never(60, 100) && never(12, 100), "a snapshot was installed");
        hashes.remember(Index(90), [3; 32]);
        assert_eq!(hashes.get(Index(90)), Some([3; 32]));
    }
}

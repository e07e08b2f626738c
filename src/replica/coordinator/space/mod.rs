//! Decides whether the cluster takes writes that make the database larger. [`SpaceWatch`] polls the
//! disk on the thread `disk`, and `free_space` exchanges the figures with other nodes.
//!
//! A cluster goes on while a minority of its nodes fails, so a minority of full disks must not stop
//! it either. The leader accepts such writes while its own disk and those of a majority of the
//! voters have space. A leader whose own disk is short hands over to a voter with space.
//!
//! Followers that are short of space say so to the leader (`Call::ShortOfSpace`). If one of them
//! gets full nevertheless, it stops taking entries until it has space (`node::space`).
//! A node whose applier waits for space counts as short.
//!
//! The change stream stores deleted rows, so it must stop growing too, and is then shortened step
//! by step until the shortage ends. Changes that wait for the webhook cannot be dropped. So even
//! deletes are refused before they use up the space that the log needs to record their delivery.

pub(super) mod archived;
pub(super) mod free_space;
pub(super) mod write_limits;

use super::Coordinator;
use super::status::Service;
use crate::node::NodeHandle;
use crate::node::history::lowered_limit::lower;
use crate::node::leadership::candidates::{Among, successor, survey};
use crate::node::snapshots::snapshot_in;
use crate::node::space::admission::Shortage;
use crate::node::space::{DiskState, REPORT_VALID};
use archived::ArchiveWatch;
use ferrolite_base::command::{Action, KeepChanges};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::machine::disk::known;
use ferrolite_base::sys::thread::{OnPanic, Periodic, Thread};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::text::size::friendly;
use ferrolite_sql::changes;
use ferrolite_transport::net::NetHandle;
use ferrolite_transport::net::call::Call;
use free_space::Reporter;
use raft::{NodeId, Suffrage, Term};
use serde_json::{Value, json};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often a follower that is short of space tells the leader.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The least time between two attempts to transfer leadership.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(5);
/// A voter that has responded in this time may become the leader.
const CONTACT_MS_MAX: u64 = 1000;

/// A shortage that passes within this time, as after a large write, costs no change history.
const HISTORY_GRACE: Duration = Duration::from_secs(2);
/// Between two cuts of that history, so that the leader sees what the last one has freed.
const CUT_INTERVAL: Duration = Duration::from_millis(500);
/// So much of it always stays, for the subscribers that keep up.
const HISTORY_BYTES_MIN: u64 = 1 << 20;

const TEXT_BACKLOG: &str = "the disk is nearly full of changes that wait for the webhook: even \
                            deletes are refused until it accepts them, or -cdc-config is off";

/// The running thread.
pub struct SpaceWatch {
    poller: Periodic,
}

impl SpaceWatch {
    pub fn start(
        coordinator: &Coordinator,
        node: NodeHandle,
        net: NetHandle,
    ) -> io::Result<SpaceWatch> {
        coordinator.services.show(Arc::new(DiskService(node.clone())), Alarm::DiskSpace);
        let own_id = NodeId(coordinator.settings.node_id.as_str().into());
        let until = Cancel::default();
        if node.shared().space.disk().min_bytes() == 0 {
            until.cancel();
        }
        // A follower's report ends the pause, which is long if this node has much space.
        let heard_rx = node.shared().space.heard_short().clone();
        let mut watcher = Watcher {
            node,
            net,
            own_id,
            reported: None,
            reporter: Reporter::default(),
            archive: ArchiveWatch::default(),
            stays_until: (Term(0), Instant::now()),
            limiting: Arc::default(),
            cuts_at: Instant::now() + HISTORY_GRACE,
            before: DiskState::Ample,
        };
        let thread = Thread::new("disk", OnPanic::Abort).stack_size(256 * 1024);
        let poller = Periodic::start_with_wakeup(thread, until, heard_rx, move |_| watcher.poll())?;
        Ok(SpaceWatch { poller })
    }

    pub fn stop(mut self) {
        self.poller.stop();
    }
}

impl Drop for SpaceWatch {
    fn drop(&mut self) {
        self.poller.cancel();
    }
}

struct Watcher {
    node: NodeHandle,
    net: NetHandle,
    own_id: NodeId,
    /// When the leader was last notified that this node is short of space.
    reported: Option<Instant>,
    reporter: Reporter,
    archive: ArchiveWatch,
    /// The term that this node has led last, and when it may next try to hand the leadership over.
    stays_until: (Term, Instant),
    /// A pending proposal to limit the change stream holds a clone, which prevents a second one.
    limiting: Arc<()>,
    /// When the change history may next be shortened.
    cuts_at: Instant,
    /// The state of the disk at the previous poll.
    before: DiskState,
}

impl Watcher {
    /// Returns the pause until the next poll.
    fn poll(&mut self) -> Duration {
        let space = &self.node.shared().space;
        let applied = self.node.shared().applier.applied.get();
        let level = space.poll(self.node.shared(), self.node.readers());
        snapshot_in::discard_if_abandoned(&self.node);
        self.archive.poll(&self.node, &self.net);
        self.log_change(level);
        let is_short = level >= DiskState::Low || self.node.shared().space.stall().is_some();
        match self.node.is_leader() {
            true => self.lead(is_short),
            false => {
                self.node.shared().space.refuse(None);
                self.report(is_short);
                self.reporter.report(&self.node, &self.net);
            }
        }
        // Waiting writes are woken only now, so that the decision above applies to them.
        let state = self.node.shared();
        if state.space.note_free_space(applied, state.small_writes_after(0))
            && let Some(wake) = state.applying.wake_raft.get()
        {
            wake(());
        }
        level.poll_interval()
    }

    /// Logs when the disk gets short, and when it has space again.
    fn log_change(&mut self, level: DiskState) {
        let before = std::mem::replace(&mut self.before, level);
        if (before >= DiskState::Low) != (level >= DiskState::Low) {
            match shortage(&self.node) {
                Some(text) => log::warn!(target: "store", "{text}"),
                None => log::info!(target: "store", "the disk has space again"),
            }
        }
    }

    fn lead(&mut self, is_short: bool) {
        let (led, until) = self.stays_until;
        if self.node.term() != led {
            // Until the voters have reported to a new leader, all of them seem to have space.
            self.stays_until = (self.node.term(), until.max(Instant::now() + 2 * REPORT_INTERVAL));
        }
        let short = self.node.shared().space.short_peers();
        let voters: Vec<NodeId> = self
            .node
            .members()
            .into_iter()
            .filter(|member| member.suffrage == Suffrage::Voter)
            .map(|member| member.id)
            .collect();
        let silent = self.node.shared().silent_voters();
        let verdict = verdict(&self.own_id, is_short, &voters, &short, &silent);
        if self.node.shared().space.refusal().is_none() {
            self.cuts_at = Instant::now() + HISTORY_GRACE;
        }
        let deletes_grow = verdict == GrowthDecision::Refuse && !self.limit_changes(is_short);
        let space = &self.node.shared().space;
        let quorum_bytes = self.node.shared().space_of_quorum();
        let refuse = |why| space.refuse(Some((Shortage { deletes_grow, quorum_bytes }, why)));
        match verdict {
            GrowthDecision::Accept => space.refuse(None),
            GrowthDecision::Refuse => {
                refuse(match deletes_grow {
                    true => TEXT_BACKLOG.to_owned(),
                    false => refusal(&self.node, is_short, &short),
                });
                // Any voter that still applies the log can at least serve deletes.
                if space.stall().is_some() {
                    let free_space = &self.node.shared().free_space;
                    let is_stalled =
                        |id: &NodeId| free_space.of(&id.0).is_none_or(|it| it.is_stalled);
                    let stalled: Vec<_> = short.into_iter().filter(is_stalled).collect();
                    self.hand_over(&stalled);
                }
            }
            GrowthDecision::HandOver => {
                refuse(refusal(&self.node, true, &[]));
                self.hand_over(&short);
            }
        }
    }

    /// Caps the change stream at about its current size, and then shortens it. Returns false if
    /// undelivered changes make it grow anyway, and there is no room for them.
    fn limit_changes(&mut self, is_short: bool) -> bool {
        let state = self.node.shared();
        let readers = self.node.readers();
        let Ok(Some(kept)) = changes::kept(readers) else { return true };
        let Ok(bytes) = changes::kept_bytes(readers) else { return true };
        let slack = state.space.disk().min_bytes() / 8;
        let now = Instant::now();
        let is_idle = Arc::strong_count(&self.limiting) == 1;
        // A follower's shortage counts until its last report has expired.
        let pause = CUT_INTERVAL + if is_short { Duration::ZERO } else { REPORT_VALID };
        let cut = bytes.saturating_sub(slack).max(HISTORY_BYTES_MIN);
        let may_cut = cut < bytes
            && state.space.short_log_disk().is_none()
            && changes::has_removable(readers) == Ok(true);
        if !is_idle || may_cut && bytes > kept.limits.bytes_max {
            // The last cut is still under way.
            self.cuts_at = self.cuts_at.max(now + pause);
        }
        let bytes_max = if may_cut && now >= self.cuts_at {
            self.cuts_at = now + pause;
            Some(cut)
        } else {
            (is_idle && kept.limits.bytes_max > bytes + slack).then_some(bytes + slack / 2)
        };
        if let Some(bytes_max) = bytes_max.and_then(|it| lower(kept.limits.bytes_max, it)) {
            let limits = KeepChanges { bytes_max, ..kept.limits };
            let size = friendly(limits.bytes_max);
            log::warn!(target: "store", "the disk is nearly full: the change stream keeps only {size}");
            let limiting = Arc::clone(&self.limiting);
            self.node.propose(Action::KeepChanges(limits), Box::new(move |_| drop(limiting)));
        }
        let has_backlog =
            kept.sent.is_some() && bytes > kept.limits.bytes_max.saturating_add(slack);
        !has_backlog
            || state.space_of_quorum() > slack
            || readers.file_space().is_ok_and(|file| file.reusable > slack)
    }

    /// Hands the leadership to a voter with enough space: by priority, or else by its log.
    fn hand_over(&mut self, short: &[NodeId]) {
        if Instant::now() < self.stays_until.1 {
            return;
        }
        let peers = self.node.shared().raft.peers.lock().clone();
        let next = peers
            .into_iter()
            .filter(|peer| peer.voter && peer.last_contact_ms < CONTACT_MS_MAX)
            .map(|peer| (peer.matched.index, NodeId(peer.id.as_str().into())))
            .filter(|(_, id)| !short.contains(id))
            .max();
        let Some((_, next)) = next else { return };
        let next = successor(survey(&self.node, &self.net, Among::Unequal)).unwrap_or(next);
        self.stays_until.1 = Instant::now() + HAND_OVER_INTERVAL;
        log::warn!(target: "store", "the disk of this leader is nearly full: transferring leadership to node {next}");
        self.node.transfer(
            Some(next),
            Box::new(|handed_over| {
                if let Err(error) = handed_over {
                    log::warn!(target: "store", "the leadership transfer failed: {error}");
                }
            }),
        );
    }

    fn report(&mut self, is_short: bool) {
        if !is_short || self.reported.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
            return;
        }
        if let Some((_, leader)) = self.node.known_leader() {
            self.reported = Some(Instant::now());
            // Nobody waits for the response. A lost report is followed by the next one.
            self.net.call(&leader, Call::ShortOfSpace, REPORT_TIMEOUT, Box::new(|_| {}));
        }
    }
}

/// What the leader does with writes that make the database larger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GrowthDecision {
    Accept,
    Refuse,
    /// Refuse them until another node leads.
    HandOver,
}

fn verdict(
    own_id: &NodeId,
    is_short: bool,
    voters: &[NodeId],
    short: &[NodeId],
    silent: &[NodeId],
) -> GrowthDecision {
    let is_short_voter = |id: &NodeId| if id == own_id { is_short } else { short.contains(id) };
    let with_space = voters.iter().filter(|id| !is_short_voter(id) && !silent.contains(id)).count();
    // A quorum that is merely silent is no matter of disks.
    match with_space > voters.len() / 2 || !voters.iter().any(is_short_voter) {
        true if is_short => GrowthDecision::HandOver,
        true => GrowthDecision::Accept,
        false => GrowthDecision::Refuse,
    }
}

/// The error that clients get.
fn refusal(node: &NodeHandle, is_short: bool, short: &[NodeId]) -> String {
    let names: Vec<String> = short.iter().map(|id| format!("node {id}")).collect();
    let whose = match (is_short, names.is_empty()) {
        (true, true) => "the leader".to_owned(),
        (true, false) => format!("the leader and of {}", names.join(" and ")),
        (false, _) => names.join(" and "),
    };
    let space = &node.shared().space;
    if let Some(stall) = space.stall() {
        return format!("the disk of {whose} is nearly full, and {stall}");
    }
    let min = friendly(space.disk().min_bytes());
    format!(
        "the disk of {whose} is nearly full: only reads and deletes are accepted until {min} are free (-disk-min-free)"
    )
}

/// Why the disk of this node is short of space; `None`: it is not.
pub(super) fn shortage(node: &NodeHandle) -> Option<String> {
    let space = &node.shared().space;
    let free = friendly(space.free_bytes());
    let min = friendly(space.disk().min_bytes());
    if let Some(free) = space.short_log_disk().filter(|_| space.level() >= DiskState::Low) {
        return Some(format!(
            "the disk of the Raft log is nearly full: {} are free",
            friendly(free)
        ));
    }
    match space.level() {
        DiskState::Ample | DiskState::Tight => None,
        DiskState::Low => Some(format!(
            "the disk is nearly full: {free} are free, less than {min} (-disk-min-free)"
        )),
        DiskState::Full => Some(format!(
            "the disk is full: {free} are free. This node accepts no more log entries until {}",
            match space.declined() {
                0 => "there is space".to_owned(),
                needed => format!("{} are free, or a snapshot fits", friendly(needed)),
            }
        )),
    }
}

/// The disk in `/status` and among the alarms.
struct DiskService(NodeHandle);

impl Service for DiskService {
    fn name(&self) -> &'static str {
        "disk"
    }

    fn status(&self) -> Value {
        let space = &self.0.shared().space;
        json!({
            "free": known(space.free_bytes()),
            "min_free": space.disk().min_bytes(),
            "refuses": space.refusal(),
            "room": space.room().and_then(|room| known(room.bytes())),
            "room_of_voters": self.0.shared().space_of_voters(),
            "state": space.level().name(),
        })
    }

    fn alarms(&self) -> Vec<String> {
        let space = &self.0.shared().space;
        shortage(&self.0).or_else(|| space.refusal()).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(names: &[&str]) -> Vec<NodeId> {
        names.iter().map(|name| NodeId((*name).into())).collect()
    }

    #[test]
    fn a_minority_of_full_disks_stops_nothing() {
        let decide = |voters: &[&str], is_short, short: &[&str]| {
            verdict(&NodeId("a".into()), is_short, &ids(voters), &ids(short), &[])
        };
        assert_eq!(decide(&["a"], false, &[]), GrowthDecision::Accept);
        assert_eq!(decide(&["a"], true, &[]), GrowthDecision::Refuse);
        assert_eq!(decide(&["a", "b"], false, &["b"]), GrowthDecision::Refuse);
        assert_eq!(decide(&["a", "b", "c"], false, &["b"]), GrowthDecision::Accept);
        assert_eq!(decide(&["a", "b", "c"], false, &["b", "c"]), GrowthDecision::Refuse);
        assert_eq!(decide(&["a", "b", "c"], true, &[]), GrowthDecision::HandOver);
        assert_eq!(decide(&["a", "b", "c"], true, &["b"]), GrowthDecision::Refuse);
        // A read replica has no vote.
        assert_eq!(decide(&["a", "b", "c"], false, &["b", "reader"]), GrowthDecision::Accept);
    }

    #[test]
    fn a_silent_voter_does_not_make_up_for_a_short_one() {
        let decide = |short: &[&str], silent: &[&str]| {
            verdict(&NodeId("a".into()), false, &ids(&["a", "b", "c"]), &ids(short), &ids(silent))
        };
        assert_eq!(decide(&["b"], &["c"]), GrowthDecision::Refuse);
        assert_eq!(decide(&["b"], &["b"]), GrowthDecision::Accept);
        assert_eq!(decide(&[], &["b", "c"]), GrowthDecision::Accept);
    }
}

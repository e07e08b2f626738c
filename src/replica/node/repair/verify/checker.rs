//! Decides when the leader makes a divergence check, and polls all that belongs to checks and
//! repairs on any node.

use super::check::{Check, SILENCE_MAX};
use super::repair::Repair;
use super::report::log_report;
use super::watch::Watch;
use super::{CheckDone, CheckError, Peers, Report};
use crate::node::NodeHandle;
use crate::node::repair::check_schedule::CheckSchedule;
use crate::node::repair::quarantine::Hash;
use crate::node::repair::replica_mismatch::Comparison;
use crate::node::repair::result_mismatch::FollowUp;
use crate::node::upgrade::{Roster, Transition};
use ferrolite_base::sys::clock;
use ferrolite_base::sys::mutant::mutant;
use ferrolite_sql::transfer::swap::dir_of;
use raft::{Index, Member, Term};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long an automatic check waits for the hashes of all members.
const CHECK_TIMEOUT: Duration = Duration::from_secs(600);
/// Between two rounds, in which it looks for work.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Between two polls while it waits for responses.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A new leader delays a check that is due by a tenth of the interval, and at most this long, so
/// that members which were switched on with it take part.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(60);
/// When this node last took part in a check.
const SCHEDULE_FILE: &str = "last-verify";

/// What a check and a repair work with.
pub(super) struct Context {
    pub node: NodeHandle,
    pub peers: Box<dyn Peers>,
    pub own_id: String,
    pub transition: Transition,
    pub watch: Watch,
    /// The applied index when the members were last seen to have different engines.
    mixed_at: Option<Index>,
}

impl Context {
    pub fn roster(&mut self) -> Roster {
        let node = &self.node;
        let roster = self.peers.roster(node, &self.own_id);
        let changed = Index(node.shared().applier.changed_index.load(Ordering::Relaxed));
        self.transition.poll(&roster, changed, node.is_leader().then(|| node.term()));
        if roster.has_mixed_engines() {
            self.mixed_at = Some(node.applied());
        }
        roster
    }

    /// Whether this process has seen different engines since a verdict last confirmed its replica.
    pub fn has_seen_mixed_engines(&self) -> bool {
        let confirmed = self.node.shared().open_writes.confirmed();
        self.mixed_at.is_some_and(|at| confirmed <= at) && !mutant!("previous_release")
    }

    /// Whether a verdict of this node must follow the rule of `acknowledged`. The engines may also
    /// have differed before its start.
    pub fn guards_writes(&self, roster: &Roster) -> bool {
        let is_unconfirmed = self.node.shared().open_writes.confirmed() == Index(0);
        self.has_seen_mixed_engines()
            || is_unconfirmed && roster.profiles().any(|it| it.has_new_engine)
    }

    pub fn others(&self) -> Vec<Member> {
        let mut members = self.node.members();
        members.retain(|member| *member.id.0 != *self.own_id);
        members
    }

    /// The other members that respond to this leader's heartbeats.
    fn reachable(&self) -> Vec<Member> {
        let mut members = self.others();
        let peers = self.node.shared().raft.peers.lock();
        members.retain(|member| {
            peers.iter().any(|peer| {
                *peer.id == *member.id.0
                    && Duration::from_millis(peer.last_contact_ms) < SILENCE_MAX
            })
        });
        members
    }
}

/// Why a check is made.
enum CheckReason {
    Asked(CheckDone),
    Automatic { began: Instant, follows_mismatch: bool },
}

pub(crate) struct Checker {
    cx: Context,
    /// `None` turns the periodic check off.
    interval: Option<Duration>,
    check_schedule: CheckSchedule,
    round_at: Instant,
    /// The term in which this node leads other members, and since when.
    leads: Option<(Term, Instant)>,
    hashed: Option<(Index, Hash)>,
    check: Option<(Check, CheckReason)>,
    repair: Option<Repair>,
    comparison: Comparison,
    follow_up: FollowUp,
}

impl Checker {
    pub fn new(
        node: NodeHandle,
        peers: Box<dyn Peers>,
        own_id: String,
        interval: Option<Duration>,
    ) -> Checker {
        let transition = Transition::default();
        let watch = Watch::default();
        let now = clock::now();
        Checker {
            interval,
            check_schedule: CheckSchedule::open(dir_of(node.readers().path()), SCHEDULE_FILE),
            round_at: now + ROUND_INTERVAL,
            leads: None,
            hashed: node.shared().copy.hashes.newest(),
            check: None,
            repair: None,
            comparison: Comparison::default(),
            follow_up: FollowUp::default(),
            cx: Context { node, peers, own_id, transition, watch, mixed_at: None },
        }
    }

    pub fn is_checking(&self) -> bool {
        self.check.is_some()
    }

    /// Begins a check for a caller. No other may be under way.
    pub fn check(&mut self, deadline: Instant, done: CheckDone) {
        self.begin(deadline, CheckReason::Asked(done), clock::now());
    }

    /// Returns when it must be polled again.
    pub fn poll(&mut self, now: Instant) -> Instant {
        self.follow_term(now);
        let mut is_waiting = self.cx.watch.listen(&self.cx.node);
        if now >= self.round_at {
            self.round_at = now + ROUND_INTERVAL;
            self.round(now);
            is_waiting = self.cx.watch.listen(&self.cx.node);
        }
        if let Some((check, _)) = &mut self.check
            && let Some(result) = check.poll(&mut self.cx, now).transpose()
            && let Some((check, mut reason)) = self.check.take()
        {
            // The pauses are for the work of hashing, and a member that is away adds none.
            if let CheckReason::Automatic { began, .. } = &mut reason {
                *began += check.waited_in_vain;
            }
            self.end(reason, result, now);
        }
        if self.cx.node.shared().copy.quarantine.has_marker() {
            is_waiting |=
                self.repair.get_or_insert_with(|| Repair::new(now)).poll(&mut self.cx, now);
        } else {
            self.repair = None;
        }
        if is_waiting || self.is_checking() { now + POLL_INTERVAL } else { self.round_at }
    }

    /// What a leader has learned about digests holds only until another node leads.
    fn follow_term(&mut self, now: Instant) {
        let node = &self.cx.node;
        let has_followers = node.is_leader()
            && (node.shared().raft.members.lock().len() > 1
                || node.shared().is_followed.load(Ordering::Relaxed));
        let term = has_followers.then(|| node.term());
        if term != self.leads.map(|(term, _)| term) {
            self.leads = term.map(|term| (term, now));
            self.cx.watch.end_term();
        }
        let term = node.term();
        let Some((leader, _)) = node.known_leader().filter(|_| node.term() == term) else { return };
        if leader != self.cx.own_id {
            self.cx.watch = Watch::default();
        }
        node.shared().leader_history.note(term, leader);
    }

    fn round(&mut self, now: Instant) {
        let roster = self.cx.roster();
        let reachable = self.cx.reachable();
        let Context { node, peers, transition, watch, .. } = &mut self.cx;
        // Followers keep the time too, because any of them may lead next.
        let newest = node.shared().copy.hashes.newest();
        if newest > self.hashed {
            self.hashed = newest;
            self.check_schedule.restart();
        }
        self.comparison.poll(node, &**peers, now);
        let follows_deviation = self.follow_up.poll(node, &**peers, now);
        let Some((_, since)) = self.leads.filter(|_| !node.is_quarantined()) else { return };
        watch.ask(node, &**peers, &reachable, now);
        if self.check.is_some() {
            return;
        }
        let follows_mismatch =
            follows_deviation || watch.wants_check(&reachable) && self.follow_up.may_check(now);
        // While builds are mixed, each repair would otherwise start the next check at once.
        let is_wanted = !roster.has_mixed_engines()
            && node.shared().signals.verify_wanted.swap(false, Ordering::AcqRel);
        let is_reachable = |id: &str| reachable.iter().any(|member| *member.id.0 == *id);
        let is_due = |interval| {
            self.check_schedule.is_due(interval)
                && now - since >= SETTLE_TIME_MAX.min(interval / 10)
        };
        if is_wanted
            || follows_mismatch
            || transition.is_due(&roster, is_reachable)
            || self.interval.is_some_and(is_due)
        {
            let reason = CheckReason::Automatic { began: now, follows_mismatch };
            self.begin(now + CHECK_TIMEOUT, reason, now);
        }
    }

    fn begin(&mut self, deadline: Instant, reason: CheckReason, now: Instant) {
        self.follow_term(now);
        match Check::begin(&mut self.cx, deadline, now) {
            Ok(check) => self.check = Some((check, reason)),
            Err(error) => self.end(reason, Err(error), now),
        }
    }

    fn end(&mut self, reason: CheckReason, result: Result<Report, CheckError>, now: Instant) {
        let result = result.inspect(log_report).map_err(|error| error.to_string());
        let (began, follows_mismatch) = match reason {
            CheckReason::Asked(done) => return done(result),
            CheckReason::Automatic { began, follows_mismatch } => (began, follows_mismatch),
        };
        if let Err(error) = result {
            log::warn!(target: "store", "the divergence check did not run: {error}");
        }
        if self.cx.node.is_leader() && !self.cx.node.shared().is_stopping() {
            self.check_schedule.restart();
        }
        self.cx.transition.pause(now - began);
        if follows_mismatch {
            self.follow_up.back_off(began, now);
        }
    }
}

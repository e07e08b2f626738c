//! What a replica in quarantine does: it asks the leader for a snapshot, and if it leads itself, it
//! first hands over the leadership.
//!
//! A verdict must never cost the quorum. So an outvoted replica to which no leader offers a
//! snapshot applies the log again and may be elected, although it still serves nothing. If it then
//! reaches no voter that has won, it voids the verdict with one for its own hash.
//!
//! While engines differ, a replica may refuse the repair instead: see `acknowledged`.

use super::acknowledged::ADVICE;
use super::checker::Context;
use super::watch::DigestReport;
use super::{PendingCall, is_abstention};
use crate::node::consensus::RaftInput;
use crate::node::repair::quarantine::Hash;
use crate::node::upgrade::Roster;
use ferrolite_base::command::Action;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_transport::net::call::{Call, CallAnswer};
use parking_lot::Mutex;
use raft::{Index, NodeId, Suffrage};
use std::time::{Duration, Instant};

/// Between two requests for a snapshot, or two transfers of the leadership.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(5);
/// How long an outvoted replica waits for a leader that can repair it.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(8);
/// So many searches for a winner must fail before a verdict is void.
const SEARCHES: u32 = 3;
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The last verdict that has found replicas to differ: the index of its check, and the applied
/// index when this node learned of it. Older base backups may lead to the content that has lost.
#[derive(Default)]
pub struct LastRepair(Mutex<(Index, Index)>);

impl LastRepair {
    pub(super) fn note(&self, check: Index, applied: Index) {
        let mut last = self.0.lock();
        if check > last.0 {
            *last = (check, applied);
        }
    }

    pub fn outdates(&self, base: Index) -> bool {
        base < self.0.lock().1
    }
}

pub(super) struct Repair {
    attempt_at: Instant,
    /// When a leader last offered a snapshot, or a winner was last seen.
    helped_at: Instant,
    request: PendingCall,
    /// The other voters, while this node leads and asks them.
    search: Vec<(NodeId, PendingCall, Option<CallAnswer>)>,
    failed_searches: u32,
    transfers: usize,
    inquiry: Option<Inquiry>,
    /// The check after which this replica may be replaced without a loss of acknowledged results.
    conceded: Option<Index>,
}

/// Asks the leader whether it has the results that this node may have acknowledged.
struct Inquiry {
    check: Index,
    /// The last write that this node may have acknowledged.
    written: Index,
    /// About its hash, and about its digests.
    calls: [(PendingCall, Option<CallAnswer>); 2],
}

impl Inquiry {
    fn begin(cx: &Context, leader: &str, check: Index, written: Index) -> Inquiry {
        let digests = Call::Digests { since: written, index: Index(check.0 - 1) };
        let calls = [Call::Hash { index: check }, digests];
        let calls = calls.map(|call| (PendingCall::ask(&*cx.peers, leader, call), None));
        Inquiry { check, written, calls }
    }

    /// True: both calls have ended.
    fn poll(&mut self) -> bool {
        for (pending, response) in &mut self.calls {
            *response = response.take().or_else(|| pending.take()?.ok());
        }
        self.calls.iter().all(|(pending, _)| !pending.is_open())
    }

    /// Whether the difference has arisen only after the write. `None`: the leader has not
    /// responded, or has lost too.
    fn keeps_results(&self, cx: &Context) -> Option<bool> {
        let [(_, Some(hash)), (_, Some(digests))] = &self.calls else { return None };
        let state = cx.node.shared();
        let report = DigestReport::decode(digests)?;
        may_have_won(hash, state.copy.hashes.get(self.check))
            .then(|| report.parts_between(&state.digests, self.written, Index(self.check.0 - 1)))
    }
}

impl Repair {
    pub fn new(now: Instant) -> Repair {
        Repair {
            attempt_at: now,
            helped_at: now,
            request: PendingCall::default(),
            search: Vec::new(),
            failed_searches: 0,
            transfers: 0,
            inquiry: None,
            conceded: None,
        }
    }

    /// True: it waits for responses.
    pub fn poll(&mut self, cx: &mut Context, now: Instant) -> bool {
        let roster = cx.roster();
        let cx = &*cx;
        let quarantine = &cx.node.shared().copy.quarantine;
        if let Some(inquiry) = self.inquiry.take_if(Inquiry::poll) {
            match inquiry.keeps_results(cx) {
                Some(true) => (self.conceded, self.attempt_at) = (Some(inquiry.check), now),
                Some(false) if quarantine.outvoted_at() == Some(inquiry.check) => {
                    refuse(cx, inquiry.check);
                    *self = Repair::new(now);
                    return false;
                }
                _ => self.attempt_at = now + SEARCH_INTERVAL,
            }
        }
        match self.request.take() {
            Some(Ok(CallAnswer::Done)) => self.helped_at = now,
            Some(Err(error)) => {
                log::warn!(target: "store", "the leader cannot be asked for a fresh snapshot: {error:?}");
            }
            _ => {}
        }
        match (cx.node.is_leader(), quarantine.outvoted_at()) {
            (true, Some(index)) => self.find_winner(cx, &roster, index, now),
            (true, None) if now >= self.attempt_at => {
                self.attempt_at = now + ATTEMPT_INTERVAL;
                cx.node.transfer(None, Box::new(|_| {}));
            }
            (true, None) => {}
            (false, outvoted_at) => self.ask_for_snapshot(cx, &roster, outvoted_at, now),
        }
        let was_fenced = quarantine.is_fenced();
        quarantine.set_stranded(now >= self.helped_at + LEADER_WAIT_MAX);
        if quarantine.is_fenced() != was_fenced {
            let _ = cx.node.raft_tx.try_send(RaftInput::Applied);
        }
        self.request.is_open() || !self.search.is_empty() || self.inquiry.is_some()
    }

    fn ask_for_snapshot(
        &mut self,
        cx: &Context,
        roster: &Roster,
        outvoted_at: Option<Index>,
        now: Instant,
    ) {
        self.search.clear();
        self.failed_searches = 0;
        let Some((id, leader)) = cx.node.known_leader().filter(|_| now >= self.attempt_at) else {
            return;
        };
        self.attempt_at = now + ATTEMPT_INTERVAL;
        if let Some(index) = outvoted_at {
            if let Some(written) = guarded_write(cx, roster, &id)
                && self.conceded != outvoted_at
            {
                self.inquiry = Some(Inquiry::begin(cx, &leader, index, written));
                return;
            }
            PendingCall::ask(&*cx.peers, &leader, Call::Outvoted { index });
        }
        self.request =
            PendingCall::ask(&*cx.peers, &leader, Call::SendCopy { id: cx.own_id.clone() });
    }

    fn find_winner(&mut self, cx: &Context, roster: &Roster, index: Index, now: Instant) {
        if self.search.is_empty() {
            if now < self.attempt_at {
                return;
            }
            for voter in cx.others().into_iter().filter(|it| it.suffrage == Suffrage::Voter) {
                let pending = PendingCall::ask(&*cx.peers, &voter.address, Call::Hash { index });
                self.search.push((voter.id, pending, None));
            }
        }
        for (_, pending, response) in &mut self.search {
            *response = response.take().or_else(|| pending.take()?.ok());
        }
        if self.search.iter().any(|(_, pending, _)| pending.is_open()) {
            return;
        }
        let search = std::mem::take(&mut self.search);
        let own = cx.node.shared().copy.hashes.get(index);
        let responses =
            || search.iter().filter_map(|(id, _, response)| Some((id, response.as_ref()?)));
        let winners: Vec<_> =
            responses().filter(|(_, response)| may_have_won(response, own)).collect();
        if let Some((winner, _)) = winners.get(self.transfers % winners.len().max(1)) {
            cx.node.transfer(Some((*winner).clone()), Box::new(|_| {}));
            self.transfers += 1;
            self.failed_searches = 0;
            self.attempt_at = now + ATTEMPT_INTERVAL;
            self.helped_at = now;
            return;
        }
        self.attempt_at = now + SEARCH_INTERVAL;
        // A later verdict may wait in the log, and a node that reaches no quorum knows nothing.
        let is_informed = now >= self.helped_at + LEADER_WAIT_MAX
            && cx.node.applied() >= cx.node.leads_from()
            && 2 * (responses().count() + 1) > search.len() + 1;
        self.failed_searches = if is_informed { self.failed_searches + 1 } else { 0 };
        if self.failed_searches >= SEARCHES {
            // A second verdict would bind the winners, whose results clients were told.
            void(cx, index, own.filter(|_| !cx.guards_writes(roster)));
        }
    }
}

/// The last write whose result a verdict from the time of mixed engines must not discard.
fn guarded_write(cx: &Context, roster: &Roster, leader: &str) -> Option<Index> {
    let own = roster.entries.iter().find(|it| it.is_own && it.votes())?.profile.as_ref()?;
    let is_unknown =
        roster.entries.iter().any(|it| *it.member.id.0 == *leader && it.profile.is_none());
    let may_be_mixed = cx.has_seen_mixed_engines() || is_unknown && own.has_new_engine;
    cx.node.shared().open_writes.own().filter(|_| may_be_mixed)
}

/// Keeps the database, as after a check without a verdict.
fn refuse(cx: &Context, index: Index) {
    let state = cx.node.shared();
    state.end_quarantine();
    let _ = cx.node.raft_tx.try_send(RaftInput::Applied);
    let text = format!(
        "this node was outvoted at index {index} while nodes ran different SQLite versions, but \
         clients may have its results. {ADVICE}"
    );
    log::error!(target: "store", "{text}");
    state.alarms.raise(Alarm::UpgradeCheck, "", text);
    state.replica_mismatch.reopen(index);
}

/// A voter without a hash has got a snapshot since, or no verdict has bound it.
fn may_have_won(response: &CallAnswer, own: Option<Hash>) -> bool {
    match response {
        CallAnswer::Hash(hash) => hash.is_none() || *hash != own,
        CallAnswer::Failed(failure) => !is_abstention(&failure.text),
        _ => false,
    }
}

fn void(cx: &Context, index: Index, own: Option<Hash>) {
    let state = cx.node.shared();
    let text = format!(
        "the verdict about index {index} is void, because no replica that had won it can be reached. \
         This node was outvoted, and now leads. Clients may have been told results that it does not have"
    );
    log::error!(target: "store", "{text}");
    state.alarms.raise(Alarm::VerdictVoided, "", text);
    state.last_repair.note(index, cx.node.applied());
    match own {
        Some(hash) => cx.node.propose(Action::Verdict { index, hash }, Box::new(drop)),
        // The other replicas get its snapshot, and the check after that finds the former winners.
        None => state.end_quarantine(),
    }
}

//! One divergence check on the leader: it proposes the position in the log, collects the hashes,
//! and proposes the verdict. Nodes that have sent no hash by the deadline are reported as missing.

use super::acknowledged::{self, ADVICE};
use super::checker::Context;
use super::report::{Report, majority};
use super::votes::{self, Ballot};
use super::watch::DigestReport;
use super::{ASK_TIMEOUT, CheckError, PendingCall};
use crate::node::NodeError;
use crate::node::handle::AppliedEntry;
use crate::node::repair::quarantine::Hash;
use crate::node::upgrade::Roster;
use crossbeam_channel::{Receiver, TryRecvError};
use ferrolite_base::command::Action;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::integrity::digest::DigestAt;
use ferrolite_transport::net::call::{Call, CallAnswer, FailureKind};
use raft::{Index, Member, Suffrage, Term};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Between two questions to members that have no hash yet.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// After this time without a response, the check goes on without the member.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);

type Proposal = Receiver<Result<AppliedEntry, NodeError>>;

pub(super) struct Check {
    deadline: Instant,
    /// From before the check.
    roster: Roster,
    term: Term,
    stage: Stage,
    /// How long it has gone on only for members that did not respond.
    pub waited_in_vain: Duration,
}

enum Stage {
    Proposing(Proposal),
    Hashing(Index),
    Asking { index: Index, own: Option<Hash>, others: Vec<Participant> },
    Concluding(Report, Proposal),
}

impl Check {
    pub fn begin(cx: &mut Context, deadline: Instant, now: Instant) -> Result<Check, CheckError> {
        if cx.node.is_quarantined() {
            // Its entry would be applied here only after this node has a new snapshot.
            return Err(CheckError::Quarantined);
        }
        if now >= deadline {
            return Err(CheckError::Busy);
        }
        let roster = cx.roster();
        let term = cx.node.term();
        let stage = Stage::Proposing(cx.node.submit(Action::Hash));
        Ok(Check { deadline, roster, term, stage, waited_in_vain: Duration::ZERO })
    }

    /// `None`: it is still under way.
    pub fn poll(&mut self, cx: &mut Context, now: Instant) -> Result<Option<Report>, CheckError> {
        if cx.node.shared().is_stopping() {
            return Err(CheckError::Stopping);
        }
        let is_late = now >= self.deadline;
        match &mut self.stage {
            Stage::Proposing(proposal) => {
                let Some(index) = applied(proposal, is_late)? else { return Ok(None) };
                self.stage = Stage::Hashing(index);
            }
            &mut Stage::Hashing(index) => {
                let hashes = &cx.node.shared().copy.hashes;
                let will_never_come = hashes.will_never_come(index, cx.node.applied());
                let own = hashes.get(index);
                if own.is_none() && !will_never_come && !is_late {
                    return Ok(None);
                }
                let others = cx.others().into_iter().map(|it| Participant::new(it, now)).collect();
                self.stage = Stage::Asking { index, own, others };
            }
            Stage::Asking { index, own, others } => {
                // There will be no verdict, and the report would call the others missing.
                if !cx.node.is_leader() || cx.node.term() != self.term {
                    return Err(NodeError::LeadershipLost.into());
                }
                others.iter_mut().for_each(|other| other.poll(cx, *index, now));
                if !is_late && others.iter().any(|other| !other.is_over) {
                    return Ok(None);
                }
                let index = *index;
                let own = *own;
                let last_response = others.iter().map(|it| it.silent_until - SILENCE_MAX).max();
                self.waited_in_vain = now - last_response.unwrap_or(now);
                let others = others.drain(..).map(|other| other.ballot).collect();
                let (report, verdict) = self.judge(cx, index, own, others);
                let Some(hash) = verdict else {
                    let voters =
                        cx.others().into_iter().filter(|it| it.suffrage == Suffrage::Voter);
                    for voter in voters.filter(|it| report.missing().contains(&&*it.id.0)) {
                        cx.watch.await_vote(&voter.id.0);
                    }
                    return Ok(Some(self.end(cx, report)));
                };
                self.deadline = self.deadline.max(now + ASK_TIMEOUT);
                let proposal = cx.node.submit(Action::Verdict { index, hash });
                self.stage = Stage::Concluding(report, proposal);
            }
            Stage::Concluding(report, proposal) => {
                let Some(at) = applied(proposal, is_late)? else { return Ok(None) };
                let report = report.clone();
                if report.equal() == Some(false) {
                    cx.node.shared().last_repair.note(report.index, at);
                }
                return Ok(Some(self.end(cx, report)));
            }
        }
        self.poll(cx, now)
    }

    /// Gives the report and the verdict, and raises the alarms.
    fn judge(
        &self,
        cx: &mut Context,
        index: Index,
        own: Option<Hash>,
        mut ballots: Vec<Ballot>,
    ) -> (Report, Option<Hash>) {
        // A member may have come back with another build during the check.
        let roster = cx.roster();
        let state = cx.node.shared();
        let is_sole_voter = ballots.iter().all(|other| !other.is_voter);
        // It knew that it differs before it led, so it is no measure of the others.
        if state.agreement.differs() {
            ballots.iter_mut().for_each(|it| (it.deviates, it.parted_in_term) = (false, false));
        }
        let id = cx.own_id.clone();
        let sender = state.origin.sender();
        let predecessor = state.leader_history.before(self.term);
        let own_ballot =
            Ballot { id, is_voter: true, hash: own, sender, predecessor, ..Ballot::default() };
        ballots.push(own_ballot);
        let hashes = ballots.iter().map(|it| (it.id.clone(), it.hash)).collect();
        let mut report = Report { index, hashes, majority: votes::winner(&ballots, own) };
        // The only voter could get a new snapshot from nobody, so there is no verdict against it.
        // The report still says that its read replicas differ.
        if is_sole_voter {
            report.majority = report.majority.or(majority(report.hashes.values().flatten()));
        }
        let mut claimants = None;
        if cx.guards_writes(&roster) {
            ballots.iter_mut().for_each(|it| it.has_own_engine = roster.has_own_engine(&it.id));
            let leaders = state.open_writes.leaders(|term| state.leader_history.of(term));
            let own_ballot = ballots.last().expect("it was just added");
            let winner = acknowledged::winner(&ballots, own_ballot, leaders.as_deref());
            report.majority = winner.as_ref().ok().copied();
            claimants = winner.err().map(|ids| ids.join(", "));
        }
        let verdict = report.majority.filter(|hash| !is_sole_voter || own == Some(*hash));
        // Edge replicas have no vote, but learn from a verdict whether they are right.
        let is_alone = ballots.len() == 1 && state.is_followed.load(Ordering::Relaxed);
        let verdict = verdict.or(own.filter(|_| is_alone));
        if (cx.transition.is_open() || claimants.is_some()) && report.equal() == Some(false) {
            let repair = match (report.majority, claimants) {
                (Some(_), _) => {
                    format!("Those of {} are replaced by a snapshot", report.diverged().join(", "))
                }
                (None, Some(ids)) => format!("Clients may have the results of {ids}. {ADVICE}"),
                (None, None) => "No majority of them is equal".to_owned(),
            };
            let text = format!(
                "replicas differed at index {index}, after nodes had run with different SQLite versions or flags. {repair}. Check the writes of that period"
            );
            state.alarms.raise(Alarm::UpgradeCheck, "", text);
        }
        match report.equal() {
            Some(true) => {
                state.replica_mismatch.settle(index);
                state.agreement.confirm(index);
            }
            Some(false) if verdict.is_none() => {
                let others = ballots.iter().filter(|it| it.hash.is_some() && it.hash != own);
                let others: Vec<&str> = others.map(|it| it.id.as_str()).collect();
                let which = format!("this node and {}", others.join(", "));
                state.replica_mismatch.find(index, &which);
            }
            _ => {}
        }
        (report, verdict)
    }

    fn end(&self, cx: &mut Context, report: Report) -> Report {
        for (id, _) in report.hashes.iter().filter(|(_, hash)| hash.is_some()) {
            cx.watch.settle(id, report.index);
        }
        cx.transition.note(&self.roster, &report);
        report
    }
}

/// The index of the entry, once it is applied.
fn applied(proposal: &Proposal, is_late: bool) -> Result<Option<Index>, CheckError> {
    match proposal.try_recv() {
        Ok(applied) => Ok(Some(applied?.id.index)),
        Err(TryRecvError::Empty) if is_late => Err(CheckError::Timeout),
        Err(TryRecvError::Empty) => Ok(None),
        Err(TryRecvError::Disconnected) => Err(CheckError::Stopping),
    }
}

/// Another member. It is asked for its hash, and then for what decides about its vote.
struct Participant {
    address: Arc<str>,
    /// It has no hash before both responses are there.
    ballot: Ballot,
    hash: Option<Hash>,
    pending: PendingCall,
    ask_at: Instant,
    /// The check gives it up at this time, unless it responds before.
    silent_until: Instant,
    is_over: bool,
}

impl Participant {
    fn new(member: Member, now: Instant) -> Participant {
        let is_voter = member.suffrage == Suffrage::Voter;
        Participant {
            address: member.address,
            ballot: Ballot { id: member.id.to_string(), is_voter, ..Ballot::default() },
            hash: None,
            pending: PendingCall::default(),
            ask_at: now,
            silent_until: now + SILENCE_MAX,
            is_over: false,
        }
    }

    fn poll(&mut self, cx: &mut Context, index: Index, now: Instant) {
        // The digest begins anew with the entry of the check. Below feature level 5 there is none.
        let before = Index(index.0 - 1);
        let own =
            cx.node.shared().digests.at(before).map(|digest| DigestAt { index: before, digest });
        match self.pending.take() {
            None => {}
            Some(Ok(CallAnswer::Hash(Some(hash)))) => {
                self.hash = Some(hash);
                self.ask_at = now;
                if own.is_none() {
                    self.ballot.hash = self.hash;
                    self.is_over = true;
                }
            }
            Some(Ok(CallAnswer::Failed(failure))) if failure.kind == FailureKind::Refused => {
                self.is_over = true;
            }
            Some(Ok(response)) => match DigestReport::decode(&response).zip(own) {
                Some((evidence, own)) => {
                    self.ballot.deviates = cx.watch.hear(&cx.node, &self.ballot.id, own, &evidence);
                    self.ballot.differed_before = !self.ballot.deviates
                        && cx.node.level().chains_digests()
                        && evidence.contradicts(own);
                    self.ballot.parted_in_term = evidence.parts_between(
                        &cx.node.shared().digests,
                        cx.node.leads_from(),
                        before,
                    );
                    self.ballot.hash = self.hash;
                    self.ballot.is_bystander = evidence.is_bystander;
                    self.ballot.sender = evidence.sender;
                    self.ballot.predecessor = evidence.predecessor;
                    self.is_over = true;
                }
                // The node responds, but it is still busy or behind.
                None => self.silent_until = now + SILENCE_MAX,
            },
            Some(Err(_)) => self.is_over = now >= self.silent_until,
        }
        if !self.is_over && !self.pending.is_open() && now >= self.ask_at {
            let call = match self.hash {
                None => Call::Hash { index },
                Some(_) => Call::Digests { since: cx.node.leads_from(), index: before },
            };
            self.pending = PendingCall::ask(&*cx.peers, &self.address, call);
            self.ask_at = now + ASK_INTERVAL;
        }
    }
}

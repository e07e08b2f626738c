//! Asks all members how far they are with their stops, and what follows for the quorum. Blocks.
//!
//! A node enters a phase before it asks. So of two nodes that stop at once, at least one sees the
//! other's new phase, and they never both count on each other.

use super::{Freeze, Phase, StopReport, report};
use crate::coordinator::Coordinator;
use crate::coordinator::messages::PeerRequest;
use ferrolite_transport::net::call::CallAnswer;
use parking_lot::Mutex;
use raft::{Member, NodeId, Suffrage};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Clone)]
pub struct Peers {
    coordinator: Arc<Coordinator>,
    patience: Duration,
    /// Nobody waits for these members until they respond again, so each delays a stop only once.
    silent: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl Peers {
    pub const POLL_INTERVAL: Duration = Duration::from_millis(25);
    /// A member that does not respond within this time counts as stopped.
    pub const SILENCE_MAX: Duration = Duration::from_secs(2);

    /// `patience` shortens the wait for a response until some member is found to be stopping.
    pub fn new(coordinator: &Coordinator, patience: Duration) -> Peers {
        let patience = patience.min(Peers::SILENCE_MAX);
        Peers { coordinator: coordinator.shared_self(), patience, silent: Arc::default() }
    }

    /// Returns when all members have responded, or as soon as the responses are `enough`.
    pub fn survey(&mut self, enough: impl Fn(&Survey) -> bool) -> Survey {
        self.ask(None, enough)
    }

    /// Asks all members, this one included, to take a step of the freeze.
    pub fn freeze(&mut self, step: Freeze) -> Survey {
        self.ask(Some(step), |_| false)
    }

    fn ask(&mut self, freeze: Option<Freeze>, enough: impl Fn(&Survey) -> bool) -> Survey {
        let coordinator = Arc::clone(&self.coordinator);
        let Some((net, node)) = coordinator.parts.net.get().zip(coordinator.replica.member())
        else {
            return Survey::default();
        };
        let members = node.members();
        let voters = members.iter().filter(|it| it.suffrage == Suffrage::Voter).count();
        let mut survey = Survey { voters, ..Survey::default() };
        let mut awaited = BTreeSet::new();
        let (response_tx, response_rx) = crossbeam_channel::bounded(members.len());
        for member in members {
            if *member.id.0 == *coordinator.settings.node_id {
                survey.own = Some((member, report(&coordinator, node, freeze)));
                continue;
            }
            if !self.silent.lock().contains(&member.id) {
                awaited.insert(member.id.clone());
            }
            let address = member.address.clone();
            let silent = Arc::clone(&self.silent);
            let response_tx = response_tx.clone();
            let on_response = Box::new(move |response: Result<CallAnswer, _>| {
                if response.is_ok() {
                    silent.lock().remove(&member.id);
                }
                let _ = response_tx.send((member, response));
            });
            // The wait below must end first, because only it notes the silence.
            net.call(&address, PeerRequest::Stop(freeze), 2 * Peers::SILENCE_MAX, on_response);
        }
        let began = Instant::now();
        while !awaited.is_empty() && !enough(&survey) {
            let Ok((member, response)) = response_rx.recv_deadline(began + self.patience) else {
                self.silent.lock().append(&mut awaited);
                break;
            };
            awaited.remove(&member.id);
            let report: Option<StopReport> = match response {
                Ok(CallAnswer::Stream(json)) => serde_json::from_slice(&json).ok(),
                _ => None,
            };
            if report.is_some_and(|it| it.phase != Phase::Running) {
                self.patience = Peers::SILENCE_MAX;
            }
            survey.others.extend(report.map(|it| (member, it)));
        }
        survey
    }
}

/// The reports of the members that have responded.
#[derive(Default)]
pub struct Survey {
    /// The number of voters in the configuration.
    voters: usize,
    own: Option<(Member, StopReport)>,
    others: Vec<(Member, StopReport)>,
}

impl Survey {
    pub fn is_voter(&self) -> bool {
        self.own.as_ref().is_some_and(|(member, _)| member.suffrage == Suffrage::Voter)
    }

    pub fn has_peer_in(&self, phase: Phase) -> bool {
        self.others.iter().any(|(_, it)| it.phase == phase)
    }

    /// Whether a voter is not stopping. A read replica is of no use to clients without one.
    pub fn has_running_voter(&self) -> bool {
        self.count_voters(|it| it.phase == Phase::Running) > 0
    }

    /// The voter that will stay the longest, if all that remain are stopping.
    pub fn last_to_stop(&self) -> Option<NodeId> {
        let voters = self.others.iter().filter(|(it, _)| it.suffrage == Suffrage::Voter);
        let (voter, report) = voters.min_by_key(|(_, it)| it.phase)?;
        report.phase.has_work().then(|| voter.id.clone())
    }

    /// Whether another member has work, and has reached this phase.
    pub fn has_peer_with_work(&self, from: Phase) -> bool {
        self.others.iter().any(|(_, it)| it.phase.has_work() && it.phase >= from)
    }

    /// Whether a member that was running at the `earlier` survey is stopping now.
    pub fn has_new_stop_since(&self, earlier: &Survey) -> bool {
        let ran =
            |id| earlier.others.iter().any(|(it, was)| it.id == id && was.phase == Phase::Running);
        self.others.iter().any(|(member, it)| it.phase != Phase::Running && ran(member.id.clone()))
    }

    /// Whether other members can still write.
    pub fn needs_freeze(&self) -> bool {
        self.has_quorum() && !self.others.is_empty()
    }

    /// Whether no voter would take a write if it led.
    pub fn is_frozen(&self) -> bool {
        self.count_voters(|it| !it.refuses_writes) == 0
    }

    pub fn has_responded(&self, id: &str) -> bool {
        self.all().any(|(member, _)| *member.id.0 == *id)
    }

    pub fn is_flushing(&self) -> bool {
        self.all().any(|(_, it)| it.is_flushing)
    }

    /// Whether a quorum of the voters responds now.
    pub fn has_quorum(&self) -> bool {
        self.count_voters(|_| true) > self.voters / 2
    }

    /// Whether there is a quorum without the voters that have finished their work.
    pub fn quorum_lives_on(&self) -> bool {
        self.is_next_quorum(|it| it.phase.stays())
    }

    /// Whether that quorum is also known to replicate now.
    pub fn quorum_works_on(&self) -> bool {
        self.is_next_quorum(|it| it.phase.stays() && it.is_replicating)
    }

    fn is_next_quorum(&self, counts: impl Fn(&StopReport) -> bool) -> bool {
        let leaving = self.count_voters(|it| it.phase == Phase::Leaving);
        self.count_voters(counts) > (self.voters - leaving) / 2
    }

    fn count_voters(&self, counts: impl Fn(&StopReport) -> bool) -> usize {
        self.all().filter(|(member, it)| member.suffrage == Suffrage::Voter && counts(it)).count()
    }

    fn all(&self) -> impl Iterator<Item = &(Member, StopReport)> {
        self.own.iter().chain(&self.others)
    }
}

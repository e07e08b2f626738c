//! Chooses the voter to which a leader hands over, and checks that it reaches the other voters.

use crate::cluster::runtime::step::{Context, Step, ask_all, pause, survey};
use crate::coordinator::messages::PeerRequest;
use crate::coordinator::messages::response::HistoryReport;
use crate::node::leadership::candidates::{Among, Candidate, responds};
use ferrolite_transport::net::call::{Call, CallAnswer};
use raft::{Member, NodeId};
use std::time::{Duration, Instant};

const SURVEY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node waits for the members that it is asked to probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(PartialEq, Eq)]
pub(super) enum Successor {
    Node(NodeId),
    /// Raft takes the voter with the longest log.
    Any,
    /// Every voter that responds is stopping.
    AllStop,
}

impl Successor {
    pub(super) fn id(self) -> Option<NodeId> {
        if let Successor::Node(id) = self { Some(id) } else { None }
    }
}

/// Chooses for a leader that goes in any case. The best voter has `until` to become fit.
pub(super) fn choose(cx: &Context, until: Instant) -> Step<Successor> {
    survey(Among::All).then(cx, move |cx, mut candidates| {
        let stopping = candidates.extract_if(.., |it| it.is_stopping()).count();
        let fallback = match candidates.iter().find(|it| !it.is_silent()) {
            _ if stopping == 0 => Successor::Any,
            Some(running) => Successor::Node(running.id.clone()),
            None => return Step::Done(Successor::AllStop),
        };
        let are_equal = candidates.windows(2).all(|pair| pair[0].priority == pair[1].priority);
        if are_equal && candidates.iter().all(Candidate::can_lead) {
            return Step::Done(fallback);
        }
        if !are_equal && !candidates[0].can_lead() && cx.now < until {
            return pause(SURVEY_INTERVAL).then(cx, move |cx, ()| choose(cx, until));
        }
        candidates.retain(Candidate::can_lead);
        let best = candidates.first().map_or(fallback, |it| Successor::Node(it.id.clone()));
        // Between two voters, a blocked link affects both alike.
        if are_equal || candidates.is_empty() || cx.node().contacts().len() < 3 {
            return Step::Done(best);
        }
        first_connected(cx, candidates)
            .map(cx, |_, found| found.map_or(best, |it| Successor::Node(it.id)))
    })
}

/// Finds the first of one or more candidates that has a link in both directions to each voter that
/// this leader reaches. The links are tried now, because the alarm `link_blocked` comes late.
pub(super) fn first_connected(
    cx: &Context,
    mut candidates: Vec<Candidate>,
) -> Step<Result<Candidate, String>> {
    let candidate = candidates.remove(0);
    let contacts = cx.node().contacts();
    let mut voters = cx.node().configuration().members;
    voters
        .retain(|voter| contacts.iter().any(|it| it.voter && it.id == *voter.id.0 && responds(it)));
    let peers_of = |voter: &Member| -> Vec<String> {
        let others = voters.iter().map(|it| it.id.clone()).filter(|id| *id != voter.id);
        others
            .filter(|id| voter.id == candidate.id || *id == candidate.id)
            .map(|id| id.0.to_string())
            .collect()
    };
    let links: Vec<_> = voters.iter().map(|it| (it.clone(), peers_of(it))).collect();
    let calls = links
        .iter()
        .map(|(from, to)| (from.address.to_string(), PeerRequest::Probe(to.clone()).encode()));
    ask_all(calls.collect(), 2 * PROBE_TIMEOUT).then(cx, move |cx, responses| {
        let objection = links.iter().zip(responses).find_map(|((from, to), response)| {
            if response.is_err() {
                return Some(format!("node {} does not respond", from.id));
            }
            let blocked = HistoryReport::decode(response.as_ref().ok()).blocked;
            let to = to.iter().find(|id| blocked.contains(id))?;
            Some(format!("node {} cannot connect to node {to}", from.id))
        });
        match objection {
            None => Step::Done(Ok(candidate)),
            Some(_) if !candidates.is_empty() => first_connected(cx, candidates),
            Some(why) => Step::Done(Err(format!("node {} is fit, but {why}", candidate.id))),
        }
    })
}

/// Responds to [`PeerRequest::Probe`].
pub(in crate::cluster) fn on_probe(cx: &Context, ids: &[String]) -> Step<CallAnswer> {
    let mut members = cx.watched().map(|it| it.node.members()).unwrap_or_default();
    members.retain(|member| ids.iter().any(|id| **id == *member.id.0));
    let calls = members.iter().map(|it| (it.address.to_string(), Call::Meta)).collect();
    ask_all(calls, PROBE_TIMEOUT).map(cx, move |_, responses| {
        let silent = members.iter().zip(responses).filter(|(_, it)| it.is_err());
        let blocked = silent.map(|(member, _)| member.id.0.to_string()).collect();
        HistoryReport { blocked, ..HistoryReport::default() }.encode()
    })
}

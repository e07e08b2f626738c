//! The leader compares the result digests of all members with its own, each second in which
//! something was written. A mismatch only raises an alarm and calls for a check.
//!
//! Read replicas are compared every 5 seconds, and every hour on a metered link. A digest covers
//! the records that statements write and their outcomes. It leaves out secondary indexes, temporary
//! tables, the schema, and changes by other programs until a write copies them.

use super::{Digests, Peers, PendingCall};
use crate::node::NodeHandle;
use crate::node::state::shared::SharedState;
use ferrolite_base::record_field;
use ferrolite_base::sys::record::{self, or_default};
use ferrolite_sql::integrity::digest::{Digest, DigestAt};
use ferrolite_transport::net::call::{Call, CallAnswer};
use raft::{Index, Member, Suffrage, Term};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Between two questions to a read replica, of which there may be many.
const PAUSE_REPLICA: Duration = Duration::from_secs(5);
/// On a metered link, where a question may need a new connection of some kilobytes.
const PAUSE_METERED: Duration = Duration::from_secs(3600);

record_field!(ReadingsField: Vec<DigestAt>, |it| DigestAt::to_json(it), DigestAt::from_json);
record_field!(PredecessorField: Option<(Term, String)>,
    |it| json!(it.as_ref().map(|(term, id)| (term.0, id))),
    |it| Some(it[0].as_u64().map(Term).zip(it[1].as_str().map(str::to_owned))));

/// The response to [`Call::Digests`].
#[derive(Serialize, Deserialize)]
pub(super) struct DigestReport {
    /// In the order of the log. A member that is behind gives those that it has.
    #[serde(rename = "digests", with = "ReadingsField")]
    readings: Vec<DigestAt>,
    /// `Digest::earlier` of the last of them.
    #[serde(default, deserialize_with = "or_default")]
    earlier: Option<u64>,
    #[serde(default, deserialize_with = "or_default")]
    pub sender: Option<String>,
    /// See [`has_last_hash`].
    #[serde(default, deserialize_with = "or_default")]
    has_hash: Option<bool>,
    #[serde(rename = "metered", default, deserialize_with = "or_default")]
    is_metered: bool,
    /// See [`super::LeaderHistory`].
    #[serde(default, with = "PredecessorField")]
    pub predecessor: Option<(Term, String)>,
    /// It has acknowledged no open write (`acknowledged`). Release 0.8.0 does not tell.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "std::ops::Not::not")]
    pub is_bystander: bool,
}

/// Whether this replica has its hash at the entry where its digest began. `false`: that entry was
/// no check, or a restart has cut the hash short. `None`: it may come, or was never due here.
fn has_last_hash(state: &SharedState) -> Option<bool> {
    let since = state.digests.newest()?.digest.since;
    let is_before_start = since <= state.facts.applied_at_start && state.origin.sender().is_none();
    state.copy.hashes.get(since).map(|_| true).or(is_before_start.then_some(false))
}

impl DigestReport {
    pub fn of(node: &NodeHandle, since: Index, index: Index) -> DigestReport {
        let state = node.shared();
        let first = state.digests.at(since).map(|digest| DigestAt { index: since, digest });
        let mut readings: Vec<_> = first.into_iter().chain(state.digests.upto(index)).collect();
        readings.sort_by_key(|reading| reading.index);
        readings.dedup();
        let is_metered = state.is_metered.load(Ordering::Relaxed);
        DigestReport {
            earlier: readings.last().map(|reading| reading.digest.earlier),
            readings,
            sender: state.origin.sender(),
            has_hash: has_last_hash(state),
            is_metered,
            predecessor: state.leader_history.before(node.term()),
            is_bystander: state.open_writes.own().is_none(),
        }
    }

    /// Whether the member has computed other results than the leader up to the reading `own`.
    pub fn contradicts(&self, own: DigestAt) -> bool {
        let last = self.readings.last().filter(|it| it.index == own.index);
        last.and_then(|it| own.digest.agrees_with(it.digest))
            .is_some_and(|agrees| !agrees || self.earlier != Some(own.digest.earlier))
    }

    /// Whether the member had this node's results up to `equal`, and has others at `differing`.
    /// The call must have asked about these two entries.
    pub fn parts_between(&self, own: &Digests, equal: Index, differing: Index) -> bool {
        let (Some(start), Some(end)) = (own.at(equal), own.at(differing)) else { return false };
        let agrees = |index, own: Digest| {
            self.readings.iter().find(|it| it.index == index)?.digest.agrees_with(own)
        };
        start.since == end.since
            && self.earlier == Some(end.earlier)
            && (agrees(equal, start), agrees(differing, end)) == (Some(true), Some(false))
    }

    pub fn encode(&self) -> CallAnswer {
        CallAnswer::Stream(json!(self).to_string().into_bytes())
    }

    pub fn decode(response: &CallAnswer) -> Option<DigestReport> {
        let CallAnswer::Stream(bytes) = response else { return None };
        record::parse(bytes)
    }
}

/// Compares the last hash and the digests with those of another member. Both are on disk, so a
/// restart forgets no difference. `None`: it has not responded, or is behind.
pub(in crate::node) fn is_known_to_differ(
    state: &SharedState,
    ask: impl Fn(Call) -> Option<CallAnswer>,
) -> Option<bool> {
    if let Some((index, own)) = state.copy.hashes.newest() {
        match ask(Call::Hash { index })? {
            CallAnswer::Hash(None) => return None,
            CallAnswer::Hash(Some(hash)) if hash != own => return Some(true),
            _ => {}
        }
    }
    let Some(own) = state.digests.newest() else { return Some(false) };
    let readings =
        DigestReport::decode(&ask(Call::Digests { since: own.index, index: own.index })?)?.readings;
    // One that has restarted beyond this entry has no digest to compare.
    let Some(newest) = readings.last() else { return Some(false) };
    let agrees = state.digests.at(newest.index).and_then(|it| it.agrees_with(newest.digest));
    // A halted applier may be so far back that the other has only an earlier landmark left.
    let is_comparable = newest.index == own.index || state.damage.is_halted();
    is_comparable.then_some(agrees == Some(false))
}

/// What the leader has learned in its term.
#[derive(Default)]
pub(super) struct Watch(BTreeMap<String, Watched>);

#[derive(Default)]
struct Watched {
    pending: PendingCall,
    /// The leader's reading that the question is about.
    asked: Option<DigestAt>,
    asked_at: Option<Instant>,
    is_metered: bool,
    /// The leader's digest at the last comparison.
    compared: Option<Digest>,
    /// The digest that began before this term has agreed during it.
    has_agreed: bool,
    /// By this its earlier digests differ from the leader's, as far as that is dealt with. The
    /// index is the beginning of the digest that was current then.
    gap: Option<(Index, u64)>,
    /// The last check in which it has taken part.
    checked: Index,
    /// A mismatch after that check.
    differs: bool,
    /// It has arisen in this term.
    deviates: bool,
    /// The last check has not settled whether it is right.
    is_awaited: bool,
}

impl Watch {
    /// The term has ended. Whoever has deviated from what its clients were told still does, if this
    /// node leads again before any other.
    pub fn end_term(&mut self) {
        self.0.retain(|_, watched| watched.deviates);
        for watched in self.0.values_mut() {
            let checked = watched.checked;
            *watched = Watched { checked, differs: true, deviates: true, ..Watched::default() };
        }
    }

    /// `reachable` are the other members that respond to heartbeats.
    pub fn ask(
        &mut self,
        node: &NodeHandle,
        peers: &dyn Peers,
        reachable: &[Member],
        now: Instant,
    ) {
        let since = node.leads_from();
        let Some(own) = node.shared().digests.newest().filter(|it| it.index >= since) else {
            return;
        };
        for member in reachable {
            let watched = self.0.entry(member.id.to_string()).or_default();
            let pause = match member.suffrage {
                Suffrage::NonVoter if watched.is_metered => PAUSE_METERED,
                Suffrage::NonVoter => PAUSE_REPLICA,
                _ => Duration::ZERO,
            };
            let is_due = watched.asked_at.is_none_or(|at| now >= at + pause);
            if is_due && !watched.pending.is_open() && watched.compared != Some(own.digest) {
                let call = Call::Digests { since, index: own.index };
                watched.pending = PendingCall::ask(peers, &member.address, call);
                watched.asked = Some(own);
                watched.asked_at = Some(now);
            }
        }
    }

    /// Takes the responses. True: some are still to come.
    pub fn listen(&mut self, node: &NodeHandle) -> bool {
        for (id, watched) in &mut self.0 {
            let evidence = watched.pending.take().and_then(|it| DigestReport::decode(&it.ok()?));
            if let Some((evidence, own)) = evidence.zip(watched.asked) {
                watched.compare(node, id, own, &evidence);
                // The digests began anew at a check that one of the two has missed.
                let is_current =
                    evidence.readings.last().is_some_and(|it| it.digest.since == own.digest.since);
                let has_hashes = evidence.has_hash.zip(has_last_hash(node.shared()));
                watched.is_awaited |= is_current
                    && watched.checked < own.digest.since
                    && has_hashes.is_some_and(|(theirs, ours)| theirs != ours);
            }
        }
        self.0.values().any(|watched| watched.pending.is_open())
    }

    /// Takes a response about the leader's reading `own`. True: the member has computed other
    /// results in this term.
    pub fn hear(
        &mut self,
        node: &NodeHandle,
        id: &str,
        own: DigestAt,
        evidence: &DigestReport,
    ) -> bool {
        let watched = self.0.entry(id.to_owned()).or_default();
        watched.compare(node, id, own, evidence);
        watched.deviates
    }

    /// The member has taken part in the check at `index`.
    pub fn settle(&mut self, id: &str, index: Index) {
        let watched = self.0.entry(id.to_owned()).or_default();
        watched.checked = index;
        watched.differs = false;
        watched.deviates = false;
        // It may differ in a write during the check, and no other may follow.
        watched.is_awaited = false;
        watched.compared = None;
        watched.gap = None;
    }

    /// Calls for another check when this member is back.
    pub fn await_vote(&mut self, id: &str) {
        self.0.entry(id.to_owned()).or_default().is_awaited = true;
    }

    pub fn wants_check(&self, reachable: &[Member]) -> bool {
        let mut watched = reachable.iter().filter_map(|member| self.0.get(&*member.id.0));
        watched.any(|it| it.differs || it.is_awaited)
    }
}

impl Watched {
    fn compare(&mut self, node: &NodeHandle, id: &str, asked: DigestAt, evidence: &DigestReport) {
        let state = node.shared();
        let term_start = node.leads_from();
        self.is_metered = evidence.is_metered || state.is_metered.load(Ordering::Relaxed);
        for reading in &evidence.readings {
            // A check or a load has dealt with the earlier digests.
            if reading.index < self.checked.max(asked.digest.since) {
                continue;
            }
            let is_asked = reading.index == asked.index;
            let own = if is_asked { Some(asked.digest) } else { state.digests.at(reading.index) };
            let Some(agrees) = own.and_then(|own| own.agrees_with(reading.digest)) else {
                continue;
            };
            self.compared = own;
            if agrees {
                self.has_agreed |= reading.index >= term_start && reading.digest.since < term_start;
                continue;
            }
            self.deviates |= self.was_equal_in_term(reading.digest.since, term_start);
            if !std::mem::replace(&mut self.differs, true) {
                state.replica_mismatch.suspect(reading.index, id);
            }
        }
        self.compare_earlier(node, id, asked.digest, evidence);
    }

    /// Whether the digest that began at `since` has equalled the leader's in this term. Otherwise a
    /// difference in it may be the leader's own. All digests are equal where they begin.
    fn was_equal_in_term(&self, since: Index, term_start: Index) -> bool {
        since >= term_start || self.has_agreed
    }

    /// Finds a difference from before the digests began anew, which no check has dealt with.
    fn compare_earlier(
        &mut self,
        node: &NodeHandle,
        id: &str,
        own: Digest,
        evidence: &DigestReport,
    ) {
        let is_current = evidence.readings.last().is_some_and(|it| it.digest.since == own.since);
        let Some(earlier) = evidence.earlier.filter(|_| is_current) else { return };
        let gap = earlier ^ own.earlier;
        let state = node.shared();
        let were_hashed = evidence.has_hash.zip(has_last_hash(state)) == Some((true, true));
        match self.gap {
            // A check asks about the digest that it has ended, so responses come out of order.
            Some((since, _)) if since > own.since => return,
            _ if gap == 0 || self.checked >= own.since => {}
            Some((_, known)) if known == gap => {}
            Some((since, _)) => {
                self.deviates |= self.was_equal_in_term(since, node.leads_from());
                if !std::mem::replace(&mut self.differs, true) {
                    state.replica_mismatch.suspect(own.since, id);
                }
            }
            // Under an earlier leader. The member compares the hashes (`replica_mismatch`).
            None if were_hashed => {}
            None => {
                self.is_awaited = true;
                return;
            }
        }
        self.gap = Some((own.since, gap));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::records;
    use serde_json::Value;

    const RELEASED: &str = concat!(
        r#"{"digests":[[9,4,18446744073709551615]],"earlier":18446744073709551614,"#,
        r#""has_hash":false,"metered":true,"predecessor":[3,"a"],"sender":"b"}"#
    );

    #[test]
    fn the_released_report_is_read_and_written_unchanged() {
        let copied = |text: &str| {
            let report = DigestReport::decode(&CallAnswer::Stream(text.into()))?;
            let CallAnswer::Stream(bytes) = report.encode() else { panic!("another response") };
            String::from_utf8(bytes).ok()
        };
        assert_eq!(copied(RELEASED).unwrap(), RELEASED);
        for (key, text) in records::spoiled(RELEASED) {
            let mut expected: Value = RELEASED.parse().unwrap();
            expected[&key] = if key == "metered" { false.into() } else { Value::Null };
            assert_eq!(copied(&text), (key != "digests").then(|| expected.to_string()), "{text}");
        }
    }
}

//! What nodes tell and ask each other about the space on their disks (`node::space::free_space`).

use super::write_limits::WriteLimits;
use crate::coordinator::messages::{PeerRequest, response};
use crate::coordinator::routing::leader::Route;
use crate::coordinator::{Coordinator, Error};
use crate::node::NodeHandle;
use crate::node::snapshots::snapshot_in;
use crate::node::space::free_space::SpaceReport;
use crate::node::space::snapshot_space::{COPIES_MIN, Others};
use ferrolite_sql::SnapshotHeader;
use ferrolite_transport::net::call::{CallAnswer, CallFailure, FailureKind, not_ready, refused};
use ferrolite_transport::net::{NetHandle, SnapshotSource};
use raft::{Index, Member, Membership, NodeId, Suffrage};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two reports of free space that has hardly changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// A voter may apply the snapshot's last entry a moment after the leader.
const CONFIRM_ATTEMPTS: u32 = 3;
const CONFIRM_INTERVAL: Duration = Duration::from_millis(200);

/// Tells the leader the space of this voter. Thread `disk`.
#[derive(Default)]
pub(in crate::coordinator) struct Reporter {
    last: Option<(raft::Term, SpaceReport, Instant)>,
}

impl Reporter {
    pub fn report(&mut self, node: &NodeHandle, net: &NetHandle) {
        let state = node.shared();
        let term = node.term();
        let Some(((_, address), now)) = node.known_leader().zip(state.space.report()) else {
            return;
        };
        let is_near = |told: u64, now: u64| told.abs_diff(now) <= told / 16;
        let is_known = self.last.is_some_and(|(told_in, told, at)| {
            (told_in, told.is_stalled) == (term, now.is_stalled)
                && is_near(told.bytes, now.bytes)
                && is_near(told.vacuum_bytes, now.vacuum_bytes)
                && is_near(told.log_bytes, now.log_bytes)
                && told.database_bytes.abs_diff(now.database_bytes) <= told.bytes / 16
                && at.elapsed() < REPORT_INTERVAL
        });
        if !is_known && state.raft.status.lock().voter {
            self.last = Some((term, now, Instant::now()));
            let node = node.clone();
            // A lost report is followed by the next one.
            let note = move |answer| {
                if let Ok(CallAnswer::Stream(limits)) = answer {
                    *node.shared().leader_limits.lock() = (term, limits);
                }
            };
            net.call(&address, PeerRequest::Space(now), CALL_TIMEOUT, Box::new(note));
        }
    }
}

pub(in crate::coordinator) fn on_report(
    node: &NodeHandle,
    from: Option<NodeId>,
    report: SpaceReport,
) -> CallAnswer {
    let Some(from) = from else { return refused("unknown question") };
    node.shared().hear_space(&from.0, report);
    response::json(&WriteLimits::own(node))
}

pub(in crate::coordinator) fn on_load(node: &NodeHandle, bytes: u64) -> CallAnswer {
    let refusal = |text| CallAnswer::Failed(CallFailure { kind: FailureKind::NoSpace, text });
    node.check_space("the load", bytes).map_or_else(refusal, |()| CallAnswer::Done)
}

/// `is_meant`: this node has the id that the caller expects at its address.
pub(in crate::coordinator) fn on_applied(
    node: &NodeHandle,
    is_meant: bool,
    index: u64,
) -> CallAnswer {
    // The flag is cleared only after the quarantine has begun, so it is read first.
    let is_vacating = node.shared().space.is_vacating.load(Ordering::SeqCst);
    let is_sound =
        is_meant && !is_vacating && !node.is_quarantined() && !node.shared().damage.is_proven();
    // A node that waits for disk space loses nothing, and may wait until the caller is back.
    // But two of them must not give up their databases, each relying on the other.
    let is_in_log = node.shared().space.stall().is_some()
        && !snapshot_in::is_receiving()
        && node.shared().raft.status.lock().commit_index >= index;
    match is_sound && (node.applied().0 >= index || is_in_log) {
        true => CallAnswer::Done,
        false => not_ready("not applied"),
    }
}

/// Fails unless the leader and a quorum have space for a load that needs so many bytes. Blocks.
pub(in crate::coordinator) fn check_load(
    coordinator: &Coordinator,
    bytes: u64,
) -> Result<(), Error> {
    let checked = match coordinator.route() {
        Ok(Route::Here(node)) => node.check_space("the load", bytes),
        _ => match ask_leader(coordinator, PeerRequest::SpaceForLoad { bytes }) {
            Some(CallAnswer::Failed(CallFailure { kind: FailureKind::NoSpace, text })) => Err(text),
            // The parts find out whether there is a leader.
            _ => Ok(()),
        },
    };
    checked.map_err(Error::NoSpace)
}

fn ask_leader(coordinator: &Coordinator, request: PeerRequest) -> Option<CallAnswer> {
    let net = coordinator.parts.net.get()?;
    let (_, address) = coordinator.leader()?;
    net.call_wait(&address, request, CALL_TIMEOUT).ok()
}

/// Asks the other members whether they have the entries up to `index`, until enough do. Blocks.
pub(in crate::coordinator) fn others_have(
    coordinator: &Coordinator,
    snapshot: &SnapshotHeader,
    Index(index): Index,
    source: &mut dyn SnapshotSource,
) -> Others {
    let (Some(net), Ok(membership)) =
        (coordinator.parts.net.get(), Membership::decode(&snapshot.membership))
    else {
        return Others::default();
    };
    let mut confirms = |member: &&Member| {
        let question = PeerRequest::HasApplied { node: member.id.0.to_string(), index };
        (0..CONFIRM_ATTEMPTS).any(|attempt| {
            std::thread::sleep(CONFIRM_INTERVAL * attempt);
            source.keep_alive();
            matches!(
                net.call_wait(&member.address, question.clone(), CALL_TIMEOUT),
                Ok(CallAnswer::Done)
            )
        })
    };
    let others =
        || membership.members().iter().filter(|it| *it.id.0 != *coordinator.settings.node_id);
    let is_voter = |it: &&Member| it.suffrage == Suffrage::Voter;
    let quorum = membership.quorum();
    let voters = others().filter(is_voter).filter(&mut confirms).take(quorum).count();
    let are_quorum = voters == quorum;
    // Only a sole voter is a quorum and yet too few.
    let lacking = if are_quorum { COPIES_MIN.saturating_sub(voters) } else { 0 };
    let replicas = others().filter(|it| !is_voter(it)).filter(confirms).take(lacking).count();
    Others { are_quorum, count: voters + replicas }
}

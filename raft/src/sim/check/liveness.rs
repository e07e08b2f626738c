//! After all faults are repaired, the cluster must recover in bounded time: one leader, all nodes
//! agree with it, and writes succeed. Nothing that a client has observed may be lost.

use super::super::world::World;
use super::violated;
use crate::{Index, Standing, Suffrage};

const CHECKER: &str = "liveness after healing";

/// The simulated time that the cluster may need.
pub(in crate::sim) const LIMIT_MS: u64 = 40_000;

/// Returns what is not right yet, or `None`.
pub(in crate::sim) fn missing(world: &World) -> Option<String> {
    let Some(leader) = world.leader() else { return Some("no leader".into()) };
    let replica = world.replica(leader)?;
    if replica.commit() != replica.last().index {
        return Some(format!(
            "{} has committed {} of {}",
            replica.id(),
            replica.commit(),
            replica.last()
        ));
    }
    let (_, membership) = replica.membership()?;
    if let Some(node) =
        world.nodes.iter().find(|node| node.wanted.is_some() != membership.get(&node.id).is_some())
    {
        return Some(format!("{} is to be {:?}", node.id, node.wanted));
    }
    for member in membership.members() {
        let at = world.index_of(&member.id);
        let node = &world.nodes[at];
        if member.address != node.address {
            return Some(format!(
                "{} lives at {}, not at {}",
                member.id, node.address, member.address
            ));
        }
        let reported = world.replica(at).map_or(Standing::Unknown, crate::Replica::standing);
        if reported != Standing::Member(member.suffrage) {
            return Some(format!("{} takes itself for {reported:?}", member.id));
        }
        if node.incarnation != member.incarnation || member.suffrage == Suffrage::Learner {
            return Some(format!(
                "{} is not what it was in the membership, or did not catch up",
                member.id
            ));
        }
        if node.machine.state.applied != replica.last() {
            return Some(format!(
                "{} has applied {}, not {}",
                member.id,
                node.machine.state.applied,
                replica.last()
            ));
        }
    }
    None
}

pub(in crate::sim) fn fail_liveness(what: &str, world: &World) -> ! {
    violated(CHECKER, format!("{what}\n{}", world.describe()))
}

/// All members have the same state, and it holds what clients know.
pub(in crate::sim) fn check_end(world: &World) {
    let Some(leader) = world.leader() else { return };
    let Some((_, membership)) = world.replica(leader).and_then(|r| r.membership()) else { return };
    let state = &world.nodes[leader].machine.state;
    for member in membership.members() {
        let other = &world.nodes[world.index_of(&member.id)].machine.state;
        if other.hash != state.hash || other.lists != state.lists {
            violated(
                "divergence",
                format!("{} and n{leader} differ at {}", member.id, state.applied),
            );
        }
    }
    for (key, list) in state.lists.iter().enumerate() {
        if list.len() < world.checks.linear.known(key) {
            violated(
                "acknowledged is kept",
                format!("list {key} lost values that clients know of"),
            );
        }
    }
    assert!(state.applied.index > Index(0), "something was committed");
}

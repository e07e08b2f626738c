//! While a leader has a lease, no later term has had a leader. That includes a leader that is
//! paused and may serve a read as soon as it runs again. It holds only while all clocks are steady.

use super::violated;
use crate::Term;
use crate::sim::node::Node;

/// `elected` is the highest term that has had a leader.
pub(in crate::sim) fn check(nodes: &[Node], elected: Term, now_us: u64) {
    for node in nodes {
        let Some(replica) = node.process.as_ref().map(|process| &process.replica) else { continue };
        let term = replica.term();
        if term < elected
            && node.clock.local_us(now_us) / 1000 < replica.lease_until_ms()
            && nodes.iter().all(|node| node.clock.is_steady(now_us))
        {
            let id = &node.id;
            violated(
                "lease",
                format!("{id} has a lease in term {term}, but {elected} has a leader"),
            );
        }
    }
}

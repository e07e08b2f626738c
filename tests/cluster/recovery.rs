//! `peers.json` on all nodes, of which some have lost their volumes.
//! `src/replica/sim/scripts/recovery.rs` has more cases.

use crate::support::group::{Group, local_rows};
use serde_json::json;

#[test]
fn empty_nodes_wait_for_the_survivors_and_get_their_data() {
    let mut group = Group::for_failover("recovery-empty", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    let join = format!("-join={}", [0, 1, 2].map(|at| group.raft_address(at)).join(","));
    (0..3).for_each(|at| group.replan(at, &[&join, "-bootstrap-expect=3"]));
    for lost in [&[0, 1][..], &[2]] {
        group.lose_volumes(lost);
        for at in lost {
            group.spawn(*at);
            group.node(*at).wait_for_log("has no data");
        }
        (0..3).filter(|at| !lost.contains(at)).for_each(|at| group.spawn(at));
        group.nodes.iter_mut().flatten().for_each(|node| node.wait_ready());
        group.wait_voters(3);
        group.assert_equal_copies(&["t"]);
        assert_eq!(local_rows(group.node(lost[0]), "t"), json!([[1]]));
        assert!(!group.data(lost[0]).join("raft/peers.json").exists());
    }
}

//! Wall clocks that jump.

use super::kit::cluster;
use crate::coordinator::{Consistency, RequestOptions};
use crate::sim::client::options;
use crate::sim::world::Setup;

const DECADE_S: i64 = 3650 * 24 * 3600;

#[test]
fn writes_follow_a_clock_that_jumps_and_no_idempotency_key_expires() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    world.write(node, "CREATE TABLE once(n); INSERT INTO t VALUES(unixepoch())");
    let keyed =
        RequestOptions { idempotency_key: Some(b"k"[..].into()), ..options(Consistency::Weak) };
    for error_s in [0, DECADE_S, 0] {
        world.hosts[node].clock.wall_error_us = error_s * 1_000_000;
        let first = world.read(node, Consistency::None, "SELECT max(rowid) + 1 FROM t")[0];
        // Old keys are removed at every 256th entry.
        (0..260).for_each(|_| drop(world.write(node, "INSERT INTO t VALUES(unixepoch())")));
        let sql = format!("SELECT n - (SELECT n FROM t LIMIT 1) FROM t WHERE rowid >= {first}");
        let ahead_s = world.read(node, Consistency::None, &sql);
        assert!(ahead_s.iter().all(|it| (it - error_s).abs() < 60), "{error_s}: {ahead_s:?}");
        let write = world.execute(node, &["INSERT INTO once VALUES(1)"], keyed.clone());
        assert_eq!(world.rowid(write), 1);
        assert_eq!(world.read(node, Consistency::Strong, "SELECT count(*) FROM once"), [1]);
    }
}

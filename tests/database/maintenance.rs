//! VACUUM and optimize run as log entries when they are due, and their times survive a restart.
//!
//! Prevents: a node that never runs maintenance because it is restarted more often than the
//! interval, and a node that runs it at once after every start.

use crate::support::fault::shift_clock;
use crate::support::{Launch, Node, TempDir, poll};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const HOUR_S: i64 = 3600;

fn last_vacuum(node: &Node) -> Option<String> {
    let reply = node.client().get("/status").expect("an answer");
    reply.json()["store"]["auto_vacuum"]["last_vacuum"].as_str().map(str::to_owned)
}

#[test]
fn vacuum_and_optimize_run_through_the_log_and_their_times_are_stored() {
    let dir = TempDir::new("maintenance");
    let data = dir.path().join("data");
    let mut node = Node::start(&data, &["-auto-vacuum-int=1s", "-auto-optimize-int=1s"]);
    node.execute(
        r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1), (2)", "DELETE FROM t WHERE x = 1"]"#,
    );
    poll("both jobs", Duration::from_secs(30), || {
        (node.counter("store", "num_auto_vacuums") >= 1
            && node.counter("store", "num_auto_optimizes") >= 1)
            .then_some(())
    });
    assert_eq!(
        node.counter("store", "num_auto_vacuums_failed")
            + node.counter("store", "num_auto_optimizes_failed"),
        0
    );
    let vacuumed = last_vacuum(&node).expect("the time of the last VACUUM");
    node.kill9();

    // With a long interval, nothing is due, because the times of the last runs are stored.
    let node = Node::start(&data, &["-auto-vacuum-int=1h", "-auto-optimize-int=1h"]);
    let kept = last_vacuum(&node).expect("the time survives a restart");
    assert!(kept >= vacuumed, "{kept} after {vacuumed}");
    assert_eq!(node.rows("SELECT x FROM t"), vec![vec![serde_json::json!(2)]]);
    assert_eq!(
        node.counter("store", "num_auto_vacuums") + node.counter("store", "num_auto_optimizes"),
        0
    );
}

fn wait_for(node: &Node, name: &str, at_least: u64) {
    poll(name, LIMIT, || (node.counter("store", name) >= at_least).then_some(()));
}

#[test]
fn maintenance_intervals_continue_across_a_restart() {
    let dir = TempDir::new("maintenance-restart");
    let data = dir.path().join("data");
    let mut node = Node::start(&data, &["-auto-optimize-int=0s"]);
    node.execute(r#"["CREATE TABLE t(a, b)", "CREATE INDEX t_a ON t(a)", "INSERT INTO t VALUES(1, 2), (3, 4)"]"#);
    assert_eq!(node.counter("store", "num_auto_optimizes"), 0);
    assert_eq!(node.terminate().code, Some(0));
    // The database is older than the interval, but the process is not.
    let flags = ["-auto-optimize-int=24h", "-auto-vacuum-int=24h"];
    let later = shift_clock(Launch::new(&data, &flags), 25 * HOUR_S);
    let mut node = later.start();
    wait_for(&node, "num_auto_vacuums", 1);
    wait_for(&node, "num_auto_optimizes", 1);
    assert!(last_vacuum(&node).is_some());
    assert_eq!(
        node.number("SELECT count(*) FROM sqlite_stat1"),
        1,
        "the first optimize analyses every table"
    );
    assert_eq!(node.terminate().code, Some(0));

    // Both have run. Each round checks VACUUM first, so two VACUUM runs prove one complete round.
    let flags = ["-auto-optimize-int=24h", "-auto-vacuum-int=1s"];
    let mut node = shift_clock(Launch::new(&data, &flags), 25 * HOUR_S).start();
    wait_for(&node, "num_auto_vacuums", 2);
    assert_eq!(
        node.counter("store", "num_auto_optimizes"),
        0,
        "optimize had already run before the restart"
    );
    assert_eq!(node.terminate().code, Some(0));

    // A day later, maintenance is due for the second time.
    let flags = ["-auto-optimize-int=24h"];
    let node = shift_clock(Launch::new(&data, &flags), 50 * HOUR_S).start();
    wait_for(&node, "num_auto_optimizes", 1);
}

//! Reads that come from the shared page cache are never stale, whatever happens to the files.

use crate::support::databases::{load, made};
use crate::support::group::{Group, LIMIT, execute_until_done};
use crate::support::http::Client;
use crate::support::{Rng, poll, seeds};
use ferrolite_sqlite::{Access, Connection};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

const ROWS: u64 = 200;
const READ: &str = r#"["SELECT count(*), min(version), max(version) FROM t"]"#;

/// All such databases have the same pages at the same places, and the same counters.
fn database(version: u64) -> Vec<u8> {
    made(&format!(
        "CREATE TABLE other(x); CREATE TABLE t AS
         WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT {ROWS})
         SELECT {version} AS version, zeroblob(500) FROM s"
    ))
}

/// The version of all rows. `None`: the node cannot serve the read now.
fn read(client: &mut Client) -> Option<u64> {
    let reply = client.post("/db/query?level=linearizable", READ).ok()?;
    let json = Some(reply).filter(|reply| reply.status == 200)?.json();
    let row = json["results"][0]["values"][0].as_array()?;
    assert!(row[0] == ROWS && row[1] == row[2], "parts of two states: {json}");
    row[1].as_u64()
}

/// Changes a follower behind its back, so that it gets a snapshot while it runs.
fn replace_a_follower(group: &Group) {
    let victim = group.follower();
    let repairs = || group.node(victim).log().matches("installed a snapshot").count();
    let before = repairs();
    let path = group.data(victim).join("db.sqlite");
    let connection = Connection::open(&path, Access::ReadWrite, None).expect("a database");
    connection.set_busy_timeout_ms(60_000);
    connection.execute("INSERT INTO other VALUES(1)").expect("a write");
    drop(connection);
    poll("a repair", LIMIT, || {
        let _ = group.node(group.leader()).client().post("/verify", "");
        (repairs() > before).then_some(())
    });
}

#[test]
fn no_read_is_stale_across_checkpoints_loads_and_snapshots() {
    seeds(0..1).for_each(read_beside_changes);
}

fn read_beside_changes(seed: u64) {
    println!("seed {seed}");
    let flags = ["-raft-snap=5", "-raft-snap-int=100ms", "-raft-snap-wal-size=65536"];
    let group = Group::start("cluster-cached-reads", 3, &flags);
    let load_version = |version| {
        let leader = || group.node(group.leader());
        poll("a load", LIMIT, || {
            (load(leader(), "", &[], &database(version)).status == 200).then_some(())
        });
    };
    load_version(100);
    let (acknowledged, is_done) = (AtomicU64::new(100), AtomicBool::new(false));
    let seen = [0; 3].map(AtomicU64::new);
    let write = || {
        let mut rng = Rng::new(seed);
        let (load_at, snapshot_at) = (101 + rng.below(25), 101 + rng.below(25));
        for version in 101..126 {
            if version == load_at || rng.below(10) == 0 {
                load_version(version);
            } else {
                let update = format!("UPDATE t SET version = {version}");
                execute_until_done(group.node(rng.index(3)), &update);
            }
            acknowledged.store(version, SeqCst);
            let is_read = || seen.iter().all(|seen| seen.load(SeqCst) == version);
            poll("all nodes to read it", LIMIT, || is_read().then_some(()));
            if version == snapshot_at {
                replace_a_follower(&group);
            }
        }
    };
    std::thread::scope(|scope| {
        for (at, seen) in seen.iter().enumerate() {
            let (mut client, acknowledged, is_done) =
                (group.node(at).client(), &acknowledged, &is_done);
            scope.spawn(move || {
                while !is_done.load(SeqCst) {
                    let oldest = acknowledged.load(SeqCst);
                    if let Some(version) = read(&mut client) {
                        assert!(version >= oldest, "node {at} has read {version} after {oldest}");
                        seen.store(version, SeqCst);
                    }
                    std::thread::sleep(std::time::Duration::from_millis(2));
                }
            });
        }
        let written = scope.spawn(write).join();
        is_done.store(true, SeqCst);
        written.expect("all versions are written and read");
    });
}

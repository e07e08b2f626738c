//! Point-in-time recovery of a cluster under faults, and of an archive that was out of reach.

use crate::support::databases::load;
use crate::support::fault::hold_writes;
use crate::support::group::{Group, LIMIT, execute_until_done, status};
use crate::support::moments::{Seen, applied, compare, configure, look, place, wait_until_sent};
use crate::support::rng::Rng;
use crate::support::script::{SCHEMA, extraordinary, ordinary};
use crate::support::{TempDir, poll, seed};
use ferrolite_services::backup::continuous::catalog::{BadObjects, Catalog, Moment};
use ferrolite_services::backup::continuous::fingerprint::Fingerprint;
use ferrolite_sqlite::{Access, Connection};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Small files of the log, so that it is dropped early.
const SHORT_LOG: [&str; 4] = [
    "-raft-snap=50",
    "-raft-snap-int=100ms",
    "-raft-snap-wal-size=0",
    "-raft-wal-segment-size=65536",
];

/// Kinds of events in the test with faults.
const KINDS: u64 = 8;

/// Swaps two names at once. Between two renames, a node could make its destination anew.
fn exchange(one: &Path, other: &Path) {
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).expect("both are there");
}

/// Whether the node has applied everything that any node has.
fn has_all(group: &Group, at: usize) -> bool {
    let applied = |node| status(node, "store.raft.applied_index").as_u64();
    let newest = group.nodes.iter().flatten().filter_map(applied).max();
    applied(group.node(at)) == newest
}

fn write_some(group: &Group, dice: &mut Rng) {
    let running: Vec<_> = group.nodes.iter().flatten().collect();
    let node = running[dice.below(running.len() as u64) as usize];
    let statements: Vec<String> = (0..=dice.below(4))
        .map(|_| if dice.below(100) < 6 { extraordinary(dice) } else { ordinary(dice) })
        .collect();
    // Without a leader there may be an error: then nothing was written, or it was.
    let mut client = node.client().with_timeout(Duration::from_secs(10));
    let _ = client.post("/db/execute?timeout=2s", &json!(statements).to_string());
}

/// The copies of the database that are at the place, or on their way there: their indexes and ids.
fn copies(dir: &Path) -> BTreeSet<String> {
    let names = |path: PathBuf| std::fs::read_dir(path).into_iter().flatten().flatten();
    let clusters = names(dir.join("pages"));
    let copies = clusters.flat_map(|cluster| names(cluster.path()));
    copies.map(|copy| copy.file_name().to_string_lossy().into_owned()).collect()
}

fn is_complete(dir: &Path, copy: &str) -> bool {
    let (index, id) = copy.split_once('-').expect("an index and an id");
    let clusters = std::fs::read_dir(dir.join("bases")).into_iter().flatten().flatten();
    let mut bases = clusters.flat_map(|it| std::fs::read_dir(it.path()).into_iter().flatten());
    bases.any(|base| {
        let name = base.expect("an entry").file_name().to_string_lossy().into_owned();
        name.starts_with(index) && name.contains(id)
    })
}

/// Kills the leader as soon as the first part of a new copy has arrived. Returns the leader, and
/// whether the copy stays incomplete.
fn kill_during_upload(group: &mut Group, dir: &Path) -> (usize, bool) {
    let (leader, before) = (group.leader(), copies(dir));
    execute_until_done(group.node(leader), "INSERT INTO plain(a) VALUES('new')");
    let end = Instant::now() + LIMIT;
    loop {
        let new = copies(dir).difference(&before).next().cloned();
        if let Some(copy) = new {
            group.kill(leader);
            return (leader, !is_complete(dir, &copy));
        }
        assert!(Instant::now() < end, "no copy is made");
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// Changes a row of a node behind its back. The nodes notice it, and the node gets a copy of
/// another one. (The log is kept for the backups, so a node that was away needs no copy.)
fn replace_a_copy(group: &mut Group) {
    let victim = group.follower();
    let before = set_aside(group);
    // If the node still had to load a file, that would replace the wrong row.
    poll("the node to have everything", LIMIT, || has_all(group, victim).then_some(()));
    group.stop(victim);
    let path = group.data(victim).join("db.sqlite");
    let connection = Connection::open(&path, Access::ReadWrite, None).expect("a database");
    connection.execute("INSERT INTO bulk VALUES('wrong')").expect("nobody else uses it");
    drop(connection);
    group.restart(victim);
    let verify = || {
        let reply = group.node(group.leader()).client().post("/verify", "").ok()?;
        let report = Some(reply).filter(|reply| reply.status == 200)?.json();
        (report["missing"] == json!([])).then_some(report)
    };
    // A check that the leader has begun by itself may find it before any of ours.
    poll("the wrong copy to be replaced", LIMIT, || {
        let report = verify()?;
        let is_equal = report["equal"] == json!(true);
        let diverged = if is_equal { json!([]) } else { json!([format!("n{}", victim + 1)]) };
        assert_eq!(report["diverged"], diverged, "{report}");
        is_equal.then_some(())
    });
    let repaired = Vec::from_iter(set_aside(group).difference(&before).map(|(node, _)| *node));
    assert_eq!(repaired, [victim]);
}

/// The databases that repairs have replaced, each with its node.
fn set_aside(group: &Group) -> BTreeSet<(usize, String)> {
    let names = |at| std::fs::read_dir(group.data(at)).expect("a data directory").flatten();
    let all = (0..group.nodes.len()).flat_map(|at| names(at).map(move |it| (at, it.file_name())));
    let all = all.map(|(at, name)| (at, name.to_string_lossy().into_owned()));
    all.filter(|(_, name)| name.starts_with("diverged-")).collect()
}

/// `FERROLITE_MOMENTS` is the number of moments; the default takes seconds.
#[test]
fn every_moment_of_a_cluster_under_faults_can_be_restored() {
    let moments = std::env::var("FERROLITE_MOMENTS").ok().and_then(|text| text.parse().ok());
    let moments: usize = moments.unwrap_or(40);
    let mut dice = Rng::new(seed(11));
    let scratch = TempDir::new("any-moment");
    let (flag, dir) = configure(scratch.path(), &json!({"base_interval": "2s"}));
    let flags: Vec<&str> = SHORT_LOG.into_iter().chain([flag.as_str()]).collect();
    let mut group = Group::start("any-moment-nodes", 3, &flags);
    group.node(0).execute(&json!(SCHEMA).to_string());
    // A copy has several parts.
    let bulk = "INSERT INTO bulk VALUES(randomblob(700000)), (randomblob(700000))";
    group.node(0).execute(&json!(["CREATE TABLE bulk(x)", bulk]).to_string());
    let oldest = applied(&group);
    wait_until_sent(&group, oldest);
    let (mut seen, mut leaders, mut loads, mut cut, mut copied) = (Seen::new(), 0, 0, 0, 0);
    let mut older = None;
    for round in 0.. {
        if seen.len() >= moments && round >= KINDS {
            break;
        }
        for _ in 0..dice.between(3, 12) {
            write_some(&group, &mut dice);
            let at = dice.below(3) as usize;
            // The next entry may be a VACUUM. It changes rowids before it counts as applied.
            if dice.below(3) == 0 && has_all(&group, at) {
                look(&group.data(at), &mut seen);
            }
        }
        // Everything happens once at least.
        match if round < KINDS { round } else { dice.below(2 * KINDS) } {
            // It may be sending just now.
            0 => {
                let leader = group.leader();
                group.kill(leader);
                (0..3).for_each(|_| write_some(&group, &mut dice));
                group.restart(leader);
                leaders += 1;
            }
            // It is so far behind afterwards that it needs a copy.
            1 => {
                let follower = group.follower();
                group.kill(follower);
                (0..60).for_each(|_| write_some(&group, &mut dice));
                group.restart(follower);
            }
            // The whole database is replaced, by what it holds or by what it has held.
            2 | 6 => {
                // The leader may have just changed.
                poll("a load", LIMIT, || {
                    let node = group.node(group.leader());
                    let backup = node.client().get("/db/backup").ok()?;
                    let backup = Some(backup).filter(|reply| reply.status == 200)?.body;
                    let loaded = older.as_ref().unwrap_or(&backup);
                    let is_loaded = load(node, "", &[], loaded).status == 200;
                    older = Some(backup);
                    is_loaded.then_some(())
                });
                loads += 1;
            }
            3 => {
                let _ = group.node(group.leader()).client().post("/leader", "");
                leaders += 1;
            }
            4 => {
                let (leader, is_cut) = kill_during_upload(&mut group, &dir);
                group.restart(leader);
                leaders += 1;
                cut += usize::from(is_cut);
            }
            5 => {
                replace_a_copy(&mut group);
                copied += 1;
            }
            7 => {
                let node = group.node(group.leader());
                for sql in [
                    "CREATE TABLE IF NOT EXISTS made(x DEFAULT (random()))",
                    "CREATE TRIGGER IF NOT EXISTS copied AFTER INSERT ON made BEGIN
                       INSERT INTO doc VALUES(new.x, datetime('now')); END",
                    "INSERT INTO made DEFAULT VALUES",
                    "VACUUM",
                    "DROP TABLE IF EXISTS made",
                ] {
                    execute_until_done(node, sql);
                }
            }
            _ => {}
        }
    }
    let last = applied(&group);
    execute_until_done(group.node(group.leader()), "INSERT INTO plain(a) VALUES('last')");
    wait_until_sent(&group, last.next());
    let compared = compare(&dir, &seen, oldest);
    println!(
        "{compared} moments are equal, with {leaders} changes of leaders, {cut} copies cut off, {loads} loads, {copied} copies between nodes, {last} entries"
    );
    assert!(compared >= moments * 3 / 4, "{compared} of {moments}");
}

/// The place is gone while it gets a copy of the database, for longer than the log can be kept.
#[test]
fn backups_begin_again_after_the_log_was_dropped() {
    let scratch = TempDir::new("any-moment-dropped");
    let (flag, dir) = configure(scratch.path(), &json!({}));
    let flags: Vec<&str> = SHORT_LOG.into_iter().chain([flag.as_str()]).collect();
    let mut group = Group::start("any-moment-dropped-nodes", 1, &SHORT_LOG);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(0)"]"#);
    group.stop(0);
    group.replan(0, &flags);
    let hold = scratch.path().join("hold");
    std::fs::write(&hold, "").expect("it can be written");
    let (launch, held) = hold_writes(group.launches[0].clone(), "/pages/", &hold);
    group.nodes[0] = Some(launch.start());
    poll("a part of the copy", LIMIT, || held.fired());
    let aside = scratch.path().join("aside");
    std::fs::write(&aside, "not a directory").expect("the name is free");
    exchange(&dir, &aside);
    std::fs::remove_file(&hold).expect("it is there");

    let text = "x".repeat(8_000_000);
    let body = json!([["UPDATE t SET x = length(?) WHERE rowid = 1", text]]).to_string();
    for _ in 0..36 {
        group.node(0).execute(&body);
    }
    exchange(&dir, &aside);
    let breaks = || (group.node(0).counter("archive", "num_breaks") > 0).then_some(());
    poll("the gap to be noticed", LIMIT, breaks);
    let mut seen = Seen::new();
    group.node(0).execute(r#"["CREATE TABLE later(x)"]"#);
    look(&group.data(0), &mut seen);
    let last = applied(&group);
    wait_until_sent(&group, last);
    poll("a copy behind the gap", LIMIT, || {
        let place = place(&dir);
        let catalog = Catalog::read(&*place.storage).expect("the place answers");
        let (_, backups) = catalog.clusters.first_key_value()?;
        let rules = [Fingerprint::now(false).expect("SQLite tells its options").digest()];
        backups.plan(Moment::Index(last), &rules, &BadObjects::new()).ok()
    });
    assert_eq!(compare(&dir, &seen, last), 1);
}

/// A place that is gone holds up nothing, and later it has everything, whoever leads meanwhile.
#[test]
fn a_place_that_is_gone_for_a_while_misses_nothing() {
    let scratch = TempDir::new("any-moment-gone");
    let (flag, dir) = configure(scratch.path(), &json!({}));
    let flags: Vec<&str> = SHORT_LOG.into_iter().chain([flag.as_str()]).collect();
    let group = Group::start("any-moment-gone-nodes", 3, &flags);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    let oldest = applied(&group);
    wait_until_sent(&group, oldest);

    let aside = scratch.path().join("aside");
    std::fs::write(&aside, "not a directory").expect("the name is free");
    exchange(&dir, &aside);
    let mut seen = Seen::new();
    for n in 0..300 {
        execute_until_done(group.node(0), "INSERT INTO t(x) VALUES(hex(randomblob(1000)))");
        if n % 30 == 0 {
            look(&group.data(0), &mut seen);
            let _ = group.node(group.leader()).client().post("/leader", "");
            // Each leader finds out that the place is gone.
            let leader = || status(group.node(group.leader()), "continuous_backups.error");
            poll("the leader to try", LIMIT, || leader().is_string().then_some(()));
        }
    }
    let failure = poll("the status to tell of it", LIMIT, || {
        let failure = status(group.node(group.leader()), "continuous_backups.error");
        failure.as_str().map(str::to_owned)
    });
    assert!(failure.contains("place"), "{failure}");
    exchange(&dir, &aside);
    wait_until_sent(&group, applied(&group));
    assert_eq!(compare(&dir, &seen, oldest), seen.len());
    let node = group.node(group.leader());
    let backups = status(node, "continuous_backups");
    assert_eq!(backups.get("error"), None, "{backups}");
    assert_eq!(node.counter("archive", "num_breaks"), 0, "the log was dropped too early");
}

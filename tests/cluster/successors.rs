//! Continuous backups go on where the last leader or the last process has stopped, and nothing is
//! missing between them.

use super::old_objects::wait_for_lasting_base;
use crate::support::group::{Group, LIMIT, status};
use crate::support::moments::{Seen, applied, compare, configure, look, place, wait_until_sent};
use crate::support::{TempDir, poll};
use ferrolite_services::backup::continuous::catalog::Catalog;
use raft::Index;
use serde_json::json;

/// Nobody would send the last writes: the next leader is stopping too.
#[test]
fn a_cluster_that_stops_as_a_whole_sends_its_last_writes() {
    let scratch = TempDir::new("last-writes");
    let (flag, dir) = configure(scratch.path(), &json!({"lag": "1h"}));
    let mut group = Group::start("last-writes-nodes", 3, &[flag.as_str()]);
    let copy = |group: &Group| status(group.node(group.leader()), "continuous_backups.copy_index");
    let oldest = poll("the first copy", LIMIT, || copy(&group).as_u64());
    let leader = group.leader();
    group.node(leader).execute(r#"["CREATE TABLE t(x)"]"#);
    let mut seen = Seen::new();
    look(&group.data(leader), &mut seen);
    group.nodes.iter().flatten().for_each(|node| node.signal(libc::SIGTERM));
    for node in group.nodes.iter_mut().flatten() {
        let exit = node.wait_exit();
        assert_eq!(exit.code, Some(0), "{}", exit.log);
    }
    assert_eq!(compare(&dir, &seen, Index(oldest)), 1);
}

/// The node has not even asked the place what it has.
#[test]
fn a_node_that_stops_soon_after_its_start_sends_everything() {
    let scratch = TempDir::new("short-life");
    let (flag, dir) = configure(scratch.path(), &json!({"lag": "1h"}));
    let mut group = Group::start("short-life-nodes", 1, &[flag.as_str()]);
    let mut seen = Seen::new();
    for table in ["first", "second"] {
        group.node(0).execute(&json!([format!("CREATE TABLE {table}(x)")]).to_string());
        look(&group.data(0), &mut seen);
        group.stop(0);
        let last = *seen.last_key_value().expect("it was just looked at").0;
        assert_eq!(compare(&dir, &seen, last), 1, "the {table} life");
        group.restart(0);
    }
}

/// The last process has not noticed that an object is missing at the place.
#[test]
fn a_gap_does_not_stay_after_a_restart() {
    let scratch = TempDir::new("gap");
    let (flag, dir) = configure(scratch.path(), &json!({}));
    let mut group = Group::start("gap-nodes", 1, &[flag.as_str()]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    let oldest = wait_for_lasting_base(&group);
    let mut seen = Seen::new();
    for table in ["a", "b", "c"] {
        group.node(0).execute(&json!([format!("CREATE TABLE {table}(x)")]).to_string());
        look(&group.data(0), &mut seen);
        wait_until_sent(&group, applied(&group));
    }
    group.stop(0);
    let lost = seen.keys().nth(1).expect("there are three");
    let place = place(&dir);
    let catalog = Catalog::read(&*place.storage).expect("the place answers");
    let segments = catalog.clusters.values().flat_map(|backups| &backups.segments);
    for segment in segments.filter(|it| (it.name.first()..=it.name.last.index).contains(lost)) {
        place.storage.delete(&segment.name.text(), LIMIT).expect("it is there");
    }
    group.restart(0);
    wait_until_sent(&group, applied(&group));
    assert_eq!(compare(&dir, &seen, oldest), 3);
}

/// Where nothing can be deleted, there are soon too many objects.
#[test]
fn the_next_process_does_not_list_the_whole_log() {
    let scratch = TempDir::new("long-log");
    let (flag, dir) = configure(scratch.path(), &json!({}));
    let mut group = Group::start("long-log-nodes", 1, &[flag.as_str()]);
    wait_until_sent(&group, applied(&group));
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    wait_until_sent(&group, applied(&group));
    group.stop(0);
    let mut clusters = std::fs::read_dir(dir.join("log")).expect("there are objects");
    let log = clusters.next().expect("there is one cluster").expect("an entry").path();
    // Whoever lists this link to itself gets an error.
    let old = log.join("0000000000000000");
    std::fs::create_dir(&old).expect("no copy has this index");
    std::os::unix::fs::symlink("link", old.join("link")).expect("the directory is new");
    group.restart(0);
    wait_until_sent(&group, applied(&group));
}

/// The process that has made the copy ended before it could try it out.
#[test]
fn the_next_process_tries_out_the_last_copy() {
    let scratch = TempDir::new("untried");
    let (flag, _) = configure(scratch.path(), &json!({"verify": false}));
    let mut group = Group::start("untried-nodes", 1, &[flag.as_str()]);
    wait_until_sent(&group, applied(&group));
    let made = status(group.node(0), "continuous_backups.copy_index");
    group.stop(0);
    configure(scratch.path(), &json!({}));
    group.restart(0);
    let tried = poll("a trial", LIMIT, || {
        let tried = status(group.node(0), "continuous_backups.verified");
        tried["ok"].is_boolean().then_some(tried)
    });
    assert_eq!((&tried["index"], &tried["ok"]), (&made, &json!(true)));
}

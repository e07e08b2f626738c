//! What becomes needless at the place of continuous backups is deleted, and nothing else.

use crate::support::fault::delay_writes;
use crate::support::group::{Group, LIMIT, status};
use crate::support::moments::{Seen, applied, compare, configure, look, place, wait_until_sent};
use crate::support::{Launch, TempDir, poll};
use ferrolite_services::backup::continuous::catalog::Catalog;
use raft::Index;
use serde_json::json;

/// Call it after the first write. A base backup from before that is soon replaced, and segments are
/// never merged across a base backup.
pub fn wait_for_lasting_base(group: &Group) -> Index {
    let written = status(group.node(0), "store.db_applied_index").as_u64().expect("a number");
    poll("a copy with the table", LIMIT, || {
        let copied = status(group.node(0), "continuous_backups.copy_index").as_u64()?;
        (copied >= written).then_some(Index(copied))
    })
}

/// A year of small objects could not be listed.
#[test]
fn small_objects_of_the_log_become_one() {
    let scratch = TempDir::new("any-moment-joined");
    let (flag, dir) = configure(scratch.path(), &json!({"lag": "100ms"}));
    let group = Group::start("any-moment-joined-nodes", 1, &[flag.as_str()]);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    let oldest = wait_for_lasting_base(&group);
    let text = "x".repeat(1_000_000);
    let mut seen = Seen::new();
    for _ in 0..12 {
        group.node(0).execute(&json!([["INSERT INTO t(x) VALUES(?)", text]]).to_string());
        look(&group.data(0), &mut seen);
        wait_until_sent(&group, applied(&group));
    }
    let place = place(&dir);
    poll("fewer objects", LIMIT, || {
        let catalog = Catalog::read(&*place.storage).expect("the place answers");
        let (_, backups) = catalog.clusters.first_key_value()?;
        (backups.segments.len() < 8).then_some(())
    });
    assert_eq!(compare(&dir, &seen, oldest), seen.len());
}

/// Otherwise the place fills with small objects until nobody can list them any more.
#[test]
fn a_place_that_refuses_to_delete_raises_an_alarm() {
    let scratch = TempDir::new("undeleted");
    let (flag, dir) = configure(scratch.path(), &json!({"lag": "100ms"}));
    let group = Group::start("undeleted-nodes", 1, &[flag.as_str()]);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    wait_for_lasting_base(&group);
    group.node(0).execute(r#"["INSERT INTO t VALUES(1)"]"#);
    wait_until_sent(&group, applied(&group));
    let catalog = Catalog::read(&*place(&dir).storage).expect("the place answers");
    let objects = catalog.clusters.values().flat_map(|backups| &backups.segments);
    for object in objects {
        // Not even root can delete a directory like a file.
        let path = dir.join(object.name.text());
        std::fs::remove_file(&path).expect("it is there");
        std::fs::create_dir(&path).expect("the name is free");
    }
    let text = "x".repeat(1_000_000);
    // Reading these objects fails too, and that alarm may come first.
    poll("the alarm", LIMIT, || {
        group.node(0).execute(&json!([["INSERT INTO t VALUES(?)", text]]).to_string());
        wait_until_sent(&group, applied(&group));
        let reply = group.node(0).client().get("/readyz?alarms").expect("an answer");
        let is_raised = reply.text().contains("old objects cannot be deleted: ");
        (reply.status == 503 && is_raised).then_some(())
    });
}

#[test]
fn what_is_too_old_is_deleted_and_the_rest_stays_whole() {
    let scratch = TempDir::new("any-moment-old");
    let times = json!({"base_interval": "1s", "keep": "1s"});
    let (flag, dir) = configure(scratch.path(), &times);
    let mut group = Group::start("any-moment-old-nodes", 1, &[flag.as_str()]);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    let place = place(&dir);
    let mut seen = Seen::new();
    poll("the first copies to be deleted", LIMIT, || {
        group.node(0).execute(r#"["INSERT INTO t(x) VALUES(1)"]"#);
        look(&group.data(0), &mut seen);
        let catalog = Catalog::read(&*place.storage).expect("the place answers");
        let (_, backups) = catalog.clusters.first_key_value()?;
        let (first, old) = (backups.bases.first()?, seen.first_key_value()?.0);
        // Nothing is left of the log before it, apart from what was just being deleted.
        let is_clean = backups.segments.first()?.name.last.index > first.name.applied.index;
        (first.name.applied.index > Index(old.0 + 20) && is_clean).then_some(())
    });
    // From here on nothing expires, however slow the test is.
    group.stop(0);
    configure(scratch.path(), &json!({}));
    group.restart(0);
    for _ in 0..4 {
        group.node(0).execute(r#"["INSERT INTO t(x) VALUES(1)"]"#);
        look(&group.data(0), &mut seen);
    }
    wait_until_sent(&group, applied(&group));
    drop(group);
    let catalog = Catalog::read(&*place.storage).expect("the place answers");
    let (_, backups) = catalog.clusters.first_key_value().expect("there is one cluster");
    let oldest = backups.bases[0].name.applied.index;
    let compared = compare(&dir, &seen, oldest);
    assert!(compared > 3 && compared < seen.len(), "{compared} of {}", seen.len());
}

/// Old copies are deleted only after a newer one has passed its trial.
#[test]
fn copies_that_take_longer_than_their_interval_are_still_tried_out() {
    let scratch = TempDir::new("slow-copies");
    let (flag, _) = configure(scratch.path(), &json!({"base_interval": "1s"}));
    let launch = Launch::new(&scratch.path().join("n1"), &[&flag]);
    let node = delay_writes(launch, "/pages/", scratch.path(), 1100).start();
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    for wanted in 1..=3 {
        let counters = poll("the next copy", 2 * LIMIT, || {
            node.execute(r#"["INSERT INTO t VALUES(1)"]"#);
            let reply = node.client().get("/debug/vars?key=archive").expect("an answer");
            let counters = reply.json()["archive"].take();
            (counters["num_bases"].as_u64()? >= wanted).then_some(counters)
        });
        assert!(counters["num_verifies_ok"].as_u64() >= Some(wanted - 1), "{counters}");
    }
}

//! Backups in a bucket that locks its objects, archives them, or is shared with other programs.

use crate::support::bucket::{Bucket, Object};
use crate::support::destinations::{
    LIMIT, back_up, backups, continuous, now_us, periodic, stamped, wait_for_restore_test, with,
    write,
};
use crate::support::{Node, poll};
use serde_json::json;

fn address(node: &Node) -> String {
    format!("127.0.0.1:{}", node.port())
}

#[test]
fn backups_go_on_in_a_locked_bucket_and_expire_when_their_locks_end() {
    let by_age = json!({"continuous": true, "lag": "100ms", "base_interval": "1s", "keep": "1s"});
    let by_count = json!({"interval": "200ms", "timestamp": true, "keep": 2, "verify": true});
    for (keys, part) in [(by_age, "/pages/"), (by_count, "_db"), (periodic(), "_db")] {
        let (site, bucket) = Bucket::site(&keys);
        bucket.lock().locked_after_us = Some(0);
        // So each upload is repeated, and meets its own object.
        bucket.lock().drops_responses = true;
        let node = site.launch("node").start();
        let has_more_than = |count| {
            back_up(&node, 1);
            (bucket.names(part).len() > count).then_some(())
        };
        poll("several backups", LIMIT, || has_more_than(2));
        let (old, until_us) = (bucket.names(part), now_us());
        poll("younger backups", LIMIT, || has_more_than(old.len() + 2));
        back_up(&node, 7);
        site.run(&["backup-now", &address(&node)]).expect("it has all writes");
        assert_eq!(site.restore(&[]), Ok(7), "{keys}");
        node.wait_for_alarms("no alarms");

        bucket.lock().locked_after_us = Some(until_us);
        poll("the oldest to go", LIMIT, || {
            back_up(&node, 3);
            // A new backup may get the name of one that is deleted.
            let objects = &bucket.lock().objects;
            let mut same_names = old.iter().filter_map(|name| objects.get(name));
            same_names.all(|it| it.stored_us > until_us).then_some(())
        });
        assert_eq!(site.restore(&[]), Ok(3), "{keys}");
    }
}

#[test]
fn only_a_lock_diverts_a_periodic_backup_and_only_while_it_lasts() {
    let (site, bucket) = Bucket::site(&periodic());
    let node = site.launch("node").start();
    back_up(&node, 1);
    bucket.lock().upload_error = Some(("db", "403 No", "AccessDenied"));
    write(&node, 2);
    assert!(site.run(&["backup-now", &address(&node)]).is_err());
    assert!(bucket.names("_db").is_empty());
    bucket.lock().upload_error = None;
    back_up(&node, 3);

    bucket.lock().locked_after_us = Some(0);
    back_up(&node, 4);
    assert!(!bucket.names("_db").is_empty());
    // Nothing is written any more.
    bucket.lock().locked_after_us = None;
    poll("the plain name alone", LIMIT, || bucket.names("_db").is_empty().then_some(()));
    assert_eq!(site.restore(&[]), Ok(4));
}

#[test]
fn joined_segments_go_when_their_locks_end_also_without_keep() {
    let (site, bucket) = Bucket::site(&continuous());
    bucket.lock().locked_after_us = Some(0);
    let node = site.launch("node").start();
    // A hundred are joined, and the first few may precede a base backup.
    while bucket.names("/log/").len() < 140 {
        back_up(&node, 1);
    }
    back_up(&node, 2);
    bucket.lock().locked_after_us = None;
    poll("the small ones to go", LIMIT, || (bucket.names("/log/").len() < 50).then_some(()));
    assert_eq!(site.restore(&[]), Ok(2));
}

#[test]
fn a_periodic_backup_that_is_damaged_after_its_test_lets_no_older_one_expire() {
    let keys = json!({"interval": "100ms", "timestamp": true, "keep": "10s", "verify": true});
    let (site, bucket) = Bucket::site(&keys);
    let node = site.launch("node").start();
    poll("two backups", LIMIT, || {
        wait_for_restore_test(&node, back_up(&node, 1));
        (bucket.names("_db").len() > 1).then_some(())
    });
    bucket.lock().upload_error = Some(("", "403 No", "QuotaExceeded"));
    let names = bucket.names("_db");
    // This bucket has no clock, so the newest backup tells the time.
    bucket.lock().objects.get_mut(&names[0]).expect("it is there").stored_us -= 60_000_000;
    // No list shows this.
    bucket.lock().objects.get_mut(&names[names.len() - 1]).expect("it is there").content.fill(7);
    poll("another test", LIMIT, || {
        let verified = &backups(&node)["verified"];
        (verified["ok"] == false).then_some(())
    });
    assert_eq!(bucket.names("_db"), names);
}

#[test]
fn the_newest_backup_is_replaced_if_it_is_archived_and_only_then() {
    let kinds = [(continuous(), "/pages/"), (continuous(), "/log/"), (continuous(), "db/")];
    for (keys, part) in kinds.into_iter().chain([(with(stamped(), "verify"), "_db")]) {
        let (site, bucket) = Bucket::site(&keys);
        let node = site.launch("node").start();
        wait_for_restore_test(&node, back_up(&node, 1));
        let index = back_up(&node, 3);
        wait_for_restore_test(&node, if part == "_db" { index } else { 0 });
        let copies = || bucket.names(if part == "_db" { part } else { "/pages/" });
        let (old, before) = (bucket.names(part), copies());
        let move_to = |class, is_archived| {
            for (_, object) in bucket.lock().objects.iter_mut().filter(|it| old.contains(it.0)) {
                (object.class, object.is_archived) = (class, is_archived);
            }
        };
        for class in ["STANDARD_IA", "GLACIER_IR", "INTELLIGENT_TIERING"] {
            move_to(class, false);
            site.run(&["backup-now", &address(&node)]).expect("it has all writes");
            assert_eq!(copies(), before, "{part} in {class}");
        }
        // The list stays as it is.
        move_to("INTELLIGENT_TIERING", true);
        poll("another backup", LIMIT, || (copies() != before).then_some(()));
        node.wait_for_alarms("no alarms");
        assert_eq!(site.restore(&[]), Ok(3), "{part}");
        assert!(old.iter().all(|it| bucket.names(part).contains(it)), "nothing is deleted");
    }
}

#[test]
fn commands_list_few_objects_of_other_programs() {
    for keys in [continuous(), periodic(), stamped()] {
        let (site, bucket) = Bucket::site(&keys);
        back_up(&site.launch("node").start(), 2);
        for start in ["1999/", "2026/01/", "2026-01-01-", "20a", "db-uploads/", "db-", "db.log."] {
            let others = (0..5000).map(|it| (format!("{start}{it:04}"), Object::default()));
            bucket.lock().objects.extend(others);
        }
        bucket.lock().listed_rows = 0;
        assert_eq!(site.restore(&[]), Ok(2), "{keys}");
        for command in ["backups", "verify"] {
            site.run(&[command, "backup.json"]).expect(command);
        }
        let rows = bucket.lock().listed_rows;
        assert!(rows < 2000, "{rows} of 35000: {keys}");
    }
}

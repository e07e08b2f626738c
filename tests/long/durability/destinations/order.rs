//! A restore gives the newest data, or lists the choices.

use crate::support::destinations::{
    COUNT, LIMIT, Site, back_up, backed_up, both_kinds, continuous, now, periodic, stamped,
    verified, wait_for_alarm, with, write,
};
use crate::support::fault::Fault;
use crate::support::group::{Group, cluster_id};
use crate::support::{Launch, Node, poll};
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};

#[test]
fn the_newest_backup_is_restored_whatever_the_settings_were() {
    for settings in [[periodic(), stamped(), periodic()], [verified(), continuous(), stamped()]] {
        let site = Site::new(&settings[0]);
        let launch = site.launch("node");
        for (keys, rows) in settings.iter().zip([1, 100, 7]) {
            site.configure(keys);
            back_up(&launch.start(), rows);
            assert_eq!(site.restore(&[]), Ok(rows), "{keys}");
            let copy = site.launch_with(&format!("copy{rows}"), &["-auto-restore"]).start();
            assert_eq!(copy.number(COUNT), i64::from(rows), "{keys}");
        }
    }
}

#[test]
fn rescued_rows_are_newer_than_the_abandoned_history() {
    let site = Site::new(&continuous());
    let mut old = site.launch("old").start();
    let index = back_up(&old, 3).to_string();
    back_up(&old, 0);
    assert_eq!(site.restore_as("rescued", &["-to-index", &index]), Ok(3));
    // The old cluster works while the operator looks at the rescued rows.
    back_up(&old, 1);
    // A strong read is an entry of the log, but no write.
    assert_eq!(old.number(COUNT), 1);
    old.terminate();
    let rescued = site.launch("rescued").start();
    backed_up(&rescued);
    assert_eq!(site.restore(&[]), Ok(3));
    assert_eq!(site.restore(&["-to-time", &now()]), Ok(3));

    // Release 0.1 has not recorded any ancestry.
    std::fs::rename(site.path("nas/db/timelines"), site.path("aside")).expect("it is there");
    assert_eq!(site.restore(&[]), Ok(3));
    std::fs::rename(site.path("aside"), site.path("nas/db/timelines")).expect("it is there");

    let old = old.launch().start();
    back_up(&old, 2);
    assert_eq!(choices(&site), [2, 3]);
    old.wait_for_alarms("a restore would not choose this cluster");
}

#[test]
fn a_cluster_gives_way_to_its_ancestor_only_if_it_never_completed_a_backup() {
    let site = Site::new(&continuous());
    back_up(&site.launch("old").start(), 3);
    let old_bases = site.files("nas/db/bases");
    site.restore_as("new", &[]).expect("a backup");
    let fault =
        Fault { call: "write", path: "/bases/", errno: libc::EIO, sticky: true, short: false };
    let (faulty, armed) = fault.add_to(site.launch("new"), site.dir.path(), 1, true);
    let node = faulty.start();
    poll("the first base backup to fail", LIMIT, || armed.fired());
    drop(node);
    assert_eq!(site.restore(&[]), Ok(3));

    back_up(&site.launch("new").start(), 5);
    assert_eq!(site.restore(&[]), Ok(5));
    for base in site.files("nas/db/bases").iter().filter(|it| !old_bases.contains(it)) {
        std::fs::remove_file(site.path(base)).expect("it is there");
    }
    let said = site.restore(&[]).expect_err("the newest data are lost");
    assert!(said.contains("there is no complete backup of cluster"), "{said}");
}

/// The rows of each backup that a refused restore offers.
pub(super) fn choices(site: &Site) -> Vec<u32> {
    let said = site.restore(&[]).expect_err("it is ambiguous");
    assert!(said.contains("cannot tell which") && !site.path("restored").exists(), "{said}");
    let flags = ["  -cluster", "  -backup", "  -history"];
    let offers = said.lines().filter(|line| flags.iter().any(|flag| line.starts_with(flag)));
    let restore = |line: &str| site.restore(&line.split_whitespace().take(2).collect::<Vec<_>>());
    let mut rows: Vec<_> = offers.map(|line| restore(line).expect(line)).collect();
    rows.sort_unstable();
    rows
}

#[test]
fn each_rebuilt_cluster_replaces_those_before_it() {
    for keys in [stamped(), verified(), continuous()] {
        let site = Site::new(&keys);
        back_up(&site.launch("first").start(), 1);
        for rows in 2..=3 {
            let node = site.rebuild(&format!("node{rows}")).start();
            assert_eq!(node.number(COUNT), i64::from(rows - 1), "{keys}");
            back_up(&node, rows);
            node.wait_for_alarms("no alarms");
        }
        // A copy of the destination has other file times.
        for (name, second) in site.files("nas").iter().rev().zip(2_000_000_000..) {
            let file = std::fs::File::open(site.path(name)).expect("it is there");
            file.set_modified(UNIX_EPOCH + Duration::from_secs(second)).expect("a time");
        }
        assert_eq!(site.restore(&[]), Ok(3), "{keys}");
    }
}

#[test]
fn unrelated_clusters_leave_the_choice_to_the_operator() {
    for keys in [stamped(), continuous()] {
        let site = Site::new(&keys);
        back_up(&site.launch("first").start(), 100);
        let mut second = site.stranger("second").start();
        second.terminate();
        assert_eq!(site.restore(&[]), Ok(100), "an empty cluster does not count");
        let second = second.launch().start();
        back_up(&second, 1);
        second.wait_for_alarms("a restore would not choose this cluster");
        drop(second);
        let exit = site.rebuild("third").spawn().wait_exit();
        assert!(exit.code == Some(1) && exit.log.contains("cannot tell which"), "{}", exit.log);
        assert!(site.run(&["verify", "backup.json"]).is_err_and(|it| it.contains("cannot tell")));
        assert_eq!(choices(&site), [1, 100]);
        // The choice holds from then on.
        back_up(&site.launch("restored").start(), 5);
        assert_eq!(site.restore(&[]), Ok(5), "{keys}");
    }
}

#[test]
fn a_restored_node_that_stops_at_once_has_sent_its_writes() {
    let site = Site::new(&continuous());
    back_up(&site.launch("old").start(), 1);
    site.restore_as("new", &[]).expect("a backup");
    let mut node = site.launch("new").start();
    write(&node, 2);
    node.terminate();
    assert_eq!(site.restore(&[]), Ok(2));
}

#[test]
fn any_member_of_a_restored_cluster_may_make_its_first_backup() {
    for keys in [stamped(), continuous()] {
        let site = Site::new(&keys);
        back_up(&site.launch("old").start(), 1);
        let mut group = Group::plan("restored");
        site.restore_as(group.data(0).to_str().expect("a text"), &[]).expect("a backup");
        group.launches.push(group.launch(0, &[]));
        group.nodes.push(Some(group.launches[0].start()));
        let flag = format!("-auto-backup={}", site.path("backup.json").display());
        group.add(&[&flag]);
        group.add(&[&flag]);
        group.wait_voters(3);
        group.stop(0);
        back_up(group.node(group.leader()), 2);
        assert_eq!(site.restore(&[]), Ok(2), "{keys}");
    }
}

#[test]
fn a_later_backup_that_was_copied_without_its_metadata_is_not_passed_over() {
    let site = Site::new(&continuous());
    let launch = site.launch("node");
    back_up(&launch.start(), 1);
    site.configure(&stamped());
    back_up(&launch.start(), 2);
    std::fs::remove_file(site.path("nas/METADATA.json")).expect("it is there");
    assert_eq!(choices(&site), [1, 2]);
}

#[test]
fn the_source_of_a_restore_at_the_start_can_name_the_cluster() {
    for keys in [stamped(), continuous()] {
        let site = Site::new(&keys);
        let ids = [("first", 100), ("second", 1)].map(|(name, rows)| {
            let node = site.stranger(name).start();
            back_up(&node, rows);
            cluster_id(&node)
        });
        let log = site.rebuild("unsure").spawn().wait_exit().log;
        assert!(ids.iter().all(|id| log.contains(&format!("  cluster={id}"))), "{log}");
        assert!(!log.contains("-cluster "), "{log}");

        let url = format!("file://{}?cluster={}", site.path("nas/db").display(), ids[1]);
        assert_eq!(
            Launch::new(&site.path("url"), &["-auto-restore", &url]).start().number(COUNT),
            1
        );
        site.run(&["verify", &url]).expect("the commands take the same source");

        let name = |id: &str| {
            let mut keys = with(keys.clone(), "continue_if_missing");
            keys["cluster"] = json!(id);
            site.configure(&keys);
        };
        name("first");
        site.refuses_to_rebuild("misspelt", "must be a cluster ID");
        name(&"0".repeat(32));
        site.refuses_to_rebuild("unknown", "there is no complete backup of cluster");
        name(&ids[0]);
        let node = site.rebuild("third").start();
        assert_eq!(node.number(COUNT), 100);
        back_up(&node, 5);
        assert!(node.log().contains("remove \"cluster\" after the restore"), "{}", node.log());
        drop(node);
        site.refuses_to_rebuild("still-pinned", "has continued it");
        assert!(site.restore(&[]).is_err_and(|said| said.contains("has continued it")));
        assert_eq!(site.restore(&["-cluster", &ids[0]]), Ok(100), "the operator means it");
        site.configure(&keys);
        assert_eq!(site.restore(&[]), Ok(5), "{keys}");

        std::fs::remove_dir_all(site.path("nas")).expect("it is there");
        std::fs::create_dir(site.path("nas")).expect("a directory");
        name(&ids[0]);
        site.refuses_to_rebuild("lost", "there are no backups");
    }
}

fn back_up_now(site: &Site, node: &Node) {
    site.run(&["backup-now", &format!("127.0.0.1:{}", node.port())]).expect("a backup");
}

#[test]
fn a_rehearsal_beside_its_running_cluster_never_takes_over() {
    let [stamped, continuous] = both_kinds();
    // With these intervals, the real cluster does not look at the destination by itself.
    for keys in [json!({"interval": "24h"}), stamped, continuous] {
        let site = Site::new(&keys);
        let mut real = site.launch("real").start();
        write(&real, 3);
        back_up_now(&site, &real);
        let mut rehearsal = site.rebuild("rehearsal").start();
        write(&rehearsal, 1);
        back_up_now(&site, &rehearsal);
        real.kill9();
        assert_eq!(choices(&site), [1, 3], "{keys}");

        rehearsal.terminate();
        let rehearsal = rehearsal.launch().start();
        write(&rehearsal, 2);
        back_up_now(&site, &rehearsal);
        assert_eq!(choices(&site), [2, 3], "it runs on alone: {keys}");
        let id = cluster_id(&rehearsal);
        drop(rehearsal);
        site.configure(&with(keys.clone(), "continue_on_failure"));
        site.refuses_to_rebuild("unsure", "cannot tell which");

        site.run(&["backups", "-set-aside", &id, "backup.json"]).expect("it is there");
        assert_eq!(site.restore(&[]), Ok(3), "{keys}");
        let aside = match keys["continuous"] == true {
            true => format!("nas/db/set-aside-{id}"),
            false => format!("nas/set-aside-{id}/db"),
        };
        let aside = format!("file://{}", site.path(&aside).display());
        let copy = Launch::new(&site.path("copy"), &["-auto-restore", &aside]).start();
        assert_eq!(copy.number(COUNT), 2, "{keys}");
    }
}

#[test]
fn a_rehearsal_finds_a_cluster_that_has_moved_and_has_another_key() {
    let [stamped, continuous] = both_kinds();
    for keys in [json!({"interval": "24h"}), stamped, continuous] {
        let site = Site::new(&keys);
        let key = |digit: &str| {
            std::fs::write(site.path(digit), digit.repeat(64)).expect("it can be written");
            format!("-cluster-key={}", site.path(digit).display())
        };
        let mut real = site.launch("real").start();
        write(&real, 3);
        back_up_now(&site, &real);
        real.terminate();
        let mut real = site.launch("real").flag(&key("a")).start();
        back_up_now(&site, &real);
        let rehearsal = site.rebuild("rehearsal").flag(&key("b")).start();
        write(&rehearsal, 1);
        back_up_now(&site, &rehearsal);
        real.kill9();
        assert_eq!(choices(&site), [1, 3], "{keys}");
    }
}

#[test]
fn an_idle_cluster_that_its_rehearsal_cannot_reach_finds_that_itself() {
    let [stamped, continuous] = both_kinds();
    let play = |keys: Value| {
        let site = Site::new(&keys);
        let mut real = site.launch("real").start();
        write(&real, 3);
        back_up_now(&site, &real);
        real.signal(libc::SIGSTOP);
        let rehearsal = site.rebuild("rehearsal").start();
        write(&rehearsal, 1);
        back_up_now(&site, &rehearsal);
        drop(rehearsal);
        assert_eq!(site.restore(&[]), Ok(1), "so far it is a real restore: {keys}");
        real.signal(libc::SIGCONT);
        poll("the choice", LIMIT, || {
            site.restore(&[]).err().filter(|it| it.contains("cannot tell"))
        });
        real.kill9();
        assert_eq!(choices(&site), [1, 3], "{keys}");
    };
    std::thread::scope(|scope| {
        for keys in [json!({"interval": "24h"}), stamped, continuous] {
            scope.spawn(|| play(keys));
        }
    });
}

#[test]
fn a_rehearsal_needs_none_of_the_users_of_its_cluster() {
    let site = Site::new(&continuous());
    let users = site.path("users.json");
    std::fs::write(&users, r#"[{"username": "*", "perms": ["all"]}]"#).expect("it can be written");
    let real = site.launch("real").flag(&format!("-auth={}", users.display())).start();
    poll("a cluster that requires users", LIMIT, || {
        let status = real.client().get("/status").ok()?.text();
        status.contains(r#""requires_users":true"#).then_some(())
    });
    back_up(&real, 3);
    site.restore_as("rehearsal", &[]).expect("a backup");
    assert_eq!(Launch::new(&site.path("rehearsal"), &[]).start().number(COUNT), 3);
}

#[test]
fn a_cluster_that_runs_after_a_rehearsal_stays_a_choice() {
    for keys in [periodic(), stamped(), continuous()] {
        let site = Site::new(&keys);
        back_up(&site.launch("real").start(), 3);
        site.restore_as("rehearsal", &[]).expect("a backup");
        back_up(&site.launch("rehearsal").start(), 1);
        assert_eq!(site.restore(&[]), Ok(1), "so far it is a real restore: {keys}");
        let real = site.launch("real").start();
        poll("the choice", LIMIT, || {
            site.restore(&[]).err().filter(|it| it.contains("cannot tell"))
        });
        real.wait_for_alarms("ferrolite backups -set-aside");
        back_up_now(&site, &real);
        drop(real);
        assert_eq!(choices(&site), [1, 3], "{keys}");
        back_up(&site.launch("rehearsal").start(), 2);
        assert_eq!(choices(&site), [2, 3], "{keys}");
        // The restore of either ends the doubt.
        let restored = site.launch("restored").start();
        back_up(&restored, 5);
        back_up_now(&site, &restored);
        assert_eq!(site.restore(&[]), Ok(5), "{keys}");
    }
}

#[test]
fn only_a_cluster_that_was_restored_from_the_only_backup_overwrites_it() {
    for has_metadata in [true, false] {
        let site = Site::new(&periodic());
        back_up(&site.launch("old").start(), 100);
        if !has_metadata {
            std::fs::remove_file(site.path("nas/METADATA.json")).expect("it is there");
        }
        let read = || std::fs::read(site.path("nas/db")).expect("it is there");
        let only = read();
        let stranger = site.stranger("stranger").start();
        (1..=2).for_each(|rows| _ = back_up(&stranger, rows));
        wait_for_alarm(&stranger, "periodic_backups", "away");
        drop(stranger);
        assert_eq!(choices(&site), [2, 100]);
        assert_eq!(read(), only);

        site.restore_as("heir", &["-backup", "db"]).expect("a backup");
        back_up(&site.launch("heir").start(), 5);
        assert_ne!(read(), only);
        assert_eq!(site.restore(&[]), Ok(5));
    }
}

#[test]
fn a_cluster_from_an_unrelated_file_does_not_overwrite_the_only_backup() {
    for is_automatic in [false, true] {
        let site = Site::new(&json!({"interval": "100ms", "no_compress": true}));
        back_up(&site.launch("other").start(), 1);
        std::fs::rename(site.path("nas/db"), site.path("seed")).expect("it is there");
        std::fs::remove_file(site.path("nas/METADATA.json")).expect("it is there");
        back_up(&site.launch("old").start(), 100);
        std::fs::remove_file(site.path("nas/METADATA.json")).expect("it is there");
        let only = std::fs::read(site.path("nas/db")).expect("it is there");
        let seed = format!("file://{}", site.path("seed").display());
        match is_automatic {
            true => {
                drop(Launch::new(&site.path("new"), &["-auto-restore", &seed]).start().terminate())
            }
            false => drop(site.run(&["restore", &seed, "new"]).expect("a backup")),
        }
        back_up(&site.launch("new").start(), 2);
        assert!(std::fs::read(site.path("nas/db")).ok() == Some(only), "it was overwritten");
        assert_eq!(choices(&site), [2, 100]);
    }
}

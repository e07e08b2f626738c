//! The last backup of a cluster holds every acknowledged write, also those of running members.

use super::on_demand::both_kinds;
use super::*;
use crate::support::fault::hold_writes;
use crate::support::group::execute_until_done;

const INSERT: &str = "INSERT INTO t DEFAULT VALUES";
const FROZEN: &str = "the quorum is about to end";

fn inserts(node: &Node, parameters: &str) -> bool {
    let body = json!([INSERT]).to_string();
    let reply = node.client().post(&format!("/db/execute?{parameters}"), &body);
    reply.is_ok_and(|it| it.status == 200 && !it.text().contains("error"))
}

#[test]
fn the_last_backup_holds_what_a_running_member_has_acknowledged() {
    for (keys, stopping) in both_kinds().into_iter().zip([Group::follower, Group::leader]) {
        let site = Site::new(&keys);
        let flags = [&site.flag("-auto-backup"), "-write-queue-timeout=1h"];
        let mut group = Group::start("freeze", 2, &flags);
        let at = stopping(&group);
        let mut stopping = group.nodes[at].take().expect("it runs");
        let running = group.node(1 - at);
        write(running, 1);
        assert!(inserts(running, "queue"));
        let acknowledged: usize = std::thread::scope(|scope| {
            let writers = ["queue", "timeout=3s"].map(|parameters| {
                let until = std::time::Instant::now() + LIMIT;
                let writes = move |_: &u64| {
                    std::thread::sleep(Duration::from_millis(2));
                    std::time::Instant::now() < until && inserts(running, parameters)
                };
                scope.spawn(move || (0..).take_while(writes).count())
            });
            assert_eq!(stopping.terminate().code, Some(0));
            writers.into_iter().map(|it| it.join().expect("no panic")).sum()
        });
        // The write that has timed out may be there too.
        let restored = site.restore(&[]).expect("a backup") as usize - 2;
        assert!(
            (acknowledged..=acknowledged + 1).contains(&restored),
            "{restored}, {acknowledged}"
        );
    }
}

#[test]
fn a_freeze_ends_by_itself_if_the_quorum_lives_on() {
    let site = Site::new(&both_kinds()[0]);
    let flag = site.flag("-auto-backup");
    let mut group = Group::plan("thaw");
    let hold = site.path("hold");
    let (launch, _) = hold_writes(group.launch(0, &[&flag]), "/nas/", &hold);
    group.nodes.push(Some(launch.start()));
    group.launches.push(launch);
    group.add(&[&flag]);
    group.add(&[&flag]);
    group.wait_voters(3);
    write(group.node(0), 1);
    group.stop(1);
    std::fs::write(&hold, "").expect("a file");
    group.node(2).signal(libc::SIGTERM);
    group.node(0).wait_for_log(FROZEN);
    assert!(!inserts(group.node(0), "queue"));
    poll("a refused write", LIMIT, || (!inserts(group.node(0), "timeout=1s")).then_some(()));
    assert!(group.node(0).number(COUNT) >= 1);
    group.restart(1);
    group.kill(2);
    execute_until_done(group.node(1), INSERT);
    assert!(inserts(group.node(0), "queue&wait"));
}

#[test]
fn a_member_that_is_signalled_during_the_last_backup_commits_into_another_one() {
    let site = Site::new(&both_kinds()[0]);
    let flags = [&site.flag("-auto-backup"), "-http-shutdown-delay=1ms"];
    let mut group = Group::plan("late");
    let hold = site.path("hold");
    let (launch, _) = hold_writes(group.launch(0, &flags), "/nas/", &hold);
    group.nodes.push(Some(launch.start()));
    group.launches.push(launch);
    group.add(&flags);
    group.wait_voters(2);
    write(group.node(0), 1);
    let mut open = crate::hrana::kit::Stream::of(group.node(0));
    open.run("BEGIN IMMEDIATE");
    open.run(INSERT);
    std::fs::write(&hold, "").expect("a file");
    group.node(1).signal(libc::SIGTERM);
    group.node(0).wait_for_log(FROZEN);
    group.node(0).signal(libc::SIGTERM);
    group.node(0).wait_for_log("the port stays open");
    std::fs::remove_file(&hold).expect("it is there");
    open.run("COMMIT");
    for node in group.nodes.iter_mut().flatten() {
        assert_eq!(poll("its exit", LIMIT, || node.try_exit()).code(), Some(0));
    }
    assert_eq!(site.restore(&[]), Ok(2));
}

#[test]
fn a_voter_that_leaves_freezes_nobody_and_the_last_one_makes_the_backup() {
    let site = Site::new(&both_kinds()[0]);
    let flags = [&site.flag("-auto-backup"), "-raft-cluster-remove-shutdown"];
    let mut group = Group::start("leave", 2, &flags);
    group.stop(1);
    write(group.node(0), 2);
    let log = group.nodes[0].as_mut().expect("it runs").terminate().log;
    assert!(!log.contains(FROZEN), "{log}");
    assert_eq!(site.restore(&[]), Ok(2));
}

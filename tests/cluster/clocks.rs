//! Wrong clocks: writes get the right time again, and the operator is told.

use crate::support::fault::shift_clock;
use crate::support::group::{Group, LIMIT, applied, status};
use crate::support::{Launch, Node, TempDir, poll};
use std::time::{Duration, UNIX_EPOCH};

const DECADE_S: i64 = 3650 * 24 * 3600;

fn now_s() -> i64 {
    UNIX_EPOCH.elapsed().expect("the clock is set").as_secs().cast_signed()
}

fn assert_writes_are_ahead(node: &Node, ahead_s: i64) {
    node.execute(r#"["CREATE TABLE IF NOT EXISTS t(at)", "INSERT INTO t VALUES(unixepoch())"]"#);
    let found_s = node.number("SELECT at FROM t ORDER BY rowid DESC") - now_s();
    assert!((found_s - ahead_s).abs() < 600, "{found_s} s ahead, not {ahead_s} s");
}

#[test]
fn writes_follow_a_corrected_clock_but_not_one_that_was_never_set() {
    let dir = TempDir::new("clocks-restart");
    let start = |shift_s| shift_clock(Launch::new(&dir.path().join("n1"), &[]), shift_s).start();
    assert_writes_are_ahead(&start(DECADE_S), DECADE_S);
    for (shift_s, alarm) in [(0, "days behind the last write"), (60 - now_s(), "is not set")] {
        let node = start(shift_s);
        assert_writes_are_ahead(&node, 0);
        node.wait_for_alarms(alarm);
    }
}

#[test]
fn a_jump_raises_an_alarm_and_writes_follow_it() {
    let dir = TempDir::new("clocks-jump");
    let (file, next) = (dir.path().join("shift"), dir.path().join("next"));
    let launch = shift_clock(Launch::new(&dir.path().join("n1"), &[]), 0);
    let node = launch.env("CLOCK_SHIFT_FILE", &file).start();
    for (shift_s, alarm) in [(0, "no alarms"), (DECADE_S, "days ahead of"), (0, "days behind")] {
        std::fs::write(&next, shift_s.to_string()).expect("writable");
        std::fs::rename(&next, &file).expect("writable");
        node.wait_for_alarms(alarm);
        assert_writes_are_ahead(&node, shift_s);
    }
}

#[test]
fn a_leader_with_another_clock_is_reported_and_its_time_ends_with_it() {
    let dir = TempDir::new("clocks-key");
    let key = ferrolite_base::tls::ClusterKey::generate().expect("random numbers");
    std::fs::write(dir.path().join("key"), key.to_line()).expect("writable");
    let flag = format!("-cluster-key={}", dir.path().join("key").display());
    let mut group = Group::plan("clocks-peers");
    group.launches.push(shift_clock(group.launch(0, &[&flag]), DECADE_S));
    group.nodes.push(Some(group.launches[0].start()));
    assert_writes_are_ahead(group.node(0), DECADE_S);
    group.add(&[&flag]);
    group.node(0).wait_for_alarms("days ahead of that of node n2");
    group.node(1).wait_for_alarms("days behind that of node n1");
    group.add(&[&flag]);
    group.wait_voters(3);
    group.stop(0);
    assert_writes_are_ahead(group.node(group.leader()), 0);
    group.replan(0, &[&flag]);
    group.restart(0);
    group.assert_equal_copies(&["t"]);
    group.node(1).wait_for_alarms("no alarms");
}

#[test]
fn a_device_whose_clock_is_not_set_dates_its_writes_by_the_log() {
    let dir = TempDir::new("clocks-outbox");
    let hub = Node::start(&dir.path().join("hub"), &[]);
    hub.execute(r#"["CREATE TABLE t(at)"]"#);
    let follow = format!("-follow=http://127.0.0.1:{}", hub.port());
    let launch = Launch::new(&dir.path().join("van"), &[&follow, "-outbox=1MiB"]);
    let van = shift_clock(launch, 60 - now_s()).start();
    let response = van.client().post("/db/outbox", r#"["INSERT INTO t VALUES(unixepoch())"]"#);
    assert_eq!(response.expect("a response").status, 202);
    poll("the write", LIMIT, || (hub.number("SELECT count(*) FROM t") == 1).then_some(()));
    assert!((hub.number("SELECT at FROM t") - now_s()).abs() < 600);
}

#[test]
fn the_times_of_offline_writes_advance_with_a_clock_that_is_behind() {
    let dir = TempDir::new("clocks-offline");
    let hub = Node::start(&dir.path().join("hub"), &[]);
    hub.execute(r#"["CREATE TABLE t(at)"]"#);
    let follow = format!("-follow=http://127.0.0.1:{}", hub.port());
    let start = |shift_s, flags: &[&str]| {
        let flags = [&[&follow, "-outbox=1MiB"], flags].concat();
        shift_clock(Launch::new(&dir.path().join("van"), &flags), shift_s).start()
    };
    // This member refuses the writes, so that they wait.
    let stranger = Node::start(&dir.path().join("stranger"), &[]);
    let to_stranger = format!("-outbox-to=http://127.0.0.1:{}", stranger.port());
    for shift_s in [-3600, 60 - now_s(), -3600] {
        let van = start(shift_s, &[&to_stranger]);
        for _ in 0..2 {
            let body = r#"["INSERT INTO t VALUES(unixepoch('subsec'))"]"#;
            assert_eq!(van.client().post("/db/outbox", body).expect("a response").status, 202);
            std::thread::sleep(Duration::from_millis(1200));
        }
    }
    let _van = start(-3600, &[]);
    poll("the writes", LIMIT, || (hub.number("SELECT count(*) FROM t") == 6).then_some(()));
    let steps = "SELECT at - lag(at) OVER (ORDER BY rowid) AS step FROM t";
    assert_eq!(hub.number(&format!("SELECT count(*) FROM ({steps}) WHERE step >= 0.9")), 5);
    assert!((hub.number("SELECT unixepoch(min(at), 'unixepoch') FROM t") - now_s()).abs() < 600);
}

#[test]
fn a_device_that_delivers_but_cannot_follow_repeats_no_time_after_a_restart() {
    let dir = TempDir::new("clocks-delivered");
    let hub = Node::start(&dir.path().join("hub"), &[]);
    hub.execute(r#"["CREATE TABLE t(at PRIMARY KEY)"]"#);
    let url = format!("http://127.0.0.1:{}", hub.port());
    let launch = |follow: &str| {
        let (follow, to) = (format!("-follow={follow}"), format!("-outbox-to={url}"));
        let flags = [&follow, "-outbox=1MiB", &to];
        shift_clock(Launch::new(&dir.path().join("van"), &flags), -3600)
    };
    launch(&url).start().terminate();
    // The times that the device counts from the log now lag behind those of the hub.
    std::thread::sleep(Duration::from_secs(2));
    let nobody = format!("http://127.0.0.1:{}", crate::support::node::free_port());
    for _ in 0..3 {
        let mut van = launch(&nobody).start();
        let body = r#"["INSERT INTO t VALUES(CURRENT_TIMESTAMP)"]"#;
        let before = hub.number("SELECT count(*) FROM t");
        assert_eq!(van.client().post("/db/outbox", body).expect("a response").status, 202);
        let arrived = || hub.number("SELECT count(*) FROM t") > before;
        poll("a write with a new time", LIMIT, || arrived().then_some(()));
        van.terminate();
        std::thread::sleep(Duration::from_secs(1));
    }
}

#[test]
fn a_clock_that_was_ahead_for_one_write_does_not_stop_the_time_of_later_ones() {
    for culprit in ["hub", "van"] {
        let dir = TempDir::new("clocks-glitch");
        let set = |name: &str, shift_s: i64| {
            std::fs::write(dir.path().join("next"), shift_s.to_string()).expect("it is writable");
            std::fs::rename(dir.path().join("next"), dir.path().join(name)).expect("it exists");
        };
        let start = |name: &str, flags: &[&str]| {
            let launch =
                shift_clock(Launch::new(&dir.path().join(format!("{name}-data")), flags), 0);
            launch.env("CLOCK_SHIFT_FILE", dir.path().join(name)).start()
        };
        set("hub", 0);
        set("van", -5);
        let hub = start("hub", &[]);
        hub.execute(r#"["CREATE TABLE t(at)", "CREATE TABLE u(n)"]"#);
        let follow = format!("-follow=http://127.0.0.1:{}", hub.port());
        let stranger = Node::start(&dir.path().join("stranger"), &[]);
        let to_stranger = format!("-outbox-to=http://127.0.0.1:{}", stranger.port());
        let van = start("van", &[&follow, "-outbox=1MiB", &to_stranger]);
        let store = |sql: &str| {
            let reply = van.client().post("/db/outbox", &format!("[{sql:?}]"));
            assert_eq!(reply.expect("a response").status, 202);
        };
        for shift_s in [86_400, if culprit == "van" { -5 } else { 0 }] {
            set(culprit, shift_s);
            hub.execute(r#"["INSERT INTO u VALUES(1)"]"#);
            // A reader sees the row a moment before the device takes the time of its entry.
            let arrived = || status(&van, "edge.applied_index").as_u64() >= Some(applied(&hub));
            poll("the hub's write", LIMIT, || arrived().then_some(()));
            store("INSERT INTO u VALUES(2)");
        }
        store("INSERT INTO t VALUES(unixepoch('subsec'))");
        std::thread::sleep(Duration::from_millis(1200));
        store("INSERT INTO t VALUES(unixepoch('subsec'))");
        drop(van);
        let _van = start("van", &[&follow, "-outbox=1MiB"]);
        poll("the writes", LIMIT, || (hub.number("SELECT count(*) FROM t") == 2).then_some(()));
        assert_eq!(hub.number("SELECT max(at) - min(at) >= 1 FROM t"), 1, "{culprit}");
    }
}

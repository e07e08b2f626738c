//! The keys of clients at feature level 4, through the writer.

use super::*;
use crate::Item;
use crate::apply::retries::request_ids::{CLIENT_IDS_MAX, SERVER_IDS_KEPT_ENTRIES};
use crate::integrity::hash;
use crate::tests::{Node, execute, request};
use ferrolite_base::command::{Action, Command, FeatureLevel, Repeat, Settings};
use std::time::Duration;

const TIME_US: i64 = 1_800_000_000_000_000;
const HOUR_US: i64 = 3600 * 1_000_000;

fn plain(time_us: i64, action: Action) -> Command {
    Command { unix_time_us: time_us, seed: 1, action, request: None }
}

fn keyed(key: u64, time_us: i64, action: Action) -> Command {
    let id = RequestId::from_client(format!("{key:036}").as_bytes(), Index(0), &action);
    Command { request: Some(id.unwrap()), ..plain(time_us, action) }
}

fn insert() -> Action {
    execute(&["INSERT INTO t VALUES(1)"])
}

fn budget(keys_max: u64) -> Command {
    plain(
        TIME_US,
        Action::Configure(Settings { keys_max, ..Settings::new(FeatureLevel::FOURTH, false) }),
    )
}

fn node_at(level: FeatureLevel) -> Node {
    let mut node = Node::new();
    node.one(Action::Configure(Settings::new(level, false)));
    node.execute(&["CREATE TABLE t(x)"]);
    node
}

fn apply(node: &mut Node, commands: impl IntoIterator<Item = Command>) -> Vec<Outcome> {
    let first = node.writer.applied().id.index.0 + 1;
    let entry =
        |(command, index)| (LogId { term: Term(1), index: Index(index) }, Item::Command(command));
    let entries: Vec<_> = commands.into_iter().zip(first..).map(entry).collect();
    let outcomes = node.writer.apply_batch(&entries).unwrap();
    node.writer.tidy_up(false).unwrap();
    outcomes
}

fn repeat(node: &mut Node, command: Command) -> Repeat {
    apply(node, [command])[0].repeat
}

fn add_keys(node: &mut Node, keys: Range<u64>, time_us: i64) {
    for first in keys.clone().step_by(1024) {
        let part = first..keys.end.min(first + 1024);
        let outcomes = apply(node, part.map(|key| keyed(key, time_us, Action::Barrier)));
        assert!(outcomes.iter().all(|outcome| outcome.repeat == Repeat::First));
    }
}

/// Asks without an entry, which could remove keys.
fn is_known(node: &mut Node, key: u64) -> bool {
    let result = node.writer.applier.outcome_of_repeat(&keyed(key, 0, Action::Barrier)).unwrap();
    result.is_some_and(|outcome| matches!(outcome.repeat, Repeat::Of(_)))
}

/// Applies enough entries to remove up to `trims` thousand old keys.
fn pass(node: &mut Node, trims: usize, time_us: i64) {
    apply(node, vec![plain(time_us, Action::Barrier); 256 * trims]);
}

fn bytes_on_disk(node: &Node) -> i64 {
    node.integer(&format!(
        "SELECT coalesce(sum(length(value)), 0) FROM sqlite_ferrolite WHERE id >= {ROW_FIRST}"
    ))
}

#[test]
fn a_retry_is_recognised_after_more_keys_than_level_3_keeps() {
    let mut node = node_at(FeatureLevel::FOURTH);
    let first = apply(&mut node, [keyed(0, TIME_US, insert())]).remove(0);
    let keys = CLIENT_IDS_MAX as u64 + 2048;
    add_keys(&mut node, 1..keys, TIME_US + HOUR_US);
    let mut node = node.restart();
    let again = apply(&mut node, [keyed(0, TIME_US + 23 * HOUR_US, insert())]).remove(0);
    assert_eq!(again.repeat, Repeat::Of(LogId { term: Term(1), index: Index(3) }));
    assert_eq!(crate::tests::show(&again), crate::tests::show(&first));
    assert_eq!(node.integer("SELECT count(*) FROM t"), 1);
    assert!((1..keys).step_by(23).chain(keys - 6000..keys).all(|key| is_known(&mut node, key)));
    let retention = node.writer.key_retention();
    assert_eq!((retention.keys, retention.evicted), (keys, 0));
    let reopened = ClientKeys::open(
        node.writer.connection(),
        Store::Daily,
        Budget::of(&node.writer.settings()),
    )
    .unwrap();
    let read = reopened.index.waiting() as u64;
    assert!(read < keys / 50, "a start reads {read} records");
}

#[test]
fn the_budget_removes_the_oldest_keys_and_says_so_until_it_has_capacity() {
    let mut node = node_at(FeatureLevel::FOURTH);
    apply(&mut node, [budget(1000)]);
    add_keys(&mut node, 0..1000, TIME_US);
    pass(&mut node, 1, TIME_US);
    assert!(!node.writer.key_retention().is_cut_short(TIME_US), "it is full, but has lost none");
    let now_us = TIME_US + HOUR_US;
    add_keys(&mut node, 1000..1500, now_us);
    pass(&mut node, 1, now_us);
    let mut node = node.restart();
    assert!((0..1500).all(|key| is_known(&mut node, key) == (key >= 500)));
    let retention = node.writer.key_retention();
    assert_eq!((retention.keys, retention.evicted), (1000, 500));
    assert_eq!(retention.at(now_us), Duration::from_secs(3600));
    assert!(retention.is_cut_short(TIME_US + CLIENT_IDS_KEPT_US - 1));
    assert!(!retention.is_cut_short(TIME_US + CLIENT_IDS_KEPT_US), "they would be gone by now");
    // A client that says since when its key exists is told that the outcome is lost.
    let dated = |index| {
        let id = RequestId::from_client(b"other", Index(index), &insert());
        Command { request: Some(id.unwrap()), ..plain(now_us, insert()) }
    };
    assert_eq!(repeat(&mut node, dated(502)), Repeat::Expired);
    assert_eq!(repeat(&mut node, dated(503)), Repeat::First);
    apply(&mut node, [budget(3000)]);
    assert_eq!(node.writer.settings().keys_max, 3000);
    add_keys(&mut node, 1500..3000, now_us);
    let retention = node.writer.key_retention();
    assert_eq!((retention.keys, retention.is_cut_short(now_us)), (2501, false));
}

#[test]
fn keys_go_after_a_day_and_leave_nothing_behind() {
    let mut node = node_at(FeatureLevel::FOURTH);
    add_keys(&mut node, 0..20_000, TIME_US);
    pass(&mut node, 1, TIME_US + CLIENT_IDS_KEPT_US - 1);
    assert_eq!(node.writer.key_retention().keys, 20_000);
    pass(&mut node, 25, TIME_US + CLIENT_IDS_KEPT_US);
    let retention = node.writer.key_retention();
    assert_eq!((retention.keys, retention.bytes, retention.evicted), (0, 0, 0));
    assert!(bytes_on_disk(&node) < 100, "{}", bytes_on_disk(&node));
    add_keys(&mut node, 0..300, TIME_US + CLIENT_IDS_KEPT_US);
    assert!((0..400).all(|key| is_known(&mut node, key) == (key < 300)));
}

#[test]
fn a_jump_of_the_clock_removes_no_key() {
    let mut node = node_at(FeatureLevel::FOURTH);
    add_keys(&mut node, 0..1, TIME_US);
    pass(&mut node, 2, TIME_US + 400 * CLIENT_IDS_KEPT_US);
    assert!(is_known(&mut node, 0));
    pass(&mut node, SERVER_IDS_KEPT_ENTRIES as usize / 256, TIME_US + 400 * CLIENT_IDS_KEPT_US);
    assert!(!is_known(&mut node, 0), "the time was right after all");
}

#[test]
fn the_keys_of_level_3_survive_the_rise_and_the_ids_of_nodes_stay_as_they_are() {
    let mut node = node_at(FeatureLevel::THIRD);
    add_keys(&mut node, 0..1500, TIME_US);
    let new_rows =
        format!("SELECT count(*) FROM sqlite_ferrolite WHERE id = 11 OR id >= {ROW_FIRST}");
    assert_eq!(node.integer(&new_rows), 0, "the previous release must open this");
    assert_eq!(node.integer("SELECT value = x'0300' FROM sqlite_ferrolite WHERE id = 10"), 1);
    apply(&mut node, [budget(1000)]);
    let id = RequestId::from_server([1; 16], Index(1));
    let forwarded = Command { request: Some(id), ..plain(TIME_US, insert()) };
    apply(&mut node, [forwarded.clone()]);
    assert!(matches!(repeat(&mut node, forwarded), Repeat::Of(_)));
    assert_eq!(node.integer(&new_rows), 0);
    add_keys(&mut node, 1500..2400, TIME_US + HOUR_US);
    let mut node = node.restart();
    assert!((0..2400).all(|key| is_known(&mut node, key)));
    assert_eq!(node.writer.key_retention().keys, 2400);
    pass(&mut node, 2, TIME_US + CLIENT_IDS_KEPT_US);
    assert!((0..2400).all(|key| is_known(&mut node, key) == (key >= 1500)));
}

#[test]
fn the_stored_keys_do_not_depend_on_batches_rollbacks_and_restarts() {
    let mut log = vec![budget(12_000)];
    for n in 0..30_000u64 {
        let action = match n % 997 {
            // Rolls back the entries before it in its batch.
            0 => execute(&["INSERT INTO t VALUES(1)", "ANALYZE"]),
            1 => request(&["SELECT zeroblob(300)"]),
            _ => Action::Barrier,
        };
        let key = if n % 5 == 0 { n * 7919 % (n + 1) } else { n };
        log.push(keyed(key, TIME_US + n as i64, action));
    }
    log.insert(26_000, budget(1000));
    let run = |sizes: &[usize], restarts: bool| {
        let (mut node, mut seen) = (node_at(FeatureLevel::FOURTH), Vec::new());
        for part in log.chunks(6000) {
            let mut rest = part;
            for size in sizes.iter().cycle() {
                let Some(batch) = rest.split_off(..rest.len().min(*size)) else { break };
                if batch.is_empty() {
                    break;
                }
                let outcomes = apply(&mut node, batch.to_vec());
                seen.extend(outcomes.iter().map(|outcome| format!("{:?}", outcome.repeat)));
                if restarts {
                    node = node.restart();
                }
            }
            seen.push(format!("{:?}", hash::of_connection(node.writer.connection()).unwrap()));
        }
        seen
    };
    let expected = run(&[1024], false);
    assert!(expected.iter().filter(|repeat| repeat.starts_with("Of")).count() > 1000);
    assert!(expected == run(&[1, 7, 60], false), "other batches");
    assert!(expected == run(&[700, 129, 1], true), "restarts");
}

#[test]
fn a_key_belongs_to_one_request_and_long_outcomes_have_a_limit() {
    let mut node = node_at(FeatureLevel::FOURTH);
    apply(&mut node, [budget(2000)]);
    let long = |key, time_us| keyed(key, time_us, request(&["SELECT zeroblob(60000)"]));
    for first in (0..1200).step_by(100) {
        apply(&mut node, (first..first + 100).map(|key| long(key, TIME_US)));
    }
    let mut node = node.restart();
    assert!(matches!(repeat(&mut node, long(1100, TIME_US)), Repeat::Of(_)));
    assert!(matches!(repeat(&mut node, long(1120, TIME_US)), Repeat::ResultNotKept(_)));
    assert!(matches!(repeat(&mut node, keyed(0, TIME_US, insert())), Repeat::OtherRequest(_)));
    apply(&mut node, [keyed(5000, TIME_US, insert())]);
    assert!(matches!(repeat(&mut node, keyed(5000, TIME_US, insert())), Repeat::Of(_)));
    let later_us = TIME_US + CLIENT_IDS_KEPT_US;
    pass(&mut node, 2, later_us);
    assert_eq!(repeat(&mut node, long(0, later_us)), Repeat::First);
    assert!(matches!(repeat(&mut node, long(0, later_us)), Repeat::Of(_)), "there is room again");
}

#[test]
fn keys_with_the_same_hash_are_told_apart() {
    let id = |key| keyed(key, 0, Action::Barrier).request.unwrap();
    let mut seen = std::collections::HashMap::new();
    let (one, other) = (0..)
        .find_map(|key| Some((seen.insert(hash_of(&digest_of(&id(key))), key)?, key)))
        .unwrap();
    let mut node = node_at(FeatureLevel::FOURTH);
    for key in [one, other] {
        assert_eq!(repeat(&mut node, keyed(key, TIME_US, insert())), Repeat::First);
    }
    add_keys(&mut node, 1 << 40..(1 << 40) + STEP_KEYS, TIME_US);
    for (key, index) in [(one, 3), (other, 4)] {
        let first = LogId { term: Term(1), index: Index(index) };
        assert_eq!(repeat(&mut node, keyed(key, TIME_US, insert())), Repeat::Of(first));
    }
}

#[test]
fn short_lived_keys_displace_no_others_and_a_late_repeat_is_not_applied() {
    use ferrolite_base::command::request_id::Lifetime::{Short, Spent};
    let lasting = |key: u64, lifetime, time_us, action| {
        let key = format!("{key:036}");
        let request = Some(
            RequestId::from_client(key.as_bytes(), Index(0), &action).unwrap().kept_for(lifetime),
        );
        Command::decode(&Command { request, ..plain(time_us, action) }.encode()).unwrap()
    };
    // From level 6 on, the key of a barrier is not kept.
    let write = || execute(&["DELETE FROM t WHERE 0"]);
    let is_known = |node: &mut Node, key| {
        let result = node.writer.applier.outcome_of_repeat(&keyed(key, 0, write())).unwrap();
        result.is_some_and(|outcome| matches!(outcome.repeat, Repeat::Of(_)))
    };
    let mut node = node_at(FeatureLevel::SIXTH);
    let settings = Settings { keys_max: 1000, ..Settings::new(FeatureLevel::SIXTH, false) };
    apply(&mut node, [plain(TIME_US, Action::Configure(settings))]);
    apply(&mut node, (0..10).map(|key| keyed(key, TIME_US, write())));
    apply(&mut node, [lasting(10, Short, TIME_US, insert())]);
    apply(&mut node, (11..3000).map(|key| lasting(key, Short, TIME_US, write())));
    let late = |node: &mut Node, time_us| repeat(node, lasting(10, Spent, time_us, insert()));

    let almost_us = TIME_US + SHORT_LIVED_IDS_KEPT_US - 1;
    pass(&mut node, SERVER_IDS_KEPT_ENTRIES as usize / 256, almost_us);
    let mut node = node.restart();
    assert!(matches!(late(&mut node, almost_us), Repeat::Of(_)));
    assert!(is_known(&mut node, 2999), "it is the same key without its lifetime");
    apply(&mut node, [lasting(3000, Short, almost_us, write())]);

    let now_us = TIME_US + HOUR_US;
    pass(&mut node, 4, now_us);
    let mut node = node.restart();
    assert_eq!(late(&mut node, now_us), Repeat::Expired);
    assert_eq!(node.integer("SELECT count(*) FROM t"), 1);
    assert!((0..3000).all(|key| is_known(&mut node, key) == (key < 10)));
    assert!(is_known(&mut node, 3000), "a clock that is ahead does not remove the newest");
    let retention = node.writer.key_retention();
    assert_eq!((retention.keys, retention.evicted, retention.is_full), (10, 0, false));
    assert_eq!(repeat(&mut node, lasting(3001, Short, now_us, insert())), Repeat::First);
    let action = insert();
    let request = Some(RequestId::from_client(b"daily", Index(1), &action).unwrap());
    let dated = Command { request, ..plain(now_us, action) };
    assert_eq!(repeat(&mut node, dated), Repeat::First, "no key of its kind has expired");
}

#[test]
fn at_level_9_the_limit_refuses_new_keys_and_every_key_lasts_its_day() {
    let mut node = node_at(FeatureLevel::NINTH);
    let settings = Settings { keys_max: 1000, ..node.writer.settings() };
    apply(&mut node, [plain(TIME_US, Action::Configure(settings))]);
    let refused = |node: &mut Node, keys: Range<u64>, time_us, action: Action| {
        let outcomes = apply(node, keys.map(|key| keyed(key, time_us, action.clone())));
        outcomes
            .iter()
            .filter(|it| it.request_error.as_deref() == Some(crate::TEXT_NO_KEYS))
            .count()
    };
    assert_eq!(refused(&mut node, 0..1600, TIME_US, insert()), 600);
    let mut node = node.restart();
    let almost_us = TIME_US + CLIENT_IDS_KEPT_US - 1;
    assert_eq!(refused(&mut node, 0..1000, almost_us, insert()), 0, "retries are answered");
    assert_eq!(refused(&mut node, 1000..1001, almost_us, execute(&["CREATE TABLE u(x)"])), 1);
    assert_eq!(node.integer("SELECT count(*) FROM t"), 1000);

    let delete = execute(&["DELETE FROM t WHERE rowid = (SELECT max(rowid) FROM t)"]);
    for _ in 0..2 {
        assert_eq!(refused(&mut node, 2000..2001, almost_us, delete.clone()), 0);
    }
    assert_eq!(node.integer("SELECT count(*) FROM t"), 999, "a delete runs, and only once");

    // The refusal has not used the key up, and old keys stop counting before they are removed.
    assert_eq!(refused(&mut node, 1000..1001, almost_us + 1, insert()), 0);
    assert_eq!(node.integer("SELECT count(*) FROM t"), 1000);
    assert_eq!(node.writer.key_retention().evicted, 0);
}

#[test]
fn barriers_are_due_as_soon_as_short_lived_keys_have_expired() {
    use crate::{ReaderOptions, Readers, has_expired_ids};
    let mut node = node_at(FeatureLevel::NINTH);
    let mut command = keyed(0, TIME_US, insert());
    command.request.as_mut().unwrap().is_short_lived = true;
    apply(&mut node, [command]);
    let readers = Readers::open(&node.scratch.file(), ReaderOptions::default());
    let is_due = |entries, age_us| has_expired_ids(&readers, Index(3 + entries), TIME_US + age_us);
    assert_eq!(is_due(SERVER_IDS_KEPT_ENTRIES, SHORT_LIVED_IDS_KEPT_US), Ok(true));
    assert_eq!(is_due(SERVER_IDS_KEPT_ENTRIES, SHORT_LIVED_IDS_KEPT_US - 1), Ok(false));
    assert_eq!(is_due(1, SHORT_LIVED_IDS_KEPT_US), Ok(false));
}

//! A cancelled statement leaves the same database and the same results, wherever it was stopped.

use crate::integrity::hash;
use crate::monitor::applying::{Applying, Cancellation};
use crate::tests::{Node, execute, request, request_of, show, transaction};
use crate::{Item, Supervised};
use ferrolite_base::command::{
    Action, Batch, Command, Decision, Ending, FeatureLevel, Request, Settings, Statement,
    StatementId, Step,
};
use raft::{Index, LogId, Term};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const SCHEMA: [&str; 7] = [
    "CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT, n)",
    "CREATE TABLE log(what)",
    "CREATE TABLE big(n)",
    "CREATE VIRTUAL TABLE words USING fts5(text)",
    "CREATE TRIGGER logged AFTER INSERT ON t BEGIN INSERT INTO log VALUES(new.n); END",
    "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 9000) INSERT INTO big SELECT n FROM c",
    "INSERT INTO t(n) VALUES(0)",
];

const LONG: [&str; 9] = [
    "INSERT INTO t(n) SELECT n FROM big",
    "INSERT OR FAIL INTO t SELECT nullif(n + 10, 9000) / iif(n = 8999, n, 1), n FROM big",
    "UPDATE big SET n = n + random() % 2 RETURNING n",
    "INSERT INTO words SELECT 'word' || n FROM big",
    "CREATE INDEX by_n ON big(n)",
    "CREATE TABLE twin AS SELECT * FROM big",
    "REPLACE INTO t SELECT n % 5, n FROM big",
    "DELETE FROM big WHERE n % 2",
    "SELECT n + 1 FROM big WHERE n % 100 = 0",
];
const BEFORE: &str = "INSERT INTO t(n) VALUES('before')";
const AFTER: &str =
    "INSERT INTO t(n) VALUES(changes() || ' ' || total_changes() || ' ' || last_insert_rowid())";

fn replica(level: FeatureLevel) -> Node {
    let mut node = Node::new();
    node.one(Action::Configure(Settings::new(level, false)));
    node.execute(&SCHEMA);
    node
}

fn batch(sql: &[&str]) -> Action {
    let step = |sql: &&str| Step::new(Statement { sql: (*sql).into(), parameters: Vec::new() });
    Action::Batch(Batch { steps: sql.iter().map(step).collect(), ..Batch::default() })
}

/// Applies the action between two others, and cancels its statement of this number.
fn cancel(node: &mut Node, action: &Action, number: u32, blind_polls: u64) -> Vec<Vec<String>> {
    let statement = StatementId { entry: Index(node.writer.applied().id.index.0 + 2), number };
    let applying = Applying::of_replay([Decision { statement, ending: Ending::Cancelled }]);
    applying.blind_polls.store(blind_polls, Ordering::Release);
    let _supervised = Supervised::by(&Arc::new(applying));
    let actions = vec![execute(&[BEFORE]), action.clone(), execute(&["SELECT 1", AFTER])];
    node.apply(actions).iter().map(show).collect()
}

#[test]
fn replicas_are_equal_whenever_they_learn_of_a_cancellation() {
    [FeatureLevel::FOURTH, FeatureLevel::FIFTH].into_iter().for_each(cancel_at_any_step);
}

fn cancel_at_any_step(level: FeatureLevel) {
    let mut nodes = [0, 2, u64::MAX].map(|blind_polls| (replica(level), blind_polls));
    for long in LONG {
        let queued = Request { queued: true, ..request_of(&[BEFORE, long, AFTER, "", AFTER]) };
        // With the number of the long statement, and of the rows that stay.
        for (action, number, rows) in [
            (request(&[BEFORE, long, AFTER]), 1, 1),
            (execute(&[&format!("{BEFORE}; {long}; {AFTER}")]), 1, 1),
            (transaction(&[BEFORE, long, AFTER]), 1, 0),
            (execute(&[BEFORE, "BEGIN", BEFORE, long, AFTER, "COMMIT"]), 3, 1),
            (Action::Execute(queued), 1, 2),
            (batch(&[long, AFTER]), 0, 0),
            (batch(&[BEFORE, "BEGIN", BEFORE, long, AFTER, "COMMIT"]), 2, 1),
        ] {
            let ends = nodes.each_mut().map(|(node, blind_polls)| {
                let before = node.integer("SELECT count(*) FROM t");
                let results = cancel(node, &action, number, *blind_polls);
                assert!(results[1].concat().contains("was cancelled"), "{action:?}: {results:?}");
                assert_eq!(node.integer("SELECT count(*) FROM t"), before + 2 + rows, "{action:?}");
                (results, hash::of_connection(node.writer.connection()).unwrap())
            });
            assert!(ends.iter().all(|end| *end == ends[0]), "{action:?}: {ends:?}");
        }
    }
    let node = &nodes[2].0;
    assert_eq!(node.integer("SELECT sum(n) FROM big"), 9000 * 9001 / 2);
    assert_eq!(node.integer("SELECT count(*) FROM words"), 0);
    assert_eq!(
        node.integer("SELECT count(*) FROM sqlite_schema WHERE name IN ('by_n', 'twin')"),
        0
    );
}

#[test]
fn a_restore_cancels_a_statement_that_has_become_short_but_none_of_an_older_level() {
    let results = cancel(&mut replica(FeatureLevel::FOURTH), &execute(&[BEFORE]), 0, 0);
    assert!(results[1][0].contains("was cancelled"), "{results:?}");
    let results = cancel(&mut replica(FeatureLevel::THIRD), &execute(&[LONG[0]]), 0, 0);
    assert_eq!(results[1], ["9002/9000"]);
}

fn entries(node: &Node, actions: Vec<Action>) -> Vec<(LogId, Item)> {
    let entry = |(action, index)| {
        let command = Command { unix_time_us: 1, seed: index, action, request: None };
        (LogId { term: Term(1), index: Index(index) }, Item::Command(command))
    };
    actions.into_iter().zip(node.writer.applied().id.index.0 + 1..).map(entry).collect()
}

#[test]
fn an_undecided_statement_waits_and_leaves_nothing_when_it_is_given_up() {
    let (mut node, applying) = (replica(FeatureLevel::FOURTH), Arc::new(Applying::default()));
    let entries =
        entries(&node, vec![execute(&[BEFORE]), execute(&["BEGIN", "COMMIT", BEFORE, LONG[0]])]);
    let id = StatementId { entry: entries[1].0.index, number: 3 };
    let mut apply = |entries| {
        let _supervised = Supervised::by(&applying);
        node.writer.apply_batch_when(entries, &|| ()).unwrap().len()
    };
    assert_eq!(apply(&entries), 1, "the client of the first entry does not wait for the second");
    std::thread::scope(|scope| {
        let applier = scope.spawn(|| apply(&entries[1..]));
        while !applying.undecided_statement().is_some_and(|case| case.has_ended) {
            assert!(!applier.is_finished());
            std::thread::sleep(Duration::from_millis(1));
        }
        let running = applying.current().unwrap();
        assert_eq!((running.statement, &*running.sql, running.is_cancellable), (3, LONG[0], true));
        let moment = Duration::from_millis(10);
        assert_eq!(applying.cancel(id, moment, moment), Cancellation::Undecided);
        let earlier = StatementId { number: 2, ..id };
        assert_eq!(applying.cancel(earlier, moment, moment), Cancellation::NotRunning);
        applying.give_up(id.entry);
        assert_eq!(applier.join().unwrap(), 0);
    });
    assert_eq!(node.integer("SELECT count(*) FROM t"), 3);
    let mut node = node.restart();
    node.writer.apply_batch(&entries[1..]).unwrap();
    assert_eq!(node.integer("SELECT count(*) FROM t"), 9003);
}

#[test]
fn work_without_steps_cannot_be_cancelled() {
    let (mut node, applying) = (replica(FeatureLevel::FOURTH), Arc::new(Applying::default()));
    let _supervised = Supervised::by(&applying);
    assert!(!node.execute(&["VACUUM"])[0].starts_with("error"));
    let running = applying.current().unwrap();
    assert_eq!((&*running.sql, running.is_cancellable), ("VACUUM", false));
    let id = StatementId { entry: running.entry.index, number: running.statement };
    let ended = applying.cancel(id, Duration::ZERO, Duration::from_secs(60));
    assert_eq!(ended, Cancellation::TooFewSteps);
}

/// Applies the action as a leader does, with a `-db-write-timeout` that is over at once. Gives its
/// results, and the statements that needed a decision.
fn lead(node: &mut Node, action: &Action) -> (Vec<String>, Vec<Decision>) {
    let (applying, entries) = (Arc::new(Applying::default()), entries(node, vec![action.clone()]));
    applying.set_timeout(Some(Duration::ZERO));
    std::thread::scope(|scope| {
        let applier = scope.spawn(|| {
            let _supervised = Supervised::by(&applying);
            show(&node.writer.apply_batch_when(&entries, &|| ()).unwrap()[0])
        });
        let mut decisions = Vec::new();
        while !applier.is_finished() {
            std::thread::sleep(Duration::from_millis(1));
            let Some(case) = applying.undecided_statement() else { continue };
            let ending = match case.deadline {
                Some(deadline) if deadline <= Instant::now() => Ending::TimedOut,
                _ if case.has_ended => Ending::Done,
                _ => continue,
            };
            decisions.push(Decision { statement: case.statement, ending });
            applying.decided(decisions.last().copied());
        }
        (applier.join().unwrap(), decisions)
    })
}

#[test]
fn inner_steps_and_many_short_statements_are_cancelled_alike_on_all_replicas_from_level_5_on() {
    let short = "INSERT INTO log SELECT sum(n) FROM big WHERE rowid < 300";
    let alternating = [short, BEFORE].repeat(300);
    let index = "CREATE VIRTUAL TABLE found USING fts5(n, content = big)";
    for action in [
        execute(&["INSERT INTO found(found) VALUES('rebuild')"]),
        execute(&["INSERT INTO log SELECT n FROM found LIMIT 1 OFFSET 300"; 200]),
        execute(&alternating),
        transaction(&alternating),
        batch(&alternating),
        transaction(&["INSERT INTO log VALUES(1)"; 12_000]),
        execute(&["CREATE TABLE IF NOT EXISTS t(n)"; 100]),
        execute(&["VACUUM"; 100]),
        execute(&[
            "INSERT INTO log SELECT json_patch('{}', json_group_object(n, hex(zeroblob(50)))) FROM big WHERE rowid < 400",
        ]),
        execute(&[&["BEGIN; COMMIT"][..], &["INSERT INTO log VALUES(1)"; 12_000]].concat()),
        batch(&[BEFORE, "ALTER TABLE big ALTER COLUMN n TO n TEXT", AFTER]),
    ] {
        let [mut old, mut leader, mut follower] =
            [FeatureLevel::FOURTH, FeatureLevel::FIFTH, FeatureLevel::FIFTH].map(|level| {
                let mut node = replica(level);
                node.execute(&[index]);
                node
            });
        assert_eq!(lead(&mut old, &action).1, []);
        let (results, decisions) = lead(&mut leader, &action);
        assert!(results.concat().contains("-db-write-timeout"), "{:?}", results.last());
        assert!(decisions.len() < 20, "{decisions:?}");

        let applying = Arc::new(Applying::default());
        applying.decided(decisions);
        applying.blind_polls.store(u64::MAX, Ordering::Release);
        let _supervised = Supervised::by(&applying);
        let entries = entries(&follower, vec![action]);
        assert_eq!(show(&follower.writer.apply_batch_when(&entries, &|| ()).unwrap()[0]), results);
        let hash = |node: &Node| hash::of_connection(node.writer.connection()).unwrap();
        assert_eq!(hash(&leader), hash(&follower));
    }
}

#[test]
fn an_ordinary_bulk_request_needs_no_decision() {
    assert_eq!(lead(&mut replica(FeatureLevel::FIFTH), &transaction(&[BEFORE; 4000])).1, []);
}

#[test]
fn pages_that_are_written_before_the_log_is_durable_are_not_seen() {
    use ferrolite_sqlite::{Access, Connection, bytes_written};
    let (mut early, mut late) = (replica(FeatureLevel::NEWEST), replica(FeatureLevel::NEWEST));
    let entries = entries(&early, vec![execute(&["INSERT INTO t(n) VALUES(zeroblob(200000))"])]);
    let reader = Connection::open(&early.scratch.file(), Access::ReadOnly, None).unwrap();
    let rows = || reader.query_integer("SELECT count(*) FROM t").unwrap();
    let before = bytes_written();
    let wait = || {
        assert!(bytes_written() - before > 100_000);
        assert_eq!(rows(), Some(1));
    };
    early.writer.expect_wait(true);
    let outcomes = early.writer.apply_batch_when(&entries, &wait).unwrap();
    assert_eq!(rows(), Some(2));
    assert_eq!(show(&outcomes[0]), show(&late.writer.apply_batch(&entries).unwrap()[0]));
    assert!(early.writer.digests().eq(late.writer.digests()));
}

#[test]
fn a_lifted_limit_of_memory_is_tried_once_and_is_still_a_limit() {
    use crate::monitor::applying::{MemoryRequest, Next, SupervisionRules};
    let applying = Applying::of_edge([]);
    let id = raft::LogId { term: raft::Term(1), index: raft::Index(5) };
    let lifted = || {
        applying.entry_begins(id, None, SupervisionRules::default()).memory.unwrap().lifted_bytes
    };
    let statement = StatementId { entry: id.index, number: 0 };
    let request = MemoryRequest { statement, is_approved: true, was_lifted: false };
    applying.await_memory(request);
    assert_eq!((lifted(), applying.next()), (None, Next::Wait));
    applying.lift_memory_limit(id.index);
    assert!(lifted().is_some_and(|bytes| bytes as u64 <= 2 << 30));
    assert_eq!(applying.next(), Next::Apply);
    applying.await_memory(MemoryRequest { was_lifted: true, ..request });
    assert!(applying.lacks_memory() && applying.next() == Next::Wait);
}

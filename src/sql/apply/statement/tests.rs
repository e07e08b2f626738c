//! The right results for statements that went wrong up to feature level 4. Each log is applied
//! entry by entry, in one batch, and with restarts.

use crate::Item;
use crate::changes::{ChangesFound, Cursor, find};
use crate::integrity::hash;
use crate::tests::{Node, execute, request, request_of, show, transaction};
use ferrolite_base::command::change::Change;
use ferrolite_base::command::{
    Action, Command, Commit, CommitStep, FeatureLevel, KeepChanges, Observed, Request, RequestId,
    Settings, Statement,
};
use raft::{Index, LogId, Term};

const PRICES: [&str; 2] = [
    "CREATE TABLE price(id INTEGER PRIMARY KEY, cents INTEGER) STRICT",
    "INSERT INTO price VALUES(1, 100), (2, 15)",
];
const RAISE: &str = "UPDATE price SET cents = cents * 1.5";
const CENTS: &str = "SELECT cents FROM price";
const KEEP: Action = Action::KeepChanges(KeepChanges { bytes_max: 1 << 30, age_max: 0 });

/// Gives a replica and the results of each action. Equal actions have the same idempotency key.
fn apply(actions: &[Action]) -> (Node, Vec<Vec<String>>) {
    apply_crashing(actions, 0..7)
}

/// Each further replica crashes when it has committed so many statements of an entry.
fn apply_crashing(
    actions: &[Action],
    crashes: impl IntoIterator<Item = u64>,
) -> (Node, Vec<Vec<String>>) {
    let entry = |(action, index): (&Action, u64)| {
        let key = blake3::hash(format!("{action:?}").as_bytes()).to_hex();
        let request = Some(RequestId::from_client(key.as_bytes(), Index(0), action).unwrap());
        let command =
            Command { unix_time_us: 1 << 50, seed: index, action: action.clone(), request };
        (LogId { term: Term(1), index: Index(index) }, Item::Command(command))
    };
    let log: Vec<_> = actions.iter().zip(2..).map(entry).collect();
    let replica = || {
        let mut node = Node::new();
        node.one(Action::Configure(Settings::new(FeatureLevel::FIFTH, false)));
        node
    };
    let mut grouped = replica();
    let results: Vec<_> = grouped.writer.apply_batch(&log).unwrap().iter().map(show).collect();
    let content = |node: &Node| hash::of_connection(node.writer.connection());
    for crash in crashes {
        let mut node = replica();
        for (entry, expected) in log.chunks(1).zip(&results) {
            let applied = node.crash_after(crash, entry);
            node = if crash > 0 { node.restart() } else { node };
            let outcomes = applied.or_else(|_| node.writer.apply_batch(entry)).unwrap();
            assert_eq!(&show(&outcomes[0]), expected, "crash after {crash}");
        }
        assert_eq!(content(&node), content(&grouped), "crash after {crash}");
    }
    (grouped, results)
}

/// The last result of the last action.
fn last(actions: &[Action]) -> String {
    apply(actions).1.pop().unwrap().pop().unwrap()
}

fn changes(node: &Node, after: u64) -> Vec<Change> {
    match find(node.writer.connection(), Cursor::behind(Index(after)), usize::MAX, false).unwrap() {
        ChangesFound::Next(changes, _) => changes.into_iter().map(|it| it.change).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_failed_statement_and_its_retry_keep_what_sqlite_keeps() {
    for (write, expected) in [
        (&[RAISE][..], "cents: 100 15"),
        (&["INSERT INTO price VALUES(3, 1), ('x', 2)"], "cents: 100 15"),
        (&["INSERT OR FAIL INTO price VALUES(NULL, 1), (1, 2)"], "cents: 100 15 1"),
        (&["BEGIN", RAISE, "COMMIT"], "cents: 150 15"),
    ] {
        let log = [execute(&PRICES), execute(write), execute(write), request(&[CENTS])];
        assert_eq!(last(&log), expected, "{write:?}");
    }
}

#[test]
fn a_key_is_released_only_if_nothing_was_written() {
    let swap = execute(&["ALTER TABLE a RENAME TO b; nonsense"]);
    let back = execute(&["ALTER TABLE b RENAME TO a"]);
    let names = request(&["SELECT name FROM sqlite_schema"]);
    assert_eq!(
        last(&[execute(&["CREATE TABLE a(x)"]), swap.clone(), back, swap, names]),
        "name: a"
    );
    for raise in [execute(&[RAISE]), transaction(&[RAISE])] {
        let repair = execute(&["UPDATE price SET cents = 10"]);
        let log = [execute(&PRICES), raise.clone(), repair, raise, request(&[CENTS])];
        assert_eq!(last(&log), "cents: 15 15");
    }
}

#[test]
fn counters_carry_through_a_request_that_commits_statement_by_statement() {
    let index = [
        "CREATE VIRTUAL TABLE f USING fts5(b)",
        "CREATE TRIGGER u AFTER UPDATE ON price BEGIN INSERT INTO f VALUES(new.cents); END",
    ];
    let writes = [
        "INSERT INTO price VALUES(7, 7)",
        "UPDATE price SET cents = 1",
        "SELECT changes() c, last_insert_rowid() r",
    ];
    assert_eq!(last(&[execute(&PRICES), execute(&index), request(&writes)]), "c,r: 3,7");
}

#[test]
fn the_past_of_a_connection_changes_no_result() {
    let posts = "CREATE VIRTUAL TABLE posts USING fts5(b, content=posts_content)";
    let dropped = execute(&["CREATE TABLE posts_content(b)", posts, "DROP TABLE posts"]);
    assert_eq!(last(&[dropped, execute(&["INSERT INTO posts_content VALUES(1)"])]), "1/1");

    let search = execute(&["CREATE TABLE d(b)", "CREATE VIRTUAL TABLE s USING fts4(content=d)"]);
    let drops = transaction(&["DROP TABLE d", "DROP TABLE s"]);
    let count = request(&["SELECT count(*) n FROM sqlite_schema"]);
    assert_eq!(last(&[search, request(&["SELECT * FROM s"]), drops, count]), "n: 0");

    let schema = execute(&["CREATE TABLE p(code)", "CREATE TABLE c(x REFERENCES p(code))"]);
    let insert = "INSERT INTO c VALUES(1)";
    let shifted = request(&["PRAGMA foreign_keys = ON", insert, "SELECT random()"]);
    assert!(apply(&[schema, execute(&[insert]), shifted]).1[2][1].contains("mismatch"));

    let words = execute(&["CREATE VIRTUAL TABLE f USING fts5(b)", "INSERT INTO f VALUES('a')"]);
    assert_eq!(
        last(&[words, request(&["SELECT b FROM f"]), request(&["SELECT f FROM f"])]),
        "f: 1"
    );
}

#[test]
fn what_sqlite_chooses_at_random_is_equal_on_all_replicas() {
    let full = [
        "CREATE TABLE t(id INTEGER PRIMARY KEY)",
        "INSERT INTO t VALUES(9223372036854775807), (0)",
    ];
    let more = request(&["INSERT INTO t VALUES(NULL), (NULL)", "SELECT count(*) n FROM t"]);
    assert_eq!(last(&[execute(&full), more]), "n: 4");
    let copy = "CREATE TABLE t AS SELECT 1 a, 2 a, 3 a, 4 a, 5 a, 6 a, 7 a";
    assert!(last(&[request(&[copy, "SELECT * FROM t"])]).ends_with(": 1,2,3,4,5,6,7"));
}

#[test]
fn what_describes_a_node_is_neither_written_nor_stored() {
    let join = "CREATE TABLE d AS SELECT count(*) FROM (SELECT '' file) JOIN pragma_database_list USING(file)";
    assert!(last(&[execute(&[join])]).contains("differs between nodes"));
    let pages =
        ["CREATE TABLE d AS SELECT rootpage p FROM sqlite_schema", "SELECT max(p) p FROM d"];
    assert_eq!(last(&[execute(&PRICES), request(&pages)]), "p: null");
    for (read, result) in [
        ("PRAGMA page_size", "page_size: 4096"),
        ("SELECT rootpage > 0 p FROM sqlite_schema", "p: 1"),
    ] {
        let asked = request(&[read, "VACUUM"]);
        let (_, results) = apply(&[execute(&PRICES), asked.clone(), asked]);
        assert_eq!(results[1][0], result);
        assert!(results[2][0].contains("described a node"), "{results:?}");
    }
}

#[test]
fn temporary_tables_last_through_their_request_and_no_longer() {
    let script = [
        "CREATE TEMP TABLE old AS SELECT id, cents, zeroblob(9000) FROM price",
        "CREATE TEMP TRIGGER up AFTER DELETE ON price BEGIN UPDATE old SET cents = cents + 1; END",
        "INSERT OR ROLLBACK INTO price VALUES(1, 1)",
        "VACUUM",
        "DELETE FROM price",
        "BEGIN; INSERT INTO price SELECT id, cents FROM old; COMMIT",
    ];
    let queued =
        [&script[..], &["", "DELETE FROM price WHERE id IN (SELECT id FROM old)"]].concat();
    for write in
        [execute(&script), Action::Execute(Request { queued: true, ..request_of(&queued) })]
    {
        let (_, results) =
            apply(&[execute(&PRICES), write, request(&[CENTS, "SELECT * FROM old"])]);
        assert_eq!(results[2], ["cents: 102 17", "error: no such table: old"]);
    }
}

#[test]
fn a_refusal_stops_the_request_also_with_a_temporary_table_or_a_crash() {
    for refused in ["ATTACH ':memory:' AS archive", "VACUUM INTO ':memory:'"] {
        let write = execute(&["CREATE TEMP TABLE unused(x)", refused, "DELETE FROM price"]);
        assert_eq!(last(&[execute(&PRICES), write, request(&[CENTS])]), "cents: 100 15");
    }
}

#[test]
fn the_change_stream_has_every_row_that_remains() {
    let (node, _) = apply(&[KEEP, execute(&PRICES), execute(&[RAISE, "BEGIN", RAISE, "COMMIT"])]);
    assert!(matches!(changes(&node, 3)[..], [Change::Row(_)]));
    let words = execute(&["CREATE VIRTUAL TABLE f USING fts4(b)"]);
    let replace =
        execute(&["BEGIN; INSERT INTO f VALUES(1); REPLACE INTO price VALUES(1, 'x')", "COMMIT"]);
    let (node, _) = apply(&[KEEP, execute(&PRICES), words, replace]);
    assert_eq!(
        changes(&node, 4),
        ["f", "price"].map(|it| Change::Unlisted(it.to_owned())),
        "row 1 is not deleted"
    );
    let child = ["CREATE TABLE c(p REFERENCES price ON DELETE CASCADE)", "INSERT INTO c VALUES(1)"];
    let drop = execute(&["PRAGMA foreign_keys = ON", "DROP TABLE price"]);
    let (node, _) = apply(&[KEEP, execute(&PRICES), execute(&child), drop]);
    assert_eq!(changes(&node, 4)[1..], [Change::Unlisted("c".to_owned())]);
}

#[test]
fn a_logged_commit_has_no_budget_and_is_whole() {
    let commit = |second: &str| {
        let step = |(sql, number): (&str, u32)| CommitStep {
            statement: Statement { sql: sql.to_owned(), parameters: Vec::new() },
            number,
            digest: Observed::ANY,
            is_read: false,
            has_failed: false,
            ignores_rows: false,
            rowids: None,
        };
        let steps = ["BEGIN", "DELETE FROM price WHERE id = 1", second, "COMMIT"];
        let steps = steps.into_iter().zip(0..).map(step).collect();
        let commit = Action::Commit(Commit { steps, vm_steps_max: 1, ..Commit::default() });
        apply(&[execute(&PRICES), commit, request(&[CENTS])]).1
    };
    assert_eq!(commit("INSERT INTO price VALUES(3, 3)")[2], ["cents: 15 3"]);
    let deviating = commit("INSERT INTO price VALUES(2, 3)");
    assert!(deviating[1][0].contains("outcome unknown"), "{deviating:?}");
    assert_eq!(deviating[2], ["cents: 100 15"]);
}

#[test]
fn the_budget_ends_a_call_of_a_slow_function() {
    let (text, part) = ("printf('%.900000c', 'a')", "printf('%.4000c', 'a') || 'b'");
    for call in [
        format!("{text} LIKE '%' || {part}"),
        format!("{text} GLOB '*' || {part}"),
        format!("instr({text}, {part})"),
        format!("replace({text}, {part}, '')"),
        format!("trim(replace({text}, 'a', 'b'), {part})"),
        "randomblob(9000000)".to_owned(),
        "length(zeroblob(9000000) || 1)".to_owned(),
    ] {
        let sql = format!("CREATE TABLE t AS SELECT {call}");
        let limited = Action::Execute(Request { vm_steps_max: 100_000, ..request_of(&[&sql]) });
        assert_eq!(last(&[limited]), "error: execute timeout", "{call}");
    }
}

#[test]
fn a_view_gets_a_trigger_before_its_table_exists() {
    let trigger = "CREATE TRIGGER i INSTEAD OF UPDATE ON v BEGIN SELECT 1; END";
    assert_eq!(last(&[execute(&["CREATE VIEW v AS SELECT * FROM later", trigger])]), "0/0");
}

#[test]
fn a_large_argument_that_is_hardly_read_uses_no_budget() {
    let sql = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1000)
               SELECT count(substr(printf('%.900000c', 'a'), i, 1)) n FROM n";
    let limited = Action::Request(Request { vm_steps_max: 100_000, ..request_of(&[sql]) });
    assert_eq!(last(&[limited]), "n: 1000");
}

#[test]
fn the_schema_is_read_without_the_pragmas_of_a_client() {
    let schema = execute(&[
        "CREATE TABLE u(a CHECK(a MATCH 'x'))",
        "CREATE TABLE t AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 3000)
         SELECT i a, 3000 - i b FROM n",
        "CREATE INDEX ta ON t(a); CREATE INDEX tb ON t(b); ANALYZE",
    ]);
    for pragma in ["PRAGMA trusted_schema = OFF", "PRAGMA reverse_unordered_selects = ON"] {
        let read = request(&["SELECT a FROM t WHERE a > 10 AND b > 2800 LIMIT 1"]);
        assert_eq!(
            last(&[schema.clone(), execute(&[pragma, "CREATE TABLE z(a)"]), read]),
            "a: 199"
        );
    }
}

#[test]
fn fts5_does_not_show_how_much_the_connection_has_read() {
    let words = execute(&["CREATE VIRTUAL TABLE f USING fts5(b)", "INSERT INTO f VALUES('a')"]);
    assert_eq!(last(&[words, request(&["SELECT f FROM f('*reads')"])]), "f: 0");
}

#[test]
fn a_temporary_table_has_the_guards_of_a_permanent_one() {
    let grown = "CREATE TEMP TABLE y(b); CREATE INDEX i ON y(\"c\"); INSERT INTO y VALUES(1);
                 ALTER TABLE y ADD c DEFAULT 4; DELETE FROM y WHERE b = 1";
    assert_eq!(last(&[execute(&[grown])]), "1/1");
    for end in ["SELECT 1", "PRAGMA foreign_keys = ON", "BEGIN; ROLLBACK", "BEGIN; COMMIT"] {
        let result = last(&[execute(&PRICES), execute(&["CREATE TEMP TABLE price(a)", end])]);
        assert!(result.contains("hides main.price"), "{end}: {result}");
    }
}

#[test]
fn statements_that_share_a_commit_have_the_results_of_single_ones() {
    let note = "INSERT INTO log VALUES(changes() + last_insert_rowid() + total_changes())";
    let logged = request(&["SELECT count(*), sum(n) FROM log"]);
    for obstacle in [
        RAISE,
        "INSERT OR ROLLBACK INTO price VALUES(1, 1)",
        "INSERT OR FAIL INTO price VALUES(NULL, 1), (1, 1)",
        "nonsense",
        "SELECT count(*) FROM log; DELETE FROM log WHERE rowid = 3",
        "BEGIN; DELETE FROM log; ROLLBACK",
        "CREATE TEMP TABLE copy AS SELECT * FROM log",
        "VACUUM",
    ] {
        let script = |start| {
            let strings = [&[start][..], &[note; 9], &[obstacle], &[note; 9]].concat();
            [KEEP, execute(&PRICES), request(&strings), logged.clone()]
        };
        let create = "CREATE TABLE log(n); SELECT 1;";
        let (single, expected) = apply_crashing(&script(create), []);
        // With these reads, a stretch begins before the obstacle.
        let padded = create.to_owned() + &"SELECT 1;".repeat(58);
        let (shared, results) = apply_crashing(&script(&padded), [63, 69, 70, 71, 79]);
        assert_eq!(results, expected, "{obstacle}");
        assert_eq!(changes(&shared, 3), changes(&single, 3), "{obstacle}");
    }
}

#[test]
fn a_long_load_with_ddl_takes_few_commits() {
    let (mut node, _) = apply(&[]);
    let sql = "CREATE TABLE t(x);".to_owned() + &"INSERT INTO t VALUES(1);".repeat(5000);
    let before = ferrolite_sqlite::bytes_written();
    assert_eq!(show(&node.one(Action::Script(request_of(&[&sql])))), ["5000/1"]);
    assert!(ferrolite_sqlite::bytes_written() - before < 500 * 4096);
}

#[test]
fn the_rows_of_an_undone_drop_table_are_not_counted() {
    let child = [
        "CREATE TABLE c(p REFERENCES price DEFERRABLE INITIALLY DEFERRED)",
        "INSERT INTO c VALUES(1)",
    ];
    let drop =
        ["PRAGMA foreign_keys = ON", "DROP TABLE price", "SELECT changes() + total_changes() n"];
    assert_eq!(last(&[execute(&PRICES), execute(&child), request(&drop)]), "n: 0");
}

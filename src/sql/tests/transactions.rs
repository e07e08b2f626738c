//! Transactions within a request. They work as in SQLite and never extend beyond their request. A
//! statement never runs outside of the transaction that the client expects to protect it.

use super::*;
use crate::apply::request::transactions::{
    TEXT_AFTER_REFUSAL, TEXT_SKIPPED, TEXT_UNDONE, TEXT_UNFINISHED,
};
use crate::apply::statement::TEXT_FOREIGN_KEY;
use crate::rng::Rng;
use ferrolite_base::command::{FeatureLevel, RequestId, Settings, StatementResult, strict};

fn node_with_rows(rows: i64) -> Node {
    let mut node = Node::new();
    node.execute(&["CREATE TABLE t(id INTEGER PRIMARY KEY)"]);
    for _ in 0..rows {
        node.execute(&["INSERT INTO t DEFAULT VALUES"]);
    }
    node
}

impl Node {
    fn ids(&self) -> String {
        let texts = self
            .writer
            .connection()
            .query_texts("SELECT CAST(id AS TEXT) FROM t ORDER BY id")
            .unwrap();
        texts.join(",")
    }
}

fn errors(results: &[String]) -> Vec<&str> {
    results.iter().map(|r| r.strip_prefix("error: ").unwrap_or("")).collect()
}

#[test]
fn rollback_restores_the_rows() {
    for sql in [
        &["BEGIN", "DELETE FROM t", "ROLLBACK"][..],
        &["begin immediate transaction; delete from t", "rollback transaction"],
        &["/* x */ BEGIN EXCLUSIVE; DELETE FROM t; ROLLBACK"],
        &["SAVEPOINT a", "DELETE FROM t", "ROLLBACK TO a", "RELEASE a"],
        &[
            "BEGIN DEFERRED",
            "SAVEPOINT \"a b\"",
            "DELETE FROM t",
            "ROLLBACK TO SAVEPOINT 'A B'",
            "COMMIT",
        ],
        &["SAVEPOINT entry", "DELETE FROM t", "ROLLBACK"],
    ] {
        for action in [execute(sql), request(sql), transaction(sql)] {
            let mut node = node_with_rows(3);
            let shown = show(&node.one(action.clone()));
            assert_eq!(shown.len(), sql.len(), "{action:?}: {shown:?}");
            let is_allowed = matches!(&action, Action::Execute(r) if r.transaction && sql[0] == "SAVEPOINT entry");
            assert_eq!(errors(&shown).concat().is_empty(), !is_allowed, "{action:?}: {shown:?}");
            assert_eq!(node.ids(), "1,2,3", "{action:?}");
            assert_eq!(
                node.execute(&["DELETE FROM t WHERE id = 1"]),
                ["3/1"],
                "nothing of it remains"
            );
        }
    }
}

#[test]
fn committed_rows_stay_and_reads_inside_the_transaction_see_them() {
    let mut node = node_with_rows(1);
    let sql = [
        "BEGIN",
        "INSERT INTO t VALUES(7)",
        "SELECT max(id) AS m FROM t",
        "COMMIT",
        "INSERT INTO t VALUES(8)",
    ];
    assert_eq!(show(&node.one(request(&sql))), [": ", "7/1", "m: 7", ": ", "8/1"]);
    assert_eq!(node.execute(&["BEGIN; INSERT INTO t VALUES(9) RETURNING id; END"]), ["id: 9"]);
    assert_eq!(node.restart().ids(), "1,7,8,9");
}

#[test]
fn a_transaction_that_the_request_leaves_open_is_undone_and_every_result_says_so() {
    let mut node = node_with_rows(1);
    let left_open = execute(&[
        "INSERT INTO t VALUES(2)",
        "BEGIN",
        "INSERT INTO t VALUES(3)",
        "INSERT INTO t VALUES(1)",
    ]);
    let outcomes = node.apply(vec![left_open, execute(&["INSERT INTO t VALUES(4)", "COMMIT"])]);
    let unique = "UNIQUE constraint failed: t.id";
    assert_eq!(errors(&show(&outcomes[0])), ["", TEXT_UNFINISHED, TEXT_UNFINISHED, unique]);
    assert_eq!(errors(&show(&outcomes[1])), ["", "cannot commit - no transaction is active"]);
    assert_eq!(node.ids(), "1,2,4");
    for sql in ["BEGIN", "SAVEPOINT x", "BEGIN; INSERT INTO t VALUES(9)"] {
        assert_eq!(errors(&node.execute(&[sql])), [TEXT_UNFINISHED], "{sql}");
        assert!(!errors(&show(&node.one(transaction(&[sql])))).is_empty());
    }
    for (sql, text) in [
        ("END", "cannot commit - no transaction is active"),
        ("ROLLBACK", "cannot rollback - no transaction is active"),
        ("/* x */ RELEASE entry", "no such savepoint: entry"),
        ("ROLLBACK TO client_0", "no such savepoint: client_0"),
    ] {
        assert_eq!(errors(&node.execute(&[sql])), [text]);
        assert_eq!(errors(&show(&node.one(transaction(&[sql])))), [text]);
    }
    assert_eq!(node.ids(), "1,2,4");
}

#[test]
fn an_error_undoes_its_statement_and_the_transaction_goes_on() {
    let mut node = node_with_rows(1);
    let sql = [
        "BEGIN",
        "INSERT INTO t VALUES(2)",
        "INSERT INTO t VALUES(3), (1)",
        "BEGIN",
        "SELEC",
        "COMMIT",
    ];
    let shown = node.execute(&sql);
    assert_eq!(errors(&shown)[3], "cannot start a transaction within a transaction");
    assert_eq!(errors(&shown).iter().filter(|e| !e.is_empty()).count(), 3);
    assert_eq!(node.ids(), "1,2");
    // An error ends its string. The next string is still inside the transaction.
    let shown = node.execute(&[
        "BEGIN; INSERT INTO t VALUES(5); INSERT INTO t VALUES(5)",
        "INSERT INTO t VALUES(6)",
    ]);
    assert_eq!(errors(&shown), ["UNIQUE constraint failed: t.id", TEXT_UNFINISHED]);
    assert_eq!(node.ids(), "1,2");
}

#[test]
fn nothing_runs_after_an_error_has_ended_the_transaction() {
    let unique = "UNIQUE constraint failed: t.id";
    let none = "cannot rollback - no transaction is active";
    let conflict = "INSERT OR ROLLBACK INTO t VALUES(1)";
    let mut node = node_with_rows(3);
    let shown = node.execute(&[
        "BEGIN",
        "INSERT INTO t VALUES(4)",
        conflict,
        "DELETE FROM t",
        "SAVEPOINT x",
        "ROLLBACK",
        "INSERT INTO t VALUES(5)",
    ]);
    assert_eq!(
        errors(&shown),
        [TEXT_UNDONE, TEXT_UNDONE, unique, TEXT_SKIPPED, TEXT_SKIPPED, none, ""]
    );
    assert_eq!(node.ids(), "1,2,3,5");
    let shown = node.execute(&[
        "SAVEPOINT a",
        conflict,
        "DELETE FROM t",
        "RELEASE a",
        "DELETE FROM t WHERE id = 5",
    ]);
    assert_eq!(errors(&shown), [TEXT_UNDONE, unique, TEXT_SKIPPED, "no such savepoint: a", ""]);
    assert_eq!(node.ids(), "1,2,3");
    // An error in one transaction does not affect the next one.
    let shown = node.execute(&["BEGIN", conflict, "BEGIN", "DELETE FROM t WHERE id = 3", "COMMIT"]);
    assert_eq!(errors(&shown), [TEXT_UNDONE, unique, "", "", ""]);
    assert_eq!(node.ids(), "1,2");
}

#[test]
fn nothing_runs_after_transaction_control_that_is_not_valid_sql() {
    for begin in [
        "BEGIN IMEDIATE",
        "START TRANSACTION",
        "BEGIN WORK",
        "SAVEPOINT",
        "/**/ begin transaction x y",
    ] {
        let mut node = node_with_rows(3);
        let outcomes = node.apply(vec![
            execute(&["INSERT INTO t VALUES(4)"]),
            execute(&[begin, "DELETE FROM t", "ROLLBACK", "INSERT INTO t VALUES(5)"]),
        ]);
        let shown = show(&outcomes[1]);
        assert!(
            errors(&shown)[0].contains("syntax error") || errors(&shown)[0] == "incomplete input",
            "{shown:?}"
        );
        assert_eq!(errors(&shown)[1], TEXT_SKIPPED, "{begin}");
        assert_eq!(node.ids(), "1,2,3,4,5", "{begin}");
    }
    let mut node = node_with_rows(3);
    let shown = node.execute(&[
        "BEGIN",
        "DELETE FROM t",
        "ROLLBACK WORK",
        "BEGIN",
        "INSERT INTO t VALUES(4)",
        "COMMIT",
    ]);
    assert_eq!(
        errors(&shown),
        [TEXT_UNDONE, TEXT_UNDONE, "near \"WORK\": syntax error", "", "", ""]
    );
    assert_eq!(node.ids(), "1,2,3,4");
}

#[test]
fn nothing_runs_that_relies_on_a_refused_statement() {
    for affects_later_statements in [
        "ATTACH ':memory:' AS m",
        "CREATE TEMP TABLE t(x)",
        "PRAGMA secure_delete = ON",
        "PRAGMA locking_mode = EXCLUSIVE",
    ] {
        let mut node = node_with_rows(2);
        let shown = node.execute(&[affects_later_statements, "DELETE FROM t", "SELECT 1"]);
        assert_eq!(
            errors(&shown)[1..],
            [TEXT_AFTER_REFUSAL; 2],
            "{affects_later_statements}: {shown:?}"
        );
        let shown =
            node.execute(&["BEGIN", "INSERT INTO t VALUES(9)", affects_later_statements, "COMMIT"]);
        assert_eq!(
            errors(&shown)[..2],
            [TEXT_UNFINISHED; 2],
            "{affects_later_statements}: {shown:?}"
        );
        assert_eq!(node.ids(), "1,2", "{affects_later_statements}");
    }
    let mut node = node_with_rows(1);
    let shown = node.execute(&["VACUUM INTO '/nowhere/copy'", "DELETE FROM t"]);
    assert_eq!(errors(&shown), [authorizer::TEXT_VACUUM_INTO, TEXT_AFTER_REFUSAL]);
    let shown = node.execute(&[
        "SELECT * FROM sqlite_dbpage",
        "INSERT INTO nope VALUES(1)",
        "INSERT INTO t VALUES(2)",
    ]);
    assert_eq!(errors(&shown)[2], "", "other errors are their statement's own: {shown:?}");
}

/// Queued writes of many clients are sent as one request.
#[test]
fn an_open_transaction_of_one_client_does_not_affect_the_next() {
    let batch = [
        "BEGIN",
        "INSERT INTO t VALUES(2)",
        "",
        "INSERT INTO t VALUES(3)",
        "PRAGMA secure_delete = 1",
        "INSERT INTO t VALUES(4)",
        "",
        "INSERT INTO t VALUES(5)",
        "PRAGMA recursive_triggers = ON",
        "START TRANSACTION",
        "",
        "INSERT INTO t VALUES(6)",
        "PRAGMA recursive_triggers",
        "ROLLBACK",
    ];
    let mut node = node_with_rows(1);
    let shown = show(&node.one(request(&batch)));
    assert_eq!(errors(&shown)[..4], [TEXT_UNFINISHED, TEXT_UNFINISHED, "", errors(&shown)[3]]);
    assert_eq!(shown[9], "recursive_triggers: 0", "{shown:?}");
    assert_eq!(node.ids(), "1,3,5,6");
}

#[test]
fn a_queued_write_that_uses_up_its_limits_does_not_harm_the_next() {
    let endless =
        "INSERT INTO t WITH n(n) AS (SELECT 10 UNION ALL SELECT n + 1 FROM n) SELECT n FROM n";
    let batch = [
        endless,
        "",
        "INSERT INTO t VALUES(2) RETURNING zeroblob(10000000)",
        "",
        "INSERT INTO t VALUES(3) RETURNING zeroblob(10000000)",
    ];
    let mut node = node_with_rows(1);
    let queued = Request { queued: true, vm_steps_max: 100_000, ..request_of(&batch) };
    assert_eq!(show(&node.one(Action::Execute(queued))), ["error: execute timeout", "2/1", "3/1"]);
    assert_eq!(node.ids(), "1,2,3");
}

#[test]
fn a_request_that_is_a_transaction_may_contain_transactions() {
    let mut node = node_with_rows(1);
    let both = [
        "INSERT INTO t VALUES(2)",
        "BEGIN",
        "DELETE FROM t",
        "ROLLBACK",
        "BEGIN",
        "INSERT INTO t VALUES(3)",
        "COMMIT",
    ];
    assert_eq!(errors(&show(&node.one(transaction(&both)))), [""; 7]);
    assert_eq!(node.ids(), "1,2,3");
    node.one(transaction(&["BEGIN", "DELETE FROM t", "COMMIT", "INSERT INTO nope VALUES(1)"]));
    let around = ["SAVEPOINT x", "BEGIN", "DELETE FROM t", "RELEASE x", "COMMIT"];
    assert_eq!(
        errors(&show(&node.one(transaction(&around)))).last(),
        Some(&"no such savepoint: x")
    );
    let open = ["DELETE FROM t", "BEGIN", "INSERT INTO t VALUES(9)"];
    assert_eq!(errors(&show(&node.one(transaction(&open)))), ["", TEXT_UNFINISHED]);
    assert_eq!(node.ids(), "1,2,3");
}

/// A new parent of two orphans takes SQLite's count of violations below zero, where it would cancel
/// the violation of a later statement in the same transaction of SQLite.
#[test]
fn orphans_do_not_make_a_result_depend_on_the_entries_that_are_applied_with_it() {
    let (adopts, violates) =
        ("INSERT INTO t VALUES(1, 7), (7, NULL)", "INSERT INTO t VALUES(2, 99)");
    for actions in [
        vec![transaction(&[adopts]), transaction(&[violates])],
        vec![execute(&[adopts]), execute(&[violates])],
        vec![execute(&[adopts, violates])],
    ] {
        let [mut together, mut separate] = [(); 2].map(|()| {
            let mut node = Node::with_foreign_keys(true);
            node.execute(&["CREATE TABLE t(id INTEGER PRIMARY KEY, up REFERENCES t DEFERRABLE INITIALLY DEFERRED)"]);
            node.execute(&["PRAGMA foreign_keys = OFF", "INSERT INTO t VALUES(50, 7)"]);
            node
        });
        let expected: Vec<_> = actions.iter().map(|it| show(&separate.one(it.clone()))).collect();
        assert_eq!(together.apply(actions).iter().map(show).collect::<Vec<_>>(), expected);
        assert_eq!((together.ids(), separate.ids()), ("50".to_owned(), "50".to_owned()));
    }
}

#[test]
fn deferred_foreign_keys_are_checked_at_the_commit() {
    let mut node = Node::with_foreign_keys(true);
    node.execute(&[
        "CREATE TABLE t(id INTEGER PRIMARY KEY)",
        "CREATE TABLE k(x REFERENCES t(id) DEFERRABLE INITIALLY DEFERRED)",
        "CREATE TABLE n(x REFERENCES t(id))",
    ]);
    let shown = node.execute(&[
        "BEGIN",
        "INSERT INTO k VALUES(5)",
        "COMMIT",
        "INSERT INTO t VALUES(5)",
        "COMMIT",
    ]);
    assert_eq!(errors(&shown), ["", "", TEXT_FOREIGN_KEY, "", ""]);
    let shown = node.execute(&["SAVEPOINT a", "INSERT INTO k VALUES(6)", "RELEASE a"]);
    assert_eq!(errors(&shown), [TEXT_UNFINISHED, TEXT_UNFINISHED, TEXT_FOREIGN_KEY]);
    // The PRAGMA applies to the open transaction, or to the next one, but not to later ones.
    let both =
        ["INSERT INTO n VALUES(7)", "INSERT INTO t VALUES(7)", "COMMIT", "INSERT INTO n VALUES(8)"];
    for begin in
        [["PRAGMA defer_foreign_keys = ON", "BEGIN"], ["BEGIN", "PRAGMA defer_foreign_keys = 1"]]
    {
        let shown = node.execute(&[&begin[..], &both].concat());
        assert_eq!(errors(&shown), ["", "", "", "", "", TEXT_FOREIGN_KEY], "{begin:?}");
        node.execute(&["DELETE FROM n", "DELETE FROM t WHERE id = 7"]);
    }
    assert_eq!(node.ids(), "5");
}

/// A request that uses everything that must be restored after a crash.
const LONG: [&str; 24] = [
    "INSERT INTO t VALUES(10, random())",
    "PRAGMA recursive_triggers = ON",
    "BEGIN",
    "INSERT INTO t VALUES(11, changes()), (12, total_changes()) RETURNING id",
    "INSERT INTO t VALUES(10, 0)",
    "SAVEPOINT a; DELETE FROM t; ROLLBACK TO a",
    "INSERT INTO t VALUES(13, last_insert_rowid()) RETURNING id, v; COMMIT",
    "INSERT INTO t VALUES(14, total_changes())",
    "BEGIN; DELETE FROM t; ROLLBACK; INSERT INTO t VALUES(15, random())",
    "PRAGMA ignore_check_constraints = 1; INSERT INTO t VALUES(16, 'x')",
    "BEGIN",
    "INSERT INTO t VALUES(17, random())",
    "INSERT OR ROLLBACK INTO t VALUES(10, 0)",
    "DELETE FROM t",
    "COMMIT",
    "SAVEPOINT b",
    "CREATE TABLE u(x); INSERT INTO u SELECT id FROM t",
    "RELEASE b; ANALYZE; VACUUM",
    "CREATE VIRTUAL TABLE f USING fts5(x)",
    "BEGIN",
    "INSERT INTO f VALUES('word')",
    "INSERT INTO t VALUES(18, 'x'); COMMIT",
    "BEGIN",
    "DELETE FROM t",
];

#[test]
fn a_crash_at_any_point_does_not_change_data_or_results() {
    let schema = [
        "CREATE TABLE t(id INTEGER PRIMARY KEY, v CHECK (v <> 'x'))",
        "CREATE TRIGGER tr AFTER INSERT ON t WHEN new.id BETWEEN 20 AND 25 BEGIN INSERT INTO t VALUES(new.id + 1, 0); END",
    ];
    let action = request(&[&LONG[..], &["", "INSERT INTO t VALUES(20, 1)"]].concat());
    let id = |index| LogId { term: Term(1), index: Index(index) };
    let command = |index| {
        let request =
            Some(ferrolite_base::command::RequestId::from_client(b"k", Index(0), &action).unwrap());
        let command = Command {
            unix_time_us: 1_700_000_000_000_002,
            seed: 14,
            action: action.clone(),
            request,
        };
        [(id(index), Item::Command(command))]
    };
    let mut whole = Node::new();
    whole.execute(&schema);
    let expected = show(&whole.writer.apply_batch(&command(2)).unwrap()[0]);
    assert_eq!(expected.len(), LONG.len() + 1);
    assert_eq!(errors(&expected)[22..24], [TEXT_UNFINISHED; 2], "{expected:?}");
    assert_eq!(expected[6], "id,v: 13,12");
    assert_eq!(whole.ids(), "10,11,12,13,14,15,16,18,20,21", "{expected:?}");
    let mut crashes = 0;
    for crash_after in 1..60 {
        let mut node = Node::new();
        node.execute(&schema);
        let crashed = node.crash_after(crash_after, &command(2)).is_err();
        if crashed {
            crashes += 1;
            node = node.restart();
            assert_eq!(
                show(&node.writer.apply_batch(&command(2)).unwrap()[0]),
                expected,
                "after {crash_after}"
            );
        }
        assert_eq!(node.dump(), whole.dump(), "after {crash_after}");
        assert_eq!(
            show(&node.writer.apply_batch(&command(3)).unwrap()[0]),
            expected,
            "asked again"
        );
    }
    assert!(crashes >= 10, "{crashes}");
}

/// Stock SQLite, which runs each statement in turn. The results are compared with it.
struct Stock(ferrolite_sqlite::Connection);

impl Stock {
    fn run(&self, sql: &[&str]) -> Vec<String> {
        let run = |sql: &&str| self.0.execute(sql).err().map_or(String::new(), |error| error.text);
        let shown = sql.iter().map(run).collect();
        if !self.0.is_autocommit() {
            self.0.execute("ROLLBACK").unwrap();
        }
        shown
    }
}

#[test]
fn any_sequence_has_the_same_results_as_in_stock_sqlite() {
    let words = [
        "BEGIN",
        "BEGIN",
        "COMMIT",
        "COMMIT",
        "ROLLBACK",
        "SAVEPOINT a",
        "SAVEPOINT b",
        "RELEASE a",
        "RELEASE b",
        "ROLLBACK TO a",
        "ROLLBACK TO b",
        "INSERT INTO t DEFAULT VALUES",
        "INSERT INTO t DEFAULT VALUES",
        "DELETE FROM t WHERE id = (SELECT min(id) FROM t)",
        "INSERT INTO t VALUES(1), (2)",
        "DROP TABLE IF EXISTS u",
        "CREATE TABLE u(x)",
        "INSERT INTO u SELECT id FROM t",
        "INSERT INTO k VALUES(2)",
        "DELETE FROM k",
        "INSERT INTO k VALUES((SELECT max(id) + 1 FROM t))",
    ];
    let schema = [
        "CREATE TABLE t(id INTEGER PRIMARY KEY)",
        "CREATE TABLE k(x REFERENCES t DEFERRABLE INITIALLY DEFERRED)",
    ];
    let stock = Stock(
        ferrolite_sqlite::Connection::open(
            Path::new(":memory:"),
            ferrolite_sqlite::Access::ReadWrite,
            None,
        )
        .unwrap(),
    );
    stock.0.execute("PRAGMA foreign_keys = ON").unwrap();
    stock.run(&schema);
    let mut node = Node::with_foreign_keys(true);
    node.execute(&schema);
    let (mut rng, mut committed) = (Rng::new(2024), 0);
    for round in 0..1500 {
        let sql: Vec<&str> = (0..2 + round % 9).map(|_| rng.pick(&words)).collect();
        let (shown, expected) = (node.execute(&sql), stock.run(&sql));
        for (at, (ours, theirs)) in errors(&shown).iter().zip(&expected).enumerate() {
            assert!(
                ours == theirs || *ours == TEXT_UNFINISHED,
                "{at} of {sql:?}: {shown:?}, {expected:?}"
            );
        }
        committed +=
            usize::from(sql.contains(&"COMMIT") && !errors(&shown).contains(&TEXT_UNFINISHED));
        let content = "SELECT group_concat(name) || (SELECT count(*) || total(id) FROM t) || (SELECT total(x) FROM k) \
                       FROM (SELECT name FROM sqlite_schema WHERE name NOT LIKE 'sqlite%' ORDER BY name)";
        let content =
            |connection: &ferrolite_sqlite::Connection| connection.query_texts(content).unwrap();
        assert_eq!(content(node.writer.connection()), content(&stock.0), "{sql:?}: {shown:?}");
    }
    assert!(committed > 100, "{committed}");
}

#[test]
fn a_failed_statement_on_a_virtual_table_commits_nothing() {
    let mut node = node_with_rows(1);
    node.execute(&["CREATE VIRTUAL TABLE f USING fts5(x)"]);
    let endless = "INSERT INTO f WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT n FROM c";
    let sql = ["BEGIN", "INSERT INTO t VALUES(5)", endless, "DELETE FROM t", "COMMIT"];
    let limited = Request { vm_steps_max: 100_000, ..request_of(&sql) };
    let shown = show(&node.one(Action::Execute(limited)));
    assert_eq!(errors(&shown)[..2], [TEXT_UNDONE; 2], "{shown:?}");
    assert_eq!((node.ids().as_str(), node.integer("SELECT count(*) FROM f")), ("1", 0));
    let shown = node.execute(&[
        "BEGIN",
        "INSERT INTO f VALUES('kept')",
        "CREATE VIRTUAL TABLE g USING fts5(x, nonsense=1)",
        "CREATE VIRTUAL TABLE g USING nonsense",
        "CREATE TABLE f_data(x)",
        "INSERT INTO f VALUES('kept too')",
        "COMMIT",
    ]);
    assert_eq!(errors(&shown).iter().filter(|e| !e.is_empty()).count(), 3, "{shown:?}");
    assert_eq!(node.restart().integer("SELECT count(*) FROM f WHERE f MATCH 'kept'"), 2);
}

#[test]
fn a_request_that_stops_at_its_error_does_so_after_a_crash_too() {
    let (add, id) = ("INSERT INTO t VALUES(random())", LogId { term: Term(1), index: Index(3) });
    for failing in ["INSERT OR FAIL INTO t VALUES(1), (1)", "VACUUM nowhere"] {
        for crash_after in 0..=3 {
            let mut node = Node::new();
            node.one(Action::Configure(Settings::new(FeatureLevel::NINTH, false)));
            node.execute(&["CREATE TABLE t(x UNIQUE)"]);
            let mut request = request_of(&[add, add, failing, add]);
            strict::set_stopping(&mut request);
            let action = Action::Request(request);
            // Only an entry with an id keeps its results through a crash.
            let request = RequestId::from_client(b"key", Index(0), &action).ok();
            let command = Command { unix_time_us: 2, seed: 14, action, request };
            let entries = [(id, Item::Command(command))];
            let outcomes = match node.crash_after(crash_after, &entries) {
                Ok(outcomes) => outcomes,
                Err(_) => {
                    node = node.restart();
                    node.writer.apply_batch(&entries).unwrap()
                }
            };
            let failed = Vec::from_iter(outcomes[0].results.iter().map(StatementResult::is_error));
            assert_eq!(failed, [false, false, true], "{failing} after {crash_after}");
            assert_eq!(node.integer("SELECT count(*) FROM t"), 2, "{failing} after {crash_after}");
        }
    }
}

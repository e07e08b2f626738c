//! Feature level 6: the result digest sees every difference in what replicas write, and what a
//! connection has run before causes none.

use crate::integrity::digest::Digest;
use crate::integrity::hash;
use crate::session::overlays::{OpenOverlay, Start};
use crate::session::validation::Validation;
use crate::tests::{Node, execute, request, show, transaction};
use crate::{Item, LogicalHash, ReaderOptions, Readers};
use ferrolite_base::command::{
    Action, Command, Commit, FeatureLevel, RequestId, SessionState, Settings, Statement,
};
use ferrolite_base::sys::mutant::CHOSEN;
use ferrolite_sqlite::{Access, Connection};
use raft::{Index, LogId, Term};
use std::sync::Arc;

const SHOP: [&str; 6] = [
    "CREATE TABLE users(id INTEGER PRIMARY KEY, name)",
    "CREATE TABLE plans(id INTEGER PRIMARY KEY, name)",
    "CREATE TABLE invoices(id INTEGER PRIMARY KEY, user, plan, at)",
    "INSERT INTO users WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 50) SELECT n, n FROM s",
    "INSERT INTO plans VALUES(1, 'a'), (2, 'b'), (3, 'c')",
    "ANALYZE",
];
/// The ids of the invoices depend on the order of the join, which compiling `INDEX` reverses. The
/// clock keeps the statement out of the cache.
const BILL: &str = "INSERT INTO invoices(user, plan, at) SELECT users.id, plans.id, CURRENT_TIMESTAMP FROM users, plans";
const INDEX: &str = "CREATE INDEX by_name ON plans(name)";

pub(super) fn replica_at(level: FeatureLevel) -> Node {
    let mut node = Node::new();
    node.one(Action::Configure(Settings::new(level, false)));
    node
}

fn replica() -> Node {
    replica_at(FeatureLevel::SIXTH)
}

fn content(node: &Node) -> LogicalHash {
    hash::of_connection(node.writer.connection()).unwrap()
}

fn digest(node: &Node) -> Digest {
    node.writer.digests().last().unwrap().1
}

fn with_readers(node: &mut Node) -> Arc<Readers> {
    let readers = Arc::new(Readers::open(node.writer.path(), ReaderOptions::default()));
    node.writer.attach_readers(Arc::clone(&readers));
    readers
}

/// Runs `test` with the digest of values, but without the resets.
fn without_resets(test: impl FnOnce()) {
    CHOSEN.set("connection_remembers");
    test();
    CHOSEN.set("");
}

/// Applies the log entry by entry, in one batch, and on a new connection for each entry.
fn replicas(log: &[Action]) -> [Node; 3] {
    let [mut in_turn, mut grouped, mut restarted] = [(); 3].map(|()| replica());
    grouped.apply(log.to_vec());
    for action in log {
        in_turn.one(action.clone());
        restarted = restarted.restart();
        restarted.one(action.clone());
    }
    [in_turn, grouped, restarted]
}

/// Logs whose result has depended on what the connection remembers.
fn treacherous_logs() -> Vec<Vec<Action>> {
    let after = |first: Action| vec![execute(&SHOP), first, execute(&[BILL])];
    let rank = "INSERT INTO f(f, rank) VALUES('rank', 'bm25(10, 1)')";
    let command = |options: &str, command: &str| {
        vec![
            execute(&[&format!("CREATE VIRTUAL TABLE f USING fts5(a, b{options})"), rank]),
            execute(&["INSERT INTO f VALUES('hello', 'world')"]),
            execute(&[&format!("INSERT INTO f(f) VALUES('{command}')")]),
        ]
    };
    vec![
        vec![execute(&SHOP), execute(&[BILL]), execute(&[INDEX])],
        after(execute(&["BEGIN", "INSERT OR ROLLBACK INTO plans VALUES(1, 'd')", INDEX, "COMMIT"])),
        vec![
            execute(&["CREATE TABLE orders(item)", "CREATE VIRTUAL TABLE f USING fts3(body)"]),
            execute(&["INSERT INTO f VALUES('hello')", "INSERT INTO f VALUES('world')"]),
            transaction(&["INSERT INTO orders VALUES('tea')", "SELECT optimize(f) FROM f LIMIT 1"]),
        ],
        command("", "rebuild"),
        command(", content=''", "delete-all"),
    ]
}

#[test]
fn the_digest_alone_shows_each_known_way_to_diverge() {
    without_resets(|| {
        for log in treacherous_logs() {
            let nodes = replicas(&log);
            let pairs = [(&nodes[0], &nodes[1]), (&nodes[0], &nodes[2])];
            let differ = pairs.map(|(one, other)| content(one) != content(other));
            assert!(differ.contains(&true), "{log:?}");
            assert_eq!(pairs.map(|(one, other)| digest(one) != digest(other)), differ, "{log:?}");
        }
    });
}

#[test]
fn with_the_resets_none_of_them_diverges() {
    for log in treacherous_logs() {
        let [first, others @ ..] = replicas(&log);
        for other in others {
            assert_eq!(
                (content(&other), digest(&other)),
                (content(&first), digest(&first)),
                "{log:?}"
            );
        }
    }
}

#[test]
fn a_statement_that_is_only_compiled_changes_no_later_write() {
    let first_plans = |actions: Vec<Action>| {
        let mut node = replica();
        node.execute(&SHOP);
        node.apply(actions);
        show(&node.one(request(&["SELECT plan FROM invoices LIMIT 3"])))
    };
    let (explained, unbound) = (format!("EXPLAIN {INDEX}"), format!("{INDEX} garbage"));
    let expected = first_plans(vec![execute(&[BILL])]);
    for compiled in [&explained, &unbound, &format!("\u{feff}{explained}")] {
        assert_eq!(first_plans(vec![execute(&[compiled, BILL])]), expected, "{compiled}");
        assert_eq!(first_plans(vec![transaction(&[compiled]), execute(&[BILL])]), expected);
    }
}

#[test]
fn the_digest_shows_one_altered_value_in_any_write() {
    for (table, write) in [
        ("TABLE t(a, b)", "INSERT INTO t SELECT 1, v FROM source"),
        ("TABLE t(id INTEGER PRIMARY KEY, v)", "INSERT INTO t SELECT * FROM source"),
        ("TABLE t(a, b)", "UPDATE t SET b = (SELECT v FROM source WHERE id = 1)"),
        ("TABLE t(a, b)", "UPDATE t SET b = zeroblob((SELECT v FROM source WHERE id = 1))"),
        ("TABLE t(a, b)", "DELETE FROM t WHERE a = (SELECT v FROM source WHERE id = 1)"),
        ("TABLE t(a UNIQUE, b)", "REPLACE INTO t SELECT 5, id FROM source ORDER BY v, id DESC"),
        ("TABLE t(a UNIQUE, b)", "INSERT OR FAIL INTO t SELECT 7, v FROM source"),
        ("TABLE t(a PRIMARY KEY, b) WITHOUT ROWID", "INSERT INTO t SELECT id + 5, v FROM source"),
        ("TABLE t(a PRIMARY KEY, b) WITHOUT ROWID", "UPDATE t SET b = (SELECT sum(v) FROM source)"),
        (
            "TABLE t(a PRIMARY KEY, b) WITHOUT ROWID",
            "DELETE FROM t WHERE a = (SELECT v FROM source WHERE id = 1)",
        ),
        ("TABLE t(a, b)", "CREATE TABLE copy AS SELECT v FROM source"),
        ("VIRTUAL TABLE t USING fts5(a, b, content='')", "INSERT INTO t SELECT 1, v FROM source"),
        ("VIRTUAL TABLE t USING fts4(a, b)", "INSERT INTO t SELECT 1, v FROM source"),
        ("VIRTUAL TABLE t USING fts5(id, v, content=source)", "INSERT INTO t(t) VALUES('rebuild')"),
    ] {
        let digests = [1, 1, 2].map(|value| {
            let mut node = replica();
            node.execute(&[
                "CREATE TABLE source(id INTEGER PRIMARY KEY, v)",
                "INSERT INTO source VALUES(1, 1), (2, 2)",
                &format!("CREATE {table}"),
                "INSERT INTO t SELECT -id, 0 FROM source",
                "UPDATE t SET a = -a",
            ]);
            let alter = format!("UPDATE source SET v = {value} WHERE id = 1");
            node.writer.connection().execute(&alter).unwrap();
            node.execute(&[write]);
            let before_restart = digest(&node);
            assert_eq!(digest(&node.restart()), before_restart, "{write}");
            before_restart
        });
        assert!(digests[0] == digests[1] && digests[0] != digests[2], "{table}: {write}");
    }
}

#[test]
fn the_digest_ignores_page_numbers_and_how_far_a_failed_statement_came() {
    let digests = [false, true].map(|is_odd| {
        let mut node = replica();
        node.execute(&["CREATE TABLE source(v)", "INSERT INTO source VALUES(1), (2), (1)"]);
        if is_odd {
            let changes = "CREATE TABLE more(v); UPDATE source SET v = 1";
            node.writer.connection().execute(changes).unwrap();
        }
        let results = node.execute(&[
            "CREATE TABLE t(v UNIQUE)",
            "INSERT INTO t SELECT v FROM source",
            "INSERT INTO t VALUES(5)",
        ]);
        assert!(results[1].contains("UNIQUE"), "{results:?}");
        node.execute(&["DELETE FROM t"]);
        node.execute(&["VACUUM"]);
        digest(&node)
    });
    assert_eq!(digests[0], digests[1]);
}

/// Runs a transaction on an overlay. A step that begins with `?` is only described. Also says
/// whether it may be logged without a validation.
fn converse(readers: &Arc<Readers>, script: &[&str]) -> (Commit, bool) {
    let (state, seed, time_us) = (SessionState::new(None), 1, 1 << 50);
    let start = Start { state, seed, vm_steps_max: 0, time_us, is_new: false };
    let mut overlay = OpenOverlay::begin(readers, "", start).unwrap();
    let mut steps = Vec::new();
    for sql in ["BEGIN"].iter().chain(script).chain(&["COMMIT"]) {
        if let Some(sql) = sql.strip_prefix('?') {
            overlay.describe(sql).unwrap().unwrap();
        } else {
            let statement = Statement { sql: (*sql).to_owned(), parameters: Vec::new() };
            steps.push(overlay.record(statement).unwrap().1);
        }
    }
    let steps = steps.into_iter().collect();
    let row_hash = overlay.row_hash;
    (
        Commit { seed, time_us, state, steps, row_hash, ..Commit::default() },
        overlay.is_like_applier(),
    )
}

/// Whether the transaction is logged as it is, and succeeds with the rows that its client has seen.
fn commits_as_seen(script: &[&str]) -> bool {
    let mut node = replica();
    node.execute(&SHOP);
    let (commit, is_like_applier) = converse(&with_readers(&mut node), script);
    assert!(is_like_applier, "{script:?}");
    let has_succeeded =
        Commit::has_succeeded(&node.one(Action::Commit(commit.clone().without_reads(None))));
    assert_eq!(node.writer.take_deviation().is_none(), has_succeeded);
    has_succeeded
}

#[test]
fn a_commit_writes_the_rows_that_its_client_has_seen() {
    let (explained, described) = (format!("EXPLAIN {INDEX}"), format!("?{INDEX}"));
    for script in [&[BILL, INDEX][..], &[&explained, BILL]] {
        assert!(commits_as_seen(script), "{script:?}");
        without_resets(|| assert!(script[0] == explained || !commits_as_seen(script)));
    }
    assert!(commits_as_seen(&[&described, INDEX, BILL]));
}

#[test]
fn a_transaction_is_validated_if_its_overlay_has_seen_what_the_applier_will_not() {
    let mut node = replica();
    node.execute(&SHOP);
    let readers = with_readers(&mut node);
    let (commit, is_like_applier) = converse(&readers, &[&format!("?{INDEX}"), BILL]);
    assert!(!is_like_applier);
    let row_hash = Validation::new(&readers).judge(&commit).unwrap().unwrap();
    assert_ne!(row_hash, commit.row_hash);
    assert!(Commit::has_succeeded(&node.one(Action::Commit(Commit { row_hash, ..commit }))));
}

#[test]
fn a_new_rank_holds_for_connections_that_have_read_before_a_rebuild() {
    let mut node = replica();
    let readers = with_readers(&mut node);
    let rank = |weights| format!("INSERT INTO f(f, rank) VALUES('rank', 'bm25({weights})')");
    node.execute(&[
        "CREATE TABLE best(id)",
        "CREATE VIRTUAL TABLE f USING fts5(title, body)",
        "INSERT INTO f VALUES('x', 'y'), ('y', 'x'), ('z', 'z'), ('z', 'z'), ('z', 'z')",
    ]);
    let reader = Connection::open(node.writer.path(), Access::ReadOnly, None).unwrap();
    let search = "SELECT rowid FROM f('x') ORDER BY rank LIMIT 1";
    for (weights, best) in [("10, 1", 1), ("1, 10", 2)] {
        node.execute(&["INSERT INTO f(f) VALUES('rebuild')", &rank(weights)]);
        assert_eq!(reader.query_integer(search).unwrap(), Some(best));
        let (commit, _) =
            converse(&readers, &["DELETE FROM best", &format!("INSERT INTO best {search}")]);
        assert!(Commit::has_succeeded(&node.one(Action::Commit(commit))));
        assert_eq!(node.integer("SELECT id FROM best"), best);
    }
}

#[test]
fn optimize_of_fts3_works_on_a_new_connection_and_fails_only_its_statement_inside_a_write() {
    for level in [FeatureLevel::FIFTH, FeatureLevel::SIXTH] {
        let mut node = replica_at(level);
        node.execute(&["CREATE TABLE log(result)", "CREATE VIRTUAL TABLE f USING fts3(body)"]);
        node.execute(&["INSERT INTO f VALUES('hello')", "INSERT INTO f VALUES('world')"]);
        let write = "INSERT INTO log SELECT optimize(f) FROM f LIMIT 1";
        let results = node.execute(&[write, "INSERT INTO log VALUES(1)"]);
        assert_eq!(results, ["error: database is locked", "1/1"]);
        if level == FeatureLevel::SIXTH {
            let results = show(&node.one(request(&["SELECT optimize(f) o FROM f"])));
            assert_eq!(results, ["o: Index optimized Index already optimal"]);
        }
    }
}

#[test]
fn secure_delete_corrupts_no_index_and_old_logs_replay_as_they_did() {
    let secure = "INSERT INTO f(f, rank) VALUES('secure-delete', 1)";
    let logs = [
        [
            "CREATE VIRTUAL TABLE f USING fts5(b, detail=none)",
            "INSERT INTO f VALUES('a'), ('a'), ('a')",
            "UPDATE f SET b = 'a b' WHERE rowid = 2",
            secure,
            "DELETE FROM f WHERE rowid = 2",
        ],
        [
            "CREATE VIRTUAL TABLE f USING fts5(b)",
            "INSERT INTO f VALUES('a'), ('a'), ('a')",
            secure,
            "UPDATE f SET b = replace(hex(zeroblob(150)), '00', 'a ') WHERE rowid = 2",
            "DELETE FROM f WHERE rowid = 2",
        ],
        [
            "CREATE VIRTUAL TABLE f USING fts5(b)",
            "INSERT INTO f(f, rank) VALUES('pgsz', 64)",
            "WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 300)
             INSERT INTO f SELECT iif(n IN (1, 3), 'a', n < 250, 'b', 'c') FROM s",
            secure,
            "DELETE FROM f WHERE b = 'b'",
        ],
        [
            "CREATE VIRTUAL TABLE f USING fts5(b);
             INSERT INTO f(f, rank) VALUES('pgsz', 32); INSERT INTO f(f, rank) VALUES('usermerge', 2)",
            "INSERT INTO f VALUES('a'), ('a'), ('a');
             INSERT INTO f VALUES(hex(zeroblob(99))), ('b c d e f g h');
             INSERT INTO f(f) VALUES('optimize')",
            "DELETE FROM f WHERE rowid = 2; INSERT INTO f(rowid, b) VALUES(2, 'a');
             INSERT INTO f(f, rank) VALUES('merge', 1)",
            secure,
            "DELETE FROM f WHERE rowid = 2",
        ],
    ];
    let search =
        request(&["SELECT rowid FROM f('a') UNION ALL SELECT rowid FROM f('a') WHERE rowid > 100"]);
    for log in logs {
        let [old, new] = [FeatureLevel::FIFTH, FeatureLevel::SIXTH].map(|level| {
            let mut node = replica_at(level);
            node.execute(&log);
            (show(&node.one(search.clone())), show(&node.one(request(&["PRAGMA integrity_check"]))))
        });
        assert_eq!([&new.0[0], &new.1[0]], ["rowid: 1 3", "integrity_check: ok"], "{log:?}");
        assert_ne!(old.0, new.0, "{log:?}");
    }
}

#[test]
fn a_new_full_text_table_is_rolled_back_with_its_rows_from_level_9_on() {
    for module in ["fts5", "fts4"] {
        let create = format!("CREATE VIRTUAL TABLE f USING {module}(a)");
        let undone = [&create, "INSERT INTO f VALUES('gone')", "ROLLBACK TO s"];
        let kept = [&create, "INSERT INTO f VALUES('kept')", "RELEASE s"];
        let [old, new] = [FeatureLevel::EIGHTH, FeatureLevel::NINTH].map(|level| {
            let mut node = replica_at(level);
            node.one(execute(&[&["SAVEPOINT s"], &undone[..], &kept[..]].concat()));
            let search = "SELECT count(*) AS n FROM f WHERE f MATCH 'gone'";
            show(&node.one(request(&[search, &search.replace("gone", "kept")])))
        });
        assert_eq!(new, ["n: 0", "n: 1"], "{module}");
        assert_ne!(old, new, "{module}");
    }
}

#[test]
fn a_new_column_of_a_strict_table_can_be_explained_from_level_6_on() {
    let [old, new] = [FeatureLevel::FIFTH, FeatureLevel::SIXTH].map(|level| {
        let mut node = replica_at(level);
        node.execute(&["CREATE TABLE s(a INT) STRICT"]);
        show(&node.one(execute(&["EXPLAIN ALTER TABLE s ADD COLUMN b INT"]))).concat()
    });
    assert!(old.contains("disallowed pragma") && !new.contains("disallowed"), "{old}, {new}");
}

#[test]
fn a_crash_keeps_the_rows_that_a_string_has_from_before_its_rollback() {
    let sql =
        "BEGIN; INSERT INTO t VALUES(1) RETURNING a; ROLLBACK; INSERT INTO t VALUES(2); VACUUM";
    let [whole, resumed] = [0, 4].map(|statement| {
        let mut node = replica();
        node.execute(&["CREATE TABLE t(a)"]);
        let id = LogId { term: Term(1), index: node.writer.applied().id.index.next() };
        let action = execute(&[sql]);
        let request = Some(RequestId::from_client(b"key", Index(0), &action).unwrap());
        let entry =
            [(id, Item::Command(Command { unix_time_us: 1 << 51, seed: 1, action, request }))];
        let outcomes = node
            .crash_after(statement, &entry)
            .or_else(|_| node.restart().writer.apply_batch(&entry));
        show(&outcomes.unwrap()[0])
    });
    assert_eq!([&whole[0], &resumed[0]], ["a: 1"; 2]);
}

#[test]
fn a_statement_about_triggers_is_a_write_even_if_it_would_change_nothing() {
    let mut node = replica();
    let readers = with_readers(&mut node);
    let request = crate::tests::request_of(&["DROP TRIGGER IF EXISTS absent"]);
    assert!(!readers.only_reads(&request, None).unwrap());
}

#[test]
fn a_full_text_table_that_cannot_store_its_rows_fails_the_write_and_ends_no_node() {
    let options = "content='', contentless_unindexed=1, locale=1";
    for level in [FeatureLevel::FIFTH, FeatureLevel::SIXTH] {
        let mut node = replica_at(level);
        node.execute(&[&format!("CREATE VIRTUAL TABLE f USING fts5(a UNINDEXED, b, {options})")]);
        let results = node.execute(&["INSERT INTO f VALUES(5, 'green')", "CREATE TABLE t(a)"]);
        assert!(results[0].contains("malformed") && !results[1].contains("error"), "{results:?}");
    }
}

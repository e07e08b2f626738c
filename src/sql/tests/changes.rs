//! The list of changes tells exactly what has happened to the rows, however entries are applied.

use crate::Item;
use crate::changes::{ChangesFound, Cursor, ListedChange, find};
use crate::language::quote::identifier;
use crate::tests::{Node, execute, request_of, show, transaction};
use ferrolite_base::command::change::{Change, RowChange, RowState};
use ferrolite_base::command::{Action, Command, KeepChanges, Request, Value};
use ferrolite_sqlite::{Access, Connection};
use raft::{Index, LogId, Term};
use std::path::Path;

const KEEP: Action = Action::KeepChanges(KeepChanges { bytes_max: 1 << 30, age_max: 0 });

fn keeping() -> Node {
    let mut node = Node::new();
    node.one(KEEP);
    node
}

fn changes_after(node: &Node, place: Cursor) -> ChangesFound {
    let connection = node.writer.connection();
    find(connection, place, usize::MAX, false).expect("the list can be read")
}

fn changes(node: &Node) -> Vec<ListedChange> {
    match changes_after(node, Cursor::behind(Index(1))) {
        ChangesFound::Next(changes, applied) => {
            assert_eq!(applied, Some(node.writer.applied().id.index));
            changes
        }
        other => panic!("{other:?}"),
    }
}

fn show_value(value: &Value) -> String {
    match value {
        Value::Text(text) => format!("'{}'", String::from_utf8_lossy(text)),
        Value::Blob(blob) => format!("x{blob:x?}"),
        other => format!("{other:?}").to_lowercase(),
    }
}

fn show_change(change: &Change) -> String {
    let state = |state: &RowState| {
        let values: Vec<_> = state.values.iter().map(show_value).collect();
        format!("{}({})", state.rowid, values.join(","))
    };
    match change {
        Change::Row(RowChange { table, before, after }) => {
            let show = |row: &Option<RowState>| row.as_ref().map_or("-".to_owned(), state);
            format!("{}: {} > {}", table.name, show(before), show(after))
        }
        other => format!("{other:?}"),
    }
}

fn shown(node: &Node) -> Vec<String> {
    changes(node).iter().map(|placed| show_change(&placed.change)).collect()
}

/// A client's copy, which knows only the list of changes.
struct Replica(Connection);

impl Replica {
    fn new() -> Replica {
        let copy = Connection::open(Path::new(":memory:"), Access::ReadWrite, None);
        Replica(copy.expect("there is memory"))
    }

    fn run(&self, sql: &str, values: &[&Value]) {
        let (statement, _) = self.0.prepare(sql).unwrap_or_else(|e| panic!("{sql}: {}", e.text));
        let mut statement = statement.expect("a statement");
        for (number, value) in values.iter().enumerate() {
            statement.bind(number + 1, value.as_ref()).expect("a parameter");
        }
        statement.step().unwrap_or_else(|error| panic!("{sql}: {}", error.text));
    }

    fn apply(&self, change: &Change) {
        match change {
            // A copy must not repeat what triggers have done: their changes are in the list.
            Change::Schema(sql) if sql.to_lowercase().contains("trigger") => {}
            Change::Schema(sql) => self.run(sql, &[]),
            Change::Row(row) => self.apply_row(row),
            Change::Unlisted(_) | Change::Replaced => {}
        }
    }

    fn apply_row(&self, RowChange { table, before, after }: &RowChange) {
        let name = identifier(&table.name);
        let stored: Vec<usize> =
            (0..table.columns.len()).filter(|at| !table.columns[*at].is_computed).collect();
        let rowid = |row: &RowState| Value::Integer(row.rowid);
        if let Some(row) = before {
            let rowid = rowid(row);
            let is: Vec<String> = stored
                .iter()
                .map(|at| format!("{} IS ?", identifier(&table.columns[*at].name)))
                .collect();
            let mut values: Vec<&Value> = stored.iter().map(|at| &row.values[*at]).collect();
            let mut sql = format!("DELETE FROM {name} WHERE {}", is.join(" AND "));
            if table.has_rowids {
                sql.push_str(" AND rowid = ?");
                values.push(&rowid);
            }
            self.run(&sql, &values);
            let gone = self.0.query_integer("SELECT changes()").expect("a number");
            assert_eq!(gone, Some(1), "{sql} {values:?}");
        }
        if let Some(row) = after {
            let rowid = rowid(row);
            let is_insertable = |at: &&usize| !table.columns[**at].name.starts_with("made_");
            let mut names: Vec<String> = stored
                .iter()
                .filter(is_insertable)
                .map(|at| identifier(&table.columns[*at].name))
                .collect();
            let mut values: Vec<&Value> =
                stored.iter().filter(is_insertable).map(|at| &row.values[*at]).collect();
            if table.has_rowids {
                names.push("rowid".to_owned());
                values.push(&rowid);
            }
            let places = vec!["?"; names.len()].join(", ");
            self.run(
                &format!("INSERT INTO {name}({}) VALUES({places})", names.join(", ")),
                &values,
            );
        }
    }

    fn rows(connection: &Connection) -> Vec<String> {
        let tables = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite_%' \
                      AND name NOT LIKE 'ft%' ORDER BY name";
        let tables = connection.query_texts(tables).expect("a list");
        let mut rows = Vec::new();
        for table in tables {
            let columns =
                format!("SELECT 'quote(' || quote(name) || ')' FROM pragma_table_info('{table}')");
            let columns = connection.query_texts(&columns).expect("a list").join("||','||");
            let columns = columns.replace("quote('", "quote(\"").replace("')", "\")");
            let sql = format!("SELECT {columns} FROM {} ORDER BY 1", identifier(&table));
            let found =
                connection.query_texts(&sql).unwrap_or_else(|e| panic!("{sql}: {}", e.text));
            rows.extend(found.into_iter().map(|row| format!("{table}: {row}")));
        }
        rows
    }
}

/// Everything that changes rows in a way of its own.
fn workload() -> Vec<Action> {
    let whole = |sql: &[&str]| Action::Execute(Request { transaction: true, ..request_of(sql) });
    vec![
        execute(&[
            "CREATE TABLE t(id INTEGER PRIMARY KEY, x REAL, y UNIQUE, z DEFAULT (random()))",
            "CREATE TABLE log(what, n)",
            "CREATE TABLE w(a TEXT COLLATE NOCASE, b, PRIMARY KEY(a, b)) WITHOUT ROWID",
            "CREATE TABLE g(a, virtual_b AS (a * 2) VIRTUAL, made_c AS (a + 1) STORED, d)",
            "CREATE TABLE parent(id INTEGER PRIMARY KEY)",
            "CREATE TABLE child(p REFERENCES parent(id) ON DELETE CASCADE, x)",
            "CREATE TRIGGER note AFTER UPDATE ON t BEGIN INSERT INTO log VALUES('update', new.id); END",
            "CREATE TABLE uncounted(x)",
            "CREATE TRIGGER half BEFORE INSERT ON uncounted BEGIN INSERT INTO log SELECT 'half', new.x UNION ALL SELECT 'stops', 99; END",
            "CREATE TRIGGER guard BEFORE INSERT ON log WHEN new.n = 99 BEGIN SELECT RAISE(FAIL, 'no'); END",
        ]),
        execute(&[
            "INSERT INTO t(x, y) VALUES(1, 'a'), (2.5, 'b'), (NULL, x'00ff')",
            "INSERT INTO w VALUES('k', 1), ('K', 2), ('l', NULL)",
            "INSERT INTO g(a, d) VALUES(1, 'x'), (2, 'y')",
            "INSERT INTO parent VALUES(1), (2)",
            "INSERT INTO child VALUES(1, 'one'), (2, 'two'), (2, 'three')",
        ]),
        execute(&[
            "UPDATE t SET x = 7 WHERE id = 1",
            "REPLACE INTO t(id, x, y) VALUES(9, 3, 'a')",
            "INSERT INTO t(x, y) VALUES(1, 'b') ON CONFLICT(y) DO UPDATE SET x = excluded.x + 1",
            "UPDATE t SET id = 20 WHERE id = 9",
            "UPDATE w SET a = 'K', b = 3 WHERE b = 1",
            "UPDATE w SET a = 'k' WHERE b = 2",
            "UPDATE g SET a = 5 WHERE d = 'x'",
        ]),
        // These change nothing, or only a part.
        execute(&["INSERT INTO t(x, y) VALUES(5, 'new'), (6, 'b')"]),
        execute(&["INSERT OR FAIL INTO t(x, y) VALUES(5, 'kept'), (6, 'b'), (7, 'never')"]),
        execute(&["INSERT OR IGNORE INTO t(x, y) VALUES(5, 'kept2'), (6, 'b'), (7, 'kept3')"]),
        execute(&["INSERT INTO log VALUES('first', 1), ('stops', 99), ('never', 2)"]),
        // SQLite counts the row nowhere that the trigger leaves.
        execute(&["INSERT OR FAIL INTO uncounted VALUES(1)"]),
        execute(&["INSERT OR ROLLBACK INTO t(x, y) VALUES(5, 'gone'), (6, 'b')"]),
        whole(&["INSERT INTO log VALUES('undone', 1)", "INSERT INTO nowhere VALUES(1)"]),
        whole(&["INSERT INTO log VALUES('together', 1)", "UPDATE log SET n = n + 1"]),
        execute(&[
            "BEGIN; INSERT INTO log VALUES('in', 1); SAVEPOINT a; INSERT INTO log VALUES('out', 2); \
             ROLLBACK TO a; INSERT INTO log VALUES('in too', 3); COMMIT",
        ]),
        execute(&["BEGIN; INSERT INTO log VALUES('forgotten', 1)"]),
        execute(&[
            "CREATE TABLE empty AS SELECT * FROM t WHERE 0",
            "CREATE INDEX log_what ON log(what)",
            "CREATE TABLE copy AS SELECT id, x, y FROM t",
            "CREATE TABLE IF NOT EXISTS copy AS SELECT 1",
            "ALTER TABLE copy ADD COLUMN more DEFAULT 'm'",
            "UPDATE copy SET more = id",
            "ALTER TABLE copy DROP COLUMN x",
            "CREATE INDEX copy_y ON copy(y)",
            "INSERT INTO copy(y) VALUES('after')",
        ]),
        execute(&["CREATE VIRTUAL TABLE ft USING fts5(a)", "INSERT INTO ft VALUES('some words')"]),
        execute(&["DELETE FROM log", "DROP TABLE parent", "ALTER TABLE w RENAME TO v"]),
        execute(&["INSERT INTO v SELECT 'n' || value, value FROM json_each('[1,2,3]')"]),
        execute(&["PRAGMA user_version = 7", "ANALYZE", "SELECT 1", "EXPLAIN DELETE FROM t"]),
        // There are statistics now, which go with what is dropped.
        execute(&["DROP INDEX copy_y", "DROP TABLE child"]),
    ]
}

#[test]
fn the_list_of_changes_rebuilds_the_tables() {
    let mut node = keeping();
    let copy = Replica::new();
    let mut place = Cursor::behind(Index(1));
    for action in workload() {
        let outcome = show(&node.one(action.clone()));
        let ChangesFound::Next(changes, Some(_)) = changes_after(&node, place) else {
            panic!("all changes are kept")
        };
        for placed in &changes {
            assert!(placed.place > place, "{placed:?}");
            place = placed.place;
            copy.apply(&placed.change);
        }
        let (expected, rebuilt) = (Replica::rows(node.writer.connection()), Replica::rows(&copy.0));
        assert_eq!(rebuilt, expected, "after {action:?}: {outcome:?}, {changes:?}");
    }
    let all = shown(&node);
    assert!(all.contains(&r#"Unlisted("ft")"#.to_owned()), "{all:?}");
    for never in ["gone", "undone", "never", "forgotten", "'out'", "explain", "analyze"] {
        assert!(
            !all.iter().any(|change| change.to_lowercase().contains(never)),
            "{never}: {all:?}"
        );
    }
}

/// In one batch, one by one, with restarts, and with a crash after each statement.
#[test]
fn the_list_is_the_same_however_entries_are_applied() {
    let mut together = keeping();
    together.apply(workload());
    let expected = changes(&together);
    let mut alone = keeping();
    for action in workload() {
        alone.one(action);
        alone = alone.restart();
    }
    assert_eq!(changes(&alone), expected);
    assert_eq!(alone.dump(), together.dump());
    let own_rows = "SELECT id || hex(value) FROM sqlite_ferrolite WHERE id = 8 OR id >= 1 << 61";
    let rows = |node: &Node| node.writer.connection().query_texts(own_rows).expect("rows");
    assert_eq!(rows(&alone), rows(&together), "the rows themselves are equal, too");
    for statement in 1..4 {
        let mut crashing = keeping();
        for action in workload() {
            crashing = crashes_at(crashing, statement, &action);
        }
        assert_eq!(rows(&crashing), rows(&together), "a crash after statement {statement}");
    }
}

/// Applies the action as the next entry. If it is applied alone and has so many statements, the
/// process dies after that one, and the next process continues.
fn crashes_at(mut node: Node, statement: u64, action: &Action) -> Node {
    let index = node.writer.applied().id.index.next();
    let id = LogId { term: Term(1), index };
    let command = Command {
        unix_time_us: 1_700_000_000_000_000 + index.0 as i64,
        seed: index.0 * 7,
        action: action.clone(),
        request: None,
    };
    let entry = [(id, Item::Command(command))];
    let applied = node.crash_after(statement, &entry);
    if applied.is_err() {
        node = node.restart();
        node.writer.apply_batch(&entry).expect("it continues");
    }
    node
}

#[test]
fn old_changes_are_removed_and_readers_are_notified() {
    let mut node = Node::new();
    assert_eq!(changes_after(&node, Cursor::behind(Index(0))), ChangesFound::Off);
    node.execute(&["CREATE TABLE t(x)"]);
    node.one(Action::KeepChanges(KeepChanges { bytes_max: 100_000, age_max: 0 }));
    for _ in 0..40 {
        node.execute(&["INSERT INTO t VALUES(zeroblob(10000))"]);
    }
    let ChangesFound::Gone(after) = changes_after(&node, Cursor::behind(Index(2))) else {
        panic!("the first changes are too old")
    };
    let ChangesFound::Next(kept, _) = changes_after(&node, Cursor::behind(after)) else {
        panic!("the others are there")
    };
    assert!((8..=10).contains(&kept.len()), "{}", kept.len());
    assert_eq!(kept[0].place, Cursor { index: Index(after.0 + 1), number: 0 });
    let chunks = "SELECT count(*) FROM sqlite_ferrolite WHERE id >= 1 << 61";
    assert_eq!(node.integer(chunks), kept.len() as i64);
    node.one(Action::KeepChanges(KeepChanges::default()));
    assert_eq!(node.integer(chunks), 0);
    assert_eq!(changes_after(&node, Cursor::behind(after)), ChangesFound::Off);
    node.execute(&["INSERT INTO t VALUES(1)"]);
    assert_eq!(node.integer(chunks), 0);
}

#[test]
fn an_entry_that_changes_too_much_names_the_table() {
    let mut node = keeping();
    node.execute(&["CREATE TABLE t(x)", "CREATE TABLE u(x)"]);
    let many = "INSERT INTO t WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g LIMIT 20) \
                SELECT zeroblob(1000000) FROM g";
    node.one(transaction(&["INSERT INTO t VALUES('before')", many, many]));
    let all = shown(&node);
    assert_eq!(all.iter().filter(|change| change.starts_with("t: ")).count(), 17, "1 and 16 MB");
    assert_eq!(all.iter().filter(|change| *change == r#"Unlisted("t")"#).count(), 1);
    node.execute(&["INSERT INTO u VALUES('the next entry')"]);
    assert_eq!(shown(&node).last().map(String::as_str), Some("u: - > 1('the next entry')"));
}

/// Each of these was too much for SQL of our own, and ended the process on every node.
#[test]
fn what_clients_write_never_makes_the_list_fail() {
    let columns = |count: usize, name: &str| {
        (0..count).map(|n| format!("{name}{n}")).collect::<Vec<_>>().join(", ")
    };
    let long_names = columns(1000, &"x".repeat(100));
    let without_rowid_names = format!("rowid UNIQUE, _rowid_, oid, {}", columns(1900, "c"));
    let selected = (0..2000).map(|n| format!("{n} AS c{n}")).collect::<Vec<_>>().join(", ");
    let statements = [
        "CREATE TABLE t(id INTEGER PRIMARY KEY, b)",
        "INSERT INTO t VALUES(1, zeroblob(16777160))",
        "CREATE TABLE z(x)",
        &format!("DROP TABLE z /* {} */", "é".repeat(8_500_000)),
        &format!("CREATE TABLE made AS SELECT {selected}"),
        &format!("CREATE TABLE long({long_names})"),
        "INSERT INTO long(rowid) VALUES(1), (2)",
        &format!("CREATE TABLE wide({without_rowid_names})"),
        "INSERT OR FAIL INTO wide(rowid) VALUES(1), (2), (1)",
        "INSERT INTO wide(rowid) VALUES(3), (2)",
        "CREATE TABLE source(x)",
        "CREATE TRIGGER copy BEFORE INSERT ON source BEGIN INSERT INTO wide(rowid) VALUES(new.x); END",
        "INSERT INTO source VALUES(4), (2)",
        "CREATE TABLE last(x)",
        "INSERT INTO last VALUES(1)",
    ];
    let (mut listing, mut other) = (keeping(), Node::new());
    other.execute(&["SELECT 1"]);
    for sql in statements {
        assert_eq!(listing.execute(&[sql]), other.execute(&[sql]), "{sql:.100}");
    }
    assert_eq!(listing.dump(), other.dump());
    let listing = listing.restart();
    let shown = shown(&listing);
    let unlisted: Vec<&str> = shown.iter().filter_map(|c| c.strip_prefix("Unlisted")).collect();
    assert_eq!(unlisted, [r#"("t")"#, r#"("made")"#, r#"("long")"#]);
    assert_eq!(shown.iter().filter(|change| change.starts_with("wide: ")).count(), 2);
    assert_eq!(shown.last().map(String::as_str), Some("last: - > 1(integer(1))"));
}

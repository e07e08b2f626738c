//! Feature level 7: bound values choose indexes, and scheduled maintenance keeps good statistics.

use super::exactness::replica_at;
use super::*;
use ferrolite_base::command::{FeatureLevel, ValueRef};
use ferrolite_sqlite::{Connection, Step};

/// Both indexes reverse the order of the rows.
const JOBS: &str = "CREATE TABLE jobs(id INTEGER PRIMARY KEY, state TEXT, name TEXT, more);
    INSERT INTO jobs VALUES(1, 'new', 'az', 0), (2, 'new', 'ay', 0), (3, 'old', 'bz', 0), (4, 'old', 'by', 0);
    CREATE INDEX waiting ON jobs(id DESC) WHERE state = 'new';
    CREATE INDEX by_name ON jobs(name COLLATE NOCASE)";

#[test]
fn a_plan_depends_on_the_bound_values_and_not_on_earlier_ones() {
    // The last two fields are the first row of each run, and the compilations for all runs.
    for (condition, values, ids, compilations) in [
        ("state = ?", ["new", "new", "old", "none", "new"], [2, 2, 3, 0, 2], 3),
        ("name LIKE ?", ["a%", "a%", "b%", "%a%", "%b%"], [2, 2, 4, 1, 3], 3),
        ("name GLOB ?", ["a*", "b*", "c*", "*", ""], [1, 3, 0, 1, 0], 0),
        ("id >= ?1 LIMIT ?1", ["0", "1", "2", "3", "4"], [0, 1, 2, 3, 4], 0),
    ] {
        let sql = format!("SELECT ifnull((SELECT id + more FROM jobs WHERE {condition}), 0) AS id");
        let mut node = replica_at(FeatureLevel::SEVENTH);
        node.execute(&[JOBS]);
        let connection = Connection::in_memory().unwrap();
        connection.plan_without_values().unwrap();
        connection.execute(JOBS).unwrap();
        let mut statement = connection.prepare_internal(&sql).unwrap();
        for (value, id) in values.into_iter().zip(ids) {
            assert_eq!(run(&mut node, &sql, value), [format!("id: {id}")], "{condition}: {value}");
            statement.bind(1, ValueRef::Text(value.as_bytes())).unwrap();
            if !statement.check_plan() {
                statement.replan().unwrap();
            }
            assert_eq!(statement.step(), Ok(Step::Row));
            statement.reset();
            statement.clear_bindings();
        }
        assert_eq!(statement.times_reprepared(), compilations, "{condition}");
    }
    let mut old = replica_at(FeatureLevel::SIXTH);
    old.execute(&[JOBS]);
    assert_eq!(run(&mut old, "SELECT id FROM jobs WHERE state = ?", "new"), ["id: 1 2"]);
}

fn run(node: &mut Node, sql: &str, value: &str) -> Vec<String> {
    let mut request = request_of(&[sql]);
    request.statements[0].parameters =
        vec![Parameter { name: None, value: Value::Text(value.into()) }];
    show(&node.one(Action::Request(request)))
}

#[test]
fn scheduled_maintenance_keeps_statistics_until_they_are_stale_and_then_estimates_them_well() {
    let fill = |rows: u32| {
        format!(
            "WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT {rows})
             INSERT INTO t SELECT 0, n / 50, n FROM s"
        )
    };
    let optimize = |node: &mut Node| {
        assert_eq!(node.one(Action::Optimize { mask: 0xfffe }).request_error, None);
        node.writer.connection().query_texts("SELECT stat FROM sqlite_stat1 ORDER BY idx").unwrap()
    };
    let [mut old, mut node] = [FeatureLevel::SIXTH, FeatureLevel::SEVENTH].map(replica_at);
    for node in [&mut old, &mut node] {
        node.execute(&["CREATE TABLE t(flag, day, n); CREATE INDEX a ON t(flag)", &fill(3000)]);
        node.execute(&["ANALYZE", &fill(1), "CREATE INDEX b ON t(day, n)"]);
    }
    assert_eq!(optimize(&mut old)[0], "3001 2001");
    assert_eq!(optimize(&mut node), ["3000 3000", "3001 50 1"]);

    node.execute(&["DELETE FROM t"]);
    assert_eq!(optimize(&mut node), ["3000 3000", "3001 50 1"], "an empty table keeps them");

    node.execute(&[&fill(100_000)]);
    let statistics = optimize(&mut node);
    assert_eq!(statistics[0], "100000 100000");
    assert!((35..70).any(|rows| statistics[1] == format!("100000 {rows} 1")), "{statistics:?}");
    assert_eq!(node.integer("SELECT max(neq + 0) FROM sqlite_stat4"), 100_000);

    // No histogram can hold this value.
    let long = format!("INSERT INTO t(flag) VALUES(zeroblob({}))", limits::VALUE_BYTES_MAX - 10);
    node.execute(&["DELETE FROM t", &long]);
    assert_eq!(optimize(&mut node), ["1 1", "1 1 1"]);
}

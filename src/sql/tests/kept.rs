//! Statements are compiled once and stay within their memory, and no caller can tell.

use super::exactness::replica_at;
use super::*;
use crate::language::bind::{BindError, Binder};
use crate::rng::Rng;
use crate::statement_cache::{Script, StatementCache};
use ferrolite_base::command::FeatureLevel;
use ferrolite_sqlite::{Connection, Limit, Step};

const CACHE_BYTES: usize = 2 << 20;

/// The connection and cache of a reader.
struct Cache {
    statements: StatementCache<()>,
    connection: Connection,
}

fn columns(count: usize) -> String {
    let name = |at| format!("column_with_the_long_name_of_an_application_{at}");
    (0..count).map(name).collect::<Vec<_>>().join(", ")
}

fn positional(values: &[i64]) -> Vec<Parameter> {
    values.iter().map(|it| Parameter { name: None, value: Value::Integer(*it) }).collect()
}

fn named(name: &str, value: Value) -> Parameter {
    Parameter { name: Some(name.to_owned()), value }
}

impl Cache {
    fn new(keeps_large: bool) -> Cache {
        let connection = Connection::in_memory().unwrap();
        let table = format!("CREATE TABLE t(n, name TEXT UNIQUE, {})", columns(120));
        connection.execute(&format!("{table}; INSERT INTO t(n) VALUES(1), (1), (2)")).unwrap();
        connection.keep_plans();
        Cache { statements: StatementCache::growing(16, CACHE_BYTES, keeps_large), connection }
    }

    /// Gives the first row, and how often the statement was compiled for it.
    fn run(&mut self, sql: &str, values: &[Parameter]) -> (Result<Vec<Value>, BindError>, i32) {
        let mut new = 0;
        let next = self.statements.next(&self.connection, &mut Script::new(sql), |_| new += 1);
        let mut cached = next.unwrap().unwrap();
        let statement = &mut cached.statement;
        let before = statement.times_reprepared();
        let row = Binder::new(values, crate::language::bind::Checks::Count)
            .unwrap()
            .bind(statement)
            .map(|()| match statement.step() {
                Ok(Step::Row) => (0..statement.column_count())
                    .map(|at| statement.column_integer(at).map_or(Value::Null, Value::Integer))
                    .collect(),
                _ => Vec::new(),
            });
        let compiled = new + statement.times_reprepared() - before;
        self.statements.put(cached);
        assert!(self.statements.bytes() <= CACHE_BYTES);
        (row, compiled)
    }
}

#[test]
fn a_bound_limit_is_compiled_again_only_when_it_changes() {
    let mut cache = Cache::new(true);
    let sql = "SELECT count(*) FROM (SELECT 1 FROM t WHERE n = ? LIMIT ? OFFSET ?)";
    for (values, count, compiled) in [
        ([1, 1, 0], 1, 2),
        ([1, 1, 0], 1, 0),
        ([1, 1, 2], 0, 0),
        ([1, 20, 0], 2, 1),
        ([0, 20, 0], 0, 0),
    ] {
        let expected = (Ok(vec![Value::Integer(count)]), compiled);
        assert_eq!(cache.run(sql, &positional(&values)), expected, "{values:?}");
    }
}

#[test]
fn no_run_sees_a_kept_value_that_it_has_not_bound() {
    // From the 32nd on, parameters share one bit in SQLite's masks.
    for others in [0, 40] {
        let mut cache = Cache::new(true);
        cache.connection.set_limit(Limit::Length, 10_000);
        let sql = format!(
            "SELECT 0 IN ({}), :a, :b, (SELECT count(*) FROM t WHERE n = :a AND n = :b)",
            vec!["?"; others].join(",")
        );
        let with = |a: &str, b: Value| {
            [positional(&vec![7; others]), vec![named(a, Value::Integer(1)), named("b", b)]]
                .concat()
        };
        let (one, none) = (Value::Integer(1), Value::Null);
        for fails_half_way in [false, true] {
            let row = cache.run(&sql, &with("a", one.clone())).0.unwrap();
            assert_eq!(row[1..], [1, 1, 2].map(Value::Integer));
            if fails_half_way {
                assert!(cache.run(&sql, &with("a", Value::Blob(vec![0; 10_001]))).0.is_err());
                assert!(cache.run(&sql, &[]).0.is_err());
            }
            let row = cache.run(&sql, &with("other", one.clone())).0.unwrap();
            assert_eq!(row[1..], [none.clone(), one.clone(), Value::Integer(0)]);
        }
        // Nor does code that binds nothing at all.
        let next = cache.statements.next(&cache.connection, &mut Script::new(&sql), |_| ());
        let mut statement = next.unwrap().unwrap().statement;
        assert_eq!(statement.step(), Ok(Step::Row));
        assert_eq!([1, 2].map(|at| statement.column_integer(at)), [None, None]);
    }
}

#[test]
fn wide_queries_and_those_with_parameters_stay_compiled() {
    let wide = format!("SELECT {} FROM t", columns(120));
    for (keeps_large, compiled) in [(true, [1, 1, 0]), (false, [1, 1, 1])] {
        let mut cache = Cache::new(keeps_large);
        for sql in [format!("{wide} WHERE rowid = ?"), wide.clone()] {
            assert_eq!([(); 3].map(|()| cache.run(&sql, &positional(&[2])).1), compiled);
        }
    }
    let mut cache = Cache::new(true);
    let mut round = |count: i64| -> i32 {
        (0..count).map(|n| cache.run(&format!("SELECT ? + {n}"), &positional(&[2])).1).sum()
    };
    assert_eq!([round(300), round(300)], [300, 0]);
    assert!(round(3000) >= 2700 && round(3000) > 0, "bytes limit the cache");
}

#[test]
fn a_plan_that_has_copied_a_large_value_is_not_kept() {
    let mut cache = Cache::new(true);
    let sql = "SELECT 1 FROM t WHERE name GLOB :p";
    for (bytes, is_kept) in [(10, true), (1 << 20, false)] {
        let pattern = Value::Text(("a".repeat(bytes) + "*").into_bytes());
        assert_eq!(cache.run(sql, &[named("p", pattern)]).0, Ok(Vec::new()));
        assert_eq!(cache.statements.bytes() > 0, is_kept);
    }
}

#[test]
fn a_warm_replica_writes_the_same_rows_in_the_same_steps_as_a_cold_one() {
    let sql = format!(
        "INSERT INTO copy SELECT n FROM t WHERE flag = ? AND coalesce({}, 1) ORDER BY n % 7 LIMIT ?",
        columns(120)
    );
    let fill = "WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 100)
                INSERT INTO t(n, flag) SELECT n, n % 2 FROM s";
    for level in [FeatureLevel::FOURTH, FeatureLevel::SIXTH, FeatureLevel::NEWEST] {
        let [mut warm, mut cold] = [level; 2].map(replica_at);
        for node in [&mut warm, &mut cold] {
            let table = format!("CREATE TABLE t(n, flag, {})", columns(120));
            node.execute(&[&table, "CREATE TABLE copy(n)", fill]);
        }
        let mut failures = 0;
        for vm_steps_max in (1..=24).map(|it| it * 1000) {
            let mut request = Request { vm_steps_max, ..request_of(&[&sql]) };
            request.statements[0].parameters = positional(&[1, 3]);
            let shown = show(&warm.one(Action::Execute(request.clone())));
            cold = cold.restart();
            assert_eq!(show(&cold.one(Action::Execute(request))), shown);
            failures += usize::from(shown[0] != format!("{}/3", warm.integer(ROWS)));
        }
        assert!((1..24).contains(&failures), "the limits lie around the steps: {failures}");
        assert_eq!(warm.dump(), cold.dump());
    }
}

const ROWS: &str = "SELECT count(*) FROM copy";

/// The rule in its plainest form: each value, in order, goes to each placeholder that it fits.
#[test]
fn later_values_win_and_each_that_is_too_big_is_an_error() {
    let mut cache = Cache::new(true);
    cache.connection.set_limit(Limit::Length, 1000);
    let marks = [":a", "@a", "$b", "#b", ":c", "?"];
    let mut random = Rng::new(1);
    for _ in 0..3000 {
        let own: Vec<_> = marks.into_iter().filter(|_| random.below(2) == 0).collect();
        let mut expected = Some(vec![Value::Null; own.len() + 1]);
        let mut values = Vec::new();
        for position in 0..own.len() + random.below(4) as usize {
            let name = ["", "", "a", "b", "c", "d"][random.below(6) as usize];
            let is_big = random.below(15) == 0;
            let value = match is_big {
                true => Value::Blob(vec![0; 1001]),
                false => Value::Integer(position as i64),
            };
            for (at, mark) in own.iter().enumerate() {
                let is_named = mark.strip_prefix([':', '@', '$']) == Some(name);
                if is_named || name.is_empty() && at == position {
                    expected.take_if(|_| is_big);
                    expected.iter_mut().for_each(|row| row[at] = value.clone());
                }
            }
            values.push(named(name, value));
        }
        let sql = format!("SELECT {}", [&own[..], &["NULL"]].concat().join(", "));
        assert_eq!(cache.run(&sql, &values).0.ok(), expected, "{sql}: {values:?}");
    }
}

#[test]
fn all_names_at_once_are_those_that_sqlite_gives_one_by_one() {
    let connection = Connection::in_memory().unwrap();
    for marks in ["1", "?, ?", "?5, :größe, ?2, ?6, $a::b(c), ?, @a, :größe, ?300, ?299, ?300"]
    {
        let statement = connection.prepare_internal(&format!("SELECT {marks}")).unwrap();
        let each = (1..=statement.parameter_count()).map(|at| statement.parameter_name(at));
        assert!(statement.parameter_names().eq(each), "{marks}");
    }
}

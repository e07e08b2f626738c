//! The same log gives the same database and the same results, however its entries are batched,
//! whatever the machine's clock says, and however often the node restarts.
//!
//! Scripts are generated from a seed. A failure names the seed and the entry.

use crate::support::TempDir;
use crate::support::rng::Rng;
use crate::support::script::{SCHEMA, extraordinary, ordinary};
use ferrolite_base::command::{
    Action, Command, KeepChanges, Parameter, Request, RequestId, Statement, StatementResult, Value,
};
use ferrolite_sql::integrity::dump;
use ferrolite_sql::{Item, Outcome, Writer, WriterOptions};
use raft::{ClusterId, Index, LogId, Term};
use std::path::Path;

/// Makes a log with about `statements` statements, in entries of one to four.
fn script(seed: u64, statements: usize, odd_in_hundred: u64) -> Vec<Command> {
    let mut dice = Rng::new(seed);
    let plain = |sql: &str| Statement { sql: sql.to_owned(), parameters: Vec::new() };
    let schema =
        Request { statements: SCHEMA.iter().map(|s| plain(s)).collect(), ..Request::default() };
    let mut commands = vec![Command {
        unix_time_us: 1_600_000_000_000_000,
        seed: 1,
        action: Action::Execute(schema),
        request: None,
    }];
    let mut count = 0;
    while count < statements {
        let mut request = Request { transaction: dice.below(4) == 0, ..Request::default() };
        if dice.below(10) == 0 {
            request.vm_steps_max = 2000 + dice.below(20_000);
        }
        for _ in 0..=dice.below(4) {
            let odd = dice.below(100) < odd_in_hundred;
            request.statements.push(plain(&if odd {
                extraordinary(&mut dice)
            } else {
                ordinary(&mut dice)
            }));
            count += 1;
        }
        if dice.below(5) == 0 {
            let value = Value::Text(format!("p{}", dice.below(50)).into_bytes());
            let sql = "INSERT INTO item(name, qty) VALUES(?, length(?1))".to_owned();
            request
                .statements
                .push(Statement { sql, parameters: vec![Parameter { name: None, value }] });
        }
        let action = match dice.below(40) {
            0 => Action::Vacuum,
            1 => Action::Optimize { mask: 0xfffe },
            2 => Action::Barrier,
            3 => Action::KeepChanges(KeepChanges {
                bytes_max: dice.below(4) * 20_000,
                age_max: dice.below(3) as u32 * 600,
            }),
            4..=7 => Action::Script(as_script(request, &mut dice)),
            n if n % 2 == 0 => Action::Execute(request),
            _ => Action::Request(request),
        };
        // Sometimes the leader's clock does not advance.
        let unix_time_us = 1_600_000_000_000_000 + (commands.len() as i64 / 3) * 1_234_567;
        let request = (dice.below(3) == 0).then(|| {
            let key = format!("key {}", commands.len());
            RequestId::from_client(key.as_bytes(), Index(0), &action).expect("a short key")
        });
        commands.push(Command { unix_time_us, seed: dice.next_u64(), action, request });
        let earlier = &commands[dice.below(commands.len() as u64) as usize];
        if earlier.request.is_some() {
            // A client sends it again. It runs again only if nothing of the first time remains.
            commands.push(Command { unix_time_us, ..earlier.clone() });
        }
    }
    // Encode and decode the entries, because every replica decodes the same bytes.
    commands
        .iter()
        .map(|c| Command::decode(&c.encode()).expect("an encoded command decodes"))
        .collect()
}

/// Returns the statements as one text, with the beginnings and ends of transactions, which may not
/// match.
fn as_script(request: Request, dice: &mut Rng) -> Request {
    let mut sql = String::new();
    for statement in request.statements.iter().filter(|statement| statement.parameters.is_empty()) {
        sql.push_str(match dice.below(12) {
            0..=3 => "BEGIN; ",
            4..=6 => "COMMIT; ",
            7 => "ROLLBACK; ",
            8 => "PRAGMA foreign_keys = OFF; ",
            _ => "",
        });
        sql.push_str(&statement.sql);
        sql.push_str("; ");
    }
    sql.push_str(if dice.below(2) == 0 { "COMMIT" } else { "" });
    let statements = vec![Statement { sql, parameters: Vec::new() }];
    Request { statements, vm_steps_max: request.vm_steps_max, ..Request::default() }
}

fn open(directory: &Path, foreign_keys: bool) -> Writer {
    let options = WriterOptions { foreign_keys, cluster: ClusterId(42) };
    Writer::open(&directory.join("db.sqlite"), &options).expect("the database opens")
}

/// Applies the log in batches of the lengths that `batch` returns. Closes and reopens the database
/// before the entries at `restarts`. Returns all outcomes and the dump.
fn apply(
    name: &str,
    log: &[Command],
    foreign_keys: bool,
    restarts: &[usize],
    mut batch: impl FnMut() -> usize,
) -> (Vec<Outcome>, String, u128) {
    let scratch = TempDir::new(name);
    let mut writer = open(scratch.path(), foreign_keys);
    let mut outcomes = Vec::new();
    while outcomes.len() < log.len() {
        let at = outcomes.len();
        if restarts.contains(&at) {
            drop(writer);
            writer = open(scratch.path(), foreign_keys);
        }
        let next_restart = restarts.iter().copied().filter(|r| *r > at).min().unwrap_or(log.len());
        let upto = (at + batch().max(1)).min(next_restart).min(log.len());
        let entries: Vec<_> = log[at..upto]
            .iter()
            .enumerate()
            .map(|(n, c)| {
                (
                    LogId { term: Term(1), index: Index((at + n) as u64 + 1) },
                    Item::Command(c.clone()),
                )
            })
            .collect();
        outcomes.extend(writer.apply_batch(&entries).expect("applying does not fail"));
    }
    let integrity =
        writer.connection().query_texts("PRAGMA integrity_check").expect("the check runs");
    assert_eq!(integrity, ["ok"], "{name}");
    let dump = dump::logical_dump(writer.connection()).expect("a dump is possible");
    // The list of changes is part of the replicated state, too.
    let changes =
        "SELECT id || ' ' || hex(value) FROM sqlite_ferrolite WHERE id = 8 OR id >= 1 << 61";
    let changes = writer.connection().query_texts(changes).expect("a list");
    let dump = dump + &changes.join("\n");
    let hash = dump::logical_hash(writer.connection()).expect("a hash is possible");
    (outcomes, dump, hash)
}

/// Returns the outcomes without the measured times.
fn timeless(outcome: &Outcome) -> Outcome {
    let mut outcome = outcome.clone();
    for result in &mut outcome.results {
        match result {
            StatementResult::Rows { time, .. } | StatementResult::Write { time, .. } => *time = 0.0,
            StatementResult::Error { .. } | StatementResult::Batch(_) => {}
        }
    }
    outcome
}

fn assert_same(
    what: &str,
    log: &[Command],
    one: &(Vec<Outcome>, String, u128),
    other: &(Vec<Outcome>, String, u128),
) {
    for (at, (a, b)) in one.0.iter().zip(&other.0).enumerate() {
        assert_eq!(timeless(a), timeless(b), "{what}: entry {}: {:?}", at + 1, log[at]);
    }
    assert_eq!(one.0.len(), other.0.len(), "{what}");
    for (a, b) in one.1.lines().zip(other.1.lines()) {
        assert_eq!(a, b, "{what}: dumps differ");
    }
    assert_eq!(one.1.len(), other.1.len(), "{what}");
    assert_eq!(one.2, other.2, "{what}");
}

#[test]
fn a_second_node_with_another_clock_batching_and_a_restart_has_the_same_database() {
    let log = script(2024, 1500, 6);
    let first = apply("first", &log, false, &[], || 1);
    let failed = |o: &Outcome| {
        o.results.iter().filter(|r| matches!(r, StatementResult::Error { .. })).count()
    };
    let (errors, all) =
        first.0.iter().fold((0, 0), |(errors, all), o| (errors + failed(o), all + o.results.len()));
    assert!(all > 1000 && errors * 2 < all, "too many errors in the script: {errors} of {all}");
    assert!(first.1.contains("2020-09-13"), "times must come from the log");
    for result in first.0.iter().flat_map(|o| &o.results) {
        let StatementResult::Error { text, .. } = result else { continue };
        let known = [
            "constraint failed",
            "no such table",
            "syntax error",
            "COMMIT is missing",
            "thirteen",
            "seven",
        ];
        let rare = ["timeout", "largest rowid", "VACUUM from within", "snippet"];
        let of_scripts = [
            "no transaction is active",
            "within a transaction",
            "no such savepoint",
            "ended the transaction",
            "has failed",
        ];
        assert!(
            known
                .iter()
                .chain(&rare)
                .chain(&of_scripts)
                .chain(&["holds to the end"])
                .any(|k| text.contains(k)),
            "unexpected error in the script: {text}"
        );
    }

    // Meanwhile, another thread uses SQLite's own random generator, as readers do.
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let reader = std::thread::spawn({
        let stop = stop.clone();
        move || {
            use ferrolite_sqlite::{Access, Connection};
            let memory = Connection::open(Path::new(":memory:"), Access::ReadWrite, None)
                .expect("memory opens");
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                memory.query_integer("SELECT random()").expect("a random number");
                std::thread::yield_now();
            }
        }
    });
    let mut dice = Rng::new(7);
    let second = apply("second", &log, false, &[log.len() / 2], || dice.below(64) as usize);
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    reader.join().expect("the reader ends");
    assert_same("second node", &log, &first, &second);
}

#[test]
fn batches_of_any_size_give_the_same_result_as_single_entries() {
    for seed in crate::support::seeds(0..8) {
        let foreign_keys = seed % 2 == 1;
        let log = script(seed, 220, 30);
        let single = apply("single", &log, foreign_keys, &[], || 1);
        let whole = apply("whole", &log, foreign_keys, &[], || usize::MAX / 2);
        assert_same(&format!("seed {seed}, one batch"), &log, &single, &whole);
        let mut dice = Rng::new(seed);
        let restarts: Vec<usize> = (0..log.len()).filter(|_| dice.below(15) == 0).collect();
        let mixed = apply("mixed", &log, foreign_keys, &restarts, || dice.below(12) as usize);
        assert_same(&format!("seed {seed}, mixed"), &log, &single, &mixed);
    }
}

/// Makes entries that are one second apart. Each has one statement with its parameters.
fn log_of(statements: &[(&str, Vec<Value>)]) -> Vec<Command> {
    let command = |(at, (sql, values)): (usize, &(&str, Vec<Value>))| {
        let parameters =
            values.iter().map(|value| Parameter { name: None, value: value.clone() }).collect();
        let statements = vec![Statement { sql: (*sql).to_owned(), parameters }];
        let action = Action::Request(Request { statements, ..Request::default() });
        Command {
            unix_time_us: 1_600_000_000_000_000 + at as i64 * 1_000_000,
            seed: at as u64,
            action,
            request: None,
        }
    };
    statements.iter().enumerate().map(command).collect()
}

/// Applies the log without a restart, with a restart before each entry, and with one in the middle.
/// All results must be the same. Returns the outcomes.
fn assert_restarts_change_nothing(name: &str, log: &[Command]) -> Vec<Outcome> {
    let outcomes = outcomes_whatever_the_restarts(name, log);
    assert!(!outcomes.iter().any(has_error), "unexpected errors: {outcomes:?}");
    outcomes
}

fn has_error(outcome: &Outcome) -> bool {
    outcome.results.iter().any(|r| matches!(r, StatementResult::Error { .. }))
}

/// Like [`assert_restarts_change_nothing`], for logs with errors.
fn outcomes_whatever_the_restarts(name: &str, log: &[Command]) -> Vec<Outcome> {
    let steady = apply(&format!("{name}-steady"), log, false, &[], || 1);
    let always: Vec<usize> = (0..log.len()).collect();
    let restarting = apply(&format!("{name}-restarting"), log, false, &always, || 1);
    assert_same(&format!("{name}, always restarting"), log, &steady, &restarting);
    let once = apply(&format!("{name}-once"), log, false, &[log.len() / 2], || 7);
    assert_same(&format!("{name}, restarting once"), log, &steady, &once);
    steady.0
}

const EVENTS: &[&str] = &[
    "CREATE TABLE event(id INTEGER PRIMARY KEY, ts TEXT, kind INT, note TEXT)",
    "CREATE INDEX event_ts ON event(ts)",
    "CREATE INDEX event_kind ON event(kind)",
    "CREATE TABLE picked(n INTEGER PRIMARY KEY, id)",
    // Rows are a minute apart. Some kinds are rare and one is common, and the rows of one kind are
    // not in the order of time.
    "WITH RECURSIVE s(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s WHERE i < 3000)
     INSERT INTO event(ts, kind, note) SELECT datetime(1600000000 + 60 * ((i * 7919) % 3001), 'unixepoch'),
       CASE WHEN i % 100 < 70 THEN 0 ELSE i % 100 END, hex(zeroblob(40)) FROM s",
];

/// Prevents: a cached statement that keeps the query plan for the time of an earlier entry.
#[test]
fn query_plans_with_statistics_use_the_time_of_the_log_entry() {
    let mut statements: Vec<(&str, Vec<Value>)> =
        EVENTS.iter().map(|sql| (*sql, Vec::new())).collect();
    statements.push(("ANALYZE", Vec::new()));
    let pick = "INSERT INTO picked(id) SELECT id FROM event WHERE ts < datetime('now') AND kind = 0 LIMIT 3";
    let recent = "INSERT INTO picked(id) SELECT id FROM event WHERE ts > CURRENT_TIMESTAMP AND kind > 90 LIMIT 3";
    let update =
        "UPDATE event SET note = (SELECT count(*) FROM picked) || strftime('%s', 'now') WHERE id IN
        (SELECT id FROM event WHERE ts < datetime('now') AND kind BETWEEN 80 AND 95 LIMIT 2)";
    for _ in 0..6 {
        statements.extend([(pick, Vec::new()), (recent, Vec::new()), (update, Vec::new())]);
    }
    let mut log = log_of(&statements);
    let (start, queries) = (statements.len() - 18, 18);
    for (n, command) in log[start..].iter_mut().enumerate() {
        command.unix_time_us += n as i64 * 60_000_000 * 3000 / queries;
    }
    let plain = assert_restarts_change_nothing("clock", &log);
    assert_eq!(plain.len(), log.len());
    // The plan must really depend on the time, or this test shows nothing.
    let plans = |command: &Command, at: usize| {
        let explain = format!("EXPLAIN QUERY PLAN {}", statements[start + at % 3].0);
        Command {
            unix_time_us: command.unix_time_us,
            ..log_of(&[(&explain, Vec::new())]).remove(0)
        }
    };
    let explained: Vec<Command> =
        log[start..].iter().enumerate().map(|(at, command)| plans(command, at)).collect();
    let whole = [&log[..start], &explained].concat();
    let mut shown: Vec<String> = assert_restarts_change_nothing("explained", &whole)[start..]
        .iter()
        .map(|outcome| match &outcome.results[0] {
            StatementResult::Rows { rows, .. } => format!("{rows:?}"),
            other => panic!("{other:?}"),
        })
        .collect();
    shown.sort();
    shown.dedup();
    assert!(shown.len() > 3, "three statements should have more than three plans: {shown:?}");
}

/// Prevents: a cached statement that keeps the query plan for the parameters of an earlier entry.
#[test]
fn query_plans_with_statistics_do_not_depend_on_parameters() {
    let mut statements: Vec<(&str, Vec<Value>)> =
        EVENTS.iter().map(|sql| (*sql, Vec::new())).collect();
    statements
        .push(("CREATE INDEX event_note ON event(note COLLATE NOCASE) WHERE kind = 0", Vec::new()));
    statements.push(("ANALYZE", Vec::new()));
    let text = |text: &str| Value::Text(text.as_bytes().to_vec());
    let pick = "INSERT INTO picked(id) SELECT id FROM event WHERE ts < ? AND kind = ? LIMIT 3";
    let between =
        "INSERT INTO picked(id) SELECT id FROM event WHERE ts BETWEEN ? AND ? AND kind > ? LIMIT 3";
    let like = "INSERT INTO picked(id) SELECT id FROM event WHERE note LIKE ? AND kind = ? LIMIT 3";
    let explained = [pick, between, like].map(|sql| format!("EXPLAIN QUERY PLAN {sql}"));
    for (early, late) in
        [("2020-09-13 13", "2020-09-15"), ("2020-09-15", "2020-09-15 14"), ("2000", "2030")]
    {
        for kind in [0, 75, 99] {
            let kind = Value::Integer(kind);
            for with in [[pick, between, like], [&explained[0], &explained[1], &explained[2]]] {
                statements.push((with[0], vec![text(late), kind.clone()]));
                statements.push((with[1], vec![text(early), text(late), kind.clone()]));
                statements.push((with[2], vec![text("00%"), kind.clone()]));
            }
        }
    }
    let outcomes = assert_restarts_change_nothing("parameters", &log_of(&statements));
    let plans: Vec<String> = outcomes
        .iter()
        .filter_map(|outcome| match &outcome.results[..] {
            [StatementResult::Rows { rows, .. }] => Some(format!("{rows:?}")),
            _ => None,
        })
        .collect();
    assert_eq!(plans.len(), 27);
    for (at, plan) in plans.iter().enumerate() {
        assert_eq!(*plan, plans[at % 3], "each statement should have one plan");
    }
}

/// Prevents: planner estimates that stay in memory until the next start although their source has
/// changed.
#[test]
fn query_plans_after_schema_changes_equal_those_after_a_restart() {
    let small = "CREATE TABLE small(k, x); CREATE INDEX small_k ON small(k);
        INSERT INTO small VALUES(3, 'c'), (2, 'b'), (1, 'a'), (3, 'd')";
    let large =
        "CREATE TABLE large(k, y); WITH RECURSIVE s(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s WHERE i < 500)
        INSERT INTO large SELECT i % 5, i FROM s";
    let join =
        "INSERT INTO picked(id) SELECT x || y FROM large, small WHERE large.k = small.k LIMIT 6";
    let other = "INSERT INTO picked(id) SELECT y || x FROM small, large WHERE large.k + 0 = small.k + 0 LIMIT 6";
    let mut statements = Vec::new();
    statements.extend([
        small,
        large,
        "CREATE TABLE picked(n INTEGER PRIMARY KEY, id)",
        join,
        other,
        "ANALYZE",
    ]);
    for change in [
        "DROP INDEX small_k",
        "CREATE INDEX small_x ON small(x)",
        "DROP INDEX small_x; ANALYZE",
        "CREATE INDEX large_k ON large(k); ANALYZE large; DROP INDEX large_k",
        "ALTER TABLE small ADD COLUMN z",
        "CREATE INDEX small_k ON small(k); ANALYZE; CREATE INDEX small_xz ON small(x, z); DROP INDEX small_xz",
        "ALTER TABLE small RENAME TO tiny; ALTER TABLE tiny RENAME TO small; DROP INDEX small_k",
        "DELETE FROM sqlite_stat1",
        "DROP TABLE sqlite_stat1",
        "DROP TABLE sqlite_stat4",
    ] {
        statements.extend([join, other, change, join, other]);
    }
    let statements: Vec<_> = statements.into_iter().map(|sql| (sql, Vec::new())).collect();
    assert_restarts_change_nothing("schema", &log_of(&statements));
}

/// Prevents: an order of rows that depends on how the schema in memory was built.
#[test]
fn stored_order_does_not_depend_on_hash_tables() {
    let mut sql: Vec<String> =
        (0..40).map(|n| format!("CREATE TABLE t{n}(a); CREATE INDEX i{n} ON t{n}(a)")).collect();
    sql.extend((0..40).map(|n| format!("INSERT INTO t{n} VALUES({n}), (1), (2)")));
    sql.extend((0..40).filter(|n| n % 3 != 0).map(|n| format!("DROP TABLE t{n}")));
    sql.extend((50..60).map(|n| {
        format!("CREATE TABLE t{n}(a); CREATE INDEX i{n} ON t{n}(a); INSERT INTO t{n} VALUES(1)")
    }));
    sql.push("CREATE TABLE seen(n INTEGER PRIMARY KEY, what)".to_owned());
    sql.push("ANALYZE".to_owned());
    sql.push("INSERT INTO seen(what) SELECT tbl FROM sqlite_stat1".to_owned());
    sql.extend((70..80).map(|n| {
        format!("CREATE TABLE t{n}(a); CREATE INDEX i{n} ON t{n}(a); INSERT INTO t{n} VALUES(1)")
    }));
    sql.push("PRAGMA optimize".to_owned());
    sql.push("INSERT INTO seen(what) SELECT tbl FROM sqlite_stat1".to_owned());
    let statements: Vec<_> = sql.iter().map(|sql| (sql.as_str(), Vec::new())).collect();
    assert_restarts_change_nothing("order", &log_of(&statements));
}

/// Prevents: a cached statement, or a schema that is already in memory, that reaches the step limit
/// earlier or later than on a node that has just started.
#[test]
fn the_step_limit_ends_a_write_at_the_same_step_whatever_was_prepared_before() {
    const STEPS_APART: u64 = 100;
    let mut sql: Vec<&str> = EVENTS.to_vec();
    sql.push(
        "CREATE TRIGGER event_au AFTER UPDATE ON event BEGIN
           INSERT INTO picked(id) SELECT max(id) + random() % 2 FROM event WHERE kind = new.kind AND ts < datetime('now');
         END",
    );
    sql.push("ANALYZE");
    let mut log = log_of(&sql.iter().map(|sql| (*sql, Vec::new())).collect::<Vec<_>>());
    let start = log.len();
    let limited = [
        "UPDATE event SET note = 'x' WHERE ts > datetime('now') AND kind > 97",
        "INSERT INTO picked(id) SELECT e.id FROM event e, event f WHERE e.kind = f.kind + 1 AND e.ts < f.ts LIMIT 50",
        "SELECT count(*) FROM event WHERE note LIKE '%1%'",
        "CREATE INDEX event_both ON event(kind, ts); DROP INDEX event_both",
        "ALTER TABLE picked RENAME COLUMN id TO number; ALTER TABLE picked RENAME COLUMN number TO id",
    ];
    let command = |sql: &str, vm_steps_max: u64| {
        let statements = vec![Statement { sql: sql.to_owned(), parameters: Vec::new() }];
        let request = Request {
            statements,
            vm_steps_max,
            transaction: sql.contains(';'),
            ..Request::default()
        };
        Command {
            unix_time_us: 1_600_000_500_000_000,
            seed: 1,
            action: Action::Request(request),
            request: None,
        }
    };
    for sql in limited {
        // Measure how many steps the statement takes, then try limits around that number. Between
        // the tries, the same text runs without a limit, so that it is cached.
        let first_that_suffices = |portions: Vec<u64>| {
            let tried = portions.iter().map(|p| command(sql, p * STEPS_APART));
            let tried: Vec<Command> = log[..start].iter().cloned().chain(tried).collect();
            let outcomes = apply("tried", &tried, false, &[], || 99).0;
            let at = outcomes[start..].iter().position(|outcome| !has_error(outcome));
            portions[at.expect("the largest limit is sufficient")]
        };
        let about = first_that_suffices((0..40).map(|n| 1 + n * 50).collect());
        let low = first_that_suffices((about.saturating_sub(50).max(1)..=about).collect());
        let low = low * STEPS_APART;
        let exactly = [low; 7];
        for round in 0..3 {
            let around = [0, low - 1, low - STEPS_APART * (round % 3), low + STEPS_APART * round];
            log.extend(exactly.iter().chain(&around).map(|budget| command(sql, *budget)));
        }
    }
    let outcomes = outcomes_whatever_the_restarts("steps", &log);
    for (at, sql) in limited.iter().enumerate() {
        let failed =
            outcomes[start + at * 33..][..33].iter().filter(|outcome| has_error(outcome)).count();
        assert!(failed > 3 && failed < 30, "{sql}: the limit ended {failed} of 33 tries");
    }
}

/// Prevents: a binary that is linked to the math functions of the machine's C library (see
/// `src/sqlite/functions/math.rs`). Their last bits differ between machines.
#[test]
fn the_binary_uses_its_own_logarithm_and_power_functions() {
    let dir = crate::support::TempDir::new("mathematics");
    let node = crate::support::Node::start(&dir.path().join("data"), &[]);
    node.execute(
        r#"["CREATE TABLE t(e, s, p, l)", "INSERT INTO t VALUES(exp(1.0), sin(1e5), pow(1.1, 30.3), ln(0.3))"]"#,
    );
    let expected = [libm::exp(1.0), libm::sin(1e5), libm::pow(1.1, 30.3), libm::log(0.3)];
    for sql in ["SELECT * FROM t", "SELECT exp(1.0), sin(1e5), pow(1.1, 30.3), ln(0.3)"] {
        let row: Vec<f64> =
            node.rows(sql)[0].iter().map(|value| value.as_f64().expect("a number")).collect();
        assert_eq!(
            row.iter().map(|x| x.to_bits()).collect::<Vec<_>>(),
            expected.map(f64::to_bits),
            "{sql}"
        );
    }
}

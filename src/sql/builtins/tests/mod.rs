//! The built-in functions in the log. `tests/outside/vectors` compares them with libSQL.

mod second_set;

use super::vector::{Component, cosine, euclidean};
use super::{Exact, SECOND_SCALARS, second_aggregates};
use crate::policy::callable::BUILT_IN;
use crate::policy::random::Random;
use crate::session::overlays::{OpenOverlay, Start};
use crate::tests::{Node, execute, request, request_of, show};
use crate::{ReaderOptions, Readers, extensions};
use ferrolite_base::command::{Action, FeatureLevel, Request, SessionState, Settings, Statement};
use ferrolite_sqlite::{Access, Connection};
use std::path::Path;
use std::sync::Arc;

fn at_level(level: FeatureLevel) -> Action {
    Action::Configure(Settings::new(level, false))
}

fn node(statements: &[&str]) -> Node {
    let mut node = Node::new();
    node.one(at_level(FeatureLevel::FOURTH));
    let results = node.execute(statements);
    assert!(!results.iter().any(|result| result.starts_with("error")), "{results:?}");
    node
}

/// The rows of a statement in the log, or its error.
fn ask(node: &mut Node, sql: &str) -> String {
    let shown = show(&node.one(request(&[sql]))).remove(0);
    match shown.split_once(": ") {
        Some((columns, rows)) if columns != "error" => rows.to_owned(),
        _ => shown,
    }
}

#[track_caller]
fn assert_results(node: &mut Node, cases: &[(&str, &str)]) {
    for (sql, expected) in cases {
        assert_eq!(ask(node, sql), *expected, "{sql}");
    }
}

#[track_caller]
fn assert_errors(node: &mut Node, cases: &[(&str, &str)]) {
    for (sql, part) in cases {
        let result = ask(node, sql);
        assert!(result.starts_with("error: ") && result.contains(part), "{sql}: {result}");
    }
}

const POINTS: [&str; 4] = [
    "CREATE TABLE t(id INTEGER PRIMARY KEY, e F32_BLOB(2), kind)",
    "CREATE INDEX by_angle ON t(libsql_vector_idx(e))",
    "INSERT INTO t VALUES(1, vector('[0,0]'), 'a'), (2, vector('[9,0]'), 'a'), (3, NULL, 'a'),
     (4, vector('[1,1]'), 'b'), (5, '[2,0]', 'b'), (6, vector('[-1,0]'), 'a')",
    "CREATE INDEX by_length ON t(libsql_vector_idx(e, 'Metric=L2', 'max_neighbors=8', 'alpha=1.2'))",
];

#[test]
fn the_authorizer_knows_every_name_of_the_first_set() {
    let connection = Connection::open(Path::new(":memory:"), Access::ReadWrite, None).unwrap();
    let before = connection.functions().unwrap();
    extensions::add_for_reads(&connection, &Default::default()).unwrap();
    let mut added = connection.functions().unwrap();
    added.retain(|function| !before.contains(function));
    let second = (SECOND_SCALARS.map(|it| it.0), second_aggregates::<Exact>().map(|it| it.0));
    added.retain(|function| {
        !second.0.iter().chain(&second.1).any(|name| name.to_bytes() == function.name.as_bytes())
    });
    added.sort();
    assert_eq!(added.iter().map(|function| &*function.name).collect::<Vec<_>>(), BUILT_IN);
}

#[test]
fn writes_get_the_functions_at_the_entry_that_raises_the_level() {
    let uses = [
        ("INSERT INTO t(x) SELECT 'a' REGEXP 'a'", "no such function: REGEXP"),
        ("INSERT INTO t(x) SELECT median(1)", "no such function: median"),
        ("INSERT INTO t(x) SELECT x FROM hashed", "no such function: sha256"),
        ("INSERT INTO fires VALUES(1)", "no such function: vector"),
        ("INSERT INTO defaults DEFAULT VALUES", "unknown function: uuid4()"),
        ("CREATE TABLE checked(x CHECK (x REGEXP 'a'))", "no such function: REGEXP"),
        ("CREATE INDEX i ON t(libsql_vector_idx(e))", "no such function: libsql_vector_idx"),
        ("DELETE FROM t WHERE x IN vector_top_k('i', '[1]', 1)", "no such table: vector_top_k"),
    ];
    let schema = [
        "CREATE TABLE t(x, e F32_BLOB(1))",
        "CREATE VIEW hashed AS SELECT sha256('a') x",
        "CREATE TABLE fires(x)",
        "CREATE TRIGGER g AFTER INSERT ON fires BEGIN INSERT INTO t VALUES(0, vector('[1]')); END",
        "CREATE TABLE defaults(x DEFAULT (uuid4()))",
    ];
    let all = execute(&uses.map(|(sql, _)| sql));
    let log = [
        at_level(FeatureLevel::THIRD),
        execute(&schema),
        all.clone(),
        at_level(FeatureLevel::FOURTH),
        all,
    ];
    let mut together = Node::new();
    let outcomes: Vec<_> = together.apply(log.to_vec()).iter().map(show).collect();
    assert_eq!(outcomes[2], uses.map(|(_, error)| format!("error: {error}")));
    assert!(!outcomes[4].iter().any(|result| result.starts_with("error")), "{:?}", outcomes[4]);

    let mut restarting = Node::new();
    for (action, expected) in log.into_iter().zip(outcomes) {
        assert_eq!(show(&restarting.one(action)), expected);
        restarting = restarting.restart();
    }
    assert_eq!(restarting.dump(), together.dump());
}

#[test]
fn a_connection_that_is_kept_for_transactions_follows_the_level() {
    let mut node = Node::new();
    node.one(at_level(FeatureLevel::THIRD));
    let readers = Arc::new(Readers::open(node.writer.path(), ReaderOptions::default()));
    node.writer.attach_readers(Arc::clone(&readers));
    let try_it = || {
        let state = SessionState::new(None);
        let start = Start { state, seed: 1, vm_steps_max: 0, time_us: 1, is_new: true };
        let mut overlay = OpenOverlay::begin(&readers, "", start).unwrap();
        let mut run =
            |sql: &str| overlay.run(&Statement { sql: sql.to_owned(), parameters: Vec::new() });
        run("BEGIN").unwrap().unwrap();
        run("SELECT uuid4()").unwrap().map(drop).map_err(|error| error.message)
    };
    assert_eq!(try_it(), Err("no such function: uuid4".to_owned()));
    node.one(at_level(FeatureLevel::FOURTH));
    assert_eq!(try_it(), Ok(()));
}

#[test]
fn uuids_come_from_the_seed_of_the_entry() {
    let statements =
        ["CREATE TABLE t(id DEFAULT (uuid4()), n)", "INSERT INTO t(n) VALUES(1), (2), (3)"];
    let (mut one, other) = (node(&statements), node(&statements));
    assert_eq!(one.dump(), other.dump());
    let shape = "^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$";
    let count = format!("SELECT count(DISTINCT id) FROM t WHERE id REGEXP '{shape}'");
    assert_eq!(ask(&mut one, &count), "3");
    assert_errors(&mut one, &[("CREATE INDEX i ON t(uuid4())", "non-deterministic")]);
    assert_eq!(super::uuid([0xff; 16]), "ffffffff-ffff-4fff-bfff-ffffffffffff");
}

#[test]
fn sha256_hashes_texts_blobs_and_numbers() {
    let abc = "BA7816BF8F01CFEA414140DE5DAE2223B00361A396177A9CB410FF61F20015AD";
    let cases = [
        ("SELECT hex(sha256('abc'))", abc),
        ("SELECT hex(sha256(x'616263'))", abc),
        ("SELECT sha256(12) = sha256('12'), length(sha256('')), sha256(NULL)", "1,32,null"),
    ];
    assert_results(&mut node(&[]), &cases);
}

#[test]
fn median_works_on_groups_and_windows() {
    let mut node = node(&[
        "CREATE TABLE t(x, g)",
        "INSERT INTO t VALUES(5, 1), (1, 1), (NULL, 1), (9.5, 1), (2, 2), (1, 2), (NULL, 3)",
    ]);
    let sliding = "SELECT median(x) OVER (ORDER BY rowid ROWS 2 PRECEDING) FROM t";
    let cases = [
        ("SELECT median(x) FROM t GROUP BY g", "5 1.5 null"),
        ("SELECT median(x) FROM t WHERE 0", "null"),
        ("SELECT median(DISTINCT x), typeof(median(1)) FROM t", "3.5,real"),
        ("SELECT median(column1) = 1.7e308 FROM (VALUES(1.7e308), (1.7e308))", "1"),
        ("SELECT count(m) FROM (SELECT median(random()) OVER (ROWS 1 PRECEDING) m FROM t)", "7"),
        (sliding, "5 3 3 5.25 5.75 2 1.5"),
    ];
    assert_results(&mut node, &cases);
    assert_errors(&mut node, &[("SELECT median('1')", "input to median() is not numeric")]);
}

#[test]
fn regexp_searches_anywhere_in_a_text() {
    let cases = [
        ("SELECT 'abcdefg' REGEXP 'c.e', 'abc' REGEXP '^(b|c)', 'abc' NOT REGEXP 'x'", "1,0,1"),
        ("SELECT 'ABC' REGEXP 'b', 'ABC' REGEXP '(?i)b', 'é' REGEXP '^.$'", "0,1,1"),
        ("SELECT NULL REGEXP 'a', 'a' REGEXP NULL, 120 REGEXP '^\\d{3}$'", "null,null,1"),
        ("SELECT x'61ff0062' REGEXP '^a..b$', 'é' REGEXP '\\w', '' REGEXP ''", "1,0,1"),
        ("SELECT 'b' REGEXP column1 FROM (VALUES('a'), ('b'), ('c'))", "0 1 0"),
        // A backtracking engine would never end.
        ("SELECT printf('%.5000c', 'a') REGEXP '^(a+)+b'", "0"),
    ];
    assert_results(&mut node(&[]), &cases);
}

#[test]
fn a_pattern_can_map_the_characters_of_the_text_from_level_9_on() {
    // From à to ÿ, each character is a letter. Those above are not.
    let words =
        "SELECT column1 REGEXP '(*MAP:2)àaĀ-^\\w+\\b$' FROM (VALUES('Zoë'), ('Zo€'), ('Z-'))";
    let mut node = node(&[]);
    node.one(at_level(FeatureLevel::EIGHTH));
    assert_errors(&mut node, &[(words, "invalid REGEXP pattern")]);
    node.one(at_level(FeatureLevel::NINTH));
    assert_results(&mut node, &[(words, "1 0 0"), ("SELECT 'é' REGEXP '\\w'", "0")]);
    for pattern in ["(*MAP:2)ab", "(*MAP:2)bxaxc", "(*MAP:x)", "(*MAP:99999999999)"] {
        assert_errors(&mut node, &[(&format!("SELECT 'a' REGEXP '{pattern}'"), "needs n pairs")]);
    }
}

/// If this fails, a new `regex-lite` or compiler has changed which writes succeed.
#[test]
fn the_limits_of_regexp_are_those_of_level_4() {
    let mut node = node(&[]);
    assert_results(&mut node, &[("SELECT 'a' REGEXP 'a{8188}'", "0")]);
    let cases = [
        ("SELECT 'a' REGEXP 'a{8189}'", "invalid REGEXP pattern: compiled regex exceeded size"),
        ("SELECT 'a' REGEXP '(?:(?:){99999}){99999}'", "exceeded size limit"),
        ("SELECT 'a' REGEXP printf('%.5001c', 'a')", "it is longer than 5000 bytes"),
        ("SELECT 'a' REGEXP replace(hex(zeroblob(300)), '00', '(a)')", "too many groups"),
        ("SELECT 'a' REGEXP printf('%.2000c', '(')", "too much nesting"),
        ("SELECT 'a' REGEXP '(a)\\1'", "backreferences are not supported"),
        ("SELECT 'a' REGEXP '('", "invalid REGEXP pattern: found open group without closing ')'"),
        ("SELECT 'a' REGEXP x'ff'", "it is not UTF-8"),
        ("SELECT zeroblob(131073) REGEXP 'a{5000}'", "which can search 131072 bytes"),
    ];
    assert_errors(&mut node, &cases);
}

#[test]
fn the_work_of_functions_counts_for_the_budget_of_a_write() {
    let mut node = node(&[
        "CREATE TABLE out(x)",
        "CREATE TABLE t(e F32_BLOB(16000))",
        "CREATE INDEX i ON t(libsql_vector_idx(e))",
        "INSERT INTO t WITH c(n) AS (VALUES(1) UNION SELECT n + 1 FROM c LIMIT 12)
         SELECT zeroblob(64000) FROM c",
    ]);
    let mut write = |query: &str| {
        let request = request_of(&[&format!("INSERT INTO out {query}")]);
        show(&node.one(Action::Execute(Request { vm_steps_max: 5000, ..request }))).remove(0)
    };
    assert_eq!(write("SELECT length(e) FROM t"), "12/12");
    for query in [
        "SELECT e REGEXP 'x' FROM t",
        "SELECT 'x' REGEXP 'a{5000}'",
        "SELECT sha256(e) FROM t",
        "SELECT vector_extract(e) FROM t",
        "SELECT vector_distance_l2(e, e) FROM t",
        "SELECT id FROM vector_top_k('i', zeroblob(64000), 1)",
    ] {
        assert_eq!(write(query), "error: execute timeout", "{query}");
    }
    assert_eq!(node.integer("SELECT count(*) FROM out"), 12);
}

/// With statistics, the planner would call a function while it compiles. A replica that has the
/// statement in its cache would then count other steps.
#[test]
fn the_planner_does_not_call_the_functions() {
    let mut node = node(&[
        "CREATE TABLE t(x, y)",
        "CREATE INDEX i ON t(x)",
        "INSERT INTO t VALUES(1, 1), (2, 2)",
        "ANALYZE",
    ]);
    let plan = ask(&mut node, "EXPLAIN QUERY PLAN SELECT y FROM t WHERE x = regexp('(', 'a')");
    assert!(!plan.starts_with("error"), "{plan}");
}

#[test]
fn compiled_patterns_count_for_the_memory_of_a_statement() {
    // Each takes 5 MiB.
    let pattern = format!("('' REGEXP '{}a{{5000}}')", "(a)".repeat(16));
    let query = |count| format!("SELECT {} AS sum", vec![&*pattern; count].join(" + "));
    let mut node = node(&[]);
    assert_errors(&mut node, &[(&query(40), "needs too much memory")]);
    assert_eq!(ask(&mut node, &query(10)), "0");
}

#[test]
fn vectors_have_the_blobs_and_texts_of_libsql() {
    let mut node = node(&[]);
    let texts = "SELECT vector_extract('[0.1, 1234567, 1e-7, -0, 1e39, 28269650]')";
    let cases = [
        ("SELECT hex(vector(' [1, -2.5e0 ] ')), length(vector32('[ ]'))", "0000803F000020C0,0"),
        ("SELECT hex(vector32(x'0000803f01'))", "0000803F"),
        (texts, "[0.1,1.23457e+06,1e-07,0,Inf,2.82697e+07]"),
        ("SELECT vector_extract(x'0000c0ff000080ff')", "[NaN,-Inf]"),
        ("SELECT vector_distance_cos('[1,2,3]', vector('[3,1,2]'))", "0.2142857164144516"),
        ("SELECT vector_distance_l2('[1,2,3]', '[3,1,2]')", "2.4494898319244385"),
        ("SELECT vector_distance_cos('[0,0]', '[1,2]')", "null"),
    ];
    assert_results(&mut node, &cases);
    let cases = [
        ("SELECT vector(NULL)", "vector: unexpected value type: got NULL"),
        ("SELECT vector('[1,2')", "must end with ']'"),
        ("SELECT vector('[1,]')", "invalid float at position 1: ''"),
        ("SELECT vector('[1 2]')", "invalid float at position 0: '1 2'"),
        ("SELECT vector('[NaN]')", "invalid float at position 0: 'NaN'"),
        ("SELECT vector(x'0000')", "must be divisible by 4"),
        ("SELECT vector(x'000000000000f03f02')", "this one is float64"),
        ("SELECT vector(zeroblob(4 * 65537))", "max size exceeded: 65537 > 65536"),
        ("SELECT vector_distance_l2('[1]', '[1,2]')", "must have the same length: 1 != 2"),
    ];
    assert_errors(&mut node, &cases);
}

/// The digest must be the same on every processor, with every compiler and in every release.
#[test]
fn distances_have_fixed_bits() {
    let mut random = Random::new([7; 8]);
    let mut digest = blake3::Hasher::new();
    for dimensions in (1..70).chain([384, 1536]) {
        let mut vector = || -> Vec<f32> {
            (0..dimensions).map(|_| (random.next_u64() % 2001) as f32 / 1000.0 - 1.0).collect()
        };
        let (a, b) = (vector(), vector());
        let stored = |v: &[f32]| -> Vec<Component> { v.iter().map(|x| x.to_le_bytes()).collect() };
        let found = [cosine, euclidean].map(|metric| metric(&stored(&a), &stored(&b)));
        let dot = |a: &[f32], b: &[f32]| -> f64 {
            a.iter().zip(b).map(|(x, y)| f64::from(*x) * f64::from(*y)).sum()
        };
        let (ab, aa, bb) = (dot(&a, &b), dot(&a, &a), dot(&b, &b));
        let exact = [1.0 - ab / (aa * bb).sqrt(), (aa + bb - 2.0 * ab).sqrt()];
        for (found, exact) in found.into_iter().zip(exact) {
            assert!((f64::from(found) - exact).abs() < 1e-5, "{dimensions}: {found} {exact}");
            digest.update(&found.to_le_bytes());
        }
    }
    assert_eq!(&digest.finalize().to_hex()[..16], "a3caafefb371f52c");
}

#[test]
fn a_search_gives_the_nearest_rows_in_order() {
    let mut node = node(&POINTS);
    node.execute(&[
        "CREATE INDEX \"of a\" ON t(libsql_vector_idx([e]) DESC) WHERE t.kind = 'a' OR 0 -- only",
        "CREATE TABLE named(name TEXT PRIMARY KEY, e float32 ( 1 )) WITHOUT ROWID",
        "CREATE INDEX by_name ON named(libsql_vector_idx(e, 'metric=l2'))",
        "INSERT INTO named VALUES('far', vector('[9]')), ('near', vector('[2]'))",
        "CREATE VIEW nearest AS SELECT id FROM vector_top_k('by_length', '[1,1]', 1)",
    ]);
    let joined = "SELECT t.id FROM t JOIN vector_top_k('by_angle', '[0,1]', 1) v ON v.rowid = t.id";
    let for_each =
        "SELECT t.id, v.id FROM vector_top_k('by_angle', t.e, 1) v, t WHERE t.id IN (5, 6)";
    let cases = [
        // 2 and 5 are equally near, and 1 has no direction.
        ("SELECT * FROM vector_top_k('by_angle', '[1,0]', 9)", "2 5 4 6 1"),
        ("SELECT id FROM vector_top_k('main.BY_LENGTH', vector('[2,0]'), 3.0)", "5 4 1"),
        ("SELECT id FROM vector_top_k('of a', '[1,1]', 2)", "2 6"),
        ("SELECT id FROM vector_top_k('by_name', '[1]', 2)", "near far"),
        ("SELECT id FROM vector_top_k('by_angle', '[1,0]', 0)", ""),
        ("SELECT id FROM nearest", "4"),
        (joined, "4"),
        (for_each, "5,2 6,6"),
    ];
    assert_results(&mut node, &cases);
    node.execute(&[
        "DELETE FROM t WHERE id IN (SELECT id FROM vector_top_k('by_angle', '[1,0]', 2))",
        "INSERT INTO t(e) SELECT vector('[1,0]') FROM vector_top_k('by_angle', '[1,0]', 1)",
        "ALTER TABLE t RENAME COLUMN e TO \"a b\"",
        "VACUUM",
    ]);
    let cases = [
        ("SELECT id FROM vector_top_k('by_angle', '[1,0]', 9)", "7 4 6 1"),
        ("PRAGMA integrity_check", "ok"),
    ];
    assert_results(&mut node, &cases);
}

#[test]
fn an_index_refuses_what_a_search_could_not_use() {
    let mut node = node(&POINTS);
    node.execute(&[
        "CREATE TABLE u(e F32_BLOB(2), b BLOB, z F32_BLOB(0), d F64_BLOB(2))",
        "CREATE TABLE pairs(a, b, e F32_BLOB(2), PRIMARY KEY(a, b)) WITHOUT ROWID",
        "CREATE TABLE mixed(e F32_BLOB(2))",
        "INSERT INTO mixed VALUES(vector('[1]'))",
        "CREATE INDEX plain ON t(kind)",
    ]);
    let before = node.dump();
    let cases = [
        ("INSERT INTO t(e) VALUES('[1,2]'), ('[1]')", "(insert): dimensions are different: 1 != 2"),
        ("UPDATE t SET e = vector('[1,2,3]')", "dimensions are different: 3 != 2"),
        ("INSERT INTO t VALUES(1, '[1,2]', 0) ON CONFLICT DO UPDATE SET e = '[1]'", "1 != 2"),
        ("INSERT INTO t(e) VALUES(5)", "got INTEGER"),
        ("CREATE INDEX i ON mixed(libsql_vector_idx(e))", "dimensions are different: 1 != 2"),
        ("CREATE INDEX i ON u(libsql_vector_idx(b))", "unexpected vector column type: BLOB"),
        ("CREATE INDEX i ON u(libsql_vector_idx(d))", "unexpected vector column type: F64_BLOB(2)"),
        ("CREATE INDEX i ON u(libsql_vector_idx(z))", "must have non-zero dimension"),
        ("CREATE INDEX i ON u(libsql_vector_idx())", "must be a column token"),
        ("CREATE INDEX i ON u(libsql_vector_idx('e'))", "must be a column token"),
        ("CREATE INDEX i ON u(libsql_vector_idx(vector(e)))", "must be a column token"),
        ("CREATE INDEX i ON u(libsql_vector_idx(e), b)", "exactly one column"),
        ("CREATE INDEX i ON u(b, libsql_vector_idx(e))", "exactly one column"),
        ("CREATE INDEX i ON u(libsql_vector_idx(e, 1))", "must be strings"),
        ("CREATE INDEX i ON u(libsql_vector_idx(e, 'metric=dot'))", "'metric=dot': invalid"),
        ("CREATE UNIQUE INDEX i ON u(libsql_vector_idx(e))", "cannot be UNIQUE"),
        ("CREATE INDEX i ON pairs(libsql_vector_idx(e))", "composite primary key"),
        ("SELECT * FROM vector_top_k('plain', '[1,2]', 1)", "no such vector index: plain"),
        ("SELECT * FROM vector_top_k('by_angle', '[1]', 1)", "(search): dimensions are different"),
        ("SELECT * FROM vector_top_k('by_angle', '[1,2]', -1)", "non-negative integer"),
        ("SELECT * FROM vector_top_k('by_angle', '[1,2]')", "got 2 parameters, expected 3"),
        ("SELECT * FROM vector_top_k", "got 0 parameters"),
        ("CREATE VIRTUAL TABLE v USING vector_top_k", "no such module"),
    ];
    assert_errors(&mut node, &cases);
    let data = |dump: &str| -> Vec<String> {
        dump.lines().filter(|line| !line.contains("sqlite_ferrolite")).map(str::to_owned).collect()
    };
    assert_eq!(data(&node.dump()), data(&before));
}

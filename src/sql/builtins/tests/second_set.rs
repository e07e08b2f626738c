//! The functions of feature level 6. `tests/outside/python` compares them with Django's.

use super::{ask, assert_errors, assert_results, at_level};
use crate::rng::Rng;
use crate::tests::{Node, execute, request_of, show};
use ferrolite_base::command::{Action, FeatureLevel, Request};

fn node(statements: &[&str]) -> Node {
    let mut node = super::node(statements);
    node.one(at_level(FeatureLevel::SIXTH));
    node
}

/// A TZif file with offsets in seconds, the transitions between them, and a rule for later times.
fn tzif(types: &[(i32, bool)], transitions: &[(i64, u8)], rule: &str) -> Vec<u8> {
    let header = |transitions: usize, types: usize| {
        let counts = [0, 0, 0, transitions, types, 4].map(|count| (count as u32).to_be_bytes());
        [&b"TZif2"[..], &[0; 15], counts.as_flattened()].concat()
    };
    let mut file = [header(0, 1), vec![0; 10], header(transitions.len(), types.len())].concat();
    file.extend(transitions.iter().flat_map(|(at, _)| at.to_be_bytes()));
    file.extend(transitions.iter().map(|(_, kind)| kind));
    for (offset, is_summer) in types {
        file.extend(offset.to_be_bytes().into_iter().chain([u8::from(*is_summer), 0]));
    }
    [file, format!("AAA\0\n{rule}\n").into_bytes()].concat()
}

fn literal(blob: &[u8]) -> String {
    format!("x'{}'", hex::encode(blob))
}

fn utc() -> String {
    literal(&tzif(&[(0, false)], &[], "AAA0"))
}

/// The summer of 2020 is listed, and later ones follow from the rule.
fn berlin() -> Vec<u8> {
    let transitions = [(1_585_443_600, 1), (1_603_587_600, 0)];
    tzif(&[(3600, false), (7200, true)], &transitions, "AAA-1BBB,M3.5.0,M10.5.0/3")
}

#[test]
fn writes_get_the_functions_at_the_entry_that_raises_the_level() {
    let scalars = super::SECOND_SCALARS.map(|(name, count, _)| (name, count as usize));
    let calls = scalars
        .into_iter()
        .chain(super::second_aggregates::<super::Exact>().map(|(name, _)| (name, 1)));
    let (writes, errors): (Vec<_>, Vec<_>) = calls
        .map(|(name, count)| {
            let (name, arguments) = (name.to_str().unwrap(), vec!["NULL"; count].join(","));
            let write = format!("INSERT INTO t SELECT {name}({arguments})");
            (write, format!("error: no such function: {name}"))
        })
        .unzip();
    let all = execute(&writes.iter().map(String::as_str).collect::<Vec<_>>());
    let mut node = Node::new();
    let log = vec![
        at_level(FeatureLevel::FIFTH),
        execute(&["CREATE TABLE t(x)"]),
        all.clone(),
        at_level(FeatureLevel::SIXTH),
        all,
    ];
    assert_eq!(show(&node.apply(log)[2]), errors);
    assert_eq!(ask(&mut node, "SELECT count(*), count(x) FROM t"), "13,0");
}

#[test]
fn a_time_is_converted_between_zones() {
    let (mut node, utc, berlin) = (node(&[]), utc(), literal(&berlin()));
    let cases = [
        ("2020-03-29 00:59:59.999999", &utc, &berlin, "2020-03-29 01:59:59.999999"),
        ("2020-03-29T01:00", &utc, &berlin, "2020-03-29 03:00:00"),
        ("2090-07-01", &utc, &berlin, "2090-07-01 02:00:00"),
        ("1969-12-31 23:30:00.5", &utc, &berlin, "1970-01-01 00:30:00.500000"),
        ("2020-03-29 02:30:00", &berlin, &utc, "2020-03-29 01:30:00"),
        ("2020-10-25 02:30:00", &berlin, &utc, "2020-10-25 00:30:00"),
        ("2021-10-31 02:30:00", &berlin, &utc, "2021-10-31 00:30:00"),
        ("9999-12-31 23:59:59", &berlin, &utc, "9999-12-31 22:59:59"),
        ("9999-12-31 23:59:59", &utc, &berlin, "null"),
        ("0000-01-01 00:00:00", &berlin, &utc, "null"),
        ("12:00:00", &utc, &berlin, "null"),
    ];
    for (text, from, to, expected) in cases {
        let sql = format!("SELECT convert_zone('{text}', {from}, {to})");
        assert_eq!(ask(&mut node, &sql), expected, "{text}");
    }
    for zone in ["'Europe/Berlin'", "x''", "1", "zeroblob(70000)"] {
        let sql = format!("SELECT convert_zone('2020-01-01', {utc}, {zone})");
        assert_errors(&mut node, &[(&sql, "a zone must be a blob with the content of a TZif")]);
    }
}

/// A panic would end every replica.
#[test]
fn a_damaged_zone_gives_a_result_or_an_error() {
    let (mut node, mut rng) = (node(&[]), Rng::new(1));
    let mut accepted = 0;
    for _ in 0..3000 {
        let mut zone = berlin();
        for _ in 0..rng.between(1, 4) {
            let (at, any) = (rng.between(54, zone.len() as u64 - 1), rng.next_u64() as u8);
            zone[at as usize] = rng.pick(&[0, 1, 0x7f, 0x80, 0xff, b'9', any]);
        }
        let sql = format!(
            "SELECT count(convert_zone(column1, {0}, {0})) FROM (VALUES('0000-01-01'),
             ('2020-03-29 02:30'), ('2020-10-25 02:30'), ('2500-06-01'), ('9999-12-31 23:59'))",
            literal(&zone)
        );
        let result = ask(&mut node, &sql);
        assert!(result.len() == 1 || result.contains("TZif"), "{result}");
        accepted += usize::from(result.len() == 1);
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn times_are_added_and_subtracted_in_microseconds() {
    let cases = [
        ("SELECT time_add('2024-02-28 23:59:59.999999', 1)", "2024-02-29 00:00:00"),
        ("SELECT time_add(-1.4, '2024-03-01 00:00')", "2024-02-29 23:59:59.999999"),
        ("SELECT time_add('2024-02-28', 90000000000)", "2024-02-29"),
        ("SELECT time_add('2024-02-28', -1)", "2024-02-28"),
        ("SELECT time_add('00:00:00.25', -1000000), time_add(1, 2)", "23:59:59.250000,3"),
        ("SELECT time_add('2024-01-01 00:00', 9223372036854775807)", "null"),
        ("SELECT time_add('2024-01-01', -1e300), time_add(1e300, 1)", "null,null"),
        ("SELECT time_add('2023-02-29', 0), time_add('24:00', 0)", "null,null"),
        ("SELECT time_add('2024-01-01 00:00+01:00', 0), time_add('', 0)", "null,null"),
        ("SELECT time_diff('2024-01-02', '2024-01-01 23:59:59.999999999')", "1"),
        ("SELECT time_diff('0000-01-01', '9999-12-31')", "-315569433600000000"),
        ("SELECT time_diff('10:00', '10:01'), time_diff('10:00', '2024-01-01')", "-60000000,null"),
    ];
    assert_results(&mut node(&[]), &cases);
}

#[test]
fn texts_are_hashed_and_reversed() {
    let mut node = node(&[]);
    // The examples of RFC 1321 and FIPS 180.
    let hashes = [
        ("MD5", "90015098,16"),
        ("sha1", "A9993E36,20"),
        ("sha224", "23097D22,28"),
        ("sha256", "BA7816BF,32"),
        ("sha384", "CB00753F,48"),
        ("sha512", "DDAF35A1,64"),
    ];
    for (name, expected) in hashes {
        let sql = format!(
            "SELECT substr(hex(h), 1, 8), length(h) FROM (SELECT digest('abc', '{name}') h)"
        );
        assert_eq!(ask(&mut node, &sql), expected);
    }
    assert_errors(&mut node, &[("SELECT digest('a', 'crc')", "the name must be md5")]);
    let cases = [
        ("SELECT reverse('aé😀b'), reverse(120), reverse('') = ''", "b😀éa,021,1"),
        ("SELECT reverse(x'c3a900') = x'00a9c3', reverse(x'') = x''", "1,1"),
        ("SELECT hex(reverse(CAST(x'80ff61' AS TEXT)))", "61FF80"),
    ];
    assert_results(&mut node, &cases);
}

#[test]
fn aggregates_work_on_groups_and_windows() {
    let mut node = node(&[
        "CREATE TABLE t(x, g)",
        "INSERT INTO t VALUES(6, 1), (-4, 1), (NULL, 2), (NULL, 2), (3, 3), (5, 3), (7, 4)",
    ]);
    let cases = [
        ("var_pop", "25 null 1 0", "0 25 0 null 0 1 1"),
        ("var_samp", "50 null 2 null", "null 50 null null null 2 2"),
        ("stddev_pop", "5 null 1 0", "0 5 0 null 0 1 1"),
        ("bit_and", "4 null 1 7", "6 4 -4 null 3 1 5"),
        ("bit_or", "-2 null 7 7", "6 -2 -4 null 3 7 7"),
        ("bit_xor", "-6 null 6 7", "6 -6 -4 null 3 6 2"),
        ("any_value", "6 null 3 7", "6 6 -4 null 3 3 7"),
    ];
    for (name, groups, windows) in cases {
        let sliding = format!("SELECT {name}(x) OVER (ORDER BY rowid ROWS 1 PRECEDING) FROM t");
        let grouped = format!("SELECT {name}(x) FROM t GROUP BY g");
        assert_results(&mut node, &[(&grouped, groups), (&sliding, windows)]);
    }
    let cases = [
        ("SELECT stddev_samp(x) = sqrt(2) FROM t WHERE g = 3", "1"),
        ("SELECT var_pop(x + 9000000000000000000) FROM t WHERE g = 3", "1"),
        ("SELECT var_pop(column1) = 14.0 / 9 FROM (VALUES(1), (2), (4))", "1"),
        // An outlier leaves no trace.
        (
            "SELECT var_pop(column1) OVER (ROWS 1 PRECEDING) FROM (VALUES(1), (1e12), (3), (5))
             LIMIT 1 OFFSET 3",
            "1",
        ),
        ("SELECT any_value('a'), typeof(any_value(x'00')), any_value(1.5)", "a,blob,1.5"),
    ];
    assert_results(&mut node, &cases);
    let cases = [
        ("SELECT var_pop('1')", "is not a number"),
        ("SELECT var_pop(1e200)", "is not a number"),
        ("SELECT bit_or(1.5)", "is not an integer"),
    ];
    assert_errors(&mut node, &cases);
}

#[test]
fn from_level_7_on_a_moving_variance_depends_only_on_its_window() {
    let mut node = node(&[
        "CREATE TABLE out(x)",
        "CREATE TABLE t AS WITH n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT 100)
         SELECT i, CASE i WHEN 0 THEN -1e100 WHEN 20 THEN 3.4028235e38 WHEN 22 THEN 1e-200
         WHEN 40 THEN 9223372036854775807 ELSE 18 + min(i, 90) * 37 % 70 / 10.0 END AS x FROM n",
    ]);
    let wrong = |name: &str| {
        format!(
            "SELECT i FROM (SELECT i, {name}(x) OVER (ORDER BY i ROWS 4 PRECEDING) AS moving FROM t) w
             WHERE moving IS NOT (SELECT {name}(x) FROM t WHERE i BETWEEN w.i - 4 AND w.i)"
        )
    };
    node.one(execute(&[&format!("INSERT INTO out {}", wrong("var_pop"))]));
    node.one(at_level(FeatureLevel::SEVENTH));
    assert_results(&mut node, &[("SELECT count(*) > 50 FROM out", "1")]);
    for name in ["var_pop", "var_samp", "stddev_pop", "stddev_samp"] {
        assert_results(&mut node, &[(&format!("SELECT count(*) FROM ({})", wrong(name)), "0")]);
    }
}

#[test]
fn the_work_counts_as_steps_and_a_constant_zone_is_parsed_once() {
    let mut node = node(&["CREATE TABLE out(x)"]);
    let mut write = |query: &str| {
        let request = request_of(&[&format!("INSERT INTO out {query}")]);
        show(&node.one(Action::Execute(Request { vm_steps_max: 20_000, ..request }))).remove(0)
    };
    let transitions: Vec<_> = (0..500).map(|at| (at * 1_000_000, 0)).collect();
    let zone = literal(&tzif(&[(0, false)], &transitions, ""));
    let rows = "FROM json_each('[0,0,0,0,0,0,0,0,0,0]')";
    assert_eq!(
        write(&format!("SELECT convert_zone('2020-01-01', {zone}, {zone}) {rows}")),
        "10/10"
    );
    for query in [
        &format!("SELECT convert_zone('2020-01-01', {zone}, iif(value, NULL, {zone})) {rows}"),
        "SELECT digest(zeroblob(200000), 'md5')",
        "SELECT reverse(zeroblob(200000))",
    ] {
        assert_eq!(write(query), "error: execute timeout");
    }
}

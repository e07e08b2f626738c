//! Readers keep compiled statements, and some bound integers with them. So clients take turns with
//! the same query, and repeat, change or omit values. Each must get the answer for its own.

use crate::judge::answer::Answer;
use crate::judge::cluster::{Cluster, LEADER};
use crate::judge::content::Content;
use crate::judge::stock;
use crate::judge::trial::{Check, Finding, contrast};
use crate::support::{Rng, Settings};
use rusqlite::{Connection, OpenFlags};
use serde_json::{Value as Json, json};

const NAMES: [&str; 3] = ["a", "b", "n"];

/// The values of `NAMES` in a request. `None`: it is omitted.
type Values = [Option<Json>; 3];

/// Tries a few of the tables that a program has left.
pub fn check(cluster: &mut Cluster, content: &Content, seed: u64) -> Result<(), Finding> {
    let tables = content.0.iter().filter_map(|it| it.table.as_ref().zip(it.columns.last()));
    tables.take(2).try_for_each(|(table, column)| {
        let sql = count_of(&format!("{table} WHERE {column} = :a OR {column} = :b"));
        take_turns(cluster, &sql, &mut Rng::new(seed), 16, |_| {})
    })
}

fn count_of(rows: &str) -> String {
    format!("SELECT :a, :b, :n, count(*) FROM (SELECT 1 FROM {rows} LIMIT :n)")
}

/// `tamper` may change the values behind the judge's back.
fn take_turns(
    cluster: &mut Cluster,
    sql: &str,
    random: &mut Rng,
    turns: usize,
    mut tamper: impl FnMut(&mut Values),
) -> Result<(), Finding> {
    let file =
        Connection::open_with_flags(cluster.database(LEADER), OpenFlags::SQLITE_OPEN_READ_ONLY)
            .expect("a database");
    let mut usual = [json!(5), json!(6), json!(1)];
    for _ in 0..turns {
        // A plan is only kept while most values stay.
        let at = random.below(3) as usize;
        let others = [json!(0), json!(1), json!(5), json!(6), json!(7), json!("5")];
        if random.below(2) == 0 {
            usual[at] = others[random.below(6) as usize].clone();
        }
        let mut values = usual.clone().map(Some);
        values[at].take_if(|_| random.below(3) == 0);
        let literal = NAMES.iter().zip(&values).fold(sql.to_owned(), |sql, (name, value)| {
            let value = value.clone().unwrap_or_default().to_string().replace('"', "'");
            sql.replace(&format!(":{name}"), &value)
        });
        let mut expected = stock::read(&file, &literal);
        tamper(&mut values);
        let route = random.below(6);
        if values.contains(&None) {
            expected = Answer::failed(if route == 4 { "not enough args" } else { "has no value" });
        }
        let found = send(cluster, sql, &values, route)?;
        if !found.meets(&expected) {
            let detail = contrast(&format!("route {route}: {literal}"), &found, &expected);
            return Err(Finding::new(Check::Parameters, "an answer for other values", detail));
        }
    }
    Ok(())
}

fn send(cluster: &mut Cluster, sql: &str, values: &Values, route: u64) -> Result<Answer, Finding> {
    let given = || NAMES.iter().zip(values).filter_map(|(name, it)| Some((*name, it.as_ref()?)));
    let named = given().map(|(name, value)| json!({name: value}));
    // An unused name takes the place of an omitted value, so that there are enough.
    let unused = || json!({"unused": 9});
    let (path, parameters): (_, Vec<_>) = match route {
        0 | 1 => ("/db/query", named.chain([unused(), unused()]).collect()),
        2 => ("/db/query", values.iter().map(|it| it.clone().unwrap_or_else(unused)).collect()),
        3 => ("/db/request", named.chain([unused()]).collect()),
        4 => ("/db/query", named.collect()),
        _ => {
            let typed = given().map(|(name, value)| {
                let kind = if value.is_string() { "text" } else { "integer" };
                let value = value.to_string().replace('"', "");
                json!({"name": name, "value": {"type": kind, "value": value}})
            });
            let stmt = json!({"sql": sql, "named_args": typed.collect::<Json>()});
            let body = json!({"requests": [{"type": "execute", "stmt": stmt}, {"type": "close"}]});
            let response = cluster.post(LEADER, "/v3/pipeline", &body)?;
            let outcome = &response["results"][0];
            return Ok(Answer::of_hrana(&outcome["response"]["result"], &outcome["error"]));
        }
    };
    let statement: Json = std::iter::once(json!(sql)).chain(parameters).collect();
    let response = cluster.post(LEADER, &format!("{path}?exact"), &json!([statement]))?;
    Ok(Answer::of_api(response["results"].get(0).unwrap_or(&response)))
}

fn cluster_with_tables() -> Cluster {
    let mut cluster = Cluster::start(Settings::named("defaults"), None, "");
    let tables = "CREATE TABLE t AS WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 60)
                      SELECT n, n % 8 AS x, n % 7 AS y, max(n - 52, 1) AS skewed FROM s;
                  CREATE TABLE p AS SELECT * FROM t; CREATE INDEX a ON p(n) WHERE x = 5 AND y = 6;
                  CREATE TABLE s AS SELECT * FROM t; CREATE INDEX b ON s(skewed); ANALYZE s;
                  CREATE VIRTUAL TABLE r USING rtree(id, x, y); INSERT INTO r SELECT n, x, 9 FROM t";
    let response = cluster.post(LEADER, "/db/execute", &json!([tables])).expect("a node");
    assert!(!response.to_string().contains("error"), "{response}");
    cluster
}

/// Each query makes the planner look at values for another reason.
#[test]
fn a_kept_statement_answers_like_a_new_one() {
    let mut cluster = cluster_with_tables();
    for rows in [
        "t WHERE x = :a AND y = :b",
        "p WHERE x = :a AND y = :b ORDER BY n",
        "s WHERE skewed = :a AND x = :b",
        "s WHERE skewed > :a",
        "t WHERE n LIKE :a",
        "r WHERE x > :a",
        "t WHERE x = :a UNION ALL SELECT 1 FROM p WHERE y = :b",
    ] {
        let judged = take_turns(&mut cluster, &count_of(rows), &mut Rng::new(1), 80, |_| {});
        judged.unwrap_or_else(|finding| panic!("{}", finding.detail));
    }
}

/// Only a plan that has seen the first value depends on the second.
#[test]
fn a_partial_index_is_not_kept_for_values_that_it_lacks() {
    let sql = "SELECT n FROM p WHERE x = ? AND y = ? ORDER BY n";
    let body = json!([[sql, 5, 6], [sql, 5, 5]]);
    let response = cluster_with_tables().post(LEADER, "/db/query", &body).expect("a node");
    let rows = [0, 1].map(|at| response["results"][at]["values"].clone());
    assert_eq!(rows, [json!([[13]]), json!([[5]])]);
}

#[test]
fn a_value_that_remains_from_another_client_is_found() {
    let mut earlier = Values::default();
    let keep = |values: &mut Values| {
        for (value, earlier) in values.iter_mut().zip(&mut earlier) {
            *earlier = value.take().or(earlier.take());
            value.clone_from(earlier);
        }
    };
    let sql = count_of("t WHERE x = :a");
    let judged = take_turns(&mut cluster_with_tables(), &sql, &mut Rng::new(1), 16, keep);
    assert_eq!(judged.expect_err("a finding").check, Check::Parameters);
}

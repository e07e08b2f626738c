//! Random schemas and writes. An immediate undo must restore every row. A later one must keep the
//! later writes, or change nothing. `FERROLITE_SEEDS=0..200` makes it longer.

use crate::support::undo::{Content, Shop};
use crate::support::{Rng, seeds};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const TABLES: [&str; 3] = ["t0", "t1", "s"];
const ROUNDS: u32 = 4;

fn pick<'a>(rng: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.below(choices.len() as u64) as usize]
}

fn value(rng: &mut Rng) -> String {
    let odd = [
        "NULL",
        "'a'",
        "'A'",
        "'1'",
        "1.0",
        "0.1 + 0.2",
        "x'00'",
        "''",
        "'x' || char(10)",
        "1e999",
    ];
    if rng.below(3) == 0 { pick(rng, &odd).to_owned() } else { rng.between(1, 12).to_string() }
}

/// Each table has the columns `k`, `r`, `u` and `v`. Only a table without `k` as its key has none.
fn schema(rng: &mut Rng) -> Vec<String> {
    let mut all = Vec::new();
    for (at, table) in TABLES.iter().enumerate() {
        let keys = [
            ("INTEGER PRIMARY KEY", ""),
            ("INTEGER PRIMARY KEY AUTOINCREMENT", ""),
            ("TEXT COLLATE NOCASE PRIMARY KEY", ""),
            ("INT PRIMARY KEY ON CONFLICT REPLACE", " WITHOUT ROWID"),
            ("UNIQUE", ""),
        ];
        let (key, end) = keys[rng.below(5) as usize];
        let parent = TABLES[rng.below(at as u64 + 1) as usize];
        let action = pick(
            rng,
            &[
                "ON DELETE CASCADE ON UPDATE CASCADE",
                "ON DELETE SET NULL",
                "DEFERRABLE INITIALLY DEFERRED",
            ],
        );
        let reference = if rng.below(4) == 0 {
            String::new()
        } else {
            format!("REFERENCES {parent}(k) {action}")
        };
        let unique =
            pick(rng, &["", "UNIQUE", "COLLATE NOCASE UNIQUE ON CONFLICT REPLACE", "REAL"]);
        let generated = pick(rng, &["", "", ", g AS (v || 'g')"]);
        all.push(format!(
            "CREATE TABLE {table}(k {key}, r {reference}, u {unique}, v{generated}){end}"
        ));
        all.extend(
            (rng.below(4) == 0)
                .then(|| format!("CREATE UNIQUE INDEX i{at} ON {table}(abs(v), u) WHERE k > 5")),
        );
    }
    let (on, other, event) =
        (pick(rng, &TABLES), pick(rng, &TABLES), pick(rng, &["INSERT", "DELETE", "UPDATE OF u"]));
    all.push(format!("CREATE TRIGGER counts AFTER {event} ON {on} BEGIN UPDATE OR IGNORE {other} SET v = v + 1 WHERE k = 3; END"));
    all
}

fn insert(rng: &mut Rng) -> String {
    let (how, table) = (pick(rng, &["", "", "OR REPLACE"]), pick(rng, &TABLES));
    let values = [(); 4].map(|()| value(rng)).join(", ");
    format!("INSERT {how} INTO {table}(k, r, u, v) VALUES({values})")
}

fn write(rng: &mut Rng) -> String {
    let (table, column) = (pick(rng, &TABLES), pick(rng, &["k", "r", "u", "v", "v"]));
    let filter = pick(rng, &["", "WHERE k % 2 = 0", "WHERE k > 8", "WHERE k < 4", "WHERE k = 5"]);
    match rng.below(7) {
        0..=1 => insert(rng),
        2..=3 => format!("DELETE FROM {table} {filter}"),
        4 => format!("UPDATE OR IGNORE {table} SET {column} = {column} - 1 {filter}"),
        _ => format!("UPDATE OR IGNORE {table} SET {column} = {} {filter}", value(rng)),
    }
}

/// The columns `k` to `v` of each row, by its table and key.
fn rows(content: &Content) -> BTreeMap<(String, String), Vec<Value>> {
    let mut found = BTreeMap::new();
    for table in TABLES {
        let definition = content["sqlite_schema"].iter().find(|it| it[0] == format!("'{table}'"));
        let sql = definition.expect("the table exists")[1].to_string();
        let first = usize::from(!sql.contains("WITHOUT ROWID"));
        for row in &content[table] {
            let key = if sql.contains("PRIMARY KEY") && !row[first].is_null() {
                row[first].to_string()
            } else {
                format!("#{}", row[0])
            };
            found.insert((table.to_owned(), key), row[first..first + 4].to_vec());
        }
    }
    found
}

/// Each value must be the old one where only the wrong statement has changed it, and otherwise the
/// newest one. With `is_partial`, a whole row may have stayed as it was.
fn check_merge(states: [&Content; 4], is_partial: bool, story: &[String]) {
    let [before, after, newest, undone] = states.map(rows);
    for key in BTreeSet::from_iter(
        [&before, &after, &newest, &undone].into_iter().flat_map(BTreeMap::keys),
    ) {
        let [before, after, newest, undone] =
            [&before, &after, &newest, &undone].map(|it| it.get(key));
        let expected = match (before, after, newest) {
            _ if before == after => Some(newest.cloned()),
            _ if after == newest => Some(before.cloned()),
            (Some(old), Some(new), Some(now))
                if (0..4).all(|at| old[at] == new[at] || new[at] == now[at]) =>
            {
                Some(Some(
                    (0..4)
                        .map(|at| if old[at] == new[at] { &now[at] } else { &old[at] }.clone())
                        .collect(),
                ))
            }
            _ => None,
        };
        let is_right = expected == Some(undone.cloned()) || is_partial && undone == newest;
        assert!(
            is_right,
            "{key:?}: {before:?}, {after:?}, {newest:?} gave {undone:?}\n{}",
            story.join(";\n")
        );
    }
}

/// Gives the number of undos that have succeeded.
fn play(seed: u64) -> u32 {
    let mut rng = Rng::new(seed);
    let shop = Shop::start(&[if seed.is_multiple_of(3) { "-fk=false" } else { "-fk" }]);
    let (mut story, mut count) = (vec![format!("-- seed {seed}")], 0);
    let send = |sql: Vec<String>, story: &mut Vec<String>| {
        let index = shop.try_write(&Vec::from_iter(sql.iter().map(String::as_str))).0;
        story.extend(sql.into_iter().chain([format!("-- entry {index}")]));
        index
    };
    let orphans = || shop.exact("PRAGMA foreign_key_check").len();
    send(schema(&mut rng), &mut story);
    for round in 0..ROUNDS {
        send((0..60).map(|_| insert(&mut rng)).collect(), &mut story);
        let (before, old_orphans) = (shop.content(), orphans());
        let is_immediate = round % 2 == 0;
        let mut wrong = Vec::from_iter((0..rng.between(1, 3)).map(|_| write(&mut rng)));
        wrong.extend(
            (is_immediate && rng.below(5) == 0)
                .then(|| format!("DROP TABLE {}", pick(&mut rng, &TABLES))),
        );
        let index = send(wrong, &mut story);
        let after = shop.content();
        if after == before {
            continue;
        }
        if is_immediate {
            let outcome = shop.undo(&index, &[]);
            assert!(
                outcome.status == 0 && shop.content() == before,
                "{}\n{}",
                outcome.errors,
                story.join(";\n")
            );
            count += 1;
            continue;
        }
        send((0..rng.between(1, 3)).map(|_| write(&mut rng)).collect(), &mut story);
        let newest = shop.content();
        let had_orphans = old_orphans + orphans();
        for flags in [&[][..], &["-aside"]] {
            let outcome = shop.undo(&index, flags);
            story.push(format!("-- undo {flags:?}: {}", outcome.errors));
            let undone = shop.content();
            if outcome.status == 0 {
                check_merge([&before, &after, &newest, &undone], !flags.is_empty(), &story);
                assert!(
                    seed.is_multiple_of(3) || orphans() <= had_orphans,
                    "{}",
                    story.join(";\n")
                );
                count += 1;
                break;
            }
            let reasons = [
                "conflict with",
                "taken back already",
                "nothing is left",
                "UNIQUE constraint",
                "would disagree",
            ];
            let is_explained = reasons.iter().any(|it| outcome.errors.contains(it));
            assert!(undone == newest && is_explained, "{}", story.join(";\n"));
        }
    }
    count
}

#[test]
fn an_undo_restores_every_row_or_changes_nothing() {
    let undone: u32 = seeds(0..6).map(play).sum();
    assert!(undone > 0);
}

//! Compares `undo`, beside a writer and changes of the leader, with stock SQLite that never ran the
//! wrong entries. `FERROLITE_SEEDS=0..1000` makes it longer.
//!
//! The cluster reuses ids, and its rows look alike. In stock SQLite a row's id is its identity,
//! and a map outside of the databases gives its id in the cluster. Later writes set constants in
//! single rows, so each cell there ends with the value of its last rightful writer.
//!
//! Most seeds have a full-text table, in which a search must find the stored rows. Some have a
//! unique index or a table that triggers maintain, and some change the schema after the wrong
//! entries. Some print the script and run it after further writes.
//!
//! No warning excuses a wrong row. Only a write that leaves all values as they were can go unseen
//! after the rehearsal, and `-apply` must then name its row and fail.

use super::indexes::Index;
use crate::support::group::{Group, LIMIT};
use crate::support::undo::{Outcome, post, run};
use crate::support::{Node, Rng, Settings, TempDir, poll, seeds};
use rusqlite::Connection;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const TABLES: [&str; 2] = ["orders", "items"];
/// Each undo replays the seeds before it.
const SEEDS_PER_CLUSTER: u64 = 20;

/// The table and the identity of a row, or its id.
type Key = (&'static str, i64);

/// The parent (0: none), the lot, the status, the note and the extra value.
type Rows = BTreeMap<Key, [i64; 5]>;

const COLUMNS: &str = "id, coalesce(parent, 0), lot, status, note";
/// The stock databases have this column from the start, and the cluster may get it later.
const EXTRA: &str = "extra INTEGER NOT NULL DEFAULT '7'";
const STATUS: usize = 2;

fn schema(table: &str, action: &str) -> String {
    let reference = if table == "items" {
        format!("REFERENCES orders ON DELETE {action}")
    } else {
        String::new()
    };
    format!(
        "CREATE TABLE {table}(id INTEGER PRIMARY KEY, parent {reference}, lot, status, note CHECK(note >= 0));
         CREATE VIEW IF NOT EXISTS set_{table}(id, status) AS SELECT 1, 1;
         CREATE TRIGGER IF NOT EXISTS sets_{table} INSTEAD OF INSERT ON set_{table} BEGIN
             UPDATE {table} SET status = new.status WHERE id = new.id; UPDATE {table} SET note = note; END;"
    )
}

/// Rows with a changed value of a unique index are restored in another way.
fn unique_index(table: &str) -> String {
    format!("CREATE UNIQUE INDEX IF NOT EXISTS once_{table} ON {table}(status, id);")
}

/// A table with the number of orders in each status, and the triggers that keep it right.
fn totals() -> String {
    let add = |row: &str, step: i64| {
        format!("UPDATE totals SET n = n + {step} WHERE status = {row}.status;")
    };
    let (remove, add) = (add("old", -1), add("new", 1));
    format!(
        "CREATE TABLE totals(status INTEGER PRIMARY KEY, n);
         INSERT INTO totals SELECT column1, (SELECT count(*) FROM orders WHERE status = column1) FROM (VALUES (0), (1), (2));
         CREATE TRIGGER counts_new AFTER INSERT ON orders BEGIN {add} END;
         CREATE TRIGGER counts_old AFTER DELETE ON orders BEGIN {remove} END;
         CREATE TRIGGER counts_both AFTER UPDATE ON orders WHEN old.status <> new.status BEGIN {remove} {add} END;"
    )
}

const WRONG_TOTALS: &str = "SELECT status, n FROM totals AS t WHERE n <> (SELECT count(*) FROM orders WHERE status = t.status)";

fn rows(stock: &Connection) -> Rows {
    let mut all = Rows::new();
    for table in TABLES {
        let mut query = stock.prepare(&format!("SELECT {COLUMNS}, extra FROM {table}")).unwrap();
        let rows = query.query_map([], |it| {
            Ok(((table, it.get(0)?), [1, 2, 3, 4, 5].map(|at| it.get_unwrap(at))))
        });
        all.extend(rows.unwrap().map(Result::unwrap));
    }
    all
}

struct Play<'a> {
    rng: Rng,
    group: &'a Group,
    /// With and without the wrong entries.
    actual: Connection,
    wanted: Connection,
    ids: BTreeMap<Key, i64>,
    /// The rows in which later writes have met the damage, or saved it.
    contested: BTreeSet<Key>,
    /// The ids that were written while this undo ran.
    racing: BTreeSet<Key>,
    has_totals: bool,
    is_rebuilt: bool,
    /// The script is printed, and runs after further writes.
    is_printed: bool,
    story: Vec<String>,
    search: Option<Index>,
    /// The tables that have the extra column in the cluster.
    widened: BTreeSet<&'static str>,
}

impl<'a> Play<'a> {
    fn node(&self) -> &'a Node {
        self.group.node(0)
    }

    fn send(&mut self, route: &str, sql: &str) -> Value {
        let body = if route == "/db/load" { sql.to_owned() } else { json!([sql]).to_string() };
        let answer = post(self.node(), &format!("{route}?raft_index"), &body);
        self.story.push(format!("{sql}; -- {route} {answer}"));
        answer
    }

    /// Writes by any route, and gives the stock databases the same in their terms.
    fn write(&mut self, sql: &str, stock: &str) -> Value {
        [&self.actual, &self.wanted].iter().for_each(|it| it.execute_batch(stock).unwrap());
        match self.rng.below(4) {
            0 => self.send("/db/load", sql),
            // In the mode `concurrent`, it may conflict with the undo.
            1 => poll("a transaction without a conflict", LIMIT, || {
                let begun = post(self.node(), "/db/transactions", "");
                let route = format!("/db/transactions/{}", begun["transaction"].as_str().unwrap());
                let answer = self.send(&route, sql);
                let mut client = self.node().client().with_timeout(LIMIT);
                let reply = client.post(&format!("{route}/commit"), "").expect("an answer");
                assert!([200, 409].contains(&reply.status), "{}", reply.text());
                (reply.status == 200).then_some(answer)
            }),
            _ => self.send("/db/execute", sql),
        }
    }

    fn pick(&mut self, keys: impl Iterator<Item = Key>) -> Option<Key> {
        let keys = Vec::from_iter(keys);
        keys.get(self.rng.below(keys.len().max(1) as u64) as usize).copied()
    }

    /// Inserts an item of this order, or an order. Gives the index if it `is_wrong`.
    fn insert(&mut self, parent: Option<Key>, is_wrong: bool) -> String {
        let key @ (table, identity) =
            (TABLES[usize::from(parent.is_some())], self.ids.len() as i64 + 1);
        let values = format!("{}, {}, 0", self.rng.below(2), self.rng.below(3) / 2);
        let insert = |id: Option<i64>, parent: Option<i64>| {
            let columns = "id, parent, lot, status, note";
            format!(
                "INSERT INTO {table}({columns}) VALUES({}, {}, {values})",
                json!(id),
                json!(parent)
            )
        };
        let (sql, stock) = (
            insert(None, parent.map(|it| self.ids[&it])),
            insert(Some(identity), parent.map(|it| it.1)),
        );
        let answer = match is_wrong {
            true => {
                self.actual.execute_batch(&stock).map(|()| self.send("/db/execute", &sql)).unwrap()
            }
            false => self.write(&sql, &stock),
        };
        self.ids.insert(key, answer["results"][0]["last_insert_id"].as_i64().expect("an id"));
        answer["raft_index"].to_string()
    }

    fn mistake(&mut self) -> String {
        let table = TABLES[self.rng.below(4) as usize / 3];
        let filter = ["", "WHERE lot = 0", "WHERE lot = 1"][self.rng.below(3) as usize];
        let sql = match self.rng.below(2) {
            0 => format!("UPDATE {table} SET status = 1 {filter}"),
            _ => format!("DELETE FROM {table} {filter}"),
        };
        self.actual.execute_batch(&sql).unwrap();
        self.send("/db/execute", &sql)["raft_index"].to_string()
    }

    /// `is_blind`: it means the same before and after an undo.
    fn later_write(&mut self, is_blind: bool) {
        let (actual, wanted) = (rows(&self.actual), rows(&self.wanted));
        let keys = || actual.keys().copied().filter(|it| !is_blind || wanted.contains_key(it));
        let aims = self.rng.below(2) == 0;
        let key = self.pick(keys().filter(|it| aims && actual.get(it) != wanted.get(it)));
        let key = key.or_else(|| self.pick(keys()));
        let Some(key @ (table, identity)) = key else { return drop(self.insert(None, false)) };
        let (id, [_, lot, status, ..]) = (self.ids[&key], actual[&key]);
        self.racing.extend(is_blind.then_some((table, id)));
        let set = |column: &str, value: u64| {
            [id, identity]
                .map(|id| format!("UPDATE {table} SET {column} = {value} WHERE id = {id}"))
        };
        let (value, is_new) =
            ([1, 1, 1, 2][self.rng.below(4) as usize], !wanted.contains_key(&key));
        let is_damaged = is_new || wanted[&key][STATUS] != status;
        let has_children = |rows: &Rows| rows.values().any(|it| it[0] == identity);
        let is_widened = self.widened.contains(table);
        let is_orphan = actual[&key][0] > 0 && !actual.contains_key(&("orders", actual[&key][0]));
        let meets_damage = match self.rng.below(if is_blind { 6 } else { 13 }) {
            0 | 11 | 12 => {
                let [update, stock] = set("status", value);
                let sql = match self.rng.below(3) {
                    0 if self.search.as_ref().is_none_or(Index::allows_upserts) => format!(
                        "INSERT INTO {table}(id) VALUES({id}) ON CONFLICT DO UPDATE SET status = {value}"
                    ),
                    // Its trigger also sets the note of every row.
                    1 if actual.keys().all(|it| wanted.contains_key(it)) => {
                        format!("INSERT INTO set_{table} VALUES({id}, {value})")
                    }
                    _ => update,
                };
                self.write(&sql, &stock);
                is_damaged
            }
            1 | 2 => {
                let [sql, stock] = set(if is_widened { "extra" } else { "note" }, value);
                self.write(&sql, &stock);
                is_new
            }
            3 => {
                let all = format!("UPDATE {table} SET status = 1");
                let undone = [
                    format!("BEGIN; {all}; ROLLBACK"),
                    format!("BEGIN; SAVEPOINT s; {all}; ROLLBACK TO s; COMMIT"),
                    format!("{all}, note = iif(id = {id}, -1, 0)"),
                ];
                let sql = &undone[self.rng.below(3) as usize];
                self.send("/db/execute", sql);
                false
            }
            6 | 7 if !is_new => {
                let [extra, saved] =
                    if is_widened { [", extra", ", extra = extra"] } else { [""; 2] };
                let sql = match table {
                    "items" => format!(
                        "REPLACE INTO items SELECT id, parent, lot, status, {value}{extra} FROM items WHERE id = {id}"
                    ),
                    _ => format!(
                        "UPDATE orders SET parent = NULL, lot = {lot}, status = {status}, note = {value}{saved} WHERE id = {id}"
                    ),
                };
                self.write(&sql, &set("note", value)[1]);
                is_damaged || wanted[&key][0] != actual[&key][0] || is_orphan
            }
            8 | 9 if !has_children(&actual) => {
                let [sql, stock] =
                    [id, identity].map(|id| format!("DELETE FROM {table} WHERE id = {id}"));
                self.write(&sql, &stock);
                wanted.get(&key) != actual.get(&key) || has_children(&wanted)
            }
            choice => {
                self.insert((choice > 4 && table == "orders" && !is_new).then_some(key), false);
                false
            }
        };
        self.contested.extend(meets_damage.then_some(key));
    }

    /// Saves a row with a note that no row has had, or gives the last order's id to such a row.
    fn visible_write(&mut self) {
        let (actual, wanted) = (rows(&self.actual), rows(&self.wanted));
        let note = self.story.len();
        let last = actual.keys().filter(|it| it.0 == "orders").max_by_key(|it| self.ids[it]);
        let Some(key @ (_, identity)) = last.copied() else { return };
        let (id, [_, lot, status, ..]) = (self.ids[&key], actual[&key]);
        let has_children = |rows: &Rows| rows.values().any(|it| it[0] == identity);
        if has_children(&actual) || note.is_multiple_of(3) {
            let stock = format!("UPDATE orders SET note = {note} WHERE id = {identity}");
            self.write(&format!("UPDATE orders SET lot = {lot}, status = {status}, note = {note} WHERE id = {id}"), &stock);
        } else {
            let [sql, stock] =
                [id, identity].map(|id| format!("DELETE FROM orders WHERE id = {id}"));
            self.write(&sql, &stock);
            let new = self.ids.len() as i64 + 1;
            let insert = |id| {
                format!(
                    "INSERT INTO orders(id, lot, status, note) VALUES({id}, {lot}, {status}, {note})"
                )
            };
            let answer = self.write(&insert("NULL".to_owned()), &insert(new.to_string()));
            self.ids.insert(
                ("orders", new),
                answer["results"][0]["last_insert_id"].as_i64().expect("an id"),
            );
        }
        let meets_damage = wanted.get(&key) != actual.get(&key) || has_children(&wanted);
        self.contested.extend(meets_damage.then_some(key));
    }

    /// Runs a printed script after further writes, and gives the outcome as `-apply` would.
    fn run_later(&mut self, mut printed: Outcome) -> Outcome {
        if printed.status == 0 {
            (0..self.rng.below(3)).for_each(|_| self.visible_write());
            let answer = post(self.node(), "/db/load", &printed.out).to_string();
            printed.status = i32::from(answer.contains("\"error\""));
            printed.errors += if printed.status == 0 { "Done, as entry" } else { &answer };
        }
        printed
    }

    fn migrate(&mut self) {
        let table = TABLES[self.rng.below(4) as usize / 3];
        let sql = match self.rng.below(6) {
            0 => unique_index(table),
            4 if !std::mem::replace(&mut self.has_totals, true) => totals(),
            5 if !self.widened.contains("items") => {
                self.is_rebuilt = true;
                let create = self.node().rows("SELECT sql FROM sqlite_schema WHERE name = 'items'");
                format!(
                    "CREATE TABLE copy AS SELECT * FROM items; DROP TABLE items; {}; \
                     INSERT INTO items SELECT * FROM copy; DROP TABLE copy",
                    create[0][0].as_str().expect("its definition")
                )
            }
            1 if self.search.is_none() => self.search.insert(Index::choose(&mut self.rng)).create(),
            _ if self.widened.insert(table) => format!("ALTER TABLE {table} ADD {EXTRA}"),
            _ => return,
        };
        self.define(&sql);
    }

    fn define(&mut self, sql: &str) {
        let answer = self.send("/db/load", &format!("BEGIN; {sql}; COMMIT"));
        assert!(!answer.to_string().contains("\"error\""), "{sql}: {answer}");
    }

    fn maybe_change_leader(&mut self) {
        if self.rng.below(8) == 0 {
            self.node().client().post("/leader?wait=true", "").unwrap();
            self.story.push(format!("-- node {} leads", self.group.leader()));
        }
    }

    /// The rows of a table of the cluster, if that exists.
    fn read(&self, sql: &str) -> Vec<Vec<i64>> {
        let mut answer =
            post(self.node(), "/db/query?level=linearizable", &json!([sql]).to_string());
        serde_json::from_value(answer["results"][0]["values"].take()).unwrap_or_default()
    }

    fn stored(&self, suffix: &str) -> Rows {
        let of = |table| {
            let extra =
                if suffix.is_empty() && self.widened.contains(table) { "extra" } else { "7" };
            let rows = self.read(&format!("SELECT {COLUMNS}, {extra} FROM {table}{suffix}"));
            rows.into_iter().map(move |it| ((table, it[0]), [it[1], it[2], it[3], it[4], it[5]]))
        };
        TABLES.into_iter().flat_map(of).collect()
    }

    /// Gives the kind of the outcome, or what is wrong with it.
    fn judge(&self, first: &str, flag: &str, outcome: &Outcome) -> Result<&'static str, String> {
        let (actual, wanted, mut ids) = (rows(&self.actual), rows(&self.wanted), self.ids.clone());
        let names = |text: &str, (table, id): Key| {
            text.contains(&format!("{table}: the row with id = {id}\n"))
        };
        let done = outcome.errors.split_once("Done, as entry").map(|it| it.1);
        let is_late = |key| {
            outcome.status == 1
                && self.racing.contains(&key)
                && done.is_some_and(|it| names(it, key))
        };
        let (mut expected, aside) = (actual.clone(), self.stored(&format!("_undo_{first}")));
        let damaged = Vec::from_iter(self.ids.keys().filter(|it| actual.get(it) != wanted.get(it)));
        let shares_id = |key: &Key, other: &Key| {
            key != other && key.0 == other.0 && self.ids[key] == self.ids[other]
        };
        for key in damaged.iter().copied().filter(|_| done.is_some()) {
            let (table, id) = (key.0, ids[key]);
            match wanted.get(key) {
                None if self.contested.contains(key) => {}
                None => drop(expected.remove(key)),
                Some(_) if aside.contains_key(&(table, id)) => {}
                Some(row) => {
                    let sql = format!(
                        "SELECT new_id FROM undo_{first}_ids WHERE table_name = '{table}' AND old_id = {id}"
                    );
                    if !actual.contains_key(key) {
                        ids.extend(self.read(&sql).first().map(|it| (*key, it[0])));
                    }
                    expected.insert(*key, *row);
                }
            }
        }
        let mut expected = Vec::from_iter(expected.into_iter().map(|(key, mut row)| {
            row[0] = ids.get(&("orders", row[0])).copied().unwrap_or(0);
            ((key.0, ids[&key]), row)
        }));
        let mut found = Vec::from_iter(self.stored(""));
        for rows in [&mut expected, &mut found] {
            rows.retain(|it| !is_late(it.0));
            rows.sort_unstable();
        }
        let collides = damaged.iter().any(|key| actual.keys().any(|other| shares_id(key, other)));
        let is_entangled = outcome.errors.contains("one by one")
            && damaged.iter().any(|key| ids.keys().any(|other| shares_id(key, other)));
        let says = |text: &str| outcome.errors.contains(text);
        let is_obstructed =
            self.has_totals && says("totals") && (done.is_none() || says("totals_undo"))
                || self.is_rebuilt && says("items cannot be traced")
                || self.is_printed && says("has changed since this script was made");
        let is_disjoint = self.contested.is_empty()
            && !is_entangled
            && !is_obstructed
            && (!collides || flag == "-renumber");
        let wrong_totals = self.read(WRONG_TOTALS);
        let [hits, right_hits] = self
            .search
            .as_ref()
            .map(|it| it.checks().map(|sql| self.read(&sql)))
            .unwrap_or_default();
        match (done, outcome.status) {
            _ if found != expected => {
                Err(format!("the rows are\n{found:?}, and should be\n{expected:?}"))
            }
            _ if says("Warning") => Err("it warns".to_owned()),
            _ if !wrong_totals.is_empty() => {
                Err(format!("these totals are wrong: {wrong_totals:?}"))
            }
            _ if hits != right_hits => {
                Err(format!("searches find\n{hits:?}, and should find\n{right_hits:?}"))
            }
            (_, status)
                if is_disjoint && !damaged.is_empty() && (status != 0 || !aside.is_empty()) =>
            {
                Err("nothing was in the way".to_owned())
            }
            (Some(_), 0) => Ok("undone"),
            (Some(_), 1) => Ok("undone, naming late writes"),
            (None, 1) if damaged.is_empty() => Ok("nothing to undo"),
            (None, 1) => Ok("refused"),
            _ => Err("the exit status is wrong".to_owned()),
        }
    }

    fn begin(seed: u64, group: &'a Group, foreign_keys: bool) -> Play<'a> {
        let mut rng = Rng::new(seed);
        let action = ["CASCADE", "SET NULL"][rng.below(2) as usize];
        let schema = TABLES.map(|it| schema(it, action)).concat();
        let [actual, wanted] = [(); 2].map(|()| {
            let stock = Connection::open_in_memory().unwrap();
            stock
                .execute_batch(&format!("PRAGMA foreign_keys = {foreign_keys}; {schema}"))
                .unwrap();
            for table in TABLES {
                stock.execute_batch(&format!("ALTER TABLE {table} ADD {EXTRA}")).unwrap();
            }
            stock
        });
        let search = (rng.below(3) > 0).then(|| Index::choose(&mut rng));
        let mut all = ["items", "orders", "search", "totals"]
            .map(|it| format!("DROP TABLE IF EXISTS {it};"))
            .concat();
        all += &schema;
        all.extend(search.as_ref().map(Index::create));
        all.extend(TABLES.into_iter().filter(|_| rng.below(3) == 0).map(unique_index));
        let (has_totals, is_printed) = (rng.below(6) == 0, rng.below(4) == 0);
        all.extend(has_totals.then(totals));
        let (ids, contested, racing, story, widened, is_rebuilt) = Default::default();
        let mut play = Play {
            rng,
            group,
            actual,
            wanted,
            ids,
            contested,
            racing,
            has_totals,
            is_rebuilt,
            is_printed,
            story,
            search,
            widened,
        };
        play.define(&all);
        for number in 0..7 {
            let parent = (number > 2).then(|| ("orders", play.rng.below(3) as i64 + 1));
            play.insert(parent, false);
        }
        play
    }

    /// Gives the indexes of the wrong entries.
    fn make_history(&mut self) -> Vec<String> {
        let (is_import, count) = (self.rng.below(6) == 0, [1, 1, 2, 3][self.rng.below(4) as usize]);
        let round = |_| {
            let index = if is_import { self.insert(None, true) } else { self.mistake() };
            self.maybe_change_leader();
            (0..self.rng.below(12 / count)).for_each(|_| self.later_write(false));
            index
        };
        let entries = (0..count).map(round).collect();
        for _ in 0..self.rng.below(3) {
            self.migrate();
            (0..self.rng.below(3)).for_each(|_| self.later_write(false));
        }
        entries
    }
}

#[test]
fn no_later_write_is_reverted_silently() {
    let (mut tally, mut wrong, mut pace) =
        (BTreeMap::<String, u32>::new(), Vec::new(), Duration::ZERO);
    for seeds in Vec::from_iter(seeds(16..24)).chunk_by(|_, next| next % SEEDS_PER_CLUSTER > 0) {
        let (dir, settings) =
            (TempDir::new("undo"), Settings::choose(Some(seeds[0] / SEEDS_PER_CLUSTER)));
        println!("from seed {}: {settings}", seeds[0]);
        let source = format!("file://{}/backups", dir.path().display());
        let group = Group::plan("undo")
            .with_settings(&settings, &["auto-backup"])
            .with_nodes(3, &["-auto-backup", &source]);
        let url = format!("127.0.0.1:{}", group.node(1).port());
        let back_up = || {
            poll("a backup", LIMIT, || {
                group.node(0).client().post("/backups", "").ok().filter(|it| it.status == 200)
            })
        };
        back_up();
        for &seed in seeds {
            let mut play = Play::begin(seed, &group, group.has_drawn("-fk=true"));
            let entries = play.make_history();
            back_up();
            for flag in ["", "-renumber", "-aside"] {
                let list = entries.join(",");
                let apply = if play.is_printed { ["", ""] } else { ["-apply", &url] };
                let mut words = vec!["undo", flag, apply[0], apply[1], &source, &list];
                words.retain(|it| !it.is_empty());
                play.racing.clear();
                let outcome = if play.is_printed {
                    back_up();
                    play.run_later(run(&dir, &words, ""))
                } else {
                    let (outcome, took) = std::thread::scope(|scope| {
                        let (began, dir, words) = (Instant::now(), &dir, &words);
                        let undo = scope.spawn(move || (run(dir, words, ""), began.elapsed()));
                        play.maybe_change_leader();
                        for _ in 0..4 {
                            std::thread::sleep(pace * play.rng.below(40) as u32 / 100);
                            play.later_write(true);
                        }
                        undo.join().unwrap()
                    });
                    pace = took.min(Duration::from_secs(1));
                    outcome
                };
                play.story.push(format!("-- {words:?}\n{}", outcome.errors));
                let verdict = play.judge(&entries[0], flag, &outcome).unwrap_or_else(|fault| {
                    println!("{}\nseed {seed}: {fault}\n", play.story.join("\n"));
                    wrong.push(seed);
                    "wrong"
                });
                *tally.entry(format!("undo {flag}: {verdict}")).or_default() += 1;
                if verdict != "refused" {
                    break;
                }
            }
        }
    }
    println!("{tally:#?}");
    assert!(wrong.is_empty(), "these seeds fail: {wrong:?}");
}

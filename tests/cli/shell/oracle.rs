//! Seeded scripts run in `sqlite3 -bail` and in our shell with `-bail`. Success, tables, printed
//! rows and exported files must agree. `FERROLITE_SEEDS=0..1000` makes it longer.
//!
//! The scripts leave out these differences, which `order.rs` and `script.rs` test:
//! - Rows that an import refuses: the status of sqlite3 depends on its version and on the last row.
//! - A transaction beyond a node's limits, of which SQLite has none.
//! - `.dump`, which has the format of rqlite.
//! - A missing COMMIT is an error, and not a silent rollback.
//! - `PRAGMA foreign_keys` right after BEGIN has an effect, and a rebuild keeps child rows: SQLite
//!   would delete rows that the author means to keep.

use super::{Place, run};
use crate::support::{Rng, Settings, TempDir, needs, node, seeds};
use std::path::Path;

const SCHEMA: &str = "BEGIN;
DROP TABLE IF EXISTS a; DROP TABLE IF EXISTS b; DROP TABLE IF EXISTS c; DROP TABLE IF EXISTS p;
CREATE TABLE a(n INTEGER NOT NULL, s TEXT); CREATE TABLE b(n INTEGER NOT NULL, s TEXT);
CREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(n REFERENCES p ON DELETE CASCADE);
CREATE TRIGGER gone AFTER DELETE ON p BEGIN INSERT INTO b VALUES(old.id, 'gone'); END;
INSERT INTO a VALUES(1, 'old'), (2, NULL); INSERT INTO p VALUES(1), (2); INSERT INTO c VALUES(1), (2);
COMMIT;";
const CONTENT: &str =
    "SELECT 'a', rowid, * FROM a; SELECT 'b', rowid, * FROM b; SELECT 'c', * FROM c;
SELECT name FROM sqlite_schema WHERE name NOT LIKE 'sqlite%' ORDER BY 1; SELECT 'p', * FROM p;";
const EXPORTS: [&str; 3] = ["x.txt", "y.txt", "z.txt"];
const SEEDS_PER_NODE: u64 = 15;

struct Generator {
    rng: Rng,
    /// Those that `.read` names, by their numbers.
    files: Vec<String>,
}

impl Generator {
    fn script(&mut self) -> String {
        let mut lines = vec![self.rng.pick(&["", "PRAGMA foreign_keys = ON;"]).to_owned()];
        for _ in 0..3 {
            let (begin, end) = self.rng.pick(&[
                ("", ""),
                ("BEGIN;", "COMMIT;"),
                ("BEGIN IMMEDIATE;", "END;"),
                ("BEGIN;", "ROLLBACK;"),
                ("SAVEPOINT s;", "RELEASE s;"),
                ("BEGIN; PRAGMA defer_foreign_keys = ON;", "COMMIT;"),
                ("BEGIN; PRAGMA reverse_unordered_selects = ON;", "COMMIT;"),
                ("BEGIN; CREATE TEMP TABLE t AS SELECT * FROM a;", "DROP TABLE t; COMMIT;"),
            ]);
            lines.extend([begin.to_owned(), self.steps(5), end.to_owned()]);
        }
        // A file may also begin or end a transaction of its caller.
        let from = self.rng.index(lines.len());
        let part = from..=from + self.rng.index(lines.len() - from);
        let read = self.read(lines[part.clone()].join("\n"));
        lines.splice(part, [read]);
        lines.join("\n") + "\n"
    }

    fn read(&mut self, text: String) -> String {
        self.files.push(text + "\n");
        format!(".read {}.sql", self.files.len() - 1)
    }

    fn steps(&mut self, most: u64) -> String {
        Vec::from_iter((0..self.rng.between(1, most)).map(|_| self.step())).join("\n")
    }

    fn step(&mut self) -> String {
        let (t, n) = (self.rng.pick(&["a", "b"]), self.rng.between(1, 4));
        let (file, query) = (self.rng.pick(&EXPORTS), format!("SELECT * FROM {t};"));
        match self.rng.below(22) {
            0 | 1 => format!("INSERT INTO {t} VALUES({n}, NULL);"),
            2 => format!("UPDATE {t} SET n = n + {n};"),
            3 => format!("DELETE FROM {t};"),
            4 => format!("DELETE FROM {t} WHERE n = {n} RETURNING n;"),
            5 => format!("DROP TABLE {t}; CREATE TABLE {t}(n INTEGER NOT NULL, s TEXT);"),
            6 => format!("DELETE FROM p WHERE id = {n};"),
            7 => format!("INSERT INTO c VALUES({n}); INSERT OR IGNORE INTO p VALUES({n});"),
            8 => "DROP TABLE p; CREATE TABLE p(id INTEGER PRIMARY KEY);".to_owned(),
            9..=11 => format!(".import --csv rows.csv {t}"),
            12 | 13 => query,
            14 | 15 => format!(".once {file}\n{query}"),
            16 => format!(".output {file}\n{query}"),
            17 => ".output stdout".to_owned(),
            18 => format!(".nullvalue null{n}"),
            19 => {
                let undo = self.rng.pick(&["", "ROLLBACK TO s;"]);
                format!("SAVEPOINT s;\n{}\n{undo} RELEASE s;", self.steps(3))
            }
            20 => {
                let steps = self.steps(3);
                self.read(steps)
            }
            _ => String::from(self.rng.pick(&[
                "INSERT INTO a VALUES(NULL, 'bad');",
                "INSERT OR ROLLBACK INTO a VALUES(NULL, 'bad');",
                "DELETE FROM missing;",
                "SELEC 1;",
                "RELEASE missing;",
                ".import --csv missing.csv a",
                ".read missing.sql",
                ".once missing/x.txt",
            ])),
        }
    }
}

#[test]
fn scripts_do_what_they_do_in_sqlite3() {
    needs!("sqlite3");
    let seeds = Vec::from_iter(seeds(0..30));
    let failed =
        Vec::from_iter(seeds.chunk_by(|_, next| next % SEEDS_PER_NODE > 0).flat_map(differing));
    assert!(failed.is_empty(), "{} seeds differ: {failed:?}", failed.len());
}

/// Runs these seeds on one node, and returns those whose results differ.
fn differing(seeds: &[u64]) -> Vec<u64> {
    let (site, settings) =
        (TempDir::new("oracle"), Settings::choose(Some(seeds[0] / SEEDS_PER_NODE)));
    println!("from seed {}: {settings}", seeds[0]);
    let flags = settings.flags(node::program().as_ref(), site.path(), &[]).expect("the settings");
    let flags = Vec::from_iter(flags.iter().map(String::as_str));
    let place = Place::with_flags(&flags);
    let foreign_keys = format!("PRAGMA foreign_keys = {}", flags.contains(&"-fk=true"));
    let ours = std::env::var("FERROLITE_TEST_SERVER");
    let ours = [ours.as_deref().unwrap_or(env!("CARGO_BIN_EXE_ferrolite")), "shell", &place.url()];
    let differs = |seed: &u64| {
        let mut generator = Generator { rng: Rng::new(*seed), files: Vec::new() };
        let (script, files) = (generator.script(), generator.files);
        let [expected, found] =
            [&["sqlite3", "-init", "/dev/null", "-cmd", &foreign_keys, "db"][..], &ours].map(
                |words| {
                    let dir = TempDir::new("oracle");
                    let path = |name: &str| dir.path().join(name);
                    let write =
                        |name: &str, text: &str| std::fs::write(path(name), text).expect(name);
                    write("rows.csv", "3,tea\n4,milk\n");
                    files
                        .iter()
                        .enumerate()
                        .for_each(|(at, text)| write(&format!("{at}.sql"), text));
                    let mut shell = place.command(Path::new(words[0]));
                    shell.args(&words[1..]).args(["-bail", "-list"]).current_dir(dir.path());
                    assert_eq!(run(&mut shell, SCHEMA).status, 0);
                    let outcome = run(&mut shell, &script);
                    let exports = EXPORTS.map(|name| std::fs::read_to_string(path(name)).ok());
                    let tables = run(&mut shell, CONTENT).out;
                    ((outcome.status == 0, outcome.out, exports, tables), outcome.errors)
                },
            );
        if expected.0 != found.0 {
            println!(
                "== seed {seed}\n{script}{files:#?}\nsqlite3: {expected:?}\nours:    {found:?}"
            );
        }
        expected.0 != found.0
    };
    seeds.iter().copied().filter(differs).collect()
}

//! Seeded scripts run in `sqlite3 -bail` and in our shell, or in both after `.bail off`. Success,
//! tables, printed rows and exported files must agree. `FERROLITE_SEEDS=0..1000` makes it longer.
//!
//! A line that begins with `ours:` or `theirs:` is for one shell only. Such lines say that:
//! - `.restore` of SQL does what `.read` does in sqlite3, and `.backup` changes nothing.
//! - sqlite3 takes the separator of an import from its mode, and expects no header.
//! - A script ends at our refusal, and its open transaction is rolled back. We refuse a temporary
//!   object that would end too early, `ATTACH`, a failed `|PROGRAM`, a backup of uncommitted
//!   writes, and a DROP TABLE that would cascade.
//! - A rebuild in a transaction keeps the child rows, as it does in sqlite3 with foreign keys off.
//!
//! The scripts leave out these differences, which `order.rs` and `script.rs` test:
//! - Rows that an import refuses: the status of sqlite3 depends on its version and on the last row.
//! - A transaction beyond a node's limits, of which SQLite has none.
//! - `.dump`, which has the format of rqlite.
//! - An error in a transaction after `.bail off`: sqlite3 commits the other statements.
//! - A missing COMMIT is an error, and not a silent rollback.
//! - `PRAGMA foreign_keys` right after BEGIN has an effect.

use crate::support::shell::{Place, run};
use crate::support::{Rng, Settings, TempDir, needs, node, seeds};
use std::path::Path;

const SCHEMA: &str = "BEGIN;
DROP TABLE IF EXISTS a; DROP TABLE IF EXISTS b; DROP TABLE IF EXISTS c; DROP TABLE IF EXISTS p;
DROP TABLE IF EXISTS x; DROP TABLE IF EXISTS q; DROP TABLE IF EXISTS one; DROP TABLE IF EXISTS two;
CREATE TABLE one(s TEXT); CREATE TABLE two(s TEXT, t TEXT);
CREATE TABLE a(n INTEGER NOT NULL, s TEXT); CREATE TABLE b(n INTEGER NOT NULL, s TEXT);
CREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(n REFERENCES p ON DELETE CASCADE);
CREATE TRIGGER gone AFTER DELETE ON p BEGIN INSERT INTO b VALUES(old.id, 'gone'); END;
INSERT INTO a VALUES(1, 'old'), (2, NULL); INSERT INTO p VALUES(1), (2); INSERT INTO c VALUES(1), (2);
COMMIT;";
const CONTENT: &str =
    "SELECT 'a', rowid, * FROM a; SELECT 'b', rowid, * FROM b; SELECT 'c', * FROM c;
SELECT name FROM sqlite_schema WHERE name NOT LIKE 'sqlite%' ORDER BY 1; SELECT 'p', * FROM p;
SELECT 'one', quote(s) FROM one; SELECT 'two', quote(s), quote(t) FROM two;";
const EXPORTS: [&str; 3] = ["x.txt", "y.txt", "z.txt"];
/// Stands before what we refuse.
const REFUSED: &str = "theirs:.exit 1";
const SEEDS_PER_NODE: u64 = 15;

struct Generator {
    rng: Rng,
    /// Those that commands name, by their numbers.
    files: Vec<String>,
    bails: bool,
    is_in_transaction: bool,
    has_foreign_keys: bool,
    /// The script is still to get a transaction of over 12 MiB.
    wants_size: bool,
}

impl Generator {
    fn new(seed: u64, has_foreign_keys: bool) -> Generator {
        let (rng, files) = (Rng::new(seed), Vec::new());
        let wants_size = seed.is_multiple_of(SEEDS_PER_NODE);
        Generator {
            rng,
            files,
            bails: seed.is_multiple_of(2),
            is_in_transaction: false,
            has_foreign_keys,
            wants_size,
        }
    }

    fn script(&mut self) -> String {
        let mut lines = vec![self.rng.pick(&["", "PRAGMA foreign_keys = ON;"]).to_owned()];
        self.has_foreign_keys |= !lines[0].is_empty();
        let tuning = ["", "", "PRAGMA journal_mode = WAL;", "PRAGMA synchronous = NORMAL;"];
        lines.push(self.rng.pick(&tuning).to_owned());
        if std::mem::take(&mut self.wants_size) {
            let update = format!("UPDATE b SET n = length('{}');\n", "x".repeat(1 << 18));
            let updates = update.repeat(self.rng.between(49, 56) as usize);
            lines
                .push(format!("BEGIN; DELETE FROM a;\n{updates}.import --csv rows.csv a\nCOMMIT;"));
        }
        for _ in 0..3 {
            let (begin, end) = self.rng.pick(&[
                ("", ""),
                ("", ""),
                ("BEGIN;", "COMMIT;"),
                ("BEGIN IMMEDIATE;", "END;"),
                ("BEGIN;", "ROLLBACK;"),
                ("SAVEPOINT s;", "RELEASE s;"),
                ("BEGIN; PRAGMA defer_foreign_keys = ON;", "COMMIT;"),
                ("BEGIN; PRAGMA reverse_unordered_selects = ON;", "COMMIT;"),
                ("BEGIN; CREATE TEMP TABLE t AS SELECT * FROM a;", "DROP TABLE t; COMMIT;"),
            ]);
            self.is_in_transaction = !begin.is_empty();
            lines.extend([begin.to_owned(), self.steps(5), end.to_owned()]);
            self.is_in_transaction = false;
            match self.rng.below(8) {
                0 => lines.push(self.rebuild_parent()),
                1 => lines.push(self.leave_temporary(false)),
                _ => {}
            }
        }
        if self.rng.below(3) == 0 {
            lines.push(self.leave_temporary(true));
        }
        // A file may also begin or end a transaction of its caller.
        let from = self.rng.index(lines.len());
        let part = from..=from + self.rng.index(lines.len() - from);
        let read = self.read(lines[part.clone()].join("\n"));
        lines.splice(part, [read]);
        format!("{}{}\n", if self.bails { "" } else { ".bail off\n" }, lines.join("\n"))
    }

    /// A transaction that leaves a temporary object, which later statements need unless `is_last`.
    fn leave_temporary(&mut self, is_last: bool) -> String {
        let (make, later) = self.rng.pick(&[
            (
                "CREATE TEMP TABLE kept AS SELECT * FROM a;\nUPDATE kept SET n = n + 1;",
                "DELETE FROM a;\nINSERT INTO a SELECT * FROM kept;",
            ),
            (
                "CREATE TEMP TABLE kept AS SELECT * FROM a;\nUPDATE b SET n = (SELECT count(*) FROM kept);\nDELETE FROM a;",
                "INSERT INTO a SELECT * FROM kept;",
            ),
            (
                "CREATE TEMP TRIGGER kept DELETE ON a BEGIN INSERT INTO b VALUES(old.n, 'kept'); END;",
                "DELETE FROM a;",
            ),
        ]);
        let end = if is_last {
            "SELECT count(*) FROM a;\nCOMMIT;".to_owned()
        } else {
            format!("{REFUSED}\nCOMMIT;\n{later}")
        };
        format!("BEGIN;\nINSERT INTO a VALUES(9, 'some');\n{make}\n{end}")
    }

    /// Rebuilds the parent table, outside of the script's transactions.
    fn rebuild_parent(&mut self) -> String {
        let copy = "INSERT OR IGNORE INTO p VALUES(8);\nINSERT INTO c VALUES(8);
CREATE TABLE q(id INTEGER PRIMARY KEY);\nINSERT INTO q SELECT * FROM p;";
        let swap = "DROP TABLE p;\nALTER TABLE q RENAME TO p;";
        let whole = format!("BEGIN;\n{copy}\n{swap}\nCOMMIT;\n");
        let rebuild = match self.rng.below(3) {
            0 if self.has_foreign_keys => return format!("{copy}\n{REFUSED}\n{swap}"),
            0 => return format!("{copy}\n{swap}"),
            1 => whole,
            _ => format!("ours:.restore {0}\ntheirs:.read {0}\n", self.file(whole)),
        };
        let keys = self.has_foreign_keys;
        format!("theirs:PRAGMA foreign_keys = OFF;\n{rebuild}theirs:PRAGMA foreign_keys = {keys};")
    }

    fn read(&mut self, text: String) -> String {
        format!(".read {}", self.file(text + "\n"))
    }

    fn file(&mut self, text: String) -> String {
        self.files.push(text);
        format!("file{}", self.files.len() - 1)
    }

    /// Changes the table, and gives it its shape back.
    fn alter(&mut self, t: &str) -> String {
        let steps = self.rng.pick(&[
            "ALTER TABLE @ ADD x DEFAULT 7;\nUPDATE @ SET n = n + x;\nALTER TABLE @ DROP x;",
            "ALTER TABLE @ DROP s;\nALTER TABLE @ ADD s TEXT DEFAULT 'new';",
            "ALTER TABLE @ RENAME s TO x;\n.import --csv rows.csv @\nALTER TABLE @ RENAME x TO s;",
            "ALTER TABLE @ RENAME TO x;\n.import --csv rows.csv x\nALTER TABLE x RENAME TO @;",
            "CREATE TABLE x(n INTEGER NOT NULL, s TEXT);\nINSERT INTO x SELECT * FROM a;
DROP TABLE a;\nALTER TABLE x RENAME TO a;",
        ]);
        steps.replace('@', t)
    }

    /// Rebuilds the table through a copy that needs a connection.
    fn rebuild(&mut self, t: &str) -> String {
        let temporary = [
            "CREATE TEMP TABLE x AS SELECT * FROM @;",
            "CREATE TABLE temp.x(n, s);\nINSERT INTO x SELECT * FROM @;",
        ];
        let attached = "ATTACH ':memory:' AS aside;\nCREATE TABLE aside.x AS SELECT * FROM @;";
        let (copy, end) = match self.is_in_transaction || self.rng.below(3) > 0 {
            true => (self.rng.pick(&temporary), ""),
            false => (attached, "\nDETACH aside;"),
        };
        let destroy = self.rng.pick(&[
            "DROP TABLE @;\nCREATE TABLE @(n INTEGER NOT NULL, s TEXT);",
            "DELETE FROM @;",
            "UPDATE @ SET n = 0;",
        ]);
        let exit = if self.is_in_transaction { "" } else { REFUSED };
        format!("{exit}\n{copy}\n{destroy}\nINSERT INTO @ SELECT * FROM x;\nDROP TABLE x;{end}")
            .replace('@', t)
    }

    /// Imports values that contain other separators than the file's own.
    fn import(&mut self) -> String {
        let (table, width) = self.rng.pick(&[("one", 1), ("two", 2)]);
        let (flag, separator) = self.rng.pick(&[("--csv", ","), ("", "|")]);
        let inner = loop {
            let inner = self.rng.pick(&[",", ", ", ";", "\t", "|", " "]);
            if !inner.starts_with(separator) {
                break inner;
            }
        };
        let (quote, end) = (self.rng.pick(&["", "", "\""]), self.rng.pick(&["\n", "\r\n"]));
        let line = |_| {
            let mut word = || self.rng.pick(&["tea", "Zoë", "O'Neil", "x1"]);
            let last = format!("{quote}{}{quote}", [word(), word(), word()].join(inner));
            [word(), &last][2 - width..].join(separator) + end
        };
        let text = String::from_iter((0..3).map(line));
        let file = self.file(text);
        format!(
            "ours:.import --separator {separator} --header 0 {file} {table}\n\
             theirs:.import {flag} {file} {table}"
        )
    }

    /// A load between statements that change its table.
    fn restore(&mut self, t: &str, n: u64) -> String {
        let sql = self.rng.pick(&["INSERT INTO @ VALUES(1, 'loaded');", "UPDATE @ SET n = n + 1;"]);
        let (begin, end) = self.rng.pick(&[("", ""), ("ours:BEGIN;\n", "ours:COMMIT;\n")]);
        let file = self.file(format!("{begin}{sql}\n{end}").replace('@', t));
        let first = match self.rng.below(2) {
            0 => format!("DELETE FROM {t} WHERE n <= {n};"),
            _ => format!("INSERT INTO {t} VALUES({n}, 'first');"),
        };
        format!("{first}\nours:.restore {file}\ntheirs:.read {file}")
    }

    fn steps(&mut self, most: u64) -> String {
        Vec::from_iter((0..self.rng.between(1, most)).map(|_| self.step())).join("\n")
    }

    fn step(&mut self) -> String {
        let (t, n) = (self.rng.pick(&["a", "b"]), self.rng.between(1, 4));
        let (file, query) = (self.rng.pick(&EXPORTS), format!("SELECT * FROM {t};"));
        let may_fail = self.bails || !self.is_in_transaction;
        match self.rng.below(38) {
            0 | 1 => format!("INSERT INTO {t} VALUES({n}, NULL);"),
            2 => format!("UPDATE {t} SET n = n + {n};"),
            3 => format!("DELETE FROM {t};"),
            4 => format!("DELETE FROM {t} WHERE n = {n} RETURNING n;"),
            5 => format!("DROP TABLE {t}; CREATE TABLE {t}(n INTEGER NOT NULL, s TEXT);"),
            6 => format!("DELETE FROM p WHERE id = {n};"),
            7 if may_fail => {
                format!("INSERT INTO c VALUES({n});\nINSERT OR IGNORE INTO p VALUES({n});")
            }
            8 => "DELETE FROM p; DROP TABLE p; CREATE TABLE p(id INTEGER PRIMARY KEY);".to_owned(),
            9..=11 => format!(".import --csv rows.csv {t}"),
            12 | 13 => query,
            14 | 15 => format!(".once {file}\n{query}"),
            16 => format!(".output {file}\n{query}"),
            17 => ".output stdout".to_owned(),
            18 => format!(".nullvalue null{n}"),
            19 => {
                let undo = self.rng.pick(&["", "ROLLBACK TO s;"]);
                let was_in_transaction = std::mem::replace(&mut self.is_in_transaction, true);
                let steps = self.steps(3);
                self.is_in_transaction = was_in_transaction;
                format!("SAVEPOINT s;\n{steps}\n{undo} RELEASE s;")
            }
            20 => {
                let steps = self.steps(3);
                self.read(steps)
            }
            21 | 22 => self.alter(t),
            23 | 24 => self.rebuild(t),
            25..=27 => self.import(),
            28 | 29 => self.restore(t, n),
            30 if self.is_in_transaction => {
                format!("UPDATE a SET n = n;\n{REFUSED}\n.backup copy.db")
            }
            30 => "ours:.backup copy.db".to_owned(),
            31 => format!(".once \"|sort > {file}\"\n{query}"),
            32 if self.rng.below(3) == 0 => {
                format!(".output stdout\n{REFUSED}\n.once |false\nSELECT 1;\nDELETE FROM {t};")
            }
            32..=34 => {
                let between = self.rng.pick(&["", "UPDATE a SET n = n;", "SELECT changes();"]);
                let used = "INSERT INTO b VALUES(last_insert_rowid(), changes());";
                let (begin, end) = self.rng.pick(&[("", ""), ("SAVEPOINT c;", "RELEASE c;")]);
                format!("INSERT INTO {t} VALUES({n}, 'id');\n{between}\n{begin} {used} {end}")
            }
            _ if !may_fail => query,
            _ => String::from(self.rng.pick(&[
                "INSERT INTO a VALUES(NULL, 'bad');",
                "INSERT OR ROLLBACK INTO a VALUES(NULL, 'bad');",
                "DELETE FROM missing;",
                "DELETE FROM sqlite_sequence;",
                "SELECT missing();",
                "SELEC 1;",
                "RELEASE missing;",
                ".import --csv missing.csv a",
                ".read missing.sql",
                ".once missing/x.txt",
            ])),
        }
    }
}

/// The text as one of the shells gets it.
fn only_for(shell: &str, text: &str) -> String {
    let lines = text.split_inclusive('\n').map(|line| line.strip_prefix(shell).unwrap_or(line));
    lines.filter(|line| !line.starts_with("ours:") && !line.starts_with("theirs:")).collect()
}

#[test]
fn scripts_do_what_they_do_in_sqlite3() {
    needs!("sqlite3");
    let seeds = Vec::from_iter(seeds(0..45));
    let failed =
        Vec::from_iter(seeds.chunk_by(|_, next| next % SEEDS_PER_NODE > 0).flat_map(differing));
    assert!(failed.is_empty(), "{} seeds differ: {failed:?}", failed.len());
}

/// Runs these seeds on one node, and returns those whose results differ.
fn differing(seeds: &[u64]) -> Vec<u64> {
    let (site, settings) =
        (TempDir::new("oracle"), Settings::choose(Some(seeds[0] / SEEDS_PER_NODE)));
    println!("from seed {}: {settings}", seeds[0]);
    // Concurrent transactions leave gaps between rowids.
    let flags = settings
        .flags(node::program().as_ref(), site.path(), &["transaction-mode"])
        .expect("the settings");
    let flags = Vec::from_iter(flags.iter().map(String::as_str));
    let place = Place::with_flags(&flags);
    let has_foreign_keys = flags.contains(&"-fk=true");
    let foreign_keys = format!("PRAGMA foreign_keys = {has_foreign_keys}");
    let ours = std::env::var("FERROLITE_TEST_SERVER");
    let ours = [ours.as_deref().unwrap_or(env!("CARGO_BIN_EXE_ferrolite")), "shell", &place.url()];
    let theirs = ["sqlite3", "-bail", "-init", "/dev/null", "-cmd", &foreign_keys, "db"];
    let differs = |seed: &u64| {
        let mut generator = Generator::new(*seed, has_foreign_keys);
        let script = generator.script();
        let Generator { files, bails, .. } = generator;
        let [expected, found] =
            [("theirs:", &theirs[..]), ("ours:", &ours)].map(|(side, words)| {
                let dir = TempDir::new("oracle");
                let path = |name: &str| dir.path().join(name);
                let write = |name: &str, text: &str| std::fs::write(path(name), text).expect(name);
                write("rows.csv", "3,tea\n4,milk\n");
                for (at, text) in files.iter().enumerate() {
                    write(&format!("file{at}"), &only_for(side, text));
                }
                let mut shell = place.command(Path::new(words[0]));
                shell.args(&words[1..]).arg("-list");
                shell.current_dir(dir.path());
                assert_eq!(run(&mut shell, SCHEMA).status, 0);
                let outcome = run(&mut shell, &only_for(side, &script));
                let exports = EXPORTS.map(|name| std::fs::read_to_string(path(name)).ok());
                let tables = run(&mut shell, CONTENT).out;
                ((outcome.status == 0, outcome.out, exports, tables), outcome.errors)
            });
        if expected.0 != found.0 {
            let shown = format!("{script}{files:#?}").replace(&"x".repeat(1 << 18), "...");
            println!(
                "== seed {seed}, -bail {bails}\n{shown}\nsqlite3: {expected:?}\nours:    {found:?}"
            );
        }
        expected.0 != found.0
    };
    seeds.iter().copied().filter(differs).collect()
}

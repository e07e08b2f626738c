//! Every format of a backup restores any database, on another node and in stock SQLite. The
//! databases are random, but the same in every run. If one fails, the test reports the fewest
//! statements that still fail.

use crate::backup::{Backup, BackupOptions, Format};
use crate::integrity::dump;
use crate::load::tests::{Node, entries_if_fit};
use crate::policy::shadow;
use crate::rng::Rng;
use crate::tests::{execute, show};
use ferrolite_base::command::{Action, Request, Statement, ValueRef};
use ferrolite_sqlite::{Access, Connection, Step};
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;

const SAMPLES: u64 = 30;

/// Names of tables. A number is added to make them unique.
const NAMES: [&str; 12] = [
    "t",
    "order",
    "a b",
    "quo\"te",
    "it's",
    "Grüße",
    "semi;colon",
    "-- dash",
    "[x]",
    "%s",
    "new\nline",
    "content",
];
const COLUMNS: [&str; 10] =
    ["a", "B", "select", "c d", "rowid", "_rowid_", "it's", "d\"q", "ß", "oid"];
const TYPES: [&str; 9] = [
    "",
    "TEXT",
    "INTEGER",
    "REAL",
    "BLOB",
    "NUMERIC",
    "VARCHAR(10)",
    "DATETIME",
    "\"odd type\"(1, 2)",
];
const STRICT_TYPES: [&str; 6] = ["TEXT", "INTEGER", "REAL", "BLOB", "ANY", "INT"];
const CONSTRAINTS: [&str; 14] = [
    " NOT NULL DEFAULT 'x'",
    " DEFAULT (1 + 2)",
    " DEFAULT \"dq\"",
    " DEFAULT -0.0",
    " DEFAULT CURRENT_TIMESTAMP",
    " COLLATE NOCASE",
    " UNIQUE",
    " UNIQUE ON CONFLICT REPLACE",
    " CHECK (typeof(0) IN (\"integer\", 'it''s'))",
    " CONSTRAINT named NOT NULL ON CONFLICT IGNORE DEFAULT 1",
    " REFERENCES nowhere(x) ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED",
    " /* a -- comment */",
    " COLLATE RTRIM DEFAULT x'00ff'",
    "",
];
const VALUES: [&str; 26] = [
    "NULL",
    "0",
    "1",
    "-1",
    "9223372036854775807",
    "-9223372036854775808",
    "0.1",
    "-0.0",
    "1e300 * 1e300",
    "-1e300 * 1e300",
    "1e300 * 1e300 - 1e300 * 1e300",
    "5e-324",
    "1.7976931348623157e308",
    "123456789012345678.0",
    "''",
    "'it''s'",
    "'zwei\nZeilen \\n \t; --'",
    "'Grüße 🦊'",
    "'a' || char(0) || 'b'",
    "CAST(x'ff00c3' AS TEXT)",
    "CAST(x'c328' AS TEXT)",
    "x''",
    "x'00ff27'",
    "zeroblob(9000)",
    "'12'",
    "'quick brown fox'",
];
const TEXTS: [&str; 6] = [
    "'the quick brown fox'",
    "'a lazy dog'",
    "'Fox and dog, foxes'",
    "NULL",
    "'grüne Wörter'",
    "'it''s \"one\"'",
];
const WORDS: [&str; 6] = ["fox", "dog", "fo*", "\"quick brown\"", "grüne", "one"];

fn identifier(name: &str) -> String {
    crate::language::quote::identifier(name)
}

/// Statements that create a database. Some of them may be refused, which does not matter.
fn sample(dice: &mut Rng) -> Vec<String> {
    let mut sql = Vec::new();
    let mut tables: Vec<(String, usize)> = Vec::new();
    for number in 0..1 + dice.index(4) {
        let name = identifier(&format!("{}{number}", dice.pick(&NAMES)));
        let columns = 1 + dice.index(4);
        sql.push(table(dice, &name, columns));
        for _ in 0..dice.index(5) {
            let values: Vec<&str> = (0..columns).map(|_| dice.pick(&VALUES)).collect();
            let values = values.join(", ");
            let rowid = dice.pick(&["5", "9", "-3", "100", "9223372036854775807"]);
            let into = if dice.percent(30) { format!("{name}(rowid, c0)") } else { name.clone() };
            let values =
                if into == name { values } else { format!("{rowid}, {}", dice.pick(&VALUES)) };
            sql.push(format!("INSERT OR IGNORE INTO {into} VALUES({values})"));
        }
        if dice.percent(30) {
            sql.push(format!("DELETE FROM {name} WHERE rowid = 1"));
        }
        tables.push((name, columns));
    }
    for number in 0..dice.index(8) {
        let (name, _) = tables[dice.index(tables.len())].clone();
        sql.push(other(dice, number, &name));
    }
    for number in 0..dice.index(3) {
        let (content, _) = tables[dice.index(tables.len())].clone();
        virtual_table(dice, number, &content, &mut sql);
    }
    if dice.percent(30) {
        sql.push("ANALYZE".to_owned());
    }
    if dice.percent(30) {
        sql.push(format!("PRAGMA user_version = {}", dice.pick(&["7", "-1", "2147483647"])));
        sql.push("PRAGMA application_id = -5".to_owned());
    }
    sql
}

fn table(dice: &mut Rng, name: &str, columns: usize) -> String {
    let is_strict = dice.percent(20);
    let mut has_key = false;
    let mut parts = Vec::new();
    for column in 0..columns {
        let kind = if is_strict { dice.pick(&STRICT_TYPES) } else { dice.pick(&TYPES) };
        let constraint = if dice.percent(60) { dice.pick(&CONSTRAINTS) } else { "" };
        let mut part = format!("c{column} {kind}{constraint}");
        if !has_key && dice.percent(30) {
            has_key = true;
            let key = dice.pick(&[
                "INTEGER PRIMARY KEY",
                "INTEGER PRIMARY KEY AUTOINCREMENT",
                "INTEGER PRIMARY KEY DESC",
                "INT PRIMARY KEY",
                "TEXT PRIMARY KEY COLLATE NOCASE",
            ]);
            part = format!("c{column} {key}");
        }
        parts.push(part);
    }
    if dice.percent(25) {
        parts.push(format!(
            "{} AS (c0 || \"text\") STORED",
            identifier(&format!("{}s", dice.pick(&COLUMNS)))
        ));
    }
    if dice.percent(25) {
        parts.push(format!("{} TEXT AS (abs(c0)) VIRTUAL", identifier(dice.pick(&COLUMNS))));
    }
    if dice.percent(15) {
        parts.extend(["rowid".to_owned(), "oid TEXT DEFAULT 3".to_owned()]);
    }
    if dice.percent(20) {
        parts.push("UNIQUE (c0 COLLATE NOCASE DESC)".to_owned());
    }
    if !has_key && dice.percent(30) {
        has_key = true;
        parts.push("PRIMARY KEY (c0 DESC)".to_owned());
    }
    let mut options = Vec::new();
    if is_strict {
        options.push("STRICT");
    }
    if has_key && dice.percent(40) {
        options.push("WITHOUT ROWID");
    }
    format!(
        "CREATE TABLE {name}({}){}{}",
        parts.join(", "),
        options.join(", "),
        dice.pick(&["", "", " -- end"])
    )
}

/// A statement that creates an index, a view or a trigger, or changes the table.
fn other(dice: &mut Rng, number: usize, table: &str) -> String {
    match dice.index(16) {
        0 => format!(
            "CREATE INDEX \"i {number}\" ON {table}(c0 DESC, c0 COLLATE NOCASE) WHERE c0 > 'a' -- part"
        ),
        1 => format!("CREATE INDEX i{number} ON {table}(c0 || 'x', \"no column\")"),
        2 => format!("CREATE UNIQUE INDEX i{number} ON {table}(c0) WHERE \"c0\" = \"it's\""),
        3 => format!("CREATE VIEW v{number}(x) AS SELECT \"dq\" FROM {table} -- all"),
        4 => format!(
            "CREATE VIEW \"v'{number}\" AS WITH a AS (SELECT 1) SELECT * FROM a, {table} /* open"
        ),
        5 => format!("CREATE VIEW v{number} AS SELECT * FROM nowhere"),
        6 => format!(
            "CREATE TRIGGER tr{number} AFTER INSERT ON {table} WHEN new.c0 = \"x\" BEGIN UPDATE {table} SET c0 = \";\"; END -- x"
        ),
        7 => format!(
            "CREATE TRIGGER \"t\"\"r{number}\" BEFORE DELETE ON {table} BEGIN SELECT RAISE(IGNORE); END"
        ),
        8 => format!(
            "ALTER TABLE {table} ADD COLUMN {} DEFAULT 'new'",
            identifier(dice.pick(&COLUMNS))
        ),
        9 => format!("ALTER TABLE {table} ADD COLUMN \"dq\" CHECK (\"dq\" <> \"no\")"),
        10 => format!("ALTER TABLE {table} RENAME COLUMN c0 TO c9"),
        11 => format!("ALTER TABLE {table} RENAME TO moved{number}"),
        12 => format!("ALTER TABLE {table} DROP COLUMN c1"),
        13 => format!("DROP TABLE {table}"),
        14 => format!("CREATE TABLE copy{number} AS SELECT * FROM {table}"),
        _ => format!("INSERT INTO {table}(c0) VALUES({})", dice.pick(&VALUES)),
    }
}

fn virtual_table(dice: &mut Rng, number: usize, content: &str, sql: &mut Vec<String>) {
    let name = identifier(&format!("{} v{number}", dice.pick(&["ft", "f't", "using", "f\"t"])));
    let literal = crate::language::quote::literal(content.trim_matches('"'));
    match dice.index(8) {
        0..=2 => {
            let options = dice.pick(&[
                "",
                ", content=''",
                ", content='', contentless_delete=1",
                ", detail=none",
                ", detail=column, columnsize=0",
                ", tokenize='porter unicode61 remove_diacritics 2', prefix='2 3'",
                ", tokenize=\"trigram\"",
                ", content=EXTERNAL",
                ", content='nowhere', content_rowid='id'",
            ]);
            let options = options.replace("EXTERNAL", &literal);
            sql.push(format!(
                "CREATE VIRTUAL TABLE {name} USING fts5(c0, \"b c\" UNINDEXED{options})"
            ));
            texts(dice, &name, "c0, \"b c\"", sql);
            match dice.index(4) {
                0 => sql.push(format!("INSERT INTO {name}({name}) VALUES('optimize')")),
                1 => sql.push(format!("INSERT INTO {name}({name}, rank) VALUES('pgsz', 64)")),
                2 => sql.push(format!(
                    "CREATE VIRTUAL TABLE vocabulary{number} USING fts5vocab({name}, instance)"
                )),
                _ => {}
            }
        }
        3..=4 => {
            let options = dice.pick(&[
                "",
                ", content=\"\"",
                ", content=EXTERNAL",
                ", languageid=\"lang\"",
                ", matchinfo=fts3, order=desc",
                ", notindexed=b, prefix=\"2\"",
                ", tokenize=unicode61 \"tokenchars=-\"",
            ]);
            let options = options.replace("EXTERNAL", &literal);
            let module = dice.pick(&["fts4", "FTS4", "fts3"]);
            sql.push(format!("CREATE VIRTUAL TABLE {name} USING {module}(c0, b{options})"));
            texts(dice, &name, "c0, b", sql);
            sql.push(format!("CREATE VIRTUAL TABLE terms{number} USING fts4aux({name})"));
        }
        5..=6 => {
            let module = dice.pick(&["rtree", "rtree_i32"]);
            sql.push(format!(
                "CREATE VIRTUAL TABLE {name} USING {module}(id, x0, x1, y0, y1, +more TEXT)"
            ));
            for row in 0..dice.index(60) {
                sql.push(format!(
                    "INSERT INTO {name} VALUES({row}, {row}, {}, 1.5, 2.5, 'é')",
                    row + 3
                ));
            }
        }
        _ => {
            sql.push(format!("CREATE VIRTUAL TABLE {name} USING geopoly(a)"));
            sql.push(format!(
                "INSERT INTO {name}(_shape, a) VALUES('[[0,0],[1,0],[0.5,1],[0,0]]', 'triangle')"
            ));
        }
    }
}

fn texts(dice: &mut Rng, name: &str, columns: &str, sql: &mut Vec<String>) {
    for row in 0..dice.index(6) {
        let (first, second) = (dice.pick(&TEXTS), dice.pick(&TEXTS));
        sql.push(format!(
            "INSERT INTO {name}(rowid, {columns}) VALUES({}, {first}, {second})",
            row * 3 + 1
        ));
    }
    if dice.percent(40) {
        sql.push(format!("DELETE FROM {name} WHERE rowid = 4"));
    }
}

/// Everything in the database, and the results of some queries, as a text.
fn content(connection: &Connection) -> String {
    let mut dump =
        dump::logical_dump(connection).unwrap_or_else(|error| format!("no dump: {error}"));
    // An empty list of AUTOINCREMENT tables has no meaning.
    if dump.contains("rows sqlite_sequence\nrows ") || dump.ends_with("rows sqlite_sequence\n") {
        dump = dump.replace("rows sqlite_sequence\n", "");
        dump = dump.replace(
            "table sqlite_sequence sqlite_sequence CREATE TABLE sqlite_sequence(name,seq)\n",
            "",
        );
    }
    // The text format does not contain the estimates of the planner.
    if let Some(from) = dump.find("rows sqlite_stat4\n") {
        let to = dump[from + 1..].find("\nrows ").map_or(dump.len(), |length| from + length + 2);
        dump.replace_range(from..to, "");
    }
    // It also changes the quotes of strings in definitions, and removes a comment at their end.
    let mut requote = connection.prepare_requoting().unwrap();
    let definitions =
        "SELECT sql FROM sqlite_schema WHERE sql NOT NULL AND sql NOT LIKE 'create virtual%'";
    for sql in connection.query_texts(definitions).unwrap() {
        requote.bind(1, ValueRef::Text(sql.as_bytes())).unwrap();
        let requoted = match requote.step() {
            Ok(Step::Row) => String::from_utf8(requote.column_bytes(0).to_vec()).unwrap(),
            _ => sql.clone(),
        };
        dump = dump.replace(&sql, requoted.trim_end().trim_end_matches("*/"));
        requote.reset();
    }
    let mut names = shadow::Names::read(connection).unwrap();
    names.virtual_tables.sort();
    let mut queries = vec!["PRAGMA integrity_check".to_owned()];
    for table in &names.virtual_tables {
        let table = identifier(table);
        queries.push(format!("SELECT * FROM {table}"));
        queries.push(format!("SELECT rowid FROM {table}"));
        queries.push(format!("SELECT * FROM {table} WHERE x0 > 10 AND x1 < 20"));
        for word in WORDS {
            queries.push(format!("SELECT rowid FROM {table} WHERE {table} MATCH '{word}'"));
            queries.push(format!("SELECT rowid, rank FROM {table}('{word}')"));
        }
    }
    for query in queries {
        writeln!(dump, "{query}: {:?}", result_of(connection, &query)).unwrap();
    }
    dump
}

fn result_of(connection: &Connection, query: &str) -> Result<Vec<String>, String> {
    let (statement, _) = connection.prepare(query).map_err(|error| error.text)?;
    let mut statement = statement.unwrap();
    let mut rows = Vec::new();
    while statement.step().map_err(|error| error.text)? == Step::Row {
        let row: Vec<_> = (0..statement.column_count())
            .map(|column| statement.column(column).to_owned())
            .collect();
        rows.push(format!("{row:?}"));
    }
    Ok(rows)
}

fn backup(node: &Node, format: Format) -> Result<Vec<u8>, String> {
    let options = BackupOptions { format, compress: false };
    let mut bytes = Vec::new();
    let backup = Backup::open(&node.scratch.file(), &options, Arc::new(|| Ok(())))
        .map_err(|fatal| fatal.text)?;
    backup.write_to(&mut bytes).map_err(|error| error.to_string())?;
    Ok(bytes)
}

fn script(sql: &str) -> Action {
    let statements = vec![Statement { sql: sql.to_owned(), parameters: Vec::new() }];
    Action::Script(Request { statements, ..Request::default() })
}

/// Fails with the first difference, if there is one.
fn differs(what: &str, expected: &str, found: &str) -> Result<(), String> {
    let (mut expected_lines, mut found_lines) = (expected.lines(), found.lines());
    loop {
        match (expected_lines.next(), found_lines.next()) {
            (None, None) => return Ok(()),
            (one, other) if one == other => {}
            (one, other) => return Err(format!("{what}:\n  {one:?}\n  {other:?}")),
        }
    }
}

fn check(sql: &[String]) -> Result<(), String> {
    let mut node = Node::new();
    for sql in sql {
        node.apply(execute(&[sql]));
    }
    let expected = content(node.writer().connection());
    for format in [Format::Wal, Format::Delete, Format::Vacuumed] {
        let file = backup(&node, format.clone()).map_err(|text| format!("{format:?}: {text}"))?;
        let mut other = Node::new();
        for action in
            entries_if_fit(1, &file).map_err(|text| format!("{format:?} is refused: {text}"))?
        {
            other.apply(action);
        }
        differs(&format!("{format:?}"), &expected, &content(other.writer().connection()))?;
    }
    let text = backup(&node, Format::Text { tables: Vec::new() })?;
    let text = String::from_utf8(text).map_err(|error| error.to_string())?;
    let plain = Connection::open(Path::new(":memory:"), Access::ReadWrite, None).unwrap();
    plain.use_old_results(node.writer().connection().has_old_results());
    plain.execute(&text).map_err(|error| format!("SQLite refuses the text: {error}\n{text}"))?;
    differs("text in SQLite", &expected, &content(&plain))?;
    let mut other = Node::new();
    let result = show(&other.apply(script(&text))).join("|");
    if result.contains("error") {
        return Err(format!("the text is refused: {result}\n{text}"));
    }
    differs("text", &expected, &content(other.writer().connection()))?;
    let again = backup(&other, Format::Text { tables: Vec::new() })?;
    differs("text of the text", &text, &String::from_utf8_lossy(&again))
}

#[test]
fn every_format_restores_any_database() {
    let first = std::env::var("FERROLITE_SAMPLE").ok().map(|seed| seed.parse::<u64>().unwrap());
    for seed in first.map_or(0..SAMPLES, |seed| seed..seed + 1) {
        let mut sql = sample(&mut Rng::new(seed));
        let Err(mut found) = check(&sql) else { continue };
        let mut at = sql.len();
        while at > 0 {
            at -= 1;
            let removed = sql.remove(at);
            match check(&sql) {
                Err(text) => found = text,
                Ok(()) => sql.insert(at, removed),
            }
        }
        panic!("sample {seed}: {found}\n\nmade by:\n{}", sql.join(";\n"));
    }
}

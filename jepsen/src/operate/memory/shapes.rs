//! The SQL of each shape. A shape is a query with two columns, which a write inserts into a table
//! of its own. So the rows of that table tell how often the write was applied.

use super::step::{Shape, Verb, Work};
use std::fmt::Write;

/// A table with the row (1, 1).
pub(super) const ONE: &str = "CREATE TABLE one AS SELECT 1 AS a, 1 AS b";
const LIST_BYTES: usize = 16 << 10;
const ROW_BYTES: usize = 128;
const LARGE_ROW_BYTES: usize = 4 << 20;

#[derive(Clone)]
pub(super) struct Statement {
    /// It has nothing that JSON would escape, and neither have the parameters.
    pub(super) sql: String,
    pub(super) parameters: Vec<String>,
}

pub(super) struct Program {
    /// Requests that come first, with one statement each.
    pub(super) setup: Vec<String>,
    pub(super) statements: Vec<Statement>,
    /// How many rows the statements read or insert together.
    pub(super) rows: usize,
}

impl From<String> for Statement {
    fn from(sql: String) -> Statement {
        Statement { sql, parameters: Vec::new() }
    }
}

/// Items with numbers from 1 on, until they have so many bytes. Returns their count too.
fn list(
    bytes: usize,
    separator: char,
    item: impl Fn(&mut String, usize) -> std::fmt::Result,
) -> (String, usize) {
    let (mut text, mut count) = (String::with_capacity(bytes + 64), 0);
    while text.len() < bytes {
        count += 1;
        item(&mut text, count).expect("a string takes any text");
        text.push(separator);
    }
    text.pop();
    (text, count)
}

fn pairs(bytes: usize) -> (String, usize) {
    list(bytes, ',', |text, i| write!(text, "({i},{})", i % 100))
}

fn numbers(bytes: usize) -> String {
    list(bytes, ',', |text, i| write!(text, "{i}")).0
}

/// A text of about so many bytes that differs for each `i`.
fn filler(bytes: usize) -> String {
    format!("(i * 7919 % 10007) || hex(zeroblob({})) || i", bytes / 2)
}

/// A query with the columns `i` and `t`.
fn generated(rows: usize, text: &str) -> String {
    format!(
        "WITH g(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM g LIMIT {rows}) \
         SELECT i, {text} AS t FROM g"
    )
}

/// The count and the length of the rows of a shape that consists of texts.
pub(super) fn layout(shape: Shape, bytes: usize) -> (usize, usize) {
    let each = match shape {
        Shape::Value => bytes,
        Shape::LargeRows | Shape::LargeSort => LARGE_ROW_BYTES.min(bytes),
        Shape::Rows => ROW_BYTES,
        _ => 1024,
    };
    (bytes / each, each)
}

/// A query whose result has so many bytes.
pub(super) fn rows(bytes: usize) -> String {
    generated(bytes / ROW_BYTES, &filler(ROW_BYTES - 16))
}

pub(super) fn program(work: Work, table: &str) -> Program {
    let bytes = work.size.bytes();
    let (count, each) = layout(work.shape, bytes);
    let texts = generated(count, &filler(each));
    let plain = |sql: String, rows| (Statement::from(sql), rows, 1);
    let single = |sql: String| plain(sql, 1);
    let bound = |sql: &str, text| (Statement { sql: sql.into(), parameters: vec![text] }, 1, 1);
    let (mut statement, rows, times) = match work.shape {
        Shape::Values => {
            let (text, rows) = pairs(bytes);
            plain(format!("VALUES{text}"), rows)
        }
        // SQLite takes quadratic time for many constant expressions, so these shapes have none.
        Shape::Expressions => {
            let (text, rows) = list(bytes, ',', |text, i| write!(text, "({i},random()%2)"));
            plain(format!("VALUES{text}"), rows)
        }
        Shape::Keys => single(format!("SELECT * FROM one WHERE (a, b) IN ({})", pairs(bytes).0)),
        Shape::Ids => single(format!("SELECT * FROM one WHERE a IN ({})", numbers(bytes))),
        Shape::Cases => {
            let (text, _) = list(bytes, ' ', |text, i| write!(text, "WHEN b THEN {i}"));
            single(format!("SELECT a, CASE a {text} END FROM one"))
        }
        Shape::Statements => ("VALUES(1, 'one of many')".to_owned().into(), 1, bytes / 48),
        Shape::Lists => {
            let sql = format!("SELECT * FROM one WHERE (a, b) IN ({})", pairs(LIST_BYTES).0);
            (sql.into(), 1, bytes.div_ceil(LIST_BYTES))
        }
        Shape::Parameters => {
            let sql = format!("VALUES{}", ["(?,?)"; 100].join(","));
            (Statement { sql, parameters: vec!["p".into(); 200] }, 100, bytes.div_ceil(1400))
        }
        Shape::Literal => single(format!("SELECT 1, '{}'", "x".repeat(bytes))),
        Shape::Value => bound("SELECT 1, ?", "x".repeat(bytes)),
        Shape::Document => {
            bound("SELECT count(*), max(atom) FROM json_tree(?)", format!("[{}]", numbers(bytes)))
        }
        Shape::Words => bound("SELECT 1, ?", list(bytes, ' ', |text, i| write!(text, "w{i}")).0),
        Shape::Rows | Shape::LargeRows => plain(texts, count),
        Shape::Cells => plain(generated(bytes / 16, "i % 10"), bytes / 16),
        Shape::Json => single(format!("SELECT 1, json_group_array(t) FROM ({texts})")),
        Shape::Concat => {
            // Each of the aggregates stays below the limit of a value for longer.
            let parts =
                (0..32).map(|k| format!("length(group_concat(t) FILTER (WHERE i % 32 = {k}))"));
            single(format!("SELECT 1, {} FROM ({texts})", Vec::from_iter(parts).join(" + ")))
        }
        Shape::Sort | Shape::LargeSort => single(format!(
            "SELECT count(*), max(n) FROM (SELECT sum(i) n FROM ({texts}) GROUP BY t)"
        )),
        Shape::Window => single(format!(
            "SELECT count(*), max(length(m)) FROM \
             (SELECT max(t) OVER (ORDER BY i ROWS {count} PRECEDING) m FROM ({texts}))"
        )),
        Shape::Recursion => single(format!(
            "WITH r(i, t) AS (SELECT 1, '' UNION SELECT i + 1, {} FROM r LIMIT {count}) \
             SELECT count(*), max(i) FROM r",
            filler(each)
        )),
        Shape::Arguments => single(format!("SELECT a, length(max({})) FROM one", hundred(bytes))),
        Shape::Columns => single(format!("SELECT {} FROM one", hundred(bytes))),
        // SQLite flattens the subqueries, and each doubles the expression.
        Shape::Nesting => {
            single((0..depth(bytes) + 5).fold("SELECT * FROM one".into(), |inner, _| {
                format!("SELECT a | a AS a, b FROM ({inner})")
            }))
        }
        Shape::Updates => single("VALUES(1, 1)".into()),
        Shape::Views => single(format!("SELECT count(*), max(b) FROM {table}_{}", depth(bytes))),
        Shape::Triggers => single("VALUES(1, 1)".into()),
        Shape::Cascade => single(format!("SELECT 1, hex(zeroblob({}))", bytes / 200)),
    };
    if work.verb != Verb::Read {
        statement.sql.insert_str(0, &format!("INSERT INTO {table} "));
    }
    if work.verb == Verb::Return {
        statement.sql.push_str(" RETURNING *");
    }
    let setup = setup(work.shape, bytes, table);
    let mut statements = vec![statement; times];
    if work.shape == Shape::Lists {
        // A cache of statements cannot share them.
        for (at, statement) in statements.iter_mut().enumerate() {
            statement.sql += &format!(" /* {at} */");
        }
    }
    Program { setup, statements, rows: rows * times }
}

/// A list of 100 expressions whose values have so many bytes together.
fn hundred(bytes: usize) -> String {
    Vec::from_iter((0..100).map(|k| format!("hex(zeroblob({} + a)) || {k}", bytes / 200)))
        .join(", ")
}

/// How often a view of 4 KiB must be doubled.
fn depth(bytes: usize) -> u32 {
    (bytes >> 12).max(1).ilog2()
}

fn setup(shape: Shape, bytes: usize, table: &str) -> Vec<String> {
    let trigger = |name: usize, body: &str| {
        format!("CREATE TRIGGER {table}_t{name} AFTER INSERT ON {table} BEGIN {body}; END")
    };
    let mut all = vec![format!("CREATE TABLE {table}(a, b)")];
    match shape {
        Shape::Words => all.extend([
            format!("CREATE VIRTUAL TABLE {table}_text USING fts5(b)"),
            trigger(0, &format!("INSERT INTO {table}_text VALUES(new.b)")),
        ]),
        Shape::Views => {
            let ids = numbers(4096);
            all.push(format!("CREATE VIEW {table}_0 AS SELECT * FROM one WHERE a IN ({ids})"));
            all.extend((0..depth(bytes)).map(|at| {
                let half = format!("SELECT * FROM {table}_{at}");
                format!("CREATE VIEW {table}_{} AS {half} UNION ALL {half}", at + 1)
            }));
        }
        Shape::Triggers => {
            let body = format!("SELECT 1 WHERE new.a IN ({})", numbers(bytes.min(256 << 10)));
            all.extend((0..bytes.div_ceil(256 << 10)).map(|at| trigger(at, &body)));
        }
        // One short statement changes many large rows.
        Shape::Updates => {
            let (count, each) = layout(Shape::LargeRows, bytes);
            all.extend([
                format!("CREATE TABLE {table}_old AS {}", generated(count, &filler(each))),
                trigger(0, &format!("UPDATE {table}_old SET t = t || 'x'")),
            ]);
        }
        // Each of 100 nested triggers has its own copy of the value.
        Shape::Cascade => {
            let pass = |to| format!("INSERT INTO {table}_{to} VALUES(new.b || 'x')");
            let level = |at: usize| {
                let body = if at < 99 { pass(at + 1) } else { "SELECT 1".into() };
                format!(
                    "CREATE VIEW {table}_{at} AS SELECT b FROM one; CREATE TRIGGER {table}_i{at} \
                     INSTEAD OF INSERT ON {table}_{at} BEGIN {body}; END"
                )
            };
            all.extend([Vec::from_iter((0..100).map(level)).join("; "), trigger(0, &pass(0))]);
        }
        _ => {}
    }
    all
}

/// Requests that make so many tables of 16 columns, each with an index.
pub(super) fn schema(tables: usize, prefix: &str) -> Vec<String> {
    let columns = Vec::from_iter((0..15).map(|at| format!("column_{at} TEXT NOT NULL DEFAULT ''")));
    let table = |at| {
        format!(
            "CREATE TABLE {prefix}_{at}(id INTEGER PRIMARY KEY, {}); \
             CREATE INDEX {prefix}_i{at} ON {prefix}_{at}(column_1)",
            columns.join(", ")
        )
    };
    Vec::from_iter((0..tables).map(table)).chunks(250).map(|part| part.join("; ")).collect()
}

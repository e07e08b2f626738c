//! Notes SQL that takes long (`-slow-ms`), for `node::slow_log`.
//!
//! The threads that run SQL only read an atomic number while this is off. They never wait: if
//! more is slow than can be logged, the rest is counted.

use crate::language::split;
use crate::language::tokens::{Token, pieces};
use crate::read::pool::{ReadError, Readers};
use crate::table_info;
use crossbeam_channel::{Receiver, Sender, bounded};
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{SqliteError, Step};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Notes that wait to be logged. More are only counted.
const NOTES_MAX: usize = 16;
/// The part of a longer text that is noted.
const SQL_BYTES_MAX: usize = 16 * 1024;

/// 0: nothing is noted.
static LIMIT_MS: AtomicU64 = AtomicU64::new(0);
static NOTES: Mutex<Option<Sender<SlowSql>>> = Mutex::new(None);
static LEFT_OUT: AtomicU64 = AtomicU64::new(0);

/// A string of SQL that took long.
pub struct SlowSql {
    /// As the client sent it, with its values.
    pub sql: String,
    pub took: Duration,
    pub is_write: bool,
}

/// Notes what takes longer than `limit` from now on, until [`stop`] is called. That closes the
/// channel.
pub fn watch(limit: Duration) -> Receiver<SlowSql> {
    let (tx, rx) = bounded(NOTES_MAX);
    *NOTES.lock() = Some(tx);
    LIMIT_MS.store(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    rx
}

pub fn stop() {
    LIMIT_MS.store(0, Ordering::Relaxed);
    *NOTES.lock() = None;
}

/// How many slow strings were not noted since the last call.
pub fn take_left_out() -> u64 {
    LEFT_OUT.swap(0, Ordering::Relaxed)
}

thread_local! {
    /// What this thread runs is no client's statement.
    pub(crate) static IS_MUTED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Runs `run`, which runs `sql`, and notes it if it takes long.
pub(crate) fn watched<T>(sql: &str, is_write: bool, run: impl FnOnce() -> T) -> T {
    let limit_ms = LIMIT_MS.load(Ordering::Relaxed);
    if limit_ms == 0 || IS_MUTED.get() {
        return run();
    }
    let began = Instant::now();
    let result = run();
    let took = began.elapsed();
    if took >= Duration::from_millis(limit_ms) {
        note(sql, took, is_write);
    }
    result
}

fn note(sql: &str, took: Duration, is_write: bool) {
    let sql = beginning(sql, SQL_BYTES_MAX).to_owned();
    let notes = NOTES.lock();
    if notes.as_ref().is_some_and(|tx| tx.try_send(SlowSql { sql, took, is_write }).is_err()) {
        LEFT_OUT.fetch_add(1, Ordering::Relaxed);
    }
}

impl Readers {
    /// How SQLite would run the statements of `sql` now: a text for each step of the plan. Blocks
    /// for a connection of the pool.
    pub fn plan(&self, sql: &str) -> Result<Vec<String>, ReadError> {
        self.ask(|connection| {
            let mut steps = Vec::new();
            for statement in split::each(sql) {
                let (prepared, _) =
                    connection.prepare(&format!("EXPLAIN QUERY PLAN {statement}"))?;
                let Some(mut prepared) = prepared else { continue };
                while prepared.step()? == Step::Row {
                    if let ValueRef::Text(step) = prepared.column(3) {
                        steps.push(String::from_utf8_lossy(step).into_owned());
                    }
                }
            }
            Ok::<_, SqliteError>(steps)
        })
    }

    /// The names of all tables, indexes and columns, in lower case.
    pub fn names(&self) -> Result<HashSet<String>, ReadError> {
        self.ask_for_report(|connection| {
            let mut names = connection.query_texts("SELECT name FROM sqlite_schema")?;
            let tables = "SELECT name FROM sqlite_schema WHERE type IN ('table', 'view')";
            for table in connection.query_texts(tables)? {
                let columns = table_info::columns(connection, &table)?;
                names.extend(columns.into_iter().map(|column| column.name));
            }
            Ok(names.into_iter().map(|name| name.to_ascii_lowercase()).collect())
        })
    }
}

/// The SQL in one line, without comments, with `?` instead of every value. SQLite takes a text
/// in double quotes for a value if no column has this name; so only those in `names` stay.
pub fn without_values(sql: &str, names: &HashSet<String>) -> String {
    let mut out = String::with_capacity(sql.len());
    let mut rest = sql;
    while let Some((token, mut text)) = pieces(rest).next() {
        out.push_str(match token {
            None if out.is_empty() => "",
            None => " ",
            Some(Token::Word("x" | "X")) if rest[1..].starts_with('\'') => "",
            Some(Token::Quoted(_)) if text.starts_with('\'') => "?",
            Some(Token::Quoted(name)) if text.starts_with('"') => {
                if names.contains(&name.to_lowercase()) { text } else { "?" }
            }
            _ if matches!(rest.as_bytes(), [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..]) => {
                text = &rest[..number_bytes(rest)];
                "?"
            }
            _ => text,
        });
        rest = &rest[text.len()..];
    }
    out.truncate(out.trim_end().len());
    out
}

/// The first characters of a text, in at most `bytes_max` bytes.
pub fn beginning(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

/// The length of a number: `12`, `.5`, `1.5e-3`, `0xff`.
fn number_bytes(text: &str) -> usize {
    let mut before = ' ';
    let is_hex = text.len() > 1 && text[1..].starts_with(['x', 'X']);
    let ends = |c: char| {
        let sign = !is_hex && matches!(before, 'e' | 'E') && matches!(c, '+' | '-');
        before = c;
        !(c.is_ascii_alphanumeric() || c == '.' || c == '_' || sign)
    };
    text.find(ends).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_stays_in_the_text() {
        let names = HashSet::from(["name".to_owned(), "t1".to_owned()]);
        for (sql, expected) in [
            ("SELECT * FROM t1 WHERE a = 'it''s' AND b=12", "SELECT * FROM t1 WHERE a = ? AND b=?"),
            ("VALUES(1.5e-3, .5, -7, 0xFF, x'00ff', 1_000)", "VALUES(?, ?, -?, ?, ?, ?)"),
            ("SELECT \"Name\", \"a secret\" FROM \"t1\"", "SELECT \"Name\", ? FROM \"t1\""),
            ("  SELECT -- secret\n  a2/* secret */ ,b\tFROM [a 1];", "SELECT a2 ,b FROM [a 1];"),
            ("INSERT INTO t1 VALUES(?1, :n2, 'öffne", "INSERT INTO t1 VALUES(??, :n2, ?"),
            ("SELECT t1.name+1 FROM t1", "SELECT t1.name+? FROM t1"),
        ] {
            assert_eq!(without_values(sql, &names), expected);
        }
    }
}

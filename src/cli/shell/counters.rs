//! `last_insert_rowid()`, `changes()` and `total_changes()` between statements. A node forgets them
//! after each request, so the shell begins a transaction with the first two when they are needed.

use super::results::{Done, Value};
use super::session::Session;
use anyhow::{Result, ensure};
use ferrolite_sql::language::split;
use ferrolite_sql::language::tokens::{Token, Tokens, begins_with, mentions};
use ferrolite_sql::session::kind::{self, Kind};

const NAMES: [&str; 3] = ["last_insert_rowid", "changes", "total_changes"];
/// Asks for the counters where the results of the writes do not tell them.
pub const QUERY: &str = "SELECT last_insert_rowid(), changes()";

/// The values of `NAMES`. `None`: it is unknown.
#[derive(Clone, Copy)]
pub struct Counters([Option<i64>; 3]);

impl Counters {
    pub const NEW: Counters = Counters([Some(0); 3]);
    pub const UNKNOWN: Counters = Counters([None; 3]);

    fn carried(self) -> impl Iterator<Item = (&'static str, i64)> {
        NAMES.into_iter().zip(self.0).filter_map(|(name, it)| Some((name, it.filter(|n| *n != 0)?)))
    }

    /// The end of the query string that begins a transaction with them.
    pub fn parameters(self) -> String {
        self.carried().map(|(name, value)| format!("&pragma={name}:{value}")).collect()
    }

    /// Whether these statements may see a value that a plain request lacks.
    pub fn are_needed(self, texts: &[&str]) -> bool {
        self.carried().any(|(name, _)| texts.iter().any(|sql| calls(sql, name)))
    }

    /// What a plain request knows of them.
    pub fn in_request(self) -> Counters {
        Counters(self.0.map(|it| it.filter(|value| *value == 0)))
    }

    /// Fails if a statement calls for an unknown value. The result tells only what is known after
    /// them, within their transaction.
    pub fn check(mut self, texts: &[&str]) -> Result<Counters> {
        if !self.0.contains(&None) {
            return Ok(self);
        }
        for sql in texts.iter().flat_map(|sql| split::each(sql)) {
            for (name, value) in NAMES.into_iter().zip(self.0) {
                ensure!(
                    value.is_some() || !calls(sql, name),
                    "{name}() cannot see the earlier write here: put both statements between \
                     BEGIN and COMMIT, or use RETURNING"
                );
            }
            if kind::inserts(sql) {
                self = self.after_insert();
            } else if changes_rows(sql) {
                self.0[1] = Some(0);
            }
        }
        Ok(self)
    }

    /// What is known within a transaction that has inserted rows.
    pub fn after_insert(self) -> Counters {
        Counters([Some(0), Some(0), self.0[2]])
    }

    /// Takes the result of a statement, or of a line with several.
    pub fn note(&mut self, sql: &str, done: &Done) {
        if !split::each(sql).any(changes_rows) {
            return;
        }
        let [rowid, changes, total] = &mut self.0;
        // A statement that fails may have written rows, and a line has only its last result.
        let is_told = !done.is_read && done.error.is_none() && split::each(sql).nth(1).is_none();
        (*changes, *total) = (is_told.then_some(done.rows_affected), None);
        if !is_told && split::each(sql).any(kind::inserts) {
            *rowid = None;
        } else if done.last_insert_id != 0 && done.rows_affected > 0 {
            // In rqlite, other writes repeat the id of some earlier insert.
            *rowid = split::each(sql).any(kind::inserts).then_some(done.last_insert_id).or(*rowid);
        }
    }

    /// Takes the row of [`QUERY`]. Its rowid is 0 if nothing was inserted since `before`.
    pub fn learn(&mut self, row: &[Value], before: Counters) {
        if let [Value::Number(rowid), Value::Number(changes)] = row {
            let rowid = if rowid == "0" { before.0[0] } else { rowid.parse().ok() };
            self.0 = [rowid, changes.parse().ok(), None];
        }
    }
}

impl Session {
    pub fn forget_counters(&mut self) {
        self.counters = Counters::UNKNOWN;
    }

    /// Asks the interactive transaction for them, before it ends.
    pub fn learn_counters(&mut self) {
        if self.open.is_some() && self.has_written {
            let before = std::mem::replace(&mut self.counters, Counters::UNKNOWN);
            for row in self.ask(&[QUERY], "").unwrap_or_default() {
                self.counters.learn(&row, before);
            }
            self.counters.0[1] = self.known.0[1].and(self.counters.0[1]);
        }
    }
}

pub fn changes_rows(sql: &str) -> bool {
    begins_with(sql, &["insert", "replace", "update", "delete", "with"]) && Kind::of(sql).writes()
}

/// Whether it calls the function now, for a value from before the statement. With nothing between
/// the parentheses, it cannot be a table of that name.
fn calls(sql: &str, function: &str) -> bool {
    if !mentions(sql, function) {
        return false;
    }
    let tokens = Vec::from_iter(Tokens::new(sql));
    let has = |word: &str| tokens.iter().any(|it| it.is(word));
    let is_copy = tokens.iter().take(3).any(|it| it.is("table")) && has("select");
    // The RETURNING clause of an INSERT sees the rowid of its own row, unless it updates one.
    let sets_it = function == NAMES[0] && kind::inserts(sql) && !has("update");
    let end = tokens.iter().position(|it| sets_it && it.is("returning")).unwrap_or(tokens.len());
    let is_call = |it: &[Token]| it[0].is(function) && it[1..] == ['(', ')'].map(Token::Symbol);
    (is_copy || !begins_with(sql, &["create", "alter", "explain"]))
        && tokens[..end].windows(3).any(is_call)
}

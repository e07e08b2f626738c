//! The PRAGMAs of a driver's stream that never reach SQLite: a node answers for its housekeeping
//! itself, and no connection of SQLite belongs to one stream. Pure; any thread.
//!
//! The applier does not use this module, so its answers belong to no feature level.

use super::pragma::{NOTHING, Rule, is_true, is_usual, rule};
use crate::language::pragma::Assignment;
use crate::language::tokens::{Token, begins_with};

/// A PRAGMA that the session answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamPragma {
    SetQueryOnly(bool),
    QueryOnly,
    /// SQLite's number means something only on one connection.
    DataVersion,
}

impl StreamPragma {
    pub fn of(sql: &str) -> Option<StreamPragma> {
        let (name, value) = name_and_value(sql)?;
        match (&*name, value) {
            ("query_only", Some(value)) => Some(StreamPragma::SetQueryOnly(is_true(&value))),
            ("query_only", None) => Some(StreamPragma::QueryOnly),
            ("data_version", _) => Some(StreamPragma::DataVersion),
            _ => None,
        }
    }
}

/// Whether it is `PRAGMA optimize`, which programs also send before they close a reader.
pub fn optimizes(sql: &str) -> bool {
    name_and_value(sql).is_some_and(|(name, _)| name == "optimize")
}

/// If this one PRAGMA is housekeeping: a statement without an effect, which responds as SQLite does
/// when it keeps its setting. The response is the same inside and outside of a transaction.
pub fn replacement(sql: &str) -> Option<&'static str> {
    let (name, value) = name_and_value(sql)?;
    Some(match (&*name, value.as_deref()) {
        ("wal_checkpoint", _) => "SELECT 0 AS busy, 0 AS log, 0 AS checkpointed",
        ("wal_autocheckpoint", _) => "SELECT 1000 AS wal_autocheckpoint",
        ("journal_mode", _) => "SELECT 'wal' AS journal_mode",
        ("journal_size_limit", _) => "SELECT -1 AS journal_size_limit",
        ("busy_timeout", _) => "SELECT 5000 AS timeout",
        ("mmap_size", _) => "SELECT 0 AS mmap_size",
        ("threads", _) => "SELECT 0 AS threads",
        ("soft_heap_limit", _) => "SELECT 0 AS soft_heap_limit",
        ("hard_heap_limit", _) => "SELECT 0 AS hard_heap_limit",
        // The log makes each commit as durable as FULL does.
        ("synchronous", None) => "SELECT 2 AS synchronous",
        ("locking_mode", Some(it)) if is_usual(&name, it) => "SELECT 'normal' AS locking_mode",
        ("secure_delete", Some(it)) if is_usual(&name, it) => "SELECT 0 AS secure_delete",
        ("synchronous" | "auto_vacuum", Some(_)) | ("temp_store_directory", _) => NOTHING,
        ("shrink_memory", _) => NOTHING,
        ("data_version", _) => return None,
        (_, Some(_)) if rule(&name) == Rule::Hint => NOTHING,
        _ => return None,
    })
}

/// `None`, unless the text is exactly one PRAGMA, of a schema that exists.
fn name_and_value(sql: &str) -> Option<(String, Option<String>)> {
    use Token::{Quoted, Symbol, Word};
    // Every statement of a driver comes here, and this needs no lexer.
    if !begins_with(sql, &["pragma"]) {
        return None;
    }
    let Assignment { schema, name, value } = Assignment::or_query(sql)?;
    let value = match value[..] {
        [] => None,
        [Word(text) | Quoted(text)] => Some(text.to_owned()),
        [Symbol('-'), Word(digits)] => Some(format!("-{digits}")),
        _ => return None,
    };
    let exists = |it: String| it.eq_ignore_ascii_case("main") || it.eq_ignore_ascii_case("temp");
    schema.is_none_or(exists).then_some((name, value))
}

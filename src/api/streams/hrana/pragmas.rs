//! Accepts the PRAGMAs with which programs open SQLite, if a node gives what they ask for or more.
//! They are replaced before they run or reach the log, so that `/db/*` keeps refusing them.

use ferrolite_sql::language::tokens::{Token, begins_with, statement_tokens};

/// Has no effect, and no result.
const NOTHING: &str = "PRAGMA fullfsync = 0";

/// Replaces such a PRAGMA by a statement that responds as SQLite does when it keeps its setting.
pub(super) fn replace_needless(sql: &mut String) {
    if let Some(replacement) = replacement(sql) {
        replacement.clone_into(sql);
    }
}

fn replacement(sql: &str) -> Option<&'static str> {
    if !begins_with(sql, &["pragma"]) {
        return None;
    }
    let mut tokens: Vec<_> = statement_tokens(sql).skip(1).collect();
    while tokens.pop_if(|last| *last == Token::Symbol(';')).is_some() {}
    let tokens = match &tokens[..] {
        [schema, Token::Symbol('.'), rest @ ..] if schema.name().eq_ignore_ascii_case("main") => {
            rest
        }
        all => all,
    };
    let ([name, Token::Symbol('='), value] | [name, Token::Symbol('('), value, Token::Symbol(')')]) =
        tokens
    else {
        return None;
    };
    match (&*name.name().to_ascii_lowercase(), &*value.name().to_ascii_lowercase()) {
        ("journal_mode", _) => Some("SELECT 'wal' AS journal_mode"),
        ("wal_autocheckpoint", _) => Some("PRAGMA wal_autocheckpoint"),
        ("synchronous", _) | ("query_only", "0" | "off" | "no" | "false") => Some(NOTHING),
        _ => None,
    }
}

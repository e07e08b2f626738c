//! Statements about a transaction that SQLite's grammar does not have.
//!
//! The shell takes `WORK` and `TRAN` after `BEGIN`, `COMMIT` and `ROLLBACK`, and ignores clauses
//! such as `ISOLATION LEVEL` and `READ ONLY`.

use ferrolite_base::text::script::after_comments;
use ferrolite_sql::language::tokens::pieces;
use ferrolite_sql::session::kind::Kind;

/// Clauses of other databases that the shell ignores. Every transaction is serializable.
const IGNORED: &str = "WORK|ISOLATION LEVEL|SERIALIZABLE|REPEATABLE READ|READ COMMITTED|\
                       READ UNCOMMITTED|READ ONLY|READ WRITE|NOT DEFERRABLE|DEFERRABLE|\
                       AND NO CHAIN|NO RELEASE";

/// SQLite's spelling of a statement such as `BEGIN WORK` or `COMMIT TRAN`.
pub(super) fn for_sqlite(sql: &str) -> Option<String> {
    if !is_invalid(sql, &["begin", "commit", "end", "rollback"]) {
        return None;
    }
    // Text from a web page may have no-break spaces.
    let sql = sql.replace(|c: char| c.is_whitespace() && !c.is_ascii(), " ").to_ascii_uppercase();
    let words: String = pieces(&sql)
        .filter(|it| it.0.is_some() && it.1 != ",")
        .flat_map(|it| [it.1, " "])
        .collect();
    let words = words.replacen(" TRAN ", " TRANSACTION ", 1);
    let sql = IGNORED.split('|').fold(words, |sql, it| sql.replace(&format!(" {it} "), " "));
    matches!(Kind::of(&sql), Kind::Control(_)).then_some(sql)
}

/// Whether it is meant to begin a transaction, and cannot.
pub(super) fn is_invalid_begin(sql: &str) -> bool {
    is_invalid(sql, &["begin", "savepoint"])
        // `start` alone is a common name of a column, and rqlite's shell runs each line by itself.
        || is_invalid(sql, &["start"]) && sql.to_ascii_lowercase().contains("tran")
}

fn is_invalid(sql: &str, verbs: &[&str]) -> bool {
    let first = after_comments(sql).split(|c: char| !c.is_alphanumeric() && c != '_').next();
    first.is_some_and(|first| verbs.iter().any(|verb| first.eq_ignore_ascii_case(verb)))
        && !matches!(Kind::of(sql), Kind::Control(_))
}

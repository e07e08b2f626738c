//! Recognizes files that `curl -d @FILE` has damaged: it removes line ends and zeros. Pure; any
//! thread.

use crate::language::tokens::Tokens;

/// Advice for the client.
pub const ADVICE: &str =
    "curl -d takes ends of lines and zeros out of a file: send it with --data-binary @FILE";

/// Whether this is the start of a database without its zeros.
pub fn is_joined_database(start: &[u8]) -> bool {
    const MAGIC: &[u8] = b"SQLite format 3";
    start.starts_with(MAGIC) && start.get(MAGIC.len()).is_some_and(|byte| *byte != 0)
}

/// Whether this is a file of SQL without its line ends. A comment then swallows everything after
/// it, and texts of several lines have changed.
pub fn is_joined_text(sql: &str) -> bool {
    /// The start of `.dump` files and of our own backups, which put each statement on a line.
    const BACKUP: &str = "PRAGMA foreign_keys=OFF;BEGIN TRANSACTION;";
    if sql.contains('\n') {
        return false;
    }
    if sql.starts_with(BACKUP) {
        return true;
    }
    if !sql.contains("--") {
        return false;
    }
    let mut tokens = Tokens::new(sql);
    let mut behind_last = sql;
    while tokens.next().is_some() {
        behind_last = tokens.rest();
    }
    while let Some((_, rest)) =
        behind_last.trim_start().strip_prefix("/*").and_then(|rest| rest.split_once("*/"))
    {
        behind_last = rest;
    }
    behind_last.trim_start().strip_prefix("--").is_some_and(|comment| comment.contains(';'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_curl_has_joined_are_recognised() {
        for sql in [
            "-- a dumpCREATE TABLE t(x);INSERT INTO t VALUES(1);",
            "CREATE TABLE t(x); -- a tableINSERT INTO t VALUES(1);",
            "/* c */ -- x;",
            "PRAGMA foreign_keys=OFF;BEGIN TRANSACTION;CREATE TABLE t(x);COMMIT;",
        ] {
            assert!(is_joined_text(sql), "{sql}");
            assert!(!is_joined_text(&format!("{sql}\n")), "{sql}");
        }
        for sql in [
            "",
            "-- nothing",
            "INSERT INTO t VALUES(1); -- one",
            "INSERT INTO t VALUES('-- ;')",
            "SELECT 1 /* -- ; */",
            "PRAGMA foreign_keys=OFF; BEGIN TRANSACTION; COMMIT",
        ] {
            assert!(!is_joined_text(sql), "{sql}");
        }
        assert!(is_joined_database(b"SQLite format 3\x10@  "));
        assert!(
            !is_joined_database(b"SQLite format 3\0") && !is_joined_database(b"SQLite format 3")
        );
    }
}

//! Tells Ferrolite's own refusals from the errors that SQLite gives too. Pure functions.
//!
//! A client that goes on after the errors which it expects of SQLite must stop at a refusal. An
//! entry's outcome stores only texts, so the code is added when the response is written.

use super::advice;
use crate::policy::{authorizer, shadow};
use crate::{TEXT_NO_KEYS, TEXT_NO_SPACE, TEXT_READ_CANCELLED};
use ferrolite_base::command::outcome::is_foreign_key_failure;
use ferrolite_base::command::strict;

/// The member that follows `error` in the result of a refused statement.
pub const MEMBER: &str = r#","code":"REFUSED""#;

/// How refusals begin.
const STARTS: &[&str] = &[
    // What no client may do.
    authorizer::TEXT_ATTACH,
    authorizer::TEXT_PARENT,
    authorizer::TEXT_PRAGMA,
    authorizer::TEXT_RESERVED,
    authorizer::TEXT_TRANSACTION,
    authorizer::TEXT_VACUUM_INTO,
    shadow::TEXT_SHADOW,
    "a statement that names sqlite_schema",
    "access to ",
    "an index or a foreign key on a table that belongs",
    "attempt to change database",
    "authorization denied",
    "cannot alter column ",
    "cannot create triggers on shadow tables",
    "not authorized",
    "not enough args",
    "permission denied",
    "this form of the statement",
    "this needs feature level",
    "too many columns of the same name",
    // What would be lost with a request or transaction.
    "PRAGMA ",
    "a transaction of reads ",
    "cannot commit: ",
    "nothing was written: ",
    "temporary tables",
    "the request ends within a transaction",
    "the temporary ",
    // Limits, and the state of the cluster.
    TEXT_NO_KEYS,
    TEXT_NO_SPACE,
    TEXT_READ_CANCELLED,
    "another load has begun",
    "context deadline exceeded",
    "database is locked",
    "database or disk is full",
    "execute timeout",
    "not enough free space",
    "not executed: ",
    "outcome unknown",
    "result larger than",
    "the disk ",
    "the file did not arrive",
    "the idempotency key was used",
    "the largest rowid",
    "the node is ",
    "the parameters need",
    "the read ",
    "the request was ",
    "the results before it",
    "the rows were dropped",
    "the statement needs too much memory",
    "the statement was cancelled",
    "the transaction is rolled back",
    "the write was ",
    "too many savepoints",
];

/// The parts that mark a refusal which begins with a name, or with an error of SQLite.
const PARTS: &[&str] = &[
    " comes from an extension that",
    " would delete or change rows of ",
    ". Cannot commit: rows of ",
    ". Start the nodes with -fk",
    "holds text that is not valid UTF-8",
    "with its own name",
];

/// The tables, collations and families of functions that the program `sqlite3` adds to SQLite, and
/// a node lacks.
const ADDITIONS: &[&str] = &[
    "base64",
    "base85",
    "bytecode",
    "completion",
    "decimal",
    "edit",
    "fsdir",
    "generate_series",
    "ieee754",
    "load_extension",
    "lsmode",
    "readfile",
    "regexpi",
    "sha1",
    "sha3",
    "soundex",
    "sqlar_",
    "sqlite_dbdata",
    "sqlite_dbpage",
    "sqlite_dbptr",
    "sqlite_stmt",
    "tables_used",
    "uint",
    "usleep",
    "writefile",
    "zipfile",
];

/// Whether SQLite would not have given this error of a statement.
pub fn is_own(error: &str) -> bool {
    !strict::is_consequence(error)
        && (STARTS.iter().any(|start| error.starts_with(start))
            || PARTS.iter().any(|part| error.contains(part))
            || advice::with_limit(error).len() > error.len()
            || advice::limit_behind(error).is_some()
            || depends_on_build(&error.to_ascii_lowercase()))
}

/// Whether SQLite gives this error only with our options.
fn depends_on_build(error: &str) -> bool {
    let missing = error.strip_prefix("no such ").and_then(|it| it.split_once(": "));
    let is_addition = |(kind, name): (&str, &str)| {
        let name = name.trim_start_matches("main.");
        // Users choose the names of tables, which may begin with anything.
        let fits = |it: &&str| name == *it || kind == "function" && name.starts_with(it);
        kind != "column" && ADDITIONS.iter().any(fits)
    };
    let is_shadow = error.starts_with("table ") && !error.starts_with("table sqlite_");
    missing.is_some_and(is_addition)
        || is_shadow && error.contains(" may not be ")
        // Some builds take these clauses in DELETE and UPDATE.
        || ["near \"limit\"", "near \"order\""].iter().any(|it| error.starts_with(it))
}

/// The same for the error of a whole request or a COMMIT, which SQLite gives only for foreign keys.
pub fn is_own_at_end(error: &str) -> bool {
    !is_foreign_key_failure(error) || is_own(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_sqlite_would_accept_is_a_refusal() {
        for error in [
            authorizer::TEXT_LIST,
            authorizer::TEXT_PHYSICAL,
            authorizer::TEXT_TEMP,
            crate::TEXT_MEMORY,
            crate::TEXT_READ_MEMORY,
            crate::TEXT_TOO_LARGE,
            &crate::limits::result_too_large(1),
            &crate::session::overlays::cancelled().message,
            "query timeout",
            "string or blob too big",
            "no such table: main.generate_series",
            "no such function: DECIMAL_ADD",
            "no such collation sequence: uint",
            "not enough args to execute query: want 1 got 0",
            "table f_data may not be modified",
            "near \"LIMIT\": syntax error",
        ] {
            assert!(is_own(error), "{error}");
        }
        for error in [
            "no such table: sqlite_sequence",
            "no such function: nope",
            "no such table: editors",
            "table sqlite_master may not be modified",
            "UNIQUE constraint failed: t.a",
            "cannot commit - no transaction is active",
            "whatever a trigger raises",
            &strict::not_stored("the column would be filled with its own name"),
        ] {
            assert!(!is_own(error), "{error}");
        }
        assert!(is_own_at_end("leader not found"));
        assert!(!is_own_at_end("FOREIGN KEY constraint failed"));
    }
}

//! Keeps a script from destroying rows after a write that has failed here, but not in SQLite. The
//! script may rely on that write, as a DROP TABLE does on the copy before it. The session reports
//! each input and each error.

use super::steps::{self, Action};
use ferrolite_sql::language::split;
use ferrolite_sql::language::tokens::{Token, Tokens, begins_with};
use ferrolite_sql::session::kind::{Control, Kind};

/// Parts of the errors that a script also gets in `sqlite3`. The API has no codes for them, and an
/// unknown error must count as a refusal.
const OF_SQLITE: &str = "constraint failed|datatype mismatch|cannot store |foreign key mismatch|\
    syntax error|unrecognized token|incomplete input|no such table|no such column|no such index|\
    no such view|no such trigger|no such savepoint|already exists|there is already|\
    duplicate column|ambiguous column|has no column| values for |values were supplied|\
    same number of|more than one primary key|Cannot add a|cannot drop |after drop column|use DROP |\
    because it is a view|generated column|ON CONFLICT clause|malformed JSON|integer overflow|\
    wrong number of arguments|misuse of |from within a transaction|transaction within a|\
    term out of range|sub-select returns|only allowed on|aggregate functions are not|row value|\
    No such file|because of an earlier error|failed to begin";
/// Feature level 6 refuses a copy with "no such column" and this advice. Two errors of foreign keys
/// are ours too. The rest are tables of `sqlite3` that a node lacks.
const OURS: &str = "with its own name|since DROP TABLE|-fk=false|\
    : generate_series|: fsdir|: zipfile|: dbstat|: sqlite_";

pub fn is_of_sqlite(error: &str) -> bool {
    let has = |parts: &str| parts.split('|').any(|part| error.contains(part));
    has(OF_SQLITE) && !has(OURS)
}

#[derive(Default)]
pub struct Refusals {
    /// Of the running statement, or of its whole transaction.
    pub writes: bool,
    copies: bool,
    is_in_transaction: bool,
    pub has_refused: bool,
}

impl Refusals {
    /// Notes statements that are about to run.
    pub fn note(&mut self, sql: &str) {
        for sql in split::each(sql) {
            let kind = Kind::of(sql);
            if kind == Kind::Control(Control::Rollback) {
                self.end_input(false);
            }
            self.writes |= kind.writes() || begins_with(sql, &["attach"]);
            let step = steps::step(sql);
            // These may move values into another column, or a table out of the way.
            let moves = matches!(step.action, Action::Update | Action::RenameFrom(_));
            self.copies |= kind.writes() && (moves || step.copies());
        }
    }

    /// Whether an error now rolls back a copy, which `sqlite3` would commit.
    pub fn loses_copy(&self) -> bool {
        self.copies && self.is_in_transaction
    }

    pub fn end_input(&mut self, is_in_transaction: bool) {
        self.is_in_transaction = is_in_transaction;
        self.writes &= is_in_transaction;
        self.copies &= is_in_transaction;
    }
}

/// Also in `INSERT OR REPLACE`, an upsert and `DROP COLUMN`, but not in a definition.
pub fn destroys(sql: &str) -> bool {
    let is_verb = |it: Token| ["drop", "delete", "update", "replace"].iter().any(|v| it.is(v));
    let tokens = Vec::from_iter([Token::Symbol(';')].into_iter().chain(Tokens::new(sql)));
    Kind::of(sql).writes()
        && !begins_with(sql, &["create"])
        && tokens
            .windows(3)
            .any(|it| !it[0].is("on") && is_verb(it[1]) && it[2] != Token::Symbol('('))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_changes_existing_rows_destroys() {
        for sql in [
            "DROP TABLE t",
            "WITH a AS (SELECT 1) DELETE FROM t",
            "INSERT OR REPLACE INTO t VALUES(1)",
            "INSERT INTO t VALUES(1) ON CONFLICT DO UPDATE SET a = 1",
            "ALTER TABLE t DROP a",
        ] {
            assert!(destroys(sql), "{sql}");
        }
        for sql in [
            "INSERT INTO t VALUES(replace('delete', 'a', 'b'))",
            "ALTER TABLE t ADD a REFERENCES p ON DELETE CASCADE",
            "CREATE TRIGGER g AFTER DELETE ON t BEGIN DELETE FROM u; END",
        ] {
            assert!(!destroys(sql), "{sql}");
        }
    }
}

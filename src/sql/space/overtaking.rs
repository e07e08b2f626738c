//! Tells whether a queued delete may run ahead of earlier writes for which the disks have no room.
//!
//! It may if those cannot notice: they insert plain values, or delete rows by their own columns.
//! The local schema says what triggers and foreign keys do. In doubt, the order holds.

use crate::language::quote::literal;
use crate::language::split;
use crate::language::tokens::{Token, Tokens, statement_tokens, verb};
use crate::read::policy::{self, Dependencies};
use crate::statement_cache::{Script, StatementCache};
use crate::table_info;
use ferrolite_base::command::Statement;
use ferrolite_sqlite::{Connection, SqliteError, code};
use std::collections::BTreeSet;

/// Why a delete must wait for an earlier write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it reads a table, as INSERT ... SELECT does, perhaps in a trigger")]
    Reads,
    #[error("it changes or replaces rows, or does more than insert plain values")]
    Changes,
    #[error("it has a foreign key, whose parent the delete might remove")]
    HasParent,
    #[error("the delete depends on what that write changes")]
    IsNeeded,
    #[error("this node cannot tell what the two writes do")]
    Unknown,
}

impl From<SqliteError> for Obstacle {
    fn from(_: SqliteError) -> Obstacle {
        Obstacle::Unknown
    }
}

/// The tables that the overtaken writes change, in lower case.
#[derive(Default)]
struct Overtaken {
    inserted: BTreeSet<String>,
    deleted: BTreeSet<String>,
}

/// The connection has the policy for clients, and holds a snapshot.
pub(crate) fn check(
    connection: &Connection,
    delete: &[Statement],
    earlier: &[&Statement],
) -> Result<(), Obstacle> {
    let mut overtaken = Overtaken::default();
    let texts: BTreeSet<&str> = earlier.iter().flat_map(|it| split::each(&it.sql)).collect();
    texts.into_iter().try_for_each(|sql| overtaken.add(connection, sql))?;
    let mut deletes = delete.iter().flat_map(|it| split::each(&it.sql));
    deletes.try_for_each(|sql| overtaken.allows(connection, sql))
}

impl Overtaken {
    fn add(&mut self, connection: &Connection, sql: &str) -> Result<(), Obstacle> {
        let Some(verb) = verb(sql) else { return Ok(()) };
        let (action, tables) = match verb {
            _ if verb.is("insert") => (code::SQLITE_INSERT, &mut self.inserted),
            _ if verb.is("delete") => (code::SQLITE_DELETE, &mut self.deleted),
            _ => return Err(Obstacle::Changes),
        };
        check_text(sql)?;
        for (done, table) in compile(connection, sql)?.written {
            if done != action {
                return Err(Obstacle::Changes);
            }
            if tables.insert(table.to_ascii_lowercase()) {
                policy::without_client_policy(|| check_schema(connection, &table, &verb))?;
            }
        }
        Ok(())
    }

    fn allows(&self, connection: &Connection, sql: &str) -> Result<(), Obstacle> {
        let Some(verb) = verb(sql) else { return Ok(()) };
        let drops = statement_tokens(sql).nth(1).is_some_and(|it| it.is("table"));
        if !(verb.is("delete") || verb.is("drop") && drops) {
            return Err(Obstacle::Unknown);
        }
        let Dependencies { tables, written, .. } = compile(connection, sql)?;
        let is_written = |table: &str| written.iter().any(|it| it.1.eq_ignore_ascii_case(table));
        let touches = |table: &&String| {
            is_written(table) || tables.iter().any(|it| it.eq_ignore_ascii_case(table))
        };
        // Then it looks only at the row that it deletes, and commutes with another such delete.
        let is_plain = || {
            verb.is("delete")
                && check_text(sql).is_ok()
                && policy::without_client_policy(|| {
                    written.iter().all(|it| check_schema(connection, &it.1, &verb).is_ok())
                })
        };
        // Without the new rows, a query or a trigger might take other rows for unused. The
        // authorizer reports the statement's own target first.
        let is_target =
            |table: &str| written.first().is_some_and(|it| it.1.eq_ignore_ascii_case(table));
        let needs_rows =
            self.inserted.iter().filter(touches).any(|it| !is_target(it) || !is_plain());
        match needs_rows || self.deleted.iter().any(|it| touches(&it)) && !is_plain() {
            true => Err(Obstacle::IsNeeded),
            false => Ok(()),
        }
    }
}

fn compile(connection: &Connection, sql: &str) -> Result<Dependencies, Obstacle> {
    let mut script = Script::new(sql);
    // Without a cache, because the authorizer is asked only when a statement is compiled.
    let (prepared, found) = policy::noting_dependencies(|| {
        StatementCache::new(0).next(connection, &mut script, |_| ()).map(drop)
    });
    prepared?;
    if found.is_unclear { Err(Obstacle::Reads) } else { Ok(found) }
}

/// Checks the table into which rows are inserted or from which they are deleted, and its triggers.
fn check_schema(connection: &Connection, table: &str, verb: &Token<'_>) -> Result<(), Obstacle> {
    let sql = format!(
        "SELECT sql FROM sqlite_schema WHERE type IN ('table', 'trigger') \
         AND tbl_name = {} COLLATE NOCASE",
        literal(table)
    );
    for definition in connection.query_texts(&sql)? {
        let is_trigger = Tokens::new(&definition).nth(1).is_some_and(|it| it.is("trigger"));
        let is_event = |it: &Token<'_>| ["insert", "update", "delete"].iter().any(|of| it.is(of));
        let event = Tokens::new(&definition).find(is_event);
        if !is_trigger || event.is_none_or(|it| verb.is(&it.name())) {
            check_text(&definition)?;
        }
    }
    match verb.is("insert") && !table_info::parents(connection, table)?.is_empty() {
        true => Err(Obstacle::HasParent),
        false => Ok(()),
    }
}

/// Looks for what the authorizer cannot tell: it reports `NEW.x` as a read, and no REPLACE.
fn check_text(sql: &str) -> Result<(), Obstacle> {
    let mut tokens = Tokens::new(sql).peekable();
    let mut before = Token::Symbol(';');
    while let Some(token) = tokens.next() {
        let opens = tokens.peek() == Some(&Token::Symbol('('));
        let is_source = token.is("from") && !before.is("delete") && !before.is("distinct");
        if is_source || token.is("in") && !opens {
            return Err(Obstacle::Reads);
        }
        if token.is("replace") && (!opens || before.is("conflict")) {
            return Err(Obstacle::Changes);
        }
        before = token;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Obstacle::{self, Changes, HasParent, IsNeeded, Reads, Unknown};
    use crate::testing::{Node, request_of};
    use crate::{ReaderOptions, Readers};

    #[test]
    fn a_delete_overtakes_only_writes_that_cannot_notice() {
        let mut node = Node::new();
        node.execute(&[
            "CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT, x UNIQUE)",
            "CREATE TABLE other(x); CREATE TABLE logged(x); CREATE TABLE copied(x)",
            "CREATE TABLE counted(x); CREATE TABLE latest(x UNIQUE ON CONFLICT REPLACE)",
            "CREATE TABLE doc(x)",
            "CREATE TRIGGER e AFTER DELETE ON doc BEGIN DELETE FROM other WHERE x = old.x; END",
            "CREATE TABLE child(parent REFERENCES t)",
            "CREATE TRIGGER a AFTER INSERT ON logged BEGIN INSERT INTO other VALUES(new.x); END",
            "CREATE TRIGGER b AFTER DELETE ON logged BEGIN INSERT INTO other SELECT x FROM t; END",
            "CREATE TRIGGER c AFTER INSERT ON copied BEGIN INSERT INTO other SELECT x FROM t; END",
            "CREATE TRIGGER d AFTER INSERT ON counted BEGIN UPDATE other SET x = x + 1; END",
        ]);
        let readers = Readers::open(&node.scratch.file(), ReaderOptions::default());
        let (old, plain) = ("DELETE FROM t WHERE id < 9", "INSERT INTO t(x) VALUES(?), (2)");
        let newest = "DELETE FROM t WHERE id < (SELECT max(id) - 9 FROM t)";
        let table: [(&str, &str, Result<(), Obstacle>); 27] = [
            (plain, old, Ok(())),
            (plain, newest, Err(IsNeeded)),
            (plain, "DELETE FROM t WHERE id NOT IN (SELECT x FROM t)", Err(IsNeeded)),
            ("INSERT INTO doc VALUES(1)", "DELETE FROM doc WHERE x < 9", Ok(())),
            ("INSERT INTO other VALUES(1)", "DELETE FROM doc WHERE x < 9", Err(IsNeeded)),
            ("INSERT INTO other VALUES(1)", "DELETE FROM doc WHERE x NOT IN other", Err(IsNeeded)),
            (plain, "DROP TABLE other", Ok(())),
            ("INSERT OR IGNORE INTO t(x) VALUES(replace('from', 'a', randomblob(9)))", old, Ok(())),
            ("INSERT INTO logged VALUES(1)", old, Ok(())),
            ("DELETE FROM t WHERE id < 900", old, Ok(())),
            ("INSERT INTO other SELECT x FROM t", old, Err(Reads)),
            ("INSERT INTO other VALUES((SELECT count(*) FROM t))", old, Err(Reads)),
            ("INSERT INTO t(x) VALUES(1 IN other)", old, Err(Reads)),
            ("INSERT INTO copied VALUES(1)", old, Err(Reads)),
            ("INSERT INTO t(x) VALUES(1); INSERT INTO other SELECT x FROM t", old, Err(Reads)),
            ("INSERT INTO counted VALUES(1)", old, Err(Changes)),
            ("INSERT INTO t(x) VALUES(1) ON CONFLICT DO UPDATE SET x = 2", old, Err(Changes)),
            ("INSERT OR REPLACE INTO t(x) VALUES(1)", old, Err(Changes)),
            ("INSERT INTO latest VALUES(1)", old, Err(Changes)),
            ("UPDATE t SET id = 10", old, Err(Changes)),
            ("CREATE TABLE twin AS SELECT * FROM t", old, Err(Changes)),
            ("DELETE FROM logged", old, Err(Reads)),
            ("INSERT INTO child VALUES(1)", old, Err(HasParent)),
            (plain, "DROP TABLE t", Err(IsNeeded)),
            (plain, "DELETE FROM other WHERE x NOT IN (SELECT x FROM t)", Err(IsNeeded)),
            (old, newest, Err(IsNeeded)),
            ("INSERT INTO missing VALUES(1)", old, Err(Unknown)),
        ];
        for (earlier, delete, expected) in table {
            let [first, second] = [earlier, delete].map(|sql| request_of(&[sql]).statements);
            assert_eq!(
                readers.may_overtake(&second, &[&first[0]]),
                expected,
                "{earlier}, {delete}"
            );
        }
    }
}

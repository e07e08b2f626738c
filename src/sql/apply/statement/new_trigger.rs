//! Refuses a trigger that could never run.
//!
//! Applier thread only. SQLite checks the statements of a trigger only when it compiles a statement
//! that fires it. The authorizer may refuse something then. So the trigger would be accepted, and
//! every later write to its table would fail. To prevent that, such statements are compiled as soon
//! as the trigger is made.

use crate::apply::rules::Rules;
use crate::fatal::{ErrorCause, error_cause};
use crate::language::quote::identifier;
use crate::language::tokens::{Token, Tokens};
use crate::policy::authorizer::{self, Authority, AuthorityGuard};
use crate::table_info;
use ferrolite_sqlite::memory::Budget;
use ferrolite_sqlite::{Connection, Message, SqliteError, code};

/// Whether this is CREATE TRIGGER.
pub fn is_create_trigger(sql: &str) -> bool {
    let is = |token: Option<Token<'_>>, keyword: &str| token.is_some_and(|it| it.is(keyword));
    let mut tokens = Tokens::new(sql);
    is(tokens.next(), "create") && is(tokens.next(), "trigger")
}

/// Compiles statements that fire the newest trigger. Other mistakes in it, such as a missing table,
/// are handled by SQLite as usual.
///
/// # Errors
/// The authorizer refuses what the trigger does.
pub fn check(connection: &Connection, rules: Rules) -> Result<(), SqliteError> {
    let last =
        "SELECT tbl_name FROM sqlite_schema WHERE type = 'trigger' ORDER BY rowid DESC LIMIT 1";
    let Some(table) = connection.query_texts(last)?.pop() else { return Ok(()) };
    let columns = match table_info::columns(connection, &table) {
        // The trigger is on a view whose table does not exist yet.
        Err(error)
            if rules.accepts_early_triggers && error_cause(&error) == ErrorCause::Statement =>
        {
            return Ok(());
        }
        columns => columns?,
    };
    let plain = columns.iter().filter(|column| column.is_plain);
    let sets: Vec<_> = plain.map(|column| format!("{0} = {0}", identifier(&column.name))).collect();
    let table = identifier(&table);
    let fires = [
        format!("INSERT INTO main.{table} DEFAULT VALUES"),
        format!("UPDATE main.{table} SET {}", sets.join(", ")),
        format!("DELETE FROM main.{table}"),
    ];
    let _guard = AuthorityGuard::new(Authority::Client);
    let _budget = Budget::begin();
    for sql in fires {
        authorizer::clear_findings();
        let Err(error) = connection.prepare(&sql) else { continue };
        if error.primary() == code::SQLITE_AUTH
            || Message::of(&error.text) == Message::NotAuthorized
        {
            return Err(error);
        }
    }
    Ok(())
}

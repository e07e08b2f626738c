//! Finds an `INSERT ... SELECT` that fills a column with its own name. Feature level 6 refuses it.
//! Later levels only report it, because a later statement may fill that column.
//!
//! Migration tools copy a table with `INSERT INTO new("a", "b") SELECT "a", "b" FROM old`. If `old`
//! has no column `b`, SQLite takes `"b"` for a string, and the tool goes on to drop the original.

use super::Core;
use crate::Writer;
use crate::apply::observers::observer::{Observer, UndoableList};
use crate::fatal::{ErrorCause, Fatal, error_cause};
use crate::language::tokens::{self, Token};
use crate::statement_cache::Script;
use crate::table_info;
use ferrolite_sqlite::{Connection, Message, SqliteError, code};
use std::collections::BTreeSet;
use std::ops::Range;

/// Each reported column of a statement costs a compilation.
const REPORTED_MAX: usize = 16;
/// The tokens of a longer statement would take too much memory.
const REPORTED_SQL_BYTES_MAX: usize = 256 * 1024;

/// A token, and where it is in the text.
type SpannedToken<'a> = (Token<'a>, Range<usize>);

/// The words that end the result columns of a SELECT.
const AFTER_COLUMNS: [&str; 11] = [
    "from",
    "where",
    "group",
    "having",
    "order",
    "limit",
    "union",
    "intersect",
    "except",
    "on",
    "returning",
];

/// What may stand between the start of a result column and its value.
const BEFORE_VALUE: [&str; 5] = ["distinct", "all", "cast", "coalesce", "ifnull"];

/// The tables and columns that were filled with their names.
#[derive(Default)]
pub struct CopiedNames {
    uncommitted: UndoableList<(String, String)>,
    stored: BTreeSet<(String, String)>,
}

impl Observer for CopiedNames {
    fn committed(&mut self, connection: &Connection) -> Result<(), Fatal> {
        self.stored.extend(self.uncommitted.take());
        self.rolled_back(connection)
    }

    fn rolled_back(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.uncommitted.clear();
        Ok(())
    }

    fn savepoint_set(&mut self) {
        self.uncommitted.savepoint_set();
    }

    fn rolled_back_to(&mut self, _: &Connection, number: usize) -> Result<(), Fatal> {
        self.uncommitted.rolled_back_to(number);
        Ok(())
    }

    fn savepoint_released(&mut self, number: usize) {
        self.uncommitted.savepoint_released(number);
    }
}

impl Writer {
    /// The tables and columns that commits have filled with their names since the previous call.
    pub fn take_copied_names(&mut self) -> BTreeSet<(String, String)> {
        std::mem::take(&mut self.applier.observers.copied_names.stored)
    }
}

/// The double-quoted values of a statement that name the columns which they fill.
#[derive(Default)]
struct Suspects {
    table: String,
    names: Vec<(String, Range<usize>)>,
}

impl Core<'_> {
    /// Refuses `sql`, one statement that compiles, if it would fill a column with its own name.
    pub(super) fn check_copied_names(&mut self, sql: &str) -> Result<(), SqliteError> {
        let suspects = self.suspects(sql)?;
        let Some(text) = self.error_as_columns(sql, &suspects)? else { return Ok(()) };
        // The next statements of the request may drop the original.
        self.scope.was_refused = true;
        let advice = "INSERT ... SELECT would fill that column with its own name. \
                      Leave it out, or write a string in single quotes";
        Err(SqliteError { code: code::SQLITE_ERROR, text: format!("{text}: {advice}") })
    }

    /// Notes the columns that `sql` has filled with their names. Its result stays as it is.
    pub(super) fn report_copied_names(&mut self, sql: &str) -> Result<(), Fatal> {
        if sql.len() > REPORTED_SQL_BYTES_MAX {
            return Ok(());
        }
        match self.note_copied_names(sql) {
            Err(error) if error_cause(&error) == ErrorCause::Machine => {
                Err(Fatal::sqlite("looking for copied names", &error))
            }
            _ => Ok(()),
        }
    }

    fn note_copied_names(&mut self, sql: &str) -> Result<(), SqliteError> {
        let mut suspects = self.suspects(sql)?;
        for _ in 0..REPORTED_MAX {
            let Some(text) = self.error_as_columns(sql, &suspects)? else { break };
            let Message::UnknownColumn(column) = Message::of(&text) else { break };
            suspects.names.retain(|(name, _)| name != column);
            let found = (suspects.table.clone(), column.to_owned());
            self.db.observers.copied_names.uncommitted.push(found);
        }
        Ok(())
    }

    fn suspects(&self, sql: &str) -> Result<Suspects, SqliteError> {
        if !sql.contains('"') || !tokens::mentions(sql, "select") {
            return Ok(Suspects::default());
        }
        let tokens = placed(sql);
        let Some(Insert { schema, table, mut columns, source }) = Insert::parse(&tokens) else {
            return Ok(Suspects::default());
        };
        let quoted = column_values(source);
        let quoted: Vec<_> =
            quoted.iter().filter(|(_, (_, at))| sql[at.clone()].starts_with('"')).collect();
        let temporary = self.db.observers.schema.has_temporary.then_some("temp");
        for name in temporary.into_iter().chain(["main"]) {
            let may_hold = schema.as_ref().is_none_or(|it| it.eq_ignore_ascii_case(name));
            if may_hold && columns.is_empty() && !quoted.is_empty() {
                let all = table_info::columns_in(&self.db.connection, name, &table)?;
                columns.extend(all.into_iter().filter(|it| it.is_plain).map(|it| it.name));
            }
        }
        let mut names = Vec::new();
        for (position, (token, at)) in quoted {
            let name = token.name();
            let targets = position.map_or(&columns[..], |at| columns.get(at..=at).unwrap_or(&[]));
            if targets.iter().any(|column| column.eq_ignore_ascii_case(&name)) {
                names.push((sql[at.start + 1..at.end - 1].replace("\"\"", "\""), at.clone()));
            }
        }
        Ok(Suspects { table, names })
    }

    /// Why the statement does not compile with the suspects in backticks, which make no string.
    fn error_as_columns(
        &mut self,
        sql: &str,
        suspects: &Suspects,
    ) -> Result<Option<String>, SqliteError> {
        let mut strict = String::new();
        let mut done = 0;
        for (name, at) in &suspects.names {
            strict += &format!("{} `{}` ", &sql[done..at.start], name.replace('`', "``"));
            done = at.end;
        }
        if done == 0 {
            return Ok(None);
        }
        match self.compile_for_schema(&mut Script::new(&(strict + &sql[done..]))) {
            Err(SqliteError { code: code::SQLITE_ERROR, text }) => Ok(Some(text)),
            other => other.map(|_| None),
        }
    }
}

fn placed(sql: &str) -> Vec<SpannedToken<'_>> {
    let mut end = 0;
    let place = |(token, text): (Option<_>, &str)| {
        end += text.len();
        Some((token?, end - text.len()..end))
    };
    tokens::pieces(sql).filter_map(place).collect()
}

struct Insert<'a> {
    schema: Option<String>,
    table: String,
    /// Empty if the statement names none.
    columns: Vec<String>,
    source: &'a [SpannedToken<'a>],
}

impl<'a> Insert<'a> {
    fn parse(tokens: &'a [SpannedToken<'a>]) -> Option<Insert<'a>> {
        let into = tokens.iter().position(|(token, _)| token.is("into"))?;
        let (schema, table, mut rest) = match &tokens[into + 1..] {
            [(schema, _), (Token::Symbol('.'), _), table, rest @ ..] => {
                (Some(schema.name()), table, rest)
            }
            [table, rest @ ..] => (None, table, rest),
            [] => return None,
        };
        if rest.first()?.0.is("as") {
            rest = rest.get(2..)?;
        }
        let mut columns = Vec::new();
        if rest.first()?.0 == Token::Symbol('(') {
            let end = rest.iter().position(|(token, _)| *token == Token::Symbol(')'))?;
            columns.extend(rest[1..end].iter().step_by(2).map(|(token, _)| token.name()));
            rest = &rest[end + 1..];
        }
        Some(Insert { schema, table: table.0.name(), columns, source: rest })
    }
}

/// The quoted tokens that are the values of result columns of the outermost SELECTs, each with the
/// position of its column. Behind a `*`, positions are not known. An operand, as in `k = "name"` or
/// `doc ->> "name"`, is meant as a string.
fn column_values<'a>(source: &'a [SpannedToken<'a>]) -> Vec<(Option<usize>, &'a SpannedToken<'a>)> {
    let mut found = Vec::new();
    let mut depth = 0;
    let mut position = None;
    let mut is_in_columns = false;
    let mut awaits_value = false;
    for (at, placed @ (token, _)) in source.iter().enumerate() {
        let is_value = std::mem::take(&mut awaits_value);
        match token {
            Token::Symbol('(') => {
                depth += 1;
                awaits_value = is_value;
            }
            Token::Symbol(')') => depth -= 1,
            Token::Quoted(_) => {
                let is_operator = |(next, _): &SpannedToken<'_>| matches!(next, Token::Symbol(symbol) if !",);".contains(*symbol));
                if is_value && !source.get(at + 1).is_some_and(is_operator) {
                    found.push((position, placed));
                }
            }
            _ if BEFORE_VALUE.iter().any(|it| token.is(it)) => awaits_value = is_value,
            _ if depth > 0 => {}
            Token::Symbol(',') => {
                position = position.map(|it| it + 1);
                awaits_value = is_in_columns;
            }
            Token::Symbol('*') if is_value || source[..at].last().is_some_and(is_dot) => {
                position = None
            }
            _ if token.is("select") => {
                position = Some(0);
                is_in_columns = true;
                awaits_value = true;
            }
            // These words end the columns, except for the FROM of `IS DISTINCT FROM`.
            _ if AFTER_COLUMNS.iter().any(|it| token.is(it)) => {
                is_in_columns &= source[..at].last().is_some_and(|(it, _)| it.is("distinct"))
            }
            _ => {}
        }
    }
    found
}

fn is_dot((token, _): &SpannedToken<'_>) -> bool {
    *token == Token::Symbol('.')
}

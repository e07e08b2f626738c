//! Refuses an `INSERT ... SELECT` that would fill a column with its own name (feature level 6).
//!
//! Migration tools copy a table with `INSERT INTO new("a", "b") SELECT "a", "b" FROM old`. If `old`
//! has no column `b`, SQLite takes `"b"` for a string, and the tool goes on to drop the original.

use super::Core;
use crate::language::tokens::{self, Token};
use crate::sqlite::{Script, SqliteError, code};
use crate::table_info;

/// A token, and where it is in the text.
type SpannedToken<'a> = (Token<'a>, std::ops::Range<usize>);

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

impl Core<'_> {
    /// `sql` is one statement that compiles.
    pub(super) fn check_copied_names(&mut self, sql: &str) -> Result<(), SqliteError> {
        if !sql.contains('"') || !tokens::mentions(sql, "select") {
            return Ok(());
        }
        let tokens = placed(sql);
        let Some(Insert { schema, table, mut columns, source }) = Insert::parse(&tokens) else {
            return Ok(());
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
        // A name in backticks is never a string.
        let (mut strict, mut done) = (String::new(), 0);
        for (position, (token, at)) in quoted {
            let name = token.name();
            let targets = position.map_or(&columns[..], |at| columns.get(at..=at).unwrap_or(&[]));
            if targets.iter().any(|column| column.eq_ignore_ascii_case(&name)) {
                let name = sql[at.start + 1..at.end - 1].replace("\"\"", "\"").replace('`', "``");
                strict += &format!("{} `{name}` ", &sql[done..at.start]);
                done = at.end;
            }
        }
        if done == 0 {
            return Ok(());
        }
        match self.take(&mut Script::new(&(strict + &sql[done..])), false) {
            Err(SqliteError { code: code::SQLITE_ERROR, text }) => {
                // The next statements of the request may drop the original.
                self.scope.was_refused = true;
                let advice = "INSERT ... SELECT would fill that column with its own name. \
                              Leave it out, or write a string in single quotes";
                Err(SqliteError { code: code::SQLITE_ERROR, text: format!("{text}: {advice}") })
            }
            other => other.map(drop),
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
    let (mut found, mut depth, mut position) = (Vec::new(), 0, None);
    let (mut is_in_columns, mut awaits_value) = (false, false);
    for (at, placed @ (token, _)) in source.iter().enumerate() {
        let is_value = std::mem::take(&mut awaits_value);
        match token {
            Token::Symbol('(') => (depth, awaits_value) = (depth + 1, is_value),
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
                (position, awaits_value) = (position.map(|it| it + 1), is_in_columns)
            }
            Token::Symbol('*') if is_value || source[..at].last().is_some_and(is_dot) => {
                position = None
            }
            _ if token.is("select") => {
                (position, is_in_columns, awaits_value) = (Some(0), true, true)
            }
            // Not so in `IS DISTINCT FROM`.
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

//! Refuses an `INSERT ... SELECT` that would fill a column with its own name (feature level 6).
//!
//! Migration tools copy a table with `INSERT INTO new("a", "b") SELECT "a", "b" FROM old`. If `old`
//! has no column `b`, SQLite takes `"b"` for a string, and the tool goes on to drop the original.

use super::Core;
use crate::db::sqlite::{Script, SqliteError, code};
use crate::db::table_info;
use crate::db::tokens::{self, Token};

/// A token, and where it is in the text.
type Placed<'a> = (Token<'a>, std::ops::Range<usize>);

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
        let quoted = in_result_columns(source);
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
            if columns.get(*position).is_some_and(|column| column.eq_ignore_ascii_case(&name)) {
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

fn placed(sql: &str) -> Vec<Placed<'_>> {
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
    source: &'a [Placed<'a>],
}

impl<'a> Insert<'a> {
    fn parse(tokens: &'a [Placed<'a>]) -> Option<Insert<'a>> {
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

/// The tokens in the result columns of the outermost SELECTs, each with the position of its column.
/// Behind a `*`, positions are not known.
fn in_result_columns<'a>(source: &'a [Placed<'a>]) -> Vec<(usize, &'a Placed<'a>)> {
    let (mut found, mut depth, mut position) = (Vec::new(), 0, None);
    let mut before = Token::Symbol(';');
    for placed @ (token, _) in source {
        let begins_column = || {
            matches!(before, Token::Symbol(',' | '.'))
                || ["select", "distinct", "all"].iter().any(|it| before.is(it))
        };
        match token {
            Token::Symbol('(') => depth += 1,
            Token::Symbol(')') => depth -= 1,
            Token::Quoted(_) => found.extend(position.map(|position| (position, placed))),
            _ if depth > 0 => {}
            Token::Symbol(',') => position = position.map(|position| position + 1),
            Token::Symbol('*') if begins_column() => position = None,
            _ if token.is("select") => position = Some(0),
            // Not so in `IS DISTINCT FROM`.
            _ if AFTER_COLUMNS.iter().any(|it| token.is(it)) && !before.is("distinct") => {
                position = None
            }
            _ => {}
        }
        before = *token;
    }
    found
}

//! Binds a client's values to the placeholders of its statements, in the same way for reads and
//! writes.
//!
//! Any thread.

use crate::language::tokens::{self, Token};
use ferrolite_base::command::Parameter;
use ferrolite_sqlite::{PreparedStatement, SqliteError};
use std::collections::HashMap;

/// What a client can do that sends bytes as a string.
const ADVICE_BYTES: &str = "send bytes as a list such as [72], or have such strings converted \
                                with -strict-requests=false or the header X-Ferrolite-Lenient";

/// Distributes the values of one SQL string to its statements, in order.
pub struct Binder<'a> {
    parameters: &'a [Parameter],
    /// For each name, the positions of its last value and of the largest earlier one. That one is
    /// bound first, so that a value which is too big is an error even if a later one wins.
    names: HashMap<&'a str, [Option<usize>; 2]>,
    /// Values that earlier statements of the string have used up.
    consumed: usize,
    checks: Checks,
    /// The offset behind the string's last placeholder, once it was needed.
    placeholders_end: Option<usize>,
}

/// Which mistakes are errors. Too few values always are. Only old log entries need less than all.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Checks {
    Count,
    /// Also a placeholder without a value.
    Placeholders,
    /// Also a positional value without a placeholder, and a string that may be meant as a BLOB.
    All,
}

/// Why a statement's values cannot be bound.
#[derive(Debug, PartialEq)]
pub enum BindError {
    /// The client's mistake, with the text to return.
    Client(String),
    /// SQLite refused a value (too big).
    Sqlite(SqliteError),
}

#[derive(Debug, thiserror::Error)]
#[error("name {0:?} does not begin with a letter")]
pub struct MalformedName(String);

impl<'a> Binder<'a> {
    pub fn new(parameters: &'a [Parameter], checks: Checks) -> Result<Binder<'a>, MalformedName> {
        let mut names = HashMap::new();
        let bytes = |at: &Option<usize>| at.map(|at| parameters[at].value.bytes());
        for (at, name) in (0..).zip(parameters).filter_map(|(at, it)| Some((at, name_of(it)?))) {
            if !name.chars().next().is_some_and(char::is_alphabetic) {
                return Err(MalformedName(name.to_owned()));
            }
            let [last, largest] = names.entry(name).or_insert([None; 2]);
            *largest = std::cmp::max_by_key(*largest, last.replace(at), bytes);
        }
        Ok(Binder { parameters, names, consumed: 0, checks, placeholders_end: None })
    }

    /// How many values the statements so far have used up.
    pub fn consumed(&self) -> usize {
        self.consumed
    }

    /// Goes on after statements that have used up as many.
    pub fn resume(&mut self, consumed: usize) {
        self.consumed = consumed;
    }

    /// Binds the next statement of the string. It takes as many values from the left as it has
    /// placeholders; value `n` of these, when it has no name, goes to placeholder `n`. A value with
    /// a name goes to `:name`, `@name` and `$name` in every statement of the string, or is ignored.
    /// Later values win.
    ///
    /// # Errors
    /// SQLite refuses a value, or one of the [`Checks`] fails.
    pub fn bind(&mut self, statement: &mut PreparedStatement) -> Result<(), BindError> {
        let wanted = statement.parameter_count();
        if wanted == 0 {
            return Ok(());
        }
        let left = &self.parameters[self.consumed.min(self.parameters.len())..];
        if left.len() < wanted && !(self.consumed > 0 && self.names_suffice(statement)) {
            let text =
                format!("not enough args to execute query: want {wanted} got {}", left.len());
            return Err(BindError::Client(text));
        }
        let mut named = Vec::new();
        if !self.names.is_empty() {
            let find = |name: &str| self.names.get(name.strip_prefix([':', '@', '$'])?).copied();
            named.extend(statement.parameter_names().map(|name| name.and_then(find)));
        }
        let mut missing = None;
        let mut has_blob_literal = false;
        for at in 0..wanted {
            let own = left.get(at).filter(|it| name_of(it).is_none()).map(|_| self.consumed + at);
            let [last, largest] = named.get(at).copied().flatten().unwrap_or_default();
            for position in [largest, own.min(last), own.max(last)].into_iter().flatten() {
                let value = self.parameters[position].value.as_ref();
                statement.bind(at + 1, value).map_err(BindError::Sqlite)?;
            }
            has_blob_literal |= self.checks == Checks::All
                && own.max(last).is_some_and(|it| self.parameters[it].as_blob_literal().is_some());
            missing = missing.or(own.or(last).is_none().then_some(at + 1));
        }
        if let Some(index) = missing.filter(|_| self.checks >= Checks::Placeholders) {
            let name = statement.parameter_name(index);
            let name = name.map_or_else(|| format!("?{index}"), str::to_owned);
            return Err(BindError::Client(format!("the placeholder {name} has no value")));
        }
        if has_blob_literal && let Some(column) = statement.blob_column() {
            return Err(BindError::Client(format!(
                "a string such as x'48' is text, but the statement uses the BLOB column {column}: \
                 {ADVICE_BYTES}"
            )));
        }
        self.consumed = (self.consumed + wanted).min(self.parameters.len());
        Ok(())
    }

    /// Fails if a positional value is left that no placeholder of `sql` behind the offset `done`
    /// can take. Call it before a bound statement runs, which would otherwise lack that value.
    pub fn check_surplus(&mut self, sql: &str, done: usize) -> Result<(), BindError> {
        let is_positional = |it: &Parameter| name_of(it).is_none();
        if self.checks < Checks::All
            || self.consumed >= self.parameters.len()
            || done < *self.placeholders_end.get_or_insert_with(|| placeholders_end(sql))
            || !self.parameters[self.consumed..].iter().any(is_positional)
        {
            return Ok(());
        }
        let (want, got) = (self.consumed, self.parameters.len());
        Err(BindError::Client(format!("too many args to execute query: want {want} got {got}")))
    }

    fn names_suffice(&self, statement: &PreparedStatement) -> bool {
        let has_value = |name: &str| name.get(1..).is_some_and(|it| self.names.contains_key(it));
        statement.parameter_names().all(|name| name.is_some_and(has_value))
    }
}

fn placeholders_end(sql: &str) -> usize {
    let mut at = 0;
    let ends = tokens::pieces(sql).filter_map(|(token, text)| {
        at += text.len();
        let is_placeholder = matches!(token, Some(Token::Symbol('?' | ':' | '@')))
            || matches!(token, Some(Token::Word(word)) if word.starts_with('$'));
        is_placeholder.then_some(at)
    });
    ends.last().unwrap_or(0)
}

/// The name, where there is one: an empty name counts as none.
fn name_of(parameter: &Parameter) -> Option<&str> {
    parameter.name.as_deref().filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::command::Value;
    use ferrolite_sqlite::{Access, Connection, Step};
    use std::path::Path;

    fn positional(value: i64) -> Parameter {
        Parameter { name: None, value: Value::Integer(value) }
    }

    fn named(name: &str, value: i64) -> Parameter {
        Parameter { name: Some(name.to_owned()), value: Value::Integer(value) }
    }

    /// Runs every statement of `sql` and gives the values of all rows.
    fn run(sql: &str, parameters: &[Parameter]) -> Result<Vec<Option<i64>>, String> {
        let connection = Connection::open(Path::new(":memory:"), Access::ReadWrite, None).unwrap();
        let mut binder =
            Binder::new(parameters, Checks::Count).map_err(|error| error.to_string())?;
        let (mut rest, mut values) = (sql, Vec::new());
        while let (Some(mut statement), used) = connection.prepare(rest).unwrap() {
            binder.bind(&mut statement).map_err(|e| format!("{e:?}"))?;
            while statement.step().unwrap() == Step::Row {
                values.extend((0..statement.column_count()).map(|i| statement.column_integer(i)));
            }
            rest = &rest[used..];
        }
        Ok(values)
    }

    #[test]
    fn positions_and_names_follow_the_specification() {
        assert_eq!(
            run("SELECT ?2, ?1", &[positional(1), positional(2)]),
            Ok(vec![Some(2), Some(1)])
        );
        assert_eq!(run("SELECT ?1, ?1", &[positional(7)]), Ok(vec![Some(7), Some(7)]));
        assert_eq!(
            run("SELECT :a, $b", &[named("b", 2), named("a", 1)]),
            Ok(vec![Some(1), Some(2)])
        );
        assert_eq!(run("SELECT :a, :b", &[named("a", 1), named("x", 2)]), Ok(vec![Some(1), None]));
        assert_eq!(run("SELECT ?, :b", &[named("b", 5), positional(6)]), Ok(vec![None, Some(6)]));
        assert_eq!(run("SELECT :a", &[positional(1), positional(2)]), Ok(vec![Some(1)]));
        assert_eq!(run("SELECT ?, ?", &[named("", 1), positional(2)]), Ok(vec![Some(1), Some(2)]));
        assert_eq!(run("SELECT :größe", &[named("größe", 3)]), Ok(vec![Some(3)]));
    }

    #[test]
    fn too_few_values_are_an_error_also_when_there_are_none() {
        let text = |w, g| format!("Client(\"not enough args to execute query: want {w} got {g}\")");
        assert_eq!(run("SELECT ?", &[]), Err(text(1, 0)));
        assert_eq!(run("SELECT ?3", &[positional(1), positional(2)]), Err(text(3, 2)));
        assert_eq!(run("SELECT :a, :b", &[named("a", 1)]), Err(text(2, 1)));
        assert_eq!(run("SELECT ?; SELECT ?", &[positional(1)]), Err(text(1, 0)));
    }

    #[test]
    fn names_begin_with_a_letter() {
        let text = "name \":a\" does not begin with a letter".to_owned();
        assert_eq!(run("SELECT :a", &[named(":a", 1)]), Err(text));
        assert!(run("SELECT 1", &[named("_a", 1)]).is_err());
    }

    #[test]
    fn statements_of_a_string_consume_values_from_the_left_and_share_names() {
        assert_eq!(
            run("SELECT ?; SELECT ?", &[positional(1), positional(2)]),
            Ok(vec![Some(1), Some(2)])
        );
        assert_eq!(run("SELECT :a; SELECT :a", &[named("a", 4)]), Ok(vec![Some(4), Some(4)]));
    }
}

//! Checks, binds and describes a step, which is one statement of a client's session. Readers, open
//! transactions and the applier share this code, so that a step behaves alike in all. Any thread.
//!
//! A *digest* is the hash of a step's result. A transaction conflicts if a rerun gives another one.

use super::kind::{self, Control, Determinism};
use crate::language::bind::{BindError, Binder, Checks};
use crate::language::split;
use crate::language::tokens::{self, Token, Tokens};
use ferrolite_base::command::{
    Code, Column, Description, Observed, Parameter, SqlError, StepResult, StepRows,
};
use ferrolite_sqlite::PreparedStatement;
use std::collections::HashMap;

/// Fails unless the text is exactly one statement.
pub fn check_single(sql: &str) -> Result<(), SqlError> {
    let statements = match memchr::memchr(b';', sql.as_bytes()).is_some() {
        true => split::each(sql).take(2).count(),
        false if sql.starts_with(|first: char| first.is_ascii_alphabetic()) => 1,
        false => Tokens::new(sql).take(1).count(),
    };
    match statements {
        0 => Err(no_statement()),
        1 => Ok(()),
        _ => {
            Err(SqlError::new(Code::MANY_STATEMENTS, "SQL string contains more than one statement"))
        }
    }
}

/// Fails if the statement may compare `sqlite_schema.rootpage`, on which replicas do not agree. The
/// authorizer hides that column, but SQLite does not consult it for NATURAL and USING joins.
pub fn check_joins(sql: &str) -> Result<(), SqlError> {
    if !tokens::mentions(sql, "sqlite_") {
        return Ok(());
    }
    let mut names_catalogue = false;
    let mut may_compare = false;
    let mut is_in_using = false;
    for token in Tokens::new(sql) {
        let names = |name: &str| matches!(token, Token::Word(it) | Token::Quoted(it) if it.eq_ignore_ascii_case(name));
        names_catalogue |= names("sqlite_master") || names("sqlite_schema");
        may_compare |= token.is("natural") || is_in_using && names("rootpage");
        is_in_using = token.is("using") || is_in_using && token != Token::Symbol(')');
    }
    let text = "a statement that names sqlite_schema cannot have NATURAL JOIN or USING (rootpage) \
                in a write or transaction, because rootpage differs between nodes: join with ON";
    if names_catalogue && may_compare { Err(SqlError::new(Code::ERROR, text)) } else { Ok(()) }
}

pub fn no_statement() -> SqlError {
    SqlError::new(Code::NO_STATEMENT, "SQL string does not contain any statement")
}

/// Gives each placeholder its value: by position, or by its name with or without the prefix. Every
/// value needs a placeholder, and every placeholder a value, except in EXPLAIN.
pub fn bind(statement: &mut PreparedStatement, parameters: &[Parameter]) -> Result<(), SqlError> {
    let may_lack_values = statement.is_explain();
    bind_values(statement, parameters, may_lack_values)
}

/// As [`bind`], but EXPLAIN needs its values too, as at feature level 3.
pub fn bind_all(
    statement: &mut PreparedStatement,
    parameters: &[Parameter],
) -> Result<(), SqlError> {
    bind_values(statement, parameters, false)
}

fn bind_values(
    statement: &mut PreparedStatement,
    parameters: &[Parameter],
    may_lack_values: bool,
) -> Result<(), SqlError> {
    let invalid = |text: String| SqlError::new(Code::ARGUMENTS, text);
    let wanted = statement.parameter_count();
    let miscounted =
        || invalid(format!("the statement has {wanted} parameters, got {}", parameters.len()));
    if parameters.len() > wanted {
        return Err(miscounted());
    }
    // Positional values skip the lookup of names.
    if parameters.len() == wanted && parameters.iter().all(|parameter| parameter.name.is_none()) {
        for (number, parameter) in (1..).zip(parameters) {
            statement.bind(number, parameter.value.as_ref())?;
        }
        return Ok(());
    }
    // Of values with the same name, the first one counts.
    let named = parameters.iter().enumerate().rev();
    let named: HashMap<_, _> =
        named.filter_map(|(at, it)| Some((it.name.as_deref()?, at))).collect();
    let find = |(at, name): (usize, Option<&str>)| match parameters.get(at) {
        Some(it) if it.name.is_none() || it.name.as_deref() == name => Some(at),
        _ => name.and_then(|name| named.get(name).or_else(|| named.get(&name[1..])).copied()),
    };
    let found: Vec<_> = statement.parameter_names().enumerate().map(find).collect();
    let mut is_used = vec![false; parameters.len()];
    for (number, at) in (1..).zip(found) {
        let at = match at {
            Some(at) => at,
            None if may_lack_values => continue,
            None => {
                let lacks = |name| invalid(format!("the parameter {name} has no value"));
                return Err(statement.parameter_name(number).map_or_else(miscounted, lacks));
            }
        };
        is_used[at] = true;
        statement.bind(number, parameters[at].value.as_ref())?;
    }
    match is_used.iter().position(|is_used| !is_used) {
        Some(at) => {
            let name = parameters[at].name.as_deref().unwrap_or("?");
            Err(invalid(format!("the statement has no parameter {name}")))
        }
        None => Ok(()),
    }
}

/// As [`bind`], but by the rules of `/db/request`.
pub fn bind_natively(
    statement: &mut PreparedStatement,
    parameters: &[Parameter],
    checks: Checks,
) -> Result<(), SqlError> {
    let invalid = |text: String| SqlError::new(Code::ARGUMENTS, text);
    let mut binder = Binder::new(parameters, checks).map_err(|error| invalid(error.to_string()))?;
    // A step is one statement, so no placeholder follows it.
    binder.bind(statement).and_then(|()| binder.check_surplus("", 0)).map_err(|error| match error {
        BindError::Client(text) => invalid(text),
        BindError::Sqlite(error) => error.into(),
    })
}

/// The columns, with their types as they are written in the schema.
pub fn columns(statement: &PreparedStatement) -> Vec<Column> {
    let column = |index| Column {
        name: statement.column_name(index).to_owned(),
        decl_type: statement.column_decl_type(index).unwrap_or("").to_owned(),
    };
    (0..statement.column_count()).map(column).collect()
}

pub fn describe(statement: &PreparedStatement) -> Description {
    Description {
        parameters: statement.parameter_names().map(|name| name.map(str::to_owned)).collect(),
        columns: columns(statement),
        is_explain: statement.is_explain(),
        is_readonly: statement.is_readonly(),
    }
}

/// The digest of a result at feature level 3. It leaves out what describes the node.
pub fn digest(sql: &str, result: &StepResult) -> u128 {
    match (kind::determinism(sql), result) {
        (Determinism::Nothing, _) => Observed::ANY,
        (Determinism::Rows, Ok(StepRows { columns, rows, .. })) => {
            let of_row = |row: &Vec<_>| {
                let columns = columns.clone();
                let rows = vec![row.clone()];
                Observed::digest(&Ok(StepRows { columns, rows, ..StepRows::default() }))
            };
            // A sum does not depend on the order of the rows.
            rows.iter().map(of_row).fold(1, u128::wrapping_add)
        }
        // The text is left out, because the order of rows decides which error is found first.
        (Determinism::Rows, Err(error)) => Observed::digest(&Err(SqlError::new(error.code, ""))),
        (Determinism::All, _) => Observed::digest(result),
    }
}

/// The digest of a result from feature level 4 on. It also leaves out the numbers with which SQLite
/// tells equal column names apart: from the sixth on they are random.
pub fn digest_of_data(sql: &str, result: &StepResult) -> u128 {
    fn stem(name: &str) -> Option<&str> {
        if !name.ends_with(|last: char| last.is_ascii_digit()) {
            return None;
        }
        name.rsplit_once(':').filter(|(_, number)| number.parse::<u32>().is_ok()).map(|it| it.0)
    }
    match result {
        Ok(rows) if rows.columns.iter().any(|column| stem(&column.name).is_some()) => {
            let mut rows = rows.clone();
            for Column { name, .. } in &mut rows.columns {
                name.truncate(stem(name).map_or(name.len(), str::len));
            }
            digest(sql, &Ok(rows))
        }
        _ => digest(sql, result),
    }
}

/// Whether a step has given the result that its client has observed, by a digest of either level.
pub fn has_digest(sql: &str, result: &StepResult, observed: u128) -> bool {
    observed == Observed::ANY
        || observed == digest_of_data(sql, result)
        || observed == digest(sql, result)
}

pub fn conflict() -> SqlError {
    let text = "database is locked: another write has changed what this transaction has read. \
                It is rolled back: run it again";
    SqlError::new(Code::BUSY, text)
}

/// SQLite's error if the transaction or the savepoint that the statement is about does not exist.
pub fn no_transaction(control: &Control) -> SqlError {
    let text = match control {
        Control::Release(name) | Control::RollbackTo(name) => format!("no such savepoint: {name}"),
        Control::Rollback => "cannot rollback - no transaction is active".to_owned(),
        _ => "cannot commit - no transaction is active".to_owned(),
    };
    SqlError::new(Code::ERROR, text)
}

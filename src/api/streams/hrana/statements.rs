//! The JSON of `POST /`, the API that libSQL's server had before its protocol Hrana. DBeaver's JDBC
//! driver uses it. `decode` and `encode` call these methods, named *plain* because values have no
//! type tags.
//!
//! ```text
//! {"statements": ["SQL", {"q": "SQL", "params": [1, "a"]}, {"q": "SQL", "params": {"a": 1}}]}
//! [{"results": {"columns": ["a"], "rows": [[1]]}}, {"error": "text"}]
//! ```

use super::decode::{Batch, Read, Reader, blob, fault, needed, unknown_member};
use super::encode::{Encoder, HranaError, write_base64, write_real};
use crate::streams::atomic::{Brackets, Plan};
use ferrolite_base::command::{Condition, Parameter, Statement, Step, StepResult, StepRows, Value};
use ferrolite_sql::json::{InvalidText, write_array, write_i64, write_string, write_text};
use ferrolite_sql::language::tokens::{self, Tokens};
use ferrolite_sql::session::kind::{Control, Kind};
use ferrolite_sql::session::nesting::leaves_transaction_open;
use std::time::Duration;

const TRANSACTION: Brackets =
    Brackets { open: "BEGIN IMMEDIATE", close: "COMMIT", undo: &["ROLLBACK"] };

/// Makes the steps one transaction, in which the client's own become savepoints. It begins at the
/// first write, because PRAGMAs such as `foreign_keys` work only before it. `None`: the steps stay
/// independent, which they never do beside a transaction of the client.
pub(super) fn plan(steps: &mut Vec<Step>, is_atomic: bool) -> Result<Option<Plan>, HranaError> {
    let kinds = Vec::from_iter(steps.iter().map(|it| Kind::of(&it.statement.sql)));
    if !is_atomic && !kinds.iter().any(|it| matches!(it, Kind::Control(_))) {
        return Ok(None);
    }
    let mut statements = Vec::from_iter(steps.drain(..).map(|step| step.statement));
    let first = kinds.iter().position(|it| matches!(it, Kind::Write | Kind::Control(_)));
    let last_write = kinds.iter().rposition(|it| *it == Kind::Write);
    let inside = first.filter(|_| last_write.is_some()).map_or(0..0, |first| first..kinds.len());
    let mut has_begun = false;
    for at in inside.clone() {
        let sql = &mut statements[at].sql;
        let verb = match kinds[at] {
            Kind::Control(Control::Begin(_)) => "SAVEPOINT",
            Kind::Control(Control::Commit | Control::Rollback) if !has_begun => {
                let text = "COMMIT and ROLLBACK need a BEGIN before them: nothing has run";
                return Err(HranaError::protocol(text));
            }
            Kind::Control(Control::Commit) => "RELEASE",
            Kind::Control(Control::Rollback) => "ROLLBACK TO",
            _ if !has_begun && Some(at) < last_write && sets_foreign_keys(sql) => {
                let text = "a request is one transaction, so PRAGMA foreign_keys must come before \
                            its first write: nothing has run";
                return Err(HranaError::protocol(text));
            }
            _ => continue,
        };
        has_begun = verb == "SAVEPOINT";
        *sql = format!("{verb} ferrolite_client");
    }
    let condition = |_: &Statement, before: Option<u32>| before.map(Condition::Ok);
    Ok(Some(Plan::append(steps, statements, inside, &TRANSACTION, condition)))
}

fn sets_foreign_keys(sql: &str) -> bool {
    tokens::begins_with(sql, &["pragma"])
        && Tokens::new(sql).any(|token| token.is("foreign_keys"))
        && sql.contains(['=', '('])
}

impl Reader<'_> {
    pub fn plain_statements(&mut self) -> Read<Batch> {
        let statements = self.list("statements", Reader::plain_statement)?;
        if leaves_transaction_open(statements.iter().map(|statement| &*statement.sql)) {
            return Err(fault("a transaction must begin and end in one request: nothing has run"));
        }
        Ok(Batch { steps: statements.into_iter().map(Step::new).collect(), ..Batch::default() })
    }

    fn plain_statement(&mut self) -> Read<Statement> {
        self.count_item()?;
        let mut sql = None;
        let mut parameters = Vec::new();
        if self.scanner.peek() == Some(b'{') {
            self.object("a statement", |reader, key| {
                match key {
                    "q" => sql = Some(reader.string("q")?),
                    "params" => parameters = reader.plain_parameters()?,
                    _ => return Err(unknown_member(key, "a statement has only q and params")),
                }
                Ok(())
            })?;
        } else {
            sql = Some(self.string("a statement that is not an object")?);
        }
        Ok(Statement { sql: needed(sql, "q")?.into_owned(), parameters })
    }

    fn plain_parameters(&mut self) -> Read<Vec<Parameter>> {
        if self.scanner.peek() != Some(b'{') {
            let parameter =
                |reader: &mut Self| reader.plain_value().and_then(|it| reader.parameter(None, it));
            return self.list("params, if not an object,", parameter);
        }
        // `object` would skip a member that is null.
        self.scanner.take(b'{')?;
        let mut parameters = Vec::new();
        while self.scanner.next_member(b'}', parameters.is_empty())? {
            let name = Some(self.scanner.string()?.into_owned());
            self.scanner.take(b':')?;
            let value = self.plain_value()?;
            parameters.push(self.parameter(name, value)?);
        }
        Ok(parameters)
    }

    fn plain_value(&mut self) -> Read<Value> {
        let (word, value) = match self.scanner.peek() {
            Some(b'n') => ("null", Value::Null),
            Some(b't') => ("true", Value::Integer(1)),
            Some(b'f') => ("false", Value::Integer(0)),
            Some(b'"') => return Ok(Value::Text(self.scanner.string()?.into_owned().into_bytes())),
            Some(b'-' | b'0'..=b'9') => {
                let digits = self.scanner.number()?;
                let number = match digits.contains(['.', 'e', 'E']) {
                    true => digits.parse().ok().map(Value::Real),
                    false => digits.parse().ok().map(Value::Integer),
                };
                return number.ok_or_else(|| fault("an integer value must fit in 64 bits"));
            }
            _ => {
                let mut base64 = None;
                self.object("a value that is not a scalar", |reader, key| {
                    match key {
                        "base64" => base64 = Some(reader.string("base64")?),
                        _ => reader.scanner.skip()?,
                    }
                    Ok(())
                })?;
                return blob(&needed(base64, "base64")?);
            }
        };
        self.scanner.word(word)?;
        Ok(value)
    }
}

impl Encoder<'_> {
    pub fn plain_results(&mut self, steps: Vec<Option<StepResult>>, durations: &[Duration]) {
        self.put("[");
        for (number, step) in steps.into_iter().enumerate() {
            self.put(if number == 0 { "" } else { "," });
            let start = self.out.len();
            let Some(step) = step else {
                self.put("null");
                continue;
            };
            let written = match step {
                Ok(rows) => self.plain_rows(&rows, durations[number]),
                Err(error) => Err(error.into()),
            };
            if let Err(fault) = written {
                self.out.truncate(start);
                self.put("{\"error\":");
                write_string(self.out, fault.message.as_bytes());
                self.put(",\"code\":");
                write_string(self.out, fault.code.as_bytes());
                self.put("}");
            }
        }
        self.put("]");
    }

    fn plain_rows(&mut self, rows: &StepRows, duration: Duration) -> Result<(), HranaError> {
        self.put("{\"results\":{\"columns\":");
        write_array(self.out, &rows.columns, |out, it| write_string(out, it.name.as_bytes()));
        if !rows.columns.is_empty() {
            self.check_size()?;
        }
        self.put(",\"rows\":[");
        for (at, row) in rows.rows.iter().enumerate() {
            self.put(if at == 0 { "" } else { "," });
            self.row(&rows.columns, row, true)?;
            self.check_size()?;
        }
        self.put("]");
        self.statistics(rows, rows.rows.len() as u64, duration);
        self.put("}}");
        Ok(())
    }
}

pub(super) fn write_plain_value(out: &mut Vec<u8>, value: &Value) -> Result<(), InvalidText> {
    match value {
        Value::Integer(integer) => write_i64(out, *integer),
        Value::Real(real) if !real.is_nan() => write_real(out, *real),
        Value::Null | Value::Real(_) => out.extend_from_slice(b"null"),
        Value::Text(text) => write_text(out, text)?,
        Value::Blob(bytes) => {
            out.extend_from_slice(b"{\"base64\":");
            write_base64(out, bytes);
            out.push(b'}');
        }
    }
    Ok(())
}

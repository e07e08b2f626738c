//! What the shell makes of the responses to SQL.

use super::counters::Counters;
use super::printer::Printer;
pub use ferrolite_api::response_reader::{Done, Failure, Results, Value, read};
use ferrolite_base::command::strict;
use ferrolite_sql::limits;
use ferrolite_sql::session::size;
use std::io::{self, Read};

const TEXT_NO_TABLE: &str = "no such table: ";

/// The errors of SQL for which the shell has advice.
pub enum SqlError<'a> {
    UnknownName(&'a str),
    /// The word at which the parser stopped.
    Syntax(&'a str),
    TooLarge,
}

impl SqlError<'_> {
    /// The API has no code for a statement's error, only SQLite's text.
    pub fn classify(text: &str) -> Option<SqlError<'_>> {
        if matches!(text, "string or blob too big" | "statement too long") {
            return Some(SqlError::TooLarge);
        }
        let name = text.strip_prefix(TEXT_NO_TABLE).or(text.strip_prefix("no such column: "));
        let word = || text.strip_prefix("near \"")?.strip_suffix("\": syntax error");
        name.map(SqlError::UnknownName).or_else(|| word().map(SqlError::Syntax))
    }

    /// Whether an interactive transaction, or a result of it, is too large.
    pub fn is_limit(text: &str) -> bool {
        size::is_exceeded(text) || limits::is_result_too_large(text)
    }
}

/// Passes results to the printer, and notes what the session needs of them.
pub struct Noting<'a> {
    pub printer: Printer<'a>,
    pub counters: Counters,
    /// The counters before the request.
    pub before: Counters,
    /// Whether the node has marked its first error as a refusal. `None`: it has given none.
    pub is_refusal: Option<bool>,
    pub has_error: bool,
}

impl Results for Noting<'_> {
    fn columns(&mut self, names: Vec<String>) -> io::Result<()> {
        self.printer.columns(names)
    }

    fn row(&mut self, values: Vec<Value>) -> io::Result<()> {
        // Only `counters::QUERY` follows the statements.
        if self.printer.at == self.printer.statements.len() && !self.has_error {
            self.counters.learn(&values, self.before);
        }
        self.printer.row(values)
    }

    fn end(&mut self, done: Done) -> io::Result<()> {
        let Printer { statements, at, is_at_prelude, error, .. } = &self.printer;
        if let Some(statement) = statements.get(*at).filter(|_| !is_at_prelude && error.is_none()) {
            self.counters.note(&statement.sql, &done);
        }
        if let Some(text) = &done.error {
            if !strict::is_consequence(text) {
                // The printer may have refused a row before.
                self.is_refusal
                    .get_or_insert(done.is_refusal || error.is_some() && !self.has_error);
            }
            self.has_error = true;
        }
        self.printer.end(done)
    }
}

/// Reads the rows of a single statement; for queries that the shell itself makes.
pub fn rows(body: impl Read, is_exact: bool) -> anyhow::Result<Vec<Vec<Value>>> {
    let mut results = Collected::default();
    read(body, is_exact, &mut results)?;
    results.error.map_or(Ok(results.rows), |text| anyhow::bail!(text))
}

#[derive(Debug, Default)]
struct Collected {
    rows: Vec<Vec<Value>>,
    error: Option<String>,
}

impl Results for Collected {
    fn row(&mut self, values: Vec<Value>) -> io::Result<()> {
        self.rows.push(values);
        Ok(())
    }

    fn end(&mut self, done: Done) -> io::Result<()> {
        self.error = self.error.take().or(done.error);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collected(json: &str) -> Result<Collected, Failure> {
        let mut results = Collected::default();
        read(json.as_bytes(), false, &mut results).map(|()| results)
    }

    #[test]
    fn values_keep_all_their_digits_and_their_type() {
        let json = r#"{"results":[{"columns":["a"],"types":["x"],"values":[[9007199254740993,1.0,
            1e999,null,true,"007",[],[0,255]]],"time":0.5}],"raft_index":5}"#;
        let number = |text: &str| Value::Number(text.to_owned());
        assert_eq!(
            collected(json).expect("an answer").rows,
            [[
                number("9007199254740993"),
                number("1.0"),
                number("1e+999"),
                Value::Null,
                Value::Boolean(true),
                Value::Text("007".to_owned()),
                Value::Blob(Vec::new()),
                Value::Blob(vec![0, 255]),
            ]]
        );
    }

    #[test]
    fn literals_become_what_they_stand_for() {
        let json = r#"{"results":[{"columns":["a"],"types":[""],"values":[["9007199254740993","1.0","-9e999",
            null,"'007'","''","''''","'it''s'","X''","X'00Ff'"]]}]}"#;
        let mut results = Collected::default();
        read(json.as_bytes(), true, &mut results).expect("an answer");
        let number = |text: &str| Value::Number(text.to_owned());
        let text = |text: &str| Value::Text(text.to_owned());
        assert_eq!(
            results.rows,
            [[
                number("9007199254740993"),
                number("1.0"),
                number("-9e999"),
                Value::Null,
                text("007"),
                text(""),
                text("'"),
                text("it's"),
                Value::Blob(Vec::new()),
                Value::Blob(vec![0, 255]),
            ]]
        );
    }

    #[test]
    fn errors_are_distinguished() {
        let of_statement = collected(r#"{"results":[{"error":"no such table: x"}]}"#);
        assert_eq!(of_statement.expect("an answer").error.as_deref(), Some("no such table: x"));
        let of_request = collected(r#"{"results":[],"error":"stale read"}"#);
        assert!(matches!(of_request, Err(Failure::Request(text)) if text == "stale read"));
        for broken in ["", "<html>", r#"{"results":[{"columns":["a"],"values":[[1]"#] {
            assert!(matches!(collected(broken), Err(Failure::Response(_))), "{broken}");
        }
    }

    #[test]
    fn the_limits_of_every_release_are_recognised() {
        for text in [
            "the transaction is rolled back: it is over the limit of 12 MiB",
            "the result is larger than 16777216 bytes",
            "result larger than 5 bytes (-db-max-result-size): select fewer rows",
        ] {
            assert!(SqlError::is_limit(text), "{text}");
        }
        assert!(!SqlError::is_limit("the transaction is rolled back: it was idle"));
    }
}

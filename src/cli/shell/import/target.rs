//! Sends the batches of an import to `/db/execute`, or into a script's transaction.

use crate::cli::shell::format::hexadecimal;
use crate::cli::shell::nodes::{Call, Unauthorized};
use crate::cli::shell::results::{self, Done, Failure, Results, SqlError};
use crate::cli::shell::session::{Session, json};
use crate::cli::shell::transaction::accepted;
use ferrolite_base::command::Value;
use ferrolite_import::{Database, Message, Sql, Target, WriteError, WriteResult};
use ferrolite_transport::client::Answer;
use std::io;

pub struct Destination<'a> {
    pub session: &'a mut Session,
    /// The PRAGMAs before each batch that is a request of its own.
    pub prelude: Option<String>,
}

impl Target for Destination<'_> {
    type Request = String;

    fn encode(statements: Vec<Sql>) -> String {
        let mut body = vec![b'['];
        for (at, sql) in statements.iter().enumerate() {
            body.extend_from_slice(if at == 0 { b"[" } else { b",[" });
            append(&mut body, &sql.text);
            for value in sql.values {
                body.push(b',');
                match value {
                    Value::Null => body.extend_from_slice(b"null"),
                    Value::Integer(integer) => append(&mut body, integer),
                    Value::Real(real) if real.is_finite() => append(&mut body, real),
                    // JSON has no infinity. A column of numbers makes it of this text.
                    Value::Real(real) => append(&mut body, &format!("{}e999", 9.0 * real.signum())),
                    Value::Text(text) => append(&mut body, &String::from_utf8_lossy(text)),
                    Value::Blob(bytes) => append(&mut body, &hexadecimal(bytes)),
                }
            }
            body.push(b']');
        }
        body.push(b']');
        String::from_utf8(body).expect("JSON is text")
    }

    fn write(&mut self, mut body: String, is_transaction: bool) -> WriteResult {
        if self.session.held.is_some() {
            return self.write_within(body, is_transaction);
        }
        let Some(prelude) = self.prelude.clone().filter(|_| body != "[]") else {
            return self.execute(body, is_transaction);
        };
        body.insert_str(1, &format!("{},", serde_json::json!([prelude])));
        let mut results = self.execute(body, is_transaction)?.into_iter();
        match results.next() {
            Some(Err(_)) => Err(WriteError {
                text: format!("the node has refused {prelude}"),
                may_have_run: !is_transaction,
            }),
            _ => Ok(results.collect()),
        }
    }
}

impl Destination<'_> {
    fn execute(&mut self, body: String, is_transaction: bool) -> WriteResult {
        let path = if is_transaction { "db/execute?transaction" } else { "db/execute" };
        counts(self.session.nodes.send(&Call::statements(path, body)))
    }

    /// Within a script's transaction, a savepoint takes the place of the batch's own.
    fn write_within(&mut self, body: String, is_transaction: bool) -> WriteResult {
        if !is_transaction {
            return self.send_within(body);
        }
        self.control("SAVEPOINT import")?;
        let results = self.send_within(body)?;
        if let Some(Err(cause)) = results.iter().find(|it| it.is_err()) {
            // A conflict clause or a trigger may have ended the whole transaction.
            self.control("ROLLBACK TO import")
                .map_err(|error| WriteError::of_text(format!("{}: {}", cause.text, error.text)))?;
        }
        self.control("RELEASE import").map(|()| results)
    }

    fn control(&mut self, sql: &str) -> Result<(), WriteError> {
        let error = self.send_within(json(&[sql]))?.into_iter().find_map(Result::err);
        error.map_or(Ok(()), |error| Err(WriteError::of_text(error.text)))
    }

    fn send_within(&mut self, body: String) -> WriteResult {
        let open = self.session.open.as_ref().expect("the load was admitted");
        let results = counts(open.ask(&mut self.session.nodes, "", body).and_then(accepted))?;
        let mut errors = results.iter().filter_map(|it| it.as_ref().err());
        match errors.find(|it| SqlError::is_limit(&it.text)) {
            Some(limit) => Err(WriteError::of_text(limit.text.clone())),
            None => Ok(results),
        }
    }
}

fn counts(response: anyhow::Result<Answer>) -> WriteResult {
    let response = response.map_err(|error| WriteError {
        text: format!("{error:#}"),
        may_have_run: !error.is::<Unauthorized>(),
    })?;
    let mut counts = Counts(Vec::new());
    results::read(response, false, &mut counts).map_err(|failure| match failure {
        Failure::Request(text) => WriteError::of_text(text),
        other => WriteError { text: other.to_string(), may_have_run: true },
    })?;
    Ok(counts.0)
}

impl Database for Destination<'_> {
    fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Message> {
        let rows = match self.session.held {
            Some(_) => self.session.ask(&[sql], ""),
            None => (self.session.nodes.send(&Call::statements("db/query", json(&[sql]))))
                .and_then(|response| results::rows(response, false)),
        };
        let rows = rows.map_err(|error| Message::new(format!("{error:#}")))?;
        Ok(rows.into_iter().map(super::texts).collect())
    }
}

fn append(out: &mut Vec<u8>, value: &impl serde::Serialize) {
    serde_json::to_writer(out, value).expect("a vector takes everything");
}

/// What became of the statements of a request.
struct Counts(Vec<Result<u64, Message>>);

impl Results for Counts {
    fn end(&mut self, done: Done) -> io::Result<()> {
        self.0
            .push(done.error.map(Message::new).map_or(Ok(done.rows_affected.unsigned_abs()), Err));
        Ok(())
    }
}

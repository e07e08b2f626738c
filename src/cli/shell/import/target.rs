//! Sends the batches of an import to `/db/execute`.

use crate::cli::shell::format::hexadecimal;
use crate::cli::shell::nodes::{Call, Nodes, Unauthorized};
use crate::cli::shell::pragmas::Pragmas;
use crate::cli::shell::results::{self, Done, Failure, Results};
use ferrolite_base::command::Value;
use ferrolite_import::{Database, Message, Sql, Target, WriteError, WriteResult};
use std::io;

impl Target for Nodes {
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

    fn write(&mut self, body: String, is_transaction: bool) -> WriteResult {
        let path = if is_transaction { "db/execute?transaction" } else { "db/execute" };
        let response = self.send(&Call::statements(path, body)).map_err(|error| WriteError {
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
}

/// Puts the shell's PRAGMAs before each batch.
pub struct WithPragmas<'a>(pub &'a mut Nodes, pub &'a Pragmas);

impl Target for WithPragmas<'_> {
    type Request = String;

    fn encode(statements: Vec<Sql>) -> String {
        Nodes::encode(statements)
    }

    fn write(&mut self, mut body: String, is_transaction: bool) -> WriteResult {
        let Some(prelude) = self.1.prelude().filter(|_| body != "[]") else {
            return self.0.write(body, is_transaction);
        };
        body.insert_str(1, &format!("{},", serde_json::json!([prelude])));
        let mut results = self.0.write(body, is_transaction)?.into_iter();
        match results.next() {
            Some(Err(_)) => Err(WriteError {
                text: format!("the node has refused {prelude}"),
                may_have_run: !is_transaction,
            }),
            _ => Ok(results.collect()),
        }
    }
}

impl Database for Nodes {
    fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Message> {
        let body = Self::encode(vec![Sql { text: sql.to_owned(), values: &[] }]);
        let rows = self.send(&Call::statements("db/query", body));
        let rows = rows.and_then(|response| results::rows(response, false));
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

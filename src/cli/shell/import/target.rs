//! Sends the batches of an import to `/db/execute`, or into a script's transaction.

use crate::cli::shell::nodes::{Call, Refused, Unauthorized};
use crate::cli::shell::results::{self, Done, Failure, Results, SqlError};
use crate::cli::shell::session::{Session, json};
use crate::cli::shell::transaction::accepted;
use ferrolite_base::command::ValueRef;
use ferrolite_import::{
    Database, LONG_WRITE_TIMEOUT, Message, Sql, Target, WriteError, WriteResult,
};
use ferrolite_sql::json::write_string;
use std::io::{self, Read};

/// A body of this size passes wherever a batch does.
const SMALL_BYTES: usize = 1 << 16;

#[derive(serde::Deserialize)]
struct Position {
    raft_index: u64,
}

pub struct Destination<'a> {
    session: &'a mut Session,
    /// The PRAGMAs before each batch that is a request of its own.
    prelude: Option<String>,
    last_index: u64,
    /// The largest body that is known to pass, and whether a larger one has failed.
    accepted_bytes: usize,
    is_limited: bool,
}

impl Target for Destination<'_> {
    type Request = String;

    fn encode(statements: Vec<Sql>) -> String {
        let mut body = vec![b'['];
        for (at, sql) in statements.into_iter().enumerate() {
            body.extend_from_slice(if at == 0 { b"[" } else { b",[" });
            append_text(&mut body, sql.text.as_bytes());
            for value in sql.values {
                body.push(b',');
                match value {
                    ValueRef::Null => body.extend_from_slice(b"null"),
                    ValueRef::Integer(integer) => append(&mut body, &integer),
                    ValueRef::Real(real) if real.is_finite() => append(&mut body, &real),
                    // JSON has no infinity. A column of numbers makes it of this text.
                    ValueRef::Real(real) => {
                        append(&mut body, &format!("{}e999", 9.0 * real.signum()))
                    }
                    ValueRef::Text(text) => append_text(&mut body, text),
                    ValueRef::Blob(bytes) => append(&mut body, &bytes),
                }
            }
            body.push(b']');
        }
        body.push(b']');
        String::from_utf8(body).expect("JSON is text")
    }

    fn write(&mut self, body: String, is_transaction: bool) -> WriteResult {
        match self.session.held {
            Some(_) => self.write_within(body, is_transaction),
            None => self.write_alone(body, is_transaction, false),
        }
    }

    fn write_long(&mut self, body: String) -> WriteResult {
        // The node or a proxy may refuse a large body by closing the connection, which would leave
        // the outcome of a write unknown. So a read goes first.
        if body.len() > self.accepted_bytes {
            let padding = " ".repeat(body.len() / 8 * 9);
            let probe = format!(r#"[["SELECT ? IS NULL","{padding}"]]"#);
            let probe = Call::statements("db/query?level=weak", probe);
            if let Err(error) = self.session.nodes.send(&probe) {
                self.is_limited = true;
                return Err(WriteError { text: error.to_string(), may_have_run: false });
            }
            self.accepted_bytes = padding.len() - SMALL_BYTES / 16;
        }
        self.write_alone(body, true, true)
    }

    fn last_index(&self) -> u64 {
        self.last_index
    }

    fn batches_allowed(&mut self, wanted: usize) -> usize {
        if self.is_limited || !self.session.nodes.is_ferrolite() { 1 } else { wanted }
    }
}

impl<'a> Destination<'a> {
    pub fn new(prelude: Option<String>, session: &'a mut Session) -> Destination<'a> {
        Destination {
            session,
            prelude,
            last_index: 0,
            accepted_bytes: SMALL_BYTES,
            is_limited: false,
        }
    }

    fn write_alone(
        &mut self,
        mut body: String,
        is_transaction: bool,
        is_long: bool,
    ) -> WriteResult {
        let Some(prelude) = self.prelude.clone().filter(|_| body != "[]") else {
            return self.execute(body, is_transaction, is_long);
        };
        body.insert_str(1, &format!("{},", serde_json::json!([prelude])));
        let mut results = self.execute(body, is_transaction, is_long)?.into_iter();
        match results.next() {
            Some(Err(_)) => Err(WriteError {
                text: format!("the node has refused {prelude}"),
                may_have_run: !is_transaction,
            }),
            _ => Ok(results.collect()),
        }
    }

    fn execute(&mut self, body: String, is_transaction: bool, is_long: bool) -> WriteResult {
        let transaction = if is_transaction { "&transaction" } else { "&keep_going" };
        let path = format!("db/execute?raft_index{transaction}");
        let response = if is_long {
            let path = format!("{path}&timeout={}s", LONG_WRITE_TIMEOUT.as_secs());
            let call =
                Call::statements(path, body).patient(&self.session.nodes, LONG_WRITE_TIMEOUT);
            match self.session.is_interrupted() {
                // The tables get their indexes after Ctrl-C too.
                true => self.session.nodes.after_interrupt().and_then(|mut it| it.send(&call)),
                false => self.session.nodes.send(&call),
            }
        } else {
            self.session.nodes.send(&Call::statements(path, body))
        };
        let text = response.and_then(|response| Ok(response.text()?));
        let position = text.as_ref().ok().and_then(|it| serde_json::from_str::<Position>(it).ok());
        self.last_index = position.map_or(self.last_index, |it| it.raft_index);
        counts(text.map(io::Cursor::new))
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

fn counts(response: anyhow::Result<impl Read>) -> WriteResult {
    let response = response.map_err(|error| WriteError {
        text: format!("{error:#}"),
        may_have_run: !error.is::<Unauthorized>()
            && !matches!(error.downcast_ref(), Some(Refused(507, _))),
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

    fn write_limits(&mut self) -> Option<serde_json::Value> {
        // A script's transaction has other limits, for all its work together.
        let Session { held, nodes, .. } = &mut *self.session;
        held.is_none().then(|| nodes.json("status?key=write_limits").ok())?
    }
}

/// `write_string` is many times faster than serde, but its escapes can be six times as long.
fn append_text(out: &mut Vec<u8>, text: &[u8]) {
    let start = out.len();
    write_string(out, text);
    if out.len() > start + text.len() + 2 {
        out.truncate(start);
        append(out, &String::from_utf8_lossy(text));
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

//! Writes results and errors as JSON. Results are written by hand, because serde's derive takes
//! two to three times the instructions, and cannot take back a step that exceeds the size limit.
//!
//! `rows_read` is the number of rows returned, and `rows_written` leaves out the rows of triggers.
//! `query_duration_ms` includes the waits for the write lock and for replication; the statements of
//! one log entry have equal shares of it.

use super::statements::write_plain_value;
use super::{Shape, ValueForm};
use crate::engine::{Response, ResponseBody};
use crate::{headers, reply};
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ferrolite_base::auth::Credentials;
use ferrolite_base::command::{Code, Column, Description, SqlError, StepResult, StepRows, Value};
use ferrolite_base::sys::admission::TEXT_RESULTS_BUSY;
use ferrolite_base::sys::held;
use ferrolite_replica::coordinator::Answer;
use ferrolite_sql::json::{
    InvalidText, after_write, invalid_text, with_limit, write_array, write_f64, write_i64,
    write_string, write_text, write_u64,
};
use ferrolite_sql::limits::ENTRY_RESULT_BYTES_MAX;
use ferrolite_sql::policy::authorizer::TEXT_PRAGMA;
use serde::Serialize;
use std::time::Duration;

/// `@libsql/client` reads an error only if its content type is exactly this.
pub(super) const JSON: &str = "application/json";

const WHY_NO_PRAGMA: &str =
    "no client controls the files of a node, their encryption, or the debugging of SQLite";

const LONG_TEXT_BYTES: usize = 16 * 1024;

/// An error as drivers get it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(in crate::streams) struct HranaError {
    pub message: String,
    pub code: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    extended_code: Option<&'static str>,
}

impl HranaError {
    pub fn new(code: &'static str, message: impl Into<String>) -> HranaError {
        HranaError { code, extended_code: None, message: message.into() }
    }

    /// The client has violated the protocol.
    pub fn protocol(message: impl Into<String>) -> HranaError {
        HranaError::new("PROTOCOL_ERROR", message)
    }

    pub fn unauthorized(caller: &Credentials) -> HranaError {
        match caller.is_anonymous() {
            true => HranaError::new(
                "AUTH_JWT_MISSING",
                "unauthorized: the token must be base64 of name:password",
            ),
            false => HranaError::new(
                "AUTH_JWT_INVALID",
                "unauthorized: wrong name or password, or no permission for SQL",
            ),
        }
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        serde_json::to_writer(out, self).expect("strings are JSON");
    }

    /// To a driver, an error status means that its stream is dead. Go's reads only `error`.
    pub fn response(&self, status: u16) -> Response {
        let mut body = Vec::new();
        self.write(&mut body);
        body.pop();
        body.extend_from_slice(b",\"error\":");
        write_string(&mut body, self.message.as_bytes());
        body.push(b'}');
        reply::body(status, JSON, body)
    }

    /// Turns an error in the form of our own API into a [`HranaError::response`].
    pub fn reword(Response { status, mut headers, body }: Response) -> Response {
        let is_reworded = headers.iter().any(|it| it.0 == headers::CONTENT_TYPE && it.1 == JSON);
        let message = match &body {
            _ if is_reworded => return Response { status, headers, body },
            ResponseBody::Bytes(text) => String::from_utf8_lossy(text).trim_end().to_owned(),
            _ if status == 405 => "this path accepts only POST".to_owned(),
            _ => format!("HTTP status {status}"),
        };
        let fault = match status {
            401 | 403 => HranaError::new("AUTH_FORBIDDEN", message),
            429 => HranaError::new("AUTH_TOO_MANY_ATTEMPTS", message),
            500.. => HranaError::new(Code::UNAVAILABLE.name(), message),
            _ => HranaError::protocol(message),
        };
        let mut response = fault.response(status);
        headers.retain(|(name, _)| *name != headers::CONTENT_TYPE);
        response.headers.append(&mut headers);
        response
    }
}

impl From<SqlError> for HranaError {
    fn from(SqlError { code, message }: SqlError) -> HranaError {
        // The bare text is rqlite's, and is part of stored outcomes.
        let message = match &*message {
            TEXT_PRAGMA => format!("{TEXT_PRAGMA}: {WHY_NO_PRAGMA}"),
            _ => with_limit(&message).into_owned(),
        };
        let message = if code.0 > 0 { format!("SQLite error: {message}") } else { message };
        let extended_code = Some(code.extended_name()).filter(|name| *name != code.name());
        HranaError { code: code.name(), extended_code, message }
    }
}

/// Appends to a response of at most `bytes_max` bytes.
pub(super) struct Encoder<'a> {
    pub out: &'a mut Vec<u8>,
    pub bytes_max: usize,
    pub values: ValueForm,
    /// The request has written, which an error about its rows must say.
    pub has_written: bool,
}

impl Encoder<'_> {
    /// Writes the object `response`.
    ///
    /// # Errors
    /// The request has failed. The caller must remove what was written.
    pub fn response(
        &mut self,
        shape: Shape,
        result: Answer,
        durations: &[Duration],
    ) -> Result<(), HranaError> {
        self.put(match shape {
            Shape::Execute => "{\"type\":\"execute\",\"result\":",
            Shape::Batch => "{\"type\":\"batch\",\"result\":",
            Shape::Describe => "{\"type\":\"describe\",\"result\":",
            Shape::Sequence => "{\"type\":\"sequence\"",
            Shape::Cursor | Shape::Statements => unreachable!("these have forms of their own"),
        });
        self.result(shape, result, durations)?;
        self.put("}");
        Ok(())
    }

    /// Writes the value of `result`, or the lines of a cursor. Each step has one of `durations`.
    ///
    /// # Errors
    /// As for `response`.
    pub fn result(
        &mut self,
        shape: Shape,
        result: Answer,
        durations: &[Duration],
    ) -> Result<(), HranaError> {
        let (mut steps, has_written) = match result {
            Answer::Steps { results, has_written } => (results, has_written),
            Answer::Described(description) => {
                self.description(&description?);
                return self.check_size();
            }
        };
        self.has_written = has_written;
        // An error would tell the client that nothing is stored. The session has limited the rows.
        if has_written {
            self.bytes_max = usize::MAX;
        }
        match shape {
            Shape::Batch => self.batch(steps, durations),
            Shape::Cursor => self.cursor(steps, durations),
            Shape::Statements => self.plain_results(steps, durations),
            Shape::Sequence => steps.into_iter().flatten().try_for_each(|step| step.map(drop))?,
            Shape::Execute | Shape::Describe => {
                let step = steps.pop().flatten().expect("a step without a condition runs");
                self.rows(&step?, durations[0])?;
            }
        }
        Ok(())
    }

    fn batch(&mut self, steps: Vec<Option<StepResult>>, durations: &[Duration]) {
        let mut faults = Vec::with_capacity(steps.len());
        self.put("{\"step_results\":[");
        for (number, step) in steps.into_iter().enumerate() {
            self.put(if faults.is_empty() { "" } else { "," });
            let start = self.out.len();
            let written = step.map(|step| self.rows(&step?, durations[number]));
            if !matches!(written, Some(Ok(()))) {
                self.out.truncate(start);
                self.put("null");
            }
            faults.push(written.and_then(Result::err));
        }
        self.put("],\"step_errors\":");
        write_array(self.out, faults, |out, fault| match fault {
            Some(fault) => fault.write(out),
            None => out.extend_from_slice(b"null"),
        });
        self.put("}");
    }

    fn cursor(&mut self, steps: Vec<Option<StepResult>>, durations: &[Duration]) {
        for (number, step) in steps.into_iter().enumerate() {
            self.cursor_step(number, step, durations);
        }
    }

    /// One line for each entry.
    pub fn cursor_step(&mut self, number: usize, step: Option<StepResult>, durations: &[Duration]) {
        let Some(step) = step else { return };
        let start = self.out.len();
        if let Err(fault) = step
            .map_err(HranaError::from)
            .and_then(|rows| self.entries(number, &rows, durations[number]))
        {
            self.out.truncate(start);
            self.step_error(number, &fault);
        }
    }

    fn entries(
        &mut self,
        number: usize,
        rows: &StepRows,
        duration: Duration,
    ) -> Result<(), HranaError> {
        self.step_begin(number, &rows.columns);
        if !rows.columns.is_empty() {
            self.check_size()?;
        }
        for row in &rows.rows {
            self.row_line(&rows.columns, row)?;
            self.check_size()?;
        }
        self.step_end(rows, rows.rows.len() as u64, duration);
        Ok(())
    }

    pub fn step_begin(&mut self, number: usize, columns: &[Column]) {
        self.put("{\"type\":\"step_begin\",\"step\":");
        write_u64(self.out, number as u64);
        self.put(",\"cols\":");
        self.columns(columns);
        self.put("}\n");
    }

    /// Writes nothing if it fails.
    pub fn row_line(&mut self, columns: &[Column], row: &[Value]) -> Result<(), HranaError> {
        let start = self.out.len();
        self.put("{\"type\":\"row\",\"row\":");
        self.row(columns, row, self.values.is_plain).inspect_err(|_| self.out.truncate(start))?;
        self.put("}\n");
        Ok(())
    }

    pub fn step_error(&mut self, number: usize, fault: &HranaError) {
        self.put("{\"type\":\"step_error\",\"step\":");
        write_u64(self.out, number as u64);
        self.put(",\"error\":");
        fault.write(self.out);
        self.put("}\n");
    }

    pub fn step_end(&mut self, rows: &StepRows, rows_read: u64, duration: Duration) {
        self.put("{\"type\":\"step_end\",");
        self.counts(rows, rows_read, duration);
        self.put("}\n");
    }

    fn rows(&mut self, rows: &StepRows, duration: Duration) -> Result<(), HranaError> {
        self.put("{\"cols\":");
        self.columns(&rows.columns);
        if !rows.columns.is_empty() {
            self.check_size()?;
        }
        self.put(",\"rows\":[");
        for (at, row) in rows.rows.iter().enumerate() {
            self.put(if at == 0 { "" } else { "," });
            self.row(&rows.columns, row, self.values.is_plain)?;
            self.check_size()?;
        }
        self.put("],");
        self.counts(rows, rows.rows.len() as u64, duration);
        self.put("}");
        Ok(())
    }

    pub fn row(
        &mut self,
        columns: &[Column],
        row: &[Value],
        is_plain: bool,
    ) -> Result<(), HranaError> {
        self.out.push(b'[');
        for (at, value) in row.iter().enumerate() {
            if at > 0 {
                self.out.push(b',');
            }
            if let Value::Text(text) = value
                && text.len() > LONG_TEXT_BYTES
            {
                // An escape has up to six bytes, so the size is checked before it takes the memory.
                let escapes = text.iter().filter(|byte| matches!(byte, ..8 | 11 | 14..32)).count();
                self.check_bytes(self.out.len() + text.len() + 5 * escapes)?;
            }
            let start = self.out.len();
            let written = match is_plain {
                true => write_plain_value(self.out, value),
                false => write_value(self.out, value),
            };
            written.or_else(|InvalidText| self.replace_text(start, &columns[at], value))?;
        }
        self.out.push(b']');
        Ok(())
    }

    /// Replaces an invalid text, which was written from `start` on, if the client takes its bytes.
    #[cold]
    fn replace_text(
        &mut self,
        start: usize,
        column: &Column,
        value: &Value,
    ) -> Result<(), HranaError> {
        if let (true, Value::Text(bytes)) = (self.values.has_text_bytes, value) {
            self.out.truncate(start);
            self.put("{\"type\":\"text\",\"base64\":");
            write_base64(self.out, bytes);
            self.put("}");
            return Ok(());
        }
        let text = invalid_text(&column.name);
        let text = if self.has_written { after_write(&text) } else { text };
        Err(HranaError::new(Code::ERROR.name(), text))
    }

    pub fn check_size(&self) -> Result<(), HranaError> {
        self.check_bytes(self.out.len())
    }

    /// Whether the response may grow to `bytes`. Reserves the memory for it and its rows.
    #[inline]
    fn check_bytes(&self, bytes: usize) -> Result<(), HranaError> {
        let memory = bytes + bytes.min(ENTRY_RESULT_BYTES_MAX);
        // A response without a limit belongs to a write or a cursor, and must not fail.
        if self.bytes_max == usize::MAX {
            held::reserve_due(memory);
            return Ok(());
        }
        if bytes <= self.bytes_max {
            let busy = || HranaError::new(Code::UNAVAILABLE.name(), TEXT_RESULTS_BUSY);
            return held::reserve(memory).then_some(()).ok_or_else(busy);
        }
        let text = format!(
            "the statement has run, but the answer is larger than {} bytes (-db-max-result-size): \
             select fewer rows or columns, or page with LIMIT",
            self.bytes_max
        );
        Err(HranaError::new(Code::TOO_LARGE.name(), text))
    }

    fn counts(&mut self, rows: &StepRows, rows_read: u64, duration: Duration) {
        self.put("\"affected_row_count\":");
        write_u64(self.out, rows.rows_affected.unwrap_or(0));
        match rows.last_insert_rowid {
            None => self.put(",\"last_insert_rowid\":null"),
            Some(rowid) => {
                self.put(",\"last_insert_rowid\":\"");
                write_i64(self.out, rowid);
                self.put("\"");
            }
        }
        self.statistics(rows, rows_read, duration);
    }

    /// SQLite does not count the rows that it visits, so `rows_read` are those of the result.
    pub fn statistics(&mut self, rows: &StepRows, rows_read: u64, duration: Duration) {
        self.put(",\"rows_read\":");
        write_u64(self.out, rows_read);
        self.put(",\"rows_written\":");
        write_u64(self.out, rows.rows_affected.unwrap_or(0));
        self.put(",\"query_duration_ms\":");
        write_f64(self.out, duration.as_micros() as f64 / 1000.0);
    }

    fn columns(&mut self, columns: &[Column]) {
        write_array(self.out, columns, |out, column| {
            out.extend_from_slice(b"{\"name\":");
            write_string(out, column.name.as_bytes());
            out.extend_from_slice(b",\"decltype\":");
            write_optional(out, Some(column.decl_type.as_str()).filter(|name| !name.is_empty()));
            out.push(b'}');
        });
    }

    fn description(&mut self, description: &Description) {
        self.put("{\"params\":");
        write_array(self.out, &description.parameters, |out, name| {
            out.extend_from_slice(b"{\"name\":");
            write_optional(out, name.as_deref());
            out.push(b'}');
        });
        self.put(",\"cols\":");
        self.columns(&description.columns);
        self.put(",\"is_explain\":");
        self.put(boolean(description.is_explain));
        self.put(",\"is_readonly\":");
        self.put(boolean(description.is_readonly));
        self.put("}");
    }

    /// Writes a `response` that has only its type.
    pub fn plain(&mut self, kind: &str) {
        self.put("{\"type\":\"");
        self.put(kind);
        self.put("\"}");
    }

    pub fn autocommit(&mut self, is_autocommit: bool) {
        self.put("{\"type\":\"get_autocommit\",\"is_autocommit\":");
        self.put(boolean(is_autocommit));
        self.put("}");
    }

    pub fn put(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }
}

pub(super) fn boolean(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

pub(super) fn write_optional(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => write_string(out, text.as_bytes()),
        None => out.extend_from_slice(b"null"),
    }
}

/// JSON has no word for infinity, but parsers read `1e999` as one.
pub(super) fn write_real(out: &mut Vec<u8>, real: f64) {
    let mut buffer = zmij::Buffer::new();
    let digits = match real {
        f64::INFINITY => "1e999",
        f64::NEG_INFINITY => "-1e999",
        finite => buffer.format_finite(finite),
    };
    out.extend_from_slice(digits.as_bytes());
}

/// Without padding: Go's driver reads a padded blob as NULL.
pub(super) fn write_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    ferrolite_sql::json::write_encoded(out, bytes, &STANDARD_NO_PAD);
}

fn write_value(out: &mut Vec<u8>, value: &Value) -> Result<(), InvalidText> {
    match value {
        Value::Integer(integer) => {
            out.extend_from_slice(b"{\"type\":\"integer\",\"value\":\"");
            write_i64(out, *integer);
            out.push(b'"');
        }
        Value::Real(real) if !real.is_nan() => {
            out.extend_from_slice(b"{\"type\":\"float\",\"value\":");
            write_real(out, *real);
        }
        Value::Null | Value::Real(_) => out.extend_from_slice(b"{\"type\":\"null\""),
        Value::Text(text) => {
            out.extend_from_slice(b"{\"type\":\"text\",\"value\":");
            write_text(out, text)?;
        }
        Value::Blob(bytes) => {
            out.extend_from_slice(b"{\"type\":\"blob\",\"base64\":");
            write_base64(out, bytes);
        }
    }
    out.push(b'}');
    Ok(())
}

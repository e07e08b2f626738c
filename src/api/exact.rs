//! Responses with the parameter `exact`: each value as an SQL literal, and any number of rows. The
//! shell and the console use it, and it is for all programs that copy data.
//!
//! The usual response shows dates in another form and a REAL without a fraction as an integer, and
//! refuses text that is not UTF-8. It is also made in memory, so that its size has a limit. This
//! one is sent while the statement runs. Therefore an error may follow after some rows.

use crate::engine::{Response, ResponseBody};
use crate::front::ApiCall;
use crate::params::Flag;
use crate::{errors, headers, reply};
use ferrolite_base::command::{Column, Request, ResultSink, SinkFull, ValueRef};
use ferrolite_replica::coordinator::{Error, ReadPermit, RequestOptions, Written};
use ferrolite_sql::json::{self, refusal};
use std::io::{self, Write};

/// So many bytes are sent at once.
const PIECE_BYTES: usize = 64 * 1024;

/// Reads this node's database while the response is sent.
pub fn read(
    call: ApiCall,
    permit: Result<ReadPermit, Error>,
    request: Request,
    options: RequestOptions,
) -> Response {
    let permit = match permit {
        Ok(permit) => permit,
        Err(error) => return errors::data_endpoint(&call, &error),
    };
    let served_by = permit.served_by.as_ref().unwrap_or(&call.api.config.http.adv_addr).clone();
    let mut response = reply::with(reply::json([]), headers::SERVED_BY, &served_by);
    response.body = ResponseBody::Stream(Box::new(move |out| {
        let mut writer = Writer::new(out, call.params.has(Flag::Timings));
        let read = call.api.coordinator.read(&permit, &request, &options, &mut writer);
        let error = read.err().map(|error| error.to_string());
        if let Some(text) = error.as_ref().filter(|_| writer.rows.is_none()) {
            writer.is_refusal = refusal::is_own_at_end;
            (writer.statements..call.statements).for_each(|_| writer.error(text, false));
        }
        writer.finish(error)
    }));
    response
}

/// The response to a request that was written into the log.
pub fn written(call: &ApiCall, written: &Written, fates: &[&str]) -> Response {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes, call.params.has(Flag::Timings));
    for result in &written.results {
        result.emit(&mut writer).expect("a vector takes everything");
    }
    if call.params.has(Flag::RaftIndex) {
        writer.raft_index = written.raft_index.0;
    }
    writer.fates = fates;
    writer.finish(None).expect("a vector takes everything");
    let served_by = written.served_by.as_deref().unwrap_or(&call.api.config.http.adv_addr);
    reply::with(reply::json(bytes), headers::SERVED_BY, served_by)
}

struct Writer<'a> {
    out: &'a mut dyn Write,
    buffer: Vec<u8>,
    /// The number of bytes at the front of the buffer that are sent.
    sent: usize,
    with_times: bool,
    /// Where the current statement begins in the buffer; `None` if a part of it was sent.
    start: Option<usize>,
    /// Results that have begun.
    statements: usize,
    /// Rows of the current statement; `None` outside of its rows.
    rows: Option<u64>,
    failure: Option<io::Error>,
    /// Ends the response, unless it is 0.
    raft_index: u64,
    fates: &'a [&'a str],
    /// Tells which errors get the code of a refusal.
    is_refusal: fn(&str) -> bool,
}

impl<'a> Writer<'a> {
    fn new(out: &'a mut dyn Write, with_times: bool) -> Writer<'a> {
        let buffer = b"{\"results\":[".to_vec();
        let sent = 0;
        let start = None;
        let statements = 0;
        let rows = None;
        let failure = None;
        Writer {
            out,
            buffer,
            sent,
            with_times,
            start,
            statements,
            rows,
            failure,
            raft_index: 0,
            fates: &[],
            is_refusal: refusal::is_own,
        }
    }

    /// Ends the response, perhaps with an error of the whole request.
    fn finish(mut self, error: Option<String>) -> io::Result<()> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        self.buffer.push(b']');
        if let Some(error) = error {
            self.buffer.extend_from_slice(b",\"error\":");
            json::write_string(&mut self.buffer, error.as_bytes());
        }
        json::write_fates(&mut self.buffer, self.fates);
        if self.raft_index > 0 {
            write!(self.buffer, ",\"raft_index\":{}", self.raft_index)?;
        }
        self.buffer.push(b'}');
        self.out.write_all(&self.buffer[self.sent..])
    }

    fn begin(&mut self) {
        self.start = Some(self.buffer.len());
        self.buffer.extend_from_slice(if self.statements > 0 { b",{" } else { b"{" });
        self.statements += 1;
    }

    fn member(&mut self, name: &str) {
        if self.buffer.last() != Some(&b'{') {
            self.buffer.push(b',');
        }
        json::write_string(&mut self.buffer, name.as_bytes());
        self.buffer.push(b':');
    }

    fn time(&mut self, seconds: f64) {
        if self.with_times {
            self.member("time");
            json::write_f64(&mut self.buffer, seconds);
        }
    }
}

impl ResultSink for Writer<'_> {
    fn begin_rows(&mut self, columns: &[Column]) {
        if self.rows.is_some() {
            // The statement runs again from its start, because the schema has changed.
            match self.start {
                Some(start) => self.buffer.truncate(start),
                None => {
                    let text = "the schema has changed while the rows were sent";
                    self.failure.get_or_insert_with(|| io::Error::other(text));
                }
            }
            self.statements -= 1;
        }
        self.begin();
        self.rows = Some(0);
        if !columns.is_empty() {
            self.member("columns");
            json::write_array(&mut self.buffer, columns, |out, column| {
                json::write_string(out, column.name.as_bytes());
            });
            self.member("types");
            json::write_array(&mut self.buffer, columns, |out, column| {
                json::write_string(out, column.decl_type.as_bytes());
            });
        }
        self.member("values");
        self.buffer.push(b'[');
    }

    fn row(&mut self, values: &[ValueRef<'_>]) -> Result<(), SinkFull> {
        if self.failure.is_some() {
            return Err(SinkFull);
        }
        let rows = self.rows.get_or_insert(0);
        if *rows > 0 {
            self.buffer.push(b',');
        }
        *rows += 1;
        json::write_array(&mut self.buffer, values, |out, value| json::write_literal(out, *value));
        Ok(())
    }

    fn make_room(&mut self) -> Result<bool, SinkFull> {
        if self.sent == 0 && self.buffer.len() < PIECE_BYTES {
            return Ok(true);
        }
        self.start = None;
        while self.sent < self.buffer.len() {
            match self.out.write(&self.buffer[self.sent..]) {
                Ok(count) => self.sent += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(false),
                Err(error) => {
                    self.failure = Some(error);
                    return Err(SinkFull);
                }
            }
        }
        self.buffer.clear();
        self.sent = 0;
        Ok(true)
    }

    fn end_rows(&mut self, time: f64) {
        self.rows = None;
        self.buffer.push(b']');
        self.time(time);
        self.buffer.push(b'}');
    }

    fn write(&mut self, last_insert_id: i64, rows_affected: i64, time: f64) {
        self.begin();
        for (name, number) in [("last_insert_id", last_insert_id), ("rows_affected", rows_affected)]
        {
            if number != 0 {
                self.member(name);
                json::write_i64(&mut self.buffer, number);
            }
        }
        self.time(time);
        self.buffer.push(b'}');
    }

    fn error(&mut self, text: &str, _: bool) {
        match self.rows.take() {
            Some(_) => self.buffer.push(b']'),
            None => self.begin(),
        }
        self.member("error");
        json::write_string(&mut self.buffer, text.as_bytes());
        if (self.is_refusal)(text) {
            self.buffer.extend_from_slice(refusal::MEMBER.as_bytes());
        }
        self.buffer.push(b'}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(name: &str) -> Column {
        Column { name: name.to_owned(), decl_type: "date".to_owned() }
    }

    #[test]
    fn values_are_sent_as_they_are_stored() {
        let mut out = Vec::new();
        let mut writer = Writer::new(&mut out, false);
        writer.begin_rows(&[column("a")]);
        writer.begin_rows(&[column("b")]);
        for value in [
            ValueRef::Integer(9_007_199_254_740_993),
            ValueRef::Real(1.0),
            ValueRef::Real(1e-7),
            ValueRef::Real(f64::NEG_INFINITY),
            ValueRef::Text(b"2024-02-14"),
            ValueRef::Blob(b"\x00\xff"),
            ValueRef::Null,
        ] {
            writer.row(&[value]).expect("a vector takes everything");
        }
        writer.error("query timeout", true);
        writer.write(1, 0, 0.5);
        writer.finish(None).expect("a vector takes everything");
        let rows = r#"["9007199254740993"],["1.0"],["1e-7"],["-9e999"],["'2024-02-14'"],["X'00FF'"],[null]"#;
        let expected = format!(
            r#"{{"results":[{{"columns":["b"],"types":["date"],"values":[{rows}],"error":"query timeout","code":"REFUSED"}},{{"last_insert_id":1}}]}}"#
        );
        assert_eq!(String::from_utf8(out).expect("UTF-8"), expected);
    }

    #[test]
    fn a_client_that_has_gone_ends_the_statement() {
        struct Gone;
        impl Write for Gone {
            fn write(&mut self, _: &[u8]) -> io::Result<usize> {
                Err(io::ErrorKind::BrokenPipe.into())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let mut gone = Gone;
        let mut writer = Writer::new(&mut gone, false);
        writer.begin_rows(&[column("a")]);
        let text = [b'x'; 1000];
        let mut send = || writer.row(&[ValueRef::Text(&text)]).and_then(|()| writer.make_room());
        let sent = (0..1000).take_while(|_| send().is_ok()).count();
        assert!(sent < 100, "{sent}");
        assert!(writer.finish(None).is_err());
    }
}

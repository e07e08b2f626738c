//! Writes the response of `/db/execute`, `/db/query` and `/db/request` into one buffer while the
//! results arrive, so that a large result is in memory only once.
//!
//! The response is
//! `{"results":[...],"error":...,"time":...,"sequence_number":...,"raft_index":...}`. There is one
//! object for each statement. Its rows are arrays, or with `associative` objects with sorted
//! members.

use super::columns::{ColumnKind, Columns};
use super::indent::Indenter;
use super::literal::write_literal;
use super::text::InvalidText;
use super::value::{write_array, write_items};
use super::{advice, blob, number, refusal, text, time};
use crate::limits::{SHORT_ERROR_BYTES, shortened_error};
use crate::unfit_rows;
use ferrolite_base::command::{Column, ResultSink, SinkFull, StatementResult, ValueRef};
use ferrolite_base::sys::{admission, held};

/// Most bytes of a response by default. The statement that exceeds the limit gets an error instead
/// of its rows, so that one large SELECT cannot use up the memory of a small machine.
pub const DEFAULT_RESULT_BYTES_MAX: usize = 16 << 20;

/// A large value is measured in pieces of this size.
const PIECE_BYTES: usize = 64 * 1024;

/// How results are written.
#[derive(Clone, Copy, Debug)]
pub struct EncodeOptions {
    /// Write rows as objects with members sorted by name.
    pub associative: bool,
    /// With `associative`, two columns of one name are an error. Otherwise the last is written.
    pub is_strict: bool,
    /// Write a `time` for each result.
    pub timings: bool,
    /// Write BLOBs as arrays of integers instead of base64.
    pub blob_array: bool,
    /// Write each value as an SQL literal in a string.
    pub exact: bool,
    /// Indent by four spaces per level.
    pub pretty: bool,
    /// Most bytes of a response. The last value may exceed it.
    pub bytes_max: usize,
}

impl Default for EncodeOptions {
    fn default() -> Self {
        EncodeOptions {
            associative: false,
            is_strict: true,
            timings: false,
            blob_array: false,
            exact: false,
            pretty: false,
            bytes_max: DEFAULT_RESULT_BYTES_MAX,
        }
    }
}

/// The members of the response after `results`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResponseTail<'a> {
    /// The error of the whole request.
    pub error: Option<&'a str>,
    /// Seconds; only with `timings`.
    pub time: Option<f64>,
    /// The number of a queued write.
    pub sequence_number: Option<i64>,
    /// Not written if it is 0.
    pub raft_index: u64,
    /// What became of each statement; only with `fates`.
    pub fates: &'a [&'a str],
}

/// Writes one response. It gets the results through [`ResultSink`]; [`ResultEncoder::finish`]
/// returns the response.
pub struct ResultEncoder {
    options: EncodeOptions,
    /// The first limit that a statement has met, if its error does not name it.
    limit: Option<String>,
    names_limits: bool,
    /// Tells which errors get the code of a refusal.
    is_refusal: Option<fn(&str) -> bool>,
    /// The response became large, and there was no permission in time.
    is_turned_away: bool,
    /// Why the rows of the current statement cannot be written, unless that is their size.
    refusal: Option<String>,
    /// See [`ResultEncoder::after_write`].
    has_written: bool,
    /// JSON without spaces: the whole response, or with `pretty` the part that is not indented yet.
    out: Vec<u8>,
    /// With `pretty`: the part that is indented.
    indented: Vec<u8>,
    indenter: Indenter,
    columns: Columns,
    stage: Stage,
    /// Where the result of the current statement begins.
    rewind_point: RewindPoint,
    /// Number of results that have begun.
    statements: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Between two statements.
    Idle,
    /// The columns are known but not written yet, because types may depend on the first row.
    Columns,
    /// Rows are written.
    Rows,
    /// The rows are too large, or JSON cannot hold them. The statement gets an error.
    Refused,
}

/// A position in the response to which the encoder can return.
#[derive(Clone, Copy, Default)]
struct RewindPoint {
    len: usize,
    indenter: Indenter,
}

impl ResultEncoder {
    pub fn new(options: EncodeOptions) -> Self {
        let mut encoder = ResultEncoder {
            options,
            limit: None,
            names_limits: false,
            is_refusal: None,
            is_turned_away: false,
            refusal: None,
            has_written: false,
            out: Vec::with_capacity(256),
            indented: Vec::new(),
            indenter: Indenter::default(),
            columns: Columns::default(),
            stage: Stage::Idle,
            rewind_point: RewindPoint::default(),
            statements: 0,
        };
        encoder.out.extend_from_slice(b"{\"results\":[");
        encoder
    }

    /// An encoder for a client's response: errors at a limit name it.
    pub fn for_client(options: EncodeOptions) -> Self {
        ResultEncoder { names_limits: true, ..ResultEncoder::new(options) }
    }

    /// Errors that SQLite would not give get a code.
    pub fn mark_refusals(&mut self) {
        self.is_refusal = Some(refusal::is_own);
    }

    /// The results only repeat the error of the whole request.
    pub fn after_failure(&mut self) {
        self.is_refusal = self.is_refusal.and(Some(refusal::is_own_at_end as fn(&str) -> bool));
    }

    /// The results are those of a request that has written. An error about their rows says so.
    pub fn after_write(&mut self) {
        self.has_written = true;
    }

    /// Writes a collected result. If it does not fit, an error is written instead.
    pub fn push(&mut self, result: &StatementResult) {
        if result.emit(self).is_err() {
            self.error("", true);
        }
    }

    /// The first limit that a statement has met, if its error does not name it.
    pub fn take_limit(&mut self) -> Option<String> {
        self.limit.take()
    }

    /// Writes the end of the response and returns the response.
    pub fn finish(mut self, tail: &ResponseTail<'_>) -> Vec<u8> {
        assert_eq!(self.stage, Stage::Idle, "a result was begun and not ended");
        write_tail(&mut self.out, tail);
        self.flush();
        if self.options.pretty { self.indented } else { self.out }
    }

    /// Starts the object of a statement.
    fn begin_statement(&mut self) {
        assert_eq!(self.stage, Stage::Idle, "one result at a time");
        self.flush();
        self.rewind_point = RewindPoint { len: self.len(), indenter: self.indenter };
        if self.statements > 0 {
            self.out.push(b',');
        }
        self.out.push(b'{');
        self.statements += 1;
    }

    /// Writes the name of a member, with a comma before it unless it is the object's first.
    fn member(&mut self, key_and_colon: &[u8]) {
        if self.out.last() != Some(&b'{') {
            self.out.push(b',');
        }
        self.out.extend_from_slice(key_and_colon);
    }

    fn end_statement(&mut self) {
        self.out.push(b'}');
        self.stage = Stage::Idle;
        self.flush();
    }

    fn time(&mut self, seconds: f64) {
        if self.options.timings {
            self.member(b"\"time\":");
            number::write_f64(&mut self.out, seconds);
        }
    }

    /// The bytes of the response so far.
    fn len(&self) -> usize {
        self.out.len() + self.indented.len()
    }

    /// Whether the response must not become larger. When it becomes a large response, this waits
    /// for the permission to make one.
    fn is_over_limit(&mut self) -> bool {
        !self.has_room_for(0)
    }

    fn has_room_for(&mut self, more: usize) -> bool {
        let bytes = self.len() + more;
        self.reserve(bytes.min(self.options.bytes_max));
        bytes <= self.options.bytes_max && !self.is_turned_away
    }

    #[inline]
    fn reserve(&mut self, bytes: usize) {
        if self.has_written {
            held::reserve_due(bytes);
        } else if !self.is_turned_away {
            self.is_turned_away = !held::reserve(bytes);
        }
    }

    /// With `pretty`: indents everything written since the last call.
    fn flush(&mut self) {
        if self.options.pretty {
            self.indenter.feed(&self.out, &mut self.indented);
            self.out.clear();
        }
    }

    /// Removes the result of the current statement.
    fn roll_back(&mut self) {
        if self.options.pretty {
            self.out.clear();
            self.indented.truncate(self.rewind_point.len);
            self.indenter = self.rewind_point.indenter;
        } else {
            self.out.truncate(self.rewind_point.len);
        }
        self.statements -= 1;
        self.stage = Stage::Idle;
    }

    /// Writes the names and types of the columns.
    fn open_rows(&mut self) {
        let ResultEncoder { out, columns, .. } = self;
        if self.options.associative {
            out.extend_from_slice(b"\"types\":{");
            write_items(out, columns.sorted(), |out, at| {
                out.extend_from_slice(columns.name(*at));
                out.push(b':');
                out.extend_from_slice(columns.type_name(*at));
            });
            out.push(b'}');
        } else {
            out.extend_from_slice(b"\"columns\":");
            write_array(out, 0..columns.len(), |out, at| out.extend_from_slice(columns.name(at)));
            out.extend_from_slice(b",\"types\":");
            write_array(out, 0..columns.len(), |out, at| {
                out.extend_from_slice(columns.type_name(at))
            });
        }
    }

    /// Writes one row. Stops when the response becomes too large.
    fn write_row(&mut self, values: &[ValueRef<'_>]) -> Result<(), SinkFull> {
        if !self.options.associative {
            self.out.push(b'[');
            for (at, value) in values.iter().enumerate() {
                if at > 0 {
                    self.out.push(b',');
                }
                self.write_value(at, *value)?;
            }
            self.out.push(b']');
            return Ok(());
        }
        self.out.push(b'{');
        for position in 0..self.columns.sorted().len() {
            if position > 0 {
                self.out.push(b',');
            }
            let at = self.columns.sorted()[position];
            self.out.extend_from_slice(self.columns.name(at));
            self.out.push(b':');
            self.write_value(at, values[at])?;
        }
        self.out.push(b'}');
        Ok(())
    }

    #[inline]
    fn write_value(&mut self, at: usize, value: ValueRef<'_>) -> Result<(), SinkFull> {
        if let ValueRef::Text(bytes) | ValueRef::Blob(bytes) = value
            && bytes.len() > admission::LARGE_RESULT_BYTES
        {
            self.prepare_for_large(at, value, bytes)?;
        }
        if self.encode_value(at, value).is_err() {
            return Err(self.refuse_text(at));
        }
        if self.is_over_limit() { Err(SinkFull) } else { Ok(()) }
    }

    #[cold]
    fn refuse_text(&mut self, at: usize) -> SinkFull {
        self.refusal = Some(unfit_rows::invalid_text(&self.columns.plain_name(at)));
        SinkFull
    }

    /// The error of a statement whose rows were not taken.
    fn take_refusal(&mut self) -> String {
        let error = self.refusal.take().unwrap_or_else(|| match self.is_turned_away {
            true => admission::TEXT_RESULTS_BUSY.to_owned(),
            false => crate::limits::result_too_large(self.options.bytes_max),
        });
        if self.has_written { unfit_rows::after_write(&error) } else { error }
    }

    /// Escapes can make a value six times as long. So its length is found piece by piece, before
    /// it takes the memory.
    #[cold]
    fn prepare_for_large(
        &mut self,
        at: usize,
        value: ValueRef<'_>,
        bytes: &[u8],
    ) -> Result<(), SinkFull> {
        // Quotes, and a character that is cut in two, make a piece longer than its part.
        const SLACK_BYTES: usize = 64;
        let start = self.out.len();
        let mut total = self.len();
        // A piece of a text may need another form of literal than the whole.
        if self.options.exact {
            self.reserve(total + bytes.len());
            return Ok(());
        }
        for piece in bytes.chunks(PIECE_BYTES) {
            let is_text = matches!(value, ValueRef::Text(_));
            // A piece may begin or end inside a character.
            let _ = self.encode_value(
                at,
                if is_text { ValueRef::Text(piece) } else { ValueRef::Blob(piece) },
            );
            total += (self.out.len() - start).saturating_sub(SLACK_BYTES);
            self.out.truncate(start);
        }
        if total > self.options.bytes_max {
            return Err(SinkFull);
        }
        self.reserve(total);
        if self.is_turned_away { Err(SinkFull) } else { Ok(()) }
    }

    #[inline]
    fn encode_value(&mut self, at: usize, value: ValueRef<'_>) -> Result<(), InvalidText> {
        let out = &mut self.out;
        let kind = self.columns.kind(at);
        match value {
            value if self.options.exact => write_literal(out, value),
            ValueRef::Null => out.extend_from_slice(b"null"),
            ValueRef::Integer(i @ (0 | 1)) if kind == ColumnKind::Boolean => {
                out.extend_from_slice(if i == 1 { b"true" } else { b"false" })
            }
            ValueRef::Integer(i) => number::write_i64(out, i),
            ValueRef::Real(r) => number::write_f64(out, r),
            ValueRef::Text(t) => {
                if kind != ColumnKind::Time || !time::write_date_text(out, t) {
                    return text::write_text(out, t);
                }
            }
            ValueRef::Blob(b) if self.options.blob_array => blob::write_array(out, b),
            ValueRef::Blob(b) => blob::write_base64(out, b),
        }
        Ok(())
    }
}

/// If `row` has failed, the text that the caller gives to [`ResultSink::error`] is not used,
/// because only the encoder knows the reason.
impl ResultSink for ResultEncoder {
    fn begin_rows(&mut self, columns: &[Column]) {
        if self.stage != Stage::Idle {
            self.roll_back();
        }
        self.begin_statement();
        let hidden = self.columns.set(columns, self.options.associative);
        let hidden = hidden.filter(|_| self.options.is_strict);
        self.refusal = hidden.map(|at| unfit_rows::repeated_name(&columns[at].name));
        self.stage = if hidden.is_some() { Stage::Refused } else { Stage::Columns };
    }

    fn row(&mut self, values: &[ValueRef<'_>]) -> Result<(), SinkFull> {
        match self.stage {
            Stage::Columns | Stage::Rows => {}
            Stage::Refused => return Err(SinkFull),
            Stage::Idle => unreachable!("row() comes after begin_rows()"),
        }
        assert_eq!(values.len(), self.columns.len(), "a value for each column");
        if self.stage == Stage::Columns {
            self.columns.infer_types(values);
            self.open_rows();
            self.member(if self.options.associative { b"\"rows\":[" } else { b"\"values\":[" });
            self.stage = Stage::Rows;
        } else {
            self.out.push(b',');
        }
        let written = self.write_row(values);
        self.flush();
        if written.is_err() || self.is_over_limit() {
            self.stage = Stage::Refused;
            return Err(SinkFull);
        }
        Ok(())
    }

    fn end_rows(&mut self, time: f64) {
        match self.stage {
            Stage::Rows => self.out.push(b']'),
            Stage::Columns => {
                if self.columns.len() > 0 {
                    self.open_rows();
                    if self.is_over_limit() {
                        self.stage = Stage::Refused;
                        return self.error("", true);
                    }
                }
                if self.options.associative {
                    self.member(b"\"rows\":[]");
                }
            }
            Stage::Refused => return self.error("", true),
            Stage::Idle => unreachable!("end_rows() comes after begin_rows()"),
        }
        if self.options.timings {
            // `member` cannot be used here: after an indent, `out` is empty and does not show
            // whether the object has members. It has none only if there are no columns.
            if self.stage == Stage::Rows || self.columns.len() > 0 || self.options.associative {
                self.out.push(b',');
            }
            self.out.extend_from_slice(b"\"time\":");
            number::write_f64(&mut self.out, time);
        }
        self.end_statement();
    }

    fn write(&mut self, last_insert_id: i64, rows_affected: i64, time: f64) {
        self.begin_statement();
        if last_insert_id != 0 {
            self.member(b"\"last_insert_id\":");
            number::write_i64(&mut self.out, last_insert_id);
        }
        if rows_affected != 0 {
            self.member(b"\"rows_affected\":");
            number::write_i64(&mut self.out, rows_affected);
        }
        self.time(time);
        if self.options.associative {
            self.member(b"\"rows\":null");
        }
        self.end_statement();
    }

    fn error(&mut self, error: &str, is_read: bool) {
        let refusal = (self.stage == Stage::Refused).then(|| self.take_refusal());
        if self.stage != Stage::Idle {
            self.roll_back();
        }
        self.begin_statement();
        if self.options.associative && is_read {
            self.member(b"\"rows\":[]");
        }
        self.member(b"\"error\":");
        let has_code = self.is_refusal.is_some_and(|is_own| refusal.is_some() || is_own(error));
        if let Some(refusal) = refusal {
            text::write_string(&mut self.out, refusal.as_bytes());
        } else if error.len() > 2 * SHORT_ERROR_BYTES && !self.has_room_for(error.len()) {
            text::write_string(&mut self.out, shortened_error(error).as_bytes());
        } else if !self.names_limits {
            text::write_string(&mut self.out, error.as_bytes());
        } else {
            self.limit = self.limit.take().or_else(|| advice::limit_behind(error));
            text::write_string(&mut self.out, advice::with_limit(error).as_bytes());
        }
        if has_code {
            self.out.extend_from_slice(refusal::MEMBER.as_bytes());
        }
        self.end_statement();
    }
}

fn write_tail(out: &mut Vec<u8>, tail: &ResponseTail<'_>) {
    out.push(b']');
    if let Some(error) = tail.error {
        out.extend_from_slice(b",\"error\":");
        text::write_string(out, error.as_bytes());
    }
    if let Some(seconds) = tail.time {
        out.extend_from_slice(b",\"time\":");
        number::write_f64(out, seconds);
    }
    if let Some(sequence_number) = tail.sequence_number {
        out.extend_from_slice(b",\"sequence_number\":");
        number::write_i64(out, sequence_number);
    }
    write_fates(out, tail.fates);
    if tail.raft_index != 0 {
        out.extend_from_slice(b",\"raft_index\":");
        number::write_u64(out, tail.raft_index);
    }
    out.push(b'}');
}

/// Adds the member `fates`, unless there are none. They are plain words.
pub fn write_fates(out: &mut Vec<u8>, fates: &[&str]) {
    if !fates.is_empty() {
        out.extend_from_slice(format!(",\"fates\":[\"{}\"]", fates.join("\",\"")).as_bytes());
    }
}

#[cfg(test)]
mod tests;

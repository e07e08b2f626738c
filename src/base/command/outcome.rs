//! The outcome of applying a log entry, and its encoding. Every node stores it under the request's
//! id, so that a retry gets the same response. The leader also sends it to a forwarding node.
//!
//! Decoding never panics, and it accepts no more values than one entry may return. Pure functions.
//!
//! Layout, version 1 (integers little-endian; `len` is a u32; texts and blobs are len + bytes):
//! - version u8, repeat u8 (then, if it names an earlier entry: index u64, term u64)
//! - request error: 0, or 1 and a text
//! - results len, each by its tag:
//!   - rows: columns len, each name and declared type; rows len, each a value (kind u8, value) per
//!     column; time f64 bits
//!   - write: last insert id i64, rows affected i64, time f64 bits
//!   - error: text, is_read u8
//!   - since feature level 3, batch: see `batch_codec`

use super::bytes::{Input, decode_value, encode_bytes, encode_length, encode_value, kind_of};
use super::{BatchResult, Column, DecodeError, StatementResult, VALUE_BYTES, Value};
use raft::{Index, LogId, Term};

/// The outcome of a log entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Outcome {
    /// One result for each SQL string that was executed, in order.
    pub results: Vec<StatementResult>,
    /// Why the whole request failed: COMMIT failed, or see `repeat`. `results` is then empty.
    pub request_error: Option<String>,
    /// Whether an earlier entry had the same request id.
    pub repeat: Repeat,
}

/// Whether an entry repeats an earlier request. An entry that does, or may do so, executes nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Repeat {
    /// No earlier entry has this id, or the entry has no id. It was executed, and the outcome is
    /// its own.
    #[default]
    First,
    /// The named entry executed the request, and the outcome is that entry's. Its times were not
    /// stored and are 0.
    Of(LogId),
    /// The named entry executed the request, but its results were too large to be stored.
    /// `request_error` says so.
    ResultNotKept(LogId),
    /// The named entry used the same key for a different request. `request_error` says so.
    OtherRequest(LogId),
    /// The id is older than all stored ids. So nobody can say whether the request was executed
    /// before, and it was not executed now. `request_error` says so.
    Expired,
}

const VERSION: u8 = 1;

const REPEAT_FIRST: u8 = 0;
const REPEAT_OF: u8 = 1;
const REPEAT_RESULT_NOT_KEPT: u8 = 2;
const REPEAT_OTHER_REQUEST: u8 = 3;
const REPEAT_EXPIRED: u8 = 4;

const RESULT_ROWS: u8 = 1;
const RESULT_WRITE: u8 = 2;
const RESULT_ERROR: u8 = 3;
const RESULT_BATCH: u8 = 4;

/// The sizes of the shortest result (an error), column (two lengths) and value (a kind). Decoding
/// refuses a count whose items could not fit into the remaining input.
const RESULT_BYTES_MIN: usize = 6;
const COLUMN_BYTES_MIN: usize = 8;
const VALUE_BYTES_MIN: usize = 1;

/// Most bytes of memory that the values of one outcome may take. The applier enforces the same
/// limit (`sql::limits`).
pub const VALUES_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The `request_error` of a transaction that a deferred foreign key has rolled back. Outcomes and
/// the API carry no code for it, so this text is part of their formats.
pub const TEXT_FOREIGN_KEY: &str = "FOREIGN KEY constraint failed";

/// An explanation may follow the text.
pub fn is_foreign_key_failure(text: &str) -> bool {
    text.starts_with(TEXT_FOREIGN_KEY)
}

impl Outcome {
    /// The outcome of a request that failed as a whole.
    pub fn error(text: impl Into<String>, repeat: Repeat) -> Outcome {
        Outcome { results: Vec::new(), request_error: Some(text.into()), repeat }
    }

    /// The encoded outcome, with times.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_up_to(usize::MAX, true).expect("there is no limit")
    }

    /// The encoded outcome with all times 0, so that it is the same on every node. `None` if it has
    /// more than `bytes_max` bytes.
    pub fn encode_timeless(&self, bytes_max: usize) -> Option<Vec<u8>> {
        self.encode_up_to(bytes_max, false)
    }

    fn encode_up_to(&self, bytes_max: usize, with_times: bool) -> Option<Vec<u8>> {
        let mut out = vec![VERSION];
        self.repeat.encode(&mut out);
        match &self.request_error {
            None => out.push(0),
            Some(text) => {
                out.push(1);
                encode_bytes(&mut out, text.as_bytes());
            }
        }
        encode_length(&mut out, self.results.len());
        for result in &self.results {
            encode_result(&mut out, result, bytes_max, with_times);
            if out.len() > bytes_max {
                return None;
            }
        }
        (out.len() <= bytes_max).then_some(out)
    }

    /// Reads an encoded outcome.
    ///
    /// # Errors
    /// The bytes are not exactly one outcome of a known version, or they have more values than one
    /// entry may return.
    pub fn decode(bytes: &[u8]) -> Result<Outcome, DecodeError> {
        let mut input = Input::new(bytes);
        match input.u8()? {
            VERSION => {}
            version => return Err(DecodeError::Version(version)),
        }
        let repeat = Repeat::decode(&mut input)?;
        let request_error = match input.u8()? {
            0 => None,
            1 => Some(input.text()?),
            tag => return Err(DecodeError::Tag(tag)),
        };
        let count = input.count(RESULT_BYTES_MIN)?;
        let mut results = Vec::new();
        let mut left = VALUES_BYTES_MAX;
        for _ in 0..count {
            results.push(decode_result(&mut input, &mut left)?);
        }
        input.end()?;
        Ok(Outcome { results, request_error, repeat })
    }
}

impl Repeat {
    fn encode(self, out: &mut Vec<u8>) {
        let (tag, first) = match self {
            Repeat::First => (REPEAT_FIRST, None),
            Repeat::Of(id) => (REPEAT_OF, Some(id)),
            Repeat::ResultNotKept(id) => (REPEAT_RESULT_NOT_KEPT, Some(id)),
            Repeat::OtherRequest(id) => (REPEAT_OTHER_REQUEST, Some(id)),
            Repeat::Expired => (REPEAT_EXPIRED, None),
        };
        out.push(tag);
        if let Some(LogId { index, term }) = first {
            out.extend_from_slice(&index.0.to_le_bytes());
            out.extend_from_slice(&term.0.to_le_bytes());
        }
    }

    fn decode(input: &mut Input<'_>) -> Result<Repeat, DecodeError> {
        let tag = input.u8()?;
        let make: fn(LogId) -> Repeat = match tag {
            REPEAT_FIRST => return Ok(Repeat::First),
            REPEAT_EXPIRED => return Ok(Repeat::Expired),
            REPEAT_OF => Repeat::Of,
            REPEAT_RESULT_NOT_KEPT => Repeat::ResultNotKept,
            REPEAT_OTHER_REQUEST => Repeat::OtherRequest,
            _ => return Err(DecodeError::Tag(tag)),
        };
        let index = Index(input.u64()?);
        Ok(make(LogId { index, term: Term(input.u64()?) }))
    }
}

/// Appends a result. It stops soon after `out` is longer than `bytes_max`; `out` is then not valid.
fn encode_result(out: &mut Vec<u8>, result: &StatementResult, bytes_max: usize, with_times: bool) {
    let bits = |time: f64| if with_times { time.to_bits() } else { 0 };
    match result {
        StatementResult::Rows { columns, rows, time } => {
            out.push(RESULT_ROWS);
            encode_table(out, columns, rows, bytes_max);
            out.extend_from_slice(&bits(*time).to_le_bytes());
        }
        StatementResult::Write { last_insert_id, rows_affected, time } => {
            out.push(RESULT_WRITE);
            out.extend_from_slice(&last_insert_id.to_le_bytes());
            out.extend_from_slice(&rows_affected.to_le_bytes());
            out.extend_from_slice(&bits(*time).to_le_bytes());
        }
        StatementResult::Batch(result) => {
            out.push(RESULT_BATCH);
            result.encode(out, bytes_max);
        }
        StatementResult::Error { text, is_read } => {
            out.push(RESULT_ERROR);
            encode_bytes(out, text.as_bytes());
            out.push(u8::from(*is_read));
        }
    }
}

/// Appends columns and rows. It stops soon after `out` is longer than `bytes_max`.
pub(super) fn encode_table(
    out: &mut Vec<u8>,
    columns: &[Column],
    rows: &[Vec<Value>],
    bytes_max: usize,
) {
    encode_length(out, columns.len());
    for column in columns {
        encode_bytes(out, column.name.as_bytes());
        encode_bytes(out, column.decl_type.as_bytes());
    }
    encode_length(out, rows.len());
    for row in rows {
        assert_eq!(row.len(), columns.len(), "a row has a value for each column");
        for value in row {
            out.push(kind_of(value.as_ref()));
            encode_value(out, value.as_ref());
        }
        if out.len() > bytes_max {
            return;
        }
    }
}

pub(super) fn decode_table(
    input: &mut Input<'_>,
    left: &mut usize,
) -> Result<(Vec<Column>, Vec<Vec<Value>>), DecodeError> {
    let count = input.count(COLUMN_BYTES_MIN)?;
    let mut columns = Vec::with_capacity(count);
    for _ in 0..count {
        columns.push(Column { name: input.text()?, decl_type: input.text()? });
    }
    let rows = decode_rows(input, columns.len(), left)?;
    Ok((columns, rows))
}

fn decode_result(input: &mut Input<'_>, left: &mut usize) -> Result<StatementResult, DecodeError> {
    match input.u8()? {
        RESULT_ROWS => {
            let (columns, rows) = decode_table(input, left)?;
            Ok(StatementResult::Rows { columns, rows, time: f64::from_bits(input.u64()?) })
        }
        RESULT_WRITE => Ok(StatementResult::Write {
            last_insert_id: input.i64()?,
            rows_affected: input.i64()?,
            time: f64::from_bits(input.u64()?),
        }),
        RESULT_BATCH => Ok(StatementResult::Batch(Box::new(BatchResult::decode(input, left)?))),
        RESULT_ERROR => {
            let text = input.text()?;
            match input.u8()? {
                flag @ (0 | 1) => Ok(StatementResult::Error { text, is_read: flag == 1 }),
                tag => Err(DecodeError::Tag(tag)),
            }
        }
        tag => Err(DecodeError::Tag(tag)),
    }
}

/// `left` is the number of bytes of memory that values may still take.
fn decode_rows(
    input: &mut Input<'_>,
    columns: usize,
    left: &mut usize,
) -> Result<Vec<Vec<Value>>, DecodeError> {
    let count = input.count(VALUE_BYTES_MIN * columns.max(1))?;
    if columns == 0 && count > 0 {
        return Err(DecodeError::Length(count));
    }
    let mut rows = Vec::new();
    for _ in 0..count {
        let mut row = Vec::with_capacity(columns);
        for _ in 0..columns {
            let kind = input.u8()?;
            let value = decode_value(input, kind)?;
            let bytes = VALUE_BYTES
                + match &value {
                    Value::Text(b) | Value::Blob(b) => b.len(),
                    _ => 0,
                };
            *left = left.checked_sub(bytes).ok_or(DecodeError::Length(VALUES_BYTES_MAX))?;
            row.push(value);
        }
        rows.push(row);
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples() -> Vec<Outcome> {
        let id = LogId { term: Term(3), index: Index(17) };
        let columns = vec![
            Column { name: "größe".to_owned(), decl_type: "text".to_owned() },
            Column { name: String::new(), decl_type: String::new() },
        ];
        let rows = vec![
            vec![Value::Text(vec![0xff, 0]), Value::Real(-0.0)],
            vec![Value::Null, Value::Integer(i64::MIN)],
            vec![Value::Blob(Vec::new()), Value::Real(f64::MIN_POSITIVE / 4.0)],
        ];
        let results = vec![
            StatementResult::Rows { columns, rows, time: 0.25 },
            StatementResult::Rows { columns: Vec::new(), rows: Vec::new(), time: 1e-300 },
            StatementResult::Write { last_insert_id: -1, rows_affected: i64::MAX, time: 3.5 },
            StatementResult::Error { text: "no such table: t".to_owned(), is_read: true },
            StatementResult::Error { text: String::new(), is_read: false },
        ];
        let first = Repeat::First;
        let mut all = vec![
            Outcome::default(),
            Outcome { results: results.clone(), request_error: None, repeat: first },
            Outcome::error("FOREIGN KEY constraint failed", first),
        ];
        for repeat in
            [Repeat::Of(id), Repeat::ResultNotKept(id), Repeat::OtherRequest(id), Repeat::Expired]
        {
            all.push(Outcome {
                results: results.clone(),
                request_error: Some("why".to_owned()),
                repeat,
            });
        }
        all
    }

    #[test]
    fn every_outcome_is_decoded_to_the_same_outcome() {
        for outcome in samples() {
            let back = Outcome::decode(&outcome.encode()).unwrap();
            assert_eq!(back, outcome);
            assert_eq!(back.encode(), outcome.encode(), "also the bits of its floats");
        }
    }

    #[test]
    fn an_outcome_can_be_encoded_without_times_and_with_a_limit() {
        let mut outcome = samples().swap_remove(1);
        let timeless = outcome.encode_timeless(usize::MAX).unwrap();
        for result in &mut outcome.results {
            if let StatementResult::Rows { time, .. } | StatementResult::Write { time, .. } = result
            {
                *time = 0.0;
            }
        }
        assert_eq!(timeless, outcome.encode());
        assert_eq!(outcome.encode_timeless(timeless.len()), Some(timeless.clone()));
        assert_eq!(outcome.encode_timeless(timeless.len() - 1), None);
        assert_eq!(outcome.encode_timeless(0), None);
    }

    #[test]
    fn missing_and_extra_bytes_are_refused() {
        for outcome in samples() {
            let mut bytes = outcome.encode();
            for length in 0..bytes.len() {
                assert!(Outcome::decode(&bytes[..length]).is_err(), "{outcome:?} cut at {length}");
            }
            bytes.push(0);
            assert_eq!(Outcome::decode(&bytes), Err(DecodeError::Trailing));
        }
    }

    #[test]
    fn damaged_bytes_never_panic() {
        for outcome in samples() {
            let bytes = outcome.encode();
            for at in 0..bytes.len() {
                for flip in [0x01, 0x10, 0x80, 0xff] {
                    let mut damaged = bytes.clone();
                    damaged[at] ^= flip;
                    if let Ok(other) = Outcome::decode(&damaged) {
                        assert_eq!(
                            Outcome::decode(&other.encode()).map(|o| o.encode()),
                            Ok(other.encode())
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn decoding_never_needs_much_more_memory_than_there_are_bytes() {
        // Rows without columns need no bytes, so that any number of them would fit.
        let mut bytes = vec![VERSION, REPEAT_FIRST, 0, 1, 0, 0, 0, RESULT_ROWS];
        bytes.extend_from_slice(&0u32.to_le_bytes());
        bytes.extend_from_slice(&5u32.to_le_bytes());
        bytes.extend_from_slice(&[0; 8]);
        assert_eq!(Outcome::decode(&bytes), Err(DecodeError::Length(5)));
        // A NULL is one byte here, but 32 in memory.
        let count = VALUES_BYTES_MAX / VALUE_BYTES + 1;
        let mut bytes = vec![VERSION, REPEAT_FIRST, 0, 1, 0, 0, 0, RESULT_ROWS];
        bytes.extend_from_slice(&1u32.to_le_bytes());
        bytes.extend_from_slice(&[0; 8]);
        bytes.extend_from_slice(&u32::try_from(count).unwrap().to_le_bytes());
        bytes.resize(bytes.len() + count + 8, 0);
        assert_eq!(Outcome::decode(&bytes), Err(DecodeError::Length(VALUES_BYTES_MAX)));
        assert_eq!(Outcome::decode(&[2]), Err(DecodeError::Version(2)));
    }
}

//! The results of statements. The applier collects those of writes as [`StatementResult`]s. Readers
//! stream theirs into a [`ResultSink`], such as the encoder of an HTTP response.

use super::{BatchResult, Code, Value, ValueRef};

/// A result column.
#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    /// The name that SQLite gives it, or `table.column` if the request wants qualified names.
    pub name: String,
    /// The declared type of the table's column in lower case; empty for expressions.
    pub decl_type: String,
}

/// The result of one SQL string. Times are in seconds.
#[derive(Clone, Debug, PartialEq)]
pub enum StatementResult {
    /// The rows of a statement. An empty SQL string that is read has no columns.
    Rows { columns: Vec<Column>, rows: Vec<Vec<Value>>, time: f64 },
    /// A write, or any statement sent to `/db/execute`. The numbers are its own, or 0.
    Write { last_insert_id: i64, rows_affected: i64, time: f64 },
    /// SQLite's error text. With `is_read`, the associative form of the response has an empty
    /// `rows`.
    Error { text: String, is_read: bool },
    /// The results of a session's steps. Only a session gets it.
    Batch(Box<BatchResult>),
}

impl StatementResult {
    /// The approximate memory that the rows take.
    pub fn row_bytes(&self) -> usize {
        let of_rows = |rows: &[Vec<Value>]| -> usize {
            rows.iter().flatten().map(|value| size_of::<Value>() + value.bytes()).sum()
        };
        match self {
            StatementResult::Rows { rows, .. } => of_rows(rows),
            StatementResult::Batch(batch) => {
                batch.steps.iter().flatten().flatten().map(|step| of_rows(&step.rows)).sum()
            }
            StatementResult::Write { .. } | StatementResult::Error { .. } => 0,
        }
    }
}

/// The response has reached its size limit, and the sink accepts no more rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SinkFull;

/// Receives results while they are produced, in the order of the statements. So a large result is
/// in memory only once.
///
/// The calls for one statement are: `begin_rows`, any number of `row`, `end_rows`; or `write`; or
/// `error`. `error` may also come after `begin_rows` and some rows. The sink then drops these rows,
/// because a client never gets a part of a result. It also drops them if `begin_rows` comes a
/// second time before `end_rows`: the statement is then executed again.
pub trait ResultSink {
    fn begin_rows(&mut self, columns: &[Column]);
    fn row(&mut self, values: &[ValueRef<'_>]) -> Result<(), SinkFull>;
    /// Called after each row. `false`: the client is slow, and the sink has waited for a moment.
    /// The caller must call it again before the next row, unless the read has to end.
    ///
    /// # Errors
    /// The client has gone.
    fn make_room(&mut self) -> Result<bool, SinkFull> {
        Ok(true)
    }
    fn end_rows(&mut self, time: f64);
    fn write(&mut self, last_insert_id: i64, rows_affected: i64, time: f64);
    fn error(&mut self, text: &str, is_read: bool);
    /// Like `error`, for a read whose error code is known.
    fn failed_read(&mut self, _code: Code, text: &str) {
        self.error(text, true);
    }
}

impl StatementResult {
    pub fn is_error(&self) -> bool {
        matches!(self, StatementResult::Error { .. })
    }

    /// Sends a collected result to `sink`.
    ///
    /// # Errors
    /// The sink is full. The rest of the result is not sent.
    pub fn emit(&self, sink: &mut dyn ResultSink) -> Result<(), SinkFull> {
        match self {
            StatementResult::Rows { columns, rows, time } => {
                sink.begin_rows(columns);
                let mut refs = Vec::with_capacity(columns.len());
                for row in rows {
                    refs.clear();
                    refs.extend(row.iter().map(Value::as_ref));
                    sink.row(&refs)?;
                    while !sink.make_room()? {}
                }
                sink.end_rows(*time);
            }
            StatementResult::Write { last_insert_id, rows_affected, time } => {
                sink.write(*last_insert_id, *rows_affected, *time)
            }
            StatementResult::Error { text, is_read } => sink.error(text, *is_read),
            StatementResult::Batch(_) => sink.error("this is the result of a session", false),
        }
        Ok(())
    }
}

/// Collects results in memory, for the applier.
impl ResultSink for Vec<StatementResult> {
    fn begin_rows(&mut self, columns: &[Column]) {
        forget_unfinished(self);
        self.push(StatementResult::Rows {
            columns: columns.to_vec(),
            rows: Vec::new(),
            time: UNFINISHED,
        });
    }

    fn row(&mut self, values: &[ValueRef<'_>]) -> Result<(), SinkFull> {
        match self.last_mut() {
            Some(StatementResult::Rows { rows, .. }) => {
                rows.push(values.iter().map(|v| ValueRef::to_owned(*v)).collect())
            }
            _ => unreachable!("row() comes after begin_rows()"),
        }
        Ok(())
    }

    fn end_rows(&mut self, elapsed: f64) {
        match self.last_mut() {
            Some(StatementResult::Rows { time, .. }) => *time = elapsed,
            _ => unreachable!("end_rows() comes after begin_rows()"),
        }
    }

    fn write(&mut self, last_insert_id: i64, rows_affected: i64, time: f64) {
        self.push(StatementResult::Write { last_insert_id, rows_affected, time });
    }

    fn error(&mut self, text: &str, is_read: bool) {
        forget_unfinished(self);
        self.push(StatementResult::Error { text: text.to_owned(), is_read });
    }
}

fn forget_unfinished(results: &mut Vec<StatementResult>) {
    results
        .pop_if(|last| matches!(last, StatementResult::Rows { time, .. } if *time == UNFINISHED));
}

/// The time of a result before `end_rows`.
const UNFINISHED: f64 = -1.0;

//! Collects what a reader answers to a step of a session.

use crate::command::{
    Code, Column, ResultSink, SinkFull, SqlError, StepResult, StepRows, ValueRef,
};
use crate::db::limits::ENTRY_RESULT_BYTES_MAX;
use crate::sys::admission::{self, LARGE_RESULT_BYTES};

pub struct StepSink {
    pub result: StepResult,
    /// The step is part of a script.
    ignores_rows: bool,
    bytes: usize,
    /// The rows became large, and there was no memory for them in time.
    is_busy: bool,
}

impl StepSink {
    pub fn new(ignores_rows: bool) -> StepSink {
        StepSink { result: Ok(StepRows::default()), ignores_rows, bytes: 0, is_busy: false }
    }
}

impl ResultSink for StepSink {
    fn begin_rows(&mut self, columns: &[Column]) {
        self.result = Ok(StepRows { columns: columns.to_vec(), ..StepRows::default() });
        self.bytes = 0;
    }

    fn row(&mut self, values: &[ValueRef<'_>]) -> Result<(), SinkFull> {
        if self.ignores_rows {
            return Ok(());
        }
        self.bytes += ValueRef::counted_bytes(values);
        self.is_busy = self.bytes > LARGE_RESULT_BYTES && !admission::hold_large_rows();
        match &mut self.result {
            Ok(result) if self.bytes <= ENTRY_RESULT_BYTES_MAX && !self.is_busy => {
                result.rows.push(values.iter().map(|value| ValueRef::to_owned(*value)).collect());
                Ok(())
            }
            _ => Err(SinkFull),
        }
    }

    fn end_rows(&mut self, _: f64) {}

    fn write(&mut self, _: i64, _: i64, _: f64) {}

    fn error(&mut self, text: &str, _: bool) {
        self.failed_read(Code::ERROR, text);
    }

    fn failed_read(&mut self, code: Code, text: &str) {
        self.result = Err(match self.is_busy {
            true => SqlError::new(Code::UNAVAILABLE, admission::TEXT_RESULTS_BUSY),
            false => SqlError::new(code, text),
        });
    }
}

//! Collects the rows of a step, which is one statement of a client's session, for `Reader::step`. A
//! result that grows too large is refused, unless the client reads through a cursor. Then its rows
//! go to the cursor's buffer, the *spool*.

use crate::limits::{ENTRY_RESULT_BYTES_MAX, ROW_COPIES, result_too_large};
use crate::session::spool;
use ferrolite_base::command::{
    Code, Column, ResultSink, SinkFull, SqlError, StepResult, StepRows, ValueRef,
};
use ferrolite_base::sys::{admission, held};

pub struct StepSink {
    pub result: StepResult,
    /// The size limit of the response. `None`: the rows are discarded, as those of a script are.
    response_bytes_max: Option<usize>,
    response_bytes: usize,
    memory_bytes: usize,
    /// Why a row was refused. It replaces the reader's generic error.
    refusal: Option<SqlError>,
    /// Large results go to the spool of a cursor.
    may_spool: bool,
}

impl StepSink {
    pub fn new(response_bytes_max: Option<usize>) -> StepSink {
        StepSink {
            result: Ok(StepRows::default()),
            response_bytes_max,
            response_bytes: 0,
            memory_bytes: 0,
            refusal: None,
            may_spool: spool::is_open(),
        }
    }
}

impl ResultSink for StepSink {
    fn begin_rows(&mut self, columns: &[Column]) {
        self.result = Ok(StepRows { columns: columns.to_vec(), ..StepRows::default() });
        self.response_bytes = 0;
        self.memory_bytes = 0;
        if self.may_spool {
            spool::restart();
        }
    }

    fn row(&mut self, values: &[ValueRef<'_>]) -> Result<(), SinkFull> {
        let Some(limit) = self.response_bytes_max else { return Ok(()) };
        self.response_bytes += values.iter().map(|it| it.response_bytes_min()).sum::<usize>();
        self.memory_bytes += ValueRef::counted_bytes(values);
        let owned = || values.iter().map(|value| ValueRef::to_owned(*value)).collect();
        if let Ok(result) = &mut self.result
            && self.may_spool
            && self.memory_bytes > spool::KEPT_BYTES_MAX
        {
            result.rows.push(owned());
            self.response_bytes = 0;
            self.memory_bytes = spool::KEPT_BYTES_MAX;
            return if spool::hand_over(&mut result.rows) { Ok(()) } else { Err(SinkFull) };
        }
        // This only bounds the memory. The encoder applies the exact limit.
        if self.response_bytes > limit.max(ENTRY_RESULT_BYTES_MAX) {
            self.refusal = Some(SqlError::new(Code::TOO_LARGE, result_too_large(limit)));
        } else if !held::reserve(ROW_COPIES * self.memory_bytes) {
            self.refusal = Some(SqlError::new(Code::UNAVAILABLE, admission::TEXT_RESULTS_BUSY));
        }
        match &mut self.result {
            Ok(result) if self.refusal.is_none() => {
                result.rows.push(owned());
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
        self.result = Err(self.refusal.take().unwrap_or_else(|| SqlError::new(code, text)));
    }
}

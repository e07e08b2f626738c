//! The steps of a [`Job`] that a driver's session answers itself: `PRAGMA query_only`, whose guard
//! `steps` keeps, and `PRAGMA data_version`.

use super::steps::Stop;
use super::{Job, done};
use crate::coordinator::session::Stage;
use ferrolite_base::command::{Code, Column, SqlError, StepRows, Value};
use ferrolite_sql::policy::stream_pragma::StreamPragma;

/// SQLite's error for a write under `PRAGMA query_only`.
pub(super) fn read_only() -> SqlError {
    SqlError::new(Code::READONLY, "attempt to write a readonly database")
}

fn one_value(name: &str, value: i64) -> StepRows {
    let columns = vec![Column { name: name.to_owned(), decl_type: String::new() }];
    StepRows { columns, rows: vec![vec![Value::Integer(value)]], ..StepRows::default() }
}

impl Job {
    pub(super) fn stream_pragma(&self, sql: &str) -> Option<StreamPragma> {
        StreamPragma::of(sql).filter(|_| !self.session.state.is_native)
    }

    pub(super) fn run_stream_pragma(&mut self, pragma: StreamPragma) -> Result<StepRows, Stop> {
        self.session.keep_alive();
        match pragma {
            StreamPragma::SetQueryOnly(is_on) => {
                self.session.is_query_only = is_on;
                Ok(done()?)
            }
            StreamPragma::QueryOnly => {
                Ok(one_value("query_only", self.session.is_query_only.into()))
            }
            StreamPragma::DataVersion => {
                let of_snapshot = match &self.session.stage {
                    Stage::Open(transaction) => transaction.snapshot_index(),
                    _ => None,
                };
                if of_snapshot.is_none() {
                    self.require_permit()?;
                }
                let replica = &self.session.coordinator.replica;
                let index = of_snapshot.unwrap_or_else(|| replica.applied_index());
                Ok(one_value("data_version", index.0.cast_signed()))
            }
        }
    }
}

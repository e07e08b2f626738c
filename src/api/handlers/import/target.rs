//! Writes the batches of an import through the coordinator, and waits for each.

use ferrolite_base::command::{Parameter, Request, Statement, StatementResult, Value, ValueRef};
use ferrolite_base::sys::admission::{LARGE_BODIES, Permit};
use ferrolite_base::sys::{budget, oneshot};
use ferrolite_import::{
    Database, LONG_WRITE_TIMEOUT, Message, Sql, TableColumn, Target, WriteError, WriteResult,
};
use ferrolite_replica::coordinator::{Coordinator, Error, ReadPermit, RequestOptions};
use std::sync::Arc;
use std::time::{Duration, Instant};

const LEADER_POLL: Duration = Duration::from_millis(50);
/// The memory for a batch that is joined with others: its values, its statements, its log entry,
/// and the same again for the next request.
const BATCH_MEMORY_BYTES: usize = 12 << 20;

pub struct Cluster {
    coordinator: Arc<Coordinator>,
    options: RequestOptions,
    /// The HTTP status, if the cluster has failed and not the file.
    pub failure_status: Option<u16>,
    last_index: u64,
    memory: Option<Permit>,
}

impl Cluster {
    pub fn new(coordinator: Arc<Coordinator>, options: RequestOptions) -> Cluster {
        Cluster { coordinator, options, failure_status: None, last_index: 0, memory: None }
    }

    /// The columns of a table; none if it does not exist.
    pub fn columns(&self, permit: &ReadPermit, table: &str) -> Result<Vec<TableColumn>, Error> {
        let values = vec![ValueRef::Text(table.as_bytes())];
        let rows = self.read(permit, Sql { text: TableColumn::QUERY.to_owned(), values })?;
        let query = |sql: &str| self.read(permit, sql.to_owned().into()).ok();
        Ok(TableColumn::sampled(table, rows, query))
    }

    /// The texts of each row.
    fn read(&self, permit: &ReadPermit, sql: Sql) -> Result<Vec<Vec<String>>, Error> {
        let mut results: Vec<StatementResult> = Vec::new();
        self.coordinator.read(permit, &Self::encode(vec![sql]), &self.options, &mut results)?;
        let text =
            |value| if let Value::Text(text) = value { String::from_utf8(text).ok() } else { None };
        match results.pop() {
            Some(StatementResult::Rows { rows, .. }) => {
                Ok(rows.into_iter().map(|row| row.into_iter().filter_map(text).collect()).collect())
            }
            Some(StatementResult::Error { text, .. }) => Err(Error::Request(text)),
            _ => Ok(Vec::new()),
        }
    }

    /// A write that is under way outlasts an election, but a new one fails at once.
    fn wait_for_leader(&self) {
        let began = Instant::now();
        while self.coordinator.leader().is_none() && began.elapsed() < self.options.timeout {
            std::thread::sleep(LEADER_POLL);
        }
    }

    fn execute(&mut self, request: Request, timeout: Duration) -> WriteResult {
        self.wait_for_leader();
        let (done, done_rx) = oneshot::channel();
        self.coordinator.execute(
            request,
            &RequestOptions { timeout, ..self.options.clone() },
            done,
        );
        let written = done_rx.recv().unwrap_or_else(|_| Err(Error::stopping()));
        let count = |result| match result {
            StatementResult::Write { rows_affected, .. } => Ok(i64::unsigned_abs(rows_affected)),
            StatementResult::Rows { .. } | StatementResult::Batch(_) => Ok(0),
            StatementResult::Error { text, .. } => Err(Message::new(text)),
        };
        let written = written.map_err(|error| self.failed(&error))?;
        self.last_index = written.raft_index.0;
        Ok(written.results.into_iter().map(count).collect())
    }

    fn failed(&mut self, error: &Error) -> WriteError {
        let failure = WriteError::of_text(error.to_string());
        let (status, may_have_run) = match error {
            Error::Unauthorized(_) => (401, false),
            Error::NoSpace(_) => (507, false),
            Error::LeaderNotFound | Error::NotLeader | Error::EnqueueTimeout => (503, false),
            _ if failure.may_have_run => (503, true),
            _ => (400, false),
        };
        // Clients send a request again after 503.
        let has_written = may_have_run || self.last_index > 0;
        self.failure_status = Some(if status == 503 && has_written { 502 } else { status });
        WriteError { may_have_run, ..failure }
    }
}

impl Database for Cluster {
    fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Message> {
        self.wait_for_leader();
        let (done, permit_rx) = oneshot::channel();
        self.coordinator.permit_read(&self.options, done);
        let permit = permit_rx.recv().unwrap_or_else(|_| Err(Error::stopping()));
        let rows = permit.and_then(|permit| self.read(&permit, sql.to_owned().into()));
        rows.map_err(|error| Message::new(self.failed(&error).text))
    }

    fn write_limits(&mut self) -> Option<serde_json::Value> {
        let (_, limits) =
            self.coordinator.services().into_iter().find(|it| it.0 == "write_limits")?;
        self.options.db_timeout.is_zero().then_some(limits)
    }
}

impl Target for Cluster {
    type Request = Request;

    fn encode(statements: Vec<Sql>) -> Request {
        let parameter = |value: ValueRef| Parameter { name: None, value: value.to_owned() };
        let statement = |sql: Sql| Statement {
            sql: sql.text,
            parameters: sql.values.into_iter().map(parameter).collect(),
        };
        Request {
            statements: statements.into_iter().map(statement).collect(),
            ..Request::default()
        }
    }

    fn write(&mut self, request: Request, transaction: bool) -> WriteResult {
        // Single batches may succeed where joined ones have failed.
        self.failure_status = None;
        self.execute(Request { transaction, ..request }, self.options.timeout)
    }

    fn write_long(&mut self, request: Request) -> WriteResult {
        let timeout = self.options.timeout.max(LONG_WRITE_TIMEOUT);
        self.execute(Request { transaction: true, ..request }, timeout)
    }

    fn last_index(&self) -> u64 {
        self.last_index
    }

    fn batches_allowed(&mut self, wanted: usize) -> usize {
        // Whoever waits for memory gets it first.
        self.memory = None;
        let batches = wanted.min(budget::get().large_bytes / 2 / BATCH_MEMORY_BYTES);
        if batches > 1 {
            self.memory = LARGE_BODIES.reserve(batches * BATCH_MEMORY_BYTES, Duration::ZERO);
        }
        if self.memory.is_some() { batches } else { 1 }
    }
}

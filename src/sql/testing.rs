//! A database for tests, to which they apply entries without a log.

use crate::integrity::dump;
use crate::{Item, Outcome, Writer, WriterOptions};
use ferrolite_base::command::{Action, Command, Request, Statement, StatementResult, Value};
use ferrolite_base::sys::testing::Scratch;
use raft::{ClusterId, Index, LogId, Term};
use std::path::Path;

pub fn open_with(path: &Path, foreign_keys: bool) -> Writer {
    Writer::open(path, &WriterOptions { foreign_keys, cluster: ClusterId(1) }).unwrap()
}

pub struct Node {
    pub writer: Writer,
    pub scratch: Scratch,
    pub foreign_keys: bool,
}

impl Node {
    #[expect(clippy::new_without_default, reason = "it creates files")]
    pub fn new() -> Node {
        Node::with_foreign_keys(false)
    }

    pub fn with_foreign_keys(foreign_keys: bool) -> Node {
        let scratch = Scratch::new();
        Node { writer: open_with(&scratch.file(), foreign_keys), scratch, foreign_keys }
    }

    /// Opens the database that is already in the directory.
    pub fn in_scratch(scratch: Scratch) -> Node {
        Node { writer: open_with(&scratch.file(), false), scratch, foreign_keys: false }
    }

    pub fn restart(self) -> Node {
        let Node { writer, scratch, foreign_keys } = self;
        drop(writer);
        Node { writer: open_with(&scratch.file(), foreign_keys), scratch, foreign_keys }
    }

    /// Applies these actions as the next entries, in one batch.
    pub fn apply(&mut self, actions: Vec<Action>) -> Vec<Outcome> {
        let first = self.writer.applied().id.index.0 + 1;
        let entries: Vec<_> = actions
            .into_iter()
            .zip(first..)
            .map(|(action, index)| {
                let id = LogId { term: Term(1), index: Index(index) };
                let command = Command {
                    unix_time_us: 1_700_000_000_000_000 + index as i64,
                    seed: index * 7,
                    action,
                    request: None,
                };
                (id, Item::Command(command))
            })
            .collect();
        self.writer.apply_batch(&entries).unwrap()
    }

    pub fn one(&mut self, action: Action) -> Outcome {
        self.apply(vec![action]).remove(0)
    }

    pub fn execute(&mut self, sql: &[&str]) -> Vec<String> {
        show(&self.one(execute(sql)))
    }

    pub fn dump(&self) -> String {
        dump::logical_dump(self.writer.connection()).unwrap()
    }

    pub fn integer(&self, sql: &str) -> i64 {
        self.writer.connection().query_integer(sql).unwrap().unwrap()
    }
}

pub fn request_of(sql: &[&str]) -> Request {
    let statements =
        sql.iter().map(|s| Statement { sql: (*s).to_owned(), parameters: Vec::new() }).collect();
    Request { statements, ..Request::default() }
}

pub fn execute(sql: &[&str]) -> Action {
    Action::Execute(request_of(sql))
}

pub fn request(sql: &[&str]) -> Action {
    Action::Request(request_of(sql))
}

pub fn transaction(sql: &[&str]) -> Action {
    Action::Execute(Request { transaction: true, ..request_of(sql) })
}

/// The results as texts, one for each result, without times.
pub fn show(outcome: &Outcome) -> Vec<String> {
    let value = |v: &Value| match v {
        Value::Null => "null".to_owned(),
        Value::Integer(i) => i.to_string(),
        Value::Real(r) => r.to_string(),
        Value::Text(t) => String::from_utf8_lossy(t).into_owned(),
        Value::Blob(b) => format!("{b:?}"),
    };
    let row = |r: &Vec<Value>| r.iter().map(value).collect::<Vec<_>>().join(",");
    let result = |r: &StatementResult| match r {
        StatementResult::Rows { columns, rows, .. } => {
            let names: Vec<_> = columns.iter().map(|c| c.name.clone()).collect();
            format!("{}: {}", names.join(","), rows.iter().map(row).collect::<Vec<_>>().join(" "))
        }
        StatementResult::Write { last_insert_id, rows_affected, .. } => {
            format!("{last_insert_id}/{rows_affected}")
        }
        StatementResult::Error { text, .. } => format!("error: {text}"),
        StatementResult::Batch(result) => format!("{result:?}"),
    };
    match &outcome.request_error {
        Some(text) => vec![format!("request: {text}")],
        None => outcome.results.iter().map(result).collect(),
    }
}

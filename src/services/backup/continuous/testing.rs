//! Helpers of the tests.

use crate::backup::storage::{Location, Storage};
use ferrolite_base::command::{Action, Command, Request, Statement};
use ferrolite_base::sys::cancel::Cancel;
use raft::{Entry, EntryKind, Index, LogId, Term};
use std::path::Path;
use std::sync::Arc;

pub use ferrolite_base::sys::testing::Scratch;

/// The storage in a directory.
pub fn storage(dir: &Path) -> Arc<dyn Storage> {
    let location = Location::from_text(dir.to_str().expect("a text")).expect("a path");
    location.open_directory(&Cancel::default()).expect("it opens")
}

pub fn id(index: u64, term: u64) -> LogId {
    LogId { index: Index(index), term: Term(term) }
}

/// An entry with one statement.
pub fn command(index: u64, term: u64, time_us: i64, sql: &str) -> Entry {
    let statements = vec![Statement { sql: sql.to_owned(), parameters: Vec::new() }];
    let action = Action::Execute(Request { statements, ..Request::default() });
    entry(index, term, time_us, action)
}

pub fn entry(index: u64, term: u64, time_us: i64, action: Action) -> Entry {
    let command = Command { unix_time_us: time_us, seed: index * 7, action, request: None };
    let payload = command.encode().into();
    Entry { id: id(index, term), kind: EntryKind::Command, payload }
}

//! Helpers of the tests.

use crate::command::{Action, Command, Request, Statement};
use raft::{Entry, EntryKind, Index, LogId, Term};
use std::path::{Path, PathBuf};

/// A directory that is removed at the end.
pub struct Scratch(PathBuf);

impl Scratch {
    pub fn new() -> Scratch {
        let number = crate::sys::random::u64().expect("random numbers");
        let path = std::env::temp_dir().join(format!("ferrolite-archive-{number:x}"));
        std::fs::create_dir_all(&path).expect("a directory can be made");
        Scratch(path)
    }

    pub fn dir(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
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

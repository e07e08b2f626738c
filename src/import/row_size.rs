//! Finds the rows that are too large for the database, before any row is written.

use crate::message::{Message, Occurrences, counted};
use crate::options::Options;
use ferrolite_base::command::Value;
use ferrolite_sql::limits::VALUE_BYTES_MAX;

const ROW_BYTES_MAX: usize = VALUE_BYTES_MAX as usize;

/// Whether a row of so many bytes in the file is worth measuring. A byte may become three in UTF-8.
pub fn may_exceed(bytes: usize) -> bool {
    bytes > ROW_BYTES_MAX / 4
}

#[derive(Default)]
pub struct LargeRows(Occurrences);

impl LargeRows {
    /// Measures the row as SQLite stores it, with the length of each value in a header.
    pub fn add(&mut self, line: u64, values: impl Iterator<Item = Value>) {
        let stored = |value| match value {
            Value::Text(bytes) | Value::Blob(bytes) => {
                bytes.len() + (2 * bytes.len() + 13).ilog2() as usize / 7 + 1
            }
            Value::Null => 1,
            Value::Integer(_) | Value::Real(_) => 9,
        };
        if 1 + values.map(stored).sum::<usize>() > ROW_BYTES_MAX {
            self.0.add(line, "");
        }
    }

    pub fn count(&self) -> u64 {
        self.0.count
    }

    pub fn report(&self, options: &Options, notes: &mut Vec<Message>, stop: &mut Option<Message>) {
        let limit = ROW_BYTES_MAX >> 20;
        let rows = counted(self.0.count, "row");
        let text = format!("the row exceeds the database's limit of {limit} MiB ({rows})");
        let message = Message::at(self.0.line, text);
        match (self.0.any(), options.keeps_going) {
            (false, _) => {}
            (true, true) => notes.push(message.changing()),
            (true, false) => *stop = Some(message.hint("keep_going", "yes", "leaves out bad rows")),
        }
    }
}

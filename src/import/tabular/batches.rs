//! Writes the rows of an import in batches, each of which is one transaction.
//!
//! The thread `tabular` prepares the next batch while the database works on the last one. Requests
//! never overlap, so the rows keep their order, and what is stored is always the start of the file.

use super::first_pass::{NAMED_LINES_MAX, Progress};
use super::literal::is_blob;
use super::message::{Message, counted};
use super::target::{Sql, Target};
use crate::command::Value;
use crate::db::quote::identifier;
use crossbeam_channel::{Sender, bounded};
use std::collections::HashMap;
use std::sync::Arc;
use std::thread;

/// A node keeps a compiled statement for the next rows, unless it has many more values.
const STATEMENT_VALUES: usize = 250;
const BATCH_VALUES: usize = 25_000;
const BATCH_ROWS: usize = 5000;
const BATCH_BYTES: usize = 1 << 20;

/// How rows go into a table.
pub struct Insert {
    /// Its number in `Outcome::stored_in`.
    pub table: usize,
    /// The SQL before and behind the rows.
    pub head: String,
    pub tail: &'static str,
    pub ignores_foreign_keys: bool,
    width: usize,
    keeps_going: bool,
}

impl Insert {
    pub fn new(table: &str, columns: &[&str], keeps_going: bool) -> Insert {
        let names: Vec<String> = columns.iter().map(|name| identifier(name)).collect();
        let head = format!("INSERT INTO {}({}) VALUES", identifier(table), names.join(","));
        let width = columns.len().max(1);
        Insert { table: 0, head, tail: "", ignores_foreign_keys: false, width, keeps_going }
    }

    fn rows_each(&self) -> usize {
        (STATEMENT_VALUES / self.width).max(1)
    }

    fn rows_max(&self) -> usize {
        (BATCH_VALUES / self.width).min(BATCH_ROWS) / self.rows_each() * self.rows_each()
    }
}

/// What an import has done, also if it has failed.
#[derive(Default)]
pub struct Outcome {
    pub has_created: bool,
    pub stored: u64,
    /// The same for each table of a dump.
    pub stored_in: HashMap<usize, u64>,
    /// Rows that a conflict clause or a trigger has taken without an error and without a new row.
    pub ignored: u64,
    pub refused: u64,
    /// The first of the refused rows.
    pub refusals: Vec<Message>,
    /// The line of the last row that is dealt with.
    pub last_line: u64,
    /// The first and the last line of a batch whose answer was lost.
    pub uncertain: Option<(u64, u64)>,
    pub error: Option<Message>,
    /// What was found when all rows were stored.
    pub notes: Vec<Message>,
}

impl Outcome {
    /// What is stored after an error. A dump has no single table.
    pub fn state(&self, table: Option<&str>) -> String {
        let known = match self.stored {
            0 if self.uncertain.is_some() => "No row is known to be imported".to_owned(),
            0 if self.has_created => match table {
                Some(table) => format!("Nothing was imported, and the new table {table} is empty"),
                None => "Nothing was imported, and the new tables are empty".to_owned(),
            },
            0 => "Nothing was imported".to_owned(),
            rows => {
                let table = table.unwrap_or("The database");
                format!("{table} has got {}, up to line {}", counted(rows, "row"), self.last_line)
            }
        };
        match self.uncertain {
            Some((first, last)) => {
                format!("{known}. Whether lines {first} to {last} are stored is unknown")
            }
            None => known,
        }
    }

    fn count(&mut self, batch: &Batch, results: &[Result<u64, Message>]) {
        let mut accepted = batch.lines.len() as u64;
        for (line, result) in batch.lines.iter().zip(results) {
            let Err(error) = result else { continue };
            accepted -= 1;
            self.refused += 1;
            if self.refusals.len() < NAMED_LINES_MAX {
                self.refusals.push(Message::at(*line, &error.text));
            }
        }
        let stored = accepted.min(results.iter().flatten().sum());
        self.stored += stored;
        *self.stored_in.entry(batch.insert.table).or_default() += stored;
        self.ignored += accepted - stored;
        self.last_line = batch.span().1;
    }
}

struct Batch {
    insert: Arc<Insert>,
    values: Vec<Value>,
    lines: Vec<u64>,
    bytes: usize,
    /// The positions of texts that travel as BLOBs: the API would decode a text like `x'00'`.
    casts: Vec<usize>,
}

impl Batch {
    fn new(insert: &Arc<Insert>) -> Batch {
        let values = Vec::with_capacity(insert.rows_max() * insert.width);
        Batch { insert: insert.clone(), values, lines: Vec::new(), bytes: 0, casts: Vec::new() }
    }

    fn push(&mut self, value: Value) {
        self.bytes += value.bytes();
        let value = match value {
            Value::Text(text)
                if text.contains(&b'\'') && str::from_utf8(&text).is_ok_and(is_blob) =>
            {
                self.casts.push(self.values.len());
                Value::Blob(text)
            }
            value => value,
        };
        self.values.push(value);
    }

    fn span(&self) -> (u64, u64) {
        (self.lines[0], self.lines[self.lines.len() - 1])
    }

    fn statements(&self, rows_each: usize) -> Vec<Sql<'_>> {
        let Insert { head, tail, width, ignores_foreign_keys, .. } = &*self.insert;
        let (mut at, mut casts) = (0, self.casts.iter().peekable());
        let statements = self.values.chunks(rows_each * width).map(|values| {
            let mut text = String::with_capacity(head.len() + 4 * values.len()) + head;
            for row in values.chunks(*width) {
                for column in 0..row.len() {
                    text.push(if column == 0 { '(' } else { ',' });
                    match casts.next_if_eq(&&at) {
                        Some(_) => text.push_str("CAST(? AS TEXT)"),
                        None => text.push('?'),
                    }
                    at += 1;
                }
                text.push_str("),");
            }
            text.pop();
            Sql { text: text + tail, values }
        });
        let pragma = || Sql { text: "PRAGMA foreign_keys = OFF".to_owned(), values: &[] };
        ignores_foreign_keys.then(pragma).into_iter().chain(statements).collect()
    }
}

/// Collects rows, and hands each full batch to the thread that writes.
pub struct Batcher<T: Target> {
    batch_tx: Sender<(Batch, T::Request)>,
    batch: Option<Batch>,
}

impl<T: Target> Batcher<T> {
    /// `false`: the import has ended, and takes no more rows.
    pub fn push(
        &mut self,
        insert: &Arc<Insert>,
        line: u64,
        values: impl Iterator<Item = Value>,
    ) -> bool {
        let is_other = self.batch.as_ref().is_some_and(|it| !Arc::ptr_eq(&it.insert, insert));
        if is_other && !self.flush() {
            return false;
        }
        let batch = self.batch.get_or_insert_with(|| Batch::new(insert));
        values.for_each(|value| batch.push(value));
        batch.lines.push(line);
        batch.lines.len() < insert.rows_max() && batch.bytes < BATCH_BYTES || self.flush()
    }

    fn flush(&mut self) -> bool {
        let Some(batch) = self.batch.take() else { return true };
        let request = T::encode(batch.statements(batch.insert.rows_each()));
        self.batch_tx.send((batch, request)).is_ok()
    }
}

/// Writes the rows that `read` pushes, which are `rows` in all. `progress` counts them.
pub fn write_rows<T: Target>(
    target: &mut T,
    outcome: &mut Outcome,
    rows: u64,
    progress: &mut Progress,
    read: impl FnOnce(&mut Batcher<T>) -> Result<(), Message> + Send,
) -> Result<(), Message> {
    thread::scope(|scope| {
        let (batch_tx, batch_rx) = bounded(0);
        let reading =
            thread::Builder::new().name("tabular".into()).spawn_scoped(scope, move || {
                let mut batcher = Batcher { batch_tx, batch: None };
                read(&mut batcher)?;
                batcher.flush();
                Ok(())
            })?;
        // After an error, the thread notices that nobody takes its batches.
        for (batch, request) in batch_rx {
            progress(outcome.stored + outcome.ignored + outcome.refused, rows)?;
            write(&batch, request, target, outcome)?;
        }
        reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn write<T: Target>(
    batch: &Batch,
    request: T::Request,
    target: &mut T,
    outcome: &mut Outcome,
) -> Result<(), Message> {
    let mut send = |request, is_transaction| {
        let mut results = target.write(request, is_transaction).map_err(|error| {
            let (first, last) = batch.span();
            outcome.uncertain = error.may_have_run.then_some((first, last));
            Message::new(format!("lines {first} to {last}: {}", error.text))
        })?;
        if batch.insert.ignores_foreign_keys && !results.is_empty() {
            results.remove(0)?;
        }
        Ok::<_, Message>(results)
    };
    let mut results = send(request, true)?;
    if results.iter().any(Result::is_err) {
        // A statement for each row shows which ones are bad.
        let stops = !batch.insert.keeps_going;
        results = send(T::encode(batch.statements(1)), stops)?;
        if stops
            && let Some((at, Err(error))) =
                results.iter().enumerate().find(|(_, result)| result.is_err())
        {
            let error = Message { line: batch.lines.get(at).copied(), ..error.clone() };
            return Err(error.hint("keep_going", "yes", "leaves out bad rows"));
        }
    }
    outcome.count(batch, &results);
    Ok(())
}

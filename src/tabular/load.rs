//! The second pass: writes the rows in batches, each of which is one transaction.
//!
//! The thread `tabular` prepares the next batch while the database works on the last one. Requests
//! never overlap, so the rows keep their order, and what is stored is always the start of the file.

use super::literal::is_blob;
use super::message::{Message, counted};
use super::plan::Plan;
use super::read::Source;
use super::survey::{NAMED_LINES_MAX, Progress};
use crate::command::Value;
use crossbeam_channel::{Sender, bounded};
use std::thread;

/// A node keeps a compiled statement for the next rows, unless it has many more values.
const STATEMENT_VALUES: usize = 250;
const BATCH_VALUES: usize = 25_000;
const BATCH_ROWS: usize = 5000;
const BATCH_BYTES: usize = 1 << 20;
/// A longer definition of a table has a line for each column.
const DEFINITION_BYTES_MAX: usize = 100;

/// A statement with its parameters.
pub struct Sql<'a> {
    pub text: String,
    pub values: &'a [Value],
}

/// A request has failed as a whole.
pub struct WriteError {
    pub text: String,
    pub may_have_run: bool,
}

impl WriteError {
    /// Without more knowledge, only a deferred constraint has certainly stored nothing.
    pub fn of_text(text: String) -> WriteError {
        WriteError { may_have_run: !text.ends_with("constraint failed"), text }
    }
}

/// The database that takes the rows.
pub trait Target {
    type Request: Send;

    fn encode(statements: Vec<Sql>) -> Self::Request;

    /// Gives for each statement the number of changed rows, or its error. A transaction ends with
    /// its first error.
    fn write(
        &mut self,
        request: Self::Request,
        is_transaction: bool,
    ) -> Result<Vec<Result<u64, String>>, WriteError>;
}

/// What an import has done, also if it has failed.
#[derive(Default)]
pub struct Outcome {
    pub has_created: bool,
    pub stored: u64,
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
}

impl Outcome {
    /// What is in the table after an error.
    pub fn state(&self, table: &str) -> String {
        let known = match self.stored {
            0 if self.uncertain.is_some() => "No row is known to be imported".to_owned(),
            0 if self.has_created => {
                format!("Nothing was imported, and the new table {table} is empty")
            }
            0 => "Nothing was imported".to_owned(),
            rows => {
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

    fn count(&mut self, batch: &Batch, results: &[Result<u64, String>]) {
        let mut accepted = batch.lines.len() as u64;
        for (line, result) in batch.lines.iter().zip(results) {
            let Err(text) = result else { continue };
            accepted -= 1;
            self.refused += 1;
            if self.refusals.len() < NAMED_LINES_MAX {
                self.refusals.push(Message::at(*line, text));
            }
        }
        let stored = accepted.min(results.iter().flatten().sum());
        self.stored += stored;
        self.ignored += accepted - stored;
        self.last_line = batch.span().1;
    }
}

#[derive(Default)]
struct Batch {
    values: Vec<Value>,
    lines: Vec<u64>,
    bytes: usize,
    /// The positions of texts that travel as BLOBs: the API would decode a text like `x'00'`.
    casts: Vec<usize>,
}

impl Batch {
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

    fn statements(&self, plan: &Plan, rows_each: usize) -> Vec<Sql<'_>> {
        let names: Vec<String> = plan.columns.iter().map(|column| quoted(&column.name)).collect();
        let insert = format!("INSERT INTO {}({}) VALUES", quoted(&plan.table), names.join(","));
        let (mut at, mut casts) = (0, self.casts.iter().peekable());
        let statements = self.values.chunks(rows_each * names.len()).map(|values| {
            let mut text = String::with_capacity(insert.len() + 4 * values.len()) + &insert;
            for row in values.chunks(names.len()) {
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
            Sql { text, values }
        });
        statements.collect()
    }
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Makes the table if it is new, and writes the rows. `progress` counts rows.
pub fn load<T: Target>(
    source: &mut Source,
    plan: &Plan,
    target: &mut T,
    progress: &mut Progress,
) -> Outcome {
    let mut outcome = Outcome::default();
    let done = thread::scope(|scope| {
        if let Some(obstacle) = &plan.obstacle {
            return Err(obstacle.clone());
        }
        if plan.is_new {
            create(plan, target)?;
            outcome.has_created = true;
        }
        let (batch_tx, batch_rx) = bounded(0);
        let reading = thread::Builder::new().name("tabular".into());
        let reading = reading.spawn_scoped(scope, move || prepare::<T>(source, plan, &batch_tx))?;
        // After an error, the thread notices that nobody takes its batches.
        for (batch, request) in batch_rx {
            progress(outcome.stored + outcome.ignored + outcome.refused, plan.rows)?;
            write(&batch, request, plan, target, &mut outcome)?;
        }
        reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    Outcome { error: done.err(), ..outcome }
}

fn create<T: Target>(plan: &Plan, target: &mut T) -> Result<(), Message> {
    let columns: Vec<String> = plan
        .columns
        .iter()
        .map(|column| format!("{} {}", quoted(&column.name), column.type_name))
        .collect();
    let table = quoted(&plan.table);
    let mut text = format!("CREATE TABLE {table}({})", columns.join(", "));
    if text.len() > DEFINITION_BYTES_MAX {
        text = format!("CREATE TABLE {table}(\n  {}\n)", columns.join(",\n  "));
    }
    let results = target.write(T::encode(vec![Sql { text, values: &[] }]), false);
    let results = results.map_err(|error| Message::new(error.text))?;
    results.into_iter().try_for_each(|result| result.map(drop).map_err(Message::new))
}

fn prepare<T: Target>(
    source: &mut Source,
    plan: &Plan,
    batch_tx: &Sender<(Batch, T::Request)>,
) -> Result<(), Message> {
    let width = plan.columns.len().max(1);
    let rows_each = (STATEMENT_VALUES / width).max(1);
    let rows_max = (BATCH_VALUES / width).min(BATCH_ROWS) / rows_each * rows_each;
    let (mut batch, mut left) = (Batch::default(), plan.rows);
    plan.read(source, &mut |record| {
        if batch.lines.is_empty() {
            batch.values.reserve(left.min(rows_max as u64) as usize * width);
        }
        plan.values(record).for_each(|value| batch.push(value));
        batch.lines.push(record.line);
        left -= 1;
        if left > 0 && batch.lines.len() < rows_max && batch.bytes < BATCH_BYTES {
            return Ok(true);
        }
        let request = T::encode(batch.statements(plan, rows_each));
        Ok(batch_tx.send((std::mem::take(&mut batch), request)).is_ok())
    })
}

fn write<T: Target>(
    batch: &Batch,
    request: T::Request,
    plan: &Plan,
    target: &mut T,
    outcome: &mut Outcome,
) -> Result<(), Message> {
    let mut send = |request, is_transaction| {
        target.write(request, is_transaction).map_err(|error| {
            let (first, last) = batch.span();
            outcome.uncertain = error.may_have_run.then_some((first, last));
            Message::new(format!("lines {first} to {last}: {}", error.text))
        })
    };
    let mut results = send(request, true)?;
    if results.iter().any(Result::is_err) {
        // A statement for each row shows which ones are bad.
        let stops = !plan.options.keeps_going;
        results = send(T::encode(batch.statements(plan, 1)), stops)?;
        if stops
            && let Some((at, Err(text))) =
                results.iter().enumerate().find(|(_, result)| result.is_err())
        {
            let error = Message { line: batch.lines.get(at).copied(), ..Message::new(text) };
            return Err(error.hint("keep_going", "yes", "leaves out bad rows"));
        }
    }
    outcome.count(batch, &results);
    Ok(())
}

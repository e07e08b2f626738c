//! Writes the rows of an import in batches, each of which is one transaction.
//!
//! The thread `tabular` prepares the next batch while the database works on the last one. Requests
//! never overlap, so the rows keep their order, and what is stored is always the start of the file.
//!
//! Each transaction rewrites most pages of an index with random keys. So while nobody else
//! writes, several batches for a table with indexes go into one. If that fails, they are sent one
//! by one, with the usual result.

use crate::first_pass::{NAMED_LINES_MAX, Progress};
use crate::literal::is_blob;
use crate::message::{Message, counted};
use crate::target::{Database, Sql, Target};
use crate::values::Values;
use crossbeam_channel::{Sender, bounded};
use ferrolite_base::command::Value;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_sql::language::quote::{identifier, literal};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// A node keeps a compiled statement for the next rows, unless it has many more values.
const STATEMENT_VALUES: usize = 250;
/// A batch ends at the first of these three limits, because other writes wait while it is applied.
const BATCH_VALUES: usize = 25_000;
const BATCH_ROWS: usize = 5000;
const BATCH_BYTES: usize = 1 << 20;
/// A request has at most 250,000 statements and parameters.
const JOINED_MAX: usize = 8;
/// Batches are joined only as long as a request takes less. A new writer or a stop waits for it.
/// It is well above the time to rewrite the indexes, which a smaller request would need too.
const JOINED_TIME: Duration = Duration::from_secs(8);
/// A write has a log entry, and a large one also another with the leader's decision.
const OWN_ENTRIES_MAX: u64 = 2;

/// How rows go into a table.
pub struct Insert {
    /// Its number in `Outcome::stored_in`.
    pub table: usize,
    /// The SQL before and behind the rows.
    pub head: String,
    pub tail: &'static str,
    pub ignores_foreign_keys: bool,
    name: String,
    width: usize,
    keeps_going: bool,
}

impl Insert {
    pub fn new(table: &str, columns: &[&str], keeps_going: bool) -> Insert {
        let names: Vec<String> = columns.iter().map(|name| identifier(name)).collect();
        let head = format!("INSERT INTO {}({}) VALUES", identifier(table), names.join(","));
        let width = columns.len().max(1);
        let name = table.to_owned();
        Insert { table: 0, head, tail: "", ignores_foreign_keys: false, name, width, keeps_going }
    }

    fn is_indexed(&self, database: &mut impl Database) -> bool {
        let sql = format!("SELECT name FROM pragma_index_list({}) LIMIT 1", literal(&self.name));
        database.query(&sql).is_ok_and(|rows| !rows.is_empty())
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
    /// The rows stored in each table of a dump.
    pub stored_in: HashMap<usize, u64>,
    /// Rows that a conflict clause or a trigger has taken without an error and without a new row.
    pub ignored: u64,
    pub refused: u64,
    /// The first of the refused rows.
    pub refusals: Vec<Message>,
    /// The line of the last row that is dealt with.
    pub last_line: u64,
    /// The first and the last line of a batch whose response was lost.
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

    /// The rows that were stored, ignored or refused.
    fn rows(&self) -> u64 {
        self.stored + self.ignored + self.refused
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
    values: Values,
    lines: Vec<u64>,
    bytes: usize,
    /// The positions of texts that travel as BLOBs: the API may decode or refuse `x'00'`.
    casts: Vec<usize>,
}

impl Batch {
    fn new(insert: &Arc<Insert>) -> Batch {
        let values = Values::with_capacity(insert.rows_max() * insert.width);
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

    fn is_full(&self) -> bool {
        self.lines.len() >= self.insert.rows_max() || self.bytes >= BATCH_BYTES
    }

    fn span(&self) -> (u64, u64) {
        (self.lines[0], self.lines[self.lines.len() - 1])
    }

    fn statements(&self, rows_each: usize) -> impl Iterator<Item = Sql<'_>> {
        let Insert { head, tail, width, .. } = &*self.insert;
        let mut at = 0;
        let mut casts = self.casts.iter().peekable();
        self.values.chunks(rows_each * width).map(move |values| {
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
        })
    }
}

/// The batches are of one table.
fn encode<T: Target>(batches: &[Batch]) -> T::Request {
    encode_with::<T>(batches, batches[0].insert.rows_each())
}

fn encode_with<T: Target>(batches: &[Batch], rows_each: usize) -> T::Request {
    debug_assert!(
        batches.iter().all(|it| Arc::ptr_eq(&it.insert, &batches[0].insert)),
        "joined batches are of one table"
    );
    let pragma = || Sql::from("PRAGMA foreign_keys = OFF".to_owned());
    let pragma = batches[0].insert.ignores_foreign_keys.then(pragma);
    let statements = batches.iter().flat_map(|batch| batch.statements(rows_each));
    T::encode(pragma.into_iter().chain(statements).collect())
}

/// Collects rows, and hands each full batch to the thread that writes.
pub struct Batcher<T: Target> {
    batch_tx: Sender<(Vec<Batch>, T::Request)>,
    batch: Option<Batch>,
    /// Full batches for the next request, and how many it should have.
    full: Vec<Batch>,
    wanted: Arc<AtomicUsize>,
}

impl<T: Target> Batcher<T> {
    /// `false`: the import has ended, and takes no more rows.
    pub fn push(
        &mut self,
        insert: &Arc<Insert>,
        line: u64,
        values: impl Iterator<Item = Value>,
    ) -> bool {
        let last = self.batch.as_ref().or(self.full.last());
        let is_other = last.is_some_and(|it| !Arc::ptr_eq(&it.insert, insert));
        if is_other && !self.flush() {
            return false;
        }
        let batch = self.batch.get_or_insert_with(|| Batch::new(insert));
        values.for_each(|value| batch.push(value));
        batch.lines.push(line);
        debug_assert!(
            batch.values.len() == batch.lines.len() * insert.width || batch.values.len() == 0,
            "no value moves into another row"
        );
        if batch.bytes > 2 * BATCH_BYTES {
            // A huge row might not fit into a request with others.
            return self.send() && self.flush();
        }
        if batch.is_full() {
            self.full.extend(self.batch.take());
        }
        self.full.len() < self.wanted.load(Relaxed) || self.send()
    }

    fn flush(&mut self) -> bool {
        self.full.extend(self.batch.take());
        self.send()
    }

    fn send(&mut self) -> bool {
        let batches = std::mem::take(&mut self.full);
        if batches.is_empty() {
            return true;
        }
        let request = encode::<T>(&batches);
        self.batch_tx.send((batches, request)).is_ok()
    }
}

/// Writes the rows that `read` pushes, which are `rows` in all. `progress` counts them.
pub fn write_rows<T: Database>(
    target: &mut T,
    outcome: &mut Outcome,
    rows: u64,
    progress: &mut Progress,
    read: impl FnOnce(&mut Batcher<T>) -> Result<(), Message> + Send,
) -> Result<(), Message> {
    thread::scope(|scope| {
        let (batch_tx, batch_rx) = bounded(0);
        let joined = Arc::new(AtomicUsize::new(1));
        let wanted = Arc::clone(&joined);
        let reading =
            Thread::new("tabular", OnPanic::FailRequest).spawn_scoped(scope, move || {
                let mut batcher = Batcher { batch_tx, batch: None, full: Vec::new(), wanted };
                if let Err(error) = read(&mut batcher) {
                    batcher.send();
                    return Err(error);
                }
                batcher.flush();
                Ok(())
            })?;
        // After an error, the thread notices that nobody takes its batches.
        let mut wanted = 1;
        let mut is_alone = false;
        let mut indexed = HashMap::new();
        for (batches, request) in batch_rx {
            let mut report = |it: &Outcome| progress(it.rows(), rows);
            let rows_before = outcome.rows();
            report(outcome)?;
            let insert = &batches[0].insert;
            let joins = is_alone
                && batches[0].is_full()
                && *indexed.entry(insert.table).or_insert_with(|| insert.is_indexed(target));
            let allowed = target.batches_allowed(if joins { wanted.max(batches.len()) } else { 1 });
            let index_before = target.last_index();
            joined.store(allowed.min(wanted), Relaxed);
            let began = Instant::now();
            let is_stored =
                batches.len() <= allowed && write_whole(&batches, request, target, outcome)?;
            if is_stored {
                wanted = batches_after(batches.len(), began.elapsed());
            } else {
                wanted = 1;
                for batch in batches.chunks(1) {
                    report(outcome)?;
                    if batches.len() == 1
                        || !write_whole(batch, encode::<T>(batch), target, outcome)?
                    {
                        write_each_row(&batch[0], target, outcome)?;
                    }
                }
            }
            let own = OWN_ENTRIES_MAX * if is_stored { 1 } else { batches.len() as u64 + 1 };
            is_alone = (index_before + 1..=index_before + own).contains(&target.last_index());
            debug_assert_eq!(
                outcome.rows() - rows_before,
                batches.iter().map(|batch| batch.lines.len() as u64).sum::<u64>(),
                "every row is stored or reported"
            );
        }
        reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// How many batches to join, if so many took so long.
fn batches_after(batches: usize, took: Duration) -> usize {
    let in_time = batches as f64 * JOINED_TIME.div_duration_f64(took);
    (in_time as usize).clamp(1, JOINED_MAX.min(4 * batches))
}

/// Writes batches in one transaction. False: nothing is stored, and smaller parts may tell why.
fn write_whole<T: Target>(
    batches: &[Batch],
    request: T::Request,
    target: &mut T,
    outcome: &mut Outcome,
) -> Result<bool, Message> {
    let results = match send(batches, request, true, target, outcome) {
        Ok(results) if results.iter().all(Result::is_ok) => results,
        Err(error) if batches.len() == 1 || outcome.uncertain.is_some() => return Err(error),
        _ => return Ok(false),
    };
    let mut results = results.into_iter();
    for batch in batches {
        let statements = batch.lines.len().div_ceil(batch.insert.rows_each());
        outcome.count(batch, &Vec::from_iter(results.by_ref().take(statements)));
    }
    Ok(true)
}

/// A statement for each row shows which ones are bad.
fn write_each_row<T: Target>(
    batch: &Batch,
    target: &mut T,
    outcome: &mut Outcome,
) -> Result<(), Message> {
    let batches = std::slice::from_ref(batch);
    let stops = !batch.insert.keeps_going;
    let results = send(batches, encode_with::<T>(batches, 1), stops, target, outcome)?;
    if stops
        && let Some((at, Err(error))) =
            results.iter().enumerate().find(|(_, result)| result.is_err())
    {
        let error = Message { line: batch.lines.get(at).copied(), ..error.clone() };
        return Err(error.hint("keep_going", "yes", "leaves out bad rows"));
    }
    outcome.count(batch, &results);
    Ok(())
}

/// Gives the results of the inserts.
fn send<T: Target>(
    batches: &[Batch],
    request: T::Request,
    is_transaction: bool,
    target: &mut T,
    outcome: &mut Outcome,
) -> Result<Vec<Result<u64, Message>>, Message> {
    let results = match batches {
        [_] => target.write(request, is_transaction),
        _ => target.write_long(request),
    };
    let mut results = results.map_err(|error| {
        let first = batches[0].span().0;
        let last = batches[batches.len() - 1].span().1;
        outcome.uncertain = error.may_have_run.then_some((first, last));
        Message::new(format!("lines {first} to {last}: {}", error.text))
    })?;
    if batches[0].insert.ignores_foreign_keys && !results.is_empty() {
        results.remove(0)?;
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::WriteResult;

    /// Refuses the number `bad`.
    struct Numbers {
        allowed: usize,
        bad: i64,
        stored: Vec<Value>,
        largest: usize,
        is_indexed: bool,
        /// The log index, and by how much it grows with each write.
        index: u64,
        entries_each: u64,
    }

    impl Numbers {
        fn new(allowed: usize, bad: i64) -> Numbers {
            Numbers {
                allowed,
                bad,
                stored: Vec::new(),
                largest: 0,
                is_indexed: true,
                index: 0,
                entries_each: 1,
            }
        }

        fn fill(&mut self, keeps_going: bool) -> (Outcome, Result<(), Message>) {
            let insert = Arc::new(Insert::new("t", &["n"], keeps_going));
            let mut outcome = Outcome::default();
            let done = write_rows(self, &mut outcome, 0, &mut |_, _| Ok(()), |batcher| {
                let row = |n| [Value::Integer(n as i64)].into_iter();
                let _ = (1..=123_456).all(|n| batcher.push(&insert, n, row(n)));
                Ok(())
            });
            (outcome, done)
        }
    }

    impl Database for Numbers {
        fn query(&mut self, _: &str) -> Result<Vec<Vec<String>>, Message> {
            Ok(vec![Vec::new(); self.is_indexed.into()])
        }
    }

    impl Target for Numbers {
        type Request = Vec<Vec<Value>>;

        fn encode(statements: Vec<Sql>) -> Self::Request {
            let values = |sql: Sql| sql.values.into_iter().map(|it| it.to_owned()).collect();
            statements.into_iter().map(values).collect()
        }

        fn write(&mut self, request: Self::Request, is_transaction: bool) -> WriteResult {
            self.largest = self.largest.max(request.iter().map(Vec::len).sum());
            self.index += self.entries_each;
            let is_good = |values: &Vec<Value>| !values.contains(&Value::Integer(self.bad));
            let result =
                |it: &Vec<Value>| is_good(it).then_some(it.len() as u64).ok_or(Message::new("bad"));
            let results: Vec<_> = request.iter().map(result).collect();
            if !is_transaction || results.iter().all(Result::is_ok) {
                self.stored.extend(request.into_iter().filter(is_good).flatten());
            }
            Ok(results)
        }

        fn last_index(&self) -> u64 {
            self.index
        }

        fn batches_allowed(&mut self, wanted: usize) -> usize {
            wanted.min(self.allowed)
        }
    }

    #[test]
    fn joined_batches_store_and_report_the_same_as_single_ones() {
        for (bad, keeps_going) in [(0, false), (77_777, false), (77_777, true)] {
            let [single, joined] = [1, 3].map(|allowed| {
                let mut target = Numbers::new(allowed, bad);
                let (outcome, done) = target.fill(keeps_going);
                assert_eq!(target.largest, allowed * BATCH_ROWS);
                let line = done.err().and_then(|error| error.line);
                (target.stored, outcome.stored, outcome.refused, outcome.last_line, line)
            });
            assert_eq!(single.0.len() as u64, single.1);
            assert!(single == joined, "{bad} {keeps_going}");
        }
    }

    #[test]
    fn batches_stay_single_without_an_index_or_beside_another_writer() {
        for (is_indexed, entries_each) in [(false, 1), (true, 3), (true, 0)] {
            let mut target = Numbers { is_indexed, entries_each, ..Numbers::new(JOINED_MAX, 0) };
            assert_eq!(target.fill(false).0.stored, 123_456);
            assert_eq!(target.largest, BATCH_ROWS, "{is_indexed} {entries_each}");
        }
    }

    #[test]
    fn slow_requests_get_smaller() {
        assert_eq!(batches_after(JOINED_MAX, Duration::from_secs(3)), JOINED_MAX);
        assert_eq!(batches_after(1, Duration::ZERO), 4);
        assert_eq!(batches_after(4, JOINED_TIME / 10), JOINED_MAX);
        assert_eq!(batches_after(8, JOINED_TIME * 2), 4);
        assert_eq!(batches_after(1, JOINED_TIME * 2), 1);
    }
}

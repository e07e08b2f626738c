//! Buffers the rows of a cursor in a file until the client fetches them. Each step (statement) runs
//! to its end at once, so a slow client holds no snapshot, connection or worker.
//!
//! The session runs a step inside [`Spool::taking_rows`], and the code that produces rows reaches
//! the spool through a thread-local. In a transaction, an oversized result is recorded as the hash
//! of its rows. The leader's validation computes the same hash with a spool that has no file.

use crate::read::pool::Readers;
use ferrolite_base::command::{Code, SqlError, StepResult, VALUE_BYTES, Value, rows};
use ferrolite_base::sys::held;
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::spill::{SpillError, SpillFile};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A cursor keeps this many bytes of rows in memory before it uses the spool.
pub(crate) const KEPT_BYTES_MAX: usize = 64 * 1024;
const PART_BYTES: usize = 8 * 1024;
const BLOCK_BYTES: usize = 32 * 1024;

thread_local! {
    /// The spool of the read that runs on this thread.
    static TAKER: RefCell<Option<Box<Spool>>> = const { RefCell::new(None) };
}

#[derive(Default)]
pub struct Spool {
    /// A series of parts: a u64 length, then whole rows of one step. `None`: the spool only hashes.
    file: Option<SpillFile>,
    /// The number of rows in the file, by step.
    counts: BTreeMap<usize, u64>,
    kept_bytes: usize,
    /// The file offset of the running step's rows. A failed step does not advance it.
    step_start: u64,
    step: Option<SpooledRows>,
    read_bytes: u64,
}

/// The rows that a step has handed over so far.
#[derive(Default)]
struct SpooledRows {
    count: u64,
    written_bytes: u64,
    part: Vec<u8>,
    hasher: Box<blake3::Hasher>,
    failure: Option<SpillError>,
}

/// Runs `read` with a spool that only hashes if `is_wanted`, and otherwise without a spool.
pub(super) fn hashing<T>(is_wanted: bool, read: impl FnOnce() -> T) -> T {
    with_taker(is_wanted.then(Box::default), read).1
}

fn with_taker<T>(taker: Option<Box<Spool>>, read: impl FnOnce() -> T) -> (Option<Box<Spool>>, T) {
    let taker = Scoped::set(&TAKER, taker);
    let result = read();
    (taker.take(), result)
}

/// Whether the read on this thread may hand its rows over.
pub(crate) fn is_open() -> bool {
    TAKER.with_borrow(Option::is_some)
}

/// The hash of the rows that the running read has handed over. `None`: there are none.
pub(crate) fn hash() -> Option<Value> {
    TAKER.with_borrow(|spool| {
        let taken = spool.as_ref()?.step.as_ref()?;
        Some(Value::Blob(taken.hasher.clone().update(&taken.part).finalize().as_bytes().into()))
    })
}

/// Moves `rows` into the spool. Returns false if that fails, and the read must then end.
pub(crate) fn hand_over(rows: &mut Vec<Vec<Value>>) -> bool {
    let is_taken = TAKER.with_borrow_mut(|spool| spool.as_mut().is_some_and(|it| it.add(rows)));
    rows.clear();
    is_taken
}

/// Discards the rows of the running read, which is about to start again.
pub(crate) fn restart() {
    TAKER.with_borrow_mut(|spool| spool.iter_mut().for_each(|spool| spool.step = None));
}

impl Spool {
    pub fn new(readers: &Readers) -> Box<Spool> {
        let spill = readers.overlays().spill(readers.path());
        let file = Some(SpillFile::new(spill, BLOCK_BYTES));
        Box::new(Spool { file, ..Spool::default() })
    }

    /// Runs `read`, which may hand its rows over. [`Spool::end_step`] must follow.
    pub fn taking_rows<T>(self: Box<Self>, read: impl FnOnce() -> T) -> (Box<Spool>, T) {
        let (spool, result) = with_taker(Some(self), read);
        (spool.expect("nobody else takes it"), result)
    }

    fn add(&mut self, rows: &[Vec<Value>]) -> bool {
        let mut taken = self.step.take().unwrap_or_default();
        for row in rows {
            rows::encode(row, &mut taken.part);
            taken.count += 1;
            if taken.part.len() >= PART_BYTES {
                self.write_part(&mut taken);
            }
        }
        let is_stored = taken.failure.is_none();
        self.step = Some(taken);
        is_stored
    }

    fn write_part(
        &mut self,
        SpooledRows { written_bytes, part, hasher, failure, .. }: &mut SpooledRows,
    ) {
        hasher.update(part);
        if let Some(file) = &mut self.file
            && failure.is_none()
            && !part.is_empty()
        {
            let mut write = || {
                let at = self.step_start + *written_bytes;
                file.write(at, &(part.len() as u64).to_le_bytes())?;
                file.write(at + 8, part)?;
                *written_bytes += 8 + part.len() as u64;
                Ok(())
            };
            *failure = write().err();
        }
        part.clear();
    }

    /// Moves the rows of a finished step from `result` into the file, unless they are few.
    pub fn end_step(&mut self, number: usize, result: &mut StepResult) {
        let has_handed_over = self.step.is_some();
        if !has_handed_over && let Ok(result) = &*result {
            let bytes = result.rows.iter().flatten().map(|value| VALUE_BYTES + value.bytes());
            self.kept_bytes += bytes.sum::<usize>();
            if self.kept_bytes > KEPT_BYTES_MAX && !result.rows.is_empty() {
                self.add(&result.rows);
            }
        }
        let Some(mut taken) = self.step.take() else { return };
        self.write_part(&mut taken);
        match (taken.failure, &mut *result) {
            (None, Ok(result)) => {
                result.rows = Vec::new();
                self.counts.insert(number, taken.count);
                self.step_start += taken.written_bytes;
            }
            (Some(error), _) if has_handed_over => *result = Err(failed(error)),
            // A write must not seem to have failed, so its rows stay in memory.
            _ => {}
        }
    }

    pub fn has_rows(&self) -> bool {
        !self.counts.is_empty()
    }

    /// How many rows of this step are here.
    pub fn count(&self, step: usize) -> u64 {
        self.counts.get(&step).copied().unwrap_or(0)
    }

    /// The values of the next rows, which belong to one step.
    pub fn next_values(&mut self) -> Result<Vec<Value>, SqlError> {
        let file = self.file.as_ref().expect("a spool with rows has a file");
        let mut length = [0; 8];
        file.read(self.read_bytes, &mut length).map_err(failed)?;
        let length = u64::from_le_bytes(length).min(file.len()) as usize;
        // The part, its values, and their lines.
        held::reserve_due(3 * length);
        let mut part = vec![0; length];
        file.read(self.read_bytes + 8, &mut part).map_err(failed)?;
        self.read_bytes += 8 + part.len() as u64;
        let values = rows::decode(&part).ok().filter(|values| !values.is_empty());
        values.ok_or_else(|| failed(SpillError::Io("its content has changed".to_owned())))
    }
}

fn failed(error: SpillError) -> SqlError {
    let code = if matches!(error, SpillError::Io(_)) { Code::UNAVAILABLE } else { Code::TOO_LARGE };
    SqlError::new(code, format!("the result cannot be kept for the cursor: {error}"))
}

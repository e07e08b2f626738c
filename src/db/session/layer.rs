//! A private, writable view of a snapshot of the database.
//!
//! It is an applier of its own, on an overlay in memory (`sqlite::overlay`). So statements run by
//! the same code and the same rules as when their transaction is applied. One thread at a time.

use super::kind;
use super::pin::{Pin, Pinned, failed};
use crate::command::{Code, Description, SessionState, SqlError, Statement, StepResult, time};
use crate::db::apply::applier::Applier;
use crate::db::apply::run::Used;
use crate::db::apply::session::{SessionRun, Stepped};
use crate::db::fatal::{self, Fatal};
use crate::db::own_table::record::Record;
use crate::db::read::unlisted::read_page;
use crate::db::rules::{context, shadow};
use crate::db::sqlite::Interrupter;
use crate::db::sqlite::overlay::{CHANGED_BYTES_MAX, Overlay};
use crate::db::{limits, own_table};
use std::path::Path;

/// The page cache, in KiB. What is changed beyond it goes into the overlay.
const CACHE_KIB: u32 = 1024;

/// How a transaction begins.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    pub state: SessionState,
    pub seed: u64,
    pub vm_steps_max: u64,
    /// Microseconds since the Unix epoch.
    pub time_us: i64,
    /// The time may still be moved, so that it is not before that of the last entry.
    pub is_new: bool,
}

/// See the module. Between two transactions it holds no snapshot, but it keeps the schema and its
/// prepared statements.
pub struct Layer {
    applier: Applier,
    overlay: Overlay,
    snapshot: Pin,
    schema_version: i64,
    pub session: SessionRun,
    pub time_us: i64,
}

impl Layer {
    /// Begins a transaction on a new layer. `foreign_keys` is the setting of this node.
    pub fn open(path: &Path, foreign_keys: bool, start: Start) -> Result<Layer, Fatal> {
        fatal::forget_failures();
        let mut snapshot = Pin::open(path)?;
        let Pinned { record, schema_version, pages } = snapshot.hold()?;
        let mut source = own_table::prepare(
            &snapshot.connection,
            "SELECT data FROM sqlite_dbpage WHERE pgno = ?1",
        )?;
        let read = Box::new(move |page, out: &mut [u8]| read_page(&mut source, page, out));
        let overlay =
            Overlay::new(own_table::number(&snapshot.connection, "PRAGMA page_size")?, pages, read);
        // From now on the overlay counts its own changes.
        overlay.reset(pages).map_err(failed)?;
        let connection = overlay.connect().map_err(failed)?;
        limits::set_all(&connection, 1);
        let settings = format!("PRAGMA journal_mode = MEMORY; PRAGMA cache_size = -{CACHE_KIB}");
        connection.execute(&settings).map_err(failed)?;
        let mut applier = Applier::open_private(connection, record.clone(), foreign_keys)?;
        applier.observers.counters.uses_changes = true;
        let session = session_of(start);
        let mut layer = Layer { applier, overlay, snapshot, schema_version, session, time_us: 0 };
        layer.begin(record, start)?;
        Ok(layer)
    }

    /// Begins another transaction. `None`: the schema has changed, and a new layer is needed.
    pub fn reuse(mut self, start: Start) -> Result<Option<Layer>, Fatal> {
        fatal::forget_failures();
        let Pinned { record, schema_version, pages } = self.snapshot.hold()?;
        if schema_version != self.schema_version {
            return Ok(None);
        }
        self.overlay.reset(pages).map_err(failed)?;
        self.applier.observers.full_tables.refresh(&self.applier.connection)?;
        self.session = session_of(start);
        self.begin(record, start)?;
        Ok(Some(self))
    }

    fn begin(&mut self, record: Record, start: Start) -> Result<(), Fatal> {
        self.time_us = match start.is_new {
            true => time::after(record.time_us, start.time_us),
            false => start.time_us,
        };
        self.applier.record = record;
        let session = &self.session;
        self.applier.in_context(|applier| {
            applier.begin()?;
            applier.enter_session(session)
        })
    }

    /// Ends the transaction and gives the snapshot up. `None`: the layer is not worth keeping.
    pub fn end(mut self) -> Option<Layer> {
        let is_plain = !self.applier.observers.schema.is_changed()
            && !self.applier.connection.is_autocommit()
            && self.changed_bytes() == 0;
        if !is_plain {
            return None;
        }
        let session = &self.session;
        let ended = self.applier.in_context(|applier| {
            applier.leave_session(session)?;
            applier.roll_back()
        });
        self.snapshot.release();
        // A virtual table that still reads would keep the pages of this snapshot in the cache.
        (ended.is_ok() && !self.applier.connection.has_snapshot()).then_some(self)
    }

    /// Runs a step. The outer error means that the transaction cannot go on.
    pub fn run(&mut self, step: &Statement) -> Result<StepResult, SqlError> {
        fatal::forget_failures();
        let (session, time_us) = (&mut self.session, self.time_us);
        // Each result has a limit of its own, and written bytes are counted for each thread.
        session.used = Used { steps: session.used.steps, ..Used::nothing() };
        let stepped = self.applier.in_context(|applier| {
            context::with(|c| c.now_us.set(Some(time_us)));
            if kind::checks_integrity(&step.sql) {
                shadow::refresh_full_text(&applier.connection)?;
            }
            applier.run_step(session, step)
        });
        if self.overlay.is_full() {
            let text = format!("it has changed more than {} MiB", CHANGED_BYTES_MAX >> 20);
            return Err(SqlError::new(Code::FULL, text));
        }
        let result = match stepped.map_err(|fatal| self.unavailable(fatal))? {
            Stepped::Done(result) => result,
            Stepped::Lost(error) => Err(error),
            Stepped::NeedsAlone => unreachable!("a layer serves one transaction"),
        };
        match result {
            // The applier would not reach these limits at the same place.
            Err(error) if [Code::INTERRUPT, Code::NOMEM].contains(&error.code) => Err(error),
            result => Ok(result),
        }
    }

    pub fn describe(&mut self, sql: &str) -> Result<Result<Description, SqlError>, SqlError> {
        fatal::forget_failures();
        let session = &self.session;
        let described = self.applier.in_context(|applier| applier.describe_step(session, sql));
        if self.applier.connection.is_autocommit() {
            return Err(SqlError::new(Code::ERROR, "a statement could not be prepared"));
        }
        described.map_err(|fatal| self.unavailable(fatal))
    }

    /// Only the applier ends the process when the machine fails.
    fn unavailable(&self, fatal: Fatal) -> SqlError {
        let text = self.overlay.failure().map_or(fatal.text, |cause| cause.text);
        SqlError::new(Code::UNAVAILABLE, text)
    }

    /// Begins another transaction on the effects of the last one, which has ended. False: the
    /// applier would commit or reload something between the two.
    pub fn begin_next(&mut self, start: Start) -> bool {
        let schema = &self.applier.observers.schema;
        if schema.is_changed() || schema.has_temporary || self.applier.connection.is_autocommit() {
            return false;
        }
        let last = std::mem::replace(&mut self.session, session_of(start));
        self.time_us = start.time_us;
        let next = &self.session;
        let switch = |applier: &mut Applier| {
            applier.leave_session(&last)?;
            applier.enter_session(next)
        };
        self.applier.in_context(switch).is_ok()
    }

    /// What the snapshot holds.
    pub fn record(&self) -> &Record {
        &self.applier.record
    }

    pub fn changed_bytes(&self) -> usize {
        self.overlay.changed_bytes()
    }

    pub fn interrupter(&self) -> Interrupter {
        self.applier.connection.interrupter()
    }
}

/// The index of the entry is not known yet, so the random numbers do not depend on it.
fn session_of(start: Start) -> SessionRun {
    SessionRun::new(start.state, 0, start.seed, start.vm_steps_max, true)
}

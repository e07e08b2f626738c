//! Limits the memory of a client's statement to what the smallest member has (feature level 9).
//!
//! Replicas count memory differently, so no count may decide a result. A replica whose statement
//! passes the limit puts the entry down, and commits nothing more of it. If that happens on the
//! leader, it logs [`Ending::NoMemory`](ferrolite_base::command::Ending). All replicas then begin
//! anew from their last commit, and the statement fails without being compiled.
//!
//! So no replica may have committed a statement that the leader can still refuse. One that takes
//! [`HEAVY_BYTES`], a ninth of the lowest limit, is *heavy*: its transaction waits for the leader's
//! decision (`large`), and it is not cached, which would hide the cost of compiling it.
//!
//! Any later decision *approves* a statement, because the leader has got past it. It then runs with
//! slack, and a replica that is too small even for that takes a snapshot. An open transaction is no
//! replica, so there the count alone decides.

use crate::apply::item::Item;
use crate::apply::limits::supervision;
use crate::fatal::Fatal;
use crate::monitor::applying::{MemoryRequest, MemoryVerdicts};
use crate::sqlite::memory::{Budget, Excess, MemoryCharge};
use crate::sqlite::{Connection, SqliteError, code};
use ferrolite_base::command::{Action, Command, Settings, StatementId, codec};
use ferrolite_base::sys::{admission, budget};
use raft::Index;
use std::sync::Arc;

/// What replicas count for one statement differs by less than the factor between this and the
/// lowest limit, even between 32 and 64 bits.
const HEAVY_BYTES: i64 = budget::WRITE_BYTES_MIN as i64 / 9;

/// From this size on, an entry lowers the limit of its statements.
const LONG_ENTRY_BYTES: usize = 4 << 20;

/// The applier and the connections of reads and transactions each hold the schema.
const SCHEMA_COPIES: usize = 4;

/// What a connection knows of the memory of its statements.
#[derive(Default)]
pub(crate) struct WriteMemory {
    /// `None`: the log has no limit, so each phase of a statement has the fixed one.
    limit: Option<usize>,
    is_private: bool,
    /// `None` unless a supervised entry runs.
    entry: Option<(Index, MemoryVerdicts)>,
    /// The bytes of the entry, if it is long.
    pub payload: Option<Arc<[u8]>>,
    pub statement: Current,
    /// The next commit must wait for the leader.
    pub must_wait: bool,
    /// The first statement that has passed its limit. SQLite may ignore a failed allocation.
    excess: Option<(Excess, MemoryRequest)>,
}

/// The statement that is compiled or run.
#[derive(Clone, Copy, Default)]
pub(crate) struct Current {
    /// What a refusal would name. `None`: it is too late for one.
    number: Option<u32>,
    /// What its earlier phases have left allocated.
    held: i64,
    pub is_heavy: bool,
}

impl WriteMemory {
    /// `is_private`: the connection is that of an open transaction.
    pub fn new(settings: &Settings, is_private: bool) -> WriteMemory {
        let limit = settings.write_memory.as_ref().map(|it| it.bytes());
        WriteMemory { limit, is_private, ..WriteMemory::default() }
    }

    /// Call it before the entry is decoded, which doubles it.
    ///
    /// # Errors
    /// The entry was written for larger members than this one, and is put down.
    pub fn note_item(&mut self, entry: Index, item: &Item) -> Result<(), Fatal> {
        self.payload = match item {
            Item::Encoded(bytes) if bytes.len() >= LONG_ENTRY_BYTES => Some(Arc::clone(bytes)),
            _ => None,
        };
        let is_too_long = |payload: &Arc<[u8]>| {
            payload.len() > budget::get().write_bytes_max() && !codec::is_commit(payload)
        };
        if self.limit.is_some()
            && self.payload.as_ref().is_some_and(is_too_long)
            && supervision::bounds_memory(entry)
        {
            let statement = StatementId { entry, number: 0 };
            supervision::await_memory(MemoryRequest { statement, is_approved: true });
            return Err(Fatal::undecided());
        }
        Ok(())
    }

    pub fn entry_begins(&mut self, index: Index, of: &Command, verdicts: Option<MemoryVerdicts>) {
        self.statement.number = None;
        self.entry = verdicts.map(|mut verdicts| {
            // Its steps have kept the limit when they ran for their client.
            if matches!(of.action, Action::Commit(_)) {
                verdicts.approved_to = u32::MAX;
            }
            (index, verdicts)
        });
    }

    /// The statement of this number is about to be compiled.
    ///
    /// # Errors
    /// The leader has refused it.
    pub fn statement_begins(&mut self, number: u64) -> Result<(), SqliteError> {
        self.statement = Current::default();
        admission::end_large_write();
        self.renumber(number)
    }

    /// As [`Self::statement_begins`], for a statement that checks of ours have moved on.
    pub fn renumber(&mut self, number: u64) -> Result<(), SqliteError> {
        let number = u32::try_from(number).unwrap_or(u32::MAX);
        self.statement.number = Some(number);
        match &self.entry {
            Some((_, verdicts)) if verdicts.refused.contains(&number) => {
                Err(SqliteError::from_code(code::SQLITE_NOMEM))
            }
            _ => Ok(()),
        }
    }

    pub fn committed(&mut self) {
        self.statement.number = None;
        self.must_wait = false;
    }

    /// The thread stops working on this connection.
    pub fn rest(&mut self) {
        self.payload = None;
        admission::end_large_write();
    }

    fn is_approved(&self) -> bool {
        self.entry
            .as_ref()
            .is_some_and(|(_, it)| self.statement.number.is_none_or(|n| n < it.approved_to))
    }

    /// Begins a phase of the statement, such as compiling it. Pass the result to [`Self::end`].
    pub fn begin(&self) -> Option<Budget> {
        let limit = self.limit?;
        let own = budget::get().write_bytes_max();
        let bytes_max = match &self.entry {
            None if self.is_private => limit.min(own),
            None => return None,
            Some((_, verdicts)) if self.is_approved() && !verdicts.is_bounded => usize::MAX / 2,
            Some(_) if self.is_approved() => own + own / 2,
            Some(_) => {
                let entry_bytes = self.payload.as_ref().map_or(0, |it| it.len());
                budget::write_bytes_beside(limit.min(own), entry_bytes)
            }
        };
        Budget::begin_write(bytes_max as i64, self.statement.held, self.is_private)
    }

    pub fn end(&mut self, budget: Option<Budget>) {
        let Some(used) = budget.map(Budget::end) else { return };
        self.statement.held = used.held;
        if used.peak > HEAVY_BYTES || used.excess.is_some() {
            self.statement.is_heavy = true;
            self.must_wait |= !self.is_approved();
        }
        if let Some(excess) = used.excess.filter(|_| self.excess.is_none()) {
            let entry = self.entry.as_ref().map_or(Index(0), |(index, _)| *index);
            let statement = StatementId { entry, number: self.statement.number.unwrap_or(0) };
            let is_approved = self.is_approved();
            self.excess = Some((excess, MemoryRequest { statement, is_approved }));
        }
    }

    /// Runs SQL of our own for the statement. It leaves nothing allocated.
    pub fn forget_held(&mut self) {
        self.statement.held = 0;
    }

    /// Counts the schema for the statement that has enlarged it. Call it within a phase.
    pub fn charge_schema(&self, connection: &Connection) -> Result<(), SqliteError> {
        let is_counted = self.is_private || self.entry.is_some() && !self.is_approved();
        if self.limit.is_none() || !is_counted {
            return Ok(());
        }
        MemoryCharge::default().add(connection.schema_bytes().saturating_mul(SCHEMA_COPIES))
    }

    /// Why a statement of an open transaction has found no memory since the last call.
    pub fn take_excess(&mut self) -> Option<Excess> {
        self.excess.take().map(|(excess, _)| excess)
    }

    /// Puts the entry down if one of its statements has passed its limit. That result is only this
    /// replica's, so nobody may see it.
    pub fn check(&self) -> Result<(), Fatal> {
        match self.excess {
            Some((_, request)) if !self.is_private => {
                admission::end_large_write();
                supervision::await_memory(request);
                Err(Fatal::undecided())
            }
            _ => Ok(()),
        }
    }
}

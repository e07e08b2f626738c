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
//! slack, and a replica that is too small even for that takes a snapshot. A leader hands over, or
//! *lifts* its limit to the memory of its machine. An open transaction is no replica, so there the
//! count alone decides.
//!
//! Clients may have reserved the memory that the applier needs. So a statement beyond the lowest
//! limit also passes its limit if the kernel has no room for it (`sys::machine::headroom`).

use crate::apply::item::Item;
use crate::apply::limits::supervision;
use crate::apply::long_entry::LongEntry;
use crate::fatal::Fatal;
use crate::language::tokens::{self, Token, Tokens};
use crate::monitor::applying::{MemoryRequest, MemoryVerdicts};
use ferrolite_base::command::{Action, Command, Settings, StatementId, codec};
use ferrolite_base::sys::{admission, budget};
use ferrolite_sqlite::memory::{Budget, Excess, Origin};
use ferrolite_sqlite::schema_copies;
use ferrolite_sqlite::view_columns::ViewColumns;
use ferrolite_sqlite::{Connection, SqliteError, code};
use parking_lot::Mutex;
use raft::Index;
use std::sync::Arc;

/// What replicas count for one statement differs by less than the factor between this and the
/// lowest limit, even between 32 and 64 bits.
const HEAVY_BYTES: i64 = budget::WRITE_BYTES_MIN as i64 / 9;

/// SQLite compiles each item of a list into at least one instruction of this size.
const ITEM_BYTES_MIN: usize = 24;

/// The applier and the connections of reads and transactions each hold the schema.
const SCHEMA_COPIES: usize = 4;
/// What a schema that is too large already may gain, such as the new table of a migration.
const SCHEMA_GROWTH_BYTES: usize = 1 << 20;

/// Whether the text alone shows that one of its statements needs more than `limit`.
pub fn text_outgrows(sql: &str, limit: usize) -> bool {
    let items_max = limit / ITEM_BYTES_MIN;
    let mut items = 0;
    let is_beyond = |token: Token<'_>| {
        match token {
            Token::Symbol(',') => items += 1,
            Token::Symbol(';') => items = 0,
            _ => {}
        }
        items > items_max
    };
    sql.len() > items_max
        && memchr::memchr_iter(b',', sql.as_bytes()).count() > items_max
        && Tokens::new(sql).any(is_beyond)
}

/// The size up to which statements may enlarge the schema. It is the same for all connections.
struct SchemaCeiling {
    limit: usize,
    bytes: usize,
}

static SCHEMA_CEILING: Mutex<SchemaCeiling> = Mutex::new(SchemaCeiling { limit: 0, bytes: 0 });

impl SchemaCeiling {
    /// Only a schema that is older than the limit, or comes from a load, raises the ceiling.
    fn over(&mut self, schema_bytes: usize, limit: usize) -> usize {
        // A schema also grows a little while it is used.
        if limit != self.limit || schema_bytes > self.bytes + self.bytes / 8 {
            let bytes = (limit / SCHEMA_COPIES).max(schema_bytes + SCHEMA_GROWTH_BYTES);
            *self = SchemaCeiling { limit, bytes };
        }
        self.bytes.max(schema_bytes)
    }
}

/// What a connection knows of the memory of its statements.
#[derive(Default)]
pub(crate) struct WriteMemory {
    /// `None`: the log has no limit, so each phase of a statement has the fixed one.
    limit: Option<usize>,
    is_private: bool,
    /// `None` unless a supervised entry runs.
    entry: Option<(Index, MemoryVerdicts)>,
    entry_bytes: usize,
    pub(in crate::apply) long: Option<Arc<LongEntry>>,
    pub statement: Current,
    views: ViewColumns,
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
    /// The size of the schema before it, if it may enlarge that.
    schema_bytes: Option<usize>,
    /// What it may take beyond the limit, because it frees as much first.
    credit: usize,
}

impl WriteMemory {
    /// `is_private`: the connection is that of an open transaction.
    pub fn new(settings: &Settings, is_private: bool) -> WriteMemory {
        let limit = settings.write_memory.as_ref().map(|it| it.bytes());
        WriteMemory { limit, is_private, ..WriteMemory::default() }
    }

    /// Call it before the entry is opened, which may double it.
    ///
    /// # Errors
    /// The entry was written for larger members than this one, and is put down.
    pub fn note_item(&mut self, entry: Index, item: &Item) -> Result<(), Fatal> {
        (self.entry_bytes, self.long) = match item {
            Item::Encoded(bytes) => (bytes.len(), None),
            Item::Long(long) => (long.bytes, Some(Arc::clone(long))),
            _ => (0, None),
        };
        if let Item::Encoded(bytes) = item
            && self.limit.is_some()
            && bytes.len() > budget::get().write_bytes_max()
            && !codec::is_commit(bytes)
            && supervision::bounds_memory(entry)
        {
            let statement = StatementId { entry, number: 0 };
            let request = MemoryRequest { statement, is_approved: true, was_lifted: false };
            supervision::await_memory(request);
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

    /// Frees what earlier statements have added to the schema.
    pub fn trim(&mut self, connection: &Connection) {
        self.views.trim(connection, std::mem::take(&mut self.statement.held));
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
        self.long = None;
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
        let (bytes_max, origin) = match &self.entry {
            None if self.is_private => (limit.min(own), Origin::Transaction),
            None => return None,
            Some((_, verdicts)) if self.is_approved() => match verdicts.lifted_bytes {
                Some(bytes) => (bytes.saturating_sub(self.entry_bytes), Origin::Lifted),
                None => (budget::write_bytes_beside(own, self.entry_bytes) / 2 * 3, Origin::Log),
            },
            Some(_) => (budget::write_bytes_beside(limit.min(own), self.entry_bytes), Origin::Log),
        };
        let bytes_max = (bytes_max as i64).saturating_add(self.statement.credit as i64);
        Budget::begin_write(bytes_max, self.statement.held, origin)
    }

    pub fn end(&mut self, budget: Option<Budget>) {
        let Some(used) = budget.map(Budget::end) else { return };
        self.statement.held = used.held;
        self.note_use(used.peak, used.excess);
    }

    fn note_use(&mut self, peak: i64, excess: Option<Excess>) {
        if peak > HEAVY_BYTES || excess.is_some() {
            self.statement.is_heavy = true;
            self.must_wait |= !self.is_approved();
        }
        if let Some(excess) = excess.filter(|_| self.excess.is_none()) {
            let entry = self.entry.as_ref().map_or(Index(0), |(index, _)| *index);
            let request = MemoryRequest {
                statement: StatementId { entry, number: self.statement.number.unwrap_or(0) },
                is_approved: self.is_approved(),
                was_lifted: self.entry.as_ref().is_some_and(|(_, it)| it.lifted_bytes.is_some()),
            };
            self.excess = Some((excess, request));
        }
    }

    /// Runs SQL of our own for the statement. It leaves nothing allocated.
    pub fn forget_held(&mut self) {
        self.statement.held = 0;
    }

    /// The statement `sql` is about to change the schema.
    pub fn schema_changes(&mut self, connection: &Connection, sql: &str) {
        let may_grow = self.limit.is_some() && tokens::begins_with(sql, &["create", "alter"]);
        self.statement.schema_bytes = may_grow.then(|| connection.schema_bytes());
        if let Some(bytes) = self.statement.schema_bytes {
            schema_copies::note(bytes);
        }
        if tokens::begins_with(sql, &["alter"]) {
            // SQLite reads the whole schema anew, in small blocks.
            self.statement.credit = self.statement.schema_bytes.unwrap_or(0).saturating_mul(2);
        }
    }

    /// Fails the statement if it has enlarged the schema too much.
    pub fn check_schema(&mut self, connection: &Connection) -> Result<(), SqliteError> {
        let is_counted = self.is_private || self.entry.is_some() && !self.is_approved();
        let Some((limit, before)) =
            self.limit.zip(self.statement.schema_bytes).filter(|_| is_counted)
        else {
            return Ok(());
        };
        let ceiling =
            SCHEMA_CEILING.lock().over(before, limit.min(budget::get().write_bytes_max()));
        let bytes = connection.schema_bytes();
        let excess = (bytes > ceiling).then_some(Excess::OverLimit);
        // Ceilings differ between nodes, so the statement is heavy far below the lowest.
        self.note_use(bytes as i64 * SCHEMA_COPIES as i64, excess);
        excess.map_or(Ok(()), |_| Err(SqliteError::from_code(code::SQLITE_NOMEM)))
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

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn only_the_lists_of_one_statement_show_that_it_is_too_large() {
        let outgrows = |sql: String| text_outgrows(&sql, 100 * ITEM_BYTES_MIN);
        let list = |commas| "1,".repeat(commas) + "1";
        assert!(outgrows(format!("SELECT 1; DELETE FROM t WHERE a IN ({})", list(101))));
        assert!(!outgrows(format!("DELETE FROM t WHERE a IN ({}) -- ,,,", list(100))));
        assert!(!outgrows(format!("INSERT INTO t VALUES('{0}') /* {0} */", list(500))));
        assert!(!outgrows(format!("INSERT INTO t VALUES({});", list(60)).repeat(5)));
    }

    #[test]
    fn statements_never_raise_the_ceiling_of_the_schema_but_an_older_schema_does() {
        let mut ceiling = SchemaCeiling { limit: 0, bytes: 0 };
        let mut over = |mib: usize, limit: usize| ceiling.over(mib * MIB, limit * MIB) / MIB;
        assert_eq!([0, 21, 22, 23, 22].map(|mib| over(mib, 88)), [22, 22, 22, 23, 22]);
        // A load, and then a migration.
        assert_eq!([40, 41, 30].map(|mib| over(mib, 88)), [41; 3]);
        assert_eq!([over(30, 36), over(30, 400)], [31, 100]);
    }
}

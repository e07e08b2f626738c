//! Lets the leader refuse a transaction for which the disks have no room, from feature level 6 on.
//!
//! A transaction that may have taken more than 4 MiB waits for the leader's decision before it
//! commits (`applying`). The leader may refuse only one that holds a single entry and has certainly
//! taken 10 MiB, because replicas group entries and count pages differently
//! (`sqlite::files::disk_space`). So no replica has committed it. After a refusal, each replica
//! rolls the entry back and applies it again.
//!
//! Then the whole entry fails without running. If a part of it is committed, or if it holds the
//! queued writes of several clients, only the first statement of the transaction does, and with it
//! the rest of its request.
//!
//! Many smaller transactions of one entry can fill a disk too. So at level 6, some of them wait as
//! well ([`LargeTransaction::point_bytes`]), and may be refused once the entry has added 10 MiB to
//! the database. From level 7 on, `marks` says which small transactions wait.

use crate::apply::applier::Applier;
use crate::apply::limits::marks::SpaceMark;
use crate::apply::limits::supervision;
use crate::apply::result::Applied;
use crate::fatal::Fatal;
use crate::monitor::applying::{Refusals, SpaceRequest};
use crate::own_table;
use ferrolite_base::command::{
    Action, Code, Command, Commit, LoadScript, Outcome, Repeat, SqlError,
};
use ferrolite_base::command::{StatementId, Tag, codec};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_sqlite::files::disk_space::{self, LARGE_BYTES, REFUSABLE_BYTES};
use ferrolite_sqlite::scoped::Scoped;
use raft::{Index, LogId};
use std::cell::RefCell;
use std::ops::Range;

/// The error of a refused write. Outcomes have no code for it, so this text is part of their
/// format.
pub const TEXT_NO_SPACE: &str = "the disk has no room for the write, and it has changed nothing";

/// The forms in which [`TEXT_NO_SPACE`] occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSpace {
    /// As the applier stores it.
    Stored,
    /// A node has added how much the write needs.
    Explained,
}

impl NoSpace {
    /// `None`: this is another error.
    pub fn of(text: &str) -> Option<NoSpace> {
        let rest = text.strip_prefix(TEXT_NO_SPACE)?;
        Some(if rest.is_empty() { NoSpace::Stored } else { NoSpace::Explained })
    }
}

/// The thresholds of an entry's later transactions. Part of feature level 6.
const POINT_BYTES: Range<u64> = 64 << 10..2 << 20;

thread_local! {
    /// The running entry shares its transaction, and must leave it if that gets large.
    static SPLITS: RefCell<bool> = const { RefCell::new(false) };
}

/// What the decision about disk space needs to know of the open transaction.
#[derive(Default)]
pub(crate) struct LargeTransaction {
    /// The transaction's last entry that can be refused.
    subject: Option<Subject>,
    /// The statements of that entry that are refused.
    refused: Vec<u32>,
    /// The number of the first statement that has run in the transaction.
    first: Option<u32>,
    /// The transaction's last entry, if it has several.
    pub shared_to: Option<Index>,
    /// The leader may have refused an earlier entry of the group for its mark, or this one for its
    /// size in a group that it has left.
    must_wait: bool,
    pub(in crate::apply) mark: Option<SpaceMark>,
}

#[derive(Clone, Copy)]
struct Subject {
    id: LogId,
    is_queued: bool,
    is_alone: bool,
    /// A part of the entry is committed.
    is_begun: bool,
    is_marked: bool,
    /// The leader has allowed all transactions of the entry to commit.
    is_decided: bool,
}

impl LargeTransaction {
    /// Notes that the entry `id` joins the transaction that a group of entries shares.
    pub(in crate::apply) fn join(&mut self, id: LogId, is_first: bool) {
        if is_first {
            self.subject = None;
            self.mark = None;
            self.must_wait = false;
            disk_space::restart();
            disk_space::set_undecided(false);
        }
        self.must_wait |= self.mark.is_some();
        self.refused.clear();
        self.shared_to = (!is_first).then_some(id.index);
    }

    /// The first entry of a group is rolled back, and will be applied alone.
    pub(in crate::apply) fn leave_group(&mut self) {
        self.must_wait = is_large();
    }

    fn committed(&mut self, is_entry_open: bool) {
        let subject = self.subject.filter(|_| is_entry_open);
        self.subject = subject.map(|subject| Subject { is_begun: true, ..subject });
        self.first = None;
        self.shared_to = None;
        self.must_wait = false;
        disk_space::restart();
        disk_space::set_undecided(self.subject.is_some_and(|it| !it.is_decided));
    }

    /// The statement of this number is about to run. True: it must fail instead.
    pub(in crate::apply) fn refuses_statement(&mut self, number: u64) -> bool {
        let number = u32::try_from(number).unwrap_or(u32::MAX);
        let is_refused = self.refused.contains(&number);
        if !is_refused {
            self.first.get_or_insert(number);
        }
        is_refused
    }

    pub(in crate::apply) fn refuses_entry(&self) -> bool {
        self.refused.contains(&0) && self.subject.is_some_and(|it| !it.is_queued && !it.is_begun)
    }

    /// What the leader would have to name to refuse the transaction.
    pub fn refusal(&self) -> Option<StatementId> {
        let subject = self.subject.filter(|_| self.shared_to.is_none() && !self.refuses_entry())?;
        let number = match subject.is_queued || subject.is_begun {
            true => self.first.filter(|_| subject.is_alone)?,
            false => 0,
        };
        Some(StatementId { entry: subject.id.index, number })
    }

    /// The size above which a later transaction of an entry waits. It is derived from the number of
    /// the statement, because a running sum of sizes would be lost in a crash.
    fn point_bytes(&self) -> Option<u64> {
        let first = self.first.filter(|_| self.subject.is_some_and(|it| it.is_begun))?;
        Some(POINT_BYTES.start + supervision::spread(first, POINT_BYTES.end - POINT_BYTES.start))
    }

    /// The transaction's first statement, if its mark makes every replica wait.
    pub fn marked(&self) -> Option<StatementId> {
        self.mark.filter(|mark| mark.is_certain).map(|mark| mark.begins)
    }

    pub fn is_queued(&self) -> bool {
        self.subject.is_some_and(|it| it.is_queued)
    }

    /// The entry, if it must be alone before a part of it can be refused.
    pub fn needs_alone(&self) -> Option<LogId> {
        self.subject.filter(|it| it.is_queued && !it.is_alone).map(|it| it.id)
    }
}

fn is_large() -> bool {
    disk_space::bytes_max() > LARGE_BYTES
}

/// Whether the running entry must be taken out of its group.
pub(in crate::apply) fn must_split() -> bool {
    SPLITS.with_borrow(|splits| *splits) && is_large()
}

/// Whether a group should take no further entries, so that it seldom has to be split.
pub(in crate::apply) fn is_half_full() -> bool {
    disk_space::bytes_max() > LARGE_BYTES / 2
}

/// Says whether the running entry can still be taken out of its group.
pub(in crate::apply) fn scoped(may_split: bool) -> Scoped<bool> {
    Scoped::set(&SPLITS, may_split)
}

pub(in crate::apply) fn entry_begins(
    db: &mut Applier,
    id: LogId,
    command: &Command,
    is_alone: bool,
    refusals: Refusals,
) -> Result<(), Fatal> {
    let tag = Tag::of(&command.action);
    let may_be_large = db.rules.asks_for_space && (tag.has_sql() || tag == Tag::Vacuum);
    // New settings get here only if they may rebuild indexes.
    if !may_be_large && tag != Tag::Configure {
        return Ok(());
    }
    let done = db.record.progress.statements;
    let is_queued = command.action.request().is_some_and(|request| request.queued);
    let is_decided = refusals.fits_to >= Some(statement(id, u64::MAX));
    let is_marked = codec::is_marked_seed(command.seed);
    db.large.subject =
        Some(Subject { id, is_queued, is_alone, is_begun: done > 0, is_marked, is_decided });
    db.large.refused = refusals.statements;
    db.large.first = None;
    if is_alone {
        db.large.shared_to = None;
        disk_space::restart();
    }
    disk_space::set_undecided(
        supervision::has_clients() && refusals.fits_to <= Some(statement(id, done)),
    );
    mark_next(db)
}

pub(in crate::apply) fn committed(db: &mut Applier) -> Result<(), Fatal> {
    db.memory.committed();
    db.large.committed(db.record.progress.statements > 0);
    mark_next(db)
}

fn mark_next(db: &mut Applier) -> Result<(), Fatal> {
    db.large.mark = None;
    if let Some(Subject { id, is_marked, is_alone, is_decided: false, .. }) = db.large.subject
        && (is_marked || is_alone)
        && db.rules.has_marks
        && supervision::has_clients()
        && !db.large.refuses_entry()
    {
        db.large.mark =
            SpaceMark::of(db, id, statement(id, db.record.progress.statements), is_marked)?;
    }
    Ok(())
}

fn statement(id: LogId, number: u64) -> StatementId {
    StatementId { entry: id.index, number: u32::try_from(number).unwrap_or(u32::MAX) }
}

/// The outcome of an entry that is refused as a whole. A transaction must be open.
pub(in crate::apply) fn refuse(db: &mut Applier, command: &Command) -> Result<Applied, Fatal> {
    refuse_with(db, command, TEXT_NO_SPACE)
}

/// As [`refuse`], with another error.
pub(in crate::apply) fn refuse_with(
    db: &mut Applier,
    command: &Command,
    text: &'static str,
) -> Result<Applied, Fatal> {
    match &command.action {
        Action::Commit(_) => {
            return Ok(Commit::outcome(Err(SqlError::new(Code::FULL, text))).into());
        }
        Action::LoadScript(LoadScript { parts, .. }) => {
            db.unobserved(|db| db.observers.load_parts.forget_load(parts.load))?
        }
        _ => {}
    }
    Ok(Applied { is_refused: true, ..Outcome::error(text, Repeat::First).into() })
}

/// Call it when nothing but the COMMIT is left. A large transaction first takes all the space that
/// it needs, and then waits for the decision.
pub(in crate::apply) fn before_commit(db: &mut Applier) -> Result<(), Fatal> {
    check_space()?;
    db.memory.check()?;
    let Some(Subject { id, .. }) = db.large.subject else { return Ok(()) };
    let point = db
        .large
        .point_bytes()
        .filter(|bytes| !db.rules.has_marks && disk_space::bytes_max() > *bytes);
    let waits = db.large.must_wait
        || db.memory.must_wait
        || is_large()
        || point.is_some()
        || db.large.mark.is_some();
    if !waits || !supervision::has_clients() {
        return Ok(());
    }
    db.connection.flush_cache().map_err(|error| Fatal::sqlite("writing a large write", &error))?;
    let bytes = disk_space::allocate(own_table::number(&db.connection, "PRAGMA page_count")?);
    let next = match db.record.progress.statements {
        0 => statement(id, u64::MAX),
        done => statement(id, done),
    };
    // After so much growth, no replica can have applied the entry in a group.
    if let Some(point) =
        point.filter(|_| supervision::growth(id, bytes, next).start > REFUSABLE_BYTES)
    {
        disk_space::refuse_above(point * REFUSABLE_BYTES / LARGE_BYTES);
    }
    let growth = db.large.mark.map_or_else(disk_space::gain, |mark| mark.growth(bytes));
    let case = SpaceRequest { growth, ..case(db, next, disk_space::need().0) };
    if case.marked.is_some() && supervision::may_refuse(case) {
        disk_space::check_growth(growth > 0);
    }
    check_space()?;
    await_decision(case)
}

/// VACUUM commits by itself, so it is decided beforehand. `next` is the number of the statement
/// after it.
pub(in crate::apply) fn before_vacuum(db: &mut Applier, next: u64) -> Result<(), Fatal> {
    disk_space::expect_vacuum();
    let Some(Subject { id, .. }) = db.large.subject.filter(|_| supervision::has_clients()) else {
        return Ok(());
    };
    let pages = |name| own_table::number::<u64>(&db.connection, name);
    let used = pages("PRAGMA page_count")?.saturating_sub(pages("PRAGMA freelist_count")?);
    let bytes = disk_space::announce_vacuum(used);
    check_space()?;
    db.memory.check()?;
    let waits = is_large() || db.large.mark.is_some() || db.memory.must_wait;
    let case = SpaceRequest { is_vacuum: true, ..case(db, statement(id, next), bytes) };
    if waits { await_decision(case) } else { Ok(()) }
}

fn case(db: &Applier, commit: StatementId, bytes: u64) -> SpaceRequest {
    let is_refusable = disk_space::need().1;
    let marked = db.large.marked().filter(|_| !is_refusable);
    let refusal = db.large.refusal().filter(|_| is_refusable || marked.is_some());
    SpaceRequest {
        commit,
        refusal,
        bytes,
        growth: 0,
        marked,
        is_large: true,
        is_short: false,
        is_vacuum: false,
    }
}

fn await_decision(case: SpaceRequest) -> Result<(), Fatal> {
    if !mutant!("commit_without_waiting") && !supervision::await_fit(case) {
        return Err(Fatal::undecided());
    }
    disk_space::set_undecided(false);
    Ok(())
}

/// Fails if a write has found no room. SQLite ignores some failed writes, as may a virtual table.
fn check_space() -> Result<(), Fatal> {
    disk_space::shortfall().map_or(Ok(()), |_| Err(Fatal::undecided()))
}

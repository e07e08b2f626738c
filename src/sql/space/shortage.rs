//! What the writer does when the disk has no room for a write (`sqlite::files::disk_space`): it
//! rolls back, gives back all the space that it can, and says how much it needs. Nothing is lost,
//! because the log still has the entry.

use crate::apply::item::Item;
use crate::apply::retries::request_ids::RequestIds;
use crate::fatal::Fatal;
use crate::read::pool::Readers;
use crate::writer::Writer;
use ferrolite_base::command::{Action, Outcome, RequestId, StatementId};
use ferrolite_sqlite::files::disk_space::Shortfall;
use raft::Index;
use std::fmt;

/// Why the next entry cannot be applied.
#[derive(Clone, Copy, Debug)]
pub struct SpaceShortage {
    pub entry: Index,
    /// The free space that it needs at least.
    pub bytes: u64,
    /// It is needed for temporary files, on another disk than the database's.
    pub is_elsewhere: bool,
    /// See [`SpaceRequest`](crate::monitor::applying::SpaceRequest).
    pub refusal: Option<StatementId>,
    pub marked: Option<StatementId>,
    pub is_large: bool,
    /// Its clients were told that it is accepted.
    pub is_queued: bool,
}

impl fmt::Display for SpaceShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SpaceShortage { entry, bytes, .. } = self;
        match self.is_elsewhere {
            false => write!(f, "entry {entry} needs at least {bytes} bytes of free disk space"),
            true => write!(
                f,
                "entry {entry} has filled a disk with temporary files (SQLITE_TMPDIR names their \
                 directory), and needs at least {bytes} bytes there"
            ),
        }
    }
}

impl Writer {
    /// Set if the last call has applied only some of its entries because of the disk.
    pub fn take_shortage(&mut self) -> Option<SpaceShortage> {
        self.shortage.take()
    }

    /// Goes on from what is committed. There is no shortage yet if another attempt has better
    /// chances.
    pub(crate) fn recover_from(&mut self, shortfall: Shortfall) -> Result<(), Fatal> {
        let large = std::mem::take(&mut self.applier.large);
        let deviation = self.applier.deviation;
        self.start_over()?;
        self.applier.deviation = deviation;
        let Shortfall { bytes, is_elsewhere, is_refusable, earlier_wal_bytes } = shortfall;
        let has_gained = self.truncate_wal()?
            && !is_elsewhere
            && earlier_wal_bytes > if is_refusable { bytes / 8 } else { 0 };
        let marked = large.marked().filter(|_| !is_refusable);
        let is_large = is_refusable || marked.is_some();
        let record = &self.applier.record;
        let entry = record.applied.index.next();
        let done = record.progress.statements;
        if let Some(last) = large.shared_to {
            self.applier.singly_to = last;
        } else if let Some(id) = large.needs_alone().filter(|_| is_refusable) {
            self.applier.needs_alone = Some(id);
        } else if has_gained && self.retried.replace((entry, done)) != Some((entry, done))
            || !is_elsewhere && self.punch_for_retry((entry, done), bytes)?
        {
            self.applier.singly_to = entry;
        } else {
            let refusal = large.refusal();
            let is_queued = large.is_queued();
            self.shortage = Some(SpaceShortage {
                entry,
                bytes,
                is_elsewhere,
                refusal,
                marked,
                is_large,
                is_queued,
            });
        }
        Ok(())
    }

    /// Punches holes for a write that needs at least `bytes`, unless it will not fit anyway. True:
    /// it has more room than in all earlier attempts.
    fn punch_for_retry(&mut self, write: (Index, u64), bytes: u64) -> Result<bool, Fatal> {
        let Some(disk) = self.measure_free_pages().filter(|it| it.spare() >= bytes) else {
            return Ok(false);
        };
        let earlier = self.punched.filter(|it| it.0 == write).map_or(u64::MAX, |it| it.1);
        let before = disk.free_pages.allocated().min(earlier);
        // It may need much more, and each attempt writes all of it again.
        self.punch_holes(bytes.max(disk.free()).saturating_mul(2), u64::MAX)?;
        let after = disk.free_pages.allocated();
        self.punched = Some((write, after.min(before)));
        Ok(after < before)
    }

    /// False, with a shortage, if this entry makes a file of a load and the disk has no room.
    pub fn has_space_for(&mut self, entry: Index, item: &Item) -> Result<bool, Fatal> {
        let Some(Action::LoadCommit(commit)) = item.command().map(|it| &it.action) else {
            return Ok(true);
        };
        let observers = &self.applier.observers;
        let disk_space =
            observers.checkpoints.disk_space().filter(|_| observers.load_parts.has(commit));
        let Some(disk_space) = disk_space.cloned() else { return Ok(true) };
        let file_bytes = commit.bytes + self.key_retention().bytes;
        let bytes = file_bytes + file_bytes / 100 + disk_space.min_bytes() / 8;
        if disk_space.free() < bytes {
            self.truncate_wal()?;
            if self.measure_free_pages().is_some_and(|it| it.spare() >= bytes) {
                self.punch_holes(bytes + disk_space.min_bytes() / 16, u64::MAX)?;
            }
        }
        self.shortage = (disk_space.free() < bytes).then_some(SpaceShortage {
            entry,
            bytes,
            is_elsewhere: false,
            refusal: None,
            marked: None,
            is_large: false,
            is_queued: false,
        });
        Ok(self.shortage.is_none())
    }

    /// Empties the `-wal` file, and ends long reads if the disk needs that. False: it is in use.
    pub fn truncate_wal(&mut self) -> Result<bool, Fatal> {
        self.applier.observers.checkpoints.truncate(&self.applier.connection)
    }

    /// Empties the `-wal` file, but only if it is long and the disk has little room.
    pub fn trim_wal(&mut self) -> Result<(), Fatal> {
        self.applier.observers.checkpoints.trim(&self.applier.connection)
    }
}

impl Readers {
    /// The outcome of a request that is applied, for when the log has no room to ask for it. Blocks
    /// for a connection of the pool.
    pub fn outcome_of(&self, id: &RequestId) -> Result<Option<Outcome>, Fatal> {
        let found = self.ask(|connection| {
            connection.execute("BEGIN")?;
            let found = RequestIds::open(connection).and_then(|mut ids| ids.lookup(id));
            connection.execute("ROLLBACK").map(|()| found)
        });
        found.map_err(|error| Fatal::new(error.to_string()))?
    }
}

//! Lets the leader refuse even small transactions when disks are nearly full (feature level 7).
//!
//! Usually only a large transaction waits for the leader's decision before it commits (`large`). A
//! *marked* one waits whatever its size. The leader marks an entry unless the disks have room for
//! the most that it can take without being large. An entry of many transactions has no such bound,
//! so it marks itself once it has made the database much larger. With each decision, the leader
//! then exempts as many statements as there is room for.
//!
//! A marked transaction that makes the database larger must leave half of `-disk-min-free`. Others
//! may go further, so that deletes and `DROP` get through.

use crate::apply::applier::Applier;
use crate::apply::limits::supervision;
use crate::fatal::Fatal;
use crate::own_table::{self, record::WRITTEN_UNIT_BYTES};
use ferrolite_base::command::StatementId;
use ferrolite_sqlite::files::disk_space::{self, LARGE_BYTES, REFUSABLE_BYTES, SMALL_GROWTH_BYTES};
use raft::LogId;

/// The mark of a transaction that waits for the leader's decision on this replica.
#[derive(Clone, Copy)]
pub(in crate::apply) struct SpaceMark {
    /// The transaction waits on every replica, so the leader may refuse it.
    pub is_certain: bool,
    /// The statement after the last commit.
    pub begins: StatementId,
    /// The bytes of the database when the transaction began.
    size: u64,
    /// The bytes that our own records have added since.
    own_growth: u64,
}

impl SpaceMark {
    /// The mark of the transaction that begins now, if it must wait. `is_marked`: its entry is
    /// marked.
    pub fn of(
        db: &Applier,
        id: LogId,
        begins: StatementId,
        is_marked: bool,
    ) -> Result<Option<SpaceMark>, Fatal> {
        let size = database_bytes(db)?;
        let growth = supervision::growth(id, size, begins);
        // This count is coarse, but it survives a restart.
        let recorded = db.record.progress.bytes_written().saturating_sub(WRITTEN_UNIT_BYTES);
        let is_certain = is_marked || growth.start.max(recorded) > REFUSABLE_BYTES;
        let waits = (is_certain || growth.end > LARGE_BYTES) && !supervision::is_exempt(begins);
        Ok(waits.then_some(SpaceMark { is_certain, begins, size, own_growth: 0 }))
    }

    /// The bytes that the client has added, if the database now has `size`. Our own records are
    /// left out, because even a `DROP` adds some.
    pub fn growth(self, size: u64) -> u64 {
        size.saturating_sub(self.size + self.own_growth.min(SMALL_GROWTH_BYTES))
    }
}

fn database_bytes(db: &Applier) -> Result<u64, Fatal> {
    own_table::number(&db.connection, "PRAGMA page_count").map(disk_space::bytes_of)
}

/// Runs `write`, which writes our own records, and does not count their size as the client's.
pub(in crate::apply) fn record(
    db: &mut Applier,
    write: impl FnOnce(&mut Applier) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    let before = db.large.mark.map(|_| database_bytes(db)).transpose()?;
    db.with_foreign_keys_off(write)?;
    if let Some((before, mark)) = before.zip(db.large.mark) {
        let own_growth = mark.own_growth + database_bytes(db)?.saturating_sub(before);
        db.large.mark = Some(SpaceMark { own_growth, ..mark });
    }
    Ok(())
}

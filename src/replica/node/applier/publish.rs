//! Publishes the writer's progress to other threads, and replaces the database under its readers.
//! The applier and edge replicas both call this. A *pin* registers a long-lived read snapshot, such
//! as a backup's, which must end before the database is replaced.

use crate::node::database::Database;
use crate::node::snapshots::pins::Pin;
use crate::node::state::shared::SharedState;
use ferrolite_base::command::{Command, Outcome, Repeat, StatementResult};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::transfer::swap;
use ferrolite_sql::{Fatal, HashSource, Incoming, Item, Readers, Writer};
use ferrolite_sqlite::schema_copies;
use raft::LogId;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long reads under way may go on when the database is to be replaced.
pub(super) const READERS_GRACE: Duration = Duration::from_secs(1);
const OUTBOX_LABELS_MAX: usize = 100_000;

impl SharedState {
    /// The log holds no outcomes, so continuous backups take these labels for `ferrolite log`.
    pub(super) fn label_outbox_writes(&self, items: &[(LogId, Item)], outcomes: &[Outcome]) {
        for ((id, item), outcome) in items.iter().zip(outcomes) {
            let label = match (outcome.repeat, &outcome.results[..]) {
                (Repeat::Of(_), _) => "repeated",
                _ if outcome.request_error.is_some() => "postponed",
                (_, [StatementResult::Error { .. }]) => "rejected",
                _ => continue,
            };
            if item.open(*id).is_ok_and(|it| it.command().and_then(Command::outbox).is_some()) {
                let mut labels = self.outbox_labels.lock();
                if labels.len() == OUTBOX_LABELS_MAX {
                    labels.pop_front();
                }
                labels.push_back((id.index, label));
            }
        }
    }

    /// Publishes the metadata of the last applied entry. Call this before publishing its index.
    pub(in crate::node) fn publish_applied(&self, writer: &Writer) {
        let applied = writer.applied();
        self.applier.last_entry_time_us.store(applied.time_us, Ordering::Relaxed);
        // At feature level 4, `changed` may omit a commit whose results differed from its client's.
        let changed = applied.changed.max(self.result_mismatch.newest());
        self.applier.changed_index.store(changed.0, Ordering::Relaxed);
        self.applier.last_vacuum_us.store(applied.vacuum_us, Ordering::Relaxed);
        self.applier.last_optimize_us.store(applied.optimize_us, Ordering::Relaxed);
        self.applier.created_us.store(applied.created_us, Ordering::Relaxed);
        self.applier.applied_term.store(applied.id.term.0, Ordering::Relaxed);
        *self.change_list.delivery.lock() = writer.delivery();
        *self.key_retention.lock() = writer.key_retention();
        self.digests.extend(writer.digests());
    }

    pub(in crate::node) fn publish_setup(&self, writer: &Writer) {
        *self.applier.extensions.lock() = writer.extensions().clone();
        self.applier.extensions_changed.notify_all();
        self.upgrade.sqlite_since.store(writer.sqlite_since().0, Ordering::Release);
        self.upgrade.show(writer.settings());
    }

    /// Pins the database at the applied entry, so that the divergence check can hash it. `None`:
    /// this node contributes no hash to that check.
    pub(in crate::node) fn begin_hash(&self, writer: &Writer) -> Option<(HashSource, Pin)> {
        let id = writer.applied().id;
        self.copy.hashes.begin(id.index);
        let source = || match schema_copies::has_room() {
            true => HashSource::pin(writer.path()),
            false => Err(Fatal::new(schema_copies::TEXT_NO_MEMORY)),
        };
        let pinned = self.copy.pins.take().and_then(|pin| match source() {
            Ok(source) => {
                assert_eq!(source.applied(), id, "nobody else writes this database");
                Some((source, pin))
            }
            // For example, there are no file descriptors left.
            Err(fatal) => {
                log::warn!(target: "store", "the database cannot be hashed at {id}: {fatal}");
                None
            }
        });
        if pinned.is_none() {
            self.copy.hashes.end(id.index, None);
        }
        pinned
    }

    /// Ends the snapshots for other nodes if they hold a `-wal` file whose space the disk needs.
    pub(in crate::node) fn end_transfers_for_space(&self) {
        if self.space.room().is_some_and(|room| room.wants_reads_ended()) {
            self.copy.pins.take_back();
        }
    }

    /// Replaces the database. Running reads finish first, new ones wait.
    ///
    /// # Errors
    /// The process must stop.
    pub(in crate::node) fn exchange(
        &self,
        database: &mut Database,
        readers: &Readers,
        incoming: Incoming,
    ) -> Result<(), Fatal> {
        self.copy.pins.clear();
        readers.hold(READERS_GRACE);
        let replaced = database.replace(incoming, self.damage.finding()).and_then(|()| {
            *self.lost_indexes.lock() = database.lost_indexes()?;
            Ok(())
        });
        // Reopen even after a failure: the node serves reads while it waits for disk space.
        readers.reopen_if(!swap::is_interrupted(database.file()));
        replaced?;
        self.alarms.clear(Alarm::Damaged, "");
        self.damage.forget();
        self.copy.pins.allow();
        Ok(())
    }
}

//! Opens or creates the log and the database of a node, and checks that they fit together. Runs on
//! the main thread, before the threads of the node.
//!
//! Recovery uses only two facts: what the log holds (`raft::wal`), and what the database has
//! applied (one row, which is written in the same transaction as the entries).

use super::inventory::{self, Inventory};
use super::open::{DATABASE_FILE, Lock, NodeOptions, Origin, WAL_DIR};
use crate::node::consensus::Skips;
use crate::node::database::Database;
use crate::node::history::epoch::{Cause, Epoch, LogPoint};
use crate::node::repair::crash_note;
use crate::node::space::Disk;
use crate::node::upgrade::first_settings;
use ferrolite_base::command::{Command, codec};
use ferrolite_base::sys::random;
use ferrolite_sql::Supervised;
use ferrolite_sql::changes::{ForkPoint, Wanted};
use ferrolite_sql::integrity::checksums;
use ferrolite_sql::monitor::applying::Applying;
use ferrolite_sql::{Fatal, Item, Writer, WriterOptions};
use raft::wal::{Batch, Wal, WalError, WalOptions};
use raft::{
    ClusterId, Entry, EntryKind, Incarnation, Index, LogId, Member, Membership, NodeId,
    RecoveredState,
};
use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

pub use super::retire::set_aside;

/// Log bytes that one read brings into memory while the log is searched at start.
const SCAN_BYTES_MAX: u64 = 1024 * 1024;

/// The log and the database of a node that does not run yet.
pub struct Store {
    pub(in crate::node) wal: Wal,
    pub(in crate::node) found: raft::wal::RecoveredLog,
    pub(in crate::node) writer: Database,
    pub(in crate::node) options: NodeOptions,
    pub(in crate::node) origin: Origin,
    /// The operator wants this entry to fail (`-skip-entry`).
    pub(in crate::node) skip: Option<LogId>,
    /// Entries that must fail, as the log says.
    pub(in crate::node) skips: Skips,
    unapplied: Unapplied,
}

/// What a start must know of the entries that are not applied. Several of its steps ask, and the
/// entries are read once.
#[derive(Default)]
pub(in crate::node) struct Unapplied {
    /// The applied index and the end of the log when they were read.
    between: (Index, LogId),
    memberships: Vec<Entry>,
    skips: Skips,
    /// The last write of a client.
    pub last_write: Option<Index>,
    /// The time of the last entry that has one.
    pub last_time_us: Option<i64>,
}

impl Unapplied {
    /// Reads the entries, unless the log and the database have stayed where they were.
    pub(in crate::node) fn update(
        &mut self,
        wal: &mut Wal,
        writer: &Writer,
    ) -> Result<&Self, OpenError> {
        let applied = writer.applied().id.index;
        let last = wal.last();
        if self.between != (applied, last) {
            let mut read = Unapplied { between: (applied, last), ..Unapplied::default() };
            each_entry(wal, applied.next()..=last.index, |entry| {
                read.scan(entry);
                Ok(())
            })?;
            *self = read;
        }
        Ok(self)
    }

    fn scan(&mut self, entry: &Entry) {
        if entry.kind == EntryKind::Membership {
            self.memberships.push(entry.clone());
        }
        self.skips.scan(entry);
        let item = Item::decode(entry);
        if !item.as_ref().is_ok_and(|item| !item.has_sql() && !item.may_exchange()) {
            self.last_write = Some(entry.id.index);
        }
        if entry.kind == EntryKind::Command {
            self.last_time_us = codec::unix_time_us(&entry.payload).or(self.last_time_us);
        }
    }

    /// The membership of the database and all later ones, each with its index.
    pub(super) fn memberships(
        &self,
        writer: &Writer,
    ) -> Result<Vec<(Index, Membership)>, OpenError> {
        let mut memberships = Vec::new();
        let in_force = writer.membership()?;
        if !in_force.is_empty() {
            // It stands for everything applied, and what is applied is never taken back.
            let index = match writer.membership_index()? {
                Index(0) => writer.applied().id.index,
                index => index,
            };
            memberships.push((index, decode_membership(&in_force)?));
        }
        for entry in &self.memberships {
            memberships.push((entry.id.index, decode_membership(&entry.payload)?));
        }
        Ok(memberships)
    }
}

/// Why a node does not start. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{0}")]
    Io(io::Error),
    #[error("{}{}", .0, advice_for_log(.0))]
    Wal(WalError),
    #[error("{}; {}", .0, .0.advice())]
    Database(Fatal),
    /// The log and the database do not belong together, or one of them is missing.
    #[error("{0}")]
    Mismatch(String),
    /// The flags do not fit what the cluster needs.
    #[error("{0}")]
    Setup(String),
}

/// For each error that leaves a database without a usable log.
const SALVAGE: &str =
    "To save the data of a single node, run ferrolite restore DIRECTORY/db.sqlite NEW_DIRECTORY";

fn advice_for_log(error: &WalError) -> String {
    match error {
        WalError::Corrupt { .. } => {
            format!(". In a cluster the flags -rejoin and -join do this. {SALVAGE}")
        }
        _ => String::new(),
    }
}

impl OpenError {
    /// Whether this node's files are proven to be corrupt. A wrong flag, a busy file, a failing
    /// system call and a newer format prove nothing.
    pub fn is_damage(&self) -> bool {
        match self {
            OpenError::Io(_) | OpenError::Setup(_) => false,
            OpenError::Database(error) => error.is_damage(),
            OpenError::Wal(error) => matches!(error, WalError::Corrupt { .. }),
            OpenError::Mismatch(_) => true,
        }
    }
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        OpenError::Io(error)
    }
}

impl From<WalError> for OpenError {
    fn from(error: WalError) -> Self {
        OpenError::Wal(error)
    }
}

impl From<Fatal> for OpenError {
    fn from(error: Fatal) -> Self {
        OpenError::Database(error)
    }
}

impl Store {
    /// Opens the log and the database. Creates them if the node is new (`origin`).
    ///
    /// # Errors
    /// See [`OpenError`]. Then nothing was changed, except that a torn end of the log was
    /// cut off, that a full disk got space back, and that commits which the last process lost as it
    /// ended were applied again.
    pub fn open(lock: Lock, options: NodeOptions, origin: Origin) -> Result<Store, OpenError> {
        Store::open_on(lock.disk, options, origin)
    }

    /// Like `open`, with the log on any disk.
    pub(crate) fn open_on(
        disk: Arc<dyn raft::disk::Disk>,
        options: NodeOptions,
        origin: Origin,
    ) -> Result<Store, OpenError> {
        let path = options.data_dir.join(DATABASE_FILE);
        let (mut wal, mut found) = open_wal(disk, &options, &origin, path.exists())?;
        let disk = Disk::new(&options.data_dir, options.disk_free_min);
        disk.make_room_to_open(&mut wal)?;
        let open = |cluster| {
            let writer_options = WriterOptions { foreign_keys: options.foreign_keys, cluster };
            let agree = |applied| check_agreement(&found, applied, &options);
            Writer::open_if(&path, &writer_options, agree).map(|writer| (writer, writer_options))
        };
        let pending = Epoch::read_any(&options.data_dir)
            .filter(|epoch| matches!(epoch.cause, Cause::Recovery { is_pending: true, .. }));
        let (mut writer, writer_options) = match (open(found.cluster_id), &pending) {
            (Err(_), Some(epoch)) => open(epoch.cluster)?,
            (opened, _) => opened?,
        };
        check_no_entry_lost(&found, &writer, &options)?;
        let skip = entry_to_skip(&mut wal, &found, writer.applied().id, options.skip_entry)?;
        if let Some(torn) = &found.torn {
            log::warn!(
                target: "raft",
                "truncated a torn write at the end of the log: {} at byte {}: {}",
                torn.file, torn.offset, torn.reason
            );
        }
        disk.make_room_to_start(&mut wal, &mut writer)?;
        found.first = wal.first();
        let writer = Database::new(writer, writer_options).on_disk(disk);
        let skips = Skips::default();
        let unapplied = Unapplied::default();
        let mut store = Store { wal, found, writer, options, origin, skip, skips, unapplied };
        pending.map(|epoch| store.begin_epoch(epoch)).transpose()?;
        store.undo_set_back()?;
        Ok(store)
    }

    /// A process that ends while it squashes SQLite's WAL loses commits that clients may have read.
    /// Without a leader nobody would say that they are committed, and reads would show the past.
    fn undo_set_back(&mut self) -> Result<(), OpenError> {
        if self.writer.lack().is_some() {
            return Ok(());
        }
        let Some(goal) = crash_note::set_back_from(&self.options.data_dir) else { return Ok(()) };
        let applied = self.writer.applied().id.index;
        if goal.index > applied && self.wal.id_at(goal.index)? == Some(goal) {
            log::info!(target: "store", "applying the entries after {applied} up to {goal} again");
            self.apply_up_to(goal.index)?;
            // The note is overwritten next, and a power cut must not find both gone.
            self.writer.commit_full()?;
        }
        Ok(())
    }

    pub fn cluster(&self) -> ClusterId {
        self.found.cluster_id
    }

    /// Gives the log and the database to a recovered epoch. Its file commits that: after a crash,
    /// the next start does the rest.
    pub(crate) fn begin_epoch(&mut self, mut epoch: Epoch) -> Result<(), OpenError> {
        let mut save = |pending| {
            if let Cause::Recovery { is_pending, .. } = &mut epoch.cause {
                *is_pending = pending;
            }
            epoch.write(&self.options.data_dir).map(|()| epoch.cluster)
        };
        let cluster = save(true)?;
        self.writer.set_cluster(cluster)?;
        self.wal.set_cluster(cluster)?;
        self.found.cluster_id = cluster;
        // Earlier releases refuse a log whose segments name several clusters.
        if self.found.first == self.found.last {
            self.wal.reset_to(self.found.last)?;
        }
        save(false)?;
        Ok(())
    }

    /// The last applied entry and the last one of the log, each with whether it is applied.
    pub(crate) fn last_points(&mut self) -> Result<Vec<(LogPoint, bool)>, OpenError> {
        let applied = self.writer.applied().id.index;
        let mut points = Vec::new();
        for index in BTreeSet::from([applied, self.found.last.index]) {
            if (self.found.first.index.next()..=self.found.last.index).contains(&index) {
                each_entry(&mut self.wal, index..=index, |entry| {
                    points.push((LogPoint::of(entry), index == applied));
                    Ok(())
                })?;
            }
        }
        Ok(points)
    }

    /// Reads the whole log and the whole database, and fails if either is corrupt.
    pub(crate) fn scan(&mut self) -> Result<(), OpenError> {
        self.writer.check_writable()?;
        let indexes = self.found.first.index.next()..=self.found.last.index;
        each_entry(&mut self.wal, indexes, |_| Ok(()))?;
        Ok(ferrolite_sql::check_pages(self.writer.file())?)
    }

    pub(crate) fn inventory(&mut self) -> Result<Inventory, OpenError> {
        let unapplied = self.unapplied.update(&mut self.wal, &self.writer)?;
        inventory::of(&self.options.data_dir, &mut self.wal, &self.found, &self.writer, unapplied)
    }

    /// What the replica must know: both ends and the terms of the log, what is applied, and every
    /// later change of the members.
    pub fn recovered(&mut self) -> Result<RecoveredState, OpenError> {
        let Store { wal, found, writer, unapplied, .. } = self;
        let applied = writer.applied().id;
        let unapplied = unapplied.update(wal, writer)?;
        self.skips = unapplied.skips.clone();
        Ok(RecoveredState {
            hard_state: found.hard_state.clone(),
            purged_to: found.first,
            last: found.last,
            memberships: unapplied.memberships(writer)?,
            terms: term_starts(wal, found)?,
            applied,
            applied_is_snapshot: writer.installed_snapshot()? == Some(applied),
            ..RecoveredState::default()
        })
    }

    /// Whether a new cluster begins with this store: it holds data and has no members yet.
    pub fn is_restored(&self) -> Result<bool, OpenError> {
        let applied = self.writer.applied().id;
        let is_all = applied.index > Index(0) && applied.index >= self.found.last.index;
        Ok(is_all && self.writer.membership()?.is_empty())
    }

    /// Founds a cluster whose log starts as [`Store::start_history`] says, unless that is done.
    /// `replaced`: it is rebuilt from backups.
    pub fn found(
        &mut self,
        members: &Membership,
        wanted: Option<Wanted>,
        replaced: Option<ForkPoint>,
    ) -> Result<(), OpenError> {
        let skips = wanted.is_some() || replaced.is_some();
        // After a crash between the two steps, the store looks like a restored one.
        if self.is_restored()? || skips && self.found.last == LogId::default() {
            self.start_history(wanted, replaced.unwrap_or(ForkPoint::of_restore(Index(0), None)))?;
            self.writer.force_membership(&members.encode())?;
        }
        Ok(())
    }

    /// Whether a recovery skips indexes: if it `may_lose_writes`, or if it `lacks_voters` and
    /// changes are recorded. It treats the whole log as committed, so nodes with the same log give
    /// the same result.
    pub(crate) fn must_skip(
        &mut self,
        may_lose_writes: bool,
        lacks_voters: bool,
    ) -> Result<bool, OpenError> {
        self.apply_all()?;
        let is_needed = may_lose_writes || lacks_voters && self.writer.delivery().is_some();
        Ok(is_needed && self.writer.settings().level.skips_lost_indexes())
    }

    /// Whether clients have written to this store. It treats the whole log as committed, so call it
    /// only for the only member of a cluster.
    pub fn holds_writes(&mut self) -> Result<bool, OpenError> {
        self.apply_all()?;
        Ok(self.writer.applied().changed > Index(0))
    }

    /// Whether neither the database nor the log holds a write of a client. Applies nothing.
    pub fn is_blank(&mut self) -> Result<bool, OpenError> {
        Ok(self.writer.applied().changed == Index(0) && self.inventory()?.is_blank())
    }

    /// Whether this node is the only member of its cluster, and has never run. So no backup and no
    /// edge replica expects its log to go on.
    pub fn is_new_and_alone(&mut self) -> Result<bool, OpenError> {
        if self.found.first != self.found.last || self.writer.applied().created_us != 0 {
            return Ok(false);
        }
        let inventory = self.inventory()?;
        let ids = inventory.members.iter().map(|member| &*member.id.0);
        Ok(inventory.is_blank() && ids.eq([self.options.node_id.as_str()]))
    }

    /// Replaces the database by the file of [`Writer::adopt`]. The log continues behind it, and
    /// after a crash the replica sees to that. Only if [`Store::is_new_and_alone`].
    pub fn adopt(&mut self) -> Result<(), OpenError> {
        // The check has already written any warning to the node's log.
        let (incoming, source) =
            self.writer.adopt(&|_| {}).map_err(|error| OpenError::Setup(error.to_string()))?;
        first_settings::note_restore(&self.options.data_dir, source.as_ref())
            .map_err(|error| OpenError::Setup(format!("{}: {error}", first_settings::FILE)))?;
        let id = incoming.applied();
        self.writer.replace_with(incoming)?;
        self.wal.reset_to(id)?;
        self.found.first = id;
        self.found.last = id;
        Ok(())
    }

    fn apply_all(&mut self) -> Result<(), OpenError> {
        self.apply_up_to(self.found.last.index)
    }

    /// Treats the log up to `commit` as committed.
    fn apply_up_to(&mut self, commit: Index) -> Result<(), OpenError> {
        let Store { wal, found, writer, unapplied, .. } = self;
        let applied = writer.applied().id.index;
        // A later entry may say that an earlier one must fail.
        let mut skips = unapplied.update(wal, writer)?.skips.clone();
        let mut skipped = skips.decided(commit, applied);
        skipped.extend(self.skip);
        // A long statement without a decision is done: no leader is left that could cancel it.
        let applying = Arc::new(Applying::of_replay(skips.decisions.all()));
        let _supervised = Supervised::by(&applying);
        each_entry(wal, applied.next()..=commit.min(found.last.index), |entry| {
            if skipped.contains(&entry.id) {
                let command = Command::decode(&entry.payload).ok();
                writer.skip(entry.id, command.as_ref())?;
                return Ok(());
            }
            let item = Item::decode(entry).map_err(|error| {
                OpenError::Mismatch(format!("log entry {} cannot be read: {error}", entry.id))
            })?;
            writer.apply(entry.id, item.unpacked())?;
            if applying.lacks_memory() {
                return Err(OpenError::Mismatch(format!(
                    "log entry {} needs too much memory: give this node more, or use -skip-entry",
                    entry.id
                )));
            }
            Ok(())
        })
    }

    /// Where the log ends.
    pub fn log_end(&self) -> LogId {
        self.found.last
    }

    /// The time of the last applied entry; 0: there is none.
    pub fn last_write_us(&self) -> i64 {
        self.writer.applied().time_us
    }

    /// Makes `members` the members of the cluster, because an operator says so: the cluster has
    /// lost its quorum for good. On the node with the longest log, everything in the log counts as
    /// committed, and a new log begins after it, in a later term. On the others (`is_furthest` is
    /// false) only the members change. If a crash interrupts it, the next start can do it again.
    pub fn recover_by_hand(
        &mut self,
        members: Vec<Member>,
        is_furthest: bool,
    ) -> Result<(), OpenError> {
        let membership =
            Membership::new(members).map_err(|error| OpenError::Mismatch(error.to_string()))?;
        if !is_furthest {
            self.writer.force_membership(&membership.encode())?;
            return Ok(());
        }
        self.apply_all()?;
        // Read replicas keep their data while this node knows that its own is damaged.
        checksums::scrub(self.writer.path(), &mut |_| true)?;
        let applied = self.writer.force_membership(&membership.encode())?;
        if applied.index > self.found.first.index {
            self.wal.reset_to(applied)?;
        }
        self.found.first = applied;
        self.found.last = applied;
        let hard_state = self.found.hard_state.after_lost_quorum();
        self.wal.append(&Batch { hard_state: Some(&hard_state), ..Batch::default() })?;
        self.wal.sync()?;
        self.found.hard_state = hard_state;
        Ok(())
    }
}

/// If the log was lost and the database is still there, no new log may be created: this node would
/// forget its votes.
fn open_wal(
    disk: Arc<dyn raft::disk::Disk>,
    options: &NodeOptions,
    origin: &Origin,
    database_exists: bool,
) -> Result<(Wal, raft::wal::RecoveredLog), OpenError> {
    let fresh_id = match origin {
        _ if database_exists => None,
        Origin::Existing => None,
        Origin::Joined { cluster } | Origin::Formed { cluster, .. } => Some(*cluster),
    };
    let wal_options = WalOptions {
        segment_bytes: options.wal_segment_bytes,
        ..WalOptions::new(None, random::u64()?)
    };
    match Wal::open(disk.clone(), &wal_options) {
        Err(WalError::NoLog) => match fresh_id {
            Some(cluster_id) => {
                let wal_options = WalOptions { cluster_id: Some(cluster_id), ..wal_options };
                Ok(Wal::open(disk, &wal_options)?)
            }
            None => Err(OpenError::Mismatch(format!(
                "there is a database in {} but no raft log in its {WAL_DIR} directory: the log was lost. Restore both \
                 from a copy. {SALVAGE}",
                options.data_dir.display()
            ))),
        },
        other => Ok(other?),
    }
}

/// The log must reach from where the database ends, or further back.
fn check_agreement(
    found: &raft::wal::RecoveredLog,
    applied: LogId,
    options: &NodeOptions,
) -> Result<(), OpenError> {
    if applied.index >= found.first.index {
        return Ok(());
    }
    Err(OpenError::Mismatch(format!(
        "the database in {} holds the log up to {applied}, but the raft log begins only after {}: the database was \
         replaced by an older one, or lost. Restore the directory from a copy or a backup",
        options.data_dir.display(),
        found.first
    )))
}

/// And on to where it ends, or further. But a snapshot that was just installed stands for a log
/// that is not there yet: the replica resets its own behind it.
fn check_no_entry_lost(
    found: &raft::wal::RecoveredLog,
    writer: &Writer,
    options: &NodeOptions,
) -> Result<(), OpenError> {
    let applied = writer.applied().id;
    if applied.index <= found.last.index || writer.installed_snapshot()? == Some(applied) {
        return Ok(());
    }
    Err(OpenError::Mismatch(format!(
        "the database in {} holds the log up to {applied}, but the raft log ends at {}: acknowledged entries were lost \
         from the log. Do not start this copy; restore the directory from a copy or a backup. {SALVAGE}",
        options.data_dir.display(),
        found.last
    )))
}

/// The incarnation of a node as the newest membership in log and database has it.
pub fn known_incarnation(recovered: &RecoveredState, id: &NodeId) -> Option<Incarnation> {
    let (_, newest) = recovered.memberships.last()?;
    newest.get(id).map(|member| member.incarnation)
}

/// Reads a part of the log, a few entries at a time.
fn each_entry(
    wal: &mut Wal,
    indexes: RangeInclusive<Index>,
    mut take: impl FnMut(&Entry) -> Result<(), OpenError>,
) -> Result<(), OpenError> {
    let (mut next, last) = indexes.into_inner();
    while next <= last {
        let entries = wal.read(next..last.next(), SCAN_BYTES_MAX)?;
        entries.iter().try_for_each(&mut take)?;
        next =
            entries.last().expect("the log answers for every index that it holds").id.index.next();
    }
    Ok(())
}

/// The first entry of each term in the log, by bisection: terms never fall along the log.
fn term_starts(wal: &mut Wal, found: &raft::wal::RecoveredLog) -> Result<Vec<LogId>, OpenError> {
    let mut starts = Vec::new();
    let mut from = found.first.index.next();
    while from <= found.last.index {
        let start = id_at(wal, from)?;
        starts.push(start);
        // The first index of a later term lies in (low, high]; high may be one past the end.
        let mut low = from;
        let mut high = found.last.index.next();
        while low.next() < high {
            let middle = Index(low.0 + (high.0 - low.0) / 2);
            if id_at(wal, middle)?.term == start.term { low = middle } else { high = middle }
        }
        from = high;
    }
    Ok(starts)
}

fn id_at(wal: &mut Wal, index: Index) -> Result<LogId, OpenError> {
    Ok(wal.id_at(index)?.expect("the index lies in the log"))
}

/// The entry that the operator wants to fail: a command in the log that is not applied yet.
fn entry_to_skip(
    wal: &mut Wal,
    found: &raft::wal::RecoveredLog,
    applied: LogId,
    wanted: Option<Index>,
) -> Result<Option<LogId>, OpenError> {
    let Some(index) = wanted else { return Ok(None) };
    if index <= applied.index {
        log::warn!(
            target: "store",
            "-skip-entry {index} has no effect: the database holds the log up to {applied}; remove \
             the flag from now on"
        );
        return Ok(None);
    }
    if index > found.last.index {
        let text = format!(
            "-skip-entry {index}: the raft log ends at {}, there is no such entry to skip",
            found.last
        );
        return Err(OpenError::Setup(text));
    }
    let entry =
        wal.read(index..index.next(), SCAN_BYTES_MAX)?.pop().expect("the index lies in the log");
    if entry.kind != EntryKind::Command {
        let text = format!(
            "-skip-entry {index}: this entry is internal to Raft and changes no data, so it cannot \
             be skipped"
        );
        return Err(OpenError::Setup(text));
    }
    log::warn!(target: "store", "entry {index} will be skipped, and its request fails (-skip-entry)");
    Ok(Some(entry.id))
}

fn decode_membership(bytes: &[u8]) -> Result<Membership, OpenError> {
    Membership::decode(bytes)
        .map_err(|error| OpenError::Mismatch(format!("a membership cannot be read: {error}")))
}

#[cfg(test)]
mod tests;

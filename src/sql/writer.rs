//! The one connection that writes: opens the database, applies log entries through `apply`, and
//! makes them durable. A commit is not synced by default, because the Raft log can replay it.
//!
//! The applier thread owns the [`Writer`] once the node has started. The connection must never be
//! interrupted, and no other connection of any process may write to its file. "The machine failed"
//! means an error that no client has caused, such as one of the disk.

use crate::apply::applier::Applier;
use crate::apply::checkpoints::wal_squashing::WalSquasher;
use crate::apply::checkpoints::{self, BUSY_TIMEOUT_MS};
use crate::apply::configure;
use crate::apply::entry::Entry;
use crate::apply::group;
use crate::apply::item::Item;
use crate::apply::retries::client_keys::KeyRetention;
use crate::extensions;
use crate::fatal::Fatal;
use crate::integrity::digest::Digest;
use crate::monitor::status;
use crate::own_table::extensions::InForce;
use crate::own_table::record::{self, Record};
use crate::policy::clock;
use crate::read::pool::Readers;
use crate::space::shortage::SpaceShortage;
use crate::stale_indexes::IndexTrust;
use crate::{build_check, limits};
use ferrolite_base::command::{Action, Command, Outcome, Settings};
use ferrolite_base::sys::machine::memory;
use ferrolite_sqlite::files::disk_space;
use ferrolite_sqlite::wal::squash::Wal;
use ferrolite_sqlite::{Access, Connection};
use raft::{ClusterId, Index, LogId};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The options of [`Writer::open`]. They are equal on all nodes of a cluster.
#[derive(Clone, Debug)]
pub struct WriterOptions {
    /// Enforce foreign keys (`-fk`), until the log has settings for the whole cluster.
    pub foreign_keys: bool,
    /// A database of another cluster is refused. A new one is marked with this id.
    pub cluster: ClusterId,
}

/// How far the log is applied to the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedState {
    /// The last applied entry.
    pub id: LogId,
    /// The time of the last entry, microseconds since the Unix epoch.
    pub time_us: i64,
    /// The last entry that could change data.
    pub changed: Index,
    /// Entry time of the last VACUUM; 0 = never.
    pub vacuum_us: i64,
    /// Entry time of the last `PRAGMA optimize`; 0 = never.
    pub optimize_us: i64,
    /// Time of the first command; 0 before it.
    pub created_us: i64,
}

/// The only connection that writes to the database.
pub struct Writer {
    path: PathBuf,
    pub(crate) applier: Applier,
    /// Why entries that need extensions of SQLite cannot be applied here.
    lack: Option<String>,
    squashing: WalSquasher,
    /// Set while applying is held up by a lack of disk space.
    pub(crate) shortage: Option<SpaceShortage>,
    /// The entry that was last retried with an empty WAL, and how many statements it had committed.
    pub(crate) retried: Option<(Index, u64)>,
    /// The same for a retry after holes were punched, and the blocks that the file had left.
    pub(crate) punched: Option<((Index, u64), u64)>,
    /// The freelist was compared with all pages in use (`space::holes`).
    pub(crate) is_freelist_verified: bool,
}

impl Writer {
    /// Opens the database and creates it if it is missing. Takes as long for a large one as for a
    /// small one.
    ///
    /// # Errors
    /// The file cannot be used or belongs to another cluster, or the SQLite of this build is not
    /// suitable.
    pub fn open(path: &Path, options: &WriterOptions) -> Result<Writer, Fatal> {
        Writer::open_if(path, options, |_| Ok(()))
    }

    /// Like [`Writer::open`], but only if `agree` accepts the last entry that is applied to the
    /// database. A refused file is not changed. `agree` may be called twice.
    pub fn open_if<E: From<Fatal>>(
        path: &Path,
        options: &WriterOptions,
        agree: impl Fn(LogId) -> Result<(), E>,
    ) -> Result<Writer, E> {
        let within = |fatal: Fatal| fatal.or_bad_header(path).within(path);
        if !ferrolite_sqlite::memory::install() {
            return Err(
                within(Fatal::new("SQLite was in use before its memory was limited")).into()
            );
        }
        #[cfg(test)]
        ferrolite_sqlite::memory::HAS_SMALL_STATEMENTS
            .store(true, std::sync::atomic::Ordering::Relaxed);
        build_check::check().map_err(Fatal::new).map_err(within)?;
        clock::install();
        if !path.exists() {
            agree(LogId::default())?;
        }
        let connection = connect(path).map_err(within)?;
        let found = Record::read(&connection, options.cluster).map_err(within)?;
        ferrolite_sqlite::schema_copies::note(connection.schema_bytes());
        agree(found.as_ref().map_or(LogId::default(), |record| record.applied))?;
        let applier = Applier::open(connection, found, options.cluster, options.foreign_keys)
            .map_err(within)?;
        let lack = extensions::lack(&applier.extensions.in_force.extensions);
        Ok(Writer {
            path: path.to_owned(),
            applier,
            lack,
            squashing: WalSquasher::new(),
            shortage: None,
            retried: None,
            punched: None,
            is_freelist_verified: false,
        })
    }

    /// The database file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fails if a corrupt header has made the file read-only, which no read would notice.
    pub fn check_writable(&mut self) -> Result<(), Fatal> {
        // This is a write that changes no row.
        self.applier.reset_changes().map_err(|it| it.or_bad_header(&self.path).within(&self.path))
    }

    /// The last applied entry and what is known of it.
    pub fn applied(&self) -> AppliedState {
        let record = &self.applier.record;
        AppliedState {
            id: record.applied,
            time_us: record.time_us,
            changed: record.changed,
            vacuum_us: record.vacuum_us,
            optimize_us: record.optimize_us,
            created_us: record.created_us,
        }
    }

    /// The result digest (the running hash that replicas compare) after each entry of the last
    /// batch, where known. The applied entry's is missing if a part of the next is committed too.
    pub fn digests(&self) -> impl Iterator<Item = (LogId, Digest)> {
        let Applier { record, digests, .. } = &self.applier;
        let is_exact = record.has_digest() && record.progress.statements == 0;
        let earlier = digests.iter().copied().filter(|(id, _)| id.index < record.applied.index);
        earlier.chain(is_exact.then_some((record.applied, record.digest)))
    }

    /// The membership in force at the applied index, as the log carried it. Empty if there was
    /// none.
    pub fn membership(&self) -> Result<Vec<u8>, Fatal> {
        record::read_membership(self.connection())
    }

    /// The index of the entry that holds that membership; 0: not known.
    pub fn membership_index(&self) -> Result<Index, Fatal> {
        record::read_membership_index(self.connection())
    }

    /// The entry up to which this database was copied from another node, if it was copied. While
    /// that is still the applied entry, the log may end before it: the snapshot has replaced the
    /// missing entries.
    pub fn installed_snapshot(&self) -> Result<Option<LogId>, Fatal> {
        record::read_installed(self.connection())
    }

    /// Replaces the membership without a log entry, durably. For recovery by an operator. Gives the
    /// applied entry.
    ///
    /// # Errors
    /// The machine failed; the process must stop.
    pub fn force_membership(&mut self, membership: &[u8]) -> Result<LogId, Fatal> {
        self.applier.begin()?;
        self.applier.with_foreign_keys_off(|applier| {
            record::write_membership(&applier.connection, applier.record.applied.index, membership)
        })?;
        self.applier.commit("recording the membership")?;
        self.commit_full()
    }

    /// Makes this database the beginning of a new cluster, durably. It has no members yet.
    ///
    /// # Errors
    /// The machine failed; the process must stop.
    pub fn begin_cluster(&mut self, cluster: ClusterId) -> Result<LogId, Fatal> {
        self.applier.record.cluster = cluster;
        // Its members agree anew on the extensions that they use, and on whether they have users.
        self.applier.begin()?;
        self.applier.with_foreign_keys_off(|applier| {
            if std::mem::take(&mut applier.settings.requires_users) {
                crate::own_table::settings::write(&applier.connection, &applier.settings)?;
            }
            InForce::default().write(&applier.connection)
        })?;
        self.applier.commit("beginning a cluster")?;
        self.force_membership(&[])
    }

    /// Gives this database to another cluster, durably. Nothing else changes.
    pub fn set_cluster(&mut self, cluster: ClusterId) -> Result<(), Fatal> {
        self.applier.record.cluster = cluster;
        self.applier.begin()?;
        self.applier.commit("beginning an epoch")?;
        self.commit_full().map(drop)
    }

    /// Applies entries that follow the applied one, in order, in as few SQLite transactions as
    /// possible. When it returns, all of them are committed, but not yet durable: see
    /// [`Writer::commit_full`]. The outcomes do not depend on how entries are divided into batches.
    ///
    /// # Errors
    /// The machine failed, or the entries do not follow. The process must stop: only a new `open`
    /// can tell what the database holds.
    pub fn apply_batch(&mut self, entries: &[(LogId, Item)]) -> Result<Vec<Outcome>, Fatal> {
        self.apply_batch_when(entries, &|| ())
    }

    /// Like [`Writer::apply_batch`], for entries that are not durable in the log yet. They are
    /// executed at once, but nothing is committed before `await_durable` has returned.
    ///
    /// It may apply only the first entries, and then returns fewer outcomes. While clients wait
    /// (`Supervised`), it stops before an entry that may take long, and at a long statement that
    /// lacks the leader's decision. Where disk space is tracked, it also stops when that runs out.
    pub fn apply_batch_when(
        &mut self,
        entries: &[(LogId, Item)],
        await_durable: &dyn Fn(),
    ) -> Result<Vec<Outcome>, Fatal> {
        let mut outcomes = Vec::with_capacity(entries.len());
        let before = self.applied().id.index;
        self.applier.digests.clear();
        if ferrolite_sqlite::schema_copies::crowd_out_writes()
            && let Some(readers) = self.readers()
        {
            readers.renew_connections();
            memory::release();
        }
        for part in entries.chunk_by(|a, b| !a.1.reconnects() && !b.1.reconnects()) {
            if let (Some(lack), Some(entry)) = (&self.lack, self.first_needing_extensions(part)) {
                return Err(Fatal::of_setup(lack.clone()).at_entry(entry));
            }
            let expected = outcomes.len() + part.len();
            let applied = group::apply_batch(&mut self.applier, part, &mut outcomes, await_durable);
            match (applied, disk_space::shortfall()) {
                (Err(_), Some(shortfall)) => {
                    await_durable();
                    self.recover_from(shortfall)?;
                    outcomes.truncate((self.applied().id.index.0 - before.0) as usize);
                }
                (Err(fatal), None) if fatal.is_undecided() => {
                    // As after a crash, only what is committed remains.
                    let deviation = self.applier.deviation;
                    self.applier.roll_back()?;
                    self.reconnect()?;
                    self.applier.deviation = deviation;
                    self.trim_wal()?;
                    outcomes.truncate((self.applied().id.index.0 - before.0) as usize);
                }
                (applied, _) => applied?,
            }
            if outcomes.len() < expected {
                break;
            }
            if part.last().is_some_and(|(_, item)| item.reconnects()) {
                self.reconnect()?;
            }
        }
        Ok(outcomes)
    }

    /// Says whether the next commit will have to wait for the log. If so, it first writes its pages
    /// to the WAL, where nobody sees them yet, and has little left to do afterwards.
    pub fn expect_wait(&mut self, is_expected: bool) {
        self.applier.expects_wait = is_expected;
    }

    /// Undoes what a failed call has left uncommitted, so that the database can be replaced.
    pub fn abandon_transaction(&mut self) {
        // SQLite may have rolled back already, and the observers are not used again.
        let _ = self.applier.roll_back();
    }

    /// Resumes from the committed state, after a call has failed on a damaged page.
    pub fn start_over(&mut self) -> Result<(), Fatal> {
        self.abandon_transaction();
        crate::fatal::forget_failures();
        self.reconnect()
    }

    /// Opens the connection anew, with the settings and extensions that are now in force. SQLite
    /// cannot unload an extension.
    fn reconnect(&mut self) -> Result<(), Fatal> {
        let within = |fatal: Fatal| fatal.within(&self.path);
        self.applier.observers.checkpoints.background.finish()?;
        let cluster = self.applier.record.cluster;
        let readers = self.readers();
        let connection = connect(&self.path).map_err(within)?;
        let found = Record::read(&connection, cluster).map_err(within)?;
        let foreign_keys = self.applier.pragmas.foreign_keys_usually;
        let mut applier =
            Applier::open(connection, found, cluster, foreign_keys).map_err(within)?;
        applier.observers.partial_results.cached =
            std::mem::take(&mut self.applier.observers.partial_results.cached);
        // Only a new level can rebuild indexes.
        let keeps_trust = applier.rules.level == self.applier.rules.level;
        self.applier = applier;
        self.lack = extensions::lack(&self.applier.extensions.in_force.extensions);
        match readers {
            Some(readers) if keeps_trust => self.inform_readers(readers),
            Some(readers) => self.attach_readers(readers),
            None => {}
        }
        Ok(())
    }

    /// The settings by which the next entry is applied.
    pub fn settings(&self) -> Settings {
        self.applier.settings.clone()
    }

    /// How many idempotency keys of clients are kept, and for how long.
    pub fn key_retention(&self) -> KeyRetention {
        self.applier.observers.request_ids.retention()
    }

    /// The extensions of SQLite that are in force.
    pub fn extensions(&self) -> &InForce {
        &self.applier.extensions.in_force
    }

    /// Why the first of these entries that needs extensions of SQLite cannot be applied here.
    /// `None`: all can.
    pub fn lack_for(&self, entries: &[(LogId, Item)]) -> Option<&str> {
        self.lack.as_deref().filter(|_| self.first_needing_extensions(entries).is_some())
    }

    /// The first entry that may need extensions of SQLite.
    fn first_needing_extensions(&self, entries: &[(LogId, Item)]) -> Option<Index> {
        let needs = |item: &Item| match item.command().map(|it| &it.action) {
            Some(Action::Configure(wanted)) => {
                configure::changes_sqlite(&self.applier, wanted) && self.has_computed_indexes()
            }
            _ => item.needs_extensions(),
        };
        entries.iter().find(|(_, item)| needs(item)).map(|(id, _)| id.index)
    }

    /// Why entries cannot be applied that need extensions of SQLite. `None`: they can.
    pub fn lack(&self) -> Option<&str> {
        self.lack.as_deref()
    }

    /// Applies entries despite missing extensions. Only for a replica that is about to be replaced.
    pub fn ignore_lack(&mut self) {
        self.lack = None;
    }

    /// Skips an entry, because the nodes have agreed on it or the operator wants it
    /// (`-skip-entry`). The entry fails, none of its SQL runs, and the applied index moves on. If
    /// the entry ran alone, the statements that were committed before it stopped the node remain.
    /// `command` is what the entry holds, if that can be read. Repeats of its request fail in the
    /// same way.
    ///
    /// # Errors
    /// The machine failed, or the entry does not follow; the process must stop.
    pub fn skip(&mut self, id: LogId, command: Option<&Command>) -> Result<Outcome, Fatal> {
        Entry { db: &mut self.applier, id }.skip(command)
    }

    /// Repeats what another node has done: it has committed `kept` statements of the entry, and has
    /// then skipped the rest.
    pub fn skip_after(&mut self, id: LogId, item: Option<&Item>, kept: u64) -> Result<(), Fatal> {
        let item = item.and_then(|item| item.open(id).ok());
        if let Some(item) = item.as_deref()
            && self.applier.record.progress.statements < kept
        {
            self.applier.statements_max = Some(kept);
            let applied = self.applier.in_context(|db| Entry { db, id }.apply_alone(item));
            self.applier.statements_max = None;
            match applied {
                Err(_) if self.applier.record.progress.statements >= kept => self.start_over()?,
                // A comparison of the digests shows that this replica differs.
                applied => return applied.map(drop),
            }
        }
        self.skip(id, item.as_deref().and_then(Item::command)).map(drop)
    }

    /// The last entries that were skipped in part, each with its number of committed statements.
    pub fn kept_statements(&self) -> Result<Vec<(Index, u64)>, Fatal> {
        record::read_kept(self.connection())
    }

    /// Whether this entry was skipped here. Only the last skipped entries are known.
    pub fn has_skipped(&self, id: LogId) -> Result<bool, Fatal> {
        Ok(self.skipped()?.contains(&id))
    }

    /// The last entries that were skipped here, oldest first.
    pub fn skipped(&self) -> Result<Vec<LogId>, Fatal> {
        record::read_skipped(self.connection())
    }

    /// Commits so that everything applied so far survives a power cut. Gives the last entry for
    /// which that holds.
    ///
    /// # Errors
    /// The machine failed; the process must stop.
    pub fn commit_full(&mut self) -> Result<LogId, Fatal> {
        let failed = |error| Fatal::sqlite("making the database durable", &error);
        self.connection().execute("PRAGMA synchronous = FULL").map_err(failed)?;
        self.applier.begin()?;
        self.applier.commit("making the database durable")?;
        self.connection().execute("PRAGMA synchronous = NORMAL").map_err(failed)?;
        self.squashing.keep_all(&self.applier.connection);
        Ok(self.applier.record.applied)
    }

    /// Like [`Writer::commit_full`], but it writes nothing, so it also works on a full disk.
    pub fn sync(&mut self) -> Result<LogId, Fatal> {
        let Some(wal) = Wal::of(&self.applier.connection) else { return self.commit_full() };
        wal.sync().map_err(|error| Fatal::sqlite("making the database durable", &error))?;
        self.squashing.keep_all(&self.applier.connection);
        Ok(self.applier.record.applied)
    }

    /// Syncs each commit before readers see it, until the connection is opened anew.
    pub fn sync_commits(&self) -> Result<(), Fatal> {
        let set = self.connection().execute("PRAGMA synchronous = FULL");
        set.map_err(|error| Fatal::sqlite("making commits durable", &error))
    }

    /// Sets the readers that may be held off when the WAL gets large, and that must use new planner
    /// statistics and learn which tables are written.
    pub fn attach_readers(&mut self, readers: Arc<Readers>) {
        self.inform_readers(Arc::clone(&readers));
        let has_old_results = !self.applier.record.level.has_newest_sqlite();
        let needs_check = has_old_results && self.has_computed_indexes();
        IndexTrust::begin(&readers, needs_check);
    }

    fn inform_readers(&mut self, readers: Arc<Readers>) {
        let in_force = &self.applier.extensions.in_force.extensions;
        readers.use_extensions(match in_force.is_empty() {
            true => extensions::offered(),
            false => Arc::new(in_force.clone()),
        });
        readers.use_settings(&self.applier.settings);
        if let Some((disk, file)) = readers.disk_space().zip(self.connection().database_file()) {
            disk.free_pages.find_holes(file);
        }
        self.applier.observers.schema.attach_readers(Arc::clone(&readers));
        self.applier.observers.written.attach_readers(Arc::clone(&readers));
        self.applier.observers.checkpoints.attach_readers(readers);
    }

    fn has_computed_indexes(&self) -> bool {
        !self.connection().computed_indexes().is_ok_and(|all| all.is_empty())
    }

    /// The entry that has brought the newest SQLite to an upgraded cluster, or 0.
    pub fn sqlite_since(&self) -> Index {
        record::read_sqlite_since(self.connection()).unwrap_or_default()
    }

    /// The readers that were attached.
    pub(crate) fn readers(&self) -> Option<Arc<Readers>> {
        self.applier.observers.checkpoints.readers()
    }

    /// Keeps the WAL small. To be called after each batch, when its clients have their responses.
    /// `is_pinned`: something reads an old state of the database and will do so for long.
    ///
    /// # Errors
    /// The machine failed; the process must stop.
    pub fn tidy_up(&mut self, is_pinned: bool) -> Result<(), Fatal> {
        let Applier { observers, connection, .. } = &mut self.applier;
        observers.checkpoints.tidy_up(connection, is_pinned)
    }

    /// Squashes the last commits in the WAL into one from time to time, so that less is written to
    /// the disk. To be called after each batch, when its clients have their responses. If the
    /// process ends after `may_begin` has returned true, the database may lack entries since the
    /// last [`Writer::commit_full`], as after a power cut.
    ///
    /// # Errors
    /// The machine failed; the process must stop.
    pub fn squash_wal(&mut self, may_begin: impl FnOnce() -> bool) -> Result<(), Fatal> {
        let background = &self.applier.observers.checkpoints.background;
        if background.is_running() {
            // Nothing is squashed during a checkpoint, so its pauses would wear the disk.
            if self.squashing.would_save_writes() {
                background.throttle.lift();
            }
            return Ok(());
        }
        let readers = self.readers();
        self.squashing.squash(&self.applier.connection, readers.as_deref(), may_begin)
    }

    /// Moves the pages of the WAL into the database file, as far as readers allow.
    ///
    /// SQLite's own automatic checkpoint ignores errors and tries again with the next commit. But a
    /// sync that failed once may succeed the second time although the pages never reached the disk.
    /// Then the WAL, which still has them, would be overwritten. So we checkpoint ourselves, and a
    /// failure is fatal.
    ///
    /// # Errors
    /// The machine failed; the process must stop.
    pub fn checkpoint(&self) -> Result<(), Fatal> {
        self.applier.observers.checkpoints.background.finish()?;
        checkpoints::checkpoint(self.connection())
    }

    /// The last checkpoint before a stop. It also empties the WAL, unless a reader uses it: damage
    /// to frames that stayed would bring back old versions of their pages.
    pub fn checkpoint_for_stop(&self) -> Result<(), Fatal> {
        self.checkpoint()?;
        self.connection().set_busy_timeout_ms(0);
        let emptied = self.connection().checkpoint_truncate();
        emptied.map(drop).map_err(|error| Fatal::sqlite("checkpointing", &error))
    }

    /// Gives unused cache memory back, for example when there is nothing to apply.
    pub fn release_memory(&self) {
        self.connection().release_memory();
    }

    /// Name and value of the pragmas that `/status` shows of this connection.
    pub fn pragmas(&self) -> Result<Vec<(String, String)>, Fatal> {
        status::read_pragmas(self.connection())
            .map_err(|error| Fatal::sqlite("reading the pragmas", &error))
    }

    /// For reads by this thread (dumps, hashes). Nothing may be written through it.
    pub fn connection(&self) -> &Connection {
        &self.applier.connection
    }
}

/// Opens a connection that has changed nothing yet, and changes nothing when it is closed.
fn connect(path: &Path) -> Result<Connection, Fatal> {
    let failed = |error| Fatal::sqlite("opening", &error);
    let connection = Connection::open(path, Access::ReadWrite, Some(ferrolite_sqlite::vfs_name()))
        .map_err(failed)?;
    connection.set_checkpoint_on_close(false).map_err(failed)?;
    connection.set_busy_timeout_ms(BUSY_TIMEOUT_MS);
    limits::set_all(&connection, 1);
    Ok(connection)
}

/// A writer is opened on one thread and handed to the applier thread, so it must be `Send`.
const _: fn() = || {
    fn is_send<T: Send>() {}
    is_send::<Writer>();
};

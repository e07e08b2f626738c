//! The connection that applies log entries, and its transactions. The `Writer` has one [`Applier`],
//! and so has each overlay (the private view on which a client's open transaction runs).
//!
//! Only the functions here begin and end transactions and savepoints, so that they can notify the
//! observers: the state in memory that must match the database (`observer`). Each commit also
//! writes the [`Record`] of the applied entry to the reserved table, which clients cannot see. A
//! *group* of entries shares one transaction. An entry that cannot share one is applied *alone*.
//!
//! A `try_` function returns `Ok(Some(message))` if it fails because of a client's data. [`Fatal`]
//! is a failure of the machine, such as an I/O error. `doing` names the operation in its message.

use crate::apply::changes::Changes as ChangeList;
use crate::apply::changes::row_journal::Journaling;
use crate::apply::changes::written_tables::WrittenTables;
use crate::apply::checkpoints::wal_frames;
use crate::apply::checkpoints::{Checkpoints, WAL_BYTES_KEPT};
use crate::apply::legacy::rowids::{self, FullTables};
use crate::apply::limits::disk_limit;
use crate::apply::limits::large::{self, LargeTransaction};
use crate::apply::limits::marks;
use crate::apply::limits::step_budget;
use crate::apply::limits::write_memory::WriteMemory;
use crate::apply::loads::load_parts::LoadParts;
use crate::apply::loads::restored_tables::RestoredTables;
use crate::apply::observers::Observers;
use crate::apply::observers::counters::{Counters, Saved};
use crate::apply::observers::observer::Observer;
use crate::apply::observers::partial_results::PartialResults;
use crate::apply::observers::schema::SchemaMemory;
use crate::apply::observers::statement_metrics::StatementMetrics;
use crate::apply::retries::request_ids::RequestIds;
use crate::apply::rowids::sequences;
use crate::apply::rules::Rules;
use crate::builtins;
use crate::extensions::add_for_writes;
use crate::fatal::{Fatal, refusal};
use crate::integrity::digest::Digest;
use crate::own_table::extensions::InForce;
use crate::own_table::record::Record;
use crate::own_table::{self, catalogue};
use crate::policy::authorizer::{self, Authority};
use crate::policy::settings::{FLAGS, PragmaSettings};
use crate::policy::{change_counts, functions, random, shadow, work};
use ferrolite_base::command::{Command, KeepChanges, Outcome, Settings};
use ferrolite_base::sys::budget;
use ferrolite_sqlite::page_cache::PageCache;
use ferrolite_sqlite::{Connection, PreparedStatement};
use raft::{ClusterId, Index, LogId};

/// The page cache up to feature level 3, in KiB, and at all levels the memory of a sort. The cache
/// fills only as far as it is used.
const CACHE_KIB: u32 = 4096;

/// A transaction of a session copies each page that it changes to the journal of savepoints. Up to
/// this size, the journal needs no temporary file.
const JOURNAL_MEMORY_BYTES: i32 = 512 * 1024;

const CHECKS: &str =
    "PRAGMA recursive_triggers = OFF; PRAGMA trusted_schema = ON; PRAGMA cell_size_check = ON";

/// The connection, and all that must follow its transactions.
pub struct Applier {
    statements: TransactionStatements,
    pub(crate) rules: Rules,
    /// The settings of the cluster. The connection is opened anew when they change.
    pub(crate) settings: Settings,
    pub observers: Observers,
    /// The applied entry, as it will be written with the next commit.
    pub record: Record,
    pub pragmas: Pragmas,
    pub extensions: ExtensionsInUse,
    /// See [`Writer::take_deviation`](crate::Writer::take_deviation).
    pub deviation: Option<Index>,
    /// See [`Writer::digests`](crate::Writer::digests).
    pub(crate) digests: Vec<(LogId, Digest)>,
    /// See [`Writer::expect_wait`](crate::Writer::expect_wait).
    pub(crate) expects_wait: bool,
    /// For `Writer::skip_after`: the entry is aborted once this many statements are committed.
    pub(crate) statements_max: Option<u64>,
    /// This entry is known to need transactions of its own.
    pub(crate) needs_alone: Option<LogId>,
    /// Entries up to this index get one transaction each, because the disk has little room.
    pub(crate) singly_to: Index,
    pub(crate) large: LargeTransaction,
    pub(crate) memory: WriteMemory,
    /// Foreign keys of a client's table point to the reserved table; see
    /// [`Applier::with_foreign_keys_off`].
    pub(super) own_table_is_parent: bool,
    /// A transaction has begun, and we have not ended it. SQLite may have.
    has_begun: bool,
    /// Savepoints that are open.
    savepoints: usize,
    /// Set from feature level 4 on, where the size of the cache cannot affect a result.
    page_cache: Option<PageCache>,
    /// The last field: all statements must be closed before it.
    pub connection: Connection,
}

/// The extensions of SQLite that this connection has.
#[derive(Default)]
pub struct ExtensionsInUse {
    pub in_force: InForce,
    /// The functions and tables of extensions that writes may not use.
    pub refused: Vec<String>,
    /// The connection has the built-in vector functions.
    pub has_vectors: bool,
}

impl ExtensionsInUse {
    /// Loads the extensions in force, and the built-in functions of the feature level.
    fn load(connection: &Connection, rules: Rules) -> Result<ExtensionsInUse, Fatal> {
        let failed = |error| Fatal::sqlite("loading extensions", &error);
        let in_force = InForce::read(connection)?;
        let extensions = &in_force.extensions;
        let refused = add_for_writes(connection, extensions).map_err(failed)?;
        let has_vectors = rules.has_builtins
            && builtins::add_for_writes(connection, extensions, &refused, rules).map_err(failed)?;
        Ok(ExtensionsInUse { in_force, refused, has_vectors })
    }
}

/// The PRAGMAs that are in force now.
pub struct Pragmas {
    pub settings: PragmaSettings,
    /// SQLite checks foreign keys.
    pub foreign_keys: bool,
    /// It does so only because nobody has chosen (`key_choice`).
    pub asks_about_keys: bool,
    /// Whether foreign keys are enforced if no request changes that (`-fk`).
    pub foreign_keys_usually: bool,
}

impl Pragmas {
    pub fn new(foreign_keys: bool) -> Pragmas {
        let settings = PragmaSettings::default();
        Pragmas {
            settings,
            foreign_keys,
            asks_about_keys: false,
            foreign_keys_usually: foreign_keys,
        }
    }
}

/// Prepared once, because nearly every batch runs them.
struct TransactionStatements {
    begin: PreparedStatement,
    commit: PreparedStatement,
    rollback: PreparedStatement,
    savepoint: PreparedStatement,
    release: PreparedStatement,
    rollback_to: PreparedStatement,
    /// These two set and release the client's first savepoint, which stands for its transaction.
    client_begin: PreparedStatement,
    client_commit: PreparedStatement,
    /// Changes no row, which makes `changes()` 0.
    reset_changes: PreparedStatement,
}

impl TransactionStatements {
    fn prepare(connection: &Connection) -> Result<TransactionStatements, Fatal> {
        let prepare = |sql: &str| own_table::prepare(connection, sql);
        Ok(TransactionStatements {
            begin: prepare("BEGIN IMMEDIATE")?,
            commit: prepare("COMMIT")?,
            rollback: prepare("ROLLBACK")?,
            savepoint: prepare("SAVEPOINT entry")?,
            release: prepare("RELEASE entry")?,
            rollback_to: prepare("ROLLBACK TO entry")?,
            client_begin: prepare("SAVEPOINT client_0")?,
            client_commit: prepare("RELEASE client_0")?,
            reset_changes: prepare(&format!(
                "UPDATE {} SET id = id WHERE 0",
                authorizer::RESERVED_TABLE
            ))?,
        })
    }
}

/// Runs internal SQL. Every failure is one of the machine.
fn run(statement: &mut PreparedStatement, doing: &str) -> Result<(), Fatal> {
    own_table::run_with(statement, &[], doing)
}

/// Runs internal SQL that can also fail because of a client's content. Gives SQLite's message then.
fn try_run(statement: &mut PreparedStatement, doing: &str) -> Result<Option<String>, Fatal> {
    let result = statement.step();
    statement.reset();
    refusal(doing, result.map(drop))
}

impl Applier {
    /// Prepares a connection for applying. `found` is the record that the database holds. `None`:
    /// the database is new, and gets the reserved table.
    pub fn open(
        connection: Connection,
        found: Option<Record>,
        cluster: ClusterId,
        foreign_keys: bool,
    ) -> Result<Applier, Fatal> {
        let failed = |error| Fatal::sqlite("opening", &error);
        let level = found.as_ref().map(|record| record.level).unwrap_or_default();
        connection.use_old_results(!level.has_newest_sqlite());
        connection.set_checkpoint_on_close(true).map_err(failed)?;
        if connection.query_texts("PRAGMA journal_mode = WAL").map_err(failed)? != ["wal"] {
            return Err(Fatal::new("it cannot be put into WAL mode"));
        }
        let settings = format!(
            "PRAGMA synchronous = NORMAL;
             PRAGMA journal_size_limit = {WAL_BYTES_KEPT}; PRAGMA cache_size = -{CACHE_KIB}; PRAGMA mmap_size = 0; {CHECKS}"
        );
        connection.execute(&settings).map_err(failed)?;
        let extensions = match &found {
            Some(record) => ExtensionsInUse::load(&connection, Rules::of(record.level))?,
            None => ExtensionsInUse::default(),
        };
        let record = match found {
            Some(record) => {
                record.upgrade(&connection)?;
                catalogue::settle(&connection)?;
                record
            }
            None => {
                let record = Record::new(cluster);
                record.create(&connection)?;
                record
            }
        };
        let mut applier = Applier::new(connection, record, extensions, foreign_keys, true)?;
        applier.resize_cache(budget::get().writer_cache_bytes)?;
        if applier.rules.counts_occupied_pages {
            applier.connection.set_journal_memory(JOURNAL_MEMORY_BYTES);
        }
        Ok(applier)
    }

    /// Resizes the page cache, except below feature level 4, where its size can affect a result.
    pub fn resize_cache(&mut self, bytes: usize) -> Result<(), Fatal> {
        if self.rules.counts_occupied_pages {
            let cache = PageCache::resize(&self.connection, CACHE_KIB, bytes);
            self.page_cache = Some(cache.map_err(|error| Fatal::sqlite("opening", &error))?);
        }
        Ok(())
    }

    /// Prepares the connection of an overlay. It runs statements, but applies no entries and never
    /// commits.
    pub fn open_private(
        connection: Connection,
        record: Record,
        foreign_keys: bool,
    ) -> Result<Applier, Fatal> {
        connection.use_old_results(!record.level.has_newest_sqlite());
        connection.execute(CHECKS).map_err(|error| Fatal::sqlite("opening", &error))?;
        let extensions = ExtensionsInUse::load(&connection, Rules::of(record.level))?;
        Applier::new(connection, record, extensions, foreign_keys, false)
    }

    /// Installs the hooks and the observers. `applies_entries` is false for an overlay.
    fn new(
        connection: Connection,
        record: Record,
        extensions: ExtensionsInUse,
        foreign_keys: bool,
        applies_entries: bool,
    ) -> Result<Applier, Fatal> {
        let failed = |error| Fatal::sqlite("opening", &error);
        let rules = Rules::of(record.level);
        if rules.resets_connection && !extensions.in_force.extensions.is_empty() {
            // The schema was read before the extensions were loaded, so their shadow tables would
            // be unprotected until a statement happens to use the virtual table.
            connection.forget_schema().map_err(failed)?;
        }
        let agreed = own_table::settings::read(&connection)?;
        let settings = agreed.unwrap_or_else(|| Settings::new(record.level, foreign_keys));
        let foreign_keys = settings.foreign_keys;
        // Our statements are prepared before foreign keys are enforced, or SQLite might refuse
        // them.
        let statements = TransactionStatements::prepare(&connection)?;
        let request_ids = match applies_entries {
            true => RequestIds::open(&connection)?,
            false => RequestIds::unread(&connection)?,
        };
        let changes = match applies_entries {
            true => ChangeList::open(&connection)?,
            false => ChangeList::of_overlay(&connection, rules)?,
        };
        let partial_results = PartialResults::prepare(&connection)?;
        let load_parts = LoadParts::open(&connection)?;
        connection.harden(foreign_keys).map_err(failed)?;
        connection.set_time_zone(&settings.zone).map_err(failed)?;
        connection.plan_without_values().map_err(failed)?;
        functions::install(&connection).map_err(failed)?;
        step_budget::calibrate(&connection)?;
        connection.set_authorizer(authorizer::authorize_write);
        if rules.is_reproducible {
            connection.authorize_all_reads();
            connection.make_reproducible(random::draw);
            connection.set_write_hook(sequences::note_rowid);
        } else {
            connection.set_write_hook(rowids::on_write);
        }
        if rules.digests_values {
            connection.hash_writes();
        }
        if rules.resets_connection {
            connection.forget_statements();
        }
        if rules.corrects_secure_delete {
            connection.correct_secure_delete();
        }
        if rules.rolls_back_new_tables {
            connection.let_new_tables_join();
        }
        if rules.has_light_savepoints {
            connection.lighten_savepoints();
        }
        if rules.ignores_flushes {
            connection.ignore_flushes();
        }
        if rules.cancels_all_work {
            connection.meter_functions(work::charge_for_sqlite);
        }
        wal_frames::track(&connection);
        let names_own_table = format!(
            "SELECT 1 FROM sqlite_schema WHERE sql LIKE '%{0}%' AND name <> '{0}' LIMIT 1",
            authorizer::RESERVED_TABLE
        );
        let mut applier = Applier {
            statements,
            rules,
            memory: WriteMemory::new(&settings, !applies_entries),
            settings,
            observers: Observers {
                counters: Counters::open(&connection)?,
                sequences: Default::default(),
                full_tables: match applies_entries {
                    _ if rules.is_reproducible => FullTables::default(),
                    true => FullTables::open(&connection)?,
                    false => FullTables::of_overlay(&connection)?,
                },
                partial_results,
                request_ids,
                load_parts,
                restored: RestoredTables::default(),
                copied_names: Default::default(),
                metrics: StatementMetrics::default(),
                schema: SchemaMemory::open(&connection, rules)?,
                changes,
                written: WrittenTables::default(),
                journaling: Journaling::open(&connection, record.applied.index.0),
                checkpoints: Checkpoints::open(&connection)?,
            },
            record,
            pragmas: Pragmas::new(foreign_keys),
            extensions,
            deviation: None,
            digests: Vec::new(),
            expects_wait: false,
            statements_max: None,
            needs_alone: None,
            singly_to: Index(0),
            large: LargeTransaction::default(),
            own_table_is_parent: connection
                .query_integer(names_own_table.as_str())
                .map_err(failed)?
                .is_some(),
            has_begun: false,
            savepoints: 0,
            page_cache: None,
            connection,
        };
        applier.choose_keys(None)?;
        Ok(applier)
    }

    /// Runs `apply` with the state that SQLite's callbacks need in thread-local variables. Between
    /// batches that state is kept in `self`, because a writer may move to another thread.
    pub fn in_context<T>(&mut self, apply: impl FnOnce(&mut Applier) -> T) -> T {
        debug_assert_eq!(
            authorizer::authority(),
            Authority::Internal,
            "no client's statement is under way"
        );
        let _cache = self.page_cache.map(PageCache::enter);
        let full_tables = rowids::scoped(std::mem::take(&mut self.observers.full_tables.0));
        let names = shadow::scoped(std::mem::take(&mut self.observers.schema.names));
        let result = apply(self);
        self.memory.rest();
        self.observers.full_tables.0 = full_tables.take();
        self.observers.schema.names = names.take();
        result
    }

    /// Fails unless `id` is the entry after the applied one: each entry is applied once, in order.
    pub fn check_follows(&self, id: LogId) -> Result<(), Fatal> {
        self.check_follows_at(id, self.record.applied.index.next())
    }

    /// Fails unless `id` has this index and its term is not older than that of the applied entry.
    pub fn check_follows_at(&self, id: LogId, index: Index) -> Result<(), Fatal> {
        if id.index != index || id.term < self.record.applied.term {
            return Err(Fatal::new(format!("entry {id} does not follow {}", self.record.applied)));
        }
        Ok(())
    }

    /// Notes the result digest (the running hash that replicas compare) after the applied entry. It
    /// replaces the digests of attempts that were rolled back.
    pub(super) fn note_digest(&mut self) {
        let Record { applied, digest, .. } = self.record;
        while self.digests.pop_if(|(id, _)| id.index >= applied.index).is_some() {}
        if self.record.has_digest() {
            self.digests.push((applied, digest));
        }
    }

    /// Call it before a statement and before a commit. Adds to the digest what virtual tables have
    /// flushed at savepoints since the last statement. Such an entry is alone on every replica.
    /// Other writes between statements are our own, and their moment may depend on the group.
    pub(super) fn digest_flushes(&mut self) {
        let written = self.connection.take_written();
        if self.connection.writes_virtual() {
            self.record.digest.add_written(written);
        }
    }

    /// Has virtual tables write the rest of their data, so that the stored digest covers it. Gives
    /// SQLite's message if one fails.
    pub(crate) fn sync_virtual_tables(&mut self, doing: &str) -> Result<Option<String>, Fatal> {
        if !self.rules.digests_values || !self.connection.writes_virtual() {
            return Ok(None);
        }
        let synced = self.connection.sync_virtual_tables(&mut self.statements.commit);
        let refused = refusal(doing, synced)?;
        if refused.is_none() {
            self.digest_flushes();
            if self.record.progress.statements == 0 {
                self.note_digest();
            }
        }
        Ok(refused)
    }

    /// Runs `write`, which writes the reserved table, without foreign keys. Clients can no longer
    /// make foreign keys that point to that table, but a database from elsewhere may hold some.
    /// SQLite might refuse to compile our SQL because of them.
    pub fn with_foreign_keys_off<T>(
        &mut self,
        write: impl FnOnce(&mut Applier) -> Result<T, Fatal>,
    ) -> Result<T, Fatal> {
        if !self.own_table_is_parent {
            return write(self);
        }
        let failed = |error| Fatal::sqlite("switching foreign keys", &error);
        self.connection.set_foreign_keys(false).map_err(failed)?;
        let written = write(self)?;
        self.connection.set_foreign_keys(self.pragmas.foreign_keys).map_err(failed)?;
        Ok(written)
    }

    /// Runs `write` on the reserved table, and hides it from `changes()` and the other counters.
    pub fn unobserved(
        &mut self,
        write: impl FnOnce(&mut Applier) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        let counters = self.save_counters();
        let changes = self.connection.changes();
        self.with_foreign_keys_off(write)?;
        self.restore_counters(&counters);
        self.connection.set_changes(changes);
        Ok(())
    }

    /// Applies the entry `index`, which configures the capture of changes for the change stream.
    pub fn keep_changes(&mut self, index: Index, wanted: KeepChanges) -> Result<(), Fatal> {
        self.with_foreign_keys_off(|applier| {
            applier.observers.changes.keep(&applier.connection, index, wanted)
        })?;
        // Cached statements were compiled for the old setting. Drop them now and at a rollback.
        self.observers.schema.note_change();
        if self.rules.is_reproducible {
            // This also renews the overlays, which need a row hook whenever the applier has one:
            // SQLite compiles statements differently then.
            self.observers.schema.note_new_statistics();
        }
        self.observers.schema.follow_changes(&self.connection)
    }

    /// The outcome to return if the command's request was applied before.
    pub fn outcome_of_repeat(&mut self, command: &Command) -> Result<Option<Outcome>, Fatal> {
        match &command.request {
            Some(id) => self.observers.request_ids.lookup(id),
            None => Ok(None),
        }
    }

    pub fn defer_foreign_keys(&mut self, on: bool) -> Result<(), Fatal> {
        let sql =
            if on { "PRAGMA defer_foreign_keys = ON" } else { "PRAGMA defer_foreign_keys = OFF" };
        self.connection
            .execute(sql)
            .map_err(|error| Fatal::sqlite("setting defer_foreign_keys", &error))
    }

    /// Puts these settings in force, and all others back to their usual values.
    pub fn switch_settings(&mut self, settings: PragmaSettings) -> Result<(), Fatal> {
        if settings == self.pragmas.settings {
            return Ok(());
        }
        let failed = |error| Fatal::sqlite("switching a PRAGMA", &error);
        self.choose_keys(settings.foreign_keys)?;
        for (number, (name, usually_on)) in FLAGS.iter().enumerate() {
            let is_unusual = |settings: PragmaSettings| settings.unusual >> number & 1 != 0;
            if is_unusual(settings) != is_unusual(self.pragmas.settings) {
                let value = u8::from(is_unusual(settings) != *usually_on);
                self.connection.execute(&format!("PRAGMA {name} = {value}")).map_err(failed)?;
            }
        }
        if settings.analysis_limit != self.pragmas.settings.analysis_limit {
            let sql = format!("PRAGMA analysis_limit = {}", settings.analysis_limit);
            self.connection.execute(&sql).map_err(failed)?;
        }
        self.pragmas.settings = settings;
        Ok(())
    }

    /// Makes `changes()` 0.
    pub fn reset_changes(&mut self) -> Result<(), Fatal> {
        change_counts::clear_override();
        self.with_foreign_keys_off(|applier| {
            run(&mut applier.statements.reset_changes, "resetting changes()")
        })
    }

    /// Begins a transaction.
    pub fn begin(&mut self) -> Result<(), Fatal> {
        if std::mem::take(&mut self.has_begun) {
            // SQLite has rolled back the one before because of an error.
            self.note_rollback()?;
        }
        run(&mut self.statements.begin, "beginning a transaction")?;
        self.has_begun = true;
        self.connection.take_written();
        disk_limit::reset_transaction();
        Ok(())
    }

    /// Writes the applied entry and commits.
    pub fn commit(&mut self, doing: &str) -> Result<(), Fatal> {
        match self.try_commit(doing)? {
            None => Ok(()),
            Some(text) => Err(Fatal::new(format!("{doing}: {text}"))),
        }
    }

    /// As [`Applier::commit`], for a transaction that may fail because of clients' content: virtual
    /// tables write some of their data only now. If it fails, the transaction is rolled back and
    /// SQLite's message returned.
    pub fn try_commit(&mut self, doing: &str) -> Result<Option<String>, Fatal> {
        self.try_commit_when(doing, &|| ())
    }

    /// Like [`Applier::try_commit`], but calls `wait` before the commit becomes visible. A sole
    /// voter waits there until the Raft log has synced the entries.
    pub fn try_commit_when(
        &mut self,
        doing: &str,
        wait: &dyn Fn(),
    ) -> Result<Option<String>, Fatal> {
        let before = self.save_counters();
        marks::record(self, |applier| applier.observers.committing(&applier.connection))?;
        self.restore_counters(&before);
        if let Some(text) = self.sync_virtual_tables(doing)? {
            self.roll_back()?;
            return Ok(Some(text));
        }
        if std::mem::take(&mut self.expects_wait) {
            // Write the pages before the wait. The record's page is left for the commit frame.
            self.connection.flush_cache().map_err(|error| Fatal::sqlite(doing, &error))?;
        }
        debug_assert!(
            !self.connection.is_autocommit(),
            "the applied index commits with its changes"
        );
        debug_assert_eq!(
            authorizer::authority(),
            Authority::Internal,
            "only we write the applied index"
        );
        if self.connection.has_differed()
            && let Some(readers) = self.observers.checkpoints.readers()
        {
            readers.index_trust().lose("a write has computed a value that SQLite 3.55 corrects");
        }
        self.record.write(&self.connection)?;
        wait();
        large::before_commit(self)?;
        // Digests are compared before the commit only from feature level 6 on. At level 5, a
        // virtual table can still fail the commit, and so change the digest.
        if self.rules.digests_values
            && let Some(readers) = self.observers.checkpoints.readers()
        {
            readers.expected_digests().before_commit(&self.record, &self.digests)?;
        }
        if let Some(text) = try_run(&mut self.statements.commit, doing)? {
            self.roll_back()?;
            return Ok(Some(text));
        }
        self.has_begun = false;
        self.savepoints = 0;
        disk_limit::reset_transaction();
        large::committed(self)?;
        self.observers.committed(&self.connection)?;
        // Hide what virtual tables wrote in the commit: a restarted node would not count it.
        self.restore_counters(&before);
        Ok(None)
    }

    /// Rolls back the open transaction, unless SQLite has already done so.
    pub fn roll_back(&mut self) -> Result<(), Fatal> {
        if !self.connection.is_autocommit() {
            run(&mut self.statements.rollback, "rolling back")?;
        }
        self.note_rollback()
    }

    fn note_rollback(&mut self) -> Result<(), Fatal> {
        self.has_begun = false;
        self.savepoints = 0;
        disk_limit::reset_transaction();
        self.with_foreign_keys_off(|applier| applier.observers.rolled_back(&applier.connection))
    }

    /// Sets a savepoint of ours, inside those of the client. Gives SQLite's message if a virtual
    /// table fails: some write at this moment.
    pub fn try_set_savepoint(&mut self) -> Result<Option<String>, Fatal> {
        let refused = try_run(&mut self.statements.savepoint, "setting a savepoint")?;
        if refused.is_none() {
            self.savepoint_is_set();
        }
        Ok(refused)
    }

    /// Like [`Applier::try_set_savepoint`], for places where every failure is one of the machine.
    pub fn set_savepoint(&mut self) -> Result<(), Fatal> {
        run(&mut self.statements.savepoint, "setting a savepoint")?;
        self.savepoint_is_set();
        Ok(())
    }

    /// Releases our savepoint. If a virtual table fails, everything is rolled back and SQLite's
    /// message returned.
    pub fn try_release_savepoint(&mut self) -> Result<Option<String>, Fatal> {
        let refused = try_run(&mut self.statements.release, "releasing a savepoint")?;
        match refused {
            None => self.savepoint_is_released(self.savepoints - 1),
            Some(_) => self.roll_back()?,
        }
        Ok(refused)
    }

    /// Like [`Applier::try_release_savepoint`], for places where every failure is one of the
    /// machine.
    pub fn release_savepoint(&mut self) -> Result<(), Fatal> {
        run(&mut self.statements.release, "releasing a savepoint")?;
        self.savepoint_is_released(self.savepoints - 1);
        Ok(())
    }

    /// Undoes everything since our savepoint, which stays set.
    pub fn roll_back_to_savepoint(&mut self) -> Result<(), Fatal> {
        run(&mut self.statements.rollback_to, "rolling back")?;
        self.observers.rolled_back_to(&self.connection, self.savepoints - 1)
    }

    /// Sets, releases or rolls back to savepoint number `number` of the client, counted from 0.
    /// Gives SQLite's message if a virtual table fails: some write at this moment.
    pub fn move_client_savepoint(
        &mut self,
        step: SavepointStep,
        number: usize,
    ) -> Result<Option<String>, Fatal> {
        let rowid = self.connection.last_insert_rowid();
        let verb = match step {
            SavepointStep::Set => "SAVEPOINT",
            SavepointStep::Release => "RELEASE",
            SavepointStep::RollBackTo => "ROLLBACK TO",
        };
        let doing = "moving between savepoints";
        let refused = match (step, number) {
            (SavepointStep::Set, 0) => try_run(&mut self.statements.client_begin, doing)?,
            (SavepointStep::Release, 0) => try_run(&mut self.statements.client_commit, doing)?,
            _ => refusal(doing, self.connection.execute(&format!("{verb} client_{number}")))?,
        };
        self.connection.set_last_insert_rowid(rowid);
        if refused.is_none() {
            debug_assert!(
                step == SavepointStep::Set || number < self.savepoints,
                "observers know of every savepoint"
            );
            match step {
                SavepointStep::Set => self.savepoint_is_set(),
                SavepointStep::Release => self.savepoint_is_released(number),
                SavepointStep::RollBackTo => {
                    self.savepoints = number + 1;
                    self.observers.rolled_back_to(&self.connection, number)?;
                }
            }
        }
        Ok(refused)
    }

    fn savepoint_is_set(&mut self) {
        self.savepoints += 1;
        self.observers.savepoint_set();
    }

    fn savepoint_is_released(&mut self, number: usize) {
        self.savepoints = number;
        self.observers.savepoint_released(number);
    }

    /// To be called after an error that usually means a failure of the machine although no
    /// operation of the machine has failed (see `fatal`). Undoes what is not committed, drops what
    /// is in memory, and reads the schema from the file again.
    ///
    /// # Errors
    /// The machine has failed after all.
    pub fn check_machine(&mut self) -> Result<(), Fatal> {
        self.roll_back()?;
        self.connection.release_memory();
        self.observers.schema.reload(&self.connection)
    }

    /// The counters now, for statements that may have to be undone.
    pub fn save_counters(&self) -> Saved {
        Saved::new(&self.connection, self.record.last_insert_id, self.record.rows_affected)
    }

    /// Sets the counters back to `before`, so that later SQL does not notice what has run since
    /// then.
    pub fn restore_counters(&mut self, before: &Saved) {
        before.forget_changes(&self.connection);
        self.connection.set_last_insert_rowid(before.last_insert_rowid);
        self.record.last_insert_id = before.last_insert_id;
        self.record.rows_affected = before.rows_affected;
    }

    /// The open transaction violates a deferred foreign key.
    pub fn violates_foreign_keys(&self) -> bool {
        match self.rules.knows_effects {
            true => self.connection.counts_deferred_violations(),
            false => self.connection.has_deferred_violations(),
        }
    }
}

/// What a client does with a savepoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SavepointStep {
    Set,
    Release,
    RollBackTo,
}

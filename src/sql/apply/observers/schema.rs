//! What the applying connection remembers of the schema: prepared statements, the names of virtual
//! tables, and the statistics of the planner.
//!
//! What is in memory must be what the database holds, as on a node that has just started. Otherwise
//! two nodes could choose different plans, and so return rows in a different order.
//!
//! From feature level 6 on, each transaction behaves as on a new connection:
//!
//! 1. Merely compiling a statement may change the schema in memory, and no rollback undoes that. So
//!    all but DML, queries, transaction control and PRAGMAs *taint* it, even if they fail or never
//!    run. Their entry is alone, and the schema is reloaded when the transaction ends. From level
//!    7 on, a CREATE or DROP that finds nothing to do leaves no taint.
//! 2. Before each statement, the virtual tables that were used are connected anew, unless they hold
//!    uncommitted writes. So neither the end of a group nor a read that is not logged shows.
//!
//! Debug builds assert that other statements change only reviewed fields of the schema.

use crate::apply::observers::observer::Observer;
use crate::apply::rules::Rules;
use crate::fatal::{ErrorCause, Fatal, error_cause};
use crate::language::quote::identifier;
use crate::language::tokens;
use crate::policy::facts::StatementFacts;
use crate::policy::grants::Allowed;
use crate::policy::settings::PragmaSettings;
use crate::policy::shadow::{self, Names};
use crate::read::pool::Readers;
use crate::session::kind;
use crate::statement_cache::StatementCache;
use ferrolite_base::sys::budget;
use ferrolite_sqlite::{Connection, SchemaFingerprint};
use std::sync::Arc;

/// A cache keeps so many statements besides the recurring ones.
const RECENT_STATEMENTS_MAX: usize = 128;

/// What is remembered of a client's prepared statement.
#[derive(Clone, Copy, Debug)]
pub struct StatementInfo {
    pub leading: tokens::Leading,
    /// Inserts, updates or deletes, and so sets `changes()`.
    pub dml: bool,
    pub readonly: bool,
    /// Changes the schema, or may.
    pub ddl: bool,
    /// It is a `CREATE ... IF NOT EXISTS` or `DROP ... IF EXISTS` that has nothing to do.
    pub is_no_op: bool,
    /// The statement must not run, for this reason.
    pub refusal: Option<&'static str>,
    pub facts: StatementFacts,
    /// In a request, its rows describe the node: its file, its settings or its query plans.
    pub is_local: bool,
    /// The PRAGMAs under which it was compiled.
    pub flags: u64,
    pub was_cached: bool,
    pub(crate) allowed: Allowed,
}

impl StatementInfo {
    /// Whether the statement must not share a transaction with other entries. The schema is
    /// reloaded and virtual tables flush at a commit, so results would depend on the grouping.
    pub fn needs_own_transaction(&self) -> bool {
        self.changes_schema() || self.facts.writes_virtual
    }

    /// Whether the statement may change the schema or the statistics that SQLite loads with it.
    pub fn changes_schema(&self) -> bool {
        self.ddl || self.facts.gathers_statistics()
    }
}

/// Call it before the schema changes. A virtual table reads the schema when it is first used, and
/// may fail to connect afterwards. It must not matter whether this process has used it before.
pub(in crate::apply) fn connect_virtual_tables(connection: &Connection) -> Result<(), Fatal> {
    for name in shadow::with_names(|names| names.virtual_tables.clone()) {
        let query = format!("SELECT 1 FROM main.{}", identifier(&name));
        if let Err(error) = connection.prepare(&query)
            && error_cause(&error) == ErrorCause::Machine
        {
            return Err(Fatal::sqlite("connecting a virtual table", &error));
        }
    }
    Ok(())
}

/// Whether one of these texts looks like ANALYZE or `PRAGMA optimize`.
pub(in crate::apply) fn may_gather_statistics<'a>(
    mut texts: impl Iterator<Item = &'a str>,
) -> bool {
    texts.any(|sql| tokens::mentions(sql, "analyze") || tokens::mentions(sql, "optimize"))
}

/// Whether one of these statements can fail and leave changes that SQLite counts nowhere: with FAIL
/// inside a trigger, it forgets the numbers, but keeps the rows. Up to feature level 4.
pub fn may_fail_partly<'a>(
    connection: &Connection,
    mut statements: impl Iterator<Item = &'a str>,
) -> Result<bool, Fatal> {
    if statements.any(|sql| tokens::mentions(sql, "fail")) {
        return Ok(true);
    }
    let triggers = "SELECT 1 FROM sqlite_schema WHERE sql LIKE '%fail%' LIMIT 1";
    let found = connection.query_integer(triggers);
    Ok(found.map_err(|error| Fatal::sqlite("looking for FAIL", &error))?.is_some())
}

pub struct SchemaMemory {
    rules: Rules,
    /// The statements of requests, and those of sessions, which are compiled under another policy.
    caches: [StatementCache<StatementInfo>; 2],
    /// The PRAGMAs with which the cached statements of sessions were compiled.
    session_settings: PragmaSettings,
    /// There are temporary tables or the like.
    pub has_temporary: bool,
    /// The temporary objects last until their request ends, and not only its open transaction.
    pub(in crate::apply) keeps_temporary: bool,
    /// Virtual tables and their shadow tables. During a batch they are in force on the thread:
    /// see `Applier::in_context`.
    pub(in crate::apply) names: Names,
    /// There is an index or a foreign key on a shadow table. Clients can no longer make them, but a
    /// database from elsewhere may hold some.
    pub is_tampered: bool,
    /// The database holds statistics (ANALYZE has run).
    pub has_statistics: bool,
    /// The open transaction has changed the schema.
    is_changed: bool,
    /// The open transaction may have changed the statistics.
    has_new_statistics: bool,
    /// The open transaction may have set an option of a full-text table. The table would remember
    /// it after a rollback, until this node restarts.
    pub(in crate::apply) has_set_option: bool,
    /// A statement that may change the schema in memory has been compiled.
    is_tainted: bool,
    /// The value of `is_tainted` before the last statement.
    was_tainted: bool,
    /// In debug builds: the schema in memory before the last statement.
    fingerprint: Option<SchemaFingerprint>,
    /// The schema must be read again before the next entry that is applied alone.
    pub wants_reload: bool,
    /// The read connections, which must be told of new statistics.
    readers: Option<Arc<Readers>>,
}

impl SchemaMemory {
    pub(crate) fn open(connection: &Connection, rules: Rules) -> Result<SchemaMemory, Fatal> {
        let names = Names::read(connection)?;
        let cache_bytes = budget::get().statement_cache_bytes();
        // Before that rule, a cached statement could act unlike a new one. Large ones never did.
        let keeps_large = rules.resets_connection;
        let cache = |()| StatementCache::growing(RECENT_STATEMENTS_MAX, cache_bytes, keeps_large);
        Ok(SchemaMemory {
            caches: [(); 2].map(cache),
            session_settings: PragmaSettings::default(),
            rules,
            has_temporary: false,
            keeps_temporary: false,
            is_tampered: shadow::is_tampered(connection, &names)?,
            names,
            has_statistics: has_statistics(connection)?,
            is_changed: false,
            has_new_statistics: false,
            has_set_option: false,
            is_tainted: false,
            was_tainted: false,
            fingerprint: None,
            wants_reload: false,
            readers: None,
        })
    }

    /// Sets the readers that must use new statistics.
    pub fn attach_readers(&mut self, readers: Arc<Readers>) {
        self.readers = Some(readers);
    }

    pub fn cache(&mut self, of_sessions: bool) -> &mut StatementCache<StatementInfo> {
        &mut self.caches[usize::from(of_sessions)]
    }

    /// With other PRAGMAs a statement may do other things than were found when it was compiled.
    /// From level 5 on, [`StatementInfo::flags`] shows that for each statement.
    pub fn use_session_settings(&mut self, settings: PragmaSettings) {
        let before = std::mem::replace(&mut self.session_settings, settings);
        if before != settings && !self.rules.is_reproducible {
            self.cache(true).clear();
        }
    }

    /// The open transaction has changed the schema, the statistics or an option, or has tried to.
    pub fn is_changed(&self) -> bool {
        self.is_changed || self.is_tainted || self.has_new_statistics || self.has_set_option
    }

    /// Applies the rules at the top of this file, before the first statement of `sql` is compiled.
    /// False: it must not be compiled, because its entry must be alone.
    pub(in crate::apply) fn reset_for(
        &mut self,
        connection: &Connection,
        sql: &str,
        is_alone: bool,
    ) -> Result<bool, Fatal> {
        if !self.rules.resets_connection {
            return Ok(true);
        }
        let taints = kind::taints_schema(sql);
        if taints && !is_alone {
            return Ok(false);
        }
        if self.is_tainted && connection.is_autocommit() {
            // The last statement has failed before it got a transaction.
            self.reload(connection)?;
        }
        // A table that connects to a schema which is half changed may fail. Nothing in a group
        // changes it.
        if !is_alone || !self.is_changed() {
            connection.reconnect_virtual_tables();
        }
        if cfg!(debug_assertions) {
            self.assert_no_drift(connection);
        }
        self.was_tainted = self.is_tainted;
        self.is_tainted |= taints;
        Ok(true)
    }

    /// Takes back the taint of the last statement, for which SQLite has only looked up a name.
    pub(in crate::apply) fn note_no_op(&mut self) {
        self.is_tainted = self.was_tainted;
    }

    fn assert_no_drift(&mut self, connection: &Connection) {
        let earlier = self.fingerprint.take();
        if !self.is_changed() {
            self.fingerprint = connection.schema_fingerprint();
        }
        assert!(
            !self.fingerprint.zip(earlier).is_some_and(|(now, then)| now.has_drifted_from(then)),
            "a statement has changed a field of SQLite's schema that resets.c does not list"
        );
    }

    /// The open transaction has changed the schema, or has tried to.
    pub fn note_change(&mut self) {
        self.is_changed = true;
    }

    /// The open transaction may have changed the statistics.
    pub fn note_new_statistics(&mut self) {
        self.has_new_statistics = true;
    }

    /// Forgets what no longer holds after a change of the schema, or after the change was undone. A
    /// cached statement that the schema no longer allows would fail when it runs. A statement that
    /// is not cached fails when it is prepared. The cache differs from node to node, so the two
    /// must not be mixed.
    pub fn follow_changes(&mut self, connection: &Connection) -> Result<(), Fatal> {
        if self.is_changed {
            self.caches.iter_mut().for_each(StatementCache::clear);
            let names = Names::read(connection)?;
            self.is_tampered = shadow::is_tampered(connection, &names)?;
            shadow::replace_names(names);
        }
        Ok(())
    }

    /// Makes SQLite read schema and statistics from the database again. This also gives SQLite's
    /// hash tables, and so its lists of tables, the order that they have after a start. Only
    /// between transactions, because virtual tables may hold unwritten data.
    pub fn reload(&mut self, connection: &Connection) -> Result<(), Fatal> {
        assert!(connection.is_autocommit(), "the schema is not dropped inside a transaction");
        self.caches.iter_mut().for_each(StatementCache::clear);
        self.is_tainted = false;
        connection
            .forget_schema()
            .map_err(|error| Fatal::sqlite("reloading statistics", &error))?;
        self.has_statistics = has_statistics(connection)?;
        // What SQLite knows of the tables of extensions may have changed with the schema.
        let names = Names::read(connection)?;
        shadow::replace_names(names);
        Ok(())
    }

    /// Closes the temporary database. To drop its tables would leave `sqlite_sequence` behind.
    pub(in crate::apply) fn drop_temporary(
        &mut self,
        connection: &Connection,
    ) -> Result<(), Fatal> {
        if !std::mem::take(&mut self.has_temporary) {
            return Ok(());
        }
        connection
            .execute("PRAGMA temp_store = FILE; PRAGMA temp_store = DEFAULT")
            .map_err(|error| Fatal::sqlite("dropping temporary tables", &error))?;
        self.reload(connection)
    }

    /// Call it before a transaction. ANALYZE needs the schema as the database holds it, which up to
    /// feature level 4 is not so after DDL.
    pub(in crate::apply) fn reload_for_statistics(
        &mut self,
        connection: &Connection,
        may_gather: impl FnOnce() -> bool,
    ) -> Result<(), Fatal> {
        if !self.rules.is_reproducible && may_gather() { self.reload(connection) } else { Ok(()) }
    }

    /// Reloads the schema, once, if the transaction has tried to change anything that SQLite keeps
    /// with it. Whether it was committed does not matter: a savepoint may have been rolled back.
    fn transaction_ended(&mut self, connection: &Connection) -> Result<(), Fatal> {
        // A full-text table of a reader may keep an option that a command has replaced.
        if (self.has_new_statistics || self.has_set_option && self.rules.resets_connection)
            && let Some(readers) = &self.readers
        {
            readers.note_new_statistics();
        }
        if let Some(readers) = self.readers.as_ref().filter(|_| self.is_changed) {
            readers.note_new_schema();
        }
        self.is_changed &= self.rules.is_reproducible;
        let is_stale = self.is_changed();
        self.is_changed = false;
        self.has_new_statistics = false;
        self.has_set_option = false;
        if self.has_temporary && !self.keeps_temporary {
            self.drop_temporary(connection)
        } else if is_stale {
            self.reload(connection)
        } else {
            Ok(())
        }
    }
}

impl Observer for SchemaMemory {
    fn committed(&mut self, connection: &Connection) -> Result<(), Fatal> {
        self.transaction_ended(connection)
    }

    fn rolled_back(&mut self, connection: &Connection) -> Result<(), Fatal> {
        self.follow_changes(connection)?;
        self.transaction_ended(connection)
    }

    fn rolled_back_to(&mut self, connection: &Connection, _: usize) -> Result<(), Fatal> {
        self.follow_changes(connection)
    }
}

fn has_statistics(connection: &Connection) -> Result<bool, Fatal> {
    let sql = "SELECT 1 FROM sqlite_schema WHERE name IN ('sqlite_stat1', 'sqlite_stat4') LIMIT 1";
    let found = connection
        .query_integer(sql)
        .map_err(|error| Fatal::sqlite("looking for statistics", &error))?;
    Ok(found.is_some())
}

//! All that differs between feature levels in how statements are applied. What else a level
//! allows is in `src/base/command/features.rs`.
//!
//! A released level never changes, because old logs and backups are replayed by it. The logs that
//! released programs have recorded in `tests/fixtures/releases/` guard that.

use ferrolite_base::command::FeatureLevel;
use ferrolite_base::sys::mutant::mutant;

/// The last level whose writes have the results of SQLite 3.54.1.
pub(crate) const LAST_OF_OLD_SQLITE: FeatureLevel = FeatureLevel::NINTH;

/// The rules of one level. A connection is opened anew when the level rises.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub level: FeatureLevel,
    /// Scheduled maintenance counts as a change of data, and so causes a new backup.
    pub counts_maintenance: bool,
    /// Writes may call the functions of `builtins`.
    pub has_builtins: bool,
    /// The disk limit counts occupied pages, so the page cache may have any size.
    pub counts_occupied_pages: bool,
    /// The leader alone decides whether a transaction commits. Its reads are left out of the log,
    /// so they leave no trace, and a session has SQLite's counters.
    pub leader_decides: bool,
    /// The steps of every statement are counted, and a long one can be cancelled.
    pub cancels_statements: bool,
    /// New rowids respect reservations.
    pub reserves_rowids: bool,
    /// The error of a load names its line, and a ROLLBACK at its end is an error.
    pub explains_scripts: bool,
    /// A session cannot leave temporary objects that would be missed silently.
    pub refuses_leftovers: bool,
    /// A transaction may drop a parent table and create it again.
    pub allows_rebuilds: bool,

    /// SQLite is asked what a statement has done (`statement`). Before, undo, counters, captured
    /// changes and the release of an idempotency key relied on guesses (`legacy::statement`).
    pub knows_effects: bool,
    /// Nothing that the connection or the node remembers shows in a result: the schema is reloaded
    /// after DDL, a cached statement is used only as it was compiled, statements are numbered by
    /// their position, and what describes the node is neither written nor stored.
    pub is_reproducible: bool,
    /// A logged commit has no budget, and is applied whole or not at all.
    pub commits_whole: bool,
    /// A batch keeps its temporary objects and counters after an error that rolls back.
    pub continues_batches: bool,
    /// The COMMIT of a rebuild compares the violations of foreign keys, and not their number.
    pub compares_violations: bool,
    /// Requests may have temporary objects too.
    pub has_temporary_in_requests: bool,
    /// These can be cancelled too: the queries that we or virtual tables run for a statement, a
    /// call of a slow function, and a long run of short statements.
    pub cancels_all_work: bool,
    /// As in SQLite, a view may get a trigger before its tables exist.
    pub accepts_early_triggers: bool,
    /// The error of one savepoint too many says that BEGIN counts as one.
    pub explains_savepoint_limit: bool,

    /// The result digest covers the written values, and a logged commit has the hash of its rows.
    pub digests_values: bool,
    /// Each transaction behaves as on a new connection (`schema`).
    pub resets_connection: bool,
    /// Writes may call the second set of `builtins`.
    pub has_second_builtins: bool,
    /// FTS5's `secure-delete` does not corrupt the index.
    pub corrects_secure_delete: bool,
    /// A large transaction commits only when the leader has found room for it (`large`).
    pub asks_for_space: bool,
    /// From level 7 on, so does a marked one (`marks`), and one with a large journal.
    pub has_marks: bool,
    /// `EXPLAIN ALTER TABLE` may compile the checks that `ALTER TABLE` itself may.
    pub explains_alterations: bool,
    /// `ALTER TABLE` does not return the columns of the queries with which SQLite checks it.
    pub hides_checks: bool,
    /// A skipped entry records how many of its statements were committed before.
    pub records_kept_statements: bool,
    /// `INSERT ... SELECT` does not take the name of a column for a string to fill it with.
    pub refuses_copied_names: bool,

    /// `INSERT ... SELECT` may fill a column with its own name, as in SQLite, but raises an alarm.
    pub reports_copied_names: bool,
    /// Bound values can choose a partial index, or an index for the prefix of a pattern.
    pub plans_with_values: bool,
    /// The scheduled `PRAGMA optimize` preserves the statistics of ANALYZE.
    pub preserves_statistics: bool,
    /// A CREATE or DROP that finds nothing to do is not a change of the schema.
    pub detects_no_ops: bool,
    /// A savepoint after a write to FTS3 or FTS4 does not count as a change of its options.
    pub ignores_flushes: bool,
    /// A value that has left a window leaves no trace in its variance.
    pub has_exact_variance: bool,

    /// An open savepoint takes little memory, so a session may have any number.
    pub has_light_savepoints: bool,
    /// A client that sets a table's counter in `sqlite_sequence` also ends its reserved rowids.
    pub resets_sequences: bool,
    /// In a strict request, a placeholder without a value is an error.
    pub checks_placeholders: bool,
    /// A load may insert children before their parents (`request::postponed_keys`).
    pub postpones_keys: bool,

    /// Placeholders and positional values must match, in every request (`bind::Checks::All`).
    pub binds_exactly: bool,
    /// `last_insert_id` and `rows_affected` never repeat those of an earlier statement.
    pub has_own_counters: bool,
    /// Any error ends the transaction that its request has begun, so no COMMIT keeps a part.
    pub errors_end_transactions: bool,
    /// A strict request that was rolled back leaves its idempotency key unused.
    pub releases_key_after_rollback: bool,
    /// A request may have a `ResponseLimit`, so its progress records how much of that is used.
    pub limits_responses: bool,
    /// A request's DROP TABLE changes no rows of other tables (`request::dropped_parents`).
    pub protects_children: bool,
    /// The SQL of a load is one transaction (`request::whole_load`).
    pub loads_whole: bool,
    /// In a transaction that its client has not asked for, `PRAGMA foreign_keys` has an effect.
    pub switches_keys_in_added_transactions: bool,
    /// No temporary trigger, and no row of a temporary table, ends with its entry in silence.
    pub protects_temporary: bool,
    /// A request that is no transaction can stop at its first error (`strict::is_stopping`).
    pub stops_at_errors: bool,
    /// The names of columns and the texts of errors count as a part of an entry's results.
    pub counts_descriptions: bool,
    /// A tool's rebuild may copy rows that had no parent before (`session::copy_rows`).
    pub copies_orphans: bool,
    /// A pattern of REGEXP may begin with a map of characters.
    pub maps_characters: bool,
    /// A rollback to a savepoint also drops the pending rows of a full-text table made since.
    pub rolls_back_new_tables: bool,
}

impl Rules {
    pub fn of(level: FeatureLevel) -> Rules {
        let fourth = level >= FeatureLevel::FOURTH;
        let fifth = level >= FeatureLevel::FIFTH && !mutant!("effects_are_guessed");
        let sixth = level >= FeatureLevel::SIXTH;
        let seventh = level >= FeatureLevel::SEVENTH;
        let eighth = level >= FeatureLevel::EIGHTH;
        let resets = !mutant!("connection_remembers") && !mutant!("changes_are_unchecked");
        // It relies on the resets to apply DDL alone.
        let ninth = level >= FeatureLevel::NINTH && resets;
        Rules {
            level,
            counts_maintenance: !seventh,
            has_builtins: fourth,
            counts_occupied_pages: fourth,
            leader_decides: fourth,
            cancels_statements: fourth,
            reserves_rowids: fourth,
            explains_scripts: fourth,
            refuses_leftovers: fourth,
            allows_rebuilds: fourth,
            knows_effects: fifth,
            is_reproducible: fifth,
            commits_whole: fifth,
            continues_batches: fifth,
            compares_violations: fifth,
            has_temporary_in_requests: fifth,
            cancels_all_work: fifth,
            accepts_early_triggers: fifth,
            explains_savepoint_limit: fifth,
            digests_values: sixth && !mutant!("changes_are_unchecked"),
            resets_connection: sixth && resets,
            has_second_builtins: sixth,
            corrects_secure_delete: sixth && !mutant!("secure_delete_corrupts"),
            asks_for_space: sixth,
            has_marks: seventh,
            explains_alterations: sixth,
            hides_checks: sixth,
            records_kept_statements: sixth,
            refuses_copied_names: sixth && !seventh,
            reports_copied_names: seventh,
            plans_with_values: seventh,
            preserves_statistics: seventh,
            detects_no_ops: seventh,
            ignores_flushes: seventh,
            has_exact_variance: seventh,
            has_light_savepoints: eighth,
            resets_sequences: eighth,
            checks_placeholders: eighth,
            postpones_keys: eighth,
            binds_exactly: ninth,
            counts_descriptions: ninth,
            has_own_counters: ninth,
            errors_end_transactions: ninth,
            releases_key_after_rollback: ninth,
            limits_responses: ninth,
            protects_children: ninth,
            loads_whole: ninth,
            switches_keys_in_added_transactions: ninth,
            protects_temporary: ninth,
            stops_at_errors: ninth,
            copies_orphans: ninth,
            maps_characters: ninth,
            rolls_back_new_tables: ninth,
        }
    }
}

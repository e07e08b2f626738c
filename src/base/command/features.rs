//! What each feature level allows, by name. The table of how statements are applied is
//! `src/sql/apply/rules.rs`. Only these two tables and the codecs may name a level by its ordinal.
//!
//! A row of a released level never changes: older nodes and stored data rely on it.

use super::FeatureLevel;

/// Each row becomes a method that is true from its level on.
macro_rules! features {
    ($($(#[$doc:meta])+ $name:ident: $since:ident,)+) => {
        impl FeatureLevel {
            $($(#[$doc])+
            #[inline]
            pub fn $name(self) -> bool {
                self >= FeatureLevel::$since
            })+
        }
    };
}

features! {
    /// The settings are in the log. Before, each node applies entries by its own flags.
    logs_settings: SECOND,
    /// The time of entries follows a clock that was set back.
    lets_time_go_back: SECOND,
    /// The change stream remembers what a receiver that is gone has got.
    pauses_delivery: SECOND,
    /// A recovery leaves out the log indexes that lost writes may have had.
    skips_lost_indexes: SECOND,

    /// The leader alone validates a transaction, by digests that cover only the data.
    validates_on_leader: FOURTH,
    /// A transaction can insert with reserved rowids, and so without the write lock.
    has_concurrent_transactions: FOURTH,
    /// The leader logs whether a long statement commits, so a write can be cancelled.
    logs_decisions: FOURTH,
    /// A transaction that waits for the write lock renews its lease.
    renews_lock_waits: FOURTH,
    /// The holder of the write lock learns how long writes can wait, and can insist.
    reports_waiting_writes: FOURTH,
    /// The leader runs the reads that a replica cannot.
    delegates_reads: FOURTH,
    /// A session can run statements without keeping their rows.
    ignores_rows: FOURTH,
    /// A user who may only write gets a fresh snapshot for a transaction.
    permits_writers_to_begin: FOURTH,
    /// SQL of any size can be loaded.
    stages_scripts: FOURTH,
    /// Idempotency keys have their index on disk, and their budget is a setting.
    has_key_budget: FOURTH,

    /// The index of the last change covers commits whose outcome is unknown.
    records_all_changes: FIFTH,
    /// An entry has its client's grants, and the owner of its idempotency key.
    logs_senders: FIFTH,
    /// Only the leader needs a client's password.
    withholds_passwords: FIFTH,
    /// The leader serves reservations from a larger one.
    caches_rowids: FIFTH,
    /// The leader keeps the locks of hot statements for all nodes.
    shares_statement_locks: FIFTH,
    /// A replica tells the leader that the others have outvoted it.
    reports_outvoting: FIFTH,

    /// The result digest also covers what was written before it began anew.
    chains_digests: SIXTH,
    /// A read index comes with the leader's digest, which the follower must match.
    stamps_reads: SIXTH,
    /// A voter tells the leader its free disk space.
    reports_space: SIXTH,
    /// The space for a VACUUM is checked when it is applied.
    checks_space_when_applying: SIXTH,
    /// A barrier with a request id fetches that request's result, and stores none.
    looks_up_by_barrier: SIXTH,
    /// An idempotency key can have a short lifetime.
    has_short_lived_keys: SIXTH,
    /// The holder of the write lock can yield it, and keeps its rowids.
    yields_write_lock: SIXTH,
    /// The leader can validate a read that is larger than a result.
    validates_large_reads: SIXTH,
    /// A load carries the list of lost log indexes over.
    loads_keep_lost_indexes: SIXTH,

    /// Any write can be marked, so that it waits for a decision on disk space.
    marks_writes: SEVENTH,
    /// A reservation from the cache does not wait for a quorum.
    reserves_at_once: SEVENTH,
    /// Request ids expire without further writes, and a barrier removes them.
    trims_ids_when_idle: SEVENTH,
    /// Edge replicas can send writes, and a load carries their streams over.
    has_outboxes: SEVENTH,
    /// The leader knows `Call::ForceRemove`.
    removes_by_force: SEVENTH,

    /// The DROP TABLE of a request changes no rows of other tables.
    protects_children: NINTH,
    /// The time zone is a setting.
    has_time_zone: NINTH,
    /// No idempotency key is evicted. A write that would exceed their limit is refused.
    keeps_all_keys: NINTH,
    /// The verdict of a transaction of the native API is short-lived, unless its client has a key.
    has_short_lived_verdicts: NINTH,
    /// Replicas refuse a string such as `x'48'` beside a BLOB column, so it can be text elsewhere.
    keeps_strings_as_text: NINTH,
    /// A request can have a `ResponseLimit`.
    logs_response_limits: NINTH,
    /// Grants can limit what `RETURNING` shows to a user with the permission `execute`.
    guards_returning: NINTH,
    /// A request or COMMIT fails if it would discard a temporary trigger or temporary rows.
    protects_temporary: NINTH,
    /// A request that is no transaction can stop at its first error.
    stops_at_errors: NINTH,
}

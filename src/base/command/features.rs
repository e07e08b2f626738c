//! What each feature level allows, by name. The table of how statements are applied is
//! `src/sql/apply/rules.rs`. Only these two tables and the codecs may name a level by its ordinal.
//!
//! A row of a released level never changes. Up to [`FeatureLevel::SERVED_MIN`], it stays only if
//! replay, recovery or reads at an old level ask for it.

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
    /// A recovery leaves out the log indexes that lost writes may have had.
    skips_lost_indexes: SECOND,

    /// The leader logs whether a long statement commits, so a write can be cancelled.
    logs_decisions: FOURTH,
    /// Idempotency keys have their index on disk, and their budget is a setting.
    has_key_budget: FOURTH,

    /// The index of the last change covers commits whose outcome is unknown.
    records_all_changes: FIFTH,

    /// The result digest also covers what was written before it began anew.
    chains_digests: SIXTH,
    /// A read index comes with the leader's digest, which the follower must match.
    stamps_reads: SIXTH,
    /// An idempotency key can have a short lifetime.
    has_short_lived_keys: SIXTH,
    /// A load carries the list of lost log indexes over.
    loads_keep_lost_indexes: SIXTH,

    /// Any write can be marked, so that it waits for a decision on disk space.
    marks_writes: SEVENTH,
    /// Request ids expire without further writes, and a barrier removes them.
    trims_ids_when_idle: SEVENTH,
    /// Edge replicas can send writes, and a load carries their streams over.
    has_outboxes: SEVENTH,

    /// The time zone is a setting.
    has_time_zone: NINTH,
    /// No idempotency key is evicted. A write that would exceed their limit is refused.
    keeps_all_keys: NINTH,

    /// Writes and indexes have the results of the linked SQLite, and not those of 3.54.1.
    has_newest_sqlite: TENTH,
}

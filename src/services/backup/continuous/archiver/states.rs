//! The named states of the leader's archiver. Their transitions do no I/O.

/// Whether the entries that are sent now can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chain {
    /// The newest base backup leads to them.
    Whole,
    /// They need another base backup.
    Broken,
}

impl Chain {
    /// A new leader has looked at the destination. After a change of keys, a restore of the newest
    /// state must not need the old ones.
    pub fn resumed(has_log_end: bool, has_other_keys: bool) -> Chain {
        if has_log_end && !has_other_keys { Chain::Whole } else { Chain::Broken }
    }

    /// A base is complete. If the log has broken off meanwhile, it does not lead to what follows.
    pub fn after_base(has_log_end: bool) -> Chain {
        Chain::resumed(has_log_end, false)
    }

    pub fn is_broken(self) -> bool {
        self == Chain::Broken
    }
}

/// Whether the destination shows this history beside that of a clone. A restore would take a
/// history that stands alone without asking.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Visibility {
    #[default]
    Shown,
    /// It is hidden, and an entry that tells it from the other one is on its way.
    AwaitsEntry,
    /// That has not helped, because the other history has no log at that entry.
    AwaitsBase,
}

/// What the leader does so that a restore finds both histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForkStep {
    LogEntry,
    MakeBase,
    /// The other leader lists all bases, but only the newest segments.
    Announce,
    Wait,
}

impl Visibility {
    /// An audit has found another history. `is_hidden`: the destination shows only that one.
    pub fn after_audit(self, is_hidden: bool) -> (Visibility, ForkStep) {
        match (self, is_hidden) {
            (_, false) => (Visibility::Shown, ForkStep::Announce),
            (Visibility::Shown, true) => (Visibility::AwaitsEntry, ForkStep::LogEntry),
            (Visibility::AwaitsEntry, true) => (Visibility::AwaitsBase, ForkStep::MakeBase),
            (Visibility::AwaitsBase, true) => (Visibility::AwaitsBase, ForkStep::Wait),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ForkStep::{Announce, LogEntry, MakeBase, Wait};
    use super::*;

    #[test]
    fn a_hidden_history_logs_one_entry_and_then_makes_one_base() {
        let mut visibility = Visibility::default();
        let steps = [true, true, true, false, true].map(|is_hidden| {
            let step;
            (visibility, step) = visibility.after_audit(is_hidden);
            step
        });
        assert_eq!(steps, [LogEntry, MakeBase, Wait, Announce, LogEntry]);
    }
}

//! Applies `-transaction-mode`, or a user's own mode, to the statement that opens a transaction.
//!
//! The mode says when a transaction takes the cluster's write lock: `Immediate` at its first
//! statement, `Deferred` at its first write, and `Concurrent` normally never.

use super::Session;
use ferrolite_base::auth::Callers;
use ferrolite_base::config::TransactionMode;
use ferrolite_sql::language::tokens::Tokens;
use ferrolite_sql::session::kind::{Control, Mode};

impl Session {
    /// The mode of the transaction that `sql` opens. `opener` is its BEGIN or SAVEPOINT.
    pub(super) fn mode_of(&self, opener: &Control, sql: &str, callers: &Callers) -> Mode {
        let written = if let Control::Begin(mode) = opener { *mode } else { Mode::Deferred };
        self.setting(callers).map_or(written, |setting| resolve(setting, written, sql))
    }

    /// `None`: neither the flag nor the user's mode applies to this session.
    pub(super) fn setting(&self, callers: &Callers) -> Option<TransactionMode> {
        let node = self.coordinator.replica.node().ok().filter(|_| self.uses_transaction_mode)?;
        let of_node = || *node.shared().transaction_mode.lock();
        Some(self.access.transaction_mode(callers).unwrap_or_else(of_node))
    }
}

/// Combines the setting with the mode `written` in `sql`. CONCURRENT, EXCLUSIVE and READONLY win.
fn resolve(setting: TransactionMode, written: Mode, sql: &str) -> Mode {
    // The parser's `Mode` does not tell EXCLUSIVE from IMMEDIATE, nor READONLY from DEFERRED.
    let is_begin_with = |word| {
        let has = |word| Tokens::new(sql).any(|token| token.is(word));
        has(word) && has("begin")
    };
    match (setting, written) {
        (TransactionMode::Standard, _) | (_, Mode::Concurrent) => written,
        (_, Mode::Deferred) if is_begin_with("readonly") => written,
        (_, Mode::Immediate) if is_begin_with("exclusive") => written,
        (TransactionMode::Exclusive, _) => Mode::Immediate,
        (TransactionMode::Concurrent, _) => Mode::Concurrent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Mode::{Concurrent, Deferred, Immediate};
    use ferrolite_sql::session::kind::Kind;

    #[test]
    fn the_setting_decides_what_the_statement_leaves_open() {
        for (sql, standard, concurrent, exclusive) in [
            ("BEGIN", Deferred, Concurrent, Immediate),
            ("begin deferred transaction; -- readonly", Deferred, Concurrent, Immediate),
            ("SAVEPOINT a", Deferred, Concurrent, Immediate),
            ("SAVEPOINT readonly", Deferred, Concurrent, Immediate),
            ("BEGIN /* exclusive */ IMMEDIATE", Immediate, Concurrent, Immediate),
            ("; Begin Exclusive", Immediate, Immediate, Immediate),
            ("BEGIN CONCURRENT", Concurrent, Concurrent, Concurrent),
            ("BEGIN READONLY", Deferred, Deferred, Deferred),
            ("BEGIN TRANSACTION READONLY", Deferred, Deferred, Deferred),
        ] {
            let written = match Kind::of(sql) {
                Kind::Control(Control::Begin(mode)) => mode,
                _ => Deferred,
            };
            for (setting, expected) in [
                (TransactionMode::Standard, standard),
                (TransactionMode::Concurrent, concurrent),
                (TransactionMode::Exclusive, exclusive),
            ] {
                assert_eq!(resolve(setting, written, sql), expected, "{sql}, {setting:?}");
            }
        }
    }
}

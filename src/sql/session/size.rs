//! The limit on the statements of an open transaction, which must fit into one log entry.
//!
//! `overlays` checks it before each statement, on the transaction's node alone. The leader and the
//! replicas accept what that node sends, whatever their own memory budgets are.

use ferrolite_base::command::{Code, SqlError, Statement};
use ferrolite_base::sys::budget;

const MIB_MIN: usize = 12;
const MIB_MAX: usize = 128;
/// A node holds up to three copies of a commit, which together may take half of its memory budget.
const BUDGET_PER_BYTE: usize = 6;

#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    bytes: usize,
}

impl Size {
    pub fn with(self, step: &Statement) -> Size {
        Size { bytes: self.bytes + entry_bytes(step) }
    }

    pub fn check(self) -> Result<(), SqlError> {
        let mib = ((budget::get().total_bytes / BUDGET_PER_BYTE) >> 20).clamp(MIB_MIN, MIB_MAX);
        if self.bytes <= mib << 20 {
            return Ok(());
        }
        let other_remedy = if mib < MIB_MAX { ", or raise -memory-budget" } else { "" };
        Err(exceeded(&format!("{mib} MiB of SQL and parameters"), other_remedy))
    }
}

/// Whether a node of any release has rolled a transaction back because of this limit.
pub fn is_exceeded(error: &str) -> bool {
    error.contains("rolled back: it is over the limit of")
}

fn exceeded(limit: &str, other_remedy: &str) -> SqlError {
    let remedy = format!("split it into smaller transactions{other_remedy}");
    SqlError::new(Code::FULL, format!("it is over the limit of {limit} ({remedy})"))
}

/// The approximate size of a statement in a log entry.
pub(super) fn entry_bytes(step: &Statement) -> usize {
    let name = |name: &Option<String>| name.as_ref().map_or(0, String::len);
    let parameters = step.parameters.iter().map(|p| 9 + name(&p.name) + p.value.bytes());
    25 + step.sql.len() + parameters.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_budget_sets_the_limit() {
        assert_eq!([32, 33].map(|mib| Size { bytes: mib << 20 }.check().is_ok()), [true, false]);
    }

    #[test]
    fn the_error_is_recognised_by_its_text() {
        use crate::session::overlays;
        let error = overlays::rolled_back(Code::FULL, &exceeded("1 MiB", "").message).message;
        assert!(is_exceeded(&error), "{error}");
        let cause = overlays::without_rollback(&error);
        assert!(cause.starts_with("the transaction is over the limit of 1 MiB"), "{cause}");
    }
}

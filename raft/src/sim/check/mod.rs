//! One module for each property that is checked. The checkers observe the simulation from outside
//! and keep their own simple records, so that they do not share a bug with the code.

pub(super) mod changes;
pub(super) mod election;
pub(super) mod history;
pub(super) mod lease;
pub(super) mod linear;
pub(super) mod liveness;
pub(super) mod log_matching;
pub(super) mod membership;
pub(super) mod memory;
pub(super) mod monotonic;
pub(super) mod promises;
pub(super) mod reads;
pub(super) mod shadow;

use std::fmt;

/// A property that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the property, or "assertion" for a failed assertion in the code.
    pub checker: &'static str,
    /// What was observed.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}

/// Ends the run. The panic is caught in `sim::run`, like failed assertions of the code.
pub(super) fn violated(checker: &'static str, what: String) -> ! {
    std::panic::panic_any(Violation { checker, what })
}

/// The records of all checkers.
#[derive(Default)]
pub(super) struct Checks {
    pub(super) election: election::Election,
    pub(super) history: history::History,
    pub(super) linear: linear::Linear,
    pub(super) log_matching: log_matching::LogMatching,
    pub(super) membership: membership::Memberships,
    pub(super) monotonic: monotonic::Monotonic,
    pub(super) reads: reads::Reads,
}

//! Finds violations in histories and final databases. These are pure functions. The tests of each
//! also have a bad history that must fail.

pub mod append;
pub mod bank;
pub mod copies;
mod cycles;
pub(crate) mod edges;
pub(crate) mod ids;
pub mod once;
pub mod register;
pub(crate) mod serializable;
pub mod session;

use std::fmt::Display;

/// How many violations of one kind are reported in full.
const SHOWN_MAX: usize = 10;

/// The result of one checker.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub property: &'static str,
    /// How many things were checked. If it is 0, the result proves nothing.
    pub checked: u64,
    pub violations: Vec<String>,
    /// How many more violations there are.
    pub not_shown: u64,
    /// Useful information that is not a violation.
    pub notes: Vec<String>,
}

impl Verdict {
    pub fn new(property: &'static str) -> Verdict {
        Verdict { property, checked: 0, violations: Vec::new(), not_shown: 0, notes: Vec::new() }
    }

    pub fn violation(&mut self, text: impl Display) {
        if self.violations.len() < SHOWN_MAX {
            self.violations.push(text.to_string());
        } else {
            self.not_shown += 1;
        }
    }

    pub fn note(&mut self, text: impl Display) {
        self.notes.push(text.to_string());
    }

    pub fn holds(&self) -> bool {
        self.violations.is_empty()
    }
}

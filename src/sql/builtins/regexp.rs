//! The function behind `text REGEXP pattern`.
//!
//! `regex-lite` simulates an automaton, so a match takes at most one unit of work for each state
//! and byte. Its version is pinned: the syntax, the messages and the sizes decide writes.

use super::automaton::Automaton;
use crate::limits::LIKE_PATTERN_BYTES_MAX;
use crate::policy::work;
use crate::sqlite::memory::MemoryCharge;
use crate::sqlite::{Arguments, SqliteError};
use regex_lite::{Regex, RegexBuilder};
use std::cell::OnceCell;

/// What `regex-lite` counts for a state of its automaton.
const STATE_BYTES: usize = 32;
const STATES_MIN: usize = 16;
const STATES_MAX: usize = 8192;
/// A match allocates this much for each state and group, of which the whole pattern is one.
const SLOT_BYTES: usize = 32;
const MEMORY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most work of one call: some seconds in the worst case.
const WORK_MAX: usize = 1 << 30;
/// The most work of a search that cannot be interrupted: some milliseconds.
const SHORT_WORK_MAX: usize = 1 << 20;
const WORK_PER_STEP: usize = 4;

struct Pattern {
    regex: Regex,
    /// An upper bound.
    states: usize,
    /// Built for the first long search.
    automaton: OnceCell<Option<Automaton>>,
    _memory: MemoryCharge,
}

impl Pattern {
    fn compile(pattern: &[u8]) -> Result<Pattern, SqliteError> {
        let invalid = |why: &str| SqliteError::in_sql(&format!("invalid REGEXP pattern: {why}"));
        if pattern.len() > LIKE_PATTERN_BYTES_MAX as usize {
            return Err(invalid(&format!("it is longer than {LIKE_PATTERN_BYTES_MAX} bytes")));
        }
        let pattern = str::from_utf8(pattern).map_err(|_| invalid("it is not UTF-8"))?;
        // The library does not tell the size of an automaton, only whether it fits a limit.
        let mut states = STATES_MIN;
        let regex = loop {
            work::charge(2 * (pattern.len() + states))?;
            match RegexBuilder::new(pattern).size_limit(states * STATE_BYTES).build() {
                Ok(regex) => break regex,
                Err(error) if states == STATES_MAX => return Err(invalid(&error.to_string())),
                Err(_) => states *= 2,
            }
        };
        let slot_bytes = states * regex.captures_len() * SLOT_BYTES;
        if slot_bytes > MEMORY_BYTES_MAX {
            return Err(invalid("it has too many groups: write (?:...) instead of (...)"));
        }
        let mut memory = MemoryCharge::default();
        memory.add(slot_bytes + 3 * states * STATE_BYTES)?;
        Ok(Pattern { regex, states, automaton: OnceCell::new(), _memory: memory })
    }

    /// Charges for the worst case, however soon the search ends. A long search pays as it goes, so
    /// that a deadline or a cancellation can end it.
    fn is_match(
        &self,
        text: &[u8],
        mut charge: impl FnMut(usize) -> Result<(), SqliteError>,
    ) -> Result<bool, SqliteError> {
        let work = text.len() * self.states;
        let text = String::from_utf8_lossy(text);
        let mut unpaid = work / WORK_PER_STEP;
        if work > SHORT_WORK_MAX
            && let Some(automaton) = self.automaton.get_or_init(|| Automaton::of(&self.regex))
        {
            let is_match = automaton.is_match(&text, || {
                let steps = unpaid.min(self.states / WORK_PER_STEP);
                unpaid -= steps;
                charge(steps)
            })?;
            return charge(unpaid).map(|()| is_match);
        }
        charge(unpaid).map(|()| self.regex.is_match(&text))
    }
}

/// `regexp(pattern, text)`: whether the pattern matches anywhere in the text.
pub fn regexp(call: &Arguments<'_>) -> Result<(), SqliteError> {
    let (Some(pattern), Some(text)) = (call.bytes(0), call.bytes(1)) else { return Ok(()) };
    let pattern = call.derived(0, || Pattern::compile(pattern))?;
    let bytes_max = WORK_MAX / pattern.states;
    if text.len() > bytes_max {
        return Err(SqliteError::in_sql(&format!(
            "the text is too long for this REGEXP pattern, which can search {bytes_max} bytes"
        )));
    }
    call.return_integer(pattern.is_match(text, work::charge)?.into());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_search_pays_the_same_total_in_parts_and_ends_when_one_is_refused() {
        let pattern = Pattern::compile(b"a{7000}b|c").unwrap();
        for (text, expected) in [("a".repeat(200), false), ("é".repeat(200) + "cd", true)] {
            let mut parts = Vec::new();
            let found = pattern.is_match(text.as_bytes(), |steps| {
                parts.push(steps);
                Ok(())
            });
            assert_eq!((found.unwrap(), parts.iter().sum()), (expected, text.len() * 2048));
            assert_eq!(parts[..200], [2048; 200]);
        }
        let mut allowed = 0..10;
        let charge = |_| allowed.next().map(drop).ok_or_else(|| SqliteError::in_sql("stop"));
        assert_eq!(pattern.is_match(&[b'a'; 100_000], charge).unwrap_err().text, "stop");
    }
}

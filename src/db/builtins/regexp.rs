//! The function behind `text REGEXP pattern`.
//!
//! `regex-lite` simulates an automaton, so a match takes at most one unit of work for each state
//! and byte. Its version is pinned: the syntax, the messages and the sizes decide writes.

use crate::db::limits::LIKE_PATTERN_BYTES_MAX;
use crate::db::policy::work;
use crate::db::sqlite::memory::Held;
use crate::db::sqlite::{Arguments, SqliteError};
use regex_lite::{Regex, RegexBuilder};

/// What `regex-lite` counts for a state of its automaton.
const STATE_BYTES: usize = 32;
const STATES_MIN: usize = 16;
const STATES_MAX: usize = 8192;
/// A match allocates this much for each state and group, of which the whole pattern is one.
const SLOT_BYTES: usize = 32;
const MEMORY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most work of one call, which cannot be interrupted: some seconds in the worst case.
const WORK_MAX: usize = 1 << 30;
const WORK_PER_STEP: usize = 4;

struct Pattern {
    regex: Regex,
    /// An upper bound.
    states: usize,
    _memory: Held,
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
        let mut memory = Held::default();
        memory.add(slot_bytes + 3 * states * STATE_BYTES)?;
        Ok(Pattern { regex, states, _memory: memory })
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
    work::charge(text.len() * pattern.states / WORK_PER_STEP)?;
    call.return_integer(pattern.regex.is_match(&String::from_utf8_lossy(text)).into());
    Ok(())
}

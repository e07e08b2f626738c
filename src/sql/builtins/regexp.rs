//! The function behind `text REGEXP pattern`.
//!
//! `regex-lite` simulates an automaton, so a match takes at most one unit of work for each state
//! and byte. Its version is pinned: the syntax, the messages and the sizes decide writes.
//!
//! Its classes know only ASCII, because tables of Unicode would differ between releases. From
//! feature level 9 on a client can bring its own: `(*MAP:n)` and `n` pairs of characters before the
//! pattern. Each pair has the start of a range, and the character that stands for it in the text.

use super::automaton::Automaton;
use crate::limits::LIKE_PATTERN_BYTES_MAX;
use crate::policy::work;
use ferrolite_sqlite::memory::MemoryCharge;
use ferrolite_sqlite::{Arguments, SqliteError};
use regex_lite::{Regex, RegexBuilder};
use std::borrow::Cow;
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
const MAP_START: &[u8] = b"(*MAP:";
const MAP_RANGES_MAX: usize = 16_384;

fn invalid(why: &str) -> SqliteError {
    SqliteError::in_sql(&format!("invalid REGEXP pattern: {why}"))
}

/// Splits what follows [`MAP_START`] into the ranges and the pattern.
fn split_map(bytes: &[u8]) -> Option<(Vec<(char, char)>, &str)> {
    let (count, rest) = str::from_utf8(bytes).ok()?.split_once(')')?;
    let count = count.parse::<usize>().ok().filter(|count| *count <= MAP_RANGES_MAX)?;
    let mut rest = rest.chars();
    let map = (0..count).map(|_| Some((rest.next()?, rest.next()?))).collect::<Option<Vec<_>>>()?;
    map.is_sorted_by(|left, right| left.0 < right.0).then_some((map, rest.as_str()))
}

struct Pattern {
    regex: Regex,
    /// An upper bound.
    states: usize,
    /// Built for the first long search.
    automaton: OnceCell<Option<Automaton>>,
    /// The start of each range, in order, and the character that stands for it.
    map: Vec<(char, char)>,
    memory: MemoryCharge,
}

impl Pattern {
    fn compile_with_map(bytes: &[u8]) -> Result<Pattern, SqliteError> {
        work::charge(bytes.len() / WORK_PER_STEP)?;
        let (map, pattern) = split_map(bytes).ok_or_else(|| {
            invalid("(*MAP:n) needs n pairs of characters in ascending order, at most 16384")
        })?;
        let mut compiled = Pattern::compile(pattern.as_bytes())?;
        compiled.memory.add(size_of_val(&map[..]))?;
        compiled.map = map;
        Ok(compiled)
    }

    /// The text as the pattern sees it. Characters below the first range stay as they are.
    fn mapped<'a>(&self, text: &'a [u8]) -> Result<Cow<'a, [u8]>, SqliteError> {
        if self.map.is_empty() {
            return Ok(Cow::Borrowed(text));
        }
        work::charge(text.len())?;
        let stand_in = |it: char| {
            let ranges_below = &self.map[..self.map.partition_point(|range| range.0 <= it)];
            ranges_below.last().map_or(it, |range| range.1)
        };
        let mapped: String = String::from_utf8_lossy(text).chars().map(stand_in).collect();
        Ok(Cow::Owned(mapped.into_bytes()))
    }

    fn compile(pattern: &[u8]) -> Result<Pattern, SqliteError> {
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
        Ok(Pattern { regex, states, automaton: OnceCell::new(), map: Vec::new(), memory })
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
pub fn regexp<const TAKES_MAPS: bool>(call: &Arguments<'_>) -> Result<(), SqliteError> {
    let (Some(pattern), Some(text)) = (call.bytes(0), call.bytes(1)) else { return Ok(()) };
    let pattern = call.derived(0, || match pattern.strip_prefix(MAP_START) {
        Some(rest) if TAKES_MAPS => Pattern::compile_with_map(rest),
        _ => Pattern::compile(pattern),
    })?;
    let bytes_max = WORK_MAX / pattern.states;
    if text.len() > bytes_max {
        return Err(SqliteError::in_sql(&format!(
            "the text is too long for this REGEXP pattern, which can search {bytes_max} bytes"
        )));
    }
    call.return_integer(pattern.is_match(&pattern.mapped(text)?, work::charge)?.into());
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

//! SQL that is too large for one entry: its parts, and the entry that runs them. Pure functions.
//!
//! The text is cut into sections of whole statements. A section is one part ([`super::LoadChunk`]),
//! or several if it is long. Each part begins with the number of lines before its section (u64,
//! little-endian) and whether the section continues in the next part (u8).

use super::{LOAD_CHUNK_BYTES, LoadCommit};

const HEAD_BYTES: usize = 9;

/// Runs the SQL whose parts were stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadScript {
    pub parts: LoadCommit,
    /// As in [`super::Request`], for each section.
    pub vm_steps_max: u64,
}

/// One part, decoded. Its text may end within a character.
pub struct ScriptPart<'a> {
    pub lines_before: u64,
    pub is_continued: bool,
    pub text: &'a [u8],
}

impl ScriptPart<'_> {
    pub const TEXT_BYTES_MAX: usize = LOAD_CHUNK_BYTES - HEAD_BYTES;

    pub fn encode(&self) -> Vec<u8> {
        [&self.lines_before.to_le_bytes()[..], &[u8::from(self.is_continued)], self.text].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<ScriptPart<'_>> {
        let (lines_before, rest) = bytes.split_first_chunk()?;
        let (is_continued, text) = rest.split_first()?;
        let lines_before = u64::from_le_bytes(*lines_before);
        Some(ScriptPart { lines_before, is_continued: *is_continued != 0, text })
    }
}

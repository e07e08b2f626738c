//! Which rows the JSON response to a write can hold: so many bytes, and only text in UTF-8. The
//! limit is logged with the request, so that every replica rolls back the same writes. It belongs
//! to feature level 9, and so does the arithmetic: it must not follow later changes of the encoder.

use super::bytes::Input;
use super::{DecodeError, ValueRef};

/// The limit of the node that has received a request, and the form that its client has asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseLimit {
    pub bytes_max: u64,
    pub associative: bool,
    pub blob_array: bool,
    pub pretty: bool,
    /// Two columns must not have one name.
    pub has_unique_names: bool,
}

/// A line break, and the indentation of a value.
const INDENT_BYTES: usize = 21;

impl ResponseLimit {
    /// JSON of any size.
    pub fn of_any_size() -> ResponseLimit {
        ResponseLimit { bytes_max: u64::MAX, ..ResponseLimit::default() }
    }

    /// About what a value of the column `name` takes as JSON.
    pub fn bytes_of(&self, name: &str, value: ValueRef<'_>) -> u64 {
        let digits = |number: u64| number.checked_ilog10().unwrap_or(0) as usize + 1;
        let indent = if self.pretty { INDENT_BYTES } else { 0 };
        let escaped = |byte: &u8| match byte {
            b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
            0..0x20 | b'<' | b'>' | b'&' => 6,
            _ => 1,
        };
        let own = match value {
            ValueRef::Null => 4,
            ValueRef::Integer(it) => digits(it.unsigned_abs()) + usize::from(it < 0),
            ValueRef::Real(_) => 12,
            ValueRef::Text(text) => 2 + text.iter().map(escaped).sum::<usize>(),
            ValueRef::Blob(bytes) if self.blob_array => {
                2 + bytes.iter().map(|byte| digits((*byte).into()) + 1 + indent).sum::<usize>()
            }
            ValueRef::Blob(bytes) => 2 + bytes.len().div_ceil(3) * 4,
        };
        let key = if self.associative { name.len() + 3 } else { 0 };
        (indent + key + own + 1) as u64
    }

    /// What the brackets of a row take.
    pub fn row_bytes(&self) -> u64 {
        if self.pretty { 2 * INDENT_BYTES as u64 } else { 2 }
    }

    /// The limit u64, and one byte for each flag.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.bytes_max.to_le_bytes());
        let flags = [self.associative, self.blob_array, self.pretty, self.has_unique_names];
        out.extend(flags.map(u8::from));
    }

    pub(super) fn decode(input: &mut Input<'_>) -> Result<ResponseLimit, DecodeError> {
        let bytes_max = input.u64()?;
        let flags: [u8; 4] = input.array()?;
        if let Some(unknown) = flags.into_iter().find(|flag| *flag > 1) {
            return Err(DecodeError::Tag(unknown));
        }
        let [associative, blob_array, pretty, has_unique_names] = flags.map(|flag| flag == 1);
        Ok(ResponseLimit { bytes_max, associative, blob_array, pretty, has_unique_names })
    }
}

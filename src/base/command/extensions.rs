//! Which extensions of SQLite a cluster uses, as plain data and as bytes. Pure functions.
//!
//! Layout (integers little-endian; `len` is a u32): libraries len, each: name len + UTF-8, hash 32
//! bytes; trusted names len, each: len + UTF-8.

use super::DecodeError;
use super::bytes::{Input, encode_bytes, encode_length};
use std::fmt;

/// Bytes of the hash that a person gets to see. They are enough to tell files apart.
const SHOWN_BYTES: usize = 6;
const LIBRARY_BYTES_MIN: usize = 36;
const NAME_BYTES_MIN: usize = 4;

/// A shared library that extends SQLite.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extension {
    /// The name of its file, without a directory.
    pub name: String,
    /// BLAKE3 of its content.
    pub hash: [u8; 32],
}

/// The extensions that all nodes of a cluster use together. With the same set, the same entry of
/// the log gives the same result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extensions {
    /// In the order in which they are loaded, which is that of their names.
    pub libraries: Vec<Extension>,
    /// Functions that may be used in what goes through the log although they are not marked as
    /// deterministic (`-extensions-trust`): in small letters, sorted.
    pub trusted: Vec<String>,
}

impl Extensions {
    pub fn is_empty(&self) -> bool {
        self.libraries.is_empty()
    }

    pub fn trusts(&self, function: &str) -> bool {
        self.trusted.iter().any(|trusted| trusted.eq_ignore_ascii_case(function))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode_into(&mut out);
        out
    }

    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        encode_length(out, self.libraries.len());
        for Extension { name, hash } in &self.libraries {
            encode_bytes(out, name.as_bytes());
            out.extend_from_slice(hash);
        }
        encode_length(out, self.trusted.len());
        self.trusted.iter().for_each(|name| encode_bytes(out, name.as_bytes()));
    }

    /// # Errors
    /// The bytes are not exactly one such set.
    pub fn decode(bytes: &[u8]) -> Result<Extensions, DecodeError> {
        let mut input = Input::new(bytes);
        let extensions = Extensions::decode_from(&mut input)?;
        input.end()?;
        Ok(extensions)
    }

    pub(super) fn decode_from(input: &mut Input<'_>) -> Result<Extensions, DecodeError> {
        let mut extensions = Extensions::default();
        for _ in 0..input.count(LIBRARY_BYTES_MIN)? {
            let name = input.text()?;
            let hash = input.array()?;
            extensions.libraries.push(Extension { name, hash });
        }
        for _ in 0..input.count(NAME_BYTES_MIN)? {
            extensions.trusted.push(input.text()?);
        }
        Ok(extensions)
    }
}

/// Such as `vec0.so (a1b2c3d4e5f6)`.
impl fmt::Display for Extension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, hex::encode(&self.hash[..SHOWN_BYTES]))
    }
}

/// One line for people.
impl fmt::Display for Extensions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("none");
        }
        for (at, library) in self.libraries.iter().enumerate() {
            write!(f, "{}{library}", if at == 0 { "" } else { ", " })?;
        }
        if !self.trusted.is_empty() {
            write!(f, " with -extensions-trust {}", self.trusted.join(","))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_is_decoded_to_the_same_set_and_damaged_bytes_never_panic() {
        let library = |name: &str, byte| Extension { name: name.to_owned(), hash: [byte; 32] };
        let set = Extensions {
            libraries: vec![library("a.so", 1), library("größe.so", 0xab)],
            trusted: vec!["now".to_owned(), "uuid".to_owned()],
        };
        let bytes = set.encode();
        assert_eq!(Extensions::decode(&bytes), Ok(set.clone()));
        for at in 0..bytes.len() {
            assert!(Extensions::decode(&bytes[..at]).is_err());
            for flip in [0x01, 0x80, 0xff] {
                let mut damaged = bytes.clone();
                damaged[at] ^= flip;
                let _ = Extensions::decode(&damaged);
            }
        }
        assert_eq!(
            set.to_string(),
            "a.so (010101010101), größe.so (abababababab) with -extensions-trust now,uuid"
        );
        assert_eq!(Extensions::default().to_string(), "none");
    }
}

//! Files of text that people write, such as a configuration. Editors and shells of Windows put a
//! mark before the text, or write UTF-16.

use encoding_rs::{Encoding, UTF_8};
use std::fs;
use std::io;
use std::path::Path;

/// Reads a whole file.
///
/// # Errors
/// It cannot be read, or its text is damaged. The error never contains a part of it.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&fs::read(path)?)
}

/// Reads text that is UTF-8, or UTF-16 with its mark.
///
/// # Errors
/// The first line that is neither.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, _, is_damaged) = UTF_8.decode(bytes);
    match text.split_once(char::REPLACEMENT_CHARACTER).filter(|_| is_damaged) {
        Some((before, _)) => Err(not_utf8(before.matches('\n').count() as u64 + 1)),
        None => Ok(text.into_owned()),
    }
}

/// The kind of UTF-16 that a text has, if it says so with its first bytes.
pub fn utf16(begin: &[u8]) -> Option<&'static Encoding> {
    Encoding::for_bom(begin).map(|(encoding, _)| encoding).filter(|encoding| *encoding != UTF_8)
}

/// Decodes a valid text that has a byte order mark. Everything else stays, without a copy.
pub fn to_utf8(bytes: Vec<u8>) -> Vec<u8> {
    match Encoding::for_bom(&bytes).map(|_| UTF_8.decode(&bytes)) {
        Some((text, _, false)) => text.into_owned().into_bytes(),
        _ => bytes,
    }
}

/// The error for a line that is not UTF-8.
pub fn not_utf8(line: u64) -> io::Error {
    let text = format!("line {line} is not UTF-8. Save the file as UTF-8");
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_editors_of_windows_is_read() {
        let text = "{\r\n\"password\": \"sécret\"}";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| {
            format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect::<Vec<u8>>()
        };
        for bytes in [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into_bytes(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).expect("valid"), text);
        }
    }

    #[test]
    fn a_damaged_line_is_named_and_not_shown() {
        let error = decode(b"one\n\"s\xe9cret\"\n").expect_err("Latin-1").to_string();
        assert_eq!(error, "line 2 is not UTF-8. Save the file as UTF-8");
    }
}

//! Percent-encoding in URLs.

use hex::FromHex;
use std::borrow::Cow;

/// Encodes every byte except letters, digits, `-._~` and those in `kept`.
pub fn encode(text: &str, kept: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match char::from(byte) {
            c if c.is_ascii_alphanumeric() || "-._~".contains(c) || kept.contains(c) => out.push(c),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

/// Decodes `%` with two hexadecimal digits into a byte, and with `plus_is_space` also `+` into a
/// space.
///
/// # Errors
/// The first `%` without two digits, with up to two bytes that follow it.
pub fn decode(text: &str, plus_is_space: bool) -> Result<Cow<'_, [u8]>, &[u8]> {
    let bytes = text.as_bytes();
    if !bytes.iter().any(|&byte| byte == b'%' || (plus_is_space && byte == b'+')) {
        return Ok(Cow::Borrowed(bytes));
    }
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(&byte) = bytes.get(at) {
        match byte {
            b'+' if plus_is_space => out.push(b' '),
            b'%' => {
                let escape = &bytes[at..bytes.len().min(at + 3)];
                out.extend(<[u8; 1]>::from_hex(&escape[1..]).map_err(|_| escape)?);
                at += 2;
            }
            byte => out.push(byte),
        }
        at += 1;
    }
    Ok(Cow::Owned(out))
}

//! Writes BLOBs as base64 with padding, or as an array of integers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Appends a quoted base64 string.
pub fn write_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    write_encoded(out, bytes, &STANDARD);
}

pub fn write_encoded(out: &mut Vec<u8>, bytes: &[u8], engine: &impl Engine) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let written = engine.encode_slice(bytes, &mut out[start..]);
    out.truncate(start + written.expect("the padded length was reserved"));
    out.push(b'"');
}

/// Appends `[1,2,255]`.
pub fn write_array(out: &mut Vec<u8>, bytes: &[u8]) {
    super::write_array(out, bytes, |out, byte| {
        out.extend_from_slice(itoa::Buffer::new().format(*byte).as_bytes());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_is_base64_or_an_array_of_its_bytes() {
        for (bytes, base64, array) in [
            (&b""[..], "\"\"", "[]"),
            (b"\xff", "\"/w==\"", "[255]"),
            (b"\xff\x00", "\"/wA=\"", "[255,0]"),
            (b"\xde\xad\xbe\xef", "\"3q2+7w==\"", "[222,173,190,239]"),
            (b"abc", "\"YWJj\"", "[97,98,99]"),
        ] {
            let mut out = Vec::new();
            write_base64(&mut out, bytes);
            assert_eq!(out, base64.as_bytes());
            out.clear();
            write_array(&mut out, bytes);
            assert_eq!(out, array.as_bytes());
        }
    }
}

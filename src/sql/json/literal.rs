//! Writes values as SQL literals in JSON strings: `"1"`, `"1.0"`, `"'it''s'"`, `"X'00FF'"`. Nothing
//! is lost, also in programs that know only floats, and a client can put the text into a statement
//! as it is. Text that is not UTF-8 is `"CAST(X'E9' AS TEXT)"`.

use super::{number, text};
use ferrolite_base::command::ValueRef;

/// Appends a value; NULL is the JSON value `null`.
pub fn write_literal(out: &mut Vec<u8>, value: ValueRef<'_>) {
    match value {
        ValueRef::Null => out.extend_from_slice(b"null"),
        ValueRef::Integer(i) => {
            out.push(b'"');
            number::write_i64(out, i);
            out.push(b'"');
        }
        ValueRef::Real(r) => {
            out.push(b'"');
            write_real(out, r);
            out.push(b'"');
        }
        ValueRef::Text(t) => {
            let mut quoted = Vec::with_capacity(t.len() + 2);
            quoted.push(b'\'');
            for part in t.split_inclusive(|byte| *byte == b'\'') {
                quoted.extend_from_slice(part);
                if part.ends_with(b"'") {
                    quoted.push(b'\'');
                }
            }
            quoted.push(b'\'');
            let start = out.len();
            if text::write_text(out, &quoted).is_err() {
                out.truncate(start);
                out.extend_from_slice(b"\"CAST(");
                write_blob(out, t);
                out.extend_from_slice(b" AS TEXT)\"");
            }
        }
        ValueRef::Blob(b) => {
            out.push(b'"');
            write_blob(out, b);
            out.push(b'"');
        }
    }
}

fn write_blob(out: &mut Vec<u8>, bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    out.extend_from_slice(b"X'");
    let digits = |byte: &u8| [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]];
    out.extend(bytes.iter().flat_map(digits));
    out.push(b'\'');
}

/// A real always has a point or an exponent, so that it is not taken for an integer.
fn write_real(out: &mut Vec<u8>, value: f64) {
    if value.is_infinite() {
        return out.extend_from_slice(if value > 0.0 { b"9e999" } else { b"-9e999" });
    }
    let start = out.len();
    number::write_f64(out, value);
    if !out[start..].iter().any(|byte| matches!(byte, b'.' | b'e')) {
        out.extend_from_slice(b".0");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_literal_keeps_the_type_and_all_digits() {
        for (value, written) in [
            (ValueRef::Null, "null"),
            (ValueRef::Integer(i64::MIN), "\"-9223372036854775808\""),
            (ValueRef::Real(1.0), "\"1.0\""),
            (ValueRef::Real(1e300), "\"1e+300\""),
            (ValueRef::Real(f64::NEG_INFINITY), "\"-9e999\""),
            (ValueRef::Text(b"it's \"x\""), r#""'it''s \"x\"'""#),
            (ValueRef::Text(b""), "\"''\""),
            (ValueRef::Text(b"'"), "\"''''\""),
            (ValueRef::Text(b"'\xe9"), "\"CAST(X'27E9' AS TEXT)\""),
            (ValueRef::Blob(b"\x00\xff"), "\"X'00FF'\""),
        ] {
            let mut out = Vec::new();
            write_literal(&mut out, value);
            assert_eq!(String::from_utf8(out).expect("UTF-8"), written);
        }
    }
}

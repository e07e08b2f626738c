//! Decodes the backslash escapes of PostgreSQL and MySQL, in dumps and in delimited text.

use crate::dump::Engine;

/// Appends what the escape at the start of `rest`, behind its backslash, stands for. Gives its
/// length.
#[inline]
pub fn unescape(engine: Engine, rest: &[u8], out: &mut Vec<u8>) -> usize {
    let code = |digits: &[u8], radix: u32, most: usize| {
        let digits = digits.iter().take(most).map_while(|byte| char::from(*byte).to_digit(radix));
        digits.fold((0, 0), |(value, count), digit| (value * radix + digit, count + 1))
    };
    let byte = match (engine, rest) {
        (_, []) => return 0,
        (_, [b'n', ..]) => b'\n',
        (_, [b'r', ..]) => b'\r',
        (_, [b't', ..]) => b'\t',
        (_, [b'b', ..]) => 8,
        (Engine::Mysql, [b'0', ..]) => 0,
        (Engine::Mysql, [b'Z', ..]) => 26,
        (Engine::Mysql, [wildcard @ (b'%' | b'_'), ..]) => {
            out.push(b'\\');
            *wildcard
        }
        (Engine::Postgres, [b'f', ..]) => 12,
        (Engine::Postgres, [b'v', ..]) => 11,
        (Engine::Postgres, [b'0'..=b'7', ..]) => {
            let (value, count) = code(rest, 8, 3);
            out.push(value as u8);
            return count;
        }
        (Engine::Postgres, [b'x', digit, ..]) if digit.is_ascii_hexdigit() => {
            let (value, count) = code(&rest[1..], 16, 2);
            out.push(value as u8);
            return 1 + count;
        }
        (_, [byte, ..]) => *byte,
    };
    out.push(byte);
    1
}

/// The value of a field that either database has written. `None`: its numeric escapes give no
/// UTF-8.
pub fn decoded(field: &str) -> Option<String> {
    let mut rest = field.as_bytes();
    let mut value = Vec::with_capacity(field.len());
    // A backslash at the very end stands for itself.
    while let Some(at) = memchr::memchr(b'\\', rest).filter(|at| at + 1 < rest.len()) {
        value.extend(&rest[..at]);
        rest = &rest[at + 1..];
        // MySQL writes `\0` also before digits, and PostgreSQL writes no octal escapes.
        let engine = if matches!(rest[0], b'0' | b'Z') { Engine::Mysql } else { Engine::Postgres };
        rest = &rest[unescape(engine, rest, &mut value)..];
    }
    value.extend(rest);
    String::from_utf8(value).ok()
}

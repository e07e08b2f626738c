//! Writes numbers: all digits of an integer, and the shortest text that gives the same float.
//!
//! Floats look like in JavaScript and Go. A float without a fraction looks like an integer. There
//! is an exponent only below 1e-6 and from 1e21 on (`1e-7`, `1e+21`). Negative zero is `-0`.

/// A float with a smaller absolute value has an exponent, except zero.
const PLAIN_MIN: f64 = 1e-6;
/// A float with this or a larger absolute value has an exponent.
const PLAIN_END: f64 = 1e21;
/// Below this, a float without a fraction can be converted into an integer without loss.
const EXACT_INTEGER_END: f64 = 9_007_199_254_740_992.0;

pub fn write_i64(out: &mut Vec<u8>, value: i64) {
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

pub fn write_u64(out: &mut Vec<u8>, value: u64) {
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

/// Appends a float. JSON has no infinite numbers, so that they become the strings `"Infinity"` and
/// `"-Infinity"`. NaN becomes `null`; SQLite never returns NaN, but NULL.
pub fn write_f64(out: &mut Vec<u8>, value: f64) {
    if !value.is_finite() {
        let text: &[u8] = match (value.is_nan(), value > 0.0) {
            (true, _) => b"null",
            (false, true) => b"\"Infinity\"",
            (false, false) => b"\"-Infinity\"",
        };
        return out.extend_from_slice(text);
    }
    let magnitude = value.abs();
    if magnitude < EXACT_INTEGER_END && value.trunc() == value {
        if value == 0.0 && value.is_sign_negative() {
            return out.extend_from_slice(b"-0");
        }
        return write_i64(out, value as i64);
    }
    let mut buffer = zmij::Buffer::new();
    let shortest = buffer.format_finite(value).as_bytes();
    if memchr::memchr(b'e', shortest).is_none() && (PLAIN_MIN..PLAIN_END).contains(&magnitude) {
        return out.extend_from_slice(shortest.strip_suffix(b".0").unwrap_or(shortest));
    }
    Decimal::parse(shortest).write(out, (PLAIN_MIN..PLAIN_END).contains(&magnitude))
}

/// A float has at most 17 significant digits; there is space for a few zeros more.
const DIGITS_MAX: usize = 24;

/// The digits of a float, which is 0.d1d2d3... * 10^point.
struct Decimal {
    negative: bool,
    digits: [u8; DIGITS_MAX],
    len: usize,
    point: i32,
}

impl Decimal {
    /// Reads the text from the library: `[-]ddd[.ddd][e[-]dd]`.
    fn parse(text: &[u8]) -> Self {
        let (negative, text) = text.strip_prefix(b"-").map_or((false, text), |rest| (true, rest));
        let (mantissa, exponent) = match memchr::memchr(b'e', text) {
            Some(at) => (&text[..at], parse_exponent(&text[at + 1..])),
            None => (text, 0),
        };
        let whole_len = memchr::memchr(b'.', mantissa).unwrap_or(mantissa.len());
        let mut decimal = Decimal {
            negative,
            digits: [0; DIGITS_MAX],
            len: 0,
            point: whole_len as i32 + exponent,
        };
        for digit in mantissa.iter().filter(|b| **b != b'.') {
            if decimal.len == 0 && *digit == b'0' {
                decimal.point -= 1;
                continue;
            }
            decimal.digits[decimal.len] = *digit;
            decimal.len += 1;
        }
        while decimal.len > 1 && decimal.digits[decimal.len - 1] == b'0' {
            decimal.len -= 1;
        }
        decimal
    }

    fn write(&self, out: &mut Vec<u8>, plain: bool) {
        let digits = &self.digits[..self.len];
        if self.negative {
            out.push(b'-');
        }
        if !plain {
            out.push(digits[0]);
            if digits.len() > 1 {
                out.push(b'.');
                out.extend_from_slice(&digits[1..]);
            }
            out.extend_from_slice(if self.point > 0 { b"e+" } else { b"e-" });
            return write_u64(out, u64::from((self.point - 1).unsigned_abs()));
        }
        if self.point <= 0 {
            out.extend_from_slice(b"0.");
            out.resize(out.len() + self.point.unsigned_abs() as usize, b'0');
            return out.extend_from_slice(digits);
        }
        let point = self.point as usize;
        if point >= digits.len() {
            out.extend_from_slice(digits);
            return out.resize(out.len() + point - digits.len(), b'0');
        }
        out.extend_from_slice(&digits[..point]);
        out.push(b'.');
        out.extend_from_slice(&digits[point..]);
    }
}

fn parse_exponent(text: &[u8]) -> i32 {
    let (negative, digits) = match text.first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    let magnitude = digits.iter().fold(0, |sum, digit| sum * 10 + i32::from(*digit - b'0'));
    if negative { -magnitude } else { magnitude }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn float(value: f64) -> String {
        let mut out = Vec::new();
        write_f64(&mut out, value);
        String::from_utf8(out).expect("digits are ASCII")
    }

    /// The same rule, written with the standard library.
    fn oracle(value: f64) -> String {
        let magnitude = value.abs();
        if value == 0.0 || (1e-6..1e21).contains(&magnitude) {
            return format!("{value}");
        }
        let text = format!("{value:e}");
        if magnitude >= 1.0 { text.replace('e', "e+") } else { text }
    }

    #[test]
    fn floats_have_the_form_of_javascript() {
        for (value, text) in [
            (1.0, "1"),
            (678.0, "678"),
            (-3.0, "-3"),
            (-0.0, "-0"),
            (0.0, "0"),
            (1e-6, "0.000001"),
            (9.9e-7, "9.9e-7"),
            (1e-7, "1e-7"),
            (2.26e-7, "2.26e-7"),
            (1e20, "100000000000000000000"),
            (123456789012345680000.0, "123456789012345680000"),
            (1e21, "1e+21"),
            (1.5e300, "1.5e+300"),
            (-1.5e300, "-1.5e+300"),
            (f64::MIN_POSITIVE, "2.2250738585072014e-308"),
            (5e-324, "5e-324"),
            (f64::MAX, "1.7976931348623157e+308"),
            (9223372036854775808.0, "9223372036854776000"),
            (1.0 / 3.0, "0.3333333333333333"),
            (0.1 + 0.2, "0.30000000000000004"),
            (123456.789, "123456.789"),
            (2668328433827413.0 / 4.0, "667082108456853.2"),
            (2668328433827415.0 / 4.0, "667082108456853.8"),
            (f64::INFINITY, "\"Infinity\""),
            (f64::NEG_INFINITY, "\"-Infinity\""),
        ] {
            assert_eq!(float(value), text);
        }
    }

    #[test]
    fn random_floats_are_written_like_by_the_standard_library_and_read_back_unchanged() {
        let mut rng = Rng::new(1);
        let mut values: Vec<f64> =
            (-330..310).flat_map(|e| [10f64.powi(e), 1.7 * 10f64.powi(e)]).collect();
        for _ in 0..200_000 {
            let bits = rng.next_u64();
            values.push(f64::from_bits(bits));
            values.push((bits >> 20) as f64 / 1000.0);
            values.push((bits >> 44) as f64 * 1e-12);
        }
        for value in values.into_iter().filter(|v| v.is_finite()) {
            let text = float(value);
            let other = oracle(value);
            if text != other {
                // Two shortest texts are equally close to the number. The one with an even last
                // digit is right, but the standard library takes the larger one.
                let last_digit =
                    |text: &str| text.split('e').next().and_then(|digits| digits.bytes().last());
                assert_eq!(text.len(), other.len(), "{text} {other}");
                assert_eq!(last_digit(&text).map(|digit| digit % 2), Some(0), "{text} {other}");
            }
            assert_eq!(text.parse::<f64>().expect("a number").to_bits(), value.to_bits());
        }
    }

    #[test]
    fn integers_have_all_their_digits() {
        let mut out = Vec::new();
        write_i64(&mut out, i64::MIN);
        out.push(b' ');
        write_i64(&mut out, 9007199254740993);
        out.push(b' ');
        write_u64(&mut out, u64::MAX);
        assert_eq!(out, b"-9223372036854775808 9007199254740993 18446744073709551615");
    }
}

//! Writes texts of columns declared `date`, `datetime` or `timestamp` in the form of RFC 3339,
//! which is the only one that several of rqlite's clients read.
//!
//! A text may have SQLite's forms, with or without an offset. A number is never converted, because
//! nothing tells whether it is a Unix time, a Julian day or a year.

use jiff::civil::Date;

/// Digits of the seconds' fraction that are written: nanoseconds.
const FRACTION_DIGITS_MAX: usize = 9;

/// Appends a text as a time with quotes. `false` if it has none of the known forms.
pub fn write_date_text(out: &mut Vec<u8>, text: &[u8]) -> bool {
    let text = text.strip_suffix(b"Z").unwrap_or(text);
    match parse(text) {
        Some(parsed) => {
            parsed.write(out);
            true
        }
        None => false,
    }
}

/// A date and time with its offset.
struct Parsed<'a> {
    year: u16,
    month: u8,
    day: u8,
    hour: u8,
    minute: u8,
    second: u8,
    /// Digits after the point.
    fraction: &'a [u8],
    /// `+hh:mm`; `None` is UTC.
    offset: Option<&'a [u8]>,
}

impl Parsed<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        let two = |n: u8| [b'0' + n / 10, b'0' + n % 10];
        let [c1, c2] = two((self.year / 100) as u8);
        let [y1, y2] = two((self.year % 100) as u8);
        let [m1, m2] = two(self.month);
        let [d1, d2] = two(self.day);
        let [h1, h2] = two(self.hour);
        let [i1, i2] = two(self.minute);
        let [s1, s2] = two(self.second);
        out.extend_from_slice(&[
            b'"', c1, c2, y1, y2, b'-', m1, m2, b'-', d1, d2, b'T', h1, h2, b':', i1, i2, b':', s1,
            s2,
        ]);
        let kept = &self.fraction[..self.fraction.len().min(FRACTION_DIGITS_MAX)];
        if let Some(last) = kept.iter().rposition(|digit| *digit != b'0') {
            out.push(b'.');
            out.extend_from_slice(&kept[..=last]);
        }
        out.extend_from_slice(self.offset.unwrap_or(b"Z"));
        out.push(b'"');
    }
}

/// `YYYY-MM-DD`, then nothing, or `[ T]H[H]:MM[:SS[.fraction][±hh:mm]]`.
fn parse(text: &[u8]) -> Option<Parsed<'_>> {
    let [y1, y2, y3, y4, b'-', m1, m2, b'-', d1, d2, rest @ ..] = text else { return None };
    let year = u16::from(two_digits(*y1, *y2)?) * 100 + u16::from(two_digits(*y3, *y4)?);
    let month = two_digits(*m1, *m2)?;
    let day = two_digits(*d1, *d2)?;
    Date::new(year as i16, month as i8, day as i8).ok()?;
    let mut parsed =
        Parsed { year, month, day, hour: 0, minute: 0, second: 0, fraction: &[], offset: None };
    let (hour, rest) = match rest {
        [] => return Some(parsed),
        [b' ' | b'T', h1, h2, b':', rest @ ..] => (two_digits(*h1, *h2)?, rest),
        [b' ' | b'T', h, b':', rest @ ..] => (two_digits(b'0', *h)?, rest),
        _ => return None,
    };
    let [i1, i2, rest @ ..] = rest else { return None };
    parsed.minute = two_digits(*i1, *i2)?;
    parsed.hour = hour;
    let rest = match rest {
        [] => rest,
        [b':', s1, s2, rest @ ..] => {
            parsed.second = two_digits(*s1, *s2)?;
            let (fraction, rest) = split_fraction(rest);
            parsed.fraction = fraction;
            rest
        }
        _ => return None,
    };
    parsed.offset = parse_offset(rest)?;
    (parsed.hour < 24 && parsed.minute < 60 && parsed.second < 60).then_some(parsed)
}

/// Splits `.` or `,` with digits from the rest of the text. Without digits the text is not changed,
/// and the caller refuses it.
fn split_fraction(text: &[u8]) -> (&[u8], &[u8]) {
    let [b'.' | b',', rest @ ..] = text else { return (&[], text) };
    let len = rest.iter().take_while(|b| b.is_ascii_digit()).count();
    if len == 0 { (&[], text) } else { rest.split_at(len) }
}

/// The offset at the end of a text. `None` if it is not valid, `Some(None)` for UTC.
fn parse_offset(text: &[u8]) -> Option<Option<&[u8]>> {
    let [b'+' | b'-', h1, h2, b':', m1, m2] = text else { return text.is_empty().then_some(None) };
    let hours = two_digits(*h1, *h2)?;
    let minutes = two_digits(*m1, *m2)?;
    if hours > 23 || minutes > 59 {
        return None;
    }
    Some((hours != 0 || minutes != 0).then_some(text))
}

fn two_digits(tens: u8, ones: u8) -> Option<u8> {
    (tens.is_ascii_digit() && ones.is_ascii_digit()).then(|| (tens - b'0') * 10 + (ones - b'0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: &str) -> Option<String> {
        let mut out = Vec::new();
        let is_date = write_date_text(&mut out, value.as_bytes());
        assert!(is_date || out.is_empty());
        is_date.then(|| String::from_utf8(out).expect("ASCII"))
    }

    #[test]
    fn texts_of_all_known_forms_are_converted() {
        for (stored, shown) in [
            ("2004-02-14", "2004-02-14T00:00:00Z"),
            ("2004-02-14Z", "2004-02-14T00:00:00Z"),
            ("2004-02-14 07:15", "2004-02-14T07:15:00Z"),
            ("2004-02-14T07:15", "2004-02-14T07:15:00Z"),
            ("2004-02-14 07:15:00", "2004-02-14T07:15:00Z"),
            ("2004-02-14T07:15:00Z", "2004-02-14T07:15:00Z"),
            ("2021-10-22 19:39:32.016087", "2021-10-22T19:39:32.016087Z"),
            ("2004-02-14 07:15:00.100", "2004-02-14T07:15:00.1Z"),
            ("2004-02-14 07:15:00.000", "2004-02-14T07:15:00Z"),
            ("2004-02-14 07:15:00.123456789987", "2004-02-14T07:15:00.123456789Z"),
            ("2004-02-14 07:15:00,5", "2004-02-14T07:15:00.5Z"),
            ("2004-02-14 7:15:00", "2004-02-14T07:15:00Z"),
            ("2004-02-14 07:15:00+02:00", "2004-02-14T07:15:00+02:00"),
            ("2004-02-14T07:15:00.25-05:30", "2004-02-14T07:15:00.25-05:30"),
            ("2004-02-14T07:15:00+00:00", "2004-02-14T07:15:00Z"),
            ("2004-02-14T07:15:00-00:00", "2004-02-14T07:15:00Z"),
            ("0000-01-01", "0000-01-01T00:00:00Z"),
            ("2000-02-29", "2000-02-29T00:00:00Z"),
        ] {
            let shown = format!("\"{shown}\"");
            assert_eq!(text(stored), Some(shown), "{stored}");
        }
    }

    #[test]
    fn other_texts_are_not_converted() {
        for stored in [
            "",
            "Z",
            "12:00",
            " 2004-02-14",
            "2004-02-14 ",
            "2004-2-14",
            "2004-02-30",
            "1900-02-29",
            "2004-13-01",
            "2004-00-01",
            "2004-01-00",
            "2004-02-14 24:00:00",
            "2004-02-14 07:60",
            "2004-02-14 07:15:60",
            "2004-02-14 07:15:00.",
            "2004-02-14 07:15:00+0200",
            "2004-02-14 07:15+02:00",
            "2004-02-14 07:15:00ZZ",
            "2004-02-14 07",
            "2004-02-14 07:",
            "2004-02-14 07:5:00",
            "2004-02-14T",
            "20040214",
            "today",
            "2004-02-14 07:15:00+25:00",
            "2004-02-14x07:15",
            "2004-02-14 07:15:0",
            "٢٠٠٤-02-14",
        ] {
            assert_eq!(text(stored), None, "{stored:?}");
        }
    }
}

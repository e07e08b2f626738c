//! Spells times as an existing column does, so that they compare equal to the application's own.

/// What may follow a time in UTC.
const SUFFIXES: [&str; 5] = ["", "Z", "+00:00", " +00:00", " UTC"];
/// The bytes of `2024-01-05 10:00:00`.
const SECONDS_END: usize = 19;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TimeForm {
    separator: u8,
    /// The least digits of a fraction.
    digits: usize,
    /// Whole seconds have a fraction too.
    is_fixed: bool,
    suffix: &'static str,
}

/// Divides a date with a time into the digits of its fraction, and what follows them.
fn parts(time: &[u8]) -> Option<(&[u8], &[u8])> {
    let [_, _, _, _, b'-', _, _, b'-', _, _, b' ' | b'T', _, _, b':', _, _, b':', _, _, rest @ ..] =
        time
    else {
        return None;
    };
    let Some(rest) = rest.strip_prefix(b".") else { return Some((&[], rest)) };
    Some(rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count()))
}

impl TimeForm {
    /// The form of a value of the column. Without one, it is that of SQLite, Django and Rails.
    /// `None`: the value is a number, or has another zone than UTC.
    pub fn of(sample: &str) -> Option<TimeForm> {
        let sample = if sample.is_empty() { "2024-01-05 10:00:00" } else { sample }.as_bytes();
        let (fraction, rest) = parts(sample)?;
        let suffix = SUFFIXES.into_iter().find(|suffix| suffix.as_bytes() == rest)?;
        let is_fixed = fraction.len() == 3 || fraction == b"000000";
        let digits = match suffix {
            _ if is_fixed => fraction.len(),
            // The form of a table that an import has created.
            "+00:00" if sample[10] == b' ' && fraction.len() != 6 => 0,
            _ => 6,
        };
        Some(TimeForm { separator: sample[10], digits, is_fixed, suffix })
    }

    /// Other values than a date with a time in UTC, or without a zone, stay as they are.
    pub fn fit(self, time: &mut Vec<u8>) {
        let Some((fraction, b"" | b"+00:00")) = parts(time) else { return };
        let needed = fraction.iter().rposition(|digit| *digit != b'0').map_or(0, |at| at + 1);
        time[10] = self.separator;
        time.truncate(SECONDS_END + usize::from(needed > 0) + needed);
        if needed > 0 || self.is_fixed {
            time.resize(SECONDS_END + 1 + needed.max(self.digits), b'0');
            time[SECONDS_END] = b'.';
        }
        time.extend_from_slice(self.suffix.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::TimeForm;

    #[test]
    fn a_time_gets_the_form_of_the_sample_and_loses_no_digit() {
        for (sample, time, expected) in [
            ("", " 10:00:00+00:00", " 10:00:00"),
            ("", " 10:00:00.5+00:00", " 10:00:00.500000"),
            ("", " 10:00:00.000000", " 10:00:00"),
            ("2020-01-01 00:00:00.000000", " 10:00:00", " 10:00:00.000000"),
            ("2020-01-01 00:00:00+00:00", " 10:00:00.5+00:00", " 10:00:00.5+00:00"),
            ("2020-01-01T00:00:00.120Z", " 10:00:00+00:00", "T10:00:00.000Z"),
            ("2020-01-01T00:00:00.120Z", " 10:00:00.1234", "T10:00:00.1234Z"),
            ("", " 10:00:00 BC", " 10:00:00 BC"),
        ] {
            let mut time = format!("2024-01-05{time}").into_bytes();
            TimeForm::of(sample).expect(sample).fit(&mut time);
            assert_eq!(String::from_utf8_lossy(&time), format!("2024-01-05{expected}"));
        }
        assert_eq!([TimeForm::of("0"), TimeForm::of("2020-01-01 00:00:00+01:00")], [None, None]);
    }
}

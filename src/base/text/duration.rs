//! Reads and writes durations in Go's text form: `1h30m`, `250ms`, `16.963009139s`. Pure functions.
//!
//! A duration is a signed number of nanoseconds in an `i64`. Clients may send negative durations,
//! and Go has the same range: about 292 years in both directions. All arithmetic is in integers, so
//! that parsing a formatted duration gives exactly the same number.

use std::time::Duration;

const MICROSECOND_NS: u64 = 1_000;
const MILLISECOND_NS: u64 = 1_000_000;
const SECOND_NS: u64 = 1_000_000_000;
const MINUTE_NS: u64 = 60 * SECOND_NS;
const HOUR_NS: u64 = 60 * MINUTE_NS;
const DAY_NS: u64 = 24 * HOUR_NS;

/// Digits of a fraction that are read. A day has 8.64e13 nanoseconds, so that all later digits
/// together add less than one nanosecond.
const FRACTION_DIGITS_MAX: usize = 18;

/// The text is not a duration, or the duration does not fit into 64 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotADuration;

/// Reads a duration and returns its nanoseconds. The text has an optional sign, then `0` or one or
/// more decimal numbers, each with a unit (`ns`, `us`, `µs`, `ms`, `s`, `m`, `h`).
///
/// # Errors
/// See [`NotADuration`].
pub fn parse_ns(text: &str) -> Result<i64, NotADuration> {
    parse_with(text, unit_ns)
}

/// Like [`parse_ns`], with the unit `d` for 24 hours. For flags and configuration files; parameters
/// of the HTTP API refuse it, as rqlite's do.
pub fn parse_setting_ns(text: &str) -> Result<i64, NotADuration> {
    parse_with(text, |unit| if unit == "d" { Some(DAY_NS) } else { unit_ns(unit) })
}

type Units = fn(&str) -> Option<u64>;

fn parse_with(text: &str, units: Units) -> Result<i64, NotADuration> {
    let (negative, mut rest) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(NotADuration);
    }
    // The absolute value of i64::MIN is one more than i64::MAX.
    let limit_ns = i64::MAX as u64 + u64::from(negative);
    let mut total_ns: u64 = 0;
    while !rest.is_empty() {
        let (part_ns, after) = parse_part(rest, units)?;
        total_ns =
            total_ns.checked_add(part_ns).filter(|total| *total <= limit_ns).ok_or(NotADuration)?;
        rest = after;
    }
    Ok(if negative { (total_ns as i64).wrapping_neg() } else { total_ns as i64 })
}

/// Reads one number with its unit. Returns its nanoseconds and the rest of the text.
fn parse_part(text: &str, units: Units) -> Result<(u64, &str), NotADuration> {
    let digits_len = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    let (whole, rest) = text.split_at(digits_len(text));
    let (fraction, rest) = match rest.strip_prefix('.') {
        Some(rest) => rest.split_at(digits_len(rest)),
        None => ("", rest),
    };
    if whole.is_empty() && fraction.is_empty() {
        return Err(NotADuration);
    }
    let unit_len = rest.bytes().take_while(|byte| *byte != b'.' && !byte.is_ascii_digit()).count();
    let (unit, rest) = rest.split_at(unit_len);
    let unit_ns = units(unit).ok_or(NotADuration)?;
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| NotADuration)? };
    let mut part_ns = whole.checked_mul(unit_ns).ok_or(NotADuration)?;
    let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)];
    if !fraction.is_empty() {
        let numerator: u64 = fraction.parse().map_err(|_| NotADuration)?;
        let scale = 10u128.pow(fraction.len() as u32);
        let fraction_ns = u128::from(numerator) * u128::from(unit_ns) / scale;
        part_ns = part_ns.checked_add(fraction_ns as u64).ok_or(NotADuration)?;
    }
    Ok((part_ns, rest))
}

fn unit_ns(unit: &str) -> Option<u64> {
    Some(match unit {
        "ns" => 1,
        // The micro sign and the Greek letter mu look the same, and keyboards have one or the
        // other.
        "us" | "\u{b5}s" | "\u{3bc}s" => MICROSECOND_NS,
        "ms" => MILLISECOND_NS,
        "s" => SECOND_NS,
        "m" => MINUTE_NS,
        "h" => HOUR_NS,
        _ => return None,
    })
}

/// Writes a number of nanoseconds: `0s`, `402ns`, `1.5µs`, `50ms`, `10s`, `1m30s`, `1h0m0s`.
pub fn format_ns(duration_ns: i64) -> String {
    if duration_ns == 0 {
        return "0s".to_string();
    }
    let sign = if duration_ns < 0 { "-" } else { "" };
    let ns = duration_ns.unsigned_abs();
    if ns < SECOND_NS {
        let (unit_ns, unit) = if ns < MICROSECOND_NS {
            (1, "ns")
        } else if ns < MILLISECOND_NS {
            (MICROSECOND_NS, "\u{b5}s")
        } else {
            (MILLISECOND_NS, "ms")
        };
        return format!("{sign}{}{unit}", decimal(ns, unit_ns));
    }
    let hours = ns / HOUR_NS;
    let minutes = ns % HOUR_NS / MINUTE_NS;
    let seconds = decimal(ns % MINUTE_NS, SECOND_NS);
    match (hours, minutes) {
        (0, 0) => format!("{sign}{seconds}s"),
        (0, _) => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{hours}h{minutes}m{seconds}s"),
    }
}

/// Writes a duration like [`format_ns`]. A duration of more than 292 years is written as the
/// longest possible one.
pub fn format(duration: Duration) -> String {
    format_ns(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}

/// Writes a duration as people write a setting: `7d`, `24h`, `90s`, `50ms`.
pub(crate) fn format_setting_ns(duration_ns: i64) -> String {
    let ns = u64::try_from(duration_ns).unwrap_or(0);
    let units = [(DAY_NS, "d"), (HOUR_NS, "h"), (MINUTE_NS, "m"), (SECOND_NS, "s")];
    match units.into_iter().find(|(unit_ns, _)| ns > *unit_ns && ns.is_multiple_of(*unit_ns)) {
        Some((unit_ns, unit)) => format!("{}{unit}", ns / unit_ns),
        None => format_ns(duration_ns),
    }
}

/// `value / unit` (a power of ten) as a decimal number without trailing zeros.
fn decimal(value: u64, unit: u64) -> String {
    let whole = value / unit;
    let fraction = value % unit;
    if fraction == 0 {
        return whole.to_string();
    }
    let width = unit.ilog10() as usize;
    let digits = format!("{fraction:0width$}");
    format!("{whole}.{}", digits.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn formatted_durations_are_parsed_back_to_the_same_number() {
        for (ns, text) in [
            (0, "0s"),
            (1, "1ns"),
            (402, "402ns"),
            (1_500, "1.5µs"),
            (1_000, "1µs"),
            (999_999, "999.999µs"),
            (50_000_000, "50ms"),
            (2_200_000, "2.2ms"),
            (10_000_000_000, "10s"),
            (90_000_000_000, "1m30s"),
            (3_600_000_000_000, "1h0m0s"),
            (16_963_009_139, "16.963009139s"),
            (-90_500_000_000, "-1m30.5s"),
            (86_400_000_000_000, "24h0m0s"),
            (i64::MAX, "2562047h47m16.854775807s"),
            (i64::MIN, "-2562047h47m16.854775808s"),
        ] {
            assert_eq!(format_ns(ns), text);
            assert_eq!(parse_ns(text), Ok(ns), "{text}");
        }
        assert_eq!(format(Duration::from_millis(250)), "250ms");
        assert_eq!(format(Duration::MAX), "2562047h47m16.854775807s");
    }

    #[test]
    fn every_form_that_go_accepts_is_accepted() {
        for (text, ns) in [
            ("0", 0),
            ("-0", 0),
            ("+0", 0),
            ("+5s", 5_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1.5s", 1_500_000_000),
            ("1.s", 1_000_000_000),
            (".5s", 500_000_000),
            ("-2m3.4s", -123_400_000_000),
            ("1us1µs1μs", 3_000),
            ("39h9m14.425s", 140_954_425_000_000),
            ("0.3333333333333333333h", 1_199_999_999_999),
            ("0.9223372036854775807123s", 922_337_203),
            ("-9223372036854775808ns", i64::MIN),
            ("9223372036854775807ns", i64::MAX),
            ("1m1h", 3_660_000_000_000),
        ] {
            assert_eq!(parse_ns(text), Ok(ns), "{text}");
        }
    }

    #[test]
    fn every_form_that_go_refuses_is_refused() {
        for text in [
            "",
            "5",
            "1d",
            "5 s",
            " 5s",
            "5s ",
            "-",
            "+",
            "s",
            ".s",
            "+.s",
            "1.2.3s",
            "--1s",
            "1e3s",
            "0x5s",
            "00",
            "1S",
            "1µ",
            "9223372036854775808ns",
            "-9223372036854775809ns",
            "9223372036854775.808us",
            "2562048h",
            "99999999999999999999s",
            "1h-1m",
            "é",
        ] {
            assert_eq!(parse_ns(text), Err(NotADuration), "{text:?}");
        }
    }

    #[test]
    fn settings_may_have_days() {
        for (text, same) in [("7d", "168h"), ("1.5d", "36h"), ("1d12h", "36h"), ("0", "0")] {
            assert_eq!(parse_setting_ns(text), parse_ns(same), "{text}");
        }
        for text in ["d", "7", "7 d", "7days", "106752d"] {
            assert_eq!(parse_setting_ns(text), Err(NotADuration), "{text}");
        }
        for text in ["7d", "24h", "90s", "1s", "1.5s", "50ms", "0s", "-1s"] {
            assert_eq!(format_setting_ns(parse_setting_ns(text).expect(text)), text);
        }
    }

    #[test]
    fn random_durations_of_every_size_are_parsed_back_to_the_same_number() {
        let mut rng = Rng::new(1);
        for _ in 0..50_000 {
            let shift = rng.below(64);
            let ns = (rng.next_u64() as i64) >> shift;
            assert_eq!(parse_ns(&format_ns(ns)), Ok(ns), "{ns}");
        }
    }

    #[test]
    fn random_text_never_makes_the_parser_panic() {
        let alphabet: Vec<char> = "0159.+-nuµμmsh x\u{10ffff}".chars().collect();
        let mut rng = Rng::new(1);
        for _ in 0..50_000 {
            let len = rng.below(24);
            let text: String = (0..len).map(|_| rng.pick(&alphabet)).collect();
            if let Ok(ns) = parse_ns(&text) {
                assert_eq!(parse_ns(&format_ns(ns)), Ok(ns), "{text}");
            }
        }
    }
}

//! Times as text: RFC 3339 with up to nine digits, and the form of log lines; and the calendar that
//! other modules share. These functions read the time zone of the machine, but never the clock.

use super::zone;
use jiff::civil::{DateTime, Time};
use jiff::{SignedDuration, Span, SpanRelativeTo};
use std::time::{SystemTime, UNIX_EPOCH};

const DATE_BYTES: usize = "2026-07-24".len();
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// What Go prints for a time that was never set.
pub const ZERO: &str = "0001-01-01T00:00:00Z";

/// How many digits an RFC 3339 text has behind the seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Digits {
    /// Whole seconds.
    None,
    /// Up to nine digits, trailing zeros removed.
    Nanos,
}

/// Writes `time` in the time zone of the machine, such as `2026-07-24T11:30:00.25+02:00`.
pub fn rfc3339_local(time: SystemTime, digits: Digits) -> String {
    let (seconds, nanos) = unix(time);
    rfc3339(date_time(seconds, nanos, zone::offset_s(seconds)), digits)
}

/// Writes `time` in the time zone of the machine, in the form of log lines: `2026/07/24 11:30:00`.
pub fn log_local(time: SystemTime) -> String {
    let (seconds, nanos) = unix(time);
    date_time(seconds, nanos, zone::offset_s(seconds)).0.strftime("%Y/%m/%d %H:%M:%S").to_string()
}

/// Writes a time in microseconds since 1970 as UTC, such as `2026-07-24T09:30:00.25Z`.
pub fn utc_us(unix_us: i64) -> String {
    let nanos = unix_us.rem_euclid(1_000_000) as i32 * 1000;
    rfc3339(date_time(unix_us.div_euclid(1_000_000), nanos, 0), Digits::Nanos)
}

/// Reads a time and returns microseconds since 1970: `2026-07-24T11:30:00.25+02:00`. A space may
/// stand for the `T`. Seconds may be missing, and a time without a zone is that of the machine.
/// `None`: it is no time.
pub fn parse_us(text: &str) -> Option<i64> {
    let zone_at = text.get(DATE_BYTES..)?.find(['Z', 'z', '+', '-']);
    let (local, zone) = text.split_at(zone_at.map_or(text.len(), |at| DATE_BYTES + at));
    let (whole, fraction) = local.split_once('.').unwrap_or((local, "0"));
    // The library also reads shorter forms and leap seconds, and ignores a zone in brackets.
    let seconds = match whole.get(DATE_BYTES..)?.len() {
        _ if whole.ends_with(":60") || local.contains('[') => return None,
        6 => ":00",
        9 => "",
        _ => return None,
    };
    let local: DateTime = format!("{whole}{seconds}.{fraction}").parse().ok()?;
    let local_s = seconds_of(local.with().subsec_nanosecond(0).build().ok()?);
    let offset_s = match zone.as_bytes() {
        [] => {
            // The offset belongs to the real time, which is not known before it. Around a change of
            // the clocks, the second lookup is right.
            let guess = zone::offset_s(local_s);
            zone::offset_s(local_s - guess)
        }
        [b'Z' | b'z'] => 0,
        [sign @ (b'+' | b'-'), _, _, b':', _, _] => {
            let offset: Time = zone[1..].parse().ok()?;
            let offset_s = offset.duration_since(Time::midnight()).as_secs();
            if *sign == b'-' { -offset_s } else { offset_s }
        }
        _ => return None,
    };
    Some((local_s - offset_s) * 1_000_000 + i64::from(local.subsec_nanosecond() / 1000))
}

/// Reads how long ago something was, in microseconds: `20m`, `1h30m` or `20 minutes ago`.
pub fn parse_ago_us(text: &str) -> Option<i64> {
    if text.starts_with('+') {
        return None;
    }
    let span: Span = text.trim().parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    duration.as_micros().abs().try_into().ok()
}

fn rfc3339((time, offset_s): (DateTime, i64), digits: Digits) -> String {
    let form = if digits == Digits::Nanos { "%Y-%m-%dT%H:%M:%S%.f" } else { "%Y-%m-%dT%H:%M:%S" };
    let mut out = time.strftime(form).to_string();
    // RFC 3339 has no seconds in the offset. Time zones before 1900 may have them; they are left
    // out, like in Go.
    let offset_min = offset_s / 60;
    if offset_s == 0 {
        out.push('Z');
    } else {
        let sign = if offset_min < 0 { '-' } else { '+' };
        out.push_str(&format!("{sign}{:02}:{:02}", offset_min.abs() / 60, offset_min.abs() % 60));
    }
    out
}

/// Seconds since 1970, and nanoseconds.
fn unix(time: SystemTime) -> (i64, i32) {
    let since = SignedDuration::system_until(UNIX_EPOCH, time).unwrap_or(SignedDuration::MAX);
    (since.as_secs(), since.subsec_nanos())
}

/// What a clock shows that is `offset_s` east of Greenwich, and this offset. The calendar ends with
/// the years -9999 and 9999.
fn date_time(unix_s: i64, nanos: i32, offset_s: i64) -> (DateTime, i64) {
    (EPOCH.saturating_add(SignedDuration::new(unix_s.saturating_add(offset_s), nanos)), offset_s)
}

fn seconds_of(utc: DateTime) -> i64 {
    utc.duration_since(EPOCH).as_secs()
}

/// Writes seconds since 1970 as `20240102T030405Z`.
pub fn compact_utc(unix_s: i64) -> String {
    date_time(unix_s, 0, 0).0.strftime("%Y%m%dT%H%M%SZ").to_string()
}

/// Reads `2024-01-02T03:04:05.678Z` as seconds since 1970. Other time zones are not known.
pub fn parse_utc(text: &str) -> Option<i64> {
    let whole = text.strip_suffix('Z')?.split('.').next()?;
    DateTime::strptime("%Y-%m-%dT%H:%M:%S", whole).ok().map(seconds_of)
}

/// Writes seconds since 1970 in the form of HTTP (RFC 9110 section 5.6.7).
pub fn imf_fixdate(unix_s: u64) -> String {
    date_time(unix_s as i64, 0, 0).0.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string()
}

/// Reads the form of HTTP, `Sun, 06 Nov 1994 08:49:37 GMT`, as seconds since 1970.
pub fn parse_http(text: &str) -> Option<i64> {
    let (_weekday, rest) = text.split_once(',')?;
    DateTime::strptime("%d %b %Y %H:%M:%S GMT", rest.trim()).ok().map(seconds_of)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(seconds: i64, nanos: u32) -> SystemTime {
        let whole = Duration::from_secs(seconds.unsigned_abs());
        let base = if seconds < 0 { UNIX_EPOCH - whole } else { UNIX_EPOCH + whole };
        base + Duration::from_nanos(u64::from(nanos))
    }

    fn utc(time: SystemTime, digits: Digits) -> String {
        let (seconds, nanos) = unix(time);
        rfc3339(date_time(seconds, nanos, 0), digits)
    }

    #[test]
    fn utc_times_have_up_to_nine_digits_and_a_z() {
        for (seconds, nanos, text) in [
            (0, 0, "1970-01-01T00:00:00Z"),
            (1_136_214_245, 0, "2006-01-02T15:04:05Z"),
            (1_136_214_245, 120_000_000, "2006-01-02T15:04:05.12Z"),
            (1_136_214_245, 1, "2006-01-02T15:04:05.000000001Z"),
            (951_782_400, 0, "2000-02-29T00:00:00Z"),
            (4_107_542_399, 0, "2100-02-28T23:59:59Z"),
            (4_107_542_400, 0, "2100-03-01T00:00:00Z"),
            (-1, 999_999_999, "1969-12-31T23:59:59.999999999Z"),
            (-2_208_988_800, 0, "1900-01-01T00:00:00Z"),
            (-62_135_596_800, 0, ZERO),
        ] {
            assert_eq!(utc(at(seconds, nanos), Digits::Nanos), text);
        }
        assert_eq!(utc(at(1, 5), Digits::None), "1970-01-01T00:00:01Z");
    }

    #[test]
    fn what_is_written_can_be_read_back() {
        for unix_us in [0, 1, 951_782_400_000_000, 1_136_214_245_120_000, -62_135_596_800_000_000] {
            assert_eq!(parse_us(&utc_us(unix_us)), Some(unix_us), "{}", utc_us(unix_us));
        }
        let day_us = 1_784_851_200_000_000;
        for text in ["2026-07-24T00:00:00Z", "2026-07-24 00:00Z", "2026-07-24t02:00:00.0+02:00"] {
            assert_eq!(parse_us(text), Some(day_us), "{text}");
        }
        assert!(parse_us("2026-07-24 00:00").is_some());
        for (text, unix_us) in [
            ("1970-01-01T00:00.5z", 500_000),
            ("1969-12-31T23:59:59.999999999Z", -1),
            ("1970-01-01T00:00:00-23:59", 86_340_000_000),
            ("9999-12-31T23:59:59-01:00", 253_402_304_399_000_000),
            ("0000-01-01T00:00Z", -62_167_219_200_000_000),
        ] {
            assert_eq!(parse_us(text), Some(unix_us), "{text}");
        }
        for text in [
            "",
            "2026-07-24",
            "2026-02-30T00:00:00Z",
            "2026-00-10T00:00:00Z",
            "2026-07-24T24:00:00Z",
            "2026-07-24T00:00:00.Z",
            "2026-07-24T00:00:00+2",
            "2026/07/24 00:00:00Z",
            "2026-07-24T0:00:00Z",
            "2026-07-24T00Z",
            "20260724T000000Z",
            "2026-07-24T23:59:60Z",
            "2026-07-24T00:00:00.0123456789Z",
            "2026-07-24T00:00:00.5[CET]",
            "2026-07-24T00:00:00+24:00",
            "2026-07-24T00:00:00Z02:00",
            "ü026-07-24T00:00:00Z",
        ] {
            assert_eq!(parse_us(text), None, "{text}");
        }
    }

    #[test]
    fn other_time_zones_are_written_as_an_offset() {
        for (offset_s, text) in [
            (7_200, "1970-01-01T02:00:00+02:00"),
            (-12_600, "1969-12-31T20:30:00-03:30"),
            (20_700, "1970-01-01T05:45:00+05:45"),
            (0, "1970-01-01T00:00:00Z"),
        ] {
            assert_eq!(rfc3339(date_time(0, 0, offset_s), Digits::Nanos), text);
        }
    }

    #[test]
    fn local_times_have_the_same_form_in_every_time_zone() {
        let text = rfc3339_local(at(1_136_214_245, 0), Digits::Nanos);
        assert!(text.len() == 20 && text.ends_with('Z') || text.len() == 25, "{text}");
        assert_eq!(log_local(at(1_136_214_245, 0)).len(), "2006/01/02 15:04:05".len());
    }
}

//! Dates and times of PostgreSQL and MySQL, in the spelling that SQLite reads and sorts.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};

/// Spells a date whose year comes first, such as `1962/2/18`, `19620218` or `1962-02-18T9:30Z`, as
/// the servers print it. `None`: it is spelled so already, or is no such date.
pub fn in_iso(bytes: &[u8], has_time: bool) -> Option<String> {
    match (bytes, has_time) {
        ([_, _, _, _, b'-', _, _, b'-', _, _], false) => return None,
        (
            [_, _, _, _, b'-', _, _, b'-', _, _, b' ', _, _, b':', _, _, b':', _, .., b'0'..=b'9'],
            true,
        ) => {
            return None;
        }
        _ => {}
    }
    let text = str::from_utf8(bytes).ok()?.trim();
    let (date, time) = text.split_once([' ', 'T']).unwrap_or((text, "0:0"));
    let parts: Vec<&str> = date.split(['-', '/', '.']).collect();
    let (year, month, day) = match parts[..] {
        [year, month, day] if year.len() == 4 => (year, month, day),
        [all] if all.len() == 8 && all.is_ascii() => (&all[..4], &all[4..6], &all[6..]),
        _ => return None,
    };
    let date = Date::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()?;
    let end_of = |text: &str, signs: &str| {
        text.find(|c: char| !c.is_ascii_digit() && !signs.contains(c)).unwrap_or(text.len())
    };
    let (clock, rest) = time.split_at(end_of(time, ":"));
    let (fraction, zone) = rest.split_at(end_of(rest, "."));
    let clock = match clock.split(':').map(|it| it.parse().ok()).collect::<Option<Vec<_>>>()?[..] {
        [hour, minute] if fraction.is_empty() => Time::new(hour, minute, 0, 0).ok()?,
        [hour, minute, second] => Time::new(hour, minute, second, 0).ok()?,
        _ => return None,
    };
    let zone = match zone.trim_start() {
        "Z" | "UTC" | "GMT" => "+00",
        zone if zone.is_empty() || zone.starts_with(['+', '-']) && !zone.contains(' ') => zone,
        _ => return None,
    };
    Some(if has_time { format!("{date} {clock}{fraction}{zone}") } else { date.to_string() })
}

/// Splits `2024-01-05 10:00:00+05:30`, or a time without a date, into local time and offset.
pub fn zoned(bytes: &[u8]) -> Option<(&str, SignedDuration)> {
    let text = str::from_utf8(bytes).ok()?;
    let (local, offset) = text.split_at(text.rfind(['+', '-'])?);
    // The colon may be missing, as in `+0530`.
    let pairs = offset[1..].split(':').flat_map(|part| part.as_bytes().chunks(2));
    let parts = pairs
        .map(|part| str::from_utf8(part).unwrap_or_default())
        .map(|part| part.parse::<u8>().ok().filter(|_| part.len() == 2));
    let mut units = [3600, 60, 1].into_iter();
    let seconds = parts.map(|part| Some(i64::from(part?) * units.next()?)).sum::<Option<i64>>()?;
    let sign = if offset.starts_with('-') { -1 } else { 1 };
    (local.contains(':') && offset.len() > 1)
        .then_some((local.trim_end(), SignedDuration::from_secs(sign * seconds)))
}

/// SQLite reads only offsets with hours and minutes, and only texts of one zone sort by time.
pub fn in_utc(bytes: &[u8]) -> Option<String> {
    let (local, offset) = zoned(bytes)?;
    if offset.is_zero() {
        return Some(format!("{local}+00:00"));
    }
    if !local.contains(' ') {
        let time = local.parse::<Time>().ok()?;
        return Some(format!("{}+00:00", time.wrapping_sub(offset)));
    }
    let utc = local.parse::<DateTime>().ok()?.checked_sub(offset).ok()?;
    (utc.year() > 0).then(|| format!("{} {}+00:00", utc.date(), utc.time()))
}

/// Whether SQLite's date functions read this value, which PostgreSQL or MySQL calls a time.
pub fn is_readable_time(bytes: &[u8]) -> bool {
    let is_in_range = match *bytes {
        [_, _, _, _, b'-', b'0', b'0', ..] | [_, _, _, _, b'-', _, _, b'-', b'0', b'0', ..] => {
            false
        }
        [b'0'..=b'9', _, _, _, b'-', ..] => {
            // Any letter belongs to an era, a named zone or a month.
            bytes.get(7) == Some(&b'-')
                && bytes.len() >= 10
                && !bytes.iter().any(u8::is_ascii_alphabetic)
        }
        [b'0'..=b'2', _, b':', ..] => bytes[..2] <= b"24"[..],
        _ => false,
    };
    let has_offset = || zoned(bytes).is_some_and(|(_, offset)| !offset.is_zero());
    is_in_range && (!has_offset() || in_utc(bytes).is_some())
}

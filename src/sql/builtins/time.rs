//! `convert_zone`, `time_add` and `time_diff`: dates and times as text, exact to the microsecond.
//!
//! A zone is an argument, in the format TZif (RFC 9636). A database of zones in the server would
//! differ between replicas, and between a write and its replay. The version of `jiff` is pinned,
//! because it decides which zones are valid.
//!
//! A text that is no date or time gives NULL. A date moves by whole days, and a time of day wraps
//! at midnight. A skipped or repeated time has the offset from before the change.

use crate::policy::work;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::memory::MemoryCharge;
use ferrolite_sqlite::{Arguments, SqliteError};
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use std::rc::Rc;

const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// Real zones have up to 4 KiB.
const ZONE_BYTES_MAX: usize = 64 * 1024;
/// A transition takes at least 5 bytes in a file, and less than 40 when it is parsed.
const MEMORY_PER_ZONE_BYTE: usize = 8;
const STEPS_PER_CALL: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Date,
    Time,
    Both,
}

/// What a calendar and a clock show, in no particular zone.
#[derive(Clone, Copy)]
struct Reading {
    form: Form,
    /// Since 1970, or since midnight if there is no date.
    microseconds: i64,
}

impl Reading {
    /// Takes `YYYY-MM-DD`, `HH:MM[:SS[.F]]`, or both with a space or `T` between them.
    fn parse(value: ValueRef<'_>) -> Option<Reading> {
        let ValueRef::Text(text) = value else { return None };
        let Some((&[y0, y1, y2, y3, b'-', m0, m1, b'-', d0, d1], rest)) = text.split_first_chunk()
        else {
            return Some(Reading { form: Form::Time, microseconds: time_of_day(text)? });
        };
        let year = number(&[y0, y1, y2, y3])?;
        let month = number(&[m0, m1])?;
        let day = number(&[d0, d1])?;
        let date = Date::new(year as i16, month as i8, day as i8).ok()?;
        let midnight = date.to_datetime(Time::midnight()).duration_since(EPOCH).as_secs() * SECOND;
        match rest {
            [] => Some(Reading { form: Form::Date, microseconds: midnight }),
            [b' ' | b'T', time @ ..] => {
                Some(Reading { form: Form::Both, microseconds: midnight + time_of_day(time)? })
            }
            _ => None,
        }
    }

    /// A date moves by whole days, and a time of day goes round at midnight.
    fn plus(self, microseconds: i64) -> Option<Reading> {
        let microseconds = match self.form {
            Form::Date => self.microseconds.checked_add(microseconds / DAY * DAY)?,
            Form::Time => (self.microseconds + microseconds % DAY).rem_euclid(DAY),
            Form::Both => self.microseconds.checked_add(microseconds)?,
        };
        Some(Reading { microseconds, ..self })
    }

    /// `None` outside of the years 0 to 9999.
    fn civil(self) -> Option<DateTime> {
        let civil = EPOCH.checked_add(SignedDuration::from_micros(self.microseconds)).ok()?;
        (civil.year() >= 0).then_some(civil)
    }

    /// A fraction has six digits or none, so that equal times are equal texts.
    fn text(self) -> Option<String> {
        let it = self.civil()?;
        let date = format!("{:04}-{:02}-{:02}", it.year(), it.month(), it.day());
        let mut time = format!("{:02}:{:02}:{:02}", it.hour(), it.minute(), it.second());
        if it.subsec_nanosecond() != 0 {
            time += &format!(".{:06}", it.subsec_nanosecond() / 1000);
        }
        Some(match self.form {
            Form::Date => date,
            Form::Time => time,
            Form::Both => format!("{date} {time}"),
        })
    }
}

fn number(digits: &[u8]) -> Option<i64> {
    let append =
        |sum, digit: &u8| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0'));
    digits.iter().try_fold(0, append)
}

fn time_of_day(text: &[u8]) -> Option<i64> {
    let (&[h0, h1, b':', m0, m1], rest) = text.split_first_chunk()? else { return None };
    let (second, fraction) = match rest {
        [] => (0, 0),
        [b':', s0, s1] => (number(&[*s0, *s1])?, 0),
        [b':', s0, s1, b'.', digits @ ..] if (1..=9).contains(&digits.len()) => {
            (number(&[*s0, *s1])?, number(digits)? * SECOND / 10_i64.pow(digits.len() as u32))
        }
        _ => return None,
    };
    let hour = number(&[h0, h1])?;
    let minute = number(&[m0, m1])?;
    (hour < 24 && minute < 60 && second < 60)
        .then_some(((hour * 60 + minute) * 60 + second) * SECOND + fraction)
}

struct Zone {
    rules: TimeZone,
    _memory: MemoryCharge,
}

impl Zone {
    /// Parses an argument, once for each statement if it is a constant. `None` for NULL.
    fn of(call: &Arguments<'_>, index: usize) -> Result<Option<Rc<Zone>>, SqliteError> {
        let invalid = || {
            SqliteError::in_sql(
                "convert_zone: a zone must be a blob with the content of a TZif file, such as \
                 /usr/share/zoneinfo/UTC, of at most 64 KiB",
            )
        };
        let bytes = match call.value(index) {
            ValueRef::Null => return Ok(None),
            ValueRef::Blob(bytes) if bytes.len() <= ZONE_BYTES_MAX => bytes,
            _ => return Err(invalid()),
        };
        let parse = || {
            work::charge(bytes.len())?;
            let mut memory = MemoryCharge::default();
            memory.add(bytes.len() * MEMORY_PER_ZONE_BYTE)?;
            Ok(Zone { rules: TimeZone::tzif("", bytes).map_err(|_| invalid())?, _memory: memory })
        };
        call.derived(index, parse).map(Some)
    }
}

/// A time that is skipped or repeated has the offset from before the change.
fn converted(reading: Reading, from: &TimeZone, to: &TimeZone) -> Option<Reading> {
    if reading.form == Form::Time {
        return None;
    }
    let reading = Reading { form: Form::Both, ..reading };
    let (AmbiguousOffset::Unambiguous { offset }
    | AmbiguousOffset::Gap { before: offset, .. }
    | AmbiguousOffset::Fold { before: offset, .. }) =
        from.to_ambiguous_timestamp(reading.civil()?).offset();
    let utc = reading.plus(-i64::from(offset.seconds()) * SECOND)?;
    // A `Timestamp` ends a day before the year 9999 does.
    let instant = Timestamp::from_second(utc.microseconds.div_euclid(SECOND));
    utc.plus(i64::from(to.to_offset(instant.unwrap_or(Timestamp::MAX)).seconds()) * SECOND)
}

fn set_result(call: &Arguments<'_>, reading: Option<Reading>) {
    if let Some(text) = reading.and_then(Reading::text) {
        call.return_text(&text);
    }
}

/// `convert_zone(text, from, to)`: what a clock in `to` shows when one in `from` shows `text`.
pub fn convert_zone(call: &Arguments<'_>) -> Result<(), SqliteError> {
    work::charge(STEPS_PER_CALL)?;
    if let (Some(from), Some(to)) = (Zone::of(call, 1)?, Zone::of(call, 2)?) {
        let reading = Reading::parse(call.value(0));
        set_result(call, reading.and_then(|reading| converted(reading, &from.rules, &to.rules)));
    }
    Ok(())
}

/// `time_add(a, b)`: one is a number of microseconds, the other a date, a time or such a number.
pub fn add(call: &Arguments<'_>) -> Result<(), SqliteError> {
    work::charge(STEPS_PER_CALL)?;
    let duration = |index| match call.value(index) {
        ValueRef::Integer(microseconds) => Some(microseconds),
        ValueRef::Real(microseconds) => Some(libm::round(microseconds) as i64),
        _ => None,
    };
    let moved = |index, by| Reading::parse(call.value(index))?.plus(by);
    match (duration(0), duration(1)) {
        (Some(a), Some(b)) => a.checked_add(b).into_iter().for_each(|sum| call.return_integer(sum)),
        (Some(by), None) => set_result(call, moved(1, by)),
        (None, Some(by)) => set_result(call, moved(0, by)),
        (None, None) => {}
    }
    Ok(())
}

/// `time_diff(a, b)`: the microseconds from `b` to `a`. Both have a date, or neither has.
pub fn difference(call: &Arguments<'_>) -> Result<(), SqliteError> {
    work::charge(STEPS_PER_CALL)?;
    if let (Some(a), Some(b)) = (Reading::parse(call.value(0)), Reading::parse(call.value(1)))
        && (a.form == Form::Time) == (b.form == Form::Time)
    {
        call.return_integer(a.microseconds - b.microseconds);
    }
    Ok(())
}

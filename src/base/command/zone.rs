//! The time zone of a cluster, which SQLite's modifiers `localtime` and `utc` use.
//!
//! The log holds its offsets, because nodes may have different zone files or none. SQLite asks only
//! about the years 1970 to 2038, and maps all others into them.

use super::DecodeError;
use super::bytes::Input;
use crate::text;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::path::Path;
use std::sync::Arc;

const UTC: &str = "UTC";
const ALSO_UTC: &str = "Etc/UTC";
/// Real zones have fewer than 200 changes in SQLite's years.
const PERIODS_MAX: usize = 1024;
/// A name travels in the handshake.
const NAME_CHARS_MAX: usize = 64;

/// A time with one offset. It lasts until the next one begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Period {
    /// Seconds since the Unix epoch.
    since: i32,
    /// Seconds ahead of UTC.
    offset: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zone {
    name: Arc<str>,
    /// In ascending order. Before the first, the offset is 0.
    periods: Arc<[Period]>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "this machine does not know the time zone {0:?}: give a name such as Europe/Berlin, which \
     needs the package tzdata, the path of a zone file, or a POSIX string such as JST-9"
)]
pub struct UnknownZone(String);

impl Default for Zone {
    fn default() -> Zone {
        Zone { name: UTC.into(), periods: Arc::new([]) }
    }
}

impl Zone {
    /// The zone that `TZ` or else `/etc/localtime` gives this process.
    pub fn of_machine() -> Result<Zone, UnknownZone> {
        Zone::named(&text::zone::of_machine())
    }

    /// Takes what the variable `TZ` takes: a name, a path or a POSIX string.
    pub fn named(name: &str) -> Result<Zone, UnknownZone> {
        let name = name.strip_prefix(':').unwrap_or(name);
        if ["", UTC, ALSO_UTC].contains(&name) {
            return Ok(Zone::default());
        }
        let rules = text::zone::rules(name);
        let periods = rules.as_ref().map(periods_of).filter(|it| it.len() <= PERIODS_MAX);
        let periods = periods.ok_or_else(|| UnknownZone(name.to_owned()))?;
        // `/etc/localtime` is usually a link that tells the name.
        let target = std::fs::read_link(name).ok().filter(|_| name.starts_with('/'));
        let target = target.as_deref().and_then(Path::to_str).unwrap_or(name);
        let name = target.split_once("zoneinfo/").map_or(name, |(_, name)| name);
        let name = if name == ALSO_UTC { UTC } else { name };
        let name = name.chars().filter(|it| !text::is_control(*it)).take(NAME_CHARS_MAX);
        Ok(Zone { name: String::from_iter(name).into(), periods: periods.into() })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// How many seconds the zone is ahead of UTC, at this second since the Unix epoch.
    pub fn offset_at(&self, second: i64) -> i32 {
        let begun = self.periods.partition_point(|period| i64::from(period.since) <= second);
        self.periods[..begun].last().map_or(0, |period| period.offset)
    }

    /// Tells nodes whether their files have the same rules.
    pub fn checksum(&self) -> u32 {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        crc32c::crc32c(&bytes)
    }

    /// The length of the name u16, the name, the number of periods u16, and their fields as i32.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.name.len() as u16).to_le_bytes());
        out.extend_from_slice(self.name.as_bytes());
        out.extend_from_slice(&(self.periods.len() as u16).to_le_bytes());
        let fields = self.periods.iter().flat_map(|period| [period.since, period.offset]);
        out.extend(fields.flat_map(i32::to_le_bytes));
    }

    pub(super) fn decode(input: &mut Input<'_>) -> Result<Zone, DecodeError> {
        let bytes = usize::from(input.u16()?);
        let name = str::from_utf8(input.take(bytes)?).map_err(|_| DecodeError::Length(bytes))?;
        let count = usize::from(input.u16()?);
        let mut field = || input.array().map(i32::from_le_bytes);
        let periods = (0..count).map(|_| Ok(Period { since: field()?, offset: field()? }));
        Ok(Zone { name: name.into(), periods: periods.collect::<Result<_, DecodeError>>()? })
    }
}

fn periods_of(rules: &TimeZone) -> Vec<Period> {
    let start = Timestamp::UNIX_EPOCH;
    let changes = rules.following(start).map(|change| (change.timestamp(), change.offset()));
    let all = [(start, rules.to_offset(start))].into_iter().chain(changes);
    let mut last = 0;
    all.map_while(|(since, offset)| {
        Some(Period { since: since.as_second().try_into().ok()?, offset: offset.seconds() })
    })
    .filter(|period| std::mem::replace(&mut last, period.offset) != period.offset)
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_posix_string_gives_the_changes_of_sqlites_years() {
        let zone = Zone::named("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        assert_eq!(zone.periods.len(), 1 + 2 * (2038 - 1970));
        assert!(zone.periods.contains(&Period { since: 1_711_846_800, offset: 7200 }));
        assert_eq!([1_711_846_799, 1_711_846_800].map(|it| zone.offset_at(it)), [3600, 7200]);
        let without_dates = Zone::named("AAA5BBB").unwrap();
        assert!(
            without_dates.periods.contains(&Period { since: 1_710_054_000, offset: -4 * 3600 })
        );
        assert_eq!(
            Zone::named(":JST-9").unwrap().periods[..],
            [Period { since: 0, offset: 32400 }]
        );
        assert_eq!(Zone::named("UTC0").unwrap().periods[..], []);
    }

    #[test]
    fn what_is_no_zone_is_refused() {
        for name in ["Europe/Atlantis", "/", "Berlin"] {
            assert!(Zone::named(name).is_err(), "{name}");
        }
    }
}

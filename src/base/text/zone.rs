//! Finds the rules of a time zone, and the zone of the machine, as the C library would.
//!
//! `TimeZone::system` of jiff is not used, because it would give SQL's functions a database of
//! zones that differs between nodes, and it reads no POSIX string without dates.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const MACHINE_FILE: &str = "/etc/localtime";
const DIRECTORY: &str = "/usr/share/zoneinfo";
/// Real zones have up to 4 KiB.
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// What the C library assumes if a POSIX string has daylight saving time, but no dates.
const USUAL_DATES: &str = ",M3.2.0,M11.1.0";

/// What `TZ` or else `/etc/localtime` gives this process. Empty: UTC.
pub(crate) fn of_machine() -> String {
    match std::env::var_os("TZ") {
        Some(name) => name.to_string_lossy().into_owned(),
        None if Path::new(MACHINE_FILE).exists() => MACHINE_FILE.to_owned(),
        None => String::new(),
    }
}

/// Takes a name, a path or a POSIX string.
pub(crate) fn rules(name: &str) -> Option<TimeZone> {
    read(&std::env::var_os("TZDIR").map_or(DIRECTORY.into(), PathBuf::from).join(name))
        .or_else(|| TimeZone::posix(name).ok())
        .or_else(|| TimeZone::posix(&format!("{name}{USUAL_DATES}")).ok())
}

fn read(path: &Path) -> Option<TimeZone> {
    let mut bytes = Vec::new();
    std::fs::File::open(path).ok()?.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    TimeZone::tzif("", &bytes).ok()
}

/// Seconds by which the machine is east of Greenwich at this time; 0 if its zone is unknown.
pub(super) fn offset_s(unix_s: i64) -> i64 {
    static MACHINE: LazyLock<Option<TimeZone>> =
        LazyLock::new(|| rules(of_machine().trim_start_matches(':')));
    let known = MACHINE.as_ref().zip(Timestamp::from_second(unix_s).ok());
    known.map_or(0, |(zone, at)| zone.to_offset(at).seconds().into())
}

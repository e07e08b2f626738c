//! Reads the configuration files of `-auto-backup` and `-auto-restore`: JSON, in which variables of
//! the environment are replaced. The keys are those of rqlite, and `verify` and `keep`.

use crate::backup::storage::Location;
use crate::text::duration;
use crate::text::expand::expand_known;
use crate::text::file::read_text;
use serde_json::{Map, Value};
use std::path::Path;
use std::time::Duration;

/// The newest version of these files that is known.
const VERSION_MAX: i64 = 1;

/// The default of `base_interval`.
pub(crate) const BASE_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The keys of both flags: one file can serve for both.
const KEYS: [&str; 12] = [
    "version",
    "type",
    "interval",
    "no_compress",
    "vacuum",
    "timestamp",
    "verify",
    "keep",
    "timeout",
    "continue_on_failure",
    "sub",
    // If it is true, `backup::continuous` takes the file.
    "continuous",
];

/// The same for continuous backups.
pub(crate) const CONTINUOUS_KEYS: [&str; 10] = [
    "version",
    "type",
    "continuous",
    "lag",
    "base_interval",
    "keep",
    "verify",
    "timeout",
    "continue_on_failure",
    "sub",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    pub location: Location,
    /// The interval of the check whether there is something new.
    pub interval: Duration,
    pub compress: bool,
    /// SQLite rebuilds the copy, which makes it smaller and takes longer.
    pub vacuum: bool,
    /// Each backup becomes an object of its own, with the time in its name.
    pub timestamp: bool,
    /// Fetch each backup again and test it.
    pub verify: bool,
    /// Which backups stay. `None`: all.
    pub keep: Option<Keep>,
}

/// Older backups than these are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// So many, at least one.
    Newest(usize),
    /// Those that are younger, and the newest one in any case.
    Younger(Duration),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreSettings {
    pub location: Location,
    /// The limit for the whole download. `None`: as long as bytes arrive.
    pub timeout: Option<Duration>,
    /// Start without data if the restore fails.
    pub continue_on_failure: bool,
}

/// Reads the file of the flag `-FLAG`, and puts the values of variables into its text.
///
/// # Errors
/// The text for the operator.
pub fn read<T>(
    flag: &str,
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, String> {
    let name = path.display();
    let text =
        read_text(path).map_err(|error| format!("failed to read {flag} file: {name}: {error}"))?;
    expand_known(&text)
        .and_then(|text| parse(&text))
        .map_err(|error| format!("failed to parse {flag} file: {name}: {error}"))
}

impl BackupSettings {
    /// # Errors
    /// The text for the operator.
    pub fn read(path: &Path) -> Result<BackupSettings, String> {
        read("auto-backup", path, BackupSettings::parse)
    }

    fn parse(text: &str) -> Result<BackupSettings, String> {
        let keys = object(text)?;
        check_keys(&keys, &KEYS)?;
        let settings = BackupSettings {
            interval: time(&keys, "interval")?
                .ok_or("invalid interval: \"interval\" is missing")?,
            compress: !flag(&keys, "no_compress")?,
            vacuum: flag(&keys, "vacuum")?,
            timestamp: flag(&keys, "timestamp")?,
            verify: flag(&keys, "verify")?,
            keep: keep(&keys)?,
            location: Location::object_from_json(&keys)?,
        };
        if settings.keep.is_some() && !settings.timestamp {
            return Err("\"keep\" needs \"timestamp\": true. Without it there is one backup, which the next one replaces"
                .to_owned());
        }
        Ok(settings)
    }
}

impl RestoreSettings {
    /// # Errors
    /// The text for the operator.
    pub fn read(path: &Path) -> Result<RestoreSettings, String> {
        read("auto-restore", path, RestoreSettings::parse)
    }

    fn parse(text: &str) -> Result<RestoreSettings, String> {
        let keys = object(text)?;
        let continuous = flag(&keys, "continuous")?;
        check_keys(&keys, if continuous { &CONTINUOUS_KEYS } else { &KEYS })?;
        let continue_on_failure = flag(&keys, "continue_on_failure")?;
        // Continuous backups need no name. But a forgotten one must not start an empty database.
        let location = match continue_on_failure && !continuous {
            true => Location::object_from_json(&keys)?,
            false => Location::from_json(&keys)?,
        };
        Ok(RestoreSettings { timeout: time(&keys, "timeout")?, continue_on_failure, location })
    }
}

pub fn object(text: &str) -> Result<Map<String, Value>, String> {
    let keys: Map<String, Value> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    match keys.get("version").map_or(Some(0), Value::as_i64) {
        Some(..=VERSION_MAX) => Ok(keys),
        _ => Err("invalid version".to_owned()),
    }
}

/// A misspelt key would silently make other backups than the operator wants.
pub fn check_keys(keys: &Map<String, Value>, known: &[&str]) -> Result<(), String> {
    match keys.keys().find(|key| !known.contains(&key.as_str())) {
        None => Ok(()),
        Some(key) => Err(format!("unknown key {key:?}: the keys are {}", known.join(", "))),
    }
}

pub fn flag(keys: &Map<String, Value>, key: &str) -> Result<bool, String> {
    match keys.get(key) {
        None | Some(Value::Null) => Ok(false),
        Some(value) => value.as_bool().ok_or_else(|| format!("{key:?} must be true or false")),
    }
}

/// A duration as a text such as `1h30m`, or as a number of nanoseconds.
pub fn time(keys: &Map<String, Value>, key: &str) -> Result<Option<Duration>, String> {
    let ns = match keys.get(key) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) => duration::parse_ns(text).ok(),
        Some(Value::Number(ns)) => ns.as_i64(),
        Some(_) => return Err("invalid duration".to_owned()),
    };
    match ns.and_then(|ns| u64::try_from(ns).ok()).filter(|ns| *ns > 0) {
        Some(ns) => Ok(Some(Duration::from_nanos(ns))),
        None => Err(format!("invalid {key}: it must be a time such as \"1h30m\"")),
    }
}

/// A number of backups, or a duration as text. Days may be written as `30d`.
pub fn keep(keys: &Map<String, Value>) -> Result<Option<Keep>, String> {
    const DAY_S: u64 = 24 * 3600;
    let wrong = || "\"keep\" must be a number of backups such as 14, or a time such as \"30d\"";
    let keep = match keys.get("keep") {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::Number(count)) => {
            let count = count.as_u64().and_then(|count| usize::try_from(count).ok());
            count.filter(|count| *count > 0).map(Keep::Newest)
        }
        Some(Value::String(text)) => match text.strip_suffix('d').map(str::parse::<u64>) {
            Some(Ok(days)) if days > 0 => days.checked_mul(DAY_S).map(Duration::from_secs),
            _ => time(keys, "keep").ok().flatten(),
        }
        .map(Keep::Younger),
        Some(_) => None,
    };
    keep.map(Some).ok_or_else(|| wrong().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUB: &str = r#""type": "file", "sub": {"dir": "/nas", "name": "db.gz"}"#;

    fn parse(keys: &str) -> Result<BackupSettings, String> {
        BackupSettings::parse(&format!("{{{keys}, {SUB}}}"))
    }

    #[test]
    fn every_key_is_read() {
        let plain = parse(r#""version": 1, "interval": "1h30m""#).expect("it is valid");
        assert_eq!(plain.interval, Duration::from_secs(5400));
        assert!(plain.compress && !plain.vacuum && !plain.timestamp && !plain.verify);
        let full = parse(
            r#""interval": 5000000000, "no_compress": true, "vacuum": true, "timestamp": true,
               "verify": true, "keep": 7"#,
        );
        let full = full.expect("it is valid");
        assert_eq!((full.interval, full.keep), (Duration::from_secs(5), Some(Keep::Newest(7))));
        assert!(!full.compress && full.vacuum && full.timestamp && full.verify);
        for (text, seconds) in [("\"30d\"", 30 * 86_400), ("\"36h\"", 36 * 3600)] {
            let settings =
                parse(&format!("\"interval\": \"1s\", \"timestamp\": true, \"keep\": {text}"));
            let keep = settings.expect(text).keep;
            assert_eq!(keep, Some(Keep::Younger(Duration::from_secs(seconds))));
        }
    }

    #[test]
    fn a_wrong_value_is_refused() {
        for (keys, reason) in [
            (r#""version": 2, "interval": "1s""#, "invalid version"),
            (r#""version": 1"#, "invalid interval"),
            (r#""interval": "0s""#, "invalid interval"),
            (r#""interval": "often""#, "invalid interval"),
            (r#""interval": -5"#, "invalid interval"),
            (r#""interval": true"#, "invalid duration"),
            (r#""interval": "1s", "vacuum": 1"#, "\"vacuum\" must be"),
            (r#""interval": "1s", "vacum": true"#, "unknown key \"vacum\""),
            (r#""interval": "1s", "keep": 3"#, "\"keep\" needs \"timestamp\""),
            (r#""interval": "1s", "timestamp": true, "keep": 0"#, "\"keep\" must be"),
            (r#""interval": "1s", "timestamp": true, "keep": "0d""#, "\"keep\" must be"),
        ] {
            let error = parse(keys).expect_err(keys);
            assert!(error.contains(reason), "{keys}: {error}");
        }
    }

    #[test]
    fn one_file_serves_for_backups_and_for_the_restore() {
        let text = format!("{{\"timeout\": \"5m\", \"interval\": \"1h\", {SUB}}}");
        let settings = RestoreSettings::parse(&text).expect("it is valid");
        assert_eq!(settings.timeout, Some(Duration::from_secs(300)));
        assert!(!settings.continue_on_failure);
        let backup = BackupSettings::parse(&text).expect("it is valid");
        assert_eq!(backup.location, settings.location);
        let error = RestoreSettings::parse(&format!("{{\"timeot\": \"5m\", {SUB}}}"));
        assert!(error.expect_err("it is misspelt").contains("unknown key \"timeot\""));
    }
}

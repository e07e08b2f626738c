//! Reads the configuration files of `-auto-backup` and `-auto-restore`: JSON, in which variables of
//! the environment are replaced. The keys are those of rqlite, and a few more.

use crate::backup::encryption::Keys;
use crate::backup::error::{BackupError, Context};
use crate::backup::storage::variables;
use crate::backup::storage::{Location, MountGuard};
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::json_config::{Case, Object, SettingsError, Time};
use ferrolite_base::text::json_config::{from_object, from_value, parse_object};
use serde::Deserialize;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The newest version of these files that is known.
const VERSION_MAX: i64 = 1;

/// The default of `base_interval`.
pub(crate) const BASE_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The keys of both flags: one file can serve for both. If `continuous` is true,
/// `backup::continuous` takes the file.
const KEYS: &str = "version type interval no_compress vacuum timestamp verify keep timeout \
                    continue_on_failure continue_if_missing sub continuous encrypt cluster";
pub(crate) const CONTINUOUS_KEYS: &str = "version type continuous lag base_interval keep verify \
                                          timeout continue_on_failure continue_if_missing sub \
                                          encrypt cluster";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    pub location: Location,
    /// The interval of the check whether there is something new.
    pub interval: Duration,
    pub compress: bool,
    /// SQLite rebuilds the backup, which makes it smaller and takes longer.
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
    /// The backups younger than this, and the newest one in any case.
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

#[derive(Deserialize)]
struct BackupKeys {
    interval: Option<Time>,
    no_compress: bool,
    vacuum: bool,
    timestamp: bool,
    verify: bool,
    keep: Option<Retention>,
}

#[derive(Deserialize)]
struct RestoreKeys {
    continuous: bool,
    continue_on_failure: bool,
    continue_if_missing: bool,
    timeout: Option<Time>,
}

/// Reads the file of the flag `-FLAG`, and puts the values of variables into its text. A URL stands
/// for a file too.
pub(crate) fn read_file<T>(
    flag: &str,
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, SettingsError>,
) -> Result<T, SettingsError> {
    if let Some(text) = path.to_str().and_then(Location::configuration_of_url) {
        let parsed = text.and_then(|text| parse(&text));
        return parsed.map_err(|error| SettingsError::within(format!("invalid {flag} URL"), error));
    }
    let failed = |verb| format!("failed to {verb} {flag} file: {}", path.display());
    let text = read_text(path).map_err(|error| SettingsError::within(failed("read"), error))?;
    let parsed = variables::expand(&text).and_then(|text| parse(&text));
    parsed.map_err(|error| SettingsError::within(failed("parse"), error))
}

/// The guard for `dir` in the file of `-auto-backup`.
pub(crate) fn mount_guard(path: &Path) -> MountGuard {
    let keys = read_file("auto-backup", path, parse_keys).ok();
    MountGuard::new(keys.and_then(|keys| Some(keys.get("sub")?["dir"].as_str()?.into())), path)
}

impl BackupSettings {
    /// # Errors
    /// The text for the operator.
    pub fn read(path: &Path) -> Result<BackupSettings, String> {
        Ok(BackupSettings::read_with_keys(path)?.0)
    }

    pub(crate) fn read_with_keys(path: &Path) -> Result<(BackupSettings, Keys), SettingsError> {
        read_file("auto-backup", path, |text| {
            let settings = BackupSettings::parse(text)?;
            let keys = Keys::for_backups(&parse_keys(text)?, settings.verify)?;
            Ok((settings, keys))
        })
    }

    fn parse(text: &str) -> Result<BackupSettings, SettingsError> {
        let keys = parse_keys(text)?;
        refuse_unknown(&keys, KEYS.split(' '))?;
        let BackupKeys { interval, no_compress, vacuum, timestamp, verify, keep } =
            from_object(&keys)?;
        let missing = SettingsError::invalid("invalid interval: \"interval\" is missing");
        let interval = interval.ok_or(missing)?.0;
        let keep = keep.map(|keep| keep.0);
        let location = Location::object_from_keys(&keys)?;
        let compress = !no_compress;
        if keep.is_some() && !timestamp {
            return Err(SettingsError::invalid(
                "\"keep\" needs \"timestamp\": true. Without it there is one backup, which the next one replaces",
            ));
        }
        Ok(BackupSettings { location, interval, compress, vacuum, timestamp, verify, keep })
    }
}

/// The keys in the file of the flag `-FLAG`, for reading backups.
pub(crate) fn read_keys(flag: &str, path: &Path) -> Result<Keys, SettingsError> {
    read_file(flag, path, |text| Keys::from_settings(&parse_keys(text)?))
}

impl RestoreSettings {
    /// # Errors
    /// The text for the operator.
    pub fn read(path: &Path) -> Result<RestoreSettings, String> {
        Ok(read_file("auto-restore", path, RestoreSettings::parse)?)
    }

    fn parse(text: &str) -> Result<RestoreSettings, SettingsError> {
        let keys = parse_keys(text)?;
        let RestoreKeys { continuous, continue_on_failure, continue_if_missing, timeout } =
            from_object(&keys)?;
        refuse_unknown(&keys, if continuous { CONTINUOUS_KEYS } else { KEYS }.split(' '))?;
        if continue_on_failure && continue_if_missing {
            return Err(SettingsError::invalid(
                "\"continue_on_failure\" also starts empty when the storage is unreachable: set \
                 only one of it and \"continue_if_missing\"",
            ));
        }
        // Continuous backups need no name. But a forgotten one must not start an empty database.
        let location = match (continue_on_failure || continue_if_missing) && !continuous {
            true => Location::object_from_keys(&keys)?,
            false => Location::from_keys(&keys)?,
        };
        Ok(RestoreSettings { timeout: timeout.map(|time| time.0), continue_on_failure, location })
    }
}

/// `continue_if_missing`: a new cluster starts empty if it is certain that there is no backup.
pub(crate) struct IfMissing {
    is_continuous: bool,
    /// `dir` of a destination that is a directory.
    dir: Option<PathBuf>,
}

impl IfMissing {
    /// `None`: the key is not set. Call it before `-auto-backup` creates a missing directory.
    pub fn read(path: &Path) -> Result<Option<IfMissing>, BackupError> {
        let read = read_file("auto-restore", path, |text| {
            let keys = parse_keys(text)?;
            let RestoreKeys { continuous, continue_if_missing, .. } = from_object(&keys)?;
            let dir = keys.get("sub").and_then(|sub| sub["dir"].as_str()).map(PathBuf::from);
            // A cluster that is named has had backups.
            let may_miss = continue_if_missing && Location::from_keys(&keys)?.cluster.is_none();
            Ok(may_miss.then_some(IfMissing { is_continuous: continuous, dir }))
        });
        let read = read.map_err(BackupError::other)?;
        read.iter().try_for_each(IfMissing::check_directory)?;
        Ok(read)
    }

    /// Whether this error of a restore proves that there is no backup.
    pub fn permits(&self, error: &BackupError) -> bool {
        let BackupError::NoBackup { lists_periodic, .. } = error else { return false };
        (*lists_periodic || self.is_continuous) && self.check_directory().is_ok()
    }

    fn check_directory(&self) -> Result<(), BackupError> {
        let Some(dir) = &self.dir else { return Ok(()) };
        let read = dir
            .read_dir()
            .map(drop)
            .context(format_args!("cannot tell whether there is a backup in {}", dir.display()));
        read.advise(". Is a mount missing? For a first start, create the directory")
    }
}

pub(crate) fn parse_keys(text: &str) -> Result<Object, SettingsError> {
    let keys = parse_object(text)?;
    match keys.get("version").map_or(Some(0), Value::as_i64) {
        Some(..=VERSION_MAX) => Ok(keys),
        _ => Err(SettingsError::invalid("invalid version")),
    }
}

/// A misspelt key would silently make other backups than the operator wants. The derived readers
/// cannot tell: each ignores the keys of the other flag.
pub(crate) fn refuse_unknown<'a>(
    keys: &Object,
    known: impl Iterator<Item = &'a str>,
) -> Result<(), SettingsError> {
    let known: Vec<String> = known.map(str::to_owned).collect();
    let unknown = keys.keys().find(|key| !known.contains(key)).cloned();
    unknown.map_or(Ok(()), |key| Err(SettingsError::UnknownKey { key, known }))
}

/// A number of backups, or a duration as text. Days may be written as `30d`.
#[derive(Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Retention(pub Keep);

impl TryFrom<Value> for Retention {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Retention, &'static str> {
        const DAY_S: u64 = 24 * 3600;
        let keep = match &value {
            Value::String(text) => match text.strip_suffix('d').map(str::parse::<u64>) {
                Some(Ok(days @ 1..)) => days.checked_mul(DAY_S).map(Duration::from_secs),
                _ => from_value(&value, Case::Exact).ok().map(|Time(time)| time),
            }
            .map(Keep::Younger),
            count => usize::deserialize(count).ok().filter(|count| *count > 0).map(Keep::Newest),
        };
        keep.map(Retention)
            .ok_or("\"keep\" must be a number of backups such as 14, or a time such as \"30d\"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUB: &str = r#""type": "file", "sub": {"dir": "/nas", "name": "db.gz"}"#;

    fn parse(keys: &str) -> Result<BackupSettings, String> {
        Ok(BackupSettings::parse(&format!("{{{keys}, {SUB}}}"))?)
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
        assert!(error.expect_err("it is misspelt").to_string().contains("unknown key \"timeot\""));
    }
}

//! Finds settings of `-auto-backup` and `-auto-restore` that are valid, but hardly what was meant.

use super::encryption::Keys;
use super::periodic::settings::{BASE_INTERVAL, Keep, Retention, parse_keys};
use super::storage::{Kind, Location};
use ferrolite_base::text::duration::format;
use ferrolite_base::text::expand::{expand, expand_env};
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::json_config::{Object, Time, get};
use ferrolite_base::text::lint::repeated;
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
/// A day in seconds: so large a number of backups was meant as a time.
const COUNT_MAX: usize = 86_400;

/// `backup`, `restore`: the texts of the files, with variables replaced. What is invalid in them is
/// reported where they are parsed.
pub fn find(backup: Option<&str>, restore: Option<&str>, data_dir: &Path) -> Vec<String> {
    let backup_keys = backup.map(parse_keys);
    let restore_keys = restore.map(parse_keys);
    let mut found = Vec::new();
    if let (Some(text), Some(Ok(keys))) = (backup, &backup_keys) {
        let mut warnings = of_any_file(text, keys);
        warnings.extend(retention(keys));
        warnings.extend(untested(keys));
        warnings.extend(in_data_directory(keys, data_dir));
        if let Some(Ok(restore)) = &restore_keys {
            warnings.extend(empty_after_failure(keys, restore));
        }
        found.extend(warnings.iter().map(|warning| format!("-auto-backup: {warning}")));
    }
    if let (Some(text), Some(Ok(keys))) = (restore.filter(|_| restore != backup), &restore_keys) {
        found.extend(
            of_any_file(text, keys).iter().map(|warning| format!("-auto-restore: {warning}")),
        );
    }
    found
}

/// What a file loses to variables without a value, or leaves unused of the environment.
pub fn of_destination(file: &Path) -> Vec<String> {
    let of_url = file.to_str().and_then(Location::configuration_of_url).and_then(Result::ok);
    let text = of_url.or_else(|| read_text(file).ok()).unwrap_or_default();
    let mut warnings = omitted(&text, |name| std::env::var(name).ok());
    let location = parse_keys(&expand_env(&text)).and_then(|keys| Location::from_keys(&keys));
    warnings.extend(location.iter().flat_map(Location::unused_credentials));
    warnings.extend(file.to_str().and_then(Location::undecoded));
    warnings
}

fn omitted(text: &str, value_of: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let sub = |text: String| parse_keys(&text).ok()?.get("sub")?.as_object().cloned();
    let written = sub(expand(text, |name| Some(format!("${name}"))));
    let Some((written, actual)) = written.zip(sub(expand(text, value_of))) else {
        return Vec::new();
    };
    let warning = |(key, value): (&String, &Value)| {
        let variable = value.as_str().filter(|it| !it.is_empty())?;
        actual.get(key).filter(|it| *it == "")?;
        let result = match key.as_str() {
            "access_key_id" | "secret_access_key" | "credentials_path" => {
                ": these credentials are not used, and another identity may sign"
            }
            "endpoint" => ": this is another destination",
            _ => "",
        };
        Some(format!("{key:?} is left out, because {variable} is not set or empty{result}"))
    };
    written.iter().filter_map(warning).collect()
}

fn of_any_file(text: &str, keys: &Object) -> Vec<String> {
    let twice = |key| format!("{key:?} is given twice, and only the last counts");
    let mut warnings: Vec<_> = repeated(text.as_bytes()).iter().map(twice).collect();
    let times = ["interval", "lag", "base_interval", "timeout"];
    warnings.extend(times.iter().filter_map(|key| too_short(keys, key)));
    warnings.extend(Keys::from_settings(keys).ok().and_then(|keys| keys.exposure()));
    warnings.extend(Location::from_keys(keys).ok().and_then(|it| it.cluster).map(|id| {
        format!(
            "remove \"cluster\" after the restore, because the next one refuses to return to {id}"
        )
    }));
    for (key, value) in keys.get("sub").and_then(Value::as_object).into_iter().flatten() {
        if value.as_str().is_some_and(|value| value.trim() != value) {
            warnings.push(format!("{key:?} in \"sub\" begins or ends with white space"));
        }
    }
    warnings
}

fn time(keys: &Object, key: &str) -> Option<Duration> {
    get(keys, key).ok().map(|Time(time)| time)
}

fn is_set(keys: &Object, key: &str) -> bool {
    keys.get(key) == Some(&Value::Bool(true))
}

fn too_short(keys: &Object, key: &str) -> Option<String> {
    let value = keys.get(key)?;
    let time = time(keys, key)?;
    let shown = format(time);
    if value.is_number() && time < Duration::from_secs(1) {
        return Some(format!(
            "{key:?}: {value} is {shown}, because a number counts nanoseconds. For seconds, write \"{value}s\""
        ));
    }
    (time < Duration::from_millis(100))
        .then(|| format!("{key:?} is only {shown}. Minutes are written \"m\", seconds \"s\""))
}

fn retention(keys: &Object) -> Option<String> {
    let value = keys.get("keep")?;
    let kept = match get::<Retention>(keys, "keep").ok()?.0 {
        Keep::Newest(count) if count >= COUNT_MAX => {
            return Some(format!(
                "\"keep\": {value} counts backups. For seconds, write \"{value}s\""
            ));
        }
        Keep::Newest(_) => return None,
        Keep::Younger(kept) => kept,
    };
    let is_continuous = is_set(keys, "continuous");
    let (key, interval) = match is_continuous {
        true => ("base_interval", time(keys, "base_interval").unwrap_or(BASE_INTERVAL)),
        false => ("interval", time(keys, "interval")?),
    };
    let minutes = value.as_str()?.strip_suffix('m').and_then(|it| it.parse::<u32>().ok());
    let shown = format(kept);
    let every = format(interval);
    let is_long = interval >= MINUTE || too_short(keys, key).is_some();
    if let Some(minutes) = minutes.filter(|_| kept <= HOUR && is_long) {
        let days = 31 * minutes;
        return Some(format!(
            "\"keep\": {value} is {minutes} minutes, and {key:?} is {every}: older backups are deleted. For months, write \"{days}d\""
        ));
    }
    // The log reaches every moment since the last base backup, so some hours make sense.
    let is_enough = kept >= interval || (is_continuous && kept >= HOUR);
    (!is_enough).then(|| {
        format!(
            "\"keep\" ({shown}) is shorter than {key:?} ({every}): each backup deletes the one before it"
        )
    })
}

/// Continuous backups have restore tests by default, but not without a key.
fn untested(keys: &Object) -> Option<String> {
    let encryption = Keys::from_settings(keys).ok()?;
    let is_default = is_set(keys, "continuous") && !keys.contains_key("verify");
    let lacks_key = encryption.encrypts() && !encryption.has_identities();
    let text = "there are no restore tests, because \"encrypt\" has no \"identity_file\". If that \
                is meant, set \"verify\": false";
    (is_default && lacks_key).then(|| text.to_owned())
}

fn in_data_directory(keys: &Object, data_dir: &Path) -> Option<String> {
    let location = Location::from_keys(keys).ok().filter(|it| it.kind() == Kind::File)?;
    Path::new(&location.to_string()).starts_with(std::path::absolute(data_dir).ok()?).then(|| {
        format!("{location} is inside the data directory, so the backups are lost with the node")
    })
}

fn empty_after_failure(backup: &Object, restore: &Object) -> Option<String> {
    let overwrites = !is_set(backup, "timestamp") && !is_set(backup, "continuous");
    let location = Location::from_keys(backup).ok()?.to_string();
    let is_same = location == Location::from_keys(restore).ok()?.to_string();
    (overwrites && is_same && is_set(restore, "continue_on_failure")).then(|| {
        format!(
            "if -auto-restore fails, \"continue_on_failure\" starts an empty database, even if {location} exists. \
             It never overwrites that backup, but \"continue_if_missing\" is safer"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(keys: &str) -> String {
        format!(r#"{{"type": "file", "sub": {{"dir": "/nas", "name": "a.gz"}}, {keys}}}"#)
    }

    #[test]
    fn a_likely_mistake_gets_one_warning() {
        for (keys, part) in [
            (r#""interval": "24h", "keep": "6m""#, "is 6 minutes"),
            (r#""interval": "5m", "keep": "12m""#, "For months, write \"372d\""),
            (r#""interval": "24h", "keep": "7h""#, "is shorter than \"interval\""),
            (r#""interval": "1h", "keep": 2592000"#, "counts backups"),
            (r#""continuous": true, "keep": "6m""#, "is 6 minutes"),
            (r#""continuous": true, "keep": "30s""#, "is shorter than \"base_interval\""),
            (r#""interval": 3600"#, "3600 is 3.6µs"),
            (r#""interval": "5ms""#, "is only 5ms"),
            (r#""continuous": true, "base_interval": 86400000"#, "counts nanoseconds"),
            (r#""interval": "1h", "timeout": 600"#, "write \"600s\""),
            (r#""interval": "1h", "interval": "2h""#, "\"interval\" is given twice"),
        ] {
            let text = file(keys);
            let warnings = find(Some(&text), Some(&text), Path::new("/data"));
            assert!(matches!(&warnings[..], [only] if only.contains(part)), "{keys}: {warnings:?}");
        }
    }

    #[test]
    fn a_key_that_a_variable_leaves_empty_is_named() {
        let text =
            r#"{"sub": {"bucket": "$B", "access_key_id": "${ID}", "region": "", "path": "$$x"}}"#;
        let warnings = omitted(text, |name| (name == "B").then(|| "b".to_owned()));
        let expected = "\"access_key_id\" is left out, because $ID is not set";
        assert!(matches!(&warnings[..], [only] if only.starts_with(expected)), "{warnings:?}");
    }

    #[test]
    fn a_wrong_interval_does_not_hide_a_wrong_retention() {
        let text = file(r#""interval": 3600, "keep": "6m""#);
        assert_eq!(find(Some(&text), None, Path::new("/data")).len(), 2);
    }

    #[test]
    fn usual_settings_get_none() {
        for keys in [
            r#""interval": "24h", "keep": "30d""#,
            r#""interval": 5000000000, "keep": 14"#,
            r#""interval": "1s", "keep": "5m""#,
            r#""continuous": true, "lag": "100ms", "keep": "12h""#,
            r#""interval": "1h", "timestamp": true, "continue_on_failure": true"#,
        ] {
            let text = file(keys);
            assert_eq!(find(Some(&text), Some(&text), Path::new("/data")), [""; 0], "{keys}");
        }
    }

    #[test]
    fn a_destination_that_loses_its_backups_gets_a_warning() {
        let backup = file(r#""interval": "1h""#);
        assert!(find(Some(&backup), None, Path::new("/nas"))[0].contains("inside the data"));
        let restore = file(r#""continue_on_failure": true"#);
        assert!(find(Some(&backup), Some(&restore), Path::new("/data"))[0].contains("overwrites"));
        let spaced = r#"{"type": "s3", "sub": {"bucket": "a", "bucket": "b "}}"#;
        assert_eq!(find(None, Some(spaced), Path::new("/data")).len(), 2);
    }
}

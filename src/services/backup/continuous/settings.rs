//! The settings of continuous backups, in the configuration file of `-auto-backup`.

use crate::backup::encryption;
use crate::backup::periodic::settings::{
    BASE_INTERVAL, CONTINUOUS_KEYS, Keep, Retention, parse_keys, read_file, refuse_unknown,
};
use crate::backup::storage::Location;
use ferrolite_base::text::json_config::{SettingsError, Time, from_object, get};
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;

const LAG: Duration = Duration::from_secs(10);
const LAG_MIN: Duration = Duration::from_millis(100);

/// Where continuous backups go, how often, and how long they are kept.
#[derive(Clone)]
pub struct Settings {
    /// Everything lies below it.
    pub location: Location,
    /// How old a write may get before it is sent.
    pub lag: Duration,
    /// Between two base backups.
    pub base_interval: Duration,
    /// How far back every moment can be restored. `None`: for ever.
    pub keep: Option<Duration>,
    /// Fetch each base backup again and test it.
    pub verify: bool,
    pub keys: encryption::Keys,
}

#[derive(Deserialize)]
struct Keys {
    lag: Option<Time>,
    base_interval: Option<Time>,
    verify: bool,
    keep: Option<Retention>,
}

impl Settings {
    /// Reads the file. `None`: it does not ask for continuous backups.
    pub(crate) fn read(path: &Path) -> Result<Option<Settings>, SettingsError> {
        read_file("auto-backup", path, Settings::parse)
    }

    fn parse(text: &str) -> Result<Option<Settings>, SettingsError> {
        let keys = parse_keys(text)?;
        if !get::<bool>(&keys, "continuous")? {
            return Ok(None);
        }
        refuse_unknown(&keys, CONTINUOUS_KEYS.split(' '))?;
        let Keys { lag, base_interval, verify, keep } = from_object(&keys)?;
        let lag = lag.map_or(LAG, |time| time.0);
        if lag < LAG_MIN {
            return Err(SettingsError::Invalid(format!("\"lag\" must be at least {LAG_MIN:?}")));
        }
        let keep = keep.map(|keep| match keep.0 {
            Keep::Younger(time) => Ok(time),
            Keep::Newest(_) => Err(r#"with "continuous", "keep" must be a time such as "30d""#),
        });
        let encryption = encryption::Keys::for_backups(&keys, verify)?;
        let can_verify = !encryption.encrypts() || encryption.has_identities();
        Ok(Some(Settings {
            location: Location::from_keys(&keys)?,
            lag,
            base_interval: base_interval.map_or(BASE_INTERVAL, |time| time.0),
            verify: verify || !keys.contains_key("verify") && can_verify,
            keys: encryption,
            keep: keep.transpose().map_err(SettingsError::invalid)?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(keys: &str) -> Result<Option<Settings>, String> {
        Ok(Settings::parse(&format!(
            "{{{keys}, \"type\": \"file\", \"sub\": {{\"dir\": \"/nas\"}}}}"
        ))?)
    }

    #[test]
    fn only_continuous_is_needed() {
        assert!(parse(r#""interval": "5m""#).expect("it is valid").is_none());
        let least = parse(r#""continuous": true"#).expect("it is valid").expect("it is wanted");
        assert_eq!((least.lag, least.base_interval, least.keep), (LAG, BASE_INTERVAL, None));
        assert!(least.verify);
        let all = r#""continuous": true, "lag": "1s", "base_interval": "1h", "keep": "7d", "verify": false"#;
        let all = parse(all).expect("it is valid").expect("it is wanted");
        let hours = |hours: u64| Duration::from_secs(3600 * hours);
        assert_eq!((all.lag, all.base_interval), (Duration::from_secs(1), hours(1)));
        assert_eq!((all.keep, all.verify), (Some(hours(7 * 24)), false));
        for wrong in [
            r#""continuous": "yes""#,
            r#""continuous": true, "lag": "often""#,
            r#""continuous": true, "lag": "1ms""#,
            r#""continuous": true, "keep": 14"#,
            r#""continuous": true, "encrypt": {}"#,
            r#""continuous": true, "interval": "5m""#,
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}

//! The settings of continuous backups, in the configuration file of `-auto-backup`.

use crate::backup::periodic::settings::{
    BASE_INTERVAL, CONTINUOUS_KEYS, Keep, check_keys, flag, keep, object, read, time,
};
use crate::backup::storage::Location;
use std::path::Path;
use std::time::Duration;

const LAG: Duration = Duration::from_secs(10);
const LAG_MIN: Duration = Duration::from_millis(100);

/// Where continuous backups go, how often, and how long they are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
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
}

impl Settings {
    /// Reads the file. `None`: it does not ask for continuous backups.
    ///
    /// # Errors
    /// The text for the operator.
    pub fn read(path: &Path) -> Result<Option<Settings>, String> {
        read("auto-backup", path, Settings::parse)
    }

    fn parse(text: &str) -> Result<Option<Settings>, String> {
        let keys = object(text)?;
        if !flag(&keys, "continuous")? {
            return Ok(None);
        }
        check_keys(&keys, &CONTINUOUS_KEYS)?;
        let lag = time(&keys, "lag")?.unwrap_or(LAG);
        if lag < LAG_MIN {
            return Err(format!("\"lag\" must be at least {LAG_MIN:?}"));
        }
        Ok(Some(Settings {
            location: Location::from_json(&keys)?,
            lag,
            base_interval: time(&keys, "base_interval")?.unwrap_or(BASE_INTERVAL),
            verify: !keys.contains_key("verify") || flag(&keys, "verify")?,
            keep: match keep(&keys)? {
                None => None,
                Some(Keep::Younger(time)) => Some(time),
                Some(Keep::Newest(_)) => {
                    return Err(
                        "with \"continuous\", \"keep\" must be a time such as \"30d\"".to_owned()
                    );
                }
            },
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(keys: &str) -> Result<Option<Settings>, String> {
        Settings::parse(&format!("{{{keys}, \"type\": \"file\", \"sub\": {{\"dir\": \"/nas\"}}}}"))
    }

    #[test]
    fn only_continuous_is_needed() {
        assert_eq!(parse(r#""interval": "5m""#), Ok(None));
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
            r#""continuous": true, "interval": "5m""#,
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}

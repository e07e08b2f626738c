//! The released readers of backup settings, whose errors are texts.

use crate::backup::periodic::settings::{self, Keep, Retention};
use crate::backup::storage::Location;
use ferrolite_base::text::json_config::{SettingsError, Time, get};
use serde_json::{Map, Value};
use std::path::Path;
use std::time::Duration;

pub fn read<T>(
    flag: &str,
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, String> {
    Ok(settings::read_file(flag, path, |text| parse(text).map_err(SettingsError::Invalid))?)
}

pub fn object(text: &str) -> Result<Map<String, Value>, String> {
    Ok(settings::parse_keys(text)?)
}

pub fn check_keys(keys: &Map<String, Value>, known: &[&str]) -> Result<(), String> {
    Ok(settings::refuse_unknown(keys, known.iter().copied())?)
}

pub fn flag(keys: &Map<String, Value>, key: &str) -> Result<bool, String> {
    Ok(get(keys, key)?)
}

pub fn time(keys: &Map<String, Value>, key: &str) -> Result<Option<Duration>, String> {
    Ok(get::<Option<_>>(keys, key)?.map(|Time(time)| time))
}

pub fn keep(keys: &Map<String, Value>) -> Result<Option<Keep>, String> {
    Ok(get::<Option<_>>(keys, "keep")?.map(|Retention(keep)| keep))
}

impl Location {
    pub fn from_json(settings: &Map<String, Value>) -> Result<Location, String> {
        Ok(Location::from_keys(settings)?)
    }

    pub fn object_from_json(settings: &Map<String, Value>) -> Result<Location, String> {
        Ok(Location::object_from_keys(settings)?)
    }
}

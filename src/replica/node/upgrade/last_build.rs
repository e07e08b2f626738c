//! The file `last-build`: what has last run on this data directory. It is read before anything
//! else is opened, so that a build that is too old changes nothing.

use ferrolite_base::command::FeatureLevel;
use ferrolite_base::sys::durable;
use ferrolite_sql::integrity::hash;
use raft::Index;
use serde_json::{Value, json};
use std::io;
use std::path::Path;

const FILE: &str = "last-build";
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// Later formats must keep the keys `level` and `version`.
const FORMAT: u64 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastBuild {
    pub version: String,
    pub level: FeatureLevel,
    /// See `sql::build_check::engine`.
    pub engine: String,
    /// Another engine has applied the log up to here; 0: none has.
    pub engine_after: Index,
}

impl LastBuild {
    /// A damaged file is like none: the database names its level too.
    pub fn read(dir: &Path) -> Option<LastBuild> {
        let text = durable::read_checksummed(dir, FILE, FILE_BYTES_MAX).ok()??;
        let found: Value = serde_json::from_str(&text).ok()?;
        Some(LastBuild {
            version: found["version"].as_str()?.to_owned(),
            level: FeatureLevel(found["level"].as_u64()?.try_into().ok()?),
            engine: found["engine"].as_str().unwrap_or_default().to_owned(),
            engine_after: Index(found["engine_after"].as_u64().unwrap_or(0)),
        })
    }

    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let content = json!({
            "format": FORMAT,
            "version": self.version,
            "level": self.level.0,
            "engine": self.engine,
            "engine_after": self.engine_after.0,
            "content_format": hash::FORMAT,
        });
        durable::replace_checksummed(dir, FILE, &content.to_string())
    }
}

/// Why this build must not open the directory.
pub fn refusal(dir: &Path) -> Option<String> {
    let LastBuild { level, version, .. } = LastBuild::read(dir)?;
    (level > FeatureLevel::NEWEST).then(|| {
        format!(
            "{} is at feature level {level}, and this build knows levels up to {}. Nothing was changed. Start Ferrolite {version} or a \
             later release, or restore a backup from before the upgrade into a new directory",
            dir.display(),
            FeatureLevel::NEWEST
        )
    })
}

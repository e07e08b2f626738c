//! The file `last-build`: what has last run on this data directory. It is read before anything
//! else is opened, so that a build that is too old changes nothing.

use crate::node::startup::open::DATABASE_FILE;
use ferrolite_base::command::FeatureLevel;
use ferrolite_base::record_field;
use ferrolite_base::sys::{durable, record::or_default};
use ferrolite_sql::integrity::hash;
use ferrolite_sql::peek_settings;
use raft::Index;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

const FILE: &str = "last-build";
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// Later formats must keep the keys `level` and `version`.
const FORMAT: u64 = 1;

record_field!(LevelField: FeatureLevel,
    |it| it.0.into(), |it| it.as_u64()?.try_into().ok().map(FeatureLevel));
record_field!(IndexField: Index, |it| it.0.into(), |it| Some(Index(it.as_u64().unwrap_or(0))));

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastBuild {
    pub version: String,
    #[serde(with = "LevelField")]
    pub level: FeatureLevel,
    /// See `sql::build_check::engine`.
    #[serde(default, deserialize_with = "or_default")]
    pub engine: String,
    /// Another engine has applied the log up to here; 0: none has.
    #[serde(default, with = "IndexField")]
    pub engine_after: Index,
}

impl LastBuild {
    /// A damaged file is like none: the database names its level too.
    pub fn read(dir: &Path) -> Option<LastBuild> {
        durable::read_record(dir, FILE, FILE_BYTES_MAX).ok()?.valid()
    }

    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let formats = [("format", FORMAT), ("content_format", hash::FORMAT)];
        durable::write_record(dir, FILE, self, &formats)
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

/// Why this `-feature-level-max` cannot be kept: the start would raise the level beyond it.
pub fn flag_refusal(dir: &Path, level_max: Option<u64>) -> Option<String> {
    let least = FeatureLevel::SERVED_MIN;
    let flag = level_max.filter(|flag| *flag < least.0.into())?;
    let has_risen = LastBuild::read(dir).is_some_and(|it| it.level.is_served())
        || peek_settings(&dir.join(DATABASE_FILE)).is_some_and(|it| it.level.is_served());
    (!has_risen).then(|| {
        format!(
            "-feature-level-max {flag} is too low: this release raises the feature level to at least {least}, and only Ferrolite {} or \
             later can open the data afterwards. Nothing was changed. Make a backup, and start with -feature-level-max {least} or \
             without the flag",
            FeatureLevel::SERVED_MIN_RELEASE
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::{Scratch, records};

    const RELEASED: &str = concat!(
        r#"{"content_format":1,"engine":"e","engine_after":9,"format":1,"level":7,"#,
        r#""version":"0.6.0"}"#
    );

    #[test]
    fn a_low_limit_is_refused_unless_the_level_has_risen_already() {
        let scratch = Scratch::new();
        let served = u64::from(FeatureLevel::SERVED_MIN.0);
        let flags = [Some(served - 1), Some(served), Some(256), None];
        let refused = || flags.map(|it| flag_refusal(scratch.dir(), it).is_some());
        assert_eq!(refused(), [true, false, false, false]);
        records::put(scratch.dir(), FILE, RELEASED);
        assert_eq!(refused(), [true, false, false, false]);
        records::put(scratch.dir(), FILE, &RELEASED.replace(":7,", &format!(":{served},")));
        assert_eq!(refused(), [false; 4]);
    }

    #[test]
    fn the_released_record_is_read_and_written_unchanged() {
        let scratch = Scratch::new();
        let read = |text: &str| {
            records::put(scratch.dir(), FILE, text);
            LastBuild::read(scratch.dir())
        };
        let found = read(RELEASED).unwrap();
        assert_eq!((found.level.0, found.engine_after), (7, Index(9)));
        found.write(scratch.dir()).unwrap();
        assert_eq!(records::get(scratch.dir(), FILE), RELEASED);
        for (key, text) in records::spoiled(RELEASED) {
            let expected = match &*key {
                "level" | "version" => None,
                "engine" => Some(LastBuild { engine: String::new(), ..found.clone() }),
                "engine_after" => Some(LastBuild { engine_after: Index(0), ..found.clone() }),
                _ => Some(found.clone()),
            };
            assert_eq!(read(&text), expected, "{text}");
        }
        assert_eq!(read(r#"{"level":256,"version":"9"}"#), None);
        assert_eq!(read(r#"["0.6.0",7,"e",9]"#), None);
        assert_eq!(read(&RELEASED.replace('{', r#"{"level":1,"#)), Some(found));
    }
}

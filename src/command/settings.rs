//! What decides how entries are applied. It belongs to the cluster and changes at one index.

use super::DecodeError;
use super::bytes::Input;
use std::fmt;

/// A feature level: one set of entry kinds, formats and apply behaviour. A released level never
/// changes. `docs/formats.md` says what each one brings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Level(pub u8);

impl Level {
    /// Release 0.1.0.
    pub const FIRST: Level = Level(1);
    /// Release 0.2.0.
    pub const SECOND: Level = Level(2);
    /// Sessions: interactive transactions and conditional batches.
    pub const THIRD: Level = Level(3);
    /// The leader alone decides whether a transaction commits.
    pub const FOURTH: Level = Level(4);
    /// This build knows all levels from the first to this one.
    pub const NEWEST: Level = Level::FOURTH;
}

impl Default for Level {
    fn default() -> Level {
        Level::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The replicated settings. At level 1 they are not in the log, and each node uses its own flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub(crate) level: Level,
    /// `-fk`.
    pub(crate) foreign_keys: bool,
}

impl Settings {
    /// Level u8, foreign keys u8. The level says what follows it.
    pub(crate) fn encode(self) -> [u8; 2] {
        [self.level.0, u8::from(self.foreign_keys)]
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Settings, DecodeError> {
        let mut input = Input::new(bytes);
        let level = Level(input.u8()?);
        if !(Level::SECOND..=Level::NEWEST).contains(&level) {
            return Err(DecodeError::Version(level.0));
        }
        let foreign_keys = match input.u8()? {
            flag @ 0..=1 => flag == 1,
            other => return Err(DecodeError::Tag(other)),
        };
        input.end()?;
        Ok(Settings { level, foreign_keys })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_of_a_known_level_are_read() {
        let settings = Settings { level: Level::SECOND, foreign_keys: true };
        assert_eq!(settings.encode(), [2, 1]);
        assert_eq!(Settings::decode(&[2, 1]), Ok(settings));
        for bytes in [&[1, 0][..], &[Level::NEWEST.0 + 1, 0], &[2, 2], &[2], &[2, 0, 0]] {
            assert!(Settings::decode(bytes).is_err(), "{bytes:?}");
        }
    }
}

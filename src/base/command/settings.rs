//! What decides how entries are applied. It belongs to the cluster and changes at one index.

use super::DecodeError;
use super::bytes::Input;
use std::fmt;
use std::ops::RangeInclusive;

/// A feature level: one set of entry kinds, formats and apply behaviour. A released level never
/// changes. `docs/upgrading.md` says what each one brings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeatureLevel(pub u8);

impl FeatureLevel {
    /// Release 0.1.0.
    pub const FIRST: FeatureLevel = FeatureLevel(1);
    /// Release 0.2.0.
    pub const SECOND: FeatureLevel = FeatureLevel(2);
    /// Sessions: interactive transactions and conditional batches.
    pub const THIRD: FeatureLevel = FeatureLevel(3);
    /// The leader alone decides whether a transaction commits.
    pub const FOURTH: FeatureLevel = FeatureLevel(4);
    /// The result of an entry depends only on the entry and the database.
    pub const FIFTH: FeatureLevel = FeatureLevel(5);
    /// Each transaction behaves as on a new connection, and the result digest covers values.
    pub const SIXTH: FeatureLevel = FeatureLevel(6);
    /// Any write can be refused for lack of space, and copied names are stored as in SQLite.
    pub const SEVENTH: FeatureLevel = FeatureLevel(7);
    /// Strict requests, and savepoints that only memory limits.
    pub const EIGHTH: FeatureLevel = FeatureLevel(8);
    /// A result describes its own statement, and foreign keys lose no rows unasked.
    pub const NINTH: FeatureLevel = FeatureLevel(9);
    /// This build knows all levels from the first to this one.
    pub const NEWEST: FeatureLevel = FeatureLevel::NINTH;
}

impl Default for FeatureLevel {
    fn default() -> FeatureLevel {
        FeatureLevel::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The replicated settings. At level 1 they are not in the log, and each node uses its own flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub level: FeatureLevel,
    /// `-fk`.
    pub foreign_keys: bool,
    /// `-idempotency-keys-max`. 0 below level 4, where it is not a setting.
    pub keys_max: u64,
}

impl Settings {
    pub const KEYS_DEFAULT: u64 = 10_000_000;
    /// The values of `keys_max`. The index of keys tells their records apart by 32 bits.
    pub const KEYS_ALLOWED: RangeInclusive<u64> = 1000..=1_000_000_000;

    /// With the defaults of everything else.
    pub fn new(level: FeatureLevel, foreign_keys: bool) -> Settings {
        let keys_max = if level >= FeatureLevel::FOURTH { Settings::KEYS_DEFAULT } else { 0 };
        Settings { level, foreign_keys, keys_max }
    }

    /// Level u8, foreign keys u8. The level says what follows it: from level 4 on, `keys_max` u64.
    pub fn encode(self) -> Vec<u8> {
        let mut bytes = vec![self.level.0, u8::from(self.foreign_keys)];
        if self.level >= FeatureLevel::FOURTH {
            bytes.extend_from_slice(&self.keys_max.to_le_bytes());
        }
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Settings, DecodeError> {
        let mut input = Input::new(bytes);
        let level = FeatureLevel(input.u8()?);
        if !(FeatureLevel::SECOND..=FeatureLevel::NEWEST).contains(&level) {
            return Err(DecodeError::Version(level.0));
        }
        let foreign_keys = match input.u8()? {
            flag @ 0..=1 => flag == 1,
            other => return Err(DecodeError::Tag(other)),
        };
        let mut settings = Settings::new(level, foreign_keys);
        if level >= FeatureLevel::FOURTH {
            settings.keys_max = input.u64()?;
            if !Settings::KEYS_ALLOWED.contains(&settings.keys_max) {
                return Err(DecodeError::Length(settings.keys_max as usize));
            }
        }
        input.end()?;
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_of_a_known_level_are_read() {
        let settings = Settings::new(FeatureLevel::SECOND, true);
        assert_eq!(settings.encode(), [2, 1]);
        assert_eq!(Settings::decode(&[2, 1]), Ok(settings));
        for bytes in [&[1, 0][..], &[FeatureLevel::NEWEST.0 + 1, 0], &[2, 2], &[2], &[2, 0, 0]] {
            assert!(Settings::decode(bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn the_budget_of_keys_is_encoded_from_level_4_on() {
        assert_eq!(Settings::new(FeatureLevel::THIRD, false).encode(), [3, 0]);
        let settings = Settings { keys_max: 1024, ..Settings::new(FeatureLevel::FOURTH, false) };
        assert_eq!(settings.encode(), [4, 0, 0, 4, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Settings::decode(&settings.encode()), Ok(settings));
        assert!(Settings::decode(&[4, 0]).is_err());
        for keys_max in [0, 999, 1_000_000_001] {
            assert!(Settings::decode(&Settings { keys_max, ..settings }.encode()).is_err());
        }
    }
}

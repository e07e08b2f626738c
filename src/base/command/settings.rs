//! What decides how entries are applied. It belongs to the cluster and changes at one index.

use super::bytes::{Input, encode_bytes};
use super::{DecodeError, Zone};
use std::fmt;
use std::ops::RangeInclusive;

/// A feature level: one set of entry kinds, formats and apply behaviour. A released level never
/// changes.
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
    /// Writes have the results of SQLite 3.55.
    pub const TENTH: FeatureLevel = FeatureLevel(10);
    /// This build knows all levels from the first to this one.
    pub const NEWEST: FeatureLevel = FeatureLevel::TENTH;
    /// The level of the previous release. Lower ones are replayed and read, but take no new writes,
    /// and a build that does not know this one is no peer.
    pub const SERVED_MIN: FeatureLevel = FeatureLevel::NINTH;
    /// The release whose newest level is [`Self::SERVED_MIN`].
    pub const SERVED_MIN_RELEASE: &str = "0.8.0";

    pub fn is_served(self) -> bool {
        self >= FeatureLevel::SERVED_MIN
    }

    /// The highest level that this `-feature-level-max` allows.
    pub fn allowed_by(flag: Option<u64>) -> FeatureLevel {
        let held = flag.and_then(|level| u8::try_from(level).ok());
        held.map_or(Self::NEWEST, FeatureLevel).clamp(Self::SERVED_MIN, Self::NEWEST)
    }

    /// What an operator does whose nodes or data are below [`Self::SERVED_MIN`].
    pub fn way_to_upgrade() -> String {
        format!(
            "stop all nodes and replace them together, or first reach feature level {} with \
             Ferrolite {}",
            Self::SERVED_MIN,
            Self::SERVED_MIN_RELEASE
        )
    }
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

/// The memory that one statement of a write may take, and the member that has no more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    pub mib: u16,
    pub member: String,
}

impl MemoryLimit {
    pub fn bytes(&self) -> usize {
        usize::from(self.mib) << 20
    }

    /// The error of a statement that needs more. Outcomes store it, so it belongs to level 9.
    pub fn refusal(&self) -> String {
        format!(
            "the statement needs too much memory: a write may take {} MiB, because of the \
             -memory-budget of node {}. Split the statement. If that is impossible, as for an \
             index on very long rows, give that node a larger budget",
            self.mib, self.member
        )
    }
}

/// The replicated settings. At level 1 they are not in the log, and each node uses its own flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub level: FeatureLevel,
    /// `-fk`: foreign keys are enforced.
    pub foreign_keys: bool,
    /// Neither `-fk` nor `-fk=false` was ever given. See [`Settings::asks_about_keys`].
    pub lacks_fk_choice: bool,
    /// `-idempotency-keys-max`. 0 below level 4, where it is not a setting.
    pub keys_max: u64,
    /// All voters have run with `-auth`, so a member without it serves nothing. From level 9 on.
    pub requires_users: bool,
    /// `-time-zone`. UTC below level 9.
    pub zone: Zone,
    /// From level 9 on. `None`: a statement has the fixed limit of earlier levels.
    pub write_memory: Option<MemoryLimit>,
}

impl Settings {
    /// The `keys_max` of levels 4 to 8 if no flag sets it.
    pub const KEYS_EVICTED_AFTER: u64 = 10_000_000;
    /// The values of the flag, besides 0.
    pub const KEYS_ALLOWED: RangeInclusive<u64> = 1000..=1_000_000_000;
    /// The `keys_max` that stands for no limit. The index tells records apart by 32 bits.
    pub const KEYS_UNLIMITED: u64 = 4_000_000_000;
    const FK_UNCHOSEN: u8 = 2;

    /// With the defaults of everything else, as for a cluster that has chosen `foreign_keys`.
    pub fn new(level: FeatureLevel, foreign_keys: bool) -> Settings {
        let keys_max = Settings::KEYS_UNLIMITED;
        Settings { level, foreign_keys, keys_max, ..Settings::default() }.within_level()
    }

    /// Replaces what the level does not have.
    pub fn within_level(mut self) -> Settings {
        if self.level < FeatureLevel::NINTH {
            self.lacks_fk_choice = false;
            self.requires_users = false;
            self.zone = Zone::default();
            self.write_memory = None;
            if self.keys_max == Settings::KEYS_UNLIMITED {
                self.keys_max = Settings::KEYS_EVICTED_AFTER;
            }
        }
        if self.level < FeatureLevel::FOURTH {
            self.keys_max = 0;
        }
        self
    }

    /// A `keys_max` as the flag has it.
    pub fn shown_keys_max(keys_max: u64) -> u64 {
        if keys_max == Settings::KEYS_UNLIMITED { 0 } else { keys_max }
    }

    /// Whether a write fails if its result depends on `-fk`. Foreign keys are otherwise off then.
    pub fn asks_about_keys(&self) -> bool {
        self.lacks_fk_choice
    }

    /// The value of `-fk`. `None`: the cluster asks.
    pub fn fk_choice(&self) -> Option<bool> {
        (!self.lacks_fk_choice).then_some(self.foreign_keys)
    }

    /// Level u8, foreign keys u8. The level says what follows it: from level 4 on, `keys_max` u64,
    /// and from level 9 on, `requires_users` u8, the zone, and the MiB of a write u16, with
    /// their member unless they are 0.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![self.level.0, self.fk_choice().map_or(Self::FK_UNCHOSEN, u8::from)];
        if self.level >= FeatureLevel::FOURTH {
            bytes.extend_from_slice(&self.keys_max.to_le_bytes());
        }
        if self.level >= FeatureLevel::NINTH {
            bytes.push(self.requires_users.into());
            self.zone.encode(&mut bytes);
            let limit = self.write_memory.as_ref();
            bytes.extend_from_slice(&limit.map_or(0, |it| it.mib).to_le_bytes());
            if let Some(limit) = limit {
                encode_bytes(&mut bytes, limit.member.as_bytes());
            }
        }
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Settings, DecodeError> {
        let mut input = Input::new(bytes);
        let level = FeatureLevel(input.u8()?);
        if !(FeatureLevel::SECOND..=FeatureLevel::NEWEST).contains(&level) {
            return Err(DecodeError::Version(level.0));
        }
        let is_ninth = level >= FeatureLevel::NINTH;
        let mut settings = match input.u8()? {
            flag @ 0..=1 => Settings::new(level, flag == 1),
            Self::FK_UNCHOSEN if is_ninth => {
                Settings { lacks_fk_choice: true, ..Settings::new(level, false) }
            }
            other => return Err(DecodeError::Tag(other)),
        };
        if level >= FeatureLevel::FOURTH {
            settings.keys_max = input.u64()?;
            let is_unlimited = is_ninth && settings.keys_max == Settings::KEYS_UNLIMITED;
            if !is_unlimited && !Settings::KEYS_ALLOWED.contains(&settings.keys_max) {
                return Err(DecodeError::Length(settings.keys_max as usize));
            }
        }
        if is_ninth {
            settings.requires_users = match input.u8()? {
                flag @ 0..=1 => flag == 1,
                other => return Err(DecodeError::Tag(other)),
            };
            settings.zone = Zone::decode(&mut input)?;
            settings.write_memory = match input.u16()? {
                0 => None,
                mib => Some(MemoryLimit { mib, member: input.text()? }),
            };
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
        assert_eq!(Settings::decode(&settings.encode()), Ok(settings.clone()));
        assert!(Settings::decode(&[4, 0]).is_err());
        for keys_max in [0, 999, 1_000_000_001, Settings::KEYS_UNLIMITED] {
            assert!(Settings::decode(&Settings { keys_max, ..settings.clone() }.encode()).is_err());
        }
    }

    #[test]
    fn level_9_adds_the_missing_choice_and_the_zone() {
        let zone = Zone::named("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let ninth = Settings {
            lacks_fk_choice: true,
            requires_users: true,
            zone,
            write_memory: Some(MemoryLimit { mib: 88, member: "a".into() }),
            ..Settings::new(FeatureLevel::NINTH, false)
        };
        let bytes = ninth.encode();
        assert_eq!(Settings::decode(&bytes), Ok(ninth.clone()));
        assert!((0..bytes.len()).all(|end| Settings::decode(&bytes[..end]).is_err()));
        let eighth = Settings { level: FeatureLevel::EIGHTH, ..ninth }.within_level();
        assert_eq!(eighth.encode(), [8, 0, 0x80, 0x96, 0x98, 0, 0, 0, 0, 0]);
    }
}

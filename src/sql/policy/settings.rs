//! PRAGMAs whose value may change what statements do. They are in force until the end of the
//! client's request: clients have no connection of their own on which they could stay in force.
//!
//! This module only holds the data; `apply::applier` applies them.

use crate::language::tokens;

/// What a PRAGMA sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PragmaSetting {
    ForeignKeys,
    /// In force only until the end of the transaction.
    DeferForeignKeys,
    AnalysisLimit,
    /// The number of one of [`FLAGS`].
    Flag(usize),
}

/// The names of PRAGMAs that are on or off, and whether they are usually on.
pub const FLAGS: [(&str, bool); 8] = [
    ("automatic_index", true),
    ("full_column_names", false),
    ("ignore_check_constraints", false),
    ("legacy_alter_table", false),
    ("recursive_triggers", false),
    ("reverse_unordered_selects", false),
    ("short_column_names", true),
    ("trusted_schema", true),
];

impl PragmaSetting {
    /// Finds a setting by the PRAGMA's name in small letters.
    pub fn named(name: &str) -> Option<PragmaSetting> {
        match name {
            "foreign_keys" => Some(PragmaSetting::ForeignKeys),
            "defer_foreign_keys" => Some(PragmaSetting::DeferForeignKeys),
            "analysis_limit" => Some(PragmaSetting::AnalysisLimit),
            _ => FLAGS.iter().position(|(flag, _)| *flag == name).map(PragmaSetting::Flag),
        }
    }

    /// Whether its value may change what this read returns. A read sees the settings for writes
    /// only in its plan, in a check, or by their names.
    pub fn affects_read(self, sql: &str) -> bool {
        let mentions = |word: &str| tokens::mentions(sql, word);
        match self.name() {
            name @ ("foreign_keys" | "defer_foreign_keys") => mentions(name),
            name @ ("analysis_limit"
            | "ignore_check_constraints"
            | "legacy_alter_table"
            | "recursive_triggers") => {
                [name, "explain", "integrity_check", "quick_check"].into_iter().any(mentions)
            }
            _ => true,
        }
    }

    /// The PRAGMA's name in small letters.
    pub fn name(self) -> &'static str {
        match self {
            PragmaSetting::ForeignKeys => "foreign_keys",
            PragmaSetting::DeferForeignKeys => "defer_foreign_keys",
            PragmaSetting::AnalysisLimit => "analysis_limit",
            PragmaSetting::Flag(number) => FLAGS[number].0,
        }
    }
}

/// The settings in force. They are part of an entry's progress, so that they are in force again
/// after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PragmaSettings {
    /// `None`: as `-fk` has set it.
    pub foreign_keys: Option<bool>,
    /// One bit for each of [`FLAGS`] that does not have its usual value.
    pub unusual: u8,
    pub analysis_limit: u16,
}

impl PragmaSettings {
    pub const BYTES: usize = 4;

    pub fn encode(self) -> [u8; PragmaSettings::BYTES] {
        let foreign_keys = match self.foreign_keys {
            None => 0,
            Some(false) => 1,
            Some(true) => 2,
        };
        let [low, high] = self.analysis_limit.to_le_bytes();
        [foreign_keys, self.unusual, low, high]
    }

    pub fn decode(
        [foreign_keys, unusual, low, high]: [u8; PragmaSettings::BYTES],
    ) -> PragmaSettings {
        let foreign_keys = match foreign_keys {
            1 => Some(false),
            2 => Some(true),
            _ => None,
        };
        PragmaSettings { foreign_keys, unusual, analysis_limit: u16::from_le_bytes([low, high]) }
    }

    /// The settings after one more PRAGMA.
    pub fn with(self, setting: PragmaSetting, value: i64) -> PragmaSettings {
        match setting {
            PragmaSetting::ForeignKeys => PragmaSettings { foreign_keys: Some(value != 0), ..self },
            PragmaSetting::DeferForeignKeys => self,
            // More rows do not make better plans. (SQLite ignores a negative limit.)
            PragmaSetting::AnalysisLimit => match u16::try_from(value.min(u16::MAX.into())) {
                Ok(analysis_limit) => PragmaSettings { analysis_limit, ..self },
                Err(_) => self,
            },
            PragmaSetting::Flag(number) => {
                let bit = 1 << number;
                let is_unusual = (value != 0) != FLAGS[number].1;
                PragmaSettings {
                    unusual: if is_unusual { self.unusual | bit } else { self.unusual & !bit },
                    ..self
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_come_back_as_they_were_recorded() {
        let mut settings = PragmaSettings::default();
        assert_eq!(settings.encode(), [0; 4]);
        for (name, value) in
            [("foreign_keys", 1), ("analysis_limit", 1 << 20), ("recursive_triggers", 1)]
        {
            settings = settings.with(PragmaSetting::named(name).unwrap(), value);
        }
        assert_eq!(PragmaSettings::decode(settings.encode()), settings);
        assert_eq!(settings.analysis_limit, u16::MAX);
        let usual = settings.with(PragmaSetting::named("recursive_triggers").unwrap(), 0);
        assert_eq!(usual.with(PragmaSetting::named("trusted_schema").unwrap(), 7).unusual, 0);
    }
}

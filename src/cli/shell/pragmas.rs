//! The PRAGMAs that hold for later statements. A node forgets them at the end of each request, so
//! the shell sends them again with every request that they can affect.

use ferrolite_sql::policy::settings::{FLAGS, PragmaSetting};
use std::collections::BTreeMap;

/// Whether the PRAGMA can be set inside a transaction, and then holds after it.
pub fn outlasts_transaction(setting: PragmaSetting) -> bool {
    !matches!(setting, PragmaSetting::ForeignKeys | PragmaSetting::DeferForeignKeys)
}

/// The values that may differ from a node's defaults, by name.
#[derive(Clone, Default)]
pub struct Pragmas(BTreeMap<&'static str, i64>);

impl Pragmas {
    pub fn set(&mut self, setting: PragmaSetting, value: i64) {
        let is_default = match setting {
            // That depends on `-fk`.
            PragmaSetting::ForeignKeys => false,
            PragmaSetting::Flag(number) => value == i64::from(FLAGS[number].1),
            PragmaSetting::DeferForeignKeys | PragmaSetting::AnalysisLimit => value == 0,
        };
        match is_default {
            true => self.0.remove(setting.name()),
            false => self.0.insert(setting.name(), value),
        };
    }

    pub fn get(&self, setting: PragmaSetting) -> Option<i64> {
        self.0.get(setting.name()).copied()
    }

    pub fn affect_read(&self, sql: &str) -> bool {
        self.0.keys().filter_map(|name| PragmaSetting::named(name)).any(|it| it.affects_read(sql))
    }

    /// The SQL string to send first in a request.
    pub fn prelude(&self) -> Option<String> {
        let statements = self.0.iter().map(|(name, value)| format!("PRAGMA {name}={value};"));
        (!self.0.is_empty()).then(|| statements.collect())
    }

    /// The end of the query string that begins a transaction.
    pub fn parameters(&self) -> String {
        self.0.iter().map(|(name, value)| format!("&pragma={name}:{value}")).collect()
    }
}

//! Puts the PRAGMAs of a request in force on the applying connection, and back when it ends.

use crate::db::apply::applier::Applier;
use crate::db::apply::result::Ran;
use crate::db::apply::run::Run;
use crate::db::fatal::Fatal;
use crate::db::policy::settings::{FLAGS, PragmaSetting, PragmaSettings};
use crate::db::tokens;

impl Applier {
    /// Runs a PRAGMA of this kind. If its value is already in force, it does nothing. Otherwise the
    /// entry must be alone.
    pub fn run_setting(
        &mut self,
        run: &mut Run<'_>,
        setting: PragmaSetting,
        value: i64,
    ) -> Result<Ran, Fatal> {
        if setting == PragmaSetting::DeferForeignKeys {
            return self.set_deferral(run, value != 0);
        }
        let wanted = self.pragmas.settings.with(setting, value);
        let is_change = match setting {
            PragmaSetting::ForeignKeys => self.pragmas.foreign_keys != (value != 0),
            _ => wanted != self.pragmas.settings,
        };
        if !is_change {
            return Ok(Ran::Done(None));
        }
        if !run.entry.is_alone {
            return Ok(Ran::NeedsAlone);
        }
        let name = setting.name();
        if !run.holds_other_statements() {
            let or = match (setting, value != 0) {
                (PragmaSetting::ForeignKeys, true) => ", or start every node with -fk",
                (PragmaSetting::ForeignKeys, false) => ", or start every node without -fk",
                _ => "",
            };
            return Ok(Ran::failed(&format!(
                "PRAGMA {name} holds to the end of its request: send it together with the statements that it is for{or}"
            )));
        }
        if setting == PragmaSetting::ForeignKeys
            && run.in_transaction()
            && (run.has_begun() || run.client.has_acted)
        {
            // As in SQLite, it has no effect there. If no later statement relies on it, that is
            // harmless.
            if !run.is_followed() {
                return Ok(Ran::Done(None));
            }
            run.client.was_refused = true;
            return Ok(Ran::failed(
                "PRAGMA foreign_keys has no effect within a transaction: send it before the transaction begins",
            ));
        }
        self.switch_settings(wanted)?;
        Ok(Ran::Done(None))
    }

    /// Applies to the open transaction, or else to the next one, as in SQLite.
    fn set_deferral(&mut self, run: &mut Run<'_>, on: bool) -> Result<Ran, Fatal> {
        if on == run.client.defers_foreign_keys {
            return Ok(Ran::Done(None));
        }
        if !run.entry.is_alone {
            return Ok(Ran::NeedsAlone);
        }
        run.client.defers_foreign_keys = on;
        if run.in_transaction() {
            self.defer_foreign_keys(on)?;
        }
        Ok(Ran::Done(None))
    }

    /// Begins a transaction for the client. Foreign keys are deferred in it if the client has asked
    /// for that before.
    pub fn begin_for(&mut self, run: &Run<'_>) -> Result<(), Fatal> {
        self.begin()?;
        if run.client.defers_foreign_keys { self.defer_foreign_keys(true) } else { Ok(()) }
    }

    pub fn defer_foreign_keys(&mut self, on: bool) -> Result<(), Fatal> {
        let sql =
            if on { "PRAGMA defer_foreign_keys = ON" } else { "PRAGMA defer_foreign_keys = OFF" };
        self.connection
            .execute(sql)
            .map_err(|error| Fatal::sqlite("setting defer_foreign_keys", &error))
    }

    /// Puts these settings in force, and all others back to their usual values.
    pub fn switch_settings(&mut self, settings: PragmaSettings) -> Result<(), Fatal> {
        if settings == self.pragmas.settings {
            return Ok(());
        }
        let failed = |error| Fatal::sqlite("switching a PRAGMA", &error);
        self.pragmas.foreign_keys =
            settings.foreign_keys.unwrap_or(self.pragmas.foreign_keys_usually);
        self.connection.set_foreign_keys(self.pragmas.foreign_keys).map_err(failed)?;
        for (number, (name, usually_on)) in FLAGS.iter().enumerate() {
            let is_unusual = |settings: PragmaSettings| settings.unusual >> number & 1 != 0;
            if is_unusual(settings) != is_unusual(self.pragmas.settings) {
                let value = u8::from(is_unusual(settings) != *usually_on);
                self.connection.execute(&format!("PRAGMA {name} = {value}")).map_err(failed)?;
            }
        }
        if settings.analysis_limit != self.pragmas.settings.analysis_limit {
            let sql = format!("PRAGMA analysis_limit = {}", settings.analysis_limit);
            self.connection.execute(&sql).map_err(failed)?;
        }
        self.pragmas.settings = settings;
        Ok(())
    }
}

impl Run<'_> {
    /// The client's request also holds statements that do more than prepare for others.
    fn holds_other_statements(&self) -> bool {
        let is_end = |sql: &&str| sql.is_empty();
        let all: Vec<_> =
            self.entry.request.statements.iter().map(|statement| statement.sql.as_str()).collect();
        let (before, after) = all.split_at(self.string.number);
        let mut clients = before
            .iter()
            .rev()
            .take_while(|sql| !is_end(sql))
            .chain(after.iter().take_while(|sql| !is_end(sql)));
        clients.any(|sql| tokens::has_effect(sql))
    }

    /// A later statement in the client's request does more than prepare for others.
    fn is_followed(&self) -> bool {
        let strings = &self.entry.request.statements[self.string.number..];
        let rest = &strings[0].sql[self.string.position.bytes..];
        let mut later = strings[1..]
            .iter()
            .map(|statement| statement.sql.as_str())
            .take_while(|sql| !sql.is_empty());
        self.script.has_later || tokens::has_effect(rest) || later.any(tokens::has_effect)
    }
}

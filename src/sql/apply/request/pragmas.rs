//! Puts the PRAGMAs of a request in force on the applying connection, and back when it ends.

use super::RequestRun;
use crate::apply::result::StatementEnd;
use crate::fatal::Fatal;
use crate::language::tokens;
use crate::policy::settings::PragmaSetting;

impl RequestRun<'_> {
    /// Runs a PRAGMA that sets `setting`. If the value is already in force, it does nothing.
    /// Otherwise the log entry must be alone, in transactions that no other entry shares.
    pub fn run_setting(
        &mut self,
        setting: PragmaSetting,
        value: i64,
    ) -> Result<StatementEnd, Fatal> {
        if setting == PragmaSetting::DeferForeignKeys {
            return self.set_deferral(value != 0);
        }
        let wanted = self.db.pragmas.settings.with(setting, value);
        let is_change = match setting {
            PragmaSetting::ForeignKeys => self.db.pragmas.foreign_keys != (value != 0),
            _ => wanted != self.db.pragmas.settings,
        };
        if !is_change {
            return Ok(StatementEnd::Done(None));
        }
        if !self.scope.is_alone {
            return Ok(StatementEnd::NeedsAlone);
        }
        let name = setting.name();
        if !self.holds_other_statements() {
            let or = match (setting, value != 0) {
                (PragmaSetting::ForeignKeys, true) => ", or start every node with -fk",
                (PragmaSetting::ForeignKeys, false) => ", or start every node with -fk=false",
                _ => "",
            };
            return Ok(StatementEnd::failed(&format!(
                "PRAGMA {name} holds to the end of its request: send it together with the statements that it is for{or}"
            )));
        }
        if setting == PragmaSetting::ForeignKeys
            && self.in_transaction()
            && (self.has_begun() || self.client.has_acted)
        {
            // As in SQLite, this PRAGMA has no effect in a transaction. If no later statement
            // relies on it, that is harmless.
            if !self.is_followed(tokens::has_effect) {
                return Ok(StatementEnd::Done(None));
            }
            self.scope.was_refused = true;
            return Ok(StatementEnd::failed(
                "PRAGMA foreign_keys has no effect within a transaction: send it before the transaction begins",
            ));
        }
        self.db.switch_settings(wanted)?;
        Ok(StatementEnd::Done(None))
    }

    /// Defers foreign keys in the open transaction, or else in the next one, as SQLite does.
    fn set_deferral(&mut self, on: bool) -> Result<StatementEnd, Fatal> {
        if on == self.client.defers_foreign_keys {
            return Ok(StatementEnd::Done(None));
        }
        if !self.scope.is_alone {
            return Ok(StatementEnd::NeedsAlone);
        }
        self.client.defers_foreign_keys = on;
        if self.in_transaction() {
            self.db.defer_foreign_keys(on)?;
        }
        Ok(StatementEnd::Done(None))
    }

    /// The client's request also holds statements that do more than prepare for others.
    fn holds_other_statements(&self) -> bool {
        let is_end = |sql: &&str| sql.is_empty();
        let all: Vec<_> =
            self.request.statements.iter().map(|statement| statement.sql.as_str()).collect();
        let (before, after) = all.split_at(self.string.number);
        let mut clients = before
            .iter()
            .rev()
            .take_while(|sql| !is_end(sql))
            .chain(after.iter().take_while(|sql| !is_end(sql)));
        clients.any(|sql| tokens::has_effect(sql))
    }

    /// Whether `counts` is true for any SQL of the client's request after the running statement.
    pub fn is_followed(&self, counts: fn(&str) -> bool) -> bool {
        let strings = &self.request.statements[self.string.number..];
        let rest = &strings[0].sql[self.string.position.bytes..];
        let mut later = strings[1..]
            .iter()
            .map(|statement| statement.sql.as_str())
            .take_while(|sql| !sql.is_empty());
        self.script.has_later || counts(rest) || later.any(counts)
    }
}

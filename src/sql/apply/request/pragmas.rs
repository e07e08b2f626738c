//! Puts the PRAGMAs of a request in force on the applying connection, and back when it ends.

use super::RequestRun;
use crate::apply::result::StatementEnd;
use crate::fatal::Fatal;
use crate::language::tokens;
use crate::policy::settings::PragmaSetting;
use ferrolite_base::command::strict;

impl RequestRun<'_> {
    /// Runs a PRAGMA that sets `setting`. If the value is already in force, it does nothing.
    /// Otherwise the log entry must be alone, in transactions that no other entry shares.
    pub fn run_setting(
        &mut self,
        setting: PragmaSetting,
        value: i64,
    ) -> Result<StatementEnd, Fatal> {
        let is_of_keys = setting == PragmaSetting::ForeignKeys;
        let is_outside = self.is_between_own_transactions();
        // Afterwards, SQLite would forget the violations so far, or miss their repair.
        if is_outside
            && (is_of_keys || setting == PragmaSetting::DeferForeignKeys && value == 0)
            && let Some(text) = self.check_keys()?
        {
            return Ok(StatementEnd::failed(&text));
        }
        if setting == PragmaSetting::DeferForeignKeys {
            return self.set_deferral(value != 0);
        }
        let wanted = self.db.pragmas.settings.with(setting, value);
        let asks = self.db.pragmas.asks_about_keys;
        let is_change = match setting {
            PragmaSetting::ForeignKeys => asks || self.db.pragmas.foreign_keys != (value != 0),
            _ => wanted != self.db.pragmas.settings,
        };
        if !is_change {
            return Ok(StatementEnd::Done(None));
        }
        if !self.scope.is_alone {
            return Ok(StatementEnd::NeedsAlone);
        }
        let name = setting.name();
        // With `-fk=false` this PRAGMA would succeed anywhere, and the keys would be off.
        let declines_keys = is_of_keys && asks && value == 0;
        if declines_keys && !self.request.queued {
            // The choice is for the whole transaction, unless other clients share that.
            self.client.dropped.clear();
            self.db.connection.forget_violations();
        }
        // The dump of an empty database has only BEGIN and COMMIT after it.
        let is_of_dump = self.is_whole_load() && !self.is_last();
        if !declines_keys && !is_of_dump && !self.holds_other_statements() {
            let or = match (setting, value != 0) {
                (PragmaSetting::ForeignKeys, true) => ", or start every node with -fk",
                (PragmaSetting::ForeignKeys, false) => ", or start every node with -fk=false",
                _ => "",
            };
            return Ok(StatementEnd::failed(&format!(
                "PRAGMA {name} holds to the end of its request: send it together with the statements that it is for{or}"
            )));
        }
        if is_of_keys
            && !(is_outside || declines_keys)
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
        self.client.chosen_keys = wanted.foreign_keys;
        self.db.switch_settings(wanted)?;
        Ok(StatementEnd::Done(None))
    }

    /// The only open transaction is one that the client has not asked for. Its PRAGMAs must act as
    /// they do outside of transactions.
    fn is_between_own_transactions(&self) -> bool {
        if self.is_whole_load() {
            return !self.has_inner_transaction();
        }
        self.db.rules.switches_keys_in_added_transactions
            && strict::has_added_transaction(self.request)
            && !self.has_begun()
            && self.client.savepoints.is_empty()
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
        self.has_after(self.string.position.bytes, counts)
    }

    /// The same from this offset of the running string on.
    pub fn has_after(&self, offset: usize, counts: fn(&str) -> bool) -> bool {
        let strings = &self.request.statements[self.string.number..];
        let rest = &strings[0].sql[offset..];
        let mut later = strings[1..]
            .iter()
            .map(|statement| statement.sql.as_str())
            .take_while(|sql| !sql.is_empty());
        self.script.has_later || counts(rest) || later.any(counts)
    }
}

//! Lets a load insert children before their parents, from feature level 8 on. `strings` calls it.
//!
//! SQLite cannot defer a foreign key whose parent table or unique index is still missing. So when a
//! statement of a load fails a foreign key, it runs again with foreign keys off, like the rest of
//! its transaction, and the COMMIT searches for new orphans. Outside of a transaction, an implicit
//! one begins there. A load that fails no key never gets here, and so keeps its cascades.

use super::RequestRun;
use super::transactions::ClientTransaction;
use crate::apply::key_choice::without_question;
use crate::apply::observers::schema::StatementInfo;
use crate::apply::result::StatementEnd;
use crate::apply::session::violations::{ExistingViolations, Reference};
use crate::apply::statement::{Core, Parts, TEXT_FOREIGN_KEY};
use crate::changes::tables::TableSet;
use crate::fatal::Fatal;
use crate::language::tokens::{self, Leading, begins_with};
use crate::policy::facts::Control;
use crate::policy::settings::PragmaSettings;
use ferrolite_sqlite::SqliteError;

/// It never outlasts a transaction, so a node that has crashed needs no record of it.
pub struct PostponedKeys {
    existing: ExistingViolations,
    /// The load's own `PRAGMA foreign_keys`.
    setting: Option<bool>,
    is_implicit: bool,
}

impl RequestRun<'_> {
    pub fn may_postpone_keys(&self) -> bool {
        self.db.rules.postpones_keys
            && self.db.pragmas.foreign_keys
            && self.scope.policy.is_script()
            && !self.request.transaction
            && !matches!(self.client.transaction, ClientTransaction::Failed(_))
    }

    /// Whether the statement must run again after `postpone_keys`. A DELETE or an UPDATE would
    /// then skip its actions, and no dump needs that.
    pub fn fails_early(&self, sql: &str, ran: &StatementEnd) -> bool {
        matches!(ran, StatementEnd::Failed { text, .. } if without_question(text) == TEXT_FOREIGN_KEY)
            && !begins_with(sql, &["delete", "update", "with"])
            && self.may_postpone_keys()
    }

    pub fn postpone_keys(&mut self) -> Result<(), Fatal> {
        let is_implicit = !self.has_begun();
        if is_implicit {
            self.control(Control::Begin, "")?;
        }
        let existing = ExistingViolations::new(self.db)
            .map_err(|error| Fatal::sqlite("listing child tables", &error))?;
        let setting = self.db.pragmas.settings.foreign_keys;
        self.client.postponed = Some(PostponedKeys { existing, setting, is_implicit });
        self.switch_keys(Some(false))
    }

    /// Notes the orphans that are older than this statement. `Some` is its error.
    pub fn watch_keys(&mut self, mut meta: StatementInfo) -> Result<Option<String>, Fatal> {
        // A new column may have a default without a parent.
        if meta.leading == Leading::Alter {
            meta.facts.writes = TableSet::ALL;
        }
        let is_needed = |it: &mut PostponedKeys| !meta.readonly && !it.existing.has_watched(&meta);
        let Some(mut postponed) = self.client.postponed.take_if(is_needed) else { return Ok(None) };
        let watched = self.search_keys(|core| postponed.existing.watch(core, &meta))?;
        postponed.existing.is_complete |= meta.leading == Leading::Alter;
        self.client.postponed = Some(postponed);
        Ok(watched.err())
    }

    /// Commits an implicit transaction before the end of the load, or before a statement that has
    /// no place in it. `rest` is the SQL from the next statement on. `Some` is the error.
    pub fn end_postponement(&mut self, rest: &str) -> Result<Option<String>, Fatal> {
        const OUTSIDE: [&str; 6] = ["begin", "commit", "end", "rollback", "savepoint", "vacuum"];
        let Some(PostponedKeys { is_implicit, .. }) = self.client.postponed else {
            return Ok(None);
        };
        if !self.has_begun() {
            // The transaction was rolled back.
            return self.forget_postponement().map(|()| None);
        }
        let mut head = tokens::statement_tokens(rest).take(4);
        let ends = begins_with(rest, &OUTSIDE)
            || begins_with(rest, &["pragma"])
                && head.any(|it| it.name().eq_ignore_ascii_case("foreign_keys"))
            || !self.script.has_later && !tokens::has_statement(rest);
        if !(is_implicit && ends) {
            return Ok(None);
        }
        self.string.position = self.string.start;
        Ok(match self.control(Control::Commit, "")? {
            StatementEnd::Failed { text, .. } => Some(text),
            _ => None,
        })
    }

    /// Switches the keys on again for a transaction that is rolled back.
    pub fn forget_postponement(&mut self) -> Result<(), Fatal> {
        self.client.postponed.take().map_or(Ok(()), |it| self.switch_keys(it.setting))
    }

    /// Before a COMMIT: the error if a key is violated.
    pub fn check_keys(&mut self) -> Result<Option<String>, Fatal> {
        let postponed = self.client.postponed.take();
        if let Some(postponed) = &postponed {
            self.switch_keys(postponed.setting)?;
        }
        if let Some(text) = self.check_dropped()? {
            return Ok(Some(text));
        }
        if let Some(PostponedKeys { existing, .. }) = postponed {
            match self.search_keys(|core| existing.find_new(core))? {
                Err(text) => return Ok(Some(text)),
                Ok(Some(_)) if !self.is_long_script() => {
                    return Ok(Some(self.db.with_question(TEXT_FOREIGN_KEY)));
                }
                Ok(Some(Reference { child, parent, .. })) => {
                    let cause = format!("rows of {child} have no parent in {parent}");
                    return Ok(Some(self.db.with_question(format!("{TEXT_FOREIGN_KEY}: {cause}"))));
                }
                Ok(None) => self.db.connection.forget_violations(),
            }
        }
        Ok(self.db.violates_foreign_keys().then(|| self.db.with_question(TEXT_FOREIGN_KEY)))
    }

    /// The same for a request that is one transaction, whose PRAGMAs have ended by now.
    pub fn check_keys_at_end(&mut self) -> Result<Option<String>, Fatal> {
        if !self.db.pragmas.asks_about_keys || self.client.chosen_keys.is_none() {
            return self.check_keys();
        }
        self.db.choose_keys(self.client.chosen_keys)?;
        let refused = self.check_keys()?;
        self.db.choose_keys(None)?;
        Ok(refused)
    }

    fn switch_keys(&mut self, foreign_keys: Option<bool>) -> Result<(), Fatal> {
        self.db.switch_settings(PragmaSettings { foreign_keys, ..self.db.pragmas.settings })
    }

    pub fn search_keys<T>(
        &mut self,
        work: impl FnOnce(&mut Core<'_>) -> Result<T, SqliteError>,
    ) -> Result<Result<T, String>, Fatal> {
        self.search("PRAGMA foreign_key_check", work)
    }

    /// Runs queries of our own for the statement `sql`. The inner error is its error.
    pub fn search<T>(
        &mut self,
        sql: &str,
        work: impl FnOnce(&mut Core<'_>) -> Result<T, SqliteError>,
    ) -> Result<Result<T, String>, Fatal> {
        self.core().with_parts(sql, Parts::Check, |core| match work(core) {
            Ok(found) => Ok(Ok(found)),
            Err(error) => core.sql_error(error).map(Err),
        })
    }
}

//! Puts the choice about foreign keys in force: that of a client's PRAGMA, or else that of `-fk`.
//!
//! If neither has chosen, the cluster *asks*. SQLite then checks the keys but runs no action
//! (`key_questions.c`), so a write fails if its result would depend on the choice. Its error gets
//! the question. Drivers always have a choice: their sessions begin with keys on.

use crate::apply::applier::Applier;
use crate::apply::statement::TEXT_FOREIGN_KEY;
use crate::fatal::Fatal;

const QUESTION: &str = ". Start the nodes with -fk to enforce foreign keys or with -fk=false to \
    ignore them, or choose for one request with PRAGMA foreign_keys = ON or OFF";

/// How the errors begin that SQLite has only with foreign keys on.
const CAUSES: [&str; 4] = [
    TEXT_FOREIGN_KEY,
    "foreign key mismatch - ",
    "a foreign key would ",
    "Cannot add a REFERENCES column",
];

/// The error as it is where the keys are enforced.
pub(super) fn without_question(text: &str) -> &str {
    text.strip_suffix(QUESTION).unwrap_or(text)
}

pub(super) fn is_question(text: &str) -> bool {
    text.ends_with(QUESTION)
}

impl Applier {
    /// Later statements run under this choice. `None`: that of the cluster. It is not recorded with
    /// a request's progress, for which [`Applier::switch_settings`] must be used.
    pub(super) fn choose_keys(&mut self, choice: Option<bool>) -> Result<(), Fatal> {
        let asks = choice.is_none() && self.settings.asks_about_keys();
        let on = choice.unwrap_or(self.pragmas.foreign_keys_usually) || asks;
        self.pragmas.foreign_keys = on;
        self.pragmas.asks_about_keys = asks;
        // A client's statement is only used under the flags with which it was compiled, and ours
        // write only the reserved table. An extension may keep any statement.
        let keeps_statements = self.rules.is_reproducible
            && !self.own_table_is_parent
            && self.extensions.in_force.extensions.is_empty();
        self.connection.ask_about_keys(asks, !keeps_statements);
        if keeps_statements {
            self.connection.switch_foreign_keys(on);
            return Ok(());
        }
        let switched = self.connection.set_foreign_keys(on);
        switched.map_err(|error| Fatal::sqlite("switching foreign keys", &error))
    }

    /// Adds the question to an error that a foreign key has caused, if the cluster asks.
    pub(super) fn with_question(&self, text: impl Into<String>) -> String {
        let mut text = text.into();
        if self.pragmas.asks_about_keys && CAUSES.iter().any(|cause| text.starts_with(cause)) {
            text.push_str(QUESTION);
        }
        text
    }
}

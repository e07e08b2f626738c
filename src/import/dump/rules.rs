//! The checks of a new table, and its unique indexes that are partial or on expressions.

use super::create::Creator;
use super::destination::Destination;
use super::expression::Translator;
use super::losses::would_lose;
use super::schema::{Rule, RuleKind, Table};
use super::tokens::Words;
use crate::message::{Message, shown};

/// What `NOCASE` and `lower` of SQLite lack.
const BEYOND_ASCII: &str = "accents, trailing spaces and the case of letters beyond A to Z";
/// The end of a note about an expression that is right for all texts of the dump.
pub const ONLY_ASCII: &str =
    "only for A to Z: it neither changes nor ignores the case of other letters, such as Ł";

impl Creator<'_> {
    /// What follows `CHECK`, or the name of the table in `CREATE UNIQUE INDEX`. `None`: a question
    /// has been asked instead.
    pub(super) fn rule(
        &mut self,
        table: &Table,
        destination: &Destination,
        rule: &Rule,
    ) -> Option<String> {
        let mut translator =
            Translator::new(self.engine, table, &destination.columns, &self.found.types);
        let mut words = Words(&rule.tokens);
        let sql = match rule.kind {
            // A check with another result might refuse the rows of the dump.
            RuleKind::Check => translator.condition(words).filter(|_| !translator.is_weaker),
            RuleKind::Unique(_) => words.group().and_then(|keys| {
                let keys: Option<Vec<_>> = keys.list().map(|key| translator.key(key)).collect();
                let keys = format!("({})", keys.filter(|keys| !keys.is_empty())?.join(", "));
                let is_weaker = std::mem::take(&mut translator.is_weaker);
                let filter = match words.seek("where") {
                    true => format!(" WHERE {}", translator.condition(words)?),
                    false => String::new(),
                };
                (!std::mem::replace(&mut translator.is_weaker, is_weaker)).then(|| keys + &filter)
            }),
        };
        let what = match sql {
            None => rule.shown.clone(),
            Some(_) if translator.is_weaker => format!("{BEYOND_ASCII} in {}", rule.shown),
            Some(_) if translator.folds => {
                let (name, what) = (&destination.name, &rule.shown);
                let text = format!("{name}: SQLite enforces {what} {ONLY_ASCII}");
                self.notes.push(Message::at(rule.line, text));
                return sql;
            }
            Some(_) => return sql,
        };
        self.notes.push(would_lose(rule.line, format!("left out of {}: {what}", destination.name)));
        sql
    }

    /// Asks about the keys that ignore case, if SQLite does not do so for all their values.
    pub(super) fn check_folded_keys(&mut self, table: &Table, destination: &Destination) {
        let unique = table.indexes.iter().filter(|index| index.is_unique);
        let names = unique.flat_map(|index| &index.columns).map(|(name, _)| name);
        let keys: Vec<_> = names.chain(&table.primary_key).map(|it| table.position(it)).collect();
        for (at, column) in table.columns.iter().enumerate() {
            let seen = &column.seen.unplain;
            let is_imported = destination.columns[at].is_some();
            if column.ignores_case && seen.any() && is_imported && keys.contains(&Some(at)) {
                let text = format!(
                    "left out of {}: that the unique key on {} ignores {BEYOND_ASCII}, as in {}",
                    destination.name,
                    column.name,
                    shown(&seen.sample)
                );
                self.notes.push(would_lose(seen.line, text));
            }
        }
    }
}

//! The tables that statements may write, also through triggers and ON DELETE actions. It goes by
//! the text, and ignores conditions. All names are in lower case.

use super::session::has_word;
use super::steps::{Action, Step, lower, step};
use ferrolite_sql::language::tokens::{self, Token, Tokens, begins_with};
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Insert,
    Update,
    Delete,
    /// Only the children of a replaced row see it as deleted.
    Replace,
    /// A change of the schema that leaves all values.
    Define,
}

type Effect = (Event, String);

/// Pairs of a cause and its effect, sorted.
pub struct Effects(Vec<(Effect, Effect)>);

impl Effects {
    pub fn new<'a>(definitions: impl Iterator<Item = &'a str>, has_foreign_keys: bool) -> Effects {
        let mut pairs = Vec::new();
        for Step { sql, action, table } in definitions.map(step) {
            if let Action::CreateTrigger(_) = action {
                let event = Tokens::new(sql).find_map(event).unwrap_or(Event::Delete);
                let pieces = Vec::from_iter(tokens::pieces(sql));
                let is_border = |it: &Token| it.is("begin") || *it == Token::Symbol(';');
                for part in pieces.split(|it| it.0.as_ref().is_some_and(is_border)).skip(1) {
                    let effects = direct(&String::from_iter(part.iter().map(|it| it.1)));
                    pairs.extend(effects.into_iter().map(|it| ((event, table.clone()), it)));
                }
            } else if action == Action::Create && has_foreign_keys {
                let acts =
                    |it: &[Token]| it[0].is("delete") && (it[1].is("cascade") || it[1].is("set"));
                let tokens = Vec::from_iter(Tokens::new(sql));
                let keys = tokens.split(|it| it.is("references")).skip(1);
                for key in keys.filter(|key| key.windows(2).any(acts)) {
                    let causes = [Event::Delete, Event::Replace].map(|it| (it, lower(key[0])));
                    pairs.extend(causes.map(|it| (it, (Event::Delete, table.clone()))));
                }
            }
        }
        pairs.sort();
        Effects(pairs)
    }

    /// The tables that these statements, and loads into these tables, write in any way.
    pub fn written(&self, statements: &[&str], loaded: &[String]) -> Vec<String> {
        let loads = loaded.iter().map(|it| (Event::Insert, it.to_ascii_lowercase()));
        let first = statements.iter().copied().flat_map(direct).chain(loads);
        self.follow(first, |_, _| true).map(|it| it.1).collect()
    }

    /// The tables into which rows must not be loaded ahead of these statements.
    pub fn changed(&self, statements: &[&str]) -> Vec<String> {
        // What an INSERT updates is a counter or its own row, in whichever order.
        let matters = |cause, effect| (cause, effect) != (Event::Insert, Event::Update);
        let all = self.follow(statements.iter().copied().flat_map(direct), matters);
        all.filter(|it| matches!(it.0, Event::Update | Event::Delete)).map(|it| it.1).collect()
    }

    fn follow(
        &self,
        first: impl Iterator<Item = Effect>,
        matters: fn(Event, Event) -> bool,
    ) -> impl Iterator<Item = Effect> {
        let (mut found, mut open) = (BTreeSet::new(), Vec::from_iter(first));
        while let Some(cause) = open.pop() {
            if found.insert(cause.clone()) {
                let from = self.0.partition_point(|it| it.0 < cause);
                let effects = self.0[from..].iter().take_while(|it| it.0 == cause).map(|it| &it.1);
                open.extend(effects.filter(|it| matters(cause.0, it.0)).cloned());
            }
        }
        found.into_iter()
    }
}

fn event(token: Token) -> Option<Event> {
    let all = [("insert", Event::Insert), ("update", Event::Update), ("delete", Event::Delete)];
    all.into_iter().find(|it| token.is(it.0)).map(|it| it.1)
}

fn direct(sql: &str) -> Vec<Effect> {
    let Step { action, table, .. } = step(sql);
    let event = match action {
        Action::Insert if Tokens::new(sql).take(3).any(|it| it.is("replace")) => {
            return vec![(Event::Insert, table.clone()), (Event::Replace, table)];
        }
        Action::RenameFrom(old) => return vec![(Event::Update, old), (Event::Update, table)],
        Action::Other if begins_with(sql, &["create"]) => {
            return Tokens::new(sql).map(|it| (Event::Define, lower(it))).collect();
        }
        Action::Create if has_word(sql, "if") => Event::Define,
        Action::Alter if has_word(sql, "add") => Event::Define,
        Action::CreateTrigger(_) | Action::Other => Event::Define,
        Action::Insert => Event::Insert,
        Action::Update | Action::Alter | Action::Create | Action::CreateTemporary => Event::Update,
        Action::Delete | Action::Drop => Event::Delete,
    };
    vec![(event, table)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_ring_of_triggers_is_followed_once() {
        let trigger = |at| {
            format!("CREATE TRIGGER g DELETE ON t{at} BEGIN DELETE FROM t{}; END", (at + 1) % 2000)
        };
        let ring = Vec::from_iter((0..2000).rev().map(trigger));
        let effects = Effects::new(ring.iter().map(String::as_str), false);
        assert_eq!(effects.changed(&["DELETE FROM t7"]).len(), 2000);
        assert_eq!(effects.written(&["INSERT INTO t7 VALUES(1)"], &[]), ["t7"]);
    }
}

//! The temporary tables and triggers of a transaction, which end with it. A node refuses to discard
//! them. The shell drops them at the end of a script, and asks for them where that refusal would
//! cost a person's transaction.

use super::results::Value;
use super::session::{Session, has_word};
use anyhow::{Result, ensure};
use ferrolite_sql::language::definition::{Head, Object, Verb};
use ferrolite_sql::language::quote::identifier;
use ferrolite_sql::language::tokens::{Tokens, begins_with};

#[derive(Default)]
pub struct Temporaries {
    /// Each object of the current transaction, and whether it seems to be dropped.
    made: Vec<(Object, String, bool)>,
    /// The views and empty tables that earlier transactions have left, which SQLite would keep.
    ended: Vec<String>,
}

impl Temporaries {
    pub fn note(&mut self, sql: &str) {
        if begins_with(sql, &["rollback"]) && has_word(sql, "to") {
            self.made.iter_mut().for_each(|it| it.2 = false);
        }
        let Some(Head { verb, object, is_temporary, name, rest }) = Head::of(sql) else { return };
        let is_it = |it: &&mut (Object, String, bool)| {
            (it.0, it.2) == (object, false) && it.1.eq_ignore_ascii_case(&name)
        };
        match (verb, self.made.iter_mut().find(is_it)) {
            (Verb::Create, None) if is_temporary && object != Object::Index => {
                self.made.push((object, name, false));
            }
            (Verb::Drop, Some(known)) => known.2 = true,
            (Verb::Alter, Some(known)) => {
                if let [rename, to, new, ..] = Vec::from_iter(Tokens::new(rest))[..]
                    && rename.is("rename")
                    && to.is("to")
                {
                    known.2 = true;
                    self.made.push((object, new.name(), false));
                }
            }
            _ => {}
        }
    }

    /// Their transaction has ended.
    pub fn end(&mut self) {
        self.ended.extend(self.made.drain(..).filter(|it| !it.2).map(|it| it.1));
    }

    /// Whether the statement names one that has ended, so that its error may be none in SQLite.
    pub fn are_missed_by(&self, sql: &str) -> bool {
        Tokens::new(sql)
            .any(|it| self.ended.iter().any(|name| it.name().eq_ignore_ascii_case(name)))
    }

    pub fn are_left(&self) -> bool {
        self.made.iter().any(|(object, _, is_dropped)| *object != Object::View && !is_dropped)
    }

    /// The statements that drop them. A parent may come before its children.
    pub fn take_drops(&mut self) -> Vec<String> {
        let drop = |(object, name, _): (Object, String, bool)| {
            let word = match object {
                Object::Trigger => "TRIGGER",
                Object::Table => "TABLE",
                _ => return None,
            };
            Some(format!("DROP {word} IF EXISTS temp.{}", identifier(&name)))
        };
        let defer = (self.made.len() > 1).then(|| "PRAGMA defer_foreign_keys = ON".to_owned());
        defer.into_iter().chain(self.made.drain(..).rev().filter_map(drop)).collect()
    }
}

impl Session {
    /// Fails if a request outside a transaction would leave some, and the node would not say why.
    pub fn check_temporaries_of_request(&self, is_single: bool) -> Result<()> {
        let is_refused = self.temporaries.are_left() && is_single && self.nodes.is_ferrolite();
        ensure!(
            !is_refused,
            "a temporary table or trigger ends with its transaction: create and use it between \
             BEGIN and COMMIT"
        );
        Ok(())
    }

    /// Fails if a person's COMMIT would discard a trigger or rows. The transaction stays open.
    pub fn check_temporaries(&mut self) -> Result<()> {
        if self.temporaries.made.is_empty() || self.held.is_some() {
            return Ok(());
        }
        let sql = "SELECT type, name FROM sqlite_temp_schema
                   WHERE type IN ('table', 'trigger') AND name NOT GLOB 'sqlite_*'";
        // If the person's transaction has failed, its COMMIT says so.
        for row in self.ask(&[sql], "").unwrap_or_default() {
            let [Value::Text(kind), Value::Text(name)] = &row[..] else { continue };
            let any = format!("SELECT 1 FROM temp.{} LIMIT 1", identifier(name));
            ensure!(
                kind == "table" && self.ask(&[&any], "")?.is_empty(),
                "cannot commit: the temporary {kind} {name} would end with this transaction. \
                 Drop it before COMMIT, or create it without TEMP"
            );
        }
        Ok(())
    }
}

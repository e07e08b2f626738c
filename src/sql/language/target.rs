//! What a write names as its target. Pure; any thread. As with `definition`, the applier does not
//! use it.

use super::definition::{Head, Object, Verb, qualified_name};
use super::tokens::{Token, Tokens, verb_and_rest};

/// Where a statement writes, apart from triggers and functions.
#[derive(Debug, PartialEq, Eq)]
pub enum Target {
    Temporary,
    /// The temporary object of this name if there is one, and otherwise a permanent one.
    Named(String),
    /// Also a temporary trigger, which could write to a permanent table.
    Other,
}

impl Target {
    pub fn of(sql: &str) -> Target {
        match Head::of(sql) {
            Some(Head { object: Object::Trigger, .. }) => Target::Other,
            Some(Head { is_temporary: true, .. }) => Target::Temporary,
            Some(Head { verb: Verb::Create, object: Object::Index, rest, .. }) => {
                Tokens::new(rest).nth(1).map_or(Target::Other, |it| Target::Named(it.name()))
            }
            Some(Head { verb: Verb::Create, .. }) => Target::Other,
            Some(Head { name, rest, .. }) => {
                let is_qualified =
                    Tokens::new(&sql[..sql.len() - rest.len()]).any(|it| it == Token::Symbol('.'));
                if is_qualified { Target::Other } else { Target::Named(name) }
            }
            None => match table_of_rows(sql) {
                Some((None, name)) => Target::Named(name),
                Some((Some(schema), _)) if schema.eq_ignore_ascii_case("temp") => Target::Temporary,
                _ => Target::Other,
            },
        }
    }
}

/// The schema and the table of an INSERT, REPLACE, UPDATE or DELETE.
fn table_of_rows(sql: &str) -> Option<(Option<String>, String)> {
    let (verb, mut tokens) = verb_and_rest(sql)?;
    if !["insert", "replace", "update", "delete"].iter().any(|it| verb.is(it)) {
        return None;
    }
    if Tokens::new(tokens.rest()).next()?.is("or") {
        tokens.nth(1)?;
    }
    if !verb.is("update") {
        tokens.next()?;
    }
    qualified_name(&mut tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_is_found_in_every_kind_of_write() {
        let named = || Target::Named("s".to_owned());
        for (sql, target) in [
            ("CREATE TEMP TABLE s AS SELECT * FROM t", Target::Temporary),
            ("CREATE VIEW temp.s AS SELECT 1", Target::Temporary),
            ("DELETE FROM \"TEMP\".s", Target::Temporary),
            ("CREATE UNIQUE INDEX i ON s(a)", named()),
            ("DROP TABLE IF EXISTS s", named()),
            ("UPDATE OR IGNORE [s] SET a = 1", named()),
            ("WITH t AS (SELECT 1) INSERT OR REPLACE INTO s SELECT * FROM t", named()),
            ("CREATE TABLE s(a)", Target::Other),
            ("DROP TABLE main.s", Target::Other),
            ("REPLACE INTO main.s VALUES(1)", Target::Other),
            ("CREATE TEMP TRIGGER g DELETE ON s BEGIN DELETE FROM t; END", Target::Other),
            ("PRAGMA user_version = 1", Target::Other),
        ] {
            assert_eq!(Target::of(sql), target, "{sql}");
        }
    }
}

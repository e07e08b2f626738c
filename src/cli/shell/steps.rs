//! Tells what a statement does to its table. Pure functions; all names are in lower case.

use super::session::has_word;
use ferrolite_sql::language::definition::{Head, Object, Verb, qualified_name};
use ferrolite_sql::language::tokens::{Token, Tokens};

/// What a statement does to its table.
#[derive(PartialEq, Eq)]
pub enum Action {
    Drop,
    Create,
    CreateTemporary,
    CreateTrigger(String),
    Insert,
    Update,
    Delete,
    /// It changes a column.
    Alter,
    RenameFrom(String),
    Other,
}

pub struct Step<'a> {
    pub sql: &'a str,
    pub action: Action,
    pub table: String,
}

impl Step<'_> {
    /// Whether an INSERT or a CREATE TABLE takes rows from a query.
    pub fn copies(&self) -> bool {
        matches!(self.action, Action::Insert | Action::Create | Action::CreateTemporary)
            && has_word(self.sql, "select")
    }
}

/// The tables to which a definition has foreign keys.
pub fn parents(sql: &str) -> impl Iterator<Item = String> {
    let pairs = Tokens::new(sql).zip(Tokens::new(sql).skip(1));
    pairs.filter(|(word, _)| word.is("references")).map(|(_, name)| lower(name))
}

pub fn step(sql: &str) -> Step<'_> {
    let parsed = Head::of(sql).map_or_else(|| of_write(sql), of_definition);
    let (action, table) = parsed.unwrap_or((Action::Other, String::new()));
    Step { sql, action, table }
}

fn of_definition(head: Head) -> Option<(Action, String)> {
    let own = head.name.to_ascii_lowercase();
    let mut rest = Tokens::new(head.rest);
    Some(match (head.verb, head.object) {
        (Verb::Create, Object::Trigger) => {
            (Action::CreateTrigger(own), name(after(head.rest, "on")?)?)
        }
        (_, Object::Index | Object::View | Object::Trigger) => return None,
        (Verb::Create, _) if head.is_temporary => (Action::CreateTemporary, own),
        (Verb::Create, _) => (Action::Create, own),
        (Verb::Drop, _) => (Action::Drop, own),
        (Verb::Alter, _) => match (rest.next(), rest.next()) {
            (Some(first), Some(second)) if first.is("rename") && second.is("to") => {
                (Action::RenameFrom(own), name(rest)?)
            }
            _ => (Action::Alter, own),
        },
    })
}

fn of_write(sql: &str) -> Option<(Action, String)> {
    let mut verb = Tokens::new(sql).next()?;
    if verb.is("with") {
        verb = Tokens::new(sql).find(|it| it.is("into") || it.is("update") || it.is("delete"))?;
    }
    Some(match &*lower(verb) {
        "insert" | "replace" | "into" => (Action::Insert, name(after(sql, "into")?)?),
        "delete" => (Action::Delete, name(after(after(sql, "delete")?.rest(), "from")?)?),
        "update" => {
            let mut rest = after(sql, "update")?;
            if Tokens::new(rest.rest()).next()?.is("or") {
                rest.nth(1);
            }
            (Action::Update, name(rest)?)
        }
        _ => return None,
    })
}

pub fn lower(token: Token) -> String {
    token.name().to_ascii_lowercase()
}

fn after<'a>(sql: &'a str, keyword: &str) -> Option<Tokens<'a>> {
    let mut tokens = Tokens::new(sql);
    tokens.any(|it| it.is(keyword)).then_some(tokens)
}

/// The table that the tokens begin with.
fn name(mut tokens: Tokens) -> Option<String> {
    qualified_name(&mut tokens).map(|(_, name)| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_may_have_a_keyword_as_its_name() {
        for (sql, action, table) in [
            ("CREATE TABLE trigger(a REFERENCES p ON DELETE CASCADE)", Action::Create, "trigger"),
            ("CREATE TEMP TABLE temp(a)", Action::CreateTemporary, "temp"),
            ("ALTER TABLE rename RENAME TO if", Action::RenameFrom("rename".into()), "if"),
            ("INSERT INTO if VALUES(1)", Action::Insert, "if"),
            ("UPDATE OR IGNORE main.[View] SET a = 1", Action::Update, "view"),
            ("WITH a AS (SELECT 1 FROM b) DELETE FROM 'from'", Action::Delete, "from"),
        ] {
            let found = step(sql);
            assert!(found.action == action && found.table == table, "{sql}");
        }
    }
}

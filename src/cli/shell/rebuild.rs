//! Recognises the statements that rebuild a table. Pure functions.

use ferrolite_sql::language::tokens::{Token, Tokens};

/// What a statement does to a table.
#[derive(PartialEq, Eq)]
enum Step {
    Drop(String),
    Create(String),
    /// An INSERT or a CREATE TABLE takes rows from a query.
    Fill(String),
    RenameTo(String),
}

/// The tables that are dropped in favour of a copy of their rows, in lower case. A dump, which
/// drops a table and inserts values into a new one, is no rebuild.
pub fn tables<'a>(statements: impl Iterator<Item = &'a str>) -> Vec<String> {
    let steps = Vec::from_iter(statements.flat_map(steps_of));
    let is_refilled = |steps: &[Step], name: &String| {
        steps.contains(&Step::Create(name.clone())) && steps.contains(&Step::Fill(name.clone()))
    };
    let mut found = Vec::new();
    for (at, step) in steps.iter().enumerate() {
        let Step::Drop(table) = step else { continue };
        let (earlier, later) = steps.split_at(at);
        if later.contains(&Step::RenameTo(table.clone())) || is_refilled(later, table) {
            found.push(table.clone());
        }
        // The original may have got another name first.
        let renamed = earlier.iter().position(|it| *it == Step::RenameTo(table.clone()));
        let since = renamed.map_or(&[][..], |at| &earlier[at..]);
        found.extend(since.iter().filter_map(|it| match it {
            Step::Create(name) if is_refilled(since, name) => Some(name.clone()),
            _ => None,
        }));
    }
    found
}

/// Whether a definition has a foreign key to one of the tables.
pub fn refers_to(sql: &str, tables: &[String]) -> bool {
    let mut pairs = Tokens::new(sql).zip(Tokens::new(sql).skip(1));
    pairs.any(|(word, name)| {
        word.is("references") && tables.contains(&name.name().to_ascii_lowercase())
    })
}

fn steps_of(sql: &str) -> Vec<Step> {
    let mut tokens = Tokens::new(sql);
    let Some(verb) = tokens.next() else { return Vec::new() };
    let has_query = || Tokens::new(sql).any(|it| it.is("select"));
    let name_after = |keyword| name(Tokens::new(sql).skip_while(move |it| !it.is(keyword)).skip(1));
    let is_of_table = tokens.next().is_some_and(|it| it.is("table"));
    let steps = match verb.name().to_ascii_lowercase().as_str() {
        "drop" if is_of_table => [name(tokens).map(Step::Drop), None],
        "create" if is_of_table => {
            let name = name(tokens);
            [name.clone().map(Step::Create), name.filter(|_| has_query()).map(Step::Fill)]
        }
        "alter" => {
            let mut rest = tokens.skip_while(|it| !it.is("rename")).skip(1);
            [
                rest.next().filter(|it| it.is("to")).and_then(|_| name(rest)).map(Step::RenameTo),
                None,
            ]
        }
        "insert" | "replace" | "with" if has_query() => [name_after("into").map(Step::Fill), None],
        _ => [None, None],
    };
    steps.into_iter().flatten().collect()
}

/// The table that the tokens begin with, in lower case.
fn name<'a>(tokens: impl Iterator<Item = Token<'a>>) -> Option<String> {
    let mut tokens = tokens.skip_while(|it| ["if", "not", "exists"].iter().any(|word| it.is(word)));
    let first = tokens.next()?;
    let is_schema = tokens.next() == Some(Token::Symbol('.'));
    Some(if is_schema { tokens.next()? } else { first }.name().to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_table_that_comes_back_with_copied_rows_is_rebuilt() {
        let is_rebuild = |script: &str| tables(script.split(';')) == ["t"];
        for script in [
            "CREATE TABLE n(a); INSERT INTO n SELECT * FROM t; DROP TABLE T; ALTER TABLE n RENAME TO \"t\"",
            "CREATE TEMP TABLE b AS SELECT * FROM t; DROP TABLE IF EXISTS main.t; CREATE TABLE t(a); INSERT OR IGNORE INTO t(a) SELECT a FROM b",
            "ALTER TABLE t RENAME TO old; CREATE TABLE t(a); INSERT INTO t SELECT * FROM old; DROP TABLE old",
        ] {
            assert!(is_rebuild(script), "{script}");
        }
        for script in [
            "DELETE FROM u; DROP TABLE t",
            "DROP TABLE IF EXISTS t; CREATE TABLE t(a); INSERT INTO t VALUES(1)",
            "INSERT INTO archive SELECT * FROM t; DROP TABLE t; CREATE TABLE t(a)",
            "DROP TABLE t; ALTER TABLE u RENAME COLUMN a TO t",
        ] {
            assert!(!is_rebuild(script), "{script}");
        }
    }
}

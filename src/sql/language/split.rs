//! Splits a text into its statements, as SQLite does: at each semicolon that is not inside a
//! string, a name, a comment or the body of a trigger. A line break ends nothing.
//!
//! Pure; any thread. Linear in the length of the text.

use crate::language::tokens::{Token, Tokens};

/// The statements of a text in order, each without its final semicolon. The text after the last
/// semicolon counts as one too. Comments may stand between them. A statement that is empty or only
/// a comment is left out.
pub fn statements(sql: &str) -> Vec<&str> {
    each(sql).collect()
}

/// As [`statements`], but it reads only as far as it is asked to.
pub fn each(sql: &str) -> impl Iterator<Item = &str> {
    let mut tokens = Tokens::new(sql);
    std::iter::from_fn(move || {
        while !tokens.rest().is_empty() {
            let rest = tokens.rest();
            let mut statement = Statement::default();
            tokens.find(|token| statement.ends_with(*token));
            let text = &rest[..rest.len() - tokens.rest().len()];
            if !statement.is_empty {
                return Some(text.strip_suffix(';').unwrap_or(text).trim());
            }
        }
        None
    })
}

/// Cuts behind the first semicolon that ends a statement. `None`: the text needs more lines.
pub fn first(sql: &str) -> Option<(&str, &str)> {
    let mut tokens = Tokens::new(sql);
    let mut statement = Statement::default();
    while let Some(token) = tokens.next() {
        if statement.ends_with(token) {
            return Some(sql.split_at(sql.len() - tokens.rest().len()));
        }
    }
    None
}

/// Finds the end of a statement that arrives in lines, and reads each of them only once.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    statement: Statement,
    /// The quote or the `/*` that the earlier lines have left open.
    opener: String,
}

impl Progress {
    /// Takes whole lines, each with its `\n`. True: the statement ends in them.
    pub fn ends_in(&mut self, lines: &str) -> bool {
        let text = std::mem::take(&mut self.opener) + lines;
        let mut tokens = Tokens::new(&text);
        while let Some(token) = tokens.next() {
            if self.statement.ends_with(token) {
                return true;
            }
            // A line break would follow a closing quote.
            if let (Token::Quoted(inner), "") = (token, tokens.rest()) {
                self.opener.extend(text[..text.len() - inner.len()].chars().next_back());
            }
        }
        self.opener.extend(tokens.has_open_comment().then_some("/*"));
        false
    }

    /// Whether a statement or a comment `/*` has begun.
    pub fn is_open(&self) -> bool {
        !self.statement.is_empty || !self.opener.is_empty()
    }
}

/// What is known of the statement that is being read.
#[derive(Clone, Debug)]
struct Statement {
    is_empty: bool,
    /// `None` while it may still turn out to create a trigger.
    makes_trigger: Option<bool>,
    has_create: bool,
    /// Whether the last tokens were `;`, or `;` and `END`.
    tail: Tail,
}

#[derive(Clone, Debug, PartialEq)]
enum Tail {
    Other,
    Semicolon,
    End,
}

impl Default for Statement {
    fn default() -> Statement {
        Statement { is_empty: true, makes_trigger: None, has_create: false, tail: Tail::Other }
    }
}

impl Statement {
    /// Takes the next token; true for the semicolon that ends the statement.
    fn ends_with(&mut self, token: Token<'_>) -> bool {
        if token == Token::Symbol(';') {
            let ends = self.makes_trigger != Some(true) || self.tail == Tail::End;
            self.tail = Tail::Semicolon;
            return ends;
        }
        self.is_empty = false;
        let is = |word: &str| token.is(word);
        if self.makes_trigger.is_none() {
            let goes_on = if self.has_create {
                is("temp") || is("temporary")
            } else {
                self.has_create = is("create");
                self.has_create || is("explain") || is("query") || is("plan")
            };
            if !goes_on {
                self.makes_trigger = Some(self.has_create && is("trigger"));
            }
        }
        self.tail = if self.tail == Tail::Semicolon && is("end") { Tail::End } else { Tail::Other };
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_break_does_not_end_a_statement() {
        assert_eq!(
            statements("DELETE FROM customer\nWHERE id = 5"),
            ["DELETE FROM customer\nWHERE id = 5"]
        );
        assert_eq!(statements("SELECT 1;\n\nSELECT\n2;\n"), ["SELECT 1", "SELECT\n2"]);
    }

    #[test]
    fn the_first_statement_is_cut_off_when_it_is_complete() {
        assert_eq!(first("SELECT ';'; SELECT 2;"), Some(("SELECT ';';", " SELECT 2;")));
        for open in ["SELECT 1", "SELECT 'a;", "SELECT 1 -- ;", "/* ;", ""] {
            assert_eq!(first(open), None, "{open}");
        }
    }

    #[test]
    fn reading_line_by_line_agrees_with_reading_the_whole_text() {
        let parts = "CREATE TRIGGER g |;|;|; END| END |'|''|\"|`|[|]|/*|*/|*|/|--|é|\n|\n|\n";
        let parts = Vec::from_iter(parts.split('|'));
        let mut rng = crate::rng::Rng::new(1);
        for _ in 0..5000 {
            let pick = |_| rng.pick(&parts);
            let text = String::from_iter((0..24).map(pick)) + "\n";
            let (mut progress, mut read) = (Progress::default(), String::new());
            for line in text.split_inclusive('\n') {
                read += line;
                let ends = progress.ends_in(line);
                assert_eq!(ends, first(&read).is_some(), "{read:?}");
                if ends {
                    break;
                }
                let mut tokens = Tokens::new(&read);
                let is_open = tokens.next().is_some() || tokens.has_open_comment();
                assert_eq!(progress.is_open(), is_open, "{read:?}");
                assert!(progress.opener.len() <= 2, "{read:?}");
            }
        }
    }

    #[test]
    fn statements_end_at_the_same_place_as_in_sqlite() {
        let trigger = "CREATE TEMP TRIGGER a AFTER INSERT ON t BEGIN SELECT CASE WHEN 1 THEN 2 END; DELETE FROM t; END";
        let samples = [
            ("SELECT ';', \"a;b\", [c;d], `e;f` /* ; */ -- ;\n; SELECT 2", 2),
            (&format!("{trigger}; SELECT 1"), 2),
            (&format!("EXPLAIN QUERY PLAN {trigger} ;"), 1),
            ("CREATE TABLE trigger_(a); SELECT 1; END", 3),
            (";;; -- nothing\n ; /* x */", 0),
            ("", 0),
            ("SELECT 'open; SELECT 1", 1),
            ("BEGIN; INSERT INTO t VALUES(1); END; SELECT 1", 4),
            ("größe; SELECT 'ß;'", 2),
        ];
        for (text, count) in samples {
            let found = statements(text);
            assert_eq!(found.len(), count, "{text}: {found:?}");
            for statement in found {
                let is_complete = ferrolite_sqlite::is_complete(&format!(
                    "{statement}
;"
                ));
                assert!(is_complete || statement.contains("'open"), "{statement}");
            }
        }
    }
}

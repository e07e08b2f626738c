//! Reduces SQL to its keywords and symbols, and finds patterns in them.
//!
//! Patterns have `|` between them. `^` is the start of a statement, and `?` a name.

use ferrolite_sql::language::tokens::{Token, pieces};

pub const OPENING_BYTES_MAX: usize = 4096;

/// The tokens with a space around each. Words are in capitals, numbers are `0`, and what is in
/// quotes is its first quote. The schemas `public` and `dbo` are words also in quotes.
pub fn shape(sql: &str) -> String {
    let mut shape = String::from(" ^ ");
    for (token, text) in pieces(sql) {
        match token {
            None => continue,
            Some(Token::Quoted(name @ ("public" | "dbo"))) => shape += &name.to_ascii_uppercase(),
            Some(Token::Quoted(inner)) if inner.ends_with('\\') || inner.contains("\\'") => {
                shape += "\\'"
            }
            Some(Token::Quoted(_)) => shape += &text[..1],
            Some(Token::Word(_)) if text.starts_with('$') => shape += "$$",
            Some(Token::Word(_)) if text.as_bytes()[0].is_ascii_digit() => shape.push('0'),
            Some(_) => shape.extend(text.chars().map(|c| c.to_ascii_uppercase())),
        }
        shape.push(' ');
    }
    shape
}

/// A single word at the start of an item of a list is the name of a column, and does not count.
pub fn has(shape: &str, pattern: &str) -> bool {
    let (pattern, tail) = pattern.split_at(pattern.find(" ?").unwrap_or(pattern.len()));
    // This is many times faster than the search below, and most patterns are absent.
    shape.contains(pattern)
        && shape.match_indices(pattern).any(|(at, _)| {
            let before = &shape[..at];
            let behind = &shape[at + pattern.len()..];
            let is_name = (before.ends_with("( ") || before.ends_with(", "))
                && !pattern.ends_with(['\'', '.', '$', '[', '#']);
            let mut next = behind.split(' ');
            let fits =
                |part| next.next().is_some_and(|it| it == part || part == "?" && is_word(it));
            before.ends_with(' ')
                && behind.starts_with(' ')
                && !is_name
                && tail.split(' ').all(fits)
        })
}

pub fn is_word(token: &str) -> bool {
    token.starts_with(|c: char| c.is_alphabetic() || "\"`[".contains(c))
}

pub fn has_any(shape: &str, patterns: &str) -> bool {
    patterns.split('|').any(|pattern| has(shape, pattern))
}

/// The shape of the first words.
pub fn start(sql: &str) -> String {
    shape(&sql[..sql.floor_char_boundary(OPENING_BYTES_MAX)])
}

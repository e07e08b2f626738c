//! The parts of a PRAGMA. Pure; any thread. As with `definition`, the applier does not use it.

use super::definition::qualified_name;
use super::tokens::{Token, Tokens};

/// `PRAGMA schema.name = value`, or `PRAGMA schema.name(value)`.
pub struct Assignment<'a> {
    pub schema: Option<String>,
    /// In lower case.
    pub name: String,
    /// Without a plus sign. A negative number or a fraction has several tokens.
    pub value: Vec<Token<'a>>,
}

impl Assignment<'_> {
    /// `None`, unless the text is exactly one PRAGMA with a value.
    pub fn of(sql: &str) -> Option<Assignment<'_>> {
        Assignment::or_query(sql).filter(|it| !it.value.is_empty())
    }

    /// Also takes a PRAGMA without a value, whose `value` is then empty.
    pub fn or_query(sql: &str) -> Option<Assignment<'_>> {
        use Token::Symbol;
        let mut tokens = Tokens::new(sql);
        tokens.find(|it| *it != Symbol(';')).filter(|it| it.is("pragma"))?;
        let (schema, name) = qualified_name(&mut tokens)?;
        let rest = Vec::from_iter(tokens.by_ref().take_while(|it| *it != Symbol(';')));
        let ([Symbol('='), Symbol('='), value @ ..]
        | [Symbol('='), value @ ..]
        | [Symbol('('), value @ .., Symbol(')')]
        | value @ []) = &rest[..]
        else {
            return None;
        };
        let value = value.strip_prefix(&[Symbol('+')]).unwrap_or(value).to_vec();
        let name = name.to_ascii_lowercase();
        let is_whole = value.is_empty() == rest.is_empty() && tokens.all(|it| it == Symbol(';'));
        is_whole.then_some(Assignment { schema, name, value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_is_read_in_every_spelling() {
        for (sql, expected) in [
            ("; /* a */ pragma Foreign_Keys=ON;;", Some(" foreign_keys ON")),
            ("PRAGMA [main] . `a`('b;')", Some("main a b;")),
            ("PRAGMA a == +1", Some(" a 1")),
            ("PRAGMA a(-1.5)", Some(" a -1.5")),
            ("PRAGMA a", None),
            ("PRAGMA a; = 1", None),
            ("PRAGMA a(1", None),
            ("PRAGMA a = 1; SELECT 1", None),
            ("EXPLAIN PRAGMA a = 1", None),
        ] {
            let found = Assignment::of(sql).map(|Assignment { schema, name, value }| {
                let value = String::from_iter(value.iter().map(Token::name));
                format!("{} {name} {value}", schema.unwrap_or_default())
            });
            assert_eq!(found.as_deref(), expected, "{sql}");
        }
    }
}

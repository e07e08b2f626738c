//! The head of a CREATE, DROP or ALTER, and the module of a virtual table. Pure; any thread.
//!
//! Nothing that decides what a log entry does may use this, so it can always be corrected to agree
//! with SQLite. The applier has its own parsers, whose quirks belong to released feature levels.

use super::tokens::{Token, Tokens};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Create,
    Drop,
    Alter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Object {
    Table,
    /// Only a CREATE says that a table is virtual.
    VirtualTable,
    Index,
    View,
    Trigger,
}

/// A statement up to the name of its object.
#[derive(Debug, PartialEq, Eq)]
pub struct Head<'a> {
    pub verb: Verb,
    pub object: Object,
    /// By the keyword TEMP, or by the schema `temp`.
    pub is_temporary: bool,
    /// Without its schema and its quotes.
    pub name: String,
    /// The text behind the name.
    pub rest: &'a str,
}

impl Head<'_> {
    /// `None`: the first statement is of another kind, or ends before the name.
    pub fn of(sql: &str) -> Option<Head<'_>> {
        let mut tokens = Tokens::new(sql);
        let verb = match tokens.find(|it| *it != Token::Symbol(';'))? {
            word if word.is("create") => Verb::Create,
            word if word.is("drop") => Verb::Drop,
            word if word.is("alter") => Verb::Alter,
            _ => return None,
        };
        let mut take = |words: &[&str]| {
            let mut ahead = Tokens::new(tokens.rest());
            let is_next = words.iter().all(|word| ahead.next().is_some_and(|it| it.is(word)));
            is_next.then(|| tokens = ahead).is_some()
        };
        let has_keyword = take(&["temp"]) || take(&["temporary"]);
        let object = match () {
            () if take(&["table"]) => Object::Table,
            () if take(&["virtual", "table"]) => Object::VirtualTable,
            () if take(&["index"]) || take(&["unique", "index"]) => Object::Index,
            () if take(&["view"]) => Object::View,
            () if take(&["trigger"]) => Object::Trigger,
            () => return None,
        };
        let _ = take(&["if", "exists"]) || take(&["if", "not", "exists"]);
        let (schema, name) = qualified_name(&mut tokens)?;
        let is_temporary = schema.map_or(has_keyword, |it| it.eq_ignore_ascii_case("temp"));
        Some(Head { verb, object, is_temporary, name, rest: tokens.rest() })
    }
}

/// Takes `name` or `schema.name` from the tokens.
pub fn qualified_name(tokens: &mut Tokens<'_>) -> Option<(Option<String>, String)> {
    let name = |token: Token<'_>| (!matches!(token, Token::Symbol(_))).then(|| token.name());
    let first = name(tokens.next()?)?;
    if Tokens::new(tokens.rest()).next() != Some(Token::Symbol('.')) {
        return Some((None, first));
    }
    Some((Some(first), name(tokens.nth(1)?)?))
}

/// FTS5 takes the first of these that begins with what was written.
const FTS5_OPTIONS: [&str; 10] = [
    "prefix",
    "tokenize",
    "content",
    "contentless_delete",
    "contentless_unindexed",
    "content_rowid",
    "columnsize",
    "locale",
    "detail",
    "tokendata",
];

/// What follows USING in a CREATE VIRTUAL TABLE.
pub(crate) struct Module<'a> {
    /// In lower case.
    pub name: String,
    arguments: Vec<Vec<Token<'a>>>,
}

impl<'a> Module<'a> {
    pub fn of(sql: &'a str) -> Option<Module<'a>> {
        let head = Head::of(sql).filter(|it| it.object == Object::VirtualTable)?;
        let mut tokens = Tokens::new(head.rest);
        let name = tokens.nth(1)?.name().to_ascii_lowercase();
        let mut arguments: Vec<Vec<_>> = Vec::new();
        let mut depth = 0;
        for token in tokens {
            match (depth, token) {
                (0, Token::Symbol('(')) | (1, Token::Symbol(',')) => arguments.push(Vec::new()),
                (0, _) | (1, Token::Symbol(')')) => break,
                _ => arguments.last_mut()?.push(token),
            }
            depth += i32::from(token == Token::Symbol('('));
            depth -= i32::from(token == Token::Symbol(')'));
        }
        Some(Module { name, arguments })
    }

    /// The value of the option with this full name in lower case. The last one counts.
    pub fn option(&self, name: &str) -> Option<&[Token<'a>]> {
        self.arguments.iter().rev().find_map(|argument| {
            let [Token::Word(key), Token::Symbol('='), value @ ..] = &argument[..] else {
                return None;
            };
            let key = key.to_ascii_lowercase();
            let meant = match self.name.as_str() {
                // For FTS3, such an argument is a column.
                "fts3" => return None,
                "fts5" => FTS5_OPTIONS.into_iter().find(|it| it.starts_with(&key))?,
                _ => &key,
            };
            (meant == name).then_some(value)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_read_in_every_spelling() {
        use {Object::*, Verb::*};
        for (start, verb, object) in [
            ("CREATE TABLE", Create, Table),
            ("; /* DROP */ create -- view\n table if/**/not exists", Create, Table),
            ("CREATE VIRTUAL TABLE IF NOT EXISTS", Create, VirtualTable),
            ("CREATE UNIQUE INDEX", Create, Index),
            ("CREATE VIEW", Create, View),
            ("CREATE TRIGGER", Create, Trigger),
            ("DROP TABLE IF EXISTS", Drop, Table),
            ("DROP INDEX", Drop, Index),
            ("ALTER TABLE", Alter, Table),
        ] {
            for (written, name, is_temporary) in [
                ("T", "T", false),
                ("'a''b'", "a'b", false),
                ("\"a\"\".b\"", "a\".b", false),
                ("`a``b`", "a`b", false),
                ("[a (b]", "a (b", false),
                ("'main' /**/ . [t]", "t", false),
                ("\"TEMP\".temp", "temp", true),
                ("main.temp", "temp", false),
                ("temp", "temp", false),
                ("trigger", "trigger", false),
                ("view", "view", false),
                ("\"if\"", "if", false),
            ] {
                let sql = format!("{start} {written} more");
                let head = Head { verb, object, is_temporary, name: name.into(), rest: " more" };
                assert_eq!(Head::of(&sql), Some(head), "{sql}");
            }
        }
        assert_eq!(Head::of("ALTER TABLE if RENAME TO t").unwrap().name, "if");
        for sql in ["CREATE TEMP TABLE temp(a)", "CREATE TEMPORARY VIEW v"] {
            assert!(Head::of(sql).unwrap().is_temporary, "{sql}");
        }
        for sql in ["", "'drop' table t", "DROP t", "DROP TABLE;", "DROP TABLE main.", "SELECT 1"] {
            assert_eq!(Head::of(sql), None, "{sql}");
        }
    }

    #[test]
    fn options_are_read_as_their_module_reads_them() {
        for (module, option, expected) in [
            ("FTS5(a, Content = 't')", "content", Some("t")),
            ("\"fts5\"(a, c=[t], content_r=id)", "content", Some("t")),
            ("fts5(a, c=t, content_=id)", "content_rowid", Some("id")),
            ("fts5(a, content_rowid=id, contentl=1, col=0)", "content", None),
            ("fts5(a, l=1)", "locale", Some("1")),
            ("fts5(content, tokenize='ascii content=t')", "content", None),
            ("fts4(a, content=)", "content", Some("")),
            ("fts4(a VARCHAR(1, 2), content=x, content=t)", "content", Some("t")),
            ("fts4(a, c=t)", "content", None),
            ("fts3(a, content=t)", "content", None),
            ("dbstat; SELECT (content=t)", "content", None),
        ] {
            let sql = format!("CREATE VIRTUAL TABLE \"using\" USING {module}");
            let found = Module::of(&sql).unwrap();
            let value = found.option(option).map(|it| it.iter().map(Token::name).collect());
            assert_eq!(value, expected.map(str::to_owned), "{sql}");
            assert!(module.to_lowercase().contains(&found.name), "{sql}");
        }
        assert!(Module::of("CREATE TABLE t AS SELECT * FROM a JOIN b USING (fts5)").is_none());
    }

    /// Fails if a new SQLite resolves an abbreviation differently.
    #[test]
    fn abbreviations_mean_what_they_mean_in_sqlite() {
        let connection = ferrolite_sqlite::Connection::in_memory().unwrap();
        connection.execute("CREATE TABLE t(a, id); INSERT INTO t VALUES('x', 7)").unwrap();
        let abbreviations = |name: &'static str| (1..=name.len()).map(move |end| &name[..end]);
        for key in FTS5_OPTIONS.into_iter().flat_map(abbreviations) {
            for (option, arguments, rowid) in
                [("content", format!("{key}=t"), 1), ("content_rowid", format!("c=t, {key}=id"), 7)]
            {
                let sql = format!("CREATE VIRTUAL TABLE f USING fts5(a, {arguments})");
                let _ = connection.execute(&format!("DROP TABLE IF EXISTS f; {sql}"));
                let found = connection.query_integer("SELECT rowid FROM f").ok().flatten();
                let is_option = Module::of(&sql).unwrap().option(option).is_some();
                assert_eq!(is_option, found == Some(rowid), "{sql}");
            }
        }
    }
}

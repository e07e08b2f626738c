//! The one lexer of SQL: as much of its lexical grammar as is needed to see how statements begin
//! and where their values stand. SQLite itself decides everything else.
//!
//! Pure; any thread. Linear in the length of the text.

/// A token. It holds only the details that are needed here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token<'a> {
    /// A bare word: keyword, identifier or number.
    Word(&'a str),
    /// A quoted text: a string, or an identifier in any of SQLite's quotes. Without the quotes.
    Quoted(&'a str),
    /// Any other single character.
    Symbol(char),
}

impl Token<'_> {
    /// Whether it is this keyword, in upper or lower case and without quotes.
    #[inline]
    pub fn is(&self, keyword: &str) -> bool {
        matches!(self, Token::Word(word) if word.eq_ignore_ascii_case(keyword))
    }

    /// The token as a name. A doubled quote inside the quotes stands for one quote. (A `]` cannot
    /// be doubled.)
    pub fn name(&self) -> String {
        match self {
            Token::Word(word) => (*word).to_owned(),
            Token::Quoted(inner) => ["\"", "'", "`"]
                .iter()
                .fold((*inner).to_owned(), |name, quote| name.replace(&quote.repeat(2), quote)),
            Token::Symbol(symbol) => symbol.to_string(),
        }
    }
}

/// The tokens of a text, without white space and comments.
pub struct Tokens<'a> {
    rest: &'a str,
    has_open_comment: bool,
}

impl<'a> Tokens<'a> {
    pub fn new(sql: &'a str) -> Tokens<'a> {
        Tokens { rest: sql, has_open_comment: false }
    }

    /// The rest of the text, which is not read yet.
    pub fn rest(&self) -> &'a str {
        self.rest
    }

    /// Whether a comment that began with `/*` goes on behind the text. Known after the last token.
    pub fn has_open_comment(&self) -> bool {
        self.has_open_comment
    }

    #[inline]
    fn skip_blanks(&mut self) {
        loop {
            self.rest = match self.rest.as_bytes() {
                [b' ' | b'\t'..=b'\r', ..] => &self.rest[1..],
                // The byte order mark.
                [0xef, 0xbb, 0xbf, ..] => &self.rest[3..],
                [b'-', b'-', ..] => self.rest.split_once('\n').map_or("", |(_, rest)| rest),
                [b'/', b'*', ..] => {
                    let end = self.rest[2..].split_once("*/");
                    self.has_open_comment = end.is_none();
                    end.map_or("", |(_, rest)| rest)
                }
                _ => return,
            };
        }
    }
}

/// Every character outside of ASCII belongs to a word, so the lexer need not decode any.
const IS_WORD_BYTE: [bool; 256] = {
    let mut table = [true; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        table[byte as usize] = byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$';
        byte += 1;
    }
    table
};

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        self.skip_blanks();
        let (token, rest) = match *self.rest.as_bytes().first()? {
            open @ (b'\'' | b'"' | b'`' | b'[') => {
                let close = if open == b'[' { ']' } else { char::from(open) };
                let (inner, rest) = quoted(&self.rest[1..], close);
                (Token::Quoted(inner), rest)
            }
            first if IS_WORD_BYTE[usize::from(first)] => {
                let end = self.rest.bytes().position(|byte| !IS_WORD_BYTE[usize::from(byte)]);
                let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
                (Token::Word(word), rest)
            }
            symbol => (Token::Symbol(char::from(symbol)), &self.rest[1..]),
        };
        self.rest = rest;
        Some(token)
    }
}

/// Cuts the whole text into pieces: each token as it is written, and with `None` the blanks and
/// comments between them.
pub fn pieces(sql: &str) -> impl Iterator<Item = (Option<Token<'_>>, &str)> {
    let mut tokens = Tokens::new(sql);
    std::iter::from_fn(move || {
        let before = tokens.rest;
        tokens.skip_blanks();
        let token = if tokens.rest.len() < before.len() { None } else { Some(tokens.next()?) };
        Some((token, &before[..before.len() - tokens.rest.len()]))
    })
}

/// Splits the text after the closing quote. A doubled quote does not close it (but `]` cannot be
/// doubled).
fn quoted(text: &str, close: char) -> (&str, &str) {
    let mut from = 0;
    while let Some(at) = text[from..].find(close).map(|at| from + at) {
        let doubled = close != ']' && text[at + 1..].starts_with(close);
        if !doubled {
            return (&text[..at], &text[at + 1..]);
        }
        from = at + 2;
    }
    (text, "")
}

/// The first word of a statement, in the classes that matter for how it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leading {
    /// INSERT, REPLACE, UPDATE, DELETE.
    Dml,
    /// SELECT, VALUES.
    Select,
    /// WITH: either a SELECT or a write.
    With,
    Pragma,
    Vacuum,
    /// ALTER TABLE.
    Alter,
    /// Begins a transaction or undoes something. This includes words that only other databases
    /// know.
    Protecting,
    Other,
}

/// The tokens of a text from its first statement on, which may follow semicolons.
pub fn statement_tokens(sql: &str) -> impl Iterator<Item = Token<'_>> {
    Tokens::new(sql).skip_while(|token| *token == Token::Symbol(';'))
}

/// Whether the first statement begins with one of these keywords.
///
/// Each run of a statement asks this many times. Inlined, it compares with constants.
#[inline(always)]
pub fn begins_with(sql: &str, keywords: &[&str]) -> bool {
    // Most texts begin with their first word, and need no lexer.
    let Some(letter) = sql.bytes().next().filter(u8::is_ascii_alphabetic) else {
        return !sql.is_empty() && is_first_token(sql, keywords);
    };
    const CASE_BIT: u8 = b'a' ^ b'A';
    keywords.iter().any(|keyword| {
        keyword.bytes().next().is_some_and(|first| first | CASE_BIT == letter | CASE_BIT)
            && is_first_word(sql.as_bytes(), keyword.as_bytes())
    })
}

#[cold]
fn is_first_token(sql: &str, keywords: &[&str]) -> bool {
    let first = statement_tokens(sql).next();
    first.is_some_and(|first| keywords.iter().any(|keyword| first.is(keyword)))
}

#[inline]
fn is_first_word(sql: &[u8], word: &[u8]) -> bool {
    let Some((start, rest)) = sql.split_at_checked(word.len()) else { return false };
    rest.first().is_none_or(|next| !IS_WORD_BYTE[usize::from(*next)])
        && start.eq_ignore_ascii_case(word)
}

/// The word that says what the first statement does: its first, or the one behind WITH and its
/// tables. The applier uses it, so what it says is part of feature level 3.
pub(crate) fn verb(sql: &str) -> Option<Token<'_>> {
    verb_and_rest(sql).map(|(verb, _)| verb)
}

/// The [`verb`], and the tokens behind it.
pub(crate) fn verb_and_rest(sql: &str) -> Option<(Token<'_>, Tokens<'_>)> {
    let mut tokens = Tokens::new(sql);
    let first = tokens.find(|token| *token != Token::Symbol(';'))?;
    if !first.is("with") {
        return Some((first, tokens));
    }
    let mut depth = 0_usize;
    let mut follows_table = false;
    let verb = tokens.find(|token| {
        let is_verb = follows_table && matches!(token, Token::Word(_)) && !token.is("as");
        match token {
            Token::Symbol('(') => depth += 1,
            Token::Symbol(')') => depth = depth.saturating_sub(1),
            _ => {}
        }
        follows_table = depth == 0 && *token == Token::Symbol(')');
        is_verb
    })?;
    Some((verb, tokens))
}

/// Classifies the first word of the first statement, after any blanks, comments and semicolons.
pub fn leading(sql: &str) -> Leading {
    let Some(Token::Word(word)) = statement_tokens(sql).next() else { return Leading::Other };
    let is = |keyword: &str| word.eq_ignore_ascii_case(keyword);
    match word.as_bytes()[0].to_ascii_lowercase() {
        b'i' if is("insert") => Leading::Dml,
        b'u' if is("update") => Leading::Dml,
        b'd' if is("delete") => Leading::Dml,
        b'r' if is("replace") => Leading::Dml,
        b's' if is("select") => Leading::Select,
        b'v' if is("values") => Leading::Select,
        b'w' if is("with") => Leading::With,
        b'p' if is("pragma") => Leading::Pragma,
        b'v' if is("vacuum") => Leading::Vacuum,
        b'a' if is("alter") => Leading::Alter,
        _ if ["begin", "start", "savepoint", "rollback"].iter().any(|keyword| is(keyword)) => {
            Leading::Protecting
        }
        _ => Leading::Other,
    }
}

/// Whether the text has more than blanks, comments and semicolons.
pub fn has_statement(sql: &str) -> bool {
    statement_tokens(sql).next().is_some()
}

/// Whether the text contains a statement that has an effect of its own. PRAGMA and BEGIN only
/// prepare for other statements.
pub fn has_effect(sql: &str) -> bool {
    const PREPARING: [&str; 7] =
        ["pragma", "begin", "commit", "end", "rollback", "savepoint", "release"];
    let mut at_start = true;
    Tokens::new(sql).any(|token| {
        let is_end = token == Token::Symbol(';');
        let affects_later_statements = PREPARING.iter().any(|keyword| token.is(keyword));
        let has_effect = at_start && !is_end && !affects_later_statements;
        at_start = is_end;
        has_effect
    })
}

/// Whether the texts, in this order, end every transaction that they begin. If they contain
/// savepoints, the result is false.
pub fn ends_what_it_begins<'a>(texts: impl Iterator<Item = &'a str>) -> bool {
    let mut is_open = false;
    for text in texts {
        let mut tokens = Tokens::new(text).peekable();
        while let Some(first) = tokens.next() {
            let begins = first.is("begin");
            let ends = ["commit", "end", "rollback"].iter().any(|keyword| first.is(keyword));
            let mut has_savepoint = first.is("savepoint") || first.is("release");
            let mut last = first;
            while last != Token::Symbol(';') {
                let Some(token) = tokens.next() else { break };
                has_savepoint |= ends && token.is("to");
                last = token;
            }
            if has_savepoint || begins && is_open || ends && !is_open {
                return false;
            }
            is_open = begins || is_open && !ends;
        }
    }
    !is_open
}

/// The last name in a statement, without quotes. For `RELEASE "a b"` it is `a b`.
pub fn last_name(sql: &str) -> String {
    let last = Tokens::new(sql).filter(|token| !matches!(token, Token::Symbol(_))).last();
    last.map(|token| token.name()).unwrap_or_default()
}

/// Whether the word occurs anywhere in the text, even as a part of another word.
pub fn mentions(sql: &str, word: &str) -> bool {
    let sql = sql.as_bytes();
    let word = word.as_bytes();
    // Each hit costs as much as searching a long text, so the search is for a rare letter.
    let is_rare = |letter: &u8| matches!(letter, b'g' | b'k' | b'q' | b'w' | b'x' | b'z');
    let offset = word.iter().position(is_rare).unwrap_or(0);
    let Some(letter) = word.get(offset) else { return true };
    let shifted = sql.get(offset..).unwrap_or_default();
    let is_at =
        |at: usize| sql.get(at..at + word.len()).is_some_and(|w| w.eq_ignore_ascii_case(word));
    memchr::memchr2_iter(letter.to_ascii_lowercase(), letter.to_ascii_uppercase(), shifted)
        .any(is_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_quotes_do_not_hide_the_first_word() {
        assert_eq!(leading("/* INSERT */ -- x\n ;; vAcuum main"), Leading::Vacuum);
        assert_eq!(leading("'insert'"), Leading::Other);
        assert_eq!(leading("insertion"), Leading::Other);
        assert_eq!(leading(""), Leading::Other);
        assert_eq!(leading("/* open"), Leading::Other);
        assert_eq!(leading("\u{feff}PRAGMA x"), Leading::Pragma);
        assert_eq!(leading(" \x0bBEGIN"), Leading::Protecting);
    }

    #[test]
    fn the_verb_stands_behind_the_tables_of_with() {
        for (sql, expected) in [
            ("; /* DELETE */ Insert INTO t SELECT 1", Some("Insert")),
            (
                "WITH replace(a) AS MATERIALIZED (SELECT (1)), b AS (VALUES(1)) DELETE",
                Some("DELETE"),
            ),
            ("WITH a AS (SELECT 1", None),
            (";", None),
        ] {
            assert_eq!(verb(sql), expected.map(Token::Word), "{sql}");
        }
    }

    #[test]
    fn statements_that_only_prepare_for_others_are_recognised() {
        for sql in
            ["", ";", "-- SELECT", "PRAGMA a=(b); begin; SAVEPOINT \"select\"; END /* DELETE */;"]
        {
            assert!(!has_effect(sql), "{sql}");
        }
        for sql in ["SELECT 1", "BEGIN; DELETE FROM t", "PRAGMA a; /* */ VACUUM", "nonsense"] {
            assert!(has_effect(sql), "{sql}");
        }
        assert_eq!(last_name("ROLLBACK TRANSACTION TO SAVEPOINT 'it''s' ; -- x"), "it's");
        assert_eq!(last_name("release a"), "a");
        for texts in [
            &["BEGIN; SELECT 1; COMMIT"][..],
            &["begin immediate", "SELECT 'to;'", "END"],
            &["BEGIN;ROLLBACK;BEGIN;END"],
        ] {
            assert!(ends_what_it_begins(texts.iter().copied()), "{texts:?}");
        }
        for text in [
            "BEGIN",
            "COMMIT",
            "BEGIN; BEGIN; END",
            "BEGIN; ROLLBACK TO a; END",
            "BEGIN; SAVEPOINT a; END",
        ] {
            assert!(!ends_what_it_begins([text].into_iter()), "{text}");
        }
    }

    #[test]
    fn only_a_whole_keyword_begins_a_statement() {
        for before in ["", " ", "; /* drop */"] {
            let drops = |sql: &str| begins_with(&format!("{before}{sql}"), &["delete", "drop"]);
            assert!(["DROP", "dRop t", "drop/**/t", "drop\"t\""].into_iter().all(drops));
            assert!(
                !["", "dro", "drops", "drop$", "dropé", "droé", "'drop'"].into_iter().any(drops)
            );
        }
    }

    #[test]
    fn a_word_is_mentioned_at_any_offset_and_in_any_case() {
        let text = "z OptimiZe(q) é SQLite_temp";
        for (at, _) in text.char_indices() {
            for sql in [&text[..at], &text[at..]] {
                for word in ["optimize", "sqlite_", "temp", "analyze", ""] {
                    assert_eq!(mentions(sql, word), sql.to_lowercase().contains(word), "{sql}");
                }
            }
        }
    }

    #[test]
    fn tokens_split_as_sqlite_splits_them() {
        let tokens: Vec<_> = Tokens::new("a.\"b\"\"c\"['x']--y\n'it''s;'").collect();
        let expected = [
            Token::Word("a"),
            Token::Symbol('.'),
            Token::Quoted("b\"\"c"),
            Token::Quoted("'x'"),
            Token::Quoted("it''s;"),
        ];
        assert_eq!(tokens, expected);
        let tokens: Vec<_> =
            Tokens::new("\t\n\x0b\x0c\r\u{feff}größe\u{feff}$1/*/*/\x08-é").collect();
        let (word, symbol) = (Token::Word, Token::Symbol);
        assert_eq!(tokens, [word("größe\u{feff}$1"), symbol('\x08'), symbol('-'), word("é")]);
        assert_eq!(Tokens::new("'open").collect::<Vec<_>>(), [Token::Quoted("open")]);
    }
}

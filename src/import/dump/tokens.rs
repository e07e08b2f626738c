//! The tokens of a statement that holds no rows, and a cursor over them.

use super::lexer::Kind;
use std::fmt;

const SHOWN_CHARS_MAX: usize = 100;

#[derive(Clone, Debug)]
pub struct Token {
    pub kind: Kind,
    /// UTF-8, except in a BLOB.
    pub bytes: Vec<u8>,
    /// As a name it stands for its lower case, as all words of PostgreSQL do.
    pub is_folded: bool,
}

impl Token {
    pub fn text(&self) -> &str {
        str::from_utf8(&self.bytes).unwrap_or_default()
    }

    pub fn is(&self, word: &str) -> bool {
        self.kind == Kind::Word && self.bytes.eq_ignore_ascii_case(word.as_bytes())
    }
}

/// Where the names without a qualifier are. MySQL has only databases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Namespace {
    pub database: String,
    pub schema: String,
}

/// The name of a table or a sequence in the dump.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Name {
    pub namespace: Namespace,
    pub bare: String,
}

impl Name {
    /// `parts` are the identifiers between the dots.
    pub fn new(mut parts: Vec<String>, current: &Namespace) -> Option<Name> {
        let bare = parts.pop()?;
        let mut namespace = current.clone();
        match parts.pop() {
            Some(database) if current.schema.is_empty() => namespace.database = database,
            Some(schema) => namespace.schema = schema,
            None => {}
        }
        Some(Name { namespace, bare })
    }

    /// A name that is written in a string, as in `nextval('public."Users_id_seq"')`.
    pub fn in_string(text: &str, current: &Namespace) -> Option<Name> {
        let part = |part: &str| match part.starts_with('"') {
            true => part.trim_matches('"').to_owned(),
            false => part.to_ascii_lowercase(),
        };
        Name::new(text.split('.').map(part).collect(), current)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Namespace { database, schema } = &self.namespace;
        [database, schema]
            .iter()
            .filter(|it| !it.is_empty())
            .try_for_each(|it| write!(f, "{it}."))?;
        f.write_str(&self.bare)
    }
}

/// The tokens that have not been read yet.
#[derive(Clone, Copy)]
pub struct Words<'a>(pub &'a [Token]);

impl<'a> Words<'a> {
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn take(&mut self) -> Option<&'a Token> {
        self.0.split_off_first()
    }

    /// Whether these keywords, which spaces separate, come next.
    pub fn starts(mut self, keywords: &str) -> bool {
        self.eat(keywords)
    }

    pub fn eat(&mut self, keywords: &str) -> bool {
        let mut rest = *self;
        let is_next = keywords.split(' ').all(|word| rest.take().is_some_and(|it| it.is(word)));
        if is_next {
            *self = rest;
        }
        is_next
    }

    pub fn eat_any(&mut self, choices: &[&'static str]) -> Option<&'static str> {
        choices.iter().copied().find(|keywords| self.eat(keywords))
    }

    /// Goes behind the first occurrence of the keywords, if there is one.
    pub fn seek(&mut self, keywords: &str) -> bool {
        let found = (0..self.0.len()).find(|at| Words(&self.0[*at..]).starts(keywords));
        self.0 = &self.0[found.unwrap_or(0)..];
        found.is_some() && self.eat(keywords)
    }

    pub fn has(mut self, keywords: &str) -> bool {
        self.seek(keywords)
    }

    /// The next token, if it is of this kind.
    pub fn of_kind(&mut self, kind: Kind) -> Option<&'a Token> {
        self.0.first().filter(|token| token.kind == kind).and_then(|_| self.take())
    }

    pub fn symbol(&mut self, symbol: u8) -> bool {
        self.of_kind(Kind::Symbol(symbol)).is_some()
    }

    pub fn integer(&mut self) -> Option<i64> {
        self.of_kind(Kind::Number)?.text().parse().ok()
    }

    pub fn identifier(&mut self) -> Option<String> {
        let token = self.of_kind(Kind::Word).or_else(|| self.of_kind(Kind::Name))?;
        Some(if token.is_folded { token.text().to_ascii_lowercase() } else { token.text().into() })
    }

    /// Identifiers with dots between them.
    pub fn path(&mut self) -> Vec<String> {
        let mut parts = Vec::from_iter(self.identifier());
        while !parts.is_empty() && self.symbol(b'.') {
            parts.extend(self.identifier());
        }
        parts
    }

    pub fn name(&mut self, current: &Namespace) -> Option<Name> {
        Name::new(self.path(), current)
    }

    /// The tokens before the first position outside of parentheses at which `stops` holds.
    pub fn until(&mut self, stops: impl Fn(Words) -> bool) -> Words<'a> {
        let all = self.0;
        let mut depth = 0usize;
        while let Some(token) = self.0.first().filter(|_| depth > 0 || !stops(*self)) {
            match token.kind {
                Kind::Symbol(b'(' | b'[') => depth += 1,
                Kind::Symbol(b')' | b']') => depth = depth.saturating_sub(1),
                _ => {}
            }
            self.take();
        }
        Words(&all[..all.len() - self.0.len()])
    }

    /// The content of the parentheses that come next.
    pub fn group(&mut self) -> Option<Words<'a>> {
        self.symbol(b'(').then(|| {
            let content = self.until(|mut rest| rest.symbol(b')'));
            self.take();
            content
        })
    }

    /// The items of a list with commas.
    pub fn list(mut self) -> impl Iterator<Item = Words<'a>> {
        std::iter::from_fn(move || {
            if self.is_empty() {
                return None;
            }
            let item = self.until(|mut rest| rest.symbol(b','));
            self.take();
            Some(item)
        })
    }

    /// A list of columns in parentheses.
    pub fn columns(&mut self) -> Option<Vec<String>> {
        self.group()?.list().map(|mut it| it.identifier().filter(|_| it.is_empty())).collect()
    }
}

/// The start of the SQL, for a message.
impl fmt::Display for Words<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        let mut is_glued = true;
        for token in self.0 {
            let piece = match token.kind {
                Kind::Symbol(byte) => char::from(byte).to_string(),
                Kind::Text => format!("'{}'", token.text()),
                Kind::End => ";".to_owned(),
                _ => token.text().to_owned(),
            };
            let is_symbol = |of: &[u8]| matches!(token.kind, Kind::Symbol(it) if of.contains(&it));
            let is_operator = is_symbol(b"<>=!|&");
            if !(is_glued
                || is_symbol(b".,:)[]")
                || is_operator && text.ends_with(['<', '>', '!', '|', '&']))
            {
                text.push(' ');
            }
            is_glued = is_symbol(b".:([");
            text.extend(piece.chars().take(SHOWN_CHARS_MAX));
            if text.chars().count() > SHOWN_CHARS_MAX {
                text.push_str("...");
                break;
            }
        }
        f.write_str(&text)
    }
}

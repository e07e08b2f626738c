//! The hashes by which `conflicts` recognises a statement, cached so that its text is tokenised
//! once. A statement's shape is its text with `?` for each literal. Any thread.

use ferrolite_sql::language::tokens::{Token, Tokens, pieces};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::sync::{Arc, OnceLock};

const TEXTS_MAX: usize = 1024;
const SHAPE_BYTES_MAX: usize = 256;

/// The key is the hash of the whole text. A collision would only give wrong advice about a lock.
#[derive(Default)]
pub(super) struct TextCache(Mutex<BTreeMap<u64, Arc<TextHashes>>>);

pub(super) struct TextHashes {
    pub shape: u64,
    /// Hashes of the literals that the shape leaves out.
    pub literals: Vec<u64>,
    tokens: OnceLock<u64>,
}

impl TextCache {
    pub fn hashes(&self, sql: &str) -> Arc<TextHashes> {
        let key = hash(sql);
        if let Some(known) = self.0.lock().get(&key) {
            return Arc::clone(known);
        }
        let (shape, literals) = split_literals(sql);
        let literals = literals.iter().map(hash).collect();
        let hashes = Arc::new(TextHashes { shape: hash(shape), literals, tokens: OnceLock::new() });
        let mut texts = self.0.lock();
        // Texts with literals rarely come again, and must not stay for ever.
        if texts.len() >= TEXTS_MAX {
            texts.clear();
        }
        texts.insert(key, Arc::clone(&hashes));
        hashes
    }
}

impl TextHashes {
    /// The hash of the whole text without blanks and comments. Most texts never need it.
    pub fn tokens(&self, sql: &str) -> u64 {
        *self.tokens.get_or_init(|| {
            let mut hasher = DefaultHasher::new();
            for (_, text) in pieces(sql).filter(|(token, _)| token.is_some()) {
                text.hash(&mut hasher);
            }
            hasher.finish()
        })
    }
}

/// A hash of the name in `BEGIN CONCURRENT TRANSACTION name`, which SQLite itself ignores.
pub(in crate::coordinator) fn transaction_name(opener: &str) -> u64 {
    let name = Tokens::new(opener).skip_while(|token| !token.is("transaction")).nth(1);
    hash(name.filter(|name| !matches!(name, Token::Symbol(_))).map(|name| name.name()))
}

pub(super) fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// The shape of a text, and its literals. The shape is the start of the text, without comments, and
/// with `?` for each literal.
pub(super) fn split_literals(sql: &str) -> (String, Vec<&str>) {
    let mut tokens = Tokens::new(sql);
    let mut literals = Vec::new();
    let mut shape = String::with_capacity(sql.len().min(SHAPE_BYTES_MAX));
    let mut start = sql;
    while shape.len() < SHAPE_BYTES_MAX
        && let Some(token) = tokens.next()
    {
        let text = &start[..start.len() - tokens.rest().len()];
        start = tokens.rest();
        // The token begins here, after any blanks and comments.
        let begin = match token {
            Token::Word(word) => text.len() - word.len(),
            // Counted from the start, because the closing quote may be missing.
            Token::Quoted(inner) => inner.as_ptr().addr() - text.as_ptr().addr() - 1,
            Token::Symbol(symbol) => text.len() - symbol.len_utf8(),
        };
        if begin > 0 && !shape.is_empty() {
            shape.push(' ');
        }
        let text = &text[begin..];
        let is_literal = text.starts_with(|first: char| first == '\'' || first.is_ascii_digit());
        if is_literal {
            literals.push(text);
            shape.push('?');
        } else {
            shape.push_str(text);
        }
    }
    shape.truncate(shape.floor_char_boundary(SHAPE_BYTES_MAX));
    (shape, literals)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shape_has_no_values() {
        let shape = |sql: &str| split_literals(sql).0;
        let sql = "/* secret */ UPDATE \"t 1\"\n SET a = 'it''s', b=x'0f', c = -1.5e3 -- secret\n WHERE [d2] = :e";
        assert_eq!(shape(sql), "UPDATE \"t 1\" SET a = ?, b=x?, c = -?.? WHERE [d2] = :e");
        assert_eq!(shape("SELECT 1,'never closed ä"), "SELECT ?,?");
        assert_eq!(shape(&"ä".repeat(999)).len(), SHAPE_BYTES_MAX);
    }

    #[test]
    fn a_text_is_cached_until_too_many_others_have_come() {
        let cache = TextCache::default();
        let first = cache.hashes("SELECT 0");
        for number in 1..=TEXTS_MAX {
            assert!(Arc::ptr_eq(&first, &cache.hashes("SELECT 0")));
            let other = cache.hashes(&format!("SELECT {number}"));
            assert!(other.shape == first.shape && other.literals != first.literals);
        }
        assert_eq!(cache.0.lock().len(), 1);
    }
}

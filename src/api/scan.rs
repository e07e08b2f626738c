//! Reads JSON token by token. It allocates memory only for strings with escapes.
//!
//! It is not recursive, so that deeply nested JSON cannot overflow the stack. Numbers are returned
//! as text, so that no digit is lost. The grammar is that of RFC 8259, with one exception: half of
//! a surrogate pair in an escape is an error, because UTF-8 cannot hold it.

use Malformed::Syntax;
use std::borrow::Cow;

/// Most levels of arrays and objects in a value that is skipped.
pub const DEPTH_MAX: usize = 10_000;

/// Why a text cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// It is not JSON.
    Syntax,
    HalfSurrogate(HalfSurrogate),
}

/// An escape that stands for no character.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a string has \\u{0:04x}, which is half of a surrogate pair and no valid Unicode: send whole \
     characters, or send bytes as a BLOB and CAST them"
)]
pub struct HalfSurrogate(pub(crate) u32);

/// A position in a JSON text.
#[derive(Clone)]
pub struct Scanner<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Scanner<'a> {
    pub fn new(text: &'a str) -> Scanner<'a> {
        Scanner { text, at: 0 }
    }

    /// Skips white space and returns the first byte of the next token, without reading it. `None`
    /// at the end of the text.
    pub fn peek(&mut self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        while let Some(&byte) = bytes.get(self.at) {
            if !matches!(byte, b' ' | b'\t' | b'\n' | b'\r') {
                return Some(byte);
            }
            self.at += 1;
        }
        None
    }

    /// Reads this punctuation mark.
    pub fn take(&mut self, mark: u8) -> Result<(), Malformed> {
        if self.peek() != Some(mark) {
            return Err(Syntax);
        }
        self.at += 1;
        Ok(())
    }

    /// Goes to the next member of an array or object and reads the comma before it. `false` if
    /// there is none; the closing mark `close` is then read. `first`: no member was read yet.
    pub fn next_member(&mut self, close: u8, first: bool) -> Result<bool, Malformed> {
        match self.peek() {
            Some(byte) if byte == close => {
                self.at += 1;
                Ok(false)
            }
            Some(b',') if !first => {
                self.at += 1;
                // After a comma there must be a member.
                if self.peek() == Some(close) { Err(Syntax) } else { Ok(true) }
            }
            Some(_) if first => Ok(true),
            _ => Err(Syntax),
        }
    }

    /// Reads a string.
    #[inline]
    pub fn string(&mut self) -> Result<Cow<'a, str>, Malformed> {
        self.take(b'"')?;
        let start = self.at;
        let bytes = self.text.as_bytes();
        let mut at = start;
        let mut escaped = false;
        loop {
            at = skip_plain(bytes, at);
            match bytes.get(at) {
                Some(b'"') => break,
                Some(b'\\') => {
                    escaped = true;
                    at += 2;
                }
                Some(0..=0x1f) | None => return Err(Syntax),
                Some(_) => at += 1,
            }
        }
        // Both ends are next to a quote, so that this does not split a character.
        let raw = &self.text[start..at];
        self.at = at + 1;
        if escaped { unescape(raw).map(Cow::Owned) } else { Ok(Cow::Borrowed(raw)) }
    }

    /// Reads a number and returns its text.
    pub fn number(&mut self) -> Result<&'a str, Malformed> {
        self.peek();
        let start = self.at;
        let bytes = self.text.as_bytes();
        let digits =
            |at: usize| at + bytes[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let mut at = start + usize::from(bytes.get(start) == Some(&b'-'));
        let whole = digits(at);
        if whole == at || (bytes[at] == b'0' && whole > at + 1) {
            return Err(Syntax);
        }
        at = whole;
        if bytes.get(at) == Some(&b'.') {
            let end = digits(at + 1);
            if end == at + 1 {
                return Err(Syntax);
            }
            at = end;
        }
        if matches!(bytes.get(at), Some(b'e' | b'E')) {
            at += 1 + usize::from(matches!(bytes.get(at + 1), Some(b'+' | b'-')));
            let end = digits(at.min(bytes.len()));
            if end == at {
                return Err(Syntax);
            }
            at = end;
        }
        self.at = at;
        Ok(&self.text[start..at])
    }

    /// Reads `true`, `false` or `null`.
    pub fn word(&mut self, word: &str) -> Result<(), Malformed> {
        self.peek();
        if !self.text.as_bytes()[self.at..].starts_with(word.as_bytes()) {
            return Err(Syntax);
        }
        self.at += word.len();
        Ok(())
    }

    /// Checks and skips one value of any kind.
    pub fn skip(&mut self) -> Result<(), Malformed> {
        // The closing marks of all arrays and objects around the current position.
        let mut open: Vec<u8> = Vec::new();
        loop {
            let close = match self.peek().ok_or(Syntax)? {
                b'[' => Some(b']'),
                b'{' => Some(b'}'),
                _ => {
                    self.skip_scalar()?;
                    None
                }
            };
            if let Some(close) = close {
                self.at += 1;
                if open.len() == DEPTH_MAX {
                    return Err(Syntax);
                }
                open.push(close);
                if self.next_member(close, true)? {
                    self.skip_key(close)?;
                    continue;
                }
                open.pop();
            }
            // A value has ended. Go to the next member, or leave the array or object if it was the
            // last one.
            loop {
                let Some(&close) = open.last() else { return Ok(()) };
                if self.next_member(close, false)? {
                    self.skip_key(close)?;
                    break;
                }
                open.pop();
            }
        }
    }

    fn skip_scalar(&mut self) -> Result<(), Malformed> {
        match self.peek() {
            Some(b'"') => self.string().map(drop),
            Some(b'-' | b'0'..=b'9') => self.number().map(drop),
            Some(b't') => self.word("true"),
            Some(b'f') => self.word("false"),
            Some(b'n') => self.word("null"),
            _ => Err(Syntax),
        }
    }

    fn skip_key(&mut self, close: u8) -> Result<(), Malformed> {
        if close == b'}' {
            self.string()?;
            self.take(b':')?;
        }
        Ok(())
    }
}

/// Skips characters that are not special in a string, eight bytes at a time. It may stop early in
/// the last seven bytes of the text.
fn skip_plain(bytes: &[u8], mut at: usize) -> usize {
    const ONES: u64 = u64::from_ne_bytes([0x01; 8]);
    const HIGHS: u64 = u64::from_ne_bytes([0x80; 8]);
    const CONTROLS: u64 = u64::from_ne_bytes([0x20; 8]);
    // Sets the highest bit of each byte that is zero. By a carry, bytes above a zero may be set
    // too, but the lowest one is always right.
    let zeros = |word: u64| word.wrapping_sub(ONES) & !word & HIGHS;
    while let Some(chunk) = bytes.get(at..at + 8) {
        let word = u64::from_le_bytes(chunk.try_into().expect("a chunk has eight bytes"));
        let quote = zeros(word ^ u64::from_ne_bytes([b'"'; 8]));
        let backslash = zeros(word ^ u64::from_ne_bytes([b'\\'; 8]));
        let control = word.wrapping_sub(CONTROLS) & !word & HIGHS;
        let special = quote | backslash | control;
        if special != 0 {
            return at + special.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    at
}

/// Decodes the text between the quotes.
fn unescape(raw: &str) -> Result<String, Malformed> {
    let mut out = String::with_capacity(raw.len());
    let mut rest = raw;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let mark = *rest.as_bytes().get(at + 1).ok_or(Syntax)?;
        let plain = match mark {
            b'"' | b'\\' | b'/' => Some(char::from(mark)),
            b'b' => Some('\u{8}'),
            b'f' => Some('\u{c}'),
            b'n' => Some('\n'),
            b'r' => Some('\r'),
            b't' => Some('\t'),
            b'u' => None,
            _ => return Err(Syntax),
        };
        rest = &rest[at + 2..];
        match plain {
            Some(c) => out.push(c),
            None => {
                let (c, after) = unicode_escape(rest)?;
                out.push(c);
                rest = after;
            }
        }
    }
    out.push_str(rest);
    Ok(out)
}

/// Decodes the four digits after `\u`. If they are the first half of a surrogate pair, the second
/// half is read too.
fn unicode_escape(text: &str) -> Result<(char, &str), Malformed> {
    let (unit, rest) = four_digits(text)?;
    if let Some(c) = char::from_u32(unit) {
        return Ok((c, rest));
    }
    if unit < 0xdc00
        && let Some(second) = rest.strip_prefix("\\u")
    {
        let (low, after) = four_digits(second)?;
        if (0xdc00..0xe000).contains(&low) {
            let code = 0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
            return Ok((char::from_u32(code).expect("a pair of surrogates is a character"), after));
        }
    }
    Err(Malformed::HalfSurrogate(HalfSurrogate(unit)))
}

fn four_digits(text: &str) -> Result<(u32, &str), Malformed> {
    // `from_str_radix` would take a sign.
    let digits = text.get(..4).filter(|digits| !digits.starts_with('+')).ok_or(Syntax)?;
    Ok((u32::from_str_radix(digits, 16).map_err(|_| Syntax)?, &text[4..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_same_texts_are_valid_json_as_for_serde_json() {
        let fragments = [
            "[", "]", "{", "}", ",", ":", "1", "-", "0", ".5", "e3", "\"a\"", "\"\\n\"", "\"\\x\"",
            "\"", "true", "nul", "null", " ", "01", "\u{1}", "é",
        ];
        // Every text of up to four fragments.
        let n = fragments.len();
        for number in 0..n.pow(4) {
            let text: String = (0..4).map(|digit| fragments[number / n.pow(digit) % n]).collect();
            let mut scanner = Scanner::new(&text);
            let ours = scanner.skip().is_ok() && scanner.peek().is_none();
            let theirs = serde_json::from_str::<serde_json::Value>(&text).is_ok();
            assert_eq!(ours, theirs, "{text:?}");
        }
    }

    #[test]
    fn strings_are_decoded_like_by_serde_json() {
        for text in [
            r#""plain text that is longer than eight bytes""#,
            r#""é ü 漢字 😀 and more text""#,
            r#""\"\\\/\b\f\n\r\t""#,
            r#""\u00e9\ud83d\ude00\u0000""#,
            r#""a long beginning, then \u0041 and an end""#,
            r#""""#,
        ] {
            let expected: String = serde_json::from_str(text).expect("valid");
            assert_eq!(Scanner::new(text).string().expect("valid"), expected);
        }
        for text in
            [r#""\u12""#, r#""\u12g4""#, r#""\"#, r#""abc"#, "\"a\nb\"", r#""\é""#, r#""\u+123""#]
        {
            assert_eq!(Scanner::new(text).string(), Err(Syntax), "{text}");
        }
    }

    #[test]
    fn a_special_character_is_found_at_every_offset() {
        for offset in 0..20 {
            for special in ["\"", "\\n", "\\\"#", "\\\\]", "\u{1f} ", "é!"] {
                let text = format!("\"{}{special}and some more\"", "a".repeat(offset));
                let expected = serde_json::Deserializer::from_str(&text).into_iter().next();
                let expected: Option<String> = expected.expect("it is not empty").ok();
                assert_eq!(Scanner::new(&text).string().ok().map(String::from), expected, "{text}");
            }
        }
    }

    #[test]
    fn half_a_surrogate_pair_is_refused() {
        for (text, unit) in [
            (r#""\ud800""#, 0xd800),
            (r#""\ud800x""#, 0xd800),
            (r#""\ud800\u0041""#, 0xd800),
            (r#""\udc00\ud83d\ude00""#, 0xdc00),
        ] {
            let refusal = Malformed::HalfSurrogate(HalfSurrogate(unit));
            assert_eq!(Scanner::new(text).string(), Err(refusal));
        }
    }

    #[test]
    fn nesting_has_a_limit_and_does_not_overflow_the_stack() {
        let deep = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        assert_eq!(Scanner::new(&deep(DEPTH_MAX)).skip(), Ok(()));
        assert_eq!(Scanner::new(&deep(DEPTH_MAX + 1)).skip(), Err(Syntax));
        assert_eq!(Scanner::new(&deep(1_000_000)).skip(), Err(Syntax));
    }
}

//! Parses and formats text. `duration`, `time` and [`quote`] follow Go, because rqlite's clients
//! depend on its forms. `file`, `json_config` and `lint` handle hand-written files. `zone` reads
//! the machine's time zone, and `expand` its environment. This file escapes untrusted text.

pub mod columns;
pub mod duration;
pub mod expand;
pub mod file;
pub mod json_config;
pub mod lint;
pub mod percent;
pub mod script;
pub mod size;
pub mod suggest;
pub mod time;
pub mod url;
pub(crate) mod zone;

use std::borrow::Cow;

/// Whether a character commands a terminal, or changes the direction in which text is shown.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Puts `text` in double quotes and escapes it, like Go's `%q`. Error texts are then the same as
/// rqlite's, and control characters from a client never reach a terminal.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{7}' => out.push_str("\\a"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{b}' => out.push_str("\\v"),
            c if c.is_control() && (c as u32) < 0x80 => {
                out.push_str(&format!("\\x{:02x}", c as u32))
            }
            c if is_control(c) => out.push_str(&format!("\\u{:04x}", c as u32)),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// The bytes of a BLOB literal of SQL, such as `x'00ff'`.
pub fn blob_literal(text: &str) -> Option<Vec<u8>> {
    let [b'x' | b'X', b'\'', digits @ .., b'\''] = text.trim().as_bytes() else { return None };
    let mut bytes = vec![0; digits.len() / 2];
    hex::decode_to_slice(digits, &mut bytes).ok().map(|()| bytes)
}

/// Writes control characters as `\x1b`, except those that are `kept`, so that a text cannot command
/// a terminal.
pub fn escape_controls<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    let is_harmful = |c: char| is_control(c) && !kept.contains(&c);
    if !text.contains(is_harmful) {
        return Cow::Borrowed(text);
    }
    let mut clean = String::with_capacity(text.len());
    for c in text.chars() {
        match is_harmful(c) {
            true => clean.push_str(quote(&c.to_string()).trim_matches('"')),
            false => clean.push(c),
        }
    }
    Cow::Owned(clean)
}

#[cfg(test)]
mod tests {
    use super::quote;

    #[test]
    fn text_is_quoted_and_escaped_like_in_go() {
        assert_eq!(quote("x"), "\"x\"");
        assert_eq!(quote(""), "\"\"");
        assert_eq!(quote("a\"b\\c\n\t\u{1b}[0m'µ"), "\"a\\\"b\\\\c\\n\\t\\x1b[0m'µ\"");
        assert_eq!(quote("\u{7f}\u{85}"), "\"\\x7f\\u0085\"");
        assert_eq!(quote("א\u{202e}\u{2067}\u{200f}"), "\"א\\u202e\\u2067\\u200f\"");
    }
}

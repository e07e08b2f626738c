//! Files of SQL, as editors save them.

use super::file::{not_utf8, to_utf8};
use std::io;

/// Reads UTF-8, or UTF-16 with its mark, with any line ends.
///
/// # Errors
/// The first line that is neither.
pub fn decode(bytes: Vec<u8>) -> io::Result<String> {
    let mut bytes = to_utf8(bytes);
    normalize_line_ends(&mut bytes);
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        not_utf8(memchr::memchr_iter(b'\n', valid).count() as u64 + 1)
    })
}

/// The text from its first statement on. What MySQL runs in `/*! ... */` counts as a statement.
pub fn after_comments(mut sql: &str) -> &str {
    loop {
        sql = sql.trim_start();
        let end = match sql.as_bytes() {
            [b'-', b'-', ..] | [b'#', ..] => "\n",
            [b'/', b'*', b'!', ..] | [b'/', b'*', b'M', b'!', ..] => return sql,
            [b'/', b'*', ..] => "*/",
            _ => return sql,
        };
        sql = sql.split_once(end).map_or("", |(_, rest)| rest);
    }
}

/// Whether the first line ends with CR alone. SQLite ends no comment there.
pub fn has_cr_lines(sql: &[u8]) -> bool {
    memchr::memchr2(b'\r', b'\n', sql)
        .is_some_and(|at| sql[at] == b'\r' && sql.get(at + 1) != Some(&b'\n'))
}

/// Makes LF of each such CR, except in strings and names. Other SQL, such as a dump, stays exact.
pub fn normalize_line_ends(sql: &mut [u8]) {
    if has_cr_lines(sql) {
        normalize_cr_lines(sql);
    }
}

/// Like `normalize_line_ends`, for known CR line ends. `sql` must begin with a statement.
pub fn normalize_cr_lines(sql: &mut [u8]) {
    // What ends the current string, name or comment.
    let mut end: &[u8] = b"";
    let mut at = 0;
    while at < sql.len() {
        let is_quoted = !matches!(end, b"" | b"\n" | b"*/");
        if sql[at] == b'\r' && !is_quoted && sql.get(at + 1) != Some(&b'\n') {
            sql[at] = b'\n';
        }
        let (next, step): (&[u8], usize) = match (end, &sql[at..]) {
            ([], [b'\'', ..]) => (b"'", 1),
            ([], [b'"', ..]) => (b"\"", 1),
            ([], [b'`', ..]) => (b"`", 1),
            ([], [b'[', ..]) => (b"]", 1),
            ([], [b'-', b'-', ..]) => (b"\n", 2),
            ([], [b'/', b'*', ..]) => (b"*/", 2),
            ([_, ..], rest) if rest.starts_with(end) => (b"", end.len()),
            _ => (end, 1),
        };
        end = next;
        at += step;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ends_of_lines_change() {
        for (sql, expected) in [
            ("-- it's\rSELECT 'a\r''b', \"\r\";\r", "-- it's\nSELECT 'a\r''b', \"\r\";\n"),
            ("\u{feff}/* ' */\rSELECT 1;\r\n", "/* ' */\nSELECT 1;\r\n"),
            ("BEGIN;\nCREATE TABLE t(x -- a\rb\n)", "BEGIN;\nCREATE TABLE t(x -- a\rb\n)"),
        ] {
            assert_eq!(decode(sql.into()).expect("valid"), expected);
        }
        assert_eq!(decode(b"\xff\xfe-\0-\0\r\0;\0".to_vec()).expect("valid"), "--\n;");
        let error = decode(b"--\r'\xe9'".to_vec()).expect_err("Latin-1");
        assert!(error.to_string().starts_with("line 2 "), "{error}");
    }
}

//! Replaces calls of random and of time in a statement by values. `/db/sql` shows the result,
//! because clients of rqlite's API expect it.
//!
//! The result is never executed and never logged. This server does not need to rewrite SQL: a log
//! entry has a time and a seed, so that all nodes compute the same values for the original
//! statement. The text is split into tokens by SQLite's rules, so that strings, names and comments
//! do not change. Pure functions.

use ferrolite_sql::language::tokens::{Token as Kind, pieces};
use std::collections::VecDeque;

/// The tokens of the longest call that is replaced.
const CALL_TOKENS_MAX: usize = 4;
/// SQLite refuses SQL that is nested so deeply.
const DEPTH_MAX: usize = 10_000;

/// Most bytes of a `randomblob` that is replaced.
const BLOB_BYTES_MAX: usize = 4096;
/// The same for all of a text, because their literals are up to 500 times as long as the calls.
const ALL_BLOB_BYTES_MAX: usize = 16 * BLOB_BYTES_MAX;

/// The functions of time, with the positions of the arguments that may be the word `now`.
const TIME_FUNCTIONS: [(&str, &[usize]); 7] = [
    ("date", &[0]),
    ("time", &[0]),
    ("datetime", &[0]),
    ("julianday", &[0]),
    ("unixepoch", &[0]),
    ("strftime", &[1]),
    ("timediff", &[0, 1]),
];

/// The values that replace the calls. With `None`, the calls stay.
pub struct Replacements<'a> {
    /// Returns 64 random bits for each call.
    pub random: Option<&'a mut dyn FnMut() -> u64>,
    /// The current time as a Julian day number.
    pub julian_day: Option<f64>,
}

#[derive(Clone, Copy, Debug)]
struct Token<'a> {
    kind: Kind<'a>,
    text: &'a str,
    at: usize,
}

impl Token<'_> {
    // The text of a quoted token includes its quotes, so it equals no word and no mark.
    fn is(&self, word_or_mark: &str) -> bool {
        self.text.eq_ignore_ascii_case(word_or_mark)
    }

    /// `'now'`, `"now"` or `now`.
    fn is_now(&self) -> bool {
        matches!(self.kind, Kind::Word(it) | Kind::Quoted(it) if it.eq_ignore_ascii_case("now"))
    }
}

/// An open parenthesis, or a whole statement.
#[derive(Default)]
struct Scope {
    /// The current tokens are the terms of an ORDER BY.
    is_order_by: bool,
    /// In the call of a function of time: the arguments that may be the word `now`.
    now_arguments: &'static [usize],
    /// Position of the current argument.
    argument: usize,
    /// The next token is the first one of an argument.
    starts_argument: bool,
}

/// Returns `sql` with its calls replaced. Definitions (`CREATE`) do not change. The terms of an
/// `ORDER BY` keep their calls of random, because a number there would mean a column.
pub fn render(sql: &str, mut values: Replacements<'_>) -> String {
    // Only a few tokens are held at a time, because all would take many times the text.
    let mut tokens = tokens(sql);
    let mut ahead = VecDeque::new();
    let mut previous = None;
    let mut out = String::new();
    let mut copied = 0;
    let mut replace = |token: Token<'_>, text: &str| {
        out.push_str(&sql[copied..token.at]);
        out.push_str(text);
        copied = token.at + token.text.len();
    };
    let mut levels = vec![Scope::default()];
    let mut is_first = true;
    let mut blob_bytes_left = ALL_BLOB_BYTES_MAX;
    while levels.len() <= DEPTH_MAX {
        ahead.extend(tokens.by_ref().take(CALL_TOKENS_MAX - ahead.len()));
        let Some(current) = ahead.pop_front() else { break };
        let before = previous.replace(current);
        let next = |distance: usize| ahead.get(distance - 1).copied();
        if is_first && current.is("create") {
            break;
        }
        is_first = current.is(";");
        let level = levels.last_mut().expect("the outermost level stays");
        let starts_argument = std::mem::take(&mut level.starts_argument);
        if is_first {
            levels = vec![Scope::default()];
        } else if current.is("(") {
            let is_order_by = level.is_order_by;
            let now_arguments = before.map_or(&[][..], now_arguments);
            levels.push(Scope { is_order_by, now_arguments, argument: 0, starts_argument: true });
        } else if current.is(")") {
            // A parenthesis too many must not remove the outermost level.
            if levels.len() > 1 {
                levels.pop();
            }
        } else if current.is(",") {
            level.argument += 1;
            level.starts_argument = true;
        } else if current.is("order") && next(1).is_some_and(|token| token.is("by")) {
            level.is_order_by = true;
        } else if current.is("limit") {
            level.is_order_by = false;
        } else if matches!(current.kind, Kind::Word(_))
            && next(1).is_some_and(|token| token.is("("))
        {
            if let Some(random) = values.random.as_mut().filter(|_| !level.is_order_by)
                && let Some((literal, length)) =
                    random_literal(current.text, &next, random, &mut blob_bytes_left)
            {
                replace(current, &literal);
                previous = next(length - 1);
                ahead.drain(..length - 1).for_each(|token| replace(token, ""));
            }
        } else if let Some(julian_day) = values.julian_day
            && starts_argument
            && level.now_arguments.contains(&level.argument)
            && current.is_now()
            && next(1).is_some_and(|token| token.is(",") || token.is(")"))
        {
            replace(current, &format!("{julian_day:.6}"));
        }
    }
    out + &sql[copied..]
}

/// The value for a call of `random` or `randomblob`, and the number of tokens of the call.
fn random_literal<'a>(
    name: &str,
    next: &dyn Fn(usize) -> Option<Token<'a>>,
    random: &mut dyn FnMut() -> u64,
    blob_bytes_left: &mut usize,
) -> Option<(String, usize)> {
    if name.eq_ignore_ascii_case("random") && next(2)?.is(")") {
        return Some(((random() >> 1).to_string(), 3));
    }
    if name.eq_ignore_ascii_case("randomblob") && next(3)?.is(")") {
        let length: usize =
            next(2)?.text.parse().ok().filter(|length| *length <= BLOB_BYTES_MAX)?;
        *blob_bytes_left = blob_bytes_left.checked_sub(length)?;
        let bytes: Vec<u8> = (0..length.max(1)).map(|_| random() as u8).collect();
        return Some((format!("x'{}'", hex::encode_upper(bytes)), 4));
    }
    None
}

/// The arguments that may be the word `now` in a call of the function `name`.
fn now_arguments(name: Token<'_>) -> &'static [usize] {
    TIME_FUNCTIONS
        .iter()
        .find(|(function, _)| name.is(function))
        .map_or(&[], |(_, arguments)| *arguments)
}

/// The tokens of SQL, without white space and comments.
fn tokens(sql: &str) -> impl Iterator<Item = Token<'_>> {
    let mut end = 0;
    pieces(sql).filter_map(move |(kind, text)| {
        end += text.len();
        Some(Token { kind: kind?, text, at: end - text.len() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(sql: &str) -> String {
        let mut number = 0xAB00u64;
        let mut random = || {
            number += 2;
            number
        };
        render(sql, Replacements { random: Some(&mut random), julian_day: Some(2_440_422.5) })
    }

    #[test]
    fn calls_of_random_and_time_are_replaced() {
        for (sql, expected) in [
            ("INSERT INTO foo(v) VALUES(RANDOM())", "INSERT INTO foo(v) VALUES(21889)"),
            ("VALUES(random ( ), random/*c*/())", "VALUES(21889  , 21890/*c*/)"),
            ("VALUES(RANDOMBLOB(3))", "VALUES(x'020406')"),
            ("VALUES(randomblob(0))", "VALUES(x'02')"),
            ("VALUES(time('now'))", "VALUES(time(2440422.500000))"),
            (
                "VALUES(strftime('%Y', 'now', 'utc'))",
                "VALUES(strftime('%Y', 2440422.500000, 'utc'))",
            ),
            (
                "VALUES(DATE(\"NOW\", '+1 day'), unixepoch(now))",
                "VALUES(DATE(2440422.500000, '+1 day'), unixepoch(2440422.500000))",
            ),
            ("VALUES(timediff('now', 'now'))", "VALUES(timediff(2440422.500000, 2440422.500000))"),
            ("VALUES(abs(random()))", "VALUES(abs(21889))"),
        ] {
            assert_eq!(rendered(sql), expected);
        }
    }

    #[test]
    fn only_the_first_of_many_large_blobs_are_replaced() {
        let text = rendered(&format!("SELECT {}1", "randomblob(4096), ".repeat(100)));
        assert_eq!((text.matches("x'").count(), text.matches("randomblob").count()), (16, 84));
    }

    #[test]
    fn everything_else_is_unchanged() {
        for sql in [
            "SELECT a FROM foo ORDER BY random()",
            "SELECT a FROM foo ORDER BY abs(random()), b",
            "CREATE TABLE t(a DEFAULT (random()))",
            "SELECT 'random()', \"random()\", [random()], `random()` -- random()",
            "SELECT /* random() */ random, randomblob(?), randomblob(-1), randomblob(9999999)",
            "SELECT datetime(), strftime('%s'), strftime('now', a), date('now' || x), date(f('now'))",
            "SELECT now, 'now', CURRENT_TIMESTAMP, my_random(), é(random",
            "SELECT 'open",
            "SELECT /* open",
            "",
        ] {
            assert_eq!(rendered(sql), sql);
        }
        assert_eq!(
            rendered("SELECT (SELECT a FROM t ORDER BY random() LIMIT random()), random()"),
            "SELECT (SELECT a FROM t ORDER BY random() LIMIT 21889), 21890"
        );
        assert_eq!(
            rendered("SELECT 1 ORDER BY random(); SELECT random()"),
            "SELECT 1 ORDER BY random(); SELECT 21889"
        );
    }

    #[test]
    fn without_values_nothing_is_replaced() {
        let sql = "VALUES(random(), date('now'))";
        assert_eq!(render(sql, Replacements { random: None, julian_day: None }), sql);
    }

    #[test]
    fn the_tokens_together_are_the_whole_text() {
        for sql in [
            "SELECT é, 'a''b' FROM [x y] -- end\n;",
            "x'ab' X'",
            "'",
            "''",
            "/*",
            "--",
            "/",
            "é'ü",
            "1.5e3+.5",
        ] {
            let text: String = pieces(sql).map(|(_, text)| text).collect();
            assert_eq!(text, sql);
        }
    }
}

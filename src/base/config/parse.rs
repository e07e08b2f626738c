//! Reads the words of the command line by the grammar of Go's `flag` package. Nothing here prints,
//! ends the process or reads the disk: the caller decides what to do with an error.

use super::command_line::{self, Line, Syntax};
use super::flags::{self, FLAGS, Flag, FlagKind, MILLISECONDS, SIZE};
use super::sources::Source;
use crate::text::{duration, quote, size};

/// The value of a flag. Its variant is always that of the flag's [`FlagKind`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FlagValue {
    Bool(bool),
    Int(i64),
    Uint(u64),
    /// Nanoseconds.
    Duration(i64),
    Text(String),
    List(Vec<String>),
}

impl From<FlagKind> for FlagValue {
    fn from(kind: FlagKind) -> FlagValue {
        match kind {
            FlagKind::Bool(default) => FlagValue::Bool(default),
            FlagKind::Int(default) => FlagValue::Int(default),
            FlagKind::Uint(default) => FlagValue::Uint(default),
            FlagKind::Duration(default) => FlagValue::Duration(default),
            FlagKind::Text(default) => FlagValue::Text(default.to_string()),
            FlagKind::List => FlagValue::List(Vec::new()),
        }
    }
}

/// Why the words cannot be read. The error texts are Go's. The process then exits with status 2.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The words contain `-h` or `-help`. This is not a mistake: the process prints the help and
    /// exits with status 0.
    #[error("flag: help requested")]
    HelpWanted,
    /// A word such as `---x` or `-=x`.
    #[error("bad flag syntax: {0}")]
    BadSyntax(String),
    /// There is no such flag.
    #[error("flag provided but not defined: -{0}")]
    NotDefined(String),
    /// The last word is a flag whose value is missing.
    #[error("flag needs an argument: -{0}")]
    NeedsArgument(&'static str),
    /// The value is not valid for the flag.
    #[error("invalid {}: {reason}", invalid_value(.flag, .kind, .value))]
    InvalidValue { flag: &'static str, kind: FlagKind, value: String, reason: &'static str },
}

fn invalid_value(flag: &str, kind: &FlagKind, value: &str) -> String {
    match kind {
        FlagKind::Bool(_) => format!("boolean value {} for -{flag}", quote(value)),
        _ => format!("value {} for flag -{flag}", quote(value)),
    }
}

/// The command line: a value for every flag of the table, which flags were given, and the other
/// words.
#[derive(Debug, Clone)]
pub struct RawFlags {
    /// The values in the folder of `-config` for flags that were set already.
    pub(super) overridden: Vec<(&'static str, FlagValue)>,
    values: Vec<FlagValue>,
    /// How often each flag was given.
    given: Vec<usize>,
    sources: Vec<Source>,
    /// The words after the flags. Only one is allowed, the data directory.
    pub positionals: Vec<String>,
}

const PARSE_ERROR: &str = "parse error";
const OUT_OF_RANGE: &str = "value out of range";

/// Reads flags up to `--` or the first word that is not a flag. If a flag is given twice, the last
/// value is valid.
pub fn parse(words: &[String]) -> Result<RawFlags, ParseError> {
    RawFlags::from_line(&command_line::read(words, Syntax::FlagsFirst, find_flag))
}

/// The flags of a node, for [`command_line::read`].
pub fn find_flag(name: &str) -> Option<(&'static str, bool)> {
    flags::find(name).map(|at| (FLAGS[at].name, !FLAGS[at].value.is_empty()))
}

impl Default for RawFlags {
    fn default() -> RawFlags {
        RawFlags {
            overridden: Vec::new(),
            values: FLAGS.iter().map(|flag| FlagValue::from(flag.kind)).collect(),
            given: vec![0; FLAGS.len()],
            sources: vec![Source::Default; FLAGS.len()],
            positionals: Vec::new(),
        }
    }
}

impl RawFlags {
    /// Takes the flags of a node, and reports the leftmost mistake.
    pub fn from_line(line: &Line) -> Result<RawFlags, ParseError> {
        let mut raw = RawFlags { positionals: line.operands.clone(), ..RawFlags::default() };
        for &(flag, value) in &line.flags {
            let (Some(at), text) = (flags::find(flag), value.unwrap_or("true")) else { continue };
            let value = read_value(&FLAGS[at], text).map_err(|reason| {
                let kind = FLAGS[at].kind;
                let value = text.to_owned();
                ParseError::InvalidValue { flag, kind, value, reason }
            })?;
            raw.set(at, value, Source::Flag);
        }
        line.stop.as_ref().map_or(Ok(raw), |(error, _)| Err(error.clone()))
    }

    pub(super) fn set(&mut self, at: usize, value: FlagValue, source: Source) {
        self.values[at] = value;
        self.sources[at] = source;
        self.given[at] += 1;
    }

    /// Every flag with its value and where that comes from.
    pub fn settings(&self) -> impl Iterator<Item = (&'static Flag, &FlagValue, &Source)> {
        FLAGS
            .iter()
            .zip(&self.values)
            .zip(&self.sources)
            .map(|((flag, value), from)| (flag, value, from))
    }
}

impl FlagValue {
    /// As one would write it on the command line.
    pub(crate) fn to_text(&self, flag: &Flag) -> String {
        match self {
            FlagValue::Bool(value) => value.to_string(),
            FlagValue::Int(value) => value.to_string(),
            FlagValue::Uint(bytes) if flag.value == SIZE => size::exact(*bytes),
            FlagValue::Uint(value) => value.to_string(),
            FlagValue::Duration(ns) => duration::format_setting_ns(*ns),
            FlagValue::Text(text) => text.clone(),
            FlagValue::List(items) => items.join(","),
        }
    }
}

/// Says what the flag takes, where Go's `reason` is just "parse error".
pub fn explain(flag: &Flag, reason: &'static str) -> &'static str {
    match flag.kind {
        _ if reason != PARSE_ERROR => reason,
        _ if flag.value == SIZE => "expected a size such as 1GB or 512Mi, or a number of bytes",
        _ if flag.value == MILLISECONDS => "expected milliseconds, or a duration such as 2s",
        FlagKind::Bool(_) => "expected true or false",
        FlagKind::Duration(_) => "expected a duration such as 500ms, 30s, 12h or 7d",
        FlagKind::Uint(_) => "expected a whole number, 0 or more",
        _ => "expected a whole number",
    }
}

/// The accessors panic if the table has no flag of that name, or if the flag has another kind. Both
/// are mistakes in this program, and the tests find them because they read every flag.
impl RawFlags {
    fn value(&self, name: &str) -> &FlagValue {
        &self.values[flags::find(name).expect("code asks only for flags of the table")]
    }

    /// True if the command line, the environment or the file has the flag, with any value.
    pub fn is_given(&self, name: &str) -> bool {
        self.given[flags::find(name).expect("code asks only for flags of the table")] > 0
    }

    /// The names of the lists that were given more than once.
    pub(super) fn repeated_lists(&self) -> impl Iterator<Item = &'static str> {
        let lists = FLAGS.iter().zip(&self.given).filter(|(flag, _)| flag.kind == FlagKind::List);
        lists.filter(|(_, count)| **count > 1).map(|(flag, _)| flag.name)
    }

    /// True if the value is not the default.
    pub fn is_changed(&self, flag: &Flag) -> bool {
        *self.value(flag.name) != FlagValue::from(flag.kind)
    }

    pub fn bool(&self, name: &str) -> bool {
        match self.value(name) {
            FlagValue::Bool(value) => *value,
            other => panic!("-{name} holds {other:?}, not a bool"),
        }
    }

    pub fn int(&self, name: &str) -> i64 {
        match self.value(name) {
            FlagValue::Int(value) => *value,
            other => panic!("-{name} holds {other:?}, not an integer"),
        }
    }

    pub fn uint(&self, name: &str) -> u64 {
        match self.value(name) {
            FlagValue::Uint(value) => *value,
            other => panic!("-{name} holds {other:?}, not an unsigned integer"),
        }
    }

    /// Nanoseconds; may be negative.
    pub fn duration_ns(&self, name: &str) -> i64 {
        match self.value(name) {
            FlagValue::Duration(value) => *value,
            other => panic!("-{name} holds {other:?}, not a duration"),
        }
    }

    pub fn text(&self, name: &str) -> &str {
        match self.value(name) {
            FlagValue::Text(value) => value,
            other => panic!("-{name} holds {other:?}, not a text"),
        }
    }

    pub fn list(&self, name: &str) -> &[String] {
        match self.value(name) {
            FlagValue::List(value) => value,
            other => panic!("-{name} holds {other:?}, not a list"),
        }
    }

    /// The name of the first flag in the table whose number or duration is negative.
    pub fn first_negative(&self) -> Option<&'static str> {
        let negative = |value: &FlagValue| match value {
            FlagValue::Int(n) | FlagValue::Duration(n) => *n < 0,
            _ => false,
        };
        FLAGS.iter().zip(&self.values).find(|(_, value)| negative(value)).map(|(flag, _)| flag.name)
    }
}

pub(super) fn read_value(flag: &Flag, text: &str) -> Result<FlagValue, &'static str> {
    let with_unit = || match flag.value {
        SIZE => size::parse(text),
        MILLISECONDS => {
            let ns = u64::try_from(duration::parse_setting_ns(text).ok()?).ok()?;
            Some(ns.div_ceil(1_000_000))
        }
        _ => None,
    };
    match flag.kind {
        FlagKind::Bool(_) => match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(FlagValue::Bool(true)),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(FlagValue::Bool(false)),
            _ => Err(PARSE_ERROR),
        },
        FlagKind::Int(_) => read_int(text).map(FlagValue::Int),
        FlagKind::Uint(_) => {
            read_uint(text).or_else(|why| with_unit().ok_or(why)).map(FlagValue::Uint)
        }
        FlagKind::Duration(_) => {
            duration::parse_setting_ns(text).map(FlagValue::Duration).map_err(|_| PARSE_ERROR)
        }
        FlagKind::Text(_) => Ok(FlagValue::Text(text.to_string())),
        FlagKind::List if text.is_empty() => Ok(FlagValue::List(Vec::new())),
        FlagKind::List => Ok(FlagValue::List(text.split(',').map(str::to_string).collect())),
    }
}

/// A signed integer: an optional sign, then a number as for [`read_uint`].
fn read_int(text: &str) -> Result<i64, &'static str> {
    let (negative, magnitude) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    let magnitude = i128::from(read_uint(magnitude)?);
    i64::try_from(if negative { -magnitude } else { magnitude }).map_err(|_| OUT_OF_RANGE)
}

/// An unsigned integer. `0x`, `0o`, `0b` or a leading `0` (octal) gives the base. An underscore is
/// allowed between two digits and after the prefix.
fn read_uint(text: &str) -> Result<u64, &'static str> {
    let lower = text.to_ascii_lowercase();
    let (base, digits, prefixed) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..], true),
        [b'0', b'o', ..] => (8, &lower[2..], true),
        [b'0', b'b', ..] => (2, &lower[2..], true),
        [b'0', _, ..] => (8, &lower[1..], true),
        _ => (10, lower.as_str(), false),
    };
    let mut total: Option<u64> = Some(0);
    let mut may_separate = prefixed;
    let mut last_is_digit = false;
    for byte in digits.bytes() {
        if byte == b'_' {
            if !may_separate {
                return Err(PARSE_ERROR);
            }
            may_separate = false;
            last_is_digit = false;
            continue;
        }
        let digit = char::from(byte).to_digit(base).ok_or(PARSE_ERROR)?;
        total = total
            .and_then(|n| n.checked_mul(u64::from(base)))
            .and_then(|n| n.checked_add(u64::from(digit)));
        may_separate = true;
        last_is_digit = true;
    }
    if !last_is_digit {
        return Err(PARSE_ERROR);
    }
    total.ok_or(OUT_OF_RANGE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_string).collect()
    }

    fn read(line: &str) -> RawFlags {
        parse(&words(line)).expect("the line is well-formed")
    }

    fn error(line: &str) -> String {
        parse(&words(line)).expect_err("the line is malformed").to_string()
    }

    #[test]
    fn a_flag_has_one_or_two_dashes_and_its_value_follows_a_space_or_an_equals_sign() {
        for line in [
            "-node-id a d",
            "--node-id a d",
            "-node-id=a d",
            "--node-id=a d",
            "-node-id b --node-id a d",
        ] {
            let raw = read(line);
            assert_eq!(raw.text("node-id"), "a", "{line}");
            assert!(raw.is_given("node-id") && !raw.is_given("fk"));
            assert_eq!(raw.positionals, ["d"]);
        }
        assert_eq!(read("-node-id=a=b d").text("node-id"), "a=b");
        assert_eq!(read("-node-id -fk d").text("node-id"), "-fk");
        assert_eq!(read("-node-id= d").text("node-id"), "");
    }

    #[test]
    fn the_value_of_a_bool_must_follow_an_equals_sign() {
        let raw = read("-fk false");
        assert!(raw.bool("fk"));
        assert_eq!(raw.positionals, ["false"]);
        for text in ["1", "t", "T", "true", "TRUE", "True"] {
            assert!(read(&format!("-fk={text}")).bool("fk"));
        }
        for text in ["0", "f", "F", "false", "FALSE", "False"] {
            assert!(
                !read(&format!("-raft-shutdown-stepdown={text}")).bool("raft-shutdown-stepdown")
            );
        }
        assert_eq!(error("-fk=tRUE"), "invalid boolean value \"tRUE\" for -fk: parse error");
        assert_eq!(error("-fk="), "invalid boolean value \"\" for -fk: parse error");
    }

    #[test]
    fn the_first_other_word_or_two_dashes_end_the_flags() {
        assert_eq!(read("-fk d -node-id a").positionals, ["d", "-node-id", "a"]);
        assert_eq!(read("-fk -- -d").positionals, ["-d"]);
        assert_eq!(read("-fk -").positionals, ["-"]);
        assert_eq!(read("").positionals, [""; 0]);
    }

    #[test]
    fn every_mistake_has_the_error_text_of_go() {
        assert_eq!(error("-xyz"), "flag provided but not defined: -xyz");
        assert_eq!(error("--xyz=1 d"), "flag provided but not defined: -xyz");
        assert_eq!(error("---fk"), "bad flag syntax: ---fk");
        assert_eq!(error("-=1"), "bad flag syntax: -=1");
        assert_eq!(error("--=1"), "bad flag syntax: --=1");
        assert_eq!(error("-fk -node-id"), "flag needs an argument: -node-id");
        for line in ["-h", "-help", "--help", "--h", "-fk -h -xyz"] {
            assert!(matches!(parse(&words(line)), Err(ParseError::HelpWanted)), "{line}");
        }
    }

    #[test]
    fn integers_may_have_a_base_prefix_and_underscores() {
        for (text, value) in [
            ("0", 0),
            ("-0", 0),
            ("+7", 7),
            ("0x1F", 31),
            ("0o17", 15),
            ("017", 15),
            ("0b1_01", 5),
            ("1_000", 1000),
        ] {
            assert_eq!(
                read(&format!("-join-attempts={text}")).int("join-attempts"),
                value,
                "{text}"
            );
        }
        assert_eq!(read("-join-attempts -0x10").int("join-attempts"), -16);
        assert_eq!(read("-join-attempts 0x_f").int("join-attempts"), 15);
        let (min, max) = ("-9223372036854775808", "18446744073709551615");
        assert_eq!(read(&format!("-join-attempts {min}")).int("join-attempts"), i64::MIN);
        assert_eq!(read(&format!("-raft-snap {max}")).uint("raft-snap"), u64::MAX);
        for text in
            ["x", "1.5", "", "-", "1__0", "_1", "1_", "0x", "0x_", "08", "--1", "1e3", "+-1", "é"]
        {
            assert_eq!(read_int(text), Err(PARSE_ERROR), "{text}");
        }
        assert_eq!(read_int("9223372036854775808"), Err(OUT_OF_RANGE));
        assert_eq!(read_uint("18446744073709551616"), Err(OUT_OF_RANGE));
        assert_eq!(
            error("-join-attempts x"),
            "invalid value \"x\" for flag -join-attempts: parse error"
        );
        assert_eq!(error("-raft-snap -1"), "invalid value \"-1\" for flag -raft-snap: parse error");
        assert_eq!(error("-raft-snap +1"), "invalid value \"+1\" for flag -raft-snap: parse error");
    }

    #[test]
    fn durations_need_a_unit_and_lists_are_split_at_commas() {
        assert_eq!(read("-join-interval 1h30m").duration_ns("join-interval"), 5_400_000_000_000);
        assert_eq!(
            error("-join-interval 5"),
            "invalid value \"5\" for flag -join-interval: parse error"
        );
        assert_eq!(read("-join a:1,,b:2").list("join"), ["a:1", "", "b:2"]);
        assert_eq!(read("-join=").list("join"), [""; 0]);
    }

    #[test]
    fn every_size_and_duration_takes_a_unit_and_a_bare_number_keeps_its_meaning() {
        for flag in FLAGS {
            let (name, value) = (flag.name, |text| read_value(flag, text));
            match flag.kind {
                FlagKind::Uint(_) if flag.value == SIZE || flag.help.contains("bytes") => {
                    assert_eq!(value("1GB"), Ok(FlagValue::Uint(1_000_000_000)), "-{name}");
                    assert_eq!(value("512Mi"), Ok(FlagValue::Uint(512 << 20)), "-{name}");
                    assert_eq!(value("0x1B"), Ok(FlagValue::Uint(27)), "-{name}");
                    assert_eq!(value("010"), Ok(FlagValue::Uint(8)), "-{name}");
                }
                FlagKind::Uint(_) | FlagKind::Int(_) => assert!(value("1GB").is_err(), "-{name}"),
                FlagKind::Duration(_) => assert_eq!(value("7d").ok(), value("168h").ok()),
                _ => {}
            }
        }
        for (text, ms) in [("250", 250), ("2s", 2000), ("1us", 1), ("0", 0)] {
            assert_eq!(read(&format!("-slow-ms {text}")).uint("slow-ms"), ms);
        }
    }

    #[test]
    fn without_flags_every_value_is_the_default() {
        let raw = RawFlags::default();
        assert!(FLAGS.iter().all(|flag| !raw.is_changed(flag) && !raw.is_given(flag.name)));
        assert_eq!(raw.first_negative(), None);
        assert_eq!(read("-write-queue-capacity -1").first_negative(), Some("write-queue-capacity"));
    }

    #[test]
    fn random_command_lines_never_make_the_parser_panic() {
        let pieces = [
            "-",
            "--",
            "=",
            "fk",
            "node-id",
            "raft-snap",
            "join",
            "join-interval",
            "0x",
            "1",
            "_",
            "h",
            "é",
            ",",
        ];
        let mut rng = Rng::new(7);
        for _ in 0..20_000 {
            let words: Vec<String> = (0..rng.below(5))
                .map(|_| (0..rng.below(6)).map(|_| rng.pick(&pieces)).collect())
                .collect();
            match parse(&words) {
                Ok(raw) => assert!(raw.positionals.len() <= words.len()),
                Err(error) => assert!(!error.to_string().contains('\n'), "{words:?}"),
            }
        }
    }
}

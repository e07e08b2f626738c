//! Compares an output with the page, and remembers the real values of what varies between runs.

use regex_lite::{Regex, escape};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

const NUMBER: &str = r"\d+(?:,\d{3})*(?:\.\d+)?(?:e-?\d+)?";
/// What varies: the text before a value, and the value's shape, in which `#` is a number.
const SHAPES: &[(&str, &str)] = &[
    // Times of earlier years are data.
    ("", r"20(?:2[6-9]|[3-8]\d)-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?Z?"),
    ("", r"20(?:2[6-9]|[3-8]\d)\d{10}"),
    (r#""transaction": ?""#, r"[\w-]+"),
    (r"\$argon2id\$[^$]+\$[^$]+\$", r"[\w+/$]+"),
    (r"(?:\b[Ee]ntry|\bindex|\bterm|(?m:^id:)) ", r"\d+(?:[-.:]\d+)*"),
    (r#"(?:index|\bterm|timestamp|sequence_number|\btime|_ms|bytes|_days_left)": ?"#, "#"),
    (r"(?:[Ff]errolite[ .]|[ ┆] )", r"\d\.\d+\.\d+"),
    // A long number without a letter is data.
    ("", r"[0-9a-f]{16,}"),
    ("", r"# (?:[nµm]?s|seconds?)|\d+\.\d+[nµm]?s|\d+[nµ]s"),
    ("", r"# (?:[kKMG]i?)?B"),
    ("", r"#(?: \w+)?/s"),
];
/// A shorter value could stand in a command by chance, so a comment must name it.
const DISTINCT_CHARS_MIN: usize = 12;

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("it is valid")
}

/// The real value for each varying value that the page has shown.
#[derive(Default)]
pub struct Values(BTreeMap<String, String>);

impl Values {
    /// Whether `got` is what the page shows. If so, its values are remembered.
    pub fn accept(&mut self, expected: &str, named: &[String], got: &str) -> bool {
        let (expected, got) = (trimmed(expected), trimmed(got));
        let varying = varying(&expected, named);
        let has_address = regex(r":40\d\d|\bdb\d|/home/you|s3://").is_match(&expected);
        let is_elastic = has_address || !varying.is_empty();
        let (mut pattern, mut done) = (String::new(), 0);
        for (place, shape) in &varying {
            pattern += &format!("{}({shape})", literal(&expected[done..place.start], is_elastic));
            done = place.end;
        }
        pattern += &literal(&expected[done..], is_elastic);
        let Some(found) = regex(&format!("^{pattern}$")).captures(&got) else { return false };
        for (group, (place, _)) in (1..).zip(varying) {
            self.0.insert(expected[place].to_owned(), found[group].to_owned());
        }
        true
    }

    /// Puts the real values into a command.
    pub fn insert(&self, command: &str, named: &[String]) -> String {
        let is_meant = |shown: &str| {
            shown.len() >= DISTINCT_CHARS_MIN
                || named.iter().any(|name| name.split('|').any(|word| word == shown))
        };
        let known = self.0.iter().map(|(shown, real)| (shown.as_str(), real.clone()));
        let derived = named.iter().filter_map(|name| self.derived(name));
        let mut places = Vec::new();
        for (shown, real) in derived.chain(known.filter(|(shown, _)| is_meant(shown))) {
            places.extend(occurrences(command, shown).map(|place| (place, real.clone())));
        }
        let mut real = command.to_owned();
        for (place, value) in whole_words(command, places).into_iter().rev() {
            real.replace_range(place, &value);
        }
        real
    }

    /// Reads `6=7-1`.
    fn derived<'a>(&self, name: &'a str) -> Option<(&'a str, String)> {
        let (shown, formula) = name.split_once('=')?;
        let (base, less) = formula.split_once('-')?;
        let real = self.0.get(base)?.parse::<u64>().ok()? - less.parse::<u64>().ok()?;
        Some((shown, real.to_string()))
    }
}

/// Each line stands between two line breaks, and no line ends with white space.
fn trimmed(text: &str) -> String {
    let lines = text.trim_end().lines().flat_map(|line| ["\n", line.trim_end()]);
    lines.chain(["\n"]).collect()
}

/// The pattern for the text between two varying values.
fn literal(text: &str, is_elastic: bool) -> String {
    let text = regex(r"\n *\.\.\.\n").replace_all(text, "\0\n");
    let mut pattern = escape(&text).replace(r"\.\.\.", ".*?");
    if is_elastic {
        pattern = regex("( )+|(─)+|(═)+").replace_all(&pattern, "$1$2$3+").into_owned();
        pattern = pattern.replace("\n +", "\n").replace('\n', "\n *");
    }
    pattern.replace('\0', r"(?:\n.*)*?")
}

/// The places of the varying values in their order, each with its shape.
fn varying(text: &str, named: &[String]) -> Vec<(Range<usize>, String)> {
    static FINDERS: LazyLock<Vec<(Regex, String)>> = LazyLock::new(|| {
        let shapes = SHAPES.iter().map(|(before, shape)| (before, shape.replace('#', NUMBER)));
        shapes.map(|(before, shape)| (regex(&format!("{before}({shape})")), shape)).collect()
    });
    let mut places = Vec::new();
    for (finder, shape) in FINDERS.iter() {
        for value in finder.captures_iter(text).filter_map(|found| found.get(1)) {
            let is_data = shape.contains("a-f") && !value.as_str().contains(char::is_alphabetic);
            places.extend((!is_data).then(|| (value.range(), shape.clone())));
        }
    }
    let number = regex(NUMBER);
    for name in named {
        if name == "numbers" {
            let numbers = number.find_iter(text).filter(|it| it.as_str() != "0");
            places.extend(numbers.map(|it| (it.range(), NUMBER.to_owned())));
            continue;
        }
        let name = name.split_once('=').map_or(name.as_str(), |(shown, _)| shown);
        let shape = if name.contains('|') {
            escape(name).replace(r"\|", "|")
        } else if number.replace(name, "").is_empty() {
            NUMBER.to_owned()
        } else {
            r#"[^\s",]+"#.to_owned()
        };
        let found = name.split('|').flat_map(|word| occurrences(text, word));
        places.extend(found.map(|place| (place, shape.clone())));
    }
    whole_words(text, places)
}

fn occurrences(text: &str, word: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(word).map(|(at, word)| at..at + word.len())
}

/// Sorts the places, and drops those that are part of a longer word or of another place.
fn whole_words<T>(text: &str, mut places: Vec<(Range<usize>, T)>) -> Vec<(Range<usize>, T)> {
    places.sort_by_key(|(place, _)| (place.start, std::cmp::Reverse(place.end)));
    let mut done = 0;
    places.retain(|(place, _)| {
        let is_whole = place.start >= done
            && !text[..place.start].ends_with(char::is_alphanumeric)
            && !text[place.end..].starts_with(char::is_alphanumeric);
        if is_whole {
            done = place.end;
        }
        is_whole
    });
    places
}

#[test]
fn varying_values_are_compared_by_shape_and_data_exactly() {
    for (expected, named, same, other) in [
        ("", "", "\n", "a"),
        ("a\n...\nz 12", "", "a\nb\nc\nz 12", "a\nz 13"),
        ("...\na ... c\n...", "", "a b c", "a b\nc"),
        ("a  b", "", "a  b ", "a b"),
        ("2 rows (0.1 s, 900 B)", "", "2 rows (12 ms, 1.2 kB)", "3 rows (0.1 s, 900 B)"),
        ("as entry 7.", "", "as entry 12.", "as entry none."),
        (r#"[5],"raft_index":5"#, "", r#"[5],"raft_index":6"#, r#"[6],"raft_index":5"#),
        ("2027-01-03T10:00:00Z", "", "2031-12-01T01:02:03.5Z", "1970-01-01T00:00:00Z"),
        ("2020-01-02T00:00:00Z", "", "2020-01-02T00:00:00Z", "2027-01-02T00:00:00Z"),
        ("9223372036854775807", "", "9223372036854775807", "9223372036854775808"),
        ("id 0123456789abcdef", "", "id 1111111111111111", "id 01"),
        (" 7  17 up", "7 up|down", "10 17  down", " 7  18 up"),
        ("p50 1,200 0 0.5", "numbers", "p50 9 0 12.25", "p50 1,200 3 0.5"),
    ] {
        let named = Vec::from_iter(named.split_whitespace().map(str::to_owned));
        assert!(Values::default().accept(expected, &named, same), "{expected} and {same}");
        assert!(!Values::default().accept(expected, &named, other), "{expected} and {other}");
    }
}

#[test]
fn commands_get_the_real_values() {
    let mut values = Values::default();
    assert!(values.accept("entry 7 of 0123456789abcdef", &[], "entry 6 of ffffffffffffffff"));
    assert_eq!(values.insert("/0123456789abcdef 7", &[]), "/ffffffffffffffff 7");
    let named = ["7".to_owned(), "6=7-1".to_owned()];
    assert_eq!(values.insert("undo_7_ids 17 7 6", &named), "undo_6_ids 17 6 5");
}

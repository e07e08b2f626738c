//! What the commands of the program share: how they read their flags, print, and end.

use std::fmt;
use std::io::{self, Write};

#[doc(hidden)]
pub use crate::released::cli::run;

/// Exit status of a failure.
pub const FAILED: i32 = 1;
/// Exit status of a command line that cannot be read.
pub const MISUSED: i32 = 2;

/// Splits `-name`, `--name` or `-name=value` into the name and the value. `None`: the word has no
/// dash in front.
pub fn split_flag(word: &str) -> Option<(&str, Option<&str>)> {
    let flag = word.strip_prefix('-')?;
    let flag = flag.strip_prefix('-').unwrap_or(flag);
    Some(match flag.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (flag, None),
    })
}

/// The arguments of a command, read flag by flag. A lone `-` is not a flag.
pub(crate) struct Arguments<'a> {
    words: std::slice::Iter<'a, String>,
    flags_come_first: bool,
    /// The words so far that are neither flags nor their values.
    pub positionals: Vec<String>,
}

/// A flag as it was typed.
pub(crate) struct Given<'a> {
    pub word: &'a str,
    pub name: &'a str,
    /// What follows `=`.
    pub inline: Option<&'a str>,
}

impl<'a> Arguments<'a> {
    /// Flags and other words may come in any order.
    pub fn new(words: &'a [String]) -> Arguments<'a> {
        Arguments { words: words.iter(), flags_come_first: false, positionals: Vec::new() }
    }

    /// As in Go, the first word that is not a flag ends the flags.
    pub fn flags_first(words: &'a [String]) -> Arguments<'a> {
        Arguments { flags_come_first: true, ..Arguments::new(words) }
    }

    pub fn next_flag(&mut self) -> Option<Given<'a>> {
        while let Some(word) = self.words.next() {
            if let Some((name, inline)) = split_flag(word).filter(|_| word != "-") {
                return Some(Given { word, name, inline });
            }
            self.positionals.push(word.clone());
            if self.flags_come_first {
                self.end_flags();
            }
        }
        None
    }

    /// The value of the flag that was read last: what follows `=`, or else the next word.
    pub fn value(&mut self, flag: &Given<'a>) -> Option<&'a str> {
        flag.inline.or_else(|| self.words.next().map(String::as_str))
    }

    /// Takes all remaining words as positionals.
    pub fn end_flags(&mut self) {
        self.positionals.extend(self.words.by_ref().cloned());
    }
}

impl Given<'_> {
    pub fn is_help(&self) -> bool {
        matches!(self.name, "h" | "help")
    }

    pub fn not_defined(&self) -> String {
        super::ParseError::NotDefined(self.name.to_owned()).to_string()
    }
}

/// Prints a line of a report. Whether anybody reads it does not matter to the work.
pub(crate) fn say(text: impl fmt::Display) {
    print(&format!("{text}\n"));
}

/// Writes to stdout and gives the exit status. Only for commands whose purpose is to print: for
/// them a closed stdout is a failure.
pub fn print(text: &str) -> i32 {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => 0,
        Err(_) => FAILED,
    }
}

#[cfg(test)]
mod tests {
    use super::split_flag;

    #[test]
    fn a_flag_has_one_dash_or_two_and_its_value_may_hold_equals_signs() {
        for (word, parts) in [
            ("-a", Some(("a", None))),
            ("--a", Some(("a", None))),
            ("-a=", Some(("a", Some("")))),
            ("--a=b=-c", Some(("a", Some("b=-c")))),
            ("-", Some(("", None))),
            ("a=-b", None),
            ("", None),
        ] {
            assert_eq!(split_flag(word), parts, "{word}");
        }
    }
}

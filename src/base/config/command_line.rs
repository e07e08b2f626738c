//! What the commands of the program share: how they read their flags, print, and end.

use super::ParseError;
use std::fmt;
use std::io::{self, Write};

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

/// Where the flags of a command may stand. `--` always ends them, and a lone `-` is not a flag.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// As in Go, the first operand ends the flags.
    FlagsFirst,
    /// Flags and operands come in any order.
    Mixed,
    /// Like `Mixed`, but a row of dashes is an operand: a comment of SQL.
    Sql,
}

/// A command line, split into flags and operands.
#[derive(Default)]
pub struct Line<'a> {
    /// Names and values, in their order. Only a switch may lack the value.
    pub flags: Vec<(&'static str, Option<&'a str>)>,
    pub operands: Vec<String>,
    /// Why the reading ended early, and at which word.
    pub stop: Option<(ParseError, &'a str)>,
}

/// Reads the arguments of any command. `find` gives the full name of a flag, and whether it takes a
/// value.
pub fn read<'a>(
    words: &'a [String],
    syntax: Syntax,
    find: impl Fn(&str) -> Option<(&'static str, bool)>,
) -> Line<'a> {
    let mut line = Line::default();
    let mut words = words.iter();
    while let Some(word) = words.next().filter(|word| *word != "--") {
        let flag = split_flag(word).map(|(name, inline)| match syntax {
            Syntax::Sql => (name.trim_start_matches('-'), inline),
            _ => (name, inline),
        });
        let Some((name, inline)) = flag.filter(|flag| *flag != ("", None)) else {
            line.operands.push(word.clone());
            if syntax == Syntax::FlagsFirst {
                break;
            }
            continue;
        };
        let flag = match find(name) {
            Some((name, false)) => Ok((name, inline)),
            Some((name, true)) => match inline.or_else(|| words.next().map(String::as_str)) {
                None => Err(ParseError::NeedsArgument(name)),
                value => Ok((name, value)),
            },
            None if matches!(name, "h" | "help") => Err(ParseError::HelpWanted),
            None if name.is_empty() || name.starts_with('-') => {
                Err(ParseError::BadSyntax(word.clone()))
            }
            None => Err(ParseError::NotDefined(name.to_owned())),
        };
        match flag {
            Ok(flag) => line.flags.push(flag),
            Err(error) => return Line { stop: Some((error, word)), ..line },
        }
    }
    line.operands.extend(words.cloned());
    line
}

/// Prints a line of a report. Whether anybody reads it does not matter to the work.
pub fn say(text: impl fmt::Display) {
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

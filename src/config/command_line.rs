//! What the commands of the program share: how they read a flag, print, and end. A node has its own
//! table of flags, in `config`.

use crate::sys::machine::prepare_process;
use crate::telemetry::logging::complain;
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

/// Writes to stdout and gives the exit status. Only for commands whose purpose is to print: for
/// them a closed stdout is a failure.
pub fn print(text: &str) -> i32 {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => 0,
        Err(_) => FAILED,
    }
}

/// Runs the command `name` and gives its exit status. `wish` is what its command line asks for;
/// `None`: the help, which is `usage`. Errors are texts for people.
pub fn run<T>(
    name: &str,
    usage: &str,
    wish: Result<Option<T>, String>,
    work: impl FnOnce(T) -> Result<i32, String>,
) -> i32 {
    let wish = match wish {
        Ok(Some(wish)) => wish,
        Ok(None) => return print(usage),
        Err(text) => {
            complain(format_args!("{text}\n'ferrolite {name} -h' explains the command"));
            return MISUSED;
        }
    };
    prepare_process();
    work(wish).unwrap_or_else(|text| {
        complain(text);
        FAILED
    })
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

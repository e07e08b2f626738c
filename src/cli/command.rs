//! How a command ends: its help, its errors and its exit status.

use crate::config::command_line::{FAILED, MISUSED, print};
use crate::sys::machine::prepare_process;
use crate::telemetry::logging::complain;
use anyhow::Result;
use std::fmt;

/// Runs the command `name` and gives its exit status. `options` is what its command line asks for;
/// `None`: the help, which is `usage`.
pub(crate) fn run<T>(
    name: &str,
    usage: &str,
    options: Result<Option<T>>,
    work: impl FnOnce(T) -> Result<i32>,
) -> i32 {
    let options = match options {
        Ok(Some(options)) => options,
        Ok(None) => return print(usage),
        Err(error) => {
            return misused(format_args!("{error:#}\n'ferrolite {name} -h' explains the command"));
        }
    };
    prepare_process();
    work(options).unwrap_or_else(|error| failed(format_args!("{error:#}")))
}

pub(super) fn failed(text: impl fmt::Display) -> i32 {
    complain(text);
    FAILED
}

pub(super) fn misused(text: impl fmt::Display) -> i32 {
    complain(text);
    MISUSED
}

//! Released functions that the commands no longer use.

use crate::config::command_line::{FAILED, MISUSED, print};
use crate::sys::machine::prepare_process;
use crate::telemetry::logging::complain;

/// Runs the command `name` and gives its exit status. `options` is what its command line asks for;
/// `None`: the help, which is `usage`. Errors are texts for people.
pub fn run<T>(
    name: &str,
    usage: &str,
    options: Result<Option<T>, String>,
    work: impl FnOnce(T) -> Result<i32, String>,
) -> i32 {
    let (error, status) = match options {
        Ok(None) => return print(usage),
        Ok(Some(options)) => {
            prepare_process();
            match work(options) {
                Ok(status) => return status,
                Err(error) => (error, FAILED),
            }
        }
        Err(error) => (format!("{error}\n'ferrolite {name} -h' explains the command"), MISUSED),
    };
    complain(error);
    status
}

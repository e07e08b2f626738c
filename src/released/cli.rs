//! Released functions that the commands no longer use.

use anyhow::Error;

/// Runs the command `name` and gives its exit status. `options` is what its command line asks for;
/// `None`: the help, which is `usage`. Errors are texts for people.
pub fn run<T>(
    name: &str,
    usage: &str,
    options: Result<Option<T>, String>,
    work: impl FnOnce(T) -> Result<i32, String>,
) -> i32 {
    let work = |options| work(options).map_err(Error::msg);
    crate::cli::command::run(name, usage, options.map_err(Error::msg), work)
}

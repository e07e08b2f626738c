//! `ferrolite backups`: its help and its flag.

use super::command::{Command, ParsedArgs, flag, switch};
use super::restore::{SOURCE, options};
use anyhow::ensure;
use ferrolite_services::backup::continuous::{Output, list, set_aside};

pub(crate) const COMMAND: Command = Command {
    summary: "list what can be restored",
    operands: "<source>",
    about: "Lists what can be restored. The backups are not tested: see ferrolite verify.",
    flags: &[
        switch("json", "Print the list as JSON."),
        flag(
            "set-aside",
            "ID",
            "Move the backups of the cluster or the history with this ID to set-aside-ID/ in the \
         same destination, so that a restore no longer offers them.",
        ),
    ],
    notes: &[SOURCE],
    ..Command::new("backups", main)
};

fn main(args: &ParsedArgs) -> i32 {
    let options = options(args).and_then(|options| {
        ensure!(!(args.has("json") && args.has("set-aside")), "-set-aside has no JSON report");
        Ok(options)
    });
    args.run(options, |(mut options, [_])| {
        options.wanted.history = args.value("set-aside").map(str::to_owned);
        match &options.wanted.history {
            Some(id) => set_aside(&options, id)?,
            None => Output::run(args.has("json"), |output| list(&options, output))?,
        }
        Ok(0)
    })
}

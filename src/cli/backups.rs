//! `ferrolite backups`: its help and its flag.

use super::command::{Command, Given, flag};
use super::restore::{SOURCE, options};
use crate::backup::continuous::{list, set_aside};

pub(crate) const COMMAND: Command = Command {
    summary: "list what can be restored",
    operands: "<source>",
    about: "Lists what can be restored. The backups are not tested: see ferrolite verify.",
    flags: &[flag(
        "set-aside",
        "ID",
        "If a clone of the cluster has made backups too: move the history with this ID to \
         set-aside-ID/ in the same destination.",
    )],
    notes: &[SOURCE],
    ..Command::new("backups", main)
};

fn main(given: &Given) -> i32 {
    given.run(options(given), |(mut options, [_])| {
        options.wanted.history = given.value("set-aside").map(str::to_owned);
        match &options.wanted.history {
            Some(id) => set_aside(&options, id)?,
            None => list(&options)?,
        }
        Ok(0)
    })
}

//! `ferrolite backups`: its help and its flag.

use super::restore::parse;
use crate::backup::continuous::{list, set_aside};

const USAGE: &str = "\
Lists what can be restored.

Usage: ferrolite backups [-set-aside ID] <source>

  -set-aside ID   If a clone of the cluster has made backups too: moves the
                  history with this id to set-aside-ID/ in the same destination.

The source is a path, an address such as s3://bucket/path, or the configuration
file of -auto-backup. The backups are not tested: see ferrolite verify.
";

pub fn run(arguments: &[String]) -> i32 {
    let options = parse(arguments, &["set-aside"], "backups needs a source");
    super::command::run("backups", USAGE, options, |(options, [])| {
        match &options.wanted.history {
            Some(id) => set_aside(&options, id)?,
            None => list(&options)?,
        }
        Ok(0)
    })
}

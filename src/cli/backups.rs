//! `ferrolite backups`: its help and its argument.

use super::restore::parse;
use crate::backup::continuous::list;
use crate::config::command_line;

const USAGE: &str = "\
Lists what can be restored.

Usage: ferrolite backups <source>

The source is a path, an address such as s3://bucket/path, or the configuration
file of -auto-backup. Only names and sizes are read: see ferrolite verify.
";

pub fn run(arguments: &[String]) -> i32 {
    let wish = parse(arguments, &[], "backups needs a source");
    command_line::run("backups", USAGE, wish, |(wish, [])| list(&wish.source).map(|()| 0))
}

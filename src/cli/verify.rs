//! `ferrolite verify`: its help and its flags.

use super::restore::parse;
use crate::backup::continuous::verify;

const USAGE: &str = "\
Reads backups completely, and reports every object that is damaged or missing.
Each backup gets a restore test: it is restored into a temporary file, and must
have the content that the leader's database had. Then the newest state is
restored as by ferrolite restore. The exit status is 1 if something is wrong.

Usage: ferrolite verify [flags] <source>

  -cluster ID, -backup NAME, -history ID, -identity FILE
                  As for ferrolite restore.
  -extensions-path FILES
                  The extensions of SQLite that the cluster has used, separated
                  by commas. Only needed if it has used some.
  -extensions-trust NAMES
                  As for ferrolite serve. Only needed for a single backup.

The temporary file needs space for the database. The variable TMPDIR names the
directory for it, instead of /tmp.
";

const FLAGS: &[&str] =
    &["cluster", "backup", "history", "identity", "extensions-path", "extensions-trust"];

pub fn run(arguments: &[String]) -> i32 {
    let options = parse(arguments, FLAGS, "verify needs a source");
    super::command::run("verify", USAGE, options, |(options, [])| {
        verify(&options).map(|()| 0).map_err(Into::into)
    })
}

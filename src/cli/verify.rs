//! `ferrolite verify`: its help and its flags.

use super::command::{Command, ParsedArgs, switch};
use super::restore::{
    BACKUP, CLUSTER, EXTENSIONS_PATH, EXTENSIONS_TRUST, HISTORY, IDENTITY, SOURCE, options,
};
use ferrolite_services::backup::continuous::{Output, verify};

pub(crate) const COMMAND: Command = Command {
    summary: "run a restore test on each backup",
    operands: "<source>",
    about: "Reads backups completely, and reports every object that is damaged or missing. Each \
            backup gets a restore test: it is restored into a temporary file, and must have the \
            content that the leader's database had. Then the newest state is restored as by \
            ferrolite restore. The exit status is 1 if something is wrong.",
    flags: &[
        switch("json", "Print the report as JSON."),
        CLUSTER,
        BACKUP,
        HISTORY,
        IDENTITY,
        EXTENSIONS_PATH,
        EXTENSIONS_TRUST,
    ],
    notes: &[
        SOURCE,
        "The temporary file is as large as the database. It is created in TMPDIR, or else in /tmp.",
    ],
    ..Command::new("verify", main)
};

fn main(args: &ParsedArgs) -> i32 {
    args.run(options(args), |(options, [_])| {
        Output::run(args.has("json"), |output| verify(&options, output))?;
        Ok(0)
    })
}

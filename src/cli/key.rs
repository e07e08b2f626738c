//! `ferrolite key`: prints a new cluster key as a key file.

use super::command::{Command, ParsedArgs, failed};
use ferrolite_base::config::command_line::print;
use ferrolite_base::tls::ClusterKey;
use rustix::fs::{FileType, Mode, fchmod, fstat};

pub(super) const COMMAND: Command = Command {
    summary: "generate a key that encrypts the traffic between nodes",
    about: "Prints a new pre-shared key. Copy it to every node, and name the file with -cluster-key. \
            Whoever has the key can join the cluster, so a file that gets it becomes private to its owner.",
    examples: &[("Write a key file", "> cluster.key")],
    ..Command::new("key", main)
};

pub(super) fn new_file() -> std::io::Result<String> {
    Ok(format!(
        "# Key of a Ferrolite cluster. Whoever has it can join. Copy this file to every node: ferrolite serve -cluster-key FILE\n{}\n",
        ClusterKey::generate()?.to_line()
    ))
}

/// The shell has created the file of `> cluster.key`, usually for all to read. If the file system
/// has no modes, the node warns of that.
fn keep_output_private() {
    let output = std::io::stdout();
    if let Ok(file) = fstat(&output)
        && FileType::from_raw_mode(file.st_mode).is_file()
    {
        let _ = fchmod(&output, Mode::from_raw_mode(file.st_mode) & Mode::RWXU);
    }
}

fn main(args: &ParsedArgs) -> i32 {
    if let Err(error) = args.operands::<0>() {
        return args.command.misused(error);
    }
    match new_file() {
        Ok(text) => {
            keep_output_private();
            print(&text)
        }
        Err(error) => failed(format_args!("cannot get random numbers from the system: {error}")),
    }
}

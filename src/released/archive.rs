//! The commands for backups, as the module `archive` offered them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    Restore,
    Backups,
    Verify,
}

impl Command {
    pub fn run(self, arguments: &[String]) -> i32 {
        match self {
            Command::Restore => crate::cli::restore::COMMAND.main(arguments),
            Command::Backups => crate::cli::backups::COMMAND.main(arguments),
            Command::Verify => crate::cli::verify::COMMAND.main(arguments),
        }
    }
}

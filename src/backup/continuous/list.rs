//! Prints what can be restored, for `ferrolite backups`.

use super::inventory::{Choice, Wanted};
use super::restore::{RestoreOptions, find};
use crate::backup::error::BackupError;
use crate::config::command_line::say;

pub fn list(options: &RestoreOptions) -> Result<(), BackupError> {
    let inventory = find(options)?;
    say(inventory.table());
    let has_singles = inventory.singles.is_some();
    inventory.fork_lists().for_each(say);
    match (inventory.choose(&Wanted::NEWEST), inventory.catalog.clusters.len()) {
        (Err(BackupError::Forked(_)), _) => {}
        (Err(_), _) => {
            say("It is not clear which is the newest: a restore needs -cluster or -backup.")
        }
        (Ok(Choice::Single(_, single)), 1..) => {
            say(format_args!("The newest: {}", single.entry.name))
        }
        (Ok(Choice::Continuous(cluster, _)), count) if count > 1 || has_singles => {
            say(format_args!("The newest: cluster {cluster}"))
        }
        // It is the last line of the table.
        _ => {}
    }
    Ok(())
}

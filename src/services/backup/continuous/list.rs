//! Prints what can be restored, for `ferrolite backups`.

use super::inventory::{Choice, RestoreTarget};
use super::output::Output;
use super::restore::{RestoreOptions, find_with};
use crate::backup::error::BackupError;
use serde_json::{Value, json};

pub fn list(options: &RestoreOptions, output: &Output) -> Result<(), BackupError> {
    let inventory = find_with(options, output)?;
    output.parts(&inventory.parts(), None);
    if let Some(periodic) = &inventory.periodic {
        output.periodic(periodic, None);
    }
    inventory.fork_lists().for_each(|forked| output.note(forked));
    let clusters = inventory.catalog.clusters.len();
    // Without a choice, the newest is the last line of the table.
    let has_choice = clusters + usize::from(inventory.periodic.is_some()) > 1;
    let newest =
        |value, name| output.newest(value, has_choice.then(|| format!("The newest: {name}")));
    match inventory.choose(&RestoreTarget::NEWEST) {
        Err(BackupError::Forked(_)) => output.newest(Value::Null, None),
        Err(_) => {
            let text = "It is not clear which is the newest: a restore needs -cluster or -backup.";
            output.newest(Value::Null, Some(text.to_owned()));
        }
        Ok(Choice::Periodic(_, backup)) => {
            newest(json!({"backup": backup.entry.name}), backup.entry.name.clone());
        }
        Ok(Choice::Continuous(cluster, _)) => {
            newest(json!({"cluster": cluster.to_string()}), format!("cluster {cluster}"));
        }
    }
    Ok(())
}
